// SPDX-License-Identifier: Apache-2.0
//! Composes the parts of a broker, for the handlers of requests. Must not depend on the wire protocol.
//!
//! [`Broker::new`] creates the parts and gives each of them the state that it uses. No part refers back to the `Broker`,
//! so new state belongs in the part that uses it. `metadata_publisher` applies new metadata to all parts.
mod metadata_publisher;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator_tasks::AnyCoordinators;
use odradek_metadata::{BrokerImage, BrokerSettings, Image};
use odradek_mirroring_tasks::{MirrorOptions, MirrorParts, Mirrors};
use odradek_model::{Account, BrokerId, ClusterId, CoordinatorKind, Planted};
use odradek_net::budget::Budget;
use odradek_peers::Peers;
use odradek_peers::controller::ControllerHandle;
use odradek_platform::clock::{Clock, Random};
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::Health;
use odradek_platform::threads::run_periodically;
use odradek_records::MAX_DECOMPRESSED_BYTES;
use odradek_replication_tasks::folder::ReplicaFolder;
use odradek_replication_tasks::{ReplicaManager, ReplicaManagerParts, Replicas, VerificationQueue};
use odradek_tiering_tasks::{Tiering, TieringOptions, TieringParts};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::audit::{Audit, AuditOptions};
use crate::audit_topic::AuditTopicWriter;
use crate::client_quotas::ClientQuotas;
use crate::clients::Clients;
use crate::cluster::{Cluster, ClusterParts};
use crate::collector::MetricSources;
use crate::consumer_lag::ConsumerLag;
use crate::fetch_limits::FetchLimits;
use crate::fetch_sessions::FetchSessions;
use crate::groups::Groups;
use crate::loggers::Loggers;
use crate::metrics::Metrics;
use crate::mirrors::{Logs, OffsetCopier};
use crate::planted::PlantedBug;
use crate::producer_limit::ProducerLimit;
use crate::queues::{Queues, QueuesParts};
use crate::request_limits::RequestLimits;
use crate::restore::{CommitHolding, OffsetLowering};
use crate::schema_validation::SchemaValidation;
use crate::tiered_reader::TieredReader;
use crate::topic_creation::TopicCreator;
use crate::transactions::{Transactions, TransactionsParts};

/// The state that requests work on.
#[derive(Debug)]
pub struct Broker {
    /// The broker id.
    pub id: BrokerId,
    pub settings: Arc<BrokerSettings>,
    /// The bound addresses, by listener name.
    pub listeners: Vec<(String, SocketAddr)>,
    pub platform: Platform,
    pub metrics: Arc<Metrics>,
    /// The replicas of this broker, and the metadata that they have applied.
    pub replicas: Arc<Replicas>,
    /// Opens, changes and closes the replicas, and replicates them.
    pub replica_manager: Arc<ReplicaManager>,
    /// The controller and the other brokers.
    pub cluster: Arc<Cluster>,
    pub(crate) topic_creator: Arc<TopicCreator>,
    pub groups: Groups,
    pub transactions: Arc<Transactions>,
    pub queues: Arc<Queues>,
    pub schemas: Arc<SchemaValidation>,
    pub fetch_sessions: Arc<FetchSessions>,
    pub client_quotas: Arc<ClientQuotas>,
    pub limits: RequestLimits,
    /// The connected clients, their audit log, and the metrics that they push.
    pub clients: Clients,
    /// Uploads records to the object store and reads them back. `None` if the broker has no store.
    pub tiering: Option<Arc<Tiering>>,
    /// Copies topics from other clusters. `None` in a simulated broker whose history has no mirror.
    pub mirrors: Option<Arc<Mirrors>>,
    /// Held while an image is applied, so that images are applied one after another.
    publishing: Arc<Mutex<()>>,
}

/// The services of the process in which a broker runs (`odradek-platform`).
#[derive(Debug)]
pub struct Platform {
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub random: Arc<dyn Random>,
    /// The state that the HTTP probes report.
    pub health: Arc<Health>,
    /// Stops the process after a fatal error.
    pub failure: Arc<FatalFailure>,
    /// The levels of the log lines.
    pub loggers: Arc<Loggers>,
    /// Runs the background tasks.
    runtime: Handle,
    pub(crate) planted: Planted<PlantedBug>,
}

