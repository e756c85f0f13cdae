// SPDX-License-Identifier: Apache-2.0
//! The simulated process of a broker. It takes [`Input`] and the time, and produces [`Output`].
//!
//! It runs the real metadata node, lifecycle, partitions, fetchers and ISR proposals. They are connected as in the
//! runtime and the server, but without tasks or sockets. This module must not depend on the injected faults.
//!
//! - `cleaning`: the log cleaner.
//! - `control`: the metadata node, the broker's lifecycle, and requests to the controller.
//! - `replicas`: metadata images and the partitions of this broker.
//! - `fetching`: the fetchers of this broker's followers.
//! - `coordinators`: the coordinators whose logs this broker leads. `groups` and `transactions` add the code for each
//!   kind.
//! - `deleting`: retention and DeleteRecords.
//! - `job_port`: the port through which the product's background jobs reach the replicas.
//! - `log_jobs`: the jobs that change logs.
//! - `markers`: the markers that end transactions.
//! - `read_barrier`: the read barrier of the coordinators.
//! - `repairing`: the scrubber, and the repair of damaged logs.
//! - `replica_fetches`: the fetches of other brokers' followers, and their sessions.
//! - `serving`: the other requests from other brokers and from clients.

mod cleaning;
mod control;
mod coordinators;
mod deleting;
mod fetching;
mod groups;
mod job_port;
mod log_jobs;
mod markers;
mod read_barrier;
mod repairing;
mod replica_fetches;
mod replicas;
mod serving;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex};

use odradek_assembly::lifecycle::{BrokerLifecycle, LifecycleInput};
use odradek_assembly::metadata_node::{MetadataNode, NodeIdentity, NodeInput, NodeSettings, QuorumLog};
use odradek_coordinator::ClusterMetadata;
use odradek_disk::{DiskError, SimulatedDisk};
use odradek_groups::{GroupCoordinator, GroupSettings, Job};
use odradek_metadata::{
    ControllerSettings, CorrelationId, Endpoint as Address, Image, MetadataLog, Probe, RegisterBroker,
    SESSION_TIMEOUT_MS, SUPPORTED_FEATURE_LEVEL,
};
use odradek_model::{
    BrokerId, BrokerIncarnation, ClusterId, LeaderEpoch, MonotonicTime, Offset, PartitionEpoch, ProbeOutcome,
    ProducerEpoch, Timestamp, TopicIdPartition, Voter,
};
use odradek_partition::{
    BrokerStatus, Brokers, DeleteOutcome, FollowerFetch, Isolation, IsrChange, LocalBroker, WaitToken,
};
use odradek_quorum::quorum::{self, KnownBroker, LeaseCallId, QuorumInput, QuorumSettings, VoterSets};
use odradek_quorum::{LeaseChange, LeaseView};
use odradek_records::Batches;
use odradek_replication::jobs::{Checkpoint, LocalReplicas as _};
use odradek_replication::{AlterPartitionManager, FetchSettings, FetcherId, FetcherManager};
use odradek_replication_tasks::folder::ReplicaFolder;
use odradek_transactions::TransactionCoordinator;
use uuid::Uuid;

use self::cleaning::CleanerTask;
use self::control::{Purpose, Requester};
use self::coordinators::Coordinators;
use self::fetching::RunningFetcher;
use self::markers::Markers;
use self::read_barrier::ReadBarrier;
use self::repairing::RepairTasks;
use self::replica_fetches::ReplicaFetches;
use self::replicas::{CheckpointTask, Replica};
use self::serving::DelayedOperation;
use self::transactions::Verifications;
use super::folder::{DATA, METADATA};
use super::message::{CallId, Request, Response, rack_name};
use super::profile::{Emphasis, Planted, Profile};
use crate::Random;
use crate::network::Endpoint;

/// The time of day when a run begins.
const WALL_MS: Timestamp = 1_700_000_000_000;
/// `replica.high.watermark.checkpoint.interval.ms`, and `log.flush.offset.checkpoint.interval.ms` at a fifth of its default.
const CHECKPOINT_INTERVALS_MS: [(Checkpoint, u64); 2] =
    [(Checkpoint::HighWatermarks, 5_000), (Checkpoint::Logs, 12_000)];
