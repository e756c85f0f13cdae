// SPDX-License-Identifier: Apache-2.0
//! Subjects and their versions, as Confluent's API represents them.

use odradek_http::Method;
use odradek_registry_formats::{Format, MAX_SCHEMA_BYTES};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::connection::{Registry, percent_encode, subject_segment};
use crate::error::{Error, if_found};

/// Confluent's codes for a subject and for a version that are already soft-deleted.
const ALREADY_DELETED: [i64; 2] = [40404, 40406];

/// What an id stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// The text.
    pub schema: String,
    /// The format. By default `AVRO`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The schemas that the text refers to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<Reference>>,
    /// Tags and properties for Confluent's clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// Rules for Confluent's clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl Definition {
    /// The value of `schemaType`, also for Avro.
    pub fn format(&self) -> &str {
        self.schema_type.as_deref().unwrap_or(Format::Avro.name())
    }

    pub(crate) fn has_references(&self) -> bool {
        self.references.as_ref().is_some_and(|references| !references.is_empty())
    }

    /// The text for people: JSON is indented, which rarely triples its size.
    pub fn indented(&self) -> String {
        odradek_admin::records::indent(&self.schema, 3 * MAX_SCHEMA_BYTES).unwrap_or_else(|| self.schema.clone())
    }
}

/// A version of another subject, by the name that a schema has for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reference {
    /// An Avro type, the URL of a `$ref`, or an imported file.
    pub name: String,
    /// The subject of the other schema.
    pub subject: String,
    /// Its version.
    pub version: i32,
}

impl Reference {
    /// The subject with its context, which by default is that of the referring subject (`:.CONTEXT:NAME`).
    pub fn qualified_subject(&self, referrer: &str) -> String {
        qualify(&self.subject, referrer)
    }
}

/// A version of a subject.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubjectVersion {
    /// The name of the subject.
    pub subject: String,
    /// The number in the subject, from 1.
    pub version: i32,
    /// The id that records have.
    pub id: i32,
    #[serde(flatten)]
    pub definition: Definition,
}

/// A subject with its latest version, without the schema.
#[derive(Debug, Serialize)]
pub struct SubjectSummary {
    pub subject: String,
    pub format: String,
    pub version: i32,
    pub id: i32,
}

/// A subject with one of its versions.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SubjectDescription {
    #[serde(flatten)]
    pub selected: SubjectVersion,
    /// The versions that are not deleted, in ascending order.
    pub versions: Vec<i32>,
    /// The level that applies, such as `BACKWARD`. Null if the account may not read it.
    pub compatibility: Option<String>,
}

/// Whether a subject would accept a schema.
#[derive(Debug, Deserialize)]
pub struct Compatibility {
    #[serde(rename = "is_compatible")]
    pub compatible: bool,
    /// The incompatibilities, in the registry's words.
    #[serde(default)]
    pub messages: Vec<String>,
}

/// `None` is the default context.
pub(crate) fn context_of(subject: &str) -> Option<&str> {
    Some(subject.strip_prefix(":.")?.split_once(':')?.0).filter(|name| !name.is_empty())
}

/// The subject that a reference or an alias of `parent` means by `name`. Neither can lead back to the default context.
pub(crate) fn qualify(name: &str, parent: &str) -> String {
    let name = name.strip_prefix(":.:").unwrap_or(name);
    match context_of(parent) {
        Some(context) if !name.starts_with(":.") => format!(":.{context}:{name}"),
        _ => name.to_owned(),
    }
}

fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", subject_segment(subject))
}

impl Registry {
    /// The sorted names of the subjects that the account may read.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the login is wrong.
    pub async fn subjects(&self) -> Result<Vec<String>, Error> {
        let mut names: Vec<String> = self.get("/subjects").await?;
        names.sort();
        Ok(names)
    }

    /// Takes one request for each subject. Leaves out those that were deleted meanwhile.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the account may not read a
    /// subject.
    pub async fn summaries(&self, subjects: &[String]) -> Result<Vec<SubjectSummary>, Error> {
        let mut summaries = Vec::new();
        for subject in subjects {
            if let Some(SubjectVersion { version, id, definition, .. }) = if_found(self.version(subject, None).await)? {
                summaries.push(SubjectSummary {
                    subject: subject.clone(),
                    format: definition.format().to_owned(),
                    version,
                    id,
                });
            }
        }
        Ok(summaries)
    }

    /// The versions that are not deleted, in ascending order. Empty if the subject does not exist.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the account may not read a
    /// subject.
    pub async fn versions(&self, subject: &str) -> Result<Vec<i32>, Error> {
        self.list_versions(subject, "").await
    }

    /// As [`Self::versions`], with the soft-deleted ones.
    pub(crate) async fn stored_versions(&self, subject: &str) -> Result<Vec<i32>, Error> {
        self.list_versions(subject, "?deleted=true").await
    }

