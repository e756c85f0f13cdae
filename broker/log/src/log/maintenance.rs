// SPDX-License-Identifier: Apache-2.0
//! Retention, deletion of records, truncation, and expiration of producer state. Must not depend on when these
//! run.

use crate::active_file::BatchEnd;
use crate::batch_order::{BatchOrder, offsets_error};
use crate::epochs::LeaderEpochs;
use crate::error::{LogError, ReadError};
use crate::file_names::FileKind;
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::log::Log;
use crate::open_transactions::confirm_transactions;
use crate::partition_files::{read_producer_snapshot, remove_segment_files};
use crate::planted::PlantedBug;
use crate::producers::ProducerReplay;
use crate::salvage::visit_batches;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::{ActiveParts, Segment};
use crate::truncation_marker::{mark_truncation, unmark_truncation};
use odradek_disk::{DiskError, DiskFile, OpenMode, mark_failed_sync, remove_if_exists};
use odradek_model::{Offset, Timestamp};
use odradek_records::BatchHeader;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of segments that one call deletes: their files stay open ([`Log::take_deleted_files`]).
pub(super) const MAX_DELETED_SEGMENTS: usize = 256;
/// Files that a truncation opens at a time, with a margin: segment, copy, directory, snapshot and index.
const TRUNCATION_FILES: usize = 8;

/// Result of retention or of a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeletedSegments {
    /// Number of deleted segments.
    pub count: usize,
    /// Their size, without indexes.
    pub bytes: u64,
    /// Whether the call ended at its limit, so that another one may delete more.
    pub is_incomplete: bool,
}

/// Open files of deleted segments. Dropping them frees their space, which takes some 100 ms for each GiB: nothing
/// should wait for the log meanwhile.
#[derive(Debug, Default)]
#[must_use = "to be dropped when nothing waits for the log"]
pub struct DeletedFiles(Vec<Arc<dyn DiskFile>>);

impl DeletedSegments {
    fn add(&mut self, more: Self) {
        self.count += more.count;
        self.bytes += more.bytes;
        self.is_incomplete |= more.is_incomplete;
    }
}

impl Log {
    /// Applies `retention.ms`, `retention.bytes` and the log start offset to the oldest segments, and expires idle
    /// producers. Deletes only records below `high_watermark`. An expired active segment is rolled and deleted.
    ///
    /// The log start offset rises. The caller checkpoints it, but may lose that checkpoint. One call deletes at most
    /// 256 segments.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if an I/O error prevents rolling or deleting a segment. Also fails if the age of
    /// the oldest segment cannot be read, and then asks for its verification.
    pub fn apply_retention(&mut self, now_ms: Timestamp, high_watermark: Offset) -> Result<DeletedSegments, LogError> {
        self.check_writable()?;
        self.producers.expire(now_ms, self.settings.idle_producer_ms());
        let mut excess = match self.settings.retention_bytes {
            Some(limit) => self.size_bytes().saturating_sub(limit),
            None => 0,
        };
        let mut count = 0;
        for (at, segment) in self.segments.iter().enumerate() {
            let next = self.segments.get(at + 1).map(|next| next.base_offset);
            let size = segment.size();
            let segment_end = next.unwrap_or(self.end);
            if segment_end > high_watermark || (next.is_none() && size == 0) {
                break;
            }
            let below_start = segment_end <= self.local_start().0;
            // A lost first segment is empty, and must not keep the later ones.
            let too_much = excess >= size.max(1);
            if !(below_start || too_much) {
                match self.is_expired(self.timed_segment(at), now_ms) {
                    Ok(true) => {}
                    Err(error) if count == 0 => return Err(error.into()),
                    Ok(false) | Err(_) => break,
                }
            }
            excess = excess.saturating_sub(size);
            count += 1;
            if count == MAX_DELETED_SEGMENTS {
                break;
            }
        }
        let active_too = count == self.segments.len();
        self.note_deleted_below(self.segments.get(count).map_or(self.end, |first| first.base_offset))?;
        // Delete sealed segments first: on a full disk, the roll needs their space.
        let mut deleted = self.delete_oldest_segments(count - usize::from(active_too))?;
        deleted.is_incomplete = count == MAX_DELETED_SEGMENTS;
        if active_too {
            deleted.add(self.delete_active_segment(now_ms)?);
        }
        Ok(deleted)
    }

