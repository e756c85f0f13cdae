// SPDX-License-Identifier: Apache-2.0
//! AlterPartition: a leader proposes new ISRs (like Kafka's AlterPartition, KIP-497).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::ControllerResponseHeader;

/// ISR proposals of one leader.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterPartitionRequest {
    /// Broker id of the leader.
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// Epoch of the intended controller.
    pub controller_epoch: i64,
    /// Increases with each request of a broker registration.
    pub sequence: i64,
    /// Proposals by partition.
    pub partitions: Vec<ProposedPartitionState>,
}

/// A proposal for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ProposedPartitionState {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// Leader epoch of the sender.
    pub leader_epoch: i32,
    /// Partition epoch on which the proposal is based.
    pub partition_epoch: i32,
    /// Proposed ISR, including the leader.
    pub isr: Vec<ProposedMember>,
    /// Whether the leader is recovering from an unclean election.
    pub recovering: bool,
    /// The broker to which the leader hands the partition over; -1 for none.
    #[wire(tag = 0, tagged = "0+", default = -1)]
    pub successor: i32,
    /// Whether the leader cancels the requested hand-over.
    #[wire(tag = 1, tagged = "0+")]
    pub cancels_hand_over: bool,
}

/// A member of the proposed ISR.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ProposedMember {
    pub broker_id: i32,
    /// Broker epoch of the replica's fetches; -1 skips the check.
    #[wire(default = -1)]
    pub broker_epoch: i64,
}

/// Results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterPartitionResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
    /// 0, or an error for the whole request: 1 stale broker epoch, 2 outdated request, 3 too many partitions.
    pub error: i8,
    /// Results, in the order of the request.
    pub partitions: Vec<AlteredPartitionState>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlteredPartitionState {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// 0, or an error, in the order of the checks: 1 unknown topic id, 2 unknown partition, 3 not the controller,
    /// 4 fenced leader epoch, 5 not the leader, 6 stale partition epoch, 7 ISR contains other brokers than the
    /// replicas, 8 ISR without the leader, 9 recovering with other ISR members, 10 recovering after the end of the
    /// recovery, 11 ineligible replica, 12 accepted, but another broker is the leader now.
    pub error: i8,
    /// Broker id of the leader. With error 11 the ineligible replica.
    #[wire(default = -1)]
    pub leader: i32,
    /// Leader epoch. With error 4 the current one.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// New partition epoch. With error 6 the current one.
    #[wire(default = -1)]
    pub partition_epoch: i32,
    pub isr: Vec<i32>,
    /// Whether the leader is recovering.
    pub recovering: bool,
}
