// SPDX-License-Identifier: Apache-2.0
//! Tests changes to the voter set, and writes whose outcome is unknown.

use super::*;

/// The active controller of epoch 4 with voters 1 and 2. Brokers 2 and 3 have acknowledged all records.
fn active_controller() -> Harness {
    let mut harness = Harness::with_lease(3, &[1, 2], TestStorage::default());
    harness.acknowledge(2, at(4, 1)).acknowledge(3, at(4, 1));
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    harness
}

fn append(harness: &mut Harness) -> i64 {
    let now = harness.now;
    let (end, effects) = harness.member.append(now, &[7][..]).expect("it is active");
    harness.effects.extend(effects);
    end
}

fn commit_end(harness: &Harness) -> i64 {
    harness.member.status().commit_end
}

fn pending(harness: &Harness) -> usize {
    harness.member.storage().voter_sets().pending.len()
}

/// Starts adding voter 3, and returns the id of the write.
fn start_change(harness: &mut Harness) -> LeaseCallId {
    harness.advance(QuorumSettings::default().retry_backoff_ms);
    let (call, base, change) = harness.last_write().expect("a change");
    assert_eq!(base.map(|base| base.sequence), Some(sequence(4, 6)));
    assert_eq!((change.epoch, change.holder), (4, Some(holder(1))));
    assert_eq!(change.voters, [1, 2, 3].map(voter));
    let stored = &harness.member.storage().voter_sets().pending;
    assert_eq!(stored.len(), 1, "the set is stored before it is sent");
    assert_eq!(stored[0].revision, LeaseRevision { uid: "first".into(), epoch: 4, sequence: sequence(4, 6) });
    call
}

#[test]
fn a_voter_is_added_only_after_catching_up() {
    let mut harness = Harness::with_lease(2, &[1], TestStorage::with(promise(3, 2), &[1, 2]));
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    harness.acknowledge(2, at(2, 2)).advance(1_000);
    assert_eq!(harness.last_write(), None, "it has not acknowledged the epoch record");
    // At once: until then, the death of the sole voter stops the cluster.
    harness.acknowledge(2, at(4, 3));
    assert_eq!(harness.last_write().expect("a change").2.voters, [1, 2].map(voter));
}

#[test]
fn while_a_change_is_pending_both_sets_need_a_commit_quorum() {
    let mut harness = active_controller();
    let call = start_change(&mut harness);
    let end = append(&mut harness);
    harness.acknowledge(3, at(4, end));
    assert_eq!(commit_end(&harness), end - 1, "two of the three new voters, but only one of the two old ones");
    harness.acknowledge(2, at(4, end));
    assert_eq!(commit_end(&harness), end);
    // Once the outcome is known, only the new set counts.
    harness.take_effects();
    harness.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Written(view(4, 7, Some(1), &[1, 2, 3])))));
    assert_eq!(pending(&harness), 0);
    let end = append(&mut harness);
    harness.acknowledge(3, at(4, end));
    assert_eq!(commit_end(&harness), end);
}

#[test]
fn a_renewal_settles_a_write_of_unknown_outcome_but_an_unchanged_view_does_not() {
    for outcome in [Ok(WriteOutcome::Unknown("late".into())), Ok(WriteOutcome::Conflict), Err("lost".into())] {
        let mut harness = active_controller();
        let call = start_change(&mut harness);
        harness.take_effects();
        harness.input(QuorumInput::LeaseWritten(call, outcome));
        let same = view(4, 6, Some(1), &[1, 2]);
        harness.input(QuorumInput::LeaseObserved(same.clone()));
        assert_eq!((pending(&harness), harness.last_write()), (1, None));
        harness.advance(QuorumSettings::default().retry_backoff_ms).complete_lease_reads(Some(&same));
        assert_eq!(pending(&harness), 1, "the write may still take effect");
        let (_, base, change) = harness.last_write().expect("a renewal at once");
        assert_eq!((base, &change.voters), (Some(same), &[1, 2].map(voter).to_vec()));
        let end = append(&mut harness);
        harness.acknowledge(3, at(4, end));
        assert_eq!(commit_end(&harness), end - 1, "both sets still count");
        harness.complete_lease_write(7);
        let bases: Vec<_> =
            harness.member.storage().voter_sets().pending.iter().map(|set| set.revision.sequence).collect();
        assert_eq!(bases, [sequence(4, 7)], "no write based on write 6 can take effect; the change is sent again");
        assert_eq!((commit_end(&harness), harness.member.status().voters.len()), (end - 1, 2));
        harness.acknowledge(2, at(4, end));
        assert_eq!(commit_end(&harness), end);
    }
}

#[test]
fn the_next_view_shows_a_change_whose_response_was_lost() {
    for by_watch in [true, false] {
        let mut harness = active_controller();
        let call = start_change(&mut harness);
        let end = append(&mut harness);
        harness.acknowledge(3, at(4, end));
        harness.take_effects();
        harness.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Unknown("late".into()))));
        let written = view(4, 7, Some(1), &[1, 2, 3]);
        if by_watch {
            harness.input(QuorumInput::LeaseObserved(written));
        } else {
            harness.advance(QuorumSettings::default().retry_backoff_ms).complete_lease_reads(Some(&written));
        }
        assert_eq!((pending(&harness), harness.member.status().voters.len()), (0, 3));
        assert_eq!(commit_end(&harness), end, "the new set commits what the old set had not");
    }
}

#[test]
fn the_settling_renewal_may_have_an_unknown_outcome_too() {
    let mut harness = active_controller();
    let call = start_change(&mut harness);
    harness.take_effects();
    harness.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Unknown("late".into()))));
    for _ in 0..5 {
        harness.advance(2 * QuorumSettings::default().retry_backoff_ms).complete_lease_reads(Some(&view(
            4,
            6,
            Some(1),
            &[1, 2],
        )));
        let (call, ..) = harness.last_write().expect("a renewal");
        harness.take_effects();
        harness.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Unknown("late".into()))));
        assert_eq!(pending(&harness), 1);
    }
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
}

#[test]
fn failed_reads_back_off_while_in_contact_with_a_controller() {
    let mut harness = active_controller();
    let mut read_at = Vec::new();
    let begun = harness.now;
    // The first read is a poll, or follows a renewal of unknown outcome.
    while harness.now < begun + 30_000 {
        harness.advance(50);
        harness.acknowledge(2, at(4, 1)).acknowledge(3, at(4, 1));
        for effect in harness.take_effects() {
            match effect {
                QuorumEffect::ReadLease(call) => {
                    read_at.push(harness.now);
                    harness.input(QuorumInput::LeaseRead(call, Err("unavailable".into())));
                }
                QuorumEffect::WriteLease { call, .. } => {
                    harness.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Unknown("unavailable".into()))));
                }
                _ => {}
            }
        }
    }
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    let pauses: Vec<u64> = read_at.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses.is_sorted() && pauses[0] <= 300, "{pauses:?}");
    assert!(pauses.last().is_some_and(|last| (1_900..=2_100).contains(last)), "{pauses:?}");
    assert!(pauses.len() < 20, "{pauses:?}");
}
