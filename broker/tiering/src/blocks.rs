// SPDX-License-Identifier: Apache-2.0
//! Verifies blocks that were read from an object, and finds batches and timestamps in them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::crc32_iscsi;
use odradek_log::{AbortedTransaction, TimestampAndOffset};
use odradek_model::{Offset, Timestamp};
use odradek_records::{Batch, Batches};

use crate::error::{FormatError, ensure};
use crate::index::{Block, ObjectIndex};

/// Whole batches from one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteBatches {
    /// The batches. Empty only if the first batch is larger than the reader allows.
    pub records: Bytes,
    /// The offset at which the next read continues.
    pub next_offset: Offset,
    /// The aborted transactions that overlap the batches.
    pub aborted: Vec<AbortedTransaction>,
}

/// The result of a search for the first record with at least a given timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SearchOutcome {
    /// The first such record.
    Found(TimestampAndOffset),
    /// There is no such record. No searched record has a timestamp above this one, which is -1 or below the given one.
    AtMost(Timestamp),
}

/// Consecutive blocks of one object that have passed all checks.
#[derive(Debug)]
pub struct Blocks {
    pub(crate) index: Arc<ObjectIndex>,
    numbers: Range<usize>,
    bytes: Bytes,
}

impl Blocks {
    /// Checks the bytes of the blocks that [`ObjectIndex::select`] has returned.
    ///
    /// # Errors
    /// Fails if a checksum is wrong, or if the batches are not what the index says.
    pub fn verify(index: Arc<ObjectIndex>, numbers: Range<usize>, bytes: Bytes) -> Result<Self, FormatError> {
        let positions = index.positions(&numbers);
        ensure(bytes.len() as u64 == positions.end - positions.start, "a block is truncated")?;
        let mut rest = &bytes[..];
        for number in numbers.clone() {
            let block = &index.blocks[number];
            let (content, later) = rest.split_at((block.end_position - index.position_of(number)) as usize);
            verify_block(&index, number, content).map_err(|error| {
                FormatError(format!("{error} (offsets {} to {})", index.base_of(number), block.end - 1))
            })?;
            rest = later;
        }
        Ok(Self { index, numbers, bytes })
    }

    /// The offset after the last batch.
    pub fn end(&self) -> Offset {
        self.index.base_of(self.numbers.end)
    }

    /// The offsets of the first batch that ends above `offset`, which must be below [`Self::end`].
    pub fn first_batch(&self, offset: Offset) -> Range<Offset> {
        let header = self.batches_from(offset).next().expect("the last batch ends above the offset").header;
        header.base_offset..header.next_offset()
    }

    /// The batches that end within `offsets` and fit into `max_bytes`. With `first_batch_always`, the first one may be
    /// larger. The result keeps at most twice its length in memory.
    pub fn read(&self, offsets: Range<Offset>, max_bytes: usize, first_batch_always: bool) -> RemoteBatches {
        let rest = self.bytes_from(offsets.start);
        let (mut length, mut first_offset, mut next_offset) = (0, Offset::MAX, offsets.start);
        for Batch { header, bytes } in verified_batches(rest) {
            let fits = length + bytes.len() <= max_bytes || (length == 0 && first_batch_always);
            if !fits || header.next_offset() > offsets.end {
                break;
            }
            length += bytes.len();
            first_offset = first_offset.min(header.base_offset);
            next_offset = header.next_offset();
        }
        let records = &rest[..length];
        let is_small = length < self.bytes.len() / 2;
        let records = if is_small { Bytes::copy_from_slice(records) } else { self.bytes.slice_ref(records) };
        let aborted = self.index.aborted.iter().copied();
        let aborted =
            aborted.filter(|aborted| aborted.last_offset >= first_offset && aborted.first_offset < next_offset);
        RemoteBatches { records, next_offset, aborted: aborted.collect() }
    }

