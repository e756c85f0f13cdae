// SPDX-License-Identifier: Apache-2.0
//! DeleteAcls (key 31): deletes the access control lists that filters select. [`super::describe_acls`] explains the
//! numbers.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Filters for the ACLs to delete.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-3", flexible = "2+")]
pub struct DeleteAclsRequest {
    pub filters: Vec<DeleteAclsFilter>,
}

/// One filter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteAclsFilter {
    /// Type of the resource.
    pub resource_type_filter: i8,
    /// Name of the resource; null matches any.
    #[wire(nullable = "0+")]
    pub resource_name_filter: Option<Text>,
    /// Pattern of the resource name.
    #[wire(versions = "1+", default = 3)]
    pub pattern_type_filter: i8,
    /// The principal; null matches any.
    #[wire(nullable = "0+")]
    pub principal_filter: Option<Text>,
    /// The client's host; null matches any.
    #[wire(nullable = "0+")]
    pub host_filter: Option<Text>,
    pub operation: i8,
    /// Whether the ACL allows or denies.
    pub permission_type: i8,
}

/// Results in the order of the request.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-3", flexible = "2+")]
pub struct DeleteAclsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by filter.
    pub filter_results: Vec<DeleteAclsFilterResult>,
}

/// Result for one filter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteAclsFilterResult {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// The ACLs that the filter selected.
    pub matching_acls: Vec<DeleteAclsMatchingAcl>,
}

/// One selected ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteAclsMatchingAcl {
    /// Error code, or 0 if the ACL was deleted.
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Type of the resource.
    pub resource_type: i8,
    /// Name of the resource.
    pub resource_name: Text,
    /// Pattern of the name.
    #[wire(versions = "1+", default = 3)]
    pub pattern_type: i8,
    pub principal: Text,
    /// The client's host.
    pub host: Text,
    pub operation: i8,
    /// Whether the ACL allows or denies.
    pub permission_type: i8,
}
