// SPDX-License-Identifier: Apache-2.0
//! Rebuilds the indexes of fsynced segments whose offset index or time index is missing.
//!
//! This happens after a roll on a full disk, after a crash during compaction, or when an administrator has deleted the
//! files.
//!
//! A segment without aborted transactions needs no `.txnindex`, so the absence of that file can only be interpreted
//! together with the segment's other indexes or its seal. Readers cannot rebuild this index on demand, since a
//! transaction may have begun in an earlier segment.

use crate::batch_order::BatchOrder;
use crate::error::LogError;
use crate::file_names::FileKind;
use crate::index::SegmentIndexes;
use crate::partition_files::{read_producer_snapshot, replace_indexes};
use crate::planted::PlantedBug;
use crate::producers::{ProducerReplay, ProducerStateManager};
use crate::recovery::replay::TransactionVerifier;
use crate::recovery::{ListedFiles, LogLoader, ProgressReporter};
use crate::recovery_report::LogRecoveryReport;
use crate::salvage::rebuild_indexes;
use crate::scan::{BatchScanner, ScanError};
use crate::seals::SegmentSeal;
use odradek_disk::{DiskError, OpenMode};
use odradek_model::Offset;
use odradek_records::ControlRecord;

struct RebuiltIndexes {
    indexes: SegmentIndexes,
    /// Also true for a marker whose transaction the replay does not know.
    has_abort_marker: bool,
    /// False if the replay has found a corrupt batch.
    is_complete: bool,
}

impl LogLoader<'_> {
    /// Base offsets of the segments below `check_from` that lack an index.
    pub(super) fn unindexed_segments(&self, files: &ListedFiles, check_from: Offset) -> Vec<Offset> {
        if self.planted.has(PlantedBug::MissingAbortedIndexIsEmpty) {
            return Vec::new();
        }
        files.sizes.range(..check_from).map(|(base, _)| *base).filter(|base| !files.indexed.contains(base)).collect()
    }

    /// Rebuilds all indexes of these segments. Replays each from the last producer snapshot before it.
    pub(super) fn rebuild_indexes(
        &self,
        unindexed: &[Offset],
        files: &mut ListedFiles,
        progress: &mut ProgressReporter<'_>,
        report: &mut LogRecoveryReport,
    ) -> Result<(), LogError> {
        let Some(&first) = files.sizes.keys().next() else { return Ok(()) };
        let mut replay = ProducerReplay::new(ProducerStateManager::default(), first);
        // Whether the replay has seen all batches since its snapshot.
        let mut is_complete = true;
        // Segments below it are replayed, or covered by the snapshot.
        let mut done = first;
        for &base in unindexed {
            for &offset in files.snapshots.range(done..=base).rev() {
                if let Some(producers) = read_producer_snapshot(self.disk, self.dir, offset)? {
                    replay = ProducerReplay::new(producers, offset);
                    is_complete = true;
                    done = files.sizes.range(..=offset).next_back().map_or(first, |(base, _)| *base);
                    break;
                }
            }
            for &earlier in files.sizes.range(done..base).map(|(earlier, _)| earlier) {
                let order = BatchOrder::of_listed(earlier, &files.sizes);
                let skipped_to = self.replay_segment(order, replay.from, &mut |header, control, _| {
                    replay.apply(header, control);
                })?;
                is_complete &= skipped_to.is_none();
            }
            is_complete &= !files.has_damage_within(replay.from..base);
            let rebuilt = self.index_segment(BatchOrder::of_listed(base, &files.sizes), &mut replay)?;
            is_complete &= rebuilt.as_ref().is_some_and(|rebuilt| rebuilt.is_complete);
            let indexes = match rebuilt {
                // The transaction may have begun in what the replay has missed.
                Some(RebuiltIndexes { has_abort_marker, .. })
                    if !is_complete && (has_abort_marker || files.aborted.contains(&base)) =>
                {
                    tracing::error!(
                        dir = %self.dir.display(), base_offset = base,
                        "this segment or an earlier one is corrupt; cannot rebuild the index of aborted transactions"
                    );
                    None
                }
                rebuilt => rebuilt.map(|rebuilt| rebuilt.indexes),
            };
            done = base + 1;
            progress.add(files.sizes[&base]);
            if indexes.as_ref().is_some_and(|indexes| indexes.aborted.is_empty()) {
                files.aborted.remove(&base);
            } else {
                // For a corrupt segment without the file reads fail, instead of returning aborted records.
                files.aborted.insert(base);
            }
            if let Some(indexes) = indexes {
                replace_indexes(self.disk, self.dir, base, &indexes)?;
                let BatchOrder { size, end_offset, .. } = BatchOrder::of_listed(base, &files.sizes);
                // A segment before a hole keeps the end offset of its seal, so that the next start finds the hole again.
                let hole = files.damage.iter().map(|range| &range.damage.offsets).find(|hole| hole.end == end_offset);
                let seal = SegmentSeal::of(base, hole.map_or(end_offset, |hole| hole.start), size, &indexes);
                files.seals.insert(base, files.stored.continue_with(seal));
                report.rebuilt.push(format!("{base:020}.index"));
            }
        }
        Ok(())
    }

    /// Replays a segment and returns its indexes; `None` if it is corrupt.
    fn index_segment(
        &self,
        order: BatchOrder,
        replay: &mut ProducerReplay,
    ) -> Result<Option<RebuiltIndexes>, DiskError> {
        let (base, size) = (order.next_offset, order.size);
        let file = self.disk.open(&FileKind::Log.path(self.dir, base), OpenMode::Read)?;
        let mut scanner = BatchScanner::whole(&*file, 0, size);
        let (mut has_abort_marker, mut is_complete) = (false, true);
        let mut verifier = TransactionVerifier::default();
        let rebuilt = rebuild_indexes(&mut scanner, order, self.index_interval, |scanner, header| {
            let control = match scanner.verified_control(header, order.end_offset) {
                // It cannot hide the end of a transaction, so the rest of the segment stays readable.
                Err(ScanError::Batch(error)) if !header.is_transactional() && replay.first_open_offset().is_none() => {
                    tracing::error!(dir = %self.dir.display(), offset = header.base_offset, %error, "corrupt batch");
                    is_complete = false;
                    return Ok(None);
                }
                control => control?,
            };
            match verifier.verify(scanner, header) {
                Err(ScanError::Batch(error)) => {
                    tracing::error!(dir = %self.dir.display(), offset = header.base_offset, %error, "corrupt batch");
                    is_complete = false;
                }
                verified => verified?,
            }
            has_abort_marker |= matches!(control, Some(ControlRecord::Abort { .. }));
            Ok(replay.apply(header, control))
        });
        match rebuilt {
            Ok(indexes) => Ok(Some(RebuiltIndexes { indexes, has_abort_marker, is_complete })),
            Err(ScanError::Disk(error)) => Err(error),
            Err(ScanError::Batch(error)) => {
                tracing::error!(
                    dir = %self.dir.display(), base_offset = base, position = scanner.position(), %error,
                    "fsynced segment is corrupt; cannot rebuild its indexes"
                );
                Ok(None)
            }
        }
    }
}
