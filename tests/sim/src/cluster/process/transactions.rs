// SPDX-License-Identifier: Apache-2.0
//! Delivers requests to this broker's transaction coordinators, and sends the verification requests of this broker's
//! partitions to the coordinators.
//!
//! As in the server, [`VerificationSender`] and [`SharedResponses`] make the decisions about verifications.

use std::sync::Arc;

use odradek_groups::{GroupCoordinator, GroupError, GroupRequest, TxnOffsetCommit};
use odradek_metadata::Image;
use odradek_model::{LeaderEpoch, ProducerId, TRANSACTIONS_TOPIC, TopicIdPartition};
use odradek_partition::{AppendError, AppendOutcome, CheckVerdict, TransactionCheck, TransactionRefusal};
use odradek_transactions::{
    AddPartitions, Answer, SendMarkers, SharedResponses, TopicPartitions, TransactionCoordinator, TransactionError,
    TransactionRequest, TransactionResponse, TransactionSettings, VERIFICATION_TIMEOUT_MS, VerificationLane,
    VerificationRequest, VerificationSender,
};

use super::control::Purpose;
use super::coordinators::{Coordinators, Hosted, Waiting, journal_of};
use super::read_barrier::BarrierRead;
use super::{Input, Output, Process};
use crate::cluster::message::{CallId, Caller, Request, Response, TransactionalOffsets};
use crate::cluster::profile::Planted;
use crate::network::Endpoint;

/// `transaction.abort.timed.out.transaction.cleanup.interval.ms`, shorter than Kafka's default.
const ABORT_INTERVAL_MS: i64 = 1_000;
/// Producer ids from here on are for transactional ids.
const FIRST_PRODUCER_ID: u64 = 1 << 61;

/// A client's request with offsets.
type WaitingOffsets = ((Endpoint, CallId), TxnOffsetCommit);

/// The verifications that this broker requests, and those that it answers.
#[derive(Debug)]
pub(super) struct Verifications {
    sender: VerificationSender<PendingVerification>,
    responses: SharedResponses<Caller, Answer>,
}

impl Verifications {
    pub(super) fn new(planted: Option<Planted>) -> Self {
        let mut responses = SharedResponses::for_verifications();
        if let Some(Planted::Transactions(bug)) = planted {
            responses.plant(bug);
        }
        Self { sender: VerificationSender::default(), responses }
    }
}

/// A verification of a replica for a transaction coordinator.
#[derive(Debug)]
struct PendingVerification {
    key: TopicIdPartition,
    /// The number of the replica: it may have been closed and opened again since.
    replica: u64,
    check: TransactionCheck,
    /// Offsets that wait for the answer.
    offsets: Option<WaitingOffsets>,
}

impl Hosted for TransactionCoordinator {
    fn coordinators(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.transactions
    }

    fn settings(process: &Process) -> TransactionSettings {
        let planted_bug = if let Some(Planted::Transactions(bug)) = process.planted { Some(bug) } else { None };
        TransactionSettings {
            abort_interval_ms: ABORT_INTERVAL_MS,
            first_epoch: process.first_producer_epoch,
            planted: odradek_model::Planted { bug: planted_bug },
            ..TransactionSettings::default()
        }
    }

    fn act(process: &mut Process, markers: SendMarkers, leader_epoch: LeaderEpoch) {
        process.add_markers(markers, leader_epoch);
    }

    fn respond(
        process: &mut Process,
        to: Waiting,
        response: TransactionResponse,
        journal: (TopicIdPartition, LeaderEpoch),
    ) {
        if matches!(response, TransactionResponse::Unconfirmed(_)) {
            process.read_behind_barrier(journal, BarrierRead::Transaction(to, response));
        } else {
            process.respond_about_transaction(to, response);
        }
    }
}

impl Process {
    // === coordinators ===

    /// The journal and the leader epoch in which this broker believes that it coordinates the transactional id.
    pub(in crate::cluster) fn coordinator_of(&self, transactional_id: &str) -> Option<(TopicIdPartition, LeaderEpoch)> {
        let journal = journal_of::<TransactionCoordinator>(&self.applied, transactional_id)?;
        Some((journal, self.transactions.get(journal)?.leader_epoch()))
    }

