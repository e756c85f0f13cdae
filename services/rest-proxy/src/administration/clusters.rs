// SPDX-License-Identifier: Apache-2.0
//! The cluster and its brokers.

use odradek_service::Operation;
use schemars::JsonSchema;
use serde::Serialize;

use super::resource::{Link, List, Location, Resource, broker_id, not_found, reply_list, route};
use crate::call::{Call, Outcome};
use crate::error::ApiError;
use crate::routes::Table;

pub(super) fn routes(table: &mut Table) {
    let operation = Operation::get("/v3/clusters", "v3_list_clusters", "Lists the one cluster of the proxy.");
    table.add(operation.returns::<List<Cluster>>(), |call| Box::pin(list_clusters(call)));
    route!(table, get "", get_cluster, "Describes the cluster.".returns::<Cluster>());
    route!(table, get "/brokers", list_brokers, "Lists the running brokers.".returns::<List<Broker>>());
    route!(table, get "/brokers/{broker}", get_broker, "Describes a running broker.".returns::<Broker>());
}

#[derive(Serialize, JsonSchema)]
struct Cluster {
    #[serde(flatten)]
    resource: Resource,
    #[serde(skip_serializing_if = "Option::is_none")]
    controller: Option<Link>,
    acls: Link,
    brokers: Link,
    /// Clients require this link. The proxy does not serve it.
    broker_configs: Link,
    consumer_groups: Link,
    topics: Link,
    partition_reassignments: Link,
}

#[derive(Serialize, JsonSchema)]
struct Broker {
    #[serde(flatten)]
    resource: Resource,
    #[serde(rename = "broker_id")]
    id: i32,
    host: String,
    port: i32,
    rack: Option<String>,
    configs: Link,
    partition_replicas: Link,
}

async fn describe_cluster(call: &Call) -> Result<Cluster, ApiError> {
    let cluster = Location::of_cluster(call).await?;
    let controller = call.caller.client().await?.metadata(Some(&[])).await?.controller_id;
    Ok(Cluster {
        controller: (controller >= 0).then(|| cluster.child("broker", &controller).link()),
        acls: cluster.join("acls").link(),
        brokers: cluster.join("brokers").link(),
        broker_configs: cluster.join("broker-configs").link(),
        consumer_groups: cluster.join("consumer-groups").link(),
        topics: cluster.join("topics").link(),
        partition_reassignments: cluster.join("topics/-/partitions/-/reassignment").link(),
        resource: cluster.resource("KafkaCluster"),
    })
}

async fn describe_brokers(call: &Call) -> Result<Vec<Broker>, ApiError> {
    let cluster = Location::of_cluster(call).await?;
    let mut brokers = call.caller.client().await?.metadata(Some(&[])).await?.brokers;
    brokers.sort_by_key(|found| found.node_id);
    let brokers = brokers.into_iter().map(|found| {
        let location = cluster.child("broker", &found.node_id);
        Broker {
            id: found.node_id,
            host: found.host.into(),
            port: found.port,
            rack: found.rack.map(String::from),
            configs: location.join("configs").link(),
            partition_replicas: location.join("partition-replicas").link(),
            resource: location.resource("KafkaBroker"),
        }
    });
    Ok(brokers.collect())
}

async fn list_clusters(call: Call) -> Outcome {
    reply_list(&call, "KafkaClusterList", [describe_cluster(&call).await?])
}

async fn get_cluster(call: Call) -> Outcome {
    call.reply(&describe_cluster(&call).await?)
}

async fn list_brokers(call: Call) -> Outcome {
    reply_list(&call, "KafkaBrokerList", describe_brokers(&call).await?)
}

async fn get_broker(call: Call) -> Outcome {
    let id = broker_id(&call)?;
    let found = describe_brokers(&call).await?.into_iter().find(|broker| broker.id == id);
    call.reply(&found.ok_or_else(|| not_found(&format!("broker {id}")))?)
}
