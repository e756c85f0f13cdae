// SPDX-License-Identifier: Apache-2.0
//! Tests of the broker lifecycle.
#![allow(clippy::unwrap_used, reason = "tests may panic")]
use super::*;

const ID: BrokerId = BrokerId(1);

fn own(end: Offset, epoch: Option<BrokerEpoch>, active: bool) -> OwnRegistration {
    OwnRegistration { end, epoch, active, is_only_broker: false, leaderless: 0 }
}

fn heartbeat(metadata_end: Offset, wants_fence: bool, wants_shutdown: bool) -> LifecycleEffect {
    LifecycleEffect::Heartbeat(Heartbeat { wants_fence, wants_shutdown, ..Heartbeat::new(ID, 7, metadata_end) })
}

fn answer(fenced: bool, may_stop: bool) -> LifecycleInput {
    LifecycleInput::HeartbeatCompleted(Ok(HeartbeatReply { caught_up: !fenced, fenced, may_stop }))
}

/// A lifecycle that has registered with broker epoch 7, recovered, and serves clients.
fn serving() -> BrokerLifecycle {
    let mut life = BrokerLifecycle::new(ID);
    assert_eq!(life.handle(0, LifecycleInput::Tick), [LifecycleEffect::Register]);
    assert_eq!(life.handle(1, LifecycleInput::Registered(Some(Ok(7)))), []);
    assert_eq!(
        life.handle(2, LifecycleInput::ImagePublished(own(9, None, false))),
        [],
        "an image without the registration"
    );
    let recovers = life.handle(3, LifecycleInput::ImagePublished(own(10, Some(7), false)));
    assert_eq!(
        recovers,
        [LifecycleEffect::Recover, heartbeat(0, true, false)],
        "it asks to stay fenced while it recovers"
    );
    assert_eq!(life.handle(4, answer(true, false)), []);
    assert_eq!(life.handle(5, LifecycleInput::ImageApplied(own(10, Some(7), false))), []);
    assert_eq!(life.handle(6, LifecycleInput::Recovered), [heartbeat(10, false, false)], "without delay");
    assert_eq!(life.handle(7, answer(false, false)), [], "it serves only after it has applied its unfencing");
    let serves = life.handle(8, LifecycleInput::ImageApplied(own(12, Some(7), true)));
    assert_eq!(serves, [LifecycleEffect::Serve]);
    life
}

#[test]
fn a_start_waits_for_the_session_of_an_ended_process_but_not_of_a_running_one() {
    let refused = || LifecycleInput::Registered(Some(Err(RegisterBrokerError::LiveSession(ID))));
    for (over_after, wanted) in
        [(6_000, LifecycleEffect::Register), (40_000, LifecycleEffect::Fail(RegisterBrokerError::LiveSession(ID)))]
    {
        let mut life = BrokerLifecycle::new(ID);
        assert_eq!(life.handle(0, LifecycleInput::Tick), [LifecycleEffect::Register]);
        let mut last = Vec::new();
        for now in (0..over_after).step_by(RETRY_MS as usize) {
            last = life.handle(now, refused());
            last.extend(life.handle(now + RETRY_MS, LifecycleInput::Tick));
            if last != [LifecycleEffect::Register] {
                assert!((OTHER_PROCESS_TIMEOUT_MS..OTHER_PROCESS_TIMEOUT_MS + 2 * RETRY_MS).contains(&now), "{now}");
                break;
            }
        }
        assert_eq!(last, [wanted]);
    }
}

#[test]
fn the_wait_for_a_session_restarts_after_a_change_of_controller() {
    let refused = || LifecycleInput::Registered(Some(Err(RegisterBrokerError::LiveSession(ID))));
    let mut life = BrokerLifecycle::new(ID);
    life.handle(0, LifecycleInput::Tick);
    for begun in [0, 2 * OTHER_PROCESS_TIMEOUT_MS, 4 * OTHER_PROCESS_TIMEOUT_MS] {
        for now in [begun, begun + OTHER_PROCESS_TIMEOUT_MS - 1] {
            assert_eq!(life.handle(now, refused()), []);
            assert_eq!(life.handle(now + RETRY_MS, LifecycleInput::Tick), [LifecycleEffect::Register]);
        }
        life.handle(begun + OTHER_PROCESS_TIMEOUT_MS + RETRY_MS, LifecycleInput::Registered(None));
        assert_eq!(
            life.handle(begun + OTHER_PROCESS_TIMEOUT_MS + 2 * RETRY_MS, LifecycleInput::Tick),
            [LifecycleEffect::Register]
        );
    }
}

