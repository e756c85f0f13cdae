// SPDX-License-Identifier: Apache-2.0
//! Offsets of topics that no longer exist, and what requests about offsets may cost.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator_tasks::LoadMode;
use odradek_groups as groups;
use odradek_harness::TIMEOUT;
use odradek_model::{OFFSETS_TOPIC, TopicId};
use odradek_net::{Service, StartedRequest};
use odradek_server::dispatch::Dispatcher;
use odradek_wire::messages::{
    AlterClientQuotasRequest, AlteredEntity, DeleteTopicsRequest, EntityData, OffsetCommitResponse, OffsetFetchRequest,
    OffsetFetchRequestTopic, OpData,
};
use odradek_wire::{ApiKey, RequestEffect};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::support::cluster::Cluster;
use crate::support::requests::{commit_request, coordinator_commit};
use crate::support::start;

const PARTITIONS: i32 = 100;

/// The topics have no logs: only the metadata has the second broker.
async fn with_topics(names: &[&str]) -> Cluster {
    let cluster = Cluster::new(2);
    for name in names {
        cluster.topic(name, &[&[1][..]; PARTITIONS as usize]).await;
    }
    cluster.topic(OFFSETS_TOPIC, &[&[0]]).await;
    cluster
}

async fn commit(cluster: &Cluster, group: &str, topic: &str, metadata: &str) -> OffsetCommitResponse {
    let response = cluster.ask(&commit_request(group, topic, PARTITIONS, metadata), 8).await;
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    response
}

/// The topics in a list of all offsets of the group `g`.
async fn listed_topics(cluster: &Cluster) -> Vec<String> {
    let request = OffsetFetchRequest { group_id: "g".into(), topics: None, ..OffsetFetchRequest::default() };
    let response = cluster.ask(&request, 7).await;
    assert_eq!(response.error_code, 0);
    response.topics.iter().map(|topic| topic.name.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_a_topic_that_is_deleted_without_a_coordinator_are_deleted_after_the_load() {
    let cluster = with_topics(&["again", "gone", "kept"]).await;
    for topic in ["again", "gone", "kept"] {
        commit(&cluster, "g", topic, "").await;
    }
    let coordinators = &cluster.broker.groups.coordinators;
    coordinators.unload();
    let topic_names = vec!["again".into(), "gone".into()];
    let deleted = cluster.ask(&DeleteTopicsRequest { topic_names, ..DeleteTopicsRequest::default() }, 5).await;
    assert!(deleted.responses.iter().all(|topic| topic.error_code == 0));
    cluster.topic("again", &[&[1]]).await;

    let journals = cluster.broker.replicas.topic(OFFSETS_TOPIC).unwrap();
    coordinators.apply_leadership(&journals.partitions, LoadMode::Blocking);
    let forgotten = async {
        while coordinators.committed_topics("g").is_none_or(|topics| topics.len() > 1) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, forgotten).await.expect("the offsets are deleted");
    assert_eq!(listed_topics(&cluster).await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_arrives_after_the_deletion_of_its_topic_is_not_listed_for_a_new_one() {
    let cluster = with_topics(&["again", "kept"]).await;
    commit(&cluster, "g", "kept", "").await;
    let partitions = vec![groups::PartitionCommit { partition: 0, offset: 7, leader_epoch: -1, metadata: None }];
    let late = coordinator_commit(
        "g",
        groups::TopicCommit { topic: "again".into(), topic_id: TopicId(Uuid::max()), partitions },
    );
    let committed = cluster.broker.groups.coordinators.start("g", late).wait().await.unwrap();
    assert_eq!(committed.topics[0].partitions, [(0, None)]);
    assert_eq!(listed_topics(&cluster).await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_responses_to_small_requests_for_offsets_are_built_one_after_another() {
    let cluster = with_topics(&["t"]).await;
    commit(&cluster, "g", "t", &"m".repeat(4_000)).await;
    let fetch = |partitions: i32| {
        let topic = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: (0..partitions).collect() };
        let request =
            OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..OffsetFetchRequest::default() };
        start(&cluster.broker, &request, 7)
    };
    assert!(matches!(fetch(1), StartedRequest::Complete(_)));
    assert!(matches!(fetch(PARTITIONS), StartedRequest::Starting(_)), "it waits for the client's turn");
    let effect = Dispatcher::new(Arc::clone(&cluster.broker)).effect(&ApiKey::OffsetFetch.code().to_be_bytes());
    assert!(!RequestEffect::Reads.may_start_during(effect));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_repetitions_of_a_long_group_name_count_towards_the_quota() {
    let cluster = with_topics(&["t"]).await;
    let quota = AlteredEntity {
        entity: vec![EntityData { entity_type: "user".into(), entity_name: None }],
        ops: vec![OpData { key: "producer_byte_rate".into(), value: 1024.0, remove: false }],
    };
    let altered = cluster.ask(&AlterClientQuotasRequest { entries: vec![quota], validate_only: false }, 1).await;
    assert_eq!(altered.entries[0].error_code, 0);
    assert_eq!(commit(&cluster, &"g".repeat(249), "t", "").await.throttle_time_ms, 0);
    assert!(commit(&cluster, &"g".repeat(32_000), "t", "").await.throttle_time_ms > 0);
}

/// Otherwise a consumer computes a negative lag, and Kafka Streams stops processing.
#[tokio::test(flavor = "multi_thread")]
async fn end_offsets_are_not_read_while_an_earlier_fetch_waits() {
    let cluster = with_topics(&["t"]).await;
    let effect = |key: ApiKey| Dispatcher::new(Arc::clone(&cluster.broker)).effect(&key.code().to_be_bytes());
    for key in [ApiKey::ListOffsets, ApiKey::OffsetForLeaderEpoch] {
        assert!(!effect(key).may_start_during(effect(ApiKey::Fetch)), "{key:?}");
        assert!(!effect(ApiKey::Fetch).may_start_during(effect(key)), "{key:?}");
    }
}
