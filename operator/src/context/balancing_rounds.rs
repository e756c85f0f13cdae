// SPDX-License-Identifier: Apache-2.0
//! Remembers when each Cluster's next round of automatic balancing is due.
//!
//! This only saves requests. The minimum time between two steps follows from the status, so it also holds after a restart.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use odradek_crds::cluster::AutomaticRebalance;
use odradek_plan::kafka::ClusterKey;
use parking_lot::Mutex;

/// The state of a Cluster after a round. If any part of it changes, the next round is due at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoundState {
    /// Generation of the spec.
    pub generation: Option<i64>,
    /// What balancing is waiting for.
    pub waits_for: Option<String>,
    /// The maintenance window that copies for load are waiting for.
    pub awaited_window: Option<String>,
    /// The stored status, which another writer may remove or replace.
    pub status: AutomaticRebalance,
}

/// The next rounds of all Clusters.
#[derive(Debug, Default)]
pub struct BalancingRounds {
    /// One entry per Cluster, until [`Self::forget`] removes it.
    due: Mutex<HashMap<ClusterKey, (RoundState, Instant)>>,
}

impl BalancingRounds {
    /// Whether a Cluster in this state needs a round now.
    pub fn is_due(&self, cluster: &ClusterKey, state: &RoundState) -> bool {
        self.due.lock().get(cluster).is_none_or(|(known, due)| known != state || *due <= Instant::now())
    }

    /// Schedules the round that follows a completed one.
    pub fn schedule(&self, cluster: &ClusterKey, state: RoundState, after: Duration) {
        self.due.lock().insert(cluster.clone(), (state, Instant::now() + after));
    }

    /// The time until the next round; `None` if no round is scheduled.
    pub fn time_left(&self, cluster: &ClusterKey) -> Option<Duration> {
        self.due.lock().get(cluster).map(|(_, due)| due.saturating_duration_since(Instant::now()))
    }

    /// Removes a Cluster that was deleted, or cannot be balanced at present.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.due.lock().remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_due_at_first_after_a_change_and_after_its_interval() {
        let (rounds, state) = (BalancingRounds::default(), RoundState::default());
        let key = ClusterKey { namespace: "shop".into(), name: "events".into() };
        assert!(rounds.is_due(&key, &state));
        rounds.schedule(&key, state.clone(), Duration::from_hours(1));
        assert!(!rounds.is_due(&key, &state));
        assert!(rounds.is_due(&key, &RoundState { generation: Some(2), ..RoundState::default() }));
        rounds.schedule(&key, state.clone(), Duration::ZERO);
        assert!(rounds.is_due(&key, &state));
    }
}
