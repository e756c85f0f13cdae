// SPDX-License-Identifier: Apache-2.0
//! The quorum member: its role, its contact with the controller and other brokers, message dispatch, and timers.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerId, BrokerIncarnation, ControllerEpoch, LogPosition, Offset, ProbeOutcome, Promise, Voter};
use thiserror::Error;
use tracing::{error, info, warn};

use super::batch_parts::OutgoingBatches;
use super::candidate::Candidate;
use super::controller::ControllerState;
use super::effect::{KnownBroker, QuorumEffect, QuorumInput};
use super::fetcher::Fetcher;
use super::follower::Follower;
use super::lease_tracker::LeaseTracker;
use super::message::{FetchOutcome, Message, MessageBody, RequestId, StatusResponse};
use super::planted::{Planted, PlantedBug};
use super::random::Random;
use super::silence::SilenceCheck;
use super::storage::{QuorumStorage, StorageError};
use super::{QuorumSettings, VoterSet};

/// Rounds of timers in one call. A Lease read, an abandoned candidacy, a fetch and a status request may follow from
/// each other, and each sets its next time later than now. More rounds are an endless loop.
const MAX_TIMER_ROUNDS: usize = 32;

/// The role of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberRole {
    /// It follows the controller, or looks for one.
    Follower,
    /// It holds the Lease, or requests promises in order to recover a lost Lease, and catches up.
    Candidate,
    /// It has appended its epoch record. It is active once that record is committed.
    Controller,
}

/// State of a member, for metrics and probes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberStatus {
    pub role: MemberRole,
    /// Whether it is the active controller: its epoch record is committed.
    pub is_active: bool,
    /// The newest controller that it knows, which may be itself.
    pub controller: Promise,
    /// Whether it is in contact with that controller.
    pub in_contact: bool,
    /// The end of its log.
    pub position: LogPosition,
    /// The end of the records that it knows to be committed.
    pub commit_end: Offset,
    /// The newest voters that it knows.
    pub voters: VoterSet,
    /// When a call of the Lease last succeeded, in the caller's milliseconds. If this is old, a holder cannot renew.
    pub lease_answered_at: Option<u64>,
    /// Whether the Lease is missing, replaced or rolled back (coordination.md, "Lease recovery").
    pub lease_is_lost: bool,
}

/// Why records were not appended.
#[derive(Debug, Error)]
pub enum AppendError<E> {
    /// This broker is not the active controller, or is resigning.
    #[error("this broker is not the controller")]
    NotController,
    /// The log failed. If the error is fatal, [`QuorumEffect::Stop`] follows; otherwise the log is unchanged.
    #[error("{0}")]
    Storage(E),
}

/// Contact with another broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Contact {
    pub(super) last_contact_at: Option<u64>,
    pub(super) probe_started_at: Option<u64>,
    /// The last probe did not reach the broker, and no message came since.
    pub(super) unreachable: bool,
    /// When a probe after a silence got no response; `None` after a message.
    pub(super) silent_at: Option<u64>,
    /// When the last probe or check ended. The next one is not at once.
    pub(super) checked_at: u64,
    /// The controller's check in progress.
    pub(super) check: Option<SilenceCheck>,
    /// [`QuorumEffect::Silent`] was returned, and no message came since.
    pub(super) is_reported: bool,
}

#[derive(Debug)]
pub(super) enum Role {
    Follower(Follower),
    Candidate(Candidate),
    Controller(ControllerState),
}

/// Progress of a clean stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Resignation {
    None,
    /// The Lease is to be released.
    Requested,
    /// The Lease is released, or another broker's; [`QuorumEffect::Resigned`] was returned.
    Done,
}

/// Contact with the controller, as it was last logged.
#[derive(Clone, Copy, Debug)]
enum ContactState {
    Unknown,
    InContact,
    LostAt(u64),
}

