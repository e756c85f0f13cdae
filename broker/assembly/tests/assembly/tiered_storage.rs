// SPDX-License-Identifier: Apache-2.0
//! Tiered topics of real brokers, through their sockets, files and a store.
#![allow(clippy::unwrap_used, reason = "tests may panic")]
mod bucket;
mod cluster;
mod deleted_topics;
mod lost_objects;
mod queues;
mod reads;
mod replicas;
mod restore;
mod store;
mod twins;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use odradek_assembly::RunningBroker;
use odradek_assembly::config::{BrokerSettings, Config, StoreConfig, StoreUrl, TieredStorage, settings};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_objects::{MemoryStore, StoreErrorKind};
use odradek_records::Batches;
use odradek_wire::client::Connection;
use odradek_wire::messages::{ConfigResourceType, DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use odradek_wire::{Records, requests};

use crate::support::cluster::{Cluster, get};
use crate::support::{
    BY_NAME, batch, config, connect, create, fetch_request, list_offsets_request, log_start, now_ms, produce, try_start,
};

const TOPIC_SETTINGS: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("local.retention.ms", "1")];
const LOG_START: i64 = -2;
const LOCAL_START: i64 = -4;

/// An object holds two batches, and the lists get several levels.
fn quick_settings(overrides: &[(&str, &str)]) -> BrokerSettings {
    let given = [
        ("log.retention.check.interval.ms", "100"),
        ("remote.log.manager.task.interval.ms", "20"),
        ("remote.log.manager.task.retry.backoff.ms", "20"),
        ("remote.log.manager.task.retry.backoff.max.ms", "100"),
        ("remote.log.probe.interval.ms", "100"),
        ("remote.log.read.expiry.ms", "10000"),
        ("remote.log.object.bytes", "5000"),
        ("remote.log.list.group.size", "3"),
        ("remote.log.early.deletion.percent", "100"),
    ];
    settings(given.iter().chain(overrides).map(|&(name, value)| (name.to_owned(), value.to_owned()))).unwrap()
}

async fn start(folder: &Path, storage: TieredStorage) -> (RunningBroker, Connection) {
    let config = Config { tiered_storage: Some(storage), settings: quick_settings(&[]), ..config(folder, &[]) };
    let broker = try_start(config).await.unwrap();
    let client = connect(broker.address("plain").unwrap()).await;
    (broker, client)
}

fn value(offset: i64) -> Vec<u8> {
    vec![offset as u8; 1_000]
}

/// Writes batches of two records.
async fn write(client: &mut Connection, offsets: Range<i64>) {
    for offset in offsets.step_by(2) {
        let records = batch(&[value(offset).as_slice(), value(offset + 1).as_slice()], now_ms());
        let response = produce(client, "t", records).await;
        assert_eq!((response.error_code, response.base_offset), (0, offset));
    }
}

async fn fetch(client: &mut Connection, offset: i64) -> Vec<(i64, Vec<u8>)> {
    let fetched = client.call_version(&fetch_request("t", offset, 200, 1 << 20), BY_NAME).await.unwrap();
    let partition = &fetched.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0, "at offset {offset}");
    let bytes = partition.records.clone().and_then(Records::into_bytes).unwrap_or_default();
    let mut records = Vec::new();
    for found in Batches::new(&bytes).map(Result::unwrap) {
        for record in found.records().unwrap().iter().map(Result::unwrap) {
            records.push((found.header.base_offset + i64::from(record.offset_delta), record.value.unwrap().to_vec()));
        }
    }
    records.retain(|(found, _)| *found >= offset);
    records
}

async fn assert_readable(client: &mut Connection, offsets: Range<i64>) {
    let mut next = offsets.start;
    let read = async {
        while next < offsets.end {
            for record in fetch(client, next).await {
                assert_eq!(record, (next, value(next)));
                next += 1;
            }
        }
    };
    let is_complete = tokio::time::timeout(TIMEOUT, read).await.is_ok();
    assert!(is_complete, "no record at offset {next}");
}

