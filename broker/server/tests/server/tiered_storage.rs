// SPDX-License-Identifier: Apache-2.0
//! Requests for records that are only in the object store, while that works, is down, or has lost an object.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;

use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async, wait_until_async};
use odradek_model::Offset;
use odradek_objects::StoreErrorKind;
use odradek_records::{Batches, Compression};
use odradek_server::queues::client::{initialize, read};
use odradek_share_state::StartAt;
use odradek_wire::messages::AcknowledgeType::{Reject, Release};
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, DescribeLogDirsRequest, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic,
};
use odradek_wire::{ErrorCode, Records};

use crate::dead_letters::{ENABLE, TOPIC_NAME, records, set_topic, wait_for_start};
use crate::share_fetch::Queue;
use crate::support::replicated_cluster::fetch;
use crate::support::share_worker::{LONG_WAIT_MS, acquired};
use crate::support::{WITH_STORE, later};

/// A wait that only a wake-up ends within a test.
const LONG_FETCH_WAIT: &str = "300000";

async fn tiered_queue(remote_fetch_wait_ms: &str) -> Queue {
    let queue = Queue::new(&[
        WITH_STORE,
        ("remote.fetch.max.wait.ms", remote_fetch_wait_ms),
        ("remote.log.manager.task.interval.ms", "5"),
        ("remote.log.manager.task.retry.backoff.ms", "100"),
        ("remote.log.upload.interval.ms", "1"),
    ])
    .await;
    queue.broker.tiering.as_ref().unwrap().spawn_tasks(&queue.served.tasks, &queue.served.stopping);
    set_topic(&queue, "t", "remote.storage.enable", "true").await;
    queue
}

/// Waits until all records are uploaded, and deletes them from the volume.
async fn move_to_store(queue: &Queue) {
    let replica = queue.broker.replicas.replica(queue.key.partition).unwrap();
    let end = replica.log_end();
    let is_uploaded = || {
        queue.served.cluster.clock.advance(1);
        replica.tiered_facts().is_some_and(|facts| facts.state.tiered_end() == end)
    };
    wait_until_async("the records are uploaded", is_uploaded).await;
    let (owned, now_ms) = (Arc::clone(&replica), queue.broker.platform.clock.now_ms());
    tokio::task::spawn_blocking(move || owned.delete_local_below(end, now_ms).unwrap()).await.unwrap();
    assert_eq!(replica.view(None).unwrap().local_start().0, end);
}

fn set_store_down(queue: &Queue, is_down: bool) {
    queue.served.cluster.folder.store.set_outage(is_down.then_some(StoreErrorKind::Unavailable));
}

/// The error code, the high watermark and the base offsets of the batches, for one fetch offset in each of these topics.
async fn consume(queue: &Queue, offsets: &[(&str, Offset)]) -> Vec<(i16, Offset, Vec<Offset>)> {
    let mut request = fetch(0, "");
    request.topics.clear();
    for (name, offset) in offsets {
        let mut topic = fetch(*offset, "").topics.remove(0);
        topic.topic_id = queue.broker.image().topic(name).unwrap().id.0;
        request.topics.push(topic);
    }
    let response = later(&queue.broker, &request, 18).await;
    let results = response.responses.into_iter().flat_map(|topic| topic.partitions).map(|data| {
        let bytes = data.records.and_then(Records::into_bytes).unwrap_or_default();
        let bases = Batches::new(&bytes).map(|batch| batch.unwrap().header.base_offset).collect();
        (data.error_code, data.high_watermark, bases)
    });
    results.collect()
}

