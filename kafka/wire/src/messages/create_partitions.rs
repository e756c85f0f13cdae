// SPDX-License-Identifier: Apache-2.0
//! CreatePartitions (key 37): adds partitions to topics (KIP-195).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Topics and their new numbers of partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-3", flexible = "2+")]
pub struct CreatePartitionsRequest {
    pub topics: Vec<CreatePartitionsTopic>,
    /// Request timeout in milliseconds.
    pub timeout_ms: i32,
    /// Whether to only validate the request.
    pub validate_only: bool,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatePartitionsTopic {
    /// Name of the topic.
    pub name: Text,
    /// New total number of partitions.
    pub count: i32,
    /// Replicas of the new partitions, in order; null lets the controller choose.
    #[wire(nullable = "0+")]
    pub assignments: Option<Vec<CreatePartitionsAssignment>>,
}

/// Replicas of one new partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatePartitionsAssignment {
    /// Broker ids, with the preferred leader first.
    pub broker_ids: Vec<i32>,
}

/// Results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-3", flexible = "2+")]
pub struct CreatePartitionsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Topics.
    pub results: Vec<CreatePartitionsTopicResult>,
}

/// Result for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatePartitionsTopicResult {
    /// Name of the topic.
    pub name: Text,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
}
