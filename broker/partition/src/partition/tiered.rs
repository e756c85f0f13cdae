// SPDX-License-Identifier: Apache-2.0
//! Compares the replica's log with the committed state of tiered storage (KIP-405).
//!
//! The state comes with the metadata. It sets the log start, and says up to which offset the records are in the bucket: the
//! *tiered end*. This module derives from it which local records may be deleted, where new followers begin, and what the
//! log lacks. It must not change the log.

use std::sync::Arc;

use odradek_model::{BucketPhase, BucketState, LeaderEpoch, Offset, PARTITION_EPOCH_JUMP, TieredObjects, TieredPhase};

use super::{Elected, Partition, PartitionEffect, Role};
use crate::isolation::Isolation;
use crate::leader::LeaderInput;
use crate::planted::PlantedBug;
use crate::view::TieredView;

impl Partition {
    /// Applies the tiered state of new metadata, in which the partition has `leader_epoch`. The role change of the same metadata
    /// has to follow. Does not need the log.
    pub fn set_bucket_state(
        &mut self,
        state: Option<Arc<BucketState>>,
        leader_epoch: LeaderEpoch,
    ) -> Vec<PartitionEffect> {
        if self.waits_to_lead() && leader_epoch > self.epochs.0 {
            // The log must not continue the objects of a later leader in an earlier epoch.
            self.role = Role::Idle;
        }
        let generation = |state: &Arc<BucketState>| state.generation;
        self.has_head_epochs &= self.tiered_state().map(generation) == state.as_ref().map(generation);
        let is_leaving = |state: &Arc<BucketState>| state.phase.is_switching_off();
        let loses_objects = state.as_ref().is_some_and(is_leaving) && !self.tiered_state().is_some_and(is_leaving);
        self.backup = state.clone().filter(|state| state.phase.is_backup());
        self.tiered_state = match self.backup.as_deref() {
            Some(backup) => Some(Arc::new(BucketState { phase: BucketPhase::Disabled, objects: None, ..*backup })),
            None => state,
        };
        self.reader.set_tiered_generation(self.tiered_state().map_or(0, generation));
        self.share_remote_offsets();
        if self.is_restoring() {
            // The phase returns if logs are lost during the restore, and the role change that follows is ignored.
            return self.become_leaderless();
        }
        // The last stable offset is at least the log start.
        let mut woken = Vec::new();
        self.waits.take_visible(Isolation::ReadCommitted, self.last_stable_offset(), &mut woken);
        let mut effects: Vec<_> = woken.into_iter().map(PartitionEffect::WakeFetch).collect();
        self.wake_deletions(&mut effects);
        if loses_objects {
            // Until the backfill, this log may be the only copy of uploaded records, which a loss of power must not take.
            effects.push(PartitionEffect::Flush);
        }
        effects
    }

    /// The state in the metadata, in any phase. `None` if the partition was never tiered or backed up.
    pub fn bucket_state(&self) -> Option<&Arc<BucketState>> {
        self.backup.as_ref().or(self.tiered_state())
    }

    /// The state that the log has to obey. A backup gives way to the log, so it appears as `Disabled` and without objects.
    pub(super) fn tiered_state(&self) -> Option<&Arc<BucketState>> {
        self.tiered_state.as_ref()
    }

    /// The state, unless tiered storage is disabled.
    pub fn tiered(&self) -> Option<&Arc<BucketState>> {
        self.tiered_state().filter(|state| state.phase.is_tiered())
    }

    /// The state, if it alone decides the log start.
    pub(super) fn state_with_log_start(&self) -> Option<&Arc<BucketState>> {
        self.tiered().filter(|state| state.phase != TieredPhase::Starting)
    }

    /// Lets a follower apply a deletion that its leader has reported, without waiting for the metadata.
    pub(super) fn adopt_tiered_log_start(&mut self, offset: Offset) {
        if self.state_with_log_start().is_some()
            && let Role::Follower(follower) = &mut self.role
        {
            follower.tiered_log_start = follower.tiered_log_start.max(offset);
        }
    }

    pub(super) fn objects(&self) -> Option<&TieredObjects> {
        self.tiered_state()?.objects.as_ref()
    }

    /// The records below this offset are uploaded or deleted. It is 0 without a state.
    pub(super) fn tiered_end(&self) -> Offset {
        self.tiered_state().map_or(0, |state| state.tiered_end())
    }

