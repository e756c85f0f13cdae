// SPDX-License-Identifier: Apache-2.0
//! The embedded formats of API v2, which v3 calls types.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use odradek_registry_formats::Format as SchemaFormat;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;

/// Java's decoders need no padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// How keys and values appear in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    Binary,
    Json,
    Text,
    Avro,
    JsonSchema,
    Protobuf,
}

impl Format {
    pub(crate) const ALL: [Self; 6] =
        [Self::Binary, Self::Json, Self::Text, Self::Avro, Self::JsonSchema, Self::Protobuf];
    /// In the order of [`Self::ALL`].
    pub(crate) const MEDIA_TYPES: [&str; 6] = [
        "application/vnd.kafka.binary.v2+json",
        "application/vnd.kafka.json.v2+json",
        "application/vnd.kafka.text.v2+json",
        "application/vnd.kafka.avro.v2+json",
        "application/vnd.kafka.jsonschema.v2+json",
        "application/vnd.kafka.protobuf.v2+json",
    ];

    /// The name in v2.
    pub(crate) fn name(self) -> &'static str {
        ["binary", "json", "text", "avro", "jsonschema", "protobuf"][self as usize]
    }

    /// The name in v3.
    pub(crate) fn type_name(self) -> &'static str {
        ["BINARY", "JSON", "STRING", "AVRO", "JSONSCHEMA", "PROTOBUF"][self as usize]
    }

    /// Accepts the names of v2 and v3, in any case.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|format| name.eq_ignore_ascii_case(format.name()) || name.eq_ignore_ascii_case(format.type_name()))
    }

    pub(crate) fn media_type(self) -> &'static str {
        Self::MEDIA_TYPES[self as usize]
    }

    /// Ignores parameters, such as `charset`.
    pub(crate) fn from_media_type(text: &str) -> Option<Self> {
        let essence = text.split(';').next()?.trim();
        Self::ALL.into_iter().find(|format| essence.eq_ignore_ascii_case(format.media_type()))
    }

    pub(crate) fn schema_format(self) -> Option<SchemaFormat> {
        match self {
            Self::Binary | Self::Json | Self::Text => None,
            Self::Avro => Some(SchemaFormat::Avro),
            Self::JsonSchema => Some(SchemaFormat::Json),
            Self::Protobuf => Some(SchemaFormat::Protobuf),
        }
    }

    /// `None` for XSD.
    pub(crate) fn of_schema(schema: SchemaFormat) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.schema_format() == Some(schema))
    }

    pub(crate) fn has_schema(self) -> bool {
        self.schema_format().is_some()
    }

    /// The bytes that a JSON value stands for; null is a tombstone. A format with a schema keeps the text for its encoder.
    pub(crate) fn parse(self, json: &str) -> Result<Option<Bytes>, ApiError> {
        let string = || serde_json::from_str::<String>(json).ok();
        Ok(Some(match self {
            _ if json == "null" => return Ok(None),
            Self::Binary => {
                let bytes = string().and_then(|text| BASE64.decode(text).ok());
                bytes.ok_or_else(|| ApiError::new(42203, "expected a string in base64"))?.into()
            }
            Self::Text => string().ok_or_else(|| ApiError::new(42203, "expected a string of Unicode"))?.into(),
            Self::Json | Self::Avro | Self::JsonSchema | Self::Protobuf => Bytes::copy_from_slice(json.as_bytes()),
        }))
    }
}
