// SPDX-License-Identifier: Apache-2.0
//! One run: the members and their coordinator go through a period with faults, after which the group must become stable
//! and stay stable.

mod streams;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;

use odradek_coordinator::{
    AppendError, AppendToken, ClusterMetadata, CoordinatorMachine, Effect, JournalRecord, RequestToken,
};
use odradek_groups::{
    ClassicState, GroupCoordinator, GroupEffect, GroupRequest, GroupResponse, GroupState, GroupType, InternalTopic,
    JobResult, ModernState, PlantedBug,
};
use odradek_model::{MonotonicTime, Timestamp, TopicId};
use odradek_quorum::quorum::QuorumInput;
use uuid::Uuid;

use super::application::Application;
use super::checker::Checker;
use super::member::{
    GROUP, Member, POLL_MS, REBALANCE_TIMEOUT_MS, REQUEST_TIMEOUT_MS, SESSION_TIMEOUT_MS, is_ambiguous_when_late,
    settings,
};
use super::subscription::{PERMANENT, TEMPORARY};
use super::topics::Topics;
use crate::journal::Journal;
use crate::network::Network;
use crate::simulation::{Event as SimulationEvent, Simulation};
use crate::{Happening, Outcome, Random, Violation, ViolationKind};

const FAULTS_MS: u64 = 60_000;
/// The last request fails, a rebalance waits for a crashed member, and its session expires.
const RECOVERY_MS: u64 = REQUEST_TIMEOUT_MS + REBALANCE_TIMEOUT_MS + SESSION_TIMEOUT_MS;
/// A stable group with the consumer protocol assigns new partitions within two heartbeat intervals.
const REASSIGNMENT_MS: u64 = 2_000;
/// Chance per mille that the broker fails to create an internal topic.
const CREATION_FAULTS: u64 = 700;

/// The settings of a run. Chances are per mille.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Profile {
    pub members: usize,
    /// `None` for a consumer group.
    pub application: Option<Application>,
    /// Whether some members use the classic protocol.
    pub migrates: bool,
    /// Whether one subscription or report of task offsets is so long that jobs compute the assignments.
    pub is_large: bool,
    /// Chance that a message is lost, and that it is late.
    pub message_faults: u64,
    /// Chance that an append fails, and that an append or a job is slow.
    pub journal_faults: u64,
    /// The planted bug.
    pub planted: Option<PlantedBug>,
}

impl Profile {
    /// The profile of a seed.
    pub fn of_seed(seed: u64) -> Self {
        if Random::new(seed ^ 0x7e9e).per_mille(500) { Self::of_streams(seed) } else { Self::of_consumers(seed) }
    }

    /// The profile of a seed with a streams group.
    pub fn of_streams(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x1071);
        Self {
            application: Some(random.pick(&Application::ALL)),
            migrates: random.per_mille(250),
            ..Self::of_consumers(seed)
        }
    }

    /// The profile of a seed with a consumer group.
    pub fn of_consumers(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x848);
        Self {
            members: random.pick(&[2, 3, 3, 4, 6]),
            application: None,
            migrates: random.per_mille(600),
            is_large: random.per_mille(100),
            message_faults: random.pick(&[0, 5, 40]),
            journal_faults: random.pick(&[0, 20, 100]),
            planted: None,
        }
    }
}

/// Runs the seed's history. `has_trace` keeps it as text.
pub fn run(seed: u64, profile: &Profile, has_trace: bool) -> Outcome {
    let mut world = World::new(seed, profile, has_trace);
    world.load();
    world.change_topic(PERMANENT[0]);
    world.sim.schedule(0, Event::Poll);
    while !world.sim.is_healed() {
        world.inject_fault();
        let until = world.sim.end_of_fault((1, 4_000));
        world.run_until(until);
    }
    world.members.iter_mut().for_each(Member::end_faults);
    world.expect_stable_after(RECOVERY_MS);
    if let Some(application) = profile.application {
        world.expect_tasks_after_reset(application);
    } else if !profile.migrates {
        world.change_topic(PERMANENT[0]);
        world.expect_stable_after(REASSIGNMENT_MS);
    }
    world.compact();
    world.unload();
    world.sim.tally += &world.checker.tally;
    world.sim.finish()
}

fn new_coordinator(planted: Option<PlantedBug>) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(settings());
    if let Some(bug) = planted {
        coordinator.plant(bug);
    }
    coordinator
}

