// SPDX-License-Identifier: Apache-2.0
//! Shows a change to an object that a resource manages, such as a `Topic`, as the updated YAML of that resource. The
//! console only displays the YAML, and never writes the resource.
use std::collections::BTreeMap;

use odradek_admin::acl::{Acl, PatternType, Permission, ResourceType, WILDCARD};
use odradek_admin::plain_value;
use odradek_admin::quota::QuotaChange;
use serde_json::{Value, json};

use super::change::Change;
use super::object::Resource;

/// Label and YAML of the resource after the change. Comments say what the spec cannot express.
pub(super) fn equivalent(resource: &Resource, change: &Change) -> (String, String) {
    let owner = &resource.owner;
    let mut spec = if resource.shows_spec && owner.spec.is_object() { owner.spec.clone() } else { json!({}) };
    let before = spec.clone();
    let mut notes: Vec<String> = edit(&mut spec, change, &owner.name).into_iter().collect();
    if !resource.shows_spec {
        notes.push("The present spec is left out, since this account may not see the settings.".to_owned());
    }
    let label = if spec == before { "The resource" } else { "The resource with this change" };
    let mut document = json!({
        "apiVersion": "odradek.dev/v1alpha1",
        "kind": owner.kind,
        "metadata": {"name": owner.name},
        "spec": spec,
    });
    if let Some(namespace) = &owner.namespace {
        document["metadata"]["namespace"] = json!(namespace);
    }
    let mut lines: Vec<String> = notes.iter().flat_map(|note| note.lines()).map(|line| format!("# {line}")).collect();
    // JSON is YAML too.
    lines.push(serde_yaml::to_string(&document).unwrap_or_else(|_| document.to_string()));
    (label.to_owned(), lines.join("\n"))
}

/// Makes the change in the spec, which is an object. Returns what else the visitor has to know.
fn edit(spec: &mut Value, change: &Change, name: &str) -> Option<String> {
    let note = match change {
        Change::AlterTopic(change) => {
            if let Some(partitions) = change.partitions {
                spec["partitions"] = json!(partitions);
            }
            edit_config(spec, &change.set, &change.unset);
            return None;
        }
        Change::AlterGroup(change) => {
            edit_config(spec, &change.set, &change.unset);
            return None;
        }
        Change::CreateQueue(new) => {
            edit_config(spec, &new.settings, &[]);
            let mut topics = spec["queueTopics"].as_array().cloned().unwrap_or_default();
            let topic = new.topic.as_deref().or(topics.is_empty().then_some(new.name.as_str())).map(Value::from);
            topics.extend(topic.filter(|topic| !topics.contains(topic)));
            spec["queueTopics"] = Value::Array(topics);
            "This resource has the name already. Choose another name, or make it a queue like this.\n\
             The topics of that queue need Topic resources."
        }
        Change::DeleteGroup(_) => {
            spec["deletionPolicy"] = json!("Delete");
            "Apply this, then delete the resource: the group is deleted with its offsets and settings."
        }
        Change::AlterQuota(change) => return edit_quotas(spec, change),
        Change::DeleteTopic(_) => {
            spec["deletionPolicy"] = json!("Delete");
            "Apply this, then delete the resource: the topic is deleted with all its records."
        }
        Change::MoveReplicas(_) | Change::CancelMove(_) => {
            "The operator places the replicas of this topic. spec.replicas sets their number."
        }
        Change::SetPassword(_) => return Some(password_note(spec, name)),
        Change::DeleteUser(_) => "Delete the resource: the user loses its password, its ACLs and its quotas.",
        Change::CreateAcl(acl) => match rule(acl) {
            Some(rule) => {
                add_rule(spec, rule, acl.operation.name());
                return None;
            }
            None => "A User resource has no ACLs for this type of resource.",
        },
        Change::DeleteAcl(acl) => {
            if rule(acl).is_some_and(|rule| remove_rule(spec, &rule, acl.operation.name())) {
                return None;
            }
            "spec.authorization.acls lists the ACLs of the user; the operator removes all others."
        }
        Change::CreateTopic(_) | Change::CreateUser(_) => "This resource has the name already; choose another name.",
        Change::ResetOffsets(_)
        | Change::EmptyTopic(_)
        | Change::RestoreTopic(_)
        | Change::PurgeTopic(_)
        | Change::RegisterSchema(_)
        | Change::SetCompatibility(_) => return None,
    };
    Some(note.to_owned())
}

