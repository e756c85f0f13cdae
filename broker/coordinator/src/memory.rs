// SPDX-License-Identifier: Apache-2.0
//! Bounds the total memory of all coordinators of one kind on a broker (docs/protocol/client-contract.md, "Memory of
//! coordinators").
//!
//! Coordinators load their state again at each start, so a broker that ran out of memory would not recover by
//! restarting.
//!
//! A state machine reserves memory before its state grows, but never has to report that the state has shrunk. Instead,
//! it measures its whole state from time to time, and the result replaces its reservations.

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use odradek_model::MonotonicTime;

use crate::timers::Timers;

/// New groups and transactional ids leave this part of a budget to those that exist. Transient state can always have as much.
const RESERVE_FRACTION: usize = 4;
/// A state is measured once its reservations exceed this part of it, so that each request pays a constant share of the work.
const UNMEASURED_FRACTION: usize = 4;
/// Smaller reservations are not worth a measurement.
const MIN_UNMEASURED_BYTES: usize = 64 << 10;
/// While a budget is more than half used, a state is measured this long after any event, which may have freed memory.
const MEASUREMENT_DELAY_MS: i64 = 1_000;
/// Each coordinator logs one refusal in this time.
const WARNING_INTERVAL_MS: i64 = 60_000;

/// The memory that coordinators share. A clone is the same budget; the default has no limit.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    used: Arc<AtomicUsize>,
    /// The part of `used` that is [`Growth::Transient`].
    transient: Arc<AtomicUsize>,
    limit_bytes: usize,
}

impl MemoryBudget {
    /// A budget of which nothing is used.
    pub fn new(limit_bytes: usize) -> Self {
        Self { used: Arc::default(), transient: Arc::default(), limit_bytes }
    }

    fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

/// What a request adds to a state, in bytes of memory.
#[derive(Clone, Copy, Debug)]
pub enum Growth {
    /// A group or transactional id that does not exist yet.
    NewKey(usize),
    /// Offsets of a group that exists.
    ExistingKey(usize),
    /// Members, assignments, or partitions of a transaction. They have a part of the budget whatever else is stored: the
    /// journals that a broker takes over may exceed it for days, and their groups and producers have to go on.
    Transient(usize),
}

/// One coordinator's part of a [`MemoryBudget`]. Dropping it releases that part.
#[derive(Debug)]
pub struct StateMemory {
    budget: MemoryBudget,
    /// The journal's topic, for the log.
    topic: &'static str,
    measured: usize,
    /// Since the last measurement.
    reserved: usize,
    /// The transient part of both.
    transient: usize,
    next_warning: MonotonicTime,
}

impl StateMemory {
    /// The part of a coordinator without state, whose journal is a partition of `topic`.
    pub fn new(budget: MemoryBudget, topic: &'static str) -> Self {
        Self { budget, topic, measured: 0, reserved: 0, transient: 0, next_warning: MonotonicTime(i64::MIN) }
    }

    /// Reserves memory, or logs the limit and returns false. A request that adds nothing is never refused.
    #[must_use]
    pub fn reserve(&mut self, growth: Growth, now: MonotonicTime) -> bool {
        let (total, transient) = (self.budget.limit_bytes, self.budget.transient.load(Ordering::Relaxed));
        let (bytes, limit_bytes) = match growth {
            Growth::NewKey(0) | Growth::ExistingKey(0) | Growth::Transient(0) => return true,
            Growth::NewKey(bytes) => (bytes, total - total / RESERVE_FRACTION),
            Growth::Transient(bytes) if transient.saturating_add(bytes) <= total / RESERVE_FRACTION => {
                (bytes, usize::MAX)
            }
            Growth::ExistingKey(bytes) | Growth::Transient(bytes) => (bytes, total),
        };
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= limit_bytes);
        let Err(used_bytes) = self.budget.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add) else {
            self.reserved += bytes;
            if matches!(growth, Growth::Transient(_)) {
                self.budget.transient.fetch_add(bytes, Ordering::Relaxed);
                self.transient += bytes;
            }
            return true;
        };
        if now >= self.next_warning {
            self.next_warning = MonotonicTime(now.0.saturating_add(WARNING_INTERVAL_MS));
            tracing::warn!(
                topic = self.topic,
                used_bytes,
                limit_bytes,
                ?growth,
                "coordinators have reached their memory limit; refusing the request. Delete unused groups, lower \
                 offsets.retention.minutes or transactional.id.expiration.ms, or give the broker more memory"
            );
        }
        false
    }

    /// To be called after an event. Returns whether the state has to be measured now, since the reservations are large.
    /// Otherwise starts `timer` for a measurement if the budget is more than half used.
    #[must_use]
    pub fn plan_measurement<T: Clone + Ord + Hash>(
        &self,
        timers: &mut Timers<T>,
        timer: T,
        now: MonotonicTime,
    ) -> bool {
        let is_due = self.reserved > MIN_UNMEASURED_BYTES + self.measured / UNMEASURED_FRACTION;
        if !is_due && self.budget.used() > self.budget.limit_bytes / 2 && !timers.is_scheduled(&timer) {
            timers.schedule(timer, MonotonicTime(now.0.saturating_add(MEASUREMENT_DELAY_MS)));
        }
        is_due
    }

    /// Replaces the last measurement and the reservations since. The result may exceed the budget: a journal is always loaded.
    /// `transient` is a part of `bytes`.
    pub fn set_measured(&mut self, bytes: usize, transient: usize) {
        self.budget.transient.fetch_add(transient, Ordering::Relaxed);
        self.budget.transient.fetch_sub(std::mem::replace(&mut self.transient, transient), Ordering::Relaxed);
        self.budget.used.fetch_add(bytes, Ordering::Relaxed);
        self.budget.used.fetch_sub(self.measured + self.reserved, Ordering::Relaxed);
        (self.measured, self.reserved) = (bytes, 0);
    }
}

impl Drop for StateMemory {
    fn drop(&mut self) {
        self.set_measured(0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinators_share_a_budget_whose_last_quarter_is_for_existing_keys() {
        let (budget, now) = (MemoryBudget::new(1_000), MonotonicTime(0));
        let [mut first, mut second] = [(); 2].map(|()| StateMemory::new(budget.clone(), "journal"));
        assert!(first.reserve(Growth::NewKey(500), now));
        let mut timers = Timers::default();
        assert_eq!((first.plan_measurement(&mut timers, (), now), timers.next()), (false, None));
        assert!(!second.reserve(Growth::NewKey(251), now));
        assert!(second.reserve(Growth::ExistingKey(500), now));
        assert!(!first.reserve(Growth::ExistingKey(1), now));
        assert_eq!((first.plan_measurement(&mut timers, (), now), timers.next()), (false, Some(MonotonicTime(1_000))));
        first.set_measured(2_000, 0);
        assert!(first.reserve(Growth::Transient(250), now));
        assert!(!second.reserve(Growth::Transient(1), now));
        assert!(first.reserve(Growth::ExistingKey(0), now));
        drop(first);
        assert_eq!(budget.used(), 500);
    }
}
