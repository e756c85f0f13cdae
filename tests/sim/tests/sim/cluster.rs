// SPDX-License-Identifier: Apache-2.0
//! Random histories of clusters. `ODRADEK_CLUSTER_SEEDS=from..to` runs others, and `ODRADEK_EMPHASIS` gives all
//! seeds one emphasis, by its name. With `ODRADEK_TRANSACTIONS` all have transactions, with
//! `ODRADEK_DELETIONS` a client that deletes records, with `ODRADEK_RESTORES` restored volumes,
//! with `ODRADEK_MEMBERS` a consumer group or a streams group. `histories`
//! has more variables.

use odradek_coordinator::PlantedBug as CoordinatorBug;
use odradek_groups::PlantedBug as GroupBug;
use odradek_log::PlantedBug as LogBug;
use odradek_metadata::PlantedBug as ControllerBug;
use odradek_partition::PlantedBug as PartitionBug;
use odradek_quorum::quorum::PlantedBug as QuorumBug;
use odradek_replication::PlantedBug as ReplicationBug;
use odradek_sim::Happening;
use odradek_sim::cluster::{Emphasis, Planted, Profile, run};
use odradek_sim::groups::Profile as GroupProfile;
use odradek_transactions::PlantedBug as TransactionBug;

fn profile_of(seed: u64) -> Profile {
    let profile = match std::env::var("ODRADEK_EMPHASIS") {
        Ok(name) => {
            let emphasis = Emphasis::ALL.into_iter().find(|emphasis| format!("{emphasis:?}") == name);
            Profile::with(seed, emphasis.expect("the name of an emphasis"))
        }
        Err(_) => Profile::of_seed(seed),
    };
    let profile =
        Profile { deletes_records: profile.deletes_records || std::env::var("ODRADEK_DELETIONS").is_ok(), ..profile };
    let profile = Profile { restores: profile.restores || std::env::var("ODRADEK_RESTORES").is_ok(), ..profile };
    let profile = if std::env::var("ODRADEK_MEMBERS").is_ok() {
        profile.with_group(&GroupProfile::of_seed(seed))
    } else {
        profile
    };
    Profile { transactions: profile.transactions || std::env::var("ODRADEK_TRANSACTIONS").is_ok(), ..profile }
}

#[test]
fn random_histories_keep_acknowledged_records_and_recover() {
    crate::histories::check_all(
        ("ODRADEK_CLUSTER_SEEDS", 150),
        profile_of,
        run,
        &[Happening::BOTH, Happening::CLUSTER, Happening::MEMBERS],
    );
}

