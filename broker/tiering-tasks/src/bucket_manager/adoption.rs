// SPDX-License-Identifier: Apache-2.0
//! Ends a bucket conflict, once a person has approved it, by moving each partition forward to the newest records in
//! the bucket.
//!
//! Each step can be repeated, so the next controller simply starts over. An object that cannot be read is never skipped:
//! the adoption waits, and the status names the object, until it is readable or a person has removed it.
//!
//! A copy of a cluster also causes a conflict in the original, and only a person knows which of the two counts. The
//! original *resumes* instead: it ends the conflict without changing any partition.
use std::collections::BTreeMap;

use odradek_metadata::{AdoptedPartition, AlterBackup, AlterBucket, Image};
use odradek_model::{
    ADOPT_STALL_ID, BACKUP_ENABLE, BackupPhase, BucketPhase, BucketState, LogStart, ObjectEntry, ObjectName, Offset,
    RESUME_STALL_ID, TieredObjects, TieredPhase, TopicDefaults, TopicIdPartition, TopicOverrides, TopicSettings,
};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::bucket_manager::{
    ChainFinder, Evidence, decode_snapshot, is_duplicate, is_expired, max_snapshot_bytes,
};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix, snapshot_key, topic_prefix};
use odradek_tiering::merge::MAX_MERGED_BYTES;
use odradek_tiering::{Footer, PlantedBug};
use tracing::{info, warn};

use super::orphans::{LiveChain, Verdict};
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
        let found = search(manager, key, &state, adoption.lost.as_ref()).await?;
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
    let has_backups = parts.settings.number(BACKUP_ENABLE) != 0;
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
    let (image, has_backups) = (parts.metadata.image(), parts.settings.number(BACKUP_ENABLE) != 0);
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

/// Finds the log start and the best chain of a partition.
async fn search(
    manager: &BucketManager,
    key: TopicIdPartition,
    state: &BucketState,
    lost: Option<&Evidence>,
) -> Result<AdoptedPartition, ManagerError> {
    let parts = &manager.parts;
    // A cluster with a conflict may have been restored itself, so its commits prove nothing against other chains.
    let trusted = lost.filter(|lost| !lost.has_conflict);
    let state = lost.and_then(|lost| lost.state(key)).map_or(*state, |lost| state.starting_at(lost.log_start));
    let mut highest_epoch = lost.and_then(|lost| lost.leader_epoch(key)).unwrap_or(0);
    let own_head = state.objects.map(|objects| objects.head.name);
    let mut is_chain_deleted =
        lost.zip(own_head).is_some_and(|(lost, head)| lost.is_expired(&ParsedKey::Object(key, head)));
    let mut finder = ChainFinder::default();
    let prefix = partition_prefix(key);
    let mut listing = Listing::new(parts, &prefix);
    while let Some(page) = listing.next_page().await? {
        for listed in page {
            let ParsedKey::Object(_, name) = parse_key(&listed.key) else { continue };
            highest_epoch = highest_epoch.max(name.leader_epoch);
            if is_expired(&state, &name) {
                continue;
            }
            if own_head == Some(name) || name.generation > state.generation {
                is_chain_deleted = false;
            }
            if !is_superseded(parts, trusted, key, name, listed.size).await? {
                finder.visit(name, listed.size).map_err(|error| ManagerError::Other(format!("{prefix}: {error}")))?;
            }
        }
    }
    let without_chain = AdoptedPartition {
        key,
        generation: state.generation,
        log_start: state.log_start,
        objects: None,
        is_chain_deleted: false,
        highest_epoch,
    };
    // A newer generation that the lost metadata has reached counts even without further records, because the other cluster
    // may have deleted the objects of this cluster's generation.
    let lost_generation = lost.and_then(|lost| lost.state(key)).map_or(0, |lost| lost.generation);
    // If the other cluster has deleted the topic or left the generation, a hole in this cluster's chain is no accident.
    let is_given_up = trusted.is_some_and(|lost| lost.state(key).is_none() || lost_generation > state.generation);
    for listed in finder.ending_above(state.tiered_end() - 1) {
        let replaces_chain = state.generation < listed.head.generation && listed.head.generation <= lost_generation;
        if listed.head.end == state.tiered_end() && !replaces_chain {
            continue;
        }
        let footer =
            parts.bucket.with_retries(|| chain::read_footer(&parts.bucket, key, listed.head, listed.head_size)).await?;
        let log_start = state.log_start.max(footer.state.log_start);
        let mut connects = listed.base <= log_start.0;
        for committed in [(!is_given_up).then_some(&state), lost.and_then(|lost| lost.state(key))].into_iter().flatten()
        {
            connects = connects || continues_committed(parts, key, listed.base, &footer, committed).await?;
        }
        if connects && log_start.0 < listed.head.end {
            let objects = Some(summarize(parts, key, &footer, log_start).await?);
            if listed.head.leader_epoch < highest_epoch {
                // A trusted snapshot decides up to its tiered end, and the approval gives up this cluster's own uploads.
                let decided = trusted
                    .and_then(|lost| lost.state(key))
                    .map_or(0, |lost| lost.tiered_end().max(state.tiered_end()));
                let chosen = BucketState { generation: listed.head.generation, log_start, objects, ..state };
                let live = LiveChain { manager, key, state: &chosen };
                check_later_uploads(&live, listed.head, decided, state.generation, trusted).await?;
            }
            return Ok(AdoptedPartition { log_start, objects, ..without_chain });
        }
        let (from, to) = (listed.base, listed.head.end);
        warn!(%prefix, from, to, "objects do not connect to the log start; keeping them without adopting them");
    }
    Ok(AdoptedPartition { is_chain_deleted, ..without_chain })
}

