// SPDX-License-Identifier: Apache-2.0
//! GetTelemetrySubscriptions (key 71): tells a client which of its metrics to push (KIP-714).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Asks which metrics the cluster wants.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct GetTelemetrySubscriptionsRequest {
    /// Zero if no broker has given the client an id yet.
    pub client_instance_id: Uuid,
}

/// What to push, and how.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct GetTelemetrySubscriptionsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// The id in the request, or a new one.
    pub client_instance_id: Uuid,
    /// Pushes repeat it, so that a broker notices an outdated subscription.
    pub subscription_id: i32,
    /// Ids of codecs, beginning with the preferred one.
    pub accepted_compression_types: Vec<i8>,
    /// Time between two pushes, in milliseconds.
    pub push_interval_ms: i32,
    /// Maximum size of a payload.
    pub telemetry_max_bytes: i32,
    /// Whether sums count from the previous push rather than from the client's start.
    pub delta_temporality: bool,
    /// Prefixes of names, or only `*` for all metrics.
    pub requested_metrics: Vec<Text>,
}
