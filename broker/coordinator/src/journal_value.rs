// SPDX-License-Identifier: Apache-2.0
//! The value of one key in a coordinator's log: the committed value, and the values in appends that are still in
//! flight.

use std::collections::VecDeque;

use crate::AppendToken;

/// Value of a key; `None` stands for absent or deleted.
#[derive(Clone, Debug)]
pub struct JournalValue<T> {
    committed: Option<T>,
    /// In the order of their appends. Bounded by the appends in flight.
    pending: VecDeque<(AppendToken, Option<T>)>,
}

impl<T> Default for JournalValue<T> {
    fn default() -> Self {
        Self { committed: None, pending: VecDeque::new() }
    }
}

impl<T> JournalValue<T> {
    /// The committed value.
    pub fn committed(&self) -> Option<&T> {
        self.committed.as_ref()
    }

    /// The newest value, committed or not. Decisions are based on it.
    pub fn latest(&self) -> Option<&T> {
        match self.pending.back() {
            Some((_, value)) => value.as_ref(),
            None => self.committed.as_ref(),
        }
    }

    /// Whether an append is in flight.
    pub fn is_changing(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether the newest append in flight is a tombstone.
    pub fn is_being_deleted(&self) -> bool {
        matches!(self.pending.back(), Some((_, None)))
    }

    /// Sets the committed value without an append of its own: while the journal is loaded, or at the end of a transaction.
    pub fn replay(&mut self, value: Option<T>) {
        self.committed = value;
    }

    /// Adds the value of an append.
    pub fn write(&mut self, token: AppendToken, value: Option<T>) {
        self.pending.push_back((token, value));
    }

    /// Marks the append and all earlier ones as committed.
    pub fn commit(&mut self, token: AppendToken) {
        while self.pending.front().is_some_and(|(t, _)| *t <= token) {
            let (_, value) = self.pending.pop_front().expect("there is one");
            self.committed = value;
        }
        self.free_pending();
    }

    /// Discards the value of a failed append.
    pub fn revert(&mut self, token: AppendToken) {
        self.pending.retain(|(t, _)| *t != token);
        self.free_pending();
    }

    /// The queue has space for four values, and most keys are idle.
    fn free_pending(&mut self) {
        if self.pending.is_empty() {
            self.pending = VecDeque::new();
        }
    }

    /// Whether there is neither a committed value nor an append in flight, so the key can be dropped.
    pub fn is_absent(&self) -> bool {
        self.committed.is_none() && self.pending.is_empty()
    }
}
