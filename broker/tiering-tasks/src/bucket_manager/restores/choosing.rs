// SPDX-License-Identifier: Apache-2.0
//! Decides with which backup a new cluster begins, or that it begins empty.
//!
//! One configuration has to be right for the first start and after each loss. So a cluster never begins with anything else than the
//! current backup of its name, unless a person has named that backup as one to ignore. Such an answer refers to a cluster id, so it
//! does not apply to the next backup if it stays in the configuration.
use std::time::Duration;

use odradek_model::{ClusterId, Timestamp};
use odradek_tiering::PlantedBug;
use tokio::time::Instant;

use super::show_note;
use crate::backups::{
    Backup, BackupError, Backups, RestoreChoice, RestoreMode, RestoreSource, SnapshotKind, format_time,
};
use crate::bucket_manager::{BucketManager, ManagerError};
use crate::probe;

/// A cluster counts as stopped once it has missed this number of probes. One slow request then does not look like a stop.
const MISSED_PROBES: u32 = 3;
/// The clocks of two clusters are assumed to differ by less than this. S3 rejects the requests of a clock that is further off.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(15);
/// A deletion within this time before the last cut may belong to the loss. Brokers outlive their namespace by at most the grace
/// period of their pods.
const LAST_DELETIONS_MS: i64 = 120_000;

/// How a new cluster begins.
pub(super) enum Start {
    /// Its name has no backup.
    Empty,
    /// It has to look again later.
    Undecided,
    /// The choice contains a cluster id.
    Restore(RestoreChoice),
}

/// The last signs of life of a cluster whose backup is about to be restored.
pub(super) struct WriterWatch {
    /// The cluster, the number of its newest snapshot, and the times in its probes.
    signs: (ClusterId, Option<u64>, Vec<Timestamp>),
    /// When these signs were first seen.
    since: Instant,
    /// Whether the cluster had other signs before, so that it has certainly run during this restore.
    has_changed: bool,
}

