// SPDX-License-Identifier: Apache-2.0
//! Bounds of the search in `make test`. To search further, set `ODRADEK_REPLICATION_LENGTH` (longest history of the
//! exhaustive search), `ODRADEK_REPLICATION_STEPS` (its limit of steps) and `ODRADEK_REPLICATION_WALKS` (random
//! histories per setup). `cargo test --release -p odradek-partition --lib bounds -- --nocapture` prints what was
//! covered.

use odradek_model::BrokerId;

use super::cluster::{Action, Budget, Setup};
use super::search::{SearchResult, search_all, walk};
use crate::{Acks, PlantedBug};

fn bound(name: &str, default: usize) -> usize {
    std::env::var(name).ok().map_or(default, |value| value.parse().expect("a number"))
}

fn setup(in_sync: &[i32], min_in_sync: i32, budget: Budget) -> Setup {
    Setup {
        in_sync: in_sync.to_vec(),
        min_in_sync,
        acks: Acks::Leader,
        budget,
        bug: None,
        controller_remembers_refusals: true,
    }
}

/// A little of everything.
const MIXED: Budget = Budget {
    appends: 3,
    kills: 1,
    power_losses: 1,
    fences: 1,
    moves: 1,
    lags: 1,
    faults: 1,
    slow_writes: 0,
    hand_overs: 0,
    timeouts: 0,
    copies: 0,
    compactions: 0,
    endings: 0,
};
/// Much of everything, for long histories.
const ROUGH: Budget = Budget {
    appends: 8,
    kills: 4,
    power_losses: 1,
    fences: 3,
    moves: 3,
    lags: 3,
    faults: 5,
    slow_writes: 6,
    hand_overs: 0,
    timeouts: 0,
    copies: 0,
    compactions: 0,
    endings: 0,
};
/// Many hand-overs, and few enough failures that most of them end as planned.
const PLANNED: Budget =
    Budget { appends: 12, kills: 1, fences: 1, moves: 0, lags: 1, hand_overs: 4, timeouts: 3, ..ROUGH };
/// A mirror among all other events. Its clients' records are refused until it ends.
const MIRRORED: Budget =
    Budget { appends: 3, hand_overs: 1, timeouts: 1, copies: 8, compactions: 2, endings: 1, ..ROUGH };

fn report(name: &str, result: &SearchResult) {
    let SearchResult { states, steps, complete, .. } = result;
    #[allow(clippy::print_stdout, reason = "the coverage is the result of a search")]
    {
        println!("{name}: {steps} steps, {states} states, complete: {complete}");
    }
    if let Some(violation) = &result.violation {
        let history: Vec<_> = violation.history.iter().map(|action| format!("\n  {action:?}")).collect();
        panic!("{name}: {}, after{}", violation.what, history.concat());
    }
}

/// One record that brokers 0 and 1 have. It is committed, but broker 1 does not know yet. Broker 2 has nothing.
fn one_committed() -> Vec<Action> {
    let (leader, follower) = (BrokerId(0), BrokerId(1));
    let round = [Action::SendFetch(follower), Action::ServeFetch(follower), Action::DeliverResponse(follower)];
    [[Action::Append(leader)].as_slice(), &round, &round[..2]].concat()
}

/// The length of the histories with a mixed budget.
fn mixed_length() -> u8 {
    bound("ODRADEK_REPLICATION_LENGTH", 5) as u8
}

fn search(name: &str, setup: &Setup, prefix: &[Action], length: u8) {
    report(name, &search_all(setup, prefix, length, bound("ODRADEK_REPLICATION_STEPS", 3_000_000)));
}

#[test]
fn no_short_history_with_all_kinds_of_faults_loses_or_hides_committed_records() {
    let (all, two, one) = (&[0, 1, 2][..], &[0, 1][..], &[0][..]);
    let committed = one_committed();
    for (name, setup, prefix) in [
        ("all in sync", setup(all, 2, MIXED), &[][..]),
        ("one out of sync", setup(two, 2, MIXED), &[]),
        ("leader alone", setup(one, 1, MIXED), &[]),
        ("each commits alone", setup(all, 1, Budget { power_losses: 0, ..MIXED }), &[]),
        ("committed, one out of sync", setup(two, 2, MIXED), &committed),
        ("committed, all in sync", setup(all, 2, MIXED), &committed),
        ("slow writes", setup(two, 2, Budget { slow_writes: 1, ..MIXED }), &committed),
    ] {
        search(name, &setup, prefix, mixed_length());
    }
}

