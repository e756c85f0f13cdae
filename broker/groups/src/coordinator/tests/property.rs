// SPDX-License-Identifier: Apache-2.0
//! Runs random sequences of events. Nothing may panic, the invariants must hold after each event, and each request must
//! get exactly one response.
//!
//! In addition, replaying the coordinator's log must restore the state, and the [`Checker`] must find no violation.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{AppendError, AppendToken, CoordinatorMachine, RequestToken};
use odradek_model::{MonotonicTime, ProducerIdAndEpoch, TopicId, TransactionVersion};
use odradek_records::TransactionMarker;
use proptest::prelude::*;

use super::checker::Checker;
use super::journal::{self, Entry};
use crate::coordinator::{GroupCoordinator, GroupEffect};
use crate::messages::*;
use crate::{GroupSettings, PlantedBug};

/// The last one has a long name.
pub(super) const GROUPS: u8 = 3;

/// Few groups, members and topics, so that events affect each other.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Join {
        group: u8,
        member: u8,
        instance: u8,
        protocols: u8,
        old_client: bool,
    },
    Sync {
        group: u8,
        member: u8,
        generation: i8,
    },
    Heartbeat {
        group: u8,
        member: u8,
        generation: i8,
    },
    Leave {
        group: u8,
        member: u8,
        instance: u8,
    },
    Commit {
        group: u8,
        member: u8,
        generation: i8,
        topic: u8,
        retention: bool,
    },
    CommitInTransaction {
        group: u8,
        topic: u8,
        producer: i64,
    },
    EndTransaction {
        producer: i64,
        is_commit: bool,
    },
    Fetch {
        group: u8,
        stable: bool,
    },
    DeleteGroup {
        group: u8,
    },
    DeleteOffsets {
        group: u8,
        topic: u8,
    },
    Pass {
        ms: u32,
    },
    /// The system's clock is set forward or back.
    StepClock {
        ahead_ms: u32,
    },
    Answer {
        ok: bool,
    },
    DeleteTopic {
        topic: u8,
    },
    /// Two static members join, the second one with this much metadata, and the join phase ends.
    Form {
        group: u8,
        kilobytes: usize,
    },
    JoinOfLeader {
        group: u8,
    },
    /// With this much for each member.
    SyncOfLeader {
        group: u8,
        kilobytes: usize,
    },
    CommitMany {
        group: u8,
        topic: u8,
        first: i32,
        partitions: i32,
        repetitions: usize,
    },
    DeleteMany {
        group: u8,
        topic: u8,
        partitions: i32,
        repetitions: usize,
    },
    /// Commits all appends, and those that follow from them.
    AnswerAll,
}

pub(super) fn event() -> impl Strategy<Value = Event> {
    let group = 0..2u8;
    prop_oneof![
        6 => (group.clone(), 0..6u8, 0..4u8, 0..4u8, any::<bool>()).prop_map(
            |(group, member, instance, protocols, old_client)| Event::Join { group, member, instance, protocols, old_client }
        ),
        4 => (group.clone(), 0..6u8, -1..2i8)
            .prop_map(|(group, member, generation)| Event::Sync { group, member, generation }),
        2 => (group.clone(), 0..6u8, -1..2i8)
            .prop_map(|(group, member, generation)| Event::Heartbeat { group, member, generation }),
        2 => (group.clone(), 0..6u8, 0..4u8)
            .prop_map(|(group, member, instance)| Event::Leave { group, member, instance }),
        3 => (group.clone(), 0..6u8, -2..2i8, 0..2u8, any::<bool>()).prop_map(
            |(group, member, generation, topic, retention)| Event::Commit { group, member, generation, topic, retention }
        ),
        4 => (group.clone(), 0..2u8, 0..2i64)
            .prop_map(|(group, topic, producer)| Event::CommitInTransaction { group, topic, producer }),
        3 => (0..2i64, any::<bool>())
            .prop_map(|(producer, is_commit)| Event::EndTransaction { producer, is_commit }),
        1 => (group.clone(), any::<bool>()).prop_map(|(group, stable)| Event::Fetch { group, stable }),
        1 => group.clone().prop_map(|group| Event::DeleteGroup { group }),
        1 => (group, 0..2u8).prop_map(|(group, topic)| Event::DeleteOffsets { group, topic }),
        4 => prop_oneof![0..4_000u32, 0..40_000u32, 0..800_000_000u32].prop_map(|ms| Event::Pass { ms }),
        1 => any::<u32>().prop_map(|ahead_ms| Event::StepClock { ahead_ms }),
        8 => prop::bool::weighted(0.8).prop_map(|ok| Event::Answer { ok }),
        1 => (0..2u8).prop_map(|topic| Event::DeleteTopic { topic }),
        1 => (0..2u8).prop_map(|group| Event::Form { group, kilobytes: 0 }),
        3 => (0..2u8).prop_map(|group| Event::SyncOfLeader { group, kilobytes: 0 }),
    ]
}

