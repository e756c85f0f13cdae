// SPDX-License-Identifier: Apache-2.0
//! Verifies one segment and its indexes in bounded steps, concurrently with the log's writer.
//!
//! A verification opens the segment file itself, so it disturbs neither the segment cache nor, as far as the operating
//! system allows, the page cache.
//!
//! Retention, truncation and compaction may change the files while they are being verified. Each of these operations
//! updates the log's state in memory before it touches a file. The verification checks that state after reading, and
//! discards its result if the segment has changed. This module must not depend on rate limits or on other logs.

mod batches;
mod derived;

use self::batches::BatchCheck;
use self::derived::DerivedCheck;
use crate::damage::{DamageKind, LogDamage};
use crate::damaged_ranges::DamagedRange;
use crate::epochs::{EpochEntry, LeaderEpochs};
use crate::error::{ReadError, is_unreadable};
use crate::file_names::{FileKind, LEADER_EPOCH_CHECKPOINT};
use crate::index::SegmentIndexes;
use crate::partition_files::read_indexes;
use crate::reader::{LogReader, SharedState};
use crate::segment::Segment;
use odradek_disk::{DiskFile, OpenMode};
use odradek_model::Offset;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// What a step of a verification did.
#[derive(Debug)]
pub enum VerificationStep {
    /// Call [`SegmentVerification::run_step`] again.
    Continue {
        /// The bytes that the step has read, for a limit of the rate.
        bytes: u64,
    },
    /// The segment is verified.
    Done(Box<VerifiedSegment>),
}

/// The result of a verification.
#[derive(Debug)]
pub struct VerifiedSegment {
    /// The bytes that the last step has read.
    pub bytes: u64,
    /// Where the next verification starts.
    pub next_offset: Offset,
    /// The damaged ranges of the segment. The log has recorded them in place of those that it knew before.
    pub damage: Vec<LogDamage>,
    /// Whether this is the active segment, and all its damage lies below the log start, where no repair seals it.
    pub needs_sealing: bool,
    /// Indexes and other files that are missing or contradict intact batches. [`Log::rebuild_files`](crate::Log::rebuild_files)
    /// replaces them.
    pub wrong_files: Vec<PathBuf>,
    pub(crate) segment: Arc<Segment>,
    pub(crate) generation: u64,
    /// The indexes of the batches, if the stored ones are wrong.
    pub(crate) indexes: Option<SegmentIndexes>,
    /// The leader epochs of the batches, if the stored ones are wrong.
    pub(crate) epochs: Option<Vec<EpochEntry>>,
}

/// The verification of one segment. It holds one open file, a buffer of about a mebibyte, and two copies of the indexes.
#[derive(Debug)]
pub struct SegmentVerification {
    shared: Arc<SharedState>,
    segment: Arc<Segment>,
    generation: u64,
    /// The offsets of the segment that are to be verified.
    offsets: Range<Offset>,
    /// `None` if the file is missing.
    file: Option<Arc<dyn DiskFile>>,
    /// The length of the file before its batches were read, if the segment is a rewritten one.
    rewritten_len: Option<u64>,
    batches: BatchCheck,
    /// Only for a whole sealed segment.
    derived: Option<DerivedCheck>,
}

impl LogReader {
    /// The damaged ranges that end above the log start, in the order of their offsets. Does no I/O.
    pub fn damage(&self) -> Vec<LogDamage> {
        self.shared.damage.within(&(self.local_start().0..Offset::MAX))
    }

    /// Whether [`Self::damage`] has a range. Takes no lock.
    pub fn is_damaged(&self) -> bool {
        self.shared.is_damaged()
    }

    /// Asks for a verification of the segment that contains `offset`, because the caller has found a wrong batch there.
    pub fn suspect_offset(&self, offset: Offset) {
        let segments = self.shared.segments();
        let segment = segments.iter().rfind(|segment| segment.base_offset <= offset);
        if segment.is_some_and(|segment| self.shared.damage.suspect_segment(segment.base_offset)) {
            self.shared.cache.count_damage_event();
        }
    }

