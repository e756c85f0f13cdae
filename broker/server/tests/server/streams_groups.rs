// SPDX-License-Identifier: Apache-2.0
//! Streams groups (KIP-1071) by raw requests: what the server adds to the coordinator's own rules.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use odradek_groups::{MAX_TASKS, MAX_TOPOLOGY_TOPICS};
use odradek_harness::TIMEOUT;
use odradek_net::StartedRequest;
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::messages::{
    ConfigResourceType, DescribeGroupsRequest, DescribedStreamsGroup, KeyValue, ListGroupsRequest, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequest, OffsetFetchRequestGroup,
    StreamsEndpoint, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest as Heartbeat,
    StreamsGroupHeartbeatResponse, StreamsSubtopology, StreamsTopicInfo, StreamsTopology, TaskIds, TaskOffset,
};
use tokio::time::{Instant, sleep};

use crate::authorization::{ask_as, client, start_as};
use crate::consumer_groups::{self, allow};
use crate::settings::{alter_one, described};
use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::answered;
use crate::support::start_from;
use crate::{client_quotas, group_settings};

/// As [`consumer_groups::cluster`]. `carol` has the permissions of `alice`, and may also create these topics.
async fn cluster(more: &[(&str, &str)]) -> Cluster {
    let own = [("group.streams.assignment.interval.ms", "0"), ("group.streams.initial.rebalance.delay.ms", "0")];
    let cluster = consumer_groups::cluster(&[&own, more].concat()).await;
    allow(&cluster, "carol", Operation::Read, ResourceType::Group, "g");
    for operation in [Operation::Describe, Operation::Create] {
        allow(&cluster, "carol", operation, ResourceType::Topic, "open");
    }
    cluster
}

