// SPDX-License-Identifier: Apache-2.0
//! Configures a simulated broker, and composes it from the same parts as `odradek_assembly::start`.
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use odradek_assembly::lifecycle::task::{self as lifecycle, LifecycleParts};
use odradek_assembly::metadata_node::{MetadataNode, NodeIdentity, NodeParts, NodeSettings, NodeThread, QuorumLog};
use odradek_assembly::{StartError, serving};
use odradek_disk::SimulatedDisk;
use odradek_metadata::{
    BrokerCapacity, BrokerSettings, ControllerSettings, Endpoint, MetadataLog, RegisterBroker, SESSION_TIMEOUT_MS,
    SUPPORTED_FEATURE_LEVEL,
};
use odradek_model::{BrokerId, BrokerIncarnation};
use odradek_net::budget::Budget;
use odradek_peers::Peers;
use odradek_peers::controller::{self, ControllerHandle};
use odradek_platform::clock::Random as _;
use odradek_platform::simulation;
use odradek_quorum::quorum::{KnownBroker, QuorumSettings};
use odradek_replication_tasks::folder::ReplicaFolder;
use odradek_server::broker::{Broker, BrokerParts};
use odradek_server::fetch_limits::FetchLimits;
use odradek_server::metrics::Metrics;
use odradek_tiering_tasks::TieringOptions;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::host::{Host, Identity, SimulatedLease};
use super::requests::CLIENT_LISTENER;
use super::{Node, Output, Process};
use crate::cluster::folder::{CLEAN_SHUTDOWN, DATA, METADATA};
use crate::cluster::message::rack_name;
use crate::cluster::profile::{Emphasis, Profile};

/// `unclean.recovery.timeout.ms`, far shorter than the default. Above the longest time that a broker needs to start
/// and to report its logs, if nothing else breaks.
pub(in crate::cluster) const RECOVERY_TIMEOUT_MS: u64 = 12_000;
/// Each memory budget. No history comes near it.
const MEMORY_BYTES: usize = 64 << 20;

/// Most intervals are far shorter than their defaults, so that each job runs many times in a history.
fn broker_settings(host: &Host) -> BrokerSettings {
    let profile = &host.profile;
    let settings = [
        ("log.cleaner.backoff.ms", 500),
        ("log.cleaner.io.max.bytes.per.second", 400_000),
        ("log.flush.offset.checkpoint.interval.ms", 12_000),
        ("log.retention.check.interval.ms", 1_500),
        ("log.scrubber.bytes.per.second", 1_600 << 10),
        ("log.scrubber.interval.ms", 3_000),
        ("log.segment.delete.delay.ms", 1_000),
        ("max.incremental.fetch.session.cache.slots", host.fetch_session_slots()),
        ("replica.fetch.max.bytes", profile.response_bytes),
        // The largest response takes several timeouts on a slow link.
        ("replica.fetch.response.max.bytes", if profile.emphasis == Emphasis::Links { 32 << 10 } else { 10 << 20 }),
        ("replica.fetch.wait.max.ms", 0),
        ("replica.lag.time.max.ms", profile.lag_ms as usize),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", 1_000),
    ];
    let mut configured = profile.tiered_settings();
    configured.extend(settings.map(|(name, value)| (name.to_owned(), value.to_string())));
    BrokerSettings::parse(configured).expect("valid settings")
}

fn node_settings(profile: &Profile, begins_with_restore: bool) -> NodeSettings {
    let controller = ControllerSettings {
        unclean_recovery_timeout_ms: RECOVERY_TIMEOUT_MS as i64,
        configured: Arc::new(profile.tiered_settings()),
        ..ControllerSettings::default()
    };
    let QuorumSettings { min_response_bytes, .. } = QuorumSettings::default();
    NodeSettings {
        quorum: QuorumSettings {
            min_response_bytes: if profile.emphasis == Emphasis::Links { 128 } else { min_response_bytes },
            lease_poll_interval_ms: 2_000,
            replace_voter_after_ms: 10_000,
            lease_read_backoff_max_ms: QuorumSettings::default().retry_backoff_ms,
            ..QuorumSettings::default()
        },
        controller,
        session_timeout_ms: SESSION_TIMEOUT_MS,
        begins_with_restore,
    }
}

