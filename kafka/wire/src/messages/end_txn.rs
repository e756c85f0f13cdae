// SPDX-License-Identifier: Apache-2.0
//! EndTxn (key 26): commits or aborts a transaction (KIP-98; v5: each transaction has its own epoch, KIP-890).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// The transaction and its result.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct EndTxnRequest {
    pub transactional_id: Text,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Whether the transaction is committed, not aborted.
    pub committed: bool,
}

/// The producer id and epoch of the next transaction.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-5", flexible = "3+")]
pub struct EndTxnResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Producer id, or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub producer_id: i64,
    /// Producer epoch, or -1.
    #[wire(versions = "5+", default = -1, ignorable)]
    pub producer_epoch: i16,
}
