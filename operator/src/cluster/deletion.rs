// SPDX-License-Identifier: Apache-2.0
//! Deletes the volumes of a Cluster with `deletionPolicy: Delete`, once no pod mounts them. With `Retain` there is no
//! finalizer: garbage collection deletes the owned objects, and the volumes stay.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::core::PartialObjectMeta;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, DeletionPolicy, names};
use odradek_plan::cluster::deletion::{self, Deletion};
use odradek_plan::cluster::status;
use odradek_plan::failure::PhaseFailure;
use serde_json::json;
use tracing::info;

use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes::Precondition;
use crate::{resource_writes, user_list};

/// Page size for listing pods, which bounds the memory in namespaces with many pods.
const PODS_AT_ONCE: u32 = 200;

/// Adds the finalizer if the policy is `Delete`, and removes it otherwise.
///
/// # Errors
/// Fails if the API server does not respond or rejects the patch, for example because the resource has changed
/// meanwhile.
pub async fn sync_finalizer(cluster: &Cluster, context: &Context) -> Result<(), ReconcileError> {
    let wanted = cluster.deletion_policy() == DeletionPolicy::Delete;
    resource_writes::sync_finalizer(cluster, wanted, &context.client).await?;
    Ok(())
}

/// Deletes the data if the policy is `Delete`, then removes the finalizer. Reports in the status what it waits for.
///
/// # Errors
/// Fails if a call to the API server fails while deleting the data, writing the status or removing the finalizer.
pub async fn finalize(cluster: &Cluster, context: &Context) -> Result<Action, ReconcileError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let key = super::key(cluster);
    context.kafka.forget(&key);
    super::certificates::forget(&key, context);
    context.rollout_slots.free(&key);
    context.balancing_rounds.forget(&key);
    context.metrics.balancing.forget(&key);
    if !cluster.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        return Ok(Action::await_change());
    }
    if let Some(wait) = delete_data(cluster, &namespace, &name, context).await? {
        let status = status::deleting_status(cluster, wait, &Context::now());
        if super::write_status(cluster, status, Precondition::SameTarget, context).await?
            != super::StatusWrite::Unchanged
        {
            context.backoff.reset(super::KIND, &namespace, &name);
        }
        return Ok(Action::requeue(context.backoff.next(super::KIND, &namespace, &name)));
    }
    context.backoff.reset(super::KIND, &namespace, &name);
    resource_writes::sync_finalizer(cluster, false, &context.client).await?;
    Ok(Action::await_change())
}

/// Stops the brokers, then deletes their volumes. Returns the reason if that is not complete.
async fn delete_data(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    context: &Context,
) -> Result<Option<PhaseFailure>, ReconcileError> {
    let stateful_sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), namespace);
    let labelled = ListParams::default().labels(&format!("{}={name}", names::CLUSTER_LABEL));
    let found = with_timeout("list StatefulSets", stateful_sets.list_metadata(&labelled)).await?;
    let claims = own_claims(cluster, namespace, &labelled, context).await?;
    match deletion::of_cluster(
        cluster,
        &found.items,
        claims.iter().any(|claim| claim.metadata.deletion_timestamp.is_none()),
    ) {
        Deletion::Delete => {}
        Deletion::Wait(wait) => return Ok(Some(wait)),
        Deletion::Keep(reason) => {
            let note = format!("kept the volumes, since {reason}");
            info!(cluster = name, namespace, "{note}");
            context
                .publish_event(&cluster.object_ref(&()), None, EventType::Normal, "KeptVolume", "Delete", note)
                .await;
            return Ok(None);
        }
    }
    let is_ours = |live: &&PartialObjectMeta<StatefulSet>| {
        live.owner_references().iter().any(|owner| Some(&owner.uid) == cluster.metadata.uid.as_ref())
    };
    let ours: Vec<_> = found.items.iter().filter(is_ours).collect();
    for live in ours.iter().filter(|live| live.metadata.deletion_timestamp.is_none()) {
        // The claims may be deleted only after the pods.
        delete_with(&stateful_sets, live.meta(), DeleteParams::foreground()).await?;
    }
    if let Some(first) = ours.first() {
        return Ok(Some(PhaseFailure {
            stalled: false,
            reason: "StoppingBrokers",
            message: format!(
                "waiting until {} StatefulSet(s) and their pods are deleted, such as {}",
                ours.len(),
                first.name_any()
            ),
        }));
    }
    let wait = delete_volumes(cluster, &claims, namespace, name, context).await?;
    if wait.is_none() {
        release_lease(cluster, namespace, name, context).await?;
        super::certificates::release_authorities(cluster, context).await?;
        // A Cluster without an id has not reused the volumes that the list belongs to.
        if cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some()) {
            Box::pin(user_list::delete(&super::key(cluster), context)).await?;
        }
    }
    Ok(wait)
}

