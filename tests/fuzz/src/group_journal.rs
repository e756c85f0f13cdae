// SPDX-License-Identifier: Apache-2.0
//! The records of a group in `__consumer_offsets`, with any damage, with gaps, and in any order. Each is applied or is an
//! error. A coordinator that has loaded them serves members and expires them, and can read all records that it writes.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use arbitrary::{Result, Unstructured};
use odradek_coordinator::{ClusterMetadata, CoordinatorMachine as _, Effect, JournalRecord, RequestToken};
use odradek_groups::{
    ChangeShareOffsets, ConsumerHeartbeat, CopartitionGroup, DeleteGroup, Endpoint, GroupCoordinator, GroupEffect,
    GroupRequest, GroupSettings, InternalTopic, JoinGroup, OffsetsChange, Partitions, Protocol, Requester,
    ShareHeartbeat, StreamsHeartbeat, Subtopology, Tasks, TopicPermissions, Topology,
};
use odradek_model::{MonotonicTime, TopicId, TopicIdPartition};
use odradek_wire::consumer_protocol::{self, PROTOCOL_TYPE, Subscription};
use uuid::Uuid;

use crate::edits::edit_journal;

const GROUP: &str = "g";
const TOPIC: &str = "t";
const REPARTITION: &str = "u";
const CHANGELOG: &str = "v";
/// In ascending order.
const TOPICS: [&str; 3] = [TOPIC, REPARTITION, CHANGELOG];
/// Longer than the interval between assignments.
const STEP_MS: i64 = 2_000;
/// All use the same group id, so that a gap mixes the records of several types of groups.
const MEMBERS: [fn(&mut Driver); 3] = [run_consumers, run_stream_threads, run_workers];

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    static VALID: LazyLock<Vec<JournalRecord>> = LazyLock::new(|| {
        let journal = |members| serve(GroupCoordinator::new(GroupSettings::default()), members);
        let records = MEMBERS.map(journal).concat();
        for kind in [2, 3, 5, 6, 7, 8, 10, 11, 12, 13, 14, 15, 16, 17, 19, 20, 21, 22, 23] {
            assert!(records.iter().any(|record| record.key.starts_with(&[0, kind])), "no record of type {kind}");
        }
        records
    });
    let mut records = VALID[..=input.choose_index(VALID.len())?].to_vec();
    let members = *input.choose(&MEMBERS)?;
    edit_journal(input, &mut records)?;
    let [mut first, mut next] = [(); 2].map(|()| GroupCoordinator::new(GroupSettings::default()));
    records.retain(|record| first.replay(None, &record.key, record.value.as_deref()).is_ok());
    for record in records.iter().chain(&serve(first, members)) {
        next.replay(None, &record.key, record.value.as_deref()).expect("a coordinator reads what it has written");
    }
    Ok(())
}

/// Members join, rebalance and expire. Returns the new records.
fn serve(coordinator: GroupCoordinator, members: fn(&mut Driver)) -> Vec<JournalRecord> {
    let mut driver = Driver { coordinator, now_ms: 0, journal: Vec::new() };
    driver.call(|coordinator, now| {
        let mut effects = coordinator.loaded(now, now.0);
        effects.extend(coordinator.set_metadata(Arc::new(FixedTopics), None));
        effects
    });
    driver.send_heartbeats();
    members(&mut driver);
    // First the members expire, then the group.
    for _ in 0..2 {
        driver.now_ms += GroupSettings::default().offsets_retention_ms;
        driver.call(|coordinator, now| coordinator.tick(now, now.0));
    }
    driver.journal
}

fn run_consumers(driver: &mut Driver) {
    driver.send(ConsumerHeartbeat { instance_id: Some("i".into()), rack_id: Some("r".into()), ..join("a") });
    driver.send(ConsumerHeartbeat { topic_regex: Some("t.*".into()), assignor: Some("range".into()), ..join("b") });
    driver.send(classic_join());
    driver.send_heartbeats();
    for member in ["a", "b"] {
        driver.send(ConsumerHeartbeat { member_epoch: ConsumerHeartbeat::LEAVE_EPOCH, ..join(member) });
    }
    driver.send(JoinGroup { member_id: "c-1".into(), ..classic_join() });
}

fn run_stream_threads(driver: &mut Driver) {
    driver.send(StreamsHeartbeat { instance_id: Some("i".into()), rack_id: Some("r".into()), ..streams_join("a") });
    driver.send_heartbeats();
    driver.send_heartbeats();
    driver.send(streams_join("b"));
    driver.send_heartbeats();
    driver.send(StreamsHeartbeat { member_epoch: ConsumerHeartbeat::LEAVE_EPOCH, topology: None, ..streams_join("a") });
    driver.send_heartbeats();
}

fn run_workers(driver: &mut Driver) {
    driver.send(ShareHeartbeat { rack_id: Some("r".into()), ..share_join("a") });
    driver.send(share_join("b"));
    driver.send_heartbeats();
    for member in ["a", "b"] {
        driver.send(ShareHeartbeat { member_epoch: ConsumerHeartbeat::LEAVE_EPOCH, ..share_join(member) });
    }
    let (topic, _) = FixedTopics.topic(TOPIC).expect("the topic exists");
    let change = OffsetsChange::Reset([(TopicIdPartition { topic, partition: 1 }, 5)].into());
    driver.send(ChangeShareOffsets { group_id: GROUP.into(), change });
    driver.send(DeleteGroup { group_id: GROUP.into() });
}

