// SPDX-License-Identifier: Apache-2.0
//! CreateTopics (key 19): creates topics.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Topics to create.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "2-7", flexible = "5+")]
pub struct CreateTopicsRequest {
    pub topics: Vec<CreatableTopic>,
    /// Request timeout in milliseconds.
    #[wire(default = 60000)]
    pub timeout_ms: i32,
    /// Whether to only validate the request.
    pub validate_only: bool,
}

/// One topic to create.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopic {
    /// Name of the topic.
    pub name: Text,
    /// Number of partitions; -1 for the default.
    pub num_partitions: i32,
    /// Replication factor; -1 for the default.
    pub replication_factor: i16,
    /// Replica assignment; empty lets the controller choose.
    pub assignments: Vec<CreatableReplicaAssignment>,
    /// The settings.
    pub configs: Vec<CreatableTopicConfig>,
}

/// Replica assignment of one partition; the first is the preferred leader.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableReplicaAssignment {
    pub partition_index: i32,
    /// The brokers.
    pub broker_ids: Vec<i32>,
}

/// A setting that differs from the default.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopicConfig {
    /// Name of the setting.
    pub name: Text,
    /// The value, or null.
    #[wire(nullable = "0+")]
    pub value: Option<Text>,
}

/// Results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "2-7", flexible = "5+")]
pub struct CreateTopicsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub topics: Vec<CreatableTopicResult>,
}

/// Result for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopicResult {
    /// Name of the topic.
    pub name: Text,
    /// Topic id, or zero.
    #[wire(versions = "7+", ignorable)]
    pub topic_id: Uuid,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Error code that explains a null `configs`, or 0.
    #[wire(versions = "5+", tag = 0, tagged = "5+", ignorable)]
    pub topic_config_error_code: i16,
    /// Number of partitions, or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub num_partitions: i32,
    /// Replication factor, or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub replication_factor: i16,
    /// Settings, or null if the client is not authorized.
    #[wire(versions = "5+", nullable = "0+", ignorable)]
    pub configs: Option<Vec<CreatableTopicConfigs>>,
}

/// A setting of the created topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopicConfigs {
    /// Name of the setting.
    #[wire(versions = "5+")]
    pub name: Text,
    /// The value, or null.
    #[wire(versions = "5+", nullable = "0+")]
    pub value: Option<Text>,
    /// Whether the setting is read-only.
    #[wire(versions = "5+")]
    pub read_only: bool,
    /// [`super::ConfigSource`], or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub config_source: i8,
    /// Whether the value is sensitive.
    #[wire(versions = "5+")]
    pub is_sensitive: bool,
}
