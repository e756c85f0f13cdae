// SPDX-License-Identifier: Apache-2.0
//! Makes cordoned brokers leave the controller Lease to other voters (docs/protocol/coordination.md, "Cordoned
//! brokers").
//!
//! A cordoned controller hands the Lease over, but continues as controller if no other voter acquires it. A controller
//! also hands the Lease over when its metadata log fails, which usually means that its disk is full. Safety does not
//! depend on either handover.

use odradek_model::{BrokerId, Voter};
use tracing::info;

use super::VoterSet;
use super::member::{QuorumMember, Role};
use super::storage::QuorumStorage;
use super::voter_policy::ReplicaHealth;

impl<S: QuorumStorage> QuorumMember<S> {
    fn is_cordoned(&self, broker: BrokerId) -> bool {
        self.brokers.get(&broker).is_some_and(|broker| broker.cordoned)
    }

    /// Releases the Lease if this controller's broker is cordoned, or its log fails, and another voter can take
    /// its place. Waits for a moment at which all records are committed, as a clean stop does. Returns whether the
    /// voters have to stay as they are meanwhile. `replicas` has the health of all voters.
    pub(super) fn hand_over_lease(&mut self, replicas: &[ReplicaHealth]) -> bool {
        let Role::Controller(state) = &self.role else { return false };
        let epoch = state.epoch;
        let is_cordoned = replicas.iter().any(|replica| replica.voter == self.voter && replica.cordoned);
        let is_successor = |replica: &ReplicaHealth| {
            let can_lead = !replica.cordoned && replica.alive && replica.caught_up;
            replica.voter != self.voter && state.voters.contains(&replica.voter) && can_lead
        };
        let reason = match (self.log_fails, is_cordoned) {
            (true, _) => "its metadata log fails",
            (false, true) => "it is cordoned",
            (false, false) => return false,
        };
        if self.now < self.next_handover_at || !replicas.iter().any(is_successor) {
            return false;
        }
        if self.commit_end == self.storage.position().end {
            info!(epoch, reason, "this broker hands over the controller Lease to another voter");
            // If no other voter acquires the Lease, this broker does, and keeps it for a while.
            self.next_handover_at = self.now + self.settings.replace_voter_after_ms;
            self.lease.renew_at = self.now + self.settings.lease_renew_interval_ms;
            self.release_lease();
        }
        true
    }

    /// Whether this voter still leaves a Lease that it may acquire to others: it is cordoned, or its log fails, and
    /// there is a voter that is not cordoned. After a session timeout without a new controller it acquires the Lease
    /// itself.
    pub(super) fn leaves_lease_to_others(&mut self, voters: &VoterSet) -> bool {
        let lost_controller = self.known_controller.holder.as_ref().map(|holder| holder.broker_id);
        let is_successor = |voter: &Voter| {
            let id = voter.broker_id;
            !self.is_cordoned(id) && !self.is_unreachable(id) && lost_controller != Some(id)
        };
        let me = self.voter;
        let prefers_others = self.log_fails || self.is_cordoned(me.broker_id);
        if !prefers_others || !voters.iter().any(|voter| *voter != me && is_successor(voter)) {
            return false;
        }
        let now = self.now;
        let Some(follower) = self.follower_state() else { return false };
        let since = *follower.leaves_lease_since.get_or_insert(now);
        !self.poll_deadline(since + self.settings.session_timeout_ms)
    }
}
