// SPDX-License-Identifier: Apache-2.0
//! When a log is compacted, and which records and batches stay.

use std::path::Path;

use odradek_log::{
    AppendError, CleanerOptions, CompactionSettings, CountedGaps, Log, LogError, LogSettings, ReadError,
};
use odradek_model::Offset;
use odradek_records::{BatchBuilder, BatchOptions};

use crate::cleaner::passes::{
    DELETE_RETENTION_MS, LARGE_MAP, batch, clean, compacted, headers, put, records, run, start,
};
use crate::harness::{DIR, NOW_MS, new_log, open, options, produced};

/// Two batches of this size fit into a segment.
const FILLER: [u8; 600] = [b'x'; 600];

fn offsets(log: &Log) -> Vec<Offset> {
    records(&log.reader()).into_iter().map(|(offset, ..)| offset).collect()
}

/// Appends until the segment with the last record is sealed.
fn seal(log: &mut Log, now_ms: i64) {
    let segments = log.segment_count();
    while log.segment_count() == segments {
        put(log, 0, now_ms, "filler", Some(&FILLER));
    }
}

#[test]
fn tombstones_stay_for_the_delete_retention_after_the_pass_that_keeps_them() {
    let (_disk, mut log) = new_log(compacted());
    put(&mut log, 0, NOW_MS, "a", Some(b"value"));
    let tombstone = put(&mut log, 0, NOW_MS, "a", None);
    let mut now_ms = NOW_MS + 100 * DELETE_RETENTION_MS;
    for is_kept in [true, true, false] {
        seal(&mut log, now_ms);
        clean(&mut log, now_ms).expect("dirty");
        assert!(!offsets(&log).contains(&0), "the value is gone in the first pass");
        assert_eq!(offsets(&log).contains(&tombstone), is_kept);
        let header = headers(&log.reader()).into_iter().find(|header| header.base_offset == tombstone);
        let horizon = header.and_then(|header| header.delete_horizon_ms());
        assert_eq!(horizon.is_some(), is_kept);
        now_ms = if now_ms == horizon.unwrap_or(0) - 1 { now_ms + 1 } else { horizon.unwrap_or(0) - 1 };
    }
}

#[test]
fn a_tombstone_is_not_removed_together_with_what_it_deletes() {
    let (_disk, mut log) = new_log(compacted());
    put(&mut log, 0, NOW_MS, "a", Some(b"value"));
    let record = |key: &str, value: Option<&[u8]>| (Some(key.as_bytes().to_vec()), value.map(<[u8]>::to_vec));
    let records = [
        record("b", Some(b"")),
        record("c", Some(b"")),
        record("d", Some(b"")),
        record("e", Some(b"")),
        record("a", None),
    ];
    log.append(batch(BatchOptions::default(), NOW_MS, &records), 0, NOW_MS).expect("appended");
    seal(&mut log, NOW_MS);
    // The map is full before the tombstone.
    let small_map = CleanerOptions { offset_map_bytes: 5 * 24, ..LARGE_MAP };
    let mut pass = log.start_cleaning(NOW_MS, log.log_end_offset(), small_map).expect("readable").expect("dirty");
    run(&mut log, &mut pass, |_| {}).expect("cleaned");
    assert!(pass.stats().is_map_full && offsets(&log).starts_with(&[0, 1]), "{:?}", offsets(&log));
    clean(&mut log, NOW_MS + 100 * DELETE_RETENTION_MS).expect("dirty");
    assert!(offsets(&log).starts_with(&[1, 2, 3, 4, 5]), "{:?}", offsets(&log));
}

#[test]
fn old_records_without_a_key_are_removed() {
    let (_disk, mut log) = new_log(LogSettings { compaction: None, ..compacted() });
    assert!(log.cleanable(NOW_MS, 100).expect("readable").is_none());
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW_MS, None, Some(b"v"), &[]).append(NOW_MS, Some(b""), Some(b"v"), &[]);
    log.append(builder.build_validated(), 0, NOW_MS).expect("appended");
    seal(&mut log, NOW_MS);
    assert!(log.start_cleaning(NOW_MS, 100, LARGE_MAP).expect("readable").is_none());
    log.set_settings(compacted());
    clean(&mut log, NOW_MS).expect("dirty");
    assert_eq!(offsets(&log)[0], 1, "an empty key is a key");
}

