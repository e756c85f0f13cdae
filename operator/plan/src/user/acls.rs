// SPDX-License-Identifier: Apache-2.0
//! Translates the rules of a User into Kafka's access control lists: one for each operation.

use std::collections::BTreeSet;

use odradek_crds::user::{AclOperation, AclPatternType, AclResourceType, AclRule, AclRuleType};
use odradek_model::Principal;
use odradek_security::acl::{Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};

/// The access control lists of a user.
///
/// # Errors
/// Returns one message for each rule that yields an invalid ACL, for example with an empty name or a malformed host.
pub fn acls(username: &str, rules: &[AclRule]) -> Result<BTreeSet<Acl>, Vec<String>> {
    let principal = Principal::user(username).to_string();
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
