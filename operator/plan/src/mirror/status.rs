// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Mirror from the brokers' description. Does no I/O.

use std::cmp::Reverse;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use odradek_crds::mirror::{MAX_LISTED, Problem, SentCredentials, TopicCounts, TopicLag};
use odradek_crds::{Mirror, MirrorStatus};
use odradek_model::MirrorId;
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredTopicDescription as Topic};

use crate::cluster::reference::NAMESPACE_NOT_ALLOWED;
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::failure::ValidationError;
use crate::managed::outcome::Outcome;
use crate::{quantity, summary};

const CAUGHT_UP: &str = "CaughtUp";

/// The oldest sync point of a mirror that has caught up. A healthy mirror advances it every few seconds.
const MAX_SYNC_POINT_AGE_MS: i64 = 60_000;
/// Lags and the sync point change all the time, so they alone cause at most one write in this many seconds.
const FIGURES_INTERVAL_SECONDS: i64 = 60;
/// How often the brokers are asked while a person may be waiting for the next step.
const BUSY_POLL: Duration = Duration::from_secs(3);
/// How often they are asked otherwise. The operator learns of a new problem only by asking.
const POLL: Duration = Duration::from_secs(30);
/// How often a Mirror in another namespace than its Cluster is reconciled. Only a change of its spec can help it.
const OTHER_NAMESPACE_RESYNC: Duration = Duration::from_mins(5);

/// The outcome of a reconciliation.
pub type MirrorOutcome = Outcome<MirrorState>;

/// An existing mirror, after the operator's changes.
#[derive(Clone, Debug, PartialEq)]
pub struct MirrorState {
    /// What the brokers report.
    pub description: MirrorDescription,
    /// The parts of the spec that could not be applied, the most urgent first.
    pub obstacles: Vec<ValidationError>,
    /// The credentials that this mirror is known to have.
    pub credentials: Option<SentCredentials>,
    /// Whether the description does not show a promotion or a failover that was just sent.
    pub is_pending: bool,
    /// Why the operator has changed nothing, if the Cluster is paused.
    pub pause: Option<String>,
}

/// When to ask the brokers again; `None` for the back-off.
pub fn poll_interval(outcome: &MirrorOutcome, now: &Time) -> Option<Duration> {
    match outcome {
        Outcome::Applied(MirrorState { description, credentials, is_pending, .. }) => {
            let counts = count(description);
            let is_resting = description.is_paused || has_ended(description, &counts);
            let is_steady = health(description, &counts)[0].status == ConditionStatus::True
                && caught_up(description, &counts).status == ConditionStatus::True;
            // The brokers need a moment to find out whether new credentials work.
            let is_new =
                |sent: &SentCredentials| now.0.as_second().abs_diff(sent.sent_at.0.as_second()) < POLL.as_secs();
            let is_busy = *is_pending || (!is_resting && (!is_steady || credentials.as_ref().is_some_and(is_new)));
            Some(if is_busy { BUSY_POLL } else { POLL })
        }
        Outcome::Invalid(errors) if is_foreign(errors) => Some(OTHER_NAMESPACE_RESYNC),
        Outcome::Retrying { .. } | Outcome::Rejected { .. } => None,
        Outcome::WaitingForCluster { .. } | Outcome::Paused(..) | Outcome::Invalid(_) => Some(POLL),
    }
}

fn is_foreign(errors: &[ValidationError]) -> bool {
    errors.iter().any(|error| error.reason == NAMESPACE_NOT_ALLOWED)
}

