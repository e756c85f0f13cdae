// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Topic from the outcome of a reconciliation. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use odradek_crds::topic::TopicReassignment;
use odradek_crds::{Topic, TopicStatus};
use odradek_model::MAX_TOPIC_NAME_LENGTH;
use odradek_wire::ErrorCode;

use crate::cluster::rebalance::size;
use crate::conditions::{self, NewCondition, new_condition};
use crate::kafka::{KafkaError, TopicView};
use crate::managed::outcome::Outcome;
use crate::summary::{self, BROKERS_REJECTED};

/// The outcome of a reconciliation.
pub type TopicOutcome = Outcome<TopicState>;

/// The state of a topic that a Topic manages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicState {
    /// The operator has nothing more to change.
    Managed {
        /// The topic.
        view: TopicView,
        /// Differences from the spec that the operator cannot correct, each with a message.
        remaining: Vec<String>,
    },
    /// The replication factor is changing.
    Reassigning {
        /// The topic.
        view: TopicView,
        /// Number of partitions that have yet to change, or are being copied.
        partitions_left: usize,
        /// Number of bytes left to copy.
        bytes_left: u64,
    },
}

/// Reason while brokers have to register or to return.
pub(super) const WAITING_FOR_BROKERS: &str = "WaitingForBrokers";

impl From<KafkaError> for TopicOutcome {
    fn from(error: KafkaError) -> Self {
        let message = error.to_string();
        let is = |known: ErrorCode| matches!(&error, KafkaError::Refused { code, .. } if code == known.name());
        if is(ErrorCode::InvalidReplicationFactor) {
            // A broker of the Cluster is shutting down or has not registered yet.
            Self::Retrying { reason: WAITING_FOR_BROKERS, message }
        } else if is(ErrorCode::TopicAlreadyExists) || is(ErrorCode::InvalidPartitions) {
            // The topic has changed since it was read. The next reconciliation finds the change.
            Self::Retrying { reason: BROKERS_REJECTED, message }
        } else {
            Self::of_error(&error)
        }
    }
}

/// Computes the status.
pub fn status(topic: &Topic, outcome: &TopicOutcome, now: &Time) -> TopicStatus {
    let generation = topic.metadata.generation;
    let previous = topic.status.clone().unwrap_or_default();
    if outcome.keeps_status(topic) {
        return previous;
    }
    let mut status = TopicStatus {
        observed_generation: generation,
        // `metadata.name` can be longer than a topic's name. The API server would then reject the status that reports this.
        topic_name: Some(topic.topic_name().to_owned()).filter(|name| name.len() <= MAX_TOPIC_NAME_LENGTH),
        conditions: Vec::new(),
        ..previous.clone()
    };
    status.reassignment = None;
    if let TopicOutcome::Applied(TopicState::Reassigning { partitions_left, bytes_left, .. }) = outcome {
        status.reassignment = Some(TopicReassignment {
            partitions_remaining: i32::try_from(*partitions_left).unwrap_or(i32::MAX),
            bytes_remaining: i64::try_from(*bytes_left).unwrap_or(i64::MAX),
        });
    }
    if let TopicOutcome::Applied(TopicState::Managed { view, .. } | TopicState::Reassigning { view, .. }) = outcome {
        status.topic_id = Some(view.id.clone());
        status.partitions = Some(view.partitions);
        status.replicas = Some(view.replicas);
    }
    let mut new_conditions = outcome.conditions(topic, |state| match state {
        TopicState::Managed { remaining, .. } if !remaining.is_empty() => {
            summary::stalled("ChangeNotSupported", &remaining.join("; "))
        }
        TopicState::Managed { .. } => summary::reconciled("the topic matches the spec"),
        TopicState::Reassigning { partitions_left, bytes_left, .. } => summary::reconciling(
            "Reassigning",
            &format!(
                "the replication factor of {partitions_left} partitions is being changed; {} left to copy",
                size(*bytes_left)
            ),
        ),
    });
    new_conditions.extend(other_partitions(topic, outcome));
    status.conditions = conditions::merge(&previous.conditions, new_conditions, generation, now);
    status
}

