// SPDX-License-Identifier: Apache-2.0
//! All replicas of a partition lose power, and restart one after another.

use odradek_model::EndRecovery;

use super::super::log_reports::LogReports;
use super::super::unclean_recovery::decide;
use super::*;

/// The brokers 1 to 3 with the topic `t`, led by 2. The controller notices one after another that they have lost power.
struct PowerLoss {
    cluster: Cluster,
    reports: LogReports,
    /// The end of the metadata when the power failed.
    metadata_end: LogPosition,
    now: MonotonicMs,
}

impl PowerLoss {
    fn new() -> Self {
        let mut cluster = Cluster::of(3);
        cluster.topic("t", &[&[2, 1, 3]], &[]);
        let metadata_end = position(&cluster);
        Self { cluster, reports: LogReports::default(), metadata_end, now: 0 }
    }

    /// The machine boots, and its broker registers and is unfenced.
    fn boot(&mut self, id: i32) {
        self.boot_with(id, |_| {});
    }

    fn boot_all(&mut self, ids: &[i32]) {
        for id in ids {
            self.boot(*id);
        }
    }

    fn boot_with(&mut self, id: i32, change: impl FnOnce(&mut RegisterBroker)) {
        self.expire(id);
        let metadata_at_start = self.metadata_end;
        self.cluster.restart(id, |start| {
            start.boot_id = format!("{metadata_at_start:?}");
            start.metadata_at_start = metadata_at_start;
            change(start);
        });
        self.cluster.set(id, BrokerState::Unfenced);
    }

    /// The session of a broker ends.
    fn expire(&mut self, id: i32) {
        self.cluster.set(id, BrokerState::Fenced);
    }

    /// The session of a broker that has not returned since the controller was elected ends.
    fn stay_away(&mut self, id: i32) {
        let command = ChangeBrokerState {
            broker_id: BrokerId(id),
            broker_epoch: self.cluster.epoch(id),
            state: BrokerState::Fenced,
            never_heard: true,
        };
        self.cluster.decide(&ControllerCommand::ChangeBrokerState(command));
    }

    /// A heartbeat reports where the broker's log ends. Returns the missing replicas if a leader was elected.
    fn report(&mut self, id: i32, last_epoch: i32, offset: Offset) -> Option<Vec<i32>> {
        self.report_log(id, &ReplicaLogEnd { last_epoch, offset }.into())
    }

    fn report_log(&mut self, id: i32, log: &ReplicaLog) -> Option<Vec<i32>> {
        let heartbeat = Heartbeat {
            leaderless_logs: leaderless_logs(&self.cluster.image, BrokerId(id), |_| Some(log.clone())),
            ..Heartbeat::new(BrokerId(id), self.cluster.epoch(id), self.cluster.image.end_offset())
        };
        self.handle(&heartbeat)
    }

    fn handle(&mut self, heartbeat: &Heartbeat) -> Option<Vec<i32>> {
        let image = &self.cluster.image;
        let reported = self.reports.add(image, heartbeat, UNCLEAN_RECOVERY_TIMEOUT_MS, self.now);
        let (records, mut recovered) = decide(image, &self.cluster.settings, &reported);
        self.cluster.apply(&records).expect("the invariants hold");
        recovered.pop().map(|partition| partition.missing.iter().map(|broker| broker.0).collect())
    }

    fn leader(&self) -> Option<i32> {
        self.cluster.partition("t", 0).leader.map(|leader| leader.0)
    }
}

fn position(cluster: &Cluster) -> LogPosition {
    LogPosition { epoch: cluster.image.epoch(), end: cluster.image.end_offset() }
}

