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
use odradek_records::{BatchHeader, Batches};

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
}

/// No checksum covers a base offset, so a batch counts only if it continues its predecessor, or its successor continues it.
/// After damage, the scan looks for such a batch byte by byte.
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
            (position, expected) = (position + 1, None);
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
        || (expected == Some(header.base_offset)
            && unless_damaged(scanner.batch(&header))?.is_some_and(|batch| batch.verify().is_ok()));
    Ok(is_placed.then_some(header))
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
