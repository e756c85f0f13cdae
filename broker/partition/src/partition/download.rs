// SPDX-License-Identifier: Apache-2.0
//! Rebuilds a replica's log from the objects of a backup, while the partition is in the phase `Restoring`.
//!
//! Each replica does this by itself, and none leads or follows before all have finished. Replication never compares these
//! records, so every byte that is appended here has to follow from the backup alone. The progress is not stored: after a
//! restart of the broker, the replica empties its log and begins again. This module must not read the bucket.
//!
//! In a *refill* after an unclean election, only the elected replica downloads, and only if its log lacks records of the backup.
//! That log may be the last copy of its records, and any object may turn out to be unreadable. So the replica appends to the log
//! if it can, and otherwise empties the log only after it has read all objects once.

use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_log::{AbortedTransaction, CountedGaps, LogError};
use odradek_model::{
    BackupPhase, BucketState, LeaderEpoch, ObjectName, Offset, PARTITION_EPOCH_JUMP, TieredObjects, Timestamp,
    TopicPartition,
};
use odradek_records::{Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, HEADER_BYTES};

use super::restore::{RestoreError, closing_marker};
use super::{Partition, PartitionEffect, ProduceOutcome};
use crate::Log;
use crate::planted::{Planted, PlantedBug};

/// One object of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DownloadedObject {
    /// The object's name, which contains its range of offsets.
    pub name: ObjectName,
    /// All of its batches, which have to be whole and verified.
    pub batches: Bytes,
    /// The aborted transactions that overlap the object, including those whose marker comes after it.
    pub aborted: Vec<AbortedTransaction>,
}

/// How far this process has come with the download.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DownloadStage {
    NotStarted,
    /// The log ends at this offset, and its last batch has to be found in the backup.
    Comparing(Offset),
    /// The log is a prefix of the backup, and has been continued up to this offset.
    Extending(Offset),
    /// The log has to be replaced, and stays unchanged until all objects have been read. Those below this offset are intact.
    Verifying(Offset),
    /// The log is about to restart, so the checkpoints must not promise any of its records.
    Restarting,
    /// The log contains the backup's records below this offset.
    Appending(Offset),
    Complete,
}

/// What the caller of [`Partition::next_download_step`] has to do.
#[derive(Debug)]
#[must_use = "the step may own the log"]
pub enum DownloadStep {
    /// Write the checkpoints as for [`PartitionEffect::Checkpoint`], and ask again.
    Checkpoint,
    /// Run the job without the partition's lock, pass its result to [`Partition::complete_download`], and ask again.
    Run(Box<DownloadJob>),
    /// The replica does not need this object, or no longer.
    Done,
}

/// One change of the log, together with the log.
#[derive(Debug)]
#[must_use = "the partition cannot go on before the job is complete"]
pub struct DownloadJob {
    log: Box<Log>,
    stage: DownloadStage,
    log_start: Offset,
    chain: TieredObjects,
    refill_epoch: Option<LeaderEpoch>,
    /// See [`Partition::next_download_step`].
    first_local_epoch: LeaderEpoch,
    object: DownloadedObject,
    planted: Planted,
}

/// A job that has run.
#[derive(Debug)]
#[must_use = "pass it to `Partition::complete_download`"]
pub struct CompletedDownload {
    log: Box<Log>,
    result: Result<DownloadStage, RestoreError>,
}

impl DownloadJob {
    /// Changes the log. Blocks.
    pub fn run(mut self, now_ms: Timestamp) -> CompletedDownload {
        let result = self.change_log(now_ms);
        CompletedDownload { log: self.log, result }
    }

    /// Returns the next stage. After an error, another job for the same object continues where this one has stopped.
    fn change_log(&mut self, now_ms: Timestamp) -> Result<DownloadStage, RestoreError> {
        let batches = self.object.batches.clone();
        if self.stage == DownloadStage::Restarting {
            // DeleteRecords may have left the log start inside a batch.
            let first = headers(&batches).find(|header| header.next_offset() > self.log_start);
            let start = first.map_or(self.log_start, |header| header.base_offset.min(self.log_start));
            self.log.truncate_fully(start, now_ms)?;
            return Ok(DownloadStage::Appending(self.log_start));
        }
        self.append(&batches, now_ms)?;
        if self.object.name != self.chain.head.name {
            let (end, is_extending) = (self.object.name.end, matches!(self.stage, DownloadStage::Extending(_)));
            return Ok(if is_extending { DownloadStage::Extending(end) } else { DownloadStage::Appending(end) });
        }
        if self.log.log_end_offset() < self.chain.head.name.end {
            self.append(&self.empty_last_batch(), now_ms)?;
        }
        // A mirror fetches the markers from its source. If it has ended since, the next leader aborts the transactions.
        let is_mirrored = self.log.latest_epoch().unwrap_or(0) < self.first_local_epoch
            && !self.planted.has(PlantedBug::MirrorDownloadWritesMarkers);
        if !is_mirrored && !self.planted.has(PlantedBug::DownloadWithoutMarkers) {
            self.append(&self.markers(), now_ms)?;
        }
        if !self.planted.has(PlantedBug::DownloadNotFlushed) {
            self.log.flush().map_err(|error| LogError::Disk(error.0))?;
        }
        Ok(DownloadStage::Complete)
    }

