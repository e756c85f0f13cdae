// SPDX-License-Identifier: Apache-2.0
//! Appends batches, as leader and as follower, and rolls segments. Must not depend on readers or on when flushes run.

use crate::aborted::AbortedTransaction;
use crate::active_file::BatchEnd;
use crate::error::{AppendError, LogError};
use crate::file_names::FileKind;
use crate::flush::FileToSync;
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::log::{Log, UnflushedFile};
use crate::partition_files::{remove_indexes, write_aborted_index, write_indexes, write_producer_snapshot};
use crate::planted::{Planted, PlantedBug};
use crate::producers::ReplacedProducer;
use crate::scan::control_record;
use crate::seals::SegmentSeal;
use crate::segment::{ActiveParts, Segment};
use crate::volume_reserve::{BLOCK_BYTES, Space, appended_bytes};
use bytes::Bytes;
use odradek_disk::{DiskError, DiskFile, OpenMode};
use odradek_model::{LeaderEpoch, Offset, PARTITION_EPOCH_JUMP, Timestamp, TimestampType};
use odradek_records::{BatchHeader, BatchOrigin, Batches, ControlRecord, HEADER_BYTES, ValidatedBatch};
use smallvec::SmallVec;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// With this many files of unflushed segments, a roll flushes first. A roll adds at most five, so the writer waits for
/// the disk only if the background flush is four segments behind, and a log has at most 20 such files.
const MAX_UNFLUSHED_FILES: usize = 16;

/// Result of an append (`LogAppendInfo` in Kafka).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogAppendInfo {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The timestamp set by the broker, with `LogAppendTime`.
    pub log_append_time_ms: Option<Timestamp>,
    /// Whether the batch is a duplicate of an earlier one. Nothing was written then.
    pub duplicate: bool,
    /// Whether this is a transactional duplicate whose checksum differs from the original's, or whose original's checksum is
    /// unknown. Some clients give a retry new timestamps, so only the caller can decide whether to acknowledge it.
    pub may_differ_from_original: bool,
    /// Whether new timestamps do not explain that difference, so that the duplicate may contain other records.
    pub may_have_other_records: bool,
    /// Log start offset.
    pub log_start_offset: Offset,
}

impl LogAppendInfo {
    /// The offset after the last record.
    pub fn next_offset(&self) -> Offset {
        self.last_offset + 1
    }
}

/// The results of [`Log::append_all`].
pub type AppendResults = SmallVec<Result<LogAppendInfo, AppendError>, 1>;

/// Successive batches that are written to the active segment with one call. A single one needs no allocation.
#[derive(Debug, Default)]
struct WriteGroup {
    headers: SmallVec<BatchHeader, 1>,
    /// Size of the batches.
    bytes: u64,
    /// As leader: header and records of each batch.
    batches: SmallVec<([u8; HEADER_BYTES], Bytes), 1>,
    /// As leader: the producer state that the batches have replaced, in their order.
    replaced_producers: SmallVec<ReplacedProducer, 1>,
    /// As leader: the transactions that the batches abort.
    aborted: Vec<AbortedTransaction>,
    /// As follower: the control records of the batches.
    controls: SmallVec<Option<ControlRecord>, 1>,
}

impl WriteGroup {
    fn push(&mut self, header: BatchHeader) {
        self.bytes += header.size_bytes() as u64;
        self.headers.push(header);
    }

    /// The offset after the last batch.
    fn next_offset(&self) -> Option<Offset> {
        self.headers.last().map(BatchHeader::next_offset)
    }
}

impl Log {
    /// Appends one batch as leader; see [`append_all`](Self::append_all).
    ///
    /// # Errors
    /// Fails if the batch conflicts with its producer's sequence number, epoch or transaction, if the log is read-only,
    /// or on an I/O error. The batch is then not in the log.
    pub fn append(
        &mut self,
        batch: ValidatedBatch,
        leader_epoch: LeaderEpoch,
        now_ms: Timestamp,
    ) -> Result<LogAppendInfo, AppendError> {
        self.append_all([(batch, now_ms)], leader_epoch).pop().expect("the first batch always has a result")
    }

