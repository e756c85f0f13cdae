// SPDX-License-Identifier: Apache-2.0
//! Leader epochs and their start offsets (KIP-101, `LeaderEpochFileCache`), stored in `leader-epoch-checkpoint`.
//!
//! Epochs increase strictly, and start offsets never decrease. The file uses Kafka's checkpoint format, with one
//! `epoch start_offset` line for each epoch.
//!
//! After a failover, thousands of logs must each add an epoch before their next append. To keep this cheap, a short
//! file is created or appended to in place, and is only synced by the log's next flush. Until that flush, all batches
//! of the new epoch lie above the recovery point, where recovery will find them. A power loss leaves the file with its
//! old content, with its new content, or with an entry count that does not match its lines. Recovery detects the last
//! case as corruption, and rebuilds the epochs from all batches.

use crate::checkpoint::{checkpoint_lines, checkpoint_text};
use crate::file_names::{CUT_EPOCHS, LEADER_EPOCH_CHECKPOINT};
use odradek_disk::{Disk, DiskError, DiskErrorKind, OpenMode, read_small_file, remove_if_exists, write_file_durably};
use odradek_model::{LeaderEpoch, Offset};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

/// Size limit of the file: 100,000 epochs, far more than retention keeps.
const MAX_FILE_BYTES: usize = 4 << 20;

/// Size limit for appending in place: one page, about 300 epochs. Longer files are replaced.
const MAX_IN_PLACE_BYTES: usize = 4 << 10;

/// A leader epoch and its start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EpochEntry {
    /// Leader epoch.
    pub epoch: LeaderEpoch,
    /// Offset of its first record.
    pub start_offset: Offset,
}

/// Whether a single flipped bit explains why a batch has the epoch `found` where the file has `stored`. No checksum
/// covers the epoch of a batch, so one such batch alone does not prove that the file is wrong.
pub(crate) fn may_be_bit_flip(stored: LeaderEpoch, found: LeaderEpoch) -> bool {
    (stored ^ found).count_ones() == 1
}

fn are_in_order(entries: &[EpochEntry]) -> bool {
    entries.iter().all(|entry| entry.epoch >= 0 && entry.start_offset >= 0)
        && entries.windows(2).all(|pair| pair[0].epoch < pair[1].epoch && pair[0].start_offset <= pair[1].start_offset)
}

/// The leader epochs of a log, in order. Clones share the entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LeaderEpochs(Arc<[EpochEntry]>);

impl LeaderEpochs {
    /// Epochs and start offsets, both in order.
    pub fn new(entries: Vec<EpochEntry>) -> Self {
        Self(entries.into())
    }

    /// The epochs among untrusted `entries` that start below `end`. `None` if the entries are negative or out of order.
    pub fn checked_below(entries: &[EpochEntry], end: Offset) -> Option<Self> {
        are_in_order(entries).then(|| Self(entries.iter().copied().filter(|entry| entry.start_offset < end).collect()))
    }

    /// The entries.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.0
    }

    /// The latest leader epoch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.0.last().map(|entry| entry.epoch)
    }

    /// Implements OffsetForLeaderEpoch: the largest epoch at or below `epoch`, and its end offset. The latest
    /// epoch ends at the log end offset, and a higher one is unknown. An epoch below all others ends at the first
    /// start offset.
    pub fn end_offset(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        if epoch < 0 {
            return None;
        }
        let after = self.0.partition_point(|entry| entry.epoch <= epoch);
        let Some(next) = self.0.get(after) else {
            let last = self.0.last()?;
            return (last.epoch == epoch).then_some((epoch, log_end));
        };
        let found = after.checked_sub(1).map_or(epoch, |at| self.0[at].epoch);
        Some((found, next.start_offset))
    }

    /// Leader epoch of the record at `offset`.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.0.partition_point(|entry| entry.start_offset <= offset);
        after.checked_sub(1).map(|at| self.0[at].epoch)
    }
}

/// The leader epochs of one log. [`truncate_from_start`](Self::truncate_from_start) removes those that retention
/// has deleted.
#[derive(Debug)]
pub(crate) struct LeaderEpochCache {
    epochs: LeaderEpochs,
    /// Whether the file lacks the latest epoch, or a write failed. It must be written before the next append.
    needs_store: bool,
    /// Content of the file, if it is short and known to be complete. Empty if the log has needed no file yet.
    stored: Option<String>,
}

impl LeaderEpochCache {
    pub(crate) fn empty() -> Self {
        Self { epochs: LeaderEpochs::default(), needs_store: false, stored: None }
    }

