// SPDX-License-Identifier: Apache-2.0
//! Reads a log concurrently with its writer, using a snapshot of the segment list.
//!
//! Rolls and retention replace the list, and never change a file that a reader has open. A read that runs at the same
//! time as a truncation fails. This module must not depend on the high watermark: callers pass an end offset instead.

use crate::aborted::AbortedTransaction;
use crate::batch_order::BatchOrder;
use crate::cache::SegmentCache;
use crate::damaged_ranges::{DamagedRange, DamagedRanges};
use crate::directory::LogDirectory;
use crate::disk_access::{DiskAccess, ReadOnlyFile};
use crate::error::ReadError;
use crate::index::SegmentIndexes;
use crate::planted::PlantedBug;
use crate::read_guard::ReadGuard;
use crate::scan::ScanError;
use crate::segment::{ActiveParts, Segment};
use crate::small_segments::SegmentCharge;
use crate::volume_reserve::{Space, VolumeReserve};
use bytes::Bytes;
use odradek_disk::{Disk, DiskError, DiskErrorKind, DiskFile};
use odradek_model::{LocalStart, Offset, Timestamp};
use odradek_records::{Batch, BatchError, BatchHeader, HEADER_BYTES};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

/// Size of the log's tail that is assumed to be in the page cache. The kernel evicts the newest pages last; 8 MiB
/// for each of a few busy partitions fit into the smallest supported broker (256 MiB).
pub const HOT_BYTES: u64 = 8 << 20;

/// State that the writer shares with all readers.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) cache: Arc<SegmentCache>,
    pub(crate) directory: Arc<LogDirectory>,
    pub(crate) reserve: Option<Arc<VolumeReserve>>,
    pub(crate) segments: Mutex<Arc<[Arc<Segment>]>>,
    /// See [`Log::charge_segments_to`](crate::Log::charge_segments_to).
    pub(crate) segment_charge: OnceLock<SegmentCharge>,
    pub(crate) start: AtomicI64,
    pub(crate) end: AtomicI64,
    /// The log end, but an append sets it before the size of the segment, and `end` after it.
    pub(crate) written_end: AtomicI64,
    /// See [`LogReader::removal_offset`].
    pub(crate) removal_offset: AtomicI64,
    /// See [`LogReader::compacted_end`].
    pub(crate) compacted_end: AtomicI64,
    pub(crate) guard: ReadGuard,
    pub(crate) damage: DamagedRanges,
    /// See [`LogReader::set_remote_offsets`].
    pub(crate) remote_offsets: Mutex<Option<Range<Offset>>>,
    /// See [`LogReader::set_tiered_generation`].
    pub(crate) tiered_generation: AtomicU32,
    /// Positions of intact batches in the cut files, by the first offset of the file and the base offset of the batch. It has at
    /// most one entry for each mebibyte of these files, which do not change while the log is open.
    pub(crate) cut_index: Mutex<BTreeMap<(Offset, Offset), u64>>,
}

