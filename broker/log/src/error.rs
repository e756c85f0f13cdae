// SPDX-License-Identifier: Apache-2.0
//! One error enum per operation. Must not depend on Kafka's error codes: the server maps them.

use crate::damage::LogDamage;
use odradek_disk::{DiskError, DiskErrorKind, DiskOperation};
use odradek_model::{Offset, ProducerEpoch, ProducerId};
use odradek_records::BatchError;
use std::path::PathBuf;
use thiserror::Error;

/// An error of opening, maintaining or closing a log.
#[derive(Debug, Error)]
pub enum LogError {
    /// An I/O error. A torn or damaged tail is not an error: recovery truncates and reports it.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory belongs to another topic id, usually that of a deleted topic with the same name.
    #[error("{} has topic id {found}, expected {expected}; check its partition.metadata", dir.display())]
    TopicIdMismatch {
        /// Directory of the partition.
        dir: PathBuf,
        /// Topic id in `partition.metadata`.
        found: String,
        /// Topic id of the caller.
        expected: String,
    },
    /// An earlier fsync failed, or a failed append or truncation could not be undone, so disk and memory may
    /// differ. The log is read-only until it is opened again, which recovers it.
    #[error("log in {} is read-only after a storage failure; restart the broker to recover it", dir.display())]
    Failed {
        /// Directory of the partition.
        dir: PathBuf,
    },
    /// The requested log start offset is above the log end offset.
    #[error("offset {offset} is out of range: the log has offsets {start} to {end}")]
    OffsetOutOfRange {
        /// Requested offset.
        offset: Offset,
        /// Log start offset.
        start: Offset,
        /// Log end offset.
        end: Offset,
    },
    /// Producer snapshots are lost, and the start or end of a transaction may be in the corrupt part of a segment. A state
    /// without it would hide committed records, show aborted ones, or accept duplicates, also after the segment is repaired.
    #[error(
        "{} is corrupt and no producer snapshot covers it, so the state of producers and transactions is unknown; \
         if another replica leads, this one copies its log again by itself; \
         otherwise restore the directory from a backup, restart the broker, and request an unclean election",
        segment.display()
    )]
    UnknownProducerState {
        /// The corrupt file.
        segment: PathBuf,
    },
    /// A segment below the recovery point cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl LogError {
    /// Whether the disk is full. The same call may then succeed later.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::Disk(error) if error.is_no_space())
    }

    /// Whether space or open files were lacking. The same call may then succeed later, unless the log
    /// [has failed](crate::Log::has_failed).
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Disk(error) if matches!(error.kind, DiskErrorKind::NoSpace | DiskErrorKind::TooManyOpenFiles))
    }

    /// Whether a file of the log is missing or has lost its content. The same call may succeed after a repair, unless the log
    /// [has failed](crate::Log::has_failed).
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Disk(error) if is_unreadable(error)) || matches!(self, Self::Read(ReadError::Damaged(_)))
    }

    /// Whether a file could not be opened. That leaves the log as it was, unless the log
    /// [has failed](crate::Log::has_failed).
    pub fn is_failed_open(&self) -> bool {
        matches!(self, Self::Disk(error) if error.operation == DiskOperation::Open)
    }
}

