// SPDX-License-Identifier: Apache-2.0
//! Recovers a log when it is opened.
//!
//! Recovery finds the log's files, validates the batches that may not have been fsynced, truncates an invalid tail, and
//! rebuilds the indexes, the leader epochs and the producer state. Corruption is described in the recovery report and
//! does not make the open fail, with one exception: if no producer snapshot covers a corrupt batch in an fsynced
//! segment that has to be replayed, the open fails with `UnknownProducerState`.
//!
//! Batches below the recovery point were fsynced, so for most of them a wrong checksum truncates nothing (see
//! `BatchScanner::verified_control` and `BatchScanner::verified_timestamp`).

mod closed_segment;
mod damaged_tail;
mod listing;
mod missing_indexes;
mod oldest_epochs;
mod replay;
mod sealed_segments;

use self::listing::ListedFiles;
use self::replay::ReplayedState;
use crate::active_file::{ActiveFile, BatchEnd};
use crate::batch_order::BatchOrder;
use crate::cache::SegmentCache;
use crate::damage::{self, ExpectedLog};
use crate::damaged_ranges::DamagedRange;
use crate::directory::LogDirectory;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::file_names::{FileKind, LEADER_EPOCH_CHECKPOINT};
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::open_transactions::confirm_transactions;
use crate::partition_files::{remove_indexes, remove_segment_files, write_aborted_index, write_indexes};
use crate::planted::{Planted, PlantedBug};
use crate::producers::ProducerStateManager;
use crate::recovery_report::{LogRecoveryReport, RecoveryProgress};
use crate::removal_checkpoint::RemovalCheckpoint;
use crate::seals::{SegmentSeal, StoredSeals};
use crate::segment::{ActiveParts, Segment};
use crate::segment_check::{CheckContext, CheckedSegment, InvalidBatch, KnownGaps, check_segment};
use crate::truncation_marker::{mark_truncation, unmark_truncation};
use odradek_disk::{
    Disk, DiskFile, DiskOperation, OpenMode, clear_failed_sync, mark_failed_sync, remove_if_exists, rewrite_durably,
};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::BatchError;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// Inputs of a recovery.
#[derive(Clone, Copy)]
pub(crate) struct LogLoader<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) cache: &'a SegmentCache,
    pub(crate) dir: &'a Path,
    pub(crate) directory: &'a Arc<LogDirectory>,
    pub(crate) had_clean_shutdown: bool,
    pub(crate) expected: Option<ExpectedLog>,
    /// Batches below it were fsynced.
    pub(crate) recovery_point: Offset,
    pub(crate) log_start: Offset,
    pub(crate) index_interval: u32,
    /// Whether the records before the first segment may be in the bucket.
    pub(crate) is_tiered: bool,
    pub(crate) now_ms: Timestamp,
    pub(crate) planted: Planted,
}

/// The recovered log.
pub(crate) struct RecoveredLog {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active_file: Arc<ActiveFile>,
    /// Largest timestamp of the first batch in the active segment, if there is one.
    pub(crate) active_first_timestamp: Option<Timestamp>,
    pub(crate) log_end: Offset,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) producers: ProducerStateManager,
    /// The producer state lacks the batches below this offset.
    pub(crate) producers_known_from: Offset,
    /// The generation in the marker of skipped records.
    pub(crate) skipped_in: Option<u32>,
    pub(crate) confirmed_in: Option<LeaderEpoch>,
    pub(crate) snapshots: BTreeSet<Offset>,
    /// Whether all files are as a clean shutdown has left them.
    pub(crate) is_as_closed: bool,
    pub(crate) has_removal_checkpoint: bool,
    pub(crate) integrity: Integrity,
    pub(crate) report: LogRecoveryReport,
}

/// What recovery knows about damage in the middle of the log.
#[derive(Default)]
pub(crate) struct Integrity {
    pub(crate) stored_seals: StoredSeals,
    /// The offsets in `damaged-segments`.
    pub(crate) damaged_before: Vec<Offset>,
    /// Offsets of the segments that have to be verified.
    pub(crate) suspected: BTreeSet<Offset>,
    pub(crate) damage: Vec<DamagedRange>,
}

