// SPDX-License-Identifier: Apache-2.0
//! Indexes that find partitions without a scan: by broker, and by the states that maintenance looks for.
//!
//! Partitions are indexed by the brokers that they are *assigned* to. Assignments change only when topics are created,
//! deleted or reassigned, so the failure of a broker leaves this index unchanged, and the cost of handling the failure
//! is proportional to the number of replicas on that broker. The index keeps a sorted list for each broker and topic,
//! which takes 4 bytes per replica. This module must not depend on records.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{BrokerId, TopicId, TopicIdPartition};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::PartitionImage;

/// The partition indexes of one topic, sorted.
type Indices = Arc<Vec<i32>>;

#[derive(Clone, Debug, Default)]
pub(super) struct Indexes {
    assigned: RedBlackTreeMapSync<BrokerId, RedBlackTreeMapSync<TopicId, Indices>>,
    assigned_counts: RedBlackTreeMapSync<BrokerId, usize>,
    leaderships: RedBlackTreeMapSync<BrokerId, usize>,
    leaderless: RedBlackTreeSetSync<TopicIdPartition>,
    unbalanced: RedBlackTreeSetSync<TopicIdPartition>,
    reassigning: RedBlackTreeSetSync<TopicIdPartition>,
    in_hand_over: RedBlackTreeSetSync<TopicIdPartition>,
}

impl Indexes {
    /// Updates the indexes after a partition was created (`old` is `None`), changed, or deleted (`new` is `None`).
    pub(super) fn update(&mut self, key: TopicIdPartition, old: Option<&PartitionImage>, new: Option<&PartitionImage>) {
        let replicas = |partition: Option<&PartitionImage>| -> BTreeSet<BrokerId> {
            partition.map_or_default(|partition| partition.replicas.iter().copied().collect())
        };
        if old.map(|partition| &partition.replicas) != new.map(|partition| &partition.replicas) {
            let (before, after) = (replicas(old), replicas(new));
            before.difference(&after).for_each(|broker| self.unassign(*broker, key));
            after.difference(&before).for_each(|broker| self.assign(*broker, key));
        }
        let leader = |partition: Option<&PartitionImage>| partition.and_then(|partition| partition.leader);
        if leader(old) != leader(new) {
            if let Some(broker) = leader(old) {
                change_count(&mut self.leaderships, broker, |count| count - 1);
            }
            if let Some(broker) = leader(new) {
                change_count(&mut self.leaderships, broker, |count| count + 1);
            }
        }
        let mut update_set = |set: fn(&mut Self) -> &mut RedBlackTreeSetSync<TopicIdPartition>,
                              is: fn(&PartitionImage) -> bool| {
            match (old.is_some_and(is), new.is_some_and(is)) {
                (false, true) => set(self).insert_mut(key),
                (true, false) => {
                    set(self).remove_mut(&key);
                }
                _ => {}
            }
        };
        update_set(|indexes| &mut indexes.leaderless, |partition| partition.leader.is_none());
        update_set(|indexes| &mut indexes.unbalanced, |partition| !partition.has_preferred_leader());
        update_set(|indexes| &mut indexes.reassigning, PartitionImage::is_reassigning);
        update_set(|indexes| &mut indexes.in_hand_over, |partition| partition.hand_over.is_some());
    }

    pub(super) fn assigned(&self, broker: BrokerId) -> impl Iterator<Item = TopicIdPartition> {
        self.assigned.get(&broker).into_iter().flat_map(|topics| {
            topics.iter().flat_map(|(topic, indices)| {
                indices.iter().map(|partition| TopicIdPartition { topic: *topic, partition: *partition })
            })
        })
    }

    pub(super) fn assigned_count(&self, broker: BrokerId) -> usize {
        self.assigned_counts.get(&broker).copied().unwrap_or(0)
    }

    pub(super) fn leaderships(&self, broker: BrokerId) -> usize {
        self.leaderships.get(&broker).copied().unwrap_or(0)
    }

    pub(super) fn leaderless(&self) -> &RedBlackTreeSetSync<TopicIdPartition> {
        &self.leaderless
    }

    pub(super) fn unbalanced(&self) -> &RedBlackTreeSetSync<TopicIdPartition> {
        &self.unbalanced
    }

    pub(super) fn reassigning(&self) -> &RedBlackTreeSetSync<TopicIdPartition> {
        &self.reassigning
    }

    pub(super) fn in_hand_over(&self) -> &RedBlackTreeSetSync<TopicIdPartition> {
        &self.in_hand_over
    }

    fn assign(&mut self, broker: BrokerId, key: TopicIdPartition) {
        change_count(&mut self.assigned_counts, broker, |count| count + 1);
        if !self.assigned.contains_key(&broker) {
            self.assigned.insert_mut(broker, RedBlackTreeMapSync::default());
        }
        let topics = self.assigned.get_mut(&broker).expect("inserted above");
        if let Some(indices) = topics.get_mut(&key.topic) {
            if let Err(at) = indices.binary_search(&key.partition) {
                Arc::make_mut(indices).insert(at, key.partition);
            }
        } else {
            topics.insert_mut(key.topic, Arc::new(vec![key.partition]));
        }
    }

    fn unassign(&mut self, broker: BrokerId, key: TopicIdPartition) {
        change_count(&mut self.assigned_counts, broker, |count| count - 1);
        let topics = self.assigned.get_mut(&broker).expect("the broker of a replica is indexed");
        let indices = topics.get_mut(&key.topic).expect("the topic of a replica is indexed");
        let at = indices.binary_search(&key.partition).expect("a replica is in the list of its topic");
        if indices.len() > 1 {
            Arc::make_mut(indices).remove(at);
            return;
        }
        topics.remove_mut(&key.topic);
        if topics.is_empty() {
            self.assigned.remove_mut(&broker);
        }
    }
}

fn change_count(
    counts: &mut RedBlackTreeMapSync<BrokerId, usize>,
    broker: BrokerId,
    change: impl FnOnce(usize) -> usize,
) {
    let count = change(counts.get(&broker).copied().unwrap_or(0));
    if count == 0 {
        counts.remove_mut(&broker);
    } else {
        counts.insert_mut(broker, count);
    }
}
