// SPDX-License-Identifier: Apache-2.0
//! Confluent's wire format, which prefixes a key or a value with the id of its schema.

use std::borrow::Cow;

use odradek_client::ConsumedRecord;
use odradek_model::TopicName;
use odradek_records::{RecordPart, SchemaId};

/// The subject by Confluent's default, `TopicNameStrategy`.
pub fn subject_of(topic: &TopicName, part: RecordPart) -> String {
    format!("{topic}-{}", part.name())
}

/// A key or a value that names a schema.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// The schema with which it was written.
    pub id: SchemaId,
    /// Protobuf's message indexes, if they follow the id in a header.
    indexes: &'a [u8],
    data: &'a [u8],
}

impl<'a> Frame<'a> {
    /// `None` if this part of the record is null, or if neither its first bytes nor a header name a schema.
    pub fn find(record: &ConsumedRecord<'a>, part: RecordPart) -> Option<Self> {
        let bytes = if part == RecordPart::Key { record.key } else { record.value }?;
        let header = record.headers.iter().filter(|header| header.key == part.header()).last();
        if let Some((id, indexes)) = header.and_then(|header| SchemaId::split(header.value?)) {
            return Some(Self { id, indexes, data: bytes });
        }
        // Ids count from 1, so a small integer of 8 bytes names no schema.
        let (id, data) = SchemaId::split(bytes).filter(|(id, _)| !matches!(id, SchemaId::Number(..=0)))?;
        Some(Self { id, indexes: &[], data })
    }

    /// The input of `Schema::decode`.
    pub fn payload(&self) -> Cow<'a, [u8]> {
        if self.indexes.is_empty() { self.data.into() } else { [self.indexes, self.data].concat().into() }
    }
}

/// Puts the id before the result of `Schema::encode`.
pub(crate) fn with_id(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}
