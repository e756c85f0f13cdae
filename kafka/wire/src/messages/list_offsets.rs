// SPDX-License-Identifier: Apache-2.0
//! ListOffsets (key 2): offsets by timestamp or by a special negative timestamp.

use odradek_wire_derive::Wire;

use crate::text::Text;

// Special timestamps (`ListOffsetsRequest`).

/// Requests the end of the log, for clients the high watermark or last stable offset.
pub const LATEST_TIMESTAMP: i64 = -1;
/// Requests the first offset of the log.
pub const EARLIEST_TIMESTAMP: i64 = -2;
/// Requests the record with the largest timestamp (KIP-734).
pub const MAX_TIMESTAMP: i64 = -3;
/// Requests the first offset that is stored by the broker itself (KIP-405).
pub const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
/// Requests the last offset in remote storage (KIP-1005).
pub const LATEST_TIERED_TIMESTAMP: i64 = -5;
/// Requests the first offset that is not in remote storage yet (KIP-1023).
pub const EARLIEST_PENDING_UPLOAD_TIMESTAMP: i64 = -6;

/// Requests one offset of each partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-11", flexible = "6+")]
pub struct ListOffsetsRequest {
    /// Broker id of a follower; -1 for a consumer.
    pub replica_id: i32,
    /// 0: read_uncommitted; 1: read_committed.
    #[wire(versions = "2+")]
    pub isolation_level: i8,
    pub topics: Vec<ListOffsetsTopic>,
    /// Time in milliseconds to wait for offsets in remote storage.
    #[wire(versions = "10+", ignorable)]
    pub timeout_ms: i32,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListOffsetsTopic {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<ListOffsetsPartition>,
}

/// A partition and a timestamp to search.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListOffsetsPartition {
    pub partition_index: i32,
    /// Current leader epoch of the sender; -1 skips the check.
    #[wire(versions = "4+", default = -1, ignorable)]
    pub current_leader_epoch: i32,
    /// Timestamp in milliseconds, or a special value such as [`LATEST_TIMESTAMP`].
    pub timestamp: i64,
}

/// Offsets by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-11", flexible = "6+")]
pub struct ListOffsetsResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "2+", ignorable)]
    pub throttle_time_ms: i32,
    pub topics: Vec<ListOffsetsTopicResponse>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListOffsetsTopicResponse {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<ListOffsetsPartitionResponse>,
}

/// Offset of one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListOffsetsPartitionResponse {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Timestamp of the record, or -1.
    #[wire(default = -1)]
    pub timestamp: i64,
    /// Offset, or -1.
    #[wire(default = -1)]
    pub offset: i64,
    /// Leader epoch, or -1 if unknown.
    #[wire(versions = "4+", default = -1)]
    pub leader_epoch: i32,
}
