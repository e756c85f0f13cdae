// SPDX-License-Identifier: Apache-2.0
//! Encodes JSON as Confluent's serialisers do. Registers no schema.

use std::str::FromStr;

use bytes::Bytes;
use odradek_client::NewRecord;
use odradek_records::{RecordPart, SchemaId};
use odradek_registry_formats::{Format, Json, Schema};

use crate::connection::Registry;
use crate::error::Error;
use crate::framing::with_id;
use crate::loader::{Loader, in_time};

/// Selects a schema: `latest`, the number of a version, or `id:N`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaChoice {
    /// `None` is the latest version of the subject.
    Version(Option<i32>),
    Id(i32),
}

impl FromStr for SchemaChoice {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match (text.strip_prefix("id:").map(str::parse), text.parse()) {
            _ if text == "latest" => Ok(Self::Version(None)),
            (Some(Ok(id @ 1..)), _) => Ok(Self::Id(id)),
            (_, Ok(version @ 1..)) => Ok(Self::Version(Some(version))),
            _ => Err(Error::Invalid("expected `latest`, a version such as `2`, or an id such as `id:7`".to_owned())),
        }
    }
}

/// Encodes keys or values with one schema.
#[derive(Debug)]
pub struct Encoder {
    loader: Loader,
    id: i32,
    schema: Schema,
    message: Option<String>,
}

impl Encoder {
    /// Loads the schema. `message` names a message of Protobuf; the default is the first one of the file.
    ///
    /// # Errors
    /// Fails if the schema or its references cannot be fetched in time or parsed, or if `message` is given for a format
    /// other than Protobuf.
    pub async fn load(
        registry: &Registry,
        loader: &Loader,
        subject: &str,
        choice: SchemaChoice,
        message: Option<String>,
    ) -> Result<Self, Error> {
        let (id, (schema, _)) = match choice {
            SchemaChoice::Id(id) => (id, in_time(loader.load(registry, subject, SchemaId::Number(id))).await?),
            SchemaChoice::Version(version) => {
                let found = Box::pin(registry.version_to_write(subject, version)).await?;
                (found.id, in_time(loader.parse(registry, found.into())).await?)
            }
        };
        check_message(id, &schema, message.as_deref())?;
        Ok(Self { loader: loader.clone(), id, schema, message })
    }

    /// Replaces the key or the value of a record. Null stays null. May block.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the input is malformed, does not match the schema, or is too complex to encode.
    pub fn encode_part(&self, record: &mut NewRecord, part: RecordPart) -> Result<(), Error> {
        let bytes = if part == RecordPart::Key { &mut record.key } else { &mut record.value };
        *bytes = bytes.as_deref().map(|text| self.encode(text)).transpose()?;
        // Readers would prefer the id in this header.
        record.headers.retain(|(name, _)| name != part.header());
        Ok(())
    }

    /// Encodes JSON. A single string, such as a key or an XML document, needs no quotation marks.
    fn encode(&self, text: &[u8]) -> Result<Bytes, Error> {
        let text = str::from_utf8(text).map_err(|error| Error::Invalid(error.to_string()))?;
        let ((_memory, mut budget), message) = (self.loader.reserve(), self.message.as_deref());
        let mut encoded =
            Json::parse(text, &mut budget).and_then(|value| self.schema.encode(&value, message, &mut budget));
        // A wrong object must not pass as a string, which a JSON Schema without `type` would accept.
        let may_be_string = self.schema.canonical_text() == r#""string""# || !text.trim_start().starts_with(['{', '[']);
        if encoded.is_err() && may_be_string {
            encoded = self.schema.encode(&Json::from(text), message, &mut budget).or(encoded);
        }
        let payload = encoded.map_err(|error| Error::Invalid(format!("schema {} does not match: {error}", self.id)))?;
        Ok(with_id(self.id, &payload).into())
    }
}

/// Rejects the name of a message if the format would ignore it.
pub(crate) fn check_message(id: i32, schema: &Schema, message: Option<&str>) -> Result<(), Error> {
    if message.is_some() && schema.format() != Format::Protobuf {
        return Err(Error::Invalid(format!("only Protobuf has messages, and schema {id} is {}", schema.format())));
    }
    Ok(())
}
