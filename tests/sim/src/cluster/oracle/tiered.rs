// SPDX-License-Identifier: Apache-2.0
//! Follows each tiered partition through the objects that brokers upload and the states that the controller commits.
//!
//! The checker decodes an object once, when it is sent, and learns its records once, when it is committed. It finds a chain
//! through the names of its objects, and so does not depend on the lists that the brokers use. `deletions` checks what leaves
//! the bucket and what remains in it.

mod deletions;
mod substitutes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_log::AbortedTransaction;
use odradek_model::{
    BucketState, LeaderEpoch, ObjectEntry, ObjectName, Offset, ProducerId, SnapshotName, TieredPhase, TopicIdPartition,
};
use odradek_objects::MemoryStore;
use odradek_records::{Batch, BatchHeader, Batches};

use self::substitutes::Substitutes;
use super::records::{Entry, entries};
use crate::cluster::record;
use crate::cluster::store::describe_object;
use crate::{Violation, ViolationKind};

/// An object that a broker has sent to the store.
#[derive(Debug)]
struct Object {
    /// The full key.
    key: String,
    content: Bytes,
    entry: ObjectEntry,
    batches: Bytes,
    aborted: Vec<AbortedTransaction>,
    /// The removal offset of the uploader's log.
    removal_offset: Offset,
    last_sent_at: u64,
    was_committed: bool,
    /// When it stopped being part of the committed chain.
    dropped_at: Option<u64>,
    is_deletion_sent: bool,
}

impl Object {
    /// The batches that end above `start`.
    fn batches_from(&self, start: Offset) -> impl Iterator<Item = Batch<'_>> {
        Batches::new(&self.batches).map_while(Result::ok).filter(move |batch| batch.header.next_offset() > start)
    }

    /// Whether consumers with `read_committed` get the records of a batch, according to the footer.
    fn is_visible(&self, header: &BatchHeader) -> bool {
        let is_aborted = self.aborted.iter().any(|aborted| {
            aborted.producer_id == header.producer_id
                && (aborted.first_offset..=aborted.last_offset).contains(&header.last_offset())
        });
        !is_aborted && !header.is_control()
    }

    fn violation(&self, kind: ViolationKind, problem: &str) -> Violation {
        Violation::new(kind, format!("the object {} {problem}", describe_object(&self.entry.name)))
    }
}

#[derive(Clone, Copy, Debug)]
struct TieredRecord {
    entry: Entry,
    /// Whether consumers with `read_committed` get the record, according to the footer of its object.
    is_visible: bool,
}

