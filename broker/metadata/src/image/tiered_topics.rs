// SPDX-License-Identifier: Apache-2.0
//! The states of tiered partitions, and the deleted topics that may still have objects in the bucket.

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{
    Account, BackupPhase, BucketPhase, BucketState, LogStart, TRANSACTIONS_TOPIC, TieredPhase, Timestamp, TopicId,
    TopicIdPartition, TopicName,
};

use super::apply::{inconsistent, topic_key_prefix, uuid};
use super::size::{DELETED_TIERED_TOPIC_BYTES, TIERED_PARTITION_BYTES, mirrored_topic_size, settings_and_states_size};
use super::{ApplyError, Image, KeptTopic, TopicImage};
use crate::records::{DeletedTieredTopicRecord, Record, TieredPartitionRecord, TieredTopicRecord};

/// A deleted topic that may still have objects in the bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTieredTopic {
    /// The name, which a new topic may have taken since.
    pub name: TopicName,
    /// When the controller deleted the topic.
    pub deleted_ms: Timestamp,
    /// What a restore of the topic needs. The bucket manager deletes no object of the topic before this is released.
    pub kept: Option<Arc<KeptTopic>>,
    /// The entry stays in this account's allowance, or a tenant could fill the metadata by creating and
    /// deleting topics.
    pub account: Account,
}

impl DeletedTieredTopic {
    fn size(&self) -> usize {
        let kept = self.kept.as_ref().map_or(0, |kept| settings_and_states_size(&kept.overrides, kept.states.len()));
        let mirror = self.kept.as_ref().and_then(|kept| kept.mirror.as_deref());
        DELETED_TIERED_TOPIC_BYTES + kept + mirrored_topic_size(mirror)
    }
}

/// The state with which a partition becomes tiered for the first time.
pub(crate) fn first_bucket_state(phase: BucketPhase) -> BucketState {
    BucketState { phase, generation: 1, version: 0, log_start: LogStart(0), objects: None }
}

/// The state of a partition after tiered storage or its backup was switched on or off.
pub(crate) fn switched_state(old: Option<&BucketState>, phase: BucketPhase) -> BucketState {
    match old {
        Some(old) => BucketState {
            phase,
            // The leader may have uploaded a chain in the next generation, which has to expire too.
            generation: old.generation.saturating_add(2),
            version: old.version.saturating_add(1),
            log_start: old.log_start,
            objects: None,
        },
        // Generation 1 proves that a partition has been tiered since its creation.
        None => BucketState { generation: 2, ..first_bucket_state(phase) },
    }
}

/// The state after `remote.storage.enable` has changed. A partition that is leaving tiered storage completes that first, since
/// its replicas need the same log start either way. It begins again afterwards if the setting is true by then.
fn state_after_switch(old: Option<&BucketState>, is_enabled: bool) -> BucketState {
    match old {
        Some(old) if old.phase.is_switching_off() => *old,
        _ if is_enabled => switched_state(old, BucketPhase::Tiered(TieredPhase::Starting)),
        Some(active) if active.phase == TieredPhase::Active => {
            switched_state(old, BucketPhase::Tiered(TieredPhase::Stopping))
        }
        _ => switched_state(old, BucketPhase::Disabled),
    }
}

impl TopicImage {
    /// The state of a partition in the bucket; `None` if the partition was never tiered or backed up.
    pub fn bucket_state(&self, partition: i32) -> Option<&Arc<BucketState>> {
        self.tiered.as_ref()?.get(usize::try_from(partition).ok()?)
    }

    /// The partitions that have a state in the bucket, in the order of their indexes.
    pub fn bucket_states(&self) -> impl Iterator<Item = (TopicIdPartition, &Arc<BucketState>)> {
        let (topic, states) = (self.id, self.tiered.iter().flatten());
        states.zip(0..).map(move |(state, partition)| (TopicIdPartition { topic, partition }, state))
    }

    /// Whether `remote.storage.enable` is true. A partition follows the setting at once, unless it is leaving tiered storage.
    pub(crate) fn is_tiering_enabled(&self) -> bool {
        self.bucket_state(0).is_some_and(|state| {
            state.phase.is_switched_on()
                || (state.phase.is_switching_off() && self.is_set_to_true("remote.storage.enable"))
        })
    }

    /// Whether the records of all partitions are uploaded, either as tiered records or as a backup.
    pub fn is_protected(&self) -> bool {
        !self.is_copy_disabled()
            && self.bucket_state_count() == self.partitions.len()
            && self.bucket_states().all(|(_, state)| state.phase.is_switched_on() || state.phase.is_backup())
    }

