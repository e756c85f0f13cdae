// SPDX-License-Identifier: Apache-2.0
//! Requests that wait for a partition (`DelayedOperationPurgatory`). Each is woken exactly when its condition
//! holds. They are ordered by condition, so an event costs as much as it wakes, however many wait. Must not advance
//! watermarks or answer requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use odradek_model::Offset;
use thiserror::Error;

use crate::isolation::Isolation;

/// Most consumers' fetches that may wait for one partition, and most produces and deletions. An entry takes some 150
/// bytes, so this is 3 MiB. Further requests are answered at once, as after a timeout. Followers are few, and never
/// refused.
pub const MAX_WAITS: usize = 10_000;

/// Most appends whose sizes are remembered between the visible end and the log end. Further appends are merged into
/// the last one, and their bytes count as visible with it: a fetch may be woken early, but never late.
const MAX_PENDING_APPENDS: usize = 1_024;

/// Identifies a waiting request; unique within a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WaitToken(pub u64);

/// Result of an attempt to wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Waiting {
    /// The token will be woken, once.
    Registered,
    /// The condition holds already. The token is not registered.
    Ready,
}

/// Why a request cannot wait.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum WaitError {
    /// [`MAX_WAITS`] requests of this kind are waiting. Answer now.
    #[error("{MAX_WAITS} such requests wait for this partition already")]
    TooMany,
}

/// Tokens ordered by the value that a counter has to reach.
#[derive(Debug, Default)]
struct WaitQueue {
    ordered: BTreeSet<(i64, WaitToken)>,
}

impl WaitQueue {
    fn len(&self) -> usize {
        self.ordered.len()
    }

