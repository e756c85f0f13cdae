// SPDX-License-Identifier: Apache-2.0
//! The bucket manager's decisions about listings, and the format of its snapshots.

use bytes::Bytes;
use odradek_metadata::records::{
    DeletedTieredTopicRecord, PartitionRecord, TieredClusterRecord, TieredPartitionRecord, TopicRecord,
};
use odradek_metadata::{Image, Record, bootstrap};
use odradek_model::{
    BucketPhase, BucketState, ClusterId, LogStart, MonotonicTime, ObjectEntry, ObjectName, Offset, SnapshotName,
    TieredObjects, TieredPhase, TopicId, TopicIdPartition,
};
use odradek_records::{BatchBuilder, BatchOptions};
use uuid::Uuid;

use super::*;
use crate::keys::{ParsedKey, SNAPSHOT_PREFIX, partition_prefix};

const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId(Uuid::from_bytes([1; 16])), partition: 0 };
const DELETED: TopicIdPartition = TopicIdPartition { topic: TopicId(Uuid::from_bytes([2; 16])), partition: 0 };
const SNAPSHOT: SnapshotName = SnapshotName { number: 5, id: 6 };
const SIZE: u64 = 200;

/// The object of the chain that holds ten offsets from `base` on.
fn live(base: Offset) -> ObjectName {
    ObjectName { generation: 2, base, end: base + 10, leader_epoch: 3, id: base as u64 + 10, previous: base as u64 }
}

fn orphan(base: Offset, end: Offset) -> ObjectName {
    ObjectName { end, id: 1000, ..live(base) }
}

/// A partition in leader epoch 3 whose chain ends at 50, and a topic that was deleted at the time 100.
fn image(log_start: Offset) -> Image {
    let entry = |base: Offset| ObjectEntry {
        name: live(base),
        size: SIZE,
        record_bytes: 100,
        bytes_before: base as u64 * 10,
        ..ObjectEntry::default()
    };
    let objects =
        Some(TieredObjects { head: entry(40), oldest: entry(log_start / 10 * 10), ..TieredObjects::default() });
    let state = BucketState {
        phase: BucketPhase::Tiered(TieredPhase::Active),
        generation: 2,
        version: 1,
        log_start: LogStart(log_start),
        objects,
    };
    let id = |byte: u8| Bytes::from(vec![byte; 16]);
    let records: [Record; 4] = [
        TopicRecord { id: id(1), name: "t".into(), ..TopicRecord::default() }.into(),
        PartitionRecord {
            topic_id: id(1),
            replicas: vec![0],
            isr: vec![0],
            leader_epoch: 3,
            ..PartitionRecord::default()
        }
        .into(),
        TieredPartitionRecord::new(KEY, &state).into(),
        DeletedTieredTopicRecord { topic_id: id(2), name: "old".into(), deleted_ms: Some(100), ..Default::default() }
            .into(),
    ];
    Image::from_records(records, 70, 8, 9).expect("valid records")
}

/// The steps for a listing of these objects, with the log start 15.
fn scan(bases: &[Offset], others: &[ObjectName]) -> Vec<ScanStep> {
    let mut names: Vec<_> = bases.iter().copied().map(live).chain(others.iter().copied()).collect();
    names.sort_unstable();
    let evidence = Evidence::new(&image(15), SNAPSHOT);
    let mut scan = FullScan::new(&evidence);
    let mut steps: Vec<_> = names.into_iter().flat_map(|name| scan.visit(KEY, name, SIZE)).collect();
    steps.extend(scan.missing_heads().into_iter().map(|(_, head)| ScanStep::Report(head, Problem::Missing)));
    steps
}

fn examine(name: ObjectName) -> ScanStep {
    ScanStep::Examine { name, size: SIZE }
}

#[test]
fn a_snapshot_keeps_the_image_and_shows_any_damage() {
    let bytes = encode_snapshot(&image(15), SNAPSHOT, 7, false, None, None);
    let decoded = decode_snapshot(&bytes).expect("intact");
    assert_eq!(decoded.to_records(), image(15).to_records());
    assert_eq!((decoded.end_offset(), decoded.epoch(), decoded.highest_broker_epoch()), (70, 8, 9));
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 1;
        assert!(decode_snapshot(&flipped).is_err() && decode_snapshot(&bytes[..at]).is_err(), "byte {at}");
        assert_eq!(snapshot_format(&flipped), None, "byte {at}");
    }
    let mut newer = [&bytes[..], &[99, 0]].concat();
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &newer[8..]) as u32;
    newer[4..8].copy_from_slice(&crc.to_be_bytes());
    assert!(decode_snapshot(&newer).is_err_and(|reason| reason.contains("kind 99")));
}

