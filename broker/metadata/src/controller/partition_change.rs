// SPDX-License-Identifier: Apache-2.0
//! Builds the record for the next state of one partition (`PartitionChangeBuilder` and
//! `PartitionReassignmentReplicas` in Kafka).
//!
//! This is the only module that elects leaders, maintains the ELR and raises epochs. It applies these rules:
//! 1. A reassignment is completed when all added replicas are in sync. If it removes the leader, that leader is first asked to
//!    hand over.
//! 2. While the ISR is below the effective min ISR, replicas that leave it join the ELR, unless their logs may be
//!    incomplete after a restart.
//! 3. Replicas that leave the ISR are remembered until a leader next changes the ISR
//!    ([`PartitionImage::last_known_isr`]).
//! 4. A leader is elected ([`Election`]), with some differences from Kafka. The last known leader is not elected
//!    automatically. A member of the ELR whose volume may be an older copy ([`Doubt`]) must first be compared with the
//!    other replicas. The only replica of a partition is elected if its log is intact, and the partition is then marked
//!    as [recovering](PartitionImage::recovering).
//! 5. The leader epoch rises whenever the leader changes, even to no leader, and when a reassignment removes a replica.
//!    The partition epoch rises with each record.
//! 6. A requested [`HandOver`] ends with any change of the leader, and when none of its successors is in sync any more.
//!
//! This module must not depend on why the partition changes.

use bytes::Bytes;
use odradek_model::{BackupPhase, BrokerId, LeaderEpoch, LogPosition, PARTITION_EPOCH_JUMP, TopicIdPartition};

use super::min_isr::TopicElectionSettings;
use super::{ControllerSettings, PlantedBug};
use crate::image::{Doubt, LastKnownReplica, doubted_record, last_known_record, partition_record};
use crate::records::PartitionRecord;
use crate::{HandOver, PartitionImage, Record, TopicImage};

/// The kind of election. Members of the ISR are always eligible, or of the ELR while the ISR is empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Election {
    /// Keeps the current leader if it is eligible; otherwise the first eligible replica.
    Online,
    /// Elects the preferred leader if it is eligible; otherwise like [`Election::Online`].
    Preferred,
    /// Elects this successor of the current leader if it is eligible; otherwise like [`Election::Online`].
    Successor(BrokerId),
    /// Like [`Election::Online`]; if no replica is eligible, any active replica.
    Unclean,
    /// Like [`Election::Online`]; if no replica is eligible, this one. It has the most advanced log after all replicas
    /// lost power.
    MostAdvanced(BrokerId),
    /// This replica. A comparison of the logs has shown that it has all records of an unconfirmed member of the ELR.
    Confirmed(BrokerId),
}

/// A change of a partition. The fields hold the wanted next state.
#[expect(clippy::struct_excessive_bools, reason = "independent properties of one change")]
pub(super) struct PartitionChange<'a> {
    key: TopicIdPartition,
    /// The state before the change.
    pub(super) partition: &'a PartitionImage,
    topic_settings: TopicElectionSettings,
    settings: &'a ControllerSettings,
    pub(super) election: Election,
    pub(super) isr: Vec<BrokerId>,
    pub(super) replicas: Vec<BrokerId>,
    pub(super) adding: Vec<BrokerId>,
    pub(super) removing: Vec<BrokerId>,
    pub(super) recovering: bool,
    /// A replica whose log may be incomplete after a restart, or whose broker is unregistered. It leaves ISR and ELR.
    pub(super) maybe_incomplete: Option<BrokerId>,
    /// A replica whose log is lost.
    pub(super) lost_log: Option<BrokerId>,
    /// Whether the leader has to forget what it knows about its followers.
    pub(super) restarts_epoch: bool,
    /// The broker that leaves the ISR has applied no metadata above this position. `None` if that is unknown.
    pub(super) applied: Option<LogPosition>,
    /// Without the replicas that leave the ISR with this change.
    pub(super) last_known_isr: Vec<LastKnownReplica>,
    pub(super) doubted: Vec<(BrokerId, Doubt)>,
    /// The election no longer waits for replicas that may return with more records. They must not truncate these records, so
    /// the election does not count for [`PartitionImage::unclean_epoch`].
    pub(super) skips_replicas: bool,
    /// False while the partition leaves tiered storage, because any replica may then have the only copy of its oldest records.
    pub(super) may_remove_replicas: bool,
    /// Whether an unclean election among several replicas is left to the comparison of their reports, because a lost log may be
    /// more advanced than the intact ones.
    pub(super) awaits_reports: bool,
    pub(super) hand_over: Option<HandOver>,
    /// See [`needs_hand_over`].
    needs_hand_over: bool,
    /// See [`Self::cancel_hand_over`].
    is_hand_over_cancelled: bool,
    elr: Vec<BrokerId>,
    is_unclean: bool,
}

