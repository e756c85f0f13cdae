// SPDX-License-Identifier: Apache-2.0
//! One run: a period with faults, after which writes must succeed, all commands must be answered, and all instances
//! must hold the same state.

use std::collections::BTreeSet;

use odradek_quorum::quorum::QuorumInput;
use odradek_registry::{
    Action, Command, Error, Leader, PlantedBug, Producer, Record, Reply, Store, WRITE_TIMEOUT_MS, WriteFailure,
};

use super::brokers::{Brokers, EXPIRATION_MS};
use super::checker::Checker;
use super::clients;
use crate::network::Network;
use crate::simulation::{Event as SimulationEvent, Simulation};
use crate::{Happening, Outcome, Random, ViolationKind};

const FAULTS: u64 = 30;
const REQUEST_TIMEOUT_MS: u64 = 500;
/// The longest delay of a message, and the longest ordinary pause.
const MAX_DELAY_MS: u64 = 3_000;
/// Hundreds of requests, and the last 64 epochs of a producer id.
const RECOVERY_MS: u64 = 60_000;
/// The time between ticks while no client is active.
const IDLE_TICK_MS: u64 = 300_000;

/// What differs between histories, apart from their random numbers.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The number of registries.
    pub instances: usize,
    /// The chance, per mille, that a message is lost; and those that it is late, or repeated.
    pub message_faults: u64,
    /// The producer epoch at the start.
    pub epoch: i16,
    /// The chance, per mille, that clients are idle for hours before an election.
    pub idle_times: u64,
    /// The bug of all leaders.
    pub planted: Option<PlantedBug>,
}

impl Profile {
    /// The profile of the seed, without a bug.
    pub fn of_seed(seed: u64) -> Self {
        let mut random = Random::new(!seed);
        Self {
            instances: random.pick(&[2, 2, 3]),
            message_faults: random.pick(&[0, 10, 50]),
            epoch: random.pick(&[0, i16::MAX - 72, i16::MAX - 6]),
            idle_times: random.pick(&[0, 300]),
            planted: None,
        }
    }
}

/// Runs the seed's history. `has_trace` keeps it as text.
pub fn run(seed: u64, profile: &Profile, has_trace: bool) -> Outcome {
    let mut world = World {
        sim: Simulation::new(seed, 0, Network::new(0, 0, (1, 10)), has_trace),
        profile: profile.clone(),
        brokers: Brokers::new(profile.epoch),
        checker: Checker::default(),
        instances: (0..profile.instances).map(|_| Instance::new(profile)).collect(),
        changes_end: 0,
        idle_until: 0,
        last_id: 0,
    };
    world.sim.faults_end = u64::MAX;
    for index in 0..profile.instances {
        world.sim.schedule(0, Event::Input(index, Input::Tick));
    }
    world.elect(0, 0);
    for _ in 0..FAULTS {
        let duration_ms = world.sim.random.between(1, 1_000);
        world.run_for(duration_ms);
        world.inject_fault();
    }
    world.recover();
    world.sim.finish()
}

#[derive(Debug)]
enum Event {
    Input(usize, Input),
    /// The request of an instance, with its id, reaches the brokers.
    Request(usize, u64, Request),
}

#[derive(Clone, Debug)]
enum Request {
    InitProducerId(Option<Producer>),
    Append { producer: Producer, sequence: i32, records: Vec<Record>, decided_at: i64 },
}

#[derive(Debug)]
enum Input {
    /// Of the reader, the timer and the clients.
    Tick,
    Elect,
    Resign,
    Submit(Box<Command>),
    Producer(u64, Result<Producer, WriteFailure>),
    Appended(u64, Result<i64, WriteFailure>),
}

#[derive(Default)]
struct Instance {
    store: Store,
    leader: Leader,
    /// The id of the request whose outcome the leader waits for.
    request: Option<u64>,
    tickets: BTreeSet<u64>,
    paused_until: u64,
    reader_stalled_until: u64,
}

impl Instance {
    fn new(profile: &Profile) -> Self {
        let mut instance = Self::default();
        if let Some(bug) = profile.planted {
            instance.leader.plant(bug);
        }
        instance
    }
}

struct World {
    sim: Simulation<QuorumInput, Event>,
    profile: Profile,
    brokers: Brokers,
    checker: Checker,
    instances: Vec<Instance>,
    /// The end of the last batch that is not a NOOP.
    changes_end: i64,
    /// Clients send nothing before this time.
    idle_until: u64,
    last_id: u64,
}

impl World {
    fn run_for(&mut self, duration_ms: u64) {
        let until = self.sim.now + duration_ms;
        while let Some(SimulationEvent::Own(event)) = self.sim.next_event(until) {
            match event {
                Event::Input(index, _) if self.instances[index].paused_until > self.sim.now => {
                    self.sim.schedule(self.instances[index].paused_until - self.sim.now, event);
                }
                Event::Input(index, input) => self.handle(index, input),
                Event::Request(index, id, request) => self.serve(index, id, request),
            }
        }
    }

    // === faults ===

