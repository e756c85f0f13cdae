// SPDX-License-Identifier: Apache-2.0
//! Handles DeleteRecords (client-contract.md, "Deleting records").
//!
//! The leader raises its log start offset, and the followers adopt that offset with their next fetch. The deletion is
//! complete once all live replicas have done so. This module must not check whether the topic allows deleting records.

use odradek_model::Offset;

use super::{Partition, PartitionEffect, Role};
use crate::error::{DeleteRecordsError, LeadershipError};
use crate::waits::WaitToken;

/// Outcome of a deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeleteOutcome {
    /// All live replicas have deleted the records.
    Deleted {
        /// Smallest log start offset of all live replicas.
        low_watermark: Offset,
    },
    /// NOT_LEADER_OR_FOLLOWER 6: the replica lost its leadership or was closed. Its own records are deleted.
    NotLeader,
}

impl Partition {
    /// The log start that a DeleteRecords request asks for; `None` (-1 on the wire) stands for the high watermark.
    /// Raise the log start to it ([`super::MaintenanceJob::advance_log_start`]), then call [`Self::wait_deletion`]. The
    /// deletion is complete once its outcome has arrived and this replica's log start is in the checkpoint.
    ///
    /// # Errors
    /// Returns [`DeleteRecordsError::OffsetOutOfRange`] if the offset is negative or above the high watermark. Also
    /// fails if this replica does not lead.
    pub fn deletion_offset(&self, requested: Option<Offset>) -> Result<Offset, DeleteRecordsError> {
        self.leader(None)?;
        let high_watermark = self.high_watermark;
        let offset = requested.unwrap_or(high_watermark);
        if !(0..=high_watermark).contains(&offset) {
            return Err(DeleteRecordsError::OffsetOutOfRange { offset, high_watermark });
        }
        Ok(offset)
    }

    /// Waits until all live replicas have deleted the records below `offset`: the token is woken once, maybe by the
    /// returned effects. These also wake the fetches of followers, which learn the new log start from the response.
    ///
    /// # Errors
    /// Fails if this replica does not lead, or if too many deletions already wait for the partition. A tiered partition
    /// also rejects an offset above its committed log start as if it did not lead, so that the client retries.
    pub fn wait_deletion(
        &mut self,
        token: WaitToken,
        offset: Offset,
    ) -> Result<Vec<PartitionEffect>, DeleteRecordsError> {
        self.leader(None)?;
        if self.tiered().is_some() && offset > self.log_start_offset() {
            return Err(LeadershipError::NotLeader.into());
        }
        self.waits.wait_deleted(token, offset)?;
        let mut woken = Vec::new();
        self.waits.take_appended(Offset::MAX, &mut woken);
        let mut effects = woken.into_iter().map(PartitionEffect::WakeFetch).collect();
        self.wake_deletions(&mut effects);
        Ok(effects)
    }

    /// Smallest log start offset of this and all live replicas; -1 if a live one has not fetched in this leader
    /// epoch. A fenced replica counts if it may be elected: while the ISR is below its minimum, any one may be in the ELR.
    pub fn low_watermark(&self) -> Offset {
        let own = self.log_start_offset();
        let Role::Leader(leader) = &self.role else { return own };
        let is_live = |broker| self.local.brokers.status(broker).is_some_and(|status| !status.fenced);
        let has_elr = !leader.has_enough_in_sync(self.settings.min_insync_replicas);
        let counts = |broker| has_elr || is_live(broker) || leader.is_in_maximal_isr(broker, self.planted);
        let awaited = leader.followers.iter().filter(|(broker, _)| counts(**broker));
        awaited.map(|(_, progress)| progress.log_start.unwrap_or(-1)).fold(own, Offset::min)
    }

    pub(super) fn wake_deletions(&mut self, effects: &mut Vec<PartitionEffect>) {
        if !self.waits.has_deletions() {
            return;
        }
        let low_watermark = self.low_watermark();
        let mut woken = Vec::new();
        self.waits.take_deleted(low_watermark, &mut woken);
        let outcome = DeleteOutcome::Deleted { low_watermark };
        effects.extend(woken.into_iter().map(|token| PartitionEffect::WakeDeletion { token, outcome }));
    }
}
