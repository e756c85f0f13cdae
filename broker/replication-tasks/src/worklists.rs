// SPDX-License-Identifier: Apache-2.0
//! Lists the replicas that each periodic task has to visit, so that the tasks spend no time on idle replicas.
//!
//! Whenever a replica changes, it is added to every list. A task takes all entries from its list, and puts back the
//! replicas that will need another visit even if they do not change. A replica is removed from a list under its
//! partition's lock, and before the task visits it, so no change is missed.
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};

use odradek_model::{Timestamp, TopicId, TopicIdPartition};
use parking_lot::Mutex;

/// A task with a list.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PeriodicTask {
    Tick,
    Flush,
    HighWatermarkCheckpoint,
    LogCheckpoints,
    Retention,
    Compaction,
    OfflineCheck,
    TransactionCheck,
    /// A replica without a tiered state counts as listed without being on the list, so that it never joins it.
    Tiering,
}

const TASKS: usize = PeriodicTask::Tiering as usize + 1;
const ALL_TASKS: u16 = u16::MAX >> (u16::BITS as usize - TASKS);

impl PeriodicTask {
    pub(crate) fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// A set with one bit for each partition, since all replicas are on all lists after a start. Each entry covers 64
/// consecutive partitions of a topic, and has at least one bit set.
#[derive(Debug, Default)]
struct PartitionSet(BTreeMap<(TopicId, i32), u64>);

impl PartitionSet {
    /// The entry and the bit of a partition.
    fn locate(key: TopicIdPartition) -> ((TopicId, i32), u64) {
        let position = key.partition.rem_euclid(64);
        ((key.topic, key.partition - position), 1 << position)
    }

    fn insert(&mut self, key: TopicIdPartition) {
        let (entry, bit) = Self::locate(key);
        *self.0.entry(entry).or_default() |= bit;
    }

    fn remove(&mut self, key: TopicIdPartition) {
        let (entry, bit) = Self::locate(key);
        let Some(bits) = self.0.get_mut(&entry) else { return };
        *bits &= !bit;
        if *bits == 0 {
            self.0.remove(&entry);
        }
    }

    fn into_sorted(self) -> Vec<TopicIdPartition> {
        let mut keys = Vec::new();
        for ((topic, first), bits) in self.0 {
            let positions = (0..64_i32).filter(|position| bits & (1_u64 << *position) != 0);
            keys.extend(positions.map(|position| TopicIdPartition { topic, partition: first + position }));
        }
        keys
    }
}

/// The lists of a broker. Each has at most one entry for a replica. No other lock is taken under their locks.
#[derive(Debug, Default)]
pub(crate) struct Worklists {
    lists: [Mutex<PartitionSet>; TASKS],
    /// When records or producers of unchanged replicas expire.
    retention_due_ms: Mutex<BTreeMap<TopicIdPartition, Timestamp>>,
}

impl Worklists {
    /// Empties a list. [`Membership::leave`] has to follow for each replica.
    pub(crate) fn take(&self, task: PeriodicTask) -> Vec<TopicIdPartition> {
        let listed = std::mem::take(&mut *self.lists[task as usize].lock());
        listed.into_sorted()
    }

    pub(crate) fn schedule_retention(&self, key: TopicIdPartition, due_ms: Timestamp) {
        self.retention_due_ms.lock().insert(key, due_ms);
    }

    /// Moves the replicas whose time has come to the list of retention.
    pub(crate) fn list_due_retention(&self, now_ms: Timestamp) {
        let mut due = Vec::new();
        self.retention_due_ms.lock().retain(|key, due_ms| {
            due.extend((*due_ms <= now_ms).then_some(*key));
            *due_ms > now_ms
        });
        let mut list = self.lists[PeriodicTask::Retention as usize].lock();
        for key in due {
            list.insert(key);
        }
    }
}

/// The lists on which one replica is.
#[derive(Debug)]
pub(crate) struct Membership {
    key: TopicIdPartition,
    /// Set once a task can find the replica by its key.
    worklists: OnceLock<Arc<Worklists>>,
    /// A bit for each task, so that a busy replica takes a list's lock only once between two runs of its task.
    listed: AtomicU16,
}

impl Membership {
    pub(crate) fn new(key: TopicIdPartition) -> Self {
        Self { key, worklists: OnceLock::new(), listed: AtomicU16::new(PeriodicTask::Tiering.bit()) }
    }

    /// Puts a new replica on all lists. Further calls have no effect.
    pub(crate) fn register(&self, worklists: &Arc<Worklists>) {
        if self.worklists.set(Arc::clone(worklists)).is_ok() {
            self.join_all();
        }
    }

    /// Removes a replica from all lists when it is deleted or the broker stops.
    pub(crate) fn unregister(&self) {
        let Some(worklists) = self.worklists.get() else { return };
        self.listed.store(ALL_TASKS, Ordering::Relaxed);
        for list in &worklists.lists {
            list.lock().remove(self.key);
        }
        worklists.retention_due_ms.lock().remove(&self.key);
    }

    pub(crate) fn is_listed(&self, task: PeriodicTask) -> bool {
        self.listed.load(Ordering::Relaxed) & task.bit() != 0
    }

    #[inline]
    pub(crate) fn is_on_all_lists(&self) -> bool {
        self.listed.load(Ordering::Relaxed) == ALL_TASKS
    }

    pub(crate) fn join_all(&self) {
        self.join_lists(ALL_TASKS);
    }

    pub(crate) fn join(&self, task: PeriodicTask) {
        self.join_lists(task.bit());
    }

    fn join_lists(&self, tasks: u16) {
        let Some(worklists) = self.worklists.get() else { return };
        let missing = tasks & !self.listed.fetch_or(tasks, Ordering::AcqRel);
        for task in (0..TASKS).filter(|task| missing & (1 << task) != 0) {
            worklists.lists[task].lock().insert(self.key);
        }
    }

    /// Requires the partition's lock.
    pub(crate) fn leave(&self, task: PeriodicTask) {
        self.listed.fetch_and(!task.bit(), Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_returns_each_remaining_partition_once_and_in_order() {
        let key = |partition| TopicIdPartition { topic: TopicId::ZERO, partition };
        let mut set = PartitionSet::default();
        for partition in [i32::MAX, 64, 63, 0, 1, 63, 200] {
            set.insert(key(partition));
        }
        for partition in [1, 2, 200, 500] {
            set.remove(key(partition));
        }
        assert_eq!(set.0.len(), 3);
        assert_eq!(set.into_sorted(), [0, 63, 64, i32::MAX].map(key));
    }

    #[test]
    fn a_replica_joins_the_list_of_tiering_only_after_it_was_admitted() {
        let worklists = Arc::new(Worklists::default());
        let member = Membership::new(TopicIdPartition { topic: TopicId::ZERO, partition: 0 });
        member.register(&worklists);
        assert!(member.is_on_all_lists() && worklists.take(PeriodicTask::Tiering).is_empty());
        member.leave(PeriodicTask::Tiering);
        member.join_all();
        assert_eq!(worklists.take(PeriodicTask::Tiering).len(), 1);
    }
}
