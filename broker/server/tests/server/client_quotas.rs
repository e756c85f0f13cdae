// SPDX-License-Identifier: Apache-2.0
//! Client quotas: how they are altered and described, and what they do to real connections.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_harness::TIMEOUT;
use odradek_net::budget::Budget;
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::{
    AlterClientQuotasRequest, AlteredEntity, ComponentData, CreatePartitionsRequest, CreatePartitionsTopic,
    DeleteTopicState, DeleteTopicsRequest, DescribeClientQuotasRequest, EntityData, FetchRequest, FetchResponse,
    OpData, ProduceRequest,
};
use odradek_wire::{ErrorCode, Records, requests};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::support::cluster::Cluster;
use crate::support::listeners::{broker_listener, serve};
use crate::support::replicated_cluster::{fetch, produce};
use crate::support::scrape;
use crate::support::test_brokers::connect;

const EXCEEDED: i16 = ErrorCode::ThrottlingQuotaExceeded as i16;

/// `user=alice client-id=*`, where `*` is the default.
fn entity(text: &str) -> Vec<EntityData> {
    let part = |part: &str| {
        let (kind, name) = part.split_once('=').unwrap();
        EntityData { entity_type: kind.into(), entity_name: (name != "*").then(|| name.into()) }
    };
    text.split(' ').map(part).collect()
}

