// SPDX-License-Identifier: Apache-2.0
//! Compares `spec.config` with the settings of a topic or group, and describes the difference. Does no I/O.

use std::collections::BTreeMap;

use super::outcome::{KafkaChange, Outcome};
use super::resource::ManagedResource;

/// The changes that lead to the wanted settings. `None` removes a setting.
pub(crate) fn difference(
    wanted: &BTreeMap<String, String>,
    current: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let differing = wanted.keys().chain(current.keys()).filter(|name| wanted.get(*name) != current.get(*name));
    differing.map(|name| (name.clone(), wanted.get(name).cloned())).collect()
}

/// The settings that these changes remove, as `name=value`.
pub(crate) fn removed(changes: &BTreeMap<String, Option<String>>, current: &BTreeMap<String, String>) -> Vec<String> {
    let removed = current.iter().filter(|(name, _)| changes.get(*name) == Some(&None));
    removed.map(|(name, value)| format!("{name}={value}")).collect()
}

/// Refuses to adopt an object that would lose these settings.
pub(crate) fn not_listed<K: ManagedResource, State>(resource: &K, unlisted: &[String]) -> Outcome<State> {
    let (noun, name) = (K::OBJECT.description(), resource.fields().name);
    let message = format!(
        "{noun} {name} exists with settings that spec.config lacks: {}; add them to spec.config, or remove them from \
         the {noun} with kafka-configs.sh",
        unlisted.join(", ")
    );
    Outcome::Rejected { reason: "SettingsNotListed", message }
}

pub(crate) fn describe<K: ManagedResource>(resource: &K, changes: &BTreeMap<String, Option<String>>) -> KafkaChange {
    let (noun, name) = (K::OBJECT.description(), resource.fields().name);
    let settings = changes.iter().map(|(setting, value)| match value {
        Some(value) => format!("{setting}={value}"),
        None => format!("{setting} removed"),
    });
    let note = format!("changed settings of {noun} {name}: {}", settings.collect::<Vec<_>>().join(", "));
    KafkaChange { reason: "ChangedSettings", note }
}
