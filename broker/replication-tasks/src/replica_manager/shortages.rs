// SPDX-License-Identifier: Apache-2.0
//! Handles replicas that cannot be opened for lack of disk space, file descriptors or memory
//! (docs/protocol/replication.md, "Lack of resources").
//!
//! Such a failure says nothing about the state of the log, so the replica is not reported as damaged. It stays offline,
//! and the broker retries opening it.
//!
//! The exception is a lack of file descriptors or memory while the broker is starting. This makes the start fail, since
//! the process could not accept a connection either. If only disk space is lacking, the start continues, so that topics
//! can be deleted.
use std::collections::BTreeMap;

use odradek_disk::DiskError;
use odradek_log::{LogError, ReadError};
use odradek_model::TopicIdPartition;
use odradek_replication::MetadataDelta;
use parking_lot::MutexGuard;

use super::ReplicaManager;
use super::metadata_applier::Applier;

#[derive(Debug, Default)]
pub(super) struct Shortages {
    /// The replicas to open later, and whether each is new on this broker. Entries of deleted ones stay until the next retry.
    postponed: BTreeMap<TopicIdPartition, bool>,
    /// An error for lack of open files or memory.
    exhausted: Option<DiskError>,
}

/// Whether the error is a lack of resources.
pub(super) fn is_shortage(error: &LogError) -> bool {
    matches!(error, LogError::Disk(error) | LogError::Read(ReadError::Disk(error)) if error.is_lack_of_resources())
}

impl ReplicaManager {
    fn shortages(&self) -> MutexGuard<'_, Shortages> {
        self.shortages.lock()
    }

    /// Notes the result of an attempt to open a replica: `shortage` is its error, if that is a lack of resources.
    pub(super) fn note_attempt(&self, key: TopicIdPartition, is_new: bool, shortage: Option<LogError>) {
        let mut shortages = self.shortages();
        let Some(LogError::Disk(error) | LogError::Read(ReadError::Disk(error))) = shortage else {
            shortages.postponed.remove(&key);
            return;
        };
        shortages.postponed.insert(key, is_new);
        if !error.is_no_space() {
            shortages.exhausted.get_or_insert(error);
        }
    }

    /// Whether the replica is from before the start, and waits for resources.
    pub(super) fn awaits_recovery(&self, key: TopicIdPartition) -> bool {
        self.shortages().postponed.get(&key) == Some(&false)
    }

    /// Whether the replica waits for resources.
    pub(super) fn is_postponed(&self, key: TopicIdPartition) -> bool {
        self.shortages().postponed.contains_key(&key)
    }

    /// Fails if the recovery has lacked open files or memory.
    pub(super) fn check_start(&self) -> Result<(), DiskError> {
        let Some(error) = self.shortages().exhausted.take() else { return Ok(()) };
        tracing::error!(
            replicas = self.replicas.image().replica_count(self.replicas.id), not_opened = self.replicas.offline(), %error,
            "the process lacks open files or memory for its replicas, so the start fails; no record is lost: raise the \
             limit (ulimit -n, or the memory) and start the broker again"
        );
        Err(error)
    }

    /// Stores the boot id unless a log is still to be recovered, which may be incomplete after a loss of power.
    pub(super) fn store_boot_id_if_recovered(&self) -> Result<(), DiskError> {
        let is_recovered = self.shortages().postponed.values().all(|is_new| *is_new);
        if is_recovered { self.replicas.folder.store_boot_id() } else { Ok(()) }
    }

    /// Retries to open the replicas that have lacked resources, and returns their partitions. No image may be applied
    /// meanwhile. Blocks on the disk.
    pub fn retry_postponed_replicas(&self) -> Vec<TopicIdPartition> {
        let is_offline = |key: &TopicIdPartition| {
            self.replicas.topic_by_id(key.topic).is_some_and(|topic| topic.offline.contains(&key.partition))
        };
        let postponed = {
            let mut shortages = self.shortages();
            if shortages.postponed.is_empty() {
                return Vec::new();
            }
            shortages.postponed.retain(|key, _| is_offline(key));
            shortages.postponed.clone()
        };
        let image = self.replicas.image();
        for is_new in [false, true] {
            let keys: Vec<_> = postponed.iter().filter(|(_, new)| **new == is_new).map(|(key, _)| *key).collect();
            let delta = MetadataDelta::repeat(self.replicas.id, &image, &keys, &self.settings);
            delta.apply(&mut Applier::new(self, &image, is_new, || {}).for_retry());
        }
        self.replication.leadership_changed();
        if let Err(error) = self.store_boot_id_if_recovered() {
            tracing::warn!(%error, "cannot store the boot id; the next start assumes a loss of power");
        }
        match self.shortages().postponed.len() {
            0 => tracing::info!(replicas = postponed.len(), "no replica waits for resources any more"),
            replicas => {
                tracing::warn!(
                    replicas,
                    "replicas are offline for lack of space, open files or memory; retrying later"
                );
            }
        }
        postponed.into_keys().collect()
    }
}
