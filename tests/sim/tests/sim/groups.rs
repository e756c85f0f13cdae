// SPDX-License-Identifier: Apache-2.0
//! Random histories of a consumer group or a streams group on one coordinator. `ODRADEK_GROUP_SEEDS=from..to` runs others.
//! `histories` has more variables.

use odradek_groups::PlantedBug;
use odradek_sim::Happening;
use odradek_sim::groups::{Profile, run};

const CONSUMER_BUGS: [PlantedBug; 9] = [
    PlantedBug::RevokingNotOwned,
    PlantedBug::EpochRaisedBeforeRevocation,
    PlantedBug::PreviousEpochWithForeignPartitions,
    PlantedBug::UnchangedAssignmentSent,
    PlantedBug::FullHeartbeatWithoutAssignment,
    PlantedBug::SessionsNotRestarted,
    PlantedBug::GenerationFallsOnDowngrade,
    PlantedBug::RevokedPartitionCommitted,
    PlantedBug::RegexOfOtherMemberResolved,
];

const STREAMS_BUGS: [PlantedBug; 7] = [
    PlantedBug::TaskActiveTwice,
    PlantedBug::TaskTwiceInProcess,
    PlantedBug::ChangelogOfWrongSize,
    PlantedBug::TasksWhileNotReady,
    PlantedBug::OffsetsHideStreamsGroup,
    PlantedBug::EndpointWithMissingPartitions,
    PlantedBug::LostTasksNotRepeated,
];

pub(crate) fn planted_bugs() -> impl Iterator<Item = PlantedBug> {
    CONSUMER_BUGS.into_iter().chain(STREAMS_BUGS)
}

/// A group of the type that the planted bug affects.
pub(crate) fn profile_for(seed: u64, bug: PlantedBug) -> Profile {
    if STREAMS_BUGS.contains(&bug) { Profile::of_streams(seed) } else { Profile::of_consumers(seed) }
}

#[test]
fn random_histories_give_each_partition_and_task_one_owner() {
    crate::histories::check_all(
        ("ODRADEK_GROUP_SEEDS", 150),
        Profile::of_seed,
        run,
        &[Happening::MEMBERS, Happening::COORDINATOR],
    );
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..4 {
        let profile = if seed < 2 { Profile::of_consumers(seed) } else { Profile::of_streams(seed) };
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
}

#[test]
fn every_planted_bug_is_found() {
    let profile_of =
        |seed, bug, is_planted: bool| Profile { planted: is_planted.then_some(bug), ..profile_for(seed, bug) };
    crate::histories::find_planted_bugs(planted_bugs(), profile_of, run);
}
