// SPDX-License-Identifier: Apache-2.0
//! Decides whether the deletion of a Topic or Group deletes its object in Kafka. Does no I/O.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube_core::{DeserializeGuard, Resource, ResourceExt};
use odradek_crds::DeletionPolicy;

use super::outcome::{Outcome, POSSIBLE_SUCCESSOR};
use super::resource::{ManagedResource, check_access, check_owner, claim, cluster_key, is_same_object};
use crate::cluster::reference::{self, Claim, ClusterState, DELETION_PAUSED};
use crate::conditions;
use crate::failure::ValidationError;

/// How long a deletion waits for a resource that may be a successor with a mistake. Anybody can create such a resource, so the
/// wait has to end.
pub const SUCCESSOR_WAIT: Duration = Duration::from_mins(5);

/// A resource that was created longer than this before the deletion is not part of the same move.
const MAX_SUCCESSOR_AGE: SignedDuration = SignedDuration::from_hours(24);

/// One resource that remains is enough to keep the object. Of those that are being deleted too, this many are compared.
const MAX_SIBLINGS: usize = 8;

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
        let message = format!(
            "the deletion is on hold, since {pause}; {how_to_keep}; to delete the {noun} with its data, end the pause"
        );
        return Deletion::Wait(Outcome::Rejected { reason: DELETION_PAUSED, message });
    }
    match cluster.reachable(&key) {
        Ok(_) => Deletion::Delete(id.to_owned()),
        Err((reason, message)) => {
            Deletion::Wait(Outcome::WaitingForCluster { reason, message: format!("{message}; {how_to_keep}") })
        }
    }
}

/// What a deletion needs to know about the other resources with the same name in Kafka. Any namespace can create any number of
/// them, so only a few are kept.
pub struct Namesakes<K> {
    /// Admitted resources for the same object, for [`decide`].
    pub siblings: Vec<Arc<K>>,
    /// A recent resource that may be meant for the same object, but is not admitted or names another Cluster.
    mistaken: Option<String>,
    /// A resource that cannot be read, in a namespace that may use the name.
    unreadable: Option<String>,
}

impl<K> Default for Namesakes<K> {
    fn default() -> Self {
        Self { siblings: Vec::new(), mistaken: None, unreadable: None }
    }
}

impl<K: ManagedResource> Namesakes<K> {
    /// Considers another resource that may have the name of the `deleted` one.
    pub fn add(&mut self, other: DeserializeGuard<K>, deleted: &K, cluster: &ClusterState) {
        let (name, namespace) = (deleted.fields().name, other.namespace().unwrap_or_default());
        let described = format!("{} {} in namespace {namespace}", K::KIND, other.name_any());
        let remains = other.meta().deletion_timestamp.is_none();
        let is_admitted = matches!(cluster, ClusterState::Exists(cluster)
            if reference::check_access(cluster, &cluster_key(deleted), &namespace, &[(K::OBJECT, name)]).is_ok());
        let times = deleted.meta().deletion_timestamp.as_ref().zip(other.creation_timestamp());
        let is_recent = times.is_some_and(|(deleted, created)| deleted.0.duration_since(created.0) < MAX_SUCCESSOR_AGE);
        match other.0 {
            Ok(other) if other.uid() == deleted.uid() || other.fields().name != name => {}
            Ok(other) if is_admitted && is_same_object(deleted, &other) => {
                self.siblings.insert(if remains { 0 } else { self.siblings.len() }, Arc::new(other));
                self.siblings.truncate(MAX_SIBLINGS);
            }
            Ok(other) if remains && is_recent && other.fields().id.is_none() => self.mistaken = Some(described),
            Err(_) if remains && is_admitted => self.unreadable = Some(described),
            Ok(_) | Err(_) => {}
        }
    }

    /// The error for a resource that would take over the object, if an unreadable resource may be the owner.
    pub fn unreadable_conflict(&self) -> Option<ValidationError> {
        let (other, noun) = (self.unreadable.as_ref()?, K::OBJECT.description());
        let message = format!("the operator cannot read {other}, which may manage this {noun}; correct or delete it");
        Some(ValidationError { reason: K::CONFLICT, message })
    }

    /// The status while a deletion that is otherwise due has to wait; `wait` is [`SUCCESSOR_WAIT`].
    pub fn delay<State>(&self, deleted: &K, wait: Duration, now: Timestamp) -> Option<Outcome<State>> {
        let (noun, how_to_keep) = (K::OBJECT.description(), how_to_keep::<K>());
        if let Some(other) = &self.unreadable {
            let message = format!(
                "the operator cannot read {other}, which may name this {noun} too; correct or delete it; {how_to_keep}"
            );
            return Some(Outcome::Rejected { reason: "SuccessorUnreadable", message });
        }
        // The announced time holds even if the other resource is gone, since that is the first step of moving it again.
        let announced =
            conditions::find(deleted.fields().conditions, POSSIBLE_SUCCESSOR).map(|since| since.last_transition_time.0);
        let end = announced.or(self.mistaken.as_ref().map(|_| now))?.checked_add(wait).ok()?;
        let other = self.mistaken.as_deref().unwrap_or("another resource");
        let message = format!(
            "the {noun} will be deleted after {end}; if {other} is meant to take it over, correct its spec.clusterRef or the \
             Cluster's spec.access; {how_to_keep}"
        );
        (now < end).then_some(Outcome::Rejected { reason: POSSIBLE_SUCCESSOR, message })
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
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
    fn a_recent_topic_with_a_mistake_delays_the_deletion_for_a_while() {
        let (owner, cluster) =
            (deleted(topic("kafka", "owner", json!({}))), ClusterState::Exists(ReferencedCluster::default()));
        let found = |mut other: Topic, created: &str| {
            other.metadata.creation_timestamp = serde_json::from_value(json!(created)).unwrap();
            let mut namesakes = Namesakes::default();
            namesakes.add(DeserializeGuard(Ok(other)), &owner, &cluster);
            namesakes
        };
        let mut for_other_cluster = topic("kafka", "new", json!({}));
        for_other_cluster.spec.cluster_ref.name = "missing".into();
        // An outage has already delayed the deletion by an hour.
        let now: Timestamp = "2026-01-01T01:00:00Z".parse().unwrap();
        for other in [topic("elsewhere", "new", json!({})), for_other_cluster] {
            assert!(found(other.clone(), "2025-01-01T00:00:00Z").delay::<()>(&owner, SUCCESSOR_WAIT, now).is_none());
            let recent = found(other, "2025-12-31T23:59:00Z");
            let outcome = recent.delay(&owner, SUCCESSOR_WAIT, now).unwrap();
            let warned =
                Topic { status: Some(crate::topic::status::status(&owner, &outcome, &Time(now))), ..owner.clone() };
            assert!(Namesakes::default().delay::<()>(&warned, SUCCESSOR_WAIT, now + SUCCESSOR_WAIT / 2).is_some());
            assert!(recent.delay::<()>(&warned, SUCCESSOR_WAIT, now + SUCCESSOR_WAIT).is_none());
        }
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
