// SPDX-License-Identifier: Apache-2.0
//! Decides which replicas move next, and describes the progress. Does no I/O.
//!
//! Replicas move because brokers are leaving, because brokers have joined, or because the user requested a rebalance.
//! The moves in progress are read from the brokers. The status only has to remember two things: the brokers over which
//! the replicas were last spread, and the completed requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_core::ResourceExt;
use odradek_crds::cluster::{BrokerLoadStatus, RebalancePreview, RebalanceStatus};
use odradek_crds::{Cluster, names};
use odradek_model::MANAGED_REPLICATION_FACTOR;

use super::maintenance;
use super::validated::ValidatedCluster;
use crate::failure::PhaseFailure;
use crate::fingerprint;
use crate::placement::{self, Layout, LayoutPartition, Move, Obstacle, Plan, ReportProblem, SPACE_RULE, Wish};
use crate::quantity::count;
use crate::request_history::RequestHistory;

/// Maximum length of `status.rebalance.request`.
const MAX_REQUEST_LENGTH: usize = 256;

/// The states of a rebalance in the status.
pub mod state {
    /// No replica has to move.
    pub const COMPLETE: &str = "Complete";
    /// Replicas move.
    pub const MOVING: &str = "Moving";
    /// `spec.rebalance.paused` is true.
    pub const PAUSED: &str = "Paused";
    /// The spec cannot be reached.
    pub const BLOCKED: &str = "Blocked";
    /// A dry run was requested, and its result is in the status.
    pub const PLANNED: &str = "Planned";
}

/// Number of moves in the result of a dry run.
const MAX_PREVIEW: usize = 10;
/// Number of partitions in a message.
const MAX_NAMED: usize = 3;

/// Why replicas may have to move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reasons {
    /// Brokers that leave.
    pub leaving: BTreeSet<i32>,
    /// Brokers that have joined since the replicas were spread last.
    pub joined: BTreeSet<i32>,
    /// A new value of the annotation that requests a rebalance.
    pub request: Option<String>,
    /// Moves that began earlier may be in progress.
    pub in_progress: bool,
}

impl Reasons {
    /// Reads the reasons from the spec and the status.
    pub fn of(cluster: &Cluster, valid: &ValidatedCluster) -> Self {
        let staying = valid.staying();
        let status = cluster.status.as_ref().and_then(|status| status.rebalance.as_ref());
        let on_scale = cluster.spec.rebalance.and_then(|rebalance| rebalance.on_scale).unwrap_or(true);
        // The brokers of a new Cluster have nothing to share.
        let joined = status
            .filter(|_| on_scale)
            .map(|status| staying.into_iter().filter(|id| !status.brokers.contains(id)).collect::<BTreeSet<_>>());
        let request = cluster
            .annotations()
            .get(names::REBALANCE_ANNOTATION)
            .map(|request| fingerprint::shortened(request, MAX_REQUEST_LENGTH));
        let completed = status.map_or_default(completed_requests);
        Self {
            leaving: valid.leaving.clone(),
            joined: joined.unwrap_or_default(),
            request: request.filter(|request| !request.is_empty() && completed.is_new(Some(request.as_str()))),
            in_progress: status.is_some_and(|status| ![state::COMPLETE, state::PLANNED].contains(&&*status.state)),
        }
    }

    /// Whether the layout is needed.
    pub fn any(&self) -> bool {
        !self.leaving.is_empty() || !self.joined.is_empty() || self.request.is_some() || self.in_progress
    }

