// SPDX-License-Identifier: Apache-2.0
//! Parses the records of API v3, and finds where each record ends in a stream.

use odradek_records::RecordPart;
use odradek_registry_client::{SchemaChoice, SchemaSource, Selector, SubjectName, subject_of};

use super::request::{Draft, Encoding, Request, SchemaMembers, Target, invalid, unknown_field};
use crate::error::ApiError;
use crate::formats::{Format, JsonReader, read_json};

/// Confluent's code for a wrong batch.
const INVALID_BATCH: u32 = 42208;
/// Entries of a batch: 20 times Confluent's largest setting. Their ids are compared in pairs.
pub(super) const MAX_ENTRIES: usize = 1000;
/// Confluent's limit for the id of an entry.
pub(super) const MAX_ID_CHARACTERS: usize = 80;
/// A subject becomes a part of a URL, with three bytes for each of its own.
const MAX_SUBJECT_BYTES: usize = 1024;

pub(super) fn parse_record(target: &Target, body: &[u8]) -> Result<Request, ApiError> {
    if body.trim_ascii().is_empty() {
        return Err(ApiError::new(42206, r#"expected a record, as in {"value":{"type":"JSON","data":...}}"#));
    }
    let mut request = Request::default();
    read_json(body, &mut |json| read_record(target, &mut request, None, json)).map_err(with_v3_code)?;
    Ok(request)
}

pub(super) fn parse_batch(target: &Target, body: &[u8]) -> Result<Request, ApiError> {
    let mut request = Request::default();
    let wrong_size = || ApiError::new(INVALID_BATCH, format!("a batch has 1 to {MAX_ENTRIES} `entries`"));
    let mut read_entry = |json: &mut JsonReader<'_>| {
        if request.ids.len() == MAX_ENTRIES {
            return Err(wrong_size());
        }
        let mut id = String::new();
        read_record(target, &mut request, Some(&mut id), json)?;
        if !(1..=MAX_ID_CHARACTERS).contains(&id.chars().count()) || request.ids.contains(&id) {
            return Err(ApiError::new(
                INVALID_BATCH,
                format!("`id` must be a unique string of 1 to {MAX_ID_CHARACTERS} characters"),
            ));
        }
        request.count(id.len())?;
        request.ids.push(id);
        Ok(())
    };
    read_json(if body.is_empty() { b"{}" } else { body }, &mut |json| {
        json.object(&mut |member, json| {
            if member == "entries" { json.array("record", &mut read_entry) } else { Err(unknown_field()) }
        })
    })
    .map_err(with_v3_code)?;
    if request.ids.is_empty() { Err(wrong_size()) } else { Ok(request) }
}

/// Unlike v2, v3 has 400 for a wrong shape.
fn with_v3_code(error: ApiError) -> ApiError {
    if matches!(error.code, 422 | 42203) { ApiError::new(400, error.message) } else { error }
}

/// Only the entry of a batch has an `id`.
fn read_record(
    target: &Target,
    request: &mut Request,
    mut id: Option<&mut String>,
    json: &mut JsonReader<'_>,
) -> Result<(), ApiError> {
    let mut draft = target.draft();
    json.object(&mut |member, json| {
        match (member, &mut id) {
            ("id", Some(id)) => **id = serde_json::from_str(json.raw()?).unwrap_or_default(),
            ("partition_id", _) => draft.partition = json.integer()?,
            ("headers", _) => draft.read_headers(json)?,
            ("key" | "value" | "timestamp", _) if json.skip_null() => {}
            ("key", _) => read_part(target, request, &mut draft, RecordPart::Key, json)?,
            ("value", _) => read_part(target, request, &mut draft, RecordPart::Value, json)?,
            ("timestamp", _) => {
                let time = json.string()?.and_then(|text| text.parse::<jiff::Timestamp>().ok());
                let time = time.ok_or_else(|| invalid("expected a time such as 2026-01-31T12:00:00Z"))?;
                draft.record.timestamp = time.as_millisecond();
            }
            _ => return Err(unknown_field()),
        }
        Ok(())
    })?;
    request.push(draft)
}

fn read_part(
    target: &Target,
    request: &mut Request,
    draft: &mut Draft,
    part: RecordPart,
    json: &mut JsonReader<'_>,
) -> Result<(), ApiError> {
    let (mut type_name, mut data, mut subject, mut strategy) = (None, "null", None, None);
    let mut schema = SchemaMembers::default();
    json.object(&mut |member, json| {
        match member {
            "type" => type_name = json.string()?,
            "data" => data = json.raw()?,
            "subject" => subject = json.string()?,
            "subject_name_strategy" => strategy = json.string()?,
            "schema_id" => schema.id = json.integer()?,
            "schema_version" => schema.version = json.integer()?,
            "schema" => schema.read_text(json)?,
            _ => return Err(unknown_field()),
        }
        Ok(())
    })?;
    let unknown = || invalid(&format!("`type` must be one of {}", Format::ALL.map(Format::type_name).join(", ")));
    let format = type_name.map(|name| Format::from_name(&name).ok_or_else(unknown)).transpose()?;
    let sources = schema.count();
    let names_schema = sources > 0 || subject.is_some() || strategy.is_some();
    let is_plain = format.is_some_and(|format| !format.has_schema());
    if sources > 1 {
        return Err(invalid("`schema`, `schema_id` and `schema_version` exclude each other"));
    }
    if is_plain && names_schema {
        return Err(invalid("this `type` has neither a schema nor a subject"));
    }
    *draft.part(part) = format.unwrap_or(Format::Json).parse(data)?;
    draft.encodings[part as usize] = if is_plain || (data == "null" && !names_schema) {
        format.map(Encoding::Plain)
    } else {
        let source = schema.into_source(format)?.unwrap_or(SchemaSource::Registered(SchemaChoice::Version(None)));
        let subject = subject_name(target, part, subject, strategy.as_deref())?;
        Some(request.add_schema(part, Selector { subject, source, message: None }, format)?)
    };
    Ok(())
}

fn subject_name(
    target: &Target,
    part: RecordPart,
    subject: Option<String>,
    strategy: Option<&str>,
) -> Result<SubjectName, ApiError> {
    match (subject, strategy) {
        (Some(name), None) if (1..=MAX_SUBJECT_BYTES).contains(&name.len()) => Ok(SubjectName::Exact(name)),
        (Some(_), None) => Err(invalid(&format!("`subject` must have 1 to {MAX_SUBJECT_BYTES} bytes"))),
        (Some(_), Some(_)) => Err(invalid("`subject` and `subject_name_strategy` exclude each other")),
        (None, None | Some("TOPIC_NAME")) => Ok(SubjectName::Exact(subject_of(&target.topic, part))),
        (None, Some("RECORD_NAME")) => Ok(SubjectName::OfRecord(String::new())),
        (None, Some("TOPIC_RECORD_NAME")) => Ok(SubjectName::OfRecord(format!("{}-", target.topic))),
        (None, Some(_)) => Err(invalid("`subject_name_strategy` must be TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME")),
    }
}

/// Finds the end of one JSON object that arrives in chunks, and reads each byte once. The parser checks the syntax.
#[derive(Default)]
pub(super) struct ObjectEnd {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl ObjectEnd {
    /// The position in this chunk behind the object, or behind a byte which shows that the text is no object.
    pub(super) fn find(&mut self, chunk: &[u8]) -> Option<usize> {
        for (index, byte) in chunk.iter().enumerate() {
            match (self.is_in_string, byte) {
                _ if self.is_escaped => self.is_escaped = false,
                (true, b'\\') => self.is_escaped = true,
                (true, b'\n') => return Some(index + 1),
                (false, b'{') => self.depth += 1,
                (false, b'}') if self.depth > 0 => self.depth -= 1,
                (_, b'"') => self.is_in_string = !self.is_in_string,
                _ => {}
            }
            if self.depth == 0 {
                return Some(index + 1);
            }
        }
        None
    }
}