fn new_broker(host: &Arc<Host>, identity: &Identity, handle: ControllerHandle, folder: ReplicaFolder) -> Arc<Broker> {
    let id = identity.id;
    let peers = Peers::without_others(identity.cluster_id.clone(), id, Arc::clone(host) as _, Handle::current());
    peers.set_transport(Arc::clone(host) as _);
    Broker::new(BrokerParts {
        id,
        cluster_id: identity.cluster_id.clone(),
        settings: broker_settings(host),
        listeners: Vec::new(),
        clock: Arc::clone(host) as _,
        random: Arc::clone(host) as _,
        metrics: Arc::new(Metrics::new(std::iter::empty())),
        controller: handle,
        peers,
        reads: Budget::new(MEMORY_BYTES),
        fetch_limits: FetchLimits::new(MEMORY_BYTES, 0),
        coordinator_memory: MEMORY_BYTES,
        // Several lanes to each leader, whose number changes while brokers register.
        fetcher_budget: if host.profile.emphasis == Emphasis::Churn { 8 } else { 1 },
        tiers_new_topics: false,
        audit: None,
        folder: Arc::new(folder),
        runtime: Handle::current(),
        health: Arc::default(),
        failure: Arc::default(),
        loggers: Arc::default(),
        mirrors: identity.mirrors.clone(),
        tiering: host.profile.tiered.map(|_| TieringOptions {
            store: Arc::new(identity.store.clone()),
            url: None,
            memory_bytes: MEMORY_BYTES,
            probes_when_unused: false,
            runtime: Handle::current(),
            cluster_name: host.profile.backup.and_then(|backup| backup.cluster_name()),
            restore: identity.restore.clone(),
        }),
    })
}

impl Process {
    /// Starts a process on what the disk holds. Fails if the disk does.
    pub(in crate::cluster) fn start(
        identity: &Identity,
        profile: &Profile,
        disk: &SimulatedDisk,
        now: u64,
    ) -> Result<Self, Box<dyn Error>> {
        let host = Arc::new(Host::new(identity, profile, disk, now));
        simulation::enter(Arc::clone(&host) as _, || Self::compose(identity, host))
    }

