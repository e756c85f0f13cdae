// SPDX-License-Identifier: Apache-2.0
//! Reads the facts for `odradek_plan::topic::deletion` from the API server, and carries out its decision.

use std::sync::Arc;

use kube::api::{Api, ListParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{DeletionPolicy, Topic};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::kafka::KafkaError;
use odradek_plan::topic::deletion::{self, Deletion, HOW_TO_KEEP};
use odradek_plan::topic::status::TopicOutcome;
use odradek_plan::topic::validate::{cluster_key, is_same_topic};
use tracing::info;

use super::KIND;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::live_cluster;
use crate::planted::PlantedBug;

/// Reason while the API server or the brokers fail.
pub(super) const FAILED: &str = "DeletionFailed";

/// Deletes or keeps the topic of a deleted Topic, and publishes why. An error is the status while the deletion waits.
pub(super) async fn carry_out(topic: &Topic, context: &Context) -> Result<(), TopicOutcome> {
    let failed = |error: String| TopicOutcome::Retrying { reason: FAILED, message: format!("{error}; {HOW_TO_KEEP}") };
    let (name, key) = (topic.topic_name(), cluster_key(topic));
    let (type_, reason, note) = match decide(topic, context).await.map_err(|error| failed(error.to_string()))? {
        Deletion::Wait(outcome) => return Err(outcome),
        Deletion::Keep(reason) => (EventType::Normal, "TopicKept", format!("kept topic {name}, since {reason}")),
        Deletion::Delete(id) => match context.kafka.delete_topic(&key, &id).await {
            Ok(true) => {
                context.metrics.count_write(KIND);
                let reason = "its only Topic was deleted with deletionPolicy Delete";
                let note = format!("deleted topic {name} with id {id} from Cluster {}, since {reason}", key.name);
                (EventType::Normal, "Deleted", note)
            }
            Ok(false) => (
                EventType::Normal,
                "NothingToDelete",
                format!("topic {name} with id {id} does not exist any more; a newer topic with this name is kept"),
            ),
            // A refusal that lasts must not block the deletion of the resource, nor of its namespace.
            Err(error @ KafkaError::Refused { retriable: false, .. }) => {
                (EventType::Warning, "TopicKept", format!("the brokers refuse to delete topic {name}: {error}"))
            }
            Err(error) => return Err(failed(error.to_string())),
        },
    };
    info!(topic = name, cluster = key.name, namespace = key.namespace, "{note}");
    context.publish_event(&topic.object_ref(&()), None, type_, reason, "Delete", note).await;
    Ok(())
}

async fn decide(topic: &Topic, context: &Context) -> Result<Deletion, CallError> {
    let (mut siblings, mut cluster) = (Vec::new(), None);
    // `Retain` is the way out if these reads fail.
    if topic.deletion_policy() == DeletionPolicy::Delete {
        siblings = live_siblings(topic, context).await?;
        cluster = live_cluster::find(&cluster_key(topic), context).await?;
    }
    let mut topic = topic.clone();
    if context.planted.has(PlantedBug::SuccessorIgnored) {
        siblings.clear();
    } else if context.planted.has(PlantedBug::DeletedDuringPause) {
        topic.spec.paused = None;
    }
    Ok(deletion::decide(&topic, &siblings, &cluster.as_ref().map_or(ClusterState::NotFound, ClusterState::of)))
}

/// The other Topics for the same topic. The cache may lack one that was created with the same commit as this one was deleted.
async fn live_siblings(topic: &Topic, context: &Context) -> Result<Vec<Arc<Topic>>, CallError> {
    let mut siblings = Vec::new();
    for namespace in context.topics.namespaces() {
        let topics: Api<Topic> = match &namespace {
            Some(namespace) => Api::namespaced(context.client.clone(), namespace),
            None => Api::all(context.client.clone()),
        };
        for field in ["spec.topicName", "metadata.name"] {
            let params = ListParams::default().fields(&format!("{field}={}", topic.topic_name()));
            let mut listed = with_timeout("list Topics", topics.list(&params)).await;
            // The definition of an earlier version has no selectable field.
            if listed.as_ref().is_err_and(|error| error.code() == Some(400)) {
                listed = with_timeout("list Topics", topics.list(&ListParams::default())).await;
            }
            match listed {
                Ok(found) => siblings.extend(found.into_iter().map(Arc::new)),
                // Another watched namespace is deleted, and the operator's permissions with it.
                Err(error) if error.code() == Some(403) && namespace.is_some() && namespace != topic.namespace() => {}
                Err(error) => return Err(error),
            }
        }
    }
    siblings.retain(|other| other.uid() != topic.uid() && is_same_topic(topic, other));
    Ok(siblings)
}
