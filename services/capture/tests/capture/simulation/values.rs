// SPDX-License-Identifier: Apache-2.0
//! The schemas of the simulated registry, and the values of records. All fields of a value follow from its record's id.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use odradek_registry_formats::{Budget, Format, Schema};
use serde_json::{Value as Json, json};

/// The names and Avro types of the fields in each schema, whose ids count from 1. The schemas add and remove fields, promote a
/// type, and change types in incompatible ways. The field `m` has the alias `n`.
const FIELDS: [&[(&str, &str)]; 6] = [
    &[("n", "int")],
    &[("n", "int"), ("a", "string")],
    &[("n", "int"), ("b", "long")],
    &[("n", "long"), ("c", "string")],
    &[("m", "long")],
    &[("n", "string"), ("a", "long")],
];
pub(super) const SCHEMA_COUNT: i32 = FIELDS.len() as i32;
pub(super) const UNUSABLE_SCHEMA: i32 = 98;

static SCHEMAS: LazyLock<[Arc<Schema>; FIELDS.len()]> = LazyLock::new(|| {
    let field = |&(name, kind): &(&str, &str)| json!({"name": name, "type": kind, "aliases": Vec::from_iter((name == "m").then_some("n"))});
    FIELDS.map(|fields| {
        let text = json!({"type": "record", "name": "Order", "fields": Vec::from_iter(fields.iter().map(field))});
        Arc::new(Schema::parse(Format::Avro, &text.to_string(), &[], &mut Budget::default()).expect("it is valid"))
    })
});

pub(super) fn schema(id: i32) -> Arc<Schema> {
    Arc::clone(&SCHEMAS[id as usize - 1])
}

/// The field that a column stores. A column such as `n__string` has a suffix, and an alias shares its column.
pub(super) fn field_of(column: &str) -> &str {
    match column.split("__").next() {
        Some("m") | None => "n",
        Some(field) => field,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Value {
    Valid(i32),
    /// Its schema is not registered yet, so it may or may not become a bad record.
    Early(i32),
    Tombstone,
    /// It ends within its second field.
    Truncated,
    WithoutSchemaId,
    /// It is valid, but a table with one row for each key needs a key.
    WithoutKey,
    /// The registry never has a usable schema with this id.
    Undecodable(i32),
}

fn push_long(bytes: &mut Vec<u8>, number: usize) {
    let mut rest = number << 1;
    while rest > 0x7f {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
}

impl Value {
    pub(super) fn is_bad(self) -> bool {
        matches!(self, Self::Truncated | Self::WithoutSchemaId | Self::WithoutKey | Self::Undecodable(_))
    }

    fn fields(self, id: usize) -> impl Iterator<Item = (&'static str, Json)> {
        let fields =
            if let Self::Valid(schema) | Self::Early(schema) = self { FIELDS[schema as usize - 1] } else { &[] };
        fields.iter().enumerate().map(move |(index, &(name, kind))| {
            (name, if kind == "string" { json!(format!("{name}{id}")) } else { json!(10 * id + index) })
        })
    }

    /// What the row must contain, by [`field_of`] each column.
    pub(super) fn columns(self, id: usize) -> BTreeMap<&'static str, Json> {
        self.fields(id).map(|(name, value)| (field_of(name), value)).collect()
    }

    pub(super) fn encode(self, id: usize) -> Option<Vec<u8>> {
        let schema = match self {
            Self::Valid(schema) | Self::Early(schema) | Self::Undecodable(schema) => schema,
            Self::Tombstone => return None,
            Self::WithoutKey => return Self::Valid(1).encode(id),
            Self::WithoutSchemaId => return Some(format!("text {id}").into_bytes()),
            Self::Truncated => {
                let mut bytes = Self::Valid(2).encode(id)?;
                bytes.pop();
                return Some(bytes);
            }
        };
        let mut bytes = [&[0][..], &schema.to_be_bytes()].concat();
        for (_, value) in self.fields(id) {
            let text = value.as_str().unwrap_or_default();
            push_long(&mut bytes, value.as_u64().map_or(text.len(), |number| number as usize));
            bytes.extend(text.as_bytes());
        }
        Some(bytes)
    }
}