/// The condition that the topic has more partitions than the spec, or fewer because it is mirrored. It does not affect `Ready`:
/// nothing can remove partitions, so that a spec could never return to its earlier version, and only the source can add them.
fn other_partitions(topic: &Topic, outcome: &TopicOutcome) -> Option<NewCondition> {
    let TopicOutcome::Applied(TopicState::Managed { view, .. } | TopicState::Reassigning { view, .. }) = outcome else {
        return None;
    };
    if let Some(wanted) = topic.spec.partitions.filter(|wanted| view.is_mirrored && *wanted > view.partitions) {
        let message = format!(
            "spec.partitions: the topic is mirrored, so it has {} partitions like its source, not {wanted}; add partitions at \
             the source, or promote the topic, after which the operator adds them",
            view.partitions
        );
        return Some(new_condition("FewerPartitions", true, "DecidedBySource", message));
    }
    let wanted = topic.spec.partitions.filter(|wanted| *wanted < view.partitions)?;
    let message = format!(
        "spec.partitions: the topic has {}, not {wanted}, and keeps them, since partitions cannot be removed",
        view.partitions
    );
    Some(new_condition("MorePartitions", true, "CannotBeRemoved", message))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::managed::resource::is_reconciled;
    use crate::summary::BROKERS_UNREACHABLE;

    fn topic(status: Option<TopicStatus>) -> Topic {
        let yaml = "{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: t, generation: 1}, spec: {clusterRef: {name: c}}}";
        Topic { status, ..serde_yaml::from_str(yaml).unwrap() }
    }

    #[test]
    fn a_topic_with_more_partitions_than_its_spec_is_ready() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let mut topic = topic(None);
        topic.spec.partitions = Some(3);
        let with = |partitions| {
            TopicOutcome::Applied(TopicState::Managed {
                view: TopicView { partitions, ..TopicView::default() },
                remaining: Vec::new(),
            })
        };
        assert!(conditions::find(&status(&topic, &with(3), &now).conditions, "MorePartitions").is_none());
        let more = status(&topic, &with(6), &now);
        assert_eq!(conditions::find(&more.conditions, "Ready").unwrap().status, "True");
        let message = &conditions::find(&more.conditions, "MorePartitions").unwrap().message;
        assert!(message.contains("the topic has 6, not 3, and keeps them"), "{message}");
    }

    #[test]
    fn a_mirrored_topic_with_fewer_partitions_than_its_spec_is_ready() {
        let mut topic = topic(None);
        topic.spec.partitions = Some(6);
        let view = TopicView { partitions: 3, is_mirrored: true, ..TopicView::default() };
        let outcome = TopicOutcome::Applied(TopicState::Managed { view, remaining: Vec::new() });
        let all = status(&topic, &outcome, &Time(Timestamp::UNIX_EPOCH)).conditions;
        assert_eq!(conditions::find(&all, "Ready").unwrap().status, "True");
        let message = &conditions::find(&all, "FewerPartitions").unwrap().message;
        assert!(message.contains("3 partitions like its source, not 6"), "{message}");
    }

    #[test]
    fn an_outage_of_the_brokers_keeps_the_status_of_a_reconciled_topic() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let managed = TopicOutcome::Applied(TopicState::Managed { view: TopicView::default(), remaining: Vec::new() });
        let outage: TopicOutcome =
            KafkaError::Unreachable { address: "c-bootstrap".into(), reason: "refused".into() }.into();
        let ready = topic(Some(status(&topic(None), &managed, &now)));
        assert!(is_reconciled(&ready));
        assert_eq!(Some(status(&ready, &outage, &now)), ready.status);

        let mut changed = ready;
        changed.metadata.generation = Some(2);
        let waiting = status(&changed, &outage, &now);
        assert_eq!(conditions::find(&waiting.conditions, "Ready").unwrap().reason, BROKERS_UNREACHABLE);
        let gone = TopicOutcome::WaitingForCluster { reason: "ClusterNotFound", message: String::new() };
        assert_eq!(conditions::find(&status(&changed, &gone, &now).conditions, "Ready").unwrap().status, "False");
    }
}
