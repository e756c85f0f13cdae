// SPDX-License-Identifier: Apache-2.0
//! Random histories of clusters that mirror a model of another cluster. `ODRADEK_MIRROR_SEEDS=from..to` runs others. `histories`
//! has more variables.

use odradek_metadata::PlantedBug as Controller;
use odradek_mirroring::PlantedBug as Mirror;
use odradek_partition::PlantedBug as Partition;
use odradek_replication::PlantedBug as Replication;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    CommittedRecordLost, CopiedIntoWritableTopic, CopyDeletedEarly, CopyHasGap, FailureWithoutCause,
    ForeignRecordCopied, ForeignSettingsCopied, HangingTransaction, HistoriesMixed, MirrorNotCharged, MirrorStuck,
    MirrorWritable, ProducerIdReused, PromotionLostOffsets, PromotionLostRecords, RetentionDeletedTooMuch,
    SourceProducerKept, SyncPointTooLate, WorkSkipped, WrongOutcomeCopied, WrongTopicReused,
};
use odradek_sim::cluster::{Emphasis, MirrorEnding, MirrorProfile, Planted, Profile, ReusedTopic, run};

use crate::histories::{Expected, check_all, check_long_run};

/// Each emphasis runs twice.
const SEEDS: u64 = 14;

/// Each exemption, the check that it replaces, and its highest share of both in per cent.
const EXEMPTIONS: [(Happening, Happening, u64); 3] = [
    (Happening::MixedHistoriesExcused, Happening::SingleHistoryCopied, 3),
    (Happening::CopiedOffsetExcused, Happening::CopiedOffsetChecked, 20),
    (Happening::CatchingUpExcused, Happening::MirrorCaughtUp, 5),
];

#[test]
fn a_mirror_copies_one_history_and_a_promotion_loses_nothing() {
    let tallies = check_all(("ODRADEK_MIRROR_SEEDS", SEEDS), Profile::of_mirror_seed, run, &[Happening::MIRRORS]);
    check_long_run(&tallies, &[Happening::MIRROR_RARE], &EXEMPTIONS);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let profile = Profile::of_mirror_seed(2);
    assert_eq!(run(2, &profile, true), run(2, &profile, true));
}

