// SPDX-License-Identifier: Apache-2.0
//! Rebuilds the indexes of a sealed segment from its batches, also if one has a corrupt base offset.
//!
//! A read that starts at an index entry trusts that all earlier batches have lower offsets. So neither of two batches that
//! overlap gets an entry: reads reach them from their predecessor and fail there, and the rest of the segment stays readable.

use crate::batch_order::{BatchOrder, offsets_error};
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::producers::ProducerReplay;
use crate::scan::{BatchScanner, ScanError};

/// Builds the indexes from the batches of `scanner`, which is at the start of the segment that `order` describes. Only with a
/// `replay` do they have the aborted transactions.
///
/// # Errors
/// I/O errors, and bytes that are no batch. With a `replay` also a transactional batch whose offset is in doubt. The scanner is
/// then at that batch.
pub(crate) fn rebuild_indexes(
    scanner: &mut BatchScanner<'_>,
    mut order: BatchOrder,
    interval: u32,
    mut replay: Option<&mut ProducerReplay>,
) -> Result<SegmentIndexes, ScanError> {
    let base = order.next_offset;
    let mut builder = IndexBuilder::new(base);
    // A batch that is too high overlaps with its successor, and either of them may be the corrupt one.
    let mut follows_high_batch = false;
    // `lowest` has the lowest base offset that the batch can have.
    while let Some(lowest) = scanner.peek_at_offset(order.next_offset)? {
        let in_order = match scanner.peek_in_order(&order) {
            Ok(header) => header.filter(|header| SegmentIndexes::fits(base, header.last_offset())),
            Err(ScanError::Batch(_)) => None,
            Err(error) => return Err(error),
        };
        let header = if let Some(header) = in_order.filter(|_| !follows_high_batch) {
            builder.add(&header, scanner.position() as u32, interval);
            header
        } else if SegmentIndexes::fits(base, lowest.last_offset()) && !(replay.is_some() && lowest.is_transactional()) {
            // Its timestamp counts, so that a search by time does not skip it.
            builder.update_max(&lowest);
            lowest
        } else {
            return Err(offsets_error(&lowest).into());
        };
        if let Some(replay) = &mut replay {
            builder.indexes.aborted.extend(replay.apply(&header, scanner.control(&header)?));
        }
        follows_high_batch = in_order.is_none()
            && match scanner.peek() {
                Err(ScanError::Batch(_)) => false,
                stored => stored?.is_some_and(|stored| stored.base_offset > order.next_offset),
            };
        order.skip(&header);
        scanner.skip(&header);
    }
    Ok(builder.seal())
}
