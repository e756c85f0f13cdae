// SPDX-License-Identifier: Apache-2.0
//! Exercises transaction coordinators that have been replaced but do not know it yet. It directs clients to them,
//! delivers late copies of requests to them, and checks their responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_model::TRANSACTIONS_TOPIC;
use odradek_transactions::TransactionRequest;

use super::World;
use crate::Happening;
use crate::cluster::message::{CallId, PeerContent, Request, Response};
use crate::cluster::process::Input;
use crate::network::Endpoint;

/// Chances per mille that EndTxn, and that another request, goes to a replaced coordinator if there is one. The latter is
/// low: the client then waits for an append that is never committed, and the coordinator answers no more from memory.
const MISDIRECTED: (u64, u64) = (600, 100);

/// The call of a late copy. No sender waits for its response.
const LATE_COPY: CallId = 1 << 60;

/// The last request that each broker has got as coordinator of a transactional id, and its call.
pub(super) type LastRequests = BTreeMap<(usize, Arc<str>), (CallId, TransactionRequest)>;

impl World {
    /// The broker that FindCoordinator names, from current or from old metadata. `None` leaves that to the client.
    pub(super) fn find_coordinator(&mut self, request: &Request) -> Option<usize> {
        let Request::Transaction(request) = request else { return None };
        if !self.profile.moves_coordinators || self.sim.is_healed() {
            return None;
        }
        let (id, journals) = (request.transactional_id(), &self.newest_image.topic(TRANSACTIONS_TOPIC)?.partitions);
        let leader = journals.get(journal_partition(id, journals.len() as i32) as usize)?.leader?.0 as usize;
        let coordinates =
            |broker: &usize| self.machines[*broker].process.as_ref().and_then(|p| p.coordinator_of(id)).is_some();
        let replaced = (0..self.machines.len()).filter(|broker| *broker != leader).find(coordinates);
        let chance =
            if matches!(request, TransactionRequest::EndTransaction(_)) { MISDIRECTED.0 } else { MISDIRECTED.1 };
        let replaced = replaced.filter(|_| self.sim.random.per_mille(chance));
        self.sim.tally.add(Happening::ReplacedCoordinatorAsked, u64::from(replaced.is_some()));
        replaced.or(Some(leader))
    }

    pub(super) fn note_coordinator_request(&mut self, broker: usize, input: &Input) {
        // The read barrier relies on a known set of replicas. Only in these runs it never changes.
        if !self.profile.moves_leaders {
            return;
        }
        let (call, requests) = match input {
            Input::Requested(_, call, Request::Transaction(request)) => (*call, std::slice::from_ref(request)),
            Input::Requested(_, call, Request::Peer(_, PeerContent::Verifications(requests))) => {
                (*call, requests.as_slice())
            }
            _ => return,
        };
        let Some(process) = &self.machines[broker].process else { return };
        for request in requests {
            if let Some((journal, leader_epoch)) = process.coordinator_of(request.transactional_id()) {
                self.oracle.successors.received(call, request, journal, (leader_epoch, broker));
                if self.profile.moves_coordinators && call & LATE_COPY == 0 {
                    self.last_requests
                        .insert((broker, Arc::clone(request.transactional_id())), (call, request.clone()));
                }
            }
        }
    }

    pub(super) fn check_coordinator_response(&mut self, call: CallId, response: &Response) {
        let outcome = self.oracle.successors.responded(call, response);
        // A successor that lacks records may have been elected without the knowledge of the in-sync replicas.
        if outcome.is_err() && !self.oracle.may_have_lost_transactions() {
            self.sim.check(outcome);
        }
        if matches!(response, Response::Transaction(_) | Response::Answers(..)) {
            self.send_late_copies();
        }
    }

    /// A coordinator whose successor is at work gets its last requests again, as if their senders had repeated them and the
    /// first attempts were late. It cannot tell them from requests about the next transaction, and knows them all.
    fn send_late_copies(&mut self) {
        let is_replaced = |(broker, id): &(usize, Arc<str>), _: &mut (CallId, TransactionRequest)| {
            let coordinator = self.machines[*broker].process.as_ref().and_then(|process| process.coordinator_of(id));
            coordinator.is_some_and(|(journal, epoch)| self.oracle.successors.has_successor(journal, (epoch, *broker)))
        };
        let late: Vec<_> = self.last_requests.extract_if(.., is_replaced).collect();
        for ((broker, _), (call, request)) in late {
            self.sim.tally.note(Happening::ReplacedCoordinatorAsked);
            let input = Input::Requested(Endpoint::Broker(broker), call | LATE_COPY, Request::Transaction(request));
            self.sim.schedule_input(0, self.sim.process(broker), input);
        }
    }
}
