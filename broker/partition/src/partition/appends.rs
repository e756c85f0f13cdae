// SPDX-License-Identifier: Apache-2.0
//! Appends to the log of a leader.
//!
//! [`Partition::enqueue`] fixes a batch's place in the log, and a [`WriteJob`] then writes all queued batches without
//! the partition's lock. Only one job runs at a time, and the batches that arrive while it runs are written together by
//! the next job. A retried batch is queued behind the original, so it is recognised as a duplicate. This module must
//! not depend on threads.

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_log::{AppendError as LogAppendError, AppendResults, LogAppendInfo};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::{BatchOrigin, ValidatedBatch};
use smallvec::SmallVec;

use super::mirroring::QueuedCopy;
use super::{Acks, Partition, PartitionEffect, ProduceOutcome};
use crate::Log;
use crate::error::{AppendError, LeadershipError};
use crate::planted::PlantedBug;
use crate::refusals::{BatchSequence, EarlyRefusal, ProducerSoftware};
use crate::view::LastBatch;
use crate::waits::WaitToken;

/// A batch that is not written yet.
#[derive(Clone, Debug)]
pub(super) struct QueuedBatch {
    pub(super) token: WaitToken,
    /// Whether the token waits until the batch is committed.
    pub(super) awaits_commit: bool,
    pub(super) batch: ValidatedBatch,
    now_ms: Timestamp,
    /// The result of `Refusals::arrival` when the batch arrived.
    arrival: u64,
    /// The sender of a client's batch in a transaction. `Other` for all other batches.
    pub(super) software: ProducerSoftware,
    /// The producer's lowest batch that was rejected between the arrival of this batch and its next queued batch.
    rejected_successor: Option<BatchSequence>,
}

impl QueuedBatch {
    pub(super) fn size_bytes(&self) -> usize {
        self.batch.size_bytes()
    }

    pub(super) fn sequence(&self) -> Option<BatchSequence> {
        BatchSequence::of(self.batch.header())
    }

    fn request(&self) -> AppendRequest {
        let Self { token, awaits_commit, .. } = *self;
        AppendRequest { token, awaits_commit, size: self.size_bytes(), sequence: self.sequence() }
    }
}

/// A [`QueuedBatch`] without its records.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppendRequest {
    token: WaitToken,
    awaits_commit: bool,
    size: usize,
    sequence: Option<BatchSequence>,
}

impl From<&QueuedCopy> for AppendRequest {
    fn from(copy: &QueuedCopy) -> Self {
        Self { token: copy.token, awaits_commit: true, size: copy.batches.bytes().len(), sequence: None }
    }
}

/// Largest batch that followers get from memory. A read of the file costs each of them as much as several such copies. A leader
/// has at most one, and none once its records are committed.
const MAX_COPIED_BYTES: usize = 2 << 10;

/// Queued batches, and the log to write them to. Pass the result of [`Self::run`] to [`Partition::complete_write`].
#[derive(Debug)]
#[must_use = "the partition appends nothing before the job is complete"]
pub struct WriteJob {
    pub(super) log: Box<Log>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) has_followers: bool,
    pub(super) batches: Vec<QueuedBatch>,
    /// What a mirror writes instead of `batches`.
    pub(super) copy: Option<Box<QueuedCopy>>,
    /// Batches that are not written, since they may overtake a refused one.
    pub(super) overtaking: Vec<(AppendRequest, AppendError)>,
}

/// A job that has run.
#[derive(Debug)]
#[must_use = "pass it to `Partition::complete_write`"]
pub struct CompletedWrite {
    log: Box<Log>,
    batches: SmallVec<AppendRequest, 1>,
    overtaking: Vec<(AppendRequest, AppendError)>,
    /// As in [`odradek_log::Log::append_all`].
    results: AppendResults,
    /// The only batch as it is in the log, if followers get it from memory.
    copy: Option<Bytes>,
}

/// The result of a queued batch.
#[derive(Debug)]
pub struct AppendOutcome {
    /// The request.
    pub token: WaitToken,
    /// The offsets, and whether the batch is acknowledged. `None`: [`PartitionEffect::WakeProduce`] follows.
    pub result: Result<(LogAppendInfo, Option<ProduceOutcome>), AppendError>,
}

impl WriteJob {
    /// Whether the job first has to open a file or to store a leader epoch, which may wait for the disk.
    pub fn needs_preparation(&self) -> bool {
        !self.log.is_ready_to_append()
    }