#[test]
fn no_short_history_with_few_kinds_of_faults_loses_or_hides_committed_records() {
    let none = Budget::default();
    let narrow = mixed_length() + 5;
    let (all, two) = (&[0, 1, 2][..], &[0, 1][..]);
    let committed = one_committed();
    for (name, setup, prefix, length) in [
        ("death", setup(two, 2, Budget { appends: 1, kills: 1, ..none }), &committed[..], narrow),
        ("moves", setup(all, 2, Budget { appends: 2, moves: 2, ..none }), &committed, narrow),
        ("lag", setup(all, 2, Budget { appends: 2, lags: 2, ..none }), &[], narrow),
        ("faults", setup(two, 2, Budget { appends: 1, fences: 1, faults: 2, ..none }), &[], narrow - 2),
        ("slow writes, moves", setup(all, 2, Budget { appends: 3, moves: 1, slow_writes: 3, ..none }), &[], narrow - 2),
        ("slow writes, death", setup(two, 2, Budget { appends: 2, kills: 1, slow_writes: 2, ..none }), &[], narrow - 1),
        ("loss", setup(two, 2, Budget { appends: 1, kills: 1, power_losses: 1, ..none }), &committed, narrow),
    ] {
        search(name, &setup, prefix, length);
    }
}

#[test]
fn no_long_history_loses_or_hides_committed_records_and_the_cluster_recovers() {
    let walks = bound("ODRADEK_REPLICATION_WALKS", 1_000) as u64;
    for (in_sync, min) in [(&[0, 1, 2][..], 2), (&[0, 1], 2), (&[0], 1), (&[0, 1, 2], 1), (&[0, 1, 2], 3)] {
        // A replica may lose records only if another one has them.
        let power_losses = if min == 1 { 0 } else { ROUGH.power_losses };
        let setup = setup(in_sync, min, Budget { power_losses, ..ROUGH });
        for seed in 0..walks {
            report(&format!("{in_sync:?} with a minimum of {min}"), &walk(&setup, &[], seed, 120));
        }
    }
}

#[test]
fn no_hand_over_loses_or_repeats_records_of_producers_without_idempotence() {
    let (all, two, leader, successor) = (&[0, 1, 2][..], &[0, 1][..], BrokerId(0), BrokerId(1));
    let none = Budget { hand_overs: 1, ..Budget::default() };
    let requested = [Action::Append(leader), Action::RequestHandOver(successor), Action::ApplyMetadata(leader)];
    let round = [Action::SendFetch(successor), Action::ServeFetch(successor), Action::DeliverResponse(successor)];
    // The next fetch of the successor starts the pause.
    let caught_up = [&requested[..], &round, &round[..1]].concat();
    for acks in [Acks::Leader, Acks::All] {
        for (name, in_sync, budget, prefix) in [
            ("hand-over", all, Budget { appends: 2, ..none }, &requested[..]),
            ("hand-over, slow writes", two, Budget { appends: 3, slow_writes: 1, ..none }, &caught_up),
            ("hand-over, faults", two, Budget { appends: 2, faults: 1, timeouts: 1, ..none }, &caught_up),
            ("hand-over, death", two, Budget { appends: 2, kills: 1, ..none }, &caught_up),
        ] {
            search(name, &Setup { acks, ..setup(in_sync, 2, budget) }, prefix, mixed_length() + 2);
        }
        for in_sync in [all, two] {
            let setup = Setup { acks, ..setup(in_sync, 2, PLANNED) };
            for seed in 0..bound("ODRADEK_REPLICATION_WALKS", 1_000) as u64 {
                report(&format!("hand-overs among {in_sync:?} with {acks:?}"), &walk(&setup, &[], seed, 120));
            }
        }
    }
}

/// The leader copies a gap and a record, which broker 1 then fetches.
fn one_copied() -> Vec<Action> {
    let (leader, follower) = (BrokerId(0), BrokerId(1));
    let copy = [Action::FetchFromSource { leader, has_gap: true }, Action::DeliverSourceResponse(leader)];
    let round = [Action::SendFetch(follower), Action::ServeFetch(follower), Action::DeliverResponse(follower)];
    [&copy[..], &[Action::CompleteWrite(leader)], &round].concat()
}

#[test]
fn no_history_of_a_mirror_loses_records_or_mixes_its_inputs() {
    let (all, two, copied) = (&[0, 1, 2][..], &[0, 1][..], one_copied());
    let none = Budget { copies: 2, ..Budget::default() };
    for (name, in_sync, budget, prefix) in [
        ("mirror, ending", two, Budget { appends: 1, endings: 1, ..none }, &[][..]),
        ("mirror, moves", all, Budget { moves: 2, ..none }, &copied),
        ("mirror, death", two, Budget { kills: 1, compactions: 1, ..none }, &copied),
        ("mirror, hand-over", two, Budget { hand_overs: 1, slow_writes: 1, ..none }, &copied),
    ] {
        search(name, &setup(in_sync, 2, budget), prefix, mixed_length() + 2);
    }
    for in_sync in [all, two] {
        for seed in 0..bound("ODRADEK_REPLICATION_WALKS", 1_000) as u64 {
            report(&format!("a mirror among {in_sync:?}"), &walk(&setup(in_sync, 2, MIRRORED), &[], seed, 120));
        }
    }
}