/// An error of an append. The failed batch is not in the log.
#[derive(Debug, Error)]
pub enum AppendError {
    /// The sequence number is not the expected one (OUT_OF_ORDER_SEQUENCE_NUMBER, 45).
    #[error("producer {producer_id} sent sequence number {found}, expected {expected}")]
    OutOfOrderSequence {
        /// Producer id.
        producer_id: ProducerId,
        /// First sequence number of the batch.
        found: i32,
        /// Next sequence number of this producer.
        expected: i32,
    },
    /// A transactional batch has a sequence number that the producer has used, or may have used, in an earlier transaction with
    /// the same epoch (UNKNOWN_PRODUCER_ID, 59).
    #[error(
        "producer {producer_id} may have used sequence number {sequence} in an earlier transaction; abort this transaction \
         and repeat it, with a new producer if this error returns"
    )]
    SequenceReused {
        /// Producer id.
        producer_id: ProducerId,
        /// First sequence number of the batch.
        sequence: i32,
    },
    /// The producer id has a newer epoch (INVALID_PRODUCER_EPOCH, 47).
    #[error("producer {producer_id} is fenced: it has epoch {found}, the current epoch is {current}")]
    InvalidProducerEpoch {
        /// Producer id.
        producer_id: ProducerId,
        /// Producer epoch of the batch.
        found: ProducerEpoch,
        /// Newest epoch of this producer id.
        current: ProducerEpoch,
    },
    /// The producer has an open transaction, and the batch is not part of one (INVALID_TXN_STATE, 48).
    #[error("producer {producer_id} sent records outside of its open transaction")]
    TransactionOpen {
        /// Producer id.
        producer_id: ProducerId,
    },
    /// Another coordinator has ended a later transaction of the producer (TRANSACTION_COORDINATOR_FENCED, 52).
    #[error(
        "the coordinator of producer {producer_id} is fenced: it has epoch {found}, the current epoch is {current}"
    )]
    CoordinatorFenced {
        /// Producer id.
        producer_id: ProducerId,
        /// Coordinator epoch of the marker.
        found: i32,
        /// Newest coordinator epoch of this producer id.
        current: i32,
    },
    /// A replicated batch has an offset below the log end offset (Kafka's `UnexpectedAppendOffsetException`).
    #[error("replicated batch starts at offset {found}, below the log end offset {end}")]
    UnexpectedAppendOffset {
        /// Base offset of the batch.
        found: Offset,
        /// Log end offset.
        end: Offset,
    },
    /// A replicated batch is corrupt.
    #[error("replicated batch is corrupt: {0}")]
    Batch(#[from] BatchError),
    /// An I/O error, for example a full disk ([`DiskError::is_no_space`]). The partly written batch has been
    /// truncated, so later appends may succeed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// See [`LogError::Failed`].
    #[error("log in {} is read-only after a storage failure; restart the broker to recover it", dir.display())]
    Failed {
        /// Directory of the partition.
        dir: PathBuf,
    },
}

/// An error of a read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The offset is below the log start or above the log end (OFFSET_OUT_OF_RANGE, 1).
    #[error("offset {offset} is out of range: the log has offsets {start} to {end}")]
    OffsetOutOfRange {
        /// Requested offset.
        offset: Offset,
        /// Log start offset.
        start: Offset,
        /// Log end offset.
        end: Offset,
    },
    /// The log was truncated, repaired or closed during the read, or since the snapshot was taken (NOT_LEADER_OR_FOLLOWER, 6).
    #[error("the log was truncated, repaired or closed during the read")]
    Outdated,
    /// The read needs the disk but was not allowed to wait for it. The caller repeats it on a blocking thread.
    #[error("the records are not in the page cache")]
    NotCached,
    /// The index of aborted transactions is not valid. Without it aborted records would look committed.
    #[error("corrupt index of aborted transactions: {}", path.display())]
    CorruptAbortedIndex {
        /// The file.
        path: PathBuf,
    },
    /// The read starts in a damaged range, or its result depends on one.
    #[error("{0}")]
    Damaged(Box<LogDamage>),
    /// The stored bytes are not a valid batch.
    #[error("corrupt batch in {} at byte {position}: {error}", path.display())]
    CorruptBatch {
        /// File of the segment.
        path: PathBuf,
        /// Start of the batch.
        position: u64,
        /// Why the batch is invalid.
        error: BatchError,
    },
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// An fsync failed. The kernel may have dropped the dirty pages and report success on the next fsync, so it is
/// never retried: the log becomes read-only, and the process should exit and recover.
#[derive(Debug, Error)]
#[error("fsync failed, unsynced records may be lost: {0}")]
pub struct FlushError(#[from] pub DiskError);

impl FlushError {
    /// Whether no fsync has failed: the process could not open another file, the flush has [found damage](Self::is_damage), or
    /// `odradek dev` has killed the broker. The log stays writable, and a later flush may succeed.
    pub fn is_retriable(&self) -> bool {
        self.0.kind == DiskErrorKind::TooManyOpenFiles || self.is_damage() || self.0.is_gate_closed()
    }

    /// Whether a file is missing, or lacks batches that were written to it. Flushes fail until the log has recorded the damage,
    /// so the caller passes the error to [`LogReader::suspect_file`](crate::LogReader::suspect_file).
    pub fn is_damage(&self) -> bool {
        is_unreadable(&self.0)
    }
}

/// Whether a file is missing, or the device cannot read it. A lack of resources is never damage.
pub(crate) fn is_unreadable(error: &DiskError) -> bool {
    error.is_not_found()
        || (error.operation == DiskOperation::Read && !error.is_lack_of_resources() && !error.is_gate_closed())
}
