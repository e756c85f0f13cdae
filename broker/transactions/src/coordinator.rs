// SPDX-License-Identifier: Apache-2.0
//! The coordinator of all transactional ids that are stored in one partition of `__transaction_state`.
//!
//! A transactional id has at most one change in flight, and decisions are based on its committed value. A failed append
//! therefore changes nothing. In particular, repeated attempts to fence a producer use up only one epoch (KAFKA-9666).
//! An append that timed out may still be committed later, but the next change to that id then replaces its record.
//!
//! Kafka rejects requests with `CONCURRENT_TRANSACTIONS` while a change is in flight or markers are still to be
//! written. This coordinator lets such requests wait briefly instead, because the work takes a few milliseconds and
//! clients would back off for longer than that before they retry. A request does not wait if the markers are already
//! late, because it would only delay the other requests on its connection.

mod describing;
mod ending;
mod expiry;
mod holding;
mod init;
mod journalling;
mod limits;
mod markers;
mod memory;
mod partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use describing::{IdPattern, InvalidIdPattern, TransactionDescription, TransactionFilter, TransactionSummary};
use holding::Hold;
pub use holding::HoldState;
use journalling::{Completion, InFlightAppend};
use limits::Limits;
use odradek_coordinator::{
    AppendError, AppendToken, CoordinatorMachine, JournalValue, MemoryUsage, RequestToken, StateMemory, Timers,
};
use odradek_model::{Account, MonotonicTime, ProducerId, ProducerIdAndEpoch, TRANSACTIONS_TOPIC, Timestamp};

use crate::messages::{SendMarkers, TransactionEffect, TransactionRequest, TransactionResponse};
use crate::metadata::{FENCING_EPOCH, TopicPartitions, TransactionMetadata, TransactionState};
use crate::planted::PlantedBug;
use crate::records::MAX_ID_BYTES;
use crate::{RecordError, TransactionError, TransactionSettings};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Loading,
    Active,
    Unloaded,
}

/// A timer, named by what happens at its deadline.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Timer {
    /// Abort transactions that have exceeded their timeout.
    AbortTimedOut,
    /// Remove transactional ids that have not changed for a long time.
    RemoveExpired,
    /// Append `COMPLETE_*` again.
    Complete(Arc<str>),
    /// Append a loaded `PREPARE_*` again.
    Resume(Arc<str>),
    /// Refuse a waiting request about the transactional id.
    Refuse(Arc<str>, RequestToken),
    /// Measure the memory of the state.
    Measurement,
    /// End the hold of a backup, although it was not released.
    BreakHold,
}

/// A request that has no response yet.
#[derive(Debug)]
struct WaitingRequest {
    token: RequestToken,
    request: TransactionRequest,
    account: Account,
    /// When it is refused if another change of its transactional id is in progress.
    deadline: MonotonicTime,
}

/// The markers that an ended transaction lacks.
#[derive(Debug)]
struct Unmarked {
    /// Never empty.
    partitions: TopicPartitions,
    /// When they were asked for.
    since: MonotonicTime,
}

/// What follows from a request.
enum Decision {
    /// Respond at once.
    Reply(TransactionResponse),
    /// Change the value of the transactional id, then respond.
    Change(TransactionMetadata, TransactionResponse),
    /// Change the value of the transactional id, then handle the request again.
    ChangeFirst(TransactionMetadata),
}

/// The transactional ids of one partition of `__transaction_state`.
#[derive(Debug)]
pub struct TransactionCoordinator {
    settings: TransactionSettings,
    phase: Phase,
    /// The time of the current call, for timers.
    now: MonotonicTime,
    /// The time of day of the current call, for timestamps in records and the expiration of ids.
    wall_ms: Timestamp,
    transactions: BTreeMap<Arc<str>, JournalValue<TransactionMetadata>>,
    /// When each open transaction began. Not the time of day: a step of the clock must not abort transactions.
    open_since: BTreeMap<Arc<str>, MonotonicTime>,
    /// The partitions without a marker of each transaction whose `PREPARE_*` is committed.
    unmarked: BTreeMap<Arc<str>, Unmarked>,
    /// The ids whose commit is in flight or lacks markers, each with the time since which it does.
    committing: BTreeMap<Arc<str>, MonotonicTime>,
    hold: Option<Hold>,
    /// The ids whose producer has tried to add partitions to its next transaction, which has no record yet.
    begun: BTreeSet<Arc<str>>,
    /// Requests that wait until a change of their id is complete. Bounded by the in-flight requests of the caller's
    /// connections.
    waiting: BTreeMap<Arc<str>, Vec<WaitingRequest>>,
    timers: Timers<Timer>,
    next_append: AppendToken,
    /// At most one for each transactional id.
    in_flight: BTreeMap<AppendToken, InFlightAppend>,
    limits: Limits,
    memory: StateMemory,
    effects: Vec<TransactionEffect>,
}

