// SPDX-License-Identifier: Apache-2.0
//! Runs the writes to a replica's log.
//!
//! A [`WriteJob`] owns the log while it appends, and does not hold the partition's lock. If no job is running when a
//! caller queues a batch, that caller writes the batch at once. Batches that arrive during the write are written
//! together afterwards.
//!
//! A thread that serves sockets performs the append itself only while the disk is fast (see
//! [`DiskThreads`](odradek_platform::disk_threads)). Every other operation that needs the log waits for it on a thread
//! that is allowed to block.
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odradek_log::{FlushError, FlushHandle, LogAppendInfo, LogError};
use odradek_model::{LeaderEpoch, MonotonicTime, Offset, Timestamp, TopicSettings};
use odradek_partition::{
    Acks, AppendError, AppendOutcome, MaintenanceJob, Partition, ProduceOutcome, ProduceWait, WaitError, WaitToken,
    WriteJob,
};
use odradek_platform::disk_threads::InPlaceAppend;
use odradek_records::{ProduceRules, ValidatedBatch};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::{AppendFailure, PartitionGuard, Replica, RequestWait, Waiter};
use crate::worklists::PeriodicTask;

/// Maximum jobs that a thread runs for others after its own. More are handed over, since its clients wait.
const JOBS_IN_PLACE: usize = 4;

/// Space that a volume needs for joined writes. A connection defers up to 256 KiB, and the request that follows usually has at
/// most 1 MiB (`max.request.size`).
const JOINED_WRITE_SPACE: u64 = 2 << 20;

/// The obligation to write a batch that [`Replica::append_deferred`] has queued. If it is dropped, for example with its
/// connection, a disk thread writes the batch.
#[derive(Debug)]
#[must_use = "the batch waits for `run`"]
pub struct DeferredWrite(Option<Arc<Replica>>);

impl DeferredWrite {
    /// Writes all batches that are still queued in the replica. Never waits for the disk if that is slow.
    pub fn run(mut self) {
        if let Some(replica) = self.0.take() {
            replica.write_queued();
        }
    }
}

impl Drop for DeferredWrite {
    fn drop(&mut self) {
        let Some(replica) = self.0.take() else { return };
        let next = replica.lock().next_write();
        if let Some(job) = next {
            replica.hand_over(job);
        }
    }
}

/// A batch with a place in the log. Dropping it stops the wait, but the batch is appended nevertheless.
#[derive(Debug)]
pub struct PendingAppend(AppendState);

#[derive(Debug)]
enum AppendState {
    /// The caller's own write has decided the result. `None` once that is taken.
    Done(Option<Result<LogAppendInfo, AppendFailure>>),
    Waiting {
        result: oneshot::Receiver<Result<LogAppendInfo, AppendFailure>>,
        _wait: RequestWait,
    },
}

/// The result if the replica was dropped, or closed by a panic.
const CLOSED: Result<LogAppendInfo, AppendFailure> = Err(AppendFailure::NotCommitted(ProduceOutcome::NotLeader));

impl PendingAppend {
    pub(super) fn new(result: oneshot::Receiver<Result<LogAppendInfo, AppendFailure>>, wait: RequestWait) -> Self {
        Self(AppendState::Waiting { result, _wait: wait })
    }

    fn done(result: Result<LogAppendInfo, AppendFailure>) -> Self {
        Self(AppendState::Done(Some(result)))
    }

    /// The result, if there is one already: the batch is appended, and with `acks=all` committed. It is returned once.
    ///
    /// # Errors
    /// Fails if the partition rejected the batch or could not write it. After [`AppendFailure::NotCommitted`], for
    /// example because the leader changed, the batch may still be in the log.
    pub fn try_result(&mut self) -> Option<Result<LogAppendInfo, AppendFailure>> {
        match &mut self.0 {
            AppendState::Done(result) => result.take(),
            AppendState::Waiting { result, .. } => match result.try_recv() {
                Ok(result) => Some(result),
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Closed) => Some(CLOSED),
            },
        }
    }

    /// Whether the batch is not yet known to be a duplicate or to have failed. To be called before the result is taken.
    pub fn may_add_records(&mut self) -> bool {
        let Some(result) = self.try_result() else { return true };
        let is_added = result.as_ref().is_ok_and(|appended| !appended.duplicate);
        *self = Self::done(result);
        is_added
    }

    /// Waits for the result.
    ///
    /// # Errors
    /// Fails if the partition rejected the batch or could not write it. After [`AppendFailure::NotCommitted`], for
    /// example because the leader changed, the batch may still be in the log.
    pub async fn result(&mut self) -> Result<LogAppendInfo, AppendFailure> {
        match &mut self.0 {
            AppendState::Done(result) => result.take().unwrap_or(CLOSED),
            AppendState::Waiting { result, .. } => result.await.unwrap_or(CLOSED),
        }
    }
}

