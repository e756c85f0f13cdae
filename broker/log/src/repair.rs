// SPDX-License-Identifier: Apache-2.0
//! Repairs a damaged segment (docs/protocol/log.md, "Repair of a segment").
//!
//! A repair writes a new segment from the intact batches of the damaged one and from batches supplied by another
//! replica. It then replaces the old segment in the same way as compaction does. The old file stays until the new one
//! is complete.
//!
//! The new segment contains exactly the batches that the old one contained before the damage, at the same positions.
//! This keeps it consistent with the tombstones, markers and producer snapshots in the rest of the log. A batch from
//! another replica is therefore accepted only with proof that it is the original batch:
//! - In a log without compaction, the offset and the leader epoch identify a batch, and the offsets must continue
//!   without a gap.
//! - In a compacted log, the other replica may have kept more or fewer records. Its batch must therefore match the
//!   damaged bytes in all fields but one.
//! - If the other replica is damaged too, its log cannot be copied instead. Its batches are then also accepted if it has
//!   compacted at least as far as this log, and they fill the damaged range exactly.
//!
//! This module must not depend on where the batches come from.

use crate::batch_order::BatchOrder;
use crate::cleaner::output::{CleanedSegment, SegmentWriter};
use crate::damage::{DamageKind, decompressed_size};
use crate::epochs::LeaderEpochs;
use crate::error::{LogError, ReadError};
use crate::file_names::FileKind;
use crate::index::SegmentIndexes;
use crate::log::Log;
use crate::partition_files::{read_producer_snapshot, write_producer_snapshot};
use crate::producers::{ProducerReplay, ProducerStateManager};
use crate::reader::{LogReader, LogSlice};
use crate::scan::{BatchScanner, ScanError, control_record};
use crate::seals::StoredSeals;
use crate::segment::Segment;
use odradek_disk::{DiskError, DiskFile, OpenMode};
use odradek_model::{Offset, Timestamp};
use odradek_records::{Batch, BatchHeader, Batches};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Bytes that a step copies, if no batch is larger.
const STEP_BYTES: u64 = 1 << 20;
/// A step also ends once it has decompressed this much, since a mebibyte of batches can expand to tens of gibibytes. The broker
/// reports other damaged replicas only between steps. Ordinary batches expand less than sixteenfold.
const STEP_DECOMPRESSED_BYTES: usize = 16 << 20;
/// Where the fields of a batch start that can be damaged independently: base offset, length, leader epoch with the magic
/// byte, checksum, and the bytes that the checksum covers.
const FIELD_STARTS: [usize; 5] = [0, 8, 12, 17, 21];

/// What a step of a [`SegmentRepair`] has led to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RewriteProgress {
    /// Call [`SegmentRepair::run_step`] again.
    Running,
    /// The next batch is damaged. Pass another replica's batches from this offset on to [`SegmentRepair::patch`].
    NeedsBatch(Offset),
    /// The new segment is durable. Call [`Log::commit_repair`].
    Complete,
}

/// How a batch of another replica is proved to be the damaged one.
#[derive(Debug)]
enum Proof {
    /// It continues the offsets, and compaction has removed none of its records.
    Offsets,
    /// It nearly equals the damaged bytes. The segment's own batches within these ranges need the same proof.
    Bytes(Vec<Range<Offset>>),
    /// There is none: the compacted segment is an outdated copy.
    Impossible,
}

/// What another replica's batches must meet in [`SegmentRepair::fill`].
#[derive(Debug, Clone, Copy)]
struct SizeProof {
    /// The size of the segment before the damage.
    size: u64,
    /// Where it ended. Later offsets belong to further lost segments.
    end_offset: Offset,
    /// A replica that has compacted up to this offset holds no value that this log has removed.
    compacted_end: Offset,
    /// Whether a batch relies on this proof, so that the new segment must get exactly that size.
    is_used: bool,
}

