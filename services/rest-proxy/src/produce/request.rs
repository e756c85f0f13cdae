// SPDX-License-Identifier: Apache-2.0
//! The records of a request in any API, after parsing and before their schemas are applied.

use std::sync::Arc;

use bytes::Bytes;
use odradek_client::NewRecord;
use odradek_model::{Timestamp, TopicName};
use odradek_records::RecordPart;
use odradek_registry_client::{SchemaChoice, SchemaSource, Selector};

use crate::error::ApiError;
use crate::formats::{Format, JsonReader};

/// The memory of a request until it is written. The largest body counts twice, with its batches; an account has 32 MiB.
pub(super) const MAX_REQUEST_BYTES: usize = 30 << 20;
/// Records of a request: Fluent Bit's chunk of 2 MB, with lines of 40 bytes.
const MAX_RECORDS: usize = 50_000;
/// Headers of a record. Each takes 7 times its text in memory, before the record counts.
const MAX_HEADERS: usize = 1000;
/// Different schemas of a request, each of which may need a lookup: for keys and values of Confluent's largest batch.
const MAX_SCHEMAS: usize = 100;

/// What a parser knows besides the body.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) topic: TopicName,
    /// The default for the records.
    pub(super) partition: Option<i32>,
    /// The default timestamp.
    pub(super) now: Timestamp,
}

impl Target {
    /// A record without key, value and headers.
    pub(super) fn draft(&self) -> Draft {
        let record = NewRecord { key: None, value: None, headers: Vec::new(), timestamp: self.now };
        Draft { partition: self.partition, record, encodings: [None; 2] }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    /// The bytes are final.
    Plain(Format),
    /// The bytes are JSON for this index of [`Request::schemas`].
    Schema(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub(super) partition: Option<i32>,
    pub(super) record: NewRecord,
    /// By [`RecordPart`]. Without an encoding the bytes are final.
    pub(super) encodings: [Option<Encoding>; 2],
}

impl Draft {
    pub(super) fn part(&mut self, part: RecordPart) -> &mut Option<Bytes> {
        if part == RecordPart::Key { &mut self.record.key } else { &mut self.record.value }
    }

    /// Reads `[{name, value}]` or Strimzi's `[{key, value}]`, with values in base64.
    pub(super) fn read_headers(&mut self, json: &mut JsonReader<'_>) -> Result<(), ApiError> {
        json.array("header", &mut |json| {
            if self.record.headers.len() == MAX_HEADERS {
                return Err(ApiError::new(413, format!("a record has at most {MAX_HEADERS} headers")));
            }
            let (mut name, mut value) = (None, None);
            json.object(&mut |member, json| {
                match member {
                    "name" | "key" => name = json.string()?.or(name.take()),
                    "value" => value = Format::Binary.parse(json.raw()?)?,
                    _ => return Err(unknown_field()),
                }
                Ok(())
            })?;
            self.record.headers.push((name.ok_or_else(|| invalid("expected `name` or `key`"))?.into(), value));
            Ok(())
        })
    }
}

/// A schema that a request names.
#[derive(Debug, PartialEq)]
pub(super) struct NamedSchema {
    pub(super) part: RecordPart,
    pub(super) selector: Arc<Selector>,
    /// The format that the schema must have.
    pub(super) format: Option<Format>,
}

#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) drafts: Vec<Draft>,
    pub(super) schemas: Vec<NamedSchema>,
    /// In a batch of v3, the caller's name for each record.
    pub(super) ids: Vec<String>,
    /// The estimated memory, at most [`MAX_REQUEST_BYTES`].
    pub(super) bytes: usize,
}

impl Request {
    pub(super) fn count(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.bytes += bytes;
        if self.bytes > MAX_REQUEST_BYTES {
            return Err(too_large(&format!("{} MiB of memory", MAX_REQUEST_BYTES >> 20)));
        }
        Ok(())
    }

    pub(super) fn push(&mut self, draft: Draft) -> Result<(), ApiError> {
        if self.drafts.len() == MAX_RECORDS {
            return Err(too_large(&format!("{MAX_RECORDS} records")));
        }
        if let Some(partition @ ..0) = draft.partition {
            return Err(ApiError::new(40402, format!("partition {partition} does not exist")));
        }
        if draft.record.timestamp < 0 {
            return Err(invalid("the timestamp is before 1970"));
        }
        self.count(draft.record.memory_bytes())?;
        self.drafts.push(draft);
        Ok(())
    }

    pub(super) fn add_schema(
        &mut self,
        part: RecordPart,
        selector: Selector,
        format: Option<Format>,
    ) -> Result<Encoding, ApiError> {
        let schema = NamedSchema { part, selector: Arc::new(selector), format };
        if let Some(index) = self.schemas.iter().position(|known| *known == schema) {
            return Ok(Encoding::Schema(index));
        }
        if self.schemas.len() == MAX_SCHEMAS {
            return Err(too_large(&format!("{MAX_SCHEMAS} schemas")));
        }
        self.count(schema.selector.memory_bytes())?;
        self.schemas.push(schema);
        Ok(Encoding::Schema(self.schemas.len() - 1))
    }
}

/// The members that name the schema of a key or a value.
#[derive(Default)]
pub(super) struct SchemaMembers {
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
    pub(super) text: Option<String>,
}

impl SchemaMembers {
    /// The text is in a string. A schema in JSON may also be there directly.
    pub(super) fn read_text(&mut self, json: &mut JsonReader<'_>) -> Result<(), ApiError> {
        let raw = json.raw()?;
        self.text = serde_json::from_str(raw).unwrap_or_else(|_| Some(raw.to_owned()));
        Ok(())
    }

    /// The number of members that are set.
    pub(super) fn count(&self) -> u8 {
        u8::from(self.id.is_some()) + u8::from(self.version.is_some()) + u8::from(self.text.is_some())
    }

    /// Clients with a fixed struct for all formats send the id 0 and an empty text in place of null.
    pub(super) fn names_schema(&self) -> bool {
        self.id.is_some_and(|id| id != 0) || self.text.as_ref().is_some_and(|text| !text.is_empty())
    }

    /// An id comes first: callers of v2 add it to their text after the first response.
    pub(super) fn into_source(self, format: Option<Format>) -> Result<Option<SchemaSource>, ApiError> {
        Ok(Some(match (self.id, self.version, self.text) {
            (Some(id), ..) => SchemaSource::Registered(SchemaChoice::Id(id)),
            (_, version @ Some(_), _) => SchemaSource::Registered(SchemaChoice::Version(version)),
            (.., Some(text)) => {
                let format = format
                    .and_then(Format::schema_format)
                    .ok_or_else(|| invalid("`schema` needs the `type` AVRO, JSONSCHEMA or PROTOBUF"))?;
                SchemaSource::Text { format: format.name(), text }
            }
            (None, None, None) => return Ok(None),
        }))
    }
}

/// The error for a member that its object does not have. [`JsonReader::object`] adds the member's name.
pub(super) fn unknown_field() -> ApiError {
    invalid("unknown field; GET /openapi.json lists the fields")
}

/// JSON with a wrong shape.
pub(super) fn invalid(reason: &str) -> ApiError {
    ApiError::new(422, reason)
}

pub(super) fn too_large(limit: &str) -> ApiError {
    ApiError::new(413, format!("the request exceeds the limit of {limit}; split it"))
}
