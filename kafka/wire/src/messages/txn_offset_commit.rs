// SPDX-License-Identifier: Apache-2.0
//! TxnOffsetCommit (key 28): commits offsets of a group with a transaction (KIP-98; v3: group member, KIP-447; v6:
//! topic ids, KIP-1319).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Offsets that count once the transaction is committed.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-6", flexible = "3+")]
pub struct TxnOffsetCommitRequest {
    pub transactional_id: Text,
    /// Id of the group.
    pub group_id: Text,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Generation (classic) or member epoch (KIP-848); -1 without a member.
    #[wire(versions = "3+", default = -1)]
    pub generation_id_or_member_epoch: i32,
    /// Id of the member, or empty.
    #[wire(versions = "3+")]
    pub member_id: Text,
    /// Group instance id of a static member, or null (KIP-345).
    #[wire(versions = "3+", nullable = "3+", default = None)]
    pub group_instance_id: Option<Text>,
    pub topics: Vec<TxnOffsetCommitRequestTopic>,
}

/// Offsets of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TxnOffsetCommitRequestTopic {
    /// Name of the topic.
    #[wire(versions = "0-5", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "6+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<TxnOffsetCommitRequestPartition>,
}

/// An offset to commit.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TxnOffsetCommitRequestPartition {
    pub partition_index: i32,
    /// Offset to commit.
    pub committed_offset: i64,
    /// Leader epoch of the last consumed record, or -1.
    #[wire(versions = "2+", default = -1, ignorable)]
    pub committed_leader_epoch: i32,
    /// Commit metadata of the client, or null.
    #[wire(nullable = "0+")]
    pub committed_metadata: Option<Text>,
}

/// Results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-6", flexible = "3+")]
pub struct TxnOffsetCommitResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub topics: Vec<TxnOffsetCommitResponseTopic>,
}

/// Results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TxnOffsetCommitResponseTopic {
    /// Name of the topic.
    #[wire(versions = "0-5", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "6+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<TxnOffsetCommitResponsePartition>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TxnOffsetCommitResponsePartition {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
