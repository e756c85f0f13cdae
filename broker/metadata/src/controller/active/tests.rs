// SPDX-License-Identifier: Apache-2.0
//! The active controller: which records it appends, and when it replies.

use odradek_model::{TopicId, TopicIdPartition};
use uuid::Uuid;

use super::super::scenarios::{Cluster, check, show, start_of};
use super::super::{
    AlterPartition, AlterReassignments, AlterSettings, CreateTopics, ElectLeaders, ElectionKind, NewTopic,
    ProposedHandOver, ProposedPartition, ProposedReplica, Reassignment, RegisterBroker, ResourceChanges,
    SESSION_TIMEOUT_MS, SettingOperation, SettingsResource,
};
use super::*;
use crate::BrokerSettingsScope;

/// A controller whose records are committed only when the test calls [`TestController::commit`].
struct TestController {
    controller: ActiveController,
    /// The image built from the appended records.
    replayed: Image,
    now: MonotonicMs,
    replies: Vec<ControllerEffect>,
    probes: Vec<Probe>,
}

impl TestController {
    fn new(cluster: &Cluster) -> Self {
        let (image, settings) = (cluster.image.clone(), cluster.settings.clone());
        let committed = image.end_offset();
        let controller = ActiveController::new(5, image.clone(), committed, settings, SESSION_TIMEOUT_MS, 0);
        Self { controller, replayed: image, now: 0, replies: vec![], probes: vec![] }
    }

    fn handle(&mut self, event: ControllerEvent) {
        for effect in self.controller.handle(event, self.now, 0) {
            match effect {
                ControllerEffect::Append(records) => {
                    assert!(!records.is_empty());
                    for record in &records {
                        self.replayed.apply_mut(5, record).expect("record is valid");
                    }
                }
                ControllerEffect::Probe(probe) => self.probes.push(probe),
                reply => self.replies.push(reply),
            }
        }
        check(&self.replayed).expect("the invariants hold");
        assert_eq!(self.replayed.to_records(), self.controller.image().to_records());
    }

    fn commit(&mut self) {
        self.handle(ControllerEvent::Committed(self.replayed.end_offset()));
    }

    fn tick(&mut self, now: MonotonicMs) {
        self.now = now;
        self.handle(ControllerEvent::Tick { placement_seed: 1 });
    }

    fn heartbeat(&self, id: i32) -> Heartbeat {
        let epoch = self.replayed.broker(BrokerId(id)).expect("registered").epoch;
        Heartbeat::new(BrokerId(id), epoch, self.replayed.end_offset())
    }

    /// Sends a heartbeat of each active broker.
    fn heartbeat_all(&mut self) {
        for id in
            self.replayed.brokers().filter(|broker| broker.is_active()).map(|broker| broker.id.0).collect::<Vec<_>>()
        {
            self.handle(ControllerEvent::Heartbeat(99, self.heartbeat(id)));
        }
    }

    /// Lets the first maintenance of a controller run, while all active brokers send heartbeats.
    fn tick_after_join(&mut self) {
        self.now = AFTER_JOIN_MS / 2;
        self.heartbeat_all();
        self.tick(AFTER_JOIN_MS);
    }

    /// Lets time pass, while all active brokers send heartbeats.
    fn pass_seconds(&mut self, seconds: usize) {
        for _ in 0..seconds {
            self.heartbeat_all();
            self.tick(self.now + 1_000);
        }
    }

    fn ask_to_stop(&mut self, id: i32) {
        self.handle(ControllerEvent::Heartbeat(99, Heartbeat { wants_shutdown: true, ..self.heartbeat(id) }));
    }

    /// See [`Cluster::show`].
    fn show(&self, name: &str) -> String {
        show(&self.replayed.topic(name).expect("exists").partitions[0])
    }

    fn active(&self, id: i32) -> bool {
        self.replayed.broker(BrokerId(id)).is_some_and(|broker| broker.is_active())
    }
}

