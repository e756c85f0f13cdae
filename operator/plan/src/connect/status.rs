// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Connect.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_core::ResourceExt;
use odradek_crds::{Connect, ConnectStatus, names};

use super::revision::Revision;
use super::rollout::{Workers, is_running};
use super::{build, diagnosis};
use crate::client_pod::diagnosis::UNSCHEDULABLE;
use crate::cluster::pod::is_ready;
use crate::conditions::{self, NewCondition};
use crate::failure::PhaseFailure;
use crate::summary;

const ROLLING_UPDATE: &str = "RollingUpdate";

/// How a reconciliation has ended.
#[derive(Debug)]
pub enum Outcome {
    /// `spec.paused` is true. The value is the condition `Ready`.
    Paused(NewCondition),
    /// The next step towards this revision has been taken.
    Applied(Box<Revision>),
    /// The spec was not applied.
    Failed(PhaseFailure),
}

/// The status after a reconciliation. It keeps the plugins and connectors, which the workers report.
pub fn status(connect: &Connect, outcome: &Outcome, workers: &Workers, now: &Time) -> ConnectStatus {
    let previous = connect.status.clone().unwrap_or_default();
    let (generation, revision) = (connect.metadata.generation, workers.revision());
    let new_conditions = match outcome {
        Outcome::Paused(ready) => {
            summary::paused_with(ready.clone(), "spec.paused is true, so the workers are not changed")
        }
        Outcome::Failed(failure) => of_failure(failure, workers),
        Outcome::Applied(wanted) if revision.as_ref().is_some_and(|present| present.inputs != wanted.inputs) => {
            of_canary(connect, wanted, workers)
        }
        Outcome::Applied(_) => of_pods(connect, workers),
    };
    let ready = workers.pods.iter().filter(|pod| is_ready(pod)).count();
    let selector: Vec<_> =
        build::worker_pods(connect).iter().map(|(label, value)| format!("{label}={value}")).collect();
    ConnectStatus {
        observed_generation: generation,
        group_id: workers.stateful_set.as_ref().map(|_| connect.group_id()).or(previous.group_id),
        image: revision.as_ref().and_then(Revision::image).map(str::to_owned).or(previous.image),
        replicas: Some(workers.pods.len() as i32),
        ready_replicas: Some(ready as i32),
        workers_ready: Some(format!("{ready}/{}", connect.spec.replicas)),
        selector: Some(selector.join(",")),
        ready_pods: workers
            .pods
            .iter()
            .chain(&workers.canary)
            .filter(|pod| is_ready(pod))
            .map(ResourceExt::name_any)
            .collect(),
        client_settings: revision.map_or(previous.client_settings, |revision| revision.client_settings),
        conditions: conditions::merge(&previous.conditions, new_conditions, generation, now),
        ..previous
    }
}

/// The failure if the API server refuses a pod with this message. `is_canary` is false for a dry run in place of a missing pod,
/// which a quota may count already.
pub fn refused_pod(refusal: &str, is_canary: bool) -> PhaseFailure {
    let is_quota = refusal.contains("exceeded quota: ");
    let next = match (is_quota, is_canary) {
        (true, true) => format!("raise the quota; {}", without_canary()),
        (true, false) => "raise the quota, or lower spec.resources or spec.replicas".to_owned(),
        (false, _) => "correct spec.resources or spec.template.pod".to_owned(),
    };
    PhaseFailure { reason: "PodRefused", message: format!("{refusal}; {next}"), stalled: is_canary || !is_quota }
}

fn without_canary() -> String {
    format!(
        "testing a change needs capacity for one more worker, unless the annotation {} is true",
        names::SKIP_DRY_RUN_ANNOTATION
    )
}

fn of_failure(failure: &PhaseFailure, workers: &Workers) -> Vec<NewCondition> {
    let PhaseFailure { reason, message, stalled } = failure;
    match (stalled, workers.pods.iter().any(is_running)) {
        (true, true) => summary::stalled(reason, &format!("{message}; the current workers keep running")),
        (true, false) => summary::stalled(reason, message),
        (false, _) => summary::reconciling(reason, message),
    }
}

fn of_canary(connect: &Connect, wanted: &Revision, workers: &Workers) -> Vec<NewCondition> {
    match workers.canary.as_ref().filter(|canary| wanted.is_tried_by(canary)).and_then(diagnosis::problem) {
        Some(problem) if problem.reason == UNSCHEDULABLE => {
            summary::reconciling(problem.reason, &format!("{}; {}", problem.message, without_canary()))
        }
        Some(problem) => of_failure(&problem, workers),
        None => {
            let canary = names::connect_canary(&connect.name_any());
            summary::reconciling(
                ROLLING_UPDATE,
                &format!("pod {canary} is testing the change before it is rolled out to the workers"),
            )
        }
    }
}

fn of_pods(connect: &Connect, workers: &Workers) -> Vec<NewCondition> {
    let replicas = connect.spec.replicas;
    // The problems of other pods are those of a former spec.
    let updated = || workers.pods.iter().filter(|pod| workers.is_updated(pod) == Some(true));
    let problems = updated().filter(|pod| !is_ready(pod)).filter_map(diagnosis::problem);
    if let Some(problem) = problems.min_by_key(|problem| !problem.stalled) {
        return of_failure(&problem, workers);
    }
    let progress =
        format!("{} of {replicas} workers are up to date and ready", updated().filter(|pod| is_ready(pod)).count());
    if workers.canary.is_some() || workers.pods.iter().any(|pod| workers.is_updated(pod) == Some(false)) {
        summary::reconciling(ROLLING_UPDATE, &progress)
    } else if workers.is_settled(replicas) {
        summary::reconciled(&progress)
    } else if workers.pods.len() > replicas as usize {
        summary::reconciling(
            "ScalingIn",
            &format!("{} workers exist, and spec.replicas is {replicas}", workers.pods.len()),
        )
    } else {
        let name = names::connect(&connect.name_any());
        summary::reconciling("Starting", &format!("{progress}; if this persists, see kubectl describe pod {name}"))
    }
}
