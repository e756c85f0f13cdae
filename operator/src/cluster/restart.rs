// SPDX-License-Identifier: Apache-2.0
//! Restarts brokers: deletes pods that do not run, and evicts a running one if the controller agrees.

use std::time::Instant;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::Eviction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{self as meta, DeleteOptions, ObjectMeta, Status};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, names};
use odradek_plan::cluster::resolved::Storage;
use odradek_plan::cluster::rollout::{self, Plan, StopDecision};
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, crash, lease, pod, volume};
use odradek_plan::failure::PhaseFailure;
use serde_json::json;
use tracing::{info, warn};

use super::admission::try_pod;
use super::key;
use super::objects::call_failure;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;

/// How a pod is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Means {
    /// Deletion. The disruption budget would protect a pod that is not ready.
    Deletion,
    /// The Eviction API, so that rollouts and `kubectl drain` share the disruption budget.
    Eviction,
}

/// An attempt to restart a broker.
pub(super) struct Attempt {
    pub(super) broker: i32,
    /// An error says what the restart waits for.
    pub(super) result: Result<(), PhaseFailure>,
}

/// Restarts pods of one Cluster.
pub(super) struct Restarter<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) valid: &'a ValidatedCluster,
    pub(super) context: &'a Context,
    /// Brokers that can be asked, ready ones first.
    pub(super) ask: &'a [i32],
}

