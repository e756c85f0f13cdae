// SPDX-License-Identifier: Apache-2.0
//! The registration of a broker.

/// An advertised address of a broker.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EndpointRecord {
    /// The listener's name, e.g. `PLAIN`.
    #[prost(string, tag = "1")]
    pub listener: String,
    #[prost(string, tag = "2")]
    pub host: String,
    #[prost(uint32, tag = "3")]
    pub port: u32,
    /// Kafka's id of the security protocol: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    #[prost(int32, tag = "4")]
    pub security_protocol: i32,
}

/// Kind 4. Replaces an earlier registration of the same broker id.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RegisterBrokerRecord {
    /// The broker.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The new broker epoch; higher than all earlier ones.
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
    /// 16 bytes: identifies the process.
    #[prost(bytes = "bytes", tag = "3")]
    pub incarnation: bytes::Bytes,
    /// 16 bytes: identifies the data folder.
    #[prost(bytes = "bytes", tag = "4")]
    pub directory_id: bytes::Bytes,
    /// The advertised addresses.
    #[prost(message, repeated, tag = "5")]
    pub endpoints: Vec<EndpointRecord>,
    /// The rack, if any.
    #[prost(string, optional, tag = "6")]
    pub rack: Option<String>,
    /// The kernel's boot id; empty if unknown. The next registration is compared with it (replication.md, "Proof of a
    /// clean stop").
    #[prost(string, tag = "7")]
    pub boot_id: String,
    /// Whether the broker starts fenced.
    #[prost(bool, tag = "8")]
    pub fenced: bool,
    /// The offset of the original registration record; `None` for this record's own offset. Used by snapshots.
    #[prost(int64, optional, tag = "9")]
    pub registered_at: Option<i64>,
    /// The offset at which the controlled shutdown began. Used by snapshots.
    #[prost(int64, optional, tag = "10")]
    pub shutting_down_at: Option<i64>,
    /// No new replicas are placed on the broker.
    #[prost(bool, tag = "11")]
    pub cordoned: bool,
    /// The highest feature level that the broker's version supports.
    #[prost(uint32, tag = "12")]
    pub supported_feature_level: u32,
    /// The version of the broker's software; empty if unknown.
    #[prost(string, tag = "13")]
    pub version: String,
    /// The path of its log directory; empty if unknown.
    #[prost(string, tag = "14")]
    pub log_dir: String,
    /// Maximum number of its replicas; 0 if unknown.
    #[prost(uint32, tag = "15")]
    pub max_replicas: u32,
    /// Maximum size of the metadata that it can hold; 0 if unknown.
    #[prost(uint32, tag = "16")]
    pub max_metadata_bytes: u32,
    /// The offset of the latest registration of this data directory under which the broker was unfenced, if any.
    #[prost(int64, optional, tag = "17")]
    pub last_unfenced_registration: Option<i64>,
}
