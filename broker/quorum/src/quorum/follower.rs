// SPDX-License-Identifier: Apache-2.0
//! The follower role: a follower fetches from the controller, looks for a controller if it knows none, and decides when
//! to acquire the Lease (docs/protocol/coordination.md, "Acquiring the Lease").

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerId, Promise, Voter};
use tracing::info;

use super::VoterSet;
use super::acquire_policy::{AcquireConditions, AcquireDecision, decide};
use super::effect::QuorumEffect;
use super::lease_tracker::LeaseWriteKind;
use super::member::{QuorumMember, Resignation, Role};
use super::message::{FetchPurpose, MessageBody, RequestId, StatusResponse};
use super::planted::PlantedBug;
use super::recovery::LeaseRecovery;
use super::storage::QuorumStorage;
use crate::LeaseView;

/// The pre-vote before this broker acquires the Lease: status requests to the other voters, or to all brokers.
/// Bounded by the known brokers.
#[derive(Debug)]
pub(super) struct PreVote {
    request: RequestId,
    started_at: u64,
    /// The version of the newest view of the Lease at the start. The responses of all brokers have to be newer than the
    /// version that the acquisition is based on.
    version: String,
    asks_all_brokers: bool,
    pending: BTreeSet<BrokerId>,
    /// Whether each broker is in contact with the controller.
    responses: BTreeMap<Voter, bool>,
}

/// State of a follower.
#[derive(Debug, Default)]
pub(super) struct Follower {
    pre_vote: Option<PreVote>,
    next_pre_vote_at: u64,
    /// After an abandoned candidacy: when this broker may acquire the Lease again.
    pub(super) backoff_until: u64,
    find_controller_at: u64,
    /// Since when this broker could acquire the Lease, but leaves it to others because it is cordoned.
    pub(super) leaves_lease_since: Option<u64>,
    /// The broker still holds the Lease after an abandoned candidacy.
    pub(super) must_release_lease: bool,
    pub(super) recovery: Option<LeaseRecovery>,
}

impl<S: QuorumStorage> QuorumMember<S> {
    pub(super) fn follower_state(&mut self) -> Option<&mut Follower> {
        match &mut self.role {
            Role::Follower(follower) => Some(follower),
            _ => None,
        }
    }

    pub(super) fn follower_timers(&mut self) {
        let holder = self.known_controller.holder.as_ref().map(|holder| holder.broker_id);
        let controller = holder.filter(|id| *id != self.me.broker_id);
        if let Some(controller) = controller.filter(|_| self.may_follow()) {
            self.fetch_timers(controller, FetchPurpose::Follow);
            self.watch_controller(controller);
        }
        if self.in_contact() {
            if let Some(follower) = self.follower_state() {
                follower.recovery = None;
            }
        } else {
            let find_controller_at = self.follower_state().map_or(0, |follower| follower.find_controller_at);
            if self.poll_timer(find_controller_at) {
                let next = self.now + 2 * self.settings.retry_backoff_ms;
                if let Some(follower) = self.follower_state() {
                    follower.find_controller_at = next;
                }
                for peer in self.peers() {
                    self.send_request(peer, MessageBody::StatusRequest);
                }
            }
        }
        let is_lease_holder = self.lease.newest.as_ref().is_some_and(|view| view.holder.as_ref() == Some(&self.me));
        let must_release_lease =
            self.is_resigning() || self.follower_state().is_some_and(|follower| follower.must_release_lease);
        if must_release_lease && !self.lease.is_writing() && self.lease.lost.is_none() {
            if is_lease_holder {
                let renew_at = self.lease.renew_at;
                if self.poll_timer(renew_at) {
                    self.lease.renew_at = self.now + self.settings.retry_backoff_ms;
                    self.release_lease();
                }
            } else {
                if let Some(follower) = self.follower_state() {
                    follower.must_release_lease = false;
                }
                if self.resignation == Resignation::Requested {
                    self.resignation = Resignation::Done;
                    self.effects.push(QuorumEffect::Resigned);
                }
            }
        }
        if self.abstains() {
            self.log_blocked_rebuild();
        } else if self.image_is_loaded && !self.is_resigning() && !self.lease.is_writing() {
            let backoff_until = self.follower_state().map_or(0, |follower| follower.backoff_until);
            if self.poll_deadline(backoff_until) {
                if self.lease.lost.is_some() {
                    if !self.in_contact() {
                        self.recovery_timers();
                    }
                } else if !self.lease.is_uncertain {
                    self.consider_acquiring_lease();
                }
            }
        }
    }

