// SPDX-License-Identifier: Apache-2.0
//! CreateAcls (key 30): creates access control lists. [`super::describe_acls`] explains the numbers.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// ACLs to create.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-3", flexible = "2+")]
pub struct CreateAclsRequest {
    /// The ACLs.
    pub creations: Vec<AclCreation>,
}

/// One ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AclCreation {
    /// Type of the resource.
    pub resource_type: i8,
    /// Name of the resource.
    pub resource_name: Text,
    /// Pattern of the name.
    #[wire(versions = "1+", default = 3)]
    pub resource_pattern_type: i8,
    pub principal: Text,
    /// The client's host.
    pub host: Text,
    pub operation: i8,
    /// Whether the ACL allows or denies.
    pub permission_type: i8,
}

/// Results in the order of the request.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-3", flexible = "2+")]
pub struct CreateAclsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by ACL.
    pub results: Vec<AclCreationResult>,
}

/// Result for one ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AclCreationResult {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
}
