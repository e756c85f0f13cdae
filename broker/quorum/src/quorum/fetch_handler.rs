// SPDX-License-Identifier: Apache-2.0
//! Handles fetches of other brokers: compares the logs, and sends the batches that follow, or the snapshot.

use odradek_model::{BrokerId, BrokerIncarnation, Promise, Voter};

use super::member::{QuorumMember, Role};
use super::message::{
    FetchOutcome, FetchPurpose, FetchRequest, FetchResponse, MessageBody, RequestId, SnapshotRequest, SnapshotResponse,
};
use super::storage::QuorumStorage;

impl<S: QuorumStorage> QuorumMember<S> {
    pub(super) fn handle_fetch_request(
        &mut self,
        sender: &BrokerIncarnation,
        voter: Voter,
        request: RequestId,
        fetch: &FetchRequest,
    ) {
        let from = sender.broker_id;
        match fetch.purpose {
            FetchPurpose::CatchUp => {
                let outcome = if self.has_promised(sender, &fetch.accepted) {
                    self.read_log_after(fetch)
                } else {
                    FetchOutcome::NotController
                };
                self.respond_to_fetch(from, request, outcome);
            }
            FetchPurpose::Follow => {
                self.observe_controller(&fetch.accepted);
                match &self.role {
                    Role::Controller(_) => self.handle_follower_fetch(voter, request, fetch),
                    Role::Candidate(_) => self.respond_to_fetch(from, request, FetchOutcome::NotYetController),
                    Role::Follower(_) => self.respond_to_fetch(from, request, FetchOutcome::NotController),
                }
            }
        }
    }

    /// Whether the sender is the candidate that this broker has promised its epoch to, so that the log does not change
    /// while the candidate catches up.
    fn has_promised(&self, sender: &BrokerIncarnation, accepted: &Promise) -> bool {
        self.storage.promised() == accepted && accepted.holder.as_ref() == Some(sender)
    }

    pub(super) fn respond_to_fetch(&mut self, to: BrokerId, request: RequestId, outcome: FetchOutcome) {
        let response =
            FetchResponse { controller: self.known_controller.clone(), commit_end: self.commit_end, outcome };
        self.send_message(to, request, MessageBody::FetchResponse(response));
    }

    /// Reads the batches after the position, if it is in this log. Each epoch has one controller, which only
    /// appends. So logs that have the same position have the same records below it.
    pub(super) fn read_log_after(&mut self, fetch: &FetchRequest) -> FetchOutcome {
        let position = fetch.position;
        let start = self.storage.start();
        if position.end < start.end || position.epoch < start.epoch {
            return FetchOutcome::SnapshotRequired { position: start, bytes: self.storage.snapshot_bytes() };
        }
        let epoch_end = self.storage.epoch_end(position.epoch);
        if epoch_end.epoch != position.epoch || epoch_end.end < position.end {
            return FetchOutcome::Diverging(epoch_end);
        }
        if position.end == self.storage.position().end {
            return FetchOutcome::Batches(Vec::new());
        }
        let outcome = self.read_batches_or_part(position.end, fetch.at, fetch.flow.max_bytes);
        if let Some(outcome) = self.storage_result(outcome) {
            return outcome;
        }
        self.log_fails = true;
        FetchOutcome::NotController
    }

    pub(super) fn handle_snapshot_request(
        &mut self,
        sender: &BrokerIncarnation,
        voter: Voter,
        request: RequestId,
        fetch: &SnapshotRequest,
    ) {
        let from = sender.broker_id;
        let is_allowed = match fetch.purpose {
            FetchPurpose::CatchUp => self.has_promised(sender, &fetch.accepted),
            FetchPurpose::Follow => {
                matches!(&self.role, Role::Controller(state)
                    if fetch.accepted == (Promise { epoch: state.epoch, holder: Some(self.me.clone()) }))
            }
        };
        let start = self.storage.start();
        let bytes_total = self.storage.snapshot_bytes();
        if !is_allowed {
            self.respond_to_fetch(from, request, FetchOutcome::NotController);
        } else if fetch.position != start || fetch.at >= bytes_total {
            // A newer snapshot has replaced the requested one.
            self.respond_to_fetch(
                from,
                request,
                FetchOutcome::SnapshotRequired { position: start, bytes: bytes_total },
            );
        } else {
            if fetch.purpose == FetchPurpose::Follow {
                self.record_snapshot_fetch(voter, fetch);
            }
            let max_bytes = self.settings.max_response_bytes.min(fetch.flow.max_bytes);
            let outcome = self.storage.read_snapshot(fetch.at, max_bytes);
            let Some(bytes) = self.storage_result(outcome) else { return };
            let controller = self.known_controller.clone();
            let part = SnapshotResponse { controller, position: start, at: fetch.at, bytes };
            self.send_message(from, request, MessageBody::SnapshotResponse(part));
        }
    }
}
