// SPDX-License-Identifier: Apache-2.0
//! The controller Lease for brokers that run on one machine. It is a JSON file, which a writer replaces atomically
//! while it holds the lock on a separate lock file.
//!
//! A malformed file is reported and never overwritten, since it may not be a Lease at all. The exception is the file in
//! the data directory of a single broker. There, a malformed file counts as a lost Lease, which the broker recovers
//! (docs/protocol/coordination.md, "Lease recovery").

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_disk::{Disk, DiskErrorKind, DiskLock, DiskOperation, read_small_file, write_file_durably};
use odradek_model::{ClusterId, LogPosition};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::{ControllerLease, LeaseChange, LeaseError, LeaseView, WriteOutcome, changed, created};
use crate::checksum::checksum;

/// Longest file. Five voters of 40 bytes, a holder of 80 and the names need far less.
const MAX_BYTES: usize = 64 << 10;

/// A Lease in a file.
#[derive(Debug)]
pub struct FileLease {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Excludes brokers of the same process, which share this Lease. The lock file excludes other processes.
    writing: Mutex<()>,
    /// Whether the file is in the data directory of the cluster's only broker.
    is_private: bool,
    /// Whether the last read found the file damaged, so that the warning is not repeated.
    is_damaged: AtomicBool,
}

/// Excludes other writers.
struct WriteGuard<'a> {
    _file: Box<dyn DiskLock>,
    _process: MutexGuard<'a, ()>,
}

/// The file, with the field names of a Kubernetes Lease.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    uid: String,
    cluster_id: String,
    lease_transitions: i64,
    sequence: i64,
    holder_identity: Option<String>,
    voters: Vec<String>,
    committed_epoch: i64,
    committed_end: i64,
    /// Covers all other fields.
    checksum: u32,
}

impl Stored {
    fn computed_checksum(&self) -> u32 {
        let counts = [self.lease_transitions, self.sequence, self.committed_epoch, self.committed_end];
        checksum(&(&self.uid, &self.cluster_id, &self.holder_identity, &self.voters, counts))
    }
}

impl FileLease {
    /// The Lease in this file, which need not exist yet.
    pub fn at(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self {
            disk,
            path: path.to_owned(),
            writing: Mutex::default(),
            is_private: false,
            is_damaged: AtomicBool::new(false),
        }
    }

    /// As [`Self::at`], for the file in the data directory of a single broker. If that file is damaged, the Lease is lost.
    pub fn of_single_broker(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self { is_private: true, ..Self::at(disk, path) }
    }

    /// Creates the first Lease, durably. Only when a cluster is formatted: a missing Lease never starts a new cluster.
    ///
    /// # Errors
    /// Returns [`LeaseError::Exists`] if there already is a Lease, [`LeaseError::Malformed`] if the file contains
    /// something else, and [`LeaseError::Busy`] if another process is changing it. Also fails on an I/O error.
    pub fn format(&self, uid: &str, cluster_id: &ClusterId) -> Result<LeaseView, LeaseError> {
        let _lock = self.lock()?;
        if self.read_file()?.is_some() {
            return Err(LeaseError::Exists);
        }
        let view = created(uid, cluster_id);
        write_file_durably(self.disk.as_ref(), &self.path, &encode(&view))?;
        Ok(view)
    }

    fn read_file(&self) -> Result<Option<LeaseView>, LeaseError> {
        let bytes = match read_small_file(self.disk.as_ref(), &self.path, MAX_BYTES) {
            Ok(bytes) => bytes,
            Err(error) if error.kind == DiskErrorKind::TooLarge => {
                return Err(LeaseError::Malformed(error.to_string()));
            }
            Err(error) => return Err(error.into()),
        };
        bytes.map(|bytes| decode(&bytes)).transpose()
    }

