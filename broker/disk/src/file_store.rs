// SPDX-License-Identifier: Apache-2.0
//! Stores small files that are always read in full and replaced atomically, such as checkpoints, identities and
//! snapshots.

use crate::{Disk, DiskError, DiskErrorKind, DiskFile, DiskOperation, OpenMode};
use std::io;
use std::path::{Path, PathBuf};

/// The content of a file; `None` if it does not exist.
///
/// # Errors
/// Returns [`DiskErrorKind::TooLarge`], without allocating, if the file is larger than `max_len` bytes. Also fails if
/// an existing file cannot be opened or read.
pub fn read_small_file(disk: &dyn Disk, path: &Path, max_len: usize) -> Result<Option<Vec<u8>>, DiskError> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let len = file.len()?;
    if len > max_len as u64 {
        let reason = format!("file has {len} bytes, the limit is {max_len}");
        return Err(DiskError::new(DiskOperation::Read, path, io::Error::new(io::ErrorKind::FileTooLarge, reason)));
    }
    let mut bytes = Vec::new();
    file.read_append(&mut bytes, len as usize, 0)?;
    Ok(Some(bytes))
}

/// Removes a file; a missing one is no error. Does not sync the directory.
///
/// # Errors
/// Fails if the file exists but cannot be removed.
pub fn remove_if_exists(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    match disk.remove_file(path) {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// Name of the marker of a directory with a failed sync.
pub const FAILED_SYNC_MARKER: &str = "failed-sync";

/// Bytes that [`rewrite_durably`] reads at a time.
const REWRITE_BYTES: usize = 1 << 20;

/// Marks the directory of a file whose sync has failed. From then on the kernel takes the file's pages for clean,
/// although the device may lack them, and no later sync writes them. So the next process has to write the content again
/// ([`rewrite_durably`]). The marker exists for as long as the kernel runs, like those pages.
///
/// # Errors
/// Fails if the marker file cannot be created.
pub fn mark_failed_sync(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    disk.open(&dir.join(FAILED_SYNC_MARKER), OpenMode::Create).map(drop)
}

/// Removes the marker after the content of the directory was written again.
///
/// # Errors
/// Fails if the marker is missing or cannot be removed, or if the directory cannot be synced.
pub fn clear_failed_sync(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    disk.remove_file(&dir.join(FAILED_SYNC_MARKER))?;
    disk.sync_dir(dir)
}

/// Writes the first `len` bytes of a file again, and syncs them.
///
/// # Errors
/// Fails if the file cannot be read, written or synced.
pub fn rewrite_durably(file: &dyn DiskFile, len: u64) -> Result<(), DiskError> {
    let (mut chunk, mut at) = (Vec::new(), 0);
    while at < len {
        chunk.clear();
        let wanted = usize::try_from(len - at).map_or(REWRITE_BYTES, |left| left.min(REWRITE_BYTES));
        if file.read_append(&mut chunk, wanted, at)? == 0 {
            break;
        }
        file.write_at(&chunk, at)?;
        at += chunk.len() as u64;
    }
    file.sync()
}

/// Replaces or creates a file atomically: writes `<path>.tmp`, syncs it, renames it to `path`, and syncs the
/// directory. The new content is durable on return. After an error or a crash, `path` has the old or the new
/// content.
///
/// Deletes a left-over `.tmp` file first: if its sync has failed, later writes to it are not reliable.
///
/// # Errors
/// Returns the I/O error of the first step that fails, for example because the volume is full.
pub fn write_file_durably(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    match disk.remove_file(&temporary) {
        Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&temporary, OpenMode::CreateNew)?;
    if let Err(error) = file.write_at(bytes, 0) {
        if error.is_no_space() {
            // The written part holds the last free space of the volume. If this fails too, the next call deletes it.
            let _ = disk.remove_file(&temporary);
        }
        return Err(error);
    }
    file.sync()?;
    drop(file);
    disk.rename(&temporary, path)?;
    disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
}