#[derive(Debug)]
enum Event {
    /// Of all members, and of the coordinator's timers.
    Poll,
    Request(RequestToken, Box<GroupRequest>),
    /// `None` if the connection breaks.
    Response(RequestToken, Option<Box<GroupResponse>>),
    /// The oldest append gets its outcome, unless the journal was loaded more often since.
    Appended {
        loads: u64,
    },
    JobCompleted(JobResult),
    TopicCreated(InternalTopic),
}

struct World {
    sim: Simulation<QuorumInput, Event>,
    profile: Profile,
    members: Vec<Member>,
    checker: Checker,
    topics: Arc<Topics>,
    coordinator: GroupCoordinator,
    journal: Journal,
    loads: u64,
    appends: VecDeque<(AppendToken, Vec<JournalRecord>)>,
    /// When the last append gets its outcome.
    appended_at: u64,
    requests: u64,
    /// The members that wait for responses.
    calls: BTreeMap<RequestToken, usize>,
    /// The requests that the coordinator has not answered.
    unanswered: BTreeSet<RequestToken>,
    /// `None` for a group of consumers without members.
    group_type: Option<GroupType>,
}

impl World {
    fn new(seed: u64, profile: &Profile, has_trace: bool) -> Self {
        let network = Network::new(profile.message_faults, profile.message_faults, (1, 10));
        let mut sim = Simulation::new(seed, 0, network, has_trace);
        sim.faults_end = FAULTS_MS;
        let mut members: Vec<_> = (0..profile.members)
            .map(|index| Member::new(index, profile.migrates, profile.application, sim.random.number()))
            .collect();
        let copies = if profile.application.is_some() { 1 } else { profile.members };
        members[0].absent_items = if profile.is_large { 2_400 / copies } else { 0 };
        Self {
            sim,
            profile: profile.clone(),
            members,
            checker: Checker::new(profile.application),
            topics: Arc::default(),
            coordinator: new_coordinator(None),
            journal: Journal::default(),
            loads: 0,
            appends: VecDeque::new(),
            appended_at: 0,
            requests: 0,
            calls: BTreeMap::new(),
            unanswered: BTreeSet::new(),
            group_type: None,
        }
    }

    fn run_until(&mut self, time: u64) {
        while let Some(SimulationEvent::Own(event)) = self.sim.next_event(time) {
            match event {
                Event::Poll => {
                    if self.coordinator.next_deadline().is_some_and(|deadline| deadline.0 <= self.sim.now as i64) {
                        self.call(GroupCoordinator::tick);
                    }
                    (0..self.members.len()).for_each(|index| self.poll(index));
                    self.sim.schedule(POLL_MS, Event::Poll);
                }
                Event::Request(token, request)
                    if self.calls.contains_key(&token) || !is_ambiguous_when_late(&request) =>
                {
                    self.unanswered.insert(token);
                    self.call(|coordinator, now, wall_ms| coordinator.handle(token, *request, now, wall_ms));
                }
                Event::Response(token, response) => {
                    if let Some(index) = self.calls.remove(&token) {
                        self.members[index].handle_response(
                            self.sim.now,
                            response.map(|response| *response),
                            &self.topics,
                        );
                        self.poll(index);
                    }
                }
                Event::Appended { loads } if loads == self.loads => self.complete_append(),
                Event::JobCompleted(result) => {
                    self.call(|coordinator, now, wall_ms| coordinator.job_completed(result, now, wall_ms));
                }
                Event::TopicCreated(topic) => self.create_topic_if_missing(&topic.name, topic.partitions),
                Event::Request(..) | Event::Appended { .. } => {}
            }
        }
    }

    fn poll(&mut self, index: usize) {
        if let Some(request) = self.members[index].poll(self.sim.now, &self.topics) {
            self.requests += 1;
            let token = RequestToken(self.requests);
            self.calls.insert(token, index);
            self.send(token, Event::Request(token, Box::new(request)));
            let breaks = self.has_fault(self.profile.message_faults);
            let timeout_ms = if breaks { self.sim.random.between(1, 300) } else { REQUEST_TIMEOUT_MS };
            self.sim.schedule(timeout_ms, Event::Response(token, None));
        }
        for event in self.members[index].take_events() {
            self.sim.trace(|| format!("member {index}: {event:?}"));
            self.sim.check(self.checker.observe(self.sim.now, index, &event, &self.topics));
        }
    }

