// SPDX-License-Identifier: Apache-2.0
//! A wrapper around the disk of one log, which prevents the log from creating files in the part of the
//! [`VolumeReserve`] that the broker keeps for itself.
//!
//! One small file would be harmless, but a shutdown, a recovery or retention may create one for each of 100,000 logs. A
//! check in this wrapper covers all these cases, and every caller has to handle a full volume anyway. Writes to files
//! that are already open are not checked, so a caller that writes a lot of data must consult the reserve itself.

use crate::damage;
use crate::file_names::{FileKind, parse_confirmation, parse_skip_marker};
use crate::planted::{Planted, PlantedBug};
use crate::truncation_marker::TRUNCATION_MARKER;
use crate::volume_reserve::{BLOCK_BYTES, Space, SpaceUse, VolumeReserve};
use odradek_disk::{DirEntry, Disk, DiskError, DiskFile, DiskLock, FAILED_SYNC_MARKER, Inodes, OpenMode};
use std::path::Path;
use std::sync::Arc;

/// While it exists, the reserve includes the log's entries in the checkpoints.
#[derive(Debug)]
pub(crate) struct ReservedDisk {
    inner: Arc<dyn Disk>,
    reserve: Arc<VolumeReserve>,
    checkpoint_bytes: u64,
    planted: Planted,
}

impl ReservedDisk {
    /// The disk for the log in `dir`; `inner` itself without a reserve.
    pub(crate) fn wrap(
        inner: Arc<dyn Disk>,
        reserve: Option<&Arc<VolumeReserve>>,
        dir: &Path,
        planted: Planted,
    ) -> Arc<dyn Disk> {
        let Some(reserve) = reserve else { return inner };
        Arc::new(Self { inner, reserve: Arc::clone(reserve), checkpoint_bytes: reserve.add_log(dir), planted })
    }

    fn check_creation(&self, path: &Path) -> Result<(), DiskError> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let bytes = match (FileKind::parse(name), name) {
            // An append checks the space for its new segment. Retention needs one to delete the last segment, and so to
            // free space. Without the two markers, a loss of power could lose records.
            (Some((FileKind::Log, _)), _) | (_, FAILED_SYNC_MARKER | TRUNCATION_MARKER) => return Ok(()),
            // These markers are empty too. One precedes a deletion, and the other protects committed records.
            _ if parse_skip_marker(name).is_some() || parse_confirmation(name).is_some() => return Ok(()),
            // The marker is empty. Recovery and retention write a snapshot in place of a file that they delete.
            (Some((FileKind::ProducerSnapshot, _)), _) | (_, damage::MARKER) => 0,
            _ => BLOCK_BYTES,
        };
        match self.reserve.check_use(self, path, SpaceUse::Maintenance, Space { bytes, inodes: 1 }) {
            Err(error) if error.is_no_space() => {
                // To overwrite or replace a file takes nothing for long.
                let target = path.with_file_name(name.strip_suffix(".tmp").unwrap_or(name));
                if self.inner.exists(&target)? { Ok(()) } else { Err(error) }
            }
            checked => checked,
        }
    }
}

impl Drop for ReservedDisk {
    fn drop(&mut self) {
        self.reserve.remove_log(self.checkpoint_bytes);
    }
}

impl Disk for ReservedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        if self.planted.has(PlantedBug::ShutdownFillsReserve) {
            return self.inner.open(path, mode);
        }
        if matches!(mode, OpenMode::Create | OpenMode::CreateNew) {
            self.check_creation(path)?;
        }
        self.inner.open(path, mode)
    }

    fn inodes(&self, path: &Path) -> Result<Option<Inodes>, DiskError> {
        if self.planted.has(PlantedBug::InodesNotReserved) {
            return Ok(None);
        }
        self.inner.inodes(path)
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.inner.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.inner.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.inner.sync_dir(dir)
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        self.inner.file_len(path)
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        self.inner.exists(path)
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.inner.free_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.inner.total_bytes(path)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        self.inner.lock(path)
    }
}
