// SPDX-License-Identifier: Apache-2.0
//! DescribeConfigs (key 32): settings of topics, brokers and other resources, and their sources.

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// Requests settings of resources.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-4", flexible = "4+")]
pub struct DescribeConfigsRequest {
    pub resources: Vec<DescribeConfigsResource>,
    /// Whether to include synonyms of each setting.
    pub include_synonyms: bool,
    /// Whether to include the documentation of each setting.
    #[wire(versions = "3+")]
    pub include_documentation: bool,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsResource {
    /// [`super::ConfigResourceType`]
    pub resource_type: i8,
    /// Resource name; the broker id for a broker.
    pub resource_name: Text,
    /// Names of the settings; null requests all.
    #[wire(nullable = "0+")]
    pub configuration_keys: Option<Vec<Text>>,
}

/// The settings of each resource.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-4", flexible = "4+")]
pub struct DescribeConfigsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Resources.
    pub results: Vec<DescribeConfigsResult>,
}

/// The settings of one resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsResult {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// [`super::ConfigResourceType`]
    pub resource_type: i8,
    /// Resource name; the broker id for a broker.
    pub resource_name: Text,
    /// The settings.
    pub configs: Vec<DescribeConfigsResourceResult>,
    /// Only from Odradek, for the resource type `Mirror`: the named mirror, or all of them if the name is empty.
    #[wire(versions = "4+", tag = 10000, tagged = "4+", ignorable)]
    pub mirrors: Vec<super::MirrorDescription>,
}

/// One setting.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsResourceResult {
    /// Name of the setting.
    pub name: Text,
    /// Value; null if it is sensitive or not set.
    #[wire(nullable = "0+")]
    pub value: Option<Text>,
    /// Whether the setting is read-only.
    pub read_only: bool,
    /// [`ConfigSource`], or -1.
    #[wire(default = -1)]
    pub config_source: i8,
    /// Whether the value is sensitive.
    pub is_sensitive: bool,
    /// Synonyms of the setting.
    pub synonyms: Vec<DescribeConfigsSynonym>,
    /// 1 boolean, 2 string, 3 int, 4 short, 5 long, 6 double, 7 list, 8 class, 9 password; 0 unknown.
    #[wire(versions = "3+", ignorable)]
    pub config_type: i8,
    /// Documentation of the setting, or null.
    #[wire(versions = "3+", nullable = "0+", ignorable)]
    pub documentation: Option<Text>,
}

/// A synonym of a setting, in order of precedence.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsSynonym {
    /// Name of the synonym.
    pub name: Text,
    /// The value, or null.
    #[wire(nullable = "0+")]
    pub value: Option<Text>,
    /// [`ConfigSource`]
    pub source: i8,
}

protocol_enum! {
    /// Where the value of a setting comes from (`DescribeConfigsResponse.ConfigSource`).
    ConfigSource {
        /// The topic itself.
        Topic = 1,
        /// Dynamic settings of the broker.
        DynamicBroker = 2,
        /// Dynamic settings of all brokers.
        DynamicDefaultBroker = 3,
        /// The broker's configuration file.
        StaticBroker = 4,
        Default = 5,
        BrokerLogger = 6,
        ClientMetrics = 7,
        Group = 8,
    }
}