    /// Appends the batches that end above both the log start and the log end.
    fn append(&mut self, batches: &[u8], now_ms: Timestamp) -> Result<(), RestoreError> {
        let from = self.log.log_end_offset().max(self.log_start);
        let skipped = headers(batches).take_while(|header| header.next_offset() <= from);
        let batches = &batches[skipped.map(|header| header.size_bytes()).sum()..];
        let end = self
            .log
            .append_copied(batches, self.chain.head.name.end, CountedGaps::All, now_ms)
            .map_err(RestoreError::Append)?;
        // The high watermark rises only at the end, and the log would keep each transaction in memory until then.
        self.log.forget_committed_transactions(end);
        Ok(())
    }

    /// A batch without records at the backup's last offset, so that no new record gets an offset that compaction has removed.
    fn empty_last_batch(&self) -> [u8; HEADER_BYTES] {
        let TieredObjects { head, end_epoch, .. } = self.chain;
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: head.name.end - 1,
            partition_leader_epoch: self.log.latest_epoch().unwrap_or(0).max(end_epoch),
            ..BatchOptions::default()
        });
        builder.append(head.created_ms, None, None, &[]);
        Batch::parse(&builder.build()).expect("the builder returns a valid batch").without_records()
    }

    /// The markers that end all open transactions, in the order of their producer ids. Only decided transactions are uploaded,
    /// so each one was committed unless the head lists its abort. An adopted head proves no commit, since the cleaner may have
    /// dropped that entry before the upload.
    fn markers(&self) -> Vec<u8> {
        let TieredObjects { head, is_adopted, .. } = self.chain;
        let later_aborts = self.object.aborted.iter().filter(|aborted| aborted.last_offset >= head.name.end);
        let aborting: BTreeSet<_> = later_aborts.map(|aborted| aborted.producer_id).collect();
        // The source has other records at these offsets, so the markers get an epoch that it has not used. No leader writes in
        // the epoch of a refill, and the next one is higher.
        let epoch = self.refill_epoch.unwrap_or(head.name.leader_epoch.saturating_add(PARTITION_EPOCH_JUMP));
        let open = self.log.producers().filter(|producer| producer.transaction_start.is_some());
        let mut markers = Vec::new();
        for (offset, producer) in (self.log.log_end_offset()..Offset::MAX).zip(open) {
            let is_commit = !is_adopted && !aborting.contains(&producer.producer.id);
            let is_commit = is_commit || self.planted.has(PlantedBug::DownloadCommitsAborted);
            let mut marker = BatchBuilder::marker(closing_marker(&producer, is_commit), head.created_ms);
            marker.assign(offset, epoch, None);
            marker.write_to(&mut markers);
        }
        markers
    }
}

fn headers(batches: &[u8]) -> impl Iterator<Item = BatchHeader> {
    Batches::new(batches).map_while(Result::ok).map(|batch| batch.header)
}

/// Whether the object has a record at each offset from `from` on.
fn has_all_records(object: &DownloadedObject, from: Offset) -> bool {
    let end = headers(&object.batches).filter(|header| header.next_offset() > from).try_fold(from, |next, header| {
        (header.base_offset == next && header.record_count > header.last_offset_delta).then_some(header.next_offset())
    });
    end == Some(object.name.end)
}

impl Partition {
    fn restoring_state(&self) -> Option<&BucketState> {
        self.backup.as_deref().filter(|state| state.phase == BackupPhase::Restoring)
    }

    /// Whether the partition waits for its replicas' downloads. The replica takes no role then, and only the download changes
    /// its log.
    pub fn is_restoring(&self) -> bool {
        self.restoring_state().is_some()
    }

