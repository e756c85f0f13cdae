// SPDX-License-Identifier: Apache-2.0
//! One replica: the partition's state machine behind a lock, and the tasks that are waiting for it.
//!
//! The replica carries out the effects of the state machine, or passes them to the [`Replicator`]. It must not depend
//! on requests, directories or how checkpoints are written.
//!
//! The lock is held only while the state machine runs. Batches are validated before the lock is taken, and are read and
//! written after it is released.
//!
//! This file contains the operations for clients. Writes to the log are in `replica/writes.rs`, the operations of
//! leaders and followers are in `replica/roles.rs`, and the values that the metrics read without the lock are in
//! `replica/status.rs`.
mod counting;
mod damage;
mod mirroring;
mod roles;
mod status;
mod tiered;
mod transactions;
mod writes;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Weak};

use odradek_log::{LeaderEpochs, LogAppendInfo, LogReader, ProducerDescription};
use odradek_metadata::ReplicaLog;
use odradek_model::{
    BrokerId, LeaderEpoch, MonotonicTime, Offset, ProducerIdAndEpoch, TopicId, TopicIdPartition, TopicName,
    TopicSettings,
};
use odradek_partition::{
    AppendError, DeleteOutcome, Isolation, IsrChange, LeadershipError, Partition, PartitionEffect, PartitionView,
    ProduceOutcome, WaitError, WaitToken, Waiting,
};
use odradek_platform::clock::Clock;
use odradek_platform::disk_threads::DiskThreads;
use odradek_platform::failure::FatalFailure;
use odradek_platform::simulation::{self, WorkKind};
use odradek_records::ProduceError;
use odradek_replication::jobs::{FetchEpochs, ReplicaHandle};
use odradek_replication::{LeadershipCheck, Watchers};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::{Notify, oneshot};

use crate::events::{self, ReplicaEvent};
use crate::folder::ReplicaOffsets;
use crate::metrics::{ReplicaMetrics, TopicMetrics};
use crate::traffic::{ActiveReplicas, TrafficCounters};
use crate::worklists::{Membership, PeriodicTask};

pub use self::roles::{ConsumerView, PendingDeletion, ReplicaWatch, StartedResponse};
pub use self::status::ReplicaStatus;
use self::status::{PartitionGuard, PublishedStatus};
pub use self::tiered::TieredFacts;
pub use self::transactions::{PendingVerification, ProducerHold, VerificationQueue};
pub use self::writes::{DeferredWrite, PendingAppend};

/// The first allocation of a `HashMap` has space for this number of entries.
const SMALL_WAITER_TABLE: usize = 3;

/// Why a produced batch is not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum AppendFailure {
    /// The batch is invalid.
    #[error(transparent)]
    Refused(#[from] ProduceError),
    /// The partition rejected the batch.
    #[error(transparent)]
    Partition(#[from] AppendError),
    /// The batch may be in the log, but counts as not committed.
    #[error("the batch is not committed: {0:?}")]
    NotCommitted(ProduceOutcome),
}

/// A task that waits for the partition.
enum Waiter {
    Fetch(Arc<Notify>),
    /// With the offsets of the batch once it is written.
    Append(oneshot::Sender<Result<LogAppendInfo, AppendFailure>>, Option<LogAppendInfo>),
    Commit(oneshot::Sender<ProduceOutcome>),
    Deletion(oneshot::Sender<DeleteOutcome>),
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fetch(_) => "Fetch",
            Self::Append(..) => "Append",
            Self::Commit(_) => "Commit",
            Self::Deletion(_) => "Deletion",
        })
    }
}

/// What replicas request of the tasks that replicate them.
pub trait Replicator: Send + Sync + fmt::Debug {
    /// Writes the checkpoints that a replica has requested, and then calls [`Partition::finish_checkpoint`].
    fn schedule_checkpoint(&self, replica: Arc<Replica>);

    /// Sends an ISR change to the controller.
    fn submit_isr_change(&self, key: TopicIdPartition, change: IsrChange, now: MonotonicTime);

    /// Calls [`Replica::tick`] frequently until the replica's hand-over has ended.
    fn watch_hand_over(&self, replica: &Arc<Replica>);