/// The parts of a [`Broker`].
#[derive(Debug)]
pub struct BrokerParts {
    pub id: BrokerId,
    pub cluster_id: ClusterId,
    pub settings: BrokerSettings,
    pub listeners: Vec<(String, SocketAddr)>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub metrics: Arc<Metrics>,
    pub controller: ControllerHandle,
    pub peers: Arc<Peers>,
    pub reads: Arc<Budget>,
    pub fetch_limits: FetchLimits,
    /// Bytes of memory for all groups, as many each for all transactional ids and for producer state, and half as many
    /// for stored share partitions.
    pub coordinator_memory: usize,
    /// The number of replica fetchers for which the broker has cores and memory. Each leader gets at least one.
    pub fetcher_budget: usize,
    pub folder: Arc<ReplicaFolder>,
    pub runtime: Handle,
    pub health: Arc<Health>,
    pub failure: Arc<FatalFailure>,
    pub loggers: Arc<Loggers>,
    /// The object store for tiered storage, if the broker has one.
    pub tiering: Option<TieringOptions>,
    /// Whether each new topic is tiered if it can be, so that the tests of ordinary topics can check tiered storage.
    pub tiers_new_topics: bool,
    /// How mirrors reach their sources. Without it, the broker rejects the requests for mirrors.
    pub mirrors: Option<MirrorOptions>,
    /// `None` for a broker without an audit log.
    pub audit: Option<AuditOptions>,
}

impl BrokerParts {
    fn replica_manager(&self, verifications: VerificationQueue) -> ReplicaManager {
        ReplicaManager::new(ReplicaManagerParts {
            id: self.id,
            settings: self.settings.clone(),
            clock: Arc::clone(&self.clock),
            random: Arc::clone(&self.random),
            metrics: Arc::clone(&self.metrics.replicas),
            folder: Arc::clone(&self.folder),
            health: Arc::clone(&self.health),
            failure: Arc::clone(&self.failure),
            runtime: self.runtime.clone(),
            verifications,
            // Compaction needs up to four times as much: a quarter of the memory limit, of which reads may take an
            // eighth.
            decompressed_bytes_max: (self.reads.total() / 2).clamp(16 << 20, MAX_DECOMPRESSED_BYTES),
            cleaner_bytes: self.reads.total() / 2,
            fetcher_budget: self.fetcher_budget,
        })
    }
}

impl Broker {
    /// A broker with an empty image.
    pub fn new(parts: BrokerParts) -> Arc<Self> {
        let (verification_queue, verifications) = mpsc::unbounded_channel();
        let replica_manager = Arc::new(parts.replica_manager(verification_queue));
        let BrokerParts { id, metrics, peers, coordinator_memory, clock, random, health, failure, runtime, .. } = parts;
        let (settings, replicas) = (Arc::new(parts.settings), Arc::clone(&replica_manager.replicas));
        let (publishing, planted) = (Arc::default(), Planted::default());
        let producers = ProducerLimit::new(coordinator_memory, settings.number("producer.id.expiration.ms"));
        let limits = RequestLimits::new(parts.reads, parts.fetch_limits, producers);
        let cluster = Arc::new(Cluster::new(ClusterParts {
            id: parts.cluster_id,
            controller: parts.controller,
            peers: Arc::clone(&peers),
            settings: Arc::clone(&settings),
            replica_manager: Arc::clone(&replica_manager),
            failure: Arc::clone(&failure),
            runtime: runtime.clone(),
        }));
        let tiering = parts.tiering.map(|options| {
            Tiering::new(TieringParts {
                options,
                cluster_id: cluster.id.clone(),
                settings: Arc::clone(&settings),
                replica_manager: Arc::clone(&replica_manager),
                peers: Arc::clone(&peers),
                controller: cluster.controller.clone(),
                controller_client: Arc::clone(&cluster.controller_client),
                random: Arc::clone(&random),
                failure: Arc::clone(&failure),
            })
        });
        let reader = TieredReader::new(tiering.as_deref());
        let audit = Audit::new(parts.audit, (&cluster.id, id), &clock, random.as_ref(), &metrics);
        let clients = Clients::new(&cluster.id, &settings, audit, &clock, &metrics);
        let topic_creator =
            Arc::new(TopicCreator::new(&cluster, &clients.audit, &settings, &random, parts.tiers_new_topics));
        let groups = Groups::new(&settings, coordinator_memory, Arc::clone(&clock), runtime.clone());
        let lag = Arc::new(ConsumerLag::new(&replicas, &groups.coordinators, &peers, reader.clone()));
        let transactions = Arc::new(Transactions::new(TransactionsParts {
            settings: &settings,
            memory_bytes: coordinator_memory,
            replicas: Arc::clone(&replicas),
            verifications,
            publishing: Arc::clone(&publishing),
            groups: Arc::clone(&groups.coordinators),
            peers: Arc::clone(&peers),
            metrics: Arc::clone(&metrics),
            failure: Arc::clone(&failure),
            runtime: runtime.clone(),
        }));
        let client_quotas = Arc::new(ClientQuotas::new(&settings, Arc::clone(&clock), Arc::clone(&metrics)));
        let queues = Arc::new(Queues::new(QueuesParts {
            settings: Arc::clone(&settings),
            memory_bytes: coordinator_memory,
            replicas: Arc::clone(&replicas),
            groups: Arc::clone(&groups.coordinators),
            peers: Arc::clone(&peers),
            topic_creator: Arc::clone(&topic_creator),
            lag,
            reads: limits.background_reads(),
            reader: reader.clone(),
            quotas: Arc::clone(&client_quotas),
            metrics: Arc::clone(&metrics),
            failure: Arc::clone(&failure),
            runtime: runtime.clone(),
        }));
        let schemas = SchemaValidation::new(&replicas, &peers, limits.background_reads(), reader, &metrics, &failure);
        let slots = settings.number("max.incremental.fetch.session.cache.slots") as usize;
        let fetch_sessions = FetchSessions::new(slots, settings.number("replica.lag.time.max.ms"));
        let broker = Self {
            id,
            settings,
            listeners: parts.listeners,
            platform: Platform { clock, random, health, failure, loggers: parts.loggers, runtime, planted },
            metrics,
            replicas,
            replica_manager,
            cluster,
            topic_creator,
            groups,
            transactions,
            queues,
            schemas: Arc::new(schemas),
            fetch_sessions: Arc::new(fetch_sessions),
            client_quotas,
            limits,
            clients,
            tiering,
            mirrors: None,
            publishing,
        };
        Arc::new(Self { mirrors: parts.mirrors.map(|options| broker.new_mirrors(options)), ..broker })
    }