/// Whether an object competes with the head of the trusted snapshot. A later merge overlaps that head too, but contains its
/// batches.
async fn is_superseded(
    parts: &ManagerParts,
    trusted: Option<&Evidence>,
    key: TopicIdPartition,
    name: ObjectName,
    size: u64,
) -> Result<bool, RemoteError> {
    let competing = trusted.filter(|lost| lost.is_superseded(key, &name)).and_then(|lost| lost.state(key)?.objects);
    let Some(TieredObjects { head, .. }) = competing else { return Ok(false) };
    // The key rules out most objects, whose footers then need not be readable.
    let if_merged = ObjectEntry { name, merges: u32::MAX, ..head };
    if name.leader_epoch < head.name.leader_epoch || !if_merged.replaces(&head) {
        return Ok(true);
    }
    let bucket = &parts.bucket;
    if !bucket.with_retries(|| chain::read_footer(bucket, key, name, size)).await?.entry.replaces(&head) {
        return Ok(true);
    }
    let read = |name: ObjectName, size: u64| {
        let max_bytes = MAX_MERGED_BYTES as usize;
        bucket.with_retries(move || chain::read_batches(bucket, key, name, size, head.name.base, max_bytes))
    };
    match Box::pin(read(head.name, head.size)).await {
        Ok(batches) => Ok(!is_duplicate(&batches, &Box::pin(read(name, size)).await?)),
        // The merged object is then the only copy of the head's records.
        Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => Ok(false),
        Err(error @ RemoteError::Unavailable(_)) => Err(error),
    }
}

