// SPDX-License-Identifier: Apache-2.0
//! Topics, their partitions and their replicas.

use axum::http::header::LOCATION;
use axum::http::{HeaderValue, StatusCode};
use odradek_admin::acl::ResourceType;
use odradek_admin::rights;
use odradek_admin::topic::{self, ListedTopic, NewTopic, TopicChange};
use odradek_wire::messages::MetadataResponsePartition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::configs::ConfigValue;
use super::resource::{Link, List, Location, Resource, broker_id, constant_name, not_found, reply_list, route};
use crate::call::{self, Call, Outcome};
use crate::error::ApiError;
use crate::metadata::{find_offsets, find_partition, find_topic};
use crate::routes::Table;

pub(super) fn routes(table: &mut Table) {
    route!(table, get "/topics", list_topics,
        "Lists the topics, without internal ones.".query::<TopicListQuery>().returns::<List<Topic>>());
    route!(table, post "/topics", create_topic, "Creates a topic. With `validate_only` the status is 200."
        .body::<TopicCreation>().returns::<Topic>().responds::<Topic>(201, &[]));
    route!(table, get "/topics/{topic}", get_topic, "Describes a topic.".query::<TopicQuery>().returns::<Topic>());
    route!(table, patch "/topics/{topic}", add_partitions, "Increases the number of partitions."
        .body::<PartitionCount>().returns::<Topic>());
    route!(table, delete "/topics/{topic}", delete_topic, "Deletes a topic with its records.");
    route!(table, get "/topics/{topic}/partitions", list_partitions,
        "Lists the partitions of a topic.".returns::<List<Partition>>());
    route!(table, get "/topics/{topic}/partitions/{partition}", get_partition,
        "Describes a partition.".returns::<Partition>());
    route!(table, get "/topics/{topic}/partitions/{partition}/offset", get_offsets,
        "Returns the start and end offsets of a partition.".query::<OffsetQuery>().returns::<PartitionOffsets>());
    route!(table, get "/topics/{topic}/partitions/{partition}/replicas", list_replicas,
        "Lists the replicas of a partition.".returns::<List<Replica>>());
    route!(table, get "/topics/{topic}/partitions/{partition}/replicas/{broker}", get_replica,
        "Describes a replica.".returns::<Replica>());
    route!(table, get "/brokers/{broker}/partition-replicas", list_broker_replicas,
        "Lists the replicas on a broker.".returns::<List<Replica>>());
}

