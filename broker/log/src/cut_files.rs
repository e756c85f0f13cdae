// SPDX-License-Identifier: Apache-2.0
//! Reads the intact batches from the files in which recovery has kept the damaged end of a log, and puts such an end back
//! together (docs/protocol/log.md, "Ends that were cut off").
//!
//! If several replicas are damaged in different places, these files may contain the only intact copy of a batch.

use crate::error::{AppendError, LogError};
use crate::file_names::CUT_SUFFIX;
use crate::log::Log;
use crate::reader::LogReader;
use crate::scan::{BatchScanner, ScanError};
use odradek_disk::{DiskError, DiskFile, OpenMode};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::{BatchHeader, Batches, LENGTH_PREFIX_BYTES};

impl LogReader {
    /// Reads about `max_bytes` of successive intact batches from the cut files, beginning with the batch that contains
    /// `offset`. The result is empty if there is no such batch. The files have no index, so this scans them. Blocks.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be read.
    pub fn read_cut_files(&self, offset: Offset, max_bytes: usize) -> Result<Vec<u8>, DiskError> {
        let (disk, dir) = (self.shared.disk(), &self.shared.directory.path);
        let entries = disk.list(dir)?;
        let first_offset = |name: &str| name.strip_suffix(CUT_SUFFIX)?.parse::<Offset>().ok();
        let mut files: Vec<_> = entries.iter().filter_map(|entry| Some((first_offset(&entry.name)?, entry))).collect();
        files.sort_by_key(|(first, _)| *first);
        for (first, entry) in files.into_iter().rev().filter(|(first, _)| *first <= offset) {
            let file = disk.open(&dir.join(&entry.name), OpenMode::Read)?;
            let batches = read_batches(&*file, (first, entry.len), offset, max_bytes)?;
            // The path of a closed log may lead to the files of another topic.
            if !batches.is_empty() && !self.shared.directory.is_closed() {
                return Ok(batches);
            }
        }
        Ok(Vec::new())
    }

    /// Renames the cut files, so that no later repair reads them. To be called once the replica is in sync again, since other
    /// records may have got their offsets by then. Blocks.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or changed.
    pub fn retire_cut_files(&self) -> Result<(), DiskError> {
        let (disk, dir) = (self.shared.disk(), &self.shared.directory.path);
        for entry in disk.list(dir)? {
            if entry.name.ends_with(CUT_SUFFIX) && !self.shared.directory.is_closed() {
                disk.rename(&dir.join(&entry.name), &dir.join(format!("{}.old", entry.name)))?;
                disk.sync_dir(dir)?;
            }
        }
        Ok(())
    }
}

/// No checksum covers a base offset, so a batch counts only if it continues its predecessor, or its successor continues it.
fn read_batches(
    file: &dyn DiskFile,
    (first, size): (Offset, u64),
    offset: Offset,
    max_bytes: usize,
) -> Result<Vec<u8>, DiskError> {
    let mut scanner = BatchScanner::headers(file, 0, size);
    let (mut position, mut expected, mut found) = (0, Some(first), Vec::new());
    while position < size && found.len() < max_bytes.max(1) {
        let Some(header) = placed_header(&mut scanner, position, expected)? else {
            if !found.is_empty() {
                break;
            }
            (position, expected) = (position_after_damage(file, position, size)?, None);
            continue;
        };
        if !found.is_empty() || (header.base_offset..header.next_offset()).contains(&offset) {
            let batch = unless_damaged(scanner.batch(&header))?;
            let Some(batch) = batch.filter(|batch| batch.verify().is_ok()) else { break };
            found.extend_from_slice(batch.bytes);
        }
        (position, expected) = (position + header.size_bytes() as u64, Some(header.next_offset()));
    }
    Ok(found)
}

/// The header at `position`, if its offsets and its length are confirmed. Leaves the scanner there.
fn placed_header(
    scanner: &mut BatchScanner<'_>,
    position: u64,
    expected: Option<Offset>,
) -> Result<Option<BatchHeader>, DiskError> {
    scanner.seek(position);
    let Some(header) = unless_damaged(scanner.peek())?.flatten() else { return Ok(None) };
    scanner.skip(&header);
    let successor = unless_damaged(scanner.peek())?.flatten();
    scanner.seek(position);
    let is_placed = successor.is_some_and(|next| next.base_offset == header.next_offset())
        || (expected == Some(header.base_offset) && is_intact(scanner, &header)?);
    Ok(is_placed.then_some(header))
}