    /// Appends batches as leader: assigns offsets, leader epoch and (with `LogAppendTime`) the timestamp, and writes
    /// all that belong to one segment with one call. Each batch comes with the time of its request. A duplicate of an
    /// earlier batch gets that batch's offsets and is not written.
    ///
    /// The results have the order of the batches. An I/O error is the last result: that batch and all after it are
    /// not in the log, also those of which the producer's next batch depends.
    ///
    /// The batches are durable after a flush. A new leader epoch is stored first, see
    /// [`assign_epoch`](Self::assign_epoch).
    pub fn append_all(
        &mut self,
        batches: impl IntoIterator<Item = (ValidatedBatch, Timestamp)>,
        leader_epoch: LeaderEpoch,
    ) -> AppendResults {
        let mut results = AppendResults::new();
        let mut group = WriteGroup::default();
        let appended = self.prepare_append(leader_epoch).and_then(|()| {
            let mut last_ms = 0;
            for (batch, now_ms) in batches {
                match self.append_to_group(&mut group, batch, leader_epoch, now_ms) {
                    Err(error @ (AppendError::Disk(_) | AppendError::Failed { .. })) => return Err(error),
                    result => results.push(result),
                }
                last_ms = now_ms;
            }
            self.write_group(&mut group, last_ms)
        });
        if let Err(error) = appended {
            // Batches in the group have got their offsets, but are not written.
            self.producers.restore(group.replaced_producers.into_vec(), self.end);
            let is_written = |result: &Result<LogAppendInfo, AppendError>| {
                result.as_ref().map_or(true, |appended| appended.last_offset < self.end)
            };
            let written = results.iter().take_while(|result| is_written(result)).count();
            results.truncate(written);
            results.push(Err(error));
        }
        results
    }

    fn prepare_append(&mut self, leader_epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.check_writable().map_err(append_error)?;
        if self.epochs.latest().is_none_or(|latest| leader_epoch > latest) {
            self.assign_epoch(leader_epoch, self.end).map_err(append_error)?;
        }
        Ok(())
    }

    /// A restore raises the leader epoch by more than [`PARTITION_EPOCH_JUMP`], so the epochs show which batches are inherited
    /// (docs/protocol/backup.md, "Producers that are still running").
    fn restarts_inherited_sequence(
        &self,
        batch: &ValidatedBatch,
        leader_epoch: LeaderEpoch,
    ) -> Result<bool, AppendError> {
        let jumps = leader_epoch / PARTITION_EPOCH_JUMP;
        if jumps == 0 || self.planted.has(PlantedBug::InheritedBatchesHaveDuplicates) {
            return Ok(false);
        }
        let is_inherited = |offset| self.epochs.epoch_at(offset).unwrap_or(0) / PARTITION_EPOCH_JUMP < jumps;
        self.producers.restarts_inherited_sequence(batch, is_inherited)
    }

    /// Checks the batch and adds it to the group. Writes the group first if the batch needs a new segment.
    fn append_to_group(
        &mut self,
        group: &mut WriteGroup,
        mut batch: ValidatedBatch,
        leader_epoch: LeaderEpoch,
        now_ms: Timestamp,
    ) -> Result<LogAppendInfo, AppendError> {
        let log_append_time = self.settings.timestamp_type == TimestampType::LogAppendTime;
        if !self.may_follow_gap(&batch)
            && !self.restarts_inherited_sequence(&batch, leader_epoch)?
            && let Some(duplicate) = self.producers.check(batch.origin(), batch.header(), self.planted)?
        {
            let may_differ_from_original = batch.header().is_transactional() && !duplicate.is_repeated_by(&batch);
            return Ok(LogAppendInfo {
                base_offset: duplicate.first_offset(),
                last_offset: duplicate.last_offset,
                log_append_time_ms: log_append_time.then_some(duplicate.timestamp),
                duplicate: true,
                may_differ_from_original,
                may_have_other_records: may_differ_from_original && !duplicate.has_records_of(&batch),
                log_start_offset: self.local_start().0,
            });
        }
        let log_append_time_ms = log_append_time.then_some(now_ms);
        batch.assign(group.next_offset().unwrap_or(self.end), leader_epoch, log_append_time_ms);
        let header = *batch.header();
        if (self.is_full(&header, group) || self.is_old(&header, group, now_ms)) && !self.postpones_roll(&header, group)
        {
            self.write_group(group, now_ms)?;
            self.roll_for(&header, now_ms)?;
        }
        let control = match batch.origin() {
            BatchOrigin::Marker(marker) => Some(marker.record()),
            BatchOrigin::Client(_) | BatchOrigin::Coordinator => None,
        };
        let (replaced, aborted) = self.producers.replace(&header, control, append_time(&header, now_ms, self.planted));
        if let Some(replaced) = replaced {
            group.replaced_producers.push(replaced);
        }
        group.aborted.extend(aborted);
        group.push(header);
        group.batches.push((header.to_prefix(), batch.payload().clone()));
        Ok(LogAppendInfo {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            log_append_time_ms,
            duplicate: false,
            may_differ_from_original: false,
            may_have_other_records: false,
            log_start_offset: self.local_start().0,
        })
    }

