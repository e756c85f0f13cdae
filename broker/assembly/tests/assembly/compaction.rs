// SPDX-License-Identifier: Apache-2.0
//! A compacted topic of a real broker, through its sockets and files.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use crate::support::{BY_NAME, batch, connect, create, fetch_request, now_ms, produce, start_with};
use anyhow::ensure;
use bytes::Bytes;
use odradek_harness::{TIMEOUT, eventually_async, wait_until_async};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_wire::client::Connection;
use odradek_wire::messages::ConfigResourceType;
use odradek_wire::{Records, requests};

fn keyed(key: &str, value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now_ms(), Some(key.as_bytes()), value, &[]);
    builder.build()
}

/// Offset and first byte of the value of each record, by key, and the number of records.
async fn read_all(client: &mut Connection, end: i64) -> (BTreeMap<String, (i64, Option<u8>)>, usize) {
    let (mut last, mut count, mut from) = (BTreeMap::new(), 0, 0);
    while from < end {
        let fetched = client.call_version(&fetch_request("t", from, 0, 1 << 20), BY_NAME).await.unwrap();
        let partition = &fetched.responses[0].partitions[0];
        assert_eq!(partition.error_code, 0);
        let bytes = partition.records.clone().and_then(Records::into_bytes).unwrap();
        assert!(!bytes.is_empty(), "records follow offset {from}");
        for found in Batches::new(&bytes) {
            let found = found.unwrap();
            for record in found.records().unwrap().iter().map(Result::unwrap) {
                let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                let offset = found.header.base_offset + i64::from(record.offset_delta);
                last.insert(key, (offset, record.value.map(|value| value[0])));
                count += 1;
            }
            from = found.header.next_offset();
        }
    }
    (last, count)
}

fn log_bytes(partition: &Path) -> u64 {
    let logs = std::fs::read_dir(partition).unwrap().map(Result::unwrap);
    let logs = logs.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "log"));
    logs.map(|entry| entry.metadata().map_or(0, |file| file.len())).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_keeps_the_last_record_of_each_key() {
    let folder = tempfile::tempdir().unwrap();
    let often = [("log.cleaner.backoff.ms", "50"), ("log.flush.offset.checkpoint.interval.ms", "100")];
    let broker = start_with(folder.path(), &often).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    let settings = [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0.1")];
    assert_eq!(create(&mut client, "t", 1, &settings).await.topics[0].error_code, 0);

    let refused = produce(&mut client, "t", batch(&[b"no key"], now_ms())).await;
    assert_eq!((refused.error_code, refused.record_errors.len()), (87, 1));
    assert_eq!(refused.record_errors[0].batch_index, 0);

    for at in 0..60u8 {
        let key = format!("key {}", at % 6);
        let value = vec![at; 200_000];
        let value = (at != 57).then_some(&value[..]);
        assert_eq!(produce(&mut client, "t", keyed(&key, value)).await.error_code, 0);
    }
    let expected: BTreeMap<_, _> =
        (54..60i64).map(|at| (format!("key {}", at % 6), (at, (at != 57).then_some(at as u8)))).collect();
    let cleaned = eventually_async(TIMEOUT, async || {
        let (last, count) = read_all(&mut client, 60).await;
        assert_eq!(last, expected);
        // The cleaned segments keep 6 records, and the active one has at most 6.
        ensure!(count <= 12, "the log still has {count} records");
        Ok(())
    });
    cleaned.await.unwrap();
    let is_checkpointed = || {
        let checkpoint = std::fs::read_to_string(folder.path().join("cleaner-offset-checkpoint"));
        checkpoint.is_ok_and(|text| text.lines().any(|line| line.starts_with("t 0 ")))
    };
    wait_until_async("the cleaned offset is stored", is_checkpointed).await;
    broker.shutdown().await;

    let broker = start_with(folder.path(), &[]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    assert_eq!(read_all(&mut client, 60).await.0, expected);
    broker.shutdown().await;
}

/// Changes a setting of all brokers.
async fn set_for_brokers(client: &mut Connection, name: &str, value: &str) {
    let request = requests::alter_settings(ConfigResourceType::Broker, "", [(name, Some(value))]);
    let changed = client.call(request).await.unwrap().responses.remove(0);
    assert_eq!(changed.error_code, 0, "{name}: {:?}", changed.error_message);
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_settings_interrupt_the_waits_of_the_cleaner() {
    let folder = tempfile::tempdir().unwrap();
    let slow = [("log.cleaner.backoff.ms", "3600000"), ("log.cleaner.io.max.bytes.per.second", "1")];
    let broker = start_with(folder.path(), &slow).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    let settings = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    assert_eq!(create(&mut client, "t", 1, &settings).await.topics[0].error_code, 0);
    for at in 0..20 {
        assert_eq!(produce(&mut client, "t", keyed("key", Some(&vec![at; 200_000]))).await.error_code, 0);
    }
    let partition = folder.path().join("t-0");
    let written = log_bytes(&partition);

    // The first step takes days.
    set_for_brokers(&mut client, "log.cleaner.backoff.ms", "1").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(log_bytes(&partition), written);

    set_for_brokers(&mut client, "log.cleaner.io.max.bytes.per.second", "1000000000").await;
    wait_until_async("the log has at most 2 MiB", || log_bytes(&partition) <= 2 << 20).await;
    broker.shutdown().await;
}
