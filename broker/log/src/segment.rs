// SPDX-License-Identifier: Apache-2.0
//! One segment of a log, with its file, current size and indexes. The writer and the readers share this state.
//!
//! The active segment holds its file and indexes directly. For a sealed segment, they are loaded on demand and kept in
//! the [`SegmentCache`].

use crate::aborted::AbortedTransaction;
use crate::active_file::ActiveFile;
use crate::batch_order::BatchOrder;
use crate::cache::{LoadedSegment, SegmentCache};
use crate::error::ReadError;
use crate::file_names::FileKind;
use crate::index::{IndexBuilder, REBUILT_INDEX_INTERVAL, SegmentIndexes};
use crate::partition_files::{read_aborted_index, read_indexes};
use crate::salvage::rebuild_indexes;
use crate::scan::{BatchScanner, ScanError};
use crate::seals::SegmentSeal;
use odradek_disk::{Disk, DiskError, DiskFile, DiskOperation, OpenMode};
use odradek_model::{Offset, Timestamp};
use odradek_records::BatchHeader;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// Cached positions of recent reads: a consumer's next read starts where its previous one ended. Four entries
/// serve four consumers at different offsets; without an entry a read uses the index.
const HINTS: usize = 4;

/// `max_timestamp` of a sealed segment whose time index has not been read yet.
const UNKNOWN_TIMESTAMP: i64 = i64::MIN;

/// Parts that only the active segment has.
#[derive(Debug)]
pub(crate) struct ActiveParts {
    pub(crate) file: Arc<ActiveFile>,
    pub(crate) builder: IndexBuilder,
}

#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base_offset: Offset,
    pub(crate) path: PathBuf,
    /// Key in the segment cache, unique in the process.
    pub(crate) id: u64,
    /// When the segment was created; after a restart, when its file was last written.
    pub(crate) created_ms: Timestamp,
    last_append_ms: AtomicI64,
    /// Size in complete batches. Readers never read beyond it.
    size: AtomicU64,
    max_timestamp: AtomicI64,
    active: Mutex<Option<ActiveParts>>,
    /// The file of the active parts, which flushes and readers may have for longer.
    active_file: Weak<ActiveFile>,
    /// Whether its files have been deleted or truncated. The cache must not keep the segment then.
    deleted: AtomicBool,
    /// Whether it is sealed and has an index of aborted transactions.
    has_aborted: AtomicBool,
    /// Whether its largest timestamp has led to a request for a verification.
    is_timestamp_suspected: AtomicBool,
    /// What the files of the sealed segment must be like, if that is known. Boxed, since active segments have none.
    stored_seal: Mutex<Option<Box<SegmentSeal>>>,
    /// A length of the file with which a verification has found that it is no older copy, or else the initial size.
    verified_len: AtomicU64,
    /// Its file and indexes after a cleaned segment has replaced it, for readers with the old segment list.
    replaced: OnceLock<Arc<LoadedSegment>>,
    /// Largest timestamp of the first batch; -1 without a batch.
    first_timestamp: OnceLock<Timestamp>,
    hints: Mutex<[(Offset, u64); HINTS]>,
    /// The gap that a read has verified last.
    verified_gap: Mutex<Option<Range<Offset>>>,
    /// The positions of the intact batches that no scan from an earlier position can reach, by their base offsets. A verification
    /// finds them through the offset index, so there is at most one for each index entry. Empty in an intact segment.
    resume_points: Mutex<BTreeMap<Offset, u64>>,
}

impl Segment {
    pub(crate) fn sealed(dir: &Path, base_offset: Offset, size: u64, id: u64, created_ms: Timestamp) -> Self {
        Self {
            base_offset,
            path: FileKind::Log.path(dir, base_offset),
            id,
            created_ms,
            last_append_ms: AtomicI64::new(created_ms),
            size: AtomicU64::new(size),
            max_timestamp: AtomicI64::new(UNKNOWN_TIMESTAMP),
            active: Mutex::new(None),
            active_file: Weak::new(),
            deleted: AtomicBool::new(false),
            has_aborted: AtomicBool::new(false),
            is_timestamp_suspected: AtomicBool::new(false),
            stored_seal: Mutex::new(None),
            verified_len: AtomicU64::new(size),
            replaced: OnceLock::new(),
            first_timestamp: OnceLock::new(),
            hints: Mutex::new([(-1, 0); HINTS]),
            verified_gap: Mutex::new(None),
            resume_points: Mutex::new(BTreeMap::new()),
        }
    }

