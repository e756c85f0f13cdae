// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Connector. The status also records restarts, so that their back-off survives a restart of
//! the operator.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use odradek_crds::connector::{FAILED, Restarts, TaskStatus};
use odradek_crds::{Connect, Connector, ConnectorStatus};

use super::owner::{CONFLICT, is_established};
use super::redaction::Redactor;
use super::requests::{MAX_RESTART_SECONDS, Request, STATUS_UNREADABLE, completed_restarts, restart_request, state_of};
use super::workers::{Instance, ObservedConnector, State};
use crate::conditions::{self, NewCondition, new_condition};
use crate::failure::PhaseFailure;
use crate::summary;

/// Reason while the workers validate or carry out a change.
pub const APPLYING: &str = "Applying";
/// Reason while failures are restarted.
const RESTARTING: &str = "Restarting";
/// Reason when a running connector is first seen without tasks.
const NO_TASKS: &str = "NoTasks";
/// A failure after this many restarts in a row needs a person. They take 70 s, longer than the restart of a broker.
const STALLING_RESTARTS: i32 = 3;
/// Seconds after a restart until a running task counts as healthy: most tasks run for a moment before they fail again.
const PROBATION_SECONDS: i64 = 10;
/// Maximum length of `status.topics`.
const MAX_TOPICS: usize = 256;

/// What a reconciliation has found and done.
#[derive(Default)]
pub struct Report<'a> {
    /// The connector before the requests; `None` if it does not exist, is unknown, or belongs to others.
    pub observed: Option<&'a ObservedConnector>,
    /// The requests that the workers have accepted.
    pub done: &'a [Request<'a>],
    /// Why the spec is not applied, without values of Secrets.
    pub failure: Option<PhaseFailure>,
    /// Why the operator changes nothing.
    pub pause: Option<String>,
}

/// Whether the workers are about to change, so that a missing class or Secret may appear without the user's help.
pub fn is_changing(connect: &Connect) -> bool {
    connect.status.as_ref().is_none_or(|status| {
        status.observed_generation != connect.metadata.generation
            || conditions::find(&status.conditions, "Reconciling").is_some_and(|found| found.status == "True")
    })
}

/// Whether [`derive`] needs a redactor that knows the Secrets.
pub fn quotes_workers(resource: &Connector, observed: &ObservedConnector) -> bool {
    let known = resource.status.as_ref().map_or(&[][..], |status| &status.topics);
    observed.has_failure() || shown_topics(observed).is_some_and(|topics| topics != known)
}

fn shown_topics(observed: &ObservedConnector) -> Option<&[String]> {
    observed.topics.as_ref().map(|all| &all[..all.len().min(MAX_TOPICS)])
}

/// The whole status. It equals the previous one if nothing has changed.
pub fn derive(resource: &Connector, report: &Report<'_>, redactor: &Redactor, now: &Time) -> ConnectorStatus {
    let previous = resource.status.clone().unwrap_or_default();
    let has_lost = report.failure.as_ref().is_some_and(|failure| failure.reason == CONFLICT);
    let is_owner = report.observed.is_some() || !report.done.is_empty() || (is_established(resource) && !has_lost);
    // The annotation of a new or restored resource is not a request.
    let is_restarted = !is_established(resource) || report.done.contains(&Request::Restart);
    let completed = completed_restarts(&previous).with(restart_request(resource).filter(|_| is_restarted).as_deref());
    let mut status = ConnectorStatus {
        observed_generation: resource.metadata.generation,
        connector_name: is_owner.then(|| resource.connector_name().to_owned()),
        type_: previous.type_.clone(),
        topics: previous.topics.clone(),
        restarts: restarts(previous.restarts.clone(), report, now)
            .filter(|_| resource.spec.auto_restart != Some(false)),
        observed_restart: completed.last,
        earlier_restarts: completed.earlier,
        ..ConnectorStatus::default()
    };
    if let Some(observed) = report.observed.filter(|observed| !observed.is_status_unreadable) {
        describe(observed, redactor, &mut status);
    }
    let is_applying = report.done.iter().any(|request| *request != Request::RestartFailed);
    let new = match (&report.pause, &report.failure, report.observed) {
        (Some(pause), ..) => summary::paused_with(ready_during_pause(resource, report, &previous, &status), pause),
        (_, Some(failure), _) if failure.stalled => summary::stalled(failure.reason, &failure.message),
        (_, Some(failure), _) => summary::reconciling(failure.reason, &failure.message),
        (_, _, Some(observed)) if observed.is_status_unreadable => summary::reconciling(
            STATUS_UNREADABLE,
            "the operator cannot read the connector's status, probably because failed tasks have long stack traces; \
             see the log of the workers, and then correct spec.config or run `odradek connector restart`",
        ),
        (_, _, Some(observed)) if !is_applying => {
            of_failure(resource, &previous, &status, now).unwrap_or_else(|| of_states(resource, observed, &previous))
        }
        _ => summary::reconciling(APPLYING, "the workers have accepted a change to the connector and are applying it"),
    };
    status.conditions = conditions::merge(&previous.conditions, new, resource.metadata.generation, now);
    status.truncated()
}

fn restarts(past: Option<Restarts>, report: &Report<'_>, now: &Time) -> Option<Restarts> {
    let counted = |count| Some(Restarts { count, last_time: now.clone() });
    match (report.done, report.observed) {
        ([Request::RestartFailed], _) => counted(past.map_or(0, |past| past.count).saturating_add(1)),
        // A change may be the correction.
        ([_, ..], _) => None,
        ([], Some(observed)) if observed.has_failure() => past.or_else(|| counted(0)),
        ([], Some(_)) => past.filter(|past| past.count > 0 && age_seconds(past, now) < MAX_RESTART_SECONDS),
        ([], None) => past,
    }
}

