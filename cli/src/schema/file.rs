// SPDX-License-Identifier: Apache-2.0
//! A schema in a file, with its subject and its references.
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use odradek_registry_client::{Definition, Reference, Registry};

use crate::connection::Files;
use crate::output::UsageError;

/// The extension of a file, and its format.
const FORMATS: [(&str, &str); 4] = [("avsc", "avro"), ("json", "json"), ("proto", "protobuf"), ("xsd", "xsd")];

#[derive(Debug, Args)]
pub(super) struct SchemaFile {
    /// Name of the subject, such as orders-value for the values of the topic orders.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) subject: String,
    /// The file with the schema.
    pub(super) file: PathBuf,
    /// The schema format. By default it is derived from the file extension: .avsc, .json (JSON Schema), .proto or .xsd.
    #[arg(short = 't', long = "type", value_parser = FORMATS.map(|(_, name)| name), ignore_case = true)]
    format: Option<String>,
    /// A registered schema that the file imports under this name, by default in its latest version; may be repeated.
    #[arg(short, long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<Reference>,
    /// Sort the parts of the schema whose order has no meaning, so that an equivalent schema does not create a new
    /// version.
    #[arg(long)]
    pub(super) normalize: bool,
}

/// Stands for the latest version, as in the registry's API.
const LATEST: i32 = -1;

fn parse_reference(text: &str) -> Result<Reference, String> {
    let (name, target) = text.rsplit_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let numbered = target.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((target, LATEST));
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

impl SchemaFile {
    pub(super) async fn read(&self, registry: &Registry) -> Result<Definition> {
        let (path, extension) = (self.file.display(), self.file.extension().unwrap_or_default());
        let implied = FORMATS.into_iter().find(|(known, _)| extension == *known).map(|(_, format)| format);
        let format = self.format.as_deref().or(implied);
        let format = format.ok_or_else(|| UsageError(format!("name the format of {path} with --type")))?;
        let schema =
            String::from_utf8(Files::default().read(&self.file)?).with_context(|| format!("cannot read {path}"))?;
        let mut references = self.references.clone();
        for reference in references.iter_mut().filter(|reference| reference.version == LATEST) {
            let referrer = registry.resolve_alias(&self.subject).await?;
            reference.version = registry.version(&reference.qualified_subject(&referrer), None).await?.version;
        }
        let references = Some(references).filter(|all| !all.is_empty());
        Ok(Definition { schema, schema_type: Some(format.to_uppercase()), references, ..Definition::default() })
    }
}
