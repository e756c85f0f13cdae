// SPDX-License-Identifier: Apache-2.0
//! Restores of a whole cluster and of a deleted topic from the bucket.
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::ensure;
use bytes::Bytes;
use odradek_assembly::PRIVATE_LISTENER;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_model::{PURGE_TOPIC, RESTORE_TOPIC};
use odradek_objects::Operation;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, ApiVersionsRequest, ConfigResourceType, DeleteRecordsPartition,
    DeleteRecordsRequest, DeleteRecordsTopic, DeleteTopicState, DeleteTopicsRequest, ElectionType,
    ReassignablePartition, ReassignableTopic,
};
use odradek_wire::requests;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use uuid::Uuid;

use super::cluster::{ALL_TOPICS, GROUP_KEY, TIERED, TieredCluster, bytes_of};
use super::store::{RecordingStore, with_damaged_block};
use crate::support::cluster::get;
use crate::support::{
    BY_NAME, batch, commit_request, create, fetch_request, frame_of, now_ms, offset_fetch_request, produce,
};

/// The topics beside the ordinary topic `t`, each with its setting.
const OTHER_TOPICS: [(&str, (&str, &str)); 2] = [("tiered", TIERED), ("compacted", ("cleanup.policy", "compact"))];

async fn leader_of(tiered: &TieredCluster, topic: &str) -> usize {
    tiered.cluster.partition(0, topic, 0, |partition| partition.leader_id >= 0).await.leader_id as usize
}

async fn connect_to_leader(tiered: &TieredCluster, topic: &str) -> Connection {
    tiered.cluster.client(leader_of(tiered, topic).await).await
}

/// Writes a value and the tombstone of another key in one batch, and returns its offset.
async fn write_keys(tiered: &TieredCluster, topic: &str) -> i64 {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now_ms(), Some(b"kept".as_slice()), Some(topic.as_bytes()), &[]);
    builder.append(now_ms(), Some(b"deleted".as_slice()), None, &[]);
    let batch = builder.build();
    eventually_async(TIMEOUT, async || {
        let response = produce(&mut connect_to_leader(tiered, topic).await, topic, batch.clone()).await;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(response.base_offset)
    })
    .await
    .unwrap()
}

/// Waits until the leader returns batches from the start of a topic.
async fn read_batches(tiered: &TieredCluster, topic: &str) -> Bytes {
    let request = fetch_request(topic, 0, 50, 1 << 20);
    eventually_async(TIMEOUT, async || {
        let response = connect_to_leader(tiered, topic).await.call_version(&request, BY_NAME).await?;
        let batches = bytes_of(&response.responses[0].partitions[0]);
        ensure!(!batches.is_empty(), "{response:?}");
        Ok(batches)
    })
    .await
    .unwrap()
}

pub(super) async fn commit(tiered: &TieredCluster, group: &str, committed_offset: i64) {
    let request = commit_request(group, [(0, committed_offset)], "");
    tiered
        .call_coordinator((GROUP_KEY, group), &request, 8, |response| response.topics[0].partitions[0].error_code)
        .await;
}

async fn committed(tiered: &TieredCluster, group: &str) -> i64 {
    let request = offset_fetch_request(group);
    let response = tiered.call_coordinator((GROUP_KEY, group), &request, 7, |response| response.error_code).await;
    response.topics[0].partitions[0].committed_offset
}

/// Whether a broker responds to the first request of a connection, instead of closing it.
async fn responds(address: SocketAddr, frame: &[u8]) -> bool {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(frame).await.unwrap();
    tokio::time::timeout(TIMEOUT, stream.read_u32()).await.unwrap().is_ok()
}

