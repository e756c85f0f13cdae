// SPDX-License-Identifier: Apache-2.0
//! Balances a Cluster automatically. `odradek_plan::balancing` plans each round; this module decides when a round runs, and
//! announces and starts its moves once the status that records them is stored.

use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::Cluster;
use odradek_crds::cluster::RebalanceStatus;
use odradek_plan::balancing::{MIN_ROUND_INTERVAL, Round, RoundInput, awaited_broker, plan_round, start_step};
use odradek_plan::cluster::ObservedCluster;
use odradek_plan::cluster::rebalance::{Reasons, state};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::kafka::ClusterView;
use odradek_plan::placement::{Move, MoveReason, Rule};
use tracing::{info, warn};

use super::key;
use super::scaling::Scaler;
use crate::context::Context;
use crate::context::balancing_rounds::RoundState;
use crate::planted::PlantedBug;

/// Maximum number of moves in a step that get an event of their own. The status lists the same moves.
const MAX_MOVE_EVENTS: usize = 10;

/// Balances one Cluster.
pub(super) struct Balancer<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) valid: &'a ValidatedCluster,
    pub(super) context: &'a Context,
}

/// A round whose status is not stored yet. If it is dropped, nothing moves and the round stays due.
pub(super) struct PlannedRound {
    round: Round,
    state: RoundState,
}

impl PlannedRound {
    pub(super) fn has_moves(&self) -> bool {
        !self.round.step.moves.is_empty()
    }
}

