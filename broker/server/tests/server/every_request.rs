// SPDX-License-Identifier: Apache-2.0
//! Random requests of every API, with names that repeat: no response shows a name or data that ACLs hide from its client,
//! and small requests have small responses.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod audit;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_harness::TIMEOUT;
use odradek_metadata::{ControllerCommand, ControllerReply, CreateTopics, NewTopic};
use odradek_model::{Principal, TopicId};
use odradek_net::{ConnectionContext, RequestOutcome, Service as _};
use odradek_security::acl::{Operation, ResourceType};
use odradek_server::dispatch::Dispatcher;
use odradek_wire::generate::{Source, Vocabulary};
use odradek_wire::messages::{
    AclCreation, AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AlterClientQuotasRequest,
    AlterUserScramCredentialsRequest, AlteredEntity, CreateAclsRequest, EntityData, FindCoordinatorRequest,
    InitProducerIdRequest, JoinGroupRequest, JoinGroupRequestProtocol, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OpData, ProduceRequest, ScramCredentialUpsertion,
};
use odradek_wire::{AnyRequest, ApiKey, Encoder, RequestEffect, RequestHeader, api_versions, requests};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::produce;
use crate::support::requests::allow;
use crate::support::{bytes_of, connection_from, start};

const SETTINGS: [(&str, &str); 5] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("auto.create.topics.enable", "false"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

/// Each of these is the name of a topic, of a group and of a transactional id. `alice` may read the visible ones and do
/// everything with her own. `bob` has no permissions.
const NAMES: [&str; 3] = ["visible.things", "hidden.things", "own.things"];
const VISIBLE: usize = 0;
const HIDDEN: usize = 1;
/// This group of tokens has the same permissions as `alice`.
const GROUP: &str = "staff";

fn topic_id(topic: usize) -> Uuid {
    Uuid::from_u128(0x7d0e_93a1_5bc2_4f68_9a1b_3c5d_7e9f_1b00 + topic as u128)
}

fn retention(topic: usize) -> String {
    format!("987654321{topic}")
}

fn record(topic: usize) -> String {
    format!("record of topic {topic}")
}

/// The metadata of the offset that a group has committed for a topic.
fn offset_metadata(group: usize, topic: usize) -> String {
    format!("offset of group {group}, topic {topic}")
}

/// A member of the hidden group.
const MEMBER: &str = "hidden instance";

/// Without an audit log, which would throttle the thousands of changes of one client.
async fn cluster() -> Cluster {
    filled(Cluster::with_settings(1, &SETTINGS)).await
}

async fn filled(cluster: Cluster) -> Cluster {
    let topics = NAMES.iter().enumerate().map(|(topic, name)| NewTopic {
        name: (*name).to_owned(),
        id: TopicId(topic_id(topic)),
        partitions: -1,
        replication_factor: -1,
        assignments: vec![(0, vec![0])],
        settings: vec![("retention.ms".to_owned(), Some(retention(topic)))],
    });
    let topics = CreateTopics { topics: topics.collect(), validate_only: false, placement_seed: 0 };
    let created = cluster.decide(&ControllerCommand::CreateTopics(topics));
    assert!(matches!(&created, ControllerReply::CreateTopics(all) if all.iter().all(|(_, one)| one.is_ok())));

    let may = |operation, resource_type, name: usize| allow("alice", operation, resource_type, NAMES[name]);
    let creations = vec![
        may(Operation::Read, ResourceType::Topic, 0),
        may(Operation::Write, ResourceType::Topic, 0),
        may(Operation::DescribeConfigs, ResourceType::Topic, 0),
        may(Operation::Read, ResourceType::Group, 0),
        may(Operation::All, ResourceType::Topic, 2),
        may(Operation::All, ResourceType::Group, 2),
        may(Operation::Describe, ResourceType::TransactionalId, 0),
    ];
    let carol = allow("carol", Operation::Read, ResourceType::Topic, NAMES[HIDDEN]);
    let of_group =
        creations.iter().map(|acl| AclCreation { principal: format!("Group:{GROUP}").into(), ..acl.clone() });
    let creations = of_group.chain(creations.clone()).chain([carol]).collect();
    let created = cluster.ask(&CreateAclsRequest { creations }, 3).await;
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");

    // What only administrators may list: users and quotas.
    let upsertion = ScramCredentialUpsertion {
        name: NAMES[HIDDEN].into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1; 16].into(),
        salted_password: vec![2; 32].into(),
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], deletions: Vec::new() };
    assert_eq!(cluster.ask(&request, 0).await.results[0].error_code, 0);
    let entity = EntityData { entity_type: "user".into(), entity_name: Some(NAMES[HIDDEN].into()) };
    let op = OpData { key: "consumer_byte_rate".into(), value: 1e9, remove: false };
    let entries = vec![AlteredEntity { entity: vec![entity], ops: vec![op] }];
    let request = AlterClientQuotasRequest { entries, validate_only: false };
    assert_eq!(cluster.ask(&request, 1).await.entries[0].error_code, 0);

    for topic in [VISIBLE, HIDDEN] {
        let mut request: ProduceRequest = produce(&record(topic), 1);
        request.topic_data[0].topic_id = topic_id(topic);
        let written = cluster.ask(&request, 13).await;
        assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
    }
    let find = FindCoordinatorRequest { coordinator_keys: vec![NAMES[0].into()], ..FindCoordinatorRequest::default() };
    cluster.ask(&find, 6).await;
    for group in [VISIBLE, HIDDEN] {
        let topics = [VISIBLE, HIDDEN].map(|topic| OffsetCommitRequestTopic {
            name: NAMES[topic].into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: 1,
                committed_metadata: Some(offset_metadata(group, topic).into()),
                ..OffsetCommitRequestPartition::default()
            }],
            ..OffsetCommitRequestTopic::default()
        });
        let request = OffsetCommitRequest {
            group_id: NAMES[group].into(),
            generation_id_or_member_epoch: -1,
            topics: topics.into(),
            ..OffsetCommitRequest::default()
        };
        // Until the coordinator is loaded.
        let committed = async {
            while cluster.ask(&request, 8).await.topics.iter().any(|topic| topic.partitions[0].error_code != 0) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, committed).await.unwrap();
    }
    let join = JoinGroupRequest {
        group_id: NAMES[HIDDEN].into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        group_instance_id: Some(MEMBER.into()),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..JoinGroupRequestProtocol::default() }],
        ..JoinGroupRequest::default()
    };
    // It is a member as soon as the request has started.
    drop(start(&cluster.broker, &join, 9));
    cluster.broker.transactions.spawn_tasks(&Handle::current(), &TaskTracker::new(), &CancellationToken::new());
    for id in [VISIBLE, HIDDEN] {
        open_transaction(&cluster, NAMES[id]).await;
    }
    // DescribeLogDirs now reports the traffic of these topics.
    crate::load::tick(&cluster.broker);
    cluster
}

