// SPDX-License-Identifier: Apache-2.0
//! Plans the next step of a rollout from the objects that exist. Does no I/O and keeps no state, so an interrupted
//! rollout continues where it stopped.
//!
//! To update a broker, the operator writes its ConfigMap and StatefulSet, restarts its pod, and waits until the pod is
//! ready. A running broker is restarted only if all other brokers are running too and the controller agrees. A broker
//! that is not running needs no such permission, so a corrected spec can replace a spec with which the broker failed to
//! start. While a broker with the current spec is not running, that spec is not rolled out to any other broker.
//!
//! Outside of the maintenance windows, a ready broker is neither written nor restarted, unless its restart cannot wait.

use std::collections::BTreeSet;

use odradek_crds::cluster::{Listener, ListenerStatus};

use super::build::{self, Workload};
use super::external::is_external;
use super::pod::{self, PodState};
use super::pod_layout::file_of;
use super::resolved::Broker;
use super::validated::ValidatedCluster;
use super::{ObservedCluster, client_access};
use crate::failure::PhaseFailure;
use crate::kafka::{ClusterView, KafkaError, StopBlocker, StopCheck};

/// How much of the current spec a broker's ConfigMap and StatefulSet have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkloadState {
    /// There is no StatefulSet.
    Missing,
    /// The ConfigMap has an earlier spec.
    Outdated,
    /// Only the ConfigMap has the current spec.
    Configured,
    /// Both have the current spec.
    Current,
}

/// What the plan depends on, for one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerState {
    /// Broker id.
    pub id: i32,
    pub zone: Option<String>,
    /// Its ConfigMap and StatefulSet.
    pub workload: WorkloadState,
    pub pod: PodState,
    /// Whether the pod has the StatefulSet's current revision; `None` if that is unknown, or without a pod.
    pub pod_updated: Option<bool>,
    /// Whether its volume has a problem, so that a restart would complete the loss of its records.
    pub volume_fault: bool,
}

impl BrokerState {
    fn is_written(&self) -> bool {
        self.workload == WorkloadState::Current
    }
}

/// What the plan depends on, for the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// Whether the brokers have formed a cluster before, and are not restoring it. Until then no client depends on them.
    pub formed: bool,
    /// `spec.rollout.paused`.
    pub paused: bool,
    /// The active controller, if known.
    pub controller: Option<i32>,
    /// The result of [`brokers_that_can_wait`].
    pub can_wait: BTreeSet<i32>,
}

/// The next step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Brokers whose ConfigMap and StatefulSet are written. This changes only those that do not have the current spec.
    pub write: BTreeSet<i32>,
    /// Brokers that do not run, and whose pods are deleted.
    pub replace: BTreeSet<i32>,
    /// A broker that runs and is restarted if the controller agrees.
    pub restart: Option<i32>,
    /// The broker whose step has begun or is next; `None` if all brokers are ready, and have the current spec or are deferred.
    pub current: Option<i32>,
    /// Ready brokers whose restart waits for a maintenance window.
    pub deferred: BTreeSet<i32>,
}

