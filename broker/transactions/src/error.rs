// SPDX-License-Identifier: Apache-2.0
//! The errors of transaction requests, and how a failed append to the coordinator's log maps to them. The server's
//! `error_table` translates them to Kafka's error codes.

use odradek_coordinator::AppendError;
use thiserror::Error;

/// Why a request was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum TransactionError {
    /// The transactional id is empty or longer than 32,767 bytes (`INVALID_REQUEST`).
    #[error("the transactional id is invalid")]
    InvalidTransactionalId,
    /// The timeout is not positive, or above [`max_timeout_ms`](crate::TransactionSettings::max_timeout_ms)
    /// (`INVALID_TRANSACTION_TIMEOUT`).
    #[error("the transaction timeout is outside the allowed range")]
    InvalidTransactionTimeout,
    /// The transactional id is unknown, or has another producer id (`INVALID_PRODUCER_ID_MAPPING`).
    #[error("the transactional id does not have this producer id")]
    InvalidProducerIdMapping,
    /// The producer has another epoch, since another instance or the coordinator has fenced it (`PRODUCER_FENCED`).
    /// Clients with old versions of a request get `INVALID_PRODUCER_EPOCH`: InitProducerId below 4, all others below 2.
    #[error("the producer has been fenced")]
    ProducerFenced,
    /// The transaction is not in a state that allows the request (`INVALID_TXN_STATE`).
    #[error("the transaction cannot end in this way")]
    InvalidTransactionState,
    /// Another change of the transactional id has not been completed in time; the client repeats the request
    /// (`CONCURRENT_TRANSACTIONS`).
    #[error("another change of the transactional id is in progress")]
    ConcurrentTransactions,
    /// The transaction has more partitions than one record of the journal can name (`UNKNOWN_SERVER_ERROR`, as Kafka
    /// answers if a record exceeds `max.message.bytes`).
    #[error("the transaction has too many partitions")]
    TooManyPartitions,
    /// The broker's coordinators have no memory for another transactional id (`POLICY_VIOLATION`).
    #[error("the coordinators have reached their memory limit")]
    MemoryLimitReached,
    /// No such transactional id (`TRANSACTIONAL_ID_NOT_FOUND`).
    #[error("the transactional id does not exist")]
    TransactionalIdNotFound,
    /// The coordinator is still reading its journal, or the journal has reached a limit (`COORDINATOR_LOAD_IN_PROGRESS`).
    #[error("the coordinator is loading the transaction")]
    CoordinatorLoadInProgress,
    /// The journal cannot be written now (`COORDINATOR_NOT_AVAILABLE`).
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
    /// This broker does not lead the journal's partition (`NOT_COORDINATOR`).
    #[error("this broker is not the coordinator of the transactional id")]
    NotCoordinator,
    /// An unexpected error (`UNKNOWN_SERVER_ERROR`).
    #[error("the coordinator could not store the change")]
    UnknownServerError,
}

impl From<AppendError> for TransactionError {
    /// Errors that make clients look for the coordinator again (`TransactionStateManager.appendTransactionToLog`).
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::UnknownPartition | AppendError::NotEnoughReplicas | AppendError::TimedOut => {
                Self::CoordinatorNotAvailable
            }
            AppendError::NotLeader | AppendError::Storage => Self::NotCoordinator,
            AppendError::TooLarge
            | AppendError::TransactionUnconfirmed
            | AppendError::ProducerFenced
            | AppendError::CoordinatorFenced
            | AppendError::Other => Self::UnknownServerError,
        }
    }
}
