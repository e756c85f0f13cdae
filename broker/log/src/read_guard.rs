// SPDX-License-Identifier: Apache-2.0
//! The state through which a log's readers and its writer coordinate, so that neither has to wait for the other.
//!
//! Appends, rolls, retention and compaction never change bytes that a reader can reach. Two cases need a guard: a
//! truncation does change such bytes, and once a log is closed, its file names may belong to another topic
//! (docs/protocol/replication.md, "Reads"). Both change the log's *generation*, a number that readers check.
//!
//! All accesses are sequentially consistent. A reader first records the file region that it hands out, and then checks
//! the generation. The writer first raises the generation, and then looks for recorded regions. So at least one of them
//! notices the other.

use crate::error::ReadError;
use odradek_disk::FileRegion;
use odradek_model::Offset;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI64, AtomicU64};

/// Set in the generation during a truncation, and for ever after a failed one.
const TRUNCATING: u64 = 1;
/// Set in the generation of a closed log.
const CLOSED: u64 = 1 << 63;

/// The receiver of a file region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegionReceiver {
    /// Gets committed records, which only an unclean election truncates. Need not verify checksums.
    Consumer,
    /// Also gets records that any election may truncate. Verifies checksums.
    Follower,
}

/// The generation of a log, and the file regions that it has handed out.
#[derive(Debug, Default)]
pub(crate) struct ReadGuard {
    /// Rises before and after each truncation.
    generation: AtomicU64,
    /// The number of segments that repairs have replaced.
    repairs: AtomicU64,
    /// No consumer has a region with records at or above this offset.
    consumed_end: AtomicI64,
    /// Each rises to revoke all regions of these receivers.
    consumer_revocations: Arc<AtomicU64>,
    follower_revocations: Arc<AtomicU64>,
}

impl ReadGuard {
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(SeqCst)
    }

    /// Fails unless the log is open and has not been truncated since it had this generation.
    pub(crate) fn check(&self, generation: u64) -> Result<(), ReadError> {
        let is_current = generation & (TRUNCATING | CLOSED) == 0 && generation == self.generation();
        if is_current { Ok(()) } else { Err(ReadError::Outdated) }
    }

    pub(crate) fn begin_truncation(&self) {
        self.generation.fetch_or(TRUNCATING, SeqCst);
    }

    /// Starts the next generation if a truncation has begun.
    pub(crate) fn end_truncation(&self, log_end: Offset) {
        if self.generation() & TRUNCATING != 0 {
            self.consumed_end.fetch_min(log_end, SeqCst);
            self.generation.fetch_add(1, SeqCst);
        }
    }

    pub(crate) fn repairs(&self) -> u64 {
        self.repairs.load(SeqCst)
    }

    /// Must be called after a repaired segment is listed, and before its damage is forgotten. A read with the old list would
    /// otherwise take the lost records for a gap, and skip them.
    pub(crate) fn count_repair(&self) {
        self.repairs.fetch_add(1, SeqCst);
    }

    pub(crate) fn close(&self) {
        self.generation.fetch_or(CLOSED, SeqCst);
    }

    /// Records a region whose records end at `next_offset`. The generation has to be checked afterwards.
    pub(crate) fn hand_out(&self, region: FileRegion, next_offset: Offset, receiver: RegionReceiver) -> FileRegion {
        if receiver == RegionReceiver::Consumer {
            self.consumed_end.fetch_max(next_offset, SeqCst);
        }
        region.revoked_by(self.revocations(receiver))
    }

    /// Whether a consumer may have a region with records at or above `offset`. Its pages may be in the buffer of a socket
    /// long after the region was dropped.
    pub(crate) fn is_consumed_from(&self, offset: Offset) -> bool {
        self.consumed_end.load(SeqCst) > offset
    }

    /// Makes all regions of these receivers fail.
    pub(crate) fn revoke_regions(&self, receiver: RegionReceiver) {
        self.revocations(receiver).fetch_add(1, SeqCst);
    }

    fn revocations(&self, receiver: RegionReceiver) -> &Arc<AtomicU64> {
        match receiver {
            RegionReceiver::Consumer => &self.consumer_revocations,
            RegionReceiver::Follower => &self.follower_revocations,
        }
    }
}
