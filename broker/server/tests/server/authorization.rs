// SPDX-License-Identifier: Apache-2.0
//! What ACLs refuse. `make check-tools` compares all requests with Apache Kafka.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_model::Principal;
use odradek_net::{CloseReason, ConnectionContext, RequestOutcome, StartedRequest};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::messages::{
    CreatableTopic, CreateAclsRequest, CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest,
    DescribeLogDirsRequest, FetchPartition, FetchRequest, FetchTopic, HeartbeatRequest, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic, MetadataRequest, MetadataRequestTopic, OffsetFetchRequest,
    OffsetFetchRequestGroup, ProduceRequest,
};
use odradek_wire::{ErrorCode, Message as _, Request};

use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::{answered, produce};
use crate::support::requests::allow;
use crate::support::{Folder, ManualClock, connection_from, decode, start, start_from};

pub(crate) const SETTINGS: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

/// `alice` may read and write the topic `open`.
async fn cluster() -> Cluster {
    let cluster = Cluster::with_settings(1, &SETTINGS);
    for name in ["open", "closed"] {
        cluster.topic(name, &[&[0]]).await;
    }
    let acl = |operation| allow("alice", operation, ResourceType::Topic, "open");
    let created =
        cluster.ask(&CreateAclsRequest { creations: vec![acl(Operation::Read), acl(Operation::Write)] }, 3).await;
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
    cluster
}

pub(crate) fn client(user: &str) -> ConnectionContext {
    let client = connection_from("10.0.0.1:1");
    assert!(client.authenticate(Principal::user(user)));
    assert!(!client.authenticate(Principal::user("mallory")), "a connection keeps its principal");
    client
}

pub(crate) fn start_as<R: Request>(cluster: &Cluster, user: &str, request: &R) -> StartedRequest {
    start_from(&cluster.broker, request, R::MAX_VERSION, &client(user))
}

