// SPDX-License-Identifier: Apache-2.0
//! A share group's table of partitions. It lists the partitions for which the group has state, and the changes to that
//! state that are still pending.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};
use odradek_share_state::{StartAt, StateEpoch};

use crate::mirror_mark::MirrorMark;

/// The most partitions for which one group has state. Each change copies and stores the whole table: 210 KB and the names of
/// the topics.
pub const MAX_SHARE_PARTITIONS: usize = 10_000;
/// Deleted topics whose names a group remembers, in 100 KB. A queue usually has one topic, but some use a new one each day.
const MAX_DELETED_TOPICS: usize = 100;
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
    /// A deleted topic stays in the table without partitions, so that the group continues in a new topic of that name.
    pub(super) is_deleted: bool,
    /// Set if a member has been subscribed to the topic while it was mirrored.
    pub(super) worker_mark: Option<MirrorMark>,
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
        let with_state = topics.values().filter(|topic| !topic.partitions.is_empty());
        let mut names: BTreeSet<_> = with_state.map(|topic| Arc::clone(&topic.name)).collect();
        let max_names = names.len() + MAX_DELETED_TOPICS;
        topics.retain(|_, topic| {
            topic.is_deleted &= topic.partitions.is_empty();
            !topic.partitions.is_empty()
                || (topic.is_deleted && names.len() < max_names && names.insert(Arc::clone(&topic.name)))
        });
        let steps = || topics.values().flat_map(|topic| topic.partitions.values()).map(|entry| entry.step);
        Arc::new(Self {
            size: steps().count(),
            has_pending: steps().any(|step| step != Step::Initialized),
            has_deleting: steps().any(|step| step == Step::Deleting),
            topics,
        })
    }

    pub(super) fn step(&self, partition: TopicIdPartition) -> Option<Step> {
        Some(self.entry(partition)?.step)
    }

    pub(super) fn entry(&self, partition: TopicIdPartition) -> Option<Entry> {
        self.topics.get(&partition.topic)?.partitions.get(&partition.partition).copied()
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
