// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `Topic` or a `Group`: validate -> compare with Kafka -> change -> status.

mod deletion;
mod owner;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use odradek_crds::DeletionPolicy;
use odradek_crds::names::CONFLICT_LABEL;
use odradek_plan::cluster::reference::{self, Claim, ClusterState, ReferencedCluster};
use odradek_plan::failure::{ValidationError, WOULD_DELETE_RECORDS};
use odradek_plan::managed::limits;
use odradek_plan::managed::outcome::{CREATED, KafkaChange, Outcome};
use odradek_plan::managed::resource::{ManagedResource, claim, cluster_key, is_same_object};
use odradek_plan::managed::settings::is_shortened;
use odradek_plan::managed::signature::takes_over;
use odradek_plan::pause::Observation;
use serde_json::json;
use tracing::info;

use crate::caches::Cache;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::context::grants::Counts;
use crate::planted::Planted;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes;

/// Requeue interval if there is nothing to do, to detect changes made in Kafka.
pub(crate) const RESYNC: Duration = Duration::from_mins(5);
/// Requeue interval of a resource that waits for its Cluster or conflicts with another one. A change of those
/// triggers a reconciliation earlier.
const BLOCKED_RESYNC: Duration = Duration::from_mins(2);
/// Requeue interval if the cached resource is too old.
const CACHE_RETRY: Duration = Duration::from_secs(1);

/// The steps that differ between the kinds.
pub(crate) trait Reconcile: ManagedResource {
    /// A valid spec.
    type Valid: Send + Sync;
    /// The state of the object in Kafka.
    type State: Send + Sync;

    fn cache(context: &Context) -> &Cache<Self>;

    /// `siblings` are the other resources for the same object.
    fn validate(
        &self,
        siblings: &[Arc<Self>],
        cluster: &ClusterState,
        planted: Planted,
    ) -> Result<Self::Valid, Vec<ValidationError>>;

    /// Brings the object in line with the spec. `changes` gets what has changed.
    fn apply(
        &self,
        valid: Self::Valid,
        cluster: &ReferencedCluster,
        context: &Context,
        changes: &mut Vec<KafkaChange>,
    ) -> impl Future<Output = Outcome<Self::State>> + Send;

    /// Checks whether the object of a paused resource works.
    fn observe(&self, valid: &Self::Valid, context: &Context) -> impl Future<Output = Observation> + Send;

    /// Writes the status and publishes events if it has changed; true if so. A new `signature` is written only once the
    /// resource has an object.
    fn write_status(
        &self,
        outcome: &Outcome<Self::State>,
        signature: Option<String>,
        context: &Context,
    ) -> impl Future<Output = Result<bool, CallError>> + Send;

    /// The requeue interval in this state; `None` for the back-off.
    fn interval(state: &Self::State) -> Option<Duration>;
}

/// Reconciles a cached resource. `cluster` may be outdated.
pub(crate) async fn reconcile<K: Reconcile>(
    cached: &K,
    cluster: &ClusterState,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let (name, key) = (cached.name_any(), cluster_key(cached));
    let siblings = K::cache(context).select(|other| is_same_object(cached, other) && other.uid() != cached.uid());
    // Reads the resource again, since the cached one may lack the id that the previous reconciliation has written.
    let api: Api<K> = Api::namespaced(context.client.clone(), &cached.namespace().unwrap_or_default());
    let Some(mut live) = with_timeout(format!("get {} {name}", K::KIND), api.get_opt(&name)).await? else {
        return Ok(Action::await_change());
    };
    let resource = &live;
    if resource.uid() != cached.uid() || !is_same_object(resource, cached) {
        // `siblings` and `cluster` belong to the cached one.
        return Ok(Action::requeue(CACHE_RETRY));
    }
    if resource.meta().deletion_timestamp.is_some() {
        return match Box::pin(deletion::finalize(resource, K::cache(context), context)).await? {
            Some(waiting) => update_status(resource, &waiting, None, context).await,
            None => Ok(Action::await_change()),
        };
    }
    let (valid, signature) = Box::pin(validate_and_sign(resource, &siblings, cluster, context)).await?;
    // A mistake in the spec does not cancel the policy for an existing object.
    let may_have_object = valid.is_ok() || claim(resource) == Claim::Owner;
    let needs_finalizer = may_have_object && resource.fields().deletion_policy == DeletionPolicy::Delete;
    // A shortened resource may lack the finalizers of others, which the write would remove.
    if !is_shortened(resource) {
        let version = resource_writes::sync_finalizer(resource, needs_finalizer, &context.client).await?;
        // Writing the finalizer changes the resource version, and the status write needs the new version.
        live.meta_mut().resource_version = version;
    }
    let resource = &live;
    let mut changes = Vec::new();
    let outcome = match (valid, reference::pause(resource.fields().paused, &key, cluster), cluster.reachable(&key)) {
        (Err(errors), _, _) => Outcome::Invalid(errors),
        (Ok(valid), Some(reason), Ok(_)) => Outcome::Paused(reason, resource.observe(&valid, context).await),
        (Ok(_), Some(reason), Err(cause)) => Outcome::Paused(reason, Observation::of_unreachable(cause)),
        (Ok(_), None, Err((reason, message))) => Outcome::WaitingForCluster { reason, message },
        (Ok(valid), None, Ok(reachable)) => resource.apply(valid, reachable, context, &mut changes).await,
    };
    for KafkaChange { reason, note } in changes {
        context.metrics.count_write(K::KIND.name());
        info!(kind = %K::KIND, name = resource.fields().name, cluster = key.name, namespace = key.namespace, "{note}");
        // The status shows a creation.
        if reason != CREATED {
            context.publish_event(&resource.object_ref(&()), None, EventType::Normal, reason, "Reconcile", note).await;
        }
    }
    let action = update_status(resource, &outcome, signature, context).await?;
    Box::pin(sync_conflict_label(resource, &outcome, &api)).await?;
    Ok(action)
}

