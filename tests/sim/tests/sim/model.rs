// SPDX-License-Identifier: Apache-2.0
//! Searches of the model of the coordination protocol: none finds a violation, and each planted bug is found.
//! The output says how far each search went; only "complete" means all states within its bounds.

use std::time::Instant;

use odradek_sim::ViolationKind::{self, CommittedMetadataDiffers, TwoControllersInEpoch};
use odradek_sim::model::{Bounds, PlantedBug, SearchResult, search};

/// States of each search in `make test`: some seconds. The searches of [`small`] end before.
const STATES_IN_TEST: usize = 15_000;
/// States of each search in `make model`, unless `ODRADEK_STATES` is set: minutes and up to 2 GB each.
const STATES: usize = 4_000_000;
/// States within which a planted bug must be found.
const STATES_FOR_A_BUG: usize = 1_500_000;

fn print_head() {
    println!(
        "{:<38} {:>7} {:>6} {:>5} {:>3} {:>6} {:>7} {:>7} {:>5} {:>10} {:<16} {:>6} {:>5} {:>5}",
        "search",
        "brokers",
        "voters",
        "epochs",
        "log",
        "writes",
        "changes",
        "folders",
        "lease",
        "states",
        "searched",
        "commit",
        "epoch",
        "s"
    );
}

fn expect_none(name: &str, bounds: &Bounds) -> SearchResult {
    let started = Instant::now();
    let found = search(bounds, None);
    let so_far = if found.complete { "complete".to_owned() } else { format!("{} steps", found.depth) };
    println!(
        "{name:<38} {:>7} {:>6} {:>5} {:>3} {:>6} {:>7} {:>7} {:>5} {:>10} {so_far:<16} {:>6} {:>5} {:>5}",
        bounds.brokers,
        bounds.voters,
        bounds.max_epoch,
        bounds.log,
        bounds.writes,
        bounds.changes,
        bounds.lost_folders,
        bounds.lease_losses,
        found.states,
        found.longest_commit,
        found.highest_epoch,
        started.elapsed().as_secs()
    );
    assert_eq!(found.violation, None, "{name}: {bounds:?}");
    found
}

fn no_changes(mut bounds: Bounds) -> Bounds {
    bounds.changes = false;
    bounds
}

fn lost_lease(mut bounds: Bounds) -> Bounds {
    bounds.lease_losses = 1;
    bounds
}

fn lost_folder(mut bounds: Bounds) -> Bounds {
    bounds.lost_folders = 1;
    bounds
}

/// The searches that `make test` completes.
fn small() -> Vec<(&'static str, Bounds)> {
    vec![
        ("new cluster", Bounds::of(2, 0, 2, 2, 3)),
        ("one voter", Bounds::of(2, 1, 2, 2, 3)),
        ("two voters", Bounds::of(2, 2, 2, 2, 3)),
        ("three voters that change", Bounds::of(3, 3, 2, 2, 2)),
        ("four voters that change", Bounds::of(4, 4, 2, 2, 2)),
        ("five voters", no_changes(Bounds::of(5, 5, 2, 2, 2))),
        ("two voters, a folder lost", lost_folder(Bounds::of(2, 2, 2, 2, 3))),
        ("three voters, a folder lost", no_changes(lost_folder(Bounds::of(3, 3, 2, 2, 2)))),
        ("four voters, a folder lost", no_changes(lost_folder(Bounds::of(4, 4, 2, 2, 2)))),
        ("one voter, Lease lost", lost_lease(Bounds::of(1, 1, 2, 2, 3))),
        ("two voters, Lease lost", no_changes(lost_lease(Bounds::of(2, 2, 2, 2, 3)))),
        ("three voters, Lease lost", no_changes(lost_lease(Bounds::of(3, 3, 2, 1, 2)))),
        ("four voters, Lease lost", no_changes(lost_lease(Bounds::of(4, 4, 2, 2, 1)))),
    ]
}

