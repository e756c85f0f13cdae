// SPDX-License-Identifier: Apache-2.0
//! The state of each broker, for `kubectl describe`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_core::ResourceExt;
use odradek_crds::cluster::BrokerStatus;
use odradek_crds::{Cluster, ClusterStatus, names};

use super::ReconcileReport;
use super::rollout::BROKERS_NOT_READY;
use crate::cluster::crash::describe_kill;
use crate::cluster::pod::{self, truncated};
use crate::cluster::resolved::Broker;
use crate::cluster::validated::{Pause, ValidatedCluster};
use crate::cluster::volume;
use crate::conditions::{NewCondition, new_condition};
use crate::quantity::count;

pub(super) fn status(
    previous: &ClusterStatus,
    valid: &ValidatedCluster,
    report: &ReconcileReport,
    now: &Time,
) -> Vec<BrokerStatus> {
    valid
        .brokers
        .iter()
        .filter(|broker| !report.scaling.removed.contains(&broker.id))
        .map(|broker| {
            let before = previous.brokers.iter().find(|known| known.id == broker.id);
            let mut status = broker_status(valid, broker, report);
            status.volume = status.volume.or_else(|| before.and_then(|before| before.volume.clone()));
            status.last_kill = status.last_kill.or_else(|| before.and_then(|before| before.last_kill.clone()));
            if status.blocked_by.is_some() {
                let since = before.filter(|before| before.blocked_by.is_some());
                status.blocked_since =
                    since.and_then(|before| before.blocked_since.clone()).or_else(|| Some(now.clone()));
            }
            status
        })
        .collect()
}

fn broker_status(valid: &ValidatedCluster, broker: &Broker, report: &ReconcileReport) -> BrokerStatus {
    let (id, observed) = (broker.id, &report.observed);
    let live = observed.pods.get(&id);
    let volume_fault = report.storage.get(&id).map(|fault| truncated(&fault.message));
    let registered = report.view.iter().flatten().flat_map(|view| &view.brokers).find(|broker| broker.id == id);
    let (state, problem) = match live {
        // Kubernetes notices a lost node only after 40 s.
        Some(live) if pod::is_ready(live) && registered.is_some_and(|broker| broker.fenced) => {
            let node = live.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("unknown");
            ("Fenced".to_owned(), Some(format!("the other brokers get no response from it; its node is {node}")))
        }
        Some(live) => pod::describe(live),
        None if observed.foreign_pods.contains(&id) => {
            let name = names::pod(&valid.name, id);
            let problem = format!(
                "pod {name}, which belongs to another owner or to a deleted StatefulSet, has not terminated yet"
            );
            ("Missing".into(), Some(problem))
        }
        None => ("Missing".into(), None),
    };
    let zone = broker.zone.as_ref().filter(|_| valid.zone_label.is_some() && state == "Unschedulable");
    let problem = match zone {
        Some(zone) => Some(format!("it needs a node in zone {zone}: {}", problem.unwrap_or_default())),
        None => problem,
    };
    let state = if report.scaling.retiring.contains(&id) {
        "Retiring".to_owned()
    } else if state == "Running" && report.scaling.blocked.is_none() && valid.leaving.contains(&id) {
        "Draining".to_owned()
    } else {
        state
    };
    let restart = report.restart.as_ref().filter(|_| report.current == Some(id));
    BrokerStatus {
        id,
        pod: live.map(ResourceExt::name_any),
        zone: broker.zone.clone(),
        ready: live.is_some_and(pod::is_ready) && state != "Fenced",
        state: Some(state),
        partitions: registered.map(|broker| i32::try_from(broker.replicas).unwrap_or(i32::MAX)),
        revision: live.and_then(pod::revision).map(str::to_owned),
        // A recorded volume is never replaced by an empty one, so that of another owner must not be recorded, nor a claim
        // that has never had a volume.
        volume: (observed.volume_claims.get(&id).is_some_and(volume::is_bound) && volume_fault.is_none())
            .then(|| names::volume_claim(&valid.name, id)),
        blocked_by: volume_fault
            .or(problem)
            .or_else(|| report.startup.get(&id).cloned())
            .or_else(|| restart.map(|reason| truncated(&reason.message))),
        blocked_since: None,
        last_kill: live.and_then(describe_kill),
    }
}

/// The condition `BrokersReady`.
pub(super) fn condition(cluster: &Cluster, valid: &ValidatedCluster, brokers: &[BrokerStatus]) -> NewCondition {
    // During a pause, spec.replicas has no effect.
    let is_paused = valid.pause == Pause::Everything && !brokers.is_empty();
    let wanted = if is_paused { count(brokers.len()) } else { cluster.spec.replicas };
    let ready = brokers.iter().filter(|broker| broker.ready).count();
    let unready: Vec<String> = brokers
        .iter()
        .filter(|broker| !broker.ready && broker.state.as_deref() != Some("Retiring"))
        .take(5)
        .map(|broker| {
            let reason = broker.blocked_by.as_deref().map_or_default(|reason| format!(" ({reason})"));
            format!("broker {} is {}{reason}", broker.id, broker.state.as_deref().unwrap_or("Missing"))
        })
        .collect();
    let message = format!("{ready} of {wanted} brokers are ready");
    if unready.is_empty() && i32::try_from(ready).is_ok_and(|ready| ready >= wanted) {
        return new_condition("BrokersReady", true, "Ready", message);
    }
    let message = if unready.is_empty() { message } else { format!("{message}: {}", unready.join("; ")) };
    new_condition("BrokersReady", false, BROKERS_NOT_READY, message)
}
