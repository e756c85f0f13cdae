// SPDX-License-Identifier: Apache-2.0
//! Random histories of share groups. `ODRADEK_QUEUE_SEEDS=from..to` runs others. `histories` has more variables.

use odradek_share::PlantedBug as Leader;
use odradek_share_state::PlantedBug as State;
use odradek_sim::Happening;
use odradek_sim::queues::{Mistake, Profile, run};

const MISTAKES: [Mistake; 14] = [
    Mistake::Leader(Leader::AcquiredForgotten),
    Mistake::Leader(Leader::StartPastUnfinished),
    Mistake::Leader(Leader::AnsweredBeforeStored),
    Mistake::Leader(Leader::LockExpiresWhileStoring),
    Mistake::Leader(Leader::OwnerNotChecked),
    Mistake::Leader(Leader::DeadLetterDropped),
    Mistake::State(State::OldLeaderWriteAccepted),
    Mistake::State(State::AnsweredBeforeStored),
    Mistake::State(State::StateNotCut),
    Mistake::State(State::ResetSkipsCut),
    Mistake::State(State::DeletionForgetsEpoch),
    Mistake::State(State::NotBeforeNotStored),
    Mistake::State(State::UpdatesNotCumulative),
    Mistake::State(State::DeletedTopicKept),
];

/// These show only if delayed ranges are joined.
const JOIN_MISTAKES: [Mistake; 5] = [
    Mistake::Leader(Leader::JoinAcrossAcquired),
    Mistake::Leader(Leader::JoinTakesLaterTime),
    Mistake::Leader(Leader::JoinIgnoresLargestTimestamp),
    Mistake::Leader(Leader::JoinedFinishedRedelivered),
    Mistake::State(State::LargestTimestampNotStored),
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
fn every_mistake_is_found() {
    let profile_of = |seed, mistake, is_planted: bool| {
        let profile = Profile { planted: is_planted.then_some(mistake), ..Profile::of_seed(seed) };
        if JOIN_MISTAKES.contains(&mistake) {
            Profile { has_delays: true, sets_clocks_back: true, max_waiting_ranges: 4, ..profile }
        } else if mistake == Mistake::State(State::ResetSkipsCut) {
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
    crate::histories::find_mistakes(MISTAKES.into_iter().chain(JOIN_MISTAKES), profile_of, run);
}
