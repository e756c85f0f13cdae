// SPDX-License-Identifier: Apache-2.0
//! RegisterBroker: registers a broker at its start (like Kafka's BrokerRegistration, with additional fields).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::ControllerResponseHeader;
use crate::text::Text;

/// Registers a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct RegisterBrokerRequest {
    pub broker_id: i32,
    /// Expected cluster id.
    pub cluster_id: Text,
    /// Incarnation of the process.
    pub incarnation: Uuid,
    pub directory_id: Uuid,
    /// Endpoints by listener.
    pub endpoints: Vec<BrokerEndpoint>,
    /// Rack, or null.
    #[wire(nullable = "0+", default = None)]
    pub rack: Option<Text>,
    /// Boot id of the kernel; empty if unknown.
    pub boot_id: Text,
    /// Broker epoch in the clean-shutdown marker, or -1.
    #[wire(default = -1)]
    pub clean_shutdown_of: i64,
    /// Replicas with damaged or missing logs.
    pub damaged_logs: Vec<DamagedLog>,
    /// Highest supported feature level.
    pub supported_feature_level: u32,
    /// Version of the broker's software.
    pub version: Text,
    /// Controller epoch of the last record in the broker's metadata log when its process started.
    #[wire(tag = 0, tagged = "0+")]
    pub metadata_epoch_at_start: i64,
    /// End offset of that log.
    #[wire(tag = 1, tagged = "0+")]
    pub metadata_end_at_start: i64,
    /// Path of the broker's log directory; empty if unknown.
    #[wire(tag = 2, tagged = "0+")]
    pub log_dir: Text,
    /// Maximum number of the broker's replicas; 0 if unknown.
    #[wire(tag = 3, tagged = "0+")]
    pub max_replicas: u32,
    /// Maximum size of the metadata that the broker can hold; 0 if unknown.
    #[wire(tag = 4, tagged = "0+")]
    pub max_metadata_bytes: u32,
    /// End offset of the committed metadata that the process knew when it sent this request; -1 if unknown.
    #[wire(tag = 5, tagged = "0+", default = -1)]
    pub metadata_seen: i64,
}

/// An endpoint of a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BrokerEndpoint {
    /// Name of the listener.
    pub listener: Text,
    /// Advertised host.
    pub host: Text,
    /// Advertised port.
    pub port: u16,
    /// Security protocol, with Kafka's numbers.
    pub security_protocol: i16,
}

/// A replica with a damaged or missing log.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DamagedLog {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
}

/// The new broker epoch, or an error.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct RegisterBrokerResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
    /// 0, or an error: 1 another cluster, 2 invalid endpoints, 3 invalid broker id, 4 another process has a live
    /// session, 5 the data directory belongs to another broker, 6 unsupported feature level, 7 too many damaged
    /// logs, 8 the broker's partitions are being handed over, 9 the sender did not know of the broker's last run.
    pub error: i8,
    /// Broker epoch. With error 5 the owner of the directory, with 6 the current feature level.
    #[wire(default = -1)]
    pub broker_epoch: i64,
    /// With error 1 the cluster id, with 2 a description.
    pub detail: Text,
}
