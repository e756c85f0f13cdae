// SPDX-License-Identifier: Apache-2.0
//! Tests of a broker over real sockets: order of responses, long polling, slow readers, settings, groups, ids and
//! restarts.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::time::{Duration, Instant};

use crate::support::{
    BY_NAME, batch, commit_request, config, connect, create, fetch_request, list_offsets_request, now_ms,
    offset_fetch_request, produce, produce_request, start, start_with, try_start,
};
use odradek_harness::TIMEOUT;
use odradek_records::Batches;
use odradek_wire::messages::{
    ApiVersionsRequest, DeleteTopicState, DeleteTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, MetadataRequestTopic,
};
use odradek_wire::{ApiKey, Encoder, Records, Request, RequestHeader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

fn framed<R: Request>(request: &R, version: i16, correlation_id: i32) -> Vec<u8> {
    let mut encoder = Encoder::framed();
    let header = RequestHeader { key: R::KEY, version, correlation_id, client_id: Some("test".into()), via: None };
    header.encode(&mut encoder).unwrap();
    request.encode(&mut encoder, version).unwrap();
    encoder.finish().unwrap().concat()
}

async fn next_correlation_id(stream: &mut TcpStream) -> i32 {
    let size = stream.read_i32().await.unwrap();
    let mut bytes = vec![0; size as usize];
    stream.read_exact(&mut bytes).await.unwrap();
    i32::from_be_bytes(bytes[..4].try_into().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_run_concurrently_and_responses_are_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    create(&mut connect(address).await, "t", 1, &[]).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The fetch waits 10 minutes for the record of the next request. It completes early only if both run
    // concurrently.
    let mut requests = framed(&fetch_request("t", 0, 600_000, 1 << 20), BY_NAME, 1);
    requests.extend(framed(&produce_request("t", batch(&[b"x"], now_ms()), -1), BY_NAME, 2));
    requests.extend(framed(&ApiVersionsRequest::default(), 0, 3));
    stream.write_all(&requests).await.unwrap();
    for expected in 1..=3 {
        assert_eq!(timeout(TIMEOUT, next_correlation_id(&mut stream)).await.unwrap(), expected);
    }
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_max_wait_and_a_slow_reader_does_not_block_others() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut client = connect(address).await;
    create(&mut client, "t", 1, &[]).await;
    let begun = Instant::now();
    let empty = client.call_version(&fetch_request("t", 0, 400, 1 << 20), BY_NAME).await.unwrap();
    assert_eq!(empty.responses[0].partitions[0].high_watermark, 0);
    assert!(begun.elapsed().as_millis() >= 350, "{:?}", begun.elapsed());

    let value = vec![7u8; 900_000];
    for _ in 0..20 {
        assert_eq!(produce(&mut client, "t", batch(&[&value], now_ms())).await.error_code, 0);
    }
    // Requests 18 MB ten times and reads no response.
    let mut slow = TcpStream::connect(address).await.unwrap();
    for id in 0..10 {
        slow.write_all(&framed(&fetch_request("t", 0, 0, 50 << 20), BY_NAME, id)).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    let mut offset = 0;
    while offset < 20 {
        let fetched = client.call_version(&fetch_request("t", offset, 0, 4 << 20), BY_NAME).await.unwrap();
        let records = fetched.responses[0].partitions[0].records.clone().and_then(Records::into_bytes).unwrap();
        assert!(!records.is_empty());
        offset = Batches::new(&records).flatten().map(|b| b.header.next_offset()).max().unwrap();
    }
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_settings_are_validated_applied_and_described() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[("log.retention.bytes", "9999")]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    let given = [
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("flush.messages", "1"),
        ("max.message.bytes", "1000"),
        ("message.timestamp.after.max.ms", "5000"),
        ("message.timestamp.before.max.ms", "6000"),
        ("message.timestamp.type", "CreateTime"),
        ("min.insync.replicas", "1"),
        ("retention.ms", "123456"),
        ("segment.bytes", "1048576"),
        ("segment.ms", "777777"),
    ];
    let created = create(&mut client, "t", 1, &given).await;
    assert_eq!(created.topics[0].error_code, 0, "{:?}", created.topics[0].error_message);
    let describe = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: 2,
            resource_name: "t".into(),
            configuration_keys: None,
        }],
        include_synonyms: true,
        include_documentation: true,
    };
    let described = client.call(describe).await.unwrap();
    let configs = &described.results[0].configs;
    assert_eq!(configs.len(), 37);
    for (name, value) in given {
        let config = configs.iter().find(|c| *c.name == *name).unwrap();
        assert_eq!((config.value.as_deref(), config.config_source), (Some(value), 1), "{name}");
        assert!(config.documentation.is_some());
        // As in Kafka, two settings have no synonym in milliseconds, since the broker's default is in hours.
        let with_default = !["retention.ms", "segment.ms"].contains(&name);
        let sources: Vec<i8> = config.synonyms.iter().map(|synonym| synonym.source).collect();
        assert_eq!(sources.contains(&5), with_default, "{name}: {sources:?}");
        assert_eq!(sources[0], 1, "{name}");
    }
    let inherited = configs.iter().find(|c| &*c.name == "retention.bytes").unwrap();
    assert_eq!((inherited.value.as_deref(), inherited.config_source), (Some("9999"), 4));
    for (name, value) in [("cleanup.policy", "compacted"), ("retention.msec", "1"), ("segment.bytes", "1")] {
        let refused = create(&mut client, "bad", 1, &[(name, value)]).await;
        assert_eq!(refused.topics[0].error_code, 40, "{name}");
        assert!(refused.topics[0].error_message.as_deref().unwrap().contains(name));
    }

    // Check the effects: maximum size, timestamps, and acknowledgement after the fsync.
    assert_eq!(produce(&mut client, "t", batch(&[b"kept"], now_ms())).await.error_code, 0);
    assert_eq!(produce(&mut client, "t", batch(&[&[0; 2000]], now_ms())).await.error_code, 10);
    assert_eq!(produce(&mut client, "t", batch(&[b"early"], now_ms() + 60_000)).await.error_code, 32);
    assert_eq!(produce(&mut client, "t", batch(&[b"late"], now_ms() - 60_000)).await.error_code, 32);
    create(&mut client, "stamped", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    let stamped = produce(&mut client, "stamped", batch(&[b"x"], 5)).await;
    assert!((now_ms() - stamped.log_append_time_ms).abs() < 60_000, "{stamped:?}");
    let listed = client.call(list_offsets_request("stamped", -3)).await.unwrap();
    assert_eq!(listed.topics[0].partitions[0].timestamp, stamped.log_append_time_ms);
    broker.shutdown().await;
}

async fn commit(client: &mut odradek_wire::client::Connection, offset: i64) -> i16 {
    let request = commit_request("g", [(0, offset)], "m");
    client.call_version(&request, 8).await.unwrap().topics[0].partitions[0].error_code
}

async fn committed(client: &mut odradek_wire::client::Connection) -> i64 {
    let response = client.call_version(&offset_fetch_request("g"), 7).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.topics[0].partitions[0].committed_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn records_and_offsets_survive_a_restart_but_not_the_deletion_of_their_topic() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut client = connect(address).await;
    create(&mut client, "t", 1, &[]).await;
    for _ in 0..10 {
        assert_eq!(produce(&mut client, "t", batch(&[b"one", b"two"], now_ms())).await.error_code, 0);
    }
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..FindCoordinatorRequest::default() };
    let found = client.call(find).await.unwrap();
    assert_eq!((found.coordinators[0].error_code, found.coordinators[0].port), (0, i32::from(address.port())));
    assert_eq!(commit(&mut client, 13).await, 0);
    assert_eq!(committed(&mut client).await, 13);
    broker.shutdown().await;
    assert!(folder.path().join(".kafka_cleanshutdown").exists());

    let (broker, address) = start(folder.path()).await;
    assert!(!folder.path().join(".kafka_cleanshutdown").exists());
    let mut client = connect(address).await;
    let fetched = client.call_version(&fetch_request("t", 0, 0, 1 << 20), BY_NAME).await.unwrap();
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 20);
    assert_eq!(committed(&mut client).await, 13);

    let delete = DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: Some("t".into()), ..DeleteTopicState::default() }],
        timeout_ms: 30_000,
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(client.call(delete).await.unwrap().responses[0].error_code, 0);
    let names: Vec<String> = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    assert!(!names.contains(&"t-0".to_owned()), "{names:?}");
    assert!(names.iter().any(|name| name.starts_with("t-0.") && name.ends_with("-delete")), "{names:?}");
    create(&mut client, "t", 1, &[]).await;
    assert_eq!(committed(&mut client).await, -1);
    assert_eq!(produce(&mut client, "t", batch(&[b"new"], now_ms())).await.base_offset, 0);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_ids_are_unique_and_internal_topics_are_protected() {
    let folder = tempfile::tempdir().unwrap();
    let mut ids = std::collections::BTreeSet::new();
    for _ in 0..2 {
        let (broker, address) = start(folder.path()).await;
        let mut client = connect(address).await;
        for _ in 0..5 {
            let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
            let granted = client.call(request).await.unwrap();
            assert_eq!((granted.error_code, granted.producer_epoch), (0, 0));
            assert!(ids.insert(granted.producer_id), "{} was given before", granted.producer_id);
        }
        let find = FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec!["tx".into()],
            ..FindCoordinatorRequest::default()
        };
        assert_eq!(client.call(find).await.unwrap().coordinators[0].error_code, 0);
        let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..FindCoordinatorRequest::default() };
        assert_eq!(client.call(find).await.unwrap().coordinators[0].error_code, 0);
        for internal in ["__consumer_offsets", "__transaction_state"] {
            let refused = produce(&mut client, internal, batch(&[b"x"], now_ms())).await;
            assert_eq!(refused.error_code, 17);
        }
        broker.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metadata_request_returns_the_topic_that_it_creates() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut client = connect(address).await;
    let ask = |name: &str| MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some(name.into()), ..MetadataRequestTopic::default() }]),
        ..MetadataRequest::default()
    };
    let created = client.call(ask("new_topic")).await.unwrap().topics.remove(0);
    assert_eq!((created.error_code, created.partitions[0].error_code), (0, 0));
    // The controller rejects this name, because it collides with the first one.
    assert_eq!(client.call(ask("new.topic")).await.unwrap().topics[0].error_code, 3);
    assert_eq!(client.call(ask("bad name")).await.unwrap().topics[0].error_code, 17);
    assert_eq!(client.version(ApiKey::Metadata), Some(13));
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_start_reports_the_reason_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let error = try_start(config(folder.path(), &[])).await.unwrap_err().to_string();
    assert!(error.contains("in use"), "{error}");
    let other = tempfile::tempdir().unwrap();
    let mut taken = config(other.path(), &[]);
    taken.listeners[0].bind = vec![address];
    let error = try_start(taken).await.unwrap_err().to_string();
    assert!(error.contains(&address.to_string()), "{error}");
    assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
    broker.shutdown().await;
    let mut foreign = config(folder.path(), &[]);
    foreign.cluster_id = Some(odradek_model::ClusterId::new("another").unwrap());
    let error = try_start(foreign).await.unwrap_err().to_string();
    assert!(error.contains("another") && error.lines().count() == 1, "{error}");
    assert!(folder.path().join(".kafka_cleanshutdown").exists());
}
