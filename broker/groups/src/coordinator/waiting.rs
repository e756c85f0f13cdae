// SPDX-License-Identifier: Apache-2.0
//! Holds the requests that must wait for appends in flight: an OffsetFetch that asks for stable offsets (KIP-447), and
//! deletions. Each request waits for at most `offsets.commit.timeout.ms`.

use odradek_coordinator::{AppendToken, RequestToken};
use odradek_model::MonotonicTime;

use super::{GroupCoordinator, Timer};
use crate::GroupError;
use crate::messages::{GroupRequest, GroupResponse};

#[derive(Debug)]
pub(super) struct WaitingRequest {
    /// The last append whose outcome the request needs.
    after: AppendToken,
    deadline: MonotonicTime,
    pub(super) token: RequestToken,
    pub(super) request: GroupRequest,
}

impl GroupCoordinator {
    /// When a wait for the journal that starts now ends.
    pub(super) fn journal_deadline(&self) -> MonotonicTime {
        MonotonicTime(self.now.0.saturating_add(self.settings.offsets_commit_timeout_ms))
    }

    /// Continues the request once the outcomes of all present appends are known. It does not wait for an append that is
    /// already overdue, so the waits for the groups of one request do not add up.
    pub(super) fn wait_for_appends(&mut self, token: RequestToken, request: GroupRequest) {
        let is_overdue = self.in_flight.values().next().is_some_and(|oldest| oldest.deadline <= self.now);
        match self.in_flight.keys().next_back() {
            Some(last) if !is_overdue => {
                let deadline = self.journal_deadline();
                self.waiting.push_back(WaitingRequest { after: *last, deadline, token, request });
                self.schedule_waiting_timeout();
            }
            _ => self.stop_waiting(token, &request),
        }
    }

    /// Continues the requests whose appends have their outcome.
    pub(super) fn continue_waiting_requests(&mut self) {
        let first_in_flight = self.in_flight.keys().next().copied();
        let is_ready = |waiting: &&WaitingRequest| first_in_flight.is_none_or(|first| first > waiting.after);
        let ready = self.waiting.iter().take_while(is_ready).count();
        if ready == 0 {
            return;
        }
        for WaitingRequest { token, request, .. } in self.waiting.drain(..ready).collect::<Vec<_>>() {
            match request {
                GroupRequest::Fetch(fetch) => {
                    let response = self.read_committed_offsets(&fetch, false);
                    self.reply(token, GroupResponse::Fetch(response));
                }
                request => self.serve(token, request),
            }
        }
        self.schedule_waiting_timeout();
    }

    pub(super) fn handle_waiting_timeout(&mut self) {
        let now = self.now;
        while let Some(waiting) = self.waiting.pop_front_if(|waiting| waiting.deadline <= now) {
            self.stop_waiting(waiting.token, &waiting.request);
        }
        self.schedule_waiting_timeout();
    }

    /// Responds although appends are in flight. OffsetFetch refuses only the partitions that these may change: clients
    /// handle an error of the whole group badly (decision 7).
    fn stop_waiting(&mut self, token: RequestToken, request: &GroupRequest) {
        let response = match request {
            GroupRequest::Fetch(fetch) => GroupResponse::Fetch(self.read_committed_offsets(fetch, true)),
            request => request.error_response(GroupError::CoordinatorNotAvailable),
        };
        self.reply(token, response);
    }

    fn schedule_waiting_timeout(&mut self) {
        match self.waiting.front() {
            Some(first) => self.timers.schedule(Timer::Waiting, first.deadline),
            None => self.timers.cancel(&Timer::Waiting),
        }
    }
}
