// SPDX-License-Identifier: Apache-2.0
//! Registers a broker with the controller, and waits until it has recovered its replicas and may serve clients.
use std::sync::Arc;

use odradek_metadata::{Image, RegisterBroker, SUPPORTED_FEATURE_LEVEL};
use odradek_model::LogPosition;
use odradek_server::broker::Broker;
use tokio::sync::watch;

use super::process::Process;
use super::sockets::Addresses;
use crate::capacity::limit_by_inodes;
use crate::error::StartError;
use crate::lifecycle::task::{self as lifecycle, LifecycleHandle, LifecycleParts};
use crate::storage::Storage;

/// The registration of this process.
pub(super) fn new(
    process: &Process,
    storage: &Storage,
    broker: &Broker,
    addresses: &Addresses,
    boot_id: String,
    metadata_at_start: LogPosition,
) -> RegisterBroker {
    RegisterBroker {
        broker_id: broker.id,
        cluster_id: broker.cluster.id.clone(),
        incarnation: storage.incarnation,
        directory_id: storage.folder.identity().directory_id,
        endpoints: addresses.advertised.clone(),
        rack: process.config.rack.clone(),
        boot_id,
        clean_shutdown_of: broker.replicas.folder.clean_shutdown_of(),
        damaged_logs: Vec::new(),
        supported_feature_level: SUPPORTED_FEATURE_LEVEL,
        version: process.config.version.to_owned(),
        log_dir: broker.replicas.folder.path().display().to_string(),
        capacity: limit_by_inodes(process.capacity, broker.replicas.folder.max_replicas()),
        metadata_at_start,
        metadata_seen: None,
    }
}

/// Starts the lifecycle. Returns when the broker may serve clients. If that fails, the tasks and the metadata node have
/// been stopped.
pub(super) async fn start(
    registration: RegisterBroker,
    images: watch::Receiver<Arc<Image>>,
    process: &Process,
    broker: &Arc<Broker>,
) -> Result<LifecycleHandle, StartError> {
    let parts = LifecycleParts {
        broker: Arc::clone(broker),
        registration,
        images,
        failure: Arc::clone(&process.failure),
        tasks: process.tasks.clone(),
        stopping: process.stopping.clone(),
        stopped: process.stopped.clone(),
    };
    lifecycle::start(parts, &process.stop_request).await
}
