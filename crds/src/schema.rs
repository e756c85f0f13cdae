// SPDX-License-Identifier: Apache-2.0
//! Schema fragments that cannot be derived from Rust types.

use schemars::{Schema, SchemaGenerator, json_schema};

/// Maximum number of settings in `config`. Kafka has about 300 broker settings, of which users set a few.
const MAX_SETTINGS: u32 = 256;

/// Maximum number of entries in a map of labels, annotations or node selectors.
const MAX_STRING_MAP: u32 = 64;

/// Maximum number of entries in a list of the pod template.
const MAX_POD_LIST: u32 = 64;

/// Kafka settings. A structural schema cannot express "string, number or boolean", so the operator validates the
/// values and reports errors in a condition.
pub(crate) fn settings(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAX_SETTINGS,
        "additionalProperties": {"x-kubernetes-preserve-unknown-fields": true},
    })
}

/// Resource quantities by resource name, as in a container's `resources`.
pub(crate) fn quantities(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {
            "pattern": r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$",
            "maxLength": 64,
            "x-kubernetes-int-or-string": true,
        },
    })
}

/// A number of bytes, such as 1000 or 50Mi. A larger plain number would make the resource unreadable.
pub(crate) fn bytes(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "pattern": r"^[0-9]{1,12}(\.[0-9]{1,3})?([KMG]i|[kMG])?$",
        "maxLength": 18,
        "maximum": i32::MAX,
        "x-kubernetes-int-or-string": true,
    })
}

/// Labels, annotations, node selectors.
pub(crate) fn string_map(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAX_STRING_MAP,
        "additionalProperties": {"type": "string", "maxLength": 1024},
    })
}

/// An object with the fields that it has in a pod. The schemas of Kubernetes for these would make the definition too
/// large for the annotation of `kubectl apply`, so the operator validates the fields and reports errors in a condition.
pub(crate) fn pod_field(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// A list of [`pod_field`].
pub(crate) fn pod_list(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_POD_LIST,
        "x-kubernetes-list-type": "atomic",
        "items": pod_field(generator),
    })
}

/// A list of [`pod_field`] whose entries have unique names.
pub(crate) fn named_pod_list(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_POD_LIST,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
        "items": {
            "type": "object",
            "required": ["name"],
            "properties": {
                "name": {"type": "string", "minLength": 1, "maxLength": 253, "description": "Name, unique in the list."},
            },
            "x-kubernetes-preserve-unknown-fields": true,
        },
    })
}

/// A time in RFC 3339.
pub(crate) fn time(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "format": "date-time"})
}

/// `status.conditions` according to the Kubernetes API conventions.
pub(crate) fn conditions(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 32,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["type", "status", "reason", "message", "lastTransitionTime"],
            "properties": {
                "type": {
                    "type": "string",
                    "maxLength": 316,
                    "description": "Type of the condition.",
                },
                "status": {
                    "type": "string",
                    "enum": ["True", "False", "Unknown"],
                    "description": "True, False or Unknown.",
                },
                "observedGeneration": {
                    "type": "integer",
                    "format": "int64",
                    "minimum": 0,
                    "description": "Generation of the spec that the condition describes.",
                },
                "reason": {
                    "type": "string",
                    "minLength": 1,
                    "maxLength": 1024,
                    "pattern": "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$",
                    "description": "Machine-readable reason for the last transition.",
                },
                "message": {
                    "type": "string",
                    "maxLength": 32768,
                    "description": "Human-readable details, and how to fix a problem.",
                },
                "lastTransitionTime": {
                    "type": "string",
                    "format": "date-time",
                    "description": "Time of the last change of the status.",
                },
            },
        },
    })
}
