// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Group from the outcome of a reconciliation. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use odradek_crds::{Group, GroupStatus};

use crate::managed::outcome::Outcome;
use crate::{conditions, summary};

/// The outcome of a reconciliation.
pub type GroupOutcome = Outcome<GroupState>;

/// The state of a group that a Group manages. It has all settings, except perhaps the dead letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// The group matches the spec.
    Complete,
    /// The dead letter topic does not exist; with the message.
    DeadLetterTopicMissing(String),
    /// `spec.access` of the Cluster or the brokers refuse the dead letter topic; with the message.
    DeadLetterTopicRefused(String),
    /// A topic in `spec.queueTopics` does not exist; with the message.
    QueueTopicMissing(String),
    /// The brokers have not stored the start offsets of the queue yet; with the message.
    CreatingQueue(String),
    /// The brokers refuse the queue, for example because the group has another type; with the message.
    QueueRefused(String),
}

/// Computes the status.
pub fn status(group: &Group, outcome: &GroupOutcome, now: &Time) -> GroupStatus {
    let generation = group.metadata.generation;
    let previous = group.status.clone().unwrap_or_default();
    if outcome.keeps_status(group) {
        return previous;
    }
    let partly = |message: &str| format!("{message}; the other settings are applied");
    let new_conditions = outcome.conditions(group, |state| match state {
        GroupState::Complete => summary::reconciled("the settings of the group match the spec"),
        GroupState::DeadLetterTopicMissing(message) => summary::reconciling("DeadLetterTopicMissing", &partly(message)),
        GroupState::DeadLetterTopicRefused(message) => summary::stalled(
            "DeadLetterTopicRefused",
            &partly(&format!("{message}; you can name another dead letter topic in spec.config")),
        ),
        GroupState::QueueTopicMissing(message) => summary::reconciling("QueueTopicMissing", message),
        GroupState::CreatingQueue(message) => summary::reconciling("CreatingQueue", message),
        GroupState::QueueRefused(message) => summary::stalled("QueueRefused", message),
    });
    let applied = matches!(outcome, Outcome::Applied(_)).then(|| group.group_name().to_owned());
    GroupStatus {
        observed_generation: generation,
        group_name: applied.or(previous.group_name),
        owner_signature: previous.owner_signature,
        conditions: conditions::merge(&previous.conditions, new_conditions, generation, now),
    }
}
