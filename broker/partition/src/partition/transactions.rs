// SPDX-License-Identifier: Apache-2.0
//! Makes sure that a transactional batch is appended only if the producer's transaction includes this partition.
//!
//! The partition counts as part of a transaction once the transaction coordinator has confirmed this (KIP-890), because
//! only then will the coordinator end the transaction in this partition. Without the confirmation, a batch that arrives
//! late, after its transaction has ended, would leave the partition with a transaction that never ends (KAFKA-14884).
//!
//! The first batch of a transaction waits for the coordinator's answer. All later batches of the same producer wait
//! behind it, since requests are handled in parallel and sequence numbers must stay consecutive. This module tracks the
//! state as it will be after the last queued batch is written. So if a batch races with the marker that ends its
//! transaction, their order in the queue decides the outcome. This module must not contact the coordinator itself.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use odradek_model::{ProducerEpoch, ProducerId, ProducerIdAndEpoch, Timestamp, TransactionVersion};
use odradek_records::{BatchOrigin, ValidatedBatch};

use super::appends::QueuedBatch;
use super::{Acks, AppendOutcome, Partition};
use crate::error::{AppendError, TransactionRefusal};
use crate::planted::PlantedBug;
use crate::refusals::ProducerSoftware;
use crate::waits::WaitToken;

/// How often the coordinator is asked again for a coordinator's records. The marker of the previous transaction voids one
/// answer, and a new leader epoch another. Then the client gets an error that it retries.
const MAX_REPEATS: u8 = 2;

/// A verification for the transaction coordinator: whether the producer's transaction includes this partition, or with
/// [`TransactionVersion::V2`] the request to include it. Pass the answer to [`Partition::complete_transaction_check`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "batches wait for the answer"]
pub struct TransactionCheck {
    /// The transactional id, which determines the coordinator.
    pub transactional_id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    /// Whether the client adds the partition itself, or relies on this broker.
    pub version: TransactionVersion,
    /// Which verification of this producer it is.
    attempt: u64,
    /// How many answers were void before, for a verification of [`Partition::check_transaction`].
    repeats: u8,
}

/// What the coordinator's answer means for the caller of [`Partition::check_transaction`].
#[derive(Debug)]
#[must_use = "a request waits for it"]
pub enum CheckVerdict {
    /// The transaction includes the partition.
    Confirmed,
    /// The answer is void, since a marker or a new leader epoch came in between. This verification replaces it.
    AskAgain(TransactionCheck),
    /// The records must not be appended.
    Refused(AppendError),
}

/// A producer whose batches wait until [`Partition::release_producer`].
#[derive(Debug)]
#[must_use = "batches wait until the producer is released"]
pub struct HeldProducer {
    /// The producer of an open transaction.
    pub producer: ProducerIdAndEpoch,
    attempt: u64,
}

/// What follows from the coordinator's answer.
#[derive(Debug, Default)]
#[must_use = "the requests of refused batches wait for a result"]
pub struct CompletedCheck {
    /// The refused batches.
    pub refused: Vec<AppendOutcome>,
    /// The next verification, of other batches or after a marker.
    pub next: Option<TransactionCheck>,
}

/// The transactions that include the partition.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// Epoch of each producer whose transaction includes the partition. The coordinator ends each of them.
    confirmed: BTreeMap<ProducerId, ProducerEpoch>,
    /// Producers about which the coordinator was asked.
    asked: BTreeMap<ProducerId, Asked>,
    last_attempt: u64,
}

/// A running verification.
#[derive(Debug)]
struct Asked {
    attempt: u64,
    epoch: ProducerEpoch,
    /// Whether a marker came after the verification. The transaction may have ended then, whatever the answer is.
    is_void: bool,
    /// Whether the producer is held, instead of a verification of it.
    is_held: bool,
    /// Bounded by the memory for requests, as the queue is.
    batches: VecDeque<UnconfirmedBatch>,
}

impl Asked {
    fn new(attempt: u64, epoch: ProducerEpoch) -> Self {
        Self { attempt, epoch, is_void: false, is_held: false, batches: VecDeque::new() }
    }
}

#[derive(Debug)]
struct UnconfirmedBatch {
    transactional_id: Arc<str>,
    queued: QueuedBatch,
}

impl UnconfirmedBatch {
    fn check(&self, attempt: u64) -> TransactionCheck {
        let header = self.queued.batch.header();
        let version = match self.queued.batch.origin() {
            BatchOrigin::Client(version) => version,
            BatchOrigin::Coordinator | BatchOrigin::Marker(_) => TransactionVersion::V1,
        };
        let producer = ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch };
        let transactional_id = Arc::clone(&self.transactional_id);
        TransactionCheck { transactional_id, producer, version, attempt, repeats: 0 }
    }
}

