// SPDX-License-Identifier: Apache-2.0
//! Compares a backup or a restored log with the history of its partition.
//!
//! Clients do not see every committed record, so the checker also reads a replica's log before an upload or a compaction. After
//! an election that may have lost records, the same offsets can get other records. Such an election begins a new *branch* of the
//! history, and a backup must be a prefix of the branch in which its head was uploaded.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BucketState, LeaderEpoch, ObjectName, Offset, Timestamp};

use crate::cluster::record::{is_marker, is_tombstone, key_of};
use crate::{Violation, ViolationKind};

/// The numbers of records by their offsets.
pub(in crate::cluster) type Numbers = BTreeMap<Offset, u64>;

/// Says whether consumers with `read_committed` must get the record with this number. `None` if the clients cannot know that.
pub(in crate::cluster) type Visibility<'a> = &'a dyn Fn(u64) -> Option<bool>;

#[derive(Debug, Default)]
pub(in crate::cluster) struct LogContent {
    pub(in crate::cluster) all: Numbers,
    /// The records that consumers with `read_committed` get.
    pub(in crate::cluster) visible: Numbers,
}

/// A record that a broker has acknowledged with acks=all.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Acknowledged {
    pub(in crate::cluster) at_ms: Timestamp,
    pub(in crate::cluster) leader_epoch: LeaderEpoch,
    pub(in crate::cluster) offset: Offset,
    pub(in crate::cluster) number: u64,
}