    /// Writes the batches of the group and empties it.
    fn write_group(&mut self, group: &mut WriteGroup, now_ms: Timestamp) -> Result<(), AppendError> {
        match &group.batches[..] {
            [] => return Ok(()),
            [(prefix, payload)] => self.write(&group.headers, &[prefix, payload], now_ms)?,
            batches => {
                let pieces: Vec<&[u8]> = batches.iter().flat_map(|(prefix, payload)| [&prefix[..], payload]).collect();
                self.write(&group.headers, &pieces, now_ms)?;
            }
        }
        self.index_aborted(std::mem::take(&mut group.aborted));
        *group = WriteGroup::default();
        Ok(())
    }

    /// Appends batches fetched from a leader, byte for byte, with one call for each segment. Verifies checksums, and
    /// updates producer state and leader epochs without validating them. Offsets may have gaps (compaction), but never
    /// go back. An incomplete last batch is ignored. `segment.ms` causes at most one roll, as in Kafka. Returns the new log
    /// end offset.
    ///
    /// # Errors
    /// Fails if a batch is corrupt or starts below the log end offset, if the log is read-only, or on an I/O error.
    /// Batches before an invalid one are in the log; see [`log_end_offset`](Self::log_end_offset).
    pub fn append_replicated(&mut self, bytes: &[u8], now_ms: Timestamp) -> Result<Offset, AppendError> {
        let appended = self.append_verified(bytes, now_ms);
        // The epoch of a batch after a gap was assigned before the write that failed. The next leader may not have it.
        if appended.is_err() && self.epochs.truncate_from_end(self.end) {
            self.epochs.mark_file_stale();
        }
        appended
    }

    fn append_verified(&mut self, bytes: &[u8], now_ms: Timestamp) -> Result<Offset, AppendError> {
        self.check_writable().map_err(append_error)?;
        let mut group = WriteGroup::default();
        let mut left = bytes;
        let mut invalid = None;
        let mut has_rolled = false;
        for batch in Batches::new(bytes) {
            let end = group.next_offset().unwrap_or(self.end);
            let verified = batch.and_then(|batch| {
                batch.verify()?;
                Ok((batch.header, control_record(&batch)?))
            });
            let (header, control) = match verified {
                Ok((header, control)) if header.base_offset >= end => (header, control),
                Ok((header, _)) => {
                    invalid = Some(AppendError::UnexpectedAppendOffset { found: header.base_offset, end });
                    break;
                }
                Err(odradek_records::BatchError::Incomplete { .. }) => break,
                Err(error) => {
                    invalid = Some(error.into());
                    break;
                }
            };
            let epoch = header.partition_leader_epoch;
            let is_new_epoch = epoch >= 0 && self.epochs.latest().is_none_or(|latest| epoch > latest);
            // Compaction merges segments, so each batch of a response may be `segment.ms` after the previous one.
            let rolls = self.is_full(&header, &group) || !has_rolled && self.is_old(&header, &group, now_ms);
            let rolls = rolls && !self.postpones_roll(&header, &group);
            has_rolled |= rolls;
            if is_new_epoch || rolls {
                self.write_replicated(&mut group, &mut left, now_ms)?;
            }
            if is_new_epoch {
                // The oldest epoch starts with the log, also if compaction has deleted its first batches.
                let is_oldest = self.epochs.latest().is_none();
                let start = if is_oldest { self.local_start().0 } else { header.base_offset };
                self.epochs.assign_before_append(epoch, start);
            }
            if rolls {
                self.roll_for(&header, now_ms)?;
            }
            group.push(header);
            group.controls.push(control);
        }
        self.write_replicated(&mut group, &mut left, now_ms)?;
        invalid.map_or(Ok(self.end), Err)
    }

