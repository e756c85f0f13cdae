// SPDX-License-Identifier: Apache-2.0
//! DescribeProducers (key 61): the idempotent and transactional producers of partitions (KIP-664).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the producers of partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeProducersRequest {
    pub topics: Vec<DescribeProducersTopic>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicRequest")]
pub struct DescribeProducersTopic {
    /// Name of the topic.
    pub name: Text,
    pub partition_indexes: Vec<i32>,
}

/// Producers by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeProducersResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub topics: Vec<DescribeProducersTopicResponse>,
}

/// Producers of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicResponse")]
pub struct DescribeProducersTopicResponse {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<DescribeProducersPartitionResponse>,
}

/// Producers of one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "PartitionResponse")]
pub struct DescribeProducersPartitionResponse {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// Producers that have not expired.
    pub active_producers: Vec<ProducerState>,
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ProducerState {
    pub producer_id: i64,
    pub producer_epoch: i32,
    /// Sequence number of the producer's last record, or -1.
    #[wire(default = -1)]
    pub last_sequence: i32,
    /// Timestamp of the producer's last batch in milliseconds, or -1.
    #[wire(default = -1)]
    pub last_timestamp: i64,
    /// Coordinator epoch of the producer's last transaction marker, or -1.
    pub coordinator_epoch: i32,
    /// First offset of the open transaction, or -1.
    #[wire(default = -1)]
    pub current_txn_start_offset: i64,
}
