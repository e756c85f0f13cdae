// SPDX-License-Identifier: Apache-2.0
//! The first stage of a restore, which checks and copies the objects. It creates no topic before all of them are copied.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::records::{BrokerSettingRecord, TieredClusterRecord, TieredPartitionRecord};
use odradek_metadata::{
    AlterBackup, AlterBucket, Image, MAX_RESTORE_MESSAGE_CHARS, MAX_RESTORE_MESSAGES, OriginalTopic, Record,
    RestoreOrigin,
};
use odradek_model::{
    MANAGED_REPLICATION_FACTOR, MANAGED_TOPICS, RETENTION_PAUSED, SnapshotName, TopicDefaults, TopicId,
    TopicIdPartition, TopicSettings,
};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{Cut, Lineage, encode_snapshot};
use odradek_tiering::keys::{snapshot_key, topic_prefix};
use tracing::{info, warn};

use super::choosing::{Start, WriterWatch, choose};
use super::space::find_shortage;
use super::{check_no_conflict, commit, is_snapshot_readable, moment, show_note, show_problem, show_progress};
use crate::backups::snapshots::Snapshot;
use crate::backups::walk::{PartitionChain, Target, Transfer, Walk, WalkOutcome};
use crate::backups::{Backup, Backups, RestoreChoice, RestoreMode, RestoreSource, format_time};
use crate::bucket::{Bucket, RemoteError};
use crate::bucket_manager::requests::{Listing, alter_backup, execute};
use crate::bucket_manager::snapshots::list_and_check;
use crate::bucket_manager::{BucketManager, ManagerError, ManagerParts};
use crate::chain::GIVEN_UP_TEXT;
use crate::fallback::TRUSTED_TEXT;

/// The pause between two searches for the backup of a name, each of which costs three requests for each cluster in the store.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// The restore of a topic fails once the store has rejected this number of walks at the same progress. The end of an outage can
/// explain one. With five attempts in each walk, this takes 15 seconds by default.
const MAX_REJECTED_WALKS: u32 = 2;
/// The same for all failures, including timeouts and server errors. Even if chance fails every second walk, this number of them
/// in a row happens once in a million times.
const MAX_FAILED_WALKS: u32 = 20;

/// Chooses the backup and copies it, or lets the cluster start empty.
pub(super) async fn copy_cluster(manager: &BucketManager, watch: &mut Option<WriterWatch>) -> Result<(), ManagerError> {
    let parts = &manager.parts;
    let Some(source) = &parts.restore else {
        let problem = "the restore has lost its source; specify `restoreFrom` or --restore-from again";
        return Err(ManagerError::Other(problem.to_owned()));
    };
    let own = parts.metadata.image();
    let has_brokers = own.brokers().filter(|broker| broker.is_active()).count() >= source.brokers;
    // A cluster without a backup must be able to start without all its brokers.
    if !has_brokers && source.policy.mode == RestoreMode::Requested {
        show_problem(manager, None);
        return Ok(());
    }
    list_and_check(parts, None).await?;
    check_no_conflict(parts)?;
    let backups =
        Backups::new(Arc::clone(&source.store), &parts.settings, Arc::clone(&parts.clock)).for_broker(&own, parts.id);
    match Box::pin(choose(manager, source, &backups, watch)).await? {
        Start::Empty => {
            info!(name = parts.cluster_name, "the bucket contains no backup of this name; starting empty");
            return commit(parts, AlterBackup::StartEmpty).await.map(drop);
        }
        Start::Restore(choice) if has_brokers => {
            manager.progress.lock().restore.note = None;
            let copied = Box::pin(copy_backup(manager, source, &backups, &choice)).await;
            let Some(cluster) = choice.cluster_id.filter(|_| source.policy.mode != RestoreMode::Requested) else {
                return copied;
            };
            let hint = format!("options belong in spec.restoreFrom, with clusterId {cluster}");
            return copied.map_err(|error| ManagerError::Other(format!("cannot restore the backup ({hint}): {error}")));
        }
        Start::Restore(_) => show_note(manager, None),
        Start::Undecided => {}
    }
    tokio::time::sleep(SEARCH_INTERVAL).await;
    Ok(())
}

