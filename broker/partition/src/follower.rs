// SPDX-License-Identifier: Apache-2.0
//! The state of a follower: its leader, its next request, and where to truncate a log that diverges from the leader's
//! (`AbstractFetcherThread`).
//!
//! This module only makes decisions, and must not touch the log.

use std::ops::Range;

use bytes::Bytes;
use odradek_log::EpochEntry;
use odradek_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};

use crate::leader::LeaderInput;

/// The metadata of a partition that another broker leads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Followership {
    pub leader: BrokerId,
    /// Rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// Rises with each change of the partition.
    pub partition_epoch: PartitionEpoch,
    /// Whether the ISR has all replicas.
    pub is_fully_replicated: bool,
    /// The leader epoch of the latest election that may have lost committed records.
    pub unclean_epoch: LeaderEpoch,
    /// Where the leader's records come from.
    pub input: LeaderInput,
}

/// Committed records that a follower keeps although its leader lacks them (replication.md, "Older copies of a volume").
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RefusedTruncation {
    /// The leader that lacks the records.
    pub leader: BrokerId,
    /// From where the leader's log differs, up to the follower's high watermark.
    pub offsets: Range<Offset>,
}

/// Identifies a request to the leader. Only the response to the latest request counts: a late one could truncate
/// records that the leader has counted since.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestNumber(pub u64);

/// A Fetch request to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FetchPlan {
    /// Number of the request.
    pub number: RequestNumber,
    pub leader: BrokerId,
    /// Leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// Log end offset of the follower.
    pub fetch_offset: Offset,
    /// Latest leader epoch in the follower's log; `None` (-1) if there is none.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Log start offset of the follower, as far as it is stored.
    pub log_start_offset: Offset,
}

/// A ListOffsets request for the leader's log start and end (-2, and -1 without isolation).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct OffsetsPlan {
    /// Number of the request.
    pub number: RequestNumber,
    pub leader: BrokerId,
    /// Leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
}

/// What a follower does next. Each step voids the request of the step before.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FollowerStep {
    /// Send this Fetch request.
    Fetch(FetchPlan),
    /// Send this ListOffsets request.
    ListOffsets(OffsetsPlan),
    /// The log was or will be truncated, or the leader waits for its new start. Write the checkpoints and call
    /// [`crate::Partition::finish_checkpoint`] first.
    AwaitCheckpoint,
    /// `flush.messages=1`: the log must be flushed before the next fetch. Ask for the next step after
    /// [`crate::Partition::complete_flush`].
    AwaitFlush,
    /// A job writes to the log. Ask for the next step after its end ([`crate::Partition::take_awaited_step`]).
    AwaitWrite,
    /// Nothing before the metadata has a new leader epoch; nothing ever if the replica is no follower or is closed.
    Nothing,
}

/// The leader's response to a fetch. After any other error (6, 75, 3, 100, 103, 56, a lost connection) the caller
/// waits `replica.fetch.backoff.ms` before the next step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaderFetchResponse {
    /// Records, possibly none.
    Records {
        /// Batches from the offset on. The first may start below it, the last may be incomplete.
        records: Bytes,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start_offset: Offset,
    },
    /// The logs diverge. This is the largest epoch in the leader's log at or below the follower's last one.
    Diverging {
        epoch: LeaderEpoch,
        /// The offset at which it ends in the leader's log.
        end_offset: Offset,
    },
    /// OFFSET_OUT_OF_RANGE 1.
    OutOfRange,
    /// FENCED_LEADER_EPOCH 74: the metadata has a newer leader epoch.
    Fenced,
}

/// Response to a [`OffsetsPlan`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderOffsets {
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The leader epoch at that offset, if the leader knows it.
    pub start_epoch: Option<LeaderEpoch>,
    /// The leader's log end offset, committed or not.
    pub log_end: Offset,
}

/// Where a follower of a tiered partition restarts its log, with the leader's state at that offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TieredRestart {
    /// The generation of the leader's tiered state.
    pub generation: i64,
    /// The first offset to fetch.
    pub offset: Offset,
    /// The encoded producer snapshot. It is empty if the leader cannot supply one.
    pub producers: Bytes,
    /// The leader epochs of the earlier records.
    pub epochs: Vec<EpochEntry>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Phase {
    Fetching,
    /// The last fetch was out of range.
    OutOfRange,
    /// The leader has said that the logs diverge at offset 0. The start of its log tells whether it has compacted its log, or lost it.
    DivergesAtStart,
    /// The leader has a newer leader epoch.
    Fenced,
}

/// State of a follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Follower {
    pub(crate) following: Followership,
    pub(crate) phase: Phase,
    /// The request in flight.
    pub(crate) pending: Option<FollowerStep>,
    /// Where the log will be truncated. The checkpoints have no higher offsets: if the process ended between the
    /// truncation and the checkpoints after it, the next start would take the log for damaged.
    pub(crate) planned_end: Option<Offset>,
    /// The log start of a tiered partition according to the leader, whose metadata may be newer than this broker's. A leader
    /// that awaits a deletion answers each fetch at once until the follower reports this offset. The metadata shows the offset
    /// before it shows the next leader epoch.
    pub(crate) tiered_log_start: Offset,
}

impl Follower {
    pub(crate) fn new(following: Followership) -> Self {
        Self { following, phase: Phase::Fetching, pending: None, planned_end: None, tiered_log_start: 0 }
    }
}

/// The offset to truncate to. `leader` is an epoch and its end in the leader's log, `own` the largest epoch of the
/// follower's log at or below that epoch, with its end, and `own_end` the log end. If the follower's log does not
/// have the leader's epoch, it is truncated to the end of the next lower one, and the next fetch asks about that.
pub(crate) fn truncation_offset(
    leader: (LeaderEpoch, Offset),
    own: Option<(LeaderEpoch, Offset)>,
    own_end: Offset,
) -> Offset {
    let (epoch, leader_end) = leader;
    match own {
        Some((own_epoch, own_epoch_end)) if own_epoch != epoch => own_epoch_end.min(own_end),
        Some((_, own_epoch_end)) => own_epoch_end.min(leader_end).min(own_end),
        None => leader_end.min(own_end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cut_is_where_both_logs_may_still_be_equal() {
        for (leader, own, own_end, expected) in [
            // Both logs have the epoch: the smaller end.
            ((3, 20), Some((3, 25)), 30, 20),
            ((3, 30), Some((3, 25)), 40, 25),
            // The follower's log does not have the leader's epoch: back to the end of the next lower one.
            ((4, 30), Some((3, 25)), 40, 25),
            ((4, 10), Some((3, 25)), 40, 25),
            // The follower's log has no epochs.
            ((4, 10), None, 40, 10),
            ((4, 50), None, 40, 40),
        ] {
            assert_eq!(truncation_offset(leader, own, own_end), expected, "{leader:?} {own:?} {own_end}");
        }
    }
}