    fn consider_acquiring_lease(&mut self) {
        let Some(view) = self.lease.newest.clone() else { return };
        if self.known_controller.epoch > view.epoch {
            // Either there is a newer Lease, or it is lost. The next read decides.
            return;
        }
        let voters: VoterSet = view.voters.iter().copied().collect();
        let lease_expires_at = self.lease.changed_at + self.settings.lease_duration_ms;
        let holder_broker = view.holder.as_ref().map(|holder| holder.broker_id);
        let (pre_votes, asked_all_brokers) = self.pre_vote_result(&voters, &view.version);
        let conditions = AcquireConditions {
            holder: view.holder.as_ref(),
            voters: &voters,
            me: self.voter,
            log_is_empty: self.storage.position().end == 0 && self.storage.voter_sets().newest.is_none(),
            // A voter is a broker of the cluster even before this broker has read its registration.
            holder_is_known: holder_broker.is_none_or(|broker| self.peers().contains(&broker)),
            in_contact: self.in_contact(),
            holder_is_unreachable: holder_broker.is_some_and(|broker| self.is_unreachable(broker)),
            lease_expired: self.now >= lease_expires_at,
            pre_votes,
            asked_all_brokers,
        };
        let mut decision = decide(&conditions);
        if self.planted.has(PlantedBug::NonVoterAcquiresLease)
            && !voters.contains(&self.voter)
            && !conditions.in_contact
        {
            decision = AcquireDecision::Acquire;
        }
        match decision {
            AcquireDecision::Wait => {
                let now = self.now;
                if let Some(follower) = self.follower_state() {
                    follower.pre_vote = None;
                    follower.next_pre_vote_at = now;
                    follower.leaves_lease_since = None;
                }
                if !conditions.in_contact && !conditions.lease_expired {
                    self.poll_timer(lease_expires_at);
                }
            }
            AcquireDecision::RequestPreVotes => {
                self.start_pre_vote(false, voters.iter().map(|voter| voter.broker_id).collect(), view.version);
            }
            AcquireDecision::AskAllBrokers => self.start_pre_vote(true, self.peers(), view.version),
            AcquireDecision::Acquire => {
                if !self.leaves_lease_to_others(&voters) {
                    self.acquire_lease(&view);
                }
            }
        }
    }

    fn acquire_lease(&mut self, view: &LeaseView) {
        let epoch = self.next_epoch();
        info!(epoch, previous_holder = ?view.holder, "acquiring the controller Lease");
        let (me, voter) = (self.me.clone(), self.voter);
        self.write_lease(LeaseWriteKind::Acquire, |view| {
            let voters = if view.voters.is_empty() { vec![voter] } else { view.voters.clone() };
            LeaseView { epoch, holder: Some(me), voters, ..view.clone() }
        });
    }

