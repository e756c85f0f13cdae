// SPDX-License-Identifier: Apache-2.0
//! File names in a partition directory (`LogFileUtils` in Kafka).

use odradek_model::{LeaderEpoch, Offset};
use std::path::{Path, PathBuf};

/// Leader epochs and their start offsets.
pub(crate) const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
/// Checksum of the index files that a clean shutdown has written for the active segment ([`crate::Log::close_clean`]).
/// Kafka ignores it.
pub(crate) const INDEX_CHECKSUM: &str = "index-checksum";
/// The removal offset ([`crate::LogReader::removal_offset`]). Kafka ignores it.
pub(crate) const REMOVAL_CHECKPOINT: &str = "removal-offset-checkpoint";
/// Follows the first offset in the name of a file that keeps the damaged end of a log. Kafka ignores it.
pub(crate) const CUT_SUFFIX: &str = ".log.cut";
/// The leader epochs that a log had before it lost its end, in the format of their checkpoint. Kafka ignores it.
pub(crate) const CUT_EPOCHS: &str = "leader-epoch-checkpoint.cut";
/// Topic id.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

/// Whether the file keeps a part of the end that a log has lost.
pub(crate) fn is_cut_file(name: &str) -> bool {
    name.ends_with(CUT_SUFFIX) || name == CUT_EPOCHS
}

/// No log reaches this offset: it takes 146 years at 10^9 records a second. A file with a higher one in its name is not the
/// log's, so sums of a base offset and a relative one cannot overflow.
const MAX_NAMED_OFFSET: Offset = 1 << 62;

/// Kinds of files whose names contain an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// Record batches.
    Log,
    /// Offsets to file positions.
    OffsetIndex,
    /// Timestamps to offsets.
    TimeIndex,
    /// Aborted transactions.
    AbortedIndex,
    /// Producer state before the offset.
    ProducerSnapshot,
    /// Temporary files, and files marked for deletion. A crash may leave them behind.
    Leftover,
}

impl FileKind {
    fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::OffsetIndex => ".index",
            Self::TimeIndex => ".timeindex",
            Self::AbortedIndex => ".txnindex",
            Self::ProducerSnapshot => ".snapshot",
            Self::Leftover => ".tmp",
        }
    }

    /// `<dir>/<offset in 20 digits><suffix>`.
    pub(crate) fn path(self, dir: &Path, offset: Offset) -> PathBuf {
        dir.join(format!("{offset:020}{}", self.suffix()))
    }

    /// Name of the file while compaction writes it.
    pub(crate) fn cleaned_path(self, dir: &Path, offset: Offset) -> PathBuf {
        dir.join(format!("{offset:020}{}.cleaned", self.suffix()))
    }

    /// Name of the file while a repair writes it. A pass of the cleaner may still be writing the same segment.
    pub(crate) fn repaired_path(self, dir: &Path, offset: Offset) -> PathBuf {
        dir.join(format!("{offset:020}{}.repaired.tmp", self.suffix()))
    }

    /// Parses a file name; `None` for other files.
    pub(crate) fn parse(name: &str) -> Option<(Self, Offset)> {
        if matches!(name.rsplit_once('.'), Some((_, "tmp" | "deleted" | "cleaned"))) || name.ends_with(".txnindex.swap")
        {
            return Some((Self::Leftover, 0));
        }
        let (digits, _) = name.split_once('.')?;
        if digits.len() != 20 || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let offset = digits.parse().ok().filter(|offset| *offset <= MAX_NAMED_OFFSET)?;
        [Self::Log, Self::OffsetIndex, Self::TimeIndex, Self::AbortedIndex, Self::ProducerSnapshot]
            .into_iter()
            .find(|kind| &name[20..] == kind.suffix())
            .map(|kind| (kind, offset))
    }
}

/// The index of aborted transactions of a cleaned segment that is to replace others: `<base>.txnindex.swap`.
pub(crate) fn aborted_swap_path(dir: &Path, base: Offset) -> PathBuf {
    dir.join(format!("{base:020}{}.swap", FileKind::AbortedIndex.suffix()))
}

/// A cleaned segment that is to replace all segments from `base` to `end` (exclusive): `<base>-<end>.swap`.
pub(crate) fn swap_path(dir: &Path, base: Offset, end: Offset) -> PathBuf {
    dir.join(format!("{base:020}-{end:020}.swap"))
}

/// The offsets in such a name.
pub(crate) fn parse_swap(name: &str) -> Option<(Offset, Offset)> {
    let (base, end) = name.strip_suffix(".swap")?.split_once('-')?;
    let parse = |digits: &str| digits.parse().ok().filter(|offset: &Offset| (0..=MAX_NAMED_OFFSET).contains(offset));
    Some((parse(base)?, parse(end)?)).filter(|(base, end)| base < end)
}

/// The name of the marker of skipped records, up to its generation.
pub(crate) const SKIP_MARKER_PREFIX: &str = "skipped-in-generation-";

/// The generation in the name of such a marker; `None` for other files.
pub(crate) fn parse_skip_marker(name: &str) -> Option<u32> {
    name.strip_prefix(SKIP_MARKER_PREFIX)?.parse().ok()
}

/// The start of the name of an empty file, which ends with a leader epoch ([`crate::Log::confirmed_in`]). Kafka ignores it.
pub(crate) const CONFIRMATION_PREFIX: &str = "confirmed-in-epoch-";

/// The leader epoch in the name of such a file; `None` for other files.
pub(crate) fn parse_confirmation(name: &str) -> Option<LeaderEpoch> {
    name.strip_prefix(CONFIRMATION_PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_match_kafka_and_round_trip() {
        let path = FileKind::TimeIndex.path(Path::new("a-0"), 42);
        assert_eq!(path, Path::new("a-0/00000000000000000042.timeindex"));
        assert_eq!(FileKind::parse("00000000000000000042.timeindex"), Some((FileKind::TimeIndex, 42)));
        assert_eq!(FileKind::parse("00000000000000000042.log.deleted"), Some((FileKind::Leftover, 0)));
        let cleaned = FileKind::Log.cleaned_path(Path::new(""), 42);
        assert_eq!(FileKind::parse(cleaned.to_str().expect("text")), Some((FileKind::Leftover, 0)));
        let swap = swap_path(Path::new(""), 42, 50);
        assert_eq!(parse_swap(swap.to_str().expect("text")), Some((42, 50)));
        assert_eq!(parse_swap("00000000000000000000.log.swap"), None);
        assert_eq!(FileKind::parse("09223372036854775807.log"), None);
        for name in ["42.log", "leader-epoch-checkpoint", "00000000000000000042.txt", "99999999999999999999.log", ""] {
            assert_eq!(FileKind::parse(name), None, "{name}");
        }
    }
}
