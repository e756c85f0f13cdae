// SPDX-License-Identifier: Apache-2.0
//! Assigns the partitions that this broker follows to fetchers (`ReplicaFetcherManager`). A fetcher starts with its
//! first partition and stops with its last. The throttled fetchers share one rate. Must not depend on what a
//! [`crate::Fetcher`] does.

use std::collections::{BTreeMap, HashMap};

use odradek_model::TopicIdPartition;

use crate::{FetcherId, Lane};

/// A change to carry out on a fetcher. Changes are carried out in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetcherChange {
    /// Start a fetcher with one partition.
    Start {
        /// The fetcher.
        id: FetcherId,
        /// Its first partition.
        key: TopicIdPartition,
        /// Bytes per second, if limited.
        rate: Option<u64>,
    },
    /// [`crate::Fetcher::add`]
    Add {
        /// The fetcher.
        id: FetcherId,
        /// The partition.
        key: TopicIdPartition,
    },
    /// [`crate::Fetcher::remove`]
    Remove {
        /// The fetcher.
        id: FetcherId,
        /// The partition.
        key: TopicIdPartition,
    },
    /// Stop a fetcher without partitions. A new one with the same id may start later.
    Stop(FetcherId),
    /// [`crate::Fetcher::set_throttle`]
    Throttle {
        /// The fetcher.
        id: FetcherId,
        /// Bytes per second, if limited.
        rate: Option<u64>,
    },
}

/// The fetcher of each followed partition.
#[derive(Debug, Default)]
pub struct FetcherManager {
    assigned: HashMap<TopicIdPartition, FetcherId>,
    /// Partitions per fetcher; never 0.
    partition_counts: BTreeMap<FetcherId, usize>,
    /// Bytes per second of all throttled fetchers together.
    throttled_rate: Option<u64>,
}

impl FetcherManager {
    /// Assigns a partition to a fetcher, or to none. Call it after the replica has applied the metadata.
    /// A new leader epoch ends a back-off, and the request in flight.
    #[must_use]
    pub fn assign(
        &mut self,
        key: TopicIdPartition,
        new: Option<FetcherId>,
        has_new_leader_epoch: bool,
    ) -> Vec<FetcherChange> {
        let current = self.assigned.get(&key).copied();
        let mut changes = Vec::new();
        if current == new {
            changes.extend(new.filter(|_| has_new_leader_epoch).map(|id| FetcherChange::Add { id, key }));
            return changes;
        }
        if let Some(id) = current {
            self.assigned.remove(&key);
            changes.push(FetcherChange::Remove { id, key });
            let count = self.partition_counts.get_mut(&id).expect("a fetcher with a partition has a count");
            *count -= 1;
            if *count == 0 {
                self.partition_counts.remove(&id);
                changes.push(FetcherChange::Stop(id));
                self.update_rates(id, None, &mut changes);
            }
        }
        if let Some(id) = new {
            self.assigned.insert(key, id);
            let count = self.partition_counts.entry(id).or_default();
            *count += 1;
            if *count > 1 {
                changes.push(FetcherChange::Add { id, key });
            } else {
                let rate = self.rate_per_fetcher().filter(|_| is_throttled(id));
                changes.push(FetcherChange::Start { id, key, rate });
                self.update_rates(id, Some(id), &mut changes);
            }
        }
        changes
    }

    /// Sets or removes the limit of bytes per second for all throttled fetchers together.
    #[must_use]
    pub fn set_throttle(&mut self, rate: Option<u64>) -> Vec<FetcherChange> {
        let mut changes = Vec::new();
        if self.throttled_rate != rate {
            self.throttled_rate = rate;
            self.throttle_all_except(None, &mut changes);
        }
        changes
    }

    /// The fetcher of a partition.
    pub fn fetcher(&self, key: TopicIdPartition) -> Option<FetcherId> {
        self.assigned.get(&key).copied()
    }

    /// Divides the rate again after a throttled fetcher started or stopped.
    fn update_rates(&self, changed: FetcherId, except: Option<FetcherId>, changes: &mut Vec<FetcherChange>) {
        if is_throttled(changed) {
            self.throttle_all_except(except, changes);
        }
    }

