// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `Mirror`: check its namespace -> read its Secret -> change the mirror in the brokers -> status.

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Kind, Mirror, MirrorStatus, names};
use odradek_model::MirrorId;
use odradek_plan::cluster::reference::{self, ClusterState, DELETION_PAUSED};
use odradek_plan::failure::ValidationError;
use odradek_plan::managed::outcome::{CREATED, KafkaChange, Outcome};
use odradek_plan::mirror::reconcile as steps;
use odradek_plan::mirror::status::{self, MirrorOutcome};
use odradek_plan::mirror::validate::{self, HashedCredentials, SECRET_UNUSABLE, cluster_key};
use odradek_plan::summary::DELETION_FAILED;
use tracing::info;

use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::planted::PlantedBug;
use crate::reconcile_error::ReconcileError;
use crate::{live_cluster, resource_writes};

/// Name of the kind in logs and metrics.
pub(crate) const KIND: &str = Kind::Mirror.name();

/// Reconciles a Mirror. `cluster` is the state of the cached resource's Cluster, and may be outdated.
///
/// # Errors
/// Fails if the Mirror cannot be read or written. All other problems are reported in its status.
pub(crate) async fn reconcile(
    cached: &Mirror,
    cluster: &ClusterState,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let (name, namespace) = (cached.name_any(), cached.namespace().unwrap_or_default());
    let api: Api<Mirror> = Api::namespaced(context.client.clone(), &namespace);
    let live = with_timeout(format!("get Mirror {name}"), api.get_opt(&name)).await?;
    // The watch reports a change of the reference, and a deletion.
    let Some(mut mirror) = live.filter(|live| cluster_key(live) == cluster_key(cached)) else {
        return Ok(Action::await_change());
    };
    let mut changes = Vec::new();
    let outcome = if mirror.metadata.deletion_timestamp.is_some() {
        Box::pin(finalize(&mirror, context, &mut changes)).await
    } else {
        Box::pin(manage(&mut mirror, cluster, context, &mut changes)).await
    };
    for KafkaChange { reason, note } in changes {
        context.metrics.count_write(KIND);
        info!(kind = KIND, name, cluster = mirror.spec.cluster_ref.name, namespace, "{note}");
        // The status shows a creation.
        if reason != CREATED {
            context.publish_event(&mirror.object_ref(&()), None, EventType::Normal, reason, "Reconcile", note).await;
        }
    }
    let Some(outcome) = outcome? else { return Ok(Action::await_change()) };
    let status = status::status(&mirror, &outcome, &Context::now());
    resource_writes::update_status(&mirror, mirror.status.as_ref(), &status, |of| &of.conditions, context).await?;
    let interval = status::poll_interval(&outcome, &Context::now());
    if interval.is_some() {
        context.backoff.reset(KIND, &namespace, &name);
    }
    Ok(Action::requeue(interval.unwrap_or_else(|| context.backoff.next(KIND, &namespace, &name))))
}

/// Brings the mirror in line with the spec. Returns `None` if the resource has changed or gone meanwhile.
async fn manage(
    mirror: &mut Mirror,
    cluster: &ClusterState,
    context: &Context,
    changes: &mut Vec<KafkaChange>,
) -> Result<Option<MirrorOutcome>, CallError> {
    let key = cluster_key(mirror);
    // This comes first, so that a Mirror of another namespace does not even show whether the Cluster exists.
    if let Err(error) = validate::check_namespace(mirror) {
        return Ok(Some(Outcome::Invalid(vec![error])));
    }
    if let Err((reason, message)) = cluster.reachable(&key) {
        return Ok(Some(Outcome::WaitingForCluster { reason, message }));
    }
    if let Some(pause) = reference::pause(None, &key, cluster) {
        return Ok(Some(steps::observe(mirror, pause, &*context.kafka).await));
    }
    // Before the first change in the brokers, so that no deletion leaves a mirror behind.
    mirror.metadata.resource_version = resource_writes::sync_finalizer(&*mirror, true, &context.client).await?;
    let credentials = read_credentials(mirror, context).await;
    if let Err(error) = &credentials
        && context.planted.has(PlantedBug::FailoverNeedsSecret)
    {
        return Ok(Some(Outcome::Rejected { reason: error.reason, message: error.message.clone() }));
    }
    if credentials.as_ref().is_ok_and(|credentials| credentials.differ_from_status(mirror)) {
        // The status must forget the old credentials before the brokers get others. If the operator were killed in between,
        // and the Secret then reverted, the old ones would otherwise never be sent again.
        let status = MirrorStatus { credentials: None, ..mirror.status.clone().unwrap_or_default() };
        if !resource_writes::write_status(&*mirror, &status, &context.client).await? {
            return Ok(None);
        }
        mirror.status = Some(status);
    }
    let (now, kafka) = (Context::now(), &*context.kafka);
    if context.planted.has(PlantedBug::StaleMirrorIdAccepted)
        && let Outcome::Applied(state) = steps::reconcile(mirror, credentials.clone(), &now, kafka, changes).await
        && let Some(failover) = &mut mirror.spec.failover
    {
        failover.mirror_id = MirrorId(state.description.id).to_string();
    }
    Ok(Some(steps::reconcile(mirror, credentials, &now, kafka, changes).await))
}

/// A failure to read the Secret is no error of the reconciliation, since a failover must not depend on the Secret.
async fn read_credentials(mirror: &Mirror, context: &Context) -> Result<HashedCredentials, ValidationError> {
    let Some(name) = &mirror.spec.source.secret_name else { return HashedCredentials::read(mirror, None) };
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &mirror.namespace().unwrap_or_default());
    match with_timeout(format!("get Secret {name}"), secrets.get_opt(name)).await {
        Ok(secret) => HashedCredentials::read(mirror, secret.as_ref()),
        Err(error) => Err(ValidationError {
            reason: SECRET_UNUSABLE,
            message: format!("spec.source.secretName: {error}; check the Secret and the operator's permissions"),
        }),
    }
}

/// Deletes the mirror, and then removes the finalizer. Returns an outcome while the deletion waits.
async fn finalize(
    mirror: &Mirror,
    context: &Context,
    changes: &mut Vec<KafkaChange>,
) -> Result<Option<MirrorOutcome>, CallError> {
    let key = cluster_key(mirror);
    // Anybody can add the finalizer to a Mirror of their own, so it proves nothing about the namespace.
    let may_delete = mirror.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER)
        && (validate::check_namespace(mirror).is_ok() || context.planted.has(PlantedBug::ForeignMirrorDeletes));
    let cluster = if may_delete { live_cluster::find(&key, context).await? } else { None };
    if let Some(cluster @ ClusterState::Exists(_)) = cluster.as_ref().map(ClusterState::of) {
        let way_out =
            format!("to keep the mirror and delete only this resource, remove the finalizer {}", names::FINALIZER);
        if let Some(pause) = reference::pause(None, &key, &cluster) {
            let message = format!("{pause}, so the mirror is not deleted yet; end the pause, or, {way_out}");
            return Ok(Some(Outcome::Rejected { reason: DELETION_PAUSED, message }));
        }
        if let Err(error) = steps::delete(mirror, &*context.kafka, changes).await {
            return Ok(Some(Outcome::Retrying { reason: DELETION_FAILED, message: format!("{error}; {way_out}") }));
        }
    }
    resource_writes::sync_finalizer(mirror, false, &context.client).await?;
    Ok(None)
}