    /// An offset of a segment in which a read or compaction has failed since the last call. That segment should be verified.
    pub fn take_suspected_offset(&self) -> Option<Offset> {
        self.shared.damage.take_suspected()
    }

    /// Starts to verify the segment that contains `from`, or the log start if that is higher. Returns `None` if the log has
    /// no such offset below `up_to`. Blocks.
    ///
    /// Batches from `up_to` on are left out, and so may be those before `from`. Indexes are verified only together with a
    /// whole sealed segment. `epochs` must be the log's leader epochs of a moment at which it had reached `up_to`.
    ///
    /// # Errors
    /// Returns [`ReadError::Outdated`] if the log was truncated or closed meanwhile. Also fails if the segment's files
    /// exist but cannot be opened.
    pub fn verify_segment(
        &self,
        from: Offset,
        up_to: Offset,
        epochs: LeaderEpochs,
    ) -> Result<Option<SegmentVerification>, ReadError> {
        let shared = &self.shared;
        let generation = self.generation();
        shared.guard.check(generation)?;
        let up_to = up_to.min(self.log_end_offset());
        let (segments, log_start) = (shared.segments(), self.local_start().0);
        let from = from.max(log_start);
        if from >= up_to {
            return Ok(None);
        }
        let at = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
        let segment = Arc::clone(segments.get(at).ok_or(ReadError::Outdated)?);
        let order = shared.order(&segments, &segment);
        let offsets = segment.base_offset..order.end_offset.min(up_to);
        let (disk, dir) = (shared.disk(), &shared.directory.path);
        let file = match disk.open(&segment.path, OpenMode::Read) {
            Err(error) if error.is_not_found() => None,
            opened => Some(opened?),
        };
        let rewritten_len = file.as_ref().filter(|_| segment.is_rewritten()).and_then(|file| file.len().ok());
        let stored = match segment.with_active(|parts| parts.builder.indexes.clone()) {
            Some(active) => Some(active),
            None => match read_indexes(disk, dir, segment.base_offset, order.size) {
                Err(ReadError::Disk(error)) if is_unreadable(&error) => None,
                read => read?.filter(|indexes| segment.stored_seal().is_none_or(|seal| seal.matches_indexes(indexes))),
            },
        };
        let is_whole = from == segment.base_offset.max(log_start) || !shared.damage.within(&offsets).is_empty();
        let position = stored.as_ref().filter(|_| !is_whole).map_or(0, |stored| stored.position_before(from));
        let is_sealed = at + 1 < segments.len() && order.end_offset <= up_to;
        let derived = (is_sealed && position == 0).then(|| DerivedCheck::new(disk, dir, &segment)).transpose()?;
        let batches = BatchCheck::new(order, (!is_sealed).then_some(offsets.end), position.into(), stored, epochs);
        let shared = Arc::clone(shared);
        Ok(Some(SegmentVerification { shared, segment, generation, offsets, file, rewritten_len, batches, derived }))
    }
}

impl SegmentVerification {
    /// The offset after the part of the log that this verifies.
    pub fn end_offset(&self) -> Offset {
        self.offsets.end
    }

    /// Verifies the next batches: at least one, and otherwise about `max_bytes`. Blocks.
    ///
    /// # Errors
    /// [`ReadError::Outdated`] if the segment was deleted, replaced or truncated meanwhile, or the log was closed. Other errors
    /// are a lack of resources: bytes that the device cannot read are damage. The verification must be dropped after an error.
    pub fn run_step(&mut self, max_bytes: u64) -> Result<VerificationStep, ReadError> {
        let Some(file) = &self.file else { return self.finish(0) };
        let derived = &mut self.derived;
        let checked = self.batches.run(&**file, max_bytes, &mut |stored, header, control, position| {
            if let Some(derived) = derived {
                derived.add(stored, header, control, position);
            }
        });
        self.check_current()?;
        let bytes = checked?;
        if self.batches.is_done() { self.finish(bytes) } else { Ok(VerificationStep::Continue { bytes }) }
    }