/// The searches of `make model`.
fn large() -> Vec<(&'static str, Bounds)> {
    vec![
        ("new cluster", Bounds::of(3, 0, 2, 3, 4)),
        ("one voter", Bounds::of(3, 1, 2, 3, 4)),
        ("two voters", Bounds::of(3, 2, 2, 3, 4)),
        ("three voters", Bounds::of(3, 3, 2, 3, 4)),
        ("three voters, many epochs", no_changes(Bounds::of(3, 3, 4, 4, 4))),
        ("four voters", no_changes(Bounds::of(4, 4, 3, 3, 3))),
        ("four voters that change", Bounds::of(4, 4, 2, 2, 3)),
        ("five voters", no_changes(Bounds::of(5, 5, 2, 3, 2))),
        ("five voters that change", Bounds::of(5, 5, 2, 2, 2)),
        ("five voters that change more", Bounds::of(5, 5, 2, 2, 3)),
        ("two voters, a folder lost", lost_folder(Bounds::of(2, 2, 2, 3, 4))),
        ("three voters, a folder lost", lost_folder(Bounds::of(3, 3, 2, 2, 3))),
        ("five voters, a folder lost", no_changes(lost_folder(Bounds::of(5, 5, 2, 2, 2)))),
        ("one voter, Lease lost", lost_lease(Bounds::of(2, 1, 3, 3, 4))),
        ("two voters, Lease lost", lost_lease(Bounds::of(2, 2, 3, 3, 4))),
        ("three voters, Lease lost", no_changes(lost_lease(Bounds::of(3, 3, 3, 3, 3)))),
        ("four voters, Lease lost", no_changes(lost_lease(Bounds::of(4, 4, 2, 2, 3)))),
        ("five voters, Lease lost", no_changes(lost_lease(Bounds::of(5, 5, 2, 2, 1)))),
        ("five voters, Lease lost, more", no_changes(lost_lease(Bounds::of(5, 5, 2, 2, 3)))),
        ("two voters, both", no_changes(lost_folder(lost_lease(Bounds::of(2, 2, 2, 2, 4))))),
    ]
}

#[test]
fn small_searches_are_complete_and_find_nothing() {
    print_head();
    for (name, bounds) in small() {
        let found = expect_none(name, &bounds);
        assert!(found.complete && found.longest_commit > 0, "{name}: {found:?}");
    }
}

#[test]
fn a_part_of_each_large_search_finds_nothing() {
    print_head();
    // The search is breadth first: within this many states only the smaller setups reach a commit.
    let commits = large().into_iter().map(|(name, bounds)| {
        let found = expect_none(name, &Bounds { states: STATES_IN_TEST, ..bounds });
        usize::from(found.longest_commit > 0)
    });
    assert!(commits.sum::<usize>() > large().len() / 2, "most searches reach a commit");
}

#[test]
fn a_dead_voter_does_not_keep_the_others_from_committing() {
    print_head();
    for (voters, dead) in [(1, 0b010), (2, 0b010), (3, 0b100)] {
        let found = expect_none("one dead", &Bounds { dead, states: 200_000, ..Bounds::of(3, voters, 2, 2, 3) });
        assert!(found.longest_commit > 0, "{voters} voters: nothing was committed");
    }
}

#[test]
#[ignore = "many minutes and some GB: make model"]
fn each_large_search_finds_nothing() {
    let states = std::env::var("ODRADEK_STATES").ok().and_then(|text| text.parse().ok()).unwrap_or(STATES);
    let only = std::env::var("ODRADEK_SEARCH").unwrap_or_default();
    print_head();
    for (name, bounds) in large().into_iter().filter(|(name, _)| name.contains(&only)) {
        let found = expect_none(name, &Bounds { states, ..bounds });
        assert!(found.longest_commit > 0, "{name}: nothing was committed");
    }
}