    fn lock(&self) -> Result<WriteGuard<'_>, LeaseError> {
        let process = self.writing.lock();
        let mut path = self.path.as_os_str().to_owned();
        path.push(".lock");
        match self.disk.lock(Path::new(&path)) {
            Ok(file) => Ok(WriteGuard { _file: file, _process: process }),
            Err(error) if error.kind == DiskErrorKind::Locked => Err(LeaseError::Busy),
            Err(error) => Err(error.into()),
        }
    }

    fn write(&self, next: LeaseView) -> Result<WriteOutcome, LeaseError> {
        match write_file_durably(self.disk.as_ref(), &self.path, &encode(&next)) {
            Ok(()) => Ok(WriteOutcome::Written(next)),
            // After these errors a crash may leave either file.
            Err(error) if matches!(error.operation, DiskOperation::Rename | DiskOperation::SyncDir) => {
                Ok(WriteOutcome::Unknown(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl ControllerLease for FileLease {
    fn read(&self) -> Result<Option<LeaseView>, LeaseError> {
        let found = self.read_file();
        if !self.is_private {
            return found;
        }
        let was_damaged = self.is_damaged.swap(matches!(found, Err(LeaseError::Malformed(_))), Ordering::Relaxed);
        let Err(LeaseError::Malformed(reason)) = found else { return found };
        if !was_damaged {
            let file = self.path.display();
            tracing::warn!(%file, reason, "the file of the controller Lease is damaged; the Lease counts as lost");
        }
        Ok(None)
    }

    fn compare_and_set(&self, view: &LeaseView, change: &LeaseChange) -> Result<WriteOutcome, LeaseError> {
        let _lock = self.lock()?;
        match self.read()? {
            Some(present) if (&present.uid, &present.version) == (&view.uid, &view.version) => {}
            _ => return Ok(WriteOutcome::Conflict),
        }
        self.write(changed(view, change))
    }

    fn create(&self, uid: &str, cluster_id: &ClusterId, change: &LeaseChange) -> Result<WriteOutcome, LeaseError> {
        let _lock = self.lock()?;
        if self.read()?.is_some() {
            return Ok(WriteOutcome::Conflict);
        }
        let LeaseChange { epoch, holder, voters, committed } = change.clone();
        self.write(LeaseView { epoch, holder, voters, committed, ..created(uid, cluster_id) })
    }
}

fn encode(view: &LeaseView) -> Vec<u8> {
    let mut stored = Stored {
        uid: view.uid.clone(),
        cluster_id: view.cluster_id.as_str().to_owned(),
        lease_transitions: view.epoch,
        sequence: view.sequence,
        holder_identity: view.holder.as_ref().map(ToString::to_string),
        voters: view.voters.iter().map(ToString::to_string).collect(),
        committed_epoch: view.committed.epoch,
        committed_end: view.committed.end,
        checksum: 0,
    };
    stored.checksum = stored.computed_checksum();
    serde_json::to_vec_pretty(&stored).expect("texts and numbers have a JSON form")
}

fn decode(bytes: &[u8]) -> Result<LeaseView, LeaseError> {
    let malformed = |reason: &dyn ToString| LeaseError::Malformed(reason.to_string());
    let stored: Stored = serde_json::from_slice(bytes).map_err(|error| malformed(&error))?;
    if stored.checksum != stored.computed_checksum() {
        return Err(LeaseError::Malformed("the checksum is wrong".to_owned()));
    }
    if stored.lease_transitions < 0 || stored.sequence < 0 {
        return Err(LeaseError::Malformed("a negative count".to_owned()));
    }
    let holder = stored.holder_identity.map(|holder| holder.parse()).transpose().map_err(|error| malformed(&error))?;
    let voters: Result<Vec<_>, _> = stored.voters.iter().map(|voter| voter.parse()).collect();
    Ok(LeaseView {
        uid: stored.uid,
        epoch: stored.lease_transitions,
        sequence: stored.sequence,
        holder,
        voters: voters.map_err(|error| malformed(&error))?,
        committed: LogPosition { epoch: stored.committed_epoch, end: stored.committed_end },
        cluster_id: ClusterId::new(&stored.cluster_id).map_err(|error| malformed(&error))?,
        version: stored.sequence.to_string(),
    })
}
