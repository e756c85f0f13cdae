// SPDX-License-Identifier: Apache-2.0
//! Moves replicas between brokers, and removes brokers that leave. The decisions are in `odradek_plan::cluster`
//! (`rebalance` and `removal`); this module asks the brokers and executes the next step.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Service;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, DeletionPolicy, names};
use odradek_plan::balancing::read_loads;
use odradek_plan::cluster::rebalance::{self, Decision, Reasons};
use odradek_plan::cluster::removal::{self, RemovalStep, StorageRules};
use odradek_plan::cluster::status::ScalingReport;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, warnings};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::{ClusterView, KafkaError};
use odradek_plan::placement::{Layout, Space};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tracing::{info, warn};

use super::deletion::{delete, find_mounted};
use super::key;
use super::objects::call_failure;
use crate::calls::with_timeout;
use crate::context::Context;
use crate::reconcile_error::ReconcileError;

/// Scales one Cluster.
pub(super) struct Scaler<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) valid: &'a ValidatedCluster,
    pub(super) observed: &'a ObservedCluster,
    pub(super) context: &'a Context,
    /// Brokers that can be asked, ready ones first.
    pub(super) ask: &'a [i32],
}

impl Scaler<'_> {
    /// Takes the next steps. Returns their results, and a volume that is nearly full.
    pub(super) async fn scale(&self, view: &ClusterView) -> (ScalingReport, Option<PhaseFailure>) {
        // Before the layout is read, since the plan avoids cordoned brokers.
        let mut report =
            ScalingReport { failure: self.admit_staying_brokers(view).await.err(), ..ScalingReport::default() };
        let reasons = Reasons::of(self.cluster, self.valid);
        let mut layout = None;
        if reasons.any() {
            match self.context.kafka.layout(&key(self.cluster)).await {
                Ok(found) => layout = Some(found),
                Err(error) => {
                    report.failure = Some(kafka_failure("cannot read the current placement of the replicas", &error));
                }
            }
        }
        let spaces = self.read_spaces(layout.as_ref()).await;
        let nearly_full = self.find_full_volume(&spaces, layout.as_ref()).await;
        match &mut layout {
            Some(layout) => self.move_replicas(&reasons, layout, view, &mut report).await,
            None => report.rebalance = Some(rebalance::idle_status(self.cluster, self.valid)),
        }
        for broker in &self.valid.leaving {
            self.remove(*broker, layout.as_ref(), &mut report).await;
        }
        (report, nearly_full)
    }

    async fn read_spaces(&self, layout: Option<&Layout>) -> BTreeMap<i32, Space> {
        match layout {
            Some(layout) => layout.brokers.iter().filter_map(|broker| Some((broker.id, broker.space?))).collect(),
            None => self.context.kafka.space(&key(self.cluster), self.ask).await.unwrap_or_default(),
        }
    }

    async fn find_full_volume(&self, spaces: &BTreeMap<i32, Space>, layout: Option<&Layout>) -> Option<PhaseFailure> {
        if !spaces.values().copied().any(warnings::is_nearly_full) {
            return None;
        }
        // Reading all partition sizes is expensive, so do it only if a volume is nearly full.
        let read = if layout.is_none() { self.context.kafka.layout(&key(self.cluster)).await.ok() } else { None };
        warnings::nearly_full(spaces, layout.or(read.as_ref()))
    }

    async fn move_replicas(
        &self,
        reasons: &Reasons,
        layout: &mut Layout,
        view: &ClusterView,
        report: &mut ScalingReport,
    ) {
        let load_problem = read_loads(&*self.context.kafka, &key(self.cluster), layout).await.err();
        let is_cordoned = |id: &i32| view.brokers.iter().all(|broker| broker.id != *id || broker.cordoned);
        let has_begun = !reasons.leaving.is_empty() && reasons.leaving.iter().all(is_cordoned);
        let now = Context::now();
        let decision = rebalance::decide(self.cluster, self.valid, reasons, layout, load_problem, has_begun, &now);
        if let Err(failure) = self.execute(&decision, view).await {
            report.failure = Some(failure);
        }
        report.blocked = decision.blocked;
        report.rebalance = Some(decision.status);
    }

    /// Cordons the leaving brokers first, so that they get no replicas while theirs move away.
    async fn execute(&self, decision: &Decision, view: &ClusterView) -> Result<(), PhaseFailure> {
        let failed = |error| kafka_failure("cannot move replicas", &error);
        let (kafka, key) = (&self.context.kafka, key(self.cluster));
        for broker in view.brokers.iter().filter(|broker| self.valid.leaving.contains(&broker.id)) {
            if decision.cordon && !broker.cordoned {
                self.mark(&names::broker(&key.name, broker.id), names::CORDONED_ANNOTATION, true).await?;
                kafka.cordon(&key, broker.id, true).await.map_err(failed)?;
                let note = format!("cordoned broker {}: its replicas move to other brokers", broker.id);
                self.publish("CordonedBroker", note).await;
            }
        }
        // Also without new moves: with too low a rate, those in progress never end.
        if !decision.moves.is_empty() || decision.status.partitions_moving > Some(0) {
            self.apply_throttle().await?;
        }
        if decision.moves.is_empty() {
            return Ok(());
        }
        let refused = kafka.reassign(&key, &decision.moves, false).await.map_err(failed)?;
        let (cluster, namespace) = (&key.name, &key.namespace);
        info!(cluster, namespace, partitions = decision.moves.len(), "started reassignments");
        if let Some(first) = refused.first() {
            // The partition has changed since the layout was read, or its topic was deleted. The next step makes a new
            // plan.
            warn!(cluster, namespace, refused = refused.len(), first, "the controller refused reassignments");
        }
        let elections = decision.elections();
        if !elections.is_empty()
            && let Err(error) = kafka.elect_leaders(&key, &elections).await
        {
            info!(cluster, namespace, %error, "cannot elect the new leaders; waiting for the periodic election");
        }
        Ok(())
    }

    /// Sets the rate of the spec, or removes one that the operator has set.
    pub(super) async fn apply_throttle(&self) -> Result<(), PhaseFailure> {
        let failed = |error| kafka_failure("cannot apply spec.rebalance.throttleBytesPerSec", &error);
        let (kafka, key) = (&self.context.kafka, key(self.cluster));
        let rate = self.cluster.spec.rebalance.and_then(|rebalance| rebalance.throttle_bytes_per_sec);
        let service = names::bootstrap_service(&key.name);
        if rate.is_some() {
            self.mark(&service, names::THROTTLED_ANNOTATION, true).await?;
            kafka.limit_copying(&key, rate).await.map_err(failed)?;
        } else if self.is_marked(&service, names::THROTTLED_ANNOTATION) {
            kafka.limit_copying(&key, None).await.map_err(failed)?;
            self.mark(&service, names::THROTTLED_ANNOTATION, false).await?;
        }
        Ok(())
    }

    /// Ends the operator's cordon of brokers that stay, after a change of the spec.
    async fn admit_staying_brokers(&self, view: &ClusterView) -> Result<(), PhaseFailure> {
        let (staying, established) = (self.valid.staying(), rebalance::idle_status(self.cluster, self.valid).brokers);
        for broker in view.brokers.iter().filter(|broker| staying.contains(&broker.id)) {
            let service = names::broker(&self.valid.name, broker.id);
            // The cordon of a removed broker outlives its Service, and meets the next broker with that id.
            let is_inherited = broker.cordoned && !established.contains(&broker.id);
            if is_inherited || self.is_marked(&service, names::CORDONED_ANNOTATION) {
                let admitted = self.context.kafka.cordon(&key(self.cluster), broker.id, false).await;
                admitted.map_err(|error| kafka_failure("cannot allow new replicas on a broker", &error))?;
                self.mark(&service, names::CORDONED_ANNOTATION, false).await?;
                self.publish("AdmittedBroker", format!("broker {} accepts new replicas again", broker.id)).await;
            }
        }
        Ok(())
    }

    fn is_marked(&self, service: &str, annotation: &str) -> bool {
        self.observed.services.get(service).is_some_and(|live| live.annotations().contains_key(annotation))
    }

    /// Records that a config in Kafka is the operator's: before it is set, and until it is removed. The status is written too late
    /// for that.
    async fn mark(&self, service: &str, annotation: &str, is_ours: bool) -> Result<(), PhaseFailure> {
        if !self.observed.services.contains_key(service) || self.is_marked(service, annotation) == is_ours {
            return Ok(());
        }
        let services: Api<Service> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let patch = Patch::Merge(json!({"metadata": {"annotations": {annotation: is_ours.then_some("true")}}}));
        let params = PatchParams::default();
        with_timeout(format!("patch Service {service}"), services.patch(service, &params, &patch))
            .await
            .map_err(call_failure)?;
        Ok(())
    }

    /// Takes the next step towards the removal of a broker.
    async fn remove(&self, broker: i32, layout: Option<&Layout>, report: &mut ScalingReport) {
        let check = self.context.kafka.may_stop(&key(self.cluster), self.ask, broker).await;
        let mut step = removal::next_step(broker, self.observed, &check, layout);
        if step == RemovalStep::Stop {
            let findings = self.context.kafka.findings(&key(self.cluster), &[broker]).await;
            let rules =
                StorageRules { has_bucket: self.valid.bucket.is_some(), deletes_volume: self.deletes_volumes() };
            step = removal::step_before_stop(broker, self.observed, rules, findings.get(&broker));
        }
        let done = match &step {
            RemovalStep::Keep { reason } => {
                report.kept.insert(broker, reason.clone());
                return;
            }
            RemovalStep::Stop => self.stop(broker).await,
            RemovalStep::WaitForPod => Ok(()),
            RemovalStep::Unregister => {
                let unregistered = self.context.kafka.unregister(&key(self.cluster), broker).await;
                unregistered.map_err(|error| kafka_failure("cannot unregister a broker", &error))
            }
            RemovalStep::DeleteObjects => {
                let deleted = self.delete_objects(broker).await;
                if deleted.is_ok() {
                    report.removed.insert(broker);
                }
                deleted
            }
        };
        report.retiring.insert(broker);
        if let Err(failure) = done {
            report.failure = Some(failure);
        }
    }

    async fn stop(&self, broker: i32) -> Result<(), PhaseFailure> {
        let Some(live) = self.observed.stateful_sets.get(&broker) else { return Ok(()) };
        self.patch(live, json!({"spec": {"replicas": 0}})).await?;
        self.publish("StoppedBroker", format!("stopped broker {broker}: it has no replicas any more")).await;
        Ok(())
    }

    /// Changes an object, unless it has changed since it was read. Then the next reconciliation decides again.
    async fn patch<K>(&self, live: &K, mut patch: Value) -> Result<(), PhaseFailure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + std::fmt::Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let (kind, name) = (K::kind(&()), live.name_any());
        patch["metadata"]["resourceVersion"] = json!(live.resource_version());
        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        match with_timeout(format!("patch {kind} {name}"), api.patch(&name, &params, &patch)).await {
            Ok(_) => Ok(()),
            Err(error) if matches!(error.code(), Some(404 | 409)) => Ok(()),
            Err(error) => Err(call_failure(error)),
        }
    }

    /// Retires or deletes the volume, then deletes the objects of the broker; the StatefulSet last, since the broker is
    /// listed as long as that exists. The Lease stays and reserves the id.
    async fn delete_objects(&self, broker: i32) -> Result<(), PhaseFailure> {
        self.retire_volume(broker).await?;
        let name = names::broker(&self.valid.name, broker);
        self.delete_object(self.observed.services.get(&name)).await?;
        self.delete_object(self.observed.config_maps.get(&broker)).await?;
        self.delete_object(self.observed.stateful_sets.get(&broker)).await?;
        self.publish("RemovedBroker", format!("removed broker {broker}")).await;
        Ok(())
    }

    fn deletes_volumes(&self) -> bool {
        self.cluster.spec.storage.on_scale_in.unwrap_or_default() == DeletionPolicy::Delete
    }

    async fn retire_volume(&self, broker: i32) -> Result<(), PhaseFailure> {
        let Some(claim) = self.observed.volume_claims.get(&broker) else { return Ok(()) };
        let is_ours = claim.annotations().get(names::CLUSTER_ID_ANNOTATION) == Some(&self.valid.cluster_id);
        if !is_ours || claim.metadata.deletion_timestamp.is_some() {
            return Ok(());
        }
        if self.deletes_volumes() {
            let name = claim.name_any();
            let mounted = find_mounted(std::slice::from_ref(&name), &self.valid.namespace, self.context).await;
            if let Some((_, pod)) = mounted.map_err(reconcile_failure)?.first() {
                let message = format!("pod {pod} mounts PersistentVolumeClaim {name} of the removed broker {broker}");
                return Err(PhaseFailure { reason: "VolumeMounted", message, stalled: false });
            }
            return self.delete_object(Some(claim)).await;
        }
        self.patch(claim, json!({"metadata": {"annotations": {names::BROKER_STATE_ANNOTATION: "retired"}}})).await
    }

    /// Deletes exactly this object.
    async fn delete_object<K>(&self, live: Option<&K>) -> Result<(), PhaseFailure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + std::fmt::Debug + DeserializeOwned,
    {
        let Some(live) = live else { return Ok(()) };
        let api: Api<K> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        delete(&api, live.meta()).await.map_err(call_failure)
    }

    async fn publish(&self, reason: &str, note: String) {
        let (cluster, namespace) = (&self.valid.name, &self.valid.namespace);
        info!(cluster, namespace, "{note}");
        let about = self.cluster.object_ref(&());
        self.context.publish_event(&about, None, EventType::Normal, reason, "Scale", note).await;
    }
}

fn kafka_failure(what: &str, error: &KafkaError) -> PhaseFailure {
    PhaseFailure { reason: "BrokersUnreachable", message: format!("{what}: {error}"), stalled: false }
}

fn reconcile_failure(error: ReconcileError) -> PhaseFailure {
    match error {
        ReconcileError::Call(call) => call_failure(call),
        other @ ReconcileError::TimedOut { .. } => {
            PhaseFailure { reason: "ApiServerUnavailable", message: other.to_string(), stalled: false }
        }
    }
}

/// The brokers whose objects are not written, since they are being removed.
pub(super) fn without_retiring(valid: &ValidatedCluster, retiring: &BTreeSet<i32>) -> ValidatedCluster {
    let mut working = valid.clone();
    working.brokers.retain(|broker| !retiring.contains(&broker.id));
    working
}