/// Plans the next step.
pub fn plan(brokers: &[BrokerState], conditions: &Conditions) -> Plan {
    let mut plan = Plan::default();
    // A broker without a pod on a faulty volume does not start, so it may always have the current spec.
    let is_held_back = |broker: &BrokerState| broker.volume_fault && broker.pod == PodState::Missing;
    plan.write = brokers
        .iter()
        .filter(|broker| {
            matches!(broker.workload, WorkloadState::Missing | WorkloadState::Current) || is_held_back(broker)
        })
        .map(|broker| broker.id)
        .collect();
    let is_deferred = |broker: &BrokerState| {
        let is_outdated = matches!(broker.workload, WorkloadState::Outdated | WorkloadState::Configured)
            || (broker.is_written() && broker.pod_updated == Some(false));
        let can_wait = conditions.formed && !conditions.paused && conditions.can_wait.contains(&broker.id);
        can_wait && is_outdated && broker.pod == PodState::Ready
    };
    plan.deferred = brokers.iter().filter(|broker| is_deferred(broker)).map(|broker| broker.id).collect();
    plan.current = brokers
        .iter()
        .filter(|broker| !is_done(broker) && !is_deferred(broker))
        .min_by_key(|broker| (!broker.is_written(), order(broker, conditions)))
        .map(|broker| broker.id);
    if conditions.paused {
        return plan;
    }
    if !conditions.formed {
        plan.write = brokers.iter().map(|broker| broker.id).collect();
        plan.replace = brokers.iter().filter(|broker| needs_restart(broker)).map(|broker| broker.id).collect();
        return plan;
    }

    let next = brokers
        .iter()
        .filter(|broker| !plan.write.contains(&broker.id) && !is_deferred(broker))
        .min_by_key(|broker| order(broker, conditions))
        .filter(|next| {
            let (others, written): (Vec<_>, Vec<_>) = (
                brokers.iter().filter(|broker| broker.id != next.id).collect(),
                brokers.iter().filter(|broker| broker.id != next.id && broker.is_written()).collect(),
            );
            let spec_starts = written.iter().all(|broker| broker.pod >= PodState::Started || broker.volume_fault);
            // A step that the end of a window has interrupted must not hold up a broker that cannot wait.
            let is_only_step = written.iter().all(|broker| broker.pod_updated == Some(true) || is_deferred(broker));
            match next.pod {
                PodState::Missing | PodState::Down => spec_starts,
                PodState::Started => spec_starts && is_only_step,
                PodState::Ready => is_only_step && others.iter().all(|broker| broker.pod == PodState::Ready),
            }
        });
    if let Some(next) = next {
        plan.write.insert(next.id);
        plan.current = Some(next.id);
    }

    // Only pods whose StatefulSet already has the current spec are restarted.
    let outdated = || brokers.iter().filter(|broker| broker.is_written() && needs_restart(broker));
    // The only broker of a cluster is also its controller. While it is not ready, it cannot answer, and serves no
    // partition.
    let needs_permission = |broker: &BrokerState| match broker.pod {
        PodState::Missing | PodState::Down => false,
        PodState::Started => brokers.len() > 1,
        PodState::Ready => true,
    };
    plan.replace = outdated().filter(|broker| !needs_permission(broker)).map(|broker| broker.id).collect();
    plan.restart = outdated()
        .filter(|broker| needs_permission(broker) && !is_deferred(broker))
        .min_by_key(|broker| order(broker, conditions))
        .filter(|next| brokers.iter().all(|other| other.id == next.id || other.pod >= next.pod))
        .map(|broker| broker.id);
    plan
}

/// The brokers that keep running until a maintenance window opens, provided that they stay ready. Empty while one is open.
///
/// A restart can wait only if all changes that the broker lacks are known to be harmless to defer. A request for a restart is
/// not such a change.
pub fn brokers_that_can_wait(valid: &ValidatedCluster, observed: &ObservedCluster) -> BTreeSet<i32> {
    let can_wait = |broker: &&Broker| valid.window.is_closed() && build::can_wait(valid, broker, observed);
    valid.brokers.iter().filter(can_wait).map(|broker| broker.id).collect()
}

/// The brokers whose pods have to restart before clients can use the listener. `previous` comes from the stored status.
pub(super) fn brokers_without_listener(
    listener: &Listener,
    valid: &ValidatedCluster,
    observed: &ObservedCluster,
    previous: &[ListenerStatus],
) -> Vec<i32> {
    let has_waited =
        previous.iter().any(|status| status.name == listener.name && client_access::awaits_rollout(listener, status));
    let lacking = observed.pods.iter().filter(|(id, live)| {
        let Some(config_map) = observed.config_maps.get(id) else { return false };
        // The rollout writes the ConfigMap before the broker may stop.
        let is_outdated = (has_waited || pod::ports(live).all(|(_, name)| name != listener.name))
            && !build::has_config(live, config_map);
        // The listener may have been internal when the pod started.
        let lacks_address = is_external(listener) && !build::has_external_address(live, &listener.name);
        is_outdated || lacks_address || !build::serves(config_map, listener, &valid.listeners)
    });
    lacking.map(|(id, _)| *id).collect()
}

/// Whether the broker is ready and has the current spec.
pub fn is_done(broker: &BrokerState) -> bool {
    broker.is_written() && broker.pod == PodState::Ready && broker.pod_updated == Some(true)
}

/// Whether the pod has to be restarted to get the current revision.
fn needs_restart(broker: &BrokerState) -> bool {
    broker.pod_updated == Some(false) && broker.pod != PodState::Missing && !broker.volume_fault
}

/// Brokers that are not ready come first, then one zone after the other, and the active controller last. A step that
/// was begun for an earlier spec, or interrupted, continues before those of other brokers.
fn order<'a>(broker: &'a BrokerState, conditions: &Conditions) -> impl Ord + use<'a> {
    let has_begun = broker.workload >= WorkloadState::Configured || broker.pod_updated != Some(true);
    let is_controller = conditions.controller == Some(broker.id);
    (broker.pod, !has_begun, is_controller, broker.zone.as_deref(), broker.id)
}