    fn compose(identity: &Identity, host: Arc<Host>) -> Result<Self, Box<dyn Error>> {
        let Identity { id, voter, .. } = *identity;
        let (log, _, _) = MetadataLog::open(Arc::new(host.disk.clone()), Path::new(METADATA))?;
        let mut folder = ReplicaFolder::open(Arc::new(host.disk.clone()), DATA.into())?;
        // Fewer files than partitions, so that histories close and open them.
        folder.limit_open_segments(2, usize::MAX);
        folder.set_boot_id(&identity.boot_id)?;
        let rack_of = |broker: BrokerId| host.profile.racks.then(|| rack_name((broker.0 % 3) as u8));
        let node_identity = NodeIdentity {
            cluster_id: identity.cluster_id.clone(),
            holder: BrokerIncarnation { broker_id: id, incarnation: identity.uuid().to_string() },
            voter,
            brokers: identity.brokers.iter().map(|id| KnownBroker::unregistered(*id, rack_of(*id))).collect(),
        };
        let settings = node_settings(&host.profile, identity.restore.is_some());
        let metadata_at_start = folder.store_metadata_at_start(log.position())?;
        let log = QuorumLog::new(log)?;
        let node = MetadataNode::new(node_identity, settings, log, host.number())?;
        let registration = RegisterBroker {
            broker_id: id,
            cluster_id: identity.cluster_id.clone(),
            incarnation: identity.uuid(),
            directory_id: voter.directory_id,
            endpoints: vec![Endpoint {
                listener: CLIENT_LISTENER.into(),
                host: "h".into(),
                port: 1,
                security_protocol: 0,
            }],
            rack: rack_of(id),
            boot_id: identity.boot_id.clone(),
            clean_shutdown_of: folder.clean_shutdown_of(),
            damaged_logs: Vec::new(),
            supported_feature_level: SUPPORTED_FEATURE_LEVEL,
            version: String::new(),
            log_dir: String::new(),
            capacity: BrokerCapacity::default(),
            metadata_at_start,
            metadata_seen: None,
        };
        let (handle, inbox) = controller::channel();
        let broker = new_broker(&host, identity, handle.clone(), folder);
        broker.platform.health.set_restoring(identity.restore.is_some());
        let ((publisher, images), (snapshot_jobs, snapshots)) = (watch::channel(Arc::default()), mpsc::channel());
        let parts = NodeParts {
            node,
            inbox,
            handle,
            lease: Box::new(SimulatedLease(Arc::clone(&host))),
            network: Arc::clone(&host) as _,
            clock: Arc::clone(&host) as _,
            random: Arc::clone(&host) as _,
            images: publisher,
            failure: Arc::clone(&broker.platform.failure),
            metrics: Arc::clone(&broker.metrics),
            health: Arc::clone(&broker.platform.health),
            exclusion: None,
            gate: Arc::default(),
        };
        let process = Self {
            host,
            broker,
            node: Node::Running(Box::new(NodeThread::new(parts, snapshot_jobs))),
            snapshots,
            images,
            stop_request: CancellationToken::new(),
            stopping: CancellationToken::new(),
            client_requests: TaskTracker::new(),
            connections: BTreeMap::new(),
            replica_numbers: BTreeMap::new(),
            was_controller: false,
        };
        process.spawn_main_task(registration);
        process
            .host
            .scheduler
            .spawn(Box::pin(slow_down_appends(Arc::clone(&process.host), Arc::clone(&process.broker))));
        Ok(process)
    }

    fn spawn_main_task(&self, registration: RegisterBroker) {
        let (host, broker, tasks) = (Arc::clone(&self.host), Arc::clone(&self.broker), TaskTracker::new());
        let (stop_request, stopping, requests) =
            (self.stop_request.clone(), self.stopping.clone(), self.client_requests.clone());
        let parts = LifecycleParts {
            broker: Arc::clone(&broker),
            registration,
            images: self.images.clone(),
            failure: Arc::clone(&broker.platform.failure),
            tasks: tasks.clone(),
            stopping: stopping.clone(),
            stopped: CancellationToken::new(),
        };
        self.host.scheduler.spawn(Box::pin(async move {
            let lifecycle = match lifecycle::start(parts, &stop_request).await {
                Ok(lifecycle) => lifecycle,
                Err(StartError::Stopped) => return host.push(Output::Exit(Ok(()))),
                Err(error) => return host.push(Output::Exit(Err(error.to_string()))),
            };
            serving::begin(&broker, &Handle::current(), &tasks, &stopping);
            stop_request.cancelled().await;
            serving::end(&broker, &lifecycle, &requests, &stopping, true).await;
            let is_clean = odradek_disk::Disk::exists(&host.disk, Path::new(CLEAN_SHUTDOWN)).unwrap_or(false);
            host.push(Output::Exit(if is_clean { Ok(()) } else { Err("the stop was not clean".to_owned()) }));
        }));
    }
}

/// Now and then an append is slow. The broker then hands its appends over to other threads for a second.
async fn slow_down_appends(host: Arc<Host>, broker: Arc<Broker>) {
    loop {
        let pause_ms = host.lock().random.between(1, 12_000);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        broker.replicas.disk_threads.record_append(Duration::from_secs(1), &*host);
    }
}
