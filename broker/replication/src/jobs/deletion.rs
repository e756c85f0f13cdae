// SPDX-License-Identifier: Apache-2.0
//! Deletes the beginning of a log, by retention or for a DeleteRecords request (docs/protocol/client-contract.md,
//! "Deleting records").

use std::sync::Arc;

use odradek_log::LogError;
use odradek_model::{Offset, Timestamp};
use odradek_partition::{DeleteRecordsError, PartitionEffect, WaitToken};

use super::port::{Checkpoint, LocalReplicas, ReplicaHandle as _};

/// Deletes the records and the producers of a replica that have expired. Returns when retention is due again even if the
/// replica does not change, if ever. Blocks.
///
/// # Errors
/// Fails if a segment cannot be rolled or deleted. The next run retries.
pub fn apply_retention<B: LocalReplicas>(
    broker: &mut B,
    replica: &Arc<B::Replica>,
    now_ms: Timestamp,
) -> Result<Option<Timestamp>, LogError> {
    // Each round returns the log, so that appends do not have to wait for a long deletion.
    loop {
        let applied = broker.borrow_log(replica, |job| (job.apply_retention(now_ms), job.retention_due_ms()));
        let Some((deleted, due_ms)) = applied else { return Ok(None) };
        if !deleted.as_ref().is_ok_and(|deleted| deleted.count == 0) {
            broker.mark_changed(replica);
            // A follower reports its log start only once that is stored, and an idle one gets no response that would request
            // this. Its leader would keep sending consumers to it for the deleted records.
            if broker.inspect(replica, |partition| partition.following().is_some()) {
                broker.execute(replica, vec![PartitionEffect::Checkpoint]);
            }
        }
        if let Err(LogError::Disk(error)) = &deleted {
            replica.reader().suspect_file(error);
        }
        if !deleted?.is_incomplete {
            return Ok(due_ms);
        }
    }
}

/// One partition of a DeleteRecords request.
#[derive(Debug)]
pub struct Deletion<R> {
    /// The replica, which has to be the leader.
    pub replica: Arc<R>,
    /// The records below this offset are deleted. `None` stands for the high watermark.
    pub offset: Option<Offset>,
    /// The partition wakes this token once the live followers have deleted the records too.
    pub token: WaitToken,
}

/// Why the records of a partition do not count as deleted.
#[derive(Debug)]
pub enum DeletionError {
    /// The partition has rejected the deletion, or its log has failed.
    Partition(DeleteRecordsError),
    /// The new log start offset could not be stored, so a restart may bring records back.
    NotStored,
}

/// Deletes the records on this broker, and stores the new log start offsets. Returns the current low watermark of each
/// partition, in the order of `deletions`. A token may be woken during this call, but its outcome counts only if the
/// partition's result is `Ok`. Blocks.
///
/// # Errors
/// A partition's result is an error if its replica does not lead, the offset is out of range, too many deletions are
/// waiting, its log fails, or the new log start offset cannot be stored.
pub fn delete_records<B: LocalReplicas>(
    broker: &mut B,
    deletions: &[Deletion<B::Replica>],
) -> Vec<Result<Offset, DeletionError>> {
    let mut results: Vec<_> =
        deletions.iter().map(|deletion| raise_log_start(broker, deletion).map_err(DeletionError::Partition)).collect();
    // Otherwise the last segments' records could return after the process was killed.
    if results.iter().any(Result::is_ok)
        && let Err(error) = broker.write_checkpoint(Checkpoint::Logs)
    {
        tracing::warn!(%error, "cannot write the log start checkpoint; failing the DeleteRecords request");
        for result in results.iter_mut().filter(|result| result.is_ok()) {
            *result = Err(DeletionError::NotStored);
        }
    }
    results
}

fn raise_log_start<B: LocalReplicas>(
    broker: &mut B,
    Deletion { replica, offset, token }: &Deletion<B::Replica>,
) -> Result<Offset, DeleteRecordsError> {
    let offset = broker.inspect(replica, |partition| partition.deletion_offset(*offset))?;
    broker.change_log(replica, |job| job.advance_log_start(offset)).unwrap_or(Ok(()))?;
    let (effects, low_watermark) =
        broker.update(replica, |partition| (partition.wait_deletion(*token, offset), partition.low_watermark()));
    broker.execute(replica, effects?);
    Ok(low_watermark)
}