/// Labels the loser of a conflict until it manages the object. After a restore without statuses, it could otherwise win
/// against the owner, and apply a retention that deletes the owner's records. The value is the uid, which a restore changes.
async fn sync_conflict_label<K: Reconcile>(
    resource: &K,
    outcome: &Outcome<K::State>,
    api: &Api<K>,
) -> Result<(), CallError> {
    let has_lost = match outcome {
        Outcome::Invalid(errors) if errors.iter().any(|error| error.reason == K::CONFLICT) => true,
        // The refusal must still hold after the rival is deleted.
        Outcome::Rejected { reason: WOULD_DELETE_RECORDS, .. } => true,
        Outcome::Applied(_) => false,
        _ => return Ok(()),
    };
    if is_shortened(resource) || has_lost == resource.labels().contains_key(CONFLICT_LABEL) {
        return Ok(());
    }
    let patch =
        json!({"metadata": {"uid": resource.uid(), "labels": {CONFLICT_LABEL: resource.uid().filter(|_| has_lost)}}});
    let (name, params) = (resource.name_any(), PatchParams::default());
    let written =
        with_timeout(format!("label {} {name}", K::KIND), api.patch(&name, &params, &Patch::Merge(patch))).await;
    resource_writes::is_written(written).map(drop)
}

type Validation<K> = Result<<K as Reconcile>::Valid, Vec<ValidationError>>;

/// Validates a resource. Also returns a new signature if the resource takes over its object.
async fn validate_and_sign<K: Reconcile>(
    resource: &K,
    siblings: &[Arc<K>],
    cluster: &ClusterState,
    context: &Context,
) -> Result<(Validation<K>, Option<String>), CallError> {
    let (resource, siblings) = owner::verify(resource, siblings, cluster, context).await?;
    let mut signature = None;
    if takes_over(&resource, &siblings, cluster) {
        if let Some(conflict) = owner::unreadable_conflict(&resource, cluster, K::cache(context), context).await? {
            return Ok((Err(vec![conflict]), None));
        }
        signature = owner::sign(&resource, &siblings, context).await?;
    }
    Ok((resource.validate(&siblings, cluster, context.planted), signature))
}

/// Those of the objects in Kafka that count towards the limits of a resource's namespace.
pub(crate) fn counted<K: Reconcile>(
    resource: &K,
    in_kafka: Counts,
    cluster: &ReferencedCluster,
    context: &Context,
) -> Counts {
    let all = K::cache(context).filter(|_| true);
    limits::counted(resource, in_kafka, all.iter().filter_map(|object| object.0.as_ref().ok()), cluster)
}

/// Writes the status and returns when to reconcile again.
async fn update_status<K: Reconcile>(
    resource: &K,
    outcome: &Outcome<K::State>,
    signature: Option<String>,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let (kind, namespace, name) = (K::KIND.name(), resource.namespace().unwrap_or_default(), resource.name_any());
    let changed = resource.write_status(outcome, signature, context).await?;
    let interval = match outcome {
        Outcome::Applied(state) => K::interval(state),
        Outcome::Invalid(errors) if errors.iter().all(|error| error.reason != K::CONFLICT) => Some(RESYNC),
        Outcome::Retrying { .. } | Outcome::Rejected { .. } | Outcome::Paused(_, Observation::Failed) => None,
        Outcome::Invalid(_) | Outcome::WaitingForCluster { .. } | Outcome::Paused(..) => Some(BLOCKED_RESYNC),
    };
    if changed || interval.is_some() {
        context.backoff.reset(kind, &namespace, &name);
    }
    Ok(Action::requeue(interval.unwrap_or_else(|| context.backoff.next(kind, &namespace, &name))))
}
