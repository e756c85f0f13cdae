// SPDX-License-Identifier: Apache-2.0
//! Opens the logs that the start has deferred (docs/protocol/replication.md, "A start with many logs").
//!
//! Each log gets the same recovery as during a start. But the controller may have elected the replica by now, so a
//! damaged one stays offline, like a replica that is opened after a lack of resources.
use odradek_metadata::Image;
use odradek_model::{TopicIdPartition, TopicPartition};
use odradek_replication::MetadataDelta;

use super::ReplicaManager;
use super::metadata_applier::Applier;
use crate::events::{self, ReplicaEvent};

/// Requests and new images wait for the running step, which should take only some tens of milliseconds.
const LOGS_PER_STEP: usize = 256;

impl ReplicaManager {
    /// Opens the first logs of the queue. No image may be applied meanwhile. Blocks on the disk.
    pub fn open_next_deferred_logs(&self) {
        self.open_deferred_logs(self.replicas.folder.deferred().first(LOGS_PER_STEP));
    }

    /// Opens the logs that must not be deferred under the next image. Deletions, reassignments and uploads therefore
    /// never meet a deferred log.
    pub(super) fn open_logs_needed_by(&self, delta: &MetadataDelta<'_>, image: &Image) {
        let folder = &self.replicas.folder;
        if folder.deferred().is_empty() {
            return;
        }
        let mut keys: Vec<_> = delta.changes.iter().map(|change| change.key).collect();
        keys.extend(delta.tiered.iter().map(|change| change.key));
        for topic in &delta.deleted_topics {
            let indexes = 0..topic.partitions.len() as i32;
            keys.extend(indexes.map(|partition| TopicIdPartition { topic: topic.id, partition }));
        }
        keys.retain(|key| !folder.may_defer((image, self.replicas.id), *key) && folder.deferred().get(*key).is_some());
        self.open_deferred_logs(keys);
    }

    /// Opens deferred logs, and gives their replicas the roles of the published image.
    fn open_deferred_logs(&self, mut keys: Vec<TopicIdPartition>) {
        let is_closed = self.is_closed.lock();
        if *is_closed || keys.is_empty() {
            return;
        }
        keys.sort_unstable();
        keys.dedup();
        let image = self.replicas.image();
        let delta = MetadataDelta::repeat(self.replicas.id, &image, &keys, &self.settings.topic_defaults);
        delta.apply(&mut Applier::new(self, &image, false, || {}).for_retry());
        let mut opened = Vec::new();
        for change in &delta.changes {
            let (topic, partition) = (&change.topic.name, change.key.partition);
            if self.replicas.replica(change.key).is_some() {
                opened.push(TopicPartition { topic: topic.clone(), partition });
            } else if !self.is_postponed(change.key) {
                tracing::error!(
                    %topic, partition,
                    "the partition's only replica is offline; restore its directory, or restart the broker and then \
                     request an unclean election"
                );
            }
        }
        self.replicas.folder.end_deferral(&keys, &opened);
        events::report(|| [ReplicaEvent::DeferralEnded(keys)]);
        if self.replicas.folder.deferred().is_empty() {
            tracing::info!(offline_replicas = self.replicas.offline(), "finished opening the deferred logs");
        }
    }
}
