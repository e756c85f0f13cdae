// SPDX-License-Identifier: Apache-2.0
//! Orders a search from the newest record to the oldest.
//!
//! Kafka's protocol can only read forwards, so the search reads windows of offsets, starting at the end of each
//! partition. It holds back a match until no partition can contain a newer one. This module only decides what to read
//! and what to report, and the caller does the reading.

use std::collections::BTreeMap;

use odradek_model::{Offset, Timestamp};

use super::ranges::Ranges;

/// Offsets of the first windows together. Few, so that the newest matches appear at once.
const FIRST_OFFSETS: usize = 256;
/// The size that windows approach. The last response of a window has up to 1 MiB behind it, which is read in vain.
const WINDOW_BYTES: f64 = (8 << 20) as f64;
/// Largest factor between successive windows. 15 windows cross a gap of a billion offsets.
const MAX_GROWTH: f64 = 4.0;

/// Time, offset and partition. Times are adjusted so that the records of a partition stay in their order.
type Rank = (Timestamp, Offset, i32);

#[derive(Debug)]
pub(super) struct Backward<T> {
    /// Includes the held matches, so that a new search of these ranges reports exactly the rest.
    unread: Ranges,
    /// Number of records that have left `unread`.
    read: u64,
    /// How many of those records the filter could not read.
    unchecked: u64,
    partitions: BTreeMap<i32, Partition>,
    held: BTreeMap<Rank, (T, Step)>,
    /// Beyond this number the oldest match is dropped. A later window has it again.
    max_held: usize,
}

#[derive(Debug)]
struct Partition {
    /// No unread record before the held matches has a later time.
    time: Timestamp,
    /// Number of offsets of a window.
    width: i64,
    /// Number of held matches. The partition gets its next window when it has none.
    held: usize,
    window: Option<Window>,
}

#[derive(Debug)]
struct Window {
    max_time: Timestamp,
    last_time: Option<Timestamp>,
    bytes: usize,
    has_dropped: bool,
    step: Step,
}

/// The records since the previous match, or since the start of the window. They leave `unread` together.
#[derive(Clone, Copy, Debug)]
struct Step {
    start: Offset,
    records: u64,
    unchecked: u64,
}

impl<T> Backward<T> {
    pub(super) fn new(unread: Ranges, max_held: usize) -> Self {
        let width = FIRST_OFFSETS.div_ceil(unread.partitions().max(1)) as i64;
        let partition = || Partition { time: Timestamp::MAX, width, held: 0, window: None };
        let partitions = unread.iter().map(|(index, _)| (index, partition())).collect();
        Self { unread, read: 0, unchecked: 0, partitions, held: BTreeMap::new(), max_held: max_held.max(1) }
    }

    pub(super) fn unread(&self) -> &Ranges {
        &self.unread
    }

    pub(super) fn read(&self) -> u64 {
        self.read
    }

    pub(super) fn unchecked(&self) -> u64 {
        self.unchecked
    }

    /// Notes that the filter cannot read the next record of a window. The record counts once, even if it is read again.
    pub(super) fn count_unchecked(&mut self, index: i32) {
        if let Some(window) = self.partitions.get_mut(&index).and_then(|partition| partition.window.as_mut()) {
            window.step.unchecked += 1;
        }
    }

    /// For each unfinished partition without held matches, the highest rank that its next match can have.
    fn bounds(&self) -> impl Iterator<Item = Rank> {
        let waiting = self.partitions.iter().filter(|(_, partition)| partition.held == 0);
        waiting.filter_map(|(index, partition)| Some((partition.time, self.unread.get(*index)?.end - 1, *index)))
    }

    /// Call it when [`Self::pop`] returns nothing. The result is empty at the end of the search.
    pub(super) fn next_windows(&mut self) -> Ranges {
        let oldest = self.held.first_key_value().map(|(rank, _)| *rank);
        let wanted: Vec<Rank> = self.bounds().filter(|bound| Some(*bound) > oldest).collect();
        let open = |(max_time, _, index): Rank| {
            let (partition, range) = (self.partitions.get_mut(&index)?, self.unread.get(index)?);
            let step =
                Step { start: range.end.saturating_sub(partition.width).max(range.start), records: 0, unchecked: 0 };
            partition.window = Some(Window { max_time, last_time: None, bytes: 0, has_dropped: false, step });
            Some((index, step.start..range.end))
        };
        wanted.into_iter().filter_map(open).collect()
    }

