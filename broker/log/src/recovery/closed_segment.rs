// SPDX-License-Identifier: Apache-2.0
//! Opens the last segment after a clean shutdown, with the index files that this has written.

use crate::batch_order::BatchOrder;
use crate::error::{LogError, ReadError};
use crate::file_names::INDEX_CHECKSUM;
use crate::index::{IndexBuilder, SegmentIndexes};
use crate::partition_files::{read_aborted_index, read_indexes};
use crate::recovery::replay::ReplayedState;
use crate::recovery::{ListedFiles, LogLoader};
use crate::recovery_report::LogRecoveryReport;
use crate::scan::{BatchScanner, ScanError};
use crate::segment_check::{CheckedSegment, misplaced_batch};
use odradek_disk::{DiskFile, read_small_file};
use odradek_model::Offset;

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
    /// Without them the replay must start at the segment or before it. Truncates a torn tail too.
    pub(super) fn open_closed_segment(
        &self,
        file: &dyn DiskFile,
        (base, size): (Offset, u64),
        stored: Option<SegmentIndexes>,
        state: &mut ReplayedState,
        report: &mut LogRecoveryReport,
    ) -> Result<CheckedSegment, LogError> {
        if stored.is_none() {
            report.rebuilt.push(format!("{base:020}.index"));
        }
        // Replay needs all batches from `replay_from` on, which may lie before the last index entry.
        let replay_from = state.producers.from;
        let mut indexes = stored.unwrap_or_else(|| SegmentIndexes::new(base));
        // Replay adds the transactions that end after the producer snapshot.
        indexes.aborted.retain(|aborted| aborted.last_offset < replay_from);
        // Not earlier than needed: an invalid batch truncates the log, with all intact batches after it.
        let start = if state.epochs_missing { 0 } else { indexes.position_of(replay_from) };
        let start = start.min(indexes.last_position());
        let last_indexed_offset = indexes.last_offset();
        let mut checked = CheckedSegment {
            valid_bytes: u64::from(start),
            end_offset: base,
            first_timestamp: None,
            invalid: None,
            indexes: IndexBuilder { bytes_since_entry: 0, max: indexes.last_timestamp_entry(), indexes },
        };
        let mut scanner = BatchScanner::headers(file, 0, size);
        match scanner.peek() {
            Ok(Some(header)) => checked.first_timestamp = Some(header.max_timestamp),
            Ok(None) => return Ok(checked),
            Err(ScanError::Disk(error)) => return Err(error.into()),
            Err(ScanError::Batch(_)) => {}
        }
        let mut scanner = BatchScanner::headers(file, u64::from(start), size);
        let last_indexed = u64::from(checked.indexes.indexes.last_position());
        let mut order = BatchOrder::unbounded(base, size);
        loop {
            let position = scanner.position();
            match scanner.peek_in_order(&order) {
                Ok(None) => break,
                Ok(Some(header)) if SegmentIndexes::fits(base, header.last_offset()) => {
                    let control = match scanner.control(&header) {
                        Ok(control) => control,
                        Err(ScanError::Disk(error)) => return Err(error.into()),
                        Err(ScanError::Batch(error)) => {
                            checked.invalid = Some(error.into());
                            break;
                        }
                    };
                    checked.indexes.indexes.aborted.extend(state.replay(&header, control));
                    if position < last_indexed || (position == last_indexed && last_indexed > 0) {
                        checked.indexes.bytes_since_entry = header.size_bytes() as u64;
                        if header.max_timestamp > checked.indexes.max.timestamp {
                            checked.indexes.max.timestamp = header.max_timestamp;
                            checked.indexes.max.offset = header.last_offset();
                        }
                    } else {
                        checked.indexes.add(&header, position as u32, self.index_interval);
                    }
                    order.skip(&header);
                    scanner.skip(&header);
                    checked.valid_bytes = scanner.position();
                    checked.end_offset = header.next_offset();
                }
                Ok(Some(header)) => {
                    checked.invalid = Some(misplaced_batch(&header));
                    break;
                }
                Err(ScanError::Disk(error)) => return Err(error.into()),
                Err(ScanError::Batch(error)) => {
                    checked.invalid = Some(error.into());
                    break;
                }
            }
        }
        // The scan has no predecessor for its first batch. If that is the last one too, only the index shows a low offset.
        let ends_too_early = checked.end_offset <= last_indexed_offset;
        if (checked.invalid.is_some() || ends_too_early) && last_indexed > 0 {
            // The index is wrong, or the file is shorter than it was: validate the whole segment.
            report.rebuilt.push(format!("{base:020}.index"));
            let mut aborted = checked.indexes.indexes.aborted;
            let mut checked = self.check_and_replay(file, BatchOrder::unbounded(base, size), state, &mut |_| {})?;
            // Replay finds only those after the producer snapshot.
            let found = &mut checked.indexes.indexes.aborted;
            aborted.retain(|aborted| aborted.last_offset < replay_from.min(checked.end_offset));
            aborted.append(found);
            *found = aborted;
            return Ok(checked);
        }
        Ok(checked)
    }
}
