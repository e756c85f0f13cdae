// SPDX-License-Identifier: Apache-2.0
//! Reads and writes the Secrets with the certificates of a Cluster. `odradek_plan::cluster::certificates` decides what
//! they contain.
//!
//! Secrets are not cached. A Cluster with 200 brokers needs more than 200 of them, so they are read by name, and only
//! after a change and at intervals.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use odradek_crds::user::AuthenticationType;
use odradek_crds::{Cluster, names};
use odradek_plan::OPERATOR;
use odradek_plan::certificates::Certificate;
use odradek_plan::cluster::ObservedCluster;
use odradek_plan::cluster::certificates::{self, CertificateState};
use odradek_plan::cluster::http_service::ServiceKind;
use odradek_plan::cluster::pod::{self, PodState};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::cluster::resolved::Broker;
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::user::certificate::dependent_on;
use odradek_plan::user::validate::{check_name, cluster_key, managed_name};

use super::objects::{Writer, call_failure};
use super::{CONCURRENT_CALLS, key};
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::planted::PlantedBug;

/// Maximum number of Users in a message. One is enough to keep a CA, so the Secrets of further ones are not read.
const MAX_NAMED_USERS: usize = 10;

/// Forgets a deleted Cluster, or lets the next reconciliation read its Secrets again.
pub fn forget(cluster: &ClusterKey, context: &Context) {
    context.certificate_checks.forget(cluster);
    context.metrics.forget_certificates(cluster);
}

