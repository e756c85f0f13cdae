// SPDX-License-Identifier: Apache-2.0
//! Reads what a cut contains from the uploaded objects, without the code of a restore.
//!
//! A transaction counts as committed only if its commit marker lies below the cut's end. The checker decodes the few fields that it
//! needs of the coordinators' records by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use odradek_metadata::Image;
use odradek_model::{
    BucketState, OFFSETS_TOPIC, ObjectName, Offset, SHARE_STATE_TOPIC, Timestamp, TopicId, TopicIdPartition,
};
use odradek_records::{Batch, Batches};
use odradek_tiering::bucket_manager::Cut;
use uuid::Uuid;

use super::is_protected;
use super::partition::LogContent;
use crate::cluster::oracle::entries;
use crate::cluster::record::{is_commit_marker, letters};
use crate::cluster::workload::queue::{DEAD_LETTERS, JOBS};
use crate::{Violation, ViolationKind};

/// The names and the batches of all objects that were ever sent, by their partitions and ids.
pub(super) type Objects = BTreeMap<(TopicIdPartition, u64), (ObjectName, Bytes)>;

/// A partition of producers in a cut.
#[derive(Debug)]
pub(in crate::cluster) struct CutLog {
    pub(super) state: BucketState,
    pub(super) end: Offset,
    /// False if the cut promises nothing about the partition.
    pub(in crate::cluster) is_protected: bool,
    pub(super) content: LogContent,
}