struct World {
    coordinator: GroupCoordinator,
    now: i64,
    /// How far the time of day is ahead of `now`.
    clock_offset: i64,
    tokens: u64,
    answers: BTreeMap<u64, u32>,
    waiting: VecDeque<(AppendToken, Vec<Entry>)>,
    journal: Vec<Entry>,
    /// All assigned member ids, and the newest generation of each group.
    members: Vec<Arc<str>>,
    generations: [i32; GROUPS as usize],
    checker: Checker,
}

impl World {
    fn new(bug: Option<PlantedBug>) -> Self {
        let settings = GroupSettings { max_size: 4, ..GroupSettings::default() };
        let mut coordinator = GroupCoordinator::new(settings);
        if let Some(bug) = bug {
            coordinator.plant(bug);
        }
        coordinator.loaded(MonotonicTime(0), 0);
        Self {
            coordinator,
            now: 0,
            clock_offset: 0,
            tokens: 0,
            answers: BTreeMap::new(),
            waiting: VecDeque::new(),
            journal: Vec::new(),
            members: vec![Arc::from("")],
            generations: [0; GROUPS as usize],
            checker: Checker::default(),
        }
    }

    fn time(&self) -> (MonotonicTime, i64) {
        (MonotonicTime(self.now), self.now + self.clock_offset)
    }

    fn send(&mut self, request: GroupRequest) {
        self.tokens += 1;
        self.answers.insert(self.tokens, 0);
        self.checker.request(RequestToken(self.tokens), &request);
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.handle(RequestToken(self.tokens), request, now, wall_ms);
        self.take(effects);
    }

    fn request(&mut self, group: u8, request: GroupRequest) {
        self.send(request);
        if let Some(found) = self.coordinator.groups().find(|g| *g.group_id == *name(group)) {
            self.generations[group as usize] = found.generation;
        }
    }

    fn take(&mut self, effects: Vec<GroupEffect>) {
        self.take_effects(effects, false);
    }

    fn take_effects(&mut self, effects: Vec<GroupEffect>, follow_commit: bool) {
        for effect in effects {
            match effect {
                GroupEffect::Reply { token, response } => {
                    *self.answers.get_mut(&token.0).expect("the request was sent") += 1;
                    self.checker.response(token, &response, follow_commit);
                    if let GroupResponse::Join(response) = response
                        && !self.members.contains(&response.member_id)
                    {
                        self.members.push(response.member_id);
                    }
                }
                append => {
                    let (token, entries) = journal::appended(&append).expect("all other effects are appends");
                    assert!(!entries.is_empty());
                    self.checker.append(&entries);
                    self.waiting.push_back((token, entries));
                }
            }
        }
    }

    fn answer(&mut self, ok: bool) {
        let Some((token, entries)) = self.waiting.pop_front() else { return };
        let outcome = if ok { Ok(()) } else { Err(AppendError::TimedOut) };
        self.checker.outcome(&entries, ok);
        if ok {
            self.journal.extend(entries);
        }
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.appended(token, outcome, now, wall_ms);
        self.take_effects(effects, true);
    }

    fn answer_all(&mut self) {
        while !self.waiting.is_empty() {
            self.answer(true);
        }
    }