impl SharedState {
    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.directory.disk
    }

    /// Whether the record before `offset` may be in the bucket, so that the producer state at `offset` must not be taken
    /// for empty.
    pub(crate) fn follows_remote_record(&self, offset: Offset) -> bool {
        self.remote_offsets.lock().as_ref().is_some_and(|remote| remote.contains(&(offset - 1)))
    }

    /// Whether a damaged range ends above the log start.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.has_any_from(self.start.load(Ordering::Acquire))
    }

    /// Adds the damage that recovery has found, and keeps all known ranges.
    pub(crate) fn add_damage(&self, found: Vec<DamagedRange>) {
        let has_new = !found.is_empty();
        self.damage.add(&self.directory, found);
        if has_new {
            self.cache.count_damage_event();
        }
    }

    /// See [`DamagedRanges::record`]. `offsets` begin at the base offset of a segment.
    pub(crate) fn record_damage(
        &self,
        offsets: &Range<Offset>,
        found: Vec<DamagedRange>,
        check: impl FnOnce() -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let is_damaged = !found.is_empty();
        let is_new = self.damage.record(&self.directory, offsets, found, check)?;
        if is_damaged
            && let Some(segment) = self.segments().iter().find(|segment| segment.base_offset == offsets.start)
            && let Some(file) = segment.active_file()
        {
            file.mark_damaged();
        }
        if is_new {
            self.cache.count_damage_event();
        }
        Ok(())
    }

    /// Removes these offsets from the damaged ranges, since they were repaired, deleted or truncated.
    pub(crate) fn forget_damage(&self, offsets: Range<Offset>) {
        self.damage.forget(&self.directory, offsets);
    }

    /// Asks for a verification of the segment in which a read has failed, if damage can explain the error.
    pub(crate) fn suspect(&self, error: &ReadError) {
        if self.damage.suspect(error) {
            self.cache.count_damage_event();
        }
    }

    /// The timestamp from which the age of a segment counts; see [`Segment::newest_timestamp`].
    ///
    /// A rebuilt index gives a corrupt batch the highest timestamp, with which its segment never expires. So that value asks for a
    /// verification, but only once, since a producer can also write it.
    pub(crate) fn newest_timestamp(&self, segment: &Segment) -> Result<Timestamp, ReadError> {
        let newest = segment.newest_timestamp(self.disk(), &self.cache)?;
        if newest == Timestamp::MAX && segment.suspect_timestamp() && self.damage.suspect_segment(segment.base_offset) {
            self.cache.count_damage_event();
        }
        Ok(newest)
    }

    /// Checks that there is space for `bytes` of records in this file.
    pub(crate) fn check_space(&self, file: &Path, bytes: u64) -> Result<(), DiskError> {
        self.check_space_and_inodes(file, Space { bytes, inodes: 0 })
    }

    /// The same for records that need new files.
    pub(crate) fn check_space_and_inodes(&self, file: &Path, needed: Space) -> Result<(), DiskError> {
        self.reserve.as_ref().map_or(Ok(()), |reserve| reserve.check_records(self.disk(), file, needed))
    }

    pub(crate) fn segments(&self) -> Arc<[Arc<Segment>]> {
        self.segments.lock().clone()
    }

    pub(crate) fn set_segments(&self, segments: &[Arc<Segment>]) {
        *self.segments.lock() = Arc::from(segments);
        if let Some(charge) = self.segment_charge.get() {
            charge.update(segments);
        }
    }

    /// The bounds of the batches that one of these segments has now.
    pub(crate) fn order(&self, segments: &[Arc<Segment>], segment: &Segment) -> BatchOrder {
        let size = segment.size();
        let next = segments.get(segments.partition_point(|other| other.base_offset <= segment.base_offset));
        let end_offset = next.map_or_else(|| self.written_end.load(Ordering::Acquire), |next| next.base_offset);
        BatchOrder { next_offset: segment.base_offset, size, end_offset }
    }

    pub(crate) fn check(&self, offset: Offset) -> Result<(), ReadError> {
        let (start, end) = (self.start.load(Ordering::Acquire), self.end.load(Ordering::Acquire));
        if offset < start || offset > end {
            return Err(ReadError::OffsetOutOfRange { offset, start, end });
        }
        Ok(())
    }

    /// Checks only the log start, which rises before files are deleted.
    fn check_start(&self, offset: Offset) -> Result<(), ReadError> {
        self.check(offset.min(self.end.load(Ordering::Acquire)))
    }
}

/// Complete batches read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSlice {
    /// The batches, concatenated. Empty if none fits.
    pub bytes: Bytes,
    /// Base offset of the first batch, which may be below the requested offset. Without a batch, the requested
    /// offset.
    pub base_offset: Offset,
    /// Offset of the next read.
    pub next_offset: Offset,
}

/// Reads a log, concurrently with all changes of it. Each call reads one state of the log, or fails with
/// [`ReadError::Outdated`]. Several calls read the same state only on a [`snapshot`](Self::snapshot).
#[derive(Debug, Clone)]
pub struct LogReader {
    pub(crate) shared: Arc<SharedState>,
    /// Of a snapshot: the generation of the log, and its segments at the first read. Most fetches read nothing.
    snapshot: Option<(u64, OnceLock<SegmentList>)>,
}

