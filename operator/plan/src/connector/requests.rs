// SPDX-License-Identifier: Apache-2.0
//! Plans the requests that bring a connector in line with its resource. Each of them may be repeated.

use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::connector::{Restarts, TargetState};
use odradek_crds::{Connector, ConnectorStatus, names};

use super::owner::is_established;
use super::workers::{ObservedConnector, Settings, State};
use crate::request_history::RequestHistory;
use crate::{conditions, fingerprint};

/// Reason if the workers have accepted the spec, but the connector's status cannot be read.
pub(super) const STATUS_UNREADABLE: &str = "StatusUnreadable";
/// Seconds from a failure to the first restart. Each further delay is twice as long.
const FIRST_RESTART_SECONDS: i64 = 10;
/// Maximum seconds between two restarts. After this time without a restart, a healthy connector begins with the first delay.
pub(super) const MAX_RESTART_SECONDS: i64 = 600;
/// Maximum length of `status.observedRestart`.
const MAX_RESTART_REQUEST_LENGTH: usize = 256;

/// A change of one connector. None of them changes offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Creates it in this state.
    Create(&'a Settings, TargetState),
    /// Replaces its settings.
    Configure(&'a Settings),
    /// Resumes, pauses or stops it.
    SetState(TargetState),
    /// Restarts it and all tasks, for the annotation.
    Restart,
    /// Restarts what has failed.
    RestartFailed,
    /// Deletes it.
    Delete,
}

impl Request<'_> {
    /// Whether the plugin validates settings, for which it may connect to a database.
    pub fn has_settings(&self) -> bool {
        matches!(self, Self::Create(..) | Self::Configure(_))
    }

    /// Reason and note of the event after its success.
    pub fn event(&self) -> (&'static str, &'static str) {
        match self {
            Self::Create(..) => ("Created", "created the connector"),
            Self::Configure(_) => ("Configured", "changed the settings of the connector"),
            Self::SetState(TargetState::Running) => ("Resumed", "resumed the connector"),
            Self::SetState(TargetState::Paused) => ("Paused", "paused the connector"),
            Self::SetState(TargetState::Stopped) => ("Stopped", "stopped the connector"),
            Self::Restart => ("Restarted", "restarted the connector and its tasks on request"),
            Self::RestartFailed => ("AutoRestarted", "restarted the failed tasks or the failed connector"),
            Self::Delete => ("ConnectorDeleted", "deleted the connector and kept its offsets"),
        }
    }
}

/// The requests, to be sent in this order until one fails. `settings` is `None` for an invalid spec.
///
/// So refused settings prevent neither a stop nor a restart, but the connector does not resume with its former settings.
pub fn plan<'a>(
    resource: &Connector,
    observed: Option<&ObservedConnector>,
    settings: Option<&'a Settings>,
    now: Timestamp,
) -> Vec<Request<'a>> {
    let target = resource.spec.state.unwrap_or_default();
    let Some(observed) = observed else {
        return Vec::from_iter(settings.map(|settings| Request::Create(settings, target)));
    };
    let state = if observed.is_status_unreadable { assume_state(resource, target) } else { observed.connector().state };
    let status = resource.status.as_ref();
    let is_requested = is_established(resource)
        && status.is_some_and(|status| completed_restarts(status).is_new(restart_request(resource).as_deref()));
    let is_due = observed.has_failure()
        && resource.spec.auto_restart != Some(false)
        && status.and_then(|status| status.restarts.as_ref()).is_some_and(|past| seconds_to_restart(past, now) <= 0);
    let mut requests = Vec::from_iter(match (target, state) {
        // Kafka cannot pause a failed connector, but a stopped one (`WorkerConnector`).
        (TargetState::Paused, State::Failed) => Some(Request::SetState(TargetState::Stopped)),
        (TargetState::Paused | TargetState::Stopped, _) if state != state_of(target) => Some(Request::SetState(target)),
        _ if is_requested => Some(Request::Restart),
        _ => is_due.then_some(Request::RestartFailed),
    });
    let Some(settings) = settings else { return requests };
    if !observed.has_settings(settings) {
        requests.push(Request::Configure(settings));
    }
    if target == TargetState::Running && matches!(state, State::Paused | State::Stopped) {
        requests.push(Request::SetState(target));
    }
    requests
}

/// Stands in for a state that cannot be read, so that the target state is requested once for each generation.
fn assume_state(resource: &Connector, target: TargetState) -> State {
    let reported = resource.status.as_ref().and_then(|status| conditions::find(&status.conditions, "Reconciling"));
    let is_sent = reported.is_some_and(|found| {
        found.reason == STATUS_UNREADABLE && found.observed_generation == resource.metadata.generation
    });
    match target {
        _ if is_sent => state_of(target),
        TargetState::Running => State::Paused,
        TargetState::Paused | TargetState::Stopped => State::Running,
    }
}

/// Seconds until the next restart of a failed connector or task; negative if it is overdue.
pub fn seconds_to_restart(past: &Restarts, now: Timestamp) -> i64 {
    // 10 s * 2^6 exceeds the maximum.
    let delay = (FIRST_RESTART_SECONDS << past.count.clamp(0, 6)).min(MAX_RESTART_SECONDS);
    past.last_time.0.as_second() + delay - now.as_second()
}

pub(super) fn restart_request(resource: &Connector) -> Option<String> {
    let request = resource.annotations().get(names::RESTART_ANNOTATION)?;
    Some(fingerprint::shortened(request, MAX_RESTART_REQUEST_LENGTH))
}

pub(super) fn completed_restarts(status: &ConnectorStatus) -> RequestHistory {
    RequestHistory { last: status.observed_restart.clone(), earlier: status.earlier_restarts.clone() }
}

pub(super) fn state_of(target: TargetState) -> State {
    match target {
        TargetState::Running => State::Running,
        TargetState::Paused => State::Paused,
        TargetState::Stopped => State::Stopped,
    }
}
