// SPDX-License-Identifier: Apache-2.0
//! Random histories in which a cluster or a topic is lost, and restored from the bucket. `ODRADEK_BACKUP_SEEDS=from..to` runs
//! others, and also bounds the search for planted bugs. `histories` has more variables.

use odradek_log::PlantedBug as LogBug;
use odradek_metadata::PlantedBug as ControllerBug;
use odradek_partition::PlantedBug as PartitionBug;
use odradek_server::planted::PlantedBug as ServerBug;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    ClientAdmittedEarly, ClientStuck, DeletedKeyRestored, GroupSkipsRecords, HangingTransaction, LeaderEpochReused,
    ProducerIdReused, RecoveryPointMissed, RestoreFailed, RestoredRecordMissing, RestoredRecordsDiffer,
    ResultsNotExact, SnapshotIncomplete, TransactionIncomplete, UncommittedRecordRead, WrongMomentRestored,
};
use odradek_sim::cluster::Planted::{Controller, Log, Partition, Server, Tiering, Transactions as Coordinator};
use odradek_sim::cluster::TieredWorkload::{Records, Transactions};
use odradek_sim::cluster::{
    BackupProfile, Emphasis, LocalRetention, Planted, Profile, RestoreTarget, TieredProfile, TieredWorkload, run,
};
use odradek_tiering::PlantedBug as TieringBug;
use odradek_transactions::PlantedBug as TransactionBug;

use crate::histories::{Expected, check_all, check_long_run, find_planted_bugs_in, seeds_of};

const SEEDS_VARIABLE: &str = "ODRADEK_BACKUP_SEEDS";
/// Each workload runs twice, and each ending at least once.
const SEEDS: u64 = 10;

/// Each exemption, the check that it replaces, and its highest share of both in per cent.
const EXEMPTIONS: [(Happening, Happening, u64); 6] = [
    (Happening::RestoredKeysExcused, Happening::RestoredKeysChecked, 5),
    (Happening::RestoredOutcomesExcused, Happening::RestoredOutcomesChecked, 5),
    (Happening::RestoredStreamExcused, Happening::RestoredStreamChecked, 30),
    (Happening::CutOutcomesExcused, Happening::CutOutcomesChecked, 5),
    (Happening::CutIncomplete, Happening::CutChecked, 2),
    (Happening::TopicNotKept, Happening::TopicRestored, 30),
];

#[test]
fn random_histories_restore_a_prefix_that_reaches_the_recovery_point() {
    let tallies = check_all((SEEDS_VARIABLE, SEEDS), Profile::of_backup_seed, run, &[Happening::BACKUP]);
    check_long_run(&tallies, &[Happening::BACKUP_RARE], &EXEMPTIONS);
}

#[test]
fn histories_with_frequent_merges_restore_the_same() {
    let profile_of = |seed| {
        let usual = Profile::of_backup_seed(seed);
        let tiered = usual.tiered.map(|tiered| TieredProfile { starts_tiered: false, ..tiered.with_frequent_merges() });
        // A flush uploads much less often than a tiered partition, so these histories are longer.
        Profile { tiered, faults_ms: 15_000, retention: false, ..usual }
    };
    check_all(("ODRADEK_MERGE_SEEDS", 3), profile_of, run, &[&[Happening::BackupMerged]]);
}

#[test]
fn a_restore_keeps_the_substitutes_and_the_intact_neighbours_of_lost_objects() {
    let profile_of = |seed: u64| {
        let adjust = |tiered| TieredProfile {
            starts_tiered: true,
            loses_objects: true,
            object_bytes: 1_500,
            group_size: 3,
            local_retention: LocalRetention::Bytes(6_000),
            ..tiered
        };
        let usual = quiet(seed, if seed.is_multiple_of(2) { Records } else { Transactions }, adjust);
        Profile {
            backup: usual.backup.map(|backup| BackupProfile { cuts_transaction: false, ..backup }),
            faults_ms: 8_000,
            ..usual
        }
    };
    let expected = [Happening::ReportedLossChecked, Happening::SubstituteRestored];
    check_all(("ODRADEK_LOST_OBJECT_SEEDS", 4), profile_of, run, &[&expected]);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    // This history restores a cluster with transactions, and then deletes a topic.
    let (seed, profile) = (11, Profile::of_backup_seed(11));
    let (first, second) = (run(seed, &profile, true), run(seed, &profile, true));
    assert_eq!(first.trace.iter().zip(&second.trace).find(|(one, other)| one != other), None);
    assert_eq!(first, second);
}

