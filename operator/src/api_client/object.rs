// SPDX-License-Identifier: Apache-2.0
//! Removes the parts of one object that the operator cannot afford to parse.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use odradek_crds::{GROUP, Kind};
use odradek_plan::managed::settings::SHORTENED;
use serde_json::{Value, json};

use super::json::{measure, member};
use crate::triggers::hash;

/// Replaces the spec of a resource that is too large, so that the error of its deserialization contains this text.
pub(crate) const TOO_LARGE: &str = "this resource is too large or too deeply nested for the operator";

/// Half of what the parser accepts. The deepest meaningful value, the affinity in a pod template, has 15 levels.
const MAX_DEPTH: usize = 64;

/// Maximum memory of a parsed resource without its status, which the schema bounds. A User with 128 rules needs a third of it.
pub(crate) const MAX_MEMORY: usize = 1 << 20;

/// The same for a Cluster, which may list 200 brokers for each of its listeners.
const MAX_CLUSTER_MEMORY: usize = 4 << 20;

/// The same for a Topic or Group in a watch or a page, whose readers do not need its settings. Without this lower limit, large
/// Topics would need a page each, and delay all other Topics after a start.
const MAX_LISTED_MEMORY: usize = 64 << 10;

/// Maximum memory of the finalizers that a shortened resource keeps, which is enough for 20 of the longest.
const MAX_FINALIZERS_MEMORY: usize = 8 << 10;

/// Maximum memory of the managed fields of Odradek's resources. The operator needs them only for the Users that it writes itself,
/// where they take a third of this.
const MAX_RESOURCE_FIELDS_MEMORY: usize = 48 << 10;

/// The metadata that the API server bounds to a few hundred bytes.
const IDENTITY: [&str; 7] =
    ["name", "namespace", "uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp"];

/// Whether the caller may look at `metadata.managedFields`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ManagedFields {
    Wanted,
    Unused,
}

/// Returns an object that is safe to parse, and the memory that it will need.
///
/// The author of an object chooses its managed fields freely, so they are dropped unless they are small and valid. One of
/// Odradek's resources that is still too large keeps only its identity and its status. It then counts as unreadable, never as
/// deleted. A Topic or Group also keeps what its conflicts and its deletion depend on, and counts as invalid.
pub(super) fn limit(mut object: Vec<u8>, fields: ManagedFields) -> (Vec<u8>, usize) {
    let kind = own_kind(&object);
    if let Some(metadata) = member(&object, "metadata")
        && let Some(found) = member(&object[metadata.clone()], "managedFields")
    {
        let (start, end) = (metadata.start + found.start, metadata.start + found.end);
        let max_memory = if kind.is_some() { MAX_RESOURCE_FIELDS_MEMORY } else { MAX_MEMORY };
        if fields == ManagedFields::Unused || !are_readable(&object[start..end], max_memory) {
            object = [&object[..start], b"null", &object[end..]].concat();
        }
    }
    let size = measure(&object);
    let is_managed = matches!(kind, Some(Kind::Topic | Kind::Group));
    let max_memory = match kind {
        Some(Kind::Cluster) => MAX_CLUSTER_MEMORY,
        _ if is_managed && fields == ManagedFields::Unused => MAX_LISTED_MEMORY,
        _ => MAX_MEMORY,
    };
    // A watch and a later read must agree on what is unreadable, although only one of them has the managed fields.
    let exempt = || {
        measure(value(&object, "status")).memory + measure(value(value(&object, "metadata"), "managedFields")).memory
    };
    let is_too_large = size.memory > max_memory && size.memory > max_memory + exempt();
    if kind.is_none() || size.depth <= MAX_DEPTH && !is_too_large {
        return (object, size.memory);
    }
    let reduced = match kind {
        _ if is_managed => shorten(object),
        Some(Kind::Connector) => connector_identity(&object),
        _ => identity(&object),
    };
    let reduced = reduced.to_string().into_bytes();
    let memory = measure(&reduced).memory;
    (reduced, memory)
}

/// Keeps the kind, the status and the bounded metadata.
fn identity(object: &[u8]) -> Value {
    let mut reduced = select(object, &["apiVersion", "kind", "status"]);
    reduced["metadata"] = select(value(object, "metadata"), &IDENTITY);
    reduced["spec"] = TOO_LARGE.into();
    reduced
}

/// Also keeps the names that say which connector must not be deleted. The schema bounds them.
fn connector_identity(object: &[u8]) -> Value {
    let mut reduced = identity(object);
    reduced["spec"] = select(value(object, "spec"), &["connectRef", "connectorName"]);
    reduced["spec"]["config"] = TOO_LARGE.into();
    reduced
}