    /// Hands a request of a client or a partition to the coordinator of the transactional id.
    pub(super) fn handle_transaction_request(&mut self, waiting: Waiting, mut request: TransactionRequest) {
        // The server gets one only when the coordinator asks for it.
        let spare = Some((FIRST_PRODUCER_ID | self.number()) as ProducerId);
        match &mut request {
            TransactionRequest::InitProducerId(request) => request.spare_producer_id = spare,
            TransactionRequest::EndTransaction(request) => request.spare_producer_id = spare,
            TransactionRequest::AddPartitions(AddPartitions { partitions, .. })
                if !exist(&self.applied, partitions) =>
            {
                let refused = request.error_response(TransactionError::CoordinatorNotAvailable);
                return self.respond_about_transaction(waiting, refused);
            }
            TransactionRequest::AddPartitions(_) | TransactionRequest::VerifyPartitions(_) => {}
        }
        let refused = request.error_response(TransactionError::NotCoordinator);
        let key = journal_of::<TransactionCoordinator>(&self.applied, request.transactional_id());
        if let Err(waiting) = self.request_coordinator::<TransactionCoordinator>(key, request, waiting) {
            self.respond_about_transaction(waiting, refused);
        }
    }

    pub(super) fn respond_about_transaction(&mut self, to: Waiting, response: TransactionResponse) {
        match to {
            Waiting::Call(from, call) => self.respond(from, call, Response::Transaction(response)),
            Waiting::Verification(part, id) => {
                let (is_success, now) = (response.is_decided(), self.monotonic());
                let answers = self.verifications.responses.complete(&part, (id, response), is_success, now);
                self.send_answers(answers);
            }
            Waiting::Marker(_) => unreachable!("this journal has no transactions"),
        }
    }

    /// Starts to answer the verifications of a broker.
    pub(super) fn handle_verifications(&mut self, from: Endpoint, call: CallId, requests: &[TransactionRequest]) {
        let journals = requests.iter().map(|request| {
            let journal = journal_of::<TransactionCoordinator>(&self.applied, request.transactional_id());
            (TRANSACTIONS_TOPIC.into(), journal.map_or(0, |key| key.partition))
        });
        let (journals, now) = (journals.collect(), self.monotonic());
        let begun = self.verifications.responses.begin((from, call), journals, now);
        self.out.push(Output::After(begun.wait_ms as u64, Input::VerificationsExpired(begun.number)));
        for part in begun.parts {
            let request = requests[part.index].clone();
            self.handle_transaction_request(
                Waiting::Verification(part, Arc::clone(request.transactional_id())),
                request,
            );
        }
    }

    pub(super) fn expire_verifications(&mut self, request: u64) {
        let now = self.monotonic();
        let answers = self.verifications.responses.expire(request, now);
        self.send_answers(answers);
    }

    fn send_answers(&mut self, answers: Option<(Caller, Vec<Option<Answer>>)>) {
        if let Some(((from, call), answers)) = answers {
            self.respond(from, call, Response::Answers(answers.into_iter().flatten().collect()));
        }
    }

    // === partitions ===

    /// Passes offsets to the coordinator of the group once the transaction includes its journal.
    pub(super) fn commit_in_transaction(&mut self, (from, call): (Endpoint, CallId), offsets: TransactionalOffsets) {
        let TransactionalOffsets { transactional_id, version, commit } = offsets;
        let key = journal_of::<GroupCoordinator>(&self.applied, &commit.group_id).filter(|_| self.is_serving);
        let replica = key.and_then(|key| Some((key, self.replicas.get_mut(&key)?)));
        let Some((key, replica)) = replica else {
            return self.respond(from, call, Response::Group(Err(GroupError::NotCoordinator)));
        };
        let verdict = match replica.partition.check_transaction(&transactional_id, commit.producer, version) {
            Ok(check) => check.map_or(CheckVerdict::Confirmed, CheckVerdict::AskAgain),
            Err(error) => CheckVerdict::Refused(error),
        };
        self.continue_commit(key, ((from, call), commit), verdict);
    }

