// SPDX-License-Identifier: Apache-2.0
//! A record as JSON, and the address of a record.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use odradek_model::{Offset, TopicPartition};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::decoder::WriterSchema;
use super::mask::Masked;

/// What a header counts in a preview in addition to its bytes, so that the number of empty headers is bounded too.
const HEADER_OVERHEAD_BYTES: usize = 16;

/// A record, or a preview with the start of its key, value and headers. Bytes that are not UTF-8 are in base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Offset in the partition.
    pub offset: i64,
    /// Milliseconds since the Unix epoch, or -1.
    pub timestamp: i64,
    /// The key, or null.
    pub key: Option<String>,
    /// Whether `key` is in base64.
    #[serde(default, skip_serializing_if = "is_false")]
    pub key_base64: bool,
    /// Size of the whole key in bytes. Present only if `key` is shortened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_size: Option<usize>,
    /// Present only if `key` is decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_schema: Option<WriterSchema>,
    /// Why a key that names a schema is not decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_error: Option<String>,
    /// The value, or null.
    pub value: Option<String>,
    /// Whether `value` is in base64.
    #[serde(default, skip_serializing_if = "is_false")]
    pub value_base64: bool,
    /// Size of the whole value in bytes. Present only if `value` is shortened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_size: Option<usize>,
    /// Present only if `value` is decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_schema: Option<WriterSchema>,
    /// Why a value that names a schema is not decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_error: Option<String>,
    /// The headers, in their order.
    pub headers: Vec<Header>,
    /// Number of all headers. Present only if `headers` lacks some.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header_count: Option<usize>,
    /// In a search or a tail: the start of the first four members of JSON and headers that the filter names, or null.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<Option<String>>,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// The name. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The value, or null.
    pub value: Option<String>,
    /// Whether `value` is in base64.
    #[serde(default, skip_serializing_if = "is_false")]
    pub value_base64: bool,
    /// Size of the whole value in bytes. Present only if `value` is shortened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_size: Option<usize>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(flag: &bool) -> bool {
    !flag
}

impl Record {
    /// The record with at most `preview_bytes` of its key, of its value, and of all its headers together. `usize::MAX`
    /// gives the whole record.
    pub fn new(partition: &TopicPartition, record: &Masked<'_>, preview_bytes: usize) -> Self {
        let (key, key_base64, key_size) = encode(record.key.as_deref(), preview_bytes);
        let (value, value_base64, value_size) = encode(record.value.as_deref(), preview_bytes);
        let mut left = preview_bytes;
        let headers = record.headers().map_while(|header| {
            left = left.checked_sub(header.key.len() + HEADER_OVERHEAD_BYTES)?;
            let (value, value_base64, value_size) = encode(header.value, left);
            left = left.saturating_sub(header.value.map_or(0, <[u8]>::len));
            Some(Header { key: String::from_utf8_lossy(header.key).into_owned(), value, value_base64, value_size })
        });
        let headers: Vec<Header> = headers.collect();
        Self {
            topic: partition.topic.as_str().to_owned(),
            partition: partition.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key,
            key_base64,
            key_size,
            key_schema: record.key_decoding.clone().and_then(Result::ok),
            key_error: record.key_decoding.clone().and_then(Result::err).map(|error| error.reason),
            value,
            value_base64,
            value_size,
            value_schema: record.value_decoding.clone().and_then(Result::ok),
            value_error: record.value_decoding.clone().and_then(Result::err).map(|error| error.reason),
            header_count: Some(record.header_count()).filter(|count| *count > headers.len()),
            headers,
            fields: Vec::new(),
        }
    }

    /// The address of the record.
    pub fn id(&self) -> RecordId {
        RecordId { partition: self.partition, offset: self.offset }
    }
}

/// The first bytes as text, whether that is base64, and the whole size if bytes are missing.
fn encode(bytes: Option<&[u8]>, limit: usize) -> (Option<String>, bool, Option<usize>) {
    let Some(bytes) = bytes else { return (None, false, None) };
    let size = (bytes.len() > limit).then_some(bytes.len());
    let start = &bytes[..bytes.len().min(limit)];
    match str::from_utf8(start) {
        Ok(text) => (Some(text.to_owned()), false, size),
        // The limit is within a character.
        Err(error) if size.is_some() && error.error_len().is_none() => {
            (Some(String::from_utf8_lossy(&start[..error.valid_up_to()]).into_owned()), false, size)
        }
        Err(_) => (Some(STANDARD.encode(start)), true, size),
    }
}

/// The address of a record in its topic, written as `PARTITION:OFFSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "String")]
pub struct RecordId {
    /// Index of the partition.
    pub partition: i32,
    /// Offset in the partition.
    pub offset: Offset,
}

impl FromStr for RecordId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.split_once(':').and_then(|(left, right)| Some((left.parse().ok()?, right.parse().ok()?)));
        match numbers {
            Some((partition @ 0.., offset @ 0..)) => Ok(Self { partition, offset }),
            _ => Err(format!("{text:?} is not PARTITION:OFFSET, for example 0:120")),
        }
    }
}

impl TryFrom<String> for RecordId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.partition, self.offset)
    }
}