impl<'a> PartitionChange<'a> {
    /// Starts from the current state. Without further changes, the result differs only if a new leader must be
    /// elected.
    pub(super) fn new(
        settings: &'a ControllerSettings,
        topic: &TopicImage,
        key: TopicIdPartition,
        partition: &'a PartitionImage,
    ) -> Self {
        let topic_settings = TopicElectionSettings::of(topic, &settings.topic_defaults);
        Self {
            key,
            partition,
            topic_settings,
            settings,
            election: if topic_settings.unclean_leader_election { Election::Unclean } else { Election::Online },
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
            recovering: partition.recovering,
            maybe_incomplete: None,
            lost_log: None,
            restarts_epoch: false,
            applied: None,
            last_known_isr: partition.last_known_isr.clone(),
            doubted: partition.doubted.to_vec(),
            elr: partition.elr.clone(),
            skips_replicas: false,
            awaits_reports: partition.has_lost_candidate(),
            may_remove_replicas: topic.bucket_state(key.partition).is_none_or(|state| !state.phase.is_switching_off()),
            hand_over: partition.hand_over.as_deref().cloned(),
            needs_hand_over: needs_hand_over(topic, key, partition),
            is_hand_over_cancelled: false,
            is_unclean: false,
        }
    }

    /// Makes the preferred replica the leader if it is eligible: by a hand-over if the partition needs one, otherwise at once. Does
    /// nothing if that broker is stopping.
    pub(super) fn prefer_first_replica(&mut self) {
        if self.settings.stopping.contains(&self.replicas[0]) {
            return;
        }
        if self.needs_hand_over {
            self.hand_over.get_or_insert_with(|| HandOver { successors: vec![self.replicas[0]], is_required: false });
        } else {
            self.election = Election::Preferred;
        }
    }

    /// Ends the requested hand-over. A reassignment that needs one does not request the next one with this change.
    pub(super) fn cancel_hand_over(&mut self) {
        (self.hand_over, self.is_hand_over_cancelled) = (None, true);
    }

    /// Returns the record of the next state; `None` if nothing changes. `may_lead` tells which brokers are active.
    pub(super) fn build(mut self, may_lead: impl Fn(BrokerId) -> bool) -> Option<Record> {
        let old = self.partition;
        self.isr.retain(|broker| Some(*broker) != self.maybe_incomplete && Some(*broker) != self.lost_log);
        let awaits_hand_over = self.complete_reassignment(&may_lead);
        self.update_elr();
        let mut lost_logs = self.lost_logs();
        let leader = self.elect(&may_lead, &lost_logs);
        // After an unclean election the leader's log is the partition's log, even if it was marked as lost.
        lost_logs.retain(|broker| !self.isr.contains(broker));
        self.update_last_known_isr();
        self.drop_settled_doubts();
        self.update_hand_over(leader, awaits_hand_over);
        let removes_replica = old.replicas.iter().any(|broker| !self.replicas.contains(broker));
        let mut raises_epoch = leader != old.leader || removes_replica || self.restarts_epoch;
        if self.settings.planted.has(PlantedBug::LeaderEpochNotRaised) {
            raises_epoch &= leader.is_none_or(|leader| !old.elr.contains(&leader));
        }
        let unchanged = leader == old.leader
            && self.isr == old.isr
            && same_members(&self.elr, &old.elr)
            && self.replicas == old.replicas
            && same_members(&self.adding, &old.adding)
            && same_members(&self.removing, &old.removing)
            && self.recovering == old.recovering
            && self.hand_over.as_ref() == old.hand_over.as_deref()
            && same_members(&lost_logs, &old.lost_logs)
            && self.last_known_isr == old.last_known_isr
            && self.doubted.len() == old.doubted.len()
            && self.doubted.iter().all(|doubted| old.doubted.contains(doubted));
        if unchanged {
            return None;
        }
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        let leader_epoch = old.leader_epoch + i32::from(raises_epoch);
        let unclean_epoch = if self.is_unclean && !self.skips_replicas { leader_epoch } else { old.unclean_epoch };
        let record = PartitionRecord {
            topic_id: Bytes::copy_from_slice(self.key.topic.0.as_bytes()),
            partition: self.key.partition,
            replicas: ids(&self.replicas),
            isr: ids(&self.isr),
            leader: leader.map_or(-1, |leader| leader.0),
            leader_epoch,
            partition_epoch: old.partition_epoch + 1,
            elr: ids(&self.elr),
            adding: ids(&self.adding),
            removing: ids(&self.removing),
            recovering: self.recovering,
            lost_logs: ids(&lost_logs),
            last_known_isr: self.last_known_isr.iter().map(last_known_record).collect(),
            doubted: self.doubted.iter().map(doubted_record).collect(),
            unclean_epoch: Some(unclean_epoch).filter(|epoch| *epoch != leader_epoch),
            leader_since: None,
            successors: self.hand_over.as_ref().map_or_else(Vec::new, |hand_over| ids(&hand_over.successors)),
            is_hand_over_required: self.hand_over.as_ref().is_some_and(|hand_over| hand_over.is_required),
        };
        Some(record.into())
    }

