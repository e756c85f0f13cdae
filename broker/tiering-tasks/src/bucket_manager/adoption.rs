// SPDX-License-Identifier: Apache-2.0
//! Ends a bucket conflict, once a person has approved it, by moving each partition forward to the newest records in
//! the bucket.
//!
//! Each step can be repeated, so the next controller simply starts over. A damaged object that could change the choice of a chain is
//! skipped only if it has a substitute. Otherwise the adoption waits, and the status names the object, until it is readable or a
//! person has removed it.
//!
//! A copy of a cluster also causes a conflict in the original, and only a person knows which of the two counts. The
//! original *resumes* instead: it ends the conflict without changing any partition.
//!
//! `search` chooses the chain of a partition, `rivals` compares it with the objects that compete with it, and `lost_head` describes
//! a chain whose last records are only in substitutes.

mod lost_head;
mod rivals;
mod search;

use std::collections::BTreeMap;

use odradek_metadata::{AlterBackup, AlterBucket, Image};
use odradek_model::{
    ADOPT_STALL_ID, BackupPhase, BucketPhase, RESUME_STALL_ID, TieredPhase, TopicDefaults, TopicIdPartition,
    TopicOverrides, TopicSettings,
};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{Evidence, decode_snapshot, max_snapshot_bytes};
use odradek_tiering::keys::{ParsedKey, parse_key, partition_prefix, snapshot_key, topic_prefix};
use tracing::{info, warn};

use self::search::Search;
use super::requests::{BackOff, Listing, alter_backup_fully, execute};
use super::snapshots::list_and_check;
use super::{BucketManager, ManagerError, ManagerParts};
use crate::bucket::RemoteError;
use crate::chain;

/// The progress of an adoption.
struct Adoption {
    /// The content of the newest unknown snapshot, if the bucket contains one.
    lost: Option<Evidence>,
    /// The highest number of a snapshot in the bucket when the adoption began.
    adopted_through: u64,
    remaining: Vec<TopicIdPartition>,
}

/// Waits for the approval of the conflict, and returns when the conflict has ended.
pub(super) async fn run(manager: &BucketManager, conflict_id: i64) {
    let parts = &manager.parts;
    let mut applied = parts.metadata.applied();
    let mut back_off = BackOff::new(&parts.settings);
    let mut adoption = None;
    let mut needs_snapshot = true;
    let is_approved =
        |name: &'static str| parts.settings.current_number(&parts.metadata.image(), parts.id, name) == conflict_id;
    loop {
        while !is_approved(ADOPT_STALL_ID) && !is_approved(RESUME_STALL_ID) {
            adoption = None;
            if needs_snapshot {
                // Clients need unused ids during the conflict. The adoption reads the snapshot again, and reports
                // its errors.
                needs_snapshot = matches!(
                    Box::pin(read_snapshot_and_skip_ids(parts)).await,
                    Err(ManagerError::Remote(RemoteError::Unavailable(_)))
                );
                if needs_snapshot {
                    back_off.wait().await;
                }
                continue;
            }
            // The cache owns the sender, so this wait cannot fail.
            let _ = applied.changed().await;
        }
        let outcome = if is_approved(RESUME_STALL_ID) || manager.planted.has(PlantedBug::AdoptionOnlyEndsConflict) {
            resume(parts, conflict_id).await.map(|()| true)
        } else {
            take_step(manager, conflict_id, &mut adoption).await
        };
        let outcome = outcome.map_err(|error| match error {
            ManagerError::Remote(damage @ RemoteError::Damaged { .. }) => {
                ManagerError::Other(format!("{damage}; restore it, or move it out of the bucket to go on without it"))
            }
            other => other,
        });
        match manager.record_outcome("end the bucket conflict", outcome) {
            Some(true) => return,
            Some(false) => back_off = BackOff::new(&parts.settings),
            None => back_off.wait().await,
        }
    }
}

async fn resume(parts: &ManagerParts, conflict_id: i64) -> Result<(), ManagerError> {
    let adopted_through = list_and_check(parts, None).await?.highest_number;
    info!(conflict_id, "resuming tiered storage with the cluster's own metadata");
    execute(parts, AlterBucket::EndConflict { conflict_id, adopted_through }).await
}

