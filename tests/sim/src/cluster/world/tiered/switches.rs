// SPDX-License-Identifier: Apache-2.0
//! Checks that switching tiered storage off deletes only the records that no replica has on its volume.

use std::sync::Arc;

use odradek_log::{DamageKind, LogDamage};
use odradek_model::{BucketState, Offset, TieredPhase, TopicIdPartition};

use crate::cluster::profile::{TieredProfile, TieredWorkload};
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

impl World {
    /// Notes that ordinary retention has raised the log start of a replica, which it may do between two switches.
    pub(in crate::cluster::world) fn note_expired_records(&mut self, key: TopicIdPartition, start: Offset) {
        if self.has_workload(TieredWorkload::Switches) {
            let partition = self.oracle.tiered.partitions.entry(key).or_default();
            partition.expired_start = partition.expired_start.max(start);
        }
    }

    /// The highest log start that a replica of a switched partition may have. Each replica applies ordinary retention and
    /// DeleteRecords at its own time, but only a committed log start deletes records because of a switch.
    pub(super) fn start_after_switches(&self, key: TopicIdPartition, state: &BucketState) -> Offset {
        if self.is_beyond_budget(key) || state.phase.is_backup() {
            return self.oracle.records.highest_log_start(key);
        }
        let partition = self.oracle.tiered.partitions.get(&key);
        partition.map_or(0, |partition| partition.requested_start.max(partition.expired_start)).max(state.log_start.0)
    }

    /// Checks the log start with which a leader has ended a switch off.
    pub(super) fn check_switch(
        &mut self,
        key: TopicIdPartition,
        earlier: &BucketState,
        state: &BucketState,
    ) -> Result<(), Violation> {
        if earlier.generation != state.generation {
            self.tiered.switched_at = self.sim.now;
            return Ok(());
        }
        if earlier.phase != TieredPhase::Stopping || state.version != earlier.version + 1 || self.is_beyond_budget(key)
        {
            return Ok(());
        }
        // After this time the leader no longer waits for a replica that it cannot reach.
        let may_ignore = self.sim.now - self.tiered.switched_at >= TieredProfile::SWITCH_GAP_DELAY_MS;
        let image = Arc::clone(&self.newest_image);
        let Some(partition) = image.partition(key) else { return Ok(()) };
        for id in
            partition.isr.iter().filter(|broker| !partition.adding.contains(broker)).map(|broker| broker.0 as usize)
        {
            let Some(facts) = self.tiered_facts(id, key) else { continue };
            self.sim.tally.add(Happening::ReplicaBackfills, (facts.local_start.0 > state.log_start.0).into());
            let is_kept = facts.intact_start.max(earlier.log_start.0) < state.log_start.0;
            if is_kept && facts.log_end >= state.log_start.0 && !may_ignore {
                let reason = format!(
                    "broker {id} has the records from {}, but the switch deletes them up to {}",
                    facts.intact_start, state.log_start.0
                );
                return Err(Violation::new(ViolationKind::SwitchDeletedLocalRecords, reason));
            }
        }
        Ok(())
    }

    /// Whether the log lacks records, but only such that it may have to copy after a switch off.
    pub(in crate::cluster::world) fn is_backfilling(&self, id: usize, key: TopicIdPartition) -> bool {
        let Some(facts) = self.tiered_facts(id, key).filter(|_| self.has_workload(TieredWorkload::Switches)) else {
            return false;
        };
        let once_uploaded = self.oracle.records.highest_log_start(key);
        let is_missing = |damage: &LogDamage| matches!(damage.kind, DamageKind::NotCopied | DamageKind::Missing);
        facts.reader.is_damaged()
            && facts.reader.damage().iter().all(|damage| is_missing(damage) && damage.offsets.end <= once_uploaded)
    }

    /// Whether a partition is leaving tiered storage, so that its oldest records may have only one copy.
    pub(in crate::cluster) fn is_switching_off(&self) -> bool {
        self.tiered_states().iter().any(|(_, state)| state.phase.is_switching_off())
    }
}
