// SPDX-License-Identifier: Apache-2.0
//! Shortens a segment file without changing bytes that are still being sent to a consumer.
//!
//! `sendfile` puts the file's own pages into the socket buffer, not a copy of them. `ftruncate` zeroes the rest of the
//! last page, and later appends write into that page, so both could alter a response in flight. If the part to be
//! removed has been handed to a consumer, the file is therefore replaced by a copy of the part that remains.

use crate::log::Log;
use crate::planted::PlantedBug;
use crate::read_guard::RegionReceiver;
use odradek_disk::{DiskError, DiskFile, OpenMode, remove_if_exists};
use odradek_model::Offset;
use std::path::Path;
use std::sync::Arc;

/// Bytes that are copied at a time: the memory of a truncation.
const COPY_BYTES: u64 = 1 << 20;

impl Log {
    /// Shortens the file to its first `size` bytes, whose records end at `end`, and returns it. That is durable after an
    /// fsync of the directory: a power loss must not bring back truncated records after new ones.
    pub(super) fn shorten_file(&self, path: &Path, size: u64, end: Offset) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = self.disk.open(path, OpenMode::ReadWrite)?;
        let removes_bytes = file.len()? > size;
        let removes_bytes = removes_bytes && !self.planted.has(PlantedBug::TruncatedFileReused);
        if removes_bytes {
            let guard = &self.shared.guard;
            // After an ordinary election only followers have got the bytes, and a copy would delay each failover.
            if size == 0 || guard.is_consumed_from(end) {
                match self.replace_by_copy(&*file, path, size) {
                    Ok(()) => return self.disk.open(path, OpenMode::ReadWrite),
                    Err(error) if error.is_no_space() => {
                        tracing::warn!(%error, "no space to copy a truncated segment; aborting the responses that read it");
                        guard.revoke_regions(RegionReceiver::Consumer);
                    }
                    Err(error) => return Err(error),
                }
            }
            guard.revoke_regions(RegionReceiver::Follower);
        }
        file.truncate(size)?;
        file.sync()?;
        Ok(file)
    }

    /// Gives the name of `file` to a copy of its first `size` bytes. Recovery deletes a copy that a crash leaves.
    fn replace_by_copy(&self, file: &dyn DiskFile, path: &Path, size: u64) -> Result<(), DiskError> {
        self.shared.check_space(path, size)?;
        let temporary = path.with_extension("log.tmp");
        remove_if_exists(&*self.disk, &temporary)?;
        let replace = || {
            let copy = self.disk.open(&temporary, OpenMode::CreateNew)?;
            let mut chunk = Vec::new();
            for position in (0..size).step_by(COPY_BYTES as usize) {
                chunk.clear();
                file.read_append(&mut chunk, COPY_BYTES.min(size - position) as usize, position)?;
                copy.write_at(&chunk, position)?;
            }
            copy.sync()?;
            self.disk.rename(&temporary, path)
        };
        replace().or_else(|error| remove_if_exists(&*self.disk, &temporary).and(Err(error)))
    }
}