impl Integrity {
    fn of(files: ListedFiles) -> Self {
        let ListedFiles { stored, damaged_before, mut suspected, damage, .. } = files;
        suspected.extend(&damaged_before);
        Self { stored_seals: stored, damaged_before, suspected, damage }
    }
}

/// The result of one attempt to load the log.
enum Attempt {
    Loaded(Box<RecoveredLog>),
    /// The `damaged` segment is followed by others, and the next attempt validates from the segment `next` on.
    SkipDamage {
        damaged: Offset,
        next: Offset,
    },
    /// The file of the leader epochs was wrong and is deleted.
    RebuildEpochs,
}

/// The valid part of the log.
struct ValidLog {
    /// The segments before the active one.
    sealed: Vec<SealedSegment>,
    active_base: Offset,
    active_file: Arc<dyn DiskFile>,
    active: CheckedSegment,
}

struct SealedSegment {
    base: Offset,
    size: u64,
    /// Whether it has an index of aborted transactions.
    has_aborted: bool,
}

/// Reports the processed bytes to the caller of [`Log::open`](crate::Log::open).
struct ProgressReporter<'a> {
    progress: RecoveryProgress,
    on_progress: &'a mut dyn FnMut(RecoveryProgress),
}

impl ProgressReporter<'_> {
    fn set_done(&mut self, done: u64) {
        self.progress.done = done;
        (self.on_progress)(self.progress);
    }

    fn add(&mut self, bytes: u64) {
        self.set_done(self.progress.done + bytes);
    }
}

// === impl LogLoader: the steps, in their order ===

