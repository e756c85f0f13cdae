// SPDX-License-Identifier: Apache-2.0
//! Handles the bucket manager's commands for backups and restores. Repeating a command does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{
    BackupPhase, BrokerEpoch, BrokerId, BucketPhase, BucketState, LeaderEpoch, SnapshotName, TRANSACTIONS_TOPIC,
    Timestamp, TopicId, TopicIdPartition,
};

use super::capacity::Headroom;
use super::cluster_restore::{self, RestoreRecords};
use super::partition_change::raise_leader_epoch;
use super::{CommandProgress, ControllerSettings, Decision, PlantedBug, kept_topics, refill};
use crate::image::switched_state;
use crate::records::TieredPartitionRecord;
use crate::{Image, OriginalTopic, Record, RestoreOrigin, RestoreStage, TopicImage, TopicRestore};

/// Maximum number of partitions in [`AlterBackup::Downloaded`] and [`AlterBackup::Refilled`]; further ones are ignored. Each
/// results in two records of a few hundred bytes, so the batch stays below a mebibyte.
pub const MAX_DOWNLOADED_PARTITIONS: usize = 1_000;

/// Maximum number of partitions that one batch switches, or of topics that it releases. They take about 400 KB.
const MAX_BATCH_RECORDS: usize = 10_000;

/// A command of the bucket manager. It has to be repeated as long as the reply is [`CommandProgress::Incomplete`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AlterBackup {
    /// Stores the value of `remote.log.backup.enable` that the controller's configuration specifies.
    StoreChoice {
        /// Whether the cluster has a backup.
        is_enabled: bool,
    },
    /// Stores those settings of the history that the controller's configuration specifies.
    StoreHistory {
        /// The values by name. Other stored values stay.
        settings: BTreeMap<String, i64>,
    },
    /// If enabled, begins the missing backups, and drops the backup of each topic with `remote.log.copy.disable`.
    /// Otherwise drops all backups. Does nothing during a bucket conflict or the restore of the cluster.
    Switch {
        /// Whether the partitions that are not tiered should have backups.
        is_enabled: bool,
    },
    /// Drops the objects of a backup, so that the leader uploads its log again.
    Reset {
        /// The partition.
        key: TopicIdPartition,
        /// The generation to drop. A backup in another generation stays as it is.
        generation: u32,
        /// The partition's highest generation in the bucket.
        highest_listed: u32,
    },
    /// Stops keeping deleted topics, except one whose objects a restore is copying.
    Release {
        /// The topics that were deleted at or before this time are released.
        deleted_by_ms: Timestamp,
    },
    /// Ends the copying of a cluster's restore.
    Plan {
        /// The uploaded snapshot under this cluster's id, whose objects are all copied.
        plan: SnapshotName,
        /// The source of the plan.
        origin: RestoreOrigin,
    },
    /// Ends a restore that has found no backup, which lets clients into the empty cluster. It is rejected once there is a plan.
    StartEmpty,
    /// Loads the next batch of the plan. The downloads begin with the last batch.
    Load {
        /// The snapshot from which the records were read.
        plan: SnapshotName,
        /// All records of the plan, including the loaded ones.
        records: RestoreRecords,
        /// Random seed of replica placement.
        placement_seed: u64,
    },
    /// Puts the partitions into service whose replicas have all downloaded the backup, and skips the others.
    Downloaded(Vec<DownloadedPartition>),
    /// Ends the refills of these partitions, each of whose leaders has reported a complete log in this leader epoch.
    Refilled(BTreeMap<TopicIdPartition, LeaderEpoch>),
    /// Ends the restore of the cluster, which lets clients in. It is rejected while a partition is restoring, or a
    /// downloaded one has no leader.
    Finish,
    /// Stores the snapshot from which a topic's past moment is restored. It is rejected if the topic could not be created.
    ChooseSnapshot {
        /// The id of the new topic, under which the bucket must not contain any object yet.
        id: TopicId,
        /// The number of the snapshot.
        snapshot: u64,
        /// The time of the snapshot's cut.
        recovery_point_ms: Timestamp,
        /// The topic in that cut.
        original: OriginalTopic,
    },
    /// Creates the topic of a topic's restore, after its objects were copied.
    CreateTopic {
        /// The id of the new topic.
        id: TopicId,
        /// The topic that was copied.
        original: OriginalTopic,
        /// Its states up to the cut, and without the objects that were given up.
        states: Vec<BucketState>,
        /// Descriptions of the offsets that were given up.
        losses: Vec<String>,
        /// Random seed of replica placement.
        placement_seed: u64,
    },
    /// Gives up a topic's restore. Does nothing once the topic is created.
    FailTopic {
        /// The id that the new topic was to get.
        id: TopicId,
        /// The error that `odradek topic restore` prints.
        reason: String,
    },
}

