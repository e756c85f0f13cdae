// SPDX-License-Identifier: Apache-2.0
//! Work on the log that is not specific to a leader or a follower: applying retention, compacting, raising the log
//! start offset, and starting a new leader epoch.
//!
//! This work may have to wait for the disk, so it runs without the partition's lock.

use odradek_log::{
    CleanableLog, CleanerOptions, CleaningPass, CleaningState, DeletedFiles, DeletedSegments, DeletionStep,
    LocalDeletion, LogError,
};
use odradek_model::{LeaderEpoch, Offset, Timestamp, TopicSettings};

use super::{Partition, Role};
use crate::Log;
use crate::committed_epochs::predates_election;
use crate::leader::Leadership;
use crate::planted::{Planted, PlantedBug};

/// The log, taken for such work. Pass it to [`Partition::complete_maintenance`] afterwards.
#[derive(Debug)]
#[must_use = "the partition appends nothing before the job is complete"]
pub struct MaintenanceJob {
    log: Box<Log>,
    high_watermark: Offset,
    /// The log start if the partition is tiered. Retention, compaction and DeleteRecords then leave later records alone.
    tiered_log_start: Option<Offset>,
    /// See [`Partition::local_deletion_limit`].
    local_deletion_limit: Offset,
    /// See [`Partition::limit_compaction`].
    compaction_limit: Option<Offset>,
    /// [`Partition::backfill_start`], once the checkpoints allow it.
    #[cfg(not(test))]
    backfill_start: Option<Offset>,
    /// Whether the replica neither leads nor follows.
    #[cfg(not(test))]
    is_idle: bool,
    planted: Planted,
}

impl MaintenanceJob {
    /// Deletes segments by retention and rolls the active segment by time. In a tiered partition it only expires producers,
    /// and removes what a failed deletion has left below the local start. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if an I/O error prevents rolling or deleting a segment.
    pub fn apply_retention(&mut self, now_ms: Timestamp) -> Result<DeletedSegments, LogError> {
        let up_to = if self.has_retention() { self.high_watermark } else { self.log.local_start().0 };
        self.log.apply_retention(now_ms, up_to)
    }

    fn has_retention(&self) -> bool {
        self.tiered_log_start.is_none() || self.planted.has(PlantedBug::SegmentDeletedBeforeCommit)
    }

    /// Gives the log the topic's local limits if [`PlantedBug::SegmentDeletedBeforeCommit`] is switched on.
    pub fn plant_local_retention(&mut self, settings: &TopicSettings) {
        if self.planted.has(PlantedBug::SegmentDeletedBeforeCommit) && self.tiered_log_start.is_some() {
            let (retention_ms, retention_bytes) = (settings.local_retention_ms(), settings.local_retention_bytes());
            self.log.set_topic_settings(&TopicSettings { retention_ms, retention_bytes, ..settings.clone() });
        }
    }