/// One broker's member of the metadata quorum; [`super`] describes how to drive it.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, none of which excludes another")]
pub struct QuorumMember<S: QuorumStorage> {
    pub(super) settings: QuorumSettings,
    pub(super) me: BrokerIncarnation,
    pub(super) voter: Voter,
    pub(super) storage: S,
    pub(super) random: Random,
    pub(super) planted: Planted,
    pub(super) now: u64,
    pub(super) brokers: BTreeMap<BrokerId, KnownBroker>,
    /// By broker; bounded by the known brokers and the voters.
    pub(super) contacts: BTreeMap<BrokerId, Contact>,
    /// The brokers that this one probes for a controller, with its request, and since when.
    pub(super) witnessed: BTreeMap<BrokerId, (BrokerId, RequestId, u64)>,
    /// The highest known epoch and, once known, its controller. Responses of lower epochs are discarded
    /// (coordination.md, "Committed reads").
    pub(super) known_controller: Promise,
    /// When that controller last sent a message, or when this process first learned of it.
    pub(super) controller_contact_at: Option<u64>,
    contact_state: ContactState,
    pub(super) commit_end: Offset,
    pub(super) lease: LeaseTracker,
    pub(super) fetcher: Fetcher,
    pub(super) outgoing_batches: OutgoingBatches,
    pub(super) role: Role,
    pub(super) image_is_loaded: bool,
    pub(super) resignation: Resignation,
    /// Whether the disk refused the last append to the log, or a read since, usually because it is full.
    pub(super) log_fails: bool,
    /// When this broker, if it is cordoned or cannot write its log, may hand over the Lease again.
    pub(super) next_handover_at: u64,
    /// Voters that an administrator excluded as permanently lost.
    pub(super) excluded: BTreeSet<Voter>,
    /// The voters last logged as missing for a recovery.
    pub(super) logged_missing: BTreeSet<Voter>,
    /// The brokers last logged as awaited for committed records.
    pub(super) logged_awaited: BTreeSet<BrokerId>,
    /// See [`Self::take_lost_commit`].
    pub(super) has_lost_commit: bool,
    pub(super) effects: Vec<QuorumEffect>,
    next_request: RequestId,
    stopped: bool,
    wake_at: u64,
    timer_fired: bool,
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// A member with the state in its storage. `random_seed` must differ between processes.
    ///
    /// # Panics
    /// If `me` and `voter` are different brokers.
    pub fn new(settings: QuorumSettings, me: BrokerIncarnation, voter: Voter, storage: S, random_seed: u64) -> Self {
        assert_eq!(me.broker_id, voter.broker_id, "one broker");
        let mut random = Random::new(random_seed);
        let next_request = random.next();
        let known_controller = storage.promised().clone();
        let commit_end = storage.start().end;
        Self {
            settings,
            me,
            voter,
            storage,
            random,
            planted: Planted::default(),
            now: 0,
            brokers: BTreeMap::new(),
            contacts: BTreeMap::new(),
            witnessed: BTreeMap::new(),
            known_controller,
            controller_contact_at: None,
            contact_state: ContactState::Unknown,
            commit_end,
            lease: LeaseTracker::default(),
            fetcher: Fetcher::default(),
            outgoing_batches: OutgoingBatches::default(),
            role: Role::Follower(Follower::default()),
            image_is_loaded: false,
            resignation: Resignation::None,
            log_fails: false,
            next_handover_at: 0,
            excluded: BTreeSet::new(),
            logged_missing: BTreeSet::new(),
            logged_awaited: BTreeSet::new(),
            has_lost_commit: false,
            effects: Vec::new(),
            next_request,
            stopped: false,
            wake_at: 0,
            timer_fired: false,
        }
    }

