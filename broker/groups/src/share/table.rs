// SPDX-License-Identifier: Apache-2.0
//! A share group's table of partitions. It lists the partitions for which the group has state, and the changes to that
//! state that are still pending.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};
use odradek_share_state::{StartAt, StateEpoch};

/// The most partitions for which one group has state. Each change copies and stores the whole table: 210 KB and the names of
/// the topics.
pub const MAX_SHARE_PARTITIONS: usize = 10_000;
/// A name of up to 249 bytes, and the first node of the partitions in two versions of the table.
pub(super) const BYTES_PER_TOPIC: usize = 1_024;
/// An entry in two versions of the table, and its call.
pub(super) const BYTES_PER_PARTITION: usize = 192;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Also a reset.
    Initializing(StartAt),
    /// Only such partitions are given to members.
    Initialized,
    Deleting,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    /// Rises with each reset and deletion, and is committed before a call uses it.
    pub(super) epoch: StateEpoch,
    pub(super) step: Step,
}

impl Entry {
    pub(super) fn after(epoch: StateEpoch, step: Step) -> Self {
        Self { epoch: epoch.saturating_add(1), step }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Topic {
    pub(super) name: Arc<str>,
    /// The number of partitions when the group first used the topic. Later ones start at their first record.
    pub(super) initial_size: i32,
    pub(super) partitions: BTreeMap<i32, Entry>,
}

pub(super) type Topics = BTreeMap<TopicId, Topic>;

/// Immutable, so the counts agree with the topics.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Table {
    pub(super) topics: Topics,
    /// The number of partitions.
    pub(super) size: usize,
    /// Whether a partition is not [`Step::Initialized`].
    pub(super) has_pending: bool,
    pub(super) has_deleting: bool,
}

impl Table {
    pub(super) fn new(mut topics: Topics) -> Arc<Self> {
        topics.retain(|_, topic| !topic.partitions.is_empty());
        let steps = || topics.values().flat_map(|topic| topic.partitions.values()).map(|entry| entry.step);
        Arc::new(Self {
            size: steps().count(),
            has_pending: steps().any(|step| step != Step::Initialized),
            has_deleting: steps().any(|step| step == Step::Deleting),
            topics,
        })
    }

    pub(super) fn step(&self, partition: TopicIdPartition) -> Option<Step> {
        Some(self.topics.get(&partition.topic)?.partitions.get(&partition.partition)?.step)
    }

    /// In ascending order.
    pub(super) fn entries(&self) -> impl Iterator<Item = (TopicIdPartition, Entry)> {
        self.topics.iter().flat_map(|(&topic, Topic { partitions, .. })| {
            partitions.iter().map(move |(&partition, entry)| (TopicIdPartition { topic, partition }, *entry))
        })
    }

    pub(super) fn bytes(&self) -> usize {
        BYTES_PER_TOPIC * self.topics.len() + BYTES_PER_PARTITION * self.size
    }
}
