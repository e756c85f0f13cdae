// SPDX-License-Identifier: Apache-2.0
//! Random histories of whole clusters with tiered topics. `ODRADEK_TIERED_SEEDS=from..to` runs others, and also bounds the search
//! for planted bugs. `histories` has more variables.

use odradek_metadata::PlantedBug as ControllerBug;
use odradek_partition::PlantedBug as PartitionBug;
use odradek_replication::PlantedBug as ReplicationBug;
use odradek_server::planted::PlantedBug as ServerBug;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    AdoptionIncomplete, DamageWithoutFault, DeletedBeforeUpload, FalseOutOfRange, FormerLeaderCommitted,
    HeadBelowRemovalOffset, JobLost, LastCopyDeleted, LeaderBelowTieredEnd, LiveObjectDeleted, LiveObjectMissing,
    LogStartRoseWithoutReason, ObjectDeletedEarly, ProducerStateLost, RetentionStuck, SilentStall, SlowConsumerStarved,
    SnapshotIncomplete, StoreLinkWasted, SwitchDeletedLocalRecords, TieredOutcomeDiffers, TieredRecordsDiffer,
    TieredStateWentBack, TieredTransactionOpen, UnprovenOrphanDeleted, UploadedRecordUnreadable, UploadsStuck,
    WrongQueueCounts,
};
use odradek_sim::cluster::Emphasis::{Calm, Churn, Elections};
use odradek_sim::cluster::Planted::{Controller, Partition, Replication, Server, Tiering};
use odradek_sim::cluster::TieredWorkload::{Compacted, Queue, Records, Switches, Transactions};
use odradek_sim::cluster::{
    Emphasis, LocalRetention, PartialFault, Planted, Profile, QueueProfile, TieredProfile, TieredWorkload, run,
};
use odradek_tiering::PlantedBug as TieringBug;

use crate::histories::{Expected, check_all, check_long_run, check_reached, find_planted_bugs_in, seeds_of};

const SEEDS_VARIABLE: &str = "ODRADEK_TIERED_SEEDS";
/// Each workload runs at least twice.
const SEEDS: u64 = 14;

/// Each exemption, the check that it replaces, and its highest share of both in per cent.
const EXEMPTIONS: [(Happening, Happening, u64); 8] = [
    (Happening::LastingFaultExcused, Happening::LastingFaultChecked, 20),
    // 300 histories with lost objects needed it for 15 of 439 copies.
    (Happening::LastCopyExcused, Happening::LastCopyChecked, 10),
    (Happening::AdoptionExcused, Happening::ChainAdopted, 5),
    (Happening::OrphanKept, Happening::LiveObjectAtEnd, 10),
    (Happening::LateObjectKept, Happening::ObjectOfDeletedTopicRemoved, 20),
    (Happening::CompactedChainExcused, Happening::CompactedChainChecked, 75),
    (Happening::QueueExcused, Happening::QueueDrained, 10),
    (Happening::LeaderlessAtEnd, Happening::PartitionAtEnd, 3),
];

#[test]
fn random_histories_keep_tiered_records_readable_and_leave_only_live_objects() {
    let tallies = check_all((SEEDS_VARIABLE, SEEDS), Profile::of_tiered_seed, run, &[Happening::TIERED]);
    let others = [Happening::RecordsDeleted, Happening::Reassignment, Happening::LogDamaged, Happening::FolderLost];
    check_long_run(&tallies, &[Happening::TIERED_RARE, &others], &EXEMPTIONS);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..5 {
        let profile = Profile::of_tiered_seed(seed);
        let (first, second) = (run(seed, &profile, true), run(seed, &profile, true));
        let difference = first.trace.iter().zip(&second.trace).find(|(one, other)| one != other);
        assert_eq!(difference, None, "seed {seed}");
        assert_eq!(first, second, "seed {seed}");
    }
}

#[test]
fn a_cluster_on_restored_volumes_has_a_bucket_conflict_and_then_adopts_the_uploaded_records() {
    let expected = [Happening::ChainAdopted, Happening::RecordReadAfterRestore];
    check_all(("ODRADEK_ADOPTION_SEEDS", 1), with_restored_volumes, run, &[&expected]);
}

