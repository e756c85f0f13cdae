// SPDX-License-Identifier: Apache-2.0
//! Log compaction, which removes each record that is superseded by a later record with the same key (`Cleaner` in
//! Kafka).
//!
//! A [`CleaningPass`] works on sealed segments without involving the log's writer, in steps of about one mebibyte:
//! 1. It reads the keys of the *dirty* records, which are those appended since the last pass, into a map from each key
//!    to its last offset. If the map fills up, the pass covers only the offsets read so far, and the next pass
//!    continues from there.
//! 2. It copies the segments, beginning at the log start offset, and omits the obsolete records. Small segments are
//!    merged.
//! 3. Whenever a new segment is complete, [`Log::commit_cleaning`] swaps it in for the old ones, which takes little
//!    time.
//!
//! Offsets never change. The first pass that keeps a tombstone gives it a delete horizon, and a pass that runs after
//! `delete.retention.ms` removes it, unless removals are on hold ([`Log::hold_removals`]). A transaction marker is
//! treated in the same way once the batches of its transaction are gone. A pass removes a tombstone or marker only if
//! the records that it cancels were already gone before the pass began. A replica that starts to copy the log during
//! the pass relies on this.
//!
//! The following batches are kept even if they contain no more records, as headers of 61 bytes:
//! - The last batch of a segment. Without it, recovery would mistake the gap before the next segment for lost records.
//! - The first batch of a leader epoch, because it tells replicas that copy the log where the epoch starts.
//! - The last batch of each producer whose state the log still holds, because it records the producer's sequence number
//!   and epoch. Later batches above the high watermark do not count here, since they may still be truncated.
//!
//! This module must not depend on the high watermark, on rate limits, or on other logs.

mod cleanable;
mod filter;
mod offset_map;
pub(crate) mod output;
mod replace;
mod transactions;

pub use self::cleanable::CleanableLog;
pub use self::replace::CleaningState;

use self::filter::{BatchTransaction, Filtered, RecordFilter};
use self::offset_map::OffsetMap;
use self::output::{CleanedSegment, SegmentWriter, SourceSegment};
use self::transactions::{CleanedTransactions, MarkerUse};
use crate::batch_order::{BatchOrder, offsets_error};
use crate::error::{LogError, ReadError};
use crate::file_names::FileKind;
use crate::index::{SegmentIndexes, TIME_ENTRY_BYTES};
use crate::log::Log;
use crate::partition_files::read_producer_snapshot;
use crate::planted::PlantedBug;
use crate::producers::{LastBatch, ProducerStateManager};
use crate::reader::{LogReader, SharedState};
use crate::scan::{BatchScanner, ScanBuffer, ScanError};
use crate::segment::Segment;
use crate::settings::LogSettings;
use odradek_model::{LeaderEpoch, Offset, ProducerId, Timestamp};
use odradek_records::{BatchError, BatchHeader, HEADER_BYTES};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Bytes that a step reads, if no batch is larger.
const STEP_BYTES: u64 = 1 << 20;
/// Maximum number of segments that are merged at once: their files are open meanwhile, and all are deleted in one
/// commit.
const MAX_MERGED_SEGMENTS: usize = 256;

/// Limits of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanerOptions {
    /// Maximum size of the map of keys, with 24 bytes for each of five slots that four keys need. Besides it a pass
    /// needs a few mebibytes, or a multiple of the largest decompressed batch.
    pub offset_map_bytes: usize,
    /// Random numbers that clients do not know, so that they cannot construct keys with the same hash.
    pub hash_secret: [u64; 2],
}

/// What a step did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleaningStep {
    /// It read and wrote this many bytes. Call [`CleaningPass::run_step`] again.
    Continue {
        /// For a limit of the rate.
        bytes: u64,
    },
    /// Call [`Log::commit_cleaning`].
    Commit,
}

/// Counters of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CleaningStats {
    /// Bytes read to collect keys.
    pub bytes_mapped: u64,
    /// Bytes read to copy segments.
    pub bytes_read: u64,
    /// Bytes in the cleaned segments.
    pub bytes_written: u64,
    /// Whether the map was full, so that another pass should follow.
    pub is_map_full: bool,
}

