// SPDX-License-Identifier: Apache-2.0
//! Checks that switching tiered storage off deletes only the records that no replica has on its volume.

use std::sync::Arc;

use odradek_log::{DamageKind, LogDamage};
use odradek_model::{BrokerId, BucketState, Offset, TieredPhase, TopicIdPartition};
use odradek_replication_tasks::RepairState;

use crate::cluster::message::Request;
use crate::cluster::process::Input;
use crate::cluster::profile::{TieredProfile, TieredWorkload};
use crate::cluster::workload::{Observation, TRANSACTIONAL};
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, Violation, ViolationKind};

/// The time that a responsive broker gets for the fsync after a switch off.
const FSYNC_MS: u64 = 50;

impl World {
    /// The topic for which the run switches tiered storage on or off.
    pub(in crate::cluster) fn switched_topic(&self) -> &'static str {
        if self.has_workload(TieredWorkload::Switches) && self.profile.transactions {
            TRANSACTIONAL
        } else {
            TieredProfile::TOPIC
        }
    }

    /// The offset below which a replica may have left records to a bucket that no longer has them; 0 if there was no switch.
    pub(in crate::cluster::world) fn switched_end(&self, key: TopicIdPartition) -> Offset {
        self.oracle.tiered.partitions.get(&key).map_or(0, |partition| partition.switched_end)
    }

    /// Notes that a switch to `state` has dropped the partition's objects. That alone excuses the loss of no record.
    pub(super) fn note_dropped_objects(&mut self, key: TopicIdPartition, state: &BucketState) -> Result<(), Violation> {
        let partition = self.oracle.tiered.partitions.entry(key).or_default();
        let end = partition.end_before_switch(state);
        partition.switched_end = partition.switched_end.max(end);
        if let Some(before) = partition.state.filter(|before| before.objects.is_some() && self.profile.transactions) {
            // No consumer may get to see the records that only the bucket has, but their transactions have to be whole.
            let (from, to, records) = (before.log_start.0, before.tiered_end(), partition.visible_records().collect());
            self.oracle.observe_client(0, &Observation::ReadCommitted { key, from, to, records })?;
        }
        if self.is_beyond_budget(key) {
            // An elected replica may lack the uploaded records, and now uses their offsets again.
            self.oracle.records.log_start_raised(key, end, (None, None))?;
            self.oracle.records.forget_below(key, end);
        }
        Ok(())
    }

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

    /// Whether the log lacks only records that it has left to the bucket, and has a reason to copy them now: the partition is being
    /// switched off, or the log is from before that.
    pub(in crate::cluster::world) fn is_backfilling(&self, id: usize, key: TopicIdPartition) -> bool {
        let Some(facts) = self.tiered_facts(id, key).filter(|_| self.has_workload(TieredWorkload::Switches)) else {
            return false;
        };
        let once_uploaded = self.switched_end(key);
        let is_missing = |damage: &LogDamage| matches!(damage.kind, DamageKind::NotCopied | DamageKind::Missing);
        let may_be_old = self.machines[id].was_restored || self.tiered.moved_away.contains(&(id, key));
        (facts.state.phase == TieredPhase::Backfilling || may_be_old)
            && facts.reader.is_damaged()
            && facts.reader.damage().iter().all(|damage| is_missing(damage) && damage.offsets.end <= once_uploaded)
    }

    /// Whether a replica has given up its log because its backfill could not be patched in. A crash may then leave it without a log.
    pub(in crate::cluster::world) fn copies_log_again(&self, id: usize, key: TopicIdPartition) -> bool {
        let is_lost = self
            .newest_image
            .partition(key)
            .is_some_and(|partition| partition.lost_logs.contains(&BrokerId(id as i32)));
        is_lost && self.switched_end(key) > 0
    }

    /// Whether the broker has the only copy of records that a switch off has left to the volumes, or is about to. The user's guide
    /// warns of that, so a failure of its volume is beyond the budget.
    pub(in crate::cluster) fn has_only_copy_after_switch(&self, id: usize) -> bool {
        self.only_copies_after_switch(id).next().is_some()
    }

    /// Whether such copies have to survive a loss of power, because the broker has learned of the switch and has had time for an
    /// fsync. This does not ask whether the fsync has happened, so that a missing one loses records. It only waits for the fsyncs
    /// that the simulated disk delays.
    pub(in crate::cluster) fn has_had_time_to_fsync_only_copies(&mut self, id: usize) -> bool {
        let (now, mut has_had_time) = (self.sim.now, true);
        let is_disk_busy =
            self.machines[id].process.as_ref().is_some_and(|process| process.scheduler().has_pending_fsync());
        for (key, generation) in self.only_copies_after_switch(id).collect::<Vec<_>>() {
            let is_current = self.newest_image.tiered(key).is_some_and(|state| state.generation == generation);
            let seen = self.tiered.switches_seen.entry((id, key)).or_insert((generation, now));
            if seen.0 != generation {
                *seen = (generation, now);
            }
            has_had_time &= is_current && !is_disk_busy && now - seen.1 >= FSYNC_MS;
        }
        has_had_time
    }

    /// The partitions with such copies, and the generations that the broker has applied.
    fn only_copies_after_switch(&self, id: usize) -> impl Iterator<Item = (TopicIdPartition, u32)> {
        let broker = BrokerId(id as i32);
        self.newest_image.partitions_on(broker).filter_map(move |(key, _, partition)| {
            let own = self.tiered_facts(id, key).filter(|_| self.switched_end(key) > 0)?;
            // A partition beyond the budget may lose records, but its backfill still has to find the others.
            let deleted_end = if self.is_beyond_budget(key) { 0 } else { self.complete_from(key) };
            let needed_from = own.local_start.0.max(deleted_end).max(self.tiered_end(key));
            let has_copy = |other: &BrokerId| {
                let facts = self.tiered_facts(other.0 as usize, key).filter(|_| self.is_as_registered(*other));
                *other != broker
                    && !partition.adding.contains(other)
                    && facts.is_some_and(|facts| facts.intact_start <= needed_from)
            };
            let is_needed = needed_from < self.switched_end(key) && partition.replicas.len() > 1;
            (is_needed && !partition.isr.iter().any(has_copy)).then_some((key, own.state.generation))
        })
    }

    /// Deletes the records of which the leader reports no intact copy, as the guide advises. That is justified only if a fault has
    /// corrupted the only local copy, and a switch off has dropped the bucket's copy before the repair.
    pub(super) fn give_up_damaged_records(&mut self, key: TopicIdPartition) {
        let Some(leader) = self.leader_id(key).filter(|_| self.switched_end(key) > 0) else { return };
        let Some(process) = &self.machines[leader].process else { return };
        let report = process.broker().replica_manager.damaged_replicas().into_iter().find(|replica| {
            replica.state == RepairState::NoIntactCopy
                && replica.topic.as_str() == self.topic_name(key)
                && replica.partition == key.partition
        });
        let Some(lost) = report.and_then(|report| report.offsets) else { return };
        let replicas = self.newest_image.partition(key).into_iter().flat_map(|partition| &partition.replicas);
        let mut holders =
            replicas.map(|broker| broker.0 as usize).filter_map(|id| Some((id, self.tiered_facts(id, key)?)));
        let has_copy = holders.clone().any(|(_, facts)| {
            (facts.local_start.0..facts.log_end).contains(&lost.start) && !facts.reader.is_damaged_at(lost.start)
        });
        let is_corrupt = holders.any(|(id, facts)| {
            let covers = |damage: &LogDamage| damage.offsets.start <= lost.start && lost.end <= damage.offsets.end;
            self.has_corrupt_batch(id, key)
                && facts.reader.damage().iter().any(|damage| damage.kind == DamageKind::Corrupt && covers(damage))
        });
        if is_corrupt && !has_copy && lost.start < self.switched_end(key) {
            self.sim.trace(|| format!("  tiered: a person gives up the damaged offsets {lost:?}"));
            self.sim.tally.note(Happening::DamagedOnlyCopyGivenUp);
            let offset = lost.end;
            self.observe_client(0, &Observation::DeleteRecordsSent { key, offset });
            let input = Input::Requested(Endpoint::Client(0), u64::MAX, Request::DeleteRecords { key, offset });
            self.sim.schedule_input(0, self.sim.process(leader), input);
        }
    }

    /// Checks that each switch off has ended after the faults, and that no replica still has to copy records because of one.
    pub(in crate::cluster) fn check_switches_ended(&self) -> Result<(), Violation> {
        for (key, state) in self.tiered_states().into_iter().filter(|(key, _)| self.leader_id(*key).is_some()) {
            if state.phase.is_switching_off() || (0..self.machines.len()).any(|id| self.is_backfilling(id, key)) {
                let reason = format!("does not complete the switch, or the backfill after it: {state:?}");
                return Err(self.with_partition(key, Violation::new(ViolationKind::UploadsStuck, reason)));
            }
        }
        Ok(())
    }

    /// A broker whose replica of the switched topic's first partition begins later than another one.
    pub(in crate::cluster) fn shortest_replica(&self) -> Option<usize> {
        let key = *self.partitions_of(&[self.switched_topic()]).first()?;
        let starts = (0..self.machines.len()).filter_map(|id| Some((self.tiered_facts(id, key)?.local_start, id)));
        let ((lowest, _), (highest, id)) = starts.clone().min().zip(starts.max())?;
        (highest > lowest).then_some(id)
    }
}
