// SPDX-License-Identifier: Apache-2.0
//! What tiered storage needs to know about a log without waiting for its writer: the sizes and ages of the segments, and the
//! producer state at an earlier offset.

use crate::error::{LogError, ReadError};
use crate::file_names::FileKind;
use crate::open_transactions::confirm_transactions;
use crate::partition_files::read_producer_snapshot;
use crate::producers::{ProducerReplay, ProducerSnapshot};
use crate::reader::{LogReader, SharedState};
use crate::scan::{BatchScanner, ScanError};
use crate::segment::Segment;
use odradek_disk::{DiskError, DiskOperation};
use odradek_model::{Offset, Timestamp};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The offsets, size and age of one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSpan {
    /// The base offset, which may be below the local start.
    pub base: Offset,
    /// The base offset of the next segment, or the log end.
    pub end: Offset,
    /// The size of its batches.
    pub bytes: u64,
    /// The timestamp from which `retention.ms` counts. It is `Timestamp::MAX` if the segment cannot be read.
    pub newest_timestamp: Timestamp,
    /// When the last batch was appended.
    pub last_append_ms: Timestamp,
}

impl LogReader {
    /// Tells the log which offsets may be in the bucket; `None` if the partition starts with this log. The log keeps the leader
    /// epochs from the start of the range on, and writes no producer snapshot that lacks batches of the range. Does no I/O.
    pub fn set_remote_offsets(&self, offsets: Option<Range<Offset>>) {
        *self.shared.remote_offsets.lock() = offsets;
    }

    /// Tells the log to which generation the objects with these offsets belong. Does no I/O.
    pub fn set_tiered_generation(&self, generation: u32) {
        self.shared.tiered_generation.store(generation, Ordering::Relaxed);
    }

    /// Whether `offset` lies in a damaged range. Does no I/O.
    pub fn is_damaged_at(&self, offset: Offset) -> bool {
        self.shared.damage.limit_read(offset, Offset::MAX).is_err()
    }

    /// The current segments, oldest first. The last one is the active segment. Blocks to load the time index of each sealed
    /// segment that has not been read since the log was opened.
    pub fn segment_spans(&self) -> Vec<SegmentSpan> {
        let damage = &self.shared.damage;
        // Before the segments are listed, so that they contain all records below it.
        let mut end = self.log_end_offset();
        let mut spans: Vec<SegmentSpan> = Vec::new();
        for segment in self.shared.segments().iter().rev() {
            let base = segment.base_offset;
            let newest_timestamp = match spans.last() {
                // The timestamps of damaged records are unknown, so they stay for as long as the next segment.
                Some(next) if !damage.within(&(base..end)).is_empty() => next.newest_timestamp,
                _ => self.shared.newest_timestamp(segment).unwrap_or(Timestamp::MAX),
            };
            let (bytes, last_append_ms) = (segment.size(), segment.last_append_ms());
            spans.push(SegmentSpan { base, end: end.max(base), bytes, newest_timestamp, last_append_ms });
            end = base;
        }
        spans.reverse();
        spans
    }

