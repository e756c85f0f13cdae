// SPDX-License-Identifier: Apache-2.0
//! The directory of a log, and whether the log may still use it. The writer, flushes and readers share this state.

use crate::error::FlushError;
use crate::planted::Planted;
use odradek_disk::{Disk, DiskError, DiskOperation, mark_failed_sync};
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether a file that was opened again is missing, or lacks its batches.
pub(crate) fn is_lost_file(error: &DiskError) -> bool {
    error.is_not_found() || error.operation == DiskOperation::Read
}

#[derive(Debug)]
pub(crate) struct LogDirectory {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: Arc<Path>,
    pub(crate) planted: Planted,
    /// Whether the log is read-only after a storage failure.
    has_failed: AtomicBool,
    /// Whether the directory may have been renamed, so that its path may lead to the files of another topic.
    is_closed: AtomicBool,
    /// Whether an fsync of the log has failed. Locked during an fsync: several threads may sync the same file, and the
    /// kernel reports an error to only one of them.
    has_failed_sync: Mutex<bool>,
}

impl LogDirectory {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: Arc<Path>, planted: Planted) -> Self {
        let (has_failed, is_closed, has_failed_sync) = Default::default();
        Self { disk, path, planted, has_failed, is_closed, has_failed_sync }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    pub(crate) fn mark_failed(&self) {
        self.has_failed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Runs fsyncs of the log. An error makes the log read-only, unless it [is retriable](FlushError::is_retriable).
    pub(crate) fn run_sync<T>(&self, sync: impl FnOnce() -> Result<T, DiskError>) -> Result<T, FlushError> {
        let mut has_failed_sync = self.has_failed_sync.lock();
        if *has_failed_sync {
            let cause = io::Error::other("an earlier fsync of the log has failed");
            return Err(FlushError(DiskError::new(DiskOperation::Sync, &self.path, cause)));
        }
        let synced = sync().map_err(FlushError);
        if let Err(error) = &synced
            && !error.is_retriable()
        {
            *has_failed_sync = true;
            self.mark_failed();
            let dir = self.path.display();
            if let Err(error) = mark_failed_sync(&*self.disk, &self.path) {
                tracing::error!(%error, %dir, "cannot mark the failed fsync for the next start");
            }
            tracing::error!(error = %error.0, %dir, "fsync failed; log is read-only until the broker restarts");
        }
        synced
    }

    /// As [`Self::run_sync`], for a thread that the deletion of the log does not wait for. Returns `None` if the log is
    /// closed and its files are missing or different. If it is not deleted, its clean shutdown gets the same error.
    pub(crate) fn run_background_sync<T>(
        &self,
        sync: impl FnOnce() -> Result<T, DiskError>,
    ) -> Result<Option<T>, FlushError> {
        self.run_sync(|| match sync() {
            Err(error) if self.is_closed() && is_lost_file(&error) => Ok(None),
            synced => synced.map(Some),
        })
    }
}
