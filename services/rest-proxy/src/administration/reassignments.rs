// SPDX-License-Identifier: Apache-2.0
//! Lists the running reassignments of partitions.

use schemars::JsonSchema;
use serde::Serialize;

use super::resource::{Link, List, Location, Resource, reply_list, route};
use crate::call::{Call, Outcome};
use crate::metadata::find_topic;
use crate::routes::Table;

pub(super) fn routes(table: &mut Table) {
    route!(table, get "/topics/{topic}/partitions/-/reassignment", list_reassignments,
        "Lists the running reassignments of a topic, or for `-` those of all topics.".returns::<List<Reassignment>>());
}

#[derive(Serialize, JsonSchema)]
struct Reassignment {
    #[serde(flatten)]
    resource: Resource,
    topic_name: String,
    partition_id: i32,
    adding_replicas: Vec<i32>,
    removing_replicas: Vec<i32>,
    replicas: Link,
}

async fn list_reassignments(call: Call) -> Outcome {
    let cluster = Location::of_cluster(&call).await?;
    let mut topics = call.caller.client().await?.reassignments().await?;
    if call.param("topic") != "-" {
        find_topic(&call).await?;
        topics.retain(|topic| topic.name == call.param("topic"));
    }
    let reassignments = topics.into_iter().flat_map(|topic| {
        let parent = cluster.child("topic", &topic.name);
        topic.partitions.into_iter().map(move |found| {
            let partition = parent.child("partition", &found.partition_index);
            Reassignment {
                resource: partition.join("reassignment").resource("KafkaReassignment"),
                topic_name: topic.name.to_string(),
                partition_id: found.partition_index,
                adding_replicas: found.adding_replicas,
                removing_replicas: found.removing_replicas,
                replicas: partition.join("replicas").link(),
            }
        })
    });
    reply_list(&call, "KafkaReassignmentList", reassignments)
}
