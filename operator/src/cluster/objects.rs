// SPDX-License-Identifier: Apache-2.0
//! Writes the objects of a Cluster. Each write stands alone: one that fails is reported and does not prevent others.

use std::fmt::Debug;

use futures::{StreamExt, stream};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::Cluster;
use odradek_plan::OPERATOR;
use odradek_plan::cluster::ObservedCluster;
use odradek_plan::cluster::build::{self, BrokerObjects, Workload};
use odradek_plan::cluster::lease::{self, LeaseAction};
use odradek_plan::cluster::pod::PodState;
use odradek_plan::cluster::rollout::{self, BrokerState};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::ClusterView;
use odradek_plan::ownership::{Ownership, is_orphan};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tracing::info;

use super::{CONCURRENT_CALLS, KIND};
use crate::apply::{ApplyError, ApplyOutcome, apply, phase_failure};
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::random;

/// Length of the secret that the brokers share, as long as the hash that they compute with it.
const SECRET_BYTES: usize = 32;

/// Writes objects of one Cluster.
pub(super) struct Writer<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) valid: &'a ValidatedCluster,
    pub(super) context: &'a Context,
}

impl Writer<'_> {
    /// Writes the objects of the whole Cluster: Services, identity, network policy, and permissions.
    /// `leases_are_ours` tells whether the brokers may get permissions for the Leases that the Role names. Returns what
    /// failed.
    pub(super) async fn write_cluster_objects(
        &self,
        observed: &ObservedCluster,
        brokers: &[BrokerState],
        leases_are_ours: bool,
    ) -> Option<PhaseFailure> {
        let objects = build::cluster(self.valid);
        let mut failures = Vec::new();
        for service in &objects.services {
            let live = observed.services.get(&service.name_any());
            failures.extend(self.write(service, live).await.err());
        }
        let policy = async {
            if self.valid.omitted.network_policies {
                return Ok(());
            }
            let mut policy = objects.network_policy.clone();
            let live = self.get_named(&policy.name_any()).await?;
            if let Some(live) = &live {
                build::keep_former_ports(&mut policy, live, self.valid);
            }
            self.write(&policy, live.as_ref()).await.map(drop)
        };
        let (account, policy) = futures::join!(self.write_unlisted(&objects.service_account), policy);
        failures.extend(account.err().into_iter().chain(policy.err()));
        if leases_are_ours {
            // In this order: the API server refuses a binding to a missing Role.
            let role = self.write_unlisted(&objects.role).await;
            let binding = self.write_unlisted(&objects.role_binding).await;
            // The API server may not know a new Role yet. The next reconciliation finds it.
            let is_early = |error: &ApplyError| matches!(error, ApplyError::Call(call) if call.code() == Some(404));
            failures.extend(role.err().into_iter().chain(binding.err().filter(|error| !is_early(error))));
        }
        // A pod does not start without the Secret. If all brokers run, it exists.
        let is_taken_over = observed.stateful_sets.values().any(is_orphan);
        if is_taken_over || brokers.iter().any(|broker| broker.pod < PodState::Started) {
            failures.extend(self.create_secret().await.err());
        }
        failures.iter().map(phase_failure).reduce(PhaseFailure::and)
    }

    /// Writes the budget that rollouts and drains share. Returns why that failed.
    pub(super) async fn write_disruption_budget(
        &self,
        brokers: &[BrokerState],
        view: Option<&ClusterView>,
    ) -> Option<PhaseFailure> {
        if self.valid.omitted.disruption_budgets {
            return None;
        }
        let budget = build::disruption_budget(self.valid, rollout::min_available(brokers, view));
        let failure = self.write_unlisted(&budget).await.err();
        failure.as_ref().map(phase_failure)
    }

    /// Creates or replaces the controller Lease if that is up to the operator. Returns what is left to do about it.
    pub(super) async fn prepare_lease(&self, observed: &ObservedCluster) -> Result<LeaseAction, PhaseFailure> {
        let action = lease::action(self.valid, observed);
        let leases: Api<Lease> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let params = PostParams { field_manager: Some(OPERATOR.into()), ..PostParams::default() };
        let (what, written) = match &action {
            LeaseAction::Keep { .. } | LeaseAction::StopBrokers => return Ok(action),
            LeaseAction::Refuse(failure) => return Err(failure.clone()),
            LeaseAction::Create(lease) => {
                ("Created", with_timeout("create the controller Lease", leases.create(&params, lease)).await)
            }
            LeaseAction::Replace(lease) => {
                let name = lease.name_any();
                ("Replaced", with_timeout("replace the controller Lease", leases.replace(&name, &params, lease)).await)
            }
        };
        match written {
            Ok(lease) => {
                self.publish_write(what, &lease).await;
                Ok(LeaseAction::Keep { formed: false })
            }
            Err(error) => Err(phase_failure(&ApplyError::Call(error))),
        }
    }

    /// Writes the brokers' Services, Leases and volumes. These are independent of a rollout.
    pub(super) async fn write_broker_objects(
        &self,
        report: &mut ReconcileReport,
        objects: &[(i32, BrokerObjects)],
        may_create_volumes: bool,
    ) {
        let (observed, faults) = (&report.observed, &report.storage);
        // Restored claims may still bring another cluster id, and a broker refuses a Lease with the wrong one.
        if !self.valid.may_create && observed.volume_claims.is_empty() && observed.stateful_sets.is_empty() {
            return;
        }
        // The futures are created first: a closure in the stream would make the whole reconciliation not `Send`.
        let writes: Vec<_> = objects
            .iter()
            .map(|(id, objects)| async move {
                let service = self.write(&objects.service, observed.services.get(&objects.service.name_any())).await;
                // The brokers own its content, and another write would make theirs fail.
                let lease = match observed.broker_leases.get(id) {
                    Some(live) if !is_orphan(live) => Ok(live.clone()),
                    _ => self.create_lease(&objects.lease).await,
                };
                let live = observed.volume_claims.get(id);
                let may_write = !faults.contains_key(id) && (live.is_some() || may_create_volumes);
                let claim = match &objects.volume_claim {
                    Some(claim) if may_write => Some(self.write_volume(claim, live).await),
                    _ => None,
                };
                (*id, service.err(), lease, claim)
            })
            .collect();
        let written: Vec<_> = stream::iter(writes).buffered(CONCURRENT_CALLS).collect().await;
        for (id, failure, lease, claim) in written {
            report.fail(failure.as_ref().map(phase_failure));
            match lease {
                Ok(live) => {
                    report.observed.broker_leases.insert(id, live);
                }
                Err(error) => {
                    report.observed.broker_leases.remove(&id);
                    report.fail(Some(phase_failure(&error)));
                }
            }
            match claim {
                Some(Ok(live)) => {
                    report.observed.volume_claims.insert(id, live);
                }
                Some(Err(error)) => {
                    report.storage.insert(id, phase_failure(&error));
                }
                None => {}
            }
        }
    }

    /// Writes ConfigMap and StatefulSet of these brokers.
    pub(super) async fn write_workloads(&self, report: &mut ReconcileReport, workloads: Vec<(i32, &Workload)>) {
        let observed = &report.observed;
        let writes: Vec<_> = workloads
            .into_iter()
            .map(|(id, workload)| async move {
                // The pod must not start before its configuration exists.
                let config_map = self.write(&workload.config_map, observed.config_maps.get(&id)).await?;
                let stateful_set = self.write(&workload.stateful_set, observed.stateful_sets.get(&id)).await?;
                Ok::<_, ApplyError>((id, config_map, stateful_set))
            })
            .collect();
        let written: Vec<_> = stream::iter(writes).buffered(CONCURRENT_CALLS).collect().await;
        for result in written {
            match result {
                Ok((id, config_map, stateful_set)) => {
                    report.observed.config_maps.insert(id, config_map);
                    report.observed.stateful_sets.insert(id, stateful_set);
                }
                Err(error) => report.fail(Some(phase_failure(&error))),
            }
        }
    }

    /// Creates the Secret that the brokers share. Its name has the uid of the Cluster, or existing brokers mount it, so an
    /// existing one is the Cluster's own, and its content is never read.
    async fn create_secret(&self) -> Result<(), ApplyError> {
        let secret = build::secret(self.valid, random::bytes::<SECRET_BYTES>().to_vec());
        let secrets: Api<Secret> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        match with_timeout("create the brokers' Secret", secrets.create(&PostParams::default(), &secret)).await {
            Ok(_) => {
                self.publish_write("Created", &secret).await;
                Ok(())
            }
            Err(error) if error.is_conflict() => self.take_over_secret(&secrets, &secret).await,
            Err(error) => Err(error.into()),
        }
    }

    /// Makes the Cluster the owner of a Secret that was restored, so that it is deleted with the Cluster.
    async fn take_over_secret(&self, secrets: &Api<Secret>, desired: &Secret) -> Result<(), ApplyError> {
        let name = desired.name_any();
        let live = with_timeout(format!("get Secret {name}"), secrets.get_metadata(&name)).await?;
        if !live.owner_references().is_empty() {
            return Ok(());
        }
        let patch = json!({"metadata": {
            "resourceVersion": live.resource_version(),
            "ownerReferences": desired.metadata.owner_references,
        }});
        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        with_timeout(format!("patch Secret {name}"), secrets.patch_metadata(&name, &params, &patch)).await?;
        Ok(())
    }

    /// Writes an object that belongs to the Cluster.
    pub(super) async fn write<K>(&self, desired: &K, live: Option<&K>) -> Result<K, ApplyError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
    {
        self.record(Box::pin(apply(&self.context.client, desired, &self.ownership(), live)).await).await
    }

    /// Writes an object of which there is only one, so that it is read by name.
    pub(super) async fn write_unlisted<K>(&self, desired: &K) -> Result<K, ApplyError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
    {
        self.write(desired, self.get_named(&desired.name_any()).await?.as_ref()).await
    }

    pub(super) async fn get_named<K>(&self, name: &str) -> Result<Option<K>, CallError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let kind = K::kind(&());
        let api: Api<K> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        with_timeout(format!("get {kind} {name}"), api.get_opt(name)).await
    }

    /// Writes a volume, which belongs to the Kafka cluster and not to the resource.
    async fn write_volume(
        &self,
        desired: &PersistentVolumeClaim,
        live: Option<&PersistentVolumeClaim>,
    ) -> Result<PersistentVolumeClaim, ApplyError> {
        let unowned = Ownership::ClusterId(self.valid.cluster_id.clone());
        self.record(Box::pin(apply(&self.context.client, desired, &unowned, live)).await).await
    }

    /// Creates the Lease of a broker. If it was deleted, the broker has created it again, but without an owner.
    async fn create_lease(&self, desired: &Lease) -> Result<Lease, ApplyError> {
        self.record(Box::pin(apply(&self.context.client, desired, &self.ownership(), None)).await).await
    }

    pub(super) fn ownership(&self) -> Ownership {
        Ownership::ControlledOrClusterId(self.valid.owner.clone(), self.valid.cluster_id.clone())
    }

    /// Counts and logs a write, and publishes an event for it.
    async fn record<K>(&self, result: Result<(ApplyOutcome, K), ApplyError>) -> Result<K, ApplyError>
    where
        K: Resource<DynamicType = ()>,
    {
        let (outcome, live) = result?;
        match outcome {
            ApplyOutcome::Created => self.publish_write("Created", &live).await,
            ApplyOutcome::Updated => self.publish_write("Updated", &live).await,
            ApplyOutcome::Unchanged => {}
        }
        Ok(live)
    }

    pub(super) async fn publish_write<K: Resource<DynamicType = ()>>(&self, reason: &str, object: &K) {
        self.context.metrics.count_write(KIND);
        let (verb, kind, name) = (reason.to_lowercase(), K::kind(&()), object.name_any());
        info!(cluster = self.valid.name, namespace = self.valid.namespace, %kind, name, "{verb} object");
        let note = format!("{verb} {kind} {name}");
        let (about, related) = (self.cluster.object_ref(&()), Some(object.object_ref(&())));
        self.context.publish_event(&about, related, EventType::Normal, reason, "Apply", note).await;
    }
}

/// Builds the objects of each broker.
pub(super) fn build_brokers(valid: &ValidatedCluster) -> Vec<(i32, BrokerObjects)> {
    valid.brokers.iter().map(|broker| (broker.id, build::broker(valid, broker))).collect()
}

/// The state of each broker. `objects` are those of `valid.brokers`, in the same order.
pub(super) fn broker_states(
    valid: &ValidatedCluster,
    objects: &[(i32, BrokerObjects)],
    observed: &ObservedCluster,
) -> Vec<BrokerState> {
    let brokers = valid.brokers.iter().zip(objects);
    brokers.map(|(broker, (_, objects))| rollout::broker_state(broker, objects.workload.as_ref(), observed)).collect()
}

/// A failed call, as the failure of a phase.
pub(super) fn call_failure(error: CallError) -> PhaseFailure {
    phase_failure(&ApplyError::Call(error))
}
