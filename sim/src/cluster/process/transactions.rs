// SPDX-License-Identifier: Apache-2.0
//! Requests to the transaction coordinators of this broker, and the questions of its partitions for coordinators, as in the
//! server (`transactions/questions.rs`). Here each question is a request of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_groups::{GroupCoordinator, GroupError, GroupRequest, TxnOffsetCommit};
use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, ProducerId, TopicIdPartition, TransactionVersion};
use odradek_partition::{AppendOutcome, TransactionCheck, TransactionRefusal};
use odradek_transactions::{
    AddPartitions, SendMarkers, TopicPartitions, TransactionCoordinator, TransactionError, TransactionRequest,
    TransactionResponse, TransactionSettings, VerifyPartitions,
};

use super::Process;
use super::control::Purpose;
use super::coordinators::{Coordinators, Hosted, Waiting, journal_of};
use super::read_barrier::BarrierRead;
use crate::cluster::message::{CallId, Request, Response, TransactionalOffsets};
use crate::cluster::profile::Planted;
use crate::network::Endpoint;

/// The server's timeout of a question.
const TIMEOUT_MS: u64 = 5_000;
/// `transaction.abort.timed.out.transaction.cleanup.interval.ms`, shorter than Kafka's default.
const ABORT_INTERVAL_MS: i64 = 1_000;
/// Producer ids from here on are for transactional ids.
const FIRST_PRODUCER_ID: u64 = 1 << 61;

/// A question of a replica for a transaction coordinator.
#[derive(Debug)]
pub(super) struct TransactionQuestion {
    key: TopicIdPartition,
    /// The number of the replica: it may have been closed and opened again since.
    replica: u64,
    check: TransactionCheck,
    /// Offsets that wait for the answer.
    offsets: Option<((Endpoint, CallId), TxnOffsetCommit)>,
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
            planted_bug,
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
        let Waiting::Call(from, call) = to else { unreachable!("this journal has no transactions") };
        let is_verified = matches!(response, TransactionResponse::Verified(Ok(_)));
        if is_verified && process.planted != Some(Planted::VerifiedWithoutBarrier) {
            // Another coordinator may have ended the transaction.
            process.read_behind_barrier((from, call), journal, BarrierRead::Verification(response));
        } else {
            process.respond(from, call, Response::Transaction(response));
        }
    }
}

impl Process {
    /// Hands a request of a client or a partition to the coordinator of the transactional id.
    pub(super) fn handle_transaction_request(&mut self, from: Endpoint, call: CallId, mut request: TransactionRequest) {
        // The server gets one only when the coordinator asks for it.
        let spare = Some((FIRST_PRODUCER_ID | self.number()) as ProducerId);
        match &mut request {
            TransactionRequest::InitProducerId(request) => request.spare_producer_id = spare,
            TransactionRequest::EndTransaction(request) => request.spare_producer_id = spare,
            TransactionRequest::AddPartitions(AddPartitions { partitions, .. })
                if !exist(&self.applied, partitions) =>
            {
                let refused = request.error_response(TransactionError::CoordinatorNotAvailable);
                return self.respond(from, call, Response::Transaction(refused));
            }
            TransactionRequest::AddPartitions(_) | TransactionRequest::VerifyPartitions(_) => {}
        }
        let refused = request.error_response(TransactionError::NotCoordinator);
        let key = journal_of::<TransactionCoordinator>(&self.applied, request.transactional_id());
        if self.request_coordinator::<TransactionCoordinator>(key, request, Waiting::Call(from, call)).is_err() {
            self.respond(from, call, Response::Transaction(refused));
        }
    }

    /// Passes offsets to the coordinator of the group once the transaction includes its journal.
    pub(super) fn commit_in_transaction(&mut self, (from, call): (Endpoint, CallId), offsets: TransactionalOffsets) {
        let TransactionalOffsets { transactional_id, version, commit } = offsets;
        let key = journal_of::<GroupCoordinator>(&self.applied, &commit.group_id).filter(|_| self.is_serving);
        let replica = key.and_then(|key| Some((key, self.replicas.get_mut(&key)?)));
        let check = replica.and_then(|(key, replica)| {
            let check = replica.partition.check_transaction(&transactional_id, commit.producer, version).ok()?;
            Some((key, check))
        });
        match check {
            Some((key, Some(check))) => self.ask_coordinator(key, check, Some(((from, call), commit))),
            Some((_, None)) => self.finish_commit((from, call), commit, Ok(())),
            None => self.respond(from, call, Response::Group(Err(GroupError::NotCoordinator))),
        }
    }

