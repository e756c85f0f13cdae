// SPDX-License-Identifier: Apache-2.0
//! Deletes the local copies of uploaded records, in steps between which the log is free for appends.
//!
//! A tiered log deletes segments all the time, so its producers must not wait for the fsyncs of a deletion. The order is:
//! 1. The producer snapshot at the new first segment and the leader epochs become durable. They cannot be rebuilt once the
//!    segments are gone.
//! 2. The local start rises and becomes durable. Otherwise the next start would take the segments for lost.
//! 3. The files are removed.

use crate::directory::LogDirectory;
use crate::error::{FlushError, LogError, ReadError};
use crate::file_names::{FileKind, LEADER_EPOCH_CHECKPOINT};
use crate::flush::FileToSync;
use crate::log::Log;
use crate::log::maintenance::{DeletedSegments, MAX_DELETED_SEGMENTS};
use crate::partition_files::{read_producer_snapshot, write_producer_snapshot};
use crate::seals::SEALS;
use odradek_model::{Offset, Timestamp};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A deletion that is ready for [`Log::continue_local_deletion`].
#[derive(Debug, Clone, Copy)]
#[must_use = "pass it to `Log::continue_local_deletion`"]
pub struct LocalDeletion {
    offset: Offset,
    /// The number of the log's truncations when the deletion began.
    truncations: u64,
    is_start_stored: bool,
}

impl LocalDeletion {
    /// The new local start.
    pub fn offset(&self) -> Offset {
        self.offset
    }
}

/// The fsyncs for which a deletion waits. They do not need the log.
#[derive(Debug)]
#[must_use = "call `run` to fsync the files"]
pub struct DeletionStep {
    deletion: LocalDeletion,
    directory: Arc<LogDirectory>,
    files: Vec<FileToSync>,
}

impl DeletionStep {
    /// Runs the fsyncs. Blocks.
    ///
    /// # Errors
    /// Fails in the same cases, and with the same consequences, as [`FlushHandle::run`](crate::FlushHandle::run).
    pub fn run(self) -> Result<LocalDeletion, FlushError> {
        let LogDirectory { disk, path, .. } = &*self.directory;
        self.directory.run_background_sync(|| {
            for file in &self.files {
                file.sync(&**disk)?;
            }
            if self.deletion.is_start_stored { Ok(()) } else { disk.sync_dir(path) }
        })?;
        Ok(self.deletion)
    }
}

impl Log {
    /// Begins to raise the local start to `offset`. Rolls the active segment if all of its records are to be deleted. Returns
    /// `None` if the deletion is complete already.
    ///
    /// On a full volume the segments are deleted at once, even without a snapshot. [`Self::producers_known_from`] reveals that
    /// after a crash.
    ///
    /// # Errors
    /// Fails if `offset` is above the log end, if the log is read-only, if the volume has no space even for the empty marker of
    /// skipped records, or on an I/O error.
    pub fn start_local_deletion(
        &mut self,
        offset: Offset,
        now_ms: Timestamp,
    ) -> Result<Option<DeletionStep>, LogError> {
        self.check_writable()?;
        if offset <= self.local_start().0 {
            return Ok(None);
        }
        self.shared.check(offset)?;
        self.note_skipped_below(offset)?;
        match self.prepare_first_segment(offset, now_ms) {
            Ok(Some(base)) => {
                let files = [FileKind::ProducerSnapshot.path(&self.dir, base), self.dir.join(LEADER_EPOCH_CHECKPOINT)];
                let deletion = LocalDeletion { offset, truncations: self.truncations, is_start_stored: false };
                Ok(Some(self.deletion_step(deletion, files)))
            }
            Err(error) if !error.is_no_space() || self.has_failed() => Err(error),
            Ok(None) | Err(_) => self.raise_local_start(offset).map(|_| None),
        }
    }

    /// Raises the local start to `offset` at once, for a log that is about to [restart](Self::restart_at) after uploaded records.
    ///
    /// # Errors
    /// Fails like [`Self::advance_log_start`].
    pub fn skip_uploaded_below(&mut self, offset: Offset) -> Result<DeletedSegments, LogError> {
        self.check_writable()?;
        self.note_skipped_below(offset)?;
        self.raise_local_start(offset)
    }

    /// Takes the next step of a deletion. Returns `None` if it is complete, or if a truncation or a repair has cancelled it.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error. Retention removes the segments that remain below the local start.
    pub fn continue_local_deletion(&mut self, deletion: LocalDeletion) -> Result<Option<DeletionStep>, LogError> {
        self.check_writable()?;
        if deletion.truncations != self.truncations {
            return Ok(None);
        }
        if !deletion.is_start_stored {
            self.shared.start.fetch_max(deletion.offset, Ordering::AcqRel);
            self.trim_epochs();
            self.store_log_start(false)?;
            let deletion = LocalDeletion { is_start_stored: true, ..deletion };
            return Ok(Some(self.deletion_step(deletion, [self.dir.join(SEALS)])));
        }
        let count = self.segments_below(deletion.offset);
        self.remove_oldest_segments(count.min(MAX_DELETED_SEGMENTS))?;
        Ok((count > MAX_DELETED_SEGMENTS).then(|| self.deletion_step(deletion, [])))
    }

    /// Rolls the active segment if it has records below `offset`, so that a later deletion can remove them.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn seal_below(&mut self, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        if self.active().base_offset < offset && self.active().size() > 0 {
            self.roll(self.end, now_ms)?;
        }
        Ok(())
    }

    fn deletion_step<const N: usize>(&self, deletion: LocalDeletion, files: [PathBuf; N]) -> DeletionStep {
        let files = files.into_iter().map(FileToSync::Closed).collect();
        DeletionStep { deletion, directory: Arc::clone(&self.shared.directory), files }
    }

    /// The number of sealed segments that end at or below `offset`.
    pub(super) fn segments_below(&self, offset: Offset) -> usize {
        self.segments[1..].partition_point(|segment| segment.base_offset <= offset)
    }

    /// Provides the segment that will be the first one with a valid producer snapshot, and returns its base offset. Returns
    /// `None` if no segment is to be deleted.
    fn prepare_first_segment(&mut self, offset: Offset, now_ms: Timestamp) -> Result<Option<Offset>, LogError> {
        if offset == self.end {
            self.seal_below(offset, now_ms)?;
        }
        let count = self.segments_below(offset);
        if count == 0 {
            return Ok(None);
        }
        let base = self.segments[count].base_offset;
        if self.shared.follows_remote_record(base) && read_producer_snapshot(&*self.disk, &self.dir, base)?.is_none() {
            match self.reader().producers_at(base, now_ms) {
                Ok(producers) => {
                    write_producer_snapshot(&*self.disk, &self.dir, base, &producers.0)?;
                    self.snapshots.insert(base);
                }
                Err(ReadError::Disk(error)) if error.is_lack_of_resources() => return Err(error.into()),
                // Keeping the segments would not help, since they do not yield the state either.
                Err(error) => tracing::info!(
                    dir = %self.dir.display(), %error,
                    "cannot rebuild a producer snapshot; after a crash the state may have to be read from the bucket"
                ),
            }
        }
        Ok(Some(base))
    }
}
