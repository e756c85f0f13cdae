// SPDX-License-Identifier: Apache-2.0
//! Replicas that move to other brokers, and how many bytes each still has to copy.

use odradek_wire::messages::{ListPartitionReassignmentsRequest, MetadataResponse, MetadataResponseTopic};
use schemars::JsonSchema;
use serde::Serialize;

use super::Survey;
use super::layout::{ReplicaSize, Sizes, find_topic};

/// Time for the active controller to answer the forwarded request. Below the time for a response, so that the broker
/// does not count as silent while there is no controller.
const CONTROLLER_TIMEOUT_MS: i32 = 1000;

/// A partition with a reassignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MovingPartition {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The new replicas.
    pub adding: Vec<NewReplica>,
    /// Brokers that lose their replica when the new ones are in sync.
    pub removing: Vec<i32>,
    /// Size of the leader's replica, without records that are in the bucket; null if the leader has not reported it.
    pub bytes: Option<i64>,
    /// Milliseconds until the new replicas have caught up, at their recent speed. Only the console measures it.
    pub time_left_ms: Option<i64>,
}

/// A replica that copies its leader's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewReplica {
    /// Id of its broker.
    pub broker: i32,
    /// The leader's size minus its own; null if one of them is unknown.
    pub bytes_left: Option<i64>,
}

impl MovingPartition {
    /// Bytes that all new replicas together still have to copy, if that is known of each.
    pub fn bytes_left(&self) -> Option<i64> {
        self.adding.iter().map(|new| new.bytes_left).sum()
    }
}

impl Survey<'_> {
    /// The reassignments of the topics in `layout`, ordered by topic and partition.
    pub(super) async fn moves(&mut self, layout: &MetadataResponse) -> Vec<MovingPartition> {
        const WHAT: &str = "Moves of replicas";
        let request = |_| ListPartitionReassignmentsRequest { timeout_ms: CONTROLLER_TIMEOUT_MS, topics: None };
        // One attempt: all brokers forward the request to the same controller. A late response says nothing about the
        // broker itself.
        let Some(broker) = self.client.brokers().find(|id| !self.silent.contains(id)) else { return Vec::new() };
        let listed = match self.client.call_broker_within(super::RESPONSE_TIMEOUT, broker, request).await {
            Ok(listed) if listed.error_code == 0 => listed.topics,
            Ok(refusal) => {
                self.note_refusal(WHAT, refusal.error_code);
                return Vec::new();
            }
            Err(error) => {
                self.note(format!("{WHAT} are missing: {error}."));
                return Vec::new();
            }
        };
        let (mut moving, mut reassignments) = (Vec::new(), Vec::new());
        for listed in &listed {
            let Some(topic) = find_topic(layout, &listed.name) else { continue };
            let mut partitions = Vec::new();
            for reassignment in &listed.partitions {
                let index = reassignment.partition_index;
                let Some(found) = usize::try_from(index).ok().and_then(|at| topic.partitions.get(at)) else { continue };
                partitions.push(found.clone());
                reassignments.push((&listed.name, found.leader_id, reassignment));
            }
            moving.push(MetadataResponseTopic { name: topic.name.clone(), partitions, ..Default::default() });
        }
        let sizes: Sizes = self.sizes(&moving).await;
        let mut moves = Vec::new();
        for (topic, leader, reassignment) in reassignments {
            let partition = reassignment.partition_index;
            let size = |broker| sizes.get(&(topic.clone(), partition, broker)).map(ReplicaSize::bytes_to_copy);
            let bytes = size(leader);
            let new = |&broker| NewReplica {
                broker,
                bytes_left: bytes.zip(size(broker)).map(|(all, copied)| (all - copied).max(0)),
            };
            moves.push(MovingPartition {
                topic: topic.into(),
                partition,
                adding: reassignment.adding_replicas.iter().map(new).collect(),
                removing: reassignment.removing_replicas.clone(),
                bytes,
                time_left_ms: None,
            });
        }
        moves.sort_unstable_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        moves
    }
}

/// The reassignment of a partition in a result of [`Survey::moves`].
pub(super) fn find_move<'a>(moves: &'a [MovingPartition], topic: &str, partition: i32) -> Option<&'a MovingPartition> {
    let found = moves.binary_search_by(|moving| (moving.topic.as_str(), moving.partition).cmp(&(topic, partition)));
    found.ok().map(|index| &moves[index])
}
