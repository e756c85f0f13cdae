// SPDX-License-Identifier: Apache-2.0
//! Restores a deleted topic that is still kept, or releases it so that the bucket manager deletes its objects.

use bytes::Bytes;
use odradek_model::{BucketState, MANAGED_TOPICS, METADATA_TOPIC, Timestamp, TopicId, TopicIdPartition};

use super::ControllerSettings;
use super::capacity::Headroom;
use super::partition_updates::MAX_CHANGES;
use super::restored_partitions::{PartitionRestorer, RestoredPartition, needs_download, topic_records, try_batch};
use crate::records::DeletedTieredTopicRecord;
use crate::{DeletedTieredTopic, Image, Record, RestoreStage, TopicRestore};

/// The records that release the topics which were deleted by a time, except one whose objects are being copied.
pub(super) fn release(image: &Image, deleted_by_ms: Timestamp) -> impl Iterator<Item = Record> {
    let source = image.topic_restore_in(RestoreStage::Copying).map(|restore| restore.deleted);
    image
        .deleted_tiered_topics()
        .filter(move |(id, topic)| topic.kept.is_some() && topic.deleted_ms <= deleted_by_ms && Some(*id) != source)
        .map(|(id, topic)| release_record(id, topic))
}

pub(super) fn release_record(id: TopicId, topic: &DeletedTieredTopic) -> Record {
    let topic_id = Bytes::copy_from_slice(id.0.as_bytes());
    DeletedTieredTopicRecord { topic_id, deleted_ms: Some(topic.deleted_ms), ..Default::default() }.into()
}

/// Creates the topic of the restore with the new id `id`, whose objects are copied.
pub(super) fn create_topic(
    image: &Image,
    settings: &ControllerSettings,
    id: TopicId,
    states: &[BucketState],
    losses: &[String],
    seed: u64,
) -> Result<Vec<Record>, String> {
    let restore = image.topic_restore().filter(|restore| restore.id == id && restore.stage != RestoreStage::Failed);
    let restore = restore.ok_or_else(|| format!("the restore with the topic id {id} is no longer running"))?;
    if restore.stage != RestoreStage::Copying {
        return Ok(Vec::new());
    }
    let mut records = new_topic_records(image, settings, restore, states, seed)?;
    Headroom::new(image, settings).take_for_topics(&records).map_err(|error| error.to_string())?;
    let stage = if states.iter().any(needs_download) { RestoreStage::Downloading } else { RestoreStage::Done };
    let end = |state: &BucketState| (state.tiered_end(), state.objects.map_or(0, |objects| objects.head.created_ms));
    let kept = image.deleted_tiered_topic(restore.deleted).and_then(|topic| topic.kept.as_ref());
    let partitions = kept.map_or(0, |kept| kept.partitions as usize);
    let ends = (0..partitions).map(|index| states.get(index).map_or((0, 0), end)).collect();
    records.push(TopicRestore { stage, messages: losses.to_vec(), ends, ..restore.clone() }.record());
    Ok(records)
}

/// The records that create the new topic of a restore. The caller has to check the capacity.
pub(super) fn new_topic_records(
    image: &Image,
    settings: &ControllerSettings,
    restore: &TopicRestore,
    states: &[BucketState],
    seed: u64,
) -> Result<Vec<Record>, String> {
    check_allowed(image, restore)?;
    let Some(DeletedTieredTopic { name, kept: Some(kept), account, .. }) = image.deleted_tiered_topic(restore.deleted)
    else {
        return Err(format!("the deleted topic with the id {} is no longer kept", restore.deleted));
    };
    if states.len() != kept.states.len() {
        return Err(format!("topic {name} has {} tiered states, but {} were copied", kept.states.len(), states.len()));
    }
    if kept.partitions as usize > MAX_CHANGES {
        return Err(format!("topic {name} has more than {MAX_CHANGES} partitions; restore the whole cluster instead"));
    }
    let mut restorer = PartitionRestorer::new(image, settings, seed);
    let mut records = topic_records(restore.id, &restore.name, account, &kept.overrides);
    for partition in 0..kept.partitions {
        records.extend(restorer.records(&RestoredPartition {
            key: TopicIdPartition { topic: restore.id, partition },
            topic: &restore.name,
            replication_factor: kept.replication_factor as usize,
            leader_epoch: kept.highest_epoch,
            state: states.get(partition as usize),
        })?);
    }
    try_batch(image, &records)?;
    Ok(records)
}

fn check_allowed(image: &Image, restore: &TopicRestore) -> Result<(), String> {
    let TopicRestore { id, name, .. } = restore;
    if image.bucket_conflict().is_some() {
        return Err("there is a bucket conflict; `odradek tiered-storage status` shows how to continue".to_owned());
    }
    if image.is_restoring() {
        return Err("the cluster is being restored; wait until that restore has ended".to_owned());
    }
    if name.as_str() == METADATA_TOPIC || MANAGED_TOPICS.contains(&name.collision_form().as_str()) {
        return Err(format!("the name {name} is reserved for an internal topic; choose another name"));
    }
    if let Some(existing) = image.colliding_topic(name) {
        return Err(format!("topic {existing} already exists; restore under a name other than {name}, with --as"));
    }
    if id.is_zero() || is_used(image, *id) {
        return Err(format!("the topic id {} is zero or was used before; choose a random one", id.0.simple()));
    }
    Ok(())
}

fn is_used(image: &Image, id: TopicId) -> bool {
    image.topic_by_id(id).is_some()
        || image.is_deleted_tiered_topic(id)
        || image.deleted_topic_ids().any(|deleted| deleted == id)
}

/// Gives up the restore with the new id `id`, unless its topic was created. The id is recorded as deleted, since the
/// bucket manager needs that proof to delete the copies. The bucket manager must have checked that the id has no
/// other objects.
pub(super) fn fail_restore(image: &Image, id: TopicId, reason: &str, now_ms: Timestamp) -> Vec<Record> {
    let Some(restore) = image.topic_restore_in(RestoreStage::Copying).filter(|restore| restore.id == id) else {
        return Vec::new();
    };
    let mut records = vec![restore.failure_record(reason)];
    if !is_used(image, id) {
        let account = image.deleted_tiered_topic(restore.deleted).and_then(|source| source.account.name());
        records.push(Record::from(DeletedTieredTopicRecord {
            topic_id: Bytes::copy_from_slice(id.0.as_bytes()),
            name: restore.name.to_string(),
            deleted_ms: Some(now_ms),
            account: account.map(str::to_owned),
            ..Default::default()
        }));
    }
    records
}
