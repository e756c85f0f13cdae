// SPDX-License-Identifier: Apache-2.0
//! Checks the base offsets of the batches that a read passes over.
//!
//! No checksum covers a base offset, so neither a consumer nor a follower would notice a corrupt one: they would skip
//! records, or receive them with the wrong offsets.
//!
//! If a base offset is too low, the batch overlaps with the one before it. If it is too high, the jump looks like a gap
//! left by compaction, but the batch overlaps with the one after it, or with the end of the segment. Corruption goes
//! unnoticed only if it moves a batch within a real gap.

use odradek_model::Offset;
use odradek_records::{BatchError, BatchHeader};
use std::collections::BTreeMap;
use std::ops::Range;

/// What is known about the next batch of a segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchOrder {
    /// It starts at this offset or later.
    pub(crate) next_offset: Offset,
    /// Size of the segment, in bytes.
    pub(crate) size: u64,
    /// All batches within `size` end at this offset or earlier.
    pub(crate) end_offset: Offset,
}

impl BatchOrder {
    /// For a scan of a segment whose end offset is not known.
    pub(crate) fn unbounded(base_offset: Offset, size: u64) -> Self {
        Self { next_offset: base_offset, size, end_offset: Offset::MAX }
    }

    /// For a scan of a whole segment. `sizes` has the size of each segment of the log by its base offset.
    pub(crate) fn of_listed(base_offset: Offset, sizes: &BTreeMap<Offset, u64>) -> Self {
        let end_offset = sizes.range(base_offset + 1..).next().map_or(Offset::MAX, |(next, _)| *next);
        Self { next_offset: base_offset, size: sizes[&base_offset], end_offset }
    }

    /// Checks the batch at `position`. After a gap it calls `header_at` with the position of the successor, which returns
    /// `None` for bytes that are no header.
    ///
    /// # Errors
    /// [`BatchError::Offsets`] if the batch overlaps with a neighbour, or the error of `header_at`.
    pub(crate) fn check<E: From<BatchError>>(
        &self,
        header: &BatchHeader,
        position: u64,
        header_at: impl FnOnce(u64) -> Result<Option<BatchHeader>, E>,
    ) -> Result<(), E> {
        if header.base_offset == self.next_offset {
            return Ok(());
        }
        if header.base_offset > self.next_offset {
            let after = position + header.size_bytes() as u64;
            let successor = if after < self.size { header_at(after)? } else { None };
            if header.next_offset() <= successor.map_or(self.end_offset, |successor| successor.base_offset) {
                return Ok(());
            }
        }
        Err(offsets_error(header).into())
    }

    /// Whether records are lost if a segment ends at the start of these offsets and the next one starts at their end. A follower
    /// leaves a gap between segments only if it exceeds the 32-bit offsets of a segment.
    pub(crate) fn is_hole(offsets: &Range<Offset>) -> bool {
        !offsets.is_empty() && offsets.end - offsets.start <= i64::from(i32::MAX)
    }

    /// Whether the batch ends beyond the end offset, but would fit below it without the gap before it.
    pub(crate) fn is_moved_out(&self, header: &BatchHeader) -> bool {
        let offsets = header.next_offset() - header.base_offset;
        header.next_offset() > self.end_offset && self.next_offset.saturating_add(offsets) <= self.end_offset
    }

    /// Moves past a batch that has been checked.
    pub(crate) fn skip(&mut self, header: &BatchHeader) {
        self.next_offset = header.next_offset();
    }
}

/// The error for a batch whose base offset contradicts its neighbours or its segment.
pub(crate) fn offsets_error(header: &BatchHeader) -> BatchError {
    let BatchHeader { base_offset, last_offset_delta, record_count, .. } = *header;
    BatchError::Offsets { base_offset, last_offset_delta, record_count }
}
