// SPDX-License-Identifier: Apache-2.0
//! Derives the progress of a request from the resource. Does no I/O.
//!
//! A status that was written before the request must not be mistaken for its completion. If the request changes a field
//! of the spec, `observedGeneration` shows whether the status is recent enough. An annotation does not change the
//! generation, so in that case the status must contain the id of the request.
use super::change::{Action, Change, Part};
use crate::kubectl::resource::{Condition, Rebalance, Resource};
use crate::status::{rebalance_text, rollout_text};

/// The text for [`Progress::NotObserved`].
pub(super) const NOT_OBSERVED: &str = "the operator has not reported on the request yet";

/// How far a request is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The status says nothing about the request.
    NotObserved,
    /// The operator works on it; with the state in one line.
    Pending(String),
    Complete,
    /// Waiting is useless; with the reason and the next step.
    Stopped(String),
}

/// `requested` is the resource directly after the request.
pub(super) fn of(change: &Change, requested: &Resource, resource: &Resource) -> Progress {
    if resource.metadata.uid != requested.metadata.uid {
        return Progress::Stopped("it was deleted and created again, or the context of kubectl has changed".to_owned());
    }
    if is_complete(change, resource) {
        return Progress::Complete;
    }
    if let Some(reason) = obstacle(change, resource) {
        return Progress::Stopped(reason);
    }
    if !is_observed(change, resource) {
        return Progress::NotObserved;
    }
    if let Some(stalled) = resource.condition("Stalled", "True") {
        // The operator restarts brokers although it refuses a field of the spec.
        let rollout = resource.status.rollout.as_ref().filter(|_| change.action == Action::Restart);
        let rollout = rollout.map_or_default(|rollout| format!(" (rollout {})", rollout_text(rollout)));
        return Progress::Stopped(format!("it is stalled{rollout}: {}", describe(stalled)));
    }
    if let Some(paused) = resource.condition("Paused", "True") {
        // A Topic or User of a paused Cluster.
        return Progress::Stopped(format!("{}; resume that first", paused.message));
    }
    if resource.status.rollout.as_ref().is_some_and(|rollout| rollout.reason == "Paused")
        && change.action == Action::Resume(None)
    {
        return Progress::Stopped(change.describe_pause(Some(Part::Rollout)));
    }
    state(change.action, resource).map_or(Progress::NotObserved, Progress::Pending)
}

/// Whether the status describes the current spec, and a restart if that is the request. The status has the id of a
/// rebalance only at its end.
fn is_observed(change: &Change, resource: &Resource) -> bool {
    let restart = resource.status.rollout.as_ref().and_then(|rollout| rollout.restart.as_ref());
    resource.is_observed()
        && match change.action {
            Action::Restart => restart == Some(&change.id),
            Action::RestartConnector => resource.status.observed_restart.as_ref() == Some(&change.id),
            _ => true,
        }
}

fn is_complete(change: &Change, resource: &Resource) -> bool {
    let is_true = |type_| resource.condition(type_, "True").is_some();
    let rebalanced = resource.status.rebalance.as_ref().and_then(|rebalance| rebalance.request.as_ref());
    match change.action {
        Action::Rebalance | Action::PreviewRebalance => rebalanced == Some(&change.id),
        _ if !is_observed(change, resource) => false,
        // `RolloutComplete` is not enough: brokers whose image is refused count as updated without a restart.
        Action::Restart => is_true("Ready") && is_true("RolloutComplete"),
        Action::RestartConnector => is_true("Ready"),
        _ if !change.is_set(resource) => false,
        Action::Pause(_) => true,
        // During a pause, `Ready` says nothing about the spec.
        Action::Resume(_) if is_true("Paused") => false,
        Action::Resume(Some(Part::Rebalance)) => {
            resource.status.rebalance.as_ref().is_some_and(Rebalance::is_finished)
                && unfinished_moves(resource).is_none()
        }
        Action::Resume(_) => is_true("Ready"),
    }
}

/// What in the metadata or the spec keeps the operator from completing the request.
fn obstacle(change: &Change, resource: &Resource) -> Option<String> {
    if resource.metadata.deletion_timestamp.is_some() {
        return Some("it is being deleted".to_owned());
    }
    let is_removed = change.annotation().is_some_and(|name| !resource.metadata.annotations.contains_key(name));
    // The operator continues a restart without its annotation.
    let continues = change.action == Action::Restart && is_removed;
    if !change.is_set(resource) && !continues {
        let (field, status) = (change.field(), change.status_command());
        return Some(format!("another client has changed {field} meanwhile; `{status}` shows the state"));
    }
    change.blocking_pause(resource)
}

/// The state in one line; `None` if the status shows no work.
fn state(action: Action, resource: &Resource) -> Option<String> {
    let not_ready = || resource.condition("Ready", "False").map(describe);
    if matches!(action, Action::Rebalance | Action::PreviewRebalance | Action::Resume(Some(Part::Rebalance))) {
        let Some(unbalanced) = unfinished_moves(resource) else { return not_ready() };
        // The condition has another reason if moves fail.
        return Some(match resource.status.rebalance.as_ref().filter(|found| found.state == unbalanced.reason) {
            Some(rebalance) => format!("{}; {}", rebalance_text(rebalance), unbalanced.message),
            None => describe(unbalanced),
        });
    }
    resource.condition("RolloutComplete", "False").map(describe).or_else(not_ready)
}

/// The condition `Balanced` if it is false because of scaling or a request. An uneven load delays no request.
fn unfinished_moves(resource: &Resource) -> Option<&Condition> {
    let condition = resource.condition("Balanced", "False")?;
    let is_verdict = resource.status.rebalance.as_ref().is_some_and(|found| found.is_verdict(&condition.reason));
    (!is_verdict).then_some(condition)
}

fn describe(condition: &Condition) -> String {
    format!("{}: {}", condition.reason, condition.message)
}
