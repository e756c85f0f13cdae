// SPDX-License-Identifier: Apache-2.0
//! Opens a log: loads the newest snapshot, replays the batches after it, and tells a torn write from corruption.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{DirEntry, Disk, FAILED_SYNC_MARKER, OpenMode, clear_failed_sync, read_small_file, rewrite_durably};
use odradek_model::{BrokerEpoch, ControllerEpoch, LogPosition, Offset, Promise};
use tracing::warn;

use super::batch::{self, Batch, MAX_BATCH_BYTES};
use super::durable_state::{self, DurableState, DurableStateFile};
use super::{
    MetadataLog, MetadataLogError, PromiseFile, REBUILD_MARKER, apply_error, promise, read_all, record_error,
    segment_path, snapshot, snapshot_path, sync_segment,
};
use crate::Image;

/// Result of opening a log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetadataRecoveryReport {
    /// The end offset of the snapshot; 0 without a snapshot.
    pub snapshot_end: Offset,
    /// Number of records replayed after the snapshot.
    pub replayed_records: u64,
    /// Truncated bytes of a torn write.
    pub torn_bytes: u64,
}

/// What files outside of the log's directory prove about the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpectedMetadata {
    /// The commit point in the Lease of a single broker, whose log has to reach it.
    pub committed: LogPosition,
    /// The registration in the clean-shutdown marker. The marker has no checksum, so it counts only for a log that has
    /// lost its stored end.
    pub registration: Option<BrokerEpoch>,
}

/// The content of a folder. Reading it changes no file.
pub(super) struct Replayed {
    pub(super) image: Image,
    epochs: Vec<(ControllerEpoch, Offset)>,
    /// First offset and number of valid bytes of each segment.
    segments: Vec<(Offset, u64)>,
    snapshot_epoch: ControllerEpoch,
    snapshot_bytes: u64,
    bytes_since_snapshot: u64,
    obsolete: Vec<PathBuf>,
    /// The first offset of the log to create after an installed snapshot.
    new_log_start: Option<Offset>,
    report: MetadataRecoveryReport,
}

