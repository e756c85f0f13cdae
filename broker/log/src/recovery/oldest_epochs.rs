// SPDX-License-Identifier: Apache-2.0
//! Restores the leader epochs of the oldest batches. The file of the epochs is written without those below the log start, but
//! a crash can lose that log start, or bring deleted segments back.

use crate::epochs::{EpochEntry, LeaderEpochCache};
use crate::file_names::FileKind;
use crate::planted::PlantedBug;
use crate::recovery::LogLoader;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::Segment;
use odradek_disk::{DiskError, OpenMode};
use odradek_model::Offset;
use std::sync::Arc;

impl LogLoader<'_> {
    /// Adds the epochs of batches before the oldest known epoch. Returns whether there were any.
    pub(super) fn restore_oldest_epochs(
        &self,
        epochs: &mut LeaderEpochCache,
        segments: &[Arc<Segment>],
        (log_start, log_end): (Offset, Offset),
    ) -> Result<bool, DiskError> {
        let known = epochs.entries().to_vec();
        let start = known.first().map_or(Offset::MAX, |oldest| oldest.start_offset);
        // Earlier versions stored the oldest epoch with a start that was too low. One header shows that.
        let may_be_too_low = !self.had_clean_shutdown && start <= segments[0].base_offset;
        if (start <= log_start && !may_be_too_low) || self.planted.has(PlantedBug::OldestEpochMovedBack) {
            return Ok(false);
        }
        let (earlier, end) = self.find_earlier_epochs(segments, known.first())?;
        if earlier.is_empty() {
            return Ok(false);
        }
        epochs.truncate_from_end(-1);
        for entry in earlier {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        let end = end.unwrap_or(log_end);
        for (at, entry) in known.iter().enumerate() {
            epochs.assign(entry.epoch, if at == 0 { end } else { entry.start_offset.max(end) });
        }
        Ok(true)
    }

    /// The epochs of the batches below the epoch `oldest`, and the offset of the first other batch. Reads only headers.
    fn find_earlier_epochs(
        &self,
        segments: &[Arc<Segment>],
        oldest: Option<&EpochEntry>,
    ) -> Result<(Vec<EpochEntry>, Option<Offset>), DiskError> {
        let mut earlier: Vec<EpochEntry> = Vec::new();
        for segment in segments.iter().filter(|segment| segment.size() > 0) {
            let file = self.disk.open(&FileKind::Log.path(self.dir, segment.base_offset), OpenMode::Read)?;
            let mut scanner = BatchScanner::headers(&*file, 0, segment.size());
            loop {
                let header = match scanner.peek() {
                    Ok(Some(header)) => header,
                    // Reads fail at a corrupt batch, so its epoch does not matter.
                    Ok(None) | Err(ScanError::Batch(_)) => break,
                    Err(ScanError::Disk(error)) => return Err(error),
                };
                let epoch = header.partition_leader_epoch;
                if oldest.is_some_and(|oldest| epoch >= oldest.epoch) {
                    return Ok((earlier, Some(header.base_offset)));
                }
                if epoch >= 0 && earlier.last().is_none_or(|last| epoch > last.epoch) {
                    earlier.push(EpochEntry { epoch, start_offset: header.base_offset });
                }
                scanner.skip(&header);
            }
        }
        Ok((earlier, None))
    }
}
