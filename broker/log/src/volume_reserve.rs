// SPDX-License-Identifier: Apache-2.0
//! The reserve of bytes and inodes that logs leave unused on their volume (docs/protocol/log.md, "The reserve").
//!
//! The metadata log and the checkpoints are on the same volume. Without the reserve, a broker could neither start nor
//! delete a topic once clients have filled the volume.

use odradek_disk::{Disk, DiskError, DiskOperation};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The usual unit in which file systems allocate space. A file of one byte takes as much.
pub(crate) const BLOCK_BYTES: u64 = 4 << 10;
/// Part of the volume's bytes and inodes that the fixed part of the reserve takes.
const RESERVE_FRACTION: u64 = 16;
/// Maximum size of the fixed part of the reserve.
const MAX_RESERVE_BYTES: u64 = 64 << 20;
/// Limits of the reserved inodes. The broker's own eighth is at least 16: a start, the metadata log and a checkpoint
/// create about ten files.
const MIN_RESERVE_INODES: u64 = 128;
const MAX_RESERVE_INODES: u64 = 4096;
/// The part of the volume that is reserved for the metadata at most, so that a small broker of a large cluster takes records.
const METADATA_FRACTION: u64 = 8;
/// A log has an entry in each of four checkpoints, and in the temporary file that replaces one of them.
const CHECKPOINT_ENTRIES: u64 = 5;
/// Bytes of an entry after the log's name: a space, an offset of 19 digits and a line feed.
const CHECKPOINT_OFFSET_BYTES: u64 = 21;
/// Inodes of a log without records: its directory, its topic id and an empty segment. The directory, the topic id and
/// later the leader epochs take a block each.
const EMPTY_LOG_INODES: u64 = 3;
/// Inodes of a log with a few records after a clean shutdown: also leader epochs, two indexes, their checksum and a snapshot.
const SMALL_LOG_INODES: u64 = 8;
/// Bytes that are written at most before the free space is measured again.
const MEASURE_INTERVAL_BYTES: u64 = 64 << 20;
/// A new file counts as this many bytes until the next measurement, so that one counter limits both bytes and inodes.
const UNMEASURED_FILE_BYTES: u64 = 1 << 20;

/// What space is used for. The value is the number of eighths of the fixed reserve that this use leaves free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpaceUse {
    /// Records, and the files of new segments.
    Records = 8,
    /// Files that only shorten the next start.
    Shutdown = 4,
    /// Committed offsets and empty logs, so that consumers go on and a topic can be created when producers are rejected.
    Offsets = 2,
    /// The small files that recovery, retention and compaction create.
    Maintenance = 1,
}

/// An amount of both resources of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) bytes: u64,
    pub(crate) inodes: u64,
}

/// The state of a volume at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measurement {
    total_bytes: u64,
    /// `None` if the file system reports no inodes.
    total_inodes: Option<u64>,
    /// With `u64::MAX` inodes in that case.
    pub(crate) free: Space,
}

impl Measurement {
    pub(crate) fn take(disk: &dyn Disk, path: &Path) -> Result<Self, DiskError> {
        let (total_bytes, inodes) = (disk.total_bytes(path)?, disk.inodes(path)?);
        let free = Space { bytes: disk.free_bytes(path)?, inodes: inodes.map_or(u64::MAX, |inodes| inodes.free) };
        Ok(Self { total_bytes, total_inodes: inodes.map(|inodes| inodes.total), free })
    }

    /// The part of the fixed reserve that a use leaves free.
    pub(crate) fn left_by(&self, space_use: SpaceUse) -> Space {
        let part = |reserve: u64| reserve * space_use as u64 / SpaceUse::Records as u64;
        let bytes = (self.total_bytes / RESERVE_FRACTION).min(MAX_RESERVE_BYTES);
        Space { bytes: part(bytes), inodes: part(self.total_inodes.map_or(0, reserved_inodes)) }
    }
}

fn reserved_inodes(total: u64) -> u64 {
    (total / RESERVE_FRACTION).clamp(MIN_RESERVE_INODES, MAX_RESERVE_INODES)
}

