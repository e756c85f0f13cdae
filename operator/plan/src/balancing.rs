// SPDX-License-Identifier: Apache-2.0
//! Runs the rounds of automatic balancing, for the operator and for `odradek dev`. Does I/O only through [`Kafka`].
//!
//! [`plan_round`] reads the brokers' total loads. Only if these show a need does it read all partitions and plan a step. The
//! caller stores the round's status, and then calls [`start_step`]. In this order, a crash can waste a part of the daily
//! limits, but cannot leave a move that is neither counted nor explained.

mod budget;
mod status;

use std::collections::BTreeSet;
use std::time::Duration;

use odradek_crds::cluster::{AutomaticRebalance, OnLoad, Rebalance};

pub use self::status::{NO_SPACE, RULES, condition_status, needs_attention, rule_name};
use crate::kafka::{ClusterKey, ClusterView, Kafka, KafkaError, LoadReport};
use crate::placement::{self, BrokerLoad, Layout, Measurement, Policy, ReportProblem, Reports, Step, Verdict};

/// Time between rounds, which is the window of the brokers' shortest average. `balance.time.divisor` shortens it.
const ROUND_INTERVAL: Duration = Duration::from_mins(5);
/// Minimum time between rounds with any divisor.
pub const MIN_ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time until the next round if this round has no usable totals.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// What a round depends on, apart from the brokers' reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoundInput<'a> {
    /// The Cluster's `spec.rebalance`.
    pub spec: Rebalance,
    /// The brokers' view of the cluster.
    pub view: &'a ClusterView,
    /// The stored status of the previous round. Other writers may have changed it, so it can contain any values.
    pub previous: &'a AutomaticRebalance,
    /// The brokers whose volumes can still be enlarged.
    pub growable: BTreeSet<i32>,
    /// What must happen before anything may move. The text follows "waiting for" in the message.
    pub waits_for: Option<String>,
    /// The maintenance window that copies for load wait for, in the same form; `None` if they may start.
    pub awaited_window: Option<String>,
    /// Unix time in milliseconds.
    pub now_ms: i64,
}

/// The result of a round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The status to store before the step starts.
    pub status: AutomaticRebalance,
    /// The moves and elections to start, if any.
    pub step: Step,
    /// The brokers' loads before the step; empty if they are unknown.
    pub brokers: Vec<BrokerLoad>,
    /// See [`placement::Totals::imbalance_percent`]; `None` if the loads are unknown.
    pub imbalance_percent: Option<u32>,
    /// The time until the next round.
    pub next_after: Duration,
}

impl Round {
    /// Whether this round starts moves, or an earlier round's copy may still be in progress.
    pub fn is_moving(&self) -> bool {
        status::may_be_moving(&self.status)
    }
}

/// Plans a round. It changes nothing in Kafka, and reports a failure as the verdict `Measuring`.
pub async fn plan_round(kafka: &dyn Kafka, cluster: &ClusterKey, input: &RoundInput<'_>) -> Round {
    let RoundInput { previous, now_ms, .. } = *input;
    if input.view.brokers.len() < 2 {
        let previous = AutomaticRebalance { loads: Vec::new(), unfinished: Vec::new(), ..previous.clone() };
        return without_step(&previous, Verdict::Even, RETRY_INTERVAL);
    }
    if let Some(message) = wait_message(input) {
        return without_step(previous, Verdict::Waiting(message), RETRY_INTERVAL);
    }
    let ids: Vec<i32> = input.view.brokers.iter().map(|broker| broker.id).collect();
    let reports = kafka.loads(cluster, &ids, LoadReport::TOTALS).await;
    let (interval, mut policy) = (round_interval(&reports), policy(input));
    let totals = match placement::totals(&ids.into_iter().collect(), &reports, &policy) {
        Ok(totals) => totals,
        Err(problem) => {
            return without_step(previous, unmeasured(&policy, problem.to_string()), interval.min(RETRY_INTERVAL));
        }
    };
    policy.spent = budget::spent(&previous.spent, now_ms, totals.measurement);

    let round = if let Some(next_after) = budget::time_until_next_step(&previous.spent, now_ms, interval) {
        Round {
            status: status::between_steps(previous),
            next_after: next_after.max(MIN_ROUND_INTERVAL),
            ..Round::default()
        }
    } else {
        let step = if totals.needs_layout { plan_step(kafka, cluster, &policy).await } else { Ok(Step::default()) };
        match step {
            Ok(step) => {
                let status = status::after_step(previous, &step, &totals, now_ms);
                Round { status, step, next_after: interval, ..Round::default() }
            }
            Err(problem) => without_step(previous, unmeasured(&policy, problem), interval.min(RETRY_INTERVAL)),
        }
    };
    Round { brokers: totals.brokers, imbalance_percent: Some(totals.imbalance_percent), ..round }
}

