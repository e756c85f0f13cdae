// SPDX-License-Identifier: Apache-2.0
//! The read barrier of the coordinators, which delays a read until other replicas have confirmed that the coordinator's
//! log has no newer leader.
//!
//! The barrier applies to offset fetches, and to the responses that transaction coordinators give from memory. The
//! server does the same (`broker/coordinator-tasks/src/offset_read.rs`, `replication/read_barrier.rs`).

use std::collections::BTreeMap;

use odradek_groups::{GroupError, GroupRequest};
use odradek_model::{LeaderEpoch, TopicIdPartition};
use odradek_replication::{ConfirmationRequest, LeadershipCheck, LeadershipConfirmations, READ_WAIT_MS, ReadToken};
use odradek_transactions::TransactionResponse;

use super::Process;
use super::control::Purpose;
use super::coordinators::Waiting;
use crate::cluster::message::{CallId, Request, Response};
use crate::network::Endpoint;

/// The server's timeout of a confirmation.
const TIMEOUT_MS: u64 = READ_WAIT_MS as u64 / 2;

/// What waits for the confirmation.
#[derive(Debug)]
pub(super) enum BarrierRead {
    /// The request of a group.
    Offsets((Endpoint, CallId), String, GroupRequest),
    /// The response of a transaction coordinator.
    Transaction(Waiting, TransactionResponse),
}

#[derive(Debug)]
struct DelayedRead {
    key: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    read: BarrierRead,
}

#[derive(Debug, Default)]
pub(super) struct ReadBarrier {
    confirmations: LeadershipConfirmations,
    reads: BTreeMap<ReadToken, DelayedRead>,
    due: Option<u64>,
}

impl ReadBarrier {
    pub(super) fn wake_at(&self) -> Option<u64> {
        self.due
    }
}

impl Process {
    /// Reads at once if no other leader can have committed records, otherwise once that is confirmed.
    pub(super) fn read_behind_barrier(
        &mut self,
        (key, leader_epoch): (TopicIdPartition, LeaderEpoch),
        read: BarrierRead,
    ) {
        let quorum = self.replicas.get(&key).map(|replica| replica.partition.read_quorum(Some(leader_epoch)));
        if let Some(Ok(quorum)) = quorum
            && quorum.is_met(|_| false)
        {
            self.finish_read(read);
            return;
        }
        let now = self.monotonic();
        let token = self.read_barrier.confirmations.add_read(key, leader_epoch, now);
        let read = DelayedRead { key, leader_epoch, read };
        self.read_barrier.reads.insert(token, read);
    }

    /// Finishes confirmed reads and sends requests for others; returns false if there was nothing to do.
    pub(super) fn run_read_barrier(&mut self) -> bool {
        if self.read_barrier.reads.is_empty() {
            return false;
        }
        let now = self.monotonic();
        let replicas = &self.replicas;
        let quorum =
            |key, leader_epoch| replicas.get(&key).and_then(|r| r.partition.read_quorum(Some(leader_epoch)).ok());
        let actions = self.read_barrier.confirmations.next_actions(now, quorum);
        self.read_barrier.due = actions.due.map(|due| due.0 as u64);
        let has_acted = !actions.finished.is_empty() || !actions.requests.is_empty();
        for (token, check) in actions.finished {
            let Some(read) = self.read_barrier.reads.remove(&token) else { continue };
            let DelayedRead { key, leader_epoch, read } = read;
            if check == LeadershipCheck::Confirmed {
                self.finish_read(read);
                continue;
            }
            match read {
                BarrierRead::Offsets((from, call), group, request)
                    if self.groups.get(key).is_some_and(|present| present.leader_epoch() != leader_epoch) =>
                {
                    self.handle_group_request(from, call, &group, request);
                }
                // The server closes the connection, and the client looks for the coordinator again.
                BarrierRead::Offsets((from, call), ..) => {
                    self.respond(from, call, Response::Group(Err(GroupError::NotCoordinator)));
                }
                BarrierRead::Transaction(to, response) => {
                    self.respond_about_transaction(to, response.after_barrier(false));
                }
            }
        }
        for request in actions.requests {
            let partitions = request.partitions.iter().map(|(key, _)| *key).collect();
            let to = request.to;
            self.call(to, Request::ConfirmLeadership(partitions), Purpose::Confirmation(request), TIMEOUT_MS);
        }
        has_acted
    }

    fn finish_read(&mut self, read: BarrierRead) {
        match read {
            BarrierRead::Offsets((from, call), group, request) => {
                self.call_group_coordinator(from, call, &group, request);
            }
            BarrierRead::Transaction(to, response) => self.respond_about_transaction(to, response.after_barrier(true)),
        }
    }

    /// Responds with the leader epochs of the replicas here.
    pub(super) fn report_leader_epochs(&mut self, from: Endpoint, call: CallId, partitions: &[TopicIdPartition]) {
        let epoch_of = |key: &TopicIdPartition| Some((*key, self.replicas.get(key)?.partition.leader_epoch()));
        let known = partitions.iter().filter_map(epoch_of).filter(|(_, epoch)| *epoch >= 0).collect();
        self.respond(from, call, Response::ConfirmLeadership(known));
    }

    pub(super) fn handle_confirmation(
        &mut self,
        request: &ConfirmationRequest,
        epochs: Option<&BTreeMap<TopicIdPartition, LeaderEpoch>>,
    ) {
        let now = self.monotonic();
        match epochs {
            Some(epochs) => self.read_barrier.confirmations.handle_response(request, epochs, now),
            None => self.read_barrier.confirmations.handle_failure(request, now),
        }
    }
}
