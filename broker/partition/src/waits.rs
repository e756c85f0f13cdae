// SPDX-License-Identifier: Apache-2.0
//! The requests that are waiting for a partition (`DelayedOperationPurgatory`).
//!
//! Each request is woken exactly when its condition is met. The requests are sorted by condition, so the cost of an
//! event depends on how many requests it wakes, not on how many are waiting. This module must not advance watermarks or
//! respond to requests.

mod wait_set;

use std::collections::BTreeMap;

use odradek_model::Offset;
use smallvec::SmallVec;
use thiserror::Error;

use self::wait_set::WaitSet;
pub use self::wait_set::WaitToken;
use crate::isolation::Isolation;

/// Most consumers' fetches that may wait for one partition, and most produces and deletions. An entry takes some 150
/// bytes, so this is 6 MiB. Further requests are answered at once, as after a timeout. Followers are few, and never
/// refused. The handlers of requests divide the second half among the clients, so that no client can take all.
pub const MAX_WAITS: usize = 20_000;

/// Most appends whose sizes are remembered between the visible end and the log end. Further appends are merged into
/// the last one, and their bytes count as visible with it: a fetch may be woken early, but never late.
const MAX_PENDING_APPENDS: usize = 1_024;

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
    /// [`MAX_WAITS`] requests of this kind are waiting, or the client has used up its allowance of them. Answer now.
    #[error("too many such requests wait for this partition already")]
    TooMany,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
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
#[derive(Clone, Debug, Default)]
pub(crate) struct Waits {
    set: WaitSet<Condition>,
    counts: WaitCounts,
    /// Bytes up to the high watermark.
    uncommitted_bytes: VisibleBytes,
    /// Bytes up to the last stable offset.
    committed_bytes: VisibleBytes,
}

/// The number of waiting requests of each kind.
#[derive(Clone, Debug, Default)]
struct WaitCounts {
    produces: usize,
    consumers: usize,
    followers: usize,
    deletions: usize,
}

impl WaitCounts {
    fn of(&mut self, condition: Condition) -> &mut usize {
        match condition {
            Condition::Committed(_) => &mut self.produces,
            Condition::Visible(..) | Condition::VisibleBytes(..) => &mut self.consumers,
            Condition::Appended(_) => &mut self.followers,
            Condition::Deleted(_) => &mut self.deletions,
        }
    }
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
        let visible = self.bytes(isolation).visible;
        let needed = visible.saturating_add(i64::try_from(more).unwrap_or(i64::MAX));
        self.insert(token, Condition::VisibleBytes(isolation, needed))
    }

    fn bytes(&mut self, isolation: Isolation) -> &mut VisibleBytes {
        match isolation {
            Isolation::ReadUncommitted => &mut self.uncommitted_bytes,
            Isolation::ReadCommitted => &mut self.committed_bytes,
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
        self.counts.deletions > 0
    }

    /// The lowest high watermark for which a produce waits.
    pub(crate) fn first_awaited_commit(&self) -> Option<Offset> {
        let (condition, _) = self.set.first_in(Condition::Committed(i64::MIN), Condition::Committed(i64::MAX))?;
        if let Condition::Committed(offset) = condition { Some(offset) } else { None }
    }

    /// Number of consumers' fetches that wait.
    pub(crate) fn fetches(&self) -> usize {
        self.counts.consumers
    }

    /// Number of produces and deletions that wait.
    pub(crate) fn writes(&self) -> usize {
        self.counts.produces + self.counts.deletions
    }

    fn insert(&mut self, token: WaitToken, condition: Condition) -> Result<(), WaitError> {
        let waiting = match condition {
            Condition::Visible(..) | Condition::VisibleBytes(..) => self.fetches(),
            Condition::Committed(_) | Condition::Deleted(_) => self.writes(),
            Condition::Appended(_) => 0,
        };
        if waiting >= MAX_WAITS {
            return Err(WaitError::TooMany);
        }
        self.set.insert(token, condition);
        *self.counts.of(condition) += 1;
        Ok(())
    }

    /// Removes a token. Returns false if it does not wait.
    pub(crate) fn cancel(&mut self, token: WaitToken) -> bool {
        let Some(condition) = self.set.remove(token) else {
            return false;
        };
        *self.counts.of(condition) -= 1;
        true
    }

    /// Records an append of `size` bytes up to `next_offset`.
    pub(crate) fn record_append(&mut self, next_offset: Offset, size: usize) {
        self.uncommitted_bytes.record_append(next_offset, size as i64);
        self.committed_bytes.record_append(next_offset, size as i64);
    }

    /// Removes the fetches to wake when the visible end for an isolation level has risen to `offset`.
    pub(crate) fn take_visible(&mut self, isolation: Isolation, offset: Offset, woken: &mut Vec<WaitToken>) {
        let bytes = self.bytes(isolation).advance_to(offset);
        self.take_reached(|needed| Condition::Visible(isolation, needed), offset, woken);
        self.take_reached(|needed| Condition::VisibleBytes(isolation, needed), bytes, woken);
    }

    /// Removes the produces to wake when the high watermark has risen to `offset`.
    pub(crate) fn take_committed(&mut self, offset: Offset, woken: &mut Vec<WaitToken>) {
        self.take_reached(Condition::Committed, offset, woken);
    }

    /// Removes the followers' fetches to wake when the log end has risen to `offset`.
    pub(crate) fn take_appended(&mut self, offset: Offset, woken: &mut Vec<WaitToken>) {
        self.take_reached(Condition::Appended, offset, woken);
    }

    /// Removes the deletions to wake when the low watermark has risen to `offset`.
    pub(crate) fn take_deleted(&mut self, offset: Offset, woken: &mut Vec<WaitToken>) {
        self.take_reached(Condition::Deleted, offset, woken);
    }

    /// The log was truncated to `end`: appended bytes above it will not become visible.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.uncommitted_bytes.truncate(end);
        self.committed_bytes.truncate(end);
    }

    /// Removes the tokens with a kind of condition whose value is reached, lowest first.
    fn take_reached(&mut self, kind: impl Fn(i64) -> Condition, value: i64, woken: &mut Vec<WaitToken>) {
        while *self.counts.of(kind(value)) > 0
            && let Some((_, token)) = self.set.first_in(kind(i64::MIN), kind(value))
        {
            self.cancel(token);
            woken.push(token);
        }
    }

    /// Removes all tokens, because the replica changes its role or is closed.
    pub(crate) fn drain(&mut self) -> Drained {
        let mut drained = Drained::default();
        for isolation in [Isolation::ReadUncommitted, Isolation::ReadCommitted] {
            self.take_reached(|needed| Condition::Visible(isolation, needed), i64::MAX, &mut drained.fetches);
            self.take_reached(|needed| Condition::VisibleBytes(isolation, needed), i64::MAX, &mut drained.fetches);
        }
        self.take_reached(Condition::Appended, i64::MAX, &mut drained.fetches);
        self.take_reached(Condition::Committed, i64::MAX, &mut drained.produces);
        self.take_reached(Condition::Deleted, i64::MAX, &mut drained.deletions);
        drained
    }

    /// Number of waiting requests.
    pub(crate) fn len(&self) -> usize {
        let WaitCounts { produces, consumers, followers, deletions } = self.counts;
        produces + consumers + followers + deletions
    }
}