#[test]
fn a_snapshot_keeps_its_cut_beside_the_newest_metadata() {
    let (older, newest) = (image(5), image(15));
    let key = older.topics().flat_map(|topic| topic.bucket_states()).next().unwrap().0;
    let encode = |end| {
        let (ends, incomplete) = ([(key, CutEnd { end, stable: 3 })].into(), [key.topic].into());
        let cut = Cut { time_ms: 6, image: older.clone().into(), ends, incomplete };
        encode_snapshot(&newest, SNAPSHOT, 7, true, Some(&cut), None)
    };
    let cut = decode_cut(&encode(12)).unwrap().unwrap();
    assert_eq!((cut.time_ms, cut.ends[&key]), (6, CutEnd { end: 12, stable: 3 }));
    assert_eq!(cut.incomplete, [key.topic].into());
    assert_eq!(cut.image.to_records(), older.to_records());
    assert_eq!(decode_snapshot(&encode(12)).unwrap().to_records(), newest.to_records());
    assert!([5, 1000].iter().all(|end| decode_cut(&encode(*end)).is_err_and(|reason| reason.contains("outside"))));
    assert!(decode_cut(&encode_snapshot(&newest, SNAPSHOT, 7, true, None, None)).unwrap().is_none());
}

#[test]
fn the_lineage_is_readable_alone_and_no_damage_changes_it() {
    let source = Some((ClusterId::new(&"s".repeat(64)).unwrap(), 12));
    let lineage = Lineage { name: "n".repeat(MAX_CLUSTER_NAME_BYTES), source, is_plan: true };
    let cut = Cut::new(6, image(5).into());
    let bytes = encode_snapshot(&image(15), SNAPSHOT, 7, true, Some(&cut), Some(&lineage));
    assert_eq!(decode_cut(&bytes).unwrap().unwrap().image.to_records(), image(5).to_records());
    assert_eq!(decode_snapshot(&bytes).unwrap().to_records(), image(15).to_records());
    let head = &bytes[..MAX_LINEAGE_END.min(bytes.len())];
    assert_eq!(decode_lineage(head), Ok(Some(lineage.clone())));
    for (at, bit) in (0..head.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut flipped = head.to_vec();
        flipped[at] ^= 1 << bit;
        for damaged in [&flipped[..], &head[..at]] {
            assert!(decode_lineage(damaged).ok().flatten().is_none_or(|found| found == lineage), "byte {at}");
        }
    }
}

#[test]
fn the_header_contains_the_recovery_point_and_the_conflict() {
    let mut records = bootstrap(&Image::empty(), &ClusterId::new("c").unwrap());
    for (recovery_point_ms, has_conflict) in [(Some(6), false), (None, true)] {
        if has_conflict {
            records.push(
                TieredClusterRecord { conflict_id: 1, conflict_reason: 1, ..TieredClusterRecord::default() }.into(),
            );
        }
        let image = Image::from_records(records.clone(), 70, 8, 9).unwrap();
        let cut = recovery_point_ms.map(|time_ms| Cut::new(time_ms, image.clone().into()));
        let bytes = encode_snapshot(&image, SNAPSHOT, 7, true, cut.as_ref(), None);
        let kind = if cut.is_some() { SnapshotKind::WithCut } else { SnapshotKind::WithoutCut };
        let feature_level = image.feature_level();
        let header =
            SnapshotHeader { name: SNAPSHOT, feature_level, created_ms: 7, recovery_point_ms, has_conflict, kind };
        assert_eq!(decode_snapshot_header(&bytes[..SNAPSHOT_HEADER_BYTES]), Ok(header));
        assert_eq!(decode_snapshot(&bytes).unwrap().to_records(), image.to_records());
        assert!((0..SNAPSHOT_HEADER_BYTES).all(|end| decode_snapshot_header(&bytes[..end]).is_err()));
        // The last bytes of the format and of the feature level.
        for at in [11, 15] {
            let mut newer = bytes.to_vec();
            newer[at] += 1;
            assert!(decode_snapshot_header(&newer).is_err_and(|reason| reason.contains("newer version")));
        }
    }
}

