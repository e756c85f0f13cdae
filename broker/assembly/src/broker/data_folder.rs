// SPDX-License-Identifier: Apache-2.0
//! Opens the data directory of a broker and all files in it that are read at startup, except for the partition logs.
use std::sync::Arc;

use odradek_model::{BrokerId, LogPosition};
use odradek_quorum::FileLease;
use odradek_quorum::quorum::QuorumStorage as _;
use odradek_replication_tasks::folder::ReplicaFolder;

use super::process::{Process, blocking};
use crate::capacity::max_small_segments;
use crate::config::Coordination;
use crate::error::StartError;
use crate::metadata_node::QuorumLog;
use crate::storage::{Storage, StorageError, StorageOptions};
use crate::system::boot_id;
use crate::voter_exclusion::VoterExclusion;

/// What the data folder has.
pub(super) struct OpenedStorage {
    pub(super) storage: Storage,
    pub(super) log: QuorumLog,
    pub(super) folder: ReplicaFolder,
    pub(super) boot_id: String,
    pub(super) metadata_at_start: LogPosition,
    pub(super) exclusion: Option<VoterExclusion>,
    /// Whether the previous process of this folder ran in the same pod.
    pub(super) restarted: bool,
}

/// Opens the data folder on a blocking thread. `lease` is created together with the folder.
pub(super) async fn open(process: &Process, lease: Option<&Arc<FileLease>>) -> Result<OpenedStorage, StartError> {
    let (config, disk, random) = (Arc::clone(&process.config), Arc::clone(&process.disk), Arc::clone(&process.random));
    let (lease, pod_uid) = (lease.cloned(), process.pod_uid.clone());
    let (open_files, capacity) = (process.open_files, process.capacity);
    let opened = blocking(move || {
        let options = StorageOptions {
            path: &config.data_folder,
            cluster_id: config.cluster_id.as_ref(),
            broker_id: BrokerId(config.broker_id),
            lease: lease.as_deref(),
            shared_lease_file: match &config.coordination {
                Coordination::File(path) => Some(path),
                _ => None,
            },
            is_single_broker: matches!(config.coordination, Coordination::SingleBroker),
            pod_uid: pod_uid.as_deref(),
        };
        let (storage, log, restarted) = Storage::open(&disk, &options, random.as_ref())?;
        let exclusion = VoterExclusion::read(&disk, &config.data_folder)?;
        let mut folder = ReplicaFolder::open(disk, config.data_folder.clone())?;
        folder.limit_open_segments(open_files.active_segments, open_files.sealed_segments);
        folder.limit_small_segments(max_small_segments(capacity, folder.max_replicas()));
        let boot_id = boot_id(&config.boot_id_file);
        folder.set_boot_id(&boot_id)?;
        let metadata_at_start = folder.store_metadata_at_start(log.position())?;
        Ok::<_, StorageError>(OpenedStorage { storage, log, folder, boot_id, metadata_at_start, exclusion, restarted })
    });
    Ok(opened.await??)
}
