// SPDX-License-Identifier: Apache-2.0
//! The partitions of a topic, with their leaders and the end offsets that responses have reported so far.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_client::{Client, Isolation};
use odradek_model::{Offset, TopicId, TopicName, TopicPartition};
use odradek_wire::messages::MetadataResponseTopic;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A broker's id and address.
pub(super) type Broker = (i32, Arc<str>);

/// The metadata of a topic at one time.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(super) topic: TopicName,
    /// Zero for brokers without topic ids.
    pub(crate) id: TopicId,
    /// The leader of each partition that has one, and its epoch.
    pub(super) leaders: BTreeMap<i32, (Broker, i32)>,
    pub(crate) partition_count: i32,
    /// All layouts with the same topic id share it.
    pub(super) ends: Arc<Ends>,
    is_stale: AtomicBool,
}

impl Layout {
    /// `client` has the brokers of the same response.
    pub(super) fn new(topic: TopicName, found: &MetadataResponseTopic, client: &Client, old: Option<&Self>) -> Self {
        let id = TopicId(found.topic_id);
        let leaders = found.partitions.iter().filter_map(|one| {
            let broker = (one.leader_id, client.address(one.leader_id).ok()?.into());
            Some((one.partition_index, (broker, one.leader_epoch)))
        });
        let old = old.filter(|old| old.id == id && !id.is_zero());
        Self {
            topic,
            id,
            leaders: leaders.collect(),
            // A topic only grows, but another broker may learn of that later.
            partition_count: old.map_or(0, |old| old.partition_count).max(found.partitions.len() as i32),
            ends: old.map_or_default(|old| Arc::clone(&old.ends)),
            is_stale: AtomicBool::new(false),
        }
    }

    /// All partitions, also those without a leader.
    pub(crate) fn partitions(&self) -> BTreeSet<TopicPartition> {
        (0..self.partition_count).map(|partition| TopicPartition { topic: self.topic.clone(), partition }).collect()
    }

    pub(super) fn leader(&self, partition: i32) -> Option<&Broker> {
        self.leaders.get(&partition).map(|(broker, _)| broker)
    }

    /// Notes that a fetch has failed, so that the metadata is requested soon.
    pub(super) fn mark_stale(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }
}

/// The offsets up to which partitions can be read. They only decide when a reader fetches, never what it gets.
#[derive(Debug, Default)]
pub(super) struct Ends {
    /// By isolation level and partition.
    offsets: Mutex<BTreeMap<(i8, i32), Offset>>,
    pub(super) changed: Notify,
}

impl Ends {
    pub(super) fn get(&self, isolation: Isolation, partition: i32) -> Option<Offset> {
        self.offsets.lock().get(&(isolation.level(), partition)).copied()
    }

    /// Responses arrive in any order, so a lower end is ignored.
    pub(super) fn raise(&self, isolation: Isolation, partition: i32, end: Offset) {
        let (mut offsets, key) = (self.offsets.lock(), (isolation.level(), partition));
        if offsets.get(&key).is_none_or(|known| *known < end) {
            offsets.insert(key, end);
            self.changed.notify_waiters();
        }
    }

    /// Makes the readers of a partition fetch, so that each gets the error or the new end.
    pub(super) fn forget(&self, isolation: Isolation, partition: i32) {
        if self.offsets.lock().remove(&(isolation.level(), partition)).is_some() {
            self.changed.notify_waiters();
        }
    }
}
