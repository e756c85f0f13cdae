// SPDX-License-Identifier: Apache-2.0
//! Decides whether the deletion of a Topic or Group deletes its object in Kafka. Does no I/O.

use std::sync::Arc;

use odradek_crds::DeletionPolicy;

use super::outcome::Outcome;
use super::resource::{ManagedResource, check_access, check_owner, claim, cluster_key};
use crate::cluster::reference::{self, Claim, ClusterState, DELETION_PAUSED};

/// The end of each message about a deletion that waits.
pub fn how_to_keep<K: ManagedResource>() -> String {
    format!("to keep the {}, set spec.deletionPolicy to Retain", K::OBJECT.description())
}

/// What happens to the object of a deleted resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion<State> {
    /// Delete the object with this id. A later topic with the same name belongs to others.
    Delete(String),
    /// Let the resource go, and keep the object for this reason.
    Keep(String),
    /// Keep both for now, with this status.
    Wait(Outcome<State>),
}

/// Decides about a resource that is being deleted. `siblings` are the other resources for the same object. All arguments have to
/// come from the API server, not from a cache. A mistake in the rest of the spec does not matter.
pub fn decide<K: ManagedResource, State>(resource: &K, siblings: &[Arc<K>], cluster: &ClusterState) -> Deletion<State> {
    let (key, fields, kind) = (cluster_key(resource), resource.fields(), K::KIND);
    if fields.deletion_policy == DeletionPolicy::Retain {
        return Deletion::Keep("spec.deletionPolicy is Retain".into());
    }
    let Some(id) = fields.id else { return Deletion::Keep(format!("this {kind} has never managed it")) };
    if let ClusterState::NotFound | ClusterState::Deleting = cluster {
        return Deletion::Keep(format!("Cluster {} is deleted", key.name));
    }
    let remains = |other: &&K| other.meta().deletion_timestamp.is_none() && check_access(*other, cluster).is_ok();
    if let Some(successor) = siblings.iter().map(Arc::as_ref).find(remains) {
        return Deletion::Keep(format!("{kind} {} names it too", reference::name_from(successor, resource)));
    }
    if claim(resource) != Claim::Owner || check_owner(resource, siblings, cluster).is_err() {
        return Deletion::Keep(format!(
            "another {kind} has taken it over, or the Cluster no longer admits this resource"
        ));
    }
    let (noun, how_to_keep) = (K::OBJECT.description(), how_to_keep::<K>());
    if let Some(pause) = reference::pause(fields.paused, &key, cluster) {
        let message =
            format!("the deletion is on hold, since {pause}; to delete the {noun}, end the pause; {how_to_keep}");
        return Deletion::Wait(Outcome::Rejected { reason: DELETION_PAUSED, message });
    }
    match cluster.reachable(&key) {
        Ok(_) => Deletion::Delete(id.to_owned()),
        Err((reason, message)) => {
            Deletion::Wait(Outcome::WaitingForCluster { reason, message: format!("{message}; {how_to_keep}") })
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_crds::{Topic, names};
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

    fn decide_for_owner(spec: Value, sibling: Option<Topic>, is_paused: bool) -> Deletion<()> {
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
            assert!(matches!(decision, Deletion::Wait(Outcome::Rejected { reason: DELETION_PAUSED, .. })));
        }
        assert_eq!(decide_for_owner(json!({"config": {"nothing": 1}}), None, false), Deletion::Delete("id".into()));
    }
}
