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
use odradek_sim::ViolationKind::{
    AddedReplicaNotInSync, BatchOvertaken, CandidateDropped, CaughtUpFollowerRemoved, CommittedOffsetLost,
    CommittedReadChanged, CommittedRecordLost, CompactedAboveRecoveryPoint, ConflictingIsrProposals, DamageMissed,
    DamageWithoutFault, DeletedRecordsReturned, EndOffsetFell, ExpiredTombstoneKept, FetchSessionDiffers,
    HangingTransaction, IncompleteReplicaEligible, InvalidIsr, LostLogElected, MarkerMissing, NeedlessUncleanElection,
    NewestRecordRemoved, OutdatedMoveApplied, PartitionLeaderless, RecordLostWithoutFailure,
    RecordRepeatedWithoutFailure, ReplacedCoordinatorAnswered, ReplicaNotInSync, ReplicasDiffer, ShorterLogElected,
    SilentStall, SlowLinksDisruptQuorum, StaleFetchAccepted, TombstoneMissing, TransactionFailedWithoutFault,
    TransactionIncomplete, TransactionStuck, UncommittedRecordRead, UnfetchedRecordsCommitted,
    WrongBrokerEpochProposed, WrongBrokersFenced, WrongTransactionalOffset,
};
use odradek_sim::cluster::{Emphasis, Planted, Profile, Refusals, SpecialCommands, run};
use odradek_sim::groups::Profile as GroupProfile;
use odradek_transactions::PlantedBug as TransactionBug;

use crate::histories::Expected;

const SEEDS_VARIABLE: &str = "ODRADEK_CLUSTER_SEEDS";
/// Each emphasis runs three times.
const SEEDS: u64 = 36;
/// A run with this number of seeds must reach every case. A shorter run must reach the cases in [`FREQUENT`].
const SEEDS_FOR_ALL_CASES: usize = 150;
const FREQUENT: &[Happening] = &[
    Happening::ProcessKilled,
    Happening::CrashInDiskCall,
    Happening::ProcessPaused,
    Happening::CleanShutdown,
    Happening::LinksCut,
    Happening::MessageLost,
    Happening::MessageLate,
    Happening::LeaseWriteConflict,
    Happening::VoterAdded,
    Happening::VoterRemoved,
    Happening::Reassignment,
    Happening::StaleFetch,
    Happening::RecordAcknowledged,
    Happening::RecordRead,
    Happening::LogStartRaised,
    Happening::LogCompacted,
    Happening::TombstoneRemoved,
    Happening::OffsetCommitted,
    Happening::TransactionCommitted,
    Happening::MemberLeft,
];

fn profile_of(seed: u64) -> Profile {
    let profile = match std::env::var("ODRADEK_EMPHASIS") {
        Ok(name) => {
            let emphasis = Emphasis::ALL.into_iter().find(|emphasis| format!("{emphasis:?}") == name);
            Profile::with(seed, emphasis.expect("the name of an emphasis"))
        }
        Err(_) => Profile::of_seed(seed),
    };
    // A broker leaves only while the faults last, and in the usual time two of three such histories do not move all its replicas.
    let profile = if profile.leaving { Profile { faults_ms: 2 * profile.faults_ms, ..profile } } else { profile };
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
    let tallies = crate::histories::check_all((SEEDS_VARIABLE, SEEDS), profile_of, run, &[FREQUENT]);
    crate::histories::check_reached(
        &tallies,
        SEEDS_FOR_ALL_CASES,
        &[Happening::BOTH, Happening::CLUSTER, Happening::MEMBERS],
    );
    let histories: Vec<_> = tallies.into_iter().map(|(seed, tally)| (profile_of(seed).emphasis, tally)).collect();
    crate::exemptions::check(&histories);
}

