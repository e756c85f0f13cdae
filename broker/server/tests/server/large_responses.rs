// SPDX-License-Identifier: Apache-2.0
//! A response has a maximum size. The other items of the request get an error, and can be requested again.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use odradek_harness::TIMEOUT;
use odradek_model::OFFSETS_TOPIC;
use odradek_wire::messages::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeConfigsResponse, OffsetFetchRequest, OffsetFetchRequestGroup,
};
use odradek_wire::{ErrorCode, Message as _};
use tokio::time::timeout;

use crate::support::cluster::Cluster;
use crate::support::requests::commit_request;

/// Half of the budget for reads in these tests.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn settings_beyond_the_maximum_have_to_be_requested_again() {
    const TOPICS: usize = 2_500;
    // Only the metadata has the second broker, so no logs are created.
    let cluster = Cluster::new(2);
    let topic = |topic: usize| CreatableTopic {
        name: format!("topic-{topic}").into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1] }],
        ..CreatableTopic::default()
    };
    let topics = (0..TOPICS).map(topic).collect();
    let created = cluster.ask(&CreateTopicsRequest { topics, ..CreateTopicsRequest::default() }, 7).await;
    assert!(created.topics.iter().all(|topic| topic.error_code == 0 && topic.topic_config_error_code == 0));

    let describe = async |topics: Vec<String>| -> DescribeConfigsResponse {
        let resource = |name: String| DescribeConfigsResource {
            resource_type: 2,
            resource_name: name.into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: topics.into_iter().map(resource).collect(),
            include_synonyms: true,
            include_documentation: true,
        };
        cluster.ask(&request, 4).await
    };
    let mut missing: Vec<String> = (0..TOPICS).map(|topic| format!("topic-{topic}")).collect();
    let mut requests = 0;
    while !missing.is_empty() {
        let requested = missing.len();
        let response = describe(missing).await;
        assert!(response.to_bytes(4).unwrap().len() < MAX_RESPONSE_BYTES);
        assert_eq!(response.results.len(), requested);
        let (refused, described): (Vec<_>, Vec<_>) = response.results.iter().partition(|one| one.error_code != 0);
        assert!(!described.is_empty() && described.iter().all(|one| one.configs.len() > 20));
        for one in &refused {
            assert_eq!(one.error_code, ErrorCode::InvalidRequest.code());
            assert!(one.error_message.as_ref().unwrap().contains("ask for fewer"), "{one:?}");
        }
        missing = refused.iter().map(|one| one.resource_name.to_string()).collect();
        requests += 1;
    }
    assert!((2..10).contains(&requests), "{requests}");
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_beyond_the_maximum_are_fetched_by_the_next_request() {
    // The records of a commit have at most 8 MiB, the metadata of an offset 4 KiB.
    const PARTITIONS: usize = 1_900;
    const GROUPS: [&str; 4] = ["a", "b", "c", "d"];
    // Only the metadata has the second broker, so the topic has no logs.
    let cluster = Cluster::new(2);
    cluster.topic("t", &vec![&[1][..]; PARTITIONS]).await;
    cluster.topic(OFFSETS_TOPIC, &[&[0]]).await;
    for group in GROUPS {
        let request = commit_request(group, "t", PARTITIONS as i32, &"m".repeat(4096));
        // Until the coordinator is loaded.
        let committed = async {
            while cluster.ask(&request, 8).await.topics[0].partitions[0].error_code != 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, committed).await.unwrap();
    }
    // The error and the number of offsets of each group.
    let fetch = async |requested: &[&str]| {
        let group = |group: &&str| OffsetFetchRequestGroup {
            group_id: (*group).into(),
            topics: None,
            ..OffsetFetchRequestGroup::default()
        };
        let request =
            OffsetFetchRequest { groups: requested.iter().map(group).collect(), ..OffsetFetchRequest::default() };
        let response = cluster.ask(&request, 8).await;
        let offsets = response.groups.iter().map(|group| {
            let offsets: usize = group.topics.iter().map(|topic| topic.partitions.len()).sum();
            (group.group_id.to_string(), group.error_code, offsets)
        });
        offsets.collect::<Vec<_>>()
    };
    // Clients repeat the request for a group whose coordinator is loading.
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    let all = |group: &str| (group.to_owned(), 0, PARTITIONS);
    assert_eq!(fetch(&GROUPS).await, [all("a"), all("b"), all("c"), ("d".to_owned(), loading, 0)]);
    assert_eq!(fetch(&["d", "d"]).await, [all("d")]);
}
