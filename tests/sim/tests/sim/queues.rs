// SPDX-License-Identifier: Apache-2.0
//! Random histories of share groups. `ODRADEK_QUEUE_SEEDS=from..to` runs others. `histories` has more variables.

use odradek_share::PlantedBug as Leader;
use odradek_share_state::PlantedBug as State;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    DeadLetterMissing, DeadLetterWithoutFailure, FinishedJobRedelivered, JobDeliveredEarly, JobHasTwoOwners, JobLost,
    ShareStateLeaked, StateEpochFell, WrongDeliveryCount,
};
use odradek_sim::queues::{Planted, Profile, run};

use crate::histories::Expected;

const BUGS: &[(Planted, Expected)] = &[
    (Planted::Leader(Leader::AcquiredForgotten), &[JobLost]),
    (Planted::Leader(Leader::StartPastUnfinished), &[JobLost]),
    (Planted::Leader(Leader::AnsweredBeforeStored), &[FinishedJobRedelivered]),
    (Planted::Leader(Leader::LockExpiresWhileStoring), &[FinishedJobRedelivered]),
    (Planted::Leader(Leader::OwnerNotChecked), &[JobHasTwoOwners]),
    (Planted::Leader(Leader::DeadLetterDropped), &[DeadLetterMissing]),
    (Planted::State(State::OldLeaderWriteAccepted), &[JobHasTwoOwners]),
    (Planted::State(State::AnsweredBeforeStored), &[FinishedJobRedelivered]),
    (Planted::State(State::StateNotCut), &[WrongDeliveryCount, JobLost]),
    (Planted::State(State::ResetSkipsCut), &[DeadLetterWithoutFailure]),
    (Planted::State(State::DeletionForgetsEpoch), &[StateEpochFell]),
    (Planted::State(State::NotBeforeNotStored), &[JobDeliveredEarly]),
    (Planted::State(State::UpdatesNotCumulative), &[FinishedJobRedelivered]),
    (Planted::State(State::DeletedTopicKept), &[ShareStateLeaked]),
];

/// These show only if delayed ranges are joined.
const JOIN_BUGS: &[(Planted, Expected)] = &[
    (Planted::Leader(Leader::JoinAcrossAcquired), &[JobLost, JobHasTwoOwners]),
    (Planted::Leader(Leader::JoinTakesLaterTime), &[JobLost]),
    (Planted::Leader(Leader::JoinIgnoresLargestTimestamp), &[FinishedJobRedelivered]),
    (Planted::Leader(Leader::JoinedFinishedRedelivered), &[FinishedJobRedelivered]),
    (Planted::State(State::LargestTimestampNotStored), &[FinishedJobRedelivered]),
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
        if JOIN_BUGS.iter().any(|(other, _)| *other == bug) {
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
    crate::histories::find_planted_bugs(BUGS.iter().chain(JOIN_BUGS).copied(), profile_of, run);
}