#[derive(Serialize, JsonSchema)]
struct Topic {
    #[serde(flatten)]
    resource: Resource,
    #[serde(rename = "topic_name")]
    name: String,
    is_internal: bool,
    /// In a create response, 0 if the brokers' default applied and the caller may not read it.
    replication_factor: usize,
    /// In a create response, 0 if the brokers' default applied and the caller may not read it.
    partitions_count: usize,
    partitions: Link,
    configs: Link,
    partition_reassignments: Link,
    /// Empty unless the request sets `include_authorized_operations`.
    authorized_operations: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TopicListQuery {
    /// Only false is supported.
    include_authorized_operations: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
struct TopicQuery {
    /// Also returns what the account may do with the topic.
    include_authorized_operations: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TopicCreation {
    topic_name: String,
    /// If omitted or -1, the brokers' default applies.
    partitions_count: Option<i32>,
    /// If omitted or -1, the brokers' default applies.
    replication_factor: Option<i16>,
    #[schemars(skip)]
    replicas_assignments: Option<Value>,
    configs: Option<Vec<InitialConfig>>,
    validate_only: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct InitialConfig {
    name: String,
    /// If omitted or null, the brokers' default applies.
    value: Option<ConfigValue>,
}

#[derive(Deserialize, JsonSchema)]
struct OffsetQuery {
    /// The only value is `earliest_and_latest`.
    offset_type: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PartitionCount {
    #[schemars(range(min = 1))]
    partitions_count: i32,
}

#[derive(Serialize, JsonSchema)]
struct Partition {
    #[serde(flatten)]
    resource: Resource,
    topic_name: String,
    #[serde(rename = "partition_id")]
    index: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<Link>,
    replicas: Link,
    /// Clients require this link. The proxy does not serve it.
    reassignment: Link,
}

#[derive(Serialize, JsonSchema)]
struct PartitionOffsets {
    #[serde(flatten)]
    resource: Resource,
    topic_name: String,
    partition_id: i32,
    earliest_offset: i64,
    latest_offset: i64,
}

#[derive(Serialize, JsonSchema)]
struct Replica {
    #[serde(flatten)]
    resource: Resource,
    topic_name: String,
    partition_id: i32,
    broker_id: i32,
    is_leader: bool,
    is_in_sync: bool,
    broker: Link,
}

impl Topic {
    fn new(cluster: &Location, listed: ListedTopic) -> Self {
        let location = cluster.child("topic", &listed.name);
        Self {
            name: listed.name,
            is_internal: listed.internal,
            replication_factor: listed.replicas,
            partitions_count: listed.partitions,
            partitions: location.join("partitions").link(),
            configs: location.join("configs").link(),
            partition_reassignments: location.join("partitions/-/reassignment").link(),
            authorized_operations: Vec::new(),
            resource: location.resource("KafkaTopic"),
        }
    }
}

impl Partition {
    fn new(cluster: &Location, topic: &str, found: &MetadataResponsePartition) -> Self {
        let location = cluster.child("topic", &topic).child("partition", &found.partition_index);
        Self {
            topic_name: topic.to_owned(),
            index: found.partition_index,
            leader: (found.leader_id >= 0).then(|| location.child("replica", &found.leader_id).link()),
            replicas: location.join("replicas").link(),
            reassignment: location.join("reassignment").link(),
            resource: location.resource("KafkaPartition"),
        }
    }
}

impl Replica {
    /// `None` if the broker has no replica of the partition.
    fn new(cluster: &Location, topic: &str, found: &MetadataResponsePartition, broker: i32) -> Option<Self> {
        let partition = || cluster.child("topic", &topic).child("partition", &found.partition_index);
        found.replica_nodes.contains(&broker).then(|| Self {
            resource: partition().child("replica", &broker).resource("KafkaReplica"),
            topic_name: topic.to_owned(),
            partition_id: found.partition_index,
            broker_id: broker,
            is_leader: found.leader_id == broker,
            is_in_sync: found.isr_nodes.contains(&broker),
            broker: cluster.child("broker", &broker).link(),
        })
    }
}

async fn list_topics(call: Call) -> Outcome {
    if call.query::<TopicListQuery>()?.include_authorized_operations == Some(true) {
        return Err(ApiError::bad_request(
            "`includeAuthorizedOperations` must be false; use `include_authorized_operations` on a single topic",
        ));
    }
    let cluster = Location::of_cluster(&call).await?;
    let topics = topic::list(&mut *call.caller.client().await?, false).await?;
    reply_list(&call, "KafkaTopicList", topics.into_iter().map(|listed| Topic::new(&cluster, listed)))
}

async fn create_topic(call: Call) -> Outcome {
    let (cluster, request) = (Location::of_cluster(&call).await?, call.json::<TopicCreation>()?);
    if request.replicas_assignments.is_some_and(|given| !matches!(given.to_string().as_str(), "[]" | "{}")) {
        return Err(ApiError::bad_request("`replicas_assignments` is not supported; use `replication_factor`"));
    }
    let settings = request.configs.into_iter().flatten().filter_map(|one| Some((one.name, one.value?.into_text())));
    let wanted = NewTopic {
        name: request.topic_name,
        partitions: request.partitions_count.filter(|count| *count != -1),
        replicas: request.replication_factor.filter(|count| *count != -1),
        settings: settings.collect(),
    };
    let result = topic::create(&mut *call.caller.client().await?, &wanted, request.validate_only == Some(true)).await?;
    let location = HeaderValue::try_from(cluster.child("topic", &result.name).url);
    let (partitions, replicas) = (result.partitions.max(0) as usize, result.replicas.max(0) as usize);
    let listed = ListedTopic { name: result.name, partitions, replicas, internal: false };
    let mut response = call.reply(&Topic::new(&cluster, listed))?;
    if result.created {
        *response.status_mut() = StatusCode::CREATED;
        response.headers_mut().extend(location.map(|location| (LOCATION, location)));
    }
    Ok(response)
}

async fn describe_topic(call: &Call) -> Result<Topic, ApiError> {
    let (cluster, found) = (Location::of_cluster(call).await?, find_topic(call).await?);
    let replicas = found.partitions.first().map_or(0, |first| first.replica_nodes.len());
    let (name, partitions) = (call.param("topic").to_owned(), found.partitions.len());
    Ok(Topic::new(&cluster, ListedTopic { name, partitions, replicas, internal: found.is_internal }))
}

async fn get_topic(call: Call) -> Outcome {
    let (query, mut topic) = (call.query::<TopicQuery>()?, describe_topic(&call).await?);
    if query.include_authorized_operations == Some(true) {
        let rights = rights::of_topic(&mut *call.caller.client().await?, &call.topic()?).await?;
        let allowed = ResourceType::Topic.operations().into_iter().filter(|operation| rights.allows(*operation));
        topic.authorized_operations = allowed.map(|operation| constant_name(operation.name())).collect();
    }
    call.reply(&topic)
}

async fn add_partitions(call: Call) -> Outcome {
    let (PartitionCount { partitions_count }, old) = (call.json()?, describe_topic(&call).await?);
    let change = TopicChange { name: old.name.clone(), partitions: Some(partitions_count), ..TopicChange::default() };
    topic::alter(&mut *call.caller.client().await?, &change, false).await?;
    call.reply(&Topic { partitions_count: partitions_count as usize, ..old })
}

async fn delete_topic(call: Call) -> Outcome {
    Location::of_cluster(&call).await?;
    topic::delete(&mut *call.caller.client().await?, &call.topic()?).await?;
    call::no_content()
}

async fn list_partitions(call: Call) -> Outcome {
    let (cluster, found) = (Location::of_cluster(&call).await?, find_topic(&call).await?);
    let partitions = found.partitions.iter().map(|one| Partition::new(&cluster, call.param("topic"), one));
    reply_list(&call, "KafkaPartitionList", partitions)
}

async fn get_partition(call: Call) -> Outcome {
    let (cluster, found) = (Location::of_cluster(&call).await?, find_partition(&call).await?);
    call.reply(&Partition::new(&cluster, call.param("topic"), &found))
}

async fn get_offsets(call: Call) -> Outcome {
    if call.query::<OffsetQuery>()?.offset_type.is_some_and(|given| given != "earliest_and_latest") {
        return Err(ApiError::bad_request("`offset_type` must be earliest_and_latest"));
    }
    let (cluster, range) = (Location::of_cluster(&call).await?, find_offsets(&call).await?);
    let (topic_name, partition_id) = (call.param("topic").to_owned(), call.partition()?);
    let location = cluster.child("topic", &topic_name).child("partition", &partition_id).join("offset");
    call.reply(&PartitionOffsets {
        resource: location.resource("KafkaPartitionWithOffsets"),
        topic_name,
        partition_id,
        earliest_offset: range.beginning_offset,
        latest_offset: range.end_offset,
    })
}

async fn list_replicas(call: Call) -> Outcome {
    let (cluster, found) = (Location::of_cluster(&call).await?, find_partition(&call).await?);
    let replica = |broker: &i32| Replica::new(&cluster, call.param("topic"), &found, *broker);
    reply_list(&call, "KafkaReplicaList", found.replica_nodes.iter().filter_map(replica))
}

async fn get_replica(call: Call) -> Outcome {
    let (cluster, broker) = (Location::of_cluster(&call).await?, broker_id(&call)?);
    let replica = Replica::new(&cluster, call.param("topic"), &find_partition(&call).await?, broker);
    call.reply(&replica.ok_or_else(|| not_found(&format!("a replica on broker {broker}")))?)
}

async fn list_broker_replicas(call: Call) -> Outcome {
    let (cluster, broker) = (Location::of_cluster(&call).await?, broker_id(&call)?);
    let mut client = call.caller.client().await?;
    let topics = client.topics(None).await?;
    client.address(broker).map_err(|_| not_found(&format!("broker {broker}")))?;
    let partitions = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (&topic.name, one)));
    let replicas = partitions.filter_map(|(name, one)| Replica::new(&cluster, name.as_deref()?, one, broker));
    reply_list(&call, "KafkaReplicaList", replicas)
}
