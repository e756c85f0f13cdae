// SPDX-License-Identifier: Apache-2.0
//! Consumer groups (KIP-848) by raw requests: what the server adds to the coordinator's own rules.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use odradek_coordinator_tasks::MetadataChange;
use odradek_harness::TIMEOUT;
use odradek_metadata::{BrokerState, ControllerCommand, CreateAcls, DeleteTopics, TopicReference};
use odradek_model::TopicId;
use odradek_net::StartedRequest;
use odradek_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use odradek_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreatePartitionsRequest, CreatePartitionsTopic,
    DescribeGroupsRequest, DescribedConsumerGroup, FindCoordinatorRequest, ListGroupsRequest, OffsetFetchRequest,
    OffsetFetchRequestGroup,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::authorization::{SETTINGS, ask_as, start_as};
use crate::group_settings::set;
use crate::settings::alter_one;
use crate::support::cluster::Cluster;

/// `alice` may read the group `g`, and describe the topics whose names begin with `open`.
pub(crate) async fn cluster(more: &[(&str, &str)]) -> Cluster {
    let own = [("offsets.topic.num.partitions", "1"), ("group.consumer.assignment.interval.ms", "0")];
    let cluster = Cluster::with_settings(1, &[&SETTINGS, &own, more].concat());
    cluster.broker.spawn_tasks(&TaskTracker::new(), &CancellationToken::new());
    allow(&cluster, "alice", Operation::Read, ResourceType::Group, "g");
    allow(&cluster, "alice", Operation::Describe, ResourceType::Topic, "open");
    for name in ["open", "closed"] {
        cluster.topic(name, &[&[0]]).await;
    }
    create_coordinators(&cluster).await;
    cluster
}

async fn create_coordinators(cluster: &Cluster) {
    let find = FindCoordinatorRequest { key: "g".into(), ..FindCoordinatorRequest::default() };
    assert_eq!(cluster.ask(&find, 3).await.error_code, 0);
}

pub(crate) fn allow(cluster: &Cluster, user: &str, operation: Operation, resource: ResourceType, prefix: &str) {
    let (name, principal, host) = (prefix.to_owned(), format!("User:{user}"), "*".to_owned());
    let acl = Acl {
        resource,
        pattern: PatternType::Prefixed,
        name,
        principal,
        host,
        operation,
        permission: Permission::Allow,
    };
    cluster.decide(&ControllerCommand::CreateAcls(CreateAcls { acls: vec![acl] }));
}

pub(crate) fn join(topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|name| (*name).into()).collect()),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

/// Sends heartbeats as `alice` until the member owns exactly these partitions.
async fn reconcile(cluster: &Cluster, member: &mut ConsumerGroupHeartbeatRequest, expected: &[&str]) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = ask_as(cluster, "alice", member.clone()).await;
        // 14: the coordinator loads.
        assert!(matches!(response.error_code, 0 | 14) && Instant::now() < deadline, "{response:?}, not {expected:?}");
        if let Some(assignment) = response.assignment {
            let image = cluster.image();
            let name = |id| image.topic_by_id(TopicId(id)).map_or("deleted", |topic| &topic.name);
            let topics = assignment.topic_partitions;
            let mut owned: Vec<_> =
                topics.iter().map(|one| format!("{} {:?}", name(one.topic_id), one.partitions)).collect();
            owned.sort();
            (member.member_epoch, member.topic_partitions) = (response.member_epoch, Some(topics));
            if owned == expected {
                return;
            }
        }
        sleep(Duration::from_millis(5)).await;
    }
}

