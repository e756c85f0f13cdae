// SPDX-License-Identifier: Apache-2.0
//! Measures a group coordinator in one process, without sockets and disks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_coordinator::{CoordinatorMachine, Effect, RequestToken};
use odradek_groups::{
    ConsumerHeartbeat, GroupCoordinator, GroupEffect, GroupResponse, GroupSettings, Partitions, Requester,
    TopicPermissions,
};
use odradek_model::{MonotonicTime, TopicId};
use odradek_sim::groups::Topics;
use uuid::Uuid;

const RUNS: usize = 9;

#[derive(Debug)]
struct AllTopics;

impl TopicPermissions for AllTopics {
    fn may_describe(&self, _: &str) -> bool {
        true
    }
}

/// A coordinator whose appends and jobs complete at once.
struct Driver {
    coordinator: GroupCoordinator,
    now: MonotonicTime,
    /// That of the last response.
    member_epoch: i32,
}

impl Driver {
    fn new(topics: &Topics) -> Self {
        let (mut coordinator, now) = (GroupCoordinator::new(GroupSettings::default()), MonotonicTime(0));
        coordinator.loaded(now, 0);
        coordinator.set_metadata(Arc::new(topics.clone()), None);
        Self { coordinator, now, member_epoch: 0 }
    }

    fn apply(&mut self, effects: Vec<GroupEffect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Append { token, .. } => effects.extend(self.coordinator.appended(token, Ok(()), self.now, 0)),
                Effect::Act(job) => effects.extend(self.coordinator.job_completed(job.run(), self.now, 0)),
                Effect::Reply { response: GroupResponse::ConsumerHeartbeat(Ok(response)), .. } => {
                    self.member_epoch = response.member_epoch;
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// Sends the heartbeats, and turns each into the member's next one.
    fn send(&mut self, heartbeats: &mut [ConsumerHeartbeat]) {
        for (token, heartbeat) in (0..).map(RequestToken).zip(heartbeats) {
            let effects = self.coordinator.handle(token, heartbeat.clone().into(), self.now, 0);
            self.apply(effects);
            heartbeat.member_epoch = self.member_epoch;
            (heartbeat.rebalance_timeout_ms, heartbeat.topic_names, heartbeat.topic_regex, heartbeat.owned) =
                (None, None, None, None);
        }
    }

    fn pass_assignment_interval(&mut self) {
        self.now.0 += 1_000;
        let effects = self.coordinator.tick(self.now, 0);
        self.apply(effects);
    }

    fn target_sizes(&self, group: &str) -> Vec<usize> {
        self.coordinator
            .describe_consumer_group(group)
            .expect("a group")
            .members()
            .map(|member| member.target.len())
            .collect()
    }
}

fn join(group: usize, member: usize) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: format!("group-{group}").into(),
        member_id: format!("member-{member}").into(),
        member_epoch: ConsumerHeartbeat::JOIN_EPOCH,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: Some(300_000),
        topic_names: None,
        topic_regex: None,
        assignor: None,
        owned: Some(Partitions::default()),
        client_id: "client".into(),
        client_host: "/client".into(),
        requester: Requester(Arc::new(AllTopics)),
    }
}

/// Returns its name.
fn add_topic(topics: &mut Topics, index: usize, partitions: i32) -> Arc<str> {
    let name = format!("team-{}.events-{index}", index % 1_000);
    topics.set(&name, Some((TopicId(Uuid::from_u128(index as u128 + 1)), partitions)));
    name.into()
}

fn report(what: &str, goal: Duration, run: impl FnMut(usize) -> Duration) {
    let mut times: [Duration; RUNS] = std::array::from_fn(run);
    times.sort_unstable();
    let median = times[RUNS / 2];
    println!("{what}: median {median:.1?}, slowest {:.1?}, goal {goal:?}", times[RUNS - 1]);
    assert!(median <= goal || cfg!(debug_assertions), "{what} misses its goal");
}

/// The first member has all partitions, so nearly all move. The time includes the records of the new target.
#[test]
#[ignore = "a measurement: make bench-coordinator"]
fn assignment_of_a_large_group() {
    let mut topics = Topics::default();
    let names: Vec<_> = (0..10).map(|index| add_topic(&mut topics, index, 1_000)).collect();
    for assignor in ["uniform", "range"] {
        report(&format!("10,000 partitions to 1,000 members, {assignor}"), Duration::from_millis(20), |_| {
            let mut driver = Driver::new(&topics);
            let member = |index| ConsumerHeartbeat {
                topic_names: Some(names.clone()),
                assignor: Some(assignor.into()),
                ..join(0, index)
            };
            driver.send(&mut (0..1_000).map(member).collect::<Vec<_>>());
            assert_eq!(driver.target_sizes("group-0")[0], 10_000);
            let start = Instant::now();
            driver.pass_assignment_interval();
            let time = start.elapsed();
            assert_eq!(driver.target_sizes("group-0"), [10; 1_000]);
            time
        });
    }
}

/// Groups notice a topic with their next heartbeat, so the time includes one of each.
#[test]
#[ignore = "a measurement: make bench-coordinator"]
fn new_topic_among_many_regexes() {
    let mut topics = Topics::default();
    for index in 0..100_000 {
        add_topic(&mut topics, index, 1);
    }
    let mut driver = Driver::new(&topics);
    let member = |group| ConsumerHeartbeat { topic_regex: Some(format!(r"team-{group}\..*").into()), ..join(group, 0) };
    let mut heartbeats: Vec<_> = (0..1_000).map(member).collect();
    for heartbeat in heartbeats.chunks_mut(1) {
        driver.send(heartbeat);
        // Stays below the journal's limit of rewrites.
        driver.now.0 += 10;
    }
    // A broker's images share their topics. These copies must not be freed during a measurement.
    let mut versions = vec![Arc::new(topics.clone())];
    driver.coordinator.set_metadata(versions[0].clone(), Some(&[]));
    report("a new topic with 1,000 regexes and 100,000 topics", Duration::from_millis(10), |run| {
        for _ in 0..3 {
            driver.pass_assignment_interval();
            driver.send(&mut heartbeats);
        }
        let name = add_topic(&mut topics, 100_000 + run, 1);
        versions.push(Arc::new(topics.clone()));
        let start = Instant::now();
        let effects = driver.coordinator.set_metadata(versions[run + 1].clone(), Some(&[name]));
        driver.apply(effects);
        driver.send(&mut heartbeats);
        let time = start.elapsed();
        assert_eq!(driver.target_sizes(&format!("group-{run}")), [101]);
        time
    });
}