/// Begins the adoption, adopts one partition, or ends the conflict. Returns whether the conflict has ended.
async fn take_step(
    manager: &BucketManager,
    conflict_id: i64,
    progress: &mut Option<Adoption>,
) -> Result<bool, ManagerError> {
    let parts = &manager.parts;
    let Some(adoption) = progress.as_mut() else {
        *progress = Some(begin(parts).await?);
        info!(conflict_id, "adoption of the bucket was approved; searching for newer records");
        return Ok(false);
    };
    let Some(&key) = adoption.remaining.last() else {
        execute(parts, AlterBucket::EndConflict { conflict_id, adopted_through: adoption.adopted_through }).await?;
        return Ok(true);
    };
    let state = parts.metadata.image().bucket_state(key).map(|state| **state);
    if let Some(state) = state.filter(|state| state.phase == BackupPhase::Uploading) {
        reset_backup(parts, key, state.generation).await?;
    } else if let Some(state) = state.filter(|state| state.phase == TieredPhase::Active) {
        let found = Box::pin(Search::new(parts, key, &state, adoption.lost.as_ref()).run()).await?;
        if found.objects.is_some() || found.is_chain_deleted || found.log_start > state.log_start {
            let (log_start, tiered_end) = (found.log_start.0, found.objects.map(|objects| objects.head.name.end));
            let outcome = execute(parts, AlterBucket::Adopt { conflict_id, partition: Box::new(found) }).await;
            outcome.map_err(|error| ManagerError::Other(format!("{}: {error}", partition_prefix(key))))?;
            info!(topic_id = %key.topic, partition = key.partition, log_start, tiered_end, "partition adopted");
        }
    }
    adoption.remaining.pop();
    Ok(false)
}

/// Lets a backup start over, because the other cluster may have deleted its objects. The new generation exceeds all listed ones,
/// so the other cluster's objects expire.
async fn reset_backup(parts: &ManagerParts, key: TopicIdPartition, generation: u32) -> Result<(), ManagerError> {
    let (prefix, mut highest_listed) = (partition_prefix(key), 0);
    let mut listing = Listing::new(parts, &prefix);
    while let Some(page) = listing.next_page().await? {
        for listed in page {
            if let ParsedKey::Object(_, name) = parse_key(&listed.key) {
                highest_listed = name.generation.max(highest_listed);
            }
        }
    }
    alter_backup_fully(parts, AlterBackup::Reset { key, generation, highest_listed }).await
}

async fn begin(parts: &ManagerParts) -> Result<Adoption, ManagerError> {
    let adopted_through = list_and_check(parts, None).await?.highest_number;
    let lost = read_snapshot_and_skip_ids(parts).await?;
    Box::pin(check_newest_objects(parts, lost.as_ref().filter(|lost| !lost.has_conflict))).await?;
    Ok(Adoption { lost, adopted_through, remaining: partitions_with_states(&parts.metadata.image()) })
}

fn partitions_with_states(image: &Image) -> Vec<TopicIdPartition> {
    image.topics().flat_map(|topic| topic.bucket_states()).map(|(key, _)| key).collect()
}

/// Reads the newest unknown snapshot, and skips the producer ids that its cluster has used.
async fn read_snapshot_and_skip_ids(parts: &ManagerParts) -> Result<Option<Evidence>, ManagerError> {
    let Some(name) = parts.metadata.image().bucket().newest_unknown else { return Ok(None) };
    let key = snapshot_key(name);
    let Some(size) = list_and_check(parts, Some(name)).await?.wanted_size else {
        warn!(%key, "unknown snapshot was removed from the bucket; adopting only the log starts that objects contain");
        return Ok(None);
    };
    let damaged = |reason: String| ManagerError::Remote(parts.bucket.damaged(&key, reason));
    if size > max_snapshot_bytes(&parts.metadata.image(), parts.id) {
        return Err(damaged(format!("its {size} bytes are too many for the broker's memory limit")));
    }
    let bytes = parts.bucket.get(&key, 0..size).await?;
    let (own, defaults) = (parts.metadata.image(), parts.settings.topic_defaults.clone());
    let has_backups = super::backup_choice::is_enabled(parts);
    let decode = move || {
        decode_snapshot(&bytes).map(|lost| {
            let checked =
                check_backups(&own, &lost, has_backups).and_then(|()| check_retention(&own, &lost, &defaults));
            (Evidence::new(&lost, name), lost.next_producer_id(), checked)
        })
    };
    let (evidence, used, checked) = on_blocking_thread(decode).await.map_err(damaged)?;
    execute(parts, AlterBucket::SkipProducerIds { used }).await?;
    checked.map(|()| Some(evidence)).map_err(ManagerError::Other)
}

/// Fails if a topic has become tiered only in the lost metadata. The only copy of its tiered records would be deleted after the
/// reset of its backup, or after the beginning of its first one.
fn check_backups(own: &Image, lost: &Image, has_backups: bool) -> Result<(), String> {
    for topic in own.topics() {
        // All partitions become tiered together, but each has its own generation.
        let became_tiered = (0..topic.partitions.len() as i32).any(|partition| {
            let key = TopicIdPartition { topic: topic.id, partition };
            backup_generation(own, key, has_backups)
                .zip(lost.bucket_state(key))
                .is_some_and(|(generation, lost)| lost.phase.is_switched_on() && lost.generation > generation)
        });
        if became_tiered {
            let name = &topic.name;
            return Err(format!(
                "topic {name} is tiered in the bucket's snapshot, but not in this cluster, so its tiered records would \
                 be deleted; run `odradek topic alter {name} --set remote.storage.enable=true`, or change its \
                 Topic resource"
            ));
        }
    }
    Ok(())
}

