// SPDX-License-Identifier: Apache-2.0
//! The timers of a coordinator. The caller passes in the time, which is monotonic because a jump of the wall clock must
//! not expire a session.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

use odradek_model::MonotonicTime;

/// Timers with their deadlines. `T` names a timer by what happens at its deadline.
#[derive(Debug)]
pub struct Timers<T> {
    deadlines: HashMap<T, MonotonicTime>,
    order: BTreeSet<(MonotonicTime, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { deadlines: HashMap::new(), order: BTreeSet::new() }
    }
}

impl<T: Clone + Ord + Hash> Timers<T> {
    /// Starts the timer, or moves its deadline.
    pub fn schedule(&mut self, timer: T, at: MonotonicTime) {
        if let Some(old) = self.deadlines.insert(timer.clone(), at) {
            self.order.remove(&(old, timer.clone()));
        }
        self.order.insert((at, timer));
    }

    /// Stops the timer.
    pub fn cancel(&mut self, timer: &T) {
        if let Some(at) = self.deadlines.remove(timer) {
            self.order.remove(&(at, timer.clone()));
        }
    }

    /// Whether the timer runs.
    pub fn is_scheduled(&self, timer: &T) -> bool {
        self.deadlines.contains_key(timer)
    }

    /// The earliest deadline.
    pub fn next(&self) -> Option<MonotonicTime> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest expired timer.
    pub fn pop_due(&mut self, now: MonotonicTime) -> Option<T> {
        if self.next()? > now {
            return None;
        }
        let (_, timer) = self.order.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }

    /// Stops all timers.
    pub fn clear(&mut self) {
        self.deadlines.clear();
        self.order.clear();
    }
}
