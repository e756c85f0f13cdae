// SPDX-License-Identifier: Apache-2.0
//! The metadata log on disk. Each append is fsynced before it is acknowledged (docs/protocol/coordination.md,
//! "Commit" and "Directory identity").
//!
//! The log's directory contains segments named `<first offset, 20 digits>.log`, which hold the batches ([`batch`]). It
//! also contains at most one valid snapshot (`<end offset>.snapshot`, [`snapshot`]), the promise file ([`promise`]),
//! and a file that records how far these are fsynced ([`durable_state`]).
//!
//! At any time, at most one write is not yet fsynced. Damage beyond the fsynced point is a torn write, which is
//! truncated with a warning. Any other damage is an error, and the broker must not vote with such a log. After a failed
//! fsync, the process must stop.
//!
//! Snapshots limit how much of the log is replayed at startup. A snapshot is due when the log has grown by more than
//! the size of the last snapshot and by more than 1 MiB ([`MetadataLog::is_snapshot_due`]). A starting broker therefore
//! reads at most the snapshot, the same amount again, 1 MiB and one batch, plus whatever was appended while the
//! snapshot was being written. The same rule means that snapshots at most double the number of bytes written. For
//! scale, the metadata of 100,000 partitions takes about 6 MB. A [`SnapshotJob`] writes the snapshot on another thread.
//!
//! This module must not interpret records except by applying them to an [`Image`], and must not depend on the quorum.

mod batch;
mod durable_state;
mod promise;
mod recovery;
mod replication;
mod snapshot;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use batch::Batch;
pub use batch::MAX_BATCH_BYTES;
use durable_state::{DurableState, DurableStateFile};
use odradek_disk::{Disk, DiskError, DiskErrorKind, DiskFile, DiskOperation, OpenMode, mark_failed_sync};
use odradek_model::{ControllerEpoch, LogPosition, Offset, Promise};
pub use promise::{MAX_VOTERS_BYTES, PromiseFile, read_promise};
pub use recovery::{ExpectedMetadata, MetadataRecoveryReport};
use replication::MAX_RECENT_BATCHES;
pub use replication::MetadataBatch;
use thiserror::Error;

pub(crate) use self::snapshot::MAX_BYTES as MAX_SNAPSHOT_BYTES;
use crate::records::RecordError;
use crate::{ApplyError, Image, Record};

/// Minimum growth of the log between snapshots. Replaying 1 MiB takes milliseconds.
const MIN_BYTES_BETWEEN_SNAPSHOTS: u64 = 1 << 20;
/// An empty file that marks a log as the replacement of a damaged one, until it has caught up with a controller.
const REBUILD_MARKER: &str = "rebuilding";

/// Why the log cannot be used.
#[derive(Debug, Error)]
pub enum MetadataLogError {
    /// The disk failed or is full. See [`MetadataLogError::is_fatal`].
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Files of the log are missing.
    #[error("the metadata log in {} is incomplete: {reason}", path.display())]
    MissingFiles {
        /// The folder.
        path: PathBuf,
        /// What is missing.
        reason: String,
    },
    /// Fsynced bytes are corrupt.
    #[error("the metadata log is corrupt: {} at byte {position}: {reason}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The first corrupt byte.
        position: u64,
        /// The cause.
        reason: String,
    },
    /// The log has a record that only newer versions support. Nothing was changed.
    #[error("the metadata log was written by a newer version: {0}")]
    UnsupportedVersion(String),
    /// The folder to format is not empty.
    #[error("the folder {} is not empty", .0.display())]
    NotEmpty(PathBuf),
    /// The batch is larger than [`MAX_BATCH_BYTES`].
    #[error("a metadata batch of {bytes} bytes exceeds the limit of {MAX_BATCH_BYTES}")]
    TooLarge {
        /// The size of the batch.
        bytes: usize,
    },
    /// Data from another broker is corrupt or does not continue the log. Nothing was changed.
    #[error("invalid metadata from another broker: {0}")]
    InvalidPeerData(String),
    /// After an earlier failure the content of the disk is unknown.
    #[error("the metadata log has failed; the process must restart")]
    Stopped,
}

