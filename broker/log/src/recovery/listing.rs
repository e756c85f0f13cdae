// SPDX-License-Identifier: Apache-2.0
//! Finds the files of a log, and deletes any that an interrupted operation has left behind.

use crate::damage;
use crate::damaged_ranges::{DAMAGED_SEGMENTS, DamagedRange, read_damaged_segments};
use crate::error::LogError;
use crate::file_names::{
    FileKind, LEADER_EPOCH_CHECKPOINT, REMOVAL_CHECKPOINT, is_cut_file, parse_confirmation, parse_skip_marker,
    parse_swap,
};
use crate::planted::PlantedBug;
use crate::recovery::LogLoader;
use crate::seals::{SEALS, SegmentSeal, StoredSeals};
use crate::segment_replacement::finish_replacements;
use crate::truncation_marker::TRUNCATION_MARKER;
use odradek_disk::FAILED_SYNC_MARKER;
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The files of a log that a loader uses.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "each stands for a file")]
pub(super) struct ListedFiles {
    /// Size of each segment, by base offset.
    pub(super) sizes: BTreeMap<Offset, u64>,
    /// When each segment was last written.
    pub(super) modified: BTreeMap<Offset, Timestamp>,
    /// Offsets of the producer snapshots.
    pub(super) snapshots: BTreeSet<Offset>,
    /// Offset of the newest one before recovery deletes any, or 0.
    pub(super) newest_snapshot: Offset,
    /// Base offsets of the segments with an index of aborted transactions.
    pub(super) aborted: BTreeSet<Offset>,
    /// Base offsets of the segments whose index of aborted transactions is an empty file.
    pub(super) empty_aborted: BTreeSet<Offset>,
    /// Base offsets of the segments with an offset index and a time index.
    pub(super) indexed: BTreeSet<Offset>,
    /// Base offsets of empty files that are no segments of the log.
    pub(super) empty: Vec<Offset>,
    /// Whether a sync of an earlier process has failed.
    pub(super) had_failed_sync: bool,
    /// Whether an earlier process has ended during a truncation.
    pub(super) was_truncating: bool,
    /// Whether an earlier start has found the log damaged.
    pub(super) was_damaged: bool,
    pub(super) has_cut_files: bool,
    pub(super) has_epoch_checkpoint: bool,
    pub(super) has_removal_checkpoint: bool,
    /// The generation in the marker of skipped records.
    pub(super) skipped_in: Option<u32>,
    /// See [`crate::Log::confirmed_in`].
    pub(super) confirmed_in: Option<LeaderEpoch>,
    /// The content of `segment-seals`.
    pub(super) stored: StoredSeals,
    /// The seals that the sealed segments get, by base offset.
    pub(super) seals: BTreeMap<Offset, SegmentSeal>,
    /// The offsets in `damaged-segments`.
    pub(super) damaged_before: Vec<Offset>,
    /// Offsets of further segments that have to be verified.
    pub(super) suspected: BTreeSet<Offset>,
    /// The damage that is known without a verification.
    pub(super) damage: Vec<DamagedRange>,
}

impl ListedFiles {
    /// Whether records are known to be missing among these offsets, so that a replay of them is incomplete.
    pub(super) fn has_damage_within(&self, offsets: Range<Offset>) -> bool {
        let mut damaged = self.damage.iter().map(|range| &range.damage.offsets);
        damaged.any(|damaged| damaged.start < offsets.end && offsets.start < damaged.end)
    }
}

impl LogLoader<'_> {
    /// Lists the directory. Completes interrupted replacements by cleaned segments, and deletes temporary files and
    /// orphaned indexes.
    pub(super) fn list_files(&self) -> Result<ListedFiles, LogError> {
        let mut entries = self.disk.list(self.dir)?;
        if self.planted.has(PlantedBug::ReplacementForgotten) {
            entries.retain(|entry| parse_swap(&entry.name).is_none());
        }
        if finish_replacements(self.disk, self.dir, &entries)? {
            entries = self.disk.list(self.dir)?;
        }
        let mut files = ListedFiles::default();
        let mut time_indexed = BTreeSet::new();
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            match FileKind::parse(&entry.name) {
                Some((FileKind::Log, base)) => {
                    files.sizes.insert(base, entry.len);
                    files.modified.insert(base, entry.modified_ms);
                }
                Some((FileKind::ProducerSnapshot, offset)) => drop(files.snapshots.insert(offset)),
                Some((FileKind::OffsetIndex, base)) => drop(files.indexed.insert(base)),
                Some((FileKind::TimeIndex, base)) => drop(time_indexed.insert(base)),
                Some((FileKind::AbortedIndex, base)) if entry.len > 0 => drop(files.aborted.insert(base)),
                Some((FileKind::AbortedIndex, base)) => drop(files.empty_aborted.insert(base)),
                Some((FileKind::Leftover, _)) => self.disk.remove_file(&self.dir.join(&entry.name))?,
                _ => {}
            }
        }
        files.newest_snapshot = files.snapshots.last().copied().unwrap_or(0);
        files.indexed.retain(|base| time_indexed.contains(base));
        for entry in &entries {
            if let Some((FileKind::OffsetIndex | FileKind::TimeIndex | FileKind::AbortedIndex, base)) =
                FileKind::parse(&entry.name)
                && !files.sizes.contains_key(&base)
            {
                self.disk.remove_file(&self.dir.join(&entry.name))?;
            }
        }
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        files.had_failed_sync = has(FAILED_SYNC_MARKER);
        files.was_truncating = has(TRUNCATION_MARKER);
        files.was_damaged = has(damage::MARKER);
        files.has_cut_files = entries.iter().any(|entry| is_cut_file(&entry.name));
        files.has_epoch_checkpoint = has(LEADER_EPOCH_CHECKPOINT);
        files.has_removal_checkpoint = has(REMOVAL_CHECKPOINT);
        files.skipped_in = entries.iter().filter_map(|entry| parse_skip_marker(&entry.name)).max();
        files.confirmed_in = entries.iter().filter_map(|entry| parse_confirmation(&entry.name)).max();
        if has(SEALS) {
            files.stored = StoredSeals::load(self.disk, self.dir)?;
        }
        if has(DAMAGED_SEGMENTS) {
            files.damaged_before = read_damaged_segments(self.disk, self.dir)?;
        }
        if self.planted.has(PlantedBug::FailedRollLeavesSegment) {
            return Ok(files);
        }
        self.set_empty_files_aside(&mut files);
        Ok(files)
    }

    /// Only the first segment and a last one with the log end offset can be empty. Any other empty file is a stray one, or
    /// has lost its records. In that case the gap remains, and is reported as damage.
    fn set_empty_files_aside(&self, files: &mut ListedFiles) {
        let last = files.sizes.keys().next_back().copied();
        let is_log_end = |base: Offset| Some(base) == last && base >= self.recovery_point;
        let empty = files.sizes.iter().skip(1).filter(|(base, size)| **size == 0 && !is_log_end(**base));
        files.empty = empty.map(|(base, _)| *base).collect();
        files.sizes.retain(|base, _| !files.empty.contains(base));
    }
}