    fn effective_min_isr(&self) -> usize {
        self.topic_settings.effective_min_isr(self.replicas.len() - self.adding.len())
    }

    /// Completes a reassignment when all added replicas are in sync and a remaining replica is too. If the number of
    /// replicas falls, all remaining replicas must be in sync, so that the ISR does not shrink without need.
    ///
    /// Returns true if the reassignment stays in progress only because the leader has to hand over first.
    fn complete_reassignment(&mut self, may_lead: &impl Fn(BrokerId) -> bool) -> bool {
        if self.adding.is_empty() && self.removing.is_empty() {
            return false;
        }
        let stays = |broker: &BrokerId| !self.removing.contains(broker);
        let isr: Vec<BrokerId> = self.isr.iter().copied().filter(stays).collect();
        let replicas: Vec<BrokerId> = self.replicas.iter().copied().filter(stays).collect();
        let in_sync = |brokers: &[BrokerId]| brokers.iter().all(|broker| isr.contains(broker));
        let complete = !isr.is_empty()
            && (self.may_remove_replicas || self.removing.is_empty())
            && in_sync(&self.adding)
            && (self.adding.len() >= self.removing.len() || in_sync(&replicas));
        let complete =
            complete || (self.settings.planted.has(PlantedBug::ReassignmentCompletedEarly) && !replicas.is_empty());
        let leader =
            if let Election::Successor(successor) = self.election { Some(successor) } else { self.partition.leader };
        let removes_leader =
            leader.is_some_and(|leader| !stays(&leader) && self.isr.contains(&leader) && may_lead(leader));
        if complete && removes_leader && self.needs_hand_over && !isr.is_empty() {
            return true;
        }
        if complete {
            self.isr = isr;
            self.replicas = replicas;
            self.adding.clear();
            self.removing.clear();
        }
        false
    }

    fn update_hand_over(&mut self, leader: Option<BrokerId>, reassignment_awaits_it: bool) {
        let is_follower = |broker: &BrokerId| self.isr.contains(broker) && Some(*broker) != leader;
        let mut hand_over = self.hand_over.take().filter(|_| leader == self.partition.leader);
        if let Some(hand_over) = &mut hand_over {
            hand_over.successors.retain(is_follower);
        }
        hand_over.take_if(|hand_over| hand_over.successors.is_empty());
        if hand_over.is_none() && reassignment_awaits_it && !self.is_hand_over_cancelled {
            let remaining = self.replicas.iter().copied().filter(|broker| !self.removing.contains(broker));
            hand_over = Some(HandOver { successors: remaining.filter(is_follower).collect(), is_required: false });
        }
        self.hand_over = hand_over;
    }

    fn update_elr(&mut self) {
        let has_min_isr = self.isr.len() >= self.effective_min_isr();
        let has_min_isr = has_min_isr && !self.settings.planted.has(PlantedBug::ElrKeptAtMinInSync);
        if has_min_isr {
            self.elr.clear();
            return;
        }
        let excluded = self.maybe_incomplete;
        let excluded = if self.settings.planted.has(PlantedBug::ElrKeepsUnprovenReplicas) { None } else { excluded };
        let was_eligible = |broker: &BrokerId| self.partition.isr.contains(broker) || self.elr.contains(broker);
        let elr = self.replicas.iter().copied().filter(|broker| {
            was_eligible(broker)
                && !self.isr.contains(broker)
                && Some(*broker) != excluded
                && Some(*broker) != self.lost_log
        });
        self.elr = elr.collect();
    }

