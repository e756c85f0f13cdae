// SPDX-License-Identifier: Apache-2.0
//! Tracks the checkpoint writes that a follower requests.
//!
//! A follower needs them in two cases. After a truncation, it appends nothing until the checkpoints are written. After
//! its log start offset has risen, it reports the new offset to its leader only once that offset is stored
//! (docs/protocol/replication.md, "Log start").

use odradek_model::Offset;

use super::{Partition, PartitionEffect};
use crate::planted::PlantedBug;

/// The log start that survives a restart.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredLogStart {
    pub(super) offset: Offset,
    /// The recovery point that the same checkpoints contain; 0 if it is unknown.
    pub(super) recovery_point: Offset,
    /// Whether checkpoints were requested and are not written yet.
    is_requested: bool,
    /// Whether the next fetch waits for them.
    pub(super) is_awaited: bool,
}

impl StoredLogStart {
    pub(super) fn new(offset: Offset) -> Self {
        Self { offset, recovery_point: 0, is_requested: false, is_awaited: false }
    }
}

/// What checkpoints have at least if their offsets are read after [`Partition::start_checkpoint`].
#[derive(Clone, Copy, Debug)]
#[must_use = "pass it to `Partition::finish_checkpoint`"]
pub struct CheckpointTicket {
    truncation_checkpoints: u64,
    log_start: Offset,
    recovery_point: Offset,
}

impl Partition {
    /// To be called for [`PartitionEffect::Checkpoint`], before the offsets are read.
    pub fn start_checkpoint(&self) -> CheckpointTicket {
        CheckpointTicket {
            truncation_checkpoints: self.truncation_checkpoints,
            log_start: self.log.local_start().0,
            recovery_point: self.checkpointed_recovery_point(),
        }
    }

    /// Reports that the checkpoints are durable. A truncation after their start has requested its own. If the log
    /// start has risen since, the effect requests the next ones.
    pub fn finish_checkpoint(&mut self, ticket: CheckpointTicket) -> Option<PartitionEffect> {
        if ticket.truncation_checkpoints != self.truncation_checkpoints {
            return None;
        }
        self.checkpoint_due = false;
        let stored = StoredLogStart { recovery_point: ticket.recovery_point, ..StoredLogStart::new(ticket.log_start) };
        let before = std::mem::replace(&mut self.stored_start, stored);
        self.request_checkpoint(false, before.is_awaited)
    }

    /// Starts and finishes the checkpoints, for callers that have written them without another call in between.
    pub fn complete_checkpoint(&mut self) {
        self.finish_checkpoint(self.start_checkpoint());
    }

    /// Reports that the checkpoints could not be written, and will be retried. Unless it was truncated, the follower
    /// fetches meanwhile: on a full volume, the leader's next log start may free the space for them.
    pub fn postpone_checkpoint(&mut self) {
        self.stored_start.is_awaited = false;
    }

    /// Requests the checkpoints that are necessary now.
    ///
    /// Replication does not wait for the log start to be stored. But a follower without new records does (`is_idle`): a
    /// leader that awaits the log start would answer each of its fetches at once.
    pub(super) fn request_checkpoint(&mut self, is_truncation: bool, is_idle: bool) -> Option<PartitionEffect> {
        let is_unstored = self.reported_log_start() < self.deleted_end();
        self.stored_start.is_awaited = is_unstored && is_idle;
        if is_truncation {
            self.checkpoint_due = true;
            self.truncation_checkpoints += 1;
        } else if !is_unstored || self.stored_start.is_requested {
            return None;
        }
        self.stored_start.is_requested = true;
        Some(PartitionEffect::Checkpoint)
    }

    /// The offset below which this replica serves no records and has none on its volume.
    fn deleted_end(&self) -> Offset {
        self.local_start().0.min(self.log_start_offset())
    }

    /// The log start in a follower's fetch.
    pub(super) fn reported_log_start(&self) -> Offset {
        let log_start = self.deleted_end();
        if self.planted.has(PlantedBug::LogStartNotStored) {
            return log_start;
        }
        log_start.min(self.stored_start.offset)
    }
}