    /// Writes the batches. Blocks.
    pub fn run(mut self) -> CompletedWrite {
        if let Some(copy) = self.copy {
            let (batches, results) = ([AppendRequest::from(&*copy)].into(), [copy.write(&mut self.log)].into());
            return CompletedWrite { log: self.log, batches, overtaking: self.overtaking, results, copy: None };
        }
        let batches: SmallVec<_, 1> = self.batches.iter().map(QueuedBatch::request).collect();
        let copied = match &self.batches[..] {
            [only] if self.has_followers && only.size_bytes() <= MAX_COPIED_BYTES => Some(only.batch.clone()),
            _ => None,
        };
        let queued = self.batches.into_iter().map(|queued| (queued.batch, queued.now_ms));
        let results =
            if batches.is_empty() { AppendResults::new() } else { self.log.append_all(queued, self.leader_epoch) };
        let copy = copied.and_then(|mut batch| {
            let appended = results.first()?.as_ref().ok()?;
            batch.assign(appended.base_offset, self.leader_epoch, appended.log_append_time_ms);
            let mut bytes = Vec::new();
            batch.write_to(&mut bytes);
            Some(bytes.into())
        });
        CompletedWrite { log: self.log, batches, overtaking: self.overtaking, results, copy }
    }
}

impl Partition {
    /// Queues a batch as leader, to be written by [`Self::next_write`]. `expected_epoch` makes the append fail in any
    /// other leader epoch; group coordinators use it. `token` gets an [`AppendOutcome`], or
    /// [`PartitionEffect::WakeProduce`] if the batch is not written because of an earlier error or a change of role.
    ///
    /// With `acks=all` the request waits from now on. If too many wait already, the batch is refused, since a client
    /// that got a timeout for an appended batch could append it twice.
    ///
    /// The queue is bounded by the memory for requests: each batch is charged until its request has its response.
    ///
    /// # Errors
    /// Fails if this replica does not lead in `expected_epoch`, or if the batch's transaction is not known to include
    /// the partition. With `acks=all`, also fails if the ISR is too small or too many requests are waiting.
    pub fn enqueue(
        &mut self,
        token: WaitToken,
        batch: ValidatedBatch,
        acks: Acks,
        expected_epoch: Option<LeaderEpoch>,
        now_ms: Timestamp,
    ) -> Result<(), AppendError> {
        self.check_transactional(&batch)?;
        let queued = self.new_queued(token, batch, acks, expected_epoch, now_ms)?;
        if let BatchOrigin::Marker(marker) = queued.batch.origin() {
            self.transactions.end(marker.producer.id);
        }
        self.queue.push(queued);
        Ok(())
    }

    /// Checks whether a batch can be appended, and starts the wait of its request.
    pub(super) fn new_queued(
        &mut self,
        token: WaitToken,
        batch: ValidatedBatch,
        acks: Acks,
        expected_epoch: Option<LeaderEpoch>,
        now_ms: Timestamp,
    ) -> Result<QueuedBatch, AppendError> {
        let arrival = self.refusals.arrival();
        let queued = QueuedBatch {
            token,
            awaits_commit: acks == Acks::All,
            batch,
            now_ms,
            arrival,
            software: ProducerSoftware::Other,
            rejected_successor: None,
        };
        let mut accepted = self.check_accepts_producers().and_then(|()| self.check_append(acks, expected_epoch));
        if accepted.is_ok() && queued.awaits_commit {
            // The offset is not known before the batch is written.
            accepted = self.waits.wait_committed(token, Offset::MAX).map_err(AppendError::from);
        }
        if accepted.is_err() {
            self.refusals.record(queued.sequence(), self.now);
            self.queue_rejection(queued.sequence());
        }
        accepted.map(|()| queued)
    }

    /// Takes over what the broker knows about refused batches of a producer, before its next one is queued.
    pub fn add_early_refusal(&mut self, refusal: EarlyRefusal) {
        if self.planted.has(PlantedBug::EarlyRefusalForgotten) {
            return;
        }
        // A request to retry counts only if its time is after the missed refusal, and the last tick may be long ago.
        self.now = self.now.max(refusal.taken_at);
        self.refusals.add_early(refusal);
        self.queue_rejection(refusal.batch());
    }

    /// Gives a rejection its place behind the producer's queued batches. Admitting a batch clears the rejections of its
    /// successors, so those that happened after its arrival have to be recorded again.
    fn queue_rejection(&mut self, rejected: Option<BatchSequence>) {
        let Some(rejected) = rejected else { return };
        let is_of_producer = |batch: BatchSequence| batch.has_same_producer(rejected);
        if let Some(last) = self.queue.iter_mut().rfind(|queued| queued.sequence().is_some_and(is_of_producer)) {
            last.rejected_successor = Some(last.rejected_successor.map_or(rejected, |known| known.earlier(rejected)));
        }
    }