#[test]
fn replies_wait_until_the_image_behind_the_decision_is_committed() {
    let mut test = TestController::new(&Cluster::of(2));
    test.handle(ControllerEvent::Command(1, ControllerCommand::RegisterBroker(start_of(3))));
    assert_eq!(test.replies, []);
    // The error depends on the uncommitted registration, so it waits too.
    let duplicate = RegisterBroker { directory_id: start_of(3).directory_id, ..start_of(4) };
    test.handle(ControllerEvent::Command(2, ControllerCommand::RegisterBroker(duplicate)));
    assert_eq!(test.replies, []);
    test.commit();
    assert!(matches!(&test.replies[0], ControllerEffect::Reply(1, ControllerReply::RegisterBroker(Ok(_)))));
    assert!(matches!(&test.replies[1], ControllerEffect::Reply(2, ControllerReply::RegisterBroker(Err(_)))));
    // Without uncommitted records the reply is sent at once.
    test.handle(ControllerEvent::Command(3, ControllerCommand::BalanceLeaders));
    assert!(matches!(
        test.replies[2],
        ControllerEffect::Reply(3, ControllerReply::Progress(CommandProgress::Complete))
    ));
}

#[test]
fn an_unreachable_broker_is_fenced_and_its_restart_unfences_it() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[]);
    let mut test = TestController::new(&cluster);
    test.handle(ControllerEvent::ConnectionLost(BrokerId(1)));
    let probe = test.probes.pop().expect("a probe");
    test.now = 30;
    test.handle(ControllerEvent::ProbeFinished { probe, outcome: ProbeOutcome::Unreachable });
    assert!(!test.active(1));
    assert_eq!(test.replayed.leadership_count(BrokerId(2)), 1);
    // The restarted broker can register at once, and its first heartbeat unfences it.
    let next = RegisterBroker { incarnation: Uuid::from_u128(9), ..start_of(1) };
    test.handle(ControllerEvent::Command(1, ControllerCommand::RegisterBroker(next)));
    test.handle(ControllerEvent::Heartbeat(2, test.heartbeat(1)));
    assert!(test.active(1));
    test.commit();
    let fenced = HeartbeatReply { caught_up: true, fenced: false, may_stop: false };
    assert_eq!(test.replies[1], ControllerEffect::HeartbeatReply(2, Ok(fenced)));
}

#[test]
fn only_elections_that_may_lose_records_are_counted() {
    let mut cluster = Cluster::of(3);
    for name in ["clean", "unclean"] {
        cluster.topic(name, &[&[1, 2]], &[("unclean.leader.election.enable", "true")]);
    }
    cluster.propose("unclean", &[1]).expect("accepted");
    let mut test = TestController::new(&cluster);
    test.handle(ControllerEvent::BrokerReplaced(BrokerId(1)));
    assert_eq!(test.replayed.leadership_count(BrokerId(2)), 2);
    assert_eq!([test.controller.take_unclean_elections(), test.controller.take_unclean_elections()], [1, 0]);
    // The partition is still marked as recovering when its leader leaves and returns with its log.
    test.handle(ControllerEvent::BrokerReplaced(BrokerId(2)));
    let metadata_at_start =
        odradek_model::LogPosition { epoch: test.replayed.epoch(), end: test.replayed.end_offset() };
    let next = RegisterBroker { incarnation: Uuid::from_u128(9), metadata_at_start, ..start_of(2) };
    test.handle(ControllerEvent::Command(1, ControllerCommand::RegisterBroker(next)));
    test.handle(ControllerEvent::Heartbeat(2, test.heartbeat(2)));
    assert_eq!(test.replayed.leadership_count(BrokerId(2)), 2);
    assert_eq!(test.controller.take_unclean_elections(), 0);
}

#[test]
fn a_second_process_is_refused_until_the_first_one_has_ended() {
    let mut test = TestController::new(&Cluster::of(2));
    let another = ControllerCommand::RegisterBroker(RegisterBroker { incarnation: Uuid::from_u128(9), ..start_of(1) });
    test.handle(ControllerEvent::Command(1, another.clone()));
    let refused = Err(RegisterBrokerError::LiveSession(BrokerId(1)));
    assert_eq!(test.replies, [ControllerEffect::Reply(1, ControllerReply::RegisterBroker(refused))]);
    test.handle(ControllerEvent::BrokerReplaced(BrokerId(1)));
    assert!(!test.active(1), "fenced at once");
    test.handle(ControllerEvent::Command(2, another));
    test.commit();
    assert!(matches!(test.replies[1], ControllerEffect::Reply(2, ControllerReply::RegisterBroker(Ok(_)))));
}