    /// Writes the batches of the group, which are the first in `left`, and empties it.
    fn write_replicated(
        &mut self,
        group: &mut WriteGroup,
        left: &mut &[u8],
        now_ms: Timestamp,
    ) -> Result<(), AppendError> {
        let WriteGroup { headers, bytes, controls, .. } = std::mem::take(group);
        if !headers.is_empty() {
            let (batches, rest) = left.split_at(bytes as usize);
            self.write(&headers, &[batches], now_ms)?;
            let batches = headers.iter().zip(controls);
            let update =
                |(header, control)| self.producers.update(header, control, append_time(header, now_ms, self.planted));
            let aborted = batches.filter_map(update).collect();
            self.index_aborted(aborted);
            *left = rest;
        }
        Ok(())
    }

    /// Writes successive batches to the active segment with one call.
    fn write(&mut self, headers: &[BatchHeader], pieces: &[&[u8]], now_ms: Timestamp) -> Result<(), AppendError> {
        let (first, last) = (headers.first().expect("there is a batch"), headers.last().expect("there is a batch"));
        assert!(first.base_offset >= self.end, "offsets never go back");
        let active = self.segments.last().expect("a log always has an active segment");
        let bytes: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        // First, or refused appends to many new logs would fill the reserve with the files of their epochs.
        self.shared.check_space_and_inodes(&active.path, self.space_to_append(active.size(), bytes))?;
        if self.epochs.needs_store() {
            self.dir_version += 1;
            self.epochs.store(&*self.disk, &self.dir).inspect_err(|error| self.reader().suspect_file(error))?;
        }
        let position = active.size();
        let file = self.active_file.open_for_append().inspect_err(|error| self.reader().suspect_file(error))?;
        if let Err(error) = file.write_pieces_at(pieces, position) {
            return Err(self.undo_write(&*file, position, error));
        }
        let interval = self.settings.index_interval_bytes;
        let mut end = position;
        let max = active
            .with_active(|parts| {
                for header in headers {
                    parts.builder.add(header, end as u32, interval);
                    end += header.size_bytes() as u64;
                }
                parts.builder.max.timestamp
            })
            .expect("the last segment is active");
        self.active_first_timestamp.get_or_insert(first.max_timestamp);
        self.end = last.next_offset();
        self.active_file.record_write(BatchEnd { position: end, next_offset: self.end });
        self.shared.written_end.store(self.end, Ordering::Release);
        active.publish(end, max, now_ms);
        self.shared.end.store(self.end, Ordering::Release);
        Ok(())
    }

    /// The space for an append of `bytes` to a segment of `size` bytes, with the first file of the leader epochs.
    fn space_to_append(&self, size: u64, bytes: u64) -> Space {
        let epoch_bytes = self.epochs.bytes_to_allocate();
        Space { bytes: appended_bytes(size, bytes) + epoch_bytes, inodes: u64::from(epoch_bytes > 0) }
    }

    /// An upper bound of the space that a roll or a clean shutdown needs for the indexes of the active segment and a
    /// producer snapshot. The shutdown also writes a checksum, and a roll creates a segment.
    pub(crate) fn space_to_seal(&self) -> Space {
        let measure =
            |parts: &mut ActiveParts| (parts.builder.indexes.file_bytes(), !parts.builder.indexes.aborted.is_empty());
        let (index_bytes, has_aborted) = self.active().with_active(measure).expect("the last segment is active");
        let inodes = 4 + u64::from(has_aborted);
        Space { bytes: index_bytes + self.producers.snapshot_bytes() + inodes * BLOCK_BYTES, inodes }
    }

    /// Adds transactions whose abort marker was written to the active segment.
    fn index_aborted(&self, aborted: Vec<AbortedTransaction>) {
        if !aborted.is_empty() {
            self.active().with_active(|parts| parts.builder.indexes.aborted.extend(aborted));
        }
    }

    /// Truncates a partly written batch. If that fails, the log becomes read-only.
    fn undo_write(&mut self, file: &dyn DiskFile, position: u64, error: DiskError) -> AppendError {
        // The next flush has to make the truncation durable, even without new records.
        self.dir_version += 1;
        if let Err(undo) = file.truncate(position) {
            tracing::error!(
                error = %undo, dir = %self.dir.display(),
                "cannot truncate a failed append; log is read-only until the broker restarts"
            );
            self.shared.directory.mark_failed();
        }
        AppendError::Disk(error)
    }

