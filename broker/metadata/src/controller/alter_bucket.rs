// SPDX-License-Identifier: Apache-2.0
//! Handles the commands of the bucket manager, the task beside the active controller that uploads snapshots of the
//! metadata and deletes objects. Repeating a command does no harm.

use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_model::{
    BACKUP_ENABLE, BucketPhase, LeaderEpoch, LogStart, ProducerId, SnapshotName, TieredObjects, TieredPhase, TopicId,
    TopicIdPartition,
};

use super::partition_change::skip_lost_epochs;
use super::{ControllerSettings, Decision};
use crate::records::{DeletedTieredTopicRecord, RecheckMirrorsRecord, TieredPartitionRecord};
use crate::{BucketConflict, ConflictReason, Image, Record};

/// Maximum number of topics that one command forgets; further ones are ignored. Their records take 200 KB.
pub const MAX_FORGOTTEN_TOPICS: usize = 10_000;

/// A command of the bucket manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AlterBucket {
    /// Begins a bucket conflict if one of the listed snapshots is unknown. The controller makes this comparison because
    /// its metadata is newer than the listing: a deposed controller lacks its successor's names, but cannot commit.
    CheckSnapshots {
        /// The newest snapshots in the bucket.
        listed: Vec<SnapshotName>,
        /// A random number for the id of a new conflict.
        random: u64,
    },
    /// Commits the name of the next snapshot, before its upload.
    NameSnapshot(SnapshotName),
    /// Forgets deleted topics whose objects are gone. Kept topics are skipped.
    ForgetTopics(BTreeSet<TopicId>),
    /// Skips the producer ids of an unknown snapshot, whose cluster may have skipped ids itself.
    SkipProducerIds {
        /// The next producer id in that snapshot.
        used: ProducerId,
    },
    /// Moves one partition forward to what the bucket contains.
    Adopt {
        /// The conflict whose adoption a person has approved.
        conflict_id: i64,
        /// What the bucket manager has found.
        partition: Box<AdoptedPartition>,
    },
    /// Ends the conflict after all partitions were adopted.
    EndConflict {
        /// The conflict whose adoption a person has approved.
        conflict_id: i64,
        /// The highest number of a snapshot in the bucket when the adoption began.
        adopted_through: u64,
    },
}

/// What the bucket contains for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdoptedPartition {
    /// The partition.
    pub key: TopicIdPartition,
    /// The generation in this cluster's metadata when the bucket manager began its search.
    pub generation: u32,
    /// The highest log start that the bucket manager has found.
    pub log_start: LogStart,
    /// A chain that is complete down to that start. It counts only if it ends above the tiered end, or at the
    /// tiered end in a newer generation.
    pub objects: Option<TieredObjects>,
    /// Whether the other cluster has deleted this cluster's chain. The partition then starts over from its leader's log.
    pub is_chain_deleted: bool,
    /// The highest leader epoch that the bucket manager has found.
    pub highest_epoch: LeaderEpoch,
}

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterBucket,
) -> Decision<Result<(), &'static str>> {
    match alter(image, settings, command) {
        Ok(records) => Decision { records, reply: Ok(()) },
        Err(reason) => Decision { records: Vec::new(), reply: Err(reason) },
    }
}

