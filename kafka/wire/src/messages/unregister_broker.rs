// SPDX-License-Identifier: Apache-2.0
//! UnregisterBroker (key 64): removes a broker from the cluster (KIP-631).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Unregisters a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct UnregisterBrokerRequest {
    /// Id of the broker.
    pub broker_id: i32,
}

/// Result of an unregistration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct UnregisterBrokerResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
}
