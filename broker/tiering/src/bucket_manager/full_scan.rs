// SPDX-License-Identifier: Apache-2.0
//! Finds possible orphans and missing objects in a listing of the whole bucket.
//!
//! The keys of a partition are sorted by their base offsets, and each key names the object before it. As long as each
//! object continues the previous one, all of them belong to the chain, and nothing has to be read. Only where objects
//! overlap or do not fit together does the scan ask for a closer look. It remembers one object for each partition.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{ObjectName, Offset, Timestamp, TopicId, TopicIdPartition};

use super::evidence::{Evidence, is_expired};
use super::findings::Problem;

/// What the bucket manager has to do about a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScanStep {
    /// Look this object up in the head's list. If the list lacks the object, it can never be committed.
    Examine {
        /// The listed object.
        name: ObjectName,
        /// Its listed size.
        size: u64,
    },
    /// No listed object contains this offset. Look up the name of the missing object, and report it.
    ReportHole(Offset),
    /// Report a problem of an object in the chain.
    Report(ObjectName, Problem),
}

/// The progress of one listing of the whole bucket.
#[derive(Debug)]
pub struct FullScan<'a> {
    evidence: &'a Evidence,
    cursors: BTreeMap<TopicIdPartition, Cursor>,
    /// The deleted topics that still had objects.
    occupied: BTreeSet<TopicId>,
}

/// The object with the highest end among a partition's objects so far.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    name: ObjectName,
    size: u64,
    is_examined: bool,
}

impl<'a> FullScan<'a> {
    /// Begins a scan.
    pub fn new(evidence: &'a Evidence) -> Self {
        Self { evidence, cursors: BTreeMap::new(), occupied: BTreeSet::new() }
    }

    /// Takes the next object of the listing, even if it has expired.
    pub fn visit(&mut self, key: TopicIdPartition, name: ObjectName, size: u64) -> Vec<ScanStep> {
        let mut steps = Vec::new();
        self.note_occupied(key.topic);
        let Some((state, leader_epoch)) = self.evidence.partitions.get(&key) else { return steps };
        // An object above the tiered end may have been committed since the snapshot.
        let Some(objects) = state.objects.filter(|_| !is_expired(state, &name) && name.end <= state.tiered_end())
        else {
            return steps;
        };
        if name.generation > state.generation {
            // The current leader may be building a new chain, but a former leader can no longer commit one.
            steps.extend((name.leader_epoch < *leader_epoch).then_some(ScanStep::Examine { name, size }));
            return steps;
        }
        if [objects.head, objects.oldest].iter().any(|entry| entry.name == name && entry.size != size) {
            steps.push(ScanStep::Report(name, Problem::WrongSize));
        }
        let before = self.cursors.get_mut(&key);
        let covered = before.as_ref().map_or(state.log_start.0, |before| before.name.end);
        let mut is_examined = name.end == state.tiered_end() && name != objects.head.name;
        if name.base > covered {
            steps.push(ScanStep::ReportHole(covered));
        } else if let Some(before) = before
            && (name.base, name.previous) != (before.name.end, before.name.id)
        {
            if !before.is_examined {
                steps.push(ScanStep::Examine { name: before.name, size: before.size });
            }
            before.is_examined = true;
            is_examined = true;
        }
        if is_examined {
            steps.push(ScanStep::Examine { name, size });
        }
        if name.end > covered {
            self.cursors.insert(key, Cursor { name, size, is_examined });
        }
        steps
    }

    /// Notes that the listing has an object or a substitute of this topic.
    pub fn note_occupied(&mut self, topic: TopicId) {
        if self.evidence.deleted_topics.contains_key(&topic) {
            self.occupied.insert(topic);
        }
    }

    /// The highest end among the listed objects of a partition's chain.
    pub fn listed_end(&self, key: TopicIdPartition) -> Option<Offset> {
        self.cursors.get(&key).map(|last| last.name.end)
    }

    /// After the last page: the heads that the listing lacks.
    pub fn missing_heads(&self) -> Vec<(TopicIdPartition, ObjectName)> {
        let heads =
            self.evidence.partitions.iter().filter_map(|(key, (state, _))| Some((*key, state.objects?.head.name)));
        heads.filter(|(key, head)| self.cursors.get(key).is_none_or(|last| last.name.end < head.end)).collect()
    }

    /// After the last page: the topics without objects that were deleted at or before this time. The caller chooses a
    /// time so long ago that no upload can still be on its way.
    pub fn emptied_topics(&self, deleted_by_ms: Timestamp) -> Vec<TopicId> {
        let old = self.evidence.deleted_topics.iter().filter(|(_, deleted_ms)| **deleted_ms <= deleted_by_ms);
        old.map(|(id, _)| *id).filter(|id| !self.occupied.contains(id)).collect()
    }
}