    /// Resumes fetching of a partition after its write, fsync or checkpoint is complete.
    fn resume_fetch(&self, key: TopicIdPartition);

    /// Makes the fetcher ask a replica for its next step again, after a repair has stopped or resumed its fetching.
    fn restart_fetch(&self, key: TopicIdPartition);

    /// Makes a leader verify the batch at `offset`, which has arrived corrupt. Leaders send batches without verifying them.
    fn report_corrupt_batch(&self, key: TopicIdPartition, leader: BrokerId, offset: Offset);

    /// Checks whether this broker led the partition in that epoch when this was called, and no later epoch had
    /// committed anything. The sender is dropped if there are no connections to other brokers.
    fn confirm_leadership(
        self: Arc<Self>,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
    ) -> oneshot::Receiver<LeadershipCheck>;
}

/// The dependencies that all replicas of this broker share.
#[derive(Debug, Clone)]
pub struct ReplicaContext {
    /// The threads that append and fsync.
    pub disk_threads: Arc<DiskThreads>,
    /// Stops the broker after a failed fsync, or a failed append that could not be undone: acknowledged records may
    /// be lost, and only a restart can tell. Does not apply to a partition that is being deleted.
    pub failure: Arc<FatalFailure>,
    /// Fetchers, ISR changes and read barriers.
    pub replicator: Arc<dyn Replicator>,
    /// Where partitions ask transaction coordinators.
    pub verifications: VerificationQueue,
    pub clock: Arc<dyn Clock>,
    /// The metrics of all replicas.
    pub metrics: Arc<ReplicaMetrics>,
    /// The replicas that the load meter has to visit.
    pub active_replicas: Arc<ActiveReplicas>,
    /// Maximum decompressed size of a produced batch.
    pub decompressed_bytes_max: usize,
}

/// The parts of a [`Replica`].
#[derive(Debug)]
pub struct ReplicaParts {
    /// Name of its topic.
    pub topic: TopicName,
    /// Id of its topic.
    pub topic_id: TopicId,
    /// The partition index.
    pub index: i32,
    /// Settings of its topic.
    pub settings: Arc<TopicSettings>,
    /// Counters of its topic.
    pub metrics: TopicMetrics,
    /// The state machine with its log.
    pub partition: Partition,
}

/// One replica of this broker.
#[derive(Debug)]
pub struct Replica {
    /// Name of its topic.
    pub topic: TopicName,
    /// Id of its topic.
    pub topic_id: TopicId,
    /// The partition index.
    pub index: i32,
    /// Counters of its topic.
    pub metrics: TopicMetrics,
    settings: RwLock<Arc<TopicSettings>>,
    context: Arc<ReplicaContext>,
    /// It is the standard library's lock, because [`Self::lock`] has to notice a panic of an earlier holder.
    partition: std::sync::Mutex<Partition>,
    status: PublishedStatus,
    pub(crate) worklists: Membership,
    pub(crate) traffic: TrafficCounters,
    watchers: Watchers,
    reader: LogReader,
    fetch_epochs: FetchEpochs,
    /// The offsets by which this follower's last fetch was behind the leader's high watermark.
    pub(crate) fetch_lag: AtomicI64,
    /// Whether an fsync is scheduled but has not started.
    is_flush_scheduled: AtomicBool,
    /// Whether the last flush could not open a file, or has found damage. [`Self::flush_if_due`] retries it.
    is_flush_postponed: AtomicBool,
    /// Since when records have not been fsynced, as [`Self::flush_if_due`] has found.
    unflushed_since: Mutex<Option<MonotonicTime>>,
    /// Notified at the end of each fsync, and when a job returns the log while [`Self::awaiting_log`] is not 0.
    job_ended: Condvar,
    /// Number of threads that wait for the log. They go before queued batches.
    awaiting_log: AtomicUsize,
    /// Whether the replica is deleted, so that errors of its log no longer matter.
    deleted: AtomicBool,
    next_token: AtomicU64,
    waiters: Mutex<HashMap<WaitToken, Waiter>>,
}