    /// Tells the log which records may be in the bucket. Only the leader knows where they end, since the metadata of a follower
    /// may lag behind its log.
    pub(super) fn share_remote_offsets(&self) {
        let end = if self.leader_state().is_some() { self.tiered_end() } else { Offset::MAX };
        self.reader.set_remote_offsets(self.state_with_log_start().map(|state| state.log_start.0..end));
    }

    pub(super) fn tiered_view(&self) -> Option<Box<TieredView>> {
        let state = Arc::clone(self.tiered()?);
        let (start, end) = (self.log_start_offset(), state.tiered_end());
        Some(Box::new(TieredView {
            state,
            has_all_epochs: self.has_all_epochs(),
            first_local_epoch: self.log.epoch_at(self.local_start().0.max(start)),
            last_tiered_epoch: self.tiered_end_epoch().or_else(|| self.log.epoch_at(end - 1)),
            first_pending_epoch: self.log.epoch_at(end.max(start)),
        }))
    }

    /// Where a follower restarts its log after OFFSET_MOVED_TO_TIERED_STORAGE. `None` if followers copy the whole partition.
    pub fn follower_restart_offset(&self) -> Option<Offset> {
        let state = self.state_with_log_start()?;
        // A deposed leader may already know the uploads of its successor.
        let offset = state.tiered_end().min(self.high_watermark).max(self.local_start().0);
        (offset > self.log_start_offset()).then_some(offset)
    }

    /// The first offset that an empty follower copies from this log.
    pub fn first_offset_to_copy(&self) -> Offset {
        let restart_offset = self.follower_restart_offset().filter(|_| !self.has_removals_above_tiered_end());
        restart_offset.unwrap_or_else(|| self.local_start().0.max(self.log_start_offset()))
    }

    /// Whether the bucket may hold a value whose tombstone this log has removed. A leader then has to upload its log again from
    /// the log start, so every replica needs all of it.
    fn has_removals_above_tiered_end(&self) -> bool {
        self.reader.removal_offset() > self.tiered_end()
    }

    /// The offset below which local records may be deleted, because the tiered state shows them as uploaded or deleted.
    pub fn local_deletion_limit(&self) -> Offset {
        let Some(state) = self.tiered_state() else { return 0 };
        if self.refused.is_some() || self.waits_to_lead() || self.needs_head() {
            return 0;
        }
        // A log that has been compared with neither the bucket nor its leader may hold the last copy of other records.
        let is_confirmed = self.confirmed_epoch >= self.objects().map_or(0, |objects| objects.head.name.leader_epoch);
        let may_differ = self.differs_at_tiered_end() || self.may_predate_adoption(self.epochs.0);
        let is_uploaded = !may_differ && (is_confirmed || self.reaches_tiered_end());
        let limit =
            if is_uploaded && !self.has_removals_above_tiered_end() { state.tiered_end() } else { state.log_start.0 };
        limit.min(self.high_watermark)
    }

    /// The offset to which the local start has to be lowered, because the partition is leaving tiered storage.
    pub fn backfill_start(&self) -> Option<Offset> {
        let is_backfilling = self.tiered_state().is_some_and(|state| state.phase == TieredPhase::Backfilling);
        Some(self.log_start_offset()).filter(|start| is_backfilling && *start < self.local_start().0)
    }

    /// Whether the checkpoints contain the local start, and a recovery point that is at least as high. Only then may the local
    /// start be lowered.
    pub fn has_checkpointed_local_start(&self) -> bool {
        let start = self.local_start().0;
        self.stored_start.offset == start && self.stored_start.recovery_point >= start
    }

    /// The local start that this replica has at the latest after a restart. It is higher than the current one after a backfill has
    /// begun, until the checkpoints are written.
    pub fn durable_local_start(&self) -> Offset {
        self.local_start().0.max(self.stored_start.offset)
    }
}

// === impl Partition: what the log lacks ===

impl Partition {
    /// Whether this replica is elected, and rejects all requests until [`Self::next_restore_step`] has prepared its log.
    pub fn waits_to_lead(&self) -> bool {
        matches!(self.role, Role::Elected(_))
    }

    /// Whether the replica needs the state in the footer of the newest object. This follows from the log's files and the
    /// metadata, so a restart of the broker does not forget it.
    pub fn needs_head(&self) -> bool {
        self.objects().is_some() && (self.waits_to_lead() || self.needs_producers() || self.needs_epochs())
    }

    pub(super) fn may_lead(&self, elected: &Elected) -> bool {
        !(self.needs_restart(elected) || self.needs_producers() || self.needs_markers(elected))
    }