#[test]
fn the_most_advanced_replica_is_elected_once_all_have_reported() {
    for order in [[1, 2, 3], [3, 2, 1], [2, 1, 3], [2, 3, 1]] {
        let mut test = PowerLoss::new();
        for id in order {
            test.boot(id);
            assert_eq!(
                test.leader(),
                None.or(test.leader().filter(|leader| *leader != id)),
                "{id} cannot prove anything"
            );
        }
        assert_eq!(test.leader(), None);
        let epoch = test.cluster.partition("t", 0).leader_epoch;
        assert_eq!(test.report(1, 0, 90), None);
        assert_eq!(test.report(2, -1, 0), None);
        assert_eq!(test.report(1, 0, 90), None, "reports are repeated");
        assert_eq!(test.report(3, 0, 80), Some(vec![]), "{order:?}");
        let partition = test.cluster.partition("t", 0);
        assert_eq!((partition.leader, &*partition.isr), (Some(BrokerId(1)), &[BrokerId(1)][..]));
        assert_eq!((partition.leader_epoch, partition.recovering), (epoch + 1, true));
        assert_eq!(partition.last_known_isr, []);
        assert_eq!(test.report(3, 0, 80), None, "there is a leader");
    }
}

#[test]
fn a_later_leader_epoch_counts_more_than_the_length() {
    let mut test = PowerLoss::new();
    test.boot_all(&[1, 2, 3]);
    assert_eq!(test.report(1, 0, 90), None);
    assert_eq!(test.report(2, 1, 50), None);
    assert_eq!(test.report(3, 1, 50), Some(vec![]));
    assert_eq!(test.leader(), Some(2), "of equal logs, that of the preferred leader");
}

#[test]
fn missing_replicas_are_given_up_after_the_timeout_except_for_the_last_leader() {
    // 2 was the leader. The order in which the sessions end must not matter.
    for (present, missing, order, is_elected) in [
        ([1, 2], 3, [1, 2, 3], true),
        ([1, 2], 3, [3, 1, 2], true),
        ([1, 3], 2, [1, 2, 3], false),
        ([1, 3], 2, [2, 3, 1], false),
    ] {
        let mut test = PowerLoss::new();
        for id in order {
            if id == missing { test.stay_away(id) } else { test.boot(id) }
        }
        let report_both =
            |test: &mut PowerLoss| present.map(|id| test.report(id, 0, i64::from(id))).into_iter().flatten().next();
        assert_eq!(report_both(&mut test), None);
        test.now += UNCLEAN_RECOVERY_TIMEOUT_MS - 1;
        assert_eq!(report_both(&mut test), None);
        test.now += 1;
        let expected = is_elected.then(|| vec![missing]);
        assert_eq!(report_both(&mut test), expected, "{missing} is missing, noticed in the order {order:?}");
        if !is_elected {
            // An administrator can give it up.
            let unregister = UnregisterBroker { broker_id: BrokerId(missing) };
            test.cluster.decide(&ControllerCommand::UnregisterBroker(unregister));
            assert_eq!(report_both(&mut test), Some(vec![]));
        }
        assert_eq!(test.leader(), Some(present[1]));
        let is_absent_one_protected = test.cluster.partition("t", 0).unclean_epoch == 0;
        assert_eq!(is_absent_one_protected, is_elected, "only a broker that a person has given up loses its records");
    }
}

#[test]
fn a_broker_that_died_before_is_not_waited_for() {
    for order in [[1, 2], [2, 1]] {
        let mut test = PowerLoss::new();
        test.expire(3);
        // The others have applied that, and may have committed records since.
        test.metadata_end = position(&test.cluster);
        test.boot_all(&order);
        assert_eq!(test.report(1, 0, 7), None);
        assert_eq!(test.report(2, 0, 9), Some(vec![]), "{order:?}");
        assert_eq!(test.leader(), Some(2));
    }
}

#[test]
fn brokers_that_went_on_without_the_first_leader_are_waited_for() {
    let mut test = PowerLoss::new();
    test.expire(2);
    // 1 and 3 have applied that, and commit records. Then they stop, for longer than the timeout.
    test.metadata_end = position(&test.cluster);
    test.expire(1);
    test.expire(3);
    test.boot(2);
    assert_eq!(test.report(2, 0, 9), None);
    test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!(test.report(2, 0, 9), None);
    assert_eq!(test.leader(), None);
}

