// SPDX-License-Identifier: Apache-2.0
//! Writing with API v2, in Confluent's and in Strimzi's dialect.

use std::fmt::{self, Write as _};
use std::sync::Arc;

use odradek_client::Written;
use odradek_records::RecordPart;
use odradek_registry_client::{Selector, SubjectName, subject_of};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::prepared::{Prepared, target_of};
use super::request::{Draft, Request, SchemaMembers, Target, invalid, unknown_field};
use super::results::Results;
use crate::call::{Call, Outcome, no_content};
use crate::error::{ApiError, JSON, V2_JSON};
use crate::formats::{Format, JsonReader, read_json};
use crate::options::Dialect;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Parameters {
    /// If `true`, a successful request returns status 204 and no body, as in Strimzi's Bridge. The proxy still waits
    /// for the brokers.
    #[serde(default, rename = "async")]
    omits_offsets: String,
}

pub(super) async fn produce(mut call: Call) -> Outcome {
    let partition = if call.param("partition").is_empty() { None } else { Some(call.partition()?) };
    let (target, dialect) = (target_of(&call, partition)?, call.proxy.options.dialect);
    let format = match call.media_type().as_str() {
        JSON => Format::Json,
        V2_JSON => Format::Binary,
        other => Format::from_media_type(other).ok_or_else(|| {
            let names = Format::ALL.map(Format::name).join(", ");
            ApiError::new(
                415,
                format!("`Content-Type` must be application/vnd.kafka.FORMAT.v2+json, with one of {names}"),
            )
        })?,
    };
    let omits_offsets = match call.query::<Parameters>()?.omits_offsets.to_ascii_lowercase().as_str() {
        "true" => true,
        "false" | "" => false,
        _ => return Err(ApiError::bad_request("`async` must be true or false")),
    };
    let (topic, body) = (target.topic.clone(), std::mem::take(&mut call.body));
    let prepared = Prepared::new(&call, body, Arc::new(move |body| parse(&target, format, dialect, body))).await?;
    let [key_id, value_id] = RecordPart::ALL.map(|part| {
        let index = prepared.request.schemas.iter().position(|schema| schema.part == part);
        Value::from(index.map(|index| prepared.schemas[index].id))
    });
    let results = Results::write(&call, &topic, prepared, 0).await?;
    if omits_offsets && results.error().is_none() {
        return no_content();
    }
    if dialect == Dialect::Strimzi && !format.has_schema() {
        return Ok(results.respond_with_offsets(&call, "", strimzi_entry));
    }
    let ids = format!(r#""key_schema_id":{key_id},"value_schema_id":{value_id}"#);
    Ok(results.respond_with_offsets(&call, &ids, confluent_entry))
}

fn confluent_entry(out: &mut String, result: Result<Written, ApiError>) -> fmt::Result {
    match result {
        Ok(Written { partition, offset, .. }) => {
            write!(out, r#"{{"partition":{partition},"offset":{offset},"error_code":null,"error":null}}"#)
        }
        Err(ApiError { code, message, .. }) => {
            write!(out, r#"{{"partition":null,"offset":null,"error_code":{code},"error":{}}}"#, Value::from(message))
        }
    }
}

/// Strimzi's callers recognise a failure by the presence of `error_code`.
fn strimzi_entry(out: &mut String, result: Result<Written, ApiError>) -> fmt::Result {
    match result {
        Ok(Written { partition, offset, .. }) => write!(out, r#"{{"partition":{partition},"offset":{offset}}}"#),
        Err(ApiError { status, message, .. }) => {
            write!(out, r#"{{"error_code":{},"message":{}}}"#, status.as_u16(), Value::from(message))
        }
    }
}

pub(super) fn parse(target: &Target, format: Format, dialect: Dialect, body: &[u8]) -> Result<Request, ApiError> {
    let (mut request, mut key, mut value) = (Request::default(), SchemaMembers::default(), SchemaMembers::default());
    read_json(if body.is_empty() { b"{}" } else { body }, &mut |json| {
        json.object(&mut |member, json| match member {
            "records" => json.array("record", &mut |json| request.push(read_record(target, format, dialect, json)?)),
            "key_schema" => key.read_text(json),
            "value_schema" => value.read_text(json),
            "key_schema_id" => json.integer().map(|id| key.id = id),
            "value_schema_id" => json.integer().map(|id| value.id = id),
            _ => Err(unknown_field()),
        })
    })?;
    if request.drafts.is_empty() {
        return Err(invalid(r#"expected at least one record, as in {"records":[{"value":...}]}"#));
    }
    if !format.has_schema() {
        if key.names_schema() || value.names_schema() {
            return Err(invalid("a schema needs the `Content-Type` of avro, jsonschema or protobuf"));
        }
        return Ok(request);
    }
    for (part, members, missing) in [(RecordPart::Key, key, 42201), (RecordPart::Value, value, 42202)] {
        if let Some(source) = members.into_source(Some(format))? {
            let subject = SubjectName::Exact(subject_of(&target.topic, part));
            let encoding = request.add_schema(part, Selector { subject, source, message: None }, Some(format))?;
            for draft in &mut request.drafts {
                draft.encodings[part as usize] = Some(encoding);
            }
        } else if let Some(index) = request.drafts.iter_mut().position(|draft| draft.part(part).is_some()) {
            let name = part.name();
            return Err(ApiError::new(
                missing,
                format!("record {index}: a {name} needs `{name}_schema` or `{name}_schema_id`"),
            ));
        }
    }
    Ok(request)
}

fn read_record(
    target: &Target,
    format: Format,
    dialect: Dialect,
    json: &mut JsonReader<'_>,
) -> Result<Draft, ApiError> {
    let mut draft = target.draft();
    json.object(&mut |member, json| {
        match member {
            "key" => draft.record.key = format.parse(json.raw()?)?,
            "value" => draft.record.value = format.parse(json.raw()?)?,
            "partition" => draft.partition = json.integer()?.or(target.partition),
            "timestamp" => draft.record.timestamp = json.integer()?.unwrap_or(target.now),
            "headers" => draft.read_headers(json)?,
            _ => return Err(unknown_field()),
        }
        Ok(())
    })?;
    // With Confluent the partition of the record applies.
    if dialect == Dialect::Strimzi && target.partition.is_some() && draft.partition != target.partition {
        return Err(invalid("the record and the path name different partitions"));
    }
    Ok(draft)
}
