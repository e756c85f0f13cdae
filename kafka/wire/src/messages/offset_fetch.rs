// SPDX-License-Identifier: Apache-2.0
//! OffsetFetch (key 9): committed offsets (v8: several groups, KIP-709; v10: topic ids).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Requests committed offsets: of one group up to v7, of several since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-10", flexible = "6+")]
pub struct OffsetFetchRequest {
    /// Id of the group.
    #[wire(versions = "0-7")]
    pub group_id: Text,
    /// Topics to fetch, up to v7; null requests all.
    #[wire(versions = "0-7", nullable = "2+")]
    pub topics: Option<Vec<OffsetFetchRequestTopic>>,
    /// Groups, since v8.
    #[wire(versions = "8+")]
    pub groups: Vec<OffsetFetchRequestGroup>,
    /// Whether offsets of an open transaction cause a retriable error (KIP-447).
    #[wire(versions = "7+")]
    pub require_stable: bool,
}

/// Partitions of one topic, up to v7.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchRequestTopic {
    /// Name of the topic.
    #[wire(versions = "0-7")]
    pub name: Text,
    #[wire(versions = "0-7")]
    pub partition_indexes: Vec<i32>,
}

/// One group, since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchRequestGroup {
    /// Id of the group.
    #[wire(versions = "8+")]
    pub group_id: Text,
    /// Id of the member (KIP-848), or null.
    #[wire(versions = "9+", nullable = "0+", default = None, ignorable)]
    pub member_id: Option<Text>,
    /// Epoch of the member (KIP-848), or -1.
    #[wire(versions = "9+", default = -1, ignorable)]
    pub member_epoch: i32,
    /// Topics to fetch; null requests all.
    #[wire(versions = "8+", nullable = "0+")]
    pub topics: Option<Vec<OffsetFetchRequestTopics>>,
}

/// Partitions of one topic, since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchRequestTopics {
    /// Name of the topic.
    #[wire(versions = "8-9", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    #[wire(versions = "8+")]
    pub partition_indexes: Vec<i32>,
}

/// Committed offsets, of one group up to v7, of several since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-10", flexible = "6+")]
pub struct OffsetFetchResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "3+", ignorable)]
    pub throttle_time_ms: i32,
    /// Offsets by topic, up to v7.
    #[wire(versions = "0-7")]
    pub topics: Vec<OffsetFetchResponseTopic>,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "2-7", ignorable)]
    pub error_code: i16,
    /// Groups, since v8.
    #[wire(versions = "8+")]
    pub groups: Vec<OffsetFetchResponseGroup>,
}

/// Committed offsets of one topic, up to v7.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchResponseTopic {
    /// Name of the topic.
    #[wire(versions = "0-7")]
    pub name: Text,
    #[wire(versions = "0-7")]
    pub partitions: Vec<OffsetFetchResponsePartition>,
}

/// Committed offset of one partition, up to v7.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchResponsePartition {
    #[wire(versions = "0-7")]
    pub partition_index: i32,
    /// Committed offset, or -1.
    #[wire(versions = "0-7")]
    pub committed_offset: i64,
    /// Leader epoch of the last consumed record, or -1.
    #[wire(versions = "5-7", default = -1, ignorable)]
    pub committed_leader_epoch: i32,
    /// Commit metadata of the client, or null.
    #[wire(versions = "0-7", nullable = "0+")]
    pub metadata: Option<Text>,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "0-7")]
    pub error_code: i16,
}

/// Committed offsets of one group, since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchResponseGroup {
    /// Id of the group.
    #[wire(versions = "8+")]
    pub group_id: Text,
    #[wire(versions = "8+")]
    pub topics: Vec<OffsetFetchResponseTopics>,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "8+")]
    pub error_code: i16,
}

/// Committed offsets of one topic, since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchResponseTopics {
    /// Name of the topic.
    #[wire(versions = "8-9", ignorable)]
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    #[wire(versions = "8+")]
    pub partitions: Vec<OffsetFetchResponsePartitions>,
}

/// Committed offset of one partition, since v8.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OffsetFetchResponsePartitions {
    #[wire(versions = "8+")]
    pub partition_index: i32,
    /// Committed offset, or -1.
    #[wire(versions = "8+")]
    pub committed_offset: i64,
    /// Leader epoch of the last consumed record, or -1.
    #[wire(versions = "8+", default = -1, ignorable)]
    pub committed_leader_epoch: i32,
    /// Commit metadata of the client, or null.
    #[wire(versions = "8+", nullable = "0+")]
    pub metadata: Option<Text>,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "8+")]
    pub error_code: i16,
}
