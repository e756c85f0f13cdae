// SPDX-License-Identifier: Apache-2.0
//! InitProducerId (key 22): an id and epoch for an idempotent or transactional producer (KIP-360).
//! Version 6 (two-phase commit, KIP-939) is unstable in Kafka 4.4 and not supported.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests a producer id, or the next epoch of one.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "2+")]
pub struct InitProducerIdRequest {
    /// Transactional id, or null.
    #[wire(nullable = "0+")]
    pub transactional_id: Option<Text>,
    /// Transaction timeout in milliseconds.
    pub transaction_timeout_ms: i32,
    /// Current producer id, or -1 (KIP-360).
    #[wire(versions = "3+", default = -1)]
    pub producer_id: i64,
    /// Current producer epoch, or -1.
    #[wire(versions = "3+", default = -1)]
    pub producer_epoch: i16,
}

/// A producer id and its epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "2+")]
pub struct InitProducerIdResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Producer id, or -1.
    #[wire(default = -1)]
    pub producer_id: i64,
    pub producer_epoch: i16,
}
