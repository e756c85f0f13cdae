// SPDX-License-Identifier: Apache-2.0
//! Session expiry, probes, and the state changes that heartbeats cause.

use uuid::Uuid;

use super::super::ControllerCommand;
use super::super::scenarios::{Cluster, start_of};
use super::*;

fn sessions(cluster: &Cluster) -> BrokerSessions {
    BrokerSessions::new(&cluster.image, SESSION_TIMEOUT_MS, 0)
}

/// A heartbeat of a broker that has applied everything.
fn heartbeat(cluster: &Cluster, id: i32) -> Heartbeat {
    Heartbeat::new(BrokerId(id), cluster.epoch(id), cluster.image.end_offset())
}

#[expect(clippy::unnecessary_wraps, reason = "compared with an optional change")]
fn change_to(cluster: &Cluster, id: i32, state: BrokerState, reason: BrokerStateReason) -> Option<BrokerStateChange> {
    // When a session ends in these tests, the broker has not sent a heartbeat.
    let never_heard = matches!(
        reason,
        BrokerStateReason::SessionExpired { .. } | BrokerStateReason::Unreachable | BrokerStateReason::Replaced
    );
    let command = ChangeBrokerState { broker_id: BrokerId(id), broker_epoch: cluster.epoch(id), state, never_heard };
    Some(BrokerStateChange { command, reason })
}

/// Handles a heartbeat and decides the state change that it causes.
fn send_heartbeat(
    cluster: &mut Cluster,
    sessions: &mut BrokerSessions,
    heartbeat: &Heartbeat,
    now: MonotonicMs,
) -> HeartbeatOutcome {
    let outcome = sessions.heartbeat(&cluster.image, heartbeat, now).expect("registered");
    if let Some(BrokerStateChange { command, .. }) = &outcome.change {
        cluster.decide(&ControllerCommand::ChangeBrokerState(command.clone()));
    }
    outcome
}

#[test]
fn a_broker_is_unfenced_once_it_has_applied_its_own_registration() {
    let mut cluster = Cluster::of(1);
    let epoch = cluster.register(&start_of(2)).expect("registers");
    let mut sessions = sessions(&cluster);
    let registered_at = cluster.image.broker(BrokerId(2)).expect("exists").registered_at;
    let before = Heartbeat { metadata_end: registered_at, ..heartbeat(&cluster, 2) };
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &before, 1);
    let reply = HeartbeatReply { caught_up: false, fenced: true, may_stop: false };
    assert_eq!((outcome.change, outcome.reply), (None, reply));
    let not_yet = Heartbeat { wants_fence: true, ..heartbeat(&cluster, 2) };
    assert_eq!(send_heartbeat(&mut cluster, &mut sessions, &not_yet, 2).change, None);
    let ready = Heartbeat { metadata_end: registered_at + 1, ..heartbeat(&cluster, 2) };
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &ready, 3);
    assert_eq!(outcome.change, change_to(&cluster, 2, BrokerState::Unfenced, BrokerStateReason::CaughtUp));
    assert_eq!(outcome.reply, HeartbeatReply { caught_up: true, fenced: false, may_stop: false });
    assert!(cluster.image.broker(BrokerId(2)).is_some_and(|broker| broker.is_active() && broker.epoch == epoch));
    let stale = Heartbeat { broker_epoch: epoch - 1, ..ready };
    assert_eq!(sessions.heartbeat(&cluster.image, &stale, 4), Err(StaleHeartbeat(BrokerId(2), epoch - 1)));
}

#[test]
fn brokers_with_expired_sessions_are_fenced_one_after_another() {
    let mut cluster = Cluster::of(3);
    let mut sessions = sessions(&cluster);
    let alive = heartbeat(&cluster, 1);
    send_heartbeat(&mut cluster, &mut sessions, &alive, 4000);
    assert_eq!(sessions.next_expiry(&cluster.image), Some(6001));
    assert_eq!(sessions.next_expired(&cluster.image, 6000), None);
    for id in [2, 3] {
        let change = sessions.next_expired(&cluster.image, 6001);
        assert_eq!(
            change,
            change_to(&cluster, id, BrokerState::Fenced, BrokerStateReason::SessionExpired { for_ms: 6001 })
        );
        cluster.set(id, BrokerState::Fenced);
    }
    assert_eq!(sessions.next_expired(&cluster.image, 6001), None);
    assert_eq!(sessions.next_expiry(&cluster.image), Some(10_001));
    let heard = sessions.next_expired(&cluster.image, 10_001).expect("expired");
    assert_eq!((heard.command.broker_id, heard.command.never_heard), (BrokerId(1), false));
    // The next heartbeat unfences the broker.
    let alive = heartbeat(&cluster, 2);
    assert_eq!(
        send_heartbeat(&mut cluster, &mut sessions, &alive, 7000).change,
        change_to(&cluster, 2, BrokerState::Unfenced, BrokerStateReason::CaughtUp)
    );
}

