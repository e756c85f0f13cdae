// SPDX-License-Identifier: Apache-2.0
//! Checks the substitutes that replicas upload for unreadable objects, and tells which records are readable in spite of losses.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use odradek_model::{ObjectName, Offset, TopicIdPartition};
use odradek_objects::MemoryStore;
use odradek_records::Batches;
use odradek_tiering::keys::object_key;
use odradek_tiering::{ObjectBuilder, ObjectList};

use super::TieredPartition;
use crate::cluster::oracle::entries;
use crate::cluster::store::describe_object;
use crate::{Violation, ViolationKind};

/// A substitute that a broker has sent to the store.
#[derive(Debug)]
pub(super) struct Substitute {
    name: ObjectName,
    content: Bytes,
    pub(super) sent_at: u64,
}

/// By their full keys.
pub(super) type Substitutes = BTreeMap<String, Substitute>;

impl TieredPartition {
    /// Checks that a substitute has the committed records of its offsets, with the same outcomes of transactions. Unless the
    /// partition `is_compacted`, it must have all of them and no others.
    pub(in crate::cluster) fn substitute_sent(
        &mut self,
        (key, name): (TopicIdPartition, ObjectName),
        (full_key, content): (&str, &Bytes),
        is_compacted: bool,
        now: u64,
    ) -> Result<(), Violation> {
        let violation = |kind, problem: String| {
            Violation::new(kind, format!("the substitute {} {problem}", describe_object(&name)))
        };
        let sent = Substitute { name, content: content.clone(), sent_at: now };
        if self.substitutes.insert(full_key.to_owned(), sent).is_some_and(|earlier| earlier.content != *content) {
            return Err(violation(ViolationKind::InvalidObject, "is sent again with other content".to_owned()));
        }
        let (batches, footer) = odradek_tiering::decode_object(key, &name, content)
            .map_err(|error| violation(ViolationKind::InvalidObject, error.to_string()))?;
        let Some(state) = self.state.filter(|state| state.generation == name.generation) else { return Ok(()) };
        let (from, mut count) = (name.base.max(state.log_start.0).min(name.end), 0);
        for batch in Batches::new(&batches).map_while(Result::ok) {
            let header = batch.header;
            let is_aborted = footer.state.aborted.iter().any(|aborted| {
                aborted.producer_id == header.producer_id
                    && (aborted.first_offset..=aborted.last_offset).contains(&header.last_offset())
            });
            for entry in entries(batch.bytes).into_iter().filter(|entry| entry.offset >= from) {
                count += 1;
                match self.records.get(&entry.offset) {
                    None if is_compacted => {}
                    Some(record) if record.entry == entry => {
                        if record.is_visible == (is_aborted || header.is_control()) {
                            let problem = format!("gives {entry:?} another outcome than the chain");
                            return Err(violation(ViolationKind::TieredOutcomeDiffers, problem));
                        }
                    }
                    other => {
                        let problem = format!("has {entry:?}, but the chain has {other:?}");
                        return Err(violation(ViolationKind::TieredRecordsDiffer, problem));
                    }
                }
            }
        }
        if !is_compacted && count != self.records.range(from..name.end).count() {
            return Err(violation(ViolationKind::CommittedRecordLost, "lacks records of the chain".to_owned()));
        }
        Ok(())
    }

    /// The substitutes of the chain's generation that are intact in the bucket, with their full keys.
    fn intact_substitutes<'a>(&'a self, bucket: &'a MemoryStore) -> impl Iterator<Item = (&'a String, &'a Substitute)> {
        self.substitutes.iter().filter(|(full_key, substitute)| {
            self.state.is_some_and(|state| state.generation == substitute.name.generation)
                && bucket.object(full_key).as_ref() == Some(&substitute.content)
        })
    }

    /// The offsets of the chain's records within this range.
    pub(in crate::cluster) fn record_offsets(&self, offsets: Range<Offset>) -> impl Iterator<Item = Offset> {
        self.records.range(offsets.start..).map(|(offset, _)| *offset).take_while(move |offset| *offset < offsets.end)
    }

    /// The offsets of the chain's records within this range that no intact substitute contains.
    pub(in crate::cluster) fn records_without_substitute(
        &self,
        bucket: &MemoryStore,
        offsets: Range<Offset>,
    ) -> Vec<Offset> {
        let covered: Vec<_> = self.intact_substitutes(bucket).map(|(_, one)| one.name.base..one.name.end).collect();
        self.record_offsets(offsets).filter(|offset| !covered.iter().any(|range| range.contains(offset))).collect()
    }

    /// The full keys and the names of all objects that were ever in a chain, including the inputs of merges.
    pub(in crate::cluster) fn committed_objects(&self) -> impl Iterator<Item = (&str, ObjectName)> {
        self.objects
            .values()
            .filter(|object| object.was_committed)
            .map(|object| (object.key.as_str(), object.entry.name))
    }

    /// Whether the bucket has an intact input of this merged object that contains the offset.
    pub(in crate::cluster) fn has_input_at(&self, bucket: &MemoryStore, merged: &ObjectName, offset: Offset) -> bool {
        self.objects.values().any(|input| {
            let name = input.entry.name;
            input.was_committed
                && !input.is_deletion_sent
                && name.generation == merged.generation
                && name.end < merged.end
                && (name.base..name.end).contains(&offset)
                && bucket.object(&input.key).as_ref() == Some(&input.content)
        })
    }

    /// For each intact substitute, a newer one whose first block is corrupt, with its full key. It is listed first.
    pub(in crate::cluster) fn damaged_twins(
        &self,
        key: TopicIdPartition,
        bucket: &MemoryStore,
    ) -> Vec<(String, Bytes)> {
        let twin = |(full_key, Substitute { name, content, .. }): (&String, &Substitute)| {
            let (batches, footer) = odradek_tiering::decode_object(key, name, content).ok()?;
            let (twin, mut builder) = (ObjectName { id: name.id >> 32 << 32, ..*name }, ObjectBuilder::new(1, 0));
            builder.push(&batches).ok()?;
            let created_ms = footer.entry.created_ms + 1;
            let mut object = builder.finish(key, twin, &ObjectList::new(2), footer.state, created_ms).ok()?.0.to_vec();
            object[0] ^= 1;
            Some((full_key.replace(&object_key(key, name), &object_key(key, &twin)), object.into()))
        };
        self.intact_substitutes(bucket).filter_map(twin).collect()
    }

    /// The size of the live objects' batches from `offset` on, which is the end of an object.
    pub(in crate::cluster) fn bytes_from(&self, offset: Offset) -> u64 {
        let live = self.chain.iter().map(|id| self.objects[id].entry);
        live.filter(|entry| entry.name.base >= offset).map(|entry| entry.record_bytes).sum()
    }
}
