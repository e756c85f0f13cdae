// SPDX-License-Identifier: Apache-2.0
//! The wrong algorithms that planted bugs of a share partition run. Compiled only for tests.

use odradek_model::{MonotonicTime, Offset};

use super::SharePartition;
use super::locks::ACCEPT;
use crate::messages::Now;
use crate::ranges::{Range, State};

impl SharePartition {
    /// The start offset that [`crate::PlantedBug::StartPastUnfinished`] stores.
    pub(super) fn first_locked_offset(&self) -> Offset {
        let locked = self.ranges.all().iter().find(|range| range.owner().is_some());
        locked.map_or(self.ranges.end(), |range| range.first)
    }

    /// With [`crate::PlantedBug::LockExpiresWhileStoring`], the locks of accepted records remain until the next write is stored.
    pub(super) fn keep_accepted_locks(&mut self, acknowledged: &[(Range, i8)]) {
        self.accepted_locks.extend(acknowledged.iter().filter(|(_, kind)| *kind == ACCEPT).map(|(range, _)| *range));
    }

    /// Moves the kept locks that have expired to `expired`, and lowers `next` to the earliest deadline of the others.
    pub(super) fn expire_accepted_locks(&mut self, now: Now, expired: &mut Vec<Range>, next: &mut MonotonicTime) {
        for range in &self.accepted_locks {
            match range.state {
                State::Locked { deadline, .. } if deadline <= now.monotonic => expired.push(*range),
                State::Locked { deadline, .. } => *next = deadline.min(*next),
                _ => {}
            }
        }
        self.accepted_locks.retain(|range| !expired.contains(range));
        expired.sort_by_key(|range| range.first);
    }
}