/// Commits each append and runs each job at once.
struct Driver {
    coordinator: GroupCoordinator,
    now_ms: i64,
    journal: Vec<JournalRecord>,
}

impl Driver {
    fn send_heartbeats(&mut self) {
        if let Ok(group) = self.coordinator.describe_streams_group(GROUP) {
            for member in group.members() {
                let (member_epoch, owned) = (member.member_epoch, Some(member.assignment));
                self.send(StreamsHeartbeat { member_epoch, owned, topology: None, ..streams_join(member.member_id) });
            }
        }
        if let Ok(group) = self.coordinator.describe_share_group(GROUP) {
            for member in group.members() {
                self.send(ShareHeartbeat { member_epoch: member.member_epoch, ..share_join(member.member_id) });
            }
        }
        let Ok(group) = self.coordinator.describe_consumer_group(GROUP) else { return };
        for member in group.members() {
            self.send(ConsumerHeartbeat { member_epoch: member.member_epoch, owned: None, ..join(member.member_id) });
        }
    }

    fn send(&mut self, request: impl Into<GroupRequest>) {
        self.call(|coordinator, now| {
            coordinator.handle(RequestToken(now.0.unsigned_abs()), request.into(), now, now.0)
        });
        self.call(|coordinator, now| coordinator.tick(now, now.0));
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, MonotonicTime) -> Vec<GroupEffect>) {
        self.now_ms += STEP_MS;
        let now = MonotonicTime(self.now_ms);
        let mut effects = VecDeque::from(call(&mut self.coordinator, now));
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Append { token, records, .. } => {
                    self.journal.extend(records);
                    effects.extend(self.coordinator.appended(token, Ok(()), now, now.0));
                }
                Effect::Act(job) => {
                    let results = vec![Ok(()); job.state_calls().len()];
                    let result = if results.is_empty() { job.run() } else { job.answered(results) };
                    effects.extend(self.coordinator.job_completed(result, now, now.0));
                }
                Effect::Reply { .. } | Effect::AppendMarker { .. } => {}
            }
        }
    }
}

fn join(member: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: ConsumerHeartbeat::JOIN_EPOCH,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: Some(60_000),
        topic_names: Some(vec![TOPIC.into()]),
        topic_regex: None,
        assignor: None,
        owned: Some(Partitions::default()),
        client_id: "c".into(),
        client_host: "h".into(),
        requester: Requester(Arc::new(FixedTopics)),
    }
}

fn share_join(member: &str) -> ShareHeartbeat {
    let ConsumerHeartbeat { group_id, member_id, member_epoch, rack_id, client_id, client_host, topic_names, .. } =
        join(member);
    ShareHeartbeat { group_id, member_id, member_epoch, rack_id, client_id, client_host, topic_names }
}

fn streams_join(member: &str) -> StreamsHeartbeat {
    let pairs = || vec![(Arc::<str>::from("k"), Arc::<str>::from("v"))];
    let internal =
        |name: &str| vec![InternalTopic { name: name.into(), configs: pairs().into(), ..Default::default() }];
    let writer = Subtopology {
        id: "0".into(),
        source_topics: vec![TOPIC.into()],
        repartition_sink_topics: vec![REPARTITION.into()],
        ..Subtopology::default()
    };
    let reader = Subtopology {
        id: "1".into(),
        repartition_source_topics: internal(REPARTITION),
        changelog_topics: internal(CHANGELOG),
        copartition_groups: vec![CopartitionGroup { repartition_source_topics: vec![0], ..Default::default() }],
        ..Subtopology::default()
    };
    StreamsHeartbeat {
        group_id: GROUP.into(),
        member_id: member.into(),
        rebalance_timeout_ms: Some(60_000),
        topology: Some(Arc::new(Topology::new(0, vec![writer, reader]).expect("the topology is valid"))),
        owned: Some(Tasks::default()),
        process_id: Some(member.into()),
        endpoint: Some(Endpoint { host: member.into(), port: 80 }),
        client_tags: Some(pairs()),
        ..StreamsHeartbeat::default()
    }
}

fn classic_join() -> JoinGroup {
    let subscription = Subscription { topics: vec![TOPIC.into()], user_data: None };
    let metadata = consumer_protocol::encode(&subscription).expect("the name is short");
    JoinGroup {
        group_id: GROUP.into(),
        member_id: "".into(),
        group_instance_id: None,
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: PROTOCOL_TYPE.into(),
        protocols: vec![Protocol { name: "range".into(), metadata }],
        client_id: "c".into(),
        client_host: "h".into(),
        requires_known_member_id: false,
        supports_skipping_assignment: true,
        new_member_suffix: "1".into(),
    }
}

#[derive(Debug)]
struct FixedTopics;

impl ClusterMetadata for FixedTopics {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        (7..).zip(TOPICS).find(|(_, topic)| *topic == name).map(|(id, _)| (TopicId(Uuid::from_u128(id)), 4))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        TOPICS.into_iter().find(|name| self.topic(name).is_some_and(|(known, _)| known == id))
    }

    fn topic_names<'a>(&'a self, after: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(TOPICS.into_iter().filter(move |name| *name > after))
    }

    fn group_config(&self, _group: &str, name: &str) -> Option<&str> {
        (name == "streams.num.standby.replicas").then_some("1")
    }
}

impl TopicPermissions for FixedTopics {
    fn may_describe(&self, _topic: &str) -> bool {
        true
    }
}
