// SPDX-License-Identifier: Apache-2.0
//! AlterConfigs (key 33): replaces all settings of topics, brokers and other resources. Clients since Kafka 2.3 use
//! IncrementalAlterConfigs instead (KIP-339).

use odradek_wire_derive::Wire;

use super::AlterConfigsResourceResponse;
use crate::text::Text;

/// The new settings by resource.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct AlterConfigsRequest {
    pub resources: Vec<ReplacedConfigs>,
    /// Whether to only validate the request.
    pub validate_only: bool,
}

/// All new settings of one resource. Settings that are missing here get their defaults.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "AlterConfigsResource")]
pub struct ReplacedConfigs {
    /// [`super::ConfigResourceType`]
    pub resource_type: i8,
    /// Resource name; the broker id for a broker, or empty for all brokers.
    pub resource_name: Text,
    /// The settings.
    pub configs: Vec<ReplacedConfig>,
}

/// One setting.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "AlterableConfig")]
pub struct ReplacedConfig {
    /// Name of the setting.
    pub name: Text,
    /// New value.
    #[wire(nullable = "0+")]
    pub value: Option<Text>,
}

/// Results by resource.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct AlterConfigsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Resources.
    pub responses: Vec<AlterConfigsResourceResponse>,
}
