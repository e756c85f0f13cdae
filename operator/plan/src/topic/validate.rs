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

/// Maximum size of the names and values of all settings of a tenant's Topic. The brokers' metadata is limited and shared by all
/// tenants. All settings together need less than 2 KiB, except for the lists of throttled replicas.
const MAX_TENANT_CONFIG_BYTES: usize = 4096;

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
/// internal, or `spec.config` is invalid or too large.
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
        Ok(valid) if valid.belongs_to_brokers() => errors.push(ValidationError {
            reason: "InternalTopic",
            message: format!("topic {name} is internal to Kafka; choose another name"),
        }),
        Ok(_) => {}
        Err(error) => {
            errors.push(ValidationError {
                reason: "InvalidName",
                message: format!("spec.topicName: {error}; choose another name"),
            });
        }
    }
    let config = settings::topic_settings(&topic.spec.config).unwrap_or_else(|faults| {
        errors.push(invalid(topic, &faults));
        BTreeMap::default()
    });
    if topic.metadata.namespace.as_ref().is_some_and(|namespace| *namespace != key.namespace) {
        errors.extend(check_config_size(&config).err().map(|fault| invalid(topic, &[fault])));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    Ok(ValidatedTopic {
        cluster: key,
        new: NewTopic { name, partitions: topic.spec.partitions, replicas: topic.spec.replicas, config },
        has_rival: siblings.iter().any(|other| check_access(other.as_ref(), cluster).is_ok()),
    })
}

fn check_config_size(config: &BTreeMap<String, String>) -> Result<(), String> {
    let size: usize = config.iter().map(|(name, value)| name.len() + value.len()).sum();
    match config.iter().max_by_key(|(_, value)| value.len()) {
        Some((longest, _)) if size > MAX_TENANT_CONFIG_BYTES => Err(format!(
            "spec.config[{longest:?}]: all settings together have {size} bytes, but a Topic outside of its Cluster's \
             namespace may have at most {MAX_TENANT_CONFIG_BYTES}; shorten this one"
        )),
        _ => Ok(()),
    }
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
    fn only_the_settings_of_a_tenant_are_limited_in_total() {
        let with_lists = |namespace, roles: &[&str]| {
            let mut topic = topic(namespace, "a", "2026-01-01T00:00:00Z");
            let list = (0..500).map(|partition| format!("{partition}:0")).collect::<Vec<_>>().join(",");
            let lists =
                roles.iter().map(|role| (format!("{role}.replication.throttled.replicas"), list.clone().into()));
            topic.spec.config = lists.collect();
            reasons(&topic, &[])
        };
        assert_eq!(with_lists("team-a", &["leader"]), [""; 0]);
        assert_eq!(with_lists("team-a", &["leader", "follower"]), ["InvalidConfig"]);
        assert_eq!(with_lists("kafka", &["leader", "follower"]), [""; 0]);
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
