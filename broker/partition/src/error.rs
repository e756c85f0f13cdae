// SPDX-License-Identifier: Apache-2.0
//! One error enum per operation. The number in a comment is Kafka's error code for clients; the server maps them.

use std::sync::Arc;

use odradek_log::LogError;
use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use thiserror::Error;

use crate::follower::RefusedTruncation;

use crate::waits::WaitError;

/// The leader epoch of a request does not match (client-contract.md, "Leader epochs").
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum LeadershipError {
    /// NOT_LEADER_OR_FOLLOWER 6: this replica does not lead.
    #[error("this replica is not the leader")]
    NotLeader,
    /// FENCED_LEADER_EPOCH 74: the requester has older metadata.
    #[error("leader epoch {requested} is fenced; the current one is {current}")]
    Fenced {
        /// Epoch in the request.
        requested: LeaderEpoch,
        /// Epoch of this replica.
        current: LeaderEpoch,
    },
    /// UNKNOWN_LEADER_EPOCH 75: this replica has older metadata.
    #[error("leader epoch {requested} is not known yet; the current one is {current}")]
    Unknown {
        /// Epoch in the request.
        requested: LeaderEpoch,
        /// Epoch of this replica.
        current: LeaderEpoch,
    },
    /// NOT_LEADER_OR_FOLLOWER 6: the partition was deleted, its log failed, or the broker stops.
    #[error("the replica is closed")]
    Closed,
}

