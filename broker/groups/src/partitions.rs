// SPDX-License-Identifier: Apache-2.0
//! Sets of partitions or tasks, such as the assignment of a member.

use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};

/// An immutable set that is cheap to clone. Collecting sorts and removes repetitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SortedSet<T>(Arc<[T]>);

/// Ordered by topic id and index.
pub type Partitions = SortedSet<TopicIdPartition>;

impl<T: Ord + Clone> SortedSet<T> {
    /// In ascending order.
    pub fn iter(&self) -> impl Iterator<Item = T> + '_ {
        self.0.iter().cloned()
    }

    /// In ascending order.
    pub fn as_slice(&self) -> &[T] {
        &self.0
    }

    /// A binary search.
    pub fn contains(&self, item: impl std::borrow::Borrow<T>) -> bool {
        self.0.binary_search(item.borrow()).is_ok()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Partitions {
    /// Each topic with the indexes of its partitions.
    pub fn by_topic(&self) -> impl Iterator<Item = (TopicId, Vec<i32>)> + '_ {
        let topics = self.0.chunk_by(|one, other| one.topic == other.topic);
        topics.map(|partitions| (partitions[0].topic, partitions.iter().map(|one| one.partition).collect()))
    }
}

impl<T> Default for SortedSet<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Ord> FromIterator<T> for SortedSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut items: Vec<_> = items.into_iter().collect();
        items.sort_unstable();
        items.dedup();
        Self(items.into())
    }
}
