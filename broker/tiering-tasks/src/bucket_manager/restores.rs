// SPDX-License-Identifier: Apache-2.0
//! Takes the restore of a cluster, or of a topic, through its stages.
//!
//! The metadata stores the stage, and all work of a stage can be repeated. So after an obstacle, or on a new controller, the
//! stage simply starts over. A cluster passes three stages, and a topic the first and the last:
//!
//! 1. `copying` checks the objects, and copies them. A cluster begins with `choosing`, which ends the restore if there is no
//!    backup. In the end it uploads its *plan*: the source's snapshot, adjusted to the copies. From then on it needs the source
//!    only to replace a damaged copy.
//! 2. [`load`] commits the metadata of the plan.
//! 3. `downloading` waits until all replicas have downloaded the backups, and lowers the offsets of groups.
//!
//! The restore of a topic at a past `moment` first chooses its snapshot. Once any restored topic exists, `groups` looks for the offsets.
mod choosing;
mod copying;
mod downloading;
pub(super) mod groups;
mod moment;
pub(super) mod refills;
mod space;

use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, CommandProgress, Image, RestoreStage, TopicRestore};
use odradek_model::{SnapshotName, TopicId};
use odradek_tiering::bucket_manager::max_snapshot_bytes;
use odradek_tiering::keys::{SNAPSHOT_PREFIX, snapshot_key};
use tracing::{info, warn};

use super::requests::{BackOff, alter_backup};
use super::snapshots::list_and_check;
use super::{BucketManager, ManagerError, ManagerParts};
use crate::backups::snapshots::SnapshotReader;
use crate::backups::{BackupError, RestoreProgress};
use crate::bucket::Bucket;

/// The pause while a restore waits for brokers. Clients wait too, so it is short.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A broker cannot answer while it starts, or while its coordinators load their logs. That counts as a problem only after this
/// number of requests, which take at least 30 seconds.
const MAX_SILENT_ROUNDS: usize = 150;
/// A problem appears in statuses. This length is enough for a few losses with the keys of their objects.
const MAX_PROBLEM_CHARS: usize = 2000;

/// The work that the metadata asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    CopyCluster,
    Load(SnapshotName),
    DownloadCluster,
    CopyTopic(TopicId),
    DownloadTopic(TopicId),
    FindGroups(TopicId),
}

impl Work {
    fn for_cluster(image: &Image) -> Option<Self> {
        let restore = image.cluster_restore()?;
        match restore.stage {
            RestoreStage::Copying => Some(Self::CopyCluster),
            RestoreStage::Loading => restore.plan.map(Self::Load),
            RestoreStage::Downloading => Some(Self::DownloadCluster),
            RestoreStage::Done | RestoreStage::Failed => None,
        }
    }

    fn for_topic(image: &Image) -> Option<Self> {
        let restore = image.topic_restore()?;
        match restore.stage {
            RestoreStage::Copying => Some(Self::CopyTopic(restore.id)),
            RestoreStage::Downloading => Some(Self::DownloadTopic(restore.id)),
            RestoreStage::Loading | RestoreStage::Done | RestoreStage::Failed => None,
        }
    }

    fn for_groups(image: &Image) -> Option<Self> {
        let restore = image.topic_restore()?;
        matches!(restore.stage, RestoreStage::Downloading | RestoreStage::Done).then_some(Self::FindGroups(restore.id))
    }
}

impl From<BackupError> for ManagerError {
    fn from(error: BackupError) -> Self {
        Self::Other(error.to_string())
    }
}

/// Restores the cluster. Never completes.
pub(super) async fn restore_cluster(manager: &BucketManager) {
    follow_metadata(manager, Work::for_cluster).await;
}

/// Restores each topic that a person asks for. Never completes, and needs no timer while it is idle.
pub(super) async fn restore_topics(manager: &BucketManager) {
    tokio::join!(biased; follow_metadata(manager, Work::for_topic), follow_metadata(manager, Work::for_groups));
}