/// Counts the bytes that have become visible since the replica was opened.
#[derive(Clone, Debug, Default)]
struct VisibleBytes {
    visible: i64,
    /// Appends that are not visible yet: the offset after each, and its bytes.
    pending: SmallVec<(Offset, i64), 1>,
    /// Bytes of merged appends, by the start offset from which they count as visible. Empty unless the limit was
    /// reached.
    merged: BTreeMap<Offset, i64>,
}

impl VisibleBytes {
    fn record_append(&mut self, next_offset: Offset, size: i64) {
        if self.pending.len() < MAX_PENDING_APPENDS {
            self.pending.push((next_offset, size));
        } else {
            // Counts with the append before it: early, but never late.
            let (before, _) = *self.pending.last().expect("the bound is above zero");
            *self.merged.entry(before).or_default() += size;
        }
    }

    fn truncate(&mut self, end: Offset) {
        while self.pending.last().is_some_and(|(next, _)| *next > end) {
            self.pending.pop();
        }
        // Merged appends at or above the new end are gone.
        self.merged.retain(|begins, _| *begins < end);
    }

    fn advance_to(&mut self, offset: Offset) -> i64 {
        let mut reached = 0;
        for (_, size) in self.pending.iter().take_while(|(next, _)| *next <= offset) {
            self.visible += size;
            reached += 1;
        }
        self.pending.drain(..reached);
        while let Some(first) = self.merged.first_entry().filter(|first| *first.key() <= offset) {
            self.visible += first.remove();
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
    fn requests_wake_in_the_order_of_their_offsets_however_many_wait() {
        let mut waits = Waits::default();
        for count in [2, 16, 18, 100, 2] {
            for token in (0..count).rev() {
                waits.wait_committed(WaitToken(token), token as i64 + 1).expect("room");
            }
            let mut woken = Vec::new();
            for reached in [count / 2, count] {
                waits.take_committed(reached as i64, &mut woken);
                assert_eq!(woken, (0..reached).map(WaitToken).collect::<Vec<_>>());
            }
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
        let bytes = &waits.uncommitted_bytes;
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
