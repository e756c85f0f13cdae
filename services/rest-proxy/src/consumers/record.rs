// SPDX-License-Identifier: Apache-2.0
//! The record that stores an instance in `_rest_consumers`. It contains everything that another replica needs to take
//! the instance over.
//!
//! The key and the value are JSON, and contain neither credentials nor addresses. Any field that a later version adds
//! needs a default.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Offset, Timestamp, TopicId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::formats::Format;

/// Size of key and value: a start and a seek for 10,000 partitions, and half of the brokers' default for a batch.
pub(super) const MAX_RECORD_BYTES: usize = 512 << 10;

/// Each account has its own names, so the instance of another account does not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct InstanceKey {
    /// The principal; empty without a login.
    pub(super) account: String,
    pub(super) group: String,
    pub(super) name: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct InstanceRecord {
    /// The id of the replica that serves the instance.
    pub(super) holder: u64,
    /// When the instance ends unless a replica writes the record again, in milliseconds since 1970.
    pub(super) expires: Timestamp,
    pub(super) settings: Settings,
    pub(super) source: Source,
    /// Random for each subscription, and part of `group.instance.id`. With the id of its previous subscription a member
    /// would get the previous partitions.
    pub(super) member: u64,
    /// A hash of the subscribed topics and their numbers of partitions, at the last known join.
    pub(super) topics_hash: u64,
    /// What `latest` resolved to, also for partitions of other members: a rebalance may bring them.
    pub(super) starts: StoredOffsets,
    /// With `latest`: whether the brokers have admitted it to the group. Only then do other accounts take its starts.
    pub(super) is_admitted: bool,
    /// The seeks that no commit has followed.
    pub(super) seeks: StoredOffsets,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) format: Format,
    pub(super) is_strimzi: bool,
    pub(super) reset: Reset,
    pub(super) commits_automatically: bool,
    pub(super) reads_committed: bool,
    /// How long a poll without `timeout` waits.
    pub(super) wait_ms: u64,
    /// The caller's `consumer.request.timeout.ms`, which limits the wait of every poll.
    pub(super) max_wait_ms: Option<u64>,
    /// The caller's `fetch.min.bytes`, or 0.
    pub(super) min_bytes: u64,
}

/// Kafka's `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Reset {
    Earliest,
    Latest,
    None,
}

/// What an instance reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Source {
    Nothing,
    Topics(BTreeSet<String>),
    Pattern(String),
    /// Assigned by the caller, without membership in the group.
    Partitions(BTreeMap<String, BTreeSet<i32>>),
}

impl Source {
    pub(super) fn is_subscription(&self) -> bool {
        matches!(self, Self::Topics(_) | Self::Pattern(_))
    }

    /// The topics that the caller has named.
    pub(super) fn topics(&self) -> Vec<TopicName> {
        let valid = |name: &String| TopicName::new(name).ok();
        match self {
            Self::Topics(topics) => topics.iter().filter_map(valid).collect(),
            Self::Partitions(topics) => topics.keys().filter_map(valid).collect(),
            Self::Nothing | Self::Pattern(_) => Vec::new(),
        }
    }

    /// The partitions that the caller has assigned.
    pub(super) fn partitions(&self) -> BTreeSet<TopicPartition> {
        let mut partitions = BTreeSet::new();
        let Self::Partitions(topics) = self else { return partitions };
        for (topic, indexes) in topics {
            let Ok(topic) = TopicName::new(topic) else { continue };
            partitions.extend(indexes.iter().map(|&partition| TopicPartition { topic: topic.clone(), partition }));
        }
        partitions
    }
}

/// For each topic its id, and offsets by partition. The offsets do not apply to a later topic with the same name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredOffsets(BTreeMap<String, (String, BTreeMap<i32, Offset>)>);

impl StoredOffsets {
    pub(super) fn get(&self, partition: &TopicPartition, id: TopicId) -> Option<Offset> {
        let (stored_id, offsets) = self.0.get(partition.topic.as_str())?;
        offsets.get(&partition.partition).copied().filter(|_| *stored_id == id.to_string())
    }

    pub(super) fn insert(&mut self, partition: &TopicPartition, id: TopicId, offset: Offset) {
        let (topic, id) = (self.0.entry(partition.topic.to_string()).or_default(), id.to_string());
        if topic.0 != id {
            *topic = (id, BTreeMap::new());
        }
        topic.1.insert(partition.partition, offset);
    }

    pub(super) fn retain(&mut self, keeps: &dyn Fn(&TopicPartition) -> bool) {
        self.0.retain(|topic, (_, offsets)| {
            let Ok(topic) = TopicName::new(topic) else { return false };
            offsets.retain(|&partition, _| keeps(&TopicPartition { topic: topic.clone(), partition }));
            !offsets.is_empty()
        });
    }
}

impl InstanceKey {
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings are JSON")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        (bytes.len() <= MAX_RECORD_BYTES).then(|| serde_json::from_slice(bytes).ok())?
    }
}

impl InstanceRecord {
    /// The writer sets holder and expiry.
    pub(super) fn new(settings: Settings) -> Self {
        let (starts, seeks) = Default::default();
        Self {
            holder: 0,
            expires: 0,
            settings,
            source: Source::Nothing,
            member: 0,
            topics_hash: 0,
            starts,
            is_admitted: false,
            seeks,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys of maps are strings or numbers")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        (bytes.len() <= MAX_RECORD_BYTES).then(|| serde_json::from_slice(bytes).ok())?
    }

    /// Where `latest` lets the instance begin a partition; 0 if that is newer than the subscription. `reader` is a source
    /// that has the partition.
    pub(super) fn start_offset(&self, partition: &TopicPartition, id: TopicId, reader: &Source) -> Option<Offset> {
        let topic = partition.topic.as_str();
        let is_read = match &self.source {
            Source::Nothing => false,
            Source::Topics(topics) => topics.contains(topic),
            Source::Pattern(_) => self.source == *reader || self.starts.0.contains_key(topic),
            Source::Partitions(topics) => topics.get(topic).is_some_and(|all| all.contains(&partition.partition)),
        };
        (is_read && self.settings.reset == Reset::Latest).then(|| self.starts.get(partition, id).unwrap_or(0))
    }

    /// Where the instance continues a partition for which it has no position in memory. `None` means the beginning also
    /// with `latest`: the partition is newer than the subscription, and so are all its records.
    pub(super) fn resume_offset(
        &self,
        partition: &TopicPartition,
        id: TopicId,
        committed: Option<Offset>,
    ) -> Option<Offset> {
        self.seeks.get(partition, id).or(committed).or_else(|| self.starts.get(partition, id))
    }
}

/// A random number, for names and ids.
pub(super) fn random_id() -> u64 {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random numbers");
    u64::from_be_bytes(bytes)
}

/// Reads the bytes as the key and as the value of a record, and asserts the round trip.
pub fn fuzz_instance_record(bytes: &[u8]) {
    if let Some(key) = InstanceKey::decode(bytes) {
        assert_eq!(serde_json::from_slice(&key.encode()).ok(), Some(key));
    }
    if let Some(record) = InstanceRecord::decode(bytes) {
        for partition in record.source.partitions() {
            record.resume_offset(&partition, TopicId::ZERO, None);
        }
        assert_eq!(serde_json::from_slice(&record.encode()).ok(), Some(record));
    }
}
