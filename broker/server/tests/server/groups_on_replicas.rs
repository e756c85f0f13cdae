// SPDX-License-Identifier: Apache-2.0
//! Groups whose journal has replicas on three brokers: failover of the coordinator, and reads of committed offsets.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_coordinator_tasks::LeadershipUnconfirmed;
use odradek_groups as groups;
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_metadata::{AlterReassignments, BrokerState, ControllerCommand, Reassignment};
use odradek_model::{BrokerId, OFFSETS_TOPIC, TopicId, TopicIdPartition};
use odradek_net::{CloseReason, RequestOutcome, StartedRequest};
use odradek_server::broker::Broker;
use odradek_wire::messages::{OffsetFetchRequest, OffsetFetchRequestGroup};
use tokio::time::timeout;
use uuid::Uuid;

use crate::support::replicated_cluster::{Cluster, TOPIC};
use crate::support::requests::coordinator_commit;
use crate::support::start;

fn commit(offset: i64) -> groups::GroupRequest {
    let partition = groups::PartitionCommit { partition: 0, offset, leader_epoch: -1, metadata: None };
    groups::GroupRequest::Commit(coordinator_commit(
        "g",
        groups::TopicCommit { topic: "t".into(), topic_id: TOPIC, partitions: vec![partition] },
    ))
}

fn committed_offset() -> groups::OffsetFetch {
    groups::OffsetFetch { group_id: "g".into(), member: None, topics: None, require_stable: false }
}

/// The committed offset according to a broker's coordinator.
async fn committed(broker: &Broker) -> Result<i64, groups::GroupError> {
    let read =
        timeout(TIMEOUT, broker.groups.coordinators.read(committed_offset()).wait()).await.expect("the read ends");
    let response = read.expect("the leadership is confirmed")?;
    match response.error {
        Some(error) => Err(error),
        None => Ok(response.topics.first().map_or(-1, |topic| topic.partitions[0].offset)),
    }
}

