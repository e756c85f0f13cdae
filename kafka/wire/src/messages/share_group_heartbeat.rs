// SPDX-License-Identifier: Apache-2.0
//! ShareGroupHeartbeat (key 76): a member of a share group (KIP-932) joins, stays or leaves.

use odradek_wire_derive::Wire;

use super::consumer_group_heartbeat::GroupAssignment;
use crate::text::Text;

/// State of the member. Null fields have not changed since the previous request.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1", flexible = "0+")]
pub struct ShareGroupHeartbeatRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Id of the member.
    pub member_id: Text,
    /// Epoch of the member; 0 to join, -1 to leave.
    pub member_epoch: i32,
    /// Rack of the member.
    #[wire(nullable = "0+", default = None)]
    pub rack_id: Option<Text>,
    /// Subscribed topics.
    #[wire(nullable = "0+", default = None)]
    pub subscribed_topic_names: Option<Vec<Text>>,
}

/// Epoch and partitions of the member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1", flexible = "0+")]
pub struct ShareGroupHeartbeatResponse {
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
