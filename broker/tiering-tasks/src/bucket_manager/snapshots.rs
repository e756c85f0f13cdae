// SPDX-License-Identifier: Apache-2.0
//! Uploads snapshots of the metadata, and looks for snapshots that this cluster has not uploaded.
//!
//! Snapshots go on during a bucket conflict, and even if nothing has changed, so that two copies of a cluster notice
//! each other.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, AlterBucket, Image, MAX_SNAPSHOT_NAMES};
use odradek_model::{BackupPhase, ClusterId, DELETED_TOPIC_RETENTION, MonotonicTime, SnapshotName};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::bucket_manager::{Cut, Evidence, History, Lineage, decode_snapshot_header, encode_snapshot};
use odradek_tiering::keys::{ParsedKey, SNAPSHOT_PREFIX, parse_key, snapshot_key};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::cuts::Cuts;
use super::requests::{BackOff, Listing, alter_backup_fully, execute};
use super::{BucketManager, ManagerError, ManagerParts, Term, protected_topics};
use crate::backups::MAX_DESCRIBED_SNAPSHOTS;
use crate::backups::snapshots::SnapshotReader;
use crate::bucket::RemoteError;
use crate::chain;

/// A snapshot whose upload has succeeded, and by which objects may be judged.
pub(super) struct Uploaded {
    pub(super) evidence: Evidence,
    pub(super) size: u64,
    /// When the upload ended.
    pub(super) at: MonotonicTime,
}

/// What a listing of the snapshots has shown.
pub(super) struct ListedSnapshots {
    /// 0 if there are no snapshots.
    pub(super) highest_number: u64,
    /// The size of the snapshot that the caller has asked for, if the listing contains it.
    pub(super) wanted_size: Option<u64>,
}

/// Uploads a snapshot at once and then after each interval, and publishes the newest one.
pub(super) async fn run(manager: &BucketManager, term: Term, newest: &watch::Sender<Option<Arc<Uploaded>>>) {
    let settings = &manager.parts.settings;
    let mut back_off = BackOff::new(settings);
    let mut cuts = Cuts::default();
    loop {
        let started = Instant::now();
        let outcome = upload(manager, term, &mut cuts).await;
        manager.refresh_status();
        let outcome = manager.record_outcome("upload a snapshot of the metadata", outcome);
        let pause = async {
            let Some(uploaded) = outcome else { return back_off.wait().await };
            manager.progress.lock().snapshot_at = Some(manager.parts.clock.monotonic());
            newest.send_replace(uploaded.map(Arc::new));
            back_off = BackOff::new(settings);
            // The time of a cut must not add to the age of the next recovery point.
            wait_for_interval(&manager.parts, if term.is_backup_enabled { started } else { Instant::now() }).await;
        };
        let following = async {
            Box::pin(cuts.follow(&manager.parts)).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = pause => {}
            () = following => {}
        }
    }
}

/// Lets the age of the recovery point continue from earlier terms, so that changes of the controller do not hide the alert.
pub(super) async fn inherit_age(manager: &BucketManager) {
    let parts = &manager.parts;
    let term_start_ms = manager.progress.lock().age_from_ms;
    let had_backups = has_backup(&parts.metadata.image());
    let plan = parts.metadata.image().cluster_restore().and_then(|restore| restore.plan);
    // Only headers are read, to which the limit does not apply.
    let reader = SnapshotReader { bucket: Arc::clone(&parts.bucket), max_bytes: 0 };
    let mut back_off = BackOff::new(&parts.settings);
    let mut snapshots = loop {
        // The upload of snapshots reports an outage.
        if let Ok(snapshots) = reader.describe_newest(MAX_DESCRIBED_SNAPSHOTS).await {
            break snapshots;
        }
        back_off.wait().await;
    };
    // A plan contains the recovery point of its source.
    snapshots.retain(|info| info.problem.is_none() && plan.is_none_or(|plan| info.number > plan.number));
    let oldest_ms = snapshots.last().filter(|_| had_backups).map(|info| info.created_ms);
    let point_ms = snapshots.iter().find_map(|info| info.recovery_point_ms);
    let (from_ms, mut progress) = (point_ms.or(oldest_ms), manager.progress.lock());
    if point_ms.is_none() && plan.is_none() {
        progress.covered.get_or_insert_default();
    }
    if from_ms.is_some() && progress.recovery_point_ms.is_none() && progress.age_from_ms == term_start_ms {
        progress.age_from_ms = from_ms.min(term_start_ms);
    }
}

pub(super) fn interval(parts: &ManagerParts) -> Duration {
    let millis = parts.settings.current_number(&parts.metadata.image(), parts.id, "remote.log.snapshot.interval.ms");
    Duration::from_millis(millis as u64)
}

