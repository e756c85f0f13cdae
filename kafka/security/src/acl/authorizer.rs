// SPDX-License-Identifier: Apache-2.0
//! Decides whether a client may do something.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{
    Acl, AclIndex, CLUSTER_NAME, GROUP_KIND, Operation, PatternType, Permission, ResourceType, WILDCARD, host,
};
use odradek_model::Principal;

/// Rules beside the ACLs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuthorizerSettings {
    /// `super.users`: they may do everything, whatever the ACLs say.
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`: resources without any ACL are free for everybody.
    pub allow_without_acl: bool,
}

/// What a client wants to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Action<'a> {
    pub principal: &'a Principal,
    /// The groups in the client's token, sorted.
    pub groups: &'a [String],
    /// The client's address.
    pub host: IpAddr,
    /// Never [`Operation::All`].
    pub operation: Operation,
    pub resource: ResourceType,
    /// The resource's name; [`CLUSTER_NAME`] for the cluster.
    pub name: &'a str,
}

/// Whether an action is allowed, and why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision<'a> {
    SuperUser,
    /// The first ACL that allows the action. No ACL denies it.
    Allowed(&'a Acl),
    /// The resource has no ACL, and `allow.everyone.if.no.acl.found` is set.
    Unprotected,
    /// The first ACL that denies the action.
    Denied(&'a Acl),
    /// No ACL allows the action.
    NotAllowed,
}

impl Decision<'_> {
    /// Whether the client may perform the action.
    pub fn is_allowed(self) -> bool {
        !matches!(self, Self::Denied(_) | Self::NotAllowed)
    }
}

impl AuthorizerSettings {
    /// Whether [`Self::decide`] allows the action.
    pub fn allows(&self, acls: &AclIndex, action: &Action<'_>) -> bool {
        self.decide(acls, action).is_allowed()
    }

    /// Decides about an action (`StandardAuthorizerData.authorize`). An ACL applies if it names the user or one of its groups,
    /// and any denial wins. The cost depends only on the ACLs whose pattern matches the resource, and on the length of its name.
    pub fn decide<'a>(&self, acls: &'a AclIndex, action: &Action<'a>) -> Decision<'a> {
        debug_assert!(action.resource != ResourceType::Cluster || action.name == CLUSTER_NAME);
        if self.super_users.contains(action.principal) {
            return Decision::SuperUser;
        }
        let (mut has_acl, mut allowing) = (false, None);
        for acl in acls.of_resource(action.resource, action.name) {
            has_acl = true;
            match acl.permission {
                Permission::Deny if covers(acl.operation, action.operation) && applies_to(acl, action) => {
                    return Decision::Denied(acl);
                }
                Permission::Allow if allowing.is_none() && implies(acl.operation, action.operation) => {
                    allowing = Some(acl).filter(|acl| applies_to(acl, action));
                }
                _ => {}
            }
        }
        match allowing {
            Some(acl) => Decision::Allowed(acl),
            None if !has_acl && self.allow_without_acl => Decision::Unprotected,
            None => Decision::NotAllowed,
        }
    }

    /// Whether the action is allowed for at least one resource of its type, whatever its name
    /// (`Authorizer.authorizeByResourceType`). As in Kafka, no operation implies another one here, and the decision
    /// reads all ACLs of the type; only InitProducerId needs it, once per producer.
    pub fn allows_for_some_resource(&self, acls: &AclIndex, action: &Action<'_>) -> bool {
        // Stands for all names without ACLs of their own. Kafka asks for the same name.
        if self.allows(acls, &Action { name: "hardcode", ..*action }) {
            return true;
        }
        let applies = |acl: &Acl| covers(acl.operation, action.operation) && applies_to(acl, action);
        let denies = |acl: &Acl| acl.permission == Permission::Deny && applies(acl);
        if acls.of_literal(action.resource, WILDCARD).any(denies) {
            return false;
        }
        acls.of_type(action.resource).any(|acl| {
            let is_wildcard = acl.pattern == PatternType::Literal && acl.name == WILDCARD;
            let is_denied = || {
                acl.pattern == PatternType::Literal && acls.of_literal(acl.resource, &acl.name).any(denies)
                    || acls.of_prefixes(acl.resource, &acl.name).any(denies)
            };
            acl.permission == Permission::Allow && applies(acl) && (is_wildcard || !is_denied())
        })
    }
}

impl Action<'_> {
    /// The client's groups that an ACL allows the action by their name, in sorted order. Denials are not considered.
    pub fn allowed_groups(&self, acls: &AclIndex) -> Vec<String> {
        let allows = |acl: &&Acl| {
            acl.permission == Permission::Allow && implies(acl.operation, self.operation) && applies_to(acl, self)
        };
        let principals = acls.of_resource(self.resource, self.name).filter(allows).map(|acl| &acl.principal);
        let groups = principals.filter_map(|principal| principal.strip_prefix(GROUP_KIND)?.strip_prefix(':'));
        groups.map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// Whether the ACL is about this principal or one of its groups, and about this host.
fn applies_to(acl: &Acl, action: &Action<'_>) -> bool {
    let Principal { kind, name } = action.principal;
    let is_principal = || match acl.principal.split_once(':') {
        Some((GROUP_KIND, group)) => action.groups.binary_search_by(|own| own.as_str().cmp(group)).is_ok(),
        named => named == Some((kind, name)),
    };
    (acl.principal == "User:*" || is_principal()) && host::covers(&acl.host, action.host)
}

fn covers(rule: Operation, operation: Operation) -> bool {
    rule == operation || rule == Operation::All
}

/// A permission to read, write, delete or alter a resource includes that to describe it; a permission to alter its
/// settings includes that to see them. A denial implies nothing.
fn implies(allowed: Operation, operation: Operation) -> bool {
    covers(allowed, operation)
        || match operation {
            Operation::Describe => {
                matches!(allowed, Operation::Read | Operation::Write | Operation::Delete | Operation::Alter)
            }
            Operation::DescribeConfigs => allowed == Operation::AlterConfigs,
            _ => false,
        }
}