    fn is_dry_run(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.starts_with("dry-run"))
    }

    /// Whether the copies may wait for a maintenance window. They may not if the user has requested them, or if they replace the
    /// replicas of a leaving broker that has failed.
    fn can_wait(&self, layout: &Layout) -> bool {
        let is_alive = |id: i32| layout.brokers.iter().any(|broker| broker.id == id && broker.is_alive);
        let has_lost_replicas = self.leaving.iter().any(|id| !is_alive(*id) && layout.replicas_on(*id) > 0);
        !has_lost_replicas && (self.request.is_none() || self.is_dry_run())
    }

    fn wish(&self, layout: &Layout) -> Wish {
        let cordoned = layout.brokers.iter().filter(|broker| broker.is_cordoned && !self.leaving.contains(&broker.id));
        Wish {
            avoid: cordoned.map(|broker| broker.id).collect(),
            leaving: self.leaving.clone(),
            balance: !self.joined.is_empty() || (self.request.is_some() && !self.is_dry_run()),
            ..Wish::default()
        }
    }

    /// The status message while a load report is missing or unusable.
    fn describe_wait(&self, problem: ReportProblem) -> String {
        let subject = if self.is_dry_run() { "the dry run" } else { "spreading the replicas" };
        let wait = format!("{subject} is waiting for the brokers' loads: {problem}");
        if self.leaving.is_empty() { wait } else { format!("{}; {wait}", self.describe()) }
    }

    fn describe(&self) -> String {
        let list = |ids: &BTreeSet<i32>| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let mut reasons = Vec::new();
        if !self.leaving.is_empty() {
            reasons.push(format!("replicas leave broker(s) {}", list(&self.leaving)));
        }
        if !self.joined.is_empty() {
            reasons.push(format!("new broker(s) {} are receiving their share of the replicas", list(&self.joined)));
        }
        if self.request.is_some() && !self.is_dry_run() {
            reasons.push(format!(
                "replicas are being spread evenly, as the annotation {} requests",
                names::REBALANCE_ANNOTATION
            ));
        }
        if reasons.is_empty() { "replica moves that began earlier are finishing".into() } else { reasons.join("; ") }
    }
}

fn completed_requests(status: &RebalanceStatus) -> RequestHistory {
    RequestHistory { last: status.request.clone(), earlier: status.earlier_requests.clone() }
}

/// What to do next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the leaving brokers are to be cordoned. If not, they stay as they are.
    pub cordon: bool,
    /// Moves to start.
    pub moves: Vec<Move>,
    /// The progress.
    pub status: RebalanceStatus,
    /// Why brokers cannot leave.
    pub blocked: Option<PhaseFailure>,
}

impl Decision {
    /// The partitions whose preferred leader changes without a copy. They keep their leader until an election.
    pub fn elections(&self) -> Vec<(Arc<str>, i32)> {
        let is_reordering = |next: &&Move| next.added().next().is_none() && next.replicas.first() != next.from.first();
        self.moves.iter().filter(is_reordering).map(|next| (Arc::clone(&next.topic), next.index)).collect()
    }
}

/// The status of a Cluster without a reason to move replicas.
pub fn idle_status(cluster: &Cluster, valid: &ValidatedCluster) -> RebalanceStatus {
    let previous = cluster.status.as_ref().and_then(|status| status.rebalance.clone());
    previous.unwrap_or_else(|| RebalanceStatus {
        state: state::COMPLETE.into(),
        brokers: valid.staying().into_iter().collect(),
        ..RebalanceStatus::default()
    })
}