fn edit_config(spec: &mut Value, set: &BTreeMap<String, String>, unset: &[String]) {
    for (setting, value) in set {
        // A resource takes no units.
        let value = plain_value(setting, value).unwrap_or_else(|_| value.clone());
        let typed = value.parse::<i64>().map(Value::from).or_else(|_| value.parse::<bool>().map(Value::from));
        spec["config"][setting] = typed.unwrap_or_else(|_| json!(value));
    }
    if let Some(config) = spec.get_mut("config").and_then(Value::as_object_mut) {
        config.retain(|setting, _| !unset.contains(setting));
    }
}

/// Returns a note if the spec has no field for a limit.
fn edit_quotas(spec: &mut Value, change: &QuotaChange) -> Option<String> {
    let mut note = None;
    for (name, limit) in change.limits().ok()? {
        let field = match name {
            "producer_byte_rate" => "producerByteRate",
            "consumer_byte_rate" => "consumerByteRate",
            "controller_mutation_rate" => "controllerMutationRate",
            _ => {
                note = Some(format!("A User resource has no field for {name}, and the operator removes that limit."));
                continue;
            }
        };
        match limit {
            Some(limit) if limit.fract() == 0.0 => spec["quotas"][field] = json!(limit as i64),
            Some(limit) => spec["quotas"][field] = json!(limit),
            None => _ = spec.get_mut("quotas").and_then(Value::as_object_mut).map(|quotas| quotas.remove(field)),
        }
    }
    note
}

fn password_note(spec: &Value, name: &str) -> String {
    let authentication = &spec["authentication"];
    match (authentication["type"].as_str(), authentication["password"]["secretKeyRef"]["name"].as_str()) {
        (Some("tls" | "oauth"), _) => "This user has no password; see spec.authentication.type.".to_owned(),
        (_, Some(secret)) => format!("Change the password in the Secret {secret}."),
        _ => format!(
            "For a new generated password, set the annotation\nodradek.dev/rotate of {name} to a new value.\n\
             For a password of your own, name its Secret in\nspec.authentication.password.secretKeyRef."
        ),
    }
}

/// The entry of `spec.authorization.acls` for an ACL, without operations and without default values.
fn rule(acl: &Acl) -> Option<Value> {
    let name = &acl.resource_name;
    let mut rule = json!({"resource": match acl.resource_type {
        ResourceType::Topic => json!({"type": "topic", "name": name}),
        ResourceType::Group => json!({"type": "group", "name": name}),
        ResourceType::TransactionalId => json!({"type": "transactionalId", "name": name}),
        ResourceType::Cluster => json!({"type": "cluster"}),
        ResourceType::DelegationToken | ResourceType::User => return None,
    }});
    if acl.pattern_type == PatternType::Prefixed && acl.resource_type != ResourceType::Cluster {
        rule["resource"]["patternType"] = json!("prefix");
    }
    if acl.permission == Permission::Deny {
        rule["type"] = json!("deny");
    }
    if acl.host != WILDCARD {
        rule["host"] = json!(acl.host);
    }
    Some(rule)
}

/// Whether two entries differ at most in their operations.
fn is_same_rule(one: &Value, other: &Value) -> bool {
    let fields = [
        ("/resource/type", ""),
        ("/resource/name", ""),
        ("/resource/patternType", "literal"),
        ("/type", "allow"),
        ("/host", WILDCARD),
    ];
    fields.into_iter().all(|(path, default)| {
        let [one, other] = [one, other].map(|rule| rule.pointer(path).and_then(Value::as_str).unwrap_or(default));
        one == other
    })
}

fn add_rule(spec: &mut Value, mut rule: Value, operation: &str) {
    let mut rules = spec["authorization"]["acls"].as_array().cloned().unwrap_or_default();
    let same = rules.iter_mut().find(|other| is_same_rule(other, &rule));
    match same.and_then(|same| same.get_mut("operations")?.as_array_mut()) {
        Some(operations) if operations.contains(&json!(operation)) => {}
        Some(operations) => operations.push(json!(operation)),
        None => {
            rule["operations"] = json!([operation]);
            rules.push(rule);
        }
    }
    spec["authorization"] = json!({"type": "simple", "acls": rules});
}

