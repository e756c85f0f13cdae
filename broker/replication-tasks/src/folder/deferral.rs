// SPDX-License-Identifier: Apache-2.0
//! Decides which logs a start may leave unread until the broker serves clients
//! (docs/decisions/0038-only-sole-replicas-are-opened-late.md), and reads and writes the file `closed-logs` for that.
use std::collections::HashSet;

use odradek_disk::{DiskError, DiskErrorKind, read_small_file, write_file_durably};
use odradek_log::{CLOSED_LOGS, ClosedLog, decode_closed_logs, encode_closed_logs};
use odradek_metadata::Image;
use odradek_model::{BrokerEpoch, BrokerId, TopicIdPartition, TopicPartition};
use odradek_replication::PlantedBug;

use super::ReplicaFolder;
use super::partition_dirs::KnownDir;
use crate::deferred_logs::DeferredLogs;

/// A broker has at most 200,000 replicas, and an entry takes at most 75 bytes.
const MAX_FILE_BYTES: usize = 16 << 20;

impl ReplicaFolder {
    /// Remembers the broker epochs in the local metadata, which show whether `closed-logs` was written by the last run.
    /// Without this call, no log is deferred.
    pub fn set_epochs_of_last_run(&mut self, image: &Image) {
        self.epochs_of_last_run = image.brokers().map(|broker| (broker.id, broker.epoch)).collect();
    }

    /// The logs that the start has not opened yet.
    #[inline]
    pub fn deferred(&self) -> &DeferredLogs {
        &self.deferred
    }

    /// Whether a log may be unread while this image applies. No decision of the controller may depend on its content.
    pub(crate) fn may_defer(&self, (image, broker): (&Image, BrokerId), key: TopicIdPartition) -> bool {
        let Some((topic, partition)) = image.topic_by_id(key.topic).zip(image.partition(key)) else { return false };
        let is_sole = partition.replicas == [broker] || self.planted.has(PlantedBug::ReplicatedLogDeferred);
        let is_eligible = partition.isr.contains(&broker) || partition.elr.contains(&broker);
        let is_in_doubt = partition.recovering || !partition.doubted.is_empty() || !partition.lost_logs.is_empty();
        // The broker itself reads the logs of the coordinators and `_schemas`, and the logs that it uploads.
        let is_read_by_broker = topic.name.as_str().starts_with('_') || topic.tiered(key.partition).is_some();
        is_sole && is_eligible && !is_in_doubt && !is_read_by_broker
    }

    /// Lists the logs that the next start may defer. The file is optional, so it takes no space from the reserve.
    pub(crate) fn store_closed_logs(&self, epoch: BrokerEpoch, logs: &[ClosedLog]) -> Result<(), DiskError> {
        if logs.is_empty() {
            return Ok(());
        }
        let (disk, path, text) = (self.disk.as_ref(), self.path.join(CLOSED_LOGS), encode_closed_logs(epoch, logs));
        let has_space = self.reserve.check(disk, &path, text.len() as u64);
        match has_space.and_then(|()| write_file_durably(disk, &path, text.as_bytes())) {
            Err(error) if error.is_lack_of_resources() => {
                tracing::info!(%error, "cannot list the closed logs; the next start opens all logs before it serves");
                Ok(())
            }
            written => written,
        }
    }

    /// Reads and removes `closed-logs`. The removal need not be durable, since the file is valid for only one stop.
    fn take_closed_logs(&self, broker: BrokerId) -> Result<Vec<ClosedLog>, DiskError> {
        let path = self.path.join(CLOSED_LOGS);
        let bytes = match read_small_file(self.disk.as_ref(), &path, MAX_FILE_BYTES) {
            Err(error) if error.kind == DiskErrorKind::TooLarge => Vec::new(),
            read => read?.unwrap_or_default(),
        };
        self.disk.remove_file(&path)?;
        let Some(epoch) = self.clean_shutdown_of.filter(|_| self.had_clean_shutdown) else { return Ok(Vec::new()) };
        // Older copies of this file, the marker and the checkpoints agree with each other, but not with the metadata.
        let is_from_last_run = self.epochs_of_last_run.get(&broker) == Some(&epoch);
        Ok(decode_closed_logs(epoch, &bytes).filter(|_| is_from_last_run).unwrap_or_else(|| {
            tracing::warn!(file = %path.display(), "ignoring a corrupt or outdated file; the start takes longer");
            Vec::new()
        }))
    }

    /// Defers the logs in `closed-logs` that agree with the first image and the checkpoints. `found` lists the directories
    /// of partitions, and afterwards only those that the start has to read.
    pub(super) fn defer_logs(
        &self,
        (image, broker): (&Image, BrokerId),
        found: &mut Vec<TopicPartition>,
    ) -> Result<(), DiskError> {
        let mut remaining: HashSet<TopicPartition> = found.iter().cloned().collect();
        let mut deferred = Vec::new();
        for log in self.take_closed_logs(broker)? {
            let Some(topic) = image.topic_by_id(log.key.topic) else { continue };
            let at = TopicPartition { topic: topic.name.clone(), partition: log.key.partition };
            // With this recovery point, a log that turns out to be shorter counts as damaged.
            let is_checkpointed = self.previous.lock().recovery_points.get(&at) == Some(&log.end_offset);
            if is_checkpointed && self.may_defer((image, broker), log.key) && remaining.remove(&at) {
                // The topic id in the directory is checked when the log is opened.
                self.known_dirs().insert(at, KnownDir::Present);
                deferred.push((topic.name.clone(), log));
            }
        }
        found.retain(|at| remaining.contains(at));
        if !deferred.is_empty() {
            tracing::info!(logs = deferred.len(), "deferring logs; they are opened while the broker serves clients");
        }
        self.deferred.fill(deferred);
        Ok(())
    }

    /// Removes logs from the queue, after their replicas were added as open or as offline. The `opened` ones no longer
    /// need the offsets of the last run.
    pub(crate) fn end_deferral(&self, keys: &[TopicIdPartition], opened: &[TopicPartition]) {
        // A checkpoint that has listed the open replicas without these must still find them in the queue.
        let _written = self.written.lock();
        self.deferred.remove(keys);
        let mut previous = self.previous.lock();
        for at in opened {
            previous.remove(at);
        }
    }
}
