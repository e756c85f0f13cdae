// SPDX-License-Identifier: Apache-2.0
//! The stored state of one share partition, and how writes change it.

use odradek_model::{Offset, Timestamp};

use crate::payer::Payer;

/// Most unfinished ranges of a share partition: 10,000 locks (Kafka's highest limit), 4,000 waiting ranges and a reserve.
/// With a finished range behind each, a snapshot has 16,384 x (31 + 20) = 836 KB, which fits into a batch of 1 MiB.
pub const MAX_STORED_RANGES: usize = 16_384;

/// What has become of the offsets of a range. Locks are not stored: a locked range is `Available`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RangeState {
    Available,
    /// The dead letters are not written yet.
    Archiving,
    /// Acknowledged or archived. Only in a [`StateChange`].
    Finished,
}

impl RangeState {
    /// Kafka's `DeliveryState`. Finished offsets are stored as acknowledged.
    pub fn code(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Finished => 2,
            Self::Archiving => 3,
        }
    }

    /// `None` for a code that is never stored.
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Available),
            2 | 4 => Some(Self::Finished),
            3 => Some(Self::Archiving),
            _ => None,
        }
    }
}

/// Consecutive offsets with the same state; 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct StoredRange {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    pub state: RangeState,
    pub delivery_count: i16,
    /// No delivery before this time; 0 if there is no such time.
    pub not_before: Timestamp,
}

impl StoredRange {
    /// Offsets that are never delivered again.
    pub fn finished(first: Offset, last: Offset) -> Self {
        Self { first, last, state: RangeState::Finished, delivery_count: 0, not_before: 0 }
    }

    /// Offsets that were never delivered.
    pub fn undelivered(first: Offset, last: Offset) -> Self {
        Self { state: RangeState::Available, ..Self::finished(first, last) }
    }

    fn offsets(&self) -> i64 {
        self.last - self.first + 1
    }
}

/// Offsets below `end_offset` are finished unless a range has them. Those from `end_offset` on were never delivered.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ShareState {
    pub start_offset: Offset,
    /// At least `start_offset`.
    pub end_offset: Offset,
    /// Unfinished, ascending, disjoint, between start and end. Equal neighbours are joined.
    pub ranges: Vec<StoredRange>,
    /// The client that is charged for the pending dead letters and the ranges.
    pub payer: Payer,
    /// The largest timestamp that delayed delivery has handed out, or 0.
    pub largest_timestamp: Timestamp,
    /// Jobs that were rejected or used up their attempts.
    pub dead: i64,
    /// Jobs that the log deleted while they were unfinished.
    pub removed: i64,
}

/// A write. Offsets that it does not name keep their state. Applying it twice is the same as applying it once.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct StateChange {
    /// Ignored if it is below the stored one.
    pub start_offset: Offset,
    /// Ascending and disjoint. They replace what is stored for their offsets.
    pub ranges: Vec<StoredRange>,
    /// Replaces [`ShareState::payer`].
    pub payer: Payer,
    /// Replaces [`ShareState::largest_timestamp`].
    pub largest_timestamp: Timestamp,
    /// Replaces [`ShareState::dead`].
    pub dead: i64,
    /// Raises [`ShareState::removed`].
    pub removed: i64,
}

impl StateChange {
    /// Whether the ranges are in order, and no offset or count is negative.
    pub fn is_valid(&self) -> bool {
        self.start_offset >= 0
            && self.ranges.iter().all(|range| (0..=range.last).contains(&range.first) && range.last < Offset::MAX)
            && self.ranges.iter().all(|range| range.delivery_count >= 0)
            && self.ranges.windows(2).all(|pair| pair[0].last < pair[1].first)
    }
}

impl ShareState {
    /// A share partition that has delivered nothing.
    pub fn starting_at(offset: Offset) -> Self {
        Self { start_offset: offset, end_offset: offset, ..Self::default() }
    }