    /// Decides whether this replica, which is elected in `leader_epoch`, has to download the backup. It keeps a log that contains
    /// the backup's end, or records from after the last upload. Repeating the call changes nothing. Requires that no job has the log.
    pub fn begin_refill(&mut self, leader_epoch: LeaderEpoch) {
        let state = self.restoring_state().filter(|_| self.refill_epoch < Some(leader_epoch));
        let Some((log_start, Some(chain))) = state.map(|state| (state.log_start.0, state.objects)) else { return };
        let (log_end, head) = (self.log.log_end_offset(), chain.head);
        self.refill_epoch = Some(leader_epoch);
        if self.supersedes_backup(&chain) {
            self.download = DownloadStage::Complete;
            return;
        }
        self.download = if log_end <= log_start.max(self.local_start().0) {
            DownloadStage::NotStarted
        } else if log_end < head.name.end && !self.reader.is_damaged() && self.lost_log_end().is_none() {
            DownloadStage::Comparing(log_end)
        } else {
            DownloadStage::Verifying(log_start)
        };
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        tracing::warn!(
            %topic, partition, log_end, backup_end = head.name.end, uploaded_ms = head.created_ms,
            "the elected replica lacks records; refilling it from the backup, and giving up all later records"
        );
    }

    /// Whether the log is at least as advanced as the backup. Its length alone proves nothing, since a deposed leader may have
    /// uncommitted records at the offsets of the uploaded ones.
    fn supersedes_backup(&self, chain: &TieredObjects) -> bool {
        let (log_end, head) = (self.log.log_end_offset(), chain.head.name);
        let last_epoch = self.log.epoch_at(log_end - 1);
        let diverges = chain.end_epoch >= 0
            && last_epoch < Some(head.leader_epoch)
            && self.log.epoch_at(head.end - 1).is_some_and(|epoch| epoch != chain.end_epoch);
        // A crash may have ended an earlier download between the head's batches and its markers.
        let lacks_markers = log_end == head.end && self.log.unstable_transactions().first_open_offset().is_some();
        last_epoch > Some(head.leader_epoch) || (log_end >= head.end && !diverges && !lacks_markers)
    }

    /// Aborts the open transactions of a log that is about to lead although it ends below its backup, as it does if a refill is
    /// given up. Only decided transactions are uploaded, so their coordinators send no further marker, and the producer's next
    /// commit would also commit the records of an aborted transaction. After an error they are left to the search for
    /// transactions without a coordinator.
    pub(super) fn abort_transactions_with_lost_markers(&mut self, leader_epoch: LeaderEpoch) {
        let Some(TieredObjects { head, .. }) = self.backup.as_deref().and_then(|state| state.objects) else { return };
        let log_end = self.log.log_end_offset();
        // A log that has been continued since the last upload may contain transactions that are still running.
        let is_continued = self.log.epoch_at(log_end - 1) > Some(head.name.leader_epoch);
        if log_end >= head.name.end || is_continued || head.name.leader_epoch >= leader_epoch {
            return;
        }
        let open = self.log.get().producers().filter(|producer| producer.transaction_start.is_some());
        let marker = |producer| BatchBuilder::marker(closing_marker(&producer, false), head.created_ms);
        let markers: Vec<_> = open.map(|producer| (marker(producer), head.created_ms)).collect();
        if markers.is_empty() {
            return;
        }
        let transactions = markers.len();
        let error = self.log.get().append_all(markers, leader_epoch).into_iter().find_map(Result::err);
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        tracing::warn!(
            %topic, partition, transactions, error = error.map(tracing::field::display),
            "the elected replica lacks the markers of transactions; aborting these transactions"
        );
    }

    /// The leader epoch of the last [`Self::begin_refill`], to which [`Self::is_downloaded`] refers.
    pub fn refill_epoch(&self) -> Option<LeaderEpoch> {
        self.refill_epoch
    }

    /// Whether this process has written the whole backup to the log and fsynced it, or a refill has kept the log, and the replica
    /// is still open.
    pub fn is_downloaded(&self) -> bool {
        self.download == DownloadStage::Complete && self.closed.is_none()
    }

    /// The offset whose object the replica needs next. `None` if it needs none. In a refill, it may return to the log start.
    pub fn download_position(&self) -> Option<Offset> {
        let state = self.restoring_state().filter(|_| self.closed.is_none())?;
        match self.download {
            DownloadStage::NotStarted | DownloadStage::Restarting => Some(state.log_start.0),
            DownloadStage::Comparing(log_end) => Some(log_end - 1),
            DownloadStage::Extending(next) | DownloadStage::Verifying(next) | DownloadStage::Appending(next) => {
                Some(next)
            }
            DownloadStage::Complete => None,
        }
    }

