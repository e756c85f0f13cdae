// SPDX-License-Identifier: Apache-2.0
//! Promises epochs to candidates and controllers (docs/protocol/coordination.md, "Promises").
//!
//! A broker that is the sole voter never promises an epoch to another broker. If another broker nevertheless acts as
//! controller or candidate, the Lease must have been rolled back while two voters were cut off from each other: the
//! first voter acquired the Lease, the rollback undid that, and the second voter then removed the first from the voter
//! set. The sole voter's log contains all committed records, so the sole voter carries on, with an epoch above the one
//! that the other broker claims.

use odradek_model::{BrokerId, BrokerIncarnation, ControllerEpoch, Promise};
use tracing::warn;

use super::member::{QuorumMember, Role};
use super::message::{MessageBody, PromiseResponse, RequestId};
use super::storage::QuorumStorage;

fn conflicts(promised: &Promise, epoch: ControllerEpoch, controller: &BrokerIncarnation) -> bool {
    promised.epoch == epoch && promised.holder.as_ref().is_some_and(|holder| holder != controller)
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// Whether this broker is the sole voter, with no change of voters pending.
    pub(super) fn is_sole_voter(&self) -> bool {
        self.storage.voter_sets().has_sole_voter(self.voter)
    }

    pub(super) fn handle_promise_request(
        &mut self,
        candidate: &BrokerIncarnation,
        request: RequestId,
        epoch: ControllerEpoch,
    ) {
        let granted = epoch > 0 && self.promise_epoch(epoch, candidate);
        if self.is_stopped() {
            return;
        }
        if granted {
            self.observe_controller(&Promise { epoch, holder: Some(candidate.clone()) });
            self.record_controller_contact(candidate);
        } else if self.is_sole_voter() && epoch > self.known_controller.epoch {
            self.observe_controller(&Promise { epoch, holder: None });
            self.request_lease_read();
        }
        self.send_promise_response(candidate.broker_id, request, epoch, granted);
    }

    fn send_promise_response(&mut self, to: BrokerId, request: RequestId, epoch: ControllerEpoch, granted: bool) {
        let promised = self.storage.promised().clone();
        let response = PromiseResponse { epoch, granted, promised, position: self.storage.position() };
        self.send_message(to, request, MessageBody::PromiseResponse(response));
    }

    /// Handles the announcement of an epoch for which this broker knows another holder. After a promise to that one it can
    /// never follow the controller, and tells it so.
    pub(super) fn check_announced_holder(
        &mut self,
        controller: &BrokerIncarnation,
        request: RequestId,
        epoch: ControllerEpoch,
    ) {
        if conflicts(self.storage.promised(), epoch, controller) {
            self.send_promise_response(controller.broker_id, request, epoch, false);
        } else if conflicts(&self.known_controller, epoch, controller) {
            // It has only seen the other holder in the Lease, before a rollback. Observers get no request for a promise.
            self.promise_epoch(epoch, controller);
        }
    }

    /// Moves on to a higher epoch if another broker cannot follow this one. An active controller stays active until the Lease
    /// is written. Needs no timer, since the next announcement gets the same response.
    pub(super) fn resolve_conflicting_promise(&mut self, promised: &Promise) {
        let Role::Controller(state) = &self.role else { return };
        if !conflicts(promised, state.epoch, &self.me) || self.lease.lost.is_some() || self.is_resigning() {
            return;
        }
        if !state.is_active {
            // It may be one of two controllers, so only the checks of an ordinary election allow it another epoch.
            if self.now >= state.started_at + self.settings.candidate_timeout_ms {
                self.step_down("a broker has promised this epoch to another holder");
            }
        } else if self.holds_lease() && !self.lease.is_writing() && !self.lease.is_uncertain {
            warn!(?promised, "a broker has promised this epoch to another holder");
            self.write_repaired_lease(self.lease.newest.clone());
        }
    }

    /// Stores the promise. Returns whether the epoch is promised to the holder.
    pub(super) fn promise_epoch(&mut self, epoch: ControllerEpoch, holder: &BrokerIncarnation) -> bool {
        if *holder != self.me && self.is_sole_voter() {
            warn!(epoch, %holder, "refused to promise an epoch: this broker is the sole voter");
            return false;
        }
        let outcome = self.storage.promise(epoch, holder);
        let promised = self.storage_result(outcome).unwrap_or(false);
        let known = &self.known_controller;
        if promised && known.epoch == epoch && known.holder.as_ref() != Some(holder) {
            // This broker now follows no other holder in this epoch. It can know another one if a client that is
            // no broker raised the epoch in the Lease, which was then rolled back.
            self.known_controller.holder = Some(holder.clone());
            self.controller_contact_at = Some(self.now);
            self.fetcher.restart(self.now);
        }
        promised
    }
}
