// SPDX-License-Identifier: Apache-2.0
//! The unfinished offsets of a share partition, in one sorted vector.
//!
//! A change is given as a list of ranges that overwrite the existing state of their offsets. Applying it moves the tail
//! of the vector only once, however long the list is.

use odradek_model::{MonotonicTime, Offset, Timestamp};

use crate::messages::{AT_ONCE, NO_OWNER, Owner};

/// Changed intervals that are remembered for the next write (16 KiB). More become one interval, and a larger write.
const MAX_DIRTY_INTERVALS: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum State {
    /// `not_before` is the end of the back-off, or 0.
    Available {
        not_before: Timestamp,
        /// The member whose lock has expired, and that may still acknowledge the records. Otherwise [`NO_OWNER`].
        last_owner: Owner,
        /// Whether a member released the records after the first of two attempts. It is not stored, so a new leader
        /// assumes a crash.
        is_released: bool,
    },
    /// Never delivered. Records with a timestamp below `not_before` are finished; the others wait for theirs.
    Delayed { not_before: Timestamp, reread_at: MonotonicTime },
    Locked {
        owner: Owner,
        deadline: MonotonicTime,
        /// Whether the owner has postponed the records. The lock then only keeps them from being delivered: it counts as
        /// no attempt, and cannot be acknowledged.
        is_postponed: bool,
    },
    /// The dead letters are written when the write with `sequence`, or a later one, is stored.
    Archiving {
        is_rejected: bool,
        sequence: i64,
        /// How often the records could not be read from tiered storage. It is not stored, and neither is `retry_at`.
        postponements: u8,
        retry_at: MonotonicTime,
    },
    /// Only in changes.
    Finished,
}

impl State {
    /// The state of available records that no member may acknowledge.
    pub(crate) fn available(not_before: Timestamp) -> Self {
        Self::Available { not_before, last_owner: NO_OWNER, is_released: false }
    }

