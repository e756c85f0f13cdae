// SPDX-License-Identifier: Apache-2.0
//! What brokers upload to the bucket, and what they delete from it.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use odradek_harness::{TIMEOUT, eventually_async, wait_until_async};
use odradek_objects::Operation;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{ConfigResourceType, DeleteTopicState, DeleteTopicsRequest};

use super::cluster::{COPY_QUOTA, SHORT_LOCAL_RETENTION, TIERED, TieredCluster, pair_bytes};
use super::store::Link;
use super::{LOG_START, TOPIC_SETTINGS, until_offset, value};
use crate::support::{log_start, now_ms};

const FREQUENT_SNAPSHOTS: (&str, &str) = ("remote.log.snapshot.interval.ms", "200");
const SHORT_DELETE_DELAY: (&str, &str) = ("remote.log.delete.delay.ms", "200");
const FREQUENT_LISTINGS: (&str, &str) = ("remote.log.full.listing.interval.ms", "200");

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_partition_causes_no_request_at_a_start_or_while_it_is_idle() {
    let mut tiered = TieredCluster::one_broker(&[FREQUENT_SNAPSHOTS, SHORT_DELETE_DELAY]).await;
    tiered.create(&[0], &TOPIC_SETTINGS).await;
    tiered.write(0..20).await;
    tiered.until_local_start(0, 20).await;
    tiered.shut_down(0).await;
    tiered.store.requests.lock().clear();
    tiered.restart(0).await;
    until_offset(&mut tiered.client().await, LOG_START, |start| start == 0).await;

    // Each round of the bucket manager deletes older snapshots. Only its first round lists the cluster's whole prefix.
    let store = &tiered.store;
    let rounds = || store.requests.lock().iter().filter(|request| request.operation == Operation::Delete).count();
    wait_until_async("the bucket manager's first round is over", || rounds() >= 2).await;
    let requests = store.requests_for_records();
    for request in &requests {
        assert_eq!((request.operation, request.key.matches('/').count()), (Operation::List, 1), "{request:?}");
    }
    let before = rounds();
    wait_until_async("the bucket manager runs three more rounds", || rounds() >= before + 3).await;
    assert_eq!(store.requests_for_records(), requests);
    tiered.assert_readable(0, 0..20).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_topic_that_is_deleted_while_its_leader_and_the_store_are_down_leaves_no_object() {
    let not_kept = ("remote.log.deleted.topic.retention.ms", "0");
    let mut tiered = TieredCluster::three_brokers(&[FREQUENT_SNAPSHOTS, SHORT_DELETE_DELAY, not_kept]).await;
    let [_, leader, _] = tiered.controller_first().await;
    tiered.create(&[leader], &[TIERED]).await;
    tiered.write(0..6).await;
    tiered.until_tiered_end(leader, 6).await;
    tiered.store.fail();
    tiered.cluster.kill(leader).await;
    let topics = vec![DeleteTopicState { name: Some("t".into()), ..DeleteTopicState::default() }];
    let deletion = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
    assert_eq!(tiered.client().await.call(deletion).await.unwrap().responses[0].error_code, 0);
    assert_eq!(tiered.store.objects().len(), 3);

    tiered.store.recover();
    wait_until_async("the objects are deleted", || tiered.store.objects().is_empty()).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tiered_offset_ends_up_in_one_object_although_two_leaders_had_different_segments() {
    let settings = [FREQUENT_SNAPSHOTS, SHORT_DELETE_DELAY, FREQUENT_LISTINGS, ("remote.log.object.bytes", "9000")];
    let mut tiered = TieredCluster::three_brokers(&settings).await;
    // The first leader uploads a segment of two batches, but never learns that it has succeeded.
    tiered.store.lose_responses();
    tiered.create(&[0], &[TIERED, ("internal.segment.bytes", "5000")]).await;
    tiered.write(0..6).await;
    tiered.store.until_exactly(0..4).await;
    tiered.write(6..20).await;
    tiered.set_topic(&[("internal.segment.bytes", "100000")]).await;
    tiered.move_to(&[1, 0]).await;
    let overlaps = || tiered.store.objects().iter().any(|object| object.offsets == (0..8));
    wait_until_async("the second leader uploads an overlapping object", overlaps).await;

    tiered.store.recover();
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    tiered.store.until_exactly(0..20).await;
    for broker in [0, 1] {
        tiered.until_local_start(broker, 20).await;
        tiered.assert_readable(broker, 0..20).await;
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tiered_retention_counts_each_byte_once_through_100_leader_changes_and_failed_uploads() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let (ten_batches, longest_ms) = ((10 * pair_bytes()).to_string(), i64::MAX.to_string());
    let settings = [TIERED, ("retention.bytes", ten_batches.as_str()), ("retention.ms", longest_ms.as_str())];
    tiered.create(&[0, 1], &settings).await;
    // Nine batches are both in the bucket and on the volumes.
    tiered.write(0..18).await;
    tiered.until_tiered_end(0, 18).await;
    let mut clients = [tiered.cluster.client(0).await, tiered.cluster.client(1).await];
    for leader in [1_usize, 0].repeat(50) {
        tiered.move_to(&[leader, 1 - leader]).await;
        until_offset(&mut clients[leader], LOG_START, |start| start == 0).await;
    }
    tiered.write(18..20).await;
    tiered.until_tiered_end(0, 20).await;
    assert_eq!(log_start(&mut clients[0], "t").await, 0);

    // The eleventh batch displaces exactly one object, however often it is uploaded.
    tiered.store.lose_responses();
    tiered.store.requests.lock().clear();
    tiered.write(20..22).await;
    let puts = || tiered.store.requests_for_records().iter().filter(|one| one.operation == Operation::Put).count();
    wait_until_async("the upload is repeated", || puts() >= 3).await;
    tiered.store.recover();
    let live = tiered.store.objects().into_iter().filter(|object| object.offsets.start >= 2);
    let sizes: BTreeMap<_, _> =
        live.map(|object| (object.offsets.start, tiered.store.memory.object(&object.key).unwrap().len())).collect();
    let stored_bytes = sizes.values().sum::<usize>() as i64;
    assert_eq!(sizes.len(), 10);
    tiered.until_replicas(0, |replica| (replica.tiered_end, replica.remote_bytes) == (22, stored_bytes)).await;
    assert_eq!(log_start(&mut clients[0], "t").await, 2);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_tiered_storage_off_and_on_starts_a_generation_without_a_gap() {
    let mut tiered = TieredCluster::one_broker(&[FREQUENT_SNAPSHOTS, SHORT_DELETE_DELAY, FREQUENT_LISTINGS]).await;
    tiered.create(&[0], &TOPIC_SETTINGS).await;
    tiered.write(0..4).await;
    tiered.until_local_start(0, 4).await;
    let first_generation = tiered.store.objects()[0].generation;
    tiered.store.hang();
    tiered.write(4..8).await;
    tiered.set_topic(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]).await;
    tiered.until_replicas(0, |replica| !replica.is_tiered).await;
    tiered.write(8..12).await;

    tiered.store.recover();
    tiered.set_topic(&[TIERED]).await;
    tiered.until_local_start(0, 12).await;
    tiered.store.until_exactly(4..12).await;
    assert!(tiered.store.objects().iter().all(|object| object.generation > first_generation));
    assert_eq!(tiered.fetch(0, 3, 1).await.error_code, ErrorCode::OffsetOutOfRange.code());
    tiered.assert_readable(0, 4..12).await;
    tiered.cluster.kill_all().await;
}

/// A record whose key is an offset, with the value for that offset or as a tombstone.
fn keyed(key: i64, has_value: bool) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now_ms(), Some(key.to_be_bytes().as_slice()), has_value.then(|| value(key)).as_deref(), &[]);
    builder.build()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_topic_that_was_compacted_is_read_across_gaps_and_its_deleted_key_stays_deleted() {
    // Broker 0 never compacts, and uploads only one object.
    let mut tiered = TieredCluster::three_brokers(&[("log.cleaner.backoff.ms", "3600000"), (COPY_QUOTA, "1")]).await;
    tiered.set(ConfigResourceType::Broker, "1", &[("log.cleaner.backoff.ms", "50"), (COPY_QUOTA, "1000000000")]).await;
    let compacted = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
        ("internal.segment.bytes", "1500"),
    ];
    tiered.create(&[0, 1], &compacted).await;
    for (offset, batch) in (0..).zip([keyed(0, true), keyed(1, true), keyed(0, false)]) {
        tiered.append_at(offset, batch).await;
    }
    // The removal of a tombstone takes two passes, and each pass needs a new segment.
    let mut end = 3;
    eventually_async(TIMEOUT, async || {
        tiered.append_at(end, keyed(end, true)).await;
        end += 1;
        tokio::time::sleep(Duration::from_millis(100)).await;
        let offsets = tiered.consume(1, 0..3).await;
        ensure!(offsets == [1], "the follower still has {offsets:?}");
        Ok(())
    })
    .await
    .unwrap();

    // The bucket gets the deleted value, and the next leader has no tombstone to upload after it.
    tiered.set_topic(&[("cleanup.policy", "delete"), TIERED]).await;
    tiered.until_tiered_end(0, 1).await;
    assert_eq!(tiered.consume(0, 0..3).await, [0, 1, 2]);
    tiered.move_to(&[1, 0]).await;
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    let expected: Vec<i64> = (1..end).filter(|offset| *offset != 2).collect();
    for broker in [1, 0] {
        tiered.until_local_start(broker, end).await;
        assert_eq!(tiered.consume(broker, 0..end).await, expected);
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tiered_copy_lag_is_reported_while_the_store_hangs() {
    let series = |name: &str| format!("kafka_server_brokertopicmetrics_remote{name}");
    let mut tiered = TieredCluster::one_broker(&[]).await;
    tiered.create(&[0], &[TIERED, ("internal.segment.bytes", "2500")]).await;
    tiered.write(0..2).await;
    tiered.until_tiered_end(0, 2).await;
    tiered.store.hang();
    tiered.write(2..8).await;
    for (name, expected) in [("copylagbytes", 3 * pair_bytes()), ("copylagsegments", 2), ("logsizebytes", pair_bytes())]
    {
        tiered.until_metric(0, &series(name), |found| found == expected).await;
    }
    tiered.until_metric(0, "odradek_tiered_pending_age_seconds", |seconds| seconds > 0).await;

    tiered.store.recover();
    for (name, expected) in [("copylagbytes", 0), ("copylagsegments", 0), ("logsizebytes", 4 * pair_bytes())] {
        tiered.until_metric(0, &series(name), |found| found == expected).await;
    }
    tiered.until_metric(0, "odradek_tiered_pending_age_seconds", |seconds| seconds == 0).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tiered_copy_quota_holds_uploads_back_until_it_is_raised() {
    let mut tiered = TieredCluster::one_broker(&[(COPY_QUOTA, "1")]).await;
    tiered.create(&[0], &TOPIC_SETTINGS).await;
    tiered.write(0..8).await;
    // The first object uses up the quota for more than half an hour.
    tiered.until_tiered_end(0, 2).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(tiered.store.objects().len(), 1);

    tiered.set(ConfigResourceType::Broker, "", &[(COPY_QUOTA, "1000000000")]).await;
    tiered.until_local_start(0, 8).await;
    tiered.cluster.kill_all().await;
}

/// The simulation checks the same share with tiny objects. This test has objects of 12 MB and the default timeout.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits 80 s for a slow link: make check-stores"]
#[expect(clippy::print_stdout, reason = "the figure is read, not only judged")]
async fn a_tiered_backlog_uses_most_of_a_link_of_10_megabits() {
    const BYTES_PER_SECOND: u32 = 1_250_000;
    // The broker's memory limits an object to 12 batches. Eight such objects need more than the timeout if they share the link.
    const BATCHES: u32 = 8 * 12;
    const BATCH_BYTES: u32 = 1_000_000;
    let settings = [("remote.log.object.bytes", "16777216"), ("remote.log.request.timeout.ms", "60000")];
    let mut tiered = TieredCluster::three_brokers(&settings).await;
    tiered.create(&[0], &[]).await;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now_ms(), None, Some(vec![7; BATCH_BYTES as usize].as_slice()), &[]);
    let batch = builder.build();
    // The last batch does not fit into the eighth object, and so completes it.
    for offset in 0..=BATCHES {
        tiered.append_at(offset.into(), batch.clone()).await;
    }
    tiered.store.uplink.set(Link::new(BYTES_PER_SECOND)).unwrap();
    let begun = Instant::now();
    tiered.set_topic(&[TIERED]).await;
    for committed in (12..=i64::from(BATCHES)).step_by(12) {
        tiered.until_replicas(0, |replica| replica.tiered_end >= committed).await;
    }
    let seconds = begun.elapsed().as_secs_f64();
    let per_cent = 100.0 * f64::from(BATCHES * BATCH_BYTES) / f64::from(BYTES_PER_SECOND) / seconds;
    println!("{BATCHES} MB of records are committed after {seconds:.1} s, which is {per_cent:.0} % of the link");
    assert!(per_cent >= 80.0);
    tiered.cluster.kill_all().await;
}
