// SPDX-License-Identifier: Apache-2.0
//! DescribeCluster (key 60): cluster id, controller and brokers (KIP-700). With tagged fields that Kafka skips, a broker
//! of Odradek also lists the clients that are connected to it.

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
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
    /// Only for Odradek: the largest number of connected clients to list, or 0 for no list.
    #[wire(tag = 10000, tagged = "0+")]
    pub max_clients: i32,
    /// Only for Odradek: words that must all occur in the texts of a listed client, in any case.
    #[wire(tag = 10001, tagged = "0+")]
    pub client_search: Text,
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
    /// Only from Odradek, and only on request.
    #[wire(tag = 10000, tagged = "0+")]
    pub clients: BrokerClients,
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

/// The clients that are connected to the responding broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BrokerClients {
    /// Distinguishes an empty list from a broker that makes none.
    pub is_supported: bool,
    /// Whether the list is restricted to the caller's own account, for lack of a permission.
    pub is_restricted: bool,
    /// Whether the cluster has a subscription to client metrics.
    pub has_subscription: bool,
    /// The number of further clients, for which the list has no space.
    pub omitted: i32,
    pub listed: Vec<BrokerClient>,
}

/// The connections that agree in principal, client id, software and host.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BrokerClient {
    pub principal: Text,
    pub client_id: Text,
    /// Empty if the client has not named its software (KIP-511).
    pub software_name: Text,
    pub software_version: Text,
    /// The IP address.
    pub host: Text,
    /// The number of connections.
    pub connections: i32,
    /// When the oldest connection sent its first request, in milliseconds since 1970.
    pub connected_since: i64,
    /// Whether one of the connections has sent Produce in a version below 3.
    pub uses_legacy_produce: bool,
    /// The highest value of each kind that one of the connections has recently pushed.
    pub figures: Vec<ClientFigure>,
}

/// A value that a client has measured itself.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ClientFigure {
    /// [`ClientFigureKind`]
    pub kind: i8,
    pub value: f64,
}

protocol_enum! {
    /// The meaning of a [`ClientFigure`].
    ClientFigureKind {
        ProduceLatencyMs = 0,
        MaxProduceLatencyMs = 1,
        FetchLatencyMs = 2,
        MaxFetchLatencyMs = 3,
        RecordsPerSecond = 4,
        ErrorsPerSecond = 5,
        RetriesPerSecond = 6,
        /// The records that a consumer has not fetched yet, in its worst partition.
        MaxLag = 7,
    }
}
