// SPDX-License-Identifier: Apache-2.0
//! The file in which a tiered log remembers that it may hold the last copy of uploaded records.
//!
//! The file stores one offset. It is never removed, since it has no effect once the local start has passed that offset.

use crate::checkpoint::{checkpoint_lines, checkpoint_text};
use crate::reader::LogReader;
use odradek_disk::{DiskError, read_small_file, write_file_durably};
use odradek_model::Offset;

const FILE_NAME: &str = "unreadable-objects";
/// Size limit of the file, which has two short lines and an offset.
const MAX_FILE_BYTES: usize = 64;

impl LogReader {
    /// The highest end offset of an object that was found unreadable while this log had its records, or 0. Returns `None`
    /// if the file is corrupt or cannot be read. Blocks.
    pub fn unreadable_objects_end(&self) -> Option<Offset> {
        let directory = &self.shared.directory;
        let path = directory.path.join(FILE_NAME);
        let Some(bytes) = read_small_file(&*directory.disk, &path, MAX_FILE_BYTES).ok()? else { return Some(0) };
        checkpoint_lines(&bytes).into_iter().flatten().find_map(|line| line.parse().ok())
    }

    /// Durably raises [`Self::unreadable_objects_end`] to at least `end`. Calls for one log must not overlap. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn raise_unreadable_objects_end(&self, end: Offset) -> Result<(), DiskError> {
        let (directory, stored) = (&self.shared.directory, self.unreadable_objects_end());
        if directory.is_closed() || stored.is_some_and(|stored| stored >= end) {
            return Ok(());
        }
        // The unknown offset may have covered any record of the log.
        let end = if stored.is_some() { end } else { end.max(self.log_end_offset()) };
        let text = checkpoint_text(std::iter::once(end.to_string()));
        write_file_durably(&*directory.disk, &directory.path.join(FILE_NAME), text.as_bytes())
    }
}
