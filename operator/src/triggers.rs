// SPDX-License-Identifier: Apache-2.0
//! Filters watch events: only relevant changes trigger a reconciliation. Does no I/O.
//!
//! While the watch lists all objects again, the cache still has the previous ones. So the changes of a list are
//! reported once it is complete, together with the objects that are missing in it, which have been deleted.

use std::collections::HashMap;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use kube::ResourceExt;
use kube::api::ObjectMeta;
use kube::runtime::watcher::Event;

/// Identifies an object by namespace and name; a re-created object has the same one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NamespacedName {
    pub namespace: String,
    pub name: String,
}

impl NamespacedName {
    /// The name of an object.
    pub fn of(object: &impl ResourceExt) -> Self {
        Self { namespace: object.namespace().unwrap_or_default(), name: object.name_any() }
    }
}

/// A relevant change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The object was created, or its relevant fields have changed.
    Modified(NamespacedName),
    /// The object was deleted.
    Deleted(NamespacedName),
}

/// Detects relevant changes by comparing hashes of the relevant fields.
#[derive(Debug, Default)]
pub struct ChangeTracker {
    last: HashMap<NamespacedName, u64>,
    /// Hashes of the objects listed so far, while the watch lists all objects again.
    listed: HashMap<NamespacedName, u64>,
}

impl ChangeTracker {
    /// Returns the relevant changes of an event. `relevant_hash` hashes the relevant fields of an object.
    pub fn changes<K: ResourceExt>(&mut self, event: &Event<K>, relevant_hash: impl Fn(&K) -> u64) -> Vec<Change> {
        match event {
            Event::Init => {
                self.listed.clear();
                Vec::new()
            }
            Event::InitApply(object) => {
                self.listed.insert(NamespacedName::of(object), relevant_hash(object));
                Vec::new()
            }
            Event::InitDone => {
                let previous = std::mem::replace(&mut self.last, std::mem::take(&mut self.listed));
                let modified = self.last.iter().filter(|(key, hash)| previous.get(key) != Some(hash));
                let deleted = previous.keys().filter(|key| !self.last.contains_key(key));
                let modified = modified.map(|(key, _)| Change::Modified(key.clone()));
                modified.chain(deleted.cloned().map(Change::Deleted)).collect()
            }
            Event::Apply(object) => {
                let (key, hash) = (NamespacedName::of(object), relevant_hash(object));
                if self.last.insert(key.clone(), hash) == Some(hash) {
                    return Vec::new();
                }
                vec![Change::Modified(key)]
            }
            Event::Delete(object) => {
                let deleted = NamespacedName::of(object);
                self.last.remove(&deleted);
                vec![Change::Deleted(deleted)]
            }
        }
    }
}

/// Hashes a value.
pub fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Hashes the metadata whose change triggers a reconciliation of the resource itself. Excludes fields that change
/// with the operator's own status writes.
pub fn hash_metadata(metadata: &ObjectMeta) -> u64 {
    hash(&(
        &metadata.uid,
        metadata.generation,
        &metadata.annotations,
        &metadata.finalizers,
        metadata.deletion_timestamp.is_some(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::ConfigMap;

    fn object(name: &str, generation: i64, version: &str) -> ConfigMap {
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(name.into()),
                namespace: Some("shop".into()),
                uid: Some(format!("uid-{name}")),
                generation: Some(generation),
                resource_version: Some(version.into()),
                ..ObjectMeta::default()
            },
            ..ConfigMap::default()
        }
    }

    fn feed(tracker: &mut ChangeTracker, event: &Event<ConfigMap>) -> Vec<String> {
        let changes = tracker.changes(event, |object| hash_metadata(&object.metadata));
        changes
            .into_iter()
            .map(|change| match change {
                Change::Modified(key) => format!("modified {}", key.name),
                Change::Deleted(key) => format!("deleted {}", key.name),
            })
            .collect()
    }

    #[test]
    fn only_relevant_changes_are_reported() {
        let mut tracker = ChangeTracker::default();
        assert_eq!(feed(&mut tracker, &Event::Apply(object("a", 1, "10"))), ["modified a"]);
        assert!(feed(&mut tracker, &Event::Apply(object("a", 1, "11"))).is_empty(), "only the status changed");
        assert_eq!(feed(&mut tracker, &Event::Apply(object("a", 2, "12"))), ["modified a"]);
        // A deletion is relevant although no field changed.
        assert_eq!(feed(&mut tracker, &Event::Delete(object("a", 2, "12"))), ["deleted a"]);
        assert_eq!(feed(&mut tracker, &Event::Apply(object("a", 2, "13"))), ["modified a"]);
    }

    #[test]
    fn the_changes_of_a_new_list_are_reported_once_it_is_complete() {
        let mut tracker = ChangeTracker::default();
        for name in ["a", "b"] {
            feed(&mut tracker, &Event::Apply(object(name, 1, "1")));
        }
        // The first list fails after an object, which must not count as reported.
        for event in [Event::Init, Event::InitApply(object("c", 1, "1")), Event::Init] {
            assert!(feed(&mut tracker, &event).is_empty());
        }
        for name in ["b", "c"] {
            assert!(feed(&mut tracker, &Event::InitApply(object(name, 1, "1"))).is_empty(), "the cache lacks {name}");
        }
        assert_eq!(feed(&mut tracker, &Event::InitDone), ["modified c", "deleted a"]);
        assert_eq!(tracker.last.len(), 2);
    }
}