/// Computes the status. It is the previous one if only figures have changed, and these are less than a minute old.
pub fn status(mirror: &Mirror, outcome: &MirrorOutcome, now: &Time) -> MirrorStatus {
    let (generation, previous) = (mirror.metadata.generation, mirror.status.clone().unwrap_or_default());
    // Without a description, old figures would claim more than is known.
    let unknown = |mut new: Vec<NewCondition>| {
        new.push(new_condition(
            CAUGHT_UP,
            ConditionStatus::Unknown,
            "NoReport",
            "the brokers have not described the mirror",
        ));
        let (mirror_id, credentials) = (previous.mirror_id.clone(), previous.credentials.clone());
        (MirrorStatus { mirror_id, credentials, ..MirrorStatus::default() }, new)
    };
    let (mut status, new) = match outcome {
        Outcome::Applied(state) => (figures(state, now), conditions_of(state)),
        // The status of a foreign Mirror keeps nothing, since only its author can have written it.
        Outcome::Invalid(errors) if is_foreign(errors) => (MirrorStatus::default(), summary::refused(errors)),
        // The brokers have no such mirror, so its former id must not be offered any more.
        Outcome::Invalid(errors) => (MirrorStatus::default(), unknown(summary::refused(errors)).1),
        Outcome::WaitingForCluster { reason, message } | Outcome::Retrying { reason, message } => {
            unknown(summary::reconciling(reason, message))
        }
        Outcome::Rejected { reason, message } => unknown(summary::stalled(reason, message)),
        Outcome::Paused(reason, found) => {
            unknown(found.conditions(&previous.conditions, previous.mirror_id.is_some(), reason))
        }
    };
    status.observed_generation = generation;
    status.conditions = conditions::merge(&previous.conditions, new, generation, now);
    let status = status.truncated();
    let age = previous.updated_at.as_ref().map(|at| now.0.as_second() - at.0.as_second());
    let is_recent = age.is_some_and(|age| (0..FIGURES_INTERVAL_SECONDS).contains(&age));
    let is_same = MirrorStatus { updated_at: previous.updated_at.clone(), ..status.clone() } == previous;
    if is_same || (is_recent && without_figures(&status) == without_figures(&previous)) { previous } else { status }
}

/// The parts of a status whose change is written at once. Messages may contain figures.
fn without_figures(status: &MirrorStatus) -> MirrorStatus {
    let conditions = status.conditions.iter().map(|of| Condition { message: String::new(), ..of.clone() });
    MirrorStatus {
        sync_point: status.sync_point.as_ref().map(|_| Time(Timestamp::UNIX_EPOCH)),
        lags: Vec::new(),
        problems: Vec::new(),
        updated_at: None,
        conditions: conditions.collect(),
        ..status.clone()
    }
}

fn figures(state: &MirrorState, now: &Time) -> MirrorStatus {
    let description = &state.description;
    let mut lagging: Vec<&Topic> = description.topics.iter().filter(|of| of.is_read_only() && of.lag > 0).collect();
    lagging.sort_by_key(|topic| Reverse(topic.lag));
    let lags = lagging.iter().take(MAX_LISTED).map(|of| TopicLag { topic: of.name.as_str().to_owned(), lag: of.lag });
    let problems = problems(description).into_iter().take(MAX_LISTED).map(|(topic, problem)| Problem {
        topic: topic.map(str::to_owned),
        partition: Some(problem.partition).filter(|partition| *partition >= 0),
        reason: problem.reason.as_str().to_owned(),
        message: problem.message.as_str().to_owned(),
    });
    let age_ms = Some(description.sync_point_age_ms).filter(|age| *age >= 0);
    MirrorStatus {
        mirror_id: Some(MirrorId(description.id).to_string()),
        source_cluster_id: Some(description.source_cluster_id.as_str().to_owned()).filter(|id| !id.is_empty()),
        topics: Some(count(description)),
        // Rounded to the earlier second, so that the status never promises too much.
        sync_point: age_ms.and_then(|age| Timestamp::from_second(now.0.as_second() - age / 1000 - 1).ok()).map(Time),
        lags: lags.collect(),
        problems: problems.collect(),
        updated_at: Some(now.clone()),
        credentials: state.credentials.clone(),
        ..MirrorStatus::default()
    }
}

fn count(description: &MirrorDescription) -> TopicCounts {
    let count = |state: &str| quantity::count(description.topics.iter().filter(|of| &*of.state == state).count());
    TopicCounts {
        checking: count(Topic::CHECKING),
        copying: count(Topic::COPYING),
        mirroring: count(Topic::MIRRORING),
        promoting: count(Topic::PROMOTING),
        promoted: count(Topic::PROMOTED),
        failed_over: count(Topic::FAILED_OVER),
        stopped: count(Topic::STOPPED),
        skipped: count(Topic::SKIPPED),
    }
}

/// Whether only a person can end a problem.
fn needs_person(problem: &MirrorProblem) -> bool {
    let lasting = [
        MirrorProblem::AUTHENTICATION_FAILED,
        MirrorProblem::NOT_AUTHORIZED,
        MirrorProblem::SOURCE_UNSUPPORTED,
        MirrorProblem::NOT_LISTED,
    ];
    problem.is_failure() || lasting.contains(&&*problem.reason)
}