    fn throttle_all_except(&self, except: Option<FetcherId>, changes: &mut Vec<FetcherChange>) {
        let rate = self.rate_per_fetcher();
        let ids = self.partition_counts.keys().copied().filter(|id| is_throttled(*id) && Some(*id) != except);
        changes.extend(ids.map(|id| FetcherChange::Throttle { id, rate }));
    }

    /// Each throttled fetcher gets an equal share.
    fn rate_per_fetcher(&self) -> Option<u64> {
        let count = self.partition_counts.keys().filter(|id| is_throttled(**id)).count().max(1) as u64;
        self.throttled_rate.map(|rate| rate / count)
    }
}

fn is_throttled(id: FetcherId) -> bool {
    id.lane == Lane::Reassignment
}

#[cfg(test)]
mod tests {
    use odradek_model::BrokerId;

    use super::*;
    use crate::fetcher_tests::key;

    fn ordinary(leader: i32) -> FetcherId {
        FetcherId { leader: BrokerId(leader), lane: Lane::Ordinary(0) }
    }

    fn throttled(leader: i32) -> FetcherId {
        FetcherId { leader: BrokerId(leader), lane: Lane::Reassignment }
    }

    #[test]
    fn a_fetcher_starts_with_its_first_partition_and_stops_with_its_last() {
        let mut manager = FetcherManager::default();
        let (a, b) = (key(1, 0), key(1, 1));
        let (one, two) = (ordinary(1), ordinary(2));
        assert_eq!(manager.assign(a, None, true), []);
        assert_eq!(manager.assign(a, Some(one), true), [FetcherChange::Start { id: one, key: a, rate: None }]);
        assert_eq!(manager.assign(b, Some(one), true), [FetcherChange::Add { id: one, key: b }]);
        assert_eq!(manager.assign(b, Some(one), false), [], "nothing has changed");
        assert_eq!(manager.assign(b, Some(one), true), [FetcherChange::Add { id: one, key: b }], "a back-off ends");
        let moved = manager.assign(a, Some(two), true);
        let start = FetcherChange::Start { id: two, key: a, rate: None };
        assert_eq!(moved, [FetcherChange::Remove { id: one, key: a }, start]);
        assert_eq!((manager.fetcher(a), manager.fetcher(b)), (Some(two), Some(one)));
        let stop = manager.assign(b, None, false);
        assert_eq!(
            stop,
            [FetcherChange::Remove { id: one, key: b }, FetcherChange::Stop(one)],
            "even if the metadata is unchanged"
        );
        assert_eq!(manager.fetcher(b), None);
    }

    #[test]
    fn throttled_fetchers_share_one_rate() {
        let mut manager = FetcherManager::default();
        assert_eq!(manager.set_throttle(Some(1_200)), []);
        let (one, two) = (throttled(1), throttled(2));
        let rate = Some(1_200);
        assert_eq!(
            manager.assign(key(1, 0), Some(one), true),
            [FetcherChange::Start { id: one, key: key(1, 0), rate }]
        );
        let (half, start) = (Some(600), |rate| FetcherChange::Start { id: two, key: key(1, 1), rate });
        let throttle = |id, rate| FetcherChange::Throttle { id, rate };
        assert_eq!(manager.assign(key(1, 1), Some(two), true), [start(half), throttle(one, half)]);
        // An ordinary fetcher is not throttled.
        let _ = manager.assign(key(2, 0), Some(ordinary(1)), true);
        assert_eq!(manager.set_throttle(Some(1_200)), [], "nothing has changed");
        assert_eq!(manager.set_throttle(None), [throttle(one, None), throttle(two, None)]);
        let _ = manager.set_throttle(Some(800));
        let stopped = manager.assign(key(1, 0), None, true);
        let remove = FetcherChange::Remove { id: one, key: key(1, 0) };
        assert_eq!(stopped, [remove, FetcherChange::Stop(one), throttle(two, Some(800))]);
    }
}
