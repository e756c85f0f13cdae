// SPDX-License-Identifier: Apache-2.0
//! Verifies the checksums, records, offsets and leader epochs of the batches in a segment, and determines how far each
//! damaged range extends.
//!
//! A damaged range ends where reads work again. If the header of the damaged batch is intact, reads can resume at the
//! next batch. Otherwise the position of the next batch is unknown, so the range extends up to the next intact batch
//! that an index entry points to. The segment remembers that position, so that reads start there.

use crate::batch_order::{BatchOrder, offsets_error};
use crate::damage::{
    CHECKED_FROM, ChecksumMatch, DamageKind, LogDamage, MAX_BATCH_BYTES, decompressed_size, find_batch_end,
};
use crate::epochs::{EpochEntry, LeaderEpochs};
use crate::error::is_unreadable;
use crate::file_names::LEADER_EPOCH_CHECKPOINT;
use crate::index::SegmentIndexes;
use crate::planted::Planted;
use crate::scan::{BatchScanner, ScanBuffer, ScanError};
use crc_fast::{CrcAlgorithm, Digest};
use odradek_disk::{DiskError, DiskFile};
use odradek_model::Offset;
use odradek_records::{BatchError, BatchHeader, ControlRecord};
use std::ops::Range;
use std::path::Path;

/// The checksum of a larger batch is computed from pieces of this size. A corrupt length can claim the rest of the segment.
const PIECE_BYTES: usize = 1 << 20;
/// Further damage of a segment extends its last range, which bounds the memory for the ranges and the lines in the log.
const MAX_RANGES: usize = 16;
/// A batch counts with at least this fraction of its decompressed size, so that the scrubber's rate also limits the decompression.
/// Ordinary records shrink by less, and count with their stored size.
const MAX_UNCOUNTED_COMPRESSION: usize = 16;

/// Receives the stored indexes, and each intact batch with its control record and position.
pub(super) type OnBatch<'a> = dyn FnMut(Option<&SegmentIndexes>, &BatchHeader, Option<ControlRecord>, u64) + 'a;

/// A damaged range whose end is not known yet.
#[derive(Debug)]
struct OpenRange {
    start: Offset,
    /// Index entries after this position have not been tried.
    position: u64,
    reason: String,
}

/// The state of the scan between its steps.
#[derive(Debug)]
pub(super) struct BatchCheck {
    base_offset: Offset,
    order: BatchOrder,
    /// Where the scan stops; `None` for a sealed segment that is verified to its end.
    up_to: Option<Offset>,
    position: u64,
    /// The position after the last intact batch.
    intact_end: u64,
    /// Whether the scan has begun at an index entry, and so does not know where the batch before it ends.
    is_partial: bool,
    buffer: ScanBuffer,
    stored: Option<SegmentIndexes>,
    open: Option<OpenRange>,
    /// The last offset of the batch at `position`, if an index entry has led there.
    indexed_offset: Option<Offset>,
    /// The base offsets and positions of the intact batches to which an index entry has led.
    resume_points: Vec<(Offset, u64)>,
    ranges: Vec<(Range<Offset>, String)>,
    epochs: EpochCheck,
}

impl BatchCheck {
    pub(super) fn new(
        order: BatchOrder,
        up_to: Option<Offset>,
        position: u64,
        stored: Option<SegmentIndexes>,
        epochs: LeaderEpochs,
    ) -> Self {
        Self {
            base_offset: order.next_offset,
            order,
            up_to,
            position,
            intact_end: 0,
            is_partial: position > 0,
            buffer: ScanBuffer::default(),
            stored,
            open: None,
            indexed_offset: None,
            resume_points: Vec::new(),
            ranges: Vec::new(),
            epochs: EpochCheck::new(epochs),
        }
    }

    pub(super) fn stored_indexes(&self) -> Option<&SegmentIndexes> {
        self.stored.as_ref()
    }

    pub(super) fn resume_points(&self) -> &[(Offset, u64)] {
        &self.resume_points
    }

    /// Whether a file of this length ends with an intact batch, once the scan is done.
    pub(super) fn ends_with_batch(&self, len: u64) -> bool {
        len > 0 && len == self.intact_end
    }

    pub(super) fn is_done(&self) -> bool {
        let has_reached_end = self.open.is_none() && self.up_to.is_some_and(|up_to| self.order.next_offset >= up_to);
        has_reached_end || self.position >= self.order.size
    }

