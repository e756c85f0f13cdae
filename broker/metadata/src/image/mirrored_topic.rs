// SPDX-License-Identifier: Apache-2.0
//! The state of a topic that a mirror copies or has copied (docs/protocol/mirrors.md).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::{LeaderEpoch, MirrorId, Offset, Timestamp, TopicId, TopicOverrides};
use uuid::Uuid;

use crate::records::{MirroredTopicRecord, Record};

/// Why the leaders have to check a topic before the mirror appends to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorCheck {
    /// The topic existed before the mirror found it, and must never have had a record.
    Empty,
    /// The mirror names the topic under `reuse`, so its last batches must equal the source's.
    Reuse,
    /// The topic was restored, or metadata was lost. Its logs may have records that are not the source's.
    Restored,
}

/// How a topic has stopped being mirrored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorEnd {
    /// It had all records of the source.
    Promoted,
    /// It may lack the newest records of the source.
    FailedOver,
}

/// How far a mirror has come with a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorState {
    /// The leaders check whether the mirror may continue their logs.
    Checking(MirrorCheck),
    /// An existing topic has failed its check, and is writable again.
    Refused,
    /// Some partition has not caught up yet.
    Copying,
    /// Each partition has caught up at least once.
    Mirroring,
    /// The topic becomes writable as soon as it is complete and the source is quiet.
    Promoting,
    /// The topic is writable, and this mirror never copies it again.
    Ended(MirrorEnd),
}

impl MirrorState {
    /// The states with their numbers in records.
    const NUMBERS: [(i32, Self); 9] = [
        (1, Self::Checking(MirrorCheck::Empty)),
        (2, Self::Checking(MirrorCheck::Reuse)),
        (3, Self::Checking(MirrorCheck::Restored)),
        (4, Self::Refused),
        (5, Self::Copying),
        (6, Self::Mirroring),
        (7, Self::Promoting),
        (8, Self::Ended(MirrorEnd::Promoted)),
        (9, Self::Ended(MirrorEnd::FailedOver)),
    ];

    /// Whether only the mirror may append to the topic.
    pub fn is_read_only(self) -> bool {
        !matches!(self, Self::Refused | Self::Ended(_))
    }

    /// Whether the mirror has blocked the writes to an existing topic, but has not yet accepted the topic as its own.
    pub fn is_first_check(self) -> bool {
        matches!(self, Self::Checking(MirrorCheck::Empty | MirrorCheck::Reuse))
    }

    /// Whether the topic has passed its check, and is still read-only.
    pub fn is_copied(self) -> bool {
        matches!(self, Self::Copying | Self::Mirroring | Self::Promoting)
    }
}

/// What a mirror has stored about a topic. It stays after the mirror has ended the topic, or was deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirroredTopic {
    pub mirror_id: MirrorId,
    /// The mirror's name, by which a failover finds the topic even if the mirror was deleted.
    pub mirror_name: String,
    /// The mirror's revision when it took the topic. A refused topic is checked again only after a change of the mirror.
    pub revision: i64,
    pub state: MirrorState,
    pub source_cluster_id: String,
    /// The topic's id at the source.
    pub source_topic_id: TopicId,
    /// The settings that were copied from the source. See [`Self::applied_settings`].
    pub settings: TopicOverrides,
    /// The settings that an earlier mirror has copied. They apply until the topic passes this mirror's first check, or the
    /// brokers' default retention could delete the records of a refused topic.
    pub earlier_settings: TopicOverrides,
    /// When the first copy began.
    pub started_ms: Timestamp,
    /// The latest stored sync point that included this topic.
    pub synced_ms: Option<Timestamp>,
    /// The end of each partition at the source when the topic was promoted; otherwise empty.
    pub ends: Vec<Offset>,
    /// For each partition, the first leader epoch after the latest end of mirroring. Batches with a lower epoch may come
    /// from a source's producers. Partitions that were added after that end have no entry.
    pub ended_epochs: Vec<LeaderEpoch>,
    /// The partitions that have stopped permanently, each with the name of its reason. A later leader could not find the reason again
    /// once the source has deleted the batch that shows it. The end of mirroring clears the list.
    pub failures: BTreeMap<i32, String>,
    /// The partitions that may have keys that the source no longer has. They stay listed after the end of mirroring, until an
    /// administrator pauses the mirror.
    pub may_miss_deletions: BTreeSet<i32>,
}

impl MirroredTopic {
    /// The copied settings that are in effect. The topic's own settings override them, and they override the brokers' defaults.
    pub fn applied_settings(&self) -> &TopicOverrides {
        let is_accepted = !self.state.is_first_check() && self.state != MirrorState::Refused;
        if is_accepted { &self.settings } else { &self.earlier_settings }
    }

    /// The state after a restore or another loss of metadata; `None` unless the logs contain what this mirror has copied.
    pub(crate) fn rechecked(&self) -> Option<Self> {
        let state = MirrorState::Checking(MirrorCheck::Restored);
        (self.state.is_copied() || self.state == state).then(|| Self { state, synced_ms: None, ..self.clone() })
    }

    /// The record that gives this state to a topic.
    pub fn record(&self, topic: TopicId) -> Record {
        let number = MirrorState::NUMBERS.iter().find(|(_, state)| *state == self.state);
        Record::from(MirroredTopicRecord {
            topic_id: Bytes::copy_from_slice(topic.0.as_bytes()),
            mirror_id: Bytes::copy_from_slice(self.mirror_id.0.as_bytes()),
            mirror_name: self.mirror_name.clone(),
            revision: self.revision,
            state: number.expect("each state has a number").0,
            source_cluster_id: self.source_cluster_id.clone(),
            source_topic_id: Bytes::copy_from_slice(self.source_topic_id.0.as_bytes()),
            settings: self.settings.clone(),
            earlier_settings: self.earlier_settings.clone(),
            started_ms: self.started_ms,
            synced_ms: self.synced_ms,
            ends: self.ends.clone(),
            ended_epochs: self.ended_epochs.clone(),
            failures: self.failures.clone(),
            may_miss_deletions: self.may_miss_deletions.iter().copied().collect(),
        })
    }

    pub(super) fn from_record(record: &MirroredTopicRecord) -> Result<Self, &'static str> {
        let id = |bytes: &Bytes| Uuid::from_slice(bytes).map_err(|_| "an id of a mirror or its source is malformed");
        let state = MirrorState::NUMBERS.iter().find(|(number, _)| *number == record.state);
        Ok(Self {
            mirror_id: MirrorId(id(&record.mirror_id)?),
            mirror_name: record.mirror_name.clone(),
            revision: record.revision,
            state: state.ok_or("the state of mirroring is unknown")?.1,
            source_cluster_id: record.source_cluster_id.clone(),
            source_topic_id: TopicId(id(&record.source_topic_id)?),
            settings: record.settings.clone(),
            earlier_settings: record.earlier_settings.clone(),
            started_ms: record.started_ms,
            synced_ms: record.synced_ms,
            ends: record.ends.clone(),
            ended_epochs: record.ended_epochs.clone(),
            failures: record.failures.clone(),
            may_miss_deletions: record.may_miss_deletions.iter().copied().collect(),
        })
    }
}