/// Reads the state of a broker from its objects. Without `desired`, its spec was refused, and it stays as it is.
pub fn broker_state(broker: &Broker, desired: Option<&Workload>, observed: &ObservedCluster) -> BrokerState {
    let id = broker.id;
    let stateful_set = observed.stateful_sets.get(&id);
    let live_pod = observed.pods.get(&id);
    let live_file = observed.config_maps.get(&id).and_then(file_of);
    let is_configured = |desired: &Workload| live_file == file_of(&desired.config_map);
    let workload = match (stateful_set, desired) {
        (None, _) => WorkloadState::Missing,
        (Some(_), Some(desired)) if !is_configured(desired) => WorkloadState::Outdated,
        (Some(live), Some(desired)) if build::spec_hash(live) != build::spec_hash(&desired.stateful_set) => {
            WorkloadState::Configured
        }
        (Some(_), _) => WorkloadState::Current,
    };
    BrokerState {
        id,
        zone: broker.zone.clone(),
        workload,
        pod: pod::state(live_pod),
        pod_updated: stateful_set.and_then(|live| pod::is_updated(live, live_pod)),
        volume_fault: broker.volume_fault.is_some(),
    }
}

/// What the controller's answer means for a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopDecision {
    /// Restart the broker. Lists the partitions that are unavailable in the meantime, if any.
    Restart {
        /// For the event.
        unavailable: Option<String>,
    },
    /// Ask again later.
    Wait(PhaseFailure),
}

/// Interprets the controller's answer whether the broker may stop.
pub fn stop_decision(broker: i32, ready: bool, answer: &Result<Option<StopCheck>, KafkaError>) -> StopDecision {
    let wait = |reason, message| StopDecision::Wait(PhaseFailure { reason, message, stalled: false });
    match answer {
        // It is in no ISR and no voter, since it is not registered.
        Ok(None) if !ready => StopDecision::Restart { unavailable: None },
        Ok(None) => wait("NotRegistered", format!("broker {broker} is ready, but not registered with the controller")),
        Ok(Some(check)) if check.may_stop => StopDecision::Restart {
            unavailable: (check.waived_count > 0).then(|| partitions(&check.waived, check.waived_count)),
        },
        Ok(Some(check)) => wait(
            "WaitingForInSyncReplicas",
            format!("broker {broker} may not stop yet: {}", partitions(&check.blocking, check.blocking_count)),
        ),
        Err(error) => wait("ControllerUnavailable", format!("cannot ask whether broker {broker} may stop: {error}")),
    }
}

/// Maximum number of partitions in a message.
const MAX_PARTITIONS: usize = 5;

fn partitions(blockers: &[StopBlocker], count: u32) -> String {
    let mut listed: Vec<String> = blockers
        .iter()
        .take(MAX_PARTITIONS)
        .map(|blocker| format!("{}-{} ({})", blocker.topic, blocker.partition, blocker.reason))
        .collect();
    let more = count as usize - listed.len().min(count as usize);
    if more > 0 {
        listed.push(format!("and {more} more"));
    }
    listed.join(", ")
}

/// `minAvailable` of the PodDisruptionBudget for this number of brokers.
///
/// All but one have to be available. While all pods are ready and a partition cannot lose another in-sync replica, no
/// pod may be evicted. With an unready pod, that would also protect the unready one.
///
/// A new broker counts once it runs: until it has registered it has no replicas, and it may never start.
pub fn min_available(brokers: &[BrokerState], view: Option<&ClusterView>) -> i32 {
    // A broker that has just started may not know all others yet.
    let registered = view.filter(|view| view.controller.is_some()).map(|view| &view.brokers);
    let is_registered = |id| registered.is_none_or(|all| all.iter().any(|broker| broker.id == id));
    let counted = || brokers.iter().filter(|broker| broker.pod >= PodState::Started || is_registered(broker.id));
    let count = i32::try_from(counted().count().max(1)).unwrap_or(i32::MAX);
    let all_ready = counted().all(|broker| broker.pod == PodState::Ready);
    let at_risk = view.is_some_and(|view| view.partitions.at_min_in_sync > 0);
    if count > 1 && all_ready && at_risk { count } else { count - 1 }
}

#[cfg(test)]
mod tests;
