// SPDX-License-Identifier: Apache-2.0
//! MayStop: returns the partitions that would become unavailable or lose redundancy if a broker stopped. Any
//! broker may send it.

use odradek_wire_derive::Wire;

use super::ControllerResponseHeader;
use crate::text::Text;

/// Requests whether a broker may stop.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct MayStopRequest {
    pub broker_id: i32,
}

/// The affected partitions. If none is blocking, the broker may stop.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct MayStopResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
    /// 0, or 1 if the broker is not registered. The other fields are then unset.
    pub error: i8,
    /// Number of partitions that will tolerate the stop later.
    pub blocking_count: u32,
    /// The first of them.
    pub blocking: Vec<AffectedPartitionState>,
    /// Number of partitions that never tolerate a stop of the broker.
    pub waived_count: u32,
    /// The first of them.
    pub waived: Vec<AffectedPartitionState>,
    /// Whether the broker is cordoned.
    #[wire(tag = 0, tagged = "0+")]
    pub cordoned: bool,
    /// Number of partitions with a replica on the broker.
    #[wire(tag = 1, tagged = "0+")]
    pub replicas: u32,
    /// Whether the broker is a voter of the metadata log.
    #[wire(tag = 2, tagged = "0+")]
    pub is_voter: bool,
}

/// An affected partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AffectedPartitionState {
    /// Topic name.
    pub topic: Text,
    /// Partition index.
    pub partition: i32,
    /// Reason: 1 sole replica, 2 last in-sync replica, 3 last eligible replica, 4 below `min.insync.replicas`, 5 too
    /// few voters of the metadata log.
    pub reason: i8,
    /// With reason 4 the remaining number of in-sync replicas.
    pub in_sync_left: u32,
    /// With reason 4 the required number of in-sync replicas.
    pub in_sync_needed: u32,
}