/// Waits while the restore of a past moment may need a snapshot whose number is below `first_kept`. Snapshots are deleted before their
/// objects, so a wait before their deletion keeps both.
///
/// The wait ends with the copy and the search for offsets. The copy fails at any lasting obstacle in the store except an outage, during
/// which nothing could be deleted anyway.
pub(super) async fn wait_for_old_snapshots(manager: &BucketManager, first_kept: u64) {
    let needs_snapshot = |restore: &TopicRestore| {
        let has_groups =
            manager.progress.lock().restored_groups.as_ref().is_some_and(|found| found.topic == restore.id);
        restore.stage != RestoreStage::Failed
            && !has_groups
            && restore.moment.as_ref().is_some_and(|moment| moment.snapshot.is_none_or(|number| number < first_kept))
    };
    while manager.parts.metadata.image().topic_restore().is_some_and(needs_snapshot) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Does the work that the metadata asks for, and drops it as soon as the metadata asks for something else.
async fn follow_metadata(manager: &BucketManager, wanted: fn(&Image) -> Option<Work>) {
    let metadata = &manager.parts.metadata;
    let mut applied = metadata.applied();
    loop {
        let work = wanted(&metadata.image());
        manager.progress.lock().restore = RestoreProgress::default();
        let outdated = async {
            while wanted(&metadata.image()) == work {
                // The cache owns the sender, so this wait cannot fail.
                let _ = applied.changed().await;
            }
        };
        tokio::select! {
            biased;
            () = outdated => {}
            () = repeat(manager, work) => {}
        }
    }
}

/// Attempts the work again and again. An attempt also succeeds if it merely has to wait.
async fn repeat(manager: &BucketManager, work: Option<Work>) {
    let Some(work) = work else { return std::future::pending().await };
    info!(stage = ?work, "stage of the restore started");
    let mut back_off = BackOff::new(&manager.parts.settings);
    let (mut down_since, mut watch) = (None, None);
    loop {
        let outcome = match work {
            Work::CopyCluster => Box::pin(copying::copy_cluster(manager, &mut watch)).await,
            Work::Load(plan) => Box::pin(load(manager, plan)).await,
            Work::DownloadCluster => Box::pin(downloading::finish_cluster(manager, &mut down_since)).await,
            Work::CopyTopic(id) => Box::pin(copying::copy_topic(manager, id)).await,
            Work::DownloadTopic(id) => {
                Box::pin(downloading::commit_downloads(manager, Some(id), &mut down_since)).await.map(drop)
            }
            Work::FindGroups(id) => {
                let found = Box::pin(groups::find(manager, id)).await;
                manager.progress.lock().restored_groups = Some(Arc::new(found));
                return std::future::pending().await;
            }
        };
        if let Err(error) = outcome {
            if show_problem(manager, Some(&error.to_string())) {
                // The previous problem was overcome, so this failure is not a repeated one.
                back_off = BackOff::new(&manager.parts.settings);
            }
            back_off.wait().await;
        } else {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Reads the plan from the cluster's own bucket, and commits its records.
async fn load(manager: &BucketManager, plan: SnapshotName) -> Result<(), ManagerError> {
    let parts = &manager.parts;
    let start_over = |reason: String| {
        ManagerError::Other(format!("{reason}; put the snapshot back, or repeat the restore with a new cluster"))
    };
    let Some(size) = list_and_check(parts, Some(plan)).await?.wanted_size else {
        return Err(start_over(format!("{} is missing", parts.bucket.full_key(&snapshot_key(plan)))));
    };
    let records = match own_snapshots(parts).read(plan, size).await {
        Err(BackupError::Unreadable(reason)) => return Err(start_over(reason)),
        snapshot => snapshot?.records().await?,
    };
    loop {
        let loaded = parts.metadata.image().cluster_restore().map_or(0, |restore| restore.loaded);
        show_progress(manager, loaded, records.count());
        let command = AlterBackup::Load { plan, records: records.clone(), placement_seed: parts.random.number() };
        if matches!(commit(parts, command).await?, CommandProgress::Complete) {
            return Ok(());
        }
    }
}

fn own_snapshots(parts: &ManagerParts) -> SnapshotReader {
    SnapshotReader {
        bucket: Arc::clone(&parts.bucket),
        max_bytes: max_snapshot_bytes(&parts.metadata.image(), parts.id),
    }
}

/// Whether the store lists and returns a snapshot, which shows that it has no outage. Retries could outlast the outage that has
/// just failed a walk, so there are none.
async fn is_snapshot_readable(bucket: &Bucket) -> bool {
    let Ok(page) = bucket.list(SNAPSHOT_PREFIX, None).await else { return false };
    let Some(snapshot) = page.last() else { return false };
    bucket.get(&snapshot.key, 0..1).await.is_ok()
}

/// Executes a command whose rejection is an obstacle like any other.
async fn commit(parts: &ManagerParts, command: AlterBackup) -> Result<CommandProgress, ManagerError> {
    alter_backup(parts, command).await?.map_err(ManagerError::Other)
}

/// Fails during a bucket conflict. No person can end it, since no client gets in before the end of the restore.
fn check_no_conflict(parts: &ManagerParts) -> Result<(), ManagerError> {
    let Some(conflict) = parts.metadata.image().bucket_conflict() else { return Ok(()) };
    Err(ManagerError::Other(format!(
        "there is a bucket conflict; repeat the restore with empty volumes and a cluster id that was never used. {}",
        conflict.reason
    )))
}

/// Shows progress, and clears the problem. An attempt that only repeats earlier work changes neither, so the status of a
/// blocked restore stays the same.
fn show_progress(manager: &BucketManager, done: u64, total: u64) {
    let shown = &mut manager.progress.lock().restore;
    if done > shown.done || total != shown.total {
        *shown = RestoreProgress { done, total, ..RestoreProgress::default() };
    }
}

/// Says what the restore waits for before its counted work begins, and clears the problem.
fn show_note(manager: &BucketManager, note: Option<String>) {
    manager.progress.lock().restore = RestoreProgress { note, ..RestoreProgress::default() };
}

/// Sets or clears the problem. Returns whether this is the first of consecutive problems, which is also logged.
fn show_problem(manager: &BucketManager, problem: Option<&str>) -> bool {
    let text: Option<String> = problem.map(|problem| problem.chars().take(MAX_PROBLEM_CHARS).collect());
    let previous = std::mem::replace(&mut manager.progress.lock().restore.problem, text);
    let is_first = previous.is_none() && problem.is_some();
    if is_first {
        warn!(problem, "the restore cannot continue; retrying later");
    }
    is_first
}

#[cfg(test)]
mod tests;