impl MetadataLogError {
    /// Whether the process must stop, because the content of the disk is unknown. Otherwise the log is unchanged, and
    /// later calls may succeed.
    pub fn is_fatal(&self) -> bool {
        match self {
            Self::Disk(error) => has_unknown_outcome(error),
            Self::TooLarge { .. } | Self::InvalidPeerData(_) => false,
            _ => true,
        }
    }

    /// Whether files of the log are missing, corrupt or older than the others.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Disk(error) => error.kind == DiskErrorKind::TooLarge,
            other => matches!(other, Self::MissingFiles { .. } | Self::Corrupt { .. }),
        }
    }
}

/// Whether the old or the new state may survive a restart after this failure.
fn has_unknown_outcome(error: &DiskError) -> bool {
    matches!(error.operation, DiskOperation::Sync | DiskOperation::SyncDir | DiskOperation::Rename)
}

/// The metadata log of one broker. Calls block on the disk.
#[derive(Debug)]
pub struct MetadataLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The active segment, and the number of valid bytes in it.
    file: Arc<dyn DiskFile>,
    file_len: u64,
    /// First offset and length of each segment; the active segment is last, and its length is `file_len`.
    segments: Vec<(Offset, u64)>,
    end: Offset,
    /// Each epoch in the log with its first offset, in rising order. A snapshot is represented by its last epoch, at
    /// the end offset of the snapshot. So the value is the same before and after a restart.
    epochs: Vec<(ControllerEpoch, Offset)>,
    /// First offset and byte position of the latest batches in the active segment; at most [`MAX_RECENT_BATCHES`].
    recent_batches: VecDeque<(Offset, u64)>,
    promise_file: PromiseFile,
    durable_state: DurableStateFile,
    /// See [`Self::is_rebuilding`].
    is_rebuilding: bool,
    snapshot_epoch: ControllerEpoch,
    snapshot_end: Offset,
    snapshot_bytes: u64,
    bytes_since_snapshot: u64,
    /// The end offset of the snapshot that a [`SnapshotJob`] writes.
    unfinished_snapshot: Option<Offset>,
    stopped: bool,
}

/// Writes a snapshot. Runs on any thread while the log is in use.
#[derive(Debug)]
#[must_use = "call `run` to write the snapshot"]
pub struct SnapshotJob {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    image: Arc<Image>,
    /// See [`snapshot::Snapshot::installed`].
    installed: bool,
}

/// The result of a [`SnapshotJob`], for [`MetadataLog::complete_snapshot`].
#[derive(Debug)]
#[must_use = "pass it to `MetadataLog::complete_snapshot`"]
pub struct WrittenSnapshot {
    epoch: ControllerEpoch,
    end: Offset,
    /// The size of the file.
    bytes: Result<u64, DiskError>,
}

impl SnapshotJob {
    /// Encodes, writes and fsyncs the snapshot. Blocks.
    pub fn run(self) -> WrittenSnapshot {
        let (epoch, end) = (self.image.epoch(), self.image.end_offset());
        let bytes = snapshot::encode(&self.image, self.installed);
        let written = odradek_disk::write_file_durably(self.disk.as_ref(), &snapshot_path(&self.dir, end), &bytes);
        WrittenSnapshot { epoch, end, bytes: written.map(|()| bytes.len() as u64) }
    }
}

impl MetadataLog {
    /// Creates and fsyncs an empty log, an empty promise file and the folder. This must happen before the broker
    /// promises or acknowledges anything (coordination.md, "Directory identity").
    ///
    /// # Errors
    /// Returns [`MetadataLogError::NotEmpty`] if the directory contains any file. Also fails on an I/O error.
    pub fn format(disk: &dyn Disk, dir: &Path) -> Result<(), MetadataLogError> {
        Self::create(disk, dir, false)
    }

    /// As [`Self::format`], in place of a damaged log. See [`Self::is_rebuilding`].
    ///
    /// # Errors
    /// Returns [`MetadataLogError::NotEmpty`] if the directory contains any file. Also fails on an I/O error.
    pub fn format_for_rebuild(disk: &dyn Disk, dir: &Path) -> Result<(), MetadataLogError> {
        Self::create(disk, dir, true)
    }

