// SPDX-License-Identifier: Apache-2.0
//! Tests voters whose disk is full. They cannot store promises or records, but their processes keep running.

use super::cluster::Cluster;
use crate::quorum::QuorumSettings;

fn epoch(cluster: &Cluster) -> i64 {
    cluster.lease.as_ref().map_or(0, |view| view.epoch)
}

#[test]
fn a_voter_that_cannot_store_its_promise_leaves_the_lease_to_another_one() {
    for full_index in 0..2 {
        let mut cluster = Cluster::new(3, true);
        let dead = cluster.active_controller().expect("a controller");
        let others: Vec<_> = (1..=3).filter(|id| *id != dead).collect();
        let full = others[full_index];
        cluster.set_disk_full(full, true);
        let before = epoch(&cluster);
        let storage = cluster.kill(dead, |_| 1);
        let is_candidate = |cluster: &Cluster| epoch(cluster) > before;
        assert!(cluster.advance_until(10_000, is_candidate).is_some(), "{}", cluster.history());
        // The other one needs the promise of the full one.
        cluster.advance(60_000);
        assert_eq!(cluster.active_controller(), None);
        let acquisitions = epoch(&cluster) - before;
        assert!(acquisitions < 60, "{acquisitions} acquisitions in a minute\n{}", cluster.history());
        cluster.start(dead, 3, storage, 0);
        cluster.advance_to_next_controller(full);
    }
}

#[test]
fn a_controller_with_a_full_disk_hands_over_and_loses_its_vote_until_there_is_space() {
    let mut cluster = Cluster::new(3, true);
    let full = cluster.active_controller().expect("a controller");
    cluster.set_disk_full(full, true);
    assert_eq!(cluster.append(full), None);
    let ms = cluster.advance_to_next_controller(full);
    assert!(ms < 1_000, "{ms} ms\n{}", cluster.history());
    let next = cluster.active_controller().expect("a controller");
    let end = cluster.append(next).expect("there is space");
    cluster.advance(2 * QuorumSettings::default().replace_voter_after_ms);
    assert_eq!(cluster.active_controller(), Some(next), "{}", cluster.history());
    assert!(cluster.member(next).status().commit_end >= end);
    assert!(!cluster.voters().contains(&full), "{}", cluster.history());
    cluster.set_disk_full(full, false);
    cluster.advance(5_000);
    assert_eq!((cluster.voters().len(), cluster.agrees()), (3, true), "{}", cluster.history());
}

#[test]
fn a_sole_controller_with_a_full_disk_goes_on_once_there_is_space() {
    let mut cluster = Cluster::new(1, true);
    cluster.set_disk_full(1, true);
    assert_eq!(cluster.append(1), None);
    cluster.advance(60_000);
    cluster.set_disk_full(1, false);
    assert!(cluster.append(1).is_some());
}

#[test]
fn the_controller_of_two_voters_commits_alone_while_the_disk_of_the_other_one_is_full() {
    let mut cluster = Cluster::new(2, true);
    let controller = cluster.active_controller().expect("a controller");
    let full = 3 - controller;
    cluster.set_disk_full(full, true);
    let end = cluster.append(controller).expect("there is space");
    let is_committed = |cluster: &Cluster| cluster.member(controller).status().commit_end >= end;
    let ms = cluster.advance_until(60_000, is_committed).expect("it is committed");
    assert!(ms <= QuorumSettings::default().session_timeout_ms + 1_000, "{ms} ms\n{}", cluster.history());
    assert_eq!(cluster.voters(), [controller]);
    cluster.set_disk_full(full, false);
    cluster.advance(5_000);
    assert_eq!((cluster.voters().len(), cluster.agrees()), (2, true), "{}", cluster.history());
}