/// The reserve of a volume, shared by the logs in one data directory.
#[derive(Debug)]
pub struct VolumeReserve {
    volume: Arc<VolumeState>,
    /// What the records of these logs count as.
    records: SpaceUse,
}

#[derive(Debug, Default)]
struct VolumeState {
    path: PathBuf,
    /// Bytes that the checkpoints may need for the open logs.
    checkpoint_bytes: AtomicU64,
    /// See [`VolumeReserve::set_metadata_bytes`].
    metadata_bytes: AtomicU64,
    /// Bytes that may be written before the free space is measured again. They lie outside of the reserve, so any use may
    /// take them, and each use of the reserve measures.
    unmeasured_bytes: AtomicU64,
}

impl VolumeReserve {
    /// The reserve of the volume with this existing directory.
    pub fn new(path: &Path) -> Self {
        let volume = Arc::new(VolumeState { path: path.to_path_buf(), ..VolumeState::default() });
        Self { volume, records: SpaceUse::Records }
    }

    /// The same reserve for `__consumer_offsets`, which may use a part of it: offset commits must succeed when other logs
    /// are full.
    #[must_use]
    pub fn for_offsets(&self) -> Self {
        Self { volume: Arc::clone(&self.volume), records: SpaceUse::Offsets }
    }

    /// Also reserves this many bytes for the growth of the metadata log and its next snapshot.
    pub fn set_metadata_bytes(&self, bytes: u64) {
        self.volume.metadata_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The number of logs with a few records for which the volume has inodes beside the reserve. `None` if its file system
    /// reports no inodes.
    ///
    /// # Errors
    /// Fails if the volume cannot be measured.
    pub fn max_logs(&self, disk: &dyn Disk) -> Result<Option<u64>, DiskError> {
        let total = disk.inodes(&self.volume.path)?.map(|inodes| inodes.total);
        Ok(total.map(|total| total.saturating_sub(reserved_inodes(total)) / SMALL_LOG_INODES))
    }

    /// Checks that the volume has space for `bytes` of records beside the reserve. Asks the file system only now and
    /// then, unless the volume is nearly full.
    ///
    /// # Errors
    /// Returns [`DiskErrorKind::NoSpace`](odradek_disk::DiskErrorKind::NoSpace), like a full volume, if the write would
    /// use space that is reserved. Also fails if the volume cannot be measured.
    pub fn check(&self, disk: &dyn Disk, file: &Path, bytes: u64) -> Result<(), DiskError> {
        self.check_records(disk, file, Space { bytes, inodes: 0 })
    }

    /// Whether the last measurement still allows `bytes` to be written. Does no I/O.
    pub(crate) fn has_known_space(&self, bytes: u64) -> bool {
        self.volume.unmeasured_bytes.load(Ordering::Relaxed) >= bytes
    }

    /// Checks that the volume has space for `count` empty logs, whose directories have names like `dir`.
    ///
    /// # Errors
    /// Returns [`DiskErrorKind::NoSpace`](odradek_disk::DiskErrorKind::NoSpace), like a full volume, if the write would
    /// use space that is reserved. Also fails if the volume cannot be measured.
    pub fn check_empty_logs(&self, disk: &dyn Disk, dir: &Path, count: u64) -> Result<(), DiskError> {
        let bytes = count * (EMPTY_LOG_INODES * BLOCK_BYTES + checkpoint_bytes(dir));
        self.check_use(disk, dir, SpaceUse::Offsets, Space { bytes, inodes: count * EMPTY_LOG_INODES })
    }

    /// As [`Self::check`], for records that need new files.
    pub(crate) fn check_records(&self, disk: &dyn Disk, file: &Path, needed: Space) -> Result<(), DiskError> {
        self.check_use(disk, file, self.records, needed)
    }

    /// Checks that the volume has the `needed` space beside the part of the reserve that this use leaves free.
    pub(crate) fn check_use(
        &self,
        disk: &dyn Disk,
        file: &Path,
        space_use: SpaceUse,
        needed: Space,
    ) -> Result<(), DiskError> {
        let volume = &*self.volume;
        let take = |left: u64| left.checked_sub(needed.bytes + needed.inodes * UNMEASURED_FILE_BYTES);
        if volume.unmeasured_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
            return Ok(());
        }
        let measured = Measurement::take(disk, &volume.path)?;
        let metadata_bytes =
            volume.metadata_bytes.load(Ordering::Relaxed).min(measured.total_bytes / METADATA_FRACTION);
        let growing_bytes = metadata_bytes + volume.checkpoint_bytes.load(Ordering::Relaxed);
        let usable = |space_use| {
            let left = measured.left_by(space_use);
            Space {
                bytes: measured.free.bytes.saturating_sub(left.bytes + growing_bytes),
                inodes: measured.free.inodes.saturating_sub(left.inodes),
            }
        };
        // Half of what remains: other files grow too, and several threads may measure at once.
        let outside = usable(SpaceUse::Records);
        let files = outside.inodes.saturating_sub(needed.inodes) / 2;
        let unmeasured = (outside.bytes.saturating_sub(needed.bytes) / 2)
            .min((files + 1).saturating_mul(UNMEASURED_FILE_BYTES) - 1)
            .min(MEASURE_INTERVAL_BYTES);
        volume.unmeasured_bytes.store(unmeasured, Ordering::Relaxed);

        let (usable, left) = (usable(space_use), measured.left_by(space_use));
        let reason = if usable.bytes < needed.bytes {
            format!("the last {} KiB of the volume are reserved for the broker", (left.bytes + growing_bytes) >> 10)
        } else if usable.inodes < needed.inodes {
            format!("the last {} inodes of the volume are reserved for the broker", left.inodes)
        } else {
            return Ok(());
        };
        Err(DiskError::new(DiskOperation::Write, file, io::Error::new(io::ErrorKind::StorageFull, reason)))
    }

