// SPDX-License-Identifier: Apache-2.0
//! Assigns and looks up the leader epochs of a log.

use crate::epochs::EpochEntry;
use crate::error::LogError;
use crate::log::Log;
use odradek_model::{LeaderEpoch, Offset};

impl Log {
    /// Records that `epoch` starts at `start_offset`. A new leader calls this with its log end offset before it
    /// serves requests. The next append stores the epoch, so an election writes nothing to an idle log. It becomes durable with
    /// its records: a flush syncs both, and recovery finds the epoch in unflushed batches.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if its removal offset cannot be stored.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> Result<(), LogError> {
        self.check_writable()?;
        self.limit_removal_offset()?;
        self.epochs.assign_before_append(epoch, start_offset);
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
