// SPDX-License-Identifier: Apache-2.0
//! Assigns and looks up the leader epochs of a log.

use crate::epochs::EpochEntry;
use crate::error::LogError;
use crate::log::Log;
use odradek_model::{LeaderEpoch, Offset};

impl Log {
    /// Records that `epoch` starts at `start_offset`. A new leader calls this with its log end offset before it
    /// serves requests. The epoch becomes durable with its records: a flush syncs both, and recovery finds the
    /// epoch in unflushed batches.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> Result<(), LogError> {
        self.check_writable()?;
        self.limit_removal_offset()?;
        self.add_epoch(epoch, start_offset)
    }

    /// As [`Self::assign_epoch`], for the epoch of a leader's batch that a follower appends.
    pub(super) fn add_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> Result<(), LogError> {
        assert!(epoch >= 0 && start_offset >= 0, "epochs and offsets of a log are not negative");
        // Write to disk first: the next append assumes that epochs in memory are stored.
        let mut epochs = self.epochs.clone();
        if epochs.assign(epoch, start_offset) {
            if let Err(error) = epochs.store(&*self.disk) {
                self.epochs.mark_file_stale();
                return Err(error.into());
            }
            self.epochs = epochs;
            self.dir_version += 1;
        }
        Ok(())
    }

    /// The largest epoch at or below `epoch` and its end offset; `None` if `epoch` is above the latest.
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end_offset(epoch, self.end)
    }

    /// The latest leader epoch.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// Leader epoch of the record at `offset`; at the log end offset, the latest epoch.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_at(offset)
    }

    /// All leader epochs with their start offsets.
    pub fn epochs(&self) -> &[EpochEntry] {
        self.epochs.entries()
    }
}