/// `log.retention.check.interval.ms`, far shorter than Kafka's default.
const RETENTION_INTERVAL_MS: u64 = 1_500;
/// `unclean.recovery.timeout.ms`, far shorter than the default. Above the longest time that a broker needs to start
/// and to report its logs, if nothing else breaks.
pub(super) const RECOVERY_TIMEOUT_MS: u64 = 12_000;
/// Bytes of one read of a log by [`Process::read_log`].
const READ_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) enum Input {
    /// For the metadata node.
    Quorum(QuorumInput),
    ConnectionLost(BrokerId),
    ProbeFinished(Probe, ProbeOutcome),
    Requested(Endpoint, CallId, Request),
    Responded(CallId, Response),
    /// The connection broke, or the deadline has passed.
    CallFailed(CallId),
    /// Opens the replicas.
    Recover,
    /// Applies the newest image.
    ApplyImage,
    /// Ends the job that has the log.
    FinishJob(TopicIdPartition),
    /// Ends the oldest job of the group coordinators.
    FinishGroupJob,
    StartFlush(TopicIdPartition),
    FinishFlush(TopicIdPartition),
    /// Writes the checkpoints that followers have requested.
    Checkpoint,
    OperationExpired(u64),
    /// Drops all fetch sessions. A real eviction needs minutes without requests, which is longer than a run.
    EvictFetchSessions,
    /// The response to this request with markers waits no longer.
    MarkersExpired(u64),
    /// The response to this request with verifications waits no longer.
    VerificationsExpired(u64),
    DeletionWoken(WaitToken, DeleteOutcome),
    DeletionExpired(TopicIdPartition, WaitToken),
    Stop,
    /// The Lease was not released in time.
    HandoverTimedOut,
    /// The machine's clock was set, and is now this number of milliseconds ahead.
    ClockStepped(i64),
    Tick,
}

