// SPDX-License-Identifier: Apache-2.0
//! A leader whose records come from another cluster, at offsets that are already fixed
//! (docs/decisions/0051-a-mirror-is-a-leaders-input.md).
//!
//! The batches of one response wait for a [`WriteJob`](super::WriteJob) like a request with `acks=all`. So hand-overs, changes of role
//! and the high watermark treat them like any other write. This module must not contact the source.

use odradek_log::{AppendError as LogAppendError, CountedGaps, LogAppendInfo};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::MirroredBatches;

use super::{Acks, Partition};
use crate::Log;
use crate::error::{AppendError, LeadershipError};
use crate::leader::{Leader, LeaderInput};
use crate::planted::PlantedBug;
use crate::waits::{WaitError, WaitToken};

/// The state of a mirror's leader at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorPosition {
    /// The first offset that clients can read.
    pub log_start: Offset,
    /// The offset after the last written batch.
    pub log_end: Offset,
    /// Records below this offset are committed.
    pub high_watermark: Offset,
    /// All transactions below this offset have ended, and their end is committed.
    pub last_stable_offset: Offset,
    /// The number of transactions that are open at the log end.
    pub open_transactions: usize,
    /// The number of producers that the log remembers.
    pub producers: usize,
    /// Whether the ISR is large enough to commit records.
    pub has_enough_replicas: bool,
}

/// The batches of one response, which are not written yet.
#[derive(Clone, Hash, Debug)]
pub(super) struct QueuedCopy {
    pub(super) token: WaitToken,
    pub(super) batches: MirroredBatches,
    high_watermark: Offset,
    now_ms: Timestamp,
}

impl QueuedCopy {
    /// Appends the batches, if they begin at the log end. After an I/O error, some of them may be in the log.
    pub(super) fn write(&self, log: &mut Log) -> Result<LogAppendInfo, LogAppendError> {
        let (base_offset, end) = (self.batches.offsets().start, log.log_end_offset());
        if base_offset != end {
            return Err(LogAppendError::UnexpectedAppendOffset { found: base_offset, end });
        }
        let end = log.append_copied(self.batches.bytes(), self.high_watermark, CountedGaps::Committed, self.now_ms)?;
        Ok(LogAppendInfo {
            base_offset,
            last_offset: end - 1,
            log_append_time_ms: None,
            duplicate: false,
            may_differ_from_original: false,
            may_have_other_records: false,
            log_start_offset: log.local_start().0,
        })
    }
}

impl Partition {
    /// The offsets and the producers of a mirror's log. Does not need the log.
    ///
    /// # Errors
    /// Fails if this replica does not lead a mirror in `leader_epoch`.
    pub fn mirror_position(&self, leader_epoch: LeaderEpoch) -> Result<MirrorPosition, LeadershipError> {
        let leader = self.mirroring_leader(leader_epoch)?;
        Ok(MirrorPosition {
            log_start: self.log_start_offset(),
            log_end: self.log.log_end_offset(),
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
            open_transactions: self.log.open_transaction_count(),
            producers: self.log.producer_count(),
            has_enough_replicas: leader.has_enough_in_sync(self.settings.min_insync_replicas),
        })
    }

    fn mirroring_leader(&self, leader_epoch: LeaderEpoch) -> Result<&Leader, LeadershipError> {
        let leader = self.leader(Some(leader_epoch))?;
        if leader.leadership.input == LeaderInput::Mirror { Ok(leader) } else { Err(LeadershipError::NotLeader) }
    }

    /// Queues the batches of a mirror's source, to be written by [`Self::next_write`]. `token` gets its outcome as after
    /// [`Self::enqueue`] with `acks=all`. The write fails if the log no longer ends where the batches begin.
    ///
    /// # Errors
    /// Fails if this replica does not lead a mirror in the batches' leader epoch, if the ISR is too small, or if the previous
    /// batches are still waiting to be written.
    pub fn enqueue_mirrored(
        &mut self,
        token: WaitToken,
        batches: MirroredBatches,
        now_ms: Timestamp,
    ) -> Result<(), AppendError> {
        if !self.planted.has(PlantedBug::LateSourceResponsesAccepted) {
            self.mirroring_leader(batches.leader_epoch())?;
        }
        self.check_append(Acks::All, None)?;
        if self.has_unwritten_batches() {
            return Err(WaitError::TooMany.into());
        }
        self.waits.wait_committed(token, Offset::MAX)?;
        self.queued_copy = Some(Box::new(QueuedCopy { token, batches, high_watermark: self.high_watermark, now_ms }));
        Ok(())
    }

    /// Fails in a mirror, where a local batch would take an offset that the source gives to another record.
    pub(super) fn check_accepts_producers(&self) -> Result<(), AppendError> {
        let is_mirror = self.leadership().is_some_and(|leadership| leadership.input == LeaderInput::Mirror);
        if is_mirror && !self.planted.has(PlantedBug::MirrorAcceptsProducers) {
            return Err(AppendError::Mirrored);
        }
        Ok(())
    }

    /// The lowest high watermark with which a mirror may lead. Its followers take each gap above the high watermark for a gap
    /// of the source, so all gaps of its own compaction have to lie below it, even if its checkpoint was old or lost.
    pub(super) fn committed_by_removals(&self) -> Offset {
        let is_mirror = self.leadership().is_some_and(|leadership| leadership.input == LeaderInput::Mirror);
        let is_needed = is_mirror && !self.planted.has(PlantedBug::MirrorLeadsBelowRemovals);
        if is_needed { self.reader.removal_offset() } else { 0 }
    }
}
