// SPDX-License-Identifier: Apache-2.0
//! DescribeAcls (key 29): lists access control lists. Types, patterns, operations and permissions are numbered as in
//! Kafka's enums in `org.apache.kafka.common.acl` and `.resource`.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// In a filter: any type, pattern, operation or permission (`ANY` of Kafka's enums).
pub const ACL_FILTER_ANY: i8 = 1;
/// In a filter: all patterns that match the resource name (`PatternType.MATCH`).
pub const ACL_FILTER_MATCH: i8 = 2;

/// A filter for ACLs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-3", flexible = "2+")]
pub struct DescribeAclsRequest {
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

/// ACLs by resource.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-3", flexible = "2+")]
pub struct DescribeAclsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Resources with ACLs.
    pub resources: Vec<DescribeAclsResource>,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeAclsResource {
    /// Type of the resource.
    pub resource_type: i8,
    /// Name of the resource.
    pub resource_name: Text,
    /// Pattern of the name.
    #[wire(versions = "1+", default = 3)]
    pub pattern_type: i8,
    pub acls: Vec<AclDescription>,
}

/// One ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AclDescription {
    pub principal: Text,
    /// The client's host.
    pub host: Text,
    pub operation: i8,
    /// Whether the ACL allows or denies.
    pub permission_type: i8,
}