    /// Removes the tokens whose value is reached, lowest first.
    fn take_reached(&mut self, value: i64, out: &mut Vec<WaitToken>) {
        while let Some(entry) = self.ordered.first().copied().filter(|(needed, _)| *needed <= value) {
            self.ordered.remove(&entry);
            out.push(entry.1);
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Condition {
    /// Produce: the high watermark reaches this offset.
    Committed(i64),
    /// Fetch: the visible end for this isolation level reaches this offset.
    Visible(Isolation, i64),
    /// Fetch: the count of visible bytes for this isolation level reaches this value.
    VisibleBytes(Isolation, i64),
    /// Follower's fetch: the log end reaches this offset.
    Appended(i64),
    /// DeleteRecords: the low watermark reaches this offset.
    Deleted(i64),
}

/// The requests that wait for one partition.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    conditions: BTreeMap<WaitToken, Condition>,
    committed: WaitQueue,
    /// Fetches up to the high watermark.
    uncommitted_fetches: VisibleWaits,
    /// Fetches up to the last stable offset.
    committed_fetches: VisibleWaits,
    appended: WaitQueue,
    deleted: WaitQueue,
}

/// The consumers' fetches of one isolation level.
#[derive(Debug, Default)]
struct VisibleWaits {
    offsets: WaitQueue,
    byte_counts: WaitQueue,
    bytes: VisibleBytes,
}

/// All tokens, by kind of request.
#[derive(Debug, Default)]
pub(crate) struct Drained {
    pub(crate) fetches: Vec<WaitToken>,
    pub(crate) produces: Vec<WaitToken>,
    pub(crate) deletions: Vec<WaitToken>,
}

impl Waits {
    /// Waits until the high watermark reaches `required`.
    pub(crate) fn wait_committed(&mut self, token: WaitToken, required: Offset) -> Result<(), WaitError> {
        self.insert(token, Condition::Committed(required))
    }

    /// Waits until a record at or above `offset` is visible.
    pub(crate) fn wait_visible(
        &mut self,
        token: WaitToken,
        isolation: Isolation,
        offset: Offset,
    ) -> Result<(), WaitError> {
        self.insert(token, Condition::Visible(isolation, offset.saturating_add(1)))
    }

    /// Waits until `more` bytes have become visible.
    pub(crate) fn wait_bytes(&mut self, token: WaitToken, isolation: Isolation, more: u64) -> Result<(), WaitError> {
        let visible = self.fetches(isolation).bytes.visible;
        let needed = visible.saturating_add(i64::try_from(more).unwrap_or(i64::MAX));
        self.insert(token, Condition::VisibleBytes(isolation, needed))
    }

    fn fetches(&mut self, isolation: Isolation) -> &mut VisibleWaits {
        match isolation {
            Isolation::ReadUncommitted => &mut self.uncommitted_fetches,
            Isolation::ReadCommitted => &mut self.committed_fetches,
        }
    }

    /// Waits until the log end is above `offset`.
    pub(crate) fn wait_appended(&mut self, token: WaitToken, offset: Offset) -> Result<(), WaitError> {
        self.insert(token, Condition::Appended(offset.saturating_add(1)))
    }

    /// Waits until the low watermark reaches `offset`.
    pub(crate) fn wait_deleted(&mut self, token: WaitToken, offset: Offset) -> Result<(), WaitError> {
        self.insert(token, Condition::Deleted(offset))
    }

    /// Whether a deletion waits. Otherwise the low watermark need not be computed.
    pub(crate) fn has_deletions(&self) -> bool {
        !self.deleted.ordered.is_empty()
    }

    fn insert(&mut self, token: WaitToken, condition: Condition) -> Result<(), WaitError> {
        let waiting = match condition {
            Condition::Visible(..) | Condition::VisibleBytes(..) => {
                let fetches = [&self.uncommitted_fetches, &self.committed_fetches];
                fetches.iter().map(|fetches| fetches.offsets.len() + fetches.byte_counts.len()).sum()
            }
            Condition::Committed(_) | Condition::Deleted(_) => self.committed.len() + self.deleted.len(),
            Condition::Appended(_) => 0,
        };
        if waiting >= MAX_WAITS {
            return Err(WaitError::TooMany);
        }
        let before = self.conditions.insert(token, condition);
        assert!(before.is_none(), "a token waits for one thing at a time");
        let (queue, needed) = self.queue(condition);
        queue.ordered.insert((needed, token));
        Ok(())
    }

    fn queue(&mut self, condition: Condition) -> (&mut WaitQueue, i64) {
        match condition {
            Condition::Committed(needed) => (&mut self.committed, needed),
            Condition::Visible(isolation, needed) => (&mut self.fetches(isolation).offsets, needed),
            Condition::VisibleBytes(isolation, needed) => (&mut self.fetches(isolation).byte_counts, needed),
            Condition::Appended(needed) => (&mut self.appended, needed),
            Condition::Deleted(needed) => (&mut self.deleted, needed),
        }
    }

    /// Removes a token. Returns false if it does not wait.
    pub(crate) fn cancel(&mut self, token: WaitToken) -> bool {
        let Some(condition) = self.conditions.remove(&token) else {
            return false;
        };
        let (queue, needed) = self.queue(condition);
        let removed = queue.ordered.remove(&(needed, token));
        assert!(removed, "every waiting token is in order");
        true
    }

    /// Records an append of `size` bytes up to `next_offset`.
    pub(crate) fn record_append(&mut self, next_offset: Offset, size: usize) {
        self.uncommitted_fetches.bytes.record_append(next_offset, size as i64);
        self.committed_fetches.bytes.record_append(next_offset, size as i64);
    }

    /// Removes the fetches to wake when the visible end for an isolation level has risen to `offset`.
    pub(crate) fn take_visible(&mut self, isolation: Isolation, offset: Offset, woken: &mut Vec<WaitToken>) {
        let start = woken.len();
        let fetches = self.fetches(isolation);
        fetches.offsets.take_reached(offset, woken);
        let bytes = fetches.bytes.advance_to(offset);
        fetches.byte_counts.take_reached(bytes, woken);
        self.remove_conditions(&woken[start..]);
    }

    /// Removes the produces to wake when the high watermark has risen to `offset`.
    pub(crate) fn take_committed(&mut self, offset: Offset, woken: &mut Vec<WaitToken>) {
        let start = woken.len();
        self.committed.take_reached(offset, woken);
        self.remove_conditions(&woken[start..]);
    }

    /// Removes the followers' fetches to wake when the log end has risen to `offset`.
    pub(crate) fn take_appended(&mut self, offset: Offset, woken: &mut Vec<WaitToken>) {
        let start = woken.len();
        self.appended.take_reached(offset, woken);
        self.remove_conditions(&woken[start..]);
    }

    /// Removes the deletions to wake when the low watermark has risen to `offset`.
    pub(crate) fn take_deleted(&mut self, offset: Offset, woken: &mut Vec<WaitToken>) {
        let start = woken.len();
        self.deleted.take_reached(offset, woken);
        self.remove_conditions(&woken[start..]);
    }

    /// The log was truncated to `end`: appended bytes above it will not become visible.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.uncommitted_fetches.bytes.truncate(end);
        self.committed_fetches.bytes.truncate(end);
    }

    fn remove_conditions(&mut self, woken: &[WaitToken]) {
        for token in woken {
            self.conditions.remove(token);
        }
    }

    /// Removes all tokens, because the replica changes its role or is closed.
    pub(crate) fn drain(&mut self) -> Drained {
        self.conditions.clear();
        let mut drained = Drained::default();
        for fetches in [&mut self.uncommitted_fetches, &mut self.committed_fetches] {
            fetches.offsets.take_reached(i64::MAX, &mut drained.fetches);
            fetches.byte_counts.take_reached(i64::MAX, &mut drained.fetches);
        }
        self.appended.take_reached(i64::MAX, &mut drained.fetches);
        self.committed.take_reached(i64::MAX, &mut drained.produces);
        self.deleted.take_reached(i64::MAX, &mut drained.deletions);
        drained
    }

    /// Number of waiting requests.
    pub(crate) fn len(&self) -> usize {
        self.conditions.len()
    }
}

/// Counts the bytes that have become visible since the replica was opened.
#[derive(Debug, Default)]
struct VisibleBytes {
    visible: i64,
    /// Appends that are not visible yet: the offset after each, and its bytes.
    pending: VecDeque<(Offset, i64)>,
    /// Bytes of merged appends, by the start offset from which they count as visible. Empty unless the limit was
    /// reached.
    merged: BTreeMap<Offset, i64>,
}

impl VisibleBytes {
    fn record_append(&mut self, next_offset: Offset, size: i64) {
        if self.pending.len() < MAX_PENDING_APPENDS {
            self.pending.push_back((next_offset, size));
        } else {
            // Counts with the append before it: early, but never late.
            let (before, _) = *self.pending.back().expect("the bound is above zero");
            *self.merged.entry(before).or_default() += size;
        }
    }

