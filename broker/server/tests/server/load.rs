// SPDX-License-Identifier: Apache-2.0
//! The report of a broker's load. The tests run the meter's ticks themselves.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::sync::Arc;

use anyhow::ensure;
use bytes::Bytes;
use odradek_harness::{TIMEOUT, eventually_async, wait_until_async};
use odradek_metadata::BrokerState;
use odradek_metadata::records::{RemoveTopicRecord, UnregisterBrokerRecord};
use odradek_model::{CoordinatorKind, LEADER_RACK, PINNED, Planted, TopicId};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_security::acl::{Operation, ResourceType};
use odradek_server::broker::Broker;
use odradek_server::planted::PlantedBug;
use odradek_wire::messages::{
    CreateAclsRequest, DescribeLogDirsRequest, LoadAverages, LoadReport, ProduceRequest, TopicLoadReport, TrafficRates,
};
use uuid::Uuid;

use crate::authorization::{SETTINGS, ask_as};
use crate::dead_letters::{reject, wait_for_start, with_dead_letters};
use crate::support::replicated_cluster::{Cluster, TOPIC, code, fetch, produce};
use crate::support::requests::allow;
use crate::support::{self, connection_from, later};

fn request(load_detail: i8) -> DescribeLogDirsRequest {
    DescribeLogDirsRequest { topics: Some(Vec::new()), load_detail }
}

async fn report(broker: &Arc<Broker>, detail: i8) -> LoadReport {
    later(broker, &request(detail), 4).await.results.remove(0).load
}

/// Runs a tick. The first one starts the meter, takes all traffic so far, and computes the totals.
pub(crate) fn tick(broker: &Broker) {
    if broker.replicas.load.snapshot().is_none() {
        broker.replicas.load.start(broker.platform.clock.monotonic());
    }
    broker.replicas.measure_load();
}

async fn measure(broker: &Arc<Broker>, detail: i8) -> LoadReport {
    tick(broker);
    report(broker, detail).await
}

fn topic<'a>(report: &'a LoadReport, name: &str) -> &'a TopicLoadReport {
    report.topics.iter().find(|topic| topic.name == name).unwrap_or_else(|| panic!("no {name} in {report:?}"))
}

/// A cluster whose followers stay in the ISR on a slow machine.
fn cluster(replicas: &[i32]) -> Cluster {
    Cluster::with(replicas, &[("replica.lag.time.max.ms", "600000")], &[])
}