/// Waits until an interval has passed since `from`. A new value of the setting applies at once.
async fn wait_for_interval(parts: &ManagerParts, from: Instant) {
    let mut applied = parts.metadata.applied();
    loop {
        let known = interval(parts);
        let changed = async {
            while interval(parts) == known {
                // The cache owns the sender, so this wait cannot fail.
                let _ = applied.changed().await;
            }
        };
        if timeout(known.saturating_sub(from.elapsed()), changed).await.is_err() {
            return;
        }
    }
}

/// Releases the deleted topics whose time is up, switches backups on or off, and takes a cut.
async fn prepare(manager: &BucketManager, term: Term, cuts: &mut Cuts) -> Result<(), ManagerError> {
    let (parts, is_enabled) = (&manager.parts, term.is_backup_enabled);
    let now_ms = parts.clock.now_ms();
    if is_enabled {
        // A copy of the cluster has to notice the conflict before it uploads records.
        let listed = list_and_check(parts, None).await?;
        let had_snapshots = parts.metadata.image().bucket().highest_number() > 0;
        let is_emptied = had_snapshots && listed.highest_number == 0 && is_oldest_backup_missing(parts).await?;
        manager.check_term(term)?;
        if had_snapshots && listed.highest_number == 0 {
            manager.progress.lock().history = History::default();
        }
        if is_emptied {
            // Idle partitions would otherwise count as backed up until the next full listing.
            manager.progress.lock().note_lost_backup(&parts.metadata.image(), None);
            alter_backup_fully(parts, AlterBackup::Switch { is_enabled: false }).await?;
            warn!("the bucket has lost its snapshots and backups; uploading all backups again");
        }
    }
    let retention_ms = parts.settings.current_number(&parts.metadata.image(), parts.id, DELETED_TOPIC_RETENTION);
    let deleted_by_ms = now_ms.saturating_sub(retention_ms);
    let is_release_due = parts
        .metadata
        .image()
        .deleted_tiered_topics()
        .any(|(_, topic)| topic.kept.is_some() && topic.deleted_ms <= deleted_by_ms);
    if is_release_due {
        alter_backup_fully(parts, AlterBackup::Release { deleted_by_ms }).await?;
    }
    if is_enabled {
        Box::pin(cuts.advance(manager, interval(parts))).await?;
    } else if has_backup(&parts.metadata.image()) {
        alter_backup_fully(parts, AlterBackup::Switch { is_enabled }).await?;
    }
    Ok(())
}

/// Whether the store lacks the oldest head of all backups. A newer head may have been uploaded after the store was emptied.
async fn is_oldest_backup_missing(parts: &ManagerParts) -> Result<bool, RemoteError> {
    let image = parts.metadata.image();
    let oldest = image
        .topics()
        .flat_map(|topic| topic.bucket_states())
        .filter(|(_, state)| state.phase == BackupPhase::Uploading)
        .filter_map(|(key, state)| Some((key, state.objects?.head)))
        .min_by_key(|(_, head)| head.created_ms);
    let Some((key, head)) = oldest else { return Ok(false) };
    match parts.bucket.with_retries(|| chain::read_footer(&parts.bucket, key, head.name, head.size)).await {
        Ok(_) | Err(RemoteError::Damaged { .. }) => Ok(false),
        Err(error @ RemoteError::Missing { .. }) => {
            parts.bucket.report_unreadable(&error);
            Ok(true)
        }
        Err(error @ RemoteError::Unavailable(_)) => Err(error),
    }
}

fn has_backup(image: &Image) -> bool {
    image.topics().flat_map(|topic| topic.bucket_states()).any(|(_, state)| state.phase == BackupPhase::Uploading)
}

