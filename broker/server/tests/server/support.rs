// SPDX-License-Identifier: Apache-2.0
//! Shared parts of the tests of single modules: a disk whose fsyncs can be blocked, a manual clock, a broker without
//! sockets and controller, and requests to it.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]
pub(crate) mod audit;
pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod listeners;
pub(crate) mod replicated_cluster;
pub(crate) mod requests;
pub(crate) mod share_worker;
pub(crate) mod test_brokers;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use bytes::{Buf, Bytes};
use odradek_disk::{Disk, DiskCall, SimulatedDisk};
use odradek_harness::TIMEOUT;
use odradek_metadata::records::{EndpointRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};
use odradek_metadata::{BrokerSettings, Image, Record, apply};
use odradek_model::{Account, BrokerId, ClusterId, MonotonicTime, TopicId, TopicName, TopicOverrides, TopicSettings};
use odradek_net::budget::Budget;
use odradek_net::{ConnectionContext, RequestOutcome, ResponsePart, Service, StartedRequest};
use odradek_objects::MemoryStore;
use odradek_partition::{LeaderInput, Leadership, LocalBroker};
use odradek_peers::{Peers, controller};
use odradek_platform::clock::{Clock, Random};
use odradek_platform::disk_threads::DiskThreads;
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::Health;
use odradek_replication_tasks::folder::{ReplicaFolder, ReplicaSpec};
use odradek_replication_tasks::metrics::TopicMetrics;
use odradek_replication_tasks::replication::Replication;
use odradek_replication_tasks::{Replica, ReplicaContext, ReplicaParts, TopicReplicas};
use odradek_server::broker::{Broker, BrokerParts};
use odradek_server::collector::{Collector, Format};
use odradek_server::dispatch::Dispatcher;
use odradek_server::fetch_limits::FetchLimits;
use odradek_server::metrics::Metrics;
use odradek_tiering_tasks::TieringOptions;
use odradek_wire::private::PeerRequest;
use odradek_wire::{Request, RequestHeader, frame};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Blocks fsyncs while it is closed.
#[derive(Debug)]
pub(crate) struct Gate {
    open: Mutex<bool>,
    changed: Condvar,
}

impl Gate {
    pub(crate) fn set(&self, open: bool) {
        *self.open.lock().unwrap() = open;
        self.changed.notify_all();
    }

    fn pass(&self) {
        let mut open = self.open.lock().unwrap();
        while !*open {
            open = self.changed.wait(open).unwrap();
        }
    }
}

/// A clock that tests advance. Its monotonic time also passes by itself, since tasks sleep by the real clock.
#[derive(Debug)]
pub(crate) struct ManualClock {
    started: Instant,
    advanced_ms: AtomicI64,
    wall_ms: AtomicI64,
    /// Whether the next call panics.
    pub(crate) panics: AtomicBool,
}

impl ManualClock {
    pub(crate) fn new() -> Arc<Self> {
        let (advanced_ms, wall_ms) = (AtomicI64::new(0), AtomicI64::new(1_700_000_000_000));
        Arc::new(Self { started: Instant::now(), advanced_ms, wall_ms, panics: AtomicBool::new(false) })
    }

    pub(crate) fn advance(&self, milliseconds: i64) {
        self.advanced_ms.fetch_add(milliseconds, Ordering::SeqCst);
        self.step_wall_clock(milliseconds);
    }

