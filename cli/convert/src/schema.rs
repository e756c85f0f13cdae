// SPDX-License-Identifier: Apache-2.0
//! Checks a document against the schema of its kind, as the API server of Kubernetes does: unknown and missing fields,
//! types, values, ranges and patterns. Does not check the rules that compare fields.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use odradek_crds::{GROUP, Kind, VERSION};
use parking_lot::Mutex;
use regex::Regex;
use serde_json::Value;

static DEFINITIONS: LazyLock<BTreeMap<Kind, Value>> = LazyLock::new(|| {
    let definitions =
        odradek_crds::definitions().into_iter().map(|definition| serde_json::to_value(definition).unwrap_or_default());
    Kind::ALL.into_iter().zip(definitions).collect()
});

/// The kind of a document; `None` if it is not one of Odradek's.
pub fn kind_of(document: &Value) -> Option<Kind> {
    let is_own = document["apiVersion"].as_str()?.split_once('/') == Some((GROUP, VERSION));
    Kind::from_name(document["kind"].as_str()?).filter(|_| is_own)
}

/// The schema of `spec` for a kind.
pub fn of(kind: Kind) -> &'static Value {
    &DEFINITIONS[&kind]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
}

/// The schema of a field below `spec`, such as `listeners.port`; for a list that of the list.
///
/// # Panics
/// If the kind has no such field.
pub(crate) fn of_field(kind: Kind, path: &str) -> &'static Value {
    path.split('.').fold(of(kind), |schema, name| {
        schema.get("items").unwrap_or(schema)["properties"].get(name).expect("the schema has the field")
    })
}

/// Whether a field, named as for [`of_field`], can have the value.
pub(crate) fn accepts(kind: Kind, path: &str, value: &Value) -> bool {
    let mut errors = Vec::new();
    check(value, of_field(kind, path), "", &mut errors);
    errors.is_empty()
}