/// The segments of a log at one moment. Those that compaction replaces keep their files for as long as this exists.
#[derive(Debug, Clone)]
pub(crate) struct SegmentList {
    /// The number of repairs before the list was taken.
    repairs: u64,
    pub(crate) segments: Arc<[Arc<Segment>]>,
    /// The log start then. Files below it may be missing.
    start: Offset,
}

/// The arguments of [`LogReader::read_with`].
#[derive(Clone, Copy)]
struct BatchRead {
    from: Offset,
    max_bytes: usize,
    up_to: Offset,
    min_one_batch: bool,
    access: DiskAccess,
}

/// The aborted transactions of a segment that overlap with a read.
struct FoundAborted {
    overlapping: Vec<AbortedTransaction>,
    /// Whether no later segment can have one.
    is_complete: bool,
}

impl LogReader {
    pub(crate) fn new(shared: &Arc<SharedState>) -> Self {
        Self { shared: Arc::clone(shared), snapshot: None }
    }

    /// Whether the log's volume is known to have space for `bytes` more records. Does no I/O, so it also returns false shortly
    /// before the volume is measured again.
    pub fn has_known_space(&self, bytes: u64) -> bool {
        self.shared.reserve.as_ref().is_none_or(|reserve| reserve.has_known_space(bytes))
    }

    /// A number that changes with each truncation. An offset stands for the same record only within one generation.
    pub fn generation(&self) -> u64 {
        self.shared.guard.generation()
    }

    /// A reader whose calls all read the same segments, and fail unless the log still has this
    /// [`generation`](Self::generation). It may lack records that are appended later.
    #[must_use]
    pub fn snapshot(&self, generation: u64) -> Self {
        Self { shared: Arc::clone(&self.shared), snapshot: Some((generation, OnceLock::new())) }
    }

    /// Makes current and later reads of all readers fail. Readers open files by name, so this has to precede the
    /// deletion of the log's directory. File regions stay valid.
    pub fn close(&self) {
        self.shared.guard.close();
        self.shared.directory.close();
    }

    /// Runs a read on one list of segments. Its result, also an error, counts only if no truncation or repair has overlapped.
    pub(crate) fn with_segments<T>(
        &self,
        read: impl FnOnce(&SegmentList) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let generation = self.snapshot.as_ref().map_or_else(|| self.generation(), |(generation, _)| *generation);
        self.shared.guard.check(generation)?;
        // The log start rises before segments leave the list.
        let list = || SegmentList {
            repairs: self.shared.guard.repairs(),
            segments: self.shared.segments(),
            start: self.local_start().0,
        };
        let read = |list: &SegmentList| {
            let result = read(list);
            if list.repairs == self.shared.guard.repairs() { result } else { Err(ReadError::Outdated) }
        };
        let result = match &self.snapshot {
            Some((_, kept)) => read(kept.get_or_init(list)),
            None => read(&list()),
        };
        self.shared.guard.check(generation)?;
        result.inspect_err(|error| self.shared.suspect(error))
    }

    /// Runs a search of the local records with these offsets. Retries it if retention has deleted a segment
    /// meanwhile: the log start is higher each time.
    pub(crate) fn search<T>(
        &self,
        Range { start: from, end: up_to }: Range<Offset>,
        search: impl Fn(&[Arc<Segment>], Offset) -> Result<Option<T>, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        let up_to = up_to.min(self.log_end_offset());
        self.with_segments(|SegmentList { segments, .. }| {
            loop {
                let start = self.local_start().0.max(from);
                if start >= up_to {
                    return Ok(None);
                }
                let first = segments.partition_point(|segment| segment.base_offset <= start).saturating_sub(1);
                match search(&segments[first..], start) {
                    Err(ReadError::Disk(error)) if error.is_not_found() && self.local_start().0 > start => {}
                    found => return found,
                }
            }
        })
    }

