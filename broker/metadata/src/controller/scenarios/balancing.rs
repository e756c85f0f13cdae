// SPDX-License-Identifier: Apache-2.0
//! The controller's part of balancing: conditional reassignments, and the placement of new partitions by load and rack.

use odradek_model::{LEADER_RACK, OFFSETS_TOPIC, PINNED};

use super::*;

/// An active controller with the brokers 1 to 4. Brokers 1 and 2 are in rack `a`, and the others in rack `b`.
struct Placement {
    controller: ActiveController,
    now: MonotonicMs,
}

impl Placement {
    fn new(bug: Option<PlantedBug>) -> Self {
        let mut cluster = Cluster::empty();
        for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "b")] {
            cluster.register(&RegisterBroker { rack: Some(rack.into()), ..start_of(id) }).expect("registers");
            cluster.set(id, BrokerState::Unfenced);
        }
        cluster.settings.planted.bug = bug;
        let end = cluster.image.end_offset();
        Self {
            controller: ActiveController::new(1, cluster.image, end, cluster.settings, SESSION_TIMEOUT_MS, 0),
            now: 0,
        }
    }

    fn heartbeat(&mut self, id: i32, load: Option<HeartbeatLoad>) {
        let image = self.controller.image();
        let heartbeat = Heartbeat {
            load,
            ..Heartbeat::new(BrokerId(id), image.broker(BrokerId(id)).expect("registered").epoch, image.end_offset())
        };
        self.controller.handle(ControllerEvent::Heartbeat(0, heartbeat), self.now, 0);
    }

    /// Each of the four brokers reports that it causes these loads. Their sums count from above 400.
    fn report(&mut self, loads: [u64; 4], full: &[i32]) {
        for id in 1..=4 {
            let caused = (1..=4).map(BrokerId).zip(loads).collect();
            self.heartbeat(id, Some(HeartbeatLoad { caused, min_load: 400, is_volume_full: full.contains(&id) }));
        }
    }

    /// Executes the command, and returns the replicas of the topic's partitions.
    fn execute(&mut self, command: ControllerCommand, topic: &str) -> Vec<Vec<i32>> {
        self.controller.handle(ControllerEvent::Command(0, command), self.now, 0);
        let partitions = &self.controller.image().topic(topic).expect("created").partitions;
        partitions.iter().map(|partition| partition.replicas.iter().map(|id| id.0).collect()).collect()
    }

    fn create(&mut self, name: &str, partitions: i32, replication_factor: i16, rack: &str) -> Vec<Vec<i32>> {
        let id = TopicId(Uuid::from_u128(self.controller.image().end_offset() as u128));
        let settings = vec![(LEADER_RACK.to_owned(), Some(rack.to_owned()))];
        let topics =
            vec![NewTopic { name: name.into(), id, partitions, replication_factor, assignments: Vec::new(), settings }];
        let command = CreateTopics { topics, validate_only: false, placement_seed: 0 };
        self.execute(ControllerCommand::CreateTopics(command), name)
    }
}

fn leaders(partitions: &[Vec<i32>]) -> BTreeSet<i32> {
    partitions.iter().map(|replicas| replicas[0]).collect()
}

#[test]
fn single_topics_avoid_the_busy_and_the_full_broker_and_spread_over_the_others() {
    let counts = |bug| {
        let mut test = Placement::new(bug);
        test.report([9000, 0, 500, 500], &[2]);
        for number in 0..100 {
            test.create(&format!("t{number}"), 1, 1, "");
        }
        [1, 2, 3, 4].map(|id| test.controller.image().replica_count(BrokerId(id)))
    };
    assert_eq!(counts(None), [0, 0, 50, 50]);
    assert_eq!(counts(Some(PlantedBug::RecentPlacementsIgnored)), [0, 0, 100, 0]);
}

#[test]
fn many_idle_partitions_do_not_send_other_topics_to_the_busy_brokers_for_long() {
    let mut test = Placement::new(None);
    test.report([1000, 1000, 0, 0], &[]);
    test.create("idle", 400, 1, "b");
    let later: Vec<_> = (0..40).flat_map(|number| test.create(&format!("t{number}"), 1, 1, "")).collect();
    assert_eq!(leaders(&later).len(), 4);
}

