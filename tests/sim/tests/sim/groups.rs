// SPDX-License-Identifier: Apache-2.0
//! Random histories of a consumer group or a streams group on one coordinator. `ODRADEK_GROUP_SEEDS=from..to` runs others.
//! `histories` has more variables.

use odradek_groups::PlantedBug;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    AssignmentOmitted, AssignmentRepeated, EpochBeforeRevocation, ForbiddenTopicAssigned, FormerOwnerAccepted,
    GroupNotConverged, LiveMemberRejected, LoadedGroupDiffers, MemberEpochFell, TaskBeforeReady, TaskTwiceInProcess,
    TwoOwners, WrongEndpoints, WrongGroupStatus,
};
use odradek_sim::groups::{Profile, run};

use crate::histories::Expected;

const CONSUMER_BUGS: &[(PlantedBug, Expected)] = &[
    (PlantedBug::RevokingNotOwned, &[TwoOwners]),
    (PlantedBug::EpochRaisedBeforeRevocation, &[EpochBeforeRevocation]),
    (PlantedBug::PreviousEpochWithForeignPartitions, &[FormerOwnerAccepted]),
    (PlantedBug::UnchangedAssignmentSent, &[AssignmentRepeated]),
    (PlantedBug::FullHeartbeatWithoutAssignment, &[AssignmentOmitted]),
    (PlantedBug::SessionsNotRestarted, &[GroupNotConverged]),
    (PlantedBug::GenerationFallsOnDowngrade, &[LiveMemberRejected, MemberEpochFell]),
    (PlantedBug::RevokedPartitionCommitted, &[FormerOwnerAccepted]),
    (PlantedBug::RegexOfOtherMemberResolved, &[ForbiddenTopicAssigned]),
];

const STREAMS_BUGS: &[(PlantedBug, Expected)] = &[
    (PlantedBug::TaskActiveTwice, &[TwoOwners]),
    (PlantedBug::TaskTwiceInProcess, &[TaskTwiceInProcess]),
    (PlantedBug::ChangelogOfWrongSize, &[WrongGroupStatus]),
    (PlantedBug::TasksWhileNotReady, &[TaskBeforeReady]),
    (PlantedBug::OffsetsHideStreamsGroup, &[LiveMemberRejected, LoadedGroupDiffers]),
    (PlantedBug::EndpointWithMissingPartitions, &[WrongEndpoints]),
    (PlantedBug::LostTasksNotRepeated, &[TwoOwners, GroupNotConverged]),
];

pub(crate) fn planted_bugs() -> impl Iterator<Item = (PlantedBug, Expected)> {
    CONSUMER_BUGS.iter().chain(STREAMS_BUGS).copied()
}

/// A group of the type that the planted bug affects.
pub(crate) fn profile_for(seed: u64, bug: PlantedBug) -> Profile {
    if STREAMS_BUGS.iter().any(|(other, _)| *other == bug) {
        Profile::of_streams(seed)
    } else {
        Profile::of_consumers(seed)
    }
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
