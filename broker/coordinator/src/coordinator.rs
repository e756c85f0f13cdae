// SPDX-License-Identifier: Apache-2.0
//! The coordinator of one partition. It wraps a state machine, and tracks the waiting requests and the appends that are
//! not committed yet.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use odradek_model::{
    Account, LeaderEpoch, MonotonicTime, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, ProducerIdAndEpoch, Timestamp,
};
use odradek_records::{BatchBuilder, BatchOptions, ValidatedBatch};

use crate::AppendError;
use crate::machine::{AppendToken, CoordinatorMachine, Effect, JournalRecord, RequestToken};
use crate::planted::{Planted, PlantedBug};

/// Maximum size of the records of a batch, far below what followers can fetch. A guard against bugs: machines refuse more
/// than half of this before they encode it.
const MAX_BATCH_BYTES: usize = 16 << 20;

/// The crate's documentation lists the caller's duties. `C` is what the caller needs to respond to a request. If the
/// coordinator drops it, the request has failed, and its client has to look for the coordinator again.
#[derive(Debug)]
pub struct Coordinator<M: CoordinatorMachine, C> {
    machine: M,
    settings: M::Settings,
    leader_epoch: LeaderEpoch,
    /// Requests without a response. Bounded by the in-flight requests of the caller's connections.
    requests: HashMap<RequestToken, C>,
    next_request: u64,
    /// Effects that the caller has not carried out. Empty between two calls.
    effects: VecDeque<Effect<M::Response, M::Action>>,
    /// The appends whose outcomes the machine does not know, in their order. Bounded by the machine's
    /// [`crate::BytesInFlight`].
    appends: VecDeque<(AppendToken, Option<Result<(), AppendError>>)>,
    /// The times of the current call.
    now: (MonotonicTime, Timestamp),
    has_panicked: bool,
    planted: Planted,
}

/// An action for the caller.
#[derive(Debug)]
pub enum Output<C, R, A> {
    /// Send the response.
    Reply(C, R),
    /// Append the batch to the journal with acks=all if this broker leads it in the leader epoch. The journal must have the
    /// batches in the order of the outputs.
    Append {
        /// For [`Coordinator::appended`].
        token: AppendToken,
        /// The records.
        batch: ValidatedBatch,
        leader_epoch: LeaderEpoch,
    },
    /// Do what only this kind of coordinator asks for. The leader epoch is that of the coordinator.
    Act(A, LeaderEpoch),
}

impl<M: CoordinatorMachine, C> Coordinator<M, C> {
    /// A coordinator whose journal must be loaded.
    pub fn new(settings: M::Settings, leader_epoch: LeaderEpoch) -> Self {
        Self {
            machine: M::new(settings.clone()),
            settings,
            leader_epoch,
            requests: HashMap::new(),
            next_request: 0,
            effects: VecDeque::new(),
            appends: VecDeque::new(),
            now: (MonotonicTime(0), 0),
            has_panicked: false,
            planted: Planted::default(),
        }
    }

    /// Switches a planted bug on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// The leader epoch in which it appends.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The machine, for questions that change nothing.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Whether it was unloaded because of a panic, and has to be replaced.
    pub fn has_panicked(&self) -> bool {
        self.has_panicked
    }

    /// Whether it can stay when this broker leads the journal in leader epoch `leads`, or not at all. An active coordinator
    /// stays loaded if the epoch rose only because a follower was removed: another leader in between would have raised it by
    /// two. One that loads has to start again.
    pub fn follow(&mut self, leads: Option<LeaderEpoch>) -> bool {
        if self.planted.has(PlantedBug::StaysAfterOtherLeader) && leads.is_none() {
            return true;
        }
        let Some(epoch) = leads else { return false };
        let is_next = epoch == self.leader_epoch + 1;
        let is_next = is_next || self.planted.has(PlantedBug::StaysAfterOtherLeader);
        if is_next && self.machine.is_serving() {
            self.leader_epoch = epoch;
        }
        self.leader_epoch == epoch
    }

    /// Starts to serve with the machine that has loaded the journal.
    pub fn start(&mut self, loaded: M, now: MonotonicTime, wall_ms: Timestamp) {
        self.machine = loaded;
        self.change(now, wall_ms, |machine| machine.loaded(now, wall_ms));
    }