impl CoordinatorMachine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    type Settings = TransactionSettings;
    type Request = TransactionRequest;
    type Response = TransactionResponse;
    type Action = SendMarkers;
    type RecordError = RecordError;

    fn new(settings: TransactionSettings) -> Self {
        Self {
            memory: StateMemory::new(settings.memory.clone(), Self::TOPIC),
            settings,
            phase: Phase::Loading,
            now: MonotonicTime(0),
            wall_ms: 0,
            transactions: BTreeMap::new(),
            open_since: BTreeMap::new(),
            unmarked: BTreeMap::new(),
            committing: BTreeMap::new(),
            hold: None,
            begun: BTreeSet::new(),
            waiting: BTreeMap::new(),
            timers: Timers::default(),
            next_append: AppendToken(0),
            in_flight: BTreeMap::new(),
            limits: Limits::default(),
            effects: Vec::new(),
        }
    }

    fn replay(&mut self, _producer: Option<ProducerId>, key: &[u8], value: Option<&[u8]>) -> Result<(), RecordError> {
        self.replay_record(key, value)
    }

    fn loaded(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        self.resume_transactions();
        self.measure_memory();
        self.take_effects()
    }

    fn is_serving(&self) -> bool {
        self.check_serving().is_ok()
    }

    fn handle_for(
        &mut self,
        account: &Account,
        token: RequestToken,
        request: TransactionRequest,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        let id = request.transactional_id();
        let is_valid = !id.is_empty() && id.len() <= MAX_ID_BYTES;
        let checked = if is_valid { self.check_serving() } else { Err(TransactionError::InvalidTransactionalId) };
        match checked {
            Ok(()) => {
                let wait_ms = self.settings.concurrent_wait_ms;
                let is_late = self.unmarked.get(id).is_some_and(|markers| now.millis_since(markers.since) >= wait_ms);
                let deadline = if is_late { now } else { self.after(wait_ms) };
                if let TransactionRequest::AddPartitions(add) = &request {
                    self.note_begin(add);
                }
                self.handle_request(WaitingRequest { token, request, account: account.clone(), deadline });
                self.plan_measurement();
            }
            Err(error) => self.reply(token, request.error_response(error)),
        }
        self.take_effects()
    }

    fn appended(
        &mut self,
        token: AppendToken,
        outcome: Result<(), AppendError>,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        self.complete_append(token, outcome);
        if self.phase == Phase::Active {
            self.plan_measurement();
        }
        self.take_effects()
    }

    fn next_deadline(&self) -> Option<MonotonicTime> {
        self.timers.next()
    }

    fn tick(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        while let Some(timer) = self.timers.pop_due(now) {
            if timer != Timer::Measurement {
                self.plan_measurement();
            }
            match timer {
                Timer::AbortTimedOut => self.abort_timed_out_transactions(),
                Timer::RemoveExpired => self.remove_expired_ids(),
                Timer::Complete(id) => self.append_complete(&id),
                Timer::Resume(id) => self.resume(&id),
                Timer::Refuse(id, token) => self.refuse(&id, token),
                Timer::Measurement => self.measure_memory(),
                Timer::BreakHold => self.break_hold(),
            }
        }
        self.take_effects()
    }

    fn unload(&mut self) -> Vec<TransactionEffect> {
        let error = TransactionError::NotCoordinator;
        for (_, in_flight) in std::mem::take(&mut self.in_flight) {
            match in_flight.completion {
                Completion::Nothing | Completion::Resume => {}
                Completion::Reply(token, response) => self.reply(token, response.with_error(error)),
                Completion::Repeat(waiting) => self.reply(waiting.token, waiting.request.error_response(error)),
            }
        }
        let held = self.hold.take().into_iter().flat_map(|hold| hold.commits);
        for waiting in std::mem::take(&mut self.waiting).into_values().flatten().chain(held) {
            self.reply(waiting.token, waiting.request.error_response(error));
        }
        self.phase = Phase::Unloaded;
        self.timers.clear();
        self.transactions.clear();
        self.open_since.clear();
        self.unmarked.clear();
        self.committing.clear();
        self.begun.clear();
        self.memory.set_measured(MemoryUsage::default());
        self.take_effects()
    }
}

impl TransactionCoordinator {
    /// Checks that the coordinator serves requests.
    ///
    /// # Errors
    /// Fails if the coordinator is still loading or has been unloaded.
    pub fn check_serving(&self) -> Result<(), TransactionError> {
        match self.phase {
            Phase::Active => Ok(()),
            Phase::Loading => Err(TransactionError::CoordinatorLoadInProgress),
            Phase::Unloaded => Err(TransactionError::NotCoordinator),
        }
    }

    fn reply(&mut self, token: RequestToken, response: TransactionResponse) {
        self.effects.push(TransactionEffect::Reply { token, response });
    }

    fn take_effects(&mut self) -> Vec<TransactionEffect> {
        std::mem::take(&mut self.effects)
    }

    fn after(&self, duration_ms: i64) -> MonotonicTime {
        MonotonicTime(self.now.0.saturating_add(duration_ms))
    }