/// Opens a transaction in the visible and in the hidden topic. The tasks of transactions have to run.
async fn open_transaction(cluster: &Cluster, id: &str) {
    let (key_type, coordinator_keys) = (1, vec![id.into()]);
    let find = FindCoordinatorRequest { key_type, coordinator_keys, ..FindCoordinatorRequest::default() };
    cluster.ask(&find, 6).await;
    let (transactional_id, transaction_timeout_ms) = (Some(id.into()), 600_000);
    let init = InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..InitProducerIdRequest::default() };
    let started = async {
        loop {
            let producer = cluster.ask(&init, 5).await;
            if producer.error_code == 0 {
                return producer;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let producer = timeout(TIMEOUT, started).await.unwrap();
    let topic = |topic: usize| AddPartitionsToTxnTopic { name: NAMES[topic].into(), partitions: vec![0] };
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![topic(VISIBLE), topic(HIDDEN)],
        ..AddPartitionsToTxnRequest::default()
    };
    let added = cluster.ask(&add, 3).await.results_by_topic_v3_and_below;
    assert!(added.iter().all(|topic| topic.results_by_partition[0].partition_error_code == 0), "{added:?}");
}

/// Sends a random request. Returns it with its frame and the frame of its response, if it has one.
async fn exchange(
    cluster: &Cluster,
    client: &ConnectionContext,
    (key, version): (ApiKey, i16),
    source: &mut Source,
) -> (AnyRequest, Vec<u8>, Option<Vec<u8>>) {
    let request = AnyRequest::generate(source, key, version);
    let mut encoder = Encoder::new();
    RequestHeader { key, version, correlation_id: 1, client_id: None, via: None }.encode(&mut encoder).unwrap();
    request.encode(&mut encoder, version).unwrap();
    let frame = encoder.finish_contiguous().unwrap();
    let started = Dispatcher::new(Arc::clone(&cluster.broker)).start(frame.clone(), client);
    let outcome = timeout(TIMEOUT, started.outcome()).await;
    let response = match outcome.unwrap_or_else(|_| panic!("no response to {request:?}")) {
        RequestOutcome::Reply(reply) | RequestOutcome::ReplyAndClose(reply, _) => Some(bytes_of(reply.parts).to_vec()),
        RequestOutcome::NoResponse | RequestOutcome::Close(_) => None,
    };
    (request, frame.to_vec(), response)
}

/// The version and the source of a random request.
fn source(key: ApiKey, seed: u64) -> ((ApiKey, i16), Source) {
    // Names that alice may use are more frequent. Otherwise she could use few of those that a request repeats.
    let [visible, hidden, own] = NAMES;
    let texts = [visible, visible, own, own, hidden, "unknown"].map(Into::into).into();
    let ids = vec![topic_id(0), topic_id(1), topic_id(2), Uuid::from_u128(7), Uuid::nil()];
    // Among them are types of resources and of coordinators, and offsets with a special meaning.
    let vocabulary = Arc::new(Vocabulary { texts, ids, numbers: vec![0, 1, 2, 3, 4, -1, -2, 32], longest_array: 8 });
    let mut source = Source::with_vocabulary(seed << 16 | key.code() as u64, vocabulary);
    let versions = (key.max_version() - key.min_version() + 1) as u64;
    let version =
        if seed.is_multiple_of(2) { key.max_version() } else { key.min_version() + source.below(versions) as i16 };
    ((key, version), source)
}

fn client(user: &str) -> ConnectionContext {
    let client = connection_from("10.0.0.1:1");
    client.authenticate(if user == "ANONYMOUS" { Principal::anonymous() } else { Principal::user(user) });
    client
}

fn contains(frame: &[u8], text: &[u8]) -> bool {
    frame.windows(text.len()).any(|part| part == text)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_response_has_a_name_that_its_client_may_not_see() {
    const REQUESTS: u64 = 600;
    let cluster = cluster().await;
    let of_topic = |topic: usize| {
        [NAMES[topic].into(), topic_id(topic).as_bytes().to_vec(), retention(topic).into(), record(topic).into()]
    };
    let mut hidden = of_topic(HIDDEN).to_vec();
    hidden.extend([MEMBER, &offset_metadata(0, 1), &offset_metadata(1, 0), &offset_metadata(1, 1)].map(Into::into));
    let mut visible = of_topic(VISIBLE).to_vec();
    visible.push(offset_metadata(0, 0).into());
    let all = [hidden.clone(), visible.clone(), vec!["library-of-alice".into()]].concat();
    // Reads come first, as clients may read what they have written: names that they know.
    let mut keys: Vec<ApiKey> = api_versions::advertised().collect();
    keys.sort_by_key(|key| key.effect() != RequestEffect::Reads);
    for (user, hidden) in [("alice", hidden), ("bob", all)] {
        let client = client(user);
        // The list of clients repeats this name, which would otherwise come from a random ApiVersions request.
        client.set_client_software(&format!("library-of-{user}"), "1");
        let mut shown = BTreeSet::new();
        for &key in &keys {
            let (mut responses, mut in_sessions) = (0, BTreeSet::new());
            for seed in 0..REQUESTS {
                let ((_, version), mut source) = source(key, seed);
                let (request, frame, response) = exchange(&cluster, &client, (key, version), &mut source).await;
                let Some(response) = response else { continue };
                responses += 1;
                // A share session reports errors for the topic ids of its earlier requests too.
                if let AnyRequest::ShareFetch(fetch) = &request {
                    in_sessions.extend(fetch.topics.iter().map(|topic| topic.topic_id.as_bytes().to_vec()));
                }
                let is_known = |text: &Vec<u8>| contains(&frame, text) || in_sessions.contains(text);
                if let Some(text) = hidden.iter().find(|text| contains(&response, text) && !is_known(text)) {
                    let text = String::from_utf8_lossy(text);
                    panic!("{user} sees {text:?} in the response to version {version} of {request:?}");
                }
                shown.extend(visible.iter().filter(|text| contains(&response, text) && !is_known(text)));
            }
            assert!(responses > 0, "no response to {}", key.name());
        }
        // Otherwise the requests would prove nothing.
        assert_eq!(shown.len(), if user == "alice" { visible.len() } else { 0 }, "{shown:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_requests_have_small_responses() {
    let cluster = cluster().await;
    let vocabulary = Vocabulary {
        texts: vec![NAMES[VISIBLE].into()],
        ids: vec![topic_id(VISIBLE)],
        // The first partition, and the type of topics.
        numbers: vec![0, 2],
        longest_array: 60,
    };
    let vocabulary = Arc::new(vocabulary);
    for (user, may_modify) in [("ANONYMOUS", false), ("bob", true)] {
        let client = client(user);
        for key in api_versions::advertised().filter(|key| may_modify || key.effect() == RequestEffect::Reads) {
            for seed in 0..10 {
                let mut source = Source::with_vocabulary(seed, Arc::clone(&vocabulary));
                let versioned = (key, key.max_version());
                let (_, frame, response) = exchange(&cluster, &client, versioned, &mut source).await;
                // All settings of a broker with their documentation have some 60 KB.
                let limit = 100_000 + 50 * frame.len();
                let size = response.map_or(0, |response| response.len());
                assert!(size <= limit, "{} of {user}: {} bytes, response {size}", key.name(), frame.len());
            }
        }
    }
}
