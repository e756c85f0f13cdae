// SPDX-License-Identifier: Apache-2.0
//! Stores all schema versions, indexed by id, by GUID and by the target of a reference. Clones share their memory.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use crate::schema::{Guid, Version};
use crate::subject::Subject;
use crate::usage::Usage;

type Index<K> = RedBlackTreeMapSync<K, Arc<Version>>;

/// The keys of the indexes end with the version's offset, which makes them unique and puts older records first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Versions {
    by_subject: Index<(Subject, i32)>,
    by_id: Index<(i32, i64)>,
    by_guid: Index<(Guid, i64)>,
    by_reference: Index<(Subject, i32, i64)>,
    memory_bytes: usize,
    /// A shared schema counts for each of its versions.
    pub(crate) usage: Usage,
}

impl Versions {
    /// Replaces the version of the same subject and number.
    pub(crate) fn insert(&mut self, mut version: Version) {
        self.remove(&version.subject, version.version);
        let equal = self.with_guid(version.guid).find(|other| other.schema == version.schema);
        match equal.map(|other| other.schema.clone()) {
            Some(schema) => version.schema = schema,
            None => self.memory_bytes += version.schema.memory_bytes(),
        }
        self.memory_bytes += version.memory_bytes();
        self.usage.add(&version.subject, version.memory_bytes() + version.schema.memory_bytes());
        let version = Arc::new(version);
        for key in reference_keys(&version) {
            self.by_reference.insert_mut(key, version.clone());
        }
        self.by_id.insert_mut((version.id, version.offset), version.clone());
        self.by_guid.insert_mut((version.guid, version.offset), version.clone());
        self.by_subject.insert_mut((version.subject.clone(), version.version), version);
    }

    pub(crate) fn remove(&mut self, subject: &Subject, number: i32) {
        let key = (subject.clone(), number);
        let Some(version) = self.by_subject.get(&key).cloned() else { return };
        self.by_subject.remove_mut(&key);
        self.by_id.remove_mut(&(version.id, version.offset));
        self.by_guid.remove_mut(&(version.guid, version.offset));
        for key in reference_keys(&version) {
            self.by_reference.remove_mut(&key);
        }
        self.memory_bytes -= version.memory_bytes();
        self.usage.subtract(subject, version.memory_bytes() + version.schema.memory_bytes());
        if !self.with_guid(version.guid).any(|other| Arc::ptr_eq(&other.schema, &version.schema)) {
            self.memory_bytes -= version.schema.memory_bytes();
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) fn get(&self, subject: &Subject, number: i32) -> Option<&Version> {
        self.by_subject.get(&(subject.clone(), number)).map(Arc::as_ref)
    }

    /// Sorted by context, subject and number.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.by_subject.values().map(Arc::as_ref)
    }

    /// Sorted by number.
    pub(crate) fn of_subject(&self, subject: &Subject) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        self.by_subject.range((subject.clone(), 0)..=(subject.clone(), i32::MAX)).map(|(_, version)| &**version)
    }

    /// The versions of a subject or of a whole context.
    pub(crate) fn of_scope<'a>(&'a self, scope: &'a Subject) -> impl Iterator<Item = &'a Version> {
        self.by_subject.range((scope.clone(), 0)..).map(|(_, version)| &**version).take_while(move |version| {
            version.subject == *scope || (scope.is_context() && version.subject.context() == scope.context())
        })
    }

    /// In all contexts.
    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = &Version> {
        self.by_id.range((id, 0)..=(id, i64::MAX)).map(|(_, version)| &**version)
    }

    /// The oldest record that has the id in the context.
    pub(crate) fn first_with_id(&self, context: &str, id: i32) -> Option<&Version> {
        self.with_id(id).find(|version| version.subject.context() == context)
    }

    pub(crate) fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.by_guid.range((guid, 0)..=(guid, i64::MAX)).map(|(_, version)| &**version)
    }

    pub(crate) fn referring_to(&self, target: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        let key = |offset| (target.subject.clone(), target.version, offset);
        self.by_reference.range(key(0)..=key(i64::MAX)).map(|(_, version)| &**version)
    }
}

fn reference_keys(version: &Version) -> impl Iterator<Item = (Subject, i32, i64)> {
    version.schema.references.iter().map(|used| (used.target(&version.subject), used.version, version.offset))
}
