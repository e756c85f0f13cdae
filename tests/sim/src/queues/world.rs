// SPDX-License-Identifier: Apache-2.0
//! One run: a period with faults, after which all jobs must be finished and the brokers must hold nothing.

mod calls;
mod faults;
mod groups;
mod leaders;
mod requests;
mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::AppendError;
use odradek_groups::{GroupCoordinator, GroupRequest, GroupResponse};
use odradek_model::{LeaderEpoch, MonotonicTime, Offset, ShareGroupConfig, Timestamp, TopicIdPartition};
use odradek_quorum::quorum::QuorumInput;
use odradek_share::{Letter, Offer, Ticket};
use odradek_share_state::{ShareCoordinator, ShareKey, ShareStateSettings, StateError};

use self::calls::{Answer, Attempt, Call};
use self::groups::{Client, Group, StateJob};
use self::leaders::Broker;
use self::requests::{Connection, Request, Response};
use self::workers::Worker;
use super::checker::Checker;
use super::host::{Host, Times};
use super::log::Log;
use super::profile::{Planted, Profile};
use crate::groups::Topics;
use crate::network::Network;
use crate::simulation::{Event as SimulationEvent, Simulation};
use crate::{Happening, Outcome, Violation, ViolationKind};

const BROKERS: usize = 3;
const TOPIC: &str = "jobs";
const POLL_MS: u64 = 50;
const FAULTS_MS: u64 = 25_000;
/// The last late message arrives, and the last slow append ends.
const SETTLING_MS: u64 = 9_000;
/// All attempts of a hundred failing jobs with the longest back-off, two jobs at a time.
const RECOVERY_MS: u64 = 600_000;
/// How often the server makes leaders resume pending dead letters.
const RESUME_INTERVAL_MS: u64 = 5_000;
/// The time of day at which a run starts.
const START_WALL_MS: Timestamp = 1_000_000;

/// Runs the seed's history. `has_trace` keeps it as text.
pub fn run(seed: u64, profile: &Profile, has_trace: bool) -> Outcome {
    let mut world = World::new(seed, profile, has_trace);
    world.create_topic();
    world.move_share_coordinator();
    world.move_group_coordinator();
    world.sim.schedule(0, Event::Poll);
    while !world.sim.is_healed() && world.sim.violation.is_none() {
        world.inject_fault();
        let until = world.sim.end_of_fault((1, 1_500));
        world.run_until(until);
    }
    world.run_until(FAULTS_MS + SETTLING_MS);
    world.expect_eventually(World::check_finished);
    world.groups.iter_mut().for_each(|group| group.stopped_until = u64::MAX);
    world.expect_eventually(World::check_nothing_held);
    world.sim.finish()
}

#[derive(Debug)]
enum Event {
    /// Of the producer, the workers, and all timers.
    Poll,
    /// For a broker, unless it has another incarnation by then.
    Broker(usize, u64, BrokerEvent),
    /// `None` if the connection breaks.
    Response(Connection, Option<Response>),
    Attempt(Box<Attempt>),
    Answer(u64, Result<Answer, StateError>),
    Retry(Box<Call>),
    GroupRequest(Client, Box<GroupRequest>),
    /// For a worker and the number of its heartbeat.
    HeartbeatResponse(usize, u64, Box<GroupResponse>),
    /// The oldest append of the coordinator with this epoch ends.
    StateAppended(LeaderEpoch),
    GroupAppended(LeaderEpoch),
}

#[derive(Debug)]
enum BrokerEvent {
    /// The broker learns the current leaders and configs.
    Metadata,
    Request(Connection, Box<Request>),
    /// A fetch goes on, with the result of its read in a leader epoch if there was one.
    Fetch(Connection, Option<Box<(ShareKey, LeaderEpoch, Offer)>>),
    ConnectionClosed(Connection, odradek_share::Attempt),
    DeadLettersWritten(ShareKey, LeaderEpoch, Ticket, Vec<Letter>),
}