#[derive(Debug)]
pub(super) enum Output {
    SendToMember(BrokerId, quorum::Message),
    Respond(Endpoint, CallId, Response),
    /// A request. Without a response before the deadline, [`Input::CallFailed`] follows.
    Call {
        to: BrokerId,
        call: CallId,
        request: Request,
        deadline_ms: u64,
    },
    ReadLease(LeaseCallId),
    WriteLease {
        call: LeaseCallId,
        base: Option<LeaseView>,
        change: LeaseChange,
    },
    ProbeMember(BrokerId),
    ProbeBroker(Probe),
    After(u64, Input),
    Exit(Exit),
    /// For the checkers only.
    Observed(ProcessObservation),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Exit {
    Clean,
    Failed(String),
}

/// A fetch whose offset the leader has taken for the follower's log end.
#[derive(Debug)]
pub(super) struct AcceptedFetch {
    pub(super) key: TopicIdPartition,
    pub(super) fetch: FollowerFetch,
    /// The leader's own.
    pub(super) leader_epoch: LeaderEpoch,
    /// The new high watermark and the ISR, if the fetch has raised it.
    pub(super) committed: Option<(Offset, Vec<BrokerId>)>,
    /// The change of the ISR that the fetch has caused.
    pub(super) proposed: Option<IsrChange>,
}

/// A report to the checkers.
#[derive(Debug)]
pub(super) enum ProcessObservation {
    /// A new committed image.
    Image(Arc<Image>),
    /// An ISR proposal.
    Proposed(TopicIdPartition, IsrChange),
    /// An ISR proposal that the controller has certainly refused.
    Refused(TopicIdPartition, IsrChange),
    FetchAccepted(AcceptedFetch),
    /// A request has arrived from a follower that is at the log end. It does not lag before the time `until`.
    CaughtUp {
        key: TopicIdPartition,
        fetch: FollowerFetch,
        until: u64,
    },
    /// A leader has read a partition at a position that is not in the follower's request. The text shows both.
    UnrequestedRead(String),
    /// A leader has decided to remove followers from the ISR.
    IsrShrinks {
        key: TopicIdPartition,
        epochs: (LeaderEpoch, PartitionEpoch),
        leaving: Vec<BrokerId>,
        at: u64,
    },
    BecameController,
    /// Retention has deleted the beginning of a log.
    LogStartRaised {
        key: TopicIdPartition,
        /// No record at or above this offset was deleted.
        start: Offset,
        /// Remaining bytes; `None` if the deletion failed.
        left: Option<u64>,
    },
    /// A pass over the log has begun, at this time of the broker's clock.
    CompactionStarted {
        key: TopicIdPartition,
        high_watermark: Offset,
        wall_ms: Timestamp,
    },
    CompactionCompleted {
        key: TopicIdPartition,
        high_watermark: Offset,
    },
    /// The log was truncated, or is closed.
    CompactionAbandoned(TopicIdPartition),
    /// The replicas are open: all of them, and those with damaged logs.
    Recovered {
        opened: Vec<TopicIdPartition>,
        damaged: Vec<TopicIdPartition>,
    },
    /// The controller knows that these logs are damaged.
    DamageReported(Vec<TopicIdPartition>),
    /// A verification has found damage in a segment.
    DamageVerified(TopicIdPartition),
    /// The damaged log is intact again.
    Repaired(TopicIdPartition),
}

impl From<QuorumInput> for Input {
    fn from(input: QuorumInput) -> Self {
        match input {
            QuorumInput::Tick => Self::Tick,
            QuorumInput::ConnectionLost(broker) => Self::ConnectionLost(broker),
            other => Self::Quorum(other),
        }
    }
}

impl ProcessObservation {
    /// For the trace.
    pub(super) fn line(&self) -> String {
        match self {
            Self::FetchAccepted(accepted) => format!("{accepted:?}"),
            Self::CaughtUp { .. } | Self::IsrShrinks { .. } | Self::UnrequestedRead(_) => format!("{self:?}"),
            Self::Image(image) => format!("publishes metadata up to {}", image.end_offset()),
            Self::Proposed(key, change) => {
                let in_sync: Vec<_> = change.in_sync.iter().map(|member| member.broker.0).collect();
                format!("proposes {in_sync:?} for {} of {}", key.partition, key.topic)
            }
            Self::Refused(key, _) => format!("was refused its proposal for {} of {}", key.partition, key.topic),
            Self::LogStartRaised { key, start, left } => {
                format!("deletes {} of {} below {start}, {left:?} bytes remain", key.partition, key.topic)
            }
            Self::CompactionStarted { key, high_watermark, .. } => {
                format!("compacts {} of {} below {high_watermark}", key.partition, key.topic)
            }
            Self::CompactionCompleted { key, .. } => format!("has compacted {} of {}", key.partition, key.topic),
            Self::CompactionAbandoned(key) => format!("abandons compaction of {} of {}", key.partition, key.topic),
            Self::BecameController => "is active controller".to_owned(),
            Self::Recovered { opened, damaged } => format!("opened {} replicas, damaged {damaged:?}", opened.len()),
            Self::DamageReported(keys) => format!("reported the damaged {keys:?}"),
            Self::DamageVerified(key) => format!("finds damage in {} of {}", key.partition, key.topic),
            Self::Repaired(key) => format!("has repaired {} of {}", key.partition, key.topic),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) id: BrokerId,
    pub(super) voter: Voter,
    /// Counts the processes of the broker.
    pub(super) incarnation: u64,
    /// That of the kernel: another after each loss of power.
    pub(super) boot_id: String,
    /// All brokers in the configuration.
    pub(super) brokers: Vec<BrokerId>,
    pub(super) seed: u64,
    /// How far the machine's clock is ahead.
    pub(super) clock_offset_ms: i64,
}

/// The cluster of every run.
pub(super) fn cluster_id() -> ClusterId {
    ClusterId::new("simulated").expect("an id")
}

/// The brokers in the applied image.
#[derive(Debug, Default)]
struct AppliedBrokers(Mutex<Arc<Image>>);

impl Brokers for AppliedBrokers {
    fn status(&self, broker: BrokerId) -> Option<BrokerStatus> {
        let image = self.0.lock().expect("no panic while it is locked");
        let (epoch, fenced, shutting_down) = {
            let broker = image.broker(broker)?;
            (broker.epoch, broker.fenced, broker.shutting_down_at.is_some())
        };
        Some(BrokerStatus { epoch, fenced, shutting_down })
    }
}

fn node_settings(profile: &Profile) -> NodeSettings {
    let mut controller =
        ControllerSettings { unclean_recovery_timeout_ms: RECOVERY_TIMEOUT_MS as i64, ..ControllerSettings::default() };
    if let Some(Planted::Controller(bug)) = profile.planted {
        controller.planted.bug = Some(bug);
    }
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
    }
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "flags of different modules")]
pub(super) struct Process {
    id: BrokerId,
    now: u64,
    clock_offset_ms: i64,
    random: Random,
    planted: Option<Planted>,
    registration: RegisterBroker,
    node: MetadataNode,
    node_inputs: VecDeque<NodeInput>,
    node_is_busy: bool,
    lifecycle: BrokerLifecycle,
    disk: SimulatedDisk,
    /// Opened with the replicas, once the broker is registered.
    folder: Arc<ReplicaFolder>,
    newest: Arc<Image>,
    applied: Arc<Image>,
    is_applying_image: bool,
    has_recovered: bool,
    /// Whether it serves clients.
    is_serving: bool,
    /// Whether the controller has let it stop.
    is_stopping: bool,
    has_ended: bool,
    local: LocalBroker,
    applied_brokers: Arc<AppliedBrokers>,
    replicas: BTreeMap<TopicIdPartition, Replica>,
    fetchers: BTreeMap<FetcherId, RunningFetcher>,
    fetcher_manager: FetcherManager,
    fetch_settings: FetchSettings,
    replica_fetches: ReplicaFetches,
    proposals: AlterPartitionManager,
    cleaner: CleanerTask,
    repairs: RepairTasks,
    /// The last one that differed for coordinators.
    coordinator_metadata: Option<Arc<dyn ClusterMetadata>>,
    groups: Coordinators<GroupCoordinator>,
    group_settings: GroupSettings,
    /// The first one runs.
    group_jobs: VecDeque<Job>,
    transactions: Coordinators<TransactionCoordinator>,
    markers: Markers,
    verifications: Verifications,
    /// That of new transactional ids.
    first_producer_epoch: ProducerEpoch,
    read_barrier: ReadBarrier,
    /// Partitions whose logs recovery has found damaged.
    damaged: Vec<TopicIdPartition>,
    checkpoints: CheckpointTask,
    operations: BTreeMap<u64, DelayedOperation>,
    tokens: BTreeMap<WaitToken, u64>,
    /// DeleteRecords requests that wait for followers.
    deletions: BTreeMap<WaitToken, (Endpoint, CallId)>,
    /// Operations whose condition may hold now.
    woken: VecDeque<u64>,
    requesters: BTreeMap<CorrelationId, Requester>,
    calls: BTreeMap<CallId, Purpose>,
    next_number: u64,
    next_lag_tick: u64,
    next_checkpoints: [u64; 2],
    next_retention: u64,
    lag_ms: u64,
    image_lag: u64,
    /// The chance that a flush waits, and its longest wait in milliseconds.
    flush_delay: (u64, u64),
    coordinator_lag: u64,
    /// Bytes of one partition in a fetch response.
    response_bytes: usize,
    /// Batches that were refused before they reached a partition.
    early_refusals: odradek_partition::EarlyRefusals,
    refusals: super::profile::Refusals,
    was_controller: bool,
    out: Vec<Output>,
}

