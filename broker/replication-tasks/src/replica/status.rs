// SPDX-License-Identifier: Apache-2.0
//! The values of a replica that the metrics read without taking the partition's lock.
//!
//! Whenever a thread releases the lock, it copies these values into atomics, so no change can be missed. Only the
//! metrics, the load meter and the limits of clients may use them, because the values are read one by one and need not be
//! consistent with each other.
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Condvar, MutexGuard, PoisonError};

use odradek_log::ReadError;
use odradek_model::{BrokerId, Offset, Timestamp};
use odradek_partition::Partition;
use odradek_platform::simulation;
use odradek_records::{UnreadCounter, UnreadRecords};

use super::Replica;
use crate::worklists::PeriodicTask;

/// Stands for no open transaction.
const NO_TIMESTAMP: Timestamp = Timestamp::MAX;

/// The state of a replica when its lock was last released.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaStatus {
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether a panic or a failed log has closed it.
    pub is_offline: bool,
    /// Whether it keeps committed records that its leader has told it to truncate ([`Replica::refused_truncation`]).
    pub refuses_truncation: bool,
    /// The effective `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// Records below this offset are committed.
    pub high_watermark: Offset,
    /// Bytes in the log's segments.
    pub size_bytes: u64,
    /// Number of producers that have written to the log and have not expired.
    pub producer_count: usize,
    /// When the producer of the oldest open transaction has last written; `None` unless the replica leads.
    pub oldest_transaction_timestamp: Option<Timestamp>,
}

/// The parts of [`ReplicaStatus`] that the reader of the log does not know.
#[derive(Debug, Default)]
pub(super) struct PublishedStatus {
    is_leader: AtomicBool,
    is_offline: AtomicBool,
    refuses_truncation: AtomicBool,
    min_insync_replicas: AtomicI32,
    log_start_offset: AtomicI64,
    high_watermark: AtomicI64,
    producer_count: AtomicUsize,
    waiting_fetches: AtomicUsize,
    waiting_writes: AtomicUsize,
    oldest_transaction_timestamp: AtomicI64,
}

impl PublishedStatus {
    #[inline]
    pub(super) fn is_leader(&self) -> bool {
        self.is_leader.load(Ordering::Relaxed)
    }

    pub(super) fn store(&self, partition: &Partition) {
        let oldest_transaction = partition.oldest_transaction_timestamp().unwrap_or(NO_TIMESTAMP);
        self.oldest_transaction_timestamp.store(oldest_transaction, Ordering::Relaxed);
        self.producer_count.store(partition.producer_count(), Ordering::Relaxed);
        self.waiting_fetches.store(partition.waiting_fetches(), Ordering::Relaxed);
        self.waiting_writes.store(partition.waiting_writes(), Ordering::Relaxed);
        self.log_start_offset.store(partition.log_start_offset(), Ordering::Relaxed);
        self.high_watermark.store(partition.high_watermark(), Ordering::Relaxed);
        self.min_insync_replicas.store(partition.settings().min_insync_replicas, Ordering::Relaxed);
        self.is_offline.store(partition.is_offline(), Ordering::Relaxed);
        self.refuses_truncation.store(partition.refused_truncation().is_some(), Ordering::Relaxed);
        // Last, so that a reader that finds a new leader also finds its values.
        self.is_leader.store(partition.leadership().is_some(), Ordering::Release);
    }
}

/// The locked partition. If it may change, the replica joins the lists of the periodic tasks, and the status is published
/// when the guard is dropped.
pub(super) struct PartitionGuard<'a> {
    /// `None` only during [`Self::wait_while`].
    partition: Option<MutexGuard<'a, Partition>>,
    replica: &'a Replica,
    is_changed: bool,
    joins_worklists: bool,
}

impl<'a> PartitionGuard<'a> {
    pub(super) fn new(partition: MutexGuard<'a, Partition>, replica: &'a Replica) -> Self {
        Self { partition: Some(partition), replica, is_changed: false, joins_worklists: true }
    }

    /// For a periodic task that borrows the log. Otherwise each visit would cause the next one.
    pub(super) fn without_worklists(mut self) -> Self {
        self.joins_worklists = false;
        self
    }

    /// Lists the replica for all tasks. Without ticks its time has stood still.
    #[cold]
    pub(super) fn join_worklists(&mut self) {
        let Replica { worklists, context, .. } = self.replica;
        if !worklists.is_listed(PeriodicTask::Tick)
            && let Some(partition) = &mut self.partition
        {
            partition.advance_time(context.clock.monotonic());
        }
        worklists.join_all();
    }

