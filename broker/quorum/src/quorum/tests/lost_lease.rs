// SPDX-License-Identifier: Apache-2.0
//! The Lease is missing, replaced or rolled back.

use super::*;

const VOTERS: &[i32] = &[1, 2, 3];

fn voter_sets(epoch: i64, writes: i64, voters: &[i32]) -> VoterSets {
    let revision = LeaseRevision { uid: "first".into(), epoch, sequence: sequence(epoch, writes) };
    let voters = voters.iter().map(|id| voter(*id)).collect();
    VoterSets { newest: Some(StoredVoterSet { revision, voters }), pending: Vec::new() }
}

/// The active controller of epoch 4, followed by voter 2.
fn active_controller() -> Harness {
    let mut harness = Harness::with_lease(3, VOTERS, TestStorage::default());
    harness.grant(2, at(0, 0)).acknowledge(2, at(4, 1));
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    harness.take_effects();
    harness
}

/// A follower without a controller that has stored the voters of epoch 3, and finds this in place of the Lease.
fn follower_of_lost_lease(found: Option<&LeaseView>) -> Harness {
    let storage = TestStorage::with(promise(3, 2), &[1, 2, 3]).with_voter_sets(voter_sets(3, 5, VOTERS));
    let mut harness = Harness::new(4, storage);
    harness.complete_lease_reads(found);
    harness
}

/// Responds to all status requests among the effects.
fn respond_status(
    harness: &mut Harness,
    from: i32,
    position: LogPosition,
    sets: &VoterSets,
    controller: Option<&Promise>,
) {
    let status_requests = harness.sent(from).into_iter().filter(|(_, body)| *body == MessageBody::StatusRequest);
    let requests: Vec<_> = status_requests.map(|(request, _)| request).collect();
    assert!(!requests.is_empty(), "a status request to {from}");
    for request in requests {
        let response = StatusResponse {
            controller: controller.cloned(),
            promised: promise(3, 2),
            position,
            voter_sets: sets.clone(),
        };
        harness.receive(from, request, MessageBody::StatusResponse(Box::new(response)));
    }
}

/// The epoch of the promise request to the broker.
fn requested_promise(harness: &Harness, broker: i32) -> Option<i64> {
    harness.sent(broker).into_iter().find_map(|(_, body)| match body {
        MessageBody::PromiseRequest(epoch) => Some(epoch),
        _ => None,
    })
}

#[test]
fn an_active_controller_re_creates_a_deleted_lease_with_a_higher_epoch() {
    let mut harness = active_controller();
    harness.advance(QuorumSettings::default().lease_poll_interval_ms);
    // The renewal in flight finds no Lease.
    let (call, ..) = harness.last_write().expect("a renewal");
    harness.complete_lease_reads(None).input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Conflict)));
    harness.complete_lease_reads(None);
    assert_eq!(harness.role(), ACTIVE_CONTROLLER, "it does not step down for a missing Lease");
    assert!(harness.member.status().lease_is_lost);
    harness.advance(QuorumSettings::default().lease_renew_interval_ms);
    let (_, base, change) = harness.last_write().expect("it creates the Lease");
    let voters: Vec<_> = VOTERS.iter().map(|id| voter(*id)).collect();
    assert_eq!(base, None);
    assert_eq!(
        change,
        LeaseChange { epoch: 5, holder: Some(holder(1)), voters, committed: at(4, harness.member.status().commit_end) }
    );
    harness.complete_creation();
    assert_eq!(harness.role(), ACTIVE_CONTROLLER, "the sequence of the created Lease is too low");
    harness.complete_lease_write(1);
    assert_eq!(harness.role(), CANDIDATE, "the new epoch needs promises");
    assert!(harness.effects.contains(&QuorumEffect::SteppedDown(4)));
    assert_eq!((requested_promise(&harness, 2), requested_promise(&harness, 3)), (Some(6), Some(6)));
    let granted = PromiseResponse { epoch: 6, granted: true, promised: promise(6, 1), position: at(4, 1) };
    harness.receive(2, 0, MessageBody::PromiseResponse(granted)).fetch(2, promise(6, 1), at(6, 2));
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    assert!(!harness.member.status().lease_is_lost);
}

