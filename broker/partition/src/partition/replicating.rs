// SPDX-License-Identifier: Apache-2.0
//! The replica in its role as a follower (`ReplicaFetcherThread`; docs/protocol/replication.md, "Truncation").
//!
//! The follower plans the next request to its leader, and decides from the response whether to append records, truncate
//! the log or adopt the leader's watermarks. A [`FollowerJob`] then changes the log. This module must not send
//! requests.

use odradek_log::{CountedGaps, LeaderEpochs, ProducerSnapshot};
use odradek_model::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::follower_job::{CompletedResponse, FollowerJob, FollowerWork, invalid_response};
use super::{Partition, PartitionEffect, ProduceOutcome, Role};
use crate::committed_epochs::CommittedEpochs;
use crate::error::FollowError;
use crate::follower::{
    FetchPlan, FollowerStep, Followership, LeaderFetchResponse, LeaderOffsets, OffsetsPlan, Phase, RefusedTruncation,
    RequestNumber, TieredRestart, truncation_offset,
};
use crate::leader::LeaderInput;
use crate::planted::PlantedBug;

/// The effects, valid also after an error, and whether the caller has to back off before the next step.
type FollowerResult = (Vec<PartitionEffect>, Result<(), FollowError>);

impl Partition {
    /// What to do next. Each call voids earlier requests, so call it only after the last response was handled, or
    /// when none will arrive.
    pub fn next_step(&mut self) -> FollowerStep {
        let last_fetched_epoch = self.log.epoch_at(self.log.log_end_offset());
        let has_unflushed = self.flushes_every_record() && self.log.log_end_offset() > self.log.recovery_point();
        let log_start_offset = self.reported_log_start();
        let Role::Follower(follower) = &mut self.role else {
            return FollowerStep::Nothing;
        };
        follower.pending = None;
        if follower.phase == Phase::Fenced {
            return FollowerStep::Nothing;
        }
        if self.log.is_taken() {
            // The response to a fetch from the old log end could leave a gap.
            self.awaits_log = true;
            return FollowerStep::AwaitWrite;
        }
        if self.checkpoint_due || self.stored_start.is_awaited {
            return FollowerStep::AwaitCheckpoint;
        }
        if has_unflushed {
            return FollowerStep::AwaitFlush;
        }
        let (number, leader) = (RequestNumber(self.next_request_number), follower.following.leader);
        let leader_epoch = follower.following.leader_epoch;
        self.next_request_number += 1;
        let step = match follower.phase {
            Phase::OutOfRange | Phase::DivergesAtStart => {
                FollowerStep::ListOffsets(OffsetsPlan { number, leader, leader_epoch })
            }
            Phase::Fetching | Phase::Fenced => FollowerStep::Fetch(FetchPlan {
                number,
                leader,
                leader_epoch,
                fetch_offset: self.log.log_end_offset(),
                last_fetched_epoch,
                log_start_offset,
            }),
        };
        follower.pending = Some(step);
        step
    }

    /// Whether the next step had to wait for a job that is complete now. The caller asks for it again.
    pub fn take_awaited_step(&mut self) -> bool {
        !self.log.is_taken() && std::mem::take(&mut self.awaits_log)
    }