/// The replicas of a partition that have downloaded its backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DownloadedPartition {
    /// The partition.
    pub key: TopicIdPartition,
    /// The brokers, each with the epoch of the process that has reported the download.
    pub brokers: Vec<(BrokerId, BrokerEpoch)>,
}

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterBackup,
    now_ms: Timestamp,
) -> Decision<Result<CommandProgress, String>> {
    let complete = |records: Vec<Record>| Decision { records, reply: CommandProgress::Complete };
    let outcome = match command {
        AlterBackup::StoreChoice { is_enabled } => Ok(complete(store_choice(image, *is_enabled))),
        AlterBackup::StoreHistory { settings } => Ok(complete(store_history(image, settings))),
        AlterBackup::Switch { .. } if image.bucket_conflict().is_some() || image.is_restoring() => {
            Ok(complete(Vec::new()))
        }
        AlterBackup::Switch { is_enabled: true } => Ok(switch_on(image, settings)),
        AlterBackup::Switch { is_enabled: false } => Ok(switch_off(image)),
        AlterBackup::Reset { key, generation, highest_listed } => {
            reset(image, *key, *generation, *highest_listed).map(complete)
        }
        AlterBackup::Release { deleted_by_ms } => Ok(first_batch(kept_topics::release(image, *deleted_by_ms))),
        AlterBackup::Plan { plan, origin } => cluster_restore::set_plan(image, *plan, origin).map(complete),
        AlterBackup::Load { plan, records, placement_seed } => {
            cluster_restore::load(image, settings, *plan, records, *placement_seed)
        }
        AlterBackup::Downloaded(partitions) => Ok(complete(end_downloads(image, settings, partitions))),
        AlterBackup::Refilled(partitions) => {
            let partitions = partitions.iter().take(MAX_DOWNLOADED_PARTITIONS);
            Ok(complete(partitions.flat_map(|(key, epoch)| refill::end(image, *key, *epoch)).collect()))
        }
        AlterBackup::StartEmpty => cluster_restore::start_empty(image).map(complete),
        AlterBackup::Finish => cluster_restore::finish(image).map(complete),
        AlterBackup::ChooseSnapshot { id, snapshot, recovery_point_ms, original } => {
            kept_topics::choose_snapshot(image, settings, *id, *snapshot, *recovery_point_ms, original).map(complete)
        }
        AlterBackup::CreateTopic { id, original, states, losses, placement_seed } => {
            let copied = kept_topics::CopiedTopic { original, states, losses };
            kept_topics::create_topic(image, settings, *id, copied, *placement_seed, now_ms).map(complete)
        }
        AlterBackup::FailTopic { id, reason } => Ok(complete(kept_topics::fail_restore(image, *id, reason, now_ms))),
    };
    match outcome {
        Ok(decision) => decision.map(Ok),
        Err(reason) => Decision { records: Vec::new(), reply: Err(reason) },
    }
}

fn store_choice(image: &Image, is_enabled: bool) -> Vec<Record> {
    let mut bucket = image.bucket().clone();
    let old = bucket.is_backup_enabled.replace(is_enabled);
    if old == Some(is_enabled) { Vec::new() } else { vec![bucket.record()] }
}

fn store_history(image: &Image, settings: &BTreeMap<String, i64>) -> Vec<Record> {
    let mut bucket = image.bucket().clone();
    bucket.history_settings.extend(settings.clone());
    if bucket == *image.bucket() { Vec::new() } else { vec![bucket.record()] }
}

fn first_batch(mut all: impl Iterator<Item = Record>) -> Decision<CommandProgress> {
    let records = all.by_ref().take(MAX_BATCH_RECORDS).collect();
    let reply = if all.next().is_some() { CommandProgress::Incomplete } else { CommandProgress::Complete };
    Decision { records, reply }
}