    /// Whether `remote.log.copy.disable` is true. Brokers have no default for this setting.
    pub fn is_copy_disabled(&self) -> bool {
        self.is_set_to_true("remote.log.copy.disable")
    }

    fn is_set_to_true(&self, setting: &str) -> bool {
        self.overrides.get(setting).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Number of partitions whose replicas have yet to download their backup.
    pub(crate) fn restoring_count(&self) -> usize {
        self.bucket_states().filter(|(_, state)| state.phase == BackupPhase::Restoring).count()
    }

    pub(crate) fn bucket_state_count(&self) -> usize {
        self.tiered.as_ref().map_or(0, rpds::VectorSync::len)
    }
}

impl Image {
    /// The state of a partition in the bucket; `None` if the partition does not exist or was never tiered or backed up.
    pub fn bucket_state(&self, key: TopicIdPartition) -> Option<&Arc<BucketState>> {
        self.topic_by_id(key.topic)?.bucket_state(key.partition)
    }

    /// The state of a partition, if the partition is tiered.
    pub fn tiered(&self, key: TopicIdPartition) -> Option<&Arc<BucketState>> {
        self.bucket_state(key).filter(|state| state.phase.is_tiered())
    }

    /// Whether some partition has a state in the bucket, a deleted topic may still have objects, or the cluster is being
    /// restored or has a bucket conflict. Takes constant time.
    pub fn uses_tiering(&self) -> bool {
        self.bucket_state_count > 0
            || !self.deleted_tiered_topics.is_empty()
            || self.is_restoring()
            || self.bucket_conflict().is_some()
    }

    /// The topics that are not [protected](TopicImage::is_protected), in the order of their names. `__transaction_state`
    /// is left out, since a restored cluster does not need it.
    pub fn unprotected_topics(&self) -> impl Iterator<Item = &TopicName> {
        let names = self.topics().filter(|topic| !topic.is_protected()).map(|topic| &topic.name);
        names.filter(|name| name.as_str() != TRANSACTIONS_TOPIC)
    }

