// SPDX-License-Identifier: Apache-2.0
//! DescribeTopicPartitions (key 75): topics and their partitions in pages, including eligible leader replicas
//! (KIP-966).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Requests one page.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeTopicPartitionsRequest {
    /// Topics; empty requests all.
    pub topics: Vec<TopicRequest>,
    /// Maximum number of partitions.
    #[wire(default = 2000)]
    pub response_partition_limit: i32,
    /// Start of the page, or null for the first page.
    #[wire(nullable = "0+", default = None)]
    pub cursor: Option<Cursor>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopicRequest {
    /// Name of the topic.
    pub name: Text,
}

/// Start of a page.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct Cursor {
    /// Topic at which the page starts.
    pub topic_name: Text,
    /// Partition index at which the page starts.
    pub partition_index: i32,
}

/// One page.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeTopicPartitionsResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(ignorable)]
    pub throttle_time_ms: i32,
    /// Topics, ordered by name.
    pub topics: Vec<DescribeTopicPartitionsResponseTopic>,
    /// Start of the next page, or null after the last page.
    #[wire(nullable = "0+", default = None)]
    pub next_cursor: Option<Cursor>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeTopicPartitionsResponseTopic {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Name of the topic.
    #[wire(nullable = "0+")]
    pub name: Option<Text>,
    /// Id of the topic.
    #[wire(ignorable)]
    pub topic_id: Uuid,
    /// Whether the topic is internal.
    #[wire(ignorable)]
    pub is_internal: bool,
    /// Partitions of the topic on this page.
    pub partitions: Vec<DescribeTopicPartitionsResponsePartition>,
    /// Authorized operations on the topic as bits; `i32::MIN` if not available.
    #[wire(default = i32::MIN)]
    pub topic_authorized_operations: i32,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeTopicPartitionsResponsePartition {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    pub partition_index: i32,
    /// Broker id of the leader, or -1.
    pub leader_id: i32,
    /// Leader epoch, or -1 if unknown.
    #[wire(default = -1, ignorable)]
    pub leader_epoch: i32,
    /// Replicas, with the preferred leader first.
    pub replica_nodes: Vec<i32>,
    /// In-sync replicas.
    pub isr_nodes: Vec<i32>,
    /// Eligible leader replicas, or null.
    #[wire(nullable = "0+", default = None)]
    pub eligible_leader_replicas: Option<Vec<i32>>,
    /// Last known eligible leader replicas, or null.
    #[wire(nullable = "0+", default = None)]
    pub last_known_elr: Option<Vec<i32>>,
    #[wire(ignorable)]
    pub offline_replicas: Vec<i32>,
}
