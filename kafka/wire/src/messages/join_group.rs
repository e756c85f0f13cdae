// SPDX-License-Identifier: Apache-2.0
//! JoinGroup (key 11): a member joins a group of the classic protocol.

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::text::Text;

/// Joins or rejoins a group.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-9", flexible = "6+")]
pub struct JoinGroupRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Session timeout in milliseconds.
    pub session_timeout_ms: i32,
    /// Rebalance timeout in milliseconds; -1 (v0) is the session timeout.
    #[wire(versions = "1+", default = -1, ignorable)]
    pub rebalance_timeout_ms: i32,
    /// Member id; empty for a new member.
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "5+", nullable = "0+", default = None)]
    pub group_instance_id: Option<Text>,
    /// Kind of group: `consumer`, `connect` or another.
    pub protocol_type: Text,
    /// Supported partition assignors, in order of preference.
    pub protocols: Vec<JoinGroupRequestProtocol>,
    /// Reason, or null (KIP-800).
    #[wire(versions = "8+", nullable = "0+", default = None, ignorable)]
    pub reason: Option<Text>,
}

/// A partition assignor that the member supports.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct JoinGroupRequestProtocol {
    /// Name of the partition assignor.
    pub name: Text,
    /// Subscription of the member, opaque to the broker.
    pub metadata: Bytes,
}

/// The new generation. Only the leader gets the list of members.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-9", flexible = "6+")]
pub struct JoinGroupResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "2+", ignorable)]
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Generation of the group, or -1.
    #[wire(default = -1)]
    pub generation_id: i32,
    /// Kind of group: `consumer`, `connect` or another.
    #[wire(versions = "7+", nullable = "0+", default = None, ignorable)]
    pub protocol_type: Option<Text>,
    /// Selected partition assignor.
    #[wire(nullable = "7+")]
    pub protocol_name: Option<Text>,
    /// Member id of the leader.
    pub leader: Text,
    /// Whether the leader must skip the assignment, because it is a static member that returned to a stable group
    /// (KIP-814).
    #[wire(versions = "9+")]
    pub skip_assignment: bool,
    /// Id of the member.
    pub member_id: Text,
    /// All members, only for the leader.
    pub members: Vec<JoinGroupResponseMember>,
}

/// A member of the group, for the leader.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct JoinGroupResponseMember {
    /// Id of the member.
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub group_instance_id: Option<Text>,
    /// Metadata of the member for the selected protocol.
    pub metadata: Bytes,
}