/// A history without tiered topics, in which only the network and the store fail, and nothing deletes records.
fn quiet(seed: u64, workload: TieredWorkload, adjust: fn(TieredProfile) -> TieredProfile) -> Profile {
    let usual = Profile::with_backup(seed, workload, Emphasis::Calm);
    let simplify = |tiered: TieredProfile| TieredProfile {
        starts_tiered: false,
        loses_all_power: false,
        diverges: false,
        ..tiered
    };
    Profile {
        tiered: usual.tiered.map(simplify).map(adjust),
        backup: usual.backup.map(|backup| BackupProfile {
            interruptions: 0,
            loses_power_afterwards: false,
            loses_volume: false,
            long_outage_ms: None,
            delays_download: false,
            late_steps: 0,
            ..backup
        }),
        pause_ms: (60_000, 60_000),
        admin_ms: (60_000, 60_000),
        retention: false,
        deletes_records: false,
        flushes: false,
        ..usual
    }
}

fn with_records(seed: u64) -> Profile {
    quiet(seed, Records, |tiered| tiered)
}

/// Uploads fall behind the flushes and the cleaner.
fn with_slow_store(seed: u64) -> Profile {
    let adjust = |tiered| TieredProfile { object_bytes: 1_000, store_latency_ms: 40, request_faults: 100, ..tiered };
    Profile { faults_ms: 12_000, ..quiet(seed, Records, adjust) }
}

/// The chain gets the values of many keys. Then the cleaner removes their tombstones before any object contains them.
/// A broker builds up to 16 objects ahead even during an outage, so they have to be small.
fn with_long_outage(seed: u64) -> Profile {
    let reliable = |tiered| TieredProfile { object_bytes: 500, store_latency_ms: 0, request_faults: 0, ..tiered };
    let profile = quiet(seed, Records, reliable);
    let backup = profile.backup.map(|backup| BackupProfile { long_outage_ms: Some((3_000, 7_000)), ..backup });
    Profile { backup, faults_ms: 12_000, ..profile }
}

fn with_delayed_download(seed: u64) -> Profile {
    let profile = quiet(seed, Records, |tiered| TieredProfile { store_latency_ms: 5, request_faults: 0, ..tiered });
    Profile { backup: profile.backup.map(|backup| BackupProfile { delays_download: true, ..backup }), ..profile }
}

fn with_lost_records(seed: u64) -> Profile {
    Profile { faults_ms: 12_000, ..quiet(seed, Records, |tiered| TieredProfile { loses_all_power: true, ..tiered }) }
}

/// Small objects end in the middle of transactions.
fn with_transactions(seed: u64) -> Profile {
    quiet(seed, Transactions, |tiered| TieredProfile { object_bytes: 300, ..tiered })
}

/// The stream runs, and the history is long enough for many cuts.
fn with_stream(seed: u64, pauses: u64) -> Profile {
    let profile = quiet(seed, Transactions, |tiered| TieredProfile { request_faults: 0, ..tiered });
    let adjust = |backup| BackupProfile { processor_pauses: Some(pauses), cuts_transaction: false, ..backup };
    Profile { backup: profile.backup.map(adjust), faults_ms: 12_000, ..profile }
}

/// Transactions commit between two steps of a cut.
fn with_slow_network(seed: u64) -> Profile {
    Profile { latency_ms: (2, 20), ..with_stream(seed, 0) }
}

/// A group reads and commits new records between two stages of a cut.
fn with_late_steps_and_records(seed: u64) -> Profile {
    let profile = with_records(seed);
    let backup = profile.backup.map(|backup| BackupProfile { late_steps: 300, ..backup });
    Profile { backup, faults_ms: 12_000, ..profile }
}

fn with_late_markers(seed: u64) -> Profile {
    Profile { late_transaction_writes: (0, 100), ..with_stream(seed, 0) }
}

/// Late steps delay a cut until the hold of the commits breaks.
fn with_late_steps(seed: u64) -> Profile {
    let profile = with_stream(seed, 0);
    Profile {
        backup: profile.backup.map(|backup| BackupProfile { late_steps: 700, ..backup }),
        faults_ms: 20_000,
        ..profile
    }
}

/// Open transactions delay the upload of a cut until a trim no longer waits.
fn with_long_transactions(seed: u64) -> Profile {
    with_stream(seed, 150)
}

/// Merges and retention make objects expire, while older cuts still need them.
fn with_history(seed: u64, history_ms: u64, sparse_history_ms: u64) -> Profile {
    let profile = quiet(seed, Records, TieredProfile::with_frequent_merges);
    let backup = profile.backup.map(|backup| BackupProfile { history_ms, sparse_history_ms, ..backup });
    Profile { backup, retention: true, faults_ms: 15_000, ..profile }
}

fn with_dense_history(seed: u64) -> Profile {
    with_history(seed, 6_000, 0)
}

fn with_sparse_history(seed: u64) -> Profile {
    with_history(seed, 0, 10_000)
}

