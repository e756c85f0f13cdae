// SPDX-License-Identifier: Apache-2.0
//! Truncates a status to the length limits of its schema.
//!
//! A status quotes specs, annotations and messages from other components, and the API server rejects the whole status
//! if a single value is too long.

use std::sync::LazyLock;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use kube_core::CustomResourceExt as _;
use serde_json::{Value, json};

use crate::{
    Capture, CaptureStatus, Cluster, ClusterStatus, Connect, ConnectStatus, Connector, ConnectorStatus, Mirror,
    MirrorStatus,
};

macro_rules! impl_truncated {
    ($resource:ty, $status:ty) => {
        impl $status {
            /// Cuts each text and list to the maximum length in the schema.
            #[must_use]
            pub fn truncated(self) -> Self {
                static SCHEMA: LazyLock<JSONSchemaProps> =
                    LazyLock::new(|| status_schema(<$resource>::crd()).expect("each kind has a status"));
                let mut value = json!(self);
                truncate(&mut value, &SCHEMA);
                serde_json::from_value(value).unwrap_or(self)
            }
        }
    };
}

impl_truncated!(Capture, CaptureStatus);
impl_truncated!(Cluster, ClusterStatus);
impl_truncated!(Connect, ConnectStatus);
impl_truncated!(Connector, ConnectorStatus);
impl_truncated!(Mirror, MirrorStatus);

fn status_schema(mut definition: CustomResourceDefinition) -> Option<JSONSchemaProps> {
    definition.spec.versions.pop()?.schema?.open_api_v3_schema?.properties?.remove("status")
}

fn truncate(value: &mut Value, schema: &JSONSchemaProps) {
    let limit = |max: Option<i64>| max.and_then(|max| usize::try_from(max).ok()).unwrap_or(usize::MAX);
    match (value, &schema.items) {
        (Value::String(text), _) => *text = text.chars().take(limit(schema.max_length)).collect(),
        (Value::Array(items), Some(JSONSchemaPropsOrArray::Schema(of_item))) => {
            items.truncate(limit(schema.max_items));
            for item in items {
                truncate(item, of_item);
            }
        }
        (Value::Object(fields), _) => {
            for (name, of_field) in schema.properties.iter().flatten() {
                if let Some(field) = fields.get_mut(name) {
                    truncate(field, of_field);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_lists_are_cut_at_any_depth() {
        let status = |length: usize, count: usize| -> ClusterStatus {
            let listener =
                json!({"name": "l", "bootstrapServers": "ä".repeat(length), "certificates": vec!["c"; count]});
            serde_json::from_value(json!({"listeners": [listener]})).unwrap()
        };
        assert_eq!(status(1025, 9).truncated(), status(1024, 8));
    }
}
