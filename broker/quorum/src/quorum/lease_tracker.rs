// SPDX-License-Identifier: Apache-2.0
//! Reads, writes and observes the Lease, and decides which views of it to accept (docs/protocol/coordination.md,
//! "Unknown outcomes", "Stepping down", "Lease recovery").
//!
//! At most one read and one write are in flight. After a write whose outcome is unknown, the member reads the Lease. If
//! the sequence is unchanged, the write may still be on its way, so the member renews the Lease. Once the renewal has
//! succeeded, the earlier write can no longer take effect.

use odradek_model::{ControllerEpoch, LogPosition, Promise};
use tracing::{debug, info, warn};

use super::candidate::PromiseRequirement;
use super::effect::{LeaseCallId, QuorumEffect};
use super::member::{QuorumMember, Role};
use super::planted::PlantedBug;
use super::settings::QuorumSettings;
use super::storage::{LeaseRevision, QuorumStorage, StoredVoterSet, VoterSets};
use crate::{LeaseChange, LeaseView, ViewOrder, WriteOutcome};

/// The purpose of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LeaseWriteKind {
    /// Acquires the Lease.
    Acquire,
    /// Shows that the holder is alive, and settles an earlier write of unknown outcome.
    Renew,
    /// Adds or removes a voter.
    ChangeVoters,
    /// Releases the Lease, at a clean stop or after an abandoned candidacy.
    Release,
    /// Writes a lost Lease again, or one whose epoch a rollback has given to two holders.
    Repair,
}

#[derive(Debug)]
struct LeaseRead {
    call: LeaseCallId,
    /// The newest revision and controller known at the start. An older result means that the Lease is lost.
    known: Option<LeaseRevision>,
    controller: Promise,
}

#[derive(Debug)]
struct LeaseWrite {
    call: LeaseCallId,
    kind: LeaseWriteKind,
    base: Option<LeaseView>,
}

/// What a read found in place of a lost Lease: no object, or one that was replaced or rolled back.
#[derive(Clone, Debug)]
pub(super) struct ObservedLease(pub(super) Option<LeaseView>);

/// What a member knows about the Lease.
#[derive(Debug, Default)]
pub(super) struct LeaseTracker {
    /// The newest accepted view.
    pub(super) newest: Option<LeaseView>,
    /// When the Lease was first seen in the state of that view.
    pub(super) changed_at: u64,
    /// Set while the Lease is missing, replaced or rolled back.
    pub(super) lost: Option<ObservedLease>,
    /// When a call last succeeded.
    pub(super) answered_at: Option<u64>,
    /// Whether the last call succeeded.
    pub(super) is_reachable: bool,
    /// Failed reads since the last successful one.
    failed_reads: u32,
    /// The errors last logged as warnings. The same error is not logged again while an outage lasts.
    logged_read_error: Option<String>,
    logged_write_error: Option<String>,
    /// When a holder renews the Lease.
    pub(super) renew_at: u64,
    /// When the last write began.
    written_at: u64,
    read: Option<LeaseRead>,
    read_requested: bool,
    last_read_at: Option<u64>,
    write: Option<LeaseWrite>,
    /// A write failed, and the Lease was not read since. This broker does not acquire it before.
    pub(super) is_uncertain: bool,
    next_call: LeaseCallId,
}

impl LeaseTracker {
    /// Whether a write is in flight.
    pub(super) fn is_writing(&self) -> bool {
        self.write.is_some()
    }

    /// The pause after failed reads, while in contact with a controller. It doubles up to a bound, so that not all
    /// brokers send requests to an API server that has just recovered.
    fn read_backoff_ms(&self, settings: &QuorumSettings) -> u64 {
        let doublings = self.failed_reads.saturating_sub(1).min(16);
        (settings.retry_backoff_ms << doublings).min(settings.lease_read_backoff_max_ms)
    }
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// Requests a read that begins after this call.
    pub(super) fn request_lease_read(&mut self) {
        self.lease.read_requested = true;
    }

    pub(super) fn lease_timers(&mut self) {
        if self.lease.read.is_none() {
            let settings = &self.settings;
            let pause = if !self.lease.is_reachable && self.in_contact() {
                self.lease.read_backoff_ms(settings)
            } else if !self.lease.is_reachable {
                settings.retry_backoff_ms
            } else if self.lease.lost.is_some() || !self.in_contact() {
                2 * settings.retry_backoff_ms
            } else {
                settings.lease_poll_interval_ms
            };
            let at = match self.lease.last_read_at {
                Some(at) if !self.lease.read_requested => at + pause,
                // While the Lease is unreachable, requested reads back off too.
                Some(at) if !self.lease.is_reachable => at + pause,
                _ => self.now,
            };
            if self.poll_timer(at) {
                self.lease.read_requested = false;
                let call = self.new_call_id();
                let (known, controller) = (self.newest_revision(), self.known_controller.clone());
                self.lease.read = Some(LeaseRead { call, known, controller });
                self.effects.push(QuorumEffect::ReadLease(call));
            } else if let Some(expires_at) = self.contact_expires_at().filter(|at| *at > self.now) {
                // The pause changes when the contact with the controller expires.
                self.poll_timer(expires_at);
            }
        }
        if self.holds_lease()
            && !self.lease.is_writing()
            && self.lease.lost.is_none()
            && self.poll_timer(self.next_renewal_at())
        {
            self.lease.renew_at = self.now + self.settings.lease_renew_interval_ms;
            self.write_lease(LeaseWriteKind::Renew, Clone::clone);
        }
    }

