// SPDX-License-Identifier: Apache-2.0
//! Frees enough space for the broker to start on a full volume (docs/protocol/log.md, "The reserve").
//!
//! Despite the reserve, another program may have filled the volume. This module must
//! delete only files that contain no state of their own.

use crate::file_names::{FileKind, INDEX_CHECKSUM};
use crate::partition_files::remove_indexes;
use crate::volume::UNSYNCED_TOPIC_ID;
use crate::volume_reserve::{Measurement, SpaceUse};
use odradek_disk::{Disk, DiskError, OpenMode, remove_if_exists};
use odradek_model::Offset;
use std::path::Path;

/// Suffix of the directories of deleted partitions, which are to be removed.
pub const DELETED_SUFFIX: &str = "-delete";
/// Directory of files that only hold space and inodes. Unlike free space, other programs cannot take these.
const SPARE_DIR: &str = "__reserve";
/// Together 1 MiB: enough for the small files of a start, and for the elections of several thousand partitions.
const SPARE_FILES: u64 = 16;
const SPARE_FILE_BYTES: u64 = 64 << 10;

/// Prepares the data directory `folder` for a start. To be called with the lock of the directory, before anything is
/// written to it.
///
/// If the broker's own part of the reserve is not free, this deletes files until twice as much is free, or none is left. If the
/// volume has space for them beside half of the reserve, it creates spare files for such a start.
///
/// # Errors
/// Fails if the volume cannot be measured or listed. Files that cannot be deleted or created are only logged.
pub fn prepare_space_for_start(disk: &dyn Disk, folder: &Path) -> Result<(), DiskError> {
    let measured = Measurement::take(disk, folder)?;
    let (free, reserved) = (measured.free, measured.left_by(SpaceUse::Shutdown));
    if !is_free(&measured, SpaceUse::Maintenance) {
        tracing::warn!(
            dir = %folder.display(), free_bytes = free.bytes,
            "the volume is full; deleting files that the broker can do without, so that it can start"
        );
        return make_room(disk, folder);
    }
    if free.bytes > reserved.bytes + SPARE_FILES * SPARE_FILE_BYTES
        && free.inodes > reserved.inodes + SPARE_FILES
        && let Err(error) = create_spare_files(disk, &folder.join(SPARE_DIR))
    {
        tracing::warn!(%error, "cannot create the spare files for a start on a full volume; the next start retries");
    }
    Ok(())
}

fn is_free(measured: &Measurement, space_use: SpaceUse) -> bool {
    let wanted = measured.left_by(space_use);
    measured.free.bytes >= wanted.bytes && measured.free.inodes >= wanted.inodes
}

/// The files need no fsync: their content is never read.
fn create_spare_files(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    disk.create_dir_all(dir)?;
    let mut content = Vec::new();
    for number in 0..SPARE_FILES {
        let path = dir.join(number.to_string());
        if disk.file_len(&path)? != Some(SPARE_FILE_BYTES) {
            if content.is_empty() {
                content = incompressible_bytes();
            }
            disk.open(&path, OpenMode::Create)?.write_at(&content, 0)?;
        }
    }
    Ok(())
}

/// Zeros would take no space on a file system that compresses. The generator is a xorshift.
fn incompressible_bytes() -> Vec<u8> {
    let numbers = std::iter::successors(Some(0x9e37_79b9_7f4a_7c15_u64), |last| {
        let next = last ^ (last << 13);
        let next = next ^ (next >> 7);
        Some(next ^ (next << 17))
    });
    numbers.flat_map(u64::to_le_bytes).take(SPARE_FILE_BYTES as usize).collect()
}

fn make_room(disk: &dyn Disk, folder: &Path) -> Result<(), DiskError> {
    let entries = disk.list(folder)?;
    let names = || entries.iter().filter(|entry| entry.is_dir).map(|entry| entry.name.as_str());
    let is_log = |name: &&str| name.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok());
    let unused = names().filter(|name| name.ends_with(DELETED_SUFFIX)).chain(names().filter(|name| *name == SPARE_DIR));
    for (name, is_unused) in unused.map(|name| (name, true)).chain(names().filter(is_log).map(|name| (name, false))) {
        let dir = folder.join(name);
        let removed = if is_unused { disk.remove_dir_all(&dir) } else { remove_optional_files(disk, &dir) };
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot delete a file to make room for the start");
        }
        if is_free(&Measurement::take(disk, folder)?, SpaceUse::Offsets) {
            break;
        }
    }
    Ok(())
}

/// Deletes the files that a clean shutdown has written only to shorten the next start, or the whole directory if the creation
/// of its log has failed.
fn remove_optional_files(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let entries = disk.list(dir)?;
    let is_unfinished = entries.iter().all(|entry| {
        entry.name == UNSYNCED_TOPIC_ID || (entry.len == 0 && FileKind::parse(&entry.name) == Some((FileKind::Log, 0)))
    });
    if is_unfinished {
        return disk.remove_dir_all(dir);
    }
    let offsets = |wanted: FileKind| -> Vec<Offset> {
        let files = entries.iter().filter_map(|entry| FileKind::parse(&entry.name));
        files.filter(|(kind, _)| *kind == wanted).map(|(_, offset)| offset).collect()
    };
    let Some(&active) = offsets(FileKind::Log).last() else { return Ok(()) };
    remove_closing_indexes(disk, dir, active)?;
    let snapshots = offsets(FileKind::ProducerSnapshot);
    // Recovery needs the state before the active segment in order to replay it.
    if active == 0 || snapshots.contains(&active) {
        for offset in snapshots.into_iter().filter(|offset| *offset > active) {
            remove_if_exists(disk, &FileKind::ProducerSnapshot.path(dir, offset))?;
        }
    }
    Ok(())
}

/// Deletes the indexes that a clean shutdown has written for the active segment with this base offset. Without their
/// checksum, the next start trusts no file of that shutdown, and reads the batch headers of the segment.
pub(crate) fn remove_closing_indexes(disk: &dyn Disk, dir: &Path, base: Offset) -> Result<(), DiskError> {
    match disk.remove_file(&dir.join(INDEX_CHECKSUM)) {
        // After a truncation, the old checksum could match a segment of the same size with other batches.
        Ok(()) => disk.sync_dir(dir)?,
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error),
    }
    remove_indexes(disk, dir, base)
}
