// SPDX-License-Identifier: Apache-2.0
//! Finds, describes and verifies the backups in a store, without a broker. The module `download` restores a replica from one.
//!
//! A backup is the cut in one snapshot of a cluster's metadata, together with the objects that its heads lead to. The module
//! `snapshots` chooses and reads the snapshot, and `walk` checks the objects. A restore uses the same two modules, so
//! [`Backups::verify`] finds any damage that would stop it.
pub(crate) mod download;
mod names;
pub(crate) mod snapshots;
pub(crate) mod walk;
mod window;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use odradek_metadata::{BrokerSettings, Image, TopicImage};
use odradek_model::{BrokerId, ClusterId, Offset, TRANSACTIONS_TOPIC, Timestamp, TopicIdPartition};
use odradek_objects::{ObjectStore, StoreUrl};
use odradek_platform::clock::Clock;
use odradek_tiering::bucket_manager::max_snapshot_bytes;
pub use odradek_tiering::bucket_manager::{MAX_CLUSTER_NAME_BYTES, NamedBackup, SnapshotKind};

use self::snapshots::{Snapshot, SnapshotReader};
pub use self::snapshots::{format_time, parse_time};
use self::walk::{PartitionChain, Walk, WalkOutcome};
use crate::bucket::{Bucket, RemoteError};
use crate::parallel::in_parallel;

/// Each prefix costs a listing. A store with more prefixes than this is probably not meant for clusters.
pub(crate) const MAX_PREFIXES: usize = 1000;
/// An error names no more clusters than a person will read.
const MAX_NAMED_CLUSTERS: usize = 10;
/// The snapshots of eight hours, with the default interval.
pub(crate) const MAX_DESCRIBED_SNAPSHOTS: usize = 100;
/// How often a verification continues with a newer snapshot. Each time it reads all objects again.
const MAX_RESTARTS: usize = 3;
/// The objects that a verification holds at a time: eight of the default size.
const VERIFY_MEMORY_BYTES: usize = 128 << 20;

/// Selects a backup in a store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoreChoice {
    /// The cluster that has written the backup. It may be omitted if the store contains only one, or if that one has replaced all others.
    pub cluster_id: Option<ClusterId>,
    /// Selects the current backup of this name. It is ignored if there is a `cluster_id`.
    pub cluster_name: Option<String>,
    /// The number of the snapshot. The default is the newest one that has a cut.
    pub snapshot: Option<u64>,
    /// Selects the newest cut whose recovery point is not after this time. It is ignored if there is a `snapshot`.
    pub at_ms: Option<Timestamp>,
    /// Whether the restore takes the snapshot's newest data instead of its cut, although transactions may then be incomplete.
    /// It is ignored if there is an `at_ms`.
    pub takes_newest: bool,
    /// Whether a restore continues without the records of missing and damaged objects.
    pub accepts_loss: bool,
}

impl RestoreChoice {
    /// Whether a person has specified a snapshot or a time, instead of taking the latest state.
    pub(crate) fn names_moment(&self) -> bool {
        self.snapshot.is_some() || self.at_ms.is_some()
    }
}

/// Selects the snapshots of a listing. The default selects all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SnapshotFilter {
    /// The number of the snapshot.
    pub number: Option<u64>,
    /// The earliest time of creation.
    pub since_ms: Option<Timestamp>,
    /// The latest time of creation.
    pub until_ms: Option<Timestamp>,
    /// The listing ends after this number of snapshots.
    pub max_count: Option<usize>,
}

/// The snapshots that match a [`SnapshotFilter`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotList {
    /// The snapshots, newest first. A snapshot with an unreadable header is included if it may be within the range of time.
    pub snapshots: Vec<SnapshotInfo>,
    /// Whether older snapshots match too, but exceed the filter's count.
    pub has_more: bool,
}

/// What makes a new cluster restore a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RestoreMode {
    /// A person has asked for the backup that the choice selects. The cluster waits while there is none.
    #[default]
    Requested,
    /// The cluster restores the current backup of its own name, and starts empty if there is none.
    Automatic,
    /// The cluster starts empty if its name has no backup, and otherwise waits for a person.
    Ask,
}

/// How a new cluster treats the backups of its own name in its own store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestorePolicy {
    /// What makes the cluster restore a backup.
    pub mode: RestoreMode,
    /// The clusters whose backups neither are restored by themselves nor keep this cluster waiting.
    pub ignored: Vec<ClusterId>,
    /// A text that is stored with the restore, so that its author can tell later whether this request was carried out.
    pub request_id: String,
}

