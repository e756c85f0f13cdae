// SPDX-License-Identifier: Apache-2.0
//! ApiVersions (key 18): supported APIs and features of a broker (KIP-35, KIP-511, KIP-584, KIP-1242).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the supported APIs; the first request on a connection.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct ApiVersionsRequest {
    /// Name of the client library.
    #[wire(versions = "3+", ignorable)]
    pub client_software_name: Text,
    /// Version of the client library.
    #[wire(versions = "3+", ignorable)]
    pub client_software_version: Text,
    /// Cluster id that the client expects, or null (KIP-1242).
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub cluster_id: Option<Text>,
    /// Broker id that the client expects, or -1 (KIP-1242).
    #[wire(versions = "5+", default = -1, ignorable)]
    pub node_id: i32,
}

/// Supported APIs and features. The response header never has tagged fields.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct ApiVersionsResponse {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// The APIs.
    pub api_keys: Vec<ApiVersion>,
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Features that the broker supports.
    #[wire(versions = "3+", tag = 0, tagged = "3+", ignorable)]
    pub supported_features: Vec<SupportedFeatureKey>,
    /// Version of the finalized features, or -1 if unknown.
    #[wire(versions = "3+", tag = 1, tagged = "3+", default = -1, ignorable)]
    pub finalized_features_epoch: i64,
    /// Finalized features of the cluster.
    #[wire(versions = "3+", tag = 2, tagged = "3+", ignorable)]
    pub finalized_features: Vec<FinalizedFeatureKey>,
    /// Used during a migration from ZooKeeper; always false.
    #[wire(versions = "3+", tag = 3, tagged = "3+", ignorable)]
    pub zk_migration_ready: bool,
}

/// The versions of one API.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ApiVersion {
    pub api_key: i16,
    /// Lowest version.
    pub min_version: i16,
    /// Highest version.
    pub max_version: i16,
}

/// Versions of a feature that the broker supports.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SupportedFeatureKey {
    /// Name of the feature.
    #[wire(versions = "3+")]
    pub name: Text,
    /// Lowest version.
    #[wire(versions = "3+")]
    pub min_version: i16,
    /// Highest version.
    #[wire(versions = "3+")]
    pub max_version: i16,
}

/// Finalized versions of a feature.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FinalizedFeatureKey {
    /// Name of the feature.
    #[wire(versions = "3+")]
    pub name: Text,
    /// Highest finalized version.
    #[wire(versions = "3+")]
    pub max_version_level: i16,
    /// Lowest finalized version.
    #[wire(versions = "3+")]
    pub min_version_level: i16,
}