#[test]
fn damaged_logs_are_reported_before_the_next_heartbeat() {
    let mut life = BrokerLifecycle::new(ID);
    life.handle(0, LifecycleInput::Tick);
    life.handle(1, LifecycleInput::Registered(Some(Ok(7))));
    life.handle(3, LifecycleInput::ImagePublished(own(10, Some(7), false)));
    life.handle(4, answer(true, false));
    assert_eq!(life.handle(5, LifecycleInput::ImageApplied(own(10, Some(7), false))), []);
    assert_eq!(life.handle(6, LifecycleInput::RecoveredWithDamage), [LifecycleEffect::Register], "without a heartbeat");
    assert_eq!(life.handle(5_000, LifecycleInput::Tick), [], "no timeout");
    assert_eq!(life.handle(5_001, LifecycleInput::Registered(None)), []);
    assert_eq!(life.handle(5_001 + RETRY_MS, LifecycleInput::Tick), [LifecycleEffect::Register]);
    let told = life.handle(5_400, LifecycleInput::Registered(Some(Ok(7))));
    assert_eq!(told, [heartbeat(10, false, false)], "the image already has the registration");
    life.handle(5_401, answer(false, false));
    assert_eq!(life.handle(5_402, LifecycleInput::ImageApplied(own(12, Some(7), true))), [LifecycleEffect::Serve]);
}

#[test]
fn a_registration_in_flight_does_not_report_damage() {
    let mut life = BrokerLifecycle::new(ID);
    life.handle(0, LifecycleInput::Tick);
    life.handle(1, LifecycleInput::Registered(Some(Ok(7))));
    life.handle(3, LifecycleInput::ImagePublished(own(10, Some(7), false)));
    assert_eq!(
        life.handle(4, LifecycleInput::HeartbeatCompleted(Err(HeartbeatError::StaleBrokerEpoch))),
        [LifecycleEffect::Register]
    );
    assert_eq!(life.handle(5, LifecycleInput::RecoveredWithDamage), [], "at most one in flight");
    assert_eq!(
        life.handle(6, LifecycleInput::Registered(Some(Ok(8)))),
        [LifecycleEffect::Register],
        "the second one reports it"
    );
    life.handle(7, LifecycleInput::ImagePublished(own(11, Some(8), false)));
    let effects = life.handle(8, LifecycleInput::Registered(Some(Ok(8))));
    assert!(matches!(
        effects.as_slice(),
        [LifecycleEffect::Heartbeat(Heartbeat { broker_epoch: 8, wants_fence: false, .. })]
    ));
}

#[test]
fn heartbeats_continue_at_the_interval_after_the_start() {
    let mut life = serving();
    let wake = life.wake_at();
    assert_eq!(wake, 7 + HEARTBEAT_INTERVAL_MS);
    assert_eq!(life.handle(wake, LifecycleInput::Tick), [heartbeat(12, false, false)]);
    assert_eq!(life.wake_at(), u64::MAX, "at most one in flight");
    assert_eq!(life.handle(wake + 5, LifecycleInput::HeartbeatCompleted(Err(HeartbeatError::NoResponse))), []);
    assert_eq!(life.handle(wake + 5 + RETRY_MS, LifecycleInput::Tick), [heartbeat(12, false, false)]);
}

