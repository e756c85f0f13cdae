// SPDX-License-Identifier: Apache-2.0
//! Checks the fsynced segments during recovery, to find segments that are lost, shortened or outdated, and indexes of
//! aborted transactions that are wrong.
//!
//! A segment's batches are not read at all if its size and the start of the next segment match its seal. For any other
//! segment, recovery reads the last batches to confirm that it ends where the next segment starts. This check also
//! works for compacted logs, because compaction keeps the last batch of each segment.

use crate::batch_order::BatchOrder;
use crate::damage::{DamageKind, LogDamage};
use crate::damaged_ranges::DamagedRange;
use crate::error::{LogError, ReadError};
use crate::file_names::FileKind;
use crate::index::OFFSET_ENTRY_BYTES;
use crate::partition_files::{read_aborted_index, read_producer_snapshot};
use crate::planted::PlantedBug;
use crate::producers::ProducerReplay;
use crate::recovery::{ListedFiles, LogLoader};
use crate::recovery_report::LogRecoveryReport;
use crate::scan::{BatchScanner, ScanError};
use crate::seals::SegmentSeal;
use odradek_disk::{DiskError, DiskFile, OpenMode};
use odradek_model::Offset;
use odradek_records::BatchError;
use std::ops::Range;

/// Where the batches of a segment end.
struct SegmentEnd {
    position: u64,
    offset: Offset,
    /// Why the bytes at `position` are no batch; `None` at the end of the file.
    error: Option<BatchError>,
}

impl ListedFiles {
    /// The base offset after the last segment that is a copy from before a compaction, or 0. Compaction works only on fsynced
    /// segments, so these need no validation, which would find nothing wrong with such a copy and seal it again.
    pub(super) fn end_of_outdated_segments(&self) -> Offset {
        let ends = self.sizes.iter().zip(self.sizes.keys().skip(1));
        let outdated = ends.filter(|((base, size), end)| self.stored.is_outdated(**base, **end, **size));
        outdated.map(|(_, end)| *end).max().unwrap_or(0)
    }
}