/// Starts the moves of a step, and then its elections. Returns the refused moves, each with the reason.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request as a whole. The moves may still have started.
pub async fn start_step(kafka: &dyn Kafka, cluster: &ClusterKey, step: &Step) -> Result<Vec<String>, KafkaError> {
    let refused =
        if step.moves.is_empty() { Vec::new() } else { kafka.reassign_if_unchanged(cluster, &step.moves).await? };
    if !step.elections.is_empty() {
        kafka.elect_leaders(cluster, &step.elections).await?;
    }
    Ok(refused)
}

/// Reads the load of each partition from the live brokers, and adds it to the layout.
///
/// # Errors
/// Fails if a broker's report is missing or unusable. The layout then contains preferred zones and pins, but no loads.
pub async fn read_loads(kafka: &dyn Kafka, cluster: &ClusterKey, layout: &mut Layout) -> Result<(), ReportProblem> {
    let alive: Vec<i32> = layout.brokers.iter().filter(|broker| broker.is_alive).map(|broker| broker.id).collect();
    let reports = kafka.loads(cluster, &alive, LoadReport::ALL).await;
    placement::attach_loads(layout, &reports)
}

async fn plan_step(kafka: &dyn Kafka, cluster: &ClusterKey, policy: &Policy) -> Result<Step, String> {
    let layout = kafka.layout(cluster).await;
    let mut layout = layout.map_err(|error| format!("cannot read the current placement of the replicas: {error}"))?;
    read_loads(kafka, cluster, &mut layout).await.map_err(|problem| problem.to_string())?;
    Ok(placement::automatic_step(&layout, policy))
}

/// Says why nothing may move now; `None` if moves are allowed.
fn wait_message(input: &RoundInput<'_>) -> Option<String> {
    if input.spec.paused == Some(true) {
        return Some("automatic balancing is paused; to resume it, set spec.rebalance.paused to false".into());
    }
    let awaited = input.waits_for.clone().or_else(|| awaited_broker(input.view))?;
    Some(format!("automatic balancing is waiting for {awaited}"))
}

/// Names a broker that is fenced or shutting down, in the form of [`RoundInput::waits_for`].
pub fn awaited_broker(view: &ClusterView) -> Option<String> {
    let broker = view.brokers.iter().find(|broker| broker.fenced || broker.shutting_down)?;
    Some(format!("broker {}, which is fenced or shutting down", broker.id))
}

/// The policy without the spent budget, which depends on the brokers' time divisor.
fn policy(input: &RoundInput<'_>) -> Policy {
    let on_load = input.spec.on_load.unwrap_or_default();
    Policy {
        moves_leaders: on_load != OnLoad::None,
        moves_replicas: on_load == OnLoad::Replicas,
        relieves_volumes: input.spec.on_full_volume.unwrap_or(true),
        growable: input.growable.clone(),
        awaited_window: input.awaited_window.clone(),
        unfinished: status::unfinished(input.previous),
        was_uneven: input.previous.uneven,
        ..Policy::default()
    }
}

/// The time between rounds. The reports may be incomplete or invalid.
fn round_interval(reports: &Reports) -> Duration {
    let reported = reports.values().filter(|report| report.load.is_reported);
    let divisor = reported.filter_map(|report| u32::try_from(report.load.time_divisor).ok()).min();
    let measurement = Measurement { time_divisor: divisor.unwrap_or(1), ..Measurement::default() };
    measurement.scaled(ROUND_INTERVAL).max(MIN_ROUND_INTERVAL)
}

/// The verdict if the loads are unknown. That is no problem for a Cluster whose spec turns balancing off.
fn unmeasured(policy: &Policy, problem: String) -> Verdict {
    if policy.moves_leaders || policy.relieves_volumes { Verdict::Measuring(problem) } else { Verdict::Even }
}

/// A round that changes only the verdict, so that unfinished work continues later.
fn without_step(previous: &AutomaticRebalance, verdict: Verdict, next_after: Duration) -> Round {
    let status = status::with_verdict(previous, &verdict);
    Round { status, step: Step { verdict, ..Step::default() }, next_after, ..Round::default() }
}
