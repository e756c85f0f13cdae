// SPDX-License-Identifier: Apache-2.0
//! Finds the newest records of a topic.
//!
//! Kafka's protocol can only read forwards, and some offsets may have no record, so the search reads windows of
//! offsets, starting at the end of each partition. The windows grow to cross a gap in the offsets, and bisection then
//! finds the last records before the gap. This module only decides what to read, and the caller does the reading.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use odradek_model::{Offset, Timestamp};

use super::ranges::Ranges;

/// A window is this many times as large as the previous one. 15 windows cross a gap of a billion offsets.
const GROWTH: i64 = 4;

/// Orders records: time, offset, partition. The time is at most that of the following records of the partition, so that
/// the records of a partition stay in their order whatever their timestamps are.
type Rank = (Timestamp, Offset, i32);

/// The search for the newest `limit` records.
#[derive(Debug)]
pub(super) struct Newest<T> {
    limit: usize,
    partitions: BTreeMap<i32, Partition<T>>,
    /// The newest records of all finished windows, at most `limit`.
    found: BTreeMap<Rank, T>,
}

#[derive(Debug)]
struct Partition<T> {
    /// The offsets before all finished windows.
    unread: Range<Offset>,
    /// The end of the offsets whose records are not among the newest ones.
    older_end: Offset,
    /// The earliest time in the finished windows.
    time: Timestamp,
    /// Number of offsets of the next window.
    width: i64,
    /// An offset with more than `limit` records before it. No window has to begin far before it.
    dense: Option<Offset>,
    window: Option<Window<T>>,
}

#[derive(Debug)]
struct Window<T> {
    start: Offset,
    /// The last records so far. One more than `limit`, which tells that there are older ones.
    records: VecDeque<(Offset, Timestamp, T)>,
}

impl<T> Newest<T> {
    pub(super) fn new(ranges: &Ranges, limit: usize) -> Self {
        // With an even distribution, twice the share of a partition is enough for one round.
        let width = (2 * limit / ranges.partitions().max(1)).clamp(2, limit.max(2)) as i64;
        let partition = |unread: Range<Offset>| Partition {
            older_end: unread.start,
            unread,
            time: Timestamp::MAX,
            width,
            dense: None,
            window: None,
        };
        let partitions = ranges.iter().map(|(index, range)| (index, partition(range))).collect();
        Self { limit, partitions, found: BTreeMap::new() }
    }

    /// Finishes the current windows, and returns the next ones. They are empty at the end of the search.
    pub(super) fn next_windows(&mut self) -> Ranges {
        self.finish_windows();
        let oldest = self.found.first_key_value().map(|(rank, _)| *rank).filter(|_| self.found.len() == self.limit);
        let limit = self.limit as i64;
        let mut windows = Ranges::default();
        for (index, partition) in &mut self.partitions {
            let Range { start, end } = partition.unread;
            if start >= end || oldest.is_some_and(|oldest| (partition.time, end - 1, *index) < oldest) {
                continue;
            }
            match partition.dense {
                Some(dense) if end - dense > 2 * limit => partition.width = (end - dense) / 2,
                Some(dense) => (partition.width, partition.dense) = (end - dense + limit, None),
                None => {}
            }
            let start = end.saturating_sub(partition.width).max(start);
            partition.width = partition.width.saturating_mul(GROWTH);
            partition.window = Some(Window { start, records: VecDeque::new() });
            windows.set(*index, start..end);
        }
        windows
    }

    /// Adds the next record of a window. Returns false if the window has far too many records: the caller skips its
    /// rest, and gets a smaller one.
    pub(super) fn add(&mut self, index: i32, offset: Offset, time: Timestamp, record: T) -> bool {
        let Some(partition) = self.partitions.get_mut(&index) else { return false };
        let Some(window) = &mut partition.window else { return false };
        if window.records.len() > self.limit {
            if partition.unread.end - offset > 2 * self.limit as i64 {
                (partition.dense, partition.window) = (Some(offset), None);
                return false;
            }
            window.records.pop_front();
        }
        window.records.push_back((offset, time, record));
        true
    }

