// SPDX-License-Identifier: Apache-2.0
//! OffsetCommit (key 8): commits offsets of a group (v10: topic ids).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Offsets to commit, for a group member or a standalone consumer.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "2-10", flexible = "8+")]
pub struct OffsetCommitRequest {
    /// Id of the group.
    pub group_id: Text,
    /// Generation (classic) or member epoch (KIP-848); -1 without a group.
    #[wire(default = -1)]
    pub generation_id_or_member_epoch: i32,
    /// Id of the member.
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "7+", nullable = "0+", default = None)]
    pub group_instance_id: Option<Text>,
    /// Retention time of the offsets in milliseconds; ignored since v5 (KIP-211).
    #[wire(versions = "0-4", default = -1, ignorable)]
    pub retention_time_ms: i64,
    pub topics: Vec<OffsetCommitRequestTopic>,
}

/// Offsets of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetCommitRequestTopic {
    /// Name of the topic.
    #[wire(versions = "0-9", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<OffsetCommitRequestPartition>,
}

/// An offset to commit.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetCommitRequestPartition {
    pub partition_index: i32,
    /// Committed offset, or -1.
    pub committed_offset: i64,
    /// Leader epoch of the last consumed record, or -1.
    #[wire(versions = "6+", default = -1, ignorable)]
    pub committed_leader_epoch: i32,
    /// Commit metadata of the client, or null.
    #[wire(nullable = "0+")]
    pub committed_metadata: Option<Text>,
}

/// Results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "2-10", flexible = "8+")]
pub struct OffsetCommitResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "3+", ignorable)]
    pub throttle_time_ms: i32,
    pub topics: Vec<OffsetCommitResponseTopic>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetCommitResponseTopic {
    /// Name of the topic.
    #[wire(versions = "0-9", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<OffsetCommitResponsePartition>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetCommitResponsePartition {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
