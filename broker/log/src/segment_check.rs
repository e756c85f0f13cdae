// SPDX-License-Identifier: Apache-2.0
//! Validates the batches of a segment that may not have been fsynced, and finds the end of the valid ones.
//!
//! The checksum does not cover a batch's base offset and leader epoch, which the log assigns. These are checked
//! against the neighbouring batches.

use crate::aborted::AbortedTransaction;
use crate::active_file::BatchEnd;
use crate::batch_order::BatchOrder;
use crate::error::LogError;
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::scan::{BatchScanner, ScanError};
use odradek_disk::DiskFile;
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::{BatchError, BatchHeader, ControlRecord};

/// A segment and its valid prefix.
pub(crate) struct CheckedSegment {
    pub(crate) indexes: IndexBuilder,
    /// The end of the batches that are known to be fsynced.
    pub(crate) synced: BatchEnd,
    pub(crate) valid_bytes: u64,
    pub(crate) end_offset: Offset,
    pub(crate) first_timestamp: Option<Timestamp>,
    pub(crate) invalid: Option<InvalidBatch>,
}

/// Why the valid part of a segment ends.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum InvalidBatch {
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// Base offset or leader epoch are wrong. The checksum is valid.
    #[error("base offset {base_offset} or leader epoch {leader_epoch} contradicts the neighbouring batches")]
    Misplaced { base_offset: Offset, leader_epoch: LeaderEpoch },
}

/// What is known about a segment before the check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckContext {
    /// Batches below it were fsynced; a wrong checksum alone does not make them invalid.
    pub(crate) recovery_point: Offset,
    /// Leader epoch at the start of the segment, if known. Used only to decide which of two batches is wrong.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// Base offset of the next segment, the end of the log at a clean shutdown, or `Offset::MAX`.
    pub(crate) end_offset: Offset,
    pub(crate) known_gaps: KnownGaps,
}

/// Where a gap before the last batch of a log can be real. That batch has no successor that would reveal a base offset
/// which is too high.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KnownGaps {
    /// This log may have compacted the batches that end at or below this offset, or is known to have reached it.
    pub(crate) compacted_end: Offset,
    /// A gap that was copied from a leader ends at or below this offset, since the removal offset is stored first.
    pub(crate) copied_end: Offset,
}

impl KnownGaps {
    /// Accepts every gap.
    pub(crate) const ANYWHERE: Self = Self { compacted_end: Offset::MAX, copied_end: Offset::MAX };

    /// Whether the batch starts above `expected`, although no compaction can have removed the records in between.
    fn contradict(self, header: &BatchHeader, expected: Offset) -> bool {
        header.base_offset > expected.max(self.copied_end) && header.next_offset() > self.compacted_end
    }
}

/// Whether a batch may follow at offset `expected`.
fn is_next_batch(header: &BatchHeader, base: Offset, expected: Offset) -> bool {
    header.base_offset >= expected && SegmentIndexes::fits(base, header.last_offset())
}

fn misplaced_batch(header: &BatchHeader) -> InvalidBatch {
    InvalidBatch::Misplaced { base_offset: header.base_offset, leader_epoch: header.partition_leader_epoch }
}

/// A valid batch that has not yet been compared with its successor.
struct UnconfirmedBatch {
    header: BatchHeader,
    control: Option<ControlRecord>,
    position: u64,
    /// See [`BatchScanner::verified_timestamp`].
    max_timestamp: Timestamp,
}

/// Which of two neighbouring batches is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Misplaced {
    First,
    Second,
}

/// Checks that two neighbouring batches are consistent, and returns the wrong one otherwise. The first is wrong if
/// the second is consistent with what precedes both: records up to `end_offset`, the last in `epoch`.
fn find_misplaced(
    (end_offset, epoch): (Offset, Option<LeaderEpoch>),
    first: &BatchHeader,
    second: &BatchHeader,
    recovery_point: Offset,
) -> Option<Misplaced> {
    // Fsynced batches are not truncated because of an epoch.
    let epochs_agree =
        second.partition_leader_epoch >= first.partition_leader_epoch || first.next_offset() <= recovery_point;
    if second.base_offset >= first.next_offset() && epochs_agree {
        return None;
    }
    let records = first.next_offset() - first.base_offset;
    let second_fits = second.base_offset >= end_offset.saturating_add(records)
        && epoch.is_none_or(|epoch| second.partition_leader_epoch >= epoch);
    Some(if second_fits { Misplaced::First } else { Misplaced::Second })
}

