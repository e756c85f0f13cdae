// SPDX-License-Identifier: Apache-2.0
//! Assignment of a followed partition to a fetcher. Must not depend on what a fetcher does.

use odradek_model::{BrokerId, TopicIdPartition};

/// Each lane has its own connection to the leader, so that fetches on one lane do not wait for another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Lane {
    /// For partitions that are or were in sync. Their lag delays acknowledgements, so large backlogs must not hold
    /// them up. There are `num.replica.fetchers` such lanes, and as many for busy partitions.
    Ordinary(u8),
    /// Second connection of an ordinary lane, for partitions that become due while a request waits at the leader.
    /// The next ordinary request contains them again.
    Supplementary(u8),
    /// For replicas that a reassignment adds and that are not yet in sync: large backlogs, possibly throttled.
    Reassignment,
}

/// Identifies a fetcher.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FetcherId {
    pub leader: BrokerId,
    pub lane: Lane,
}

/// Set in the number of an ordinary lane for busy partitions. `num.replica.fetchers` is at most this.
const BUSY: u8 = 64;

impl FetcherId {
    /// Whether it has the busy partitions of another fetcher.
    pub(crate) fn is_for_busy(self) -> bool {
        matches!(self.lane, Lane::Ordinary(BUSY..))
    }

    /// Whether this fetcher would not exist with only `lanes` lanes to each leader.
    pub(crate) fn exceeds(self, lanes: u8) -> bool {
        matches!(self.lane, Lane::Ordinary(lane) if lane % BUSY >= lanes)
    }

    /// The fetcher for the busy partitions of this one, and vice versa. Only ordinary lanes have one.
    pub(crate) fn counterpart(self) -> Option<Self> {
        let Lane::Ordinary(lane) = self.lane else { return None };
        Some(Self { lane: Lane::Ordinary(lane ^ BUSY), ..self })
    }
}

/// The lanes to each leader if `num.replica.fetchers` is not set. A fetcher uses one core at a time, so a broker needs about
/// as many fetchers as it has cores. It divides its `fetcher_budget` among the other `brokers` of the cluster.
///
/// One leader gets at most half of the budget, because fewer writes share a fetch if there are more lanes.
pub fn default_lanes(fetcher_budget: usize, brokers: usize) -> u8 {
    let leaders = brokers.saturating_sub(1).max(2);
    let lanes = (fetcher_budget / leaders).clamp(1, usize::from(BUSY));
    (1..=lanes).max_by_key(|count| count_used_lanes(*count, brokers.max(1))).unwrap_or(1) as u8
}

/// How many lanes to one leader a topic uses if the brokers lead its partitions in turn. For example, every fourth partition
/// reaches only three of six lanes, but all of five.
fn count_used_lanes(lanes: usize, brokers: usize) -> usize {
    (1..lanes).find(|partitions| (partitions * brokers).is_multiple_of(lanes)).unwrap_or(lanes)
}

/// The fetcher of a partition. `is_added` says that a reassignment adds this broker's replica and that the replica
/// is not in the ISR yet. `lanes` is the number to each leader, at least 1. The partitions of a topic are spread
/// evenly over the lanes (`AbstractFetcherManager.getFetcherId`).
pub fn fetcher_of(leader: BrokerId, key: TopicIdPartition, is_added: bool, lanes: u8) -> FetcherId {
    let lane = if is_added {
        Lane::Reassignment
    } else {
        let topic = key.topic.0.as_u128();
        let folded = (topic >> 64) as u64 ^ topic as u64;
        let spread = folded.wrapping_mul(31).wrapping_add(u64::from(key.partition.unsigned_abs()));
        Lane::Ordinary((spread % u64::from(lanes.max(1))) as u8)
    };
    FetcherId { leader, lane }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetcher_tests::key;

    #[test]
    fn a_topics_partitions_are_spread_evenly_over_the_lanes() {
        let mut counts = [0; 4];
        for partition in 0..40 {
            match fetcher_of(BrokerId(1), key(7, partition), false, 4).lane {
                Lane::Ordinary(lane) => counts[usize::from(lane)] += 1,
                other => panic!("{other:?} instead of an ordinary lane"),
            }
        }
        assert_eq!(counts, [10; 4]);
        let first = fetcher_of(BrokerId(1), key(7, 0), false, 4);
        assert_eq!(fetcher_of(BrokerId(1), key(7, 0), false, 4), first, "the assignment is stable");
    }

    #[test]
    fn the_leaders_share_the_budget_of_fetchers() {
        assert_eq!([0, 2, 3, 5, 9, 10, 100].map(|brokers| default_lanes(16, brokers)), [8, 7, 8, 4, 2, 1, 1]);
        assert_eq!([0, 2, 3, 4, 1_024].map(|budget| default_lanes(budget, 3)), [1, 1, 1, 2, BUSY]);
    }

    #[test]
    fn a_leader_of_every_third_partition_uses_all_default_lanes() {
        for budget in 1..=32 {
            let lanes = default_lanes(budget, 3);
            let fetchers = (0..48).step_by(3).map(|partition| fetcher_of(BrokerId(1), key(7, partition), false, lanes));
            assert_eq!(fetchers.collect::<std::collections::BTreeSet<_>>().len(), usize::from(lanes), "{budget}");
        }
    }

    #[test]
    fn a_larger_budget_never_gives_a_topic_fewer_fetchers() {
        for brokers in 2..=12 {
            let count_fetchers = |budget| {
                let lanes = default_lanes(budget, brokers);
                let partitions = (0..768).step_by(brokers);
                let fetchers = partitions.map(|partition| fetcher_of(BrokerId(1), key(7, partition), false, lanes));
                fetchers.collect::<std::collections::BTreeSet<_>>().len()
            };
            assert!((1..=64).map(count_fetchers).is_sorted(), "{brokers} brokers");
        }
    }

    #[test]
    fn added_replicas_use_the_reassignment_lane() {
        assert_eq!(fetcher_of(BrokerId(1), key(7, 3), true, 4).lane, Lane::Reassignment);
        assert_eq!(fetcher_of(BrokerId(1), key(7, 3), false, 0).lane, Lane::Ordinary(0), "0 lanes count as 1");
    }
}
