// SPDX-License-Identifier: Apache-2.0
//! Replaces `kubernetes.rs` in programs without the Cargo feature `kubernetes`, such as `odradek dev`: they compile no
//! Kubernetes client and refuse a configuration that needs one.
use std::sync::Arc;

use odradek_model::{BrokerIncarnation, ClusterId, DirectoryId};
use odradek_peers::controller::ControllerHandle;
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::Health;
use odradek_quorum::{LeaseError, LeaseView};
use tokio_util::sync::CancellationToken;

use crate::metadata_node::lease::LeaseClient;
use crate::storage::StorageError;

fn unsupported<T>() -> Result<T, LeaseError> {
    let reason = "this program has no Kubernetes client; use odradek-broker, or coordination without Kubernetes";
    Err(LeaseError::Unavailable(reason.to_owned()))
}

#[expect(clippy::unused_async, reason = "the signature of the module that this one replaces")]
pub(crate) async fn read_controller_lease(_: &str, _: &ClusterId) -> Result<Option<LeaseView>, LeaseError> {
    unsupported()
}

/// Has no values, so its methods are never called.
#[derive(Debug)]
pub(crate) enum KubernetesLeases {}

#[expect(clippy::unused_async, reason = "the signatures of the module that this one replaces")]
impl KubernetesLeases {
    pub(crate) fn new(
        _: &str,
        _: &ClusterId,
        _: BrokerIncarnation,
        _: DirectoryId,
        _: &str,
    ) -> Result<Arc<Self>, LeaseError> {
        unsupported()
    }

    pub(crate) fn client(&self, _: Arc<FatalFailure>) -> Box<dyn LeaseClient> {
        match *self {}
    }

    pub(crate) async fn watch_controller_lease(self: Arc<Self>, _: ControllerHandle, _: CancellationToken) {
        match *self {}
    }

    pub(crate) async fn acquire_broker_lease(&self, _: bool, _: &Health) -> Result<(), StorageError> {
        match *self {}
    }

    pub(crate) async fn hold(self: Arc<Self>, _: Arc<FatalFailure>, _: CancellationToken) {
        match *self {}
    }

    pub(crate) async fn release(&self) {
        match *self {}
    }
}
