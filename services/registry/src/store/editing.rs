// SPDX-License-Identifier: Apache-2.0
//! Completes the schema of a request from the stored versions, and applies the request's edits.
//!
//! This is a part of each attempt to register, so an edit that races with another write starts again from its result.

use std::sync::Arc;

use super::Store;
use crate::edits::Edits;
use crate::error::{Error, ErrorCode};
use crate::formats::Formats;
use crate::schema::{Schema, SchemaRequest};
use crate::subject::{Deleted, Subject};

impl Store {
    /// The schema of the request, or the stored schema that it wants to change, with the edited rules.
    pub(super) fn requested_schema(&self, subject: &Subject, request: &SchemaRequest) -> Result<Schema, Error> {
        let (mut schema, edits) = (request.schema.clone(), &request.edits);
        let latest = || self.latest(subject).map(|latest| &*latest.schema);
        if let Some(selector) = edits.source {
            let source = Schema::clone(&self.version(subject, selector, Deleted::Exclude)?.schema);
            schema = Schema { metadata: schema.metadata.or(source.metadata), rule_set: schema.rule_set, ..source };
        } else if schema.text.trim().is_empty() {
            let has_changes = schema.metadata.is_some() || schema.rule_set.is_some() || edits.needs_latest_version();
            let source = latest().filter(|_| has_changes);
            let source = source.ok_or_else(|| Error::new(ErrorCode::InvalidSchema, "Empty schema"))?;
            schema = Schema { metadata: schema.metadata, rule_set: schema.rule_set, ..source.clone() };
        }
        if edits.changes_rules() {
            schema.rule_set = edits.apply_to_rules(latest().and_then(|latest| latest.rule_set.as_ref()));
        }
        Ok(schema)
    }

    pub(super) fn edit_tags(
        &self,
        subject: &Subject,
        schema: &mut Schema,
        edits: &Edits,
        formats: &mut dyn Formats,
    ) -> Result<(), Error> {
        let mut added = edits.added_tags.clone();
        if edits.propagates_tags
            && let Some(latest) = self.latest(subject)
        {
            added.extend(formats.tags(&self.resolve(subject, &latest.schema)?)?);
        }
        if !added.is_empty() || !edits.removed_tags.is_empty() {
            let untagged = self.resolve(subject, &Arc::new(schema.clone()))?;
            schema.text = formats.tagged_text(&untagged, &added, &edits.removed_tags)?.into();
        }
        Ok(())
    }
}
