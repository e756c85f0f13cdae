// SPDX-License-Identifier: Apache-2.0
//! Carries the locks of a share partition into a new leader epoch on the same broker (share-partitions.md, "A new leader
//! epoch").
//!
//! The entry stores its whole state in the old epoch, and loads it in the new one. If the load returns what was stored,
//! then the log has lost none of these records and no other leader has changed their state, so the copy in memory is
//! still valid. Acknowledgements take effect in memory meanwhile, and wait for the first write of the new epoch.

use odradek_model::{LeaderEpoch, MonotonicTime};
use odradek_share_state::{Loaded, Operation, ShareKey, ShareState, StateError};

use super::{Entry, MAX_STATE_RETRY_MS, Outbox, Phase, StateCall};
use crate::messages::{Effect, NEVER, Now, Ticket};

impl<W> Entry<W> {
    pub(crate) fn is_changing_epoch(&self) -> bool {
        matches!(&self.phase, Phase::Loaded(partition) if partition.is_changing_epoch)
    }

    /// Returns false if the entry contains nothing that a plain load would lose.
    pub(crate) fn begin_epoch_change(&mut self, leader_epoch: LeaderEpoch) -> bool {
        let Phase::Loaded(partition) = &mut self.phase else { return false };
        let is_needed =
            partition.totals().has_owners() || partition.needs_write() || self.state_call.in_flight.is_some();
        if is_needed {
            (partition.is_changing_epoch, self.leader_epoch) = (true, leader_epoch);
        }
        is_needed
    }

    /// Starts the write or the load if it is due. Returns the next deadline.
    pub(super) fn advance_epoch_change(&mut self, key: &ShareKey, outbox: &mut Outbox<W>, now: Now) -> MonotonicTime {
        let Phase::Loaded(partition) = &mut self.phase else { return NEVER };
        if self.state_call.may_start(now) {
            let (key, ticket) = (key.clone(), outbox.tickets.issue());
            let (call, effect) = if self.expected_state.is_some() {
                (StateCall::Reload, Effect::Load { key, ticket, leader_epoch: self.leader_epoch })
            } else {
                partition.mark_all_dirty();
                let operation = partition.begin_write();
                if let Operation::Write { change, .. } = &operation {
                    self.expected_state = Some(Box::new(ShareState::default().changed(change)));
                }
                (StateCall::Write(std::mem::take(&mut self.waiters)), Effect::Execute { key, ticket, operation })
            };
            self.state_call.in_flight = Some((ticket, call));
            outbox.effects.push(effect);
        }
        let retry_at = if self.state_call.in_flight.is_some() { NEVER } else { self.state_call.not_before };
        partition.next_expiry().min(retry_at)
    }

    /// Completes the load, and returns whether the copy in memory may stay. `None` if the ticket is for another call.
    pub(crate) fn complete_reload(
        &mut self,
        ticket: Ticket,
        result: Result<&Loaded, &StateError>,
        now: Now,
    ) -> Option<bool> {
        let Phase::Loaded(partition) = &mut self.phase else { return None };
        self.state_call.take(ticket)?;
        self.state_call.record_outcome(result.is_ok(), MAX_STATE_RETRY_MS, now);
        let loaded = match result {
            Ok(loaded) => loaded,
            // After yet another epoch, the metadata soon tells whether this broker still leads.
            Err(error) => return Some(matches!(error, StateError::Unavailable | StateError::FencedLeaderEpoch)),
        };
        let is_unchanged = loaded.writer.state_epoch == partition.writer.state_epoch
            && self.expected_state.as_ref().is_some_and(|expected| has_same_jobs(expected, &loaded.state));
        if is_unchanged && loaded.writer.leader_epoch == self.leader_epoch {
            (partition.writer, partition.is_changing_epoch) = (loaded.writer, false);
            (self.expected_state, self.validated) = (None, ticket);
        }
        Some(is_unchanged)
    }
}

fn has_same_jobs(one: &ShareState, other: &ShareState) -> bool {
    (one.start_offset, one.end_offset, &one.ranges) == (other.start_offset, other.end_offset, &other.ranges)
}
