// SPDX-License-Identifier: Apache-2.0
//! Reserves room within the limits of a namespace, so that concurrent Topics or Groups are not granted the same room.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt;
use odradek_crds::Kind;
use odradek_plan::kafka::{ClusterKey, KafkaError, KafkaFuture};
use odradek_plan::managed::resource::{ManagedResource, cluster_key};
use parking_lot::Mutex;

/// How long a used grant counts even if the brokers do not report it. The next request may reach a broker whose metadata lags,
/// and such a broker is fenced after 7 s.
const LAG: Duration = Duration::from_secs(10);
/// How long a grant counts if it is never settled: longer than a reconciliation can take.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(3);
/// How long a count serves further grants. Counting lists all topics of the Cluster, which is too slow to do for each new topic.
const MAX_COUNT_AGE: Duration = Duration::from_secs(1);

/// The partitions of each object.
pub type Counts = BTreeMap<String, i32>;
/// The kind, the Cluster and the namespace of a resource.
type GrantKey = (Kind, ClusterKey, Option<String>);
type SharedUsage = Arc<tokio::sync::Mutex<Usage>>;

/// The grants of all namespaces.
#[derive(Debug, Default)]
pub struct Grants {
    /// One entry for each namespace that is asking for room, or that has recent grants.
    by_namespace: Mutex<HashMap<GrantKey, SharedUsage>>,
}

#[derive(Debug, Default)]
struct Usage {
    /// The last count together with the recent grants.
    counts: Counts,
    /// When that count began; `None` if it is invalid.
    counted_at: Option<Instant>,
    recent: Vec<Reservation>,
}

#[derive(Clone, Debug, PartialEq)]
struct Reservation {
    name: String,
    partitions: i32,
    until: Instant,
}

/// Room for one object, which the caller has to [settle](Self::settle).
#[derive(Debug)]
pub struct Grant {
    usage: SharedUsage,
    reservation: Reservation,
}

impl Grants {
    /// Reserves room for the object of a resource, or returns the problem that `check` finds. `check` gets the other objects of
    /// the namespace. `count` is awaited only if the last count is too old.
    ///
    /// # Errors
    /// Returns the error of `count`.
    pub async fn reserve<K: ManagedResource>(
        &self,
        resource: &K,
        partitions: i32,
        count: KafkaFuture<'_, Counts>,
        check: &(dyn Fn(&Counts) -> Result<(), String> + Sync),
    ) -> Result<Result<Grant, String>, KafkaError> {
        let (asked_at, name, shared) = (Instant::now(), resource.fields().name, self.usage_of(resource));
        let mut usage = shared.lock().await;
        // A rejection needs a count from after the request, since a deletion may just have made room.
        let is_usable = match usage.counted_at {
            Some(at) => at > asked_at || at.elapsed() < MAX_COUNT_AGE && usage.check_others(name, check).is_ok(),
            None => false,
        };
        if !is_usable {
            let (now, mut counts) = (Instant::now(), count.await?);
            usage.recent.retain(|reservation| reservation.until > now);
            for reservation in &usage.recent {
                reservation.add_to(&mut counts);
            }
            (usage.counts, usage.counted_at) = (counts, Some(now));
        }
        if let Err(problem) = usage.check_others(name, check) {
            return Ok(Err(problem));
        }
        let reservation = Reservation { name: name.to_owned(), partitions, until: Instant::now() + SETTLE_TIMEOUT };
        reservation.add_to(&mut usage.counts);
        usage.recent.push(reservation.clone());
        Ok(Ok(Grant { usage: Arc::clone(&shared), reservation }))
    }

    fn usage_of<K: ManagedResource>(&self, resource: &K) -> SharedUsage {
        let (mut all, now) = (self.by_namespace.lock(), Instant::now());
        let is_recent = |usage: &Usage| usage.recent.iter().any(|reservation| reservation.until > now);
        all.retain(|_, usage| Arc::get_mut(usage).is_none_or(|unused| is_recent(unused.get_mut())));
        Arc::clone(all.entry((K::KIND, cluster_key(resource), resource.namespace())).or_default())
    }
}

impl Usage {
    fn check_others(&mut self, name: &str, check: impl Fn(&Counts) -> Result<(), String>) -> Result<(), String> {
        let own = self.counts.remove_entry(name);
        let result = check(&self.counts);
        self.counts.extend(own);
        result
    }
}

impl Reservation {
    fn add_to(&self, counts: &mut Counts) {
        let partitions = counts.entry(self.name.clone()).or_insert(0);
        *partitions = (*partitions).max(self.partitions);
    }
}

impl Grant {
    /// Frees the room at once, unless the object may have grown.
    pub async fn settle(self, may_have_grown: bool) {
        let mut usage = self.usage.lock().await;
        usage.recent.retain(|other| *other != self.reservation);
        if may_have_grown {
            usage.recent.push(Reservation { until: Instant::now() + LAG, ..self.reservation });
        } else {
            usage.counted_at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_crds::Topic;
    use odradek_plan::managed::limits::check_count;
    use serde_json::json;

    use super::*;

    /// Asks for the only topic of a namespace, while the brokers report none.
    async fn reserve(grants: &Grants, name: &str) -> Option<Grant> {
        let topic = json!({"metadata": {"name": name}, "spec": {"clusterRef": {"name": "c"}}});
        let topic: Topic = serde_json::from_value(topic).unwrap();
        let check = |others: &Counts| check_count::<Topic>(others, Some(1));
        grants.reserve(&topic, 1, Box::pin(async { Ok(Counts::new()) }), &check).await.unwrap().ok()
    }

    #[tokio::test]
    async fn only_a_pending_or_used_grant_takes_room() {
        let grants = Grants::default();
        let rejected_by_brokers = reserve(&grants, "a").await.unwrap();
        assert!(reserve(&grants, "b").await.is_none());
        rejected_by_brokers.settle(false).await;
        reserve(&grants, "b").await.unwrap().settle(true).await;
        assert!(reserve(&grants, "a").await.is_none() && reserve(&grants, "b").await.is_some());
    }
}
