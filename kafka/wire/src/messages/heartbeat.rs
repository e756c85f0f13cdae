// SPDX-License-Identifier: Apache-2.0
//! Heartbeat (key 12): heartbeat of a member of a classic group.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Heartbeat of a group member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-4", flexible = "4+")]
pub struct HeartbeatRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Generation of the group.
    pub generation_id: i32,
    /// Id of the member.
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "3+", nullable = "0+", default = None)]
    pub group_instance_id: Option<Text>,
}

/// Result of a heartbeat.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-4", flexible = "4+")]
pub struct HeartbeatResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