impl Replica {
    /// Creates a replica of an opened partition.
    pub fn new(parts: ReplicaParts, context: Arc<ReplicaContext>) -> Arc<Self> {
        let ReplicaParts { topic, topic_id, index, settings, metrics, partition } = parts;
        let status = PublishedStatus::default();
        status.store(&partition);
        events::report(|| [ReplicaEvent::Opened(TopicIdPartition { topic: topic_id, partition: index })]);
        Arc::new(Self {
            topic,
            topic_id,
            index,
            metrics,
            settings: RwLock::new(settings),
            context,
            status,
            worklists: Membership::new(TopicIdPartition { topic: topic_id, partition: index }),
            traffic: TrafficCounters::default(),
            watchers: Watchers::default(),
            fetch_epochs: FetchEpochs::new(&partition.reader()),
            fetch_lag: AtomicI64::new(0),
            reader: partition.reader(),
            partition: std::sync::Mutex::new(partition),
            is_flush_scheduled: AtomicBool::new(false),
            is_flush_postponed: AtomicBool::new(false),
            unflushed_since: Mutex::default(),
            job_ended: Condvar::new(),
            awaiting_log: AtomicUsize::new(0),
            deleted: AtomicBool::new(false),
            next_token: AtomicU64::new(0),
            waiters: Mutex::default(),
        })
    }

    /// Executes the effects of becoming leader. If records are committed only after an fsync, this runs it at once,
    /// so that the next reader, such as the coordinator that loads a journal, finds all records of the log. Blocks.
    fn begin_leadership(self: &Arc<Self>, effects: Vec<PartitionEffect>) {
        let (flushes, others): (Vec<_>, Vec<_>) =
            effects.into_iter().partition(|effect| *effect == PartitionEffect::Flush);
        self.execute(others);
        let is_behind = {
            let partition = self.lock();
            partition.high_watermark() < partition.log_end_offset()
        };
        if is_behind && !flushes.is_empty() {
            self.flush();
        } else {
            self.execute(flushes);
        }
    }

    /// The id of the partition.
    pub fn key(&self) -> TopicIdPartition {
        TopicIdPartition { topic: self.topic_id, partition: self.index }
    }

    /// The current settings of the topic.
    pub fn settings(&self) -> Arc<TopicSettings> {
        Arc::clone(&self.settings.read())
    }

    /// The watermarks and a reader of the log, if this broker leads in that epoch.
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn view(&self, requested_epoch: Option<LeaderEpoch>) -> Result<PartitionView, LeadershipError> {
        self.lock().view(requested_epoch)
    }

    /// Like [`Self::view`], but a follower also returns its view.
    ///
    /// # Errors
    /// Fails if this replica is closed, is neither leader nor follower, or is not in the requested leader epoch.
    pub fn replica_view(&self, requested_epoch: Option<LeaderEpoch>) -> Result<PartitionView, LeadershipError> {
        self.lock().replica_view(requested_epoch)
    }