#[test]
fn producers_continue_after_a_truncation() {
    let (_disk, mut log) = new_log(compacted());
    let batch = |sequence| produced(5, 1, sequence, 1, b"without key");
    for sequence in 0..3 {
        log.append(batch(sequence), 0, NOW_MS).expect("appended");
    }
    // The second pass finds no batch of the producer in the dirty part.
    for pass_number in 1..=2 {
        seal(&mut log, NOW_MS);
        seal(&mut log, NOW_MS);
        let committed = log.log_end_offset();
        log.append(batch(3), 0, NOW_MS).expect("appended");
        let pass = log.start_cleaning(NOW_MS, committed, LARGE_MAP).expect("readable");
        run(&mut log, &mut pass.expect("dirty"), |_| {}).expect("cleaned");
        log.truncate_to(committed, NOW_MS).expect("truncated");
        let repeated = log.append(batch(2), 0, NOW_MS).expect("known");
        assert!(repeated.duplicate && repeated.base_offset == 2, "pass {pass_number}: {repeated:?}");
        log.append(batch(4), 0, NOW_MS).expect_err("batch 3 is missing");
    }
}

#[test]
fn producers_continue_after_their_records_are_gone() {
    let (disk, mut log) = new_log(compacted());
    for sequence in 0..3 {
        log.append(produced(5, 1, sequence, 1, b"without key"), 0, NOW_MS).expect("appended");
    }
    for _ in 0..4 {
        seal(&mut log, NOW_MS);
    }
    clean(&mut log, NOW_MS).expect("dirty");
    let left: Vec<_> = headers(&log.reader()).into_iter().filter(|header| header.producer_id == 5).collect();
    // The first one begins the leader epoch, the last one has the last sequence number.
    assert_eq!(
        left.iter().map(|header| (header.base_offset, header.record_count)).collect::<Vec<_>>(),
        [(0, 0), (2, 0)]
    );
    drop(log);
    for file in odradek_disk::Disk::list(&disk, Path::new(DIR)).expect("listed") {
        if file.name.ends_with(".snapshot") {
            odradek_disk::Disk::remove_file(&disk, &Path::new(DIR).join(&file.name)).expect("removed");
        }
    }
    let (mut log, _) = open(&disk, options(compacted(), false, 0, 0));
    let gap = log.append(produced(5, 1, 4, 1, b"gap"), 0, NOW_MS);
    assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { expected: 3, .. })), "{gap:?}");
    assert!(log.append(produced(5, 1, 2, 1, b"again"), 0, NOW_MS).expect("a repetition").duplicate);
    assert!(!log.append(produced(5, 1, 3, 1, b"next"), 0, NOW_MS).expect("the next").duplicate);
}

#[test]
fn lags_and_the_dirty_ratio_decide_when_a_log_is_due() {
    let (_disk, mut log) = new_log(compacted());
    let compaction = CompactionSettings::default();
    let set = |log: &mut Log, compaction| {
        log.set_settings(LogSettings { compaction: Some(compaction), ..compacted() });
    };
    for at in 0..10 {
        put(&mut log, 0, NOW_MS + 1000 * at, "a", Some(&FILLER));
    }
    // Segments 0..2, 2..4, 4..6 and 6..8 are sealed.
    let cleanable = |log: &Log, now_ms, committed| log.cleanable(now_ms, committed).expect("readable");
    assert_eq!(cleanable(&log, NOW_MS, 1), None, "no segment is committed");
    let two = cleanable(&log, NOW_MS, 5).expect("two segments are committed");
    let all = cleanable(&log, NOW_MS, 10).expect("four segments are sealed");
    assert_eq!((all.clean_bytes, all.dirty_bytes, all.is_due), (0, 2 * two.dirty_bytes, true));
    set(&mut log, CompactionSettings { min_lag_ms: 5000, ..compaction });
    let old = cleanable(&log, NOW_MS + 10_000, 10).expect("offsets 0 to 5 are older");
    assert_eq!(old.dirty_bytes, 3 * two.dirty_bytes / 2);
    assert_eq!(cleanable(&log, NOW_MS + 5999, 10), None);

    set(&mut log, compaction);
    clean(&mut log, NOW_MS).expect("dirty");
    assert_eq!((cleanable(&log, NOW_MS, 10), log.first_dirty_offset()), (None, 8));
    for _ in 0..9 {
        put(&mut log, 0, NOW_MS + 20_000, "b", Some(&FILLER));
    }
    let dirty = cleanable(&log, NOW_MS, 100).expect("dirty");
    assert!(dirty.dirty_ratio() > 0.7 && dirty.clean_bytes > 0, "{dirty:?}");
    set(&mut log, CompactionSettings { min_dirty_ratio: 0.99, ..compaction });
    assert!(!cleanable(&log, NOW_MS, 100).expect("dirty").is_due);
    set(&mut log, CompactionSettings { min_dirty_ratio: 0.99, max_lag_ms: 1000, ..compaction });
    assert!(!cleanable(&log, NOW_MS + 9000, 100).expect("dirty").is_overdue, "the oldest dirty record is from +8000");
    let overdue = cleanable(&log, NOW_MS + 9001, 100).expect("dirty");
    assert!(overdue.is_overdue && overdue.is_due);
}

