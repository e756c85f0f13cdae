// SPDX-License-Identifier: Apache-2.0
//! Random requests of every API: the audit log has each change and each read, and no secret. An ACL for a group has the same
//! effect as one for the user.

use std::sync::atomic::Ordering;

use odradek_model::{PURGE_TOPIC, Planted, RESTORE_TOPIC};
use odradek_net::StartedRequest;
use odradek_security::sasl::TokenIdentity;
use odradek_server::planted::PlantedBug;
use odradek_wire::messages::{
    ApiVersionsRequest, ConfigResourceType, CreatableTopicConfig, DeleteRecordsPartition, DeleteRecordsRequest,
    DeleteRecordsTopic,
};
use serde_json::Value;

use super::*;
use crate::settings::{SET, alter_one, changes};
use crate::support::start_from;

async fn cluster() -> Cluster {
    filled(Cluster::audited(&SETTINGS)).await
}

/// Sends `count` random requests of an API, one after the other. `check` gets each response.
async fn send_all(
    cluster: &Cluster,
    client: &ConnectionContext,
    (key, count): (ApiKey, u64),
    mut check: impl FnMut(Vec<u8>),
) {
    for seed in 0..count {
        let (versioned, mut source) = source(key, seed);
        let (.., response) = exchange(cluster, client, versioned, &mut source).await;
        check(response.unwrap_or_default());
    }
}

/// Writes all lines and summaries, and returns those that are new.
async fn events(cluster: &Cluster) -> Vec<Value> {
    cluster.broker.clients.audit.flush().await;
    // The output gets the last lines after the log has handed them out, and a change waits for all lines before its own.
    let marker = requests::create_topic("no/topic", None, None, [], 1000);
    cluster.ask(&marker, 7).await;
    let events: Vec<_> = cluster.audit_lines.take().into_iter().filter(|event| event["name"] != "no/topic").collect();
    for event in &events {
        let line = event.to_string();
        assert!(!line.contains("record of topic") && !line.contains("offset of group"), "a secret is logged: {line}");
    }
    events
}

/// The APIs, those that only read first.
fn keys() -> Vec<ApiKey> {
    let mut keys: Vec<ApiKey> = api_versions::advertised().collect();
    keys.sort_by_key(|key| key.effect() != RequestEffect::Reads);
    keys
}

