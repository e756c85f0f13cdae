// SPDX-License-Identifier: Apache-2.0
//! The part of a footer that a Fetch needs: the blocks of the object, and its aborted transactions.

use std::ops::Range;

use bytes::BufMut as _;
use odradek_log::AbortedTransaction;
use odradek_model::{ObjectEntry, Offset, Timestamp};
use odradek_records::BatchHeader;

use crate::codec::Decoder;
use crate::error::{FormatError, ensure};

const BLOCK_ENTRY_BYTES: usize = 36;
const ABORTED_ENTRY_BYTES: usize = 32;
/// Two million aborted transactions. A transaction takes at least 140 bytes of records, so 256 MiB contain fewer.
pub(crate) const MAX_INDEX_BYTES: usize = 64 << 20;

/// Consecutive batches that are read and verified together. A block begins where the previous one ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Block {
    /// The offset after the last batch.
    pub(crate) end: Offset,
    pub(crate) end_position: u64,
    /// The largest timestamp of the first batch that has one, by which consumer lag is measured.
    pub(crate) first_timestamp: Timestamp,
    pub(crate) max_timestamp: Timestamp,
    /// Also covers the offsets and leader epochs of the batches, which their own checksums omit.
    pub(crate) crc: u32,
}

impl Block {
    /// A block without batches.
    pub(crate) fn at(position: u64) -> Self {
        Self { end: 0, end_position: position, first_timestamp: -1, max_timestamp: -1, crc: 0 }
    }

    /// Extends everything except the checksum by one batch.
    pub(crate) fn add(&mut self, header: &BatchHeader) {
        self.end = header.next_offset();
        self.end_position += header.size_bytes() as u64;
        // A batch that compaction has emptied keeps a timestamp that no record has.
        if header.record_count > 0 {
            self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        }
        if self.first_timestamp < 0 {
            self.first_timestamp = self.max_timestamp;
        }
    }
}

/// The blocks of an object, and the aborted transactions that overlap it. Blocks are numbered from 0.
#[derive(Debug)]
pub struct ObjectIndex {
    pub(crate) entry: ObjectEntry,
    pub(crate) blocks: Vec<Block>,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

impl ObjectIndex {
    /// The blocks that fit into `max_bytes`, but at least one, from the block with the first batch that ends above
    /// `offset`. Returns `None` if the object has no such batch.
    pub fn select(&self, offset: Offset, max_bytes: usize) -> Option<Range<usize>> {
        let first = self.count_up_to(offset);
        let limit = self.position_of(first).saturating_add(max_bytes as u64);
        let end = self.blocks.partition_point(|block| block.end_position <= limit);
        (first < self.blocks.len()).then(|| first..end.max(first + 1))
    }

    /// The range of bytes that these blocks take in the object.
    pub fn positions(&self, blocks: &Range<usize>) -> Range<u64> {
        self.position_of(blocks.start)..self.position_of(blocks.end)
    }

    /// The memory that the index takes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.blocks.as_slice()) + size_of_val(self.aborted.as_slice())
    }

    /// The number of blocks that end at or below `offset`.
    pub(crate) fn count_up_to(&self, offset: Offset) -> usize {
        self.blocks.partition_point(|block| block.end <= offset)
    }

    /// The offset at which a block begins. Its first batch may begin later, or in the first block earlier.
    pub(crate) fn base_of(&self, block: usize) -> Offset {
        self.blocks[..block].last().map_or(self.entry.name.base, |previous| previous.end)
    }

    pub(crate) fn position_of(&self, block: usize) -> u64 {
        self.blocks[..block].last().map_or(0, |previous| previous.end_position)
    }

    pub(crate) fn encode(blocks: &[Block], aborted: &[AbortedTransaction]) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32(blocks.len() as u32);
        for block in blocks {
            out.put_i64(block.end);
            out.put_u64(block.end_position);
            out.put_i64(block.first_timestamp);
            out.put_i64(block.max_timestamp);
            out.put_u32(block.crc);
        }
        out.put_u32(aborted.len() as u32);
        for transaction in aborted {
            out.put_i64(transaction.producer_id);
            out.put_i64(transaction.first_offset);
            out.put_i64(transaction.last_offset);
            out.put_i64(transaction.last_stable_offset);
        }
        out
    }

    pub(crate) fn decode(mut input: Decoder<'_>, entry: &ObjectEntry) -> Result<Self, FormatError> {
        let blocks = input.sequence(BLOCK_ENTRY_BYTES, |input| {
            Ok(Block {
                end: input.i64()?,
                end_position: input.u64()?,
                first_timestamp: input.i64()?,
                max_timestamp: input.i64()?,
                crc: input.u32()?,
            })
        })?;
        let aborted = input.sequence(ABORTED_ENTRY_BYTES, |input| {
            Ok(AbortedTransaction {
                producer_id: input.i64()?,
                first_offset: input.i64()?,
                last_offset: input.i64()?,
                last_stable_offset: input.i64()?,
            })
        })?;
        input.finish()?;
        let (mut end, mut position) = (entry.name.base, 0);
        for block in &blocks {
            ensure(block.end > end && block.end_position > position, "the blocks in the index are out of order")?;
            (end, position) = (block.end, block.end_position);
        }
        ensure(end <= entry.name.end, "a batch ends above the end of the object")?;
        ensure(position == entry.record_bytes, "the blocks in the index do not end at the footer")?;
        ensure(max_timestamp(&blocks) == entry.max_timestamp, "the index contradicts the object's largest timestamp")?;
        let is_valid = |aborted: &AbortedTransaction| (0..=aborted.last_offset).contains(&aborted.first_offset);
        ensure(aborted.iter().all(is_valid), "an aborted transaction has invalid offsets")?;
        Ok(Self { entry: *entry, blocks, aborted })
    }
}

/// The largest timestamp in these blocks, or -1 if there is none.
pub(crate) fn max_timestamp(blocks: &[Block]) -> Timestamp {
    blocks.iter().fold(-1, |max, block| block.max_timestamp.max(max))
}
