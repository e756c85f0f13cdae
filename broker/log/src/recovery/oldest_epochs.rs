// SPDX-License-Identifier: Apache-2.0
//! Restores the leader epochs of the oldest batches in a log.
//!
//! The leader epoch file omits the epochs below the log start offset. Those epochs are needed again if a crash loses
//! the new log start offset, or brings deleted segments back.

use crate::epochs::{EpochEntry, LeaderEpochCache, may_be_bit_flip};
use crate::file_names::FileKind;
use crate::planted::PlantedBug;
use crate::recovery::LogLoader;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::Segment;
use odradek_disk::{DiskError, OpenMode};
use odradek_model::Offset;
use std::sync::Arc;

/// The batches at the start of a log whose leader epochs are lower than the oldest known one.
struct EarlierBatches {
    epochs: Vec<EpochEntry>,
    count: usize,
    /// The offset of the first other batch, if there is one.
    end: Option<Offset>,
}

impl LogLoader<'_> {
    /// Adds the epochs of batches before the oldest known epoch. Returns whether there were any.
    pub(super) fn restore_oldest_epochs(
        &self,
        epochs: &mut LeaderEpochCache,
        segments: &[Arc<Segment>],
        (log_start, log_end): (Offset, Offset),
    ) -> Result<bool, DiskError> {
        if self.planted.has(PlantedBug::OldestEpochMovedBack) {
            return Ok(false);
        }
        let known = epochs.entries().to_vec();
        let start = known.first().map_or(Offset::MAX, |oldest| oldest.start_offset);
        // The file has no checksum, so the start of its oldest epoch may be too low. One header shows that.
        let may_be_too_low = !self.had_clean_shutdown && start <= segments[0].base_offset;
        if start <= log_start && !may_be_too_low {
            return Ok(false);
        }
        let EarlierBatches { epochs: earlier, count, end } = self.find_earlier_batches(segments, known.first())?;
        let is_damage = start <= log_start
            && count == 1
            && known
                .first()
                .zip(earlier.first())
                .is_some_and(|(stored, found)| may_be_bit_flip(stored.epoch, found.epoch));
        if earlier.is_empty() || is_damage {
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

    /// Finds the batches below the epoch `oldest`. Reads only headers.
    fn find_earlier_batches(
        &self,
        segments: &[Arc<Segment>],
        oldest: Option<&EpochEntry>,
    ) -> Result<EarlierBatches, DiskError> {
        let mut earlier = EarlierBatches { epochs: Vec::new(), count: 0, end: None };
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
                    return Ok(EarlierBatches { end: Some(header.base_offset), ..earlier });
                }
                if epoch >= 0 && earlier.epochs.last().is_none_or(|last| epoch > last.epoch) {
                    earlier.epochs.push(EpochEntry { epoch, start_offset: header.base_offset });
                }
                earlier.count += 1;
                scanner.skip(&header);
            }
        }
        Ok(earlier)
    }
}
