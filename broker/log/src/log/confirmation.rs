// SPDX-License-Identifier: Apache-2.0
//! Remembers that a leader has confirmed the log's committed records, although none of them has that leader's epoch
//! (docs/protocol/replication.md, "Keeping committed records on a follower").
//!
//! The epoch is in the name of an empty file, which needs no space and cannot be written partly.

use std::path::{Path, PathBuf};

use odradek_disk::{Disk, DiskError, OpenMode, remove_if_exists};
use odradek_model::LeaderEpoch;

use crate::file_names::{CONFIRMATION_PREFIX, parse_confirmation};
use crate::log::Log;
use crate::planted::PlantedBug;

impl Log {
    /// The latest epoch that was stored as a confirmation, by this process or an earlier one.
    pub fn confirmed_in(&self) -> Option<LeaderEpoch> {
        self.confirmed_in
    }

    /// Stores durably that the leader of this epoch has all committed records of this log. Does nothing if that is known for
    /// the same epoch or a later one.
    ///
    /// # Errors
    /// Fails if the directory cannot be changed or synced. The call can be repeated.
    pub fn confirm_in(&mut self, epoch: LeaderEpoch) -> Result<(), DiskError> {
        self.store_confirmation(epoch, |log| log.disk.sync_dir(&log.dir))
    }

    /// As [`Self::confirm_in`], but leaves the fsync to the next flush. The confirmation survives the end of the process at once.
    ///
    /// # Errors
    /// Fails if the directory cannot be changed. The call can be repeated.
    pub fn confirm_without_sync(&mut self, epoch: LeaderEpoch) -> Result<(), DiskError> {
        self.store_confirmation(epoch, |log| {
            log.dir_version += 1;
            Ok(())
        })
    }

    fn store_confirmation(
        &mut self,
        epoch: LeaderEpoch,
        sync: impl FnOnce(&mut Self) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        if self.confirmed_in >= Some(epoch) {
            return Ok(());
        }
        self.disk.open(&self.confirmation_path(epoch), OpenMode::Create)?;
        sync(self)?;
        let previous = self.confirmed_in.replace(epoch);
        previous.map_or(Ok(()), |previous| remove_if_exists(&*self.disk, &self.confirmation_path(previous)))
    }

    /// Creates the file of the confirmation again after the directory was lost. Leaves the fsync to the caller.
    pub(super) fn rewrite_confirmation(&self) -> Result<(), DiskError> {
        if self.planted.has(PlantedBug::ConfirmationNotRewritten) {
            return Ok(());
        }
        if let Some(epoch) = self.confirmed_in {
            self.disk.open(&self.confirmation_path(epoch), OpenMode::Create)?;
        }
        Ok(())
    }

    fn confirmation_path(&self, epoch: LeaderEpoch) -> PathBuf {
        self.dir.join(format!("{CONFIRMATION_PREFIX}{epoch}"))
    }
}

/// [`Log::confirmed_in`] for a log that is not open.
///
/// # Errors
/// Fails if the directory cannot be listed.
pub fn read_confirmed_in(disk: &dyn Disk, dir: &Path) -> Result<Option<LeaderEpoch>, DiskError> {
    Ok(disk.list(dir)?.iter().filter_map(|entry| parse_confirmation(&entry.name)).max())
}
