// SPDX-License-Identifier: Apache-2.0
//! Recovers a lost Lease when there is no controller to repair it (docs/protocol/coordination.md, "Lease recovery").
//!
//! This broker asks every member of its stored voter sets for its status. Responses with newer voter sets may name
//! further members, which are asked too, until no new member turns up and all of them have responded. If any member is
//! in contact with a controller, that controller repairs the Lease. Otherwise the voter with the most advanced log
//! requests promises for an epoch above all known epochs, and then acquires the Lease with that epoch. If it does not
//! do so in time, another voter catches up and takes its place. The content of the lost Lease does not matter.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use odradek_model::Voter;
use tracing::{info, warn};

use super::VoterSet;
use super::lease_tracker::ObservedLease;
use super::member::QuorumMember;
use super::message::{MessageBody, RequestId, StatusResponse};
use super::planted::PlantedBug;
use super::storage::{QuorumStorage, StoredVoterSet, VoterSets};

/// Responses are valid for this many request timeouts, then all members are asked again.
const RESPONSE_LIFETIME: u64 = 4;

/// State of a recovery. Bounded by the members of the voter sets.
#[derive(Debug)]
pub(super) struct LeaseRecovery {
    request: RequestId,
    started_at: u64,
    request_at: u64,
    responses: BTreeMap<Voter, StatusResponse>,
    /// How long a voter defers to the one with the most advanced log.
    defer_until: Option<u64>,
}

/// All brokers that have to respond, and the newest voter set, by the own sets and the responses so far.
fn members(own: &VoterSets, responses: &BTreeMap<Voter, StatusResponse>) -> (VoterSet, Option<StoredVoterSet>) {
    let order = |sets: &VoterSets| sets.newest.as_ref().map(|newest| newest.revision.order());
    let all_of = |sets: &VoterSets| {
        sets.newest.iter().chain(&sets.pending).flat_map(|set| set.voters.iter().copied()).collect::<VoterSet>()
    };
    let mut members = all_of(own);
    let mut newest = own.newest.clone();
    // Only responses of members count, so their order does not matter.
    while let Some(sets) = responses
        .iter()
        .filter(|(voter, response)| members.contains(voter) && order(&response.voter_sets) >= order(own))
        .map(|(_, response)| &response.voter_sets)
        .find(|sets| !all_of(sets).is_subset(&members))
    {
        members.extend(all_of(sets));
    }
    for (_, response) in responses.iter().filter(|(voter, _)| members.contains(voter)) {
        if order(&response.voter_sets) > newest.as_ref().map(|newest| newest.revision.order()) {
            newest.clone_from(&response.voter_sets.newest);
        }
    }
    (members, newest)
}

impl<S: QuorumStorage> QuorumMember<S> {
    pub(super) fn recovery_timers(&mut self) {
        let own = self.storage.voter_sets().clone();
        if own.newest.is_none() {
            return; // Without a voter set this broker never was a voter.
        }
        let lifetime_ms = RESPONSE_LIFETIME * self.settings.request_timeout_ms;
        let (now, retry_backoff_ms) = (self.now, self.settings.retry_backoff_ms);
        let request = self.new_request_id();
        let Some(follower) = self.follower_state() else { return };
        let recovery = match &mut follower.recovery {
            Some(recovery) if now < recovery.started_at + lifetime_ms => recovery,
            expired => expired.insert(LeaseRecovery {
                request,
                started_at: now,
                request_at: now,
                responses: BTreeMap::new(),
                defer_until: None,
            }),
        };
        let expires_at = recovery.started_at + lifetime_ms;
        let (members, newest) = members(&own, &recovery.responses);
        let (request, request_at, responses) = (recovery.request, recovery.request_at, recovery.responses.clone());
        self.poll_timer(expires_at);
        let missing: Vec<_> = members
            .iter()
            .filter(|voter| **voter != self.voter && !self.excluded.contains(voter) && !responses.contains_key(voter))
            .copied()
            .collect();
        let missing = if self.planted.has(PlantedBug::RecoveryWithoutAll) { Vec::new() } else { missing };
        if !missing.is_empty() {
            if now >= expires_at - self.settings.request_timeout_ms {
                self.log_missing_voters(&missing);
            }
            if self.poll_timer(request_at) {
                for voter in missing {
                    self.send_message(voter.broker_id, request, MessageBody::StatusRequest);
                }
                if let Some(recovery) = self.follower_state().and_then(|follower| follower.recovery.as_mut()) {
                    recovery.request_at = now + retry_backoff_ms;
                }
            }
            return;
        }
        let newest = newest.expect("this broker has a voter set");
        let voters: VoterSet = newest.voters.difference(&self.excluded).copied().collect();
        if !voters.contains(&self.voter) {
            return;
        }
        let position = |voter: &Voter| match responses.get(voter) {
            Some(response) => response.position,
            None => self.storage.position(),
        };
        let most_advanced = voters.iter().max_by_key(|voter| (position(voter), Reverse(**voter)));
        if most_advanced != Some(&self.voter) && !self.has_deferred() {
            return;
        }
        let base = self.lease.lost.clone().and_then(|ObservedLease(view)| view);
        let epoch = responses
            .values()
            .map(|response| response.promised.epoch)
            .chain([self.known_controller.epoch, newest.revision.epoch])
            .chain(base.as_ref().map(|view| view.epoch))
            .max()
            .expect("there are known epochs")
            + 1;
        let excluded_voters = members.intersection(&self.excluded).copied().collect();
        let mut members: VoterSet = members.difference(&self.excluded).copied().collect();
        if self.planted.has(PlantedBug::RecoveryWithoutAll) {
            members.retain(|voter| responses.contains_key(voter));
        }
        self.become_recovery_candidate(epoch, voters, members, base, excluded_voters);
    }

    /// Logs the voters whose responses are missing, once for each set of them.
    fn log_missing_voters(&mut self, missing: &[Voter]) {
        let missing: VoterSet = missing.iter().copied().collect();
        if missing != self.logged_missing {
            let names: Vec<_> = missing.iter().map(ToString::to_string).collect();
            warn!(
                voters = names.join(", "),
                "controller Lease lost; metadata changes are blocked until these voters respond"
            );
            self.logged_missing = missing;
        }
    }

    /// Whether this broker has given the voter with the most advanced log enough time to recover the Lease.
    fn has_deferred(&mut self) -> bool {
        let until = self.now + self.settings.candidate_timeout_ms + self.random.below(self.settings.backoff_ms);
        let Some(recovery) = self.follower_state().and_then(|follower| follower.recovery.as_mut()) else {
            return false;
        };
        let until = *recovery.defer_until.get_or_insert(until);
        self.poll_deadline(until)
    }

    pub(super) fn handle_recovery_response(&mut self, from: Voter, request: RequestId, response: StatusResponse) {
        let known_epoch = self.known_controller.epoch;
        let until = self.now + 2 * self.settings.retry_backoff_ms;
        let Some(follower) = self.follower_state() else { return };
        let Some(recovery) = follower.recovery.as_mut().filter(|recovery| recovery.request == request) else { return };
        match &response.controller {
            Some(controller) if controller.epoch >= known_epoch => {
                let broker = from.broker_id;
                info!(%broker, ?controller, "another broker is in contact with a controller; it will repair the Lease");
                follower.recovery = None;
                follower.backoff_until = until;
            }
            _ if response.voter_sets.has_sole_voter(from) => {
                info!(broker = %from.broker_id, "another broker is the sole voter; it will repair the Lease");
                follower.recovery = None;
                follower.backoff_until = until;
            }
            _ => {
                recovery.responses.insert(from, response);
            }
        }
    }
}
