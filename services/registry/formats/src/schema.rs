// SPDX-License-Identifier: Apache-2.0
//! A parsed schema of any format.

use std::collections::BTreeSet;
use std::fmt;

use crate::avro::AvroSchema;
use crate::budget::{Budget, MAX_DEPENDENCIES, MAX_MESSAGES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
use crate::error::{Error, shorten};
use crate::format::{Dependency, Direction, Format, Notation};
use crate::json::Json;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::tagging::{EntityTags, TagEditor};
use crate::xsd::XsdSchema;

/// A valid schema with its dependencies. Threads can share it.
pub struct Schema(pub(crate) Parsed);

pub(crate) enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
    Xsd(Box<XsdSchema>),
}

impl fmt::Debug for Schema {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.format(), self.canonical_text())
    }
}

impl Schema {
    /// Parses a schema. The text of Protobuf may also be a `FileDescriptorProto` in base64.
    ///
    /// `dependencies` has the direct and the indirect references: each name once, and after its own dependencies.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the schema breaks a rule of its format, and [`Error::TooLarge`] if it exceeds the
    /// limits on size or references. Also fails if it is nested too deeply or `budget` runs out.
    pub fn parse(
        format: Format,
        text: &str,
        dependencies: &[Dependency<'_>],
        budget: &mut Budget,
    ) -> Result<Self, Error> {
        if text.len() > MAX_SCHEMA_BYTES {
            return Err(Error::TooLarge(format!("the schema has more than {MAX_SCHEMA_BYTES} bytes")));
        }
        if dependencies.len() > MAX_DEPENDENCIES {
            return Err(Error::TooLarge(format!("the schema has more than {MAX_DEPENDENCIES} references")));
        }
        if text.len() + dependencies.iter().map(|dependency| dependency.text.len()).sum::<usize>() > MAX_TOTAL_BYTES {
            return Err(Error::TooLarge(format!("the schema and its references exceed {MAX_TOTAL_BYTES} bytes")));
        }
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(Box::new(AvroSchema::parse(text, dependencies, budget)?)),
            Format::Json => Parsed::Json(Box::new(JsonSchema::parse(text, dependencies, budget)?)),
            Format::Protobuf => Parsed::Protobuf(Box::new(ProtobufSchema::parse(text, dependencies, budget)?)),
            Format::Xsd => Parsed::Xsd(Box::new(XsdSchema::parse(text, dependencies, budget)?)),
        }))
    }

    /// Applies the rules of the setting `validateNewSchemas`, which stored and imported schemas need not follow.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if an Avro schema or one of its dependencies has an invalid name, namespace or
    /// default. Also fails if a default is nested too deeply or `budget` runs out.
    pub fn validate_new(&self, budget: &mut Budget) -> Result<(), Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.validate_new(budget),
            Parsed::Json(_) | Parsed::Protobuf(_) | Parsed::Xsd(_) => Ok(()),
        }
    }

    /// Applies the rules of the setting `validateFields` that do not depend on metadata. For the remaining rule, see
    /// [`Schema::top_level_fields`].
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a Protobuf file lacks an import or uses a reserved number or name, or if a
    /// top-level property of a JSON Schema begins with `$$`. Also fails if `budget` runs out.
    pub fn validate_fields(&self, budget: &mut Budget) -> Result<(), Error> {
        match &self.0 {
            Parsed::Json(schema) => schema.validate_fields(budget),
            Parsed::Protobuf(schema) => schema.validate_fields(budget),
            Parsed::Avro(_) | Parsed::Xsd(_) => Ok(()),
        }
    }

    /// The names that `validateFields` compares with the metadata property `confluent:reserved`: the fields of an Avro
    /// record, the `properties` of a JSON Schema, or the fields of all top-level messages, except those in a oneof.
    ///
    /// # Errors
    /// Fails if `budget` runs out.
    pub fn top_level_fields(&self, budget: &mut Budget) -> Result<BTreeSet<String>, Error> {
        let names = match &self.0 {
            Parsed::Avro(schema) => schema.top_level_fields(),
            Parsed::Json(schema) => schema.top_level_fields(budget)?,
            Parsed::Protobuf(schema) => schema.top_level_fields(),
            Parsed::Xsd(_) => Vec::new(),
        };
        budget.spend_bytes(names.iter().map(|name| 2 * size_of::<String>() + name.len()).sum())?;
        Ok(names.into_iter().collect())
    }

    /// The language of the schema.
    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Json(_) => Format::Json,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Xsd(_) => Format::Xsd,
        }
    }

    /// The name for Confluent's `RecordNameStrategy`: that of the Avro type or of the first message, or the `title`.
    pub fn record_name(&self) -> Option<&str> {
        match &self.0 {
            Parsed::Avro(schema) => schema.record_name(),
            Parsed::Json(schema) => schema.title.as_deref(),
            Parsed::Protobuf(schema) => schema.record_name(),
            Parsed::Xsd(_) => None,
        }
    }

    /// The text that the registry stores and returns.
    pub fn canonical_text(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.canonical_text(),
            Parsed::Json(schema) => schema.canonical_text(),
            Parsed::Protobuf(schema) => schema.canonical_text(),
            Parsed::Xsd(schema) => schema.canonical_text(),
        }
    }

    /// The text that the registry stores with `normalize=true`: all is sorted whose order has no meaning.
    ///
    /// # Errors
    /// Fails if `budget` runs out, or if the schema is nested too deeply.
    pub fn normalized_text(&self, budget: &mut Budget) -> Result<String, Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.normalized_text(budget),
            Parsed::Json(schema) => schema.normalized_text(budget),
            Parsed::Protobuf(schema) => schema.normalized_text(budget),
            Parsed::Xsd(schema) => Ok(schema.canonical_text().to_owned()),
        }
    }

    /// A text that is equal for two spellings of the same schema. It is for comparing, and must not be stored.
    ///
    /// Avro's includes the types of the dependencies. For the other formats the caller also compares the references.
    ///
    /// # Errors
    /// Fails if `budget` runs out, or if the schema is nested too deeply.
    pub fn identity(&self, budget: &mut Budget) -> Result<String, Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.identity(budget),
            Parsed::Json(schema) => Ok(schema.canonical_text().to_owned()),
            Parsed::Protobuf(schema) => schema.identity(budget),
            Parsed::Xsd(schema) => schema.identity(budget),
        }
    }

    /// The text for the API's parameter `format`: Protobuf knows `serialized` (the descriptor in base64) and
    /// `ignore_extensions`, and Avro knows `resolved` (with the types of the dependencies). Any other value gives the
    /// canonical text.
    ///
    /// # Errors
    /// Fails if `budget` runs out, or if the schema is nested too deeply.
    pub fn formatted_text(&self, format: &str, budget: &mut Budget) -> Result<String, Error> {
        match &self.0 {
            Parsed::Avro(schema) if format.eq_ignore_ascii_case("resolved") => schema.resolved_text(budget),
            Parsed::Protobuf(schema) if format.eq_ignore_ascii_case("serialized") => schema.serialized_text(budget),
            Parsed::Protobuf(schema) if format.eq_ignore_ascii_case("ignore_extensions") => {
                schema.text_without_extensions(budget)
            }
            _ => Ok(self.canonical_text().to_owned()),
        }
    }

    /// Lists the tagged records and fields of the schema's own text.
    ///
    /// # Errors
    /// Fails if `budget` runs out.
    pub fn tags(&self, budget: &mut Budget) -> Result<Vec<EntityTags>, Error> {
        let mut editor = TagEditor::default();
        self.visit_tags(&mut editor, budget)?;
        Ok(editor.found)
    }

    /// Returns the text after first adding and then removing tags. The text may not be canonical, so the caller parses
    /// it like the text of a request, with the same dependencies.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a path names no record or field of the schema's own text, which is always the case
    /// for XSD. Also fails if `budget` runs out.
    pub fn tagged_text(&self, add: &[EntityTags], remove: &[EntityTags], budget: &mut Budget) -> Result<String, Error> {
        let mut editor = TagEditor::new(add, remove, budget)?;
        let text = self.visit_tags(&mut editor, budget)?;
        editor.check_applied()?;
        Ok(text)
    }

    /// Passes each record and field to `editor`, and returns the edited text.
    fn visit_tags(&self, editor: &mut TagEditor, budget: &mut Budget) -> Result<String, Error> {
        budget.spend_bytes(self.canonical_text().len())?;
        match &self.0 {
            Parsed::Avro(schema) => schema.visit_tags(editor, budget),
            Parsed::Json(schema) => schema.visit_tags(editor, budget),
            Parsed::Protobuf(schema) => schema.visit_tags(editor, budget),
            Parsed::Xsd(schema) => Ok(schema.canonical_text().to_owned()),
        }
    }

    /// Compares this new version with an old one. Returns up to [`MAX_MESSAGES`] incompatibilities in the words of
    /// Confluent's registry, and none if the versions are compatible.
    ///
    /// # Errors
    /// Fails if `budget` runs out, or if the schemas are nested too deeply. An incompatibility is not an error.
    pub fn compare(&self, old: &Self, direction: Direction, budget: &mut Budget) -> Result<Vec<String>, Error> {
        let reader_and_writer = match direction {
            Direction::Backward => (&self.0, &old.0),
            Direction::Forward => (&old.0, &self.0),
        };
        let messages = match reader_and_writer {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.check_reads(writer, direction, budget)?,
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.check_reads(writer, direction, budget)?,
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.check_reads(writer, direction, budget)?,
            (Parsed::Xsd(reader), Parsed::Xsd(writer)) => reader.check_reads(writer, direction, budget)?,
            _ => vec!["Incompatible because of different schema type".to_owned()],
        };
        Ok(messages.into_iter().take(MAX_MESSAGES).map(shorten).collect())
    }

    /// Decodes the bytes that follow the schema id in a record. Those of Protobuf begin with the message indexes.
    ///
    /// An Avro union gives its value without the name of the branch. An XML document gives a string.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the bytes cannot be decoded with this schema. Also fails if the value is nested
    /// too deeply or `budget` runs out.
    pub fn decode(&self, bytes: &[u8], budget: &mut Budget) -> Result<Json, Error> {
        self.decode_as(Notation::Plain, bytes, budget)
    }

    /// As [`Schema::decode`], in either notation.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the bytes cannot be decoded with this schema. Also fails if the value is nested
    /// too deeply or `budget` runs out.
    pub fn decode_as(&self, notation: Notation, bytes: &[u8], budget: &mut Budget) -> Result<Json, Error> {
        let text = || str::from_utf8(bytes).map_err(|error| Error::invalid(error.to_string()));
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(notation, bytes, budget),
            Parsed::Json(_) => Json::parse(text()?, budget),
            Parsed::Protobuf(schema) => schema.decode(notation, bytes, budget),
            Parsed::Xsd(_) => {
                budget.spend_bytes(bytes.len())?;
                Ok(Json::from(text()?))
            }
        }
    }

    /// Identifies the Protobuf message that these bytes contain, among the messages of the schema. The bytes are the
    /// input of [`Schema::decode`]. For other formats, the result is 0.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the message indexes name no message.
    pub fn message_of(&self, bytes: &[u8]) -> Result<usize, Error> {
        match &self.0 {
            Parsed::Protobuf(schema) => Ok(schema.find_message(bytes)?.0),
            Parsed::Avro(_) | Parsed::Json(_) | Parsed::Xsd(_) => Ok(0),
        }
    }

    /// The reverse of [`Schema::decode`].
    ///
    /// `message` names a message of Protobuf; the default is the first one of the file.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the value does not match the schema (XSD only requires a string), or if the
    /// Protobuf message is unknown. Also fails if the value is nested too deeply or `budget` runs out.
    pub fn encode(&self, value: &Json, message: Option<&str>, budget: &mut Budget) -> Result<Vec<u8>, Error> {
        self.encode_as(Notation::Plain, value, message, budget)
    }

    /// As [`Schema::encode`]. Both notations are accepted; `notation` decides if a value has a meaning in each.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the value does not match the schema (XSD only requires a string), or if the
    /// Protobuf message is unknown. Also fails if the value is nested too deeply or `budget` runs out.
    pub fn encode_as(
        &self,
        notation: Notation,
        value: &Json,
        message: Option<&str>,
        budget: &mut Budget,
    ) -> Result<Vec<u8>, Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(notation, value, budget),
            Parsed::Json(schema) => schema.validate(value, budget).map(|()| value.to_string().into_bytes()),
            Parsed::Protobuf(schema) => schema.encode(value, message, budget),
            Parsed::Xsd(_) => value.as_str().map(Vec::from).ok_or_else(|| Error::invalid("expected XML in a string")),
        }
    }
}
