// SPDX-License-Identifier: Apache-2.0
//! Acquiring and releasing the Lease, and promises.

use super::*;

const VOTERS: &[i32] = &[1, 2, 3];

#[test]
fn a_candidate_without_progress_releases_the_lease_and_backs_off() {
    let mut harness = Harness::with_lease(3, VOTERS, TestStorage::default());
    let settings = QuorumSettings::default();
    harness.advance(settings.candidate_timeout_ms - 1);
    assert_eq!((harness.role(), harness.last_write()), (CANDIDATE, None));
    harness.advance(1);
    assert_eq!(harness.role(), FOLLOWER);
    harness.complete_lease_write(7); // A renewal was due at the same time.
    let (_, base, change) = harness.last_write().expect("it releases the Lease");
    let voters = VOTERS.iter().map(|id| voter(*id)).collect();
    assert_eq!(base.map(|base| base.sequence), Some(sequence(4, 7)));
    assert_eq!(change, LeaseChange { epoch: 4, holder: None, voters, committed: at(0, 0) });
    harness.complete_lease_write(8);
    harness.advance(settings.backoff_ms - 1);
    assert_eq!(harness.last_write(), None, "it backs off");
    harness.advance(settings.backoff_ms + 1);
    let (_, _, change) = harness.last_write().expect("it acquires the Lease again");
    assert_eq!((change.epoch, change.holder), (5, Some(holder(1))));
}

#[test]
fn a_controller_that_cannot_release_the_lease_backs_off() {
    let mut cluster = cluster::Cluster::new(1, false);
    cluster.without_lease.insert(1);
    cluster.input(1, QuorumInput::Resign);
    cluster.advance(1_000);
    let writes = cluster.history().matches("LeaseWritten").count() as u64;
    let most = 1_000 / QuorumSettings::default().retry_backoff_ms + 1;
    assert!((1..=most).contains(&writes), "{writes} writes in a second: {}", cluster.history());
}

#[test]
fn a_promise_or_fetched_records_are_progress_of_a_candidate() {
    let mut harness = Harness::with_lease(3, VOTERS, TestStorage::with(promise(3, 2), &[1]));
    let tail = |harness: &mut Harness, base_offset| {
        let Some((request, MessageBody::FetchRequest(_))) = harness.sent(2).pop() else { panic!("no fetch") };
        let outcome = FetchOutcome::Batches(vec![TestStorage::batch(2, base_offset, 1)]);
        let response = FetchResponse { controller: promise(4, 1), commit_end: 0, outcome };
        harness.receive(2, request, MessageBody::FetchResponse(response));
    };
    harness.advance(1_400).grant(2, at(2, 4)).advance(1_400);
    tail(&mut harness, 1);
    harness.advance(1_400);
    tail(&mut harness, 2);
    harness.advance(1_400);
    assert_eq!(harness.role(), CANDIDATE, "after 5.6 s with progress");
    tail(&mut harness, 3);
    assert_eq!(harness.role(), CONTROLLER);
}

#[test]
fn a_holder_that_did_not_see_its_write_succeed_acquires_the_lease_again() {
    for outcome in [Ok(WriteOutcome::Unknown("late".into())), Ok(WriteOutcome::Conflict), Err("lost".into())] {
        let mut harness = Harness::new(3, TestStorage::default());
        harness.complete_lease_reads(Some(&view(3, 5, None, VOTERS)));
        let (call, _, change) = harness.last_write().expect("it acquires the Lease");
        assert_eq!(change.epoch, 4);
        harness.take_effects();
        harness.input(QuorumInput::LeaseWritten(call, outcome)).advance(QuorumSettings::default().retry_backoff_ms);
        assert_eq!((harness.role(), harness.last_write()), (FOLLOWER, None), "it reads the Lease first");
        harness.complete_lease_reads(Some(&view(4, 6, Some(1), VOTERS)));
        let (_, base, change) = harness.last_write().expect("it acquires the Lease again");
        assert_eq!(base.map(|base| base.version), Some(view(4, 6, Some(1), VOTERS).version));
        assert_eq!((change.epoch, change.holder), (5, Some(holder(1))));
        assert_eq!(harness.role(), FOLLOWER, "it did not see the write succeed");
        harness.complete_lease_write(7);
        assert_eq!(harness.role(), CANDIDATE);
    }
}

#[test]
fn a_late_response_to_an_earlier_acquisition_is_ignored() {
    let mut harness = Harness::new(3, TestStorage::default());
    harness.complete_lease_reads(Some(&view(3, 5, None, VOTERS)));
    let (first, ..) = harness.last_write().expect("it acquires the Lease");
    harness.input(QuorumInput::LeaseWritten(first, Ok(WriteOutcome::Unknown("late".into()))));
    harness.advance(QuorumSettings::default().retry_backoff_ms).complete_lease_reads(Some(&view(
        4,
        6,
        Some(1),
        VOTERS,
    )));
    harness.input(QuorumInput::LeaseWritten(first, Ok(WriteOutcome::Written(view(4, 6, Some(1), VOTERS)))));
    assert_eq!(harness.role(), FOLLOWER);
}