    fn create(disk: &dyn Disk, dir: &Path, is_rebuilding: bool) -> Result<(), MetadataLogError> {
        if disk.exists(dir)? && !disk.list(dir)?.is_empty() {
            return Err(MetadataLogError::NotEmpty(dir.to_owned()));
        }
        disk.create_dir_all(dir)?;
        if is_rebuilding {
            // First, so that no crash leaves a log that opens without the marker.
            disk.open(&dir.join(REBUILD_MARKER), OpenMode::CreateNew)?.sync()?;
            disk.sync_dir(dir)?;
        }
        disk.open(&segment_path(dir, 0), OpenMode::CreateNew)?.sync()?;
        promise::write(disk, dir, &PromiseFile::default())?;
        disk.sync_dir(dir)?;
        if let Some(parent) = dir.parent() {
            disk.sync_dir(parent)?;
        }
        Ok(())
    }

    /// Whether this log replaces a damaged one, and may still lack records and promises of its predecessor.
    pub fn is_rebuilding(&self) -> bool {
        self.is_rebuilding
    }

    /// Records that the log has caught up with a controller.
    ///
    /// # Errors
    /// Fails if the rebuild marker cannot be removed durably, or if an earlier fatal error has stopped the log.
    /// [`MetadataLogError::is_fatal`] says whether the log has become unusable.
    pub fn complete_rebuild(&mut self) -> Result<(), MetadataLogError> {
        self.check_running()?;
        let removed = odradek_disk::remove_if_exists(self.disk.as_ref(), &self.dir.join(REBUILD_MARKER));
        removed.and_then(|()| self.disk.sync_dir(&self.dir)).map_err(|error| self.stop_if_unknown(error))?;
        self.is_rebuilding = false;
        Ok(())
    }

    /// Makes the stored end durable at a stop, so that no later damage passes for a torn write, even after a loss of power.
    ///
    /// # Errors
    /// Fails if the fsync fails, or if an earlier fatal error has stopped the log.
    pub fn sync_stored_end(&self) -> Result<(), MetadataLogError> {
        self.check_running()?;
        Ok(self.durable_state.sync()?)
    }

    /// To be called after the log or the promise was fsynced.
    fn store_end(&self) {
        self.durable_state.raise(DurableState { position: self.position(), promised_epoch: self.promised().epoch });
    }

    /// The last epoch and the end offset of the log.
    pub fn position(&self) -> LogPosition {
        LogPosition { epoch: self.epochs.last().map_or(0, |(epoch, _)| *epoch), end: self.end }
    }

    /// The last promise of this broker.
    pub fn promised(&self) -> &Promise {
        &self.promise_file.promise
    }

    /// Stores and fsyncs a promise. Returns `Ok(false)` if a higher epoch, or the same epoch to another broker, is
    /// promised already (coordination.md, "Promises").
    ///
    /// # Errors
    /// Fails if the promise file cannot be written durably, or if an earlier fatal error has stopped the log.
    /// [`MetadataLogError::is_fatal`] says whether the log has become unusable.
    pub fn promise(&mut self, promise: Promise) -> Result<bool, MetadataLogError> {
        self.check_running()?;
        let promised = self.promised();
        if promise.epoch < promised.epoch || (promise.epoch == promised.epoch && promise.holder != promised.holder) {
            return Ok(false);
        }
        if promise != *promised {
            self.write_promise_file(PromiseFile { promise, voters: self.promise_file.voters.clone() })?;
        }
        Ok(true)
    }