#[test]
fn a_broker_with_a_stale_epoch_registers_again_and_keeps_serving() {
    let mut life = serving();
    let wake = life.wake_at();
    assert_eq!(life.handle(wake, LifecycleInput::Tick).len(), 1);
    assert_eq!(
        life.handle(wake, LifecycleInput::HeartbeatCompleted(Err(HeartbeatError::StaleBrokerEpoch))),
        [LifecycleEffect::Register]
    );
    assert_eq!(life.handle(wake, LifecycleInput::Registered(Some(Ok(20)))), []);
    let effects = life.handle(wake, LifecycleInput::ImagePublished(own(30, Some(20), false)));
    assert!(matches!(
        effects.as_slice(),
        [LifecycleEffect::Heartbeat(Heartbeat { broker_epoch: 20, wants_fence: false, .. })]
    ));
    assert_eq!(life.handle(wake, answer(false, false)), []);
    let effects = life.handle(wake, LifecycleInput::ImageApplied(own(31, Some(20), true)));
    assert!(!effects.contains(&LifecycleEffect::Serve), "it already serves");
}

#[test]
fn a_live_session_of_another_process_is_fatal_only_after_the_start() {
    let live = || LifecycleInput::Registered(Some(Err(RegisterBrokerError::LiveSession(ID))));
    let mut life = BrokerLifecycle::new(ID);
    life.handle(0, LifecycleInput::Tick);
    assert_eq!(life.handle(1, live()), []);
    assert_eq!(life.handle(1 + RETRY_MS, LifecycleInput::Tick), [LifecycleEffect::Register]);
    let mut life = serving();
    let wake = life.wake_at();
    life.handle(wake, LifecycleInput::Tick);
    life.handle(wake, LifecycleInput::HeartbeatCompleted(Err(HeartbeatError::StaleBrokerEpoch)));
    assert_eq!(life.handle(wake, live()), [LifecycleEffect::Fail(RegisterBrokerError::LiveSession(ID))]);
    let other = RegisterBrokerError::InvalidBrokerId(ID);
    let mut life = BrokerLifecycle::new(ID);
    life.handle(0, LifecycleInput::Tick);
    assert_eq!(life.handle(1, LifecycleInput::Registered(Some(Err(other.clone())))), [LifecycleEffect::Fail(other)]);
}

#[test]
fn a_controlled_shutdown_ends_with_the_controllers_permission_or_a_timeout() {
    let mut life = serving();
    assert_eq!(life.handle(100, LifecycleInput::Stop), [heartbeat(12, false, true)]);
    assert_eq!(life.handle(101, answer(false, false)), []);
    assert_eq!(life.handle(101 + SHUTDOWN_INTERVAL_MS, LifecycleInput::Tick), [heartbeat(12, false, true)]);
    assert_eq!(life.handle(300, answer(true, true)), [LifecycleEffect::MayStop]);
    assert_eq!((life.wake_at(), life.handle(1_000_000, LifecycleInput::Tick)), (u64::MAX, vec![]));

    let mut life = serving();
    life.handle(100, LifecycleInput::Stop);
    assert_eq!(life.wake_at(), 100 + CONTACT_TIMEOUT_MS, "no controller responds");
    assert_eq!(life.handle(100 + CONTACT_TIMEOUT_MS, LifecycleInput::Tick), [LifecycleEffect::MayStop]);

    let mut life = serving();
    life.handle(100, LifecycleInput::Stop);
    for at in (101..100 + SHUTDOWN_TIMEOUT_MS).step_by(1_000) {
        assert!(
            !life.handle(at, answer(false, false)).contains(&LifecycleEffect::MayStop),
            "the controller responds and makes it wait"
        );
        life.handle(at + SHUTDOWN_INTERVAL_MS, LifecycleInput::Tick);
    }
    assert_eq!(life.handle(100 + SHUTDOWN_TIMEOUT_MS, LifecycleInput::Tick), [LifecycleEffect::MayStop]);
}

#[test]
fn a_broker_that_is_the_only_one_or_has_not_served_stops_without_delay() {
    let mut life = serving();
    life.handle(50, LifecycleInput::ImageApplied(OwnRegistration { is_only_broker: true, ..own(12, Some(7), true) }));
    assert_eq!(life.handle(100, LifecycleInput::Stop), [LifecycleEffect::MayStop]);
    let mut life = BrokerLifecycle::new(ID);
    life.handle(0, LifecycleInput::Tick);
    assert_eq!(life.handle(1, LifecycleInput::Stop), [LifecycleEffect::MayStop]);
}