    /// Whether batches are queued, or in a job that is not complete.
    pub fn has_unwritten_batches(&self) -> bool {
        !self.queue.is_empty() || self.queued_copy.is_some() || self.writing_bytes > 0
    }

    /// Size of the batches that no job writes yet.
    pub(super) fn queued_bytes(&self) -> usize {
        let copied = self.queued_copy.as_ref().map_or(0, |copy| copy.batches.bytes().len());
        copied + self.queue.iter().map(QueuedBatch::size_bytes).sum::<usize>()
    }

    /// The job that writes all queued batches. `None` if there are none, if a job has the log, or during the pause of a
    /// hand-over. The end of that job or hand-over is the time to call this again.
    pub fn next_write(&mut self) -> Option<WriteJob> {
        if (self.queue.is_empty() && self.queued_copy.is_none()) || self.is_paused() {
            return None;
        }
        let log = self.log.take()?;
        self.writing_bytes = self.queued_bytes();
        let mut batches = std::mem::take(&mut self.queue);
        let mut overtaking = Vec::new();
        let has_transactions = batches.iter().any(|queued| queued.batch.header().is_transactional());
        // The retry of a transaction's first batch would hide this bug.
        let has_transactions = has_transactions && !self.planted.has(PlantedBug::RefusedVerificationForgotten);
        if has_transactions || !self.refusals.is_empty() {
            let mut admitted = BTreeMap::new();
            batches.retain(|queued| {
                let admission =
                    self.refusals.admit(&queued.batch, queued.arrival, queued.software, &log, &mut admitted, self.now);
                self.refusals.record(queued.rejected_successor, self.now);
                match admission {
                    Ok(()) => true,
                    Err(error) => {
                        overtaking.push((queued.request(), error));
                        false
                    }
                }
            });
        }
        let has_followers = self.leadership().is_some_and(|leadership| leadership.in_sync.len() > 1);
        Some(WriteJob {
            log,
            leader_epoch: self.epochs.0,
            has_followers,
            batches,
            copy: self.queued_copy.take(),
            overtaking,
        })
    }

    /// Completes a job: its records become visible to followers and, once committed, to consumers. After an I/O error
    /// no batch that was queued behind the failed one is written, since it may depend on that one.
    pub fn complete_write(&mut self, completed: CompletedWrite) -> (SmallVec<AppendOutcome, 1>, Vec<PartitionEffect>) {
        let CompletedWrite { log, batches, overtaking, results, mut copy } = completed;
        let (end_before, written_bytes) = (self.log.log_end_offset(), std::mem::take(&mut self.writing_bytes));
        self.log.put_back(log);
        let has_failed = matches!(results.last(), Some(Err(LogAppendError::Disk(_) | LogAppendError::Failed { .. })));
        let mut effects = Vec::new();
        if has_failed {
            let failed = batches[results.len() - 1].sequence;
            let failed = if self.planted.has(PlantedBug::FailedWriteForgotten) { None } else { failed };
            self.refusals.record(failed, self.now);
            let queued = std::mem::take(&mut self.queue);
            let refused = batches[results.len()..].iter().copied().chain(queued.iter().map(QueuedBatch::request));
            self.refuse(refused, ProduceOutcome::StorageFailed, &mut effects);
        }
        let mut has_appended = false;
        for (batch, result) in batches.iter().zip(&results) {
            if let Ok(appended) = result
                && !appended.duplicate
            {
                self.waits.record_append(appended.next_offset(), batch.size);
                let (offsets, generation) = (appended.base_offset..appended.next_offset(), self.generation);
                self.last_batch = copy.take().map(|bytes| Box::new(LastBatch { offsets, bytes, generation }));
                has_appended = true;
            }
        }
        // A mirror's batches have one result, although only some of them may have been written.
        if !has_appended && self.log.log_end_offset() > end_before {
            self.waits.record_append(self.log.log_end_offset(), written_bytes);
            has_appended = true;
        }
        if has_appended {
            effects.extend(self.advance_high_watermark());
            self.wake_followers(&mut effects);
        }
        let mut outcomes = SmallVec::new();
        let mut report = |AppendRequest { token, awaits_commit, .. }, result| {
            if let Some(result) = self.append_result(token, awaits_commit, result) {
                outcomes.push(AppendOutcome { token, result });
            }
        };
        for (batch, result) in batches.iter().zip(results) {
            report(*batch, result.map_err(AppendError::from));
        }
        for (batch, error) in overtaking {
            report(batch, Err(error));
        }
        self.advance_hand_over(&mut effects);
        (outcomes, effects)
    }