    /// The state of records whose dead letters have not been attempted yet.
    pub(crate) fn archiving(is_rejected: bool, sequence: i64) -> Self {
        Self::Archiving { is_rejected, sequence, postponements: 0, retry_at: AT_ONCE }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Range {
    pub(crate) first: Offset,
    /// Inclusive.
    pub(crate) last: Offset,
    pub(crate) state: State,
    /// Includes the attempt of a lock.
    pub(crate) delivery_count: i16,
    /// Offsets of a delayed range that are known to be finished. Only for counts.
    pub(crate) holes: u32,
    /// If this is the remainder of a halved range, the size of a half; otherwise 0. It is not stored, so a new leader
    /// halves the remainder again.
    pub(crate) half: u16,
}

const _: () = assert!(size_of::<Range>() <= 48);

impl Range {
    pub(crate) fn new(first: Offset, last: Offset, state: State, delivery_count: i16) -> Self {
        Self { first, last, state, delivery_count, holes: 0, half: 0 }
    }

    pub(crate) fn finished(first: Offset, last: Offset) -> Self {
        Self::new(first, last, State::Finished, 0)
    }

    pub(crate) fn offsets(&self) -> i64 {
        self.last - self.first + 1
    }

    /// Unfinished records; at least 1.
    pub(crate) fn jobs(&self) -> i64 {
        (self.offsets() - i64::from(self.holes)).max(1)
    }

    pub(crate) fn with_jobs(self, jobs: i64) -> Self {
        Self { holes: (self.offsets() - jobs).clamp(0, u32::MAX.into()) as u32, ..self }
    }

    /// The positions of the holes are unknown, so the part counts as many of the jobs as it can contain.
    pub(crate) fn within(self, first: Offset, last: Offset) -> Self {
        let part = Self { first: self.first.max(first), last: self.last.min(last), ..self };
        if self.holes == 0 { part } else { part.with_jobs(self.jobs()) }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.state, State::Available { .. } | State::Delayed { .. })
    }

    /// Whether these records get the second of their two attempts together, because their worker survived the first one.
    pub(crate) fn is_released_batch(&self) -> bool {
        matches!(self.state, State::Available { is_released: true, .. }) && self.offsets() > 1
    }

    pub(crate) fn delayed_until(&self) -> Option<Timestamp> {
        if let State::Delayed { not_before, .. } = self.state { Some(not_before) } else { None }
    }

    pub(crate) fn owner(&self) -> Option<Owner> {
        if let State::Locked { owner, .. } = self.state { Some(owner) } else { None }
    }

    pub(crate) fn is_postponed(&self) -> bool {
        matches!(self.state, State::Locked { is_postponed: true, .. })
    }

    /// The member that may still acknowledge these records although its lock has expired.
    pub(crate) fn last_owner(&self) -> Option<Owner> {
        match self.state {
            State::Available { last_owner, .. } if last_owner != NO_OWNER => Some(last_owner),
            _ => None,
        }
    }

    /// Changes only an available range.
    pub(crate) fn with_last_owner(self, last_owner: Owner) -> Self {
        match self.state {
            State::Available { not_before, is_released, .. } => {
                Self { state: State::Available { not_before, last_owner, is_released }, ..self }
            }
            _ => self,
        }
    }

    /// Whether this member may acknowledge the records, on time or late.
    pub(crate) fn is_held_by(&self, owner: Owner) -> bool {
        self.owner() == Some(owner) || self.last_owner() == Some(owner)
    }

    /// One delayed range for this one, a later one, and the offsets between. `None` unless both are delayed.
    pub(crate) fn joined(self, later: Self) -> Option<Self> {
        let (State::Delayed { not_before: a, reread_at: x }, State::Delayed { not_before: b, reread_at: y }) =
            (self.state, later.state)
        else {
            return None;
        };
        let state = State::Delayed { not_before: a.min(b), reread_at: x.max(y) };
        Some(Self::new(self.first, later.last, state, 0).with_jobs(self.jobs() + later.jobs()))
    }
}

/// Appends to an ascending list. Drops an empty range, and extends an equal neighbour unless it is delayed.
pub(crate) fn push(list: &mut Vec<Range>, range: Range) {
    if range.first > range.last {
        return;
    }
    match list.last_mut() {
        Some(previous)
            if range.delayed_until().is_none()
                && *previous == (Range { first: previous.first, last: range.first - 1, ..range }) =>
        {
            previous.last = range.last;
        }
        _ => list.push(range),
    }
}

/// Appends `kept`, and finished ranges for all other offsets from `first` to `last`.
pub(crate) fn push_with_gaps(list: &mut Vec<Range>, first: Offset, last: Offset, kept: impl Iterator<Item = Range>) {
    let mut next = first;
    for range in kept {
        push(list, Range::finished(next, range.first - 1));
        push(list, range);
        next = range.last + 1;
    }
    push(list, Range::finished(next, last));
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) locked_records: i64,
    pub(crate) archiving_records: i64,
    /// The archiving records whose dead letters wait for tiered storage.
    pub(crate) postponed_records: i64,
    /// Available and delayed ones.
    pub(crate) waiting_ranges: i64,
    /// The waiting ranges that have a last owner.
    expired_ranges: i64,
}

impl Totals {
    /// The most ranges that timely acknowledgements can make of the present ones. So they never fail at a bound.
    pub(crate) fn reserved_ranges(self) -> i64 {
        self.locked_records + self.archiving_records + self.waiting_ranges
    }

    /// Whether any member may acknowledge a record. That knowledge exists only in memory.
    pub(crate) fn has_owners(self) -> bool {
        self.locked_records + self.expired_ranges > 0
    }

    fn add(&mut self, ranges: &[Range], sign: i64) {
        for range in ranges {
            match range.state {
                State::Locked { .. } => self.locked_records += sign * range.offsets(),
                State::Archiving { postponements, .. } => {
                    self.archiving_records += sign * range.offsets();
                    self.postponed_records += sign * range.offsets() * i64::from(postponements > 0);
                }
                _ => {
                    self.waiting_ranges += sign;
                    self.expired_ranges += sign * i64::from(range.last_owner().is_some());
                }
            }
        }
    }
}

