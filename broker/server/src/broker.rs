// SPDX-License-Identifier: Apache-2.0
//! The state that requests work on: identity, metadata, replicas, coordinators, controller, budgets. Must not depend on
//! the wire protocol.
//!
//! - `coordinator_kinds` describes each kind of coordinator in a table.
//! - `metadata_publisher` applies new metadata to all parts of the broker.
//! - `lost_leaders` delays responses that name leaders until those leaders can serve requests.
//! - `reconnections` makes clients reconnect after a broker has become silent.
//! - `partition_health` counts the partitions that lack a leader or replicas.
mod coordinator_kinds;
mod lost_leaders;
mod metadata_publisher;
mod partition_health;
mod reconnections;
mod share_leaders;
mod share_state;
mod shared_responses;
mod transactions;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;

use odradek_coordinator_tasks::{GroupCoordinators, GroupJobs, group_settings};
use odradek_metadata::{BrokerImage, BrokerSettings, Feature, Image, TypedCommand};
use odradek_model::{BrokerId, ClusterId, TopicId};
use odradek_net::Flow;
use odradek_net::budget::Budget;
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_net::turns::Turns;
use odradek_peers::controller::{ControllerError, ControllerHandle};
use odradek_peers::{ControllerClient, Peers};
use odradek_platform::clock::{Clock, Random};
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::Health;
use odradek_platform::threads::{ThreadPool, run_periodically};
use odradek_records::MAX_DECOMPRESSED_BYTES;
use odradek_replication_tasks::folder::ReplicaFolder;
use odradek_replication_tasks::replication::Replication;
use odradek_replication_tasks::{MetadataCache, Replica, ReplicaManager, ReplicaManagerParts, Replicas, TopicReplicas};
use odradek_wire::ErrorCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client_quotas::ClientQuotas;
use crate::fetch_limits::FetchLimits;
use crate::fetch_sessions::FetchSessions;
use crate::metrics::Metrics;
use crate::producer_ids::ProducerIdManager;
use crate::refused_batches::RefusedBatches;
use crate::request_memory::RequestMemory;
use crate::request_threads::RequestThreads;
use crate::schema_ids::SchemaIds;
use crate::streams_creations::StreamsCreations;

pub(crate) use self::coordinator_kinds::CoordinatorDescription;
pub(crate) use self::lost_leaders::TopicSelection;
use self::partition_health::HealthCache;
use self::reconnections::Reconnections;
use self::share_leaders::ShareLeaders;
pub(crate) use self::share_leaders::{AcknowledgementWaiter, Shard, ShardState};
use self::share_state::ShareStateParts;
pub(crate) use self::share_state::{MAX_LETTER_BYTES, MAX_QUEUED_CALLS, QueuedCall, SHARE_CALL_TIMEOUT_MS};
pub(crate) use self::transactions::TransactionInbox;
pub use self::transactions::Transactions;

#[derive(Debug)]
pub struct Broker {
    /// The broker id.
    pub id: BrokerId,
    pub cluster_id: ClusterId,
    pub settings: BrokerSettings,
    /// The bound addresses, by listener name.
    pub listeners: Vec<(String, SocketAddr)>,
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub random: Arc<dyn Random>,
    pub metrics: Arc<Metrics>,
    /// The metadata that this broker has applied.
    pub metadata: Arc<MetadataCache>,
    /// The replicas of this broker.
    pub replicas: Arc<Replicas>,
    /// Opens, changes and closes the replicas.
    pub replica_manager: ReplicaManager,
    /// Fetchers, ISR changes and read barriers.
    pub replication: Arc<Replication>,
    /// The group coordinators.
    pub coordinators: Arc<GroupCoordinators>,
    /// The transaction coordinators.
    pub transactions: Transactions,
    /// The share partitions that this broker leads, and its share sessions.
    pub(crate) share_leaders: ShareLeaders,
    /// The share coordinators.
    pub(crate) share_state: ShareStateParts,
    /// The metadata node of this process, which may be the active controller.
    pub controller: ControllerHandle,
    /// The client of the active controller, on any broker.
    pub controller_client: Arc<ControllerClient>,
    /// Connections to the other brokers.
    pub peers: Arc<Peers>,
    /// Allocates producer ids.
    pub producer_ids: ProducerIdManager,
    pub fetch_sessions: FetchSessions,
    /// The memory of waiting fetches, and the files that their responses keep open.
    pub(crate) fetch_limits: FetchLimits,
    pub client_quotas: ClientQuotas,
    /// Memory budget for responses.
    pub reads: Arc<Budget>,
    /// The state that the HTTP probes report.
    pub health: Arc<Health>,
    /// Stops the process after a fatal error.
    pub failure: Arc<FatalFailure>,
    /// Allows one lookup of offsets by timestamp at a time.
    pub time_lookups: Arc<Turns<Flow>>,
    /// The threads for expensive requests of clients.
    pub(crate) request_threads: RequestThreads,
    /// The thread that answers the questions of group coordinators about the lag of their groups.
    pub(crate) lag_thread: ThreadPool,
    /// The memory that one request may need.
    pub(crate) request_memory: RequestMemory,
    /// Limits the log lines about requests that ACLs deny.
    pub(crate) denials: LogRateLimiter,
    /// Limits the warnings about internal topics that cannot be created.
    pub(crate) internal_topic_failures: LogRateLimiter,
    /// Lets clients connect again after a broker has become silent.
    pub(crate) reconnections: Arc<Reconnections>,
    /// Batches that were refused before they reached a partition.
    pub(crate) refused_batches: RefusedBatches,
    /// The schemas that validated topics accept.
    pub(crate) schema_ids: SchemaIds,
    /// The topics that are being created automatically.
    pub(crate) auto_creations: Mutex<HashSet<String>>,
    pub(crate) streams_creations: StreamsCreations,
    /// Limits the warnings about streams groups.
    pub(crate) streams_warnings: LogRateLimiter,
    partition_health: HealthCache,
    /// Until the task that runs them starts.
    group_jobs: Mutex<Option<GroupJobs>>,
    runtime: Handle,
    /// Held while an image is applied, so that images are applied one after another.
    publishing: Mutex<()>,
}