impl MetadataLog {
    /// Opens and replays the log of a formatted folder.
    ///
    /// # Errors
    /// Fails if files are missing, corrupt or outdated ([`MetadataLogError::is_damage`]), if they require a newer
    /// version ([`MetadataLogError::UnsupportedVersion`]), or on an I/O error. An error while reading changes no file.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<(Self, Image, MetadataRecoveryReport), MetadataLogError> {
        Self::open_expecting(disk, dir, ExpectedMetadata::default())
    }

    /// Reads and checks all files as [`Self::open`] does, but changes none.
    ///
    /// # Errors
    /// Fails if a file is damaged, cannot be read, or requires a newer version.
    pub fn verify(disk: &dyn Disk, dir: &Path) -> Result<(Image, MetadataRecoveryReport), MetadataLogError> {
        read_checked(disk, dir, ExpectedMetadata::default()).map(|(_, replayed)| (replayed.image, replayed.report))
    }

    /// As [`Self::verify`], but ignores the promise file.
    ///
    /// # Errors
    /// Fails if the log is damaged, falls short of `expected` or requires a newer version, or on an I/O error.
    pub fn verify_records(disk: &dyn Disk, dir: &Path, expected: ExpectedMetadata) -> Result<Image, MetadataLogError> {
        replay_checked(disk, dir, DurableState::read(disk, dir)?, expected).map(|replayed| replayed.image)
    }

    /// Replaces a damaged promise file by one without voters and without a holder. Only safe if no other broker relies on the
    /// promise. `image` is from [`Self::verify_records`].
    ///
    /// # Errors
    /// Fails if the stored epoch cannot be read, or if the new file cannot be written durably.
    pub fn replace_promise(disk: &dyn Disk, dir: &Path, image: &Image) -> Result<(), MetadataLogError> {
        let epoch = DurableState::read(disk, dir)?.map_or(0, |stored| stored.promised_epoch).max(image.epoch());
        Ok(promise::write(disk, dir, &PromiseFile { promise: Promise { epoch, holder: None }, voters: Vec::new() })?)
    }

    /// As [`Self::open`]. A log that falls short of `expected` is damaged.
    ///
    /// # Errors
    /// Fails if the log is damaged, falls short of `expected` or requires a newer version, or on an I/O error.
    pub fn open_expecting(
        disk: Arc<dyn Disk>,
        dir: &Path,
        expected: ExpectedMetadata,
    ) -> Result<(Self, Image, MetadataRecoveryReport), MetadataLogError> {
        let (promise_file, mut replayed) = read_checked(disk.as_ref(), dir, expected)?;
        let is_rebuilding = disk.exists(&dir.join(REBUILD_MARKER))?;
        if disk.exists(&dir.join(FAILED_SYNC_MARKER))? {
            warn!(folder = %dir.display(), "writing the metadata log again after a failed fsync");
            for (start, len) in list_by_offset(&disk.list(dir)?, ".log") {
                rewrite_durably(&*disk.open(&segment_path(dir, start), OpenMode::ReadWrite)?, len)?;
            }
            clear_failed_sync(&*disk, dir)?;
        }
        let durable_state = DurableStateFile::in_dir(disk.as_ref(), dir)?;
        // A killed process may have renamed a promise or a snapshot into place without an fsync of the folder.
        disk.sync_dir(dir)?;
        for path in &replayed.obsolete {
            disk.remove_file(path)?;
        }
        if let Some(start) = replayed.new_log_start {
            disk.open(&segment_path(dir, start), OpenMode::CreateNew)?.sync()?;
            disk.sync_dir(dir)?;
            replayed.segments = vec![(start, 0)];
        }
        let (start, file_len) = *replayed.segments.last().expect("replay found a segment");
        let path = segment_path(dir, start);
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        if file.len()? > file_len {
            let torn = replayed.report.torn_bytes;
            warn!(
                file = %path.display(), position = file_len, bytes = torn,
                "truncated a torn write at the end of the metadata log"
            );
            file.truncate(file_len)?;
        }
        // It may also have written a batch without an fsync, which the first fetch of this process acknowledges.
        sync_segment(&*disk, dir, &*file)?;
        let image = replayed.image;
        let log = Self {
            disk,
            dir: dir.to_owned(),
            file,
            file_len,
            segments: replayed.segments,
            end: image.end_offset(),
            epochs: replayed.epochs,
            recent_batches: VecDeque::new(),
            promise_file,
            durable_state,
            is_rebuilding,
            snapshot_epoch: replayed.snapshot_epoch,
            snapshot_end: replayed.report.snapshot_end,
            snapshot_bytes: replayed.snapshot_bytes,
            bytes_since_snapshot: replayed.bytes_since_snapshot,
            unfinished_snapshot: None,
            stopped: false,
        };
        log.store_end();
        Ok((log, image, replayed.report))
    }
}

/// Reads the promise and the log, and checks that neither ends before a state that is known to have been fsynced.
fn read_checked(
    disk: &dyn Disk,
    dir: &Path,
    expected: ExpectedMetadata,
) -> Result<(PromiseFile, Replayed), MetadataLogError> {
    let stored = DurableState::read(disk, dir)?;
    let promise_file = promise::read(disk, dir)?;
    let promised = promise_file.promise.epoch;
    if let Some(DurableState { promised_epoch, .. }) = stored.filter(|stored| stored.promised_epoch > promised) {
        let reason = format!("it is an older copy with epoch {promised}, but epoch {promised_epoch} was promised");
        return Err(MetadataLogError::Corrupt { path: promise::path(dir), position: 0, reason });
    }
    Ok((promise_file, replay_checked(disk, dir, stored, expected)?))
}

