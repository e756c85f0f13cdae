// SPDX-License-Identifier: Apache-2.0
//! Derives the setup of the metadata quorum from the configuration: its timeouts, the known brokers, and where the
//! controller Lease is stored.
//!
//! The Lease can be in the data directory, in memory, in a shared file, or on Kubernetes.
use std::sync::Arc;

use odradek_disk::Disk;
use odradek_model::{BrokerId, ClusterId};
use odradek_quorum::quorum::{KnownBroker, QuorumSettings};
use odradek_quorum::{ControllerLease, FileLease, LeaseError, LeaseView};

use crate::config::{Config, Coordination};
use crate::kubernetes;
use crate::metadata_node::lease::check_cluster;
use crate::storage::LEASE_FILE;

/// Renewal interval in a cluster of one broker. No other broker competes for the Lease, so disk writes can be rare.
const SINGLE_BROKER_RENEW_MS: u64 = 60_000;
/// Retry interval of the quorum in a cluster of one broker.
const SINGLE_BROKER_RETRY_MS: u64 = 1_000;
/// Interval between reads of a local Lease, which has no watch.
const LOCAL_POLL_MS: u64 = 1_000;

/// The controller Lease that the configuration names.
#[derive(Debug)]
pub(crate) enum ConfiguredLease<'a> {
    /// In a file, which is created together with the data folder.
    File(Arc<FileLease>),
    /// In memory, from the program that runs several brokers.
    InProcess(Arc<dyn ControllerLease>),
    /// On Kubernetes.
    Kubernetes { cluster_name: &'a str },
}

impl<'a> ConfiguredLease<'a> {
    pub(crate) fn new(config: &'a Config, disk: &Arc<dyn Disk>) -> Self {
        let file = |lease: FileLease| Self::File(Arc::new(lease));
        match &config.coordination {
            Coordination::SingleBroker => {
                file(FileLease::of_single_broker(Arc::clone(disk), &config.data_folder.join(LEASE_FILE)))
            }
            Coordination::File(path) => file(FileLease::at(Arc::clone(disk), path)),
            Coordination::InProcess(lease) => Self::InProcess(Arc::clone(lease)),
            Coordination::Kubernetes { cluster_name } => Self::Kubernetes { cluster_name },
        }
    }

    /// The Lease file that has to be created together with the data folder.
    pub(crate) fn file(&self) -> Option<&Arc<FileLease>> {
        match self {
            Self::File(lease) => Some(lease),
            Self::InProcess(_) | Self::Kubernetes { .. } => None,
        }
    }
}

/// Reads the controller Lease once, without taking part in the quorum; `None` if it does not exist.
///
/// # Errors
/// Fails if the Lease cannot be read, is malformed, or belongs to another cluster.
pub(crate) async fn read_lease(
    config: &Config,
    disk: &Arc<dyn Disk>,
    cluster_id: &ClusterId,
) -> Result<Option<LeaseView>, LeaseError> {
    let found = match ConfiguredLease::new(config, disk) {
        ConfiguredLease::File(lease) => lease.read(),
        ConfiguredLease::InProcess(lease) => lease.read(),
        ConfiguredLease::Kubernetes { cluster_name } => {
            return kubernetes::read_controller_lease(cluster_name, cluster_id).await;
        }
    };
    found?.map(|view| check_cluster(view, cluster_id)).transpose()
}

/// Timeouts of the quorum for the kind of Lease.
pub(crate) fn quorum_settings(config: &Config) -> QuorumSettings {
    let settings = QuorumSettings::default();
    match &config.coordination {
        Coordination::SingleBroker => QuorumSettings {
            lease_renew_interval_ms: SINGLE_BROKER_RENEW_MS,
            lease_duration_ms: 3 * SINGLE_BROKER_RENEW_MS,
            lease_poll_interval_ms: SINGLE_BROKER_RENEW_MS,
            retry_backoff_ms: SINGLE_BROKER_RETRY_MS,
            ..settings
        },
        Coordination::InProcess(_) | Coordination::File(_) => {
            QuorumSettings { lease_poll_interval_ms: LOCAL_POLL_MS, ..settings }
        }
        Coordination::Kubernetes { .. } => settings,
    }
}

/// The brokers in the configuration, this one included.
pub(crate) fn known_brokers(config: &Config) -> Vec<KnownBroker> {
    let known = |id, rack: &Option<String>| KnownBroker::unregistered(BrokerId(id), rack.clone());
    if config.brokers.is_empty() {
        return vec![known(config.broker_id, &config.rack)];
    }
    config.brokers.iter().map(|broker| known(broker.id, &broker.rack)).collect()
}
