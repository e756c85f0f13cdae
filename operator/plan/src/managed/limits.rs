// SPDX-License-Identifier: Apache-2.0
//! Determines what counts towards the limits that `spec.access` of a Cluster sets for a namespace. Does no I/O.
//!
//! The objects in Kafka are counted, and not the resources. Otherwise a tenant could delete a resource with the policy `Retain`
//! and create the next one, or write smaller numbers into a status.

use std::collections::BTreeMap;

use kube_core::ResourceExt;
use odradek_crds::Kind;
use odradek_crds::access::AccessLimits;

use super::outcome::Outcome;
use super::resource::{ManagedResource, claim, cluster_key};
use crate::cluster::reference::{self, Claim, LIMIT_EXCEEDED, ReferencedCluster};
use crate::conditions;

/// The limits for a resource that the Cluster admits.
pub fn of<K: ManagedResource>(resource: &K, cluster: &ReferencedCluster) -> AccessLimits {
    let (namespace, names) = (resource.namespace().unwrap_or_default(), [(K::OBJECT, resource.fields().name)]);
    reference::check_access(cluster, &cluster_key(resource), &namespace, &names).unwrap_or_default()
}

/// The objects that count for the namespace of a resource, with their partitions. These are the `objects` in Kafka that the
/// namespace may use, unless another namespace manages them. `all` are the resources of all namespaces.
pub fn counted<'a, K: ManagedResource>(
    resource: &K,
    mut objects: BTreeMap<String, i32>,
    all: impl Iterator<Item = &'a K>,
    cluster: &ReferencedCluster,
) -> BTreeMap<String, i32> {
    let key = cluster_key(resource);
    let may_use = |of: &K, name: &str| {
        reference::may_use(cluster, &key, of.meta().namespace.as_deref().unwrap_or_default(), K::OBJECT, name)
    };
    for owner in all.filter(|other| claim(*other) == Claim::Owner && cluster_key(*other) == key) {
        let name = owner.fields().name;
        let is_own = owner.meta().namespace == resource.meta().namespace;
        if is_own && K::KIND == Kind::Group {
            // A Group without settings leaves no trace in Kafka.
            objects.entry(name.to_owned()).or_insert(0);
        } else if !is_own && may_use(owner, name) {
            objects.remove(name);
        }
    }
    objects.retain(|name, _| may_use(resource, name));
    objects
}

/// Checks whether there is room for one more object beside the [`counted`] ones.
///
/// # Errors
/// Returns the problem for [`exceeded`] if the limit is reached.
pub fn check_count<K: ManagedResource>(counted: &BTreeMap<String, i32>, limit: Option<i32>) -> Result<(), String> {
    let Some(limit) = limit.filter(|limit| counted.len() as i64 >= i64::from(*limit)) else { return Ok(()) };
    let (noun, kind) = (K::OBJECT.description(), K::KIND);
    Err(format!(
        "this namespace may have at most {limit} {noun}s, including those that no {kind} manages any more; raise \
         limits.{noun}s; as a last resort, delete another {noun}, which loses its data"
    ))
}

/// The outcome for a resource that asks for more than a limit allows.
pub fn exceeded<State>(resource: &impl ManagedResource, problem: &str) -> Outcome<State> {
    let message = format!("{problem}; the limits are in spec.access of Cluster {}", resource.fields().cluster_ref.name);
    Outcome::Rejected { reason: LIMIT_EXCEEDED, message }
}

/// Whether the status says that the resource is waiting for room.
pub fn is_exceeded(resource: &impl ManagedResource) -> bool {
    conditions::find(resource.fields().conditions, "Stalled").is_some_and(|stalled| stalled.reason == LIMIT_EXCEEDED)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use odradek_crds::Topic;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_topic_with_the_prefix_counts_unless_another_admitted_namespace_manages_it() {
        let topic = |(namespace, name)| -> Arc<Topic> {
            let (metadata, spec) = (
                json!({"namespace": namespace, "name": name}),
                json!({"clusterRef": {"name": "c", "namespace": "kafka"}}),
            );
            Arc::new(
                serde_json::from_value(
                    json!({"metadata": metadata, "spec": spec, "status": {"topicId": "id", "partitions": 1}}),
                )
                .unwrap(),
            )
        };
        let access =
            serde_yaml::from_str("[{namespaces: {from: Names, names: [a, b]}, prefixes: {topics: [t-]}}]").unwrap();
        let cluster = ReferencedCluster { access, ..ReferencedCluster::default() };
        let topics =
            [("a", "t-self"), ("a", "t-own"), ("a", "t-lost"), ("b", "t-other"), ("stranger", "t-forged")].map(topic);
        let in_kafka =
            ["t-self", "t-own", "t-other", "t-forged", "t-retained", "unrelated"].map(|name| (name.to_owned(), 5));
        let expected = ["t-self", "t-own", "t-forged", "t-retained"].map(|name| (name.to_owned(), 5));
        assert_eq!(counted(&*topics[0], in_kafka.into(), topics.iter().map(Arc::as_ref), &cluster), expected.into());
    }
}