    /// `None` if the request no longer waits: it was cancelled, or woken by a change of role.
    fn append_result(
        &mut self,
        token: WaitToken,
        awaits_commit: bool,
        result: Result<LogAppendInfo, AppendError>,
    ) -> Option<Result<(LogAppendInfo, Option<ProduceOutcome>), AppendError>> {
        let result = result.map(|appended| LogAppendInfo { log_start_offset: self.log_start_offset(), ..appended });
        if !awaits_commit {
            return Some(result.map(|appended| (appended, Some(ProduceOutcome::Committed))));
        }
        if !self.waits.cancel(token) {
            return None;
        }
        let appended = match result {
            Ok(appended) => appended,
            Err(error) => return Some(Err(error)),
        };
        let leader = self.leader_state().expect("a change of role wakes all waiting requests");
        let outcome = (self.high_watermark >= appended.next_offset()).then(|| self.committed_outcome(leader));
        if outcome.is_none() {
            self.waits.wait_committed(token, appended.next_offset()).expect("its place has just become free");
        }
        Some(Ok((appended, outcome)))
    }

    /// Appends a batch at once, for callers that may wait for the disk and have no other append in progress. The caller
    /// waits for the commit with [`Self::wait_produce`].
    ///
    /// # Errors
    /// Fails if this replica does not lead in `expected_epoch`, if the ISR is too small for `acks=all`, or if the log
    /// rejects the batch or cannot write it.
    pub fn append(
        &mut self,
        batch: ValidatedBatch,
        acks: Acks,
        expected_epoch: Option<LeaderEpoch>,
        now_ms: Timestamp,
    ) -> Result<(LogAppendInfo, Vec<PartitionEffect>), AppendError> {
        self.check_accepts_producers()?;
        self.check_append(acks, expected_epoch)?;
        if self.is_paused() {
            return Err(LeadershipError::NotLeader.into());
        }
        let arrival = self.refusals.arrival();
        self.queue.push(QueuedBatch {
            token: WaitToken(u64::MAX),
            awaits_commit: false,
            batch,
            now_ms,
            arrival,
            software: ProducerSoftware::Other,
            rejected_successor: None,
        });
        let job = self.next_write().expect("no append is in progress");
        let (mut outcomes, effects) = self.complete_write(job.run());
        let (appended, _) = outcomes.pop().expect("the batch has a result").result?;
        Ok((appended, effects))
    }

    pub(super) fn check_append(&self, acks: Acks, expected_epoch: Option<LeaderEpoch>) -> Result<(), AppendError> {
        let leader = self.leader(expected_epoch)?;
        if self.checkpoint_due {
            // The client retries, and the checkpoint is being written.
            return Err(LeadershipError::NotLeader.into());
        }
        // A coordinator's batches go on waiting, since it would stop for the rest of its leader epoch after this error.
        if expected_epoch.is_none() && leader.is_pause_overdue(self.now) {
            return Err(LeadershipError::NotLeader.into());
        }
        let (in_sync, required) =
            (leader.leadership.in_sync.len(), leader.min_in_sync(self.settings.min_insync_replicas));
        if acks == Acks::All && in_sync < required {
            return Err(AppendError::NotEnoughReplicas { in_sync, required });
        }
        Ok(())
    }

    /// Refuses all queued batches, because the leader epoch in which they were accepted is over.
    pub(super) fn refuse_queue(&mut self, outcome: ProduceOutcome, effects: &mut Vec<PartitionEffect>) {
        let unconfirmed: Vec<_> = self.transactions.take_batches().collect();
        let queued = std::mem::take(&mut self.queue).into_iter().chain(unconfirmed);
        let copy = self.queued_copy.take().map(|copy| AppendRequest::from(&*copy));
        self.refuse(queued.map(|queued| queued.request()).chain(copy), outcome, effects);
    }

    /// Refuses the queued batches of clients, although the leader epoch may go on.
    pub(super) fn refuse_batches_of_clients(&mut self, effects: &mut Vec<PartitionEffect>) {
        let of_clients = self.queue.extract_if(.., |queued| matches!(queued.batch.origin(), BatchOrigin::Client(_)));
        let refused: Vec<_> = of_clients.map(|queued| queued.request()).collect();
        self.refuse(refused, ProduceOutcome::NotLeader, effects);
    }

    fn refuse(
        &mut self,
        batches: impl IntoIterator<Item = AppendRequest>,
        outcome: ProduceOutcome,
        effects: &mut Vec<PartitionEffect>,
    ) {
        for AppendRequest { token, awaits_commit, sequence, .. } in batches {
            self.refusals.record(sequence, self.now);
            if !awaits_commit || self.waits.cancel(token) {
                effects.push(PartitionEffect::WakeProduce { token, outcome });
            }
        }
    }
}
