// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `Topic`: validate -> compare with Kafka -> change -> status.

mod deletion;

use std::sync::Arc;
use std::time::Duration;

use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{DeletionPolicy, Topic, TopicStatus, names};
use odradek_plan::cluster::reference::{self, Claim, ClusterState, ReferencedCluster};
use odradek_plan::conditions;
use odradek_plan::topic::reconcile::TopicChange;
use odradek_plan::topic::status::TopicOutcome;
use odradek_plan::topic::validate::ValidatedTopic;
use odradek_plan::topic::{limits, reconcile, status, validate};
use tracing::info;

use crate::calls::with_timeout;
use crate::context::Context;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes;

/// Name of the kind in logs and metrics.
pub const KIND: &str = "Topic";

/// Requeue interval if there is nothing to do, to detect changes made in Kafka.
const RESYNC: Duration = Duration::from_mins(5);
/// Requeue interval of a Topic that waits for its Cluster or conflicts with another Topic. A change of those
/// triggers a reconciliation earlier.
const BLOCKED_RESYNC: Duration = Duration::from_mins(2);

/// Requeue interval if the cached resource is too old.
const CACHE_RETRY: Duration = Duration::from_secs(1);

/// Requeue interval while replicas are copied.
const REASSIGNMENT_RETRY: Duration = Duration::from_secs(2);

/// Reconciles a Topic. `siblings` are the other Topics for the same topic. `cluster` may be outdated.
pub async fn reconcile(
    topic: &Topic,
    siblings: &[Arc<Topic>],
    cluster: &ClusterState,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let name = topic.name_any();
    // Reads the Topic again, since the cached one may lack the topic id that the previous reconciliation has written.
    let topics: Api<Topic> = Api::namespaced(context.client.clone(), &topic.namespace().unwrap_or_default());
    let cached = topic;
    let Some(topic) = &with_timeout(format!("get Topic {name}"), topics.get_opt(&name)).await? else {
        return Ok(Action::await_change());
    };
    if topic.uid() != cached.uid() || !validate::is_same_topic(topic, cached) {
        // `siblings` and `cluster` belong to the cached one.
        return Ok(Action::requeue(CACHE_RETRY));
    }
    if topic.meta().deletion_timestamp.is_some() {
        return finalize(topic, context).await;
    }
    let pause = reference::pause(topic.spec.paused, &validate::cluster_key(topic), cluster);
    let valid = validate::validate(topic, siblings, cluster);
    // A mistake in the spec does not cancel the policy for an existing topic.
    let may_have_topic = valid.is_ok() || validate::claim(topic) == Claim::Owner;
    let needs_finalizer = may_have_topic && topic.deletion_policy() == DeletionPolicy::Delete;
    resource_writes::sync_finalizer(topic, needs_finalizer, &context.client).await?;
    let outcome = match valid {
        Err(errors) => TopicOutcome::Invalid(errors),
        Ok(valid) => match (pause, cluster.reachable(&valid.cluster)) {
            (Some(reason), _) => TopicOutcome::Paused(reason),
            (None, Ok(reachable)) => match limits::check(topic, || neighbours(topic, &valid, context), cluster) {
                Ok(()) => reconcile_topic(topic, &valid, reachable, context).await,
                Err(error) => {
                    // The status reports the limit, and its retries repeat what fails here.
                    if let Some(rest) = limits::without_growth(topic, valid) {
                        reconcile_topic(topic, &rest, reachable, context).await;
                    }
                    TopicOutcome::Rejected { reason: error.reason, message: error.message }
                }
            },
            (None, Err((reason, message))) => TopicOutcome::WaitingForCluster { reason, message },
        },
    };
    update_status(topic, &outcome, context).await
}

/// The other Topics with the same namespace and Cluster.
fn neighbours(topic: &Topic, valid: &ValidatedTopic, context: &Context) -> Vec<Arc<Topic>> {
    context.topics.select(|other| {
        other.metadata.namespace == topic.metadata.namespace
            && other.metadata.name != topic.metadata.name
            && validate::cluster_key(other) == valid.cluster
    })
}

