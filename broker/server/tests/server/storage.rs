// SPDX-License-Identifier: Apache-2.0
//! Replicas on a simulated disk: recovery after a kill, failed fsyncs that stop the broker, and clean stops.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]
mod checkpoints;
mod damage;
mod full_volume;
mod many_partitions;
mod stalls;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use odradek_disk::{Disk, DiskCall, DiskError, DiskOperation, Fault, Outage, Resource, Shortage, SimulatedDisk};
use odradek_groups::{GroupRequest, GroupResponse, Heartbeat, OffsetFetch, PartitionCommit, TopicCommit, TopicFetch};
use odradek_harness::{TIMEOUT, wait_until};
use odradek_log::{
    HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, LogAppendInfo, RECOVERY_POINT_CHECKPOINT, read_offset_checkpoint,
    write_offset_checkpoint,
};
use odradek_metadata::records::{PartitionRecord, RemoveTopicRecord, TopicRecord, TopicSettingRecord};
use odradek_metadata::{Image, Record, apply};
use odradek_model::{Offset, TopicId, TopicIdPartition, TopicName, TopicPartition};
use odradek_net::budget::Budget;
use odradek_partition::{Acks, ProduceOutcome};
use odradek_platform::clock::Clock;
use odradek_platform::disk_threads::THREADS;
use odradek_platform::failure::FatalFailure;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_replication_tasks::folder::{FolderReplicas, ReplicaFolder, ReplicaOffsets};
use odradek_replication_tasks::{AppendFailure, Replica};
use odradek_server::broker::{Broker, BrokerParts};
use odradek_server::fetch_limits::FetchLimits;
use odradek_wire::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use tokio::runtime::{Builder, Runtime};

use crate::ignored_case::IgnoredCase;
use crate::support::requests::coordinator_commit;
use crate::support::{broker_parts, later};

const DATA: &str = "/data";
const CLEAN_SHUTDOWN_FILE: &str = "/data/.kafka_cleanshutdown";
/// How long a test watches for something that must not happen.
const SHORT_WAIT: Duration = Duration::from_millis(100);

// === the disk ===

/// Blocks the next fsync of a log, or all appends to topics whose name contains `slow`.
#[derive(Debug, Default)]
struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
    /// The number of blocked appends, if appends are to block.
    appends: Mutex<Option<usize>>,
    appends_changed: Condvar,
}

#[derive(Debug, Default, PartialEq, Eq, Clone, Copy)]
enum GateState {
    #[default]
    Open,
    /// The next fsync will block.
    Armed,
    /// One fsync is blocked; later ones are not.
    Blocking,
}

impl Gate {
    fn set(&self, state: GateState) {
        *self.state.lock().unwrap() = state;
        self.changed.notify_all();
    }

    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        if *state == GateState::Armed {
            *state = GateState::Blocking;
            self.changed.notify_all();
            drop(self.changed.wait_while(state, |state| *state == GateState::Blocking).unwrap());
        }
    }

    fn pass_append(&self) {
        let mut appends = self.appends.lock().unwrap();
        if let Some(blocked) = &mut *appends {
            *blocked += 1;
            self.appends_changed.notify_all();
            drop(self.appends_changed.wait_while(appends, |appends| appends.is_some()).unwrap());
        }
    }

    fn block_appends(&self, block: bool) {
        *self.appends.lock().unwrap() = block.then_some(0);
        self.appends_changed.notify_all();
    }

    fn wait_for_blocked_appends(&self, count: usize) {
        let appends = self.appends.lock().unwrap();
        let is_missing = |appends: &mut Option<usize>| *appends != Some(count);
        let blocked = self.appends_changed.wait_timeout_while(appends, TIMEOUT, is_missing).unwrap();
        assert!(!blocked.1.timed_out(), "{count} appends start");
    }

    fn wait_until_blocking(&self) {
        let state = self.state.lock().unwrap();
        let held = self.changed.wait_timeout_while(state, TIMEOUT, |state| *state != GateState::Blocking).unwrap();
        assert!(!held.1.timed_out(), "an fsync starts");
    }
}

// === the broker ===

#[derive(Debug)]
struct FixedClock;

impl Clock for FixedClock {
    fn now_ms(&self) -> i64 {
        1_700_000_000_000
    }
}

struct Rig {
    disk: SimulatedDisk,
    ignores_case: bool,
    clock: Arc<dyn Clock>,
    gate: Arc<Gate>,
    runtime: Runtime,
}

