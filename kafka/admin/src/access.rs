// SPDX-License-Identifier: Apache-2.0
//! Works out the effect of ACLs: which principals may use a resource, and what a principal may do.
//!
//! The decisions come from the same authorizer that the broker uses, so prefixes, wildcards, denials and implied
//! operations are handled as in Kafka.
//!
//! Two broker settings grant access that the list of ACLs does not show: `super.users` may do everything, and with
//! `allow.everyone.if.no.acl.found` every account may use a resource that has no ACLs.

pub mod why;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use odradek_model::Principal;
use odradek_security::acl::{AclIndex, Action, AuthorizerSettings, CLUSTER_NAME, GROUP_KIND};
use schemars::JsonSchema;
use serde::Serialize;

use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD, network};

/// The principal of ACLs for all accounts.
pub const ALL_USERS: &str = "User:*";

/// What a principal may do with resources, from a host. Where several entries fit a request, the one with the most
/// specific principal, name and host applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Access {
    /// `User:*` stands for all accounts without an entry of their own.
    pub principal: String,
    /// An IP address or a network; `*` stands for all hosts without an entry of their own.
    pub host: String,
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// Whether the name is a prefix.
    pub pattern_type: PatternType,
    /// The name of the resources, their prefix, or `*` for all.
    pub resource_name: String,
    /// The operations that are allowed, with implied ones.
    pub allowed: Vec<Operation>,
    /// The operations that an ACL denies. Those in neither list are refused too.
    pub denied: Vec<Operation>,
}

/// A resource, all resources with a prefix, or all resources of a type.
type Resources<'a> = (ResourceType, &'a str, PatternType);

/// The ACLs that apply to a resource: by its name, by a prefix, or by `*`.
pub fn acls_of_resource<'a>(acls: &'a [Acl], resource_type: ResourceType, name: &str) -> Vec<&'a Acl> {
    acls.iter().filter(|acl| covers(acl, (resource_type, name, PatternType::Literal))).collect()
}

/// The access of each principal that an ACL of this resource names, ordered by principal.
pub fn to_resource(acls: &[Acl], resource_type: ResourceType, name: &str) -> Vec<Access> {
    let resource = (resource_type, name, PatternType::Literal);
    let acls = acls_of_resource(acls, resource_type, name);
    let principals: BTreeSet<&str> = acls.iter().map(|acl| acl.principal.as_str()).collect();
    principals.into_iter().flat_map(|principal| decide(&acls, principal, resource)).collect()
}

/// The access of a principal, such as `User:billing`, to each name or prefix in its ACLs and in those for all accounts.
pub fn of_principal(acls: &[Acl], principal: &str) -> Vec<Access> {
    let acls: Vec<&Acl> = acls.iter().filter(|acl| is_for(acl, principal)).collect();
    let named: BTreeSet<Resources<'_>> =
        acls.iter().map(|acl| (acl.resource_type, acl.resource_name.as_str(), acl.pattern_type)).collect();
    named.into_iter().flat_map(|resources| decide(&acls, principal, resources)).collect()
}

fn is_for(acl: &Acl, principal: &str) -> bool {
    acl.principal == principal || acl.principal == ALL_USERS
}

/// Whether an ACL applies to each of these resources.
fn covers(acl: &Acl, (resource_type, name, pattern): Resources<'_>) -> bool {
    let is_all = pattern == PatternType::Literal && name == WILDCARD;
    acl.resource_type == resource_type
        && match acl.pattern_type {
            PatternType::Literal => {
                acl.resource_name == WILDCARD || pattern == PatternType::Literal && acl.resource_name == name
            }
            PatternType::Prefixed => !is_all && name.starts_with(&acl.resource_name),
        }
}

