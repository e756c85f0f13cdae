// SPDX-License-Identifier: Apache-2.0
//! The role of the member that is the controller of an epoch.
//!
//! The controller commits records (docs/protocol/coordination.md, "Commit"), changes the voters ("Changing voters"),
//! repairs a lost Lease ("Lease recovery"), and releases the Lease at a clean stop.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerId, ControllerEpoch, Offset, Promise, Voter};
use tracing::info;

use super::VoterSet;
use super::effect::QuorumEffect;
use super::lease_tracker::{LeaseWriteKind, ObservedLease};
use super::member::{QuorumMember, Resignation, Role};
use super::message::{FetchOutcome, FetchRequest, MessageBody, RequestId};
use super::planted::PlantedBug;
use super::replica_state::ReplicaState;
use super::sizes::{commit_quorum, quorum_end};
use super::storage::{LeaseRevision, QuorumStorage, StoredVoterSet};
use super::voter_policy::{ReplicaHealth, VoterChange, ignore_cordons_of_all, next_change};
use crate::{LeaseChange, LeaseView};

/// A fetch without new records, whose response waits for some.
#[derive(Debug)]
pub(super) struct DelayedFetch {
    pub(super) request: RequestId,
    fetch: FetchRequest,
    until: u64,
}

/// State of a controller.
#[derive(Debug)]
pub(super) struct ControllerState {
    pub(super) epoch: ControllerEpoch,
    /// The end of the batch with the epoch record. Acknowledgements commit nothing before they reach it.
    epoch_record_end: Offset,
    /// The voters in the newest view of the Lease. Pending sets are in the storage.
    pub(super) voters: VoterSet,
    /// Whether the epoch record is committed.
    pub(super) is_active: bool,
    pub(super) started_at: u64,
    /// By voter identity; bounded by the known brokers and the voters.
    pub(super) followers: BTreeMap<Voter, ReplicaState>,
    /// At most one for each broker.
    pub(super) delayed_fetches: BTreeMap<BrokerId, DelayedFetch>,
    announce_at: u64,
    check_voters_at: u64,
    /// At a clean stop: when the Lease is released although records are not committed.
    release_deadline: Option<u64>,
    excluded_voters: BTreeSet<Voter>,
}

impl ControllerState {
    pub(super) fn new(
        epoch: ControllerEpoch,
        epoch_record_end: Offset,
        voters: VoterSet,
        now: u64,
        excluded_voters: BTreeSet<Voter>,
    ) -> Self {
        Self {
            epoch,
            epoch_record_end,
            voters,
            is_active: false,
            started_at: now,
            followers: BTreeMap::new(),
            delayed_fetches: BTreeMap::new(),
            announce_at: now,
            check_voters_at: now,
            release_deadline: None,
            excluded_voters,
        }
    }
}

impl<S: QuorumStorage> QuorumMember<S> {
    fn controller_state(&mut self) -> Option<&mut ControllerState> {
        match &mut self.role {
            Role::Controller(state) => Some(state),
            _ => None,
        }
    }

    // === acknowledgements and commit ===

    /// Handles the fetch of a follower or observer. It is an acknowledgement only if it names this epoch and
    /// holder, and its position matches the log.
    pub(super) fn handle_follower_fetch(&mut self, voter: Voter, request: RequestId, fetch: &FetchRequest) {
        let from = voter.broker_id;
        let own = Promise { epoch: self.own_epoch().unwrap_or(0), holder: Some(self.me.clone()) };
        if fetch.accepted != own {
            let must_promise = fetch.accepted.epoch < own.epoch;
            let outcome = if must_promise { FetchOutcome::PromiseRequired } else { FetchOutcome::NotController };
            self.respond_to_fetch(from, request, outcome);
            return;
        }
        let outcome = self.read_log_after(fetch);
        let mut matched = outcome.is_match();
        if self.planted.has(PlantedBug::UnmatchedAcknowledged) {
            matched |= fetch.position.end <= self.storage.position().end;
        }
        self.record_fetch(voter, fetch, matched);
        self.advance_commit();
        if matched {
            self.check_voters_soon(voter, fetch.position.end);
        }
        let is_up_to_date = matches!(&outcome, FetchOutcome::Batches(batches) if batches.is_empty())
            && fetch.commit_end >= self.commit_end.min(fetch.position.end);
        if is_up_to_date {
            let until = self.now + self.settings.fetch_max_wait_ms;
            let delayed = DelayedFetch { request, fetch: fetch.clone(), until };
            if let Some(state) = self.controller_state() {
                state.delayed_fetches.insert(from, delayed);
            }
        } else {
            if let Some(state) = self.controller_state() {
                state.delayed_fetches.remove(&from);
            }
            self.respond_to_fetch(from, request, outcome);
        }
    }