    /// Switches a planted bug on.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// Handles an input and returns the effects to carry out. `now_ms` never goes back.
    pub fn handle(&mut self, now_ms: u64, input: QuorumInput) -> Vec<QuorumEffect> {
        if self.stopped {
            return Vec::new();
        }
        self.now = self.now.max(now_ms);
        self.outgoing_batches.expire(self.now.saturating_sub(self.settings.session_timeout_ms));
        match input {
            QuorumInput::Tick => {}
            QuorumInput::Brokers(brokers) => {
                self.brokers = brokers.into_iter().map(|broker| (broker.broker_id, broker)).collect();
                let kept = |id: &BrokerId| self.brokers.contains_key(id);
                self.contacts.retain(|id, _| kept(id));
                self.witnessed.retain(|id, _| kept(id));
            }
            QuorumInput::ImageLoaded => self.image_is_loaded = true,
            QuorumInput::LeaseObserved(view) => self.handle_lease_observed(view),
            QuorumInput::LeaseRead(call, outcome) => self.handle_lease_read(call, outcome),
            QuorumInput::LeaseWritten(call, outcome) => self.handle_lease_written(call, outcome),
            QuorumInput::Received(message) => self.handle_message(message),
            QuorumInput::ConnectionLost(broker) => self.handle_connection_lost(broker),
            QuorumInput::Probed(broker, outcome) => self.handle_probe_result(broker, outcome),
            QuorumInput::Resign => self.resign(),
            QuorumInput::ExcludeVoters(excluded) => {
                if !excluded.is_empty() {
                    let voters: Vec<_> = excluded.iter().map(ToString::to_string).collect();
                    warn!(
                        voters = voters.join(", "),
                        "voters excluded from Lease recovery by administrator; metadata that only they have may be lost"
                    );
                }
                self.excluded = excluded;
            }
        }
        self.run_timers();
        self.take_effects()
    }

    /// Appends records of the active controller. They are committed once [`QuorumEffect::Committed`] reaches the
    /// returned end. If [`QuorumEffect::SteppedDown`] comes first, the outcome is unknown.
    ///
    /// # Errors
    /// Returns [`AppendError::NotController`] if this member is not the active controller or is resigning, and
    /// [`AppendError::Storage`] if the log rejects the records or cannot store them. A fatal storage error stops the
    /// member.
    pub fn append(
        &mut self,
        now_ms: u64,
        records: &S::Records,
    ) -> Result<(Offset, Vec<QuorumEffect>), AppendError<S::Error>> {
        self.now = self.now.max(now_ms);
        let epoch = match &self.role {
            Role::Controller(state) if state.is_active && !self.is_resigning() && !self.stopped => state.epoch,
            _ => return Err(AppendError::NotController),
        };
        let appended = self.storage.append(epoch, records);
        self.log_fails = appended.as_ref().is_err_and(|error| !error.is_refusal());
        if let Err(error) = appended {
            if error.is_fatal() {
                self.stop(format!("the metadata log failed: {error}"));
            }
            return Err(AppendError::Storage(error));
        }
        let end = self.storage.position().end;
        self.advance_commit();
        self.run_timers();
        Ok((end, self.take_effects()))
    }

    /// When to call [`Self::handle`] with [`QuorumInput::Tick`] at the latest.
    pub fn wake_at(&self) -> u64 {
        self.wake_at
    }

    /// Effects that a failed [`Self::append`] left.
    pub fn take_effects(&mut self) -> Vec<QuorumEffect> {
        let mut effects = std::mem::take(&mut self.effects);
        if let Some(stop) = effects.iter().position(|effect| matches!(effect, QuorumEffect::Stop(_))) {
            effects.truncate(stop + 1);
        }
        effects
    }

