// SPDX-License-Identifier: Apache-2.0
//! Produce 0 to 2: what reaches the log, how such clients become visible, and the setting that rejects them.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;

use odradek_net::ConnectionContext;
use odradek_records::{Batch, BatchOptions, Compression, LegacyMessage};
use odradek_server::broker::Broker;
use odradek_wire::messages::{ApiVersionsRequest, ConfigResourceType, DescribeClusterRequest, ProduceRequest};
use odradek_wire::{ErrorCode, Records, Request, requests};

use crate::authorization::client;
use crate::settings::{SET, alter_one, changes};
use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::code;
use crate::support::requests::{batch_of, produce_by_name};
use crate::support::{Folder, ManualClock, add_topic, decode, later, scrape, start_from};

/// The time of the tests' clocks.
const NOW_MS: i64 = 1_700_000_000_000;

fn legacy(timestamp: Option<i64>, value: &[u8]) -> ProduceRequest {
    let set = LegacyMessage::encode_set(&[LegacyMessage::new(timestamp, None, Some(value))], Compression::Gzip);
    produce_by_name(set.into(), 1)
}

async fn call<R: Request>(broker: &Arc<Broker>, from: &ConnectionContext, request: &R, version: i16) -> R::Response {
    decode::<R>(start_from(broker, request, version, from).outcome().await, version)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_legacy_version_is_stored_as_a_record_batch() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[]))]);
    // The last value is too large for a thread that serves sockets.
    for (version, timestamp, size) in [(0, None, 10), (1, None, 10), (2, Some(5), 10), (2, Some(6), 2 << 20)] {
        let value = vec![7; size];
        let written = later(&broker, &legacy(timestamp, &value), version).await;
        assert_eq!(code(&written), 0);
        let offset = written.responses[0].partition_responses[0].base_offset;
        let fetched = later(&broker, &requests::fetch("t", 0, offset, 1 << 20), 4).await;
        let Some(Records::Bytes(bytes)) = &fetched.responses[0].partitions[0].records else { panic!("no records") };
        let batch = Batch::parse(bytes).unwrap();
        assert_eq!((batch.header.base_offset, batch.header.max_timestamp), (offset, timestamp.unwrap_or(NOW_MS)));
        assert_eq!(batch.records().unwrap().iter().next().unwrap().unwrap().value, Some(&value[..]));
    }
    let metrics = scrape(&broker);
    for (version, count) in [(0, 1), (1, 1), (2, 2)] {
        let series = format!("odradek_legacy_produce_requests_total{{version=\"{version}\"}} {count}\n");
        assert!(metrics.contains(&series), "{series}");
    }
    assert_eq!(code(&later(&broker, &legacy(None, b"x"), 3).await), ErrorCode::InvalidRecord.code());
    assert_eq!(code(&later(&broker, &legacy(None, &vec![0; 17 << 20]), 2).await), ErrorCode::MessageTooLarge.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_without_the_storage_error_are_told_to_look_for_the_leader() {
    let broker = Folder::new().broker(ManualClock::new());
    add_topic(&broker, "t", vec![None]);
    let modern = produce_by_name(batch_of(BatchOptions::default(), b"x"), 1);
    assert_eq!(code(&later(&broker, &legacy(None, b"x"), 0).await), ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(code(&later(&broker, &modern, 3).await), ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(code(&later(&broker, &modern, 4).await), ErrorCode::KafkaStorageError.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_clients_shows_legacy_producers() {
    let (cluster, gateway, shop) = (Cluster::new(1), client("gateway"), client("shop"));
    cluster.topic("t", &[&[0]]).await;
    assert_eq!(code(&call(&cluster.broker, &gateway, &legacy(None, b"x"), 1).await), 0);
    let modern = produce_by_name(batch_of(BatchOptions::default(), b"x"), 1);
    assert_eq!(code(&call(&cluster.broker, &shop, &modern, 3).await), 0);
    for (search, expected) in [("shop", [("User:shop", false)]), ("Legacy", [("User:gateway", true)])] {
        let request = DescribeClusterRequest {
            max_clients: 9,
            client_search: search.into(),
            ..DescribeClusterRequest::default()
        };
        let listed = call(&cluster.broker, &shop, &request, 2).await.clients.listed;
        let listed: Vec<_> = listed.iter().map(|one| (one.principal.as_str(), one.uses_legacy_produce)).collect();
        assert_eq!(listed, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_rejects_legacy_versions_and_hides_them_except_from_librdkafka() {
    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    let lowest_version = async |software: &str, version| {
        let request = ApiVersionsRequest {
            client_software_name: software.into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        cluster.ask(&request, version).await.api_keys[0].min_version
    };
    for (value, lowest, error) in [("false", 3, ErrorCode::UnsupportedVersion), ("true", 0, ErrorCode::None)] {
        let change = changes(ConfigResourceType::Broker as i8, "", &[("legacy.produce.enable", SET, Some(value))]);
        assert_eq!(alter_one(&cluster, change).await.0, 0);
        assert_eq!(code(&cluster.ask(&legacy(None, b"x"), 2).await), error.code());
        assert_eq!(code(&cluster.ask(&produce_by_name(batch_of(BatchOptions::default(), b"x"), 1), 3).await), 0);
        assert_eq!((lowest_version("", 0).await, lowest_version("apache-kafka-java", 3).await), (lowest, lowest));
        assert_eq!(lowest_version("librdkafka", 3).await, 0);
    }
    let configured = Cluster::with_settings(1, &[("legacy.produce.enable", "false")]);
    assert_eq!(code(&configured.ask(&legacy(None, b"x"), 0).await), ErrorCode::UnsupportedVersion.code());
}