    /// Begins to delete the local records below `offset`, as far as [`Partition::local_deletion_limit`] allows. Run the returned
    /// step without the log, and pass its result to [`Self::continue_local_deletion`]. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn start_local_deletion(
        &mut self,
        offset: Offset,
        now_ms: Timestamp,
    ) -> Result<Option<DeletionStep>, LogError> {
        self.log.start_local_deletion(offset.min(self.local_deletion_limit), now_ms)
    }

    /// Rolls the active segment if some of its records may be deleted. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    #[cfg(not(test))]
    pub fn seal_uploaded(&mut self, now_ms: Timestamp) -> Result<(), LogError> {
        self.log.seal_below(self.local_deletion_limit, now_ms)
    }

    /// Rolls the active segment if it has records below the log start. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    #[cfg(not(test))]
    pub fn seal_deleted(&mut self, now_ms: Timestamp) -> Result<(), LogError> {
        self.log.seal_below(self.log.local_start().0, now_ms)
    }

    /// Continues a deletion, unless the limit has fallen meanwhile, for example because tiered storage was switched off. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn continue_local_deletion(&mut self, deletion: LocalDeletion) -> Result<Option<DeletionStep>, LogError> {
        if deletion.offset() > self.local_deletion_limit.max(self.log.local_start().0) {
            return Ok(None);
        }
        self.log.continue_local_deletion(deletion)
    }

    /// Lowers the local start to [`Partition::backfill_start`], if [`Partition::has_checkpointed_local_start`] holds. The
    /// checkpoints have to be written afterwards. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    #[cfg(not(test))]
    pub fn start_backfill(&mut self) -> Result<(), LogError> {
        self.backfill_start.map_or(Ok(()), |start| self.log.lower_local_start(start))
    }

    /// See [`odradek_log::Log::retention_due_ms`]. May block.
    #[cfg(not(test))]
    pub fn retention_due_ms(&self) -> Option<Timestamp> {
        if self.has_retention() { self.log.retention_due_ms() } else { self.log.producer_expiration_due_ms() }
    }

    /// Whether the log has segments before the active one. Only those are compacted.
    #[cfg(not(test))]
    pub fn has_sealed_segments(&self) -> bool {
        self.log.segment_count() > 1
    }

    /// The files of deleted segments, to be dropped after [`Partition::complete_maintenance`], since that takes long.
    pub fn take_deleted_files(&mut self) -> DeletedFiles {
        self.log.take_deleted_files()
    }

    /// How much of the log can be compacted. `None` if there is nothing to do. May block.
    ///
    /// # Errors
    /// Fails if the timestamps of a segment cannot be read.
    pub fn cleanable(&self, now_ms: Timestamp) -> Result<Option<CleanableLog>, LogError> {
        if self.tiered_log_start.is_some() {
            return Ok(None);
        }
        self.log.cleanable(now_ms, self.cleanable_end())
    }

    /// Starts a compaction, which then runs beside the writer until [`Self::commit_cleaning`]. `None` if there is
    /// nothing to do. May block.
    ///
    /// # Errors
    /// Fails if a segment's timestamps or a producer snapshot cannot be read.
    pub fn start_cleaning(&self, now_ms: Timestamp, options: CleanerOptions) -> Result<Option<CleaningPass>, LogError> {
        if self.tiered_log_start.is_some() {
            return Ok(None);
        }
        self.log.start_cleaning(now_ms, self.cleanable_end(), options)
    }

    /// Records from this offset on are not compacted, and remove no earlier ones: they may still be lost, by a
    /// truncation or with the machine's power.
    fn cleanable_end(&self) -> Offset {
        let mut committed = self.log.unstable_transactions().last_stable_offset(self.high_watermark);
        if self.planted.has(PlantedBug::UncommittedRecordsCompacted) {
            committed = self.log.log_end_offset();
        }
        let committed = self.compaction_limit.map_or(committed, |limit| committed.min(limit));
        if self.planted.has(PlantedBug::UnflushedRecordsCompacted) {
            return committed;
        }
        committed.min(self.log.recovery_point())
    }

    /// Replaces segments by a cleaned one. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error, which may make it read-only.
    pub fn commit_cleaning(&mut self, pass: &mut CleaningPass) -> Result<CleaningState, LogError> {
        if self.tiered_log_start.is_some() {
            return Ok(CleaningState::Abandoned);
        }
        self.log.commit_cleaning(pass)
    }

    /// See [`odradek_log::Log::replace_lost_files`]. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    #[cfg(not(test))]
    pub fn replace_lost_files(&mut self) -> Result<(), LogError> {
        self.log.replace_lost_files()
    }

    /// See [`odradek_log::Log::extend_cut_end`]. Does nothing once the partition has a leader. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    #[cfg(not(test))]
    pub fn extend_cut_end(
        &mut self,
        records: &[u8],
        max_epoch: LeaderEpoch,
        now_ms: Timestamp,
    ) -> Result<bool, LogError> {
        if self.is_idle { self.log.extend_cut_end(records, max_epoch, now_ms) } else { Ok(false) }
    }

    /// See [`odradek_log::Log::start_repair`]. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error, for example because the volume has no space for the new
    /// segment.
    #[cfg(not(test))]
    pub fn start_repair(
        &mut self,
        from: Offset,
        now_ms: Timestamp,
    ) -> Result<Option<odradek_log::SegmentRepair>, LogError> {
        self.log.start_repair(from, now_ms)
    }

    /// See [`odradek_log::Log::commit_repair`]. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error, which may make it read-only.
    #[cfg(not(test))]
    pub fn commit_repair(&mut self, repair: &mut odradek_log::SegmentRepair) -> Result<bool, LogError> {
        self.log.commit_repair(repair)
    }

    /// See [`odradek_log::Log::rebuild_files`]. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if a file cannot be written. Each file is then either unchanged or correct.
    #[cfg(not(test))]
    pub fn rebuild_files(&mut self, verified: &odradek_log::VerifiedSegment) -> Result<(), LogError> {
        self.log.rebuild_files(verified)
    }

    /// Raises the log start to a committed offset; ignores others. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if an I/O error prevents storing the log start or deleting a segment.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<(), LogError> {
        let is_committed = offset <= self.high_watermark && self.tiered_log_start.is_none_or(|start| offset <= start);
        if offset > self.log.local_start().0 && is_committed {
            self.log.advance_log_start(offset)?;
        }
        Ok(())
    }

    /// Starts a leader epoch at the log end ([`Partition::epoch_to_store`]). Blocks if the removal offset or a
    /// confirmation has to be stored; the epoch itself is written by its first append.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if its removal offset cannot be stored.
    pub fn store_epoch(&mut self, leadership: &Leadership) -> Result<(), LogError> {
        start_epoch(&mut self.log, leadership)
    }
}