#[test]
fn an_active_controller_overwrites_a_rolled_back_lease() {
    let mut harness = active_controller();
    let old = LeaseView { version: "restored".into(), ..view(2, 3, Some(3), VOTERS) };
    harness.advance(QuorumSettings::default().lease_poll_interval_ms);
    let (call, ..) = harness.last_write().expect("a renewal");
    harness.complete_lease_reads(Some(&old)).input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Conflict)));
    harness.complete_lease_reads(Some(&old)).advance(QuorumSettings::default().lease_renew_interval_ms);
    let (_, base, change) = harness.last_write().expect("it repairs the Lease");
    assert_eq!(base.map(|base| base.version), Some(old.version));
    assert_eq!((change.epoch, change.holder), (5, Some(holder(1))));
    assert_eq!(harness.role(), ACTIVE_CONTROLLER, "it stays active until the write succeeds");
}

#[test]
fn without_a_controller_the_most_advanced_voter_recovers_the_lease_with_all_promises() {
    let old = LeaseView { version: "restored".into(), ..view(2, 3, None, VOTERS) };
    for found in [None, Some(&old)] {
        let mut harness = follower_of_lost_lease(found);
        respond_status(&mut harness, 2, at(2, 2), &voter_sets(3, 5, VOTERS), None);
        harness.advance(4_000);
        assert_eq!((requested_promise(&harness, 2), harness.last_write()), (None, None), "no response of broker 3 yet");
        // Broker 3 has a newer voter set with another member.
        respond_status(&mut harness, 3, at(3, 2), &voter_sets(3, 8, &[1, 2, 3, 4]), None);
        harness.advance(300);
        assert_eq!((requested_promise(&harness, 2), harness.last_write()), (None, None), "no response of broker 4 yet");
        respond_status(&mut harness, 4, at(1, 1), &VoterSets::default(), None);
        for broker in 2..=4 {
            assert_eq!(requested_promise(&harness, broker), Some(4));
        }
        assert_eq!(harness.role(), CANDIDATE);
        harness.grant(2, at(2, 2)).grant(3, at(3, 2)).advance(300);
        assert_eq!(harness.last_write(), None, "each of them has to promise");
        harness.grant(4, at(1, 1));
        let (_, base, change) = harness.last_write().expect("it acquires the Lease last");
        assert_eq!(base.map(|base| base.version), found.map(|found| found.version.clone()));
        let voters = [1, 2, 3, 4].map(voter).to_vec();
        assert_eq!(change, LeaseChange { epoch: 4, holder: Some(holder(1)), voters, committed: at(0, 0) });
        if found.is_none() {
            harness.complete_creation();
        }
        harness.complete_lease_write(9);
        assert_eq!(harness.role(), CONTROLLER);
        assert_eq!(harness.member.storage().position(), at(4, 4));
    }
}

#[test]
fn a_voter_defers_to_a_more_advanced_one_and_then_catches_up_from_it() {
    let mut harness = follower_of_lost_lease(None);
    let sets = voter_sets(3, 5, VOTERS);
    respond_status(&mut harness, 2, at(3, 4), &sets, None);
    respond_status(&mut harness, 3, at(1, 1), &sets, None);
    let settings = QuorumSettings::default();
    harness.advance(settings.candidate_timeout_ms - 1);
    assert_eq!((harness.role(), requested_promise(&harness, 2)), (FOLLOWER, None), "it defers to voter 2");
    harness.advance(settings.backoff_ms + 1);
    assert_eq!((harness.role(), requested_promise(&harness, 2)), (CANDIDATE, Some(4)));
    harness.grant(3, at(1, 1)).grant(2, at(3, 4)).advance(10);
    assert_eq!(harness.last_write(), None, "it has to catch up first");
    let Some((request, MessageBody::FetchRequest(fetch))) = harness.sent(2).pop() else { panic!("no fetch") };
    assert_eq!((fetch.purpose, fetch.position), (FetchPurpose::CatchUp, at(3, 3)));
    let outcome = FetchOutcome::Batches(vec![TestStorage::batch(3, 3, 1)]);
    let response = FetchResponse { controller: promise(4, 1), commit_end: 0, outcome };
    harness.receive(2, request, MessageBody::FetchResponse(response));
    assert_eq!(harness.last_write().expect("it acquires the Lease").2.epoch, 4);
}

#[test]
fn older_voter_sets_add_no_members_and_of_equal_logs_the_lowest_id_wins() {
    let mut harness = follower_of_lost_lease(None);
    // Broker 2 has an older set, which does not name broker 1.
    respond_status(&mut harness, 2, at(3, 3), &voter_sets(1, 1, &[2, 3]), None);
    assert_eq!(requested_promise(&harness, 2), None);
    respond_status(&mut harness, 3, at(3, 3), &voter_sets(3, 5, VOTERS), None);
    assert_eq!((requested_promise(&harness, 2), requested_promise(&harness, 3)), (Some(4), Some(4)));
}