    pub(super) fn pending_sets(&self) -> Vec<VoterSet> {
        self.storage.voter_sets().pending.iter().map(|set| set.voters.clone()).collect()
    }

    /// The end offset that a commit quorum of each set has acknowledged.
    fn acknowledged_end<'a>(&self, sets: impl IntoIterator<Item = &'a VoterSet>) -> Offset {
        let Role::Controller(state) = &self.role else { return 0 };
        let own_end = self.storage.position().end;
        quorum_end(sets, |voter| {
            if *voter == self.voter {
                own_end
            } else {
                state.followers.get(voter).map_or(0, |replica| replica.acknowledged_end)
            }
        })
    }

    /// Commits what a commit quorum has acknowledged; of the old and the new voters while a change of voters is
    /// pending.
    pub(super) fn advance_commit(&mut self) {
        let pending = self.pending_sets();
        let Role::Controller(state) = &self.role else { return };
        let (epoch_record_end, voters) = (state.epoch_record_end, state.voters.clone());
        let pending = if self.planted.has(PlantedBug::CommitWithoutPendingSet) { Vec::new() } else { pending };
        let end = self.acknowledged_end(pending.iter().chain([&voters]));
        let has_epoch_record = end >= epoch_record_end;
        let has_epoch_record = has_epoch_record || self.planted.has(PlantedBug::OlderEpochsCounted);
        if !has_epoch_record {
            return;
        }
        self.set_committed(end);
        let commit_end = self.commit_end;
        let Some(state) = self.controller_state() else { return };
        if !state.is_active && commit_end >= epoch_record_end {
            state.is_active = true;
            let (epoch, excluded_voters) = (state.epoch, state.excluded_voters.clone());
            for contact in self.contacts.values_mut() {
                contact.is_reported = false;
            }
            info!(epoch, commit_end, "committed the epoch record");
            self.effects.push(QuorumEffect::BecameActiveController { epoch, excluded_voters });
        }
    }

    /// Responds to the delayed fetches that have new records or a new commit point, or have waited long enough.
    fn complete_delayed_fetches(&mut self) {
        let (end, commit_end, now) = (self.storage.position().end, self.commit_end, self.now);
        let Some(state) = self.controller_state() else { return };
        let completed: Vec<_> = state
            .delayed_fetches
            .extract_if(.., |_, DelayedFetch { fetch, until, .. }| {
                fetch.position.end < end || fetch.commit_end < commit_end.min(fetch.position.end) || *until <= now
            })
            .collect();
        for (broker, delayed) in completed {
            let outcome = self.read_log_after(&delayed.fetch);
            self.respond_to_fetch(broker, delayed.request, outcome);
        }
    }

    /// Whether the controller can go on committing records without the brokers that are `away`. Only voters count that
    /// have its epoch record and are alive. With two voters one is enough, since it removes the other. Always true on
    /// other brokers than the controller.
    pub fn has_commit_quorum_without(&self, away: impl Fn(BrokerId) -> bool) -> bool {
        let Role::Controller(state) = &self.role else { return true };
        let log_end = self.storage.position().end;
        let is_alive = |voter: &Voter| {
            state.followers.get(voter).is_some_and(|replica| {
                replica.acknowledged_end >= state.epoch_record_end
                    && self.now <= replica.last_alive_at(log_end) + self.settings.session_timeout_ms
                    && !self.is_unreachable(voter.broker_id)
            })
        };
        let left = state.voters.iter().filter(|voter| !away(voter.broker_id));
        let alive = left.filter(|voter| **voter == self.voter || is_alive(voter)).count();
        alive >= if state.voters.len() == 2 { 1 } else { commit_quorum(state.voters.len()) }
    }

    // === timers ===

    pub(super) fn controller_timers(&mut self) {
        self.complete_delayed_fetches();
        let Role::Controller(state) = &self.role else { return };
        let next_fetch_timeout = state.delayed_fetches.values().map(|fetch| fetch.until).min();
        let (announce_at, check_voters_at) = (state.announce_at, state.check_voters_at);
        if let Some(until) = next_fetch_timeout {
            self.poll_timer(until);
        }
        if self.poll_timer(announce_at) {
            self.send_begin_quorum_epoch();
        }
        self.watch_brokers();
        if self.is_resigning() {
            self.release_after_commit();
            return;
        }
        if let Some(ObservedLease(found)) = self.lease.lost.clone() {
            self.repair_lease(found);
            if !matches!(self.role, Role::Controller(_)) {
                return;
            }
        }
        if self.poll_timer(check_voters_at) {
            let next = self.now + self.settings.retry_backoff_ms;
            if let Some(state) = self.controller_state() {
                state.check_voters_at = next;
            }
            self.update_voters();
        }
    }

    /// Announces the controller to the brokers that do not fetch from it.
    pub(super) fn send_begin_quorum_epoch(&mut self) {
        let (now, session_timeout_ms) = (self.now, self.settings.session_timeout_ms);
        let next = now + self.settings.request_timeout_ms;
        let peers = self.peers();
        let Some(state) = self.controller_state() else { return };
        state.announce_at = next;
        let epoch = state.epoch;
        let is_fetching = |broker: &BrokerId| {
            state
                .followers
                .iter()
                .any(|(voter, replica)| voter.broker_id == *broker && now < replica.last_fetch_at + session_timeout_ms)
        };
        let silent: Vec<_> = peers.into_iter().filter(|broker| !is_fetching(broker)).collect();
        for broker in silent {
            self.send_request(broker, MessageBody::BeginQuorumEpoch(epoch));
        }
    }

    /// Writes a lost Lease again with a higher epoch and its own voters. It then needs promises for that epoch.
    ///
    /// A controller whose epoch record is not committed may be one of two that a rollback of the Lease has created. It
    /// waits for that commit. If the commit does not come, it steps down, and the recovery without a controller begins.
    fn repair_lease(&mut self, found: Option<LeaseView>) {
        let Role::Controller(state) = &self.role else { return };
        if !state.is_active {
            let deadline = state.started_at + self.settings.candidate_timeout_ms;
            if self.poll_timer(deadline) {
                self.step_down("the Lease was lost before the epoch record was committed");
            }
            return;
        }
        let renew_at = self.lease.renew_at;
        if self.lease.is_writing() || !self.poll_timer(renew_at) {
            return;
        }
        self.lease.renew_at = self.now + self.settings.retry_backoff_ms;
        self.write_repaired_lease(found);
    }

    /// Replaces `found` by a Lease with a higher epoch. Only for an active controller without a write in flight.
    pub(super) fn write_repaired_lease(&mut self, found: Option<LeaseView>) {
        let Role::Controller(state) = &self.role else { return };
        let found_epoch = found.as_ref().map_or(0, |view| view.epoch);
        let epoch = state.epoch.max(self.known_controller.epoch).max(found_epoch) + 1;
        let voters = state.voters.iter().copied().collect();
        info!(epoch, "repairing the controller Lease");
        let committed = self.commit_to_record().unwrap_or_default();
        let change = LeaseChange { epoch, holder: Some(self.me.clone()), voters, committed };
        self.write_lease_from(LeaseWriteKind::Repair, found, change);
    }

    // === voters ===

    /// Checks the voters at once, after an event that may require or allow a change.
    pub(super) fn schedule_voter_check(&mut self) {
        let now = self.now;
        if let Some(state) = self.controller_state() {
            state.check_voters_at = now;
        }
    }

    /// Checks the voters at once when an observer has caught up with a quorum that does not survive the death of any
    /// voter. A new cluster begins with one, and its log is seldom as quiet as the next regular check requires.
    fn check_voters_soon(&mut self, fetching: Voter, acknowledged_end: Offset) {
        let Role::Controller(state) = &self.role else { return };
        let is_small = state.voters.len() < 3 && !state.voters.contains(&fetching);
        if is_small && acknowledged_end >= state.epoch_record_end.max(self.commit_end) {
            self.schedule_voter_check();
        }
    }

    /// Adds or removes one voter, if the policy requires it and the new set has all committed records.
    fn update_voters(&mut self) {
        let is_settled = self.storage.voter_sets().pending.is_empty() && !self.lease.is_writing();
        if !is_settled || !self.lease.is_reachable || self.lease.lost.is_some() || !self.holds_lease() {
            return;
        }
        let Role::Controller(state) = &self.role else { return };
        let required_end = state.epoch_record_end.max(self.commit_end);
        let required_end = if self.planted.has(PlantedBug::ChangeWithoutCheck) { Offset::MIN } else { required_end };
        let replicas = self.replica_health(required_end);
        if self.hand_over_lease(&replicas) {
            return;
        }
        let Role::Controller(state) = &self.role else { return };
        let Some(change) = next_change(self.voter, &state.voters, &replicas) else { return };
        assert!(change != VoterChange::Remove(self.voter), "a controller does not remove itself");
        let voters = change.applied(&state.voters);
        // A commit quorum of the new set must have acknowledged the epoch record, and all committed records, in this
        // epoch.
        if self.acknowledged_end([&voters]) < required_end {
            return;
        }
        let base = self.lease.newest.clone().expect("a holder has a view of the Lease");
        let mut sets = self.storage.voter_sets().clone();
        sets.pending.push(StoredVoterSet { revision: LeaseRevision::of(&base), voters: voters.clone() });
        let outcome = self.storage.store_voter_sets(sets);
        if self.storage_result(outcome).is_none() {
            return;
        }
        info!(?change, "changing the voters of the metadata quorum");
        self.lease.renew_at = self.now + self.settings.lease_renew_interval_ms;
        let voters = voters.into_iter().collect();
        self.write_lease(LeaseWriteKind::ChangeVoters, |view| LeaseView { voters, ..view.clone() });
    }

    /// The health of all voters and known brokers. `required_end` is the offset that a caught-up log has reached.
    fn replica_health(&self, required_end: Offset) -> Vec<ReplicaHealth> {
        let Role::Controller(state) = &self.role else { return Vec::new() };
        let rack = |voter: &Voter| self.brokers.get(&voter.broker_id).and_then(|broker| broker.rack.clone());
        let cordoned = |voter: &Voter| self.brokers.get(&voter.broker_id).is_some_and(|broker| broker.cordoned);
        let mut replicas = vec![ReplicaHealth {
            voter: self.voter,
            rack: rack(&self.voter),
            alive: true,
            must_replace: false,
            caught_up: true,
            cordoned: cordoned(&self.voter),
        }];
        let silent = state.voters.iter().filter(|voter| !state.followers.contains_key(voter));
        let silent_state = ReplicaState::new(state.started_at);
        let silent = silent.filter(|voter| **voter != self.voter).map(|voter| (voter, &silent_state));
        let log_end = self.storage.position().end;
        for (voter, replica) in state.followers.iter().chain(silent) {
            if self.brokers.contains_key(&voter.broker_id) || state.voters.contains(voter) {
                let is_replaced = self.is_replaced_by_new_directory(state, voter, replica.last_fetch_at);
                let session_ends_at = replica.last_alive_at(log_end) + self.settings.session_timeout_ms;
                let has_session = self.now <= session_ends_at;
                // One that fetches without progress counts as lost only after its session.
                let lost_at = replica.last_fetch_at.min(session_ends_at);
                replicas.push(ReplicaHealth {
                    voter: *voter,
                    rack: rack(voter),
                    alive: has_session && !is_replaced && !self.is_unreachable(voter.broker_id),
                    must_replace: is_replaced || self.now > lost_at + self.settings.replace_voter_after_ms,
                    caught_up: replica.acknowledged_end >= required_end,
                    cordoned: cordoned(voter),
                });
            }
        }
        ignore_cordons_of_all(&mut replicas);
        replicas
    }

    /// Whether the voter's data folder is permanently lost: its broker has registered another folder, which has fetched
    /// since. The registration alone does not prove it, as it may be older than the voter: a new folder may fetch, and
    /// become a voter, before it registers.
    fn is_replaced_by_new_directory(&self, state: &ControllerState, voter: &Voter, last_fetch_at: u64) -> bool {
        let registered = self.brokers.get(&voter.broker_id).and_then(|broker| broker.registered_directory);
        registered.is_some_and(|directory_id| {
            let present = Voter { broker_id: voter.broker_id, directory_id };
            present != *voter
                && state.followers.get(&present).is_some_and(|replica| replica.last_fetch_at > last_fetch_at)
        })
    }

    // === clean stop ===

    pub(super) fn resign(&mut self) {
        if !self.is_resigning() {
            self.resignation = Resignation::Requested;
        }
        let deadline = self.now + self.settings.candidate_timeout_ms;
        match &mut self.role {
            Role::Follower(_) => {}
            Role::Candidate(_) => self.abandon_candidacy("the broker stops"),
            Role::Controller(state) => state.release_deadline = Some(deadline),
        }
    }

    /// Releases the Lease once all its records are committed, or after the deadline.
    fn release_after_commit(&mut self) {
        let Role::Controller(state) = &self.role else { return };
        let deadline = state.release_deadline.unwrap_or(self.now);
        let all_committed = self.commit_end == self.storage.position().end;
        if !all_committed && !self.poll_deadline(deadline) {
            return;
        }
        if !self.holds_lease() {
            self.step_down("the broker stops");
            return;
        }
        let renew_at = self.lease.renew_at;
        if !self.lease.is_writing() && (all_committed && self.lease.is_reachable || self.poll_timer(renew_at)) {
            self.lease.renew_at = self.now + self.settings.retry_backoff_ms;
            self.release_lease();
        }
    }

    /// Tells the voters that the Lease is released, so that they need not wait for their watch.
    pub(super) fn send_end_quorum_epoch(&mut self, view: &LeaseView) {
        let voters = view.voters.iter().filter(|voter| **voter != self.voter);
        for broker in voters.map(|voter| voter.broker_id).collect::<Vec<_>>() {
            self.send_request(broker, MessageBody::EndQuorumEpoch(view.clone()));
        }
    }
}