impl Transactions {
    /// A new leader epoch begins: the transactions with records in the log include the partition. Late answers to
    /// verifications of earlier epochs must not match new ones, so the attempts are still counted.
    pub(super) fn start_epoch(&mut self, open: impl Iterator<Item = ProducerIdAndEpoch>) {
        self.confirmed = open.map(|producer| (producer.id, producer.epoch)).collect();
    }

    fn new_attempt(&mut self) -> u64 {
        self.last_attempt += 1;
        self.last_attempt
    }

    fn includes(&self, producer: ProducerIdAndEpoch) -> bool {
        self.confirmed.get(&producer.id) == Some(&producer.epoch)
    }

    /// A marker gets its place in the log. What the coordinator has answered before is no longer valid.
    pub(super) fn end(&mut self, producer: ProducerId) {
        self.confirmed.remove(&producer);
        if let Some(asked) = self.asked.get_mut(&producer) {
            asked.is_void = true;
        }
    }

    /// All waiting batches, whose leader epoch is over.
    pub(super) fn take_batches(&mut self) -> impl Iterator<Item = QueuedBatch> {
        self.confirmed.clear();
        let asked = std::mem::take(&mut self.asked).into_values();
        asked.flat_map(|asked| asked.batches).map(|batch| batch.queued)
    }
}

