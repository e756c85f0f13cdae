// SPDX-License-Identifier: Apache-2.0
//! Random histories of share groups. `ODRADEK_QUEUE_SEEDS=from..to` runs others. `histories` has more variables.

use odradek_share::PlantedBug as Leader;
use odradek_share_state::PlantedBug as State;
use odradek_sim::Happening;
use odradek_sim::queues::{Planted, Profile, run};

const BUGS: [Planted; 14] = [
    Planted::Leader(Leader::AcquiredForgotten),
    Planted::Leader(Leader::StartPastUnfinished),
    Planted::Leader(Leader::AnsweredBeforeStored),
    Planted::Leader(Leader::LockExpiresWhileStoring),
    Planted::Leader(Leader::OwnerNotChecked),
    Planted::Leader(Leader::DeadLetterDropped),
    Planted::State(State::OldLeaderWriteAccepted),
    Planted::State(State::AnsweredBeforeStored),
    Planted::State(State::StateNotCut),
    Planted::State(State::ResetSkipsCut),
    Planted::State(State::DeletionForgetsEpoch),
    Planted::State(State::NotBeforeNotStored),
    Planted::State(State::UpdatesNotCumulative),
    Planted::State(State::DeletedTopicKept),
];

/// These show only if delayed ranges are joined.
const JOIN_BUGS: [Planted; 5] = [
    Planted::Leader(Leader::JoinAcrossAcquired),
    Planted::Leader(Leader::JoinTakesLaterTime),
    Planted::Leader(Leader::JoinIgnoresLargestTimestamp),
    Planted::Leader(Leader::JoinedFinishedRedelivered),
    Planted::State(State::LargestTimestampNotStored),
];

#[test]
fn random_histories_lose_no_job_and_repeat_no_acknowledged_one() {
    let faults = [Happening::MessageLost, Happening::MessageLate, Happening::MessageRepeated, Happening::AppendFailed];
    crate::histories::check_all(("ODRADEK_QUEUE_SEEDS", 100), Profile::of_seed, run, &[Happening::QUEUES, &faults]);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..4 {
        let profile = Profile::of_seed(seed);
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
}

#[test]
fn every_planted_bug_is_found() {
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile { planted: is_planted.then_some(bug), ..Profile::of_seed(seed) };
        if JOIN_BUGS.contains(&bug) {
            Profile { has_delays: true, sets_clocks_back: true, max_waiting_ranges: 4, ..profile }
        } else if bug == Planted::State(State::ResetSkipsCut) {
            Profile {
                has_administrator: true,
                loses_records: true,
                has_dead_letters: true,
                groups: 1,
                workers: 1,
                message_faults: 0,
                disk_faults: 0,
                ..profile
            }
        } else {
            profile
        }
    };
    crate::histories::find_planted_bugs(BUGS.into_iter().chain(JOIN_BUGS), profile_of, run);
}
