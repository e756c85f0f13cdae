// SPDX-License-Identifier: Apache-2.0
//! DescribeLogDirs (key 35): log directories of one broker and their replicas (KIP-113; v4: KIP-827).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the log directories of one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-5", flexible = "2+")]
pub struct DescribeLogDirsRequest {
    /// Topics and partitions; null requests all.
    #[wire(nullable = "0+")]
    pub topics: Option<Vec<DescribableLogDirTopic>>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribableLogDirTopic {
    /// Name of the topic.
    pub topic: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Log directories of one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-5", flexible = "2+")]
pub struct DescribeLogDirsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "3+", ignorable)]
    pub error_code: i16,
    /// Log directories.
    pub results: Vec<DescribeLogDirsResult>,
}

/// One log directory.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeLogDirsResult {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Absolute path.
    pub log_dir: Text,
    pub topics: Vec<DescribeLogDirsTopic>,
    /// Size of the volume in bytes, or -1.
    #[wire(versions = "4+", default = -1, ignorable)]
    pub total_bytes: i64,
    /// Free space on the volume in bytes, or -1.
    #[wire(versions = "4+", default = -1, ignorable)]
    pub usable_bytes: i64,
    /// Whether the directory is cordoned: it gets no new replicas (KIP-1066).
    #[wire(versions = "5+", ignorable)]
    pub is_cordoned: bool,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeLogDirsTopic {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<DescribeLogDirsPartition>,
}

/// One replica.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeLogDirsPartition {
    pub partition_index: i32,
    /// Size of the log in bytes.
    pub partition_size: i64,
    /// Distance of the log end offset from the high watermark.
    pub offset_lag: i64,
    /// Whether this is a future replica, which will replace the one in another log directory.
    pub is_future_key: bool,
}