    /// The epochs of a log that has neither batches nor the file.
    pub(crate) fn without_file() -> Self {
        Self { stored: Some(String::new()), ..Self::empty() }
    }

    /// Loads the file; `None` if it is missing or corrupt, so that epochs must be rebuilt from the batches.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, DiskError> {
        Self::load_file(disk, &dir.join(LEADER_EPOCH_CHECKPOINT))
    }

    fn load_file(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, DiskError> {
        let bytes = match read_small_file(disk, path, MAX_FILE_BYTES) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(None),
            Err(error) if error.kind == DiskErrorKind::TooLarge => return Ok(None),
            Err(error) => return Err(error),
        };
        let Some(entries) = Self::parse(&bytes) else { return Ok(None) };
        let stored = String::from_utf8(bytes).ok().filter(|text| text.len() <= MAX_IN_PLACE_BYTES);
        Ok(Some(Self { epochs: LeaderEpochs::new(entries), needs_store: false, stored }))
    }

    /// The epochs that the log had before it lost its end; empty if no start has kept them, or if their file is corrupt.
    pub(crate) fn load_cut(disk: &dyn Disk, dir: &Path) -> Result<LeaderEpochs, DiskError> {
        Ok(Self::load_file(disk, &dir.join(CUT_EPOCHS))?.map_or_default(|cut| cut.epochs))
    }

    /// Durably keeps these epochs for [`Self::load_cut`], unless an earlier start has kept later ones.
    pub(crate) fn store_cut(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        if Self::load_cut(disk, dir)?.latest() >= self.latest() {
            return Ok(());
        }
        write_file_durably(disk, &dir.join(CUT_EPOCHS), self.text().as_bytes())
    }

    fn text(&self) -> String {
        checkpoint_text(self.entries().iter().map(|entry| format!("{} {}", entry.epoch, entry.start_offset)))
    }

    fn parse(bytes: &[u8]) -> Option<Vec<EpochEntry>> {
        let entries = checkpoint_lines(bytes)?
            .map(|line| {
                let (epoch, start) = line.split_once(' ')?;
                Some(EpochEntry { epoch: epoch.parse().ok()?, start_offset: start.parse().ok()? })
            })
            .collect::<Option<Vec<_>>>()?;
        are_in_order(&entries).then_some(entries)
    }

    /// Writes the file. A first file and appended lines become durable with [`sync`](Self::sync), other changes at once.
    pub(crate) fn store(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let text = self.text();
        let path = dir.join(LEADER_EPOCH_CHECKPOINT);
        self.needs_store = true;
        match self.stored.take() {
            Some(stored) if stored == text => {}
            Some(stored) if stored.is_empty() => {
                disk.open(&path, OpenMode::Create)?.write_at(text.as_bytes(), 0)?;
            }
            Some(stored) if only_appends_lines(&stored, &text) => {
                disk.open(&path, OpenMode::ReadWrite)?.write_at(text.as_bytes(), 0)?;
            }
            _ => write_file_durably(disk, &path, text.as_bytes())?,
        }
        self.needs_store = false;
        self.stored = Some(text).filter(|text| text.len() <= MAX_IN_PLACE_BYTES);
        Ok(())
    }

    /// Runs fsync on the file, if it exists.
    pub(crate) fn sync(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        match disk.open(&dir.join(LEADER_EPOCH_CHECKPOINT), OpenMode::ReadWrite) {
            Ok(file) => file.sync(),
            Err(error) if error.is_not_found() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Called after a failed write of other entries: the file may contain them.
    pub(crate) fn mark_file_stale(&mut self) {
        self.needs_store = true;
        self.stored = None;
    }

    /// Like [`store`](Self::store), but tolerates a full disk: deletes the file, which would be outdated, and
    /// leaves the write to the next append (see [`needs_store`](Self::needs_store)).
    pub(crate) fn store_unless_disk_full(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        match self.store(disk, dir) {
            Err(error) if error.is_no_space() => {
                tracing::warn!(%error, "disk full; leader epochs will be stored with the next append");
                remove_if_exists(disk, &dir.join(LEADER_EPOCH_CHECKPOINT))
            }
            stored => stored,
        }
    }

    /// Whether the file has to be written before the next append.
    pub(crate) fn needs_store(&self) -> bool {
        self.needs_store
    }

    /// The space that the next append needs for a first file: one block. Later writes reuse or free as much.
    pub(crate) fn bytes_to_allocate(&self) -> u64 {
        if self.needs_store && self.stored.as_deref() == Some("") { MAX_IN_PLACE_BYTES as u64 } else { 0 }
    }

    /// Records that `epoch` starts at `start_offset`, and removes contradicting entries. Returns whether anything
    /// changed.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        if let Some(last) = self.entries().last()
            && last.epoch == epoch
            && start_offset >= last.start_offset
        {
            return false;
        }
        let mut entries = self.entries().to_vec();
        while entries.last().is_some_and(|last| last.epoch >= epoch || last.start_offset >= start_offset) {
            entries.pop();
        }
        entries.push(EpochEntry { epoch, start_offset });
        self.epochs = LeaderEpochs::new(entries);
        true
    }

    /// Replaces the epochs of some batches, which end at `end_offset`, with those that were `found` in them.
    pub(crate) fn correct(&mut self, found: &[EpochEntry], end_offset: Offset) {
        let (Some(first), Some(last)) = (found.first(), found.last()) else { return };
        let before = self.entries().to_vec();
        let is_earlier = |entry: &&EpochEntry| entry.start_offset < first.start_offset && entry.epoch <= first.epoch;
        self.epochs = LeaderEpochs::new(before.iter().filter(is_earlier).copied().collect());
        for entry in found {
            self.assign(entry.epoch, entry.start_offset);
        }
        for entry in before.iter().filter(|entry| entry.epoch > last.epoch && entry.start_offset > last.start_offset) {
            self.assign(entry.epoch, entry.start_offset.max(end_offset));
        }
        self.mark_file_stale();
    }

    /// Assigns an epoch that has no batch yet, and leaves the write to the next append.
    pub(crate) fn assign_before_append(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        assert!(epoch >= 0 && start_offset >= 0, "epochs and offsets of a log are not negative");
        self.needs_store |= self.assign(epoch, start_offset);
    }

    /// Removes epochs that start above the log end offset. An epoch that starts there stays: it was assigned
    /// before its first append. Returns whether anything changed.
    pub(crate) fn truncate_from_end(&mut self, log_end: Offset) -> bool {
        let kept = self.entries().partition_point(|entry| entry.start_offset <= log_end);
        let is_changed = kept < self.entries().len();
        if is_changed {
            self.epochs = LeaderEpochs::new(self.entries()[..kept].to_vec());
        }
        is_changed
    }

    /// Replaces all epochs. The next [`store`](Self::store) is durable at once.
    pub(crate) fn replace(&mut self, epochs: LeaderEpochs) {
        self.epochs = epochs;
        self.mark_file_stale();
    }

    /// Removes the epochs that have records neither on the volume nor, from `remote_start` on, in the bucket. The oldest
    /// epoch is never extended over remote records, since these may belong to epochs that this log has not seen.
    pub(crate) fn trim(&mut self, remote_start: Offset, local_start: Offset) {
        let known_from = self.entries().first().map_or(local_start, |oldest| oldest.start_offset);
        self.truncate_from_start(known_from.max(remote_start).min(local_start));
    }

    /// Removes epochs without records in the log. The oldest one then starts with the log, also if compaction has
    /// deleted its first batches. The file may keep the old entries until its next write: recovery removes them again.
    pub(crate) fn truncate_from_start(&mut self, log_start: Offset) {
        let after = self.entries().partition_point(|entry| entry.start_offset <= log_start);
        let mut entries = self.entries()[after.saturating_sub(1)..].to_vec();
        let Some(oldest) = entries.first_mut() else { return };
        oldest.start_offset = log_start;
        self.epochs = LeaderEpochs::new(entries);
    }
}

