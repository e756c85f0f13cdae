// SPDX-License-Identifier: Apache-2.0
//! The metadata that members and their coordinator need.

use std::collections::BTreeMap;
use std::ops::Bound;

use odradek_coordinator::ClusterMetadata;
use odradek_model::{TopicId, TopicIdPartition};

pub(crate) const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";

/// Topics with their ids and numbers of partitions.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Topics {
    by_name: BTreeMap<String, (TopicId, i32)>,
    names: BTreeMap<TopicId, String>,
    /// The only config of streams groups.
    pub(crate) standby_replicas: Option<String>,
    /// The only config that the coordinator of a share group reads.
    pub(crate) share_offset_reset: Option<&'static str>,
    /// Whether cordons leave too few brokers for a new topic.
    pub(crate) lacks_brokers: bool,
}

impl Topics {
    /// Creates or replaces a topic; `None` deletes it.
    pub fn set(&mut self, name: &str, topic: Option<(TopicId, i32)>) {
        if let Some((id, _)) = self.by_name.remove(name) {
            self.names.remove(&id);
        }
        if let Some(topic) = topic {
            self.by_name.insert(name.to_owned(), topic);
            self.names.insert(topic.0, name.to_owned());
        }
    }

    /// Each partition with the name of its topic.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&str, TopicIdPartition)> {
        self.by_name.iter().flat_map(|(name, &(topic, count))| {
            (0..count).map(move |partition| (name.as_str(), TopicIdPartition { topic, partition }))
        })
    }
}

impl ClusterMetadata for Topics {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.by_name.get(name).copied()
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.names.get(&id).map(String::as_str)
    }

    fn topic_names<'a>(&'a self, after: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(
            self.by_name.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|(name, _)| name.as_str()),
        )
    }

    fn group_config(&self, _: &str, name: &str) -> Option<&str> {
        match name {
            STANDBY_REPLICAS => self.standby_replicas.as_deref(),
            "share.auto.offset.reset" => self.share_offset_reset,
            _ => None,
        }
    }
}
