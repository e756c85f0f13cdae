// SPDX-License-Identifier: Apache-2.0
//! PushTelemetry (key 72): a client sends its own metrics (KIP-714).

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

/// The current metrics of a client.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct PushTelemetryRequest {
    /// From GetTelemetrySubscriptions.
    pub client_instance_id: Uuid,
    /// From GetTelemetrySubscriptions.
    pub subscription_id: i32,
    /// Whether this is the last push of a client that is closing.
    pub terminating: bool,
    /// Id of the payload's codec.
    pub compression_type: i8,
    /// The payload: OpenTelemetry's Protobuf message `MetricsData`.
    pub metrics: Bytes,
}

/// Whether the push was accepted.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct PushTelemetryResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