#[test]
fn only_proof_lets_a_key_expire() {
    let evidence = Evidence::new(&image(15), SNAPSHOT);
    for (key, expected) in [
        (ParsedKey::Object(KEY, orphan(0, 15)), true),
        (ParsedKey::Object(KEY, orphan(0, 16)), false),
        (ParsedKey::Object(KEY, ObjectName { generation: 1, ..live(90) }), true),
        (ParsedKey::Object(KEY, ObjectName { generation: 3, ..live(10) }), false),
        (ParsedKey::Object(DELETED, live(90)), true),
        (ParsedKey::Object(TopicIdPartition { partition: 1, ..KEY }, live(0)), false),
        (ParsedKey::Object(TopicIdPartition { topic: TopicId::ZERO, ..KEY }, live(0)), false),
        (ParsedKey::Snapshot(SnapshotName { number: 4, id: 9 }), true),
        (ParsedKey::Snapshot(SNAPSHOT), false),
        (ParsedKey::Probe, false),
        (ParsedKey::Unknown, false),
    ] {
        assert_eq!(evidence.is_expired(&key), expected, "{key:?}");
    }
}

#[test]
fn an_old_deletion_proves_nothing_about_a_new_topic_with_the_same_id() {
    let (evidence, key) = (Evidence::new(&image(0), SNAPSHOT), ParsedKey::Object(DELETED, live(0)));
    let id = || Bytes::from(vec![2; 16]);
    let deleted = |time_ms| DeletedTieredTopicRecord {
        topic_id: id(),
        name: "old".into(),
        deleted_ms: Some(time_ms),
        ..Default::default()
    };
    let created = TopicRecord { id: id(), name: "copy".into(), ..TopicRecord::default() };
    for (record, is_reused) in [
        (None::<Record>, false),
        (Some(deleted(100).into()), false),
        (Some(deleted(200).into()), true),
        (Some(created.into()), true),
    ] {
        let current = Image::from_records(record, 70, 8, 9).expect("valid records");
        assert_eq!(evidence.is_id_reused(&key, &current), is_reused);
    }
}

#[test]
fn an_intact_chain_and_uploads_that_may_still_be_committed_need_no_reads() {
    let next_generation = ObjectName { generation: 3, ..live(20) };
    assert!(scan(&[0, 10, 20, 30, 40, 50], &[orphan(40, 51), next_generation]).is_empty());
    let abandoned = ObjectName { leader_epoch: 2, ..next_generation };
    assert_eq!(scan(&[10, 20, 30, 40], &[abandoned]), [examine(abandoned)]);
}

#[test]
fn every_orphan_within_the_chain_is_examined_once() {
    for end in 16..=50 {
        for base in 0..end {
            for id in [1, 1000] {
                let orphan = ObjectName { id, ..orphan(base, end) };
                let steps = scan(&[10, 20, 30, 40], &[orphan]);
                assert_eq!(steps.iter().filter(|step| **step == examine(orphan)).count(), 1, "{orphan:?}");
                assert!(steps.iter().all(|step| matches!(step, ScanStep::Examine { .. })), "{steps:?}");
            }
        }
    }
}

#[test]
fn missing_objects_are_noticed_even_if_an_orphan_has_their_offsets() {
    assert_eq!(scan(&[20, 40], &[]), [ScanStep::ReportHole(15), ScanStep::ReportHole(30)]);
    assert_eq!(scan(&[10, 20, 30], &[]), [ScanStep::Report(live(40), Problem::Missing)]);
    assert_eq!(scan(&[], &[]), [ScanStep::Report(live(40), Problem::Missing)]);
    assert_eq!(scan(&[10, 30, 40], &[orphan(20, 30)]), [examine(orphan(20, 30)), examine(live(30))]);
    assert_eq!(scan(&[10, 20, 30], &[orphan(40, 50)]), [examine(orphan(40, 50))]);
    let evidence = Evidence::new(&image(45), SNAPSHOT);
    assert_eq!(FullScan::new(&evidence).visit(KEY, live(40), 7), [ScanStep::Report(live(40), Problem::WrongSize)]);
}

#[test]
fn a_deleted_topic_is_forgotten_only_when_it_is_old_and_its_prefix_is_empty() {
    let evidence = Evidence::new(&image(15), SNAPSHOT);
    let mut scan = FullScan::new(&evidence);
    assert_eq!((scan.emptied_topics(99), scan.emptied_topics(100)), (vec![], vec![DELETED.topic]));
    scan.visit(DELETED, live(0), SIZE);
    assert!(scan.emptied_topics(100).is_empty());
}