async fn until_offset(client: &mut Connection, timestamp: i64, wanted: impl Fn(i64) -> bool) {
    eventually_async(TIMEOUT, async || {
        let response = client.call(list_offsets_request("t", timestamp)).await?;
        let found = &response.topics[0].partitions[0];
        ensure!(found.error_code == 0 && wanted(found.offset), "for {timestamp}: {found:?}");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn records_move_to_a_directory_survive_a_restart_and_expire() {
    let (folder, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let storage = TieredStorage::Configured(StoreConfig::new(StoreUrl::Directory(bucket.path().to_owned())));
    let (broker, mut client) = start(folder.path(), storage.clone()).await;
    assert_eq!(create(&mut client, "t", 1, &TOPIC_SETTINGS).await.topics[0].error_code, 0);
    write(&mut client, 0..40).await;
    until_offset(&mut client, LOCAL_START, |start| start == 40).await;
    assert_readable(&mut client, 0..40).await;
    eventually_async(TIMEOUT, async || {
        ensure!(!folder.path().join("t-0/00000000000000000000.log").exists());
        Ok(())
    })
    .await
    .unwrap();
    broker.shutdown().await;

    let (broker, mut client) = start(folder.path(), storage).await;
    write(&mut client, 40..60).await;
    until_offset(&mut client, LOCAL_START, |start| start == 60).await;
    assert_eq!(log_start(&mut client, "t").await, 0);
    assert_readable(&mut client, 0..60).await;

    // The last ten batches reach this size, but nine do not.
    let change = requests::alter_settings(ConfigResourceType::Topic, "t", [("retention.bytes", Some("20000"))]);
    assert_eq!(client.call(change).await.unwrap().responses[0].error_code, 0);
    until_offset(&mut client, LOG_START, |start| start == 40).await;
    assert_readable(&mut client, 40..60).await;
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_deletions_and_a_restart_work_while_the_store_is_down() {
    let (folder, store) = (tempfile::tempdir().unwrap(), MemoryStore::new(1));
    let storage = TieredStorage::Injected(Arc::new(store.clone()));
    let (broker, mut client) = start(folder.path(), storage.clone()).await;
    assert!(store.objects().is_empty());
    assert_eq!(create(&mut client, "t", 1, &TOPIC_SETTINGS).await.topics[0].error_code, 0);
    write(&mut client, 0..10).await;
    until_offset(&mut client, LOCAL_START, |start| start == 10).await;

    store.set_outage(Some(StoreErrorKind::InvalidConfig));
    write(&mut client, 10..20).await;
    broker.shutdown().await;
    let (broker, mut client) = start(folder.path(), storage).await;
    assert!(fetch(&mut client, 0).await.is_empty());
    assert_readable(&mut client, 10..20).await;
    eventually_async(TIMEOUT, async || {
        let (_, metrics) = get(&broker, "/metrics").await;
        ensure!(
            metrics.contains("odradek_tiered_store_up 0") && metrics.contains("odradek_tiered_overdue_partitions 1")
        );
        Ok(())
    })
    .await
    .unwrap();

    // The new log start lies above the tiered end, and inside a batch.
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 13 }];
    let deletion =
        DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name: "t".into(), partitions }], timeout_ms: 30_000 };
    assert_eq!(client.call(deletion).await.unwrap().topics[0].partitions[0].low_watermark, 13);

    store.set_outage(None);
    until_offset(&mut client, LOCAL_START, |start| start == 20).await;
    assert_eq!(log_start(&mut client, "t").await, 13);
    assert_readable(&mut client, 13..20).await;
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_the_chain() {
    let (mut cluster, store) = (Cluster::with_lease_in_memory(), MemoryStore::new(1));
    for config in &mut cluster.configs {
        config.tiered_storage = Some(TieredStorage::Injected(Arc::new(store.client())));
        config.settings = quick_settings(&[]);
    }
    cluster.start_all().await;
    cluster.three_voters().await;
    let creation = requests::create_topic("t", Some(1), Some(3), TOPIC_SETTINGS, 30_000);
    assert_eq!(cluster.client(0).await.call(creation).await.unwrap().topics[0].error_code, 0);
    let first = cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 3).await.leader_id;
    let mut client = cluster.client(first as usize).await;
    until_offset(&mut client, LOG_START, |start| start == 0).await;
    write(&mut client, 0..20).await;
    until_offset(&mut client, LOCAL_START, |start| start == 20).await;
    write(&mut client, 20..30).await;
    cluster.brokers[first as usize].take().unwrap().shutdown().await;

    let other = (first as usize + 1) % 3;
    let second =
        cluster.partition(other, "t", 0, |partition| ![-1, first].contains(&partition.leader_id)).await.leader_id;
    let mut client = cluster.client(second as usize).await;
    until_offset(&mut client, LOG_START, |start| start == 0).await;
    write(&mut client, 30..40).await;
    until_offset(&mut client, LOCAL_START, |start| start == 40).await;
    assert_readable(&mut client, 0..40).await;
    cluster.kill_all().await;
}
