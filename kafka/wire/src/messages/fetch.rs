// SPDX-License-Identifier: Apache-2.0
//! Fetch (key 1): fetches records for consumers and followers (KIP-227 sessions, KIP-392, KIP-516 topic ids in
//! v13, KIP-951 leader hints).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::endpoints::{LeaderIdAndEpoch, NodeEndpoint};
use crate::records::Records;
use crate::text::Text;

/// Fetches records of partitions, for a consumer or a follower.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "4-18", flexible = "12+")]
pub struct FetchRequest {
    /// Cluster id of the follower, or null.
    #[wire(versions = "12+", nullable = "0+", tag = 0, tagged = "12+", default = None, ignorable)]
    pub cluster_id: Option<Text>,
    /// Broker id of a follower; -1 for a consumer.
    #[wire(versions = "0-14", default = -1)]
    pub replica_id: i32,
    /// State of the follower, since v15.
    #[wire(versions = "15+", tag = 1, tagged = "15+")]
    pub replica_state: ReplicaState,
    /// Time in milliseconds to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// Minimum size of all records in bytes; the broker waits for it.
    pub min_bytes: i32,
    /// Maximum size of all records in bytes; the first batch may exceed it.
    #[wire(default = i32::MAX)]
    pub max_bytes: i32,
    /// 0: read_uncommitted; 1: read_committed.
    pub isolation_level: i8,
    /// Fetch session id, or 0 (KIP-227).
    #[wire(versions = "7+", ignorable)]
    pub session_id: i32,
    /// Session epoch; 0 starts a session, -1 uses none.
    #[wire(versions = "7+", default = -1, ignorable)]
    pub session_epoch: i32,
    pub topics: Vec<FetchTopic>,
    /// Partitions to remove from the session.
    #[wire(versions = "7+")]
    pub forgotten_topics_data: Vec<ForgottenTopic>,
    /// Rack of the consumer, to fetch from the closest replica (KIP-392).
    #[wire(versions = "11+", ignorable)]
    pub rack_id: Text,
}

/// Identifies a follower. A consumer sends the default values.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaState {
    /// Broker id of a follower; -1 for a consumer.
    #[wire(versions = "15+", default = -1)]
    pub replica_id: i32,
    /// Broker epoch of the follower, or -1 (KIP-903).
    #[wire(versions = "15+", default = -1)]
    pub replica_epoch: i64,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchTopic {
    /// Name of the topic.
    #[wire(versions = "0-12", ignorable)]
    pub topic: Text,
    /// Topic id, or zero.
    #[wire(versions = "13+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<FetchPartition>,
}

/// A partition to fetch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchPartition {
    /// Partition index.
    pub partition: i32,
    /// Current leader epoch of the sender; -1 skips the check.
    #[wire(versions = "9+", default = -1, ignorable)]
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// Epoch of the last record in the follower's log, or -1 (KIP-595).
    #[wire(versions = "12+", default = -1)]
    pub last_fetched_epoch: i32,
    /// Log start offset of the follower; -1 for a consumer.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub log_start_offset: i64,
    /// Maximum size of the partition's records in bytes.
    pub partition_max_bytes: i32,
    /// Directory id of the follower's log (KIP-853).
    #[wire(versions = "17+", tag = 0, tagged = "17+", ignorable)]
    pub replica_directory_id: Uuid,
    /// High watermark of the follower. The leader responds when its own is higher (KIP-1166).
    #[wire(versions = "18+", tag = 1, tagged = "18+", default = i64::MAX, ignorable)]
    pub high_watermark: i64,
}

/// Partitions to remove from an incremental fetch session.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ForgottenTopic {
    /// Name of the topic.
    #[wire(versions = "7-12", ignorable)]
    pub topic: Text,
    /// Topic id, or zero.
    #[wire(versions = "13+", ignorable)]
    pub topic_id: Uuid,
    /// Partition indexes.
    #[wire(versions = "7+")]
    pub partitions: Vec<i32>,
}

/// Fetched partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "4-18", flexible = "12+")]
pub struct FetchResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "7+", ignorable)]
    pub error_code: i16,
    /// Fetch session id, or 0.
    #[wire(versions = "7+")]
    pub session_id: i32,
    /// Results by topic.
    pub responses: Vec<FetchableTopicResponse>,
    /// Endpoints of the leaders in `current_leader` (KIP-951).
    #[wire(versions = "16+", tag = 0, tagged = "16+")]
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchableTopicResponse {
    /// Name of the topic.
    #[wire(versions = "0-12", ignorable)]
    pub topic: Text,
    /// Topic id, or zero.
    #[wire(versions = "13+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<PartitionData>,
}

/// Fetched data of one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct PartitionData {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    pub high_watermark: i64,
    /// Last stable offset, or -1.
    #[wire(default = -1)]
    pub last_stable_offset: i64,
    /// Log start offset, or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub log_start_offset: i64,
    /// Largest common epoch, if the follower's log has diverged.
    #[wire(versions = "12+", tag = 0, tagged = "12+")]
    pub diverging_epoch: FetchEpochEndOffset,
    /// Current leader, if this broker is not the leader (KIP-951).
    #[wire(versions = "12+", tag = 1, tagged = "12+")]
    pub current_leader: LeaderIdAndEpoch,
    /// Snapshot to fetch instead; not used between Odradek brokers.
    #[wire(versions = "12+", tag = 2, tagged = "12+")]
    pub snapshot_id: SnapshotId,
    /// Aborted transactions; null for read_uncommitted.
    #[wire(nullable = "0+")]
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// Preferred read replica, or -1.
    #[wire(versions = "11+", default = -1)]
    pub preferred_read_replica: i32,
    /// Record batches, unchanged. The first one may start before the requested offset.
    #[wire(nullable = "0+", records)]
    pub records: Option<Records>,
}

/// The largest common epoch of leader and follower, and its end offset (`EpochEndOffset` in Kafka).
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "EpochEndOffset")]
pub struct FetchEpochEndOffset {
    /// Leader epoch.
    #[wire(versions = "12+", default = -1)]
    pub epoch: i32,
    /// End offset, or -1.
    #[wire(versions = "12+", default = -1)]
    pub end_offset: i64,
}

/// A snapshot to fetch instead of the log; only used by Kafka's metadata quorum.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SnapshotId {
    /// End offset, or -1.
    #[wire(default = -1)]
    pub end_offset: i64,
    /// Leader epoch.
    #[wire(default = -1)]
    pub epoch: i32,
}

/// An aborted transaction, whose records a read_committed consumer skips.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AbortedTransaction {
    /// Id of the producer.
    pub producer_id: i64,
    /// First offset of the transaction.
    pub first_offset: i64,
}
