// SPDX-License-Identifier: Apache-2.0
//! DescribeCluster (key 60): cluster id, controller and brokers (KIP-700).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the brokers of the cluster.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct DescribeClusterRequest {
    /// Whether to include the client's authorized operations on the cluster.
    pub include_cluster_authorized_operations: bool,
    /// 1: brokers; 2: controllers (KIP-919).
    #[wire(versions = "1+", default = 1)]
    pub endpoint_type: i8,
    /// Whether to include fenced brokers.
    #[wire(versions = "2+")]
    pub include_fenced_brokers: bool,
}

/// The cluster and its brokers.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct DescribeClusterResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// 1: brokers; 2: controllers (KIP-919).
    #[wire(versions = "1+", default = 1)]
    pub endpoint_type: i8,
    /// Id of the cluster.
    pub cluster_id: Text,
    /// Broker id of the controller for clients, or -1. Every broker accepts administrative requests.
    #[wire(default = -1)]
    pub controller_id: i32,
    pub brokers: Vec<DescribeClusterBroker>,
    /// Authorized operations on the cluster as bits; `i32::MIN` if not requested.
    #[wire(default = i32::MIN)]
    pub cluster_authorized_operations: i32,
}

/// One broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeClusterBroker {
    /// Id of the broker.
    pub broker_id: i32,
    /// Host name or address for clients.
    pub host: Text,
    /// Port for clients.
    pub port: i32,
    /// Rack of the broker, or null.
    #[wire(nullable = "0+", default = None)]
    pub rack: Option<Text>,
    /// Whether the broker is fenced.
    #[wire(versions = "2+")]
    pub is_fenced: bool,
}