/// Copies a backup into the cluster's own prefix, and commits the plan.
async fn copy_backup(
    manager: &BucketManager,
    source: &RestoreSource,
    backups: &Backups,
    choice: &RestoreChoice,
) -> Result<(), ManagerError> {
    let (parts, own) = (&manager.parts, manager.parts.metadata.image());
    let backup = Box::pin(backups.open(choice)).await?;
    // An earlier moment or cut is restored instead of the snapshots after it, so these do not show a second running cluster.
    let newest_snapshot = backups.reader(&backup.cluster).newest_number().await?;
    let records = backup.snapshot.records().await?;
    on_blocking_thread(move || records.check(&own)).await.map_err(ManagerError::Other)?;

    let transfer = source.copy_url.as_ref().map_or(Transfer::Upload, Transfer::Copy);
    let target = Target { bucket: &parts.bucket, transfer, accepts_loss: choice.accepts_loss };
    let chains = PartitionChain::all_in(&backup.snapshot);
    let replicas: Vec<_> = chains.iter().map(|chain| wanted_replicas(&backup.snapshot.image, chain)).collect();
    if let Some(shortage) = find_shortage(parts, target, &chains, &replicas).await? {
        return Err(ManagerError::Other(shortage));
    }
    let copied = copy_objects(manager, &backup.bucket, target, &chains).await;
    let outcome =
        copied.map_err(|error| ManagerError::Other(describe_failed_walk(&error, "`acceptLoss` or --accept-loss")))?;
    if Box::pin(backups.superseding_snapshot(choice, &backup, &outcome)).await?.is_some() {
        info!(source = %backup.cluster, "the source has deleted expired objects; continuing with its newest snapshot");
        return Ok(());
    }
    if outcome.loss_count > 0 && !target.accepts_loss {
        return Err(ManagerError::Other(describe_unaccepted_losses(&outcome, "`acceptLoss` or --accept-loss")));
    }
    let Backup { cluster, snapshot, .. } = backup;
    let recovery_point = snapshot.info.recovery_point_ms.map(format_time);
    info!(source = %cluster, snapshot = snapshot.info.number, recovery_point, "copied the backup; loading its metadata");
    for warning in &snapshot.info.warnings {
        warn!(source = %cluster, snapshot = snapshot.info.number, "{warning}");
    }
    let origin = RestoreOrigin {
        cluster_id: cluster.to_string(),
        snapshot: snapshot.info.number,
        recovery_point_ms: snapshot.info.recovery_point_ms,
        loss_count: outcome.loss_count,
        losses: loss_messages(&outcome),
        offsets_retention_minutes: snapshot.image.saved_offsets_retention_minutes(),
        newest_snapshot,
        request_id: source.policy.request_id.clone(),
    };
    let source = Some((cluster, newest_snapshot));
    let lineage = parts.cluster_name.clone().map(|name| Lineage { name, source, is_plan: true });
    let plan = Box::pin(upload_plan(manager, snapshot, choice, &outcome, lineage)).await?;
    commit(parts, AlterBackup::Plan { plan, origin }).await.map(drop)
}

/// The number of replicas that a partition gets if there are enough brokers.
fn wanted_replicas(source: &Image, chain: &PartitionChain) -> usize {
    if MANAGED_TOPICS.contains(&chain.topic.as_str()) {
        return MANAGED_REPLICATION_FACTOR;
    }
    source.partition(chain.key).map_or(0, |partition| partition.original_replicas().count())
}

/// Uploads the adjusted snapshot under a name of this cluster, whose prefix thereby becomes a whole backup.
async fn upload_plan(
    manager: &BucketManager,
    snapshot: Snapshot,
    choice: &RestoreChoice,
    outcome: &WalkOutcome,
    lineage: Option<Lineage>,
) -> Result<SnapshotName, ManagerError> {
    let parts = &manager.parts;
    let time_ms = snapshot.info.cut_ms();
    let (mut image, incomplete) = (Arc::unwrap_or_clone(snapshot.image), snapshot.incomplete);
    let mut changes: Vec<Record> =
        outcome.shortened.iter().map(|(key, state)| TieredPartitionRecord::new(*key, state).into()).collect();
    changes.extend(image.restore_file_defaults(&parts.settings.topic_defaults));
    let age_ms = parts.clock.now_ms().saturating_sub(time_ms.unwrap_or(snapshot.info.created_ms));
    // The setting is loaded before the topics. A value in the new cluster's own configuration is a person's choice.
    let may_pause = parts.settings.configured_number(RETENTION_PAUSED).is_none();
    let (names_moment, settings) = (choice.names_moment(), Arc::clone(&parts.settings));
    // The source's bucket conflict and the names of its snapshots say nothing about this cluster's prefix.
    changes.push(TieredClusterRecord::default().into());
    // The source may have handed out producer ids and schema ids after its snapshot.
    if !manager.planted.has(PlantedBug::RestoreKeepsProducerIds) {
        changes.push(image.skip_lost_producer_ids());
    }

    let listed = list_and_check(parts, None).await?.highest_number;
    check_no_conflict(parts)?;
    let number = listed.max(parts.metadata.image().bucket().highest_number()).saturating_add(1);
    let (name, now_ms) = (SnapshotName { number, id: parts.random.number() }, parts.clock.now_ms());
    let encode = move || {
        let epoch = image.epoch();
        let applied = changes.iter().try_for_each(|record| image.apply_mut(epoch, record));
        let was_paused = image.saved_retention_pause();
        if may_pause && (names_moment || was_paused || would_expire(&image, &settings.topic_defaults, age_ms)) {
            let pause =
                BrokerSettingRecord { broker_id: -1, name: RETENTION_PAUSED.into(), value: Some("true".into()) };
            image.apply_mut(epoch, &pause.into()).expect("a setting of all brokers always applies");
        }
        // The copied chains end at the source's cut, so the plan is a cut too.
        let image = Arc::new(image);
        let cut = time_ms.map(|time_ms| Cut { incomplete, ..Cut::new(time_ms, Arc::clone(&image)) });
        applied.map(|()| encode_snapshot(&image, name, now_ms, cut.is_some(), cut.as_ref(), lineage.as_ref()))
    };
    let bytes = on_blocking_thread(encode).await.map_err(|error| {
        ManagerError::Other(format!("the snapshot contradicts its objects: {error}; specify another snapshot"))
    })?;
    execute(parts, AlterBucket::NameSnapshot(name)).await?;
    let key = snapshot_key(name);
    parts.bucket.with_retries(|| parts.bucket.put(&key, bytes.clone())).await?;
    Ok(name)
}