    fn check_current(&self) -> Result<(), ReadError> {
        self.shared.guard.check(self.generation)?;
        let is_expired = self.shared.start.load(Ordering::Acquire) >= self.offsets.end;
        if is_expired || self.segment.is_deleted() || self.segment.is_replaced() {
            return Err(ReadError::Outdated);
        }
        Ok(())
    }

    /// Whether the file of a rewritten segment has grown while the log was open, or now ends early with a whole batch. The latter
    /// is a copy from before a merge, or from the time when the segment was active.
    fn is_older_copy(&self) -> bool {
        let size = self.segment.size();
        let is_older = |len: u64| len > size || (len < size && self.batches.ends_with_batch(len));
        self.segment.is_rewritten() && self.file.as_ref().is_some_and(|file| file.len().is_ok_and(is_older))
    }

    fn finish(&mut self, bytes: u64) -> Result<VerificationStep, ReadError> {
        let (dir, base) = (&self.shared.directory.path, self.segment.base_offset);
        let whole =
            |file, kind, reason: &str| LogDamage { file, offsets: self.offsets.clone(), kind, reason: reason.into() };
        let mut found: Vec<DamagedRange> = if self.file.is_some() {
            self.batches.take_damage(&self.segment.path).into_iter().map(DamagedRange::from).collect()
        } else {
            vec![whole(self.segment.path.clone(), DamageKind::Missing, "the file is missing").into()]
        };
        let is_older_copy = !found.is_empty() && self.is_older_copy();
        let accepted_len = self.rewritten_len.filter(|_| self.derived.is_some() && !is_older_copy);
        if is_older_copy {
            let reason = "the file is an older copy, and may contain records that compaction has deleted since";
            found = vec![whole(self.segment.path.clone(), DamageKind::Outdated, reason).into()];
        }
        let (mut wrong_files, mut indexes, mut epochs) = (Vec::new(), None, None);
        if let Some(derived) = self.derived.take().filter(|_| found.is_empty()) {
            let (wrong, rebuilt) = derived.finish(self.batches.stored_indexes());
            if !wrong.is_empty() && rebuilt.is_none() {
                let reason =
                    "the index of aborted transactions is wrong, and no producer snapshot allows to rebuild it";
                let damage = whole(FileKind::AbortedIndex.path(dir, base), DamageKind::Corrupt, reason);
                found.push(DamagedRange { damage, undecided_from: 0 });
            } else if !wrong.is_empty() {
                wrong_files.extend(wrong.into_iter().map(|kind| kind.path(dir, base)));
                indexes = rebuilt;
            }
        }
        if found.is_empty() {
            epochs = self.batches.corrected_epochs();
            wrong_files.extend(epochs.as_ref().map(|_| dir.join(LEADER_EPOCH_CHECKPOINT)));
        }
        self.segment.add_resume_points(self.batches.resume_points());
        self.shared.record_damage(&self.offsets, found, || self.check_current())?;
        if let Some(len) = accepted_len {
            self.segment.accept_length(len);
        }
        let log_start = self.shared.start.load(Ordering::Acquire);
        let damage = self.shared.damage.within(&(base.max(log_start)..self.offsets.end));
        if !damage.is_empty() {
            // Nothing may be derived from an outdated segment, whose batches are valid.
            (wrong_files, indexes, epochs) = (Vec::new(), None, None);
        }
        let is_active = self.segment.with_active(|_| ()).is_some();
        let needs_sealing = is_active && damage.is_empty() && !self.shared.damage.within(&self.offsets).is_empty();
        Ok(VerificationStep::Done(Box::new(VerifiedSegment {
            bytes,
            next_offset: self.offsets.end,
            damage,
            needs_sealing,
            wrong_files,
            segment: Arc::clone(&self.segment),
            generation: self.generation,
            indexes,
            epochs,
        })))
    }
}