#[test]
fn a_cluster_on_restored_volumes_adopts_the_substitutes_of_lost_objects() {
    let profile_of = |seed| {
        let usual = with_lost_objects(seed);
        // Small groups are often lost with their lists, and the old volumes then have records that no substitute contains.
        let adjust = |tiered| TieredProfile {
            copies_volumes_after_ms: Some(1_500),
            group_size: 2,
            local_retention: LocalRetention::Bytes(6_000),
            ..tiered
        };
        Profile { tiered: usual.tiered.map(adjust), faults_ms: 5_000, ..usual }
    };
    check_all(("ODRADEK_LOST_OBJECT_SEEDS", 3), profile_of, run, &[&[Happening::SubstituteAdopted]]);
}

#[test]
fn histories_with_frequent_merges_keep_the_same_properties() {
    let profile_of = |seed| {
        let usual = Profile::of_tiered_seed(seed);
        Profile { tiered: usual.tiered.map(TieredProfile::with_frequent_merges), ..usual }
    };
    let expected = [Happening::ObjectsMerged, Happening::MergedInputRemoved];
    check_all(("ODRADEK_MERGE_SEEDS", 2), profile_of, run, &[&expected]);
}

#[test]
fn a_consumer_with_long_pauses_advances_in_a_remote_partition_beside_a_local_one() {
    check_all(("ODRADEK_SLOW_CONSUMER_SEEDS", 3), with_slow_consumer, run, &[&[Happening::SlowConsumerAdvanced]]);
}

#[test]
fn replicas_that_begin_later_than_others_copy_their_records_when_tiered_storage_is_switched_off() {
    let expected = [Happening::ReplicaBackfills, Happening::TieringSwitchedOff];
    let profiles = [with_switches, with_losses_during_switches, with_complete_leaders, with_switches];
    let profile_of = |seed: u64| profiles[seed as usize % profiles.len()](seed);
    let tallies = check_all(("ODRADEK_SWITCH_SEEDS", 4), profile_of, run, &[&expected]);
    check_reached(&tallies, 36, &[&[Happening::OnlyCopyLostPower]]);
}

#[test]
fn a_volume_that_is_restored_from_before_a_switch_off_copies_the_records_that_it_had_skipped() {
    let tallies = check_all(
        ("ODRADEK_SWITCH_RESTORE_SEEDS", 4),
        with_restores_after_switches,
        run,
        &[&[Happening::ReplicaBackfills]],
    );
    // One history in three restores a short replica.
    check_reached(&tallies, 24, &[&[Happening::RestoredReplicaBackfills]]);
}

#[test]
fn a_lasting_partial_fault_of_the_store_stops_no_other_work_and_is_reported() {
    let expected = [Happening::LastingFaultChecked, Happening::RefusalReported, Happening::SlowUplinkUsed];
    let profile_of = |seed| with_lasting_fault(seed, PartialFault::ALL[seed as usize % PartialFault::ALL.len()]);
    check_all(("ODRADEK_LASTING_FAULT_SEEDS", PartialFault::ALL.len() as u64), profile_of, run, &[&expected]);
}

#[test]
fn records_of_lost_objects_are_uploaded_again_before_their_replicas_move() {
    let expected = [Happening::SubstituteUploaded, Happening::LastCopyChecked, Happening::ObjectStaysLost];
    check_all(("ODRADEK_LOST_OBJECT_SEEDS", 3), with_lost_objects, run, &[&expected]);
}

#[test]
fn records_of_lost_objects_are_read_from_the_inputs_of_their_merges() {
    let profile_of = |seed| quiet(seed, Records, Calm, TieredProfile::with_lost_merges);
    // Only about one history in three reads an input.
    check_all(("ODRADEK_LOST_OBJECT_SEEDS", 10), profile_of, run, &[&[Happening::MergedInputRead]]);
}

