// SPDX-License-Identifier: Apache-2.0
//! The requests that change the schema registry, and their commands.
use odradek_admin::Command;
use odradek_registry_client::{Definition, Reference};
use schemars::JsonSchema;
use serde::Deserialize;

/// The registry's name, the label and the file extension of each format. The first one is the default.
pub(super) const FORMATS: [(&str, &str, &str); 4] = [
    ("AVRO", "Avro", "avsc"),
    ("JSON", "JSON Schema", "json"),
    ("PROTOBUF", "Protobuf", "proto"),
    ("XSD", "XML Schema", "xsd"),
];

/// A schema to register.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct NewSchema {
    /// The name of the subject, which need not exist.
    pub(super) subject: String,
    /// The text of the schema.
    pub(super) schema: String,
    /// `AVRO`, `JSON`, `PROTOBUF` or `XSD`. By default `AVRO`.
    pub(super) schema_type: Option<String>,
    /// The registered schemas that the text refers to.
    #[serde(default)]
    pub(super) references: Vec<Reference>,
}

impl NewSchema {
    pub(super) fn definition(&self) -> Definition {
        let references = Some(self.references.clone()).filter(|all| !all.is_empty());
        let (schema, schema_type) = (self.schema.clone(), self.schema_type.clone());
        Definition { schema, schema_type, references, ..Definition::default() }
    }

    /// The command reads the text from a file, whose extension selects the format.
    pub(super) fn command(&self) -> Command {
        let format = FORMATS.into_iter().find(|(name, ..)| self.schema_type.as_deref() == Some(*name));
        let (.., extension) = format.unwrap_or(FORMATS[0]);
        let references = self.references.iter().map(|one| format!("{}={}:{}", one.name, one.subject, one.version));
        Command::new("schema register")
            .argument(&self.subject)
            .argument(format!("schema.{extension}"))
            .options("--reference", references)
    }
}

/// The new compatibility level of a subject.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LevelChange {
    /// The name of the subject.
    pub(super) subject: String,
    /// `BACKWARD`, `FORWARD` or `FULL`, each also with `_TRANSITIVE`, or `NONE`.
    pub(super) level: String,
}

impl LevelChange {
    pub(super) fn command(&self) -> Command {
        Command::new("schema compatibility").argument(&self.subject).option("--set", &self.level)
    }
}
