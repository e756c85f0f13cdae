// SPDX-License-Identifier: Apache-2.0
//! Checks continuously that every replica that may be elected holds all records that clients know to be committed.
//!
//! After a loss of power, it is possible that no replica is complete. In that case the most advanced replica must be
//! elected.

use std::sync::Arc;

use odradek_disk::Disk as _;
use odradek_metadata::{BrokerImage, Image, PartitionImage};
use odradek_model::{BrokerId, Offset, TopicIdPartition};

use super::{Machine, World};
use crate::cluster::folder::log_folder;
use crate::cluster::oracle::entries_on_disk;
use crate::cluster::process::RECOVERY_TIMEOUT_MS;
use crate::cluster::profile::TieredProfile;
use crate::cluster::workload::queue::JOBS;
use crate::{Happening, ViolationKind};

/// The partitions that the later image changes: as they were, if they existed, and as they are.
pub(super) fn changed_partitions<'a>(
    before: &'a Image,
    image: &'a Image,
) -> impl Iterator<Item = (TopicIdPartition, Option<&'a PartitionImage>, &'a PartitionImage)> {
    image.topics().flat_map(move |topic| {
        let earlier = before.topic_by_id(topic.id);
        topic.partitions.iter().enumerate().filter_map(move |(index, partition)| {
            let earlier = earlier.and_then(|earlier| earlier.partitions.get(index));
            let is_changed = !earlier.is_some_and(|earlier| Arc::ptr_eq(earlier, partition));
            let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
            is_changed.then_some((key, earlier.map(AsRef::as_ref), partition.as_ref()))
        })
    })
}

