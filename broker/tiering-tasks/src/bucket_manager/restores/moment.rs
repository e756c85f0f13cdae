// SPDX-License-Identifier: Apache-2.0
//! Finds a topic in the cut of a past moment, in the cluster's own bucket.
//!
//! In each result, the outer error is an obstacle that passes by itself. The inner error is the reason why the restore fails.
use odradek_metadata::{AlterBackup, Image, MAX_RESTORE_MESSAGES, OriginalTopic, PastMoment, TopicRestore};
use odradek_model::TopicId;
use odradek_tiering::keys::topic_prefix;
use tracing::info;

use super::groups::find_cut;
use super::{is_snapshot_readable, own_snapshots};
use crate::backups::snapshots::{Snapshot, format_time};
use crate::backups::walk::PartitionChain;
use crate::backups::{BackupError, RestoreChoice};
use crate::bucket_manager::requests::{Listing, alter_backup};
use crate::bucket_manager::{ManagerError, ManagerParts};

/// The restore fails after this number of attempts to read its snapshot, if the store returns the newest snapshot after each of
/// them. The end of an outage can explain one failure, and the expiry of a listed snapshot another.
const MAX_FAILED_READS: usize = 3;

/// A topic, and the cut that contains it.
pub(super) struct TopicInCut {
    pub(super) original: OriginalTopic,
    pub(super) snapshot: Snapshot,
}

/// Chooses the snapshot for the restore with the new id `id`, and commits that choice.
pub(super) async fn choose_snapshot(
    parts: &ManagerParts,
    id: TopicId,
    moment: &PastMoment,
) -> Result<Result<(), String>, ManagerError> {
    let prefix = topic_prefix(id);
    if Listing::new(parts, &prefix).next_page().await?.is_some_and(|page| !page.is_empty()) {
        return Ok(Err("the bucket already contains objects with the new topic id; choose a random one".to_owned()));
    }
    let (original, info) = match read_topic(parts, moment).await? {
        Ok(found) => (found.original, found.snapshot.info),
        Err(reason) => return Ok(Err(reason)),
    };
    let (snapshot, recovery_point_ms) = (info.number, info.recovery_point_ms.unwrap_or(0));
    let reply = alter_backup(parts, AlterBackup::ChooseSnapshot { id, snapshot, recovery_point_ms, original }).await?;
    Ok(reply.map(|_| info!(topic = %moment.topic, snapshot, recovery_point_ms, "restoring a topic from a snapshot")))
}

/// Reads the topic from the chosen snapshot, or else from the newest cut that is not after the requested time.
pub(super) async fn read_topic(
    parts: &ManagerParts,
    moment: &PastMoment,
) -> Result<Result<TopicInCut, String>, ManagerError> {
    let choice = RestoreChoice { snapshot: moment.snapshot, at_ms: Some(moment.at_ms), ..RestoreChoice::default() };
    let mut failures = 0;
    let snapshot = loop {
        let error = match Box::pin(own_snapshots(parts).choose(&choice)).await {
            Ok(snapshot) => break snapshot,
            Err(error) => error,
        };
        if let Some(reason) = describe_expiry(parts, moment).await? {
            return Ok(Err(reason));
        }
        let is_store_error = matches!(error, BackupError::Store(_));
        // No other topic could be restored during an outage either, so the restore then waits.
        if is_store_error && !Box::pin(is_snapshot_readable(&parts.bucket)).await {
            return Err(error.into());
        }
        failures += 1;
        if !is_store_error || failures == MAX_FAILED_READS {
            return Ok(Err(error.to_string()));
        }
    };
    let topic = snapshot.image.topic(moment.topic.as_str());
    let is_protected = topic.is_some_and(|topic| topic.is_protected() && !snapshot.incomplete.contains(&topic.id));
    Ok(match OriginalTopic::in_cut(&snapshot.image, &moment.topic) {
        Some(original) if is_protected => Ok(TopicInCut { original, snapshot }),
        other => Err(describe_absence(&parts.metadata.image(), moment, &snapshot, other.is_some())),
    })
}

/// The reason for the failure if the chosen snapshot has left the history, because its deletion was under way at the request. Its
/// objects are then deleted on purpose, so they must not count as losses that a person could accept.
pub(super) async fn describe_expiry(parts: &ManagerParts, moment: &PastMoment) -> Result<Option<String>, ManagerError> {
    let Some(number) = moment.snapshot else { return Ok(None) };
    Ok((!own_snapshots(parts).contains(number).await?).then(|| {
        format!(
            "snapshot {number} with the moment {} has expired during the restore; choose a later time from `odradek backup \
             list`",
            format_time(moment.recovery_point_ms)
        )
    }))
}

/// A message for each partition of a deleted topic whose old backup went further than its tiered objects. If a topic is deleted
/// soon after it has become tiered, only the last cut still contains that backup. The search for the offsets of groups reads the same
/// cut, and reports it if that fails.
pub(super) async fn describe_fuller_backups(
    parts: &ManagerParts,
    restore: &TopicRestore,
    chains: &[PartitionChain],
) -> Vec<String> {
    if restore.moment.is_some() || chains.iter().all(|chain| chain.state.phase.is_backup()) {
        return Vec::new();
    }
    let Ok(cut) = Box::pin(find_cut(parts, restore)).await else { return Vec::new() };
    let time = format_time(cut.info.recovery_point_ms.unwrap_or(0));
    let describe = |PartitionChain { topic, key, state, .. }: &PartitionChain| {
        let backup = cut.image.bucket_state(*key).filter(|old| old.phase.is_backup() && !state.phase.is_backup())?;
        let (first, end) = (state.tiered_end(), cut.end_of(*key, backup));
        (first < end).then(|| {
            format!(
                "{topic}-{}: offsets {first} to {} were not yet tiered; `odradek topic restore {topic} --at {time} --as NEW` \
                 brings them back",
                key.partition,
                end - 1
            )
        })
    };
    chains.iter().filter_map(describe).take(MAX_RESTORE_MESSAGES).collect()
}

fn describe_absence(current: &Image, moment: &PastMoment, snapshot: &Snapshot, exists: bool) -> String {
    let is_kept = current.deleted_tiered_topics().any(|(_, topic)| topic.name == moment.topic && topic.kept.is_some());
    format!(
        "the backup {} at {}, its last moment up to the requested time; choose another moment from `odradek backup list`{}. \
         `odradek backup describe --snapshot {}` shows the topics of this one",
        if exists { "did not protect the topic" } else { "does not contain the topic" },
        format_time(snapshot.info.recovery_point_ms.unwrap_or(0)),
        if is_kept { ", or restore the deleted topic without --at" } else { "" },
        snapshot.info.number
    )
}
