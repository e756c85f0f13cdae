// SPDX-License-Identifier: Apache-2.0
//! Plans which replicas move to which brokers. The plan is a pure function of the current placement, so an interrupted
//! reassignment continues from the state that the brokers report.
//!
//! [`plan`] computes all remaining moves. [`next_step`] selects the moves that may start now, so that only a few
//! partitions are copied at a time. Both treat a reassignment in progress as if it were complete.

mod plan;
mod step;

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::MANAGED_TOPICS;
pub use plan::{Obstacle, Plan, Wish, plan};
pub use step::next_step;

/// Where all replicas are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The registered brokers, by ascending id.
    pub brokers: Vec<LayoutBroker>,
    /// The partitions of all topics.
    pub partitions: Vec<LayoutPartition>,
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutBroker {
    /// Broker id.
    pub id: i32,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Whether it can copy replicas now: it is not fenced.
    pub is_alive: bool,
    /// Whether the controller refuses to put new replicas on it.
    pub is_cordoned: bool,
    /// Size and free space of its volume in bytes; `None` if the broker did not report them.
    pub space: Option<Space>,
}

/// The space of a volume in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Size of the file system.
    pub total: u64,
    /// Free space.
    pub free: u64,
}

/// Explains [`Space::reserve`] in messages: a volume that is a folder of its node can look empty and have no space.
pub(crate) const SPACE_RULE: &str = "since a tenth of each volume's file system must stay free";

impl Space {
    /// The space that reassignments leave free: a tenth. Clients go on writing, and a full volume stops its broker.
    pub fn reserve(self) -> u64 {
        self.total / 10
    }
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutPartition {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Index of the partition.
    pub index: i32,
    /// The replicas, the preferred leader first. During a reassignment those that it leads to.
    pub replicas: Vec<i32>,
    /// Replicas that a reassignment in progress still copies.
    pub adding: Vec<i32>,
    /// Replicas that a reassignment in progress removes at its end.
    pub removing: Vec<i32>,
    /// Whether the partition has a leader, from which new replicas can copy.
    pub has_leader: bool,
    /// Size of the largest replica in bytes.
    pub bytes: u64,
    /// The part of `bytes` that is also in the bucket. A new replica does not copy it, but grows to the same size over time.
    pub uploaded_bytes: u64,
    /// Bytes that the replicas in `adding` still have to copy.
    pub bytes_to_copy: u64,
}

impl LayoutPartition {
    /// Whether a reassignment is in progress.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Whether the controller decides how many replicas the topic has.
    pub fn is_internal(&self) -> bool {
        MANAGED_TOPICS.contains(&&*self.topic)
    }

    /// `topic-partition`, as Kafka's tools write it.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

/// New replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Index of the partition.
    pub index: i32,
    /// Replicas before the move.
    pub from: Vec<i32>,
    /// Replicas after it, the preferred leader first.
    pub replicas: Vec<i32>,
    /// Bytes that each added replica copies: the size of the partition without the records that are in the bucket.
    pub partition_bytes: u64,
}

impl Move {
    /// The brokers that copy the partition.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    /// Number of bytes to copy; 0 if only the preferred leader changes, or replicas are removed.
    pub fn bytes(&self) -> u64 {
        self.partition_bytes * self.added().count() as u64
    }
}

impl Layout {
    /// Number of partitions with a replica on the broker, including those that a reassignment adds or removes.
    pub fn replicas_on(&self, broker: i32) -> usize {
        let is_on =
            |partition: &&LayoutPartition| partition.replicas.contains(&broker) || partition.removing.contains(&broker);
        self.partitions.iter().filter(is_on).count()
    }

    /// The layout after a move is complete.
    pub fn apply(&mut self, done: &Move) {
        let found =
            self.partitions.iter_mut().find(|partition| partition.index == done.index && partition.topic == done.topic);
        if let Some(partition) = found {
            partition.replicas.clone_from(&done.replicas);
            partition.adding.clear();
            partition.removing.clear();
        }
    }

    /// The ids of all registered brokers.
    pub fn broker_ids(&self) -> BTreeSet<i32> {
        self.brokers.iter().map(|broker| broker.id).collect()
    }
}

#[cfg(test)]
mod tests;
