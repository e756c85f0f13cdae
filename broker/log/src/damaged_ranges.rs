// SPDX-License-Identifier: Apache-2.0
//! Tracks the ranges of offsets that a log cannot serve, although it contains records before and after them.
//!
//! Recovery, verification and the search for lost files record damaged ranges. A failed read merely marks its segment as
//! suspected, because the read knows neither how far the damage extends nor whether the error is permanent.
//!
//! The file `damaged-segments` lists one offset from each range. At the next start, the log verifies those segments
//! again instead of trusting stored ranges, so it also notices when an administrator has restored a file.

use crate::checkpoint::{checkpoint_lines, checkpoint_text};
use crate::damage::{DamageKind, LogDamage};
use crate::directory::LogDirectory;
use crate::error::{ReadError, is_unreadable};
use crate::file_names::FileKind;
use odradek_disk::{Disk, DiskError, DiskErrorKind, read_small_file, remove_if_exists, write_file_durably};
use odradek_model::Offset;
use parking_lot::Mutex;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};

/// Name of the file. Kafka ignores it.
pub(crate) const DAMAGED_SEGMENTS: &str = "damaged-segments";
/// Size limit of the file: 200,000 offsets of 20 characters.
const MAX_FILE_BYTES: usize = 4 << 20;
/// Stands for no offset in the atomic values.
const NO_OFFSET: Offset = -1;

/// A damaged range, and its effect on the records before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DamagedRange {
    pub(crate) damage: LogDamage,
    /// Records from this offset on may belong to a transaction whose abort marker was lost together with its index entry.
    /// `Offset::MAX` if the indexes of aborted transactions are complete.
    pub(crate) undecided_from: Offset,
}

impl From<LogDamage> for DamagedRange {
    fn from(damage: LogDamage) -> Self {
        Self { damage, undecided_from: Offset::MAX }
    }
}

/// The damage of one log, shared by its writer and its readers.
#[derive(Debug)]
pub(crate) struct DamagedRanges {
    /// The end of the last range. Reads of an intact log load only this value.
    end: AtomicI64,
    /// Base offset of a segment in which a read has failed.
    suspected: AtomicI64,
    /// Sorted by offset. Ranges below the log start remain until the next change.
    ranges: Mutex<Vec<DamagedRange>>,
    /// The offsets in the file; `None` while a start verifies the segments that it lists. Locked while the ranges change, so
    /// that readers never wait for the file's fsync.
    stored: Mutex<Option<Vec<Offset>>>,
}

fn overlap(first: &Range<Offset>, second: &Range<Offset>) -> bool {
    first.start < second.end && second.start < first.end
}

fn log_new_damage(LogDamage { file, offsets, kind, reason }: &LogDamage) {
    if *kind == DamageKind::NotCopied {
        return tracing::info!(
            file = %file.display(), first_offset = offsets.start, last_offset = offsets.end - 1,
            "tiered storage was switched off; copying earlier records from another replica"
        );
    }
    tracing::error!(
        file = %file.display(), first_offset = offsets.start, last_offset = offsets.end - 1, reason,
        "log is damaged; reads of these offsets fail until the replica is repaired"
    );
}

/// The offsets in the file. A corrupt file counts as empty, and the scrubber finds the damage again.
pub(crate) fn read_damaged_segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<Offset>, DiskError> {
    let bytes = match read_small_file(disk, &dir.join(DAMAGED_SEGMENTS), MAX_FILE_BYTES) {
        Err(error) if error.kind == DiskErrorKind::TooLarge => None,
        read => read?,
    };
    let lines = bytes.as_deref().and_then(checkpoint_lines);
    Ok(lines.into_iter().flatten().filter_map(|line| line.parse().ok()).collect())
}