#[test]
fn a_corrupt_batch_ends_the_pass_and_changes_nothing() {
    // The records, and the base offset, which has no checksum.
    for (position, bits) in [(300, 1), (0, 0x10), (7, 1)] {
        let (disk, mut log) = new_log(compacted());
        for _ in 0..10 {
            put(&mut log, 0, NOW_MS, "a", Some(&FILLER));
        }
        let (segments, size) = (log.segment_count(), log.size_bytes());
        disk.corrupt(&Path::new(DIR).join("00000000000000000004.log"), position, bits);
        let mut pass = start(&log, NOW_MS);
        let error = run(&mut log, &mut pass, |_| {}).expect_err("the batch is corrupt");
        assert!(
            matches!(&error, LogError::Read(ReadError::CorruptBatch { path, .. }) if path.ends_with("00000000000000000004.log"))
        );
        drop(pass);
        assert_eq!((log.segment_count(), log.size_bytes(), log.first_dirty_offset()), (segments, size, 0));
        put(&mut log, 0, NOW_MS, "a", None);
    }
}

#[test]
fn merged_segments_stay_within_the_offset_range_of_their_indexes() {
    let (disk, mut log) = new_log(compacted());
    let mut base = 0;
    for at in 0..8 {
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset: base, partition_leader_epoch: 0, ..BatchOptions::default() });
        builder.append(NOW_MS, Some(format!("key {at}").as_bytes()), Some(&FILLER), &[]);
        log.record_gaps(base, 0).expect("stored");
        log.append_replicated(&builder.build(), NOW_MS).expect("appended");
        base += 1 << 29;
    }
    let (before, expected) = (log.segment_count(), records(&log.reader()));
    log.set_settings(LogSettings { segment_bytes: 1 << 20, ..compacted() });
    clean(&mut log, NOW_MS).expect("dirty");
    assert!(log.segment_count() < before && log.segment_count() >= 3, "{} segments", log.segment_count());
    assert_eq!(records(&log.reader()), expected);
    drop(log);
    let (log, report) = open(&disk, options(compacted(), false, 0, 0));
    assert_eq!((records(&log.reader()), report.truncation), (expected, None));
}

#[test]
fn a_held_tombstone_goes_after_a_restart_without_new_records() {
    for has_cleaner_checkpoint in [true, false] {
        let (disk, mut log) = new_log(compacted());
        let later = NOW_MS + DELETE_RETENTION_MS;
        let tombstone = put(&mut log, 0, NOW_MS, "deleted", None);
        log.hold_removals(true);
        for now_ms in [NOW_MS, later] {
            seal(&mut log, now_ms);
            clean(&mut log, now_ms).expect("a segment is dirty");
        }
        assert!(offsets(&log).contains(&tombstone));
        let first_dirty = if has_cleaner_checkpoint { log.first_dirty_offset() } else { 0 };
        drop(log);
        let mut log = open(&disk, options(compacted(), false, 0, 0)).0;
        log.set_first_dirty_offset(first_dirty);
        let passes = std::iter::from_fn(|| clean(&mut log, later)).take(3).count();
        assert_eq!(passes, if has_cleaner_checkpoint { 1 } else { 2 });
        assert!(!offsets(&log).contains(&tombstone));
        let first_dirty = log.first_dirty_offset();
        drop(log);
        let mut log = open(&disk, options(compacted(), false, 0, 0)).0;
        log.set_first_dirty_offset(first_dirty);
        assert!(clean(&mut log, later).is_none(), "the next start needs no pass");
    }
}

#[test]
fn a_clearing_record_outlives_compaction_and_ends_open_transactions() {
    let (_disk, mut log) = new_log(compacted());
    let record = [(Some(b"a".to_vec()), Some(b"value".to_vec()))];
    let first_batch = || batch(BatchOptions::transactional(7, 0, 0), NOW_MS, &record);
    log.append(first_batch(), 0, NOW_MS).expect("appended");
    log.append_copied(&BatchBuilder::clearing_record(1, 0), 0, CountedGaps::All, NOW_MS).expect("appended");
    let stable = [1, 2].map(|high_watermark| log.unstable_transactions().last_stable_offset(high_watermark));
    assert_eq!(stable, [0, 2], "the transaction is unstable until the clearing record is committed");
    log.forget_committed_transactions(2);
    for now_ms in (0..3).map(|pass| NOW_MS + pass * 2 * DELETE_RETENTION_MS) {
        seal(&mut log, now_ms);
        clean(&mut log, now_ms).expect("dirty");
    }
    let (_disk, mut copy) = new_log(compacted());
    while copy.log_end_offset() < log.log_end_offset() {
        let slice = log.reader().read(copy.log_end_offset(), 900, Offset::MAX, true).expect("readable");
        copy.append_copied(&slice.bytes, 0, CountedGaps::All, NOW_MS).expect("appended");
    }
    for log in [&mut log, &mut copy] {
        assert_eq!(log.producers().count(), 0);
        assert!(!log.append(first_batch(), 0, NOW_MS).expect("appended").duplicate);
    }
}