/// A wait until records are committed.
#[derive(Debug)]
pub struct PendingCommit {
    outcome: oneshot::Receiver<ProduceOutcome>,
    _wait: RequestWait,
}

impl PendingCommit {
    /// Waits for the outcome.
    pub async fn outcome(&mut self) -> ProduceOutcome {
        (&mut self.outcome).await.unwrap_or(ProduceOutcome::NotLeader)
    }
}

pub(super) fn append_result(
    appended: Option<LogAppendInfo>,
    outcome: ProduceOutcome,
) -> Result<LogAppendInfo, AppendFailure> {
    match (outcome, appended) {
        (ProduceOutcome::Committed, Some(appended)) => Ok(appended),
        (outcome, _) => Err(AppendFailure::NotCommitted(outcome)),
    }
}

impl Replica {
    /// The rules for batches that clients send with this version of Produce, from a snapshot of [`Self::settings`].
    pub fn produce_rules(&self, settings: &TopicSettings, version: i16) -> ProduceRules {
        ProduceRules {
            decompressed_bytes_max: self.context.decompressed_bytes_max,
            ..ProduceRules::new(settings, version)
        }
    }

    /// Appends a batch that was validated or made by this broker. Never waits for the disk if that is slow.
    ///
    /// # Errors
    /// Fails if this replica does not lead, or if the batch's transaction is not known to include the partition. With
    /// `acks=all`, also fails if the ISR is too small or too many requests are waiting.
    pub fn append(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        acks: Acks,
        now_ms: Timestamp,
    ) -> Result<PendingAppend, AppendError> {
        let token = self.new_token();
        let mut partition = self.lock();
        let is_alone = !partition.has_unwritten_batches();
        partition.enqueue(token, batch, acks, None, now_ms)?;
        let job = partition.next_write();
        let in_place = job.as_ref().filter(|_| is_alone).and_then(|job| self.permit_in_place(job));
        let (pending, next) = match (job, in_place) {
            (Some(job), Some(_in_place)) => {
                drop(partition);
                self.write_own_batch(job)
            }
            (job, _) => {
                let pending = self.wait_append(token, None);
                drop(partition);
                (pending, job)
            }
        };
        if let Some(job) = next {
            self.run_writes(job);
        }
        Ok(pending)
    }

    /// Whether writes may be deferred. On a nearly full volume they may not, since a joined write could be rejected although
    /// its first batches fit.
    pub fn may_defer_writes(&self) -> bool {
        self.reader.has_known_space(JOINED_WRITE_SPACE)
    }

    /// As [`Self::append`], but only queues the batch, so that later batches can share its write.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::append`].
    pub fn append_deferred(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        acks: Acks,
        now_ms: Timestamp,
    ) -> Result<(PendingAppend, DeferredWrite), AppendError> {
        let pending = self.enqueue(batch, acks, None, now_ms)?;
        Ok((pending, DeferredWrite(Some(Arc::clone(self)))))
    }

    /// Runs a job that has only the caller's batch. That needs a waiter only if it is not committed at once. Also returns the
    /// next job.
    fn write_own_batch(self: &Arc<Self>, job: WriteJob) -> (PendingAppend, Option<WriteJob>) {
        let Some(completed) = self.run_append(|| job.run()) else { return (PendingAppend::done(CLOSED), None) };
        let mut partition = self.lock();
        let (mut outcomes, effects) = partition.complete_write(completed);
        let pending = match outcomes.pop() {
            Some(AppendOutcome { token, result }) => match result {
                Ok((appended, Some(outcome))) => Ok(PendingAppend::done(append_result(Some(appended), outcome))),
                Ok((appended, None)) => Ok(self.wait_append(token, Some(appended))),
                Err(error) => Err((error, partition.has_failed())),
            },
            // The replica was closed or has changed its role during the write. Its effect has found no waiter.
            None if partition.is_offline() => {
                Ok(PendingAppend::done(append_result(None, ProduceOutcome::StorageFailed)))
            }
            None => Ok(PendingAppend::done(CLOSED)),
        };
        let next = self.end_job(partition);
        let pending = pending.unwrap_or_else(|(error, has_failed)| {
            if has_failed {
                self.fail(&error);
            }
            PendingAppend::done(Err(error.into()))
        });
        self.execute(effects);
        (pending, next)
    }

