// SPDX-License-Identifier: Apache-2.0
//! Decides when to requeue Clusters that are waiting for the user to fix something.
//!
//! These Clusters have to be polled, because many fixes are made in objects that the operator does not watch. An
//! example is an unrelated object that occupies a name which the Cluster needs.

use std::collections::HashSet;
use std::time::Duration;

use odradek_plan::kafka::ClusterKey;
use parking_lot::Mutex;

/// Interval for a few Clusters.
const INTERVAL: Duration = Duration::from_secs(5);
/// Share of each Cluster if there are many. Each reconciliation makes some 20 calls, so all of them together make at most
/// 200 calls a second.
const SHARE: Duration = Duration::from_millis(100);

/// The Clusters that wait for the user.
#[derive(Debug, Default)]
pub struct StalledClusters {
    stalled: Mutex<HashSet<ClusterKey>>,
}

impl StalledClusters {
    /// Adds a Cluster, and returns when to look again.
    pub fn retry_after(&self, cluster: &ClusterKey) -> Duration {
        let mut stalled = self.stalled.lock();
        stalled.insert(cluster.clone());
        INTERVAL.max(SHARE * u32::try_from(stalled.len()).unwrap_or(u32::MAX))
    }

    /// Removes a Cluster that does not wait any more, or was deleted.
    pub fn remove(&self, cluster: &ClusterKey) {
        self.stalled.lock().remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_stalled_clusters_are_checked_every_five_seconds_and_many_less_often() {
        let clusters = StalledClusters::default();
        let key = |number: u32| ClusterKey { namespace: "shop".into(), name: format!("c{number}") };
        assert_eq!(clusters.retry_after(&key(0)), Duration::from_secs(5));
        let last = (0..200).map(|number| clusters.retry_after(&key(number))).last();
        assert_eq!(last, Some(Duration::from_secs(20)));
        (1..200).for_each(|number| clusters.remove(&key(number)));
        assert_eq!(clusters.retry_after(&key(0)), Duration::from_secs(5));
    }
}