fn age_seconds(past: &Restarts, now: &Time) -> i64 {
    now.0.as_second() - past.last_time.0.as_second()
}

fn describe(observed: &ObservedConnector, redactor: &Redactor, status: &mut ConnectorStatus) {
    let describe = |(id, instance): (i32, &Instance)| TaskStatus {
        id,
        state: format!("{:?}", instance.state),
        // A worker's id is its address, which begins with the name of its pod.
        worker: instance.worker_id.as_ref().and_then(|id| id.split(['.', ':']).next()).map(str::to_owned),
        cause: (instance.state == State::Failed).then(|| redactor.cause(instance.trace.as_deref().unwrap_or_default())),
    };
    let TaskStatus { state, worker, cause, .. } = describe((0, observed.connector()));
    (status.state, status.worker, status.cause) = (Some(state), worker, cause);
    status.type_ = observed.info.as_ref().and_then(|info| info.type_.clone());
    status.tasks = (0..).zip(observed.tasks()).map(describe).collect();
    let running = observed.tasks().filter(|task| task.state == State::Running).count();
    status.tasks_running = Some(format!("{running}/{}", status.tasks.len()));
    let topics = shown_topics(observed).and_then(|all| all.iter().map(|topic| redactor.redact(topic)).collect());
    if let Some(topics) = topics {
        status.topics = topics;
    }
}

/// The condition `Ready` while the operator changes nothing. It describes the existing connector, so a mistake in settings
/// that are not applied does not count.
fn ready_during_pause(
    resource: &Connector,
    report: &Report<'_>,
    previous: &ConnectorStatus,
    status: &ConnectorStatus,
) -> NewCondition {
    let not_ready = |reason: &str, message: &str| new_condition("Ready", false, reason, message);
    match (report.observed, &report.failure) {
        (None, Some(failure)) => not_ready(failure.reason, &failure.message),
        (None, None) => not_ready("Paused", "the connector does not exist; end the pause to create it"),
        (Some(observed), _) if observed.is_status_unreadable => {
            not_ready(STATUS_UNREADABLE, "the operator cannot read the connector's status; see the log of the workers")
        }
        (Some(observed), _) => match describe_failure(status) {
            Some(failure) => not_ready(FAILED, &format!("{failure}; the operator restarts nothing during the pause")),
            // Each summary begins with `Ready`.
            None => of_states(resource, observed, previous).remove(0),
        },
    }
}

fn describe_failure(status: &ConnectorStatus) -> Option<String> {
    let of_task = |task: &TaskStatus| Some(format!("task {} has failed: {}", task.id, task.cause.as_ref()?));
    let of_connector = status.cause.as_ref().map(|cause| format!("the connector has failed: {cause}"));
    of_connector.or_else(|| status.tasks.iter().find_map(of_task))
}

/// The conditions during a failure, and shortly after its restart.
fn of_failure(
    resource: &Connector,
    previous: &ConnectorStatus,
    status: &ConnectorStatus,
    now: &Time,
) -> Option<Vec<NewCondition>> {
    let Some(failure) = describe_failure(status) else {
        status.restarts.as_ref().filter(|past| age_seconds(past, now) < PROBATION_SECONDS)?;
        let ready = conditions::find(&previous.conditions, "Ready")?;
        return match ready.reason.as_str() {
            FAILED => Some(summary::stalled(FAILED, &ready.message)),
            RESTARTING => Some(summary::reconciling(RESTARTING, &ready.message)),
            _ => None,
        };
    };
    let count = previous.restarts.as_ref().map_or(0, |past| past.count);
    Some(if resource.spec.auto_restart == Some(false) {
        let next = "spec.autoRestart is false, so remove the cause and run `odradek connector restart`";
        summary::stalled(FAILED, &format!("{failure}; {next}"))
    } else if count >= STALLING_RESTARTS {
        let next = "correct spec.config or remove the cause; the operator keeps trying to restart it";
        summary::stalled(FAILED, &format!("{failure}; {count} restarts have not helped, so {next}"))
    } else {
        summary::reconciling(RESTARTING, &format!("{failure}; the operator will restart it"))
    })
}

fn of_states(resource: &Connector, observed: &ObservedConnector, previous: &ConnectorStatus) -> Vec<NewCondition> {
    let wanted = state_of(resource.spec.state.unwrap_or_default());
    let state = observed.connector().state;
    if state != wanted {
        return summary::reconciling("Starting", &format!("the connector is {state:?}, and not yet {wanted:?}"));
    }
    if let Some((id, task)) = observed.tasks().enumerate().find(|(_, task)| task.state != wanted) {
        return summary::reconciling("Starting", &format!("task {id} is {:?}, and not yet {wanted:?}", task.state));
    }
    if observed.tasks().next().is_some() {
        return summary::reconciled(&format!("the connector and its tasks are {wanted:?}"));
    }
    // Tasks appear a moment after their connector. But some connectors have none for long, as MirrorMaker without topics.
    let ready = conditions::find(&previous.conditions, "Ready");
    if wanted == State::Running && !ready.is_some_and(|ready| ready.status == "True" || ready.reason == NO_TASKS) {
        return summary::reconciling(NO_TASKS, "the connector is Running, and has no tasks yet");
    }
    summary::reconciled(&format!("the connector is {wanted:?}, and has no tasks"))
}
