// SPDX-License-Identifier: Apache-2.0
//! Reads and writes Kafka's text checkpoint files (`CheckpointFile`), which consist of the version (0), the number of
//! entries, and one line for each entry.
//!
//! These include the checkpoints in a data directory that store one offset for each partition. A single flipped digit
//! in such a file could delete segments or commit records, so the file ends with a checksum. The checksum takes the
//! form of an entry for a partition that cannot exist, so the file keeps Kafka's format. Only a file without any entry
//! has no checksum.

use crc_fast::{CrcAlgorithm, Digest};
use odradek_disk::{Disk, DiskError, DiskErrorKind, read_small_file, write_file_durably};
use odradek_model::{Offset, TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

/// File with the recovery point of each log: records below it are fsynced.
pub const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
/// File with log start offsets that lie inside a segment.
pub const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";
/// File with the offset up to which each compacted log was compacted ([`crate::Log::first_dirty_offset`]).
pub const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
/// File with the high watermark of each replica.
pub const HIGH_WATERMARK_CHECKPOINT: &str = "replication-offset-checkpoint";

/// Size limit of a checkpoint: 100,000 partitions with names of 249 characters need 28 MB.
const MAX_FILE_BYTES: usize = 64 << 20;

/// The topic and the partition of the entry with the checksum.
const CHECKSUM_ENTRY: &str = "__checksum 2147483647 ";

/// The checksum of entries.
pub(crate) fn checksum<'a>(lines: impl IntoIterator<Item = &'a str>) -> u64 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for line in lines {
        digest.update(line.as_bytes());
        digest.update(b"\n");
    }
    digest.finalize()
}

/// The lines with the version and the number of entries.
fn header(entries: usize) -> String {
    format!("0\n{entries}\n")
}

/// Encodes a checkpoint.
pub(crate) fn checkpoint_text(lines: impl ExactSizeIterator<Item = String>) -> String {
    let mut text = header(lines.len());
    for line in lines {
        let _ = writeln!(text, "{line}");
    }
    text
}

/// The entries of a checkpoint; `None` if it is corrupt: not UTF-8, another version, a wrong entry count, or no
/// final line feed.
pub(crate) fn checkpoint_lines(bytes: &[u8]) -> Option<impl Iterator<Item = &str>> {
    let text = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
    let mut lines = text.split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    if lines.next()? != "0" {
        return None;
    }
    let count: usize = lines.next()?.parse().ok()?;
    (lines.clone().count() == count).then_some(lines)
}

/// Offsets by partition, the content of a checkpoint.
pub type PartitionOffsets = BTreeMap<TopicPartition, Offset>;

/// Reads a checkpoint. A missing or corrupt one returns no offsets, and true if it is corrupt: that only makes
/// recovery longer.
///
/// # Errors
/// Fails if the file exists but an I/O error prevents reading it.
pub fn read_offset_checkpoint(disk: &dyn Disk, path: &Path) -> Result<(PartitionOffsets, bool), DiskError> {
    let bytes = match read_small_file(disk, path, MAX_FILE_BYTES) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok((PartitionOffsets::new(), false)),
        Err(error) if error.kind == DiskErrorKind::TooLarge => return Ok((PartitionOffsets::new(), true)),
        Err(error) => return Err(error),
    };
    Ok(parse(&bytes).map_or_else(|| (PartitionOffsets::new(), true), |offsets| (offsets, false)))
}

fn parse(bytes: &[u8]) -> Option<PartitionOffsets> {
    let mut lines: Vec<&str> = checkpoint_lines(bytes)?.collect();
    if let Some(last) = lines.pop() {
        let stored = last.strip_prefix(CHECKSUM_ENTRY)?;
        stored.parse().ok().filter(|stored: &u64| *stored == checksum(lines.iter().copied()))?;
    }
    // Consecutive entries of a topic share its name.
    let mut last: Option<TopicName> = None;
    lines
        .into_iter()
        .map(|line| {
            let mut fields = line.split(' ');
            let name = fields.next()?;
            last = last.take().filter(|last| last.as_str() == name).or_else(|| TopicName::new(name).ok());
            let topic = last.clone()?;
            let partition: i32 = fields.next()?.parse().ok()?;
            let offset: Offset = fields.next()?.parse().ok()?;
            let sane = partition >= 0 && offset >= 0 && fields.next().is_none();
            sane.then_some((TopicPartition { topic, partition }, offset))
        })
        .collect()
}

/// Replaces a checkpoint atomically and durably.
///
/// # Errors
/// Fails if the file cannot be written or fsynced, for example because the volume is full.
pub fn write_offset_checkpoint(disk: &dyn Disk, path: &Path, offsets: &PartitionOffsets) -> Result<(), DiskError> {
    write_file_durably(disk, path, encode(offsets).as_bytes())
}

fn encode(offsets: &PartitionOffsets) -> String {
    if offsets.is_empty() {
        return header(0);
    }
    let mut text = header(offsets.len() + 1);
    let entries_start = text.len();
    for (of, offset) in offsets {
        let _ = writeln!(text, "{} {} {offset}", of.topic, of.partition);
    }
    let sum = checksum(text.split_at(entries_start).1.lines());
    let _ = writeln!(text, "{CHECKSUM_ENTRY}{sum}");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a checkpoint with these entries and their checksum.
    fn parse_entries(entries: &[&str]) -> Option<PartitionOffsets> {
        let mut lines: Vec<String> = entries.iter().map(ToString::to_string).collect();
        lines.push(format!("{CHECKSUM_ENTRY}{}", checksum(entries.iter().copied())));
        parse(checkpoint_text(lines.into_iter()).as_bytes())
    }

    #[test]
    fn each_flipped_bit_is_noticed() {
        let offsets = parse_entries(&["a 0 15", "b 1 270"]).expect("good");
        let bytes = encode(&offsets).into_bytes();
        assert_eq!(parse(&bytes), Some(offsets));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse(&flipped), None, "bit {bit}");
        }
    }

    #[test]
    fn checkpoints_match_kafka_and_corrupt_ones_are_rejected() {
        let offsets = parse_entries(&["a.b 0 5", "a.b 12 7"]).expect("good");
        assert_eq!(offsets.values().copied().collect::<Vec<_>>(), [5, 7]);
        assert!(encode(&offsets).starts_with("0\n3\na.b 0 5\na.b 12 7\n"));
        assert_eq!(parse(b"0\n0\n"), Some(PartitionOffsets::new()));
        for bad in ["a 0", "a 0 -5", "a/b 0 5", "a 0 5 6"] {
            assert_eq!(parse_entries(&[bad]), None, "{bad:?}");
        }
        for bad in ["0\n1\na 0 5\nb 0 6\n", "0\n1\na 0 5\n", ""] {
            assert_eq!(parse(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