impl LogLoader<'_> {
    /// Recovers the log. Calls `on_progress` while it reads segments.
    pub(crate) fn recover(&self, on_progress: &mut dyn FnMut(RecoveryProgress)) -> Result<RecoveredLog, LogError> {
        let recovered = self.load(on_progress);
        if let Err(LogError::Disk(error)) = &recovered
            && error.operation == DiskOperation::Sync
            && let Err(error) = mark_failed_sync(self.disk, self.dir)
        {
            tracing::error!(%error, dir = %self.dir.display(), "cannot mark the failed fsync for the next start");
        }
        recovered
    }

    fn load(&self, on_progress: &mut dyn FnMut(RecoveryProgress)) -> Result<RecoveredLog, LogError> {
        let (mut suspected, mut lowest_check) = (BTreeSet::new(), 0);
        // Each further attempt validates fewer segments, or is the first one without the file of the epochs.
        loop {
            let mut files = self.list_files()?;
            files.suspected.clone_from(&suspected);
            // A repair of skipped records needs their leader epochs, even if the topic is no longer tiered.
            let is_tiered = self.is_tiered || files.skipped_in.is_some();
            let loader = Self { log_start: self.stored_log_start(&files), is_tiered, ..*self };
            match loader.attempt(files, lowest_check, on_progress)? {
                Attempt::Loaded(log) => return Ok(*log),
                Attempt::SkipDamage { damaged, next } => {
                    suspected.insert(damaged);
                    lowest_check = next;
                }
                Attempt::RebuildEpochs => {}
            }
        }
    }

    fn attempt(
        &self,
        mut files: ListedFiles,
        lowest_check: Offset,
        on_progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Attempt, LogError> {
        let mut report = LogRecoveryReport::default();
        self.retire_stale_cut_files(&files)?;
        self.remove_segments_below_log_start(&mut files)?;
        self.replace_lost_first_segment(&mut files)?;
        let bases: Vec<Offset> = files.sizes.keys().copied().collect();
        if bases.is_empty() {
            let is_missing = self.expected.is_some_and(|expected| expected.existed);
            report.damage = is_missing.then(|| format!("the log is missing, from {:020}.log on", self.log_start));
            self.update_damage_marker(&files, &mut report)?;
            if report.damage.is_some() {
                self.keep_cut_epochs(&files, self.log_start, false)?;
            }
            return Ok(Attempt::Loaded(Box::new(self.create_empty_log(files, report)?)));
        }

        let check_from =
            self.first_segment_to_check(&bases, &files).max(lowest_check).max(files.end_of_outdated_segments());
        self.check_sealed_segments(&mut files, check_from, &mut report)?;
        let closed = if self.had_clean_shutdown { self.read_closed_indexes(&files, check_from)? } else { None };
        // Only a replay finds the aborted transactions of a segment without valid indexes. After an unclean shutdown, later
        // snapshots may also cover lost batches.
        let usable = bases[0]..=if closed.is_some() { Offset::MAX } else { check_from };
        // These are kept for now, in case recovery has to continue after a damaged segment.
        let later_snapshots: BTreeSet<Offset> =
            files.snapshots.range(check_from + 1..).copied().filter(|at| self.may_continue_at(&files, *at)).collect();
        files.snapshots.retain(|at| !later_snapshots.contains(at));
        let mut state = self.load_state(usable, &mut files, &mut report)?;
        state.producers.set_times(files.modified.values().copied().max().unwrap_or(self.now_ms), self.now_ms);
        let replay_from = state.first_segment_to_replay(&bases).min(check_from);
        let unindexed = self.unindexed_segments(&files, check_from);
        let to_read = files.sizes.range(replay_from..).map(|(base, _)| base).chain(&unindexed);
        let total: u64 = to_read.map(|base| files.sizes[base]).sum();
        let mut progress = ProgressReporter { progress: RecoveryProgress { done: 0, total }, on_progress };
        progress.set_done(0);
        self.rebuild_indexes(&unindexed, &mut files, &mut progress, &mut report)?;
        self.replay_fsynced(&files, replay_from..check_from, &mut state, &mut progress)?;

        if files.had_failed_sync {
            // Before the check, which then finds what the page cache has lost already.
            self.rewrite_tail(&files.sizes, check_from)?;
        }
        let valid = self.check_tail(&mut files, check_from, closed, &mut state, &mut progress, &mut report)?;
        if let Some(next) = self.segment_after_damage(&files, &valid)? {
            return Ok(Attempt::SkipDamage {
                damaged: valid.active.end_offset.clamp(valid.active_base, next - 1),
                next,
            });
        }
        for stale in &later_snapshots - &files.snapshots {
            self.remove_snapshot(stale, &mut files.snapshots)?;
        }
        files.suspected.extend(state.doubtful);
        if state.contradicts_epochs() {
            let path = self.dir.join(LEADER_EPOCH_CHECKPOINT);
            tracing::warn!(path = %path.display(), "leader epochs contradict the last batch; rebuilding them");
            self.disk.remove_file(&path)?;
            return Ok(Attempt::RebuildEpochs);
        }
        report.log_end_offset = valid.active.end_offset.max(self.log_start);
        report.damage = self.find_lost_tail(&files, &valid, &report);
        // Write the marker before truncating: the remaining log may look intact.
        self.update_damage_marker(&files, &mut report)?;
        if report.damage.is_some() {
            self.keep_cut_epochs(&files, valid.active.end_offset, report.truncation.is_some())?;
        }
        self.truncate_tail(&files, &valid, &mut report)?;
        progress.set_done(total);
        Ok(Attempt::Loaded(Box::new(self.complete(files, state, valid, report, on_progress)?)))
    }

    /// Returns the log after its invalid tail is truncated.
    fn complete(
        &self,
        mut files: ListedFiles,
        state: ReplayedState,
        valid: ValidLog,
        report: LogRecoveryReport,
        on_progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<RecoveredLog, LogError> {
        if let Some(truncation) = &report.truncation {
            tracing::warn!(
                dir = %self.dir.display(), reason = truncation, bytes_truncated = report.bytes_truncated,
                segments_removed = report.segments_removed,
                "log truncated at the first invalid batch"
            );
        }

        if state.producers.from > report.log_end_offset {
            // The last producer snapshot knows batches that are lost. An earlier one, and a replay, do not.
            for snapshot in files.snapshots.clone().split_off(&(report.log_end_offset + 1)) {
                self.remove_snapshot(snapshot, &mut files.snapshots)?;
            }
            let mut log = self.load(on_progress)?;
            let LogRecoveryReport { bytes_truncated, segments_removed, truncation, damage, .. } = report;
            log.report = LogRecoveryReport { bytes_truncated, segments_removed, truncation, damage, ..log.report };
            return Ok(log);
        }
        if valid.active.end_offset < self.log_start {
            // All records above the log start are lost. Start there again: offsets must not be reused.
            // The new segment comes first: after a crash, the next start must not take the log for missing.
            let sizes = std::mem::take(&mut files.sizes);
            files.damage.clear();
            mark_truncation(self.disk, self.dir)?;
            let log = self.create_empty_log(files, report)?;
            self.disk.sync_dir(self.dir)?;
            for (base, _) in sizes.range(..=valid.active_base) {
                self.remove_segment(*base)?;
            }
            // If a power loss brought the old segments back, the next start would truncate the log at their end.
            self.disk.sync_dir(self.dir)?;
            unmark_truncation(self.disk, self.dir);
            return Ok(log);
        }
        self.restore(files, state, valid, report)
    }

    /// Base offset of the first segment to check. Earlier ones are below the recovery point.
    fn first_segment_to_check(&self, bases: &[Offset], files: &ListedFiles) -> Offset {
        if self.had_clean_shutdown {
            return bases[bases.len() - 1];
        }
        // The validation would end at the known damage, and give up the segments after it.
        if bases.contains(&self.recovery_point) && files.damaged_before.contains(&(self.recovery_point - 1)) {
            return self.recovery_point;
        }
        // Strictly below: a segment that ends at the recovery point may have been sealed after the flush, so its index
        // files may not be fsynced.
        let after = bases.partition_point(|base| *base < self.recovery_point);
        bases[after.saturating_sub(1)]
    }

    /// Writes the segments from `check_from` on again after a failed fsync.
    fn rewrite_tail(&self, sizes: &BTreeMap<Offset, u64>, check_from: Offset) -> Result<(), LogError> {
        for (base, size) in sizes.range(check_from..) {
            let file = self.disk.open(&FileKind::Log.path(self.dir, *base), OpenMode::ReadWrite)?;
            rewrite_durably(&*file, *size)?;
        }
        tracing::warn!(dir = %self.dir.display(), "wrote the end of the log again after a failed fsync");
        Ok(())
    }

    /// Checks every batch that may not have been fsynced: those in the segments from `check_from` on, up to the first
    /// invalid batch or gap. Truncates nothing, but writes the indexes of complete segments.
    fn check_tail(
        &self,
        files: &mut ListedFiles,
        check_from: Offset,
        mut closed: Option<SegmentIndexes>,
        state: &mut ReplayedState,
        progress: &mut ProgressReporter<'_>,
        report: &mut LogRecoveryReport,
    ) -> Result<ValidLog, LogError> {
        let known_gaps = self.known_gaps(files)?;
        let ListedFiles { sizes, aborted, snapshots, newest_snapshot, seals, stored, .. } = files;
        let before = sizes.range(..check_from);
        let mut sealed: Vec<_> = before
            .map(|(base, size)| SealedSegment { base: *base, size: *size, has_aborted: aborted.contains(base) })
            .collect();
        let to_check: Vec<(Offset, u64)> = sizes.range(check_from..).map(|(base, size)| (*base, *size)).collect();
        let mut active = None;
        let mut expected_base = check_from;
        for (at, (base, size)) in to_check.iter().copied().enumerate() {
            let is_left_over = size == 0 && base < expected_base;
            let is_left_over = is_left_over && !self.planted.has(PlantedBug::FailedRollLeavesSegment);
            if is_left_over {
                // An empty last file whose offset lies inside its predecessor is no segment of this log.
                self.remove_segment(base)?;
                sizes.remove(&base);
                break;
            }
            if base != expected_base {
                report.truncation =
                    Some(format!("{expected_base:020}.log is missing: the next segment starts at offset {base}"));
                report.segments_removed = to_check.len() - at;
                break;
            }
            if at > 0 {
                self.restore_snapshot(base, &state.producers, snapshots);
            }
            let file = self.disk.open(&FileKind::Log.path(self.dir, base), OpenMode::ReadWrite)?;
            let checked = if self.had_clean_shutdown {
                // Only the last segment is checked then. The shutdown has written the log end as the recovery point, and a
                // snapshot there.
                let bounds =
                    BatchOrder { next_offset: base, size, end_offset: self.recovery_point.max(*newest_snapshot) };
                self.open_closed_segment(&*file, bounds, closed.take(), state, report)?
            } else {
                let next = to_check.get(at + 1).filter(|(_, size)| *size > 0);
                let order = BatchOrder { next_offset: base, size, end_offset: next.map_or(Offset::MAX, |next| next.0) };
                // An empty segment after this one shows where it ends.
                let compacted_end = known_gaps.compacted_end.max(to_check.get(at + 1).map_or(0, |(empty, _)| *empty));
                let gaps = if next.is_some() { KnownGaps::ANYWHERE } else { KnownGaps { compacted_end, ..known_gaps } };
                let checked = self.check_and_replay(&*file, (order, gaps), state, &mut |bytes| progress.add(bytes))?;
                report.bytes_checked += checked.valid_bytes;
                checked
            };
            expected_base = checked.end_offset;
            let invalid = checked.invalid.map(|error| (checked.valid_bytes, error));
            if let Some((position, InvalidBatch::Batch(BatchError::Incomplete { .. }))) = invalid
                && at + 1 == to_check.len()
            {
                // The batch may be torn. This reads the rest of the file, so do it only if the result matters.
                report.is_torn = !damage::has_corrupt_length(&*file, position, size, self.planted)?;
            }
            // This is the last segment unless the next one is valid.
            if let Some((base, file, checked)) = active.replace((base, file, checked)) {
                let has_aborted = !checked.indexes.indexes.aborted.is_empty();
                sealed.push(SealedSegment { base, size: checked.valid_bytes, has_aborted });
                seals.insert(base, stored.continue_with(self.write_indexes_durably(&*file, checked, base)?));
            }
            if let Some((position, error)) = invalid {
                report.truncation = Some(format!("{base:020}.log at byte {position}: {error}"));
                report.segments_removed = to_check.len() - at - 1;
                break;
            }
        }
        let (active_base, active_file, active) = active.expect("the last segment is always validated");
        Ok(ValidLog { sealed, active_base, active_file, active })
    }

    /// Where the log may have gaps. The other checkpoints count too, in case the removal checkpoint is lost: a batch that
    /// has moved ends above them.
    fn known_gaps(&self, files: &ListedFiles) -> Result<KnownGaps, LogError> {
        let is_needed = files.has_removal_checkpoint && !self.had_clean_shutdown;
        let stored =
            if is_needed { RemovalCheckpoint::read(self.disk, self.dir)? } else { RemovalCheckpoint::default() };
        let known_end = self.expected.map_or(0, |expected| expected.end_offset).max(self.recovery_point);
        Ok(stored.compacted_end.map_or(KnownGaps::ANYWHERE, |end| KnownGaps {
            compacted_end: end.max(known_end),
            copied_end: stored.offset.unwrap_or(0),
        }))
    }

    /// Checks the batches of a segment, and replays the valid ones. Calls `count` with the size of each.
    fn check_and_replay(
        &self,
        file: &dyn DiskFile,
        (BatchOrder { next_offset: base, size, end_offset }, known_gaps): (BatchOrder, KnownGaps),
        state: &mut ReplayedState,
        count: &mut dyn FnMut(u64),
    ) -> Result<CheckedSegment, LogError> {
        let epoch = state.epochs.epoch_at(base);
        let context = CheckContext { recovery_point: self.recovery_point, epoch, end_offset, known_gaps };
        check_segment(file, base, size, context, self.index_interval, count, &mut |header, control| {
            if header.base_offset >= self.recovery_point {
                state.remove_stale_epochs(header);
            }
            state.replay(header, control)
        })
    }

    /// Truncates the log after its last valid batch, and deletes the segments after that.
    fn truncate_tail(
        &self,
        files: &ListedFiles,
        valid: &ValidLog,
        report: &mut LogRecoveryReport,
    ) -> Result<(), LogError> {
        let valid_bytes = valid.active.valid_bytes;
        let excess = files.sizes[&valid.active_base] - valid_bytes;
        for base in &files.empty {
            self.remove_segment(*base)?;
        }
        if excess == 0 && report.segments_removed == 0 && !files.was_truncating && !files.had_failed_sync {
            return Ok(());
        }
        if report.damage.is_some() || !files.damaged_before.is_empty() {
            self.keep_cut_bytes(files, valid)?;
        }
        mark_truncation(self.disk, self.dir)?;
        if excess > 0 {
            valid.active_file.truncate(valid_bytes)?;
            report.bytes_truncated += excess;
        }
        for (base, size) in files.sizes.range(valid.active_base + 1..) {
            self.remove_segment(*base)?;
            report.bytes_truncated += size;
        }
        // Fsync, or a power loss could bring back truncated bytes after new batches.
        valid.active_file.sync()?;
        self.disk.sync_dir(self.dir)?;
        unmark_truncation(self.disk, self.dir);
        Ok(())
    }

    /// Makes snapshots and leader epochs consistent with the valid batches, and returns the log.
    fn restore(
        &self,
        mut files: ListedFiles,
        mut state: ReplayedState,
        valid: ValidLog,
        mut report: LogRecoveryReport,
    ) -> Result<RecoveredLog, LogError> {
        let ListedFiles { had_failed_sync, has_removal_checkpoint, .. } = files;
        let (modified, mut snapshots) = (std::mem::take(&mut files.modified), std::mem::take(&mut files.snapshots));
        let ValidLog { sealed, active_base, active_file: handle, active } = valid;
        let log_end = active.end_offset;
        for stale in snapshots.range(log_end + 1..).copied().collect::<Vec<_>>() {
            self.remove_snapshot(stale, &mut snapshots)?;
        }
        let first_base = sealed.first().map_or(active_base, |segment| segment.base);
        let log_start = self.log_start.max(first_base);
        let mut segments: Vec<Arc<Segment>> = sealed
            .iter()
            .map(|SealedSegment { base, size, has_aborted }| {
                let segment = Segment::sealed(self.dir, *base, *size, self.cache.next_id(), modified[base]);
                let seal = files.seals.get(base).copied();
                let has_aborted = *has_aborted || seal.is_some_and(|seal| !seal.matches_aborted(&[]));
                Arc::new(segment.with_aborted(has_aborted).with_seal(seal))
            })
            .collect();
        let active_file = ActiveFile::new(self.directory, &self.cache.active_files, active_base, active.synced);
        if active.synced.position < active.valid_bytes {
            active_file.record_write(BatchEnd { position: active.valid_bytes, next_offset: log_end });
            active_file.keep_open(&handle);
        }
        let parts = ActiveParts { file: active_file.clone(), builder: active.indexes };
        let max = parts.builder.max.timestamp;
        segments.push(Arc::new(Segment::active(
            self.dir,
            active_base,
            active.valid_bytes,
            self.cache.next_id(),
            modified[&active_base],
            max,
            parts,
        )));
        if had_failed_sync {
            state.epochs.mark_file_stale();
        }
        let has_stored_epochs = self.store_epochs(&mut state, &segments, (log_start, log_end))?;
        if had_failed_sync {
            clear_failed_sync(self.disk, self.dir)?;
        }
        let producers_known_from = state.producers.known_from;
        let producers = confirm_transactions(state.producers, &segments, (self.disk, self.cache), self.planted)?;
        report.log_start_offset = log_start;
        report.log_end_offset = log_end;
        let is_repaired = !report.rebuilt.is_empty() || report.truncation.is_some() || has_stored_epochs;
        let has_snapshot = active.valid_bytes == 0 || snapshots.contains(&log_end);
        Ok(RecoveredLog {
            is_as_closed: self.had_clean_shutdown && !is_repaired && has_snapshot,
            has_removal_checkpoint,
            segments,
            active_file,
            active_first_timestamp: active.first_timestamp,
            log_end,
            epochs: state.epochs,
            producers,
            producers_known_from,
            skipped_in: files.skipped_in,
            confirmed_in: files.confirmed_in,
            snapshots,
            integrity: Integrity::of(files),
            report,
        })
    }
}

// === impl LogLoader: files ===

impl LogLoader<'_> {
    /// Writes the damage marker if the log is damaged, or reports the marker of an earlier start.
    fn update_damage_marker(&self, files: &ListedFiles, report: &mut LogRecoveryReport) -> Result<(), LogError> {
        if self.expected.is_none() {
            return Ok(());
        }
        if report.damage.is_some() {
            damage::write_marker(self.disk, self.dir)?;
        } else if files.was_damaged {
            report.damage = Some("an earlier start found it damaged".to_owned());
        }
        Ok(())
    }

    /// Deletes segments below the log start, which a crash left behind or brought back. Corruption in them must
    /// not truncate the log.
    fn remove_segments_below_log_start(&self, files: &mut ListedFiles) -> Result<(), LogError> {
        let mut bases = files.sizes.keys().copied();
        let Some(mut base) = bases.next() else { return Ok(()) };
        let below: Vec<Offset> =
            bases.take_while(|next| *next <= self.log_start).map(|next| std::mem::replace(&mut base, next)).collect();
        if !below.is_empty()
            && let Some(stored) = files.stored.log_start
        {
            // The last process may have been killed before it fsynced the log start. With the earlier one, a start after a
            // power loss would take these segments for lost. The offset is written again, because after a failed fsync the
            // kernel keeps the page, but no later fsync stores it.
            files.stored.writer().write_log_start((self.disk, self.dir), stored, true)?;
        }
        for base in below {
            self.remove_segment(base)?;
            files.sizes.remove(&base);
        }
        Ok(())
    }

    /// Creates a log that starts and ends at the log start offset.
    fn create_empty_log(&self, files: ListedFiles, mut report: LogRecoveryReport) -> Result<RecoveredLog, LogError> {
        let base = self.log_start;
        let mut left = files.snapshots.clone();
        for snapshot in &files.snapshots {
            self.remove_snapshot(*snapshot, &mut left)?;
        }
        let mut epochs = self.load_epochs(&files)?.unwrap_or_else(LeaderEpochCache::empty);
        let is_truncated = epochs.truncate_from_end(base);
        epochs.truncate_from_start(base);
        // The file may lack the epochs of the lost records, and the next start of a tiered log would trust its older entries.
        if is_truncated || (self.is_tiered && files.has_epoch_checkpoint) {
            epochs.store_unless_disk_full(self.disk, self.dir)?;
        }
        let file = self.disk.open(&FileKind::Log.path(self.dir, base), OpenMode::Create)?;
        file.truncate(0)?;
        let start = BatchEnd { position: 0, next_offset: base };
        let file = ActiveFile::new(self.directory, &self.cache.active_files, base, start);
        let parts = ActiveParts { file: file.clone(), builder: IndexBuilder::new(base) };
        let segment = Segment::active(self.dir, base, 0, self.cache.next_id(), self.now_ms, -1, parts);
        report.log_start_offset = base;
        report.log_end_offset = base;
        Ok(RecoveredLog {
            is_as_closed: false,
            has_removal_checkpoint: files.has_removal_checkpoint,
            segments: vec![Arc::new(segment)],
            active_file: file,
            active_first_timestamp: None,
            log_end: base,
            epochs,
            producers: ProducerStateManager::default(),
            producers_known_from: base,
            skipped_in: files.skipped_in,
            confirmed_in: files.confirmed_in,
            snapshots: left,
            integrity: Integrity::of(files),
            report,
        })
    }

    /// Writes and fsyncs the indexes of a validated segment that is not the last one. An incomplete time index
    /// would make retention delete the segment too early. A full disk is tolerated, since the log must open for
    /// retention to free space.
    fn write_indexes_durably(
        &self,
        file: &dyn DiskFile,
        checked: CheckedSegment,
        base: Offset,
    ) -> Result<SegmentSeal, LogError> {
        file.sync()?;
        let indexes = checked.indexes.seal();
        if let Some(aborted) = write_aborted_index(self.disk, self.dir, base, &indexes)? {
            aborted.sync()?;
        }
        let stored = write_indexes(self.disk, self.dir, base, &indexes)
            .and_then(|indexes| indexes.iter().try_for_each(|index| index.sync()).map_err(LogError::from));
        match stored {
            Err(LogError::Disk(error)) if error.is_no_space() => {
                tracing::warn!(%error, "disk full; failed to write segment indexes, readers will rebuild them");
                remove_indexes(self.disk, self.dir, base)?;
            }
            stored => stored?,
        }
        Ok(SegmentSeal::of(base, checked.end_offset, checked.valid_bytes, &indexes))
    }

    fn remove_segment(&self, base: Offset) -> Result<(), LogError> {
        remove_segment_files(self.disk, self.dir, base)?;
        Ok(())
    }

    fn remove_snapshot(&self, offset: Offset, snapshots: &mut BTreeSet<Offset>) -> Result<(), LogError> {
        remove_if_exists(self.disk, &FileKind::ProducerSnapshot.path(self.dir, offset))?;
        snapshots.remove(&offset);
        Ok(())
    }
}