/// Looks at the store, and decides. An error is a question for a person, or a failure of the store.
pub(super) async fn choose(
    manager: &BucketManager,
    source: &RestoreSource,
    backups: &Backups,
    watch: &mut Option<WriterWatch>,
) -> Result<Start, ManagerError> {
    let (parts, policy) = (&manager.parts, &source.policy);
    let own_store = Backups::new(parts.bucket.store(), &parts.settings, parts.clock.clone())
        .for_broker(&parts.metadata.image(), parts.id);
    // A copy without a backup of its own, as in a drill, cannot be mistaken for the cluster of its name.
    let name = parts.cluster_name.as_deref().filter(|_| manager.is_backup_enabled());
    let own = match name {
        Some(name) => match own_store.current_of(name, &policy.ignored).await {
            Err(_) if manager.planted.has(PlantedBug::FailedSearchFindsNoBackup) => Vec::new(),
            found => found?,
        },
        None => Vec::new(),
    };
    let name = name.unwrap_or_default();
    let cluster = match (policy.mode, own.as_slice()) {
        (RestoreMode::Requested, _) => backups.select_cluster(&source.choice).await?,
        (_, []) => return Ok(Start::Empty),
        (RestoreMode::Automatic, [only]) => only.clone(),
        (RestoreMode::Ask, [only]) => {
            return Err(ManagerError::Other(format!(
                "the bucket contains a backup of {name}, by cluster {}; set spec.backup.restore to Automatic to restore it, \
                 or add {only} to spec.backup.ignore to start empty, which leaves that backup untouched",
                own_store.describe_clusters(&own).await?
            )));
        }
        _ => {
            return Err(ManagerError::Other(format!(
                "the bucket contains several backups of {name}, and none of them continues the others: {}; add the ids of \
                 those that you do not want to spec.backup.ignore, which leaves them untouched; `odradek backup describe \
                 --cluster-id` shows what each contains",
                own_store.describe_clusters(&own).await?
            )));
        }
    };
    let passed_over: Vec<ClusterId> = own.iter().filter(|own| **own != cluster).cloned().collect();
    if !passed_over.is_empty() {
        return Err(ManagerError::Other(format!(
            "spec.restoreFrom selects cluster {cluster}, but the current backup of {name} is by cluster {}; if the field is \
             left over from an earlier restore, remove it; to restore cluster {cluster} anyway, add the other id to \
             spec.backup.ignore",
            own_store.describe_clusters(&passed_over).await?
        )));
    }
    let choice = RestoreChoice { cluster_id: Some(cluster.clone()), ..source.choice.clone() };
    if own.is_empty() || source.choice.cluster_id.is_some() {
        return Ok(Start::Restore(choice));
    }
    let confirmation = format!("set spec.restoreFrom.clusterId to {cluster}");
    if choice.names_moment() || choice.takes_newest || choice.accepts_loss {
        return Err(ManagerError::Other(format!(
            "spec.restoreFrom would restore less than the last consistent moment of {name}; if the field is left over from an \
             earlier restore, remove it; otherwise {confirmation}"
        )));
    }
    let newest = own_store.reader(&cluster).describe_newest(1).await?.pop();
    if newest.as_ref().is_some_and(|info| info.problem.is_none() && info.kind == SnapshotKind::WithoutBackups) {
        return Err(ManagerError::Other(format!(
            "cluster {cluster} had the name {name} and no backup, so the bucket has only its metadata and its tiered records; \
             {confirmation} to restore these, or add that id to spec.backup.ignore to start empty"
        )));
    }
    let probes = probe::read_all(&own_store.reader(&cluster).bucket).await?;
    let probes: Vec<Timestamp> = probes.iter().map(|probe| probe.time_ms).collect();
    let last_ms = probes.iter().copied().chain(newest.as_ref().map(|info| info.created_ms)).max();
    let watch = observe(watch, (cluster.clone(), newest.map(|info| info.number), probes));
    let silence = parts.settings.time("remote.log.probe.interval.ms") * MISSED_PROBES;
    let age_ms = last_ms.map_or(0, |last_ms| parts.clock.now_ms().saturating_sub(last_ms));
    let is_old = !watch.has_changed && Duration::from_millis(age_ms.max(0) as u64) > silence + MAX_CLOCK_SKEW;
    if is_old || watch.since.elapsed() >= silence {
        Box::pin(check_last_deletions(&own_store, &choice)).await?;
        return Ok(Start::Restore(choice));
    }
    let seconds = silence.as_secs().max(1);
    if watch.has_changed {
        return Err(ManagerError::Other(format!(
            "the backup of {name} is still being written by cluster {cluster}, so this Cluster would be a second copy; the \
             restore begins {seconds} s after that cluster has stopped; for a drill, use another namespace or name, and set \
             spec.restoreFrom.clusterName to {name}"
        )));
    }
    show_note(
        manager,
        Some(format!("waiting {seconds} s to make sure that cluster {cluster} no longer writes its backup")),
    );
    Ok(Start::Undecided)
}

/// Asks if a topic was deleted just before the end of the backup. The deletion of a namespace also deletes its Topics, and the
/// brokers may have lived long enough to carry that out, and to take a cut afterwards.
async fn check_last_deletions(backups: &Backups, choice: &RestoreChoice) -> Result<(), ManagerError> {
    let Backup { cluster, snapshot, .. } = match backups.open(choice).await {
        Ok(backup) => backup,
        Err(error @ BackupError::Store(_)) => return Err(error.into()),
        // The copy reports this, together with the options that help.
        Err(_) => return Ok(()),
    };
    let end_ms = snapshot.info.cut_ms().unwrap_or(snapshot.info.created_ms);
    let deleted = snapshot.image.deleted_tiered_topics().map(|(_, topic)| topic);
    let late =
        deleted.filter(|topic| topic.kept.is_some() && end_ms.saturating_sub(topic.deleted_ms) < LAST_DELETIONS_MS);
    let Some(first) = late.min_by_key(|topic| topic.deleted_ms) else { return Ok(()) };
    Err(ManagerError::Other(format!(
        "topic {} was deleted just before the end of the backup, possibly as a part of the loss; to restore the moment before \
         that, set spec.restoreFrom to {{clusterId: {cluster}, at: \"{}\"}}; to restore the newest moment, which lacks that \
         topic, set only the clusterId",
        first.name,
        format_time(first.deleted_ms.saturating_sub(1))
    )))
}

/// Restarts the watch if the signs differ from the last ones.
fn observe(watch: &mut Option<WriterWatch>, signs: (ClusterId, Option<u64>, Vec<Timestamp>)) -> &WriterWatch {
    let former = watch.take_if(|watch| watch.signs != signs);
    let has_changed = former.is_some_and(|former| former.signs.0 == signs.0);
    watch.get_or_insert_with(|| WriterWatch { signs, since: Instant::now(), has_changed })
}
