// SPDX-License-Identifier: Apache-2.0
//! Resolves contexts and aliases for the rest of this crate.
//!
//! A reader of the topic `orders` asks for id 2 under the subject `orders-value`. The registry may answer with a schema
//! of `:.east:orders-value`, or of the target of an alias. A reference to `address` in that schema then means
//! `:.east:address`. The subject that a caller has asked for therefore never decides about references.

use odradek_records::SchemaId;
use serde::Deserialize;
use serde_json::Value;

use crate::connection::{Registry, percent_encode, subject_segment};
use crate::error::{Error, if_found};
use crate::subjects::{Definition, SubjectVersion, context_of, qualify};

/// A schema, and a subject in the context that its references are relative to. The name of the subject may be empty.
#[derive(Debug)]
pub(crate) struct Located {
    pub(crate) subject: String,
    pub(crate) definition: Definition,
}

impl From<SubjectVersion> for Located {
    fn from(version: SubjectVersion) -> Self {
        Self { subject: version.subject, definition: version.definition }
    }
}

/// The response for an id or a GUID.
#[derive(Deserialize)]
struct Found {
    /// Confluent's registry sends it since version 8, and never for a GUID.
    subject: Option<String>,
    #[serde(flatten)]
    definition: Definition,
}

/// An id in a context.
#[derive(Deserialize)]
struct Place {
    /// With its leading dot.
    context: String,
    id: i32,
}

impl Place {
    fn scope(&self) -> String {
        scope_of(&format!(":{}:", self.context.trim_matches(':')))
    }
}

/// The subject that stands for the whole context of this one: `:.east:`, or the empty name for the default context.
pub(crate) fn scope_of(subject: &str) -> String {
    context_of(subject).map_or_default(|name| format!(":.{name}:"))
}

/// The subject without its context.
pub(crate) fn name_of(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')).map_or(subject, |(_, name)| name)
}

/// The alias in the settings of a subject. An empty one is switched off.
pub(crate) fn alias_in(config: &Value) -> Option<&str> {
    config["alias"].as_str().filter(|alias| !alias.is_empty())
}

impl Registry {
    /// The subject that this one is an alias of, or else this one.
    ///
    /// # Errors
    /// Fails if the registry is unavailable, or if the account may not read the settings of the subject.
    pub async fn resolve_alias(&self, subject: &str) -> Result<String, Error> {
        if name_of(subject).is_empty() {
            return Ok(scope_of(subject));
        }
        let config: Option<Value> = if_found(self.get(&format!("/config/{}", subject_segment(subject))).await)?;
        Ok(qualify(config.as_ref().and_then(alias_in).unwrap_or(subject), subject))
    }

    /// As [`Self::resolve_alias`], where the result only orders what the registry has returned. Some registries let an
    /// account read a subject but not its settings.
    pub(crate) async fn preferred_subject(&self, subject: &str) -> Result<String, Error> {
        match self.resolve_alias(subject).await {
            Err(Error::Refused { status: 403, .. }) => Ok(subject.to_owned()),
            outcome => outcome,
        }
    }

    /// The schema that an id means in the records of this subject.
    pub(crate) async fn locate(&self, subject: &str, id: SchemaId) -> Result<Located, Error> {
        let SchemaId::Number(number) = id else { return self.locate_guid(subject, id).await };
        match self.locate_number(subject, number).await {
            // With another naming strategy, the id belongs to another subject of the same context.
            Err(unknown) if unknown.is_not_found() => match self.resolve_alias(subject).await {
                Err(Error::Refused { status: 403, .. }) => Err(unknown),
                target => self.locate_number(&scope_of(&target?), number).await,
            },
            outcome => outcome,
        }
    }

    /// As [`Self::locate`], for a record whose headers may name the subject `source` as its origin. A dead letter carries
    /// the ids of its job's topic. However, any writer can set those headers, and a job that is encoded again for another
    /// topic may keep them. An id of the topic's own subject therefore takes precedence.
    pub(crate) async fn locate_for_record(
        &self,
        own: &str,
        source: Option<&str>,
        id: SchemaId,
    ) -> Result<Located, Error> {
        let located = self.locate(own, id).await;
        let Some(source) = source else { return located };
        match located {
            Ok(found) => {
                let name = name_of(&found.subject);
                if name == own || name == name_of(&self.preferred_subject(own).await?) {
                    return Ok(found);
                }
            }
            Err(error) if error.affects_all_requests() => return Err(error),
            Err(_) => {}
        }
        self.locate(source, id).await
    }

    async fn locate_number(&self, hint: &str, id: i32) -> Result<Located, Error> {
        let query = if hint.is_empty() { String::new() } else { format!("?subject={}", percent_encode(hint)) };
        let Found { mut subject, definition } =
            match self.get_with_new_fields::<Found>(&format!("/schemas/ids/{id}{query}")).await {
                // A registry has a code of its own for an unknown id. This is a gateway that has no registry behind it.
                Err(Error::Refused { code: 404, .. }) => {
                    return Err(Error::Unavailable(format!("{} does not serve /schemas/ids", self.urls())));
                }
                found => found?,
            };
        if subject.is_none() {
            subject = match self.subjects_of_id(id, hint).await {
                Err(Error::Refused { status: 403, .. }) if !definition.has_references() => None,
                subjects => subjects?.into_iter().next(),
            };
        }
        Ok(Located { subject: subject.unwrap_or_else(|| hint.to_owned()), definition })
    }

