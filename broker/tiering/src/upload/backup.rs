// SPDX-License-Identifier: Apache-2.0
//! The uploads of a backup: a chain that no Fetch reads, and from which a restore rebuilds the local log.
//!
//! Unlike a tiered range, a backup is not final. If the log cannot continue the chain, the leader uploads the whole log in the
//! next generation, and the old chain stays committed until then. A [renewal](super::renewal) replaces an intact chain.
//!
//! Compaction does not wait for uploads, which causes two hazards. Suppose that a key has a value at offset 10:
//!
//! - The chain ends at 50, and the log has removed the key's tombstone at 90. Continuing the chain would bring the key back. So a
//!   chain is continued only from the removal offset on, and a new chain is read while removals are on hold.
//! - The log has removed the value because of a newer one at 90. A chain that is read now and ends at 50 would lack the key. So a
//!   head is committed only if it reaches the end of the compacted range.

use odradek_log::LeaderEpochs;
use odradek_model::{BackupPhase, BucketState, LeaderEpoch, LogStart, Offset};

use super::renewal::Renewal;
use super::renewal_schedule::RenewalSchedule;
use super::{ChainPosition, LeaderFacts, LeaderSteps, MissingReason, MissingRecords, TieredLeader, UploadKind};
use crate::PlantedBug;

/// What a leader remembers about its backup.
#[derive(Debug, Default)]
pub(super) struct Backup {
    /// The local start at the last flush request. It is committed even without a new head.
    pub(super) flush_start: Offset,
    /// The log end at the first visit. Below it, the log may contain gaps that it has copied from other leaders.
    first_log_end: Option<Offset>,
    /// The generation whose head could not be read.
    unreadable_generation: Option<u32>,
    /// Whether the uncommitted objects and the next one belong to a chain of which nothing is committed yet.
    pub(super) is_new_chain: bool,
    pub(super) renewal: Option<Box<Renewal>>,
    pub(super) schedule: RenewalSchedule,
}

/// Whether `state` is a backup that may contain other records than the leader's log, for example after an unclean election.
/// The state's log start must have been raised to the local start, since the log knows no epochs below that.
pub fn backup_diverges(state: &BucketState, leader_epoch: LeaderEpoch, log_end: Offset, epochs: &LeaderEpochs) -> bool {
    let Some(objects) = state.objects.filter(|_| state.phase == BackupPhase::Uploading) else { return false };
    let head = objects.head.name;
    let has_same_epoch = objects.end_epoch >= 0 && epochs.epoch_at(head.end - 1) == Some(objects.end_epoch);
    log_end < head.end || (head.leader_epoch != leader_epoch && !has_same_epoch)
}

impl TieredLeader {
    /// Reports that the head of the backup in this generation is missing or damaged, so that a new chain replaces it.
    pub fn replace_backup(&mut self, generation: u32) {
        self.backup.unreadable_generation = Some(generation);
    }