impl Partition {
    /// As [`Self::enqueue`], for a client's batch in a transaction. Returns the verification for the coordinator if the batch
    /// has to wait for one that does not run yet. `token` gets its outcome from [`Self::complete_transaction_check`] if the
    /// batch is refused.
    ///
    /// # Errors
    /// Fails if this replica does not lead. With `acks=all`, also fails if the ISR is too small or too many requests
    /// are waiting.
    pub fn enqueue_in_transaction(
        &mut self,
        token: WaitToken,
        batch: ValidatedBatch,
        transactional_id: &Arc<str>,
        software: ProducerSoftware,
        acks: Acks,
        now_ms: Timestamp,
    ) -> Result<Option<TransactionCheck>, AppendError> {
        let header = batch.header();
        let producer = ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch };
        let is_asked = self.transactions.asked.contains_key(&producer.id);
        let mut queued = self.new_queued(token, batch, acks, None, now_ms)?;
        queued.software = software;
        if !is_asked && self.transactions.includes(producer) {
            self.queue.push(queued);
            return Ok(None);
        }
        let waiting = UnconfirmedBatch { transactional_id: Arc::clone(transactional_id), queued };
        if let Some(asked) = self.transactions.asked.get_mut(&producer.id) {
            asked.batches.push_back(waiting);
            return Ok(None);
        }
        let attempt = self.transactions.new_attempt();
        let check = waiting.check(attempt);
        let asked = Asked { batches: VecDeque::from([waiting]), ..Asked::new(attempt, producer.epoch) };
        self.transactions.asked.insert(producer.id, asked);
        Ok(Some(check))
    }

    /// Starts to check whether a producer's transaction includes this partition, for a coordinator's records in it. `None`
    /// if it does. [`Self::check_verdict`] follows the answer.
    ///
    /// # Errors
    /// Fails if this replica does not lead, or if the partition is holding back the producer's batches
    /// ([`TransactionRefusal::CoordinatorUnavailable`]).
    pub fn check_transaction(
        &mut self,
        transactional_id: &Arc<str>,
        producer: ProducerIdAndEpoch,
        version: TransactionVersion,
    ) -> Result<Option<TransactionCheck>, AppendError> {
        self.leader(None)?;
        let transactions = &mut self.transactions;
        let attempt = match transactions.asked.get(&producer.id) {
            Some(asked) if asked.is_held => return Err(TransactionRefusal::CoordinatorUnavailable.into()),
            _ if transactions.includes(producer) => return Ok(None),
            Some(asked) => asked.attempt,
            None => {
                let attempt = transactions.new_attempt();
                transactions.asked.insert(producer.id, Asked::new(attempt, producer.epoch));
                attempt
            }
        };
        let transactional_id = Arc::clone(transactional_id);
        Ok(Some(TransactionCheck { transactional_id, producer, version, attempt, repeats: 0 }))
    }

    /// What follows for the caller of [`Self::check_transaction`] after [`Self::complete_transaction_check`] got the answer.
    pub fn check_verdict(&mut self, check: &TransactionCheck, answer: Result<(), TransactionRefusal>) -> CheckVerdict {
        if let Err(refusal) = answer {
            return CheckVerdict::Refused(refusal.into());
        }
        if self.transactions.includes(check.producer) {
            return CheckVerdict::Confirmed;
        }
        if self.planted.has(PlantedBug::VoidAnswerEndsTransaction) {
            return CheckVerdict::Refused(TransactionRefusal::Ended.into());
        }
        if check.repeats >= MAX_REPEATS {
            return CheckVerdict::Refused(TransactionRefusal::CoordinatorUnavailable.into());
        }
        match self.check_transaction(&check.transactional_id, check.producer, check.version) {
            Ok(Some(next)) => CheckVerdict::AskAgain(TransactionCheck { repeats: check.repeats + 1, ..next }),
            Ok(None) => CheckVerdict::Confirmed,
            Err(error) => CheckVerdict::Refused(error),
        }
    }

    /// Handles the coordinator's answer: queues the batches that waited for it, or refuses them. [`Self::next_write`] has
    /// to follow.
    pub fn complete_transaction_check(
        &mut self,
        check: &TransactionCheck,
        answer: Result<(), TransactionRefusal>,
    ) -> CompletedCheck {
        self.complete_check(check.producer, check.attempt, answer)
    }

    /// Makes the batches of a producer with an open transaction wait, so that the caller can find out whether the
    /// transaction still exists. `None` if this replica does not lead, if the producer has no such transaction, or if
    /// the coordinator is being asked about it.
    pub fn hold_producer(&mut self, producer: ProducerIdAndEpoch) -> Option<HeldProducer> {
        let transactions = &mut self.transactions;
        if !transactions.includes(producer) || transactions.asked.contains_key(&producer.id) {
            return None;
        }
        let attempt = transactions.new_attempt();
        let asked = Asked { is_held: true, ..Asked::new(attempt, producer.epoch) };
        transactions.asked.insert(producer.id, asked);
        Some(HeldProducer { producer, attempt })
    }

    /// Queues the batches that waited. If a marker has ended the transaction meanwhile, they need a new verification.
    /// [`Self::next_write`] has to follow.
    pub fn release_producer(&mut self, held: &HeldProducer) -> CompletedCheck {
        self.complete_check(held.producer, held.attempt, Ok(()))
    }

    fn complete_check(
        &mut self,
        producer: ProducerIdAndEpoch,
        attempt: u64,
        answer: Result<(), TransactionRefusal>,
    ) -> CompletedCheck {
        let mut completed = CompletedCheck::default();
        let id = producer.id;
        let next_attempt = self.transactions.new_attempt();
        let Some(asked) = self.transactions.asked.get_mut(&id) else { return completed };
        if (asked.attempt, asked.epoch) != (attempt, producer.epoch) {
            // Another verification is running. If this answer replaced it, two answers could void each other for ever.
            return completed;
        }
        let is_valid = !asked.is_void;
        let is_valid = is_valid || self.planted.has(PlantedBug::LateTransactionChecksAccepted);
        // With the protocol of KIP-98, the coordinator would confirm a batch of the ended transaction as part of the next one.
        // So the client has to send the batch again, which it does only if it still wants it.
        let is_first_protocol = |batch: &UnconfirmedBatch| batch.check(attempt).version == TransactionVersion::V1;
        let needs_retry = !is_valid && asked.batches.front().is_some_and(is_first_protocol);
        let answer = if needs_retry { Err(TransactionRefusal::CoordinatorUnavailable) } else { answer };
        if is_valid || needs_retry {
            let is_of_epoch = |batch: &mut UnconfirmedBatch| batch.queued.batch.header().producer_epoch == asked.epoch;
            while let Some(batch) = asked.batches.pop_front_if(is_of_epoch) {
                match answer {
                    Ok(()) => self.queue.push(batch.queued),
                    Err(refusal) => {
                        let refused = batch.queued.sequence();
                        let refused =
                            if self.planted.has(PlantedBug::RefusedVerificationForgotten) { None } else { refused };
                        self.refusals.record(refused, self.now);
                        let QueuedBatch { token, awaits_commit, .. } = batch.queued;
                        if !awaits_commit || self.waits.cancel(token) {
                            completed.refused.push(AppendOutcome { token, result: Err(refusal.into()) });
                        }
                    }
                }
            }
            if answer.is_ok() {
                self.transactions.confirmed.insert(id, producer.epoch);
            }
        }
        let Some(next) = asked.batches.front() else {
            self.transactions.asked.remove(&id);
            return completed;
        };
        asked.attempt = next_attempt;
        asked.epoch = next.queued.batch.header().producer_epoch;
        (asked.is_void, asked.is_held) = (false, false);
        completed.next = Some(next.check(next_attempt));
        completed
    }

    /// Whether a batch may be appended: a coordinator's records in a transaction must not follow its end. Only the transaction
    /// coordinator knows whether it has ended, so the client has to retry, which asks that coordinator.
    pub(super) fn check_transactional(&self, batch: &ValidatedBatch) -> Result<(), AppendError> {
        let header = batch.header();
        let producer = ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch };
        let needs_transaction = header.is_transactional() && !header.is_control();
        if needs_transaction && !self.transactions.includes(producer) {
            self.leader(None)?;
            return Err(TransactionRefusal::CoordinatorUnavailable.into());
        }
        Ok(())
    }
}