struct Started {
    broker: Arc<Broker>,
    failure: Arc<FatalFailure>,
}

impl Rig {
    fn new() -> Self {
        Self::on(Runtime::new().unwrap())
    }

    fn on(runtime: Runtime) -> Self {
        let (disk, gate) = (SimulatedDisk::new(1), Arc::<Gate>::default());
        let passed = Arc::clone(&gate);
        disk.before_calls(move |call| match call {
            DiskCall::Sync(path) if path.extension().is_some_and(|extension| extension == "log") => passed.pass(),
            DiskCall::Write(path) if path.to_string_lossy().contains("slow") => passed.pass_append(),
            _ => {}
        });
        disk.create_dir_all(Path::new(DATA)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        Self { disk, ignores_case: false, clock: Arc::new(FixedClock), gate, runtime }
    }

    /// Starts a broker on the present content of the disk.
    fn start(&self, image: &Image) -> Started {
        self.try_start(image).unwrap().0
    }

    /// Starts a broker without topics, which then learns of those in `image` and creates their logs.
    fn start_and_create(&self, image: &Image) -> Started {
        let started = self.start(&Image::empty());
        started.broker.publish(Arc::new(image.clone()));
        started
    }

    /// Also returns the replicas whose logs are damaged.
    fn try_start(&self, image: &Image) -> Result<(Started, Vec<TopicIdPartition>), DiskError> {
        self.try_start_on("boot", image)
    }

    fn try_start_on(&self, boot_id: &str, image: &Image) -> Result<(Started, Vec<TopicIdPartition>), DiskError> {
        let disk = self.disk.clone();
        let disk: Arc<dyn Disk> = if self.ignores_case { Arc::new(IgnoredCase(disk)) } else { Arc::new(disk) };
        let mut folder = ReplicaFolder::open(disk, PathBuf::from(DATA))?;
        folder.set_boot_id(boot_id)?;
        let failure = Arc::new(FatalFailure::default());
        let broker = Broker::new(BrokerParts {
            reads: Budget::new(1 << 20),
            fetch_limits: FetchLimits::new(1 << 20, 128),
            failure: Arc::clone(&failure),
            ..broker_parts(1, Arc::clone(&self.clock), Arc::new(folder), self.runtime.handle())
        });
        let damaged = broker.recover(Arc::new(image.clone()))?;
        Ok((Started { broker, failure }, damaged))
    }

    fn kill(&self) {
        self.disk.restart(Outage::ProcessDeath);
    }

    fn fail(&self, operation: DiskOperation, path_suffix: &str) {
        self.disk.inject(Fault { operation, path_suffix: path_suffix.to_owned(), after: 0, times: 1 });
    }

    fn checkpoint(&self, name: &str) -> BTreeMap<TopicPartition, Offset> {
        let (offsets, damaged) = read_offset_checkpoint(&self.disk, &Path::new(DATA).join(name)).unwrap();
        assert!(!damaged);
        offsets
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        // A failed test must not leave a blocked thread behind, since the runtime waits for it.
        self.gate.set(GateState::Open);
        self.gate.block_appends(false);
    }
}

impl Started {
    fn replica(&self, topic: &str) -> Arc<Replica> {
        Arc::clone(self.broker.replicas.topic(topic).unwrap().partition(0).unwrap())
    }
}

fn changed(image: &Image, records: impl IntoIterator<Item = Record>) -> Image {
    records.into_iter().fold(image.clone(), |image, record| apply(&image, 1, &record).unwrap())
}

/// The image with one more topic of one partition.
fn with_topic(image: &Image, id: u8, name: &str, flush_messages: Option<&str>) -> Image {
    let topic_id = bytes::Bytes::from(vec![id; 16]);
    let mut records: Vec<Record> =
        vec![TopicRecord { id: topic_id.clone(), name: name.to_owned(), ..TopicRecord::default() }.into()];
    if let Some(count) = flush_messages {
        let (name, value) = ("flush.messages".to_owned(), Some(count.to_owned()));
        records.push(TopicSettingRecord { topic_id: topic_id.clone(), name, value }.into());
    }
    let partition = PartitionRecord {
        topic_id,
        partition: 0,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        ..PartitionRecord::default()
    };
    records.push(partition.into());
    changed(image, records)
}

fn without_topic(image: &Image, id: u8) -> Image {
    changed(image, [RemoveTopicRecord { id: bytes::Bytes::from(vec![id; 16]) }.into()])
}

/// A batch of an idempotent producer.
fn append(replica: &Arc<Replica>, sequence: i32) -> LogAppendInfo {
    try_append(replica, sequence).unwrap()
}

fn try_append(replica: &Arc<Replica>, sequence: i32) -> Result<LogAppendInfo, AppendFailure> {
    let options = BatchOptions::idempotent(7, 0, sequence);
    let mut batch = BatchBuilder::new(options);
    batch.append(FixedClock.now_ms(), None, Some(b"value"), &[]);
    let mut pending = replica.append(batch.build_validated(), Acks::Leader, FixedClock.now_ms())?;
    let mut result = None;
    wait_until("the batch is written", || {
        result = pending.try_result();
        result.is_some()
    });
    result.unwrap()
}

/// The checkpointed offsets of a log that has its first record.
fn offsets(high_watermark: Offset, recovery_point: Offset) -> ReplicaOffsets {
    ReplicaOffsets { high_watermark, recovery_point, log_start: 0, first_dirty: 0 }
}

fn at(topic: &str) -> TopicPartition {
    TopicPartition { topic: TopicName::new(topic).unwrap(), partition: 0 }
}

/// Whether the thread ends within a short time.
fn ends_soon<T>(thread: &std::thread::JoinHandle<T>) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < SHORT_WAIT && !thread.is_finished() {
        std::thread::yield_now();
    }
    thread.is_finished()
}

