// SPDX-License-Identifier: Apache-2.0
//! ListTransactions (key 66): the transactional ids that one broker coordinates (KIP-664; v1: duration, KIP-994; v2:
//! pattern, KIP-1152).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests the transactional ids that match all filters.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct ListTransactionsRequest {
    /// States to list; empty lists all.
    pub state_filters: Vec<Text>,
    /// Producer ids to list; empty lists all.
    pub producer_id_filters: Vec<i64>,
    /// Lists only transactions that have been open for longer, in milliseconds; negative lists all.
    #[wire(versions = "1+", default = -1)]
    pub duration_filter: i64,
    /// Regular expression that the transactional ids match; null or empty lists all.
    #[wire(versions = "2+", nullable = "2+", default = None)]
    pub transactional_id_pattern: Option<Text>,
}

/// The transactional ids.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct ListTransactionsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// States of the request that the broker does not know.
    pub unknown_state_filters: Vec<Text>,
    /// Transactional ids with their states.
    pub transaction_states: Vec<ListedTransaction>,
}

/// One transactional id.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TransactionState")]
pub struct ListedTransaction {
    pub transactional_id: Text,
    pub producer_id: i64,
    /// State, for example `Ongoing` (`TransactionState`).
    pub transaction_state: Text,
}