    /// Sends status requests, unless a pre-vote is under way or has just ended. If all brokers are asked, a change
    /// of the Lease starts a new pre-vote at once.
    fn start_pre_vote(&mut self, asks_all_brokers: bool, mut brokers: BTreeSet<BrokerId>, version: String) {
        brokers.remove(&self.me.broker_id);
        let timeout_ms = self.pre_vote_timeout_ms();
        let now = self.now;
        let Some(follower) = self.follower_state() else { return };
        let pre_vote = follower.pre_vote.as_ref().filter(|pre_vote| pre_vote.asks_all_brokers == asks_all_brokers);
        let is_outdated = pre_vote.is_some_and(|pre_vote| asks_all_brokers && pre_vote.version != version);
        if let Some(pre_vote) = pre_vote
            && !is_outdated
            && now < pre_vote.started_at + timeout_ms
        {
            let ends_at = pre_vote.started_at + timeout_ms;
            self.poll_timer(ends_at);
            return;
        }
        let next_pre_vote_at = follower.next_pre_vote_at;
        if !is_outdated && !self.poll_timer(next_pre_vote_at) {
            return;
        }
        let request = self.new_request_id();
        let pause = timeout_ms + self.random.below(timeout_ms);
        // The pre-vote does not wait for brokers that a probe did not reach. Should one respond, its response counts.
        let pending = brokers.iter().copied().filter(|broker| !self.is_unreachable(*broker)).collect();
        // If no broker is left, the result is known at once: run the timers again.
        self.poll_timer(now);
        if let Some(follower) = self.follower_state() {
            follower.next_pre_vote_at = now + pause;
            let responses = BTreeMap::new();
            follower.pre_vote =
                Some(PreVote { request, started_at: now, version, asks_all_brokers, pending, responses });
        }
        for broker in brokers {
            self.send_message(broker, request, MessageBody::StatusRequest);
        }
    }

    fn pre_vote_timeout_ms(&self) -> u64 {
        2 * self.settings.retry_backoff_ms
    }

    /// The number of other voters that are not in contact with a controller, and whether all brokers were asked
    /// since the Lease has this version. The responses remain valid for a while, for an acquisition that was
    /// refused.
    fn pre_vote_result(&self, voters: &VoterSet, version: &str) -> (usize, bool) {
        let Role::Follower(Follower { pre_vote, .. }) = &self.role else { return (0, false) };
        let timeout_ms = self.pre_vote_timeout_ms();
        let is_valid = |pre_vote: &&PreVote| self.now < pre_vote.started_at + 2 * timeout_ms;
        let Some(pre_vote) = pre_vote.as_ref().filter(is_valid) else { return (0, self.peers().is_empty()) };
        let is_granted = |(voter, in_contact): &(&Voter, &bool)| !**in_contact && voters.contains(voter);
        let timed_out = self.now >= pre_vote.started_at + timeout_ms;
        let asked_all_brokers =
            pre_vote.asks_all_brokers && pre_vote.version == version && (pre_vote.pending.is_empty() || timed_out);
        (pre_vote.responses.iter().filter(is_granted).count(), asked_all_brokers)
    }

    /// Does not wait for the status of an unreachable broker.
    pub(super) fn exclude_from_pre_vote(&mut self, broker: BrokerId) {
        if let Some(Follower { pre_vote: Some(pre_vote), .. }) = self.follower_state() {
            pre_vote.pending.remove(&broker);
        }
    }

    pub(super) fn handle_status_response(&mut self, from: Voter, request: RequestId, response: StatusResponse) {
        // A promise shows that its epoch exists, but not that its holder is alive.
        let promised = response.promised.clone();
        if promised.epoch > self.known_controller.epoch {
            self.observe_controller(&Promise { epoch: promised.epoch, holder: None });
            self.request_lease_read();
        }
        // Contact with this broker itself does not count once it is neither candidate nor controller.
        let (me, own_epoch) = (self.me.broker_id, self.own_epoch());
        let controller = response.controller.clone().filter(|controller| {
            own_epoch.is_some() || controller.holder.as_ref().is_none_or(|holder| holder.broker_id != me)
        });
        let response = StatusResponse { controller, ..response };
        let known_epoch = self.known_controller.epoch;
        if let Some(controller) = response.controller.as_ref().filter(|controller| controller.epoch >= known_epoch) {
            self.observe_controller(controller);
        }
        let in_contact = response.controller.is_some();
        if let Some(Follower { pre_vote: Some(pre_vote), .. }) = self.follower_state()
            && pre_vote.request == request
        {
            pre_vote.pending.remove(&from.broker_id);
            pre_vote.responses.insert(from, in_contact);
        }
        self.handle_recovery_response(from, request, response);
    }
}