    /// The next step that writes `object` to the log. An object that does not contain [`Self::download_position`] is ignored.
    /// The first object that is written replaces all records of the log, unless a refill continues the log. The head completes
    /// the download.
    ///
    /// The batches of leader epochs below `first_local_epoch` may come from the source of a mirror. That epoch is
    /// [`LeaderEpoch::MAX`] while the mirror lasts, and 0 for a topic that was never mirrored.
    ///
    /// # Panics
    /// If another job has the log ([`Self::is_log_taken`]).
    pub fn next_download_step(&mut self, object: &DownloadedObject, first_local_epoch: LeaderEpoch) -> DownloadStep {
        if self.checkpoint_due && self.closed.is_none() {
            return DownloadStep::Checkpoint;
        }
        let is_next = self.download_position().is_some_and(|next| (object.name.base..object.name.end).contains(&next));
        let state = self.restoring_state().filter(|state| is_next && state.generation == object.name.generation);
        let Some((log_start, Some(chain))) = state.map(|state| (state.log_start.0, state.objects)) else {
            return DownloadStep::Done;
        };
        if let Some(stage) = self.stage_without_write(object, log_start, &chain) {
            self.download = stage;
            return self.next_download_step(object, first_local_epoch);
        }
        if self.download == DownloadStage::NotStarted {
            (self.download, self.lost_log_end) = (DownloadStage::Restarting, None);
            if self.log.log_end_offset() > 0 {
                // After a crash during the restart, higher checkpoints would make the log look damaged.
                self.request_checkpoint(true, false);
                return DownloadStep::Checkpoint;
            }
            // Before a refill, even an empty log may have leader epochs.
            if log_start == 0 && self.refill_epoch.is_none() {
                self.download = DownloadStage::Appending(0);
            }
        }
        let log = self.log.take().expect("the caller waits for the running job");
        let (stage, refill_epoch, object, planted) = (self.download, self.refill_epoch, object.clone(), self.planted);
        DownloadStep::Run(Box::new(DownloadJob {
            log,
            stage,
            log_start,
            chain,
            refill_epoch,
            first_local_epoch,
            object,
            planted,
        }))
    }

    /// The next stage, if a refill only has to look at `object`. Each result advances, so a refill passes no stage twice.
    fn stage_without_write(
        &self,
        object: &DownloadedObject,
        log_start: Offset,
        chain: &TieredObjects,
    ) -> Option<DownloadStage> {
        match self.download {
            DownloadStage::Comparing(log_end) => {
                // As in replication, two logs are equal up to an offset that has the same leader epoch in both.
                let last = headers(&object.batches).find(|header| header.next_offset() == log_end);
                let is_prefix = last.is_some_and(|last| Some(last.partition_leader_epoch) == self.log.latest_epoch());
                Some(if is_prefix { DownloadStage::Extending(log_end) } else { DownloadStage::Verifying(log_start) })
            }
            // A gap may hide the tombstone of a value that the log still contains, or the marker of one of its transactions.
            DownloadStage::Extending(next) if !has_all_records(object, next) => {
                Some(DownloadStage::Verifying(log_start))
            }
            DownloadStage::Verifying(_) if object.name == chain.head.name => Some(DownloadStage::NotStarted),
            DownloadStage::Verifying(_) => Some(DownloadStage::Verifying(object.name.end)),
            _ => None,
        }
    }

    /// Takes the log back from a job. The effects have to be carried out even after an error.
    ///
    /// # Errors
    /// Returns the job's error. If that has left the log in doubt, the replica is closed.
    pub fn complete_download(
        &mut self,
        completed: CompletedDownload,
    ) -> (Vec<PartitionEffect>, Result<(), RestoreError>) {
        let CompletedDownload { log, result } = completed;
        self.log.put_back(log);
        self.generation = self.reader.generation();
        if self.log.has_failed() {
            return (self.close_with(ProduceOutcome::StorageFailed), result.map(drop));
        }
        let mut effects = Vec::new();
        let result = result.map(|stage| {
            let end = self.log.log_end_offset();
            if self.download == DownloadStage::Restarting {
                self.adopt_truncation(end, end);
                self.request_checkpoint(true, false);
            } else if stage == DownloadStage::Complete {
                self.raise_high_watermark(end, &mut effects);
            }
            self.download = stage;
        });
        (effects, result)
    }
}
