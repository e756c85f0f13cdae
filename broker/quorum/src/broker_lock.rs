// SPDX-License-Identifier: Apache-2.0
//! Prevents two processes from running with the same broker id when the brokers share a Lease in a file. On Kubernetes,
//! `Lease/<cluster>-broker-<id>` serves the same purpose.
//!
//! The controller refuses to register an id whose session is still alive, but that does not cover the controller's own
//! id. A second process with that id would take itself for the only known controller, and would wait for ever.
//!
//! Liveness and fencing do not depend on this lock. They rely on heartbeats and the broker epoch.

use std::path::{Path, PathBuf};

use odradek_disk::{Disk, DiskError, DiskErrorKind, DiskLock};
use odradek_model::BrokerId;
use thiserror::Error;

/// Why the broker id was not locked. The process does not start.
#[derive(Debug, Error)]
pub enum BrokerLockError {
    /// Another process has this broker id.
    #[error("another process is broker {broker_id}: it holds the lock {}", path.display())]
    HeldByOther {
        /// The broker.
        broker_id: BrokerId,
        /// The locked file.
        path: PathBuf,
    },
    /// The disk of the Lease.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The lock of a broker id, held until this is dropped. The kernel releases it when the process ends in any way.
#[derive(Debug)]
pub struct BrokerLock {
    _file: Box<dyn DiskLock>,
}

impl BrokerLock {
    /// Locks `<lease file>-broker-<id>.lock`, and creates the file if it is missing. The folder must exist.
    ///
    /// # Errors
    /// Returns [`BrokerLockError::HeldByOther`], without waiting, if another process holds the lock. Also fails if the
    /// file cannot be opened.
    pub fn acquire(disk: &dyn Disk, lease_file: &Path, broker_id: BrokerId) -> Result<Self, BrokerLockError> {
        let mut path = lease_file.as_os_str().to_owned();
        path.push(format!("-broker-{broker_id}.lock"));
        let path = PathBuf::from(path);
        match disk.lock(&path) {
            Ok(file) => Ok(Self { _file: file }),
            Err(error) if error.kind == DiskErrorKind::Locked => Err(BrokerLockError::HeldByOther { broker_id, path }),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_disk::SimulatedDisk;

    use super::*;

    #[test]
    fn a_broker_id_is_locked_by_one_process_of_a_cluster() {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/leases")).expect("made");
        let acquire = |lease: &str, id| BrokerLock::acquire(&disk, Path::new(lease), BrokerId(id));
        let first = acquire("/leases/a", 1).expect("free");
        let error = acquire("/leases/a", 1).expect_err("held");
        assert_eq!(error.to_string(), "another process is broker 1: it holds the lock /leases/a-broker-1.lock");
        let _others = [acquire("/leases/a", 2).expect("another id"), acquire("/leases/b", 1).expect("another cluster")];
        drop(first);
        acquire("/leases/a", 1).expect("free again");
        assert!(matches!(acquire("/nowhere/a", 1), Err(BrokerLockError::Disk(_))));
    }
}
