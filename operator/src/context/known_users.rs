// SPDX-License-Identifier: Apache-2.0
//! Caches each Cluster's list of known users, so that the list is read only once and is written only for new names.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use odradek_plan::kafka::ClusterKey;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};

/// The known users of all Clusters.
#[derive(Debug, Default)]
pub struct KnownUsers {
    /// One entry per Cluster, until [`Self::forget`] removes it.
    clusters: Mutex<HashMap<ClusterKey, Arc<ClusterUsers>>>,
    /// Notified when a User is deleted, or may no longer need its name.
    pub deletion: Notify,
}

/// The known users of a Cluster, each with the namespace of its User.
#[derive(Debug, Default)]
pub struct ClusterUsers {
    /// `None` until the list was read.
    listed: Mutex<Option<BTreeMap<String, String>>>,
    /// New users. The next write adds all of them, since each write replaces the whole list in etcd.
    waiting: Mutex<BTreeMap<String, String>>,
    /// Held by the writer.
    pub writing: tokio::sync::Mutex<()>,
    /// One entry for each name whose lock is held or awaited.
    names: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl KnownUsers {
    /// The users of a Cluster.
    pub fn of(&self, cluster: &ClusterKey) -> Arc<ClusterUsers> {
        Arc::clone(self.clusters.lock().entry(cluster.clone()).or_default())
    }

    /// Forgets a deleted Cluster.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.clusters.lock().remove(cluster);
    }
}

impl ClusterUsers {
    /// Excludes other reconciliations of Users with this name, and the revocation of their access.
    pub async fn lock_name(&self, name: &str) -> OwnedMutexGuard<()> {
        let mutex = {
            let mut names = self.names.lock();
            names.retain(|_, mutex| Arc::strong_count(mutex) > 1);
            Arc::clone(names.entry(name.to_owned()).or_default())
        };
        mutex.lock_owned().await
    }

    /// The list, if it was read.
    pub fn listed(&self) -> Option<BTreeMap<String, String>> {
        self.listed.lock().clone()
    }

    /// Whether the list has this user.
    pub fn has(&self, username: &str) -> bool {
        self.listed.lock().as_ref().is_some_and(|listed| listed.contains_key(username))
    }

    /// Records the content of the list.
    pub fn set_listed(&self, users: BTreeMap<String, String>) {
        *self.listed.lock() = Some(users);
    }

    /// Records that a user was removed from the list.
    pub fn remove(&self, username: &str) {
        self.listed.lock().as_mut().and_then(|listed| listed.remove(username));
    }

    /// Adds a user to the next write.
    pub fn add_waiting(&self, username: &str, namespace: &str) {
        self.waiting.lock().insert(username.to_owned(), namespace.to_owned());
    }

    /// The users that the next write has to add.
    pub fn take_waiting(&self) -> BTreeMap<String, String> {
        std::mem::take(&mut *self.waiting.lock())
    }
}