    /// Finds the first record within `offsets` that has at least `timestamp`. Decompresses one batch at a time.
    pub fn search(&self, offsets: Range<Offset>, timestamp: Timestamp) -> SearchOutcome {
        let mut largest = -1;
        let batches = self.batches_from(offsets.start).take_while(|batch| batch.header.base_offset < offsets.end);
        for batch in batches.filter(|batch| batch.header.record_count > 0) {
            match search_batch(&batch, &offsets, timestamp) {
                SearchOutcome::AtMost(bound) => largest = bound.max(largest),
                found @ SearchOutcome::Found(_) => return found,
            }
        }
        SearchOutcome::AtMost(largest)
    }

    fn batches_from(&self, offset: Offset) -> impl Iterator<Item = Batch<'_>> {
        verified_batches(self.bytes_from(offset))
    }

    /// The bytes from the first batch that ends above `offset`.
    fn bytes_from(&self, offset: Offset) -> &[u8] {
        let block = self.index.count_up_to(offset).clamp(self.numbers.start, self.numbers.end);
        let skipped = self.index.positions(&(self.numbers.start..block));
        let rest = &self.bytes[(skipped.end - skipped.start) as usize..];
        let earlier = verified_batches(rest).take_while(|batch| batch.header.next_offset() <= offset);
        &rest[earlier.map(|batch| batch.bytes.len()).sum::<usize>()..]
    }
}

pub(crate) fn verified_batches(bytes: &[u8]) -> impl Iterator<Item = Batch<'_>> {
    Batches::new(bytes).map(|batch| batch.expect("the batches were verified"))
}

/// Checks that the batches are whole and intact, and follow each other from `next_offset` on.
pub(crate) fn verify_batches(bytes: &[u8], mut next_offset: Offset) -> Result<(), FormatError> {
    for batch in Batches::new(bytes) {
        let batch = batch?;
        batch.verify()?;
        ensure(batch.header.base_offset >= next_offset, "a batch begins below the end of the previous one")?;
        next_offset = batch.header.next_offset();
    }
    Ok(())
}

/// Checks the first of an object's verified batches. It may begin below the base, since a log start can lie inside a batch.
pub(crate) fn check_first_batch(bytes: &[u8], base: Offset) -> Result<(), FormatError> {
    let is_inside = verified_batches(bytes).next().is_none_or(|batch| batch.header.next_offset() > base);
    ensure(is_inside, "the first batch lies below the base of the object")
}

fn verify_block(index: &ObjectIndex, number: usize, bytes: &[u8]) -> Result<(), FormatError> {
    let mut found = Block { crc: crc32_iscsi(bytes), ..Block::at(index.position_of(number)) };
    ensure(found.crc == index.blocks[number].crc, "a block has a wrong checksum")?;
    verify_batches(bytes, if number == 0 { 0 } else { index.base_of(number) })?;
    check_first_batch(bytes, index.entry.name.base)?;
    verified_batches(bytes).for_each(|batch| found.add(&batch.header));
    ensure(found == index.blocks[number], "a block contradicts the index")
}

fn search_batch(batch: &Batch<'_>, offsets: &Range<Offset>, wanted: Timestamp) -> SearchOutcome {
    let header = &batch.header;
    if header.max_timestamp < wanted {
        return SearchOutcome::AtMost(header.max_timestamp);
    }
    let leader_epoch = header.partition_leader_epoch;
    let found = |timestamp, offset| SearchOutcome::Found(TimestampAndOffset { timestamp, offset, leader_epoch });
    // As in the local log, records that cannot be decoded give the start of their batch, so that the client skips nothing.
    let by_header = found(header.max_timestamp, header.base_offset.max(offsets.start));
    let Ok(records) = batch.records() else { return by_header };
    let mut largest = -1;
    for record in records.iter() {
        let Ok(record) = record else { return by_header };
        let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
        let timestamp = header.record_timestamp(record.timestamp_delta);
        if offsets.contains(&offset) {
            if timestamp >= wanted {
                return found(timestamp, offset);
            }
            largest = timestamp.max(largest);
        }
    }
    SearchOutcome::AtMost(largest)
}
