// SPDX-License-Identifier: Apache-2.0
//! DeleteGroups (key 42): deletes groups without members (KIP-229; v3: KIP-1331).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Groups to delete.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-3", flexible = "2+")]
pub struct DeleteGroupsRequest {
    /// Ids of the groups.
    pub groups_names: Vec<Text>,
}

/// Results by group.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-3", flexible = "2+")]
pub struct DeleteGroupsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by group.
    pub results: Vec<DeletableGroupResult>,
}

/// Result for one group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeletableGroupResult {
    /// Id of the group.
    pub group_id: Text,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(versions = "3+", nullable = "3+", default = None, ignorable)]
    pub error_message: Option<Text>,
}
