// SPDX-License-Identifier: Apache-2.0
//! Compares `spec.config` with the settings of a topic or group, and describes the difference. Does no I/O.

use std::collections::BTreeMap;

use kube_core::{Resource, ResourceExt};

use super::outcome::{KafkaChange, Outcome};
use super::resource::ManagedResource;
use crate::failure::ValidationError;
use crate::summary::TOO_LARGE;

/// The only setting and the only annotation of a resource that was too large to be read whole. No such setting exists, so the
/// resource is invalid. Like any invalid resource, it keeps its object and can be deleted.
pub const SHORTENED: &str = "odradek.dev/shortened";

/// Ends the message about invalid settings.
pub const INVALID_NEXT_STEP: &str = "; correct or remove each setting that is named here";

/// Whether the settings and a part of the metadata were dropped when the resource was read.
pub fn is_shortened(resource: &impl Resource) -> bool {
    resource.annotations().contains_key(SHORTENED)
}

/// The error for these faults of `spec.config`.
pub(crate) fn invalid(resource: &impl Resource, faults: &[String]) -> ValidationError {
    if is_shortened(resource) {
        let message = "this resource is too large or too deeply nested for the operator; shorten its spec and metadata";
        return ValidationError { reason: TOO_LARGE, message: message.into() };
    }
    ValidationError { reason: "InvalidConfig", message: faults.join("; ") + INVALID_NEXT_STEP }
}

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

/// Refuses to take over an object that would lose these settings.
pub(crate) fn not_listed<K: ManagedResource, State>(resource: &K, unlisted: &[String]) -> Outcome<State> {
    let (noun, name) = (K::OBJECT.description(), resource.fields().name);
    let message = format!(
        "{noun} {name} exists with settings that spec.config lacks: {}; add them to spec.config, or remove them \
         with `odradek {noun} alter --unset`",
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