/// Starts the leader's epoch at the log end. Repeating the call changes nothing.
///
/// An epoch without records is not stored, so only a confirmation tells the next process that an unclean election has kept this log.
/// It is not fsynced here, because all partitions have such an election after a loss of power, and each would wait for the others.
pub(super) fn start_epoch(log: &mut Log, leadership: &Leadership) -> Result<(), LogError> {
    let log_end = log.log_end_offset();
    log.assign_epoch(leadership.leader_epoch, log_end)?;
    if predates_election(log, log_end, leadership.unclean_epoch)
        && let Err(error) = log.confirm_without_sync(leadership.leader_epoch)
    {
        // The partition needs a leader more than this precaution.
        tracing::warn!(%error, "cannot store that the unclean election has kept this log; leading anyway");
    }
    Ok(())
}

impl Partition {
    /// Takes the log for maintenance. `None` if the replica is closed, since its folder's name may belong to another
    /// topic by then. Also `None` while the partition is being restored from a backup.
    ///
    /// # Panics
    /// If another job has the log ([`Self::is_log_taken`]).
    pub fn start_maintenance(&mut self) -> Option<MaintenanceJob> {
        if self.closed.is_some() || self.is_restoring() {
            return None;
        }
        let mut log = self.log.take().expect("the caller waits for the running job");
        log.hold_removals(!self.is_fully_replicated() || self.holds_removals_for_backup());
        Some(MaintenanceJob {
            log,
            high_watermark: self.high_watermark,
            tiered_log_start: self.tiered().map(|_| self.log_start_offset()),
            local_deletion_limit: self.local_deletion_limit(),
            compaction_limit: self.compaction_limit(),
            #[cfg(not(test))]
            backfill_start: self.backfill_start().filter(|_| self.has_checkpointed_local_start()),
            #[cfg(not(test))]
            is_idle: matches!(self.role, Role::Idle),
            planted: self.planted,
        })
    }

    /// Sets whether passes that start from now on keep tombstones and markers, so that a new backup contains no value without
    /// its tombstone. Does nothing unless the replica leads in `leader_epoch`. The hold ends with that leadership.
    pub fn hold_removals_for_backup(&mut self, leader_epoch: LeaderEpoch, is_held: bool) {
        if let Role::Leader(leader) = &mut self.role
            && leader.leadership.leader_epoch == leader_epoch
        {
            leader.holds_removals = is_held;
        }
    }

    /// Whether the hold of [`Self::hold_removals_for_backup`] is in force.
    pub fn holds_removals_for_backup(&self) -> bool {
        self.leader_state().is_some_and(|leader| leader.holds_removals)
    }

    /// Keeps the passes that start from now on below `limit`, so that no record which a backup's cut lacks removes one that it
    /// contains. Does nothing unless the replica leads in `leader_epoch`. The limit ends with that leadership.
    pub fn limit_compaction(&mut self, leader_epoch: LeaderEpoch, limit: Option<Offset>) {
        if let Role::Leader(leader) = &mut self.role
            && leader.leadership.leader_epoch == leader_epoch
        {
            leader.compaction_limit = limit;
        }
    }

