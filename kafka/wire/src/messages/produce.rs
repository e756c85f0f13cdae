// SPDX-License-Identifier: Apache-2.0
//! Produce (key 0): appends record batches (KIP-98, KIP-951 leader hints, KIP-516 topic ids in v13).

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::endpoints::{LeaderIdAndEpoch, NodeEndpoint};
use crate::text::Text;

/// The first version of Produce that Kafka 4 accepts (KIP-896). Lower versions are *legacy* versions, which usually contain
/// message sets in format 0 or 1.
pub const FIRST_MODERN_PRODUCE_VERSION: i16 = 3;

/// Appends records to partitions. There is no response for `acks` 0.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-13", flexible = "9+")]
pub struct ProduceRequest {
    /// Transactional id, or null.
    #[wire(versions = "3+", nullable = "0+", default = None)]
    pub transactional_id: Option<Text>,
    /// -1: all in-sync replicas; 1: the leader; 0: none, and no response.
    pub acks: i16,
    /// Time in milliseconds to wait for acknowledgements.
    pub timeout_ms: i32,
    /// The batches by topic.
    pub topic_data: Vec<TopicProduceData>,
}

/// The batches for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopicProduceData {
    /// Name of the topic.
    #[wire(versions = "0-12", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "13+", ignorable)]
    pub topic_id: Uuid,
    /// The batches by partition.
    pub partition_data: Vec<PartitionProduceData>,
}

/// The batches for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct PartitionProduceData {
    /// Partition index.
    pub index: i32,
    /// The record batch, unchanged. Must be exactly one, or a message set in a legacy version.
    #[wire(nullable = "0+", records)]
    pub records: Option<Bytes>,
}

/// Results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-13", flexible = "9+")]
pub struct ProduceResponse {
    /// Results by topic.
    pub responses: Vec<TopicProduceResponse>,
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Endpoints of the leaders in `current_leader` (KIP-951).
    #[wire(versions = "10+", tag = 0, tagged = "10+")]
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopicProduceResponse {
    /// Name of the topic.
    #[wire(versions = "0-12", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "13+", ignorable)]
    pub topic_id: Uuid,
    /// Results by partition.
    pub partition_responses: Vec<PartitionProduceResponse>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct PartitionProduceResponse {
    /// Partition index.
    pub index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Offset of the first appended record, or -1.
    pub base_offset: i64,
    /// Append time with `LogAppendTime`, otherwise -1.
    #[wire(versions = "2+", default = -1, ignorable)]
    pub log_append_time_ms: i64,
    /// Log start offset, or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub log_start_offset: i64,
    /// The invalid records, if the batch was rejected.
    #[wire(versions = "8+", ignorable)]
    pub record_errors: Vec<BatchIndexAndErrorMessage>,
    /// Error message, or null.
    #[wire(versions = "8+", nullable = "0+", default = None, ignorable)]
    pub error_message: Option<Text>,
    /// Current leader, if this broker is not the leader (KIP-951).
    #[wire(versions = "10+", tag = 0, tagged = "10+")]
    pub current_leader: LeaderIdAndEpoch,
}

/// An invalid record.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BatchIndexAndErrorMessage {
    /// Index of the record in the batch.
    #[wire(versions = "8+")]
    pub batch_index: i32,
    /// Error message, or null.
    #[wire(versions = "8+", nullable = "0+", default = None)]
    pub batch_index_error_message: Option<Text>,
}
