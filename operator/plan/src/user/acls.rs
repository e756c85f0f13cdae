// SPDX-License-Identifier: Apache-2.0
//! Translates the roles and rules of a User or Team into Kafka's access control lists: one for each operation.

use std::collections::BTreeSet;

use odradek_crds::user::{
    AclOperation, AclPatternType, AclResource, AclResourceType, AclRule, AclRuleType, Authorization, Role,
};
use odradek_security::acl::{Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};

use crate::cluster::reference::NameKind;
use crate::kafka::users::principal;

/// The rules of `acls`, followed by one rule for each role and type of resource. A tenant may have prefixes only for topics, so
/// a role covers consumer groups and transactional ids only where `admits` returns true for their name.
pub fn rules(authorization: Option<&Authorization>, admits: impl Fn(NameKind, &str) -> bool) -> Vec<AclRule> {
    use AclOperation::{All, Describe, DescribeConfigs, Read, Write};
    let Some(authorization) = authorization else { return Vec::new() };
    let mut rules = authorization.acls.clone();
    for binding in &authorization.roles {
        let [topics, groups, transactions]: [&[AclOperation]; 3] = match binding.role {
            Role::Viewer => [&[Describe, DescribeConfigs], &[Describe, DescribeConfigs], &[]],
            Role::Reader => [&[Describe, DescribeConfigs, Read], &[Describe, DescribeConfigs], &[]],
            Role::Writer => [&[Describe, DescribeConfigs, Read, Write], &[Describe, DescribeConfigs], &[Write]],
            Role::Owner => [&[All], &[All], &[All]],
        };
        let name = binding.prefix.as_deref().or(binding.name.as_deref()).unwrap_or_default();
        let pattern_type = binding.prefix.is_some().then_some(AclPatternType::Prefix);
        for (type_, operations, is_admitted) in [
            (AclResourceType::Topic, topics, true),
            (AclResourceType::Group, groups, admits(NameKind::Group, name)),
            (AclResourceType::TransactionalId, transactions, admits(NameKind::TransactionalId, name)),
        ] {
            if is_admitted && !operations.is_empty() {
                let resource = AclResource { type_, name: Some(name.to_owned()), pattern_type };
                rules.push(AclRule { type_: None, resource, operations: operations.to_vec(), host: None });
            }
        }
    }
    rules
}

/// What the name in an ACL stands for; `None` for the cluster and for other resources that no tenant may name.
pub(crate) fn name_kind(acl: &Acl) -> Option<NameKind> {
    match acl.resource {
        ResourceType::Topic => Some(NameKind::Topic),
        ResourceType::Group => Some(NameKind::Group),
        ResourceType::TransactionalId => Some(NameKind::TransactionalId),
        _ => None,
    }
}

/// The access control lists of the principal with this name.
///
/// # Errors
/// Returns one message for each rule that yields an invalid ACL, for example with an empty name or a malformed host.
pub fn acls(username: &str, rules: &[AclRule]) -> Result<BTreeSet<Acl>, Vec<String>> {
    let principal = principal(username);
    let mut acls = BTreeSet::new();
    let mut errors = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        for operation in &rule.operations {
            let acl = acl(&principal, rule, *operation);
            if let Err(error) = acl.check() {
                errors.push(format!("spec.authorization.acls[{index}]: {error}"));
                break;
            }
            acls.insert(acl);
        }
    }
    if errors.is_empty() { Ok(acls) } else { Err(errors) }
}

fn acl(principal: &str, rule: &AclRule, operation: AclOperation) -> Acl {
    let resource = match rule.resource.type_ {
        AclResourceType::Topic => ResourceType::Topic,
        AclResourceType::Group => ResourceType::Group,
        AclResourceType::Cluster => ResourceType::Cluster,
        AclResourceType::TransactionalId => ResourceType::TransactionalId,
    };
    let name = match resource {
        ResourceType::Cluster => CLUSTER_NAME.to_owned(),
        _ => rule.resource.name.clone().unwrap_or_default(),
    };
    Acl {
        resource,
        pattern: match rule.resource.pattern_type.unwrap_or_default() {
            AclPatternType::Literal => PatternType::Literal,
            AclPatternType::Prefix => PatternType::Prefixed,
        },
        name,
        principal: principal.to_owned(),
        host: rule.host.clone().unwrap_or_else(|| WILDCARD.to_owned()),
        operation: match operation {
            AclOperation::All => Operation::All,
            AclOperation::Read => Operation::Read,
            AclOperation::Write => Operation::Write,
            AclOperation::Create => Operation::Create,
            AclOperation::Delete => Operation::Delete,
            AclOperation::Alter => Operation::Alter,
            AclOperation::Describe => Operation::Describe,
            AclOperation::ClusterAction => Operation::ClusterAction,
            AclOperation::DescribeConfigs => Operation::DescribeConfigs,
            AclOperation::AlterConfigs => Operation::AlterConfigs,
            AclOperation::IdempotentWrite => Operation::IdempotentWrite,
        },
        permission: match rule.type_.unwrap_or_default() {
            AclRuleType::Allow => Permission::Allow,
            AclRuleType::Deny => Permission::Deny,
        },
    }
}

/// Describes an access control list in one line, for events.
pub fn describe(acl: &Acl) -> String {
    let verb = match acl.permission {
        Permission::Allow => "allow",
        Permission::Deny => "deny",
    };
    let pattern = if acl.pattern == PatternType::Prefixed { "prefix " } else { "" };
    let host = if acl.host == WILDCARD { String::new() } else { format!(" from {}", acl.host) };
    format!("{verb} {:?} on {:?} {pattern}{}{host}", acl.operation, acl.resource, acl.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(yaml: &str) -> Vec<AclRule> {
        serde_yaml::from_str(yaml).unwrap()
    }

    #[test]
    fn each_operation_of_a_rule_is_an_access_control_list() {
        let rules = rules(
            "
- {resource: {type: topic, name: orders-, patternType: prefix}, operations: [Read, Describe]}
- {type: deny, resource: {type: group, name: '*'}, operations: [All], host: 10.1.0.0/16}
- {resource: {type: cluster}, operations: [IdempotentWrite]}
",
        );
        let acls = acls("shop", &rules).unwrap();
        assert!(acls.iter().all(|acl| acl.principal == "User:shop"));
        let described: Vec<String> = acls.iter().map(describe).collect();
        assert_eq!(
            described,
            [
                "allow Read on Topic prefix orders-",
                "allow Describe on Topic prefix orders-",
                "deny All on Group * from 10.1.0.0/16",
                "allow IdempotentWrite on Cluster kafka-cluster",
            ]
        );
    }

    #[test]
    fn an_invalid_rule_is_named_by_its_position() {
        let rules = rules(
            "
- {resource: {type: topic, name: orders}, operations: [Read, Write]}
- {resource: {type: topic, name: orders}, operations: [Read, Write], host: 10.1.0.0/99}
",
        );
        let errors = acls("shop", &rules).unwrap_err();
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].starts_with("spec.authorization.acls[1]: the host must be"), "{errors:?}");
    }
}