    /// The size of the batches from the one that contains `offset` to the log end. If the segment with `offset` cannot be read,
    /// all of it counts. May block.
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        if offset >= self.log_end_offset() {
            return 0;
        }
        let all = self.shared.segments();
        let segments = segments_from(&all, offset);
        let partial = segments.first().filter(|first| first.base_offset < offset);
        let skipped = partial.map_or(0, |first| self.position_in(&all, first, offset).unwrap_or(0));
        segments.iter().map(|segment| segment.size()).sum::<u64>().saturating_sub(skipped)
    }

    /// The position of the first batch in `segment` that ends above `offset`.
    fn position_in(&self, all: &[Arc<Segment>], segment: &Segment, offset: Offset) -> Result<u64, ReadError> {
        if let Some(position) = segment.hint(offset) {
            return Ok(position);
        }
        let mut order = self.shared.order(all, segment);
        let (file, indexed) = segment.look_up_before(self.shared.disk(), &self.shared.cache, offset)?;
        let found = segment.find_batch(&*file, indexed, &mut order, None, |header| header.last_offset() >= offset)?;
        Ok(found.map_or(order.size, |(position, _)| position))
    }

    /// The producer state after all batches that end at or below `offset`. Blocks to read the batch headers since the previous
    /// snapshot, which is usually at the start of the segment.
    ///
    /// # Errors
    /// Fails if `offset` is outside the log, if the batches cannot be read, or if no snapshot covers the records in the bucket.
    pub fn producers_at(&self, offset: Offset, now_ms: Timestamp) -> Result<ProducerSnapshot, ReadError> {
        let replayed = self.with_segments(|list| {
            self.shared.check(offset)?;
            let replayed = self.replay_producers(&list.segments, offset, now_ms);
            // A deletion explains a missing file.
            self.shared.check(offset).and(replayed)
        })?;
        replayed.ok_or_else(|| {
            let cause =
                io::Error::new(io::ErrorKind::NotFound, format!("no producer snapshot at or below offset {offset}"));
            DiskError::new(DiskOperation::Open, &self.shared.directory.path, cause).into()
        })
    }

    fn replay_producers(
        &self,
        segments: &[Arc<Segment>],
        offset: Offset,
        now_ms: Timestamp,
    ) -> Result<Option<ProducerSnapshot>, ReadError> {
        let SharedState { cache, damage, directory, .. } = &*self.shared;
        let Some(mut replay) = self.start_replay(segments[0].base_offset, offset)? else { return Ok(None) };
        let from = replay.from;
        if from < offset
            && let Some(damage) = damage.within(&(from..offset)).pop()
        {
            return Err(ReadError::Damaged(Box::new(damage)));
        }
        for segment in segments_from(segments, from).iter().take_while(|segment| segment.base_offset < offset) {
            let mut order = self.shared.order(segments, segment);
            let (file, position) = segment.look_up_before(self.shared.disk(), cache, from)?;
            let mut scanner = BatchScanner::headers(&*file, position, order.size);
            replay.set_times(segment.last_append_ms(), now_ms);
            let mut scan = || {
                while order.next_offset < offset
                    && let Some(header) = scanner.peek_in_order(&order)?
                    && header.next_offset() <= offset
                {
                    replay.apply(&header, scanner.verified_control(&header, order.end_offset)?);
                    order.skip(&header);
                    scanner.skip(&header);
                    scanner.adapt_read_size(&header);
                }
                Ok::<_, ScanError>(())
            };
            scan().map_err(|error| segment.damaged(scanner.position(), error))?;
        }
        let producers = confirm_transactions(replay, segments, (self.shared.disk(), &**cache), directory.planted)?;
        Ok(Some(ProducerSnapshot::at(offset, producers)))
    }

    /// Starts at the newest valid snapshot up to `offset`, or else at the first segment if no remote record precedes that.
    fn start_replay(&self, first_base: Offset, offset: Offset) -> Result<Option<ProducerReplay>, ReadError> {
        let (disk, dir) = (self.shared.disk(), &self.shared.directory.path);
        let files = disk.list(dir)?.into_iter().filter_map(|entry| FileKind::parse(&entry.name));
        let usable =
            files.filter(|(kind, at)| *kind == FileKind::ProducerSnapshot && (first_base..=offset).contains(at));
        let snapshots: BTreeSet<Offset> = usable.map(|(_, at)| at).collect();
        for at in snapshots.into_iter().rev() {
            match read_producer_snapshot(disk, dir, at) {
                Ok(Some(producers)) => return Ok(Some(ProducerReplay::new(producers, at))),
                Err(LogError::Disk(error)) => return Err(error.into()),
                Ok(None) | Err(_) => {}
            }
        }
        Ok((!self.shared.follows_remote_record(first_base)).then(|| ProducerReplay::without_snapshot(first_base)))
    }
}

/// The segments from the one that contains `offset` on.
fn segments_from(segments: &[Arc<Segment>], offset: Offset) -> &[Arc<Segment>] {
    &segments[segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)..]
}