/// This broker's replica of a partition.
///
/// # Errors
/// The partition does not exist, its log could not be opened (`HostedPartition.Offline`), or only other brokers have
/// replicas of it.
pub(crate) fn replica_of(topic: Option<&TopicReplicas>, index: i32) -> Result<&Arc<Replica>, ErrorCode> {
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    topic.partition(index).ok_or_else(|| {
        if topic.offline.contains(&index) {
            ErrorCode::KafkaStorageError
        } else if topic.has(index) {
            ErrorCode::NotLeaderOrFollower
        } else {
            ErrorCode::UnknownTopicOrPartition
        }
    })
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
    /// Bytes of memory for all groups, as many for all transactional ids, and half as many for stored share partitions.
    pub coordinator_memory: usize,
    pub folder: Arc<ReplicaFolder>,
    pub runtime: Handle,
    pub health: Arc<Health>,
    pub failure: Arc<FatalFailure>,
}

impl Broker {
    /// A broker with an empty image.
    pub fn new(parts: BrokerParts) -> Arc<Self> {
        let group_settings = group_settings(&parts.settings, parts.coordinator_memory);
        let (coordinators, group_jobs) =
            GroupCoordinators::new(group_settings, Arc::clone(&parts.clock), parts.runtime.clone());
        let (transactions, verifications) = Transactions::new(
            &parts.settings,
            parts.coordinator_memory,
            Arc::clone(&parts.clock),
            parts.runtime.clone(),
        );
        let share_state =
            ShareStateParts::new(parts.coordinator_memory / 2, Arc::clone(&parts.clock), parts.runtime.clone());
        let share_leaders = ShareLeaders::new(&parts.settings, parts.coordinator_memory);
        let replica_manager = ReplicaManager::new(ReplicaManagerParts {
            id: parts.id,
            settings: parts.settings.clone(),
            clock: Arc::clone(&parts.clock),
            random: Arc::clone(&parts.random),
            metrics: Arc::clone(&parts.metrics.replicas),
            folder: parts.folder,
            health: Arc::clone(&parts.health),
            failure: Arc::clone(&parts.failure),
            runtime: parts.runtime.clone(),
            verifications,
            // Compaction needs up to four times as much: a quarter of the memory limit, of which reads may take an
            // eighth.
            decompressed_bytes_max: (parts.reads.total() / 2).clamp(16 << 20, MAX_DECOMPRESSED_BYTES),
            cleaner_bytes: parts.reads.total() / 2,
        });
        let slots = parts.settings.number("max.incremental.fetch.session.cache.slots") as usize;
        let fetch_sessions = FetchSessions::new(slots, parts.settings.number("replica.lag.time.max.ms"));
        let client_quotas = ClientQuotas::new(&parts.settings, Arc::clone(&parts.clock), Arc::clone(&parts.metrics));
        Arc::new(Self {
            id: parts.id,
            cluster_id: parts.cluster_id,
            settings: parts.settings,
            listeners: parts.listeners,
            clock: parts.clock,
            random: parts.random,
            metrics: parts.metrics,
            metadata: Arc::clone(&replica_manager.replicas.metadata),
            replicas: Arc::clone(&replica_manager.replicas),
            replication: Arc::clone(&replica_manager.replication),
            replica_manager,
            coordinators,
            transactions,
            share_leaders,
            share_state,
            controller_client: Arc::new(ControllerClient::new(parts.controller.clone(), Arc::clone(&parts.peers))),
            controller: parts.controller,
            peers: parts.peers,
            producer_ids: ProducerIdManager::default(),
            fetch_sessions,
            fetch_limits: parts.fetch_limits,
            client_quotas,
            request_threads: RequestThreads::new(Arc::clone(&parts.reads)),
            lag_thread: ThreadPool::new("lag", 1),
            request_memory: RequestMemory::new(parts.reads.total()),
            reads: parts.reads,
            health: parts.health,
            failure: parts.failure,
            time_lookups: Turns::new(1),
            denials: LogRateLimiter::default(),
            internal_topic_failures: LogRateLimiter::default(),
            reconnections: Arc::default(),
            refused_batches: RefusedBatches::default(),
            schema_ids: SchemaIds::default(),
            auto_creations: Mutex::default(),
            streams_creations: StreamsCreations::default(),
            streams_warnings: LogRateLimiter::default(),
            partition_health: HealthCache::default(),
            group_jobs: Mutex::new(Some(group_jobs)),
            runtime: parts.runtime,
            publishing: Mutex::default(),
        })
    }

