// SPDX-License-Identifier: Apache-2.0
//! Starts a broker. Each part of the broker is set up in a submodule of its own.
//!
//! Startup goes through the parts in this order: sockets, data directory, private listener, metadata node,
//! registration, logs, client listeners. So a port that is in use or a wrong data directory is detected before anything
//! is changed.
mod data_folder;
mod http;
mod leases;
mod listeners;
mod log_levels;
mod mirrors;
mod node;
mod peers;
mod process;
mod registration;
mod running;
mod sockets;
mod stop;
mod tiered_storage;

use std::sync::Arc;
use std::time::Duration;

use odradek_model::BrokerId;
use odradek_net::budget::Budget;
use odradek_peers::Peers;
use odradek_peers::controller::{self, ControllerHandle};
use odradek_replication_tasks::folder::ReplicaFolder;
use odradek_server::broker::{Broker, BrokerParts};
use odradek_server::fetch_limits::FetchLimits;
use odradek_server::metrics::Metrics;
use odradek_tiering_tasks::TieringOptions;
use odradek_wire::ApiKey;
use odradek_wire::private::PrivateApiKey;
use tokio_util::sync::CancellationToken;

use self::data_folder::OpenedStorage;
use self::leases::Leases;
use self::listeners::{Listeners, request_budget};
use self::process::Process;
use crate::config::Config;
use crate::coordination::ConfiguredLease;
use crate::error::StartError;
use crate::host_resources::HostResources;
use crate::{audit_output, serving};

pub use self::running::RunningBroker;
use self::sockets::{Addresses, Sockets};
pub use self::tiered_storage::{open_backups, open_store};

/// How long a start may take to end after a request to stop: the metadata node ends within 5 s, and a call for the broker
/// Lease too.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a broker; returns when it serves clients, or when only a running restore keeps them out
/// ([`RunningBroker::restore`]).
///
/// # Errors
/// Fails if the configuration is invalid, a listener cannot be bound, the data directory cannot be opened, the
/// controller rejects the registration, or a thread or task of the broker fails during the start.
pub async fn start(config: Config, resources: HostResources) -> Result<RunningBroker, StartError> {
    start_process(config, resources, CancellationToken::new()).await
}

/// As [`start`]. If `stop` completes first, the start ends, and releases the broker Lease that it may have acquired:
/// otherwise the next process would wait until it expires.
///
/// # Errors
/// Returns [`StartError::Stopped`] if `stop` completes first. Otherwise fails in the same cases as [`start`].
pub async fn start_until(
    config: Config,
    resources: HostResources,
    stop: impl Future<Output = ()>,
) -> Result<RunningBroker, StartError> {
    let stop_request = CancellationToken::new();
    let mut start = Box::pin(start_process(config, resources, stop_request.clone()));
    tokio::select! {
        started = &mut start => return started,
        () = stop => stop_request.cancel(),
    }
    match tokio::time::timeout(STOP_TIMEOUT, start).await {
        Ok(Ok(broker)) => broker.shutdown().await,
        Ok(Err(StartError::Stopped)) => {}
        Ok(Err(error)) => tracing::warn!(%error, "the start failed while it was stopped"),
        Err(_) => tracing::warn!("the start does not end; the broker Lease will expire"),
    }
    Err(StartError::Stopped)
}

