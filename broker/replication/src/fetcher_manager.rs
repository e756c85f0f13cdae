// SPDX-License-Identifier: Apache-2.0
//! Assigns the partitions that this broker follows to fetchers (`ReplicaFetcherManager`).
//!
//! A fetcher starts when it gets its first partition, and stops when it loses its last one. All throttled fetchers
//! share one rate limit. This module must not depend on how a [`Fetcher`] builds requests.
//!
//! Before a new record can be committed, the follower has to apply both the response that is already in flight and the
//! response that contains the record. Large responses therefore delay commits. For this reason, busy partitions move to
//! a separate fetcher, so that the responses for the other partitions stay small.

use std::collections::{BTreeMap, HashMap};

use odradek_model::{MonotonicTime, TopicIdPartition};

use crate::{FetchSettings, Fetcher, FetcherId, Lane, PartitionFetchOutcome, fetcher_of};

/// A response is large from this part of its maximum size on: by default 640 KiB, which take about a millisecond.
const LARGE_RESPONSE_DIVISOR: usize = 16;
/// A partition is busy with this part of the maximum size: by default 40 KiB.
const BUSY_PARTITION_DIVISOR: usize = 256;
/// A partition moves back when it has not been busy for this time. A move can delay a commit by 10 ms.
const QUIET_AFTER_MS: i64 = 5_000;

/// Which partitions of a response are busy, for [`FetcherManager::move_by_load`].
#[derive(Debug)]
pub struct ResponseLoad {
    id: FetcherId,
    is_busy: Vec<(TopicIdPartition, bool)>,
}

impl ResponseLoad {
    /// From the outcomes of a response to [`Fetcher::next_request`]. `None` for a small one, which delays
    /// its partitions less than a move would.
    pub fn new(
        id: FetcherId,
        settings: &FetchSettings,
        outcomes: impl Iterator<Item = (TopicIdPartition, PartitionFetchOutcome)> + Clone,
    ) -> Option<Self> {
        // A move would end the back-off of a failed partition.
        let sizes = outcomes.filter_map(|(key, outcome)| match outcome {
            PartitionFetchOutcome::Applied { bytes: bytes @ 1.. } => Some((key, bytes)),
            _ => None,
        });
        let total: usize = sizes.clone().map(|(_, bytes)| bytes).sum();
        let is_large = total >= settings.request_bytes / LARGE_RESPONSE_DIVISOR;
        let is_busy = sizes.map(|(key, bytes)| (key, bytes >= settings.request_bytes / BUSY_PARTITION_DIVISOR));
        is_large.then(|| Self { id, is_busy: is_busy.collect() })
    }
}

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
    /// [`Fetcher::add`]
    Add {
        /// The fetcher.
        id: FetcherId,
        /// The partition.
        key: TopicIdPartition,
    },
    /// [`Fetcher::remove`]
    Remove {
        /// The fetcher.
        id: FetcherId,
        /// The partition.
        key: TopicIdPartition,
    },
    /// [`Fetcher::expect_moves`], if the fetcher runs.
    ExpectMoves(FetcherId),
    /// Stop a fetcher without partitions. A new one with the same id may start later.
    Stop(FetcherId),
    /// [`Fetcher::set_throttle`]
    Throttle {
        /// The fetcher.
        id: FetcherId,
        /// Bytes per second, if limited.
        rate: Option<u64>,
    },
}

impl FetcherChange {
    /// The fetcher that changes.
    pub fn fetcher(self) -> FetcherId {
        let (Self::Start { id, .. }
        | Self::Add { id, .. }
        | Self::Remove { id, .. }
        | Self::Throttle { id, .. }
        | Self::ExpectMoves(id)
        | Self::Stop(id)) = self;
        id
    }

    /// Carries out the change. The caller creates the fetcher before [`Self::Start`], drops it for [`Self::Stop`], and
    /// asks it for its next request after any other change.
    pub fn apply_to(self, fetcher: &mut Fetcher, now: MonotonicTime) {
        match self {
            Self::Start { key, rate, .. } => {
                fetcher.set_throttle(rate, now);
                fetcher.add(key);
            }
            Self::Add { key, .. } => fetcher.add(key),
            Self::Remove { key, .. } => fetcher.remove(key),
            Self::ExpectMoves(_) => fetcher.expect_moves(),
            Self::Throttle { rate, .. } => fetcher.set_throttle(rate, now),
            Self::Stop(_) => {}
        }
    }
}

