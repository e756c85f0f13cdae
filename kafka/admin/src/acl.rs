// SPDX-License-Identifier: Apache-2.0
//! Lists, creates and deletes access control lists.

use std::fmt;
use std::str::FromStr;

use odradek_client::{Client, Subject};
use odradek_security::acl::{self as rules, InvalidAcl};
pub use odradek_security::acl::{CLUSTER_NAME, WILDCARD};
use odradek_wire::messages::AclCreation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::error::Error;

/// Defines the serialisable form of the enum with the same name in `odradek_security`.
macro_rules! named_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Kafka's name, as in JSON.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }

            /// The value for authorizers and filters.
            pub fn rule(self) -> rules::$name {
                match self {
                    $(Self::$variant => rules::$name::$variant,)*
                }
            }

            fn from_id(id: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.rule().id() == id)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(self.name())
            }
        }

        /// Ignores case, hyphens and underscores.
        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let text = text.replace(['-', '_'], "");
                let found = Self::ALL.iter().copied().find(|value| value.name().eq_ignore_ascii_case(&text));
                found.ok_or_else(|| format!("expected one of {}", [$(stringify!($variant),)*].join(", ")))
            }
        }
    };
}

named_enum! {
    /// What an ACL protects. `User` stands for the delegation tokens of a user.
    ResourceType { Topic, Group, Cluster, TransactionalId, DelegationToken, User, }
}

named_enum! {
    /// Whether an ACL is for one name (`*` for all), or for all names with a prefix.
    PatternType { Literal, Prefixed, }
}

named_enum! {
    /// What a client does with a resource.
    Operation {
        All, Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite,
        CreateTokens, DescribeTokens, TwoPhaseCommit,
    }
}

named_enum! {
    /// Whether an ACL allows or denies. A denial wins.
    Permission { Allow, Deny, }
}

impl ResourceType {
    /// The operations that exist for this type, without [`Operation::All`].
    pub fn operations(self) -> Vec<Operation> {
        let exists = |operation: &Operation| self.rule().operations().contains(&operation.rule());
        Operation::ALL.iter().copied().filter(exists).collect()
    }
}

/// Allows or denies a principal an operation on resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Acl {
    /// `User:` and a name, or `User:*` for all accounts.
    pub principal: String,
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// Their name, their prefix, or `*` for all. The name of the cluster is `kafka-cluster`.
    pub resource_name: String,
    /// Whether the name is a prefix.
    pub pattern_type: PatternType,
    /// The operation.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
    /// The client's IP address or network, or `*` for all.
    pub host: String,
}

impl Acl {
    /// The command that creates this ACL.
    pub fn create_command(&self) -> Command {
        self.command("acl create")
    }

    /// The command that deletes this ACL, after a confirmation.
    pub fn delete_command(&self) -> Command {
        self.command("acl delete")
    }

    fn command(&self, subcommand: &'static str) -> Command {
        let command = Command::new(subcommand).option("--principal", &self.principal);
        let (command, name) = (command.option("--operation", self.operation), &self.resource_name);
        let mut command = match self.resource_type {
            ResourceType::Topic => command.option("--topic", name),
            ResourceType::Group => command.option("--group", name),
            ResourceType::Cluster => command.flag("--cluster"),
            ResourceType::TransactionalId => command.option("--transactional-id", name),
            ResourceType::DelegationToken => command.option("--delegation-token", name),
            ResourceType::User => command.option("--user-principal", name),
        };
        if self.pattern_type == PatternType::Prefixed {
            command = command.flag("--prefixed");
        }
        if self.permission == Permission::Deny {
            command = command.flag("--deny");
        }
        command.options("--host", Some(&self.host).filter(|host| *host != WILDCARD))
    }

    /// Checks a new ACL. Also refuses those that brokers accept although they have no effect.
    ///
    /// # Errors
    /// Fails if the principal, the host or the resource name is invalid, or if the operation does not apply to the
    /// resource type.
    pub fn check(&self) -> Result<(), Error> {
        self.rule().check().map_err(|error| match error {
            InvalidAcl::Principal => Error::invalid("principal", error),
            InvalidAcl::Host => Error::invalid("host", error),
            _ => Error::invalid("resourceName", error),
        })?;
        if self.principal.parse::<odradek_model::Principal>().is_err() {
            return Err(Error::invalid("principal", InvalidAcl::Principal));
        }
        if self.host != WILDCARD && network(&self.host).is_none() {
            return Err(Error::invalid("host", InvalidAcl::Host));
        }
        let (operation, resource, operations) = (self.operation, self.resource_type, self.resource_type.operations());
        if operation != Operation::All && !operations.contains(&operation) {
            let names = operations.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", ");
            let message = format!("resources of type {resource} have no operation {operation}; use All, {names}");
            return Err(Error::invalid("operation", message));
        }
        Ok(())
    }

    /// The ACL for authorizers and filters.
    pub fn rule(&self) -> rules::Acl {
        rules::Acl {
            resource: self.resource_type.rule(),
            pattern: self.pattern_type.rule(),
            name: self.resource_name.clone(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation.rule(),
            permission: self.permission.rule(),
        }
    }

    fn encode(&self) -> AclCreation {
        AclCreation {
            resource_type: self.resource_type.rule().id(),
            resource_name: self.resource_name.as_str().into(),
            resource_pattern_type: self.pattern_type.rule().id(),
            principal: self.principal.as_str().into(),
            host: self.host.as_str().into(),
            operation: self.operation.rule().id(),
            permission_type: self.permission.rule().id(),
        }
    }

    fn decode(acl: &AclCreation) -> Option<Self> {
        Some(Self {
            principal: acl.principal.to_string(),
            resource_type: ResourceType::from_id(acl.resource_type)?,
            resource_name: acl.resource_name.to_string(),
            pattern_type: PatternType::from_id(acl.resource_pattern_type)?,
            operation: Operation::from_id(acl.operation)?,
            permission: Permission::from_id(acl.permission_type)?,
            host: acl.host.to_string(),
        })
    }
}