/// About one history in twenty needs an approval.
#[test]
fn records_of_lost_objects_leave_earlier_ones_readable_although_the_leader_changes() {
    let profile_of = |seed| {
        let adjust = |tiered| TieredProfile {
            loses_objects: true,
            group_size: 3,
            upload_interval_ms: 500,
            local_retention: LocalRetention::Bytes(0),
            ..tiered
        };
        Profile { faults_ms: 12_000, ..quiet(seed, Records, Elections, adjust) }
    };
    check_all(("ODRADEK_LOST_OBJECT_SEEDS", 3), profile_of, run, &[&[Happening::ObjectLost]]);
}

/// A history in which only the network and the store fail, and nothing deletes records. `adjust` adds what a bug needs.
fn quiet(
    seed: u64,
    workload: TieredWorkload,
    emphasis: Emphasis,
    adjust: fn(TieredProfile) -> TieredProfile,
) -> Profile {
    let usual = Profile::with_tiering(seed, workload, emphasis);
    let simplify = |tiered: TieredProfile| TieredProfile {
        upload_interval_ms: 150,
        request_faults: 10,
        has_short_pages: false,
        damages_objects: false,
        lost_proposals: 0,
        loses_all_power: false,
        diverges: false,
        ..tiered
    };
    let tiered = usual.tiered.map(simplify).map(adjust);
    Profile { tiered, pause_ms: (60_000, 60_000), retention: false, deletes_records: false, ..usual }
}

fn with_slow_store(seed: u64) -> Profile {
    quiet(seed, Records, Calm, |tiered| TieredProfile {
        store_latency_ms: 100,
        local_retention: LocalRetention::Bytes(0),
        ..tiered
    })
}

/// Only the active segments stay on the volumes.
fn with_slow_consumer(seed: u64) -> Profile {
    let adjust =
        |tiered| TieredProfile { has_slow_consumer: true, local_retention: LocalRetention::Bytes(1), ..tiered };
    quiet(seed, Records, Calm, adjust)
}

/// Small objects soon make a backlog, and take all places for uploads.
fn with_lasting_fault(seed: u64, fault: PartialFault) -> Profile {
    let adjust = |tiered| TieredProfile { object_bytes: 500, local_retention: LocalRetention::Bytes(1), ..tiered };
    Profile { faults_ms: 3_000, ..quiet(seed, Records, Calm, adjust) }.with_lasting_fault(fault)
}

fn with_slow_uplink(seed: u64) -> Profile {
    with_lasting_fault(seed, PartialFault::SlowUplink)
}

fn with_denied_topic(seed: u64) -> Profile {
    with_lasting_fault(seed, PartialFault::DeniedTopic)
}

fn with_archived_object(seed: u64) -> Profile {
    with_lasting_fault(seed, PartialFault::ArchivedObject)
}

fn with_retention(seed: u64) -> Profile {
    Profile { retention: true, ..quiet(seed, Records, Calm, |tiered| tiered) }
}

fn with_merges(seed: u64) -> Profile {
    quiet(seed, Records, Calm, TieredProfile::with_frequent_merges)
}

fn with_new_replicas(seed: u64) -> Profile {
    quiet(seed, Records, Churn, |tiered| tiered)
}

/// New replicas begin at the tiered end, while the others keep some uploaded records.
fn with_switches(seed: u64) -> Profile {
    let adjust = |tiered| TieredProfile { local_retention: LocalRetention::Bytes(6_000), ..tiered };
    let profile = quiet(seed, Switches, Churn, adjust);
    if seed % 3 == 2 { profile.with_switched_transactions() } else { profile }
}

/// The first replicas keep all records, and the others are moved rarely enough for a snapshot to have the same replicas later.
fn with_restores_after_switches(seed: u64) -> Profile {
    let usual = with_switches(seed);
    let adjust =
        |tiered| TieredProfile { starts_tiered: true, local_retention: LocalRetention::Millis(600_000), ..tiered };
    Profile { tiered: usual.tiered.map(adjust), restores: true, faults_ms: 24_000, admin_ms: (300, 2_000), ..usual }
}

/// Logs and whole volumes are lost while replicas of different lengths complete each other.
fn with_losses_during_switches(seed: u64) -> Profile {
    let usual = with_switches(seed);
    Profile {
        emphasis: Emphasis::Disks,
        pause_ms: (300, 1_500),
        faults_ms: 14_000,
        deletes_records: seed.is_multiple_of(2),
        ..usual
    }
}

