// SPDX-License-Identifier: Apache-2.0
//! Fsyncs a log without blocking its writer.
//!
//! A [`FlushHandle`] holds the files to sync and can run on any thread; afterwards the log records the result. A single
//! flush covers all earlier appends (group commit).

use crate::active_file::ActiveFile;
use crate::cache::SegmentCache;
use crate::directory::LogDirectory;
use crate::epochs::LeaderEpochCache;
use crate::error::FlushError;
use odradek_disk::{Disk, DiskError, DiskFile, OpenMode};
use odradek_model::Offset;
use std::path::PathBuf;
use std::sync::Arc;

/// A file that a flush has to fsync.
#[derive(Debug, Clone)]
pub(crate) enum FileToSync {
    /// The batches of a segment.
    Segment(Arc<ActiveFile>),
    /// An index or a snapshot. Preferred: the kernel may forget a failed write of a closed file.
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

    /// Returns false if the file was deleted meanwhile, which an fsync of the directory makes durable.
    pub(crate) fn sync(&self, disk: &dyn Disk) -> Result<bool, DiskError> {
        match self {
            Self::Segment(file) => file.sync(),
            Self::Open { file, .. } => file.sync().map(|()| true),
            Self::Closed(path) => match disk.open(path, OpenMode::ReadWrite) {
                Err(error) if error.is_not_found() => Ok(false),
                opened => opened?.sync().map(|()| true),
            },
        }
    }
}

/// The files to fsync so that all records below an offset survive a power loss.
#[derive(Debug)]
#[must_use = "call `run` to fsync the files"]
pub struct FlushHandle {
    pub(crate) directory: Arc<LogDirectory>,
    pub(crate) files: Vec<FileToSync>,
    pub(crate) sync_dir: bool,
    pub(crate) dir_version: u64,
    pub(crate) up_to: Offset,
    pub(crate) truncations: u64,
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
    /// Fails if a file or the directory cannot be opened or fsynced. Unless the error [is
    /// retriable](FlushError::is_retriable), the log is read-only afterwards, and the flush must not be retried.
    pub fn run(self) -> Result<CompletedFlush, FlushError> {
        let flushed = self.directory.run_background_sync(|| self.sync())?;
        // The flush of a deleted log covers nothing.
        Ok(flushed.unwrap_or(CompletedFlush { up_to: 0, dir_version: 0, truncations: self.truncations }))
    }

    /// To be called within [`LogDirectory::run_sync`].
    pub(crate) fn sync(&self) -> Result<CompletedFlush, DiskError> {
        let LogDirectory { disk, path, .. } = &*self.directory;
        let mut sync_dir = self.sync_dir;
        for file in &self.files {
            sync_dir |= !file.sync(&**disk)?;
        }
        if sync_dir {
            LeaderEpochCache::sync(&**disk, path)?;
            disk.sync_dir(path)?;
        }
        Ok(self.completed())
    }

    pub(crate) fn completed(&self) -> CompletedFlush {
        CompletedFlush { up_to: self.up_to, truncations: self.truncations, dir_version: self.dir_version }
    }
}
