// SPDX-License-Identifier: Apache-2.0
//! Random histories of a consumer group on one coordinator. `ODRADEK_GROUP_SEEDS=from..to` runs others. `histories` has more
//! variables.

use odradek_groups::PlantedBug;
use odradek_sim::Happening;
use odradek_sim::groups::{Profile, run};

pub(crate) const MISTAKES: [PlantedBug; 9] = [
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

#[test]
fn random_histories_give_each_partition_one_owner() {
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
        let profile = Profile::of_seed(seed);
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
}

#[test]
fn every_mistake_is_found() {
    let profile_of =
        |seed, bug, is_planted: bool| Profile { planted: is_planted.then_some(bug), ..Profile::of_seed(seed) };
    crate::histories::find_mistakes(MISTAKES, profile_of, run);
}
