// SPDX-License-Identifier: Apache-2.0
//! Request handlers of a broker without sockets and without a controller.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use odradek_disk::{Disk, OpenMode};
use odradek_harness::TIMEOUT;
use odradek_net::{Flow, RequestOutcome, Service as _, StartedRequest};
use odradek_partition::{Acks, MAX_WAITS};
use odradek_records::{Batch, BatchBuilder, BatchOptions};
use odradek_server::dispatch::Dispatcher;
use odradek_wire::messages::{
    DescribeClusterRequest, FetchPartition, FetchRequest, FetchResponse, FetchTopic, InitProducerIdRequest,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, MetadataRequest, MetadataRequestTopic,
    MetadataResponseTopic, OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic, ProduceRequest,
};
use tokio::time::timeout;

use crate::support::requests::{batch_of, produce_by_name};
use crate::support::{
    Folder, ManualClock, TOPIC_ID, add_topic, answer, connection_from, decode, later, publish, start, start_from,
};

fn list(timestamps: &[(i32, i64)]) -> ListOffsetsRequest {
    let partition = |(index, timestamp): &(i32, i64)| ListOffsetsPartition {
        partition_index: *index,
        timestamp: *timestamp,
        ..ListOffsetsPartition::default()
    };
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name: "t".into(), partitions: timestamps.iter().map(partition).collect() }],
        ..ListOffsetsRequest::default()
    }
}

fn fetch(epoch: i32) -> FetchRequest {
    let partition =
        FetchPartition { partition_max_bytes: 1000, current_leader_epoch: epoch, ..FetchPartition::default() };
    FetchRequest {
        max_bytes: 1000,
        topics: vec![FetchTopic { topic: "t".into(), partitions: vec![partition], ..FetchTopic::default() }],
        ..FetchRequest::default()
    }
}

fn produce(value: &[u8]) -> ProduceRequest {
    produce_by_name(batch_of(BatchOptions::default(), value), -1)
}

#[tokio::test]
async fn refused_requests_are_named_for_the_log() {
    let broker = Folder::new().broker(ManualClock::new());
    for (key, version, expected) in [
        (999_i16, 0_i16, "unknown API (999) version 0, client id \"old\""),
        (
            1,
            3,
            "Fetch (1) version 3, client id \"old\": the supported versions are 4 to 18; this consumer needs a message format",
        ),
        (3, 1, "Metadata (3) version 1, client id \"old\": "),
        (i16::MAX, 0, "unknown API (32767) version 0, client id \"old\""),
    ] {
        let frame = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &[0, 3], b"old"].concat();
        let peer = connection_from("127.0.0.1:1");
        let started = Dispatcher::new(Arc::clone(&broker)).start(frame.into(), &peer);
        assert!(matches!(started, StartedRequest::Complete(RequestOutcome::Close(_))), "{expected}");
        assert!(peer.refusal().unwrap().starts_with(expected), "{:?}", peer.refusal());
    }
}

