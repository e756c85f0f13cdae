// SPDX-License-Identifier: Apache-2.0
//! Detects that a log lacks records that it should contain, and records this fact in a marker file.
//!
//! Once recovery has truncated a damaged log, the log would look intact at the next start. Recovery therefore writes
//! the marker, an empty file, before it changes anything. The marker stays until [`remove_damage_marker`] is called.

use crate::planted::{Planted, PlantedBug};
use crate::recovery_report::LogRecoveryReport;
use crc_fast::{CrcAlgorithm, Digest};
use odradek_disk::{Disk, DiskError, DiskFile, OpenMode};
use odradek_model::{LeaderEpoch, Offset};
use odradek_records::{Batch, BatchError, BatchHeader, DecompressError, HEADER_BYTES, MAX_DECOMPRESSED_BYTES};
use parking_lot::Mutex;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Name of the marker. Kafka ignores files with unknown suffixes.
pub(crate) const MARKER: &str = "damaged";

/// Read size of the search for a later batch.
const SEARCH_BYTES: usize = 1 << 20;
/// The search for the end of a damaged batch stops after this many bytes, the size of the largest request.
pub(crate) const MAX_BATCH_BYTES: u64 = (HEADER_BYTES + MAX_DECOMPRESSED_BYTES) as u64;
/// Where the magic byte of a batch lies, between its length and its checksum.
pub(crate) const MAGIC_AT: usize = 16;
/// The magic byte of each stored batch.
pub(crate) const MAGIC: u8 = 2;
/// Where the part of a batch begins that its checksum covers. The length field lies before it.
pub(crate) const CHECKED_FROM: usize = 21;

/// What has happened to the records of a [`LogDamage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageKind {
    /// Their segment is missing, empty or shortened.
    Missing,
    /// Their bytes have changed, or the device cannot read them.
    Corrupt,
    /// Their segment is a copy from before a compaction, which may contain records that were deleted since.
    Outdated,
    /// Nothing was lost: the local start was [lowered](crate::Log::lower_local_start). After a restart they count as missing.
    NotCopied,
}

/// Offsets that a log cannot serve. The records before and after them remain readable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDamage {
    /// The damaged or missing file.
    pub file: PathBuf,
    /// The offsets, which lie between the base offsets of two successive segments. They start and end between batches.
    pub offsets: Range<Offset>,
    /// What has happened to the records.
    pub kind: DamageKind,
    /// What is wrong with the file, for a person.
    pub reason: String,
}

impl LogDamage {
    /// The offset after this range and all of the sorted `others` that follow it without an intact record in between.
    pub fn end_with(&self, others: &[Self]) -> Offset {
        others
            .iter()
            .fold(self.offsets.end, |end, other| if other.offsets.contains(&end) { other.offsets.end } else { end })
    }
}

impl fmt::Display for LogDamage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offsets, reason, .. } = self;
        write!(
            formatter,
            "offsets {} to {} in {} are damaged: {reason}",
            offsets.start,
            offsets.end - 1,
            file.display()
        )
    }
}

/// What a log must contain if an earlier process wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpectedLog {
    /// Whether the log is known to have existed.
    pub existed: bool,
    /// The log contained all records below this offset. Unless the writes have survived, they were fsynced too. 0 if unknown.
    pub end_offset: Offset,
    /// Whether all written data has survived: the previous shutdown was clean, or the same kernel is still
    /// running. Otherwise any unsynced tail may be lost.
    pub writes_survived: bool,
    /// Whether the controller may still list the log as lost. Otherwise recovery retires the cut files of reported damage.
    pub may_be_lost: bool,
    /// The partition's current leader epoch, or [`LeaderEpoch::MAX`] if it is unknown. A single batch with a higher one is corrupt.
    pub max_epoch: LeaderEpoch,
}

impl ExpectedLog {
    /// Describes how the recovered log differs from the expected one. Its valid batches end at `valid_end`, which may lie below the
    /// log start.
    pub(crate) fn damage(
        &self,
        had_clean_shutdown: bool,
        valid_end: Offset,
        report: &LogRecoveryReport,
    ) -> Option<String> {
        // A killed process tears at most the batch it was writing, and a clean shutdown tears none. A power loss may
        // corrupt any batch whose fsync had not returned, and keep later ones. No such record was acknowledged, and
        // `end_offset` shows whether older ones are missing.
        let is_unexplained = had_clean_shutdown || (self.writes_survived && !report.is_torn);
        let truncation = report.truncation.as_ref().filter(|_| is_unexplained);
        // An invalid batch among the deleted records also takes all later ones with it.
        let end = if report.truncation.is_some() { valid_end } else { report.log_end_offset };
        let expected = self.end_offset;
        match truncation {
            Some(truncation) => Some(truncation.clone()),
            None => (end < expected).then(|| format!("the log ends at offset {end}, expected at least {expected}")),
        }
    }
}

/// Creates the marker durably. The directory's own entry is already durable.
pub(crate) fn write_marker(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    disk.open(&dir.join(MARKER), OpenMode::Create)?;
    disk.sync_dir(dir)
}

