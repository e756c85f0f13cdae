// SPDX-License-Identifier: Apache-2.0
//! Decides which subject a request means, given the aliases and contexts of the store. See "Contexts and aliases" in
//! `docs/reference/schema-registry.md`.
//!
//! A deserialiser knows only the topic of a record, so it asks for `orders-value` even if the schema is registered as
//! `:.east:orders-value`. Each context counts its own ids, so a wrong choice yields another schema instead of an error.

use super::{Store, not_permitted};
use crate::error::{Error, ErrorCode};
use crate::schema::{Guid, Reference, Version};
use crate::subject::{DEFAULT_CONTEXT, Deleted, Subject, VersionSelector};

/// How well a subject matches the subject that a request names, from the best match to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The named subject, or the target of its alias.
    Target,
    /// The alias itself, which may have had versions before it became an alias.
    Alias,
    /// The same name in another context, if the target is in the default context.
    SameName,
    /// Another subject in the target's context, as with `RecordNameStrategy`.
    SameContext,
    Unrelated,
}

impl Rank {
    fn of(subject: &Subject, named: &Subject, target: &Subject) -> Self {
        match (subject.context() == target.context(), subject.name() == target.name()) {
            (true, true) => Self::Target,
            (false, true) if target.is_in_default_context() => Self::SameName,
            _ if subject == named => Self::Alias,
            (true, false) => Self::SameContext,
            _ => Self::Unrelated,
        }
    }
}

impl Store {
    /// The subject that this one is an alias of, or this one. The alias of an alias is not followed, and a whole context
    /// is never an alias.
    pub fn resolve_alias(&self, subject: &Subject) -> Subject {
        let alias = self.configs.get(subject).filter(|_| !subject.is_context()).and_then(|config| config.text("alias"));
        alias.map_or_else(|| subject.clone(), |alias| subject.qualify(alias))
    }

    /// As [`Self::resolve_alias`], for a request that reads one version. Clients load references by subject and number,
    /// so an alias must not hide a version that another schema refers to: that would change the meaning of an id.
    pub fn resolve_alias_for_version(&self, subject: &Subject, selector: VersionSelector) -> Subject {
        if self.is_referenced(subject, selector) { subject.clone() } else { self.resolve_alias(subject) }
    }

    /// Soft-deleted versions count: a client that does not ask for them must get an error instead of another schema.
    fn is_referenced(&self, subject: &Subject, selector: VersionSelector) -> bool {
        let VersionSelector::Number(number) = selector else { return false };
        self.versions.get(subject, number).is_some_and(|own| self.versions.referring_to(own).next().is_some())
    }

    /// Rejects a new reference that clients would resolve to another subject than the store does.
    pub(super) fn check_reference_name(&self, parent: &Subject, reference: &Reference) -> Result<(), Error> {
        let named = reference.target(parent);
        let target = self.resolve_alias(&named);
        let message = if target != named {
            format!("A reference cannot name the alias {named}. Refer to {target} instead")
        } else if leaves_for_default_context(parent, &reference.subject) {
            format!("A schema in context {} cannot refer to the default context", parent.context())
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorCode::InvalidSchema, message))
    }

    /// As [`Self::version`], but also searches the other contexts for a subject without a context.
    ///
    /// # Errors
    /// Returns the error of [`Self::version`] if no context contains the version.
    pub fn find_version(
        &self,
        subject: &Subject,
        selector: VersionSelector,
        deleted: Deleted,
    ) -> Result<&Version, Error> {
        self.version(subject, selector, deleted).or_else(|error| {
            if self.is_referenced(subject, selector) {
                return Err(error);
            }
            self.search_other_contexts(subject, |other| Ok(self.version(other, selector, deleted).ok()))?.ok_or(error)
        })
    }

    /// Runs `search` on the subjects of the same name in other contexts, if `subject` is in the default context.
    ///
    /// A serialiser writes the id of the result into its records, so a result counts only if a deserialiser gets the
    /// same version for that id.
    pub(super) fn search_other_contexts<'a>(
        &'a self,
        subject: &Subject,
        mut search: impl FnMut(&Subject) -> Result<Option<&'a Version>, Error>,
    ) -> Result<Option<&'a Version>, Error> {
        if !subject.is_in_default_context() {
            return Ok(None);
        }
        for context in self.contexts.keys().filter(|context| context.as_str() != DEFAULT_CONTEXT) {
            let other = subject.in_context(context);
            if self.versions.of_subject(&other).next().is_some()
                && let Some(found) = search(&other)?
                && self.ranked_by_id(found.id, subject, subject).is_ok_and(|read| read[0].subject == other)
                // The request may have named an alias of the subject, whose own ids come before those of other contexts.
                && !self.versions.with_id(found.id).any(|own| self.resolve_alias(&own.subject) == *subject)
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The versions with this id, including soft-deleted ones. There is at least one, all have the same context and
    /// schema, and the best match for the subject `hint` comes first.
    ///
    /// # Errors
    /// Returns [`ErrorCode::SchemaNotFound`] if no version that the hint selects has this id.
    pub fn by_id(&self, id: i32, hint: &Subject) -> Result<Vec<&Version>, Error> {
        self.ranked_by_id(id, hint, &self.resolve_alias(hint))
    }

    fn ranked_by_id(&self, id: i32, named: &Subject, target: &Subject) -> Result<Vec<&Version>, Error> {
        let mut found: Vec<&Version> = self.versions.with_id(id).collect();
        let ranks = found.iter().enumerate().map(|(index, version)| {
            let rank = Rank::of(&version.subject, named, target);
            (rank, version.registration_offset().filter(|_| rank == Rank::SameName), index)
        });
        let Some((_, _, index)) = ranks.min().filter(|(rank, ..)| *rank != Rank::Unrelated) else {
            return Err(Error::new(ErrorCode::SchemaNotFound, format!("Schema {id} not found")));
        };
        found[..=index].rotate_right(1);
        let best = found[0];
        found.retain(|version| version.subject.context() == best.subject.context() && version.schema == best.schema);
        Ok(found)
    }

    /// The versions with this GUID in all contexts, including soft-deleted ones. There is at least one. The context
    /// decides what a schema's references mean, so the best match for `hint` comes first, and then the lowest context
    /// and id.
    ///
    /// # Errors
    /// Returns [`ErrorCode::SchemaNotFound`] if no version has this GUID.
    pub fn by_guid(&self, guid: Guid, hint: &Subject) -> Result<Vec<&Version>, Error> {
        let target = self.resolve_alias(hint);
        let mut found: Vec<&Version> = self.versions.with_guid(guid).collect();
        if found.is_empty() {
            return Err(Error::new(ErrorCode::SchemaNotFound, format!("Schema {guid} not found")));
        }
        found.sort_by_key(|version| (Rank::of(&version.subject, hint, &target), version.subject.context(), version.id));
        Ok(found)
    }
}

/// Rejects a new alias that [`Store::resolve_alias`] would not follow to the subject that it names.
pub(super) fn check_alias(subject: &Subject, alias: &str) -> Result<(), Error> {
    if leaves_for_default_context(subject, alias) {
        return Err(not_permitted(format!(
            "An alias in context {} cannot name the default context",
            subject.context()
        )));
    }
    Ok(())
}

/// `:.:NAME` is another spelling of `NAME`, which [`Subject::qualify`] puts into the parent's context.
fn leaves_for_default_context(parent: &Subject, name: &str) -> bool {
    !parent.is_in_default_context() && name.starts_with(":.:")
}