    /// When the holder renews the Lease. It does so early if the Lease lacks its commit point, unless the Lease is
    /// unreachable or no other broker could lose records to an older copy of this one.
    fn next_renewal_at(&self) -> u64 {
        let recorded = self.lease.newest.as_ref().map(|view| view.committed);
        let is_early = self.commit_to_record() > recorded && self.lease.is_reachable && self.brokers.len() > 1;
        let early_at = self.lease.written_at + self.settings.lease_commit_interval_ms;
        if is_early { self.lease.renew_at.min(early_at) } else { self.lease.renew_at }
    }

    /// The commit point of an active controller, for the Lease. It is always in the controller's own epoch.
    pub(super) fn commit_to_record(&self) -> Option<LogPosition> {
        match &self.role {
            Role::Controller(state) if state.is_active => {
                Some(LogPosition { epoch: state.epoch, end: self.commit_end })
            }
            _ => None,
        }
    }

    /// Whether this candidate or controller holds the Lease with its own epoch, by the newest view.
    pub(super) fn holds_lease(&self) -> bool {
        match (&self.lease.newest, self.own_epoch()) {
            (Some(view), Some(epoch)) => view.epoch == epoch && view.holder.as_ref() == Some(&self.me),
            _ => false,
        }
    }

    fn new_call_id(&mut self) -> LeaseCallId {
        self.lease.next_call += 1;
        self.lease.next_call
    }

    /// Writes the newest view with a change.
    pub(super) fn write_lease(&mut self, kind: LeaseWriteKind, change: impl FnOnce(&LeaseView) -> LeaseView) {
        let base = self.lease.newest.clone().expect("a write is based on a view");
        let next = change(&base);
        let committed = self.commit_to_record().unwrap_or(base.committed);
        let change = LeaseChange { epoch: next.epoch, holder: next.holder, voters: next.voters, committed };
        self.write_lease_from(kind, Some(base), change);
    }

    /// Writes the Lease if it has not changed since `base`; without one, creates it.
    pub(super) fn write_lease_from(&mut self, kind: LeaseWriteKind, base: Option<LeaseView>, change: LeaseChange) {
        assert!(self.lease.write.is_none(), "one write at a time");
        let call = self.new_call_id();
        self.lease.written_at = self.now;
        self.lease.write = Some(LeaseWrite { call, kind, base: base.clone() });
        // In each epoch the sequence begins above those of all lower epochs, which have fewer than 2^32 writes.
        let base = base.map(|view| LeaseView { sequence: view.sequence.max(change.epoch << 32), ..view });
        self.effects.push(QuorumEffect::WriteLease { call, base, change });
    }

    pub(super) fn handle_lease_read(&mut self, call: LeaseCallId, outcome: Result<Option<LeaseView>, String>) {
        let Some(read) = self.lease.read.take_if(|read| read.call == call) else { return };
        self.lease.last_read_at = Some(self.now);
        match outcome {
            Err(error) => {
                if self.lease.logged_read_error.as_ref() == Some(&error) {
                    debug!(error, "controller Lease read failed; retrying");
                } else {
                    warn!(error, "controller Lease read failed; retrying");
                    self.lease.logged_read_error = Some(error);
                }
                self.lease.failed_reads = self.lease.failed_reads.saturating_add(1);
                self.lease.is_reachable = false;
            }
            Ok(found) => {
                self.record_lease_contact();
                self.clear_lease_errors();
                self.lease.is_uncertain = false;
                match found {
                    Some(view)
                        if self.is_acceptable(&view, read.known.as_ref(), read.controller.epoch)
                            && self.order_to_newest(&view) != Some(ViewOrder::Unordered) =>
                    {
                        // A newer view may have come during the read.
                        if self.order_to_newest(&view) != Some(ViewOrder::Older) {
                            self.apply_lease_view(view);
                        }
                        self.lease.lost = None;
                        if !self.storage.voter_sets().pending.is_empty() {
                            self.lease.renew_at = self.now;
                        }
                    }
                    // During the read a newer revision or controller became known, so the result proves nothing.
                    _ if self.newest_revision() != read.known || self.known_controller != read.controller => {
                        self.request_lease_read();
                    }
                    found => self.handle_lost_lease(found),
                }
            }
        }
    }