/// The backup from which a new cluster is restored.
#[derive(Clone, Debug)]
pub struct RestoreSource {
    /// The store with the backup. It is only read.
    pub store: Arc<dyn ObjectStore>,
    /// The URL of that store, if the cluster's own store can copy objects from there.
    pub copy_url: Option<StoreUrl>,
    /// Selects the backup.
    pub choice: RestoreChoice,
    /// How to treat the backups of the cluster's own name.
    pub policy: RestorePolicy,
    /// The number of brokers that must be active before the restore begins.
    pub brokers: usize,
    /// Whether the cluster's own store is a directory, whose objects compete with the logs for space.
    pub shares_volume: bool,
}

/// The progress of the current stage of a restore. It counts bytes while copying, records of the metadata while loading,
/// and partitions while downloading.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoreProgress {
    /// The finished work.
    pub done: u64,
    /// All work of the stage.
    pub total: u64,
    /// The obstacle that holds the restore up. Waiting for brokers or downloads is not an obstacle.
    pub problem: Option<String>,
    /// What the restore does before its counted work begins.
    pub note: Option<String>,
}

/// Why a backup could not be opened or checked.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    /// The store has failed, or has changed meanwhile. This says nothing about the backup.
    #[error("{0}")]
    Store(String),
    /// The store contains no matching backup, or a person has to choose one.
    #[error("{0}")]
    Choice(String),
    /// The snapshot is damaged, or has a feature level that this version does not support.
    #[error("{0}")]
    Unreadable(String),
    /// The snapshot is intact, but an earlier or a newer version has written it in another format.
    #[error("{0}")]
    OtherFormat(String),
}

impl From<RemoteError> for BackupError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Unavailable(_) => {
                Self::Store(format!("{error}; check the store, its URL and the credentials"))
            }
            RemoteError::Missing { .. } => Self::Store(format!("{error}, although it existed a moment ago; try again")),
            RemoteError::Damaged { .. } => Self::Unreadable(error.to_string()),
        }
    }
}

/// A snapshot of a cluster's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotInfo {
    /// The number, which rises with each snapshot.
    pub number: u64,
    /// When the snapshot was taken, or 0 if its header is unreadable.
    pub created_ms: Timestamp,
    /// The protected topics contain all records that were acknowledged before this time.
    pub recovery_point_ms: Option<Timestamp>,
    /// Whether the snapshot has a cut. A chosen snapshot counts as one without a cut if the choice takes its newest data.
    pub kind: SnapshotKind,
    /// Whether the cluster had a bucket conflict. Its metadata may then be older than the metadata in
    /// earlier snapshots.
    pub has_conflict: bool,
    /// Why the snapshot cannot be restored, as far as its key and its header show.
    pub problem: Option<String>,
    /// How a chosen snapshot falls short of what a person may expect, in sentences without a period. Empty in a listing.
    pub warnings: Vec<String>,
}

impl SnapshotInfo {
    /// The moment of the snapshot's cut, if it has one.
    pub fn cut_ms(&self) -> Option<Timestamp> {
        self.recovery_point_ms.filter(|_| self.kind == SnapshotKind::WithCut)
    }

    fn has_readable_header(&self) -> bool {
        self.problem.is_none() || self.created_ms != 0
    }
}

/// What a backup contains of one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicBackup {
    /// The name of the topic.
    pub name: String,
    /// `tiered`, `backup` or `unprotected`.
    pub kind: &'static str,
    /// The size of the topic's records in the bucket.
    pub bytes: u64,
    /// The offsets that a restore brings back, by partition.
    pub offsets: Vec<Range<Offset>>,
}

impl TopicBackup {
    fn all_in(snapshot: &Snapshot) -> Vec<Self> {
        let topics = snapshot.image.topics().filter(|topic| topic.name.as_str() != TRANSACTIONS_TOPIC);
        topics.map(|topic| Self::new(snapshot, topic)).collect()
    }