    fn new_mirrors(&self, options: MirrorOptions) -> Arc<Mirrors> {
        let barrier = Arc::clone(&self.cluster) as _;
        Mirrors::new(MirrorParts {
            options,
            broker_id: self.id,
            cluster_id: self.cluster.id.clone(),
            replicas: Arc::clone(&self.replicas),
            logs: Arc::new(Logs::new(Arc::clone(&self.replicas), self.tiering.clone(), barrier)),
            groups: Arc::new(self.offset_copier()),
            peers: Arc::clone(&self.cluster.peers),
            controller: self.cluster.controller.clone(),
            clock: Arc::clone(&self.platform.clock),
            random: Arc::clone(&self.platform.random),
            failure: Arc::clone(&self.platform.failure),
            runtime: self.platform.runtime.clone(),
        })
    }

    pub(crate) fn offset_copier(&self) -> OffsetCopier {
        let (coordinators, peers) = (Arc::clone(&self.groups.coordinators), Arc::clone(&self.cluster.peers));
        OffsetCopier::new(Arc::clone(&self.replicas), coordinators, peers, Arc::clone(&self.topic_creator))
    }

    /// The state that a [`crate::collector::Collector`] reports.
    pub fn metric_sources(&self) -> MetricSources {
        MetricSources {
            settings: Arc::clone(&self.settings),
            random: Arc::clone(&self.platform.random),
            health: Arc::clone(&self.platform.health),
            metrics: Arc::clone(&self.metrics),
            replicas: Arc::clone(&self.replicas),
            replica_manager: Arc::clone(&self.replica_manager),
            controller: self.cluster.controller.clone(),
            transactions: Arc::clone(&self.transactions),
            queues: Arc::clone(&self.queues),
            lag: Arc::clone(&self.queues.lag),
            fetch_sessions: Arc::clone(&self.fetch_sessions),
            reads: Arc::clone(&self.limits.reads),
            tiering: self.tiering.clone(),
            mirrors: self.mirrors.clone(),
        }
    }

    /// The coordinators of each kind.
    pub fn all_coordinators(&self) -> impl Iterator<Item = (CoordinatorKind, &dyn AnyCoordinators)> {
        CoordinatorKind::ALL.into_iter().map(move |kind| {
            let coordinators: &dyn AnyCoordinators = match kind {
                CoordinatorKind::Group => &self.groups.coordinators,
                CoordinatorKind::Transaction => &self.transactions.coordinators,
                CoordinatorKind::Share => &self.queues.coordinators,
            };
            (kind, coordinators)
        })
    }