impl World {
    /// The topic that allows unclean elections, if there is one.
    pub(in crate::cluster) fn diverging_topic(&self) -> Option<&'static str> {
        if self.profile.queue.is_some_and(|queue| queue.diverges) {
            return Some(JOBS);
        }
        self.profile.tiered.is_some_and(|tiered| tiered.diverges).then_some(TieredProfile::TOPIC)
    }

    /// Whether the partition allows unclean elections, so that a leader may lack any record that is not in the bucket.
    fn may_diverge(&self, key: TopicIdPartition) -> bool {
        self.diverging_topic().is_some_and(|topic| topic == self.topic_name(key))
    }

    pub(super) fn note_diverging(&mut self, before: &Image) {
        let image = Arc::clone(&self.newest_image);
        for (key, ..) in changed_partitions(before, &image) {
            if self.may_diverge(key) {
                self.may_lose_records.insert(key);
                self.oracle.records.allow_unclean_elections(key);
            }
        }
    }

    /// Whether the partition has suffered more faults than it has to survive without a loss.
    pub(super) fn is_beyond_budget(&self, key: TopicIdPartition) -> bool {
        self.may_lose_records.contains(&key) || self.may_stay_leaderless.contains(&key)
    }

    pub(super) fn check_partition(&mut self, key: TopicIdPartition) {
        let image = Arc::clone(&self.newest_image);
        if let Some(partition) = image.partition(key) {
            self.check_eligible(key, partition);
        }
    }

    pub(super) fn check_changed_partitions(&mut self, before: &Image) {
        let image = Arc::clone(&self.newest_image);
        for (key, earlier, partition) in changed_partitions(before, &image) {
            self.check_eligible(key, partition);
            self.forget_removed_replicas(key, &partition.replicas);
            self.note_moved_damage(key, &partition.replicas);
            // The folder was lost, and the controller does not know yet. To it, the new log will be a lost one.
            let lost_folder = |leader: BrokerId| {
                let registered = self.registered(leader);
                registered.is_none_or(|(broker, machine)| broker.directory_id != machine.voter.directory_id)
            };
            // No other replica is known to be complete: the partition is new, or they have lost power meanwhile.
            let has_no_other = earlier.is_none() || (partition.isr.len() == 1 && self.may_lose_records.contains(&key));
            if has_no_other && partition.leader.is_some_and(lost_folder) {
                self.may_stay_leaderless.insert(key);
            }
        }
    }

    fn check_eligible(&mut self, key: TopicIdPartition, partition: &PartitionImage) {
        for broker in partition.isr.iter().chain(&partition.elr) {
            // The controller compares the logs before it elects this one.
            let awaits_comparison = self.is_restored(*broker) && partition.is_unconfirmed(*broker);
            if let Some(end) = self.known_end(key, *broker).filter(|_| !awaits_comparison) {
                // Uploaded records stay committed even if all replicas lose them. The elected one restarts after them.
                let end = if self.oracle.records.may_have_lost(key) { end.max(self.tiered_end(key)) } else { end };
                self.sim.check(self.oracle.records.check_eligible(key, *broker, end, partition));
                self.check_log_start(key, *broker);
            }
        }
    }

    /// Checks the elections of replicas that may lack committed records (replication.md, "Loss of power"). The elected
    /// one has all committed records that any candidate still has, unless the controller has given up waiting.
    pub(super) fn check_recoveries(&mut self, before: &Image) {
        let image = Arc::clone(&self.newest_image);
        for (key, earlier, partition) in changed_partitions(before, &image) {
            if self.may_diverge(key) {
                continue;
            }
            let since = match partition.leader {
                Some(_) => self.leaderless_since.remove(&key),
                None => Some(*self.leaderless_since.entry(key).or_insert(self.sim.now)),
            };
            let Some((topic, earlier)) = image.topic_by_id(key.topic).zip(earlier) else { continue };
            // The image may have several changes: a leader was elected, and is gone again.
            let was_led = partition.leader_epoch > earlier.leader_epoch + 1;
            let last = partition.last_known_isr.iter().find(|replica| replica.was_leader && was_led);
            let Some(leader) = partition.leader.or(last.map(|replica| replica.broker)) else { continue };
            // A log that has recovered its end from cut files may be the most advanced one. The checks below apply to it too.
            let directory = log_folder(&topic.name, key.partition);
            let files = self.machines[leader.0 as usize].disk.list(&directory).unwrap_or_default();
            let may_have_recovered =
                earlier.replicas.len() > 1 && files.iter().any(|file| file.name.contains(".log.cut"));
            if partition.recovering && earlier.lost_logs.contains(&leader) && !may_have_recovered {
                self.sim.violate(
                    ViolationKind::LostLogElected,
                    format!("{key:?} has elected {leader}, whose log is lost: {earlier:?}"),
                );
            }
            let was_eligible = earlier.isr.contains(&leader) || earlier.elr.contains(&leader);
            // A leader that has lost power again since is elected again.
            if !partition.recovering || was_eligible || !self.is_as_registered(leader) {
                continue;
            }
            self.sim.tally.note(Happening::LeaderRecovered);
            let may_lose_records = self.may_lose_records.contains(&key) && !topic.always_flushed;
            let has_timed_out = since.is_some_and(|since| self.sim.now - since >= RECOVERY_TIMEOUT_MS);
            if !may_lose_records && !self.may_stay_leaderless.contains(&key) {
                // The controller cannot know that the other replicas are complete if the last leader has lost records. As
                // below, `check_eligible` demands all committed records from the new leader.
                if !earlier.lost_logs.is_empty() || earlier.replicas.iter().any(|broker| self.is_restored(*broker)) {
                    continue;
                }
                // The last leader returns while its successor, which has never led, stays unreachable. The controller
                // elects it or a replica with a longer log. No record is given up, so `check_eligible` demands all
                // committed ones from the new leader.
                let last_leader = earlier.last_known_isr.iter().rfind(|replica| replica.was_leader);
                let is_present = |id| id == leader || image.broker(id).is_some_and(|broker| broker.is_active());
                if has_timed_out && last_leader.is_some_and(|replica| is_present(replica.broker)) {
                    continue;
                }
                self.sim.violate(
                    ViolationKind::NeedlessUncleanElection,
                    format!("{key:?} had a complete replica, and elected another: {earlier:?}"),
                );
            }
            let last_known = earlier.last_known_isr.iter().map(|replica| replica.broker);
            let candidates = last_known.chain(earlier.elr.iter().copied());
            let candidates = candidates.filter(|broker| !has_timed_out && image.broker(*broker).is_some());
            let (machines, folder) = (&self.machines, log_folder(&topic.name, key.partition));
            let (tiered, complete_from) = (&self.oracle.tiered, self.complete_from(key));
            let on_disk = |broker: BrokerId| {
                tiered.whole_log(key, entries_on_disk(&machines[broker.0 as usize].disk, &folder), complete_from)
            };
            // A leader with a corrupt batch in the middle of its log gets that back from the other replicas.
            // So does a leader that has yet to copy records after a switch off.
            let needs_repair = self.has_corrupt_batch(leader.0 as usize, key);
            let copied_end = if needs_repair { 0 } else { self.switched_end(key) };
            // Called only for the topics of producers, since the records of coordinators have another format.
            let log_of = |broker| {
                let mut log = on_disk(broker);
                if let Some(end) = log.last().filter(|_| broker == leader && needs_repair).copied() {
                    let others = earlier.replicas.iter().flat_map(|broker| on_disk(*broker));
                    log.extend(others.filter(|entry| entry.offset < end.offset));
                } else if broker == leader && copied_end > 0 {
                    let end = machines[leader.0 as usize].process.as_ref().and_then(|process| process.ends(key));
                    let end = end.map_or(0, |(end, _)| end.min(copied_end));
                    let others = earlier.replicas.iter().flat_map(|broker| on_disk(*broker));
                    log.extend(others.filter(|entry| entry.offset < end));
                }
                log.sort_by_key(|entry| entry.offset);
                log.dedup_by_key(|entry| entry.offset);
                log
            };
            let elected = (leader, earlier.leader_epoch + 1);
            self.sim.check(self.oracle.records.recover(key, elected, candidates, log_of));
        }
    }

    /// Whether the machine has kept everything since its broker registered. The controller still has to learn of
    /// other machines that they have lost records.
    pub(in crate::cluster) fn is_as_registered(&self, broker: BrokerId) -> bool {
        self.registered(broker).is_some_and(|(registered, machine)| {
            registered.boot_id == machine.boot_id
                && registered.directory_id == machine.voter.directory_id
                && !self.was_restored_since(broker, registered.epoch)
        })
    }

    /// The registration of a broker, and its present machine.
    fn registered(&self, broker: BrokerId) -> Option<(&BrokerImage, &Machine)> {
        self.newest_image.broker(broker).map(AsRef::as_ref).zip(self.machines.get(broker.0 as usize))
    }

    /// The log end offset of a replica that has kept its log, as far as the controller can know. Before the broker may
    /// lead, the controller has to learn of a damaged log.
    fn known_end(&self, key: TopicIdPartition, broker: BrokerId) -> Option<Offset> {
        let is_active = self.newest_image.broker(broker)?.is_active();
        let is_reported = is_active || !self.has_unreported_damage(broker.0 as usize, key);
        let is_known = is_reported && self.is_as_registered(broker);
        let process = self.machines[broker.0 as usize].process.as_ref().filter(|_| is_known)?;
        process.ends(key).map(|(end, _)| end)
    }
}
