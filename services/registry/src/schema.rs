// SPDX-License-Identifier: Apache-2.0
//! Schemas as the registry stores them: unparsed text with references, metadata and rules.

use std::fmt;
use std::sync::Arc;

use md5::{Digest, Md5};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::attributes::{METADATA, RULE_SET};
use crate::bounds::{MAX_NAME_BYTES, MAX_REFERENCES, MAX_SCHEMA_BYTES};
use crate::edits::Edits;
use crate::error::{Error, ErrorCode};
use crate::json::{self, Object};
use crate::rules;
use crate::subject::{Subject, VersionSelector};

const DEFAULT_TYPE: &str = "AVRO";

/// The MD5 of a schema, which is the same in every registry. It can be made to collide, so it never decides equality.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// Reads the form of a UUID, with or without hyphens.
    pub fn parse(text: &str) -> Option<Self> {
        Uuid::try_parse(text).ok().map(|uuid| Self(uuid.into_bytes()))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Uuid::from_bytes(self.0).fmt(formatter)
    }
}

/// The use of one schema by another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Reference {
    /// The type, file or URL in the text of the referring schema.
    pub name: String,
    /// Without a context, the subject is in that of the referring schema.
    pub subject: String,
    /// In a request, -1 is the latest version.
    pub version: i32,
}

impl Reference {
    /// The subject that is meant in a schema of `parent`.
    pub fn target(&self, parent: &Subject) -> Subject {
        parent.qualify(&self.subject)
    }

    fn from_json(value: &Value) -> Result<Self, Error> {
        let object = value.as_object().ok_or_else(|| json::invalid_field("references"))?;
        Ok(Self {
            name: json::required_text(object, "name")?.to_owned(),
            subject: json::required_text(object, "subject")?.to_owned(),
            version: json::required_number(object, "version")?,
        })
    }

    fn to_json(&self) -> Value {
        json!({"name": self.name, "subject": self.subject, "version": self.version})
    }
}

/// All that an id stands for.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Schema {
    /// Such as `AVRO`. The log of another registry may have types that this one cannot parse.
    pub schema_type: String,
    /// The definition.
    pub text: Arc<str>,
    /// The schemas that the text uses directly.
    pub references: Vec<Reference>,
    /// Tags and properties.
    pub metadata: Option<Value>,
    /// Rules that clients run.
    pub rule_set: Option<Value>,
}

impl Schema {
    pub(crate) fn from_json(object: &Object) -> Result<Self, Error> {
        let references = match json::field(object, "references") {
            None => Vec::new(),
            Some(Value::Array(items)) => items.iter().map(Reference::from_json).collect::<Result<_, _>>()?,
            Some(_) => return Err(json::invalid_field("references")),
        };
        let schema_type = json::text(object, "schemaType")?.filter(|name| !name.is_empty());
        Ok(Self {
            schema_type: schema_type.unwrap_or(DEFAULT_TYPE).to_owned(),
            text: json::text(object, "schema")?.unwrap_or_default().into(),
            references,
            metadata: METADATA.read_stored(object, "metadata"),
            rule_set: RULE_SET.read_stored(object, "ruleSet"),
        })
    }

    /// The fields of a response. Those with default values are left out, as old clients fail on unknown fields.
    pub fn to_json(&self) -> Map<String, Value> {
        let fields = [
            ("schema", Some(Value::from(&*self.text))),
            ("schemaType", (self.schema_type != DEFAULT_TYPE).then(|| self.schema_type.as_str().into())),
            (
                "references",
                (!self.references.is_empty()).then(|| self.references.iter().map(Reference::to_json).collect()),
            ),
            ("metadata", self.metadata.clone()),
            ("ruleSet", self.rule_set.clone()),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// Covers the same bytes as `Schema.updateHash` of Confluent's client.
    pub(crate) fn guid(&self) -> Guid {
        let mut digest = Md5::new();
        digest.update(self.text.as_bytes());
        for reference in &self.references {
            digest.update(reference.name.as_bytes());
            digest.update(reference.subject.as_bytes());
            digest.update(reference.version.to_be_bytes());
        }
        for (shape, value) in [(METADATA, &self.metadata), (RULE_SET, &self.rule_set)] {
            if let Some(value) = value {
                digest.update([1]);
                shape.hash(value, &mut digest);
            }
        }
        Guid(digest.finalize().into())
    }

    /// Whether the rule set contains a rule of this type, such as `ENCRYPT`.
    pub fn has_rule_of_type(&self, rule_type: &str) -> bool {
        self.rule_set.as_ref().is_some_and(|rule_set| rules::has_type(rule_set, rule_type))
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?["properties"][name].as_str()
    }

    /// An estimate of the memory that the versions with this schema share.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.text.len() + self.metadata.iter().chain(&self.rule_set).map(json::memory_bytes).sum::<usize>()
    }

    /// An estimate of the memory of the references, with their entries in an index.
    pub(crate) fn reference_bytes(&self) -> usize {
        self.references.iter().map(|used| 320 + used.name.len() + 2 * used.subject.len()).sum()
    }

    pub(crate) fn check_size(&self) -> Result<(), Error> {
        let is_long = |reference: &Reference| reference.name.len().max(reference.subject.len()) > MAX_NAME_BYTES;
        let message = if self.text.len() > MAX_SCHEMA_BYTES {
            format!("The schema has more than {MAX_SCHEMA_BYTES} bytes")
        } else if self.references.len() > MAX_REFERENCES {
            format!("The schema has more than {MAX_REFERENCES} references")
        } else if self.references.iter().any(is_long) || self.schema_type.len() > MAX_NAME_BYTES {
            format!("The name of a type, a reference or a subject has more than {MAX_NAME_BYTES} bytes")
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorCode::TooLarge, message))
    }
}

