// SPDX-License-Identifier: Apache-2.0
//! The sparse offset index and time index of a segment, both in memory and in Kafka's file formats.
//!
//! - An entry of the offset index (`OffsetIndex`) takes 8 bytes. It contains the last offset of a batch, relative to
//!   the segment's base offset, and the batch's position in the file, in 32 bits each.
//! - An entry of the time index (`TimeIndex`) takes 12 bytes. It contains the largest timestamp so far, and the
//!   relative last offset of the batch with that timestamp.
//!
//! In each index, both fields increase strictly. The index of aborted transactions is in the module `aborted`.

use crate::aborted::{self, ABORTED_ENTRY_BYTES, AbortedTransaction};
use crc_fast::CrcAlgorithm;
use odradek_model::{Offset, Timestamp};
use odradek_records::BatchHeader;

/// Size of an offset index entry.
pub(crate) const OFFSET_ENTRY_BYTES: usize = 8;
/// Size of a time index entry.
pub(crate) const TIME_ENTRY_BYTES: usize = 12;
/// Bytes between the entries of an index that is rebuilt without the topic's settings: the default of `index.interval.bytes`.
pub(crate) const REBUILT_INDEX_INTERVAL: u32 = 4096;

/// A time index entry: `timestamp` is the largest timestamp up to `offset`, and belongs to the batch that ends at
/// `offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimestampOffset {
    /// Milliseconds, or -1.
    pub(crate) timestamp: Timestamp,
    /// Last offset of the batch.
    pub(crate) offset: Offset,
}

/// Both indexes of one segment, each limited by `segment.index.bytes` (checked before each append).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SegmentIndexes {
    base_offset: Offset,
    offsets: Vec<(u32, u32)>,
    times: Vec<(Timestamp, u32)>,
    /// The transactions whose abort marker is in the segment, in the order of the markers.
    pub(crate) aborted: Vec<AbortedTransaction>,
}

impl SegmentIndexes {
    pub(crate) fn new(base_offset: Offset) -> Self {
        Self { base_offset, offsets: Vec::new(), times: Vec::new(), aborted: Vec::new() }
    }

    /// Whether one more entry would exceed `max_bytes` in any file. As in Kafka, one time index entry is
    /// reserved for sealing the segment.
    pub(crate) fn is_full(&self, max_bytes: u32) -> bool {
        let max_bytes = max_bytes as usize;
        self.offsets.len() >= max_bytes / OFFSET_ENTRY_BYTES
            || self.times.len() + 1 >= max_bytes / TIME_ENTRY_BYTES
            || self.aborted.len() >= (max_bytes / ABORTED_ENTRY_BYTES).max(1)
    }

    /// The size of the three index files together.
    pub(crate) fn file_bytes(&self) -> u64 {
        let bytes = self.offsets.len() * OFFSET_ENTRY_BYTES
            + self.times.len() * TIME_ENTRY_BYTES
            + self.aborted.len() * ABORTED_ENTRY_BYTES;
        bytes as u64
    }

    /// Whether the offset fits into 32 bits relative to the base offset.
    pub(crate) fn fits(base_offset: Offset, offset: Offset) -> bool {
        offset >= base_offset && offset - base_offset <= i64::from(i32::MAX)
    }

    fn relative(&self, offset: Offset) -> u32 {
        assert!(Self::fits(self.base_offset, offset), "relative offset overflows; the segment should have been rolled");
        (offset - self.base_offset) as u32
    }

    /// Adds the batch at `position` that ends at `last_offset`.
    pub(crate) fn push_offset(&mut self, last_offset: Offset, position: u32) {
        let relative = self.relative(last_offset);
        // A corrupt segment may have decreasing offsets. Skipping entries keeps the index valid.
        if self.offsets.last().is_none_or(|last| last.0 < relative && last.1 < position) {
            self.offsets.push((relative, position));
        }
    }

    /// Adds the largest timestamp so far, if it has increased since the last entry.
    pub(crate) fn push_time(&mut self, max: TimestampOffset) {
        if max.timestamp > self.last_timestamp_entry().timestamp {
            let relative = self.relative(max.offset);
            self.times.push((max.timestamp, relative));
        }
    }

    /// The last time index entry; timestamp -1 if the index is empty.
    pub(crate) fn last_timestamp_entry(&self) -> TimestampOffset {
        self.times.last().map_or(TimestampOffset { timestamp: -1, offset: self.base_offset }, |&(timestamp, offset)| {
            TimestampOffset { timestamp, offset: self.base_offset + i64::from(offset) }
        })
    }

    /// Position of an indexed batch at or before the one with `offset`.
    pub(crate) fn position_of(&self, offset: Offset) -> u32 {
        let after = self.offsets.partition_point(|entry| self.base_offset + i64::from(entry.0) <= offset);
        after.checked_sub(1).map_or(0, |at| self.offsets[at].1)
    }

