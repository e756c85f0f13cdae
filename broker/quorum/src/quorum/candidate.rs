// SPDX-License-Identifier: Apache-2.0
//! The candidate role: a member that holds the Lease, but is not yet the controller.
//!
//! The candidate collects promises, catches up, and appends its epoch record (docs/protocol/coordination.md,
//! "Promises", "Catching up", "Starting an epoch"). When it recovers a lost Lease, the order differs: it collects the
//! promises first and acquires the Lease last ("Lease recovery").

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerId, ControllerEpoch, LogPosition, Promise, Voter};
use tracing::{error, info, warn};

use super::controller::ControllerState;
use super::fetcher::Fetcher;
use super::lease_tracker::{LeaseWriteKind, ObservedLease};
use super::member::{QuorumMember, Role};
use super::message::{FetchPurpose, MessageBody, PromiseResponse};
use super::planted::PlantedBug;
use super::storage::QuorumStorage;
use super::{VoterSet, promise_quorum};
use crate::{LeaseChange, LeaseView};

/// The promises that a candidate needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum PromiseRequirement {
    /// A promise quorum of the voters.
    Quorum,
    /// A promise quorum that is also a majority of the voters. For a controller that repaired a lost Lease: another
    /// broker may have acquired the same epoch from the lost one, and of an even number of voters two promise quorums
    /// need not overlap.
    Majority,
    /// All of these brokers, in a recovery without a controller.
    All(VoterSet),
}

/// State of a candidate.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) epoch: ControllerEpoch,
    voters: VoterSet,
    requirement: PromiseRequirement,
    /// The commit point that the Lease records (coordination.md, "Older copies of a voter").
    recorded_commit: LogPosition,
    /// The promises of other voters, with the ends of their logs. Those do not change while the promise is the newest.
    promises: BTreeMap<Voter, LogPosition>,
    /// The voter from which the candidate catches up.
    pub(super) source: Option<BrokerId>,
    /// Sources that failed, and when they may be tried again.
    failed_sources: BTreeMap<BrokerId, u64>,
    request_at: u64,
    /// When the candidate last acquired the Lease, got a promise, or fetched records.
    pub(super) last_progress_at: u64,
    /// In a recovery, the object that the Lease replaces once the promises are there.
    pub(super) lease_base: Option<ObservedLease>,
    excluded_voters: BTreeSet<Voter>,
}

impl Candidate {
    /// The other brokers to request promises from, and how many promises of theirs are needed.
    fn required_promises(&self, me: Voter) -> (Vec<Voter>, usize) {
        let n = self.voters.len();
        let (set, needed) = match &self.requirement {
            PromiseRequirement::Quorum => (&self.voters, promise_quorum(n)),
            PromiseRequirement::Majority => (&self.voters, promise_quorum(n).max(n / 2 + 1)),
            PromiseRequirement::All(set) => (set, set.len() + usize::from(!set.contains(&me))),
        };
        (set.iter().copied().filter(|voter| *voter != me).collect(), needed - 1)
    }
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// Becomes candidate after acquiring the Lease.
    pub(super) fn become_candidate(&mut self, view: &LeaseView, requirement: PromiseRequirement) {
        if self.own_epoch().is_some() {
            self.step_down("it acquired the Lease with a higher epoch");
        }
        if self.is_resigning() {
            return; // The follower's timers release the Lease.
        }
        let me = self.me.clone();
        if !self.promise_epoch(view.epoch, &me) {
            let promised = self.storage.promised();
            if promised.epoch < view.epoch {
                warn!(
                    epoch = view.epoch,
                    "acquired the Lease, but cannot store the promise; leaving it to other voters"
                );
                // Long enough for another voter, and for few requests if the disk stays full.
                self.back_off(true, self.settings.session_timeout_ms);
                return;
            }
            warn!(epoch = view.epoch, ?promised, "acquired the Lease with an epoch below a promise; reading it again");
            self.request_lease_read();
            return;
        }
        self.observe_controller(&Promise { epoch: view.epoch, holder: Some(me) });
        self.fetcher.restart(self.now);
        self.lease.renew_at = self.now + self.settings.lease_renew_interval_ms;
        let voters: VoterSet = view.voters.iter().copied().collect();
        // An earlier recovery without the excluded voters acquired the Lease, and may have ended before its epoch
        // record was committed.
        let excluded_voters = if voters.is_disjoint(&self.excluded) { self.excluded.clone() } else { VoterSet::new() };
        let recorded_commit = view.committed;
        let recorded_commit =
            if self.planted.has(PlantedBug::RecordedCommitIgnored) { LogPosition::default() } else { recorded_commit };
        self.role = Role::Candidate(Candidate {
            epoch: view.epoch,
            voters,
            requirement,
            recorded_commit,
            promises: BTreeMap::new(),
            source: None,
            failed_sources: BTreeMap::new(),
            request_at: self.now,
            last_progress_at: self.now,
            lease_base: None,
            excluded_voters,
        });
    }