/// Checks all headers of a segment, and the checksums of batches that end above the recovery point.
pub(crate) fn check_segment(
    file: &dyn DiskFile,
    base: Offset,
    size: u64,
    context: CheckContext,
    index_interval: u32,
    count: &mut dyn FnMut(u64),
    on_batch: &mut dyn FnMut(&BatchHeader, Option<ControlRecord>) -> Option<AbortedTransaction>,
) -> Result<CheckedSegment, LogError> {
    let mut checked = CheckedSegment {
        indexes: IndexBuilder::new(base),
        synced: BatchEnd { position: 0, next_offset: base },
        valid_bytes: 0,
        end_offset: base,
        first_timestamp: None,
        invalid: None,
    };
    let mut epoch = context.epoch;
    let mut candidate: Option<UnconfirmedBatch> = None;
    let mut scanner = BatchScanner::whole(file, 0, size);
    loop {
        let position = scanner.position();
        let next = match next_valid_batch(&mut scanner, &context) {
            Ok(Some(UnconfirmedBatch { header, .. }))
                if !is_next_batch(&header, base, checked.end_offset) || position > u64::from(u32::MAX) =>
            {
                checked.invalid = Some(misplaced_batch(&header));
                None
            }
            Ok(next) => next,
            Err(ScanError::Disk(error)) => return Err(error.into()),
            Err(ScanError::Batch(error)) => {
                checked.invalid = Some(error.into());
                None
            }
        };
        if let Some(UnconfirmedBatch { header, control, position, max_timestamp }) = candidate.take() {
            let before = (checked.end_offset, epoch);
            let wrong =
                next.as_ref().and_then(|next| find_misplaced(before, &header, &next.header, context.recovery_point));
            let order = BatchOrder { next_offset: checked.end_offset, size, end_offset: context.end_offset };
            let is_moved = order.is_moved_out(&header) || context.known_gaps.contradict(&header, checked.end_offset);
            if wrong == Some(Misplaced::First) || (next.is_none() && is_moved) {
                checked.invalid = Some(misplaced_batch(&header));
                return Ok(checked);
            }
            checked.indexes.indexes.aborted.extend(on_batch(&header, control));
            epoch = Some(header.partition_leader_epoch);
            checked.first_timestamp.get_or_insert(header.max_timestamp);
            checked.indexes.add(&BatchHeader { max_timestamp, ..header }, position as u32, index_interval);
            checked.valid_bytes = position + header.size_bytes() as u64;
            checked.end_offset = header.next_offset();
            if checked.end_offset <= context.recovery_point {
                checked.synced = BatchEnd { position: checked.valid_bytes, next_offset: checked.end_offset };
            }
            count(header.size_bytes() as u64);
            if let Some(next) = next.as_ref().filter(|_| wrong.is_some()) {
                checked.invalid = Some(misplaced_batch(&next.header));
                return Ok(checked);
            }
        }
        let Some(next) = next else { return Ok(checked) };
        scanner.skip(&next.header);
        candidate = Some(next);
    }
}

/// The next batch. Above the recovery point, each wrong checksum is an error.
fn next_valid_batch(
    scanner: &mut BatchScanner<'_>,
    context: &CheckContext,
) -> Result<Option<UnconfirmedBatch>, ScanError> {
    let Some(header) = scanner.peek()? else { return Ok(None) };
    let (max_timestamp, control) = if header.next_offset() > context.recovery_point {
        scanner.batch(&header)?.verify()?;
        (header.max_timestamp, scanner.control(&header)?)
    } else {
        let end_offset = context.end_offset.min(context.recovery_point);
        (scanner.verified_timestamp(&header)?, scanner.verified_control(&header, end_offset)?)
    };
    Ok(Some(UnconfirmedBatch { header, control, position: scanner.position(), max_timestamp }))
}