#[test]
fn a_position_from_before_its_registration_does_not_deny_that_a_broker_has_led() {
    let mut test = PowerLoss::new();
    test.expire(2);
    test.expire(3);
    test.boot_with(1, |start| start.metadata_at_start = LogPosition::default());
    test.expire(1);
    test.boot(2);
    assert_eq!(test.report(2, 0, 9), None);
    test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!(test.report(2, 0, 9), None, "1 was the last leader");
}

#[test]
fn a_replica_that_stopped_cleanly_is_always_waited_for() {
    let mut test = PowerLoss::new();
    test.expire(3);
    test.cluster.set(1, BrokerState::ShuttingDown);
    test.expire(1);
    assert_eq!(test.cluster.partition("t", 0).elr, [BrokerId(1)]);
    // The last member of the ISR may lose records that 1 has.
    test.metadata_end = position(&test.cluster);
    test.boot_all(&[2, 3]);
    assert_eq!((test.report(2, 0, 9), test.report(3, 0, 5)), (None, None));
    test.now += 10 * UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!((test.report(2, 0, 9), test.report(3, 0, 5)), (None, None));
    test.cluster.restart(1, |_| {});
    test.cluster.set(1, BrokerState::Unfenced);
    assert_eq!(test.leader(), Some(1));
}

#[test]
fn a_second_loss_of_power_forgets_no_replica() {
    let mut test = PowerLoss::new();
    test.boot_all(&[1, 2, 3]);
    assert_eq!(test.report(1, 0, 90), None);
    // The brokers have applied that they left the ISR, but have committed nothing.
    test.metadata_end = position(&test.cluster);
    test.boot_all(&[3, 2]);
    assert_eq!(test.report(3, 0, 80), None);
    assert_eq!(test.report(2, 0, 80), Some(vec![]));
    assert_eq!(test.leader(), Some(1), "its report is still valid");
}

#[test]
fn reports_count_only_for_their_registration_and_leader_epoch() {
    let mut test = PowerLoss::new();
    test.boot_all(&[1, 2, 3]);
    assert_eq!(test.report(1, 0, 90), None);
    test.boot(1);
    assert_eq!(test.report(2, 0, 80), None);
    assert_eq!(test.report(3, 0, 80), None, "1 has restarted since its report");
    let image = test.cluster.image.clone();
    let outdated = Heartbeat {
        leaderless_logs: leaderless_logs(&image, BrokerId(1), |_| {
            Some(ReplicaLogEnd { last_epoch: 0, offset: 1 }.into())
        })
        .into_iter()
        .map(|log| LeaderlessLog { leader_epoch: log.leader_epoch - 1, ..log })
        .collect(),
        ..Heartbeat::new(BrokerId(1), test.cluster.epoch(1), 0)
    };
    assert_eq!(test.handle(&outdated), None);
    assert_eq!(test.report(1, 0, 70), Some(vec![]));
    assert_eq!(test.leader(), Some(2));
}

#[test]
fn a_lost_log_is_no_candidate() {
    let mut test = PowerLoss::new();
    let damaged = vec![test.cluster.key("t", 0)];
    test.boot_all(&[2, 3]);
    test.boot_with(1, |start| start.damaged_logs = damaged);
    assert_eq!([1, 2, 3].map(|id| test.report(id, 0, 100 - i64::from(id))), [None, None, None]);
    test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!(test.report(3, 0, 97), Some(vec![1]));
    assert_eq!(test.leader(), Some(2));
}

/// Brokers 2 and 3 have reported logs that end at offset 50. Broker 1 is back with a damaged log, but has not reported it.
fn awaiting_a_damaged_log() -> PowerLoss {
    let mut test = PowerLoss::new();
    let damaged = vec![test.cluster.key("t", 0)];
    test.boot_all(&[2, 3]);
    test.boot_with(1, |start| start.damaged_logs = damaged);
    assert_eq!([2, 3].map(|id| test.report(id, 0, 50)), [None, None]);
    test
}

