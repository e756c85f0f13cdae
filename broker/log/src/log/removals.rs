// SPDX-License-Identifier: Apache-2.0
//! Maintains the *removal offset* of a log: the offset below which compaction may have removed a tombstone or a
//! transaction marker.
//!
//! A replica whose log ends below this offset may still hold a record whose tombstone or marker it can no longer fetch
//! from this log (docs/protocol/replication.md, "Tombstones and markers"). The offset is made durable before the
//! tombstone or marker disappears from the log. This module must not depend on other replicas.

use super::append::append_error;
use crate::error::{AppendError, LogError};
use crate::log::Log;
use crate::reader::LogReader;
use crate::removal_checkpoint::RemovalCheckpoint;
use odradek_disk::{Disk, DiskError};
use odradek_model::{Offset, Timestamp};
use odradek_records::Batches;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;

/// Which gaps in copied batches may hide a tombstone or a marker that other replicas still need, and so raise the removal offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CountedGaps {
    /// All of them, since only compaction leaves gaps.
    All,
    /// Those in committed batches. The others come from the source of a mirror, and all replicas get the same ones. Counting them
    /// would make this replica, as the next leader, tell in-sync followers to delete their logs.
    Committed,
}

/// What the writer of a log knows about the removal of tombstones and markers.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Removals {
    /// The offset in the checkpoint, which is at least the removal offset. `None` without a checkpoint.
    pub(crate) stored: Option<Offset>,
    /// Whether the last write of the checkpoint has failed.
    is_stale: bool,
    /// See [`Log::hold_removals`].
    pub(crate) is_held: bool,
    /// Whether the last pass has kept an expired tombstone or marker because removals were held. The checkpoint stores this,
    /// because an idle log would otherwise get no further pass after a restart.
    pub(crate) is_pending: bool,
    /// See [`RemovalCheckpoint::compacted_end`]. Meaningful only if [`Self::has_unknown_passes`] is false.
    pub(crate) compacted_end: Offset,
    /// Whether the checkpoint was corrupt, and no pass has changed the log since.
    has_unknown_passes: bool,
}

impl Removals {
    /// Reads the checkpoint. A corrupt one counts as missing.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Self, DiskError> {
        let RemovalCheckpoint { offset: stored, is_pending, compacted_end } = RemovalCheckpoint::read(disk, dir)?;
        let (has_unknown_passes, compacted_end) = (compacted_end.is_none(), compacted_end.unwrap_or(0));
        Ok(Self { stored, is_pending, compacted_end, has_unknown_passes, ..Self::default() })
    }

    /// Notes that a pass is about to change the log below `end`. [`Log::record_removals`] has to follow, and stores it.
    pub(crate) fn extend_compacted(&mut self, end: Offset) {
        self.is_stale |= self.has_unknown_passes || end > self.compacted_end;
        (self.compacted_end, self.has_unknown_passes) = (self.compacted_end.max(end), false);
    }

    /// Sets [`Self::is_pending`] at the end of a pass. [`Log::record_removals`] has to follow, and stores it.
    pub(crate) fn set_pending(&mut self, is_pending: bool) {
        self.is_stale |= self.is_pending != is_pending;
        self.is_pending = is_pending;
    }

    /// Whether a pass can remove what the last one had to keep. It needs no new records, so the log may be idle.
    pub(crate) fn is_due(&self) -> bool {
        self.is_pending && !self.is_held
    }
}

impl LogReader {
    /// The removal offset: this log may lack tombstones and transaction markers below it. If it is unchanged after a
    /// read, the read has not seen a later removal.
    pub fn removal_offset(&self) -> Offset {
        self.shared.removal_offset.load(Ordering::Acquire)
    }

    /// The successor of each record that passes over this log have removed lies below this offset. It rises before a read can
    /// see the removal, and is 0 if no pass is known.
    pub fn compacted_end(&self) -> Offset {
        self.shared.compacted_end.load(Ordering::Acquire)
    }
}

impl Log {
    /// See [`LogReader::removal_offset`].
    pub fn removal_offset(&self) -> Offset {
        self.shared.removal_offset.load(Ordering::Acquire)
    }

    /// Whether compaction may have removed records, here or on a leader from which this log was copied. Unlike the first dirty
    /// offset, that is stored before the log lacks a record.
    pub fn may_have_gaps(&self) -> bool {
        self.removals.stored.is_some() || self.first_dirty_offset > 0
    }

    /// Sets whether passes that start from now on keep expired tombstones and markers, since another replica may lack
    /// them. A log in which a pass has kept one is due for another pass once the hold has ended.
    pub fn hold_removals(&mut self, is_held: bool) {
        self.removals.is_held = is_held;
    }

