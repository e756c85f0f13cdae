// SPDX-License-Identifier: Apache-2.0
//! ListGroups (key 16): the groups of one broker (KIP-518, KIP-848).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the groups that this broker coordinates.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct ListGroupsRequest {
    /// Group states to list; empty lists all.
    #[wire(versions = "4+")]
    pub states_filter: Vec<Text>,
    /// Group types to list; empty lists all.
    #[wire(versions = "5+")]
    pub types_filter: Vec<Text>,
}

/// The groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct ListGroupsResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    pub groups: Vec<ListedGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListedGroup {
    /// Id of the group.
    pub group_id: Text,
    /// Protocol type, or empty.
    pub protocol_type: Text,
    #[wire(versions = "4+", ignorable)]
    pub group_state: Text,
    #[wire(versions = "5+", ignorable)]
    pub group_type: Text,
}
