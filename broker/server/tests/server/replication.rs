// SPDX-License-Identifier: Apache-2.0
//! Replication between three brokers.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_metadata::records::{PartitionRecord, TopicRecord};
use odradek_metadata::{AlterReassignments, BrokerState, ControllerCommand, Reassignment, Record};
use odradek_model::{BrokerId, MonotonicTime, TopicId, TopicIdPartition};
use odradek_partition::{Followership, LeaderInput, RoleChange};
use odradek_records::BatchOptions;
use odradek_replication::{ChangeList, Watcher};
use odradek_wire::messages::{
    FetchRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, ProduceRequest, ReplicaState,
};
use odradek_wire::{ErrorCode, Message as _};
use uuid::Uuid;

use crate::support::replicated_cluster::{Cluster, KEY, Network, answered, code, fetch, produce};
use crate::support::requests::{batch_of, produce_by_id};
use crate::support::start;

#[tokio::test(flavor = "multi_thread")]
async fn acks_all_waits_for_all_in_sync_replicas() {
    let cluster = Cluster::new(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    assert_eq!([0, 1, 2].map(|id| cluster.log_end(id)), [Some(1); 3], "before the acknowledgement");
    assert_eq!(cluster.produce(1, "b", -1).await, 6, "a follower takes nothing");
    wait_until_async("followers learn what is committed", || (0..3).all(|id| cluster.high_watermark(id) == 1)).await;
    // A consumer without a rack, or with an unknown one, reads from the leader, or from a follower up to its high
    // watermark.
    for (id, rack) in [(0, ""), (0, "rack9"), (1, ""), (2, "rack0")] {
        let data = cluster.consume(id, 0, rack).await;
        assert_eq!((data.error_code, data.preferred_read_replica, data.high_watermark), (0, -1, 1), "{id} {rack}");
        assert!(!data.records.unwrap().is_empty());
    }
    let data = cluster.consume(0, 0, "rack2").await;
    assert_eq!((data.error_code, data.preferred_read_replica), (0, 2));
    assert!(data.records.unwrap().is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_all_does_not_wait_for_a_timer() {
    let cluster = Cluster::without_fetch_timeouts();
    assert_eq!(cluster.produce(0, "first", -1).await, 0);
    for number in 0..50 {
        assert_eq!(cluster.produce(0, &number.to_string(), -1).await, 0);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetches_of_an_idle_follower_name_no_partition() {
    let cluster = Cluster::new(&[0, 1, 2]);
    for number in 0..20u128 {
        cluster.create(&format!("more{number}"), TopicId(Uuid::from_u128(900 + number)), &[0, 1, 2], &[]);
    }
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    let idle = || {
        let fetches = cluster.shared.fetches.lock().unwrap();
        let mut last = fetches.iter().rev().take(4);
        fetches.len() >= 4 && last.all(|(epoch, named)| *epoch > 0 && *named == 0)
    };
    wait_until_async("both followers have a complete fetch session", idle).await;
    let counts = cluster.broker(0).fetch_sessions.counts();
    assert_eq!((counts.sessions, counts.partitions), (2, 2 * 21));
    assert_eq!(cluster.produce(0, "b", -1).await, 0, "a partition that the fetch does not name is served too");
    wait_until_async("followers learn what is committed", || (0..3).all(|id| cluster.high_watermark(id) == 2)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_does_not_wait_for_a_fetch_in_flight() {
    let cluster = Cluster::without_fetch_timeouts();
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    for number in 0..10u128 {
        // By now fetches of both followers wait at the leader, without the new partition.
        tokio::time::sleep(Duration::from_millis(30)).await;
        let id = TopicId(Uuid::from_u128(500 + number));
        cluster.create(&format!("new{number}"), id, &[0, 1, 2], &[]);
        let mut request = produce("b", -1);
        request.topic_data[0].topic_id = id.0;
        let response = answered::<ProduceRequest>(start(&cluster.broker(0), &request, 13)).await;
        assert_eq!(code(&response), 0);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_truncates_uncommitted_records() {
    let cluster = Cluster::new(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    cluster.isolate(0);
    // The leader does not know yet that it is isolated. Its new records are not committed.
    let broker = cluster.broker(0);
    let waiting = start(&broker, &produce("lost", -1), 13);
    assert_eq!(cluster.produce(0, "lost too", 1).await, 0);
    assert_eq!(cluster.log_end(0), Some(3));
    cluster.set_state(0, BrokerState::Fenced);
    let leader = cluster.shared.partition().leader.unwrap().0;
    assert_ne!(leader, 0);
    assert_eq!(cluster.isr(), BTreeSet::from([1, 2]));
    assert_eq!(cluster.produce(leader, "b", -1).await, 0);

    cluster.connect(0);
    let response = answered::<ProduceRequest>(waiting).await;
    assert_eq!(code(&response), 6, "the waiting producer is sent to the new leader");
    let named = &response.responses[0].partition_responses[0].current_leader;
    assert_eq!(named.leader_id, leader);
    assert_eq!(response.node_endpoints[0].host.as_str(), format!("host{leader}"));
    wait_until_async("the old leader is back in sync", || cluster.isr() == BTreeSet::from([0, 1, 2])).await;
    assert_eq!(cluster.log_end(0), Some(2));
    wait_until_async("all is committed on it", || cluster.high_watermark(0) == 2).await;
    let (theirs, ours) = (cluster.consume(leader, 0, "").await, cluster.consume(0, 0, "").await);
    assert_eq!(theirs.records, ours.records);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_names_the_new_leader_at_once() {
    let cluster = Cluster::new(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    let (broker, partition) = (cluster.broker(0), cluster.shared.partition());
    let replica = broker.replicas.replica(KEY).expect("it has one");
    let (leader_epoch, partition_epoch) = (partition.leader_epoch + 1, partition.partition_epoch + 1);
    let following = Followership {
        leader: BrokerId(1),
        leader_epoch,
        partition_epoch,
        is_fully_replicated: false,
        unclean_epoch: leader_epoch,
        input: LeaderInput::Producers,
    };
    // The state just before a new image is published.
    replica.change_role(RoleChange::Follower(following), &replica.settings()).expect("it follows");
    let response = answered::<ProduceRequest>(start(&broker, &produce("b", -1), 13)).await;
    assert_eq!(code(&response), 6);
    let named = &response.responses[0].partition_responses[0].current_leader;
    assert_eq!((named.leader_id, named.leader_epoch), (1, leader_epoch));
    assert_eq!(response.node_endpoints[0].host.as_str(), "host1");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_leaves_the_isr_and_rejoins() {
    let cluster = Cluster::new(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    cluster.isolate(2);
    // Acknowledged after the follower has been removed from the ISR.
    assert_eq!(cluster.produce(0, "b", -1).await, 0);
    assert_eq!(cluster.isr(), BTreeSet::from([0, 1]));
    assert_eq!((cluster.log_end(1), cluster.log_end(2)), (Some(2), Some(1)));
    cluster.isolate(1);
    // A silent follower lags only if it lacks a record, such as this one.
    assert_eq!(cluster.produce(0, "c", 1).await, 0);
    wait_until_async("the second one leaves too", || cluster.isr() == BTreeSet::from([0])).await;
    // Below `min.insync.replicas` nothing is acknowledged, and the high watermark does not move.
    assert_eq!(cluster.produce(0, "d", -1).await, 19);
    assert_eq!(cluster.produce(0, "d", 1).await, 0);
    assert_eq!((cluster.log_end(0), cluster.high_watermark(0)), (Some(4), 2));
    cluster.shared.isolated.lock().unwrap().clear();
    cluster.shared.add(&[]);
    wait_until_async("both are back", || cluster.isr() == BTreeSet::from([0, 1, 2])).await;
    wait_until_async("all is committed", || (0..3).all(|id| cluster.high_watermark(id) == 4)).await;
    cluster.stop().await;
}

/// Waits for further requests of both followers.
async fn wait_for_fetches(cluster: &Cluster) {
    let count = || cluster.shared.fetches.lock().unwrap().len();
    let before = count();
    wait_until_async("the followers fetch", || count() >= before + 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_an_idle_follower_counts_from_its_last_request() {
    let given = [("replica.fetch.wait.max.ms", "10"), ("replica.lag.time.max.ms", "600000")];
    let cluster = Cluster::with(&[0, 1, 2], &given, &[]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    // The first scan may still read the partition.
    for _ in 0..2 {
        wait_for_fetches(&cluster).await;
        cluster.clocks[0].advance(700_000);
    }
    wait_for_fetches(&cluster).await;
    cluster.isolate(2);
    assert_eq!(cluster.produce(0, "b", 1).await, 0);
    let leader = cluster.broker(0).replicas.replica(KEY).unwrap();
    leader.tick();
    wait_for_fetches(&cluster).await;
    assert_eq!(cluster.isr(), BTreeSet::from([0, 1, 2]));
    cluster.clocks[0].advance(700_000);
    leader.tick();
    wait_until_async("the silent follower leaves", || cluster.isr() == BTreeSet::from([0, 1])).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_append_ends_the_wait_of_a_session_and_idle_replicas_are_not_listed() {
    let given = [("replica.fetch.wait.max.ms", "10"), ("replica.lag.time.max.ms", "600000")];
    let cluster = Cluster::with(&[0, 1, 2], &given, &[]);
    let list = Arc::new(ChangeList::new(MonotonicTime(0)));
    let watcher = Watcher { follower: (BrokerId(9), 0), list: Arc::clone(&list), slot: 5 };
    let watch = cluster.broker(0).replicas.replica(KEY).unwrap().watch(watcher);
    let take = || (list.poll_urgent(&Context::from_waker(Waker::noop())).is_ready(), list.take());
    cluster.isolate(2);
    assert_eq!(cluster.produce(0, "a", 1).await, 0);
    assert_eq!(take(), (true, vec![5]));
    cluster.shared.isolated.lock().unwrap().clear();
    wait_until_async("followers learn what is committed", || (0..3).all(|id| cluster.high_watermark(id) == 1)).await;
    assert_eq!(take(), (false, vec![5]), "the high watermark has no response of its own");
    wait_for_fetches(&cluster).await;
    assert_eq!(take(), (false, vec![]));
    drop(watch);
    assert_eq!(cluster.produce(0, "b", -1).await, 0);
    assert_eq!(take(), (false, vec![]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_from_the_leaders_memory_equals_that_in_its_file() {
    let cluster = Cluster::with(&[0, 1, 2], &[], &[("message.timestamp.type", "LogAppendTime")]);
    for value in ["a", "b", "c"] {
        assert_eq!(cluster.produce(0, value, -1).await, 0);
    }
    wait_until_async("the follower learns what is committed", || cluster.high_watermark(1) == 3).await;
    assert_eq!(cluster.consume(1, 0, "").await.records, cluster.consume(0, 0, "").await.records);
    cluster.stop().await;
}

/// Long responses are sent from the leader's file, short ones from memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_catches_up_gets_identical_bytes() {
    let cluster = Cluster::new(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    cluster.isolate(2);
    for number in 0..40 {
        let value = format!("{number} ").repeat(5_000);
        assert_eq!(cluster.produce(0, &value, 1).await, 0);
    }
    cluster.shared.isolated.lock().unwrap().clear();
    cluster.shared.add(&[]);
    wait_until_async("it has all", || cluster.log_end(2) == Some(41)).await;
    wait_until_async("all is committed on it", || cluster.high_watermark(2) == 41).await;
    let (theirs, ours) = (cluster.consume(0, 0, "").await, cluster.consume(2, 0, "").await);
    assert!(theirs.records.as_ref().is_some_and(|records| records.len() > 400_000));
    assert_eq!(theirs.records, ours.records);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_moves_all_records() {
    let cluster = Cluster::new(&[0, 1]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    assert_eq!(cluster.log_end(2), None);
    let not_here = cluster.consume(2, 0, "").await;
    assert_eq!((not_here.error_code, not_here.current_leader.leader_id), (6, 0));
    let moved = AlterReassignments {
        reassignments: vec![Reassignment {
            topic: "t".to_owned(),
            partition: 0,
            replicas: Some(vec![1, 2]),
            expected_replicas: None,
        }],
        allow_replication_factor_change: true,
    };
    let reply = cluster.shared.decide(&ControllerCommand::AlterReassignments(moved));
    wait_until_async("it is moved", || cluster.isr() == BTreeSet::from([1, 2])).await;
    let partition = cluster.shared.partition();
    assert!(!partition.is_reassigning(), "{reply:?}");
    assert_eq!(cluster.log_end(2), Some(1));
    wait_until_async("the first broker has no replica any more", || cluster.log_end(0).is_none()).await;
    let disk = cluster.folders[0].replicas.has_partition(&odradek_model::TopicName::new("t").unwrap(), 0);
    assert!(!disk.unwrap(), "its folder is gone");
    let leader = partition.leader.unwrap().0;
    assert_eq!(cluster.produce(leader, "b", -1).await, 0);
    assert_eq!((cluster.log_end(1), cluster.log_end(2)), (Some(2), Some(2)));
    assert_eq!(cluster.produce(0, "c", -1).await, 6);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hand_over_ends_the_wait_of_a_follower_for_more_bytes() {
    let given = [
        ("replica.fetch.min.bytes", "1000000"),
        ("replica.fetch.wait.max.ms", "600000"),
        ("replica.lag.time.max.ms", "1200000"),
    ];
    let cluster = Cluster::with(&[0, 1], &given, &[]);
    assert_eq!(cluster.produce(0, "a", 1).await, 0);
    cluster.reassign(&[1]);
    wait_until_async("the leader has handed over", || cluster.shared.partition().leader == Some(BrokerId(1))).await;
    assert_eq!(cluster.log_end(1), Some(1));
    cluster.stop().await;
}

/// 400 KB at 100 KB per second: the quota of the first second and one response beyond it come at once, so the move
/// takes two seconds. In-sync followers are not throttled.
async fn check_throttled_reassignment(rate_setting: &str, of_topic: &[(&str, &str)]) {
    let begin_move = async |rate: &str| {
        let cluster = Cluster::with(&[0, 1], &[(rate_setting, rate), ("replica.lag.time.max.ms", "600000")], of_topic);
        for _ in 0..40 {
            assert_eq!(cluster.produce(0, &"x".repeat(10_000), -1).await, 0);
        }
        let begin = Instant::now();
        cluster.reassign(&[0, 1, 2]);
        for _ in 0..20 {
            assert_eq!(cluster.produce(0, "y", -1).await, 0);
        }
        (cluster, begin)
    };
    // At this rate the writes would time out if the in-sync follower were throttled.
    begin_move("1").await.0.stop().await;
    let (cluster, begin) = begin_move("100000").await;
    wait_until_async("it is moved", || cluster.isr() == BTreeSet::from([0, 1, 2])).await;
    assert!(begin.elapsed() > Duration::from_millis(1500), "{:?}", begin.elapsed());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_follower_respects_the_follower_rate() {
    check_throttled_reassignment("follower.replication.throttled.rate", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_respects_the_leader_rate() {
    let listed = [("leader.replication.throttled.replicas", "*")];
    check_throttled_reassignment("leader.replication.throttled.rate", &listed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_changes_single_partitions_among_many() {
    apply_single_changes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compares a time with a goal, so it needs an idle machine"]
async fn applying_an_image_costs_in_proportion_to_its_changes() {
    let each = apply_single_changes().await;
    assert!(each < Duration::from_millis(100), "{each:?}");
}

/// Returns the time for each image.
#[allow(clippy::print_stdout, reason = "shows the measured times")]
async fn apply_single_changes() -> Duration {
    let cluster = Cluster::new(&[0, 1, 2]);
    // Broker 0 follows 1000 partitions of 200 topics.
    let topics = 0..200u128;
    let id = |number: u128| Bytes::copy_from_slice(Uuid::from_u128(1000 + number).as_bytes());
    let mut records = Vec::new();
    for number in topics {
        records.push(Record::from(TopicRecord {
            id: id(number),
            name: format!("many{number}"),
            ..TopicRecord::default()
        }));
        records.extend((0..5).map(|partition| {
            Record::from(PartitionRecord {
                topic_id: id(number),
                partition,
                replicas: vec![1, 0],
                isr: vec![1, 0],
                leader: 1,
                ..PartitionRecord::default()
            })
        }));
    }
    let broker = cluster.broker(0);
    // The other brokers do not get the image, so that their opening of files is not measured.
    cluster.isolate(1);
    cluster.isolate(2);
    let begin = Instant::now();
    cluster.shared.add(&records);
    println!("1000 replicas opened in {:?}", begin.elapsed());
    assert_eq!(broker.replicas.all().len(), 1001);
    let change = |number: u128, leader_epoch| PartitionRecord {
        topic_id: id(number),
        partition: 3,
        replicas: vec![1, 0],
        isr: vec![1, 0],
        leader: 0,
        leader_epoch,
        partition_epoch: 1,
        ..PartitionRecord::default()
    };
    let begin = Instant::now();
    for number in 0..10 {
        cluster.shared.add(&[change(number, 1).into()]);
    }
    let each = begin.elapsed() / 10;
    println!("an image with one change among 1000 partitions: {each:?}");
    let led = |number: u128| {
        let key = TopicIdPartition { topic: TopicId(Uuid::from_u128(1000 + number)), partition: 3 };
        broker.replicas.replica(key).unwrap().is_leader()
    };
    assert!((0..10).all(led) && !led(10));
    cluster.stop().await;
    each
}

#[tokio::test(flavor = "multi_thread")]
async fn other_clients_with_the_replica_id_of_a_follower_are_consumers() {
    let cluster = Cluster::with(&[0, 1], &[("replica.lag.time.max.ms", "600000")], &[]);
    assert_eq!(cluster.produce(0, "committed", -1).await, 0);
    cluster.isolate(1);
    assert_eq!(cluster.produce(0, "not committed", 1).await, 0);
    let broker = cluster.broker(0);
    let another = Network { shared: Arc::clone(&cluster.shared), from: BrokerId(2) };
    // A follower's fetch at the log end would commit the second record.
    for (offset, has_records) in [(2, false), (0, true), (1, false)] {
        let replica_state = ReplicaState { replica_id: 1, replica_epoch: 101 };
        let request = FetchRequest { replica_state, ..fetch(offset, "") };
        let responses = [
            answered::<FetchRequest>(start(&broker, &request, 18)).await,
            another.ask(BrokerId(0), request, TIMEOUT).await.unwrap(),
        ];
        for response in responses {
            let data = &response.responses[0].partitions[0];
            assert_eq!((response.error_code, data.error_code, data.high_watermark), (0, 0, 1));
            assert_eq!(!data.records.as_ref().unwrap().is_empty(), has_records, "offset {offset}");
        }
    }
    let partition = ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() };
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions: vec![partition] }];
    let request = ListOffsetsRequest { replica_id: 1, topics, ..ListOffsetsRequest::default() };
    let latest = answered::<ListOffsetsRequest>(start(&broker, &request, ListOffsetsRequest::MAX_VERSION)).await;
    let latest = &latest.topics[0].partitions[0];
    assert_eq!((latest.error_code, latest.offset), (0, 1), "the high watermark, not the log end offset");
    // Only the replica id for debugging reveals the log end offset, and is answered by a follower.
    for (replica_id, id, expected) in [(-2, 0, (0, 2)), (-2, 1, (0, cluster.log_end(1).unwrap())), (-1, 1, (6, -1))] {
        let request = ListOffsetsRequest { replica_id, ..request.clone() };
        let started = start(&cluster.broker(id), &request, ListOffsetsRequest::MAX_VERSION);
        let listed = answered::<ListOffsetsRequest>(started).await;
        let listed = &listed.topics[0].partitions[0];
        assert_eq!((listed.error_code, listed.offset), expected, "replica id {replica_id} at broker {id}");
    }
    cluster.stop().await;
}

fn numbered(sequence: i32) -> ProduceRequest {
    let options = BatchOptions::idempotent(7, 0, sequence);
    produce_by_id(KEY.topic.0, batch_of(options, b"v"), -1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_has_the_producer_state() {
    let cluster = Cluster::new(&[0, 1, 2]);
    let ask = async |broker: i32, sequence| {
        let response = answered::<ProduceRequest>(start(&cluster.broker(broker), &numbered(sequence), 13)).await;
        let partition = &response.responses[0].partition_responses[0];
        (partition.error_code, partition.base_offset)
    };
    for sequence in 0..6 {
        assert_eq!(ask(0, sequence).await, (0, i64::from(sequence)));
    }
    cluster.isolate(0);
    cluster.set_state(0, BrokerState::Fenced);
    let leader = cluster.shared.partition().leader.unwrap().0;
    for sequence in (1..6).rev() {
        assert_eq!(ask(leader, sequence).await, (0, i64::from(sequence)), "the same response as to the first request");
    }
    // As in Kafka, an older batch looks like a gap in the sequence.
    assert_eq!(ask(leader, 0).await, (ErrorCode::OutOfOrderSequenceNumber.code(), -1));
    assert_eq!(ask(leader, 6).await, (0, 6));
    cluster.stop().await;
}