/// The repair of one segment, which runs beside the log's writer. Dropping it deletes its temporary files.
#[derive(Debug)]
pub struct SegmentRepair {
    segment: Arc<Segment>,
    /// The damaged file and its length; `None` if it is lost.
    file: Option<(Arc<dyn DiskFile>, u64)>,
    /// Base offset of the next segment.
    end_offset: Offset,
    /// The offset after the last copied batch.
    next_offset: Offset,
    /// Bytes that were copied, which is also the position of the next batch in the damaged file.
    position: u64,
    patched_bytes: u64,
    log_start: Offset,
    epochs: LeaderEpochs,
    proof: Proof,
    /// `None` if no seal describes the segment.
    size_proof: Option<SizeProof>,
    /// Finds the aborted transactions. `None` if no snapshot tells which ones are open at the start of the segment.
    replay: Option<ProducerReplay>,
    /// Offsets of the producer snapshots within the segment. They show where lost segments have started.
    snapshots: BTreeSet<Offset>,
    segment_bytes: u64,
    /// Number of the log's truncations at the start of the repair.
    truncations: u64,
    writer: Option<SegmentWriter>,
    finished: Option<CleanedSegment>,
}

impl LogReader {
    /// Reads batches as [`Self::read`] does up to the log end, and verifies their checksums. For another replica's repair.
    ///
    /// # Errors
    /// Fails if the offset is out of range, the log cannot be read, or the first batch is corrupt. A later corrupt
    /// batch only ends the slice. Any corrupt batch makes the segment a [suspect](Self::take_suspected_offset).
    pub fn read_verified(&self, from: Offset, max_bytes: usize) -> Result<LogSlice, ReadError> {
        let mut slice = self.read(from, max_bytes, Offset::MAX, true)?;
        let (mut valid, mut next_offset) = (0, from);
        for batch in Batches::new(&slice.bytes.clone()).map_while(Result::ok) {
            if let Err(error) = batch.verify() {
                let segments = self.shared.segments();
                let segment = segments.iter().rfind(|segment| segment.base_offset <= next_offset);
                // The position is relative to the read. The verification that follows finds the one in the file.
                let error = segment.map_or(ReadError::Outdated, |segment| segment.damaged(valid as u64, error.into()));
                self.shared.suspect(&error);
                if valid == 0 {
                    return Err(error);
                }
                slice.bytes.truncate(valid);
                slice.next_offset = next_offset;
                break;
            }
            (valid, next_offset) = (valid + batch.bytes.len(), batch.header.next_offset());
        }
        Ok(slice)
    }
}

impl Log {
    /// Starts to repair the first damaged segment that ends above `from`; `None` if there is none. A damaged active segment is
    /// sealed first. The log has to be flushed before [`Self::commit_repair`]. At most one repair of a log may run.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error, for example because the volume has no space for the new
    /// segment.
    pub fn start_repair(&mut self, from: Offset, now_ms: Timestamp) -> Result<Option<SegmentRepair>, LogError> {
        self.replace_lost_files()?;
        let mut damage = self.reader().damage();
        let (start, is_backfill) =
            (self.local_start().0, damage.iter().all(|damage| damage.kind == DamageKind::NotCopied));
        if let [empty, next, ..] = &self.segments[..]
            && is_backfill
            && empty.size() == 0
            && (empty.base_offset + 1..next.base_offset).contains(&start)
        {
            // The log start has risen into the missing records, and no replica serves those below it.
            self.split_off_lost_segment(0, start, None)?;
            self.delete_oldest_segments(1)?;
        }
        let Some(first) = damage.iter().find(|damage| damage.offsets.end > from) else { return Ok(None) };
        let at = self.segments.partition_point(|segment| segment.base_offset <= first.offsets.start).saturating_sub(1);
        if at + 1 == self.segments.len() {
            if self.active().base_offset == self.end {
                return Ok(None);
            }
            self.roll(self.end, now_ms)?;
        }
        let segment = Arc::clone(&self.segments[at]);
        let (base, end_offset) = (segment.base_offset, self.segments[at + 1].base_offset);
        damage.retain(|damage| damage.offsets.start < end_offset && damage.offsets.end > base);
        let proof = if !self.may_have_gaps() && (self.settings.compaction.is_none() || is_backfill) {
            Proof::Offsets
        } else if damage.iter().all(|damage| damage.kind != DamageKind::Outdated) {
            Proof::Bytes(damage.into_iter().map(|damage| damage.offsets).collect())
        } else {
            Proof::Impossible
        };
        let size_proof = if matches!(proof, Proof::Bytes(_)) { self.size_proof(&segment, end_offset) } else { None };
        let file = match self.disk.open(&segment.path, OpenMode::Read).and_then(|file| Ok((file.len()?, file))) {
            Ok((len, file)) => Some((file, len)),
            Err(error) if error.is_lack_of_resources() => return Err(error.into()),
            Err(_) => None,
        };
        // An administrator may have restored a copy from before a compaction since the segment was verified.
        let has_grown = size_proof.zip(file.as_ref()).is_some_and(|(sealed, (_, len))| *len > sealed.size);
        let proof = if has_grown { Proof::Impossible } else { proof };
        let producers = read_producer_snapshot(&*self.disk, &self.dir, base)?;
        let replay = producers.or_else(|| (at == 0).then(ProducerStateManager::default)).map(|producers| {
            let mut replay = ProducerReplay::new(producers, base);
            replay.set_times(segment.last_append_ms(), now_ms);
            replay
        });
        let interval = self.settings.index_interval_bytes;
        Ok(Some(SegmentRepair {
            segment,
            file,
            end_offset,
            next_offset: base,
            position: 0,
            patched_bytes: 0,
            log_start: self.local_start().0,
            epochs: LeaderEpochs::clone(&self.epochs),
            proof,
            size_proof,
            replay,
            snapshots: self.snapshots.range(base + 1..end_offset).copied().collect(),
            segment_bytes: u64::from(self.settings.segment_bytes),
            truncations: self.truncations,
            writer: Some(SegmentWriter::create(&self.shared, &self.dir, base, interval, FileKind::repaired_path)?),
            finished: None,
        }))
    }