#[test]
fn between_full_rounds_only_changed_partitions_are_listed() {
    let [before, after] = [15, 35].map(|start| Evidence::new(&image(start), SNAPSHOT));
    let mut rounds = Rounds::new(&image(15));
    let plan = rounds.plan(&before, MonotonicTime(0), 100);
    assert!(plan.is_full);
    rounds.complete(&before, &plan, MonotonicTime(0), [].into());
    let idle = RoundPlan { prefixes: vec![SNAPSHOT_PREFIX.to_owned()], is_full: false };
    assert_eq!(rounds.plan(&before, MonotonicTime(99), 100), idle);
    let plan = rounds.plan(&after, MonotonicTime(99), 100);
    assert_eq!(plan, RoundPlan { prefixes: vec![SNAPSHOT_PREFIX.to_owned(), partition_prefix(KEY)], is_full: false });
    rounds.complete(&after, &plan, MonotonicTime(99), [partition_prefix(KEY)].into());
    assert_eq!(rounds.plan(&after, MonotonicTime(99), 100), plan);
    assert_eq!([image(15), image(35), Image::empty()].map(|image| rounds.delete_lag_bytes(&image)), [0, 200, 400]);
    rounds.complete(&after, &plan, MonotonicTime(99), [].into());
    assert_eq!(rounds.plan(&after, MonotonicTime(100), 100), RoundPlan { is_full: true, ..idle });
}

#[test]
fn topics_take_turns_in_comparisons_and_a_waiting_partition_keeps_its_place() {
    let (second, mut comparisons) = (TopicIdPartition { partition: 1, ..KEY }, Comparisons::default());
    for (key, from) in [(KEY, 7), (second, 8), (DELETED, 9), (KEY, 20), (second, 3)] {
        comparisons.push(key, from);
    }
    assert_eq!(comparisons.pop(), Some((KEY, 7)));
    comparisons.push(KEY, 10);
    assert_eq!(std::iter::from_fn(|| comparisons.pop()).collect::<Vec<_>>(), [(DELETED, 9), (second, 3), (KEY, 10)]);
}

#[test]
fn an_orphan_is_reported_until_the_log_start_passes_it() {
    let mut findings = Findings::default();
    findings.add(KEY, orphan(20, 25), Problem::KeptOrphan);
    for key in [KEY, DELETED, TopicIdPartition { partition: 1, ..KEY }] {
        findings.add_if_unknown(&image(15), key);
    }
    for (log_start, kept) in [(24, 1), (25, 0)] {
        findings.drop_obsolete(&image(log_start));
        assert_eq!((findings.kept_objects(), findings.unknown_prefixes()), (kept, 1));
        assert_eq!(findings.sentences(&image(log_start), "c/", 10).len() as u64, kept + 1);
    }
}

#[test]
fn duplicates_end_at_the_first_batch_that_the_chain_lacks() {
    let batches = |records: &[(Offset, &str)]| {
        let mut bytes: Vec<u8> = Vec::new();
        for &(base_offset, value) in records {
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
            builder.append(0, None, Some(value.as_bytes()), &[]);
            bytes.extend_from_slice(&builder.build());
        }
        bytes
    };
    let chain = batches(&[(0, "a"), (1, "b"), (2, "c")]);
    assert_eq!(duplicated_until(&batches(&[(0, "a"), (2, "c"), (3, "d")]), &chain), Some(3));
    assert_eq!(duplicated_until(&batches(&[(0, "a"), (1, "x"), (2, "c")]), &chain), Some(1));
    assert_eq!(duplicated_until(&batches(&[(1, "a")]), &chain), None);
    assert_eq!(duplicated_until(&chain, &[]), None);
}

#[test]
fn the_longest_chain_comes_first_and_a_hole_ends_a_chain() {
    let newer_epoch = ObjectName { leader_epoch: 9, ..orphan(10, 15) };
    let unfinished = ObjectName { generation: 3, ..orphan(0, 25) };
    let mut finder = ChainFinder::default();
    for name in [live(0), newer_epoch, live(10), live(20), live(40), unfinished] {
        finder.visit(name, SIZE).expect("few chains");
    }
    let found: Vec<_> = finder.ending_above(10).iter().map(|chain| (chain.base, chain.head)).collect();
    assert_eq!(found, [(40, live(40)), (0, live(20)), (0, unfinished)]);
}

#[test]
fn the_search_for_chains_is_bounded_by_their_number_but_not_by_their_length() {
    let visit_all = |step: Offset| {
        let mut finder = ChainFinder::default();
        (0..30_000).try_for_each(|index| finder.visit(live(index * step), SIZE))
    };
    assert_eq!((visit_all(10), visit_all(20)), (Ok(()), Err(TooManyChains)));
}