/// The first replicas keep all records, so a switch off does not wait for a short replica until its last step.
fn with_complete_leaders(seed: u64) -> Profile {
    let usual = with_switches(seed);
    let adjust =
        |tiered| TieredProfile { starts_tiered: true, local_retention: LocalRetention::Millis(600_000), ..tiered };
    Profile { tiered: usual.tiered.map(adjust), admin_ms: (500, 2_500), faults_ms: 14_000, ..usual }
}

/// Only moves delete local records.
fn with_lost_objects(seed: u64) -> Profile {
    let adjust =
        |tiered| TieredProfile { loses_objects: true, local_retention: LocalRetention::Millis(600_000), ..tiered };
    quiet(seed, if seed.is_multiple_of(2) { Records } else { Transactions }, Churn, adjust)
}

fn with_lost_lists(seed: u64) -> Profile {
    let adjust = |tiered| TieredProfile {
        loses_objects: true,
        object_bytes: 500,
        group_size: 3,
        expires_by_time: false,
        ..tiered
    };
    Profile { retention: true, ..quiet(seed, Records, Calm, adjust) }
}

fn with_lost_proposals(seed: u64) -> Profile {
    quiet(seed, Records, Calm, |tiered| TieredProfile { lost_proposals: 100, ..tiered })
}

/// Deposed leaders keep uploading, which leads to late proposals and to orphans.
fn with_deposed_leaders(seed: u64) -> Profile {
    let adjust = |tiered| TieredProfile { store_latency_ms: 40, repeated_proposals: 300, ..tiered };
    Profile { faults_ms: 20_000, ..quiet(seed, Records, Elections, adjust) }
}

fn with_small_objects(seed: u64) -> Profile {
    quiet(seed, Transactions, Calm, |tiered| TieredProfile { object_bytes: 300, ..tiered })
}

fn with_compaction(seed: u64) -> Profile {
    let profile = quiet(seed, Compacted, Calm, |tiered| TieredProfile { object_bytes: 1_000, ..tiered });
    Profile { faults_ms: 12_000, admin_ms: (60_000, 60_000), ..profile }
}

/// The active segment is uploaded but never fsynced, and some objects are on their way whenever the power fails.
fn with_power_losses(seed: u64, workload: TieredWorkload) -> Profile {
    let adjust = |tiered| TieredProfile {
        loses_all_power: true,
        object_bytes: 300,
        store_latency_ms: 40,
        local_retention: LocalRetention::Bytes(6_000),
        ..tiered
    };
    Profile { flushes: false, faults_ms: 20_000, admin_ms: (60_000, 60_000), ..quiet(seed, workload, Calm, adjust) }
}

fn with_lost_records(seed: u64) -> Profile {
    with_power_losses(seed, Records)
}

fn with_lost_markers(seed: u64) -> Profile {
    with_power_losses(seed, Transactions)
}

fn with_restored_volumes(seed: u64) -> Profile {
    let adjust = |tiered| TieredProfile { copies_volumes_after_ms: Some(1_500), ..tiered };
    Profile { faults_ms: 3_000, ..quiet(seed, Records, Calm, adjust) }
}

fn with_delayed_jobs(seed: u64) -> Profile {
    let profile = quiet(seed, Queue, Calm, |tiered| tiered);
    let adjust = |queue| QueueProfile { has_delays: true, resets: false, diverges: false, ..queue };
    Profile { queue: profile.queue.map(adjust), ..profile }
}

/// A planted bug, the histories that suit it, and the violations that count as finding it.
type Search = (Planted, fn(u64) -> Profile, Expected);

