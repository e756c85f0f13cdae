// SPDX-License-Identifier: Apache-2.0
//! Copies a replica and its jobs, so that the exhaustive search in the unit tests can explore several histories from
//! the same state.

use std::hash::{Hash, Hasher};

use super::{FollowerJob, Partition, Role, WriteJob};
use crate::Log;
use crate::brokers::LocalBroker;
use crate::follower::{FetchPlan, FollowerStep};

impl Partition {
    /// A copy with another log.
    pub(crate) fn fork(&self, local: LocalBroker, log: Log) -> Self {
        let role = match &self.role {
            Role::Idle => Role::Idle,
            Role::Elected(elected) => Role::Elected(elected.clone()),
            Role::Leader(leader) => Role::Leader(leader.clone()),
            Role::Follower(follower) => Role::Follower(follower.clone()),
        };
        Self {
            id: self.id.clone(),
            local,
            reader: log.reader(),
            generation: self.generation,
            log: self.log.fork(log),
            awaits_log: false,
            lost_log_end: self.lost_log_end,
            end_recovery: self.end_recovery,
            last_batch: None,
            queue: self.queue.clone(),
            queued_copy: self.queued_copy.clone(),
            writing_bytes: self.writing_bytes,
            transactions: super::Transactions::default(),
            refusals: super::Refusals::default(),
            role,
            tiered_state: self.tiered_state.clone(),
            backup: self.backup.clone(),
            download: self.download,
            refill_epoch: self.refill_epoch,
            has_head_epochs: self.has_head_epochs,
            waits: self.waits.clone(),
            closed: self.closed,
            settings: self.settings,
            epochs: self.epochs,
            confirmed_epoch: self.confirmed_epoch,
            refused: self.refused.clone(),
            now: self.now,
            now_ms: self.now_ms,
            high_watermark: self.high_watermark,
            flush_running: self.flush_running,
            is_flush_deferred: self.is_flush_deferred,
            checkpointed_max: self.checkpointed_max,
            checkpoint_due: self.checkpoint_due,
            truncation_checkpoints: self.truncation_checkpoints,
            stored_start: self.stored_start,
            next_request_number: self.next_request_number,
            planted: self.planted,
        }
    }

    /// Whether the replica waits for the response to this fetch.
    pub(crate) fn has_pending_fetch(&self, plan: Option<FetchPlan>) -> bool {
        match &self.role {
            Role::Follower(follower) => follower.pending == plan.map(FollowerStep::Fetch),
            Role::Idle | Role::Elected(_) | Role::Leader(_) => false,
        }
    }

    /// Hashes the state that decides future behaviour, without the log and without request numbers.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        match &self.role {
            Role::Idle => 0.hash(hasher),
            Role::Elected(elected) => elected.leadership.hash(hasher),
            Role::Leader(leader) => leader.hash(hasher),
            Role::Follower(follower) => (follower.following, follower.phase, follower.planned_end).hash(hasher),
        }
        (self.epochs, self.now, self.high_watermark, self.checkpoint_due).hash(hasher);
        (self.log.is_taken(), self.queue.len(), &self.queued_copy).hash(hasher);
    }
}

impl WriteJob {
    /// A copy with another log.
    pub(crate) fn fork(&self, log: Log) -> Self {
        Self {
            log: Box::new(log),
            leader_epoch: self.leader_epoch,
            batches: self.batches.clone(),
            copy: self.copy.clone(),
            overtaking: Vec::new(),
            has_followers: self.has_followers,
        }
    }

    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        (self.leader_epoch, self.batches.len(), &self.copy).hash(hasher);
    }
}

impl FollowerJob {
    /// A copy with another log.
    pub(crate) fn fork(&self, log: Log) -> Self {
        let Self { work, high_watermark, checkpointed, .. } = self;
        Self { log: Box::new(log), work: work.clone(), high_watermark: *high_watermark, checkpointed: *checkpointed }
    }

    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        (&self.work, self.high_watermark, self.checkpointed).hash(hasher);
    }
}
