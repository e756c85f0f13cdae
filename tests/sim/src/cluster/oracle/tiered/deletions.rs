// SPDX-License-Identifier: Apache-2.0
//! Checks that the bucket manager deletes nothing that is needed, and everything else in the end.
//!
//! A deletion is judged when it is sent, since the store may apply it whatever the response. An *orphan* is an object that was
//! never committed.

use odradek_metadata::Image;
use odradek_model::{BucketState, ObjectName, TopicIdPartition};
use odradek_objects::MemoryStore;
use odradek_tiering::bucket_manager::decode_snapshot;
use odradek_tiering::keys::ParsedKey;

use super::{Object, Tiered, TieredPartition};
use crate::cluster::profile::TieredProfile;
use crate::cluster::store::{describe_key, parse_full_key};
use crate::{Happening, Tally, Violation, ViolationKind};

/// The snapshots that remain after a round of the bucket manager: the one that it has judged by, the ones that were uploaded
/// during the delay of deletions, and a margin.
const MAX_SNAPSHOTS: usize = 5;

fn violation(kind: ViolationKind, full_key: &str, problem: &str) -> Violation {
    Violation::new(kind, format!("{} {problem}", describe_key(full_key)))
}

fn is_expired(state: &BucketState, name: &ObjectName) -> bool {
    name.generation < state.generation || name.end <= state.log_start.0
}

/// Whether each batch of the orphan above the log start is also in one of the other objects.
fn is_duplicate<'a>(orphan: &Object, state: &BucketState, others: impl Iterator<Item = &'a Object>) -> bool {
    let ObjectName { base, end, .. } = orphan.entry.name;
    let overlapping = others.filter(|other| other.entry.name.base < end && base < other.entry.name.end);
    let copies: Vec<&[u8]> = overlapping.flat_map(|other| other.batches_from(base)).map(|batch| batch.bytes).collect();
    orphan.batches_from(state.log_start.0).all(|batch| copies.contains(&batch.bytes))
}

impl Tiered {
    /// The full keys of the newest snapshot in the bucket, and of all objects that a restore from that snapshot needs.
    fn needed_for_restore(&self, bucket: &MemoryStore) -> Result<Vec<&str>, Violation> {
        let newest = self.snapshots.values().rev().find_map(|key| Some((key, bucket.object(key)?)));
        let Some((snapshot, content)) = newest else { return Ok(Vec::new()) };
        let image =
            decode_snapshot(&content).map_err(|error| violation(ViolationKind::InvalidObject, snapshot, &error))?;
        let mut needed = vec![snapshot.as_str()];
        for (key, partition) in &self.partitions {
            if let Some(state) = image.bucket_state(*key) {
                needed.extend(partition.chain_of(state)?.into_iter().map(|id| partition.objects[&id].key.as_str()));
            }
        }
        Ok(needed)
    }

    pub(in crate::cluster) fn delete_sent(
        &mut self,
        full_keys: &[String],
        bucket: &MemoryStore,
        now: u64,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        for full_key in full_keys {
            match parse_full_key(full_key) {
                ParsedKey::Object(key, name) => {
                    let checked = self.partitions.entry(key).or_default().delete_sent(&name, now);
                    tally.note(checked.map_err(|(kind, problem)| violation(kind, full_key, problem))?);
                }
                ParsedKey::Substitute(key, name) => {
                    let partition = self.partitions.entry(key).or_default();
                    if !partition.has_backup && partition.state.is_some_and(|state| !is_expired(&state, &name)) {
                        return Err(violation(ViolationKind::LiveObjectDeleted, full_key, "has not expired"));
                    }
                }
                ParsedKey::Snapshot(_) => tally.note(Happening::SnapshotRemoved),
                ParsedKey::Probe | ParsedKey::Unknown => {
                    return Err(violation(
                        ViolationKind::LiveObjectDeleted,
                        full_key,
                        "is not for the bucket manager to delete",
                    ));
                }
            }
        }
        let needed = self.needed_for_restore(bucket)?;
        match full_keys.iter().find(|full_key| needed.contains(&full_key.as_str())) {
            Some(full_key) => {
                Err(violation(ViolationKind::SnapshotIncomplete, full_key, "is deleted, but a restore needs it"))
            }
            None => Ok(()),
        }
    }