fn replay_checked(
    disk: &dyn Disk,
    dir: &Path,
    stored: Option<DurableState>,
    expected: ExpectedMetadata,
) -> Result<Replayed, MetadataLogError> {
    let replayed = replay(disk, dir)?;
    let found = LogPosition { epoch: replayed.image.epoch(), end: replayed.image.end_offset() };
    let proof = match (stored, expected.registration) {
        (Some(stored), _) if found < stored.position => {
            format!("the file `{}` shows that it was fsynced up to offset {}", durable_state::FILE, stored.position.end)
        }
        _ if found < expected.committed => {
            format!("the controller Lease shows that it was committed up to offset {}", expected.committed.end)
        }
        (None, Some(epoch))
            if replayed.image.highest_broker_epoch() < epoch && !disk.exists(&dir.join(REBUILD_MARKER))? =>
        {
            format!("the clean-shutdown marker names a later registration with broker epoch {epoch}")
        }
        _ => return Ok(replayed),
    };
    let (start, position) = replayed.segments.last().copied().unwrap_or((found.end, 0));
    let reason = format!("the log ends at offset {}, but {proof}", found.end);
    Err(MetadataLogError::Corrupt { path: segment_path(dir, start), position, reason })
}

/// The files with this extension: the offset in the name, and the length. Sorted by offset, as [`Disk::list`] sorts
/// by name.
pub(super) fn list_by_offset(entries: &[DirEntry], ending: &str) -> Vec<(Offset, u64)> {
    let number = |entry: &DirEntry| {
        let digits = entry.name.strip_suffix(ending)?;
        let proper = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
        if proper && !entry.is_dir { digits.parse().ok().map(|number| (number, entry.len)) } else { None }
    };
    entries.iter().filter_map(number).collect()
}

pub(super) fn replay(disk: &dyn Disk, dir: &Path) -> Result<Replayed, MetadataLogError> {
    let missing = |reason: &str| MetadataLogError::MissingFiles { path: dir.to_owned(), reason: reason.to_owned() };
    let entries = disk.list(dir)?;
    let mut obsolete: Vec<PathBuf> =
        entries.iter().filter(|e| e.name.strip_suffix(".tmp").is_some()).map(|e| dir.join(&e.name)).collect();
    let mut snapshots = list_by_offset(&entries, ".snapshot");
    let newest = snapshots.pop();
    obsolete.extend(snapshots.iter().map(|(end, _)| snapshot_path(dir, *end)));
    let mut image = Image::empty();
    let mut installed = false;
    let mut snapshot_bytes = 0;
    if let Some((end, _)) = newest {
        let path = snapshot_path(dir, end);
        let bytes =
            read_small_file(disk, &path, snapshot::MAX_BYTES)?.ok_or_else(|| missing("the snapshot is missing"))?;
        let read = snapshot::decode(&bytes, &path)?;
        if read.image.end_offset() != end {
            let reason = format!("the snapshot ends at {}, which differs from its file name", read.image.end_offset());
            return Err(MetadataLogError::Corrupt { path, position: 8, reason });
        }
        (image, installed, snapshot_bytes) = (read.image, read.installed, bytes.len() as u64);
    }
    let snapshot_end = image.end_offset();
    let mut epochs = Vec::new();
    if newest.is_some() {
        epochs.push((image.epoch(), snapshot_end));
    }
    let snapshot_epoch = if newest.is_some() { image.epoch() } else { 0 };
    let report = MetadataRecoveryReport { snapshot_end, ..MetadataRecoveryReport::default() };
    let mut replayed = Replayed {
        image,
        epochs,
        segments: Vec::new(),
        snapshot_epoch,
        snapshot_bytes,
        bytes_since_snapshot: 0,
        obsolete,
        new_log_start: None,
        report,
    };
    let mut segments = list_by_offset(&entries, ".log");
    if installed && !segments.iter().any(|(start, _)| *start == snapshot_end) {
        // The process died after storing the snapshot, before creating the log that continues it.
        replayed.obsolete.extend(segments.iter().map(|(start, _)| segment_path(dir, *start)));
        replayed.new_log_start = Some(snapshot_end);
        return Ok(replayed);
    }
    while segments.len() > 1 && (segments[1].0 <= snapshot_end) {
        replayed.obsolete.push(segment_path(dir, segments.remove(0).0));
    }
    match segments.first() {
        None => return Err(missing(&format!("there is no segment such as {snapshot_end:020}.log"))),
        Some((start, _)) if *start > snapshot_end => {
            return Err(missing(&format!(
                "the log begins with {start:020}.log, but the records from offset {snapshot_end} on are in no earlier \
                 segment, nor in a snapshot such as {start:020}.snapshot"
            )));
        }
        Some(_) => {}
    }
    let mut expected = segments[0].0;
    for (i, (start, _)) in segments.iter().enumerate() {
        let path = segment_path(dir, *start);
        if *start != expected {
            let previous = segments[i - 1].0;
            return Err(missing(&format!(
                "{} does not continue {previous:020}.log, which ends at offset {expected}",
                path.display()
            )));
        }
        let bytes = read_all(&disk.open(&path, OpenMode::Read)?)?;
        let valid = replayed.apply_segment(&path, &bytes, &mut expected, i + 1 == segments.len())?;
        replayed.segments.push((*start, valid as u64));
    }
    if replayed.image.end_offset() > expected {
        let last = segments[segments.len() - 1].0;
        return Err(missing(&format!(
            "{last:020}.log ends at offset {expected}, before the snapshot at {snapshot_end}"
        )));
    }
    Ok(replayed)
}