/// Where the scan continues after the unconfirmed batch at `position`; `size` if it cannot.
///
/// A record's value may contain valid batches. So unless the checksum confirms the length, the scan continues only where
/// intact batches lead to the very end of the file. It tries the stored length first, and then each byte.
fn position_after_damage(file: &dyn DiskFile, position: u64, size: u64) -> Result<u64, DiskError> {
    let mut scanner = BatchScanner::headers(file, position, size);
    if let Some(header) = unless_damaged(scanner.peek())?.flatten()
        && is_intact(&mut scanner, &header)?
    {
        return Ok(position + header.size_bytes() as u64);
    }
    let mut prefix = Vec::new();
    file.read_append(&mut prefix, LENGTH_PREFIX_BYTES, position)?;
    let length = prefix.last_chunk::<4>().map_or(0, |length| u32::from_be_bytes(*length));
    let stored_end = position + LENGTH_PREFIX_BYTES as u64 + u64::from(length);
    if end_of_intact_batches(&mut scanner, stored_end)? == size {
        return Ok(stored_end);
    }
    let mut start = position + 1;
    while start < size {
        let end = end_of_intact_batches(&mut scanner, start)?;
        if end == size {
            return Ok(start);
        }
        start = end + 1;
    }
    Ok(size)
}

/// Passes over the intact batches from `position` on, as long as higher offsets or the end of the file follow each of them.
fn end_of_intact_batches(scanner: &mut BatchScanner<'_>, mut position: u64) -> Result<u64, DiskError> {
    loop {
        scanner.seek(position);
        let Some(header) = unless_damaged(scanner.peek())?.flatten() else { return Ok(position) };
        scanner.skip(&header);
        let successor = unless_damaged(scanner.peek())?;
        let is_ordered = successor.is_some_and(|next| next.is_none_or(|next| next.base_offset >= header.next_offset()));
        scanner.seek(position);
        if !(is_ordered && is_intact(scanner, &header)?) {
            return Ok(position);
        }
        position += header.size_bytes() as u64;
    }
}

fn is_intact(scanner: &mut BatchScanner<'_>, header: &BatchHeader) -> Result<bool, DiskError> {
    Ok(unless_damaged(scanner.batch(header))?.is_some_and(|batch| batch.verify().is_ok()))
}

fn unless_damaged<T>(scanned: Result<T, ScanError>) -> Result<Option<T>, DiskError> {
    match scanned {
        Ok(value) => Ok(Some(value)),
        Err(ScanError::Batch(_)) => Ok(None),
        Err(ScanError::Disk(error)) => Err(error),
    }
}

impl Log {
    /// Appends those successive batches of any replica that provably continue this log, and returns whether there were any.
    ///
    /// One leader has written all batches of an epoch, so a batch with the log's latest epoch continues it. A later epoch, up to
    /// `max_epoch`, needs the log's last batch before it in `records`. Batches that compaction has changed are not accepted.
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
        let (before, mut is_linked) = (self.end, self.end == self.local_start().0);
        for batch in Batches::new(records).map_while(Result::ok) {
            let (header, latest) = (batch.header, self.epochs.latest());
            let epoch = header.partition_leader_epoch;
            if header.next_offset() == self.end {
                is_linked = self.epochs.epoch_at(header.last_offset()) == Some(epoch);
                continue;
            }
            let has_epoch = latest == Some(epoch) || (is_linked && (latest.unwrap_or(0)..=max_epoch).contains(&epoch));
            if !has_epoch || header.base_offset != self.end || header.record_count <= header.last_offset_delta {
                break;
            }
            match self.append_replicated(batch.bytes, now_ms) {
                Ok(_) => is_linked = true,
                Err(AppendError::Disk(error)) => return Err(error.into()),
                Err(_) => break,
            }
        }
        Ok(self.end > before)
    }
}
