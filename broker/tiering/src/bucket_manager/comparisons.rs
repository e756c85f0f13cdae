// SPDX-License-Identifier: Apache-2.0
//! The queue of the partitions whose replaced objects have yet to be compared with their chains.

use std::collections::{BTreeMap, VecDeque};

use odradek_model::{Offset, TopicId, TopicIdPartition};

/// Topics take turns, and then the partitions of each topic. The queue outlasts a round, so a partition that one round has not
/// reached comes first in the next one. It contains each partition at most once.
#[derive(Debug, Default)]
pub struct Comparisons {
    topics: VecDeque<TopicId>,
    partitions: BTreeMap<TopicId, VecDeque<TopicIdPartition>>,
    offsets: BTreeMap<TopicIdPartition, Offset>,
}

impl Comparisons {
    /// Asks for a comparison from the object that contains `from` on. A partition that is already waiting keeps its place.
    pub fn push(&mut self, key: TopicIdPartition, from: Offset) {
        if let Some(offset) = self.offsets.get_mut(&key) {
            *offset = from.min(*offset);
            return;
        }
        self.offsets.insert(key, from);
        let partitions = self.partitions.entry(key.topic).or_default();
        if partitions.is_empty() {
            self.topics.push_back(key.topic);
        }
        partitions.push_back(key);
    }

    /// Removes the partition whose turn it is, and returns it with its offset.
    pub fn pop(&mut self) -> Option<(TopicIdPartition, Offset)> {
        let topic = self.topics.pop_front()?;
        let partitions = self.partitions.get_mut(&topic)?;
        let key = partitions.pop_front()?;
        if partitions.is_empty() {
            self.partitions.remove(&topic);
        } else {
            self.topics.push_back(topic);
        }
        self.offsets.remove_entry(&key)
    }

    /// Whether the partition is waiting.
    pub fn contains(&self, key: TopicIdPartition) -> bool {
        self.offsets.contains_key(&key)
    }
}
