// SPDX-License-Identifier: Apache-2.0
//! Finds records by their timestamps: the first record at or after a time, and the record with the largest timestamp.

use crate::batch_order::BatchOrder;
use crate::error::ReadError;
use crate::reader::LogReader;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::Segment;
use odradek_disk::DiskFile;
use odradek_model::{LeaderEpoch, Offset, Timestamp, TimestampType};
use odradek_records::{Batch, BatchHeader};
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

/// A record found by timestamp (`FileRecords.TimestampAndOffset` in Kafka).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampAndOffset {
    /// Timestamp of the record.
    pub timestamp: Timestamp,
    /// Offset of the record.
    pub offset: Offset,
    /// Leader epoch of the batch.
    pub leader_epoch: LeaderEpoch,
}

impl LogReader {
    /// The first record below `up_to` with a timestamp of at least `timestamp`.
    ///
    /// # Errors
    /// `Damaged` if a damaged range directly precedes the result, since the wanted record is then probably in that range.
    /// `CorruptBatch` if a batch that the search finds or passes fails its checksum.
    pub fn offset_for_time(
        &self,
        timestamp: Timestamp,
        up_to: Offset,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        self.offset_for_time_in(timestamp, 0..up_to)
    }

    /// Like [`Self::offset_for_time`], among the local records with these offsets.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::offset_for_time`].
    pub fn offset_for_time_in(
        &self,
        timestamp: Timestamp,
        offsets: Range<Offset>,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        let up_to = offsets.end;
        self.search(offsets, |segments, start| {
            let found = self.offset_for_time_from(segments, start, timestamp, up_to)?;
            let offset = found.map_or(up_to.min(self.log_end_offset()), |found| found.offset);
            self.shared.damage.limit_read((offset - 1).max(start), up_to)?;
            Ok(found)
        })
    }

    fn offset_for_time_from(
        &self,
        segments: &[Arc<Segment>],
        start: Offset,
        timestamp: Timestamp,
        up_to: Offset,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        let (disk, cache) = (self.shared.disk(), &*self.shared.cache);
        for segment in segments.iter().take_while(|segment| segment.base_offset < up_to) {
            if segment.max_timestamp(disk, cache)? < timestamp {
                continue;
            }
            let (file, indexed) = segment.look_up(disk, cache, |indexes| indexes.position_of_timestamp(timestamp))?;
            let mut position = segment.skip_damage(indexed, start);
            segment.check_length(&*file)?;
            let mut order = self.shared.order(segments, segment);
            let wanted = |header: &BatchHeader| header.max_timestamp >= timestamp && header.last_offset() >= start;
            loop {
                let next = segment.find_batch(&*file, position, &mut order, Some(start), wanted)?;
                // A corrupt timestamp would hide records, and a queue or a consumer would then start after them.
                let end = next.map_or(order.size, |(at, header)| at + header.size_bytes() as u64);
                segment.verify_checksums(&*file, position..end, start..up_to)?;
                let Some((at, header)) = next.filter(|(_, header)| header.base_offset < up_to) else { break };
                let found = first_record(&*file, segment, at, &header, timestamp, start.max(segment.base_offset))?;
                if let Some(found) = found {
                    return Ok((found.offset < up_to).then_some(found));
                }
                order.skip(&header);
                position = end;
            }
        }
        Ok(None)
    }

    /// The record with the largest timestamp below `up_to`, the first one if there are several. Unlike in Kafka, never a
    /// deleted one.
    ///
    /// # Errors
    /// Fails if a segment cannot be read or is corrupt, or if the log is truncated or closed during the search.
    pub fn max_timestamp(&self, up_to: Offset) -> Result<Option<TimestampAndOffset>, ReadError> {
        self.max_timestamp_in(0..up_to)
    }

    /// Like [`Self::max_timestamp`], among the local records with these offsets.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::max_timestamp`].
    pub fn max_timestamp_in(&self, offsets: Range<Offset>) -> Result<Option<TimestampAndOffset>, ReadError> {
        let up_to = offsets.end;
        self.search(offsets, |segments, start| self.max_timestamp_from(segments, start, up_to))
    }

    fn max_timestamp_from(
        &self,
        all: &[Arc<Segment>],
        start: Offset,
        up_to: Offset,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        let (disk, cache) = (self.shared.disk(), &*self.shared.cache);
        let mut segments = Vec::new();
        for segment in all.iter().take_while(|segment| segment.base_offset < up_to) {
            segments.push((segment.max_timestamp(disk, cache)?, segment));
        }
        // Usually the first segment has the record. The others are searched only if it was deleted there.
        segments.sort_by_key(|(largest, _)| Reverse(*largest));
        let mut newest: Option<TimestampAndOffset> = None;
        for (largest, segment) in segments {
            let is_older = |newest: TimestampAndOffset| {
                (largest, Reverse(segment.base_offset)) < (newest.timestamp, Reverse(newest.offset))
            };
            if !newest.is_some_and(is_older)
                && let Some(found) = self.newest_in(segment, self.shared.order(all, segment), largest, start, up_to)?
                && newest.is_none_or(|newest| newest.order() < found.order())
            {
                newest = Some(found);
            }
        }
        Ok(newest)
    }