    /// A segment that was lost before the start has its seal only in the file.
    fn size_proof(&self, segment: &Segment, end_offset: Offset) -> Option<SizeProof> {
        let from_file = || StoredSeals::load(&*self.disk, &self.dir).ok()?.latest.remove(&segment.base_offset);
        let seal = segment.stored_seal().or_else(from_file).filter(|seal| seal.end_offset <= end_offset)?;
        let compacted_end = self.reader().compacted_end().max(self.removal_offset()).max(self.first_dirty_offset);
        Some(SizeProof { size: seal.size, end_offset: seal.end_offset, compacted_end, is_used: false })
    }

    /// Replaces the damaged segment by the [complete](RewriteProgress::Complete) new one. Returns false, and changes nothing,
    /// if the segment was deleted or truncated meanwhile, or is not flushed yet.
    ///
    /// If several successive segments were lost, one repair restores one of them. The others remain damaged.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error, which may make it read-only ([`Log::has_failed`]).
    pub fn commit_repair(&mut self, repair: &mut SegmentRepair) -> Result<bool, LogError> {
        self.check_writable()?;
        let at = self.segments.iter().position(|segment| Arc::ptr_eq(segment, &repair.segment));
        let is_current = self.truncations == repair.truncations && self.recovery_point >= repair.end_offset;
        let Some((at, repaired)) = at.zip(repair.finished.as_ref()).filter(|_| is_current) else { return Ok(false) };
        let (base, end) = (repaired.base_offset, repaired.end_offset);
        if end < repair.end_offset {
            self.split_off_lost_segment(at, end, repair.replay.as_ref())?;
        }
        self.swap_segments(at..at + 1, repaired)?;
        // Ends a pass of the cleaner that has started before the damage was known.
        self.truncations += 1;
        self.shared.guard.count_repair();
        self.shared.forget_damage(base..end);
        tracing::info!(file = %repair.segment.path.display(), bytes = repaired.size, "replaced a damaged segment");
        Ok(true)
    }