/// Removes the marker once the controller knows that the log is damaged, so that later starts do not report it
/// again. Durable on return. Does nothing without a marker or directory.
///
/// # Errors
/// Fails if the marker cannot be removed or the directory cannot be fsynced. The marker may then reappear.
pub fn remove_damage_marker(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    match disk.remove_file(&dir.join(MARKER)) {
        Ok(()) => disk.sync_dir(dir),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether the batch at `from`, whose length field points beyond the end of the file at `to`, is complete nevertheless. Then
/// no crash has torn it: the field is corrupt.
///
/// A later batch does not prove that, since a value may contain batches. The batch's own checksum does.
pub(crate) fn has_corrupt_length(file: &dyn DiskFile, from: u64, to: u64, planted: Planted) -> Result<bool, DiskError> {
    let mut bytes = Vec::new();
    file.read_append(&mut bytes, HEADER_BYTES, from)?;
    let Ok(header) = BatchHeader::parse(&bytes) else { return Ok(false) };
    Ok(matches!(find_batch_end(file, header, from..to, planted)?, ChecksumMatch::End(_)))
}

/// The result of [`find_batch_end`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum ChecksumMatch {
    /// The batch is complete and valid if it ends at this position.
    End(u64),
    /// Only a part of the records matches the checksum, which a producer can arrange.
    Forged,
    /// No length makes the batch valid.
    Nowhere,
}

/// Finds the end of the batch at the start of `positions` without using its length field. Compares the checksum at each place
/// that looks like the header of a later batch, and at the end of `positions`. Buffers one chunk, or the batch.
pub(crate) fn find_batch_end(
    file: &dyn DiskFile,
    header: BatchHeader,
    positions: Range<u64>,
    planted: Planted,
) -> Result<ChecksumMatch, DiskError> {
    let (from, to, mut chunk) = (positions.start, positions.end, Vec::new());
    let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);
    checksum.update(&header.to_prefix()[CHECKED_FROM..]);
    let mut position = from + HEADER_BYTES as u64;
    loop {
        let left = usize::try_from(to.saturating_sub(position)).unwrap_or(usize::MAX);
        chunk.clear();
        file.read_append(&mut chunk, SEARCH_BYTES.min(left), position)?;
        let is_last = left <= SEARCH_BYTES || chunk.len() < SEARCH_BYTES;
        // The next chunk repeats the bytes of an incomplete header.
        let places = if is_last { chunk.len() + 1 } else { chunk.len() - HEADER_BYTES };
        let mut summed = 0;
        for at in 0..places {
            let rest = &chunk[at..];
            let is_later = || BatchHeader::parse(rest).is_ok_and(|later| later.base_offset >= header.next_offset());
            if rest.len() >= HEADER_BYTES && (rest[MAGIC_AT] != MAGIC || !is_later()) {
                continue;
            }
            if planted.has(PlantedBug::InnerBatchTakenForLater) && Batch::parse(rest).is_ok() {
                return Ok(ChecksumMatch::End(position + at as u64));
            }
            checksum.update(&chunk[summed..at]);
            summed = at;
            if checksum.finalize() as u32 == header.crc {
                let end = position + at as u64;
                let mut bytes = Vec::new();
                file.read_append(&mut bytes, (end - from) as usize, from)?;
                let is_complete = has_all_records(&Batch { header, bytes: &bytes });
                return Ok(if is_complete { ChecksumMatch::End(end) } else { ChecksumMatch::Forged });
            }
        }
        if is_last {
            return Ok(ChecksumMatch::Nowhere);
        }
        checksum.update(&chunk[summed..places]);
        position += places as u64;
    }
}

/// Whether the batch ends with its last record. A producer can choose a value that gives a part of the batch the
/// checksum of the whole.
pub(crate) fn has_all_records(batch: &Batch<'_>) -> bool {
    decompressed_size(batch).is_ok()
}

/// The size of the decompressed records. Blocks while another thread checks a large batch.
///
/// # Errors
/// Fails unless the batch ends with its last record.
pub fn decompressed_size(batch: &Batch<'_>) -> Result<usize, BatchError> {
    /// Up to 16 uploads check batches at once, which then take at most 32 MiB together.
    const MAX_PARALLEL_BYTES: usize = 2 << 20;
    static LARGE_BATCH: Mutex<()> = Mutex::new(());

    let check = |limit| {
        let records = batch.records_within(limit)?;
        records.iter().try_for_each(|record| record.map(drop))?;
        Ok(records.size_bytes())
    };
    match check(MAX_PARALLEL_BYTES) {
        Err(BatchError::Decompress(DecompressError::TooLarge { .. })) => {
            let _turn = LARGE_BATCH.lock();
            check(usize::MAX)
        }
        checked => checked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_torn_by_the_last_shutdown_is_not_damage() {
        let kept =
            ExpectedLog { existed: true, end_offset: 5, writes_survived: true, may_be_lost: true, max_epoch: i32::MAX };
        let lost_power = ExpectedLog { writes_survived: false, ..kept };
        let whole = LogRecoveryReport { log_end_offset: 5, ..LogRecoveryReport::default() };
        let torn = LogRecoveryReport { truncation: Some("torn".to_owned()), is_torn: true, ..whole.clone() };
        let broken = LogRecoveryReport { is_torn: false, ..torn.clone() };
        let short = LogRecoveryReport { log_end_offset: 4, ..whole.clone() };
        for (expected, clean, report, is_damaged) in [
            (kept, false, &whole, false),
            (kept, false, &torn, false),
            (kept, true, &torn, true),
            (kept, false, &broken, true),
            (kept, false, &short, true),
            (lost_power, false, &broken, false),
            (lost_power, false, &short, true),
        ] {
            let damage = expected.damage(clean, report.log_end_offset, report);
            assert_eq!(damage.is_some(), is_damaged, "{expected:?}, {clean}, {report:?}");
        }
    }
}
