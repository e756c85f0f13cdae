// SPDX-License-Identifier: Apache-2.0
//! The Leases of a broker that runs on Kubernetes. This module is compiled only with the Cargo feature `kubernetes`;
//! without the feature, `no_kubernetes.rs` takes its place.
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{BrokerIncarnation, ClusterId, DirectoryId};
use odradek_peers::controller::{ControllerHandle, NodeEvent};
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::Health;
use odradek_quorum::quorum::QuorumInput;
use odradek_quorum::{LeaseChange, LeaseError, LeaseView, WriteOutcome};
use odradek_quorum_kubernetes::{
    BrokerLease, BrokerLeaseError, BrokerLeaseOutcome, KubernetesLease, LeaseSettings, LeaseStore, LeaseWatchEvent,
};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::metadata_node::lease::{LeaseCallback, LeaseClient};
use crate::storage::StorageError;

/// Reads the controller Lease once; `None` if it does not exist.
///
/// # Errors
/// Fails if the Lease cannot be read, is malformed, or belongs to another cluster.
pub(crate) async fn read_controller_lease(
    cluster_name: &str,
    cluster_id: &ClusterId,
) -> Result<Option<LeaseView>, LeaseError> {
    controller_lease(LeaseStore::in_pod()?, cluster_name, cluster_id).read().await
}

fn controller_lease(store: LeaseStore, cluster_name: &str, cluster_id: &ClusterId) -> KubernetesLease {
    KubernetesLease::new(store, &format!("{cluster_name}-controller"), cluster_id.clone(), LeaseSettings::CONTROLLER)
}

/// The Leases on Kubernetes.
#[derive(Debug)]
pub(crate) struct KubernetesLeases {
    /// `<cluster>-controller`.
    controller: Arc<KubernetesLease>,
    /// `<cluster>-broker-<id>`.
    broker: BrokerLease,
}

impl KubernetesLeases {
    /// Uses the pod's service account.
    ///
    /// # Errors
    /// Fails if the process does not run in a pod.
    pub(crate) fn new(
        cluster_name: &str,
        cluster_id: &ClusterId,
        holder: BrokerIncarnation,
        directory_id: DirectoryId,
        pod_uid: &str,
    ) -> Result<Arc<Self>, LeaseError> {
        let store = LeaseStore::in_pod()?;
        let name = format!("{cluster_name}-broker-{}", holder.broker_id);
        let controller = Arc::new(controller_lease(store.clone(), cluster_name, cluster_id));
        let (cluster_id, settings) = (cluster_id.clone(), LeaseSettings::BROKER);
        let broker = BrokerLease::new(store, &name, cluster_id, holder, directory_id, pod_uid, settings);
        Ok(Arc::new(Self { controller, broker }))
    }

    pub(crate) fn client(&self, failure: Arc<FatalFailure>) -> Box<dyn LeaseClient> {
        Box::new(KubernetesLeaseClient { lease: Arc::clone(&self.controller), runtime: Handle::current(), failure })
    }

    /// Forwards events of the controller Lease's watch to the node, until the broker stops.
    pub(crate) async fn watch_controller_lease(self: Arc<Self>, node: ControllerHandle, stopped: CancellationToken) {
        let mut watch = self.controller.watch();
        loop {
            let seen = tokio::select! {
                seen = watch.next() => seen,
                () = stopped.cancelled() => return,
            };
            match seen {
                LeaseWatchEvent::View(view) => {
                    node.send_outcome(NodeEvent::Quorum(Box::new(QuorumInput::LeaseObserved(view))));
                }
                // A watch may lag behind; only a read by the node decides that the Lease is missing.
                LeaseWatchEvent::Missing => {
                    tracing::warn!("the watch reports no controller Lease; a read will confirm");
                }
                LeaseWatchEvent::Malformed(error) => {
                    tracing::warn!(%error, "the controller Lease is malformed; ignoring it until it is repaired");
                }
                LeaseWatchEvent::Unavailable(reason) => {
                    tracing::debug!(reason, "watch of the controller Lease failed; retrying");
                }
            }
        }
    }

    /// Acquires the broker Lease; waits until it is released or expires if another process holds it. With
    /// `restarted`, after a restart of the container in the same pod, the folder's lock is enough if the API
    /// server is unavailable.
    ///
    /// # Errors
    /// [`StorageError::BrokerLease`] if the Lease is malformed.
    pub(crate) async fn acquire_broker_lease(&self, restarted: bool, health: &Health) -> Result<(), StorageError> {
        health.wait_for(Some("the broker Lease"));
        let mut unknown_outcomes = 0;
        loop {
            match self.broker.acquire().await {
                Ok(BrokerLeaseOutcome::Held) => break,
                Ok(BrokerLeaseOutcome::HeldByOther(holder)) => {
                    tracing::warn!(%holder, "another process holds the broker Lease; waiting until it ends");
                }
                // The API server answers reads, but not writes. The first unknown outcome may be a mere conflict.
                Ok(BrokerLeaseOutcome::Unknown(reason)) if restarted && unknown_outcomes > 0 => {
                    tracing::warn!(reason, "cannot acquire the broker Lease; starting anyway, since this pod held it");
                    break;
                }
                Ok(BrokerLeaseOutcome::Unknown(reason)) => {
                    unknown_outcomes += 1;
                    tracing::info!(reason, "broker Lease not acquired yet; retrying");
                }
                Err(error @ BrokerLeaseError::Malformed { .. }) => {
                    return Err(StorageError::BrokerLease(error.to_string()));
                }
                Err(error) if restarted => {
                    tracing::warn!(%error, "cannot acquire the broker Lease; starting anyway, since this pod held it");
                    break;
                }
                Err(error) => tracing::warn!(%error, "cannot acquire the broker Lease; retrying"),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        health.wait_for(None);
        Ok(())
    }

    /// Renews the broker Lease. Stops the broker if another process holds it.
    pub(crate) async fn hold(self: Arc<Self>, failure: Arc<FatalFailure>, stopped: CancellationToken) {
        tokio::select! {
            holder = self.broker.renew_until_lost() => {
                failure.fail(format!("another process acquired the broker Lease: {holder}"));
            }
            () = stopped.cancelled() => {}
        }
    }

    /// Releases the broker Lease.
    pub(crate) async fn release(&self) {
        if let Err(error) = self.broker.release().await {
            tracing::warn!(%error, "cannot release the broker Lease; it will expire");
        }
    }
}

/// A Lease on Kubernetes. Each call runs in a task and ends within the timeout of the Lease's settings. The node would
/// wait for ever for a call that panics.
#[derive(Debug)]
struct KubernetesLeaseClient {
    lease: Arc<KubernetesLease>,
    runtime: Handle,
    failure: Arc<FatalFailure>,
}

impl LeaseClient for KubernetesLeaseClient {
    fn read(&self, done: LeaseCallback<Option<LeaseView>>) {
        let lease = Arc::clone(&self.lease);
        let read = async move { done(lease.read().await.map_err(|error| error.to_string())) };
        self.failure.spawn(&self.runtime, "read of the controller Lease", read);
    }

    fn write(&self, base: Option<LeaseView>, change: LeaseChange, done: LeaseCallback<WriteOutcome>) {
        let lease = Arc::clone(&self.lease);
        let write = async move {
            let outcome = match &base {
                Some(view) => lease.compare_and_set(view, &change).await,
                None => lease.create(&change).await,
            };
            done(outcome.map_err(|error| error.to_string()));
        };
        self.failure.spawn(&self.runtime, "write of the controller Lease", write);
    }
}