impl Process {
    /// Starts a process on what the disk holds.
    ///
    /// # Errors
    /// That of the disk.
    pub(super) fn start(identity: Identity, profile: &Profile, disk: &SimulatedDisk, now: u64) -> Result<Self, String> {
        let Identity { id, voter, incarnation: number, boot_id, brokers, seed, clock_offset_ms } = identity;
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let (log, ..) = MetadataLog::open(Arc::new(disk.clone()), Path::new(METADATA)).map_err(|error| text(&error))?;
        let folder = open_folder(disk, profile, &boot_id).map_err(|error| text(&error))?;
        let incarnation = Uuid::from_u128((u128::from(number) << 32) | id.0 as u128);
        let rack_of = |broker: BrokerId| profile.racks.then(|| rack_name((broker.0 % 3) as u8));
        let known = |broker_id| KnownBroker::unregistered(broker_id, rack_of(broker_id));
        let node_identity = NodeIdentity {
            cluster_id: cluster_id(),
            holder: BrokerIncarnation { broker_id: id, incarnation: incarnation.to_string() },
            voter,
            brokers: brokers.into_iter().map(known).collect(),
        };
        let mut random = Random::new(seed);
        let metadata = open_metadata_node(node_identity, profile, log, random.number())?;
        let log_end = metadata.member().position;
        let registration = RegisterBroker {
            broker_id: id,
            cluster_id: cluster_id(),
            incarnation,
            directory_id: voter.directory_id,
            endpoints: vec![Address { listener: "PLAIN".into(), host: "h".into(), port: 1, security_protocol: 0 }],
            rack: rack_of(id),
            boot_id,
            clean_shutdown_of: folder.clean_shutdown_of(),
            damaged_logs: Vec::new(),
            supported_feature_level: SUPPORTED_FEATURE_LEVEL,
            version: String::new(),
            log_dir: String::new(),
            capacity: odradek_metadata::BrokerCapacity::default(),
            metadata_at_start: folder.store_metadata_at_start(log_end).map_err(|error| text(&error))?,
            metadata_seen: None,
        };
        let cleaner = CleanerTask::new(&mut random, now, profile.planted);
        let applied_brokers = Arc::new(AppliedBrokers::default());
        Ok(Self {
            id,
            now,
            clock_offset_ms,
            random,
            planted: profile.planted,
            registration,
            node: metadata,
            node_inputs: VecDeque::new(),
            node_is_busy: false,
            lifecycle: BrokerLifecycle::new(id),
            disk: disk.clone(),
            folder: Arc::new(folder),
            newest: Arc::default(),
            applied: Arc::default(),
            is_applying_image: false,
            has_recovered: false,
            is_serving: false,
            is_stopping: false,
            has_ended: false,
            local: LocalBroker { id, replica_lag_time_max_ms: profile.lag_ms, brokers: applied_brokers.clone() },
            applied_brokers,
            replicas: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            fetcher_manager: FetcherManager::default(),
            fetch_settings: fetching::settings(profile),
            replica_fetches: ReplicaFetches::new(seed, profile),
            proposals: AlterPartitionManager::default(),
            cleaner,
            repairs: RepairTasks::new(now, profile.planted),
            coordinator_metadata: None,
            groups: Coordinators::default(),
            group_settings: crate::groups::settings(),
            group_jobs: VecDeque::new(),
            transactions: Coordinators::default(),
            markers: Markers::new(profile.planted),
            verifications: Verifications::new(profile.planted),
            first_producer_epoch: profile.first_producer_epoch,
            read_barrier: ReadBarrier::default(),
            damaged: Vec::new(),
            checkpoints: CheckpointTask::default(),
            operations: BTreeMap::new(),
            tokens: BTreeMap::new(),
            deletions: BTreeMap::new(),
            woken: VecDeque::new(),
            requesters: BTreeMap::new(),
            calls: BTreeMap::new(),
            // Call ids are unique in a run.
            next_number: (number << 40) | ((id.0 as u64) << 32),
            next_lag_tick: now,
            next_checkpoints: CHECKPOINT_INTERVALS_MS.map(|(_, interval_ms)| now + interval_ms),
            next_retention: now + RETENTION_INTERVAL_MS,
            lag_ms: profile.lag_ms as u64,
            image_lag: profile.image_lag,
            flush_delay: if profile.slow_flushes { (800, 8_000) } else { (50, 600) },
            coordinator_lag: profile.coordinator_lag,
            response_bytes: profile.response_bytes,
            early_refusals: odradek_partition::EarlyRefusals::default(),
            refusals: profile.refusals,
            was_controller: false,
            out: Vec::new(),
        })
    }