#[test]
fn planned_changes_lose_and_repeat_no_record_of_producers_without_idempotence() {
    use Happening::{BatchCheckedAcrossHandOver, CleanShutdown, HandedOver, Reassignment};
    let expected: &[Happening] = &[HandedOver, BatchCheckedAcrossHandOver, CleanShutdown, Reassignment];
    crate::histories::check_all(("ODRADEK_PLANNED_SEEDS", 6), Profile::with_planned_changes, run, &[expected]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_hand_overs_is_found() {
    find_planted_bugs_in(
        Profile::with_planned_changes,
        &[(
            Planted::Partition(PartitionBug::HandOverWithoutWaiting),
            &[RecordLostWithoutFailure, RecordRepeatedWithoutFailure],
        )],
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

/// The administrator plans each move from the metadata that it has read last, which is often outdated.
fn with_conditional_moves(seed: u64) -> Profile {
    let special_commands = Some(SpecialCommands::ConditionalMoves);
    Profile { special_commands, leaving: false, ..Profile::with(seed, Emphasis::Churn) }
}

/// `min.insync.replicas` decides which replicas stay in the ELR, and changes here while brokers fail.
fn with_min_isr_changes(seed: u64) -> Profile {
    let special_commands = Some(SpecialCommands::MinIsrChanges);
    Profile { special_commands, min_in_sync: 1, admin_ms: (100, 900), ..Profile::with(seed, Emphasis::Restarts) }
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn conditional_moves_and_changes_of_min_isr_lose_no_record() {
    let profile_of = |seed| [with_conditional_moves, with_min_isr_changes][seed as usize % 2](seed);
    let expected: &[Happening] = &[Happening::Reassignment, Happening::SettingsAltered];
    crate::histories::check_all(("ODRADEK_COMMAND_SEEDS", 100), profile_of, run, &[expected]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_conditional_moves_is_found() {
    find_planted_bugs_in(
        with_conditional_moves,
        &[(Planted::Controller(ControllerBug::ExpectedReplicasIgnored), &[OutdatedMoveApplied])],
    );
}

/// These histories are short, because only the first batches of a producer can overtake each other.
fn with_many_refusals(seed: u64) -> Profile {
    let refusals = Refusals { early: 0, verification: 400, write: 150 };
    Profile { refusals, transactions: true, faults_ms: 4_000, ..Profile::with(seed, Emphasis::Calm) }
}

/// With one topic, the administrator moves the leaders of transactional partitions more often.
fn with_late_markers(seed: u64) -> Profile {
    let profile = Profile { topics: 1, compacted: 0, transactions: true, ..Profile::with(seed, Emphasis::Stale) };
    Profile { late_transaction_writes: (0, 300), ..profile }
}

/// The new instance of a producer aborts the transaction whose verification is still on its way.
fn with_late_verifications(seed: u64) -> Profile {
    Profile {
        late_verifications: 300,
        producer_restarts: 60,
        transactions: true,
        ..Profile::with(seed, Emphasis::Calm)
    }
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn transactions_survive_many_refusals_and_late_messages() {
    let profile_of = |seed| [with_many_refusals, with_late_markers, with_late_verifications][seed as usize % 3](seed);
    crate::histories::check_all(("ODRADEK_LATE_SEEDS", 150), profile_of, run, &[]);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    // `make sim` chooses the seeds, and so covers each emphasis.
    for seed in crate::histories::seeds_of(SEEDS_VARIABLE, 4).take(Emphasis::ALL.len()) {
        let profile = Profile::of_seed(seed);
        assert_eq!(run(seed, &profile, true), run(seed, &profile, true), "seed {seed}");
    }
}

/// Looks for each planted bug in histories of the emphasis that shows it soonest.
fn find_planted_bugs(bugs: &[(Planted, Emphasis, Expected)]) {
    let profile_of = |seed, (bug, emphasis), is_planted: bool| Profile {
        planted: is_planted.then_some(bug),
        ..Profile::with(seed, emphasis)
    };
    let bugs = bugs.iter().map(|&(bug, emphasis, expected)| ((bug, emphasis), expected));
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}

/// As [`find_planted_bugs`], in histories with transactions.
fn find_planted_bugs_of_transactions(bugs: &[(Planted, Emphasis, Expected)]) {
    let profile_of = |seed, (bug, emphasis), is_planted: bool| Profile {
        planted: is_planted.then_some(bug),
        transactions: true,
        // For librdkafka, the comparison of checksums would reject the duplicates that this bug accepts.
        names_librdkafka: !matches!(bug, Planted::Log(LogBug::EndedTransactionsHaveDuplicates)),
        ..Profile::with(seed, emphasis)
    };
    let bugs = bugs.iter().map(|&(bug, emphasis, expected)| ((bug, emphasis), expected));
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}

/// Looks for each planted bug in the histories of one special profile.
fn find_planted_bugs_in(special: fn(u64) -> Profile, bugs: &[(Planted, Expected)]) {
    let profile_of = |seed, bug, is_planted: bool| Profile { planted: is_planted.then_some(bug), ..special(seed) };
    crate::histories::find_planted_bugs(bugs.iter().copied(), profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_partitions_is_found() {
    find_planted_bugs(&[
        (
            Planted::Partition(PartitionBug::HighWatermarkFromCommittedIsr),
            Emphasis::Stale,
            &[IncompleteReplicaEligible],
        ),
        (Planted::Partition(PartitionBug::ShrinkBeforeCommit), Emphasis::Stale, &[IncompleteReplicaEligible]),
        (Planted::Partition(PartitionBug::FetchEpochUnchecked), Emphasis::Stale, &[StaleFetchAccepted]),
        (Planted::Partition(PartitionBug::LateResponsesAccepted), Emphasis::Stale, &[ReplicaNotInSync, ReplicasDiffer]),
        (Planted::Partition(PartitionBug::TruncateToHighWatermark), Emphasis::Restarts, &[IncompleteReplicaEligible]),
        (Planted::Partition(PartitionBug::JoinBelowEpochStart), Emphasis::Stale, &[IncompleteReplicaEligible]),
        (Planted::Partition(PartitionBug::BrokerEpochUnchecked), Emphasis::Stale, &[WrongBrokerEpochProposed]),
        (
            Planted::Partition(PartitionBug::HighWatermarkFalls),
            Emphasis::Stale,
            &[EndOffsetFell, IncompleteReplicaEligible],
        ),
        (
            Planted::Partition(PartitionBug::HighWatermarkMovesUnderMinIsr),
            Emphasis::Disks,
            &[IncompleteReplicaEligible],
        ),
        (Planted::Partition(PartitionBug::ProgressKeptOverEpochs), Emphasis::Stale, &[UnfetchedRecordsCommitted]),
        (Planted::Partition(PartitionBug::RepeatedMetadataSettles), Emphasis::Stale, &[ConflictingIsrProposals]),
        (Planted::Partition(PartitionBug::UnknownOutcomeReverted), Emphasis::Network, &[ConflictingIsrProposals]),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_deleted_records_is_found() {
    find_planted_bugs_in(
        with_power_losses_after_deletions,
        &[(Planted::Partition(PartitionBug::LogStartNotStored), &[DeletedRecordsReturned])],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_refused_batches_is_found() {
    find_planted_bugs(&[
        (Planted::Partition(PartitionBug::EarlyRefusalForgotten), Emphasis::Network, &[BatchOvertaken]),
        (Planted::Partition(PartitionBug::OldLeadersRefusalsIgnored), Emphasis::Elections, &[BatchOvertaken]),
    ]);
    find_planted_bugs_in(
        with_many_refusals,
        &[
            (Planted::Partition(PartitionBug::FailedWriteForgotten), &[BatchOvertaken]),
            (Planted::Partition(PartitionBug::RefusedVerificationForgotten), &[BatchOvertaken, TransactionIncomplete]),
        ],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_links_is_found() {
    find_planted_bugs(&[
        (Planted::Quorum(QuorumBug::LateResponseDropped), Emphasis::Links, &[SlowLinksDisruptQuorum]),
        (Planted::Quorum(QuorumBug::PartsAreNoProgress), Emphasis::Links, &[SlowLinksDisruptQuorum]),
        (Planted::Quorum(QuorumBug::StalledBrokerNotFenced), Emphasis::Links, &[WrongBrokersFenced]),
        (Planted::Quorum(QuorumBug::AnnouncementRenewsContact), Emphasis::Links, &[WrongBrokersFenced]),
        (Planted::Replication(ReplicationBug::SlowFetchesRepeated), Emphasis::Links, &[ReplicaNotInSync]),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_fetch_sessions_is_found() {
    find_planted_bugs(&[
        (Planted::Replication(ReplicationBug::SessionEpochUnchecked), Emphasis::Stale, &[FetchSessionDiffers]),
        (Planted::Replication(ReplicationBug::OnlyUrgentChangesListed), Emphasis::Calm, &[ReplicaNotInSync]),
        (Planted::Replication(ReplicationBug::IdleFetchesNotCounted), Emphasis::Elections, &[CaughtUpFollowerRemoved]),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_stalls_is_found() {
    find_planted_bugs(&[(
        Planted::Replication(ReplicationBug::RetryCountsAsProgress),
        Emphasis::Disks,
        &[SilentStall],
    )]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_damaged_logs_is_found() {
    find_planted_bugs(&[
        (Planted::Replication(ReplicationBug::DamageNotReported), Emphasis::Disks, &[IncompleteReplicaEligible]),
        (Planted::Replication(ReplicationBug::DamageForgotten), Emphasis::Disks, &[DamageMissed]),
        (Planted::Replication(ReplicationBug::DamageNotRepaired), Emphasis::Disks, &[ReplicaNotInSync]),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_restored_volumes_is_found() {
    let with_restores = |seed| Profile { restores: true, ..Profile::with(seed, Emphasis::Restarts) };
    let bugs =
        ControllerBug::OF_RESTORES.map(|bug| (Planted::Controller(bug), &[IncompleteReplicaEligible] as Expected));
    find_planted_bugs_in(with_restores, &bugs);
}

/// The other faults are short, so that these histories spend their time on the ending.
fn with_last_copy(seed: u64) -> Profile {
    let profile =
        Profile { brokers: 3, replicas: 2, min_in_sync: 1, leaving: false, ..Profile::with(seed, Emphasis::Calm) };
    Profile { endangers_last_copy: true, faults_ms: 2_000, transactions: false, ..profile }
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn a_damaged_replica_keeps_the_records_that_an_older_copy_of_the_other_one_lacks() {
    let expected: &[Happening] = &[Happening::DirectoryDeletedWhileRunning, Happening::LastCopyKept];
    crate::histories::check_all(("ODRADEK_LAST_COPY_SEEDS", 200), with_last_copy, run, &[expected]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_last_copies_is_found() {
    find_planted_bugs_in(
        with_last_copy,
        &[
            (Planted::Log(LogBug::ConfirmationNotRewritten), &[CommittedRecordLost]),
            (Planted::Replication(ReplicationBug::HighWatermarkLostWithTopicId), &[CommittedRecordLost]),
        ],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_repeated_losses_of_power_is_found() {
    find_planted_bugs_in(
        with_slow_flushes,
        &[
            (Planted::Replication(ReplicationBug::InterruptedStartForgotten), &[CandidateDropped]),
            (Planted::Replication(ReplicationBug::RecoveryPointNotStored), &[CompactedAboveRecoveryPoint]),
        ],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_compaction_is_found() {
    find_planted_bugs(&[
        (Planted::Partition(PartitionBug::UncommittedRecordsCompacted), Emphasis::Stale, &[NewestRecordRemoved]),
        (Planted::Log(LogBug::SegmentEndsDropped), Emphasis::Calm, &[NewestRecordRemoved]),
        (Planted::Log(LogBug::TombstonesRemovedAtOnce), Emphasis::Calm, &[NewestRecordRemoved]),
        (Planted::Log(LogBug::TombstonesRemovedByTimeAlone), Emphasis::Absences, &[TombstoneMissing]),
        (Planted::Log(LogBug::MarkersRemovedByTimeAlone), Emphasis::Absences, &[MarkerMissing]),
        (
            Planted::Partition(PartitionBug::MissedRemovalsIgnored),
            Emphasis::Absences,
            &[TombstoneMissing, MarkerMissing],
        ),
        (Planted::Log(LogBug::NoPassAfterHold), Emphasis::Absences, &[ExpiredTombstoneKept]),
        (Planted::Log(LogBug::ReplacementForgotten), Emphasis::Disks, &[DamageWithoutFault]),
    ]);
    find_planted_bugs_in(
        with_slow_flushes,
        &[(Planted::Partition(PartitionBug::UnflushedRecordsCompacted), &[CompactedAboveRecoveryPoint])],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_coordinators_is_found() {
    find_planted_bugs(&[(
        Planted::Coordinator(CoordinatorBug::StaysAfterOtherLeader),
        Emphasis::Stale,
        &[CommittedOffsetLost],
    )]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_groups_is_found() {
    let profile_of = |seed, bug, is_planted: bool| Profile {
        planted: is_planted.then_some(Planted::Groups(bug)),
        ..Profile::with(seed, Emphasis::Restarts).with_group(&crate::groups::profile_for(seed, bug))
    };
    // This one needs a load of a compacted journal in which offsets come first, which only `groups` causes often enough.
    let bugs = crate::groups::planted_bugs().filter(|(bug, _)| *bug != GroupBug::OffsetsHideStreamsGroup);
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_transactions_is_found() {
    find_planted_bugs_in(
        with_late_markers,
        &[
            (Planted::Partition(PartitionBug::UncommittedMarkersStable), &[EndOffsetFell]),
            (Planted::Log(LogBug::AbortedIndexTruncated), &[UncommittedRecordRead, CommittedReadChanged]),
        ],
    );
    find_planted_bugs_in(
        with_late_verifications,
        &[(Planted::Partition(PartitionBug::LateTransactionChecksAccepted), &[HangingTransaction])],
    );
    find_planted_bugs_of_transactions(&[
        (Planted::Transactions(TransactionBug::EndAnsweredBeforeCommit), Emphasis::Stale, &[TransactionIncomplete]),
        (Planted::Transactions(TransactionBug::CompleteWithoutAllMarkers), Emphasis::Restarts, &[HangingTransaction]),
        (
            Planted::Transactions(TransactionBug::PreparedNotResumed),
            Emphasis::Restarts,
            &[TransactionStuck, HangingTransaction],
        ),
        // Partitions reject an abort marker that has no new epoch, so the transaction never ends.
        (
            Planted::Transactions(TransactionBug::TimeoutKeepsEpoch),
            Emphasis::Calm,
            &[TransactionStuck, HangingTransaction],
        ),
        (
            Planted::Transactions(TransactionBug::RepeatedEndNotWritten),
            Emphasis::Coordinators,
            &[ReplacedCoordinatorAnswered],
        ),
        (
            Planted::Transactions(TransactionBug::RepeatedAddNotWritten),
            Emphasis::Coordinators,
            &[ReplacedCoordinatorAnswered],
        ),
        (
            Planted::Log(LogBug::OldCoordinatorsAccepted),
            Emphasis::Coordinators,
            &[UncommittedRecordRead, TransactionIncomplete],
        ),
        (
            Planted::Log(LogBug::EndedTransactionsHaveDuplicates),
            Emphasis::Calm,
            &[CommittedRecordLost, TransactionIncomplete],
        ),
        (Planted::Groups(GroupBug::TransactionalOffsetsVisibleAtOnce), Emphasis::Calm, &[WrongTransactionalOffset]),
        (
            Planted::Transactions(TransactionBug::VerifiedWithoutBarrier),
            Emphasis::Coordinators,
            &[ReplacedCoordinatorAnswered],
        ),
        (
            Planted::Transactions(TransactionBug::RefusedWithoutBarrier),
            Emphasis::Coordinators,
            &[ReplacedCoordinatorAnswered],
        ),
        (
            Planted::Transactions(TransactionBug::AbortAfterRefusedAddFails),
            Emphasis::Faultless,
            &[TransactionFailedWithoutFault],
        ),
        (Planted::Transactions(TransactionBug::ResponseAwaitsStuckPartition), Emphasis::Faultless, &[TransactionStuck]),
        (
            Planted::Partition(PartitionBug::VoidAnswerEndsTransaction),
            Emphasis::Faultless,
            &[TransactionFailedWithoutFault],
        ),
    ]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_the_controller_is_found() {
    let bugs: &[(Planted, Emphasis, Expected)] = &[
        (Planted::Controller(ControllerBug::ElrKeepsUnprovenReplicas), Emphasis::Disks, &[IncompleteReplicaEligible]),
        (Planted::Controller(ControllerBug::StopProofNotChecked), Emphasis::Disks, &[IncompleteReplicaEligible]),
        (Planted::Controller(ControllerBug::ElrKeptAtMinInSync), Emphasis::Disks, &[IncompleteReplicaEligible]),
        (Planted::Controller(ControllerBug::PartitionEpochNotChecked), Emphasis::Stale, &[IncompleteReplicaEligible]),
        (Planted::Controller(ControllerBug::IneligibleReplicasAccepted), Emphasis::Stale, &[InvalidIsr]),
        (
            Planted::Controller(ControllerBug::UncleanElectionWithoutPermission),
            Emphasis::Disks,
            &[NeedlessUncleanElection],
        ),
        (Planted::Controller(ControllerBug::LostLogElected), Emphasis::Disks, &[LostLogElected]),
        (
            Planted::Controller(ControllerBug::ReassignmentCompletedEarly),
            Emphasis::Churn,
            &[AddedReplicaNotInSync, PartitionLeaderless],
        ),
        (Planted::Controller(ControllerBug::LogEndsIgnored), Emphasis::Disks, &[ShorterLogElected]),
    ];
    let is_listed = |bug: &ControllerBug| bugs.iter().any(|(listed, ..)| *listed == Planted::Controller(*bug));
    let unlisted: Vec<_> = ControllerBug::ALL.into_iter().filter(|bug| !is_listed(bug)).collect();
    assert_eq!(unlisted, [ControllerBug::LeaderEpochNotRaised], "the next test covers only this bug");
    find_planted_bugs(bugs);
}

/// No checker can see this bug, because the controller validates each record and stops before the record reaches the
/// metadata log. This test therefore shows that the product's own guard works.
#[test]
#[should_panic(expected = "the leader changes without a new leader epoch")]
fn the_controller_stops_instead_of_giving_one_leader_epoch_to_two_leaders() {
    let planted = Some(Planted::Controller(ControllerBug::LeaderEpochNotRaised));
    for seed in 0..100 {
        run(seed, &Profile { planted, ..Profile::with(seed, Emphasis::Restarts) }, false);
    }
}