#[test]
fn a_damaged_log_is_not_given_up_before_its_report_has_arrived() {
    assert_eq!(awaiting_a_damaged_log().report(1, 0, 50), Some(vec![1]));
    assert_eq!(awaiting_a_damaged_log().report(1, 0, 51), None);

    let mut test = awaiting_a_damaged_log();
    let unclean_epoch = test.cluster.partition("t", 0).unclean_epoch;
    test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!(test.report(2, 0, 50), Some(vec![1]));
    assert_eq!(test.cluster.partition("t", 0).unclean_epoch, unclean_epoch, "broker 1 keeps any further records");
}

#[test]
fn a_log_that_its_broker_cannot_open_is_not_waited_for_but_keeps_its_records() {
    let mut test = awaiting_a_damaged_log();
    let unclean_epoch = test.cluster.partition("t", 0).unclean_epoch;
    for (metadata_end, missing) in [(test.metadata_end.end, None), (test.cluster.image.end_offset(), Some(vec![1]))] {
        test.handle(&Heartbeat::new(BrokerId(1), test.cluster.epoch(1), metadata_end));
        assert_eq!(test.report(2, 0, 50), missing);
    }
    assert_eq!(test.cluster.partition("t", 0).unclean_epoch, unclean_epoch);
}

#[test]
fn the_election_waits_until_a_cut_log_has_recovered_its_end_and_takes_that_log_if_it_is_ahead() {
    let cut = |offset, recovery| ReplicaLog {
        former_end: Some(ReplicaLogEnd { last_epoch: 0, offset: Offset::MAX }),
        end_recovery: Some(recovery),
        ..ReplicaLogEnd { last_epoch: 0, offset }.into()
    };
    for (recovered_end, missing, leader) in [(50, vec![1], 2), (60, vec![], 1)] {
        let mut test = awaiting_a_damaged_log();
        assert_eq!(test.report_log(1, &cut(7, EndRecovery::Waiting)), None);
        assert_eq!(test.report_log(1, &cut(50, EndRecovery::Running)), None);
        assert_eq!(test.report_log(1, &cut(recovered_end, EndRecovery::Finished)), Some(missing));
        assert_eq!(test.leader(), Some(leader));
    }
    // The damage lay below the log start, at which the intact log ends too, and a later leader has written the recovered records.
    let mut test = awaiting_a_damaged_log();
    let empty = ReplicaLog { log_start: 50, former_end: None, ..cut(50, EndRecovery::Running) };
    assert_eq!(test.report_log(1, &empty), None);
    let end = ReplicaLogEnd { last_epoch: 1, offset: 60 };
    test.report_log(1, &ReplicaLog { end, end_recovery: Some(EndRecovery::Finished), ..empty });
    assert_eq!(test.leader(), Some(1));
    let corrupt = ReplicaLog { end: ReplicaLogEnd { last_epoch: 85, offset: 8 }, ..cut(8, EndRecovery::Finished) };
    let mut test = awaiting_a_damaged_log();
    assert_eq!(test.report_log(1, &corrupt), None);
    test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
    assert_eq!((test.report_log(1, &corrupt), test.leader()), (Some(vec![1]), Some(2)), "its epoch proves nothing");
    // A broker that returns late still gets the whole time. Afterwards its log can win, unless it may still be damaged.
    for (recovery, leader) in [(EndRecovery::Waiting, 1), (EndRecovery::Running, 2)] {
        let mut test = awaiting_a_damaged_log();
        test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
        assert_eq!(test.report_log(1, &cut(60, recovery)), None);
        test.now += UNCLEAN_RECOVERY_TIMEOUT_MS;
        test.report_log(1, &cut(60, recovery));
        assert_eq!(test.leader(), Some(leader));
    }
}
