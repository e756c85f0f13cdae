// SPDX-License-Identifier: Apache-2.0
//! The marker that says why a log begins where it does (docs/protocol/tiered-storage.md, "Older copies of a volume").
//!
//! A log that begins at offset 1,000 may have deleted the earlier records, or may have left them to the bucket. That makes no
//! difference while the bucket has them. But if the volume is restored after tiered storage was switched off, the replica must not
//! take 1,000 for the log start, or its followers would delete the only copies of these records.
//!
//! So a log creates the empty file `skipped-in-generation-<number>` before it skips uploaded records, and removes the file before
//! a real deletion raises its start. The number is part of the name, so that the marker needs only an inode, which
//! it may take from the reserve.

use crate::error::LogError;
use crate::file_names::SKIP_MARKER_PREFIX;
use crate::log::Log;
use odradek_disk::{DiskError, OpenMode, remove_if_exists};
use odradek_model::{BackupPhase, BucketState, Offset};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

impl Log {
    /// Lowers the local start if the log has skipped records that the bucket no longer has, so that a repair copies them. Returns
    /// whether it did. The caller then has to write the checkpoints. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn reclaim_skipped_records(&mut self, state: &BucketState) -> Result<bool, LogError> {
        // A marker that is not older than the state may show that the metadata has lost commits, which an adoption repairs. A log
        // can also skip records while they are being switched off, and the end of that switch begins no new generation.
        let is_outdated = self.skipped_in.is_some_and(|generation| {
            generation < state.generation || (generation == state.generation && !state.phase.is_tiered())
        });
        // A switch off and a download have their own ways to complete the log.
        let is_awaited = state.phase.is_switching_off() || state.phase == BackupPhase::Restoring;
        let needed_from = if state.phase.is_tiered() { state.tiered_end() } else { state.log_start.0 };
        if !is_outdated || is_awaited || self.local_start().0 <= needed_from {
            return Ok(false);
        }
        // The checkpointed recovery point has to lie above the missing records.
        self.flush().map_err(|error| error.0)?;
        self.lower_local_start(needed_from)?;
        Ok(true)
    }

    /// To be called before the local start rises to `offset` because the earlier records are uploaded. The start must not rise
    /// after an error, even on a full volume, since the log may never come here again.
    pub(super) fn note_skipped_below(&mut self, offset: Offset) -> Result<(), DiskError> {
        let generation = self.shared.tiered_generation.load(Ordering::Relaxed);
        if self.skipped_in == Some(generation) || !self.shared.follows_remote_record(offset) {
            return Ok(());
        }
        let path = self.skip_marker(generation);
        let renamed = self.skipped_in.map(|old| self.disk.rename(&self.skip_marker(old), &path));
        let renamed = renamed.filter(|renamed| !renamed.as_ref().is_err_and(DiskError::is_not_found));
        renamed.unwrap_or_else(|| self.disk.open(&path, OpenMode::Create).map(drop))?;
        self.skipped_in = Some(generation);
        self.sync_skip_marker()
    }

    /// To be called before the local start rises to `offset` because the earlier records are deleted.
    pub(super) fn note_deleted_below(&mut self, offset: Offset) -> Result<(), DiskError> {
        let Some(generation) = self.skipped_in.filter(|_| offset > self.local_start().0) else { return Ok(()) };
        // The metadata explains such a start. The marker stays, since a restart may still undo the beginning of a backfill.
        if self.shared.remote_offsets.lock().as_ref().is_some_and(|remote| offset <= remote.start) {
            return Ok(());
        }
        remove_if_exists(&*self.disk, &self.skip_marker(generation))?;
        self.skipped_in = None;
        self.sync_skip_marker()
    }

    /// If no file can be opened for the fsync, the next flush makes up for it.
    fn sync_skip_marker(&mut self) -> Result<(), DiskError> {
        self.dir_version += 1;
        self.disk.sync_dir(&self.dir)
    }

    fn skip_marker(&self, generation: u32) -> PathBuf {
        self.dir.join(format!("{SKIP_MARKER_PREFIX}{generation}"))
    }
}