    pub(super) fn handle(&mut self, now: u64, input: Input) -> Vec<Output> {
        self.now = now;
        if self.has_ended {
            return Vec::new();
        }
        match input {
            Input::Quorum(input) => self.handle_node_input(NodeInput::Quorum(input)),
            Input::ConnectionLost(broker) => {
                self.handle_node_input(NodeInput::ConnectionLost(broker));
            }
            Input::ProbeFinished(probe, outcome) => {
                self.handle_node_input(NodeInput::ProbeFinished(probe, outcome));
            }
            Input::Requested(from, call, request) => self.handle_request(from, call, request),
            Input::Responded(call, response) => self.handle_response(call, response),
            Input::CallFailed(call) => self.handle_call_failure(call),
            Input::Recover => self.recover(),
            Input::ApplyImage => self.apply_newest_image(),
            Input::FinishJob(key) => {
                self.finish_job(key);
                self.write_queued(key);
            }
            Input::FinishGroupJob => self.finish_group_job(),
            Input::StartFlush(key) => self.start_flush(key),
            Input::FinishFlush(key) => self.finish_flush(key),
            Input::Checkpoint => self.write_requested_checkpoints(),
            Input::OperationExpired(operation) => self.expire_operation(operation),
            Input::EvictFetchSessions => self.evict_fetch_sessions(),
            Input::MarkersExpired(request) => self.expire_markers(request),
            Input::VerificationsExpired(request) => self.expire_verifications(request),
            Input::DeletionWoken(token, outcome) => self.complete_deletion(token, outcome),
            Input::DeletionExpired(key, token) => self.expire_deletion(key, token),
            Input::Stop => self.handle_lifecycle_input(LifecycleInput::Stop),
            Input::HandoverTimedOut => self.end(),
            Input::ClockStepped(offset_ms) => self.clock_offset_ms = offset_ms,
            Input::Tick => {}
        }
        self.run_timers();
        self.send_requests();
        if self.node.is_active_controller() && !self.was_controller {
            self.out.push(Output::Observed(ProcessObservation::BecameController));
        }
        self.was_controller = self.node.is_active_controller();
        std::mem::take(&mut self.out)
    }