/// One pass over a log. Dropping it ends the pass and deletes its temporary files.
#[derive(Debug)]
pub struct CleaningPass {
    shared: Arc<SharedState>,
    dir: PathBuf,
    settings: LogSettings,
    filter: RecordFilter,
    transactions: CleanedTransactions,
    /// Number of the log's truncations at the start of the pass.
    truncations: u64,
    phase: Phase,
    buffer: ScanBuffer,
    stats: CleaningStats,
    /// The last replaced segments. Freeing their files takes some 100 ms for each GiB, so that is not done while the
    /// log waits for [`Log::commit_cleaning`].
    replaced: Option<Box<CleanedSegment>>,
}

#[derive(Debug)]
enum Phase {
    /// Read the keys of the segment at this offset.
    Map(Offset, Option<Source>),
    /// Start a group with the segment at this offset.
    Group(Offset),
    /// Copy a group.
    Copy(Box<GroupCopy>),
    /// Replace the segments of a group.
    Replace(Box<CleanedSegment>),
    /// All groups are replaced.
    Complete,
    /// There was an error.
    Failed,
}

/// A sealed segment that is being read.
#[derive(Debug)]
struct Source {
    segment: SourceSegment,
    /// Base offset of the next segment.
    end_offset: Offset,
    position: u64,
    /// The offset after the last visited batch.
    next_offset: Offset,
    /// The end of the damage that was given up by raising the log start, or 0. The pass drops all batches below it unread.
    given_up_end: Offset,
}

/// Successive segments that become one.
#[derive(Debug)]
struct GroupCopy {
    base_offset: Offset,
    /// Base offset of the segment after the last one in the group.
    end_offset: Offset,
    source: Option<Source>,
    copied: Vec<SourceSegment>,
    writer: SegmentWriter,
    /// Leader epoch of the last batch, if there was one.
    last_epoch: Option<LeaderEpoch>,
    /// Header of the last batch, if that was left out.
    removed_end: Option<[u8; HEADER_BYTES]>,
    /// Whether a batch was replaced by another one.
    has_new_batches: bool,
}

impl Log {
    /// Starts a pass over the part of the log that [`Log::cleanable`] describes; `None` if there is nothing to clean.
    /// At most one pass of a log may run.
    ///
    /// # Errors
    /// Fails if a segment's timestamps or a producer snapshot cannot be read.
    pub fn start_cleaning(
        &self,
        now_ms: Timestamp,
        committed: Offset,
        options: CleanerOptions,
    ) -> Result<Option<CleaningPass>, LogError> {
        let Some(compaction) = self.settings.compaction.filter(|_| !self.shared.is_damaged()) else { return Ok(None) };
        let range = self.dirty_range(now_ms, committed)?;
        if range.end <= range.start && !self.removals.is_due() {
            return Ok(None);
        }
        let keys_max = (range.end - range.start) as u64;
        let filter = RecordFilter {
            last_offsets: OffsetMap::new(options.offset_map_bytes, keys_max, options.hash_secret),
            dirty_start: range.start,
            mapped_end: range.end,
            now_ms,
            delete_retention_ms: compaction.delete_retention_ms,
            last_batches: self.last_committed_batches(range.end, committed)?,
            is_held: self.removals.is_held,
            removal_offset: 0,
            has_kept_expired: false,
            has_kept_dirty: false,
            planted: self.planted,
        };
        Ok(Some(CleaningPass {
            shared: Arc::clone(&self.shared),
            dir: self.dir.to_path_buf(),
            settings: self.settings.clone(),
            filter,
            transactions: CleanedTransactions::default(),
            truncations: self.truncations,
            phase: if keys_max > 0 { Phase::Map(range.start, None) } else { Phase::Group(0) },
            buffer: ScanBuffer::default(),
            stats: CleaningStats::default(),
            replaced: None,
        }))
    }

    /// The last batch of each producer that has state, at some offset from `cleaned_end` to `committed`: later batches and
    /// markers may be truncated. `None` if no snapshot tells which one that is.
    fn last_committed_batches(
        &self,
        cleaned_end: Offset,
        committed: Offset,
    ) -> Result<BTreeMap<ProducerId, Option<LastBatch>>, LogError> {
        let snapshot = match self.snapshots.range(..=committed).next_back() {
            Some(offset) if *offset >= cleaned_end && committed < self.end => {
                read_producer_snapshot(&*self.disk, &self.dir, *offset)?
            }
            _ => None,
        };
        let earlier: BTreeMap<_, _> = snapshot.iter().flat_map(ProducerStateManager::last_batches).collect();
        let last_batches = self.producers.last_batches().map(|(id, last)| {
            let is_committed = committed >= self.end || matches!(last, LastBatch::Data(offset) if offset < committed);
            (id, if is_committed { Some(last) } else { earlier.get(&id).copied() })
        });
        Ok(last_batches.collect())
    }
}

