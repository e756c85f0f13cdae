// SPDX-License-Identifier: Apache-2.0
//! DeleteRecords (key 21): deletes the records below an offset (KIP-107).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Partitions and the offsets up to which their records are deleted.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct DeleteRecordsRequest {
    pub topics: Vec<DeleteRecordsTopic>,
    /// Request timeout in milliseconds.
    pub timeout_ms: i32,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteRecordsTopic {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<DeleteRecordsPartition>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteRecordsPartition {
    pub partition_index: i32,
    /// The first offset to keep; -1 stands for the high watermark.
    pub offset: i64,
}

/// Results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct DeleteRecordsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by topic.
    pub topics: Vec<DeleteRecordsTopicResult>,
}

/// Results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteRecordsTopicResult {
    /// Name of the topic.
    pub name: Text,
    /// Results by partition.
    pub partitions: Vec<DeleteRecordsPartitionResult>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteRecordsPartitionResult {
    pub partition_index: i32,
    /// The smallest log start offset of all live replicas, or -1.
    pub low_watermark: i64,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