    fn truncate(&mut self, end: Offset) {
        while self.pending.back().is_some_and(|(next, _)| *next > end) {
            self.pending.pop_back();
        }
        // Merged appends at or above the new end are gone.
        self.merged.retain(|begins, _| *begins < end);
    }

    fn advance_to(&mut self, offset: Offset) -> i64 {
        while let Some((_, size)) = self.pending.front().copied().filter(|(next, _)| *next <= offset) {
            self.visible += size;
            self.pending.pop_front();
        }
        while let Some((next, size)) = self.merged.range((Bound::Unbounded, Bound::Included(offset))).next() {
            let next = *next;
            self.visible += *size;
            self.merged.remove(&next);
        }
        self.visible
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Append { records: i64, size: usize },
        Commit { part: u8 },
        Fetch { ahead: i64 },
        FetchBytes { more: u64 },
        Produce { ahead: i64 },
        Cancel { which: prop::sample::Index },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (1..5i64, 1..1_000usize).prop_map(|(records, size)| Step::Append { records, size }),
            any::<u8>().prop_map(|part| Step::Commit { part }),
            (0..20i64).prop_map(|ahead| Step::Fetch { ahead }),
            (1..5_000u64).prop_map(|more| Step::FetchBytes { more }),
            (1..20i64).prop_map(|ahead| Step::Produce { ahead }),
            any::<prop::sample::Index>().prop_map(|which| Step::Cancel { which }),
        ]
    }

