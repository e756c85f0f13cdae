// SPDX-License-Identifier: Apache-2.0
//! Lets the store lose objects permanently, and checks that the brokers lose nothing more than that.
//!
//! The fault notes which replicas have the records of each lost object. When the faults have ended, these records must be in a
//! substitute, or still on a replica that is not due to delete them. Moves and retention must have gone on. An administrator then
//! restores the objects that substitutes do not replace completely, so that the usual checks apply. The others stay lost, and
//! consumers have to read their substitutes.

mod restores;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use odradek_log::SegmentSpan;
use odradek_model::{ObjectName, Offset, TopicIdPartition};
use odradek_replication_tasks::folder::list_set_aside;
use odradek_tiering::keys::ParsedKey;

use crate::cluster::folder::DATA;
use crate::cluster::profile::{LocalRetention, RETENTION, TieredProfile};
use crate::cluster::store::{describe_key, parse_full_key};
use crate::cluster::world::World;
use crate::{Happening, Tally, Violation, ViolationKind};

/// A broker that has confirmed an object this shortly before the loss may rightly delete its copy after the loss
/// (docs/protocol/tiered-storage.md, "Local deletion"). No history has faults for long enough to extend a confirmation beyond this.
const CONFIRMATION_MS: u64 = 60_000;
/// The most objects that one fault destroys.
const MAX_RUN: u64 = 6;

/// A replica that had records of an object when the object was lost.
#[derive(Debug)]
struct Holder {
    id: usize,
    /// A loss of power or of the volume changes it, and may have destroyed the copy.
    boot_id: String,
    offsets: Range<Offset>,
    /// The broker's metadata was late, and the replica may have moved away before the upload. The new replica has then copied the
    /// records, so the broker may delete its directory without a check.
    may_have_left: bool,
}

#[derive(Debug)]
pub(super) struct LostObject {
    pub(super) key: TopicIdPartition,
    pub(super) name: ObjectName,
    content: Bytes,
    lost_at: u64,
    holders: Vec<Holder>,
}

#[derive(Debug, Default)]
pub(super) struct LostObjects {
    /// By their full keys.
    pub(super) objects: BTreeMap<String, LostObject>,
    /// The full keys under which an administrator has approved unproven objects.
    pub(super) approvals: BTreeSet<String>,
    /// When each broker last asked for the footer of each object, while that object was intact.
    pub(super) footer_reads: BTreeMap<(usize, String), u64>,
    /// The reads among these with which a broker has confirmed the object for a deletion.
    confirmations: BTreeMap<(usize, String), u64>,
}

impl LostObjects {
    /// The broker's word counts only if the store has seen it read the intact object.
    pub(super) fn note_confirmation(&mut self, id: usize, full_key: &str) {
        let read = (id, full_key.to_owned());
        if let Some(at) = self.footer_reads.get(&read) {
            self.confirmations.insert(read, *at);
        }
    }
}

impl World {
    /// Removes, truncates or corrupts one live object, or a run of them. It is often among the newest, which the replicas still have.
    pub(in crate::cluster) fn lose_objects(&mut self) {
        let (partitions, random) = (&self.oracle.tiered.partitions, &mut self.sim.random);
        let keys: Vec<_> = partitions
            .iter()
            .filter(|(_, partition)| !partition.live_objects().is_empty())
            .map(|(key, _)| *key)
            .collect();
        if keys.is_empty() {
            return;
        }
        let key = random.pick(&keys);
        let live = partitions[&key].live_objects();
        let spared = random.pick(&[0, 2, 8, live.len() as u64]).min(live.len() as u64 - 1);
        let end = live.len() - random.between(0, spared) as usize;
        let count = if random.per_mille(400) { 1 } else { random.between(2, MAX_RUN) as usize };
        let run: Vec<_> = live[end.saturating_sub(count)..end]
            .iter()
            .map(|(key, content)| ((*key).to_owned(), (*content).clone()))
            .collect();
        for (full_key, content) in run {
            let ParsedKey::Object(_, name) = parse_full_key(&full_key) else { continue };
            if self.tiered.bucket.object(&full_key).as_ref() != Some(&content) {
                continue;
            }
            match self.sim.random.between(0, 5) {
                0 => self.tiered.bucket.insert(&full_key, content.slice(..content.len() / 2)),
                1 => {
                    // This hits the first block, and leaves the footer intact.
                    let mut flipped = content.to_vec();
                    flipped[0] ^= 1;
                    self.tiered.bucket.insert(&full_key, flipped.into());
                }
                _ => drop(self.tiered.bucket.remove(&full_key)),
            }
            let holders = self.find_holders(key, &name);
            self.sim.trace(|| format!("store: {} is lost permanently; {holders:?}", describe_key(&full_key)));
            self.sim.tally.note(Happening::ObjectLost);
            self.oracle.tiered.lost.insert(full_key.clone());
            self.tiered
                .lost
                .objects
                .insert(full_key, LostObject { key, name, content, lost_at: self.sim.now, holders });
        }
    }

