// SPDX-License-Identifier: Apache-2.0
//! ListConfigResources (key 74): lists resources that can have settings (KIP-1142). Version 0 lists only client metrics
//! subscriptions (KIP-714).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// The wanted types.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct ListConfigResourcesRequest {
    /// [`super::ConfigResourceType`]; all if empty.
    #[wire(versions = "1+")]
    pub resource_types: Vec<i8>,
}

/// The resources.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct ListConfigResourcesResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// The resources.
    pub config_resources: Vec<ConfigResource>,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ConfigResource {
    /// Its name.
    pub resource_name: Text,
    /// [`super::ConfigResourceType`]
    #[wire(versions = "1+", default = 16, ignorable)]
    pub resource_type: i8,
}
