// SPDX-License-Identifier: Apache-2.0
//! Replaces the files of one or more segments with a cleaned segment. The replacement is atomic even if the process or
//! the machine crashes.
//!
//! 0. If the new segment contains aborted transactions, their index is renamed to `<base offset>.txnindex.swap`, since
//!    it cannot be rebuilt.
//! 1. The complete, fsynced file `<base offset>.log.cleaned` is renamed to `<base offset>-<end offset>.swap`, and the
//!    directory is fsynced. This commits the replacement: after a crash, recovery performs the remaining steps.
//! 2. All old files for these offsets are deleted, except the first `.log` file. The new index replaces the old one.
//! 3. The new file is renamed to the name of the first `.log` file, and so replaces it.

use crate::file_names::{FileKind, aborted_swap_path, parse_swap, swap_path};
use crate::partition_files::remove_segment_files;
use odradek_disk::{DirEntry, Disk, DiskError, remove_if_exists};
use odradek_model::Offset;
use std::path::Path;

/// Completes the replacements that a crash has interrupted. Returns whether there were any.
pub(crate) fn finish_replacements(disk: &dyn Disk, dir: &Path, entries: &[DirEntry]) -> Result<bool, DiskError> {
    let segments = || entries.iter().filter_map(|entry| FileKind::parse(&entry.name));
    let mut is_changed = false;
    for range in entries.iter().filter_map(|entry| parse_swap(&entry.name)) {
        // The process may have ended before the replacement was durable.
        disk.sync_dir(dir)?;
        let bases = segments().filter(|(kind, _)| *kind == FileKind::Log).map(|(_, base)| base);
        complete_replacement(disk, dir, range, bases)?;
        is_changed = true;
    }
    if is_changed {
        disk.sync_dir(dir)?;
    }
    Ok(is_changed)
}

/// Deletes the old files, and gives the new one its name (steps 2 and 3). `bases` are the base offsets of segments in
/// the directory; those outside of the range are ignored.
pub(crate) fn complete_replacement(
    disk: &dyn Disk,
    dir: &Path,
    (base, end): (Offset, Offset),
    bases: impl Iterator<Item = Offset>,
) -> Result<(), DiskError> {
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        remove_if_exists(disk, &kind.path(dir, base))?;
    }
    match disk.rename(&aborted_swap_path(dir, base), &FileKind::AbortedIndex.path(dir, base)) {
        // Neither segment has aborted transactions, or a crash came after this step.
        Err(error) if error.is_not_found() => {}
        renamed => renamed?,
    }
    for covered in bases.filter(|covered| (base + 1..end).contains(covered)) {
        remove_segment_files(disk, dir, covered)?;
    }
    disk.rename(&swap_path(dir, base, end), &FileKind::Log.path(dir, base))
}