/// All problems with their topics: first those that need a person, and last the warnings.
fn problems(description: &MirrorDescription) -> Vec<(Option<&str>, &MirrorProblem)> {
    let of_topics = description.topics.iter().flat_map(|of| of.problems.iter().map(|one| (Some(&*of.name), one)));
    let mut all: Vec<_> = description.problems.iter().map(|problem| (None, problem)).chain(of_topics).collect();
    all.sort_by_key(|(_, problem)| (!needs_person(problem), problem.is_warning()));
    all
}

fn is_sync_point_recent(description: &MirrorDescription) -> bool {
    (0..=MAX_SYNC_POINT_AGE_MS).contains(&description.sync_point_age_ms)
}

fn conditions_of(state: &MirrorState) -> Vec<NewCondition> {
    let counts = count(&state.description);
    let mut all = match &state.obstacles[..] {
        [] if state.is_pending => summary::reconciling("WaitingForBrokers", "the brokers do not show the change yet"),
        [] => health(&state.description, &counts),
        obstacles => summary::refused(obstacles),
    };
    if let Some(pause) = &state.pause {
        all = summary::paused_with(all.swap_remove(0), pause);
    }
    all.push(caught_up(&state.description, &counts));
    all
}

/// Whether topics have ended, and none is read-only any more. The source may then be shut down.
fn has_ended(description: &MirrorDescription, counts: &TopicCounts) -> bool {
    counts.promoted + counts.failed_over > 0
        && !description.topics.iter().any(Topic::is_read_only)
        && !description.source_cluster_id.is_empty()
}

/// `Ready`, `Reconciling` and `Stalled` of a mirror that has the settings of its spec.
fn health(description: &MirrorDescription, counts: &TopicCounts) -> Vec<NewCondition> {
    if has_ended(description, counts) {
        return summary::reconciled("no topic is copied any more; this Mirror can be deleted");
    }
    if description.is_paused {
        return summary::reconciled("spec.state is Paused, so nothing is copied, and the topics stay read-only");
    }
    if !description.has_progress {
        return summary::reconciling("WaitingForReport", "the active controller has not collected the progress yet");
    }
    if let Some((topic, problem)) = problems(description).into_iter().find(|(_, problem)| !problem.is_warning()) {
        let message = format!("{}{}", topic.map_or_default(|topic| format!("topic {topic}: ")), &*problem.message);
        let conditions = if needs_person(problem) { summary::stalled } else { summary::reconciling };
        return conditions(&problem.reason, &message);
    }
    let in_state = |state: &&Topic| [Topic::PROMOTING, Topic::CHECKING].contains(&&*state.state);
    match description.topics.iter().find(in_state) {
        Some(topic) => {
            let what = Some(&*topic.waits_for).filter(|text| !text.is_empty()).unwrap_or("waiting for its leaders");
            summary::reconciling(&topic.state, &format!("topic {}: {what}", &*topic.name))
        }
        None if description.source_cluster_id.is_empty() => {
            summary::reconciling("Connecting", "the source has not responded yet")
        }
        None => summary::reconciled("the mirror matches the spec; the condition CaughtUp shows its progress"),
    }
}

fn caught_up(description: &MirrorDescription, counts: &TopicCounts) -> NewCondition {
    let behind = |reason: &str, message: &str| new_condition(CAUGHT_UP, false, reason, message);
    let is_copied = |topic: &&Topic| topic.is_read_only() && &*topic.state != Topic::STOPPED;
    let mut copied = description.topics.iter().filter(is_copied).peekable();
    if has_ended(description, counts) {
        behind("Ended", "all topics were promoted or failed over")
    } else if description.is_paused {
        behind("Paused", "spec.state is Paused")
    } else if !description.has_progress {
        let message = "the active controller has not collected the progress yet";
        new_condition(CAUGHT_UP, ConditionStatus::Unknown, "NoReport", message)
    } else if copied.peek().is_none() {
        behind("NoTopics", "no topic is copied; see spec.topics and status.problems")
    } else if counts.checking + counts.copying > 0 {
        behind(
            "Copying",
            &format!("{} topics have not caught up yet; see status.lags", counts.checking + counts.copying),
        )
    } else if !is_sync_point_recent(description) {
        behind("Lagging", "the sync point is more than a minute old; see status.lags and status.problems")
    } else if let Some(topic) = copied.find(|topic| !topic.is_in_sync_point) {
        behind("TopicLeftOut", &format!("the sync point leaves out topic {}; see status.problems", &*topic.name))
    } else {
        new_condition(CAUGHT_UP, true, CAUGHT_UP, "the sync point covers all topics, and is less than a minute old")
    }
}
