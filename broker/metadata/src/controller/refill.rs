// SPDX-License-Identifier: Apache-2.0
//! Refills a partition from its backup after the loss of its logs. Otherwise an empty leader would replace the backup.
//!
//! In a running cluster, a refill begins with an unclean election. The partition enters the phase `Restoring`, in which the elected
//! replica downloads the records of the backup that its own log lacks. The other replicas keep their logs and follow afterwards, so a refill
//! waits for no broker but the leader.
//!
//! During a restore, no client has written to the partition, so the bucket has all of its records, and any replica may be elected.
//! If the download has already ended, it begins again in the same batch.

use odradek_model::{
    BackupPhase, BrokerId, BucketPhase, BucketState, LeaderEpoch, TIERED_STORAGE_ENABLE, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::ControllerSettings;
use super::partition_change::{Election, PartitionChange, raise_leader_epoch};
use crate::records::{RecordBody, TieredPartitionRecord};
use crate::{Doubt, Image, Record, TopicImage};

/// Why an unclean election was allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Permission {
    /// A person has requested the election, and has thereby given up the other replicas.
    Request,
    /// The topic prefers availability, or the controller needs no permission. An intact follower then leads at once, without
    /// waiting for the store.
    Setting,
}

/// The record of a partition's change, preceded by the beginning of a refill if the change needs one.
pub(super) fn with_refill(
    image: &Image,
    settings: &ControllerSettings,
    change: Record,
    permission: Permission,
) -> Vec<Record> {
    begin(image, settings, &change, permission).into_iter().chain([change]).collect()
}

fn begin(image: &Image, settings: &ControllerSettings, change: &Record, permission: Permission) -> Option<Record> {
    let RecordBody::Partition(next) = &change.body else { return None };
    if !next.recovering || next.leader < 0 || !settings.is_enabled(TIERED_STORAGE_ENABLE) {
        return None;
    }
    let key = TopicIdPartition { topic: TopicId(Uuid::from_slice(&next.topic_id).ok()?), partition: next.partition };
    let (topic, old, leader) = (image.topic_by_id(key.topic)?, image.partition(key)?, BrokerId(next.leader));
    let state = topic.bucket_state(key.partition).filter(|state| has_backup(state))?;
    let is_unclean = !old.isr.contains(&leader) && !old.elr.contains(&leader);
    let lacks_log = old.lost_logs.contains(&leader) || !old.original_replicas().any(|replica| replica == leader);
    // An only replica is elected without anyone's decision, and the snapshot of its volume can look like a loss of power.
    let may_be_old_copy = old.is_older_copy(leader) || old.replicas.len() == 1;
    let is_needed = is_unclean && (lacks_log || may_be_old_copy || permission == Permission::Request);
    (is_needed && !topic.is_copy_disabled() && !image.is_restoring_topic(key.topic))
        .then(|| phase_record(key, state, BackupPhase::Restoring))
}

/// The records that end a refill. There are none after another election, since the new leader's log has to be compared too.
pub(super) fn end(image: &Image, key: TopicIdPartition, leader_epoch: LeaderEpoch) -> Vec<Record> {
    match image.partition(key).zip(image.bucket_state(key)) {
        Some((partition, state)) if image.is_refilling(key) && partition.leader_epoch == leader_epoch => {
            vec![phase_record(key, state, BackupPhase::Uploading), raise_leader_epoch(key, partition)]
        }
        _ => Vec::new(),
    }
}

/// The records that give up a topic's refills. Its leaders continue with the records that they have.
pub(super) fn give_up(image: &Image, topic: &TopicImage) -> Vec<Record> {
    let partitions = topic.bucket_states().zip(&topic.partitions);
    partitions.flat_map(|((key, _), partition)| end(image, key, partition.leader_epoch)).collect()
}

/// Adds the record of a change that follows from a broker's state. A second record repeats the download, if that is necessary.
pub(super) fn add_change(
    records: &mut Vec<Record>,
    image: &Image,
    settings: &ControllerSettings,
    key: TopicIdPartition,
    mut change: PartitionChange<'_>,
    may_lead: impl Fn(BrokerId) -> bool,
) {
    let old = change.partition;
    let has_loss = change.lost_log.is_some()
        || !old.lost_logs.is_empty()
        || change.doubted.iter().any(|(_, doubt)| *doubt == Doubt::OlderCopy);
    let is_downloading = || {
        image.bucket_state(key).is_some_and(|state| state.phase == BackupPhase::Restoring) && !image.is_refilling(key)
    };
    if !has_loss || !(image.is_restoring() || is_downloading()) {
        let record = change.build(may_lead);
        records.extend(record.into_iter().flat_map(|record| with_refill(image, settings, record, Permission::Setting)));
        return;
    }
    (change.election, change.awaits_reports) = (Election::Unclean, false);
    let Some(mut record) = change.build(may_lead) else { return };
    if let RecordBody::Partition(next) = &mut record.body
        && !old.isr.contains(&BrokerId(next.leader))
        && let Some(state) = image.bucket_state(key).filter(|state| has_backup(state))
    {
        // The epoch counts as unclean, since a surviving replica may have to truncate what a coordinator has appended.
        next.unclean_epoch = None;
        records.push(phase_record(key, state, BackupPhase::Restoring));
    }
    records.push(record);
}

/// Whether the partition is in service, and has a backup with objects. During a restore, it has got its records by a download.
pub(super) fn has_backup(state: &BucketState) -> bool {
    state.phase == BackupPhase::Uploading && state.objects.is_some()
}

fn phase_record(key: TopicIdPartition, old: &BucketState, phase: BackupPhase) -> Record {
    let state = BucketState { phase: BucketPhase::Backup(phase), version: old.version + 1, ..*old };
    TieredPartitionRecord::new(key, &state).into()
}
