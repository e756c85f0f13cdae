// SPDX-License-Identifier: Apache-2.0
//! The task beside the active controller that uploads snapshots of the metadata, deletes objects and runs restores.
//!
//! [`odradek_tiering::bucket_manager`] explains what may be deleted. The task works in *terms*. A term ends when the
//! controller steps down, when a bucket conflict or the restore of the cluster begins or ends, and when backups begin.
//! All work and all evidence are dropped then, so the next term waits for the whole `remote.log.delete.delay.ms` again. Only a cluster
//! with backups continues at once, because it judges by the `history` in the bucket.
//!
//! Two loops run during a term, so that neither delays the other. One uploads the `snapshots`. The other runs rounds of
//! `deletions` or, during a conflict, waits until a person approves the `adoption` of the bucket. With backups, one of
//! the `cuts` precedes each snapshot, or else a `flush`. The `restores` of topics run beside the deletions, but nothing runs beside the restore of
//! the cluster.
mod adoption;
mod backup_choice;
mod cuts;
mod deletions;
mod flush;
mod history;
mod last_upload;
mod orphans;
mod replaced;
mod requests;
mod restores;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use odradek_metadata::{BrokerSettings, BucketConflict, Image};
use odradek_model::{
    ADOPT_STALL_ID, BrokerId, ControllerEpoch, MonotonicTime, Planted, RESUME_STALL_ID, TRANSACTIONS_TOPIC, Timestamp,
    TopicId, TopicName,
};
use odradek_peers::controller::{ControllerError, ControllerHandle};
use odradek_platform::clock::{Clock, Random};
use odradek_replication_tasks::MetadataCache;
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{Findings, History, HistoryCost, HistorySettings, Rounds};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::deletions::{Pass, Track};
pub use self::restores::groups::{DecodeOffset, OffsetRecord, RestoredGroups};
use crate::backups::{RestoreProgress, RestoreSource};
use crate::bucket::{Bucket, RemoteError};
use crate::steps::Steps;

/// Maximum number of problems in the status, as in a broker's report.
const MAX_PROBLEMS: usize = 10;

/// What the bucket manager needs from the rest of the broker.
#[derive(Debug)]
pub struct ManagerParts {
    /// This broker.
    pub id: BrokerId,
    /// The cluster's part of the object store.
    pub bucket: Arc<Bucket>,
    /// The settings with the intervals and the delay.
    pub settings: Arc<BrokerSettings>,
    /// The committed metadata.
    pub metadata: Arc<MetadataCache>,
    /// The metadata node of this process.
    pub controller: ControllerHandle,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The source of the ids of snapshots and bucket conflicts.
    pub random: Arc<dyn Random>,
    pub(crate) steps: Arc<dyn Steps>,
    /// The name that the snapshots record.
    pub(crate) cluster_name: Option<String>,
    /// The backup from which a new cluster is restored.
    pub(crate) restore: Option<RestoreSource>,
    /// The memory for the objects that a restore checks and copies.
    pub(crate) memory_bytes: usize,
}

/// What the active controller knows about the cluster's backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupStatus {
    /// Whether `remote.log.backup.enable` is true, by the controller's configuration or else by the metadata.
    pub is_enabled: bool,
    /// The recovery point of the newest snapshot, if this controller has uploaded it and has proven one.
    pub recovery_point_ms: Option<Timestamp>,
    /// The age of the recovery point. While that is unknown, the age counts from the last known one, even of an earlier controller.
    pub age_ms: i64,
    /// What holds the recovery point back, such as a partition, and the reason.
    pub lagging: Option<String>,
    /// The progress of the running restore.
    pub restore: RestoreProgress,
    /// The earlier moments that can be restored.
    pub history: HistoryStatus,
    /// The offsets of groups for the latest restore of a topic, once the search for them has ended.
    pub restored_groups: Option<Arc<RestoredGroups>>,
    /// The topics that the latest cut in the bucket contains completely. `None` if that is unknown, or without backups.
    covered: Option<Arc<BTreeSet<TopicId>>>,
}

