// SPDX-License-Identifier: Apache-2.0
//! Reads, writes and deletes the files of segments and producer snapshots in a partition directory.

use crate::aborted::{self, AbortedTransaction};
use crate::error::{LogError, ReadError};
use crate::file_names::{FileKind, is_cut_file};
use crate::index::SegmentIndexes;
use crate::producers::ProducerStateManager;
use odradek_disk::{
    Disk, DiskError, DiskErrorKind, DiskFile, DiskOperation, OpenMode, read_small_file, remove_if_exists,
    write_file_durably,
};
use odradek_model::Offset;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Size limit of an index file: a 2-GiB segment with an entry per 4 KiB, with a margin.
const MAX_INDEX_FILE_BYTES: usize = 64 << 20;
/// Size limit of a producer snapshot: 1.4 million producers of 46 bytes.
const MAX_SNAPSHOT_BYTES: usize = 64 << 20;

/// Reads the index files of a segment with `log_bytes` bytes; `None` if one is missing or corrupt.
pub(crate) fn read_indexes(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    log_bytes: u64,
) -> Result<Option<SegmentIndexes>, ReadError> {
    let read = |kind: FileKind| match read_small_file(disk, &kind.path(dir, base), MAX_INDEX_FILE_BYTES) {
        Err(error) if error.kind == DiskErrorKind::TooLarge => Ok(None),
        other => other,
    };
    let (Some(offsets), Some(times)) = (read(FileKind::OffsetIndex)?, read(FileKind::TimeIndex)?) else {
        return Ok(None);
    };
    Ok(SegmentIndexes::decode(base, &offsets, &times, log_bytes))
}

/// Writes offset index and time index without fsync: the flush that moves the recovery point past the segment syncs
/// them, and until then recovery rebuilds them.
pub(crate) fn write_indexes(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    indexes: &SegmentIndexes,
) -> Result<[Arc<dyn DiskFile>; 2], LogError> {
    let write = |kind: FileKind, bytes: &[u8]| write_index(disk, &kind.path(dir, base), bytes);
    Ok([write(FileKind::OffsetIndex, &indexes.encode_offsets())?, write(FileKind::TimeIndex, &indexes.encode_times())?])
}

/// Overwrites in place, so that recovery needs no free space for a file that is complete.
fn write_index(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<Arc<dyn DiskFile>, DiskError> {
    let file = disk.open(path, OpenMode::Create)?;
    file.write_at(bytes, 0)?;
    file.truncate(bytes.len() as u64)?;
    Ok(file)
}

/// Writes the index of aborted transactions, without fsync. `None` if there are none: then there is no file. Readers
/// cannot rebuild it, since a transaction may have begun in an earlier segment.
pub(crate) fn write_aborted_index(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    indexes: &SegmentIndexes,
) -> Result<Option<Arc<dyn DiskFile>>, DiskError> {
    let path = FileKind::AbortedIndex.path(dir, base);
    if indexes.aborted.is_empty() {
        return remove_if_exists(disk, &path).map(|()| None);
    }
    write_index(disk, &path, &aborted::encode(&indexes.aborted)).map(Some)
}

/// Durably gives the cut files names under which no repair reads them.
pub(crate) fn retire_cut_files(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    for entry in disk.list(dir)?.iter().filter(|entry| is_cut_file(&entry.name)) {
        disk.rename(&dir.join(&entry.name), &dir.join(format!("{}.old", entry.name)))?;
        disk.sync_dir(dir)?;
    }
    Ok(())
}

/// Reads the index of aborted transactions. A missing file is an error: aborted records would look committed.
pub(crate) fn read_aborted_index(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
) -> Result<Vec<AbortedTransaction>, ReadError> {
    let path = FileKind::AbortedIndex.path(dir, base);
    let Some(bytes) = read_small_file(disk, &path, MAX_INDEX_FILE_BYTES)? else {
        return Err(DiskError::new(DiskOperation::Open, &path, io::ErrorKind::NotFound.into()).into());
    };
    aborted::decode(base, &bytes).ok_or(ReadError::CorruptAbortedIndex { path })
}

/// Replaces the index files of an fsynced segment. Each replacement is atomic, since no later recovery checks it. The aborted
/// transactions come first. A full disk is tolerated for the other two, which readers can rebuild.
pub(crate) fn replace_indexes(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    indexes: &SegmentIndexes,
) -> Result<(), DiskError> {
    let write = |kind: FileKind, bytes: &[u8]| write_file_durably(disk, &kind.path(dir, base), bytes);
    if indexes.aborted.is_empty() {
        remove_if_exists(disk, &FileKind::AbortedIndex.path(dir, base))?;
    } else if !read_aborted_index(disk, dir, base).is_ok_and(|stored| stored == indexes.aborted) {
        write(FileKind::AbortedIndex, &aborted::encode(&indexes.aborted))?;
    }
    let stored = write(FileKind::TimeIndex, &indexes.encode_times())
        .and_then(|()| write(FileKind::OffsetIndex, &indexes.encode_offsets()));
    match stored {
        // The log must open, so that retention can free space.
        Err(error) if error.is_no_space() => {
            tracing::warn!(%error, "disk full; failed to write segment indexes, readers will rebuild them");
            Ok(())
        }
        stored => stored,
    }
}

/// Deletes partly written index files, since they may look complete, and a wrong largest timestamp would make
/// retention delete the segment too early. Readers rebuild the indexes.
pub(crate) fn remove_indexes(disk: &dyn Disk, dir: &Path, base: Offset) -> Result<(), DiskError> {
    [FileKind::OffsetIndex, FileKind::TimeIndex]
        .iter()
        .try_for_each(|kind| remove_if_exists(disk, &kind.path(dir, base)))
}

/// Deletes the files of a segment, the batches first: a crash must not leave them without their aborted transactions.
/// Recovery deletes orphaned indexes. After an error the segment is complete.
pub(crate) fn remove_segment_files(disk: &dyn Disk, dir: &Path, base: Offset) -> Result<(), DiskError> {
    remove_if_exists(disk, &FileKind::Log.path(dir, base))?;
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::AbortedIndex] {
        if let Err(error) = remove_if_exists(disk, &kind.path(dir, base)) {
            tracing::warn!(%error, "cannot delete the index of a deleted segment; the next start deletes it");
        }
    }
    Ok(())
}

/// Writes the producer snapshot at `offset`, without fsync: it has a checksum.
pub(crate) fn write_producer_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    offset: Offset,
    producers: &ProducerStateManager,
) -> Result<Arc<dyn DiskFile>, DiskError> {
    let path = FileKind::ProducerSnapshot.path(dir, offset);
    let file = disk.open(&path, OpenMode::Create)?;
    if let Err(error) = file.truncate(0).and_then(|()| file.write_at(&producers.encode_snapshot(), 0)) {
        // A partial snapshot is useless and takes space on a full disk.
        remove_if_exists(disk, &path)?;
        return Err(error);
    }
    Ok(file)
}

/// Reads the producer snapshot at `offset`; `None` if it is missing or corrupt.
pub(crate) fn read_producer_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    offset: Offset,
) -> Result<Option<ProducerStateManager>, LogError> {
    match read_small_file(disk, &FileKind::ProducerSnapshot.path(dir, offset), MAX_SNAPSHOT_BYTES) {
        Ok(bytes) => Ok(bytes.and_then(|bytes| ProducerStateManager::decode_snapshot(&bytes))),
        Err(error) if error.kind == DiskErrorKind::TooLarge => Ok(None),
        Err(error) => Err(error.into()),
    }
}
