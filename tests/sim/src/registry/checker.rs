// SPDX-License-Identifier: Apache-2.0
//! Follows the uncompacted log, interprets the records independently of the registry, and checks these properties:
//!
//! - An id never refers to a second schema. Only an import may reuse an id whose versions are all permanently deleted.
//! - A version is never overwritten, and every acknowledged version is in the log.
//! - A new version is compatible with the previous one, and the target of each reference exists.
//! - A store that has read the log to its end holds exactly these versions and the highest ids, whatever compaction has
//!   removed.

use std::collections::{BTreeMap, BTreeSet};

use odradek_registry::{Deleted, Record, Store, Subject, Version};
use serde_json::Value;

use super::clients::{IMPORTED, is_compatible};
use crate::{Violation, ViolationKind};

/// A subject and the number of a version.
type Name = (String, i64);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Entry {
    id: i64,
    text: String,
    reference: Option<Name>,
    is_deleted: bool,
}

#[derive(Default)]
pub(super) struct Checker {
    versions: BTreeMap<Name, Entry>,
    /// The last use of each id, by the prefix of its context.
    ids: BTreeMap<(String, i64), Entry>,
    written: BTreeSet<(i64, Name, Entry)>,
}

impl Checker {
    pub(super) fn check_record(&mut self, offset: i64, record: &Record) -> Result<(), Violation> {
        let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("a record is JSON");
        let key = parse(&record.key);
        match (key["keytype"].as_str(), record.value.as_deref().map(parse)) {
            (Some("SCHEMA"), Some(value)) => {
                let entry = Entry {
                    id: value["id"].as_i64().expect("an id"),
                    text: value["schema"].as_str().expect("a schema").to_owned(),
                    reference: value["references"].get(0).map(name_in),
                    is_deleted: value["deleted"] == true,
                };
                let name = name_in(&key);
                self.check_version(&name, &entry)?;
                self.ids.insert((context_of(&name).to_owned(), entry.id), entry.clone());
                self.written.insert((offset, name.clone(), entry.clone()));
                self.versions.insert(name, entry);
            }
            (Some("SCHEMA"), None) => {
                let removed = self.versions.remove(&name_in(&key));
                if removed.is_some_and(|old| !old.is_deleted) {
                    return Err(Violation::new(
                        ViolationKind::VersionOverwritten,
                        format!("{key} is lost without a soft delete"),
                    ));
                }
            }
            (Some("DELETE_SUBJECT"), Some(value)) => {
                let last = name_in(&value);
                self.versions.range_mut((last.0.clone(), 0)..=last).for_each(|(_, entry)| entry.is_deleted = true);
            }
            _ => {}
        }
        for (name, entry) in &self.versions {
            if let Some(target) = &entry.reference
                && self.versions.get(target).is_none_or(|target| target.is_deleted && !entry.is_deleted)
            {
                return Err(Violation::new(
                    ViolationKind::InvalidSchemaStored,
                    format!("{name:?} refers to the deleted {target:?}"),
                ));
            }
        }
        Ok(())
    }

    fn check_version(&self, name: &Name, new: &Entry) -> Result<(), Violation> {
        let (context, is_import) = (context_of(name), name.0 == IMPORTED);
        let is_in_use = self.versions.iter().any(|(other, entry)| context_of(other) == context && entry.id == new.id);
        if let Some(old) = self.ids.get(&(context.to_owned(), new.id))
            && (&old.text, &old.reference) != (&new.text, &new.reference)
            && (is_in_use || !is_import)
        {
            return Err(Violation::new(
                ViolationKind::IdHasTwoSchemas,
                format!("one id has two schemas: {old:?} and {new:?}"),
            ));
        }
        if let Some(old) = self.versions.get(name).filter(|old| old.id != new.id) {
            return Err(Violation::new(
                ViolationKind::VersionOverwritten,
                format!("{name:?} was {old:?} and is overwritten by {new:?}"),
            ));
        }
        let previous = self.versions.range((name.0.clone(), 0)..name.clone()).rfind(|(_, entry)| !entry.is_deleted);
        if !is_import && !new.is_deleted && previous.is_some_and(|(_, old)| !is_compatible(&new.text, &old.text)) {
            return Err(Violation::new(
                ViolationKind::InvalidSchemaStored,
                format!("{new:?} is incompatible with {previous:?}"),
            ));
        }
        Ok(())
    }

    pub(super) fn check_acknowledged(&self, version: &Version, store: &Store) -> Result<(), Violation> {
        let (name, entry) = entry_of(version);
        if !self.written.contains(&(version.offset, name, entry)) {
            return Err(Violation::new(
                ViolationKind::AcknowledgedVersionLost,
                format!("an acknowledged version is not in the log: {version:?}"),
            ));
        }
        if store.next_offset() <= version.offset {
            return Err(Violation::new(
                ViolationKind::AcknowledgedVersionUnreadable,
                format!("the leader cannot read an acknowledged version: {version:?}"),
            ));
        }
        Ok(())
    }

    pub(super) fn check_store(&self, store: &Store) -> Result<(), Violation> {
        let versions = store.schemas(":*:", Deleted::Include, false);
        let found: BTreeMap<Name, Entry> = versions.iter().copied().map(entry_of).collect();
        if found != self.versions {
            return Err(Violation::new(
                ViolationKind::StoreDiffersFromLog,
                format!("an instance has {found:?} instead of {:?}", self.versions),
            ));
        }
        for version in versions {
            if !store.by_id(version.id, &version.subject).is_ok_and(|found| found.contains(&version)) {
                return Err(Violation::new(
                    ViolationKind::StoreDiffersFromLog,
                    format!("not found by its id: {version:?}"),
                ));
            }
        }
        let highest: BTreeMap<&str, i64> = self.ids.keys().map(|(context, id)| (context.as_str(), *id)).collect();
        for (context, id) in highest {
            if i64::from(store.max_id(&Subject::parse(context).expect("a context"))) != id {
                return Err(Violation::new(
                    ViolationKind::HighestIdUnknown,
                    format!("an instance does not know that {context}{id} is the highest id"),
                ));
            }
        }
        Ok(())
    }
}

fn name_in(value: &Value) -> Name {
    (value["subject"].as_str().expect("a subject").to_owned(), value["version"].as_i64().expect("a version"))
}

fn context_of(name: &Name) -> &str {
    name.0.trim_end_matches(char::is_alphabetic)
}

fn entry_of(version: &Version) -> (Name, Entry) {
    let entry = Entry {
        id: version.id.into(),
        text: version.schema.text.to_string(),
        reference: version.schema.references.first().map(|used| (used.subject.clone(), used.version.into())),
        is_deleted: version.deleted,
    };
    ((version.subject.to_string(), version.version.into()), entry)
}
