// SPDX-License-Identifier: Apache-2.0
//! The topics, their schemas, and the expected bytes of each record. Must not use the product's encoders.
//!
//! Each context has an `Address` with id 1, and version N of an `Order` with id N + 1. The schemas differ, so a program
//! that takes one from the wrong context renames a field, swaps street and city, or fails.

use anyhow::{Result, ensure};
use odradek_harness::RegistryApi;
use serde_json::{Value, json};

/// The filter of the readers that have one. [`Order::matches`] is the same condition.
pub(super) const FILTER: &str = "value.total>100";
/// The record at offset 0 of each topic names this id, which no context has.
pub(super) const UNKNOWN_ID: u32 = 777_777;
const NAME_PREFIX: &str = "order-";
const NAME_DIGITS: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Avro,
    Json,
    Protobuf,
}

/// A topic with one partition. A queue has the same name.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    format: Format,
    /// The prefix of its subjects.
    context: &'static str,
    /// Within the context. Unless this is `TOPIC-value`, that name is an alias in the default context.
    subject: &'static str,
    /// The subject by which an order refers to the address.
    reference: &'static str,
}

pub(super) const TOPICS: &[Topic] = &[
    Topic::new("home", Format::Avro, "", "home-value", "address"),
    Topic::new("east", Format::Avro, ":.east:", "east-value", "address"),
    Topic::new("west", Format::Avro, ":.west:", "shop-value", ":.west:address"),
    Topic::new("north", Format::Protobuf, ":.north:", "shop-value", "address"),
    Topic::new("south", Format::Json, ":.south:", "south-value", "address"),
];

impl Topic {
    const fn new(
        name: &'static str,
        format: Format,
        context: &'static str,
        subject: &'static str,
        reference: &'static str,
    ) -> Self {
        Self { name, format, context, subject, reference }
    }

    fn schema_type(&self) -> &'static str {
        match self.format {
            Format::Avro => "AVRO",
            Format::Json => "JSON",
            Format::Protobuf => "PROTOBUF",
        }
    }

    pub(super) fn v2_format(&self) -> &'static str {
        match self.format {
            Format::Avro => "avro",
            Format::Json => "jsonschema",
            Format::Protobuf => "protobuf",
        }
    }

    pub(super) fn v2_media_type(&self) -> String {
        format!("application/vnd.kafka.{}.v2+json", self.v2_format())
    }

    /// The fields that each request to `platform_client.py` contains. Confluent's Python client resolves a reference
    /// without a context against its URL, so it can use an alias only if the references name their context.
    pub(super) fn python_request(&self, registry: &str) -> Value {
        let (registry, subject) = if self.reference.starts_with(self.context) {
            (registry.to_owned(), format!("{}-value", self.name))
        } else {
            (format!("{registry}/contexts/{}", self.context.trim_matches(':')), self.subject.to_owned())
        };
        json!({"topic": self.name, "format": self.schema_type(), "registry": registry, "subject": subject})
    }

    /// The first field of an order, whose name reveals the schema that has decoded it.
    pub(super) fn name_field(&self, version: u32) -> String {
        format!("name{version}{}", self.name)
    }

    fn address_fields(&self) -> [&'static str; 2] {
        if self.context.is_empty() { ["street", "city"] } else { ["city", "street"] }
    }

    /// The name of the reference, the schema of the address, and the schema of the order.
    fn schemas(&self, version: u32) -> (&'static str, String, String) {
        let (name, [first, second]) = (self.name_field(version), self.address_fields());
        match self.format {
            Format::Avro => {
                let record = |name: &str, fields: &[(&str, &str)]| {
                    let fields: Value = fields.iter().map(|(name, kind)| json!({"name": name, "type": kind})).collect();
                    json!({"type": "record", "name": name, "fields": fields}).to_string()
                };
                let order = record("Order", &[(name.as_str(), "string"), ("to", "Address"), ("total", "int")]);
                ("Address", record("Address", &[(first, "string"), (second, "string")]), order)
            }
            Format::Json => {
                let properties = json!({"to": {"$ref": "address.json"}});
                let order = json!({"type": "object", "required": [name, "to", "total"], "properties": properties});
                ("address.json", json!({"type": "object", "required": [first, second]}).to_string(), order.to_string())
            }
            Format::Protobuf => (
                "address.proto",
                format!("syntax = \"proto3\"; message Address {{ string {first} = 1; string {second} = 2; }}"),
                format!(
                    "syntax = \"proto3\"; import \"address.proto\"; \
                     message Order {{ string {name} = 1; Address to = 2; int32 total = 3; }}"
                ),
            ),
        }
    }

    /// Registers the next version. The call may be repeated.
    pub(super) fn register(&self, registry: &RegistryApi, version: u32) -> Result<()> {
        let (name, address, order) = self.schemas(version);
        let (subject, alias) = (format!("{}{}", self.context, self.subject), format!("{}-value", self.name));
        if version == 1 {
            registry.register(&format!("{}address", self.context), self.schema_type(), &address)?;
            registry.succeed(&format!("PUT /config/{subject}"), &json!({"compatibility": "NONE"}))?;
            if alias != self.subject {
                registry.succeed(&format!("PUT /config/{alias}"), &json!({"alias": subject}))?;
            }
        }
        let references = json!([{"name": name, "subject": self.reference, "version": 1}]);
        let body = json!({"schemaType": self.schema_type(), "schema": order, "references": references});
        let response = registry.succeed(&format!("POST /subjects/{subject}/versions"), &body)?;
        ensure!(response["id"] == version + 1, "the contexts no longer have the same ids: {subject} got {response}");
        Ok(())
    }
}