impl CleaningPass {
    /// The counters so far.
    pub fn stats(&self) -> CleaningStats {
        self.stats
    }

    /// Whether the pass has kept an expired tombstone or marker because removals were held ([`Log::hold_removals`]).
    pub fn has_kept_expired(&self) -> bool {
        self.filter.has_kept_expired
    }

    /// Reads and copies the next part of the log. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error or a corrupt batch. The log has not changed then, and the pass must be dropped.
    pub fn run_step(&mut self) -> Result<CleaningStep, LogError> {
        self.replaced = None;
        let step = match std::mem::replace(&mut self.phase, Phase::Failed) {
            Phase::Map(from, source) => self.map_keys(from, source),
            Phase::Group(from) => self.start_group(from),
            Phase::Copy(group) => self.copy(group),
            ready @ (Phase::Replace(_) | Phase::Complete | Phase::Failed) => {
                self.phase = ready;
                Ok(CleaningStep::Commit)
            }
        };
        if let Err(LogError::Read(error)) = &step {
            self.shared.suspect(error);
        }
        step
    }

    /// Sealed segments that end above `from` and start below the end of the map, with their end offsets. Retention may
    /// have deleted some since the last call.
    fn segments_from(&self, from: Offset) -> Vec<(Arc<Segment>, Offset)> {
        let segments = self.shared.segments();
        let sealed = segments.windows(2).map(|pair| (&pair[0], pair[1].base_offset));
        let wanted = sealed.filter(|(segment, end)| *end > from && segment.base_offset < self.filter.mapped_end);
        wanted.map(|(segment, end)| (Arc::clone(segment), end)).collect()
    }

