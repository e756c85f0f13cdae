// SPDX-License-Identifier: Apache-2.0
//! What a broker has stored, as a client sees it: before the requests, after them, and after the restart.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use odradek_model::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    FetchPartition, FetchRequest, FetchTopic, FindCoordinatorRequest, InitProducerIdRequest, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic, MetadataRequest, OffsetCommitRequest, OffsetCommitRequestPartition,
    OffsetCommitRequestTopic, OffsetFetchRequest, PartitionProduceData, ProduceRequest, TopicProduceData,
};
use odradek_wire::{Records, Request, Text};
use tokio::time::Instant;

use super::broker::{Broker, TIMEOUT};
use super::session::{Known, TOPICS};

/// The topic, the group and the transactional id that only the checks use.
const WITNESS: &str = "witness";
/// The defaults of the broker must not affect that topic.
const WITNESS_SETTINGS: [(&str, &str); 8] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("max.message.bytes", "1000"),
    ("min.insync.replicas", "1"),
    ("compression.type", "producer"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.type", "CreateTime"),
];
const VALUE: &[u8] = b"record of the witness";
const COMMITTED_OFFSET: i64 = 42;
/// In DescribeConfigs: the type of a topic, and the source of a topic's own setting.
const TOPIC_RESOURCE: i8 = 2;
const TOPIC_SOURCE: i8 = 1;

/// The topics by name.
pub(super) type Topics = BTreeMap<String, Topic>;

#[derive(Debug)]
pub(super) struct Topic {
    /// The id and the topic's own settings.
    definition: String,
    /// The high watermark of each partition.
    ends: Vec<i64>,
}

/// Repeats a request until `is_expected` accepts the response.
async fn until<R>(
    client: &mut Connection,
    request: &R,
    version: i16,
    is_expected: impl Fn(&R::Response) -> bool,
) -> R::Response
where
    R: Request + Debug,
    R::Response: Debug,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = client.call_version(request, version).await.expect("the broker responds");
        if is_expected(&response) {
            return response;
        }
        assert!(Instant::now() < deadline, "{request:?} still gets {response:?}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn create(client: &mut Connection, name: &str, num_partitions: i32, settings: &[(&str, &str)]) {
    let config =
        |(name, value): &(&str, &str)| CreatableTopicConfig { name: (*name).into(), value: Some((*value).into()) };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        configs: settings.iter().map(config).collect(),
        ..CreatableTopic::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT.as_millis() as i32, validate_only: false };
    until(client, &request, 7, |response| response.topics[0].error_code == 0).await;
}

async fn write_witness(client: &mut Connection) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(0, None, Some(VALUE), &[]);
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.build()) }];
    let topic_data = vec![TopicProduceData { name: WITNESS.into(), partition_data, ..TopicProduceData::default() }];
    let request =
        ProduceRequest { acks: -1, timeout_ms: TIMEOUT.as_millis() as i32, topic_data, transactional_id: None };
    until(client, &request, 9, |response| response.responses[0].partition_responses[0].error_code == 0).await;
}

async fn init_witness_producer(client: &mut Connection) {
    let (transactional_id, transaction_timeout_ms) = (Some(WITNESS.into()), 60_000);
    let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
    until(client, &request, 4, |response| response.error_code == 0).await;
}

