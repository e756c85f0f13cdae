// SPDX-License-Identifier: Apache-2.0
//! Writes the objects of a Cluster, and restarts its brokers one after another. `odradek_plan::cluster::rollout` plans
//! which broker is next.

use odradek_crds::Cluster;
use odradek_plan::cluster::build::{BrokerObjects, Workload};
use odradek_plan::cluster::external::ExternalAddresses;
use odradek_plan::cluster::lease::LeaseAction;
use odradek_plan::cluster::pod::PodState;
use odradek_plan::cluster::resolved::Broker;
use odradek_plan::cluster::restore;
use odradek_plan::cluster::rollout::{self, BrokerState, Conditions, Plan, WorkloadState};
use odradek_plan::cluster::status::{self, ReconcileReport};
use odradek_plan::cluster::validated::{Pause, ValidatedCluster};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::ClusterView;

use super::admission::{self, try_pod};
use super::key;
use super::objects::{Writer, broker_states, build_brokers};
use super::restart::{Attempt, Restarter};
use crate::context::Context;
use crate::planted::PlantedBug;

/// The rollout of one Cluster.
pub(super) struct Rollout<'a> {
    pub(super) cluster: &'a Cluster,
    /// Also has the brokers that are being removed.
    pub(super) all: &'a ValidatedCluster,
    pub(super) context: &'a Context,
    /// Brokers that can be asked, ready ones first.
    pub(super) ask: &'a [i32],
    /// The brokers' view of the cluster, if they have responded.
    pub(super) view: Option<&'a ClusterView>,
}

impl Rollout<'_> {
    /// Writes the objects of the Cluster, and restarts the brokers that the plan names. `objects` are those of
    /// `valid.brokers`, in the same order.
    pub(super) async fn take_step(
        &self,
        mut valid: ValidatedCluster,
        mut objects: Vec<(i32, BrokerObjects)>,
        report: &mut ReconcileReport,
    ) {
        let lease = Box::pin(self.write_independent_objects(&valid, &objects, report)).await;
        // No broker becomes ready during a restore, so a rollout that waits for one could never correct `restoreFrom`.
        let is_restoring = self.view.is_some_and(restore::is_running)
            && report.brokers.iter().all(|broker| broker.pod != PodState::Ready);
        let mut conditions = Conditions {
            formed: !is_restoring && !matches!(lease, Ok(LeaseAction::Keep { formed: false })),
            paused: valid.pause == Pause::Rollout,
            controller: self.view.and_then(|view| view.controller).map(|controller| controller.id),
            can_wait: rollout::brokers_that_can_wait(&valid, &report.observed),
        };
        if self.context.planted.has(PlantedBug::RestartedOutsideWindow) {
            conditions.can_wait.clear();
        }
        if self.context.planted.has(PlantedBug::UrgentChangeDeferred) && valid.window.is_closed() {
            conditions.can_wait = valid.staying();
        }
        let mut plan = rollout::plan(&report.brokers, &conditions);
        if matches!(lease, Ok(LeaseAction::StopBrokers)) {
            for broker in &mut valid.brokers {
                broker.held_back = true;
            }
            objects = build_brokers(&valid);
            plan.write = valid.brokers.iter().map(|broker| broker.id).collect();
        }
        let workloads = workloads_to_write(&valid, &objects, &plan, valid.may_create && lease.is_ok(), report);
        let workloads = Box::pin(self.admitted(workloads, report)).await;
        let writer = Writer { cluster: self.cluster, valid: &valid, context: self.context };
        writer.write_workloads(report, workloads).await;

        // A restart depends on what the StatefulSets are now.
        report.brokers = broker_states(&valid, &objects, &report.observed);
        let plan = rollout::plan(&report.brokers, &conditions);
        report.current = plan.current;
        report.deferred.clone_from(&plan.deferred);
        // A pod that Kubernetes would refuse is reported now, and not only when the window opens.
        let first_deferred = objects.iter().find(|(id, _)| plan.deferred.contains(id));
        if let Some((id, BrokerObjects { workload: Some(workload), .. })) = first_deferred {
            Box::pin(self.admitted(vec![(*id, workload)], report)).await;
        }
        let restarter = Restarter { cluster: self.cluster, valid: &valid, context: self.context, ask: self.ask };
        if let Some(Attempt { broker, result }) = restarter.take_step(&plan, &report.observed).await {
            report.current = Some(broker);
            report.restart = result.err();
            report.fail(report.restart.clone().filter(|failure| failure.reason == admission::REFUSED));
        } else if let Some(broker) = plan.current.filter(|id| lacks_pod(*id, report)) {
            // Only an event of the StatefulSet would say why.
            report.restart = try_pod(self.cluster, broker, None, &report.observed, self.context).await.err();
        }
        if let Some(failure) = self.restore_leaders(report).await {
            report.restart = Some(failure);
        }
    }

    /// Leaves out the changes of running brokers whose next pod Kubernetes would refuse. So their StatefulSets can still replace a
    /// pod that fails or is drained.
    async fn admitted<'w>(
        &self,
        workloads: Vec<(i32, &'w Workload)>,
        report: &mut ReconcileReport,
    ) -> Vec<(i32, &'w Workload)> {
        let mut admitted = Vec::new();
        for (id, workload) in workloads {
            let is_changed = |broker: &BrokerState| {
                broker.id == id && broker.workload != WorkloadState::Current && broker.pod >= PodState::Started
            };
            let has_pod = workload.stateful_set.spec.as_ref().is_some_and(|spec| spec.replicas != Some(0));
            if has_pod
                && report.brokers.iter().any(is_changed)
                && let Err(refusal) =
                    try_pod(self.cluster, id, Some(&workload.stateful_set), &report.observed, self.context).await
            {
                report.fail(Some(refusal));
            } else {
                admitted.push((id, workload));
            }
        }
        admitted
    }

    /// Writes the objects that do not depend on the plan. Returns what is left to do about the controller Lease.
    async fn write_independent_objects(
        &self,
        valid: &ValidatedCluster,
        objects: &[(i32, BrokerObjects)],
        report: &mut ReconcileReport,
    ) -> Result<LeaseAction, PhaseFailure> {
        let writer = Writer { cluster: self.cluster, valid, context: self.context };
        let lease = writer.prepare_lease(&report.observed).await;
        report.fail(lease.as_ref().err().cloned());
        writer.write_broker_objects(report, objects, valid.may_create && lease.is_ok()).await;
        let has_lease = |broker: &Broker| report.observed.broker_leases.contains_key(&broker.id);
        let leases_are_ours = lease.is_ok() && valid.brokers.iter().all(has_lease);
        // A broker that stops still uses its Lease.
        let writer_of_all = Writer { cluster: self.cluster, valid: self.all, context: self.context };
        let failure = writer_of_all.write_cluster_objects(&report.observed, &report.brokers, leases_are_ours).await;
        report.fail(failure);
        let failure = writer.write_disruption_budget(&report.brokers, self.view).await;
        report.fail(failure);
        lease
    }

    /// Restores the preferred leaders once the last broker of a rollout, or of a maintenance window, is back. Returns why that
    /// failed.
    async fn restore_leaders(&self, report: &ReconcileReport) -> Option<PhaseFailure> {
        // A new cluster has no leaders to restore.
        let previous = self.cluster.status.as_ref().filter(|status| status.version.is_some())?;
        if previous.rollout.as_ref().is_some_and(status::is_idle) || !report.is_rollout_idle() {
            return None;
        }
        let error = self.context.kafka.elect_preferred_leaders(&key(self.cluster)).await.err()?;
        let message = format!("cannot elect the preferred leaders: {error}");
        Some(PhaseFailure { reason: "RestoringLeaders", message, stalled: false })
    }
}