    /// Handles a request of the common account.
    pub fn handle(&mut self, request: M::Request, client: C, now: MonotonicTime, wall_ms: Timestamp) {
        self.handle_for(&Account::COMMON, request, client, now, wall_ms);
    }

    /// Handles a request, and charges the state that it creates to `account`.
    pub fn handle_for(
        &mut self,
        account: &Account,
        request: M::Request,
        client: C,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) {
        let token = RequestToken(self.next_request);
        self.next_request += 1;
        self.requests.insert(token, client);
        self.change(now, wall_ms, |machine| machine.handle_for(account, token, request, now, wall_ms));
    }

    /// Reports that the journal has committed or refused an append.
    pub fn appended(
        &mut self,
        token: AppendToken,
        outcome: Result<(), AppendError>,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) {
        if let Some((_, known)) = self.appends.iter_mut().find(|(of, _)| *of == token) {
            *known = Some(outcome);
        }
        while let Some((token, Some(outcome))) = self.appends.front().copied() {
            self.appends.pop_front();
            self.change(now, wall_ms, |machine| machine.appended(token, outcome, now, wall_ms));
        }
    }

    /// The next time at which [`Self::tick`] must be called.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        self.machine.next_deadline()
    }

    /// Handles expired timers.
    pub fn tick(&mut self, now: MonotonicTime, wall_ms: Timestamp) {
        self.change(now, wall_ms, |machine| machine.tick(now, wall_ms));
    }

    /// Fails all waiting and later requests.
    pub fn unload(&mut self) {
        let (now, wall_ms) = self.now;
        self.change(now, wall_ms, M::unload);
    }

    /// Changes the machine in a way that only this kind has.
    pub fn change(
        &mut self,
        now: MonotonicTime,
        wall_ms: Timestamp,
        change: impl FnOnce(&mut M) -> Vec<Effect<M::Response, M::Action>>,
    ) {
        self.now = (now, wall_ms);
        match catch_unwind(AssertUnwindSafe(|| change(&mut self.machine))) {
            Ok(effects) => self.effects.extend(effects),
            Err(_) => self.abandon(),
        }
    }

    /// Unloads the coordinator after a panic. Its state may be inconsistent, so no waiting request gets a response.
    pub fn abandon(&mut self) {
        let mut coordinator = Self::new(self.settings.clone(), self.leader_epoch);
        coordinator.machine.unload();
        (coordinator.has_panicked, coordinator.planted) = (true, self.planted);
        *self = coordinator;
    }

    fn append(&mut self, token: AppendToken, batch: ValidatedBatch) -> Output<C, M::Response, M::Action> {
        self.appends.push_back((token, None));
        Output::Append { token, batch, leader_epoch: self.leader_epoch }
    }

    /// The next action for the caller, until there is none.
    pub fn next_output(&mut self) -> Option<Output<C, M::Response, M::Action>> {
        loop {
            match self.effects.pop_front()? {
                Effect::Reply { token, response } => {
                    if let Some(client) = self.requests.remove(&token) {
                        return Some(Output::Reply(client, response));
                    }
                }
                Effect::Append { token, producer, records } => {
                    let (now, wall_ms) = self.now;
                    if records.iter().map(JournalRecord::size).sum::<usize>() <= MAX_BATCH_BYTES {
                        return Some(self.append(token, batch(producer, &records, wall_ms)));
                    }
                    self.appends.push_back((token, None));
                    self.appended(token, Err(AppendError::TooLarge), now, wall_ms);
                }
                Effect::AppendMarker { token, marker } => {
                    return Some(self.append(token, BatchBuilder::marker(marker, self.now.1)));
                }
                Effect::Act(action) => return Some(Output::Act(action, self.leader_epoch)),
            }
        }
    }
}

fn batch(producer: Option<ProducerIdAndEpoch>, records: &[JournalRecord], wall_ms: Timestamp) -> ValidatedBatch {
    let mut batch = BatchBuilder::new(BatchOptions {
        producer_id: producer.map_or(NO_PRODUCER_ID, |producer| producer.id),
        producer_epoch: producer.map_or(NO_PRODUCER_EPOCH, |producer| producer.epoch),
        transactional: producer.is_some(),
        ..BatchOptions::default()
    });
    for record in records {
        batch.append(wall_ms, Some(&record.key), record.value.as_deref(), &[]);
    }
    batch.build_validated()
}