    fn send(&mut self, token: RequestToken, message: Event) {
        let lost = (self.sim.random.between(1, 1_500), Event::Response(token, None));
        let (after, event) = self.sim.transit_ms().map_or(lost, |after| (after, message));
        self.sim.schedule(after, event);
    }

    fn has_fault(&mut self, chance: u64) -> bool {
        !self.sim.is_healed() && self.sim.random.per_mille(chance)
    }

    /// The time that an append or a job takes. The longest exceeds the timeouts of requests and sessions.
    fn duration_ms(&mut self) -> u64 {
        let is_slow = self.has_fault(self.profile.journal_faults);
        let longest = if is_slow { self.sim.random.pick(&[300, 300, 1_500, 1_500, 8_000]) } else { 20 };
        self.sim.random.between(1, longest)
    }

    /// Calls the coordinator, and carries out its effects.
    fn call(&mut self, f: impl FnOnce(&mut GroupCoordinator, MonotonicTime, Timestamp) -> Vec<GroupEffect>) {
        let now = self.sim.now;
        for effect in f(&mut self.coordinator, MonotonicTime(now as i64), now as i64) {
            match effect {
                Effect::Reply { token, response } => {
                    if !self.unanswered.remove(&token) {
                        self.sim.violate(
                            ViolationKind::NotAnsweredOnce,
                            format!("a request got a second response: {response:?}"),
                        );
                    }
                    if let GroupResponse::StreamsHeartbeat(Ok(response)) = &response {
                        for topic in response.missing_topics.iter() {
                            if !self.has_fault(CREATION_FAULTS) {
                                let after = self.duration_ms();
                                self.sim.schedule(after, Event::TopicCreated(topic.clone()));
                            }
                        }
                    }
                    self.send(token, Event::Response(token, Some(Box::new(response))));
                }
                Effect::Append { token, records, .. } => {
                    self.sim.trace(|| format!("{token:?} has {} records", records.len()));
                    self.appends.push_back((token, records));
                    self.appended_at = self.appended_at.max(now + self.duration_ms());
                    self.sim.schedule(self.appended_at - now, Event::Appended { loads: self.loads });
                }
                Effect::Act(job) => {
                    let after = self.duration_ms();
                    self.sim.schedule(after, Event::JobCompleted(job.run()));
                }
                Effect::AppendMarker { .. } => unreachable!("members have no transactions"),
            }
        }
    }

    fn complete_append(&mut self) {
        let (token, records) = self.appends.pop_front().expect("each append has one event");
        let outcome = if self.has_fault(self.profile.journal_faults) {
            self.sim.tally.note(Happening::AppendFailed);
            Err(AppendError::NotEnoughReplicas)
        } else {
            self.journal.append(records);
            Ok(())
        };
        self.call(|coordinator, now, wall_ms| coordinator.appended(token, outcome, now, wall_ms));
        let group = self.coordinator.groups().next();
        self.sim.trace(|| format!("{token:?}: {outcome:?}, {group:?}"));
        // A streams application changes its protocol while the group is empty.
        let has_type = |state: &GroupState| !state.is_empty() || self.profile.application.is_some();
        let group_type = group.map(|group| group.state).filter(has_type).map(GroupState::group_type);
        match (std::mem::replace(&mut self.group_type, group_type), group_type) {
            (Some(GroupType::Classic), Some(GroupType::Consumer)) => self.sim.tally.note(Happening::GroupUpgraded),
            (Some(GroupType::Classic), Some(GroupType::Streams)) => {
                self.sim.tally.note(Happening::ClassicGroupReplaced);
            }
            (Some(GroupType::Streams), Some(GroupType::Classic)) if outcome.is_ok() => {
                self.sim.tally.note(Happening::StreamsGroupReplaced);
            }
            (Some(GroupType::Consumer), Some(GroupType::Classic)) if outcome.is_ok() => {
                self.sim.tally.note(Happening::GroupDowngraded);
            }
            _ => {}
        }
    }

    fn inject_fault(&mut self) {
        match self.sim.random.between(0, 9) {
            0 | 1 => self.compact(),
            2 | 3 => {
                self.unload();
                if self.sim.random.per_mille(300) {
                    self.change_metadata();
                }
                self.load();
            }
            _ => self.change_metadata(),
        }
    }

    fn change_metadata(&mut self) {
        if let Some(application) = self.profile.application {
            self.disturb_application(application);
        } else {
            let topic = self.sim.random.pick(&[&PERMANENT[..], &TEMPORARY].concat());
            self.change_topic(topic);
        }
    }

