// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests of a broker: configuration, start, and requests.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]
#![allow(clippy::print_stdout, reason = "times are read, not only judged")]
pub(crate) mod cluster;
pub(crate) mod proxy;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::ensure;
use bytes::Bytes;
use odradek_assembly::config::{
    AuditConfig, Config, Coordination, KERNEL_BOOT_ID, ListenerConfig, LogConfig, settings,
};
use odradek_assembly::{HostResources, RunningBroker, StartError};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::{
    CreatableReplicaAssignment, CreateTopicsResponse, FetchRequest, FindCoordinatorRequest, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetFetchRequest, OffsetFetchRequestTopic, PartitionProduceData, PartitionProduceResponse, ProduceRequest,
    TopicProduceData,
};
use odradek_wire::{Request, RequestHeader, frame, requests};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

pub(crate) fn config(folder: &Path, given: &[(&str, &str)]) -> Config {
    let mut all = BTreeMap::from([("group.initial.rebalance.delay.ms".to_owned(), "0".to_owned())]);
    all.extend(given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    Config {
        cluster_id: None,
        broker_id: 0,
        data_folder: folder.to_owned(),
        listeners: vec![ListenerConfig {
            name: "plain".to_owned(),
            bind: vec!["127.0.0.1:0".parse().unwrap()],
            ..ListenerConfig::default()
        }],
        http: Some("127.0.0.1:0".parse().unwrap()),
        rack: None,
        brokers: Vec::new(),
        discovery: None,
        cluster_secret_file: None,
        cluster_secret: None,
        coordination: Coordination::SingleBroker,
        tiered_storage: None,
        cluster_name: None,
        restore_from: None,
        memory_limit_bytes: Some(512 << 20),
        worker_threads: None,
        boot_id_file: KERNEL_BOOT_ID.into(),
        log: LogConfig::default(),
        settings: settings(all).unwrap(),
        tiers_new_topics: false,
        audit: AuditConfig { level: None, uses_log: true, ..AuditConfig::default() },
        version: "1.2.3",
    }
}

/// Starts a broker in a process of its own.
pub(crate) async fn try_start(config: Config) -> Result<RunningBroker, StartError> {
    odradek_assembly::start(config, HostResources::default()).await
}

/// Starts a broker that has these settings.
pub(crate) async fn start_with(folder: &Path, given: &[(&str, &str)]) -> RunningBroker {
    try_start(config(folder, given)).await.unwrap()
}

pub(crate) async fn start(folder: &Path) -> (RunningBroker, SocketAddr) {
    let broker = start_with(folder, &[]).await;
    let address = broker.address("plain").unwrap();
    (broker, address)
}

pub(crate) async fn connect(address: SocketAddr) -> Connection {
    Connection::connect(address, ClientOptions::default()).await.unwrap()
}

pub(crate) async fn create(
    connection: &mut Connection,
    topic: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> CreateTopicsResponse {
    connection
        .call(requests::create_topic(topic, Some(partitions), None, configs.iter().copied(), 30_000))
        .await
        .unwrap()
}

/// Creates a topic with one partition on these brokers.
pub(crate) async fn create_on(client: &mut Connection, topic: &str, replicas: &[usize], configs: &[(&str, &str)]) {
    let mut request = requests::create_topic(topic, None, None, configs.iter().copied(), 30_000);
    let broker_ids = replicas.iter().map(|id| *id as i32).collect();
    request.topics[0].assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }];
    let response = client.call(request).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

pub(crate) fn batch(values: &[&[u8]], timestamp_ms: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for value in values {
        builder.append(timestamp_ms, None, Some(value), &[]);
    }
    builder.build()
}

pub(crate) fn produce_request(topic: &str, records: Bytes, acks: i16) -> ProduceRequest {
    ProduceRequest {
        acks,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            partition_data: vec![PartitionProduceData { index: 0, records: Some(records) }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    }
}

/// Version 12 is the last one with topic names.
pub(crate) async fn produce(connection: &mut Connection, topic: &str, records: Bytes) -> PartitionProduceResponse {
    let response = connection.call_version(&produce_request(topic, records, -1), 12).await.unwrap();
    response.responses[0].partition_responses[0].clone()
}

pub(crate) fn fetch_request(topic: &str, offset: i64, wait_ms: i32, max_bytes: i32) -> FetchRequest {
    FetchRequest { max_wait_ms: wait_ms, min_bytes: 1, ..requests::fetch(topic, 0, offset, max_bytes) }
}

/// Version 12 is the last one with topic names.
pub(crate) const BY_NAME: i16 = 12;

/// A request as it is sent, for tests that send several at once.
pub(crate) fn frame_of<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let header = RequestHeader { key: R::KEY, version, correlation_id: 7, client_id: None, via: None };
    frame::encode_request(&header, request).unwrap().concat()
}

/// The next response on a connection.
pub(crate) async fn response_to<R: Request>(stream: &mut TcpStream, version: i16) -> R::Response {
    let size = stream.read_u32().await.unwrap();
    let mut bytes = vec![0; size as usize];
    stream.read_exact(&mut bytes).await.unwrap();
    frame::decode_response(bytes.into(), R::KEY, version).unwrap().1
}

pub(crate) fn now_ms() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64
}

/// Resident memory in bytes, and CPU time in ticks of 10 ms, of this process.
pub(crate) fn usage() -> (u64, u64) {
    let status = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = status.split(' ').nth(1).unwrap().parse().unwrap();
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_ascii_whitespace().collect();
    (pages * 4096, fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap())
}

/// Lists the offset of partition 0 for a timestamp, or for one of Kafka's special values.
pub(crate) fn list_offsets_request(topic: &str, timestamp: i64) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() }
}

/// The log start offset of partition 0.
pub(crate) async fn log_start(client: &mut Connection, topic: &str) -> i64 {
    client.call(list_offsets_request(topic, -2)).await.unwrap().topics[0].partitions[0].offset
}

/// Commits these partitions and offsets of the topic `t`, in a group without members.
pub(crate) fn commit_request(
    group: &str,
    offsets: impl IntoIterator<Item = (i32, i64)>,
    metadata: &str,
) -> OffsetCommitRequest {
    let partition = |(partition_index, committed_offset)| OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        committed_metadata: Some(metadata.into()),
        ..OffsetCommitRequestPartition::default()
    };
    let partitions = offsets.into_iter().map(partition).collect();
    let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..OffsetCommitRequestTopic::default() }];
    OffsetCommitRequest { group_id: group.into(), topics, ..OffsetCommitRequest::default() }
}

/// Requests a group's offset for partition 0 of the topic `t`, up to version 7.
pub(crate) fn offset_fetch_request(group: &str) -> OffsetFetchRequest {
    let topics = Some(vec![OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] }]);
    OffsetFetchRequest { group_id: group.into(), topics, ..OffsetFetchRequest::default() }
}

/// Waits until the group `g` has a coordinator, and returns its id. The first request creates `__consumer_offsets`.
pub(crate) async fn until_coordinator(client: &mut Connection) -> i32 {
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..FindCoordinatorRequest::default() };
    let found = eventually_async(TIMEOUT, async || {
        let found = client.call(find.clone()).await.unwrap().coordinators.remove(0);
        ensure!(found.error_code == 0, "{found:?}");
        Ok(found.node_id)
    });
    found.await.unwrap()
}