    /// `max` is the largest timestamp in the segment, or -1.
    pub(crate) fn active(
        dir: &Path,
        base_offset: Offset,
        size: u64,
        id: u64,
        created_ms: Timestamp,
        max: Timestamp,
        parts: ActiveParts,
    ) -> Self {
        let mut segment = Self::sealed(dir, base_offset, size, id, created_ms);
        segment.max_timestamp = AtomicI64::new(max);
        segment.active_file = Arc::downgrade(&parts.file);
        segment.active = Mutex::new(Some(parts));
        segment
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// Makes bytes up to `size` visible to readers.
    pub(crate) fn publish(&self, size: u64, max_timestamp: Timestamp, now_ms: Timestamp) {
        self.last_append_ms.store(now_ms, Ordering::Release);
        self.max_timestamp.store(max_timestamp, Ordering::Release);
        self.size.store(size, Ordering::Release);
    }

    /// When the last batch was appended.
    pub(crate) fn last_append_ms(&self) -> Timestamp {
        self.last_append_ms.load(Ordering::Acquire)
    }

    /// Accesses the active parts; `None` for a sealed segment.
    pub(crate) fn with_active<T>(&self, work: impl FnOnce(&mut ActiveParts) -> T) -> Option<T> {
        self.active.lock().as_mut().map(work)
    }

    /// Marks a sealed segment that has an index of aborted transactions.
    pub(crate) fn with_aborted(self, has_aborted: bool) -> Self {
        Self { has_aborted: AtomicBool::new(has_aborted), ..self }
    }

    /// Gives a sealed segment the seal against which its indexes are checked when they are loaded.
    pub(crate) fn with_seal(self, seal: impl Into<Option<SegmentSeal>>) -> Self {
        Self { stored_seal: Mutex::new(seal.into().map(Box::new)), ..self }
    }

    pub(crate) fn stored_seal(&self) -> Option<SegmentSeal> {
        self.stored_seal.lock().as_deref().copied()
    }

    /// Whether the segment has replaced an earlier file with its name, and had the size in its seal when the log was opened.
    pub(crate) fn is_rewritten(&self) -> bool {
        self.stored_seal().is_some_and(|seal| seal.is_rewritten && seal.size == self.size())
    }

    /// Fails if the file may be a copy from before a compaction, which a person has restored while the log is open. Such a copy
    /// has valid batches, so only its length gives it away. It may have been written in place, so each read checks this, at the
    /// cost of one `fstat` for a rewritten segment.
    pub(crate) fn check_length(&self, file: &dyn DiskFile) -> Result<(), DiskError> {
        if !self.is_rewritten() {
            return Ok(());
        }
        let (len, size) = (file.len()?, self.size());
        if len == size || len == self.verified_len.load(Ordering::Acquire) {
            return Ok(());
        }
        let reason = format!("the file has {len} bytes instead of {size}, and may be a copy from before a compaction");
        Err(DiskError::new(DiskOperation::Read, &self.path, io::Error::new(io::ErrorKind::InvalidData, reason)))
    }

    /// Lets [`Self::check_length`] accept this length, after a verification has recorded the damage of the file.
    pub(crate) fn accept_length(&self, len: u64) {
        self.verified_len.store(len, Ordering::Release);
    }

    /// Seals the active segment. Readers use its index files from now on.
    pub(crate) fn seal(&self, seal: SegmentSeal, has_aborted: bool) {
        *self.stored_seal.lock() = Some(Box::new(seal));
        self.has_aborted.store(has_aborted, Ordering::Release);
        *self.active.lock() = None;
    }

    /// To be called after the index files of the sealed segment were replaced with these indexes.
    pub(crate) fn adopt_indexes(&self, seal: SegmentSeal, indexes: &SegmentIndexes, cache: &SegmentCache) {
        self.seal(seal, !indexes.aborted.is_empty());
        self.max_timestamp.store(indexes.last_timestamp_entry().timestamp, Ordering::Release);
        cache.remove(self.id);
    }

    /// Whether another file has taken the name of this segment, or is about to.
    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced.get().is_some()
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Marks the segment as deleted, and removes it from the cache. A load in progress will not add it again.
    pub(crate) fn mark_deleted(&self, cache: &SegmentCache) {
        self.deleted.store(true, Ordering::Release);
        cache.remove(self.id);
        self.retire_active_file();
    }

    /// The file that the writer has used, until the sealed segment is flushed.
    pub(crate) fn active_file(&self) -> Option<Arc<ActiveFile>> {
        self.active_file.upgrade()
    }

    fn retire_active_file(&self) {
        if let Some(file) = self.active_file() {
            file.retire();
        }
    }

    /// Keeps the file open for readers, since another one gets its name.
    pub(crate) fn keep_replaced(&self, loaded: Arc<LoadedSegment>) {
        // After a failed attempt it is there already.
        let _ = self.replaced.set(loaded);
        self.retire_active_file();
    }

    /// The file and the indexes of the sealed segment, which the cache keeps.
    fn get_or_load(&self, disk: &dyn Disk, cache: &SegmentCache) -> Result<Arc<LoadedSegment>, ReadError> {
        if let Some(found) = cache.get(self.id) {
            return Ok(found);
        }
        // The cache is not locked during I/O: if two readers load the same segment, the second one replaces the first.
        let loaded = self.load(disk, cache)?;
        cache.insert(self.id, Arc::clone(&loaded), || self.is_deleted());
        Ok(loaded)
    }

    /// The file and the indexes of the sealed segment. Does not change the cache: for a scan of the whole log.
    pub(crate) fn load(&self, disk: &dyn Disk, cache: &SegmentCache) -> Result<Arc<LoadedSegment>, ReadError> {
        if let Some(found) = self.replaced.get().cloned().or_else(|| cache.get(self.id)) {
            return Ok(found);
        }
        let loaded = self.open(disk);
        // If a cleaned segment has replaced this one meanwhile, the files may be the new ones.
        match self.replaced.get() {
            Some(replaced) => Ok(Arc::clone(replaced)),
            None => loaded.map(Arc::new),
        }
    }

    fn open(&self, disk: &dyn Disk) -> Result<LoadedSegment, ReadError> {
        let file = disk.open(&self.path, OpenMode::Read)?;
        let dir = self.path.parent().unwrap_or(Path::new("."));
        let stored = read_indexes(disk, dir, self.base_offset, self.size())?;
        let mut indexes =
            match stored.filter(|stored| self.stored_seal().is_none_or(|seal| seal.matches_indexes(stored))) {
                Some(indexes) => indexes,
                None => self.rebuild_indexes(&*file)?,
            };
        indexes.aborted = self.read_aborted(disk)?;
        Ok(LoadedSegment { file, indexes })
    }

    /// Reads the index of aborted transactions of the sealed segment, and compares it with the seal.
    pub(crate) fn read_aborted(&self, disk: &dyn Disk) -> Result<Vec<AbortedTransaction>, ReadError> {
        if !self.has_aborted.load(Ordering::Acquire) {
            return Ok(Vec::new());
        }
        let dir = self.path.parent().unwrap_or(Path::new("."));
        let aborted = read_aborted_index(disk, dir, self.base_offset)?;
        if self.stored_seal().is_some_and(|seal| !seal.matches_aborted(&aborted)) {
            return Err(ReadError::CorruptAbortedIndex { path: FileKind::AbortedIndex.path(dir, self.base_offset) });
        }
        Ok(aborted)
    }

    /// Rebuilds the indexes of a sealed segment from its batches.
    fn rebuild_indexes(&self, file: &dyn DiskFile) -> Result<SegmentIndexes, ReadError> {
        self.check_length(file)?;
        tracing::warn!(path = %self.path.display(), "segment index is missing or corrupt; rebuilding it");
        let mut scanner = BatchScanner::whole(file, 0, self.size());
        let order = BatchOrder::unbounded(self.base_offset, self.size());
        rebuild_indexes(&mut scanner, order, REBUILT_INDEX_INTERVAL, |_, _| Ok(None))
            .map_err(|error| self.damaged(scanner.position(), error))
    }

    /// The segment's file, and the position that `look_up` finds in the indexes.
    pub(crate) fn look_up(
        &self,
        disk: &dyn Disk,
        cache: &SegmentCache,
        look_up: impl Fn(&SegmentIndexes) -> u32,
    ) -> Result<(Arc<dyn DiskFile>, u64), ReadError> {
        let found = self.with_active(|active| (active.file.clone(), u64::from(look_up(&active.builder.indexes))));
        if let Some((file, position)) = found {
            match file.open()? {
                Some(file) => return Ok((file, position)),
                None if self.active.lock().is_some() => return Err(ReadError::Outdated),
                // The segment was sealed meanwhile, and deleted or replaced.
                None => {}
            }
        }
        let LoadedSegment { file, indexes } = &*self.get_or_load(disk, cache)?;
        Ok((file.clone(), u64::from(look_up(indexes))))
    }

    /// The segment's file, and the position from which a scan finds the batch with `offset`.
    pub(crate) fn look_up_before(
        &self,
        disk: &dyn Disk,
        cache: &SegmentCache,
        offset: Offset,
    ) -> Result<(Arc<dyn DiskFile>, u64), ReadError> {
        let (file, position) = self.look_up(disk, cache, |indexes| indexes.position_before(offset))?;
        Ok((file, self.skip_damage(position, offset)))
    }

    /// Moves the start of a scan that needs only the records from `offset` on past the corrupt headers before that offset.
    pub(crate) fn skip_damage(&self, position: u64, offset: Offset) -> u64 {
        self.resume_points.lock().range(..=offset).next_back().map_or(position, |(_, resumed)| position.max(*resumed))
    }

    /// Records the base offsets and positions of the batches at which a verification has continued after corrupt headers.
    pub(crate) fn add_resume_points(&self, points: &[(Offset, u64)]) {
        if !points.is_empty() {
            self.resume_points.lock().extend(points.iter().copied());
            // A read may have derived a hint from one of those headers.
            *self.hints.lock() = [(-1, 0); HINTS];
        }
    }

    /// The transactions whose abort marker is in this segment.
    pub(crate) fn with_aborted_transactions<T>(
        &self,
        disk: &dyn Disk,
        cache: &SegmentCache,
        work: impl Fn(&[AbortedTransaction]) -> T,
    ) -> Result<T, ReadError> {
        if let Some(done) = self.with_active(|active| work(&active.builder.indexes.aborted)) {
            return Ok(done);
        }
        if !self.has_aborted.load(Ordering::Acquire) {
            return Ok(work(&[]));
        }
        Ok(work(&self.get_or_load(disk, cache)?.indexes.aborted))
    }

    /// As [`Self::with_aborted_transactions`], but never opens a file; `None` if the segment is not loaded.
    pub(crate) fn with_loaded_aborted_transactions<T>(
        &self,
        cache: &SegmentCache,
        work: impl Fn(&[AbortedTransaction]) -> T,
    ) -> Option<T> {
        if let Some(done) = self.with_active(|active| work(&active.builder.indexes.aborted)) {
            return Some(done);
        }
        if !self.has_aborted.load(Ordering::Acquire) {
            return Some(work(&[]));
        }
        Some(work(&cache.get(self.id)?.indexes.aborted))
    }

    /// Like [`look_up`](Self::look_up), but never opens a file; `None` if the segment is not loaded.
    pub(crate) fn look_up_if_loaded(
        &self,
        cache: &SegmentCache,
        look_up: impl Fn(&SegmentIndexes) -> u32,
    ) -> Option<(Arc<dyn DiskFile>, u64)> {
        let found =
            self.with_active(|active| Some((active.file.handle()?, u64::from(look_up(&active.builder.indexes)))));
        found.unwrap_or_else(|| {
            let loaded = cache.get(self.id)?;
            Some((loaded.file.clone(), u64::from(look_up(&loaded.indexes))))
        })
    }

    /// The largest timestamp of its batches, or -1. Deleted records count too.
    pub(crate) fn max_timestamp(&self, disk: &dyn Disk, cache: &SegmentCache) -> Result<Timestamp, ReadError> {
        match self.max_timestamp.load(Ordering::Acquire) {
            UNKNOWN_TIMESTAMP => {
                let last = self.get_or_load(disk, cache)?.indexes.last_timestamp_entry().timestamp;
                self.max_timestamp.store(last, Ordering::Release);
                Ok(last)
            }
            known => Ok(known),
        }
    }

    /// Timestamp of the newest record. Without timestamps, the time of the last append (`LogSegment.largestTimestamp`).
    pub(crate) fn newest_timestamp(&self, disk: &dyn Disk, cache: &SegmentCache) -> Result<Timestamp, ReadError> {
        let newest = self.max_timestamp(disk, cache)?;
        Ok(if newest >= 0 { newest } else { self.last_append_ms() })
    }

    /// Returns true only for the first call.
    pub(crate) fn suspect_timestamp(&self) -> bool {
        !self.is_timestamp_suspected.swap(true, Ordering::AcqRel)
    }

    /// Largest timestamp of the first batch of a sealed segment; -1 if it has none.
    pub(crate) fn first_timestamp(&self, disk: &dyn Disk) -> Result<Timestamp, ReadError> {
        if let Some(timestamp) = self.first_timestamp.get() {
            return Ok(*timestamp);
        }
        let file = disk.open(&self.path, OpenMode::Read)?;
        let first = BatchScanner::headers(&*file, 0, self.size()).peek().map_err(|error| self.damaged(0, error))?;
        Ok(*self.first_timestamp.get_or_init(|| first.map_or(-1, |header| header.max_timestamp)))
    }

    /// Cached position of the batch with `offset`.
    pub(crate) fn hint(&self, offset: Offset) -> Option<u64> {
        self.hints.lock().iter().find(|hint| hint.0 == offset).map(|hint| hint.1)
    }

    /// Caches the position of the batch with `offset`, replacing the oldest entry.
    pub(crate) fn note_hint(&self, offset: Offset, position: u64) {
        let mut hints = self.hints.lock();
        if !hints.iter().any(|hint| hint.0 == offset) {
            hints.rotate_right(1);
            hints[0] = (offset, position);
        }
    }

    /// Whether this is the gap that a read has verified last. A fetch then sends the same batches from the file. Later damage
    /// that hides records moves one of the gap's ends.
    pub(crate) fn is_gap_verified(&self, gap: &Range<Offset>) -> bool {
        self.verified_gap.lock().as_ref() == Some(gap)
    }

    pub(crate) fn note_verified_gap(&self, gap: Range<Offset>) {
        *self.verified_gap.lock() = Some(gap);
    }

    /// The first batch from `position` on for which `wanted` returns true, if there is one. Moves `order` up to it.
    ///
    /// A corrupt length or last offset looks like a gap. So if the scan ends after a gap with offsets from `verify_from` on, it
    /// verifies the checksum of the batch before that gap.
    pub(crate) fn find_batch(
        &self,
        file: &dyn DiskFile,
        position: u64,
        order: &mut BatchOrder,
        verify_from: Option<Offset>,
        wanted: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, ReadError> {
        let mut scanner = BatchScanner::headers(file, position, order.size);
        let mut previous: Option<(u64, BatchHeader)> = None;
        let mut find = || loop {
            let (position, header) = (scanner.position(), scanner.peek_in_order(order)?);
            if let Some(header) = header.filter(|header| !wanted(header)) {
                previous = Some((position, header));
                order.skip(&header);
                scanner.skip(&header);
                continue;
            }
            let gap_end = header.map_or(order.end_offset, |header| header.base_offset);
            if let (Some(from), Some((before, previous))) = (verify_from, previous)
                && gap_end > order.next_offset.max(from)
            {
                scanner.seek(before);
                scanner.batch(&previous)?.verify()?;
            }
            return Ok(header.map(|header| (position, header)));
        };
        find().map_err(|error| self.damaged(scanner.position(), error))
    }

    /// Verifies the checksums of those batches at `positions` that have some of the `offsets`.
    pub(crate) fn verify_checksums(
        &self,
        file: &dyn DiskFile,
        positions: Range<u64>,
        offsets: Range<Offset>,
    ) -> Result<(), ReadError> {
        let mut scanner = BatchScanner::headers(file, positions.start, positions.end);
        let mut verify = || -> Result<(), ScanError> {
            while let Some(header) = scanner.peek()? {
                if header.last_offset() >= offsets.start && header.base_offset < offsets.end {
                    scanner.batch(&header)?.verify()?;
                }
                scanner.skip(&header);
            }
            Ok(())
        };
        verify().map_err(|error| self.damaged(scanner.position(), error))
    }

    pub(crate) fn damaged(&self, position: u64, error: ScanError) -> ReadError {
        match error {
            ScanError::Disk(error) => ReadError::Disk(error),
            ScanError::Batch(error) => ReadError::CorruptBatch { path: self.path.clone(), position, error },
        }
    }
}
