// SPDX-License-Identifier: Apache-2.0
//! StreamsGroupDescribe (key 89): state, topology and members of streams groups (KIP-1071).

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use super::streams_group_heartbeat::{KeyValue, StreamsEndpoint, StreamsTopicInfo, TaskIds, TaskOffset};
use crate::text::Text;

/// Requests groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupDescribeRequest {
    pub group_ids: Vec<Text>,
    pub include_authorized_operations: bool,
    #[wire(versions = "1+")]
    pub include_topology_description: bool,
}

/// The groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupDescribeResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedStreamsGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "DescribedGroup")]
pub struct DescribedStreamsGroup {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null. Without an error, Odradek says here what prevents a new target assignment.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub group_id: Text,
    /// Empty after an error.
    pub group_state: Text,
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    #[wire(nullable = "0+", default = None)]
    pub topology: Option<DescribedTopology>,
    pub members: Vec<DescribedStreamsMember>,
    /// Authorized operations on the group as bits; `i32::MIN` if not requested.
    #[wire(default = i32::MIN)]
    pub authorized_operations: i32,
    #[wire(versions = "1+", nullable = "1+", default = None)]
    pub topology_description: Option<TopologyDescription>,
    /// [`TopologyDescriptionStatus`].
    #[wire(versions = "1+")]
    pub topology_description_status: i8,
    #[wire(versions = "1+", nullable = "1+", default = None, ignorable)]
    pub assignor_name: Option<Text>,
}

/// The topology of a group, with the numbers of partitions that the broker has derived.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Topology")]
pub struct DescribedTopology {
    pub epoch: i32,
    #[wire(nullable = "0+", default = None)]
    pub subtopologies: Option<Vec<DescribedSubtopology>>,
}

/// The topics of one subtopology.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Subtopology")]
pub struct DescribedSubtopology {
    pub subtopology_id: Text,
    pub source_topics: Vec<Text>,
    pub repartition_sink_topics: Vec<Text>,
    pub state_changelog_topics: Vec<StreamsTopicInfo>,
    pub repartition_source_topics: Vec<StreamsTopicInfo>,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Member")]
pub struct DescribedStreamsMember {
    pub member_id: Text,
    pub member_epoch: i32,
    /// Id of a static member, or null.
    #[wire(nullable = "0+", default = None)]
    pub instance_id: Option<Text>,
    #[wire(nullable = "0+", default = None)]
    pub rack_id: Option<Text>,
    pub client_id: Text,
    pub client_host: Text,
    pub topology_epoch: i32,
    pub process_id: Text,
    #[wire(nullable = "0+", default = None)]
    pub user_endpoint: Option<StreamsEndpoint>,
    pub client_tags: Vec<KeyValue>,
    pub task_offsets: Vec<TaskOffset>,
    pub task_end_offsets: Vec<TaskOffset>,
    pub assignment: DescribedTasks,
    pub target_assignment: DescribedTasks,
    pub is_classic: bool,
}

/// Tasks by role.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Assignment")]
pub struct DescribedTasks {
    pub active_tasks: Vec<TaskIds>,
    pub standby_tasks: Vec<TaskIds>,
    pub warmup_tasks: Vec<TaskIds>,
}

/// The processors of a topology (KIP-1331). Odradek does not store them.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopologyDescription {
    pub subtopologies: Vec<TopologyDescriptionSubtopology>,
    pub global_stores: Vec<TopologyDescriptionGlobalStore>,
}

#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopologyDescriptionSubtopology {
    pub subtopology_id: Text,
    pub nodes: Vec<TopologyDescriptionNode>,
}

#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopologyDescriptionNode {
    pub name: Text,
    /// 1 source, 2 processor, 3 sink.
    pub node_type: i8,
    pub source_topics: Vec<Text>,
    #[wire(nullable = "0+", default = None)]
    pub sink_topic: Option<Text>,
    pub stores: Vec<Text>,
    pub successors: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopologyDescriptionGlobalStore {
    pub source: TopologyDescriptionNode,
    pub processor: TopologyDescriptionNode,
}

protocol_enum! {
    TopologyDescriptionStatus {
        NotRequested = 0,
        NotStored = 1,
        Error = 2,
        Available = 3,
    }
}
