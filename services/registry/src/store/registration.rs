// SPDX-License-Identifier: Apache-2.0
//! Handles the requests that contain a schema.
//!
//! Parsing and comparing schemas can take a long time, so these requests work on a snapshot of the store and do not
//! block the writer. See "Registration" in `docs/protocol/schema-registry.md`.

use std::sync::Arc;

use serde_json::json;

use super::commands::{Command, Registration};
use super::{Store, not_permitted, validation};
use crate::attributes::{self, METADATA, RULE_SET, VERSION_PROPERTY};
use crate::bounds::MAX_SEARCHED_BYTES;
use crate::config::Config;
use crate::error::{Error, ErrorCode};
use crate::formats::{Formats, Resolved};
use crate::rules;
use crate::schema::{Reference, Schema, SchemaRequest, Version};
use crate::subject::{Deleted, Subject, VersionSelector};

/// Characters of the old schema in the messages about an incompatible one: a few screens.
const MAX_QUOTED_CHARACTERS: usize = 10_000;

/// What remains to be done for a request to register.
#[derive(Debug)]
pub enum Prepared {
    /// Nothing: the subject has the schema.
    Existing(Version),
    /// The leader has to run the command.
    Write(Command),
}

/// The schema of a request, parsed and completed.
struct Candidate<'a> {
    request: &'a SchemaRequest,
    config: Config,
    normalize: bool,
    /// With the text as it was sent, after the request's edits.
    sent: Resolved,
    /// As a new version would store it.
    schema: Schema,
}

/// The metadata and rules with which a stored version matches a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attributes {
    /// Those of the request.
    Sent,
    /// Those that a new version would get from the request, the latest version and the configuration.
    Inherited,
    Either,
}

impl Store {
    /// The version of the subject that has the request's schema. For a subject without a context, this also searches
    /// the other contexts.
    ///
    /// # Errors
    /// Fails if the subject does not exist, the schema or a reference is invalid, no version has the schema, or the
    /// budget of `formats` runs out.
    pub fn look_up(
        &self,
        subject: &Subject,
        request: &SchemaRequest,
        deleted: Deleted,
        formats: &mut dyn Formats,
    ) -> Result<Version, Error> {
        let error = match self.look_up_in(subject, request, deleted, formats) {
            Ok(found) => return Ok(found.clone()),
            Err(error) => error,
        };
        let found = self.search_other_contexts(subject, |other| {
            // The schema may be invalid with the references of this context. An exhausted budget is no mismatch, though.
            let found = self.look_up_in(other, request, deleted, formats).ok();
            formats.count_work(0)?;
            Ok(found)
        })?;
        found.cloned().ok_or(error)
    }

    fn look_up_in(
        &self,
        subject: &Subject,
        request: &SchemaRequest,
        deleted: Deleted,
        formats: &mut dyn Formats,
    ) -> Result<&Version, Error> {
        let mut versions = self.versions(subject, deleted)?;
        versions.sort_by_key(|version| !version.deleted);
        let candidate = self.candidate(subject, request, formats)?;
        let found = self.find(&candidate, &versions, Attributes::Either, formats)?;
        found.ok_or_else(|| Error::new(ErrorCode::SchemaNotFound, "Schema not found"))
    }

    /// Why the schema is incompatible with one version, or else with those that the subject's level selects. No messages
    /// mean that it is compatible.
    ///
    /// # Errors
    /// Fails if the version with the selected number does not exist, the schema or a reference is invalid, or the
    /// budget of `formats` runs out.
    pub fn check_compatibility(
        &self,
        subject: &Subject,
        selector: Option<VersionSelector>,
        request: &SchemaRequest,
        formats: &mut dyn Formats,
    ) -> Result<Vec<String>, Error> {
        let versions = match selector {
            None => self.versions(subject, Deleted::Exclude).unwrap_or_default(),
            Some(VersionSelector::Latest) => self.latest(subject).into_iter().collect(),
            Some(number) => vec![self.version(subject, number, Deleted::Exclude)?],
        };
        let candidate = self.candidate(subject, request, formats)?;
        if !self.effective_mode(subject).is_import() {
            validation::check(&candidate.sent, &candidate.config, formats)?;
        }
        self.incompatibilities(&candidate, &versions, formats)
    }