#[tokio::test]
async fn a_replica_that_could_not_be_opened_is_a_storage_error() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![None]);
    let listed = answer(&broker, &list(&[(0, -1), (1, -1)]), 7);
    let codes: Vec<i16> = listed.topics[0].partitions.iter().map(|p| p.error_code).collect();
    assert_eq!(codes, [56, 3]);
    let partitions =
        [0, 1].map(|partition| OffsetForLeaderPartition { partition, ..OffsetForLeaderPartition::default() });
    let epochs = OffsetForLeaderEpochRequest {
        replica_id: -1,
        topics: vec![OffsetForLeaderTopic { topic: "t".into(), partitions: partitions.into() }],
    };
    let ends = answer(&broker, &epochs, 4);
    let codes: Vec<i16> = ends.topics[0].partitions.iter().map(|p| p.error_code).collect();
    assert_eq!(codes, [56, 3]);
    assert_eq!(answer(&broker, &produce(b"x"), 9).responses[0].partition_responses[0].error_code, 56);
    assert_eq!(answer(&broker, &fetch(-1), 6).responses[0].partitions[0].error_code, 56);
    // Older versions do not have the code.
    assert_eq!(answer(&broker, &fetch(-1), 5).responses[0].partitions[0].error_code, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_the_connection_ends_a_waiting_produce() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[("flush.messages", "1")]))]);
    folder.gate.set(false);
    let StartedRequest::Pending(mut waiting) = start(&broker, &produce(b"x"), 9) else {
        panic!("the records are not fsynced")
    };
    assert!(timeout(Duration::from_millis(50), &mut waiting).await.is_err());
    assert_eq!(broker.metrics.waiting_produces.get(), 1);
    drop(waiting);
    assert_eq!(broker.metrics.waiting_produces.get(), 0);
    let StartedRequest::Pending(waiting) = start(&broker, &produce(b"y"), 9) else {
        panic!("the records are not fsynced")
    };
    folder.gate.set(true);
    let answered = timeout(TIMEOUT, waiting).await.expect("the records are fsynced");
    assert_eq!(decode::<ProduceRequest>(answered, 9).responses[0].partition_responses[0].error_code, 0);
    assert_eq!(broker.metrics.waiting_produces.get(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_of_a_produce_is_not_for_the_disk_of_the_leader() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[("flush.messages", "1")]))]);
    folder.gate.set(false);
    let mut waiting = Box::pin(start(&broker, &ProduceRequest { timeout_ms: 0, ..produce(b"x") }, 9).outcome());
    let early = timeout(Duration::from_millis(50), &mut waiting).await;
    folder.gate.set(true);
    assert!(early.is_err(), "the records are not fsynced");
    assert_eq!(decode::<ProduceRequest>(waiting.await, 9).responses[0].partition_responses[0].error_code, 0);
}

/// The uncounted half of a partition's places, and half of the rest.
const WAITS_OF_ONE_CLIENT: usize = MAX_WAITS / 2 + MAX_WAITS / 4;
const GREEDY_CLIENT: &str = "10.0.0.1:1";
const OTHER_CLIENT: &str = "10.0.0.2:1";

fn is_pending(request: &StartedRequest) -> bool {
    matches!(request, StartedRequest::Pending(_))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_client_cannot_take_all_waiting_produces_of_a_partition() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[("flush.messages", "1")]))]);
    let request = produce(b"x");
    let send = |address: &str| start_from(&broker, &request, 9, &connection_from(address));
    // No record is committed while the fsync is blocked.
    folder.gate.set(false);
    let greedy: Vec<_> = (0..=WAITS_OF_ONE_CLIENT).map(|_| send(GREEDY_CLIENT)).collect();
    let (rejected, other) = (send(GREEDY_CLIENT), send(OTHER_CLIENT));
    folder.gate.set(true);
    assert_eq!(greedy.iter().filter(|request| is_pending(request)).count(), WAITS_OF_ONE_CLIENT);
    for (request, code) in [(rejected, 7), (other, 0)] {
        let outcome = timeout(TIMEOUT, request.outcome()).await.expect("the records are fsynced");
        assert_eq!(decode::<ProduceRequest>(outcome, 9).responses[0].partition_responses[0].error_code, code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_client_cannot_take_all_waiting_fetches_of_a_partition() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    let replica = folder.replica("t", &[]);
    add_topic(&broker, "t", vec![Some(Arc::clone(&replica))]);
    let request = FetchRequest { max_wait_ms: 300_000, min_bytes: 1, ..fetch(-1) };
    // Each request has its own connection, so the memory for waiting fetches does not limit them.
    let send = |address: &str| {
        let StartedRequest::Pending(mut pending) = start_from(&broker, &request, 6, &connection_from(address)) else {
            panic!("the partition has no records")
        };
        match pending.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => StartedRequest::Complete(outcome),
            Poll::Pending => StartedRequest::Pending(pending),
        }
    };
    let mut greedy: Vec<_> = (0..WAITS_OF_ONE_CLIENT).map(|_| send(GREEDY_CLIENT)).collect();
    assert!(greedy.iter().all(is_pending) && !is_pending(&send(GREEDY_CLIENT)));
    // A request that ends returns its permit.
    drop(greedy.pop());
    let waiting = [GREEDY_CLIENT, OTHER_CLIENT].map(send);
    assert!(waiting.iter().all(is_pending));
    assert_eq!(replica.waiting_fetches(), WAITS_OF_ONE_CLIENT + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_by_timestamp_take_turns() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    let replica = folder.replica("t", &[]);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(5_000, None, Some(b"x"), &[]);
    replica.append(batch.build_validated(), Acks::All, 5_000).unwrap().result().await.unwrap();
    add_topic(&broker, "t", vec![Some(replica)]);
    // The latest offset needs no read.
    assert_eq!(answer(&broker, &list(&[(0, -1)]), 7).topics[0].partitions[0].offset, 1);

    let other = broker.limits.time_lookups.acquire(&Flow::Address(Ipv4Addr::LOCALHOST.into())).await;
    let StartedRequest::Pending(mut waiting) = start(&broker, &list(&[(0, 4_000)]), 7) else {
        panic!("it has to be read")
    };
    assert!(timeout(Duration::from_millis(50), &mut waiting).await.is_err());
    drop(other);
    let listed = decode::<ListOffsetsRequest>(timeout(TIMEOUT, waiting).await.expect("the other one has ended"), 7);
    let found = &listed.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset, found.timestamp), (0, 0, 5_000));

    // A lookup of the largest timestamp also reads from the log.
    let StartedRequest::Pending(waiting) = start(&broker, &list(&[(0, -3)]), 7) else { panic!("it has to be read") };
    let listed = decode::<ListOffsetsRequest>(timeout(TIMEOUT, waiting).await.expect("read"), 7);
    assert_eq!((listed.topics[0].partitions[0].offset, listed.topics[0].partitions[0].timestamp), (0, 5_000));
}

