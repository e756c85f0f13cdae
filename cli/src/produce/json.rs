// SPDX-License-Identifier: Apache-2.0
//! Reads the lines of `odradek consume --output json`.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use odradek_client::NewRecord;
use odradek_records::RecordPart;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::encoding::Encoders;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    key: Option<String>,
    #[serde(default)]
    key_base64: bool,
    key_size: Option<u64>,
    key_schema: Option<IgnoredAny>,
    value_schema: Option<IgnoredAny>,
    #[serde(flatten)]
    value: Value,
    #[serde(default)]
    headers: Vec<Header>,
    header_count: Option<u64>,
    timestamp: Option<i64>,
}

#[derive(Deserialize)]
struct Header {
    key: String,
    #[serde(flatten)]
    value: Value,
}

#[derive(Deserialize)]
struct Value {
    /// Required, so that a misspelt name does not write a tombstone.
    #[serde(rename = "value", deserialize_with = "Option::deserialize")]
    text: Option<String>,
    #[serde(rename = "valueBase64", default)]
    is_base64: bool,
    #[serde(rename = "valueSize")]
    whole_size: Option<u64>,
}

const SHORTENED: &str = "has only the preview of a record";

impl Value {
    fn decode(self) -> Result<Option<Bytes>, String> {
        match self.text {
            _ if self.whole_size.is_some() => Err(SHORTENED.to_owned()),
            Some(text) if self.is_base64 => STANDARD
                .decode(text)
                .map(|bytes| Some(bytes.into()))
                .map_err(|error| format!("has invalid base64: {error}")),
            text => Ok(text.map(Bytes::from)),
        }
    }
}

/// Ignores topic, partition and offset. An error completes "line 7".
pub(super) fn record(line: &[u8], now: i64, encoders: &Encoders) -> Result<NewRecord, String> {
    let record: Record = serde_json::from_slice(line).map_err(|error| {
        let reason = error.to_string().replace(" at line 1 ", " at ");
        format!(r#"is not a record such as {{"key":"a","value":"b"}}: {reason}"#)
    })?;
    if record.header_count.is_some() {
        return Err(SHORTENED.to_owned());
    }
    for (part, schema) in RecordPart::ALL.into_iter().zip([record.key_schema, record.value_schema]) {
        if schema.is_some() && !encoders.encodes(part) {
            return Err(format!("has a decoded {0}; read it with `consume --raw`, or add --{0}-schema", part.name()));
        }
    }
    let timestamp = record.timestamp.unwrap_or(now);
    if timestamp < -1 {
        return Err("has a timestamp below -1".to_owned());
    }
    let headers = record.headers.into_iter().map(|header| Ok((header.key.into(), header.value.decode()?)));
    Ok(NewRecord {
        key: Value { text: record.key, is_base64: record.key_base64, whole_size: record.key_size }.decode()?,
        value: record.value.decode()?,
        headers: headers.collect::<Result<_, String>>()?,
        timestamp,
    })
}
