// SPDX-License-Identifier: Apache-2.0
//! IncrementalAlterConfigs (key 44): changes single settings of topics, brokers and other resources (KIP-339).

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// Configuration changes by resource.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "1+")]
pub struct IncrementalAlterConfigsRequest {
    pub resources: Vec<AlterConfigsResource>,
    /// Whether to only validate the request.
    pub validate_only: bool,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterConfigsResource {
    /// [`super::ConfigResourceType`]
    pub resource_type: i8,
    /// Resource name; the broker id for a broker, or empty for all brokers.
    pub resource_name: Text,
    /// The changes.
    pub configs: Vec<AlterableConfig>,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterableConfig {
    /// Name of the setting.
    pub name: Text,
    /// [`AlterConfigOp`]
    pub config_operation: i8,
    /// New value; null for a deletion.
    #[wire(nullable = "0+")]
    pub value: Option<Text>,
}

protocol_enum! {
    /// How a setting changes (`AlterConfigOp.OpType`).
    AlterConfigOp {
        Set = 0,
        /// Removes the value, so that the default applies.
        Delete = 1,
        /// Adds items to a list.
        Append = 2,
        /// Removes items from a list.
        Subtract = 3,
    }
}

/// Results by resource.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "1+")]
pub struct IncrementalAlterConfigsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Resources.
    pub responses: Vec<AlterConfigsResourceResponse>,
    /// Only from Odradek, if the creation of a mirror is only validated: what that mirror would copy.
    #[wire(versions = "1+", tag = 10000, tagged = "1+", ignorable)]
    pub mirrors: Vec<super::MirrorDescription>,
}

/// Result for one resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterConfigsResourceResponse {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// [`super::ConfigResourceType`]
    pub resource_type: i8,
    /// Resource name; the broker id for a broker, or empty for all brokers.
    pub resource_name: Text,
}