    fn finish_windows(&mut self) {
        let indexes: Vec<i32> = self.partitions.keys().copied().collect();
        for index in indexes {
            let Some(partition) = self.partitions.get_mut(&index) else { continue };
            let Some(window) = partition.window.take() else { continue };
            partition.unread.end = window.start;
            for (offset, time, record) in window.records.into_iter().rev() {
                partition.time = partition.time.min(time);
                self.found.insert((partition.time, offset, index), record);
            }
            while self.found.len() > self.limit
                && let Some(((_, offset, index), _)) = self.found.pop_first()
                && let Some(partition) = self.partitions.get_mut(&index)
            {
                partition.older_end = partition.older_end.max(offset + 1);
            }
        }
    }

    /// The records, the newest first, and the offsets of all older ones.
    pub(super) fn finish(self) -> (Vec<T>, Ranges) {
        let older = |partition: &Partition<T>| partition.unread.start..partition.older_end.max(partition.unread.end);
        let ranges = self.partitions.iter().map(|(index, partition)| (*index, older(partition))).collect();
        (self.found.into_values().rev().collect(), ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets that have records, and the time of each.
    type Log = (Vec<Range<Offset>>, fn(Offset) -> Timestamp);

    /// The newest records, the older offsets, and the numbers of rounds and of records that were read.
    fn newest(logs: &[Log], ranges: &Ranges, limit: usize) -> (Vec<(i32, Offset)>, Ranges, usize, usize) {
        let (mut search, mut rounds, mut read) = (Newest::new(ranges, limit), 0, 0);
        loop {
            let windows = search.next_windows();
            if windows.is_empty() {
                let (records, older) = search.finish();
                return (records, older, rounds, read);
            }
            rounds += 1;
            for (index, window) in windows.iter() {
                let (stored, time) = &logs[index as usize];
                let offsets = stored.iter().flat_map(|part| part.start.max(window.start)..part.end.min(window.end));
                read +=
                    offsets.take_while(|offset| search.add(index, *offset, time(*offset), (index, *offset))).count();
            }
        }
    }

    #[test]
    fn pages_have_each_record_once_and_the_newest_first() {
        let logs: [Log; 4] = [
            (vec![0..200, 290..293], |offset| offset * 10),
            (vec![5..6, 150..290], |offset| offset * 7 + 1),
            (vec![0..100, 100..300], |_| 1500),
            (vec![], |_| 0),
        ];
        for limit in [1, 7, 100, 1000] {
            let (mut all, mut ranges) = (Vec::new(), (0..4).map(|index| (index, 0..300)).collect::<Ranges>());
            while !ranges.is_empty() {
                let (records, older, ..) = newest(&logs, &ranges, limit);
                assert!(records.len() == limit || older.is_empty());
                all.extend(records);
                ranges = older;
            }
            let mut expected = Vec::new();
            for (index, (stored, time)) in (0..).zip(&logs) {
                expected.extend(stored.iter().cloned().flatten().map(|offset| (time(offset), offset, index)));
            }
            expected.sort_unstable();
            let expected: Vec<_> = expected.into_iter().rev().map(|(_, offset, index)| (index, offset)).collect();
            assert_eq!(all, expected, "limit {limit}");
        }
    }

    #[test]
    fn a_partition_keeps_its_order_although_its_times_go_back() {
        let logs: [Log; 1] = [(vec![0..4, 4..9], |offset| -offset)];
        let (records, older, ..) = newest(&logs, &"0:0-9".parse().unwrap(), 3);
        assert_eq!((records, older.to_string()), (vec![(0, 8), (0, 7), (0, 6)], "0:0-6".to_owned()));
    }

    #[test]
    fn a_gap_of_a_billion_offsets_behind_a_billion_records_takes_few_reads() {
        const BILLION: Offset = 1_000_000_000;
        let logs: [Log; 1] = [(vec![0..BILLION, 2 * BILLION..2 * BILLION + 3], |offset| offset)];
        let (records, older, rounds, read) = newest(&logs, &Ranges::from_iter([(0, 0..2 * BILLION + 3)]), 100);
        assert_eq!((records[2], records[3], records.len()), ((0, 2 * BILLION), (0, BILLION - 1), 100));
        assert_eq!(older.get(0), Some(0..BILLION - 97));
        assert!(rounds < 45 && read < 3000, "{rounds} rounds, {read} records");
    }
}
