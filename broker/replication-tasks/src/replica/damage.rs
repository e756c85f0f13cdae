// SPDX-License-Identifier: Apache-2.0
//! The operations of a replica for the scrubber and for repairs.
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use odradek_log::{LogDamage, LogError, LogReader, ReadError, SegmentRepair, SegmentVerification, VerifiedSegment};
use odradek_model::{LeaderEpoch, Offset};
use odradek_replication::LogCondition;

use super::Replica;
use crate::repair_steps::{self, DamagedLog, ReadReplicaResponse};

/// The leader epochs in which a replica fetches. A damaged follower stops fetching, so that it cannot rejoin the ISR.
#[derive(Debug)]
pub(super) struct FetchEpochs {
    max: AtomicI32,
    last: AtomicI32,
}

impl FetchEpochs {
    pub(super) fn new(log: &LogReader) -> Self {
        Self { max: AtomicI32::new(if log.is_damaged() { -1 } else { LeaderEpoch::MAX }), last: AtomicI32::new(-1) }
    }

    /// Whether the replica may send a request in this epoch. To be called under the partition's lock.
    pub(super) fn admit(&self, epoch: LeaderEpoch) -> bool {
        let is_admitted = epoch <= self.max.load(Ordering::Relaxed);
        if is_admitted {
            self.last.store(epoch, Ordering::Relaxed);
        }
        is_admitted
    }
}

impl Replica {
    /// The condition of the log. Does no I/O.
    pub(crate) fn condition(&self) -> LogCondition {
        if self.status().is_offline {
            LogCondition::Offline
        } else if self.reader.is_damaged() {
            LogCondition::Damaged
        } else {
            LogCondition::Intact
        }
    }

    /// Whether the log is damaged, or was damaged when it was opened and does not fetch yet.
    pub(crate) fn needs_repair(&self) -> bool {
        self.reader.is_damaged() || self.fetch_epochs.max.load(Ordering::Relaxed) < LeaderEpoch::MAX
    }

    /// The ranges of offsets that cannot be read, in order.
    pub(crate) fn damage(&self) -> Vec<LogDamage> {
        self.reader.damage()
    }

    /// An offset at which a read has failed since the last call.
    pub(crate) fn take_suspected_offset(&self) -> Option<Offset> {
        self.reader.take_suspected_offset()
    }

    /// Limits the leader epochs in which the replica fetches. Returns whether the limit has changed.
    pub(crate) fn set_max_fetch_epoch(&self, epoch: LeaderEpoch) -> bool {
        let _partition = self.lock();
        self.fetch_epochs.max.swap(epoch, Ordering::Relaxed) != epoch
    }

    /// The leader epoch of the replica's last request to a leader; -1 without one.
    pub(crate) fn last_fetch_epoch(&self) -> LeaderEpoch {
        let _partition = self.lock();
        self.fetch_epochs.last.load(Ordering::Relaxed)
    }

    /// Starts to verify the first segment within these offsets. Does not list the replica for the periodic tasks. Blocks.
    pub(crate) fn verify_segment(&self, offsets: Range<Offset>) -> Result<Option<SegmentVerification>, ReadError> {
        let (epochs, log_end) = {
            let partition = self.lock();
            (partition.leader_epochs(), partition.log_end_offset())
        };
        self.reader.verify_segment(offsets.start, offsets.end.min(log_end), epochs)
    }

    /// Rebuilds the indexes and leader epochs that a verification has found wrong. Blocks.
    pub(crate) fn rebuild_files(self: &Arc<Self>, verified: &VerifiedSegment) -> Result<(), LogError> {
        self.maintain_log(|job| job.rebuild_files(verified)).unwrap_or(Ok(()))
    }

    /// Answers a ReadReplica request. Blocks.
    pub(crate) fn answer_read(&self, offset: Offset, verify_only: bool) -> ReadReplicaResponse {
        let epochs = self.lock().leader_epochs();
        repair_steps::answer_read(Some((self.reader.clone(), epochs)), offset, verify_only)
    }

    /// Verifies the batch at `offset`, which a reader has found corrupt. If it is, a repair follows. Blocks.
    pub fn suspect_batch(&self, offset: Offset) {
        let _ = self.reader.read_verified(offset, 0);
    }
}

impl DamagedLog for Arc<Replica> {
    fn start_repair(&mut self, from: Offset) -> Result<Option<SegmentRepair>, LogError> {
        let now_ms = self.context.clock.now_ms();
        let started = self.maintain_log(|job| job.start_repair(from, now_ms)).unwrap_or(Ok(None));
        // The segment may have been the active one. Only a flushed segment is replaced.
        if matches!(started, Ok(Some(_))) {
            self.flush();
        }
        started
    }

    fn commit_repair(&mut self, repair: &mut SegmentRepair) -> Result<bool, LogError> {
        self.maintain_log(|job| job.commit_repair(repair)).unwrap_or(Ok(false))
    }
}
