// SPDX-License-Identifier: Apache-2.0
//! The part of a metadata snapshot by which the bucket manager judges objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_metadata::{Image, RestoreStage};
use odradek_model::{
    BucketState, LeaderEpoch, ObjectName, Planted, SnapshotName, Timestamp, TopicId, TopicIdPartition,
};

use crate::PlantedBug;
use crate::keys::ParsedKey;

/// The tiered partitions and the deleted topics of one snapshot. Keeping the whole image instead would keep old versions
/// of all other metadata in memory.
#[derive(Debug)]
pub struct Evidence {
    /// The name of the snapshot.
    pub snapshot: SnapshotName,
    /// Whether the snapshot's cluster had a bucket conflict. Its metadata may then lack commits itself.
    pub has_conflict: bool,
    pub(super) partitions: BTreeMap<TopicIdPartition, (Arc<BucketState>, LeaderEpoch)>,
    /// The time of each deletion, except for topics that are kept for a restore.
    pub(super) deleted_topics: BTreeMap<TopicId, Timestamp>,
    kept_topics: BTreeSet<TopicId>,
}

/// Whether neither this state of a partition nor any later one needs the object.
pub fn is_expired(state: &BucketState, name: &ObjectName) -> bool {
    name.generation < state.generation || name.end <= state.log_start.0
}

impl Evidence {
    /// Extracts the evidence from the committed image that was uploaded under this name.
    pub fn new(image: &Image, snapshot: SnapshotName) -> Self {
        let mut partitions = BTreeMap::new();
        for topic in image.topics() {
            for ((key, state), partition) in topic.bucket_states().zip(&topic.partitions) {
                partitions.insert(key, (Arc::clone(state), partition.leader_epoch));
            }
        }
        let deletes_kept = Planted::<PlantedBug>::default().has(PlantedBug::DeletesKeptTopic);
        let released = image.deleted_tiered_topics().filter(|(_, topic)| topic.kept.is_none() || deletes_kept);
        let deleted_topics = released.map(|(id, topic)| (id, topic.deleted_ms)).collect();
        let kept = image.deleted_tiered_topics().filter(|(_, topic)| topic.kept.is_some());
        let kept_topics = kept.map(|(id, _)| id).collect();
        Self { snapshot, has_conflict: image.bucket_conflict().is_some(), partitions, deleted_topics, kept_topics }
    }

    /// The state of a partition in the snapshot.
    pub fn state(&self, key: TopicIdPartition) -> Option<&BucketState> {
        self.partitions.get(&key).map(|(state, _)| &**state)
    }

    /// The leader epoch of a tiered partition in the snapshot.
    pub fn leader_epoch(&self, key: TopicIdPartition) -> Option<LeaderEpoch> {
        self.partitions.get(&key).map(|(_, leader_epoch)| *leader_epoch)
    }

    /// Whether the object competes with the snapshot's head for the last offset, and cannot have replaced that head later.
    pub fn is_superseded(&self, key: TopicIdPartition, name: &ObjectName) -> bool {
        let Some(objects) = self.state(key).and_then(|state| state.objects) else { return false };
        let head = objects.head.name;
        let may_be_replacement = name.generation > head.generation && name.leader_epoch >= head.leader_epoch;
        *name != head && (name.base..name.end).contains(&(head.end - 1)) && !may_be_replacement
    }

    /// Whether the key alone proves that an object or a snapshot may be deleted.
    pub fn is_expired(&self, key: &ParsedKey) -> bool {
        match key {
            ParsedKey::Object(key, name) | ParsedKey::Substitute(key, name) => match self.state(*key) {
                Some(state) => is_expired(state, name),
                None => self.deleted_topics.contains_key(&key.topic),
            },
            ParsedKey::Snapshot(name) => name.number < self.snapshot.number,
            ParsedKey::Probe | ParsedKey::Unknown => false,
        }
    }

    /// Whether the snapshot calls the object's topic deleted, but its id belongs to another topic in the `current` metadata. The
    /// metadata forgets a deleted id long before the history does, and the client of a restore may then choose that id again.
    pub fn is_id_reused(&self, key: &ParsedKey, current: &Image) -> bool {
        let (ParsedKey::Object(key, _) | ParsedKey::Substitute(key, _)) = key else { return false };
        let Some(deleted_ms) = self.deleted_topics.get(&key.topic) else { return false };
        match current.deleted_tiered_topic(key.topic) {
            Some(deleted) => deleted.deleted_ms != *deleted_ms,
            None => {
                current.topic_by_id(key.topic).is_some()
                    || current
                        .topic_restore()
                        .is_some_and(|restore| restore.id == key.topic && restore.stage == RestoreStage::Copying)
            }
        }
    }

    /// Whether this snapshot or an earlier one may need an object. Otherwise the object was committed later, or never.
    pub fn may_need(&self, key: &ParsedKey) -> bool {
        let (key, position) = match key {
            ParsedKey::Object(key, name) => (key, (name.generation, name.end)),
            // A substitute that begins within the chain may replace one of its objects.
            ParsedKey::Substitute(key, name) => (key, (name.generation, name.base.saturating_add(1))),
            ParsedKey::Snapshot(_) | ParsedKey::Probe | ParsedKey::Unknown => return false,
        };
        match self.state(*key) {
            Some(state) => position <= (state.generation, state.tiered_end()),
            None => self.deleted_topics.contains_key(&key.topic) || self.kept_topics.contains(&key.topic),
        }
    }

    /// Whether the listing of a partition can end at this key, because the chain has no expired objects after it.
    pub fn ends_expired_objects(&self, key: &ParsedKey) -> bool {
        let ParsedKey::Object(key, name) = key else { return false };
        self.state(*key).is_some_and(|state| (name.generation, name.base) >= (state.generation, state.log_start.0))
    }
}