    /// To be called under the partition's lock, since another thread may write or commit the batch next.
    fn wait_append(self: &Arc<Self>, token: WaitToken, appended: Option<LogAppendInfo>) -> PendingAppend {
        let (sender, result) = oneshot::channel();
        PendingAppend::new(result, self.insert_waiter_for(token, Waiter::Append(sender, appended)))
    }

    /// Whether the calling thread, which serves sockets, may run the job.
    fn permit_in_place(&self, job: &WriteJob) -> Option<InPlaceAppend<'_>> {
        if job.needs_preparation() { None } else { self.context.disk_threads.append_in_place(&*self.context.clock) }
    }

    /// Gives a batch its place in the log. [`Self::write_queued`] has to follow, without locks for which threads that
    /// serve sockets wait.
    ///
    /// # Errors
    /// Fails if this replica does not lead in `expected_epoch`, or if the batch's transaction is not known to include
    /// the partition. With `acks=all`, also fails if the ISR is too small or too many requests are waiting.
    pub fn enqueue(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        acks: Acks,
        expected_epoch: Option<LeaderEpoch>,
        now_ms: Timestamp,
    ) -> Result<PendingAppend, AppendError> {
        let (sender, result) = oneshot::channel();
        // Inserted first, since another thread may write the batch at once.
        let wait = self.insert_waiter(Waiter::Append(sender, None));
        let enqueued = self.lock().enqueue(wait.token, batch, acks, expected_epoch, now_ms);
        enqueued?;
        Ok(PendingAppend::new(result, wait))
    }

    /// See [`Partition::add_early_refusal`](odradek_partition::Partition::add_early_refusal).
    pub fn add_early_refusal(&self, refusal: odradek_partition::EarlyRefusal) {
        self.lock().add_early_refusal(refusal);
    }

    /// Whether batches have a place in the log beyond [`Self::log_end`].
    pub fn has_unwritten_batches(&self) -> bool {
        self.lock().has_unwritten_batches()
    }

    /// Writes the queued batches, unless a job has the log: then they follow it.
    pub fn write_queued(self: &Arc<Self>) {
        let next = self.lock().next_write();
        if let Some(job) = next {
            self.run_writes(job);
        }
    }

    /// Runs a job and those that follow it, on this thread as long as that is allowed.
    fn run_writes(self: &Arc<Self>, mut job: WriteJob) {
        for _ in 0..=JOBS_IN_PLACE {
            let Some(in_place) = self.permit_in_place(&job) else { break };
            let next = self.run_write(job);
            drop(in_place);
            match next {
                Some(next) => job = next,
                None => return,
            }
        }
        self.hand_over(job);
    }

    /// Runs a job on a thread that may wait for the disk. Each job queues for a thread, so that no partition keeps one.
    fn hand_over(self: &Arc<Self>, job: WriteJob) {
        let replica = Arc::clone(self);
        self.context.disk_threads.append(move || {
            if let Some(next) = replica.run_write(job) {
                replica.hand_over(next);
            }
        });
    }

    /// Runs a job and reports the results. Returns the next job.
    fn run_write(self: &Arc<Self>, job: WriteJob) -> Option<WriteJob> {
        let completed = self.run_append(|| job.run())?;
        let mut partition = self.lock();
        let (outcomes, effects) = partition.complete_write(completed);
        // Under the partition's lock, since another thread may commit the batches next.
        self.record_offsets(&outcomes);
        let has_failed = partition.has_failed();
        let next = self.end_job(partition);
        if has_failed && let Some(error) = outcomes.iter().find_map(|outcome| outcome.result.as_ref().err()) {
            self.fail(error);
        }
        for AppendOutcome { token, result } in outcomes {
            let result = match result {
                Ok((appended, Some(outcome))) => append_result(Some(appended), outcome),
                Ok((_, None)) => continue,
                Err(error) => Err(error.into()),
            };
            let waiter = self.take_append_waiter(token);
            if let Some(Waiter::Append(sender, _)) = waiter {
                // The client may have disconnected.
                let _ = sender.send(result);
            }
        }
        self.execute(effects);
        next
    }

    /// As [`Self::run_job`], for a write to the log, whose duration is measured.
    pub(super) fn run_append<T>(&self, job: impl FnOnce() -> T) -> Option<T> {
        // The clock of the broker has only milliseconds.
        let started = Instant::now();
        let done = self.run_job(job)?;
        let duration = started.elapsed();
        self.context.metrics.appends.observe(duration);
        self.context.disk_threads.record_append(duration, &*self.context.clock);
        Some(done)
    }

    /// Runs a job without the partition's lock. `None` after a panic in it: the replica is offline then, as after one
    /// under the lock, and other partitions go on. A batch that causes a panic must not stop broker after broker.
    pub(super) fn run_job<T>(&self, job: impl FnOnce() -> T) -> Option<T> {
        let done = catch_unwind(AssertUnwindSafe(job)).ok();
        if done.is_none() {
            drop(self.lock().lose_log());
            self.end_requests();
            self.job_ended.notify_all();
        }
        done
    }

    /// Stores the offsets of batches that are written but not committed.
    fn record_offsets(&self, outcomes: &[AppendOutcome]) {
        for outcome in outcomes {
            if let Ok((info, None)) = &outcome.result
                && let Some(Waiter::Append(_, appended)) = self.waiters().get_mut(&outcome.token)
            {
                *appended = Some(*info);
            }
        }
    }

    /// Unlocks the partition after a job. Returns the next one, unless a thread waits for the log: that one goes first,
    /// and continues with the queue afterwards.
    fn end_job(&self, mut partition: PartitionGuard<'_>) -> Option<WriteJob> {
        let awaits_step = partition.take_awaited_step();
        let next = if self.awaiting_log.load(Ordering::Relaxed) > 0 {
            self.job_ended.notify_all();
            None
        } else {
            partition.next_write()
        };
        drop(partition);
        if awaits_step {
            self.context.replicator.resume_fetch(self.key());
        }
        next
    }

    /// Locks the partition while no job has the log. Blocks. [`Self::release`] has to follow.
    pub(super) fn lock_with_log(&self) -> PartitionGuard<'_> {
        self.lock_after(Partition::is_log_taken)
    }

    /// Locks the partition once it is no longer busy. Queued batches wait until then. Blocks.
    pub(super) fn lock_after(&self, is_busy: impl Fn(&Partition) -> bool) -> PartitionGuard<'_> {
        // Under the lock, so that the end of the running job cannot miss it.
        let mut partition = self.lock();
        self.awaiting_log.fetch_add(1, Ordering::Relaxed);
        partition.wait_while(&self.job_ended, is_busy);
        self.awaiting_log.fetch_sub(1, Ordering::Relaxed);
        partition
    }

    /// Unlocks the partition and continues with the queued batches.
    pub(super) fn release(self: &Arc<Self>, partition: PartitionGuard<'_>) {
        if let Some(job) = self.end_job(partition) {
            self.hand_over(job);
        }
    }

    /// Changes the partition while no job has the log. Blocks.
    pub(super) fn with_log<T>(self: &Arc<Self>, work: impl FnOnce(&mut Partition) -> T) -> T {
        let mut partition = self.lock_with_log();
        let done = work(&mut partition);
        self.release(partition);
        done
    }

    /// Runs `work` on the log without the partition's lock. `None` if the replica is closed or being restored from a backup. If
    /// the log changes, [`Self::mark_changed`] has to follow. Blocks.
    pub(crate) fn borrow_log<T>(self: &Arc<Self>, work: impl FnOnce(&mut MaintenanceJob) -> T) -> Option<T> {
        let mut partition = self.lock_with_log().without_worklists();
        let job = partition.start_maintenance();
        self.release(partition);
        let mut job = job?;
        let done = self.run_job(|| work(&mut job))?;
        let deleted_files = job.take_deleted_files();
        let mut partition = self.lock().without_worklists();
        partition.complete_maintenance(job);
        self.release(partition);
        drop(deleted_files);
        Some(done)
    }

    /// Waits until all records below `required_offset` are committed.
    ///
    /// # Errors
    /// Returns [`WaitError::TooMany`] if too many requests already wait for a commit. The inner `Err` is not a failure:
    /// it holds the pending commit to wait for.
    pub fn wait_committed(
        self: &Arc<Self>,
        required_offset: Offset,
    ) -> Result<Result<ProduceOutcome, PendingCommit>, WaitError> {
        let (sender, outcome) = oneshot::channel();
        // Inserted first, since the partition may wake it at once.
        let wait = self.insert_waiter(Waiter::Commit(sender));
        let waiting = self.lock().wait_produce(wait.token, required_offset)?;
        Ok(match waiting {
            ProduceWait::Registered => Err(PendingCommit { outcome, _wait: wait }),
            ProduceWait::Done(outcome) => Ok(outcome),
        })
    }

    /// Fsyncs the log. Returns false if that failed, or if another fsync is in progress. Blocks.
    pub fn flush(self: &Arc<Self>) -> bool {
        self.with_log(Partition::start_flush).is_some_and(|flush| self.run_flush(flush))
    }

    /// Runs an fsync that the partition has started, while appends continue. Returns false if it failed. Blocks.
    pub(super) fn run_flush(self: &Arc<Self>, flush: FlushHandle) -> bool {
        let started = Instant::now();
        let Some(result) = self.context.failure.run("fsync", || flush.run()) else {
            return false;
        };
        self.context.metrics.fsyncs.observe(started.elapsed());
        let succeeded = result.is_ok();
        let is_postponed = result.as_ref().is_err_and(FlushError::is_retriable);
        let was_postponed = self.is_flush_postponed.swap(is_postponed, Ordering::AcqRel);
        if let Err(FlushError(error)) = &result {
            self.reader.suspect_file(error);
        }
        match &result {
            Err(error) if !is_postponed => self.fail(error),
            Err(FlushError(error)) if !was_postponed && !error.is_gate_closed() => {
                tracing::warn!(topic = %self.topic, partition = self.index, %error, "log flush failed; retrying every second");
            }
            _ => {}
        }
        let (effects, is_follower) =
            self.with_log(|partition| (partition.complete_flush(result), partition.following().is_some()));
        self.job_ended.notify_all();
        self.execute(effects);
        if is_follower && !is_postponed {
            self.context.replicator.resume_fetch(self.key());
        }
        succeeded
    }

    /// Fsyncs the log if its topic has `flush.ms` and records have not been fsynced for this time, or if the last flush
    /// was postponed. To be called every second. Blocks.
    pub fn flush_if_due(self: &Arc<Self>, now: MonotonicTime) {
        if self.is_flush_postponed.load(Ordering::Acquire) {
            self.flush();
        }
        let Some(flush_ms) = self.settings().flush_ms else { return };
        let is_flushed = {
            let partition = self.lock();
            partition.recovery_point() >= partition.log_end_offset()
        };
        let is_due = {
            let mut since = self.unflushed_since.lock();
            let is_due = !is_flushed && now.millis_since(*since.get_or_insert(now)) >= flush_ms;
            if is_due || is_flushed {
                *since = None;
            }
            is_due
        };
        if is_due {
            self.flush();
        } else if !is_flushed {
            self.worklists.join(PeriodicTask::Flush);
        }
    }

    /// Closes the replica of a deleted partition. Waits for an append and an fsync in progress, whose failure no longer
    /// matters, so that the folder can be removed. Blocks.
    pub fn delete(self: &Arc<Self>) {
        self.deleted.store(true, Ordering::Release);
        self.close();
        drop(self.lock_idle());
        self.worklists.unregister();
    }

    /// The flush that [`Self::close_log`] would run. Waits as that does.
    pub(crate) fn closing_flush(&self) -> Option<FlushHandle> {
        self.lock_idle().closing_flush()
    }

    /// Fsyncs the log after [`Self::close`], so that the next start needs no recovery. Waits for an append and an fsync
    /// in progress. Blocks.
    ///
    /// # Errors
    /// Fails if the replica is offline, the fsync fails, or the indexes and producer state cannot be written.
    pub fn close_log(&self) -> Result<(), LogError> {
        self.lock_idle().close_log()
    }

    /// Waits for at most one job and one fsync, since [`Self::close`] prevents further ones.
    fn lock_idle(&self) -> PartitionGuard<'_> {
        self.lock_after(|partition| partition.is_flushing() || partition.is_log_taken())
    }
}
