// SPDX-License-Identifier: Apache-2.0
//! Fsync of a log without blocking its writer. A [`FlushHandle`] has the open files and runs on any thread; the
//! log then records the result. One run covers all earlier appends (group commit).

use crate::cache::SegmentCache;
use crate::epochs::LeaderEpochCache;
use crate::error::FlushError;
use odradek_disk::{Disk, DiskError, DiskFile, DiskOperation, OpenMode, mark_failed_sync};
use odradek_model::Offset;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// A file that a flush has to fsync.
#[derive(Debug, Clone)]
pub(crate) enum FileToSync {
    /// Preferred: the kernel may forget a failed write of a closed file.
    Open { file: Arc<dyn DiskFile>, _permit: Option<Arc<()>> },
    /// Too many files of the broker wait for a flush.
    Closed(PathBuf),
}

impl FileToSync {
    pub(crate) fn new(file: Arc<dyn DiskFile>, path: PathBuf, cache: &SegmentCache) -> Self {
        match cache.permit_unflushed() {
            Some(permit) => Self::Open { file, _permit: Some(permit) },
            None => Self::Closed(path),
        }
    }

    fn sync(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        match self {
            Self::Open { file, .. } => file.sync(),
            Self::Closed(path) => match disk.open(path, OpenMode::ReadWrite) {
                // It was deleted meanwhile, which the fsync of the directory makes durable.
                Err(error) if error.is_not_found() => Ok(()),
                opened => opened?.sync(),
            },
        }
    }
}

/// The files to fsync so that all records below an offset survive a power loss.
#[derive(Debug)]
#[must_use = "call `run` to fsync the files"]
pub struct FlushHandle {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) files: Vec<FileToSync>,
    pub(crate) sync_dir: bool,
    pub(crate) dir_version: u64,
    pub(crate) up_to: Offset,
    pub(crate) truncations: u64,
    pub(crate) failed: Arc<AtomicBool>,
    /// Whether a flush of the log has failed. Locked during a flush: the writer and a background thread may flush the same
    /// file, and the kernel reports an error to only one of them.
    pub(crate) sync_failed: Arc<Mutex<bool>>,
}

/// Result of a flush, for [`crate::Log::record_flush`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "pass it to `Log::record_flush`"]
pub struct CompletedFlush {
    /// Records below this offset survive a power loss.
    pub up_to: Offset,
    pub(crate) truncations: u64,
    pub(crate) dir_version: u64,
}

impl FlushHandle {
    /// The offset below which records are durable after a successful [`run`](Self::run).
    pub fn up_to(&self) -> Offset {
        self.up_to
    }

    /// Runs fsync on the files, and on the epoch checkpoint and the directory if they have changed. Blocks.
    ///
    /// # Errors
    /// The log is read-only after an error. Never retry, unless it [is retriable](FlushError::is_retriable).
    pub fn run(self) -> Result<CompletedFlush, FlushError> {
        let mut sync_failed = self.sync_failed.lock().unwrap_or_else(PoisonError::into_inner);
        if *sync_failed {
            let cause = io::Error::other("an earlier fsync of the log has failed");
            return Err(FlushError(DiskError::new(DiskOperation::Sync, &self.dir, cause)));
        }
        let synced = self
            .files
            .iter()
            .try_for_each(|file| file.sync(&*self.disk))
            .and_then(|()| if self.sync_dir { self.sync_dir() } else { Ok(()) });
        match synced.map_err(FlushError) {
            Ok(()) => {
                let Self { up_to, truncations, dir_version, .. } = self;
                Ok(CompletedFlush { up_to, truncations, dir_version })
            }
            Err(error) if error.is_retriable() => Err(error),
            Err(FlushError(error)) => {
                *sync_failed = true;
                self.failed.store(true, Ordering::Release);
                if let Err(error) = mark_failed_sync(&*self.disk, &self.dir) {
                    tracing::error!(%error, dir = %self.dir.display(), "cannot mark the failed fsync for the next start");
                }
                tracing::error!(
                    %error, dir = %self.dir.display(),
                    "fsync failed; log is read-only until the broker restarts"
                );
                Err(FlushError(error))
            }
        }
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        LeaderEpochCache::sync(&*self.disk, &self.dir)?;
        self.disk.sync_dir(&self.dir)
    }
}
