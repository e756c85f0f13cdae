// SPDX-License-Identifier: Apache-2.0
//! Answers the read requests that do not need to parse a schema.

use std::collections::{BTreeMap, BTreeSet};

use super::Store;
use crate::config::{Config, Level, Mode};
use crate::error::{Error, ErrorCode};
use crate::schema::Version;
use crate::subject::{DEFAULT_CONTEXT, Deleted, GLOBAL_CONTEXT, Subject, VersionSelector};

impl Store {
    /// The sorted subjects that begin with `PREFIX`, `:.CONTEXT:PREFIX`, or in any context `:*:PREFIX`. A subject is
    /// soft-deleted if all its versions are.
    pub fn subjects(&self, prefix: &str, deleted: Deleted) -> Vec<Subject> {
        self.schemas(prefix, Deleted::Include, false)
            .chunk_by(|left, right| left.subject == right.subject)
            .filter(|versions| deleted.admits(versions.iter().all(|version| version.deleted)))
            .map(|versions| versions[0].subject.clone())
            .collect()
    }

    /// The number of subjects that are not deleted. Visits all versions.
    pub fn subject_count(&self) -> usize {
        self.subjects(":*:", Deleted::Exclude).len()
    }

    /// The sorted versions of the subjects with a prefix as for [`Self::subjects`].
    pub fn schemas(&self, prefix: &str, deleted: Deleted, latest_only: bool) -> Vec<&Version> {
        self.schemas_including(prefix, |_| false, deleted, latest_only)
    }

    /// As [`Self::schemas`], with the versions of the subjects that `is_included` selects in addition.
    pub fn schemas_including(
        &self,
        prefix: &str,
        is_included: impl Fn(&Subject) -> bool,
        deleted: Deleted,
        latest_only: bool,
    ) -> Vec<&Version> {
        let has_prefix = prefix_filter(prefix);
        let mut found: Vec<&Version> = Vec::new();
        for version in self.versions.all().filter(|version| deleted.admits(version.deleted)) {
            let subject = &version.subject;
            if has_prefix(subject) || is_included(subject) {
                found.pop_if(|earlier| latest_only && earlier.subject == *subject);
                found.push(version);
            }
        }
        found
    }

    /// The sorted aliases with a prefix as for [`Self::subjects`].
    pub fn aliases(&self, prefix: &str) -> Vec<Subject> {
        let has_prefix = prefix_filter(prefix);
        self.configs
            .keys()
            .filter(|&subject| has_prefix(subject) && self.resolve_alias(subject) != *subject)
            .cloned()
            .collect()
    }

    /// The versions of a subject, oldest first.
    ///
    /// # Errors
    /// Fails if the subject does not exist, or if it only has soft-deleted versions and `deleted` excludes them.
    pub fn versions(&self, subject: &Subject, deleted: Deleted) -> Result<Vec<&Version>, Error> {
        self.check_exists(subject, deleted)?;
        Ok(self.versions.of_subject(subject).filter(|version| deleted.admits(version.deleted)).collect())
    }

    /// One version of a subject.
    ///
    /// # Errors
    /// Fails if the subject or the version does not exist, or if `deleted` excludes it.
    pub fn version(&self, subject: &Subject, selector: VersionSelector, deleted: Deleted) -> Result<&Version, Error> {
        let is_admitted = |version: &&Version| deleted.admits(version.deleted);
        let (found, number) = match selector {
            VersionSelector::Latest => (self.versions.of_subject(subject).rfind(is_admitted), -1),
            VersionSelector::Number(number) => (self.versions.get(subject, number).filter(is_admitted), number),
        };
        if found.is_none() {
            self.check_exists(subject, deleted)?;
        }
        found.ok_or_else(|| Error::new(ErrorCode::VersionNotFound, format!("Version {number} not found.")))
    }

    pub(super) fn check_exists(&self, subject: &Subject, deleted: Deleted) -> Result<(), Error> {
        let exists = self.versions.of_subject(subject).any(|version| !version.deleted || deleted != Deleted::Exclude);
        if exists { Ok(()) } else { Err(subject.not_found()) }
    }

    /// The newest version whose metadata has all these properties.
    ///
    /// # Errors
    /// Fails if the subject does not exist, or if none of its versions has all the properties.
    pub fn latest_with_metadata(
        &self,
        subject: &Subject,
        properties: &[(String, String)],
        deleted: Deleted,
    ) -> Result<&Version, Error> {
        let has_all =
            |version: &&Version| properties.iter().all(|(name, value)| version.schema.property(name) == Some(value));
        let found = self.versions(subject, deleted)?.into_iter().rfind(has_all);
        found.ok_or_else(|| Error::new(ErrorCode::SchemaNotFound, "Schema not found"))
    }