    /// Becomes candidate in a recovery, after all `members` have sent their status. Now each of them has to promise.
    pub(super) fn become_recovery_candidate(
        &mut self,
        epoch: ControllerEpoch,
        voters: VoterSet,
        members: VoterSet,
        lease_base: Option<LeaseView>,
        excluded_voters: BTreeSet<Voter>,
    ) {
        let me = self.me.clone();
        if !self.promise_epoch(epoch, &me) {
            return;
        }
        info!(epoch, ?members, "recovering the controller Lease; requesting promises from all known voters");
        self.observe_controller(&Promise { epoch, holder: Some(me) });
        self.fetcher.restart(self.now);
        self.role = Role::Candidate(Candidate {
            epoch,
            voters,
            requirement: PromiseRequirement::All(members),
            recorded_commit: LogPosition::default(),
            promises: BTreeMap::new(),
            source: None,
            failed_sources: BTreeMap::new(),
            request_at: self.now,
            last_progress_at: self.now,
            lease_base: Some(ObservedLease(lease_base)),
            excluded_voters,
        });
    }

    pub(super) fn candidate_timers(&mut self) {
        let Role::Candidate(candidate) = &self.role else { return };
        let (epoch, request_at, last_progress_at) = (candidate.epoch, candidate.request_at, candidate.last_progress_at);
        let (others, _) = candidate.required_promises(self.voter);
        let missing = others.into_iter().filter(|voter| !candidate.promises.contains_key(voter));
        let mut missing: BTreeSet<_> = missing.map(|voter| voter.broker_id).collect();
        missing.extend(self.brokers_that_may_have_commit());
        if !missing.is_empty() && self.poll_timer(request_at) {
            for broker in missing {
                self.send_request(broker, MessageBody::PromiseRequest(epoch));
            }
            let next = self.now + self.settings.retry_backoff_ms;
            if let Role::Candidate(candidate) = &mut self.role {
                candidate.request_at = next;
            }
        }
        if self.may_start_epoch() {
            self.acquire_lease_or_start_epoch();
            return;
        }
        if self.poll_timer(last_progress_at + self.settings.candidate_timeout_ms) {
            self.log_missing_commit();
            self.abandon_candidacy("no progress within the candidate timeout");
            return;
        }
        self.choose_catch_up_source();
        if let Role::Candidate(Candidate { source: Some(source), .. }) = &self.role {
            let source = *source;
            self.fetch_timers(source, FetchPurpose::CatchUp);
        }
    }

    fn acquire_lease_or_start_epoch(&mut self) {
        let Role::Candidate(candidate) = &self.role else { return };
        let Some(ObservedLease(base)) = candidate.lease_base.clone() else {
            self.start_epoch();
            return;
        };
        let (epoch, voters, last_progress_at) = (candidate.epoch, candidate.voters.clone(), candidate.last_progress_at);
        if self.poll_timer(last_progress_at + self.settings.candidate_timeout_ms) {
            self.abandon_candidacy("the Lease was not written within the candidate timeout");
            return;
        }
        let renew_at = self.lease.renew_at;
        if !self.lease.is_writing() && self.poll_timer(renew_at) {
            self.lease.renew_at = self.now + self.settings.retry_backoff_ms;
            let (holder, voters) = (Some(self.me.clone()), voters.into_iter().collect());
            let change = LeaseChange { epoch, holder, voters, committed: LogPosition::default() };
            self.write_lease_from(LeaseWriteKind::Repair, base, change);
        }
    }

    /// Whether enough voters have promised whose logs do not reach further than its own.
    fn may_start_epoch(&self) -> bool {
        let Role::Candidate(candidate) = &self.role else { return false };
        let own = self.storage.position();
        let (others, needed) = candidate.required_promises(self.voter);
        let needed = if self.planted.has(PlantedBug::PromiseQuorumOfOne) { 0 } else { needed };
        let has_caught_up = |voter: &&Voter| {
            if self.planted.has(PlantedBug::NoCatchUp) {
                return candidate.promises.contains_key(*voter);
            }
            candidate.promises.get(*voter).is_some_and(|position| *position <= own)
        };
        // Without the recorded commit point, it leads only if no other broker has a more advanced log.
        let is_most_advanced = || {
            candidate.promises.values().all(|position| *position <= own)
                && self.brokers_that_may_have_commit().is_empty()
        };
        others.iter().filter(has_caught_up).count() >= needed
            && (own >= candidate.recorded_commit || is_most_advanced())
    }

    /// The brokers that have not promised yet, if no known log reaches the commit point that the Lease records. Observers
    /// count too: the voters may all be older copies.
    fn brokers_that_may_have_commit(&self) -> BTreeSet<BrokerId> {
        let Role::Candidate(candidate) = &self.role else { return BTreeSet::new() };
        let own = self.storage.position();
        if candidate.promises.values().chain([&own]).any(|position| *position >= candidate.recorded_commit) {
            return BTreeSet::new();
        }
        let mut brokers = self.peers();
        for voter in candidate.promises.keys().chain(&self.excluded) {
            brokers.remove(&voter.broker_id);
        }
        brokers
    }

