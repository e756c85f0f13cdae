// SPDX-License-Identifier: Apache-2.0
//! Tests of topic settings, `__consumer_offsets` and lagging consumers with a real broker, through its sockets and
//! files.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::{
    BY_NAME, batch, commit_request, connect, create, fetch_request, log_start, now_ms, produce, start_with,
    until_coordinator,
};
use anyhow::ensure;
use odradek_harness::http::get_async;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_records::{BatchBuilder, BatchOptions, Batches, Compression};
use odradek_wire::Records;
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource, OffsetFetchRequest, OffsetFetchRequestTopic,
};

const MIB: u64 = 1 << 20;

fn bytes_and_segments(partition: &Path) -> (u64, usize) {
    let mut found = (0, 0);
    for entry in std::fs::read_dir(partition).unwrap().map(Result::unwrap) {
        if entry.path().extension().is_some_and(|extension| extension == "log") {
            found = (found.0 + entry.metadata().map_or(0, |file| file.len()), found.1 + 1);
        }
    }
    found
}

async fn wait_for_log_start(client: &mut Connection, topic: &str, wanted: std::ops::RangeInclusive<i64>) {
    let reached = eventually_async(TIMEOUT, async || {
        let start = log_start(client, topic).await;
        ensure!(wanted.contains(&start), "{topic} begins at {start}, not in {wanted:?}");
        Ok(())
    });
    reached.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_are_rolled_and_deleted_according_to_the_settings() {
    let folder = tempfile::tempdir().unwrap();
    let often = [("log.retention.check.interval.ms", "100")];
    let broker = start_with(folder.path(), &often).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    let segment = ("segment.bytes", "1048576");
    create(&mut client, "kept", 1, &[segment, ("retention.ms", "-1")]).await;
    create(&mut client, "large", 1, &[("retention.ms", "-1")]).await;
    create(&mut client, "small", 1, &[segment, ("retention.bytes", "2500000")]).await;
    create(&mut client, "brief", 1, &[segment, ("retention.ms", "60000")]).await;
    let value = vec![7u8; 700_000];
    for topic in ["kept", "large", "small", "brief"] {
        for age_ms in [3_600_000, 3_600_000, 3_600_000, 0, 0, 0] {
            let appended = produce(&mut client, topic, batch(&[&value], now_ms() - age_ms)).await;
            assert_eq!(appended.error_code, 0, "{topic}");
        }
    }
    // A segment of 1 MiB has space for one batch of 700 kB.
    assert_eq!(bytes_and_segments(&folder.path().join("kept-0")).1, 6);
    assert_eq!(bytes_and_segments(&folder.path().join("large-0")).1, 1);
    // Old segments are deleted while at least retention.bytes remain, so four segments of 0.7 MB stay.
    wait_for_log_start(&mut client, "small", 2..=2).await;
    // The first three are an hour old.
    wait_for_log_start(&mut client, "brief", 3..=3).await;
    assert_eq!(log_start(&mut client, "kept").await, 0);
    assert_eq!(log_start(&mut client, "large").await, 0);
    let gone = client.call_version(&fetch_request("brief", 0, 0, 1 << 20), BY_NAME).await.unwrap();
    assert_eq!(gone.responses[0].partitions[0].error_code, 1);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_rolled_after_segment_ms() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "brief", 1, &[("segment.ms", "5000")]).await;
    create(&mut client, "usual", 1, &[]).await;
    let now = now_ms();
    for topic in ["brief", "usual"] {
        // segment.ms counts from the first record of each segment.
        for age_ms in [60_000, 56_000, 54_000, 50_000, 48_000] {
            assert_eq!(produce(&mut client, topic, batch(&[b"x"], now - age_ms)).await.error_code, 0);
        }
    }
    assert_eq!(bytes_and_segments(&folder.path().join("brief-0")).1, 3);
    assert_eq!(bytes_and_segments(&folder.path().join("usual-0")).1, 1);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn min_insync_replicas_is_limited_to_the_replicas_and_batches_are_stored_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    let settings = [("min.insync.replicas", "3"), ("compression.type", "producer"), ("cleanup.policy", "delete")];
    let created = create(&mut client, "t", 1, &settings).await;
    assert_eq!(created.topics[0].error_code, 0, "{:?}", created.topics[0].error_message);
    let options = BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() };
    let mut compressed = BatchBuilder::new(options);
    compressed.append(now_ms(), None, Some(&[7; 10_000]), &[]);
    let compressed = compressed.build();
    assert!(compressed.len() < 1_000);
    // The effective minimum is at most the number of replicas (replication.md, "High watermark").
    assert_eq!(produce(&mut client, "t", compressed.clone()).await.error_code, 0);
    let fetched = client.call_version(&fetch_request("t", 0, 0, 1 << 20), BY_NAME).await.unwrap();
    let records = fetched.responses[0].partitions[0].records.clone().and_then(Records::into_bytes).unwrap();
    // The broker changes only base offset and leader epoch, which precede the magic byte.
    assert_eq!(records[16..], compressed[16..]);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compression_type_is_the_codec_of_stored_batches() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[("compression.type", "gzip")]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "default", 1, &[]).await;
    create(&mut client, "own", 1, &[("compression.type", "lz4")]).await;
    for (topic, codec) in [("default", Compression::Gzip), ("own", Compression::Lz4)] {
        assert_eq!(produce(&mut client, topic, batch(&[b"some", b"records"], now_ms())).await.error_code, 0);
        let fetched = client.call_version(&fetch_request(topic, 0, 0, 1 << 20), BY_NAME).await.unwrap();
        let records = fetched.responses[0].partitions[0].records.clone().and_then(Records::into_bytes).unwrap();
        let stored = Batches::new(&records).next().unwrap().unwrap();
        stored.verify().unwrap();
        assert_eq!((stored.header.compression(), stored.header.record_count), (Ok(codec), 2), "{topic}");
    }
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_flush_messages_acknowledged_records_are_fsynced() {
    let folder = tempfile::tempdir().unwrap();
    let often = [("log.flush.offset.checkpoint.interval.ms", "100")];
    let broker = start_with(folder.path(), &often).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "synced", 1, &[("flush.messages", "1")]).await;
    create(&mut client, "lazy", 1, &[]).await;
    for _ in 0..3 {
        assert_eq!(produce(&mut client, "lazy", batch(&[b"x"], now_ms())).await.error_code, 0);
        assert_eq!(produce(&mut client, "synced", batch(&[b"x"], now_ms())).await.error_code, 0);
    }
    // The recovery point is the end offset of the last fsync.
    let synced = eventually_async(TIMEOUT, async || {
        let checkpoint = std::fs::read_to_string(folder.path().join("recovery-point-offset-checkpoint"))?;
        ensure!(checkpoint.lines().any(|line| line == "synced 0 3"), "{checkpoint}");
        assert!(checkpoint.lines().any(|line| line == "lazy 0 0"), "{checkpoint}");
        Ok(())
    });
    synced.await.unwrap();
    broker.shutdown().await;
}

