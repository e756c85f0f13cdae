// SPDX-License-Identifier: Apache-2.0
//! Restores a topic from its kept states or from a cut, or releases a deleted topic so that the bucket manager deletes its objects.

use bytes::Bytes;
use odradek_model::{BucketState, LeaderEpoch, METADATA_TOPIC, Timestamp, TopicId, TopicIdPartition, TopicName};

use super::ControllerSettings;
use super::capacity::Headroom;
use super::partition_updates::MAX_CHANGES;
use super::restored_partitions::{PartitionRestorer, RestoredPartition, needs_download, topic_records, try_batch};
use crate::records::{DeletedTieredTopicRecord, LiftedRetention};
use crate::{
    DeletedTieredTopic, Image, MirrorEnd, MirrorState, MirroredTopic, OriginalTopic, PastMoment, Record, RestoreStage,
    TopicRestore,
};

/// The copy of a past moment gets -1 for these settings, since the old values could delete its records before a person has read them.
const RETENTION_SETTINGS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// What the bucket manager has copied to the id of a new topic.
#[derive(Clone, Copy)]
pub(super) struct CopiedTopic<'a> {
    pub(super) original: &'a OriginalTopic,
    pub(super) states: &'a [BucketState],
    pub(super) losses: &'a [String],
}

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

fn running_restore(image: &Image, id: TopicId) -> Result<&TopicRestore, String> {
    let restore = image.topic_restore().filter(|restore| restore.id == id && restore.stage != RestoreStage::Failed);
    restore.ok_or_else(|| format!("the restore with the topic id {id} is no longer running"))
}

/// Stores the snapshot for the restore with the new id `id`. The first choice is final.
pub(super) fn choose_snapshot(
    image: &Image,
    settings: &ControllerSettings,
    id: TopicId,
    snapshot: u64,
    recovery_point_ms: Timestamp,
    original: &OriginalTopic,
) -> Result<Vec<Record>, String> {
    let restore = running_restore(image, id)?;
    let Some(moment) = restore.moment.clone().filter(|moment| moment.snapshot.is_none()) else { return Ok(Vec::new()) };
    if !restore.client.may_restore(image, original.id, &original.account) {
        return Err(format!(
            "topic {} belonged to another account at that time; ask an administrator to restore it",
            original.name
        ));
    }
    let moment = Some(PastMoment { snapshot: Some(snapshot), recovery_point_ms, ..moment });
    let restore = TopicRestore { deleted: original.id, moment, ..restore.clone() };
    let trial = new_topic_records(image, settings, &restore, original, &original.content.states, 0)?;
    let mut headroom = Headroom::new(image, settings).for_account(&restore.client.account);
    headroom.take_for_topics(&trial).map_err(|error| error.to_string())?;
    Ok(vec![restore.record()])
}

/// Creates the topic of the restore with the new id `id`, whose objects are copied.
pub(super) fn create_topic(
    image: &Image,
    settings: &ControllerSettings,
    id: TopicId,
    CopiedTopic { original, states, losses }: CopiedTopic<'_>,
    seed: u64,
    now_ms: Timestamp,
) -> Result<Vec<Record>, String> {
    let restore = running_restore(image, id)?;
    if restore.stage != RestoreStage::Copying {
        return Ok(Vec::new());
    }
    if original.id != restore.deleted {
        return Err(format!("the objects come from topic {} instead of {}", original.id, restore.deleted));
    }
    let old = &*original.content;
    let value = |name: &str| old.overrides.get(name).or_else(|| old.mirror.as_ref()?.applied_settings().get(name));
    let [ms, bytes] = RETENTION_SETTINGS.map(|name| value(name).and_then(|text| text.trim().parse().ok()));
    let lifted_retention = restore.moment.is_some().then_some(LiftedRetention { ms, bytes });
    let stage = if states.iter().any(needs_download) { RestoreStage::Downloading } else { RestoreStage::Done };
    let end = |state: &BucketState| (state.tiered_end(), state.objects.map_or(0, |objects| objects.head.created_ms));
    let ends = (0..old.partitions as usize).map(|index| states.get(index).map_or((0, 0), end)).collect();
    let messages = losses.to_vec();
    let restore = TopicRestore { stage, messages, ends, created_ms: now_ms, lifted_retention, ..restore.clone() };
    let mut records = new_topic_records(image, settings, &restore, original, states, seed)?;
    Headroom::new(image, settings).take_for_topics(&records).map_err(|error| error.to_string())?;
    records.push(restore.record());
    Ok(records)
}