/// A partition as the restore has created it.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct RestoredPartition {
    pub(in crate::cluster) state: Option<BucketState>,
    pub(in crate::cluster) is_protected: bool,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(in crate::cluster) struct PartitionHistory {
    /// Whether the topic was ever compacted.
    pub(in crate::cluster) is_compacted: bool,
    /// Whether the run switches tiered storage on or off for the topic, which drops its objects.
    pub(in crate::cluster) may_switch: bool,
    pub(in crate::cluster) is_deleted: bool,
    /// For a deleted topic, the latest recovery point that was reported while it existed.
    pub(in crate::cluster) point_before_deletion_ms: Timestamp,
    /// Whether the checker may have missed committed records, because a log was damaged.
    pub(in crate::cluster) has_unread_log: bool,
    /// Retention, DeleteRecords or a switch may have deleted the records below this offset, so they are not checked.
    pub(in crate::cluster) highest_start: Offset,
    pub(in crate::cluster) highest_epoch: LeaderEpoch,
    /// No replica has compacted the records from this offset on.
    pub(in crate::cluster) compacted_end: Offset,
    /// The end of the last committed chain.
    pub(in crate::cluster) uploaded_end: Offset,
    /// The leader epoch and the high watermark of the last log that was read before an upload.
    pub(in crate::cluster) last_read: (LeaderEpoch, Offset),
    pub(in crate::cluster) acknowledged: Vec<Acknowledged>,
    /// The acknowledged offset commits, with their groups and times.
    pub(in crate::cluster) commits: Vec<(&'static str, Timestamp, Offset)>,
    /// The times and offsets of the acknowledged DeleteRecords requests.
    pub(in crate::cluster) deletions: Vec<(Timestamp, Offset)>,
    /// The first leader epoch of each branch but the first.
    pub(in crate::cluster) unclean_epochs: BTreeSet<LeaderEpoch>,
    /// The uploaded objects by their ids.
    pub(in crate::cluster) objects: BTreeMap<u64, (ObjectName, Numbers)>,
    pub(in crate::cluster) restored: Option<RestoredPartition>,
    branches: BTreeMap<usize, Numbers>,
    /// The offsets and numbers of the committed records of all branches and clusters.
    committed: BTreeSet<(Offset, u64)>,
}

impl PartitionHistory {
    fn branch_of(&self, leader_epoch: LeaderEpoch) -> usize {
        self.unclean_epochs.range(..=leader_epoch).count()
    }

    fn branch_of_head(&self, state: &BucketState) -> usize {
        state.objects.map_or(0, |objects| self.branch_of(objects.head.name.leader_epoch))
    }

    /// Notes records that were below the high watermark in this leader epoch. Without an epoch, their branch is known only
    /// while the history has no other.
    pub(in crate::cluster) fn note_committed(&mut self, leader_epoch: Option<LeaderEpoch>, mut records: Numbers) {
        self.committed.extend(records.iter().map(|(offset, number)| (*offset, *number)));
        if leader_epoch.is_some() || self.unclean_epochs.is_empty() {
            let branch = self.branch_of(leader_epoch.unwrap_or(0));
            self.branches.entry(branch).or_default().append(&mut records);
        }
    }

    /// The records in the objects of a chain, from its log start on.
    pub(in crate::cluster) fn chain_records(&self, state: &BucketState) -> Numbers {
        let (mut records, start) = (Numbers::new(), state.log_start.0);
        let mut next = state.objects.map(|objects| objects.head.name.id);
        while let Some((name, numbers)) = next.and_then(|id| self.objects.get(&id)) {
            records.extend(numbers.range(start.max(name.base)..));
            next = (name.base > start).then_some(name.previous);
        }
        records
    }

    pub(in crate::cluster) fn restored_state(&self) -> Option<BucketState> {
        self.restored?.state
    }

    /// The end of the restored records, without the markers that the restore has added.
    pub(in crate::cluster) fn restored_end(&self) -> Offset {
        self.restored_state().map_or(0, |state| state.tiered_end())
    }

    /// Whether the restore may have brought back records that the source had lost after their upload.
    pub(in crate::cluster) fn has_restored_old_branch(&self) -> bool {
        self.restored_state().is_some_and(|state| self.branch_of_head(&state) < self.unclean_epochs.len())
    }

    pub(in crate::cluster) fn acknowledged_end(&self) -> Offset {
        self.acknowledged.iter().map(|record| record.offset + 1).max().unwrap_or(0)
    }

    /// The records that were acknowledged before the recovery point, and that the source cannot have lost or deleted.
    pub(in crate::cluster) fn promised(&self, point_ms: Timestamp) -> impl Iterator<Item = &Acknowledged> {
        self.acknowledged.iter().filter(move |record| {
            record.at_ms < point_ms
                && record.offset >= self.highest_start
                && self.branch_of(record.leader_epoch) == self.unclean_epochs.len()
        })
    }

    /// The offset below which DeleteRecords has removed the records before the recovery point. It is 0 after an unclean
    /// election, which may have lowered the source's own log start.
    pub(in crate::cluster) fn promised_start(&self, point_ms: Timestamp) -> Offset {
        let promised = self.deletions.iter().filter(|(at_ms, _)| *at_ms < point_ms && self.unclean_epochs.is_empty());
        promised.map(|(_, offset)| *offset).max().unwrap_or(0)
    }

    /// Checks that a log with this end reaches the promised records, has no other records in their places, and lacks the deleted ones.
    pub(in crate::cluster) fn check_promised(
        &self,
        point_ms: Timestamp,
        end: Offset,
        log: &Numbers,
        is_visible: Visibility<'_>,
    ) -> Result<(), Violation> {
        let start = self.promised_start(point_ms);
        if let Some((offset, _)) = log.range(..start).next() {
            let reason =
                format!("has offset {offset}, but was deleted below {start} before the recovery point {point_ms}");
            return Err(Violation::new(ViolationKind::DeletedRecordsReturned, reason));
        }
        // A coordinator that has lost records may repeat a producer epoch, and a new batch then passes for a retry.
        let is_replaced = |record: &Acknowledged| {
            is_visible(record.number).is_some() && log.get(&record.offset).is_some_and(|found| *found != record.number)
        };
        match self.promised(point_ms).find(|record| record.offset >= end || is_replaced(record)) {
            Some(record) => {
                let reason = format!("ends at {end} without {record:?}, but the recovery point is {point_ms}");
                Err(Violation::new(ViolationKind::RecoveryPointMissed, reason))
            }
            None => Ok(()),
        }
    }

    /// Whether a compacted partition must contain the value that each key had at its end. The head of a partition that has become
    /// tiered may lie within the compacted range, but a cut never does.
    pub(in crate::cluster) fn promises_keys(&self, state: &BucketState, is_cut: bool) -> bool {
        (is_cut || state.phase.is_backup() || state.tiered_end() >= self.compacted_end) && !self.has_unread_log
    }

    /// Checks that a log contains exactly the committed records below the end of its cut, or else of this state, followed only
    /// by markers.
    pub(in crate::cluster) fn check_prefix(
        &self,
        state: &BucketState,
        cut_end: Option<Offset>,
        log: &LogContent,
        is_visible: Visibility<'_>,
    ) -> Result<(), Violation> {
        use ViolationKind::{
            RestoredRecordMissing, RestoredRecordsDiffer, TransactionIncomplete, UncommittedRecordRead,
        };
        let (end, empty) = (cut_end.unwrap_or(state.tiered_end()), Numbers::new());
        let branch = self.branches.get(&self.branch_of_head(state)).unwrap_or(&empty);
        for (&offset, &number) in log.all.range(self.highest_start..) {
            let is_committed = offset < end && (self.has_unread_log || self.committed.contains(&(offset, number)));
            let (kind, problem) = match (is_visible(number), log.visible.contains_key(&offset)) {
                _ if offset < end && branch.get(&offset).is_some_and(|other| *other != number) => {
                    (RestoredRecordsDiffer, "the uploader's log had another record there")
                }
                _ if is_marker(number) => continue,
                _ if !is_committed => (RestoredRecordsDiffer, "that record was not committed below the end"),
                (Some(false), true) => (UncommittedRecordRead, "does not abort its uncommitted transaction"),
                (Some(true), false) => (TransactionIncomplete, "hides that committed record"),
                _ => continue,
            };
            return Err(Violation::new(kind, format!("ends at {end} and has {number:x} at {offset}, but {problem}")));
        }
        let start = self.highest_start.min(end);
        if !self.is_compacted {
            if let Some(offset) = (start..end).find(|offset| !log.all.contains_key(offset)) {
                return Err(Violation::new(RestoredRecordMissing, format!("ends at {end}, but lacks offset {offset}")));
            }
        } else if self.promises_keys(state, cut_end.is_some()) {
            // After an unclean election, the checker may not know the branch of a tombstone that it has seen before a compaction.
            let unplaced =
                self.committed.range((start, 0)..(end, 0)).filter(|(offset, _)| !branch.contains_key(offset));
            let tombstones = unplaced.filter(|(_, number)| is_tombstone(*number) && !self.unclean_epochs.is_empty());
            let doubtful = newest_by_key(tombstones.map(|(offset, number)| (offset, number)));
            let found = newest_by_key(log.visible.range(start..end));
            let mut expected =
                newest_by_key(branch.range(start..end).filter(|(_, one)| is_visible(**one) == Some(true)));
            expected.retain(|key, newest| {
                found.contains_key(key) || doubtful.get(key).is_none_or(|other| *other < *newest)
            });
            return check_keys(&expected, &found);
        }
        Ok(())
    }

    /// Makes a restored log the beginning of the next cluster's history.
    pub(in crate::cluster) fn continue_from(&mut self, log: Numbers, log_end: Offset) {
        (self.restored, self.is_deleted) = (None, false);
        self.highest_start = self.highest_start.min(log_end);
        self.acknowledged.clear();
        self.commits.clear();
        self.deletions.clear();
        self.unclean_epochs.clear();
        self.branches = BTreeMap::from([(0, log)]);
    }
}

/// The offset and the number of the newest record of each key.
type Table = BTreeMap<u64, (Offset, u64)>;

fn newest_by_key<'a>(records: impl Iterator<Item = (&'a Offset, &'a u64)>) -> Table {
    let records = records.filter(|(_, number)| !is_marker(**number));
    records.map(|(offset, number)| (key_of(*number), (*offset, *number))).collect()
}

