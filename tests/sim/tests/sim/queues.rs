// SPDX-License-Identifier: Apache-2.0
//! Random histories of whole clusters with a queue. `ODRADEK_QUEUE_SEEDS=from..to` runs others. `histories` has more
//! variables.

use odradek_groups::PlantedBug as Group;
use odradek_log::PlantedBug as Log;
use odradek_server::planted::PlantedBug as Server;
use odradek_share::PlantedBug as Leader;
use odradek_share_state::PlantedBug as State;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    ChangeNotInForce, DeadLetterMissing, DeadLetterWithoutFailure, DecidedByOldMetadata, FinishedJobRedelivered,
    JobDeliveredEarly, JobDeliveredLate, JobHasTwoOwners, JobLost, JobWithoutRecord, OwnerRejected, ShareStateLeaked,
    StateEpochFell, WrongDeliveryCount, WrongQueueCounts,
};
use odradek_sim::cluster::Planted::{self, Groups, Share, ShareState};
use odradek_sim::cluster::{Emphasis, Profile, QueueProfile, run};

use crate::histories::Expected;

/// Each emphasis runs three times.
const SEEDS: u64 = 21;
/// A run with this number of seeds must reach every case, and stay within the limits of [`EXEMPTIONS`].
const SEEDS_FOR_ALL_CASES: usize = 70;

/// Each exemption, the check that it replaces, and its highest share of both in per cent.
const EXEMPTIONS: [(Happening, Happening, u64); 4] = [
    (Happening::QueueExcused, Happening::QueueDrained, 10),
    (Happening::RepeatExcused, Happening::JobDelivered, 2),
    (Happening::SecondLetterExcused, Happening::DeadLetterChecked, 15),
    (Happening::CountWithinRange, Happening::CountExact, 75),
];

/// A lost job is first missing from the counts, unless the checker knows only a range for them.
const LOST: Expected = &[JobLost, WrongQueueCounts];

#[test]
fn random_histories_lose_no_job_and_repeat_no_acknowledged_one() {
    let faults =
        [Happening::ProcessPaused, Happening::Reassignment, Happening::LogStartRaised, Happening::RecordsDeleted];
    let frequent = [
        Happening::JobDelivered,
        Happening::AcknowledgementConfirmed,
        Happening::DeadLetterChecked,
        Happening::QueueDrained,
    ];
    let tallies =
        crate::histories::check_all(("ODRADEK_QUEUE_SEEDS", SEEDS), Profile::of_queue_seed, run, &[&frequent]);
    crate::histories::check_reached(&tallies, SEEDS_FOR_ALL_CASES, &[Happening::QUEUES, &faults]);
    let count = |happening| tallies.values().map(|tally| tally.count(happening)).sum::<u64>();
    for (exemption, check, limit) in EXEMPTIONS.into_iter().filter(|_| tallies.len() >= SEEDS_FOR_ALL_CASES) {
        let (excused, all) = (count(exemption), count(exemption) + count(check));
        println!("{exemption:?}: {excused} of {all}, at most {limit} %");
        assert!(100 * excused <= limit * all, "{exemption:?} is too frequent");
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..7 {
        let profile = Profile::of_queue_seed(seed);
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
}

/// Looks for each bug in histories of one emphasis, in which `adjust` makes its circumstances frequent.
fn find_planted_bugs(emphasis: Emphasis, adjust: fn(QueueProfile) -> QueueProfile, bugs: &[(Planted, Expected)]) {
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_queue(seed, emphasis);
        let (planted, queue) = (is_planted.then_some(bug), profile.queue.map(adjust));
        Profile { planted, queue, deletes_records: false, retention: false, ..profile }
    };
    crate::histories::find_planted_bugs(bugs.iter().copied(), profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_locks_and_counts_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Share(Leader::LocksEndWithLeaderEpoch), &[JobHasTwoOwners]),
        (Share(Leader::LateAcceptRefused), &[OwnerRejected]),
        (Share(Leader::OwnerNotChecked), &[JobHasTwoOwners]),
        (Share(Leader::AcquiredForgotten), &[JobLost]),
        (Share(Leader::StartPastUnfinished), LOST),
        (Share(Leader::DeadLetterDropped), &[DeadLetterMissing]),
        (Groups(Group::PartitionsAddedOnlyForMembers), &[WrongQueueCounts]),
        (ShareState(State::NotBeforeNotStored), &[JobDeliveredEarly]),
        (ShareState(State::DeletionForgetsEpoch), &[StateEpochFell]),
        (ShareState(State::DeletedTopicKept), &[ShareStateLeaked]),
    ];
    find_planted_bugs(Emphasis::Churn, |queue| queue, bugs);
    find_planted_bugs(Emphasis::Faultless, |queue| queue, &[(Share(Leader::JoinTakesLaterTime), &[JobDeliveredLate])]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_failovers_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Share(Leader::AnsweredBeforeStored), &[FinishedJobRedelivered]),
        (Share(Leader::LockExpiresWhileStoring), &[FinishedJobRedelivered, JobHasTwoOwners]),
        (ShareState(State::AnsweredBeforeStored), &[FinishedJobRedelivered]),
    ];
    find_planted_bugs(Emphasis::Elections, |queue| QueueProfile { diverges: false, workers: 3, ..queue }, bugs);
    // Only a state with many ranges is stored in updates.
    let with_many_ranges = |queue| QueueProfile {
        diverges: false,
        has_delays: true,
        has_few_ranges: false,
        backoff_ms: 1_000,
        workers: 3,
        ..queue
    };
    let bug = (ShareState(State::UpdatesNotCumulative), &[FinishedJobRedelivered, WrongDeliveryCount] as Expected);
    find_planted_bugs(Emphasis::Restarts, with_many_ranges, &[bug]);
}

