// SPDX-License-Identifier: Apache-2.0
//! AddOffsetsToTxn (key 25): adds the committed offsets of a group to a transaction (KIP-98).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// The transaction and the group.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-4", flexible = "3+")]
pub struct AddOffsetsToTxnRequest {
    pub transactional_id: Text,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Id of the group.
    pub group_id: Text,
}

/// The result.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-4", flexible = "3+")]
pub struct AddOffsetsToTxnResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