    fn find_holders(&self, key: TopicIdPartition, name: &ObjectName) -> Vec<Holder> {
        let holder = |id: usize| {
            let facts = self.tiered_facts(id, key)?;
            // The records before a range that a backfill has yet to copy may lack the markers of their transactions.
            let start = facts.reader.damage().iter().fold(facts.local_start.0, |start, one| start.max(one.offsets.end));
            let knows_object = (facts.state.generation, facts.state.tiered_end()) > (name.generation, name.base);
            let may_have_left = !knows_object && self.tiered.moved_away.contains(&(id, key));
            let offsets = start.max(name.base)..facts.last_stable_offset.min(name.end);
            let boot_id = self.machines[id].boot_id.clone();
            (!offsets.is_empty()).then_some(Holder { id, boot_id, offsets, may_have_left })
        };
        (0..self.machines.len()).filter_map(holder).collect()
    }

    /// A loss of power may have destroyed a copy. What the replica still has afterwards, it has to keep like any other copy.
    pub(super) fn note_restarted_holders(&mut self) {
        let mut objects = std::mem::take(&mut self.tiered.lost.objects);
        for lost in objects.values_mut() {
            for holder in lost.holders.iter_mut().filter(|one| self.machines[one.id].boot_id != one.boot_id) {
                let current = self.find_holders(lost.key, &lost.name);
                if let Some(current) = current.into_iter().find(|current| current.id == holder.id) {
                    *holder = current;
                }
            }
        }
        self.tiered.lost.objects = objects;
    }

    /// The live objects that are still lost. A late PUT can bring one back.
    fn live_losses(&self) -> impl Iterator<Item = (&String, &LostObject)> {
        self.tiered.lost.objects.iter().filter(|(full_key, lost)| {
            self.oracle.tiered.partitions[&lost.key].is_live(lost.name.id)
                && self.tiered.bucket.object(full_key).as_ref() != Some(&lost.content)
        })
    }

    pub(super) fn has_lost_objects(&self, key: TopicIdPartition) -> bool {
        self.live_losses().any(|(_, lost)| lost.key == key)
    }

    /// The end of the partition's last lost object that begins below `end`, or 0.
    pub(super) fn end_of_losses_below(&self, key: TopicIdPartition, end: Offset) -> Offset {
        let losses = self.live_losses().filter(|(_, lost)| lost.key == key && lost.name.base < end);
        losses.map(|(_, lost)| lost.name.end).max().unwrap_or(0)
    }

    /// Runs between the end of the faults and the checks of the recovery.
    pub(in crate::cluster) fn outlast_lost_objects(&mut self) {
        if self.tiered.lost.objects.is_empty() {
            return;
        }
        self.run_until_passed(|world, tally| {
            world.live_losses().try_for_each(|(full_key, lost)| {
                let checked = world.check_last_copies(lost, tally).and_then(|()| world.check_work_goes_on(lost));
                checked.map_err(|Violation { kind, reason }| {
                    Violation::new(kind, format!("{} is lost, and {reason}", describe_key(full_key)))
                })
            })
        });
        self.add_damaged_substitutes();
        let losses: Vec<_> = self.live_losses().map(|(_, lost)| (lost.key, lost.name)).collect();
        for (key, name) in losses {
            self.read_lost_object(key, &name);
        }
        let is_replaced = |lost: &LostObject| {
            let (partition, offsets) = (&self.oracle.tiered.partitions[&lost.key], lost.name.base..lost.name.end);
            // The offsets without records are read from the bucket too.
            !self.oracle.records.is_compacted(lost.key)
                && partition.records_without_substitute(&self.tiered.bucket, offsets).is_empty()
        };
        let (replaced, restored): (Vec<_>, Vec<_>) = self.live_losses().partition(|(_, lost)| is_replaced(lost));
        let replaced = replaced.len() as u64;
        let restored: Vec<_> = restored.into_iter().map(|(key, lost)| (key.clone(), lost.content.clone())).collect();
        self.sim.tally.add(Happening::ObjectStaysLost, replaced);
        for (full_key, content) in restored {
            self.sim.trace(|| format!("store: a person restores {}", describe_key(&full_key)));
            self.tiered.bucket.insert(&full_key, content);
        }
    }

    fn check_last_copies(&self, lost: &LostObject, tally: &mut Tally) -> Result<(), Violation> {
        let LostObject { key, ref holders, .. } = *lost;
        for Holder { id, boot_id, offsets, may_have_left } in holders {
            let missing =
                self.oracle.tiered.partitions[&key].records_without_substitute(&self.tiered.bucket, offsets.clone());
            let confirmed = self.confirmed_offsets(*id, lost);
            let is_due = |offset: &Offset| {
                !confirmed.iter().any(|range| range.contains(offset))
                    && !self.is_within_local_retention(*id, key, *offset)
            };
            let Some(offset) = missing.into_iter().find(is_due) else {
                tally.note(Happening::LastCopyChecked);
                continue;
            };
            // Another fault may have destroyed the copy, or the log may have diverged from the chain.
            let may_be_gone = (*may_have_left && !self.may_store(*id, key, offset))
                || self.machines[*id].boot_id != *boot_id
                || self.was_ever_damaged(*id, key)
                || self.is_beyond_budget(key);
            // A replica of a compacted topic may have other batches than the lost object, and then only keeps them.
            if !(may_be_gone || (self.oracle.records.is_compacted(key) && self.may_store(*id, key, offset))) {
                let reason = format!("broker {id} had offset {offset}, which it has neither kept nor uploaded again");
                return Err(Violation::new(ViolationKind::LastCopyDeleted, reason));
            }
            tally.note(Happening::LastCopyExcused);
        }
        Ok(())
    }

