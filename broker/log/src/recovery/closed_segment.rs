// SPDX-License-Identifier: Apache-2.0
//! Opens the last segment after a clean shutdown, using the index files that the shutdown wrote.

use crate::active_file::BatchEnd;
use crate::batch_order::BatchOrder;
use crate::error::{LogError, ReadError};
use crate::file_names::{FileKind, INDEX_CHECKSUM};
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::partition_files::{read_aborted_index, read_indexes};
use crate::recovery::replay::ReplayedState;
use crate::recovery::{ListedFiles, LogLoader};
use crate::recovery_report::LogRecoveryReport;
use crate::scan::{BatchScanner, ScanError};
use crate::segment_check::{CheckedSegment, KnownGaps};
use odradek_disk::{DiskFile, read_small_file};
use odradek_model::Offset;
use odradek_records::BatchHeader;

impl LogLoader<'_> {
    /// Reads the indexes that the clean shutdown has written for the active segment; `None` if their checksum is wrong. An
    /// empty segment needs no files, and most logs of an idle broker have only that one.
    pub(super) fn read_closed_indexes(
        &self,
        files: &ListedFiles,
        base: Offset,
    ) -> Result<Option<SegmentIndexes>, LogError> {
        let size = files.sizes[&base];
        if size == 0 {
            return Ok(Some(SegmentIndexes::new(base)));
        }
        let checksum = read_small_file(self.disk, &self.dir.join(INDEX_CHECKSUM), 4).ok().flatten();
        let empty = SegmentIndexes::new(base);
        if !files.aborted.contains(&base) && checksum.as_deref() == Some(&empty.checksum(size)) {
            return Ok(Some(empty));
        }
        let Some(mut indexes) = read_indexes(self.disk, self.dir, base, size)? else { return Ok(None) };
        if files.aborted.contains(&base) {
            indexes.aborted = match read_aborted_index(self.disk, self.dir, base) {
                Err(ReadError::CorruptAbortedIndex { .. }) => return Ok(None),
                aborted => aborted?,
            };
        }
        Ok(Some(indexes).filter(|indexes| checksum.as_deref() == Some(&indexes.checksum(size))))
    }

    /// Opens the last segment after a clean shutdown. With `stored` indexes it reads only headers after their last entry.
    /// Without them the replay must start at the segment or before it. If a batch is invalid, it checks the whole segment.
    pub(super) fn open_closed_segment(
        &self,
        file: &dyn DiskFile,
        bounds: BatchOrder,
        stored: Option<SegmentIndexes>,
        state: &mut ReplayedState,
        report: &mut LogRecoveryReport,
    ) -> Result<CheckedSegment, LogError> {
        let (base, size) = (bounds.next_offset, bounds.size);
        let has_stored = stored.is_some();
        // Replay needs all batches from `replay_from` on, which may lie before the last index entry.
        let replay_from = state.producers.from;
        let mut indexes = stored.unwrap_or_else(|| SegmentIndexes::new(base));
        // Replay adds the transactions that end after the producer snapshot.
        indexes.aborted.retain(|aborted| aborted.last_offset < replay_from);
        // Not earlier than needed: an invalid batch truncates the log, with all intact batches after it.
        let start = if state.epochs_missing { 0 } else { indexes.position_of(replay_from) };
        let start = u64::from(start.min(indexes.last_position()));
        let mut scanner = BatchScanner::headers(file, start, size);
        let is_valid = match is_tail_valid(&mut scanner, bounds, &indexes, replay_from) {
            Ok(is_valid) => is_valid,
            Err(ScanError::Batch(_)) => false,
            Err(ScanError::Disk(error)) => return Err(error.into()),
        };
        if !has_stored || !is_valid {
            report.rebuilt.push(format!("{base:020}.index"));
        }
        if !is_valid {
            let mut checked = self.check_and_replay(file, (bounds, KnownGaps::ANYWHERE), state, &mut |_| {})?;
            let mut aborted = indexes.aborted;
            aborted.retain(|aborted| aborted.last_offset < checked.end_offset);
            checked.indexes.indexes.aborted.splice(..0, aborted);
            return Ok(checked);
        }
        scanner.seek(start);
        self.replay_tail(&mut scanner, base, indexes, state).map_err(|error| match error {
            ScanError::Disk(error) => error.into(),
            // The file has changed since it was validated.
            ScanError::Batch(error) => {
                let path = FileKind::Log.path(self.dir, base);
                ReadError::CorruptBatch { path, position: scanner.position(), error }.into()
            }
        })
    }

    /// Replays the batches from the scanner's position on, which are valid, and adds the last ones to the indexes.
    fn replay_tail(
        &self,
        scanner: &mut BatchScanner<'_>,
        base: Offset,
        indexes: SegmentIndexes,
        state: &mut ReplayedState,
    ) -> Result<CheckedSegment, ScanError> {
        let last_indexed = u64::from(indexes.last_position());
        let mut indexes = IndexBuilder { bytes_since_entry: 0, max: indexes.last_timestamp_entry(), indexes };
        let mut end_offset = base;
        while let Some(header) = scanner.peek()? {
            indexes.indexes.aborted.extend(state.replay(&header, scanner.control(&header)?));
            if last_indexed > 0 && scanner.position() <= last_indexed {
                indexes.bytes_since_entry = header.size_bytes() as u64;
                indexes.update_max(&header);
            } else {
                let indexed = BatchHeader { max_timestamp: scanner.verified_timestamp(&header)?, ..header };
                indexes.add(&indexed, scanner.position() as u32, self.index_interval);
            }
            scanner.skip(&header);
            end_offset = header.next_offset();
        }
        let valid_bytes = scanner.position();
        scanner.seek(0);
        let first_timestamp = match scanner.peek() {
            Err(ScanError::Batch(_)) => None,
            first => first?.map(|header| header.max_timestamp),
        };
        let synced = BatchEnd { position: valid_bytes, next_offset: end_offset };
        Ok(CheckedSegment { indexes, synced, valid_bytes, end_offset, first_timestamp, invalid: None })
    }
}

/// Whether the batches from the scanner's position on agree with each other, with the last index entry, and with the end offset
/// in `bounds`. That offset is too low if files are lost, so only a last batch that has moved across it is invalid.
fn is_tail_valid(
    scanner: &mut BatchScanner<'_>,
    mut bounds: BatchOrder,
    indexes: &SegmentIndexes,
    replay_from: Offset,
) -> Result<bool, ScanError> {
    let (base, last_indexed) = (bounds.next_offset, u64::from(indexes.last_position()));
    let mut has_predecessor = scanner.position() == 0;
    let mut matches_index = last_indexed == 0;
    while let Some(header) = scanner.peek_in_order(&BatchOrder::unbounded(bounds.next_offset, bounds.size))? {
        let is_last = scanner.position() + header.size_bytes() as u64 == bounds.size;
        if !SegmentIndexes::fits(base, header.last_offset())
            || (is_last && has_predecessor && bounds.is_moved_out(&header))
        {
            return Ok(false);
        }
        // The last batch decides where the log ends, and no successor confirms its number of offsets.
        if header.base_offset >= replay_from || (is_last && header.next_offset() != bounds.end_offset) {
            scanner.verified_control(&header, bounds.end_offset)?;
        } else {
            scanner.control(&header)?;
        }
        matches_index |= scanner.position() == last_indexed && header.last_offset() == indexes.last_offset();
        has_predecessor = true;
        bounds.skip(&header);
        scanner.skip(&header);
    }
    Ok(matches_index)
}