    /// The newest applied metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.replicas.metadata.image()
    }

    /// A reader whose use of tiered storage is charged to this account.
    pub(crate) fn reader_for(&self, account: Account) -> TieredReader {
        TieredReader::new(self.tiering.as_deref()).for_account(account)
    }

    /// The current value of a setting in milliseconds that can change without a restart.
    pub(crate) fn current_duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.settings.current_number(&self.image(), self.id, name).max(0) as u64)
    }

    /// Starts the fetchers and the tasks that send ISR changes and read barriers to other brokers, until `stopping`.
    /// May be called before there is an image. Further calls have no effect.
    pub fn start_replication(&self, tasks: &TaskTracker, stopping: &CancellationToken) {
        let (peers, controller) = (Arc::clone(&self.cluster.peers), Arc::clone(&self.cluster.controller_client));
        self.replica_manager.start_replication(peers, controller, tasks, stopping);
    }

    /// Waits until all replicas of this broker are in sync again, and then reports the broker as ready. It stays ready:
    /// a follower that falls behind later must not lose its clients.
    async fn report_ready_once_in_sync(self: Arc<Self>, stopping: CancellationToken) {
        let mut applied = self.replicas.metadata.applied();
        loop {
            applied.borrow_and_update();
            let image = self.image();
            if !image.partitions_on(self.id).any(|(_, _, partition)| partition.is_out_of_sync(self.id)) {
                return self.platform.health.set_in_sync();
            }
            tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                Ok(()) = applied.changed() => {}
            }
        }
    }

    /// Starts the periodic tasks: replication, timers and jobs of coordinators, compaction, retention, checkpoints.
    pub fn spawn_tasks(self: &Arc<Self>, tasks: &TaskTracker, stopping: &CancellationToken) {
        let Platform { failure, runtime, .. } = &self.platform;
        self.start_replication(tasks, stopping);
        self.replica_manager.spawn_tasks(Arc::clone(&self.cluster) as _, tasks, stopping);
        if let Some(tiering) = &self.tiering {
            tiering.set_offset_decoding(crate::restore::decode_offset);
            tiering.set_offset_lowering(Arc::new(OffsetLowering(Arc::clone(&self.groups.coordinators))));
            tiering.set_commit_holding(Arc::new(CommitHolding(Arc::clone(&self.transactions.coordinators))));
            tiering.spawn_tasks(tasks, stopping);
        }
        if let Some(mirrors) = &self.mirrors {
            mirrors.spawn_tasks(tasks, stopping);
        }
        let broker = Arc::clone(self);
        self.replica_manager.spawn_repairs(Arc::new(move |key, epoch| broker.replace_log(key, epoch)), tasks, stopping);
        let ready = tasks.track_future(Arc::clone(self).report_ready_once_in_sync(stopping.clone()));
        failure.spawn(runtime, "readiness", ready);
        let isolation = tasks.track_future(Arc::clone(&self.cluster).refuse_clients_when_isolated(stopping.clone()));
        failure.spawn(runtime, "check for isolation", isolation);
        for (_, coordinators) in self.all_coordinators() {
            let timers = tasks.track_future(coordinators.run_timers(stopping.clone()));
            failure.spawn(runtime, "coordinator timers", timers);
        }
        if let Some(jobs) = self.groups.take_jobs() {
            let run =
                Arc::clone(&self.groups.coordinators).run_jobs(jobs, self.queues.group_jobs.clone(), stopping.clone());
            failure.spawn(runtime, "group jobs", tasks.track_future(run));
        }
        // Twice per `replica.lag.time.max.ms` (`ReplicaManager.startup`).
        let (broker, pause) = (Arc::clone(self), self.settings.time("replica.lag.time.max.ms") / 2);
        let check_replicas = run_periodically(pause, stopping.clone(), move || {
            broker.retry_failed_changes();
            broker.replica_manager.tick_leaders();
        });
        failure.spawn(runtime, "periodic maintenance", tasks.track_future(check_replicas));
    }

    /// Copies the audit log to its topic, if it has one, until `stopping`.
    pub async fn copy_audit_log(self: Arc<Self>, stopping: CancellationToken) {
        let writer = AuditTopicWriter {
            audit: Arc::clone(&self.clients.audit),
            replicas: Arc::clone(&self.replicas),
            queues: Arc::clone(&self.queues),
            creator: Arc::clone(&self.topic_creator),
            clock: Arc::clone(&self.platform.clock),
        };
        stopping.run_until_cancelled(writer.run()).await;
    }

    /// The address of a broker's listener.
    pub fn endpoint(&self, broker: &BrokerImage, listener: &str) -> Option<(String, u16)> {
        let endpoint = broker.endpoints.iter().find(|endpoint| endpoint.listener == listener)?;
        Some((endpoint.host.clone(), endpoint.port))
    }
}
