// SPDX-License-Identifier: Apache-2.0
//! Opens the data directory: locks the broker id, formats the directory if it is empty, checks and locks it, and opens
//! the metadata log or replaces a damaged one.
//!
//! The checks run before anything is changed. All functions block.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::{Disk, DiskError, Inodes, RealDisk};
use odradek_metadata::{ExpectedMetadata, Image, MetadataLog, MetadataLogError, read_promise};
use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId, Voter};
use odradek_platform::clock::Random;
use odradek_quorum::quorum::VoterSets;
use odradek_quorum::{
    BrokerLock, BrokerLockError, ControllerLease as _, DataFolder, DataFolderError, FileLease, Identity, LeaseError,
};
use odradek_replication_tasks::folder::{prepare_space_for_start, read_clean_shutdown_epoch, set_aside_name};
use uuid::Uuid;

use crate::metadata_node::{QuorumLog, QuorumLogError};
use crate::voter_exclusion::ReadExclusionError;

/// Folder of the metadata log in the data folder. Folders of partitions end in `-<number>`, so names cannot collide.
pub(crate) const METADATA_FOLDER: &str = "__metadata";
/// File of the controller Lease in the data folder of a single broker.
pub(crate) const LEASE_FILE: &str = "controller-lease.json";
/// The first start needs space for identity, metadata, Lease and the internal topic.
const MIN_NEW_BYTES: u64 = 8 << 20;
/// Each start writes small files: identity, promise, metadata.
const MIN_FREE_BYTES: u64 = 64 << 10;
/// Some of these files are new, and the others are replaced by way of a temporary file.
const MIN_FREE_INODES: u64 = 4;