    /// Sets the time of day forward or back.
    pub(crate) fn step_wall_clock(&self, milliseconds: i64) {
        self.wall_ms.fetch_add(milliseconds, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> i64 {
        self.wall_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> MonotonicTime {
        assert!(!self.panics.swap(false, Ordering::SeqCst), "panic of the test");
        MonotonicTime(self.started.elapsed().as_millis() as i64 + self.advanced_ms.load(Ordering::SeqCst))
    }
}

#[derive(Debug, Default)]
pub(crate) struct SequentialRandom(AtomicU64);

impl SequentialRandom {
    pub(crate) fn starting_at(first: u64) -> Self {
        Self(AtomicU64::new(first))
    }
}

impl Random for SequentialRandom {
    fn bytes(&self) -> [u8; 16] {
        u128::from(self.0.fetch_add(1, Ordering::SeqCst)).to_le_bytes()
    }
}

pub(crate) const WITH_STORE: (&str, &str) = ("remote.log.storage.system.enable", "true");

/// A data folder on a disk whose fsyncs block while the gate is closed.
pub(crate) struct Folder {
    pub(crate) disk: SimulatedDisk,
    pub(crate) gate: Arc<Gate>,
    pub(crate) replicas: Arc<ReplicaFolder>,
    /// The object store of a broker that has [`WITH_STORE`] among its settings.
    pub(crate) store: MemoryStore,
}

impl Folder {
    pub(crate) fn new() -> Self {
        Self::open(SimulatedDisk::new(1))
    }

    /// The folder on this disk. After an earlier use without a clean stop, its logs are recovered.
    pub(crate) fn open(disk: SimulatedDisk) -> Self {
        let gate = Arc::new(Gate { open: Mutex::new(true), changed: Condvar::new() });
        let passed = Arc::clone(&gate);
        disk.before_calls(move |call| {
            if let DiskCall::Sync(_) = call {
                passed.pass();
            }
        });
        let path = PathBuf::from("/data");
        disk.create_dir_all(&path).unwrap();
        let replicas = Arc::new(ReplicaFolder::open(Arc::new(disk.clone()), path).unwrap());
        Self { disk, gate, replicas, store: MemoryStore::new(1) }
    }

    /// A replica that this broker leads. Its log is new unless the disk has it.
    pub(crate) fn replica(&self, topic: &str, settings: &[(&str, &str)]) -> Arc<Replica> {
        let topic = TopicName::new(topic).unwrap();
        let overrides: TopicOverrides = settings.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        let settings = TopicSettings::resolve(&overrides, &BrokerSettings::default().topic_defaults).unwrap();
        let topic_id = TopicId(TOPIC_ID);
        let is_new = !self.disk.exists(&self.replicas.path().join(format!("{topic}-0"))).unwrap();
        let wanted = replica_spec(&topic, &settings, is_new);
        let health = Health::default();
        let mut partition = self.replicas.open_partition(&wanted, 0, &mut health.recovery(0)).unwrap().partition;
        let this = vec![BrokerId(0)];
        let leadership = Leadership {
            leader_epoch: 3,
            partition_epoch: 0,
            unclean_epoch: 0,
            input: LeaderInput::Producers,
            ended_epoch: None,
            replicas: this.clone(),
            in_sync: this,
            hand_over: None,
        };
        partition.become_leader(leadership, MonotonicTime(0)).unwrap();
        let metrics = TopicMetrics::default();
        let parts = ReplicaParts { topic, topic_id, index: 0, settings: Arc::new(settings), metrics, partition };
        let context = ReplicaContext {
            verifications: tokio::sync::mpsc::unbounded_channel().0,
            disk_threads: Arc::new(DiskThreads::new(&Handle::current())),
            failure: Arc::new(FatalFailure::default()),
            replicator: Arc::new(Replication::default()),
            clock: ManualClock::new(),
            metrics: Arc::default(),
            active_replicas: Arc::default(),
            decompressed_bytes_max: 16 << 20,
        };
        Replica::new(parts, Arc::new(context))
    }

    /// A broker without topics and controller.
    pub(crate) fn broker(&self, clock: Arc<ManualClock>) -> Arc<Broker> {
        self.member(0, clock, &[])
    }

    /// As [`Self::broker`], with an id and settings.
    pub(crate) fn member(&self, id: i32, clock: Arc<ManualClock>, settings: &[(&str, &str)]) -> Arc<Broker> {
        Broker::new(self.parts(id, clock, settings))
    }

    /// The parts of [`Self::member`], for tests that replace some of them.
    pub(crate) fn parts(&self, id: i32, clock: Arc<ManualClock>, settings: &[(&str, &str)]) -> BrokerParts {
        let tiering = settings.contains(&WITH_STORE).then(|| TieringOptions {
            store: Arc::new(self.store.clone()),
            url: None,
            memory_bytes: 16 << 20,
            probes_when_unused: false,
            runtime: Handle::current(),
            cluster_name: None,
            restore: None,
        });
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let settings = BrokerSettings::parse(settings.collect()).unwrap();
        BrokerParts { settings, tiering, ..broker_parts(id, clock, Arc::clone(&self.replicas), &Handle::current()) }
    }
}

/// The parts of a broker with default settings, and without a controller, other brokers or an object store.
pub(crate) fn broker_parts(
    id: i32,
    clock: Arc<dyn Clock>,
    folder: Arc<ReplicaFolder>,
    runtime: &Handle,
) -> BrokerParts {
    let (id, cluster_id) = (BrokerId(id), ClusterId::new("test").unwrap());
    BrokerParts {
        id,
        peers: Peers::without_others(cluster_id.clone(), id, Arc::new(SequentialRandom::default()), runtime.clone()),
        cluster_id,
        settings: BrokerSettings::default(),
        listeners: Vec::new(),
        clock,
        random: Arc::new(SequentialRandom::default()),
        metrics: Arc::new(Metrics::new([])),
        controller: controller::channel().0,
        reads: Budget::new(64 << 20),
        fetch_limits: FetchLimits::new(64 << 20, 128),
        coordinator_memory: usize::MAX,
        fetcher_budget: 1,
        tiers_new_topics: false,
        audit: None,
        folder,
        runtime: runtime.clone(),
        health: Arc::default(),
        failure: Arc::default(),
        loggers: Arc::default(),
        tiering: None,
        mirrors: None,
    }
}

/// Partition 0 of the topic [`TOPIC_ID`] on broker 0.
pub(crate) fn replica_spec<'a>(topic: &'a TopicName, settings: &'a TopicSettings, is_new: bool) -> ReplicaSpec<'a> {
    let (topic_id, local) = (TopicId(TOPIC_ID), LocalBroker::alone(BrokerId(0)));
    ReplicaSpec {
        topic,
        topic_id,
        index: 0,
        account: Account::COMMON,
        settings,
        local,
        bucket_state: None,
        producer_id_expiration_ms: 86_400_000,
        is_new,
        is_lost: false,
        leader_epoch: i32::MAX,
        is_sole: false,
    }
}

/// Adds a topic with these partitions to a broker; `None` is an offline replica.
pub(crate) fn add_topic(broker: &Broker, name: &str, partitions: Vec<Option<Arc<Replica>>>) {
    let indexes = (0..).zip(&partitions);
    let offline = indexes.filter(|(_, replica)| replica.is_none()).map(|(index, _)| index).collect();
    let (name, id) = (TopicName::new(name).unwrap(), TopicId(TOPIC_ID));
    broker.replicas.insert(Arc::new(TopicReplicas { name, id, partitions, offline }));
}

/// A collector of the broker's series, without periodic measurements.
pub(crate) fn collector(broker: &Arc<Broker>) -> Collector {
    Collector::new(broker.metric_sources(), Budget::new(8 << 20), &Handle::current(), "test")
}

/// The series of a broker.
pub(crate) fn scrape(broker: &Arc<Broker>) -> String {
    collector(broker).scrape(Format::Prometheus)
}

/// The topic id of the topic that tests use.
pub(crate) const TOPIC_ID: uuid::Uuid = uuid::Uuid::from_u128(7);

/// Publishes metadata with this broker at `host:9092` on the listener `test`, and a topic whose partitions are led by
/// it, or by no broker, in leader epoch 3.
pub(crate) fn publish(broker: &Broker, name: &str, led: &[bool]) {
    let id = Bytes::copy_from_slice(TOPIC_ID.as_bytes());
    let endpoint = EndpointRecord { listener: "test".into(), host: "host".into(), port: 9092, security_protocol: 0 };
    let mut records: Vec<Record> = vec![
        RegisterBrokerRecord {
            broker_id: 0,
            broker_epoch: 1,
            incarnation: Bytes::from_static(&[1; 16]),
            directory_id: Bytes::from_static(&[2; 16]),
            endpoints: vec![endpoint],
            ..RegisterBrokerRecord::default()
        }
        .into(),
        TopicRecord { id: id.clone(), name: name.to_owned(), ..TopicRecord::default() }.into(),
    ];
    for (partition, led) in led.iter().enumerate() {
        let partition = PartitionRecord {
            topic_id: id.clone(),
            partition: partition as i32,
            replicas: vec![0],
            isr: vec![0],
            leader: if *led { 0 } else { -1 },
            leader_epoch: 3,
            ..PartitionRecord::default()
        };
        records.push(partition.into());
    }
    let empty = Image::empty();
    let epoch = empty.epoch();
    let image = records.iter().fold(empty, |image, record| apply(&image, epoch, record).unwrap());
    broker.publish(Arc::new(image));
}

/// A new connection from this address to the listener `test`.
pub(crate) fn connection_from(address: &str) -> ConnectionContext {
    ConnectionContext::new("test".into(), address.parse().unwrap(), CancellationToken::new())
}

/// Starts a request, as a connection does.
pub(crate) fn start<R: Request>(broker: &Arc<Broker>, request: &R, version: i16) -> StartedRequest {
    start_from(broker, request, version, &connection_from("127.0.0.1:1"))
}

/// As [`start`], on the given connection.
pub(crate) fn start_from<R: Request>(
    broker: &Arc<Broker>,
    request: &R,
    version: i16,
    peer: &ConnectionContext,
) -> StartedRequest {
    let header = RequestHeader { key: R::KEY, version, correlation_id: 1, client_id: None, via: None };
    let mut bytes = Bytes::from(frame::encode_request(&header, request).unwrap().concat());
    bytes.advance(frame::SIZE_LENGTH);
    Dispatcher::new(Arc::clone(broker)).start(bytes, peer)
}

/// As [`start_from`], for private requests.
pub(crate) fn start_private<R: PeerRequest>(
    broker: &Arc<Broker>,
    request: &R,
    peer: &ConnectionContext,
) -> StartedRequest {
    let mut bytes = Bytes::from(request.encode_frame(0, 1, &"".into()).unwrap().concat());
    bytes.advance(frame::SIZE_LENGTH);
    Dispatcher::new(Arc::clone(broker)).start(bytes, peer)
}

pub(crate) fn decode_private<R: PeerRequest>(finished: RequestOutcome) -> R::Response {
    let RequestOutcome::Reply(reply) = finished else { panic!("no reply but {finished:?}") };
    let mut bytes = bytes_of(reply.parts);
    bytes.advance(frame::SIZE_LENGTH);
    R::decode_frame(bytes, 0).unwrap().1
}

/// The response to a request that waits for nothing but a thread.
pub(crate) fn answer<R: Request>(broker: &Arc<Broker>, request: &R, version: i16) -> R::Response {
    let finished = match start(broker, request, version) {
        StartedRequest::Complete(finished) => finished,
        StartedRequest::Starting(starting) => {
            // The test may run on a thread that must not block.
            let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let started = std::thread::scope(|scope| scope.spawn(|| runtime().block_on(starting)).join().unwrap());
            let StartedRequest::Complete(finished) = started else { panic!("the answer is not there at once") };
            finished
        }
        StartedRequest::Pending(_) => panic!("the answer is not there at once"),
    };
    decode::<R>(finished, version)
}

/// The response to a request, at once or later.
pub(crate) async fn later<R: Request>(broker: &Arc<Broker>, request: &R, version: i16) -> R::Response {
    let started = start(broker, request, version);
    let finished = timeout(TIMEOUT, started.outcome()).await.expect("an answer");
    decode::<R>(finished, version)
}

pub(crate) fn decode<R: Request>(finished: RequestOutcome, version: i16) -> R::Response {
    let RequestOutcome::Reply(reply) = finished else { panic!("no reply but {finished:?}") };
    let mut bytes = bytes_of(reply.parts);
    bytes.advance(frame::SIZE_LENGTH);
    frame::decode_response::<R::Response>(bytes, R::KEY, version).unwrap().1
}

/// The bytes of a response, with those in files.
pub(crate) fn bytes_of(parts: Vec<ResponsePart>) -> Bytes {
    let bytes = parts.into_iter().map(|part| match part {
        ResponsePart::Bytes(bytes) => bytes,
        ResponsePart::File(mut region) => region.read(region.len()).unwrap().into(),
    });
    bytes.flatten().collect()
}