/// Offsets below `end` are finished unless a range has them. No fetch has read those from `end` on.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Ranges {
    list: Vec<Range>,
    end: Offset,
    totals: Totals,
    /// Inclusive intervals that the next write must name, in any order.
    dirty: Vec<(Offset, Offset)>,
}

impl Ranges {
    pub(crate) fn new(list: Vec<Range>, end: Offset) -> Self {
        let mut totals = Totals::default();
        totals.add(&list, 1);
        Self { list, end, totals, dirty: Vec::new() }
    }

    pub(crate) fn all(&self) -> &[Range] {
        &self.list
    }

    pub(crate) fn start(&self) -> Offset {
        self.list.first().map_or(self.end, |range| range.first)
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    /// The parts of the ranges from `first` to `last`.
    pub(crate) fn within(&self, first: Offset, last: Offset) -> impl Iterator<Item = Range> {
        let from = self.list.partition_point(|range| range.last < first);
        self.list[from..]
            .iter()
            .take_while(move |range| range.first <= last)
            .map(move |range| range.within(first, last))
    }

    /// Sets [`Range::half`] of the range that begins at `first`.
    pub(crate) fn set_half(&mut self, first: Offset, records: i64) {
        if let Ok(index) = self.list.binary_search_by_key(&first, |range| range.first) {
            self.list[index].half = u16::try_from(records).unwrap_or(u16::MAX);
        }
    }

    /// `changes` are ascending and disjoint, and leave no gap above the end.
    pub(crate) fn apply(&mut self, changes: &[Range]) {
        let (Some(lowest), Some(highest)) = (changes.first(), changes.last()) else { return };
        let from = self.list.partition_point(|range| range.last < lowest.first);
        let to = self.list.partition_point(|range| range.first <= highest.last);
        let mut window = Vec::with_capacity(to - from + changes.len());
        let mut next = self.list.get(from).map_or(lowest.first, |range| range.first.min(lowest.first));
        for change in changes {
            assert!(next <= change.first && change.first <= self.end.min(change.last), "misplaced {change:?}");
            if next < change.first {
                window.extend(self.within(next, change.first - 1));
            }
            if change.state != State::Finished {
                window.push(*change);
            }
            next = change.last + 1;
            self.end = self.end.max(next);
            self.mark_dirty(change.first, change.last);
        }
        let rest = self.list[from..to].last().filter(|range| range.last >= next);
        window.extend(rest.map(|range| range.within(next, range.last)));
        self.totals.add(&self.list[from..to], -1);
        self.totals.add(&window, 1);

        // Doubling would take up to twice the memory of the budget.
        let length = self.list.len() - (to - from) + window.len();
        let capacity = length + length / 64 + 4;
        if length > self.list.capacity() {
            self.list.reserve_exact(capacity - self.list.len());
        }
        self.list.splice(from..to, window);
        if self.list.capacity() > length + length / 3 + 16 {
            self.list.shrink_to(capacity);
        }
    }

    pub(crate) fn mark_dirty(&mut self, first: Offset, last: Offset) {
        match self.dirty.last_mut() {
            Some(previous) if (previous.0..=previous.1 + 1).contains(&first) => previous.1 = previous.1.max(last),
            _ => self.dirty.push((first, last)),
        }
        if self.dirty.len() >= MAX_DIRTY_INTERVALS {
            self.dirty = vec![self.dirty.iter().fold((first, last), |all, one| (all.0.min(one.0), all.1.max(one.1)))];
        }
    }

    /// The present state of the offsets that have changed since the last call, from the start on.
    pub(crate) fn take_dirty(&mut self) -> Vec<Range> {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable();
        let (mut changes, mut next) = (Vec::new(), self.start());
        for (first, last) in dirty {
            let first = first.max(next);
            if first <= last {
                push_with_gaps(&mut changes, first, last, self.within(first, last));
                next = last + 1;
            }
        }
        changes
    }
}