/// A planted bug, the section of docs/protocol/coordination.md that it contradicts, the violation that its shortest failing
/// history must have, and bounds within which that history must be found.
type Case = (PlantedBug, &'static str, ViolationKind, Bounds);

fn planted_bugs() -> Vec<Case> {
    vec![
        (
            PlantedBug::NonVoterAcquiresLease,
            "Acquiring the Lease",
            CommittedMetadataDiffers,
            no_changes(Bounds::of(3, 2, 2, 2, 2)),
        ),
        (PlantedBug::PromiseForgotten, "Promises", CommittedMetadataDiffers, no_changes(Bounds::of(3, 3, 2, 2, 2))),
        (PlantedBug::FollowsLowerEpoch, "Promises", CommittedMetadataDiffers, no_changes(Bounds::of(3, 3, 2, 2, 2))),
        (PlantedBug::SoleVoterPromises, "Promises", CommittedMetadataDiffers, lost_lease(Bounds::of(2, 2, 2, 2, 3))),
        (
            PlantedBug::PromiseQuorumOfOne,
            "Catching up",
            CommittedMetadataDiffers,
            no_changes(Bounds::of(3, 3, 2, 2, 2)),
        ),
        (
            PlantedBug::PromiseQuorumOfOne,
            "Catching up",
            CommittedMetadataDiffers,
            no_changes(Bounds::of(4, 4, 2, 2, 2)),
        ),
        (
            PlantedBug::PromiseQuorumOfOne,
            "Catching up",
            CommittedMetadataDiffers,
            no_changes(Bounds::of(5, 5, 2, 2, 2)),
        ),
        (PlantedBug::NoCatchUp, "Catching up", CommittedMetadataDiffers, no_changes(Bounds::of(3, 3, 2, 2, 2))),
        (PlantedBug::NoCatchUp, "Catching up", CommittedMetadataDiffers, no_changes(Bounds::of(5, 5, 2, 2, 2))),
        (PlantedBug::OlderEpochsCounted, "Commit", CommittedMetadataDiffers, no_changes(Bounds::of(3, 3, 4, 2, 4))),
        (PlantedBug::UnmatchedAcknowledged, "Commit", CommittedMetadataDiffers, no_changes(Bounds::of(3, 3, 3, 3, 3))),
        (
            PlantedBug::AcknowledgedForAnyEpoch,
            "Commit",
            CommittedMetadataDiffers,
            no_changes(Bounds::of(3, 3, 3, 3, 3)),
        ),
        (PlantedBug::ChangeWithoutCheck, "Changing voters", CommittedMetadataDiffers, Bounds::of(2, 1, 2, 2, 3)),
        (PlantedBug::CommitWithoutPendingSet, "Changing voters", CommittedMetadataDiffers, Bounds::of(2, 1, 2, 3, 3)),
        (PlantedBug::CommitWithoutOldSet, "Changing voters", CommittedMetadataDiffers, Bounds::of(2, 2, 2, 3, 3)),
        (PlantedBug::SecondChangeWhilePending, "Changing voters", CommittedMetadataDiffers, Bounds::of(3, 1, 2, 2, 3)),
        (
            PlantedBug::PendingForgottenAfterRead,
            "Unknown outcomes",
            CommittedMetadataDiffers,
            Bounds::of(2, 1, 2, 3, 3),
        ),
        (PlantedBug::LeaseWithoutCompareAndSet, "Stored state", CommittedMetadataDiffers, Bounds::of(2, 2, 3, 3, 5)),
        (
            PlantedBug::LostFolderKeepsIdentity,
            "Directory identity",
            CommittedMetadataDiffers,
            no_changes(lost_folder(Bounds::of(3, 3, 2, 2, 2))),
        ),
        (
            PlantedBug::LostLeaseIsBootstrap,
            "Lease recovery",
            TwoControllersInEpoch,
            no_changes(lost_lease(Bounds::of(2, 2, 3, 3, 4))),
        ),
        (
            PlantedBug::RecoveryWithoutAll,
            "Lease recovery",
            TwoControllersInEpoch,
            no_changes(lost_lease(Bounds::of(3, 3, 2, 2, 3))),
        ),
        (
            PlantedBug::RecoveryWithoutPromises,
            "Lease recovery",
            TwoControllersInEpoch,
            no_changes(lost_lease(Bounds::of(3, 3, 2, 2, 3))),
        ),
        (
            PlantedBug::RepairWithPromiseQuorum,
            "Lease recovery",
            TwoControllersInEpoch,
            no_changes(lost_lease(Bounds::of(2, 2, 2, 2, 4))),
        ),
        (
            PlantedBug::AcquisitionWithoutEpochCheck,
            "Lease recovery",
            TwoControllersInEpoch,
            no_changes(lost_lease(Bounds::of(2, 2, 2, 2, 4))),
        ),
        (
            PlantedBug::AcquisitionOfFourWithoutEpochCheck,
            "Lease recovery",
            TwoControllersInEpoch,
            no_changes(lost_lease(Bounds::of(4, 4, 1, 1, 2))),
        ),
    ]
}

/// Planted bugs that take more steps than `make test` has time for.
fn remote_bugs() -> Vec<Case> {
    vec![
        (
            PlantedBug::RepairBeforeCommit,
            "Lease recovery",
            CommittedMetadataDiffers,
            lost_lease(Bounds::of(2, 2, 3, 1, 4)),
        ),
        (
            PlantedBug::RaisedEpochIsNewer,
            "Stored state",
            CommittedMetadataDiffers,
            lost_lease(Bounds::of(2, 2, 3, 1, 4)),
        ),
    ]
}

#[test]
fn every_planted_bug_is_found() {
    expect_found(planted_bugs(), STATES_FOR_A_BUG);
}

#[test]
#[ignore = "half a minute and some GB: make model"]
fn every_planted_bug_that_needs_a_long_search_is_found() {
    expect_found(remote_bugs(), STATES);
}

fn expect_found(bugs: Vec<Case>, states: usize) {
    let only = std::env::var("ODRADEK_BUG").unwrap_or_default();
    let mut missed = Vec::new();
    println!("{:<36} {:<20} {:>6} {:>10} {:<5}", "bug", "section", "voters", "states", "found by");
    for (bug, section, expected, bounds) in bugs {
        if !format!("{bug:?}").contains(&only) {
            continue;
        }
        let found = search(&Bounds { states, ..bounds.clone() }, Some(bug));
        let kind = found.violation.map(|violation| violation.kind);
        println!("{:<36} {section:<20} {:>6} {:>10} {kind:?}", format!("{bug:?}"), bounds.voters, found.states);
        if kind != Some(expected) {
            missed.push((bug, expected, bounds));
        }
    }
    assert_eq!(missed, []);
}
