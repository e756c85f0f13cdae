// SPDX-License-Identifier: Apache-2.0
//! Asks transaction coordinators to verify that a producer's transaction includes a partition of this broker, or to add
//! the partition to it (`AddPartitionsToTxnManager` in Kafka).
//!
//! There are several *lanes* (connections) to each coordinator, and each lane has at most one request in flight. The
//! transactional id determines the lane. Verifications that arrive while a request is in flight are sent together in
//! the next request. Every verification gets an answer: if the request fails, the answer is an error that makes the
//! producer retry.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_model::{BrokerId, TransactionVersion};
use odradek_partition::{TransactionCheck, TransactionRefusal};

use crate::TransactionError;
use crate::messages::{AddPartitions, TransactionRequest, TransactionResponse, VerifyPartitions};
use crate::metadata::TopicPartitions;

/// Time for the response to a request. A coordinator that does not respond has usually been replaced by then.
pub const VERIFICATION_TIMEOUT_MS: i64 = 5_000;

/// Lanes to each coordinator. Each is a connection.
const LANES: i32 = 4;

/// A prime number. The hash of an id is first reduced by it, so that the lane does not depend on the journal.
const LANE_PRIME: i32 = 1_009;

/// Maximum number of verifications in a request. Together they have at most some 100 KiB.
const MAX_VERIFICATIONS: usize = 1_000;

/// A coordinator's broker, and the number of a connection to it.
pub type VerificationLane = (BrokerId, u8);

/// The coordinator's response about a transactional id.
pub type Answer = (Arc<str>, TransactionResponse);

/// A request to send. Pass its outcome to [`VerificationSender::responded`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerificationRequest {
    /// Where it goes.
    pub lane: VerificationLane,
    /// `AddPartitions` or `VerifyPartitions`, each with another transactional id.
    pub transactions: Vec<TransactionRequest>,
}

/// The verifications of this broker's partitions. `W` is what waits for an answer.
#[derive(Debug)]
pub struct VerificationSender<W> {
    /// Only lanes with verifications. A partition has a verification only while a request waits for it, so the memory for requests
    /// bounds them.
    lanes: BTreeMap<VerificationLane, Lane<W>>,
    answered: Vec<(W, Result<(), TransactionRefusal>)>,
}

#[derive(Debug)]
struct Lane<W> {
    queued: VecDeque<Verification<W>>,
    /// The verifications of the request without a response.
    in_flight: Vec<Verification<W>>,
}

#[derive(Debug)]
struct Verification<W> {
    waiter: W,
    check: TransactionCheck,
    topic: Arc<str>,
    partition: i32,
}

impl<W> Default for VerificationSender<W> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), answered: Vec::new() }
    }
}

impl<W> VerificationSender<W> {
    /// Adds the verification of a partition. `coordinator` leads the journal of its transactional id, if any broker does.
    pub fn add(
        &mut self,
        waiter: W,
        check: TransactionCheck,
        (topic, partition): (Arc<str>, i32),
        coordinator: Option<BrokerId>,
    ) {
        let Some(coordinator) = coordinator else {
            return self.answered.push((waiter, Err(TransactionRefusal::CoordinatorUnavailable)));
        };
        let lane = (coordinator, (journal_partition(&check.transactional_id, LANE_PRIME) % LANES) as u8);
        let lane = self.lanes.entry(lane).or_insert_with(|| Lane { queued: VecDeque::new(), in_flight: Vec::new() });
        lane.queued.push_back(Verification { waiter, check, topic, partition });
    }

    /// The requests to send. To be called after each other method.
    pub fn take_requests(&mut self) -> Vec<VerificationRequest> {
        self.lanes.retain(|_, lane| !lane.in_flight.is_empty() || !lane.queued.is_empty());
        let idle = self.lanes.iter_mut().filter(|(_, lane)| lane.in_flight.is_empty());
        idle.map(|(key, lane)| VerificationRequest { lane: *key, transactions: lane.start_request() }).collect()
    }

    /// The answers to pass on. To be called after each other method.
    pub fn take_answers(&mut self) -> Vec<(W, Result<(), TransactionRefusal>)> {
        std::mem::take(&mut self.answered)
    }

    /// Handles the response on a lane; `None` after a disconnect or [`VERIFICATION_TIMEOUT_MS`]. Then the queued verifications are
    /// refused too: their coordinators may have moved, and they would wait for another timeout.
    pub fn responded(&mut self, lane: VerificationLane, answers: Option<&[Answer]>) {
        let Some(lane) = self.lanes.get_mut(&lane) else { return };
        let mut verifications = std::mem::take(&mut lane.in_flight);
        if answers.is_none() {
            verifications.extend(lane.queued.drain(..));
        }
        let answers: BTreeMap<&str, &TransactionResponse> =
            answers.unwrap_or_default().iter().map(|(id, response)| (&**id, response)).collect();
        for verification in verifications {
            let answer = verification.answer(answers.get(&*verification.check.transactional_id).copied());
            self.answered.push((verification.waiter, answer));
        }
    }
}

impl<W> Lane<W> {
    /// Takes the verifications that one request can have: a transactional id has one producer in it, and one version.
    fn start_request(&mut self) -> Vec<TransactionRequest> {
        let mut transactions = BTreeMap::new();
        let mut later = Vec::new();
        for verification in self.queued.drain(..self.queued.len().min(MAX_VERIFICATIONS)) {
            let asked = (verification.check.producer, verification.check.version);
            let id = Arc::clone(&verification.check.transactional_id);
            let (first, partitions) = transactions.entry(id).or_insert((asked, TopicPartitions::new()));
            if *first == asked {
                partitions.entry(Arc::clone(&verification.topic)).or_default().insert(verification.partition);
                self.in_flight.push(verification);
            } else {
                later.push(verification);
            }
        }
        for verification in later.into_iter().rev() {
            self.queued.push_front(verification);
        }
        let requests =
            transactions.into_iter().map(|(transactional_id, ((producer, version), partitions))| match version {
                TransactionVersion::V1 => {
                    TransactionRequest::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions })
                }
                TransactionVersion::V2 => {
                    TransactionRequest::AddPartitions(AddPartitions { transactional_id, producer, partitions })
                }
            });
        requests.collect()
    }
}

impl<W> Verification<W> {
    fn answer(&self, response: Option<&TransactionResponse>) -> Result<(), TransactionRefusal> {
        let error = match response {
            Some(TransactionResponse::Added(Ok(()))) => return Ok(()),
            Some(TransactionResponse::Verified(Ok(missing))) => {
                let is_missing = missing.get(&self.topic).is_some_and(|missing| missing.contains(&self.partition));
                return if is_missing { Err(TransactionRefusal::NotIncluded) } else { Ok(()) };
            }
            Some(TransactionResponse::Added(Err(error)) | TransactionResponse::Verified(Err(error))) => *error,
            Some(_) | None => TransactionError::CoordinatorNotAvailable,
        };
        Err(match error {
            TransactionError::ProducerFenced => TransactionRefusal::ProducerFenced,
            TransactionError::InvalidTransactionState => TransactionRefusal::Ended,
            TransactionError::InvalidProducerIdMapping => TransactionRefusal::OtherProducer,
            TransactionError::ConcurrentTransactions if self.check.version == TransactionVersion::V2 => {
                TransactionRefusal::Concurrent
            }
            _ => TransactionRefusal::CoordinatorUnavailable,
        })
    }
}
