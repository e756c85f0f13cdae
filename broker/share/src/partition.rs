// SPDX-License-Identifier: Apache-2.0
//! One loaded share partition: its ranges of offsets, how much of their state is stored, and its dead letters.
//!
//! Every change takes effect in memory immediately and is never rolled back. Each write covers all changes made so far,
//! so the stored state always equals an earlier in-memory state, minus the locks.

mod acquire;
mod locks;
mod plan;
#[cfg(any(test, feature = "planted-bugs"))]
mod planted;

use std::ops::RangeInclusive;
use std::sync::Arc;

use odradek_model::{MonotonicTime, Offset, ShareGroupConfig, Timestamp};
use odradek_share_state::{Loaded, Operation, Payer, RangeState, StateChange, StoredRange, Writer};

pub(crate) use self::plan::NextRead;
use crate::budget::{Budget, GUARANTEED_RANGES};
use crate::messages::{AT_ONCE, Counts, Letter, LogView, NEVER, Now, OldestDue};
use crate::planted::{Planted, PlantedBug};
use crate::ranges::{Range, Ranges, State, Totals};

/// Ranges in one attempt to write dead letters. Each may cost a read of the log.
const MAX_LETTER_RANGES: usize = 256;
/// The first back-off of a dead letter whose record is not loaded: about two requests to an object store.
const MIN_POSTPONEMENT_MS: i64 = 100;
/// The back-off doubles up to 1.6 s, which is well below the time for which a loaded block waits for its reader.
const MAX_POSTPONEMENT_DOUBLINGS: u8 = 4;

/// What the decisions of a share partition depend on, besides its own state.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) budget: Arc<Budget>,
    pub(crate) planted: Planted,
    /// For the jitter of back-offs.
    pub(crate) seed: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct SharePartition {
    pub(crate) config: Arc<ShareGroupConfig>,
    pub(crate) writer: Writer,
    /// The client that fetched last. While dead letters are pending, only a client that causes another one replaces it.
    pub(crate) payer: Payer,
    /// Whether the log has a later leader epoch than `writer`. It may then contain other records, and must not be used.
    pub(crate) is_changing_epoch: bool,
    context: Context,
    ranges: Ranges,
    /// No record above the start that was handed out has a later timestamp.
    largest_timestamp: Timestamp,
    dead: i64,
    removed: i64,
    /// No lock is expired before this time.
    next_expiry: MonotonicTime,
    /// No delayed range is read before this time.
    pub(crate) reread_at: MonotonicTime,
    /// The ranges that begin at these offsets are not read before this time.
    unreadable: Option<(RangeInclusive<Offset>, MonotonicTime)>,
    writes: Writes,
    /// Only for [`PlantedBug::LockExpiresWhileStoring`].
    #[cfg(any(test, feature = "planted-bugs"))]
    accepted_locks: Vec<Range>,
}

#[derive(Clone, Hash, Debug, Default)]
struct Writes {
    /// Sequence of the last write that was sent.
    sent: i64,
    /// Sequence of the last write whose dead letters may be written.
    letters_due: i64,
    /// The lowest and highest offset of the write in flight.
    in_flight: Option<(Offset, Offset)>,
    /// Whether there are unsent changes other than locks.
    is_needed: bool,
    is_failing: bool,
}

