// SPDX-License-Identifier: Apache-2.0
//! The replicas of this broker, by topic.
use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use odradek_disk::DiskError;
use odradek_metadata::Image;
use odradek_model::{BrokerId, TopicId, TopicIdPartition, TopicName, TopicPartition};
use odradek_process::clock::Clock;
use odradek_process::disk_threads::DiskThreads;

use crate::folder::{FolderReplicas, ReplicaFolder, ReplicaOffsets};
use crate::metadata_cache::MetadataCache;
use crate::replica::Replica;

/// The replicas of one topic on this broker.
#[derive(Debug, Clone)]
pub struct TopicReplicas {
    /// The topic name.
    pub name: TopicName,
    /// The topic id.
    pub id: TopicId,
    /// The replicas by partition; `None` if another broker has the replica, or if it could not be opened.
    pub partitions: Vec<Option<Arc<Replica>>>,
    /// Partition indexes of this broker's offline replicas: those that could not be opened.
    pub offline: Vec<i32>,
}

impl TopicReplicas {
    /// Whether the topic has this partition.
    pub fn has(&self, index: i32) -> bool {
        usize::try_from(index).is_ok_and(|index| index < self.partitions.len())
    }

    /// The replica of a partition, if this broker has it.
    pub fn partition(&self, index: i32) -> Option<&Arc<Replica>> {
        self.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// Whether the partition has this replica already.
    pub(crate) fn is(&self, index: i32, replica: Option<&Arc<Replica>>, is_offline: bool) -> bool {
        let is_same = self.partition(index).map(Arc::as_ptr) == replica.map(Arc::as_ptr);
        self.has(index) && is_same && self.offline.contains(&index) == is_offline
    }

    /// Adds or replaces a partition. Partitions have to be added in order.
    pub(crate) fn set(&mut self, index: i32, replica: Option<Arc<Replica>>, is_offline: bool) {
        match self.partitions.get_mut(index as usize) {
            Some(known) => *known = replica,
            None => self.partitions.push(replica),
        }
        self.offline.retain(|offline| *offline != index);
        if is_offline {
            self.offline.push(index);
        }
    }
}

/// All replicas of this broker, with what their tasks need. Lookups share a lock that only changes of topics hold
/// exclusively.
#[derive(Debug)]
pub struct Replicas {
    /// This broker.
    pub id: BrokerId,
    pub clock: Arc<dyn Clock>,
    /// The metadata that the replicas have applied.
    pub metadata: Arc<MetadataCache>,
    /// The data folder with their logs.
    pub folder: Arc<ReplicaFolder>,
    /// The threads that append and fsync.
    pub disk_threads: Arc<DiskThreads>,
    maps: RwLock<Maps>,
}

#[derive(Debug, Default)]
struct Maps {
    by_name: HashMap<TopicName, Arc<TopicReplicas>>,
    by_id: HashMap<TopicId, Arc<TopicReplicas>>,
}

impl Replicas {
    /// A broker without replicas.
    pub fn new(
        id: BrokerId,
        clock: Arc<dyn Clock>,
        metadata: Arc<MetadataCache>,
        folder: Arc<ReplicaFolder>,
        disk_threads: Arc<DiskThreads>,
    ) -> Self {
        Self { id, clock, metadata, folder, disk_threads, maps: RwLock::default() }
    }

    /// The newest applied metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    /// The replica of a partition, if this broker has one.
    pub fn replica(&self, key: TopicIdPartition) -> Option<Arc<Replica>> {
        self.topic_by_id(key.topic)?.partition(key.partition).cloned()
    }

    /// A topic by name.
    pub fn topic(&self, name: &str) -> Option<Arc<TopicReplicas>> {
        self.maps.read().unwrap_or_else(PoisonError::into_inner).by_name.get(name).cloned()
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<TopicReplicas>> {
        self.maps.read().unwrap_or_else(PoisonError::into_inner).by_id.get(&id).cloned()
    }

    /// Adds or replaces a topic.
    pub fn insert(&self, topic: Arc<TopicReplicas>) {
        let mut maps = self.maps.write().unwrap_or_else(PoisonError::into_inner);
        maps.by_id.insert(topic.id, Arc::clone(&topic));
        maps.by_name.insert(topic.name.clone(), topic);
    }

    /// Removes a topic and returns it.
    pub fn remove(&self, id: TopicId) -> Option<Arc<TopicReplicas>> {
        let mut maps = self.maps.write().unwrap_or_else(PoisonError::into_inner);
        let topic = maps.by_id.remove(&id)?;
        // A topic that was created again may have replaced the entry already.
        if maps.by_name.get(&topic.name).is_some_and(|named| named.id == id) {
            maps.by_name.remove(&topic.name);
        }
        Some(topic)
    }

    /// Number of offline replicas.
    pub fn offline(&self) -> usize {
        self.topics().iter().map(|topic| topic.offline.len()).sum()
    }

    /// All topics, in no particular order.
    pub fn topics(&self) -> Vec<Arc<TopicReplicas>> {
        self.maps.read().unwrap_or_else(PoisonError::into_inner).by_id.values().cloned().collect()
    }

    /// All replicas, in no particular order.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.topics().iter().flat_map(|topic| topic.partitions.iter().flatten().cloned()).collect()
    }

    /// Writes all checkpoints that have changed. Blocks.
    pub fn write_checkpoints(&self) -> Result<(), DiskError> {
        self.folder.checkpoint_logs(self)?;
        self.folder.checkpoint_high_watermarks(self)
    }
}

impl FolderReplicas for Replicas {
    fn open_replicas(&self) -> Vec<(TopicPartition, ReplicaOffsets)> {
        let offsets = |replica: &Arc<Replica>| {
            let at = TopicPartition { topic: replica.topic.clone(), partition: replica.index };
            (at, replica.checkpointed_offsets())
        };
        self.all().iter().map(offsets).collect()
    }

    fn offline_replicas(&self) -> Vec<TopicPartition> {
        let mut offline = Vec::new();
        for topic in self.topics() {
            let at = |partition: &i32| TopicPartition { topic: topic.name.clone(), partition: *partition };
            offline.extend(topic.offline.iter().map(at));
        }
        offline
    }
}