    /// Appends and fsyncs the records as one batch. Returns the offset of the first record. After a non-fatal error
    /// the log is unchanged.
    ///
    /// # Errors
    /// Returns [`MetadataLogError::TooLarge`] if the records exceed the size limit, and [`MetadataLogError::Stopped`]
    /// after an earlier fatal error. Also fails on an I/O error.
    ///
    /// # Panics
    /// If there are no records, or if the epoch is not the promised one or below the last epoch of the log.
    pub fn append(&mut self, epoch: ControllerEpoch, records: &[Record]) -> Result<Offset, MetadataLogError> {
        self.check_running()?;
        assert!(!records.is_empty(), "a batch has at least one record");
        assert!(epoch >= self.position().epoch, "epoch {epoch} after {}", self.position().epoch);
        assert_eq!(epoch, self.promised().epoch, "only records of the promised epoch may be appended");
        let base = self.end;
        let bytes = batch::encode(epoch, base, records);
        if bytes.len() > MAX_BATCH_BYTES {
            return Err(MetadataLogError::TooLarge { bytes: bytes.len() });
        }
        let at = self.file_len;
        self.write_and_sync(&bytes)?;
        self.add_batch(epoch, base, at);
        self.end += records.len() as i64;
        self.store_end();
        Ok(base)
    }

    /// Appends bytes to the active segment and fsyncs it. After a non-fatal error the segment is unchanged.
    fn write_and_sync(&mut self, bytes: &[u8]) -> Result<(), MetadataLogError> {
        if let Err(error) = self.file.write_at(bytes, self.file_len) {
            // Truncation undoes the partial write. It must be durable, since a later segment may follow this one.
            if self.file.truncate(self.file_len).is_err() || sync_segment(&*self.disk, &self.dir, &*self.file).is_err()
            {
                self.stopped = true;
            }
            return Err(error.into());
        }
        if let Err(error) = sync_segment(&*self.disk, &self.dir, &*self.file) {
            self.stopped = true;
            return Err(error.into());
        }
        self.file_len += bytes.len() as u64;
        self.bytes_since_snapshot += bytes.len() as u64;
        Ok(())
    }

