// SPDX-License-Identifier: Apache-2.0
//! Decides whether a replica's committed records must be on every leader, or whether an unclean election may have given them up
//! (docs/protocol/replication.md, "Keeping committed records on a follower").

use odradek_model::{LeaderEpoch, Offset};

use crate::Log;

/// What a replica knows about the last record below its high watermark.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommittedEpochs {
    /// The leader epoch of that record.
    pub written_in: LeaderEpoch,
    /// The latest epoch whose leader is known to have had that record. At least `written_in`.
    pub confirmed_in: LeaderEpoch,
    /// Whether the topic sets `unclean.leader.election.enable`.
    pub allows_loss: bool,
}

impl CommittedEpochs {
    /// `later_epochs` are the log's epoch at the high watermark, whose leader had all earlier records, and the epoch that
    /// [`odradek_log::Log::confirmed_in`] returns.
    pub fn new(written_in: LeaderEpoch, later_epochs: [Option<LeaderEpoch>; 2], allows_loss: bool) -> Self {
        let confirmed_in = later_epochs.into_iter().flatten().fold(written_in, LeaderEpoch::max);
        Self { written_in, confirmed_in, allows_loss }
    }

    /// Whether the replica must keep the record even if its leader lacks it. The partition's latest unclean election, which had
    /// `unclean_epoch`, may have given up a record that no leader has confirmed since.
    pub fn must_be_kept(self, unclean_epoch: LeaderEpoch) -> bool {
        !self.allows_loss && self.confirmed_in >= unclean_epoch
    }
}

/// Whether the log has records below `end`, but nothing in its files shows that the winner of the unclean election had them.
pub(crate) fn predates_election(log: &Log, end: Offset, unclean_epoch: LeaderEpoch) -> bool {
    log.local_start().0 < end
        && log.epoch_at(end - 1).max(log.confirmed_in()).is_some_and(|epoch| epoch < unclean_epoch)
}