/// One version of a subject.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The subject that has the version.
    pub subject: Subject,
    /// From 1.
    pub version: i32,
    /// The schema's number in the subject's context.
    pub id: i32,
    /// The schema's digest.
    pub guid: Guid,
    /// Shared by all versions with an equal schema.
    pub schema: Arc<Schema>,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
    /// The timestamp of its record.
    pub timestamp_ms: i64,
    /// The offset of its record.
    pub offset: i64,
    /// The offset at which the subject got this id, if that was in an earlier record, which compaction may have removed.
    pub(crate) first_offset: Option<i64>,
}

impl Version {
    /// Decides between subjects with the same name and id in several contexts. It is `None` in the default context,
    /// which always comes first.
    pub(crate) fn registration_offset(&self) -> Option<i64> {
        // A copy of a compacted topic has lower offsets than the original.
        (!self.subject.is_in_default_context()).then(|| self.first_offset.unwrap_or(self.offset).min(self.offset))
    }

    /// The fields of [`Schema::to_json`] with `subject`, `version` and `id`.
    pub fn to_json(&self) -> Map<String, Value> {
        let mut object = self.schema.to_json();
        object.insert("subject".to_owned(), self.subject.to_string().into());
        object.insert("version".to_owned(), self.version.into());
        object.insert("id".to_owned(), self.id.into());
        object
    }

    /// The field `references`, with each subject outside of the default context under its qualified name.
    pub fn qualified_references(&self) -> Value {
        let qualify = |used: &Reference| Reference { subject: used.target(&self.subject).to_string(), ..used.clone() };
        self.schema.references.iter().map(|used| qualify(used).to_json()).collect()
    }

    /// An estimate of the memory for the version and its entries in indexes, without its schema.
    pub(crate) fn memory_bytes(&self) -> usize {
        800 + self.subject.context().len() + self.subject.name().len() + self.schema.reference_bytes()
    }
}

/// A request to register, look up or check a schema.
#[derive(Clone, Debug)]
pub struct SchemaRequest {
    /// An empty text stands for the latest version's, to change only metadata or rules.
    pub schema: Schema,
    /// Only for an import.
    pub id: Option<i32>,
    /// The version to create; -1 asks for a new one unless the latest has this schema.
    pub version: Option<i32>,
    /// Whether to normalise the schema, even if the subject's configuration does not say so.
    pub normalize: bool,
    /// Whether to register the schema even if it is incompatible.
    pub force: bool,
    pub(crate) edits: Edits,
}

impl SchemaRequest {
    /// An estimate of its memory.
    pub fn memory_bytes(&self) -> usize {
        self.schema.memory_bytes() + self.schema.reference_bytes() + self.edits.memory_bytes()
    }

    /// Reads a body in linear time. Fields that Confluent's API does not define are ignored.
    ///
    /// # Errors
    /// Fails if the body is not a JSON object, a field is malformed, or the schema is too large.
    pub fn parse(body: &[u8], normalize: bool) -> Result<Self, Error> {
        let object = json::parse_request(body)?;
        let id = json::number(&object, "id")?.filter(|id| *id >= 0);
        Ok(Self { id, normalize, ..Self::from_json(&object, "version", Edits::of_schema(&object)?)? })
    }

    /// Reads the body of a request that registers a copy of the version `source` with other tags, metadata or rules.
    ///
    /// # Errors
    /// Fails if the body is not a JSON object, or if a field is malformed or too large.
    pub fn parse_edit(body: &[u8], source: VersionSelector) -> Result<Self, Error> {
        let object = json::parse_request(body)?;
        Self::from_json(&object, "newVersion", Edits::of_version(&object, source)?)
    }

    fn from_json(object: &Object, version_field: &str, edits: Edits) -> Result<Self, Error> {
        METADATA.check_field(object, "metadata")?;
        RULE_SET.check_field(object, "ruleSet")?;
        let mut schema = Schema::from_json(object)?;
        schema.schema_type.make_ascii_uppercase();
        schema.check_size()?;
        let version = json::number(object, version_field)?.filter(|version| matches!(version, -1 | 1..));
        Ok(Self { schema, id: None, version, normalize: false, force: false, edits })
    }
}