    fn inject_fault(&mut self) {
        let count = self.instances.len();
        let index = self.sim.random.between(0, count as u64 - 1) as usize;
        let duration_ms = self.sim.random.between(1, MAX_DELAY_MS);
        let happening = match self.sim.random.between(0, 7) {
            0 => {
                self.instances[index] = Instance::new(&self.profile);
                self.elect((index + 1) % count, duration_ms);
                Happening::ProcessKilled
            }
            1 => {
                self.instances[index].paused_until = self.sim.now + duration_ms;
                self.elect((index + 1) % count, 2 * duration_ms);
                Happening::ProcessPaused
            }
            2 => {
                self.instances[index].reader_stalled_until = self.sim.now + duration_ms;
                Happening::ReaderStalled
            }
            3 => {
                self.compact();
                Happening::LogCompacted
            }
            _ => {
                if self.sim.random.per_mille(self.profile.idle_times) {
                    self.idle((index + 1) % count);
                }
                self.elect(index, duration_ms);
                Happening::RegistryElected
            }
        };
        self.sim.trace(|| format!("{happening:?}: instance {index}, {duration_ms} ms"));
        self.sim.tally.note(happening);
    }

    /// The other instances learn of the election after the delay.
    fn elect(&mut self, winner: usize, delay_ms: u64) {
        for index in 0..self.instances.len() {
            if index == winner {
                self.sim.schedule(0, Event::Input(index, Input::Elect));
            } else if self.instances[index].leader.is_elected() {
                self.sim.schedule(delay_ms, Event::Input(index, Input::Resign));
            }
        }
    }

    /// Lets more time pass than the brokers remember a producer. One instance may be paused for all of it.
    fn idle(&mut self, index: usize) {
        let duration_ms = EXPIRATION_MS + 2 * IDLE_TICK_MS;
        self.idle_until = self.sim.now + duration_ms;
        if self.sim.random.per_mille(500) {
            self.instances[index].paused_until = self.idle_until + self.sim.random.between(0, 300);
        }
        self.run_for(duration_ms);
    }

    /// Compacts the log, and replays it with a new instance. `delete.retention.ms` keeps the tombstones that a reader needs.
    fn compact(&mut self) {
        let positions = self.instances.iter().map(|instance| instance.store.next_offset());
        self.brokers.compact(positions.min().unwrap_or_default());
        let mut store = Store::default();
        self.brokers.read(&mut store, self.brokers.end);
        self.sim.check(self.checker.check_store(&store));
    }

    fn recover(&mut self) {
        self.sim.faults_end = self.sim.now;
        self.idle_until = self.sim.now + 2 * MAX_DELAY_MS;
        self.run_for(2 * MAX_DELAY_MS);
        let wanted = self.sim.tally.count(Happening::SchemaRegistered) + 5;
        while self.sim.violation.is_none() && self.sim.tally.count(Happening::SchemaRegistered) < wanted {
            self.elect(0, 0);
            self.run_for(500);
            if self.sim.now > self.sim.faults_end + RECOVERY_MS {
                self.sim.violate(
                    ViolationKind::RegistryUnavailable,
                    "no schema can be registered after the faults".to_owned(),
                );
            }
        }
        self.idle_until = u64::MAX;
        self.run_for(WRITE_TIMEOUT_MS + 1_000);
        for instance in &self.instances {
            self.sim.check(self.checker.check_store(&instance.store));
            if !instance.tickets.is_empty() {
                self.sim.violate(
                    ViolationKind::NotAnsweredOnce,
                    format!("commands without a reply: {:?}", instance.tickets),
                );
            }
        }
        self.compact();
    }

    // === instances ===

    fn handle(&mut self, index: usize, input: Input) {
        if !matches!(input, Input::Tick) {
            self.sim.trace(|| format!("instance {index}: {input:?}"));
        }
        let (instance, now) = (&mut self.instances[index], self.sim.now);
        match input {
            Input::Tick => return self.tick(index),
            Input::Elect => {
                instance.leader.elect();
                instance.leader.start();
            }
            Input::Resign => instance.leader.resign(),
            Input::Submit(command) => {
                self.last_id += 1;
                instance.tickets.insert(self.last_id);
                instance.leader.submit(self.last_id, *command, now);
            }
            Input::Producer(id, _) | Input::Appended(id, _) if instance.request != Some(id) => return,
            Input::Producer(_, outcome) => {
                instance.request = None;
                instance.leader.on_producer(outcome, now);
            }
            Input::Appended(_, outcome) => {
                instance.request = None;
                self.sim.tally.add(Happening::AppendFailed, outcome.is_err().into());
                instance.leader.on_append(outcome, now);
            }
        }
        self.poll(index);
    }