    /// The record of a segment with the largest timestamp. `largest` is the highest timestamp that the segment ever contained.
    ///
    /// Usually reads the batches of one index interval. If the record was deleted, or is not below `up_to`, it reads further
    /// batches of the segment.
    fn newest_in(
        &self,
        segment: &Segment,
        bounds: BatchOrder,
        largest: Timestamp,
        start: Offset,
        up_to: Offset,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        let (disk, cache) = (self.shared.disk(), &*self.shared.cache);
        let (file, first) = segment.look_up_before(disk, cache, start)?;
        segment.check_length(&*file)?;
        // No earlier batch has a larger timestamp than this one.
        let (_, indexed) = segment.look_up(disk, cache, |indexes| indexes.position_of_newest(up_to))?;
        let mut from = indexed.max(first);
        loop {
            // The newest whole batch, the newest record of a batch with deleted ones, and the largest timestamp of batches
            // of which compaction has left only the header.
            let (mut whole, mut part, mut emptied) = (None::<(u64, BatchHeader)>, None::<TimestampAndOffset>, -1);
            let mut known = -1;
            let (mut scanner, mut order) = (BatchScanner::headers(&*file, from, bounds.size), bounds);
            while known < largest
                && let Some(header) =
                    scanner.peek_in_order(&order).map_err(|error| segment.damaged(scanner.position(), error))?
                && header.next_offset() <= up_to
            {
                if header.last_offset() >= start && header.max_timestamp > known {
                    if header.record_count == 0 {
                        emptied = emptied.max(header.max_timestamp);
                    } else if header.base_offset < start {
                        part = newest_record(&*file, segment, scanner.position(), &header, start)?;
                        known = part.map_or(known, |part| part.timestamp);
                    } else {
                        whole = Some((scanner.position(), header));
                        known = header.max_timestamp;
                    }
                }
                order.skip(&header);
                scanner.skip(&header);
            }
            // A corrupt timestamp would hide the newest record, or make an older one look like it.
            segment.verify_checksums(&*file, from..scanner.position(), start..up_to)?;
            if emptied > known && from > first {
                // The index names the emptied batch, so earlier ones can be newer than those after it.
                from = first;
                continue;
            }
            return match whole {
                Some((position, header)) => newest_record(&*file, segment, position, &header, start),
                None => Ok(part),
            };
        }
    }
}

impl TimestampAndOffset {
    /// Orders by timestamp. Of several records with the same one, the first is the highest.
    fn order(&self) -> (Timestamp, Reverse<Offset>) {
        (self.timestamp, Reverse(self.offset))
    }
}

/// The record of a batch with the largest timestamp at or after `from`, the first one if there are several. If the records
/// cannot be decoded, returns the first offset of the batch.
fn newest_record(
    file: &dyn DiskFile,
    segment: &Segment,
    position: u64,
    header: &BatchHeader,
    from: Offset,
) -> Result<Option<TimestampAndOffset>, ReadError> {
    let mut newest = None::<TimestampAndOffset>;
    let keep_newest = |found: TimestampAndOffset| {
        if newest.is_none_or(|newest| newest.order() < found.order()) {
            newest = Some(found);
        }
        false
    };
    let by_header = search_records(file, segment, position, header, from, keep_newest)?;
    Ok(by_header.or(newest))
}

/// The first record of a batch at or after `from` with at least `timestamp`. If the records cannot be decoded,
/// returns the first offset of the batch: an earlier offset is better than a failed lookup.
fn first_record(
    file: &dyn DiskFile,
    segment: &Segment,
    position: u64,
    header: &BatchHeader,
    timestamp: Timestamp,
    from: Offset,
) -> Result<Option<TimestampAndOffset>, ReadError> {
    search_records(file, segment, position, header, from, |record| record.timestamp >= timestamp)
}

/// The first record of a batch at or after `from` for which `is_wanted` returns true. Returns the first offset of the batch,
/// with its largest timestamp, if all records have this timestamp, or if they cannot be decoded.
fn search_records(
    file: &dyn DiskFile,
    segment: &Segment,
    position: u64,
    header: &BatchHeader,
    from: Offset,
    mut is_wanted: impl FnMut(TimestampAndOffset) -> bool,
) -> Result<Option<TimestampAndOffset>, ReadError> {
    let found =
        |timestamp, offset| TimestampAndOffset { timestamp, offset, leader_epoch: header.partition_leader_epoch };
    let by_header = found(header.max_timestamp, header.base_offset.max(from));
    // Compaction may have deleted the first records.
    let is_whole = header.record_count > header.last_offset_delta;
    if header.timestamp_type() == TimestampType::LogAppendTime && is_whole {
        return Ok(Some(by_header));
    }
    let mut bytes = Vec::new();
    file.read_append(&mut bytes, header.size_bytes(), position)?;
    let batch = Batch::parse(&bytes).map_err(|error| segment.damaged(position, ScanError::Batch(error)))?;
    let Ok(records) = batch.records() else { return Ok(Some(by_header)) };
    for record in records.iter() {
        let Ok(record) = record else { return Ok(Some(by_header)) };
        let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
        let record = found(header.record_timestamp(record.timestamp_delta), offset);
        if offset >= from && is_wanted(record) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