async fn commit_on(broker: &Broker, offset: i64) -> Option<groups::GroupError> {
    match timeout(TIMEOUT, broker.groups.coordinators.start("g", commit(offset)).wait()).await.expect("a response") {
        Ok(groups::GroupResponse::Commit(response)) => response.topics[0].partitions[0].1,
        Ok(other) => panic!("expected a commit response, got {other:?}"),
        Err(error) => Some(error),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_follow_the_leadership_of_their_journal() {
    let cluster = Cluster::new(&[0, 1, 2]);
    let journal = TopicId(Uuid::from_u128(78));
    cluster.create(OFFSETS_TOPIC, journal, &[0, 1, 2], &[]);
    assert_eq!(commit_on(&cluster.broker(0), 5).await, None);
    assert_eq!(committed(&cluster.broker(0)).await, Ok(5));
    assert_eq!(committed(&cluster.broker(1)).await, Err(groups::GroupError::NotCoordinator));
    let on_all =
        |id| cluster.broker(id).replicas.replica(TopicIdPartition { topic: journal, partition: 0 }).unwrap().log_end();
    assert_eq!([0, 1, 2].map(on_all), [1; 3], "all replicas have the commit before the response");

    cluster.isolate(0);
    // The partitioned broker cannot commit this offset.
    let old = cluster.broker(0);
    let lost = old.groups.coordinators.start("g", commit(99));
    cluster.set_state(0, BrokerState::Fenced);
    let leader = cluster.shared.image.lock().unwrap().topic_by_id(journal).unwrap().partitions[0].leader.unwrap();
    let new = cluster.broker(leader.0);
    let begin = Instant::now();
    while committed(&new).await == Err(groups::GroupError::CoordinatorLoadInProgress) {
        assert!(begin.elapsed() < TIMEOUT, "the journal is loaded");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(committed(&new).await, Ok(5));
    assert_eq!(commit_on(&new, 6).await, None);
    // The old coordinator does not know of the new leader, and must not return its old offsets.
    let reading = tokio::spawn(old.groups.coordinators.read(committed_offset()).wait());
    let begin = Instant::now();
    while !reading.is_finished() {
        assert!(begin.elapsed() < TIMEOUT, "the wait ends");
        cluster.clocks[0].advance(100);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(reading.await.unwrap(), Err(LeadershipUnconfirmed));
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup { group_id: "g".into(), ..OffsetFetchRequestGroup::default() }],
        ..OffsetFetchRequest::default()
    };
    let StartedRequest::Pending(pending) = start(&old, &request, 9) else {
        panic!("the leadership cannot be confirmed")
    };
    let again = old.groups.coordinators.read(committed_offset());

    cluster.connect(0);
    // When the old coordinator learns of the new leader, it closes the connection of waiting requests.
    let outcome = timeout(TIMEOUT, pending).await.expect("the request ends");
    assert!(matches!(outcome, RequestOutcome::Close(CloseReason::Unconfirmed)), "{outcome:?}");
    assert_eq!(timeout(TIMEOUT, again.wait()).await.expect("the read ends"), Err(LeadershipUnconfirmed));
    match timeout(TIMEOUT, lost.wait()).await.expect("the request fails when the leadership is lost") {
        Ok(groups::GroupResponse::Commit(response)) => {
            assert_eq!(response.topics[0].partitions[0].1, Some(groups::GroupError::NotCoordinator));
        }
        other => assert!(matches!(other, Err(groups::GroupError::NotCoordinator)), "{other:?}"),
    }
    assert_eq!(committed(&old).await, Err(groups::GroupError::NotCoordinator));
    // The first broker becomes leader again after its log was truncated and has caught up.
    wait_until_async("it is back in sync", || {
        let image = cluster.shared.image.lock().unwrap();
        image.topic_by_id(journal).unwrap().partitions[0].isr.contains(&BrokerId(0))
    })
    .await;
    cluster.shared.decide(&ControllerCommand::BalanceLeaders);
    let begin = Instant::now();
    while committed(&old).await.is_err() {
        assert!(begin.elapsed() < TIMEOUT, "the first one coordinates again");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(committed(&old).await, Ok(6));
    assert_eq!(committed(&new).await, Err(groups::GroupError::NotCoordinator));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_goes_on_when_the_journal_loses_a_follower() {
    let cluster = with_journal(&[0, 1, 2]);
    let broker = cluster.broker(0);
    let join = groups::GroupRequest::Join(groups::JoinGroup {
        group_id: "g".into(),
        member_id: "".into(),
        group_instance_id: None,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![groups::Protocol { name: "range".into(), metadata: Bytes::new() }],
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        requires_known_member_id: false,
        supports_skipping_assignment: false,
        new_member_suffix: "1".into(),
    });
    let joining = tokio::spawn(broker.groups.coordinators.start("g", join).wait());
    let journal = TopicIdPartition { topic: TopicId(Uuid::from_u128(78)), partition: 0 };
    let epoch = broker.replicas.replica(journal).unwrap().known_leader_epoch();
    let reassignments = vec![Reassignment {
        topic: OFFSETS_TOPIC.into(),
        partition: 0,
        replicas: Some(vec![0, 1]),
        expected_replicas: None,
    }];
    let allow_replication_factor_change = true;
    let command = AlterReassignments { reassignments, allow_replication_factor_change };
    cluster.shared.decide(&ControllerCommand::AlterReassignments(command));
    wait_until_async("the epoch has risen", || broker.replicas.replica(journal).unwrap().known_leader_epoch() > epoch)
        .await;
    let begin = Instant::now();
    while !joining.is_finished() {
        assert!(begin.elapsed() < TIMEOUT, "the rebalance ends");
        cluster.clocks[0].advance(100);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let joined = joining.await.unwrap();
    assert!(matches!(&joined, Ok(groups::GroupResponse::Join(join)) if join.error.is_none()), "{joined:?}");
    cluster.stop().await;
}

/// A cluster whose group journal has these replicas.
fn with_journal(replicas: &[i32]) -> Cluster {
    let cluster = Cluster::new(&[0, 1, 2]);
    cluster.create(OFFSETS_TOPIC, TopicId(Uuid::from_u128(78)), replicas, &[]);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_offsets_are_readable_while_one_other_replica_confirms() {
    let cluster = with_journal(&[0, 1, 2]);
    assert_eq!(commit_on(&cluster.broker(0), 5).await, None);
    // One replica fails together with the controller, so it stays in the ISR.
    cluster.isolate(2);
    assert_eq!(committed(&cluster.broker(0)).await, Ok(5));
    // The two unreachable replicas may have elected a new leader.
    cluster.isolate(1);
    let alone = cluster.broker(0).groups.coordinators.read(committed_offset());
    assert!(!alone.is_ready());
    let wait = alone.wait();
    tokio::pin!(wait);
    assert!(timeout(Duration::from_millis(50), &mut wait).await.is_err());
    cluster.shared.isolated.lock().unwrap().remove(&BrokerId(1));
    cluster.clocks[0].advance(100);
    // The task sleeps by another clock; the next image wakes it.
    cluster.shared.add(&[]);
    let read = timeout(TIMEOUT, wait).await.expect("the other replica responds again");
    assert!(matches!(read, Ok(Ok(ref fetched)) if fetched.error.is_none()), "{read:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sole_member_of_the_isr_needs_no_confirmation() {
    let cluster = with_journal(&[0, 1]);
    assert_eq!(commit_on(&cluster.broker(0), 5).await, None);
    cluster.isolate(1);
    cluster.set_state(1, BrokerState::Fenced);
    let read = cluster.broker(0).groups.coordinators.read(committed_offset());
    assert!(read.is_ready(), "no other replica can lead");
    assert!(read.take_ready().is_ok());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_times_out_may_be_committed_later() {
    let cluster = Cluster::with(&[0, 1, 2], &[("offsets.commit.timeout.ms", "200")], &[]);
    cluster.create(OFFSETS_TOPIC, TopicId(Uuid::from_u128(78)), &[0, 1, 2], &[]);
    let leader = cluster.broker(0);
    assert_eq!(commit_on(&leader, 5).await, None);
    cluster.isolate(1);
    cluster.isolate(2);
    let begin = Instant::now();
    assert_eq!(commit_on(&leader, 6).await, Some(groups::GroupError::CoordinatorNotAvailable));
    assert!(begin.elapsed() >= Duration::from_millis(200), "the commit waits for the replicas: {:?}", begin.elapsed());
    cluster.connect(1);
    cluster.connect(2);
    let begin = Instant::now();
    while committed(&leader).await != Ok(6) {
        assert!(begin.elapsed() < TIMEOUT, "the append is committed after the replicas have returned");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stable_read_ends_while_the_journal_lacks_a_replica() {
    let cluster = Cluster::with(&[0, 1, 2], &[("offsets.commit.timeout.ms", "200")], &[]);
    cluster.create(OFFSETS_TOPIC, TopicId(Uuid::from_u128(78)), &[0, 1, 2], &[]);
    let leader = cluster.broker(0);
    let begin = Instant::now();
    while commit_on(&leader, 5).await.is_some() {
        assert!(begin.elapsed() < TIMEOUT, "the first offset is committed");
    }
    cluster.isolate(2);
    let _in_flight = leader.groups.coordinators.start("g", commit(6));
    let read = leader.groups.coordinators.read(groups::OffsetFetch { require_stable: true, ..committed_offset() });
    let fetched = timeout(TIMEOUT, read.wait()).await.expect("the wait ends").unwrap().unwrap();
    assert_eq!(fetched.topics[0].partitions[0].error, Some(groups::GroupError::UnstableOffsetCommit));
    cluster.stop().await;
}
