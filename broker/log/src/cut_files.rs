// SPDX-License-Identifier: Apache-2.0
//! Reads the intact batches from the files in which recovery has kept the damaged end of a log, and puts such an end back
//! together (docs/protocol/log.md, "Ends that were cut off").
//!
//! If several replicas are damaged in different places, these files may contain the only intact copy of a batch.

use crate::damage::{ChecksumMatch, MAGIC, MAGIC_AT, MAX_BATCH_BYTES, find_batch_end, has_all_records};
use crate::epochs::{LeaderEpochCache, LeaderEpochs};
use crate::error::{AppendError, LogError};
use crate::file_names::CUT_SUFFIX;
use crate::log::Log;
use crate::partition_files::retire_cut_files;
use crate::planted::Planted;
use crate::reader::{LogReader, SharedState};
use crate::scan::{BatchScanner, ScanError};
use odradek_disk::{DiskError, DiskFile, OpenMode};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::{Batch, BatchHeader, Batches, HEADER_BYTES, LENGTH_PREFIX_BYTES};
use std::path::PathBuf;

/// The length field of a batch without records.
const MIN_BATCH_LENGTH: u32 = (HEADER_BYTES - LENGTH_PREFIX_BYTES) as u32;
/// The least distance between the entries of [`SharedState::cut_index`].
const INDEX_INTERVAL_BYTES: u64 = 1 << 20;

/// A file that begins where recovery has cut the log, or at the start of a later segment.
struct CutFile {
    first_offset: Offset,
    path: PathBuf,
    size: u64,
    /// The leader epochs that the log had before the cut; empty if they are unknown.
    epochs: LeaderEpochs,
}

/// The leader epochs that a scan of a cut file has passed.
#[derive(Clone, Copy, Default)]
struct EarlierEpochs {
    /// The epoch of the last intact batch.
    intact: Option<LeaderEpoch>,
    /// The epoch in the previous header, even if its batch counts as damaged.
    claimed: Option<LeaderEpoch>,
}

