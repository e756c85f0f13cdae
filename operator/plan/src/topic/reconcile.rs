// SPDX-License-Identifier: Apache-2.0
//! The steps that bring a topic in line with its Topic: compares it with the spec, and changes what differs. Calls the
//! brokers only through [`Kafka`].

use odradek_crds::Topic;

use super::status::{TopicOutcome, TopicState};
use super::validate::ValidatedTopic;
use super::{plan, takeover};
use crate::cluster::reference::ReferencedCluster;
use crate::kafka::{Kafka, KafkaError, TopicView};
use crate::managed::outcome::{CREATED, KafkaChange};
use crate::managed::settings;
use crate::pause::Observation;

/// Kafka's message for a tiered topic while a broker has no bucket. Every invalid setting has the same error code.
const NO_BUCKET: &str = "Tiered Storage functionality is disabled";

/// Creates the topic, or brings the existing one in line with the spec. `changes` gets what has changed, also if a
/// later step fails.
///
/// # Errors
/// Fails if a request to describe, create or change the topic cannot reach the brokers or is rejected.
pub async fn reconcile(
    topic: &Topic,
    valid: &ValidatedTopic,
    cluster: &ReferencedCluster,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    let present = kafka.topic(&valid.cluster, &valid.new.name).await?;
    reconcile_described(topic, valid, present, cluster, kafka, changes).await
}

/// Like [`reconcile`], for a caller that has just described the topic.
///
/// # Errors
/// Fails if a request to create or change the topic cannot reach the brokers or is rejected.
pub async fn reconcile_described(
    topic: &Topic,
    valid: &ValidatedTopic,
    present: Option<TopicView>,
    cluster: &ReferencedCluster,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    match create_or_update(topic, valid, present, cluster, kafka, changes).await {
        Err(KafkaError::Refused { message: Some(text), .. }) if cluster.has_bucket && text.contains(NO_BUCKET) => {
            let message = "not all brokers have restarted with the bucket yet; see the rollout of the Cluster".into();
            Ok(TopicOutcome::Retrying { reason: "WaitingForBucket", message })
        }
        result => result,
    }
}

async fn create_or_update(
    topic: &Topic,
    valid: &ValidatedTopic,
    present: Option<TopicView>,
    cluster: &ReferencedCluster,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    let Some(view) = present else {
        return create(valid, cluster, kafka, changes).await;
    };
    let is_managed = topic.status.as_ref().and_then(|status| status.topic_id.as_ref()) == Some(&view.id);
    let unlisted = plan::unlisted_settings(&valid.new, &view);
    if !is_managed && !unlisted.is_empty() {
        return Ok(settings::not_listed(topic, &unlisted));
    }
    if let Some(refusal) = takeover::refusal(topic, valid, cluster, &view, is_managed) {
        return Ok(refusal);
    }
    update(topic, valid, view, kafka, changes).await
}

/// Checks whether the topic of a paused Topic exists.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request.
pub async fn observe(valid: &ValidatedTopic, kafka: &dyn Kafka) -> Result<Observation, KafkaError> {
    let name = &valid.new.name;
    let exists = kafka.topic(&valid.cluster, name).await?.is_some();
    Ok(if exists { Observation::Works } else { Observation::missing(&format!("topic {name}")) })
}

async fn create(
    valid: &ValidatedTopic,
    cluster: &ReferencedCluster,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    let registered = match valid.new.replicas {
        None if !cluster.has_started => kafka.bootstrap(&valid.cluster).await?.len(),
        _ => 0,
    };
    let new = match plan::new_topic(valid, cluster, registered) {
        Ok(new) => new,
        Err(outcome) => return Ok(outcome),
    };
    let view = kafka.create_topic(&valid.cluster, &new).await?;
    let note = format!(
        "created topic {} with {} partitions and {} replicas in Cluster {}",
        new.name, view.partitions, view.replicas, valid.cluster.name
    );
    changes.push(KafkaChange { reason: CREATED, note });
    Ok(TopicOutcome::Applied(TopicState::Managed { view, remaining: Vec::new() }))
}

async fn update(
    topic: &Topic,
    valid: &ValidatedTopic,
    mut view: TopicView,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    let name = &valid.new.name;
    let update = plan::update(&valid.new, &view);
    // Settings first, since partitions can only be added while enough brokers run.
    if !update.settings.is_empty() {
        kafka.alter_settings(&valid.cluster, name, &update.settings).await?;
        changes.push(settings::describe(topic, &update.settings));
    }
    if let Some(partitions) = update.partitions {
        kafka.add_partitions(&valid.cluster, name, partitions).await?;
        let note = format!("added partitions to topic {name}: {} instead of {}", partitions, view.partitions);
        changes.push(KafkaChange { reason: "AddedPartitions", note });
        view.partitions = partitions;
    }
    // The last partitions count as changed as soon as their copies begin.
    let is_copying = topic.status.as_ref().is_some_and(|status| status.reassignment.is_some());
    if let Some(replicas) = update.replicas.or(valid.new.replicas.filter(|_| is_copying)) {
        return change_replication(topic, valid, view, replicas, kafka, changes).await;
    }
    Ok(TopicOutcome::Applied(TopicState::Managed { view, remaining: Vec::new() }))
}

/// Takes the next step towards a new replication factor.
async fn change_replication(
    topic: &Topic,
    valid: &ValidatedTopic,
    view: TopicView,
    replicas: i32,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    let name = &valid.new.name;
    let layout = kafka.layout(&valid.cluster).await?;
    let change = plan::change_replication(name, replicas, &layout);
    if !change.moves.is_empty() {
        let refused = kafka.reassign(&valid.cluster, &change.moves, true).await?;
        if let Some(first) = refused.into_iter().next() {
            let message = format!("the controller refuses to change the replicas of {first}");
            return Ok(TopicOutcome::Retrying { reason: "BrokersRejected", message });
        }
        if topic.status.as_ref().is_none_or(|status| status.reassignment.is_none()) {
            let note = format!("changing the replication factor of topic {name} from {} to {replicas}", view.replicas);
            changes.push(KafkaChange { reason: "ChangingReplicas", note });
        }
    }
    // A partition has additional replicas while a rebalance moves it.
    let is_unchanged =
        topic.status.as_ref().is_some_and(|status| status.replicas == Some(replicas) && status.reassignment.is_none());
    if is_unchanged && change.moves.is_empty() && change.obstacle.is_none() {
        return Ok(TopicOutcome::Applied(TopicState::Managed {
            view: TopicView { replicas, ..view },
            remaining: Vec::new(),
        }));
    }
    if change.partitions_left > 0 {
        let (partitions_left, bytes_left) = (change.partitions_left, change.bytes_left);
        return Ok(TopicOutcome::Applied(TopicState::Reassigning { view, partitions_left, bytes_left }));
    }
    Ok(TopicOutcome::Applied(TopicState::Managed { view, remaining: change.obstacle.into_iter().collect() }))
}