    /// When it needs [`Input::Tick`] at the latest.
    pub(super) fn wake_at(&self) -> u64 {
        let fetchers = self.fetchers.values().filter_map(RunningFetcher::wake_at).min();
        let proposals = self.proposals.due_at().map(|due| due.0 as u64);
        let intervals = [self.next_lag_tick, self.next_retention, self.cleaner.due, self.repairs.due];
        [self.node.wake_at(), self.lifecycle.wake_at()]
            .into_iter()
            .chain(intervals)
            .chain(self.next_checkpoints)
            .chain(fetchers)
            .chain(proposals)
            .chain(self.read_barrier.wake_at())
            .chain(self.coordinators_wake_at())
            .chain(self.markers.wake_at())
            .min()
            .unwrap_or(u64::MAX)
    }

    pub(super) fn is_controller(&self) -> bool {
        self.node.is_active_controller()
    }

    pub(super) fn member(&self) -> quorum::MemberStatus {
        self.node.member()
    }

    /// The end of the applied metadata.
    pub(super) fn applied_end(&self) -> Offset {
        self.applied.end_offset()
    }

    /// The log end offset and the high watermark of a replica.
    pub(super) fn ends(&self, key: TopicIdPartition) -> Option<(Offset, Offset)> {
        let partition = &self.replicas.get(&key)?.partition;
        Some((partition.log_end_offset(), partition.high_watermark()))
    }

    pub(super) fn log_start(&self, key: TopicIdPartition) -> Option<Offset> {
        Some(self.replicas.get(&key)?.partition.log_start_offset())
    }

    /// All batches of a replica below its high watermark, as a client can read them.
    pub(super) fn read_log(&self, key: TopicIdPartition) -> Option<Vec<u8>> {
        let view = self.replicas.get(&key)?.partition.replica_view(None).ok()?;
        let (mut offset, mut records) = (view.log_start_offset(), Vec::new());
        while offset < view.high_watermark() {
            let fetched = view.read(offset, READ_BYTES, Isolation::ReadUncommitted, true).ok()?;
            let last = Batches::new(&fetched.records).map_while(Result::ok).last()?;
            offset = last.header.next_offset();
            records.extend_from_slice(&fetched.records);
        }
        Some(records)
    }