impl Deref for LeaderEpochCache {
    type Target = LeaderEpochs;

    fn deref(&self) -> &LeaderEpochs {
        &self.epochs
    }
}

/// Whether the new text only appends lines and changes the entry count, so that any mix of both texts is detected
/// as corrupt.
fn only_appends_lines(old: &str, new: &str) -> bool {
    fn parts(text: &str) -> Option<(&str, &str)> {
        text.strip_prefix("0\n")?.split_once('\n')
    }
    let (Some((old_count, old_lines)), Some((new_count, new_lines))) = (parts(old), parts(new)) else { return false };
    new.len() <= MAX_IN_PLACE_BYTES && old_count.len() == new_count.len() && new_lines.starts_with(old_lines)
}

/// The newest leader epoch of a log that is not open; `None` if it has none, or its file is missing or corrupt.
///
/// # Errors
/// Fails if the file exists but an I/O error prevents reading it.
pub fn read_latest_leader_epoch(disk: &dyn Disk, dir: &Path) -> Result<Option<LeaderEpoch>, DiskError> {
    Ok(LeaderEpochCache::load(disk, dir)?.and_then(|epochs| epochs.latest()))
}

/// The leader epoch of the record at `offset` in a log that is not open; `None` if its file does not tell.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_leader_epoch_at(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<Option<LeaderEpoch>, DiskError> {
    Ok(LeaderEpochCache::load(disk, dir)?.and_then(|epochs| epochs.epoch_at(offset)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(entries: &[(LeaderEpoch, Offset)]) -> LeaderEpochCache {
        let mut cache = LeaderEpochCache::empty();
        for (epoch, start) in entries {
            assert!(cache.assign(*epoch, *start));
        }
        cache
    }

    #[test]
    fn end_offsets_match_offset_for_leader_epoch() {
        let cache = cache(&[(2, 10), (3, 20), (7, 50)]);
        for (asked, expected) in [
            (-1, None),
            (0, Some((0, 10))),
            (2, Some((2, 20))),
            (3, Some((3, 50))),
            (5, Some((3, 50))),
            (7, Some((7, 99))),
            (8, None),
        ] {
            assert_eq!(cache.end_offset(asked, 99), expected, "epoch {asked}");
        }
        assert_eq!(LeaderEpochCache::empty().end_offset(0, 99), None);
        assert_eq!([9, 10, 49, 50].map(|o| cache.epoch_at(o)), [None, Some(2), Some(3), Some(7)]);
    }

    #[test]
    fn assigning_an_epoch_removes_contradicting_ones() {
        let mut cache = cache(&[(2, 10), (3, 20), (7, 50)]);
        assert!(!cache.assign(7, 60), "the same epoch later");
        assert!(cache.assign(8, 50), "nothing was written in 7");
        assert!(cache.assign(9, 15));
        assert_eq!(
            cache.entries(),
            [EpochEntry { epoch: 2, start_offset: 10 }, EpochEntry { epoch: 9, start_offset: 15 }]
        );
    }

    #[test]
    fn truncation_at_both_ends() {
        let mut cache = cache(&[(2, 10), (3, 20), (7, 50)]);
        assert!(!cache.truncate_from_end(50));
        assert!(cache.truncate_from_end(49));
        for _ in 0..2 {
            cache.truncate_from_start(25);
        }
        assert_eq!(cache.entries(), [EpochEntry { epoch: 3, start_offset: 25 }]);
    }

    #[test]
    fn a_torn_append_in_place_reads_as_old_new_or_corrupt() {
        let texts =
            [("0\n1\n2 10\n", "0\n2\n2 10\n13 200\n"), ("0\n2\n2 10\n3 20\n", "0\n4\n2 10\n3 20\n4 20\n7 31\n")];
        for (old, new) in texts {
            assert!(only_appends_lines(old, new));
            let parsed = [old, new].map(|text| LeaderEpochCache::parse(text.as_bytes()));
            // Any of the count and the new lines may be missing, and the file may be longer than its content.
            for with_count in [false, true] {
                for arrived in old.len()..=new.len() {
                    for len in arrived..=new.len() {
                        let mut left = new.as_bytes()[..arrived].to_vec();
                        left.resize(len, 0);
                        if !with_count {
                            left[2] = old.as_bytes()[2];
                        }
                        let found = LeaderEpochCache::parse(&left);
                        assert!(found.is_none() || parsed.contains(&found), "{:?}", String::from_utf8_lossy(&left));
                    }
                }
            }
        }
        assert!(!only_appends_lines("0\n2\n2 10\n3 20\n", "0\n2\n2 10\n4 20\n"), "a line is replaced");
        let nine = (1..=9).fold(String::new(), |text, epoch| text + &format!("{epoch} 0\n"));
        let (old, new) = (format!("0\n9\n{nine}"), format!("0\n10\n{nine}10 0\n"));
        assert!(!only_appends_lines(&old, &new), "the lines shift");
    }

    #[test]
    fn corrupt_files_are_rejected() {
        let good = "0\n2\n2 10\n3 20\n";
        assert_eq!(LeaderEpochCache::parse(good.as_bytes()).map(|entries| entries.len()), Some(2));
        for cut in 0..good.len() {
            assert_eq!(LeaderEpochCache::parse(&good.as_bytes()[..cut]), None, "cut at {cut}");
        }
        for bad in ["0\n1\n2 10\n3 20\n", "1\n0\n", "0\n2\n3 20\n2 30\n", "0\n1\nx 1\n", "0\n1\n1 -1\n"] {
            assert_eq!(LeaderEpochCache::parse(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
