// SPDX-License-Identifier: Apache-2.0
//! Writing with API v3: one record, or a batch.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::http::StatusCode;
use bytes::Bytes;
use odradek_client::Written;
use odradek_model::TopicName;
use odradek_records::RecordPart;
use serde_json::Value;

use super::prepared::{Prepared, target_of};
use super::request::{Encoding, Target};
use super::results::{Results, record_error};
use super::v3_parser::{parse_batch, parse_record};
use crate::call::{Call, Outcome};
use crate::error::{ApiError, JSON};
use crate::formats::Format;

pub(super) fn json_target(call: &Call) -> Result<Target, ApiError> {
    if !matches!(call.media_type().as_str(), JSON | "application/x-ndjson" | "") {
        return Err(ApiError::new(415, "`Content-Type` must be application/json"));
    }
    target_of(call, None)
}

pub(super) async fn prepare_record(call: &Call, target: Target, body: Bytes) -> Result<Prepared, ApiError> {
    Prepared::new(call, body, Arc::new(move |body| parse_record(&target, body))).await
}

/// The members of a success that are known before the write.
pub(super) fn describe(cluster_id: &str, topic: &TopicName, prepared: &Prepared, index: usize) -> String {
    let draft = &prepared.request.drafts[index];
    let mut out = format!(r#""cluster_id":{},"topic_name":"{topic}""#, Value::from(cluster_id));
    for (part, bytes) in RecordPart::ALL.into_iter().zip([&draft.record.key, &draft.record.value]) {
        let Some(encoding) = draft.encodings[part as usize] else { continue };
        let _ = write!(out, r#","{}":{{"#, part.name());
        let type_name = match encoding {
            Encoding::Plain(format) => format.type_name(),
            Encoding::Schema(schema) => {
                let schema = &prepared.schemas[schema];
                let _ = write!(out, r#""schema_id":{},"#, schema.id);
                if let Some((subject, version)) = &schema.version {
                    let _ = write!(out, r#""subject":{},"schema_version":{version},"#, Value::from(subject.as_str()));
                }
                Format::of_schema(schema.format()).map_or(schema.format().name(), Format::type_name)
            }
        };
        let _ = write!(out, r#""type":"{type_name}","size":{}}}"#, bytes.as_ref().map_or(0, Bytes::len));
    }
    out
}

/// The reply to a written record. `id` is that of a batch's entry.
pub(super) fn success(
    id: Option<&str>,
    description: &str,
    Written { partition, offset, timestamp }: Written,
) -> String {
    let mut out = id.map_or_else(|| r#"{"error_code":200"#.to_owned(), |id| format!(r#"{{"id":{}"#, Value::from(id)));
    let _ = write!(out, r#",{description},"partition_id":{partition},"offset":{offset}"#);
    if let Ok(time) = jiff::Timestamp::from_millisecond(timestamp) {
        let _ = write!(out, r#","timestamp":"{time}""#);
    }
    out + "}"
}

/// Unlike with Confluent, a failure has its own status.
pub(super) async fn produce_one(call: &Call, target: Target, body: Bytes) -> Outcome {
    let topic = target.topic.clone();
    let prepared = prepare_record(call, target, body).await?;
    let description = describe(&call.cluster_id().await?, &topic, &prepared, 0);
    let results = Results::write(call, &topic, prepared, description.len()).await?;
    let (status, body) = match &results.records[0] {
        Ok(written) => (StatusCode::OK, success(None, &description, *written)),
        Err(failure) => {
            let error = record_error(failure, false);
            (error.status, error.to_json(call.api).to_string())
        }
    };
    Ok(results.respond(status, JSON, body + "\r\n"))
}

pub(super) async fn produce_batch(mut call: Call) -> Outcome {
    let (target, body) = (json_target(&call)?, std::mem::take(&mut call.body));
    let topic = target.topic.clone();
    let mut prepared = Prepared::new(&call, body, Arc::new(move |body| parse_batch(&target, body))).await?;
    let (cluster_id, ids) = (call.cluster_id().await?, std::mem::take(&mut prepared.request.ids));
    let descriptions: Vec<_> = (0..ids.len()).map(|index| describe(&cluster_id, &topic, &prepared, index)).collect();
    // An escape has up to 6 bytes.
    let bytes = ids.iter().zip(&descriptions).map(|(id, description)| 6 * id.len() + description.len()).sum();
    let results = Results::write(&call, &topic, prepared, bytes).await?;
    let (mut successes, mut failures) = (Vec::new(), Vec::new());
    for ((id, description), result) in ids.into_iter().zip(descriptions).zip(&results.records) {
        match result {
            Ok(written) => successes.push(success(Some(&id), &description, *written)),
            Err(failure) => {
                let mut entry = record_error(failure, true).to_json(call.api);
                entry["id"] = id.into();
                failures.push(entry.to_string());
            }
        }
    }
    let body = format!(r#"{{"successes":[{}],"failures":[{}]}}"#, successes.join(","), failures.join(","));
    Ok(results.respond(StatusCode::MULTI_STATUS, JSON, body))
}
