// SPDX-License-Identifier: Apache-2.0
//! State that the brokers of one process share: the cluster id, the controller Lease, and the secret that
//! authenticates them to each other.
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, RealDisk};
use odradek_model::ClusterId;
use odradek_peers::ClusterSecret;
use odradek_platform::clock::Random as _;
use odradek_quorum::{ControllerLease, DataFolder, FileLease, LeaseError};

use crate::secret_file;
use crate::storage::{LEASE_FILE, StorageError};
use crate::system::SystemRandom;

const SECRET_FILE: &str = "cluster-secret";

/// The Lease file is beside the brokers' data folders and outlives each broker, like a Lease on
/// Kubernetes: a write that a killed broker has started may still take effect.
#[derive(Debug, Clone)]
pub struct SharedCluster {
    /// The cluster of all data folders.
    pub cluster_id: ClusterId,
    /// The controller Lease.
    pub lease: Arc<dyn ControllerLease>,
    /// Stored beside the Lease, since it encrypts the credentials of mirrors.
    pub secret: ClusterSecret,
}

impl SharedCluster {
    /// Opens or creates the Lease file in `folder`. `first_broker` is the data folder of one of the brokers. If it
    /// exists but the Lease does not, the quorum has to recover the Lease, since only the quorum knows whether
    /// that is safe. Blocks.
    ///
    /// # Errors
    /// Fails if the Lease file cannot be read or created, another process is still creating it, or the identity in
    /// `first_broker` cannot be read.
    pub fn open(folder: &Path, first_broker: &Path) -> Result<Self, StorageError> {
        let (disk, random): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), SystemRandom);
        disk.create_dir_all(folder)?;
        let lease = FileLease::at(Arc::clone(&disk), &folder.join(LEASE_FILE));
        let cluster_id = match (lease.read()?, DataFolder::identity_at(disk.as_ref(), first_broker)?) {
            (Some(view), _) => view.cluster_id,
            (None, Some(identity)) => identity.cluster_id,
            (None, None) => {
                let cluster_id = ClusterId::from_random(random.bytes());
                match lease.format(&random.uuid().to_string(), &cluster_id) {
                    Ok(view) => view.cluster_id,
                    // Another process created it concurrently. The locks of the data folders decide which one runs.
                    Err(LeaseError::Exists | LeaseError::Busy) => {
                        let busy = || LeaseError::Unavailable("another process is creating the Lease".to_owned());
                        lease.read()?.ok_or_else(busy)?.cluster_id
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        };
        // A full disk must not prevent the start, which is needed to delete topics.
        let stored = secret_file::load_or_create(disk.as_ref(), &folder.join(SECRET_FILE), &random).inspect_err(|error| {
            tracing::warn!(%error, "cannot store the cluster secret; mirrors will need their credentials after each start");
        });
        let secret = stored.ok().and_then(|secret| ClusterSecret::new(&secret).ok());
        Ok(Self {
            cluster_id,
            lease: Arc::new(lease),
            secret: secret.unwrap_or_else(|| ClusterSecret::generate(&random)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use odradek_model::{BrokerId, DirectoryId};
    use odradek_quorum::Identity;

    #[test]
    fn the_cluster_id_is_kept_and_a_lost_lease_is_not_created_again() {
        let folder = tempfile::tempdir().unwrap();
        let first = folder.path().join("broker-0");
        let made = SharedCluster::open(folder.path(), &first).unwrap();
        let opened = SharedCluster::open(folder.path(), &first).unwrap();
        assert_eq!(opened.cluster_id, made.cluster_id);
        assert_eq!(opened.secret.derive("test"), made.secret.derive("test"));
        assert_eq!(opened.lease.read().unwrap(), made.lease.read().unwrap());

        let identity = Identity {
            cluster_id: made.cluster_id.clone(),
            broker_id: BrokerId(0),
            directory_id: DirectoryId(SystemRandom.uuid()),
            last_holder: None,
        };
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        DataFolder::format(&disk, &first, &identity, |_, _| Ok(())).unwrap();
        std::fs::remove_file(folder.path().join(LEASE_FILE)).unwrap();
        let without = SharedCluster::open(folder.path(), &first).unwrap();
        assert_eq!(without.cluster_id, made.cluster_id);
        assert_eq!(without.lease.read().unwrap(), None);
    }
}