    /// Updates the positions after a batch was written at byte `at` of the active segment.
    fn add_batch(&mut self, epoch: ControllerEpoch, base: Offset, at: u64) {
        if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
            self.epochs.push((epoch, base));
        }
        if self.recent_batches.len() == MAX_RECENT_BATCHES {
            self.recent_batches.pop_front();
        }
        self.recent_batches.push_back((base, at));
    }

    /// Stores and fsyncs the caller's data about voters, which is opaque here. It is in the same file as the promise:
    /// without either, the broker must not vote (coordination.md, "Damaged metadata").
    ///
    /// # Errors
    /// Fails if the promise file cannot be written durably, or if an earlier fatal error has stopped the log.
    /// [`MetadataLogError::is_fatal`] says whether the log has become unusable.
    ///
    /// # Panics
    /// If the data is longer than [`MAX_VOTERS_BYTES`].
    pub fn store_voters(&mut self, voters: &[u8]) -> Result<(), MetadataLogError> {
        self.check_running()?;
        self.write_promise_file(PromiseFile { promise: self.promised().clone(), voters: voters.to_vec() })
    }

    /// The data of the last [`Self::store_voters`].
    pub fn voters(&self) -> &[u8] {
        &self.promise_file.voters
    }

    fn write_promise_file(&mut self, next: PromiseFile) -> Result<(), MetadataLogError> {
        promise::write(self.disk.as_ref(), &self.dir, &next).map_err(|error| self.stop_if_unknown(error))?;
        self.promise_file = next;
        self.store_end();
        Ok(())
    }

    /// The largest epoch at or below the given one in this log, and its end offset. Used to find where two logs
    /// diverge (KIP-101).
    pub fn epoch_end(&self, epoch: ControllerEpoch) -> LogPosition {
        let after = self.epochs.partition_point(|(e, _)| *e <= epoch);
        let end = self.epochs.get(after).map_or(self.end, |(_, start)| *start);
        match after.checked_sub(1) {
            Some(i) => LogPosition { epoch: self.epochs[i].0, end },
            None => LogPosition::default(),
        }
    }

    /// Truncates the log to `end`, or to the batch boundary below it, and fsyncs it. Returns the new end offset. The
    /// records in a snapshot are committed and cannot be truncated. The caller must reload [`Self::image`].
    ///
    /// # Errors
    /// Fails on an I/O error, or if the log is corrupt. All of these errors are fatal.
    ///
    /// # Panics
    /// If `end` is below the snapshot.
    pub fn truncate_to(&mut self, end: Offset) -> Result<Offset, MetadataLogError> {
        self.check_running()?;
        let committed = self.committed_end();
        assert!(end >= committed, "committed records up to {committed} cannot be truncated to {end}");
        if end >= self.end {
            return Ok(self.end);
        }
        self.stopped = true;
        self.durable_state.clear()?;
        while self.segments.len() > 1 && self.segments.last().is_some_and(|(start, _)| *start > end) {
            let (start, _) = self.segments.pop().expect("more than one segment");
            self.disk.remove_file(&segment_path(&self.dir, start))?;
            self.disk.sync_dir(&self.dir)?;
        }
        let start = self.segments.last().expect("a log has a segment").0;
        let path = segment_path(&self.dir, start);
        self.file = self.disk.open(&path, OpenMode::ReadWrite)?;
        let bytes = read_all(&self.file)?;
        let (mut kept, mut offset) = (0, start);
        while kept < bytes.len() {
            let batch = Batch::parse(&bytes[kept..]).map_err(|reason| MetadataLogError::Corrupt {
                path: path.clone(),
                position: kept as u64,
                reason: reason.to_owned(),
            })?;
            if batch.end_offset() > end {
                break;
            }
            kept += batch.len();
            offset = batch.end_offset();
        }
        assert!(offset >= self.snapshot_end, "the snapshot at {} ends at a batch boundary", self.snapshot_end);
        self.recent_batches.clear();
        self.file.truncate(kept as u64)?;
        self.file.sync()?;
        self.file_len = kept as u64;
        self.end = offset;
        let (new_end, snapshot_epoch) = (self.end, self.snapshot_epoch);
        // Remove the epochs of truncated records. If the log now ends at the snapshot, only the snapshot's own epoch
        // remains. With the epoch of a truncated record, this log would compare as more advanced than it is
        // (coordination.md, "Catching up").
        self.epochs.retain(|(epoch, first)| *epoch <= snapshot_epoch || *first < new_end);
        self.store_end();
        self.stopped = false;
        Ok(self.end)
    }

    /// Replays the snapshot and the whole log.
    ///
    /// # Errors
    /// Fails if the snapshot or a segment cannot be read, is damaged, or requires a newer version.
    pub fn image(&self) -> Result<Image, MetadataLogError> {
        recovery::replay(self.disk.as_ref(), &self.dir).map(|replayed| replayed.image)
    }

    /// Whether a snapshot should be written now. The module documentation explains the bound.
    pub fn is_snapshot_due(&self) -> bool {
        self.unfinished_snapshot.is_none()
            && self.bytes_since_snapshot > self.snapshot_bytes.max(MIN_BYTES_BETWEEN_SNAPSHOTS)
    }

    /// Stores an image of committed records as the snapshot at once. See [`Self::begin_snapshot`].
    ///
    /// # Errors
    /// Fails on an I/O error, or if an earlier fatal error has stopped the log. After a non-fatal error the log is
    /// usable, and the snapshot may or may not exist.
    ///
    /// # Panics
    /// As [`Self::begin_snapshot`].
    pub fn write_snapshot(&mut self, image: &Image) -> Result<(), MetadataLogError> {
        self.begin_snapshot(image)?.map_or(Ok(()), |job| self.complete_snapshot(job.run()))
    }

    /// Begins a snapshot of committed records, and a new segment, so that the log below can be deleted afterwards.
    /// Returns `None` if there is such a snapshot already.
    ///
    /// # Errors
    /// Fails on an I/O error, or if an earlier fatal error has stopped the log. After a non-fatal error the log is
    /// usable.
    ///
    /// # Panics
    /// If the image is older than the current snapshot, newer than the log, or has other records; if another snapshot
    /// is not complete yet.
    pub fn begin_snapshot(&mut self, image: &Image) -> Result<Option<SnapshotJob>, MetadataLogError> {
        self.check_running()?;
        assert_eq!(self.unfinished_snapshot, None, "one snapshot is written at a time");
        let at = image.end_offset();
        assert!(self.snapshot_end <= at && at <= self.end, "snapshot at {at} is outside of the log");
        if at == self.snapshot_end {
            return Ok(None);
        }
        let epoch = self.epochs.iter().rfind(|(_, first)| *first < at).map_or(0, |(epoch, _)| *epoch);
        assert_eq!(image.epoch(), epoch, "the snapshot at {at} must have the epoch of its last record");
        self.roll_segment()?;
        self.unfinished_snapshot = Some(at);
        // After a failure, the next attempt waits until the log has grown again.
        self.bytes_since_snapshot = 0;
        Ok(Some(self.snapshot_job(image, false)))
    }

    /// Records that a snapshot was written, and deletes the log below it.
    ///
    /// # Errors
    /// Fails on an I/O error, or if an earlier fatal error has stopped the log. After a non-fatal error the log is
    /// usable, and the snapshot may or may not exist.
    pub fn complete_snapshot(&mut self, written: WrittenSnapshot) -> Result<(), MetadataLogError> {
        self.check_running()?;
        self.unfinished_snapshot = None;
        self.record_snapshot(written)?;
        self.delete_obsolete_files()
    }

    fn snapshot_job(&self, image: &Image, installed: bool) -> SnapshotJob {
        SnapshotJob { disk: Arc::clone(&self.disk), dir: self.dir.clone(), image: Arc::new(image.clone()), installed }
    }

    /// Atomically replaces this log by another broker's snapshot file (coordination.md, "Catching up"). Returns its
    /// image. After a crash either the snapshot exists, or the old log, possibly truncated to the end of the
    /// snapshot.
    ///
    /// # Errors
    /// Returns [`MetadataLogError::InvalidPeerData`] if the bytes are invalid, or if the snapshot ends below this log's
    /// own snapshot. Also fails on an I/O error.
    pub fn install_snapshot(&mut self, bytes: &[u8]) -> Result<Image, MetadataLogError> {
        self.check_running()?;
        let image = Self::decode_received_snapshot(bytes)?;
        let end = image.end_offset();
        let own = self.committed_end();
        // Two threads must not write the same file.
        if end < own || self.unfinished_snapshot == Some(end) {
            return Err(MetadataLogError::InvalidPeerData(format!(
                "the snapshot ends at {end}, but {own} records are committed here"
            )));
        }
        if self.end > end && self.segments.iter().any(|(start, _)| *start == end) {
            // An old segment has the file name of the new log's first segment. If the process died before deleting
            // it, the next start would read it as part of the new log.
            self.truncate_to(end)?;
        }
        if (LogPosition { epoch: image.epoch(), end }) < self.position() {
            self.durable_state.clear().map_err(|error| self.stop_if_unknown(error))?;
        }
        self.record_snapshot(self.snapshot_job(&image, true).run())?;
        self.bytes_since_snapshot = 0;
        self.stopped = true;
        for (start, _) in std::mem::take(&mut self.segments) {
            self.disk.remove_file(&segment_path(&self.dir, start))?;
        }
        self.file = self.disk.open(&segment_path(&self.dir, image.end_offset()), OpenMode::CreateNew)?;
        self.file.sync()?;
        self.disk.sync_dir(&self.dir)?;
        self.segments = vec![(image.end_offset(), 0)];
        self.file_len = 0;
        self.recent_batches.clear();
        self.end = image.end_offset();
        self.epochs = vec![(image.epoch(), image.end_offset())];
        self.store_end();
        self.delete_obsolete_files()?;
        self.stopped = false;
        Ok(image)
    }

    fn record_snapshot(&mut self, written: WrittenSnapshot) -> Result<(), MetadataLogError> {
        let WrittenSnapshot { epoch, end, bytes } = written;
        let bytes = bytes.map_err(|error| self.stop_if_unknown(error))?;
        // Another broker's snapshot may have replaced the log while this one was written.
        if end >= self.snapshot_end {
            self.snapshot_bytes = bytes;
            self.snapshot_epoch = epoch;
            self.snapshot_end = end;
            self.epochs.retain(|(known, _)| *known > epoch);
            self.epochs.insert(0, (epoch, end));
        }
        Ok(())
    }

    /// The records below are committed, since they are in a snapshot or soon will be.
    fn committed_end(&self) -> Offset {
        self.unfinished_snapshot.unwrap_or(0).max(self.snapshot_end)
    }

    /// Starts a new segment at the end of the log, unless the active segment is empty.
    fn roll_segment(&mut self) -> Result<(), MetadataLogError> {
        if self.file_len == 0 {
            return Ok(());
        }
        let file = self.disk.open(&segment_path(&self.dir, self.end), OpenMode::CreateNew)?;
        if let Err(error) = file.sync().and_then(|()| self.disk.sync_dir(&self.dir)) {
            self.stopped = true;
            return Err(error.into());
        }
        if let Some(active) = self.segments.last_mut() {
            active.1 = self.file_len;
        }
        self.segments.push((self.end, 0));
        self.file = file;
        self.file_len = 0;
        self.recent_batches.clear();
        Ok(())
    }

    /// Deletes segments and snapshots that the current snapshot replaces.
    fn delete_obsolete_files(&mut self) -> Result<(), MetadataLogError> {
        while self.segments.len() > 1 && self.segments[1].0 <= self.snapshot_end {
            self.disk.remove_file(&segment_path(&self.dir, self.segments[0].0))?;
            self.segments.remove(0);
        }
        for (end, _) in recovery::list_by_offset(&self.disk.list(&self.dir)?, ".snapshot") {
            if end < self.snapshot_end {
                self.disk.remove_file(&snapshot_path(&self.dir, end))?;
            }
        }
        // The folder is not fsynced. Files that reappear after a crash are deleted at the next start.
        Ok(())
    }

    fn check_running(&self) -> Result<(), MetadataLogError> {
        if self.stopped { Err(MetadataLogError::Stopped) } else { Ok(()) }
    }

    fn stop_if_unknown(&mut self, error: DiskError) -> MetadataLogError {
        self.stopped |= has_unknown_outcome(&error);
        error.into()
    }
}

