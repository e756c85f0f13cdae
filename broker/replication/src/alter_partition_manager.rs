// SPDX-License-Identifier: Apache-2.0
//! Collects the ISR changes of the leaders on this broker into batches for the controller
//! (`AlterPartitionManager.scala`).
//!
//! Only one batch is in flight at a time. This module must not send the batches or apply the changes itself.
//!
//! The attempts for one partition must reach the controller in order, because a delayed attempt must not take effect
//! after a newer one has been rejected ([`IsrChange::attempt`]). Each batch therefore carries a sequence number, which
//! tells the controller which batch is the newest.

use std::collections::BTreeMap;

use odradek_model::{MonotonicTime, TopicIdPartition};
use odradek_partition::IsrChange;

/// Back-off before a second or later attempt, so that refusals do not cause a busy loop
/// (`AlterPartitionManager.scala`).
pub const RETRY_BACKOFF_MS: i64 = 50;

/// Most changes in a batch. A change takes some 100 bytes, so a batch stays near 1 MB.
pub const MAX_BATCH_ITEMS: usize = 10_000;

/// The ISR change of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionItem {
    /// The partition.
    pub key: TopicIdPartition,
    /// The proposed change.
    pub change: IsrChange,
}

/// A request to the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionBatch {
    /// Rises with each batch.
    pub sequence: u64,
    /// At most one per partition.
    pub items: Vec<AlterPartitionItem>,
}

/// Changes that wait to be sent: at most one per partition that this broker leads.
#[derive(Debug, Default)]
pub struct AlterPartitionManager {
    waiting: BTreeMap<TopicIdPartition, (MonotonicTime, IsrChange)>,
    in_flight: bool,
    sequence: u64,
}

impl AlterPartitionManager {
    /// Adds a change. It replaces an unsent earlier one of the same partition. Threads may submit in another order than
    /// they got their changes from the partition, so an earlier change does not replace a later one.
    pub fn submit(&mut self, key: TopicIdPartition, change: IsrChange, now: MonotonicTime) {
        let order = |change: &IsrChange| (change.leader_epoch, change.partition_epoch, change.attempt);
        if self.waiting.get(&key).is_some_and(|(_, waiting)| order(waiting) > order(&change)) {
            return;
        }
        let due = if change.attempt > 1 { MonotonicTime(now.0.saturating_add(RETRY_BACKOFF_MS)) } else { now };
        self.waiting.insert(key, (due, change));
    }

    /// The next batch, if a change is due and no batch is in flight.
    pub fn next_batch(&mut self, now: MonotonicTime) -> Option<AlterPartitionBatch> {
        if self.in_flight {
            return None;
        }
        let due = self.waiting.iter().filter(|(_, (due, _))| *due <= now).map(|(key, _)| *key);
        let due: Vec<_> = due.take(MAX_BATCH_ITEMS).collect();
        if due.is_empty() {
            return None;
        }
        let taken = due.into_iter().filter_map(|key| {
            let (_, change) = self.waiting.remove(&key)?;
            Some(AlterPartitionItem { key, change })
        });
        let items = taken.collect();
        self.in_flight = true;
        self.sequence += 1;
        Some(AlterPartitionBatch { sequence: self.sequence, items })
    }

    /// The batch in flight got a response, or will get none.
    pub fn clear_in_flight(&mut self) {
        self.in_flight = false;
    }

    /// When [`Self::next_batch`] returns something; `None` while a batch is in flight or nothing waits.
    pub fn due_at(&self) -> Option<MonotonicTime> {
        if self.in_flight { None } else { self.waiting.values().map(|(due, _)| *due).min() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetcher_tests::key;

    fn at(ms: i64) -> MonotonicTime {
        MonotonicTime(ms)
    }

    fn change(partition_epoch: i32, attempt: u32) -> IsrChange {
        IsrChange { leader_epoch: 1, partition_epoch, in_sync: Vec::new(), attempt, hand_over: None }
    }

    #[test]
    fn one_batch_is_in_flight_and_the_rest_is_sent_together() {
        let mut manager = AlterPartitionManager::default();
        assert_eq!(manager.next_batch(at(0)), None);
        manager.submit(key(1, 0), change(1, 1), at(0));
        let first = manager.next_batch(at(0)).expect("the change is due");
        assert_eq!((first.sequence, first.items.len()), (1, 1));
        manager.submit(key(1, 1), change(1, 1), at(1));
        manager.submit(key(2, 0), change(1, 1), at(1));
        assert_eq!((manager.next_batch(at(1)), manager.due_at()), (None, None));
        manager.clear_in_flight();
        assert_eq!(manager.due_at(), Some(at(1)));
        let second = manager.next_batch(at(2)).expect("two changes are due");
        assert_eq!((second.sequence, second.items.len()), (2, 2));
    }

    #[test]
    fn a_second_attempt_backs_off_and_the_newest_change_replaces_it() {
        let mut manager = AlterPartitionManager::default();
        manager.submit(key(1, 0), change(1, 2), at(100));
        assert_eq!((manager.next_batch(at(149)), manager.due_at()), (None, Some(at(150))));
        manager.submit(key(1, 0), change(2, 1), at(120));
        let batch = manager.next_batch(at(120)).expect("a first attempt does not wait");
        assert_eq!(batch.items, [AlterPartitionItem { key: key(1, 0), change: change(2, 1) }]);
        manager.clear_in_flight();
        assert_eq!(manager.next_batch(at(1_000)), None, "the earlier change was replaced");
        manager.submit(key(1, 0), change(3, 1), at(1_000));
        manager.submit(key(1, 0), change(2, 2), at(1_000));
        let batch = manager.next_batch(at(1_100)).expect("a change is due");
        assert_eq!(
            batch.items,
            [AlterPartitionItem { key: key(1, 0), change: change(3, 1) }],
            "the later change stays"
        );
    }
}