#[test]
fn a_rollback_to_voters_that_were_never_seen_is_detected() {
    let storage = TestStorage::with(promise(3, 2), &[1]).with_voter_sets(voter_sets(3, 5, &[1]));
    let mut harness = Harness::new(2, storage);
    let stored =
        |harness: &Harness| harness.member.storage().voter_sets().newest.clone().expect("a set").revision.sequence;
    harness.complete_lease_reads(Some(&view(3, 6, Some(2), &[1])));
    assert_eq!(stored(&harness), sequence(3, 5), "the next write is a renewal");
    harness.input(QuorumInput::LeaseObserved(view(3, 7, Some(2), &[1])));
    assert_eq!(stored(&harness), sequence(3, 5), "as is this one");
    harness.input(QuorumInput::LeaseObserved(view(3, 9, Some(2), &[1])));
    assert_eq!(stored(&harness), sequence(3, 9), "write 8 was not seen and may have had other voters");
    // So a process that starts after a rollback to write 8 detects it.
    let mut harness = Harness::new(2, harness.member.storage().clone());
    harness.complete_lease_reads(Some(&view(3, 8, Some(2), &[1, 2])));
    assert!(harness.member.status().lease_is_lost);
}

#[test]
fn a_broker_in_contact_with_a_controller_ends_the_recovery() {
    let mut harness = follower_of_lost_lease(None);
    let sets = voter_sets(3, 5, VOTERS);
    respond_status(&mut harness, 2, at(1, 1), &sets, None);
    respond_status(&mut harness, 3, at(1, 1), &sets, Some(&promise(3, 2)));
    harness.advance(QuorumSettings::default().retry_backoff_ms);
    assert_eq!((harness.role(), requested_promise(&harness, 2), harness.last_write()), (FOLLOWER, None, None));
}

#[test]
fn a_recovery_without_excluded_voters_names_them_in_the_epoch_record() {
    let mut harness = follower_of_lost_lease(None);
    respond_status(&mut harness, 2, at(2, 2), &voter_sets(3, 5, VOTERS), None);
    harness.advance(300);
    assert_eq!(requested_promise(&harness, 2), None);
    harness.input(QuorumInput::ExcludeVoters([voter(3)].into()));
    assert_eq!((requested_promise(&harness, 2), requested_promise(&harness, 3)), (Some(4), None));
    harness.grant(2, at(2, 2));
    assert_eq!(harness.last_write().expect("it acquires the Lease").2.voters, [voter(1), voter(2)]);
    harness.complete_creation().complete_lease_write(9);
    harness.acknowledge(2, at(4, 4));
    let excluded_voters = [voter(3)].into();
    assert_eq!(harness.member.storage().excluded_voters, excluded_voters, "the epoch record names it");
    assert!(harness.effects.contains(&QuorumEffect::BecameActiveController { epoch: 4, excluded_voters }));
}

#[test]
fn the_next_controller_after_an_interrupted_recovery_names_the_excluded_voters_too() {
    // Another broker acquired the Lease without voter 3, and died before its epoch record was replicated.
    let excluded_by = |voters: &[i32], excluded: &[i32]| {
        let mut harness = Harness::new(3, TestStorage::default());
        harness.input(QuorumInput::ExcludeVoters(excluded.iter().map(|id| voter(*id)).collect()));
        harness.complete_lease_reads(Some(&view(3, 5, None, voters)));
        harness.advance(600);
        harness.complete_lease_reads(Some(&view(3, 5, None, voters)));
        harness.complete_lease_write(6);
        harness.grant(2, at(0, 0));
        assert_eq!(harness.role(), CONTROLLER);
        harness.member.storage().excluded_voters.clone()
    };
    assert_eq!(excluded_by(&[1, 2], &[3]), [voter(3)].into());
    assert_eq!(excluded_by(&[1, 2], &[]), VoterSet::new());
    assert_eq!(excluded_by(&[1, 2, 3], &[3]), VoterSet::new(), "the Lease still has this voter");
}