/// Fails if a later leader has uploaded other records than the chosen chain contains above the offset `decided`. Either that
/// leader belonged to a restored cluster, or the chain was never committed, and the bucket does not show which is true.
async fn check_later_uploads(
    chosen: &LiveChain<'_>,
    head: ObjectName,
    decided: Offset,
    own_generation: u32,
    trusted: Option<&Evidence>,
) -> Result<(), ManagerError> {
    let (parts, key) = (&chosen.manager.parts, chosen.key);
    // A generation that no metadata has reached may never have been committed, so the earlier ones still compete with it.
    let reached = trusted.and_then(|lost| lost.state(key)).map_or(0, |lost| lost.generation).max(own_generation);
    let generations = reached.min(head.generation)..=head.generation;
    let prefix = partition_prefix(key);
    let mut listing = Listing::new(parts, &prefix);
    while let Some(page) = listing.next_page().await? {
        for listed in page {
            let ParsedKey::Object(_, name) = parse_key(&listed.key) else { continue };
            let is_later = generations.contains(&name.generation) && name.leader_epoch > head.leader_epoch;
            let overlaps = decided.max(chosen.state.log_start.0) < name.end && name.end <= head.end;
            if !is_later || !overlaps || is_superseded(parts, trusted, key, name, listed.size).await? {
                continue;
            }
            match chosen.examine(name, listed.size).await? {
                Verdict::Live { .. } | Verdict::Duplicate | Verdict::Gone => {}
                Verdict::ChainUnreadable(_, error) => return Err(error.into()),
                Verdict::Unproven => {
                    let [later, longer] = [name, head].map(|name| parts.bucket.full_key(&object_key(key, &name)));
                    return Err(ManagerError::Other(format!(
                        "object {later} from a later leader differs from the chain that ends with {longer}; move the \
                         object whose records you give up out of the bucket"
                    )));
                }
            }
        }
    }
    Ok(())
}

/// Whether the objects from `base` to `footer` belong to the chain of a committed state, although an earlier object is
/// missing. That object was lost, and must not cost all records after it. Other holes are uploads that never finished.
async fn continues_committed(
    parts: &ManagerParts,
    key: TopicIdPartition,
    base: Offset,
    footer: &Footer,
    committed: &BucketState,
) -> Result<bool, RemoteError> {
    let Some(objects) = committed.objects else { return Ok(false) };
    let (head, last) = (objects.head.name, footer.entry.name);
    if head.generation != last.generation || !(base..=last.end).contains(&head.end) {
        return Ok(false);
    }
    // Only listed objects are looked up: the committed head, a merge that has replaced it, or else its successor.
    let offset = base.max(head.end - 1);
    let state = BucketState { objects: Some(TieredObjects { head: footer.entry, ..objects }), ..*committed };
    let entries = parts.bucket.with_retries(|| chain::entries_at(&parts.bucket, key, &state, offset)).await?;
    Ok(entries
        .first()
        .is_some_and(|entry| entry.name == head || entry.name.previous == head.id || entry.replaces(&objects.head)))
}

/// Walks through the head's list, to find the oldest object and the largest timestamp.
async fn summarize(
    parts: &ManagerParts,
    key: TopicIdPartition,
    footer: &Footer,
    log_start: LogStart,
) -> Result<TieredObjects, RemoteError> {
    let head = footer.entry;
    // The default for the oldest object ends at 0, so readers take it for stale.
    let mut objects = TieredObjects { head, end_epoch: footer.state.end_epoch, ..TieredObjects::default() };
    let state = BucketState {
        phase: BucketPhase::Tiered(TieredPhase::Active),
        generation: head.name.generation,
        version: 0,
        log_start,
        objects: Some(objects),
    };
    let mut offset = log_start.0;
    while offset < head.name.end {
        let entries = parts.bucket.with_retries(|| chain::entries_at(&parts.bucket, key, &state, offset)).await?;
        let Some(last) = entries.last().filter(|last| last.name.end > offset) else {
            let reason = format!("its list contains no object for offset {offset}");
            return Err(parts.bucket.damaged(&object_key(key, &head.name), reason));
        };
        if offset == log_start.0 {
            objects.oldest = entries[0];
        }
        for entry in &entries {
            let timestamp = if entry.max_timestamp < 0 { entry.created_ms } else { entry.max_timestamp };
            objects.max_timestamp = objects.max_timestamp.max(timestamp);
        }
        offset = last.name.end;
    }
    Ok(objects)
}
