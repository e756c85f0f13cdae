// SPDX-License-Identifier: Apache-2.0
//! DescribeGroups (key 15): state and members of classic groups.

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-6", flexible = "5+")]
pub struct DescribeGroupsRequest {
    /// Ids of the groups.
    pub groups: Vec<Text>,
    /// Whether to include the client's authorized operations on each group.
    #[wire(versions = "3+")]
    pub include_authorized_operations: bool,
}

/// The groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-6", flexible = "5+")]
pub struct DescribeGroupsResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedGroup {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null (KIP-1043).
    #[wire(versions = "6+", nullable = "6+", default = None)]
    pub error_message: Option<Text>,
    /// Id of the group.
    pub group_id: Text,
    /// Group state, or empty.
    pub group_state: Text,
    /// Protocol type, or empty.
    pub protocol_type: Text,
    /// Selected protocol, or empty; only while the group is stable.
    pub protocol_data: Text,
    /// Members of the group.
    pub members: Vec<DescribedGroupMember>,
    /// Authorized operations on the group as bits; `i32::MIN` if not requested.
    #[wire(versions = "3+", default = i32::MIN)]
    pub authorized_operations: i32,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedGroupMember {
    /// Id of the member.
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "4+", nullable = "4+", default = None, ignorable)]
    pub group_instance_id: Option<Text>,
    pub client_id: Text,
    /// Host of the client.
    pub client_host: Text,
    /// Metadata for the selected protocol, only while the group is stable.
    pub member_metadata: Bytes,
    /// Partition assignment, only while the group is stable.
    pub member_assignment: Bytes,
}