/// One subtopology reads `open`, and has the changelogs `open-0`, `open-1` and so on.
fn join(changelogs: usize) -> Heartbeat {
    let changelog = |number| StreamsTopicInfo {
        name: format!("open-{number}").into(),
        topic_configs: vec![KeyValue { key: "cleanup.policy".into(), value: "compact".into() }],
        ..StreamsTopicInfo::default()
    };
    let subtopology = StreamsSubtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["open".into()],
        state_changelog_topics: (0..changelogs).map(changelog).collect(),
        ..StreamsSubtopology::default()
    };
    Heartbeat {
        group_id: "g".into(),
        member_id: "m".into(),
        process_id: Some("p".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(StreamsTopology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Heartbeat::default()
    }
}

fn join_with(change: impl FnOnce(&mut StreamsSubtopology)) -> Heartbeat {
    let mut request = join(1);
    change(&mut request.topology.as_mut().unwrap().subtopologies[0]);
    request
}

fn tasks(count: usize) -> Vec<TaskIds> {
    vec![TaskIds { subtopology_id: "0".into(), partitions: (0..).take(count).collect() }]
}

/// Sends heartbeats on one connection, which must never be throttled.
async fn heartbeat_until(
    cluster: &Cluster,
    user: &str,
    member: &mut Heartbeat,
    is_done: impl Fn(&StreamsGroupHeartbeatResponse) -> bool,
) -> StreamsGroupHeartbeatResponse {
    let (connection, deadline) = (client(user), Instant::now() + TIMEOUT);
    loop {
        let response = answered::<Heartbeat>(start_from(&cluster.broker, member, 1, &connection)).await;
        assert!(response.error_code == 0 && Instant::now() < deadline, "{response:?}");
        assert_eq!(connection.throttle.time_ms(), 0);
        (member.member_epoch, member.topology) = (response.member_epoch, None);
        if response.active_tasks.is_some() {
            member.active_tasks.clone_from(&response.active_tasks);
        }
        if is_done(&response) {
            return response;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

fn has_task(response: &StreamsGroupHeartbeatResponse) -> bool {
    response.active_tasks == Some(tasks(1))
}

fn misses_topics(reason: &str) -> impl Fn(&StreamsGroupHeartbeatResponse) -> bool {
    move |response| {
        response.status.iter().flatten().any(|one| one.status_code == 3 && one.status_detail.contains(reason))
    }
}

async fn describe(cluster: &Cluster, user: &str) -> DescribedStreamsGroup {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec!["g".into()],
        include_authorized_operations: true,
        include_topology_description: true,
    };
    ask_as(cluster, user, request).await.groups.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_its_topics_and_is_described_and_listed() {
    let cluster = cluster(&[]).await;
    let user_endpoint = Some(StreamsEndpoint { host: "app".into(), port: 65_535 });
    let task_offsets = Some(vec![TaskOffset { subtopology_id: "0".into(), partition: 0, offset: 7 }]);
    let member = &mut Heartbeat { user_endpoint, task_offsets, ..join(1) };
    heartbeat_until(&cluster, "carol", member, has_task).await;
    let policy = described(&cluster, ConfigResourceType::Topic as i8, "open-0", "cleanup.policy").await.unwrap();
    assert_eq!(policy.value.unwrap(), "compact");

    let response = cluster.ask(member, 1).await;
    let endpoint = &response.partitions_by_user_endpoint.unwrap()[0];
    assert_eq!((endpoint.user_endpoint.port, &*endpoint.active_partitions[0].topic), (65_535, "open"));
    member.endpoint_information_epoch = response.endpoint_information_epoch;
    let response = cluster.ask(member, 1).await;
    assert_eq!((response.partitions_by_user_endpoint, response.status), (None, Some(Vec::new())));

    let mut group = describe(&cluster, "alice").await;
    assert_eq!((&*group.group_state, group.error_message, group.topology_description_status), ("Stable", None, 1));
    assert_eq!(group.topology.unwrap().subtopologies.unwrap()[0].state_changelog_topics[0].partitions, 1);
    let seen = group.members.remove(0);
    assert_eq!((seen.assignment.active_tasks, seen.target_assignment.active_tasks), (tasks(1), tasks(1)));
    assert_eq!((&seen.user_endpoint, &Some(seen.task_offsets)), (&member.user_endpoint, &member.task_offsets));

    let list = ListGroupsRequest { states_filter: Vec::new(), types_filter: vec!["Streams".into()] };
    assert_eq!(cluster.ask(&list, 5).await.groups[0].protocol_type, "streams");
    let classic = DescribeGroupsRequest { groups: vec!["g".into()], include_authorized_operations: false };
    assert_eq!(cluster.ask(&classic, 6).await.groups[0].error_message.as_deref(), Some("Group g is a streams group."));
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_need_the_epoch_of_the_member() {
    let cluster = cluster(&[]).await;
    let epoch = heartbeat_until(&cluster, "alice", &mut join(0), has_task).await.member_epoch;
    for (id, member_epoch, code) in [("m", epoch, 0), ("m", epoch + 1, 113), ("x", epoch, 25)] {
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let commit = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: id.into(),
            generation_id_or_member_epoch: member_epoch,
            topics: vec![OffsetCommitRequestTopic { name: "open".into(), partitions, ..Default::default() }],
            ..OffsetCommitRequest::default()
        };
        assert_eq!(cluster.ask(&commit, 9).await.topics[0].partitions[0].error_code, code);
        let group =
            OffsetFetchRequestGroup { group_id: "g".into(), member_id: Some(id.into()), member_epoch, topics: None };
        let fetch = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
        assert_eq!(cluster.ask(&fetch, 9).await.groups[0].error_code, code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_may_not_create_topics_gets_the_reason_and_blocks_no_other_one() {
    let cluster = cluster(&[]).await;
    let first = heartbeat_until(&cluster, "alice", &mut join(1), |_| true).await;
    assert!(misses_topics("open-0; Unauthorized to CREATE on topics open-0.")(&first), "{first:?}");
    let (reason, deadline) = ("Cannot create topic open-0: the client is not authorized", Instant::now() + TIMEOUT);
    while !describe(&cluster, "alice").await.error_message.unwrap().contains(reason) {
        assert!(Instant::now() < deadline, "the description lacks the reason");
        sleep(Duration::from_millis(5)).await;
    }
    let group = describe(&cluster, "alice").await;
    assert_eq!((group.error_code, &*group.group_state), (0, "NotReady"));
    assert!(cluster.image().topic("open-0").is_none());

    // The broker's clock stands still, so alice still backs off.
    let other = &mut Heartbeat { member_id: "other".into(), ..join(1) };
    heartbeat_until(&cluster, "carol", other, |response| !misses_topics("")(response)).await;
    assert_eq!(describe(&cluster, "alice").await.error_message, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_has_the_refusals_of_the_controller() {
    let cluster = cluster(&[]).await;
    let member = &mut join_with(|one| one.state_changelog_topics[0].replication_factor = 3);
    heartbeat_until(&cluster, "carol", member, misses_topics("replication factor")).await;

    client_quotas::set(&cluster, "user=carol", "controller_mutation_rate", 0.01).await;
    let member = &mut Heartbeat { group_id: "g2".into(), ..join(2) };
    heartbeat_until(&cluster, "carol", member, misses_topics("open-1: the client has exceeded")).await;
    assert_eq!(["open-0", "open-1"].map(|name| cluster.image().topic(name).is_some()), [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_topology_is_handled_on_another_thread_and_created_in_parts() {
    let cluster = cluster(&[]).await;
    let moves = |request| {
        matches!(
            start_as(&cluster, "carol", &Heartbeat { group_id: "g2".into(), ..request }),
            StartedRequest::Starting(_)
        )
    };
    assert_eq!(
        [join(0), join(32), Heartbeat { active_tasks: Some(tasks(501)), ..join(0) }].map(moves),
        [false, true, true]
    );
    heartbeat_until(&cluster, "carol", &mut join(201), has_task).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_and_forbidden_requests_are_refused() {
    let cluster = cluster(&[]).await;
    let offsets =
        |id: &str, count| Some(vec![TaskOffset { subtopology_id: id.into(), ..TaskOffset::default() }; count]);
    let large_tag = KeyValue { key: "k".into(), value: "v".repeat(32_000).into() };
    for (request, code, text) in [
        (Heartbeat { group_id: "other".into(), ..join(0) }, 30, ""),
        (join_with(|one| one.source_topics[0] = "__consumer_offsets".into()), 130, "internal topic"),
        (join_with(|one| one.repartition_sink_topics.push("a b".into())), 130, "is invalid"),
        (join_with(|one| one.state_changelog_topics[0].name = "closed".into()), 29, ""),
        (join_with(|one| one.state_changelog_topics[0].partitions = 1), 130, "open-0"),
        (join_with(|one| one.source_topic_regex.push(".*".into())), 42, "Patterns"),
        (join(MAX_TOPOLOGY_TOPICS), 130, "topics."),
        (Heartbeat { warmup_tasks: None, ..join(0) }, 42, "together"),
        (Heartbeat { standby_tasks: Some(tasks(MAX_TASKS + 1)), ..join(0) }, 42, "can report"),
        (Heartbeat { task_offsets: offsets("0", MAX_TASKS + 1), ..join(0) }, 42, "can report"),
        (Heartbeat { task_end_offsets: offsets(&"0".repeat(65), 1), ..join(0) }, 42, "can report"),
        (Heartbeat { client_tags: Some(vec![large_tag; 263]), ..join(0) }, 42, "A heartbeat can have"),
    ] {
        let response = ask_as(&cluster, "alice", request).await;
        let message = response.error_message.as_deref().unwrap_or_default();
        assert!(response.error_code == code && message.contains(text), "{response:?}, not {code} {text}");
    }
    assert_eq!(describe(&cluster, "bob").await.error_code, 30);
    allow(&cluster, "bob", Operation::Describe, ResourceType::Group, "g");
    assert_eq!(describe(&cluster, "bob").await.error_code, 69);
    heartbeat_until(&cluster, "alice", &mut join(0), has_task).await;
    let refused = describe(&cluster, "bob").await;
    assert_eq!((refused.error_code, refused.topology), (29, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_protocol_can_be_disabled() {
    let cluster = cluster(&[("group.coordinator.rebalance.protocols", "classic,consumer")]).await;
    assert_eq!(
        (ask_as(&cluster, "bob", join(0)).await.error_code, describe(&cluster, "alice").await.error_code),
        (35, 35)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_version_gets_the_settings_that_it_knows() {
    let cluster = cluster(&[("group.streams.max.size", "1"), ("group.streams.task.offset.interval.ms", "20000")]).await;
    for (name, value) in
        [("streams.rack.aware.assignment.tags", "zone"), ("streams.acceptable.recovery.lag", "5000000000")]
    {
        assert_eq!(alter_one(&cluster, group_settings::set("g", name, value)).await.0, 0);
    }
    for (version, lags, has_status) in [(0, (i32::MAX, -1), false), (1, (0, 5_000_000_000), true)] {
        let response = cluster.ask(&join(0), version).await;
        assert_eq!((response.acceptable_recovery_lag_legacy, response.acceptable_recovery_lag), lags);
        assert_eq!(response.task_offset_interval_ms, 20_000);
        assert_eq!(response.status.unwrap().iter().any(|status| status.status_code == 6), has_status);
    }
    assert_eq!(cluster.ask(&Heartbeat { member_id: "other".into(), ..join(0) }, 1).await.error_code, 81);
}
