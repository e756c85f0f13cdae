// SPDX-License-Identifier: Apache-2.0
//! The committed records of a partition, as the leader of one epoch holds them.

use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_share::LogView;

/// Rises with each record of a run. Unlike an offset, it is not used again after a truncation.
pub(super) type JobId = u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecordKind {
    Committed,
    Aborted,
    /// The end of a transaction.
    Marker,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    pub(super) id: JobId,
    pub(super) offset: Offset,
    /// The first offset of its batch.
    pub(super) batch: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) timestamp: Timestamp,
    pub(super) kind: RecordKind,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) leader: usize,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start: Offset,
    /// By offset, also those below the start.
    pub(super) jobs: Vec<Job>,
}

impl Log {
    pub(super) fn end(&self) -> Offset {
        self.jobs.len() as Offset
    }

    pub(super) fn view(&self) -> LogView {
        LogView { leader_epoch: self.leader_epoch, start: self.start, end: self.end() }
    }

    pub(super) fn job(&self, offset: Offset) -> Option<Job> {
        self.jobs.get(usize::try_from(offset).ok()?).copied()
    }

    pub(super) fn retained(&self) -> &[Job] {
        &self.jobs[self.start as usize..]
    }

    /// The batch with the offset, and all later ones.
    pub(super) fn batches_from(&self, offset: Offset) -> impl Iterator<Item = &[Job]> {
        let first = self.job(offset).map_or(self.end(), |job| job.batch);
        self.jobs[first as usize..].chunk_by(|one, next| one.batch == next.batch)
    }

    pub(super) fn epoch_end(&self, epoch: LeaderEpoch) -> Offset {
        self.jobs.partition_point(|job| job.leader_epoch <= epoch) as Offset
    }
}
