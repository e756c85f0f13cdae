// SPDX-License-Identifier: Apache-2.0
//! The objects that a leader has built but not committed, and the state that would commit them.

use odradek_model::{BucketState, LeaderEpoch, LogStart, ObjectEntry, ObjectName, Offset, TieredObjects, Timestamp};

use super::ChainPosition;
use crate::retention::{Retention, retention_timestamp};

#[derive(Debug)]
struct Upload {
    entry: ObjectEntry,
    /// The end and the id of the object after which the new records begin. A merged object replaces that object.
    continues: (Offset, u64),
    end_epoch: LeaderEpoch,
    is_stored: bool,
    /// Whether a backup may end with this object.
    can_end_backup: bool,
}

/// Objects of which each continues the one before it. The leader limits their number, except while it can commit none. Then
/// the size of the local log is the bound: about 6 KiB of memory for each GiB.
#[derive(Debug, Default)]
pub(super) struct Uncommitted(Vec<Upload>);

impl Uncommitted {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn last(&self) -> Option<ObjectEntry> {
        self.0.last().map(|upload| upload.entry)
    }

    /// The end of the objects that are stored without a hole before them.
    pub(super) fn stored_end(&self) -> Option<Offset> {
        self.0.iter().take_while(|upload| upload.is_stored).last().map(|upload| upload.entry.name.end)
    }

    pub(super) fn names(&self) -> impl DoubleEndedIterator<Item = &ObjectName> {
        self.0.iter().map(|upload| &upload.entry.name)
    }

    pub(super) fn push(&mut self, entry: ObjectEntry, position: &ChainPosition, end_epoch: LeaderEpoch) {
        let continues = (position.base, position.previous.map_or(0, |previous| previous.name.id));
        self.0.push(Upload { entry, continues, end_epoch, is_stored: false, can_end_backup: false });
    }

    pub(super) fn mark_stored(&mut self, name: &ObjectName) {
        if let Some(upload) = self.0.iter_mut().rfind(|upload| upload.entry.name == *name) {
            upload.is_stored = true;
        }
    }

    pub(super) fn drop_from(&mut self, name: &ObjectName) {
        if let Some(index) = self.0.iter().rposition(|upload| upload.entry.name == *name) {
            self.0.truncate(index);
        }
    }

    /// Allows a backup to end with any of the present objects that reach `end`. Later compaction cannot change what they contain,
    /// so only [`Self::forbid_backup_ends_below`] withdraws the permission.
    pub(super) fn allow_backup_ends_from(&mut self, end: Offset) {
        for upload in self.0.iter_mut().rev().take_while(|upload| upload.entry.name.end >= end) {
            upload.can_end_backup = true;
        }
    }

    pub(super) fn forbid_backup_ends_below(&mut self, end: Offset) {
        for upload in self.0.iter_mut().take_while(|upload| upload.entry.name.end < end) {
            upload.can_end_backup = false;
        }
    }

    /// The highest offset at which a backup may end with these objects.
    pub(super) fn backup_end(&self) -> Option<Offset> {
        self.0.iter().rfind(|upload| upload.can_end_backup).map(|upload| upload.entry.name.end)
    }

    /// Removes the objects that `state` has committed or deleted, and all others unless they can still be committed.
    pub(super) fn follow(&mut self, state: &BucketState) {
        let head = state.objects.map(|objects| objects.head.name);
        let is_done = |name: ObjectName| Some(name) == head || name.end <= state.log_start.0;
        if let Some(last_done) = self.0.iter().rposition(|upload| is_done(upload.entry.name)) {
            self.0.drain(..=last_done);
        }
        let fits = |first: &Upload| match (first.entry.name.generation.checked_sub(state.generation), head) {
            (Some(0), Some(head)) => first.continues == (head.end, head.id),
            // The log start may have moved into the object. Otherwise frequent deletions could prevent every commit.
            (Some(0 | 1), _) => first.continues.0 <= state.log_start.0,
            _ => false,
        };
        if !self.0.first().is_some_and(fits) {
            self.0 = Vec::new();
        }
    }

    /// The state with the wanted log start, and with all objects that are stored without a hole before them. Returns `None`
    /// if that changes nothing.
    pub(super) fn next_state(
        &self,
        state: &BucketState,
        retention: &Retention,
        removal_offset: Offset,
    ) -> Option<BucketState> {
        // A head below the removal offset could be continued by a log whose compaction has kept other records.
        self.state_with_head(state, retention, |upload| upload.entry.name.end >= removal_offset.max(state.tiered_end()))
    }

    /// Like [`Self::next_state`], for a backup.
    pub(super) fn next_backup_state(&self, state: &BucketState, retention: &Retention) -> Option<BucketState> {
        self.state_with_head(state, retention, |upload| upload.can_end_backup)
    }

    fn state_with_head(
        &self,
        state: &BucketState,
        retention: &Retention,
        can_be_head: impl Fn(&Upload) -> bool,
    ) -> Option<BucketState> {
        let mut next = state.starting_at(LogStart(retention.start()));
        let start = next.log_start.0;
        // If the entry at the new start is unknown, the old one stays until the list has been read.
        next.objects = next.objects.map(|objects| TieredObjects {
            oldest: retention.entry_at(&objects, start).unwrap_or(objects.oldest),
            ..objects
        });
        let stored = &self.0[..self.0.iter().take_while(|upload| upload.is_stored).count()];
        let live = &stored[stored.partition_point(|upload| upload.entry.name.end <= start)..];
        let live = &live[..live.iter().rposition(can_be_head).map_or(0, |head| head + 1)];
        if let (Some(first), Some(last)) = (live.first(), live.last()) {
            next.generation = last.entry.name.generation;
            let earlier = next.objects.filter(|_| next.generation == state.generation);
            let timestamps = live.iter().map(|upload| retention_timestamp(&upload.entry));
            next.objects = Some(TieredObjects {
                head: last.entry,
                // A merge may have replaced the oldest object.
                oldest: earlier.filter(|_| first.entry.name.base > start).map_or(first.entry, |earlier| earlier.oldest),
                end_epoch: last.end_epoch,
                max_timestamp: timestamps.fold(earlier.map_or(-1, |earlier| earlier.max_timestamp), Timestamp::max),
                is_adopted: false,
            });
        }
        (next != *state).then_some(BucketState { version: state.version + 1, ..next })
    }
}
