// SPDX-License-Identifier: Apache-2.0
//! ConfirmLeadership: requests the leader epochs that another replica knows, so that a leader notices if it has
//! been replaced. Without partitions, it checks whether a broker is alive and has applied the metadata.

use odradek_wire_derive::Wire;
use uuid::Uuid;

/// Requests leader epochs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ConfirmLeadershipRequest {
    /// Partitions that the sender leads.
    pub partitions: Vec<LedPartition>,
    /// End offset of the metadata that the broker has to apply before it responds. It responds earlier if that takes
    /// too long.
    #[wire(tag = 0, tagged = "0+")]
    pub metadata_end: i64,
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct LedPartition {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
}

/// Leader epochs. Partitions are missing if the broker has no replica, or has not seen a leader since its start.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ConfirmLeadershipResponse {
    /// Leader epochs by partition.
    pub partitions: Vec<KnownLeadership>,
    /// Whether the broker has not applied the requested metadata yet.
    #[wire(tag = 0, tagged = "0+")]
    pub is_behind: bool,
    /// End offset of the broker's metadata log, including records that it does not know to be committed.
    #[wire(tag = 1, tagged = "0+")]
    pub metadata_log_end: i64,
}

/// Leader epoch of a replica.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct KnownLeadership {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// Highest leader epoch since the start of the broker.
    pub leader_epoch: i32,
}