    fn tick(&mut self, index: usize) {
        let (instance, now) = (&mut self.instances[index], self.sim.now);
        let is_reading = instance.reader_stalled_until <= now && instance.store.next_offset() < self.brokers.end;
        if is_reading {
            self.brokers.read(&mut instance.store, self.sim.random.between(1, 30) as i64);
        }
        if self.idle_until <= now
            && instance.leader.is_elected()
            && let Some(command) = clients::random_command(&instance.store, &mut self.sim.random)
        {
            let after = self.sim.random.between(0, 60);
            self.sim.schedule(after, Event::Input(index, Input::Submit(Box::new(command))));
        }
        if is_reading || instance.leader.wake_at_ms().is_some_and(|wake_at| wake_at <= now) {
            self.poll(index);
        }
        let idle_ms = if self.sim.is_healed() { 0 } else { self.idle_until.saturating_sub(now).min(IDLE_TICK_MS) };
        let after = idle_ms + self.sim.random.between(1, 80);
        self.sim.schedule(after, Event::Input(index, Input::Tick));
    }

    fn poll(&mut self, index: usize) {
        loop {
            let instance = &mut self.instances[index];
            let decided_at = instance.store.next_offset();
            match instance.leader.poll(&instance.store, self.sim.now) {
                Some(Action::InitProducerId { current }) => self.send(index, Request::InitProducerId(current)),
                // These brokers lose no metadata, so their producer ids never jump.
                Some(Action::AllocateProducerId) => instance.leader.on_allocated_id(Ok(0), self.sim.now),
                Some(Action::Append { producer, sequence, records }) => {
                    self.send(index, Request::Append { producer, sequence, records, decided_at });
                }
                Some(Action::Reply { ticket, result }) => self.reply(index, ticket, &result),
                Some(Action::StepDown) => self.sim.tally.note(Happening::RegistryFenced),
                None => break,
            }
        }
        if self.instances[index].leader.wake_at_ms().is_some_and(|wake_at| wake_at <= self.sim.now) {
            self.sim.violate(ViolationKind::Livelock, format!("instance {index} would poll without a pause"));
        }
    }

    fn reply(&mut self, index: usize, ticket: u64, result: &Result<Reply, Error>) {
        self.sim.trace(|| format!("instance {index} replies {result:?}"));
        let instance = &mut self.instances[index];
        if !instance.tickets.remove(&ticket) {
            self.sim.violate(ViolationKind::NotAnsweredOnce, format!("command {ticket} has two replies"));
        }
        match result {
            Ok(Reply::Registered(version)) => {
                self.sim.tally.note(Happening::SchemaRegistered);
                self.sim.check(self.checker.check_acknowledged(version, &instance.store));
            }
            Ok(Reply::Stale) => self.sim.tally.note(Happening::RegistrationStale),
            Ok(Reply::Done(_)) | Err(_) => {}
        }
    }

    // === messages ===

    fn send(&mut self, index: usize, request: Request) {
        self.last_id += 1;
        let id = self.last_id;
        assert_eq!(self.instances[index].request.replace(id), None, "one request at a time");
        let failure = WriteFailure::Unknown("no response".to_owned());
        let timeout = match request {
            Request::InitProducerId(_) => Input::Producer(id, Err(failure)),
            Request::Append { .. } => Input::Appended(id, Err(failure)),
        };
        self.sim.schedule(REQUEST_TIMEOUT_MS, Event::Input(index, timeout));
        if self.has_message_fault(Happening::MessageRepeated) {
            self.transmit(Event::Request(index, id, request.clone()));
        }
        self.transmit(Event::Request(index, id, request));
    }

    fn transmit(&mut self, event: Event) {
        if !self.has_message_fault(Happening::MessageLost) {
            let (shortest_ms, usual_ms) = self.sim.network.latency_ms;
            let longest_ms = if self.has_message_fault(Happening::MessageLate) { MAX_DELAY_MS } else { usual_ms };
            let after = self.sim.random.between(shortest_ms, longest_ms);
            self.sim.schedule(after, event);
        }
    }

    fn has_message_fault(&mut self, fault: Happening) -> bool {
        let happens = !self.sim.is_healed() && self.sim.random.per_mille(self.profile.message_faults);
        self.sim.tally.add(fault, happens.into());
        happens
    }

    fn serve(&mut self, index: usize, id: u64, request: Request) {
        let (now, end) = (self.sim.now, self.brokers.end);
        let response = match request {
            Request::InitProducerId(current) => {
                Input::Producer(id, self.brokers.init_producer(current, now, &mut self.sim.tally))
            }
            Request::Append { producer, sequence, records, decided_at } => {
                let outcome = self.brokers.append(producer, sequence, &records, now);
                for (offset, record) in (end..self.brokers.end).zip(&records) {
                    self.sim.trace(|| format!("{offset} by {producer:?}: {}", String::from_utf8_lossy(&record.key)));
                    self.sim.check(self.checker.check_record(offset, record));
                }
                // The leader's own invariant. A planted bug has to break a property that clients can see.
                if outcome == Ok(end) && sequence > 0 && self.profile.planted.is_none() {
                    if decided_at < self.changes_end {
                        self.sim.violate(
                            ViolationKind::StaleDecisionWritten,
                            format!("a batch for offset {decided_at} is at {end}"),
                        );
                    }
                    self.changes_end = self.brokers.end;
                }
                Input::Appended(id, outcome)
            }
        };
        self.transmit(Event::Input(index, response));
    }
}