    /// The deleted topics that may still have objects in the bucket, in the order of their ids.
    pub fn deleted_tiered_topics(&self) -> impl Iterator<Item = (TopicId, &DeletedTieredTopic)> {
        self.deleted_tiered_topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// The entry of [`Self::deleted_tiered_topics`] with this id.
    pub fn deleted_tiered_topic(&self, id: TopicId) -> Option<&DeletedTieredTopic> {
        self.deleted_tiered_topics.get(&id)
    }

    /// Whether the topic is among [`Self::deleted_tiered_topics`].
    pub fn is_deleted_tiered_topic(&self, id: TopicId) -> bool {
        self.deleted_tiered_topics.contains_key(&id)
    }

    pub(super) fn change_tiered_partition(
        &mut self,
        record: &TieredPartitionRecord,
        unknown: &Bytes,
    ) -> Result<(), ApplyError> {
        let topic = self.topic_of(&record.topic_id)?;
        let key = TopicIdPartition { topic: topic.id, partition: record.partition };
        let invalid = |reason: &str| inconsistent(format!("partition {}-{}: {reason}", topic.name, key.partition));
        let state = record.state().map_err(invalid)?;
        state.check().map_err(invalid)?;
        if self.partition(key).is_none() || key.partition as usize > topic.bucket_state_count() {
            return Err(invalid("the partition, or the tiered state of the partition before it, does not exist"));
        }
        // A second reference would force a copy of the topic.
        drop(topic);
        self.set_bucket_states(key.topic, key.partition as usize, [state]);
        self.keep_unknown("TieredPartition", &partition_key(key), unknown);
        Ok(())
    }

    pub(super) fn switch_tiering(&mut self, record: &TieredTopicRecord) -> Result<(), ApplyError> {
        let topic = self.topic_of(&record.topic_id)?;
        let switched = (0..topic.partitions.len() as i32)
            .map(|partition| state_after_switch(topic.bucket_state(partition).map(Arc::as_ref), record.is_enabled));
        self.set_bucket_states(topic.id, 0, switched);
        Ok(())
    }

    /// Replaces or appends the states of consecutive partitions, beginning with the index `first`.
    fn set_bucket_states(&mut self, id: TopicId, first: usize, new: impl IntoIterator<Item = BucketState>) {
        let topic = Arc::make_mut(self.topics.get_mut(&id).expect("the caller has found the topic"));
        let before = topic.bucket_state_count();
        for (index, state) in (first..).zip(new) {
            let states = topic.tiered.get_or_insert_default();
            self.restoring_count += usize::from(state.phase == BackupPhase::Restoring);
            if index < before {
                self.restoring_count -= usize::from(states[index].phase == BackupPhase::Restoring);
                states[index] = Arc::new(state);
            } else {
                states.push_back_mut(Arc::new(state));
            }
        }
        let added = topic.bucket_state_count() - before;
        if added > 0 {
            self.bucket_state_count += added;
            self.account_totals.update(&topic.account, |totals| totals.size += added * TIERED_PARTITION_BYTES);
        }
        self.recent_changes.add(self.end_offset, id);
    }

    pub(super) fn change_deleted_tiered_topic(
        &mut self,
        record: &DeletedTieredTopicRecord,
        unknown: &Bytes,
    ) -> Result<(), ApplyError> {
        let id = TopicId(uuid(&record.topic_id)?);
        let old = self.deleted_tiered_topics.get(&id).cloned();
        let new = match (&old, record.deleted_ms) {
            (None, Some(deleted_ms)) => Some(self.new_deleted_topic(id, deleted_ms, record)?),
            // Otherwise a forged snapshot could make its reader copy a large topic again with every other record.
            (Some(old), _) if old.kept.is_some() && self.topics.contains_key(&id) => {
                return Err(inconsistent(format!("topic {id} is released before its removal")));
            }
            (Some(old), Some(_)) if old.kept.is_some() && !record.is_kept => {
                Some(DeletedTieredTopic { kept: None, ..old.clone() })
            }
            (Some(_), None) => None,
            _ => return Err(inconsistent(format!("topic {id} is deleted, released or forgotten twice"))),
        };
        if let Some(old) = old {
            self.size -= old.size();
            self.account_totals.update(&old.account, |totals| totals.size -= old.size());
            self.deleted_tiered_topics.remove_mut(&id);
            self.keep_unknown("DeletedTieredTopic", &id.to_string(), &Bytes::new());
        }
        if let Some(new) = new {
            self.size += new.size();
            self.account_totals.update(&new.account, |totals| totals.size += new.size());
            self.deleted_tiered_topics.insert_mut(id, new);
            self.keep_unknown("DeletedTieredTopic", &id.to_string(), unknown);
        }
        Ok(())
    }

    fn new_deleted_topic(
        &self,
        id: TopicId,
        deleted_ms: Timestamp,
        record: &DeletedTieredTopicRecord,
    ) -> Result<DeletedTieredTopic, ApplyError> {
        let topic = self.topics.get(&id);
        let (name, account) = if let Some(topic) = topic {
            (topic.name.clone(), topic.account.clone())
        } else {
            let name = TopicName::new(&record.name).map_err(|error| inconsistent(error.to_string()))?;
            (name, Account::from_name(record.account.as_deref()))
        };
        let kept = record.is_kept.then(|| match (&record.kept, topic) {
            (Some(kept), _) => KeptTopic::from_record(id, kept),
            (None, Some(topic)) => KeptTopic::from_topic(topic),
            (None, None) => Err("its settings and states are missing"),
        });
        let kept = kept.transpose().map_err(|reason| inconsistent(format!("kept topic {name}: {reason}")))?;
        Ok(DeletedTieredTopic { name, deleted_ms, kept: kept.map(Arc::new), account })
    }

    /// Adds the records for a snapshot. They have to follow the records of the topics.
    pub(super) fn tiered_topic_records(&self, records: &mut Vec<Record>) {
        for (key, state) in self.topics.values().flat_map(|topic| topic.bucket_states()) {
            let record = TieredPartitionRecord::new(key, state);
            records.push(self.with_unknown("TieredPartition", partition_key(key), record.into()));
        }
        for (id, topic) in self.deleted_tiered_topics() {
            let record = DeletedTieredTopicRecord {
                topic_id: Bytes::copy_from_slice(id.0.as_bytes()),
                name: topic.name.to_string(),
                deleted_ms: Some(topic.deleted_ms),
                account: topic.account.name().map(str::to_owned),
                is_kept: topic.kept.is_some(),
                kept: topic.kept.as_ref().map(|kept| kept.record(id)),
            };
            records.push(self.with_unknown("DeletedTieredTopic", id.to_string(), record.into()));
        }
    }
}

/// The key of a tiered state in [`Image::unknown`].
fn partition_key(key: TopicIdPartition) -> String {
    format!("{}{}", topic_key_prefix(key.topic), key.partition)
}