// === after a kill ===

#[test]
fn with_flush_messages_1_surviving_records_are_committed_at_the_start() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", Some("1"));
    let first = rig.start_and_create(&image);
    for sequence in 0..3 {
        append(&first.replica("orders"), sequence);
    }
    rig.kill();
    let second = rig.start(&image);
    let replica = second.replica("orders");
    assert_eq!(replica.view(None).unwrap().high_watermark(), 3);
    // A producer without a response retries: the batch is in the log, and committed.
    let again = append(&replica, 2);
    assert!(again.duplicate);
    assert!(matches!(replica.wait_committed(again.next_offset()), Ok(Ok(ProduceOutcome::Committed))));
    assert_eq!(replica.checkpointed_offsets(), offsets(3, 3), "it is fsynced now");
}

#[test]
fn with_flush_messages_1_surviving_offset_commits_are_loaded() {
    let rig = Rig::new();
    let image = with_topic(&with_topic(&Image::empty(), 1, "__consumer_offsets", Some("1")), 2, "orders", None);
    let ask = |started: &Started, request| {
        rig.runtime.block_on(started.broker.groups.coordinators.start("group", request).wait()).unwrap()
    };
    let first = rig.start_and_create(&image);
    let partitions = vec![PartitionCommit { partition: 0, offset: 42, leader_epoch: 0, metadata: None }];
    let commit =
        coordinator_commit("group", TopicCommit { topic: "orders".into(), topic_id: TopicId::ZERO, partitions });
    assert!(matches!(ask(&first, GroupRequest::Commit(commit)), GroupResponse::Commit(_)));
    rig.kill();
    let second = rig.start(&image);
    let topics = vec![TopicFetch { topic: "orders".into(), topic_id: TopicId::ZERO, partitions: vec![0] }];
    let fetch = OffsetFetch { group_id: "group".into(), member: None, topics: Some(topics), require_stable: false };
    let GroupResponse::Fetch(fetched) = ask(&second, GroupRequest::Fetch(fetch)) else {
        panic!("a fetch is answered as one")
    };
    assert_eq!(fetched.topics[0].partitions[0].offset, 42);
}

#[test]
fn a_failed_fsync_at_the_start_stops_the_broker() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", Some("1"));
    let first = rig.start_and_create(&image);
    append(&first.replica("orders"), 0);
    wait_until("the first process has no fsync in progress", || {
        first.replica("orders").checkpointed_offsets().recovery_point == 1
    });
    rig.kill();
    rig.fail(DiskOperation::Sync, "orders-0/00000000000000000000.log");
    let second = rig.start(&image);
    assert!(second.failure.reason().is_some());
    assert!(second.replica("orders").view(None).is_err(), "records that may be lost are not served");
}

// === deletion ===

