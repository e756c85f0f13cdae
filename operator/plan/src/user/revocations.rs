// SPDX-License-Identifier: Apache-2.0
//! Remembers the users whose access the operator has revoked, because a restore may bring that access back. Does no I/O.
//!
//! The revocations are stored beside the [list of known users](super::known_users). If a restore has brought back one of their
//! users, that user returns to the list, and is then revoked like any other whose User is gone.

use std::collections::BTreeMap;

use odradek_crds::Cluster;
use serde::{Deserialize, Serialize};

/// Maximum number of revocations. Each takes at most 450 bytes, so they fit into a Secret of 1 MiB together with a full list.
const CAPACITY: usize = 500;
/// The clocks of the operator and the brokers are assumed to differ by less than this.
const MAX_CLOCK_SKEW_SECONDS: i64 = 300;

/// The end of a user's access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// The name in Kafka.
    pub username: String,
    /// The namespace of its User.
    pub namespace: String,
    /// The Kafka cluster from which the user was removed. A restored cluster has another id.
    pub cluster_id: String,
    /// Seconds since the Unix epoch.
    pub time: i64,
}

/// The last revocation of each user, in the order of their times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations(Vec<Revocation>);

impl Revocations {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a revocation, unless its user has a later one. Beyond the capacity, the namespace with the most revocations loses its
    /// oldest one, so that a tenant cannot displace the revocations of others.
    pub fn add(&mut self, new: Revocation) {
        self.0.retain(|old| old.username != new.username || old.time > new.time);
        if self.0.iter().all(|old| old.username != new.username) {
            self.0.insert(self.0.partition_point(|old| old.time <= new.time), new);
        }
        if self.0.len() > CAPACITY {
            let mut counts = BTreeMap::<&str, usize>::new();
            for old in &self.0 {
                *counts.entry(&old.namespace).or_default() += 1;
            }
            let highest = counts.values().max();
            let oldest = self.0.iter().position(|old| counts.get(old.namespace.as_str()) == highest);
            self.0.remove(oldest.expect("a namespace has the highest count"));
        }
    }

    /// Adds the revocations of another copy of the Secret.
    pub fn merge(&mut self, others: Self) {
        for other in others.0 {
            self.add(other);
        }
    }

    /// The revocations that the restore of this Cluster may have undone. Earlier ones do not count, since an administrator may have
    /// created a user with such a name since then.
    pub fn maybe_undone(&self, cluster: &Cluster) -> Vec<Revocation> {
        let status = cluster.status.as_ref();
        let restored = status.and_then(|status| status.cluster_id.as_ref().zip(status.restore.as_ref()));
        let Some((id, restore)) = restored else { return Vec::new() };
        let since = restore.recovery_point.as_ref().map(|point| point.0.as_second() - MAX_CLOCK_SKEW_SECONDS);
        self.0.iter().filter(|old| old.cluster_id != *id && Some(old.time) >= since).cloned().collect()
    }

    /// Forgets a revocation, unless a later one has replaced it.
    pub fn remove(&mut self, revocation: &Revocation) {
        self.0.retain(|old| old != revocation);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn revocation(username: &str, namespace: &str, cluster_id: &str, time: i64) -> Revocation {
        Revocation { username: username.into(), namespace: namespace.into(), cluster_id: cluster_id.into(), time }
    }

    fn cluster(restore: &serde_json::Value) -> Cluster {
        let spec = json!({"replicas": 1, "listeners": [], "storage": {"type": "ephemeral"}});
        let status = json!({"clusterId": "new", "restore": restore});
        serde_json::from_value(json!({"metadata": {"name": "c"}, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn a_restore_undoes_only_what_another_cluster_has_revoked_after_the_recovery_point() {
        let mut all = Revocations::default();
        for (username, cluster_id, time) in
            [("early", "old", 3_000), ("late", "old", 3_500), ("again", "new", 4_000), ("again", "old", 3_600)]
        {
            all.add(revocation(username, "shop", cluster_id, time));
        }
        assert_eq!(all.maybe_undone(&cluster(&json!(null))), []);
        let point = "1970-01-01T01:00:00Z";
        let restored =
            cluster(&json!({"clusterId": "old", "snapshot": 1, "recoveryPoint": point, "settingsAccepted": true}));
        assert_eq!(all.maybe_undone(&restored), [revocation("late", "shop", "old", 3_500)]);
    }

    #[test]
    fn a_tenant_displaces_only_its_own_revocations() {
        let mut all = Revocations::default();
        all.add(revocation("fired", "shop", "old", 0));
        for time in 1..=2 * CAPACITY as i64 {
            all.add(revocation(&time.to_string(), "hostile", "old", time));
        }
        assert_eq!((all.0.len(), all.0[0].username.as_str(), all.0[1].time), (CAPACITY, "fired", CAPACITY as i64 + 2));
    }
}