fn change(entity_name: &str, quotas: &[(&str, Option<f64>)]) -> AlteredEntity {
    let op = |(key, value): &(&str, Option<f64>)| OpData {
        key: (*key).into(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    };
    AlteredEntity { entity: entity(entity_name), ops: quotas.iter().map(op).collect() }
}

/// The error codes.
async fn alter(cluster: &Cluster, entries: Vec<AlteredEntity>, validate_only: bool) -> Vec<i16> {
    let entities: Vec<_> = entries.iter().map(|entry| entry.entity.clone()).collect();
    let response = cluster.ask(&AlterClientQuotasRequest { entries, validate_only }, 1).await;
    assert!(response.entries.iter().all(|entry| (entry.error_code == 0) == entry.error_message.is_none()));
    assert!(response.entries.iter().map(|entry| &entry.entity).eq(&entities));
    response.entries.iter().map(|entry| entry.error_code).collect()
}

pub(crate) async fn set(cluster: &Cluster, name: &str, quota: &str, value: f64) {
    assert_eq!(alter(cluster, vec![change(name, &[(quota, Some(value))])], false).await, [0]);
}

/// Error code, and entities with their quotas.
async fn describe(
    cluster: &Cluster,
    components: &[(&str, i8, Option<&str>)],
    strict: bool,
) -> (i16, Vec<(Vec<EntityData>, Vec<(String, f64)>)>) {
    let component = |(kind, match_type, name): &(&str, i8, Option<&str>)| ComponentData {
        entity_type: (*kind).into(),
        match_type: *match_type,
        r#match: name.map(Into::into),
    };
    let request = DescribeClientQuotasRequest { components: components.iter().map(component).collect(), strict };
    let response = cluster.ask(&request, 1).await;
    assert_eq!(response.error_code == 0, response.error_message.is_none());
    let entries = response.entries.unwrap_or_default().into_iter().map(|entry| {
        (entry.entity, entry.values.into_iter().map(|value| (value.key.to_string(), value.value)).collect())
    });
    (response.error_code, entries.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_altered_and_described() {
    let cluster = Cluster::new(1);
    let changes = || {
        vec![
            change("user=alice", &[("producer_byte_rate", Some(1024.0)), ("request_percentage", Some(50.0))]),
            change("user=alice client-id=*", &[("consumer_byte_rate", Some(2048.0))]),
            change("client-id=app", &[("connection_creation_rate", Some(1.0))]),
            change("ip=localhost", &[("connection_creation_rate", Some(1.0))]),
            change("ip=10.0.0.1", &[("connection_creation_rate", Some(5.0))]),
            change("group=g", &[("producer_byte_rate", Some(1.0))]),
        ]
    };
    let expected = [0, 0, 42, 42, 0, 42];
    assert_eq!(alter(&cluster, changes(), true).await, expected);
    assert_eq!(describe(&cluster, &[], false).await, (0, vec![]));
    assert_eq!(alter(&cluster, changes(), false).await, expected);

    let value = |key: &str, value: f64| (key.to_owned(), value);
    let alice = (entity("user=alice"), vec![value("producer_byte_rate", 1024.0), value("request_percentage", 50.0)]);
    let any_client = (entity("user=alice client-id=*"), vec![value("consumer_byte_rate", 2048.0)]);
    let address = (entity("ip=10.0.0.1"), vec![value("connection_creation_rate", 5.0)]);
    assert_eq!(describe(&cluster, &[], false).await, (0, vec![alice.clone(), any_client.clone(), address]));
    assert_eq!(describe(&cluster, &[("user", 0, Some("alice"))], true).await, (0, vec![alice]));
    assert_eq!(describe(&cluster, &[("client-id", 1, None)], false).await, (0, vec![any_client.clone()]));
    assert_eq!(describe(&cluster, &[("user", 2, None), ("client-id", 2, None)], true).await, (0, vec![any_client]));
    assert_eq!(describe(&cluster, &[("group", 2, None)], false).await.0, 35);
    for (match_type, name) in [(0, None), (1, Some("a")), (2, Some("a")), (3, None)] {
        assert_eq!(describe(&cluster, &[("user", match_type, name)], false).await.0, 42);
    }

    let removal = change("user=alice", &[("producer_byte_rate", None), ("request_percentage", None)]);
    assert_eq!(alter(&cluster, vec![removal], false).await, [0]);
    assert_eq!(describe(&cluster, &[("user", 0, Some("alice"))], true).await, (0, vec![]));
}

/// A listener of the cluster's broker.
pub(crate) struct Served {
    pub(crate) cluster: Cluster,
    address: SocketAddr,
    requests: Arc<Budget>,
    pub(crate) stopping: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl Served {
    /// Rates are measured over one complete second and the current one, so that the tests are short.
    async fn start() -> Self {
        Self::of(Cluster::with_settings(1, &[("quota.window.num", "2"), ("controller.quota.window.num", "2")])).await
    }

    pub(crate) async fn of(cluster: Cluster) -> Self {
        cluster.topic("t", &[&[0]]).await;
        let requests = Budget::new(8 << 20);
        let listener = broker_listener(&cluster.broker, &requests);
        let (stopping, tasks) = (listener.stopping.clone(), listener.tasks.clone());
        Self { cluster, address: serve(listener).await, requests, stopping, tasks }
    }

    pub(crate) async fn client(&self, client_id: &str) -> Connection {
        let options = ClientOptions { client_id: client_id.into(), ..ClientOptions::default() };
        Connection::connect(self.address, options).await.unwrap()
    }

    fn produce(&self, bytes: usize) -> ProduceRequest {
        let mut request = produce(&"x".repeat(bytes), 1);
        request.topic_data[0].topic_id = self.cluster.image().topic("t").unwrap().id.0;
        request
    }

    fn fetch(&self, offset: i64) -> FetchRequest {
        let mut request = fetch(offset, "");
        request.topics[0].topic_id = self.cluster.image().topic("t").unwrap().id.0;
        FetchRequest { max_bytes: 1 << 20, session_epoch: -1, ..request }
    }
}

/// The number of producers' throttles and their total time in milliseconds, according to the metrics.
fn producer_throttles(served: &Served) -> [u128; 2] {
    let metrics = scrape(&served.cluster.broker);
    ["odradek_throttled_requests_total", "odradek_throttle_time_milliseconds_total"].map(|name| {
        let series = format!("{name}{{quota=\"producer_byte_rate\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)).map_or(0, |value| value.parse().unwrap())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_above_its_quota_is_throttled() {
    const RATE: f64 = 100_000.0;
    let served = Served::start().await;
    set(&served.cluster, "client-id=fast", "producer_byte_rate", RATE).await;
    let (mut fast, mut other) = (served.client("fast").await, served.client("other").await);
    let (begun, mut sent, mut throttled) = (Instant::now(), 0, 0);
    let (mut end_of_throttle, mut throttle_ms) = (begun, 0);
    while begun.elapsed().as_secs() < 4 || (throttled < 2 && begun.elapsed() < TIMEOUT) {
        let [count_before, ms_before] = producer_throttles(&served);
        let asked = Instant::now();
        // The client ignores the throttle time, so the broker has to enforce it.
        let response = fast.call(served.produce(20_000)).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        assert!(Instant::now() >= end_of_throttle);
        sent += 20_000;
        // A response reports only the rest of its throttle, so a short one may be over by then. The metrics have all of it.
        let (rest_ms, elapsed_ms) = (response.throttle_time_ms as u128, asked.elapsed().as_millis() + 1);
        let [count, ms] = producer_throttles(&served);
        let whole_ms = ms - ms_before;
        assert!((rest_ms..=rest_ms + elapsed_ms).contains(&whole_ms), "{rest_ms} of {whole_ms} ms are left");
        assert_eq!(count - count_before, u128::from(whole_ms > 0));
        if response.throttle_time_ms > 0 {
            throttled += 1;
            throttle_ms += response.throttle_time_ms;
            end_of_throttle = asked + Duration::from_millis(response.throttle_time_ms as u64);
            assert_eq!(served.requests.used(), 0, "a throttled connection holds no memory");
        }
    }
    let share = f64::from(sent) / begun.elapsed().as_secs_f64() / RATE;
    assert!(share < 1.6 && throttled > 1, "{share} of the quota, {throttled} times throttled");
    let allowed = f64::from(sent) / (f64::from(throttle_ms) / 1000.0) / RATE;
    assert!(allowed > 0.3, "the throttle times allow only {allowed} of the quota");

    // The other client has no quota.
    for _ in 0..20 {
        assert_eq!(other.call(served.produce(20_000)).await.unwrap().throttle_time_ms, 0);
    }

    // Without the quota the first one has no limit either.
    let removal = change("client-id=fast", &[("producer_byte_rate", None)]);
    assert_eq!(alter(&served.cluster, vec![removal], false).await, [0]);
    for _ in 0..20 {
        assert_eq!(served.client("fast").await.call(served.produce(20_000)).await.unwrap().throttle_time_ms, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_above_its_quota_gets_no_records() {
    let served = Served::start().await;
    let mut producer = served.client("producer").await;
    for _ in 0..6 {
        producer.call(served.produce(4000)).await.unwrap();
    }
    set(&served.cluster, "user=*", "consumer_byte_rate", 10_000.0).await;
    let bytes = |response: &FetchResponse| {
        assert_eq!(response.error_code, 0);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.records.as_ref().map_or(0, Records::len)).sum::<usize>()
    };
    let mut consumer = served.client("consumer").await;
    let first = consumer.call(served.fetch(0)).await.unwrap();
    assert!((8000..=10_000).contains(&bytes(&first)), "as much as the quota of the window: {}", bytes(&first));
    assert_eq!(first.throttle_time_ms, 0);
    let asked = Instant::now();
    let refused = consumer.call(served.fetch(2)).await.unwrap();
    assert_eq!((bytes(&refused), refused.responses.len()), (0, 0));
    assert!(refused.throttle_time_ms > 0);
    let mut next = consumer.call(served.fetch(2)).await.unwrap();
    assert!(asked.elapsed().as_millis() >= refused.throttle_time_ms as u128);
    while bytes(&next) == 0 {
        next = consumer.call(served.fetch(2)).await.unwrap();
    }

    // A session survives a throttled response.
    let opening = FetchRequest { session_epoch: 0, ..served.fetch(0) };
    let mut opened = consumer.call(opening.clone()).await.unwrap();
    while bytes(&opened) == 0 {
        assert_eq!(opened.session_id, 0, "a throttled response opens no session");
        opened = consumer.call(opening.clone()).await.unwrap();
    }
    assert_ne!(opened.session_id, 0);
    let session_id = opened.session_id;
    let next = FetchRequest { session_id, session_epoch: 1, ..served.fetch(2) };
    let mut response = consumer.call(next.clone()).await.unwrap();
    assert!(bytes(&response) == 0 && response.throttle_time_ms > 0);
    let mut epoch = 2;
    while bytes(&response) == 0 {
        assert_eq!(response.session_id, session_id);
        response = consumer.call(FetchRequest { session_epoch: epoch, topics: vec![], ..next.clone() }).await.unwrap();
        epoch += 1;
    }

    // A batch that never fits the quota is still sent.
    set(&served.cluster, "user=*", "consumer_byte_rate", 1000.0).await;
    let mut slow = served.client("slow").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let large = slow.call(served.fetch(5)).await.unwrap();
    assert!(bytes(&large) > 4000 && large.throttle_time_ms > 0, "{large:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_above_the_quota_are_refused() {
    let cluster = Cluster::with_settings(1, &[("controller.quota.window.num", "2")]);
    set(&cluster, "user=*", "controller_mutation_rate", 1.0).await;
    let create = |name: &str| requests::create_topic(name, Some(4), Some(1), [], 60_000);
    // The controller refuses this topic, which uses up nothing.
    let mut endless = create("endless");
    endless.topics[0].num_partitions = i32::MAX;
    assert_eq!(cluster.ask(&endless, 7).await.topics[0].error_code, ErrorCode::PolicyViolation.code());
    // Two partitions are allowed at once, and the last request may exceed that.
    let created = cluster.ask(&create("a"), 7).await;
    assert_eq!((created.topics[0].error_code, created.throttle_time_ms), (0, 0));
    let refused = cluster.ask(&create("b"), 7).await;
    assert_eq!(refused.topics[0].error_code, EXCEEDED);
    assert!((1..=2000).contains(&refused.throttle_time_ms), "{}", refused.throttle_time_ms);
    assert!(cluster.image().topic("b").is_none());
    let exists = cluster.ask(&create("a"), 7).await;
    assert_eq!(exists.topics[0].error_code, EXCEEDED, "as long as the client has a debt");

    let count = |count| CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic { name: "a".into(), count, assignments: None }],
        timeout_ms: 1000,
        validate_only: false,
    };
    assert_eq!(cluster.ask(&count(5), 3).await.results[0].error_code, EXCEEDED);
    let topic = DeleteTopicState { name: Some("a".into()), ..DeleteTopicState::default() };
    let delete = DeleteTopicsRequest { topics: vec![topic], ..DeleteTopicsRequest::default() };
    assert_eq!(cluster.ask(&delete, 6).await.responses[0].error_code, EXCEEDED);

    // Old clients do not know the error.
    let created = cluster.ask(&create("c"), 5).await;
    assert_eq!(created.topics[0].error_code, 0);
    assert!(created.throttle_time_ms > 2000, "{}", created.throttle_time_ms);
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_new_connections_of_an_address_are_refused() {
    let served = Served::start().await;
    set(&served.cluster, "ip=127.0.0.1", "connection_creation_rate", 2.0).await;
    let _accepted = [connect(served.address).await, connect(served.address).await];
    let begun = Instant::now();
    let mut refused = TcpStream::connect(served.address).await.unwrap();
    assert_eq!(refused.read(&mut [0]).await.unwrap(), 0);
    let passed = begun.elapsed().as_millis();
    assert!(passed >= 100, "the client waits before it can try again: {passed} ms");
    let metrics = scrape(&served.cluster.broker);
    assert!(metrics.contains("odradek_connections_closed_total{reason=\"connection_rate\"} 1"), "{metrics}");

    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let other = socket.connect(served.address).await.unwrap();
    Connection::from_stream(other, ClientOptions::default()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    connect(served.address).await;

    served.stopping.cancel();
    served.tasks.close();
    tokio::time::timeout(TIMEOUT, served.tasks.wait()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_quota_counts_work_but_not_waiting() {
    let served = Served::start().await;
    set(&served.cluster, "client-id=busy", "request_percentage", 1e-9).await;
    set(&served.cluster, "client-id=waiting", "request_percentage", 30.0).await;
    let fetch = |max_wait_ms| FetchRequest { max_wait_ms, min_bytes: 1, ..served.fetch(0) };

    // The client's ApiVersions request has already used up its quota.
    let mut busy = served.client("busy").await;
    let throttle_ms = busy.call(fetch(0)).await.unwrap().throttle_time_ms;
    assert!((1..=1000).contains(&throttle_ms), "{throttle_ms}");
    let metrics = scrape(&served.cluster.broker);
    assert!(metrics.contains("odradek_throttled_requests_total{quota=\"request_percentage\"}"), "{metrics}");

    let mut waiting = served.client("waiting").await;
    waiting.call(fetch(700)).await.unwrap();
    assert_eq!(waiting.call(fetch(0)).await.unwrap().throttle_time_ms, 0);
}