/// One entry for each host in the ACLs of the principal and the resources.
fn decide(acls: &[&Acl], principal: &str, resources: Resources<'_>) -> Vec<Access> {
    let (resource_type, name, pattern_type) = resources;
    let Ok(parsed) = principal.parse::<Principal>() else { return Vec::new() };
    let acls: Vec<&Acl> = acls.iter().copied().filter(|acl| is_for(acl, principal) && covers(acl, resources)).collect();
    let hosts: BTreeSet<&str> = acls.iter().map(|acl| acl.host.as_str()).collect();
    let groups = if parsed.kind == GROUP_KIND { std::slice::from_ref(&parsed.name) } else { &[] };
    let access = |host: &str| {
        // A host name matches no client.
        let (address, bits) = if host == WILDCARD { (IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0) } else { network(host)? };
        let (mut rules, mut denials) = (AclIndex::default(), AclIndex::default());
        // ACLs of a part of the network have their own entry.
        let is_as_wide = |acl: &&&Acl| {
            acl.host == WILDCARD || host != WILDCARD && network(&acl.host).is_some_and(|(_, other)| other <= bits)
        };
        for acl in acls.iter().filter(is_as_wide) {
            // Each of these ACLs applies to all of the resources, so one name can stand for them.
            let mut rule = acl.rule();
            (rule.pattern, rule.name) = (PatternType::Literal.rule(), CLUSTER_NAME.to_owned());
            if acl.permission == Permission::Deny {
                denials.insert(rule.clone());
                // With this, the denials alone decide.
                let (operation, permission) = (Operation::All.rule(), Permission::Allow.rule());
                let (principal, host) = (ALL_USERS.to_owned(), WILDCARD.to_owned());
                denials.insert(odradek_security::acl::Acl { operation, permission, principal, host, ..rule.clone() });
            }
            rules.insert(rule);
        }
        let allows = |acls: &AclIndex, operation: &Operation| {
            let (operation, resource) = (operation.rule(), resource_type.rule());
            let action = Action { principal: &parsed, groups, host: address, operation, resource, name: CLUSTER_NAME };
            AuthorizerSettings::default().allows(acls, &action)
        };
        let operations = || resource_type.operations().into_iter();
        Some(Access {
            principal: principal.to_owned(),
            host: host.to_owned(),
            resource_type,
            pattern_type,
            resource_name: name.to_owned(),
            allowed: operations().filter(|operation| allows(&rules, operation)).collect(),
            denied: operations().filter(|operation| !denials.is_empty() && !allows(&denials, operation)).collect(),
        })
    };
    hosts.into_iter().filter_map(access).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ACLs for topics, each as `permission user operation name host`. A name that ends with `+` is a prefix.
    fn acls(lines: &[&str]) -> Vec<Acl> {
        let parse = |line: &&str| {
            let [permission, user, operation, name, host] = line.split(' ').collect::<Vec<_>>()[..] else { panic!() };
            Acl {
                principal: format!("User:{user}"),
                resource_type: ResourceType::Topic,
                resource_name: name.trim_end_matches('+').to_owned(),
                pattern_type: if name.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal },
                operation: operation.parse().unwrap(),
                permission: permission.parse().unwrap(),
                host: host.to_owned(),
            }
        };
        lines.iter().map(parse).collect()
    }

    fn lines(entries: &[Access]) -> Vec<String> {
        let line = |access: &Access| {
            let Access { principal, resource_name, host, allowed, denied, .. } = access;
            let prefix = if access.pattern_type == PatternType::Prefixed { "+" } else { "" };
            format!("{principal} {resource_name}{prefix} {host} {allowed:?} {denied:?}")
        };
        entries.iter().map(line).collect()
    }

    #[test]
    fn names_prefixes_and_wildcards_apply_and_imply_describe() {
        let acls = acls(&[
            "allow a read orders *",
            "allow b write ord+ *",
            "allow c alter-configs * *",
            "allow d read order *",
            "allow e read orders.eu+ *",
            "allow f read *+ *",
        ]);
        assert_eq!(
            lines(&to_resource(&acls, ResourceType::Topic, "orders")),
            [
                "User:a orders * [Read, Describe] []",
                "User:b orders * [Write, Describe] []",
                "User:c orders * [DescribeConfigs, AlterConfigs] []",
            ]
        );
        assert_eq!(to_resource(&acls, ResourceType::Group, "orders"), []);
    }

    #[test]
    fn a_denial_wins_and_implies_nothing() {
        let acls = acls(&["allow * read orders *", "deny a read * *", "allow b write orders *", "deny * write o+ *"]);
        assert_eq!(
            lines(&to_resource(&acls, ResourceType::Topic, "orders")),
            [
                "User:* orders * [Read, Describe] [Write]",
                "User:a orders * [Describe] [Read, Write]",
                "User:b orders * [Read, Describe] [Write]",
            ]
        );
    }

    #[test]
    fn a_group_has_the_access_of_its_members() {
        let mut acls = acls(&["allow a read orders *", "deny * write orders *"]);
        "Group:payments".clone_into(&mut acls[0].principal);
        assert_eq!(lines(&of_principal(&acls, "Group:payments")), ["Group:payments orders * [Read, Describe] [Write]"]);
    }

    #[test]
    fn each_host_has_its_entry() {
        let acls = acls(&[
            "allow a describe t *",
            "allow a read t 10.0.0.0/8",
            "deny a read t 10.0.0.0",
            "allow a write t 192.168.0.1",
            "allow a delete t localhost",
        ]);
        assert_eq!(
            lines(&to_resource(&acls, ResourceType::Topic, "t")),
            [
                "User:a t * [Describe] []",
                "User:a t 10.0.0.0 [Describe] [Read]",
                "User:a t 10.0.0.0/8 [Read, Describe] []",
                "User:a t 192.168.0.1 [Write, Describe] []",
            ]
        );
    }

    #[test]
    fn a_narrower_rule_changes_only_its_own_entry() {
        let acls = acls(&[
            "allow * describe * *",
            "allow a read shop+ *",
            "deny a read shop *",
            "allow a write shop.eu+ *",
            "allow b all * *",
        ]);
        assert_eq!(
            lines(&of_principal(&acls, "User:a")),
            [
                "User:a * * [Describe] []",
                "User:a shop * [Describe] [Read]",
                "User:a shop+ * [Read, Describe] []",
                "User:a shop.eu+ * [Read, Write, Describe] []",
            ]
        );
    }
}