    pub(super) fn handle_lease_observed(&mut self, view: LeaseView) {
        match self.order_to_newest(&view) {
            // Only a client that is no broker changes the holder without raising the sequence.
            Some(ViewOrder::Same) => {
                if self.lease.newest.as_ref().is_some_and(|newest| newest.holder != view.holder) {
                    self.apply_lease_view(view);
                }
            }
            Some(ViewOrder::Newer) => self.apply_lease_view(view),
            Some(ViewOrder::Older) => {}
            // The first view, or a lost Lease: only a read shows the current state.
            Some(ViewOrder::Unordered) | None => self.request_lease_read(),
        }
    }

    pub(super) fn handle_lease_written(&mut self, call: LeaseCallId, outcome: Result<WriteOutcome, String>) {
        let Some(LeaseWrite { kind, base, .. }) = self.lease.write.take_if(|write| write.call == call) else { return };
        match outcome {
            Ok(WriteOutcome::Written(view)) => {
                self.record_lease_contact();
                if self.order_to_newest(&view) == Some(ViewOrder::Older) {
                    // A newer view came during the write.
                } else if base.is_none() {
                    // The sequence of a created Lease is 0, as if it was rolled back. So it has to be repaired as well.
                    self.lease.renew_at = self.now;
                    self.handle_lost_lease(Some(view));
                } else {
                    self.lease.lost = None;
                    self.apply_lease_view(view.clone());
                    self.handle_lease_write_success(kind, &view);
                }
                self.schedule_voter_check();
            }
            // A conflict may also be the response to a repeated request whose first attempt succeeded: read the Lease.
            Ok(WriteOutcome::Conflict) => {
                self.record_lease_contact();
                // A newer view that came during the write explains the conflict.
                self.lease.is_uncertain = self.lease.newest == base;
                self.request_lease_read();
            }
            Ok(WriteOutcome::Unknown(error)) => self.handle_lease_write_failure(kind, error, "unknown"),
            Err(error) => self.handle_lease_write_failure(kind, error, "not written"),
        }
    }

    fn handle_lease_write_failure(&mut self, kind: LeaseWriteKind, error: String, outcome: &str) {
        if self.lease.logged_write_error.as_ref() == Some(&error) {
            debug!(?kind, error, outcome, "controller Lease write failed; reading the Lease");
        } else {
            warn!(?kind, error, outcome, "controller Lease write failed; reading the Lease");
            self.lease.logged_write_error = Some(error);
        }
        self.lease.is_reachable = false;
        self.lease.is_uncertain = true;
        self.request_lease_read();
    }

    fn handle_lease_write_success(&mut self, kind: LeaseWriteKind, view: &LeaseView) {
        match kind {
            LeaseWriteKind::Acquire => self.become_candidate(view, PromiseRequirement::Quorum),
            LeaseWriteKind::Repair if matches!(&self.role, Role::Candidate(candidate) if candidate.epoch == view.epoch) =>
            {
                self.start_epoch();
            }
            LeaseWriteKind::Repair => self.become_candidate(view, PromiseRequirement::Majority),
            LeaseWriteKind::Release => self.send_end_quorum_epoch(view),
            LeaseWriteKind::Renew | LeaseWriteKind::ChangeVoters => {}
        }
    }

    /// Ends the logged outage after a successful read. A refused write does not show that the Lease can be read.
    fn clear_lease_errors(&mut self) {
        if self.lease.logged_read_error.is_some() || self.lease.logged_write_error.is_some() {
            info!(failed_reads = self.lease.failed_reads, "controller Lease read succeeded after failures");
        }
        (self.lease.logged_read_error, self.lease.logged_write_error, self.lease.failed_reads) = (None, None, 0);
    }

    fn record_lease_contact(&mut self) {
        self.lease.answered_at = Some(self.now);
        self.lease.is_reachable = true;
    }

    /// The revision of the newest view, else of the newest stored voter set.
    fn newest_revision(&self) -> Option<LeaseRevision> {
        let seen = self.lease.newest.as_ref().map(LeaseRevision::of);
        seen.or_else(|| self.storage.voter_sets().newest.as_ref().map(|set| set.revision.clone()))
    }

    fn order_to_newest(&self, view: &LeaseView) -> Option<ViewOrder> {
        self.lease.newest.as_ref().map(|newest| view.order(newest))
    }

