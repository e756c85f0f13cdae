// SPDX-License-Identifier: Apache-2.0
//! Translates the partition's result for an append into the outcome that is reported to the coordinator.

use odradek_partition::ProduceOutcome;
use thiserror::Error;

/// Why the journal refused an append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum AppendError {
    /// The partition does not exist here.
    #[error("the journal partition does not exist here")]
    UnknownPartition,
    /// The ISR is smaller than `min.insync.replicas`.
    #[error("too few replicas of the journal are in sync")]
    NotEnoughReplicas,
    /// The append was not committed in time. It may still be committed later.
    #[error("the journal was not replicated in time")]
    TimedOut,
    /// This broker does not lead the partition.
    #[error("this broker does not lead the journal partition")]
    NotLeader,
    /// A disk error, or the disk is full.
    #[error("the journal cannot be stored")]
    Storage,
    /// A marker or a new leader epoch came after the confirmation that the transaction includes the journal.
    #[error("the transaction of the records is not confirmed")]
    TransactionUnconfirmed,
    /// The marker is late: the producer has a newer epoch.
    #[error("the producer has a newer epoch")]
    ProducerFenced,
    /// A later transaction coordinator has already written to the journal.
    #[error("the transaction coordinator has a newer epoch")]
    CoordinatorFenced,
    /// The batch is larger than the topic allows.
    #[error("the change is too large for the journal")]
    TooLarge,
    /// Anything else.
    #[error("the journal refused the change")]
    Other,
}

impl From<&odradek_partition::AppendError> for AppendError {
    fn from(error: &odradek_partition::AppendError) -> Self {
        match error {
            odradek_partition::AppendError::Leadership(_) => Self::NotLeader,
            odradek_partition::AppendError::NotEnoughReplicas { .. } => Self::NotEnoughReplicas,
            // Coordinators write no sequence numbers.
            odradek_partition::AppendError::FirstSequenceUnconfirmed { .. }
            | odradek_partition::AppendError::Mirrored => Self::Other,
            odradek_partition::AppendError::Wait(_) => Self::TimedOut,
            odradek_partition::AppendError::Transaction(_) => Self::TransactionUnconfirmed,
            odradek_partition::AppendError::Log(error) => match error {
                odradek_log::AppendError::InvalidProducerEpoch { .. } => Self::ProducerFenced,
                odradek_log::AppendError::CoordinatorFenced { .. } => Self::CoordinatorFenced,
                odradek_log::AppendError::OutOfOrderSequence { .. }
                | odradek_log::AppendError::SequenceReused { .. }
                | odradek_log::AppendError::TransactionOpen { .. } => Self::Other,
                odradek_log::AppendError::UnexpectedAppendOffset { .. }
                | odradek_log::AppendError::Batch(_)
                | odradek_log::AppendError::Disk(_)
                | odradek_log::AppendError::Failed { .. } => Self::Storage,
            },
        }
    }
}

/// The outcome of an append that was written to the journal.
///
/// # Errors
/// Returns [`AppendError::NotLeader`] if the leadership was lost before the commit, and [`AppendError::Storage`] if the
/// log failed.
pub fn append_outcome(outcome: ProduceOutcome) -> Result<(), AppendError> {
    match outcome {
        // The append is committed in both cases. If the ISR is too small, the next append fails.
        ProduceOutcome::Committed | ProduceOutcome::NotEnoughReplicasAfterAppend => Ok(()),
        ProduceOutcome::NotLeader => Err(AppendError::NotLeader),
        ProduceOutcome::StorageFailed => Err(AppendError::Storage),
    }
}
