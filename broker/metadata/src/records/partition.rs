// SPDX-License-Identifier: Apache-2.0
//! The complete state of a partition, written when it is created and at each change.

/// Kind 8. Replaces the previous state of the partition. The partitions of a topic are created in the order of their
/// indexes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionRecord {
    /// 16 bytes: the topic's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: bytes::Bytes,
    /// The index, from 0.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// Broker ids, the preferred leader first.
    #[prost(int32, repeated, tag = "3")]
    pub replicas: Vec<i32>,
    /// Broker ids of the in-sync replicas.
    #[prost(int32, repeated, tag = "4")]
    pub isr: Vec<i32>,
    /// Broker id, -1 for none.
    #[prost(int32, tag = "5")]
    pub leader: i32,
    /// Rises with each change of the leader; never falls for a topic id.
    #[prost(int32, tag = "6")]
    pub leader_epoch: i32,
    /// Rises with each record of the partition.
    #[prost(int32, tag = "7")]
    pub partition_epoch: i32,
    /// Broker ids of the eligible leader replicas outside the ISR (KIP-966).
    #[prost(int32, repeated, tag = "8")]
    pub elr: Vec<i32>,
    /// The replicas that a reassignment adds.
    #[prost(int32, repeated, tag = "9")]
    pub adding: Vec<i32>,
    /// The replicas that a reassignment removes when it completes.
    #[prost(int32, repeated, tag = "10")]
    pub removing: Vec<i32>,
    /// The leader was elected although it may lack committed records, and has not recovered yet.
    #[prost(bool, tag = "11")]
    pub recovering: bool,
    /// The replicas whose log was lost or found damaged since they were last in sync.
    #[prost(int32, repeated, tag = "12")]
    pub lost_logs: Vec<i32>,
    /// The replicas that have left the ISR since its leader last changed it, in the order in which they left.
    #[prost(message, repeated, tag = "13")]
    pub last_known_isr: Vec<LastKnownReplicaRecord>,
    /// The replicas whose volume is, or may be, an older copy.
    #[prost(message, repeated, tag = "14")]
    pub doubted: Vec<DoubtedReplicaRecord>,
    /// The leader epoch of the latest election that may have lost committed records. If it is absent, it is the leader epoch
    /// of this record.
    #[prost(int32, optional, tag = "15")]
    pub unclean_epoch: Option<i32>,
    /// The leader epoch in which the leader last changed. If it is absent, it is the leader epoch of this record. Only the first
    /// record of a partition needs it, as in a snapshot, since the image derives it from the later records.
    #[prost(int32, optional, tag = "16")]
    pub leader_since: Option<i32>,
    /// Broker ids of the in-sync replicas to which the leader is asked to hand the partition over, the best one first.
    #[prost(int32, repeated, tag = "17")]
    pub successors: Vec<i32>,
    /// Whether that hand-over has to happen even if no successor catches up.
    #[prost(bool, tag = "18")]
    pub is_hand_over_required: bool,
}

/// A replica whose volume is, or may be, an older copy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DoubtedReplicaRecord {
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The offset of [`Doubt::Unconfirmed`](crate::Doubt::Unconfirmed). Absent if the volume is known to be an older copy.
    #[prost(int64, optional, tag = "2")]
    pub unconfirmed_since: Option<i64>,
}

/// A replica that has left the ISR.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LastKnownReplicaRecord {
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// Whether the replica was the leader.
    #[prost(bool, tag = "2")]
    pub was_leader: bool,
    /// The controller epoch of the record with which the replica left the ISR, and later the ELR. With `left_at_end` 0
    /// it is this record.
    #[prost(int64, tag = "3")]
    pub left_at_epoch: i64,
    /// The offset after that record.
    #[prost(int64, tag = "4")]
    pub left_at_end: i64,
}