    /// Whether the result of a read can follow the revision and epoch known at its start. Otherwise the Lease is lost.
    fn is_acceptable(&self, view: &LeaseView, known: Option<&LeaseRevision>, epoch: ControllerEpoch) -> bool {
        let log_is_empty = self.storage.position().end == 0;
        if view.voters.is_empty() && !(log_is_empty && known.is_none_or(|known| known.epoch == 0)) {
            return false;
        }
        view.epoch >= epoch && known.is_none_or(|known| known.is_followed_by(view))
    }

    fn handle_lost_lease(&mut self, found: Option<LeaseView>) {
        if self.lease.lost.is_none() {
            let known = self.newest_revision();
            warn!(?found, ?known, "controller Lease lost: it is missing, replaced or rolled back");
            // A controller repairs it at once.
            self.lease.renew_at = self.now;
        }
        match &mut self.role {
            Role::Candidate(candidate)
                if candidate.lease_base.is_some()
                    && found.as_ref().is_none_or(|found| found.epoch <= candidate.epoch) =>
            {
                candidate.lease_base = Some(ObservedLease(found.clone()));
            }
            Role::Candidate(_) => self.step_down("the Lease is lost"),
            Role::Controller(_) | Role::Follower(_) => {}
        }
        self.lease.lost = Some(ObservedLease(found));
    }

    /// Accepts the view as the newest one, and steps down if it names another holder or epoch.
    fn apply_lease_view(&mut self, view: LeaseView) {
        if self.lease.newest.as_ref().is_none_or(|newest| view.order(newest) != ViewOrder::Same) {
            self.lease.changed_at = self.now;
            self.lease.is_uncertain = false;
        }
        self.store_voters(&view);
        self.observe_controller(&Promise { epoch: view.epoch, holder: view.holder.clone() });
        let is_holder = view.holder.as_ref() == Some(&self.me);
        self.lease.newest = Some(view.clone());
        match &mut self.role {
            Role::Follower(_) => {}
            // In a recovery the candidate acquires the Lease last, in place of any view of a lower epoch.
            Role::Candidate(candidate) if candidate.lease_base.is_some() => {
                if candidate.epoch > view.epoch {
                    candidate.lease_base = Some(ObservedLease(Some(view)));
                }
            }
            Role::Candidate(candidate) => {
                if !is_holder || candidate.epoch != view.epoch {
                    self.step_down("the Lease has another holder or epoch");
                }
            }
            Role::Controller(state) => {
                if !is_holder || state.epoch != view.epoch || !view.voters.contains(&self.voter) {
                    self.step_down("the Lease has another holder or epoch");
                } else {
                    state.voters = view.voters.iter().copied().collect();
                    self.advance_commit();
                }
            }
        }
    }

    /// Stores the view's voters, and removes the pending sets whose outcome the view shows.
    fn store_voters(&mut self, view: &LeaseView) {
        if view.voters.is_empty() {
            return;
        }
        let sets = self.storage.voter_sets();
        let revision = LeaseRevision::of(view);
        let is_undecided =
            |set: &&StoredVoterSet| set.revision.uid == revision.uid && set.revision.order() >= revision.order();
        let pending: Vec<_> = sets.pending.iter().filter(is_undecided).cloned().collect();
        let pending = if self.planted.has(PlantedBug::PendingForgottenAfterRead) { Vec::new() } else { pending };
        let voters = view.voters.iter().copied().collect();
        // Renewals with the same voters are not stored. But if writes were missed, the Lease may have had other
        // voters in between. Then the revision is stored again. Otherwise those other voters would seem newer than
        // the stored ones, should the Lease be rolled back to them.
        let is_next = |sequence: i64| revision.sequence <= sequence + 1;
        let seen = self.lease.newest.as_ref().filter(|seen| seen.uid == revision.uid && seen.epoch == revision.epoch);
        let is_stored = sets.newest.as_ref().is_some_and(|newest| {
            newest.revision.uid == revision.uid
                && newest.revision.epoch == revision.epoch
                && newest.voters == voters
                && (is_next(newest.revision.sequence) || seen.is_some_and(|seen| is_next(seen.sequence)))
        });
        if is_stored && pending.len() == sets.pending.len() {
            return;
        }
        let newest = if is_stored { sets.newest.clone() } else { Some(StoredVoterSet { revision, voters }) };
        let outcome = self.storage.store_voter_sets(VoterSets { newest, pending });
        self.storage_result(outcome);
    }

    /// Releases the Lease. Its epoch and voters stay.
    pub(super) fn release_lease(&mut self) {
        info!("releasing the controller Lease");
        self.write_lease(LeaseWriteKind::Release, |view| LeaseView { holder: None, ..view.clone() });
    }

    /// The epoch of the next acquisition.
    pub(super) fn next_epoch(&self) -> ControllerEpoch {
        self.lease.newest.as_ref().map_or(0, |view| view.epoch) + 1
    }
}