    fn finish_commit(
        &mut self,
        (from, call): (Endpoint, CallId),
        commit: TxnOffsetCommit,
        answer: Result<(), TransactionRefusal>,
    ) {
        let error = match answer {
            Ok(()) => {
                let group = Arc::clone(&commit.group_id);
                return self.call_group_coordinator(from, call, &group, GroupRequest::CommitInTransaction(commit));
            }
            Err(TransactionRefusal::Concurrent | TransactionRefusal::CoordinatorUnavailable) => {
                GroupError::CoordinatorNotAvailable
            }
            Err(_) => GroupError::TransactionEnded,
        };
        self.respond(from, call, Response::Group(Err(error)));
    }

    /// Asks the coordinator whether a transaction includes a partition of this broker, or to include it.
    pub(super) fn ask_coordinator(
        &mut self,
        key: TopicIdPartition,
        check: TransactionCheck,
        offsets: Option<((Endpoint, CallId), TxnOffsetCommit)>,
    ) {
        let Some((topic, replica)) = self.replicas.get(&key).map(|replica| (replica.topic.clone(), replica.number))
        else {
            return;
        };
        let journal = journal_of::<TransactionCoordinator>(&self.applied, &check.transactional_id);
        let coordinator: Option<BrokerId> = journal.and_then(|key| self.applied.partition(key)?.leader);
        let (transactional_id, producer) = (Arc::clone(&check.transactional_id), check.producer);
        let partitions: TopicPartitions = BTreeMap::from([((*topic).into(), BTreeSet::from([key.partition]))]);
        let request = match check.version {
            TransactionVersion::V1 => {
                TransactionRequest::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions })
            }
            TransactionVersion::V2 => {
                TransactionRequest::AddPartitions(AddPartitions { transactional_id, producer, partitions })
            }
        };
        let question = TransactionQuestion { key, replica, check, offsets };
        match coordinator {
            Some(coordinator) => {
                self.call(coordinator, Request::Transaction(request), Purpose::Question(question), TIMEOUT_MS);
            }
            None => self.handle_answer(question, None),
        }
    }

    /// Handles the answer to a question; `None` without one.
    pub(super) fn handle_answer(&mut self, question: TransactionQuestion, response: Option<TransactionResponse>) {
        let TransactionQuestion { key, replica: number, check, offsets } = question;
        let Some(replica) = self.replicas.get_mut(&key).filter(|replica| replica.number == number) else { return };
        let answer = match response {
            Some(TransactionResponse::Added(added)) => added.map_err(|error| refusal(error, check.version)),
            Some(TransactionResponse::Verified(Ok(missing))) if missing.is_empty() => Ok(()),
            Some(TransactionResponse::Verified(Ok(_))) => Err(TransactionRefusal::NotIncluded),
            Some(TransactionResponse::Verified(Err(error))) => Err(refusal(error, check.version)),
            Some(other) => unreachable!("{other:?} is no answer"),
            None => Err(TransactionRefusal::CoordinatorUnavailable),
        };
        let completed = replica.partition.complete_transaction_check(&check, answer);
        for AppendOutcome { token, result } in completed.refused {
            if let (Some(operation), Err(error)) = (self.tokens.remove(&token), result) {
                self.complete_append(operation, Err(error));
            }
        }
        if let Some(next) = completed.next {
            self.ask_coordinator(key, next, None);
        }
        self.write_queued(key);
        if let Some((waiting, commit)) = offsets {
            self.finish_commit(waiting, commit, answer);
        }
    }
}

fn exist(image: &Image, partitions: &TopicPartitions) -> bool {
    partitions.iter().all(|(topic, indexes)| {
        let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
        indexes.iter().all(|index| (*index as usize) < count)
    })
}

fn refusal(error: TransactionError, version: TransactionVersion) -> TransactionRefusal {
    match error {
        TransactionError::ProducerFenced => TransactionRefusal::ProducerFenced,
        TransactionError::InvalidProducerIdMapping => TransactionRefusal::OtherProducer,
        TransactionError::ConcurrentTransactions if version == TransactionVersion::V2 => TransactionRefusal::Concurrent,
        _ => TransactionRefusal::CoordinatorUnavailable,
    }
}
