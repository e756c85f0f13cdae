// SPDX-License-Identifier: Apache-2.0
//! Writes the checkpoints, and lets the followers that were waiting for them continue.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_model::TopicIdPartition;
use odradek_partition::Partition;

use super::port::{Checkpoint, LocalReplicas, ReplicaHandle};

/// Back-off after a failed write, for example on a full disk. The truncated replicas fetch nothing meanwhile.
pub const CHECKPOINT_BACKOFF_MS: u64 = 1_000;

/// Writes all checkpoints that have changed. Blocks.
///
/// # Errors
/// Fails if a checkpoint cannot be written. The later ones are not attempted.
pub fn write_checkpoints(broker: &mut impl LocalReplicas) -> Result<(), DiskError> {
    broker.write_checkpoint(Checkpoint::Logs)?;
    broker.write_checkpoint(Checkpoint::HighWatermarks)
}

/// The followers that have requested the checkpoints, because they truncate their logs or their log start offsets have
/// risen. Elections and retention change many logs at the same time, so one write covers all of them.
#[derive(Debug)]
pub struct RequestedCheckpoints<R> {
    /// The replicas of a write that has failed.
    waiting: BTreeMap<TopicIdPartition, Arc<R>>,
}

impl<R> Default for RequestedCheckpoints<R> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new() }
    }
}

impl<R: ReplicaHandle> RequestedCheckpoints<R> {
    /// The partitions that wait for the retry of a failed write.
    pub fn waiting(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.waiting.keys().copied()
    }

    /// Writes the checkpoints for `added`, the replicas that have requested them since the last call, and for the replicas
    /// of a failed call. Blocks.
    ///
    /// # Errors
    /// Fails if the checkpoints cannot be written. Call this again after [`CHECKPOINT_BACKOFF_MS`].
    pub fn write(&mut self, broker: &mut impl LocalReplicas<Replica = R>, added: Vec<Arc<R>>) -> Result<(), DiskError> {
        self.waiting.extend(added.into_iter().map(|replica| (replica.key(), replica)));
        // A deleted replica would keep the space of its files.
        self.waiting.retain(|_, replica| broker.is_current(replica));
        if self.waiting.is_empty() {
            return Ok(());
        }
        // The tickets are taken before the offsets are read, so that a truncation during the write requests another one.
        let tickets: Vec<_> =
            self.waiting.values().map(|replica| broker.inspect(replica, Partition::start_checkpoint)).collect();
        if let Err(error) = write_checkpoints(broker) {
            tracing::warn!(%error, "cannot write the checkpoints of followers; backing off");
            for replica in self.waiting.values() {
                broker.update(replica, Partition::postpone_checkpoint);
                broker.resume_fetch(replica);
            }
            return Err(error);
        }
        for (replica, ticket) in std::mem::take(&mut self.waiting).into_values().zip(tickets) {
            let effect = broker.update(&replica, |partition| partition.finish_checkpoint(ticket));
            broker.execute(&replica, effect.into_iter().collect());
            broker.resume_fetch(&replica);
        }
        Ok(())
    }
}