impl Balancer<'_> {
    /// Plans a round if one is due, and puts its status into the report.
    pub(super) async fn plan(&self, report: &mut ReconcileReport) -> Option<PlannedRound> {
        let (context, key) = (self.context, key(self.cluster));
        // Scaling reports a status only if the brokers accept administrative requests and the Cluster is not paused.
        let (Some(Ok(view)), Some(rebalance)) = (&report.view, &report.scaling.rebalance) else {
            context.balancing_rounds.forget(&key);
            context.metrics.balancing.set_imbalance(&key, None);
            return None;
        };
        let mut state = RoundState {
            generation: self.cluster.metadata.generation,
            waits_for: self.waits_for(report, view),
            awaited_window: self.valid.window.awaited(),
            status: rebalance.automatic.clone().unwrap_or_default(),
        };
        if report.has_write_conflict() || !context.balancing_rounds.is_due(&key, &state) {
            return None;
        }
        let input = RoundInput {
            spec: self.cluster.spec.rebalance.unwrap_or_default(),
            view,
            previous: &state.status,
            growable: report.growable.clone(),
            waits_for: state.waits_for.clone(),
            awaited_window: state.awaited_window.clone(),
            now_ms: Timestamp::now().as_millisecond(),
        };
        let round = plan_round(&*context.kafka, &key, &input).await;
        context.metrics.balancing.set_imbalance(&key, round.imbalance_percent);
        if context.planted.has(PlantedBug::MovedBeforeStatus) {
            self.start(&round, &report.observed).await;
        }
        state.status.clone_from(&round.status);
        report.scaling.rebalance.as_mut()?.automatic = Some(round.status.clone());
        Some(PlannedRound { round, state })
    }

    /// Starts the step of a round whose status is stored, and schedules the next round.
    pub(super) async fn execute(&self, planned: PlannedRound, observed: &ObservedCluster) {
        let PlannedRound { round, state } = planned;
        self.context.balancing_rounds.schedule(&key(self.cluster), state, round.next_after);
        self.announce(&round.step.moves).await;
        self.start(&round, observed).await;
    }

    /// Shortens a requeue interval so that the next round is not late.
    pub(super) fn limit_wait(&self, wait: Duration) -> Duration {
        let left = self.context.balancing_rounds.time_left(&key(self.cluster));
        left.map_or(wait, |left| wait.min(left.max(MIN_ROUND_INTERVAL)))
    }

    fn waits_for(&self, report: &ReconcileReport, view: &ClusterView) -> Option<String> {
        // The reasons come from the stored status, so they still include work that this reconciliation has found complete.
        let is_complete = |status: &RebalanceStatus| [state::COMPLETE, state::PLANNED].contains(&&*status.state);
        let has_finished = self.valid.leaving.is_empty()
            && report.scaling.failure.is_none()
            && report.scaling.rebalance.as_ref().is_some_and(is_complete);
        // Scaling and rollouts can wait for a maintenance window for days, but the relief of a filling volume cannot.
        if Reasons::of(self.cluster, self.valid).any() && !has_finished && !report.scaling.waits_for_window() {
            return Some("scaling or a requested rebalance to finish".into());
        }
        let is_rolling = report.restart.is_some() || report.current.is_some() || !report.is_rollout_idle();
        if is_rolling && !self.context.planted.has(PlantedBug::BalancedDuringRollout) {
            return Some("all brokers to be ready and to run the current spec".into());
        }
        awaited_broker(view)
    }

    /// Logs all moves, and publishes events for the first ones.
    async fn announce(&self, moves: &[Move]) {
        let (cluster, namespace) = (&self.valid.name, &self.valid.namespace);
        let mut events = Vec::new();
        for (number, next) in moves.iter().enumerate() {
            let description = next.describe();
            info!(cluster, namespace, description, "starting an automatic move");
            let note = match number {
                ..MAX_MOVE_EVENTS => description,
                MAX_MOVE_EVENTS => {
                    let others = moves.len() - number;
                    format!("{others} more partition(s) move in this step; the operator's log lists them")
                }
                _ => continue,
            };
            let reason = if is_copy(next) { "MovingReplica" } else { "MovingLeader" };
            events.push(self.publish(EventType::Normal, reason, number, note));
        }
        join_all(events).await;
    }

    /// Sends the step to the brokers. After a failure, a later round plans again from what has really moved.
    async fn start(&self, round: &Round, observed: &ObservedCluster) {
        let Self { cluster, valid, context } = *self;
        let has_copies = round.step.moves.iter().any(is_copy);
        // Even without new moves, since a copy with too low a rate never ends.
        if has_copies || round.is_moving() {
            let scaler = Scaler { cluster, valid, observed, context, ask: &[] };
            if let Err(failure) = scaler.apply_throttle().await {
                if has_copies {
                    self.report_failure(failure.message).await;
                    return;
                }
                let (cluster, namespace, error) = (&valid.name, &valid.namespace, &failure.message);
                warn!(cluster, namespace, error, "cannot apply the throttle; retrying in the next round");
            }
        }
        match start_step(&*context.kafka, &key(cluster), &round.step).await {
            Ok(refused) => {
                // All moves of a step follow from one rule.
                let rule = round.step.moves.first().map(rule_of);
                let started = round.step.moves.len().saturating_sub(refused.len());
                context.metrics.balancing.count_moves(&key(cluster), rule, started);
                if !refused.is_empty() {
                    let problem = format!("the controller refused {} move(s): {}", refused.len(), refused.join("; "));
                    self.report_failure(problem).await;
                }
            }
            Err(error) => self.report_failure(format!("a reassignment or election failed: {error}")).await,
        }
    }

    async fn report_failure(&self, error: String) {
        let (cluster, namespace) = (&self.valid.name, &self.valid.namespace);
        warn!(cluster, namespace, error, "cannot start all automatic moves; the next round plans again");
        self.publish(EventType::Warning, "MoveNotStarted", 0, format!("{error}; the next round plans again")).await;
    }

    /// Repeated events keep their first note. The Cluster's version and the move's number make each event a separate one.
    async fn publish(&self, type_: EventType, reason: &str, number: usize, note: String) {
        let about = self.cluster.object_ref(&());
        let related = ObjectReference {
            resource_version: self.cluster.resource_version(),
            field_path: Some(format!("status.rebalance.automatic.moves[{number}]")),
            ..about.clone()
        };
        self.context.publish_event(&about, Some(related), type_, reason, "Balance", note).await;
    }
}

fn rule_of(next: &Move) -> Rule {
    match next.reason {
        MoveReason::Volume { .. } => Rule::Volume,
        MoveReason::Zone { .. } => Rule::Zone,
        _ if is_copy(next) => Rule::Replicas,
        _ => Rule::Leaders,
    }
}

fn is_copy(next: &Move) -> bool {
    next.added().next().is_some()
}