#[test]
fn assumed_load_halves_every_hour() {
    for (now, expected) in [(3_599_000, 3), (3_600_000, 4)] {
        let mut test = Placement::new(None);
        test.report([1020, 1020, 1000, 960], &[]);
        assert_eq!(test.create("first", 1, 1, ""), [[4]]);
        test.now = now;
        assert_eq!(test.create("second", 1, 1, ""), [[expected]]);
    }
}

#[test]
fn loads_count_only_if_all_brokers_report_and_one_is_busy() {
    let mut test = Placement::new(None);
    assert_eq!(test.create("unreported", 1, 2, ""), [[1, 3]]);
    test.report([100, 0, 100, 0], &[]);
    assert_eq!(test.create("quiet", 1, 2, ""), [[1, 3]]);
    test.report([u64::MAX, 0, u64::MAX, 0], &[]);
    assert_eq!(test.create("busy", 1, 2, ""), [[2, 4]]);
    assert_eq!(test.create(OFFSETS_TOPIC, 1, 2, ""), [[1, 3]]);
    test.heartbeat(4, None);
    assert_eq!(test.create("incomplete", 1, 2, ""), [[1, 3]]);
}

#[test]
fn full_volumes_never_cost_a_rack_or_a_topic() {
    let mut test = Placement::new(None);
    test.report([0; 4], &[1, 3, 4]);
    assert_eq!(test.create("pairs", 2, 2, ""), [[2, 3], [2, 4]]);
    assert_eq!(leaders(&test.create("everywhere", 4, 4, "")).len(), 4);
}

#[test]
fn new_leaders_go_to_the_preferred_rack_if_it_has_a_broker() {
    let mut test = Placement::new(None);
    assert_eq!(leaders(&test.create("t", 4, 2, " b ")), BTreeSet::from([3, 4]));
    let topics = vec![NewPartitions { topic: "t".into(), count: 8, assignments: None }];
    let command = CreatePartitions { topics, validate_only: false, placement_seed: 0 };
    let partitions = test.execute(ControllerCommand::CreatePartitions(command), "t");
    assert_eq!(leaders(&partitions[4..]), BTreeSet::from([3, 4]));
    assert_eq!(leaders(&test.create("elsewhere", 4, 2, "c")).len(), 4);
}

#[test]
fn placement_settings_are_read_like_other_settings() {
    let mut cluster = Cluster::of(1);
    cluster.topic("set", &[&[1]], &[(PINNED, " TRUE"), (LEADER_RACK, "a ")]);
    cluster.topic("unset", &[&[1]], &[(PINNED, "false"), (LEADER_RACK, " ")]);
    for (name, expected) in [("set", (true, Some("a"))), ("unset", (false, None))] {
        let topic = cluster.image.topic(name).expect("created");
        assert_eq!((topic.is_pinned(), topic.leader_rack()), expected);
    }
}

/// Reverses the expected replicas of the first partition of `t`.
fn reverse(cluster: &mut Cluster, expected: &[i32]) -> Result<(), String> {
    let (replicas, expected_replicas) = (Some(expected.iter().rev().copied().collect()), Some(expected.to_vec()));
    let reassignments = vec![Reassignment { topic: "t".into(), partition: 0, replicas, expected_replicas }];
    let command = AlterReassignments { reassignments, allow_replication_factor_change: true };
    match cluster.decide(&ControllerCommand::AlterReassignments(command)) {
        ControllerReply::AlterReassignments(mut reply) => reply.remove(0).map_err(|error| error.to_string()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_conditional_reassignment_needs_an_unchanged_and_healthy_partition() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2]], &[]);
    assert_eq!(reverse(&mut cluster, &[1, 2]), Ok(()));
    assert!(reverse(&mut cluster, &[1, 2]).is_err_and(|error| error.contains("have changed")));
    cluster.set(2, BrokerState::Fenced);
    assert!(reverse(&mut cluster, &[2, 1]).is_err_and(|error| error.contains("out of sync")));
    cluster.reassign("t", Some(&[2, 1, 3])).expect("starts");
    assert!(reverse(&mut cluster, &[2, 1, 3]).is_err_and(|error| error.contains("in progress")));
    assert_eq!(cluster.partition("t", 0).replicas, [2, 1, 3].map(BrokerId));
    cluster.settings.planted.bug = Some(PlantedBug::ExpectedReplicasIgnored);
    assert_eq!(reverse(&mut cluster, &[2, 1, 3]), Ok(()), "the planted bug makes this test fail");
}