    /// Lists an empty segment at `base`, after the one at the index `at`. It takes over the damage from there on.
    fn split_off_lost_segment(
        &mut self,
        at: usize,
        base: Offset,
        replay: Option<&ProducerReplay>,
    ) -> Result<(), LogError> {
        if let Some(replay) = replay.filter(|_| !self.snapshots.contains(&base) && !self.lacks_remote_producers()) {
            write_producer_snapshot(&*self.disk, &self.dir, base, &replay.producers)?.sync()?;
            self.snapshots.insert(base);
        }
        self.disk.open(&FileKind::Log.path(&self.dir, base), OpenMode::Create)?;
        let lost = Segment::sealed(&self.dir, base, 0, self.cache.next_id(), self.segments[at].last_append_ms());
        self.segments.insert(at + 1, Arc::new(lost));
        self.shared.set_segments(&self.segments);
        Ok(())
    }
}

impl SegmentRepair {
    /// The base offset of the segment after the damaged one.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Copies about one mebibyte of the segment's own intact batches, or less if they are highly compressed. Blocks.
    ///
    /// # Errors
    /// Fails if the new segment cannot be written, or memory is lacking. The repair must be dropped.
    pub fn run_step(&mut self) -> Result<RewriteProgress, LogError> {
        let (file, start) = (self.file.clone(), self.position);
        let mut scanner = file.as_ref().map(|(file, len)| BatchScanner::whole(&**file, start, *len));
        let mut decompressed = 0;
        while !self.is_complete() {
            if self.position - start >= STEP_BYTES || decompressed >= STEP_DECOMPRESSED_BYTES {
                return Ok(RewriteProgress::Running);
            }
            let is_copied = match scanner.as_mut().map(|scanner| self.copy_own_batch(scanner, &mut decompressed)) {
                Some(copied) => copied?,
                None => false,
            };
            if !is_copied {
                return Ok(RewriteProgress::NeedsBatch(self.next_offset));
            }
        }
        if let Some(writer) = self.writer.take() {
            self.finished = Some(writer.finish(Vec::new(), self.next_offset)?);
        }
        Ok(RewriteProgress::Complete)
    }

    /// Adds the batches of another replica that are proved to be the damaged ones. Returns whether there was any.
    /// Blocks.
    ///
    /// # Errors
    /// Fails if the new segment cannot be written. The repair must be dropped then.
    pub fn patch(&mut self, records: &[u8]) -> Result<bool, LogError> {
        let start = self.position;
        for batch in Batches::new(records).map_while(Result::ok) {
            if self.is_complete() {
                break;
            }
            let is_proved = match self.proof {
                Proof::Offsets => self.continues_offsets(&batch.header),
                Proof::Bytes(_) => self.nearly_equals_own_bytes(batch.bytes),
                Proof::Impossible => false,
            };
            if is_proved {
                self.append(&batch)?;
            }
        }
        self.patched_bytes += self.position - start;
        Ok(self.position > start)
    }

    /// Adds the batches of a replica that has compacted its log up to `compacted_end`, where [`Self::patch`] finds no proof.
    /// The segment is then complete only if it gets its original size, which shows that this replica has removed no more than
    /// the damaged one. Returns whether a batch was added. Blocks.
    ///
    /// # Errors
    /// Fails if the new segment cannot be written. The repair must be dropped then.
    pub fn fill(&mut self, records: &[u8], compacted_end: Offset) -> Result<bool, LogError> {
        let (Proof::Bytes(damaged), Some(proof)) = (&self.proof, &mut self.size_proof) else { return Ok(false) };
        let range = damaged.iter().find(|range| range.contains(&self.next_offset));
        let Some(end) = range.map(|range| range.end).filter(|_| compacted_end >= proof.compacted_end) else {
            return Ok(false);
        };
        proof.is_used = true;
        let start = self.position;
        for batch in Batches::new(records).map_while(Result::ok) {
            if batch.header.next_offset() > end || !self.append(&batch)? {
                break;
            }
        }
        self.patched_bytes += self.position - start;
        Ok(self.position > start)
    }

    /// The size of the batches that other replicas have supplied.
    pub fn patched_bytes(&self) -> u64 {
        self.patched_bytes
    }

    fn own_len(&self) -> u64 {
        self.file.as_ref().map_or(0, |(_, len)| *len)
    }

