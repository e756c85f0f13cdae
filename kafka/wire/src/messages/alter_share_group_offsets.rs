// SPDX-License-Identifier: Apache-2.0
//! AlterShareGroupOffsets (key 91): sets start offsets of a share group without members (KIP-932).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// The new start offsets. A missing group is created.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterShareGroupOffsetsRequest {
    pub group_id: Text,
    pub topics: Vec<AlterShareGroupOffsetsRequestTopic>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterShareGroupOffsetsRequestTopic {
    pub topic_name: Text,
    pub partitions: Vec<AlterShareGroupOffsetsRequestPartition>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterShareGroupOffsetsRequestPartition {
    pub partition_index: i32,
    /// The first offset to deliver.
    pub start_offset: i64,
}

/// The results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterShareGroupOffsetsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub responses: Vec<AlterShareGroupOffsetsResponseTopic>,
}

/// The results of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterShareGroupOffsetsResponseTopic {
    pub topic_name: Text,
    pub topic_id: Uuid,
    pub partitions: Vec<AlterShareGroupOffsetsResponsePartition>,
}

/// The result of one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterShareGroupOffsetsResponsePartition {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
}