    /// Whether leading with this log would give offsets below the tiered end to other records.
    pub(super) fn needs_restart(&self, elected: &Elected) -> bool {
        // The log agreed with the bucket when it deleted the record before the tiered end, or restarted after it. Unless other
        // objects were adopted since, another epoch there shows only that the file of the epochs is wrong.
        let may_diverge =
            self.local_start().0 < self.tiered_end() || self.objects().is_some_and(|objects| objects.is_adopted);
        let may_differ = self.differs_at_tiered_end() || self.needs_comparison(elected.leadership.leader_epoch);
        let diverges = may_diverge && may_differ && !elected.has_matching_batch;
        (diverges || !self.reaches_tiered_end()) && !self.planted.has(PlantedBug::LeadsBelowTieredEnd)
    }

    /// Whether the log contains records below the tiered end, and has not been checked since the leader epoch jumped. A
    /// restored cluster uses the epochs of its lost history again, so equal epochs do not prove that these records are the
    /// adopted ones.
    fn may_predate_adoption(&self, leader_epoch: LeaderEpoch) -> bool {
        let (log_end, jumped_from) = (self.log.log_end_offset(), leader_epoch.saturating_sub(PARTITION_EPOCH_JUMP));
        self.objects().is_some()
            && self.confirmed_epoch <= jumped_from
            && self.local_start().0 < self.tiered_end().min(log_end)
            && self.log.epoch_at(log_end - 1).is_some_and(|epoch| epoch <= jumped_from)
    }

    /// Whether the replica has to compare its log with the last adopted batch before it leads in this epoch.
    pub(super) fn needs_comparison(&self, leader_epoch: LeaderEpoch) -> bool {
        self.objects().is_some_and(|objects| objects.is_adopted) && self.may_predate_adoption(leader_epoch)
    }

    /// Whether a follower has to discard its log, although its leader sees no divergence. If the leader has given up records
    /// for adopted ones, the follower has been truncated to the tiered end by now, so the bucket covers all of its offsets.
    pub(super) fn may_hold_replaced_records(&self) -> bool {
        self.may_predate_adoption(self.epochs.0) && self.log.log_end_offset() <= self.tiered_end()
    }

    /// Whether a transaction is open whose first records were uploaded. Only decided transactions are uploaded, so its marker
    /// is lost, and the coordinator sends no other. A mirror fetches it from its source again.
    pub(super) fn needs_markers(&self, elected: &Elected) -> bool {
        let first_open = self.log.unstable_transactions().first_open_offset();
        self.objects().is_some()
            && first_open.is_some_and(|first| first < self.tiered_end())
            && elected.leadership.input == LeaderInput::Producers
            && !elected.has_markers
            && !self.planted.has(PlantedBug::RestartWithoutMarkers)
    }

    /// Whether the producer state lacks remote batches, and the log can continue the head's state.
    pub(super) fn needs_producers(&self) -> bool {
        self.objects().is_some()
            && self.log.producers_known_from() > self.log_start_offset()
            && self.local_start().0 <= self.tiered_end()
            && self.reaches_tiered_end()
    }

    /// Whether the epochs of remote records are missing or wrong, and the head covers all of these records.
    pub(super) fn needs_epochs(&self) -> bool {
        let (local_start, tiered_end) = (self.local_start().0, self.tiered_end());
        // The epochs of a follower must stay as they are, so that its leader can find a divergence.
        let are_wrong = self.leader_state().is_some() && local_start == tiered_end && self.differs_at_tiered_end();
        !self.has_head_epochs && local_start <= tiered_end && (are_wrong || !self.has_all_epochs())
    }

    fn has_all_epochs(&self) -> bool {
        let start = self.log_start_offset();
        self.has_head_epochs || self.local_start().0 <= start || self.log.epoch_at(start).is_some()
    }

    fn reaches_tiered_end(&self) -> bool {
        self.log.log_end_offset() >= self.tiered_end()
    }

    /// The leader epoch of the last uploaded record, if it is known.
    pub(super) fn tiered_end_epoch(&self) -> Option<LeaderEpoch> {
        self.objects().map(|objects| objects.end_epoch).filter(|epoch| *epoch >= 0)
    }

    /// Whether the log is known to have another leader epoch than the bucket before the tiered end.
    fn differs_at_tiered_end(&self) -> bool {
        let differs = |committed| self.log.epoch_at(self.tiered_end() - 1).is_some_and(|own| own != committed);
        self.reaches_tiered_end() && self.tiered_end_epoch().is_some_and(differs)
    }
}
