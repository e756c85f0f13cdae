// SPDX-License-Identifier: Apache-2.0
//! Finds the first offset and the last batch of a log that is not open, without recovering or changing it.

use crate::damage::has_corrupt_length;
use crate::file_names::FileKind;
use crate::planted::Planted;
use crate::scan::{BatchScanner, ScanError};
use odradek_disk::{Disk, DiskError, OpenMode};
use odradek_model::Offset;
use odradek_records::{BatchError, BatchHeader};
use std::path::Path;

/// The base offset of the first segment of the log in `dir`, if it has one.
///
/// # Errors
/// Fails if the directory cannot be listed.
pub fn read_first_offset(disk: &dyn Disk, dir: &Path) -> Result<Option<Offset>, DiskError> {
    let files = disk.list(dir)?.into_iter().filter_map(|file| FileKind::parse(&file.name));
    Ok(files.filter(|(kind, _)| *kind == FileKind::Log).map(|(_, base_offset)| base_offset).min())
}

/// The header of the last complete batch of the log in `dir`. `None` if there is no such batch, or if damage hides where the log
/// ends. Usually reads the headers of one segment.
///
/// # Errors
/// Fails if the directory or a segment cannot be read.
pub fn read_last_batch(disk: &dyn Disk, dir: &Path) -> Result<Option<BatchHeader>, DiskError> {
    let segment = |name: &str| FileKind::parse(name).filter(|(kind, _)| *kind == FileKind::Log);
    let files = disk.list(dir)?;
    let mut segments: Vec<_> = files.iter().filter_map(|file| Some((segment(&file.name)?.1, file.len))).collect();
    segments.sort_unstable();
    for (base_offset, size) in segments.into_iter().rev() {
        let file = disk.open(&FileKind::Log.path(dir, base_offset), OpenMode::Read)?;
        let mut scanner = BatchScanner::headers(&*file, 0, size).without_caching();
        let mut last = None;
        loop {
            match scanner.peek() {
                Ok(Some(header)) => scanner.skip(last.insert(header)),
                Ok(None) => break,
                // A crash has torn the last write.
                Err(ScanError::Batch(BatchError::Incomplete { .. }))
                    if !has_corrupt_length(&*file, scanner.position(), size, Planted::default())? =>
                {
                    break;
                }
                Err(ScanError::Batch(_)) => return Ok(None),
                Err(ScanError::Disk(error)) => return Err(error),
            }
        }
        if last.is_some() {
            return Ok(last);
        }
    }
    Ok(None)
}