#[test]
fn deleting_a_topic_waits_for_its_fsync_and_ignores_a_failure() {
    for fails in [false, true] {
        let rig = Rig::new();
        let image = with_topic(&Image::empty(), 1, "orders", Some("1"));
        let started = rig.start_and_create(&image);
        rig.gate.set(GateState::Armed);
        let replica = started.replica("orders");
        append(&replica, 0);
        rig.gate.wait_until_blocking();
        let broker = Arc::clone(&started.broker);
        let after = Arc::new(without_topic(&image, 1));
        let deleting = std::thread::spawn(move || broker.publish(after));
        wait_until("the replica closes", || replica.view(None).is_err());
        assert!(!ends_soon(&deleting), "the fsync still needs the folder");
        assert!(rig.disk.exists(Path::new("/data/orders-0")).unwrap());
        if fails {
            rig.fail(DiskOperation::Sync, ".log");
        }
        rig.gate.set(GateState::Open);
        deleting.join().unwrap();
        assert!(!rig.disk.exists(Path::new("/data/orders-0")).unwrap());
        assert_eq!(started.failure.reason(), None, "fails: {fails}");
        // A failed fsync of another partition stops the broker.
        started.broker.publish(Arc::new(with_topic(&Image::empty(), 2, "payments", Some("1"))));
        rig.fail(DiskOperation::Sync, "payments-0/00000000000000000000.log");
        append(&started.replica("payments"), 0);
        wait_until("the broker stops", || started.failure.reason().is_some());
    }
}

#[test]
fn a_topic_can_be_recreated_if_its_old_folder_was_not_renamed() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let started = rig.start_and_create(&image);
    append(&started.replica("orders"), 0);
    rig.fail(DiskOperation::Rename, "/data/orders-0");
    let without = without_topic(&image, 1);
    started.broker.publish(Arc::new(without.clone()));
    assert!(rig.disk.exists(Path::new("/data/orders-0")).unwrap());
    started.broker.publish(Arc::new(with_topic(&without, 2, "orders", None)));
    assert_eq!(append(&started.replica("orders"), 0).base_offset, 0);
    assert_eq!(started.failure.reason(), None);
}

#[test]
fn a_topic_can_be_deleted_on_a_full_disk() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let started = rig.start_and_create(&image);
    append(&started.replica("orders"), 0);
    // A new topic that is not in the checkpoints does not cause a write of them.
    assert!(!rig.disk.exists(Path::new("/data/recovery-point-offset-checkpoint")).unwrap());
    started.broker.replicas.folder.checkpoint_logs(&*started.broker.replicas).unwrap();
    rig.disk.set_capacity(Some(0));
    let without = without_topic(&image, 1);
    started.broker.publish(Arc::new(without.clone()));
    assert!(!rig.disk.exists(Path::new("/data/orders-0")).unwrap());
    assert_eq!(started.failure.reason(), None);
    // The new topic must not inherit the checkpoints of the old one.
    started.broker.publish(Arc::new(with_topic(&without, 2, "orders", None)));
    assert!(started.failure.reason().is_some());
}

// === appends ===

#[test]
fn an_append_that_cannot_be_undone_stops_the_broker() {
    let rig = Rig::new();
    let started = rig.start_and_create(&with_topic(&Image::empty(), 1, "orders", None));
    let replica = started.replica("orders");
    append(&replica, 0);
    rig.fail(DiskOperation::Write, ".log");
    assert!(try_append(&replica, 1).is_err());
    assert_eq!(started.failure.reason(), None, "it was undone");
    append(&replica, 1);
    rig.fail(DiskOperation::Write, ".log");
    rig.fail(DiskOperation::Truncate, ".log");
    assert!(try_append(&replica, 2).is_err());
    assert!(started.failure.reason().is_some());
}

