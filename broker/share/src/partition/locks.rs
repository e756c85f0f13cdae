// SPDX-License-Identifier: Apache-2.0
//! How locks end: acknowledgements, expiry, and closed sessions.

use odradek_model::{MonotonicTime, Offset, Timestamp};

use super::SharePartition;
use crate::messages::{Acknowledgement, Acquired, Attempt, NEVER, NO_OWNER, Now, Owner, ShareError};
use crate::planted::PlantedBug;
use crate::ranges::{Range, State, push};

const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const POSTPONE: i8 = 100;

/// How long a postponed record is held back. A worker can pass about a thousand of them one by one in this time, and so
/// reaches the records behind them.
const POSTPONEMENT_MS: i64 = 5_000;

/// Least time between two scans for expired locks: a tenth of the 100 ms in which the next worker is to get them.
const EXPIRY_INTERVAL_MS: i64 = 10;

impl SharePartition {
    /// Applies all batches or none. Returns whether the answer has to wait for the next write.
    pub(crate) fn acknowledge(
        &mut self,
        owner: Owner,
        batches: &[Acknowledgement<'_>],
        may_renew: bool,
        now: Now,
    ) -> Result<bool, ShareError> {
        self.check_acknowledgements(owner, batches, may_renew)?;
        let mut parts = Vec::new();
        for batch in batches {
            let mut first = batch.first;
            for run in batch.types.chunk_by(|a, b| a == b) {
                let last = if batch.types.len() == 1 { batch.last } else { first + run.len() as i64 - 1 };
                parts.extend(self.ranges.within(first, last).map(|range| (range, run[0])));
                first = last + 1;
            }
        }
        #[cfg(any(test, feature = "planted-bugs"))]
        if self.context.planted.has(PlantedBug::LockExpiresWhileStoring) {
            self.keep_accepted_locks(&parts);
        }
        let mut changes = Vec::new();
        for (range, kind) in parts {
            let change = match kind {
                // The expiry has already counted the attempt and started the back-off.
                RELEASE if range.last_owner().is_some() => range.with_last_owner(NO_OWNER),
                RELEASE if range.delivery_count == 1 && self.config.delivery_count_limit == 2 => {
                    let not_before = self.back_off_until(&range, now);
                    Range { state: State::Available { not_before, last_owner: NO_OWNER, is_released: true }, ..range }
                }
                RELEASE => self.fail(range, self.back_off_until(&range, now)),
                POSTPONE if range.last_owner().is_some() => refund(range),
                POSTPONE => {
                    let state = State::Locked { owner, deadline: now.after(POSTPONEMENT_MS), is_postponed: true };
                    Range { state, ..refund(range) }
                }
                REJECT => self.archive(range, true),
                RENEW => Range { state: self.lock(owner, now), ..range },
                _ => Range::finished(range.first, range.last),
            };
            push(&mut changes, change);
        }
        let needs_write = self.apply(&changes);
        let needs_write = needs_write && !self.context.planted.has(PlantedBug::AnsweredBeforeStored);
        Ok(needs_write)
    }

    /// Stops at the first offset that the member does not hold. The member's locks and the spare ranges therefore bound
    /// the work, however large the request is.
    fn check_acknowledgements(
        &self,
        owner: Owner,
        batches: &[Acknowledgement<'_>],
        may_renew: bool,
    ) -> Result<(), ShareError> {
        let is_held = |range: &Range| {
            if self.context.planted.has(PlantedBug::OwnerNotChecked) && range.owner().is_some() {
                return true;
            }
            if self.context.planted.has(PlantedBug::LateAcceptRefused) {
                return range.owner() == Some(owner);
            }
            range.is_held_by(owner) && !range.is_postponed()
        };
        let (mut previous, mut new_ranges) = (-1, 0);
        for &Acknowledgement { first, last, types } in batches {
            if first <= previous || last < first {
                return Err(ShareError::InvalidRequest("acknowledged offsets must ascend, and must not be negative"));
            }
            previous = last;
            if types.len() != 1 && types.len() as i64 - 1 != last - first {
                return Err(ShareError::InvalidRequest("an acknowledgement needs one type, or one for each offset"));
            }
            let (mut held, mut late) = (0_i64, 0_i64);
            for range in self.ranges.within(first, last).take_while(is_held) {
                held += range.offsets();
                late += if range.last_owner().is_some() { range.offsets() } else { 0 };
            }
            if held - 1 != last - first {
                return Err(ShareError::InvalidRecordState);
            }
            if late > 0 {
                // An expired lock reserves no ranges. Each of its records can become one, and so can the remainder.
                new_ranges += late + 1;
                if new_ranges > self.spare_ranges() || types.contains(&RENEW) {
                    return Err(ShareError::InvalidRecordState);
                }
            }
            if types.iter().any(|kind| ![GAP, ACCEPT, RELEASE, REJECT, RENEW, POSTPONE].contains(kind)) {
                return Err(ShareError::InvalidRequest("an acknowledgement has an unknown type"));
            }
            if !may_renew && types.contains(&RENEW) {
                return Err(ShareError::InvalidRequest("RENEW needs version 2 and the flag IsRenewAck"));
            }
            if !self.config.renew_enabled && types.contains(&RENEW) {
                return Err(ShareError::RenewalDisabled);
            }
        }
        Ok(())
    }

    pub(super) fn lock(&self, owner: Owner, now: Now) -> State {
        State::Locked { owner, deadline: now.after(self.config.record_lock_duration_ms.into()), is_postponed: false }
    }

    /// When the last lock of a member ends, but not before `now`. `None` if the member has nothing to acknowledge.
    pub(crate) fn held_until(&self, owner: Owner, now: Now) -> Option<MonotonicTime> {
        let end = |range: &Range| match range.state {
            State::Locked { deadline, .. } => deadline.max(now.monotonic),
            _ => now.monotonic,
        };
        self.ranges.all().iter().filter(|range| range.is_held_by(owner)).map(end).max()
    }

    pub(crate) fn next_expiry(&self) -> MonotonicTime {
        self.next_expiry
    }

    /// Returns the number of records whose locks have expired.
    pub(crate) fn expire_locks(&mut self, now: Now) -> i64 {
        if now.monotonic < self.next_expiry {
            return 0;
        }
        let (mut expired, mut next) = (Vec::new(), NEVER);
        for range in self.ranges.all() {
            match range.state {
                State::Locked { deadline, .. } if deadline <= now.monotonic => expired.push(*range),
                State::Locked { deadline, .. } => next = next.min(deadline),
                _ => {}
            }
        }
        #[cfg(any(test, feature = "planted-bugs"))]
        if self.context.planted.has(PlantedBug::LockExpiresWhileStoring) {
            self.expire_accepted_locks(now, &mut expired, &mut next);
        }
        self.next_expiry = next.max(now.after(EXPIRY_INTERVAL_MS));
        let expire = |range: &Range| {
            if range.is_postponed() {
                return refund(*range);
            }
            let not_before = self.back_off_until(range, now);
            self.fail(*range, not_before).with_last_owner(range.owner().unwrap_or(NO_OWNER))
        };
        let changes: Vec<_> = expired.iter().map(expire).collect();
        self.apply(&changes);
        expired.iter().filter(|range| !range.is_postponed()).map(Range::offsets).sum()
    }

    /// Ends all locks of a member without a back-off, and forgets its expired ones.
    pub(crate) fn release_all(&mut self, owner: Owner, attempt: Attempt) {
        self.release(owner, 0, Offset::MAX, attempt);
    }

    /// The same from `first` to `last`.
    pub(crate) fn release(&mut self, owner: Owner, first: Offset, last: Offset, attempt: Attempt) {
        let held: Vec<_> = self.ranges.within(first, last).filter(|range| range.is_held_by(owner)).collect();
        let mut changes = Vec::new();
        for range in held {
            let change = match attempt {
                _ if range.last_owner().is_some() => range.with_last_owner(NO_OWNER),
                Attempt::Counted if !range.is_postponed() => self.fail(range, 0),
                Attempt::Counted | Attempt::Refunded => refund(range),
            };
            push(&mut changes, change);
        }
        self.apply(&changes);
    }

    /// Undoes one acquisition, as far as its locks still exist.
    pub(crate) fn give_back(&mut self, owner: Owner, acquired: &[Acquired]) {
        let held = acquired.iter().flat_map(|acquired| {
            let ranges = self.ranges.within(acquired.first, acquired.last);
            ranges.filter(|range| range.owner() == Some(owner) && range.delivery_count == acquired.delivery_count)
        });
        let changes: Vec<_> = held.map(refund).collect();
        self.apply(&changes);
    }

    fn fail(&mut self, range: Range, not_before: Timestamp) -> Range {
        if range.delivery_count >= self.config.delivery_count_limit {
            self.archive(range, false)
        } else {
            Range { state: State::available(not_before), ..range }
        }
    }

    fn archive(&mut self, range: Range, is_rejected: bool) -> Range {
        self.dead = self.dead.saturating_add(range.offsets());
        if self.config.dead_letter_topic.is_some() {
            Range { state: State::archiving(is_rejected, self.writes.sent + 1), ..range }
        } else {
            Range::finished(range.first, range.last)
        }
    }

    /// Doubles with each attempt, and has up to 20 % of jitter. The jitter follows from the time, so that neighbours
    /// which fail together stay one range.
    fn back_off_until(&self, range: &Range, now: Now) -> Timestamp {
        let doubled = i64::from(self.config.retry_backoff_ms) << (range.delivery_count - 1).clamp(0, 31);
        let pause = doubled.min(self.config.retry_backoff_max_ms.into());
        if pause <= 0 {
            return 0;
        }
        // Fibonacci hashing.
        let random = (self.context.seed ^ now.wall as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        now.wall.saturating_add(pause + random as i64 % (pause / 5 + 1))
    }
}

/// Makes a delivered range available without counting that delivery. A postponement has already lowered the count.
fn refund(range: Range) -> Range {
    Range::new(range.first, range.last, State::available(0), range.delivery_count - i16::from(!range.is_postponed()))
}