fn segment_path(dir: &Path, start: Offset) -> PathBuf {
    dir.join(format!("{start:020}.log"))
}

fn snapshot_path(dir: &Path, end: Offset) -> PathBuf {
    dir.join(format!("{end:020}.snapshot"))
}

/// Fsyncs a segment. After a failure the next start writes the log again, since a second fsync would prove nothing.
fn sync_segment(disk: &dyn Disk, dir: &Path, file: &dyn DiskFile) -> Result<(), DiskError> {
    file.sync().inspect_err(|_| {
        if let Err(error) = mark_failed_sync(disk, dir) {
            tracing::error!(%error, "cannot mark the failed fsync of the metadata log for the next start");
        }
    })
}

/// Reads a whole segment. Snapshots bound its size.
fn read_all(file: &Arc<dyn DiskFile>) -> Result<Vec<u8>, DiskError> {
    let mut bytes = Vec::new();
    file.read_append(&mut bytes, file.len()? as usize, 0)?;
    Ok(bytes)
}

/// Translates an error of a record in the log.
fn record_error(error: &RecordError, path: &Path, position: u64) -> MetadataLogError {
    match error {
        RecordError::UnknownKind(_) => MetadataLogError::UnsupportedVersion(error.to_string()),
        RecordError::Malformed(_) => {
            MetadataLogError::Corrupt { path: path.to_owned(), position, reason: error.to_string() }
        }
    }
}

fn apply_error(error: &ApplyError, path: &Path, position: u64) -> MetadataLogError {
    match error {
        ApplyError::NewerFeatureLevel { .. } => MetadataLogError::UnsupportedVersion(error.to_string()),
        ApplyError::InconsistentRecord { .. } => {
            MetadataLogError::Corrupt { path: path.to_owned(), position, reason: error.to_string() }
        }
    }
}

#[cfg(test)]
mod tests;