/// The records that create the new topic of a restore. The caller has to check the capacity.
pub(super) fn new_topic_records(
    image: &Image,
    settings: &ControllerSettings,
    restore: &TopicRestore,
    original: &OriginalTopic,
    states: &[BucketState],
    seed: u64,
) -> Result<Vec<Record>, String> {
    check_allowed(image, restore)?;
    let OriginalTopic { name, content: kept, .. } = original;
    // A tenant pays for its own copies, or it could fill the allowance of any account whose topic it may read.
    let account = if restore.client.is_tenant { &restore.client.account } else { &original.account };
    let mut overrides = kept.overrides.clone();
    if restore.moment.is_some() {
        overrides.extend(RETENTION_SETTINGS.map(|name| (name.to_owned(), "-1".to_owned())));
    }
    if states.len() != kept.states.len() {
        return Err(format!("topic {name} has {} tiered states, but {} were copied", kept.states.len(), states.len()));
    }
    if kept.partitions as usize > MAX_CHANGES {
        return Err(format!("topic {name} has more than {MAX_CHANGES} partitions; restore the whole cluster instead"));
    }
    let mut restorer = PartitionRestorer::new(image, settings, seed);
    let mut records = topic_records(restore.id, &restore.name, account, &overrides);
    if let Some(old) = &kept.mirror {
        let first_epoch = |index: usize| restorer.first_epoch(kept.highest_epoch, states.get(index));
        let first_epochs = (0..kept.partitions as usize).map_while(first_epoch).collect();
        records.push(mirrored_topic(&restorer, old, first_epochs, restore.name == *name).record(restore.id));
    }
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

/// The state of mirroring of a restored topic. A mirror finds topics by their names, so a copy under another name is
/// writable, as after a failover. A first check is not continued, since its mirror may be gone.
fn mirrored_topic(
    restorer: &PartitionRestorer<'_>,
    old: &MirroredTopic,
    first_epochs: Vec<LeaderEpoch>,
    has_same_name: bool,
) -> MirroredTopic {
    let restored = restorer.mirrored_topic(old, first_epochs.iter().copied());
    let failed_over = MirrorState::Ended(MirrorEnd::FailedOver);
    match old.state {
        state if state.is_first_check() => MirroredTopic { state: MirrorState::Refused, ..restored },
        _ if has_same_name => restored,
        MirrorState::Refused => restored,
        MirrorState::Ended(_) => MirroredTopic { state: failed_over, ends: Vec::new(), ..restored },
        _ => MirroredTopic { state: failed_over, ended_epochs: first_epochs, ..restored },
    }
}

/// Whether the brokers manage the topic with this name.
pub(super) fn is_reserved(name: &TopicName) -> bool {
    name.as_str() == METADATA_TOPIC
        || TopicName::new(&name.collision_form()).is_ok_and(|form| form.belongs_to_brokers())
}

/// Checks everything that does not depend on the original topic.
pub(super) fn check_allowed(image: &Image, restore: &TopicRestore) -> Result<(), String> {
    let TopicRestore { id, name, .. } = restore;
    if image.bucket_conflict().is_some() {
        return Err("there is a bucket conflict; `odradek tiered-storage status` shows how to continue".to_owned());
    }
    if image.is_restoring() {
        return Err("the cluster is being restored; wait until that restore has ended".to_owned());
    }
    if is_reserved(name) {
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

pub(super) fn is_used(image: &Image, id: TopicId) -> bool {
    image.topic_by_id(id).is_some()
        || image.is_deleted_tiered_topic(id)
        || image.deleted_topic_ids().any(|deleted| deleted == id)
}

/// Gives up the restore with the new id `id`, unless its topic was created. The id is recorded as deleted, since the
/// bucket manager needs that proof to delete the copies. The bucket manager must have checked that the id has no
/// other objects. Nothing is checked or copied before the snapshot for a past moment is chosen, so the id stays unknown then.
pub(super) fn fail_restore(image: &Image, id: TopicId, reason: &str, now_ms: Timestamp) -> Vec<Record> {
    let Some(restore) = image.topic_restore_in(RestoreStage::Copying).filter(|restore| restore.id == id) else {
        return Vec::new();
    };
    let mut records = vec![restore.failure_record(reason)];
    if !is_used(image, id) && restore.moment.as_ref().is_none_or(|moment| moment.snapshot.is_some()) {
        let source = image.deleted_tiered_topic(restore.deleted).filter(|_| !restore.client.is_tenant);
        let account = source.map_or(&restore.client.account, |source| &source.account).name();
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