/// A value that is sent once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub(super) number: usize,
    pub(super) topic: &'static Topic,
    pub(super) version: u32,
    /// From 64 to 127, which takes two bytes in Avro and one in Protobuf.
    pub(super) total: u8,
}

impl Order {
    /// Finds the number of an order in the bytes of any format.
    pub(super) fn number_in(bytes: &[u8]) -> Option<usize> {
        String::from_utf8_lossy(bytes).split_once(NAME_PREFIX)?.1.get(..NAME_DIGITS)?.parse().ok()
    }

    pub(super) fn matches(&self) -> bool {
        self.total > 100
    }

    pub(super) fn schema_id(&self) -> u32 {
        self.version + 1
    }

    fn name(&self) -> String {
        format!("{NAME_PREFIX}{:0NAME_DIGITS$}", self.number)
    }

    /// The fields are in alphabetical order here and in the schemas of Protobuf, so all encoders write the same bytes.
    pub(super) fn value(&self) -> Value {
        let field = self.topic.name_field(self.version);
        json!({field: self.name(), "to": {"city": "a city", "street": "a street"}, "total": self.total})
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let name = self.name().into_bytes();
        let [first, second] = self.topic.address_fields().map(|field| format!("a {field}").into_bytes());
        let payload = match self.topic.format {
            Format::Avro => {
                let string = |text: Vec<u8>| [vec![2 * text.len() as u8], text].concat();
                [string(name), string(first), string(second), vec![2 * self.total, 1]].concat()
            }
            Format::Json => self.value().to_string().into_bytes(),
            Format::Protobuf => {
                let field = |number: u8, bytes: Vec<u8>| [vec![8 * number + 2, bytes.len() as u8], bytes].concat();
                let address = [field(1, first), field(2, second)].concat();
                // The zero selects the first message of the file.
                [vec![0], field(1, name), field(2, address), vec![8 * 3, self.total]].concat()
            }
        };
        frame(self.schema_id(), payload)
    }
}

/// Confluent's wire format.
pub(super) fn frame(id: u32, payload: Vec<u8>) -> Vec<u8> {
    [vec![0], id.to_be_bytes().to_vec(), payload].concat()
}