impl Restarter<'_> {
    /// Restarts the brokers in the plan, or a killed one. Returns the last attempt.
    pub(super) async fn take_step(&self, plan: &Plan, observed: &ObservedCluster) -> Option<Attempt> {
        let mut last = None;
        for broker in &plan.replace {
            if let Some(live) = observed.pods.get(broker) {
                let reason = "it serves no clients and has an old revision";
                let result = self.stop(*broker, live, Means::Deletion, reason).await;
                last = Some(Attempt { broker: *broker, result });
            }
        }
        if plan.replace.is_empty() {
            last = self.replace_killed(observed).await;
        }
        if let Some(broker) = plan.restart
            && let Some(live) = observed.pods.get(&broker)
        {
            last = Some(Attempt { broker, result: self.restart(broker, live, observed).await });
        }
        last
    }

    /// Replaces the pod of a killed broker, which Kubernetes would restart only after a pause ([`crash`]).
    async fn replace_killed(&self, observed: &ObservedCluster) -> Option<Attempt> {
        let brokers = self.valid.brokers.len();
        let is_ephemeral = matches!(self.valid.storage, Storage::Ephemeral { .. });
        let (broker, kill) = crash::pod_to_replace(&observed.pods, brokers, is_ephemeral, &Context::now())?;
        // The present pod starts late, a refused one never.
        try_pod(self.cluster, broker, None, observed, self.context).await.ok()?;
        let live = &observed.pods[&broker];
        let reason = format!("{kill}; Kubernetes would wait before it starts the broker again");
        let mut result = self.stop(broker, live, Means::Deletion, &reason).await;
        if let (Ok(()), Some(lease)) = (&result, observed.broker_leases.get(&broker)) {
            result = self.release_lease(live, lease).await;
        }
        Some(Attempt { broker, result })
    }

    /// Releases the broker Lease of a pod that is being deleted and whose broker was killed. Otherwise the next pod waits
    /// until the Lease expires. It starts only after this one has ended, and a process that still runs acquires the Lease
    /// again.
    async fn release_lease(&self, pod: &Pod, live: &Lease) -> Result<(), PhaseFailure> {
        if live.annotations().get(lease::POD_UID_ANNOTATION) != pod.metadata.uid.as_ref() {
            return Ok(());
        }
        let leases: Api<Lease> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let name = live.name_any();
        let (params, patch) = (
            PatchParams::default(),
            Patch::Merge(json!({
                "metadata": {"resourceVersion": live.resource_version()},
                "spec": {"holderIdentity": null, "acquireTime": null},
            })),
        );
        let patched = leases.patch(&name, &params, &patch);
        match with_timeout(format!("patch Lease {name}"), patched).await {
            Ok(_) => Ok(()),
            // The broker has renewed it, or it is gone.
            Err(error) if matches!(error.code(), Some(404 | 409)) => Ok(()),
            Err(error) => Err(call_failure(error)),
        }
    }

    /// Restarts a running broker if the controller agrees. Otherwise the error says what this waits for.
    async fn restart(&self, broker: i32, live: &Pod, observed: &ObservedCluster) -> Result<(), PhaseFailure> {
        let key = key(self.cluster);
        let is_ready = pod::is_ready(live);
        try_pod(self.cluster, broker, None, observed, self.context).await?;
        let answer = self.context.kafka.may_stop(&key, self.ask, broker).await;
        let unavailable = match rollout::stop_decision(broker, is_ready, &answer) {
            StopDecision::Restart { unavailable } => unavailable,
            StopDecision::Wait(reason) => return Err(reason),
        };
        // A Cluster that is blocked takes no slot, and moves no leaders.
        if is_ready && let Err(error) = self.evict(live, true).await {
            return self.refusal(live, Means::Eviction, error).map_or(Ok(()), Err);
        }
        if !self.context.rollout_slots.take(&key, Instant::now()) {
            let message = format!("broker {broker} waits until the rollouts of other Clusters have ended");
            return Err(PhaseFailure { reason: "WaitingForOtherClusters", message, stalled: false });
        }
        // The brokers that were restarted before lead their partitions again, before the next one stops.
        if is_ready && let Err(error) = self.context.kafka.elect_preferred_leaders(&key).await {
            warn!(cluster = key.name, namespace = key.namespace, %error, "cannot elect preferred leaders; continuing");
        }
        let reason = match unavailable {
            None => "it has an old revision".to_owned(),
            Some(partitions) => {
                format!("it has an old revision; these partitions are unavailable until it is back: {partitions}")
            }
        };
        let means = if is_ready { Means::Eviction } else { Means::Deletion };
        self.stop(broker, live, means, &reason).await.inspect_err(|_| self.context.rollout_slots.free(&key))
    }

    /// Stops the pod, so that the StatefulSet controller creates it with the current template.
    async fn stop(&self, broker: i32, live: &Pod, means: Means, reason: &str) -> Result<(), PhaseFailure> {
        let (client, namespace) = (&self.context.client, &self.valid.namespace);
        if let Storage::PersistentClaim { .. } = self.valid.storage {
            // Checks the volume again, since it may have been deleted after the decision. It would then be lost with
            // the pod.
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            let claim = names::volume_claim(&self.valid.name, broker);
            let found = with_timeout(format!("get PersistentVolumeClaim {claim}"), claims.get_opt(&claim)).await;
            let found = found.map_err(call_failure)?;
            let fault = volume::find_fault(&self.valid.name, broker, &self.valid.cluster_id, true, found.as_ref());
            if let Some(fault) = fault {
                return Err(fault);
            }
        }
        let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
        let name = live.name_any();
        // The preconditions protect a pod that has replaced this one, and one that has started in the meantime.
        let stopped = match means {
            Means::Deletion => {
                let preconditions = Preconditions { uid: live.uid(), resource_version: live.resource_version() };
                let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
                with_timeout(format!("delete Pod {name}"), pods.delete(&name, &params)).await.map(drop)
            }
            Means::Eviction => self.evict(live, false).await,
        };
        match stopped {
            Ok(()) => {
                info!(cluster = self.valid.name, namespace, pod = name, reason, "restarting pod");
                let note = format!("restarting pod {name}: {reason}");
                let (about, pod) = (self.cluster.object_ref(&()), Some(live.object_ref(&())));
                self.context.publish_event(&about, pod, EventType::Normal, "RestartingPod", "Roll", note).await;
                Ok(())
            }
            Err(error) => self.refusal(live, means, error).map_or(Ok(()), Err),
        }
    }

    async fn evict(&self, live: &Pod, dry_run: bool) -> Result<(), CallError> {
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let (name, params, eviction) =
            (live.name_any(), PostParams { dry_run, ..PostParams::default() }, eviction(live, dry_run));
        let request = pods.create_subresource::<_, Status>("eviction", &name, &params, &eviction);
        with_timeout(format!("evict Pod {name}"), request).await.map(drop)
    }

    /// Why a pod was not stopped; `None` if it is deleted, has been replaced or has changed.
    fn refusal(&self, live: &Pod, means: Means, error: CallError) -> Option<PhaseFailure> {
        let name = live.name_any();
        match error.code() {
            Some(404 | 409) => None,
            // For example, since two budgets select the pod.
            Some(500) if means == Means::Eviction => {
                Some(PhaseFailure { reason: "EvictionRefused", message: error.to_string(), stalled: false })
            }
            Some(429) => Some(PhaseFailure {
                reason: "WaitingForDisruptionBudget",
                message: format!(
                    "the PodDisruptionBudget does not allow evicting pod {name}: another broker pod is not ready, or \
                     was evicted a moment ago{}",
                    self.valid.omitted.former_budget(&self.valid.name).map_or_default(|note| format!("; {note}"))
                ),
                stalled: false,
            }),
            _ => Some(call_failure(error)),
        }
    }
}

/// The eviction of exactly this pod. `Api::evict` sends no preconditions.
fn eviction(live: &Pod, dry_run: bool) -> Eviction {
    Eviction {
        metadata: ObjectMeta { name: live.metadata.name.clone(), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions {
            preconditions: Some(meta::Preconditions { uid: live.uid(), resource_version: None }),
            dry_run: dry_run.then(|| vec!["All".to_owned()]),
            ..DeleteOptions::default()
        }),
    }
}
