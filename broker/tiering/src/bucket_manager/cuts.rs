// SPDX-License-Identifier: Apache-2.0
//! A *cut* is one consistent moment of a cluster: its metadata, and the log ends that all leaders have reported while no
//! transaction could commit (docs/protocol/backup.md, "Taking a cut").
//!
//! The records below these ends are not in the bucket at that moment. So an [`OpenCut`] watches the metadata, and keeps the first
//! state of each partition whose chain reaches the end. Whatever happens to the chain afterwards cannot change the cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::records::{RemoveTopicRecord, TieredPartitionRecord};
use odradek_metadata::{Image, Record, TopicImage};
use odradek_model::{
    BackupPhase, BrokerId, BucketPhase, BucketState, LeaderEpoch, LogStart, OFFSETS_TOPIC, Offset, Planted,
    SHARE_STATE_TOPIC, TieredObjects, Timestamp, TopicId, TopicIdPartition,
};

use crate::PlantedBug;

/// The groups of topics whose ends are noted one after the other. In a backup, the positions of consumers are thus older than the
/// output that they stand for, and schemas are newer than the records that use them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FlushStage {
    /// The offsets of groups, and the state of queues.
    Positions,
    /// The topics in which Kafka Connect and MirrorMaker store their positions. Only their names tell them apart, so this stage may
    /// also contain the output of a group.
    ConnectOffsets,
    /// All topics that belong to no other stage.
    Records,
    /// The topic of the schema registry.
    Schemas,
}

impl FlushStage {
    /// All stages, in their order.
    pub const ALL: [Self; 4] = [Self::Positions, Self::ConnectOffsets, Self::Records, Self::Schemas];

    /// The stage of a partition of this topic.
    pub fn of(topic: &str, phase: BucketPhase) -> Self {
        match topic {
            OFFSETS_TOPIC | SHARE_STATE_TOPIC => Self::Positions,
            "_schemas" => Self::Schemas,
            _ if phase.is_backup() && (topic.ends_with("offsets") || topic.starts_with("mm2-offsets.")) => {
                Self::ConnectOffsets
            }
            _ => Self::Records,
        }
    }

    /// The partitions of this stage whose leaders upload their records.
    pub fn partitions(self, image: &Image) -> Vec<TopicIdPartition> {
        let keys = image.topics().flat_map(|topic| {
            let states = topic.bucket_states().filter(move |(_, state)| Self::of(&topic.name, state.phase) == self);
            states.map(|(key, _)| key).filter(|key| flushed_end(topic, key.partition).is_some())
        });
        keys.collect()
    }
}

/// The offset up to which a partition is in the bucket. `None` if no flush waits for the partition, because it is unprotected
/// or is being restored.
///
/// Each partition counts by itself. A topic is reported as unprotected while an added partition has no backup yet, but the
/// recovery point still holds for its other partitions.
pub fn flushed_end(topic: &TopicImage, partition: i32) -> Option<Offset> {
    let state = topic.bucket_state(partition)?;
    let uploads = state.phase.is_switched_on() || state.phase == BackupPhase::Uploading;
    (uploads && !topic.is_copy_disabled()).then(|| state.tiered_end())
}

/// The name of a partition for people, such as `orders-3`.
pub fn partition_name(image: &Image, key: TopicIdPartition) -> String {
    let topic = image.topic_by_id(key.topic).map_or_else(|| key.topic.to_string(), |topic| topic.name.to_string());
    format!("{topic}-{}", key.partition)
}

/// Where a cut ends in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CutEnd {
    /// The log end. A restore gives up the records from here on.
    pub end: Offset,
    /// The last stable offset. The transactions that are open at the end, and that a restore aborts, begin here or later.
    pub stable: Offset,
}

