// SPDX-License-Identifier: Apache-2.0
//! AddPartitionsToTxn (key 24): adds partitions to a transaction (KIP-98).
//!
//! Producers use versions 0 to 3. Brokers use the later versions, which can carry several transactions, to add or
//! verify partitions (KIP-890).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Partitions to add: of one transaction up to v3, of several since v4.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct AddPartitionsToTxnRequest {
    /// Transactions, since v4.
    #[wire(versions = "4+")]
    pub transactions: Vec<AddPartitionsToTxnTransaction>,
    /// Transactional id, up to v3.
    #[wire(versions = "0-3")]
    pub v3_and_below_transactional_id: Text,
    /// Producer id, up to v3.
    #[wire(versions = "0-3")]
    pub v3_and_below_producer_id: i64,
    /// Producer epoch, up to v3.
    #[wire(versions = "0-3")]
    pub v3_and_below_producer_epoch: i16,
    /// Partitions to add, up to v3.
    #[wire(versions = "0-3")]
    pub v3_and_below_topics: Vec<AddPartitionsToTxnTopic>,
}

/// One transaction, since v4.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AddPartitionsToTxnTransaction {
    #[wire(versions = "4+")]
    pub transactional_id: Text,
    #[wire(versions = "4+")]
    pub producer_id: i64,
    #[wire(versions = "4+")]
    pub producer_epoch: i16,
    /// Whether to check that the transaction has the partitions, instead of adding them.
    #[wire(versions = "4+")]
    pub verify_only: bool,
    /// Partitions to add or verify.
    #[wire(versions = "4+")]
    pub topics: Vec<AddPartitionsToTxnTopic>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AddPartitionsToTxnTopic {
    /// Name of the topic.
    pub name: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Results by partition: of one transaction up to v3, of several since v4.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct AddPartitionsToTxnResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code of the whole request, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "4+", ignorable)]
    pub error_code: i16,
    /// Results by transaction, since v4.
    #[wire(versions = "4+")]
    pub results_by_transaction: Vec<AddPartitionsToTxnResult>,
    /// Results by topic, up to v3.
    #[wire(versions = "0-3")]
    pub results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult>,
}

/// Results for one transaction, since v4.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AddPartitionsToTxnResult {
    #[wire(versions = "4+")]
    pub transactional_id: Text,
    /// Results by topic.
    #[wire(versions = "4+")]
    pub topic_results: Vec<AddPartitionsToTxnTopicResult>,
}

/// Results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AddPartitionsToTxnTopicResult {
    /// Name of the topic.
    pub name: Text,
    pub results_by_partition: Vec<AddPartitionsToTxnPartitionResult>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AddPartitionsToTxnPartitionResult {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub partition_error_code: i16,
}
