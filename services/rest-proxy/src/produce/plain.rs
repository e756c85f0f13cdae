// SPDX-License-Identifier: Apache-2.0
//! Writes a record through Odradek's own API, where the request body is the record's value. CloudEvents 1.0 are
//! converted from their HTTP binding to their Kafka binding.

use std::fmt::{self, Write as _};
use std::sync::Arc;

use axum::http::HeaderMap;
use bytes::Bytes;
use odradek_client::Written;
use odradek_records::RecordPart;
use odradek_registry_client::{SchemaSource, Selector, SubjectName, subject_of};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::prepared::{Prepared, target_of};
use super::request::{Draft, Request, Target};
use super::results::Results;
use crate::call::{Call, Outcome};
use crate::error::{ApiError, JSON};
use crate::formats::{check_json, read_json};

pub(super) const LINES: &str = "application/x-ndjson";
pub(super) const EVENT: &str = "application/cloudevents+json";
pub(super) const EVENT_BATCH: &str = "application/cloudevents-batch+json";
/// The headers that are stored besides `ce-*`. Any other may have a secret.
const STORED_HEADERS: [&str; 3] = ["content-type", "traceparent", "tracestate"];

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Parameters {
    /// The key of each record. By default the `partitionkey` of a CloudEvent, or none.
    key: Option<String>,
    /// The partition to write to. By default the key determines the partition.
    partition: Option<i32>,
    /// Encodes JSON with a schema of the subject TOPIC-value: `latest`, a version such as `2`, or an id such as `id:7`.
    value_schema: Option<String>,
    /// The Protobuf message of `valueSchema` to write, with or without its package. By default the first one.
    value_message: Option<String>,
}