/// A cut whose records are all in the bucket.
#[derive(Clone, Debug)]
pub struct Cut {
    /// The recovery point. The cut contains all records and commits that were acknowledged before this time.
    pub time_ms: Timestamp,
    /// The metadata at that moment, but with states whose chains reach the ends.
    pub image: Arc<Image>,
    /// The partitions whose chain goes beyond the cut, or may end with open transactions. All others are restored as they are.
    pub ends: BTreeMap<TopicIdPartition, CutEnd>,
    /// The topics that may lack records of the cut, because of a [shortfall](OpenCut::shortfall). They count as unprotected.
    pub incomplete: BTreeSet<TopicId>,
}

impl Cut {
    /// A cut whose chains are all restored as they are.
    pub fn new(time_ms: Timestamp, image: Arc<Image>) -> Self {
        Self { time_ms, image, ends: BTreeMap::new(), incomplete: BTreeSet::new() }
    }
}

/// What a leader has reported for a cut.
#[derive(Clone, Copy, Debug)]
pub struct NotedPartition {
    /// The leader.
    pub leader: BrokerId,
    /// Its epoch. Only a commit in this epoch proves that the chain contains the records which the leader had.
    pub leader_epoch: LeaderEpoch,
    /// The log start from before any position was noted. Consumers in the cut may need all records from here on.
    pub start: LogStart,
    /// The log end and the last stable offset.
    pub end: CutEnd,
    /// The state from before the leader was asked. An open cut replaces it by later ones.
    pub state: BucketState,
}

impl NotedPartition {
    fn is_uploaded(&self) -> bool {
        self.state.log_start >= self.start && self.state.tiered_end() >= self.end.end
    }

    fn leads_in(&self, image: &Image, key: TopicIdPartition) -> bool {
        image.partition(key).is_some_and(|partition| partition.leader_epoch == self.leader_epoch)
    }

    /// Takes the state from before the cut began, because the log start has risen since, and only that state leads to the oldest
    /// records of the cut. Returns false if it belongs to another chain or leader.
    fn go_back_to(&mut self, first: &Image, key: TopicIdPartition) -> bool {
        let earlier = first.bucket_state(key).filter(|earlier| earlier.generation == self.state.generation);
        let Some(earlier) = earlier.filter(|_| self.leads_in(first, key)) else { return false };
        // The metadata of the leader may have lagged.
        (self.start, self.state) = (self.start.max(earlier.log_start), **earlier);
        true
    }

    /// Whether the chain contains all that the leader could upload while the transactions of the cut were open.
    fn lacks_only_unstable_records(&self) -> bool {
        self.end.stable < self.end.end && self.state.tiered_end().max(self.start.0) >= self.end.stable
    }

    /// Takes a later state, but keeps the log start of the cut. Returns false if records of the cut were deleted before their upload.
    fn follow(&mut self, next: &BucketState) -> bool {
        let (old, start) = (self.state, self.start);
        let continued = old.objects.zip(next.objects).filter(|_| old.generation == next.generation);
        self.state = if next.log_start <= start {
            *next
        } else if start.0 >= self.end.end {
            BucketState { log_start: start, objects: None, ..*next }
        } else if let Some((earlier, later)) = continued.filter(|_| next.log_start.0 < old.tiered_end()) {
            // The log start has never reached the chain's end, so the head's lists still lead to the expired objects.
            let oldest = if later.oldest.name.base <= start.0 { later.oldest } else { earlier.oldest };
            BucketState { log_start: start, objects: Some(TieredObjects { oldest, ..later }), ..*next }
        } else {
            return false;
        };
        true
    }
}

/// A cut whose ends are noted, while the leaders upload its records.
#[derive(Debug)]
pub struct OpenCut {
    time_ms: Timestamp,
    image: Arc<Image>,
    /// The partitions whose chain does not reach the cut yet, or whose leader has not confirmed it yet.
    pending: BTreeMap<TopicIdPartition, NotedPartition>,
    complete: BTreeMap<TopicIdPartition, NotedPartition>,
    /// The topics that the cut leaves out.
    removed: BTreeSet<TopicId>,
    /// The topics whose records can no longer all reach the cut, each with the reason.
    shortfalls: BTreeMap<TopicId, String>,
    planted: Planted<PlantedBug>,
}

