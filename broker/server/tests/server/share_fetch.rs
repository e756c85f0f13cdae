// SPDX-License-Identifier: Apache-2.0
//! ShareFetch and ShareAcknowledge with real logs and a real share coordinator. `broker/share` tests the rules.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;
use std::time::Duration;

use odradek_harness::wait_until_async;
use odradek_metadata::BrokerState;
use odradek_metadata::records::GroupSettingRecord;
use odradek_model::{SHARE_STATE_TOPIC, TopicId, TopicIdPartition};
use odradek_net::{CloseReason, Service as _};
use odradek_records::{BatchBuilder, BatchOptions, Batches, Compression};
use odradek_security::acl::{self, ResourceType};
use odradek_server::broker::Broker;
use odradek_server::dispatch::Dispatcher;
use odradek_server::queues::client::{delete, execute, initialize, read};
use odradek_share_state::{EpochOffset, LogEpochs, Operation, ShareKey, StartAt};
use odradek_wire::messages::AcknowledgeType::{Accept, Release, Renew};
use odradek_wire::messages::{
    CreateAclsRequest, DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, EndTxnRequest,
    ShareFetchRequest, ShareFetchResponse,
};
use odradek_wire::{ErrorCode, Records};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use uuid::Uuid;

use crate::authorization::{SETTINGS, client};
use crate::client_quotas::{self, Served};
use crate::group_settings::set;
use crate::settings::alter_one;
use crate::support::cluster::Cluster;
use crate::support::later;
use crate::support::replicated_cluster::{self, KEY, answered, code, produce};
use crate::support::requests::allow;
use crate::support::share_worker::{Acquired, LONG_WAIT_MS, Worker, acknowledgement, acquired, fetch_error};
use crate::transactions::{transactional_produce, with_producer};

/// The group `g` at the start of the topic `t`, on one broker.
pub(crate) struct Queue {
    pub(crate) served: Served,
    pub(crate) broker: Arc<Broker>,
    pub(crate) key: ShareKey,
}

impl Queue {
    pub(crate) async fn new(settings: &[(&str, &str)]) -> Self {
        let settings = [settings, &[("share.coordinator.state.topic.num.partitions", "1")]].concat();
        let served = Served::of(Cluster::with_settings(1, &settings)).await;
        let broker = Arc::clone(&served.cluster.broker);
        broker.queues.spawn_tasks(&Handle::current(), &served.tasks, &served.stopping);
        let partition = TopicIdPartition { topic: broker.image().topic("t").unwrap().id, partition: 0 };
        let key = ShareKey { group: "g".into(), partition };
        initialize(&broker.queues, key.clone(), 1, StartAt::Earliest).await.unwrap();
        Self { served, broker, key }
    }

    pub(crate) fn worker(&self, member: &str) -> Worker {
        Worker::new(&self.broker, &self.key, member)
    }

    pub(crate) async fn set(&self, name: &str, value: &str) {
        assert_eq!(alter_one(&self.served.cluster, set("g", name, value)).await.0, 0);
    }

    /// Appends one batch of small jobs.
    pub(crate) async fn add(&self, jobs: usize) {
        self.add_batch(b"job", &vec![0; jobs], Compression::None).await;
    }

    pub(crate) async fn add_batch(&self, value: &[u8], delays_ms: &[i64], compression: Compression) {
        let mut batch = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        for delay_ms in delays_ms {
            batch.append(self.broker.platform.clock.now_ms() + delay_ms, None, Some(value), &[]);
        }
        let mut request = produce("", -1);
        request.topic_data[0].topic_id = self.key.partition.topic.0;
        request.topic_data[0].partition_data[0].records = Some(batch.build());
        assert_eq!(code(&later(&self.broker, &request, 13).await), 0);
    }

    async fn start_offset(&self) -> i64 {
        read(&self.broker.queues, self.key.clone()).await.unwrap().start_offset
    }

    /// Starts a fetch that finds nothing at first.
    async fn waiting(&self, worker: &mut Worker) -> JoinHandle<Vec<Acquired>> {
        let (request, waiting) = (worker.request(LONG_WAIT_MS), &self.broker.metrics.waiting_fetches);
        let before = waiting.get();
        let started = worker.start(&request);
        let fetch = tokio::spawn(async { acquired(&answered::<ShareFetchRequest>(started).await) });
        wait_until_async("the fetch waits", || waiting.get() > before).await;
        fetch
    }
}

