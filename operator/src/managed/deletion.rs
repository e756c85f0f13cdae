// SPDX-License-Identifier: Apache-2.0
//! Reads the facts for `odradek_plan::managed::deletion` from the API server, and carries out its decision.

use std::sync::Arc;

use kube::ResourceExt;
use kube::api::{Api, ListParams};
use kube::runtime::events::EventType;
use odradek_crds::{DeletionPolicy, names};
use odradek_plan::cluster::reference::{ClusterState, DELETION_PAUSED};
use odradek_plan::kafka::KafkaError;
use odradek_plan::managed::deletion::{self, Deletion, how_to_keep};
use odradek_plan::managed::outcome::Outcome;
use odradek_plan::managed::resource::{Fields, ManagedResource, cluster_key, is_same_object};
use odradek_plan::summary::DELETION_FAILED;
use tracing::info;

use crate::caches::Cache;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::planted::PlantedBug;
use crate::{live_cluster, resource_writes};

/// Deletes or keeps the object of a deleted resource, then removes the finalizer. Returns the outcome if the deletion waits.
pub(crate) async fn finalize<K: ManagedResource, State>(
    resource: &K,
    cache: &Cache<K>,
    context: &Context,
) -> Result<Option<Outcome<State>>, CallError> {
    if resource.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        if let Err(waiting) = carry_out(resource, cache, context).await {
            return Ok(Some(waiting));
        }
        resource_writes::sync_finalizer(resource, false, &context.client).await?;
    }
    Ok(None)
}

/// Deletes or keeps the object, and publishes why. An error is the status while the deletion waits.
async fn carry_out<K: ManagedResource, State>(
    resource: &K,
    cache: &Cache<K>,
    context: &Context,
) -> Result<(), Outcome<State>> {
    let failed = |error: String| Outcome::Retrying {
        reason: DELETION_FAILED,
        message: format!("{error}; {}", how_to_keep::<K>()),
    };
    let (name, key) = (resource.fields().name, cluster_key(resource));
    let (kind, noun, kept) = (K::KIND, K::OBJECT.description(), format!("{}Kept", K::KIND));
    let (type_, reason, note) =
        match decide(resource, cache, context).await.map_err(|error| failed(error.to_string()))? {
            Deletion::Wait(outcome) => return Err(outcome),
            Deletion::Keep(reason) => (EventType::Normal, &*kept, format!("kept {noun} {name}, since {reason}")),
            Deletion::Delete(id) => {
                let object = if id == name { format!("{noun} {name}") } else { format!("{noun} {name} with id {id}") };
                match delete(resource, &id, context).await {
                    Ok(true) => {
                        context.metrics.count_write(kind.name());
                        let reason = format!("its only {kind} was deleted with deletionPolicy Delete");
                        (
                            EventType::Normal,
                            "Deleted",
                            format!("deleted {object} from Cluster {}, since {reason}", key.name),
                        )
                    }
                    Ok(false) => (EventType::Normal, "NothingToDelete", format!("{object} does not exist any more")),
                    // A refusal that lasts must not block the deletion of the resource, nor of its namespace.
                    Err(error @ KafkaError::Refused { retriable: false, .. }) => {
                        (EventType::Warning, &*kept, format!("the brokers refuse to delete {noun} {name}: {error}"))
                    }
                    Err(error) => return Err(failed(error.to_string())),
                }
            }
        };
    info!(%kind, name, cluster = key.name, namespace = key.namespace, "{note}");
    context.publish_event(&resource.object_ref(&()), None, type_, reason, "Delete", note).await;
    Ok(())
}

/// Deletes the object with this id; false if the resource's name has another id, or does not exist.
async fn delete<K: ManagedResource>(resource: &K, id: &str, context: &Context) -> Result<bool, KafkaError> {
    let (kafka, key) = (&*context.kafka, cluster_key(resource));
    let mut is_own = resource.has_id(kafka, &key, id).await?;
    is_own |= context.planted.has(PlantedBug::TopicIdInStatusTrusted);
    Ok(is_own && K::delete(kafka, &key, id).await?)
}

async fn decide<K: ManagedResource, State>(
    resource: &K,
    cache: &Cache<K>,
    context: &Context,
) -> Result<Deletion<State>, CallError> {
    let (mut siblings, mut cluster) = (Vec::new(), None);
    // `Retain` is the way out if these reads fail.
    if resource.fields().deletion_policy == DeletionPolicy::Delete {
        siblings = live_siblings(resource, cache, context).await?;
        cluster = live_cluster::find(&cluster_key(resource), context).await?;
    }
    if context.planted.has(PlantedBug::SuccessorIgnored) {
        siblings.clear();
    }
    let decision =
        deletion::decide(resource, &siblings, &cluster.as_ref().map_or(ClusterState::NotFound, ClusterState::of));
    if context.planted.has(PlantedBug::DeletedDuringPause)
        && let Deletion::Wait(Outcome::Rejected { reason: DELETION_PAUSED, .. }) = decision
        && let Fields { paused: Some(true), id: Some(id), .. } = resource.fields()
    {
        return Ok(Deletion::Delete(id.to_owned()));
    }
    Ok(decision)
}

/// The other resources for the same object. The cache may lack one that was created with the same commit as this one was deleted.
async fn live_siblings<K: ManagedResource>(
    resource: &K,
    cache: &Cache<K>,
    context: &Context,
) -> Result<Vec<Arc<K>>, CallError> {
    let (mut siblings, call) = (Vec::new(), format!("list {}s", K::KIND));
    // The name of a group can have the special characters of a field selector.
    let name = resource.fields().name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    for namespace in cache.namespaces() {
        let api: Api<K> = match &namespace {
            Some(namespace) => Api::namespaced(context.client.clone(), namespace),
            None => Api::all(context.client.clone()),
        };
        for field in [K::NAME_FIELD, "metadata.name"] {
            let params = ListParams::default().fields(&format!("{field}={name}"));
            let mut listed = with_timeout(call.clone(), api.list(&params)).await;
            // The definition of an earlier version has no selectable field.
            if listed.as_ref().is_err_and(|error| error.code() == Some(400)) {
                listed = with_timeout(call.clone(), api.list(&ListParams::default())).await;
            }
            match listed {
                Ok(found) => siblings.extend(found.into_iter().map(Arc::new)),
                // Another watched namespace is deleted, and the operator's permissions with it.
                Err(error) if error.code() == Some(403) && namespace.is_some() && namespace != resource.namespace() => {
                }
                Err(error) => return Err(error),
            }
        }
    }
    siblings.retain(|other| other.uid() != resource.uid() && is_same_object(resource, other.as_ref()));
    Ok(siblings)
}
