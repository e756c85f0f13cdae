// SPDX-License-Identifier: Apache-2.0
//! The damaged logs that the checkers know of. Each start that opens such a log must find the damage, until it was
//! reported to the controller.

use std::collections::{BTreeMap, BTreeSet};

use odradek_metadata::PartitionImage;
use odradek_model::{BrokerId, TopicIdPartition};

use super::World;
use crate::Happening;

/// Damaged logs that were not reported to the controller, by broker.
#[derive(Debug, Default)]
pub(super) struct Damage {
    unreported: BTreeMap<(usize, TopicIdPartition), DamagedLog>,
    /// All logs that were ever damaged.
    all: BTreeSet<(usize, TopicIdPartition)>,
    /// The brokers that were not yet back with their lost log or folder when a further fault began, until they are in sync.
    beyond_budget: BTreeSet<BrokerId>,
}

#[derive(Debug)]
struct DamagedLog {
    /// After the start of another kernel a log may end anywhere.
    boot_id: String,
    /// A start has found the damage, and truncated the log to its valid part.
    was_found: bool,
    /// The replica was moved away. A start may have deleted the log before the replica was assigned again.
    may_be_deleted: bool,
}

impl World {
    pub(in crate::cluster) fn add_damage(&mut self, id: usize, key: TopicIdPartition) {
        let damaged =
            DamagedLog { boot_id: self.machines[id].boot_id.clone(), was_found: false, may_be_deleted: false };
        self.damage.unreported.insert((id, key), damaged);
        self.damage.all.insert((id, key));
    }

    /// A fault begins. A broker with a damaged log or a new folder may need longer than the quiet time to return.
    pub(in crate::cluster) fn note_fault_after_damage(&mut self) {
        for broker in self.newest_image.brokers() {
            let id = broker.id.0 as usize;
            let has_unreported = self.has_any_unreported_damage(id);
            let is_damaged = has_unreported && !self.sim.is_running(id);
            if is_damaged || broker.directory_id != self.machines[id].voter.directory_id {
                self.damage.beyond_budget.insert(broker.id);
            } else if !has_unreported
                && self
                    .newest_image
                    .partitions_on(broker.id)
                    .all(|(_, _, partition)| partition.isr.contains(&broker.id))
            {
                self.damage.beyond_budget.remove(&broker.id);
            }
        }
    }

    /// Whether the last leader of a partition is such a broker, and its log is lost. That needs an unclean election.
    pub(in crate::cluster) fn has_lost_leader_beyond_budget(&self, partition: &PartitionImage) -> bool {
        let last = partition.last_known_isr.iter().rfind(|replica| replica.was_leader);
        last.is_some_and(|last| {
            partition.lost_logs.contains(&last.broker) && self.damage.beyond_budget.contains(&last.broker)
        })
    }

    /// The broker's folder is lost.
    pub(super) fn forget_damage(&mut self, id: usize) {
        self.damage.unreported.retain(|(broker, _), _| *broker != id);
    }

    /// The partition has only these replicas now.
    pub(super) fn note_moved_damage(&mut self, key: TopicIdPartition, replicas: &[BrokerId]) {
        for ((broker, of), damaged) in &mut self.damage.unreported {
            damaged.may_be_deleted |= *of == key && !replicas.contains(&BrokerId(*broker as i32));
        }
    }

    /// A process has opened its replicas, and has found some of them damaged.
    pub(super) fn check_recovery(&mut self, id: usize, opened: &[TopicIdPartition], found: &[TopicIdPartition]) {
        self.sim.tally.add(Happening::DamageFound, found.len() as u64);
        if let Some(key) = found.iter().find(|key| !self.damage.all.contains(&(id, **key))) {
            self.sim.violate(format!("broker {id} found damage to its log of {key:?}, which is not damaged"));
        }
        // The logs of deleted replicas are gone.
        self.damage.unreported.retain(|(broker, key), _| *broker != id || opened.contains(key));
        let boot_id = &self.machines[id].boot_id;
        for ((_, key), damaged) in self.damage.unreported.iter_mut().filter(|((broker, _), _)| *broker == id) {
            let is_found = found.contains(key);
            if !is_found && !damaged.may_be_deleted && (damaged.was_found || damaged.boot_id == *boot_id) {
                self.sim.violate(format!("broker {id} did not find the damage to its log of {key:?}"));
            }
            damaged.was_found |= is_found;
        }
    }

    pub(super) fn damage_reported(&mut self, id: usize, keys: &[TopicIdPartition]) {
        for key in keys {
            self.damage.unreported.remove(&(id, *key));
        }
    }

    /// Whether a log is damaged that keeps its place in the ELR after a loss of power, and no start has found that.
    /// After a loss of power the damaged batch would look like one that was never acknowledged.
    pub(super) fn would_hide_damage(&self, id: usize) -> bool {
        let mut hidden =
            self.damage.unreported.iter().filter(|((broker, _), damaged)| *broker == id && !damaged.was_found);
        hidden.any(|((_, key), _)| self.newest_image.topic_by_id(key.topic).is_some_and(|topic| topic.always_flushed))
    }

    pub(super) fn was_ever_damaged(&self, id: usize, key: TopicIdPartition) -> bool {
        self.damage.all.contains(&(id, key))
    }

    /// Whether one of the broker's logs is damaged and the controller does not know.
    pub(in crate::cluster) fn has_any_unreported_damage(&self, id: usize) -> bool {
        self.damage.unreported.keys().any(|(broker, _)| *broker == id)
    }

    /// Whether the log is damaged and the controller does not know.
    pub(super) fn has_unreported_damage(&self, id: usize, key: TopicIdPartition) -> bool {
        self.damage.unreported.contains_key(&(id, key))
    }
}