/// Looks for each bug in histories whose source has only the faults that `adjust` adds. Leaders rarely move here,
/// since each new leader compares its log, and starts the quiet time of a promotion again.
fn find_planted_bugs(adjust: fn(MirrorProfile) -> MirrorProfile, bugs: &[(Planted, Expected)]) {
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_mirror(seed, Emphasis::Faultless);
        let mirror = profile.mirror.map(|mirror| adjust(mirror.without_source_faults()));
        Profile { planted: is_planted.then_some(bug), mirror, admin_ms: (4_000, 8_000), ..profile }
    };
    crate::histories::find_planted_bugs(bugs.iter().copied(), profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_a_changed_source_is_found() {
    let find = |adjust, bug, expected| find_planted_bugs(adjust, &[(Planted::Mirror(bug), expected)]);
    find(|mirror| MirrorProfile { restores: 20, ..mirror }, Mirror::NoComparison, &[HistoriesMixed]);
    find(
        |mirror| MirrorProfile { unclean_elections: 30, hides_leader_epochs: true, ..mirror },
        Mirror::DivergingEpochIgnored,
        &[HistoriesMixed],
    );
    find(|mirror| MirrorProfile { recreations: 40, ..mirror }, Mirror::TopicIdIgnored, &[ForeignRecordCopied]);
    find(
        |mirror| MirrorProfile { restores: 20, rising_starts: 200, ..mirror },
        Mirror::UnprovenRecordsKept,
        &[HistoriesMixed],
    );
    find(
        |mirror| MirrorProfile { restores: 20, ..mirror },
        Mirror::CompactedHistoryBelieved,
        &[HistoriesMixed, HangingTransaction, WrongOutcomeCopied],
    );
    find(|mirror| MirrorProfile { restores: 20, outages: 12, ..mirror }, Mirror::WarningNotAwaited, &[HistoriesMixed]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_topics_and_settings_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Planted::Mirror(Mirror::NewPartitionsIgnored), &[MirrorStuck]),
        (Planted::Mirror(Mirror::NewSettingsIgnored), &[MirrorStuck]),
        (Planted::Replication(Replication::MirrorAppliesRetention), &[RetentionDeletedTooMuch]),
        (Planted::Controller(Controller::MirrorWithoutAccount), &[MirrorNotCharged]),
    ];
    find_planted_bugs(|mirror| MirrorProfile { has_short_retention: true, ends_after_ms: None, ..mirror }, bugs);
    let bug = (Planted::Mirror(Mirror::SettingsOfNamesakeCopied), &[ForeignSettingsCopied] as Expected);
    find_planted_bugs(
        |mirror| MirrorProfile { recreations: 40, policy_changes: 200, slow_listings: 400, ..mirror },
        &[bug],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_outdated_responses_of_the_source_is_found() {
    let find = |adjust, bug| find_planted_bugs(adjust, &[(Planted::Mirror(bug), &[SyncPointTooLate, WorkSkipped])]);
    find(
        |mirror| MirrorProfile { has_lagging_leaders: true, hides_leader_epochs: false, pauses: 8, ..mirror },
        Mirror::LowHighWatermarkBelieved,
    );
    find(
        |mirror| MirrorProfile { brokers: 3, cut_offs: 20, slow_lookups: 200, hides_leader_epochs: false, ..mirror },
        Mirror::CutOffLeaderBelieved,
    );
    find(|mirror| MirrorProfile { slow_listings: 400, ..mirror }, Mirror::SyncPointAheadOfListing);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_a_lookup_during_an_election_is_found() {
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_mirror(seed, Emphasis::Faultless);
        let mirror = profile.mirror.map(|mirror| MirrorProfile {
            brokers: 3,
            cut_offs: 15,
            slow_lookups: 150,
            hides_leader_epochs: false,
            ends_after_ms: None,
            ..mirror.without_source_faults()
        });
        Profile { planted: is_planted.then_some(bug), mirror, admin_ms: (50, 200), ..profile }
    };
    let bug = (Planted::Mirror(Mirror::EarlierLookupBelieved), &[FailureWithoutCause] as Expected);
    crate::histories::find_planted_bugs([bug], profile_of, run);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_deleted_records_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Planted::Mirror(Mirror::GapWithoutDeletion), &[CopyHasGap, WrongOutcomeCopied]),
        (Planted::Mirror(Mirror::GapWithoutClearing), &[HangingTransaction]),
        (Planted::Mirror(Mirror::DeletionNotDelayed), &[CopyDeletedEarly]),
    ];
    find_planted_bugs(|mirror| MirrorProfile { rising_starts: 80, outages: 12, ..mirror }, bugs);
    let bug = (Planted::Mirror(Mirror::MissingMarkerIgnored), &[HangingTransaction, WrongOutcomeCopied] as Expected);
    find_planted_bugs(|mirror| MirrorProfile { outages: 12, pauses: 8, ..mirror }, &[bug]);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_the_sync_point_and_promotions_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Planted::Mirror(Mirror::SyncPointIgnoresTransactions), &[SyncPointTooLate, WorkSkipped]),
        (Planted::Mirror(Mirror::GroupsAheadOfSyncPoint), &[WorkSkipped]),
        (Planted::Mirror(Mirror::PromotionWithoutGroups), &[PromotionLostOffsets]),
        (Planted::Mirror(Mirror::PromotionWithoutWaiting), &[PromotionLostRecords]),
    ];
    let with_late_markers = |mirror| MirrorProfile {
        ending: MirrorEnding::Promotion,
        ends_after_ms: Some(6_000),
        marker_delay_ms: 5_000,
        ..mirror
    };
    find_planted_bugs(with_late_markers, bugs);
    let bug = (Planted::Mirror(Mirror::ShareGroupsNotCopied), &[PromotionLostOffsets, MirrorStuck] as Expected);
    find_planted_bugs(|mirror| MirrorProfile { has_share_group: true, has_old_versions: false, ..mirror }, &[bug]);
    let bug = (Planted::Mirror(Mirror::UnstableOffsetsCopied), &[PromotionLostOffsets] as Expected);
    find_planted_bugs(
        |mirror| MirrorProfile {
            ending: MirrorEnding::Promotion,
            ends_after_ms: Some(4_000),
            marker_delay_ms: 100,
            ..mirror
        },
        &[bug],
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_the_beginning_and_the_end_is_found() {
    let bugs: &[(Planted, Expected)] = &[
        (Planted::Mirror(Mirror::CheckAlwaysPasses), &[WrongTopicReused]),
        (Planted::Partition(Partition::MirrorEndWithoutClearing), &[SourceProducerKept, CommittedRecordLost]),
        (Planted::Partition(Partition::MirrorEndWithoutAborts), &[WrongOutcomeCopied, HangingTransaction]),
        (Planted::Controller(Controller::MirrorEndKeepsEpoch), &[MirrorWritable, CopiedIntoWritableTopic, MirrorStuck]),
        (Planted::Controller(Controller::DeletedMirrorEndsTopics), &[MirrorWritable]),
        (Planted::Controller(Controller::FailoverKeepsProducerIds), &[ProducerIdReused]),
    ];
    let with_failover = |mirror| MirrorProfile {
        ending: MirrorEnding::Failover,
        ends_after_ms: Some(8_000),
        reused: Some(ReusedTopic::Written),
        ..mirror
    };
    find_planted_bugs(with_failover, bugs);
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_a_lost_ending_is_found() {
    let expected: Expected = &[SourceProducerKept, CommittedRecordLost, WrongOutcomeCopied, HangingTransaction];
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_mirror(seed, Emphasis::Restarts);
        let (ending, ends_after_ms) = (MirrorEnding::Failover, Some(8_000));
        let mirror =
            profile.mirror.map(|mirror| MirrorProfile { ending, ends_after_ms, ..mirror.without_source_faults() });
        Profile { planted: is_planted.then_some(bug), mirror, ..profile }
    };
    crate::histories::find_planted_bugs(
        [(Planted::Partition(Partition::MirrorEndNotRepeated), expected)],
        profile_of,
        run,
    );
}

#[test]
#[ignore = "minutes: make sim-mistakes"]
fn every_planted_bug_about_restored_mirrors_is_found() {
    let bugs: [(Planted, Expected); _] = [
        (Planted::Controller(Controller::RestoredMirrorUnchecked), &[WrongTopicReused]),
        (Planted::Partition(Partition::MirrorDownloadWritesMarkers), &[WrongOutcomeCopied, FailureWithoutCause]),
    ];
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile::with_restored_mirror(seed, Emphasis::Calm);
        let mirror = profile.mirror.map(MirrorProfile::without_source_faults);
        Profile { planted: is_planted.then_some(bug), mirror, ..profile }
    };
    crate::histories::find_planted_bugs(bugs, profile_of, run);
}
