// SPDX-License-Identifier: Apache-2.0
//! A set of partitions, such as the assignment of a member.

use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};

/// Ordered by topic id and index. Cheap to clone; collecting sorts and removes repetitions.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Partitions(Arc<[TopicIdPartition]>);

impl Partitions {
    /// In ascending order.
    pub fn iter(&self) -> impl Iterator<Item = TopicIdPartition> + '_ {
        self.0.iter().copied()
    }

    /// Each topic with the indexes of its partitions.
    pub fn by_topic(&self) -> impl Iterator<Item = (TopicId, Vec<i32>)> + '_ {
        let topics = self.0.chunk_by(|one, other| one.topic == other.topic);
        topics.map(|partitions| (partitions[0].topic, partitions.iter().map(|one| one.partition).collect()))
    }

    /// A binary search.
    pub fn contains(&self, partition: TopicIdPartition) -> bool {
        self.0.binary_search(&partition).is_ok()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<TopicIdPartition> for Partitions {
    fn from_iter<I: IntoIterator<Item = TopicIdPartition>>(partitions: I) -> Self {
        let mut partitions: Vec<_> = partitions.into_iter().collect();
        partitions.sort_unstable();
        partitions.dedup();
        Self(partitions.into())
    }
}