    /// Logs the brokers that a candidate with an older log has waited for in vain, once for each set of them.
    fn log_missing_commit(&mut self) {
        let Role::Candidate(candidate) = &self.role else { return };
        let brokers = self.brokers_that_may_have_commit();
        if !brokers.is_empty() && brokers != self.logged_awaited {
            let names: Vec<_> = brokers.iter().map(ToString::to_string).collect();
            warn!(
                brokers = names.join(", "),
                log_end = self.storage.position().end,
                committed_end = candidate.recorded_commit.end,
                "this broker lacks committed metadata; there is no controller until one of these brokers provides it"
            );
        }
        self.logged_awaited = brokers;
    }

    /// With enough promises but a log that is behind, catches up from the voter with the most advanced log.
    fn choose_catch_up_source(&mut self) {
        let own = self.storage.position();
        let now = self.now;
        let Role::Candidate(candidate) = &mut self.role else { return };
        let (others, needed) = candidate.required_promises(self.voter);
        if others.iter().filter(|voter| candidate.promises.contains_key(voter)).count() < needed {
            return;
        }
        let sources =
            candidate.promises.iter().filter(|(voter, _)| own < candidate.recorded_commit || others.contains(voter));
        let promised: Vec<_> = sources.map(|(voter, position)| (*position, voter.broker_id)).collect();
        if let Some(source) = candidate.source
            && promised.iter().any(|(position, broker)| *broker == source && *position > own)
        {
            return;
        }
        candidate.failed_sources.retain(|_, until| *until > now);
        let failed = &candidate.failed_sources;
        let best =
            promised.into_iter().filter(|(position, broker)| *position > own && !failed.contains_key(broker)).max();
        candidate.source = best.map(|(_, broker)| broker);
        let next_retry = failed.values().min().copied();
        if candidate.source.is_some() {
            self.fetcher.restart(now);
        } else if let Some(until) = next_retry {
            self.poll_timer(until);
        }
    }

    /// The source of a candidate did not respond, or has promised a higher epoch.
    pub(super) fn mark_source_failed(&mut self, broker: BrokerId) {
        let until = self.now + self.settings.request_timeout_ms;
        if let Role::Candidate(candidate) = &mut self.role
            && candidate.source == Some(broker)
        {
            candidate.source = None;
            candidate.failed_sources.insert(broker, until);
        }
    }

    pub(super) fn handle_promise_response(&mut self, voter: Voter, response: &PromiseResponse) {
        let (now, me) = (self.now, self.me.clone());
        if let Role::Candidate(candidate) = &mut self.role
            && candidate.epoch == response.epoch
            && response.granted
            && response.promised == (Promise { epoch: response.epoch, holder: Some(me) })
        {
            if candidate.promises.insert(voter, response.position).is_none() {
                candidate.last_progress_at = now;
            }
            return;
        }
        if response.promised.epoch > self.known_controller.epoch {
            self.observe_controller(&response.promised);
            self.request_lease_read();
        }
        self.resolve_conflicting_promise(&response.promised);
    }

    /// Steps down, releases the Lease, and backs off for a random time.
    pub(super) fn abandon_candidacy(&mut self, reason: &str) {
        let holds_lease = self.holds_lease();
        self.step_down(reason);
        self.back_off(holds_lease, self.settings.backoff_ms);
    }

    /// As follower, leaves the Lease to other voters for `pause_ms` and a random time.
    fn back_off(&mut self, must_release_lease: bool, pause_ms: u64) {
        let until = self.now + pause_ms + self.random.below(self.settings.backoff_ms);
        self.lease.renew_at = self.now;
        if let Some(follower) = self.follower_state() {
            follower.backoff_until = until;
            follower.must_release_lease = must_release_lease;
        }
    }

    /// Appends the epoch record and becomes controller. It is active once that record is committed.
    pub(super) fn start_epoch(&mut self) {
        let Role::Candidate(candidate) = &self.role else { return };
        let (epoch, voters) = (candidate.epoch, candidate.voters.clone());
        let excluded_voters = candidate.excluded_voters.clone();
        let epoch_start = self.storage.position().end;
        if self.storage.position() < candidate.recorded_commit {
            self.has_lost_commit = true;
            error!(
                log_end = epoch_start,
                committed_end = candidate.recorded_commit.end,
                "no broker has all metadata that the Lease records as committed, as after a restore of all volumes; \
                 continuing with the most advanced copy: later changes of the metadata are lost"
            );
        }
        let me = self.me.clone();
        let outcome = self.storage.append_epoch_record(epoch, &me, &excluded_voters);
        self.log_fails = outcome.is_err();
        if self.storage_result(outcome).is_none() {
            self.abandon_candidacy("the epoch record could not be appended");
            return;
        }
        let epoch_record_end = self.storage.position().end;
        info!(epoch, epoch_start, "appended the epoch record; waiting for its commit");
        self.fetcher = Fetcher::default();
        self.lease.renew_at = self.now + self.settings.lease_renew_interval_ms;
        self.role = Role::Controller(ControllerState::new(epoch, epoch_record_end, voters, self.now, excluded_voters));
        self.send_begin_quorum_epoch();
        self.advance_commit();
    }
}
