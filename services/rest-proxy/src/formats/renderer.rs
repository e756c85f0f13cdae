// SPDX-License-Identifier: Apache-2.0
//! Writes a fetched record as API v2 returns it.

use std::io::Write as _;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use odradek_admin::records::{Decoder as _, Lookup};
use odradek_client::ConsumedRecord;
use odradek_model::TopicName;
use odradek_records::RecordPart;

use super::converter::{Converter, QueuedDecoder};
use super::format::Format;
use super::json::{check_json, described_type};
use crate::error::ApiError;
use crate::limits::MAX_RESPONSE_BYTES;

/// Confluent's code for a record in another format.
const WRONG_FORMAT: u32 = 40601;

described_type!(pub(crate) RenderedRecord, {
    "type": "object",
    "required": ["topic", "key", "value", "partition", "offset", "timestamp"],
    "properties": {
        "topic": {"type": "string"},
        "key": {"description": "In the format of the response, or null."},
        "value": {"description": "In the format of the response. Null is a tombstone."},
        "partition": {"type": "integer"},
        "offset": {"type": "integer"},
        "timestamp": {"type": "integer", "description": "Milliseconds since the Unix epoch, or -1."},
        "headers": {"type": "array", "items": {"type": "object", "properties": {
            "key": {"type": "string"},
            "name": {"type": "string", "description": "The same as `key`."},
            "value": {"type": ["string", "null"], "description": "In base64."}
        }}}
    }
});

/// Renders the records of one topic in one format.
#[derive(Clone, Debug)]
pub(crate) struct Renderer {
    topic: TopicName,
    format: Format,
    /// For a format with a schema. The error is that there is no registry.
    decoder: Option<Result<QueuedDecoder, ApiError>>,
}

impl Converter {
    pub(crate) fn renderer(&self, topic: &TopicName, format: Format) -> Renderer {
        Renderer { topic: topic.clone(), format, decoder: format.has_schema().then(|| self.decoder(topic)) }
    }
}

impl Renderer {
    /// The lookup to await before [`Self::write`], if the record needs one.
    pub(crate) fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.decoder.as_ref()?.as_ref().ok()?.load_schemas(record)
    }

    /// Appends a [`RenderedRecord`] of at most [`MAX_RESPONSE_BYTES`], or nothing. May block if the format has a schema.
    pub(crate) fn write(&self, partition: i32, record: &ConsumedRecord<'_>, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let start = out.len();
        self.write_members(partition, record, &mut Output { max_length: start + MAX_RESPONSE_BYTES, bytes: out })
            .map_err(|mut error| {
                out.truncate(start);
                if error.code == WRONG_FORMAT {
                    error.message += "; seek past this record, or read it in another format, such as binary";
                }
                error.context(format!(
                    "the record at offset {} of partition {partition} of topic {}",
                    record.offset, self.topic
                ))
            })
    }

    fn write_members(&self, partition: i32, record: &ConsumedRecord<'_>, out: &mut Output<'_>) -> Result<(), ApiError> {
        // The name of a topic needs no escapes.
        out.print(format_args!(r#"{{"topic":"{}""#, self.topic))?;
        for part in RecordPart::ALL {
            out.print(format_args!(r#","{}":"#, part.name()))?;
            self.write_part(record, part, out).map_err(|error| error.context(part.name()))?;
        }
        out.print(format_args!(
            r#","partition":{partition},"offset":{},"timestamp":{}"#,
            record.offset, record.timestamp
        ))?;
        for (index, header) in record.headers.iter().enumerate() {
            out.append(if index == 0 { br#","headers":[{"# } else { b"},{" })?;
            // Callers of Strimzi read `key`, and those of Karapace `name`.
            for member in [r#""key":"#, r#","name":"#] {
                out.append(member.as_bytes())?;
                out.string(&String::from_utf8_lossy(header.key))?;
            }
            out.append(br#","value":"#)?;
            out.embed(Format::Binary, header.value)?;
        }
        out.append(if record.headers.is_empty() { b"}" } else { b"}]}" })
    }

    fn write_part(&self, record: &ConsumedRecord<'_>, part: RecordPart, out: &mut Output<'_>) -> Result<(), ApiError> {
        let bytes = if part == RecordPart::Key { record.key } else { record.value };
        let (Some(decoder), Some(_)) = (&self.decoder, bytes) else { return out.embed(self.format, bytes) };
        let decoded = decoder.as_ref().map_err(Clone::clone)?.topic.decode_part(record, part);
        let as_reader = |error: ApiError| if error.code == 42205 { ApiError::new(WRONG_FORMAT, error) } else { error };
        match decoded.map_err(|error| as_reader(error.into()))? {
            Some(json) => out.embed(Format::Json, Some(&json)),
            // Values with a schema often have plain strings as their keys.
            None if part == RecordPart::Key => out.embed(Format::Text, bytes),
            None => Err(ApiError::new(WRONG_FORMAT, "no id of a schema")),
        }
    }
}

/// A key or a value as JSON, for the fuzz target.
pub(crate) fn render_without_schema(format: Format, stored: &[u8]) -> Option<Vec<u8>> {
    let mut json = Vec::new();
    Output { bytes: &mut json, max_length: MAX_RESPONSE_BYTES }.embed(format, Some(stored)).ok()?;
    Some(json)
}

/// A buffer with a bound: an escape takes 6 times the stored bytes, and an empty header 17 times.
pub(crate) struct Output<'a> {
    pub(crate) bytes: &'a mut Vec<u8>,
    pub(crate) max_length: usize,
}

impl std::io::Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.max_length {
            return Err(std::io::ErrorKind::OutOfMemory.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn too_large() -> ApiError {
    ApiError::new(WRONG_FORMAT, format!("more than {} MiB in JSON", MAX_RESPONSE_BYTES >> 20))
}

impl Output<'_> {
    fn append(&mut self, bytes: &[u8]) -> Result<(), ApiError> {
        self.write_all(bytes).map_err(|_| too_large())
    }

    fn print(&mut self, text: std::fmt::Arguments<'_>) -> Result<(), ApiError> {
        self.write_fmt(text).map_err(|_| too_large())
    }

    fn string(&mut self, text: &str) -> Result<(), ApiError> {
        serde_json::to_writer(self, text).map_err(|_| too_large())
    }

    fn embed(&mut self, format: Format, bytes: Option<&[u8]>) -> Result<(), ApiError> {
        match (format, bytes) {
            (Format::Binary, Some(bytes)) => self.print(format_args!("\"{}\"", Base64Display::new(bytes, &STANDARD))),
            (Format::Text, Some(bytes)) => {
                self.string(str::from_utf8(bytes).map_err(|_| ApiError::new(WRONG_FORMAT, "invalid UTF-8"))?)
            }
            (_, Some(bytes)) => {
                check_json(bytes).map_err(|error| ApiError::new(WRONG_FORMAT, error.message))?;
                self.append(bytes)
            }
            (_, None) => self.append(b"null"),
        }
    }
}