async fn assert_closed_to_clients(restoring: &TieredCluster) {
    let (versions, metadata) =
        (frame_of(&ApiVersionsRequest::default(), 0), frame_of(&requests::describe_topic("t"), 12));
    for (id, broker) in restoring.cluster.alive() {
        assert_eq!(broker.restore().unwrap().stage, "Copying");
        assert!(!responds(broker.address("plain").unwrap(), &versions).await);
        if let Some(private) = broker.address(PRIVATE_LISTENER) {
            assert_eq!((responds(private, &versions).await, responds(private, &metadata).await), (true, false));
        }
        assert_eq!(get(broker, "/readyz").await, (503, "restoring\n".to_owned()));
        assert_eq!((get(broker, "/livez").await.0, get(broker, "/startupz").await.0), (200, 200));
        assert_eq!(restoring.metric(id, "odradek_restore_running").await, Some(1));
    }
}

/// Fills a cluster, destroys it, and restores it to this number of brokers, whose own store is `store`.
async fn destroy_and_restore(source: &mut TieredCluster, brokers: usize, store: Arc<RecordingStore>) {
    let replicas: Vec<_> = source.cluster.alive().map(|(id, _)| id).collect();
    source.create(&replicas, &[]).await;
    let (aborted, completed) = (source.init_transaction("aborted").await, source.init_transaction("completed").await);
    source.write(0..2).await;
    source.write_in(&aborted, 2).await;
    source.write_in(&completed, 4).await;
    source.end_transaction(&aborted, false).await;
    source.end_transaction(&completed, true).await;
    commit(source, "behind", 2).await;
    commit(source, "ahead", 100).await;
    let mut written = Vec::new();
    for (topic, setting) in OTHER_TOPICS {
        assert_eq!(create(&mut source.client().await, topic, 1, &[setting]).await.topics[0].error_code, 0);
        assert_eq!(write_keys(source, topic).await, 0);
        written.push((topic, read_batches(source, topic).await));
    }
    let report = source.until_backed_up().await;
    assert_eq!((report.is_enabled, report.unprotected_count), (true, 0));
    source.until_replicas(0, |replica| !replica.is_tiered).await;
    source.cluster.kill_all().await;

    source.store.hang();
    source.store.requests.lock().clear();
    let mut restored = source.begin_restore(brokers, store).await;
    assert_closed_to_clients(&restored).await;
    source.store.recover();
    restored.until_restored().await;
    restored.cluster.until_response(0, "/readyz", (200, "ok\n".to_owned())).await;
    let view = restored.cluster.brokers[0].as_ref().unwrap().restore().unwrap();
    assert!(view.recovery_point_ms >= Some(report.recovery_point_ms) && view.loss_count == 0, "{view:?}");

    for (topic, batches) in written {
        assert_eq!(read_batches(&restored, topic).await, batches, "{topic}");
        assert_eq!(write_keys(&restored, topic).await, 2, "{topic}");
    }
    let next = restored.init_transaction("aborted").await;
    assert!(next.producer_id > aborted.producer_id.max(completed.producer_id));
    restored.write_in(&next, 8).await;
    restored.end_transaction(&next, true).await;
    assert_eq!(restored.consume(leader_of(&restored, "t").await, 0..11).await, [0, 1, 4, 5, 8, 9]);
    assert_eq!((committed(&restored, "behind").await, committed(&restored, "ahead").await), (2, 8));
    restored.until_backed_up().await;
    restored.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_brokers_are_restored_to_one_within_their_store() {
    let mut source = TieredCluster::three_brokers(&ALL_TOPICS).await;
    let store = Arc::clone(&source.store);
    Box::pin(destroy_and_restore(&mut source, 1, store)).await;
    assert!(source.store.requests_for_records().iter().any(|request| request.operation == Operation::Copy));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_is_restored_to_three_that_only_read_its_store() {
    let mut source = TieredCluster::one_broker(&ALL_TOPICS).await;
    Box::pin(destroy_and_restore(&mut source, 3, Arc::new(RecordingStore::new()))).await;
    let requests = source.store.requests.lock().clone();
    assert!(
        requests.iter().all(|request| matches!(request.operation, Operation::Get | Operation::List)),
        "{requests:?}"
    );
}

/// A lost cluster whose topic `t` has four objects of 300 KB with one record each, and the keys of these objects.
async fn lose_cluster_with_large_objects() -> (TieredCluster, Vec<String>) {
    let mut source = TieredCluster::three_brokers(&ALL_TOPICS).await;
    source.create(&[0], &[]).await;
    for offset in 0..4 {
        let records = batch(&[vec![offset as u8; 300_000].as_slice()], now_ms());
        let response = produce(&mut source.cluster.client(0).await, "t", records).await;
        assert_eq!((response.error_code, response.base_offset), (0, offset));
    }
    source.until_backed_up().await;
    source.cluster.kill_all().await;
    let keys: Vec<_> = source.store.objects().into_iter().map(|object| object.key).collect();
    assert_eq!(keys.len(), 4, "{keys:?}");
    source.store.requests.lock().clear();
    (source, keys)
}

async fn until_problem(restoring: &TieredCluster, stage: &str, part: &str) {
    eventually_async(TIMEOUT, async || {
        let view = restoring.cluster.brokers[0].as_ref().unwrap().restore().unwrap();
        ensure!(view.stage == stage && view.problem.as_ref().is_some_and(|text| text.contains(part)), "{view:?}");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_within_one_store_reads_each_byte_once() {
    let (source, keys) = lose_cluster_with_large_objects().await;
    let stored: u64 = keys.iter().map(|key| source.store.memory.object(key).unwrap().len() as u64).sum();
    let mut restored = source.begin_restore(1, Arc::clone(&source.store)).await;
    restored.until_restored().await;
    let ranges = source.store.requests_for_records().into_iter().filter_map(|request| request.range);
    let read: u64 = ranges.map(|range| range.end - range.start).sum();
    assert!((stored..stored + stored / 50).contains(&read), "{read} bytes were read for {stored}");
    read_batches(&restored, "t").await;
    restored.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_only_the_download_finds_waits_until_the_source_is_repaired() {
    let (source, keys) = lose_cluster_with_large_objects().await;
    let memory = &source.store.memory;
    let intact = memory.object(&keys[1]).unwrap();
    memory.insert(&keys[1], with_damaged_block(&intact));
    let mut restored = source.begin_restore(1, Arc::clone(&source.store)).await;
    until_problem(&restored, "Downloading", "start over").await;
    memory.insert(&keys[1], intact.clone());
    restored.until_restored().await;
    let (_, name) = keys[1].split_once('/').unwrap();
    let versions: Vec<_> = memory.objects().into_iter().filter(|(key, _)| key.ends_with(name)).collect();
    assert!(versions.len() == 2 && versions.iter().all(|(_, bytes)| *bytes == intact), "the copy is repaired too");
    restored.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_accepts_losses_checks_the_batches_of_earlier_copies() {
    let (source, keys) = lose_cluster_with_large_objects().await;
    let memory = &source.store.memory;
    memory.remove(&keys[0]);
    memory.insert(&keys[1], with_damaged_block(&memory.object(&keys[1]).unwrap()));
    let mut restored = source.begin_restore(1, Arc::clone(&source.store)).await;
    until_problem(&restored, "Copying", "offsets 0 to 0").await;
    restored.cluster.configs[0].restore_from.as_mut().unwrap().choice.accepts_loss = true;
    restored.restart(0).await;
    restored.until_restored().await;
    let losses = restored.cluster.brokers[0].as_ref().unwrap().restore().unwrap().losses;
    assert!(losses.len() == 1 && losses[0].contains("offsets 0 to 1"), "{losses:?}");
    restored.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_data_is_not_restored() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    tiered.create(&[0], &[]).await;
    tiered.write(0..2).await;
    tiered.cluster.configs[0].restore_from = Some(tiered.restore_from(1));
    tiered.restart(0).await;
    assert_eq!(tiered.cluster.brokers[0].as_ref().unwrap().restore(), None);
    tiered.cluster.until_response(0, "/readyz", (200, "ok\n".to_owned())).await;
    tiered.write(2..4).await;
    tiered.assert_readable(0, 0..4).await;
    assert_eq!(tiered.metric(0, "odradek_backup_recovery_point_age_seconds").await, None);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_is_restored_with_a_new_id_and_can_be_purged() {
    let mut tiered = TieredCluster::three_brokers(&ALL_TOPICS).await;
    for (number, (topic, setting)) in (100..).zip(OTHER_TOPICS) {
        let creation = requests::create_topic(topic, Some(1), Some(3), [setting], 30_000);
        assert_eq!(tiered.client().await.call(creation).await.unwrap().topics[0].error_code, 0);
        assert_eq!(write_keys(&tiered, topic).await, 0);
        let batches = read_batches(&tiered, topic).await;
        tiered.until_backed_up().await;
        let topics = vec![DeleteTopicState { name: Some(topic.into()), ..DeleteTopicState::default() }];
        let deletion = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
        assert_eq!(tiered.client().await.call(deletion).await.unwrap().responses[0].error_code, 0);
        let deleted = tiered.until_backup(|report| report.deleted_count == 1).await.deleted.remove(0);
        assert_eq!((&*deleted.name, deleted.partitions, deleted.bytes), (topic, 1, batches.len() as i64));
        assert_eq!(deleted.expires_ms - deleted.deleted_ms, 86_400_000);

        // The request goes to a broker that has to forward it.
        let (id, [controller, other, _]) = (Uuid::from_u128(number), tiered.controller_first().await);
        let value = format!("{topic} {topic} {}", id.simple());
        let request = requests::alter_settings(ConfigResourceType::Broker, "", [(RESTORE_TOPIC, Some(value.as_str()))]);
        let response = tiered.cluster.client(other).await.call(request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        let report = tiered
            .until_backup(|report| report.topic_restore.topic_id == id && report.topic_restore.stage == "Done")
            .await;
        assert_eq!(report.topic_restore.ends, [2]);
        assert_eq!(read_batches(&tiered, topic).await, batches);
        assert_eq!(write_keys(&tiered, topic).await, 2);
        tiered.until_metric(controller, "odradek_backup_unprotected_topics", |count| count == 0).await;

        tiered.set(ConfigResourceType::Broker, "", &[(PURGE_TOPIC, topic)]).await;
        tiered.until_backup(|report| report.deleted_count == 0).await;
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_merges_no_deleted_records_into_a_new_object() {
    let merges = [("remote.log.object.bytes", "100000"), ("remote.log.merge.min.objects", "1")];
    let mut tiered = TieredCluster::one_broker(&[ALL_TOPICS, merges].concat()).await;
    tiered.create(&[0], &[]).await;
    for offsets in [0..2, 2..4] {
        tiered.write(offsets).await;
        tiered.until_backed_up().await;
    }
    // The write follows within the same interval, so that no flush commits the new log start alone.
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let response = tiered.client().await.call(DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    tiered.write(4..6).await;
    tiered.until_backed_up().await;
    let objects: Vec<_> = tiered.store.objects().into_iter().map(|object| object.offsets).collect();
    assert!(objects.contains(&(0..4)) && objects.contains(&(4..6)) && !objects.contains(&(0..6)), "{objects:?}");
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_has_lost_its_records_is_refilled_although_a_replica_stays_down() {
    let mut tiered = TieredCluster::three_brokers(&ALL_TOPICS).await;
    let [_, lost, empty] = tiered.controller_first().await;
    tiered.create(&[lost], &[]).await;
    tiered.write(0..6).await;
    tiered.until_backed_up().await;
    tiered.shut_down(lost).await;
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(vec![empty as i32, lost as i32]),
        expected_replicas: Vec::new(),
    }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
    let reassignment = AlterPartitionReassignmentsRequest { topics, ..AlterPartitionReassignmentsRequest::default() };
    assert_eq!(tiered.client().await.call(reassignment).await.unwrap().responses[0].partitions[0].error_code, 0);
    tiered.elect(ElectionType::Unclean, empty).await;
    tiered.until_fetch_returns_records(empty, 0).await;
    tiered.assert_readable(empty, 0..6).await;

    tiered.restart(lost).await;
    tiered.write(6..8).await;
    tiered.move_to(&[lost]).await;
    tiered.assert_readable(lost, 0..8).await;
    tiered.cluster.kill_all().await;
}
