// SPDX-License-Identifier: Apache-2.0
//! The file `segment-seals`, which lets recovery notice lost and changed files without reading the segments.
//!
//! The file stores the log start offset and, for each sealed segment, a *seal* that describes the segment as the broker
//! wrote it.
//!
//! The file is not authoritative. It may be missing, incomplete or outdated, since it is rarely fsynced. So when a
//! segment differs from its seal, recovery examines the segment's batches to decide whether it is damaged.
//!
//! The file begins with a header that contains the log start offset, followed by one entry for each roll and for each
//! replacement of a segment. If several entries share a base offset, the last one applies. The header and each entry
//! end with their own checksum.

use crate::aborted::{self, AbortedTransaction};
use crate::index::SegmentIndexes;
use crc_fast::CrcAlgorithm;
use odradek_disk::{Disk, DiskError, DiskErrorKind, OpenMode, read_small_file, remove_if_exists, write_file_durably};
use odradek_model::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Name of the file. Kafka ignores it.
pub(crate) const SEALS: &str = "segment-seals";

const VERSION: u32 = 0;
/// Version, log start offset and checksum.
const HEADER_BYTES: usize = 16;
/// Base offset, end offset, size, two checksums of indexes, flags, and the entry's checksum.
const ENTRY_BYTES: usize = 40;
/// Size limit of the file: two entries each for 800,000 segments.
const MAX_FILE_BYTES: usize = 64 << 20;
const HAS_INDEX_CHECKSUM: u32 = 1;
const IS_REWRITTEN: u32 = 2;

/// A sealed segment as the broker wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentSeal {
    pub(crate) base_offset: Offset,
    /// Base offset of the next segment.
    pub(crate) end_offset: Offset,
    /// Size of the `.log` file in bytes.
    pub(crate) size: u64,
    /// Checksum of the offset index and the time index. `None` if recovery has replaced a lost seal.
    indexes: Option<u32>,
    /// Checksum of the index of aborted transactions.
    aborted: u32,
    /// Whether the segment has replaced an earlier file with its name.
    pub(crate) is_rewritten: bool,
}

fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

fn index_checksum(indexes: &SegmentIndexes) -> u32 {
    checksum(&[indexes.encode_offsets(), indexes.encode_times()].concat())
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(checksum(&bytes).to_be_bytes());
    bytes
}

/// The bytes before the checksum, if that is right.
fn without_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (content, stored) = bytes.split_last_chunk()?;
    (checksum(content) == u32::from_be_bytes(*stored)).then_some(content)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

impl SegmentSeal {
    /// The seal of a segment with these indexes.
    pub(crate) fn of(base_offset: Offset, end_offset: Offset, size: u64, indexes: &SegmentIndexes) -> Self {
        let seal = Self::of_aborted(base_offset, end_offset, size, &indexes.aborted);
        Self { indexes: Some(index_checksum(indexes)), ..seal }
    }

    /// The seal of a segment whose offset index and time index have not been read.
    pub(crate) fn of_aborted(
        base_offset: Offset,
        end_offset: Offset,
        size: u64,
        aborted: &[AbortedTransaction],
    ) -> Self {
        let aborted = checksum(&aborted::encode(aborted));
        Self { base_offset, end_offset, size, indexes: None, aborted, is_rewritten: false }
    }

    /// The same seal for a segment that replaces an earlier file with its name.
    pub(crate) fn rewritten(self) -> Self {
        Self { is_rewritten: true, ..self }
    }

    /// Whether these can be the offset index and the time index of the segment.
    pub(crate) fn matches_indexes(&self, indexes: &SegmentIndexes) -> bool {
        self.indexes.is_none_or(|stored| stored == index_checksum(indexes))
    }

    /// Whether these are the aborted transactions of the segment.
    pub(crate) fn matches_aborted(&self, aborted: &[AbortedTransaction]) -> bool {
        self.aborted == checksum(&aborted::encode(aborted))
    }