#[tokio::test]
async fn repeated_partitions_are_invalid() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[])), None]);
    let listed = answer(&broker, &list(&[(0, -1), (1, -2), (0, -2)]), 7);
    let codes: Vec<i16> = listed.topics[0].partitions.iter().map(|p| p.error_code).collect();
    assert_eq!(codes, [42, 56, 42]);
}

#[tokio::test]
async fn an_unknown_fetch_session_is_not_found() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[]))]);
    for (session_id, session_epoch, expected) in [(0, -1, 0), (0, 0, 0), (9, -1, 0), (9, 0, 0), (9, 1, 70), (0, 5, 70)]
    {
        let request = FetchRequest { session_id, session_epoch, ..fetch(-1) };
        let answered = answer(&broker, &request, 12);
        assert_eq!(answered.error_code, expected, "session {session_id} epoch {session_epoch}");
        assert_eq!(answered.session_id > 0, session_epoch == 0, "session {session_id} epoch {session_epoch}");
        assert_eq!(answered.responses.is_empty(), expected != 0);
    }
}

#[tokio::test]
async fn a_partition_that_a_fetch_repeats_is_read_once() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[]))]);
    assert_eq!(later(&broker, &produce(b"x"), 9).await.responses[0].partition_responses[0].error_code, 0);
    let mut request = FetchRequest { session_epoch: -1, max_wait_ms: 0, ..fetch(-1) };
    let again = request.topics[0].partitions[0].clone();
    request.topics[0].partitions.push(again);
    let response = answer(&broker, &request, 12);
    let entries = response.responses.iter().flat_map(|topic| &topic.partitions);
    let has_records = entries.map(|data| data.records.as_ref().map_or(0, odradek_wire::Records::len) > 0);
    assert_eq!(has_records.collect::<Vec<_>>(), [true]);
}

