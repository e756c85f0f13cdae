// SPDX-License-Identifier: Apache-2.0
//! LeaveGroup (key 13): members leave a classic group (v3: several, KIP-345).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Members that leave: one up to v2, several since v3.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "4+")]
pub struct LeaveGroupRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Id of the member.
    #[wire(versions = "0-2")]
    pub member_id: Text,
    /// Members, since v3.
    #[wire(versions = "3+")]
    pub members: Vec<MemberIdentity>,
}

/// A member that leaves.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MemberIdentity {
    /// Id of the member.
    #[wire(versions = "3+")]
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "3+", nullable = "0+", default = None)]
    pub group_instance_id: Option<Text>,
    /// Reason, or null (KIP-800).
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub reason: Option<Text>,
}

/// Results by member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "4+")]
pub struct LeaveGroupResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Members, since v3.
    #[wire(versions = "3+")]
    pub members: Vec<MemberResponse>,
}

/// Result for one member.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MemberResponse {
    /// Id of the member.
    #[wire(versions = "3+")]
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "3+", nullable = "0+")]
    pub group_instance_id: Option<Text>,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "3+")]
    pub error_code: i16,
}