    /// Opens a segment at or before the batch with the offset `from`; `None` if it was deleted meanwhile.
    fn open(&mut self, segment: Arc<Segment>, end_offset: Offset, from: Offset) -> Result<Option<Source>, LogError> {
        self.buffer.clear();
        match segment.load(self.shared.disk(), &self.shared.cache) {
            Ok(loaded) => {
                let reader = LogReader::new(&self.shared);
                self.transactions.start_segment(&reader, segment.base_offset, end_offset)?;
                let deleted = segment.base_offset..reader.local_start().0.min(end_offset - 1);
                let ends = self.shared.damage.within(&deleted).into_iter().map(|damage| damage.offsets.end);
                let given_up_end = ends.filter(|end| *end <= deleted.end).max().unwrap_or(0);
                let indexed = u64::from(loaded.indexes.position_of(from.max(given_up_end - 1)));
                let position = segment.skip_damage(indexed, given_up_end);
                let next_offset = segment.base_offset;
                Ok(Some(Source { segment: (segment, loaded), end_offset, position, next_offset, given_up_end }))
            }
            Err(_) if segment.is_deleted() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the keys of some batches.
    fn map_keys(&mut self, from: Offset, source: Option<Source>) -> Result<CleaningStep, LogError> {
        let source = if source.is_some() {
            source
        } else {
            let Some((segment, end_offset)) = self.segments_from(from).into_iter().next() else {
                self.phase = Phase::Group(0);
                return Ok(CleaningStep::Continue { bytes: 0 });
            };
            self.open(segment, end_offset, from)?
        };
        let Some(mut source) = source else {
            self.phase = Phase::Map(from, None);
            return Ok(CleaningStep::Continue { bytes: 0 });
        };
        let (start, dirty_start) = (source.position, self.filter.dirty_start);
        let (filter, transactions, stats) = (&mut self.filter, &mut self.transactions, &mut self.stats);
        let mapped = source.visit_batches(&mut self.buffer, |header, scanner| {
            if header.is_control() || header.next_offset() <= dirty_start {
                return Ok(true);
            }
            if transactions.visit_data(header) {
                return Ok(true);
            }
            let batch = scanner.batch(header)?;
            batch.verify()?;
            for record in batch.records()?.iter() {
                let record = record.map_err(BatchError::from)?;
                let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
                let Some(key) = record.key.filter(|_| offset >= dirty_start) else { continue };
                if !filter.last_offsets.insert(key, offset) {
                    filter.mapped_end = offset;
                    stats.is_map_full = true;
                    return Ok(false);
                }
            }
            Ok(true)
        });
        let bytes = source.position - start;
        stats.bytes_mapped += bytes;
        self.phase = match mapped {
            // The file was truncated, so the log will refuse the result.
            Err(_) if source.segment.0.is_deleted() => Phase::Map(source.end_offset, None),
            Err(error) => return Err(error),
            Ok(()) if stats.is_map_full => Phase::Group(0),
            Ok(()) if source.is_at_end() => Phase::Map(source.end_offset, None),
            Ok(()) => Phase::Map(from, Some(source)),
        };
        Ok(CleaningStep::Continue { bytes })
    }

    /// Starts to copy the segment at an offset, and as many after it as fit into one.
    fn start_group(&mut self, from: Offset) -> Result<CleaningStep, LogError> {
        let Some((first, _)) = self.segments_from(from).into_iter().next() else {
            self.phase = Phase::Complete;
            return Ok(CleaningStep::Commit);
        };
        let base_offset = first.base_offset;
        self.transactions.start_group(from);
        let interval = self.settings.index_interval_bytes;
        self.phase = Phase::Copy(Box::new(GroupCopy {
            base_offset,
            end_offset: base_offset,
            source: None,
            copied: Vec::new(),
            writer: SegmentWriter::create(&self.shared, &self.dir, base_offset, interval, FileKind::cleaned_path)?,
            last_epoch: None,
            removed_end: None,
            has_new_batches: false,
        }));
        Ok(CleaningStep::Continue { bytes: 0 })
    }

    /// Whether a segment that ends at `end_offset` can join the group, whatever remains of it. The first one always
    /// can.
    fn fits(&self, group: &GroupCopy, segment: &Segment, end_offset: Offset) -> bool {
        let size = group.writer.size() + segment.size();
        // An index gets at most one entry for each interval, and one when the segment is sealed.
        let index_entries = size / u64::from(self.settings.index_interval_bytes.max(1)) + 1;
        let index_bytes = index_entries * TIME_ENTRY_BYTES as u64;
        group.copied.is_empty()
            || group.copied.len() < MAX_MERGED_SEGMENTS
                && size <= u64::from(self.settings.segment_bytes)
                && index_bytes <= u64::from(self.settings.segment_index_bytes)
                && SegmentIndexes::fits(group.base_offset, end_offset - 1)
    }

    /// Copies some batches of a group.
    fn copy(&mut self, mut group: Box<GroupCopy>) -> Result<CleaningStep, LogError> {
        let source = match group.source.take() {
            Some(source) => Some(source),
            None => match self.segments_from(group.end_offset).into_iter().next() {
                // The first segment of the group is no longer there.
                next if group.copied.is_empty()
                    && next.as_ref().is_none_or(|(segment, _)| segment.base_offset != group.base_offset) =>
                {
                    None
                }
                Some((segment, end_offset)) if self.fits(&group, &segment, end_offset) => {
                    self.open(segment, end_offset, 0)?
                }
                _ => return self.finish_group(*group),
            },
        };
        let Some(mut source) = source else {
            // Retention has deleted the segment, and so all before it.
            self.phase = Phase::Group(group.base_offset);
            return Ok(CleaningStep::Continue { bytes: 0 });
        };
        let (start, written) = (source.position, group.writer.size());
        let copied = group.copy_batches(&mut source, &mut self.buffer, &mut self.filter, &mut self.transactions);
        let bytes = source.position - start;
        self.stats.bytes_read += bytes;
        let bytes = bytes + group.writer.size() - written;
        match copied {
            // The file was truncated, so the log will refuse the result.
            Err(_) if source.segment.0.is_deleted() => {
                self.phase = Phase::Group(source.end_offset);
                return Ok(CleaningStep::Continue { bytes });
            }
            copied => copied?,
        }
        if source.is_at_end() {
            group.end_offset = source.end_offset;
            group.copied.push(source.segment);
        } else {
            group.source = Some(source);
        }
        self.phase = Phase::Copy(group);
        Ok(CleaningStep::Continue { bytes })
    }

    fn finish_group(&mut self, mut group: GroupCopy) -> Result<CleaningStep, LogError> {
        if let Some(header) = group.removed_end {
            group.writer.append(&header)?;
        }
        if let [(source, _)] = &group.copied[..]
            && !group.has_new_batches
            && group.writer.size() == source.size()
        {
            self.phase = Phase::Group(group.end_offset);
            return Ok(CleaningStep::Continue { bytes: 0 });
        }
        let cleaned = group.writer.finish(group.copied, group.end_offset)?;
        self.stats.bytes_written += cleaned.size;
        self.phase = Phase::Replace(Box::new(cleaned));
        Ok(CleaningStep::Commit)
    }
}

impl GroupCopy {
    fn copy_batches(
        &mut self,
        source: &mut Source,
        buffer: &mut ScanBuffer,
        filter: &mut RecordFilter,
        transactions: &mut CleanedTransactions,
    ) -> Result<(), LogError> {
        let source_size = source.segment.0.size();
        source.visit_batches(buffer, |header, scanner| {
            let epoch = header.partition_leader_epoch;
            let is_new_epoch = self.last_epoch.replace(epoch).is_none_or(|last| epoch > last);
            let is_last = scanner.position() + header.size_bytes() as u64 == source_size;
            let transaction = if !header.is_control() {
                if transactions.visit_data(header) { BatchTransaction::Aborted } else { BatchTransaction::Committed }
            } else if !header.has_producer_id() {
                BatchTransaction::NeededMarker
            } else if let MarkerUse::Needed(aborted) = transactions.visit_marker(header) {
                self.writer.index_aborted(aborted);
                BatchTransaction::NeededMarker
            } else {
                BatchTransaction::UnneededMarker
            };
            let batch = scanner.batch(header)?;
            let mut filtered = filter.filter(&batch, transaction, is_new_epoch)?;
            if filter.planted.has(PlantedBug::SegmentEndsDropped) && is_last {
                filtered = Filtered::Emptied(batch.without_records());
            }
            self.has_new_batches |= matches!(filtered, Filtered::Rewritten(_) | Filtered::Emptied(_));
            self.removed_end = None;
            match filtered {
                Filtered::Unchanged => self.writer.append(batch.bytes)?,
                Filtered::Rewritten(bytes) => self.writer.append(&bytes)?,
                Filtered::Emptied(bytes) => self.writer.append(&bytes)?,
                Filtered::Removed => self.removed_end = Some(batch.without_records()),
            }
            Ok(true)
        })
    }
}

impl Source {
    fn is_at_end(&self) -> bool {
        self.position >= self.segment.0.size()
    }

    /// Visits the next batches, about [`STEP_BYTES`], until `visit` returns false.
    fn visit_batches(
        &mut self,
        buffer: &mut ScanBuffer,
        mut visit: impl FnMut(&BatchHeader, &mut BatchScanner<'_>) -> Result<bool, ScanError>,
    ) -> Result<(), LogError> {
        let (segment, loaded) = &self.segment;
        let mut order = BatchOrder { next_offset: self.next_offset, size: segment.size(), end_offset: self.end_offset };
        let mut scanner = BatchScanner::resume(&*loaded.file, self.position, segment.size(), std::mem::take(buffer));
        let mut visit_next = || -> Result<bool, ScanError> {
            let Some(header) = scanner.peek_in_order(&order)? else { return Ok(false) };
            if header.next_offset() > order.end_offset {
                return Err(offsets_error(&header).into());
            }
            let goes_on = header.next_offset() <= self.given_up_end || visit(&header, &mut scanner)?;
            if goes_on {
                order.skip(&header);
                scanner.skip(&header);
            }
            Ok(goes_on && scanner.position() - self.position < STEP_BYTES)
        };
        let visited = loop {
            match visit_next() {
                Ok(true) => {}
                Ok(false) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        self.position = scanner.position();
        self.next_offset = order.next_offset;
        *buffer = scanner.into_buffer();
        // Otherwise the pass would give the deleted values in an older copy a new seal.
        segment.check_length(&*loaded.file).map_err(ReadError::Disk)?;
        visited.map_err(|error| match error {
            ScanError::Disk(error) => error.into(),
            error @ ScanError::Batch(_) => segment.damaged(self.position, error).into(),
        })
    }
}