#[tokio::test]
async fn a_fetch_continues_behind_batches_without_records() {
    let folder = Folder::new();
    drop(folder.replica("t", &[]));
    // Compaction has left a record at the offsets 0, 3 and 103. The log ends with the offset 105.
    let batch = |base_offset| {
        let options = BatchOptions { base_offset, partition_leader_epoch: 3, ..BatchOptions::default() };
        let whole = batch_of(options, b"x");
        let is_kept = [0, 3, 103].contains(&base_offset);
        if is_kept { whole.to_vec() } else { Batch::parse(&whole).unwrap().without_records().to_vec() }
    };
    let segment = folder.disk.open(Path::new("/data/t-0/00000000000000000000.log"), OpenMode::Create).unwrap();
    segment.write_at(&(0..106).flat_map(batch).collect::<Vec<_>>(), 0).unwrap();
    let folder = Folder::open(folder.disk);
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[]))]);
    // Each read returns one batch, so the broker skips at most 64 of them.
    for (offset, expected) in [(0, 0), (1, 3), (4, 68), (39, 103), (104, 105)] {
        let mut request = FetchRequest { session_epoch: -1, max_wait_ms: 0, max_bytes: 1, ..fetch(-1) };
        request.topics[0].partitions[0].fetch_offset = offset;
        let response = later(&broker, &request, 12).await;
        let records = response.responses[0].partitions[0].records.clone().unwrap();
        assert_eq!(records.into_bytes().unwrap(), batch(expected), "from {offset}");
    }
}

#[tokio::test]
async fn a_fetch_session_returns_changed_partitions_only() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[])), Some(folder.replica("u", &[]))]);
    let mut request = FetchRequest { session_epoch: 0, max_wait_ms: 0, ..fetch(-1) };
    let second = FetchPartition { partition: 1, ..request.topics[0].partitions[0].clone() };
    request.topics[0].partitions.push(second);
    let names = |response: &FetchResponse| -> Vec<i32> {
        response.responses.iter().flat_map(|topic| &topic.partitions).map(|data| data.partition_index).collect()
    };
    let first = answer(&broker, &request, 12);
    assert_eq!((first.error_code, names(&first)), (0, vec![0, 1]));
    let next = |epoch| FetchRequest {
        session_id: first.session_id,
        session_epoch: epoch,
        max_wait_ms: 0,
        ..FetchRequest::default()
    };
    let quiet = answer(&broker, &next(1), 12);
    assert_eq!((quiet.error_code, quiet.session_id, names(&quiet)), (0, first.session_id, vec![]));
    let mut record = produce(b"x");
    record.topic_data[0].partition_data[0].index = 1;
    assert_eq!(later(&broker, &record, 9).await.responses[0].partition_responses[0].error_code, 0);
    let news = answer(&broker, &next(2), 12);
    assert_eq!((news.error_code, names(&news)), (0, vec![1]));
    assert_eq!(answer(&broker, &next(2), 12).error_code, 71);
    assert_eq!(answer(&broker, &next(3), 13).error_code, 106);
    assert_eq!(broker.fetch_sessions.counts().partitions, 2);
    assert_eq!(names(&answer(&broker, &FetchRequest { session_epoch: -1, ..next(-1) }, 12)), Vec::<i32>::new());
    assert_eq!(broker.fetch_sessions.counts().sessions, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_to_clients_with_an_old_leader_have_the_current_one() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    publish(&broker, "t", &[true, false]);
    for (epoch, expected) in [(-1, 0), (2, 74), (3, 0), (4, 75)] {
        for version in [15, 16] {
            let mut request = fetch(epoch);
            request.topics[0].topic_id = TOPIC_ID;
            let answered = answer(&broker, &request, version);
            let partition = &answered.responses[0].partitions[0];
            assert_eq!(partition.error_code, expected, "epoch {epoch}");
            let names_leader = (version, expected) == (16, 74);
            let leader = &partition.current_leader;
            assert_eq!((leader.leader_id, leader.leader_epoch), if names_leader { (0, 3) } else { (-1, -1) });
            let nodes: Vec<_> = answered.node_endpoints.iter().map(|n| (n.node_id, &*n.host, n.port)).collect();
            assert_eq!(nodes, if names_leader { vec![(0, "host", 9092)] } else { vec![] }, "epoch {epoch} v{version}");
        }
    }
    // Partition 1 has no leader.
    for version in [9, 10] {
        let mut request = produce(b"x");
        request.topic_data[0].partition_data[0].index = 1;
        let answered = answer(&broker, &request, version);
        let partition = &answered.responses[0].partition_responses[0];
        let expected = if version == 10 { (-1, 3) } else { (-1, -1) };
        assert_eq!((partition.error_code, partition.base_offset), (6, -1));
        assert_eq!((partition.current_leader.leader_id, partition.current_leader.leader_epoch), expected);
        assert!(answered.node_endpoints.is_empty());
    }
}