    /// Appends batches that were copied from another log, whose high watermark is `committed`, and returns the new log end. It
    /// raises the removal offset for their gaps, and then calls [`Self::append_replicated`].
    ///
    /// # Errors
    /// Fails if the removal offset could not be stored, or as [`Self::append_replicated`] does.
    pub fn append_copied(
        &mut self,
        batches: &[u8],
        committed: Offset,
        counted: CountedGaps,
        now_ms: Timestamp,
    ) -> Result<Offset, AppendError> {
        let counted_end = if counted == CountedGaps::Committed { committed } else { Offset::MAX };
        self.record_gaps(gap_end(batches, self.end..counted_end), committed).map_err(append_error)?;
        self.append_replicated(batches, now_ms)
    }

    /// The first step of [`Self::append_copied`]. The batches lack records below `gap_end`, which is 0 if
    /// they lack none. These may have been tombstones or markers, so the removal offset rises.
    ///
    /// The checkpoint gets `committed`, the leader's high watermark, so that a copy of a whole log needs one fsync. It is
    /// lowered again for a leader that has committed less: a removal offset above the high watermark would cost in-sync
    /// replicas their logs.
    ///
    /// # Errors
    /// Fails if the checkpoint could not be written. The batches must not be appended.
    pub fn record_gaps(&mut self, gap_end: Offset, committed: Offset) -> Result<(), LogError> {
        let offset = self.removal_offset().min(self.end).max(gap_end);
        let highest = offset.max(committed);
        if self.removals.is_stale || !(gap_end..=highest).contains(&self.removals.stored.unwrap_or(0)) {
            self.check_writable()?;
            self.store_removal_offset(highest)?;
        }
        self.shared.removal_offset.store(offset, Ordering::Release);
        Ok(())
    }

    /// To be called before a pass changes the log: it has removed tombstones or markers below `offset`, or none if that
    /// is 0. Then the checkpoint is still created, since a missing one stands for the first dirty offset.
    pub(crate) fn record_removals(&mut self, offset: Offset) -> Result<(), DiskError> {
        let offset = self.removal_offset().min(self.end).max(offset);
        if self.removals.is_stale || self.removals.stored.is_none_or(|stored| stored < offset) {
            self.store_removal_offset(offset)?;
        }
        self.shared.compacted_end.store(self.removals.compacted_end, Ordering::Release);
        self.shared.removal_offset.store(offset, Ordering::Release);
        Ok(())
    }

    /// To be called before the log gets records as a leader. It may not have reached the offset in the checkpoint.
    pub(crate) fn limit_removal_offset(&mut self) -> Result<(), DiskError> {
        self.shared.removal_offset.fetch_min(self.end, Ordering::AcqRel);
        if self.removals.stored.is_some_and(|stored| stored > self.end) {
            self.store_removal_offset(self.removal_offset())?;
        }
        Ok(())
    }

    /// Without a checkpoint, the log was compacted by a version that kept no record of its removals.
    pub(crate) fn assume_removals_in_clean_part(&self) {
        if self.removals.stored.is_none() {
            self.shared.removal_offset.store(self.first_dirty_offset, Ordering::Release);
        }
    }

    pub(super) fn store_removal_offset(&mut self, offset: Offset) -> Result<(), DiskError> {
        // After an error the file has either offset, so the next call writes it again.
        self.removals.is_stale = true;
        let Removals { is_pending, compacted_end, has_unknown_passes, .. } = self.removals;
        let compacted_end = (!has_unknown_passes).then_some(compacted_end);
        RemovalCheckpoint { offset: Some(offset), is_pending, compacted_end }.write(&*self.disk, &self.dir)?;
        (self.removals.stored, self.removals.is_stale) = (Some(offset), false);
        Ok(())
    }
}

/// The offset after the last record that is missing in or before the batches that begin within `offsets`; 0 if there is none.
fn gap_end(batches: &[u8], offsets: Range<Offset>) -> Offset {
    let (mut next, mut gap_end) = (offsets.start, 0);
    for header in Batches::new(batches).map_while(Result::ok).map(|batch| batch.header) {
        if header.base_offset >= offsets.end {
            // Compaction may have removed the batches before it, of which some are committed.
            return if next < offsets.end { offsets.end } else { gap_end };
        }
        if header.record_count <= header.last_offset_delta {
            gap_end = header.next_offset();
        } else if header.base_offset > next {
            gap_end = header.base_offset;
        }
        next = header.next_offset();
    }
    gap_end
}