    /// A GUID covers the names of the references but not their content, so its meaning can differ between contexts.
    async fn locate_guid(&self, hint: &str, guid: SchemaId) -> Result<Located, Error> {
        let path = format!("/schemas/guids/{guid}?subject={}", percent_encode(hint));
        let Found { subject, definition } = self.get_with_new_fields::<Found>(&path).await?;
        if subject.is_some() || !definition.has_references() {
            return Ok(Located { subject: subject.unwrap_or_default(), definition });
        }
        // Confluent's registry ignores the hint, so the client has to choose the context.
        let own = self.preferred_subject(hint).await?;
        // The order in which a registry searches for an id.
        let rank = |other: &String| (name_of(other) != name_of(&own), context_of(other) != context_of(&own));
        let mut best: Option<String> = None;
        for place in self.places_of_guid(guid).await? {
            let subjects = self.subjects_of_id(place.id, &place.scope()).await?;
            best = best.into_iter().chain(subjects).min_by_key(rank);
        }
        Ok(Located { subject: best.unwrap_or(own), definition })
    }

    /// The ids in other contexts that a record with this id may have been written with, each with a subject for
    /// [`Self::locate`]. `found` is the subject that the registry has chosen for one of `hints`.
    pub(crate) async fn other_candidates(
        &self,
        hints: &[&str],
        id: SchemaId,
        found: &str,
    ) -> Result<Vec<(String, SchemaId)>, Error> {
        let places: Vec<Place> = match id {
            SchemaId::Guid(_) => self.places_of_guid(id).await?,
            SchemaId::Number(id) => {
                let contexts = if_found(self.get::<Vec<String>>("/contexts").await)?.unwrap_or_default();
                contexts.into_iter().map(|context| Place { context, id }).collect()
            }
        };
        let mut names = Vec::new();
        for hint in hints {
            let target = self.preferred_subject(hint).await?;
            names.extend([name_of(hint).to_owned(), name_of(&target).to_owned()]);
        }
        // A writer of the topic can lead readers away from any context, by creating a context or by setting or removing
        // an alias. Only the topic's own subject in the default context limits the search to these names.
        let (is_redirected, mut candidates) = (!hints.contains(&found), Vec::new());
        for place in places {
            let scope = place.scope();
            if scope == scope_of(found) {
                continue;
            }
            let subjects = match self.subjects_of_id(place.id, &scope).await {
                // An account that reads the topic may read such a subject in every context.
                Err(Error::Refused { status: 403, .. }) if !is_redirected => continue,
                subjects => subjects?,
            };
            if subjects.iter().any(|subject| is_redirected || names.iter().any(|name| name == name_of(subject))) {
                candidates.push((scope, SchemaId::Number(place.id)));
            }
        }
        Ok(candidates)
    }

    /// Empty if the registry lacks this operation.
    async fn places_of_guid(&self, guid: SchemaId) -> Result<Vec<Place>, Error> {
        Ok(if_found(self.get::<Vec<Place>>(&format!("/schemas/guids/{guid}/ids")).await)?.unwrap_or_default())
    }

    /// Includes soft-deleted subjects. Empty if the id is unknown.
    async fn subjects_of_id(&self, id: i32, hint: &str) -> Result<Vec<String>, Error> {
        let path = format!("/schemas/ids/{id}/versions?deleted=true&subject={}", percent_encode(hint));
        let versions = if_found(self.get::<Vec<Value>>(&path).await)?.unwrap_or_default();
        Ok(versions.iter().filter_map(|one| one["subject"].as_str().map(str::to_owned)).collect())
    }

    /// The version that a reference names, which may be soft-deleted. A registry resolves references without aliases,
    /// but may redirect requests. An alias that was set later must not change the meaning of stored records.
    pub(crate) async fn own_version(&self, subject: &str, version: i32) -> Result<SubjectVersion, Error> {
        let redirected = match self.stored_version(subject, version).await {
            Ok(found) if found.subject == subject => return Ok(found),
            Err(error) if error.affects_all_requests() => return Err(error),
            other => other,
        };
        let own = self.own_versions(subject, true).await?.into_iter().find(|one| one.version == version);
        own.map_or(redirected, Ok)
    }

    /// The versions that are stored under exactly this name, in ascending order, even if it has become an alias.
    pub(crate) async fn own_versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<SubjectVersion>, Error> {
        let path = format!("/schemas?deleted={with_deleted}&subjectPrefix={}", percent_encode(subject));
        let mut versions = if_found(self.get::<Vec<SubjectVersion>>(&path).await)?.unwrap_or_default();
        versions.retain(|one| one.subject == subject);
        versions.sort_by_key(|one| one.version);
        Ok(versions)
    }

    /// Whether the readers of `subject` resolve the id of this version in its context. Confluent's registry also finds
    /// versions in other contexts, whose ids may stand for other schemas in the context of `subject`.
    async fn resolves_to(&self, subject: &str, version: &SubjectVersion) -> Result<bool, Error> {
        let context = context_of(&version.subject);
        Ok(context == context_of(subject)
            || context == context_of(&self.locate_number(subject, version.id).await?.subject))
    }

    /// As [`Self::version`], but rejects a version whose id readers would take for another schema.
    pub(crate) async fn version_to_write(&self, subject: &str, version: Option<i32>) -> Result<SubjectVersion, Error> {
        let found = self.version(subject, version).await?;
        if self.resolves_to(subject, &found).await? {
            return Ok(found);
        }
        Err(Error::Invalid(format!(
            "version {} exists only in {}, and its id {} stands for another schema in {subject}",
            found.version, found.subject, found.id
        )))
    }

    /// As [`Self::register`], but needs no permission to write if the subject has the schema.
    pub(crate) async fn find_or_register(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<SubjectVersion, Error> {
        if let Some(found) = self.find(subject, definition).await?
            && self.resolves_to(subject, &found).await?
        {
            return Ok(found);
        }
        self.register(subject, definition, false).await
    }
}
