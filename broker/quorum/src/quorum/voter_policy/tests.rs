// SPDX-License-Identifier: Apache-2.0
//! Tests the voter policy with tables of cases, and checks that the voter set stops changing from every starting state
//! of a small cluster.

use odradek_model::{BrokerId, DirectoryId};

use super::*;

fn voter(id: i32) -> Voter {
    Voter { broker_id: BrokerId(id), directory_id: DirectoryId(uuid::Uuid::from_u128(id as u128)) }
}

fn set(ids: &[i32]) -> VoterSet {
    ids.iter().map(|id| voter(*id)).collect()
}

fn alive(id: i32, rack: &str) -> ReplicaHealth {
    ReplicaHealth {
        voter: voter(id),
        rack: Some(rack.to_owned()),
        alive: true,
        must_replace: false,
        caught_up: true,
        cordoned: false,
    }
}

fn cordoned(id: i32) -> ReplicaHealth {
    ReplicaHealth { cordoned: true, ..alive(id, "a") }
}

fn dead(id: i32, must_replace: bool) -> ReplicaHealth {
    ReplicaHealth { alive: false, must_replace, ..alive(id, "a") }
}

/// Applies changes until none is needed. Asserts that there are at most five voters, and that `me` stays.
fn settle(me: i32, start: &[i32], replicas: &[ReplicaHealth]) -> Vec<i32> {
    let mut voters = set(start);
    for _ in 0..20 {
        let Some(change) = next_change(voter(me), &voters, replicas) else {
            return voters.iter().map(|voter| voter.broker_id.0).collect();
        };
        assert_ne!(change, VoterChange::Remove(voter(me)), "a controller does not remove itself");
        voters = change.applied(&voters);
        assert!(voters.len() <= MAX_VOTERS);
    }
    panic!("the voters do not settle: {voters:?} of {replicas:?}");
}

#[test]
fn the_number_of_voters_depends_on_the_number_of_brokers() {
    for (brokers, expected) in [(1, 1), (2, 2), (3, 3), (4, 3), (5, 5), (9, 5)] {
        let replicas: Vec<_> = (0..brokers).map(|id| alive(id, "a")).collect();
        assert_eq!(settle(0, &[0], &replicas).len(), expected, "{brokers} brokers");
    }
}

#[test]
fn a_dead_voter_of_two_is_removed_at_once_and_added_again_later() {
    assert_eq!(
        next_change(voter(0), &set(&[0, 1]), &[alive(0, "a"), dead(1, false)]),
        Some(VoterChange::Remove(voter(1)))
    );
    assert_eq!(next_change(voter(0), &set(&[0, 1]), &[alive(0, "a")]), Some(VoterChange::Remove(voter(1))));
    assert_eq!(settle(0, &[0], &[alive(0, "a"), alive(1, "a")]), [0, 1]);
}

#[test]
fn a_dead_voter_of_three_stays_for_a_while_and_is_then_replaced_or_removed() {
    let (a, b) = (alive(0, "a"), alive(1, "a"));
    let three = set(&[0, 1, 2]);
    assert_eq!(next_change(voter(0), &three, &[a.clone(), b.clone(), dead(2, false)]), None);
    assert_eq!(settle(0, &[0, 1, 2], &[a.clone(), b.clone(), dead(2, true)]), [0, 1]);
    let with_fourth = [a, b, dead(2, true), alive(3, "a")];
    assert_eq!(next_change(voter(0), &three, &with_fourth), Some(VoterChange::Add(voter(3))));
    assert_eq!(settle(0, &[0, 1, 2], &with_fourth), [0, 1, 3]);
}

#[test]
fn a_replaced_data_folder_is_another_voter() {
    let emptied = Voter { broker_id: BrokerId(2), directory_id: DirectoryId(uuid::Uuid::from_u128(99)) };
    let again = ReplicaHealth { voter: emptied, ..alive(2, "a") };
    let replicas = [alive(0, "a"), alive(1, "a"), again, dead(2, true)];
    let mut voters = set(&[0, 1, 2]);
    for _ in 0..2 {
        voters = next_change(voter(0), &voters, &replicas).expect("a change").applied(&voters);
    }
    assert_eq!(voters, [voter(0), voter(1), emptied].into());
    assert_eq!(next_change(voter(0), &voters, &replicas), None);
}

#[test]
fn a_broker_that_has_not_caught_up_is_not_added() {
    let behind = ReplicaHealth { caught_up: false, ..alive(1, "a") };
    assert_eq!(next_change(voter(0), &set(&[0]), &[alive(0, "a"), behind]), None);
}