async fn settings(client: &mut Connection, topic: &Text) -> Vec<(Text, Option<Text>, i8)> {
    let resource = DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.clone(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut response = until(client, &request, 4, |response| response.results[0].error_code == 0).await;
    response
        .results
        .remove(0)
        .configs
        .into_iter()
        .map(|config| (config.name, config.value, config.config_source))
        .collect()
}

/// Creates the topics of the requests, both journals, and the witness.
pub(super) async fn prepare(broker: &Broker) -> Known {
    let client = &mut broker.connect().await;
    create(client, TOPICS[0], 2, &[("segment.ms", "1")]).await;
    let compacted = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("delete.retention.ms", "1")];
    create(client, TOPICS[1], 1, &compacted).await;
    let ids = until(client, &all_topics(), 12, |_| true).await.topics.iter().map(|topic| topic.topic_id).collect();

    create(client, WITNESS, 1, &WITNESS_SETTINGS).await;
    write_witness(client).await;
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest { key: WITNESS.into(), key_type, ..Default::default() };
        until(client, &request, 3, |response| response.error_code == 0).await;
    }
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: COMMITTED_OFFSET, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: WITNESS.into(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: WITNESS.into(), topics, ..Default::default() };
    until(client, &request, 8, |response| response.topics[0].partitions[0].error_code == 0).await;
    init_witness_producer(client).await;
    let topic_settings = settings(client, &WITNESS.into()).await.into_iter().map(|(name, ..)| name).collect();
    Known { ids, topic_settings }
}

fn all_topics() -> MetadataRequest {
    MetadataRequest { topics: None, allow_auto_topic_creation: false, ..MetadataRequest::default() }
}

/// The topics after all earlier commands of the controller.
pub(super) async fn observe(broker: &Broker) -> Topics {
    let client = &mut broker.connect().await;
    // A request with a short timeout may have returned before its command was committed. This command is behind it.
    create(client, "barrier", 1, &[]).await;
    topics(client).await
}

async fn topics(client: &mut Connection) -> Topics {
    let mut topics = Topics::new();
    for topic in until(client, &all_topics(), 12, |_| true).await.topics {
        let name = topic.name.expect("a listed topic has a name");
        let mut own_settings = settings(client, &name).await;
        own_settings.retain(|(.., source)| *source == TOPIC_SOURCE);
        let latest =
            |partition_index| ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp: -1 };
        let partitions = (0..topic.partitions.len() as i32).map(latest).collect();
        let listed = vec![ListOffsetsTopic { name: name.clone(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics: listed, ..Default::default() };
        let is_complete = |response: &<ListOffsetsRequest as Request>::Response| {
            response.topics[0].partitions.iter().all(|partition| partition.error_code == 0)
        };
        let response = until(client, &request, 7, is_complete).await;
        let ends = response.topics[0].partitions.iter().map(|partition| partition.offset).collect();
        topics.insert(name.to_string(), Topic { definition: format!("{} {own_settings:?}", topic.topic_id), ends });
    }
    topics
}

/// Compares a restarted broker with `before`. An administrator can break the journals, by their settings or by deleting
/// them; then the coordinators are not checked.
pub(super) async fn verify(broker: &Broker, before: &Topics, may_have_changed_journals: bool) {
    let client = &mut broker.connect().await;
    let after = topics(client).await;
    for (name, before) in before {
        let after = after.get(name).unwrap_or_else(|| panic!("topic {name} is lost"));
        assert_eq!((&after.definition, after.ends.len()), (&before.definition, before.ends.len()), "topic {name}");
        let has_all_records = before.ends.iter().zip(&after.ends).all(|(before, after)| before <= after);
        assert!(has_all_records, "topic {name} ended at {:?}, now at {:?}", before.ends, after.ends);
    }

    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: WITNESS.into(), partitions, ..Default::default() }];
    until(client, &FetchRequest { topics, ..Default::default() }, 12, |response| {
        let records = response.responses[0].partitions[0].records.clone().and_then(Records::into_bytes);
        records.is_some_and(|records| records.windows(VALUE.len()).any(|bytes| bytes == VALUE))
    })
    .await;
    write_witness(client).await;
    if !may_have_changed_journals {
        assert!(after.contains_key(OFFSETS_TOPIC) && after.contains_key(TRANSACTIONS_TOPIC), "{after:?}");
        let request = OffsetFetchRequest { group_id: WITNESS.into(), topics: None, ..Default::default() };
        let response = until(client, &request, 7, |response| response.error_code == 0).await;
        assert_eq!(response.topics[0].partitions[0].committed_offset, COMMITTED_OFFSET);
        init_witness_producer(client).await;
    }
}