    /// Checks about `max_bytes` of batches, and returns their size.
    pub(super) fn run(
        &mut self,
        file: &dyn DiskFile,
        max_bytes: u64,
        on_batch: &mut OnBatch<'_>,
    ) -> Result<u64, DiskError> {
        let buffer = std::mem::take(&mut self.buffer);
        let mut scanner = BatchScanner::resume(file, self.position, self.order.size, buffer).without_caching();
        let mut bytes = 0;
        while !self.is_done() && bytes < max_bytes.max(1) {
            let position = self.position;
            scanner.seek(position);
            let (header, error) = match self.read_header(&mut scanner) {
                Ok(header) => match verify(file, &mut scanner, &header) {
                    Ok((control, decoded_bytes)) => {
                        self.accept(&header);
                        on_batch(self.stored.as_ref(), &header, control, position);
                        bytes += header.size_bytes().max(decoded_bytes / MAX_UNCOUNTED_COMPRESSION) as u64;
                        continue;
                    }
                    Err(error) => (self.is_length_trusted(file, header, &error)?.then_some(header), error),
                },
                Err(error) => (None, error),
            };
            let reason = match error {
                ScanError::Disk(error) if !is_unreadable(&error) => return Err(error),
                ScanError::Disk(error) => format!("at byte {position}: {}", error.source),
                ScanError::Batch(error) => format!("at byte {position}: {error}"),
            };
            self.reject(header.as_ref(), reason);
            bytes += self.position.saturating_sub(position).max(header.map_or(1, |header| header.size_bytes() as u64));
        }
        self.buffer = scanner.into_buffer();
        Ok(bytes)
    }

    fn read_header(&self, scanner: &mut BatchScanner<'_>) -> Result<BatchHeader, ScanError> {
        let header = scanner.peek_in_order(&self.order)?.ok_or(BatchError::Incomplete { needed: 1, available: 0 })?;
        let is_placed = header.next_offset() <= self.order.end_offset
            && SegmentIndexes::fits(self.base_offset, header.last_offset())
            && self.indexed_offset.is_none_or(|offset| offset == header.last_offset());
        if is_placed { Ok(header) } else { Err(offsets_error(&header).into()) }
    }

    /// Whether the length of the damaged batch at the current position leads to its successor. A corrupt length may lead to
    /// batches in a record's value instead.
    fn is_length_trusted(
        &self,
        file: &dyn DiskFile,
        header: BatchHeader,
        error: &ScanError,
    ) -> Result<bool, DiskError> {
        match error {
            ScanError::Batch(BatchError::Checksum { .. }) => {}
            ScanError::Batch(_) => return Ok(false),
            ScanError::Disk(_) => return Ok(true),
        }
        let entry = self.stored.as_ref().and_then(|stored| stored.entry_after(self.position));
        let end = entry.map_or(self.order.size, |(_, position)| position).min(self.position + MAX_BATCH_BYTES);
        match find_batch_end(file, header, self.position..end, Planted::default()) {
            Err(error) if is_unreadable(&error) => Ok(true),
            found => Ok(matches!(found?, ChecksumMatch::Nowhere)),
        }
    }

    fn accept(&mut self, header: &BatchHeader) {
        let is_indexed = self.indexed_offset.take().is_some();
        if is_indexed {
            self.resume_points.push((header.base_offset, self.position));
        }
        if let Some(OpenRange { start, reason, .. }) = self.open.take() {
            // If no offset is left for the skipped bytes, an earlier batch is wrong despite its checksum. An empty range would
            // start no repair.
            let end = if is_indexed && header.base_offset == start { header.next_offset() } else { header.base_offset };
            self.add_range(start..end, reason);
        }
        self.epochs.add(header);
        self.order.skip(header);
        self.position += header.size_bytes() as u64;
        self.intact_end = self.position;
    }

    /// Continues after a damaged batch. `header` is `None` if it is known to be corrupt or cannot be read.
    fn reject(&mut self, header: Option<&BatchHeader>, reason: String) {
        if self.is_partial {
            (self.position, self.is_partial, self.order.next_offset) = (0, false, self.base_offset);
            self.epochs = EpochCheck::new(self.epochs.stored.clone());
            return;
        }
        let open =
            self.open.get_or_insert(OpenRange { start: self.order.next_offset, position: self.position, reason });
        if let Some(header) = header.filter(|_| self.indexed_offset.is_none()) {
            self.order.skip(header);
            self.position += header.size_bytes() as u64;
            return;
        }
        let entry = self.stored.as_ref().and_then(|stored| stored.entry_after(open.position));
        open.position = entry.map_or(self.order.size, |(_, position)| position);
        (self.position, self.order.next_offset) = (open.position, open.start);
        self.indexed_offset = entry.map(|(offset, _)| offset);
    }

    fn add_range(&mut self, offsets: Range<Offset>, reason: String) {
        let offsets = offsets.start..offsets.end.min(self.up_to.unwrap_or(Offset::MAX));
        let is_full = self.ranges.len() >= MAX_RANGES;
        match self.ranges.last_mut() {
            _ if offsets.is_empty() => {}
            Some((last, _)) if is_full || last.end >= offsets.start => last.end = last.end.max(offsets.end),
            _ => self.ranges.push((offsets, reason)),
        }
    }

