// SPDX-License-Identifier: Apache-2.0
//! OffsetForLeaderEpoch (key 23): end offset of a leader epoch, to detect truncation (KIP-101, KIP-320).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests end offsets of leader epochs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "2-4", flexible = "4+")]
pub struct OffsetForLeaderEpochRequest {
    /// Broker id of a follower; -1 for a consumer, -2 if unknown.
    #[wire(versions = "3+", default = -2, ignorable)]
    pub replica_id: i32,
    pub topics: Vec<OffsetForLeaderTopic>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetForLeaderTopic {
    /// Name of the topic.
    pub topic: Text,
    pub partitions: Vec<OffsetForLeaderPartition>,
}

/// A partition and a leader epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetForLeaderPartition {
    /// Partition index.
    pub partition: i32,
    /// Current leader epoch of the sender; -1 skips the check.
    #[wire(default = -1)]
    pub current_leader_epoch: i32,
    /// Requested leader epoch.
    pub leader_epoch: i32,
}

/// End offsets of leader epochs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "2-4", flexible = "4+")]
pub struct OffsetForLeaderEpochResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub topics: Vec<OffsetForLeaderTopicResult>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetForLeaderTopicResult {
    /// Name of the topic.
    pub topic: Text,
    pub partitions: Vec<EpochEndOffset>,
}

/// End offset of a leader epoch in one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EpochEndOffset {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Partition index.
    pub partition: i32,
    /// Largest epoch at or below the requested one, or -1.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// End offset, or -1.
    #[wire(default = -1)]
    pub end_offset: i64,
}