async fn write(broker: &Arc<Broker>, name: &str, value: &str) {
    let mut request = produce(value, -1);
    request.topic_data[0].topic_id = broker.image().topic(name).unwrap().id.0;
    assert_eq!(code(&later(broker, &request, 13).await), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reports_the_load_that_it_causes_on_each_broker() {
    let cluster = cluster(&[0, 1, 2]);
    let leader = cluster.broker(0);
    for number in 1..=6 {
        let (name, id) = (format!("busy-{number}"), Uuid::from_u128(100 + number));
        cluster.create(&name, TopicId(id), &[0, 1, 2], &[]);
        write(&leader, &name, "record").await;
        let mut read = fetch(0, "");
        read.topics[0].topic_id = id;
        later(&leader, &read, 18).await;
    }
    assert!(!report(&leader, LoadReport::ALL).await.is_reported, "the meter does not run yet");
    let all = measure(&leader, LoadReport::ALL).await;
    assert_eq!(all.topics.len(), 6, "the idle topic has no entry");
    let one = &topic(&all, "busy-1").partitions[0];
    assert!(one.written.hour > 0 && one.growth > 0 && !one.has_locks, "{one:?}");
    let caused: Vec<_> = all.caused.iter().map(|on| (on.broker_id, on.short, on.hour, on.growth)).collect();
    let expected = |(id, times): (i32, i64)| (id, times * one.written.short, times * one.written.hour, 6 * one.growth);
    assert_eq!(caused, [(0, 30), (1, 12), (2, 12)].map(expected));

    let totals = report(&leader, LoadReport::TOTALS).await;
    assert!(totals.caused == all.caused && totals.topics.is_empty() && totals.busiest_topics.is_empty());
    for unknown in [0, 4, -1] {
        assert_eq!(report(&leader, unknown).await, LoadReport::default());
    }
    let follower = measure(&cluster.broker(1), LoadReport::ALL).await;
    assert!(follower.is_reported && follower.caused.is_empty() && follower.topics.is_empty(), "{follower:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_in_a_rack_stay_with_their_broker_and_empty_reads_do_not_count() {
    let cluster = cluster(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "record", -1).await, 0);
    wait_until_async("the follower may serve the record", || cluster.high_watermark(1) == 1).await;
    for (id, rack) in [(0, "rack0"), (1, "")] {
        cluster.consume(id, 0, rack).await;
        let all = measure(&cluster.broker(id), LoadReport::ALL).await;
        let partition = &topic(&all, "t").partitions[0];
        assert!(partition.rack_reads > 0 && all.current.bytes_out > 0, "{all:?}");
        assert_eq!((partition.read, partition.rack_reads), (LoadAverages::default(), all.rack_reads.hour));
        let broker = cluster.broker(id);
        let measured = broker.replicas.load.snapshot().unwrap().measured;
        let heartbeat = broker.replicas.load.heartbeat_load(0, false, measured).unwrap();
        let own_load = 4 * partition.written.hour + partition.rack_reads;
        assert!(heartbeat.caused.contains(&(broker.id, own_load as u64)), "{heartbeat:?}");
    }
    let leader = cluster.broker(0);
    cluster.consume(0, 1, "").await;
    let idle = measure(&leader, LoadReport::BUSIEST).await;
    assert_eq!((idle.current, idle.busiest_partitions.len()), (TrafficRates::default(), 0));
    cluster.consume(0, 0, "a rack without brokers").await;
    assert!(topic(&measure(&leader, LoadReport::ALL).await, "t").partitions[0].read.short > 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reports_the_growth_that_retention_allows() {
    let cluster = cluster(&[0]);
    let leader = cluster.broker(0);
    let topics =
        [("sized", "-1", "5000000"), ("hour", "3600000", "-1"), ("week", "604800000", "-1"), ("all", "-1", "-1")];
    for (id, (name, age, size)) in (100..).zip(topics) {
        let settings = [("retention.ms", age), ("retention.bytes", size), ("segment.bytes", "1048576")];
        cluster.create(name, TopicId(Uuid::from_u128(id)), &[0], &settings);
        write(&leader, name, &"x".repeat(1000)).await;
    }
    let all = measure(&leader, LoadReport::ALL).await;
    let [sized, hour, week, unlimited] = topics.map(|(name, ..)| topic(&all, name).partitions[0].max_growth_bytes);
    let size = leader.replicas.topic("sized").unwrap().partition(0).unwrap().status().size_bytes as i64;
    // The topics have the same rate. The log that keeps a week loses nothing within the six hours of the forecast.
    let in_five_minutes = week / 72;
    // Retention runs every five minutes.
    let excess = 1_048_576 + in_five_minutes - size;
    assert_eq!((sized, hour, unlimited), (5_000_000 + excess, week / 6 + excess, -1));
    assert!(week > 0);
    cluster.stop().await;
}

async fn counts_a_copy(cluster: Cluster) -> bool {
    assert_eq!(cluster.produce(0, "record", -1).await, 0);
    tick(&cluster.broker(0));
    cluster.reassign(&[0, 1]);
    wait_until_async("the copy is complete", || cluster.isr().contains(&1)).await;
    let mut has_traffic = false;
    for id in [0, 1] {
        has_traffic |= measure(&cluster.broker(id), LoadReport::TOTALS).await.current != TrafficRates::default();
    }
    cluster.stop().await;
    has_traffic
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_reassignment_is_no_load() {
    assert!(!counts_a_copy(cluster(&[0])).await);
    assert!(counts_a_copy(Planted::everywhere(PlantedBug::CopiesCountedAsLoad, || cluster(&[0]))).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignments_are_remembered_until_the_topic_is_deleted() {
    let cluster = cluster(&[0, 1]);
    // Whether the partition was copied, if it has moved.
    let moved = async |id: i32| {
        let all = measure(&cluster.broker(id), LoadReport::ALL).await;
        all.topics.first().and_then(|topic| topic.moved.first()).map(|moved| moved.copied_ms_ago >= 0)
    };
    assert_eq!(cluster.produce(0, "record", -1).await, 0);
    assert_eq!(moved(0).await, None);
    cluster.set_state(0, BrokerState::Fenced);
    assert_eq!(moved(1).await, None, "an election is not a move");
    cluster.reassign(&[1, 0]);
    assert_eq!([moved(1).await, moved(2).await], [Some(false), None]);
    cluster.reassign(&[1, 2]);
    wait_until_async("the copy is complete", || !cluster.shared.partition().is_reassigning()).await;
    cluster.reassign(&[2, 1]);
    assert_eq!([moved(0).await, moved(1).await, moved(2).await], [Some(true); 3]);
    let former = report(&cluster.broker(0), LoadReport::ALL).await;
    assert!(topic(&former, "t").partitions[0].written.hour > 0, "the averages outlive the replica");

    cluster.shared.add(&[RemoveTopicRecord { id: Bytes::copy_from_slice(TOPIC.0.as_bytes()) }.into()]);
    cluster.create("t", TopicId(Uuid::from_u128(78)), &[1, 2], &[]);
    for broker in (0..3).map(|id| cluster.broker(id)) {
        let (meter, now) = (&broker.replicas.load, broker.platform.clock.monotonic());
        assert!(meter.partitions().is_empty() && meter.moves(now).is_empty());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_reports_zones_and_pins_and_leaders_count_themselves_as_misplaced() {
    let cluster = cluster(&[0]);
    let topics = [
        ("away", "rack1", "false"),
        ("pinned", "rack1", "true"),
        ("home", "rack0", "false"),
        ("none", "rack2", "false"),
    ];
    for (id, (name, rack, pinned)) in (100..).zip(topics) {
        cluster.create(name, TopicId(Uuid::from_u128(id)), &[0, 1], &[(LEADER_RACK, rack), (PINNED, pinned)]);
    }
    for (id, misplaced) in [(0, 1), (2, 0)] {
        let all = measure(&cluster.broker(id), LoadReport::ALL).await;
        assert_eq!((all.misplaced_leaders, all.topics.len()), (misplaced, 4));
        assert!(topic(&all, "pinned").is_pinned && topic(&all, "away").leader_rack == "rack1");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_fetches_dead_letters_and_coordinators_count() {
    let queue = with_dead_letters().await;
    queue.add(1).await;
    reject(&queue, 0, 0).await;
    wait_for_start(&queue, 1).await;
    let all = measure(&queue.broker, LoadReport::ALL).await;
    let jobs = &topic(&all, "t").partitions[0];
    assert!(jobs.has_locks && jobs.read.short > 0, "{jobs:?}");
    for name in ["dead", CoordinatorKind::Share.topic()] {
        assert!(topic(&all, name).partitions[0].written.short > 0, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_busiest_come_first_and_only_visible_topics_are_named() {
    let cluster = support::cluster::Cluster::with_settings(1, &SETTINGS);
    for (name, value) in [("open", "short"), ("closed", "a longer record")] {
        cluster.topic(name, &[&[0]]).await;
        write(&cluster.broker, name, value).await;
    }
    let may_describe = |resource_type, name| allow("alice", Operation::Describe, resource_type, name);
    let creations =
        vec![may_describe(ResourceType::Topic, "open"), may_describe(ResourceType::Cluster, "kafka-cluster")];
    cluster.ask(&CreateAclsRequest { creations }, 3).await;
    let names = |report: &LoadReport| {
        let busiest = report.busiest_partitions.iter().chain(&report.busiest_topics);
        let busiest = busiest.map(|one| format!("{} {}", one.topic, one.partition));
        busiest.chain(report.topics.iter().map(|topic| topic.name.to_string())).collect::<Vec<_>>().join(", ")
    };
    let complete = measure(&cluster.broker, LoadReport::BUSIEST).await;
    assert_eq!(names(&complete), "closed 0, open 0, closed -1, open -1");
    for (detail, expected) in [(LoadReport::BUSIEST, "open 0, open -1"), (LoadReport::ALL, "open")] {
        let limited = ask_as(&cluster, "alice", request(detail)).await.results.remove(0).load;
        assert_eq!((names(&limited).as_str(), limited.current), (expected, complete.current));
        assert!(ask_as(&cluster, "bob", request(detail)).await.results.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_counts_even_if_its_producer_does_not_wait_for_the_followers() {
    let cluster = cluster(&[0, 1, 2]);
    let leader = cluster.broker(0);
    let mut request = produce("record", -1);
    request.timeout_ms = 0;
    // The followers may be faster than the timer, so a single write would prove little.
    for _ in 0..20 {
        later(&leader, &request, 13).await;
        assert!(measure(&leader, LoadReport::TOTALS).await.current.writes > 0);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_is_replayed_during_the_start_begins_no_cooldown() {
    let cluster = cluster(&[0, 1]);
    cluster.reassign(&[1, 0]);
    let all = measure(&cluster.broker(0), LoadReport::ALL).await;
    assert!(all.is_reported && all.topics.iter().all(|topic| topic.moved.is_empty()), "{all:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_follow_the_leader_if_the_cluster_has_only_one_rack() {
    let cluster = cluster(&[0]);
    for other in cluster.broker(0).image().brokers().filter(|other| other.id.0 != 0) {
        cluster.shared.add(&[UnregisterBrokerRecord { broker_id: other.id.0, broker_epoch: other.epoch }.into()]);
    }
    assert_eq!(cluster.produce(0, "record", -1).await, 0);
    cluster.consume(0, 0, "rack0").await;
    let all = measure(&cluster.broker(0), LoadReport::ALL).await;
    assert!(topic(&all, "t").partitions[0].read.short > 0 && all.rack_reads.short == 0, "{all:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_batch_counts_unless_it_is_a_duplicate() {
    let cluster = cluster(&[0]);
    let leader = cluster.broker(0);
    let connection = connection_from("127.0.0.1:1");
    // Returns whether the write was deferred, and whether it was counted.
    let send = async |base_sequence: i32| {
        let options = BatchOptions::idempotent(7, 0, base_sequence);
        let (mut batch, mut request) = (BatchBuilder::new(options), produce("", -1));
        batch.append(leader.platform.clock.now_ms(), None, Some(b"value"), &[]);
        request.topic_data[0].partition_data[0].records = Some(batch.build());
        let start = || support::start_from(&leader, &request, 13, &connection);
        let (started, is_deferred) = connection.writes.start_request(true, start);
        assert_eq!(code(&support::decode::<ProduceRequest>(started.outcome().await, 13)), 0);
        (is_deferred, measure(&leader, LoadReport::TOTALS).await.current.writes > 0)
    };
    for sequence in 0..2 {
        assert!(send(sequence).await.1);
    }
    assert_eq!(send(2).await, (true, true));
    // On a slow machine, a disk thread may take over the write. The duplicate then counts as a pending batch.
    eventually_async(TIMEOUT, async || {
        ensure!(send(2).await == (true, false), "the duplicate was counted, or not deferred");
        Ok(())
    })
    .await
    .unwrap();
    cluster.stop().await;
}
