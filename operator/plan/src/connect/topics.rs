// SPDX-License-Identifier: Apache-2.0
//! The topics of a Connect whose workers may not create them, because their namespace has limits. Does no I/O.

use odradek_crds::{Connect, Topic};
use odradek_security::acl::{Operation, ResourceType};
use serde_json::json;

use crate::cluster::reference::{self, ReferencedCluster};
use crate::cluster::settings::text;
use crate::user::limits::denied_operations;

/// The topics that the operator has to create for the workers. These Topics exist only in memory, and have the partitions, the
/// replication factor and the cleanup policy that the workers would choose (`DistributedConfig`).
pub fn to_create(connect: &Connect, cluster: &ReferencedCluster) -> Vec<Topic> {
    // Any entry of the namespace can cause a denial, not only the one that admits the topics.
    let namespace = connect.metadata.namespace.as_deref().unwrap_or_default();
    let may_be_denied = reference::entries(cluster, namespace)
        .filter_map(|entry| entry.limits)
        .any(|limits| denied_operations(&limits).contains(&(ResourceType::Topic, Operation::Create)));
    let is_tenant = reference::key(&connect.spec.cluster_ref, namespace).namespace != namespace;
    if !(cluster.has_authorization && is_tenant && may_be_denied) {
        return Vec::new();
    }
    // The value -1 stands for the brokers' default.
    let number =
        |setting: &str| text(connect.spec.config.get(setting)?)?.parse::<i32>().ok().filter(|value| *value > 0);
    let stores = [
        ("config", 1),
        ("offset", number("offset.storage.partitions").unwrap_or(25)),
        ("status", number("status.storage.partitions").unwrap_or(5)),
    ];
    let topics = connect.topic_names().into_iter().zip(stores).map(|(name, (store, partitions))| {
        let topic = json!({
            "metadata": {"name": name, "namespace": connect.metadata.namespace},
            "spec": {"clusterRef": connect.spec.cluster_ref, "partitions": partitions, "config": {"cleanup.policy": "compact"}},
        });
        let mut topic: Topic = serde_json::from_value(topic).expect("these are the required fields of a Topic");
        topic.spec.replicas = number(&format!("{store}.storage.replication.factor"));
        topic
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_creates_the_topics_only_if_the_workers_may_not() {
        let spec = json!({
            "clusterRef": {"name": "c", "namespace": "kafka"},
            "replicas": 1,
            "groupId": "a-etl",
            "config": {"offset.storage.partitions": 3},
        });
        let connect = json!({"metadata": {"name": "etl", "namespace": "team"}, "spec": spec});
        let connect: Connect = serde_json::from_value(connect).unwrap();
        let partitions = |limits: &str| -> Vec<i32> {
            let entry = "namespaces: {from: All}, prefixes: {topics: [a-]}";
            let access = format!("[{{{entry}}}, {{{entry}, limits: {{{limits}}}}}]");
            let access = serde_yaml::from_str(&access).unwrap();
            let cluster = ReferencedCluster { access, has_authorization: true, ..ReferencedCluster::default() };
            to_create(&connect, &cluster).iter().filter_map(|topic| topic.spec.partitions).collect()
        };
        assert_eq!(partitions("topics: 9"), [1, 3, 5]);
        assert!(partitions("users: 9").is_empty());
    }
}