/// A deposed leader has to write after its successor has loaded the state. A broker whose metadata stalls does so, because it
/// keeps serving its workers. Late messages and other faults are rare here, since they hold up the moves of leaders.
#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_deposed_leaders_is_found() {
    let bug = (ShareState(State::OldLeaderWriteAccepted), &[JobHasTwoOwners, FinishedJobRedelivered] as Expected);
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_queue(seed, Emphasis::Elections);
        Profile {
            planted: is_planted.then_some(bug),
            queue: profile.queue.map(|queue| QueueProfile { diverges: false, resets: false, workers: 3, ..queue }),
            stalls_metadata: true,
            delay: 5,
            pause_ms: (5_000, 20_000),
            deletes_records: false,
            retention: false,
            ..profile
        }
    };
    crate::histories::find_planted_bugs([bug], profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_stalls_is_found() {
    let bugs: &[(Planted, Expected)] = &[(Planted::Server(Server::StallIgnored), &[FinishedJobRedelivered])];
    find_planted_bugs(Emphasis::Restarts, |queue| QueueProfile { diverges: false, workers: 3, ..queue }, bugs);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_diverging_logs_is_found() {
    let bugs: &[(Planted, Expected)] =
        &[(ShareState(State::StateNotCut), &[JobLost]), (ShareState(State::StateCutAtOneEpoch), &[JobLost])];
    find_planted_bugs(Emphasis::Calm, |queue| QueueProfile { diverges: true, ..queue }, bugs);
    let with_pending_letters = |queue| QueueProfile {
        diverges: true,
        resets: true,
        has_dead_letters: true,
        blocks_dead_letters: true,
        ..queue
    };
    find_planted_bugs(
        Emphasis::Calm,
        with_pending_letters,
        &[(ShareState(State::ResetSkipsCut), &[DeadLetterWithoutFailure])],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_joined_ranges_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Share(Leader::JoinAcrossAcquired), &[OwnerRejected, JobHasTwoOwners]),
        (Share(Leader::JoinTakesLaterTime), LOST),
        (Share(Leader::JoinIgnoresLargestTimestamp), &[FinishedJobRedelivered]),
        (Share(Leader::JoinedFinishedRedelivered), &[FinishedJobRedelivered]),
        (ShareState(State::LargestTimestampNotStored), &[FinishedJobRedelivered]),
    ];
    let with_joins = |queue| QueueProfile {
        has_delays: true,
        has_few_ranges: true,
        clock_offset_ms: 3_000,
        diverges: false,
        ..queue
    };
    find_planted_bugs(Emphasis::Calm, with_joins, bugs);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_compacted_and_damaged_jobs_is_found() {
    let bugs: &[(Planted, Expected)] = &[(Share(Leader::CompactedOffsetsAreJobs), &[JobWithoutRecord])];
    find_planted_bugs(Emphasis::Calm, |queue| QueueProfile { is_compacted: true, has_delays: false, ..queue }, bugs);
    let bugs: &[(Planted, Expected)] = &[
        (Planted::Server(Server::JobChecksumsIgnored), &[JobWithoutRecord, JobLost]),
        (Planted::Log(Log::LastOffsetTrusted), LOST),
    ];
    let with_damage =
        |queue| QueueProfile { damages_jobs: true, diverges: false, has_delays: true, resets: false, ..queue };
    find_planted_bugs(Emphasis::Calm, with_damage, bugs);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_lagging_metadata_is_found() {
    let bugs: [(Server, Expected); _] = [
        (Server::AcknowledgedBeforeApplied, &[ChangeNotInForce]),
        (Server::DeletesWithoutCatchingUp, &[DecidedByOldMetadata]),
    ];
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_queue(seed, Emphasis::Calm);
        let queue = profile.queue.map(|queue| QueueProfile { diverges: false, ..queue });
        let planted = is_planted.then_some(Planted::Server(bug));
        Profile { planted, queue, stalls_metadata: true, retention: true, ..profile }
    };
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}