    /// The first offset on this volume. A tiered partition may have earlier records in the bucket.
    pub fn local_start(&self) -> LocalStart {
        LocalStart(self.shared.start.load(Ordering::Acquire))
    }

    /// Log end offset: the offset after the last record.
    pub fn log_end_offset(&self) -> Offset {
        self.shared.end.load(Ordering::Acquire)
    }

    /// Size of all segments, without indexes.
    pub fn size_bytes(&self) -> u64 {
        self.shared.segments().iter().map(|segment| segment.size()).sum()
    }

    /// Size of the segments whose last append was at this time or later. Does no I/O.
    pub fn size_bytes_since(&self, time_ms: Timestamp) -> u64 {
        let segments = self.shared.segments();
        segments.iter().filter(|segment| segment.last_append_ms() >= time_ms).map(|segment| segment.size()).sum()
    }

    /// Whether a read from `from` is likely served from the page cache, because it starts within the last
    /// [`HOT_BYTES`] of the active segment, whose file is open. Does no I/O.
    pub fn is_hot(&self, from: Offset) -> bool {
        let segments = self.shared.segments();
        let Some(last) = segments.last() else { return true };
        let is_hot = |active: &mut ActiveParts| {
            let position = || u64::from(active.builder.indexes.position_of(from));
            active.file.is_open() && (last.size() <= HOT_BYTES || last.size().saturating_sub(position()) <= HOT_BYTES)
        };
        from >= last.base_offset && last.with_active(is_hot) == Some(true)
    }