struct World {
    sim: Simulation<QuorumInput, Event>,
    profile: Profile,
    config: Arc<ShareGroupConfig>,
    checker: Checker,
    topics: Arc<Topics>,
    /// The partitions that exist, with their current leader epochs.
    partitions: BTreeMap<TopicIdPartition, LeaderEpoch>,
    logs: BTreeMap<(TopicIdPartition, LeaderEpoch), Log>,
    /// No leader has planned to read these offsets or later ones.
    planned_ends: BTreeMap<ShareKey, Offset>,
    brokers: Vec<Broker>,
    share_host: Host<ShareCoordinator, Attempt>,
    group_host: Host<GroupCoordinator, Client>,
    /// By the id of their running attempt.
    calls: BTreeMap<u64, Call>,
    state_jobs: BTreeMap<u64, StateJob>,
    groups: Vec<Group>,
    workers: Vec<Worker>,
    dead_letters_fail_until: u64,
    last_id: u64,
}

impl World {
    fn new(seed: u64, profile: &Profile, has_trace: bool) -> Self {
        let network = Network::new(profile.message_faults, profile.message_faults, (1, 10));
        let mut sim = Simulation::new(seed, 0, network, has_trace);
        sim.faults_end = FAULTS_MS;
        let planted_bug = if let Some(Planted::State(bug)) = profile.planted { Some(bug) } else { None };
        let mut topics = Topics::default();
        topics.share_offset_reset = Some(if profile.starts_at_latest { "latest" } else { "earliest" });
        Self {
            brokers: (0..BROKERS).map(|_| Broker::new(profile, sim.random.number())).collect(),
            groups: (0..profile.groups).map(|index| Group::new(index, sim.random.between(0, 2_000))).collect(),
            sim,
            profile: profile.clone(),
            config: Arc::new(leaders::config(profile)),
            checker: Checker::new(profile.clone()),
            topics: Arc::new(topics),
            partitions: BTreeMap::new(),
            logs: BTreeMap::new(),
            planned_ends: BTreeMap::new(),
            share_host: Host::new(ShareStateSettings {
                planted: odradek_model::Planted { bug: planted_bug },
                ..ShareStateSettings::default()
            }),
            group_host: Host::new(groups::settings()),
            calls: BTreeMap::new(),
            state_jobs: BTreeMap::new(),
            workers: (0..profile.groups * profile.workers).map(|index| Worker::new(index % profile.groups)).collect(),
            dead_letters_fail_until: 0,
            last_id: 0,
        }
    }

    fn run_until(&mut self, time: u64) {
        while let Some(SimulationEvent::Own(event)) = self.sim.next_event(time) {
            let times = self.times();
            match event {
                Event::Poll => self.poll(),
                Event::Broker(broker, incarnation, event) => self.handle_broker_event(broker, incarnation, event),
                Event::Response(connection, response) => self.handle_response(connection, response),
                Event::Attempt(attempt) => self.handle_attempt(*attempt),
                Event::Answer(id, answer) => self.handle_answer(id, answer),
                Event::Retry(call) => self.send_attempt(*call),
                Event::GroupRequest(client, request) => self.handle_group_request(client, *request),
                Event::HeartbeatResponse(worker, id, response) => self.handle_heartbeat_response(worker, id, *response),
                Event::StateAppended(epoch) if epoch == self.share_host.coordinator.leader_epoch() => {
                    let outcome = self.append_outcome(&[AppendError::NotEnoughReplicas, AppendError::TimedOut]);
                    self.share_host.end_append(outcome, times);
                }
                Event::GroupAppended(epoch) if epoch == self.group_host.coordinator.leader_epoch() => {
                    let outcome = self.append_outcome(&[AppendError::NotEnoughReplicas]);
                    self.group_host.end_append(outcome, times);
                }
                Event::StateAppended(_) | Event::GroupAppended(_) => {}
            }
            self.drain_share_coordinator();
            self.drain_group_coordinator();
        }
    }

