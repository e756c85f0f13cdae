// SPDX-License-Identifier: Apache-2.0
//! Tests a voter whose data directory was replaced. Its broker counts as a different voter from then on, and the old
//! voter is removed at once.

use super::*;

/// Broker 3 with its new data folder.
const REPLACEMENT: Voter = Voter { broker_id: BrokerId(3), directory_id: DirectoryId(Uuid::from_u128(99)) };

/// Broker 1 is active controller with voters 1 to 3. Broker 3 has fetched in this epoch, or not.
fn active_controller(third_has_fetched: bool) -> Harness {
    let mut harness = Harness::with_lease(3, &[1, 2, 3], TestStorage::with(promise(3, 2), &[1, 2, 2]));
    harness.grant(2, at(2, 2)).acknowledge(2, at(4, 4));
    if third_has_fetched {
        harness.acknowledge(3, at(4, 4));
    }
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    harness.take_effects();
    harness
}

fn registered(third: Voter) -> QuorumInput {
    let known = |voter: Voter| KnownBroker {
        registered_directory: Some(voter.directory_id),
        ..KnownBroker::unregistered(voter.broker_id, None)
    };
    QuorumInput::Brokers([voter(1), voter(2), third].map(known).into())
}

fn fetch_from_replacement(harness: &mut Harness) {
    let accepted = promise(4, 1);
    let fetch = FetchRequest {
        purpose: FetchPurpose::Follow,
        accepted,
        position: at(4, 4),
        commit_end: 0,
        at: 0,
        flow: FlowControl { max_bytes: usize::MAX, is_retry: false },
    };
    let (sender, directory_id) = (holder(3), REPLACEMENT.directory_id);
    harness.input(QuorumInput::Received(Message {
        sender,
        directory_id,
        request: 1,
        body: MessageBody::FetchRequest(fetch),
    }));
}

#[test]
fn a_voter_is_replaced_at_once_after_its_broker_registers_another_folder() {
    for third_has_fetched in [true, false] {
        let mut harness = active_controller(third_has_fetched);
        harness.input(registered(voter(3))).advance(300);
        fetch_from_replacement(&mut harness);
        harness.advance(300);
        assert_eq!(harness.last_write(), None, "the new folder is not registered yet");
        harness.input(registered(REPLACEMENT)).advance(300);
        assert_eq!(harness.last_write().expect("a change").2.voters, [voter(1), voter(2)], "one voter at a time");
        harness.complete_lease_write(7);
        harness.advance(300);
        assert_eq!(harness.last_write().expect("a change").2.voters, [voter(1), voter(2), REPLACEMENT]);
    }
}

#[test]
fn a_replaced_voter_stays_until_the_others_have_all_committed_records() {
    let mut harness = active_controller(true);
    let now = harness.now;
    let (_, effects) = harness.member.append(now, &[7][..]).expect("appends");
    harness.effects.extend(effects);
    harness.acknowledge(3, at(4, 5));
    assert_eq!(harness.member.status().commit_end, 5, "acknowledged by voters 1 and 3");
    harness.advance(300);
    fetch_from_replacement(&mut harness);
    harness.input(registered(REPLACEMENT)).advance(300);
    assert_eq!(harness.last_write(), None, "voter 2 lacks a committed record");
    harness.acknowledge(2, at(4, 5)).advance(300);
    assert_eq!(harness.last_write().expect("a change").2.voters, [voter(1), voter(2)]);
}

#[test]
fn an_old_registration_does_not_replace_the_current_voter() {
    let mut harness = active_controller(false);
    fetch_from_replacement(&mut harness);
    harness.advance(300).input(registered(REPLACEMENT)).acknowledge(3, at(4, 4)).advance(300);
    assert_eq!(harness.last_write(), None, "the voter itself still fetches");
}
