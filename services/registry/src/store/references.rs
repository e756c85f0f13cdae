// SPDX-License-Identifier: Apache-2.0
//! Collects the schemas that a schema refers to, within the bounds of depth and number.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Store;
use crate::bounds::{MAX_REFERENCE_DEPTH, MAX_REFERENCES};
use crate::error::{Error, ErrorCode};
use crate::formats::Resolved;
use crate::schema::{Reference, Schema, Version};
use crate::subject::{Deleted, Subject, VersionSelector};

/// References that one search looks at, with those to a schema that it already has: 20 for each schema.
const MAX_VISITS: usize = 20 * MAX_REFERENCES;

struct Search<'a> {
    store: &'a Store,
    names: BTreeSet<&'a str>,
    visits: usize,
    subjects: BTreeSet<&'a Subject>,
    dependencies: Vec<(String, Arc<Schema>)>,
}

impl Store {
    /// A schema of the subject with its dependencies, also soft-deleted ones. Of two references with one name, the one that
    /// is found first counts, which also ends a cycle.
    ///
    /// # Errors
    /// Fails if a referenced version does not exist, or if the references are too many or too deeply nested.
    pub fn resolve(&self, subject: &Subject, schema: &Arc<Schema>) -> Result<Resolved, Error> {
        let mut search = Search::new(self);
        search.visit(subject, schema, 0)?;
        Ok(Resolved { schema: schema.clone(), dependencies: search.dependencies })
    }

    /// The subjects that [`Self::resolve`] reads, even if it fails. The direct references come first. As in a
    /// request, a schema without a text stands for the latest version.
    pub fn referenced_subjects(&self, subject: &Subject, schema: &Schema) -> Vec<Subject> {
        let schema = match self.latest(subject) {
            Some(latest) if schema.text.trim().is_empty() => &*latest.schema,
            _ => schema,
        };
        let mut search = Search::new(self);
        let _ = search.visit(subject, schema, 0);
        schema.references.iter().map(|used| used.target(subject)).chain(search.subjects.into_iter().cloned()).collect()
    }

    /// The subjects that the undeleted versions of a subject refer to, directly or not. Follows each target once.
    pub fn subjects_referenced_by_versions(&self, subject: &Subject) -> Vec<Subject> {
        let mut pending = self.versions(subject, Deleted::Exclude).unwrap_or_default();
        let (mut offsets, mut subjects) = (BTreeSet::new(), BTreeSet::new());
        while let Some(version) = pending.pop() {
            for reference in &version.schema.references {
                if let Ok(target) = self.target(&version.subject, reference, Deleted::Include)
                    && offsets.insert(target.offset)
                {
                    subjects.insert(&target.subject);
                    pending.push(target);
                }
            }
        }
        subjects.into_iter().cloned().collect()
    }

    pub(super) fn target(&self, parent: &Subject, reference: &Reference, deleted: Deleted) -> Result<&Version, Error> {
        let Reference { subject, version, .. } = reference;
        let selector = VersionSelector::of_number(*version);
        let deleted = if selector == VersionSelector::Latest { Deleted::Exclude } else { deleted };
        self.version(&reference.target(parent), selector, deleted).map_err(|_| {
            let message = format!("No schema reference found for subject \"{subject}\" and version {version}");
            Error::new(ErrorCode::InvalidSchema, message)
        })
    }
}

impl<'a> Search<'a> {
    fn new(store: &'a Store) -> Self {
        Self { store, names: BTreeSet::new(), visits: 0, subjects: BTreeSet::new(), dependencies: Vec::new() }
    }

    fn visit(&mut self, subject: &Subject, schema: &'a Schema, depth: usize) -> Result<(), Error> {
        self.visits += schema.references.len();
        if depth > MAX_REFERENCE_DEPTH || self.names.len() > MAX_REFERENCES || self.visits > MAX_VISITS {
            let message = format!(
                "The references exceed {MAX_REFERENCES} schemas, {MAX_VISITS} uses or a depth of {MAX_REFERENCE_DEPTH}"
            );
            return Err(Error::new(ErrorCode::InvalidSchema, message));
        }
        for reference in &schema.references {
            if self.names.insert(&reference.name) {
                let target = self.store.target(subject, reference, Deleted::Include)?;
                self.subjects.insert(&target.subject);
                self.visit(&target.subject, &target.schema, depth + 1)?;
                self.dependencies.push((reference.name.clone(), target.schema.clone()));
            }
        }
        Ok(())
    }
}