    fn continue_commit(&mut self, key: TopicIdPartition, offsets: WaitingOffsets, verdict: CheckVerdict) {
        let ((from, call), commit) = offsets;
        let error = match verdict {
            CheckVerdict::Confirmed => {
                let group = Arc::clone(&commit.group_id);
                return self.call_group_coordinator(from, call, &group, GroupRequest::CommitInTransaction(commit));
            }
            CheckVerdict::AskAgain(check) => return self.ask_coordinator(key, check, Some(((from, call), commit))),
            CheckVerdict::Refused(AppendError::Transaction(
                TransactionRefusal::Concurrent | TransactionRefusal::CoordinatorUnavailable,
            )) => GroupError::CoordinatorLoadInProgress,
            // It stands for all errors after which the client has to abort.
            CheckVerdict::Refused(AppendError::Transaction(_)) => GroupError::ProducerFenced,
            CheckVerdict::Refused(_) => GroupError::NotCoordinator,
        };
        self.respond(from, call, Response::Group(Err(error)));
    }

    /// Asks the coordinator whether a transaction includes a partition of this broker, or to include it.
    pub(super) fn ask_coordinator(
        &mut self,
        key: TopicIdPartition,
        check: TransactionCheck,
        offsets: Option<WaitingOffsets>,
    ) {
        let Some((topic, replica)) = self.replicas.get(&key).map(|replica| (replica.topic.clone(), replica.number))
        else {
            return;
        };
        let journal = journal_of::<TransactionCoordinator>(&self.applied, &check.transactional_id);
        let coordinator = journal.and_then(|key| self.applied.partition(key)?.leader);
        let verification = PendingVerification { key, replica, check: check.clone(), offsets };
        if self.random.per_mille(self.refusals.verification) {
            return self.handle_answer(verification, Err(TransactionRefusal::CoordinatorUnavailable));
        }
        self.verifications.sender.add(verification, check, ((*topic).into(), key.partition), coordinator);
    }

    /// Sends the verifications that are due, and passes answers on; returns false if there is nothing to do.
    pub(super) fn send_verifications(&mut self) -> bool {
        let (requests, answers) = (self.verifications.sender.take_requests(), self.verifications.sender.take_answers());
        let has_acted = !requests.is_empty() || !answers.is_empty();
        for VerificationRequest { lane, transactions } in requests {
            self.call(
                lane.0,
                Request::Verifications(transactions),
                Purpose::Verifications(lane),
                VERIFICATION_TIMEOUT_MS as u64,
            );
        }
        for (verification, answer) in answers {
            self.handle_answer(verification, answer);
        }
        has_acted
    }

    /// Handles the response to the verifications of a lane; `None` if there was none.
    pub(super) fn handle_answers(&mut self, lane: VerificationLane, answers: Option<&[Answer]>) {
        self.verifications.sender.responded(lane, answers);
    }

    fn handle_answer(&mut self, verification: PendingVerification, answer: Result<(), TransactionRefusal>) {
        let PendingVerification { key, replica: number, check, offsets } = verification;
        let Some(replica) = self.replicas.get_mut(&key).filter(|replica| replica.number == number) else {
            if let Some(((from, call), _)) = offsets {
                self.respond(from, call, Response::Group(Err(GroupError::NotCoordinator)));
            }
            return;
        };
        let completed = replica.partition.complete_transaction_check(&check, answer);
        let offsets = offsets.map(|offsets| (offsets, replica.partition.check_verdict(&check, answer)));
        for AppendOutcome { token, result } in completed.refused {
            if let (Some(operation), Err(error)) = (self.tokens.remove(&token), result) {
                self.complete_append(operation, Err(error));
            }
        }
        if let Some(next) = completed.next {
            self.ask_coordinator(key, next, None);
        }
        self.write_queued(key);
        if let Some((offsets, verdict)) = offsets {
            self.continue_commit(key, offsets, verdict);
        }
    }
}

fn exist(image: &Image, partitions: &TopicPartitions) -> bool {
    partitions.iter().all(|(topic, indexes)| {
        let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
        indexes.iter().all(|index| (*index as usize) < count)
    })
}
