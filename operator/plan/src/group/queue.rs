// SPDX-License-Identifier: Apache-2.0
//! Creates the queue that `spec.queueTopics` of a Group declares. Calls the brokers only through [`Kafka`].

use odradek_crds::Group;

use super::status::GroupState;
use crate::kafka::{ClusterKey, Kafka, KafkaError};
use crate::managed::outcome::{CREATED, KafkaChange};

/// The setting that decides where a queue starts to read a partition.
pub(super) const OFFSET_RESET: &str = "share.auto.offset.reset";

/// Whether the group is a queue for at least one topic.
pub(super) async fn exists(name: &str, cluster: &ClusterKey, kafka: &dyn Kafka) -> Result<bool, KafkaError> {
    match kafka.queue_topics(cluster, name).await {
        // For example, the group has another type.
        Err(KafkaError::Refused { retriable: false, .. }) => Ok(false),
        topics => Ok(!topics?.is_empty()),
    }
}

/// Gives the group state for the topics that lack it. Fails only if the brokers are unreachable: after any other error the
/// status must still record that the settings are applied.
pub(super) async fn create(
    group: &Group,
    cluster: &ClusterKey,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<GroupState, KafkaError> {
    if group.spec.queue_topics.is_empty() {
        return Ok(GroupState::Complete);
    }
    match add_topics(group, cluster, kafka, changes).await {
        Err(error @ KafkaError::Refused { retriable: true, .. }) => Ok(GroupState::CreatingQueue(error.to_string())),
        Err(error @ (KafkaError::Refused { retriable: false, .. } | KafkaError::TooLarge(_))) => {
            Ok(GroupState::QueueRefused(error.to_string()))
        }
        other => other,
    }
}

async fn add_topics(
    group: &Group,
    cluster: &ClusterKey,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<GroupState, KafkaError> {
    let name = group.group_name();
    let current = kafka.queue_topics(cluster, name).await?;
    let (mut added, mut missing, mut is_complete) = (Vec::new(), Vec::new(), true);
    for topic in &group.spec.queue_topics {
        if let Some(has_start_offsets) = current.get(topic) {
            is_complete &= *has_start_offsets;
        } else if kafka.topic(cluster, topic).await?.is_some() {
            added.push(topic.clone());
        } else {
            missing.push(topic.as_str());
        }
    }
    if !added.is_empty() {
        kafka.add_queue_topics(cluster, name, &added).await?;
        changes.push(KafkaChange { reason: CREATED, note: format!("created queue {name} for {}", added.join(", ")) });
    }
    Ok(if !missing.is_empty() {
        GroupState::QueueTopicMissing(format!(
            "spec.queueTopics names topics that do not exist: {}; create them, or remove them from the list",
            missing.join(", ")
        ))
    } else if is_complete && added.is_empty() {
        GroupState::Complete
    } else {
        GroupState::CreatingQueue("the brokers are storing the start offsets of the queue".to_owned())
    })
}