    /// Checks a request to register. A schema that the subject has is found in every mode, so that producers go on while
    /// the registry is read-only.
    ///
    /// # Errors
    /// Fails if the subject's name or mode does not allow the registration, the schema is invalid, too large or
    /// incompatible, the requested version is not allowed, or the budget of `formats` runs out.
    pub fn prepare(
        &self,
        subject: &Subject,
        request: &SchemaRequest,
        formats: &mut dyn Formats,
    ) -> Result<Prepared, Error> {
        subject.check_registrable()?;
        let candidate = self.candidate(subject, request, formats)?;
        let versions = self.versions(subject, Deleted::Exclude).unwrap_or_default();
        if let Some(existing) = self.find_registered(&candidate, &versions, formats)? {
            return Ok(Prepared::Existing(existing.clone()));
        }

        self.check_writable(subject)?;
        let is_import = self.effective_mode(subject).is_import();
        if is_import != request.id.is_some() {
            let needed = if is_import { "read-write" } else { "import" };
            return Err(not_permitted(format!("Subject {subject} is not in {needed} mode")));
        }
        let number = match request.version {
            Some(number @ 1..) => number,
            _ => self.next_version(subject)?,
        };
        let mut schema = candidate.schema.clone();
        if !is_import {
            self.check_new_version(subject, number, &candidate, &versions, formats)?;
            if request.version.is_some()
                || request.edits.needs_latest_version()
                || schema.property(VERSION_PROPERTY).is_some()
            {
                let property = json!({"properties": {VERSION_PROPERTY: number.to_string()}});
                schema.metadata = METADATA.merge(&[schema.metadata.as_ref(), Some(&property)]);
            }
        }
        schema.check_size()?;
        schema.metadata.iter().chain(&schema.rule_set).try_for_each(attributes::check_size)?;
        Ok(Prepared::Write(Command::Register(Box::new(Registration::new(self, subject, number, request.id, schema)))))
    }