impl Writer<'_> {
    /// Creates and renews the certificates of the brokers, of the operator and of the HTTP services.
    pub(super) async fn write_certificates(&self, observed: &ObservedCluster) -> CertificateState {
        let (checks, cluster) = (&self.context.certificate_checks, key(self.cluster));
        let pod = |broker: &Broker| pod::state(observed.pods.get(&broker.id));
        let all_pods_run = self.valid.brokers.iter().all(|broker| pod(broker) >= PodState::Started);
        if let Some(state) = checks.current(&cluster, self.valid, all_pods_run) {
            return state;
        }
        let state = match self.check_certificates(observed).await {
            Ok(state) => state,
            Err(failure) => {
                let mut state = checks.last(&cluster).unwrap_or_default();
                state.fail(failure);
                state
            }
        };
        for (certificate, expires_at) in &state.expiry {
            self.context.metrics.certificate_expires(&cluster, certificate, expires_at.as_second());
        }
        checks.record(cluster, self.valid, state.clone());
        state
    }

    async fn check_certificates(&self, observed: &ObservedCluster) -> Result<CertificateState, PhaseFailure> {
        let secrets: Api<Secret> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let reads: Vec<_> = certificates::secret_names(self.valid)
            .into_iter()
            .map(|name| {
                let secrets = secrets.clone();
                async move {
                    let found = with_timeout(format!("get Secret {name}"), secrets.get_opt(&name)).await?;
                    Ok::<_, CallError>(found.map(|secret| (name, secret)))
                }
            })
            .collect();
        let found: Vec<_> = stream::iter(reads).buffered(CONCURRENT_CALLS).try_collect().await.map_err(call_failure)?;
        let found: BTreeMap<String, Secret> = found.into_iter().flatten().collect();
        let now = Context::now().0;
        let mut plan = certificates::plan(self.valid, observed, &found, now);
        let drops_clients_ca = !plan.dropped_for_clients.is_empty();
        let drops_clients_ca = drops_clients_ca && !self.context.planted.has(PlantedBug::ClientsCaDroppedAtOnce);
        if drops_clients_ca {
            let (users, clients) = self.dependent_users(&plan.dropped_for_clients).await?;
            plan = certificates::plan_with_clients(self.valid, observed, &found, &clients, now);
            if plan.dropped_for_clients.is_empty() {
                plan.state.replacement = Some(format!(
                    "the former key of the clients-ca stays trusted until these Users have had a new certificate for five \
                     minutes, or are deleted: {}{}",
                    users.join(", "),
                    if users.len() == MAX_NAMED_USERS { ", and perhaps more" } else { "" }
                ));
            }
        }
        for secret in found.values() {
            plan.state.record_copies(secret);
        }
        for secret in &plan.writes {
            if let Err(error) = self.write_secret(&secrets, secret).await {
                let is_for = |kind: &ServiceKind| kind.certificate(&self.valid.name) == secret.name_any();
                if let Some(kind) = ServiceKind::ALL.into_iter().find(is_for) {
                    plan.state.fail_service(kind, call_failure(error));
                    continue;
                }
                // The next ones depend on this one.
                plan.state.brokers.retain(|broker| plan.existing.contains(broker));
                plan.state.fail(call_failure(error));
                break;
            }
            plan.state.record_copies(secret);
        }
        Ok(plan.state)
    }

    /// The first Users whose clients still need one of these CAs, and their certificates.
    async fn dependent_users(
        &self,
        authorities: &[Certificate],
    ) -> Result<(Vec<String>, Vec<Vec<Certificate>>), PhaseFailure> {
        let (cluster, context) = (key(self.cluster), self.context);
        context.users.wait_until_ready().await;
        let mut users = context.users.select(|user| {
            let username = managed_name(user);
            // A restored User has its certificate before its status, and a paused one after a change of its type.
            let is_signed = user.spec.authentication.type_ == AuthenticationType::Tls;
            (is_signed || username.is_some_and(|name| name.starts_with("CN="))) && cluster_key(user) == cluster
        });
        // Otherwise any namespace could keep a stolen key trusted.
        let state = ClusterState::of(self.cluster);
        users.retain(|user| check_name(user, &[], &state).is_ok());
        users.sort_by_cached_key(|user| (user.namespace(), user.name_any()));
        let (mut names, mut chains) = (Vec::new(), Vec::new());
        for user in users {
            let (namespace, name) = (user.namespace().unwrap_or_default(), user.name_any());
            let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
            let secret =
                with_timeout(format!("get Secret {name}"), secrets.get_opt(&name)).await.map_err(call_failure)?;
            let Some(chain) = secret.and_then(|secret| dependent_on(authorities, &secret, Context::now().0)) else {
                continue;
            };
            names.push(format!("{namespace}/{name}"));
            chains.push(chain);
            if names.len() == MAX_NAMED_USERS {
                break;
            }
        }
        Ok((names, chains))
    }

    /// Creates a Secret, or replaces the one with this resource version.
    async fn write_secret(&self, secrets: &Api<Secret>, secret: &Secret) -> Result<(), CallError> {
        let (name, params) =
            (secret.name_any(), PostParams { field_manager: Some(OPERATOR.into()), ..PostParams::default() });
        let (what, written) = if secret.resource_version().is_none() {
            let created = with_timeout(format!("create Secret {name}"), secrets.create(&params, secret)).await?;
            if let Some(patch) = certificates::original_patch(&created).map(Patch::Merge) {
                let params = PatchParams { field_manager: Some(OPERATOR.into()), ..PatchParams::default() };
                with_timeout(format!("patch Secret {name}"), Box::pin(secrets.patch(&name, &params, &patch))).await?;
            }
            ("Created", created)
        } else {
            let replaced = secrets.replace(&name, &params, secret);
            ("Updated", with_timeout(format!("replace Secret {name}"), replaced).await?)
        };
        self.publish_write(what, &written).await;
        Ok(())
    }
}

/// Makes the Cluster the owner of the keys and certificates of its CAs, which belong to the data. Garbage collection
/// then deletes them together with the Cluster, so the operator needs no right to delete Secrets.
pub(super) async fn release_authorities(cluster: &Cluster, context: &Context) -> Result<(), CallError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
    // Without an id, the Cluster has made none, and those with these names belong to others.
    let Some(cluster_id) = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref()) else { return Ok(()) };
    for name in certificates::authority_secret_names(&cluster.name_any()) {
        let live = with_timeout(format!("get Secret {name}"), secrets.get_opt(&name)).await?;
        let is_ours = |live: &Secret| {
            live.annotations().get(names::CLUSTER_ID_ANNOTATION) == Some(cluster_id)
                && live.owner_references().is_empty()
        };
        let Some(mut secret) = live.filter(is_ours) else { continue };
        secret.metadata.owner_references = Some(cluster.owner_ref(&()).into_iter().collect());
        let params = PostParams::default();
        with_timeout(format!("replace Secret {name}"), secrets.replace(&name, &params, &secret)).await?;
    }
    Ok(())
}
