// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Capture.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use odradek_crds::capture::{TableState, TableStatus};
use odradek_crds::{Capture, CaptureStatus};

use super::report::Report;
use crate::cluster::bucket::stable_words;
use crate::conditions::{self, NewCondition, new_condition};
use crate::failure::PhaseFailure;
use crate::summary;

/// The figures of a busy table differ with each report, so they alone cause at most one write in this time.
const UPDATE_SECONDS: i64 = 60;

/// How a reconciliation has ended.
#[derive(Debug)]
pub enum Outcome {
    /// `spec.paused` is true.
    Paused,
    /// The Deployment matches the spec.
    Applied,
    /// The spec was not applied. An existing pod keeps its former spec.
    Failed(PhaseFailure),
}

/// The status after a reconciliation. `report` is `None` if there is no Deployment.
pub fn status(capture: &Capture, outcome: &Outcome, report: Option<&Report>, now: &Time) -> CaptureStatus {
    let (previous, generation) = (capture.status.clone().unwrap_or_default(), capture.metadata.generation);
    let reported = report.and_then(|report| report.as_ref().ok());
    let tables: Vec<TableStatus> = match reported {
        Some(tables) => tables.iter().map(|table| with_history(table.clone(), &previous)).collect(),
        None => capture.spec.topics.iter().map(|topic| unknown(&topic.name, &previous)).collect(),
    };
    let running = tables.iter().filter(|table| table.state == TableState::Running).count();
    let new_conditions = derive_conditions(outcome, report, running);
    let status = CaptureStatus {
        observed_generation: generation,
        group_id: matches!(outcome, Outcome::Applied).then(|| capture.group_id()).or(previous.group_id.clone()),
        tables_running: Some(format!("{running}/{}", tables.len())),
        updated_at: reported.map(|_| now.clone()),
        conditions: conditions::merge(&previous.conditions, new_conditions, generation, now),
        tables,
    }
    .truncated();
    if is_worth_writing(&previous, &status, now) { status } else { previous }
}

/// A new pod knows nothing of earlier commits and losses.
fn with_history(table: TableStatus, previous: &CaptureStatus) -> TableStatus {
    let is_same = |old: &&TableStatus| {
        old.topic == table.topic
            && old.location.as_ref().zip(table.location.as_ref()).is_none_or(|(old, new)| old == new)
    };
    let old = previous.tables.iter().find(is_same).cloned().unwrap_or_default();
    TableStatus {
        location: table.location.or(old.location),
        last_commit: table.last_commit.or(old.last_commit),
        last_bad_record: table.last_bad_record.or(old.last_bad_record),
        last_gap: table.last_gap.or(old.last_gap),
        last_divergence: table.last_divergence.or(old.last_divergence),
        ..table
    }
}

fn unknown(topic: &str, previous: &CaptureStatus) -> TableStatus {
    with_history(
        TableStatus { topic: topic.to_owned(), state: TableState::Unknown, ..TableStatus::default() },
        previous,
    )
}

/// The problem of the table that most needs attention.
fn problem_of(tables: &[TableStatus]) -> Option<PhaseFailure> {
    let problems = [
        (TableState::Stopped, "TableStopped", "has stopped"),
        (TableState::Waiting, "TableWaiting", "is waiting"),
        (TableState::Starting, "Starting", "is starting"),
        (TableState::Unknown, "NoReport", "has an unknown state"),
    ];
    problems.into_iter().find_map(|(state, reason, what)| {
        let mut found = tables.iter().filter(|table| table.state == state);
        let (first, others) = (found.next()?, found.count());
        let others = if others == 0 { String::new() } else { format!(", like {others} more") };
        let cause = first.reason.as_ref().map_or_default(|cause| format!(": {cause}"));
        let message = format!("the table of {} {what}{others}{cause}", first.topic);
        Some(PhaseFailure { reason, message, stalled: state == TableState::Stopped })
    })
}

fn derive_conditions(outcome: &Outcome, report: Option<&Report>, running: usize) -> Vec<NewCondition> {
    let of_pod = match report {
        Some(Ok(tables)) => problem_of(tables),
        Some(Err(failure)) => Some(failure.clone()),
        None => {
            let message = "the pod does not exist; end the pause to create it".to_owned();
            Some(PhaseFailure { reason: "Paused", message, stalled: false })
        }
    };
    let healthy = "all tables are running";
    let problem = match outcome {
        Outcome::Paused => {
            let ready = match of_pod {
                None => new_condition("Ready", true, "Reconciled", healthy),
                Some(problem) => new_condition("Ready", false, problem.reason, problem.message),
            };
            return summary::paused_with(ready, "spec.paused is true, so the pod is not changed");
        }
        Outcome::Failed(failure) if failure.stalled && running > 0 => {
            Some(PhaseFailure { message: format!("{}; the current pod keeps running", failure.message), ..*failure })
        }
        Outcome::Failed(failure) => Some(failure.clone()),
        Outcome::Applied => of_pod,
    };
    match problem {
        None => summary::reconciled(healthy),
        Some(PhaseFailure { reason, message, stalled: true }) => summary::stalled(reason, &message),
        Some(PhaseFailure { reason, message, stalled: false }) => summary::reconciling(reason, &message),
    }
}

/// A new state or another kind of error is written at once. Other changes of the tables wait for [`UPDATE_SECONDS`].
fn is_worth_writing(previous: &CaptureStatus, status: &CaptureStatus, now: &Time) -> bool {
    let (Some(updated_at), Some(_)) = (&previous.updated_at, &status.updated_at) else { return true };
    let is_due = !(0..UPDATE_SECONDS).contains(&(now.0.as_second() - updated_at.0.as_second()));
    if is_due {
        return *previous != CaptureStatus { updated_at: previous.updated_at.clone(), ..status.clone() };
    }
    let outline = |of: &CaptureStatus| {
        let words = |condition: &Condition| stable_words(&condition.message).collect::<Vec<_>>().join(" ");
        let conditions =
            of.conditions.iter().map(|of| (of.type_.clone(), of.status.clone(), of.reason.clone(), words(of)));
        let states = of.tables.iter().map(|table| (table.topic.clone(), table.state));
        (of.observed_generation, of.group_id.clone(), conditions.collect::<Vec<_>>(), states.collect::<Vec<_>>())
    };
    outline(previous) != outline(status)
}