    /// Checks that the bucket contains exactly the chains, the latest snapshots and the probes. The partitions for which
    /// `may_differ` holds may also keep orphans with other records than their chains.
    pub(in crate::cluster) fn check_bucket(
        &self,
        bucket: &MemoryStore,
        (image, profile): (&Image, &TieredProfile),
        may_differ: impl Fn(TopicIdPartition) -> bool,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let (stored, mut snapshots) = (bucket.objects(), 0);
        for full_key in stored.keys() {
            let leaked = || violation(ViolationKind::ObjectLeaked, full_key, "is not needed, but stays in the bucket");
            match parse_full_key(full_key) {
                ParsedKey::Object(key, name) if self.partitions[&key].chain.contains(&name.id) => {}
                // Without the lost objects and their lists, the bucket manager cannot compare an orphan with the chain. Nor can it
                // compare an input that was damaged after its merge had read it.
                ParsedKey::Object(key, name)
                    if self.partitions[&key].state.is_some_and(|state| !is_expired(&state, &name))
                        && (self.partitions[&key].live_objects().iter().any(|(live, content)| {
                            self.lost.contains(*live) && stored.get(*live) != Some(*content)
                        }) || (self.lost.contains(full_key)
                            && stored[full_key] != self.partitions[&key].objects[&name.id].content)) =>
                {
                    tally.note(Happening::OrphanKept);
                }
                ParsedKey::Substitute(key, name) => {
                    let partition = &self.partitions[&key];
                    // No broker has sent an administrator's approval, or a damaged twin.
                    let may_be_late = partition.substitutes.get(full_key).is_none_or(|substitute| {
                        substitute.sent_at + profile.longest_write_ms() >= partition.topic_deleted_at
                    });
                    let is_forgotten = may_be_late && !image.is_deleted_tiered_topic(key.topic);
                    if !partition.state.map_or(is_forgotten, |state| !is_expired(&state, &name)) {
                        return Err(leaked());
                    }
                }
                ParsedKey::Object(key, name) => {
                    let reason = self.partitions[&key].reason_to_keep((key, &name), (image, profile), may_differ(key));
                    tally.note(reason.ok_or_else(leaked)?);
                }
                ParsedKey::Snapshot(_) if snapshots < MAX_SNAPSHOTS => snapshots += 1,
                ParsedKey::Snapshot(_) | ParsedKey::Unknown => return Err(leaked()),
                ParsedKey::Probe => {}
            }
        }
        for (full_key, content) in self.partitions.values().flat_map(TieredPartition::live_objects) {
            if stored.get(full_key) != Some(content) && !self.lost.contains(full_key) {
                return Err(violation(ViolationKind::LiveObjectMissing, full_key, "is missing or has changed"));
            }
            tally.note(Happening::LiveObjectAtEnd);
        }
        if snapshots == 0 && image.uses_tiering() {
            return Err(Violation::new(ViolationKind::SnapshotIncomplete, "the bucket has no snapshot".to_owned()));
        }
        let is_missing = |full_key: &&str| !stored.contains_key(*full_key) && !self.lost.contains(*full_key);
        match self.needed_for_restore(bucket)?.into_iter().find(is_missing) {
            Some(full_key) => {
                Err(violation(ViolationKind::SnapshotIncomplete, full_key, "is missing, but a restore needs it"))
            }
            None => Ok(()),
        }
    }
}

impl TieredPartition {
    /// The full keys and the names of the objects that contain records and were never committed.
    pub(in crate::cluster) fn uncommitted_objects(&self) -> impl Iterator<Item = (&str, ObjectName)> {
        let objects = self.objects.values().filter(|object| !object.was_committed && object.entry.record_bytes > 0);
        objects.map(|object| (object.key.as_str(), object.entry.name))
    }

    /// Returns why the object may be deleted.
    fn delete_sent(&mut self, name: &ObjectName, now: u64) -> Result<Happening, (ViolationKind, &'static str)> {
        let Some(object) = self.objects.get_mut(&name.id) else {
            return Err((ViolationKind::InvalidObject, "is deleted, but no broker has sent it"));
        };
        object.is_deletion_sent = true;
        if self.chain.contains(&name.id) {
            return Err((ViolationKind::LiveObjectDeleted, "is deleted, but belongs to the committed chain"));
        }
        if object.dropped_at.is_some_and(|dropped_at| now < dropped_at + TieredProfile::DELETE_DELAY_MS) {
            return Err((ViolationKind::ObjectDeletedEarly, "is deleted before its readers have had time to finish"));
        }
        let duplicate = if object.was_committed { Happening::MergedInputRemoved } else { Happening::OrphanRemoved };
        // An object that a merge has replaced must not count as its own copy.
        let committed = self.objects.values().filter(|other| other.was_committed && other.entry.name != *name);
        match &self.state {
            // The logs contain the records of a backup, so it is enough that no restore needs the object.
            _ if self.has_backup => Ok(Happening::BackupObjectRemoved),
            None => Ok(Happening::ObjectOfDeletedTopicRemoved),
            Some(state) if is_expired(state, name) => Ok(Happening::ExpiredObjectRemoved),
            Some(state) if is_duplicate(&self.objects[&name.id], state, committed) => Ok(duplicate),
            Some(_) => {
                Err((ViolationKind::UnprovenOrphanDeleted, "is deleted, but contains batches that the chain lacks"))
            }
        }
    }

    /// Why an object outside the chain may remain in the bucket, if there is a reason.
    fn reason_to_keep(
        &self,
        (key, name): (TopicIdPartition, &ObjectName),
        (image, profile): (&Image, &TieredProfile),
        may_differ: bool,
    ) -> Option<Happening> {
        let object = &self.objects[&name.id];
        let Some(state) = &self.state else {
            // A real cluster remembers a deleted topic for a day. Here it does so for less time than a write can take.
            let may_be_late = object.last_sent_at + profile.longest_write_ms() >= self.topic_deleted_at;
            return (may_be_late && !image.is_deleted_tiered_topic(key.topic)).then_some(Happening::LateObjectKept);
        };
        let may_be_committed = name.end > state.tiered_end()
            || (name.generation > state.generation && name.leader_epoch == image.partition(key)?.leader_epoch);
        let is_dead = is_expired(state, name)
            || (!may_be_committed && is_duplicate(object, state, self.chain.iter().map(|id| &self.objects[id])));
        // The bucket manager has to keep the only copy of records. The gap itself was checked at its commit.
        let mut live = self.chain.iter().map(|id| self.objects[id].entry);
        let is_behind_gap =
            live.any(|gap| gap.record_bytes == 0 && gap.name.base < name.end && name.base < gap.name.end);
        ((may_differ || is_behind_gap) && !is_dead).then_some(Happening::OrphanKept)
    }
}