    /// The offsets of the committed objects that the broker has confirmed shortly before the loss, or later. These include the inputs
    /// of a lost merged object, which a broker checks until it learns of the merge.
    fn confirmed_offsets(&self, id: usize, lost: &LostObject) -> Vec<Range<Offset>> {
        let is_confirmed = |(full_key, name): &(&str, ObjectName)| {
            let read_at = self.tiered.lost.confirmations.get(&(id, (*full_key).to_owned()));
            name.generation == lost.name.generation && read_at.is_some_and(|at| lost.lost_at < at + CONFIRMATION_MS)
        };
        let objects = self.oracle.tiered.partitions[&lost.key].committed_objects();
        objects.filter(is_confirmed).map(|(_, name)| name.base..name.end).collect()
    }

    /// Whether the broker's replica has the offset, or its volume has the directory of a moved replica.
    fn may_store(&self, id: usize, key: TopicIdPartition, offset: Offset) -> bool {
        self.tiered_facts(id, key).is_some_and(|facts| (facts.local_start.0..facts.log_end).contains(&offset))
            || list_set_aside(&self.machines[id].disk, Path::new(DATA)).is_ok_and(|all| !all.is_empty())
    }

    /// Whether the broker's replica has the offset, and is not due to delete it. Clock steps make the ages of segments unreliable.
    fn is_within_local_retention(&self, id: usize, key: TopicIdPartition, offset: Offset) -> bool {
        let Some(facts) = self.tiered_facts(id, key) else { return false };
        let later = facts.reader.segment_spans().into_iter().filter(|segment| segment.base > offset);
        let later_bytes: u64 = later.map(|segment| segment.bytes).sum();
        let is_due = self.profile.tiered.is_some_and(
            |tiered| matches!(tiered.local_retention, LocalRetention::Bytes(limit) if later_bytes > limit),
        );
        // A follower that is out of sync may still have to discard its log.
        let is_settled = facts.log_end >= facts.state.tiered_end();
        // A segment is deleted only after all its records are uploaded.
        let is_uploaded = |segment: &SegmentSpan| offset < segment.end && segment.end <= facts.state.tiered_end();
        let is_blocked = self.has_lost_all_objects(key) && !facts.reader.segment_spans().iter().any(is_uploaded);
        (facts.local_start.0..facts.log_end).contains(&offset)
            && is_settled
            && (!is_due || is_blocked || self.is_copy_stopped(key))
    }

    /// Whether the store has lost each of several live objects. The leader may then block its uploads until a person acts.
    fn has_lost_all_objects(&self, key: TopicIdPartition) -> bool {
        let live = self.oracle.tiered.partitions[&key].live_objects();
        live.len() > 1 && live.iter().all(|(full_key, _)| self.tiered.bucket.object(full_key).is_none())
    }

    fn is_copy_stopped(&self, key: TopicIdPartition) -> bool {
        let topic = self.newest_image.topic_by_id(key.topic);
        let value = topic.and_then(|topic| topic.overrides.get(TieredProfile::COPY_DISABLE));
        value.is_some_and(|value| value == "true")
    }

    /// Only a replica that needs a lost head may wait for a person.
    fn check_work_goes_on(&self, lost: &LostObject) -> Result<(), Violation> {
        let (key, image) = (lost.key, &self.newest_image);
        let needs_head = |id| self.tiered_facts(id, key).is_some_and(|facts| facts.needs_head);
        if self.is_beyond_budget(key) || (0..self.machines.len()).any(needs_head) {
            return Ok(());
        }
        if image.partition(key).is_some_and(|partition| partition.is_reassigning()) {
            return Err(Violation::new(
                ViolationKind::ReplicaNotInSync,
                "its partition's move does not end".to_owned(),
            ));
        }
        let limit = image.topic_by_id(key.topic).and_then(|topic| topic.overrides.get(RETENTION)?.parse::<u64>().ok());
        // A list that is lost with a later object also describes this one.
        let is_newest = !self.live_losses().any(|(_, other)| other.key == key && other.name.end > lost.name.end);
        let later_bytes = self.oracle.tiered.partitions[&key].bytes_from(lost.name.end);
        if is_newest && limit.is_some_and(|limit| later_bytes >= limit) {
            let reason = format!("retention keeps it, although {later_bytes} bytes follow");
            return Err(Violation::new(ViolationKind::RetentionStuck, reason));
        }
        Ok(())
    }
}