/// The error code and the offset.
async fn list_offset(queue: &Queue, timestamp: i64, timeout_ms: i32) -> (i16, Offset) {
    let partitions = vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: -1, timestamp }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms, ..ListOffsetsRequest::default() };
    let listed = later(&queue.broker, &request, 11).await.topics.remove(0).partitions.remove(0);
    (listed.error_code, listed.offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_remote_records_only_if_it_has_no_others() {
    let mut queue = tiered_queue(LONG_FETCH_WAIT).await;
    queue.add(2).await;
    move_to_store(&queue).await;
    queue.served.cluster.topic("local", &[&[0]]).await;
    queue.key.partition.topic = queue.broker.image().topic("local").unwrap().id;
    queue.add(1).await;
    set_store_down(&queue, true);
    assert_eq!(consume(&queue, &[("t", 0), ("local", 0)]).await, [(0, 2, vec![]), (0, 1, vec![0])]);
    set_store_down(&queue, false);
    assert_eq!(consume(&queue, &[("t", 1)]).await, [(0, 2, vec![0])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_is_no_error_and_only_a_deletion_gets_past_a_lost_object() {
    let queue = tiered_queue("20").await;
    queue.add(2).await;
    move_to_store(&queue).await;
    set_store_down(&queue, true);
    assert_eq!(consume(&queue, &[("t", 0)]).await, [(0, 2, vec![])]);

    let store = &queue.served.cluster.folder.store;
    for key in store.objects().keys().filter(|key| !key.contains("/snapshots/")) {
        store.remove(key);
    }
    set_store_down(&queue, false);
    let fails = async || {
        let results = consume(&queue, &[("t", 0)]).await;
        ensure!(results[0].0 == ErrorCode::KafkaStorageError.code(), "{results:?}");
        Ok(())
    };
    eventually_async(TIMEOUT, fails).await.unwrap();

    set_store_down(&queue, true);
    for (offset, expected) in [(3, (1, -1)), (-1, (0, 2))] {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
        let response = later(&queue.broker, &DeleteRecordsRequest { topics, timeout_ms: LONG_WAIT_MS }, 2).await;
        let result = &response.topics[0].partitions[0];
        assert_eq!((result.error_code, result.low_watermark), expected);
    }
    assert_eq!(consume(&queue, &[("t", 0)]).await[0].0, ErrorCode::OffsetOutOfRange.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_cover_the_store_and_time_out_while_it_is_down() {
    let queue = tiered_queue("20").await;
    let start_ms = queue.broker.platform.clock.now_ms();
    queue.add_batch(b"old", &[0, 600_000, 5], Compression::None).await;
    move_to_store(&queue).await;
    set_store_down(&queue, true);
    queue.add(1).await;
    for (timestamp, offset) in [(-2, 0), (-4, 3), (-5, 2), (-6, 3), (start_ms + 600_001, -1)] {
        assert_eq!(list_offset(&queue, timestamp, 20).await, (0, offset), "{timestamp}");
    }
    assert_eq!(list_offset(&queue, start_ms, 20).await, (ErrorCode::RequestTimedOut.code(), -1));

    let described =
        later(&queue.broker, &DescribeLogDirsRequest { topics: None, load_detail: 0 }, 4).await.results.remove(0);
    let tiered = &described.topics.iter().find(|topic| &*topic.name == "t").unwrap().partitions[0].tiered;
    assert!(described.tiered_storage.is_configured && tiered.is_tiered && tiered.remote_bytes > 0, "{described:?}");
    assert_eq!((tiered.local_start, tiered.tiered_end), (3, 3));

    set_store_down(&queue, false);
    for (timestamp, offset) in [(start_ms, 0), (start_ms + 1, 1), (-3, 1)] {
        assert_eq!(list_offset(&queue, timestamp, LONG_WAIT_MS).await, (0, offset), "{timestamp}");
    }
    initialize(&queue.broker.queues, queue.key.clone(), 2, StartAt::Time(start_ms + 1)).await.unwrap();
    assert_eq!(read(&queue.broker.queues, queue.key.clone()).await.unwrap().start_offset, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_survives_an_outage_and_does_not_stop_new_jobs() {
    let queue = tiered_queue("20").await;
    let mut worker = queue.worker("w");
    queue.add(1).await;
    assert_eq!(worker.take().await, [(0, 0, 1)]);
    assert_eq!(worker.acknowledge(0, 0, Release).await, ErrorCode::None);
    move_to_store(&queue).await;
    set_store_down(&queue, true);
    assert_eq!(acquired(&worker.fetch(20).await), []);
    queue.add(1).await;
    assert_eq!(worker.take().await, [(1, 1, 1)]);
    set_store_down(&queue, false);
    assert_eq!(worker.take().await, [(0, 0, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_waits_for_its_remote_record_and_lets_others_pass() {
    let queue = tiered_queue("20").await;
    queue.served.cluster.topic("dlq.t", &[&[0]]).await;
    set_topic(&queue, "dlq.t", ENABLE, "true").await;
    queue.set(TOPIC_NAME, "dlq.t").await;
    let mut worker = queue.worker("w");
    queue.add_batch(b"remote", &[0], Compression::None).await;
    assert_eq!(worker.take().await, [(0, 0, 1)]);
    move_to_store(&queue).await;
    set_store_down(&queue, true);
    queue.add(1).await;
    assert_eq!(worker.take().await, [(1, 1, 1)]);
    assert_eq!(worker.acknowledge(0, 1, Reject).await, ErrorCode::None);
    let sizes = || records(&queue, "dlq.t").into_iter().map(|(_, size, _)| size).collect::<Vec<_>>();
    wait_until_async("the local job has its letter", || !sizes().is_empty()).await;
    set_store_down(&queue, false);
    wait_for_start(&queue, 2).await;
    assert_eq!(sizes(), [Some(3), Some(6)]);
}
