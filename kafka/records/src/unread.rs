// SPDX-License-Identifier: Apache-2.0
//! Counts the records that a `read_committed` consumer would receive from a range of offsets, assuming that all open
//! transactions commit.
//!
//! The brokers' metrics, the console and the command line all use this module to compute a group's lag.

use std::collections::BTreeMap;
use std::ops::Range;

use odradek_model::{Offset, ProducerId, Timestamp};

use crate::control::ControlRecord;
use crate::header::BatchHeader;

/// A lag of up to this many offsets is worth an exact count: two polls of Java's consumer (`max.poll.records`).
pub const COUNTED_OFFSETS: i64 = 1000;
/// Batches in one count: enough for [`COUNTED_OFFSETS`] with one record each. Also bounds the open transactions.
const MAX_BATCHES: i64 = COUNTED_OFFSETS;
/// How far the clock of a producer may be ahead. A larger error would hide the lag of a minute at which a group is lagging.
const MAX_CLOCK_SKEW_MS: i64 = 60_000;

/// The age of a record in milliseconds; `None` if the record has no timestamp, or one far in the future.
pub fn record_age(timestamp: Timestamp, now: Timestamp) -> Option<i64> {
    let age = now.saturating_sub(timestamp);
    (timestamp >= 0 && age >= -MAX_CLOCK_SKEW_MS).then_some(age.max(0))
}

/// The result of a count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadRecords {
    /// Offsets that are known to have no record for the consumer: markers, aborted records, and gaps of compaction.
    pub skipped: i64,
    /// Whether each other offset of the range has a record.
    pub is_exact: bool,
    /// The offset of the first record, and the largest timestamp of its batch, which is negative if it has none.
    pub first: Option<(Offset, Timestamp)>,
    /// Whether there may be records before `first`, so that its age is a lower bound.
    pub may_have_earlier: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    records: i64,
    first: Option<(Offset, Timestamp)>,
}

impl Count {
    fn plus(self, other: Self) -> Self {
        Self { records: self.records + other.records, first: self.first.into_iter().chain(other.first).min() }
    }
}

/// Counts from the headers of successive batches. It finds aborted records by their markers, since a Fetch response
/// lists no aborted transactions beyond the last stable offset.
#[derive(Clone, Debug)]
pub struct UnreadCounter {
    range: Range<Offset>,
    counted_offsets: i64,
    next: Offset,
    batches: i64,
    committed: Count,
    open: BTreeMap<ProducerId, Count>,
    /// The range has only a part of a compacted batch, whose header does not tell where the gaps are.
    has_unknown_gaps: bool,
    includes_aborted: bool,
}

impl UnreadCounter {
    /// In a range with more than `counted_offsets`, the counter only looks for the first record.
    pub fn new(range: Range<Offset>, counted_offsets: i64) -> Self {
        let (next, committed, open) = (range.start, Count::default(), BTreeMap::new());
        Self {
            range,
            counted_offsets,
            next,
            batches: 0,
            committed,
            open,
            has_unknown_gaps: false,
            includes_aborted: false,
        }
    }

    /// Counts for a `read_uncommitted` consumer, which also receives the records of aborted transactions.
    #[must_use]
    pub fn including_aborted(self) -> Self {
        Self { includes_aborted: true, ..self }
    }

    /// The offset whose batch the counter needs next; `None` if it is done.
    pub fn next_offset(&self) -> Option<Offset> {
        let is_wanted = self.committed.first.is_none() || self.range.end - self.next <= self.counted_offsets;
        (is_wanted && self.next < self.range.end && self.batches < MAX_BATCHES).then_some(self.next)
    }

