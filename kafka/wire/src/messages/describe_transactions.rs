// SPDX-License-Identifier: Apache-2.0
//! DescribeTransactions (key 65): state and partitions of transactions (KIP-664).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests transactions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeTransactionsRequest {
    pub transactional_ids: Vec<Text>,
}

/// The transactions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeTransactionsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Transactions.
    pub transaction_states: Vec<DescribedTransaction>,
}

/// One transaction.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TransactionState")]
pub struct DescribedTransaction {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    pub transactional_id: Text,
    /// State, for example `Ongoing` (`TransactionState`).
    pub transaction_state: Text,
    /// Transaction timeout in milliseconds.
    pub transaction_timeout_ms: i32,
    /// Start of the transaction in milliseconds since 1970, or -1.
    pub transaction_start_time_ms: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Partitions of the transaction; while it ends, those without a marker.
    pub topics: Vec<TransactionTopic>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicData")]
pub struct TransactionTopic {
    /// Name of the topic.
    pub topic: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}
