// SPDX-License-Identifier: Apache-2.0
//! The queue of the logs that a start has not opened yet (docs/protocol/replication.md, "A start with many logs").
//! Does no I/O.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_log::ClosedLog;
use odradek_model::{Account, TopicIdPartition, TopicName, TopicPartition};
use parking_lot::Mutex;

/// The place of a log in the queue. Lower values come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// The number of logs that a request needs, plus those that its account has moved ahead with requests of a similar
    /// size. A client that names all partitions, at once or one by one, therefore does not hold up the others.
    Requested(usize),
    /// The position in `closed-logs`.
    Background(usize),
}

#[derive(Debug)]
struct Entry {
    topic: TopicName,
    log: ClosedLog,
    priority: Priority,
}

#[derive(Debug, Default)]
struct Queue {
    entries: BTreeMap<TopicIdPartition, Entry>,
    order: BTreeSet<(Priority, TopicIdPartition)>,
    /// How many logs each account has moved ahead, by the binary logarithm of the request's size. It has a few entries
    /// for each authenticated user, and is cleared when the last log is open.
    moved: BTreeMap<(Account, u32), usize>,
}

/// The logs that are still to be opened. The start adds at most one entry for each replica, and requests only change
/// their order. No other lock is taken under its lock.
#[derive(Debug, Default)]
pub struct DeferredLogs {
    queue: Mutex<Queue>,
    /// Saves requests the lock once all logs are open.
    has_entries: AtomicBool,
}

impl DeferredLogs {
    /// Whether no log is waiting to be opened.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_entries.load(Ordering::Acquire)
    }

    /// The state of a deferred log at the last stop. A log leaves the queue only after its replica has become visible,
    /// so look for the replica afterwards, and prefer it.
    pub fn get(&self, key: TopicIdPartition) -> Option<ClosedLog> {
        if self.is_empty() { None } else { self.queue.lock().entries.get(&key).map(|entry| entry.log) }
    }

    /// Like [`Self::get`], for all deferred logs.
    pub fn all(&self) -> BTreeMap<TopicIdPartition, ClosedLog> {
        self.queue.lock().entries.iter().map(|(key, entry)| (*key, entry.log)).collect()
    }

    /// Moves the logs that one request needs ahead of those that no request waits for.
    pub fn request(&self, account: Account, keys: &[TopicIdPartition]) {
        let Some(size_class) = keys.len().checked_ilog2() else { return };
        let requester = (account, size_class);
        let earlier = self.queue.lock().moved.get(&requester).copied().unwrap_or(0);
        let priority = Priority::Requested(earlier + keys.len());
        for key in keys {
            let mut queue = self.queue.lock();
            let Queue { entries, order, moved } = &mut *queue;
            if let Some(entry) = entries.get_mut(key).filter(|entry| priority < entry.priority) {
                order.remove(&(entry.priority, *key));
                order.insert((priority, *key));
                entry.priority = priority;
                *moved.entry(requester.clone()).or_default() += 1;
            }
        }
    }

    /// Moves a log ahead, if it is deferred, for an operation of a broker that fails without it and is retried.
    pub fn request_for_broker(&self, key: TopicIdPartition) {
        if !self.is_empty() {
            self.request(Account::COMMON, &[key]);
        }
    }

    /// Fills the queue during the start, with the busiest log first.
    pub(crate) fn fill(&self, logs: Vec<(TopicName, ClosedLog)>) {
        let entries: BTreeMap<_, _> = logs
            .into_iter()
            .enumerate()
            .map(|(position, (topic, log))| (log.key, Entry { topic, log, priority: Priority::Background(position) }))
            .collect();
        let order = entries.iter().map(|(key, entry)| (entry.priority, *key)).collect();
        self.has_entries.store(!entries.is_empty(), Ordering::Release);
        *self.queue.lock() = Queue { entries, order, moved: BTreeMap::new() };
    }

    /// The first `count` logs of the queue.
    pub fn first(&self, count: usize) -> Vec<TopicIdPartition> {
        self.queue.lock().order.iter().take(count).map(|(_, key)| *key).collect()
    }

    /// The names under which the checkpoints list the logs.
    pub(crate) fn names(&self) -> Vec<TopicPartition> {
        let name = |entry: &Entry| TopicPartition { topic: entry.topic.clone(), partition: entry.log.key.partition };
        self.queue.lock().entries.values().map(name).collect()
    }

    pub(crate) fn remove(&self, keys: &[TopicIdPartition]) {
        let mut queue = self.queue.lock();
        for key in keys {
            if let Some(entry) = queue.entries.remove(key) {
                queue.order.remove(&(entry.priority, *key));
            }
        }
        if queue.entries.is_empty() {
            queue.moved.clear();
        }
        self.has_entries.store(!queue.entries.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;

    use super::*;

    #[test]
    fn small_requests_come_first_and_then_large_requests_and_busy_logs() {
        let key = |partition| TopicIdPartition { topic: TopicId::ZERO, partition };
        let log = |key| (TopicName::new("t").expect("valid"), ClosedLog { key, end_offset: 0, size_bytes: 0 });
        let logs = DeferredLogs::default();
        logs.fill([4, 3, 2, 1, 0].map(key).map(log).to_vec());
        logs.request(Account::COMMON, &[key(2)]);
        logs.request(Account::COMMON, &[0, 1, 2, 9].map(key));
        assert_eq!(logs.first(9), [2, 0, 1, 4, 3].map(key));
        logs.remove(&logs.first(4));
        assert_eq!((logs.first(9), logs.is_empty()), (vec![key(3)], false));
        logs.remove(&[key(3)]);
        assert!(logs.is_empty());
    }

    #[test]
    fn requests_of_any_size_for_all_logs_do_not_hold_up_another_account() {
        let key = |partition| TopicIdPartition { topic: TopicId::ZERO, partition };
        let log = |key| (TopicName::new("t").expect("valid"), ClosedLog { key, end_offset: 0, size_bytes: 0 });
        let keys: Vec<_> = (0..1_000).map(key).collect();
        for size in [1, 2, 3, 100, 1_000] {
            let logs = DeferredLogs::default();
            logs.fill(keys.iter().copied().map(log).collect());
            for request in keys.chunks(size) {
                logs.request(Account::user("greedy"), request);
            }
            let needed = [997, 998].map(key);
            logs.request(Account::user("modest"), &needed);
            assert!(needed.iter().all(|key| logs.first(4).contains(key)), "requests for {size} logs");
        }
    }
}