    fn poll(&mut self) {
        self.share_host.tick_if_due(self.times());
        self.group_host.tick_if_due(self.times());
        if self.has_fault(120) {
            self.produce();
        }
        (0..BROKERS).for_each(|broker| self.poll_broker(broker));
        (0..self.workers.len()).for_each(|worker| self.poll_worker(worker));
        if self.sim.now.is_multiple_of(RESUME_INTERVAL_MS) {
            for key in self.share_host.coordinator.machine().pending_dead_letters() {
                self.count_jobs(&key);
            }
        }
        self.sim.schedule(POLL_MS, Event::Poll);
    }

    /// The true times. The clocks of leaders may be behind.
    fn times(&self) -> Times {
        (MonotonicTime(self.sim.now as i64), START_WALL_MS + self.sim.now as i64)
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn has_fault(&mut self, chance: u64) -> bool {
        !self.sim.is_healed() && self.sim.random.per_mille(chance)
    }

    /// The time that an append or a read takes. The longest exceeds locks and the timeouts of calls.
    fn disk_ms(&mut self) -> u64 {
        let is_slow = self.has_fault(self.profile.disk_faults);
        let longest = if is_slow { self.sim.random.pick(&[300, 300, 1_500, 1_500, 6_000]) } else { 10 };
        self.sim.random.between(1, longest)
    }

    fn append_outcome(&mut self, errors: &[AppendError]) -> Result<(), AppendError> {
        if !self.has_fault(self.profile.disk_faults) {
            return Ok(());
        }
        self.sim.tally.note(Happening::AppendFailed);
        Err(self.sim.random.pick(errors))
    }

    fn send(&mut self, message: Event) {
        if let Some(after) = self.sim.transit_ms() {
            self.sim.schedule(after, message);
        }
    }

    /// `None` if the topic was deleted.
    fn current_log(&self, partition: TopicIdPartition) -> Option<&Log> {
        self.logs.get(&(partition, *self.partitions.get(&partition)?))
    }

    fn key(&self, group: usize, partition: TopicIdPartition) -> ShareKey {
        ShareKey { group: Arc::clone(&self.groups[group].name), partition }
    }

    fn keys(&self, group: usize) -> Vec<ShareKey> {
        self.partitions.keys().map(|partition| self.key(group, *partition)).collect()
    }

    fn expect_eventually(&mut self, check: fn(&Self) -> Result<(), Violation>) {
        let deadline = self.sim.now + RECOVERY_MS;
        while self.sim.violation.is_none() && self.sim.now < deadline && check(self).is_err() {
            self.run_until(self.sim.now + 2_000);
        }
        self.sim.check(check(self));
    }

    fn check_finished(&self) -> Result<(), Violation> {
        for key in (0..self.groups.len()).flat_map(|group| self.keys(group)) {
            self.checker.check_finished(&key, self.current_log(key.partition).expect("the partition exists"))?;
        }
        for (key, state) in self.share_host.coordinator.machine().states() {
            let problem = match self.current_log(key.partition) {
                None => "a deleted topic has state",
                Some(log) if state.end_offset > log.end() => "the state is ahead of the log",
                Some(_) if !state.ranges.is_empty() => "finished jobs are stored as unfinished",
                Some(_) => continue,
            };
            return Err(Violation::new(ViolationKind::ShareStateLeaked, format!("{problem}\n{key:?}, {state:?}")));
        }
        Ok(())
    }

    fn check_nothing_held(&self) -> Result<(), Violation> {
        let mut held = self
            .brokers
            .iter()
            .map(|broker| (broker.budget.sessions(), broker.budget.ranges(), broker.exchanges.len()));
        let held = held.find(|held| *held != (0, 0, 0));
        held.map_or(Ok(()), |held| {
            Err(Violation::new(
                ViolationKind::ShareStateLeaked,
                format!("an idle broker has sessions, ranges or requests: {held:?}"),
            ))
        })
    }
}