pub(crate) async fn ask_as<R: Request>(cluster: &Cluster, user: &str, request: R) -> R::Response {
    answered::<R>(start_as(cluster, user, &request)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_refused_part_of_a_request_has_errors_and_the_rest_is_handled() {
    let cluster = cluster().await;
    let refused = ErrorCode::TopicAuthorizationFailed.code();
    let topic = |name: &str| ListOffsetsTopic {
        name: name.into(),
        partitions: vec![ListOffsetsPartition { timestamp: -2, ..ListOffsetsPartition::default() }],
    };
    let request = ListOffsetsRequest { topics: vec![topic("closed"), topic("open")], ..ListOffsetsRequest::default() };
    let listed = ask_as(&cluster, "alice", request.clone()).await;
    let codes = |listed: &odradek_wire::messages::ListOffsetsResponse| {
        let codes = listed.topics.iter().map(|topic| (topic.name.to_string(), topic.partitions[0].error_code));
        codes.collect::<std::collections::BTreeMap<_, _>>().into_values().collect::<Vec<_>>()
    };
    assert_eq!(codes(&listed), [refused, 0]);
    assert_eq!(codes(&ask_as(&cluster, "bob", request.clone()).await), [refused, refused]);
    assert_eq!(codes(&cluster.ask(&request, ListOffsetsRequest::MAX_VERSION).await), [0, 0]);

    let partition = FetchPartition { partition_max_bytes: 1, ..FetchPartition::default() };
    let topics = ["closed", "open"].map(|name| FetchTopic {
        topic_id: cluster.image().topic(name).unwrap().id.0,
        partitions: vec![partition.clone()],
        ..FetchTopic::default()
    });
    let fetch = FetchRequest { topics: topics.into(), session_epoch: -1, ..FetchRequest::default() };
    let fetched = ask_as(&cluster, "alice", fetch).await;
    let errors: Vec<_> = fetched.responses.iter().map(|topic| topic.partitions[0].error_code).collect();
    assert_eq!(errors, [refused, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_need_the_permission_to_write() {
    let cluster = cluster().await;
    let to = |name: &str, acks| {
        let mut request: ProduceRequest = produce("value", acks);
        request.topic_data[0].topic_id = cluster.image().topic(name).unwrap().id.0;
        request
    };
    let written = ask_as(&cluster, "alice", to("open", 1)).await;
    assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
    let written = ask_as(&cluster, "alice", to("closed", 1)).await;
    assert_eq!(written.responses[0].partition_responses[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
    // Closing the connection is the only way to report an error.
    let without_acks = start_as(&cluster, "alice", &to("closed", 0));
    assert!(matches!(without_acks, StartedRequest::Complete(RequestOutcome::Close(CloseReason::FailedWithoutAcks))));
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_deleted_by_id_only_if_the_broker_knows_whose_they_are() {
    let cluster = cluster().await;
    let delete = |topic_id| DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: None, topic_id }],
        ..DeleteTopicsRequest::default()
    };
    let deleted = ask_as(&cluster, "alice", delete(cluster.image().topic("closed").unwrap().id.0)).await;
    assert_eq!(deleted.responses[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
    assert_eq!(deleted.responses[0].name, None, "alice may not see it");
    let deleted = ask_as(&cluster, "alice", delete(uuid::Uuid::from_u128(7))).await;
    assert_eq!(deleted.responses[0].error_code, ErrorCode::UnknownTopicId.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_deletion_reports_a_missing_topic_to_clients_that_may_describe_it() {
    let cluster = cluster().await;
    let topics = vec![DeleteTopicState { name: Some("open".into()), topic_id: uuid::Uuid::nil() }];
    let request = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
    for (user, code) in [("alice", 29), ("ANONYMOUS", 0), ("alice", 3), ("bob", 29)] {
        assert_eq!(ask_as(&cluster, user, request.clone()).await.responses[0].error_code, code, "{user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_show_only_what_the_client_may_see() {
    let cluster = cluster().await;
    let names = |topics: &[odradek_wire::messages::MetadataResponseTopic]| {
        topics.iter().map(|topic| (topic.name.as_ref().unwrap().to_string(), topic.error_code)).collect::<Vec<_>>()
    };
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    assert_eq!(names(&ask_as(&cluster, "alice", all.clone()).await.topics), [("open".to_owned(), 0)]);
    assert!(ask_as(&cluster, "bob", all).await.topics.is_empty());
    // Named topics have the same error whether they exist or not.
    let named = ["closed", "missing"]
        .map(|name| MetadataRequestTopic { name: Some(name.into()), ..MetadataRequestTopic::default() });
    let refused = ErrorCode::TopicAuthorizationFailed.code();
    let response = ask_as(
        &cluster,
        "alice",
        MetadataRequest { topics: Some(named.into()), allow_auto_topic_creation: true, ..MetadataRequest::default() },
    )
    .await;
    assert_eq!(names(&response.topics), [("closed".to_owned(), refused), ("missing".to_owned(), refused)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_the_cluster_need_permissions_too() {
    let cluster = cluster().await;
    let heartbeat = HeartbeatRequest { group_id: "g".into(), ..HeartbeatRequest::default() };
    assert_eq!(ask_as(&cluster, "alice", heartbeat).await.error_code, ErrorCode::GroupAuthorizationFailed.code());
    let group = OffsetFetchRequestGroup { group_id: "g".into(), ..OffsetFetchRequestGroup::default() };
    let offsets = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
    let offsets = ask_as(&cluster, "alice", offsets).await;
    assert_eq!(offsets.groups[0].error_code, ErrorCode::GroupAuthorizationFailed.code());
    let folders = ask_as(&cluster, "alice", DescribeLogDirsRequest::default()).await;
    assert_eq!((folders.error_code, folders.results.len()), (ErrorCode::ClusterAuthorizationFailed.code(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_without_an_allowed_part_is_not_forwarded() {
    let folder = Folder::new();
    // This broker is not the controller.
    let broker = folder.member(0, ManualClock::new(), &SETTINGS);
    let topic = |name: &str| CreatableTopic { name: name.into(), ..CreatableTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic("one"), topic("other")], ..CreateTopicsRequest::default() };
    let started = start_from(&broker, &request, 7, &client("alice"));
    let StartedRequest::Complete(refused) = started else { panic!("the request waits for the controller") };
    let refused = decode::<CreateTopicsRequest>(refused, 7).topics;
    let errors: Vec<_> = refused.iter().map(|topic| (&*topic.name, topic.error_code)).collect();
    let code = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(errors, [("one", code), ("other", code)]);
    assert!(matches!(start(&broker, &request, 7), StartedRequest::Pending(_)), "a super user");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_refused_before_its_partition_is_not_overtaken() {
    let cluster = cluster().await;
    let send = async |user: &str, topic: &str, producer_id, base_sequence, is_corrupt: bool| {
        let options = BatchOptions::idempotent(producer_id, 0, base_sequence);
        let mut batch = BatchBuilder::new(options);
        batch.append(1_700_000_000_000, None, Some(b"value"), &[]);
        let mut records = batch.build().to_vec();
        *records.last_mut().unwrap() ^= u8::from(is_corrupt);
        let mut request = produce("", 1);
        request.topic_data[0].name = topic.to_owned().into();
        request.topic_data[0].partition_data[0].records = Some(records.into());
        let outcome = start_from(&cluster.broker, &request, 12, &client(user)).outcome().await;
        decode::<ProduceRequest>(outcome, 12).responses[0].partition_responses[0].error_code
    };
    assert_eq!(send("alice", "open", 1, 0, true).await, ErrorCode::CorruptMessage.code());
    assert_eq!(send("ANONYMOUS", "new", 2, 0, false).await, ErrorCode::UnknownTopicOrPartition.code());
    cluster.topic("new", &[&[0]]).await;
    assert_eq!(send("bob", "", 5, 0, false).await, ErrorCode::TopicAuthorizationFailed.code());
    assert_eq!(send("bob", "open", 3, 0, false).await, ErrorCode::TopicAuthorizationFailed.code());
    assert_eq!(send("bob", "open", 4, 0, false).await, ErrorCode::TopicAuthorizationFailed.code());
    assert_eq!(send("alice", "open", 4, 9, false).await, 0, "a refusal concerns only its own principal");
    let acl = allow("bob", Operation::Write, ResourceType::Topic, "open");
    assert_eq!(cluster.ask(&CreateAclsRequest { creations: vec![acl] }, 3).await.results[0].error_code, 0);
    for (user, topic, producer) in [("alice", "open", 1), ("ANONYMOUS", "new", 2), ("bob", "open", 3)] {
        for (sequence, code) in [(1, ErrorCode::OutOfOrderSequenceNumber.code()), (0, 0), (1, 0)] {
            assert_eq!(send(user, topic, producer, sequence, false).await, code, "{user}, sequence {sequence}");
        }
    }
}