/// Decides what to do next. `has_begun`: all leaving brokers are cordoned already. Until then an impossible wish
/// changes nothing. `load_problem` says why the layout contains no loads.
pub fn decide(
    cluster: &Cluster,
    valid: &ValidatedCluster,
    reasons: &Reasons,
    layout: &Layout,
    load_problem: Option<ReportProblem>,
    has_begun: bool,
    now: &Time,
) -> Decision {
    let previous = idle_status(cluster, valid);
    let staying = valid.staying();
    let is_paused = cluster.spec.rebalance.and_then(|rebalance| rebalance.paused).unwrap_or_default();
    let moving: Vec<_> = layout.partitions.iter().filter(|partition| partition.is_moving()).collect();
    let mut status = RebalanceStatus { brokers: previous.brokers.clone(), ..RebalanceStatus::default() };
    status.preview.clone_from(&previous.preview);
    status.automatic.clone_from(&previous.automatic);
    // Spreading without the loads could undo the balance, so it waits for them, unless the brokers are too old to report any.
    // A drain never waits.
    let needs_loads = !reasons.joined.is_empty() || reasons.request.is_some();
    let load_problem =
        load_problem.filter(|_| needs_loads).and_then(|problem| temporary_problem(problem, reasons, layout));
    let is_previewed = reasons.is_dry_run() && load_problem.is_none();
    if is_previewed {
        let wish = Wish { balance: true, ..reasons.wish(layout) };
        status.preview = Some(preview(layout, &placement::plan(layout, &wish)));
    }

    let awaited = awaited(&staying, reasons, layout, has_begun);
    let must_wait = awaited.is_some();
    let has_reason = reasons != &Reasons { in_progress: reasons.in_progress, ..Reasons::default() };
    let mut wish = reasons.wish(layout);
    wish.balance &= load_problem.is_none();
    let plan = if has_reason && !must_wait { placement::plan(layout, &wish) } else { Plan::default() };
    let blocked = blocked(&reasons.leaving, &plan.obstacles);
    let is_refused = blocked.is_some() && !has_begun;
    let has_copies = plan.moves.iter().any(|next| next.added().next().is_some());
    let window = valid.window.awaited().filter(|_| has_copies && reasons.can_wait(layout));
    let moves: Vec<Move> = if is_paused || is_refused || window.is_some() {
        Vec::new()
    } else {
        placement::next_step(layout, &plan).into_iter().cloned().collect()
    };

    let bytes = plan.bytes() + moving.iter().map(|partition| partition.bytes_to_copy).sum::<u64>();
    let left = plan.moves.len() + moving.len();
    let is_waiting = must_wait && has_reason;
    let is_complete = left == 0 && !is_waiting && blocked.is_none() && load_problem.is_none();
    status.state = if blocked.is_some() {
        state::BLOCKED
    } else if is_complete && reasons.is_dry_run() {
        state::PLANNED
    } else if is_complete {
        state::COMPLETE
    } else if is_paused {
        state::PAUSED
    } else if window.is_some() {
        maintenance::WAITING
    } else {
        state::MOVING
    }
    .into();
    let finished = reasons.request.as_deref().filter(|_| is_complete || is_previewed);
    let completed = completed_requests(&previous).with(finished);
    (status.request, status.earlier_requests) = (completed.last, completed.earlier);
    if is_complete {
        status.brokers = staying.into_iter().collect();
    } else {
        let message = match (&blocked, awaited, &window) {
            (Some(failure), ..) => failure.message.clone(),
            (None, Some(awaited), _) if is_waiting => format!("{}; waiting for {awaited}", reasons.describe()),
            (None, _, Some(window)) => {
                format!(
                    "{}; the copies wait for {window}; to start them now, run `odradek rebalance`",
                    reasons.describe()
                )
            }
            (None, ..) => load_problem.map_or_else(|| reasons.describe(), |problem| reasons.describe_wait(problem)),
        };
        status.message = Some(message.chars().take(2048).collect());
        status.partitions_moving = Some(count(moving.len() + moves.iter().filter(|next| next.bytes() > 0).count()));
        status.partitions_remaining = Some(count(left));
        progress(&mut status, &previous, bytes, now);
        if window.is_some() {
            // The time between two windows must not count towards the speed of the copies.
            (status.started_at, status.bytes_total, status.estimated_seconds) = (None, None, None);
        }
    }
    Decision { cordon: has_begun || !(is_refused || is_waiting), moves, status, blocked }
}

/// The problem to wait for; `None` if the brokers are too old to report their load.
fn temporary_problem(problem: ReportProblem, reasons: &Reasons, layout: &Layout) -> Option<ReportProblem> {
    let ReportProblem::Unsupported(id) = problem else { return Some(problem) };
    // A new broker is unfenced before it starts to measure. Reports are checked by ascending id, so each live broker with a
    // lower id has sent one.
    let has_other_reports = layout.brokers.iter().any(|broker| broker.is_alive && broker.id < id);
    (reasons.joined.contains(&id) && has_other_reports).then_some(ReportProblem::Missing(id))
}

/// What has to be there before moves are planned, for the status message.
fn awaited(staying: &BTreeSet<i32>, reasons: &Reasons, layout: &Layout, has_begun: bool) -> Option<String> {
    let is_growing = !reasons.joined.is_empty();
    // Without the new brokers, the others would get their share.
    let absent: Vec<String> = staying
        .iter()
        .filter(|id| !layout.brokers.iter().any(|broker| broker.id == **id && broker.is_alive))
        .map(ToString::to_string)
        .collect();
    if !absent.is_empty() && (is_growing || !has_begun) {
        return Some(format!("broker(s) {}", absent.join(", ")));
    }
    // A broker that gets its internal replicas before the others would look full, and get no share of other topics.
    let partition = growing_internal_partition(staying, layout).filter(|_| is_growing)?;
    let what = if partition.is_moving() { "the reassignment of" } else { "the controller to add replicas to" };
    Some(format!("{what} {}", partition.name()))
}

