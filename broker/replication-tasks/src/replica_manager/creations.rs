// SPDX-License-Identifier: Apache-2.0
//! Creates the logs of large topics in steps, so that later metadata changes do not have to wait for all of them
//! (docs/protocol/replication.md, "Many new logs").
//!
//! Creating thousands of logs takes seconds, and metadata images are applied one after another. An image with many new
//! replicas is therefore published before their logs exist, and newer images are applied between the steps. Each step
//! takes the roles of its replicas from the most recently published image. Until its step has run, a replica does not
//! exist: it has no directory, accepts no records and confirms nothing.
use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{MANAGED_TOPICS, TopicId, TopicIdPartition};
use odradek_replication::{MetadataDelta, PartitionDelta, ReplicaAction};
use parking_lot::MutexGuard;

use super::ReplicaManager;
use super::metadata_applier::Applier;

/// New logs that a later image may have to wait for. They take some tens of milliseconds, and are enough to be worth two
/// syncs of the volume instead of three fsyncs each.
pub const LOGS_PER_CREATION_STEP: usize = 128;
/// Up to this many logs are not divided, so that no step is left with too few for a sync of the volume.
const MAX_UNDIVIDED_LOGS: usize = 2 * LOGS_PER_CREATION_STEP;

/// The partitions whose logs are still to be created, by topic. No set is empty. Each step removes its entries, even if
/// their partitions were deleted, moved or opened meanwhile.
pub(super) type DeferredCreations = BTreeMap<TopicId, BTreeSet<i32>>;

impl ReplicaManager {
    fn deferred_creations(&self) -> MutexGuard<'_, DeferredCreations> {
        self.deferred_creations.lock()
    }

    /// Returns the changes to apply now, and leaves the other new replicas to [`Self::create_next_logs`]. Small topics and
    /// the logs of coordinators do not wait for large topics.
    pub(super) fn defer_creations<'a, 'b>(
        &self,
        changes: &[(&'a PartitionDelta<'b>, ReplicaAction)],
    ) -> Vec<(&'a PartitionDelta<'b>, ReplicaAction)> {
        let mut changes = changes.to_vec();
        let may_defer = |(change, action): &&mut (&PartitionDelta<'_>, ReplicaAction)| {
            *action == ReplicaAction::Open && !MANAGED_TOPICS.contains(&change.topic.name.as_str())
        };
        let mut opened: Vec<_> = changes.iter_mut().filter(may_defer).collect();
        if opened.len() > MAX_UNDIVIDED_LOGS {
            let mut topics: Vec<_> = opened.chunk_by_mut(|one, other| one.0.key.topic == other.0.key.topic).collect();
            topics.sort_by_key(|topic| topic.len());
            let (mut deferred, mut logs) = (self.deferred_creations(), 0);
            for topic in topics {
                logs += topic.len();
                if logs > LOGS_PER_CREATION_STEP {
                    for entry in topic {
                        deferred.entry(entry.0.key.topic).or_default().insert(entry.0.key.partition);
                        entry.1 = ReplicaAction::Keep;
                    }
                }
            }
        }
        changes
    }

    /// Whether this broker may still have to create logs of the topic, although the published image contains it.
    pub fn is_creating(&self, topic: TopicId) -> bool {
        self.deferred_creations().contains_key(&topic)
    }

    /// Creates some of the deferred logs, and gives their replicas the roles of the published image. Returns false if there
    /// were none. No image may be applied meanwhile. Blocks on the disk.
    pub fn create_next_logs(&self) -> bool {
        let image = self.replicas.image();
        let step = {
            let mut deferred = self.deferred_creations();
            deferred.retain(|topic, _| image.topic_by_id(*topic).is_some());
            next_step(&deferred)
        };
        if step.is_empty() {
            return false;
        }
        let absent: Vec<_> = step.iter().copied().filter(|key| self.replicas.replica(*key).is_none()).collect();
        let delta = MetadataDelta::repeat(self.replicas.id, &image, &absent, &self.settings);
        delta.apply(&mut Applier::new(self, &image, true, || {}));
        self.replication.leadership_changed();
        let mut deferred = self.deferred_creations();
        for key in step {
            deferred.entry(key.topic).or_default().remove(&key.partition);
        }
        deferred.retain(|_, partitions| !partitions.is_empty());
        true
    }
}

/// The sorted partitions of the next step, from the topics that are closest to completion.
fn next_step(deferred: &DeferredCreations) -> Vec<TopicIdPartition> {
    let mut topics: Vec<_> = deferred.iter().collect();
    topics.sort_by_key(|(_, partitions)| partitions.len());
    let all: usize = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    let keys = topics.into_iter().flat_map(|(&topic, partitions)| {
        partitions.iter().map(move |&partition| TopicIdPartition { topic, partition })
    });
    let mut step: Vec<_> = keys.take(if all > MAX_UNDIVIDED_LOGS { LOGS_PER_CREATION_STEP } else { all }).collect();
    step.sort_unstable();
    step
}
