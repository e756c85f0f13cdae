// SPDX-License-Identifier: Apache-2.0
//! Compares the rows of a table with the keys in its topic, without I/O. See "Missed tombstones" in `docs/protocol/tables.md`.

use std::collections::BTreeMap;
use std::ops::Range;

use odradek_capture_columns::stored_timestamp_ms;
use odradek_capture_iceberg::{KeyHash, KeyHasher, Position, Version};
use odradek_client::{Fetched, Isolation};
use odradek_model::Offset;

use crate::ports::{Cursor, Fetch};
use crate::read_quota::ReadQuota;

/// What the records so far show about a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// From the row's offset on, its partition has no record of the key, or the last one is a tombstone.
    Absent,
    Present,
    /// The last record of the key in this other partition is a tombstone that is later than the row.
    DeletedIn(i32),
}

/// One pass over all partitions. It takes 48 bytes for each row.
pub(crate) struct Scan {
    hasher: KeyHasher,
    /// The position of the rows. The writer applies the records behind it as usual.
    position: Position,
    /// In the order of the hashes.
    rows: Vec<(KeyHash, Version)>,
    /// One for each row.
    verdicts: Vec<Verdict>,
    /// The next offset of each partition that has not been read to its end.
    cursors: BTreeMap<i32, Offset>,
}

impl Scan {
    /// Begins at the start of these logs.
    pub(crate) fn new(
        hasher: KeyHasher,
        position: Position,
        rows: Vec<(KeyHash, Version)>,
        logs: &BTreeMap<i32, Range<Offset>>,
    ) -> Self {
        let cursors = logs.iter().map(|(partition, log)| (*partition, log.start)).collect();
        Self { hasher, position, verdicts: vec![Verdict::Absent; rows.len()], rows, cursors }
    }

    /// The next request, unless all partitions have been read.
    pub(crate) fn next_fetch(&self) -> Option<Fetch> {
        let cursor = |(&partition, &offset): (&i32, &Offset)| (partition, Cursor { offset, last_epoch: None });
        let cursors: BTreeMap<_, _> = self.cursors.iter().map(cursor).collect();
        let (topic_id, isolation) = (self.position.topic_id, Isolation::ReadCommitted);
        (!cursors.is_empty()).then_some(Fetch { topic_id, isolation, cursors })
    }

    /// Moves the cursors back into these logs, after retention or an unclean election.
    pub(crate) fn move_into(&mut self, logs: &BTreeMap<i32, Range<Offset>>) {
        for (partition, log) in logs {
            self.cursors.entry(*partition).and_modify(|offset| *offset = (*offset).min(log.end).max(log.start));
        }
    }

    /// Takes a leader's response, and returns whether the scan has advanced.
    ///
    /// A partition is read up to the `end` of its last response, and not only to the position. Otherwise compaction could
    /// remove a row's record ahead of the cursor because of a later value that the scan never reads.
    pub(crate) fn absorb(
        &mut self,
        partition: i32,
        batches: Option<&Fetched>,
        end: Offset,
    ) -> Result<bool, odradek_client::Error> {
        let (Some(&offset), Some(position)) = (self.cursors.get(&partition), self.position.partitions.get(&partition))
        else {
            return Ok(false);
        };
        let mut quota = ReadQuota::default();
        let read = batches.map(|batches| {
            batches.for_each(|record| {
                let find = |key| self.rows.binary_search_by_key(&self.hasher.hash(key), |(hash, _)| *hash).ok();
                if let Some(index) = record.key.and_then(find) {
                    let timestamp_ms = stored_timestamp_ms(record.timestamp);
                    let version = Version { partition, offset: record.offset, timestamp_ms };
                    let is_tombstone = record.value.is_none() && record.offset < position.next_offset;
                    self.verdicts[index] = self.verdicts[index].after(self.rows[index].1, version, is_tombstone);
                }
                Ok::<_, odradek_client::Error>(quota.spend(&record))
            })
        });
        let next = read.transpose()?.unwrap_or(offset);
        // A new leader may report an end before the position for a moment.
        let is_finished = next >= end.max(position.next_offset);
        if is_finished {
            self.cursors.remove(&partition);
        } else {
            self.cursors.insert(partition, next);
        }
        Ok(next > offset || is_finished)
    }

    /// The rows whose keys have been deleted. The log starts must have been read after the last response. A partition
    /// without one is not compacted.
    pub(crate) fn into_obsolete_rows(self, log_start: impl Fn(i32) -> Option<Offset>) -> Vec<(KeyHash, Version)> {
        let Self { mut rows, verdicts, position, .. } = self;
        let mut verdicts = verdicts.into_iter();
        rows.retain(|(_, row)| match verdicts.next().expect("each row has a verdict") {
            Verdict::Present => false,
            Verdict::DeletedIn(_) => true,
            // Only compaction can have removed a record of this log that is behind the log start and before the position.
            Verdict::Absent => {
                let read = log_start(row.partition).zip(position.partitions.get(&row.partition));
                read.is_some_and(|(start, at)| (start..at.next_offset).contains(&row.offset))
                    && !position.scan.is_exempt(*row)
            }
        });
        rows.shrink_to_fit();
        rows
    }
}

impl Verdict {
    /// The verdict after the next record of the row's key in one partition.
    fn after(self, row: Version, record: Version, is_tombstone: bool) -> Self {
        let is_own = record.partition == row.partition;
        match self {
            Self::DeletedIn(partition) if partition == record.partition && !is_tombstone => Self::Present,
            Self::DeletedIn(_) => self,
            _ if !is_own && is_tombstone && record.replaces(row) => Self::DeletedIn(record.partition),
            _ if !is_own || record.offset < row.offset => self,
            _ if is_tombstone => Self::Absent,
            _ => Self::Present,
        }
    }
}