    fn new(snapshot: &Snapshot, topic: &TopicImage) -> Self {
        let is_protected = topic.is_protected() && !snapshot.incomplete.contains(&topic.id);
        let kind = match topic.bucket_state(0).filter(|_| is_protected) {
            Some(state) if state.phase.is_backup() => "backup",
            Some(_) => "tiered",
            None => "unprotected",
        };
        let bytes = topic.bucket_states().map(|(_, state)| state.remote_bytes()).fold(0, u64::saturating_add);
        let offsets = (0..topic.partitions.len() as i32).map(|partition| {
            let cut = snapshot.ends.get(&TopicIdPartition { topic: topic.id, partition });
            let state = topic.bucket_state(partition);
            state.map_or(0..0, |state| state.log_start.0..cut.map_or(state.tiered_end(), |cut| cut.end))
        });
        Self { name: topic.name.to_string(), kind, bytes, offsets: offsets.collect() }
    }
}

/// Records that a restore has to give up because of a missing or damaged object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// Covers all records that are given up, including transactions that lose their markers. So it can exceed the object.
    pub offsets: Range<Offset>,
    /// Names the object and its defect.
    pub reason: String,
}

impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, offsets, reason } = self;
        write!(formatter, "partition {topic}-{partition}, offsets {} to {}: {reason}", offsets.start, offsets.end - 1)
    }
}

/// The result of a verification. The backup can be restored completely if `loss_count` is 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The snapshot that was verified.
    pub snapshot: SnapshotInfo,
    /// The cluster that has uploaded the snapshot.
    pub cluster: ClusterId,
    /// The topics of the snapshot.
    pub topics: Vec<TopicBackup>,
    /// The number of intact objects.
    pub objects: u64,
    /// The size of the intact objects.
    pub bytes: u64,
    /// The number of tiered objects that an administrator had already given up. They do not stop a restore.
    pub given_up: u64,
    /// The number of losses.
    pub loss_count: u64,
    /// Up to 1,000 of the losses, sorted by topic, partition and offset.
    pub losses: Vec<Loss>,
}

/// The backups in a store. This type only reads and lists.
#[derive(Debug)]
pub struct Backups {
    store: Arc<dyn ObjectStore>,
    settings: BrokerSettings,
    clock: Arc<dyn Clock>,
    /// The cluster that is being restored. It may use the same store, but is no candidate for the source.
    own_cluster: Option<ClusterId>,
    max_snapshot_bytes: u64,
}

/// The chosen snapshot, and the cluster that has uploaded it.
pub(crate) struct Backup {
    pub(crate) cluster: ClusterId,
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) snapshot: Snapshot,
}

impl Backups {
    /// Sends no request. The settings supply the timeout and the back-off.
    pub fn new(store: Arc<dyn ObjectStore>, settings: &BrokerSettings, clock: Arc<dyn Clock>) -> Self {
        let max_snapshot_bytes = max_snapshot_bytes(&Image::empty(), BrokerId(0));
        Self { store, settings: settings.clone(), clock, own_cluster: None, max_snapshot_bytes }
    }

    /// Ignores the broker's own cluster, and rejects snapshots that are too large for the broker's memory.
    pub(crate) fn for_broker(self, image: &Image, broker: BrokerId) -> Self {
        Self { own_cluster: image.cluster_id().cloned(), max_snapshot_bytes: max_snapshot_bytes(image, broker), ..self }
    }

    /// The clusters that have a snapshot in the store.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or contains more than 1,000 prefixes.
    pub async fn clusters(&self) -> Result<Vec<ClusterId>, BackupError> {
        let prefixes = self.prefixes().await?;
        let clusters = in_parallel(prefixes.len(), |index| self.with_snapshot(&prefixes[index])).await?;
        Ok(clusters.into_iter().flatten().collect())
    }

    /// The other clusters that have any object in the store.
    async fn prefixes(&self) -> Result<Vec<ClusterId>, BackupError> {
        let root = self.root();
        let Some(prefixes) = root.with_retries(|| root.list_prefixes(MAX_PREFIXES)).await? else {
            return Err(BackupError::Choice(format!(
                "the store contains more than {MAX_PREFIXES} prefixes; check the URL, or specify the cluster id"
            )));
        };
        let clusters = prefixes.iter().filter_map(|prefix| ClusterId::new(prefix.trim_end_matches('/')).ok());
        Ok(clusters.filter(|cluster| Some(cluster) != self.own_cluster.as_ref()).collect())
    }