    fn new_topic_id(&mut self) -> TopicId {
        TopicId(Uuid::from_u128(self.sim.random.number().into()))
    }

    /// Creates the topic, adds partitions, deletes it, or replaces it by one with another id.
    fn change_topic(&mut self, name: &str) {
        let (id, random) = (self.new_topic_id(), &mut self.sim.random);
        let new = (id, random.between(1, 5) as i32);
        let grown = self.topics.topic(name).map_or(new, |(id, count)| (id, count + 1));
        let topic = if TEMPORARY.contains(&name) { random.pick(&[Some(grown), Some(new), None]) } else { Some(grown) };
        self.set_topic(name, topic);
    }

    fn set_topic(&mut self, name: &str, topic: Option<(TopicId, i32)>) {
        let changed = self.sim.random.per_mille(800).then(|| vec![Arc::from(name)]);
        self.sim.trace(|| format!("{name} is {topic:?}"));
        Arc::make_mut(&mut self.topics).set(name, topic);
        let topics = Arc::clone(&self.topics);
        self.call(|coordinator, _, _| coordinator.set_metadata(topics, changed.as_deref()));
    }

    /// The compacted journal has to result in the group that the coordinator describes.
    fn compact(&mut self) {
        self.journal.compact(&mut self.sim.random);
        let mut loaded = self.journal.replay(new_coordinator(self.profile.planted));
        loaded.loaded(MonotonicTime(0), 0);
        self.compare_streams_groups(&loaded);
        let [running, loaded] = [&self.coordinator, &loaded].map(|one| one.describe_consumer_group(GROUP).ok());
        let both = [&running, &loaded].map(|group| {
            let group = group.as_ref()?;
            Some((
                group.state,
                group.group_epoch,
                group.assignment_epoch,
                group.assignor,
                group.members().collect::<Vec<_>>(),
            ))
        });
        self.compare_groups(both, Happening::LoadedGroupCompared);
    }

    fn compare_groups<T: PartialEq + Debug>(&mut self, [running, loaded]: [Option<T>; 2], happening: Happening) {
        self.sim.tally.add(happening, loaded.is_some().into());
        // A new group is described before its first batch is committed.
        if running != loaded && (loaded.is_some() || self.appends.is_empty()) {
            self.sim.violate(
                ViolationKind::LoadedGroupDiffers,
                format!("the journal has {loaded:?}, and the coordinator {running:?}"),
            );
        }
    }

    /// The next leader of the journal has some of the appends in flight.
    fn unload(&mut self) {
        self.call(|coordinator, _, _| coordinator.unload());
        if !self.unanswered.is_empty() {
            self.sim
                .violate(ViolationKind::NotAnsweredOnce, format!("requests got no response: {:?}", self.unanswered));
        }
        let replicated = self.sim.random.between(0, self.appends.len() as u64) as usize;
        self.sim.trace(|| format!("unloaded; {replicated} more appends are committed"));
        self.appends.drain(..).take(replicated).for_each(|(_, records)| self.journal.append(records));
    }

    fn load(&mut self) {
        (self.coordinator, self.loads, self.appended_at) =
            (self.journal.replay(new_coordinator(self.profile.planted)), self.loads + 1, 0);
        self.call(GroupCoordinator::loaded);
        let topics = Arc::clone(&self.topics);
        self.call(|coordinator, _, _| coordinator.set_metadata(topics, None));
    }

    fn expect_stable_after(&mut self, duration_ms: u64) {
        self.run_until(self.sim.now + duration_ms);
        let is_classic = self.checker.has_only_classic_members();
        let stable = if let Some(application) = self.profile.application {
            GroupState::Streams(application.tasks(&self.topics).map_or(ModernState::NotReady, |_| ModernState::Stable))
        } else if is_classic {
            GroupState::Classic(ClassicState::Stable)
        } else {
            GroupState::Consumer(ModernState::Stable)
        };
        let group = self.coordinator.groups().next();
        if let Err(Violation { kind, reason: missing }) = self.checker.check_converged(self.sim.now, &self.topics) {
            self.sim.violate(kind, format!("after {duration_ms} ms without faults, {missing}: {group:?}"));
        } else if group.as_ref().is_none_or(|group| group.state != stable || group.members.len() != self.members.len())
        {
            self.sim.violate(
                ViolationKind::GroupNotConverged,
                format!("after {duration_ms} ms without faults, the group is {group:?}"),
            );
        }
    }
}