impl Replayed {
    /// Applies the batches of a segment. Returns the number of valid bytes.
    fn apply_segment(
        &mut self,
        path: &Path,
        bytes: &[u8],
        expected: &mut Offset,
        last: bool,
    ) -> Result<usize, MetadataLogError> {
        let mut at = 0;
        while at < bytes.len() {
            let corrupt =
                |reason: String| Err(MetadataLogError::Corrupt { path: path.to_owned(), position: at as u64, reason });
            let batch = match Batch::parse(&bytes[at..]) {
                Ok(batch) => batch,
                Err(reason) => {
                    let rest = &bytes[at..];
                    if !last {
                        return corrupt(format!("{reason}, but a later segment exists"));
                    }
                    if rest.len() > MAX_BATCH_BYTES {
                        return corrupt(format!("{reason}, and the rest is longer than one write can be"));
                    }
                    if batch::proves_durable(rest, *expected) {
                        return corrupt(format!("{reason}, but a later batch proves that it had been fsynced"));
                    }
                    self.report.torn_bytes = rest.len() as u64;
                    return Ok(at);
                }
            };
            if batch.base_offset != *expected || batch.durable_end > batch.base_offset {
                return corrupt(format!("batch at offset {}, expected {expected}", batch.base_offset));
            }
            let last_epoch = self.epochs.last().map(|(epoch, _)| *epoch);
            if batch.end_offset() > self.image.end_offset() {
                if last_epoch.is_some_and(|last| batch.epoch < last) {
                    return corrupt(format!("epoch {} after {}", batch.epoch, last_epoch.unwrap_or(0)));
                }
                if last_epoch.is_none_or(|last| last < batch.epoch) {
                    self.epochs.push((batch.epoch, batch.base_offset));
                }
                self.bytes_since_snapshot += batch.len() as u64;
            }
            for (i, record) in batch.records().enumerate() {
                let record = record.map_err(|error| record_error(&error, path, at as u64))?;
                if batch.base_offset + i as i64 >= self.image.end_offset() {
                    self.image.apply_mut(batch.epoch, &record).map_err(|error| apply_error(&error, path, at as u64))?;
                    self.report.replayed_records += 1;
                }
            }
            *expected = batch.end_offset();
            at += batch.len();
        }
        Ok(at)
    }
}
