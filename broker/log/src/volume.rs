// SPDX-License-Identifier: Apache-2.0
//! Creates or flushes many logs at once by syncing their whole file system, instead of running three fsyncs for each
//! log.
//!
//! If the operation fails for a log, that log falls back to its ordinary way of being created or flushed, which reports
//! the errors.

use crate::file_names::{FileKind, PARTITION_METADATA};
use crate::flush::{CompletedFlush, FlushHandle};
use crate::partition_metadata::encode_topic_id;
use odradek_disk::{Disk, DiskError, DiskVolume, FAILED_SYNC_MARKER, OpenMode, clear_failed_sync, mark_failed_sync};
use odradek_model::TopicId;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Fewer logs use their own fsyncs, which take about 200 ms. A sync of the volume also waits for the dirty pages of all
/// other logs.
const MIN_LOGS: usize = 64;
/// A creation delays all later metadata, also elections. So it syncs the volume only if the pages of other files take no
/// longer than one fsync for each new log: 1 ms at 250 MB/s. A busy broker may have gigabytes of them.
const MAX_UNWRITTEN_BYTES_PER_LOG: u64 = 256 << 10;
/// The topic id before it is durable. Recovery deletes the file.
pub(crate) const UNSYNCED_TOPIC_ID: &str = "partition.metadata.tmp";

/// The file system of a data folder.
#[derive(Debug)]
pub struct LogVolume {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    volume: Option<Box<dyn DiskVolume>>,
    /// Whether a sync has failed since the last clean shutdown. Locked during a sync, since the kernel reports an error only once.
    has_failed: Mutex<bool>,
}

impl LogVolume {
    /// To be called before a log in `folder` is opened: a sync reports the writes that have failed since this call.
    /// A failure that an earlier process has seen is in a marker, until a clean shutdown has fsynced each log.
    ///
    /// # Errors
    /// Fails if the marker of a failed fsync cannot be checked or removed.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, had_clean_shutdown: bool) -> Result<Self, DiskError> {
        let is_marked = disk.exists(&folder.join(FAILED_SYNC_MARKER))?;
        if is_marked && had_clean_shutdown {
            clear_failed_sync(&*disk, folder)?;
        }
        let has_failed = Mutex::new(is_marked && !had_clean_shutdown);
        Ok(Self { volume: disk.open_volume(folder), disk, folder: folder.to_owned(), has_failed })
    }

    /// Creates empty logs in new, empty directories. Must not be called for a log that has existed, whose loss would go
    /// unnoticed. Returns for each whether it is now durable, and like a log after a clean shutdown.
    /// [`Log::open`](crate::Log::open) creates the others.
    pub fn create_logs(&self, logs: &[(PathBuf, TopicId)]) -> Vec<bool> {
        let none = vec![false; logs.len()];
        let Some(volume) = self.volume_for(logs.len()) else { return none };
        if volume.unwritten_bytes().is_none_or(|bytes| bytes > logs.len() as u64 * MAX_UNWRITTEN_BYTES_PER_LOG) {
            return none;
        }
        let mut created: Vec<bool> =
            logs.iter().map(|(dir, id)| volume.contains(dir) && self.write_files(dir, *id).is_ok()).collect();
        if !self.sync(volume) {
            return none;
        }
        // If the id exists, a start assumes that its content, the directory and the first segment are durable.
        for ((dir, _), is_created) in logs.iter().zip(&mut created).filter(|(_, is_created)| **is_created) {
            *is_created = self.disk.rename(&dir.join(UNSYNCED_TOPIC_ID), &dir.join(PARTITION_METADATA)).is_ok();
        }
        if self.sync(volume) { created } else { none }
    }

    fn write_files(&self, dir: &Path, topic_id: TopicId) -> Result<(), DiskError> {
        self.disk.open(&FileKind::Log.path(dir, 0), OpenMode::CreateNew)?;
        let file = self.disk.open(&dir.join(UNSYNCED_TOPIC_ID), OpenMode::CreateNew)?;
        file.write_at(encode_topic_id(topic_id).as_bytes(), 0)
    }

    /// Completes the flushes together. `None` for each log that still needs its own flush.
    pub fn flush_logs(&self, flushes: &[FlushHandle]) -> Vec<Option<CompletedFlush>> {
        let synced = self.volume_for(flushes.len()).filter(|volume| self.sync(*volume));
        let complete = |flush: &FlushHandle| {
            (synced?.contains(&flush.directory.path) && !flush.directory.has_failed()).then(|| flush.completed())
        };
        flushes.iter().map(complete).collect()
    }

    fn volume_for(&self, logs: usize) -> Option<&dyn DiskVolume> {
        self.volume.as_deref().filter(|_| logs >= MIN_LOGS)
    }

    /// Returns whether all earlier writes are durable.
    fn sync(&self, volume: &dyn DiskVolume) -> bool {
        let mut has_failed = self.has_failed.lock();
        if !*has_failed && let Err(error) = volume.sync() {
            tracing::warn!(%error, "sync of the volume failed; using an fsync for each file from now on");
            *has_failed = true;
            if let Err(error) = mark_failed_sync(&*self.disk, &self.folder) {
                tracing::error!(%error, "cannot mark the failed sync of the volume for the next start");
            }
        }
        !*has_failed
    }
}