/// An internal partition to which the controller is about to add replicas. One with a replica on a broker that leaves does not
/// count: its reassignment may be stuck until the planner moves that replica.
fn growing_internal_partition<'a>(staying: &BTreeSet<i32>, layout: &'a Layout) -> Option<&'a LayoutPartition> {
    let receivers = layout.brokers.iter().filter(|broker| staying.contains(&broker.id) && !broker.is_cordoned);
    let wanted = receivers.count().min(MANAGED_REPLICATION_FACTOR);
    layout.partitions.iter().find(|partition| {
        partition.is_internal()
            && partition.has_leader
            && partition.replicas.len() < wanted
            && partition.replicas.iter().all(|id| staying.contains(id))
    })
}

/// Bytes, and the time that is left at the current speed.
fn progress(status: &mut RebalanceStatus, previous: &RebalanceStatus, bytes: u64, now: &Time) {
    let remaining = i64::try_from(bytes).unwrap_or(i64::MAX);
    // New records and a changed spec add to the total.
    let total = previous.bytes_total.unwrap_or(0).max(remaining);
    let started = previous.started_at.clone().unwrap_or_else(|| now.clone());
    let elapsed = now.0.as_second() - started.0.as_second();
    let copied = total - remaining;
    status.bytes_remaining = Some(remaining);
    status.bytes_total = Some(total);
    status.estimated_seconds = (copied > 0 && elapsed > 0)
        .then(|| i64::try_from(i128::from(elapsed) * i128::from(remaining) / i128::from(copied)).unwrap_or(i64::MAX));
    status.started_at = Some(started);
}

fn preview(layout: &Layout, plan: &Plan) -> RebalancePreview {
    let moves = plan.moves.iter().take(MAX_PREVIEW).map(|next| format!("{} ({})", next.describe(), size(next.bytes())));
    RebalancePreview {
        partitions: count(plan.moves.len()),
        bytes: i64::try_from(plan.bytes()).unwrap_or(i64::MAX),
        moves: moves.collect(),
        before: loads_after(layout, &[]),
        after: loads_after(layout, &plan.moves),
    }
}

/// Each broker's load and use of its volume after these moves, as far as they are known.
fn loads_after(layout: &Layout, moves: &[Move]) -> Vec<BrokerLoadStatus> {
    let brokers = placement::broker_loads(layout, moves).into_iter().map(|broker| BrokerLoadStatus {
        id: broker.id,
        load_percent: layout.measurement.and(i32::try_from(broker.load_percent).ok()),
        volume_percent: broker.volume_percent.and_then(|percent| i32::try_from(percent).ok()),
    });
    brokers.collect()
}

/// A number of bytes for people.
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 || unit == "TiB" {
            return if unit == "B" { format!("{bytes} B") } else { format!("{value:.1} {unit}") };
        }
        value /= 1024.0;
    }
    unreachable!("the last unit has no limit")
}

/// Why the brokers cannot leave, and what helps.
fn blocked(leaving: &BTreeSet<i32>, obstacles: &[Obstacle]) -> Option<PhaseFailure> {
    let first = obstacles.first().filter(|_| !leaving.is_empty())?;
    let (reason, problem, fix) = match first {
        Obstacle::TooFewBrokers { partition, replicas, brokers } => (
            "TooFewBrokers",
            format!("{partition} has {replicas} replicas, and only {brokers} broker(s) would remain"),
            "reduce its replication factor, or raise spec.replicas",
        ),
        Obstacle::TooFewRacks { partition, present, left } => (
            "TooFewRacks",
            format!("the replicas of {partition} are in {present} zones, but would be in only {left} afterwards"),
            "keep a broker in each zone, or reduce the replication factor",
        ),
        Obstacle::TooLittleSpace { partition, bytes } => (
            "TooLittleSpace",
            format!("no remaining broker has space for {partition} with {}, {SPACE_RULE}", size(*bytes)),
            "enlarge spec.storage.volumes[0].size, or keep more brokers",
        ),
    };
    let others = obstacles.len() - 1;
    let more = if others > 0 { format!(" ({others} more partitions are affected)") } else { String::new() };
    let ids = leaving.iter().take(MAX_NAMED).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let message = format!("broker(s) {ids} cannot leave: {problem}{more}; {fix}");
    Some(PhaseFailure { reason, message, stalled: true })
}

#[cfg(test)]
mod tests;