impl CutLog {
    /// Checks that a restored log ends with the cut, and agrees with it about each record and its outcome.
    pub(in crate::cluster) fn check_restored(&self, end: Offset, log: &LogContent) -> Result<(), Violation> {
        if end != self.end {
            let reason = format!("is restored up to {end}, but its cut ends at {}", self.end);
            return Err(Violation::new(ViolationKind::WrongMomentRestored, reason));
        }
        for (offset, number) in log.all.range(..end) {
            let (kind, problem) = match (self.content.visible.contains_key(offset), log.visible.contains_key(offset)) {
                _ if self.content.all.get(offset) != Some(number) => {
                    (ViolationKind::RestoredRecordsDiffer, "the cut lacks that record")
                }
                (false, true) => (ViolationKind::UncommittedRecordRead, "the cut has no commit marker for it"),
                (true, false) => (ViolationKind::TransactionIncomplete, "hides it, although the cut commits it"),
                _ => continue,
            };
            return Err(Violation::new(kind, format!("has {number:x} at {offset}, but {problem}")));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(in crate::cluster) struct CutContent {
    pub(in crate::cluster) time_ms: Timestamp,
    pub(super) image: Arc<Image>,
    pub(in crate::cluster) logs: BTreeMap<TopicIdPartition, CutLog>,
    /// The topics that the cut reports as incomplete.
    pub(in crate::cluster) incomplete: BTreeSet<TopicId>,
    /// The committed offsets by group and partition.
    pub(super) offsets: BTreeMap<(String, TopicIdPartition), Offset>,
    /// For each partition of the queue, the offset below which all jobs are finished.
    pub(super) queue_starts: BTreeMap<TopicIdPartition, Offset>,
    /// The partitions and offsets of the jobs that have a dead letter.
    pub(super) dead_jobs: BTreeSet<(i32, Offset)>,
    /// The partitions and ids of the objects in its chains.
    pub(super) objects: BTreeSet<(TopicIdPartition, u64)>,
}

impl CutContent {
    pub(super) fn read(cut: &Cut, objects: &Objects) -> Self {
        let mut content = Self {
            time_ms: cut.time_ms,
            image: Arc::clone(&cut.image),
            logs: BTreeMap::new(),
            incomplete: cut.incomplete.clone(),
            offsets: BTreeMap::new(),
            queue_starts: BTreeMap::new(),
            dead_jobs: BTreeSet::new(),
            objects: BTreeSet::new(),
        };
        for topic in cut.image.topics() {
            for (key, state) in topic.bucket_states() {
                let end = cut.ends.get(&key).map_or(state.tiered_end(), |cut| cut.end);
                let batches = content.read_chain(key, state, end, objects);
                let committed = batches.iter().filter(|(_, is_visible)| *is_visible).map(|(batch, _)| batch);
                match topic.name.as_str() {
                    OFFSETS_TOPIC => committed.for_each(|batch| read_pairs(batch, |k, v| content.note_offset(k, v))),
                    SHARE_STATE_TOPIC => committed.for_each(|batch| read_pairs(batch, |k, v| content.note_start(k, v))),
                    DEAD_LETTERS => content.dead_jobs.extend(committed.flat_map(|batch| dead_jobs(batch.bytes))),
                    _ => {
                        let (state, is_protected) =
                            (**state, is_protected(topic, state) && !cut.incomplete.contains(&topic.id));
                        let log = CutLog { state, end, is_protected, content: read_log(&batches, state.log_start.0) };
                        content.logs.insert(key, log);
                    }
                }
            }
        }
        content
    }

    /// The batches of a chain below `end`, and for each one whether consumers with `read_committed` get it.
    fn read_chain<'a>(
        &mut self,
        key: TopicIdPartition,
        state: &BucketState,
        end: Offset,
        objects: &'a Objects,
    ) -> Vec<(Batch<'a>, bool)> {
        let (mut newest_first, mut next_markers) = (Vec::new(), BTreeMap::new());
        let mut next = state.objects.map(|objects| objects.head.name.id);
        while let Some((name, bytes)) = next.and_then(|id| objects.get(&(key, id))) {
            self.objects.insert((key, name.id));
            let (start, mut batches) = (name.base.max(state.log_start.0), Vec::new());
            batches.extend(Batches::new(bytes).map_while(Result::ok));
            batches.retain(|batch: &Batch<'_>| (start + 1..=end).contains(&batch.header.next_offset()));
            for batch in batches.into_iter().rev() {
                let (header, producer) = (batch.header, batch.header.producer_id);
                if header.is_control() {
                    next_markers.insert(producer, entries(batch.bytes).iter().any(|one| is_commit_marker(one.value)));
                }
                let is_committed = !header.is_transactional() || next_markers.get(&producer) == Some(&true);
                newest_first.push((batch, is_committed && !header.is_control()));
            }
            next = (name.base > state.log_start.0).then_some(name.previous);
        }
        newest_first.reverse();
        newest_first
    }

    /// Reads Kafka's `OffsetCommitKey` and `OffsetCommitValue`, and ignores the other records of groups.
    fn note_offset(&mut self, mut key: &[u8], value: Option<&[u8]>) {
        if key.get_i16() != 1 {
            return;
        }
        let (group, topic, partition) = (read_text(&mut key), read_text(&mut key), key.get_i32());
        if let Some(topic) = self.image.topic(&topic) {
            let offset = value.map_or(-1, |value| (&value[2..]).get_i64());
            self.offsets.insert((group, TopicIdPartition { topic: topic.id, partition }), offset);
        }
    }

    /// Reads the start offset from Kafka's `ShareSnapshotValue` or `ShareUpdateValue`.
    fn note_start(&mut self, mut key: &[u8], value: Option<&[u8]>) {
        let (is_snapshot, _group) = (key.get_i16() == 0, read_text(&mut key));
        let key = TopicIdPartition { topic: TopicId(Uuid::from_u128(key.get_u128())), partition: key.get_i32() };
        if let Some(value) = value {
            self.queue_starts.insert(key, (&value[if is_snapshot { 14 } else { 10 }..]).get_i64());
        }
    }

    pub(super) fn first_partition(&self, topic: &str) -> Option<TopicIdPartition> {
        self.image.topic(topic).map(|topic| TopicIdPartition { topic: topic.id, partition: 0 })
    }

    /// The committed offset of a group, or -1.
    pub(in crate::cluster) fn offset(&self, group: &str, key: TopicIdPartition) -> Offset {
        self.offsets.get(&(group.to_owned(), key)).copied().unwrap_or(-1)
    }
}

/// The partitions and offsets of the jobs to which these dead letters refer.
pub(super) fn dead_jobs(batches: &[u8]) -> Vec<(i32, Offset)> {
    let of_jobs = letters(batches).into_iter().filter(|letter| letter.topic == JOBS);
    of_jobs.map(|letter| (letter.partition, letter.offset)).collect()
}

fn read_log(batches: &[(Batch<'_>, bool)], start: Offset) -> LogContent {
    let mut log = LogContent::default();
    for (batch, is_visible) in batches {
        for entry in entries(batch.bytes).into_iter().filter(|entry| entry.offset >= start) {
            log.all.insert(entry.offset, entry.value);
            log.visible.extend(is_visible.then_some((entry.offset, entry.value)));
        }
    }
    log
}

/// Passes the key and the value of each record to `take`.
fn read_pairs(batch: &Batch<'_>, mut take: impl FnMut(&[u8], Option<&[u8]>)) {
    for record in batch.records().expect("uncompressed records").iter().map_while(Result::ok) {
        take(record.key.expect("the records of coordinators have keys"), record.value);
    }
}

fn read_text(bytes: &mut &[u8]) -> String {
    let length = bytes.get_u16().into();
    String::from_utf8_lossy(&bytes.copy_to_bytes(length)).into_owned()
}
