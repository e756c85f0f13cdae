// SPDX-License-Identifier: Apache-2.0
//! FindTransactions: asks transaction coordinators which producers have a transaction that includes a partition. The
//! partition's leader aborts a transaction that no coordinator knows.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Asks the coordinators of several partitions of `__transaction_state`.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct FindTransactionsRequest {
    /// The partitions of `__transaction_state`.
    pub journals: Vec<i32>,
    /// Topic of the partition in question.
    pub topic: Text,
    /// Its index.
    pub partition: i32,
    /// The producers in question.
    pub producer_ids: Vec<i64>,
}

/// What the coordinators know.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct FindTransactionsResponse {
    /// The requested journals whose coordinator is on this broker and was not replaced.
    pub journals: Vec<i32>,
    /// Producers whose transaction includes the partition: it is open, or the partition needs its marker.
    pub producer_ids: Vec<i64>,
}
