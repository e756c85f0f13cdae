// SPDX-License-Identifier: Apache-2.0
//! Reads the contents of an object from a local log: its batches, and the producers at its ends.
use std::ops::Range;

use odradek_log::{LogReader, ProducerSnapshot, ReadError};
use odradek_model::{Offset, Timestamp};
use odradek_tiering::upload::{DraftError, ObjectDraft};

/// The size of one read of the log. A larger batch is read alone.
const READ_BYTES: usize = 1 << 20;

/// Why a log has not supplied the batches of an object.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FillError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Draft(#[from] DraftError),
    #[error("the batch at offset {0} is not stable yet")]
    Unstable(Offset),
}

/// Adds batches until the object is full or the offsets end. Returns the end of the object. Blocks.
pub(crate) fn fill(
    reader: &LogReader,
    Range { start: base, end: up_to }: Range<Offset>,
    max_bytes: usize,
    draft: &mut ObjectDraft,
) -> Result<Offset, FillError> {
    let mut next = base;
    while next < up_to && draft.record_bytes() < max_bytes {
        let free_bytes = max_bytes - draft.record_bytes();
        let slice = reader.read(next, free_bytes.min(READ_BYTES), up_to, true)?;
        if slice.bytes.is_empty() {
            // Either compaction has removed the remaining offsets, or the plan ends inside the next batch.
            let following = reader.read(next, 0, Offset::MAX, true)?;
            if following.bytes.is_empty() || following.base_offset >= up_to {
                next = up_to;
            }
            break;
        }
        if next > base && slice.bytes.len() > free_bytes {
            break;
        }
        // A failure makes the log verify the segment, which leads to its repair.
        if let Some(end) = draft.push(&slice.bytes).inspect_err(|_| reader.suspect_offset(slice.base_offset))? {
            return Ok(end);
        }
        next = slice.next_offset;
    }
    if next == base {
        return Err(FillError::Unstable(base));
    }
    Ok(next)
}

/// The producers at `end`, as far as the local log shows them. Blocks.
pub(crate) fn local_producers(
    reader: &LogReader,
    end: Offset,
    now_ms: Timestamp,
) -> Result<ProducerSnapshot, ReadError> {
    let (mut producers, mut next) = (ProducerSnapshot::default(), reader.local_start().0);
    if reader.log_end_offset() < end {
        return Ok(producers);
    }
    match reader.producers_at(end.max(next), now_ms) {
        // The log has no producer snapshot, but its batches still show the transactions that have local records.
        Err(ReadError::Disk(error)) if error.is_not_found() => {}
        result => return result,
    }
    while next < end {
        let slice = reader.read(next, READ_BYTES, end, true)?;
        if slice.bytes.is_empty() {
            break;
        }
        producers.apply(&slice.bytes, now_ms);
        next = slice.next_offset;
    }
    Ok(producers)
}
