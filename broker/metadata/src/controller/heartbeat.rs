// SPDX-License-Identifier: Apache-2.0
//! What a broker reports to the controller with each heartbeat.

use odradek_model::{BrokerEpoch, BrokerId, EndRecovery, LeaderEpoch, Offset, TopicIdPartition};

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
    /// The broker's logs of the partitions without a leader for whose election it is a candidate.
    pub leaderless_logs: Vec<LeaderlessLog>,
    /// The totals of the broker's load report; `None` if it has no current ones.
    pub load: Option<HeartbeatLoad>,
}

impl Heartbeat {
    /// The heartbeat of a broker that asks for nothing, and reports neither logs nor load.
    pub fn new(broker_id: BrokerId, broker_epoch: BrokerEpoch, metadata_end: Offset) -> Self {
        let (wants_fence, wants_shutdown) = (false, false);
        Self {
            broker_id,
            broker_epoch,
            metadata_end,
            wants_fence,
            wants_shutdown,
            leaderless_logs: Vec::new(),
            load: None,
        }
    }
}

/// What the controller needs from a broker's load report to place new partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HeartbeatLoad {
    /// The hourly load that the partitions which the sender leads cause on each broker. The sender's own entry includes the
    /// reads that it serves within its rack. The list has at most [`Self::MAX_BROKERS`] entries.
    pub caused: Vec<(BrokerId, u64)>,
    /// The sender's `balance.min.load`.
    pub min_load: u64,
    /// Whether new replicas should avoid the sender's volume.
    pub is_volume_full: bool,
}

impl HeartbeatLoad {
    /// Maximum length of `caused`. It limits the controller's copy to 16 KB for each registered broker.
    pub const MAX_BROKERS: usize = 1000;
}

/// A broker's log of a partition without a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderlessLog {
    /// The partition.
    pub key: TopicIdPartition,
    /// The partition's leader epoch. The log does not change while the partition has this epoch, except that a lost log grows
    /// while it [recovers its end](crate::PartitionImage::has_lost_candidate).
    pub leader_epoch: LeaderEpoch,
    /// The state of the log.
    pub log: ReplicaLog,
}

/// What the controller compares of the logs of a partition's replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaLog {
    /// Where the log ends.
    pub end: ReplicaLogEnd,
    /// The log start offset; 0 if the broker's version does not report it.
    pub log_start: Offset,
    /// The replica knows that the records below this offset are committed; 0 if the broker's version does not report it.
    pub high_watermark: Offset,
    /// Where the leader epochs before the last one end in this log, the latest first; at most [`Self::MAX_EARLIER_EPOCHS`].
    pub earlier_epochs: Vec<ReplicaLogEnd>,
    /// Where a damaged log ended before it lost its last records. Only a clean stop leaves the exact offset; otherwise it is
    /// [`Offset::MAX`]. The leader epoch is -1 if it is unknown. `None` if the log has no trace of later records.
    pub former_end: Option<ReplicaLogEnd>,
    /// How far the log has recovered that end; `None` if it has no cut files.
    pub end_recovery: Option<EndRecovery>,
}

impl ReplicaLog {
    /// Keeps the heartbeat of a broker with 100,000 leaderless partitions near 10 MB. A log that is further behind than this
    /// is recognised by the high watermark of the other log.
    pub const MAX_EARLIER_EPOCHS: usize = 4;

    /// Orders logs by how advanced they are. Of two logs with the same end, the one with the higher start is the newer one: the
    /// other one still has records that were deleted.
    pub(super) fn progress(&self) -> (ReplicaLogEnd, Offset) {
        (self.end, self.log_start)
    }

    /// Whether `other` is known to be a prefix of this log. A leader epoch has one leader, so two logs that have the same epoch
    /// at an offset are equal up to there. A log whose records are all deleted is a prefix too.
    pub(super) fn contains(&self, other: &Self) -> bool {
        let ReplicaLogEnd { last_epoch, offset } = other.end;
        let mut epochs = std::iter::once(&self.end).chain(&self.earlier_epochs);
        offset <= self.log_start || epochs.any(|own| own.last_epoch == last_epoch && own.offset >= offset)
    }
}

impl From<ReplicaLogEnd> for ReplicaLog {
    /// A log of which only the end is known.
    fn from(end: ReplicaLogEnd) -> Self {
        Self { end, log_start: 0, high_watermark: 0, earlier_epochs: Vec::new(), former_end: None, end_recovery: None }
    }
}

/// The end of a replica's log. The greater of two ends belongs to the more advanced log, as in Raft.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReplicaLogEnd {
    /// The leader epoch of the last record, -1 without records.
    pub last_epoch: LeaderEpoch,
    /// The log end offset.
    pub offset: Offset,
}