    /// Beyond the end of the damaged file, the offsets may belong to several lost segments. Each gets a file again.
    fn is_complete(&self) -> bool {
        let starts_segment = self.snapshots.contains(&self.next_offset) || self.position >= self.segment_bytes;
        let starts_segment = self.size_proof.map_or(starts_segment, |proof| self.next_offset == proof.end_offset);
        self.next_offset >= self.end_offset || (self.position >= self.own_len().max(1) && starts_segment)
    }

    /// Returns false if the batch is damaged. An I/O error counts as damage, as for a bad sector. Adds the size of the
    /// batch's records to `decompressed`.
    fn copy_own_batch(&mut self, scanner: &mut BatchScanner<'_>, decompressed: &mut usize) -> Result<bool, DiskError> {
        let order = BatchOrder { next_offset: self.next_offset, size: self.own_len(), end_offset: self.end_offset };
        scanner.seek(self.position);
        let batch = scanner.peek_in_order(&order).and_then(|header| {
            header.filter(|header| self.trusts_own(header)).map(|header| scanner.batch(&header)).transpose()
        });
        match batch {
            // With a corrupt length and a forged checksum, the bytes that follow would be a part of a record's value.
            // The checksum comes first, because corrupt bytes may decompress to more than any real batch.
            Ok(Some(batch)) if batch.verify().is_ok() => {
                let Ok(size) = decompressed_size(&batch) else { return Ok(false) };
                *decompressed += size;
                self.append(&batch)
            }
            Err(ScanError::Disk(error)) if error.is_lack_of_resources() => Err(error),
            Ok(_) | Err(_) => Ok(false),
        }
    }

    fn trusts_own(&self, header: &BatchHeader) -> bool {
        match &self.proof {
            Proof::Offsets => self.continues_offsets(header),
            // After a corrupt header, the damaged range also covers intact batches, which no follower may have fetched yet.
            Proof::Bytes(_) if self.continues_offsets(header) => true,
            Proof::Bytes(damaged) => {
                !damaged.iter().any(|range| range.start < header.next_offset() && range.end > header.base_offset)
            }
            Proof::Impossible => false,
        }
    }

    fn continues_offsets(&self, header: &BatchHeader) -> bool {
        header.base_offset == self.next_offset && header.record_count > header.last_offset_delta
    }

    fn nearly_equals_own_bytes(&self, batch: &[u8]) -> bool {
        let mut own = Vec::new();
        let read = self.file.as_ref().map(|(file, _)| file.read_append(&mut own, batch.len(), self.position));
        let ends = FIELD_STARTS.into_iter().skip(1).chain([batch.len()]);
        let fields = FIELD_STARTS.into_iter().zip(ends);
        matches!(read, Some(Ok(_)))
            && own.len() == batch.len()
            && fields.filter(|(start, end)| own[*start..*end] != batch[*start..*end]).count() <= 1
    }

    /// Appends a batch, unless its checksum, its offsets or its leader epoch are wrong. Returns whether it did.
    fn append(&mut self, batch: &Batch<'_>) -> Result<bool, DiskError> {
        let header = &batch.header;
        let is_within = header.base_offset >= self.next_offset
            && header.next_offset() <= self.end_offset
            && SegmentIndexes::fits(self.segment.base_offset, header.last_offset());
        // The log has no epochs for deleted records.
        let has_epoch = header.base_offset < self.log_start
            || self.epochs.epoch_at(header.base_offset) == Some(header.partition_leader_epoch);
        let is_replayable = self.replay.is_some() || !header.is_transactional();
        let end = self.position + batch.bytes.len() as u64;
        let has_size = self.size_proof.filter(|proof| proof.is_used).is_none_or(|proof| {
            end <= proof.size && end.cmp(&proof.size) == header.next_offset().cmp(&proof.end_offset)
        });
        if !(is_within && has_epoch && is_replayable && has_size) {
            return Ok(false);
        }
        let (Ok(control), Some(writer)) = (batch.verify().and_then(|()| control_record(batch)), &mut self.writer)
        else {
            return Ok(false);
        };
        writer.append(batch.bytes)?;
        writer.index_aborted(self.replay.as_mut().and_then(|replay| replay.apply(header, control)));
        self.position += batch.bytes.len() as u64;
        self.next_offset = header.next_offset();
        Ok(true)
    }
}