    proptest! {
        /// Compares with a linear search: no request is woken early, late, twice or after it was cancelled.
        #[test]
        fn exactly_those_wake_whose_condition_holds(steps in proptest::collection::vec(step(), 0..120)) {
            let mut waits = Waits::default();
            let (mut end, mut committed, mut visible_bytes) = (0i64, 0i64, 0i64);
            let mut appended: Vec<(i64, i64)> = Vec::new();
            let mut model: Vec<(WaitToken, Condition)> = Vec::new();
            let mut next = 0;
            for step in steps {
                let token = WaitToken(next);
                let isolation = if next % 2 == 0 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
                match step {
                    Step::Append { records, size } => {
                        end += records;
                        appended.push((end, size as i64));
                        waits.record_append(end, size);
                    }
                    Step::Commit { part } => {
                        let before = committed;
                        committed += (end - committed) * i64::from(part) / 255;
                        visible_bytes += appended.iter()
                            .filter(|(next, _)| (before + 1..=committed).contains(next))
                            .map(|(_, size)| size).sum::<i64>();
                        let mut woken = Vec::new();
                        waits.take_visible(Isolation::ReadUncommitted, committed, &mut woken);
                        waits.take_visible(Isolation::ReadCommitted, committed, &mut woken);
                        waits.take_committed(committed, &mut woken);
                        let holds = |condition: &Condition| match condition {
                            Condition::Committed(needed) | Condition::Visible(_, needed) => *needed <= committed,
                            Condition::VisibleBytes(_, needed) => *needed <= visible_bytes,
                            Condition::Appended(_) | Condition::Deleted(_) => unreachable!("not among the steps"),
                        };
                        let mut expected: Vec<_> =
                            model.iter().filter(|(_, condition)| holds(condition)).map(|(token, _)| *token).collect();
                        model.retain(|(_, condition)| !holds(condition));
                        woken.sort();
                        expected.sort();
                        prop_assert_eq!(woken, expected);
                    }
                    Step::Fetch { ahead } => {
                        waits.wait_visible(token, isolation, committed + ahead).expect("room");
                        model.push((token, Condition::Visible(isolation, committed + ahead + 1)));
                        next += 1;
                    }
                    Step::FetchBytes { more } => {
                        waits.wait_bytes(token, isolation, more).expect("room");
                        model.push((token, Condition::VisibleBytes(isolation, visible_bytes + more as i64)));
                        next += 1;
                    }
                    Step::Produce { ahead } => {
                        waits.wait_committed(token, committed + ahead).expect("room");
                        model.push((token, Condition::Committed(committed + ahead)));
                        next += 1;
                    }
                    Step::Cancel { which } => {
                        if !model.is_empty() {
                            let (token, _) = model.remove(which.index(model.len()));
                            prop_assert!(waits.cancel(token));
                            prop_assert!(!waits.cancel(token));
                        }
                    }
                }
                prop_assert_eq!(waits.len(), model.len());
            }
            let drained = waits.drain();
            prop_assert_eq!(drained.fetches.len() + drained.produces.len(), model.len());
            prop_assert_eq!(waits.len(), 0);
        }
    }

    #[test]
    fn the_bound_holds_and_frees_again() {
        let mut waits = Waits::default();
        for token in 0..MAX_WAITS as u64 {
            waits.wait_visible(WaitToken(token), Isolation::ReadCommitted, 0).expect("room");
        }
        let late = WaitToken(u64::MAX);
        assert_eq!(waits.wait_bytes(late, Isolation::ReadUncommitted, 1), Err(WaitError::TooMany));
        assert!(waits.cancel(WaitToken(7)));
        assert_eq!(waits.wait_bytes(late, Isolation::ReadUncommitted, 1), Ok(()));
        // Consumers do not keep producers and followers out.
        assert_eq!(waits.wait_committed(WaitToken(u64::MAX - 1), 1), Ok(()));
        assert_eq!(waits.wait_appended(WaitToken(u64::MAX - 2), 1), Ok(()));
    }

    #[test]
    fn a_frozen_watermark_keeps_a_bounded_account_and_wakes_no_later() {
        let mut waits = Waits::default();
        let many = 10 * MAX_PENDING_APPENDS as i64;
        for offset in 1..=many {
            waits.record_append(offset, 10);
        }
        let bytes = &waits.uncommitted_fetches.bytes;
        assert!(bytes.pending.len() <= MAX_PENDING_APPENDS && bytes.merged.len() <= 1);
        waits.wait_bytes(WaitToken(1), Isolation::ReadUncommitted, many as u64 * 10).expect("room");
        let mut woken = Vec::new();
        waits.take_visible(Isolation::ReadUncommitted, many, &mut woken);
        assert_eq!(woken, [WaitToken(1)]);
        waits.record_append(many + 1, 10);
        waits.wait_bytes(WaitToken(2), Isolation::ReadUncommitted, 10).expect("room");
        waits.take_visible(Isolation::ReadUncommitted, many + 1, &mut woken);
        assert_eq!(woken, [WaitToken(1), WaitToken(2)]);
    }
}
