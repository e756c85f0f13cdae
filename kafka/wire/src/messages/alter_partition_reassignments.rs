// SPDX-License-Identifier: Apache-2.0
//! AlterPartitionReassignments (key 45): starts or cancels reassignments (KIP-455).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Reassignments to start or cancel.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct AlterPartitionReassignmentsRequest {
    /// Request timeout in milliseconds.
    #[wire(default = 60_000)]
    pub timeout_ms: i32,
    /// Whether the number of replicas of a partition may change (KIP-860).
    #[wire(versions = "1+", default = true)]
    pub allow_replication_factor_change: bool,
    pub topics: Vec<ReassignableTopic>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignableTopic {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<ReassignablePartition>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignablePartition {
    pub partition_index: i32,
    /// New replicas, with the preferred leader first; null cancels the reassignment.
    #[wire(nullable = "0+", default = None)]
    pub replicas: Option<Vec<i32>>,
    /// Only for Odradek. Unless the list is empty, the partition changes only if it has exactly these replicas in this
    /// order, all of them are in sync, and no reassignment is in progress.
    #[wire(tag = 10000, tagged = "0+", ignorable)]
    pub expected_replicas: Vec<i32>,
}

/// Results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct AlterPartitionReassignmentsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Whether the number of replicas was allowed to change.
    #[wire(versions = "1+", default = true, ignorable)]
    pub allow_replication_factor_change: bool,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Topics.
    pub responses: Vec<ReassignableTopicResponse>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignableTopicResponse {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<ReassignablePartitionResponse>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignablePartitionResponse {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
}