/// Why a batch was not appended.
#[derive(Debug, Error)]
pub enum AppendError {
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
    /// NOT_ENOUGH_REPLICAS 19: `acks=all` with an ISR below `min.insync.replicas`.
    #[error("{in_sync} in-sync replicas, {required} required")]
    NotEnoughReplicas {
        /// Size of the ISR.
        in_sync: usize,
        /// The effective minimum.
        required: usize,
    },
    /// NOT_ENOUGH_REPLICAS 19, which clients retry without new metadata: the producer has no state or is in a transaction,
    /// and an earlier batch of it may have been rejected. The retry succeeds.
    #[error(
        "producer {producer_id} begins with sequence number {sequence}, but may have an earlier batch; retry the oldest batch"
    )]
    FirstSequenceUnconfirmed {
        producer_id: odradek_model::ProducerId,
        /// First sequence number of the batch.
        sequence: i32,
    },
    /// NOT_ENOUGH_REPLICAS 19, which clients retry: the partition is a mirror. The server checks the topic's phase first, and
    /// reports POLICY_VIOLATION 44 unless that phase is about to end.
    #[error("the topic is a mirror of a topic in another cluster, and cannot be written")]
    Mirrored,
    /// REQUEST_TIMED_OUT 7: too many requests wait for the partition. The client may send the batch again.
    #[error(transparent)]
    Wait(#[from] WaitError),
    /// The transaction does not include the partition, or the coordinator does not respond.
    #[error(transparent)]
    Transaction(#[from] TransactionRefusal),
    /// OUT_OF_ORDER_SEQUENCE_NUMBER 45, INVALID_PRODUCER_EPOCH 47, INVALID_TXN_STATE 48, TRANSACTION_COORDINATOR_FENCED 52
    /// or KAFKA_STORAGE_ERROR 56.
    #[error(transparent)]
    Log(#[from] odradek_log::AppendError),
}

/// Why a batch in a transaction was refused (`AddPartitionsToTxnManager` in Kafka).
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionRefusal {
    /// INVALID_PRODUCER_EPOCH 47: the producer has a newer epoch.
    #[error("the producer has a newer epoch")]
    ProducerFenced,
    /// TRANSACTION_ABORTABLE 120, or INVALID_TXN_STATE 48 for older clients: the transaction does not include the
    /// partition. The client has to abort it.
    #[error("the transaction does not include the partition")]
    NotIncluded,
    /// INVALID_TXN_STATE 48: the coordinator reports that the transaction has ended.
    #[error("the transaction has ended")]
    Ended,
    /// INVALID_PRODUCER_ID_MAPPING 49: the transactional id has another producer id.
    #[error("the transactional id has another producer id")]
    OtherProducer,
    /// CONCURRENT_TRANSACTIONS 51, or NOT_ENOUGH_REPLICAS 19 for older clients: the previous transaction is being
    /// completed. The client sends the batch again.
    #[error("the previous transaction is being completed")]
    Concurrent,
    /// NOT_ENOUGH_REPLICAS 19, which clients retry without new metadata: the coordinator did not answer, or its answer is
    /// void.
    #[error("the transaction coordinator is not available")]
    CoordinatorUnavailable,
}

/// Why a read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
    /// OFFSET_OUT_OF_RANGE 1, NOT_LEADER_OR_FOLLOWER 6 or KAFKA_STORAGE_ERROR 56.
    #[error(transparent)]
    Log(#[from] odradek_log::ReadError),
    /// KAFKA_STORAGE_ERROR 56: the reader can use only local records, and these are not on the volume.
    #[error("the records are in tiered storage and not on this broker's volume")]
    NotLocal,
}

/// Why a lookup of an offset failed.
#[derive(Debug, Error)]
pub enum ListOffsetsError {
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
    /// OFFSET_NOT_AVAILABLE 78, or LEADER_NOT_AVAILABLE 5 below version 5: a new leader does not know yet which of
    /// its records are committed (KIP-207).
    #[error("the high watermark has not reached the start of the leader epoch yet")]
    NotAvailable,
    /// KAFKA_STORAGE_ERROR 56.
    #[error(transparent)]
    Storage(odradek_log::ReadError),
}

impl From<odradek_log::ReadError> for ListOffsetsError {
    fn from(error: odradek_log::ReadError) -> Self {
        match error {
            odradek_log::ReadError::Outdated => LeadershipError::NotLeader.into(),
            // Retention deleted a segment during the lookup. The client retries.
            odradek_log::ReadError::OffsetOutOfRange { .. } => Self::NotAvailable,
            error @ (odradek_log::ReadError::CorruptBatch { .. }
            | odradek_log::ReadError::CorruptAbortedIndex { .. }
            | odradek_log::ReadError::NotCached
            | odradek_log::ReadError::Damaged(_)
            | odradek_log::ReadError::Disk(_)) => Self::Storage(error),
        }
    }
}

/// Why a follower's fetch failed.
#[derive(Debug, Error)]
pub enum FollowerFetchError {
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
    /// UNKNOWN_LEADER_EPOCH 75: the follower is not a replica as far as this leader knows. Newer metadata may add
    /// it, so it retries.
    #[error("broker {replica} is not a replica of the partition")]
    NotAReplica {
        /// The follower.
        replica: BrokerId,
    },
    /// NOT_LEADER_OR_FOLLOWER 6: the request comes from an earlier registration of the broker (KIP-903).
    #[error("broker {replica} fetches with broker epoch {found}, but {current} is registered")]
    StaleBrokerEpoch {
        /// The follower.
        replica: BrokerId,
        /// Broker epoch in the request.
        found: BrokerEpoch,
        /// Registered broker epoch.
        current: BrokerEpoch,
    },
    /// OFFSET_MOVED_TO_TIERED_STORAGE 109: the follower has to restart its log after the records in the bucket.
    #[error("the requested records are in tiered storage; the follower has to restart its log after them")]
    MovedToTieredStorage,
    /// OFFSET_OUT_OF_RANGE 1: outside of the log, or in an unknown leader epoch.
    #[error("offset {offset} is out of range: the log has offsets {start} to {end}")]
    OffsetOutOfRange {
        /// Offset in the request.
        offset: Offset,
        /// Log start offset.
        start: Offset,
        /// Log end offset.
        end: Offset,
    },
}

/// Why a follower could not apply a response, or only a part of it. The caller waits `replica.fetch.backoff.ms`
/// before the next step.
#[derive(Debug, Error)]
pub enum FollowError {
    /// Records that do not continue the log, because they were damaged in transit or at the leader. Valid batches
    /// before them are appended.
    #[error("corrupt records from the leader: {message}")]
    Corrupt {
        /// What is wrong.
        message: Arc<str>,
    },
    /// The response contradicts the request, or would be repeated for ever.
    #[error("invalid response from the leader: {message}")]
    InvalidResponse {
        /// What is wrong.
        message: Arc<str>,
    },
    /// The leader lacks committed records that this replica has, and there was no unclean election. The log is unchanged.
    #[error(
        "the leader, broker {}, lacks the committed offsets {} to {} without an unclean election, so this replica keeps them \
         and stops following; see \"A follower refuses to truncate\" in the guide to recovery",
        .0.leader, .0.offsets.start, .0.offsets.end - 1
    )]
    CommittedRecords(RefusedTruncation),
    /// The follower's own log failed. Unless the disk is only full, the replica is closed now, and the effects are
    /// those of [`crate::Partition::close`].
    #[error(transparent)]
    Storage(#[from] LogError),
}

/// Why no records were deleted (client-contract.md, "Deleting records").
#[derive(Debug, Error)]
pub enum DeleteRecordsError {
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
    /// OFFSET_OUT_OF_RANGE 1.
    #[error("offset {offset} is negative or above the high watermark {high_watermark}")]
    OffsetOutOfRange {
        /// Offset in the request.
        offset: Offset,
        high_watermark: Offset,
    },
    /// REQUEST_TIMED_OUT 7: the records are deleted here, but too many requests wait already.
    #[error(transparent)]
    Wait(#[from] WaitError),
    /// KAFKA_STORAGE_ERROR 56.
    #[error(transparent)]
    Storage(#[from] LogError),
}
