// SPDX-License-Identifier: Apache-2.0
//! Handles a share coordinator that has no memory left for the group's account.
//!
//! The group learns of that only after it has accepted a join or a reset. It then tells the client why nothing happens.
//! The partitions stay in the group's table, and get their state once there is memory again.

use std::collections::BTreeSet;

use odradek_coordinator::RequestToken;
use odradek_model::MonotonicTime;
use odradek_share_state::StateError;

use super::table::Step;
use super::{Draft, Share};
use crate::error::{GroupError, Refusal};
use crate::messages::{ChangeShareOffsets, GroupRequest, GroupResponse, OffsetsChange, ShareHeartbeat};
use crate::modern::ModernGroup;

/// The pause before rejected calls are repeated while no client waits for them. An account can leave some 300,000 such
/// calls behind on a broker with 512 MiB, which then cost 500 calls a second.
const UNATTENDED_BACKOFF_MS: i64 = 600_000;

fn no_room() -> Refusal {
    let message = "The share coordinators have reached their memory limit for the account of this group, so its new \
        partitions wait for their state. Delete unused share groups, or give the brokers more memory.";
    Refusal::new(GroupError::MemoryLimitReached, message)
}

impl ModernGroup<Share> {
    /// When failed calls are repeated. `None` if the last calls have succeeded.
    pub(super) fn retry_time(&self) -> Option<MonotonicTime> {
        let (error, until) = self.memory.failure?;
        let has_worker = self.committed.size() > 0 && self.memory.worker_waits_until.is_some_and(|end| until <= end);
        let is_unattended = error == StateError::Full && !has_worker && self.awaiting.is_empty();
        Some(if is_unattended { MonotonicTime(until.0.saturating_add(UNATTENDED_BACKOFF_MS)) } else { until })
    }

    /// Removes the resets that wait for a call which has just been rejected, and returns their responses.
    pub(crate) fn reject_resets_without_room(&mut self) -> Vec<(RequestToken, GroupResponse)> {
        let full = self.memory.results.iter().filter(|(_, result)| *result == Err(StateError::Full));
        let full: BTreeSet<_> = full.map(|(call, _)| call.key.partition).collect();
        let mut responses = Vec::new();
        self.awaiting.retain(|(queued, _)| match &queued.request {
            GroupRequest::ShareOffsets(ChangeShareOffsets {
                change: OffsetsChange::Reset(starts) | OffsetsChange::Copy { starts, .. },
                ..
            }) if full.iter().any(|partition| starts.contains_key(partition)) => {
                responses.push((queued.token, GroupResponse::ShareOffsets(Err(no_room()))));
                false
            }
            _ => true,
        });
        responses
    }
}

impl Draft<'_, '_> {
    /// Keeps the retries of rejected calls frequent for two heartbeat intervals. Membership alone does not show that a
    /// worker waits: a member stays for a whole session after its client has left, and again after each restart.
    pub(super) fn note_waiting_worker(&mut self) {
        if self.group.table().has_pending {
            let default = self.context.settings.share.heartbeat_interval_ms;
            let interval_ms = self.context.config("share.heartbeat.interval.ms", default);
            self.memory.worker_waits_until = Some(self.context.after(2 * i64::from(interval_ms)));
        }
    }

    /// Rejects a worker if calls have just been rejected, and no partition of its topics has state. The error ends the
    /// client, so a worker that can get jobs from some partitions continues.
    pub(super) fn check_room_for_state(&self, request: &ShareHeartbeat) -> Result<(), Refusal> {
        let is_full = matches!(self.memory.failure, Some((StateError::Full, until)) if self.context.now < until);
        if is_full && let Some(member) = self.group.member(&request.member_id) {
            let topics = self.group.table().topics.values().filter(|topic| member.topic_names.contains(&topic.name));
            let mut entries = topics.flat_map(|topic| topic.partitions.values()).peekable();
            if entries.peek().is_some() && entries.all(|entry| entry.step != Step::Initialized) {
                return Err(no_room());
            }
        }
        Ok(())
    }
}