    fn encode(&self) -> Vec<u8> {
        let flags = self.indexes.map_or(0, |_| HAS_INDEX_CHECKSUM) | if self.is_rewritten { IS_REWRITTEN } else { 0 };
        let mut bytes =
            [self.base_offset.to_be_bytes(), self.end_offset.to_be_bytes(), self.size.to_be_bytes()].concat();
        bytes.extend([self.indexes.unwrap_or(0), self.aborted, flags].into_iter().flat_map(u32::to_be_bytes));
        with_checksum(bytes)
    }

    fn decode(entry: &[u8]) -> Option<Self> {
        let bytes = &mut without_checksum(entry)?;
        let (base_offset, end_offset) = (i64::from_be_bytes(take(bytes)?), i64::from_be_bytes(take(bytes)?));
        let size = u64::from_be_bytes(take(bytes)?);
        let [indexes, aborted, flags] = [take(bytes)?, take(bytes)?, take(bytes)?].map(u32::from_be_bytes);
        let indexes = (flags & HAS_INDEX_CHECKSUM != 0).then_some(indexes);
        let seal = Self { base_offset, end_offset, size, indexes, aborted, is_rewritten: flags & IS_REWRITTEN != 0 };
        (0..end_offset).contains(&base_offset).then_some(seal)
    }
}

fn encode_header(log_start: Offset) -> Vec<u8> {
    with_checksum([&VERSION.to_be_bytes()[..], &log_start.to_be_bytes()].concat())
}

fn decode_header(header: &[u8]) -> Option<Offset> {
    let bytes = &mut without_checksum(header)?;
    let (version, log_start) = (u32::from_be_bytes(take(bytes)?), i64::from_be_bytes(take(bytes)?));
    (version == VERSION && log_start >= 0).then_some(log_start)
}

/// The log start offset in the seals of the log in `dir`, which may be ahead of the checkpoint. `None` if the file is missing
/// or its header is corrupt.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_stored_log_start(disk: &dyn Disk, dir: &Path) -> Result<Option<Offset>, DiskError> {
    Ok(StoredSeals::load(disk, dir)?.log_start)
}

/// The valid content of the file.
#[derive(Debug, Default)]
pub(crate) struct StoredSeals {
    /// The broker has deleted no segment with records at or above this offset.
    pub(crate) log_start: Option<Offset>,
    /// The last seal of each base offset, even if its segment is deleted.
    pub(crate) latest: BTreeMap<Offset, SegmentSeal>,
    /// Base offset, end offset and size of the segments that were replaced.
    replaced: BTreeSet<(Offset, Offset, u64)>,
    /// The number of entries, including corrupt ones. `None` without a file.
    entries: Option<usize>,
}

impl StoredSeals {
    /// Reads the file, and leaves out its corrupt parts.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Self, DiskError> {
        let bytes = match read_small_file(disk, &dir.join(SEALS), MAX_FILE_BYTES) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Self::default()),
            Err(error) if error.kind == DiskErrorKind::TooLarge => Vec::new(),
            Err(error) => return Err(error),
        };
        let (header, entries) = bytes.split_at_checked(HEADER_BYTES).unwrap_or_default();
        let (entries, _) = entries.as_chunks::<ENTRY_BYTES>();
        let mut stored = Self { log_start: decode_header(header), entries: Some(entries.len()), ..Self::default() };
        for seal in entries.iter().filter_map(|entry| SegmentSeal::decode(entry)) {
            if let Some(earlier) = stored.latest.insert(seal.base_offset, seal) {
                stored.replaced.insert((earlier.base_offset, earlier.end_offset, earlier.size));
            }
        }
        Ok(stored)
    }

    /// Whether a segment with these offsets and this size is one that a rewritten segment has replaced.
    pub(crate) fn is_outdated(&self, base_offset: Offset, end_offset: Offset, size: u64) -> bool {
        let differs = |seal: &SegmentSeal| seal.is_rewritten && (seal.end_offset, seal.size) != (end_offset, size);
        self.latest.get(&base_offset).is_some_and(differs) && self.replaced.contains(&(base_offset, end_offset, size))
    }

    /// Marks a seal that recovery has made as rewritten if the stored one is, or if the segment has changed since: the process
    /// may have ended between a replacement and its seal.
    pub(crate) fn continue_with(&self, seal: SegmentSeal) -> SegmentSeal {
        let is_changed = |stored: &SegmentSeal| (stored.end_offset, stored.size) != (seal.end_offset, seal.size);
        let stored = self.latest.get(&seal.base_offset);
        SegmentSeal { is_rewritten: stored.is_some_and(|stored| stored.is_rewritten || is_changed(stored)), ..seal }
    }

    /// The writer of this file.
    pub(crate) fn writer(&self) -> SealWriter {
        SealWriter { entries: self.entries }
    }
}