    /// The newest applied metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    /// Whether the cluster's feature level includes the feature.
    pub(crate) fn has_feature(&self, feature: Feature) -> bool {
        self.image().has_feature(feature)
    }

    /// Executes a command on the controller in this process. Returns when the reply is committed and this broker has
    /// applied it. `client` is `None` for a command of this broker.
    ///
    /// # Errors
    /// [`ControllerError`]
    pub async fn execute<C: TypedCommand>(
        &self,
        client: Option<Flow>,
        command: C,
    ) -> Result<C::Reply, ControllerError> {
        let committed = self.controller.execute_for(client, command).await?;
        self.metadata.wait_until_applied(committed.end).await;
        Ok(committed.reply)
    }

    /// Starts the fetchers and the tasks that send ISR changes and read barriers to other brokers, until `stopping`.
    /// May be called before there is an image. Further calls have no effect.
    pub fn start_replication(&self, tasks: &TaskTracker, stopping: &CancellationToken) {
        let (peers, controller) = (Arc::clone(&self.peers), Arc::clone(&self.controller_client));
        self.replica_manager.start_replication(peers, controller, tasks, stopping);
    }

    /// Waits until all replicas of this broker are in sync again, and then reports the broker as ready. It stays ready:
    /// a follower that falls behind later must not lose its clients.
    async fn report_ready_once_in_sync(self: Arc<Self>, stopping: CancellationToken) {
        let mut applied = self.metadata.applied();
        loop {
            applied.borrow_and_update();
            let image = self.image();
            if !image.partitions_on(self.id).any(|(_, _, partition)| partition.is_out_of_sync(self.id)) {
                return self.health.set_in_sync();
            }
            tokio::select! {
                Ok(()) = applied.changed() => {}
                () = stopping.cancelled() => return,
            }
        }
    }

    /// Starts the periodic tasks: replication, timers and jobs of coordinators, compaction, retention, checkpoints.
    pub fn spawn_tasks(self: &Arc<Self>, tasks: &TaskTracker, stopping: &CancellationToken) {
        self.start_replication(tasks, stopping);
        self.replica_manager.spawn_tasks(tasks, stopping);
        let broker = Arc::clone(self);
        self.replica_manager.spawn_repairs(Arc::new(move |key, epoch| broker.replace_log(key, epoch)), tasks, stopping);
        let ready = tasks.track_future(Arc::clone(self).report_ready_once_in_sync(stopping.clone()));
        self.failure.spawn(&self.runtime, "readiness", ready);
        let isolation = tasks.track_future(Arc::clone(self).refuse_clients_when_isolated(stopping.clone()));
        self.failure.spawn(&self.runtime, "check for isolation", isolation);
        for (_, coordinators) in self.all_coordinators() {
            let timers = tasks.track_future(coordinators.run_timers(stopping.clone()));
            self.failure.spawn(&self.runtime, "coordinator timers", timers);
        }
        if let Some(jobs) = self.group_jobs.lock().take() {
            let run = Arc::clone(&self.coordinators).run_jobs(jobs, self.share_state.jobs.clone(), stopping.clone());
            self.failure.spawn(&self.runtime, "group jobs", tasks.track_future(run));
        }
        // Twice per `replica.lag.time.max.ms` (`ReplicaManager.startup`).
        let (broker, pause) = (Arc::clone(self), self.settings.time("replica.lag.time.max.ms") / 2);
        let check_replicas = run_periodically(pause, stopping.clone(), move || {
            broker.retry_failed_changes();
            broker.replica_manager.tick_leaders();
        });
        self.failure.spawn(&self.runtime, "periodic maintenance", tasks.track_future(check_replicas));
    }

    /// The address of a broker's listener.
    pub fn endpoint(&self, broker: &BrokerImage, listener: &str) -> Option<(String, u16)> {
        let endpoint = broker.endpoints.iter().find(|endpoint| endpoint.listener == listener)?;
        Some((endpoint.host.clone(), endpoint.port))
    }

    /// A random topic id, none of those that Kafka reserves.
    pub fn new_topic_id(&self) -> TopicId {
        TopicId(self.random.uuid())
    }
}
