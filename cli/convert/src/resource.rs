// SPDX-License-Identifier: Apache-2.0
//! Builds resources as JSON values.

use odradek_crds::{GROUP, Kind, VERSION};
use serde_json::{Value, json};

/// Where the resources go, as far as the user has chosen it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// Namespace of all resources.
    pub namespace: Option<String>,
    /// Name of the Cluster.
    pub cluster: Option<String>,
}

/// A resource of this kind, without the fields that are null.
pub fn new(kind: Kind, name: &str, namespace: Option<&str>, spec: Value) -> Value {
    let mut resource = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"),
        "kind": kind,
        "metadata": {"name": name, "namespace": namespace},
    });
    resource["spec"] = spec;
    remove_nulls(&mut resource);
    resource
}

/// The value without its fields that are null; null if it is an object or a list and nothing remains. For the places
/// where an empty value means the same as none.
pub fn compact(mut value: Value) -> Value {
    remove_nulls(&mut value);
    match &value {
        Value::Object(fields) if fields.is_empty() => Value::Null,
        Value::Array(items) if items.is_empty() => Value::Null,
        _ => value,
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
