// SPDX-License-Identifier: Apache-2.0
//! Builds and decodes whole objects.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::crc32_iscsi;
use odradek_model::{ObjectEntry, ObjectName, Timestamp, TopicId, TopicIdPartition};

use crate::blocks::{Blocks, check_first_batch, verified_batches, verify_batches};
use crate::codec::MAX_RECORD_BYTES;
use crate::error::{FormatError, ensure};
use crate::footer::{FOOTER_READ_BYTES, Footer, FooterHeader, FooterState, TRAILER_BYTES};
use crate::index::{Block, ObjectIndex, max_timestamp};
use crate::list::ObjectList;

/// After this number of blocks, further blocks take up to [`LARGE_BLOCK_BYTES`] even if smaller ones are configured. No
/// index then has more than about 8,000 blocks, which are 300 kB.
const MAX_SMALL_BLOCKS: usize = 4096;
/// The default of `remote.log.block.bytes`.
const LARGE_BLOCK_BYTES: usize = 256 << 10;

/// Collects batches in memory, and appends the footer.
#[derive(Debug)]
pub struct ObjectBuilder {
    block_bytes: usize,
    bytes: Vec<u8>,
    closed: Vec<Block>,
    /// The block that receives the next batch.
    open: Block,
    is_backup: bool,
    /// [`ObjectEntry::merges`] and [`ObjectEntry::span_ms`], if the object replaces others.
    merge: Option<(u32, u32)>,
}

impl ObjectBuilder {
    /// Allocates memory for `expected_bytes` of batches. A block contains at most `block_bytes`, or one larger batch.
    pub fn new(block_bytes: usize, expected_bytes: usize) -> Self {
        let expected_bytes = expected_bytes.min(MAX_RECORD_BYTES as usize);
        // With space for a usual footer, a large object is not copied when the footer is appended.
        let bytes = Vec::with_capacity(expected_bytes + (expected_bytes / 16).min(FOOTER_READ_BYTES as usize));
        Self { block_bytes, bytes, closed: Vec::new(), open: Block::at(0), is_backup: false, merge: None }
    }

    /// Sets [`Footer::is_backup`].
    #[must_use]
    pub fn for_backup(self, is_backup: bool) -> Self {
        Self { is_backup, ..self }
    }

    pub(crate) fn merging(self, merges: u32, span_ms: u32) -> Self {
        Self { merge: Some((merges, span_ms)), ..self }
    }

    /// Appends whole batches.
    ///
    /// # Errors
    /// Fails, and appends nothing, if a batch is incomplete, damaged or out of order, or if the object gets too large.
    pub fn push(&mut self, batches: &[u8]) -> Result<(), FormatError> {
        ensure((self.bytes.len() + batches.len()) as u64 <= MAX_RECORD_BYTES, "the object is too large")?;
        verify_batches(batches, self.open.end)?;
        // Doubling the capacity would exceed the memory that the caller has reserved.
        self.bytes.reserve_exact(batches.len());
        self.bytes.extend_from_slice(batches);
        for batch in verified_batches(batches) {
            let min_bytes = if self.closed.len() < MAX_SMALL_BLOCKS { 0 } else { LARGE_BLOCK_BYTES };
            if self.open_bytes().len() + batch.bytes.len() > self.block_bytes.max(min_bytes) {
                self.close_block();
            }
            self.open.add(&batch.header);
        }
        Ok(())
    }