    async fn list_versions(&self, subject: &str, query: &str) -> Result<Vec<i32>, Error> {
        let path = format!("{}/versions{query}", subject_path(subject));
        let mut versions: Vec<i32> = if_found(self.get(&path).await)?.unwrap_or_default();
        versions.sort_unstable();
        Ok(versions)
    }

    /// A version that is not deleted; by default the latest.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the subject or the version does
    /// not exist.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<SubjectVersion, Error> {
        let version = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        self.get(&format!("{}/versions/{version}", subject_path(subject))).await
    }

    /// A version that may be soft-deleted.
    pub(crate) async fn stored_version(&self, subject: &str, version: i32) -> Result<SubjectVersion, Error> {
        self.get(&format!("{}/versions/{version}?deleted=true", subject_path(subject))).await
    }

    /// The subjects and versions that have an id. The subject selects the context.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because no schema has this id.
    pub async fn versions_of_id(&self, id: i32, subject: &str) -> Result<Vec<(String, i64)>, Error> {
        let all: Vec<Value> =
            self.get(&format!("/schemas/ids/{id}/versions?subject={}", percent_encode(subject))).await?;
        Ok(all.iter().filter_map(|one| Some((one["subject"].as_str()?.to_owned(), one["version"].as_i64()?))).collect())
    }

    /// A subject with a version; by default the latest.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the subject or the version does
    /// not exist.
    pub async fn describe(&self, subject: &str, version: Option<i32>) -> Result<SubjectDescription, Error> {
        let selected = self.version(subject, version).await?;
        // The version may belong to the target of an alias, or to another context.
        let subject = selected.subject.as_str();
        let versions = self.versions(subject).await?;
        let config = match self.get(&format!("/config/{}?defaultToGlobal=true", subject_segment(subject))).await {
            Err(Error::Refused { status: 403 | 404, .. }) => Value::Null,
            config => config?,
        };
        let compatibility = config["compatibilityLevel"].as_str().map(str::to_owned);
        Ok(SubjectDescription { selected, versions, compatibility })
    }

    /// Adds a version unless the subject has this schema already. Returns its id and its version.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the schema is invalid or
    /// incompatible.
    pub async fn register(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
    ) -> Result<SubjectVersion, Error> {
        let (path, body) = (subject_path(subject), json!(definition));
        self.send(Method::POST, &format!("{path}/versions?normalize={normalize}"), &body).await?;
        self.call(Method::POST, &format!("{path}?normalize={normalize}"), &body).await
    }

    /// The version that has this schema and is not deleted.
    pub(crate) async fn find(&self, subject: &str, definition: &Definition) -> Result<Option<SubjectVersion>, Error> {
        if_found(self.call(Method::POST, &subject_path(subject), &json!(definition)).await)
    }

    /// The version of a subject that has this schema, also if it is soft-deleted.
    pub(crate) async fn look_up(&self, subject: &str, definition: &Definition) -> Result<SubjectVersion, Error> {
        self.call(Method::POST, &format!("{}?deleted=true", subject_path(subject)), &json!(definition)).await
    }

    /// Compares a schema with the versions that the level of the subject names. Changes nothing.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the account lacks permission.
    /// An incompatible schema is not an error.
    pub async fn check(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<Compatibility, Error> {
        let (path, body) = (format!("/compatibility{}/versions", subject_path(subject)), json!(definition));
        let query = format!("?verbose=true&normalize={normalize}");
        match self.call(Method::POST, &format!("{path}{query}"), &body).await {
            // Older registries compare only with a named version.
            Err(Error::Refused { code: 404 | 405, .. }) => {
                self.call(Method::POST, &format!("{path}/latest{query}"), &body).await
            }
            outcome => outcome,
        }
    }

    /// Deletes a version, or all. Records stay readable unless the deletion is permanent. Returns the versions.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the version does not exist or
    /// another schema refers to it.
    pub async fn delete(&self, subject: &str, version: Option<i32>, is_permanent: bool) -> Result<Vec<i32>, Error> {
        let path = subject_path(subject) + &version.map_or_default(|number| format!("/versions/{number}"));
        let mut outcome = self.send(Method::DELETE, &path, &Value::Null).await;
        let was_deleted = matches!(&outcome, Err(Error::Refused { code, .. }) if ALREADY_DELETED.contains(code));
        if is_permanent && (outcome.is_ok() || was_deleted) {
            outcome = self.send(Method::DELETE, &format!("{path}?permanent=true"), &Value::Null).await;
        }
        // The response for one version is no list.
        Ok(serde_json::from_slice(&outcome?).unwrap_or_else(|_| version.into_iter().collect()))
    }
}