/// Returns `None` in a cluster with backups, which reads its evidence back from the bucket.
async fn upload(manager: &BucketManager, term: Term, cuts: &mut Cuts) -> Result<Option<Uploaded>, ManagerError> {
    let parts = &manager.parts;
    if term.conflict.is_none() {
        Box::pin(prepare(manager, term, cuts)).await?;
    }
    // The number also exceeds another cluster's numbers. That cluster would otherwise ignore this snapshot as too old.
    let listed = list_and_check(parts, None).await?.highest_number;
    let named = parts.metadata.image().bucket().highest_number();
    if listed == 0 && named > 0 {
        check_one_head(parts).await;
    }
    let highest = listed.max(named);
    let name = SnapshotName { number: highest.saturating_add(1), id: parts.random.number() };
    execute(parts, AlterBucket::NameSnapshot(name)).await?;
    // The image is taken before any later name is committed, so a higher number never stands for older metadata.
    let (image, now_ms) = (parts.metadata.image(), parts.clock.now_ms());
    manager.check_term(term)?;
    let cut = cuts.last(manager);
    let (point_ms, lagging) = (cut.as_ref().map(|cut| cut.time_ms), cuts.lagging());
    let lost_backups = {
        // Until the PUT has succeeded, a restore may find either this snapshot or the previous one.
        let mut progress = manager.progress.lock();
        let certain_ms = progress.recovery_point_ms.min(point_ms);
        progress.set_recovery_point(certain_ms);
        progress.lagging = lagging;
        progress.lost_backups
    };
    let (settings, lineage) = (Arc::clone(&parts.settings), own_lineage(parts, &image, term.is_backup_enabled));
    let (bytes, evidence, covered) = on_blocking_thread(move || {
        let with_defaults = |image: &Image| image.with_file_defaults(&settings);
        let cut = cut.map(|cut| Cut { image: Arc::new(with_defaults(&cut.image)), ..Cut::clone(&cut) });
        let bytes = encode_snapshot(
            &with_defaults(&image),
            name,
            now_ms,
            term.is_backup_enabled,
            cut.as_ref(),
            lineage.as_ref(),
        );
        let evidence = (!term.is_backup_enabled).then(|| Evidence::new(&image, name));
        (bytes, evidence, cut.as_ref().map(|cut| &protected_topics(&cut.image) - &cut.incomplete))
    })
    .await;
    let key = snapshot_key(name);
    parts.bucket.with_retries(|| parts.bucket.put(&key, bytes.clone())).await?;
    let mut progress = manager.progress.lock();
    if term.is_backup_enabled
        && let Ok(header) = decode_snapshot_header(&bytes)
    {
        progress.history.note_upload(header, bytes.len() as u64);
    }
    if let Some(covered) = covered.filter(|_| progress.lost_backups == lost_backups) {
        progress.set_recovery_point(point_ms);
        progress.covered = Some(Arc::new(covered));
    }
    Ok(evidence.map(|evidence| Uploaded { evidence, size: bytes.len() as u64, at: parts.clock.monotonic() }))
}

/// A cluster without a backup names no source, since its snapshots are no replacement for the backup of that source.
pub(super) fn own_lineage(parts: &ManagerParts, image: &Image, has_backup: bool) -> Option<Lineage> {
    let origin = image.cluster_restore().filter(|_| has_backup).map(|restore| &restore.origin);
    let source = origin.and_then(|origin| Some((ClusterId::new(&origin.cluster_id).ok()?, origin.newest_snapshot)));
    Some(Lineage { name: parts.cluster_name.clone()?, source, is_plan: false })
}

/// A store without any of the earlier snapshots was probably emptied or replaced. This raises the alert at once, while the
/// volumes may still hold the records, and not only after the first round of deletions.
async fn check_one_head(parts: &ManagerParts) {
    let image = parts.metadata.image();
    let first = image
        .topics()
        .flat_map(|topic| topic.bucket_states())
        .find_map(|(key, state)| Some((key, state.objects?.head)));
    let Some((key, head)) = first else { return };
    if let Err(error) = parts.bucket.with_retries(|| chain::read_footer(&parts.bucket, key, head.name, head.size)).await
    {
        parts.bucket.report_unreadable(&error);
    }
}

/// Lists the snapshots, and lets the controller begin a bucket conflict if one of them is unknown.
pub(super) async fn list_and_check(
    parts: &ManagerParts,
    wanted: Option<SnapshotName>,
) -> Result<ListedSnapshots, ManagerError> {
    let mut newest = BTreeSet::new();
    let mut wanted_size = None;
    let mut listing = Listing::new(parts, SNAPSHOT_PREFIX);
    while let Some(page) = listing.next_page().await? {
        for listed in page {
            let ParsedKey::Snapshot(name) = parse_key(&listed.key) else { continue };
            // No cluster counts this far, and following such a number would use up the remaining ones.
            if name.number > u64::MAX / 2 {
                let key = parts.bucket.full_key(&listed.key);
                return Err(ManagerError::Other(format!("the number of {key} is too high; delete it")));
            }
            if Some(name) == wanted {
                wanted_size = Some(listed.size);
            }
            newest.insert(name);
            // One name more than the metadata stores is enough to include the newest unknown one.
            if newest.len() > MAX_SNAPSHOT_NAMES + 1 {
                newest.pop_first();
            }
        }
    }
    let highest_number = newest.last().map_or(0, |name| name.number);
    let command = AlterBucket::CheckSnapshots { listed: newest.into_iter().collect(), random: parts.random.number() };
    execute(parts, command).await?;
    Ok(ListedSnapshots { highest_number, wanted_size })
}