    /// The aborted transactions with records in `from..to`, in the order of their markers. May block on the disk.
    ///
    /// # Errors
    /// Fails if an index of aborted transactions cannot be read, since aborted records would otherwise look committed.
    /// Returns `OffsetOutOfRange` if the index may have been deleted.
    pub fn aborted_transactions(&self, from: Offset, to: Offset) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.with_segments(|list| {
            let from = from.max(list.start);
            let aborted = self.aborted_in(&list.segments, from, to);
            self.shared.check_start(from).and(aborted)
        })
    }

    /// The aborted transactions in these segments. Some are missing if the log is deleted or truncated meanwhile.
    pub(crate) fn aborted_in(
        &self,
        segments: &[Arc<Segment>],
        from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let SharedState { cache, damage, .. } = &*self.shared;
        damage.check_transactions(from, to)?;
        let found = Self::find_aborted(segments, from, to, |segment, find| {
            segment.with_aborted_transactions(self.shared.disk(), cache, find).map(Some)
        });
        found.map(|found| found.expect("each segment returned its transactions"))
    }

    /// As [`Self::aborted_transactions`], but never waits for the disk: `None` if an index is not loaded.
    pub fn loaded_aborted_transactions(&self, from: Offset, to: Offset) -> Option<Vec<AbortedTransaction>> {
        let cache = &self.shared.cache;
        let found = self.with_segments(|list| {
            let from = from.max(list.start);
            self.shared.damage.check_transactions(from, to)?;
            let aborted = Self::find_aborted(&list.segments, from, to, |segment, find| {
                Ok(segment.with_loaded_aborted_transactions(cache, find))
            });
            self.shared.check_start(from).and(aborted)
        });
        found.ok()?
    }

    fn find_aborted(
        segments: &[Arc<Segment>],
        from: Offset,
        to: Offset,
        look_up: impl Fn(
            &Segment,
            &dyn Fn(&[AbortedTransaction]) -> FoundAborted,
        ) -> Result<Option<FoundAborted>, ReadError>,
    ) -> Result<Option<Vec<AbortedTransaction>>, ReadError> {
        let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
        let find = |aborted: &[AbortedTransaction]| {
            let overlaps = |entry: &&AbortedTransaction| entry.last_offset >= from && entry.first_offset < to;
            let overlapping = aborted.iter().filter(overlaps).copied().collect();
            FoundAborted { overlapping, is_complete: aborted.iter().any(|entry| entry.last_stable_offset >= to) }
        };
        let mut all = Vec::new();
        for segment in &segments[first..] {
            let Some(found) = look_up(segment, &find)? else { return Ok(None) };
            all.extend(found.overlapping);
            // Transactions that end later also start later.
            if found.is_complete {
                break;
            }
        }
        Ok(Some(all))
    }

    /// Reads complete batches, starting with the one that contains `from`, up to `max_bytes`, and below `up_to`
    /// (exclusive).
    ///
    /// With `min_one_batch` the first batch is returned even if it is larger than `max_bytes`. The slice is empty
    /// at or above `up_to`, and at the log end. It never spans segments.
    ///
    /// # Errors
    /// `OffsetOutOfRange` below the log start or above the log end, and `Damaged` in a damaged range. A read that starts before
    /// such a range ends there. Allocates at most `max_bytes` or one batch.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        self.read_with(from, max_bytes, up_to, min_one_batch, DiskAccess::MayBlock)
    }

    /// Like [`Self::read`], but waits for the disk only if `access` allows it. Otherwise the slice may end earlier.
    ///
    /// # Errors
    /// Fails in the same cases, and with `NotCached` instead of waiting.
    pub fn read_with(
        &self,
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_one_batch: bool,
        access: DiskAccess,
    ) -> Result<LogSlice, ReadError> {
        // Before the segments are listed, so that they have all records below it.
        let up_to = up_to.min(self.log_end_offset());
        let read = BatchRead { from, max_bytes, up_to, min_one_batch, access };
        self.with_segments(|list| self.read_from(&list.segments, read).map_err(|error| access.map_cache_miss(error)))
    }

    fn read_from(&self, segments: &[Arc<Segment>], read: BatchRead) -> Result<LogSlice, ReadError> {
        let BatchRead { from, max_bytes, up_to, min_one_batch, .. } = read;
        self.shared.check(from)?;
        let up_to = self.shared.damage.limit_read(from, up_to)?;
        let empty = LogSlice { bytes: Bytes::new(), base_offset: from, next_offset: from };
        if from >= up_to || (max_bytes < HEADER_BYTES && !min_one_batch) {
            return Ok(empty);
        }
        let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
        for segment in &segments[first..] {
            if segment.base_offset >= up_to {
                break;
            }
            let order = self.shared.order(segments, segment);
            match self.read_segment(segment, order, BatchRead { up_to, ..read }) {
                Ok(Some(slice)) => return Ok(slice),
                // The offset lies after the segment's last batch: compaction leaves such gaps.
                Ok(None) => {}
                Err(error) => return Err(self.map_missing_file(from, error)),
            }
        }
        Ok(empty)
    }

    /// If retention has deleted the file meanwhile, the offset is out of range.
    fn map_missing_file(&self, offset: Offset, error: ReadError) -> ReadError {
        match &error {
            ReadError::Disk(disk) if disk.kind == DiskErrorKind::NotFound => {
                self.shared.check(offset).err().unwrap_or(error)
            }
            _ => error,
        }
    }

    /// Returns `None` if the segment ends before `from`.
    fn read_segment(
        &self,
        segment: &Segment,
        mut order: BatchOrder,
        read: BatchRead,
    ) -> Result<Option<LogSlice>, ReadError> {
        let BatchRead { from, max_bytes, up_to, min_one_batch, access } = read;
        let (end, bounds) = (order.size, order);
        let hint = segment.hint(from).filter(|position| *position < end);
        let is_wanted = |header: &BatchHeader| header.last_offset() >= from;
        let look_up = |indexes: &SegmentIndexes| indexes.position_before(from);
        let (handle, looked_up) = match access {
            DiskAccess::CachedOnly => {
                segment.look_up_if_loaded(&self.shared.cache, look_up).ok_or(ReadError::NotCached)?
            }
            DiskAccess::MayBlock => segment.look_up(self.shared.disk(), &self.shared.cache, look_up)?,
        };
        let looked_up = segment.skip_damage(looked_up, from);
        segment.check_length(&*handle)?;
        let file = ReadOnlyFile { file: &*handle, path: &segment.path, access };
        let verify_gap = |gap: Range<Offset>| {
            if gap.end > from && !segment.is_gap_verified(&gap) {
                segment.find_batch(&file, looked_up, &mut { bounds }, Some(from), is_wanted)?;
                segment.note_verified_gap(gap);
            }
            Ok::<_, ReadError>(())
        };
        let position = match hint {
            Some(position) => {
                order.next_offset = from;
                position
            }
            None => match segment.find_batch(&file, looked_up, &mut order, None, is_wanted)? {
                Some((position, _)) => position,
                None => return verify_gap(order.next_offset..order.end_offset).map(|()| None),
            },
        };
        let left = usize::try_from(end - position).unwrap_or(usize::MAX);
        let wanted = max_bytes.max(HEADER_BYTES).min(left);
        let mut bytes = Vec::new();
        file.read_append(&mut bytes, wanted, position)?;
        let first = BatchHeader::parse(&bytes).map_err(|error| segment.damaged(position, ScanError::Batch(error)))?;
        let header_at = |bytes: &[u8], at: u64| -> Result<Option<BatchHeader>, ScanError> {
            if let Some(read) = bytes.get((at - position) as usize..).filter(|read| read.len() >= HEADER_BYTES) {
                return Ok(BatchHeader::parse(read).ok());
            }
            let mut header = Vec::new();
            file.read_append(&mut header, HEADER_BYTES, at)?;
            Ok(BatchHeader::parse(&header).ok())
        };
        order.check(&first, position, |at| header_at(&bytes, at)).map_err(|error| segment.damaged(position, error))?;
        // Callers take an empty slice to mean that there is no record below `up_to`, so a header alone must not cause one.
        let is_beyond = first.next_offset() > up_to;
        let needs_proof = is_beyond && first.base_offset < up_to;
        let needs_proof = needs_proof && !self.shared.directory.planted.has(PlantedBug::LastOffsetTrusted);
        let gap = order.next_offset..first.base_offset;
        if is_beyond {
            verify_gap(gap.clone())?;
        }
        if first.size_bytes() > bytes.len() || first.size_bytes() > max_bytes {
            if first.size_bytes() > left {
                let error = BatchError::Incomplete { needed: first.size_bytes(), available: left };
                return Err(segment.damaged(position, ScanError::Batch(error)));
            }
            if !min_one_batch || (is_beyond && !needs_proof) {
                return Ok(Some(LogSlice { bytes: Bytes::new(), base_offset: from, next_offset: from }));
            }
            if bytes.len() < first.size_bytes() {
                let (have, missing) = (bytes.len(), first.size_bytes() - bytes.len());
                file.read_append(&mut bytes, missing, position + have as u64)?;
            }
        }
        if needs_proof {
            let verified = Batch::parse(&bytes[..first.size_bytes()]).and_then(|batch| batch.verify());
            verified.map_err(|error| segment.damaged(position, ScanError::Batch(error)))?;
        }
        let mut kept = 0;
        let mut next_offset = from;
        while let Ok(header) = BatchHeader::parse(&bytes[kept..]) {
            let fits = kept + header.size_bytes() <= bytes.len()
                && (kept + header.size_bytes() <= max_bytes || (kept == 0 && min_one_batch));
            // The next read reports a batch that is not in order.
            let is_in_order = || order.check(&header, position + kept as u64, |at| header_at(&bytes, at)).is_ok();
            if !fits || header.last_offset() >= up_to || (kept > 0 && !is_in_order()) {
                break;
            }
            order.skip(&header);
            kept += header.size_bytes();
            next_offset = header.next_offset();
        }
        if kept > 0 {
            verify_gap(gap)?;
            segment.note_hint(next_offset, position + kept as u64);
        }
        bytes.truncate(kept);
        let base_offset = if kept > 0 { first.base_offset } else { from };
        Ok(Some(LogSlice { bytes: Bytes::from(bytes), base_offset, next_offset }))
    }
}
