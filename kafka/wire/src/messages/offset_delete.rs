// SPDX-License-Identifier: Apache-2.0
//! OffsetDelete (key 47): deletes committed offsets of a group (KIP-496).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Partitions whose committed offsets are deleted.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0")]
pub struct OffsetDeleteRequest {
    /// Id of the group.
    pub group_id: Text,
    pub topics: Vec<OffsetDeleteRequestTopic>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetDeleteRequestTopic {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<OffsetDeleteRequestPartition>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetDeleteRequestPartition {
    pub partition_index: i32,
}

/// Results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0")]
pub struct OffsetDeleteResponse {
    /// Error code of the whole request, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Time in milliseconds for which the client is throttled.
    #[wire(ignorable)]
    pub throttle_time_ms: i32,
    /// Results by topic.
    pub topics: Vec<OffsetDeleteResponseTopic>,
}

/// Results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetDeleteResponseTopic {
    /// Name of the topic.
    pub name: Text,
    /// Results by partition.
    pub partitions: Vec<OffsetDeleteResponsePartition>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetDeleteResponsePartition {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