fn with_slow_flushes(seed: u64) -> Profile {
    Profile { slow_flushes: true, flushes: false, compacted: 2, ..Profile::with(seed, Emphasis::Disks) }
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn compaction_loses_no_key_if_flushes_are_slow_and_the_power_fails() {
    crate::histories::check_all(("ODRADEK_FLUSH_SEEDS", 500), with_slow_flushes, run, &[]);
}

fn with_power_losses_after_deletions(seed: u64) -> Profile {
    Profile { deletes_records: true, loses_power_after_deletions: true, ..Profile::with(seed, Emphasis::Calm) }
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn deleted_records_stay_deleted_if_the_power_fails_right_afterwards() {
    crate::histories::check_all(("ODRADEK_DELETION_SEEDS", 100), with_power_losses_after_deletions, run, &[]);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..Emphasis::ALL.len() as u64 {
        let profile = Profile::of_seed(seed);
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
}

/// Looks for each planted bug in histories of the emphasis that shows it soonest.
fn find_planted_bugs(bugs: impl IntoIterator<Item = (Planted, Emphasis)>) {
    let profile_of = |seed, (bug, emphasis), is_planted: bool| Profile {
        planted: is_planted.then_some(bug),
        ..Profile::with(seed, emphasis)
    };
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}

/// As [`find_planted_bugs`], in histories with transactions.
fn find_planted_bugs_of_transactions(bugs: impl IntoIterator<Item = (Planted, Emphasis)>) {
    let profile_of = |seed, (bug, emphasis), is_planted: bool| Profile {
        planted: is_planted.then_some(bug),
        transactions: true,
        ..Profile::with(seed, emphasis)
    };
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_partitions_is_found() {
    let all = [
        (PartitionBug::HighWatermarkFromCommittedIsr, Emphasis::Stale),
        (PartitionBug::ShrinkBeforeCommit, Emphasis::Stale),
        (PartitionBug::FetchEpochUnchecked, Emphasis::Stale),
        (PartitionBug::LateResponsesAccepted, Emphasis::Stale),
        (PartitionBug::TruncateToHighWatermark, Emphasis::Restarts),
        (PartitionBug::JoinBelowEpochStart, Emphasis::Stale),
        (PartitionBug::BrokerEpochUnchecked, Emphasis::Stale),
        (PartitionBug::HighWatermarkFalls, Emphasis::Stale),
        (PartitionBug::HighWatermarkMovesUnderMinIsr, Emphasis::Disks),
        (PartitionBug::ProgressKeptOverEpochs, Emphasis::Stale),
        (PartitionBug::RepeatedMetadataSettles, Emphasis::Stale),
        (PartitionBug::UnknownOutcomeReverted, Emphasis::Network),
    ];
    find_planted_bugs(all.into_iter().map(|(bug, emphasis)| (Planted::Partition(bug), emphasis)));
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_deleted_records_is_found() {
    let profile_of = |seed, bug, is_planted: bool| Profile {
        planted: is_planted.then_some(Planted::Partition(bug)),
        ..with_power_losses_after_deletions(seed)
    };
    crate::histories::find_planted_bugs([PartitionBug::LogStartNotStored], profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_refused_batches_is_found() {
    find_planted_bugs([
        (Planted::Partition(PartitionBug::FailedWriteForgotten), Emphasis::Disks),
        (Planted::Partition(PartitionBug::EarlyRefusalForgotten), Emphasis::Network),
        (Planted::Partition(PartitionBug::OldLeadersRefusalsIgnored), Emphasis::Elections),
    ]);
    find_planted_bugs_of_transactions([(
        Planted::Partition(PartitionBug::RefusedVerificationForgotten),
        Emphasis::Network,
    )]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_links_is_found() {
    let quorum = [
        QuorumBug::LateResponseDropped,
        QuorumBug::PartsAreNoProgress,
        QuorumBug::StalledBrokerNotFenced,
        QuorumBug::AnnouncementRenewsContact,
    ];
    let all =
        quorum.map(Planted::Quorum).into_iter().chain([Planted::Replication(ReplicationBug::SlowFetchesRepeated)]);
    find_planted_bugs(all.map(|planted| (planted, Emphasis::Links)));
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_fetch_sessions_is_found() {
    find_planted_bugs([
        (Planted::Replication(ReplicationBug::SessionEpochUnchecked), Emphasis::Stale),
        (Planted::Replication(ReplicationBug::OnlyUrgentChangesListed), Emphasis::Calm),
        (Planted::Replication(ReplicationBug::IdleFetchesNotCounted), Emphasis::Elections),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_damaged_logs_is_found() {
    let all = [ReplicationBug::DamageNotReported, ReplicationBug::DamageForgotten, ReplicationBug::DamageNotRepaired]
        .map(Planted::Replication);
    find_planted_bugs(all.map(|planted| (planted, Emphasis::Disks)));
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_restored_volumes_is_found() {
    let profile_of = |seed, bug, is_planted: bool| Profile {
        planted: is_planted.then_some(Planted::Controller(bug)),
        restores: true,
        ..Profile::with(seed, Emphasis::Restarts)
    };
    crate::histories::find_planted_bugs(ControllerBug::OF_RESTORES, profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_repeated_losses_of_power_is_found() {
    let profile_of =
        |seed, planted, is_planted: bool| Profile { planted: is_planted.then_some(planted), ..with_slow_flushes(seed) };
    crate::histories::find_planted_bugs(
        [ReplicationBug::InterruptedStartForgotten, ReplicationBug::RecoveryPointNotStored].map(Planted::Replication),
        profile_of,
        run,
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_compaction_is_found() {
    find_planted_bugs([
        (Planted::Partition(PartitionBug::UncommittedRecordsCompacted), Emphasis::Stale),
        (Planted::Log(LogBug::SegmentEndsDropped), Emphasis::Calm),
        (Planted::Log(LogBug::TombstonesRemovedAtOnce), Emphasis::Calm),
        (Planted::Log(LogBug::TombstonesRemovedByTimeAlone), Emphasis::Absences),
        (Planted::Log(LogBug::MarkersRemovedByTimeAlone), Emphasis::Absences),
        (Planted::Partition(PartitionBug::MissedRemovalsIgnored), Emphasis::Absences),
        (Planted::Log(LogBug::NoPassAfterHold), Emphasis::Absences),
        (Planted::Log(LogBug::ReplacementForgotten), Emphasis::Disks),
    ]);
    let profile_of = |seed, bug, is_planted: bool| Profile {
        planted: is_planted.then_some(Planted::Partition(bug)),
        ..with_slow_flushes(seed)
    };
    crate::histories::find_planted_bugs([PartitionBug::UnflushedRecordsCompacted], profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_coordinators_is_found() {
    find_planted_bugs([(Planted::Coordinator(CoordinatorBug::StaysAfterOtherLeader), Emphasis::Stale)]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_groups_is_found() {
    let profile_of = |seed, bug, is_planted: bool| Profile {
        planted: is_planted.then_some(Planted::Groups(bug)),
        ..Profile::with(seed, Emphasis::Restarts).with_group(&crate::groups::profile_for(seed, bug))
    };
    // This one needs a load of a compacted journal in which offsets come first, which only `groups` causes often enough.
    let bugs = crate::groups::planted_bugs().filter(|bug| *bug != GroupBug::OffsetsHideStreamsGroup);
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_transactions_is_found() {
    find_planted_bugs_of_transactions([
        (Planted::Partition(PartitionBug::LateTransactionChecksAccepted), Emphasis::Stale),
        (Planted::Partition(PartitionBug::UncommittedMarkersStable), Emphasis::Stale),
        (Planted::Transactions(TransactionBug::EndAnsweredBeforeCommit), Emphasis::Stale),
        (Planted::Transactions(TransactionBug::CompleteWithoutAllMarkers), Emphasis::Restarts),
        (Planted::Transactions(TransactionBug::PreparedNotResumed), Emphasis::Restarts),
        (Planted::Transactions(TransactionBug::TimeoutKeepsEpoch), Emphasis::Calm),
        (Planted::Transactions(TransactionBug::RepeatedEndNotWritten), Emphasis::Coordinators),
        (Planted::Transactions(TransactionBug::RepeatedAddNotWritten), Emphasis::Coordinators),
        (Planted::Log(LogBug::OldCoordinatorsAccepted), Emphasis::Coordinators),
        (Planted::Log(LogBug::RepeatedMarkersRefused), Emphasis::Restarts),
        (Planted::Log(LogBug::AbortedIndexTruncated), Emphasis::Stale),
        (Planted::Groups(GroupBug::TransactionalOffsetsVisibleAtOnce), Emphasis::Calm),
        (Planted::Transactions(TransactionBug::VerifiedWithoutBarrier), Emphasis::Coordinators),
        (Planted::Transactions(TransactionBug::RefusedWithoutBarrier), Emphasis::Coordinators),
        (Planted::Transactions(TransactionBug::AbortAfterRefusedAddFails), Emphasis::Faultless),
        (Planted::Transactions(TransactionBug::ResponseAwaitsStuckPartition), Emphasis::Faultless),
        (Planted::Partition(PartitionBug::VoidAnswerEndsTransaction), Emphasis::Faultless),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_the_controller_is_found() {
    let emphasis = |bug| match bug {
        ControllerBug::IneligibleReplicasAccepted | ControllerBug::PartitionEpochNotChecked => Emphasis::Stale,
        ControllerBug::LeaderEpochNotRaised => Emphasis::Restarts,
        ControllerBug::ReassignmentCompletedEarly => Emphasis::Churn,
        _ => Emphasis::Disks,
    };
    find_planted_bugs(ControllerBug::ALL.map(|bug| (Planted::Controller(bug), emphasis(bug))));
}
