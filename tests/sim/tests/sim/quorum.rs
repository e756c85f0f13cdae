// SPDX-License-Identifier: Apache-2.0
//! Random histories of the quorum. `ODRADEK_SEEDS=from..to` runs others; `histories` has more variables.

use odradek_quorum::quorum::PlantedBug;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    CommittedMetadataDiffers, LeaseAcquiredByNonVoter, SilentWithoutWitness, SlowLinksDisruptQuorum,
    TwoControllersInEpoch,
};
use odradek_sim::quorum::{Planted, Profile, run};

use crate::histories::Expected;

const BUGS: &[(Planted, Expected)] = &[
    (Planted::Member(PlantedBug::PromiseQuorumOfOne), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::NonVoterAcquiresLease), &[LeaseAcquiredByNonVoter]),
    (Planted::Member(PlantedBug::NoCatchUp), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::CommitWithoutPendingSet), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::ChangeWithoutCheck), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::PendingForgottenAfterRead), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::OlderEpochsCounted), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::UnmatchedAcknowledged), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::CommittedWithoutMatch), &[CommittedMetadataDiffers]),
    (Planted::Member(PlantedBug::RecoveryWithoutAll), &[CommittedMetadataDiffers, TwoControllersInEpoch]),
    (Planted::Member(PlantedBug::OneWitnessIsEnough), &[SilentWithoutWitness]),
    (Planted::Member(PlantedBug::LateResponseDropped), &[SlowLinksDisruptQuorum]),
    (Planted::Member(PlantedBug::PartsAreNoProgress), &[SlowLinksDisruptQuorum]),
    (Planted::Member(PlantedBug::RecordedCommitIgnored), &[CommittedMetadataDiffers]),
    (Planted::LeaseWithoutCompareAndSet, &[CommittedMetadataDiffers, TwoControllersInEpoch]),
    (Planted::LostFolderKeepsIdentity, &[CommittedMetadataDiffers]),
];

#[test]
fn random_histories_keep_committed_records_and_recover() {
    crate::histories::check_all(("ODRADEK_SEEDS", 300), Profile::of_seed, run, &[Happening::BOTH, Happening::QUORUM]);
}

#[test]
#[ignore = "a minute: make sim"]
fn every_planted_bug_is_found() {
    let profile_of =
        |seed, bug, is_planted: bool| Profile { planted: is_planted.then_some(bug), ..Profile::of_seed(seed) };
    crate::histories::find_planted_bugs(BUGS.iter().copied(), profile_of, run);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let (mut real_logs, mut lost_leases) = (0, 0);
    for seed in 0..12 {
        let profile = Profile::of_seed(seed);
        real_logs += usize::from(profile.real_log);
        lost_leases += usize::from(profile.loses_lease);
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
    assert!(real_logs > 0 && lost_leases > 0, "{real_logs} with real logs, {lost_leases} with a lost Lease");
}