/// Also keeps the finalizers and the spec of a Topic or Group, in which the schema bounds all fields other than `config`.
fn shorten(mut object: Vec<u8>) -> Value {
    if let Some(spec) = member(&object, "spec")
        && let Some(config) = member(&object[spec.clone()], "config")
    {
        object = [&object[..spec.start + config.start], b"null", &object[spec.start + config.end..]].concat();
    }
    let (mut reduced, metadata) = (identity(&object), value(&object, "metadata"));
    let parse_up_to = |text: &[u8], memory: usize| {
        if measure(text).memory <= memory { serde_json::from_slice::<Value>(text).ok() } else { None }
    };
    if let Some(spec @ Value::Object(_)) = parse_up_to(value(&object, "spec"), MAX_LISTED_MEMORY) {
        reduced["spec"] = spec;
        reduced["spec"]["config"] = json!({SHORTENED: true});
    }
    // With the hash, a change of an annotation still triggers a reconciliation.
    reduced["metadata"]["annotations"] = json!({SHORTENED: hash(&value(metadata, "annotations")).to_string()});
    // All or none, since a write replaces the whole list.
    reduced["metadata"]["finalizers"] =
        parse_up_to(value(metadata, "finalizers"), MAX_FINALIZERS_MEMORY).unwrap_or_default();
    reduced
}

fn are_readable(managed_fields: &[u8], max_memory: usize) -> bool {
    let size = measure(managed_fields);
    size.depth <= MAX_DEPTH / 2
        && size.memory <= max_memory
        && serde_json::from_slice::<Vec<ManagedFieldsEntry>>(managed_fields).is_ok()
}

/// The kind of one of Odradek's resources.
fn own_kind(object: &[u8]) -> Option<Kind> {
    let text = |key| serde_json::from_slice::<&str>(value(object, key)).ok();
    text("apiVersion")?.strip_prefix(GROUP).and_then(|_| Kind::from_name(text("kind")?))
}

/// The text of a member's value; empty if the member is missing.
fn value<'a>(object: &'a [u8], key: &str) -> &'a [u8] {
    &object[member(object, key).unwrap_or_default()]
}

/// Parses only these members of an object.
fn select(object: &[u8], keys: &[&str]) -> Value {
    keys.iter().filter_map(|key| Some((*key, serde_json::from_slice::<Value>(value(object, key)).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt as _;
    use kube::core::DeserializeGuard;
    use odradek_crds::{Topic, User};
    use odradek_plan::cluster::reference::ClusterState;
    use odradek_plan::topic::validate::validate;

    use super::*;

    fn read(managed_fields: &str, setting: &str) -> DeserializeGuard<Topic> {
        let topic = format!(
            r#"{{"apiVersion":"odradek.dev/v1alpha1","kind":"Topic","metadata":{{"finalizers":["f"],"managedFields":[{managed_fields}],"name":"t"}},
"spec":{{"clusterRef":{{"name":"c"}},"config":{{"x":{setting}}}}}}}"#
        );
        serde_json::from_slice(&limit(topic.into_bytes(), ManagedFields::Wanted).0).unwrap()
    }

    fn deep() -> String {
        "[".repeat(200) + &"]".repeat(200)
    }

    #[test]
    fn managed_fields_never_make_a_resource_unreadable() {
        let kept = |entry: &str| read(entry, "1").0.unwrap().managed_fields().len();
        assert_eq!(kept(r#"{"manager":"m"}"#), 1);
        assert_eq!(kept(&format!(r#"{{"fieldsV1":{}}}"#, deep())), 0);
        assert_eq!(kept(&format!(r#"{{"fieldsV1":{}{}}}"#, "[".repeat(MAX_DEPTH - 2), "]".repeat(MAX_DEPTH - 2))), 0);
        let text = |bytes| format!("\"{}\"", "a".repeat(bytes));
        let large = read(&format!(r#"{{"manager":{}}}"#, text(20_000)), &text(MAX_MEMORY - 10_000));
        assert!(large.0.unwrap().spec.config.contains_key("x"));
        assert_eq!(kept(r#"{"time":"9999-12-31T23:59:59Z"}"#), 0);
    }

    #[test]
    fn a_resource_that_is_too_deep_or_too_large_keeps_its_name() {
        for setting in [deep(), format!("[{}0]", r#"{"a":0},"#.repeat(2000))] {
            let topic = read("", &setting).0.unwrap();
            assert_eq!((topic.topic_name(), topic.spec.cluster_ref.name.as_str()), ("t", "c"));
            assert_eq!(topic.finalizers(), ["f"]);
            assert_eq!(validate(&topic, &[], &ClusterState::NotFound).unwrap_err()[0].reason, "TooLarge");

            let user = format!(
                r#"{{"apiVersion":"odradek.dev/v1alpha1","kind":"User","metadata":{{"name":"u"}},"spec":{setting}}}"#
            );
            let user = limit(user.into_bytes(), ManagedFields::Wanted).0;
            let invalid = serde_json::from_slice::<DeserializeGuard<User>>(&user).unwrap().0.unwrap_err();
            assert_eq!(invalid.metadata.name.as_deref(), Some("u"));
            assert!(invalid.error.contains(TOO_LARGE), "{invalid}");
        }
    }
}
