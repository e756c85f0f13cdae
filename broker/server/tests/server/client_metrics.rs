// SPDX-License-Identifier: Apache-2.0
//! Client metrics (KIP-714): subscriptions, pushes and their export, and the list of connected clients.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;
use std::time::Duration;

use odradek_disk::Disk;
use odradek_net::{ConnectionContext, Service as _};
use odradek_records::{Compression, compress};
use odradek_server::dispatch::Dispatcher;
use odradek_wire::Request;
use odradek_wire::messages::{
    AlterConfigsResource, ApiVersionsRequest, BrokerClients, ClientFigure, ConfigResourceType, DescribeClusterRequest,
    GetTelemetrySubscriptionsRequest, ListConfigResourcesRequest, PushTelemetryRequest,
};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::authorization::{SETTINGS, client};
use crate::settings::{DELETE, SET, alter, alter_one, changes, described};
use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::answered;
use crate::support::{connection_from, start_from};

const SUBSCRIPTION: i8 = ConfigResourceType::ClientMetrics as i8;
const ENABLED: (&str, &str) = ("client.metrics.enable", "true");
const LATENCY: &str = "org.apache.kafka.producer.request.latency.avg";

fn set(subscription: &str, name: &str, value: &str) -> AlterConfigsResource {
    changes(SUBSCRIPTION, subscription, &[(name, SET, Some(value))])
}

async fn call<R: Request>(cluster: &Cluster, connection: &ConnectionContext, request: &R) -> R::Response {
    answered::<R>(start_from(&cluster.broker, request, R::MAX_VERSION, connection)).await
}

/// A payload in which a producer reports this latency.
fn latency(milliseconds: f64) -> Vec<u8> {
    latency_of_node(0, milliseconds)
}

fn latency_of_node(node: u32, milliseconds: f64) -> Vec<u8> {
    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        [&[(number << 3) | 2, content.len() as u8][..], content].concat()
    }
    let label = [field(1, b"node"), field(2, &field(1, node.to_string().as_bytes()))].concat();
    let point = [vec![0x21], milliseconds.to_le_bytes().to_vec(), field(7, &label)].concat();
    field(1, &field(2, &field(2, &[field(1, LATENCY.as_bytes()), field(5, &field(1, &point))].concat())))
}

/// Subscribes a new instance, and returns its push of this payload.
async fn prepare_push(cluster: &Cluster, connection: &ConnectionContext, payload: &[u8]) -> PushTelemetryRequest {
    let subscribed = call(cluster, connection, &GetTelemetrySubscriptionsRequest::default()).await;
    assert_eq!(subscribed.error_code, 0);
    PushTelemetryRequest {
        client_instance_id: subscribed.client_instance_id,
        subscription_id: subscribed.subscription_id,
        terminating: false,
        compression_type: 1,
        metrics: compress(Compression::Gzip, payload).into(),
    }
}

/// Returns the error code.
async fn push(cluster: &Cluster, connection: &ConnectionContext, payload: &[u8]) -> i16 {
    let request = prepare_push(cluster, connection, payload).await;
    call(cluster, connection, &request).await.error_code
}