    /// The size of the batches so far.
    pub fn record_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Appends the footer, and returns the object. An object without batches stands for a gap in the offsets.
    ///
    /// # Errors
    /// Fails if a reader would reject the object, for example because it does not continue `earlier`.
    pub fn finish(
        mut self,
        key: TopicIdPartition,
        name: ObjectName,
        earlier: &ObjectList,
        state: FooterState,
        now_ms: Timestamp,
    ) -> Result<(Bytes, Footer), FormatError> {
        self.close_block();
        let Self { mut bytes, closed: blocks, is_backup, merge, .. } = self;
        let (merges, span_ms) = merge.unwrap_or((earlier.last().map_or(0, |last| last.merges), 0));
        check_first_batch(&bytes, name.base)?;
        let (index, encoded_state) = (ObjectIndex::encode(&blocks, &state.aborted), state.encode());
        let mut list = earlier.clone();
        let footer_bytes = 2 * TRAILER_BYTES + index.len() + list.prepare_push() + encoded_state.len();
        let entry = ObjectEntry {
            name,
            size: (bytes.len() + footer_bytes) as u64,
            record_bytes: bytes.len() as u64,
            bytes_before: earlier.last().map_or(0, |last| last.bytes_before.saturating_add(last.record_bytes)),
            stored_before: earlier.last().map_or(0, |last| last.stored_before.saturating_add(last.size)),
            max_timestamp: max_timestamp(&blocks),
            created_ms: now_ms,
            span_ms,
            merges,
        };
        list.push(entry)?;
        let parts = [index, list.encode(), encoded_state];
        let header = FooterHeader::encode(key, &entry, &parts, is_backup);
        bytes.reserve_exact(footer_bytes);
        bytes.extend_from_slice(&header);
        for part in parts {
            bytes.extend_from_slice(&part);
        }
        bytes.extend_from_slice(&header);
        // Local segments are deleted because this object exists, so its footer first passes the checks of a reader.
        FooterHeader::from_end(key, &name, bytes.len() as u64, &bytes)?
            .decode_footer(&bytes[entry.record_bytes as usize..])?;
        if bytes.capacity() - bytes.len() > bytes.len() / 8 {
            bytes.shrink_to_fit();
        }
        Ok((bytes.into(), Footer { entry, list, state, is_backup }))
    }

    fn open_bytes(&self) -> &[u8] {
        let start = self.closed.last().map_or(0, |block| block.end_position);
        &self.bytes[start as usize..self.open.end_position as usize]
    }

    fn close_block(&mut self) {
        if !self.open_bytes().is_empty() {
            self.closed.push(Block { crc: crc32_iscsi(self.open_bytes()), ..self.open });
            self.open = Block::at(self.open.end_position);
        }
    }
}

/// Checks every byte of an object, and returns its batches and its footer.
///
/// # Errors
/// Fails if the object is damaged, or is not the object with this name in this partition.
pub fn decode_object(key: TopicIdPartition, name: &ObjectName, object: &Bytes) -> Result<(Bytes, Footer), FormatError> {
    let slice = |range: Range<u64>| object.slice(range.start as usize..range.end as usize);
    let header = FooterHeader::from_end(key, name, object.len() as u64, object)?;
    let footer = header.decode_footer(&slice(header.footer_range()))?;
    let index = header.decode_index(&slice(header.index_range()))?;
    let (numbers, batches) = (0..index.blocks.len(), slice(0..footer.entry.record_bytes));
    Blocks::verify(Arc::new(index), numbers, batches.clone())?;
    Ok((batches, footer))
}

/// Checks every byte of an object, and returns a copy for the same partition of another topic, and the original's footer.
/// The copy has the same name and size, so the lists of later objects remain valid.
///
/// # Errors
/// Fails if the object is damaged, or is not the object with this name in this partition.
pub fn rebind_object(
    key: TopicIdPartition,
    name: &ObjectName,
    object: &Bytes,
    topic: TopicId,
) -> Result<(Bytes, Footer), FormatError> {
    let (batches, footer) = decode_object(key, name, object)?;
    let mut copy = object.to_vec();
    for position in [batches.len(), object.len() - TRAILER_BYTES] {
        FooterHeader::set_topic_id(&mut copy[position..], topic);
    }
    Ok((copy.into(), footer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEY, batch, footer_state};

    #[test]
    fn a_rebound_object_equals_one_that_was_built_for_the_other_topic() {
        let name = ObjectName { generation: 1, base: 10, end: 30, leader_epoch: 2, id: 1, previous: 0 };
        let other = TopicIdPartition { topic: TopicId::ZERO, ..KEY };
        let [object, expected] = [KEY, other].map(|key| {
            let mut builder = ObjectBuilder::new(200, 0);
            builder.push(&batch(10..12, 1)).unwrap();
            builder.finish(key, name, &ObjectList::new(4), footer_state(), 1000).unwrap().0
        });
        assert_eq!(rebind_object(KEY, &name, &object, other.topic).unwrap().0, expected);
        // A new checksum must not hide damage.
        for position in 0..object.len() {
            let mut flipped = object.to_vec();
            flipped[position] ^= 1;
            assert!(rebind_object(KEY, &name, &flipped.into(), other.topic).is_err(), "position {position}");
        }
    }
}
