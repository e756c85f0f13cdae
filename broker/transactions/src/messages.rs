// SPDX-License-Identifier: Apache-2.0
//! Requests to the transaction coordinator, its responses, and what it asks its caller to do. The server translates
//! them from and to Kafka's messages.

use std::sync::Arc;

use odradek_coordinator::Effect;
use odradek_model::{ProducerId, ProducerIdAndEpoch, Timestamp, TransactionVersion};

use crate::TransactionError;
use crate::metadata::TopicPartitions;

/// What the transaction coordinator wants to be done.
pub type TransactionEffect = Effect<TransactionResponse, SendMarkers>;

/// A request about one transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionRequest {
    /// Answered by [`TransactionResponse::Producer`] or [`TransactionResponse::NeedsProducerId`].
    InitProducerId(InitProducerId),
    /// Answered by [`TransactionResponse::Added`].
    AddPartitions(AddPartitions),
    /// Answered by [`TransactionResponse::Verified`].
    VerifyPartitions(VerifyPartitions),
    /// Answered by [`TransactionResponse::Producer`] or [`TransactionResponse::NeedsProducerId`].
    EndTransaction(EndTransaction),
}

/// InitProducerId with a transactional id: fences earlier producers, and aborts their transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitProducerId {
    pub transactional_id: Arc<str>,
    /// Time after which the coordinator aborts an open transaction.
    pub timeout_ms: i32,
    /// The producer that continues after an error (KIP-360); `None` for a new one.
    pub current: Option<ProducerIdAndEpoch>,
    /// An unused producer id, if the caller has one. Lost if the request does not need it.
    pub spare_producer_id: Option<ProducerId>,
}

/// AddPartitionsToTxn for one transactional id, or AddOffsetsToTxn with the group's partition of `__consumer_offsets`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddPartitions {
    pub transactional_id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    /// The partitions, which must exist.
    pub partitions: TopicPartitions,
}

/// AddPartitionsToTxn with `VerifyOnly` for one transactional id (KIP-890).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifyPartitions {
    pub transactional_id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    /// The partitions to which the producer writes.
    pub partitions: TopicPartitions,
}

/// EndTxn.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndTransaction {
    pub transactional_id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    /// Whether the transaction is committed.
    pub is_commit: bool,
    /// V2 for version 5 of the request and later, V1 for older ones.
    pub version: TransactionVersion,
    /// Like [`InitProducerId::spare_producer_id`]. Only V2 needs it, once in 32,767 transactions.
    pub spare_producer_id: Option<ProducerId>,
}

/// A response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionResponse {
    /// The producer of the next transaction.
    Producer(Result<ProducerIdAndEpoch, TransactionError>),
    /// Nothing has changed: the caller repeats the request with a spare producer id.
    NeedsProducerId,
    /// Whether all partitions are part of the transaction now. After an error none was added.
    Added(Result<(), TransactionError>),
    /// The partitions of the request that are not part of the transaction (`TRANSACTION_ABORTABLE`).
    Verified(Result<TopicPartitions, TransactionError>),
    /// A response of any request that holds only if no other broker has replaced the coordinator. The caller runs the read
    /// barrier of the journal, and then calls [`Self::after_barrier`].
    Unconfirmed(Box<TransactionResponse>),
}

/// An ended transaction, with what distinguishes it from earlier and later ones of its transactional id. It is the same
/// for each coordinator that sends its markers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EndedTransaction {
    pub transactional_id: Arc<str>,
    /// The producer of the markers. With [`TransactionVersion::V2`] the epoch is that of its next transaction.
    pub producer: ProducerIdAndEpoch,
    /// When it ended. The producer alone is ambiguous: with [`TransactionVersion::V1`] it does not change.
    pub ended_ms: Timestamp,
}

/// Write a marker to each partition of an ended transaction, and report the partitions that have it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SendMarkers {
    pub transaction: EndedTransaction,
    /// Whether it is committed.
    pub is_commit: bool,
    /// The protocol by which it ended.
    pub version: TransactionVersion,
    /// At least one partition.
    pub partitions: TopicPartitions,
}

impl TransactionRequest {
    pub fn transactional_id(&self) -> &Arc<str> {
        match self {
            Self::InitProducerId(request) => &request.transactional_id,
            Self::AddPartitions(request) => &request.transactional_id,
            Self::VerifyPartitions(request) => &request.transactional_id,
            Self::EndTransaction(request) => &request.transactional_id,
        }
    }

    /// The response with this error.
    pub fn error_response(&self, error: TransactionError) -> TransactionResponse {
        match self {
            Self::InitProducerId(_) | Self::EndTransaction(_) => TransactionResponse::Producer(Err(error)),
            Self::AddPartitions(_) => TransactionResponse::Added(Err(error)),
            Self::VerifyPartitions(_) => TransactionResponse::Verified(Err(error)),
        }
    }
}

impl TransactionResponse {
    /// The response for the client, after the read barrier has confirmed the coordinator or has failed.
    #[must_use]
    pub fn after_barrier(self, is_confirmed: bool) -> Self {
        match self {
            Self::Unconfirmed(response) if is_confirmed => *response,
            Self::Unconfirmed(response) => response.with_error(TransactionError::NotCoordinator),
            response => response,
        }
    }

    /// Whether the coordinator has decided the request, in contrast to an error after which the client retries it.
    pub fn is_decided(&self) -> bool {
        use TransactionError::{
            ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator,
        };
        let (Self::Producer(Err(error)) | Self::Added(Err(error)) | Self::Verified(Err(error))) = self else {
            return true;
        };
        !matches!(error, ConcurrentTransactions | CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
    }

    /// The same kind of response with an error, since the append on which it depends has failed.
    pub(crate) fn with_error(&self, error: TransactionError) -> Self {
        match self {
            Self::Producer(_) | Self::NeedsProducerId => Self::Producer(Err(error)),
            Self::Added(_) => Self::Added(Err(error)),
            Self::Verified(_) => Self::Verified(Err(error)),
            Self::Unconfirmed(response) => response.with_error(error),
        }
    }
}
