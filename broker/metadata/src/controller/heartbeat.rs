// SPDX-License-Identifier: Apache-2.0
//! What a broker reports to the controller with each heartbeat.

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicIdPartition};

/// A heartbeat of a broker to the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The broker.
    pub broker_id: BrokerId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The offset after the last metadata record that the broker has applied.
    pub metadata_end: Offset,
    /// The broker asks to be fenced: it has not recovered yet, or its disk failed.
    pub wants_fence: bool,
    /// The broker asks for a controlled shutdown.
    pub wants_shutdown: bool,
    /// Where the broker's logs of partitions without a leader end, if it is in their
    /// [last known ISR](crate::PartitionImage::last_known_isr).
    pub leaderless_logs: Vec<LeaderlessLog>,
}

/// A broker's log of a partition without a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderlessLog {
    /// The partition.
    pub key: TopicIdPartition,
    /// The partition's leader epoch. The log does not change while the partition has this epoch.
    pub leader_epoch: LeaderEpoch,
    /// Where the log ends.
    pub end: ReplicaLogEnd,
}

/// The end of a replica's log. The greater of two ends belongs to the more advanced log, as in Raft.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReplicaLogEnd {
    /// The leader epoch of the last record, -1 without records.
    pub last_epoch: LeaderEpoch,
    /// The log end offset.
    pub offset: Offset,
}