    /// Adds the next batch of the log, with its record if it is a control batch. Ignores batches that it does not need.
    pub fn add(&mut self, header: &BatchHeader, control: Option<ControlRecord>) {
        let Some(next) = self.next_offset().filter(|next| header.next_offset() > *next) else { return };
        let from = header.base_offset.max(next);
        self.next = header.next_offset().min(self.range.end);
        self.batches += 1;
        if from >= self.next {
            return;
        }
        match control {
            Some(ControlRecord::Abort { .. }) => drop(self.open.remove(&header.producer_id)),
            Some(ControlRecord::Commit { .. }) => {
                self.committed = self.committed.plus(self.open.remove(&header.producer_id).unwrap_or_default());
            }
            Some(ControlRecord::ClearProducers) => self.open.clear(),
            _ if header.is_control() || header.record_count <= 0 => {}
            _ => {
                let (records, offsets) = (i64::from(header.record_count), i64::from(header.last_offset_delta) + 1);
                let in_range = self.next - from;
                self.has_unknown_gaps |= records < offsets && in_range < offsets;
                let count = if header.is_transactional() && !self.includes_aborted {
                    self.open.entry(header.producer_id).or_default()
                } else {
                    &mut self.committed
                };
                *count =
                    count.plus(Count { records: records.min(in_range), first: Some((from, header.max_timestamp)) });
            }
        }
    }

    /// The offset at which the count has stopped, if that is before the end of the range.
    pub fn stopped_at(&self) -> Option<Offset> {
        (self.next < self.range.end).then_some(self.next)
    }

    /// The offset at which the count has stopped, if that is within a transaction whose marker may follow.
    pub fn stopped_in_transaction(&self) -> Option<Offset> {
        self.stopped_at().filter(|_| !self.open.is_empty())
    }

    /// Leaves out an aborted transaction whose marker is at or after [`Self::stopped_in_transaction`].
    pub fn add_aborted(&mut self, producer_id: ProducerId, first_offset: Offset) {
        if first_offset < self.next {
            self.open.remove(&producer_id);
        }
    }

    /// Whether the first record belongs to a transaction whose marker may follow the counted batches.
    pub fn is_first_undecided(&self) -> bool {
        self.stopped_in_transaction().is_some() && self.result().first != self.committed.first
    }

    /// The part of the range from this offset on, to look for its first record.
    #[must_use]
    pub fn rest_from(&self, offset: Offset) -> Self {
        Self { includes_aborted: self.includes_aborted, ..Self::new(offset..self.range.end, 0) }
    }

    /// What the batches so far tell. A transaction whose marker was not among them counts as open.
    pub fn result(&self) -> UnreadRecords {
        let Count { records, first } = self.open.values().copied().fold(self.committed, Count::plus);
        let is_exact = self.next >= self.range.end && !self.has_unknown_gaps;
        UnreadRecords { skipped: self.next - self.range.start - records, is_exact, first, may_have_earlier: false }
    }

    /// The result if it is unknown whether the transactions within which the count has stopped are aborted.
    pub fn undecided_result(&self) -> UnreadRecords {
        if self.is_first_undecided() {
            UnreadRecords { first: self.committed.first, may_have_earlier: true, ..self.result() }
        } else {
            self.result()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, BatchOptions};

    /// Counts batches with a base offset, 10 offsets and a number of records.
    fn count(range: Range<Offset>, batches: impl IntoIterator<Item = (Offset, i32)>) -> (i64, bool, Option<Offset>) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(7, None, None, &[]);
        let header = BatchHeader::parse(&builder.build()).unwrap();
        let mut counter = UnreadCounter::new(range, COUNTED_OFFSETS);
        for (base_offset, record_count) in batches {
            counter.add(&BatchHeader { base_offset, record_count, last_offset_delta: 9, ..header }, None);
        }
        let UnreadRecords { skipped, is_exact, first, .. } = counter.result();
        (skipped, is_exact, first.map(|(offset, _)| offset))
    }

    #[test]
    fn gaps_of_compaction_are_no_records() {
        let batches = [(0, 0), (20, 4), (30, 10)];
        assert_eq!(count(0..40, batches), (26, true, Some(20)));
        assert_eq!(count(25..40, batches), (1, false, Some(25)));
        assert_eq!(count(35..40, batches), (0, true, Some(35)));
        assert_eq!(count(0..15, batches), (15, true, None));
    }

    #[test]
    fn the_count_of_a_long_range_is_bounded() {
        let batches = |records| (0..2 * MAX_BATCHES).map(move |index| (10 * index, records));
        assert_eq!(count(0..20 * MAX_BATCHES, batches(9)), (1, false, Some(0)));
        assert_eq!(count(0..20 * MAX_BATCHES, batches(0)), (10 * MAX_BATCHES, false, None));
    }
}