#[test]
fn sessions_expire_at_the_next_tick() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    let mut test = TestController::new(&cluster);
    test.now = 3_000;
    test.handle(ControllerEvent::Heartbeat(1, test.heartbeat(3)));
    assert_eq!(test.controller.next_tick(), SESSION_TIMEOUT_MS + 1);
    test.tick(SESSION_TIMEOUT_MS + 1);
    assert_eq!((test.active(1), test.active(2), test.active(3)), (false, false, true));
    assert_eq!(test.replayed.leadership_count(BrokerId(3)), 1);
}

#[test]
fn a_pause_of_the_controller_expires_no_session() {
    let mut test = TestController::new(&Cluster::of(3));
    test.now = 3_000;
    test.heartbeat_all();
    test.tick(60_000);
    assert!(test.active(1) && test.active(2) && test.active(3));
    test.now = 61_000;
    test.handle(ControllerEvent::Heartbeat(1, test.heartbeat(3)));
    let next = test.controller.next_tick();
    assert!(next <= 60_001 + SESSION_TIMEOUT_MS, "the sessions are extended, not ended: {next}");
    test.tick(next);
    assert!(!test.active(1) && !test.active(2) && test.active(3));
}

#[test]
fn maintenance_elects_preferred_leaders_and_adds_replicas_to_internal_topics() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2]], &[]);
    cluster.topic(odradek_model::OFFSETS_TOPIC, &[&[2]], &[]);
    cluster.set(1, BrokerState::Fenced);
    cluster.set(1, BrokerState::Unfenced);
    cluster.propose("t", &[2, 1]).expect("accepted");
    let mut test = TestController::new(&cluster);
    test.tick_after_join();
    assert_eq!(test.show("t"), "1,2 | 2 @ 1.3 | 2,1 |  | to 1");
    assert_eq!(test.replayed.reassigning_partitions().count(), 1);
    assert!(test.controller.maintenance_at >= MAINTENANCE_INTERVAL_MS);
}

#[test]
fn stopping_brokers_hand_over_in_one_direction_and_for_a_limited_time() {
    let mut cluster = Cluster::of(3);
    cluster.topic("first", &[&[1, 2, 3]], &[]);
    cluster.topic("second", &[&[2, 1, 3]], &[]);
    cluster.topic("third", &[&[2, 1]], &[]);
    let mut test = TestController::new(&cluster);
    for id in [1, 2, 1] {
        test.ask_to_stop(id);
    }
    assert_eq!(test.show("first"), "1,2,3 | 1 @ 0.1 | 1,2,3 |  | required to 2,3");
    assert_eq!(test.show("second"), "2,1,3 | 2 @ 0.1 | 2,1,3 |  | required to 3");
    assert_eq!(test.show("third"), "2,1 | 2 @ 0.0 | 2,1 | ", "it waits until the first broker has left the ISR");
    test.pass_seconds(14);
    test.ask_to_stop(1);
    assert!(test.active(1));
    test.pass_seconds(1);
    test.ask_to_stop(1);
    assert_eq!(test.show("first"), "1,2,3 | 2 @ 1.2 | 2,3 | ");
}

#[test]
fn a_stopping_broker_gets_no_leadership_that_another_broker_can_take() {
    let mut cluster = Cluster::of(3);
    cluster.topic("led", &[&[1, 2]], &[]);
    let mut test = TestController::new(&cluster);
    test.ask_to_stop(1);
    for (id, name, replicas) in [(71, "new", vec![1, 3]), (72, "alone", vec![1])] {
        let topic = NewTopic {
            name: name.to_owned(),
            id: TopicId(Uuid::from_u128(id)),
            partitions: -1,
            replication_factor: -1,
            assignments: vec![(0, replicas)],
            settings: Vec::new(),
        };
        let command = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 };
        test.handle(ControllerEvent::Command(1, ControllerCommand::CreateTopics(command)));
    }
    let election = ElectLeaders { kind: ElectionKind::Preferred, partitions: None };
    for command in [ControllerCommand::ElectLeaders(election), ControllerCommand::BalanceLeaders] {
        test.handle(ControllerEvent::Command(1, command));
    }
    assert_eq!(test.show("new"), "1,3 | 3 @ 0.0 | 1,3 | ");
    assert_eq!(test.show("alone"), "1 | 1 @ 0.0 | 1 | ");
}