async fn describe(cluster: &Cluster, user: &str, group: &str) -> DescribedConsumerGroup {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], include_authorized_operations: true };
    ask_as(cluster, user, request).await.groups.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_protocol_is_reported_before_missing_permissions() {
    let cluster = cluster(&[("group.coordinator.rebalance.protocols", "classic")]).await;
    let refused = ask_as(&cluster, "bob", join(&["open"])).await;
    assert_eq!(refused.error_code, 35);
    assert!(refused.error_message.unwrap().contains("add consumer to group.coordinator.rebalance.protocols"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_and_observers_need_permissions_for_the_group_and_its_topics() {
    let cluster = cluster(&[]).await;
    assert_eq!(describe(&cluster, "bob", "g").await.error_code, 30);
    allow(&cluster, "bob", Operation::Describe, ResourceType::Group, "g");
    assert_eq!(ask_as(&cluster, "bob", join(&["open"])).await.error_code, 30);
    assert_eq!(ask_as(&cluster, "alice", join(&["open", "closed"])).await.error_code, 29);
    assert_eq!(describe(&cluster, "bob", "g").await.error_code, 69);

    reconcile(&cluster, &mut join(&["open-later"]), &[]).await;
    assert!(describe(&cluster, "bob", "g").await.members[0].subscribed_topic_names.is_empty());
    reconcile(&cluster, &mut join(&["open"]), &["open [0]"]).await;
    let refused = describe(&cluster, "bob", "g").await;
    assert_eq!((refused.error_code, refused.members.len()), (29, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_described_and_listed_with_its_type() {
    let cluster = cluster(&[]).await;
    reconcile(&cluster, &mut join(&["open"]), &["open [0]"]).await;
    let group = describe(&cluster, "alice", "g").await;
    assert_eq!(
        (&*group.group_state, &*group.assignor_name, group.group_epoch, group.assignment_epoch),
        ("Stable", "uniform", 2, 2)
    );
    assert_eq!(group.authorized_operations, 1 << Operation::Read.id() | 1 << Operation::Describe.id());
    let member = &group.members[0];
    assert_eq!((&*member.member_id, &*member.client_host, member.member_type), ("m", "/10.0.0.1", 1));
    assert_eq!(member.subscribed_topic_names, [member.assignment.topic_partitions[0].topic_name.clone()]);
    assert_eq!(member.assignment, member.target_assignment);

    for (filter, expected) in [("Consumer", &["consumer"][..]), ("classic", &[]), ("unknown", &[])] {
        let request = ListGroupsRequest { states_filter: vec!["STABLE".into()], types_filter: vec![filter.into()] };
        let listed = cluster.ask(&request, 5).await.groups;
        assert_eq!(listed.iter().map(|group| &*group.group_type).collect::<Vec<_>>(), expected);
    }
    for (version, code) in [(5, 0), (6, 69)] {
        let request = DescribeGroupsRequest { groups: vec!["g".into()], include_authorized_operations: false };
        let classic = cluster.ask(&request, version).await.groups.remove(0);
        assert_eq!((classic.error_code, &*classic.group_state), (code, "Dead"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offset_fetches_are_checked_against_the_member_epoch() {
    let cluster = cluster(&[]).await;
    reconcile(&cluster, &mut join(&["open"]), &["open [0]"]).await;
    for (id, member_epoch, code) in [(Some("m"), 2, 0), (Some("m"), 1, 113), (Some("x"), 2, 25), (None, -1, 0)] {
        let group =
            OffsetFetchRequestGroup { group_id: "g".into(), member_id: id.map(Into::into), member_epoch, topics: None };
        let request = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
        assert_eq!(cluster.ask(&request, 9).await.groups[0].error_code, code, "{id:?} {member_epoch}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_obey_the_settings_of_the_broker_and_the_group() {
    let settings = [
        ("group.consumer.assignors", "range"),
        ("group.consumer.max.size", "1"),
        ("group.consumer.min.heartbeat.interval.ms", "1"),
    ];
    let cluster = cluster(&settings).await;
    assert_eq!(alter_one(&cluster, set("g", "consumer.heartbeat.interval.ms", "77")).await.0, 0);
    let without_id = ConsumerGroupHeartbeatRequest { member_id: "".into(), ..join(&["open"]) };
    let joined = cluster.ask(&without_id, 0).await;
    assert_eq!((joined.heartbeat_interval_ms, joined.member_id.unwrap().is_empty()), (77, false));
    assert_eq!(describe(&cluster, "ANONYMOUS", "g").await.members[0].subscribed_topic_regex.as_deref(), Some(""));
    assert_eq!(describe(&cluster, "ANONYMOUS", "").await.error_code, 24);

    for (request, code) in [
        (without_id, 42),
        (join(&["open"]), 81),
        (ConsumerGroupHeartbeatRequest { server_assignor: Some("uniform".into()), ..join(&["open"]) }, 112),
        (
            ConsumerGroupHeartbeatRequest {
                group_id: "h".into(),
                subscribed_topic_regex: Some("(".into()),
                ..join(&[])
            },
            128,
        ),
    ] {
        assert_eq!(cluster.ask(&request, 1).await.error_code, code, "{request:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn regexes_and_long_subscriptions_leave_the_thread_of_the_socket() {
    let cluster = cluster(&[]).await;
    let regex = ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some(".*".into()), ..join(&[]) };
    let started = [join(&["open"]), join(&["open"; 33]), regex].map(|request| start_as(&cluster, "alice", &request));
    assert_eq!(started.map(|one| matches!(one, StartedRequest::Starting(_))), [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regex_follows_the_topics_that_its_member_may_describe() {
    let cluster = cluster(&[]).await;
    let member = &mut ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some(".*".into()), ..join(&[]) };
    reconcile(&cluster, member, &["open [0]"]).await;
    for name in ["closed-2", "open-2"] {
        cluster.topic(name, &[&[0]]).await;
    }
    reconcile(&cluster, member, &["open [0]", "open-2 [0]"]).await;
    let topics = vec![CreatePartitionsTopic { name: "open-2".into(), count: 2, assignments: None }];
    cluster.ask(&CreatePartitionsRequest { topics, ..CreatePartitionsRequest::default() }, 3).await;
    reconcile(&cluster, member, &["open [0]", "open-2 [0, 1]"]).await;
    cluster
        .decide(&ControllerCommand::DeleteTopics(DeleteTopics { topics: vec![TopicReference::Name("open".into())] }));
    reconcile(&cluster, member, &["open-2 [0, 1]"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_coordinator_knows_the_topics_that_were_created_without_it() {
    let cluster = cluster(&[]).await;
    let member = &mut join(&["open", "open-2"]);
    reconcile(&cluster, member, &["open [0]"]).await;
    cluster.broker.groups.coordinators.unload();
    cluster.topic("open-2", &[&[0]]).await;
    let before = cluster.image();
    cluster.set(0, BrokerState::Fenced);
    assert!(
        MetadataChange::between(&before, &cluster.image(), cluster.broker.id).is_none(),
        "only leaders and ISRs have changed"
    );
    cluster.set(0, BrokerState::Unfenced);
    reconcile(&cluster, member, &["open [0]", "open-2 [0]"]).await;
}