    /// Position of an indexed batch that ends before `offset`, or 0. A scan from there passes the predecessor of the batch
    /// with `offset`.
    pub(crate) fn position_before(&self, offset: Offset) -> u32 {
        self.position_of(offset - 1)
    }

    /// Position of the first indexed batch after `position`.
    pub(crate) fn position_after(&self, position: u64) -> Option<u64> {
        self.entry_after(position).map(|(_, position)| position)
    }

    /// Last offset and position of the first indexed batch after `position`.
    pub(crate) fn entry_after(&self, position: u64) -> Option<(Offset, u64)> {
        self.offset_entry(self.offsets.partition_point(|entry| u64::from(entry.1) <= position))
    }

    /// Last offset and position of the batch of an offset index entry.
    pub(crate) fn offset_entry(&self, at: usize) -> Option<(Offset, u64)> {
        self.offsets.get(at).map(|&(offset, position)| (self.base_offset + i64::from(offset), position.into()))
    }

    /// A time index entry.
    pub(crate) fn time_entry(&self, at: usize) -> Option<TimestampOffset> {
        let &(timestamp, offset) = self.times.get(at)?;
        Some(TimestampOffset { timestamp, offset: self.base_offset + i64::from(offset) })
    }

    /// Offset in the last offset index entry, or the base offset.
    pub(crate) fn last_offset(&self) -> Offset {
        self.base_offset + self.offsets.last().map_or(0, |entry| i64::from(entry.0))
    }

    /// Position in the last offset index entry, or 0.
    pub(crate) fn last_position(&self) -> u32 {
        self.offsets.last().map_or(0, |entry| entry.1)
    }

    /// Position of an indexed batch before the first one with a timestamp of at least `timestamp`, or 0.
    pub(crate) fn position_of_timestamp(&self, timestamp: Timestamp) -> u32 {
        let after = self.times.partition_point(|entry| entry.0 <= timestamp);
        after.checked_sub(1).map_or(0, |at| self.position_before(self.base_offset + i64::from(self.times[at].1)))
    }

    /// Position of an indexed batch before the one with the largest timestamp of the last entry below `up_to`, or 0.
    pub(crate) fn position_of_newest(&self, up_to: Offset) -> u32 {
        let after = self.times.partition_point(|entry| self.base_offset + i64::from(entry.1) < up_to);
        after.checked_sub(1).map_or(0, |at| self.position_before(self.base_offset + i64::from(self.times[at].1)))
    }

    /// Whether the time index has an entry for this batch with another timestamp than its header.
    pub(crate) fn contradicts_timestamp(&self, header: &BatchHeader) -> bool {
        let relative = header.last_offset() - self.base_offset;
        let at = self.times.binary_search_by_key(&relative, |entry| i64::from(entry.1));
        at.is_ok_and(|at| self.times[at].0 != header.max_timestamp)
    }

    /// Memory use, for the limit of the cache.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.offsets.capacity() * size_of::<(u32, u32)>()
            + self.times.capacity() * size_of::<(Timestamp, u32)>()
            + self.aborted.capacity() * size_of::<AbortedTransaction>()
    }

    /// Content of the offset index file.
    pub(crate) fn encode_offsets(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_BYTES);
        for (offset, position) in &self.offsets {
            bytes.extend_from_slice(&offset.to_be_bytes());
            bytes.extend_from_slice(&position.to_be_bytes());
        }
        bytes
    }

    /// Content of the time index file.
    pub(crate) fn encode_times(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.times.len() * TIME_ENTRY_BYTES);
        for (timestamp, offset) in &self.times {
            bytes.extend_from_slice(&timestamp.to_be_bytes());
            bytes.extend_from_slice(&offset.to_be_bytes());
        }
        bytes
    }

    /// Checksum of all index files of a segment of `log_bytes` bytes. Index files of an earlier, shorter segment have
    /// another one.
    pub(crate) fn checksum(&self, log_bytes: u64) -> [u8; 4] {
        let aborted = aborted::encode(&self.aborted);
        let parts = [&log_bytes.to_be_bytes()[..], &self.encode_offsets(), &self.encode_times(), &aborted];
        (crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &parts.concat()) as u32).to_be_bytes()
    }

    /// Decodes offset index and time index of a segment of `log_bytes` bytes. `None` if an index is corrupt: incomplete
    /// entries, values that do not increase, or positions beyond the segment.
    pub(crate) fn decode(base_offset: Offset, offsets: &[u8], times: &[u8], log_bytes: u64) -> Option<Self> {
        let (offset_entries, rest) = offsets.as_chunks::<OFFSET_ENTRY_BYTES>();
        let (time_entries, time_rest) = times.as_chunks::<TIME_ENTRY_BYTES>();
        if !rest.is_empty() || !time_rest.is_empty() {
            return None;
        }
        let offsets: Vec<(u32, u32)> = offset_entries
            .iter()
            .map(|[a, b, c, d, e, f, g, h]| {
                (u32::from_be_bytes([*a, *b, *c, *d]), u32::from_be_bytes([*e, *f, *g, *h]))
            })
            .collect();
        let times: Vec<(Timestamp, u32)> = time_entries
            .iter()
            .map(|[a, b, c, d, e, f, g, h, i, j, k, l]| {
                (i64::from_be_bytes([*a, *b, *c, *d, *e, *f, *g, *h]), u32::from_be_bytes([*i, *j, *k, *l]))
            })
            .collect();
        let in_range = offsets.iter().all(|entry| i32::try_from(entry.0).is_ok() && u64::from(entry.1) < log_bytes)
            && times.iter().all(|entry| i32::try_from(entry.1).is_ok() && entry.0 >= 0);
        let rising = offsets.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1)
            && times.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1);
        // Sealing a segment always adds a time index entry, unless no batch has a timestamp.
        (in_range && rising).then_some(Self { base_offset, offsets, times, aborted: Vec::new() })
    }
}

