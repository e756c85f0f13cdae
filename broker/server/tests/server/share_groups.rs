// SPDX-License-Identifier: Apache-2.0
//! Share groups (KIP-932) by raw requests: what the server adds to the coordinator's own rules.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_metadata::{ACCEPTS_DEAD_LETTERS, ControllerCommand, CreateAcls, DEAD_LETTER_AUTHORS};
use odradek_model::{DEAD_LETTER_TOPIC, Principal, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use odradek_security::sasl::{MAX_GROUPS, TokenIdentity};
use odradek_server::queues::client::read;
use odradek_share_state::{ShareKey, StateError};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AcknowledgeType, AlterConfigsRequest, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, ConfigResourceType, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic, DeleteTopicState, DeleteTopicsRequest, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic, DescribedShareGroup,
    IncrementalAlterConfigsRequest, JoinGroupRequest, ListGroupsRequest, ReplacedConfig, ReplacedConfigs,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::authorization::{ask_as, client};
use crate::consumer_groups::{self, allow};
use crate::group_settings::set;
use crate::settings::{SET, alter_one, changes};
use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::{answered, code, produce};
use crate::support::share_worker::Worker;
use crate::support::{connection_from, start_from};

/// `alice` may read the group `g` and the topic `open`, whose three records are 3, 2 and 1 hours old.
async fn cluster(more: &[(&str, &str)]) -> (Cluster, ShareKey) {
    let cluster =
        consumer_groups::cluster(&[more, &[("share.coordinator.state.topic.num.partitions", "1")]].concat()).await;
    cluster.broker.queues.spawn_tasks(&Handle::current(), &TaskTracker::new(), &CancellationToken::new());
    allow(&cluster, "alice", Operation::Read, ResourceType::Topic, "open");
    let key = add_jobs(&cluster).await;
    (cluster, key)
}

async fn add_jobs(cluster: &Cluster) -> ShareKey {
    let topic = cluster.image().topic("open").unwrap().id;
    let mut batch = BatchBuilder::new(BatchOptions::default());
    for hours in [3, 2, 1] {
        batch.append(cluster.broker.platform.clock.now_ms() - hours * 3_600_000, None, Some(b"job"), &[]);
    }
    let mut request = produce("", -1);
    request.topic_data[0].topic_id = topic.0;
    request.topic_data[0].partition_data[0].records = Some(batch.build());
    assert_eq!(code(&cluster.ask(&request, 13).await), 0);
    ShareKey { group: "g".into(), partition: TopicIdPartition { topic, partition: 0 } }
}

fn heartbeat(topic: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let subscribed_topic_names = Some(vec![topic.into()]);
    ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names,
    }
}

/// Returns when the member has the partition.
async fn join(cluster: &Cluster) {
    let (deadline, mut epoch) = (Instant::now() + TIMEOUT, 0);
    loop {
        let response = ask_as(cluster, "alice", heartbeat("open", epoch)).await;
        assert!(response.error_code == 0 && Instant::now() < deadline, "{response:?}");
        if !response.assignment.unwrap().topic_partitions.is_empty() {
            return;
        }
        epoch = response.member_epoch;
        sleep(Duration::from_millis(5)).await;
    }
}

async fn describe(cluster: &Cluster, user: &str) -> DescribedShareGroup {
    let request = ShareGroupDescribeRequest { group_ids: vec!["g".into()], include_authorized_operations: false };
    ask_as(cluster, user, request).await.groups.remove(0)
}

/// Start offset, lag and locked records of each partition, or the first error. A topic's partition is requested twice.
async fn offsets(cluster: &Cluster, user: &str, topic: Option<&str>) -> Result<Vec<[i64; 3]>, i16> {
    let topics = topic
        .map(|name| vec![DescribeShareGroupOffsetsRequestTopic { topic_name: name.into(), partitions: vec![0, 0] }]);
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics }];
    let group = ask_as(cluster, user, DescribeShareGroupOffsetsRequest { groups }).await.groups.remove(0);
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions).map(|one| match one.error_code {
        0 => Ok([one.start_offset, one.lag, one.queue.map_or(-1, |queue| queue.locked)]),
        code => Err(code),
    });
    if group.error_code == 0 { partitions.collect() } else { Err(group.error_code) }
}

async fn reset(cluster: &Cluster, user: &str, topic: &str, start_offset: i64) -> i16 {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: topic.into(), partitions }];
    let response = ask_as(cluster, user, AlterShareGroupOffsetsRequest { group_id: "g".into(), topics }).await;
    response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
}