#[test]
fn stalled_appends_hold_up_no_other_partition() {
    let rig = Rig::on(Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap());
    let started = rig.start(&Image::empty());
    let topics = ["slow-a", "slow-b", "fast", "__consumer_offsets"];
    let image = topics.iter().zip(1..).fold(Image::empty(), |image, (name, id)| with_topic(&image, id, name, None));
    started.broker.publish(Arc::new(image));
    let batch = || {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(FixedClock.now_ms(), None, Some(b"value"), &[]);
        batch.build_validated()
    };
    let slow = ["slow-a", "slow-b"].map(|topic| started.replica(topic));
    // A first append is never written in place.
    for replica in &slow {
        append(replica, 0);
    }
    rig.gate.block_appends(true);
    let append = |replica: &Arc<Replica>| {
        let (replica, batch) = (Arc::clone(replica), batch());
        rig.runtime.spawn(async move { replica.append(batch, Acks::All, 0).unwrap().result().await })
    };
    let mut stalled: Vec<_> = slow.iter().map(append).collect();
    rig.gate.wait_for_blocked_appends(2);
    // Further batches wait without a thread. The partitions are still described and read.
    stalled.extend(slow.iter().flat_map(|replica| [append(replica), append(replica)]));

    let (fast, coordinators) = (started.replica("fast"), Arc::clone(&started.broker.groups.coordinators));
    let (done, served) = std::sync::mpsc::channel();
    let all = started.broker.replicas.all();
    let batches: Vec<_> = (0..100).map(|_| batch()).collect();
    rig.runtime.spawn(async move {
        for batch in batches {
            fast.append(batch, Acks::All, 0).unwrap().result().await.unwrap();
            let beat =
                Heartbeat { group_id: "g".into(), generation_id: 1, member_id: "m".into(), group_instance_id: None };
            assert!(coordinators.start("g", GroupRequest::Heartbeat(beat)).wait().await.is_ok());
            assert!(all.iter().all(|replica| replica.is_leader() && replica.view(None).is_ok()));
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        done.send(()).unwrap();
    });
    served.recv_timeout(TIMEOUT).expect("one of the two threads still serves");
    assert!(slow.iter().all(|replica| replica.log_end() == 1), "nothing that is not written is visible");
    rig.gate.block_appends(false);
    let offsets = stalled.into_iter().map(|append| rig.runtime.block_on(append).unwrap().unwrap().base_offset);
    let mut offsets: Vec<_> = offsets.collect();
    offsets.sort_unstable();
    assert_eq!(offsets, [1, 1, 2, 2, 3, 3]);
}

#[test]
fn a_batch_is_not_acknowledged_if_its_replica_closes_during_the_write() {
    let rig = Rig::new();
    let started = rig.start_and_create(&with_topic(&Image::empty(), 1, "slow", None));
    let replica = started.replica("slow");
    append(&replica, 0);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(FixedClock.now_ms(), None, Some(b"value"), &[]);
    rig.gate.block_appends(true);
    let writer = Arc::clone(&replica);
    let writing = std::thread::spawn(move || writer.append(batch.build_validated(), Acks::All, 0).unwrap());
    rig.gate.wait_for_blocked_appends(1);
    replica.close();
    rig.gate.block_appends(false);
    let result = writing.join().unwrap().try_result();
    assert!(matches!(result, Some(Err(AppendFailure::NotCommitted(ProduceOutcome::NotLeader)))), "{result:?}");
}

#[test]
fn at_most_one_fsync_waits_for_a_thread() {
    let rig = Rig::new();
    let started = rig.start_and_create(&with_topic(&Image::empty(), 1, "orders", Some("1")));
    let busy = Arc::new(Mutex::new(()));
    let release = busy.lock().unwrap();
    for _ in 0..THREADS {
        let busy = Arc::clone(&busy);
        started.broker.replicas.disk_threads.fsync(move || drop(busy.lock()));
    }
    let replica = started.replica("orders");
    for sequence in 0..50 {
        append(&replica, sequence);
    }
    assert!(Arc::strong_count(&replica) < 5, "{} hold the replica", Arc::strong_count(&replica));
    drop(release);
    wait_until("one fsync covers all appends", || replica.view(None).unwrap().high_watermark() == 50);
}

// === a clean stop ===

#[test]
fn a_clean_stop_waits_for_an_fsync_and_fails_with_it() {
    for fails in [false, true] {
        let rig = Rig::new();
        let started = rig.start_and_create(&with_topic(&Image::empty(), 1, "orders", Some("1")));
        rig.gate.set(GateState::Armed);
        append(&started.replica("orders"), 0);
        rig.gate.wait_until_blocking();
        let broker = Arc::clone(&started.broker);
        let closing = std::thread::spawn(move || broker.replica_manager.close());
        assert!(!ends_soon(&closing), "an fsync is in progress, and may fail");
        assert!(!rig.disk.exists(Path::new(CLEAN_SHUTDOWN_FILE)).unwrap());
        if fails {
            rig.fail(DiskOperation::Sync, ".log");
        }
        rig.gate.set(GateState::Open);
        closing.join().unwrap();
        assert_eq!(rig.disk.exists(Path::new(CLEAN_SHUTDOWN_FILE)).unwrap(), !fails);
    }
}