    /// Whether this member has started an epoch without records that the Lease showed as committed, since the last call.
    pub fn take_lost_commit(&mut self) -> bool {
        std::mem::take(&mut self.has_lost_commit)
    }

    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// The storage, for the caller to write snapshots. Only the member changes the log.
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.storage
    }

    /// The member's state.
    pub fn status(&self) -> MemberStatus {
        let (role, is_active) = match &self.role {
            Role::Follower(_) => (MemberRole::Follower, false),
            Role::Candidate(_) => (MemberRole::Candidate, false),
            Role::Controller(state) => (MemberRole::Controller, state.is_active),
        };
        MemberStatus {
            role,
            is_active,
            controller: self.known_controller.clone(),
            in_contact: self.in_contact(),
            position: self.storage.position(),
            commit_end: self.commit_end,
            voters: self.known_voters(),
            lease_answered_at: self.lease.answered_at,
            lease_is_lost: self.lease.lost.is_some(),
        }
    }

    // === contact with other brokers ===

    /// Whether this broker is in contact with the controller of the highest known epoch (coordination.md, "Acquiring
    /// the Lease"). A controller is in contact with itself. The sole voter follows no other controller.
    pub(super) fn in_contact(&self) -> bool {
        match (&self.role, &self.known_controller.holder) {
            (Role::Controller(_), _) => true,
            (_, Some(holder)) if holder.broker_id != self.me.broker_id && !self.is_sole_voter() => {
                self.contact_expires_at().is_some_and(|expires_at| self.now < expires_at)
                    && !self.is_unreachable(holder.broker_id)
                    && !self.is_silent_controller(holder.broker_id)
            }
            _ => false,
        }
    }

    /// Logs when contact with the controller is lost or restored. Other brokers may not notice such a network fault.
    fn log_contact_change(&mut self) {
        let Promise { epoch, holder } = &self.known_controller;
        self.contact_state = match (self.in_contact(), self.contact_state) {
            (true, ContactState::Unknown) => ContactState::InContact,
            (true, ContactState::LostAt(lost_at)) => {
                info!(epoch, ?holder, lost_ms = self.now - lost_at, "contact with the controller restored");
                ContactState::InContact
            }
            (false, ContactState::InContact) => {
                info!(epoch, ?holder, "contact with the controller lost");
                ContactState::LostAt(self.now)
            }
            (_, unchanged) => unchanged,
        };
    }

    /// When the contact with the controller expires, unless it sends a message before.
    pub(super) fn contact_expires_at(&self) -> Option<u64> {
        self.controller_contact_at.map(|contact_at| contact_at + self.settings.session_timeout_ms + 1)
    }

    pub(super) fn is_unreachable(&self, broker: BrokerId) -> bool {
        self.contacts.get(&broker).is_some_and(|contact| contact.unreachable)
    }

    /// Records a newer epoch or its controller. A candidate or controller of a lower epoch steps down (coordination.md,
    /// "Stepping down").
    pub(super) fn observe_controller(&mut self, controller: &Promise) {
        let known = &self.known_controller;
        let is_newer = controller.epoch > known.epoch
            || (controller.epoch == known.epoch && known.holder.is_none() && controller.holder.is_some());
        if !is_newer {
            return;
        }
        self.known_controller = controller.clone();
        self.controller_contact_at = Some(self.now);
        if let Some(holder) = &controller.holder
            && let Some(contact) = self.contacts.get_mut(&holder.broker_id)
        {
            contact.unreachable = false;
        }
        self.fetcher.restart(self.now);
        if self.own_epoch().is_some_and(|own| own < controller.epoch) {
            self.step_down("there is a higher epoch");
        }
    }

    /// Renews the contact with the controller, if the sender is the known one.
    pub(super) fn record_controller_contact(&mut self, sender: &BrokerIncarnation) {
        if self.known_controller.holder.as_ref() == Some(sender) {
            self.controller_contact_at = Some(self.now);
        }
    }

    /// The epoch in which this broker is candidate or controller.
    pub(super) fn own_epoch(&self) -> Option<ControllerEpoch> {
        match &self.role {
            Role::Follower(_) => None,
            Role::Candidate(candidate) => Some(candidate.epoch),
            Role::Controller(state) => Some(state.epoch),
        }
    }

    /// The voters in the newest view of the Lease, else the newest stored set.
    pub(super) fn known_voters(&self) -> VoterSet {
        match &self.lease.newest {
            Some(view) => view.voters.iter().copied().collect(),
            None => self.storage.voter_sets().newest.as_ref().map_or_default(|set| set.voters.clone()),
        }
    }

    fn handle_connection_lost(&mut self, broker: BrokerId) {
        self.fetcher.connection_lost(broker, self.now + self.settings.retry_backoff_ms);
        self.exclude_from_pre_vote(broker);
        if !self.brokers.contains_key(&broker) && !self.contacts.contains_key(&broker) {
            return;
        }
        let contact = self.contacts.entry(broker).or_default();
        if contact.probe_started_at.is_none() && !contact.unreachable {
            contact.probe_started_at = Some(self.now);
            self.effects.push(QuorumEffect::Probe(broker));
        }
    }

    fn handle_probe_result(&mut self, broker: BrokerId, outcome: ProbeOutcome) {
        self.respond_to_probe_request(broker, outcome);
        let Some(contact) = self.contacts.get_mut(&broker) else { return };
        let Some(started_at) = contact.probe_started_at.take() else { return };
        // A message that came after the probe began is newer than its outcome.
        let responded = contact.last_contact_at.is_some_and(|contact_at| contact_at > started_at);
        if responded {
            return;
        }
        self.record_probe(broker, started_at, outcome);
        if outcome != ProbeOutcome::Unreachable {
            return;
        }
        self.contacts.entry(broker).or_default().unreachable = true;
        if self.known_controller.holder.as_ref().is_some_and(|holder| holder.broker_id == broker) {
            // Acquiring the Lease on an old view would be refused.
            self.request_lease_read();
        }
        self.schedule_voter_check();
    }

    // === messages ===

    fn handle_message(&mut self, message: Message) {
        let from = message.sender.broker_id;
        if from == self.me.broker_id {
            warn!(sender = %message.sender, "ignored a quorum message with this broker's own id");
            return;
        }
        let voter = message.voter();
        if self.brokers.contains_key(&from) || self.known_voters().contains(&voter) {
            let now = self.now;
            let contact = self.contacts.entry(from).or_default();
            *contact = Contact {
                last_contact_at: Some(now),
                probe_started_at: contact.probe_started_at,
                checked_at: contact.checked_at,
                ..Contact::default()
            };
        }
        let Message { sender, request, body, .. } = message;
        if self.known_controller.holder.as_ref().is_some_and(|holder| holder.broker_id == from && *holder != sender) {
            // Another process of the controller's broker: the controller has died, though its address responds. If this
            // is a late message of an earlier process, the controller's next response restores the contact.
            self.controller_contact_at = None;
        }
        match body {
            MessageBody::PromiseRequest(_) | MessageBody::StatusRequest if self.abstains() => {}
            MessageBody::FetchRequest(fetch) => self.handle_fetch_request(&sender, voter, request, &fetch),
            MessageBody::FetchResponse(response) => self.handle_fetch_response(&sender, request, response),
            MessageBody::SnapshotRequest(fetch) => self.handle_snapshot_request(&sender, voter, request, &fetch),
            MessageBody::SnapshotResponse(response) => self.handle_snapshot_response(&sender, request, &response),
            MessageBody::PromiseRequest(epoch) => self.handle_promise_request(&sender, request, epoch),
            MessageBody::PromiseResponse(response) => self.handle_promise_response(voter, &response),
            MessageBody::StatusRequest => {
                let response = self.status_response();
                self.send_message(from, request, MessageBody::StatusResponse(Box::new(response)));
            }
            MessageBody::StatusResponse(response) => self.handle_status_response(voter, request, *response),
            MessageBody::ProbeRequest(broker) => self.handle_probe_request(from, request, broker),
            MessageBody::ProbeResponse { broker, is_alive } => self.handle_probe_response(request, broker, is_alive),
            // The controller has to learn of the higher epoch (coordination.md, "Stepping down"). Perhaps only this
            // broker saw the view of the Lease with that epoch, before a rollback, and it follows no lower epoch.
            MessageBody::BeginQuorumEpoch(epoch) if epoch < self.known_controller.epoch => {
                self.respond_to_fetch(from, request, FetchOutcome::NotController);
            }
            MessageBody::BeginQuorumEpoch(epoch) => {
                self.observe_controller(&Promise { epoch, holder: Some(sender.clone()) });
                // Only responses renew the contact: a controller that receives nothing still announces itself.
                if self.planted.has(PlantedBug::AnnouncementRenewsContact) {
                    self.record_controller_contact(&sender);
                }
                if self.known_controller.holder.as_ref() == Some(&sender) {
                    self.fetcher.epoch_began(self.now);
                }
                self.check_announced_holder(&sender, request, epoch);
            }
            MessageBody::EndQuorumEpoch(view) => self.handle_lease_observed(view),
        }
    }

    /// Whether a clean stop was requested.
    pub(super) fn is_resigning(&self) -> bool {
        self.resignation != Resignation::None
    }

    pub(super) fn status_response(&self) -> StatusResponse {
        StatusResponse {
            controller: self.in_contact().then(|| self.known_controller.clone()),
            promised: self.storage.promised().clone(),
            position: self.storage.position(),
            voter_sets: self.storage.voter_sets().clone(),
        }
    }

    /// Sends a request and returns its id.
    pub(super) fn send_request(&mut self, to: BrokerId, body: MessageBody) -> RequestId {
        let request = self.new_request_id();
        self.send_message(to, request, body);
        request
    }

    /// An id for a request that is sent to several brokers.
    pub(super) fn new_request_id(&mut self) -> RequestId {
        self.next_request = self.next_request.wrapping_add(1);
        self.next_request
    }

    pub(super) fn send_message(&mut self, to: BrokerId, request: RequestId, body: MessageBody) {
        let message = Message { sender: self.me.clone(), directory_id: self.voter.directory_id, request, body };
        self.effects.push(QuorumEffect::Send(to, message));
    }

    /// All known brokers and voters, except this one.
    pub(super) fn peers(&self) -> BTreeSet<BrokerId> {
        let mut peers: BTreeSet<_> = self.brokers.keys().copied().collect();
        peers.extend(self.known_voters().iter().map(|voter| voter.broker_id));
        peers.remove(&self.me.broker_id);
        peers
    }

    // === stepping down and stopping ===

    /// Becomes a follower. Delayed fetches are refused; uncommitted records may be lost.
    pub(super) fn step_down(&mut self, reason: &str) {
        let role = std::mem::replace(&mut self.role, Role::Follower(Follower::default()));
        self.fetcher = Fetcher::default();
        self.fetcher.restart(self.now);
        match role {
            Role::Follower(_) => {}
            Role::Candidate(candidate) => info!(epoch = candidate.epoch, reason, "stepped down as candidate"),
            Role::Controller(state) => {
                info!(epoch = state.epoch, reason, "stepped down as controller");
                self.effects.push(QuorumEffect::SteppedDown(state.epoch));
                for (broker, fetch) in state.delayed_fetches {
                    self.respond_to_fetch(broker, fetch.request, FetchOutcome::NotController);
                }
            }
        }
    }

    /// The value, or `None` after an error. A fatal error stops the process.
    pub(super) fn storage_result<T>(&mut self, outcome: Result<T, S::Error>) -> Option<T> {
        match outcome {
            Ok(value) => Some(value),
            Err(error) if error.is_fatal() => {
                self.stop(format!("the metadata log failed: {error}"));
                None
            }
            Err(error) => {
                warn!(%error, "metadata log call failed; retrying");
                None
            }
        }
    }

    pub(super) fn stop(&mut self, reason: String) {
        if !self.stopped {
            error!(reason, "the metadata quorum cannot continue; stopping the broker");
            self.stopped = true;
            self.wake_at = u64::MAX;
            self.effects.push(QuorumEffect::Stop(reason));
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    // === timers ===

    /// Whether the time has come. If it has, all timers run once more; if not, the member wakes up at that time.
    pub(super) fn poll_timer(&mut self, at: u64) -> bool {
        if self.now >= at {
            self.timer_fired = true;
            true
        } else {
            self.wake_at = self.wake_at.min(at);
            false
        }
    }

    /// As [`Self::poll_timer`], but without another round of timers once the time has come.
    pub(super) fn poll_deadline(&mut self, at: u64) -> bool {
        self.now >= at || self.poll_timer(at)
    }

    fn run_timers(&mut self) {
        for _ in 0..MAX_TIMER_ROUNDS {
            self.wake_at = u64::MAX;
            self.timer_fired = false;
            if self.stopped {
                return;
            }
            let role = std::mem::discriminant(&self.role);
            self.log_contact_change();
            self.lease_timers();
            match &self.role {
                Role::Follower(_) => self.follower_timers(),
                Role::Candidate(_) => self.candidate_timers(),
                Role::Controller(_) => self.controller_timers(),
            }
            // A new role has other timers.
            if !self.timer_fired && role == std::mem::discriminant(&self.role) {
                return;
            }
        }
        panic!("the timers of a quorum member fire without end");
    }
}