/// Makes the Cluster the owner of its controller Lease, which belongs to the data. Garbage collection then deletes it
/// together with the Cluster, so the operator needs no right to delete Leases.
async fn release_lease(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    context: &Context,
) -> Result<(), ReconcileError> {
    // Without an id, the Cluster has had no Lease.
    let Some(cluster_id) = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref()) else { return Ok(()) };
    let leases: Api<Lease> = Api::namespaced(context.client.clone(), namespace);
    let lease = names::controller_lease(name);
    let Some(live) = with_timeout(format!("get Lease {lease}"), leases.get_opt(&lease)).await? else { return Ok(()) };
    if live.annotations().get(names::CLUSTER_ID_ANNOTATION) != Some(cluster_id) || !live.owner_references().is_empty() {
        return Ok(());
    }
    let patch = json!({"metadata": {
        "resourceVersion": live.resource_version(),
        "ownerReferences": [cluster.owner_ref(&())],
    }});
    with_timeout(format!("patch Lease {lease}"), leases.patch(&lease, &PatchParams::default(), &Patch::Merge(&patch)))
        .await?;
    Ok(())
}

/// The claims with the data of the Cluster.
async fn own_claims(
    cluster: &Cluster,
    namespace: &str,
    labelled: &ListParams,
    context: &Context,
) -> Result<Vec<PartialObjectMeta<PersistentVolumeClaim>>, CallError> {
    let Some(cluster_id) = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref()) else {
        return Ok(Vec::new());
    };
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), namespace);
    let mut found = with_timeout("list PersistentVolumeClaims", claims.list_metadata(labelled)).await?.items;
    found.retain(|claim| {
        claim.annotations().get(names::CLUSTER_ID_ANNOTATION) == Some(cluster_id)
            && names::broker_of_volume_claim(&cluster.name_any(), &claim.name_any()).is_some()
    });
    Ok(found)
}

/// Deletes the volumes that no pod mounts. Returns the reason if a volume is still mounted.
async fn delete_volumes(
    cluster: &Cluster,
    ours: &[PartialObjectMeta<PersistentVolumeClaim>],
    namespace: &str,
    name: &str,
    context: &Context,
) -> Result<Option<PhaseFailure>, ReconcileError> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), namespace);
    let mounted = find_mounted(&ours.iter().map(ResourceExt::name_any).collect::<Vec<_>>(), namespace, context).await?;
    for claim in ours {
        let claim_name = claim.name_any();
        if claim.metadata.deletion_timestamp.is_some() || mounted.iter().any(|(taken, _)| *taken == claim_name) {
            continue;
        }
        delete(&claims, &claim.metadata).await?;
        info!(
            cluster = name,
            namespace,
            claim = claim_name,
            "deleted PersistentVolumeClaim, since deletionPolicy is Delete"
        );
        let note = format!("deleted PersistentVolumeClaim {claim_name}, since deletionPolicy is Delete");
        let related = Some(claim.object_ref(&()));
        context
            .publish_event(&cluster.object_ref(&()), related, EventType::Normal, "DeletedVolume", "Delete", note)
            .await;
    }
    Ok(mounted.first().map(|(claim, pod)| PhaseFailure {
        stalled: false,
        reason: status::VOLUME_MOUNTED,
        message: format!(
            "pod {pod} mounts PersistentVolumeClaim {claim}, which has to be deleted; to keep the volume, set \
             spec.deletionPolicy to Retain; to delete it with its records, delete the pod"
        ),
    }))
}

/// Returns the mounted claims, each with its pod. Checks all running pods of the namespace, since pods of other
/// owners may mount the volumes too.
pub(super) async fn find_mounted(
    claims: &[String],
    namespace: &str,
    context: &Context,
) -> Result<Vec<(String, String)>, ReconcileError> {
    let mut found = Vec::new();
    if claims.is_empty() {
        return Ok(found);
    }
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), namespace);
    let mut params = ListParams::default().limit(PODS_AT_ONCE);
    loop {
        let page = with_timeout("list Pods", pods.list(&params)).await?;
        for pod in &page.items {
            let ended = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            if matches!(ended, Some("Succeeded" | "Failed")) {
                continue;
            }
            let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            for source in volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()) {
                if claims.contains(&source.claim_name) {
                    found.push((source.claim_name.clone(), pod.name_any()));
                }
            }
        }
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(found),
        }
    }
}

/// Deletes exactly the object with this metadata, and not a newer one of the same name.
pub(crate) async fn delete<K>(api: &Api<K>, live: &ObjectMeta) -> Result<(), CallError>
where
    K: Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    delete_with(api, live, DeleteParams::default()).await
}

async fn delete_with<K>(api: &Api<K>, live: &ObjectMeta, params: DeleteParams) -> Result<(), CallError>
where
    K: Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let name = live.name.as_deref().unwrap_or_default();
    let preconditions = Some(Preconditions { uid: live.uid.clone(), ..Preconditions::default() });
    match with_timeout(format!("delete {name}"), api.delete(name, &DeleteParams { preconditions, ..params })).await {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.code(), Some(404 | 409)) => Ok(()),
        Err(error) => Err(error),
    }
}