impl SharePartition {
    pub(crate) fn new(loaded: &Loaded, config: Arc<ShareGroupConfig>, context: Context) -> Self {
        let restore = |&StoredRange { first, last, state, delivery_count, not_before }| {
            let state = match state {
                RangeState::Finished => return None,
                RangeState::Archiving => State::archiving(delivery_count < config.delivery_count_limit, 0),
                RangeState::Available if delivery_count == 0 && not_before > 0 => {
                    State::Delayed { not_before, reread_at: AT_ONCE }
                }
                RangeState::Available => State::available(not_before),
            };
            Some(Range::new(first, last, state, delivery_count))
        };
        let mut list = Vec::with_capacity(loaded.state.ranges.len());
        list.extend(loaded.state.ranges.iter().filter_map(restore));
        Self {
            config,
            writer: loaded.writer,
            payer: loaded.state.payer.clone(),
            is_changing_epoch: false,
            context,
            ranges: Ranges::new(list, loaded.state.end_offset),
            largest_timestamp: loaded.state.largest_timestamp,
            dead: loaded.state.dead,
            removed: loaded.state.removed,
            next_expiry: NEVER,
            reread_at: AT_ONCE,
            unreadable: None,
            writes: Writes::default(),
            #[cfg(any(test, feature = "planted-bugs"))]
            accepted_locks: Vec::new(),
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        self.ranges.totals()
    }

    /// Returns whether the changes need a write. Locks only ride along with one.
    fn apply(&mut self, changes: &[Range]) -> bool {
        let mut needs_write = false;
        for change in changes {
            match change.state {
                State::Locked { deadline, is_postponed, .. } => {
                    self.next_expiry = self.next_expiry.min(deadline);
                    // An earlier write may have stored the attempt.
                    needs_write |= is_postponed;
                }
                _ => needs_write = true,
            }
        }
        self.ranges.apply(changes);
        if self.ranges.all().is_empty() {
            self.largest_timestamp = 0;
        }
        self.writes.is_needed |= needs_write;
        needs_write
    }

    /// Finishes the offsets that the log has deleted, and counts them as removed. Locks can still be acknowledged, and dead
    /// letters are still written.
    pub(crate) fn follow_log_start(&mut self, log_start: Offset) {
        if log_start > self.ranges.start() {
            let deleted = self.ranges.within(0, log_start - 1).filter(Range::is_waiting).chain(self.unread(log_start));
            let mut changes: Vec<_> = deleted.collect();
            for range in &mut changes {
                self.removed = self.removed.saturating_add(range.jobs());
                *range = Range::finished(range.first, range.last);
            }
            self.apply(&changes);
        }
    }

    /// The offsets below `end` that no fetch has read.
    fn unread(&self, end: Offset) -> Option<Range> {
        (self.ranges.end() < end).then(|| Range::new(self.ranges.end(), end - 1, State::available(0), 0))
    }

    pub(crate) fn needs_write(&self) -> bool {
        self.writes.is_needed
    }

    /// Must not be called again before [`Self::finish_write`].
    pub(crate) fn begin_write(&mut self) -> Operation {
        let dirty = self.ranges.take_dirty();
        self.writes.in_flight = dirty.first().zip(dirty.last()).map(|(lowest, highest)| (lowest.first, highest.last));
        self.writes.is_needed = false;
        self.writes.sent += 1;
        let start_offset = self.ranges.start();
        #[cfg(any(test, feature = "planted-bugs"))]
        let start_offset = if self.context.planted.has(PlantedBug::StartPastUnfinished) {
            self.first_locked_offset()
        } else {
            start_offset
        };
        let ranges = dirty.iter().map(|range| self.stored_form(range)).collect();
        let change = StateChange {
            start_offset,
            ranges,
            payer: self.stored_payer(),
            largest_timestamp: self.largest_timestamp,
            dead: self.dead,
            removed: self.removed,
        };
        Operation::Write { writer: self.writer, sequence: self.writes.sent, change }
    }

    /// Writes name the payer only if the next leader would have something to charge, so that most of them stay small.
    fn stored_payer(&self) -> Payer {
        let totals = self.totals();
        let is_needed = totals.archiving_records > 0 || totals.waiting_ranges > GUARANTEED_RANGES;
        if is_needed { self.payer.clone() } else { Payer::default() }
    }

    /// Makes the next write name every offset, so that it alone determines the stored ranges.
    pub(crate) fn mark_all_dirty(&mut self) {
        self.ranges.mark_dirty(self.ranges.start(), self.ranges.end() - 1);
    }

    fn stored_form(&self, range: &Range) -> StoredRange {
        let count = range.delivery_count;
        let (state, delivery_count, not_before) = match range.state {
            State::Available { not_before, .. } | State::Delayed { not_before, .. } => {
                (RangeState::Available, count, not_before)
            }
            State::Locked { .. } if self.context.planted.has(PlantedBug::AcquiredForgotten) => {
                (RangeState::Finished, 0, 0)
            }
            // A change of leader never takes the last attempt.
            State::Locked { .. } => (RangeState::Available, count.min(self.config.delivery_count_limit - 1), 0),
            State::Archiving { .. } => (RangeState::Archiving, count, 0),
            State::Finished => (RangeState::Finished, 0, 0),
        };
        StoredRange { first: range.first, last: range.last, state, delivery_count, not_before }
    }

    /// A failed write may or may not take effect, so the next one names its offsets again.
    pub(crate) fn finish_write(&mut self, is_stored: bool) {
        let in_flight = self.writes.in_flight.take();
        self.writes.is_failing = !is_stored;
        if is_stored {
            self.allow_letters();
            #[cfg(any(test, feature = "planted-bugs"))]
            self.accepted_locks.clear();
        } else {
            self.writes.is_needed = true;
            if let Some((first, last)) = in_flight {
                self.ranges.mark_dirty(first, last);
            }
        }
    }

    /// Dead letters wait for the write of their state, so that no later leader delivers a job that has a letter.
    pub(crate) fn allow_letters(&mut self) {
        self.writes.letters_due = self.writes.sent;
    }

    /// The next dead letters, in ascending order.
    pub(crate) fn due_letters(&self, now: Now) -> Vec<Letter> {
        if self.totals().archiving_records == 0 {
            return Vec::new();
        }
        let letter = |&Range { first, last, state, delivery_count, .. }| match state {
            State::Archiving { is_rejected, sequence, retry_at, .. }
                if sequence <= self.writes.letters_due && retry_at <= now.monotonic =>
            {
                Some((retry_at, Letter { first, last, delivery_count, is_rejected }))
            }
            _ => None,
        };
        let candidates = if self.totals().postponed_records == 0 { MAX_LETTER_RANGES } else { usize::MAX };
        let mut due: Vec<_> = self.ranges.all().iter().filter_map(letter).take(candidates).collect();
        // New letters are selected first, and postponed ones take turns.
        due.sort_by_key(|(retry_at, _)| *retry_at);
        due.truncate(MAX_LETTER_RANGES);
        due.sort_by_key(|(_, letter)| letter.first);
        due.into_iter().map(|(_, letter)| letter).collect()
    }

    /// When the back-off of the next postponed dead letter ends.
    pub(crate) fn next_letter_retry(&self, now: Now) -> MonotonicTime {
        if self.totals().postponed_records == 0 {
            return NEVER;
        }
        let retry_at = |range: &Range| match range.state {
            State::Archiving { retry_at, .. } if retry_at > now.monotonic => retry_at,
            _ => NEVER,
        };
        self.ranges.all().iter().map(retry_at).min().unwrap_or(NEVER)
    }

    /// Removes the offsets below `end` from `letters`, and starts their back-off. Returns whether there were any.
    pub(crate) fn postpone_letters(&mut self, letters: &mut Vec<Letter>, end: Offset, now: Now) -> bool {
        let mut changes = Vec::new();
        for letter in letters.iter_mut().filter(|letter| letter.first < end) {
            changes.extend(self.ranges.within(letter.first, letter.last.min(end - 1)));
            letter.first = end;
        }
        letters.retain(|letter| letter.first <= letter.last);
        for range in &mut changes {
            if let State::Archiving { postponements, retry_at, .. } = &mut range.state {
                *retry_at = now.after(MIN_POSTPONEMENT_MS << *postponements);
                *postponements = (*postponements + 1).min(MAX_POSTPONEMENT_DOUBLINGS);
            }
        }
        // The stored state remains the same, so this needs no write.
        self.ranges.apply(&changes);
        !changes.is_empty()
    }

    /// Finishes the offsets of `letters` below `end`. Returns whether there were any.
    pub(crate) fn finish_letters(&mut self, letters: &[Letter], end: Option<Offset>) -> bool {
        let end = if self.context.planted.has(PlantedBug::DeadLetterDropped) { end.or(Some(Offset::MAX)) } else { end };
        let end = end.unwrap_or(0);
        let written = letters.iter().filter(|letter| letter.first < end);
        let changes: Vec<_> = written.map(|letter| Range::finished(letter.first, letter.last.min(end - 1))).collect();
        self.apply(&changes)
    }

    pub(crate) fn counts(&self, log: LogView, now: Now) -> Counts {
        let mut counts =
            Counts { start_offset: self.ranges.start(), dead: self.dead, removed: self.removed, ..Counts::default() };
        for range in self.ranges.all().iter().copied().chain(self.unread(log.end)) {
            let is_due = self.due_time(&range) <= now.wall;
            let offset = Some(OldestDue::Offset(range.first));
            let (count, oldest) = match range.state {
                State::Archiving { .. } | State::Finished => (&mut counts.pending_dead_letters, None),
                State::Locked { .. } => (&mut counts.locked, offset),
                State::Available { .. } if is_due => (&mut counts.waiting, offset),
                State::Available { .. } => (&mut counts.delayed, offset),
                State::Delayed { not_before, .. } if is_due => (&mut counts.waiting, Some(OldestDue::Time(not_before))),
                State::Delayed { .. } => (&mut counts.delayed, None),
            };
            *count += range.jobs();
            counts.oldest_due = counts.oldest_due.or(oldest);
        }
        counts.unread = self.unread(log.end).map_or(0, |range| range.offsets());
        counts
    }

    /// The end of a back-off or delay; 0 if there is none, or if its setting was switched off.
    fn due_time(&self, range: &Range) -> Timestamp {
        match range.state {
            State::Available { not_before, .. } if self.config.retry_backoff_ms > 0 => not_before,
            State::Delayed { not_before, .. } if self.config.delay_by_timestamp => not_before,
            _ => 0,
        }
    }

    /// All that can differ between two histories of a search.
    #[cfg(test)]
    pub(crate) fn fingerprint(&self) -> impl std::hash::Hash {
        (&self.ranges, self.largest_timestamp, self.dead, self.next_expiry, &self.writes, &self.accepted_locks)
    }
}