    /// Starts a segment for the batch. It starts at the log end offset even if compaction on the leader left a gap:
    /// recovery takes a gap between segments for lost records. Only a batch beyond the 32-bit offset range of a segment
    /// starts it later.
    fn roll_for(&mut self, header: &BatchHeader, now_ms: Timestamp) -> Result<(), AppendError> {
        // With the batch and a first file of seals, so that a rejected append leaves no new files.
        let (seal, append) = (self.space_to_seal(), self.space_to_append(0, header.size_bytes() as u64));
        let needed = Space { bytes: seal.bytes + append.bytes + BLOCK_BYTES, inodes: seal.inodes + append.inodes + 1 };
        self.shared.check_space_and_inodes(&self.dir, needed)?;
        let fits = SegmentIndexes::fits(self.end, header.last_offset());
        let rolled = self.roll(if fits { self.end } else { header.base_offset }, now_ms);
        if let Err(LogError::Disk(error)) = &rolled {
            self.reader().suspect_file(error);
        }
        rolled.map_err(append_error)
    }

    /// Whether the batch does not fit into the active segment (`LogSegment.shouldRoll` in Kafka): the segment or an index is
    /// full, or the offset is too large. `group` is to be written before the batch.
    fn is_full(&self, header: &BatchHeader, group: &WriteGroup) -> bool {
        let active = self.active();
        let size = active.size() + group.bytes;
        let index_full = || {
            active
                .with_active(|parts| parts.builder.indexes.is_full(self.settings.segment_index_bytes))
                .unwrap_or(false)
        };
        !SegmentIndexes::fits(active.base_offset, header.last_offset())
            || size > 0 && (size + header.size_bytes() as u64 > u64::from(self.settings.segment_bytes) || index_full())
    }

    /// Whether the active segment would be older than `segment.ms` with the batch. Its age is the difference of its
    /// timestamps, or the time since its creation if it has none.
    fn is_old(&self, header: &BatchHeader, group: &WriteGroup, now_ms: Timestamp) -> bool {
        let active = self.active();
        let first_timestamp = self.active_first_timestamp.or(group.headers.first().map(|first| first.max_timestamp));
        let age_ms = match first_timestamp {
            Some(first) if first >= 0 => header.max_timestamp.saturating_sub(first),
            _ => now_ms.saturating_sub(active.created_ms),
        };
        active.size() + group.bytes > 0 && age_ms > self.settings.segment_ms - self.jitter_ms(active.base_offset)
    }

    /// Whether the batch goes into the active segment although a roll is due, because of [`crate::SmallSegments`].
    fn postpones_roll(&self, header: &BatchHeader, group: &WriteGroup) -> bool {
        let bytes = self.active().size() + group.bytes + header.size_bytes() as u64;
        SegmentIndexes::fits(self.active().base_offset, header.last_offset())
            && self.shared.segment_charge.get().is_some_and(|charge| charge.postpones_roll(&self.dir, bytes))
    }

    /// The time by which a segment is rolled before `segment.ms`: below `segment.jitter.ms`, and different for each log
    /// and segment. Kafka draws a random number.
    fn jitter_ms(&self, base_offset: Offset) -> i64 {
        let limit = self.settings.segment_jitter_ms.min(self.settings.segment_ms);
        if limit <= 0 {
            return 0;
        }
        let mut hasher = DefaultHasher::new();
        (&self.dir, base_offset).hash(&mut hasher);
        (hasher.finish() % limit as u64) as i64
    }