/// Removes fields without a value, as the API server does, unless they may be null.
pub fn remove_nulls(value: &mut Value, schema: &Value) {
    match value {
        Value::Object(fields) => {
            let schema_of = |name: &str| schema["properties"].get(name).or_else(|| schema.get("additionalProperties"));
            let is_kept = |name: &str, value: &Value| {
                !value.is_null() || schema_of(name).is_none_or(|schema| schema["nullable"] == true)
            };
            fields.retain(|name, value| is_kept(name, value));
            for (name, value) in fields {
                if let Some(schema) = schema_of(name) {
                    remove_nulls(value, schema);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| remove_nulls(item, &schema["items"])),
        _ => {}
    }
}

/// Adds an error with the path of the field for everything that the schema refuses.
pub fn check(value: &Value, schema: &Value, path: &str, errors: &mut Vec<String>) {
    let mut refuse = |problem: String| errors.push(format!("{path}: {problem}"));
    match (schema["type"].as_str(), value) {
        (Some("object"), Value::Object(fields)) => {
            if let Some(problem) = outside(fields.len() as f64, schema, "minProperties", "maxProperties") {
                refuse(format!("{problem} entries are allowed"));
            }
            let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
            for name in required.filter(|name| !fields.contains_key(*name)) {
                errors.push(format!("{path}.{name}: required"));
            }
            for (name, value) in fields {
                let known = schema["properties"].get(name).or_else(|| schema.get("additionalProperties"));
                match known {
                    Some(known) => check(value, known, &format!("{path}.{name}"), errors),
                    None if schema["x-kubernetes-preserve-unknown-fields"] == true => {}
                    None => errors.push(format!("{path}.{name}: unknown field")),
                }
            }
        }
        (Some("array"), Value::Array(items)) => {
            if let Some(problem) = outside(items.len() as f64, schema, "minItems", "maxItems") {
                refuse(format!("{problem} entries are allowed"));
            }
            if has_duplicates(items, schema) {
                refuse("an entry appears twice".to_owned());
            }
            for (index, item) in items.iter().enumerate() {
                check(item, &schema["items"], &format!("{path}[{index}]"), errors);
            }
        }
        (Some("string") | None, Value::String(text)) => {
            let allowed = schema["enum"].as_array();
            if let Some(allowed) = allowed.filter(|allowed| !allowed.contains(value)) {
                let allowed: Vec<&str> = allowed.iter().filter_map(Value::as_str).collect();
                refuse(format!("{text:?} is unknown; use {}", allowed.join(", ")));
            } else if let Some(problem) = outside(text.chars().count() as f64, schema, "minLength", "maxLength") {
                refuse(format!("{problem} characters are allowed"));
            } else if let Some(pattern) = schema["pattern"].as_str().filter(|pattern| !is_match(pattern, text)) {
                refuse(format!("must match {pattern}"));
            }
        }
        (Some("integer" | "number"), Value::Number(number))
            if schema["type"] == "number" || number.is_i64() || number.is_u64() =>
        {
            if let Some(problem) = outside(number.as_f64().unwrap_or_default(), schema, "minimum", "maximum") {
                refuse(format!("{number} is out of range; {problem} is allowed"));
            }
        }
        (None, _) if schema["x-kubernetes-int-or-string"] == true && !value.is_i64() => {
            refuse("expected an integer or a string".to_owned());
        }
        // Without a type, the operator checks the value, as for Kafka's settings.
        (Some("boolean"), Value::Bool(_)) | (None, _) => {}
        (Some(expected), _) => refuse(format!("expected a value of type {expected}, not {value}")),
    }
}

/// Whether a set has an entry twice, or a map a key. The maps of our schemas have one key.
fn has_duplicates(items: &[Value], schema: &Value) -> bool {
    let key = schema["x-kubernetes-list-map-keys"][0].as_str();
    let mut seen = BTreeSet::new();
    (key.is_some() || schema["x-kubernetes-list-type"] == "set")
        && !items.iter().all(|item| seen.insert(key.map_or(item, |key| &item[key]).to_string()))
}

fn is_match(pattern: &str, text: &str) -> bool {
    /// Has at most the patterns of the three schemas.
    static COMPILED: Mutex<BTreeMap<String, Regex>> = Mutex::new(BTreeMap::new());
    let mut compiled = COMPILED.lock();
    let compile = || Regex::new(pattern).expect("the patterns of the schemas are valid");
    compiled.entry(pattern.to_owned()).or_insert_with(compile).is_match(text)
}

/// The allowed range, if the number is outside.
fn outside(number: f64, schema: &Value, minimum: &str, maximum: &str) -> Option<String> {
    match (schema[minimum].as_f64(), schema[maximum].as_f64()) {
        (Some(minimum), Some(maximum)) if number < minimum || number > maximum => {
            Some(format!("{minimum} to {maximum}"))
        }
        (Some(minimum), None) if number < minimum => Some(format!("at least {minimum}")),
        (None, Some(maximum)) if number > maximum => Some(format!("at most {maximum}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors(kind: Kind, spec: &Value) -> Vec<String> {
        let mut errors = Vec::new();
        check(spec, of(kind), "spec", &mut errors);
        errors
    }

    #[test]
    fn each_error_has_the_path_of_its_field() {
        let topic = json!({"clusterRef": {"name": "demo"}, "partitions": 3, "config": {"retention.ms": 1, "x": "y"}});
        assert_eq!(errors(Kind::Topic, &topic), [""; 0]);
        let topic = json!({"partition": 3, "partitions": 0, "replicas": "3", "deletionPolicy": "Keep"});
        let expected = [
            "spec.clusterRef: required",
            "spec.deletionPolicy: \"Keep\" is unknown; use Retain, Delete",
            "spec.partition: unknown field",
            "spec.partitions: 0 is out of range; 1 to 100000 is allowed",
            "spec.replicas: expected a value of type integer, not \"3\"",
        ];
        assert_eq!(errors(Kind::Topic, &topic), expected);
        let user = json!({
            "clusterRef": {"name": "demo"},
            "authentication": {"type": "tls"},
            "authorization": {"type": "simple", "acls": [{"resource": {"type": "topic"}, "operations": []}]},
        });
        assert_eq!(errors(Kind::User, &user), ["spec.authorization.acls[0].operations: 1 to 12 entries are allowed"]);
    }

    #[test]
    fn patterns_duplicates_and_quantities_are_checked() {
        let listener = json!({"name": "1st", "port": 9092, "type": "internal"});
        let cluster = json!({
            "replicas": 1,
            "listeners": [listener, listener],
            "resources": {"limits": {"cpu": 0.5, "memory": "1Gi", "pods": 2}},
            "storage": {"type": "ephemeral"},
        });
        let expected = [
            "spec.listeners: an entry appears twice",
            "spec.listeners[0].name: must match ^[a-z][a-z0-9]{0,10}$",
            "spec.listeners[1].name: must match ^[a-z][a-z0-9]{0,10}$",
            "spec.resources.limits.cpu: expected an integer or a string",
        ];
        assert_eq!(errors(Kind::Cluster, &cluster), expected);
    }

    #[test]
    fn the_fields_of_a_pod_are_accepted() {
        let cluster = |pod: Value| {
            let listeners = json!([{"name": "plain", "port": 9092, "type": "internal"}]);
            json!({"replicas": 1, "listeners": listeners, "storage": {"type": "ephemeral"}, "template": {"pod": pod}})
        };
        let pod = json!({"affinity": {"nodeAffinity": {}}, "sidecars": [{"name": "logs", "image": "logs:1"}]});
        assert_eq!(errors(Kind::Cluster, &cluster(pod)), [""; 0]);
        let pod = json!({"env": [{"value": "1"}]});
        assert_eq!(errors(Kind::Cluster, &cluster(pod)), ["spec.template.pod.env[0].name: required"]);
    }

    #[test]
    fn resources_of_other_groups_are_unknown() {
        assert_eq!(kind_of(&json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster"})), None);
        assert_eq!(kind_of(&json!({"apiVersion": "odradek.dev/v1alpha1", "kind": "Gateway"})), None);
    }
}