/// The snapshots that a cluster with backups keeps. It is the default without backups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HistoryStatus {
    /// How long all snapshots are kept.
    pub length_ms: i64,
    /// How long the sparse snapshots are kept, or 0 if there are none.
    pub sparse_length_ms: i64,
    /// The oldest moment that can be restored, if it is known.
    pub oldest_point_ms: Option<Timestamp>,
    /// The age of that moment.
    pub oldest_age_ms: Option<i64>,
    /// The number of snapshots in the bucket, or 0 if it is unknown.
    pub snapshots: usize,
    /// An estimate of the size of the snapshots, and of the objects that the current chains do not need.
    pub bytes: Option<u64>,
}

impl BackupStatus {
    /// The topics whose records a restore would not bring back, in the order of their names.
    pub fn unprotected_topics<'a>(&'a self, image: &'a Image) -> impl Iterator<Item = &'a TopicName> {
        let is_covered = |id| self.covered.as_ref().is_none_or(|covered| covered.contains(&id));
        let unprotected = image.topics().filter(move |topic| !topic.is_protected() || !is_covered(topic.id));
        unprotected.map(|topic| &topic.name).filter(|name| name.as_str() != TRANSACTIONS_TOPIC)
    }
}

/// The state of the bucket manager, for metrics and people. It is the default while the bucket manager is not active.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketManagerStatus {
    /// Whether this broker is the active controller of a cluster with tiered topics or backups.
    pub is_active: bool,
    /// The time since the last upload of a snapshot, or since the bucket manager became active.
    pub snapshot_age_ms: i64,
    /// An estimate of the bytes that have expired, but are still in the bucket, although the history does not need them.
    pub delete_lag_bytes: u64,
    /// The number of uncommitted objects that are kept, because they may hold the only copy of records.
    pub kept_objects: u64,
    /// The number of prefixes in the bucket that the metadata does not know.
    pub unknown_prefixes: u64,
    /// Whether the last round of deletions has failed.
    pub has_failed_deletion: bool,
    /// Descriptions of at most ten failures and findings.
    pub problems: Vec<String>,
}

/// Uploads snapshots and deletes objects while this broker is the active controller.
#[derive(Debug)]
pub struct BucketManager {
    parts: ManagerParts,
    progress: Mutex<Progress>,
    planted: Planted<PlantedBug>,
    pub(crate) decode_offset: OnceLock<DecodeOffset>,
}

/// The conditions under which the bucket manager works.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Term {
    epoch: ControllerEpoch,
    conflict: Option<BucketConflict>,
    is_backup_enabled: bool,
    is_restoring: bool,
    /// False while a cluster with backups has no protected topic. The first such topic begins a term, and thus a flush.
    uses_tiering: bool,
}

/// What the bucket manager has done and found in the current term.
#[derive(Debug, Default)]
struct Progress {
    /// The time of the last snapshot, or of the term's start; `None` between terms.
    snapshot_at: Option<MonotonicTime>,
    tracks: BTreeMap<Pass, Track>,
    history: History,
    history_cost: Option<HistoryCost>,
    delete_lag_bytes: u64,
    /// The last error of each loop whose latest attempt has failed, by the description of its work.
    failures: BTreeMap<&'static str, String>,
    recovery_point_ms: Option<Timestamp>,
    /// The last known recovery point, or the term's start; `None` between terms.
    age_from_ms: Option<Timestamp>,
    lagging: Option<String>,
    covered: Option<Arc<BTreeSet<TopicId>>>,
    /// How often the backups of some or all partitions had to start over, because the store had lost objects.
    lost_backups: u64,
    restore: RestoreProgress,
    /// Describes the partitions that are being refilled.
    refills: Option<String>,
    restored_groups: Option<Arc<RestoredGroups>>,
}

impl Progress {
    fn track(&mut self, pass: Pass) -> &mut Track {
        self.tracks.entry(pass).or_default()
    }

    /// Withdraws the recovery point and all cuts. `None` stands for the backups of all topics.
    fn note_lost_backup(&mut self, image: &Image, topic: Option<TopicId>) {
        let known = self.covered.take().map_or_else(|| protected_topics(image), Arc::unwrap_or_clone);
        let kept = known.into_iter().filter(|id| topic.is_some_and(|lost| lost != *id));
        (self.covered, self.lost_backups) = (Some(Arc::new(kept.collect())), self.lost_backups + 1);
        self.set_recovery_point(None);
    }

    fn set_recovery_point(&mut self, point_ms: Option<Timestamp>) {
        self.recovery_point_ms = point_ms;
        self.age_from_ms = point_ms.or(self.age_from_ms);
    }
}