/// Whether the backup is older than half of the `retention.ms` of a topic with records. Retention would then delete most of them
/// at once. A younger backup loses only its oldest records, as the source would have, so its restore needs no further step.
fn would_expire(plan: &Image, configured: &TopicDefaults, age_ms: i64) -> bool {
    let defaults = plan.topic_defaults(configured, None);
    plan.topics().filter(|topic| !topic.name.is_internal()).any(|topic| {
        let settings = TopicSettings::resolve_readable(&topic.overrides, &defaults);
        settings.cleanup.delete
            && settings.retention_ms.is_some_and(|retention_ms| age_ms > retention_ms / 2)
            && topic.bucket_states().any(|(_, state)| state.objects.is_some())
    })
}

/// Copies the objects of a topic to the new id, and creates the topic. An obstacle that needs a person ends the
/// restore, so that it does not block the restores of other topics.
pub(super) async fn copy_topic(manager: &BucketManager, id: TopicId) -> Result<(), ManagerError> {
    let parts = &manager.parts;
    let Some(restore) = parts.metadata.image().topic_restore().filter(|restore| restore.id == id).cloned() else {
        return Ok(());
    };
    let (original, ends) = if let Some(moment) = &restore.moment {
        // The new id had no objects when the snapshot was chosen, so all its objects are copies, including the rewritten ones.
        let outcome = match moment.snapshot {
            None => Box::pin(moment::choose_snapshot(parts, id, moment)).await?.map(|()| None),
            Some(_) => Box::pin(moment::read_topic(parts, moment)).await?.map(Some),
        };
        match outcome {
            Ok(Some(found)) => (found.original, found.snapshot.ends),
            Ok(None) => return Ok(()),
            Err(reason) => return fail_topic(manager, id, &reason).await,
        }
    } else {
        Box::pin(check_only_copies(parts, restore.deleted, id)).await?;
        let Some(original) = OriginalTopic::kept(&parts.metadata.image(), restore.deleted) else {
            return fail_topic(manager, id, "the deleted topic is no longer kept").await;
        };
        (original, BTreeMap::new())
    };
    let (kept, mut chains) = (&original.content, Vec::new());
    for (state, partition) in kept.states.iter().zip(0..) {
        let key = TopicIdPartition { topic: original.id, partition };
        let (topic, cut) = (original.name.clone(), ends.get(&key).copied());
        chains.push(PartitionChain { topic, key, state: Arc::new(*state), cut });
    }
    let target = Target { bucket: &parts.bucket, transfer: Transfer::Rebind(id), accepts_loss: restore.accepts_loss };
    let replicas = vec![kept.replication_factor as usize; chains.len()];
    if let Some(shortage) = find_shortage(parts, target, &chains, &replicas).await? {
        return fail_topic(manager, id, &shortage).await;
    }
    let (mut done_before, mut failures, mut rejections) = (0, 0, 0);
    let outcome = loop {
        let error = match copy_objects(manager, &parts.bucket, target, &chains).await {
            Ok(outcome) => break outcome,
            Err(error) => error,
        };
        let is_rejection = parts.bucket.is_last_rejection(&error);
        // The command line stops waiting at a problem, and would then miss the outcome that soon follows a rejection.
        if !is_rejection {
            show_problem(manager, Some(&error.to_string()));
        }
        // No other topic could be restored during an outage either, so the restore then waits.
        if !Box::pin(is_snapshot_readable(&parts.bucket)).await {
            return Err(error.into());
        }
        let done = manager.progress.lock().restore.done;
        if done != done_before {
            (done_before, failures, rejections) = (done, 0, 0);
        }
        (failures, rejections) = (failures + 1, rejections + u32::from(is_rejection));
        if rejections == MAX_REJECTED_WALKS || failures == MAX_FAILED_WALKS {
            return fail_topic(manager, id, &describe_failed_walk(&error, "--accept-loss")).await;
        }
    };
    if outcome.loss_count > 0
        && let Some(moment) = &restore.moment
        && let Some(reason) = moment::describe_expiry(parts, moment).await?
    {
        return fail_topic(manager, id, &reason).await;
    }
    if outcome.loss_count > 0 && !target.accepts_loss {
        return fail_topic(manager, id, &describe_unaccepted_losses(&outcome, "--accept-loss")).await;
    }
    let states =
        chains.iter().map(|chain| outcome.shortened.get(&chain.key).copied().unwrap_or(*chain.state)).collect();
    let (mut losses, placement_seed) = (loss_messages(&outcome), parts.random.number());
    let missed = Box::pin(moment::describe_fuller_backups(parts, &restore, &chains)).await;
    losses.extend(missed.iter().map(|message| truncate(message)).take(MAX_RESTORE_MESSAGES - losses.len()));
    match alter_backup(parts, AlterBackup::CreateTopic { id, original, states, losses, placement_seed }).await? {
        Ok(_) => Ok(()),
        Err(reason) => fail_topic(manager, id, &reason).await,
    }
}