    fn update_last_known_isr(&mut self) {
        let old = self.partition;
        let has_left = |id: &BrokerId| self.replicas.contains(id) && !self.isr.contains(id);
        self.last_known_isr.retain(|replica| has_left(&replica.broker));
        // A broker that has not applied the removal of the previous leader has never acted as leader.
        let has_led = !has_missed_an_earlier_leader(&self.last_known_isr, self.applied);
        let leaving = old.isr.iter().copied().filter(has_left);
        self.last_known_isr.extend(leaving.map(|id| LastKnownReplica::leaving(id, has_led && old.leader == Some(id))));
        let from_elr: Vec<BrokerId> =
            old.elr.iter().copied().filter(|id| has_left(id) && !self.elr.contains(id)).collect();
        leave_elr(&mut self.last_known_isr, &from_elr);
    }

    /// A doubt ends when the replica is in sync again. An unconfirmed replica matters only while it is eligible, or while the
    /// partition has no leader: its log may turn out to be damaged, and must not hold up the election then.
    fn drop_settled_doubts(&mut self) {
        self.doubted.retain(|(broker, doubt)| match doubt {
            Doubt::OlderCopy => self.replicas.contains(broker) && !self.isr.contains(broker),
            Doubt::Unconfirmed { .. } => {
                self.elr.contains(broker) || (self.isr.is_empty() && self.replicas.contains(broker))
            }
        });
    }

    fn is_doubted(&self, broker: BrokerId) -> bool {
        self.doubted.iter().any(|(doubted, _)| *doubted == broker)
    }

    /// The replicas with a lost log. A log counts as lost until its replica is in the ISR again.
    fn lost_logs(&self) -> Vec<BrokerId> {
        let is_lost = |broker: &BrokerId| {
            (self.partition.lost_logs.contains(broker) || self.lost_log == Some(*broker)) && !self.isr.contains(broker)
        };
        self.replicas.iter().copied().filter(is_lost).collect()
    }

    fn elect(&mut self, may_lead: &impl Fn(BrokerId) -> bool, lost_logs: &[BrokerId]) -> Option<BrokerId> {
        if let Some(leader) = self.clean_leader(may_lead) {
            if !self.isr.contains(&leader) {
                self.isr = vec![leader];
                self.elr.retain(|broker| *broker != leader);
                // If the effective min ISR is 1, the leader alone commits records, which the other replicas lack.
                let commits_alone = self.effective_min_isr() <= 1;
                let commits_alone = commits_alone && !self.settings.planted.has(PlantedBug::ElrKeptAtMinInSync);
                if commits_alone {
                    self.elr.clear();
                }
            }
            return Some(leader);
        }
        let leader = self.unclean_leader(may_lead, lost_logs)?;
        self.isr = vec![leader];
        self.elr.clear();
        self.last_known_isr.clear();
        self.recovering = true;
        self.is_unclean = true;
        Some(leader)
    }

    fn clean_leader(&self, may_lead: &impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        if let Election::Confirmed(leader) = self.election {
            return Some(leader).filter(|leader| may_lead(*leader));
        }
        let is_in_elr = |broker: &BrokerId| self.isr.is_empty() && self.elr.contains(broker) && may_lead(*broker);
        let eligible = |broker: &BrokerId| {
            (self.isr.contains(broker) && may_lead(*broker)) || (is_in_elr(broker) && !self.is_doubted(*broker))
        };
        let preferred = match self.election {
            Election::Preferred => Some(self.replicas[0]),
            Election::Successor(successor) => Some(successor),
            _ => None,
        };
        let order = preferred.into_iter().chain(self.partition.leader).chain(self.replicas.iter().copied());
        // An unclean election does not wait for the comparison of the logs, and an unconfirmed replica is its best choice.
        let unconfirmed =
            || self.replicas.iter().copied().find(is_in_elr).filter(|_| self.election == Election::Unclean);
        order.into_iter().find(eligible).or_else(unconfirmed)
    }

