// SPDX-License-Identifier: Apache-2.0
//! Remembers where the metadata log ended when this broker's replicas were last in use (replication.md, "Loss of
//! power").
//!
//! The controller uses this position to decide whether the broker may have been the leader of a partition. A starting
//! broker fetches metadata before it registers, so after an interrupted start the metadata log ends beyond the position
//! that is needed. The first start therefore saves the position in a file, which is kept until that start or a later
//! one has registered.

use odradek_disk::{DiskError, DiskErrorKind, read_small_file, remove_if_exists, write_file_durably};
use odradek_model::LogPosition;
use odradek_replication::PlantedBug;

use super::{CLEAN_SHUTDOWN_AT_START_FILE, ReplicaFolder};

/// Has the controller epoch and the end offset, separated by a space.
const FILE: &str = "metadata-at-start";
/// Two numbers of up to 20 characters.
const MAX_BYTES: usize = 64;

impl ReplicaFolder {
    /// Returns the position for the registration: that of an interrupted start, or else `log_end`, which is stored. To be
    /// called before any metadata is fetched.
    ///
    /// # Errors
    /// Fails if the file cannot be read, written or fsynced. A full volume is not an error, since the broker has to
    /// start in order to free space.
    pub fn store_metadata_at_start(&self, log_end: LogPosition) -> Result<LogPosition, DiskError> {
        let path = self.path.join(FILE);
        if self.planted.has(PlantedBug::InterruptedStartForgotten) {
            remove_if_exists(self.disk.as_ref(), &path)?;
        }
        let stored = match read_small_file(self.disk.as_ref(), &path, MAX_BYTES) {
            Err(error) if error.kind == DiskErrorKind::TooLarge => Some(Vec::new()),
            read => read?,
        };
        if let Some(stored) = stored {
            if let Some(position) = parse(&stored) {
                // The process that wrote it may have been killed before this step.
                self.disk.sync_dir(&self.path)?;
                return Ok(position);
            }
            tracing::warn!(file = %path.display(), "replacing a corrupt file with the end of the metadata log");
        }
        match write_file_durably(self.disk.as_ref(), &path, format!("{} {}\n", log_end.epoch, log_end.end).as_bytes()) {
            Err(error) if error.is_no_space() => tracing::warn!(%error, "cannot store the end of the metadata log"),
            written => written?,
        }
        Ok(log_end)
    }

    /// Removes the stored position, and the epoch of the last clean stop, after the registration. The broker must not open its
    /// logs unless this succeeds: its next process would deny that it has led, and claim that it stopped cleanly.
    pub(super) fn remove_metadata_at_start(&self) -> Result<(), DiskError> {
        remove_if_exists(self.disk.as_ref(), &self.path.join(FILE))?;
        remove_if_exists(self.disk.as_ref(), &self.path.join(CLEAN_SHUTDOWN_AT_START_FILE))?;
        self.disk.sync_dir(&self.path)
    }
}

fn parse(stored: &[u8]) -> Option<LogPosition> {
    let (epoch, end) = std::str::from_utf8(stored).ok()?.strip_suffix('\n')?.split_once(' ')?;
    Some(LogPosition { epoch: epoch.parse().ok()?, end: end.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use odradek_disk::{Disk as _, Outage, SimulatedDisk};

    use super::*;

    #[test]
    fn the_first_position_outlasts_losses_of_power_until_it_is_removed() {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/data")).expect("created");
        disk.sync_dir(Path::new("/")).expect("synced");
        let start = |end| {
            disk.restart(Outage::PowerLossOfAllUnsynced);
            let folder = ReplicaFolder::open(Arc::new(disk.clone()), "/data".into()).expect("opened");
            (folder.store_metadata_at_start(LogPosition { epoch: 1, end }).expect("stored").end, folder)
        };
        assert_eq!([start(10).0, start(20).0], [10, 10]);
        start(30).1.remove_metadata_at_start().expect("removed");
        assert_eq!(start(40).0, 40);
        for corrupt in [b"1 4".as_slice(), &[b'1'; MAX_BYTES + 1]] {
            write_file_durably(&disk, &Path::new("/data").join(FILE), corrupt).expect("written");
            assert_eq!([start(50).0, start(60).0], [50, 50], "{corrupt:?} is replaced");
        }
    }
}