#[test]
fn the_controller_repeats_the_hand_over_of_a_reassignment_and_ends_those_without_a_response() {
    let mut cluster = Cluster::of(3);
    for (name, target) in [("preferred", &[2, 1, 3][..]), ("reassigned", &[2, 3])] {
        cluster.topic(name, &[&[1, 2, 3]], &[]);
        cluster.reassign(name, Some(target)).expect("accepted");
    }
    cluster.respond("reassigned", ProposedHandOver::Cancel).expect("accepted");
    assert_eq!(cluster.show("reassigned"), "2,3,1 | 1 @ 0.2 | 1,2,3 |  | + -1");
    cluster.elect(ElectionKind::Preferred, "preferred").expect("requested");
    let mut test = TestController::new(&cluster);
    test.pass_seconds(10);
    assert_eq!(test.show("preferred"), "2,1,3 | 1 @ 0.2 | 1,2,3 |  | to 2");
    assert_eq!(test.show("reassigned"), "2,3,1 | 1 @ 0.3 | 1,2,3 |  | + -1 | to 2,3");
    test.pass_seconds(20);
    assert_eq!(test.show("preferred"), "2,1,3 | 1 @ 0.3 | 1,2,3 | ");
    assert_eq!(test.show("reassigned"), "2,3 | 2 @ 1.4 | 2,3 | ");
}

#[test]
fn an_internal_partition_gets_its_replicas_soon_after_another_reassignment() {
    let reassign = |replicas| {
        let reassignments = vec![Reassignment {
            topic: odradek_model::OFFSETS_TOPIC.into(),
            partition: 0,
            replicas,
            expected_replicas: None,
        }];
        let command = AlterReassignments { reassignments, allow_replication_factor_change: false };
        ControllerEvent::Command(1, ControllerCommand::AlterReassignments(command))
    };
    let mut cluster = Cluster::of(3);
    cluster.topic(odradek_model::OFFSETS_TOPIC, &[&[1, 2]], &[]);
    let key = cluster.key(odradek_model::OFFSETS_TOPIC, 0);
    let target_size_after_retry = |test: &mut TestController| {
        test.heartbeat_all();
        test.tick(test.now + RESIZE_RETRY_MS);
        let partition = test.replayed.partition(key).expect("exists");
        partition.replicas.len() - partition.removing.len()
    };
    let mut test = TestController::new(&cluster);
    test.handle(reassign(Some(vec![1, 3])));
    test.tick_after_join();
    assert_eq!(target_size_after_retry(&mut test), 2);
    test.handle(reassign(None));
    assert_eq!(target_size_after_retry(&mut test), 3);
    assert_eq!(test.controller.partial_maintenance_at, None);
}

#[test]
fn a_change_of_settings_elects_for_leaderless_partitions_and_moves_no_leader() {
    let mut cluster = Cluster::of(3);
    cluster.topic("placed", &[&[2, 3]], &[]);
    cluster.topic("behind", &[&[1, 2]], &[]);
    cluster.propose("behind", &[1]).expect("accepted");
    cluster.set(1, BrokerState::Fenced);
    let (placed, behind) = (cluster.key("placed", 0), cluster.key("behind", 0));
    let mut test = TestController::new(&cluster);
    test.tick_after_join();
    // The preferred leader becomes 3, while 2 remains leader until a preferred election is requested.
    let reassignment =
        Reassignment { topic: "placed".into(), partition: 0, replicas: Some(vec![3, 2]), expected_replicas: None };
    let command = AlterReassignments { reassignments: vec![reassignment], allow_replication_factor_change: false };
    test.handle(ControllerEvent::Command(1, ControllerCommand::AlterReassignments(command)));
    let leader = |test: &TestController, key| test.replayed.partition(key).expect("exists").leader;
    let maintenance_at = test.controller.maintenance_at;
    let change = |name: &str, value: &str| {
        let changes = vec![(name.to_owned(), SettingOperation::Set(Some(value.to_owned())))];
        let resources =
            vec![ResourceChanges { resource: SettingsResource::Topic("behind".into()), changes, replace_all: false }];
        ControllerEvent::Command(2, ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false }))
    };

    test.heartbeat_all();
    test.handle(change("retention.ms", "1000"));
    assert_eq!(test.controller.next_tick(), test.now + AFTER_SETTINGS_MS);
    test.tick(test.now + AFTER_SETTINGS_MS);
    assert_eq!((leader(&test, placed), leader(&test, behind)), (Some(BrokerId(2)), None));

    test.heartbeat_all();
    test.handle(change("unclean.leader.election.enable", "true"));
    test.tick(test.now + AFTER_SETTINGS_MS);
    assert_eq!((leader(&test, placed), leader(&test, behind)), (Some(BrokerId(2)), Some(BrokerId(2))));
    assert_eq!(test.controller.partial_maintenance_at, None);
    assert_eq!(test.controller.maintenance_at, maintenance_at, "the time of the other maintenance is unchanged");
}