impl LogReader {
    /// Reads about `max_bytes` of successive intact batches from the cut files, beginning with the batch that contains
    /// `offset`. The result is empty if there is no such batch. The files have no index, so this scans them. Blocks.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be read.
    pub fn read_cut_files(&self, offset: Offset, max_bytes: usize) -> Result<Vec<u8>, DiskError> {
        for cut in self.list_cut_files()?.iter().rev().filter(|cut| cut.first_offset <= offset) {
            let (mut found, mut end) = (Vec::new(), None);
            cut.visit_batches(&self.shared, offset, |position, batch| {
                if end.is_none() && batch.header.next_offset() <= offset {
                    return true;
                }
                let is_wanted = end.map_or(batch.header.base_offset <= offset, |end| end == position);
                if is_wanted {
                    found.extend_from_slice(batch.bytes);
                    end = Some(position + batch.bytes.len() as u64);
                }
                is_wanted && found.len() < max_bytes
            })?;
            // The path of a closed log may lead to the files of another topic.
            if !found.is_empty() && !self.shared.directory.is_closed() {
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }

    /// The base offset of the first intact batch in the cut files that begins above `offset`. Blocks.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be read.
    pub fn next_cut_offset(&self, offset: Offset) -> Result<Option<Offset>, DiskError> {
        let files = self.list_cut_files()?;
        let first = files.partition_point(|cut| cut.first_offset <= offset).saturating_sub(1);
        let mut next = None;
        for cut in &files[first..] {
            cut.visit_batches(&self.shared, offset, |_, batch| {
                next = (batch.header.base_offset > offset).then_some(batch.header.base_offset);
                next.is_none()
            })?;
            if next.is_some() {
                break;
            }
        }
        Ok(next)
    }

    /// The leader epoch of the last intact batch in the cut files. Blocks.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be read.
    pub fn latest_cut_epoch(&self) -> Result<Option<LeaderEpoch>, DiskError> {
        let mut latest = None;
        for cut in self.list_cut_files()?.iter().rev() {
            cut.visit_batches(&self.shared, Offset::MAX, |_, batch| {
                latest = Some(batch.header.partition_leader_epoch);
                true
            })?;
            if latest.is_some() {
                break;
            }
        }
        Ok(latest)
    }

    /// The cut files in the order of their offsets.
    fn list_cut_files(&self) -> Result<Vec<CutFile>, DiskError> {
        let (dir, mut files) = (&self.shared.directory.path, Vec::new());
        for entry in self.shared.disk().list(dir)? {
            let first_offset = entry.name.strip_suffix(CUT_SUFFIX).and_then(|name| name.parse::<Offset>().ok());
            if let Some(first_offset) = first_offset {
                let epochs = match files.last() {
                    Some(CutFile { epochs, .. }) => epochs.clone(),
                    None => LeaderEpochCache::load_cut(self.shared.disk(), dir)?,
                };
                files.push(CutFile { first_offset, path: dir.join(&entry.name), size: entry.len, epochs });
            }
        }
        files.sort_by_key(|file| file.first_offset);
        Ok(files)
    }

    /// Renames the cut files, so that no later repair reads them. To be called once the replica is in sync again, since other
    /// records may have got their offsets by then. Blocks.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or changed.
    pub fn retire_cut_files(&self) -> Result<(), DiskError> {
        self.shared.cut_index.lock().clear();
        let directory = &self.shared.directory;
        if directory.is_closed() { Ok(()) } else { retire_cut_files(self.shared.disk(), &directory.path) }
    }
}

impl CutFile {
    /// Calls `visit` with the position and the content of each intact batch, until it returns false. May leave out batches
    /// that end before `from`.
    ///
    /// A record's value may contain valid batches, and a corrupt length may lead to them. So the scan verifies each batch that
    /// it passes, including its records, and ends at a damaged batch whose length is unknown.
    fn visit_batches(
        &self,
        shared: &SharedState,
        from: Offset,
        mut visit: impl FnMut(u64, &Batch<'_>) -> bool,
    ) -> Result<(), DiskError> {
        let file = shared.disk().open(&self.path, OpenMode::Read)?;
        let mut scanner = BatchScanner::whole(&*file, 0, self.size);
        let earlier = (self.first_offset, Offset::MIN)..=(self.first_offset, from);
        let entry = shared.cut_index.lock().range(earlier).next_back().map(|(key, position)| (*position, key.1));
        let (mut position, mut expected) = entry.unwrap_or((0, self.first_offset));
        let (mut indexed, mut earlier) = (position, EarlierEpochs::default());
        while position < self.size {
            let header = placed_header(&mut scanner, position, expected)?;
            let batch = match header {
                Some(header) if self.has_true_epoch(&mut scanner, position, &header, earlier)? => {
                    unless_damaged(scanner.batch(&header))?
                }
                _ => None,
            };
            earlier.claimed = header.map(|header| header.partition_leader_epoch);
            if let Some(batch) = batch.filter(|batch| batch.verify().is_ok() && has_all_records(batch)) {
                if position - indexed >= INDEX_INTERVAL_BYTES {
                    shared.cut_index.lock().insert((self.first_offset, batch.header.base_offset), position);
                    indexed = position;
                }
                if !visit(position, &batch) {
                    break;
                }
                earlier.intact = earlier.claimed;
                (position, expected) = (position + batch.bytes.len() as u64, batch.header.next_offset());
            } else {
                let Some((end, offsets)) = measure_damaged_batch(&*file, position, self.size)? else { break };
                (position, expected) = (end, expected.saturating_add(offsets));
            }
        }
        Ok(())
    }

    /// Whether the log's former epochs confirm the leader epoch of the batch at `position`, which no checksum covers. An epoch that is
    /// too high would let a short log win an election. After a loss of power their file may lack the latest epochs, so the neighbouring
    /// batches count too, as they do in recovery. Leaves the scanner at `position`.
    fn has_true_epoch(
        &self,
        scanner: &mut BatchScanner<'_>,
        position: u64,
        header: &BatchHeader,
        earlier: EarlierEpochs,
    ) -> Result<bool, DiskError> {
        let epoch = header.partition_leader_epoch;
        let former = self.epochs.epoch_at(header.last_offset());
        if earlier.intact == Some(epoch) || former == Some(epoch) {
            return Ok(true);
        }
        scanner.skip(header);
        let successor = unless_damaged(scanner.peek())?.flatten();
        scanner.seek(position);
        let next_epoch = successor.map(|next| next.partition_leader_epoch);
        let is_outvoted = Some(epoch) < earlier.claimed && earlier.claimed <= next_epoch;
        let is_new = self.epochs.latest().max(earlier.intact) < Some(epoch) && !is_outvoted;
        Ok(next_epoch == Some(epoch) || (is_new && next_epoch.is_none_or(|next| next > epoch)))
    }
}

/// The header at `position`, if the batch starts at the `expected` offset or its successor continues it. No checksum covers a
/// base offset. Leaves the scanner at `position`.
fn placed_header(
    scanner: &mut BatchScanner<'_>,
    position: u64,
    expected: Offset,
) -> Result<Option<BatchHeader>, DiskError> {
    scanner.seek(position);
    let Some(header) = unless_damaged(scanner.peek())?.flatten() else { return Ok(None) };
    if header.base_offset == expected {
        return Ok(Some(header));
    }
    scanner.skip(&header);
    let successor = unless_damaged(scanner.peek())?.flatten();
    scanner.seek(position);
    Ok(successor.is_some_and(|next| next.base_offset == header.next_offset()).then_some(header))
}

/// Where the damaged batch at `position` ends, and how many offsets its header claims. `None` if its end is unknown.
///
/// If the damage lies before the checksum, the checksum shows the end. Otherwise the length field is trusted only if the magic
/// byte is intact, since damage that reaches from the length to the checksum also covers that byte.
fn measure_damaged_batch(file: &dyn DiskFile, position: u64, size: u64) -> Result<Option<(u64, i64)>, DiskError> {
    let mut bytes = [0_u8; HEADER_BYTES];
    if file.read_at(&mut bytes, position)? < HEADER_BYTES {
        return Ok(None);
    }
    let length = u32::from_be_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
    let is_length_trusted = bytes[MAGIC_AT] == MAGIC && length >= MIN_BATCH_LENGTH;
    let stored_end = is_length_trusted.then_some(position + LENGTH_PREFIX_BYTES as u64 + u64::from(length));
    // These fields may be damaged, and the checksum does not depend on them.
    bytes[..8].fill(0);
    bytes[8..LENGTH_PREFIX_BYTES].copy_from_slice(&MIN_BATCH_LENGTH.to_be_bytes());
    bytes[MAGIC_AT] = MAGIC;
    let Ok(header) = BatchHeader::parse(&bytes) else { return Ok(stored_end.map(|end| (end, 0))) };
    let searched = position..size.min(position + MAX_BATCH_BYTES);
    let end = match find_batch_end(file, header, searched, Planted::default())? {
        ChecksumMatch::End(end) => Some(end),
        ChecksumMatch::Forged => None,
        ChecksumMatch::Nowhere => stored_end,
    };
    Ok(end.map(|end| (end, header.next_offset())))
}

fn unless_damaged<T>(scanned: Result<T, ScanError>) -> Result<Option<T>, DiskError> {
    match scanned {
        Ok(value) => Ok(Some(value)),
        Err(ScanError::Batch(_)) => Ok(None),
        Err(ScanError::Disk(error)) => Err(error),
    }
}

/// What a damaged log knows about the end that it has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostEnd {
    /// The leader epoch of the last lost record, or -1 if it is unknown.
    pub last_epoch: LeaderEpoch,
    /// The offset after that record, or [`Offset::MAX`] if it is unknown.
    pub offset: Offset,
    /// Whether cut files hold bytes of the lost records.
    pub has_cut_files: bool,
}

impl Log {
    /// Describes the end that this log has lost; `None` if there is no trace of one. `end_at_stop` is the log end offset at the last
    /// stop, if that was clean. Blocks.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be read.
    pub fn lost_end(&self, end_at_stop: Option<Offset>) -> Result<Option<LostEnd>, DiskError> {
        let has_cut_files = !self.reader().list_cut_files()?.is_empty();
        let cut_epochs = LeaderEpochCache::load_cut(&*self.disk, &self.dir)?;
        if end_at_stop.is_none() && !has_cut_files && cut_epochs.latest().is_none() {
            return Ok(None);
        }
        let offset = end_at_stop.unwrap_or(Offset::MAX);
        let last_epoch = cut_epochs.epoch_at(offset - 1).max(self.epochs.epoch_at(offset - 1)).unwrap_or(-1);
        Ok(Some(LostEnd { last_epoch, offset, has_cut_files }))
    }

    /// Appends those successive batches of any replica that provably continue this log, and returns whether there were any.
    ///
    /// One leader has written all batches of an epoch, so a batch with the log's latest epoch continues it. A later epoch, up to
    /// `max_epoch`, needs the log's last batch before it in `records`, unless the log had this epoch there before it lost its end.
    /// An earlier epoch than the log had there is a deposed leader's. Batches that compaction has changed are not accepted.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn extend_cut_end(
        &mut self,
        records: &[u8],
        max_epoch: LeaderEpoch,
        now_ms: Timestamp,
    ) -> Result<bool, LogError> {
        self.check_writable()?;
        let cut_epochs = LeaderEpochCache::load_cut(&*self.disk, &self.dir)?;
        let (before, mut is_linked) = (self.end, self.end == self.local_start().0);
        for batch in Batches::new(records).map_while(Result::ok) {
            let (header, latest) = (batch.header, self.epochs.latest());
            let epoch = header.partition_leader_epoch;
            if header.next_offset() == self.end {
                is_linked |= self.epochs.epoch_at(header.last_offset()) == Some(epoch);
                continue;
            }
            let has_same_past = cut_epochs.epoch_at(self.end - 1) == self.epochs.epoch_at(self.end - 1);
            let former = cut_epochs.epoch_at(self.end).filter(|_| has_same_past);
            let may_begin_epoch =
                (is_linked || former == Some(epoch)) && (latest.unwrap_or(0)..=max_epoch).contains(&epoch);
            let has_epoch = (latest == Some(epoch) || may_begin_epoch) && former <= Some(epoch);
            // DeleteRecords may have put the log start inside a batch.
            let start = self.local_start().0;
            let contains_start = start == self.end && (header.base_offset + 1..header.next_offset()).contains(&start);
            let is_next = header.base_offset == self.end || contains_start;
            if !has_epoch || !is_next || header.record_count <= header.last_offset_delta {
                break;
            }
            if contains_start {
                self.move_empty_log(header.base_offset, now_ms)?;
            }
            let appended = self.append_replicated(batch.bytes, now_ms);
            if self.end < start {
                self.move_empty_log(start, now_ms)?;
            }
            self.raise_local_start(start)?;
            match appended {
                Ok(_) => is_linked = true,
                Err(AppendError::Disk(error)) => return Err(error.into()),
                Err(_) => break,
            }
        }
        Ok(self.end > before)
    }
}