/// Whether the StatefulSet of a broker should have a pod, and has none.
fn lacks_pod(broker: i32, report: &ReconcileReport) -> bool {
    let observed = &report.observed;
    let spec = observed.stateful_sets.get(&broker).and_then(|live| live.spec.as_ref());
    spec.is_some_and(|spec| spec.replicas != Some(0)) && !observed.pods.contains_key(&broker)
}

/// The workloads of the brokers in the plan, without those that must not be created or changed yet.
fn workloads_to_write<'a>(
    valid: &ValidatedCluster,
    objects: &'a [(i32, BrokerObjects)],
    plan: &Plan,
    may_create: bool,
    report: &ReconcileReport,
) -> Vec<(i32, &'a Workload)> {
    let external = ExternalAddresses { cluster: &valid.name, listeners: &valid.listeners, observed: &report.observed };
    // A StatefulSet is created only after the volume, since its existence proves that there was a volume.
    let may_write = |id: &i32, objects: &BrokerObjects| {
        let has_volume = objects.volume_claim.is_none()
            || (report.observed.volume_claims.contains_key(id) && !report.storage.contains_key(id));
        // A pod does not start without its certificate.
        let has_certificate = report.certificates.brokers.contains(id);
        // Nor without the copies for listeners. They do not matter if no new pod follows from the write.
        let is_current =
            report.brokers.iter().any(|broker| broker.id == *id && broker.workload == WorkloadState::Current);
        let is_held_back = valid.brokers.iter().any(|broker| broker.id == *id && broker.held_back);
        (report.observed.stateful_sets.contains_key(id) || (may_create && has_volume && has_certificate))
            && (report.certificates.has_copies(valid, *id) || is_current || is_held_back)
    };
    objects
        .iter()
        .filter(|(id, objects)| plan.write.contains(id) && may_write(id, objects) && !external.awaits_route(*id))
        .filter_map(|(id, objects)| Some((*id, objects.workload.as_ref()?)))
        .collect()
}
