// SPDX-License-Identifier: Apache-2.0
//! The epoch record, which is the first record that each new controller writes (docs/protocol/coordination.md,
//! "Starting an epoch").

/// Kind 1. A controller takes decisions only once this record of its own epoch is committed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ControllerChangeRecord {
    /// The controller epoch: `leaseTransitions` of the Lease.
    #[prost(int64, tag = "1")]
    pub controller_epoch: i64,
    /// The controller's broker id.
    #[prost(int32, tag = "2")]
    pub broker_id: i32,
    /// Identifies the process: `holderIdentity` of the Lease is `<broker id>/<incarnation>`.
    #[prost(string, tag = "3")]
    pub incarnation: String,
    /// Voters that an administrator excluded as permanently lost, written as in the Lease; usually empty. Committed
    /// records may be lost with them, so this record also raises all epochs and removes all leaders and ISRs
    /// (`image/voter_exclusion.rs`).
    #[prost(string, repeated, tag = "4")]
    pub excluded_voters: Vec<String>,
}