impl OpenCut {
    /// `first` is the metadata from before the first request for the cut, and `last` the metadata for its last stage.
    ///
    /// # Errors
    /// Returns the reason if a partition has got another leader in between.
    pub fn new(
        time_ms: Timestamp,
        first: &Image,
        last: Arc<Image>,
        mut noted: BTreeMap<TopicIdPartition, NotedPartition>,
    ) -> Result<Self, String> {
        noted.retain(|key, _| last.bucket_state(*key).is_some());
        let mut shortfalls = BTreeMap::new();
        for topic in last.topics() {
            for (key, state) in topic.bucket_states() {
                let is_protected = flushed_end(topic, key.partition).is_some();
                let is_unchanged = match noted.get_mut(&key) {
                    Some(noted) if is_protected && noted.state.phase.is_backup() == state.phase.is_backup() => {
                        // The bucket manager judges objects by a cut's state and leader epoch, so these must belong together.
                        let is_trimmed = noted.state.log_start > noted.start;
                        if !noted.leads_in(&last, key) || (is_trimmed && !noted.go_back_to(first, key)) {
                            return Err(format!(
                                "{}: its leader or its objects have changed while the ends were noted",
                                partition_name(&last, key)
                            ));
                        }
                        true
                    }
                    Some(_) => false,
                    // A new partition can only have records that are newer than the cut.
                    None => !is_protected || (first.partition(key).is_none() && state.objects.is_none()),
                };
                if !is_unchanged {
                    noted.remove(&key);
                    shortfalls.insert(key.topic, format!("{}: {SWITCHED}", partition_name(&last, key)));
                }
            }
        }
        // A chain that was committed before the leader was asked needs no confirmation.
        let (complete, pending) = noted.into_iter().partition(|(_, noted)| noted.is_uploaded());
        let (removed, planted) = Default::default();
        Ok(Self { time_ms, image: last, pending, complete, removed, shortfalls, planted })
    }

    /// Why the cut will lack records of a topic, if it will. Each such reason is the doing of that topic's own users: they have
    /// switched its uploads, deleted it, or deleted records behind an open transaction. The cut is still right for all other
    /// topics, so the caller may either finish it or take another one.
    pub fn shortfall(&self) -> Option<&str> {
        self.shortfalls.values().next().map(String::as_str)
    }

    /// The partitions that need no upload, or no further one.
    pub fn complete(&self) -> impl Iterator<Item = (&TopicIdPartition, &NotedPartition)> {
        self.complete.iter()
    }

    /// The partitions for which the cut waits.
    pub fn pending(&self) -> impl Iterator<Item = (&TopicIdPartition, &NotedPartition)> {
        self.pending.iter()
    }

    /// The partitions whose leaders have to confirm that compaction has kept the values of the cut.
    pub fn unconfirmed(&self) -> impl Iterator<Item = (&TopicIdPartition, &NotedPartition)> {
        let is_ignored = self.planted.has(PlantedBug::RecoveryPointUncovered);
        self.pending.iter().filter(move |(_, noted)| noted.is_uploaded() || is_ignored)
    }

    /// Takes the confirmation for one of the [unconfirmed](Self::unconfirmed) partitions.
    pub fn confirm(&mut self, key: TopicIdPartition) {
        self.complete.extend(self.pending.remove_entry(&key));
    }