const SEARCHES: &[Search] = &[
    (Partition(PartitionBug::LogStartFromLocalLog), with_slow_store, &[LogStartRoseWithoutReason, FalseOutOfRange]),
    (Partition(PartitionBug::LeadsBelowTieredEnd), with_lost_records, &[LeaderBelowTieredEnd, TieredRecordsDiffer]),
    (Partition(PartitionBug::RestartWithoutMarkers), with_lost_markers, &[TieredTransactionOpen, TieredOutcomeDiffers]),
    (Partition(PartitionBug::RestartWithoutProducers), with_new_replicas, &[ProducerStateLost]),
    (Partition(PartitionBug::SegmentDeletedBeforeCommit), with_slow_store, &[DeletedBeforeUpload]),
    (Controller(ControllerBug::TieredEpochUnchecked), with_deposed_leaders, &[FormerLeaderCommitted]),
    (Controller(ControllerBug::TieredVersionUnchecked), with_deposed_leaders, &[TieredStateWentBack]),
    (Tiering(TieringBug::CommitBeforePut), with_slow_store, &[LiveObjectMissing]),
    // The leader rejects its own objects, since they do not continue the chain.
    (Tiering(TieringBug::BaseFromFirstBatch), with_compaction, &[UploadsStuck]),
    (Tiering(TieringBug::UploadAboveStableOffset), with_small_objects, &[TieredTransactionOpen, TieredOutcomeDiffers]),
    (Tiering(TieringBug::AbortedMissingFromFooter), with_small_objects, &[TieredOutcomeDiffers]),
    (Tiering(TieringBug::ProposalNotRepeated), with_lost_proposals, &[UploadsStuck]),
    (Tiering(TieringBug::TimeoutIgnoresProgress), with_slow_uplink, &[StoreLinkWasted]),
    // Such an upload is not reported either.
    (Tiering(TieringBug::FailingUploadKeepsPlace), with_denied_topic, &[UploadsStuck, SilentStall]),
    (Tiering(TieringBug::FailingReadUnreported), with_archived_object, &[SilentStall]),
    (Tiering(TieringBug::ChainContinuedBelowRemovalOffset), with_compaction, &[HeadBelowRemovalOffset]),
    (Tiering(TieringBug::SwitchIgnoresFollowers), with_switches, &[SwitchDeletedLocalRecords]),
    (Tiering(TieringBug::DisabledBeforeBackfill), with_switches, &[LogStartRoseWithoutReason]),
    (
        Controller(ControllerBug::OutdatedSurveyAccepted),
        with_complete_leaders,
        &[LogStartRoseWithoutReason, DamageWithoutFault],
    ),
    (
        Replication(ReplicationBug::SkippedRecordsTakenForDeleted),
        with_restores_after_switches,
        &[LogStartRoseWithoutReason],
    ),
    (Tiering(TieringBug::RepeatedLoadNotAwaited), with_slow_consumer, &[SlowConsumerStarved]),
    (Tiering(TieringBug::LastCopyDiscarded), with_lost_objects, &[LastCopyDeleted]),
    (Tiering(TieringBug::RetentionAwaitsLostList), with_lost_lists, &[RetentionStuck]),
    (Tiering(TieringBug::DeletesByLiveMetadata), with_retention, &[ObjectDeletedEarly, SnapshotIncomplete]),
    (Tiering(TieringBug::DeletesMergedInputsEarly), with_merges, &[ObjectDeletedEarly, SnapshotIncomplete]),
    (Tiering(TieringBug::DeletesByUnreadableList), with_deposed_leaders, &[LiveObjectDeleted]),
    (Tiering(TieringBug::DeletesUnprovenOrphan), with_lost_records, &[UnprovenOrphanDeleted]),
    (
        Tiering(TieringBug::AdoptionOnlyEndsConflict),
        with_restored_volumes,
        &[UploadedRecordUnreadable, AdoptionIncomplete],
    ),
    // A lost job is first missing from the counts, unless the checker knows only a range for them.
    (Server(ServerBug::PendingTakenForEmpty), with_delayed_jobs, &[JobLost, WrongQueueCounts]),
];

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_of_tiered_storage_is_found() {
    let profile_of = |seed: u64, bug: Planted, is_planted: bool| {
        let (_, suitable, _) = SEARCHES.iter().find(|(listed, ..)| *listed == bug).expect("the bug is listed");
        Profile { planted: is_planted.then_some(bug), ..suitable(seed) }
    };
    let bugs = SEARCHES.iter().map(|&(bug, _, expected)| (bug, expected));
    find_planted_bugs_in(&seeds_of(SEEDS_VARIABLE, 300), bugs, profile_of, run);
}