/// Writes the status and returns when to reconcile again.
async fn update_status(topic: &Topic, outcome: &TopicOutcome, context: &Context) -> Result<Action, ReconcileError> {
    let (namespace, name) = (topic.namespace().unwrap_or_default(), topic.name_any());
    let changed = write_status(topic, status::status(topic, outcome, &Context::now()), context).await?;
    let is_retrying = matches!(outcome, TopicOutcome::Retrying { .. } | TopicOutcome::Rejected { .. });
    if changed || !is_retrying {
        context.backoff.reset(KIND, &namespace, &name);
    }
    Ok(Action::requeue(match outcome {
        TopicOutcome::Invalid(errors) if errors.iter().any(|error| error.reason == validate::TOPIC_CONFLICT) => {
            BLOCKED_RESYNC
        }
        TopicOutcome::Invalid(_) | TopicOutcome::Managed { .. } => RESYNC,
        TopicOutcome::Reassigning { .. } => REASSIGNMENT_RETRY,
        TopicOutcome::WaitingForCluster { .. } | TopicOutcome::Paused(_) => BLOCKED_RESYNC,
        TopicOutcome::Retrying { .. } | TopicOutcome::Rejected { .. } => context.backoff.next(KIND, &namespace, &name),
    }))
}

/// Brings the topic in line with the spec, and records what has changed.
async fn reconcile_topic(
    topic: &Topic,
    valid: &ValidatedTopic,
    cluster: &ReferencedCluster,
    context: &Context,
) -> TopicOutcome {
    let mut changes = Vec::new();
    let outcome = reconcile::reconcile(topic, valid, cluster, &*context.kafka, &mut changes).await;
    for TopicChange { reason, note } in changes {
        record_change(topic, valid, reason, note, context).await;
    }
    outcome.unwrap_or_else(Into::into)
}

/// Counts and logs a change in Kafka, and publishes an event for it. A creation has none, since the status shows it.
async fn record_change(topic: &Topic, valid: &ValidatedTopic, reason: &str, note: String, context: &Context) {
    context.metrics.count_write(KIND);
    info!(topic = valid.new.name, cluster = valid.cluster.name, namespace = valid.cluster.namespace, "{note}");
    if reason != reconcile::CREATED {
        context.publish_event(&topic.object_ref(&()), None, EventType::Normal, reason, "Reconcile", note).await;
    }
}

/// Deletes the topic or keeps it, then removes the finalizer.
async fn finalize(topic: &Topic, context: &Context) -> Result<Action, ReconcileError> {
    if !topic.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        return Ok(Action::await_change());
    }
    if let Err(waiting) = deletion::carry_out(topic, context).await {
        return update_status(topic, &waiting, context).await;
    }
    resource_writes::sync_finalizer(topic, false, &context.client).await?;
    Ok(Action::await_change())
}

/// Writes the status and publishes events if it has changed; true if so.
async fn write_status(topic: &Topic, status: TopicStatus, context: &Context) -> Result<bool, ReconcileError> {
    if topic.status.as_ref() == Some(&status) {
        return Ok(false);
    }
    if !resource_writes::write_status(topic, &status, &context.client).await? {
        return Ok(true);
    }
    let known = topic.status.as_ref().and_then(|status| status.topic_id.as_ref());
    if let (Some(known), Some(found)) = (known, &status.topic_id)
        && known != found
    {
        let note = format!("the topic with id {known} was replaced; this Topic now manages the one with id {found}");
        context
            .publish_event(&topic.object_ref(&()), None, EventType::Warning, "TopicReplaced", "Reconcile", note)
            .await;
    }
    let previous = topic.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    for condition in conditions::changed(previous, &status.conditions) {
        let type_ = match (condition.type_.as_str(), condition.status.as_str()) {
            ("Stalled", "True") => EventType::Warning,
            ("Reconciling", "True") if condition.reason == deletion::FAILED => EventType::Warning,
            _ => continue,
        };
        let note = format!("{}={}: {}", condition.type_, condition.status, condition.message);
        context.publish_event(&topic.object_ref(&()), None, type_, &condition.reason, "Reconcile", note).await;
    }
    Ok(true)
}