/// Replaces the file, or removes it if there are no offsets.
pub(crate) fn write_damaged_segments(directory: &LogDirectory, offsets: &[Offset]) -> Result<(), DiskError> {
    let (disk, path) = (&*directory.disk, directory.path.join(DAMAGED_SEGMENTS));
    if offsets.is_empty() {
        return remove_if_exists(disk, &path);
    }
    write_file_durably(disk, &path, checkpoint_text(offsets.iter().map(Offset::to_string)).as_bytes())
}

impl DamagedRanges {
    /// An intact log without the file.
    pub(crate) fn new() -> Self {
        let (end, suspected) = (AtomicI64::new(NO_OFFSET), AtomicI64::new(NO_OFFSET));
        Self { end, suspected, ranges: Mutex::default(), stored: Mutex::new(Some(Vec::new())) }
    }

    /// Leaves the file unchanged until [`Self::release_file`], so that an interrupted start forgets no segment.
    pub(crate) fn hold_file(&self) {
        *self.stored.lock() = None;
    }

    /// Writes the file if the ranges differ from the `offsets` that it has.
    pub(crate) fn release_file(&self, directory: &LogDirectory, offsets: Vec<Offset>) {
        let mut stored = self.stored.lock();
        *stored = Some(offsets);
        let ranges = self.ranges.lock().clone();
        self.replace(directory, &mut stored, ranges);
    }

    /// Whether a range ends above `offset`.
    pub(crate) fn has_any_from(&self, offset: Offset) -> bool {
        self.end.load(Ordering::Acquire) > offset
    }

    /// The ranges that overlap with `offsets`.
    pub(crate) fn within(&self, offsets: &Range<Offset>) -> Vec<LogDamage> {
        if !self.has_any_from(offsets.start) {
            return Vec::new();
        }
        let ranges = self.ranges.lock();
        ranges.iter().map(|range| &range.damage).filter(|damage| overlap(&damage.offsets, offsets)).cloned().collect()
    }

    /// Lowers the end of a read to the start of the next range.
    ///
    /// # Errors
    /// Returns [`ReadError::Damaged`] if `from` is inside a damaged range.
    pub(crate) fn limit_read(&self, from: Offset, up_to: Offset) -> Result<Offset, ReadError> {
        if !self.has_any_from(from) || from >= up_to {
            return Ok(up_to);
        }
        match self.ranges.lock().iter().map(|range| &range.damage).find(|damage| damage.offsets.end > from) {
            Some(damage) if damage.offsets.start <= from => Err(ReadError::Damaged(Box::new(damage.clone()))),
            next => Ok(next.map_or(up_to, |damage| damage.offsets.start.min(up_to))),
        }
    }

    /// Fails if a record in `from..to` may belong to an aborted transaction that no index lists.
    pub(crate) fn check_transactions(&self, from: Offset, to: Offset) -> Result<(), ReadError> {
        if !self.has_any_from(from) {
            return Ok(());
        }
        let is_undecided = |range: &&DamagedRange| from < range.damage.offsets.start && range.undecided_from < to;
        let ranges = self.ranges.lock();
        ranges.iter().find(is_undecided).map_or(Ok(()), |range| Err(ReadError::Damaged(Box::new(range.damage.clone()))))
    }

    /// Marks the segment of a failed read as suspected, if the error can be caused by damage. Returns whether that is new.
    pub(crate) fn suspect(&self, error: &ReadError) -> bool {
        let path = match error {
            ReadError::CorruptBatch { path, .. } | ReadError::CorruptAbortedIndex { path } => path,
            ReadError::Disk(error) if is_unreadable(error) => &error.path,
            _ => return false,
        };
        let parsed = path.file_name().and_then(|name| FileKind::parse(name.to_str()?));
        parsed.is_some_and(|(_, base)| self.suspect_segment(base))
    }

    /// Marks the segment with this base offset as suspected. Returns whether that is new.
    pub(crate) fn suspect_segment(&self, base: Offset) -> bool {
        self.suspected.swap(base, Ordering::AcqRel) != base
    }

    pub(crate) fn take_suspected(&self) -> Option<Offset> {
        Some(self.suspected.swap(NO_OFFSET, Ordering::AcqRel)).filter(|offset| *offset != NO_OFFSET)
    }