    fn unload(&mut self) {
        let effects = self.coordinator.unload();
        self.take(effects);
        assert!(self.answers.values().all(|count| *count == 1), "{:?}", self.answers);
    }

    fn pass(&mut self, ms: u32) {
        self.now += i64::from(ms);
        self.checker.pass(ms as usize);
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.tick(now, wall_ms);
        self.take(effects);
        assert!(self.coordinator.next_deadline().is_some_and(|next| next > now));
    }

    fn join_request(
        &self,
        group: u8,
        member_id: Arc<str>,
        instance: u8,
        protocols: &[&str],
        kilobytes: usize,
    ) -> JoinGroup {
        let metadata = Bytes::from(vec![0; 2 + kilobytes * 1_000]);
        let protocols = protocols.iter().map(|name| Protocol { name: Arc::from(*name), metadata: metadata.clone() });
        JoinGroup {
            group_id: name(group),
            member_id,
            group_instance_id: instance_id(instance),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 20_000,
            protocol_type: Arc::from("consumer"),
            protocols: protocols.collect(),
            client_id: Arc::from("c"),
            client_host: Arc::from("/h"),
            requires_known_member_id: true,
            supports_skipping_assignment: true,
            new_member_suffix: Arc::from(self.tokens.to_string()),
        }
    }

    /// Sends assignments that differ from all others. Only present members get a large one.
    fn sync(&mut self, group: u8, member_id: Arc<str>, generation_id: i32, kilobytes: usize) {
        let members = self.coordinator.classic_group(&name(group)).into_iter().flat_map(|group| group.members.keys());
        let assignment = |id: &Arc<str>| {
            let mut assignment = format!("{id} {}", self.tokens).into_bytes();
            assignment.resize(assignment.len() + kilobytes * 1_000, 0);
            (Arc::clone(id), Bytes::from(assignment))
        };
        let request = SyncGroup {
            group_id: name(group),
            generation_id,
            member_id,
            group_instance_id: None,
            protocol_type: None,
            protocol_name: None,
            assignments: members.chain(self.members.first()).map(assignment).collect(),
        };
        self.request(group, GroupRequest::Sync(request));
    }

    /// The group's leader and generation.
    fn leader(&self, group: u8) -> (Arc<str>, i32) {
        let group = self.coordinator.classic_group(&name(group));
        (group.and_then(|group| group.leader.clone()).unwrap_or_default(), group.map_or(0, |group| group.generation))
    }

    fn step_of_large_state(&mut self, event: &Event) {
        let topic_name = |topic: u8| Arc::<str>::from(format!("t{topic}"));
        match *event {
            Event::Form { group, kilobytes } => {
                for (instance, kilobytes) in [(2, 0), (3, kilobytes)] {
                    let request = self.join_request(group, Arc::from(""), instance, &["range"], kilobytes);
                    self.request(group, GroupRequest::Join(JoinGroup { rebalance_timeout_ms: 1, ..request }));
                }
                self.pass(3_000);
            }
            Event::JoinOfLeader { group } => {
                let request = self.join_request(group, self.leader(group).0, 0, &["range"], 0);
                self.request(group, GroupRequest::Join(JoinGroup { rebalance_timeout_ms: 1, ..request }));
            }
            Event::SyncOfLeader { group, kilobytes } => {
                let (leader, generation) = self.leader(group);
                self.sync(group, leader, generation, kilobytes);
            }
            Event::CommitMany { group, topic, first, partitions, repetitions } => {
                let offset = |partition| PartitionCommit { partition, offset: 1, leader_epoch: 1, metadata: None };
                let partitions = (first..first + partitions).collect::<Vec<_>>().repeat(repetitions);
                let partitions = partitions.into_iter().map(offset).collect();
                let (leader, generation) = self.leader(group);
                let request = OffsetCommit {
                    group_id: name(group),
                    generation_id: if leader.is_empty() { -1 } else { generation },
                    member_id: leader,
                    group_instance_id: None,
                    retention_time_ms: -1,
                    knows_group_id_not_found: true,
                    topics: vec![TopicCommit { topic: topic_name(topic), topic_id: TopicId::ZERO, partitions }],
                };
                self.request(group, GroupRequest::Commit(request));
            }
            Event::DeleteMany { group, topic, partitions, repetitions } => {
                let topics = vec![(topic_name(topic), (0..partitions).collect::<Vec<_>>().repeat(repetitions))];
                self.request(group, GroupRequest::DeleteOffsets(OffsetDelete { group_id: name(group), topics }));
            }
            _ => self.answer_all(),
        }
    }

