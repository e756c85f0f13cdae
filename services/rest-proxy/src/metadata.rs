// SPDX-License-Identifier: Apache-2.0
//! The root, topics, partitions and brokers in API v2.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use odradek_admin::settings;
use odradek_admin::topic::{self, NewTopic};
use odradek_client::Position;
use odradek_model::{Offset, TopicPartition};
use odradek_service::Operation;
use odradek_wire::messages::{MetadataResponsePartition, MetadataResponseTopic};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::{Call, Outcome, respond};
use crate::error::{ApiError, JSON, V2_JSON};
use crate::options::Dialect;
use crate::routes::Table;

const BRIDGE_INFO: &str = concat!("{\"bridge_version\":\"", env!("CARGO_PKG_VERSION"), "\"}");

pub(crate) fn routes(table: &mut Table) {
    let operation =
        Operation::get("/", "getRoot", "Shows that the proxy runs. Strimzi's dialect adds `bridge_version`.");
    table.add(operation.responds::<BTreeMap<String, String>>(200, &[V2_JSON, JSON]), |call| {
        Box::pin(std::future::ready(Ok(match call.proxy.options.dialect {
            Dialect::Confluent => respond(StatusCode::OK, V2_JSON, "{}"),
            Dialect::Strimzi => respond(StatusCode::OK, JSON, BRIDGE_INFO),
        })))
    });
    let operation = Operation::post("/admin/topics", "createTopic", "Creates a topic, as in Strimzi's Bridge.")
        .body::<BridgeTopic>()
        .responds::<BTreeMap<String, String>>(201, &[]);
    table.add(operation, |call| Box::pin(create_topic(call)));
    let operation = Operation::get("/brokers", "listBrokers", "Lists the ids of the running brokers.");
    table.add(operation.returns::<BrokerIds>(), |call| Box::pin(list_brokers(call)));
    let operation = Operation::get("/topics", "listTopics", "Lists the names of the topics, without internal ones.");
    table.add(operation.returns::<Vec<String>>(), |call| Box::pin(list_topics(call)));
    let operation = Operation::get("/topics/{topic}", "getTopic", "Describes a topic.");
    table.add(operation.returns::<TopicMetadata>(), |call| Box::pin(get_topic(call)));
    let operation = Operation::get("/topics/{topic}/partitions", "listPartitions", "Lists the partitions of a topic.");
    table.add(operation.returns::<Vec<PartitionMetadata>>(), |call| Box::pin(list_partitions(call)));
    let operation = Operation::get("/topics/{topic}/partitions/{partition}", "getPartition", "Describes a partition.");
    table.add(operation.returns::<PartitionMetadata>(), |call| Box::pin(get_partition(call)));
    let path = "/topics/{topic}/partitions/{partition}/offsets";
    let operation = Operation::get(path, "getOffsetRange", "Returns the start and end offsets of a partition.");
    table.add(operation.returns::<OffsetRange>(), |call| Box::pin(get_offsets(call)));
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BridgeTopic {
    topic_name: String,
    /// If omitted or -1, the brokers' default applies.
    partitions_count: Option<i32>,
    /// If omitted or -1, the brokers' default applies.
    replication_factor: Option<i16>,
}

#[derive(Serialize, JsonSchema)]
struct BrokerIds {
    brokers: Vec<i32>,
}

#[derive(Serialize, JsonSchema)]
struct TopicMetadata {
    name: String,
    /// Empty unless the account has the DescribeConfigs permission.
    configs: BTreeMap<String, Option<String>>,
    partitions: Vec<PartitionMetadata>,
}

#[derive(Serialize, JsonSchema)]
struct PartitionMetadata {
    partition: i32,
    /// The broker id of the leader, or -1 if the partition has no leader.
    leader: i32,
    replicas: Vec<ReplicaMetadata>,
}

#[derive(Serialize, JsonSchema)]
struct ReplicaMetadata {
    broker: i32,
    leader: bool,
    in_sync: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct OffsetRange {
    /// The log start offset.
    pub(crate) beginning_offset: Offset,
    /// The high watermark.
    pub(crate) end_offset: Offset,
}

impl PartitionMetadata {
    fn new(found: &MetadataResponsePartition) -> Self {
        let leader = found.leader_id;
        let replica =
            |&broker| ReplicaMetadata { broker, leader: broker == leader, in_sync: found.isr_nodes.contains(&broker) };
        Self { partition: found.partition_index, leader, replicas: found.replica_nodes.iter().map(replica).collect() }
    }
}

/// The topic in the path, with its partitions in order.
pub(crate) async fn find_topic(call: &Call) -> Result<MetadataResponseTopic, ApiError> {
    let names = [call.topic()?];
    let found = call.caller.client().await?.topics(Some(&names)).await?.pop();
    found.ok_or_else(|| ApiError::unavailable("the broker has not described the topic; try again"))
}

/// The partition in the path.
pub(crate) async fn find_partition(call: &Call) -> Result<MetadataResponsePartition, ApiError> {
    let (topic, index) = (call.topic()?, call.partition()?);
    let found = find_topic(call).await?.partitions.into_iter().find(|one| one.partition_index == index);
    found.ok_or_else(|| ApiError::new(40402, format!("topic {topic} has no partition {index}")))
}

/// The offsets of the partition in the path.
pub(crate) async fn find_offsets(call: &Call) -> Result<OffsetRange, ApiError> {
    let partition = find_partition(call).await?.partition_index;
    let only = BTreeSet::from([TopicPartition { topic: call.topic()?, partition }]);
    let mut client = call.caller.client().await?;
    let beginning_offset = client.offsets(&only, Position::Beginning).await?.into_values().next().unwrap_or(-1);
    let end_offset = client.offsets(&only, Position::End).await?.into_values().next().unwrap_or(-1);
    Ok(OffsetRange { beginning_offset, end_offset })
}

async fn list_brokers(call: Call) -> Outcome {
    let mut client = call.caller.client().await?;
    client.metadata(Some(&[])).await?;
    call.reply(&BrokerIds { brokers: client.brokers().collect() })
}

async fn list_topics(call: Call) -> Outcome {
    let topics = topic::list(&mut *call.caller.client().await?, false).await?;
    call.reply(&topics.into_iter().map(|topic| topic.name).collect::<Vec<_>>())
}

async fn create_topic(call: Call) -> Outcome {
    let request: BridgeTopic = call.json()?;
    let wanted = NewTopic {
        name: request.topic_name,
        partitions: request.partitions_count.filter(|count| *count != -1),
        replicas: request.replication_factor.filter(|count| *count != -1),
        settings: BTreeMap::new(),
    };
    topic::create(&mut *call.caller.client().await?, &wanted, false).await?;
    Ok(respond(StatusCode::CREATED, V2_JSON, "{}"))
}

async fn get_topic(call: Call) -> Outcome {
    let (name, found) = (call.topic()?, find_topic(&call).await?);
    let configs = match settings::topic_settings(&mut *call.caller.client().await?, &name).await {
        Err(error) if error.is_denied() => BTreeMap::new(),
        settings => settings?.into_iter().map(|setting| (setting.name, setting.value)).collect(),
    };
    let partitions = found.partitions.iter().map(PartitionMetadata::new).collect();
    call.reply(&TopicMetadata { name: name.to_string(), configs, partitions })
}

async fn list_partitions(call: Call) -> Outcome {
    call.reply(&find_topic(&call).await?.partitions.iter().map(PartitionMetadata::new).collect::<Vec<_>>())
}

async fn get_partition(call: Call) -> Outcome {
    call.reply(&PartitionMetadata::new(&find_partition(&call).await?))
}

async fn get_offsets(call: Call) -> Outcome {
    call.reply(&find_offsets(&call).await?)
}
