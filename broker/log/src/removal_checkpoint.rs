// SPDX-License-Identifier: Apache-2.0
//! Reads and writes the file that stores the [removal offset](crate::Log::removal_offset) of a log.

use crate::checkpoint::{checkpoint_lines, checkpoint_text, checksum};
use crate::file_names::REMOVAL_CHECKPOINT;
use odradek_disk::{Disk, DiskError, DiskErrorKind, read_small_file, write_file_durably};
use odradek_model::Offset;
use std::path::Path;

/// Size limit of the checkpoint, which has five short lines and two offsets.
const MAX_FILE_BYTES: usize = 128;
/// The entry after the offset while [`RemovalCheckpoint::is_pending`] holds.
const PENDING: &str = "pending";
/// The start of the entry with [`RemovalCheckpoint::compacted_end`].
const COMPACTED_END: &str = "to ";
/// The start of the last entry, with the checksum of the others.
const CHECKSUM: &str = "crc ";

/// The entries of the checkpoint before its checksum; none if it is corrupt.
fn verified_entries(bytes: &[u8]) -> Vec<&str> {
    let mut entries: Vec<&str> = checkpoint_lines(bytes).into_iter().flatten().collect();
    let stored = entries.pop().and_then(|last| last.strip_prefix(CHECKSUM));
    if stored != Some(checksum(entries.iter().copied()).to_string().as_str()) {
        entries.clear();
    }
    entries
}

/// The content of the file.
#[derive(Debug)]
pub(crate) struct RemovalCheckpoint {
    /// At least the removal offset. `None` if the file is missing or corrupt.
    pub(crate) offset: Option<Offset>,
    /// Whether the last pass had to keep an expired tombstone or marker.
    pub(crate) is_pending: bool,
    /// The passes over this log have changed nothing from this offset on. `None` if that is unknown, because the file is
    /// corrupt, or has replaced a corrupt one.
    pub(crate) compacted_end: Option<Offset>,
}

impl Default for RemovalCheckpoint {
    /// What a missing file stands for.
    fn default() -> Self {
        Self { offset: None, is_pending: false, compacted_end: Some(0) }
    }
}

impl RemovalCheckpoint {
    /// Reads the file of the log in `dir`.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, DiskError> {
        let bytes = match read_small_file(disk, &dir.join(REMOVAL_CHECKPOINT), MAX_FILE_BYTES) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Self::default()),
            Err(error) if error.kind == DiskErrorKind::TooLarge => Vec::new(),
            Err(error) => return Err(error),
        };
        let entries = verified_entries(&bytes);
        let offset = entries.first().and_then(|offset| offset.parse().ok()).filter(|offset: &Offset| *offset >= 0);
        if offset.is_none() {
            tracing::warn!(
                dir = %dir.display(),
                "checkpoint of the removal offset is corrupt; using the first dirty offset instead"
            );
        }
        let compacted_end = entries.iter().find_map(|entry| entry.strip_prefix(COMPACTED_END)?.parse().ok());
        Ok(Self { offset, is_pending: entries.get(1) == Some(&PENDING), compacted_end })
    }

    /// Replaces the file durably.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let mut entries = vec![self.offset.expect("only a known offset is stored").to_string()];
        entries.extend(self.is_pending.then(|| PENDING.to_owned()));
        entries.extend(self.compacted_end.map(|end| format!("{COMPACTED_END}{end}")));
        entries.push(format!("{CHECKSUM}{}", checksum(entries.iter().map(String::as_str))));
        write_file_durably(disk, &dir.join(REMOVAL_CHECKPOINT), checkpoint_text(entries.into_iter()).as_bytes())
    }
}