fn protected_topics(image: &Image) -> BTreeSet<TopicId> {
    image.topics().filter(|topic| topic.is_protected()).map(|topic| topic.id).collect()
}

/// Why a piece of work has to be repeated.
#[derive(Debug, thiserror::Error)]
enum ManagerError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error("{0}")]
    Other(String),
}

impl BucketManager {
    /// Creates the bucket manager. It does nothing before [`Self::run`].
    pub fn new(parts: ManagerParts) -> Arc<Self> {
        Arc::new(Self {
            parts,
            progress: Mutex::default(),
            planted: Planted::default(),
            decode_offset: OnceLock::new(),
        })
    }

    /// Works until `stopping`, without waiting for requests in progress.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        while !stopping.is_cancelled() {
            let term = self.term();
            tokio::select! {
                biased;
                () = stopping.cancelled() => {}
                () = self.end_of(term) => {}
                () = Box::pin(self.work(term)) => {}
            }
            *self.progress.lock() = Progress::default();
        }
    }

    /// The current state, from memory.
    pub fn status(&self) -> BucketManagerStatus {
        let progress = self.progress.lock();
        let Some(snapshot_at) = progress.snapshot_at else { return BucketManagerStatus::default() };
        let mut problems: Vec<_> =
            progress.failures.iter().map(|(work, error)| format!("The controller cannot {work}: {error}")).collect();
        problems.extend(progress.refills.clone());
        let (image, prefix) = (self.parts.metadata.image(), self.parts.bucket.full_key(""));
        let findings = || progress.tracks.values().map(|track| &track.findings);
        for findings in findings() {
            problems.extend(findings.sentences(&image, &prefix, MAX_PROBLEMS - problems.len()));
        }
        BucketManagerStatus {
            is_active: true,
            snapshot_age_ms: self.parts.clock.monotonic().millis_since(snapshot_at),
            delete_lag_bytes: progress.delete_lag_bytes,
            kept_objects: findings().map(Findings::kept_objects).sum(),
            unknown_prefixes: findings().map(Findings::unknown_prefixes).sum(),
            has_failed_deletion: progress.failures.contains_key(deletions::WORK),
            problems,
        }
    }

    pub(crate) fn backup_status(&self) -> Option<BackupStatus> {
        let is_controller = self.parts.controller.status().borrow().is_controller;
        let is_enabled = self.is_backup_enabled();
        let progress = self.progress.lock();
        is_controller.then(|| BackupStatus {
            is_enabled,
            recovery_point_ms: progress.recovery_point_ms,
            age_ms: progress.age_from_ms.map_or(0, |from_ms| self.parts.clock.now_ms().saturating_sub(from_ms).max(0)),
            lagging: progress.lagging.clone(),
            restore: progress.restore.clone(),
            history: if is_enabled { self.history_status(&progress) } else { HistoryStatus::default() },
            restored_groups: progress.restored_groups.clone(),
            covered: progress.covered.clone(),
        })
    }

    fn history_status(&self, progress: &Progress) -> HistoryStatus {
        let (parts, oldest_point_ms) = (&self.parts, progress.history.oldest_point_ms());
        let settings = HistorySettings::new(&parts.settings, &parts.metadata.image(), parts.id);
        HistoryStatus {
            length_ms: settings.length_ms,
            sparse_length_ms: settings.sparse_length_ms,
            oldest_point_ms,
            oldest_age_ms: oldest_point_ms.map(|point_ms| parts.clock.now_ms().saturating_sub(point_ms).max(0)),
            snapshots: progress.history.count(),
            bytes: progress.history_cost.as_ref().map(|cost| cost.bytes().saturating_add(progress.history.bytes())),
        }
    }

    fn is_backup_enabled(&self) -> bool {
        backup_choice::is_enabled(&self.parts)
    }

    /// The term that should be running now.
    fn term(&self) -> Option<Term> {
        let (image, status) = (self.parts.metadata.image(), self.parts.controller.status());
        let status = status.borrow();
        let (is_backup_enabled, is_restoring) = (self.is_backup_enabled(), image.is_restoring());
        // An image of the controller's own epoch contains everything that earlier controllers have committed.
        let is_current = status.is_controller && image.epoch() == status.epoch;
        // Even a cluster without topics has to store that its backup has ended.
        let is_active = is_current
            && (image.uses_tiering() || is_backup_enabled || backup_choice::stored(&self.parts) == Some(true));
        is_active.then(|| Term {
            epoch: status.epoch,
            conflict: image.bucket_conflict(),
            is_backup_enabled,
            is_restoring,
            uses_tiering: image.uses_tiering(),
        })
    }

    async fn end_of(&self, term: Option<Term>) {
        let (mut applied, mut status) = (self.parts.metadata.applied(), self.parts.controller.status());
        while self.term() == term {
            tokio::select! {
                biased;
                // An error means that the metadata node has stopped.
                Ok(()) = status.changed() => {}
                // The cache owns the sender, so this wait cannot fail.
                _ = applied.changed() => {}
            }
        }
    }

    /// Does the work of a term, and never completes.
    async fn work(&self, term: Option<Term>) {
        let Some(term) = term else { return std::future::pending().await };
        let age_from_ms = Some(self.parts.clock.now_ms());
        self.progress.lock().age_from_ms = age_from_ms;
        if term.is_restoring {
            backup_choice::store(self).await;
            return Box::pin(restores::restore_cluster(self)).await;
        }
        let whole =
            (!term.is_backup_enabled).then(|| (Pass::Whole, Track::new(Rounds::new(&self.parts.metadata.image()))));
        let (snapshot_at, tracks) = (Some(self.parts.clock.monotonic()), whole.into_iter().collect());
        *self.progress.lock() = Progress { snapshot_at, tracks, age_from_ms, ..Progress::default() };
        let (uploaded, newest) = watch::channel(None);
        let objects = async {
            if let Some(BucketConflict { id, reason }) = term.conflict {
                warn!(
                    conflict_id = id, %reason,
                    "uploads and deletions stop because of a bucket conflict; once no other cluster uses the bucket, \
                     set {ADOPT_STALL_ID} to this id to adopt its records, which gives up any other records that this \
                     cluster has written at their offsets; if this cluster is the original and has lost nothing, set \
                     {RESUME_STALL_ID} instead; an adoption also gives up the newer backup of topics that are not \
                     tiered, whereas a restore into a new cluster keeps it"
                );
                adoption::run(self, id).await;
            } else {
                info!(epoch = term.epoch, "bucket manager started");
                let rounds = async {
                    if term.is_backup_enabled {
                        Box::pin(history::run(self, term, newest)).await;
                    } else {
                        Box::pin(deletions::run(self, term, newest)).await;
                    }
                };
                tokio::join!(biased; rounds, Box::pin(restores::restore_topics(self)));
            }
        };
        let first_backup = async {
            if !term.uses_tiering {
                flush::begin_first_backup(self).await;
            }
        };
        let age = async {
            if term.is_backup_enabled {
                Box::pin(snapshots::inherit_age(self)).await;
            }
        };
        tokio::join!(biased; backup_choice::store(self), age, snapshots::run(self, term, &uploaded), objects, first_backup, Box::pin(restores::refills::run(self)));
    }

    /// Fails if the term has ended, although [`Self::run`] has not noticed that yet.
    fn check_term(&self, term: Term) -> Result<(), ManagerError> {
        if self.term() == Some(term) {
            return Ok(());
        }
        Err(ManagerError::Other("the controller has stepped down, or a bucket conflict has begun or ended".to_owned()))
    }

    /// Shows the outcome of an attempt in the status, and logs the first of consecutive failures.
    fn record_outcome<T>(&self, work: &'static str, outcome: Result<T, ManagerError>) -> Option<T> {
        let mut progress = self.progress.lock();
        if let Err(error) = &outcome {
            if progress.failures.insert(work, error.to_string().chars().take(1000).collect()).is_none() {
                warn!(%error, "cannot {work}; retrying later");
            }
        } else {
            progress.failures.remove(work);
        }
        outcome.ok()
    }

    /// Updates the parts of the status that depend on the current metadata.
    fn refresh_status(&self) {
        let image = self.parts.metadata.image();
        let mut progress = self.progress.lock();
        if let Some(track) = progress.tracks.get(&Pass::Whole) {
            progress.delete_lag_bytes = track.rounds.delete_lag_bytes(&image);
        }
        if let Some(cost) = &mut progress.history_cost {
            cost.observe(&image);
        }
        for track in progress.tracks.values_mut() {
            track.findings.drop_obsolete(&image);
        }
    }
}

#[cfg(test)]
mod tests;