/// A found record may be newer than the expected one, since `expected` omits the transactions with an unknown outcome.
fn check_keys(expected: &Table, found: &Table) -> Result<(), Violation> {
    for (key, &(offset, number)) in expected {
        let last = found.get(key).copied();
        let kind = match last {
            Some((newest, _)) if newest >= offset => continue,
            _ if !is_tombstone(number) => ViolationKind::RestoredRecordMissing,
            Some((_, older)) if !is_tombstone(older) => ViolationKind::DeletedKeyRestored,
            _ => continue,
        };
        let last_offset = last.map(|(offset, _)| offset);
        let reason = format!("lacks {number:x} at {offset}, and its newest record of that key is at {last_offset:?}");
        return Err(Violation::new(kind, reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use odradek_model::{BackupPhase, BucketPhase, LogStart, TieredObjects};

    use super::*;
    use crate::cluster::record::number;

    fn backup(end: Offset, leader_epoch: LeaderEpoch) -> BucketState {
        let mut objects = TieredObjects::default();
        (objects.head.name.end, objects.head.name.leader_epoch) = (end, leader_epoch);
        BucketState {
            phase: BucketPhase::Backup(BackupPhase::Uploading),
            generation: 2,
            version: 1,
            log_start: LogStart(0),
            objects: Some(objects),
        }
    }

    fn problem(history: &PartitionHistory, state: &BucketState, records: &[(Offset, u64)]) -> Option<ViolationKind> {
        let all: Numbers = records.iter().copied().collect();
        let log = LogContent { visible: all.clone(), all };
        history.check_prefix(state, None, &log, &|_| Some(true)).err().map(|violation| violation.kind)
    }

    #[test]
    fn each_key_needs_its_value_at_the_end_of_the_backup() {
        let [old, new, tombstone] = [0, 1, 2].map(|offset: Offset| (offset, number(1, offset as u64, 7, offset == 2)));
        let mut history = PartitionHistory { is_compacted: true, ..PartitionHistory::default() };
        history.note_committed(None, [old, new, tombstone].into());
        assert_eq!(problem(&history, &backup(1, 0), &[]), Some(ViolationKind::RestoredRecordMissing));
        assert_eq!(problem(&history, &backup(2, 0), &[old]), Some(ViolationKind::RestoredRecordMissing));
        assert_eq!(problem(&history, &backup(2, 0), &[new]), None);
        assert_eq!(problem(&history, &backup(3, 0), &[new]), Some(ViolationKind::DeletedKeyRestored));
        assert_eq!(problem(&history, &backup(3, 0), &[]), None);
    }

    #[test]
    fn after_an_unclean_election_only_a_possible_tombstone_excuses_a_missing_key() {
        let [value, tombstone] = [0, 1].map(|offset: Offset| (offset, number(1, offset as u64, 7, offset == 1)));
        let mut history =
            PartitionHistory { is_compacted: true, unclean_epochs: [5].into(), ..PartitionHistory::default() };
        history.note_committed(Some(5), [value].into());
        assert_eq!(problem(&history, &backup(2, 5), &[]), Some(ViolationKind::RestoredRecordMissing));
        history.note_committed(None, [tombstone].into());
        assert_eq!(problem(&history, &backup(2, 5), &[]), None);
        let other = (1, number(1, 1, 8, false));
        history.note_committed(Some(5), [other].into());
        assert_eq!(problem(&history, &backup(2, 5), &[other]), Some(ViolationKind::RestoredRecordMissing));
    }

    #[test]
    fn only_records_that_were_deleted_after_the_recovery_point_may_return() {
        let history = PartitionHistory { deletions: vec![(100, 5)], ..PartitionHistory::default() };
        for (point_ms, offset, is_allowed) in [(100, 4, true), (101, 4, false), (101, 5, true)] {
            let log = Numbers::from([(offset, 70)]);
            assert_eq!(history.check_promised(point_ms, 6, &log, &|_| Some(true)).is_ok(), is_allowed);
        }
    }

    #[test]
    fn a_backup_follows_one_branch() {
        let mut history = PartitionHistory { unclean_epochs: [5].into(), ..PartitionHistory::default() };
        history.note_committed(Some(4), [(0, 70)].into());
        history.note_committed(Some(5), [(0, 80), (1, 81)].into());
        assert_eq!(problem(&history, &backup(1, 4), &[(0, 70)]), None);
        assert_eq!(problem(&history, &backup(2, 6), &[(0, 80), (1, 81)]), None);
        assert_eq!(problem(&history, &backup(2, 6), &[(0, 70), (1, 81)]), Some(ViolationKind::RestoredRecordsDiffer));
        assert_eq!(problem(&history, &backup(2, 6), &[(1, 81)]), Some(ViolationKind::RestoredRecordMissing));
    }
}
