// SPDX-License-Identifier: Apache-2.0
//! The environment that the simulations share: time, the queue of future events, the processes that receive the events,
//! and the record of the run.
//!
//! `messages` adds the messages between brokers, and `api_server` adds the brokers' requests for the controller Lease.
//!
//! The seed determines the whole run. Events happen in order of time, and events with the same time happen in the order
//! in which they were scheduled.

mod api_server;
mod messages;

use std::collections::BTreeMap;

use odradek_model::{BrokerId, DirectoryId, Voter};
use odradek_quorum::quorum::{Message, QuorumInput};
use uuid::Uuid;

use self::api_server::{ApiServer, LeaseRequest};
use crate::lease::ControllerLease;
use crate::network::Network;
use crate::{Happening, Random, Tally, Violation, ViolationKind};

/// Events of a run; more are an endless exchange of messages.
const MAX_EVENTS: u64 = 3_000_000;

/// The result of a run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// The first broken property.
    pub violation: Option<Violation>,
    /// Events that happened.
    pub events: u64,
    /// Simulated time.
    pub time_ms: u64,
    /// Time from the end of the faults to the end of the run, at which the cluster has recovered.
    pub recovery_ms: u64,
    /// Differs if anything differs in the history.
    pub hash: u64,
    /// What happened how often.
    pub tally: Tally,
    /// The history as text, if it was asked for.
    pub trace: Vec<String>,
}

/// A process of a broker. Each start gets the next incarnation; input for an earlier one is dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ProcessId {
    pub(crate) broker: usize,
    pub(crate) incarnation: u64,
}

#[derive(Clone, Debug, Default)]
struct ProcessState {
    incarnation: u64,
    is_running: bool,
    paused_until: u64,
    /// The length of the last pause.
    pause_ms: u64,
    /// When the process gets its next tick.
    wake_at: u64,
}

/// An event that a simulation handles itself.
#[derive(Debug)]
pub(crate) enum Event<I, E> {
    /// Input for the running process of a broker.
    Input(usize, I),
    /// A write of a broker has changed the Lease.
    LeaseWritten { broker: usize, is_acquisition: bool },
    /// One that only this simulation has.
    Own(E),
}

#[derive(Debug)]
enum Scheduled<I, E> {
    Input(ProcessId, I),
    Wake(ProcessId),
    Message { from: ProcessId, to: usize, message: Message },
    LeaseRequest(LeaseRequest),
    Own(E),
}

/// `I` is the input of a broker's process, `E` an event of one simulation alone.
#[derive(Debug)]
pub(crate) struct Simulation<I, E> {
    pub(crate) now: u64,
    /// Nothing breaks from then on, and everything that was broken for a while works again.
    pub(crate) faults_end: u64,
    /// Pauses, cuts and the delays of late messages are divided by this number, so that more of them fit into a short run.
    pub(crate) fault_divisor: u64,
    pub(crate) random: Random,
    pub(crate) network: Network,
    pub(crate) lease: ControllerLease,
    pub(crate) api_server: ApiServer,
    pub(crate) tally: Tally,
    pub(crate) violation: Option<Violation>,
    processes: Vec<ProcessState>,
    /// Data folders that were ever formatted.
    folders: u64,
    /// The events are large. In boxes they are not copied whenever the map moves its entries.
    queue: BTreeMap<(u64, u64), Box<Scheduled<I, E>>>,
    scheduled: u64,
    events: u64,
    hash: u64,
    trace: Option<Vec<String>>,
}

impl<I: From<QuorumInput>, E> Simulation<I, E> {
    pub(crate) fn new(seed: u64, brokers: usize, network: Network, has_trace: bool) -> Self {
        Self {
            now: 0,
            faults_end: 0,
            fault_divisor: 1,
            random: Random::new(seed),
            network,
            lease: ControllerLease::new(),
            api_server: ApiServer::default(),
            tally: Tally::default(),
            violation: None,
            processes: vec![ProcessState::default(); brokers],
            folders: 0,
            queue: BTreeMap::new(),
            scheduled: 0,
            events: 0,
            hash: 0xcbf2_9ce4_8422_2325,
            trace: has_trace.then(Vec::new),
        }
    }

    /// Ends the run.
    pub(crate) fn finish(self) -> Outcome {
        Outcome {
            violation: self.violation,
            events: self.events,
            time_ms: self.now,
            recovery_ms: self.now.saturating_sub(self.faults_end),
            hash: self.hash,
            tally: self.tally,
            trace: self.trace.unwrap_or_default(),
        }
    }

    // === events ===

    fn push(&mut self, after_ms: u64, event: Scheduled<I, E>) {
        self.scheduled += 1;
        self.queue.insert((self.now + after_ms, self.scheduled), Box::new(event));
    }

    pub(crate) fn schedule(&mut self, after_ms: u64, event: E) {
        self.push(after_ms, Scheduled::Own(event));
    }

    /// Schedules input for a process, unless it has ended by then.
    pub(crate) fn schedule_input(&mut self, after_ms: u64, process: ProcessId, input: impl Into<I>) {
        self.push(after_ms, Scheduled::Input(process, input.into()));
    }

