// SPDX-License-Identifier: Apache-2.0
//! What the metadata keeps of a deleted topic, so that the topic can be restored from its objects.

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{Account, BucketState, LeaderEpoch, TopicId, TopicIdPartition, TopicName, TopicOverrides};

use super::{Image, MirroredTopic, TopicImage};
use crate::records::{KeptTopicRecord, Record, RecordBody, TieredPartitionRecord, TopicSettingRecord};

/// The topic whose records a restore copies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OriginalTopic {
    /// The id under which its objects are stored.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// The account that it was charged to.
    pub account: Account,
    /// Its settings and states.
    pub content: Arc<KeptTopic>,
}

impl OriginalTopic {
    /// The deleted topic with this id, if it is still kept.
    pub fn kept(image: &Image, id: TopicId) -> Option<Self> {
        let deleted = image.deleted_tiered_topic(id)?;
        Some(Self { id, name: deleted.name.clone(), account: deleted.account.clone(), content: deleted.kept.clone()? })
    }

    /// The topic with this name in the metadata of a cut, if it has any partitions.
    pub fn in_cut(cut: &Image, name: &TopicName) -> Option<Self> {
        let topic = cut.topic(name.as_str())?;
        let content = Arc::new(KeptTopic::from_topic(topic).ok()?);
        Some(Self { id: topic.id, name: name.clone(), account: topic.account.clone(), content })
    }
}

/// A topic as it was at its deletion, or in a cut.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptTopic {
    /// The topic's own settings, as text.
    pub overrides: TopicOverrides,
    /// Number of replicas of the first partition, without those that a reassignment was adding.
    pub replication_factor: i16,
    /// Number of partitions.
    pub partitions: i32,
    /// The highest leader epoch of all partitions.
    pub highest_epoch: LeaderEpoch,
    /// The tiered states by index. The newest partitions may have none.
    pub states: Vec<BucketState>,
    /// The state of mirroring, with the settings that a mirror has copied.
    pub mirror: Option<Arc<MirroredTopic>>,
}

impl KeptTopic {
    pub(super) fn from_topic(topic: &TopicImage) -> Result<Self, &'static str> {
        let first = topic.partitions.first().ok_or("it has no partitions")?;
        Ok(Self {
            overrides: topic.own_overrides().clone(),
            mirror: topic.mirror.clone(),
            replication_factor: i16::try_from(first.original_replicas().count().max(1)).unwrap_or(i16::MAX),
            partitions: topic.partitions.len() as i32,
            highest_epoch: topic.partitions.iter().map(|partition| partition.leader_epoch).fold(0, LeaderEpoch::max),
            states: topic.bucket_states().map(|(_, state)| **state).collect(),
        })
    }

    pub(super) fn from_record(id: TopicId, record: &KeptTopicRecord) -> Result<Self, &'static str> {
        let KeptTopicRecord { partitions, highest_epoch, .. } = *record;
        let replication_factor = i16::try_from(record.replication_factor).unwrap_or(0);
        if replication_factor < 1 || partitions < 1 {
            return Err("the number of partitions or replicas is invalid");
        }
        let is_own = |topic_id: &[u8]| topic_id == id.0.as_bytes().as_slice();
        let (mut overrides, mut states, mut mirror) = (TopicOverrides::new(), Vec::new(), None);
        let mut rest = &record.records[..];
        while !rest.is_empty() {
            match Record::decode(&mut rest).map_err(|_| "a setting or a state is malformed")?.body {
                RecordBody::TopicSetting(setting) if is_own(&setting.topic_id) => {
                    overrides.insert(setting.name, setting.value.ok_or("a setting has no value")?);
                }
                RecordBody::TieredPartition(tiered) if is_own(&tiered.topic_id) => {
                    if tiered.partition != states.len() as i32 || tiered.partition >= partitions {
                        return Err("the states do not match the partitions");
                    }
                    let state = tiered.state()?;
                    state.check()?;
                    states.push(state);
                }
                RecordBody::MirroredTopic(mirrored) if is_own(&mirrored.topic_id) => {
                    mirror = Some(Arc::new(MirroredTopic::from_record(&mirrored)?));
                }
                _ => return Err("a record is neither a setting nor a state of this topic"),
            }
        }
        Ok(Self { overrides, replication_factor, partitions, highest_epoch, states, mirror })
    }

    pub(super) fn record(&self, topic: TopicId) -> KeptTopicRecord {
        let mut records = Vec::new();
        for (name, value) in self.overrides.clone() {
            let topic_id = Bytes::copy_from_slice(topic.0.as_bytes());
            Record::from(TopicSettingRecord { topic_id, name, value: Some(value) }).encode(&mut records);
        }
        for (state, partition) in self.states.iter().zip(0..) {
            Record::from(TieredPartitionRecord::new(TopicIdPartition { topic, partition }, state)).encode(&mut records);
        }
        if let Some(mirror) = &self.mirror {
            mirror.record(topic).encode(&mut records);
        }
        KeptTopicRecord {
            replication_factor: self.replication_factor.into(),
            partitions: self.partitions,
            highest_epoch: self.highest_epoch,
            records: records.into(),
        }
    }
}