#[test]
fn a_reset_connection_and_an_unreachable_process_fence_the_broker_at_once() {
    let mut cluster = Cluster::of(2);
    let mut sessions = sessions(&cluster);
    let probe = sessions.start_probe(&cluster.image, BrokerId(1), 10).expect("a probe");
    assert_eq!(sessions.start_probe(&cluster.image, BrokerId(1), 11), None, "one probe at a time");
    let change = sessions.probe_finished(&cluster.image, probe, ProbeOutcome::Unreachable, 12);
    assert_eq!(change, change_to(&cluster, 1, BrokerState::Fenced, BrokerStateReason::Unreachable));
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(sessions.start_probe(&cluster.image, BrokerId(1), 13), None, "the broker is fenced already");
    assert_eq!(sessions.start_probe(&cluster.image, BrokerId(9), 13), None);
}

#[test]
fn a_broker_that_is_not_unreachable_keeps_its_session_and_outdated_probes_have_no_effect() {
    let mut cluster = Cluster::of(2);
    let mut sessions = sessions(&cluster);
    for outcome in [ProbeOutcome::Alive, ProbeOutcome::Silent] {
        let probe = sessions.start_probe(&cluster.image, BrokerId(1), 10).expect("a probe");
        assert_eq!(sessions.probe_finished(&cluster.image, probe, outcome, 11), None);
    }
    assert_eq!(sessions.next_expiry(&cluster.image), Some(6001), "the session expires as if there had been no probe");
    let overtaken = sessions.start_probe(&cluster.image, BrokerId(1), 12).expect("a probe");
    let alive = heartbeat(&cluster, 1);
    send_heartbeat(&mut cluster, &mut sessions, &alive, 13);
    assert_eq!(
        sessions.probe_finished(&cluster.image, overtaken, ProbeOutcome::Unreachable, 14),
        None,
        "a heartbeat arrived in between"
    );
    let of_the_process_before = sessions.start_probe(&cluster.image, BrokerId(1), 15).expect("a probe");
    cluster.restart(1, |_| {});
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(sessions.probe_finished(&cluster.image, of_the_process_before, ProbeOutcome::Unreachable, 16), None);
}

#[test]
fn another_process_may_register_only_after_the_session_has_ended() {
    let mut cluster = Cluster::of(1);
    let another = RegisterBroker { incarnation: Uuid::from_u128(99), ..start_of(1) };
    let live = Err(RegisterBrokerError::LiveSession(BrokerId(1)));
    let mut expiring = sessions(&cluster);
    assert_eq!(expiring.check_registration(&cluster.image, &another, 6000), live);
    assert_eq!(
        expiring.check_registration(&cluster.image, &start_of(1), 6000),
        Ok(()),
        "the same process may change its registration"
    );
    assert_eq!(expiring.check_registration(&cluster.image, &another, 6001), Ok(()));
    assert_eq!(
        expiring.check_registration(&cluster.image, &RegisterBroker { broker_id: BrokerId(7), ..another.clone() }, 0),
        Ok(())
    );
    let probe = expiring.start_probe(&cluster.image, BrokerId(1), 1).expect("a probe");
    expiring.probe_finished(&cluster.image, probe, ProbeOutcome::Unreachable, 2);
    assert_eq!(expiring.check_registration(&cluster.image, &another, 3), Ok(()));
    // The new process holds the lock of the data folder, so heartbeats of the old one are ignored.
    let mut replaced = sessions(&cluster);
    replaced.mark_replaced(BrokerId(1));
    let fenced = change_to(&cluster, 1, BrokerState::Fenced, BrokerStateReason::Replaced);
    assert_eq!(replaced.next_expired(&cluster.image, 1), fenced);
    assert_eq!(replaced.check_registration(&cluster.image, &another, 1), Ok(()));
    let old = heartbeat(&cluster, 1);
    assert!(replaced.heartbeat(&cluster.image, &old, 2).is_err());
    replaced.touch(&old, 2);
    assert_eq!(replaced.check_registration(&cluster.image, &another, 3), Ok(()));
    // After its registration the new process has its own session.
    cluster.register(&another).expect("registers");
    replaced.update(&cluster.image, 4);
    assert_eq!(replaced.check_registration(&cluster.image, &start_of(1), 4), live);
}

