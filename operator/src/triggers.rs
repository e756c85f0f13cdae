// SPDX-License-Identifier: Apache-2.0
//! Filters watch events, so that only relevant changes trigger a reconciliation. Does no I/O.
//!
//! While a watch relists all objects, the cache still holds the previous ones. The changes that a relist finds are
//! therefore reported only once it is complete. Objects that are missing from the new list are then reported as
//! deleted.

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

/// A change of the relevant fields of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change<V> {
    pub key: NamespacedName,
    /// `None` if the object is new, or in the first list.
    pub before: Option<V>,
    /// `None` if the object was deleted.
    pub after: Option<V>,
}

/// Detects changes of `V`: the relevant fields of each object, or their hash.
#[derive(Debug)]
pub struct ChangeTracker<V> {
    last: HashMap<NamespacedName, V>,
    /// The objects listed so far, while the watch lists all objects again.
    listed: HashMap<NamespacedName, V>,
}

impl<V> Default for ChangeTracker<V> {
    fn default() -> Self {
        Self { last: HashMap::new(), listed: HashMap::new() }
    }
}

impl<V: Clone + PartialEq> ChangeTracker<V> {
    /// Returns the relevant changes of an event.
    pub fn changes<K: ResourceExt>(&mut self, event: &Event<K>, relevant: impl Fn(&K) -> V) -> Vec<Change<V>> {
        let mut changes = Vec::new();
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => drop(self.listed.insert(NamespacedName::of(object), relevant(object))),
            Event::InitDone => {
                let mut previous = std::mem::replace(&mut self.last, std::mem::take(&mut self.listed));
                for (key, after) in &self.last {
                    changes.push(Change { key: key.clone(), before: previous.remove(key), after: Some(after.clone()) });
                }
                changes.extend(previous.into_iter().map(|(key, last)| Change { key, before: Some(last), after: None }));
            }
            Event::Apply(object) => {
                let (key, after) = (NamespacedName::of(object), relevant(object));
                changes.push(Change { before: self.last.insert(key.clone(), after.clone()), key, after: Some(after) });
            }
            Event::Delete(object) => {
                let key = NamespacedName::of(object);
                changes.push(Change { before: self.last.remove(&key), key, after: None });
            }
        }
        changes.retain(|change| change.before != change.after);
        changes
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

    fn feed(tracker: &mut ChangeTracker<u64>, event: &Event<ConfigMap>) -> Vec<String> {
        let changes = tracker.changes(event, |object| hash_metadata(&object.metadata));
        changes
            .into_iter()
            .map(|change| format!("{} {}", change.after.map_or("deleted", |_| "modified"), change.key.name))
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