    /// Whether this fetch is the current request. Responses to others are ignored.
    pub fn is_awaiting(&self, plan: &FetchPlan) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        let is_awaited = follower.pending == Some(FollowerStep::Fetch(*plan));
        is_awaited || self.planted.has(PlantedBug::LateResponsesAccepted)
    }

    /// As [`Self::is_awaiting`], for the leader's offsets.
    pub fn is_awaiting_offsets(&self, plan: &OffsetsPlan) -> bool {
        matches!(&self.role, Role::Follower(follower) if follower.pending == Some(FollowerStep::ListOffsets(*plan)))
    }

    /// Applies the response to a fetch at once, for callers that may wait for the disk. After an error the caller waits
    /// `replica.fetch.backoff.ms` before the next step.
    ///
    /// # Errors
    /// Fails if the response is invalid or contains corrupt records, if following it would discard committed records,
    /// or if the log cannot be written.
    pub fn handle_fetch_response(
        &mut self,
        plan: &FetchPlan,
        response: LeaderFetchResponse,
        now_ms: Timestamp,
    ) -> FollowerResult {
        let job = self.start_fetch_response(plan, response);
        self.run_response(job, now_ms)
    }

    /// As [`Self::handle_fetch_response`], for the leader's log start and end offsets.
    ///
    /// # Errors
    /// Fails if the offsets are inconsistent, if following them would discard committed records, or if the log cannot
    /// be truncated.
    pub fn handle_offsets_response(
        &mut self,
        plan: &OffsetsPlan,
        leader: LeaderOffsets,
        now_ms: Timestamp,
    ) -> FollowerResult {
        let job = self.start_offsets_response(plan, leader);
        self.run_response(job, now_ms)
    }

    fn run_response(&mut self, job: Result<Option<FollowerJob>, FollowError>, now_ms: Timestamp) -> FollowerResult {
        match job {
            Ok(Some(job)) => self.complete_response(job.run(now_ms)),
            Ok(None) => (Vec::new(), Ok(())),
            Err(error) => (Vec::new(), Err(error)),
        }
    }

    /// Starts to apply the response to a fetch. `None` if that does not change the log.
    ///
    /// # Errors
    /// Returns [`FollowError::InvalidResponse`] if the response contradicts the request, and
    /// [`FollowError::CommittedRecords`] if following it would discard committed records. After an error the caller
    /// backs off as after a failed job.
    ///
    /// # Panics
    /// If another job has the log ([`Self::is_log_taken`]).
    pub fn start_fetch_response(
        &mut self,
        plan: &FetchPlan,
        response: LeaderFetchResponse,
    ) -> Result<Option<FollowerJob>, FollowError> {
        if !self.is_awaiting(plan) {
            return Ok(None);
        }
        let keeps_committed = matches!(response, LeaderFetchResponse::Diverging { .. }) && self.keeps_records_from(0);
        let Role::Follower(follower) = &mut self.role else {
            return Ok(None);
        };
        follower.pending = None;
        let Followership { unclean_epoch, input, .. } = follower.following;
        let work = match response {
            LeaderFetchResponse::Records { records, high_watermark, log_start_offset } => {
                self.check_leader_start(log_start_offset)?;
                self.adopt_tiered_log_start(log_start_offset.min(self.high_watermark));
                if self.may_hold_replaced_records() {
                    return Ok(Some(self.follower_job(FollowerWork::Truncate { to: 0, diverging_epoch: None })));
                }
                let leader_epoch = plan.leader_epoch;
                (self.confirmed_epoch, self.refused) = (leader_epoch, None);
                let is_mirror = input == LeaderInput::Mirror && !self.planted.has(PlantedBug::UncommittedGapsCounted);
                let counted_gaps = if is_mirror { CountedGaps::Committed } else { CountedGaps::All };
                FollowerWork::Append {
                    leader_epoch,
                    unclean_epoch,
                    records,
                    high_watermark,
                    log_start_offset,
                    counted_gaps,
                }
            }
            LeaderFetchResponse::Diverging { epoch, end_offset } => {
                let may_ask_for_copy = end_offset == 0 && plan.last_fetched_epoch == Some(epoch);
                if may_ask_for_copy && keeps_committed {
                    follower.phase = Phase::DivergesAtStart;
                    return Ok(None);
                }
                self.plan_truncation(plan, epoch, end_offset)?
            }
            LeaderFetchResponse::OutOfRange => {
                follower.phase = Phase::OutOfRange;
                return Ok(None);
            }
            LeaderFetchResponse::Fenced => {
                follower.phase = Phase::Fenced;
                return Ok(None);
            }
        };
        Ok(Some(self.follower_job(work)))
    }

    /// Starts to apply the leader's log start and end offsets, which were requested because the last fetch was out of
    /// range. A log that is longer than the leader's is truncated to the leader's end, which happens only after an
    /// unclean election. A log that ends below the leader's start is deleted and starts again there.
    ///
    /// # Errors
    /// Returns [`FollowError::InvalidResponse`] if the offsets contradict each other or the last fetch, and
    /// [`FollowError::CommittedRecords`] if following them would discard committed records.
    ///
    /// # Panics
    /// As [`Self::start_fetch_response`].
    pub fn start_offsets_response(
        &mut self,
        plan: &OffsetsPlan,
        leader: LeaderOffsets,
    ) -> Result<Option<FollowerJob>, FollowError> {
        let Role::Follower(follower) = &mut self.role else {
            return Ok(None);
        };
        if follower.pending != Some(FollowerStep::ListOffsets(*plan)) {
            return Ok(None);
        }
        follower.pending = None;
        if leader.log_start < 0 || leader.log_start > leader.log_end {
            return Err(invalid_response(format!(
                "log start offset {} and log end offset {}",
                leader.log_start, leader.log_end
            )));
        }
        let diverges_at_start = std::mem::replace(&mut follower.phase, Phase::Fetching) == Phase::DivergesAtStart;
        let log_end = self.log.log_end_offset();
        if diverges_at_start {
            // A leader that asks for a new copy has the same history as this log. A leader that has lost its log starts at offset 0
            // with a later epoch.
            if leader.log_start == 0 && leader.start_epoch > self.log.latest_epoch() {
                self.check_truncation(0)?;
            }
            return Ok(Some(self.follower_job(FollowerWork::Truncate { to: 0, diverging_epoch: None })));
        }
        if log_end > leader.log_end {
            self.check_truncation(leader.log_end)?;
        }
        self.check_leader_start(leader.log_start)?;
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        let work = if log_end > leader.log_end {
            tracing::warn!(
                %topic, partition, log_end, leader_log_end = leader.log_end,
                "log is longer than the leader's; truncating to the leader's end"
            );
            FollowerWork::Truncate { to: leader.log_end, diverging_epoch: None }
        } else if log_end < leader.log_start {
            tracing::warn!(
                %topic, partition, log_end, leader_log_start = leader.log_start,
                "log ends below the leader's start; deleting it and restarting there"
            );
            FollowerWork::TruncateFully { to: leader.log_start }
        } else {
            // In range by now. Backs off, so that two brokers that disagree do not cause a busy loop.
            return Err(invalid_response(format!(
                "offset {log_end} is out of range, but the leader's log contains it"
            )));
        };
        Ok(Some(self.follower_job(work)))
    }

    /// Whether this follower can restart its log now, after its leader has answered `plan` with
    /// OFFSET_MOVED_TO_TIERED_STORAGE. Until its own metadata knows that the partition is tiered, it would take the skipped
    /// records for deleted.
    pub fn accepts_tiered_restart(&self, plan: &FetchPlan) -> bool {
        self.following().is_some_and(|following| following.leader_epoch == plan.leader_epoch)
            && self.log.log_end_offset() == plan.fetch_offset
            && !self.checkpoint_due
            && self.state_with_log_start().is_some()
    }

    /// Starts to restart the log with the leader's state, and voids the fetch in flight. Returns `None` if the follower is not
    /// ready for that. Its next fetch then gets the same error again, as it does if the job only requests the checkpoints.
    ///
    /// # Errors
    /// Returns [`FollowError::InvalidResponse`] if the state is inconsistent, and [`FollowError::CommittedRecords`] if the log
    /// contains committed records that the leader is known to lack.
    ///
    /// # Panics
    /// As [`Self::start_fetch_response`].
    pub fn start_tiered_restart(
        &mut self,
        plan: &FetchPlan,
        restart: TieredRestart,
    ) -> Result<Option<FollowerJob>, FollowError> {
        let TieredRestart { generation, offset, mut producers, epochs } = restart;
        if !self.accepts_tiered_restart(plan) || self.tiered().is_none_or(|own| i64::from(own.generation) < generation)
        {
            return Ok(None);
        }
        let log_end = plan.fetch_offset;
        let epochs = LeaderEpochs::checked_below(&epochs, offset);
        let Some(epochs) = epochs.filter(|epochs| offset >= log_end && epochs.latest() <= Some(plan.leader_epoch))
        else {
            return Err(invalid_response(format!(
                "invalid offset {offset} or leader epochs for the restart of a log that ends at {log_end}"
            )));
        };
        self.check_leader_start(offset)?;
        if self.planted.has(PlantedBug::RestartWithoutProducers) {
            producers = ProducerSnapshot::default().encode().into();
        }
        if let Role::Follower(follower) = &mut self.role {
            (follower.pending, follower.phase) = (None, Phase::Fetching);
        }
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        tracing::info!(
            %topic, partition, log_end, offset,
            "the next records are in tiered storage; restarting the log after them"
        );
        Ok(Some(self.follower_job(FollowerWork::Restart { to: offset, producers, epochs })))
    }

    /// Where to truncate the log if the leader says that it diverges. The next fetch tells whether that was enough.
    fn plan_truncation(
        &mut self,
        plan: &FetchPlan,
        epoch: LeaderEpoch,
        end: Offset,
    ) -> Result<FollowerWork, FollowError> {
        if epoch < 0 || end < 0 || plan.last_fetched_epoch.is_none_or(|requested| epoch > requested) {
            return Err(invalid_response(format!(
                "divergence at offset {end} of epoch {epoch}, for a fetch with last epoch {:?}",
                plan.last_fetched_epoch
            )));
        }
        let log_end = self.log.log_end_offset();
        let to = truncation_offset((epoch, end), self.log.epoch_end_offset(epoch), log_end);
        self.check_truncation(to)?;
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        if to < self.high_watermark {
            let high_watermark = self.high_watermark;
            tracing::warn!(%topic, partition, to, high_watermark, "truncating the log below its high watermark");
        }
        tracing::info!(%topic, partition, epoch, end, log_end, to, "log diverges from the leader's; truncating");
        Ok(FollowerWork::Truncate { to, diverging_epoch: Some(epoch) })
    }

    /// Whether a truncation to `offset` would remove committed records that every leader must have. That holds if a leader has
    /// had the last of them since the latest unclean election, and the topic does not allow the loss of committed records.
    fn keeps_records_from(&self, offset: Offset) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        offset < self.high_watermark
            && self.committed_epochs().is_some_and(|epochs| epochs.must_be_kept(follower.following.unclean_epoch))
    }

    /// The last defence against a leader whose loss of records was not noticed: this log may have the only copy of them.
    fn check_truncation(&mut self, to: Offset) -> Result<(), FollowError> {
        let Some(following) = self.following().filter(|_| self.keeps_records_from(to)) else { return Ok(()) };
        let offsets = to.max(self.log.local_start().0)..self.high_watermark;
        let refused = RefusedTruncation { leader: following.leader, offsets };
        if self.refused.replace(Box::new(refused.clone())).is_none() {
            let TopicPartition { topic, partition } = &self.id.topic_partition;
            tracing::error!(
                %topic, partition, leader = %refused.leader, offsets = ?refused.offsets,
                "the leader lacks committed records although there was no unclean election; this replica keeps them and \
                 stays out of sync"
            );
        }
        Err(FollowError::CommittedRecords(refused))
    }

    /// Keeps up a refusal once the leader has deleted the disputed offsets. It can then no longer see that the logs differ,
    /// and the records that it has deleted were not the ones that this replica keeps.
    fn check_leader_start(&self, leader_start: Offset) -> Result<(), FollowError> {
        match self.refused.as_deref() {
            Some(refused) if leader_start >= self.high_watermark && self.keeps_records_from(refused.offsets.start) => {
                Err(FollowError::CommittedRecords(refused.clone()))
            }
            _ => Ok(()),
        }
    }

    /// The committed records that this replica keeps although a leader has told it to truncate them, if any. The refusal
    /// outlasts elections. It ends when this replica leads, or accepts records from a leader again.
    pub fn refused_truncation(&self) -> Option<&RefusedTruncation> {
        self.refused.as_deref()
    }

    /// The latest leader epoch in which this replica has led, or in which the leader has answered a fetch without finding a
    /// divergence; -1 if that has not happened since the log was opened. `None` if the log has no records.
    pub fn confirmed_epoch(&self) -> Option<LeaderEpoch> {
        (self.log.local_start().0 < self.log.log_end_offset()).then_some(self.confirmed_epoch)
    }

    /// The leader epochs of the last committed record. `None` if the log has no such record.
    pub fn committed_epochs(&self) -> Option<CommittedEpochs> {
        let (log, end) = (&self.log, self.high_watermark);
        let written_in = log.epoch_at(end - 1).filter(|_| log.local_start().0 < end)?;
        Some(CommittedEpochs::new(
            written_in,
            [log.epoch_at(end), log.confirmed_in()],
            self.settings.unclean_leader_election,
        ))
    }

    /// Adjusts the replica to a log that had these ends after a truncation.
    pub(super) fn adopt_truncation(&mut self, local_start: Offset, end: Offset) {
        self.high_watermark = self.high_watermark.clamp(local_start, end);
        self.waits.truncate(end);
        self.has_head_epochs = false;
    }

    fn follower_job(&mut self, work: FollowerWork) -> FollowerJob {
        let checkpointed = self.checkpointed_recovery_point().max(self.checkpointed_high_watermark());
        let log = self.log.take().expect("the caller waits for the running job");
        self.checkpointed_max = Some(checkpointed);
        FollowerJob { log, work, high_watermark: self.high_watermark, checkpointed }
    }

    /// Completes a job of a follower: adopts the leader's watermarks, and requests the checkpoints after a truncation.
    ///
    /// # Errors
    /// Returns the job's error, such as corrupt records or an I/O error, beside the effects. A storage error that
    /// cannot be retried also closes the replica.
    pub fn complete_response(&mut self, completed: CompletedResponse) -> FollowerResult {
        let CompletedResponse { log, changes, result } = completed;
        self.log.put_back(log);
        self.checkpointed_max = None;
        self.generation = self.reader.generation();
        let mut effects = Vec::new();
        if let Role::Follower(follower) = &mut self.role {
            follower.planned_end = changes.planned_end;
        }
        if let Some((start, end)) = changes.truncated {
            self.adopt_truncation(start, end);
        }
        let is_idle = changes.appended.is_empty() && result.is_ok();
        effects.extend(self.request_checkpoint(changes.needs_checkpoint, is_idle));
        for (next_offset, size) in changes.appended {
            self.waits.record_append(next_offset, size);
        }
        // Falls only by truncation: what one leader committed stays committed, even if the next leader does not
        // know yet.
        if changes.committed > self.high_watermark {
            self.raise_high_watermark(changes.committed, &mut effects);
        }
        match result {
            // The log of a closed replica opens no files, so a job that was still running may fail. The log is intact.
            Err(FollowError::Storage(error))
                if self.is_closed() && error.is_failed_open() && !self.log.has_failed() =>
            {
                (effects, Err(error.into()))
            }
            // A lack of space or of open files may end, and damage is repaired. After any other error the log is in doubt.
            Err(FollowError::Storage(error))
                if !(error.is_retriable() || error.is_damage()) || self.log.has_failed() =>
            {
                let TopicPartition { topic, partition } = &self.id.topic_partition;
                tracing::error!(%topic, partition, %error, "follower's log failed; closing the replica");
                effects.extend(self.close_with(ProduceOutcome::StorageFailed));
                (effects, Err(error.into()))
            }
            result => {
                effects.extend(self.advance_high_watermark());
                (effects, result)
            }
        }
    }
}
