// SPDX-License-Identifier: Apache-2.0
//! Metadata (key 3): brokers, topics, leaders; may create topics.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Requests brokers and topics. `topics`: null for all, empty for none. In v0, which has no null, empty for all.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-13", flexible = "9+")]
pub struct MetadataRequest {
    #[wire(nullable = "1+")]
    pub topics: Option<Vec<MetadataRequestTopic>>,
    /// Whether to create missing topics, if the broker allows it.
    #[wire(versions = "4+", default = true)]
    pub allow_auto_topic_creation: bool,
    /// Whether to include the client's authorized operations on the cluster.
    #[wire(versions = "8-10")]
    pub include_cluster_authorized_operations: bool,
    /// Whether to include the client's authorized operations on each topic.
    #[wire(versions = "8+")]
    pub include_topic_authorized_operations: bool,
}

/// A topic by name, or since v10 by id.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataRequestTopic {
    /// Topic id, or zero.
    #[wire(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    /// Topic name; null if requested by id.
    #[wire(nullable = "10+")]
    pub name: Option<Text>,
}

/// Brokers and topics.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-13", flexible = "9+")]
pub struct MetadataResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "3+", ignorable)]
    pub throttle_time_ms: i32,
    pub brokers: Vec<MetadataResponseBroker>,
    /// Id of the cluster.
    #[wire(versions = "2+", nullable = "0+", default = None, ignorable)]
    pub cluster_id: Option<Text>,
    /// Broker id of the controller for clients, or -1. Every broker accepts administrative requests.
    #[wire(versions = "1+", default = -1, ignorable)]
    pub controller_id: i32,
    pub topics: Vec<MetadataResponseTopic>,
    /// Authorized operations on the cluster as bits; `i32::MIN` if not requested.
    #[wire(versions = "8-10", default = i32::MIN)]
    pub cluster_authorized_operations: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "13+", ignorable)]
    pub error_code: i16,
}

/// A broker and its endpoint for this client.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataResponseBroker {
    /// Id of the broker.
    pub node_id: i32,
    /// Host name or address for clients.
    pub host: Text,
    /// Port for clients.
    pub port: i32,
    /// Rack of the broker, or null.
    #[wire(versions = "1+", nullable = "0+", default = None, ignorable)]
    pub rack: Option<Text>,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataResponseTopic {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Topic name; null if the topic id is unknown.
    #[wire(nullable = "12+")]
    pub name: Option<Text>,
    /// Topic id, or zero.
    #[wire(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    /// Whether the topic is internal.
    #[wire(versions = "1+", ignorable)]
    pub is_internal: bool,
    /// Partitions, in any order.
    pub partitions: Vec<MetadataResponsePartition>,
    /// Authorized operations on the topic as bits; `i32::MIN` if not requested.
    #[wire(versions = "8+", default = i32::MIN)]
    pub topic_authorized_operations: i32,
}

/// One partition: leader, replicas, in-sync replicas.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataResponsePartition {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    pub partition_index: i32,
    /// Broker id of the leader, or -1.
    pub leader_id: i32,
    /// Leader epoch, or -1 if unknown.
    #[wire(versions = "7+", default = -1, ignorable)]
    pub leader_epoch: i32,
    /// Replicas, with the preferred leader first.
    pub replica_nodes: Vec<i32>,
    /// In-sync replicas.
    pub isr_nodes: Vec<i32>,
    #[wire(versions = "5+", ignorable)]
    pub offline_replicas: Vec<i32>,
}