    fn end_transaction(&mut self, producer: i64, is_commit: bool) {
        self.send(GroupRequest::EndTransaction(TransactionMarker {
            producer: ProducerIdAndEpoch { id: producer, epoch: 0 },
            coordinator_epoch: 0,
            is_commit,
            version: TransactionVersion::V1,
        }));
    }

    /// One offset, different from all others.
    fn new_offset(&self, topic: u8) -> Vec<TopicCommit> {
        let offset = i64::try_from(self.tokens).expect("a small number");
        let partitions = vec![PartitionCommit { partition: 0, offset, leader_epoch: 1, metadata: None }];
        vec![TopicCommit { topic: Arc::from(format!("t{topic}")), topic_id: TopicId::ZERO, partitions }]
    }

    fn member(&self, index: u8) -> Arc<str> {
        // Prefer the newest ids.
        let back = index as usize % self.members.len();
        if index == 0 {
            Arc::from("")
        } else {
            Arc::clone(&self.members[self.members.len() - 1 - back.min(self.members.len() - 1)])
        }
    }

    fn step(&mut self, event: &Event) {
        match event.clone() {
            Event::Join { group, member, instance: i, protocols, old_client } => {
                let names: &[&str] = [&["range"][..], &["sticky", "range"], &["sticky"], &[]][protocols as usize];
                let request = JoinGroup {
                    requires_known_member_id: !old_client,
                    supports_skipping_assignment: !old_client,
                    ..self.join_request(group, self.member(member), i, names, 0)
                };
                self.request(group, GroupRequest::Join(request));
            }
            Event::Sync { group, member, generation } => {
                let generation = self.generations[group as usize] + i32::from(generation.min(0));
                self.sync(group, self.member(member), generation, 0);
            }
            Event::Heartbeat { group, member, generation } => {
                let request = Heartbeat {
                    group_id: name(group),
                    generation_id: self.generations[group as usize] + i32::from(generation.min(0)),
                    member_id: self.member(member),
                    group_instance_id: None,
                };
                self.request(group, GroupRequest::Heartbeat(request));
            }
            Event::Leave { group, member, instance: i } => {
                let member = MemberIdentity { member_id: self.member(member), group_instance_id: instance_id(i) };
                self.request(group, GroupRequest::Leave(LeaveGroup { group_id: name(group), members: vec![member] }));
            }
            Event::Commit { group, member, generation, topic, retention } => {
                let simple = generation == -2;
                let request = OffsetCommit {
                    group_id: name(group),
                    generation_id: if simple {
                        -1
                    } else {
                        self.generations[group as usize] + i32::from(generation.min(0))
                    },
                    member_id: if simple { Arc::from("") } else { self.member(member) },
                    group_instance_id: None,
                    retention_time_ms: if retention { 50_000 } else { -1 },
                    knows_group_id_not_found: true,
                    topics: self.new_offset(topic),
                };
                self.request(group, GroupRequest::Commit(request));
            }
            Event::CommitInTransaction { group, topic, producer } => {
                let request = TxnOffsetCommit {
                    producer: ProducerIdAndEpoch { id: producer, epoch: 0 },
                    group_id: name(group),
                    generation_id: -1,
                    member_id: Arc::from(""),
                    group_instance_id: None,
                    knows_group_id_not_found: true,
                    topics: self.new_offset(topic),
                };
                self.request(group, GroupRequest::CommitInTransaction(request));
            }
            Event::EndTransaction { producer, is_commit } => self.end_transaction(producer, is_commit),
            Event::Fetch { group, stable } => {
                let request = OffsetFetch { member: None, group_id: name(group), topics: None, require_stable: stable };
                self.request(group, GroupRequest::Fetch(request));
            }
            Event::DeleteGroup { group } => {
                self.request(group, GroupRequest::DeleteGroup(DeleteGroup { group_id: name(group) }));
            }
            Event::DeleteOffsets { group, topic } => {
                let topics = vec![(Arc::from(format!("t{topic}")), vec![0])];
                self.request(group, GroupRequest::DeleteOffsets(OffsetDelete { group_id: name(group), topics }));
            }
            Event::Pass { ms } => self.pass(ms),
            Event::StepClock { ahead_ms } => self.clock_offset = i64::from(ahead_ms),
            Event::Answer { ok } => self.answer(ok),
            Event::DeleteTopic { topic } => {
                let topic = format!("t{topic}");
                let effects = self.coordinator.topics_deleted(&[(&topic, TopicId::ZERO)]);
                self.take(effects);
            }
            _ => self.step_of_large_state(event),
        }
        self.coordinator.check();
        // Not for the bug of a second assignment, which the comparison with the journal has to find by itself.
        if !self.coordinator.planted.has(PlantedBug::SecondAssignmentAppended) {
            self.checker.check_records_in_flight();
        }
    }
}

