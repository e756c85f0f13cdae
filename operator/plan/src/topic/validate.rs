// SPDX-License-Identifier: Apache-2.0
//! Validates a Topic, also against other Topics for the same topic. Does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_crds::Topic;
use odradek_model::TopicName;

use crate::cluster::reference::ClusterState;
use crate::cluster::settings;
use crate::failure::ValidationError;
use crate::kafka::{ClusterKey, NewTopic};
use crate::managed::resource::{check_access, check_owner, cluster_key};
use crate::managed::settings::invalid;

/// A valid Topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedTopic {
    /// The Cluster of the topic.
    pub cluster: ClusterKey,
    /// The desired topic.
    pub new: NewTopic,
    /// Whether another Topic that the Cluster admits names the same topic.
    pub has_rival: bool,
}

/// Validates all fields, so that the user sees all errors at once. `siblings` are the other Topics for the same topic.
///
/// # Errors
/// Fails if the Cluster does not admit the Topic, another Topic manages the same topic, the name is invalid or
/// internal, or `spec.config` is invalid.
pub fn validate(
    topic: &Topic,
    siblings: &[Arc<Topic>],
    cluster: &ClusterState,
) -> Result<ValidatedTopic, Vec<ValidationError>> {
    let name = topic.topic_name().to_owned();
    let key = cluster_key(topic);
    let mut errors = Vec::new();
    // First, since `claim` reads the reason of the first error from the status.
    errors.extend(check_owner(topic, siblings, cluster).err());
    match TopicName::new(&name) {
        Ok(valid) if valid.is_internal() => errors.push(ValidationError {
            reason: "InternalTopic",
            message: format!("topic {name} is internal to Kafka; choose another name"),
        }),
        Ok(_) => {}
        Err(error) => {
            errors.push(ValidationError { reason: "InvalidName", message: format!("spec.topicName: {error}") });
        }
    }
    let config = settings::topic_settings(&topic.spec.config).unwrap_or_else(|faults| {
        errors.push(invalid(topic, &faults));
        BTreeMap::default()
    });
    if !errors.is_empty() {
        return Err(errors);
    }
    Ok(ValidatedTopic {
        cluster: key,
        new: NewTopic { name, partitions: topic.spec.partitions, replicas: topic.spec.replicas, config },
        has_rival: siblings.iter().any(|other| check_access(other.as_ref(), cluster).is_ok()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::reference::ReferencedCluster;

    fn topic(namespace: &str, name: &str, created: &str) -> Topic {
        let yaml = format!(
            "apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {{name: {name}, namespace: {namespace}, uid: {namespace}-{name}, creationTimestamp: '{created}'}}
spec: {{clusterRef: {{name: events, namespace: kafka}}, topicName: a-orders}}"
        );
        serde_yaml::from_str(&yaml).unwrap()
    }

    fn reasons(topic: &Topic, siblings: &[Topic]) -> Vec<&'static str> {
        let access = "[{namespaces: {from: Names, names: [team-a, team-b]}, prefixes: {topics: [a-]}}]";
        let access = serde_yaml::from_str(access).unwrap();
        let cluster = ClusterState::Exists(ReferencedCluster { access, ..ReferencedCluster::default() });
        let siblings: Vec<_> = siblings.iter().cloned().map(Arc::new).collect();
        let errors = validate(topic, &siblings, &cluster).err().unwrap_or_default();
        errors.iter().map(|error| error.reason).collect()
    }

    #[test]
    fn the_older_of_two_topics_in_different_namespaces_wins() {
        let older = topic("team-b", "z", "2026-01-01T00:00:00Z");
        let newer = topic("team-a", "a", "2026-01-01T00:00:01Z");
        assert_eq!(reasons(&newer, std::slice::from_ref(&older)), ["TopicConflict"]);
        assert_eq!(reasons(&older, &[newer]), [""; 0]);
    }

    #[test]
    fn an_older_topic_does_not_displace_the_owner() {
        let parked = topic("team-b", "z", "2026-01-01T00:00:00Z");
        let mut owner = topic("team-a", "a", "2026-01-01T00:00:01Z");
        owner.status = serde_yaml::from_str("{topicId: id}").unwrap();
        assert_eq!(reasons(&parked, std::slice::from_ref(&owner)), ["TopicConflict"]);
        assert_eq!(reasons(&owner, &[parked]), [""; 0]);
    }

    #[test]
    fn a_topic_that_is_not_admitted_keeps_no_other_from_its_topic() {
        let stranger = topic("elsewhere", "a", "2020-01-01T00:00:00Z");
        assert_eq!(reasons(&stranger, &[]), ["NamespaceNotAllowed"]);
        assert_eq!(reasons(&topic("team-a", "a", "2026-01-01T00:00:00Z"), &[stranger]), [""; 0]);
    }
}
