// SPDX-License-Identifier: Apache-2.0
//! DeleteRecords with three replicas, and where it is refused.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use odradek_harness::wait_until_async;
use odradek_metadata::BrokerState;
use odradek_model::OFFSETS_TOPIC;
use odradek_wire::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};

use crate::settings::{SET, TOPIC, alter_one, changes};
use crate::support::cluster::Cluster as OneBroker;
use crate::support::later;
use crate::support::replicated_cluster::{Cluster, KEY};

/// Low watermark and error code.
async fn delete_at(
    cluster: &Cluster,
    broker: i32,
    (topic, partition_index, offset): (&str, i32, i64),
    timeout_ms: i32,
    version: i16,
) -> (i64, i16) {
    let partitions = vec![DeleteRecordsPartition { partition_index, offset }];
    let request =
        DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name: topic.into(), partitions }], timeout_ms };
    let mut response = later(&cluster.broker(broker), &request, version).await;
    let result = response.topics.remove(0).partitions.remove(0);
    assert_eq!(result.partition_index, partition_index);
    (result.low_watermark, result.error_code)
}

async fn delete(cluster: &Cluster, offset: i64) -> (i64, i16) {
    delete_at(cluster, 0, ("t", 0, offset), 15_000, 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_on_all_live_replicas_before_the_response() {
    let cluster = Cluster::new(&[0, 1, 2]);
    for _ in 0..6 {
        assert_eq!(cluster.produce(0, "a", -1).await, 0);
    }
    let log_starts =
        || [0, 1, 2].map(|id| cluster.broker(id).replicas.replica(KEY).unwrap().checkpointed_offsets().log_start);
    for version in 0..=2 {
        let offset = 1 + i64::from(version);
        assert_eq!(delete_at(&cluster, 0, ("t", 0, offset), 15_000, version).await, (offset, 0));
        assert_eq!(log_starts(), [offset; 3], "{version}");
    }
    assert_eq!(delete(&cluster, 1).await, (3, 0), "these are deleted already");
    assert_eq!((delete(&cluster, 7).await, delete(&cluster, -2).await), ((-1, 1), (-1, 1)));
    assert_eq!(delete_at(&cluster, 1, ("t", 0, 4), 15_000, 2).await, (-1, 6), "a follower");
    assert_eq!(delete_at(&cluster, 0, ("t", 1, 4), 15_000, 2).await, (-1, 3));
    assert_eq!(delete_at(&cluster, 0, ("none", 0, 4), 15_000, 2).await, (-1, 3));
    assert_eq!(cluster.consume(0, 0, "").await.error_code, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_ends_the_wait_of_the_fetches_of_followers() {
    let cluster = Cluster::without_fetch_timeouts();
    let log_starts =
        || [0, 1, 2].map(|id| cluster.broker(id).replicas.replica(KEY).unwrap().checkpointed_offsets().log_start);
    for _ in 0..10 {
        assert_eq!(cluster.produce(0, "a", -1).await, 0);
        let end = cluster.log_end(0).unwrap();
        assert_eq!(delete(&cluster, -1).await, (end, 0));
        assert_eq!(log_starts(), [end; 3]);
    }
    assert_eq!(cluster.consume(0, 0, "").await.error_code, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_waits_for_unreachable_replicas_until_they_are_fenced() {
    let cluster = Cluster::new(&[0, 1, 2]);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    wait_until_async("followers learn what is committed", || (0..3).all(|id| cluster.high_watermark(id) == 1)).await;
    cluster.isolate(2);
    assert_eq!(delete_at(&cluster, 0, ("t", 0, 1), 200, 2).await, (0, 7));
    assert_eq!(
        cluster.broker(0).replicas.replica(KEY).unwrap().checkpointed_offsets().log_start,
        1,
        "its own records are deleted"
    );
    let deletion = delete(&cluster, 1);
    let fenced = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        cluster.set_state(2, BrokerState::Fenced);
    };
    assert_eq!(tokio::join!(deletion, fenced).0, (1, 0));
    cluster.stop().await;
}

/// The error code of a deletion at the log start.
async fn deletion_error(cluster: &OneBroker, topic: &str) -> i16 {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 0 }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let response = cluster.ask(&DeleteRecordsRequest { topics, timeout_ms: 1_000 }, 2).await;
    response.topics[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_internal_topics_cannot_be_deleted() {
    let cluster = OneBroker::new(1);
    cluster.topic(OFFSETS_TOPIC, &[&[0]]).await;
    assert_eq!(deletion_error(&cluster, OFFSETS_TOPIC).await, 17);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_topics_that_are_only_compacted_cannot_be_deleted() {
    let cluster = OneBroker::new(1);
    cluster.topic("t", &[&[0]]).await;
    for (policy, code) in [("compact", 44), ("compact,delete", 0), ("delete", 0)] {
        let change = changes(TOPIC, "t", &[("cleanup.policy", SET, Some(policy))]);
        assert_eq!(alter_one(&cluster, change).await.0, 0);
        assert_eq!(deletion_error(&cluster, "t").await, code, "{policy}");
    }
}
