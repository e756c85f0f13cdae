// SPDX-License-Identifier: Apache-2.0
//! Switches tiered storage on and off, and brings about the cases in which switching off is hard.
//!
//! Those need a replica that begins later than the others, and then a move or a restore at the right moment. The random moves and
//! faults alone would reach them only in one of hundreds of histories.

use std::sync::Arc;

use odradek_disk::Outage;
use odradek_metadata::{AlterReassignments, ControllerCommand, Reassignment};
use odradek_model::{BrokerId, TieredPhase, TopicIdPartition};

use super::{DATA_LOSS_ATTEMPTS, Fault};
use crate::cluster::profile::{TieredProfile, TieredWorkload};
use crate::cluster::world::World;

impl World {
    /// Makes the topic tiered. In runs with switches, also switches a tiered topic off, or stops its uploads.
    pub(super) fn switch_tiering(&mut self) {
        let Some(tiered) = self.profile.tiered else { return };
        if !self.is_topic_setting_true(TieredProfile::ENABLE) || self.is_topic_setting_true(TieredProfile::COPY_DISABLE)
        {
            let uploads = tiered.workload != TieredWorkload::Switches || self.sim.random.per_mille(750);
            self.alter_tiered_topic(tiered.topic_settings(uploads));
            self.schedule_fault((100, 3_500), Fault::SwitchTiering);
        } else if tiered.workload == TieredWorkload::Switches {
            let short = self.shortest_replica();
            if short.is_none() && self.sim.random.per_mille(600) {
                // The new replica begins at the tiered end.
                self.replace_replica(None);
                return self.schedule_fault((200, 800), Fault::SwitchTiering);
            }
            let off = vec![(TieredProfile::ENABLE.to_owned(), Some("false".to_owned()))];
            let settings = if self.sim.random.per_mille(250) { tiered.topic_settings(false) } else { off };
            self.alter_tiered_topic(settings);
            match short {
                Some(id) if self.profile.restores => self.take_snapshot_before_backfill(id),
                Some(id) if self.sim.random.per_mille(400) => self.schedule_fault((0, 5), Fault::AbandonReplica(id)),
                Some(_) if self.sim.random.per_mille(600) => self.plan_loss_during_backfill(),
                _ => {}
            }
            // The next switch sometimes overtakes the leader's commit of this one. A restore needs quiet metadata for a while.
            let latest_ms = self.sim.random.pick(if self.profile.restores { &[1_500, 12_000] } else { &[30, 1_500] });
            self.schedule_fault((5, latest_ms), Fault::SwitchTiering);
        }
    }

    /// Each of these faults waits until it is within the budget.
    fn plan_loss_during_backfill(&mut self) {
        let id = self.sim.random.between(0, self.profile.brokers as u64 - 1) as usize;
        let fault = self.sim.random.pick(&[Fault::LoseFolder, Fault::DamageLog, Fault::LosePower]);
        self.schedule_fault((0, 300), fault(id, DATA_LOSS_ATTEMPTS));
        // An only copy exists for a short time, so random moments rarely hit it.
        for delay_ms in (20..400).step_by(20) {
            self.schedule_fault((delay_ms, delay_ms), Fault::LosePowerWithOnlyCopy);
        }
    }

    /// Cuts the power of a broker that has the only copy of records after a switch off, if that is within the budget now.
    pub(super) fn lose_power_with_only_copy(&mut self) {
        let holder = self.members().map(|(id, _)| id).find(|id| self.has_only_copy_after_switch(*id));
        if let Some(id) = holder {
            self.lose_power(id, 1);
        }
    }

    /// Kills a broker, and moves the switched partition away from it, so that the switch does not wait for its backfill.
    pub(super) fn abandon_replica(&mut self, id: usize) {
        self.note_fault_after_damage();
        self.kill_for_a_while(id, Outage::ProcessDeath);
        self.schedule_fault((20, 100), Fault::MoveAwayFrom(id));
    }

    /// Moves a replica of the switched topic's first partition to a broker that has none: the one on `from`, or else the last one.
    pub(super) fn replace_replica(&mut self, from: Option<usize>) {
        let Some(topic) = self.newest_image.topic(self.switched_topic()) else { return };
        let (key, partition) = (TopicIdPartition { topic: topic.id, partition: 0 }, &topic.partitions[0]);
        let free = self.members().map(|(id, _)| BrokerId(id as i32)).find(|id| !partition.replicas.contains(id));
        let from = from.map(|id| BrokerId(id as i32)).or(partition.replicas.last().copied());
        if let Some(free) = free.filter(|_| !partition.is_reassigning()) {
            let target = partition.replicas.iter().map(|id| if Some(*id) == from { free.0 } else { id.0 }).collect();
            self.reassign(key, Some(target));
        }
    }

    /// A broker is sending proposals. Often changes its moves that wait only for the end of a switch off, so that a replica
    /// that the survey has left out stays after all.
    pub(in crate::cluster) fn change_moves_before_proposals(&mut self, id: usize) {
        let image = Arc::clone(&self.newest_image);
        for (key, _, partition) in image.reassigning_partitions() {
            let is_backfilling = image.tiered(key).is_some_and(|state| state.phase == TieredPhase::Backfilling);
            let is_ready = partition.adding.iter().all(|added| partition.isr.contains(added));
            if is_backfilling
                && is_ready
                && partition.leader == Some(BrokerId(id as i32))
                && self.sim.random.per_mille(700)
            {
                // A cancellation removes the added replica, which raises the leader epoch. This target does not.
                let keeping = partition.removing.iter().chain(&partition.adding).chain(&partition.replicas);
                let mut target: Vec<i32> = Vec::new();
                for broker in keeping {
                    if !target.contains(&broker.0) {
                        target.push(broker.0);
                    }
                }
                target.truncate(partition.replicas.len() - partition.removing.len());
                let keeps_added = self.sim.random.per_mille(800);
                self.reassign(key, keeps_added.then_some(target));
            }
        }
    }

    /// Starts or cancels a move, unless the administrator has to wait.
    fn reassign(&mut self, key: TopicIdPartition, replicas: Option<Vec<i32>>) {
        let Some(topic) = self.newest_image.topic_by_id(key.topic).filter(|_| !self.is_restoring()) else { return };
        let (topic, partition) = (topic.name.to_string(), key.partition);
        let reassignments = vec![Reassignment { topic, partition, replicas, expected_replicas: None }];
        self.sim.trace(|| format!("{reassignments:?}"));
        let command = AlterReassignments { reassignments, allow_replication_factor_change: true };
        self.send_to_controller(ControllerCommand::AlterReassignments(command));
    }
}
