// SPDX-License-Identifier: Apache-2.0
//! The requests and responses of writes, for the OpenAPI document.

use serde_json::{Value, json};

use super::v3_parser::{MAX_ENTRIES, MAX_ID_CHARACTERS};
use crate::formats::described_type;

fn integer(description: &str) -> Value {
    json!({"type": ["integer", "string", "null"], "pattern": "^[-+]?[0-9]+$", "description": description})
}

fn text(description: &str) -> Value {
    json!({"type": ["string", "null"], "description": description})
}

fn object(required: &[&str], properties: &Value) -> Value {
    json!({"type": "object", "required": required, "properties": properties})
}

/// An object of a request, which may have no other members.
fn closed(mut object: Value) -> Value {
    object["additionalProperties"] = false.into();
    object
}

fn headers() -> Value {
    let header = json!({"name": text("The name."), "key": text("Instead of `name`."), "value": text("In base64.")});
    json!({"type": ["array", "null"], "items": closed(object(&[], &header))})
}

described_type!(pub(super) ProduceRequest, {
    "type": "object",
    "required": ["records"],
    "additionalProperties": false,
    "properties": {
        "records": {"type": "array", "minItems": 1, "items": closed(object(&[], &json!({
            "key": {"description": "In the format of the request."},
            "value": {"description": "In the format of the request. Null is a tombstone."},
            "partition": integer("By default the key determines the partition."),
            "timestamp": integer("Milliseconds since the Unix epoch."),
            "headers": headers()
        })))},
        "key_schema": {"description": "The text of a schema, which is registered unless TOPIC-key contains it."},
        "key_schema_id": integer("Instead of `key_schema`."),
        "value_schema": {"description": "The text of a schema, which is registered unless TOPIC-value contains it."},
        "value_schema_id": integer("Instead of `value_schema`.")
    }
});

fn offsets() -> Value {
    let entry = json!({"partition": {"type": "integer"}, "offset": {"type": "integer"}});
    json!({"type": "array", "description": "For each record, in order.", "items": object(&["partition", "offset"], &entry)})
}

described_type!(pub(super) ProduceResponse, {
    "type": "object",
    "required": ["offsets"],
    "properties": {
        "offsets": offsets(),
        "key_schema_id": {"type": ["integer", "null"]},
        "value_schema_id": {"type": ["integer", "null"]}
    }
});

described_type!(pub(super) WrittenRecords, {
    "type": "object",
    "required": ["topic", "offsets"],
    "properties": {
        "topic": {"type": "string"},
        "partition": {"type": "integer", "description": "Present if there is exactly one record."},
        "offset": {"type": "integer", "description": "Present if there is exactly one record."},
        "offsets": offsets()
    }
});

fn record_members() -> Value {
    let part = json!({"type": ["object", "null"], "additionalProperties": false, "properties": {
        "type": text("BINARY, JSON, STRING, AVRO, JSONSCHEMA or PROTOBUF. By default the schema's type."),
        "data": {"description": "Null is a tombstone."},
        "subject": text("By default TOPIC-key or TOPIC-value."),
        "subject_name_strategy": {"enum": ["TOPIC_NAME", "RECORD_NAME", "TOPIC_RECORD_NAME", null]},
        "schema": {"description": "The text of a schema, which is registered unless the subject contains it."},
        "schema_id": integer("Instead of `schema`."),
        "schema_version": integer("Instead of `schema`. By default the latest.")
    }});
    json!({
        "partition_id": integer("By default the key determines the partition."),
        "headers": headers(),
        "key": part,
        "value": part,
        "timestamp": text("A time in RFC 3339 format.")
    })
}

fn reply_members() -> Value {
    let (string, number) = (json!({"type": "string"}), json!({"type": "integer"}));
    let part =
        json!({"type": string, "size": number, "subject": string, "schema_id": number, "schema_version": number});
    let part = object(&["type", "size"], &part);
    json!({
        "error_code": number, "message": string, "cluster_id": string, "topic_name": string,
        "partition_id": number, "offset": number, "timestamp": string, "key": part, "value": part
    })
}

fn entry(mut members: Value) -> Value {
    members["id"] = json!({"type": "string", "minLength": 1, "maxLength": MAX_ID_CHARACTERS});
    object(&["id"], &members)
}

described_type!(pub(super) ProduceRecord, {
    "type": "object",
    "additionalProperties": false,
    "properties": record_members()
});

described_type!(pub(super) ProduceReply, {"type": "object", "required": ["error_code"], "properties": reply_members()});

described_type!(pub(super) ProduceBatch, {
    "type": "object",
    "required": ["entries"],
    "additionalProperties": false,
    "properties": {
        "entries": {"type": "array", "minItems": 1, "maxItems": MAX_ENTRIES, "items": closed(entry(record_members()))}
    }
});

described_type!(pub(super) ProduceBatchReply, {
    "type": "object",
    "required": ["successes", "failures"],
    "properties": {
        "successes": {"type": "array", "items": entry(reply_members())},
        "failures": {"type": "array", "items": entry(reply_members())}
    }
});