/// The generation of a partition that has a backup, or gets one after the conflict.
fn backup_generation(image: &Image, key: TopicIdPartition, has_backups: bool) -> Option<u32> {
    use BackupPhase::{Restoring, Uploading};
    use BucketPhase::{Backup, Disabled, Tiered};
    use TieredPhase::{Active, Backfilling, Starting, Stopping};
    let (phase, generation) = image.bucket_state(key).map_or((Disabled, 0), |state| (state.phase, state.generation));
    let gets_backup = match phase {
        Backup(Uploading) => true,
        Tiered(Stopping | Backfilling) | Disabled => has_backups && image.partition(key).is_some(),
        Tiered(Starting | Active) | Backup(Restoring) => false,
    };
    gets_backup.then_some(generation)
}

/// Like [`check_backups`], for a topic that became tiered after the last snapshot. Only the footers show such a switch.
async fn check_newest_objects(parts: &ManagerParts, trusted: Option<&Evidence>) -> Result<(), ManagerError> {
    let (image, has_backups) = (parts.metadata.image(), super::backup_choice::is_enabled(parts));
    let topics: Vec<_> = image.topics().map(|topic| (topic.id, topic.name.clone())).collect();
    for (id, topic) in topics {
        // All partitions become tiered together.
        if backup_generation(&image, TopicIdPartition { topic: id, partition: 0 }, has_backups).is_none() {
            continue;
        }
        let (prefix, mut newest) = (topic_prefix(id), BTreeMap::new());
        let mut listing = Listing::new(parts, &prefix);
        while let Some(page) = listing.next_page().await? {
            for listed in page {
                if let ParsedKey::Object(key, name) = parse_key(&listed.key)
                    && backup_generation(&image, key, has_backups).is_some_and(|own| name.generation > own)
                    && !trusted.is_some_and(|lost| lost.is_expired(&ParsedKey::Object(key, name)))
                {
                    newest.insert(key, (name, listed.size));
                }
            }
        }
        for (key, (name, size)) in newest {
            if !parts.bucket.with_retries(|| chain::read_footer(&parts.bucket, key, name, size)).await?.is_backup {
                return Err(ManagerError::Other(format!(
                    "topic {topic} has tiered objects below {}, but is not tiered in this cluster, so they would be \
                     deleted; run `odradek topic alter {topic} --set remote.storage.enable=true`, change its Topic \
                     resource, or move the objects out of the bucket",
                    parts.bucket.full_key(&prefix)
                )));
            }
        }
    }
    Ok(())
}

/// Fails if a tiered topic has a shorter retention than in the lost metadata, since its adopted records could expire at once.
fn check_retention(own: &Image, lost: &Image, configured: &TopicDefaults) -> Result<(), String> {
    let [own_defaults, lost_defaults] = [own, lost].map(|image| image.topic_defaults(configured, None));
    for topic in own.topics() {
        let is_active = topic.bucket_states().any(|(_, state)| state.phase == TieredPhase::Active);
        let Some(lost_topic) = lost.topic_by_id(topic.id).filter(|_| is_active) else { continue };
        let limits = retention_limits(&topic.overrides, &own_defaults);
        let lost_limits = retention_limits(&lost_topic.overrides, &lost_defaults);
        for ((setting, limit), (_, lost_limit)) in limits.into_iter().zip(lost_limits) {
            if let Some(limit) = limit.filter(|limit| lost_limit.is_none_or(|longer| longer > *limit)) {
                let (name, longer) = (&topic.name, lost_limit.unwrap_or(-1));
                return Err(format!(
                    "topic {name} has {setting}={limit}, but {longer} in the bucket's snapshot, so adopted records \
                     could expire at once; run `odradek topic alter {name} --set {setting}={longer}`, or change its \
                     Topic resource; you can lower the value again after the adoption"
                ));
            }
        }
    }
    Ok(())
}

/// The limits of a topic's total retention with the names of their settings. `None` means that no limit applies.
fn retention_limits(overrides: &TopicOverrides, defaults: &TopicDefaults) -> [(&'static str, Option<i64>); 2] {
    let settings = TopicSettings::resolve_readable(overrides, defaults);
    let bytes = settings.retention_bytes.and_then(|bytes| i64::try_from(bytes).ok());
    [("retention.ms", settings.retention_ms), ("retention.bytes", bytes)]
        .map(|(name, limit)| (name, limit.filter(|_| settings.cleanup.delete)))
}
