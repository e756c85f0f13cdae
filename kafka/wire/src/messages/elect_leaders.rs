// SPDX-License-Identifier: Apache-2.0
//! ElectLeaders (key 43): preferred or unclean leader elections (KIP-183, KIP-460).

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// Requests elections.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct ElectLeadersRequest {
    /// [`ElectionType`]
    #[wire(versions = "1+")]
    pub election_type: i8,
    /// Topics and partitions; null requests all.
    #[wire(nullable = "0+")]
    pub topic_partitions: Option<Vec<TopicPartitions>>,
    /// Request timeout in milliseconds.
    #[wire(default = 60_000)]
    pub timeout_ms: i32,
}

protocol_enum! {
    /// Which replicas may become leaders (`ElectionType`).
    ElectionType {
        /// The preferred replica, if it is in sync.
        Preferred = 0,
        /// Any live replica, if the partition has no leader. Acknowledged records may be lost.
        Unclean = 1,
    }
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopicPartitions {
    /// Name of the topic.
    pub topic: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct ElectLeadersResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "1+")]
    pub error_code: i16,
    /// Topics.
    pub replica_election_results: Vec<ReplicaElectionResult>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaElectionResult {
    /// Name of the topic.
    pub topic: Text,
    /// Partitions.
    pub partition_result: Vec<PartitionResult>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct PartitionResult {
    /// Partition index.
    pub partition_id: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
}
