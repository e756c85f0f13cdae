// SPDX-License-Identifier: Apache-2.0
//! AlterReplicaLogDirs (key 34): moves replicas of one broker to other log directories (KIP-113).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Replicas by destination.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "2+")]
pub struct AlterReplicaLogDirsRequest {
    /// Log directories.
    pub dirs: Vec<AlterReplicaLogDir>,
}

/// A log directory and the replicas to move there.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterReplicaLogDir {
    /// Absolute path.
    pub path: Text,
    pub topics: Vec<AlterReplicaLogDirTopic>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterReplicaLogDirTopic {
    /// Name of the topic.
    pub name: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "2+")]
pub struct AlterReplicaLogDirsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by topic.
    pub results: Vec<AlterReplicaLogDirTopicResult>,
}

/// Results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterReplicaLogDirTopicResult {
    /// Name of the topic.
    pub topic_name: Text,
    /// Results by partition.
    pub partitions: Vec<AlterReplicaLogDirPartitionResult>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterReplicaLogDirPartitionResult {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