/// Changes the file. After an error it may have a part of the change.
#[derive(Debug, Default)]
pub(crate) struct SealWriter {
    /// The number of entries. `None` if the file certainly does not exist.
    entries: Option<usize>,
}

impl SealWriter {
    /// The number of entries; `None` without a file.
    pub(crate) fn entries(&self) -> Option<usize> {
        self.entries
    }

    /// Writes the whole file. A first file needs no fsync, since its loss only weakens the checks of the next start.
    pub(crate) fn write_all(
        &mut self,
        (disk, dir): (&dyn Disk, &Path),
        log_start: Offset,
        seals: &[SegmentSeal],
    ) -> Result<(), DiskError> {
        let mut bytes = encode_header(log_start);
        bytes.extend(seals.iter().flat_map(SegmentSeal::encode));
        if self.entries.is_some() {
            write_file_durably(disk, &dir.join(SEALS), &bytes)?;
        } else {
            let file = disk.open(&dir.join(SEALS), OpenMode::Create)?;
            self.entries = Some(0);
            file.write_at(&bytes, 0)?;
        }
        self.entries = Some(seals.len());
        Ok(())
    }

    /// Adds entries to an existing file, without an fsync.
    pub(crate) fn append(&mut self, (disk, dir): (&dyn Disk, &Path), seals: &[SegmentSeal]) -> Result<(), DiskError> {
        let Some(entries) = self.entries.as_mut().filter(|_| !seals.is_empty()) else { return Ok(()) };
        let bytes: Vec<u8> = seals.iter().flat_map(SegmentSeal::encode).collect();
        let file = disk.open(&dir.join(SEALS), OpenMode::ReadWrite)?;
        file.write_at(&bytes, (HEADER_BYTES + *entries * ENTRY_BYTES) as u64)?;
        *entries += seals.len();
        Ok(())
    }

    /// Replaces the log start offset of an existing file in place, which needs no free space.
    pub(crate) fn write_log_start(
        &self,
        (disk, dir): (&dyn Disk, &Path),
        log_start: Offset,
        is_durable: bool,
    ) -> Result<(), DiskError> {
        if self.entries.is_none() {
            return Ok(());
        }
        let file = disk.open(&dir.join(SEALS), OpenMode::ReadWrite)?;
        file.write_at(&encode_header(log_start), 0)?;
        if is_durable { file.sync() } else { Ok(()) }
    }

    /// Deletes the file durably. That is the safe way out whenever it cannot be kept up to date.
    pub(crate) fn discard(&mut self, (disk, dir): (&dyn Disk, &Path)) -> Result<(), DiskError> {
        if self.entries.is_some() {
            remove_if_exists(disk, &dir.join(SEALS))?;
            disk.sync_dir(dir)?;
            self.entries = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip_and_each_flipped_bit_is_noticed() {
        let seal = SegmentSeal::of(5, 9, 300, &SegmentIndexes::new(5)).rewritten();
        let (entry, header) = (seal.encode(), encode_header(7));
        assert_eq!((entry.len(), SegmentSeal::decode(&entry)), (ENTRY_BYTES, Some(seal)));
        assert_eq!((header.len(), decode_header(&header)), (HEADER_BYTES, Some(7)));
        for bit in 0..ENTRY_BYTES * 8 {
            let (mut entry, mut header) = (entry.clone(), header.clone());
            entry[bit / 8] ^= 1 << (bit % 8);
            header[bit / 8 % HEADER_BYTES] ^= 1 << (bit % 8);
            assert_eq!((SegmentSeal::decode(&entry), decode_header(&header)), (None, None), "bit {bit}");
        }
        assert_eq!((SegmentSeal::decode(&[0; ENTRY_BYTES]), decode_header(&[0; HEADER_BYTES])), (None, None));
    }
}