    /// The limit of [`Self::limit_compaction`] that is in force.
    pub fn compaction_limit(&self) -> Option<Offset> {
        self.leader_state()?.compaction_limit
    }

    /// See [`odradek_log::LogReader::compacted_end`]. `None` if compaction has removed nothing from the log, neither here nor
    /// on a leader from which it was copied.
    #[cfg(not(test))]
    pub fn compacted_end(&self) -> Option<Offset> {
        // While a job commits the first pass, only the reader shows it.
        let end = self.reader.compacted_end();
        (end > 0 || self.log.may_have_gaps()).then_some(end)
    }

    /// Whether all replicas are known to have the committed records, so that tombstones and markers among them may be
    /// removed (replication.md, "Tombstones and markers"). A leader asks its followers' progress and not the ISR, since
    /// [`Self::follower_view`] relies on the hold for a follower that copies the whole log.
    fn is_fully_replicated(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => {
                let needed = self.high_watermark.max(self.reader.removal_offset());
                leader.followers.values().all(|progress| progress.log_end >= Some(needed))
            }
            Role::Follower(follower) => follower.following.is_fully_replicated,
            Role::Idle | Role::Elected(_) => false,
        }
    }

    /// Flushes and closes the log so that the next start needs no recovery. Requires that [`Partition::close`] was
    /// called and that no flush is running: the kernel reports a failed fsync only once, and a second fsync of the
    /// same files would succeed.
    ///
    /// # Errors
    /// Returns [`LogError::Failed`] if the replica is offline. Also fails if the log cannot be flushed, or its indexes
    /// and producer state cannot be written.
    pub fn close_log(&mut self) -> Result<(), LogError> {
        assert!(self.closed.is_some(), "close() comes before close_log()");
        assert!(!self.flush_running, "a running flush must be awaited");
        if self.is_offline() {
            return Err(LogError::Failed { dir: self.id.topic_partition.to_string().into() });
        }
        self.log.get().close_clean()
    }

    /// The flush that [`Self::close_log`] would run, for a caller that flushes many logs together and passes each success to
    /// [`Self::complete_flush`]. Has the same requirements as that call.
    #[cfg(not(test))]
    pub fn closing_flush(&mut self) -> Option<odradek_log::FlushHandle> {
        assert!(self.closed.is_some() && !self.flush_running, "the replica is closed and runs no flush");
        let is_offline = self.is_offline();
        self.log.present().filter(|log| !is_offline && log.needs_flush_to_close()).map(|log| log.flush_handle())
    }

    /// The leader epochs of the log, against which a verification compares the batches.
    #[cfg(not(test))]
    pub fn leader_epochs(&self) -> odradek_log::LeaderEpochs {
        self.log.epochs()
    }

    /// Whether the replica was closed, or is offline.
    pub fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    /// Takes the log back.
    pub fn complete_maintenance(&mut self, job: MaintenanceJob) {
        self.log.put_back(job.log);
        // The recovery of a lost end may have moved an empty log, which counts as a truncation.
        self.generation = self.reader.generation();
    }

    /// Does the work of [`MaintenanceJob::apply_retention`] at once. To be called every few minutes.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if an I/O error prevents rolling or deleting a segment.
    pub fn apply_retention(&mut self, now_ms: Timestamp) -> Result<bool, LogError> {
        self.maintain(|job| job.apply_retention(now_ms)).map_or(Ok(false), |deleted| Ok(deleted?.count > 0))
    }

    /// Does the work of [`MaintenanceJob::advance_log_start`] at once.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if an I/O error prevents storing the log start or deleting a segment.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<(), LogError> {
        self.maintain(|job| job.advance_log_start(offset)).unwrap_or(Ok(()))
    }

    fn maintain<T>(&mut self, work: impl FnOnce(&mut MaintenanceJob) -> T) -> Option<T> {
        let mut job = self.start_maintenance()?;
        let done = work(&mut job);
        drop(job.take_deleted_files());
        self.complete_maintenance(job);
        Some(done)
    }
}