    /// After a call of [`Self::apply_retention`] that has deleted nothing: the time before which another call has no effect,
    /// unless the log, its settings or the high watermark change. `None` stands for never.
    pub fn retention_due_ms(&self) -> Option<Timestamp> {
        let has_records = self.segments.len() > 1 || self.active().size() > 0;
        let records = self.settings.retention_ms.filter(|_| has_records).map(|retention_ms| {
            let newest = self.timed_segment(0).newest_timestamp(&*self.disk, &self.cache);
            newest.map_or(Timestamp::MIN, |newest| newest.saturating_add(retention_ms))
        });
        records.into_iter().chain(self.producer_expiration_due_ms()).min()
    }

    /// When the next producer expires, if there is any.
    pub fn producer_expiration_due_ms(&self) -> Option<Timestamp> {
        self.producers.oldest_append_ms().map(|at| at.saturating_add(self.settings.idle_producer_ms()))
    }

    /// Rolls and deletes the active segment, which is the only one. Works on a full disk.
    fn delete_active_segment(&mut self, now_ms: Timestamp) -> Result<DeletedSegments, LogError> {
        // The roll and the snapshot may need their space.
        drop(self.take_deleted_files());
        match self.roll(self.end, now_ms) {
            Err(error) if error.is_no_space() && !self.has_failed() => self.roll_without_aborted_index(now_ms)?,
            rolled => rolled?,
        }
        let deleted = self.delete_oldest_segments(1)?;
        drop(self.take_deleted_files());
        // The snapshot is now the only source of producer state. The one from the roll may have failed on a full disk.
        self.try_write_snapshot();
        Ok(deleted)
    }

    /// The index of aborted transactions is the only file of a roll that needs space, and no reader needs it below the log
    /// start. After a crash, recovery rebuilds it, since the segment was not flushed after the roll.
    fn roll_without_aborted_index(&mut self, now_ms: Timestamp) -> Result<(), LogError> {
        self.shared.start.fetch_max(self.end, Ordering::AcqRel);
        self.trim_epochs();
        let active = Arc::clone(self.active());
        let aborted = active.with_active(|parts| std::mem::take(&mut parts.builder.indexes.aborted));
        self.roll(self.end, now_ms).inspect_err(|_| {
            active.with_active(|parts| parts.builder.indexes.aborted = aborted.unwrap_or_default());
        })
    }

    /// The segment whose newest timestamp decides when the segment `at` expires. The timestamps of damaged records are
    /// unknown, so they stay for as long as the next intact segment: followers would delete their copies too.
    pub(crate) fn timed_segment(&self, at: usize) -> &Segment {
        let is_intact =
            |pair: &&[Arc<Segment>]| self.shared.damage.within(&(pair[0].base_offset..pair[1].base_offset)).is_empty();
        self.segments[at..].windows(2).find(is_intact).map_or(self.active(), |pair| &pair[0])
    }

    /// Whether the newest record of the segment is older than `retention.ms`.
    fn is_expired(&self, segment: &Segment, now_ms: Timestamp) -> Result<bool, ReadError> {
        let Some(retention_ms) = self.settings.retention_ms else { return Ok(false) };
        let newest = self.shared.newest_timestamp(segment).inspect_err(|error| self.shared.suspect(error))?;
        Ok(now_ms.saturating_sub(newest) > retention_ms)
    }

