// SPDX-License-Identifier: Apache-2.0
//! Decides which resource manages a connector, and which connectors the operator may delete.
//!
//! The operator marks its own connectors with a setting. The marker does not contain a uid, so that a resource keeps
//! its connector after it is restored or renamed.

use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::names::TAKE_OVER_ANNOTATION;
use odradek_crds::{Connect, Connector};

use super::workers::ObservedConnector;
use crate::cluster::reference::{self, Claim};
use crate::conditions;
use crate::failure::{NAME_TAKEN, PhaseFailure};
use crate::ownership::may_take_over;

/// The setting that marks a connector.
pub(super) const MARKER: &str = "odradek.owner";
/// Reason if another resource manages the connector.
pub(super) const CONFLICT: &str = "ConnectorConflict";
/// Maximum length of `spec.connectorName`.
const MAX_NAME_LENGTH: usize = 253;

/// The value of [`MARKER`]. It has the connector's name, so that a manual copy of the settings is not marked.
pub(super) fn marker(connect: &Connect, connector: &str) -> String {
    format!("{}/{}/{connector}", connect.namespace().unwrap_or_default(), connect.name_any())
}

/// Whether the resource refers to this Connect.
pub fn belongs_to(resource: &Connector, connect: &Connect) -> bool {
    resource.metadata.namespace == connect.metadata.namespace
        && Some(&resource.spec.connect_ref.name) == connect.metadata.name.as_ref()
}

/// Why the operator changes no connector of this Connect; `None` if it may.
pub fn pause(connect: &Connect) -> Option<String> {
    let reported = connect.status.as_ref().and_then(|status| conditions::find(&status.conditions, "Paused"));
    let is_paused = connect.spec.paused == Some(true) || reported.is_some_and(|paused| paused.status == "True");
    is_paused.then(|| format!("Connect {} is paused", connect.name_any()))
}

/// Checks that none of the resources for the same connector has a stronger claim.
///
/// # Errors
/// Returns a stalled failure that names the owner if another Connector manages the connector.
pub fn check_rivals(resource: &Connector, rivals: &[Arc<Connector>]) -> Result<(), PhaseFailure> {
    let Some(owner) = reference::other_owner(resource, rivals.iter(), claim) else { return Ok(()) };
    let message = format!(
        "spec.connectorName: connector {} is managed by Connector {}; choose another name, or delete one of the two, \
         which keeps the connector for the other",
        resource.connector_name(),
        owner.name_any()
    );
    Err(PhaseFailure { reason: CONFLICT, message, stalled: true })
}

fn claim(resource: &Connector) -> Claim {
    match resource.metadata.deletion_timestamp {
        Some(_) => Claim::Released,
        None if is_established(resource) => Claim::Owner,
        None => Claim::Candidate,
    }
}

/// Whether the status says that the resource manages the connector of its spec.
pub(super) fn is_established(resource: &Connector) -> bool {
    resource.status.as_ref().and_then(|status| status.connector_name.as_deref()) == Some(resource.connector_name())
}

/// Checks that the resource may change an existing connector. The marker of any Connect counts, since a renamed Connect
/// keeps its topics. The status counts too, since a manual change of the settings can remove the marker.
///
/// # Errors
/// Returns a stalled failure if the operator has not created the connector and the resource does not ask to take it over.
/// Also fails, without stalling, if the settings that contain the marker could not be read.
pub fn check_existing(resource: &Connector, observed: &ObservedConnector) -> Result<(), PhaseFailure> {
    let name = resource.connector_name();
    if observed.info.is_none() {
        let message = format!(
            "the settings of all connectors together are too large or arrive too slowly, and the operator could not read \
             the settings of connector {name} separately; shorten spec.config of the largest Connectors, delete them, or \
             give the workers more CPU"
        );
        return Err(PhaseFailure { reason: "SettingsUnreadable", message, stalled: false });
    }
    let is_marked = observed.setting(MARKER).and_then(|marker| marker.rsplit('/').next()) == Some(name);
    if is_marked || may_take_over(resource) || is_established(resource) {
        return Ok(());
    }
    let message = format!(
        "spec.connectorName: connector {name} exists, and the operator has not created it; choose another name, or set \
         the annotation {TAKE_OVER_ANNOTATION}=true to replace its settings and to delete it with this resource"
    );
    Err(PhaseFailure { reason: NAME_TAKEN, message, stalled: true })
}

/// Whether a connector is deleted once no resource names it.
pub fn is_deletable(name: &str, observed: &ObservedConnector, connect: &Connect) -> bool {
    // The name must be valid for a Connector. Any other name could change the path of the DELETE request, and the
    // name appears in the log and in the cache of events.
    let is_plain = name.len() <= MAX_NAME_LENGTH
        && name.starts_with(|first: char| first != '.')
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._>-".contains(letter));
    is_plain
        && observed.setting(MARKER) == Some(marker(connect, name).as_str())
        && pause(connect).is_none()
        && connect.metadata.deletion_timestamp.is_none()
}
