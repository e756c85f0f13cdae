// SPDX-License-Identifier: Apache-2.0
//! Tracks the damaged logs for the checkers. Until the damage has been reported to the controller, the broker must
//! detect it on every start that opens the log.

use std::collections::{BTreeMap, BTreeSet};

use odradek_metadata::PartitionImage;
use odradek_model::{BrokerId, TopicIdPartition};
use odradek_records::Batches;

use super::World;
use crate::cluster::folder::log_folder;
use crate::cluster::oracle::segments_on_disk;
use crate::{Happening, ViolationKind};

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
    /// The replica was moved away, and a start may have deleted the log before the replica was assigned again. Or a start
    /// cannot tell the damage from such a deletion.
    may_be_deleted: bool,
}

impl World {
    pub(in crate::cluster) fn add_damage(&mut self, id: usize, key: TopicIdPartition, is_found_by_start: bool) {
        if is_found_by_start {
            let boot_id = self.machines[id].boot_id.clone();
            self.damage.unreported.insert((id, key), DamagedLog { boot_id, was_found: false, may_be_deleted: false });
        }
        self.damage.all.insert((id, key));
    }

    /// A start need not report the missing directory of a replica that is still being added (log.md, "Lost and damaged files").
    pub(in crate::cluster) fn note_missing_folder(&mut self, id: usize, key: TopicIdPartition) {
        let partition = self.newest_image.partition(key);
        let is_added = partition.is_some_and(|partition| partition.adding.contains(&BrokerId(id as i32)));
        self.damage.unreported.entry((id, key)).and_modify(|damaged| damaged.may_be_deleted |= is_added);
    }

    /// A broker keeps running without a log that it cannot read, and a repair or another leader would soon hide the cause.
    pub(super) fn check_unreadable_log(&mut self, id: usize, key: TopicIdPartition, reason: &str) {
        let machine = &self.machines[id];
        if !self.was_ever_damaged(id, key) && !machine.was_full && !machine.disk.is_crashed() {
            let reason = format!("broker {id} cannot read {key:?}, which is not damaged: {reason}");
            self.sim.violate(ViolationKind::DamageWithoutFault, reason);
        }
    }

    /// A verification has found damage.
    pub(super) fn check_verified_damage(&mut self, id: usize, key: TopicIdPartition) {
        if !self.was_ever_damaged(id, key) && !self.is_backfilling(id, key) {
            self.sim.violate(
                ViolationKind::DamageWithoutFault,
                format!("the scrubber of broker {id} found damage in {key:?}, which is not damaged"),
            );
        }
    }

    /// Whether a log that was damaged still has an invalid batch on the disk.
    pub(in crate::cluster) fn has_corrupt_batch(&self, id: usize, key: TopicIdPartition) -> bool {
        let Some(topic) = self.newest_image.topic_by_id(key.topic).filter(|_| self.was_ever_damaged(id, key)) else {
            return false;
        };
        let segments = segments_on_disk(&self.machines[id].disk, &log_folder(&topic.name, key.partition));
        let mut batches = segments.iter().flat_map(|segment| Batches::new(segment));
        batches.any(|batch| batch.and_then(|batch| batch.verify()).is_err())
    }

    /// Whether a replica depends on the others for its repair.
    pub(in crate::cluster) fn has_unrepaired_log(&self) -> bool {
        let is_assigned = |id: usize, key| {
            self.newest_image.partition(key).is_some_and(|partition| partition.replicas.contains(&BrokerId(id as i32)))
        };
        self.damage.all.iter().any(|(id, key)| is_assigned(*id, *key) && self.has_corrupt_batch(*id, *key))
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
        let is_short_copy =
            |key: &&TopicIdPartition| self.is_backfilling(id, **key) && self.is_restored(BrokerId(id as i32));
        let short_copies = found.iter().filter(is_short_copy).count();
        self.sim.tally.add(Happening::RestoredReplicaBackfills, short_copies as u64);
        let is_explained =
            |key| self.was_ever_damaged(id, key) || self.is_backfilling(id, key) || self.copies_log_again(id, key);
        if let Some(key) = found.iter().find(|key| !is_explained(**key)) {
            self.sim.violate(
                ViolationKind::DamageWithoutFault,
                format!("broker {id} found damage to its log of {key:?}, which is not damaged"),
            );
        }
        // The logs of deleted replicas are gone.
        self.damage.unreported.retain(|(broker, key), _| *broker != id || opened.contains(key));
        let boot_id = &self.machines[id].boot_id;
        for ((_, key), damaged) in self.damage.unreported.iter_mut().filter(|((broker, _), _)| *broker == id) {
            let is_found = found.contains(key);
            if !is_found && !damaged.may_be_deleted && (damaged.was_found || damaged.boot_id == *boot_id) {
                self.sim.violate(
                    ViolationKind::DamageMissed,
                    format!("broker {id} did not find the damage to its log of {key:?}"),
                );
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

    pub(in crate::cluster) fn was_ever_damaged(&self, id: usize, key: TopicIdPartition) -> bool {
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