#[test]
fn a_controller_learns_of_a_higher_epoch_from_a_follower_and_steps_down() {
    // The follower saw a Lease with a higher epoch, which was then rolled back.
    let mut follower = Harness::new(1, TestStorage::with(promise(3, 2), &[1]));
    follower.complete_lease_reads(Some(&view(5, 1, Some(99), VOTERS)));
    follower.take_effects();
    follower.receive(2, 7, MessageBody::BeginQuorumEpoch(4));
    let refusal = follower.sent(2).into_iter().find_map(|(request, body)| match body {
        MessageBody::FetchResponse(response) => Some((request, response)),
        _ => None,
    });
    let (request, response) = refusal.expect("a response to the controller");
    assert_eq!((request, response.controller.epoch), (7, 5));
    // The controller has restarted since, and never saw that Lease.
    let mut harness = active_controller();
    harness.receive(3, 7, MessageBody::FetchResponse(response));
    assert_eq!(harness.role(), FOLLOWER);
    assert!(harness.effects.contains(&QuorumEffect::SteppedDown(4)));
    harness.advance(QuorumSettings::default().lease_poll_interval_ms);
    harness.complete_lease_reads(Some(&view(4, 0, Some(1), VOTERS)));
    assert!(harness.member.status().lease_is_lost, "the Lease has a lower epoch than the known one");
}

#[test]
fn a_controller_takes_a_higher_epoch_if_a_broker_has_promised_its_epoch_to_another_holder() {
    for (promised_to, conflicts) in [(2, false), (3, true)] {
        let mut follower = Harness::new(3, TestStorage::with(promise(4, promised_to), &[1]));
        follower.receive(2, 7, MessageBody::BeginQuorumEpoch(4));
        let refusal = follower.sent(2).into_iter().find(|(_, body)| matches!(body, MessageBody::PromiseResponse(_)));
        assert_eq!(refusal.is_some(), conflicts);
        let Some((request, refusal)) = refusal else { continue };
        let mut harness = active_controller();
        harness.receive(3, request, refusal);
        assert_eq!(harness.complete_lease_write(1).epoch, 5);
        assert!(harness.effects.contains(&QuorumEffect::SteppedDown(4)));
        assert!(harness.sent(3).iter().any(|(_, body)| *body == MessageBody::PromiseRequest(5)));
    }
}

/// Broker 3 has promised epoch 4 to itself.
fn conflicting_promise() -> MessageBody {
    MessageBody::PromiseResponse(PromiseResponse {
        epoch: 4,
        granted: false,
        promised: promise(4, 3),
        position: at(0, 0),
    })
}

#[test]
fn a_conflicting_promise_leaves_the_controller_active_while_the_lease_is_read_only() {
    let mut harness = active_controller();
    for _ in 0..3 {
        let (call, _, change) = harness.receive(3, 7, conflicting_promise()).last_write().expect("a write");
        assert_eq!(change.epoch, 5);
        harness.input(QuorumInput::LeaseWritten(call, Err("etcd has no space".into())));
        harness.advance(300).complete_lease_reads(Some(&view(4, 6, Some(1), VOTERS))).take_effects();
        assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    }
}

#[test]
fn a_cordoned_controller_resolves_a_conflicting_promise_at_once() {
    let mut harness = active_controller();
    harness.input(known_brokers(3, &[1])).receive(3, 7, conflicting_promise());
    assert_eq!(harness.complete_lease_write(1).epoch, 5);
}

#[test]
fn a_conflicting_promise_is_resolved_before_the_epoch_record_is_committed() {
    let mut harness = Harness::with_lease(3, VOTERS, TestStorage::default());
    // Broker 2 dies after its promise, so a commit needs broker 3.
    assert_eq!(harness.grant(2, at(0, 0)).role(), CONTROLLER);
    assert_eq!(harness.receive(3, 7, conflicting_promise()).role(), CONTROLLER, "the commit may still come");
    let renewed = harness.advance(QuorumSettings::default().candidate_timeout_ms).complete_lease_write(7);
    harness.receive(3, 7, conflicting_promise());
    assert!(harness.effects.contains(&QuorumEffect::SteppedDown(renewed.epoch)));
}

#[test]
fn an_observer_follows_the_controller_although_it_saw_another_holder_of_its_epoch() {
    let mut observer = Harness::new(4, TestStorage::with(promise(3, 2), &[1]));
    observer.complete_lease_reads(Some(&view(4, 1, Some(3), &[2, 3, 4]))).take_effects();
    observer.receive(2, 7, MessageBody::BeginQuorumEpoch(4)).advance(2_000);
    assert!(observer.sent(2).iter().any(|(_, body)| matches!(body, MessageBody::FetchRequest(_))));
}