#[test]
fn a_broker_may_stop_once_it_leads_no_partition_and_all_brokers_have_applied_that() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2]], &[]);
    let mut sessions = sessions(&cluster);
    for id in [2, 3] {
        let alive = heartbeat(&cluster, id);
        send_heartbeat(&mut cluster, &mut sessions, &alive, 1);
    }
    let stopping = Heartbeat { wants_shutdown: true, ..heartbeat(&cluster, 1) };
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &stopping, 2);
    assert_eq!((outcome.change, outcome.starts_hand_overs, outcome.reply.may_stop), (None, true, false));
    let requests = hand_over::before_stop(&cluster.image, &cluster.settings, BrokerId(1));
    cluster.apply(&requests).expect("the invariants hold");
    cluster.hand_over("t");
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &stopping, 2);
    assert_eq!(
        outcome.change,
        change_to(&cluster, 1, BrokerState::ShuttingDown, BrokerStateReason::ControlledShutdown)
    );
    assert_eq!((outcome.reply.may_stop, outcome.reply.fenced), (false, false));
    assert_eq!(cluster.image.leadership_count(BrokerId(1)), 0);
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &stopping, 3);
    assert_eq!((outcome.change, outcome.reply.may_stop), (None, false), "no broker has applied the new leader");
    let began_at = cluster.image.broker(BrokerId(1)).expect("exists").shutting_down_at.expect("shutting down");
    let seen = Heartbeat { metadata_end: began_at + 1, ..heartbeat(&cluster, 2) };
    send_heartbeat(&mut cluster, &mut sessions, &seen, 4);
    assert!(!send_heartbeat(&mut cluster, &mut sessions, &stopping, 5).reply.may_stop, "broker 3 has not applied it");
    cluster.set(3, BrokerState::Fenced);
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &stopping, 6);
    assert!(outcome.reply.may_stop && outcome.reply.fenced, "broker 3 is fenced and does not count");
    assert_eq!(outcome.change, change_to(&cluster, 1, BrokerState::Fenced, BrokerStateReason::ControlledShutdown));
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &stopping, 7);
    assert_eq!((outcome.change, outcome.reply.may_stop), (None, true));
}

#[test]
fn a_broker_without_leaderships_stops_at_once_and_a_broker_can_ask_to_be_fenced() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    let mut sessions = sessions(&cluster);
    let stopping = Heartbeat { wants_shutdown: true, ..heartbeat(&cluster, 2) };
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &stopping, 1);
    assert_eq!(outcome.change, change_to(&cluster, 2, BrokerState::Fenced, BrokerStateReason::ControlledShutdown));
    assert!(outcome.reply.may_stop && outcome.reply.fenced);
    let failing = Heartbeat { wants_fence: true, ..heartbeat(&cluster, 1) };
    let outcome = send_heartbeat(&mut cluster, &mut sessions, &failing, 2);
    assert_eq!(outcome.change, change_to(&cluster, 1, BrokerState::Fenced, BrokerStateReason::CannotServe));
    assert!(!outcome.reply.may_stop && outcome.reply.fenced);
    assert_eq!(cluster.show("t"), "1,2,3 | 3 @ 1.2 | 3 | 1");
}

#[test]
fn isr_proposals_are_accepted_only_in_rising_order() {
    let cluster = Cluster::of(1);
    let mut sessions = sessions(&cluster);
    let proposal = |sequence, broker_epoch| AlterPartition {
        broker_id: BrokerId(1),
        broker_epoch,
        controller_epoch: 1,
        sequence,
        partitions: vec![],
    };
    let mut admit = |sequence| sessions.admit_proposal(&cluster.image, &proposal(sequence, cluster.epoch(1)), 0);
    assert_eq!(admit(3), Ok(()));
    assert_eq!(admit(3), Err(AlterPartitionRefusal::Superseded(3)));
    assert_eq!(admit(2), Err(AlterPartitionRefusal::Superseded(3)));
    assert_eq!(admit(4), Ok(()));
    assert_eq!(
        sessions.admit_proposal(&cluster.image, &proposal(1, 0), 0),
        Ok(()),
        "the decision refuses the stale broker epoch"
    );
}

#[test]
fn a_pause_of_the_controller_extends_all_sessions() {
    let cluster = Cluster::of(2);
    let mut sessions = sessions(&cluster);
    sessions.extend_all(20_000);
    assert_eq!(sessions.next_expired(&cluster.image, 26_000), None);
    let reason = BrokerStateReason::SessionExpired { for_ms: 6001 };
    assert_eq!(sessions.next_expired(&cluster.image, 26_001), change_to(&cluster, 1, BrokerState::Fenced, reason));
}

#[test]
fn a_broker_is_fenced_while_it_lacks_metadata_that_was_committed_long_ago() {
    let mut cluster = Cluster::of(2);
    let mut sessions = sessions(&cluster);
    let mut is_fenced = |received, committed, now| {
        sessions.metadata_received(BrokerId(2), Some(received), committed, now);
        let heartbeat = heartbeat(&cluster, 2);
        send_heartbeat(&mut cluster, &mut sessions, &heartbeat, now).reply.fenced
    };
    for step in 0..20 {
        assert!(!is_fenced(100 + step, 101 + step, 2_000 * step), "always behind, but never for long");
    }
    assert!(!is_fenced(119, 200, 50_000));
    assert!(is_fenced(119, 200, 50_001));
    assert!(is_fenced(119, 200, 52_000));
    assert!(is_fenced(150, 200, 54_000), "it has received too late what it lacked");
    assert!(!is_fenced(200, 201, 56_000));
}