#[test]
fn an_epoch_is_promised_to_one_process_only() {
    let mut harness = Harness::new(3, TestStorage::with(promise(3, 2), &[1, 2, 3]));
    let mut request_promise = |from: i32, incarnation: &str, epoch| {
        let sender = BrokerIncarnation { incarnation: incarnation.into(), ..holder(from) };
        let (directory_id, body) = (voter(from).directory_id, MessageBody::PromiseRequest(epoch));
        harness.take_effects();
        harness.input(QuorumInput::Received(Message { sender, directory_id, request: 77, body }));
        let promised = harness.sent(from).into_iter().find_map(|(request, body)| match body {
            MessageBody::PromiseResponse(response) => Some((request, response)),
            _ => None,
        });
        let (request, response) = promised.expect("a response");
        assert_eq!((request, response.epoch, response.position), (77, epoch, at(3, 3)));
        assert_eq!(response.promised, *harness.member.storage().promised(), "the promise is stored");
        (response.granted, response.promised)
    };
    assert_eq!(request_promise(2, "now", 3), (true, promise(3, 2)), "again to the same process");
    assert_eq!(request_promise(3, "now", 3), (false, promise(3, 2)), "the same epoch to another broker");
    assert_eq!(
        request_promise(2, "later", 3),
        (false, promise(3, 2)),
        "the same epoch to another process of the broker"
    );
    assert_eq!(request_promise(3, "now", 2), (false, promise(3, 2)), "a lower epoch");
    assert_eq!(request_promise(3, "now", 0), (false, promise(3, 2)));
    assert_eq!(request_promise(3, "now", 5), (true, promise(5, 3)));
    assert_eq!(request_promise(3, "now", 5), (true, promise(5, 3)), "again to the same process");
    assert_eq!(request_promise(2, "now", 4), (false, promise(5, 3)), "below the promised epoch");
}

#[test]
fn after_a_promise_lower_epochs_are_ignored() {
    let mut harness = Harness::new(3, TestStorage::with(promise(3, 2), &[3]));
    let fetch = harness.sent(2).into_iter().find(|(_, body)| matches!(body, MessageBody::FetchRequest(_)));
    let request = fetch.expect("it follows 2").0;
    harness.receive(3, 1, MessageBody::PromiseRequest(4));
    let outcome = FetchOutcome::Batches(vec![TestStorage::batch(3, 1, 1)]);
    let response = FetchResponse { controller: promise(3, 2), commit_end: 2, outcome };
    harness.receive(2, request, MessageBody::FetchResponse(response));
    assert_eq!((harness.member.storage().position(), harness.member.status().commit_end), (at(3, 1), 0));
    harness.take_effects();
    harness.receive(2, 1, MessageBody::BeginQuorumEpoch(3)).advance(QuorumSettings::default().request_timeout_ms);
    let fetches = |harness: &Harness, from| {
        let accepted =
            |(_, body)| if let MessageBody::FetchRequest(fetch) = body { Some(fetch.accepted) } else { None };
        harness.sent(from).into_iter().find_map(accepted)
    };
    assert_eq!((fetches(&harness, 2), fetches(&harness, 3)), (None, Some(promise(4, 3))));
}

#[test]
fn a_candidate_steps_down_if_a_voter_promised_a_higher_epoch() {
    let mut harness = Harness::with_lease(3, VOTERS, TestStorage::default());
    let refusal = PromiseResponse { epoch: 4, granted: false, promised: promise(6, 3), position: at(0, 0) };
    harness.receive(2, 0, MessageBody::PromiseResponse(refusal));
    assert_eq!(harness.role(), FOLLOWER);
    assert_eq!(harness.member.status().controller, promise(6, 3));
}

#[test]
fn a_promise_overrides_the_holder_that_a_rolled_back_lease_named() {
    let mut harness = Harness::new(3, TestStorage::with(promise(3, 2), &[1, 2]));
    harness.complete_lease_reads(Some(&view(4, 5, Some(2), &[1, 2, 3])));
    assert_eq!(harness.member.status().controller, promise(4, 2));
    // The Lease was rolled back, and broker 3 acquired it with the epoch that this broker has not promised yet.
    harness.receive(3, 7, MessageBody::PromiseRequest(4));
    assert_eq!(harness.member.status().controller, promise(4, 3));
    assert!(
        harness.sent(3).iter().any(|(_, body)| matches!(body, MessageBody::FetchRequest(_))),
        "it follows broker 3"
    );
}

#[test]
fn a_voter_that_rebuilds_its_log_neither_acquires_the_lease_nor_promises() {
    for is_rebuilding in [false, true] {
        let mut storage = TestStorage::default();
        storage.is_rebuilding = is_rebuilding;
        let mut harness = Harness::new(3, storage);
        harness.complete_lease_reads(Some(&view(3, 5, None, VOTERS)));
        assert_eq!(harness.last_write().is_none(), is_rebuilding);
        harness.receive(2, 1, MessageBody::PromiseRequest(9));
        let has_answered = harness.sent(2).iter().any(|(_, body)| matches!(body, MessageBody::PromiseResponse(_)));
        assert_eq!(has_answered, !is_rebuilding);
    }
}