/// Returns whether requests of this API have changed the metadata.
async fn check_changes(key: ApiKey) -> bool {
    let (cluster, client) = (cluster().await, client("ANONYMOUS"));
    let (first, mut is_logged, mut is_running) = (cluster.image().end_offset(), false, false);
    let is_begun = |event: &Value| event["result"] == "begun" && event["action"] == key.name();
    let mut end = first;
    cluster.audit_lines.take();
    for seed in 0..40 {
        let (versioned, mut source) = source(key, seed);
        // Some requests wait for a rebalance or for tasks that do not run here. Such a request may still make its change later.
        let exchanged = timeout(Duration::from_millis(100), exchange(&cluster, &client, versioned, &mut source)).await;
        let has_changed = std::mem::replace(&mut end, cluster.image().end_offset()) != end;
        is_logged = cluster.audit_lines.take().iter().any(is_begun) || is_logged && is_running;
        is_running |= exchanged.is_err();
        assert!(is_logged || !has_changed, "the audit log lacks the change by {} with seed {seed}", key.name());
    }
    end != first
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_of_the_metadata_is_logged() {
    let mut checks = tokio::task::JoinSet::new();
    // A block of producer ids is no change that a person could look for.
    for key in keys().into_iter().filter(|key| key.effect() != RequestEffect::Reads && *key != ApiKey::InitProducerId) {
        checks.spawn(async move { check_changes(key).await.then_some(key.name()) });
    }
    let changing: Vec<_> = checks.join_all().await.into_iter().flatten().collect();
    // Otherwise the requests would prove nothing.
    assert!(changing.len() >= 3, "{changing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn padding_hides_no_part_of_a_change() {
    let cluster = cluster().await;
    let padded = format!("{}{}1", " ".repeat(500), "0".repeat(500));
    let mut create = requests::create_topic("padded", Some(1), None, [], 1000);
    create.topics[0].configs = vec![CreatableTopicConfig { name: "retention.ms".into(), value: Some(padded.into()) }];
    cluster.ask(&create, 7).await;
    let partitions =
        (0..200).rev().map(|partition_index| DeleteRecordsPartition { partition_index, offset: 1 }).collect();
    let topics = vec![DeleteRecordsTopic { name: NAMES[VISIBLE].into(), partitions }];
    cluster.ask(&DeleteRecordsRequest { topics, timeout_ms: 1000 }, 2).await;
    let events = events(&cluster).await;
    assert!(events.iter().any(|event| event["settings"] == "retention.ms=1"), "{events:?}");
    assert!(events.iter().filter_map(|event| event["offsets"].as_str()).any(|all| all.ends_with(" 0:1")), "{events:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_purge_are_logged_with_their_topics() {
    let cluster = cluster().await;
    for (setting, value) in [(RESTORE_TOPIC, format!("secret  copy {:032x} at:1", 7)), (PURGE_TOPIC, "old".to_owned())]
    {
        alter_one(&cluster, changes(ConfigResourceType::Broker.into(), "", &[(setting, SET, Some(&value))])).await;
    }
    let events = events(&cluster).await;
    for (setting, topic) in [(RESTORE_TOPIC, "secret"), (RESTORE_TOPIC, "copy"), (PURGE_TOPIC, "old")] {
        let is_about =
            |event: &&Value| event["setting"] == setting && event["resource"] == "topic" && event["name"] == topic;
        assert_eq!(events.iter().filter(is_about).count(), 2, "a beginning and a result for {topic}: {events:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_delivered_record_is_logged() {
    let (cluster, client) = (cluster().await, client("alice"));
    let mut delivering = BTreeSet::new();
    for key in keys().into_iter().filter(|key| key.effect() == RequestEffect::Reads || *key == ApiKey::ShareFetch) {
        let mut is_delivered = false;
        send_all(&cluster, &client, (key, 200), |response| {
            is_delivered |= contains(&response, record(VISIBLE).as_bytes());
        })
        .await;
        let reads: Vec<Value> = events(&cluster).await.into_iter().filter(|event| event["type"] == "read").collect();
        assert_eq!(!reads.is_empty(), is_delivered, "{}: {reads:?}", key.name());
        for read in reads {
            assert_eq!(
                [&read["principal"], &read["name"], &read["action"]],
                ["User:alice", NAMES[VISIBLE], key.name()]
            );
            delivering.insert(key.name());
        }
    }
    assert!(delivering.contains("Fetch"), "{delivering:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_the_same_responses_as_a_user() {
    let (alice, member) = (client("alice"), client("dave"));
    member
        .token
        .set(TokenIdentity { groups: ["other".to_owned(), GROUP.to_owned()].into(), ..TokenIdentity::default() });
    let (first, second) = (cluster().await, cluster().await);
    for key in keys() {
        // DescribeCluster shows each client its own name.
        let is_reading = key.effect() == RequestEffect::Reads && key != ApiKey::DescribeCluster;
        let mut seen = Vec::new();
        for (cluster, client) in [(&first, &alice), (&second, &member)] {
            let mut responses = Vec::new();
            send_all(cluster, client, (key, 100), |response| responses.push(response)).await;
            let denied = events(cluster).await.into_iter().filter(|event| event["type"] == "denied");
            let denials: u64 = denied.map(|event| event["count"].as_u64().unwrap()).sum();
            // The responses to other requests depend on the timing of the coordinators.
            seen.push((denials, is_reading.then_some(responses)));
        }
        assert!(seen[0] == seen[1], "{}: {} and {} denials", key.name(), seen[0].0, seen[1].0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_login_cannot_escape_its_throttle_with_a_new_connection() {
    let (cluster, flooder) = (cluster().await, connection_from("10.0.0.1:1"));
    let first_request =
        |address| start_from(&cluster.broker, &ApiVersionsRequest::default(), 0, &connection_from(address));
    assert!(matches!(first_request("10.0.0.1:2"), StartedRequest::Complete(_)));
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: NAMES[VISIBLE].into(), partitions, ..Default::default() }];
    let mut request = OffsetCommitRequest { generation_id_or_member_epoch: -1, topics, ..Default::default() };
    // The throttle reaches its maximum of 20 s after some 11,000 commits, since each counts as two lines.
    let is_throttled = (0..100_000).any(|number| {
        request.group_id = format!("{number:x<450}").into();
        drop(start_from(&cluster.broker, &request, 8, &flooder));
        flooder.throttle.time_ms() > 19_000
    });
    assert!(is_throttled);
    let waiting = timeout(Duration::from_millis(200), first_request("10.0.0.1:3").outcome()).await;
    assert!(waiting.is_err(), "the new connection was served at once");
    assert!(matches!(first_request("10.0.0.2:1"), StartedRequest::Complete(_)));
}

/// Sends requests of every API at once while the output is blocked. Returns whether the metadata has changed.
fn changes_while_blocked() -> bool {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (cluster, client) = (cluster().await, client("ANONYMOUS"));
        let end = cluster.image().end_offset();
        cluster.audit_lines.is_blocked.store(true, Ordering::SeqCst);

        let mut request: ProduceRequest = produce("more", 1);
        request.topic_data[0].topic_id = topic_id(VISIBLE);
        assert_eq!(cluster.ask(&request, 13).await.responses[0].partition_responses[0].error_code, 0);

        let (cluster, mut exchanges) = (Arc::new(cluster), tokio::task::JoinSet::new());
        let keys = keys().into_iter().filter(|key| *key != ApiKey::InitProducerId);
        for (key, seed) in keys.flat_map(|key| (0..20).map(move |seed| (key, seed))) {
            let (cluster, client, (versioned, mut source)) = (Arc::clone(&cluster), client.clone(), source(key, seed));
            exchanges.spawn(async move { drop(exchange(&cluster, &client, versioned, &mut source).await) });
        }
        exchanges.join_all().await;
        cluster.image().end_offset() != end
    })
}

#[test]
fn a_blocked_output_stops_changes_but_no_writes() {
    assert!(!changes_while_blocked());
    assert!(Planted::everywhere(PlantedBug::BegunWrittenLate, changes_while_blocked), "the planted bug was not found");
}