/// Fails if the new id has other objects than the copies of earlier attempts. The restore then has to wait, since both its
/// success and its failure would let the bucket manager delete those objects.
async fn check_only_copies(parts: &ManagerParts, deleted: TopicId, id: TopicId) -> Result<(), ManagerError> {
    let (old_prefix, new_prefix) = (topic_prefix(deleted), topic_prefix(id));
    let (mut old, mut new) = (Listing::new(parts, &old_prefix), Listing::new(parts, &new_prefix));
    let mut originals: Vec<String> = Vec::new();
    while let Some(page) = new.next_page().await? {
        for listed in page {
            let original = listed.key.replacen(&new_prefix, &old_prefix, 1);
            // Both listings are sorted, so one page of the originals is enough.
            while originals.last().is_none_or(|last| *last < original) {
                let Some(next) = old.next_page().await? else { break };
                originals = next.into_iter().map(|listed| listed.key).collect();
            }
            let is_text = [GIVEN_UP_TEXT, TRUSTED_TEXT].iter().any(|text| listed.size == text.len() as u64);
            if originals.binary_search(&original).is_err() && !is_text {
                return Err(ManagerError::Other(format!(
                    "the new topic id already has objects that the deleted topic lacks, such as {}; move them out of \
                     the bucket",
                    parts.bucket.full_key(&listed.key)
                )));
            }
        }
    }
    Ok(())
}

async fn fail_topic(manager: &BucketManager, id: TopicId, reason: &str) -> Result<(), ManagerError> {
    warn!(topic_id = %id, reason, "the restore of a topic has failed");
    commit(&manager.parts, AlterBackup::FailTopic { id, reason: truncate(reason) }).await.map(drop)
}

async fn copy_objects(
    manager: &BucketManager,
    source: &Bucket,
    target: Target<'_>,
    chains: &[PartitionChain],
) -> Result<WalkOutcome, RemoteError> {
    let progress = |done, total| show_progress(manager, done, total);
    let outcome = Walk::new(source, Some(target), chains, manager.parts.memory_bytes, &progress).run().await?;
    if target.accepts_loss {
        // The metadata stores only the first few.
        for loss in &outcome.losses {
            warn!(%loss, "cannot restore some records; continuing without them, since losses are accepted");
        }
    }
    Ok(outcome)
}

/// A refusal says nothing about an object, so accepted losses do not cover it. A person has to delete the object first.
fn describe_failed_walk(error: &RemoteError, option: &str) -> String {
    format!(
        "a request to the store keeps failing; correct the cause, or, if an object can never be read again, delete it and \
         use {option}: {error}"
    )
}

/// The advice comes first, because a long text is cut off.
fn describe_unaccepted_losses(outcome: &WalkOutcome, option: &str) -> String {
    format!(
        "objects are missing or damaged; put them back, or give up these ranges of offsets ({} in total) with \
         {option}: {}",
        outcome.loss_count,
        loss_messages(outcome).join("; ")
    )
}

fn loss_messages(outcome: &WalkOutcome) -> Vec<String> {
    outcome.losses.iter().take(MAX_RESTORE_MESSAGES).map(|loss| truncate(&loss.to_string())).collect()
}

fn truncate(message: &str) -> String {
    message.chars().take(MAX_RESTORE_MESSAGE_CHARS).collect()
}