    /// Adds the next record of a window. `found` is `None` if the record does not match.
    pub(super) fn add(&mut self, (time, offset, index): Rank, bytes: usize, found: Option<T>) {
        let Some(partition) = self.partitions.get_mut(&index) else { return };
        let Some(window) = &mut partition.window else { return };
        let time = time.max(window.last_time.unwrap_or(time)).min(window.max_time);
        if window.last_time.replace(time).is_none() {
            partition.time = time;
        }
        window.bytes += bytes;
        window.step.records += 1;
        let Some(found) = found else { return };
        let step = std::mem::replace(&mut window.step, Step { start: offset + 1, records: 0, unchecked: 0 });
        partition.held += 1;
        self.held.insert((time, offset, index), (found, step));
        if self.held.len() > self.max_held
            && let Some(((time, offset, index), _)) = self.held.pop_first()
            && let Some((partition, range)) = self.partitions.get_mut(&index).zip(self.unread.get(index))
        {
            (partition.time, partition.width) = (time, range.end - offset);
            partition.held -= 1;
            if let Some(window) = &mut partition.window {
                window.has_dropped = true;
            }
        }
    }

    /// Finishes the windows of the partitions that are not in `open`.
    pub(super) fn finish_windows(&mut self, open: &Ranges) {
        let mut steps = Vec::new();
        for (index, partition) in &mut self.partitions {
            let Some(window) = partition.window.take_if(|_| open.get(*index).is_none()) else { continue };
            if !window.has_dropped {
                let factor = (WINDOW_BYTES / window.bytes as f64).min(MAX_GROWTH);
                partition.width = (partition.width as f64 * factor).ceil() as i64;
            }
            steps.push((*index, window.step));
        }
        for (index, step) in steps {
            self.mark_read(index, step);
        }
    }

    /// The newest match, unless a further window may have a newer one. All windows must be finished.
    pub(super) fn pop(&mut self) -> Option<T> {
        let newest = *self.held.last_key_value()?.0;
        if self.bounds().any(|bound| bound > newest) {
            return None;
        }
        let ((_, _, index), (found, step)) = self.held.pop_last()?;
        self.partitions.get_mut(&index)?.held -= 1;
        self.mark_read(index, step);
        Some(found)
    }

    fn mark_read(&mut self, index: i32, step: Step) {
        self.read += step.records;
        self.unchecked += step.unchecked;
        if let Some(range) = self.unread.get(index) {
            self.unread.set(index, range.start..step.start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches for each `every`th offset, with a new search after each `page` matches. Returns the matches, and the
    /// numbers of records that were counted and that were fetched.
    fn search(log: &[Rank], every: i64, page: usize, max_held: usize) -> (Vec<Rank>, usize, usize) {
        let (mut matches, mut counted, mut fetched) = (Vec::new(), 0, 0);
        let mut unread: Ranges = (0..4).map(|index| (index, 0..1_000_000)).collect();
        while !unread.is_empty() {
            let (mut search, limit) = (Backward::new(unread, max_held), matches.len() + page);
            while matches.len() < limit && !search.unread().is_empty() {
                if let Some(found) = search.pop() {
                    matches.push(found);
                    continue;
                }
                let windows = search.next_windows();
                assert!(!windows.is_empty());
                for rank in log.iter().filter(|rank| windows.get(rank.2).is_some_and(|it| it.contains(&rank.1))) {
                    search.add(*rank, 100, (rank.1 % every == 0).then_some(*rank));
                    fetched += 1;
                    assert!(search.held.len() <= max_held);
                }
                search.finish_windows(&Ranges::default());
            }
            counted += search.read() as usize;
            unread = search.unread;
        }
        (matches, counted, fetched)
    }

    fn log(time: fn(Offset, i64) -> Timestamp) -> Vec<Rank> {
        let offsets = |index: i32| (0..150).chain(900..950).map(move |at| (time(at, index.into()), at, index));
        (0..3).flat_map(offsets).collect()
    }

    #[test]
    fn each_match_is_reported_once_and_the_newest_first() {
        let log = log(|offset, index| 500 + offset * index * 3 - index * 200);
        for (every, page, max_held) in [(1, 1000, 1), (1, 7, 50), (3, 100, 5), (70, 1, 1000), (1, 1000, 1000)] {
            let mut expected: Vec<Rank> = log.iter().copied().filter(|rank| rank.1 % every == 0).collect();
            expected.sort_unstable_by(|one, other| other.cmp(one));
            let (matches, counted, _) = search(&log, every, page, max_held);
            assert_eq!((matches, counted), (expected, log.len()), "{every} {page} {max_held}");
        }
        assert_eq!(search(&log, 70, 1000, 100).2, log.len(), "few matches need no record twice");
    }

    #[test]
    fn a_partition_keeps_its_order_although_its_times_go_back() {
        let log = log(|offset, index| (offset * 7919 + index) % 101 - 1);
        let (mut matches, ..) = search(&log, 1, 33, 10);
        matches.reverse();
        matches.sort_by_key(|rank| rank.2);
        assert_eq!(matches, log);
    }
}
