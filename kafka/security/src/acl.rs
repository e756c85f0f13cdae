// SPDX-License-Identifier: Apache-2.0
//! Access control lists (`AclBinding`), and the authorization decisions based on them, which follow the rules of
//! Kafka's `StandardAuthorizer`.

mod authorizer;
mod cache;
mod filter;
mod host;
mod index;

use std::fmt;

pub use authorizer::{Action, AuthorizerSettings, Decision};
pub use cache::DecisionCache;
pub use filter::{AclFilter, PatternFilter};
pub use index::AclIndex;
use thiserror::Error;

/// Defines an enum with Kafka's ids.
macro_rules! with_ids {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $id:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $id,)*
        }

        impl $name {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Kafka's id.
            pub fn id(self) -> i8 {
                self as i8
            }

            /// The value with Kafka's id. `None` for ids that stand for no single value (0 is unknown, 1 any).
            pub fn from_id(id: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.id() == id)
            }
        }
    };
}

with_ids! {
    /// What an ACL protects (`ResourceType`).
    ResourceType {
        Topic = 2,
        Group = 3,
        /// The cluster; its name is always [`CLUSTER_NAME`].
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        /// Delegation tokens of a user.
        User = 7,
    }
}

impl ResourceType {
    /// The operations that ACLs can allow for this type (`AclEntry.supportedOperations`).
    pub fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
            DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        match self {
            Self::Topic => &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe],
            Self::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

with_ids! {
    /// How an ACL names resources (`PatternType`).
    PatternType {
        /// One name, or [`WILDCARD`] for all.
        Literal = 3,
        /// All names that begin so.
        Prefixed = 4,
    }
}

with_ids! {
    /// What a client does with a resource (`AclOperation`).
    Operation {
        /// Only in ACLs: every operation.
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

with_ids! {
    /// Whether an ACL allows or denies (`AclPermissionType`).
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

/// The name of the cluster as a resource (`Resource.CLUSTER_NAME`).
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The kind of the principals that stand for the groups in tokens. Kafka stores ACLs for them, but never applies these.
pub const GROUP_KIND: &str = "Group";

/// Matches every resource, host, or (as `User:*`) principal.
pub const WILDCARD: &str = "*";

/// Allows or denies a principal an operation on resources, from one host or from all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Acl {
    pub resource: ResourceType,
    pub pattern: PatternType,
    /// The resource's name or prefix, or [`WILDCARD`].
    pub name: String,
    /// `User:name`, `User:*` for everybody, or `Group:name` for the users whose tokens list that group. Compared as text.
    pub principal: String,
    /// The client's IP address, its network such as `10.1.0.0/16`, or [`WILDCARD`]. A host name matches no client.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// One line for people, such as `Allow Read on Prefixed Topic "pay." for Group:payments from *`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, pattern, name, principal, host, operation, permission } = self;
        write!(f, "{permission:?} {operation:?} on {pattern:?} {resource:?} {name:?} for {principal} from {host}")
    }
}

/// Maximum length of a name, principal or host, as in old versions of Kafka's requests.
const MAX_TEXT_BYTES: usize = i16::MAX as usize;

/// Why an ACL cannot be created (`INVALID_REQUEST`, 42).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum InvalidAcl {
    #[error("the resource name is empty")]
    EmptyName,
    #[error("the only valid name of a cluster resource is {CLUSTER_NAME}")]
    ClusterName,
    #[error("the principal must be a kind and a name, such as User:alice")]
    Principal,
    #[error("the host must be an IP address, a network such as 10.1.0.0/16, or {WILDCARD}")]
    Host,
    #[error("the resource name, the principal or the host is longer than {MAX_TEXT_BYTES} bytes")]
    TooLong,
}

impl Acl {
    /// Checks a new ACL (`AclControlManager.validateNewAcl`, `AclApis.handleCreateAcls`).
    ///
    /// # Errors
    /// Fails if the resource name is empty or is the wrong name for the cluster, the principal has no type, the host is
    /// invalid, or one of these texts is too long.
    pub fn check(&self) -> Result<(), InvalidAcl> {
        let is_too_long = |text: &String| text.len() > MAX_TEXT_BYTES;
        match self {
            acl if acl.name.is_empty() => Err(InvalidAcl::EmptyName),
            acl if acl.resource == ResourceType::Cluster && acl.name != CLUSTER_NAME => Err(InvalidAcl::ClusterName),
            acl if !acl.principal.contains(':') => Err(InvalidAcl::Principal),
            acl if !host::is_valid(&acl.host) => Err(InvalidAcl::Host),
            acl if [&acl.name, &acl.principal, &acl.host].into_iter().any(is_too_long) => Err(InvalidAcl::TooLong),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
