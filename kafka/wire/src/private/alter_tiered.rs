// SPDX-License-Identifier: Apache-2.0
//! AlterTiered: a leader proposes changes to its tiered partitions, such as a new object or a higher log start.

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::ControllerResponseHeader;

/// The proposals of one leader.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterTieredRequest {
    /// Broker id of the leader.
    pub broker_id: i32,
    /// The epoch of the leader's registration.
    pub broker_epoch: i64,
    /// At most 1,000 proposals.
    pub proposals: Vec<ProposedTieredChange>,
}

/// A proposal for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ProposedTieredChange {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// Leader epoch of the sender.
    pub leader_epoch: i32,
    /// The version of the tiered state on which the proposal is based.
    pub state_version: i64,
    /// 1 commits `state`, 2 moves the leadership to `new_leader`, and 3 begins a bucket conflict with `conflict_id`.
    pub kind: i8,
    /// The next state, encoded as the metadata record `TieredPartition`.
    pub state: Bytes,
    /// Broker id of an in-sync replica.
    pub new_leader: i32,
    /// A positive random number.
    pub conflict_id: i64,
    /// The partition epoch in which the sender has checked the other replicas, for a step of switching off.
    #[wire(tag = 0, tagged = "0+")]
    pub partition_epoch: i32,
}

/// Confirms that the controller has seen the proposals. The leader learns their outcomes from the metadata.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterTieredResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
}