async fn list(cluster: &Cluster, connection: &ConnectionContext, max_clients: i32, search: &str) -> BrokerClients {
    let request =
        DescribeClusterRequest { max_clients, client_search: search.into(), ..DescribeClusterRequest::default() };
    call(cluster, connection, &request).await.clients
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_are_stored_described_listed_and_limited() {
    let cluster = Cluster::new(1);
    for (change, code) in [
        (set("a/b", "metrics", "x, y"), 0),
        (set("a", "interval.ms", "99"), 42),
        (set("a", "interval.ms", "soon"), 40),
        (set("a", "b/metrics", "z"), 42),
        (set("a", "match", "client_id=("), 40),
        (set("a", "metrics", &"m".repeat(9000)), 40),
        (set("", "metrics", "*"), 42),
    ] {
        let outcome = alter_one(&cluster, change).await;
        assert_eq!(outcome.0, code, "{outcome:?}");
    }
    for (name, value, source) in [("metrics", "x,y", 7), ("interval.ms", "300000", 5)] {
        let setting = described(&cluster, SUBSCRIPTION, "a/b", name).await.unwrap();
        assert_eq!((setting.value.as_deref(), setting.config_source), (Some(value), source));
    }
    let listed = cluster.ask(&ListConfigResourcesRequest::default(), 0).await.config_resources;
    assert_eq!(listed.iter().map(|one| one.resource_name.as_str()).collect::<Vec<_>>(), ["a/b"]);

    let outcomes = alter(&cluster, (0..64).map(|name| set(&name.to_string(), "metrics", "*")).collect()).await;
    assert_eq!((outcomes[62].0, outcomes[63].0), (0, 40));
    assert_eq!(alter_one(&cluster, changes(SUBSCRIPTION, "a/b", &[("metrics", DELETE, None)])).await.0, 0);
    assert_eq!(alter_one(&cluster, set("63", "metrics", "*")).await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_pushes_what_is_subscribed_to_once_in_each_interval() {
    let (cluster, alice) = (Cluster::new(1), client("alice"));
    let is_advertised = async || {
        let versions = cluster.ask(&ApiVersionsRequest::default(), 0).await;
        versions.api_keys.iter().any(|api| api.api_key == 71)
    };
    assert!(!is_advertised().await);
    alter_one(&cluster, set("all", "metrics", "*")).await;
    assert!(is_advertised().await);

    // The subscription is also valid on another connection, as it is on another broker.
    let valid = prepare_push(&cluster, &client("alice"), &latency(1.0)).await;
    for (pause_ms, request, code) in [
        (0, PushTelemetryRequest::default(), 42),
        (0, PushTelemetryRequest { compression_type: 9, ..valid.clone() }, 76),
        (0, valid.clone(), 0),
        (1000, valid.clone(), 89),
        (300_000, valid.clone(), 0),
        (0, PushTelemetryRequest { terminating: true, ..valid.clone() }, 0),
        (300_000, valid.clone(), 42),
    ] {
        cluster.clock.advance(pause_ms);
        assert_eq!(call(&cluster, &alice, &request).await.error_code, code, "{request:?}");
    }
    alter_one(&cluster, set("all", "interval.ms", "1000")).await;
    assert_eq!(call(&cluster, &alice, &valid).await.error_code, 117);
    let again = GetTelemetrySubscriptionsRequest { client_instance_id: valid.client_instance_id };
    assert_eq!(call(&cluster, &alice, &again).await.push_interval_ms, 1000);
    assert_eq!(call(&cluster, &alice, &again).await.error_code, 89);
}

#[tokio::test(flavor = "multi_thread")]
async fn hostile_payloads_use_up_only_the_allowance_of_their_account() {
    let (cluster, eve) = (Cluster::with_settings(1, &[ENABLED]), client("eve"));
    // The limit renews with each later second, so this keeps it in its first one on a slow machine.
    cluster.clock.advance(-3_600_000);
    assert_eq!(push(&cluster, &eve, b"\x0a\x7f").await, 87);
    let bomb = vec![0; 2 << 20];
    for _ in 0..4 {
        assert_eq!(push(&cluster, &eve, &bomb).await, 118);
    }
    assert_eq!(call(&cluster, &client("eve"), &GetTelemetrySubscriptionsRequest::default()).await.error_code, 89);
    assert_eq!(push(&cluster, &client("bob"), &latency(1.0).repeat(1000)).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_shows_other_accounts_only_with_a_permission() {
    let cluster = Cluster::with_settings(1, &[ENABLED, SETTINGS[0], ("super.users", "User:root")]);
    let connections = ["alice", "alice", "alice", "bob", "root"].map(client);
    let [first, second, old, bob, root] = &connections;
    old.set_client_software("librdkafka", "1.9.2");
    for (connection, payload) in [(first, latency(2.0)), (second, latency(7.0)), (old, Vec::new())] {
        assert_eq!(push(&cluster, connection, &payload).await, 0);
    }
    let principals = |list: &BrokerClients| list.listed.iter().map(|one| one.principal.to_string()).collect::<Vec<_>>();
    let own = list(&cluster, bob, 10, "").await;
    assert!(own.is_restricted && principals(&own) == ["User:bob"], "{own:?}");

    let all = list(&cluster, root, 3, "").await;
    assert_eq!(principals(&all), ["User:alice", "User:bob", "User:root"]);
    assert_eq!((all.omitted, all.listed[0].connections), (1, 2));
    assert_eq!(all.listed[0].figures, [ClientFigure { kind: 0, value: 7.0 }]);
    assert_eq!(list(&cluster, root, 10, "RDKAFKA 1.9").await.listed.len(), 1);

    Dispatcher::new(Arc::clone(&cluster.broker)).connection_closed(old);
    cluster.clock.advance(66_000);
    let later = list(&cluster, root, 10, "alice").await.listed;
    assert!(later.len() == 1 && later[0].figures.is_empty(), "{later:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anonymous_client_does_not_see_its_neighbours_in_an_ipv6_network() {
    let cluster = Cluster::with_settings(1, &[SETTINGS[0]]);
    for (address, host) in [("[fd00::1]:1", "fd00::1"), ("[fd00::2]:1", "fd00::2")] {
        let connection = connection_from(address);
        let listed = list(&cluster, &connection, 10, "").await.listed;
        assert_eq!(listed.iter().map(|one| one.host.as_str()).collect::<Vec<_>>(), [host]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payload_that_no_subscription_asks_for_is_not_read() {
    assert_eq!(push(&Cluster::new(1), &client("eve"), b"\x0a\x7f").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_pays_for_the_labels_that_the_broker_adds() {
    let cluster = Cluster::with_settings(1, &[ENABLED, ("client.metrics.otlp.endpoint", "http://127.0.0.1:1")]);
    // Keeps the limit in its first second.
    cluster.clock.advance(-3_600_000);
    // With this name, 0.3 MB of points grow to 1.2 MB. The account's allowance is 4 MiB.
    let eve = client(&"e".repeat(250));
    let payload: Vec<u8> = (0..3500).flat_map(|node| latency_of_node(node, 1.0)).collect();
    for _ in 0..4 {
        assert_eq!(push(&cluster, &eve, &payload).await, 0);
    }
    assert_eq!(call(&cluster, &eve, &GetTelemetrySubscriptionsRequest::default()).await.error_code, 89);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_that_never_responds_delays_no_push() {
    let collector = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", collector.local_addr().unwrap());
    let cluster = Cluster::with_settings(1, &[ENABLED, ("client.metrics.otlp.endpoint", url.as_str())]);
    let (alice, stopping) = (client("alice"), CancellationToken::new());
    let disk: Arc<dyn Disk> = Arc::new(cluster.folder.disk.clone());
    let exports = Arc::clone(&cluster.broker.clients.exporter).run(disk, stopping.clone());
    let pushes = async {
        assert_eq!(push(&cluster, &alice, &latency(1.0)).await, 0);
        let (mut socket, _) = collector.accept().await.unwrap();
        let mut received: Vec<u8> = Vec::new();
        while !String::from_utf8_lossy(&received).contains(LATENCY) {
            assert!(socket.read_buf(&mut received).await.unwrap() > 0);
        }
        let request = String::from_utf8_lossy(&received);
        assert!(request.starts_with("POST /v1/metrics ") && request.contains("User:alice"), "{request}");
        for _ in 0..100 {
            assert_eq!(push(&cluster, &alice, &latency(1.0)).await, 0);
        }
        stopping.cancel();
    };
    timeout(Duration::from_mins(1), Box::pin(async { tokio::join!(exports, pushes) })).await.unwrap();
}