    /// The damage of the file at `path`, once the scan is done.
    pub(super) fn take_damage(&mut self, path: &Path) -> Vec<LogDamage> {
        let rest = self.order.next_offset..self.order.end_offset;
        let mut missing = None;
        if let Some(OpenRange { start, reason, .. }) = self.open.take() {
            self.add_range(start..rest.end, reason);
        } else if self.up_to.is_none() && BatchOrder::is_hole(&rest) {
            let reason = format!("the segment ends at offset {}, but the next one starts at {}", rest.start, rest.end);
            missing = Some(LogDamage { file: path.to_owned(), offsets: rest, kind: DamageKind::Missing, reason });
        }
        let mut ranges = std::mem::take(&mut self.ranges);
        ranges.extend(self.epochs.damaged_batches());
        ranges.sort_by_key(|(offsets, _)| offsets.start);
        for (offsets, reason) in ranges {
            self.add_range(offsets, reason);
        }
        let corrupt =
            |(offsets, reason)| LogDamage { file: path.to_owned(), offsets, kind: DamageKind::Corrupt, reason };
        self.ranges.drain(..).map(corrupt).chain(missing).collect()
    }

    /// The leader epochs of the batches, if the stored ones are wrong.
    pub(super) fn corrected_epochs(&mut self) -> Option<Vec<EpochEntry>> {
        self.epochs.is_file_wrong().then(|| std::mem::take(&mut self.epochs.found))
    }
}

/// Verifies the scanner's next batch, and returns its control record and the decompressed size of its records. Only the records
/// confirm the length, because a producer can choose a value with which the checksum is also valid for another length.
fn verify(
    file: &dyn DiskFile,
    scanner: &mut BatchScanner<'_>,
    header: &BatchHeader,
) -> Result<(Option<ControlRecord>, usize), ScanError> {
    if header.size_bytes() <= PIECE_BYTES {
        scanner.batch(header)?.verify()?;
    } else {
        verify_in_pieces(file, scanner.position(), header)?;
    }
    let decoded_bytes = decompressed_size(&scanner.batch(header)?)?;
    Ok((scanner.control(header)?, decoded_bytes))
}

fn verify_in_pieces(file: &dyn DiskFile, position: u64, header: &BatchHeader) -> Result<(), ScanError> {
    let (mut digest, mut piece) = (Digest::new(CrcAlgorithm::Crc32Iscsi), Vec::new());
    for at in (CHECKED_FROM..header.size_bytes()).step_by(PIECE_BYTES) {
        piece.clear();
        file.read_without_caching(&mut piece, PIECE_BYTES.min(header.size_bytes() - at), position + at as u64)?;
        digest.update(&piece);
    }
    let computed = digest.finalize() as u32;
    if computed == header.crc { Ok(()) } else { Err(BatchError::Checksum { stored: header.crc, computed }.into()) }
}

/// Compares the leader epochs of batches with the log's list. No checksum covers either, so the majority decides: a single
/// batch that differs is damaged, while two successive batches that agree with each other show that the list is wrong.
#[derive(Debug)]
struct EpochCheck {
    stored: LeaderEpochs,
    /// The epochs of the batches, as far as they rise.
    found: Vec<EpochEntry>,
    /// The previous batch, if it differed from the list.
    previous: Option<BatchHeader>,
    /// The first batches that differ, at most [`MAX_RANGES`].
    differing: Vec<BatchHeader>,
    /// Whether two successive batches have the same epoch, and the list has another one.
    has_differing_run: bool,
    /// Whether an epoch is lower than an earlier one. Then a batch is damaged, and no list may be derived from the batches.
    has_fallen: bool,
}

impl EpochCheck {
    fn new(stored: LeaderEpochs) -> Self {
        Self {
            stored,
            found: Vec::new(),
            previous: None,
            differing: Vec::new(),
            has_differing_run: false,
            has_fallen: false,
        }
    }

    fn is_file_wrong(&self) -> bool {
        self.has_differing_run && !self.has_fallen
    }

    fn add(&mut self, header: &BatchHeader) {
        let epoch = header.partition_leader_epoch;
        self.has_fallen |= self.found.last().is_some_and(|last| epoch < last.epoch);
        if epoch >= 0 && self.found.last().is_none_or(|last| last.epoch < epoch) {
            self.found.push(EpochEntry { epoch, start_offset: header.base_offset });
        }
        // The list has no epochs below the log start.
        let differs = self.stored.epoch_at(header.last_offset()).is_some_and(|stored| stored != epoch);
        let previous = std::mem::replace(&mut self.previous, differs.then_some(*header));
        if differs {
            self.has_differing_run |=
                epoch >= 0 && previous.is_some_and(|previous| previous.partition_leader_epoch == epoch);
            if self.differing.len() < MAX_RANGES {
                self.differing.push(*header);
            }
        }
    }

    fn damaged_batches(&self) -> impl Iterator<Item = (Range<Offset>, String)> {
        self.differing.iter().filter(|_| !self.is_file_wrong()).map(|header| {
            let (epoch, offset) = (header.partition_leader_epoch, header.base_offset);
            let reason =
                format!(
                "the leader epoch {epoch} of the batch at offset {offset} contradicts {LEADER_EPOCH_CHECKPOINT}, which may be the \
                 damaged file; the next start rebuilds that file if you delete it"
            );
            (offset..header.next_offset(), reason)
        })
    }
}