    /// The snapshots of a cluster that match the filter. Only their headers are read.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn snapshots(&self, cluster: &ClusterId, filter: &SnapshotFilter) -> Result<SnapshotList, BackupError> {
        Ok(self.reader(cluster).describe_matching(filter).await?)
    }

    /// The cluster, the snapshot and the topics that a restore would bring back. No object with records is read.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or if the choice does not lead to exactly one usable snapshot.
    pub async fn describe(
        &self,
        choice: &RestoreChoice,
    ) -> Result<(ClusterId, SnapshotInfo, Vec<TopicBackup>), BackupError> {
        let Backup { cluster, snapshot, .. } = Box::pin(self.open(choice)).await?;
        let topics = TopicBackup::all_in(&snapshot);
        Ok((cluster, snapshot.info, topics))
    }

    /// Reads and checks every byte that a restore needs. `progress` receives the checked and the total bytes of records.
    ///
    /// # Errors
    /// Fails as [`Self::describe`] does, or if the cluster keeps deleting objects before they are read. Missing and damaged
    /// objects are not errors, but losses in the result.
    pub async fn verify(
        &self,
        choice: &RestoreChoice,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified, BackupError> {
        let mut backup = Box::pin(self.open(choice)).await?;
        for _ in 0..=MAX_RESTARTS {
            backup.snapshot.records().await?;
            let chains = PartitionChain::all_in(&backup.snapshot);
            let outcome = Walk::new(&backup.bucket, None, &chains, VERIFY_MEMORY_BYTES, progress).run().await?;
            let Some(newer) = Box::pin(self.superseding_snapshot(choice, &backup, &outcome)).await? else {
                let WalkOutcome { objects, bytes, given_up, loss_count, losses, .. } = outcome;
                let topics = TopicBackup::all_in(&backup.snapshot);
                let (snapshot, cluster) = (backup.snapshot.info, backup.cluster);
                return Ok(Verified { snapshot, cluster, topics, objects, bytes, given_up, loss_count, losses });
            };
            backup.snapshot = newer;
        }
        Err(BackupError::Store(format!(
            "cluster {} deletes expired objects before they can be verified; raise its remote.log.delete.delay.ms, or \
             use a faster connection to the store",
            backup.cluster
        )))
    }

    /// Chooses the cluster and the snapshot, and reads the snapshot.
    pub(crate) async fn open(&self, choice: &RestoreChoice) -> Result<Backup, BackupError> {
        let cluster = self.select_cluster(choice).await?;
        let reader = self.reader(&cluster);
        let snapshot = reader.choose(choice).await?;
        Ok(Backup { cluster, bucket: reader.bucket, snapshot })
    }

    /// Returns the newest snapshot if it no longer needs an object that the walk has missed. The source cluster is then still
    /// running, and has deleted that object on purpose. A snapshot or a time that a person has specified is never replaced.
    pub(crate) async fn superseding_snapshot(
        &self,
        choice: &RestoreChoice,
        backup: &Backup,
        outcome: &WalkOutcome,
    ) -> Result<Option<Snapshot>, BackupError> {
        if outcome.missing.is_empty() {
            return Ok(None);
        }
        let (reader, number) = (self.reader(&backup.cluster), backup.snapshot.info.number);
        if !choice.names_moment() {
            let newest = reader.choose(choice).await?;
            if newest.info.number > number {
                let is_outdated = Box::pin(outcome.has_missed_unneeded_object(&reader.bucket, &newest.image)).await?;
                return Ok(is_outdated.then_some(newest));
            }
        }
        // Objects that have vanished together with their snapshot show an expired backup or an exchanged store, not a loss.
        if reader.list(Some(number)).await?.is_empty() {
            return Err(BackupError::Store(format!(
                "snapshot {number} of cluster {} was deleted while its objects were read; `odradek backup list` shows \
                 the remaining snapshots",
                backup.cluster
            )));
        }
        Ok(None)
    }

    /// The whole store.
    pub(crate) fn root(&self) -> Bucket {
        Bucket::root(Arc::clone(&self.store), &self.settings, Arc::clone(&self.clock))
    }

    pub(crate) fn reader(&self, cluster: &ClusterId) -> SnapshotReader {
        let bucket = Bucket::new(Arc::clone(&self.store), cluster, &self.settings, Arc::clone(&self.clock));
        SnapshotReader { bucket: Arc::new(bucket), max_bytes: self.max_snapshot_bytes }
    }

    async fn with_snapshot(&self, cluster: &ClusterId) -> Result<Option<ClusterId>, BackupError> {
        let listed = self.reader(cluster).list(None).await?;
        Ok((!listed.is_empty()).then(|| cluster.clone()))
    }
}

#[cfg(test)]
pub(crate) mod tests;