async fn start_process(
    config: Config,
    resources: HostResources,
    stop_request: CancellationToken,
) -> Result<RunningBroker, StartError> {
    let HostResources { disk, gate, sockets, clients, other_brokers } = resources;
    let config = config.with_tiering_setting()?;
    let process = Process::new(config, disk, gate, clients, other_brokers, stop_request);
    let tiering = tiered_storage::options(&process)?;
    // The private listener opens before the first image tells whether a restore is running.
    process.health.set_restoring(process.config.restore_from.is_some());
    log_levels::follow_file(&process);
    for notice in process.config.settings.notices() {
        tracing::info!(%notice, "a broker setting is accepted, but not used as it is written");
    }
    let Sockets { listeners, http, addresses } = Sockets::bind(&process.config, sockets).await?;

    let lease = ConfiguredLease::new(&process.config, &process.disk);
    let OpenedStorage { mut storage, log, folder, boot_id, metadata_at_start, exclusion, restarted } =
        data_folder::open(&process, lease.file()).await?;
    let leases = Leases::acquire(lease, &process, &mut storage, restarted, http.as_ref()).await?;

    let (controller, inbox) = controller::channel();
    let peers = peers::new(&process, &storage, controller.clone())?;
    let broker = new_broker(&process, &addresses, controller, peers, folder, tiering);
    log_levels::follow_metadata(&process, &broker);
    process.spawn("audit log", Arc::clone(&broker.clients.audit).run(process.stopped.clone()));
    let requests = request_budget(&process);
    if let Some(socket) = http {
        http::start(socket, &process, &broker, &requests);
    }

    let listeners = Listeners::new(listeners, &process, &broker, requests)?;
    // Opened before this broker waits for others, since those may wait for a response of this broker.
    let private_connections = listeners.private.open()?;

    let node = node::new(&process, &storage, log)?;
    let images = node::start(node, exclusion, inbox, &process, &broker, &leases)?;
    let registration = registration::new(&process, &storage, &broker, &addresses, boot_id, metadata_at_start);
    let lifecycle = match registration::start(registration, images, &process, &broker).await {
        Err(StartError::Stopped) => {
            leases.release().await;
            return Err(StartError::Stopped);
        }
        started => started?,
    };

    broker.replicas.load.start(process.clock.monotonic());
    let connections = listeners.clients.open()?;
    serving::begin(&broker, &process.runtime, &process.tasks, &process.stopping);
    // This is not part of `serving::begin`, since a further task would change the schedules of recorded simulations.
    process.spawn("load meter", Arc::clone(&broker.replicas).run_load_meter(process.stopping.clone()));
    let exports = Arc::clone(&broker.clients.exporter).run(Arc::clone(&process.disk), process.stopping.clone());
    process.spawn("export of client metrics", exports);
    process.spawn("copy of the audit log", Arc::clone(&broker).copy_audit_log(process.stopping.clone()));
    let listeners = &addresses.listeners;
    tracing::info!(broker = %broker.id, cluster = %broker.cluster.id, ?listeners, "serving clients");
    if broker.image().is_restoring() {
        tracing::info!(broker = %broker.id, "restoring the cluster from a backup; closing client connections until the end");
    }
    Ok(RunningBroker { broker, storage, leases, lifecycle, addresses, connections, private_connections, process })
}

/// The state that requests work on.
fn new_broker(
    process: &Process,
    addresses: &Addresses,
    controller: ControllerHandle,
    peers: Arc<Peers>,
    folder: ReplicaFolder,
    tiering: Option<TieringOptions>,
) -> Arc<Broker> {
    let public = ApiKey::ALL.iter().map(|key| (key.code(), key.name()));
    let private = PrivateApiKey::ALL.iter().map(|key| (key.code(), key.name()));
    Broker::new(BrokerParts {
        id: BrokerId(process.config.broker_id),
        cluster_id: peers.identity().cluster_id.clone(),
        settings: process.config.settings.clone(),
        listeners: addresses.listeners.clone(),
        clock: Arc::clone(&process.clock),
        random: Arc::clone(&process.random),
        metrics: Arc::new(Metrics::new(public.chain(private))),
        controller,
        mirrors: Some(mirrors::options(process, &peers)),
        peers,
        reads: Budget::new(process.memory.reads),
        fetch_limits: FetchLimits::new(process.memory.waiting_fetches, process.open_files.responses),
        coordinator_memory: process.memory.coordinators,
        fetcher_budget: process.fetcher_budget(),
        tiers_new_topics: process.config.tiers_new_topics,
        audit: Some(audit_output::options(&process.config, process.memory.audit_summaries)),
        folder: Arc::new(folder),
        runtime: process.runtime.clone(),
        health: Arc::clone(&process.health),
        failure: Arc::clone(&process.failure),
        loggers: log_levels::start_loggers(process),
        tiering,
    })
}