async fn cold_fetches(broker: &odradek_assembly::RunningBroker) -> u64 {
    let text = get_async(broker.http().unwrap(), "/metrics").await.unwrap().body;
    let line = text.lines().find_map(|line| line.strip_prefix("odradek_cold_fetches_total "));
    line.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn fetches_of_lagging_consumers_run_on_other_threads() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "t", 1, &[("segment.bytes", "1048576")]).await;
    let value = vec![7u8; 700_000];
    for _ in 0..4 {
        assert_eq!(produce(&mut client, "t", batch(&[&value], now_ms())).await.error_code, 0);
    }
    for (offset, cold) in [(3, 0), (4, 0), (0, 1), (2, 2), (3, 2), (2, 2)] {
        // Existing records are returned without delay, regardless of the maximum wait.
        let begun = Instant::now();
        let wait_ms = if offset < 4 { 20_000 } else { 0 };
        let fetched = client.call_version(&fetch_request("t", offset, wait_ms, 1 << 20), BY_NAME).await.unwrap();
        let records = fetched.responses[0].partitions[0].records.clone().and_then(Records::into_bytes).unwrap();
        assert_eq!(records.is_empty(), offset == 4, "at {offset}");
        let read: Vec<_> = Batches::new(&records).map(|batch| batch.unwrap().header.base_offset).collect();
        assert!(read.iter().all(|read| *read == offset), "{read:?} at {offset}");
        assert_eq!(cold_fetches(&broker).await, cold, "after a fetch at {offset}");
        assert!(begun.elapsed() < TIMEOUT);
    }
    let fetched = client.call_version(&fetch_request("t", 0, 0, 1 << 20), BY_NAME).await.unwrap();
    assert!(!fetched.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
    broker.shutdown().await;
}