pub(super) async fn produce(mut call: Call) -> Outcome {
    let parameters = call.query::<Parameters>()?;
    let (target, body) = (target_of(&call, parameters.partition)?, std::mem::take(&mut call.body));
    let (topic, media_type, headers) = (target.topic.clone(), call.media_type(), call.headers.clone());
    let parser = Arc::new(move |body: &[u8]| parse(&target, &parameters, &media_type, &headers, body));
    let results = Results::write(&call, &topic, Prepared::new(&call, body, parser).await?, 0).await?;
    let mut members = format!(r#""topic":"{topic}""#);
    if let [Ok(Written { partition, offset, .. })] = results.records[..] {
        let _ = write!(members, r#","partition":{partition},"offset":{offset}"#);
    }
    Ok(results.respond_with_offsets(&call, &members, entry))
}

fn entry(out: &mut String, result: Result<Written, ApiError>) -> fmt::Result {
    match result {
        Ok(Written { partition, offset, .. }) => write!(out, r#"{{"partition":{partition},"offset":{offset}}}"#),
        Err(ApiError { status, message, .. }) => {
            write!(out, r#"{{"status":{},"detail":{}}}"#, status.as_u16(), Value::from(message))
        }
    }
}

pub(super) fn parse(
    target: &Target,
    parameters: &Parameters,
    media_type: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Request, ApiError> {
    let (mut request, mut draft) = (Request::default(), target.draft());
    draft.record.key = parameters.key.clone().map(Bytes::from);
    let stored = STORED_HEADERS.iter().filter_map(|name| Some((*name, headers.get(*name)?)));
    draft
        .record
        .headers
        .extend(stored.map(|(name, value)| (name.into(), Some(Bytes::copy_from_slice(value.as_bytes())))));
    if let Some(choice) = &parameters.value_schema {
        let choice = choice.parse().map_err(|error| ApiError::bad_request(format!("valueSchema: {error}")))?;
        let subject = SubjectName::Exact(subject_of(&target.topic, RecordPart::Value));
        let selector =
            Selector { subject, source: SchemaSource::Registered(choice), message: parameters.value_message.clone() };
        draft.encodings = [None, Some(request.add_schema(RecordPart::Value, selector, None)?)];
        // The stored bytes have another type than the body.
        draft.record.headers.retain(|(name, _)| name != "content-type");
    } else if parameters.value_message.is_some() {
        return Err(ApiError::bad_request("`valueMessage` needs `valueSchema`"));
    }
    let is_binary_event = !media_type.starts_with("application/cloudevents") && add_attributes(&mut draft, headers);
    let added = match media_type {
        // In the Kafka binding, an event without data is a tombstone.
        _ if is_binary_event && body.is_empty() => request.push(draft),
        LINES if !is_binary_event => add_lines(&mut request, &with_type(draft, JSON), body),
        EVENT => add_event(&mut request, draft, body),
        EVENT_BATCH => {
            let draft = with_type(draft, EVENT);
            read_json(body, &mut |json| {
                json.array("record", &mut |json| add_event(&mut request, draft.clone(), json.raw()?.as_bytes()))
            })
        }
        _ => request.push(with_value(draft, body)),
    };
    added.map_err(|error| if error.code == 422 { ApiError::bad_request(error.message) } else { error })?;
    Ok(request)
}

fn with_value(mut draft: Draft, value: &[u8]) -> Draft {
    draft.record.value = Some(Bytes::copy_from_slice(value));
    draft
}

/// Replaces the type of the body with that of one of its records.
fn with_type(mut draft: Draft, media_type: &'static str) -> Draft {
    if let Some((_, value)) = draft.record.headers.iter_mut().find(|(name, _)| name == "content-type") {
        *value = Some(media_type.into());
    }
    draft
}

fn add_lines(request: &mut Request, draft: &Draft, body: &[u8]) -> Result<(), ApiError> {
    for (line, number) in body.split(|byte| *byte == b'\n').zip(1..).filter(|(line, _)| !line.trim_ascii().is_empty()) {
        let (line, index) = (line.strip_suffix(b"\r").unwrap_or(line), request.drafts.len());
        let added = check_json(line).and_then(|()| request.push(with_value(draft.clone(), line)));
        added.map_err(|error| error.context(format!("record {index} (line {number})")))?;
    }
    if request.drafts.is_empty() { Err(ApiError::bad_request("expected at least one line of JSON")) } else { Ok(()) }
}

/// A structured event is stored as it is.
fn add_event(request: &mut Request, mut draft: Draft, event: &[u8]) -> Result<(), ApiError> {
    read_json(event, &mut |json| {
        json.object(&mut |member, json| {
            let raw = json.raw()?;
            if member == "partitionkey" && draft.record.key.is_none() {
                // A number gives the same key as in a header.
                let key = serde_json::from_str(raw).unwrap_or_else(|_| Some(raw.to_owned()));
                draft.record.key = key.map(Bytes::from);
            }
            Ok(())
        })
    })?;
    request.push(with_value(draft, event))
}

/// Stores `ce-*` as `ce_*`. Returns whether there is such a header.
fn add_attributes(draft: &mut Draft, headers: &HeaderMap) -> bool {
    let before = draft.record.headers.len();
    for (name, value) in headers {
        let Some(attribute) = name.as_str().strip_prefix("ce-") else { continue };
        // Several SDKs send a percent sign as it is.
        let value =
            decode_attribute(value.as_bytes()).map_or_else(|| Bytes::copy_from_slice(value.as_bytes()), Bytes::from);
        if attribute == "partitionkey" {
            draft.record.key.get_or_insert_with(|| value.clone());
        }
        draft.record.headers.push((format!("ce_{attribute}").into(), Some(value)));
    }
    draft.record.headers.len() > before
}

/// Removes quotation marks and percent-encoding ("HTTP Header Values" of the binding). `None` for a wrong encoding.
fn decode_attribute(value: &[u8]) -> Option<String> {
    let quoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
    let (mut bytes, mut decoded) = (quoted.unwrap_or(value).iter().copied(), Vec::new());
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'\\' if quoted.is_some() => bytes.next()?,
            b'%' => {
                let mut digit = || char::from(bytes.next()?).to_digit(16);
                (digit()? * 16 + digit()?) as u8
            }
            _ => byte,
        });
    }
    String::from_utf8(decoded).ok()
}