async fn delete_offsets(cluster: &Cluster, user: &str) -> i16 {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "open".into() }];
    let response = ask_as(cluster, user, DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics }).await;
    response.responses.first().map_or(response.error_code, |topic| topic.error_code)
}

async fn set_as_bob(cluster: &Cluster, name: &str, value: &str, validate_only: bool) -> i16 {
    let request = IncrementalAlterConfigsRequest { resources: vec![set("g", name, value)], validate_only };
    ask_as(cluster, "bob", request).await.responses[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn each_group_with_the_same_id_starts_where_the_setting_says() {
    let (cluster, key) = cluster(&[]).await;
    let delete =
        async || cluster.ask(&DeleteGroupsRequest { groups_names: vec!["g".into()] }, 2).await.results[0].error_code;
    for (setting, start) in [("latest", 3), ("earliest", 0), ("by_duration:PT1H30M", 2)] {
        assert_eq!(alter_one(&cluster, set("g", "share.auto.offset.reset", setting)).await.0, 0);
        join(&cluster).await;
        assert_eq!(
            read(&cluster.broker.queues, key.clone()).await.unwrap().start_offset,
            start,
            "stored before any fetch"
        );
        assert_eq!(offsets(&cluster, "alice", None).await, Ok(vec![[start, 3 - start, 0]]));
        assert_eq!(
            [delete().await, cluster.ask(&heartbeat("open", -1), 1).await.error_code, delete().await],
            [68, 0, 0]
        );
        assert_eq!(read(&cluster.broker.queues, key.clone()).await, Err(StateError::NotInitialized));
        assert_eq!(describe(&cluster, "alice").await.error_code, 69);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resets_and_deletions_have_reached_the_leader_when_they_are_answered() {
    let (cluster, key) = cluster(&[]).await;
    assert_eq!(reset(&cluster, "alice", "open", 1).await, 0);
    let mut worker = Worker::new(&cluster.broker, &key, "m");
    assert_eq!(worker.take().await, [(1, 2, 1)]);
    assert_eq!(offsets(&cluster, "alice", Some("open")).await, Ok(vec![[1, 2, 2]]));
    assert_eq!(reset(&cluster, "alice", "open", 1_000).await, 0);
    assert_eq!([reset(&cluster, "alice", "open", -1).await, reset(&cluster, "alice", "open-2", 0).await], [42, 3]);
    assert_eq!(offsets(&cluster, "alice", None).await, Ok(vec![[3, 0, 0]]));
    allow(&cluster, "alice", Operation::Delete, ResourceType::Group, "g");
    assert_eq!([delete_offsets(&cluster, "alice").await, delete_offsets(&cluster, "alice").await], [0, 3]);
    assert_eq!(offsets(&cluster, "alice", Some("open")).await, Ok(vec![[-1; 3]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_creates_a_queue_whose_backlog_is_described_without_a_write() {
    let (cluster, _) = cluster(&[]).await;
    assert_eq!(reset(&cluster, "alice", "open", 0).await, 0);
    let written = || cluster.broker.replicas.topic("__share_group_state").unwrap().partition(0).unwrap().log_end();
    let before = written();
    assert_eq!(offsets(&cluster, "alice", None).await, Ok(vec![[0, 3, 0]]));
    assert_eq!(written(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_described_with_its_type_and_keeps_it_without_members() {
    let (cluster, _) = cluster(&[]).await;
    join(&cluster).await;
    let group = describe(&cluster, "alice").await;
    assert_eq!((&*group.group_state, &*group.assignor_name, group.group_epoch), ("Stable", "simple", 3));
    assert_eq!(&*group.members[0].assignment.topic_partitions[0].topic_name, "open");
    cluster.ask(&heartbeat("open", -1), 1).await;
    let classic = JoinGroupRequest { group_id: "g".into(), session_timeout_ms: 10_000, ..JoinGroupRequest::default() };
    let consumer = consumer_groups::join(&["open"]);
    assert_eq!([cluster.ask(&classic, 5).await.error_code, cluster.ask(&consumer, 1).await.error_code], [23, 69]);
    let request = ListGroupsRequest { states_filter: vec!["Empty".into()], types_filter: vec!["Share".into()] };
    assert_eq!(&*cluster.ask(&request, 5).await.groups[0].protocol_type, "share");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_needs_permissions_for_the_group_and_its_topics() {
    let (cluster, _) = cluster(&[]).await;
    let codes = async || {
        [
            ask_as(&cluster, "bob", heartbeat("open", 0)).await.error_code,
            offsets(&cluster, "bob", Some("open")).await.unwrap_err(),
            reset(&cluster, "bob", "open", 0).await,
            delete_offsets(&cluster, "bob").await,
        ]
    };
    reset(&cluster, "alice", "open", 1).await;
    assert_eq!((codes().await, describe(&cluster, "bob").await.error_code), ([30; 4], 30));
    for (operation, expected) in
        [(Operation::Describe, [30, 29, 30, 30]), (Operation::Read, [29, 29, 29, 30]), (Operation::Delete, [29; 4])]
    {
        allow(&cluster, "bob", operation, ResourceType::Group, "g");
        assert_eq!(codes().await, expected);
    }
    join(&cluster).await;
    assert_eq!((offsets(&cluster, "bob", None).await, describe(&cluster, "bob").await.error_code), (Ok(vec![]), 29));
    assert_eq!(offsets(&cluster, "alice", None).await, Ok(vec![[1, 2, 0]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_topic_is_checked_when_it_is_set() {
    let cluster = Cluster::new(1);
    cluster.topic("dlq.plain", &[&[0]]).await;
    for (name, text) in [
        ("other", "must begin with"),
        ("__x", "must not begin"),
        ("dlq./", "invalid"),
        ("dlq.missing", "does not exist"),
        ("dlq.plain", "needs the setting"),
    ] {
        let refusal = alter_one(&cluster, set("g", DEAD_LETTER_TOPIC, name)).await;
        assert!(refusal.0 == 40 && refusal.1.contains(text), "{refusal:?}");
    }
    assert_eq!(alter_one(&cluster, set("g", DEAD_LETTER_TOPIC, "")).await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_client_that_may_copy_the_records_changes_the_settings_of_dead_letters() {
    let (cluster, _) = cluster(&[]).await;
    reset(&cluster, "alice", "open", 0).await;
    cluster.topic("dlq.g", &[&[0]]).await;
    alter_one(
        &cluster,
        changes(ConfigResourceType::Topic.into(), "dlq.g", &[(ACCEPTS_DEAD_LETTERS, SET, Some("true"))]),
    )
    .await;
    assert_eq!(alter_one(&cluster, set("g", DEAD_LETTER_TOPIC, "dlq.g")).await.0, 0);
    let configs = vec![ReplacedConfig { name: DEAD_LETTER_TOPIC.into(), value: Some(" dlq.g".into()) }];
    let resources =
        vec![ReplacedConfigs { resource_type: ConfigResourceType::Group.into(), resource_name: "g".into(), configs }];
    let replace = AlterConfigsRequest { resources, validate_only: false };
    for (operation, resource, name, code, missing) in [
        (Operation::AlterConfigs, ResourceType::Group, "g", 30, "Read on the group"),
        (Operation::Read, ResourceType::Group, "g", 29, "Write on"),
        (Operation::Write, ResourceType::Topic, "dlq.g", 29, "Read on all topics"),
        (Operation::Read, ResourceType::Topic, "open", 0, ""),
    ] {
        allow(&cluster, "bob", operation, resource, name);
        let replaced = ask_as(&cluster, "bob", replace.clone()).await.responses.remove(0);
        assert!(
            replaced.error_code == code && replaced.error_message.as_deref().unwrap_or_default().contains(missing),
            "{replaced:?}"
        );
        assert_eq!(set_as_bob(&cluster, DEAD_LETTER_TOPIC, "dlq.g", false).await, code);
        assert_eq!(set_as_bob(&cluster, "errors.deadletterqueue.copy.record.enable", "true", false).await, code);
        assert_eq!(set_as_bob(&cluster, "share.retry.backoff.ms", "1", false).await, 0);
    }
}

/// Lets `bob` choose the dead letter topic while the group has no existing topic. He may not read the topic `open`.
async fn divert_dead_letters(cluster: &Cluster) {
    cluster.topic("dlq.g", &[&[0]]).await;
    let enable = changes(ConfigResourceType::Topic.into(), "dlq.g", &[(ACCEPTS_DEAD_LETTERS, SET, Some("true"))]);
    assert_eq!(alter_one(cluster, enable).await.0, 0);
    allow(cluster, "bob", Operation::All, ResourceType::Group, "g");
    allow(cluster, "bob", Operation::All, ResourceType::Topic, "dlq.g");
    assert_eq!(set_as_bob(cluster, DEAD_LETTER_TOPIC, "dlq.g", false).await, 0);
}

fn letters(cluster: &Cluster) -> i64 {
    cluster.broker.replicas.topic("dlq.g").unwrap().partition(0).unwrap().log_end()
}

/// Rejects a job, and checks that its letter is not written.
async fn assert_letter_waits(cluster: &Cluster, key: &ShareKey) {
    let mut worker = Worker::new(&cluster.broker, key, "m");
    assert_eq!(worker.take().await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(0, 0, AcknowledgeType::Reject).await, ErrorCode::None);
    let failures = &cluster.broker.metrics.share.dead_letter_failures;
    wait_until_async("the letter is attempted", || failures.get() > 1 || letters(cluster) > 0).await;
    assert_eq!(letters(cluster), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_topic_that_was_set_while_a_topic_was_deleted_gets_no_unreadable_job() {
    let (cluster, old) = cluster(&[]).await;
    assert_eq!(reset(&cluster, "alice", "open", 0).await, 0);
    let topics = vec![DeleteTopicState { name: None, topic_id: old.partition.topic.0 }];
    let delete = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
    assert_eq!(cluster.ask(&delete, 6).await.responses[0].error_code, 0);
    divert_dead_letters(&cluster).await;
    cluster.topic("open", &[&[0]]).await;
    let deadline = Instant::now() + TIMEOUT;
    while reset(&cluster, "alice", "open", 0).await != 0 {
        assert!(Instant::now() < deadline, "the group gets no state for the new topic");
        sleep(Duration::from_millis(5)).await;
    }
    let key = add_jobs(&cluster).await;
    assert_letter_waits(&cluster, &key).await;
    allow(&cluster, "bob", Operation::Read, ResourceType::Topic, "open");
    wait_until_async("the letter is written", || letters(&cluster) > 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_topic_that_was_set_before_a_subscription_gets_no_unreadable_job() {
    for drops_access in [false, true] {
        let (cluster, key) = cluster(&[]).await;
        divert_dead_letters(&cluster).await;
        for name in DEAD_LETTER_AUTHORS {
            assert_eq!(set_as_bob(&cluster, name, "127.0.0.1 User:alice", false).await, 40);
        }
        assert_eq!(reset(&cluster, "alice", "open", 0).await, 0);
        if drops_access {
            // Bob could get his access back after the letter is written.
            let acl = Acl {
                resource: ResourceType::Topic,
                pattern: PatternType::Prefixed,
                name: "dlq.".to_owned(),
                principal: "User:bob".to_owned(),
                host: "*".to_owned(),
                operation: Operation::All,
                permission: Permission::Deny,
            };
            cluster.decide(&ControllerCommand::CreateAcls(CreateAcls { acls: vec![acl] }));
        }
        assert_letter_waits(&cluster, &key).await;
        assert_eq!(alter_one(&cluster, set("g", DEAD_LETTER_TOPIC, "dlq.g")).await.0, 0);
        wait_until_async("the letter is written", || letters(&cluster) > 0).await;
        assert_eq!(set_as_bob(&cluster, DEAD_LETTER_TOPIC, "", false).await, 0);
        assert!(cluster.image().group_settings("g").is_none_or(|own| !own.contains_key(DEAD_LETTER_AUTHORS[0])));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_author_of_a_dead_letter_topic_and_the_author_of_a_later_change_are_both_checked() {
    const COPY: &str = "errors.deadletterqueue.copy.record.enable";
    for is_topic_of_bob in [true, false] {
        let (cluster, key) = cluster(&[]).await;
        divert_dead_letters(&cluster).await;
        if is_topic_of_bob {
            assert_eq!(alter_one(&cluster, set("g", COPY, "true")).await.0, 0);
        } else {
            assert_eq!(alter_one(&cluster, set("g", DEAD_LETTER_TOPIC, "dlq.g")).await.0, 0);
            assert_eq!(set_as_bob(&cluster, COPY, "true", false).await, 0);
        }
        assert_eq!(reset(&cluster, "alice", "open", 0).await, 0);
        assert_letter_waits(&cluster, &key).await;
        assert_eq!(alter_one(&cluster, set("g", DEAD_LETTER_TOPIC, "dlq.g")).await.0, 0);
        wait_until_async("the letter is written", || letters(&cluster) > 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_of_a_team_gets_none_of_its_jobs_as_dead_letters() {
    let (cluster, key) = cluster(&[]).await;
    let allow_principal = |principal: &str, operation, name: &str| {
        let (principal, name, host) = (principal.to_owned(), name.to_owned(), "*".to_owned());
        let (resource, pattern, permission) = (ResourceType::Topic, PatternType::Literal, Permission::Allow);
        let acl = Acl { resource, pattern, name, principal, host, operation, permission };
        cluster.decide(&ControllerCommand::CreateAcls(CreateAcls { acls: vec![acl] }));
    };
    allow_principal("Group:team", Operation::Read, "open");
    // Neither a permission for everybody nor one for another of Bob's groups makes the topic the team's own.
    allow_principal("User:*", Operation::Write, "dlq.g");
    allow_principal("Group:visitors", Operation::All, "dlq.g");
    divert_dead_letters(&cluster).await;
    // The most groups that a token can have. With their escaped quotes, they almost fill the value of a setting.
    let padding = (2..MAX_GROUPS).map(|number| format!("{number:03}{}", "\"".repeat(60)));
    let groups = padding.chain(["team".to_owned(), "visitors".to_owned()]).collect();
    let bob = client("bob");
    bob.token.set(TokenIdentity { groups, ..TokenIdentity::default() });
    let resources = vec![set("g", DEAD_LETTER_TOPIC, "dlq.g")];
    let started =
        start_from(&cluster.broker, &IncrementalAlterConfigsRequest { resources, validate_only: false }, 1, &bob);
    assert_eq!(answered::<IncrementalAlterConfigsRequest>(started).await.responses[0].error_code, 0);
    assert_eq!(reset(&cluster, "alice", "open", 0).await, 0);
    assert_letter_waits(&cluster, &key).await;
    allow_principal("Group:team", Operation::Write, "dlq.g");
    wait_until_async("the letter is written", || letters(&cluster) > 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_topic_is_created_only_for_a_change_that_is_made() {
    let (cluster, _) = cluster(&[("errors.deadletterqueue.auto.create.topics.enable", "true")]).await;
    allow(&cluster, "bob", Operation::All, ResourceType::Group, "g");
    allow(&cluster, "bob", Operation::Write, ResourceType::Topic, "dlq.");
    assert_eq!(set_as_bob(&cluster, DEAD_LETTER_TOPIC, "dlq.g", false).await, 29);
    allow(&cluster, "bob", Operation::Create, ResourceType::Topic, "dlq.");
    let invalid = [(DEAD_LETTER_TOPIC, SET, Some("dlq.g")), ("share.retry.backoff.ms", SET, Some("-1"))];
    assert_eq!(alter_one(&cluster, changes(ConfigResourceType::Group.into(), "g", &invalid)).await.0, 40);
    for validate_only in [true, false] {
        assert_eq!(set_as_bob(&cluster, DEAD_LETTER_TOPIC, "dlq.g", validate_only).await, 0);
        assert_eq!(cluster.image().topic("dlq.g").is_none(), validate_only);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_length_of_a_group_id_is_limited() {
    let (cluster, _) = cluster(&[]).await;
    for (bytes, error_code) in [(512, 0), (513, 42)] {
        let id = "g".repeat(bytes);
        let reset = AlterShareGroupOffsetsRequest { group_id: id.as_str().into(), topics: Vec::new() };
        assert_eq!(cluster.ask(&reset, 0).await.error_code, error_code);
        let join = ShareGroupHeartbeatRequest { group_id: id.into(), ..heartbeat("open", 0) };
        assert_eq!(cluster.ask(&join, 1).await.error_code, error_code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_of_the_operator_is_stored_with_an_account_that_has_an_allowance() {
    let (cluster, _) = cluster(&[]).await;
    let operator = connection_from("10.0.0.1:1");
    assert!(operator.authenticate(Principal { kind: Principal::OPERATOR.to_owned(), name: "operator".to_owned() }));
    let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "open".into(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    let started = start_from(&cluster.broker, &request, 0, &operator);
    assert_eq!(answered::<AlterShareGroupOffsetsRequest>(started).await.error_code, 0);
    let journal =
        cluster.broker.replicas.topic("__share_group_state").unwrap().partition(0).unwrap().view(None).unwrap();
    let stored = journal.read_local(0, 1 << 20, Isolation::ReadUncommitted, true).unwrap().records;
    assert!(String::from_utf8_lossy(&stored).contains("(queues of the operator)"));
}