    /// Reserves space for the checkpoint entries of the log in `dir`. Returns the bytes for [`Self::remove_log`].
    pub(crate) fn add_log(&self, dir: &Path) -> u64 {
        let bytes = checkpoint_bytes(dir);
        self.volume.checkpoint_bytes.fetch_add(bytes, Ordering::Relaxed);
        bytes
    }

    pub(crate) fn remove_log(&self, bytes: u64) {
        self.volume.checkpoint_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The bytes that the checkpoints need at most for the log in `dir`.
fn checkpoint_bytes(dir: &Path) -> u64 {
    CHECKPOINT_ENTRIES * (dir.file_name().map_or(0, |name| name.len() as u64) + CHECKPOINT_OFFSET_BYTES)
}

/// The space that a file of `size` bytes takes in addition after `bytes` were appended, but at least `bytes`.
pub(crate) fn appended_bytes(size: u64, bytes: u64) -> u64 {
    bytes.max((size + bytes).next_multiple_of(BLOCK_BYTES) - size.next_multiple_of(BLOCK_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;
    use odradek_disk::{OpenMode, SimulatedDisk};

    #[test]
    fn records_fill_the_volume_up_to_the_reserve() {
        let disk = SimulatedDisk::new(1);
        let folder = Path::new("/data");
        disk.create_dir_all(folder).expect("created");
        disk.set_capacity(Some(16 << 20));
        let reserve = VolumeReserve::new(folder);
        let file = disk.open(&folder.join("a"), OpenMode::Create).expect("opened");
        let mut written = 0;
        let refused = loop {
            if let Err(error) = reserve.check(&disk, folder, 100 << 10) {
                break error;
            }
            file.write_at(&vec![1; 100 << 10], written).expect("there is space");
            written += 100 << 10;
        };
        assert!(refused.is_no_space(), "{refused}");
        assert!((15 << 20) - written < 100 << 10, "{written} bytes");
        disk.set_capacity(Some(32 << 20));
        reserve.check(&disk, folder, 100 << 10).expect("the volume was enlarged");
    }
}
