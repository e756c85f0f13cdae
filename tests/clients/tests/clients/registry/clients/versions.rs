// SPDX-License-Identifier: Apache-2.0
//! The schemas that the clients register, and their values.

use serde_json::{Value, json};

/// The file that [`Kind::ProtobufWithImports`] imports as `money.proto`.
pub(crate) const MONEY_PROTO: &str = r#"syntax = "proto3"; package shop; message Money { sint32 cents = 1; }"#;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Avro,
    Json,
    Protobuf,
    /// With a reference and a well-known file. The message is not the first of its file.
    ProtobufWithImports,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Version {
    /// The same for all clients.
    First,
    /// Adds a field with the name of the client, so that no reader can know the schema without the registry.
    Second,
    /// Changes the type of a field.
    Incompatible,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Avro, Self::Json, Self::Protobuf, Self::ProtobufWithImports];

    pub(crate) fn format(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf | Self::ProtobufWithImports => "PROTOBUF",
        }
    }

    pub(crate) fn schema(self, version: Version, client: &str) -> String {
        let count = |number| if version == Version::Incompatible { "string" } else { number };
        let added = |field: String| if version == Version::Second { field } else { String::new() };
        let imported = |text| if self == Self::ProtobufWithImports { text } else { "" };
        match self {
            Self::Avro => format!(
                r#"{{"type": "record", "name": "Order", "namespace": "shop", "fields": [
                    {{"name": "count", "type": "{}"}},
                    {{"name": "items", "type": {{"type": "array", "items": "string"}}}},
                    {{"name": "prices", "type": {{"type": "map", "values": "double"}}}}{}]}}"#,
                count("int"),
                added(format!(r#", {{"name": "{client}", "type": "boolean", "default": false}}"#)),
            ),
            Self::Json => format!(
                r#"{{"title": "Order", "type": "object", "additionalProperties": false, "properties": {{
                    "count": {{"type": "{}"}},
                    "items": {{"type": "array", "items": {{"type": "string"}}}},
                    "prices": {{"type": "object", "additionalProperties": {{"type": "number"}}}}{}}}}}"#,
                count("integer"),
                added(format!(r#", "{client}": {{"type": "boolean"}}"#)),
            ),
            Self::Protobuf | Self::ProtobufWithImports => format!(
                r#"syntax = "proto3"; package shop; {}
                message Order {{ {} count = 1; repeated string items = 2; map<string, double> prices = 3; {} {} }}"#,
                imported(r#"import "money.proto"; import "google/protobuf/timestamp.proto"; message Other {}"#),
                count("int32"),
                imported("optional Money total = 4; google.protobuf.Timestamp time = 5;"),
                added(format!("bool {client} = 6;")),
            ),
        }
    }

    pub(crate) fn value(self, version: Version, client: &str) -> Value {
        let mut value = json!({"count": -300, "items": ["Spule 🧵", client], "prices": {"thread": 1.25}});
        match version {
            Version::First => {}
            Version::Second => value[client] = json!(true),
            Version::Incompatible => value["count"] = json!("many"),
        }
        if self == Self::ProtobufWithImports {
            value["total"] = json!({"cents": -5});
            value["time"] = json!("2026-08-01T12:00:00Z");
        }
        value
    }
}