    /// The end offset of an epoch (`LeaderEpochFileCache`).
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn epoch_end(
        &self,
        epoch: LeaderEpoch,
        requested_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<(LeaderEpoch, Offset)>, LeadershipError> {
        self.lock().epoch_end(epoch, requested_epoch)
    }

    /// A view, together with the leader epochs that the log has at the same moment.
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn view_with_epochs(
        &self,
        requested_epoch: LeaderEpoch,
    ) -> Result<(PartitionView, LeaderEpochs), LeadershipError> {
        let partition = self.lock();
        Ok((partition.view(Some(requested_epoch))?, partition.leader_epochs()))
    }

    /// Notifies `notify` when there are more records to read. `None` if there are already.
    ///
    /// # Errors
    /// Returns [`WaitError::TooMany`] if too many requests of this kind already wait for the partition.
    pub fn wait_fetch(
        self: &Arc<Self>,
        notify: &Arc<Notify>,
        offset: Offset,
        seen_end: Offset,
        wanted_bytes: u64,
        isolation: Isolation,
    ) -> Result<Option<RequestWait>, WaitError> {
        let wait = self.insert_waiter(Waiter::Fetch(Arc::clone(notify)));
        match self.lock().wait_fetch(wait.token, offset, seen_end, wanted_bytes, isolation) {
            Ok(Waiting::Registered) => Ok(Some(wait)),
            // Dropping `wait` removes the waiter.
            Ok(Waiting::Ready) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The producers that have written to the log and have not expired. Blocks.
    ///
    /// # Errors
    /// Fails if the replica is closed.
    pub fn producers(self: &Arc<Self>) -> Result<Vec<ProducerDescription>, LeadershipError> {
        self.with_log(Partition::producers)
    }

    /// Whether the log has state for a producer. `None` if that is unknown until the running job or the queued batches are done.
    ///
    /// # Errors
    /// Fails if this replica is closed or does not lead.
    pub fn knows_producer(&self, producer: ProducerIdAndEpoch) -> Result<Option<bool>, LeadershipError> {
        self.lock().knows_producer(producer)
    }

    /// The last stable offset while an open transaction holds it back; `None` unless this replica leads, and in a mirror.
    pub fn open_transaction_offset(&self) -> Option<Offset> {
        let partition = self.lock();
        partition.oldest_transaction_timestamp().map(|_| partition.last_stable_offset())
    }

    /// The size of the log in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.lock().size_bytes()
    }

    /// The log end offset.
    pub fn log_end(&self) -> Offset {
        self.lock().log_end_offset()
    }

    /// Describes the log for the election of the most advanced replica.
    pub fn describe_log(&self) -> ReplicaLog {
        odradek_replication::replica_log(&self.lock())
    }

    /// The offsets for the checkpoints.
    pub fn checkpointed_offsets(&self) -> ReplicaOffsets {
        ReplicaOffsets::of(&self.lock())
    }

    /// Wakes all waiting tasks and rejects further operations.
    pub fn close(self: &Arc<Self>) {
        let effects = self.lock().close();
        self.execute(effects);
    }

    /// Where this broker's long-lived tasks report a panic.
    pub fn failure(&self) -> &Arc<FatalFailure> {
        &self.context.failure
    }

    /// Stops the broker after a fatal error of the log, unless the replica is being deleted.
    fn fail(&self, error: &dyn std::error::Error) {
        if !self.deleted.load(Ordering::Acquire) {
            self.context.failure.fail(format!("{}-{}: {error}", self.topic, self.index));
        }
    }

    /// Reads the partition under its lock.
    pub fn inspect<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
        read(&self.lock())
    }

    /// Changes the partition under its lock.
    pub fn update<T>(&self, change: impl FnOnce(&mut Partition) -> T) -> T {
        change(&mut self.lock())
    }

    /// Makes all periodic tasks visit the replica.
    pub(crate) fn mark_changed(&self) {
        self.lock().join_worklists();
    }

    pub(crate) fn replicator(&self) -> &dyn Replicator {
        &*self.context.replicator
    }

    pub(crate) fn execute(self: &Arc<Self>, effects: Vec<PartitionEffect>) {
        for effect in effects {
            match effect {
                PartitionEffect::WakeFetch(token) => {
                    let waiter = self.waiters().remove(&token);
                    match waiter {
                        Some(Waiter::Fetch(notify)) => notify.notify_one(),
                        Some(Waiter::Append(..) | Waiter::Commit(_) | Waiter::Deletion(_)) | None => {}
                    }
                }
                PartitionEffect::WakeProduce { token, outcome } => {
                    let waiter = self.take_append_waiter(token);
                    // The client may have disconnected.
                    match waiter {
                        Some(Waiter::Append(sender, appended)) => {
                            let _ = sender.send(writes::append_result(appended, outcome));
                        }
                        Some(Waiter::Commit(sender)) => drop(sender.send(outcome)),
                        Some(Waiter::Fetch(_) | Waiter::Deletion(_)) | None => {}
                    }
                }
                PartitionEffect::WakeDeletion { token, outcome } => {
                    if let Some(Waiter::Deletion(sender)) = self.waiters().remove(&token) {
                        let _ = sender.send(outcome);
                    }
                }
                PartitionEffect::Checkpoint => self.context.replicator.schedule_checkpoint(Arc::clone(self)),
                PartitionEffect::ProposeIsr(change) => {
                    events::report(|| [ReplicaEvent::IsrChangeSubmitted(self.key(), change.clone())]);
                    self.context.replicator.submit_isr_change(self.key(), change, self.context.clock.monotonic());
                }
                PartitionEffect::HandOverBegan => self.context.replicator.watch_hand_over(self),
                PartitionEffect::HandOverEnded(end) => {
                    self.context.metrics.hand_overs.record(end, self.context.clock.monotonic());
                    // Writes the batches that were held during the pause.
                    self.release(self.lock());
                }
                // At most one fsync of a partition runs at a time, and its end triggers the next one if needed. At
                // most one is scheduled: it covers all appends before its start.
                PartitionEffect::Flush => {
                    if !self.is_flush_scheduled.swap(true, Ordering::AcqRel) {
                        let replica = Arc::clone(self);
                        self.context.disk_threads.fsync(move || {
                            replica.is_flush_scheduled.store(false, Ordering::Release);
                            if let Some(flush) = replica.with_log(Partition::start_flush) {
                                simulation::continue_with(WorkKind::FsyncCompletion, move || {
                                    replica.run_flush(flush);
                                });
                            }
                        });
                    }
                }
            }
        }
    }

    fn new_token(&self) -> WaitToken {
        WaitToken(self.next_token.fetch_add(1, Ordering::Relaxed))
    }

    fn insert_waiter(self: &Arc<Self>, waiter: Waiter) -> RequestWait {
        self.insert_waiter_for(self.new_token(), waiter)
    }

    fn insert_waiter_for(self: &Arc<Self>, token: WaitToken, waiter: Waiter) -> RequestWait {
        self.waiters().insert(token, waiter);
        RequestWait { replica: Arc::downgrade(self), token }
    }

    fn lock(&self) -> PartitionGuard<'_> {
        match self.partition.lock() {
            Ok(partition) => PartitionGuard::new(partition, self),
            Err(poisoned) => {
                let mut partition = PartitionGuard::new(poisoned.into_inner(), self);
                self.partition.clear_poison();
                drop(partition.fail());
                self.end_requests();
                partition
            }
        }
    }