    /// The voter sets on its disk.
    pub(super) fn voter_sets(&self) -> &VoterSets {
        self.node.voter_sets()
    }

    pub(super) fn is_serving(&self) -> bool {
        self.is_serving
    }

    fn run_timers(&mut self) {
        if self.node.wake_at() <= self.now {
            self.handle_node_input(NodeInput::Tick);
        }
        if self.lifecycle.wake_at() <= self.now {
            self.handle_lifecycle_input(LifecycleInput::Tick);
        }
        self.tick_coordinators();
        if self.next_lag_tick <= self.now {
            self.next_lag_tick = self.now + self.lag_ms / 2;
            self.tick_replicas();
            self.retry_role_changes();
            self.drop_other_markers();
        }
        for (index, (checkpoint, interval_ms)) in CHECKPOINT_INTERVALS_MS.into_iter().enumerate() {
            if self.next_checkpoints[index] <= self.now {
                self.next_checkpoints[index] = self.now + interval_ms;
                if self.has_recovered {
                    // After a failure, the next interval retries.
                    let _ = self.write_checkpoint(checkpoint);
                }
            }
        }
        let uses_logs = self.next_retention.min(self.cleaner.due).min(self.repairs.due) <= self.now;
        if self.next_retention <= self.now {
            self.next_retention = self.now + RETENTION_INTERVAL_MS;
            self.apply_retention();
        }
        if self.cleaner.due <= self.now {
            self.run_log_cleaner();
        }
        if self.repairs.due <= self.now {
            self.run_repairs();
        }
        if uses_logs {
            self.all_replicas().iter().for_each(|replica| self.check_log(replica.key));
        }
    }

    /// Retries delayed operations and sends requests until nothing more follows.
    fn send_requests(&mut self) {
        loop {
            if let Some(operation) = self.woken.pop_front() {
                self.wake(operation);
                continue;
            }
            let has_sent = self.publish_changes()
                | self.send_fetches()
                | self.propose_isr_changes()
                | self.run_read_barrier()
                | self.send_markers()
                | self.send_verifications();
            if !has_sent && self.woken.is_empty() {
                return;
            }
        }
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn monotonic(&self) -> MonotonicTime {
        MonotonicTime(self.now as i64)
    }

    fn wall_ms(&self) -> Timestamp {
        WALL_MS + self.now as i64 + self.clock_offset_ms
    }

    fn call(&mut self, to: BrokerId, request: Request, purpose: Purpose, deadline_ms: u64) -> CallId {
        let call = self.number();
        self.calls.insert(call, purpose);
        self.out.push(Output::Call { to, call, request, deadline_ms });
        call
    }

    fn respond(&mut self, to: Endpoint, call: CallId, response: Response) {
        self.out.push(Output::Respond(to, call, response));
    }

    fn fail(&mut self, reason: String) {
        if !std::mem::replace(&mut self.has_ended, true) {
            self.out.push(Output::Exit(Exit::Failed(reason)));
        }
    }
}

fn open_folder(disk: &SimulatedDisk, profile: &Profile, boot_id: &str) -> Result<ReplicaFolder, DiskError> {
    let mut folder = ReplicaFolder::open(Arc::new(disk.clone()), DATA.into())?;
    // Fewer files than partitions, so that histories close and open them.
    folder.limit_open_segments(2, usize::MAX);
    if let Some(Planted::Replication(bug)) = profile.planted {
        folder.plant(bug);
    }
    if let Some(Planted::Log(bug)) = profile.planted {
        folder.plant_in_logs(bug);
    }
    folder.set_boot_id(boot_id)?;
    Ok(folder)
}

fn open_metadata_node(
    identity: NodeIdentity,
    profile: &Profile,
    log: MetadataLog,
    seed: u64,
) -> Result<MetadataNode, String> {
    let storage = QuorumLog::new(log).map_err(|error| error.to_string())?;
    let mut node =
        MetadataNode::new(identity, node_settings(profile), storage, seed).map_err(|error| error.to_string())?;
    if let Some(Planted::Quorum(bug)) = profile.planted {
        node.plant(bug);
    }
    Ok(node)
}
