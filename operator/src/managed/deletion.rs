// SPDX-License-Identifier: Apache-2.0
//! Reads the facts for `odradek_plan::managed::deletion` from the API server, and carries out its decision.

use kube::ResourceExt;
use kube::runtime::events::EventType;
use odradek_crds::{DeletionPolicy, names};
use odradek_plan::cluster::reference::{ClusterState, DELETION_PAUSED};
use odradek_plan::kafka::KafkaError;
use odradek_plan::managed::deletion::{self, Deletion, Namesakes, how_to_keep};
use odradek_plan::managed::outcome::Outcome;
use odradek_plan::managed::resource::{Fields, ManagedResource, cluster_key};
use odradek_plan::summary::DELETION_FAILED;
use tracing::info;

use super::owner::{live_namesakes, verify};
use crate::caches::Cache;
use crate::calls::CallError;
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
        match Box::pin(decide(resource, cache, context)).await.map_err(|error| failed(error.to_string()))? {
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
    let (mut namesakes, mut cluster) = (Namesakes::default(), ClusterState::NotFound);
    // `Retain` is the way out if these reads fail.
    if resource.fields().deletion_policy == DeletionPolicy::Delete
        && let Some(live) = live_cluster::find(&cluster_key(resource), context).await?
    {
        cluster = ClusterState::of(&live);
        namesakes = live_namesakes(resource, &cluster, cache, context).await?;
        // The Cluster may have been paused, or may have admitted a successor, while the lists were read.
        let after = live_cluster::find(&cluster_key(resource), context).await?;
        if after.is_none_or(|after| (after.uid(), after.metadata.generation) != (live.uid(), live.metadata.generation))
        {
            let message = "the Cluster changed while the deletion was being checked".to_owned();
            return Ok(Deletion::Wait(Outcome::Retrying { reason: "ClusterChanged", message }));
        }
    }
    if context.planted.has(PlantedBug::SuccessorIgnored) {
        namesakes.siblings.clear();
    }
    let (verified, siblings) = verify(resource, &namesakes.siblings, &cluster, context).await?;
    let decision = deletion::decide(&verified, &siblings, &cluster);
    if let Deletion::Delete(_) = decision
        && let Some(waiting) = namesakes.delay(resource, context.successor_wait, Context::now().0)
    {
        return Ok(Deletion::Wait(waiting));
    }
    if context.planted.has(PlantedBug::DeletedDuringPause)
        && let Deletion::Wait(Outcome::Rejected { reason: DELETION_PAUSED, .. }) = decision
        && let Fields { paused: Some(true), id: Some(id), .. } = resource.fields()
    {
        return Ok(Deletion::Delete(id.to_owned()));
    }
    Ok(decision)
}