const COMMITTED: i32 = 50;

async fn commit(client: &mut Connection, offset: i64) {
    let offsets = (0..COMMITTED).map(|index| (index, offset + i64::from(index)));
    let request = commit_request("g", offsets, &"m".repeat(4000));
    let answer = client.call_version(&request, 8).await.unwrap();
    assert!(answer.topics[0].partitions.iter().all(|partition| partition.error_code == 0), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_of_groups_is_compacted_and_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let given = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.segment.bytes", "1048576"),
        ("log.cleaner.backoff.ms", "100"),
    ];
    let broker = start_with(folder.path(), &given).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "t", COMMITTED, &[]).await;
    until_coordinator(&mut client).await;
    let journal = folder.path().join("__consumer_offsets-0");
    let live = COMMITTED as u64 * 4200;
    let mut written = 0;
    for round in 1..=100 {
        commit(&mut client, round * 1000).await;
        written += COMMITTED as u64 * 4000;
    }
    assert!(written > 15 * MIB);
    // At most half of the sealed segments is dirty (`min.cleanable.dirty.ratio`). The active one is not compacted.
    let begun = Instant::now();
    loop {
        let (bytes, _) = bytes_and_segments(&journal);
        if bytes <= 2 * live + 2 * MIB {
            break;
        }
        assert!(begun.elapsed() < TIMEOUT, "{bytes} bytes");
        tokio::time::sleep(Duration::from_millis(50)).await;
        commit(&mut client, 100_000).await;
    }
    broker.shutdown().await;

    let broker = start_with(folder.path(), &given).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    let request = OffsetFetchRequest {
        group_id: "g".into(),
        topics: Some(vec![OffsetFetchRequestTopic { name: "t".into(), partition_indexes: (0..COMMITTED).collect() }]),
        ..OffsetFetchRequest::default()
    };
    let answer = client.call_version(&request, 7).await.unwrap();
    assert_eq!(answer.topics[0].partitions.len(), COMMITTED as usize);
    for partition in &answer.topics[0].partitions {
        assert_eq!(partition.committed_offset, 100_000 + i64::from(partition.partition_index));
    }
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_describes_its_addresses_and_its_folder() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[]).await;
    let address = broker.address("plain").unwrap();
    let resource = DescribeConfigsResource {
        resource_type: ConfigResourceType::Broker.into(),
        resource_name: "0".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let configs = connect(address).await.call(request).await.unwrap().results.remove(0).configs;
    for (name, expected) in [
        ("listeners", format!("plain://{address}")),
        ("advertised.listeners", format!("plain://{address}")),
        ("listener.security.protocol.map", "plain:PLAINTEXT".to_owned()),
        ("log.dirs", folder.path().display().to_string()),
    ] {
        let config = configs.iter().find(|config| *config.name == *name).unwrap();
        let value = config.value.as_deref().unwrap();
        assert!(config.read_only && value.split(',').any(|item| item == expected), "{name} is {value}");
    }
    broker.shutdown().await;
}