    /// Returns the state to propose.
    pub(super) fn visit_backup(
        &mut self,
        facts: &LeaderFacts<'_>,
        bytes_from: &dyn Fn(Offset) -> u64,
        steps: &mut LeaderSteps,
    ) -> Option<BucketState> {
        let committed = facts.state;
        let first_log_end = *self.backup.first_log_end.get_or_insert(facts.log_end);
        if facts.rules.are_uploads_stopped || facts.settings.tiering.is_copy_disabled {
            self.drop_uploads();
            return None;
        }
        steps.retention = self.retention.follow_log(committed, facts.local_start.0);
        // Each proposal contains the wanted log start, so the leader plans as if that were committed.
        let state = committed.starting_at(LogStart(self.retention.start()));
        let facts = &LeaderFacts { state: &state, ..*facts };
        let diverges = backup_diverges(&state, self.epoch, facts.log_end, facts.epochs)
            && !self.planted.has(PlantedBug::DivergedBackupContinued);
        if diverges && facts.log_end <= state.log_start.0 {
            let generation = state.generation.saturating_add(1);
            return Some(BucketState { generation, version: state.version + 1, objects: None, ..state });
        }
        let is_broken =
            diverges || (state.objects.is_some() && self.backup.unreadable_generation == Some(state.generation));
        // Every visit checks this, so it also covers a removal during the build of an object.
        let may_lack_tombstone = facts.removal_offset > state.tiered_end()
            && !self.planted.has(PlantedBug::BackupContinuedBelowRemovalOffset);
        let can_continue = !is_broken && !may_lack_tombstone;
        self.uncommitted.follow(&state);
        self.advance_renewal(facts, can_continue, bytes_from, steps);
        let position = self.backup_position(&state, can_continue && !self.has_renewal_taken_over());
        self.position = Some(position);

        // A replacement must not give up records that both the old chain and the log contain.
        let kept_end = if diverges { state.tiered_end().min(first_log_end) } else { state.tiered_end() };
        let compacted_end =
            facts.compacted_end.filter(|_| !self.planted.has(PlantedBug::BackupCommittedBelowCompactedEnd));
        let compacted_end = compacted_end.map_or(0, |end| end.max(facts.removal_offset).max(first_log_end));
        // A proposal for the old chain may have been committed after the new chain took over.
        self.uncommitted.forbid_backup_ends_below(kept_end.min(facts.log_end));
        self.uncommitted.allow_backup_ends_from(kept_end.max(compacted_end).min(facts.log_end));
        self.plan_backup_upload(position, is_broken, facts, bytes_from, steps);
        self.plan_background_upload(facts, bytes_from, steps);
        steps.holds_removals = self.backup.renewal.is_some()
            || (self.backup.is_new_chain && (steps.upload.is_some() || self.uncommitted.count() > 0));

        // A higher log start alone waits for a flush, or each deleted segment would cost a commit.
        let next = self.uncommitted.next_backup_state(committed, &self.retention)?;
        let has_new_head = next.objects.map(|objects| objects.head) != state.objects.map(|objects| objects.head);
        let is_oldest_stale = committed.objects.is_some_and(|objects| objects.oldest.name.end <= committed.log_start.0);
        (has_new_head || is_oldest_stale || committed.log_start.0 < self.backup.flush_start).then_some(next)
    }

    /// Drops the objects that can no longer be committed, and returns where the next one begins.
    fn backup_position(&mut self, state: &BucketState, can_continue: bool) -> ChainPosition {
        let BucketState { generation, log_start, objects, .. } = *state;
        if let Some(last) = self.uncommitted.last() {
            self.backup.is_new_chain &= objects.is_none() || last.name.generation != generation;
            if self.backup.is_new_chain || can_continue {
                return ChainPosition::after(last);
            }
            self.drop_uploads();
        }
        let position = match objects {
            Some(objects) if can_continue => ChainPosition::after(objects.head),
            Some(_) => ChainPosition::first(generation.saturating_add(1), log_start),
            None => ChainPosition::first(generation, log_start),
        };
        self.backup.is_new_chain = position.previous.is_none();
        position
    }

    fn plan_backup_upload(
        &self,
        position: ChainPosition,
        is_broken: bool,
        facts: &LeaderFacts<'_>,
        bytes_from: &dyn Fn(Offset) -> u64,
        steps: &mut LeaderSteps,
    ) {
        let (base, is_renewal) = (position.base, self.has_renewal_taken_over());
        let wanted_end = if is_renewal { self.flush_end.max(facts.state.tiered_end()) } else { self.flush_end };
        // If this upload is late, newer positions would stand for output that the later stages of the flush have missed.
        let limit = if facts.waits_for_flush && base < wanted_end { wanted_end } else { Offset::MAX };
        let up_to = facts.last_stable_offset.min(limit);
        if base >= up_to {
            return;
        }
        let fills_object = |from: Offset| {
            from < up_to && bytes_from(from).saturating_sub(bytes_from(up_to)) >= facts.rules.object_bytes
        };
        let backup_end = self.uncommitted.backup_end();
        let (end, is_incomplete) = if self.uncommitted.count() == 0 {
            (facts.state.tiered_end(), is_broken || is_renewal)
        } else {
            (base, backup_end != Some(base))
        };
        let is_due = is_incomplete || end < self.flush_end.min(up_to) || (!facts.waits_for_flush && fills_object(end));
        if !is_due {
            return;
        }
        steps.is_overdue = true;
        if let Some(damage) = facts.damage.iter().find(|damage| damage.contains(&base)) {
            let reason = MissingReason::Damaged(damage.end);
            steps.missing = Some(MissingRecords { generation: facts.state.generation, offset: base, reason });
            return;
        }
        let kind = if fills_object(base) { UploadKind::Full } else { UploadKind::Partial };
        self.pace_upload(self.plan(position, up_to, kind), backup_end.is_some(), facts, steps);
    }
}
