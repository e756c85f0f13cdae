// SPDX-License-Identifier: Apache-2.0
//! Lets the Topics or Groups of a namespace with limits grow one at a time, so that no room is granted twice.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt;
use odradek_crds::Kind;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::managed::resource::{ManagedResource, cluster_key};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// How long a grant counts even if the brokers do not report it. The next request may reach a broker whose metadata lags, and such
/// a broker is fenced after 7 s.
const LAG: Duration = Duration::from_secs(10);

/// The kind, the Cluster and the namespace of a resource.
type GrantKey = (Kind, ClusterKey, Option<String>);
type SharedGrants = Arc<tokio::sync::Mutex<RecentGrants>>;

/// The grants of all namespaces.
#[derive(Debug, Default)]
pub struct Grants {
    /// One entry for each lock that is held or awaited, or that has recent grants.
    by_namespace: Mutex<HashMap<GrantKey, SharedGrants>>,
}

/// The name, the partitions and the time of each object that was recently allowed to grow.
#[derive(Debug, Default)]
pub struct RecentGrants(Vec<(String, i32, Instant)>);

impl Grants {
    /// Waits for the other resources with the same kind, Cluster and namespace.
    pub async fn lock<K: ManagedResource>(&self, resource: &K) -> OwnedMutexGuard<RecentGrants> {
        let grants = {
            let mut all = self.by_namespace.lock();
            let is_recent = |grants: &RecentGrants| grants.0.last().is_some_and(|(_, _, at)| at.elapsed() < LAG);
            all.retain(|_, grants| Arc::get_mut(grants).is_none_or(|unused| is_recent(unused.get_mut())));
            Arc::clone(all.entry((K::KIND, cluster_key(resource), resource.namespace())).or_default())
        };
        grants.lock_owned().await
    }
}

impl RecentGrants {
    /// Adds the recent grants to the objects that the brokers report.
    pub fn add_to(&mut self, mut objects: BTreeMap<String, i32>) -> BTreeMap<String, i32> {
        self.0.retain(|(_, _, at)| at.elapsed() < LAG);
        for (name, partitions, _) in &self.0 {
            let reported = objects.entry(name.clone()).or_insert(0);
            *reported = (*reported).max(*partitions);
        }
        objects
    }

    /// Records that an object may now exist with this number of partitions.
    pub fn record(&mut self, name: &str, partitions: i32) {
        self.0.push((name.to_owned(), partitions, Instant::now()));
    }
}
