// SPDX-License-Identifier: Apache-2.0
//! Closes all logs at a clean stop, so that the next start needs no recovery.

use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_log::{CompletedFlush, FlushHandle, LogError};
use odradek_model::BrokerEpoch;
use odradek_partition::Partition;

use super::checkpoints::write_checkpoints;
use super::port::{LocalReplicas, ReplicaHandle};

/// The operations that only a stop needs. Most of them block.
pub trait ClosingReplicas: LocalReplicas {
    /// Removes the replica from the lists of all periodic jobs, permanently.
    fn stop_visits(&mut self, _replica: &Arc<Self::Replica>) {}

    /// Waits for the running append and fsync of a closed replica, and calls [`Partition::closing_flush`].
    fn closing_flush(&mut self, replica: &Arc<Self::Replica>) -> Option<FlushHandle>;

    /// Calls [`odradek_log::LogVolume::flush_logs`].
    fn flush_volume(&mut self, flushes: &[FlushHandle]) -> Vec<Option<CompletedFlush>>;

    /// Calls [`Partition::close_log`] for each replica, concurrently if wanted. The results are in the same order.
    ///
    /// # Errors
    /// A replica's result is an error if it is offline, or if an I/O error prevents closing its log.
    fn close_each_log(&mut self, replicas: &[Arc<Self::Replica>]) -> Vec<Result<(), LogError>>;

    /// Whether a replica of this broker could not be opened.
    fn has_offline_replicas(&self) -> bool;

    /// Writes the clean-shutdown marker.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    fn mark_clean_shutdown(&mut self, epoch: Option<BrokerEpoch>) -> Result<(), DiskError>;
}

/// Fsyncs and closes all logs, and writes the checkpoints and the clean-shutdown marker. Returns false, and writes no
/// marker, if the next start has to recover a log. Blocks.
///
/// # Errors
/// Fails if the checkpoints or the marker cannot be written. The next start recovers all logs.
pub fn close_logs(broker: &mut impl ClosingReplicas) -> Result<bool, DiskError> {
    let replicas = broker.all_replicas();
    for replica in &replicas {
        broker.stop_visits(replica);
        let effects = broker.update(replica, Partition::close);
        broker.execute(replica, effects);
    }
    // One sync of the volume saves an fsync for each log.
    let (unflushed, flushes): (Vec<_>, Vec<_>) =
        replicas.iter().filter_map(|replica| Some((replica, broker.closing_flush(replica)?))).unzip();
    for (replica, flushed) in unflushed.into_iter().zip(broker.flush_volume(&flushes)) {
        if let Some(flushed) = flushed {
            // A closed replica has no waiting requests.
            drop(broker.update(replica, |partition| partition.complete_flush(Ok(flushed))));
        }
    }
    drop(flushes);
    let mut are_closed = true;
    for (replica, closed) in replicas.iter().zip(broker.close_each_log(&replicas)) {
        if let Err(error) = closed {
            tracing::error!(
                topic = %replica.topic(), partition = replica.key().partition, %error,
                "cannot close the log; the next start recovers it"
            );
            are_closed = false;
        }
    }
    write_checkpoints(broker)?;
    // An offline replica was not closed cleanly either, so the next start has to recover it.
    let is_clean = are_closed && !broker.has_offline_replicas();
    if is_clean {
        let epoch = broker.applied_image().broker(broker.broker_id()).map(|own| own.epoch);
        broker.mark_clean_shutdown(epoch)?;
    }
    Ok(is_clean)
}