    /// Releases the lock until `notified` finds that the partition is no longer busy. Blocks.
    pub(super) fn wait_while(&mut self, notified: &Condvar, is_busy: impl Fn(&Partition) -> bool) {
        while let Some(simulator) = simulation::current().filter(|_| is_busy(self)) {
            self.partition = None;
            simulator.complete_disk_work();
            self.partition = Some(self.replica.partition.lock().unwrap_or_else(PoisonError::into_inner));
        }
        self.partition = self.partition.take().map(|partition| {
            notified.wait_while(partition, |partition| is_busy(partition)).unwrap_or_else(PoisonError::into_inner)
        });
    }
}

impl Deref for PartitionGuard<'_> {
    type Target = Partition;

    #[inline]
    fn deref(&self) -> &Partition {
        self.partition.as_ref().expect("the lock is held")
    }
}

impl DerefMut for PartitionGuard<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Partition {
        self.is_changed = true;
        if self.joins_worklists && !self.replica.worklists.is_on_all_lists() {
            self.join_worklists();
        }
        self.partition.as_mut().expect("the lock is held")
    }
}

impl Drop for PartitionGuard<'_> {
    fn drop(&mut self) {
        // After a panic the partition may be inconsistent. The next holder of the lock closes it.
        if std::thread::panicking() {
            self.replica.worklists.join(PeriodicTask::OfflineCheck);
        } else if self.is_changed
            && let Some(partition) = self.partition.take()
        {
            self.replica.status.store(&partition);
            self.replica.watchers.publish(partition);
        }
    }
}

impl Replica {
    /// The number of producers with state in the log. Does not take the partition's lock.
    pub fn producer_count(&self) -> usize {
        self.status.producer_count.load(Ordering::Relaxed)
    }

    /// See [`Partition::waiting_fetches`]. Does not take the partition's lock.
    pub fn waiting_fetches(&self) -> usize {
        self.status.waiting_fetches.load(Ordering::Relaxed)
    }

    /// See [`Partition::waiting_writes`]. Does not take the partition's lock.
    pub fn waiting_writes(&self) -> usize {
        self.status.waiting_writes.load(Ordering::Relaxed)
    }

    /// The state for the metrics. Does not take the partition's lock.
    pub fn status(&self) -> ReplicaStatus {
        let status = &self.status;
        let is_leader = status.is_leader.load(Ordering::Acquire);
        let oldest_transaction = status.oldest_transaction_timestamp.load(Ordering::Relaxed);
        ReplicaStatus {
            is_leader,
            is_offline: status.is_offline.load(Ordering::Relaxed),
            refuses_truncation: status.refuses_truncation.load(Ordering::Relaxed),
            min_insync_replicas: status.min_insync_replicas.load(Ordering::Relaxed),
            log_start_offset: status.log_start_offset.load(Ordering::Relaxed),
            high_watermark: status.high_watermark.load(Ordering::Relaxed),
            size_bytes: self.reader.size_bytes(),
            producer_count: status.producer_count.load(Ordering::Relaxed),
            oldest_transaction_timestamp: (oldest_transaction != NO_TIMESTAMP).then_some(oldest_transaction),
        }
    }

    /// See [`odradek_log::LogReader::size_bytes_since`].
    pub(crate) fn size_bytes_since(&self, time_ms: Timestamp) -> u64 {
        self.reader.size_bytes_since(time_ms)
    }

    /// See [`odradek_log::LogReader::count_unread`]. Blocks, but does not take the partition's lock.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if the log is truncated or closed meanwhile.
    pub fn count_unread(&self, counter: &UnreadCounter) -> Result<UnreadRecords, ReadError> {
        self.reader.count_unread(counter)
    }

    /// The bytes of this leader's log that a follower lacks, if all offsets have the same size. A follower that has not
    /// fetched in this leader epoch lacks all that an empty one copies. Takes the partition's lock.
    pub fn bytes_missing_on(&self, follower: BrokerId) -> u64 {
        let copied = self.inspect(|partition| {
            partition.follower_log_end(follower).unwrap_or_else(|| partition.first_offset_to_copy())
        });
        let (start, end) = (self.reader.local_start().0, self.reader.log_end_offset());
        let missing = (end - copied.max(start)).max(0);
        (self.reader.size_bytes() as f64 * missing as f64 / (end - start).max(1) as f64) as u64
    }
}
