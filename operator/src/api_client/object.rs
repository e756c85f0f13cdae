// SPDX-License-Identifier: Apache-2.0
//! Removes the parts of one object that the operator cannot afford to parse.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use odradek_crds::{GROUP, Kind};
use serde_json::Value;

use super::json::{measure, member};

/// Replaces the spec of a resource that is too large, so that the error of its deserialization contains this text.
pub(crate) const TOO_LARGE: &str = "this resource is too large or too deeply nested for the operator";

/// Half of what the parser accepts. The deepest meaningful value, the affinity in a pod template, has 15 levels.
const MAX_DEPTH: usize = 64;

/// Maximum memory of a parsed resource without its status, which the schema bounds. A User with 128 rules needs a third of it.
const MAX_MEMORY: usize = 1 << 20;

/// The same for a Cluster, which may list 200 brokers for each of its listeners.
const MAX_CLUSTER_MEMORY: usize = 4 << 20;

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
/// deleted.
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
    let max_memory = if kind == Some(Kind::Cluster) { MAX_CLUSTER_MEMORY } else { MAX_MEMORY };
    // A watch and a later read must agree, although only one of them has the managed fields.
    let exempt = || {
        measure(value(&object, "status")).memory + measure(value(value(&object, "metadata"), "managedFields")).memory
    };
    let is_too_large = size.memory > max_memory && size.memory > max_memory + exempt();
    if kind.is_none() || size.depth <= MAX_DEPTH && !is_too_large {
        return (object, size.memory);
    }
    let mut reduced = select(&object, &["apiVersion", "kind", "status"]);
    reduced["metadata"] = select(value(&object, "metadata"), &IDENTITY);
    reduced["spec"] = TOO_LARGE.into();
    let reduced = reduced.to_string().into_bytes();
    let memory = measure(&reduced).memory;
    (reduced, memory)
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
    use odradek_crds::Topic;

    use super::*;

    fn read(managed_fields: &str, setting: &str) -> DeserializeGuard<Topic> {
        let topic = format!(
            r#"{{"apiVersion":"odradek.dev/v1alpha1","kind":"Topic","metadata":{{"managedFields":[{managed_fields}],"name":"t"}},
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
        assert!(read(&format!(r#"{{"manager":{}}}"#, text(20_000)), &text(MAX_MEMORY - 10_000)).0.is_ok());
        assert_eq!(kept(r#"{"time":"9999-12-31T23:59:59Z"}"#), 0);
    }

    #[test]
    fn a_resource_that_is_too_deep_or_too_large_keeps_its_name() {
        for setting in [deep(), format!("[{}0]", r#"{"a":0},"#.repeat(2000))] {
            let invalid = read("", &setting).0.unwrap_err();
            assert_eq!(invalid.metadata.name.as_deref(), Some("t"));
            assert!(invalid.error.contains(TOO_LARGE), "{invalid}");
        }
    }
}
