// SPDX-License-Identifier: Apache-2.0
//! The creation or deletion of an access control list.

/// Kind 13. Resource type, pattern type, operation and permission have Kafka's ids.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AclRecord {
    /// The type of the resource.
    #[prost(int32, tag = "1")]
    pub resource: i32,
    /// Whether `name` is one name or a prefix.
    #[prost(int32, tag = "2")]
    pub pattern: i32,
    /// The resource's name or prefix; `*` for all.
    #[prost(string, tag = "3")]
    pub name: String,
    /// `User:name`, or `User:*` for everybody.
    #[prost(string, tag = "4")]
    pub principal: String,
    /// The client's address or network; `*` for all.
    #[prost(string, tag = "5")]
    pub host: String,
    #[prost(int32, tag = "6")]
    pub operation: i32,
    /// Whether the ACL allows or denies.
    #[prost(int32, tag = "7")]
    pub permission: i32,
    /// Whether exactly this ACL is deleted, not created.
    #[prost(bool, tag = "8")]
    pub deleted: bool,
}