    /// Takes the states of newer metadata. `previous` is the last complete cut, unless this controller knows none.
    ///
    /// # Errors
    /// Returns the reason if the cut can no longer become complete.
    pub fn observe(&mut self, image: &Image, previous: Option<&Cut>) -> Result<(), String> {
        let keeps_start = !self.planted.has(PlantedBug::CutFollowsLogStart);
        let mut given_up = Vec::new();
        for (&key, noted) in &mut self.pending {
            let explain = |reason| format!("{}: {reason}", partition_name(&self.image, key));
            let Some((topic, partition)) = image.topic_by_id(key.topic).zip(image.partition(key)) else {
                self.removed.insert(key.topic);
                // A user who goes back to this moment expects the topic. But short-lived topics must not prevent all cuts.
                if previous.is_none_or(|cut| cut.image.topic_by_id(key.topic).is_some()) {
                    self.shortfalls.insert(key.topic, explain("its topic was deleted before the upload"));
                }
                continue;
            };
            let state = flushed_end(topic, key.partition).and(topic.bucket_state(key.partition));
            let state = state.filter(|state| state.phase.is_backup() == noted.state.phase.is_backup());
            let has_same_leader = partition.leader_epoch == noted.leader_epoch;
            let reason = match state {
                _ if has_same_leader && noted.is_uploaded() => continue,
                None => SWITCHED,
                Some(_) if !has_same_leader => return Err(explain("its leader has changed before the upload")),
                Some(state) => {
                    if !keeps_start {
                        noted.start = state.log_start.max(noted.start);
                    }
                    if noted.follow(state) {
                        continue;
                    } else if !noted.lacks_only_unstable_records() {
                        // The store may be slow, which the users of the topic cannot help.
                        return Err(explain(
                            "retention or a trim has deleted records before their upload; keep them longer, or exclude \
                             the topic with remote.log.copy.disable=true",
                        ));
                    }
                    "retention or a trim has deleted records while an open transaction prevented their upload"
                }
            };
            self.shortfalls.insert(key.topic, explain(reason));
            given_up.push(key);
        }
        // These partitions keep the last state that belonged to the cut.
        for key in given_up {
            self.confirm(key);
        }
        self.pending.retain(|key, _| image.partition(*key).is_some());
        Ok(())
    }

    /// Names a partition for which the cut waits, with the reason. `None` if the cut is complete.
    pub fn lagging(&self) -> Option<String> {
        let uploading = self.pending.iter().find(|(_, noted)| !noted.is_uploaded());
        let (key, NotedPartition { leader, state, end, .. }) = uploading.or(self.pending.first_key_value())?;
        let reason = if state.tiered_end() < end.end {
            format!(
                "broker {leader} has not uploaded offsets {} to {}; look for an open transaction, for too few in-sync \
                 replicas, and for slow or blocked uploads",
                state.tiered_end(),
                end.end - 1
            )
        } else {
            format!("its leader, broker {leader}, has not confirmed its upload")
        };
        Some(format!("{}: {reason}", partition_name(&self.image, *key)))
    }

    /// The complete cut. Takes time in proportion to the number of partitions.
    ///
    /// # Panics
    /// If the cut still [waits](Self::lagging) for a partition.
    pub fn finish(self) -> Cut {
        assert!(self.pending.is_empty(), "a cut is finished only after all its uploads");
        let (mut image, mut ends) = (Arc::unwrap_or_clone(self.image), BTreeMap::new());
        let mut records: Vec<Record> = Vec::new();
        for (key, NotedPartition { mut state, end, .. }) in self.complete {
            state.objects = state.objects.filter(|_| end.end > state.log_start.0);
            if state.objects.is_some() && end.stable < state.tiered_end() && !self.removed.contains(&key.topic) {
                ends.insert(key, CutEnd { end: end.end.min(state.tiered_end()), ..end });
            }
            if image.bucket_state(key).is_none_or(|known| **known != state) {
                records.push(TieredPartitionRecord::new(key, &state).into());
            }
        }
        let remove = |id: &TopicId| RemoveTopicRecord { id: Bytes::copy_from_slice(id.0.as_bytes()) }.into();
        records.extend(self.removed.iter().map(remove));
        for record in records {
            image.apply_mut(image.epoch(), &record).expect("the states are valid, and their partitions exist");
        }
        let incomplete = self.shortfalls.into_keys().filter(|id| !self.removed.contains(id)).collect();
        Cut { time_ms: self.time_ms, image: Arc::new(image), ends, incomplete }
    }
}

const SWITCHED: &str = "its uploads were switched on or off meanwhile";

#[cfg(test)]
mod tests;
