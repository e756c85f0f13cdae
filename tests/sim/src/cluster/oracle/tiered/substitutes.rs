// SPDX-License-Identifier: Apache-2.0
//! Checks the substitutes that replicas upload for unreadable objects, and tells which records are readable in spite of losses.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use odradek_model::{ObjectName, Offset, TopicIdPartition};
use odradek_objects::MemoryStore;
use odradek_records::Batches;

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

    /// The offsets among `offsets` that have a live record, but no substitute in the bucket.
    pub(in crate::cluster) fn records_without_substitute(
        &self,
        bucket: &MemoryStore,
        offsets: Range<Offset>,
    ) -> Vec<Offset> {
        let stored = self.substitutes.iter().filter(|(full_key, substitute)| {
            self.state.is_some_and(|state| state.generation == substitute.name.generation)
                && bucket.object(full_key).is_some()
        });
        let covered: Vec<_> = stored.map(|(_, substitute)| substitute.name.base..substitute.name.end).collect();
        let records = self.records.range(offsets.start..).map(|(offset, _)| *offset);
        records
            .take_while(|offset| *offset < offsets.end)
            .filter(|offset| !covered.iter().any(|range| range.contains(offset)))
            .collect()
    }

    /// The size of the live objects' batches from `offset` on, which is the end of an object.
    pub(in crate::cluster) fn bytes_from(&self, offset: Offset) -> u64 {
        let live = self.chain.iter().map(|id| self.objects[id].entry);
        live.filter(|entry| entry.name.base >= offset).map(|entry| entry.record_bytes).sum()
    }
}