    /// Raises the log start offset (DeleteRecords) and deletes segments below it, also the active one. Does nothing if
    /// `offset` is not above the current log start. Until the caller has checkpointed the new log start, a restart may bring back
    /// records of the first segment.
    ///
    /// # Errors
    /// Returns [`LogError::OffsetOutOfRange`] if `offset` is above the log end offset. Also fails if the log is
    /// read-only, or on an I/O error.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<DeletedSegments, LogError> {
        self.check_writable()?;
        if offset <= self.end {
            self.note_deleted_below(offset)?;
        }
        self.raise_local_start(offset)
    }

    /// Raises the start of a writable log, whether the earlier records are deleted or uploaded.
    pub(crate) fn raise_local_start(&mut self, offset: Offset) -> Result<DeletedSegments, LogError> {
        let start = self.local_start().0;
        if offset > self.end {
            return Err(LogError::OffsetOutOfRange { offset, start, end: self.end });
        }
        if offset <= start {
            return Ok(DeletedSegments::default());
        }
        self.shared.start.store(offset, Ordering::Release);
        self.trim_epochs();
        let count = self.segments[1..].iter().take_while(|segment| segment.base_offset <= offset).count();
        if count == 0 {
            self.store_log_start(false)?;
        }
        let mut deleted = self.delete_oldest_segments(count)?;
        if offset == self.end && self.active().size() > 0 {
            match self.delete_active_segment(self.active().last_append_ms()) {
                Ok(active) => deleted.add(active),
                Err(error) if self.has_failed() => return Err(error),
                Err(error) => tracing::warn!(%error, "cannot delete the active segment; retention retries it"),
            }
        }
        Ok(deleted)
    }

    /// The files of the segments that were deleted since the last call.
    pub fn take_deleted_files(&mut self) -> DeletedFiles {
        std::mem::take(&mut self.deleted_files)
    }

    /// Deletes the oldest segments. Readers that have them open can continue.
    ///
    /// Needs no free space, so it works on a full disk. It is safe to interrupt: files are deleted oldest first, so a
    /// crash leaves a log that starts later. The epoch checkpoint keeps deleted epochs until the next epoch is
    /// stored; recovery ignores them. After an error, the remaining segments are below the log start, and the next
    /// retention run deletes them.
    pub(crate) fn delete_oldest_segments(&mut self, count: usize) -> Result<DeletedSegments, LogError> {
        if count == 0 {
            return Ok(DeletedSegments::default());
        }
        assert!(count < self.segments.len(), "cannot delete the active segment");
        self.shared.start.fetch_max(self.segments[count].base_offset, Ordering::AcqRel);
        self.trim_epochs();
        self.store_log_start(true)?;
        self.remove_oldest_segments(count)
    }

    /// Removes the oldest segments, which lie below a log start that is durable already.
    pub(super) fn remove_oldest_segments(&mut self, count: usize) -> Result<DeletedSegments, LogError> {
        self.shared.forget_damage(0..self.segments[count].base_offset);
        let mut deleted = DeletedSegments::default();
        let mut outcome = Ok(());
        for segment in &self.segments[..count] {
            if self.deleted_files.0.len() < MAX_DELETED_SEGMENTS {
                self.deleted_files.0.extend(self.disk.open(&segment.path, OpenMode::Read));
            }
            if let Some(file) = segment.active_file() {
                file.mark_expired();
            }
            outcome = remove_segment_files(&*self.disk, &self.dir, segment.base_offset);
            if outcome.is_err() {
                break;
            }
            segment.mark_deleted(&self.cache);
            deleted.count += 1;
            deleted.bytes += segment.size();
        }
        self.segments.drain(..deleted.count);
        self.shared.set_segments(&self.segments);
        let first = self.segments[0].base_offset;
        // The recovery point stays: a power loss can bring the segments back, with the parts that were not fsynced.
        self.unflushed_files.retain(|unflushed| unflushed.base_offset >= first);
        outcome?;
        // Keep the snapshot at the first segment: it covers all deleted batches. Older ones are unusable
        // (`reload_producers`).
        for old in self.snapshots.range(..first).copied().collect::<Vec<_>>() {
            remove_if_exists(&*self.disk, &FileKind::ProducerSnapshot.path(&self.dir, old))?;
            self.snapshots.remove(&old);
        }
        Ok(deleted)
    }

    /// Truncates the log so that it ends at or before `offset` (a follower's truncation by epoch). The batch that
    /// contains `offset` is removed completely. Leader epochs and producer state are truncated too. Returns the
    /// new log end offset.
    ///
    /// The caller must checkpoint [`recovery_point`](Self::recovery_point) before the next append.
    ///
    /// # Errors
    /// Fails if the log is already read-only, or on an I/O error. An error after the first change makes the log
    /// read-only, since memory and disk may differ.
    pub fn truncate_to(&mut self, offset: Offset, now_ms: Timestamp) -> Result<Offset, LogError> {
        self.check_writable()?;
        if offset >= self.end && self.epochs.entries().last().is_none_or(|last| last.start_offset < self.end) {
            return Ok(self.end);
        }
        // The rest of the shortened segment counts as synced afterwards.
        let shortened = self.segments.iter().rfind(|segment| segment.base_offset < offset);
        if let Some(segment) = shortened.filter(|_| offset < self.end) {
            self.check_kept_headers(segment, offset)?;
        }
        let file = shortened.filter(|_| offset < self.end).and_then(|segment| segment.active_file());
        let _pinned = file.as_ref().and_then(|file| file.handle());
        if let Some(file) = file.filter(|file| file.needs_read_back()) {
            self.shared.directory.run_sync(|| file.sync()).map_err(|error| error.0)?;
        }
        self.run_truncation(|log| log.truncate_segments(offset, now_ms))
    }

    /// Fails if known damage hides where `offset` lies in the segment. A truncation that failed halfway would take the log
    /// offline, although it can still be repaired, and may hold the only intact copy of other records.
    fn check_kept_headers(&self, segment: &Segment, offset: Offset) -> Result<(), ReadError> {
        let kept = segment.base_offset.max(self.local_start().0)..offset + 1;
        let Some(damage) = self.shared.damage.within(&kept).into_iter().next() else { return Ok(()) };
        let scan = || -> Result<(), ScanError> {
            let file = self.disk.open(&segment.path, OpenMode::Read)?;
            let mut scanner = BatchScanner::headers(&*file, 0, segment.size());
            while let Some(header) = scanner.peek()?.filter(|header| header.last_offset() < offset) {
                scanner.skip(&header);
            }
            Ok(())
        };
        scan().map_err(|_| ReadError::Damaged(Box::new(damage)))
    }

    pub(super) fn run_truncation<T>(
        &mut self,
        truncate: impl FnOnce(&mut Self) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        self.check_free_files(TRUNCATION_FILES)?;
        let outcome = self.with_truncation_marker(truncate)?;
        self.fail_on_error(outcome)
    }

    /// Runs `change` while the truncation marker exists, and returns its outcome. The marker stays if `change` fails,
    /// so that the next start performs the missing fsyncs.
    ///
    /// # Errors
    /// The outer error means that the marker could not be created, and that `change` has not run.
    pub(super) fn with_truncation_marker<T, E>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<Result<T, E>, DiskError> {
        mark_truncation(&*self.disk, &self.dir)?;
        let outcome = change(self);
        if outcome.is_ok() {
            unmark_truncation(&*self.disk, &self.dir);
        }
        Ok(outcome)
    }

    fn truncate_segments(&mut self, offset: Offset, now_ms: Timestamp) -> Result<Offset, LogError> {
        if offset >= self.end {
            self.truncate_epochs_from(self.end)?;
            return Ok(self.end);
        }
        self.truncations += 1;
        self.shared.guard.begin_truncation();
        // The batch that contains the offset is removed completely, and may contain the log start.
        let changes_seals = offset <= self.active().base_offset || self.local_start().0 > self.active().base_offset;
        if changes_seals {
            self.discard_seals()?;
        }
        if offset <= self.segments[0].base_offset {
            self.replace_all_segments(offset.max(0), now_ms)?;
        } else {
            self.truncate_within_segment(offset, now_ms)?;
        }
        self.recovery_point = self.recovery_point.min(self.end);
        self.first_dirty_offset = self.first_dirty_offset.min(self.end);
        self.shared.written_end.store(self.end, Ordering::Release);
        self.shared.end.store(self.end, Ordering::Release);
        self.shared.start.fetch_min(self.end, Ordering::AcqRel);
        self.shared.forget_damage(self.end..Offset::MAX);
        self.truncate_epochs_from(self.end)?;
        self.reload_producers(now_ms)?;
        if changes_seals {
            self.store_all_seals();
        }
        self.dir_version += 1;
        Ok(self.end)
    }

    /// Also removes an epoch that starts at `offset`: it was this replica's own, and has no records.
    fn truncate_epochs_from(&mut self, offset: Offset) -> Result<(), LogError> {
        if self.epochs.truncate_from_end(offset - 1) {
            self.epochs.store_unless_disk_full(&*self.disk, &self.dir)?;
        }
        Ok(())
    }

    fn fail_on_error<T>(&self, outcome: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &outcome {
            tracing::error!(
                %error, dir = %self.dir.display(),
                "log truncation failed; log is read-only until the broker restarts"
            );
            self.shared.directory.mark_failed();
            // An fsync may be what has failed.
            if let Err(error) = mark_failed_sync(&*self.disk, &self.dir) {
                tracing::error!(%error, dir = %self.dir.display(), "cannot mark the failed truncation for the next start");
            }
        }
        if outcome.is_ok() {
            self.shared.guard.end_truncation(self.end);
        }
        outcome
    }

    /// Deletes all records and restarts the log at `offset`, for a follower that ends below its leader's log
    /// start. Leader epochs and producer state are deleted too: the log does not know the batches up to `offset`,
    /// so it accepts any sequence number next (`ProducerStateManager.truncateFullyAndStartAt`).
    ///
    /// # Errors
    /// Fails if the log is already read-only, or on an I/O error. An error after the first change makes the log
    /// read-only, since memory and disk may differ.
    pub fn truncate_fully(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        self.check_writable()?;
        self.note_deleted_below(offset)?;
        if self.settings.is_tiered {
            // After a crash, recovery would take the old epochs for the epochs of the remote records.
            return self.restart_with(offset, None, &LeaderEpochs::default(), now_ms);
        }
        self.run_truncation(|log| log.truncate_all(offset, now_ms))
    }

    fn truncate_all(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        self.begin_restart()?;
        self.start_empty_at(offset, now_ms)?;
        self.truncate_epochs_from(0)?;
        self.reload_producers(now_ms)
    }

    /// Lets a log without records start and end at `offset`. It keeps its leader epochs.
    pub(crate) fn move_empty_log(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        assert_eq!(self.local_start().0, self.end, "the log has no records");
        self.run_truncation(|log| {
            log.begin_restart()?;
            log.start_empty_at(offset, now_ms)?;
            log.reload_producers(now_ms)
        })
    }

    /// Makes reads fail, and deletes the files that would be wrong for an empty log.
    pub(super) fn begin_restart(&mut self) -> Result<(), LogError> {
        self.truncations += 1;
        self.shared.guard.begin_truncation();
        self.discard_seals()?;
        // Delete snapshots first: after a crash, recovery would use them for the empty log.
        for snapshot in std::mem::take(&mut self.snapshots) {
            remove_if_exists(&*self.disk, &FileKind::ProducerSnapshot.path(&self.dir, snapshot))?;
        }
        Ok(())
    }

    /// Replaces all segments with an empty one at `offset`, after [`Self::begin_restart`].
    pub(super) fn start_empty_at(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        self.replace_all_segments(offset, now_ms)?;
        self.recovery_point = offset;
        // Any other value would mean that a pass has run, and that the log may have gaps.
        self.first_dirty_offset = 0;
        self.shared.written_end.store(offset, Ordering::Release);
        self.shared.end.store(offset, Ordering::Release);
        self.shared.start.store(offset, Ordering::Release);
        self.dir_version += 1;
        Ok(())
    }

    /// The directory always has a segment, and the log only a prefix of its records: after a crash at any point the next
    /// start must not take the log for missing.
    fn replace_all_segments(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        let first = self.segments[0].base_offset;
        for segment in self.segments.drain(..).rev() {
            segment.mark_deleted(&self.cache);
            if segment.base_offset > first {
                remove_segment_files(&*self.disk, &self.dir, segment.base_offset)?;
            }
        }
        let [first_path, path] = [first, offset].map(|base| FileKind::Log.path(&self.dir, base));
        self.shorten_file(&first_path, 0, first)?;
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::AbortedIndex] {
            remove_if_exists(&*self.disk, &kind.path(&self.dir, first))?;
        }
        if first != offset {
            self.disk.rename(&first_path, &path)?;
        }
        let file = self.disk.open(&path, OpenMode::ReadWrite)?;
        self.shared.forget_damage(0..Offset::MAX);
        self.disk.sync_dir(&self.dir)?;
        let file = self.adopt_file(&file, offset, BatchEnd { position: 0, next_offset: offset });
        let parts = ActiveParts { file: file.clone(), builder: IndexBuilder::new(offset) };
        let id = self.cache.next_id();
        self.segments.push(Arc::new(Segment::active(&self.dir, offset, 0, id, now_ms, -1, parts)));
        self.shared.set_segments(&self.segments);
        self.active_file = file;
        self.active_first_timestamp = None;
        self.unflushed_files.clear();
        self.end = offset;
        Ok(())
    }

    fn truncate_within_segment(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        // Without the segment that starts at `offset`, the log would end before the missing records and count as intact.
        let follows_damage = !self.shared.damage.within(&(offset - 1..offset)).is_empty();
        let highest_kept_base = if follows_damage { offset } else { offset - 1 };
        while self.active().base_offset > highest_kept_base {
            let segment = self.segments.pop().expect("the first segment starts below the new end");
            segment.mark_deleted(&self.cache);
            remove_segment_files(&*self.disk, &self.dir, segment.base_offset)?;
        }
        let last = self.segments.pop().expect("the first segment starts below the new end");
        last.mark_deleted(&self.cache);
        let base = last.base_offset;
        // A segment that is emptied is not read, because it may be damaged too.
        let (file, old_size, mut aborted) = if base == offset {
            (self.disk.open(&last.path, OpenMode::Create)?, 0, Vec::new())
        } else {
            let file = self.disk.open(&last.path, OpenMode::ReadWrite)?;
            (file, last.size(), last.with_aborted_transactions(&*self.disk, &self.cache, <[_]>::to_vec)?)
        };
        // The index files have positions beyond the new end. They are written again when the segment is sealed.
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::AbortedIndex] {
            remove_if_exists(&*self.disk, &kind.path(&self.dir, base))?;
        }
        let mut builder = IndexBuilder::new(base);
        let mut scanner = BatchScanner::headers(&*file, 0, old_size);
        let mut order = BatchOrder::unbounded(base, old_size);
        let mut first_timestamp = None;
        // Verifying all batches would slow each failover down. The index in memory vouches for those before its last kept entry.
        let known = last.with_active(|parts| parts.builder.indexes.clone()).unwrap_or_default();
        let verify_from = u64::from(known.position_before(offset));
        let mut keep_batches = || -> Result<(), ScanError> {
            while let Some(header) = scanner.peek()?.filter(|header| header.last_offset() < offset) {
                // With a corrupt base offset the log would get a wrong end, or the next recovery would truncate it here.
                scanner.peek_in_order(&order)?;
                if !SegmentIndexes::fits(base, header.last_offset()) {
                    return Err(offsets_error(&header).into());
                }
                first_timestamp.get_or_insert(header.max_timestamp);
                let mut indexed = header;
                if scanner.position() >= verify_from || known.contradicts_timestamp(&header) {
                    indexed.max_timestamp = scanner.verified_timestamp(&header)?;
                }
                builder.add(&indexed, scanner.position() as u32, self.settings.index_interval_bytes);
                order.skip(&header);
                scanner.skip(&header);
            }
            Ok(())
        };
        keep_batches().map_err(|error| last.damaged(scanner.position(), error))?;
        // Below `offset` after a gap, and before a batch whose offset is too high.
        let end = order.next_offset;
        aborted.retain(|aborted| aborted.last_offset < end);
        if self.planted.has(PlantedBug::AbortedIndexTruncated) {
            aborted.clear();
        }
        let size = scanner.position();
        let file = self.shorten_file(&last.path, size, end)?;
        self.disk.sync_dir(&self.dir)?;
        builder.indexes.aborted = aborted;
        let max = builder.max.timestamp;
        let file = self.adopt_file(&file, base, BatchEnd { position: size, next_offset: end });
        let parts = ActiveParts { file: file.clone(), builder };
        let id = self.cache.next_id();
        self.segments.push(Arc::new(Segment::active(&self.dir, base, size, id, now_ms, max, parts)));
        self.shared.set_segments(&self.segments);
        self.active_file = file;
        self.active_first_timestamp = first_timestamp;
        self.unflushed_files.retain(|unflushed| unflushed.base_offset < base);
        self.end = end;
        Ok(())
    }

    /// Rebuilds producer state from the newest valid snapshot and the batches after it. Snapshots below the first
    /// segment are ignored: they lack deleted batches, so valid sequence numbers would be rejected
    /// (`ProducerStateManager.truncateAndReload`). A producer without state may continue with any sequence number.
    pub(super) fn reload_producers(&mut self, now_ms: Timestamp) -> Result<(), LogError> {
        for stale in self.snapshots.range(self.end + 1..).copied().collect::<Vec<_>>() {
            remove_if_exists(&*self.disk, &FileKind::ProducerSnapshot.path(&self.dir, stale))?;
            self.snapshots.remove(&stale);
        }
        let mut replay = ProducerReplay::without_snapshot(self.segments[0].base_offset);
        for offset in self.snapshots.range(self.segments[0].base_offset..).rev() {
            if let Some(producers) = read_producer_snapshot(&*self.disk, &self.dir, *offset)? {
                replay = ProducerReplay::new(producers, *offset);
                break;
            }
        }
        replay.set_times(now_ms, now_ms);
        let (from, known_from) = (replay.from, replay.known_from);
        let first = self.segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
        for (at, segment) in self.segments.iter().enumerate().skip(first) {
            let (file, position) = segment.look_up_before(&*self.disk, &self.cache, from)?;
            let end_offset = self.segments.get(at + 1).map_or(self.end, |next| next.base_offset);
            let order = BatchOrder { next_offset: segment.base_offset, size: segment.size(), end_offset };
            let mut scanner = BatchScanner::headers(&*file, 0, order.size);
            let mut apply = |scanner: &mut BatchScanner<'_>, header: &BatchHeader, _| {
                if header.base_offset >= from {
                    replay.apply(header, scanner.verified_control(header, end_offset)?);
                }
                Ok(())
            };
            let mut replayed = visit_batches(&mut scanner, order, &mut apply);
            if matches!(replayed, Err(ScanError::Batch(_))) && scanner.position() < position {
                // The snapshot covers the corrupt batch.
                scanner.seek(position);
                replayed = visit_batches(&mut scanner, order, &mut apply);
            }
            replayed.map_err(|error| segment.damaged(scanner.position(), error))?;
        }
        let producers = confirm_transactions(replay, &self.segments, (&*self.disk, &self.cache), self.planted)?;
        let before = std::mem::replace(&mut self.producers, producers);
        self.producers_known_from = known_from;
        self.producers.keep_ended(&before, self.end);
        self.producers.expire(now_ms, self.settings.idle_producer_ms());
        Ok(())
    }
}