/// Builds indexes as batches are appended. As in Kafka, a batch gets an entry if more than `index.interval.bytes`
/// were written since the last entry.
#[derive(Debug, Clone)]
pub(crate) struct IndexBuilder {
    pub(crate) indexes: SegmentIndexes,
    pub(crate) bytes_since_entry: u64,
    pub(crate) max: TimestampOffset,
}

impl IndexBuilder {
    pub(crate) fn new(base_offset: Offset) -> Self {
        let indexes = SegmentIndexes::new(base_offset);
        Self { bytes_since_entry: 0, max: indexes.last_timestamp_entry(), indexes }
    }

    /// Counts the timestamp of a batch, without an entry for it.
    pub(crate) fn update_max(&mut self, header: &BatchHeader) {
        if header.max_timestamp > self.max.timestamp {
            self.max = TimestampOffset { timestamp: header.max_timestamp, offset: header.last_offset() };
        }
    }

    pub(crate) fn add(&mut self, header: &BatchHeader, position: u32, interval: u32) {
        self.update_max(header);
        if self.bytes_since_entry > u64::from(interval) {
            self.indexes.push_offset(header.last_offset(), position);
            self.indexes.push_time(self.max);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size_bytes() as u64;
    }

    /// The complete indexes, with the final time index entry.
    pub(crate) fn seal(mut self) -> SegmentIndexes {
        self.indexes.push_time(self.max);
        self.indexes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> SegmentIndexes {
        let mut indexes = SegmentIndexes::new(100);
        indexes.push_offset(109, 5000);
        indexes.push_offset(119, 10_000);
        indexes.push_time(TimestampOffset { timestamp: 7, offset: 109 });
        indexes.push_time(TimestampOffset { timestamp: 7, offset: 119 });
        indexes.push_time(TimestampOffset { timestamp: 9, offset: 119 });
        indexes
    }

    #[test]
    fn lookups_return_a_position_at_or_before_the_batch() {
        let indexes = sample();
        assert_eq!([100, 108, 109, 118, 119, 500].map(|o| indexes.position_of(o)), [0, 0, 5000, 5000, 10_000, 10_000]);
        assert_eq!([0, 6, 7, 8, 9, 10].map(|t| indexes.position_of_timestamp(t)), [0, 0, 0, 0, 5000, 5000]);
        assert_eq!(indexes.last_timestamp_entry(), TimestampOffset { timestamp: 9, offset: 119 });
    }

    #[test]
    fn index_files_round_trip_and_corrupt_ones_are_rejected() {
        let indexes = sample();
        let (offsets, times) = (indexes.encode_offsets(), indexes.encode_times());
        assert_eq!(offsets[..8], [0, 0, 0, 9, 0, 0, 0x13, 0x88]);
        assert_eq!(times.len(), 24);
        assert_eq!(SegmentIndexes::decode(100, &offsets, &times, 20_000).as_ref(), Some(&indexes));
        assert_eq!(SegmentIndexes::decode(100, &offsets, &times, 10_000), None, "a position beyond the segment");
        for cut in 0..offsets.len() {
            let decoded = SegmentIndexes::decode(100, &offsets[..cut], &times, 20_000);
            assert_eq!(decoded.is_some(), cut % 8 == 0);
        }
        let mut unordered = offsets.clone();
        unordered[3] = 200;
        assert_eq!(SegmentIndexes::decode(100, &unordered, &times, 20_000), None);
    }

    #[test]
    fn the_index_is_full_with_one_time_index_entry_left() {
        let mut indexes = sample();
        assert!(!indexes.is_full(48));
        assert!(indexes.is_full(47), "of three time index entries two are used and one is reserved");
        indexes.push_offset(129, 15_000);
        assert!(indexes.is_full(24));
        assert!(!SegmentIndexes::new(100).is_full(24), "an empty index of aborted transactions is never full");
    }
}
