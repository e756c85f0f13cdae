// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupHeartbeat (key 68): a member of a group with the protocol of KIP-848 joins, stays or leaves.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// State of the member. Null fields have not changed since the previous request.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct ConsumerGroupHeartbeatRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Id of the member.
    pub member_id: Text,
    /// Epoch of the member; 0 to join, -1 to leave, -2 if a static member will return.
    pub member_epoch: i32,
    /// Id of a static member, or null.
    #[wire(nullable = "0+", default = None)]
    pub instance_id: Option<Text>,
    /// Rack of the member.
    #[wire(nullable = "0+", default = None)]
    pub rack_id: Option<Text>,
    /// Time in milliseconds in which the member gives up partitions; -1 if it has not changed.
    #[wire(default = -1)]
    pub rebalance_timeout_ms: i32,
    /// Subscribed topics.
    #[wire(nullable = "0+", default = None)]
    pub subscribed_topic_names: Option<Vec<Text>>,
    /// Regular expression for subscribed topics.
    #[wire(versions = "1+", nullable = "1+", default = None)]
    pub subscribed_topic_regex: Option<Text>,
    /// The broker's assignor.
    #[wire(nullable = "0+", default = None)]
    pub server_assignor: Option<Text>,
    /// Partitions of the member.
    #[wire(nullable = "0+", default = None)]
    pub topic_partitions: Option<Vec<GroupPartitions>>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicPartitions")]
pub struct GroupPartitions {
    /// Id of the topic.
    pub topic_id: Uuid,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Epoch and partitions of the member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct ConsumerGroupHeartbeatResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// Id of the member.
    #[wire(nullable = "0+", default = None)]
    pub member_id: Option<Text>,
    /// Epoch of the member.
    pub member_epoch: i32,
    /// Time in milliseconds until the next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// Partitions of the member, or null.
    #[wire(nullable = "0+", default = None)]
    pub assignment: Option<GroupAssignment>,
}

/// Partitions that the member may use.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Assignment")]
pub struct GroupAssignment {
    /// Partitions by topic.
    pub topic_partitions: Vec<GroupPartitions>,
}
