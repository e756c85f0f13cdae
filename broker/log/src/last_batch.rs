// SPDX-License-Identifier: Apache-2.0
//! Finds the last batch of a log that is not open, without recovering or changing it.

use crate::file_names::FileKind;
use crate::scan::{BatchScanner, ScanError};
use odradek_disk::{Disk, DiskError, OpenMode};
use odradek_records::BatchHeader;
use std::path::Path;

/// The header of the last readable batch of the log in `dir`, or `None` if there is none. Usually reads the headers of one
/// segment.
///
/// # Errors
/// The directory or a segment cannot be read.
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
                // A crash may have torn the last write.
                Ok(None) | Err(ScanError::Batch(_)) => break,
                Err(ScanError::Disk(error)) => return Err(error),
            }
        }
        if last.is_some() {
            return Ok(last);
        }
    }
    Ok(None)
}
