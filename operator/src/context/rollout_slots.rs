// SPDX-License-Identifier: Apache-2.0
//! Limits how many Clusters restart brokers at the same time, so that a change to all Clusters, or a new operator, does
//! not restart brokers everywhere at once.
//!
//! The slots are kept in memory. After a restart of the operator all slots are free, and the only effect is that some
//! rollouts wait less.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use odradek_plan::kafka::ClusterKey;
use parking_lot::Mutex;

/// Maximum number of Clusters with restarts at the same time. Each has one broker that is restarting.
const SLOTS: usize = 4;
/// Time after a restart until the slot is free, even if the broker does not return. A broker is usually back within a
/// minute; a rollout that is stuck must not stop those of other Clusters.
const SLOT_TIME: Duration = Duration::from_mins(5);

/// The Clusters that restart brokers, with the time of the last restart.
#[derive(Debug, Default)]
pub struct RolloutSlots {
    taken: Mutex<HashMap<ClusterKey, Instant>>,
}

impl RolloutSlots {
    /// Takes a slot for the restart of a broker; false if other Clusters hold too many. A namespace gets a slot only
    /// while it holds fewer slots than remain free. One namespace's stuck rollouts therefore cannot block other namespaces.
    pub fn take(&self, cluster: &ClusterKey, now: Instant) -> bool {
        let mut taken = self.taken.lock();
        taken.retain(|_, since| now.duration_since(*since) < SLOT_TIME);
        let own = taken.keys().filter(|other| other.namespace == cluster.namespace).count();
        let is_free = taken.contains_key(cluster) || own < SLOTS - taken.len();
        if is_free {
            taken.insert(cluster.clone(), now);
        }
        is_free
    }

    /// Frees the slot, once the rollout is complete, a restart has failed, or the Cluster is deleted.
    pub fn free(&self, cluster: &ClusterKey) {
        self.taken.lock().remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> ClusterKey {
        ClusterKey { namespace: format!("team-{number}"), name: "c".into() }
    }

    #[test]
    fn one_namespace_gets_at_most_half_of_the_slots() {
        let (slots, now) = (RolloutSlots::default(), Instant::now());
        let taken = ["a", "b", "c"].map(|name| slots.take(&ClusterKey { name: name.into(), ..key(0) }, now));
        assert_eq!(taken, [true, true, false]);
        assert!(slots.take(&key(1), now));
    }

    #[test]
    fn a_limited_number_of_clusters_restarts_brokers_and_a_stuck_one_frees_its_slot() {
        let (slots, begun) = (RolloutSlots::default(), Instant::now());
        assert!((0..SLOTS).all(|number| slots.take(&key(number), begun)));
        assert!(!slots.take(&key(SLOTS), begun));
        assert!(slots.take(&key(0), begun + Duration::from_mins(1)), "the next broker of the same Cluster");
        slots.free(&key(1));
        assert!(slots.take(&key(SLOTS), begun));
        assert!(!slots.take(&key(1), begun + Duration::from_mins(1)));
        assert!(slots.take(&key(1), begun + SLOT_TIME));
    }
}
