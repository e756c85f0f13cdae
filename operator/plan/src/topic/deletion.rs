// SPDX-License-Identifier: Apache-2.0
//! Decides whether the deletion of a Topic deletes its topic. Does no I/O.

use std::sync::Arc;

use odradek_crds::{DeletionPolicy, Topic};

use super::status::TopicOutcome;
use super::validate::{check_access, check_owner, claim, cluster_key};
use crate::cluster::reference::{self, Claim, ClusterState, DELETION_PAUSED};

/// The end of each message about a deletion that waits.
pub const HOW_TO_KEEP: &str = "to keep the topic, set spec.deletionPolicy to Retain";

/// What happens to the topic of a deleted Topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Delete the topic with this id. A later one with the same name belongs to others.
    Delete(String),
    /// Let the resource go, and keep the topic for this reason.
    Keep(String),
    /// Keep both for now, with this status.
    Wait(TopicOutcome),
}

/// Decides about a Topic that is being deleted. `siblings` are the other Topics for the same topic. All arguments have to come
/// from the API server, not from a cache. A mistake in the rest of the spec does not matter.
pub fn decide(topic: &Topic, siblings: &[Arc<Topic>], cluster: &ClusterState) -> Deletion {
    let key = cluster_key(topic);
    if topic.deletion_policy() == DeletionPolicy::Retain {
        return Deletion::Keep("spec.deletionPolicy is Retain".into());
    }
    let Some(id) = topic.status.as_ref().and_then(|status| status.topic_id.clone()) else {
        return Deletion::Keep("this Topic has never managed it".into());
    };
    if let ClusterState::NotFound | ClusterState::Deleting = cluster {
        return Deletion::Keep(format!("Cluster {} is deleted", key.name));
    }
    let remains =
        |other: &&Arc<Topic>| other.metadata.deletion_timestamp.is_none() && check_access(other, cluster).is_ok();
    if let Some(successor) = siblings.iter().find(remains) {
        return Deletion::Keep(format!("Topic {} names it too", reference::name_from(successor.as_ref(), topic)));
    }
    if claim(topic) != Claim::Owner || check_owner(topic, siblings, cluster).is_err() {
        return Deletion::Keep("this Topic has lost it to another one, or the Cluster has stopped admitting it".into());
    }
    if let Some(pause) = reference::pause(topic.spec.paused, &key, cluster) {
        let message = format!("the deletion waits, since {pause}; to delete the topic, end the pause; {HOW_TO_KEEP}");
        return Deletion::Wait(TopicOutcome::Rejected { reason: DELETION_PAUSED, message });
    }
    match cluster.reachable(&key) {
        Ok(_) => Deletion::Delete(id),
        Err((reason, message)) => {
            Deletion::Wait(TopicOutcome::WaitingForCluster { reason, message: format!("{message}; {HOW_TO_KEEP}") })
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_crds::names;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::reference::ReferencedCluster;

    fn topic(namespace: &str, name: &str, mut spec: Value) -> Topic {
        spec["clusterRef"] = json!({"name": "c", "namespace": "kafka"});
        (spec["topicName"], spec["deletionPolicy"]) = (json!("orders"), json!("Delete"));
        let metadata = json!({"namespace": namespace, "name": name, "uid": name, "finalizers": [names::FINALIZER]});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    fn deleted(mut topic: Topic) -> Topic {
        topic.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        topic
    }

    fn decide_for_owner(spec: Value, sibling: Option<Topic>, is_paused: bool) -> Deletion {
        let status = serde_json::from_value(json!({"topicId": "id"})).unwrap();
        let owner = Topic { status, ..deleted(topic("kafka", "owner", spec)) };
        let cluster = ReferencedCluster { has_ready_broker: true, is_paused, ..ReferencedCluster::default() };
        decide(&owner, sibling.map(Arc::new).as_slice(), &ClusterState::Exists(cluster))
    }

    #[test]
    fn only_an_admitted_topic_that_remains_keeps_the_topic() {
        let with = |sibling| decide_for_owner(json!({}), Some(sibling), false);
        assert_eq!(with(topic("kafka", "new", json!({}))), Deletion::Keep("Topic new names it too".into()));
        assert_eq!(with(topic("elsewhere", "new", json!({}))), Deletion::Delete("id".into()));
        assert_eq!(with(deleted(topic("kafka", "new", json!({})))), Deletion::Delete("id".into()));
    }

    #[test]
    fn a_pause_delays_the_deletion_and_an_invalid_config_does_not() {
        for (spec, is_cluster_paused) in [(json!({"paused": true}), false), (json!({}), true)] {
            let decision = decide_for_owner(spec, None, is_cluster_paused);
            assert!(matches!(decision, Deletion::Wait(TopicOutcome::Rejected { reason: DELETION_PAUSED, .. })));
        }
        assert_eq!(decide_for_owner(json!({"config": {"nothing": 1}}), None, false), Deletion::Delete("id".into()));
    }
}