/// The store fails often enough to outlast the retries of a request.
fn with_name(seed: u64) -> Profile {
    let profile = quiet(seed, Records, |tiered| TieredProfile { request_faults: 100, ..tiered });
    let adjust = |backup| BackupProfile { has_name: true, target: RestoreTarget::NewestCut, ..backup };
    Profile { backup: profile.backup.map(adjust), ..profile }
}

fn with_power_loss_afterwards(seed: u64) -> Profile {
    let profile = with_records(seed);
    Profile { backup: profile.backup.map(|backup| BackupProfile { loses_power_afterwards: true, ..backup }), ..profile }
}

fn with_deleted_topic(seed: u64) -> Profile {
    let profile = with_records(seed);
    let adjust = |backup| BackupProfile { cluster_restores: 0, restores_topic_after_ms: Some(4_000), ..backup };
    Profile { backup: profile.backup.map(adjust), ..profile }
}

/// A planted bug, the histories that suit it, and the violations that count as finding it.
type Search = (Planted, fn(u64) -> Profile, Expected);

/// A torn transaction shows in its own records, or in the results of the stream.
const TORN: Expected = &[TransactionIncomplete, ResultsNotExact];

const SEARCHES: &[Search] = &[
    (Controller(ControllerBug::RestoreKeepsEpochs), with_records, &[LeaderEpochReused]),
    (Controller(ControllerBug::DownloadedByOneReplica), with_delayed_download, &[RestoredRecordMissing]),
    (Tiering(TieringBug::BackupContinuedBelowRemovalOffset), with_long_outage, &[DeletedKeyRestored]),
    (Tiering(TieringBug::BackupCommittedBelowCompactedEnd), with_slow_store, &[RestoredRecordMissing]),
    (Tiering(TieringBug::DivergedBackupContinued), with_lost_records, &[RestoredRecordsDiffer]),
    (Tiering(TieringBug::CutWithoutHold), with_slow_network, TORN),
    (Coordinator(TransactionBug::HoldIgnoresMissingMarkers), with_late_markers, TORN),
    (Tiering(TieringBug::CutNotesPositionsLast), with_late_steps_and_records, &[GroupSkipsRecords]),
    (Tiering(TieringBug::CutAtStableOffset), with_transactions, TORN),
    (Tiering(TieringBug::CutIgnoresBrokenHold), with_late_steps, TORN),
    (Tiering(TieringBug::CutIgnoresCompaction), with_slow_store, &[RestoredRecordMissing]),
    (Tiering(TieringBug::CutFollowsLogStart), with_long_transactions, &[ResultsNotExact]),
    (Tiering(TieringBug::CutNotApplied), with_transactions, &[WrongMomentRestored]),
    (Tiering(TieringBug::CutCommitsOpenTransactions), with_transactions, &[UncommittedRecordRead]),
    (Tiering(TieringBug::RecoveryPointUncovered), with_slow_store, &[RecoveryPointMissed]),
    (Tiering(TieringBug::HistoryIgnored), with_dense_history, &[SnapshotIncomplete]),
    (Tiering(TieringBug::SparseCutsIgnored), with_sparse_history, &[SnapshotIncomplete]),
    (Tiering(TieringBug::DeletesKeptTopic), with_deleted_topic, &[RestoreFailed]),
    (Tiering(TieringBug::RestoreSkipsLowering), with_records, &[GroupSkipsRecords]),
    (Tiering(TieringBug::RestoreKeepsProducerIds), with_records, &[ProducerIdReused]),
    (Tiering(TieringBug::FailedSearchFindsNoBackup), with_name, &[RestoreFailed]),
    (Partition(PartitionBug::DownloadWithoutMarkers), with_transactions, &[HangingTransaction]),
    (Partition(PartitionBug::DownloadCommitsAborted), with_transactions, &[UncommittedRecordRead]),
    (Partition(PartitionBug::DownloadNotFlushed), with_power_loss_afterwards, &[RestoredRecordMissing]),
    (Log(LogBug::InheritedBatchesHaveDuplicates), with_deleted_topic, &[RestoredRecordMissing, ClientStuck]),
    (Server(ServerBug::ClientsDuringRestore), with_records, &[ClientAdmittedEarly]),
];

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_backups_is_found() {
    let profile_of = |seed: u64, bug: Planted, is_planted: bool| {
        let (_, suitable, _) = SEARCHES.iter().find(|(listed, ..)| *listed == bug).expect("the bug is listed");
        Profile { planted: is_planted.then_some(bug), ..suitable(seed) }
    };
    let bugs = SEARCHES.iter().map(|&(bug, _, expected)| (bug, expected));
    find_planted_bugs_in(&seeds_of(SEEDS_VARIABLE, 300), bugs, profile_of, run);
}
