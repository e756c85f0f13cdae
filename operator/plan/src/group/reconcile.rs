// SPDX-License-Identifier: Apache-2.0
//! The steps that bring the settings of a group in line with its Group. Calls the brokers only through [`Kafka`].

use std::collections::BTreeMap;

use odradek_crds::Group;
use odradek_model::DEAD_LETTER_TOPIC;

use super::queue;
use super::status::{GroupOutcome, GroupState};
use super::validate::ValidatedGroup;
use crate::kafka::{Kafka, KafkaError};
use crate::managed::outcome::KafkaChange;
use crate::managed::resource::ManagedResource;
use crate::managed::settings;
use crate::pause::Observation;

/// Changes the settings that differ from the spec, and creates the queue. `changes` gets what has changed, even if a later step fails.
pub async fn reconcile(
    group: &Group,
    valid: &ValidatedGroup,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> GroupOutcome {
    let outcome = match apply(group, valid, kafka, changes).await {
        // After the settings, which decide where the queue starts and where its failed jobs go.
        Ok(GroupOutcome::Applied(GroupState::Complete)) => {
            queue::create(group, &valid.cluster, kafka, changes).await.map(GroupOutcome::Applied)
        }
        other => other,
    };
    outcome.unwrap_or_else(|error| GroupOutcome::of_error(&error))
}

/// Checks whether the group of a paused Group has its settings, with any values, and whether its dead letter topic and
/// its queue exist.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request.
pub async fn observe(group: &Group, valid: &ValidatedGroup, kafka: &dyn Kafka) -> Result<Observation, KafkaError> {
    let current = kafka.group_settings(&valid.cluster, group.group_name()).await?;
    if let Some(name) = valid.config.keys().find(|name| !current.contains_key(*name)) {
        return Ok(Observation::missing(&format!("setting {name}")));
    }
    let topic = current.get(DEAD_LETTER_TOPIC).map_or("", String::as_str);
    if !topic.is_empty() && kafka.topic(&valid.cluster, topic).await?.is_none() {
        return Ok(Observation::missing(&format!("dead letter topic {topic}")));
    }
    if !group.spec.queue_topics.is_empty() {
        let current = kafka.queue_topics(&valid.cluster, group.group_name()).await?;
        if let Some(topic) = group.spec.queue_topics.iter().find(|topic| !current.contains_key(*topic)) {
            return Ok(Observation::missing(&format!("queue for topic {topic}")));
        }
    }
    Ok(Observation::Works)
}

async fn apply(
    group: &Group,
    valid: &ValidatedGroup,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> Result<GroupOutcome, KafkaError> {
    let name = group.group_name();
    let current = kafka.group_settings(&valid.cluster, name).await?;
    let mut update = settings::difference(&valid.config, &current);
    let unlisted = settings::removed(&update, &current);
    // Without a forgotten dead letter topic, failed jobs would be dropped.
    if group.fields().id != Some(name) && !unlisted.is_empty() {
        return Ok(settings::not_listed(group, &unlisted));
    }
    // Without this setting, a queue could skip jobs in a partition that it has not started, and `limits.groups` would not count it.
    if update.get(queue::OFFSET_RESET) == Some(&None) && queue::exists(name, &valid.cluster, kafka).await? {
        update.remove(queue::OFFSET_RESET);
    }
    // The brokers refuse a whole request for its dead letter topic. `share.auto.offset.reset` must not wait for that topic, since
    // the first worker fixes the start of the group.
    let postponed = valid.dead_letter_topic().and_then(|_| update.remove_entry(DEAD_LETTER_TOPIC));
    if !update.is_empty() {
        kafka.alter_group_settings(&valid.cluster, name, &update).await?;
        changes.push(settings::describe(group, &update));
    }
    let Some(topic) = valid.dead_letter_topic() else { return Ok(GroupOutcome::Applied(GroupState::Complete)) };
    if let Some(refusal) = &valid.dead_letter_refusal {
        return Ok(GroupOutcome::Applied(GroupState::DeadLetterTopicRefused(refusal.clone())));
    }
    // Before the change, so that a topic that is being created does not count as refused.
    let exists = kafka.topic(&valid.cluster, topic).await?.is_some();
    let state = match postponed.map(|setting| BTreeMap::from([setting])) {
        None if exists => GroupState::Complete,
        None => {
            GroupState::DeadLetterTopicMissing(format!("dead letter topic {topic} does not exist; create it again"))
        }
        // Also without the topic: the brokers may be configured to create it.
        Some(update) => match kafka.alter_group_settings(&valid.cluster, name, &update).await {
            Ok(()) => {
                changes.push(settings::describe(group, &update));
                GroupState::Complete
            }
            Err(KafkaError::Refused { retriable: false, message, code }) => {
                let message = message.unwrap_or(code);
                if exists {
                    GroupState::DeadLetterTopicRefused(message)
                } else {
                    GroupState::DeadLetterTopicMissing(message)
                }
            }
            Err(error) => return Err(error),
        },
    };
    Ok(GroupOutcome::Applied(state))
}