fn switch_on(image: &Image, settings: &ControllerSettings) -> Decision<CommandProgress> {
    let mut topics: Vec<_> = image
        .topics()
        .filter(|topic| {
            topic.name.as_str() != TRANSACTIONS_TOPIC && !topic.is_tiering_enabled() && !topic.is_copy_disabled()
        })
        .collect();
    // All applications depend on the internal topics, so these get their states even if the metadata is full.
    topics.sort_by_key(|topic| !topic.name.is_internal());
    let mut headroom = Headroom::new(image, settings);
    let begun = topics.into_iter().flat_map(|topic| {
        let records = missing_backups(topic);
        let taken = if topic.name.is_internal() {
            headroom.take_for_internal_topic(&records)
        } else {
            headroom.take_for_topics(&records)
        };
        if taken.is_ok() { records } else { Vec::new() }
    });
    // A backup without uploads would keep expired records and deleted keys for ever.
    let excluded = image.topics().filter(|topic| topic.is_copy_disabled());
    first_batch(begun.chain(drop_backups(excluded.flat_map(|topic| topic.bucket_states()))))
}

fn missing_backups(topic: &TopicImage) -> Vec<Record> {
    let records = (0..topic.partitions.len() as i32).filter_map(|partition| {
        let state = match topic.bucket_state(partition) {
            Some(old) if old.phase != BucketPhase::Disabled => return None,
            old => switched_state(old.map(Arc::as_ref), BucketPhase::Backup(BackupPhase::Uploading)),
        };
        Some(state_record(TopicIdPartition { topic: topic.id, partition }, &state))
    });
    records.collect()
}

fn switch_off(image: &Image) -> Decision<CommandProgress> {
    first_batch(drop_backups(image.topics().flat_map(|topic| topic.bucket_states())))
}

fn drop_backups<'a>(
    states: impl Iterator<Item = (TopicIdPartition, &'a Arc<BucketState>)>,
) -> impl Iterator<Item = Record> {
    let backups = states.filter(|(_, state)| state.phase == BackupPhase::Uploading);
    backups.map(|(key, old)| state_record(key, &switched_state(Some(&**old), BucketPhase::Disabled)))
}

fn reset(image: &Image, key: TopicIdPartition, generation: u32, highest_listed: u32) -> Result<Vec<Record>, String> {
    let Some(old) = image
        .bucket_state(key)
        .filter(|old| (old.phase, old.generation) == (BucketPhase::Backup(BackupPhase::Uploading), generation))
    else {
        return Ok(Vec::new());
    };
    let highest = generation.max(highest_listed);
    let generation = highest.checked_add(2).ok_or_else(|| {
        let prefix = format!("{}/{:010}", key.topic.0.simple(), key.partition);
        format!("generation {highest} under {prefix} is too high; move its objects out of the bucket")
    })?;
    Ok(vec![state_record(key, &BucketState { generation, version: old.version + 1, objects: None, ..**old })])
}

fn end_downloads(image: &Image, settings: &ControllerSettings, partitions: &[DownloadedPartition]) -> Vec<Record> {
    let mut records = Vec::new();
    let mut ended = BTreeSet::new();
    for DownloadedPartition { key, brokers } in partitions.iter().take(MAX_DOWNLOADED_PARTITIONS) {
        let Some((partition, old)) = image.partition(*key).zip(image.bucket_state(*key)) else { continue };
        // A restarted broker wipes its log again, so the report of its previous process proves nothing.
        let has_downloaded =
            |id: &BrokerId| image.broker(*id).is_some_and(|broker| brokers.contains(&(*id, broker.epoch)));
        let is_complete = partition.replicas.iter().all(has_downloaded);
        let is_complete = is_complete
            || (settings.planted.has(PlantedBug::DownloadedByOneReplica)
                && partition.replicas.iter().any(has_downloaded));
        // A replica whose log counts as lost is elected only while the partition is being restored.
        let awaits_election = partition.leader.is_none() && !partition.lost_logs.is_empty();
        if old.phase == BackupPhase::Restoring && is_complete && !awaits_election && ended.insert(*key) {
            let state =
                BucketState { phase: BucketPhase::Backup(BackupPhase::Uploading), version: old.version + 1, ..**old };
            records.extend([state_record(*key, &state), raise_leader_epoch(*key, partition)]);
        }
    }
    if let Some(restore) = image.topic_restore_in(RestoreStage::Downloading)
        && let Some(topic) = image.topic_by_id(restore.id)
        && topic.restoring_count() == ended.iter().filter(|key| key.topic == topic.id).count()
    {
        records.push(TopicRestore { stage: RestoreStage::Done, ..restore.clone() }.record());
    }
    records
}

fn state_record(key: TopicIdPartition, state: &BucketState) -> Record {
    TieredPartitionRecord::new(key, state).into()
}