fn base_offsets(response: &ShareFetchResponse) -> Vec<i64> {
    let Some(Records::Bytes(bytes)) = &response.responses[0].partitions[0].records else { panic!("no records") };
    Batches::new(bytes).map(|batch| batch.unwrap().header.base_offset).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_id_that_no_share_group_can_have_is_rejected() {
    let mut queue = Queue::new(&[]).await;
    queue.key.group = "g".repeat(513).into();
    assert_eq!(fetch_error(&queue.worker("a").fetch(0).await), ErrorCode::InvalidRequest);
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledgements_are_stored_before_the_response_and_releases_wake_other_workers() {
    let queue = Queue::new(&[]).await;
    let (mut a, mut b) = (queue.worker("a"), queue.worker("b"));
    let fetch = queue.waiting(&mut a).await;
    queue.add(3).await;
    assert_eq!(fetch.await.unwrap(), [(0, 2, 1)]);
    let fetch = queue.waiting(&mut b).await;
    assert_eq!(a.acknowledge(0, 0, Accept).await, ErrorCode::None);
    assert_eq!(queue.start_offset().await, 1);
    assert_eq!(a.acknowledge(2, 2, Release).await, ErrorCode::None);
    assert_eq!(fetch.await.unwrap(), [(2, 2, 2)]);
    assert_eq!(a.acknowledge(1, 2, Accept).await, ErrorCode::InvalidRecordState);
    queue.add(1).await;
    let mut request = a.request(LONG_WAIT_MS);
    request.topics[0].partitions[0].acknowledgement_batches = acknowledgement(1, 1, Accept);
    assert_eq!(acquired(&a.send(&request).await), [(3, 3, 1)]);
    assert_eq!(queue.start_offset().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_have_epochs_and_release_their_records_when_closed() {
    let queue = Queue::new(&[]).await;
    queue.add(2).await;
    let mut a = queue.worker("a");
    a.epoch = 1;
    assert_eq!(fetch_error(&a.fetch(0).await), ErrorCode::ShareSessionNotFound);
    a.epoch = 0;
    assert_eq!(a.take().await, [(0, 1, 1)]);
    for epoch in [0, 5] {
        a.epoch = epoch;
        assert_eq!(a.acknowledge(0, 0, Accept).await, ErrorCode::InvalidShareSessionEpoch);
    }
    assert_eq!(fetch_error(&queue.worker("").fetch(0).await), ErrorCode::InvalidRequest);
    a.epoch = -1;
    assert_eq!(a.acknowledge(0, 0, Accept).await, ErrorCode::None);
    assert_eq!(queue.worker("b").take().await, [(1, 1, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_has_only_the_batches_of_its_records() {
    for (value, bytes) in [(vec![0; 10], i32::MAX), (vec![0; 100_000], i32::MAX), (vec![0; 10], 1)] {
        let queue = Queue::new(&[]).await;
        for _ in 0..3 {
            queue.add_batch(&value, &[0; 3], Compression::None).await;
        }
        let mut a = queue.worker("a");
        for (mode, records, batch) in [(0, (0, 2, 1), 0), (1, (3, 4, 1), 3)] {
            let mut request = a.request(LONG_WAIT_MS);
            (request.max_records, request.share_acquire_mode, request.max_bytes) = (2, mode, bytes);
            let response = a.send(&request).await;
            assert_eq!((acquired(&response), base_offsets(&response)), (vec![records], vec![batch]));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acquired_ranges_end_at_the_first_border_after_the_batch_size() {
    let queue = Queue::new(&[]).await;
    for jobs in [3, 3, 4, 1] {
        queue.add(jobs).await;
    }
    let mut a = queue.worker("a");
    let request = ShareFetchRequest { batch_size: 4, ..a.request(LONG_WAIT_MS) };
    assert_eq!(acquired(&a.send(&request).await), [(0, 5, 1), (6, 9, 1), (10, 10, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_can_impose_the_record_limit_on_its_clients() {
    let queue = Queue::new(&[]).await;
    queue.set("share.acquire.mode", "record_limit").await;
    queue.add(40).await;
    let mut a = queue.worker("a");
    let request = ShareFetchRequest { max_records: 1, ..a.request(LONG_WAIT_MS) };
    assert_eq!(acquired(&a.send(&request).await), [(0, 0, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_locks_nothing_while_it_waits_for_min_bytes() {
    let queue = Queue::new(&[]).await;
    let (mut a, mut b) = (queue.worker("a"), queue.worker("b"));
    queue.add(1).await;
    assert_eq!(a.take().await, [(0, 0, 1)]);
    queue.add(1).await;
    let request = ShareFetchRequest { min_bytes: 1_000, ..a.request(LONG_WAIT_MS) };
    let fetch = tokio::spawn(answered::<ShareFetchRequest>(a.start(&request)));
    wait_until_async("the fetch waits", || queue.broker.metrics.waiting_fetches.get() > 0).await;
    assert_eq!(b.take().await, [(1, 1, 1)]);
    queue.add(200).await;
    assert_eq!(acquired(&fetch.await.unwrap()), [(2, 201, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_expires_unless_it_is_renewed() {
    let queue = Queue::new(&[]).await;
    queue.add(2).await;
    let mut a = queue.worker("a");
    assert_eq!(a.take().await, [(0, 1, 1)]);
    queue.served.cluster.clock.advance(15_000);
    assert_eq!(a.acknowledge(0, 0, Renew).await, ErrorCode::None);
    let fetch = queue.waiting(&mut queue.worker("b")).await;
    queue.served.cluster.clock.advance(15_000);
    assert_eq!(fetch.await.unwrap(), [(1, 1, 2)]);
    assert_eq!(a.acknowledge(0, 0, Accept).await, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_connection_that_the_client_closes_ends_its_locks() {
    let queue = Queue::new(&[]).await;
    queue.add(1).await;
    for (reason, count) in [(CloseReason::Client, 1), (CloseReason::Io, 2), (CloseReason::Isolated, 3)] {
        let mut worker = queue.worker(reason.name());
        assert_eq!(timeout(Duration::from_secs(20), worker.take()).await.unwrap(), [(0, 0, count)], "{reason:?}");
        worker.connection.end.close(reason);
    }
    assert_eq!(acquired(&queue.worker("other").fetch(200).await), []);
    let (mut returned, service) =
        (queue.worker(CloseReason::Isolated.name()), Dispatcher::new(Arc::clone(&queue.broker)));
    returned.epoch = 1;
    for (kind, is_in_use) in [(Renew, true), (Accept, false)] {
        assert_eq!(returned.acknowledge(0, 0, kind).await, ErrorCode::None);
        assert_eq!(service.is_in_use(&returned.connection), is_in_use);
    }
}

/// With two requests the broker no longer reads from the socket, and does not see its end at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_during_a_fetch_uses_attempts_only_of_the_jobs_that_it_has_received() {
    for requests in [1, 2] {
        let queue = Queue::new(&[]).await;
        let (mut gone, mut connection) = (queue.worker("gone"), queue.served.client("gone").await);
        queue.add(1).await;
        assert_eq!(gone.take().await, [(0, 0, 1)]);
        for _ in 0..requests {
            connection.send(gone.request(LONG_WAIT_MS)).await.unwrap();
        }
        let waiting = &queue.broker.metrics.waiting_fetches;
        wait_until_async("the fetch waits", || waiting.get() > 0).await;
        drop(connection);
        // A round trip, after which the broker's runtime has seen the event of the socket.
        queue.served.client("other").await;
        wait_until_async("the end is read", || requests > 1 || waiting.get() == 0).await;
        queue.add(1).await;
        wait_until_async("the fetch has ended", || waiting.get() == 0).await;
        let (mut next, mut jobs) = (queue.worker("next"), Vec::new());
        while jobs.len() < 2 {
            let ranges = next.take().await.into_iter();
            jobs.extend(ranges.flat_map(|(first, last, count)| (first..=last).map(move |offset| (offset, count))));
        }
        jobs.sort_unstable();
        assert_eq!(jobs, [(0, 2), (1, 1)], "{requests}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_within_a_response_uses_an_attempt() {
    let queue = Queue::new(&[("message.max.bytes", "20000000")]).await;
    // More than the buffers of both sockets hold.
    queue.add_batch(&vec![0; 16_000_000], &[0], Compression::None).await;
    let mut connection = queue.served.client("gone").await;
    connection.send(queue.worker("gone").request(LONG_WAIT_MS)).await.unwrap();
    let replica = queue.broker.replicas.replica(queue.key.partition).unwrap();
    wait_until_async("the job is sent", || replica.metrics.bytes_out.get() > 0).await;
    drop(connection);
    assert_eq!(queue.worker("next").take().await, [(0, 0, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_session_gets_no_purged_jobs() {
    let queue = Queue::new(&[]).await;
    let mut a = queue.worker("a");
    queue.add(1).await;
    assert_eq!(a.take().await, [(0, 0, 1)]);
    queue.add(4).await;
    initialize(&queue.broker.queues, queue.key.clone(), 2, StartAt::Offset(4)).await.unwrap();
    assert_eq!(a.take().await, [(4, 4, 1)]);
    queue.add(1).await;
    delete(&queue.broker.queues, queue.key.clone(), 2).await.unwrap();
    assert_eq!(fetch_error(&a.fetch(LONG_WAIT_MS).await), ErrorCode::UnknownTopicOrPartition);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_finds_a_reset_that_the_leader_has_missed() {
    let queue = Queue::new(&[]).await;
    let mut a = queue.worker("a");
    queue.add(1).await;
    assert_eq!(a.take().await, [(0, 0, 1)]);
    queue.add(4).await;
    let start = EpochOffset { leader_epoch: 0, offset: 4 };
    execute(
        &queue.broker.queues,
        queue.key.clone(),
        Operation::Initialize { state_epoch: 2, start, log: LogEpochs::default() },
    )
    .await
    .unwrap();
    assert_eq!(queue.worker("b").take().await, [(4, 4, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_are_skipped() {
    let queue = Queue::new(&[]).await;
    queue.add(5).await;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    queue.broker.start_replication(&queue.served.tasks, &queue.served.stopping);
    later(&queue.broker, &DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 2).await;
    assert_eq!(queue.worker("a").take().await, [(3, 4, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_jobs_of_a_compressed_batch_arrive_when_due_or_when_the_delay_is_switched_off() {
    let queue = Queue::new(&[]).await;
    queue.set("share.delay.by.timestamp", "true").await;
    queue.add_batch(b"job", &[0, 900_000, 2_000], Compression::Zstd).await;
    let mut a = queue.worker("a");
    assert_eq!(a.take().await, [(0, 0, 1)]);
    let fetch = queue.waiting(&mut a).await;
    queue.served.cluster.clock.advance(2_000);
    assert_eq!(fetch.await.unwrap(), [(2, 2, 1)]);
    let fetch = queue.waiting(&mut a).await;
    queue.set("share.delay.by.timestamp", "false").await;
    assert_eq!(fetch.await.unwrap(), [(1, 1, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_need_to_read_the_group_and_the_topic() {
    let queue = Queue::new(&SETTINGS).await;
    queue.add(1).await;
    let mut alice = queue.worker("a");
    alice.connection = client("alice");
    for (resource_type, name, error) in [
        (ResourceType::Group, "g", ErrorCode::GroupAuthorizationFailed),
        (ResourceType::Topic, "t", ErrorCode::TopicAuthorizationFailed),
    ] {
        alice.epoch = 0;
        assert_eq!(fetch_error(&alice.fetch(LONG_WAIT_MS).await), error);
        assert_eq!(alice.acknowledge(0, 0, Accept).await, error);
        let creations = vec![allow("alice", acl::Operation::Read, resource_type, name)];
        later(&queue.broker, &CreateAclsRequest { creations }, 3).await;
    }
    assert_eq!(alice.take().await, [(0, 0, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_above_its_quota_gets_its_records_and_is_throttled() {
    let queue = Queue::new(&[]).await;
    client_quotas::set(&queue.served.cluster, "user=*", "consumer_byte_rate", 1_000.0).await;
    queue.add_batch(&vec![0; 20_000], &[0], Compression::None).await;
    let response = queue.worker("a").fetch(LONG_WAIT_MS).await;
    assert_eq!(acquired(&response), [(0, 0, 1)]);
    assert!(response.throttle_time_ms > 0);
    queue.add(1).await;
    assert_eq!(acquired(&queue.worker("b").fetch(LONG_WAIT_MS).await), [], "another connection does not help");
}

/// Broker 0 is the share coordinator.
async fn start_group(cluster: &replicated_cluster::Cluster, start: EpochOffset) -> Worker {
    let (broker, key) = (cluster.broker(0), ShareKey { group: "g".into(), partition: KEY });
    broker.queues.spawn_tasks(&Handle::current(), &cluster.tasks, &cluster.stopping);
    cluster.create(SHARE_STATE_TOPIC, TopicId(Uuid::from_u128(90)), &[0], &[]);
    execute(&broker.queues, key.clone(), Operation::Initialize { state_epoch: 1, start, log: LogEpochs::default() })
        .await
        .unwrap();
    Worker::new(&broker, &key, "a")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_with_a_shorter_log_delivers_its_new_jobs() {
    let cluster = replicated_cluster::Cluster::with(&[1, 0], &[], &[("min.insync.replicas", "1")]);
    assert_eq!(cluster.produce(1, "done", -1).await, 0);
    let start = EpochOffset { leader_epoch: cluster.shared.partition().leader_epoch, offset: 3 };
    let mut a = start_group(&cluster, start).await;
    let refused = a.fetch(LONG_WAIT_MS).await;
    assert_eq!(fetch_error(&refused), ErrorCode::NotLeaderOrFollower);
    assert_eq!(refused.responses[0].partitions[0].current_leader.leader_id, 1);
    cluster.set_state(1, BrokerState::Fenced);
    assert_eq!(cluster.produce(0, "new", -1).await, 0);
    assert_eq!(a.take().await, [(1, 1, 1)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_that_keeps_the_leader_keeps_the_locks() {
    let cluster = replicated_cluster::Cluster::with(&[0, 1], &[], &[("min.insync.replicas", "1")]);
    assert_eq!(cluster.produce(0, "running", -1).await, 0);
    let mut a = start_group(&cluster, EpochOffset::EARLIEST).await;
    assert_eq!(a.take().await, [(0, 0, 1)]);
    let epoch = cluster.shared.partition().leader_epoch;
    cluster.reassign(&[0]);
    assert!(cluster.shared.partition().leader_epoch > epoch);
    assert_eq!(cluster.produce(0, "next", -1).await, 0);
    assert_eq!(a.take().await, [(1, 1, 1)]);
    assert_eq!(a.acknowledge(0, 1, Accept).await, ErrorCode::None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_has_stalled_delivers_only_if_it_was_not_replaced() {
    let cluster = replicated_cluster::Cluster::without_fetch_timeouts();
    assert_eq!(cluster.produce(0, "first", -1).await, 0);
    let mut a = start_group(&cluster, EpochOffset::EARLIEST).await;
    assert_eq!(a.take().await, [(0, 0, 1)]);
    assert_eq!(cluster.produce(0, "second", -1).await, 0);
    cluster.clocks[0].advance(1_000);
    assert_eq!(acquired(&a.fetch(4_000).await), [(1, 1, 1)]);
    assert_eq!(a.acknowledge(0, 1, Accept).await, ErrorCode::None);

    assert_eq!(cluster.produce(0, "third", -1).await, 0);
    cluster.isolate(0);
    cluster.set_state(0, BrokerState::Fenced);
    // The old leader reaches the others again, but lacks the new metadata.
    cluster.shared.isolated.lock().unwrap().clear();
    cluster.clocks[0].advance(1_000);
    assert_eq!(acquired(&a.fetch(300).await), []);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalls_do_not_starve_a_partition_that_needs_all_its_replicas() {
    let given = [("replica.lag.time.max.ms", "1200000")];
    let cluster = replicated_cluster::Cluster::with(&[0, 1], &given, &[("min.insync.replicas", "2")]);
    assert_eq!(cluster.produce(0, "first", -1).await, 0);
    let mut a = start_group(&cluster, EpochOffset::EARLIEST).await;
    assert_eq!(a.take().await, [(0, 0, 1)]);
    assert_eq!(cluster.produce(0, "second", -1).await, 0);
    cluster.clocks[0].advance(1_000);
    assert_eq!(acquired(&a.fetch(3_000).await), [(1, 1, 1)]);

    assert_eq!(cluster.produce(0, "third", -1).await, 0);
    cluster.isolate(1);
    for _ in 0..5 {
        cluster.clocks[0].advance(800);
        assert_eq!(acquired(&a.fetch(0).await), []);
    }
    assert_eq!(acquired(&a.fetch(3_000).await), [(2, 2, 1)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_asks_the_brokers_in_turn_is_soon_sent_on() {
    let cluster = replicated_cluster::Cluster::new(&[0, 1]);
    let mut a = start_group(&cluster, EpochOffset::EARLIEST).await;
    a.connection.set_client_software("librdkafka", "2.15.0");
    assert_eq!(timeout(Duration::from_secs(20), a.take()).await.unwrap(), []);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_committed_skips_aborted_jobs() {
    let cluster = with_producer().await;
    let (name, value) = ("share.isolation.level".into(), Some("read_committed".into()));
    cluster.shared.add(&[GroupSettingRecord { group_id: "g".into(), name, value, account: None }.into()]);
    let (broker, mut a) = (cluster.broker(0), start_group(&cluster, EpochOffset::EARLIEST).await);
    assert_eq!(code(&later(&broker, &transactional_produce(), 13).await), 0);
    assert_eq!(cluster.produce(0, "plain", -1).await, 0);
    assert_eq!(acquired(&a.fetch(100).await), []);
    let abort = EndTxnRequest { transactional_id: "billing".into(), producer_id: 7, ..EndTxnRequest::default() };
    assert_eq!(later(&broker, &abort, 5).await.error_code, 0);
    assert_eq!(a.take().await, [(1, 1, 1)]);
    cluster.stop().await;
}
