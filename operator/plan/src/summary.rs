// SPDX-License-Identifier: Apache-2.0
//! Derives the summary conditions `Ready`, `Reconciling` and `Stalled` of a Topic, Group, User, Connect or Connector.
//! Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::cluster::status::WAITING_FOR_USER;
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::failure::ValidationError;

/// Reason if the brokers do not respond.
pub const BROKERS_UNREACHABLE: &str = "BrokersUnreachable";
/// Reason if the brokers returned an error.
pub const BROKERS_REJECTED: &str = "BrokersRejected";
/// Reason if a resource, one of its requests or a response is too large.
pub const TOO_LARGE: &str = "TooLarge";
/// Reason while the API server or the brokers fail during a deletion.
pub const DELETION_FAILED: &str = "DeletionFailed";

/// The resource matches its spec.
pub fn reconciled(message: &str) -> Vec<NewCondition> {
    vec![
        new_condition("Ready", true, "Reconciled", message),
        new_condition("Reconciling", false, "Reconciled", ""),
        new_condition("Stalled", false, "Reconciled", ""),
    ]
}

/// Whether the resource is ready and not paused.
pub fn is_reconciled(current: &[Condition]) -> bool {
    conditions::find(current, "Ready").is_some_and(|ready| ready.status == "True")
        && conditions::find(current, "Paused").is_none()
}

/// The operator continues by itself.
pub fn reconciling(reason: &str, message: &str) -> Vec<NewCondition> {
    vec![
        new_condition("Ready", false, reason, message),
        new_condition("Reconciling", true, reason, message),
        new_condition("Stalled", false, "Progressing", ""),
    ]
}

/// The user has to change something.
pub fn stalled(reason: &str, message: &str) -> Vec<NewCondition> {
    vec![
        new_condition("Ready", false, reason, message),
        new_condition("Reconciling", false, "Stalled", WAITING_FOR_USER),
        new_condition("Stalled", true, reason, message),
    ]
}

/// The message for a request that the brokers have rejected permanently.
pub(crate) fn rejected_by_brokers(error: &str) -> String {
    format!("{error}; correct the spec, or the setting of the Cluster that forbids it")
}

/// The operator changes nothing. `Ready` keeps its value.
pub fn paused(previous: &[Condition], message: &str) -> Vec<NewCondition> {
    let known = conditions::find(previous, "Ready").filter(|ready| ready.status != ConditionStatus::Unknown.as_str());
    let ready = match known {
        Some(ready) => new_condition("Ready", ready.status == "True", ready.reason.clone(), ready.message.clone()),
        None => new_condition("Ready", false, "Paused", message),
    };
    paused_with(ready, message)
}

/// The operator changes nothing, but still checks whether the resource works.
pub(crate) fn paused_with(ready: NewCondition, message: &str) -> Vec<NewCondition> {
    vec![
        ready,
        new_condition("Reconciling", false, "Paused", ""),
        new_condition("Stalled", false, "Paused", ""),
        new_condition("Paused", true, "SpecPaused", message),
    ]
}

/// Like [`stalled`], with the reason of the first error and the messages of all.
pub fn refused(errors: &[ValidationError]) -> Vec<NewCondition> {
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    stalled(errors.first().map_or("Invalid", |first| first.reason), &messages.join("; "))
}