impl LogLoader<'_> {
    /// The log start offset from the checkpoint and from the seals. Either of them may be lost or outdated.
    pub(super) fn stored_log_start(&self, files: &ListedFiles) -> Offset {
        let Some(sealed_start) = files.stored.log_start else { return self.log_start };
        let mut segments = files.sizes.iter();
        // The seals may be a copy from before a truncation. So no unknown segment is deleted for this offset.
        let is_known =
            |(base, size): (&Offset, &u64)| files.stored.latest.get(base).is_some_and(|seal| seal.size == *size);
        if segments.next().is_none_or(is_known) || segments.next().is_none_or(|(second, _)| *second > sealed_start) {
            self.log_start.max(sealed_start)
        } else {
            self.log_start
        }
    }

    /// Creates an empty segment in place of lost first ones, so that their loss does not raise the log start. Followers would
    /// adopt that log start, and delete their copies.
    pub(super) fn replace_lost_first_segment(&self, files: &mut ListedFiles) -> Result<(), LogError> {
        let (Some(&first), Some(&last)) = (files.sizes.keys().next(), files.sizes.keys().next_back()) else {
            return Ok(());
        };
        let stored = &files.stored;
        // An older copy of the seals has an outdated log start. It does not know the latest segments either.
        let is_current = stored.log_start.is_some() && stored.latest.values().any(|seal| seal.end_offset == last);
        let is_deleted = first <= self.log_start.max(stored.log_start.unwrap_or(0));
        if is_deleted || !is_current {
            return Ok(());
        }
        if self.planted.has(PlantedBug::LostSegmentIsGap) {
            return Ok(());
        }
        let lost = stored.latest.range(..=self.log_start).rfind(|(_, seal)| seal.end_offset > self.log_start);
        let base = lost.map_or(self.log_start, |(base, _)| *base);
        self.disk.open(&FileKind::Log.path(self.dir, base), OpenMode::Create)?;
        files.sizes.insert(base, 0);
        files.modified.insert(base, self.now_ms);
        Ok(())
    }

    /// Checks the segments below `check_from`. Lists their seals and their damage in `files`, and removes those from the indexed
    /// segments whose indexes have to be rebuilt.
    pub(super) fn check_sealed_segments(
        &self,
        files: &mut ListedFiles,
        check_from: Offset,
        report: &mut LogRecoveryReport,
    ) -> Result<(), LogError> {
        let bases: Vec<Offset> = files.sizes.range(..check_from).map(|(base, _)| *base).collect();
        for base in bases {
            let order = BatchOrder::of_listed(base, &files.sizes);
            let mut seal = files.stored.latest.get(&base).copied();
            if seal.is_none_or(|seal| (seal.end_offset, seal.size) != (order.end_offset, order.size)) {
                let end = self.find_end(order)?;
                if let Some(range) = self.find_damage(files, order, seal, &end)? {
                    let is_outdated = range.damage.kind == DamageKind::Outdated;
                    files.damage.push(range);
                    // Readers must not reach a torn batch, and partial indexes must not replace the complete ones.
                    files.sizes.insert(base, end.position);
                    if is_outdated || seal.is_none_or(|seal| seal.size != end.position) {
                        files.indexed.insert(base);
                        files.seals.extend(seal.map(|seal| (base, seal)));
                        continue;
                    }
                } else if end.error.is_some() {
                    files.suspected.insert(base);
                    files.seals.extend(seal.map(|seal| (base, seal)));
                    continue;
                } else if seal.take().is_some() {
                    // The indexes may belong to the segment of the seal.
                    files.indexed.remove(&base);
                }
            }
            self.check_aborted_index(files, order, seal, report)?;
        }
        Ok(())
    }

    fn check_aborted_index(
        &self,
        files: &mut ListedFiles,
        BatchOrder { next_offset: base, size, end_offset }: BatchOrder,
        seal: Option<SegmentSeal>,
        report: &mut LogRecoveryReport,
    ) -> Result<(), LogError> {
        let aborted = match files.aborted.contains(&base).then(|| read_aborted_index(self.disk, self.dir, base)) {
            Some(Err(ReadError::CorruptAbortedIndex { .. })) => None,
            Some(read) => Some(read?),
            // Only a seal tells the empty file that compaction leaves from one that has lost its content.
            None => (seal.is_some() || !files.empty_aborted.contains(&base)).then(Vec::new),
        };
        let seal = if self.planted.has(PlantedBug::AbortedIndexTrusted) { None } else { seal };
        let aborted = aborted.filter(|aborted| seal.is_none_or(|seal| seal.matches_aborted(aborted)));
        if aborted.is_none() && files.indexed.remove(&base) && (seal.is_some() || files.aborted.contains(&base)) {
            report.rebuilt.push(format!("{base:020}.txnindex"));
        }
        let found = aborted.map(|aborted| SegmentSeal::of_aborted(base, end_offset, size, &aborted));
        files.seals.extend(seal.or(found).map(|seal| (base, seal)));
        Ok(())
    }

    /// The damage of a segment that differs from its seal or has none. Corrupt batches are left to a verification.
    fn find_damage(
        &self,
        files: &ListedFiles,
        BatchOrder { next_offset: base, size, end_offset }: BatchOrder,
        seal: Option<SegmentSeal>,
        end: &SegmentEnd,
    ) -> Result<Option<DamagedRange>, LogError> {
        let path = |base| FileKind::Log.path(self.dir, base);
        // A copy from the time when the segment was active has no seal. It ends with a whole batch, unlike most cut files.
        let is_early_copy =
            seal.is_some_and(|seal| seal.is_rewritten && size > 0 && end.offset < seal.end_offset.min(end_offset));
        if end.error.is_none() && (is_early_copy || files.stored.is_outdated(base, end.offset, size)) {
            let reason =
                "the file is an older copy, and may contain records that compaction has deleted since".to_owned();
            let damage = LogDamage { file: path(base), offsets: base..end_offset, kind: DamageKind::Outdated, reason };
            return Ok(Some(damage.into()));
        }
        let offsets = end.offset..end_offset;
        let is_cut = matches!(end.error, None | Some(BatchError::Incomplete { .. }));
        if !is_cut || !BatchOrder::is_hole(&offsets) {
            return Ok(None);
        }
        if self.planted.has(PlantedBug::LostSegmentIsGap) {
            return Ok(None);
        }
        let (file, reason) = match seal {
            _ if size == 0 => (path(base), "the file is missing or empty".to_owned()),
            Some(seal) if seal.size > size => {
                (path(base), format!("the file has {size} bytes instead of {}", seal.size))
            }
            _ if end.error.is_some() => (path(base), "the file ends within a batch".to_owned()),
            Some(seal) if seal.end_offset > end.offset => {
                (path(base), format!("the file ends at offset {} instead of {}", end.offset, seal.end_offset))
            }
            Some(_) => (path(end.offset), "the file is missing or empty".to_owned()),
            None => (path(end.offset), format!("the file is missing, or {base:020}.log has lost its end")),
        };
        // The index of a shortened segment still lists the transactions that its lost end has aborted.
        let is_indexed = seal.is_some_and(|seal| seal.end_offset == end_offset) && files.indexed.contains(&base);
        let undecided_from = if is_indexed { Offset::MAX } else { self.first_open_offset(&offsets)? };
        let damage = LogDamage { file, offsets, kind: DamageKind::Missing, reason };
        Ok(Some(DamagedRange { damage, undecided_from }))
    }

    /// The first offset of a transaction that may be open where a hole starts.
    fn first_open_offset(&self, hole: &Range<Offset>) -> Result<Offset, LogError> {
        let producers = read_producer_snapshot(self.disk, self.dir, hole.start)?;
        let replay = producers.map(|producers| ProducerReplay::new(producers, hole.start));
        Ok(replay.map_or(0, |replay| replay.first_open_offset().unwrap_or(Offset::MAX)))
    }

    /// Reads the headers after the last index entry. Only if they do not reach the next segment, it reads all headers.
    fn find_end(&self, order: BatchOrder) -> Result<SegmentEnd, DiskError> {
        let file = self.disk.open(&FileKind::Log.path(self.dir, order.next_offset), OpenMode::Read)?;
        let position = self.last_indexed_position(order.next_offset)?;
        let end = scan_to_end(&*file, position.min(order.size), order)?;
        if position == 0 || (end.error.is_none() && end.offset >= order.end_offset) {
            return Ok(end);
        }
        scan_to_end(&*file, 0, order)
    }

    fn last_indexed_position(&self, base: Offset) -> Result<u64, DiskError> {
        let index = match self.disk.open(&FileKind::OffsetIndex.path(self.dir, base), OpenMode::Read) {
            Err(error) if error.is_not_found() => return Ok(0),
            opened => opened?,
        };
        let (len, mut position) = (index.len()?, [0; 4]);
        if len >= OFFSET_ENTRY_BYTES as u64 {
            index.read_at(&mut position, len - 4)?;
        }
        Ok(u32::from_be_bytes(position).into())
    }
}

fn scan_to_end(file: &dyn DiskFile, position: u64, mut order: BatchOrder) -> Result<SegmentEnd, DiskError> {
    let mut scanner = BatchScanner::headers(file, position, order.size);
    let error = loop {
        match scanner.peek_in_order(&order) {
            Ok(Some(header)) => {
                order.skip(&header);
                scanner.skip(&header);
            }
            Ok(None) => break None,
            Err(ScanError::Batch(error)) => break Some(error),
            Err(ScanError::Disk(error)) => return Err(error),
        }
    };
    Ok(SegmentEnd { position: scanner.position(), offset: order.next_offset, error })
}