    /// The next event up to that time; `None` once the time has come or a property is broken.
    pub(crate) fn next_event(&mut self, until: u64) -> Option<Event<I, E>> {
        while self.violation.is_none()
            && let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= until)
        {
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.events += 1;
            self.add_to_hash(at);
            if self.events > MAX_EVENTS {
                self.violate(ViolationKind::Livelock, format!("more than {MAX_EVENTS} events"));
            }
            let event = match *event {
                Scheduled::Input(process, input) => self.input_arrives(process, input),
                Scheduled::Wake(process) => self.wake(process),
                Scheduled::Message { from, to, message } => self.message_arrives(from, to, message),
                Scheduled::LeaseRequest(request) => self.lease_request_arrives(request),
                Scheduled::Own(event) => Some(Event::Own(event)),
            };
            if event.is_some() {
                return event;
            }
        }
        self.now = self.now.max(until);
        None
    }

    /// Drops all future events, including the messages in flight. No process may be running.
    pub(crate) fn drop_scheduled_events(&mut self) {
        self.queue.clear();
    }

    /// The time of the next scheduled event.
    pub(crate) fn next_event_at(&self) -> u64 {
        self.queue.first_key_value().map_or(u64::MAX, |((at, _), _)| *at)
    }

    /// Whether no more faults come.
    pub(crate) fn is_healed(&self) -> bool {
        self.now >= self.faults_end
    }

    /// The end of a fault that lasts for a random time.
    pub(crate) fn end_of_fault(&mut self, (shortest_ms, longest_ms): (u64, u64)) -> u64 {
        (self.now + self.random.between(shortest_ms, longest_ms) / self.fault_divisor).min(self.faults_end)
    }

    // === processes ===

    pub(crate) fn brokers(&self) -> usize {
        self.processes.len()
    }

    /// The latest process of the broker.
    pub(crate) fn process(&self, broker: usize) -> ProcessId {
        ProcessId { broker, incarnation: self.processes[broker].incarnation }
    }

    pub(crate) fn is_running(&self, broker: usize) -> bool {
        self.processes.get(broker).is_some_and(|process| process.is_running)
    }

    /// Whether the broker has a process that is not paused.
    pub(crate) fn is_responsive(&self, broker: usize) -> bool {
        self.is_running(broker) && self.processes[broker].paused_until <= self.now
    }

    /// The length of the pause from which the broker resumes at this moment, or 0.
    pub(crate) fn ended_pause_ms(&self, broker: usize) -> u64 {
        let state = &self.processes[broker];
        if state.paused_until == self.now { state.pause_ms } else { 0 }
    }

    pub(crate) fn start_process(&mut self, broker: usize) -> ProcessId {
        self.trace(|| format!("start {broker}"));
        let incarnation = self.processes[broker].incarnation + 1;
        self.processes[broker] =
            ProcessState { incarnation, is_running: true, paused_until: 0, pause_ms: 0, wake_at: u64::MAX };
        self.process(broker)
    }

    /// Ends the broker's process. The kernel resets its connections.
    pub(crate) fn end_process(&mut self, broker: usize) {
        self.processes[broker].is_running = false;
        for peer in 0..self.brokers() {
            if peer != broker && !self.is_cut(broker, peer) {
                let after = self.random.between(1, 5);
                let input = QuorumInput::ConnectionLost(BrokerId(broker as i32));
                self.schedule_input(after, self.process(peer), input);
            }
        }
    }

    /// Stops the broker's process for a while. It gets its input afterwards.
    pub(crate) fn pause(&mut self, broker: usize, duration_ms: (u64, u64)) {
        if self.is_responsive(broker) {
            let until = self.end_of_fault(duration_ms);
            self.trace(|| format!("pause {broker} until {until}"));
            self.tally.note(Happening::ProcessPaused);
            self.processes[broker].paused_until = until;
            self.processes[broker].pause_ms = until.saturating_sub(self.now);
        }
    }

    pub(crate) fn input_arrives(&mut self, process: ProcessId, input: I) -> Option<Event<I, E>> {
        let state = &self.processes[process.broker];
        if state.incarnation != process.incarnation || !state.is_running {
            return None;
        }
        if state.paused_until > self.now {
            let after = state.paused_until - self.now;
            self.push(after, Scheduled::Input(process, input));
            return None;
        }
        Some(Event::Input(process.broker, input))
    }

    /// Lets the broker's process have a tick at that time, if it gets none before.
    pub(crate) fn wake_at(&mut self, broker: usize, at: u64) {
        let at = at.max(self.now + 1);
        if at < self.processes[broker].wake_at {
            self.processes[broker].wake_at = at;
            self.push(at - self.now, Scheduled::Wake(self.process(broker)));
        }
    }

    fn wake(&mut self, process: ProcessId) -> Option<Event<I, E>> {
        let state = &mut self.processes[process.broker];
        if state.incarnation != process.incarnation || state.wake_at > self.now {
            return None;
        }
        state.wake_at = u64::MAX;
        self.input_arrives(process, QuorumInput::Tick.into())
    }

    /// The identity of an empty data folder.
    pub(crate) fn new_folder(&mut self, broker: usize) -> Voter {
        self.folders += 1;
        Voter { broker_id: BrokerId(broker as i32), directory_id: DirectoryId(Uuid::from_u128(self.folders.into())) }
    }

    /// Whether a folder was lost: each broker begins with one.
    pub(crate) fn has_lost_folders(&self) -> bool {
        self.folders > self.brokers() as u64
    }

    /// Whether the voter's folder took the place of a lost one.
    pub(crate) fn is_replacement(&self, voter: &Voter) -> bool {
        voter.directory_id.0.as_u128() > self.brokers() as u128
    }

    // === the record ===

    pub(crate) fn trace(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>7} {}", self.now, line()));
        }
    }

    pub(crate) fn has_trace(&self) -> bool {
        self.trace.is_some()
    }

    pub(crate) fn add_to_hash(&mut self, number: u64) {
        self.hash = (self.hash ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(17);
    }

    pub(crate) fn check(&mut self, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome {
            self.violation.get_or_insert(violation);
        }
    }

    pub(crate) fn violate(&mut self, kind: ViolationKind, reason: String) {
        self.check(Err(Violation::new(kind, reason)));
    }
}