    /// Adds these ranges to the known ones.
    pub(crate) fn add(&self, directory: &LogDirectory, found: Vec<DamagedRange>) {
        let mut stored = self.stored.lock();
        let mut ranges = self.ranges.lock().clone();
        for range in found {
            log_new_damage(&range.damage);
            ranges.push(range);
        }
        self.replace(directory, &mut stored, ranges);
    }

    /// Replaces the ranges within `offsets` with those that were `found` there, unless `check` fails. Returns whether any
    /// of them is new.
    ///
    /// An outdated segment has valid batches, so a verification cannot clear it. Neither can a verification that has stopped
    /// before the end of a range, for example at the high watermark.
    pub(crate) fn record(
        &self,
        directory: &LogDirectory,
        offsets: &Range<Offset>,
        found: Vec<DamagedRange>,
        check: impl FnOnce() -> Result<(), ReadError>,
    ) -> Result<bool, ReadError> {
        let mut stored = self.stored.lock();
        check()?;
        let all = self.ranges.lock().clone();
        let (before, mut ranges): (Vec<_>, _) =
            all.into_iter().partition(|range| overlap(&range.damage.offsets, offsets));
        if before.iter().any(|range| range.damage.kind == DamageKind::Outdated) {
            return Ok(false);
        }
        let unfinished = before.iter().filter(|range| range.damage.offsets.end > offsets.end);
        let limit = unfinished.clone().map(|range| range.damage.offsets.start).min().unwrap_or(Offset::MAX);
        ranges.extend(unfinished.cloned());
        let mut has_new = false;
        for mut range in found.into_iter().filter(|range| range.damage.offsets.start < limit) {
            range.damage.offsets.end = range.damage.offsets.end.min(limit);
            let mut earlier = before.iter().filter(|earlier| overlap(&earlier.damage.offsets, &range.damage.offsets));
            range.undecided_from =
                earlier.clone().fold(range.undecided_from, |from, other| from.min(other.undecided_from));
            if let Some(known) = earlier.find(|earlier| earlier.damage.offsets == range.damage.offsets) {
                range.damage = known.damage.clone();
            } else {
                log_new_damage(&range.damage);
                has_new = true;
            }
            ranges.push(range);
        }
        self.replace(directory, &mut stored, ranges);
        Ok(has_new)
    }

    /// Removes these offsets from the ranges, since they were repaired, deleted or truncated.
    pub(crate) fn forget(&self, directory: &LogDirectory, Range { start: from, end: to }: Range<Offset>) {
        let mut stored = self.stored.lock();
        let mut ranges = Vec::new();
        for range in self.ranges.lock().iter() {
            let Range { start, end } = range.damage.offsets;
            for rest in [start..end.min(from), start.max(to)..end] {
                if !rest.is_empty() {
                    ranges.push(DamagedRange { damage: LogDamage { offsets: rest, ..range.damage.clone() }, ..*range });
                }
            }
        }
        self.replace(directory, &mut stored, ranges);
    }

    fn replace(&self, directory: &LogDirectory, stored: &mut Option<Vec<Offset>>, mut ranges: Vec<DamagedRange>) {
        ranges.sort_by_key(|range| range.damage.offsets.start);
        // The last offset of a range stays in the log for the longest time.
        let offsets: Vec<Offset> = ranges.iter().map(|range| range.damage.offsets.end - 1).collect();
        let end = offsets.iter().max().map_or(NO_OFFSET, |last| last + 1);
        *self.ranges.lock() = ranges;
        self.end.store(end, Ordering::Release);
        let Some(stored) = stored.as_mut().filter(|stored| **stored != offsets && !directory.is_closed()) else {
            return;
        };
        match write_damaged_segments(directory, &offsets) {
            Ok(()) => *stored = offsets,
            Err(error) => tracing::warn!(%error, "cannot store the list of damaged segments for the next start"),
        }
    }
}