/// The fetcher of each followed partition.
#[derive(Debug, Default)]
pub struct FetcherManager {
    assigned: HashMap<TopicIdPartition, FetcherId>,
    /// When each partition of a fetcher for busy ones was last busy.
    busy_at: HashMap<TopicIdPartition, MonotonicTime>,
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
        let busy = self.fetcher(key).filter(|current| current.is_for_busy() && current.counterpart() == new);
        self.move_to(key, busy.or(new), has_new_leader_epoch)
    }

    /// Stops the fetchers beyond `lanes` lanes to each leader, and moves their partitions to the remaining ones.
    #[must_use]
    pub fn limit_lanes(&mut self, lanes: u8) -> Vec<FetcherChange> {
        if !self.partition_counts.keys().any(|id| id.exceeds(lanes)) {
            return Vec::new();
        }
        let surplus = self.assigned.iter().filter(|(_, id)| id.exceeds(lanes));
        // Sorted, so that a simulation is repeatable.
        let moves: BTreeMap<_, _> =
            surplus.map(|(key, id)| (*key, fetcher_of(id.leader, *key, false, lanes))).collect();
        moves.into_iter().flat_map(|(key, id)| self.move_to(key, Some(id), false)).collect()
    }

    /// Moves partitions that have become busy or quiet. Call it before the fetcher's next request. The last partition of a
    /// fetcher stays: it delays no other, and a stopped fetcher would leave its session at the leader.
    #[must_use]
    pub fn move_by_load(&mut self, load: ResponseLoad, now: MonotonicTime) -> Vec<FetcherChange> {
        let (id, mut changes) = (load.id, Vec::new());
        let Some(counterpart) = id.counterpart() else { return changes };
        for (key, is_busy) in load.is_busy {
            if self.fetcher(key) != Some(id) {
                continue;
            }
            let stays_busy = self.busy_at.get(&key).is_some_and(|at| now.millis_since(*at) < QUIET_AFTER_MS);
            if (is_busy || stays_busy) != id.is_for_busy() && self.partition_counts[&id] > 1 {
                changes.push(FetcherChange::ExpectMoves(counterpart));
                changes.extend(self.move_to(key, Some(counterpart), false));
            }
            if is_busy && self.fetcher(key).is_some_and(FetcherId::is_for_busy) {
                self.busy_at.insert(key, now);
            }
        }
        changes
    }

    fn move_to(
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
            self.busy_at.remove(&key);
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
    fn fewer_lanes_stop_the_surplus_fetchers_and_keep_all_partitions() {
        let mut manager = FetcherManager::default();
        for partition in 0..17 {
            let id = fetcher_of(BrokerId(1), key(1, partition), partition == 16, 8);
            let _ = manager.assign(key(1, partition), Some(id), true);
        }
        assert_eq!(manager.limit_lanes(8), []);
        let changes = manager.limit_lanes(1);
        assert_eq!(changes.iter().filter(|change| matches!(change, FetcherChange::Stop(_))).count(), 7);
        assert_eq!(manager.partition_counts, BTreeMap::from([(ordinary(1), 16), (throttled(1), 1)]));
    }

    #[test]
    fn busy_partitions_share_no_fetcher_with_quiet_ones() {
        const FULL: usize = 1 << 20;
        let (mut manager, quiet) = (FetcherManager::default(), ordinary(1));
        let busy = quiet.counterpart().unwrap();
        let mut respond = |id, sizes: [usize; 3], now| {
            let keys = [0, 1, 2].map(|partition| key(1, partition));
            // New metadata moves no partition back.
            for key in keys {
                let _ = manager.assign(key, Some(quiet), false);
            }
            let outcomes = keys.into_iter().zip(sizes.map(|bytes| PartitionFetchOutcome::Applied { bytes }));
            if let Some(load) = ResponseLoad::new(id, &FetchSettings::default(), outcomes) {
                let _ = manager.move_by_load(load, MonotonicTime(now));
            }
            keys.map(|key| manager.fetcher(key).unwrap())
        };
        assert_eq!(respond(quiet, [100, 100_000, 100_000], 0), [quiet; 3], "the response is small");
        assert_eq!(respond(quiet, [100, FULL, FULL], 0), [quiet, busy, busy]);
        assert_eq!(respond(quiet, [FULL, 0, 0], 0), [quiet, busy, busy], "the last partition stays");
        assert_eq!(respond(busy, [0, FULL, 100], QUIET_AFTER_MS - 1), [quiet, busy, busy]);
        assert_eq!(respond(busy, [0, 100, 100], QUIET_AFTER_MS), [quiet, busy, busy], "the response is small");
        assert_eq!(respond(busy, [0, FULL, 100], QUIET_AFTER_MS), [quiet, busy, quiet]);
        let _ = manager.assign(key(1, 1), Some(ordinary(2)), true);
        assert_eq!((manager.fetcher(key(1, 1)), manager.busy_at.len()), (Some(ordinary(2)), 0));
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
