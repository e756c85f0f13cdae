// SPDX-License-Identifier: Apache-2.0
//! Consumers of records that are only in the bucket.
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_objects::StoreFaults;
use odradek_records::Batch;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{ConfigResourceType, FetchPartition, PartitionData, PartitionProduceData};

use super::cluster::{GROUP_KEY, TieredCluster, bytes_of};
use super::{TOPIC_SETTINGS, fetch};
use crate::support::{BY_NAME, batch, commit_request, create, fetch_request, now_ms, produce_request};

const NO_READ_AHEAD: (&str, &str) = ("remote.log.read.ahead.bytes", "0");

/// One broker whose records below `end` are only in the bucket, two in each object.
async fn with_remote_records(settings: &[(&str, &str)], end: i64) -> TieredCluster {
    let tiered = TieredCluster::one_broker(settings).await;
    tiered.create(&[0], &TOPIC_SETTINGS).await;
    tiered.write(0..end).await;
    tiered.until_local_start(0, end).await;
    tiered
}

/// Fetches until the response contains one batch or an error.
async fn fetch_one_batch(tiered: &TieredCluster, offset: i64) -> PartitionData {
    eventually_async(TIMEOUT, async || {
        let data = tiered.fetch(0, offset, 1).await;
        ensure!(data.error_code != 0 || !bytes_of(&data).is_empty(), "offset {offset} is pending");
        Ok(data)
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_of_1000_tiered_partitions_serves_all_of_them_within_its_limits() {
    const PARTITIONS: i32 = 1_000;
    const MAX_BYTES: i32 = 1 << 20;
    // A reader may exceed the budget by one block. All records together are 10 MB.
    const MAX_MEMORY_BYTES: i64 = (8 << 20) + (256 << 10);
    let value_of = |partition: i32| partition.to_be_bytes().repeat(2_500);
    let mut tiered = TieredCluster::one_broker(&[]).await;
    let mut client = tiered.client().await;
    assert_eq!(create(&mut client, "t", PARTITIONS, &TOPIC_SETTINGS).await.topics[0].error_code, 0);
    tiered.cluster.partition(0, "t", PARTITIONS - 1, |partition| partition.leader_id == 0).await;
    for first in (0..PARTITIONS).step_by(50) {
        let data =
            |index| PartitionProduceData { index, records: Some(batch(&[value_of(index).as_slice()], now_ms())) };
        let mut request = produce_request("t", bytes::Bytes::new(), -1);
        request.topic_data[0].partition_data = (first..first + 50).map(data).collect();
        let response = client.call_version(&request, BY_NAME).await.unwrap();
        assert!(response.responses[0].partition_responses.iter().all(|result| result.error_code == 0), "{response:?}");
    }
    // Each hundred partitions get a timeout of their own, so that the test does not depend on the speed of the disk.
    for wanted in (100..=PARTITIONS as usize).step_by(100) {
        eventually_async(TIMEOUT, async || {
            let topics = tiered.log_dir(0).await.topics;
            let replicas = topics.iter().filter(|topic| topic.name == "t").flat_map(|topic| &topic.partitions);
            let moved = replicas.filter(|replica| replica.tiered.local_start == 1).count();
            ensure!(moved >= wanted, "the records of only {moved} partitions have left the volume");
            Ok(())
        })
        .await
        .unwrap();
    }

    let mut unread: BTreeSet<i32> = (0..PARTITIONS).collect();
    let (mut progress_at, mut most_partitions) = (Instant::now(), 0);
    while !unread.is_empty() {
        assert!(progress_at.elapsed() < TIMEOUT, "{} partitions got no turn", unread.len());
        let mut request = fetch_request("t", 0, 50, MAX_BYTES);
        let wanted = |partition| FetchPartition { partition, partition_max_bytes: 20_000, ..FetchPartition::default() };
        request.topics[0].partitions = unread.iter().copied().map(wanted).collect();
        let response = client.call_version(&request, BY_NAME).await.unwrap();
        let (before, mut response_bytes) = (unread.len(), 0);
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!(data.error_code, 0, "partition {}", data.partition_index);
            let bytes = bytes_of(data);
            if !bytes.is_empty() {
                let records = Batch::parse(&bytes).unwrap().records().unwrap();
                assert_eq!(records.iter().next().unwrap().unwrap().value.unwrap(), value_of(data.partition_index));
                unread.remove(&data.partition_index);
                response_bytes += bytes.len();
                progress_at = Instant::now();
            }
        }
        assert!(response_bytes <= MAX_BYTES as usize, "the response has {response_bytes} bytes");
        most_partitions = usize::max(most_partitions, before - unread.len());
        // The consumer is slower than the store, so loaded blocks pile up.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let memory_bytes = tiered.metric(0, r#"odradek_tiered_memory_bytes{use="reads"}"#).await.unwrap();
        assert!(memory_bytes <= MAX_MEMORY_BYTES, "remote reads use {memory_bytes} bytes");
    }
    assert!(most_partitions > 1);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_read_outlives_its_fetch_if_each_get_takes_two_seconds() {
    let mut tiered = with_remote_records(&[("remote.log.read.expiry.ms", "600000")], 2).await;
    // The local deletion has read the footer too.
    tiered.store.requests.lock().clear();
    tiered.store.memory.set_faults(StoreFaults { latency: Duration::from_secs(2), ..StoreFaults::default() });
    tiered.assert_readable(0, 0..2).await;
    let requests = tiered.store.requests_for_records();
    for (index, request) in requests.iter().enumerate() {
        assert!(!requests[..index].contains(request), "{request:?} was repeated");
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_read_finds_aborted_transactions_without_the_objects_of_their_markers() {
    let mut tiered = with_remote_records(&[NO_READ_AHEAD], 2).await;
    let mut producers = Vec::new();
    // Each transaction has two records. Two other records come before its marker.
    for (id, offset, committed) in [("a", 2, false), ("b", 7, false), ("c", 12, true)] {
        let transaction = tiered.init_transaction(id).await;
        tiered.write_in(&transaction, offset).await;
        tiered.write(offset + 2..offset + 4).await;
        tiered.end_transaction(&transaction, committed).await;
        producers.push(transaction.producer_id);
    }
    tiered.until_local_start(0, 17).await;

    tiered.store.requests.lock().clear();
    let aborted = fetch_one_batch(&tiered, 2).await.aborted_transactions.unwrap();
    assert_eq!(aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect::<Vec<_>>(), [(producers[0], 2)]);
    // The list in the newest object names the object with the records.
    let objects = tiered.store.objects();
    for request in tiered.store.requests_for_records() {
        assert!(request.key == objects[1].key || request.key == objects.last().unwrap().key, "{request:?}");
    }
    assert_eq!(tiered.consume(0, 0..17).await, [0, 1, 4, 5, 9, 10, 12, 13, 14, 15]);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_damaged_tiered_object_is_a_storage_error_and_is_named() {
    let mut tiered = with_remote_records(&[], 12).await;
    let (store, objects) = (&tiered.store.memory, tiered.store.objects());
    let content = |index: usize| store.object(&objects[index].key).unwrap();
    store.remove(&objects[1].key);
    store.insert(&objects[2].key, content(2).slice(..1_000));
    // One bit of a value, and one bit of the leader epoch, which the checksum of a batch does not cover.
    for (index, position) in [(3, 500), (4, 15)] {
        let mut bytes = content(index).to_vec();
        bytes[position] ^= 1;
        store.insert(&objects[index].key, bytes.into());
    }

    tiered.assert_readable(0, 0..2).await;
    for object in &objects[1..5] {
        let data = fetch_one_batch(&tiered, object.offsets.start).await;
        assert_eq!((data.error_code, bytes_of(&data).len()), (ErrorCode::KafkaStorageError.code(), 0), "{object:?}");
        eventually_async(TIMEOUT, async || {
            let problems = tiered.log_dir(0).await.tiered_storage.problems;
            ensure!(problems.iter().any(|problem| problem.contains(object.key.as_str())), "{object:?}: {problems:?}");
            Ok(())
        })
        .await
        .unwrap();
    }
    tiered.until_metric(0, "odradek_tiered_unreadable_objects_total", |count| count >= 4).await;
    tiered.assert_readable(0, 10..12).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tiered_fetch_quota_withholds_records_without_an_error_until_it_is_raised() {
    const FETCH_QUOTA: &str = "remote.log.manager.fetch.max.bytes.per.second";
    let mut tiered = with_remote_records(&[(FETCH_QUOTA, "1"), NO_READ_AHEAD], 8).await;
    let (mut client, mut next) = (tiered.client().await, 0);
    for _ in 0..10 {
        next += fetch(&mut client, next).await.len() as i64;
    }
    assert!(next <= 2, "only the first read may exceed the quota, but the consumer has reached offset {next}");

    tiered.set(ConfigResourceType::Broker, "", &[(FETCH_QUOTA, "1000000000")]).await;
    tiered.assert_readable(0, next..8).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_of_an_unread_tiered_record_is_unknown_during_an_outage_and_then_reported() {
    const LAG_SECONDS: &str = "odradek_consumergroup_lag_seconds";
    let mut tiered = TieredCluster::one_broker(&[("metrics.refresh.interval.ms", "100")]).await;
    tiered.create(&[0], &TOPIC_SETTINGS).await;
    for (offset, age_ms) in [(0, 7_200_000), (1, 3_600_000), (2, 0)] {
        tiered.append_at(offset, batch(&[b"record"], now_ms() - age_ms)).await;
    }
    tiered.until_local_start(0, 3).await;
    tiered.store.fail();
    let commit = commit_request("g", [(0, 1)], "");
    tiered.call_coordinator((GROUP_KEY, "g"), &commit, 8, |response| response.topics[0].partitions[0].error_code).await;
    tiered.until_metric(0, "kafka_consumergroup_lag", |records| records == 2).await;
    assert_eq!(tiered.metric(0, LAG_SECONDS).await, None);

    tiered.store.recover();
    tiered.until_metric(0, LAG_SECONDS, |seconds| (3_600..4_200).contains(&seconds)).await;
    tiered.cluster.kill_all().await;
}