fn metadata(topics: &[(Option<&str>, u128)]) -> MetadataRequest {
    let topic = |(name, id): &(Option<&str>, u128)| MetadataRequestTopic {
        name: name.map(Into::into),
        topic_id: uuid::Uuid::from_u128(*id),
    };
    MetadataRequest {
        topics: Some(topics.iter().map(topic).collect()),
        include_topic_authorized_operations: true,
        ..MetadataRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_has_each_requested_topic_once() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    publish(&broker, "t", &[true, false]);
    let topics = |request: &MetadataRequest, version: i16| {
        let answered = answer(&broker, request, version);
        let short = |topic: &MetadataResponseTopic| {
            (topic.name.as_deref().map(str::to_owned), topic.topic_id.as_u128(), topic.error_code)
        };
        answered.topics.iter().map(short).collect::<Vec<_>>()
    };
    let known = (Some("t".to_owned()), 7, 0);
    assert_eq!(topics(&metadata(&[(Some("t"), 0), (Some("t"), 0)]), 12), std::slice::from_ref(&known));
    assert_eq!(topics(&metadata(&[(None, 7), (None, 9), (None, 7)]), 12), [known.clone(), (None, 9, 100)]);
    // Names are ignored if there is a topic id.
    assert_eq!(topics(&metadata(&[(Some("other"), 0), (None, 7)]), 12), [known]);
    // Versions 10 and 11 do not support topic ids.
    let refused = [(Some("t".to_owned()), 0, 42), (Some(String::new()), 7, 42)];
    assert_eq!(topics(&metadata(&[(Some("t"), 0), (None, 7)]), 10), refused);
    let bad = topics(&metadata(&[(Some("bad name"), 0), (Some("__consumer_offsets"), 0)]), 12);
    assert_eq!(bad.iter().map(|topic| topic.2).collect::<Vec<_>>(), [17, 3]);
    let answered = answer(&broker, &metadata(&[(Some("t"), 0), (Some("__consumer_offsets"), 0)]), 12);
    let partitions: Vec<_> = answered.topics[0].partitions.iter().map(|p| (p.error_code, p.leader_id)).collect();
    assert_eq!(partitions, [(0, 0), (5, -1)]);
    assert!(answered.topics[1].is_internal && answered.topics[1].topic_authorized_operations > 0);
}

#[tokio::test]
async fn incomplete_producer_identities_are_invalid() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    let ask = |transactional_id: Option<&str>, producer_id, producer_epoch| InitProducerIdRequest {
        transactional_id: transactional_id.map(Into::into),
        transaction_timeout_ms: 1000,
        producer_id,
        producer_epoch,
    };
    for (request, expected) in [(ask(None, 5, -1), 42), (ask(None, -1, 5), 42), (ask(Some(""), -1, -1), 42)] {
        let answered = answer(&broker, &request, 4);
        assert_eq!((answered.error_code, answered.producer_id, answered.producer_epoch), (expected, -1, -1));
    }
}

#[tokio::test]
async fn describe_cluster_supports_broker_endpoints_only() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    for (endpoint_type, expected, cluster) in [(1, 0, "test"), (2, 114, ""), (9, 115, "")] {
        let request = DescribeClusterRequest { endpoint_type, ..DescribeClusterRequest::default() };
        let answered = answer(&broker, &request, 1);
        assert_eq!((answered.error_code, &*answered.cluster_id), (expected, cluster));
    }
}