#[test]
fn internal_topics_give_up_the_replicas_on_a_cordoned_broker_soon() {
    let mut cluster = Cluster::of(3);
    cluster.topic(odradek_model::OFFSETS_TOPIC, &[&[1, 2, 3]], &[]);
    let mut test = TestController::new(&cluster);
    test.tick_after_join();
    test.heartbeat_all();
    let changes = vec![(odradek_model::CORDONED_LOG_DIRS.to_owned(), SettingOperation::Set(Some("*".to_owned())))];
    let resource = SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(3)));
    let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
    let command = ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false });
    test.handle(ControllerEvent::Command(1, command));
    assert_eq!(test.replayed.replica_count(BrokerId(3)), 1);
    test.tick(test.now + AFTER_SETTINGS_MS);
    assert_eq!(test.replayed.replica_count(BrokerId(3)), 0);
}

#[test]
fn isr_proposals_for_another_controller_and_delayed_copies_are_refused() {
    let mut cluster = Cluster::of(2);
    let topic = cluster.topic("t", &[&[1, 2]], &[]);
    let mut test = TestController::new(&cluster);
    let proposal = |controller_epoch, sequence| {
        let proposed = ProposedPartition {
            key: TopicIdPartition { topic, partition: 0 },
            leader_epoch: 0,
            partition_epoch: 0,
            isr: vec![ProposedReplica { broker_id: BrokerId(1), broker_epoch: None }],
            recovering: false,
            hand_over: None,
        };
        ControllerCommand::AlterPartition(AlterPartition {
            broker_id: BrokerId(1),
            broker_epoch: cluster.epoch(1),
            controller_epoch,
            sequence,
            partitions: vec![proposed],
        })
    };
    test.handle(ControllerEvent::Command(1, proposal(4, 7)));
    test.handle(ControllerEvent::Command(2, proposal(5, 7)));
    test.handle(ControllerEvent::Command(3, proposal(5, 6)));
    test.commit();
    let superseded = |sequence| ControllerReply::AlterPartition(Err(AlterPartitionRefusal::Superseded(sequence)));
    assert_eq!(test.replies[0], ControllerEffect::Reply(1, superseded(7)));
    let ControllerEffect::Reply(2, ControllerReply::AlterPartition(Ok(accepted))) = &test.replies[1] else {
        panic!("{:?}", test.replies[1])
    };
    assert!(accepted[0].1.is_ok());
    assert_eq!(test.replies[2], ControllerEffect::Reply(3, superseded(7)));
}

#[test]
fn a_busy_controller_refuses_requests_but_renews_sessions() {
    let mut test = TestController::new(&Cluster::of(2));
    test.handle(ControllerEvent::Command(0, ControllerCommand::RegisterBroker(start_of(3))));
    for correlation_id in 1..MAX_PENDING_REPLIES as u64 {
        test.handle(ControllerEvent::Command(correlation_id, ControllerCommand::BalanceLeaders));
    }
    assert_eq!(test.replies, []);
    test.now = 5000;
    test.handle(ControllerEvent::Command(7, ControllerCommand::BalanceLeaders));
    test.handle(ControllerEvent::Heartbeat(8, test.heartbeat(1)));
    assert_eq!(test.replies, [ControllerEffect::Busy(7), ControllerEffect::Busy(8)]);
    test.tick(5500);
    test.tick(SESSION_TIMEOUT_MS + 1);
    assert!(test.active(1) && !test.active(2));
    test.commit();
    assert_eq!(test.replies.len(), 2 + MAX_PENDING_REPLIES);
}

#[test]
#[should_panic(expected = "the commit point is beyond the end of the log")]
fn a_commit_point_beyond_the_log_panics() {
    let mut test = TestController::new(&Cluster::of(1));
    let beyond = test.replayed.end_offset() + 1;
    test.handle(ControllerEvent::Committed(beyond));
}