/// What the other checkers know when a partition gets a new state.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct CommitFacts<'a> {
    pub(in crate::cluster) bucket: &'a MemoryStore,
    pub(in crate::cluster) now: u64,
    /// The leader epoch in the previous image.
    pub(in crate::cluster) leader_epoch: LeaderEpoch,
    /// The highest log start that any replica may have, for any reason.
    pub(in crate::cluster) highest_start: Offset,
    /// Each offset from here on must have a record.
    pub(in crate::cluster) gapless_from: Offset,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct TieredPartition {
    /// The newest committed state. `None` if the partition was never tiered, or if its topic is deleted.
    pub(in crate::cluster) state: Option<BucketState>,
    /// The highest log start that DeleteRecords or a leader's retention has asked for.
    pub(in crate::cluster) requested_start: Offset,
    /// The highest log start that ordinary retention has given a replica.
    pub(in crate::cluster) expired_start: Offset,
    /// The highest tiered end at which the partition was switched off. Any replica may have left the earlier records to the bucket.
    pub(in crate::cluster) switched_end: Offset,
    /// Whether a leader has continued a chain below its removal offset, because it lacked the records for a new chain.
    pub(in crate::cluster) may_lack_tombstones: bool,
    /// Whether the partition has a backup now. [`Self::state`] does not follow a backup.
    pub(in crate::cluster) has_backup: bool,
    /// All objects that were ever sent, by their ids.
    objects: BTreeMap<u64, Object>,
    substitutes: Substitutes,
    /// The ids of the live objects, oldest first.
    chain: Vec<u64>,
    /// Their records from the log start on.
    records: BTreeMap<Offset, TieredRecord>,
    /// The last offset of each batch whose marker is not in the chain yet.
    open_transactions: BTreeMap<ProducerId, Vec<Offset>>,
    topic_deleted_at: u64,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Tiered {
    pub(in crate::cluster) partitions: BTreeMap<TopicIdPartition, TieredPartition>,
    /// The full keys of the objects that the store has lost.
    pub(in crate::cluster) lost: BTreeSet<String>,
    /// The full keys of all snapshots that were ever sent.
    pub(in crate::cluster) snapshots: BTreeMap<SnapshotName, String>,
}

impl Tiered {
    /// The log of a replica with these local records: the records in the bucket, and the local ones after them, all from `start`
    /// on. The log of a partition that was never tiered stays as it is.
    pub(in crate::cluster) fn whole_log(&self, key: TopicIdPartition, local: Vec<Entry>, start: Offset) -> Vec<Entry> {
        let Some(partition) = self.partitions.get(&key) else { return local };
        let Some(state) = partition.state else { return local };
        let local_from = start.max(state.tiered_end());
        partition.entries_from(start).chain(local.into_iter().filter(|entry| entry.offset >= local_from)).collect()
    }
}

// === impl TieredPartition: uploads and commits ===

impl TieredPartition {
    /// Checks that a broker sends a valid object, and that it never uses a key for other content.
    pub(in crate::cluster) fn put_sent(
        &mut self,
        (key, name): (TopicIdPartition, ObjectName),
        (full_key, content): (&str, &Bytes),
        removal_offset: Offset,
        now: u64,
    ) -> Result<(), Violation> {
        if let Some(known) = self.objects.get_mut(&name.id) {
            known.last_sent_at = now;
            if known.content != *content {
                return Err(known.violation(ViolationKind::InvalidObject, "is sent again with other content"));
            }
            return Ok(());
        }
        let (batches, footer) = odradek_tiering::decode_object(key, &name, content).map_err(|error| {
            Violation::new(ViolationKind::InvalidObject, format!("{}: {error}", describe_object(&name)))
        })?;
        let object = Object {
            key: full_key.to_owned(),
            content: content.clone(),
            entry: footer.entry,
            batches,
            aborted: footer.state.aborted,
            removal_offset,
            last_sent_at: now,
            was_committed: false,
            dropped_at: None,
            is_deletion_sent: false,
        };
        self.objects.insert(name.id, object);
        Ok(())
    }

    /// The tiered end at the moment of a switch that has led to `after`. One image may contain further commits before the
    /// switch, and then only an upper bound is known.
    pub(in crate::cluster) fn end_before_switch(&self, after: &BucketState) -> Offset {
        let Some(before) = self.state else { return 0 };
        let names = self.objects.values().map(|object| object.entry.name);
        let unseen = names.filter(|name| name.generation == before.generation && after.version > before.version + 1);
        unseen.map(|name| name.end).fold(before.tiered_end(), Offset::max)
    }

    /// Checks a new state, and returns the records that it adds.
    pub(in crate::cluster) fn commit(
        &mut self,
        after: &BucketState,
        facts: &CommitFacts<'_>,
    ) -> Result<Vec<Entry>, Violation> {
        self.check_change(after, facts.highest_start)?;
        let (chain, start) = (self.chain_of(after)?, after.log_start.0);
        let mut known_end = 0;
        if self.state.is_some_and(|before| before.generation != after.generation) {
            self.records.clear();
            self.open_transactions.clear();
        } else if let Some(head) = self.chain.last().map(|id| &self.objects[id])
            && head.entry.name.end > start
            && !chain.contains(&head.entry.name.id)
        {
            known_end = head.entry.name.end;
            let batches = |chain: &[u64]| -> Vec<&[u8]> {
                let all = chain.iter().flat_map(|id| self.objects[id].batches_from(start));
                all.take_while(|batch| batch.header.next_offset() <= known_end).map(|batch| batch.bytes).collect()
            };
            if batches(&chain) != batches(&self.chain) {
                let problem = "was committed, and is replaced by an object with other batches";
                return Err(head.violation(ViolationKind::TieredRecordsDiffer, problem));
            }
        }
        self.state = Some(*after);
        self.records = self.records.split_off(&start);
        let new: Vec<u64> = chain.iter().copied().filter(|id| !self.objects[id].was_committed).collect();
        self.replace_chain(chain, facts.now);
        // A later leader whose compaction has kept other records could continue such a head, and omit a tombstone.
        if let Some(head) = new.last().map(|id| &self.objects[id])
            && head.entry.name.end < head.removal_offset
        {
            let problem = format!("is the head, but its leader has removed tombstones below {}", head.removal_offset);
            return Err(head.violation(ViolationKind::HeadBelowRemovalOffset, &problem));
        }
        let mut added = Vec::new();
        for id in new {
            added.extend(self.add_object(id, start, known_end, facts)?);
        }
        Ok(added)
    }

    pub(in crate::cluster) fn topic_deleted(&mut self, now: u64) {
        (self.state, self.topic_deleted_at) = (None, now);
        self.records.clear();
        self.replace_chain(Vec::new(), now);
    }

    fn check_change(&self, after: &BucketState, highest_start: Offset) -> Result<(), Violation> {
        let mut allowed_start = highest_start;
        if let Some(before) = self.state {
            let position = |state: &BucketState| (state.generation, state.tiered_end());
            if after.version <= before.version
                || after.log_start < before.log_start
                || position(after) < position(&before)
            {
                let reason = format!("{} follows {}", describe_state(after), describe_state(&before));
                return Err(Violation::new(ViolationKind::TieredStateWentBack, reason));
            }
            // Only the first commit after a switch may take the log start from a local log.
            if before.phase == TieredPhase::Active && before.generation == after.generation {
                allowed_start = self.requested_start.max(before.log_start.0);
            } else if before.phase == TieredPhase::Stopping
                || (after.phase == TieredPhase::Backfilling && before.generation != after.generation)
            {
                allowed_start = allowed_start.max(self.switched_end);
            }
        }
        if after.log_start.0 > allowed_start {
            let reason = format!("only the records below {allowed_start} may be deleted: {}", describe_state(after));
            return Err(Violation::new(ViolationKind::LogStartRoseWithoutReason, reason));
        }
        Ok(())
    }

    /// The ids of the objects from a state's log start to its tiered end.
    fn chain_of(&self, state: &BucketState) -> Result<Vec<u64>, Violation> {
        let Some(objects) = state.objects else { return Ok(Vec::new()) };
        let (mut chain, mut id, mut end) = (Vec::new(), objects.head.name.id, objects.head.name.end);
        while end > state.log_start.0 {
            let name = self.objects.get(&id).map(|object| object.entry.name);
            let Some(name) = name.filter(|name| (name.generation, name.end) == (state.generation, end)) else {
                let reason = format!("no broker has sent the object that ends at {end}: {}", describe_state(state));
                return Err(Violation::new(ViolationKind::LiveObjectMissing, reason));
            };
            chain.push(id);
            (id, end) = (name.previous, name.base);
        }
        chain.reverse();
        Ok(chain)
    }

    fn replace_chain(&mut self, chain: Vec<u64>, now: u64) {
        for id in self.chain.iter().filter(|id| !chain.contains(id)) {
            self.objects.get_mut(id).expect("a chain contains only known objects").dropped_at = Some(now);
        }
        self.chain = chain;
    }

    /// Checks an object that has just been committed, and returns its records from `start` on. The records below `known_end`
    /// come from objects that a merge has replaced, and must keep their outcomes.
    fn add_object(
        &mut self,
        id: u64,
        start: Offset,
        known_end: Offset,
        facts: &CommitFacts<'_>,
    ) -> Result<Vec<Entry>, Violation> {
        self.objects.get_mut(&id).expect("a chain contains only known objects").was_committed = true;
        let object = &self.objects[&id];
        let name = object.entry.name;
        if name.leader_epoch < facts.leader_epoch {
            let problem = format!("is committed in leader epoch {}", facts.leader_epoch);
            return Err(object.violation(ViolationKind::FormerLeaderCommitted, &problem));
        }
        if object.is_deletion_sent || facts.bucket.object(&object.key).is_none() {
            return Err(object.violation(ViolationKind::LiveObjectMissing, "is committed, but not in the bucket"));
        }
        for batch in object.batches_from(start).take_while(|batch| batch.header.next_offset() <= known_end) {
            let mut known = self.records.range(batch.header.base_offset..batch.header.next_offset());
            if let Some((offset, _)) = known.find(|(_, record)| record.is_visible != object.is_visible(&batch.header)) {
                let problem = format!("gives offset {offset} another outcome than the object that it replaces");
                return Err(object.violation(ViolationKind::TieredOutcomeDiffers, &problem));
            }
        }
        let (from, mut added) = (start.max(name.base).max(known_end), Vec::new());
        for batch in object.batches_from(from) {
            let (header, found) = (batch.header, entries(batch.bytes));
            if header.is_control() {
                let is_commit = found.iter().any(|marker| record::is_commit_marker(marker.value));
                let ended = self.open_transactions.remove(&header.producer_id).unwrap_or_default();
                let mut ended = ended.iter().filter_map(|offset| self.records.get(offset));
                if let Some(wrong) = ended.find(|earlier| earlier.is_visible != is_commit) {
                    let (marker, offset) = (header.base_offset, wrong.entry.offset);
                    let outcome = if is_commit { "commits" } else { "aborts" };
                    let problem = format!("{outcome} at {marker}, but the footer for {offset} says the opposite");
                    return Err(object.violation(ViolationKind::TieredOutcomeDiffers, &problem));
                }
            } else if header.is_transactional() {
                self.open_transactions.entry(header.producer_id).or_default().push(header.last_offset());
            }
            let is_visible = object.is_visible(&header);
            for entry in found.into_iter().filter(|entry| entry.offset >= from) {
                self.records.insert(entry.offset, TieredRecord { entry, is_visible });
                added.push(entry);
            }
        }
        match (from.max(facts.gapless_from)..name.end).find(|offset| !self.records.contains_key(offset)) {
            Some(offset) => {
                Err(object.violation(ViolationKind::CommittedRecordLost, &format!("lacks offset {offset}")))
            }
            None => Ok(added),
        }
    }
}

// === impl TieredPartition: the records in the bucket ===

impl TieredPartition {
    /// The full keys and the contents of the live objects.
    pub(in crate::cluster) fn live_objects(&self) -> Vec<(&str, &Bytes)> {
        self.chain.iter().map(|id| &self.objects[id]).map(|object| (object.key.as_str(), &object.content)).collect()
    }

    pub(in crate::cluster) fn is_live(&self, object_id: u64) -> bool {
        self.chain.contains(&object_id)
    }

    /// The live batches. The first one may begin below the log start.
    pub(in crate::cluster) fn batches(&self) -> impl Iterator<Item = Batch<'_>> {
        let start = self.state.map_or(0, |state| state.log_start.0);
        self.chain.iter().flat_map(move |id| self.objects[id].batches_from(start))
    }

    pub(in crate::cluster) fn entries_from(&self, start: Offset) -> impl Iterator<Item = Entry> {
        self.records.range(start..).map(|(_, record)| record.entry)
    }

    /// The offsets and numbers of the records that consumers with `read_committed` get.
    pub(in crate::cluster) fn visible_records(&self) -> impl Iterator<Item = (Offset, u64)> {
        self.records.values().filter(|record| record.is_visible).map(|record| (record.entry.offset, record.entry.value))
    }

    /// Whether a live batch belongs to a transaction whose marker comes after the tiered end.
    pub(in crate::cluster) fn ends_inside_transaction(&self) -> bool {
        self.open_transactions.values().flatten().any(|offset| self.records.contains_key(offset))
    }

    /// Checks that these records equal the uploaded ones at the same offsets. `visible` lists the offsets that a consumer with
    /// `read_committed` has got of them.
    pub(in crate::cluster) fn check_records(
        &self,
        found: &[Entry],
        visible: Option<&BTreeSet<Offset>>,
    ) -> Result<(), Violation> {
        for entry in found {
            let Some(uploaded) = self.records.get(&entry.offset) else { continue };
            if uploaded.entry != *entry {
                let reason = format!("has {entry:?}, but the bucket has {:?}", uploaded.entry);
                return Err(Violation::new(ViolationKind::TieredRecordsDiffer, reason));
            }
            if visible.is_some_and(|visible| visible.contains(&entry.offset) != uploaded.is_visible) {
                let reason = format!("gives a transaction another outcome than the footer of {uploaded:?}");
                return Err(Violation::new(ViolationKind::TieredOutcomeDiffers, reason));
            }
        }
        Ok(())
    }
}

pub(in crate::cluster) fn describe_state(state: &BucketState) -> String {
    let BucketState { phase, generation, version, log_start, objects } = *state;
    let head = objects.map_or_else(|| "none".to_owned(), |objects| describe_object(&objects.head.name));
    format!("version {version}, {phase:?} in generation {generation}, log start {}, head {head}", log_start.0)
}
