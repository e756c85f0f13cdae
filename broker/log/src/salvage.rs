// SPDX-License-Identifier: Apache-2.0
//! Rebuilds indexes and producer state from a sealed segment, even if one of its batches has a corrupt base offset.
//!
//! A batch whose offset is in doubt is treated as if it directly followed its predecessor. This estimate can be wrong
//! only by the size of a gap, which contains no records. The batch gets no index entry, because a read that starts at
//! an entry assumes that all earlier batches have lower offsets. Reads therefore reach the batch from its predecessor
//! and fail there, while the rest of the segment stays readable.

use crate::aborted::AbortedTransaction;
use crate::batch_order::{BatchOrder, offsets_error};
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::scan::{BatchScanner, ScanError};
use odradek_records::BatchHeader;

/// Whether the base offset of a batch agrees with its neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BaseOffset {
    Stored,
    /// It is replaced by the lowest one that the batch can have.
    Estimated,
}

/// Calls `visit` for each batch of `scanner`, which is at the start or at an index entry of the segment that `order` describes.
///
/// # Errors
/// Fails on an I/O error, at bytes that are not a batch, or if `visit` returns an error. The scanner is then at that
/// batch.
pub(crate) fn visit_batches(
    scanner: &mut BatchScanner<'_>,
    mut order: BatchOrder,
    mut visit: impl FnMut(&mut BatchScanner<'_>, &BatchHeader, BaseOffset) -> Result<(), ScanError>,
) -> Result<(), ScanError> {
    let base = order.next_offset;
    let fits = |header: &BatchHeader| SegmentIndexes::fits(base, header.last_offset());
    // A batch that is too high overlaps with its successor, and either of them may be the corrupt one.
    let mut follows_high_batch = false;
    loop {
        let in_order = match scanner.peek_in_order(&order) {
            Ok(None) => return Ok(()),
            Ok(header) => header.filter(fits),
            Err(ScanError::Batch(_)) => None,
            Err(error) => return Err(error),
        };
        let (header, base_offset) = match in_order.filter(|_| !follows_high_batch) {
            Some(header) => (header, BaseOffset::Stored),
            None => match scanner.peek_at_offset(order.next_offset)? {
                Some(header) if fits(&header) => (header, BaseOffset::Estimated),
                Some(header) => return Err(offsets_error(&header).into()),
                None => return Ok(()),
            },
        };
        follows_high_batch = in_order.is_none()
            && match scanner.peek() {
                Err(ScanError::Batch(_)) => false,
                stored => stored?.is_some_and(|stored| stored.base_offset > order.next_offset),
            };
        visit(scanner, &header, base_offset)?;
        order.skip(&header);
        scanner.skip(&header);
    }
}

/// Builds the indexes of a segment. `replay` returns the transaction that a batch aborts. The other arguments and the errors
/// are those of [`visit_batches`].
pub(crate) fn rebuild_indexes(
    scanner: &mut BatchScanner<'_>,
    order: BatchOrder,
    interval: u32,
    mut replay: impl FnMut(&mut BatchScanner<'_>, &BatchHeader) -> Result<Option<AbortedTransaction>, ScanError>,
) -> Result<SegmentIndexes, ScanError> {
    let mut builder = IndexBuilder::new(order.next_offset);
    visit_batches(scanner, order, |scanner, header, base_offset| {
        let indexed = BatchHeader { max_timestamp: scanner.verified_timestamp(header)?, ..*header };
        match base_offset {
            BaseOffset::Stored => builder.add(&indexed, scanner.position() as u32, interval),
            // A search by time must not skip it.
            BaseOffset::Estimated => builder.update_max(&indexed),
        }
        builder.indexes.aborted.extend(replay(scanner, header)?);
        Ok(())
    })?;
    Ok(builder.seal())
}