fn name(group: u8) -> Arc<str> {
    Arc::from(if group == GROUPS - 1 { "g".repeat(32_000) } else { format!("g{group}") })
}

fn instance_id(number: u8) -> Option<Arc<str>> {
    (number > 1).then(|| Arc::from(format!("i{number}")))
}

/// Runs a history, and panics if a check fails.
pub(super) fn run(events: &[Event], bug: Option<PlantedBug>) {
    let mut world = World::new(bug);
    for event in events {
        world.step(event);
    }
    // The journal has exactly the committed records, whatever is still in flight.
    let is_restored =
        |again: &GroupCoordinator, world: &World| again.committed_records() == world.coordinator.committed_records();
    assert!(is_restored(&replayed(&world.journal, world.time()), &world), "the journal has other records");
    if events.len().is_multiple_of(3) {
        return world.unload();
    }
    // The journal stalls for longer than a rebalance takes.
    (0..12).for_each(|_| world.pass(10_000));
    world.checker.check_deadlines();
    // The offsets of open transactions become visible.
    world.answer_all();
    (0..2).for_each(|producer| world.end_transaction(producer, true));
    world.answer_all();
    world.coordinator.check();
    for journal in [&world.journal, &journal::compacted(&world.journal)] {
        let again = replayed(journal, world.time());
        again.check();
        assert!(is_restored(&again, &world), "the journal has other records");
        assert_eq!(again.offset_count(), world.coordinator.offset_count());
    }
    world.unload();
}

fn replayed(journal: &[Entry], (now, wall_ms): (MonotonicTime, i64)) -> GroupCoordinator {
    let mut coordinator = journal::replay(journal, GroupSettings::default());
    coordinator.loaded(now, wall_ms);
    coordinator
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn journal_restores_the_state_after_any_events(events in prop::collection::vec(event(), 1..80)) {
        run(&events, None);
    }

    #[test]
    fn random_bytes_do_not_panic(key in prop::collection::vec(any::<u8>(), 0..40), value in prop::collection::vec(any::<u8>(), 0..80)) {
        let mut coordinator = GroupCoordinator::new(GroupSettings::default());
        let _ = coordinator.replay(None, &key, Some(&value));
        // A valid key lets the decoder reach the value.
        for kind in [1, 2] {
            let mut key = vec![0, kind, 0, 1, b'g'];
            if kind == 1 {
                key.extend_from_slice(&[0, 1, b't', 0, 0, 0, 0]);
            }
            for version in 0..5 {
                let mut value = value.clone();
                value.splice(0..0, [0, version]);
                let _ = coordinator.replay(None, &key, Some(&value));
            }
        }
        coordinator.loaded(MonotonicTime(0), 0);
    }
}
