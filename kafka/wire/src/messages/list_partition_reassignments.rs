// SPDX-License-Identifier: Apache-2.0
//! ListPartitionReassignments (key 46): current reassignments (KIP-455).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the current reassignments.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ListPartitionReassignmentsRequest {
    /// Request timeout in milliseconds.
    #[wire(default = 60_000)]
    pub timeout_ms: i32,
    /// Topics; null requests all.
    #[wire(nullable = "0+", default = None)]
    pub topics: Option<Vec<ListPartitionReassignmentsTopics>>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListPartitionReassignmentsTopics {
    /// Name of the topic.
    pub name: Text,
    pub partition_indexes: Vec<i32>,
}

/// Current reassignments.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ListPartitionReassignmentsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    pub topics: Vec<OngoingTopicReassignment>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OngoingTopicReassignment {
    /// Name of the topic.
    pub name: Text,
    /// Partitions that are being reassigned.
    pub partitions: Vec<OngoingPartitionReassignment>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OngoingPartitionReassignment {
    pub partition_index: i32,
    /// Current replicas, including those being added.
    pub replicas: Vec<i32>,
    /// Replicas being added.
    pub adding_replicas: Vec<i32>,
    /// Replicas being removed.
    pub removing_replicas: Vec<i32>,
}
