// SPDX-License-Identifier: Apache-2.0
//! SyncGroup (key 14): distributes the leader's partition assignments to the members.

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the member's assignment. The leader sends the assignments of all members.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "4+")]
pub struct SyncGroupRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Generation of the group.
    pub generation_id: i32,
    /// Id of the member.
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "3+", nullable = "0+", default = None)]
    pub group_instance_id: Option<Text>,
    /// Kind of group: `consumer`, `connect` or another.
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub protocol_type: Option<Text>,
    /// Selected partition assignor.
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub protocol_name: Option<Text>,
    /// Assignments of all members, only from the leader.
    pub assignments: Vec<SyncGroupRequestAssignment>,
}

/// Partition assignment of one member.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SyncGroupRequestAssignment {
    /// Id of the member.
    pub member_id: Text,
    /// Partition assignment, opaque to the broker.
    pub assignment: Bytes,
}

/// Partition assignment of the member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "4+")]
pub struct SyncGroupResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Kind of group: `consumer`, `connect` or another.
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub protocol_type: Option<Text>,
    /// Selected partition assignor.
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub protocol_name: Option<Text>,
    /// Partition assignment, opaque to the broker.
    pub assignment: Bytes,
}