/// Attempts to create a shared Lease file while another broker has it locked, and the pause between them. Creating
/// the file takes two fsyncs, so ten seconds are enough for a thousand brokers that start together.
const LEASE_ATTEMPTS: usize = 500;
const LEASE_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Why the data folder cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The folder belongs to another broker or cluster, is in use, or cannot be read.
    #[error(transparent)]
    Folder(#[from] DataFolderError),
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Not enough free space to start.
    #[error("not enough free space for the data folder {}: {free} bytes free, {needed} needed", path.display())]
    NoSpace {
        /// The data folder.
        path: PathBuf,
        /// Free bytes.
        free: u64,
        /// Bytes that a start needs.
        needed: u64,
    },
    /// Not enough free inodes to start.
    #[error(
        "not enough free inodes for the data folder {}: {free} free, {MIN_FREE_INODES} needed; enlarge the volume, or delete \
         files of other programs",
        path.display()
    )]
    NoInodes {
        /// The data folder.
        path: PathBuf,
        /// Free inodes.
        free: u64,
    },
    /// The metadata log cannot be opened.
    #[error(transparent)]
    Metadata(#[from] MetadataLogError),
    /// The metadata log is damaged, and no other broker is known to have all of it.
    #[error(
        "{0}. No other broker has a complete copy, so this broker does not start; its data is unchanged. Restore the data \
         directory from a backup, or see docs/guides/operating.md, \"A damaged metadata log\""
    )]
    OnlyMetadataDamaged(MetadataLogError),
    /// The stored promise or voters cannot be read.
    #[error("{0}")]
    Quorum(String),
    /// The controller Lease cannot be accessed.
    #[error(transparent)]
    Lease(#[from] LeaseError),
    /// Another process has the broker id.
    #[error(transparent)]
    BrokerLock(#[from] BrokerLockError),
    /// The broker Lease cannot be acquired.
    #[error("{0}")]
    BrokerLease(String),
    /// The request to exclude voters cannot be read.
    #[error(transparent)]
    VoterExclusion(#[from] ReadExclusionError),
}

impl From<QuorumLogError> for StorageError {
    fn from(error: QuorumLogError) -> Self {
        match error {
            QuorumLogError::Log(error) => Self::Metadata(error),
            other => Self::Quorum(other.to_string()),
        }
    }
}

/// To which cluster and broker a data folder belongs, as JSON. The folder may be in use.
///
/// # Errors
/// Returns [`DataFolderError::NotFormatted`] if the directory is missing, empty or incompletely formatted. Also fails
/// if its identity cannot be read.
pub fn data_folder_identity(folder: &Path) -> Result<String, DataFolderError> {
    let identity = DataFolder::identity_at(&RealDisk, folder)?;
    let identity = identity.ok_or_else(|| DataFolderError::NotFormatted(folder.to_owned()))?;
    let Identity { cluster_id, broker_id, directory_id, .. } = identity;
    Ok(format!(r#"{{"clusterId":"{cluster_id}","brokerId":{broker_id},"directoryId":"{directory_id}"}}"#))
}

/// Checks the format version of a data folder, for callers that write files of their own before a broker starts.
///
/// # Errors
/// Fails if an earlier or a newer version has written the folder.
pub fn check_data_format(folder: &Path) -> Result<(), DataFolderError> {
    DataFolder::check_format(&RealDisk, folder)
}

/// An open data folder.
#[derive(Debug)]
pub(crate) struct Storage {
    pub(crate) folder: DataFolder,
    /// Identifies this process.
    pub(crate) incarnation: Uuid,
    _broker_lock: Option<BrokerLock>,
}

/// How to open the data folder, and what it must belong to.
pub(crate) struct StorageOptions<'a> {
    pub(crate) path: &'a Path,
    pub(crate) cluster_id: Option<&'a ClusterId>,
    pub(crate) broker_id: BrokerId,
    /// A Lease file to create together with the folder, unless it exists.
    pub(crate) lease: Option<&'a FileLease>,
    /// The Lease file, if brokers share one. Locks of broker ids are beside it.
    pub(crate) shared_lease_file: Option<&'a Path>,
    /// Whether this is the only broker of its cluster, with the Lease in its data folder.
    pub(crate) is_single_broker: bool,
    /// Uid of the pod, on Kubernetes.
    pub(crate) pod_uid: Option<&'a str>,
}

impl Storage {
    /// Opens the folder. The boolean says whether an earlier process in this pod held the broker Lease last.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        options: &StorageOptions<'_>,
        random: &dyn Random,
    ) -> Result<(Self, QuorumLog, bool), StorageError> {
        let path = options.path;
        let lock = |lease: &Path| -> Result<BrokerLock, StorageError> {
            // The lock is a file beside the Lease, which a refused start must not create.
            DataFolder::check_format(disk.as_ref(), path)?;
            Ok(BrokerLock::acquire(disk.as_ref(), lease, options.broker_id)?)
        };
        let broker_lock = options.shared_lease_file.map(lock).transpose()?;
        if DataFolder::identity_at(disk.as_ref(), path)?.is_none() {
            check_space(disk.as_ref(), path, MIN_NEW_BYTES)?;
            format(disk, options, random)?;
        }
        let folder = DataFolder::open(Arc::clone(disk), path, options.cluster_id, Some(options.broker_id))?;
        prepare_space_for_start(disk.as_ref(), path)?;
        check_space(disk.as_ref(), path, MIN_FREE_BYTES)?;
        // A copy or a restore of the folder may have changed its mode.
        if let Err(error) = disk.restrict_access(path) {
            tracing::warn!(%error, "other users of this machine may read the data folder");
        }
        let storage = Self { folder, incarnation: random.uuid(), _broker_lock: broker_lock };
        let last_holder = storage.folder.identity().last_holder.as_deref();
        let restarted = last_holder.is_some() && last_holder == options.pod_uid;
        let log = open_metadata_log(disk, options, storage.voter(), random)?;
        storage.folder.repair_identity()?;
        Ok((storage, QuorumLog::new(log)?, restarted))
    }

    /// Records that this pod has acquired the broker Lease, for [`Self::open`] after a restart of its container.
    /// Without space on the disk such a restart waits for the API server.
    pub(crate) fn record_pod(&mut self, uid: &str) -> Result<(), StorageError> {
        match self.folder.set_last_holder(uid) {
            Err(DataFolderError::Disk(error)) if error.is_no_space() => {
                tracing::warn!(%error, "cannot record which pod uses the data folder");
                Ok(())
            }
            recorded => Ok(recorded?),
        }
    }

    /// Identifies this process in Leases.
    pub(crate) fn holder(&self) -> BrokerIncarnation {
        BrokerIncarnation { broker_id: self.folder.identity().broker_id, incarnation: self.incarnation.to_string() }
    }

    /// Identifies this data folder as a voter.
    pub(crate) fn voter(&self) -> Voter {
        let identity = self.folder.identity();
        Voter { broker_id: identity.broker_id, directory_id: identity.directory_id }
    }
}

/// Opens the metadata log. A damaged one is set aside and replaced by an empty one, if other brokers can provide the
/// metadata (docs/protocol/coordination.md, "Damaged metadata").
fn open_metadata_log(
    disk: &Arc<dyn Disk>,
    options: &StorageOptions<'_>,
    voter: Voter,
    random: &dyn Random,
) -> Result<MetadataLog, StorageError> {
    let dir = options.path.join(METADATA_FOLDER);
    let own_lease = options.lease.filter(|_| options.is_single_broker).map(FileLease::read).transpose()?.flatten();
    let expected = ExpectedMetadata {
        committed: own_lease.map_or_default(|lease| lease.committed),
        registration: read_clean_shutdown_epoch(disk.as_ref(), options.path),
    };
    let error = match MetadataLog::open_expecting(Arc::clone(disk), &dir, expected) {
        Ok((log, image, report)) => {
            tracing::debug!(?report, end = image.end_offset(), "opened metadata log");
            return Ok(log);
        }
        Err(error) if error.is_damage() => error,
        Err(error) => return Err(error.into()),
    };
    // If the records are intact, the damage is in the promise file.
    let image = MetadataLog::verify_records(disk.as_ref(), &dir, expected).ok();
    let is_alone = |image: &&Image| image.brokers().map(|broker| broker.id).eq([voter.broker_id]);
    if let Some(image) = image.as_ref().filter(is_alone) {
        tracing::warn!(%error, "replacing the damaged promise file; no metadata is lost, and no other broker relies on it");
        MetadataLog::replace_promise(disk.as_ref(), &dir, image)?;
        return Ok(MetadataLog::open(Arc::clone(disk), &dir)?.0);
    }
    let sets = read_promise(disk.as_ref(), &dir).ok().and_then(|stored| VoterSets::decode(&stored.voters).ok());
    // An older copy of the promise file may be from the time when the cluster had one voter.
    if options.is_single_broker || (image.is_none() && sets.is_some_and(|sets| sets.has_sole_voter(voter))) {
        return Err(StorageError::OnlyMetadataDamaged(error));
    }
    let kept = options.path.join(set_aside_name(METADATA_FOLDER, random.uuid()));
    tracing::error!(
        %error, set_aside = %kept.display(),
        "the metadata log is damaged; copying it from the controller, and not voting until then"
    );
    if disk.exists(&dir)? {
        disk.rename(&dir, &kept)?;
        disk.sync_dir(options.path)?;
    }
    MetadataLog::format_for_rebuild(disk.as_ref(), &dir)?;
    Ok(MetadataLog::open(Arc::clone(disk), &dir)?.0)
}

fn check_space(disk: &dyn Disk, path: &Path, needed: u64) -> Result<(), StorageError> {
    // The data folder may not exist yet, so its nearest existing parent is checked.
    let mut existing = path;
    while !disk.exists(existing)? {
        match existing.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => existing = parent,
            _ => existing = Path::new("."),
        }
    }
    let free = disk.free_bytes(existing)?;
    if free < needed {
        return Err(StorageError::NoSpace { path: path.to_owned(), free, needed });
    }
    match disk.inodes(existing)? {
        Some(Inodes { free, .. }) if free < MIN_FREE_INODES => {
            Err(StorageError::NoInodes { path: path.to_owned(), free })
        }
        _ => Ok(()),
    }
}

fn format(disk: &Arc<dyn Disk>, options: &StorageOptions<'_>, random: &dyn Random) -> Result<(), StorageError> {
    // The identity is an older copy from the first start if the log beside it has been used.
    if read_promise(disk.as_ref(), &options.path.join(METADATA_FOLDER)).is_ok_and(|stored| stored.promise.epoch > 0) {
        let reason = "it describes an interrupted format, but the metadata log has been used".to_owned();
        return Err(DataFolderError::Unreadable { path: options.path.to_owned(), reason }.into());
    }
    let cluster_id = match options.cluster_id {
        Some(id) => id.clone(),
        None => ClusterId::from_random(random.bytes()),
    };
    let identity = Identity {
        cluster_id: cluster_id.clone(),
        broker_id: options.broker_id,
        directory_id: DirectoryId(random.uuid()),
        last_holder: None,
    };
    let uid = random.uuid().to_string();
    DataFolder::format(disk, options.path, &identity, |path, retried| {
        let metadata = path.join(METADATA_FOLDER);
        // An earlier attempt left this behind. It was never used, since the folder has no identity yet.
        if retried && disk.exists(&metadata).map_err(|error| error.to_string())? {
            disk.remove_dir_all(&metadata).map_err(|error| error.to_string())?;
        }
        MetadataLog::format(disk.as_ref(), &metadata).map_err(|error| error.to_string())?;
        let lease = options.lease.map_or(Ok(()), |lease| format_lease(lease, &uid, &cluster_id));
        lease.map_err(|error| error.to_string())
    })?;
    let folder = options.path.display();
    tracing::info!(cluster = %cluster_id, broker = %options.broker_id, %folder, "formatted data folder");
    Ok(())
}

/// Creates the Lease, unless an earlier attempt or another broker has created it.
#[expect(clippy::disallowed_methods, reason = "there is no event for a lock that another process releases")]
fn format_lease(lease: &FileLease, uid: &str, cluster_id: &ClusterId) -> Result<(), LeaseError> {
    for _ in 0..LEASE_ATTEMPTS {
        match lease.format(uid, cluster_id) {
            Ok(_) | Err(LeaseError::Exists) => return Ok(()),
            Err(LeaseError::Busy) => std::thread::sleep(LEASE_RETRY_PAUSE),
            Err(error) => return Err(error),
        }
    }
    Err(LeaseError::Busy)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::system::SystemRandom;

    #[test]
    fn each_start_closes_the_folder_to_other_users() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let open = || {
            let options = StorageOptions {
                path: &path,
                cluster_id: None,
                broker_id: BrokerId(0),
                lease: None,
                shared_lease_file: None,
                is_single_broker: false,
                pod_uid: None,
            };
            drop(Storage::open(&(Arc::new(RealDisk) as Arc<dyn Disk>), &options, &SystemRandom).unwrap());
            std::fs::metadata(&path).unwrap().permissions().mode() & 0o777
        };
        assert_eq!(open(), 0o700);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(open(), 0o700);
    }

    #[test]
    fn the_identity_of_a_data_folder_can_be_read_while_it_is_in_use() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        assert!(matches!(data_folder_identity(&path), Err(DataFolderError::NotFormatted(_))));
        let cluster_id = ClusterId::new("abc").unwrap();
        let options = StorageOptions {
            path: &path,
            cluster_id: Some(&cluster_id),
            broker_id: BrokerId(7),
            lease: None,
            shared_lease_file: None,
            is_single_broker: false,
            pod_uid: None,
        };
        let _opened = Storage::open(&(Arc::new(RealDisk) as Arc<dyn Disk>), &options, &SystemRandom).unwrap();
        // The operator reads this.
        let identity = data_folder_identity(&path).unwrap();
        assert!(identity.starts_with(r#"{"clusterId":"abc","brokerId":7,"directoryId":""#), "{identity}");
    }

    #[test]
    fn creating_a_shared_lease_waits_while_another_broker_has_it_locked() {
        let folder = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let lease = FileLease::at(Arc::clone(&disk), &folder.path().join("lease"));
        let cluster_id = ClusterId::new("c").unwrap();
        let held = disk.lock(&folder.path().join("lease.lock")).unwrap();
        assert!(matches!(lease.format("first", &cluster_id), Err(LeaseError::Busy)));
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| format_lease(&lease, "second", &cluster_id));
            assert!(lease.read().unwrap().is_none());
            drop(held);
            waiting.join().unwrap().unwrap();
        });
        let made = lease.read().unwrap().unwrap();
        assert_eq!(made.uid, "second");
        format_lease(&lease, "third", &cluster_id).unwrap();
        assert_eq!(lease.read().unwrap(), Some(made));
    }
}