    /// The version that makes a registration unnecessary.
    fn find_registered<'a>(
        &self,
        candidate: &Candidate<'_>,
        versions: &[&'a Version],
        formats: &mut dyn Formats,
    ) -> Result<Option<&'a Version>, Error> {
        let request = candidate.request;
        let latest = versions.last().map(|latest| latest.version);
        let (wanted, accepted) = match request.version {
            // Outside of an import, a number is a condition: of two requests that name it, only one may succeed.
            Some(1..) if request.id.is_none() => return Ok(None),
            None | Some(-1) if request.edits.needs_latest_version() => (latest, Attributes::Inherited),
            Some(-1) => (latest, Attributes::Sent),
            number => (number, Attributes::Either),
        };
        let accepted = if candidate.config.has_attributes() { Attributes::Inherited } else { accepted };
        let mut eligible = versions.to_vec();
        eligible.retain(|stored| {
            request.id.is_none_or(|id| id == stored.id) && wanted.is_none_or(|number| number == stored.version)
        });
        self.find(candidate, &eligible, accepted, formats)
    }

    fn check_new_version(
        &self,
        subject: &Subject,
        number: i32,
        candidate: &Candidate<'_>,
        versions: &[&Version],
        formats: &mut dyn Formats,
    ) -> Result<(), Error> {
        if number != self.next_version(subject)? {
            return Err(Error::new(ErrorCode::InvalidSchema, "Version is not one more than previous version"));
        }
        for reference in &candidate.schema.references {
            self.target(subject, reference, Deleted::Exclude)?;
            self.check_reference_name(subject, reference)?;
        }
        candidate.sent.schema.rule_set.iter().try_for_each(rules::check)?;
        validation::check(&candidate.sent, &candidate.config, formats)?;
        if candidate.request.force {
            return Ok(());
        }
        let messages = self.incompatibilities(candidate, versions, formats)?;
        if messages.is_empty() {
            return Ok(());
        }
        let message = format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]",
            messages.join(", ")
        );
        Err(Error::new(ErrorCode::Incompatible, message))
    }

    pub(super) fn latest(&self, subject: &Subject) -> Option<&Version> {
        self.versions.of_subject(subject).rfind(|version| !version.deleted)
    }

    fn next_version(&self, subject: &Subject) -> Result<i32, Error> {
        let last = self.versions.of_subject(subject).next_back().map_or(0, |last| last.version);
        last.checked_add(1).ok_or_else(|| not_permitted(format!("Subject {subject} has the highest possible version")))
    }

    fn candidate<'a>(
        &self,
        subject: &Subject,
        request: &'a SchemaRequest,
        formats: &mut dyn Formats,
    ) -> Result<Candidate<'a>, Error> {
        let config = self.effective_config(subject);
        let is_import = request.id.is_some();
        let normalize = if is_import {
            request.normalize && !self.effective_mode(subject).is_import()
        } else {
            request.normalize || config.flag("normalize") == Some(true)
        };
        let latest = self.latest(subject).map(|latest| &*latest.schema);
        let mut schema = self.requested_schema(subject, request)?;
        for reference in &mut schema.references {
            reference.version = self.target(subject, reference, Deleted::Include)?.version;
        }
        if normalize {
            schema.references = sorted_references(&schema).into_iter().cloned().collect();
        }
        self.edit_tags(subject, &mut schema, &request.edits, formats)?;
        let sent = self.resolve(subject, &Arc::new(schema.clone()))?;
        let canonical = formats.canonical_text(&sent, normalize)?;
        // An import keeps the text, and with it the GUID in the headers of records. A descriptor in base64 is no text.
        let is_base64 = schema.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
        if !is_import || normalize || is_base64 {
            schema.text = canonical.into();
        }
        if !is_import {
            let own = schema.metadata.as_ref().or_else(|| latest?.metadata.as_ref());
            schema.metadata =
                METADATA.merge(&[config.setting("defaultMetadata"), own, config.setting("overrideMetadata")]);
            let own = schema.rule_set.as_ref().or_else(|| latest?.rule_set.as_ref());
            schema.rule_set =
                RULE_SET.merge(&[config.setting("defaultRuleSet"), own, config.setting("overrideRuleSet")]);
        }
        Ok(Candidate { request, config, normalize, sent, schema })
    }

    /// The last of the versions that has the candidate's schema. A version with exactly the metadata and rules of the
    /// request takes precedence over a later one that differs in `confluent:version` or in what it has inherited.
    fn find<'a>(
        &self,
        candidate: &Candidate<'_>,
        versions: &[&'a Version],
        attributes: Attributes,
        formats: &mut dyn Formats,
    ) -> Result<Option<&'a Version>, Error> {
        let (new, sent) = (&candidate.schema, &*candidate.sent.schema);
        let attributes_of =
            |schema: &Schema| (attributes::without_version(schema.metadata.as_ref()), schema.rule_set.clone());
        let accepted = match attributes {
            Attributes::Sent => vec![attributes_of(sent)],
            Attributes::Inherited => vec![attributes_of(new)],
            Attributes::Either => vec![attributes_of(new), attributes_of(sent)],
        };
        let number = sent.property(VERSION_PROPERTY).filter(|_| candidate.request.id.is_none());
        let references = sorted_references(new);
        let (mut inexact, mut similar) = (None::<&Version>, Vec::new());
        for version in versions.iter().rev() {
            let stored = &*version.schema;
            formats.count_work(stored.memory_bytes() - stored.text.len() + stored.reference_bytes())?;
            let is_exact = stored.metadata == sent.metadata && stored.rule_set == sent.rule_set;
            if (inexact.is_some() && !is_exact)
                || stored.schema_type != new.schema_type
                || number.is_some_and(|number| {
                    stored.property(VERSION_PROPERTY) != Some(number) && number.parse() != Ok(version.version)
                })
                || !accepted.contains(&attributes_of(stored))
            {
                continue;
            }
            let has_same_references = sorted_references(stored) == references;
            if has_same_references && (stored.text == new.text || stored.text == sent.text) {
                if is_exact || attributes == Attributes::Inherited {
                    return Ok(Some(version));
                }
                inexact = Some(*version);
            }
            // Avro's serialisers send a schema with its references written out.
            if has_same_references || references.is_empty() {
                similar.push(*version);
            }
        }
        if inexact.is_some() {
            return Ok(inexact);
        }
        let mut searched_bytes = 0;
        for version in similar {
            let Ok(stored) = self.resolve(&version.subject, &version.schema) else { continue };
            formats.count_work(stored.reference_bytes())?;
            if formats.is_same(&candidate.sent, &stored, candidate.normalize)? {
                return Ok(Some(version));
            }
            searched_bytes += stored.text_bytes();
            if searched_bytes >= MAX_SEARCHED_BYTES {
                break;
            }
        }
        Ok(None)
    }

    /// The reasons why the candidate cannot follow the versions.
    fn incompatibilities(
        &self,
        candidate: &Candidate<'_>,
        versions: &[&Version],
        formats: &mut dyn Formats,
    ) -> Result<Vec<String>, Error> {
        let mut messages = Vec::new();
        let validates_fields = validation::validates_fields(&candidate.config);
        if validates_fields {
            let fields = formats.top_level_fields(&candidate.sent)?;
            let previous = versions.last().map(|previous| &*previous.schema);
            messages.extend(validation::reservation_conflicts(&candidate.schema, &fields, previous));
        }
        messages.extend(self.compare_with_versions(candidate, versions, formats)?);
        if !messages.is_empty() {
            let level = candidate.config.level().name();
            messages.push(format!("{{validateFields: '{validates_fields}', compatibility: '{level}'}}"));
        }
        Ok(messages)
    }

    /// The messages about the newest of the versions that the candidate is incompatible with.
    fn compare_with_versions(
        &self,
        candidate: &Candidate<'_>,
        versions: &[&Version],
        formats: &mut dyn Formats,
    ) -> Result<Vec<String>, Error> {
        let (new, level) = (&candidate.schema, candidate.config.level());
        let group = candidate.config.text("compatibilityGroup");
        let in_group = versions
            .iter()
            .rev()
            .filter(|old| group.is_none_or(|name| old.schema.property(name) == new.property(name)));
        for old in in_group.take(if level.is_transitive() { usize::MAX } else { 1 }) {
            let mut messages = Vec::new();
            for direction in level.directions() {
                if old.schema.schema_type != new.schema_type {
                    messages.push("Incompatible because of different schema type".to_owned());
                    break;
                }
                let stored = self.resolve(&old.subject, &old.schema)?;
                formats.count_work(stored.reference_bytes())?;
                messages.extend(formats.incompatibilities(&candidate.sent, &stored, *direction)?);
            }
            if !messages.is_empty() {
                let text = &old.schema.text;
                let note = if text.chars().count() > MAX_QUOTED_CHARACTERS { "<truncated> " } else { "" };
                messages.push(format!("{{oldSchemaVersion: {}}}", old.version));
                messages.push(format!("{{oldSchema: {note}'{text:.MAX_QUOTED_CHARACTERS$}'}}"));
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }
}

fn sorted_references(schema: &Schema) -> Vec<&Reference> {
    let mut references: Vec<&Reference> = schema.references.iter().collect();
    references.sort_unstable();
    references.dedup();
    references
}
