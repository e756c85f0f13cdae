// SPDX-License-Identifier: Apache-2.0
//! How Confluent's serialisers name the schema of a key or value: in its first bytes, or in a header of the record.

use std::fmt;

/// The parts of a record that have a schema.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    /// In the order of a record.
    pub const ALL: [Self; 2] = [Self::Key, Self::Value];

    /// The name in subjects and settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The header with the schema id. The last one counts, and has precedence over the first bytes unless it is null.
    pub fn header(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }
}

/// Names a schema in a registry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SchemaId {
    /// Follows a byte 0.
    Number(i32),
    /// Follows a byte 1.
    Guid([u8; 16]),
}

impl SchemaId {
    /// The id at the start of `bytes`, and the rest.
    #[inline]
    pub fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        match bytes.split_first()? {
            (0, rest) => rest.split_first_chunk().map(|(id, rest)| (Self::Number(i32::from_be_bytes(*id)), rest)),
            (1, rest) => rest.split_first_chunk().map(|(guid, rest)| (Self::Guid(*guid), rest)),
            _ => None,
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => guid.iter().enumerate().try_for_each(|(at, byte)| {
                write!(f, "{}{byte:02x}", if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
        }
    }
}

/// The schemas that a topic accepts. Null needs no schema.
pub struct SchemaRules<'a> {
    /// The parts that need a registered schema.
    pub parts: &'a [RecordPart],
    /// Whether the schema is a version of the topic's subject. Called once for a run of records with one valid id.
    pub is_registered: &'a dyn Fn(RecordPart, SchemaId) -> bool,
}