#[test]
fn a_cordoned_voter_is_replaced_or_removed() {
    let (a, b, c) = (alive(0, "a"), alive(1, "a"), cordoned(2));
    let three = set(&[0, 1, 2]);
    assert_eq!(next_change(voter(0), &three, &[a.clone(), b.clone(), c.clone()]), Some(VoterChange::Remove(voter(2))));
    assert_eq!(settle(0, &[0, 1, 2], &[a.clone(), cordoned(1), c.clone()]), [0]);
    let with_fourth = [a.clone(), b.clone(), c.clone(), alive(3, "a")];
    assert_eq!(next_change(voter(0), &three, &with_fourth), Some(VoterChange::Add(voter(3))));
    assert_eq!(settle(0, &[0, 1, 2], &with_fourth), [0, 1, 3]);
    let behind = ReplicaHealth { caught_up: false, ..alive(3, "a") };
    let wait_for_fourth = [a.clone(), b, c.clone(), behind];
    assert_eq!(next_change(voter(0), &three, &wait_for_fourth), None, "broker 3 has not caught up yet");
    // The quorum needs the cordoned voter until the dead one has returned.
    let one_dead = [a, dead(1, false), c];
    assert_eq!(settle(0, &[0, 1, 2], &one_dead), [0, 2]);
}

#[test]
fn a_cordoned_controller_stays_and_gets_another_voter_to_hand_over_to() {
    let replicas = [cordoned(0), alive(1, "a"), alive(2, "a")];
    assert_eq!(settle(0, &[0, 1, 2], &replicas), [0, 1, 2]);
    assert_eq!(next_change(voter(0), &set(&[0]), &replicas), Some(VoterChange::Add(voter(1))));
    assert_eq!(settle(1, &[0, 1, 2], &replicas), [1, 2], "the next controller removes it");
    let six: Vec<_> = (1..6).map(|id| alive(id, "a")).chain([cordoned(0)]).collect();
    assert_eq!(settle(0, &[0], &six).len(), MAX_VOTERS);
    assert_eq!(settle(1, &[0, 1, 2, 3, 4], &six), [1, 2, 3, 4, 5]);
}

#[test]
fn cordons_do_not_count_if_every_broker_has_one() {
    let mut replicas = vec![cordoned(0), cordoned(1), cordoned(2)];
    ignore_cordons_of_all(&mut replicas);
    assert_eq!(settle(0, &[0], &replicas), [0, 1, 2]);
    let mut replicas = vec![cordoned(0), cordoned(1), dead(2, true)];
    ignore_cordons_of_all(&mut replicas);
    assert_eq!(settle(0, &[0, 1, 2], &replicas), [0, 1], "broker 2 is gone");
    let mut replicas = vec![cordoned(0), cordoned(1), dead(2, false)];
    ignore_cordons_of_all(&mut replicas);
    assert!(replicas[0].cordoned, "broker 2 may return soon");
}

#[test]
fn voters_spread_over_racks() {
    let replicas: Vec<_> =
        [(0, "a"), (1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")].map(|(id, rack)| alive(id, rack)).into();
    for start in [&[0][..], &[0, 1, 2], &[0, 1, 2, 3, 4]] {
        let voters = settle(0, start, &replicas);
        assert_eq!(voters.len(), 5);
        assert!(voters.contains(&5) && voters.iter().any(|id| [3, 4].contains(id)), "{start:?} became {voters:?}");
    }
    let replicas: Vec<_> = [(0, "a"), (1, "a"), (2, "a"), (3, "b")].map(|(id, rack)| alive(id, rack)).into();
    assert!(settle(0, &[0, 1, 2], &replicas).contains(&3), "a rack without a voter gets one");
}

#[test]
fn the_voters_settle_from_each_small_state() {
    // Six brokers in three racks, each alive, dead, to be replaced or cordoned, and each set with broker 0, which is
    // alive or cordoned.
    for states in 0..2 * 4_u32.pow(5) {
        let mut replicas = vec![ReplicaHealth { cordoned: states % 2 == 1, ..alive(0, "a") }];
        for id in 1..6 {
            let rack = ["a", "b", "c"][id as usize % 3];
            let replica = alive(id, rack);
            replicas.push(match states / 2 / 4_u32.pow(id as u32 - 1) % 4 {
                0 => replica,
                3 => ReplicaHealth { cordoned: true, ..replica },
                state => ReplicaHealth { alive: false, must_replace: state == 2, ..replica },
            });
        }
        ignore_cordons_of_all(&mut replicas);
        let has_dead = replicas.iter().any(|replica| !replica.alive && !replica.must_replace);
        let is_cordoned = |id: &i32| *id != 0 && replicas[*id as usize].cordoned;
        for mask in 0..32_u32 {
            let mut start = vec![0];
            start.extend((1..6).filter(|id| mask & (1 << (id - 1)) != 0));
            if start.len() <= MAX_VOTERS {
                let voters = settle(0, &start, &replicas);
                assert!(has_dead || !voters.iter().any(is_cordoned), "{start:?} became {voters:?} of {replicas:?}");
            }
        }
    }
}