/// The first seed whose history violates a property, and the violation.
fn find(bug: Option<PlantedBug>, setup: &Setup, prefix: &[Action], walks: u64) -> (u64, String) {
    let setup = Setup { bug, ..setup.clone() };
    let violation = |seed| walk(&setup, prefix, seed, 120).violation.map(|violation| (seed, violation.what));
    (0..walks).find_map(violation).unwrap_or_else(|| panic!("{bug:?} was not found in {walks} histories"))
}

#[test]
fn every_planted_bug_is_found() {
    let rough = setup(&[0, 1], 2, ROUGH);
    // With a minimum of 1 a leader commits alone.
    let single = setup(&[0, 1, 2], 1, Budget { power_losses: 0, ..ROUGH });
    // Two replicas have a record. The leadership moved away and back, and the leader in between has not applied
    // that metadata yet. A random history rarely gets there.
    let moves = setup(&[0, 1, 2], 2, Budget { appends: 1, moves: 2, lags: 1, ..Budget::default() });
    let (leader, follower) = (BrokerId(0), BrokerId(2));
    let mut fetch_in_flight = vec![Action::Append(leader), Action::SendFetch(follower), Action::ServeFetch(follower)];
    fetch_in_flight.extend([Action::DeliverResponse(follower), Action::SendFetch(follower)]);
    let mut fetch_served = [fetch_in_flight.as_slice(), &[Action::ServeFetch(follower)]].concat();
    for prefix in [&mut fetch_in_flight, &mut fetch_served] {
        prefix.extend([
            Action::MoveLeader(BrokerId(1)),
            Action::ApplyMetadata(BrokerId(1)),
            Action::MoveLeader(leader),
        ]);
    }
    let planned = setup(&[0, 1, 2], 2, PLANNED);
    let planned_with_acks_all = Setup { acks: Acks::All, ..planned.clone() };
    let (mirrored, lagging) = (setup(&[0, 1, 2], 2, MIRRORED), setup(&[0, 1], 2, MIRRORED));
    // The leader has compacted a committed record, and leads again after a restart, without any replica in sync.
    let (first, second) = (BrokerId(0), BrokerId(1));
    let mut restarted = one_copied();
    restarted.extend([Action::SendFetch(second), Action::ServeFetch(second), Action::Compact(first)]);
    restarted.extend([Action::Fence(second), Action::Kill(first), Action::Restart(first), Action::Unfence(first)]);
    for (bug, setup, prefix) in [
        (PlantedBug::HighWatermarkFromCommittedIsr, &rough, &[][..]),
        (PlantedBug::ShrinkBeforeCommit, &rough, &[]),
        (PlantedBug::FetchEpochUnchecked, &moves, &fetch_in_flight),
        (PlantedBug::LateResponsesAccepted, &rough, &[]),
        (PlantedBug::TruncateToHighWatermark, &rough, &[]),
        (PlantedBug::JoinBelowEpochStart, &rough, &[]),
        (PlantedBug::BrokerEpochUnchecked, &rough, &[]),
        (PlantedBug::HighWatermarkFalls, &rough, &[]),
        (PlantedBug::HighWatermarkMovesUnderMinIsr, &rough, &[]),
        (PlantedBug::ProgressKeptOverEpochs, &moves, &fetch_served),
        (PlantedBug::RepeatedMetadataSettles, &rough, &[]),
        (PlantedBug::UnknownOutcomeReverted, &rough, &[]),
        (PlantedBug::ReadQuorumOfOne, &single, &[]),
        (PlantedBug::HandOverWithoutWaiting, &planned, &[]),
        (PlantedBug::HandOverBeforeResponses, &planned_with_acks_all, &[]),
        (PlantedBug::AppendsResumedTooEarly, &planned, &[]),
        (PlantedBug::MirrorAcceptsProducers, &mirrored, &[]),
        (PlantedBug::LateSourceResponsesAccepted, &mirrored, &[]),
        (PlantedBug::UncommittedGapsCounted, &mirrored, &[]),
        (PlantedBug::MirrorLeadsBelowRemovals, &lagging, &restarted),
    ] {
        let (seed, what) = find(Some(bug), setup, prefix, 20_000);
        // The same history without the bug violates nothing.
        report("without the bug", &walk(setup, prefix, seed, 120));
        #[allow(clippy::print_stdout, reason = "the coverage is the result of a search")]
        {
            println!("{bug:?}: {what}");
        }
    }
}

#[test]
fn without_stored_refusals_an_earlier_isr_attempt_takes_effect() {
    let minimal = Budget { appends: 1, fences: 1, faults: 1, ..Budget::default() };
    let remembering = setup(&[0, 1], 2, minimal);
    let forgetful = Setup { controller_remembers_refusals: false, ..remembering.clone() };
    let outside = BrokerId(2);
    let prefix = [Action::SendFetch(outside), Action::ServeFetch(outside), Action::TimeOutIsrChange(0)];
    let (seed, _) = find(None, &forgetful, &prefix, 20_000);
    report("with stored refusals", &walk(&remembering, &prefix, seed, 120));
}