/// The address in the host of an ACL, and how many of its bits count. `None` for `*`, for host names and
/// for invalid networks.
pub(crate) fn network(host: &str) -> Option<(std::net::IpAddr, u8)> {
    match odradek_security::parse_cidr(host) {
        Some(network) => Some((network.addr(), network.prefix_len())),
        None => Some((host.parse().ok()?, u8::MAX)),
    }
}

/// Fails for an ACL that this version does not understand: a list without it could hide a permission.
fn decode_all(acls: &[AclCreation]) -> Result<Vec<Acl>, Error> {
    let unknown = || odradek_client::Error::Unreadable {
        subject: Subject::Cluster,
        reason: "an ACL has a resource type or an operation that this version of odradek does not know".to_owned(),
    };
    let mut acls: Vec<Acl> = acls.iter().map(Acl::decode).collect::<Option<_>>().ok_or_else(unknown)?;
    acls.sort();
    Ok(acls)
}

/// All ACLs, ordered by principal and resource. Needs Describe on the cluster. See [`Error::is_unsupported`] for
/// clusters without an authorizer.
///
/// # Errors
/// Fails if no broker can be reached, the account lacks the permission, the cluster has no authorizer, or a returned
/// ACL cannot be decoded.
pub async fn list(client: &mut Client) -> Result<Vec<Acl>, Error> {
    decode_all(&client.acls().await?)
}

/// Creates ACLs; existing ones stay as they are. Needs Alter on the cluster.
///
/// # Errors
/// Fails if an ACL does not pass [`Acl::check`], no broker can be reached, or the brokers reject an ACL. Some of the
/// ACLs may have been created.
pub async fn create(client: &mut Client, acls: &[Acl]) -> Result<(), Error> {
    acls.iter().try_for_each(Acl::check)?;
    let encoded: Vec<_> = acls.iter().map(Acl::encode).collect();
    Ok(client.create_acls(&encoded).await?)
}

/// Deletes exactly these ACLs, and returns those that existed. `*` matches only `*`. Needs Alter on the cluster.
///
/// # Errors
/// Fails if no broker can be reached, the account lacks the permission, the cluster has no authorizer, or a returned
/// ACL cannot be decoded.
pub async fn delete(client: &mut Client, acls: &[Acl]) -> Result<Vec<Acl>, Error> {
    let encoded: Vec<_> = acls.iter().map(Acl::encode).collect();
    decode_all(&client.delete_acls(&encoded).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_of_the_brokers_has_a_name() {
        assert_eq!(Operation::ALL.len(), rules::Operation::ALL.len());
        assert_eq!(ResourceType::ALL.len(), rules::ResourceType::ALL.len());
        for text in ["DescribeConfigs", "describe-configs", "DESCRIBE_CONFIGS"] {
            assert_eq!(text.parse(), Ok(Operation::DescribeConfigs));
        }
        assert_eq!("any".parse::<Permission>(), Err("expected one of Allow, Deny".to_owned()));
    }

    #[test]
    fn an_acl_without_effect_is_refused_by_its_field() {
        let good = Acl {
            principal: "User:billing".to_owned(),
            resource_type: ResourceType::Group,
            resource_name: "billing".to_owned(),
            pattern_type: PatternType::Literal,
            operation: Operation::Read,
            permission: Permission::Allow,
            host: "10.1.0.0/16".to_owned(),
        };
        assert!(good.check().is_ok());
        assert_eq!(Acl::decode(&good.encode()).as_ref(), Some(&good));
        for (wrong, expected) in [
            (Acl { principal: "billing".to_owned(), ..good.clone() }, "principal"),
            (Acl { principal: "User:".to_owned(), ..good.clone() }, "principal"),
            (Acl { host: "localhost".to_owned(), ..good.clone() }, "host"),
            (Acl { resource_name: String::new(), ..good.clone() }, "resourceName"),
            (Acl { operation: Operation::Write, ..good.clone() }, "operation"),
        ] {
            assert!(matches!(wrong.check(), Err(Error::Invalid { field, .. }) if field == expected), "{wrong:?}");
        }
    }
}
