// SPDX-License-Identifier: Apache-2.0
//! DescribeShareGroupOffsets (key 90): start offsets and lag of share groups (KIP-932, KIP-1226).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Requests groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct DescribeShareGroupOffsetsRequest {
    pub groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeShareGroupOffsetsRequestGroup {
    pub group_id: Text,
    /// Null for all topics with state.
    #[wire(nullable = "0+")]
    pub topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeShareGroupOffsetsRequestTopic {
    pub topic_name: Text,
    pub partitions: Vec<i32>,
}

/// The groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct DescribeShareGroupOffsetsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeShareGroupOffsetsResponseGroup {
    pub group_id: Text,
    pub topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeShareGroupOffsetsResponseTopic {
    pub topic_name: Text,
    pub topic_id: Uuid,
    pub partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
}

/// One share partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeShareGroupOffsetsResponsePartition {
    pub partition_index: i32,
    /// First unfinished offset, or -1.
    pub start_offset: i64,
    pub leader_epoch: i32,
    /// Number of unfinished offsets, or -1.
    #[wire(versions = "1+", default = -1, ignorable)]
    pub lag: i64,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// Only from Odradek, and only if the partition's leader has responded.
    #[wire(tag = 10000, tagged = "0+", nullable = "0+", default = None)]
    pub queue: Option<QueueCounts>,
    /// Only together with `queue`: the total number of jobs that retention or DeleteRecords removed while they were unfinished.
    #[wire(tag = 10001, tagged = "0+")]
    pub removed: i64,
}

/// The offsets of a share partition by state.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QueueCounts {
    /// Available now, or not read yet.
    pub waiting: i64,
    /// Acquired by members.
    pub locked: i64,
    /// In back-off, or before their timestamp.
    pub delayed: i64,
    /// Rejected, or out of attempts, since the state was initialised.
    pub dead: i64,
    /// Dead letters that are not written yet.
    pub pending_dead_letters: i64,
    /// Timestamp of the first unfinished record that is due, or -1.
    #[wire(default = -1)]
    pub oldest_due_timestamp_ms: i64,
}
