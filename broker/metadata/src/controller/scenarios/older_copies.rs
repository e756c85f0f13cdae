// SPDX-License-Identifier: Apache-2.0
//! All brokers are down, and the volume of one of them is restored from an older copy.

use super::super::log_reports::LogReports;
use super::super::unclean_recovery::decide;
use super::*;

const ORDERS: [[i32; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];

/// The brokers 1 to 3 with the topic `t`. All of them were killed at the same time.
struct Outage {
    cluster: Cluster,
    reports: LogReports,
    /// The end of the metadata at that time.
    metadata_end: LogPosition,
    now: MonotonicMs,
}

impl Outage {
    fn new(settings: &[(&str, &str)]) -> Self {
        let mut cluster = Cluster::of(3);
        cluster.topic("t", &[&[1, 2, 3]], settings);
        let metadata_end = LogPosition { epoch: cluster.image.epoch(), end: cluster.image.end_offset() };
        Self { cluster, reports: LogReports::default(), metadata_end, now: 0 }
    }

    fn start(&mut self, id: i32, change: impl FnOnce(&mut RegisterBroker)) {
        let metadata_end = self.metadata_end;
        self.cluster.restart(id, |start| {
            start.metadata_at_start = metadata_end;
            change(start);
        });
        self.cluster.set(id, BrokerState::Unfenced);
    }

    fn start_all(&mut self, order: &[i32]) {
        for id in order {
            self.start(*id, |_| {});
        }
    }

    /// A heartbeat reports the broker's log. Returns the leader.
    fn report(&mut self, id: i32, log: &ReplicaLog) -> Option<i32> {
        let image = &self.cluster.image;
        let heartbeat = Heartbeat {
            leaderless_logs: leaderless_logs(image, BrokerId(id), |_| Some(log.clone())),
            ..Heartbeat::new(BrokerId(id), self.cluster.epoch(id), image.end_offset())
        };
        let reported = self.reports.add(image, &heartbeat, UNCLEAN_RECOVERY_TIMEOUT_MS, self.now);
        let (records, _) = decide(image, &self.cluster.settings, &reported);
        self.cluster.apply(&records).expect("the invariants hold");
        self.cluster.partition("t", 0).leader.map(|leader| leader.0)
    }
}

/// A log with these leader epochs and their end offsets.
fn log(epochs: &[(i32, Offset)]) -> ReplicaLog {
    let mut ends = epochs.iter().rev().map(|&(last_epoch, offset)| ReplicaLogEnd { last_epoch, offset });
    let end = ends.next().expect("an epoch");
    ReplicaLog { earlier_epochs: ends.collect(), ..end.into() }
}

#[test]
fn a_restored_volume_never_wins_whichever_broker_starts_first() {
    let topics: [&[_]; 3] = [&[], &[("min.insync.replicas", "1")], &[("flush.messages", "1")]];
    for (settings, order) in topics.into_iter().flat_map(|settings| ORDERS.map(|order| (settings, order))) {
        for is_from_earlier_run in [false, true] {
            let mut test = Outage::new(settings);
            let registered_at = test.cluster.image.broker(BrokerId(1)).expect("registered").registered_at;
            for id in order {
                test.start(id, |start| {
                    if id == 1 && is_from_earlier_run {
                        start.metadata_at_start.end = registered_at;
                    }
                });
            }
            assert_eq!(test.cluster.partition("t", 0).is_older_copy(BrokerId(1)), is_from_earlier_run);
            let (old, complete) = (log(&[(0, 1)]), log(&[(0, 5), (1, 10)]));
            let leaders = order.map(|id| test.report(id, if id == 1 { &old } else { &complete }));
            assert!(matches!(leaders, [None, None | Some(2 | 3), Some(2 | 3)]), "{settings:?} {order:?}: {leaders:?}");
        }
    }
}

#[test]
fn the_election_after_a_kill_is_not_unclean() {
    let mut test = Outage::new(&[]);
    test.start_all(&[1, 2, 3]);
    assert_eq!([1, 2, 3].map(|id| test.report(id, &log(&[(0, 10)]))), [None, None, Some(2)]);
    let partition = test.cluster.partition("t", 0);
    assert_eq!((partition.recovering, partition.unclean_epoch), (false, 0));
    test.cluster.propose("t", &[1, 2, 3]).expect("accepted");
    assert_eq!(*test.cluster.partition("t", 0).doubted, []);
}

#[test]
fn a_longer_log_replaces_the_eligible_one_only_if_that_loses_nothing() {
    let own = ReplicaLog { log_start: 2, ..log(&[(0, 10)]) };
    for (other, leader) in [
        (ReplicaLog { log_start: 2, ..log(&[(0, 10), (1, 12)]) }, 2),
        // The offsets 8 and 9 of the eligible replica may have been committed after epoch 1.
        (ReplicaLog { log_start: 2, ..log(&[(0, 8), (1, 12)]) }, 3),
        // Unless the other replica knows that more was committed than the eligible one has.
        (ReplicaLog { high_watermark: 11, ..log(&[(0, 8), (1, 12)]) }, 2),
        // Retention has not yet deleted the offsets 0 and 1 there.
        (log(&[(0, 12)]), 2),
    ] {
        let mut test = Outage::new(&[("min.insync.replicas", "1")]);
        test.start_all(&[1, 2, 3]);
        assert_eq!((test.report(1, &own), test.report(2, &other)), (None, None));
        assert_eq!(test.report(3, &own), Some(leader), "{other:?}");
    }
}

#[test]
fn the_last_leader_replaces_an_eligible_replica_that_has_yet_to_truncate() {
    let diverging = log(&[(0, 10)]);
    for (last_leader, leader) in [(log(&[(0, 8), (1, 9)]), 1), (log(&[(0, 8)]), 3)] {
        let mut test = Outage::new(&[("min.insync.replicas", "1")]);
        test.start_all(&[1]);
        // The controller has never heard from these brokers, so it knows that they have not led.
        for id in [2, 3] {
            let (broker_id, broker_epoch) = (BrokerId(id), test.cluster.epoch(id));
            let fence = ChangeBrokerState { broker_id, broker_epoch, state: BrokerState::Fenced, never_heard: true };
            test.cluster.decide(&ControllerCommand::ChangeBrokerState(fence));
        }
        test.start_all(&[2, 3]);
        assert_eq!((test.report(1, &last_leader), test.report(2, &diverging)), (None, None));
        assert_eq!(test.report(3, &diverging), Some(leader), "{last_leader:?}");
    }
}

#[test]
fn a_lower_log_start_does_not_win_while_a_replica_is_absent() {
    let mut test = Outage::new(&[("min.insync.replicas", "1")]);
    test.cluster.set(1, BrokerState::Fenced);
    test.start_all(&[2, 3]);
    // Broker 1 may have acknowledged the deletion of the offsets 0 and 1.
    let (own, other) = (ReplicaLog { log_start: 2, ..log(&[(0, 10)]) }, log(&[(0, 12)]));
    assert_eq!((test.report(2, &other), test.report(3, &own)), (None, None));
    test.now = UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!(test.report(3, &own), Some(3));
}

#[test]
fn a_second_report_does_not_shorten_the_wait_for_a_broker_that_recovers_its_logs() {
    let mut test = Outage::new(&[]);
    test.cluster.set(1, BrokerState::Fenced);
    test.start_all(&[2, 3]);
    let metadata_end = test.metadata_end;
    test.cluster.restart(1, |start| start.metadata_at_start = metadata_end);
    for now in [0, UNCLEAN_RECOVERY_TIMEOUT_MS - 1] {
        test.now = now;
        assert_eq!([2, 3].map(|id| test.report(id, &log(&[(0, 10)]))), [None, None]);
    }
    test.cluster.set(1, BrokerState::Unfenced);
    assert_eq!(test.report(1, &log(&[(0, 12)])), Some(1));
}

#[test]
fn the_wait_for_absent_replicas_is_bounded_and_outlasts_a_restart() {
    for (present, wait_ms) in [(&[3][..], UNCLEAN_RECOVERY_TIMEOUT_MS), (&[2, 3], UNCLEAN_RECOVERY_TIMEOUT_MS / 4)] {
        let mut test = Outage::new(&[]);
        test.cluster.set(1, BrokerState::Fenced);
        test.cluster.set(2, BrokerState::Fenced);
        test.start_all(present);
        // By now the broker's metadata log is up to date, and its partitions are as old as before.
        let epoch = test.cluster.epoch(3);
        test.cluster.restart(3, |start| start.clean_shutdown_of = Some(epoch));
        test.cluster.set(3, BrokerState::Unfenced);
        let report = |test: &mut Outage| present.iter().find_map(|id| test.report(*id, &log(&[(0, 10)])));
        assert_eq!(report(&mut test), None);
        test.now = wait_ms - 1;
        assert_eq!(report(&mut test), None);
        test.now = wait_ms;
        assert_eq!(report(&mut test), Some(present[0]));
    }
}

#[test]
fn replicas_whose_removal_the_broker_has_seen_are_not_waited_for() {
    let mut cluster = Outage::new(&[]).cluster;
    cluster.set(1, BrokerState::Fenced);
    cluster.set(2, BrokerState::Fenced);
    cluster.restart(3, |_| {});
    cluster.set(3, BrokerState::Unfenced);
    assert_eq!(cluster.partition("t", 0).leader, Some(BrokerId(3)));
}

#[test]
fn a_late_registration_of_an_earlier_process_is_not_taken_for_an_older_copy() {
    let mut test = Outage::new(&[]);
    let (metadata_at_start, metadata_seen) = (test.metadata_end, Some(test.metadata_end.end));
    let late = RegisterBroker { incarnation: Uuid::from_u128(77), metadata_at_start, metadata_seen, ..start_of(1) };
    test.cluster.restart(1, |start| start.metadata_at_start = metadata_at_start);
    assert_eq!(test.cluster.register(&late), Err(RegisterBrokerError::Outdated), "the successor is still fenced");
    test.cluster.set(1, BrokerState::Unfenced);
    assert_eq!(test.cluster.register(&late), Err(RegisterBrokerError::Outdated));
    // A process on a restored volume fetches the metadata, and is accepted then.
    let restored = RegisterBroker { metadata_seen: Some(test.cluster.image.end_offset()), ..late };
    test.cluster.register(&restored).expect("registers");
    assert!(test.cluster.partition("t", 0).is_older_copy(BrokerId(1)));
}

#[test]
fn a_recognised_copy_waits_for_the_other_replicas_without_a_limit() {
    let mut test = Outage::new(&[("min.insync.replicas", "1")]);
    // The leader removes the others one by one, which leaves only the last of them in the last known ISR.
    test.cluster.propose("t", &[1, 2]).expect("accepted");
    test.cluster.propose("t", &[1]).expect("accepted");
    test.start(1, |start| start.metadata_at_start = LogPosition::default());
    assert_eq!(test.report(1, &log(&[(0, 1)])), None);
    test.now += 10 * UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!(test.report(1, &log(&[(0, 1)])), None);
    assert_eq!(test.report(2, &log(&[(0, 9)])), Some(2));
    let partition = test.cluster.partition("t", 0);
    assert_eq!(partition.unclean_epoch, partition.leader_epoch, "the leader may have committed more");
}

#[test]
fn an_interrupted_start_is_no_restore_and_keeps_the_clean_stop() {
    let mut test = Outage::new(&[]);
    test.cluster.set(1, BrokerState::Fenced);
    test.cluster.set(2, BrokerState::Fenced);
    let (stopped, metadata_at_start) =
        (test.cluster.epoch(3), LogPosition { epoch: 1, end: test.cluster.image.end_offset() });
    for boot in ["second", "third"] {
        test.cluster.restart(3, |start| {
            (start.boot_id, start.clean_shutdown_of) = (boot.into(), Some(stopped));
            start.metadata_at_start = metadata_at_start;
        });
    }
    test.cluster.set(3, BrokerState::Unfenced);
    assert_eq!(test.cluster.show("t"), "1,2,3 | 3 @ 4.4 | 3 | 2");
}

#[test]
fn a_damaged_last_leader_is_replaced_only_if_it_cannot_have_had_more_records() {
    for (has_led_alone, own_end, former_end, leader) in [
        (false, 3, None, Some(1)),
        (true, 10, None, Some(1)),
        (true, 10, Some((0, Offset::MAX)), None),
        (true, 3, None, None),
        (true, 3, Some((0, 10)), Some(1)),
        (true, 3, Some((1, 8)), None),
        (true, 10, Some((0, 11)), None),
    ] {
        let mut test = Outage::new(&[("min.insync.replicas", "1")]);
        test.start_all(&[1, 2]);
        if has_led_alone {
            test.metadata_end.end = test.cluster.image.end_offset();
        }
        let damaged = vec![test.cluster.key("t", 0)];
        // As a real broker does, it reports the damage with a second registration, before it is unfenced.
        let (mut again, epoch) = (start_of(3), test.cluster.epoch(3));
        test.cluster.restart(3, |start| {
            start.metadata_at_start = test.metadata_end;
            if has_led_alone {
                start.clean_shutdown_of = Some(epoch);
            }
            start.boot_id = "another".into();
            again = RegisterBroker { damaged_logs: damaged, ..start.clone() };
        });
        test.cluster.register(&again).expect("registers");
        test.cluster.set(3, BrokerState::Unfenced);
        let former_end = former_end.map(|(last_epoch, offset)| ReplicaLogEnd { last_epoch, offset });
        test.report(3, &ReplicaLog { former_end, ..log(&[(0, own_end)]) });
        assert_eq!([1, 2].map(|id| test.report(id, &log(&[(0, 10)]))), [None, leader]);
    }
}
