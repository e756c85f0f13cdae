// SPDX-License-Identifier: Apache-2.0
//! State of a leader in one leader epoch: replicas, ISR, and the followers' progress. Must not depend on the log or on
//! waiting requests.

mod hand_over;
mod high_watermark;
mod isr;

use std::collections::BTreeMap;

use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, Offset, PartitionEpoch};

pub(crate) use self::hand_over::{HandOver, HandOverStep, LogProgress};
pub use self::hand_over::{HandOverEnd, HandOverOutcome, HandOverRequest};
use self::isr::PendingChange;
pub use self::isr::{HandOverProposal, IsrChange, IsrChangeOutcome, IsrMember};
use crate::progress::FollowerProgress;

/// Where a leader's records come from. It changes only with the leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LeaderInput {
    /// From clients and coordinators. The leader assigns the offsets.
    Producers,
    /// From another cluster, with their offsets ([`crate::Partition::enqueue_mirrored`]).
    Mirror,
}

/// The metadata of a partition that this broker leads.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Leadership {
    /// Rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// Rises with each change of the partition.
    pub partition_epoch: PartitionEpoch,
    /// The leader epoch of the latest unclean election.
    pub unclean_epoch: LeaderEpoch,
    /// Where the records of this leader epoch come from.
    pub input: LeaderInput,
    /// The first leader epoch after the latest end of a mirror. The batches of earlier epochs may come from its source.
    pub ended_epoch: Option<LeaderEpoch>,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas, including this broker.
    pub in_sync: Vec<BrokerId>,
    /// Set while the controller asks this leader to hand over. Boxed, since that is rare.
    pub hand_over: Option<Box<HandOverRequest>>,
}

/// State of a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    /// This broker.
    pub(crate) local: BrokerId,
    /// The committed metadata.
    pub(crate) leadership: Leadership,
    /// Start offset of this leader epoch: the log end at the time of the election.
    pub(crate) epoch_start_offset: Offset,
    /// All other replicas. Boxed, since a node of the map has space for eleven.
    pub(crate) followers: BTreeMap<BrokerId, Box<FollowerProgress>>,
    /// The ISR change without a known outcome. Boxed, since few partitions have one.
    pub(crate) pending: Option<Box<PendingChange>>,
    /// The progress of the hand-over that [`Leadership::hand_over`] requests.
    pub(crate) hand_over: Option<Box<HandOver>>,
    /// ISR changes sent for the current partition epoch.
    pub(crate) attempts: u32,
    /// Whether compaction keeps tombstones and markers, because a new backup is being read from the log.
    pub(crate) holds_removals: bool,
    /// The offset below which compaction stays, because a backup's cut ends there.
    pub(crate) compaction_limit: Option<Offset>,
}

impl Leader {
    /// State at the start of a leader epoch.
    pub(crate) fn new(local: BrokerId, leadership: Leadership, epoch_start_offset: Offset, now: MonotonicTime) -> Self {
        let mut leader = Self {
            local,
            leadership: Leadership { replicas: Vec::new(), in_sync: Vec::new(), hand_over: None, ..leadership },
            epoch_start_offset,
            followers: BTreeMap::new(),
            pending: None,
            hand_over: None,
            attempts: 0,
            holds_removals: false,
            compaction_limit: None,
        };
        leader.update(leadership, now);
        leader
    }

    /// Applies newer metadata of the same leader epoch. This settles a pending ISR change: it was committed, or the
    /// controller refuses it because the partition epoch has risen.
    pub(crate) fn update(&mut self, leadership: Leadership, now: MonotonicTime) {
        assert_eq!(self.leadership.input, leadership.input, "the input changes only with the leader epoch");
        self.followers.retain(|broker, _| leadership.replicas.contains(broker));
        for broker in leadership.replicas.iter().filter(|broker| **broker != self.local) {
            let in_sync = leadership.in_sync.contains(broker);
            self.followers.entry(*broker).or_insert_with(|| Box::new(FollowerProgress::new(in_sync, now)));
        }
        self.leadership = leadership;
        self.pending = None;
        self.attempts = 0;
    }

    /// The effective `min.insync.replicas`: at most the number of replicas (replication.md, "High watermark").
    pub(crate) fn min_in_sync(&self, configured: i32) -> usize {
        usize::try_from(configured).unwrap_or(0).clamp(1, self.leadership.replicas.len().max(1))
    }

    /// Whether the committed ISR is large enough for `acks=all` and for the high watermark to rise.
    pub(crate) fn has_enough_in_sync(&self, configured: i32) -> bool {
        self.leadership.in_sync.len() >= self.min_in_sync(configured)
    }
}
