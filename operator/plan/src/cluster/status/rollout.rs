// SPDX-License-Identifier: Apache-2.0
//! The progress of a rollout, and what it waits for.

use odradek_crds::ClusterStatus;
use odradek_crds::cluster::RolloutStatus;
use odradek_crds::names;

use super::{COMPLETE, ReconcileReport};
use crate::cluster::maintenance;
use crate::cluster::pod::{self, PodState};
use crate::cluster::rollout::{BrokerState, WorkloadState, is_done};
use crate::cluster::validated::{Pause, ValidatedCluster};
use crate::cluster::version::order;
use crate::conditions::{NewCondition, new_condition};
use crate::quantity::count;

pub(super) fn status(previous: &ClusterStatus, valid: &ValidatedCluster, report: &ReconcileReport) -> RolloutStatus {
    let updated = report.brokers.iter().filter(|broker| is_done(broker)).count();
    // Without the brokers that are being removed.
    let total = report.brokers.len();
    let is_complete = updated == total && total > 0;
    // The reason why the next broker does not run, such as ImagePullBackOff.
    let state = report.current.and_then(|id| report.observed.pods.get(&id)).map(|live| pod::describe(live).0);
    let reason = if valid.pause == Pause::Everything {
        "Paused".to_owned()
    } else if is_complete && mismatch(valid, report).is_some() {
        VERSION_MISMATCH.to_owned()
    } else if is_complete && report.configuration.is_none() && report.restart.is_none() {
        COMPLETE.to_owned()
    } else if let Some(failure) = report.storage.values().chain(&report.configuration).find(|failure| failure.stalled) {
        failure.reason.to_owned()
    } else if valid.pause == Pause::Rollout && !report.brokers.iter().all(is_done) {
        "Paused".to_owned()
    } else if let Some(failure) = &report.restart {
        failure.reason.to_owned()
    } else if !report.deferred.is_empty() && report.is_rollout_idle() {
        maintenance::WAITING.to_owned()
    } else {
        match state.as_deref() {
            Some("Running" | "Starting" | "Stopping" | "Missing") | None => progress(previous, report).to_owned(),
            Some(problem) => problem.to_owned(),
        }
    };
    RolloutStatus {
        target: Some(valid.version.clone()),
        updated: count(updated),
        total: count(total),
        current: report.current.filter(|_| !is_complete),
        restart: valid.restarts.last.clone(),
        settings: settings_to_restart(previous, valid, report),
        reason,
    }
}

/// Whether the objects or the pod of a broker have an earlier spec.
fn is_outdated(broker: &BrokerState) -> bool {
    matches!(broker.workload, WorkloadState::Outdated | WorkloadState::Configured)
        || broker.pod > PodState::Missing && broker.pod_updated != Some(true)
}

/// The changed settings for which brokers have to restart. The previous status has those that all files have already.
fn settings_to_restart(previous: &ClusterStatus, valid: &ValidatedCluster, report: &ReconcileReport) -> Vec<String> {
    let mut names = valid.changed_settings.clone();
    if report.brokers.iter().any(is_outdated) {
        names.extend(previous.rollout.iter().flat_map(|before| before.settings.clone()));
    }
    names.into_iter().collect()
}

/// Why brokers are not ready although nothing prevents it: they start, get another spec, or have failed.
fn progress(previous: &ClusterStatus, report: &ReconcileReport) -> &'static str {
    let before = previous.rollout.as_ref().map_or_default(|before| before.reason.as_str());
    let is_new = |broker: &BrokerState| previous.brokers.iter().all(|known| known.id != broker.id);
    if previous.version.is_none() {
        "Creating"
    } else if report.brokers.iter().any(|broker| is_outdated(broker) && !report.deferred.contains(&broker.id)) {
        "Rolling"
    } else if before == SCALING || report.brokers.iter().any(is_new) {
        SCALING
    } else if [COMPLETE, maintenance::WAITING, BROKERS_NOT_READY].contains(&before) {
        BROKERS_NOT_READY
    } else {
        "Rolling"
    }
}

/// Reason while new brokers start.
const SCALING: &str = "Scaling";
/// Reason if brokers fail that have the current spec.
pub(super) const BROKERS_NOT_READY: &str = "BrokersNotReady";

/// Reason if `spec.image` has another version than `spec.version`.
const VERSION_MISMATCH: &str = "VersionMismatch";

/// The lowest version that the brokers report.
pub(super) fn reported_version<'a>(valid: &ValidatedCluster, report: &'a ReconcileReport) -> Option<&'a str> {
    let brokers = report.view.iter().flatten().flat_map(|view| &view.brokers);
    let ours = brokers.filter(|broker| valid.brokers.iter().any(|known| known.id == broker.id));
    let versions = ours.map(|broker| broker.version.as_str()).filter(|version| !version.is_empty());
    versions.min_by_key(|version| order(version))
}

/// The lowest version that the brokers report, if it is not that of the spec.
fn mismatch<'a>(valid: &ValidatedCluster, report: &'a ReconcileReport) -> Option<&'a str> {
    reported_version(valid, report).filter(|reported| valid.version_accepted && *reported != valid.version)
}

/// The condition `RolloutComplete`.
pub(super) fn condition(valid: &ValidatedCluster, report: &ReconcileReport, rollout: &RolloutStatus) -> NewCondition {
    let RolloutStatus { updated, total, .. } = rollout;
    let ready = count(report.brokers.iter().filter(|broker| broker.pod == PodState::Ready).count());
    let mut message = if ready == *updated {
        format!("{ready} of {total} brokers are ready and run the current spec")
    } else {
        format!("{ready} of {total} brokers are ready, and {updated} of them run the current spec")
    };
    if rollout.reason != COMPLETE
        && let Some(id) = rollout.current
    {
        let next = report.observed.pods.get(&id).map(pod::describe);
        let detail = match (&report.restart, next) {
            (Some(failure), _) => failure.message.clone(),
            (None, Some((state, Some(problem)))) => format!("broker {id} is {state}: {problem}"),
            (None, Some((state, None))) => match report.startup.get(&id) {
                Some(progress) => format!("broker {id} is {state}: {progress}"),
                None => format!("broker {id} is {state}"),
            },
            (None, None) => format!(
                "broker {id} has no pod yet; if none appears, kubectl describe statefulset {} shows why",
                names::broker(&valid.name, id)
            ),
        };
        message = format!("{message}; {detail}");
    }
    if let Some(window) = valid.window.awaited().filter(|_| !report.deferred.is_empty()) {
        let deferred = report.deferred.len();
        message = format!(
            "{message}; the restart of {deferred} broker(s) waits for {window}; to restart all brokers now, run \
             `odradek restart`"
        );
    }
    if let Some(reported) = mismatch(valid, report).filter(|_| rollout.reason == VERSION_MISMATCH) {
        let wanted = &valid.version;
        message = format!("the brokers report version {reported}, not {wanted}; correct spec.image or spec.version");
    }
    if valid.pause == Pause::Rollout {
        message.push_str("; spec.rollout.paused is true");
    }
    new_condition("RolloutComplete", rollout.reason == COMPLETE, rollout.reason.clone(), message)
}
