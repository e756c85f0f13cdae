// SPDX-License-Identifier: Apache-2.0
//! DescribeQuorum (key 55): the leader and the replicas of the metadata log (KIP-595, KIP-836, KIP-853).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Clients address the metadata log as partition 0 of this topic.
pub const METADATA_LOG_TOPIC: &str = "__cluster_metadata";

/// Asks for the state of the metadata log.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct DescribeQuorumRequest {
    pub topics: Vec<DescribeQuorumTopic>,
}

/// A requested topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicData")]
pub struct DescribeQuorumTopic {
    pub topic_name: Text,
    pub partitions: Vec<DescribeQuorumPartition>,
}

/// A requested partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "PartitionData")]
pub struct DescribeQuorumPartition {
    pub partition_index: i32,
}

/// The state of the metadata log.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct DescribeQuorumResponse {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    #[wire(versions = "2+", nullable = "2+", ignorable)]
    pub error_message: Option<Text>,
    pub topics: Vec<DescribedQuorumTopic>,
    /// The addresses of the voters.
    #[wire(versions = "2+")]
    pub nodes: Vec<QuorumNode>,
}

/// The result for a topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicData")]
pub struct DescribedQuorumTopic {
    pub topic_name: Text,
    pub partitions: Vec<DescribedQuorum>,
}

/// The result for a partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "PartitionData")]
pub struct DescribedQuorum {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    #[wire(versions = "2+", nullable = "2+", ignorable)]
    pub error_message: Option<Text>,
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    pub current_voters: Vec<QuorumReplica>,
    /// The replicas without a vote.
    pub observers: Vec<QuorumReplica>,
}

/// A replica of the metadata log. An unknown offset or time is -1.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "ReplicaState")]
pub struct QuorumReplica {
    pub replica_id: i32,
    #[wire(versions = "2+")]
    pub replica_directory_id: Uuid,
    pub log_end_offset: i64,
    #[wire(versions = "1+", default = -1, ignorable)]
    pub last_fetch_timestamp: i64,
    #[wire(versions = "1+", default = -1, ignorable)]
    pub last_caught_up_timestamp: i64,
}

/// A voter with its addresses.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Node")]
pub struct QuorumNode {
    pub node_id: i32,
    pub listeners: Vec<QuorumListener>,
}

/// An address of a voter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Listener")]
pub struct QuorumListener {
    pub name: Text,
    pub host: Text,
    pub port: u16,
}