    /// Elects a replica that may lack committed records: the only replica if its log is intact; the most advanced one
    /// after all lost power; in an unclean election any active replica, preferably one with an intact log.
    fn unclean_leader(&self, may_lead: &impl Fn(BrokerId) -> bool, lost_logs: &[BrokerId]) -> Option<BrokerId> {
        let active = || self.replicas.iter().copied().filter(|broker| may_lead(*broker));
        let lost_logs = if self.settings.planted.has(PlantedBug::LostLogElected) { &[] } else { lost_logs };
        let is_intact = |broker: &BrokerId| !lost_logs.contains(broker);
        let is_sole = self.replicas.len() == 1 && self.isr.is_empty() && self.elr.is_empty();
        let is_most_advanced = |broker: &BrokerId| self.election == Election::MostAdvanced(*broker);
        let is_allowed = self.election == Election::Unclean;
        let is_allowed = is_allowed || self.settings.planted.has(PlantedBug::UncleanElectionWithoutPermission);
        if is_allowed && self.awaits_reports && self.replicas == self.partition.replicas && active().count() > 1 {
            None
        } else if is_allowed {
            let is_current =
                |broker: &BrokerId| is_intact(broker) && !self.doubted.contains(&(*broker, Doubt::OlderCopy));
            active().find(is_current).or_else(|| active().find(is_intact)).or_else(|| active().next())
        } else {
            active().find(|broker| is_most_advanced(broker) || (is_sole && is_intact(broker)))
        }
    }
}

/// Whether a planned change of leader needs the current leader's help. It does not while the replicas download a backup,
/// because none of them accepts writes.
pub(super) fn needs_hand_over(topic: &TopicImage, key: TopicIdPartition, partition: &PartitionImage) -> bool {
    let is_downloading = topic.bucket_state(key.partition).is_some_and(|state| state.phase == BackupPhase::Restoring);
    partition.leader.is_some() && !is_downloading
}

/// The record that moves a partition to a leader epoch far above its own and above `seen`, which lost metadata has used.
/// Followers may then truncate records that were committed earlier. Returns `None` if too few epochs would remain.
pub(super) fn skip_lost_epochs(key: TopicIdPartition, partition: &PartitionImage, seen: LeaderEpoch) -> Option<Record> {
    let highest = partition.leader_epoch.max(seen);
    if highest > LeaderEpoch::MAX - 2 * PARTITION_EPOCH_JUMP {
        return None;
    }
    let mut next = partition.clone();
    next.leader_epoch = highest + PARTITION_EPOCH_JUMP;
    next.unclean_epoch = next.leader_epoch;
    next.partition_epoch += 1;
    Some(partition_record(&Bytes::copy_from_slice(key.topic.0.as_bytes()), key.partition, &next))
}

/// The first leader epoch of a restored partition whose source had reached `old`. The source may have used further epochs
/// after its snapshot, and the markers of a download use `old` plus the jump at most. Returns `None` if `old` is invalid, or
/// if too few epochs would remain.
pub(super) fn restored_epoch(old: LeaderEpoch) -> Option<LeaderEpoch> {
    (0..LeaderEpoch::MAX - 2 * PARTITION_EPOCH_JUMP).contains(&old).then(|| old + PARTITION_EPOCH_JUMP + 1)
}

/// The record that begins the next leader epoch with the same leader, so that all replicas take their roles again.
pub(super) fn raise_leader_epoch(key: TopicIdPartition, partition: &PartitionImage) -> Record {
    let mut next = partition.clone();
    next.leader_epoch += 1;
    next.partition_epoch += 1;
    partition_record(&Bytes::copy_from_slice(key.topic.0.as_bytes()), key.partition, &next)
}

/// Whether one of these replicas left the ISR as its leader by a record that a broker has not applied, which has
/// applied nothing above `applied`.
pub(super) fn has_missed_an_earlier_leader(earlier: &[LastKnownReplica], applied: Option<LogPosition>) -> bool {
    applied.is_some_and(|applied| earlier.iter().any(|replica| replica.was_leader && replica.left_at > applied))
}

/// Replicas leave the ELR: from now on records may be committed without them.
pub(super) fn leave_elr(last_known_isr: &mut Vec<LastKnownReplica>, leaving: &[BrokerId]) {
    for id in leaving {
        match last_known_isr.iter_mut().find(|replica| replica.broker == *id) {
            Some(replica) => *replica = LastKnownReplica::leaving(*id, replica.was_leader),
            None => last_known_isr.push(LastKnownReplica::leaving(*id, false)),
        }
    }
}

/// Whether both lists have the same members. Neither list has duplicates.
fn same_members(some: &[BrokerId], others: &[BrokerId]) -> bool {
    some.len() == others.len() && some.iter().all(|broker| others.contains(broker))
}
