// SPDX-License-Identifier: Apache-2.0
//! The groups of the fake brokers. The tests of `odradek dev --file` send the same requests to real brokers.

use std::collections::BTreeMap;

use odradek_plan::kafka::{ClusterKey, KafkaError, KafkaFuture, KafkaGroups};

use super::{FakeKafka, alter, key};

#[derive(Default)]
pub(crate) struct FakeGroup {
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) has_members: bool,
    /// Lists a topic once for each time that it was added.
    pub(crate) queue_topics: Vec<String>,
}

impl FakeKafka {
    pub(crate) fn with_group<T>(
        &self,
        namespace: &str,
        cluster: &str,
        name: &str,
        f: impl FnOnce(&mut FakeGroup) -> T,
    ) -> T {
        f(self.state.lock().unwrap().groups.entry((key(namespace, cluster), name.into())).or_default())
    }
}

impl KafkaGroups for FakeKafka {
    fn group_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
    ) -> KafkaFuture<'a, BTreeMap<String, String>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.groups.entry((cluster.clone(), group.into())).or_default().settings.clone()
            })
        })
    }

    fn groups_with_settings<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<String>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let groups = state.groups.iter().filter(|((of, _), group)| of == cluster && !group.settings.is_empty());
                groups.map(|((_, name), _)| name.clone()).collect()
            })
        })
    }

    fn alter_group_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                if let Some(Some(topic)) = changes.get("errors.deadletterqueue.topic.name")
                    && !state.topics.contains_key(&(cluster.clone(), topic.clone()))
                {
                    return Err(KafkaError::Refused { code: "INVALID_CONFIG".into(), message: None, retriable: false });
                }
                alter(&mut state.groups.entry((cluster.clone(), group.into())).or_default().settings, changes);
                Ok(())
            })?
        })
    }

    fn queue_topics<'a>(&'a self, cluster: &'a ClusterKey, group: &'a str) -> KafkaFuture<'a, BTreeMap<String, bool>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let found = state.groups.entry((cluster.clone(), group.into())).or_default();
                found.queue_topics.iter().map(|topic| (topic.clone(), true)).collect()
            })
        })
    }

    fn add_queue_topics<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
        topics: &'a [String],
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.groups.entry((cluster.clone(), group.into())).or_default().queue_topics.extend_from_slice(topics);
            })
        })
    }

    fn delete_group<'a>(&'a self, cluster: &'a ClusterKey, group: &'a str) -> KafkaFuture<'a, bool> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let key = (cluster.clone(), group.to_owned());
                if state.groups.get(&key).is_some_and(|group| group.has_members) {
                    return Err(KafkaError::Refused { code: "NON_EMPTY_GROUP".into(), message: None, retriable: true });
                }
                Ok(state.groups.remove(&key).is_some())
            })?
        })
    }
}