fn alter(image: &Image, settings: &ControllerSettings, command: &AlterBucket) -> Result<Vec<Record>, &'static str> {
    if !image.uses_tiering() && !settings.is_enabled(BACKUP_ENABLE) && image.bucket().is_backup_enabled != Some(true) {
        return Err("the cluster has neither tiered topics nor backups");
    }
    let current_conflict = image.bucket_conflict().map(|conflict| conflict.id);
    let mut bucket = image.bucket().clone();
    match command {
        AlterBucket::CheckSnapshots { listed, random } => {
            let unknown = listed.iter().copied().filter(|name| !bucket.is_known(*name)).max();
            if unknown <= bucket.newest_unknown {
                return Ok(Vec::new());
            }
            bucket.newest_unknown = unknown;
            let conflict =
                BucketConflict { id: BucketConflict::id_from(*random), reason: ConflictReason::UnknownSnapshot };
            bucket.conflict = bucket.conflict.or(Some(conflict));
            // Clients are served during the conflict, so they need unused ids from its beginning.
            let skip = current_conflict.is_none().then(|| image.skip_lost_producer_ids());
            Ok(skip.into_iter().chain([bucket.record()]).collect())
        }
        AlterBucket::SkipProducerIds { used } if *used > ProducerId::MAX / 2 => {
            Err("the producer ids in the unknown snapshot are too high; move that snapshot out of the bucket")
        }
        AlterBucket::SkipProducerIds { used } if image.has_skipped_producer_id(*used) => Ok(Vec::new()),
        AlterBucket::SkipProducerIds { used } => Ok(vec![image.skip_producer_ids_after(*used)]),
        AlterBucket::NameSnapshot(name) if name.number <= bucket.highest_number() => {
            Err("the number of the snapshot does not rise")
        }
        AlterBucket::NameSnapshot(_) if image.are_uploads_paused() => {
            Err("uploads are paused until all brokers have restarted with the new URL of the bucket")
        }
        AlterBucket::NameSnapshot(name) => {
            bucket.add_snapshot(*name);
            Ok(vec![bucket.record()])
        }
        // The other cluster may have uploaded further objects of these topics.
        AlterBucket::ForgetTopics(_) if current_conflict.is_some() => Err("the cluster has a bucket conflict"),
        AlterBucket::ForgetTopics(topics) => {
            let is_released = |id| image.deleted_tiered_topic(id).is_some_and(|topic| topic.kept.is_none());
            let recorded = topics.iter().take(MAX_FORGOTTEN_TOPICS).filter(|id| is_released(**id));
            let ids = recorded.map(|id| Bytes::copy_from_slice(id.0.as_bytes()));
            Ok(ids.map(|topic_id| Record::from(DeletedTieredTopicRecord { topic_id, ..Default::default() })).collect())
        }
        AlterBucket::Adopt { conflict_id, .. } | AlterBucket::EndConflict { conflict_id, .. }
            if current_conflict != Some(*conflict_id) =>
        {
            Err("the approved conflict is no longer the current one")
        }
        AlterBucket::Adopt { partition, .. } => adopt(image, partition),
        AlterBucket::EndConflict { adopted_through, .. } => {
            bucket.end_conflict(*adopted_through);
            let mut records = vec![image.skip_lost_producer_ids(), bucket.record()];
            records.extend(image.recheck_mirrored_topics());
            Ok(records)
        }
    }
}

fn adopt(image: &Image, adopted: &AdoptedPartition) -> Result<Vec<Record>, &'static str> {
    let key = adopted.key;
    let (partition, old) = image.partition(key).zip(image.bucket_state(key)).ok_or("the topic was deleted")?;
    if (old.phase, old.generation) != (BucketPhase::Tiered(TieredPhase::Active), adopted.generation) {
        return Err("tiered storage was switched off for the topic");
    }
    let mut new = old.starting_at(adopted.log_start);
    if let Some(objects) = adopted.objects
        && objects.head.name.end > new.log_start.0
        && (objects.head.name.end, objects.head.name.generation) > (new.tiered_end(), new.generation)
        && objects.head.name.generation >= new.generation
    {
        new.generation = objects.head.name.generation;
        new.objects = Some(TieredObjects { is_adopted: true, ..objects });
    } else if adopted.is_chain_deleted {
        // As after a switch, the leader settles the log start, and uploads its local records again.
        new.generation = new.generation.checked_add(2).ok_or("the partition's generation is too high")?;
        new.phase = BucketPhase::Tiered(TieredPhase::Starting);
        new.objects = None;
    }
    if new == **old {
        return Ok(Vec::new());
    }
    new.check()?;
    new.version += 1;
    // In the new epoch the leader compares its log with the head, and restarts the log if they differ.
    let new_epoch =
        skip_lost_epochs(key, partition, adopted.highest_epoch).ok_or("a leader epoch in the bucket is too high")?;
    let mut records = vec![TieredPartitionRecord::new(key, &new).into(), new_epoch];
    // The lost metadata may have promoted the topic, so the mirror must not append to the adopted records unchecked.
    if image.topic_by_id(key.topic).and_then(|topic| topic.mirror.as_ref()).is_some_and(|old| old.state.is_copied()) {
        records.push(RecheckMirrorsRecord { topic_id: Some(Bytes::copy_from_slice(key.topic.0.as_bytes())) }.into());
    }
    Ok(records)
}
