// SPDX-License-Identifier: Apache-2.0
//! The Leases of a running broker: the controller Lease, and on Kubernetes also the broker Lease, which ensures that no
//! other process has the same broker id.
use std::sync::Arc;

use odradek_quorum::{ControllerLease, LeaseError};
use odradek_server::broker::Broker;
use tokio::net::TcpListener;

use super::http::with_probes;
use super::process::Process;
use crate::coordination::ConfiguredLease;
use crate::error::StartError;
use crate::kubernetes::KubernetesLeases;
use crate::metadata_node::lease::{LeaseClient, LocalLeaseClient};
use crate::storage::{Storage, StorageError};

#[derive(Debug)]
pub(super) enum Leases {
    /// The controller Lease, in a file or in memory.
    Local(Arc<dyn ControllerLease>),
    Kubernetes(Arc<KubernetesLeases>),
}

impl Leases {
    /// Acquires the broker Lease if there is one. With `restarted`, this pod has held it before. `http` answers probes
    /// meanwhile.
    pub(super) async fn acquire(
        configured: ConfiguredLease<'_>,
        process: &Process,
        storage: &mut Storage,
        restarted: bool,
        http: Option<&TcpListener>,
    ) -> Result<Self, StartError> {
        let cluster_name = match configured {
            ConfiguredLease::File(lease) => return Ok(Self::Local(lease)),
            ConfiguredLease::InProcess(lease) => return Ok(Self::Local(lease)),
            ConfiguredLease::Kubernetes { cluster_name } => cluster_name,
        };
        let pod_uid = process.pod_uid.as_deref().ok_or_else(|| {
            let reason = "environment variable POD_UID is not set".to_owned();
            StorageError::from(LeaseError::Unavailable(reason))
        })?;
        let identity = storage.folder.identity();
        let (cluster_id, directory_id) = (&identity.cluster_id, identity.directory_id);
        let leases = KubernetesLeases::new(cluster_name, cluster_id, storage.holder(), directory_id, pod_uid);
        let leases = leases.map_err(StorageError::from)?;
        let acquired = leases.acquire_broker_lease(restarted, &process.health);
        tokio::select! {
            acquired = with_probes(http, &process.health, acquired) => acquired?,
            () = process.stop_request.cancelled() => {
                // A write may have arrived.
                leases.release().await;
                return Err(StartError::Stopped);
            }
        }
        storage.record_pod(pod_uid)?;
        Ok(Self::Kubernetes(leases))
    }

    /// Starts to renew the broker Lease and to watch the controller Lease, if they are on Kubernetes. Returns the
    /// metadata node's access to the controller Lease.
    pub(super) fn start(&self, process: &Process, broker: &Broker) -> Box<dyn LeaseClient> {
        match self {
            Self::Local(lease) => Box::new(LocalLeaseClient {
                lease: Arc::clone(lease),
                cluster_id: broker.cluster.id.clone(),
                random: Arc::clone(&process.random),
            }),
            Self::Kubernetes(leases) => {
                let hold = Arc::clone(leases).hold(Arc::clone(&process.failure), process.stopped.clone());
                process.spawn("broker Lease", hold);
                let (node, stopped) = (broker.cluster.controller.clone(), process.stopped.clone());
                let watch = Arc::clone(leases).watch_controller_lease(node, stopped);
                process.spawn("watch of the controller Lease", watch);
                leases.client(Arc::clone(&process.failure))
            }
        }
    }

    /// Releases the broker Lease if there is one.
    pub(super) async fn release(&self) {
        if let Self::Kubernetes(leases) = self {
            leases.release().await;
        }
    }
}