    /// To be called before a task visits a replica from its list.
    pub(crate) fn leave_worklist(&self, task: PeriodicTask) {
        let _partition = self.lock();
        self.worklists.leave(task);
    }

    /// Ends the waiting requests after a panic, also those that the effects of [`Partition::fail`] do not name.
    fn end_requests(&self) {
        let waiters = std::mem::take(&mut *self.waiters());
        drop(waiters);
    }

    /// Whether a panic or a failed log has closed the replica.
    pub fn is_offline(&self) -> bool {
        self.lock().is_offline()
    }

    /// Also frees the table if it becomes empty. It takes about 300 bytes, and a client may write to all partitions
    /// between two ticks.
    fn take_append_waiter(&self, token: WaitToken) -> Option<Waiter> {
        let mut waiters = self.waiters();
        let waiter = waiters.remove(&token);
        // A larger table belongs to a busy replica, which would have to grow it again.
        if waiters.is_empty() && waiters.capacity() <= SMALL_WAITER_TABLE {
            waiters.shrink_to_fit();
        }
        waiter
    }

    fn waiters(&self) -> MutexGuard<'_, HashMap<WaitToken, Waiter>> {
        self.waiters.lock()
    }
}

impl ReplicaHandle for Replica {
    fn key(&self) -> TopicIdPartition {
        Self::key(self)
    }

    fn topic(&self) -> &TopicName {
        &self.topic
    }

    fn reader(&self) -> &LogReader {
        &self.reader
    }

    fn fetch_epochs(&self) -> &FetchEpochs {
        &self.fetch_epochs
    }
}

/// A request that waits for a partition, cancelled when dropped. Does not keep the replica alive.
#[derive(Debug)]
pub struct RequestWait {
    replica: Weak<Replica>,
    token: WaitToken,
}

impl Drop for RequestWait {
    fn drop(&mut self) {
        let Some(replica) = self.replica.upgrade() else { return };
        // A waiter that was woken is removed from both already.
        let waiter = replica.waiters().remove(&self.token);
        if waiter.is_some() {
            replica.lock().cancel(self.token);
        }
    }
}