    fn handle_request(&mut self, waiting: WaitingRequest) {
        let decision = match &waiting.request {
            // Clients repeat the request with the same coordinator.
            request if self.exceeds_limits(request) => Err(TransactionError::CoordinatorLoadInProgress),
            TransactionRequest::InitProducerId(request) => self.init_producer_id(request),
            TransactionRequest::AddPartitions(request) => self.add_partitions(request),
            TransactionRequest::VerifyPartitions(request) => self.verify_partitions(request),
            TransactionRequest::EndTransaction(request) => self.end_transaction(request),
        };
        if self.is_holding()
            && matches!(&decision, Ok(Decision::Change(changed, _)) if changed.state == TransactionState::PrepareCommit)
        {
            return self.hold_commit(waiting);
        }
        let WaitingRequest { token, request, account, .. } = &waiting;
        let id = Arc::clone(request.transactional_id());
        match decision.and_then(|decision| self.reserve_memory(account, &id, decision)) {
            Ok(Decision::Reply(response)) => self.reply_from_memory(*token, response),
            Ok(Decision::Change(metadata, response)) => {
                self.charge_rewrite(request, &metadata);
                if self.settings.planted.has(PlantedBug::EndAnsweredBeforeCommit)
                    && matches!(request, TransactionRequest::EndTransaction(_))
                {
                    self.reply(*token, response);
                    return self.append(vec![(id, Some(metadata))], Completion::Nothing);
                }
                self.append(vec![(id, Some(metadata))], Completion::Reply(*token, response));
            }
            Ok(Decision::ChangeFirst(metadata)) => {
                self.append(vec![(id, Some(metadata))], Completion::Repeat(waiting));
            }
            Err(TransactionError::ConcurrentTransactions) => self.wait_for_change(waiting),
            Err(error) => self.reply_from_memory(*token, request.error_response(error)),
        }
    }

    /// Responds without a record that shows that this coordinator has no successor. The successor may have ended the
    /// transaction that this one confirms, or may know the producer that this one refuses permanently.
    fn reply_from_memory(&mut self, token: RequestToken, response: TransactionResponse) {
        let (confirms, refuses) = match &response {
            TransactionResponse::Verified(Ok(missing)) if missing.is_empty() => (true, false),
            TransactionResponse::Verified(_)
            | TransactionResponse::Added(Err(_))
            | TransactionResponse::Producer(Err(_)) => (false, true),
            _ => (false, false),
        };
        let confirms = confirms && !self.settings.planted.has(PlantedBug::VerifiedWithoutBarrier);
        let refuses = refuses && !self.settings.planted.has(PlantedBug::RefusedWithoutBarrier);
        let needs_barrier = confirms || refuses;
        self.reply(token, if needs_barrier { TransactionResponse::Unconfirmed(Box::new(response)) } else { response });
    }

    /// Keeps the request until no change of its transactional id is in progress, or its deadline.
    fn wait_for_change(&mut self, waiting: WaitingRequest) {
        let id = Arc::clone(waiting.request.transactional_id());
        if waiting.deadline <= self.now {
            let response = waiting.request.error_response(TransactionError::ConcurrentTransactions);
            return self.reply(waiting.token, response);
        }
        self.timers.schedule(Timer::Refuse(Arc::clone(&id), waiting.token), waiting.deadline);
        self.waiting.entry(id).or_default().push(waiting);
    }

    /// Handles the requests that waited for a change of the transactional id. The first one that changes it again makes
    /// the others wait.
    fn handle_waiting_requests(&mut self, id: &Arc<str>) {
        for waiting in self.waiting.remove(id).unwrap_or_default() {
            self.timers.cancel(&Timer::Refuse(Arc::clone(id), waiting.token));
            self.handle_request(waiting);
        }
    }

    fn refuse(&mut self, id: &Arc<str>, token: RequestToken) {
        let Some(requests) = self.waiting.get_mut(id) else { return };
        let Some(position) = requests.iter().position(|waiting| waiting.token == token) else { return };
        let WaitingRequest { request, .. } = requests.remove(position);
        if requests.is_empty() {
            self.waiting.remove(id);
        }
        self.reply(token, request.error_response(TransactionError::ConcurrentTransactions));
    }

    /// The committed value of the transactional id.
    fn committed(&self, id: &str) -> Option<&TransactionMetadata> {
        self.transactions.get(id)?.committed()
    }

    /// The value of the transactional id if no change of it is in progress: neither an append nor the markers of an ended
    /// transaction (`pendingTransitionInProgress` in Kafka).
    fn settled(&self, id: &str) -> Result<Option<&TransactionMetadata>, TransactionError> {
        let Some(value) = self.transactions.get(id) else { return Ok(None) };
        match value.committed() {
            _ if value.is_changing() => Err(TransactionError::ConcurrentTransactions),
            Some(metadata) if metadata.state.is_prepared() => Err(TransactionError::ConcurrentTransactions),
            metadata => Ok(metadata),
        }
    }
}

/// Checks that the transactional id belongs to this producer, which nothing has fenced.
fn check_producer(metadata: &TransactionMetadata, producer: ProducerIdAndEpoch) -> Result<(), TransactionError> {
    if metadata.producer.id != producer.id {
        Err(TransactionError::InvalidProducerIdMapping)
    } else if metadata.producer.epoch != producer.epoch || producer.epoch == FENCING_EPOCH {
        Err(TransactionError::ProducerFenced)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