    /// The highest id that the subject's context has ever had, or 0.
    pub fn max_id(&self, subject: &Subject) -> i32 {
        self.context(subject.context()).max_id
    }

    /// The versions that refer to this one directly, sorted by id.
    ///
    /// # Errors
    /// Fails if the subject or the selected version does not exist.
    pub fn referenced_by(
        &self,
        subject: &Subject,
        selector: VersionSelector,
        deleted: Deleted,
    ) -> Result<Vec<&Version>, Error> {
        let targets = if selector == VersionSelector::Latest { Deleted::Exclude } else { Deleted::Include };
        let target = self.find_version(subject, selector, targets)?;
        let mut found: Vec<&Version> =
            self.versions.referring_to(target).filter(|version| deleted.admits(version.deleted)).collect();
        found.sort_by_key(|version| version.id);
        Ok(found)
    }

    /// The number of ids of each schema type. Visits all versions.
    pub fn schema_counts(&self) -> BTreeMap<String, usize> {
        let (mut seen, mut counts) = (BTreeSet::new(), BTreeMap::new());
        for version in self.versions.all().filter(|version| seen.insert((version.id, version.subject.context()))) {
            *counts.entry(version.schema.schema_type.clone()).or_default() += 1;
        }
        counts
    }

    /// The scope's own configuration, or with `default_to_global` the one that applies to it.
    ///
    /// # Errors
    /// Returns [`ErrorCode::ConfigNotFound`] if a subject has no configuration of its own and `default_to_global` is
    /// false.
    pub fn config(&self, scope: &Subject, default_to_global: bool) -> Result<Config, Error> {
        let effective = self.effective_config(scope);
        if default_to_global || has_defaults(scope) {
            return Ok(effective);
        }
        self.configs.get(scope).map(|own| Config::of_level(effective.level()).overridden_by(own)).ok_or_else(|| {
            let message = format!("Subject '{scope}' does not have subject-level compatibility configured");
            Error::new(ErrorCode::ConfigNotFound, message)
        })
    }

    /// The scope's own mode, or with `default_to_global` the one that applies to it.
    ///
    /// # Errors
    /// Returns [`ErrorCode::ModeNotFound`] if a subject has no mode of its own and `default_to_global` is false.
    pub fn mode(&self, scope: &Subject, default_to_global: bool) -> Result<Mode, Error> {
        let effective = self.effective_mode(scope);
        if default_to_global || has_defaults(scope) || self.modes.contains_key(scope) {
            return Ok(effective);
        }
        Err(Error::new(
            ErrorCode::ModeNotFound,
            format!("Subject '{scope}' does not have subject-level mode configured"),
        ))
    }

    pub(super) fn effective_config(&self, scope: &Subject) -> Config {
        let configs = enclosing_scopes(scope).map(|scope| self.configs.get(&scope));
        configs.into_iter().flatten().fold(Config::of_level(Level::default()), Config::overridden_by)
    }

    pub(super) fn effective_mode(&self, scope: &Subject) -> Mode {
        let modes = enclosing_scopes(scope).map(|scope| self.modes.get(&scope));
        modes
            .into_iter()
            .flatten()
            .fold(Mode::default(), |outer, inner| if outer == Mode::ReadOnlyOverride { outer } else { *inner })
    }
}

fn prefix_filter(prefix: &str) -> impl Fn(&Subject) -> bool {
    let (in_any_context, start) = (prefix.strip_prefix(":*:"), Subject::from_stored(prefix));
    move |subject: &Subject| {
        (in_any_context.is_some() || subject.context() == start.context())
            && subject.name().starts_with(in_any_context.unwrap_or(start.name()))
    }
}

/// From the widest to the scope itself. As in Confluent's server, other contexts do not inherit from the default one.
fn enclosing_scopes(scope: &Subject) -> [Subject; 3] {
    [Subject::of_context(GLOBAL_CONTEXT), Subject::of_context(scope.context()), scope.clone()]
}

fn has_defaults(scope: &Subject) -> bool {
    scope.is_context() && matches!(scope.context(), DEFAULT_CONTEXT | GLOBAL_CONTEXT)
}