/// Returns whether the spec had the operation.
fn remove_rule(spec: &mut Value, rule: &Value, operation: &str) -> bool {
    let Some(rules) = spec.pointer_mut("/authorization/acls").and_then(Value::as_array_mut) else { return false };
    let before = rules.clone();
    for same in rules.iter_mut().filter(|other| is_same_rule(other, rule)) {
        if let Some(operations) = same.get_mut("operations").and_then(Value::as_array_mut) {
            operations.retain(|other| other != operation);
        }
    }
    rules.retain(|rule| rule["operations"] != json!([]));
    *rules != before
}

#[cfg(test)]
mod tests {
    use odradek_admin::acl::Operation;
    use odradek_admin::quota::QuotaEntity;
    use odradek_admin::topic::TopicChange;

    use super::*;

    fn acl(resource_name: &str, operation: Operation) -> Acl {
        Acl {
            principal: "User:shop".to_owned(),
            resource_type: ResourceType::Topic,
            resource_name: resource_name.to_owned(),
            pattern_type: PatternType::Literal,
            operation,
            permission: Permission::Allow,
            host: WILDCARD.to_owned(),
        }
    }

    #[test]
    fn settings_and_partitions_go_into_the_spec() {
        let mut spec = json!({"partitions": 3, "config": {"retention.ms": 1, "segment.ms": 2}});
        let set = [("retention.ms", "5"), ("cleanup.policy", "compact")].map(|(name, it)| (name.into(), it.into()));
        let change = TopicChange {
            partitions: Some(4),
            set: set.into(),
            unset: vec!["segment.ms".into()],
            ..Default::default()
        };
        assert_eq!(edit(&mut spec, &Change::AlterTopic(change), "orders"), None);
        assert_eq!(spec, json!({"partitions": 4, "config": {"retention.ms": 5, "cleanup.policy": "compact"}}));
    }

    #[test]
    fn limits_go_into_the_spec_as_numbers_unless_it_has_no_field_for_them() {
        let mut spec = json!({"quotas": {"consumerByteRate": 1}});
        let set =
            [("producer_byte_rate", "2 KiB/s"), ("controller_mutation_rate", "0.5"), ("request_percentage", "9%")];
        let change = QuotaChange {
            entity: vec![QuotaEntity { kind: "user".into(), name: Some("shop".into()) }],
            set: set.map(|(name, limit)| (name.into(), limit.into())).into(),
            unset: vec!["consumer_byte_rate".into()],
        };
        assert!(edit(&mut spec, &Change::AlterQuota(change), "shop").unwrap().contains("request_percentage"));
        assert_eq!(spec, json!({"quotas": {"producerByteRate": 2048, "controllerMutationRate": 0.5}}));
    }

    #[test]
    fn an_acl_joins_and_leaves_the_rule_of_its_resource() {
        let orders = json!({"type": "topic", "name": "orders", "patternType": "literal"});
        let mut spec =
            json!({"authorization": {"type": "simple", "acls": [{"resource": orders, "operations": ["Read"]}]}});
        let denial =
            Acl { permission: Permission::Deny, pattern_type: PatternType::Prefixed, ..acl("o", Operation::All) };
        for change in [
            Change::CreateAcl(acl("orders", Operation::Write)),
            Change::CreateAcl(denial),
            Change::DeleteAcl(acl("orders", Operation::Read)),
        ] {
            assert_eq!(edit(&mut spec, &change, "shop"), None);
        }
        let prefix = json!({"type": "topic", "name": "o", "patternType": "prefix"});
        let denied = json!({"type": "deny", "resource": prefix, "operations": ["All"]});
        assert_eq!(spec["authorization"]["acls"], json!([{"resource": orders, "operations": ["Write"]}, denied]));
        assert_eq!(edit(&mut spec, &Change::DeleteAcl(acl("orders", Operation::Write)), "shop"), None);
        assert_eq!(spec["authorization"]["acls"], json!([denied]));
        assert!(edit(&mut spec, &Change::DeleteAcl(acl("other", Operation::Read)), "shop").is_some());
    }
}