    /// Seals the active segment and creates one at `base_offset` (the log end offset, or higher on a follower
    /// after a gap). The next flush syncs the sealed files; see
    /// [`has_unflushed_segments`](Self::has_unflushed_segments).
    pub(crate) fn roll(&mut self, base_offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        self.check_writable()?;
        let must_flush = self.unflushed_files.len() >= MAX_UNFLUSHED_FILES;
        let must_flush = must_flush && !self.planted.has(PlantedBug::UnflushedFilesUnbounded);
        if must_flush {
            self.flush().map_err(|error| LogError::Disk(error.0))?;
        }
        let path = FileKind::Log.path(&self.dir, base_offset);
        if self.planted.has(PlantedBug::FailedRollLeavesSegment) {
            self.disk.open(&path, OpenMode::Create)?;
        }
        self.dir_version += 1;
        // The files of the last clean shutdown change, also if the roll fails.
        self.closed_end = None;
        let sealed = self.active().clone();
        // Readers use the in-memory indexes until both files are complete; they would load and cache old or
        // partial files.
        let indexes = sealed.with_active(|parts| parts.builder.clone().seal()).expect("the last segment is active");
        let mut files = Vec::new();
        let aborted = write_aborted_index(&*self.disk, &self.dir, sealed.base_offset, &indexes)?;
        files.extend(aborted.map(|file| (FileKind::AbortedIndex, file)));
        match write_indexes(&*self.disk, &self.dir, sealed.base_offset, &indexes) {
            Ok([offsets, times]) => files.extend([(FileKind::OffsetIndex, offsets), (FileKind::TimeIndex, times)]),
            // The log continues: indexes can be rebuilt from the batches.
            Err(error) => {
                tracing::warn!(
                    %error, dir = %self.dir.display(),
                    "failed to write segment indexes; readers will rebuild them"
                );
                remove_indexes(&*self.disk, &self.dir, sealed.base_offset)?;
            }
        }
        // The last step that can fail. After an earlier error, smaller batches go into the active segment, beyond
        // `base_offset`.
        let file = self.disk.open(&path, OpenMode::Create)?;
        let seal = SegmentSeal::of(sealed.base_offset, base_offset, sealed.size(), &indexes);
        sealed.seal(seal, !indexes.aborted.is_empty());
        let (base, dir_version) = (sealed.base_offset, self.dir_version);
        let batches = FileToSync::Segment(Arc::clone(&self.active_file));
        self.unflushed_files.push(UnflushedFile { base_offset: base, dir_version, file: batches });
        for (kind, file) in files {
            if self.planted.has(PlantedBug::UnflushedFilesUnbounded) {
                let file = FileToSync::Open { file, _permit: None };
                self.unflushed_files.push(UnflushedFile { base_offset: base, dir_version, file });
                continue;
            }
            let file = FileToSync::new(file, kind.path(&self.dir, base), &self.cache);
            self.unflushed_files.push(UnflushedFile { base_offset: base, dir_version, file });
        }
        self.try_write_snapshot();
        let file = self.adopt_file(&file, base_offset, BatchEnd { position: 0, next_offset: base_offset });
        let parts = ActiveParts { file: file.clone(), builder: IndexBuilder::new(base_offset) };
        let id = self.cache.next_id();
        self.segments.push(Arc::new(Segment::active(&self.dir, base_offset, 0, id, now_ms, -1, parts)));
        self.active_file = file;
        self.active_first_timestamp = None;
        self.shared.set_segments(&self.segments);
        self.store_seal(&seal);
        Ok(())
    }

    /// Writes a producer state snapshot at the log end offset. Returns `None` if it already exists, or if it would hide
    /// from the next start that the state is incomplete.
    pub(crate) fn write_snapshot(&mut self) -> Result<Option<Arc<dyn DiskFile>>, LogError> {
        if self.snapshots.contains(&self.end) || self.lacks_remote_producers() {
            return Ok(None);
        }
        let file = write_producer_snapshot(&*self.disk, &self.dir, self.end, &self.producers)?;
        self.snapshots.insert(self.end);
        self.producers_known_from = 0;
        self.dir_version += 1;
        Ok(Some(file))
    }

    /// Like [`write_snapshot`](Self::write_snapshot), but only logs errors: producer state can be rebuilt from the
    /// batches. The next flush syncs the file.
    pub(crate) fn try_write_snapshot(&mut self) {
        match self.write_snapshot() {
            Ok(Some(file)) => {
                let (base_offset, dir_version) = (self.active().base_offset, self.dir_version);
                let file = FileToSync::new(file, FileKind::ProducerSnapshot.path(&self.dir, self.end), &self.cache);
                self.unflushed_files.push(UnflushedFile { base_offset, dir_version, file });
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(
                    %error, dir = %self.dir.display(),
                    "failed to write producer state snapshot; recovery will replay batches"
                );
            }
        }
    }
}

/// The time from which the producer of a batch counts as idle.
fn append_time(header: &BatchHeader, now_ms: Timestamp, planted: Planted) -> Timestamp {
    if planted.has(PlantedBug::ProducersExpireByTimestamp) {
        return header.max_timestamp;
    }
    now_ms
}

pub(super) fn append_error(error: LogError) -> AppendError {
    match error {
        LogError::Disk(error) => AppendError::Disk(error),
        LogError::Failed { dir } => AppendError::Failed { dir },
        LogError::TopicIdMismatch { .. }
        | LogError::UnknownProducerState { .. }
        | LogError::OffsetOutOfRange { .. }
        | LogError::Read(_) => {
            unreachable!("an append cannot return {error}")
        }
    }
}