    /// The state after a valid change. Linear in the ranges of both.
    #[must_use]
    pub fn changed(&self, change: &StateChange) -> Self {
        let start_offset = self.start_offset.max(change.start_offset);
        let end_offset = self.end_offset.max(start_offset).max(change.ranges.last().map_or(0, |range| range.last + 1));
        let added = StoredRange::undelivered(self.end_offset, end_offset - 1);
        let mut ranges = overlay(self.ranges.iter().copied().chain([added]), &change.ranges, start_offset);
        ranges.retain(|range| range.state != RangeState::Finished);
        ranges.shrink_to_fit();
        Self {
            start_offset,
            end_offset,
            ranges,
            payer: change.payer.clone(),
            largest_timestamp: change.largest_timestamp,
            dead: change.dead,
            removed: self.removed.max(change.removed),
        }
    }

    /// Forgets the offsets from `end` on: the log has lost them, and has or will have other records there.
    pub fn cut(&mut self, end: Offset) {
        self.start_offset = self.start_offset.min(end);
        self.end_offset = self.end_offset.min(end);
        self.ranges.retain(|range| range.first < end);
        if let Some(range) = self.ranges.last_mut() {
            range.last = range.last.min(end - 1);
        }
    }

    /// The state after a reset to `offset`. Pending dead letters stay, and hold the start back until they are written.
    #[must_use]
    pub fn reset(&self, offset: Offset) -> Self {
        let ranges: Vec<_> = self.archiving().copied().collect();
        let start_offset = ranges.first().map_or(offset, |range| range.first.min(offset));
        let change = StateChange {
            start_offset,
            ranges,
            payer: self.payer.clone(),
            largest_timestamp: 0,
            dead: self.dead,
            removed: self.removed,
        };
        Self { start_offset, ..Self::starting_at(offset) }.changed(&change)
    }

    /// The change that turns the default state into this one.
    pub fn as_change(&self) -> StateChange {
        let all = StoredRange::finished(self.start_offset, self.end_offset - 1);
        StateChange {
            start_offset: self.start_offset,
            ranges: overlay([all].into_iter(), &self.ranges, self.start_offset),
            payer: self.payer.clone(),
            largest_timestamp: self.largest_timestamp,
            dead: self.dead,
            removed: self.removed,
        }
    }

    /// The number of finished offsets above the start.
    pub fn finished(&self) -> i64 {
        self.end_offset - self.start_offset - self.ranges.iter().map(StoredRange::offsets).sum::<i64>()
    }

    /// The number of offsets whose dead letter is not written yet.
    pub fn pending_dead_letters(&self) -> i64 {
        self.archiving().map(StoredRange::offsets).sum()
    }

    /// The number of offsets below `end` that still have to be delivered.
    pub(crate) fn available_below(&self, end: Offset) -> i64 {
        let available = self.ranges.iter().filter(|range| range.state == RangeState::Available && range.first < end);
        let in_ranges: i64 = available.map(|range| end.min(range.last + 1) - range.first).sum();
        in_ranges + (end.max(self.end_offset) - self.end_offset)
    }

    fn archiving(&self) -> impl Iterator<Item = &StoredRange> {
        self.ranges.iter().filter(|range| range.state == RangeState::Archiving)
    }
}

/// The offsets from `start` on of two ascending lists; `newer` counts where both have one. Empty ranges are dropped.
pub(crate) fn overlay(
    older: impl Iterator<Item = StoredRange>,
    newer: &[StoredRange],
    start: Offset,
) -> Vec<StoredRange> {
    let mut result: Vec<StoredRange> = Vec::with_capacity(older.size_hint().0 + newer.len());
    // Adds the part of the range that is above all earlier ones.
    let mut push = |range: StoredRange| {
        let first = range.first.max(result.last().map_or(start, |previous| previous.last + 1));
        if first > range.last {
            return;
        }
        match result.last_mut() {
            Some(previous) if *previous == (StoredRange { first: previous.first, last: first - 1, ..range }) => {
                previous.last = range.last;
            }
            _ => result.push(StoredRange { first, ..range }),
        }
    };
    let mut newer = newer.iter().copied().peekable();
    for old in older {
        while let Some(new) = newer.next_if(|new| new.first <= old.last) {
            push(StoredRange { last: new.first - 1, ..old });
            push(new);
        }
        push(old);
    }
    newer.for_each(push);
    result
}
