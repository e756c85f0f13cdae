// SPDX-License-Identifier: Apache-2.0
//! Short histories with their right results: faults that the log once had, and files with unexpected content.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskOperation, Fault, OpenMode, Outage, SimulatedDisk, write_file_durably};
use odradek_log::{
    AppendError, CleanerOptions, CleaningState, CleaningStep, CompactionSettings, ExpectedLog, Log, LogOptions,
    LogRecoveryReport, LogSettings,
};
use odradek_model::Offset;
use odradek_records::{BatchBuilder, BatchOptions, ValidatedBatch};

use crate::harness::{
    DIR, NOW_MS, abort, batch, cache, expected_log, new_disk, new_log, open, options, read_all, small_settings,
    transactional,
};

/// More than half of a segment.
const LARGE: [u8; 900] = [b'x'; 900];

fn path(base: Offset, kind: &str) -> PathBuf {
    Path::new(DIR).join(format!("{base:020}.{kind}"))
}

fn append(log: &mut Log, batch: ValidatedBatch) {
    log.append(batch, 0, NOW_MS).expect("appended");
}

/// Producer, first offset and marker of each aborted transaction.
fn aborted(log: &Log) -> Vec<(i64, Offset, Offset)> {
    let found = log.reader().aborted_transactions(log.local_start().0, log.log_end_offset()).expect("readable");
    found.iter().map(|entry| (entry.producer_id, entry.first_offset, entry.last_offset)).collect()
}

/// Opens the log after the end of the process, with these checkpoints.
fn reopen(disk: &SimulatedDisk, is_clean: bool, recovery_point: Offset, log_start: Offset) -> (Log, LogRecoveryReport) {
    disk.restart(Outage::ProcessDeath);
    let expected = expected_log(recovery_point, true);
    open(
        disk,
        LogOptions { expected: Some(expected), ..options(small_settings(), is_clean, recovery_point, log_start) },
    )
}

fn compacted_log() -> (SimulatedDisk, Log) {
    let compaction = Some(CompactionSettings { delete_retention_ms: 0, ..CompactionSettings::default() });
    new_log(LogSettings { compaction, ..small_settings() })
}

fn clean(log: &mut Log, committed: Offset) {
    log.flush().expect("flushed");
    let options = CleanerOptions { offset_map_bytes: 4096, hash_secret: [1, 2] };
    let mut pass = log.start_cleaning(NOW_MS, committed, options).expect("started").expect("dirty");
    while pass.run_step().expect("read") != CleaningStep::Commit
        || log.commit_cleaning(&mut pass).expect("replaced") == CleaningState::Running
    {}
}

#[test]
fn compaction_keeps_the_last_batch_of_a_producer_whose_later_marker_may_be_truncated() {
    let (disk, mut log) = compacted_log();
    let mut sequenced = BatchBuilder::new(BatchOptions::idempotent(1, 0, 0));
    sequenced.append(NOW_MS, Some(b"k"), Some(b"obsolete"), &[]);
    let large = || batch(NOW_MS, &LARGE);
    for batch in [large(), sequenced.build_validated(), batch(NOW_MS, b"later"), large(), large(), abort(1)] {
        append(&mut log, batch);
    }
    clean(&mut log, 3);
    clean(&mut log, 4);
    log.truncate_to(5, NOW_MS).expect("truncated");
    let (log, _) = reopen(&disk, false, 0, 0);
    assert_eq!(log.producers().map(|found| (found.producer.epoch, found.last_sequence)).collect::<Vec<_>>(), [(0, 0)]);
}

#[test]
fn a_failed_roll_leaves_no_segment() {
    let (disk, mut log) = new_log(small_settings());
    for batch in [transactional(1, 1), abort(1), batch(NOW_MS, &LARGE)] {
        append(&mut log, batch);
    }
    disk.inject(Fault { operation: DiskOperation::Write, path_suffix: ".txnindex".to_owned(), after: 0, times: 1 });
    log.append(batch(NOW_MS, &LARGE), 0, NOW_MS).expect_err("the roll fails");
    assert!(!disk.exists(&path(3, "log")).expect("readable"));
}

#[test]
fn an_empty_segment_inside_its_predecessor_is_deleted() {
    for (is_clean, recovery_point, later_segments) in
        [(true, 3, 0), (true, 4, 1), (false, 0, 0), (false, 3, 0), (false, 0, 1)]
    {
        let (disk, mut log) = new_log(small_settings());
        for value in [&LARGE[..], b"second", b"third"].into_iter().chain([&LARGE[..]].repeat(later_segments)) {
            append(&mut log, batch(NOW_MS, value));
        }
        let expected = read_all(&log.reader());
        log.close_clean().expect("closed");
        disk.open(&path(1, "log"), OpenMode::Create).expect("created");
        let (log, report) = reopen(&disk, is_clean, recovery_point, 0);
        assert_eq!((read_all(&log.reader()), report.damage), (expected, None));
        assert!(!disk.exists(&path(1, "log")).expect("readable"));
    }
}

#[test]
fn a_transaction_whose_batch_contains_the_log_start_stays_aborted_or_open() {
    for is_aborted in [true, false] {
        let (disk, mut log) = new_log(small_settings());
        append(&mut log, transactional(1, 10));
        if is_aborted {
            append(&mut log, abort(1));
        }
        log.advance_log_start(5).expect("deleted");
        let (mut log, _) = reopen(&disk, false, 0, 5);
        assert_eq!(aborted(&log), [(1, 0, 10)][..usize::from(is_aborted)]);
        assert_eq!(log.open_transactions().count(), usize::from(!is_aborted));
        log.truncate_to(10, NOW_MS).expect("truncated");
        assert_eq!(log.unstable_transactions().last_stable_offset(10), 0);
    }
}

#[test]
fn deleted_indexes_are_rebuilt_with_the_aborted_transactions() {
    let (disk, mut log) = new_log(small_settings());
    let large = || batch(NOW_MS, &LARGE);
    for batch in [transactional(1, 1), large(), large(), abort(1), transactional(2, 1), large(), abort(2)] {
        append(&mut log, batch);
    }
    log.close_clean().expect("closed");
    for base in [0, 2, 5] {
        for kind in ["index", "timeindex"].into_iter().chain((base > 0).then_some("txnindex")) {
            disk.remove_file(&path(base, kind)).expect("it exists");
        }
    }
    for _ in 0..2 {
        let (mut log, _) = reopen(&disk, true, 7, 0);
        assert_eq!(aborted(&log), [(1, 0, 3), (2, 4, 6)]);
        log.close_clean().expect("closed");
    }
    let (log, _) = reopen(&disk, true, 7, 0);
    disk.remove_file(&path(2, "txnindex")).expect("it was rebuilt");
    log.reader().aborted_transactions(0, 7).expect_err("a missing index is not an empty one");
}

#[test]
fn an_old_snapshot_does_not_reopen_a_transaction_whose_marker_was_compacted() {
    let (disk, mut log) = compacted_log();
    // The first segment stays too large to be merged, so the snapshot after it remains.
    let mut lasting = BatchBuilder::new(BatchOptions::default());
    lasting.append(NOW_MS, Some(b"lasting"), Some(&[b'x'; 1270]), &[]);
    // Compaction keeps the header of the first batch, and would keep its marker.
    append(&mut log, batch(NOW_MS, b"first"));
    for batch in [transactional(1, 1), lasting.build_validated(), batch(NOW_MS, &LARGE), abort(1)] {
        append(&mut log, batch);
    }
    for _ in 0..4 {
        append(&mut log, batch(NOW_MS, &LARGE));
        let end = log.log_end_offset();
        clean(&mut log, end);
    }
    assert!(aborted(&log).is_empty() && disk.exists(&path(3, "snapshot")).expect("readable"));
    let (mut log, _) = reopen(&disk, false, 5, 0);
    assert_eq!(log.unstable_transactions().last_stable_offset(9), 9);
    let fenced = log.append(transactional(1, 2), 0, NOW_MS);
    assert!(matches!(fenced, Err(AppendError::InvalidProducerEpoch { current: 1, .. })), "{fenced:?}");
}

#[test]
fn a_torn_batch_whose_value_consists_of_batches_is_not_damage() {
    let stored = |offset, value: &[u8]| {
        let mut batch = batch(NOW_MS, value);
        batch.assign(offset, 0, None);
        batch.to_vec()
    };
    let torn = stored(1, &[stored(2, b"inner"), stored(3, b"inner")].concat());
    for cut in 1..torn.len() {
        let (disk, mut log) = new_log(small_settings());
        append(&mut log, batch(NOW_MS, b"acknowledged"));
        let file = disk.open(&path(0, "log"), OpenMode::ReadWrite).expect("opened");
        file.write_at(&torn[..cut], log.size_bytes()).expect("written");
        let (log, report) = reopen(&disk, false, 0, 0);
        assert_eq!((log.log_end_offset(), report.damage), (1, None), "cut at {cut}");
    }
}

#[test]
fn a_corrupt_length_is_damage_also_in_the_last_batch_and_in_a_large_one() {
    // The search reads a mebibyte at a time.
    for (size, later_batches) in [(10, 0), (10, 1), ((1 << 20) - 40, 1), (1 << 21, 0)] {
        let (disk, mut log) = new_log(LogSettings::default());
        append(&mut log, batch(NOW_MS, &vec![7; size]));
        for _ in 0..later_batches {
            append(&mut log, batch(NOW_MS, b"later"));
        }
        disk.corrupt(&path(0, "log"), 8, 0x10);
        assert!(reopen(&disk, false, 0, 0).1.damage.is_some(), "{size} bytes");
    }
}

#[test]
fn batches_that_return_with_an_older_log_start_get_their_epochs_back() {
    let epochs = |log: &Log| log.epochs().iter().map(|entry| (entry.epoch, entry.start_offset)).collect::<Vec<_>>();
    let (disk, mut log) = new_log(small_settings());
    for epoch in [0, 0, 2, 2] {
        log.append(batch(NOW_MS, b"value"), epoch, NOW_MS).expect("appended");
    }
    log.advance_log_start(3).expect("deleted");
    log.append(batch(NOW_MS, b"value"), 3, NOW_MS).expect("appended");
    // A loss of power can take the log start from both files that store it.
    disk.remove_file(&Path::new(DIR).join("segment-seals")).expect("it has the log start");
    assert_eq!(epochs(&reopen(&disk, false, 0, 0).0), [(0, 0), (2, 2), (3, 4)]);
    // The oldest epoch in the file starts too low.
    write_file_durably(&disk, &Path::new(DIR).join("leader-epoch-checkpoint"), b"0\n2\n2 0\n3 4\n").expect("written");
    assert_eq!(epochs(&reopen(&disk, false, 4, 0).0), [(0, 0), (2, 2), (3, 4)]);
}

#[test]
fn truncated_records_do_not_return_after_a_kill_and_a_later_power_loss() {
    for call in 0.. {
        let (disk, mut log) = new_log(small_settings());
        for _ in 0..3 {
            append(&mut log, batch(NOW_MS, b"old"));
        }
        log.flush().expect("flushed");
        disk.crash_at(Some(call));
        let is_complete = log.truncate_to(1, NOW_MS).is_ok();
        let end = reopen(&disk, false, 1, 0).0.log_end_offset();
        disk.restart(Outage::PowerLossOfAllUnsynced);
        assert_eq!(reopen(&disk, false, 1, 0).0.log_end_offset(), end, "killed in call {call}");
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_log_whose_creation_was_interrupted_survives_a_later_power_loss() {
    let with = |existed| {
        let expected = ExpectedLog { existed, ..expected_log(0, !existed) };
        LogOptions { expected: Some(expected), ..options(small_settings(), false, 0, 0) }
    };
    for call in 0..12 {
        let disk = new_disk(1);
        disk.crash_at(Some(call));
        drop(Log::open(Arc::new(disk.clone()), cache(), with(false), NOW_MS, &mut |_| {}));
        disk.restart(Outage::ProcessDeath);
        drop(open(&disk, with(false)));
        disk.restart(Outage::PowerLossOfAllUnsynced);
        assert_eq!(open(&disk, with(true)).1.damage, None, "killed at call {call}");
    }
}

#[test]
fn a_log_start_that_recovery_has_lowered_does_not_rise_again_with_a_power_loss() {
    for call in 0.. {
        let (disk, mut log) = new_log(small_settings());
        for _ in 0..3 {
            append(&mut log, batch(NOW_MS, &LARGE));
        }
        disk.crash_at(Some(call));
        let is_complete = log.advance_log_start(2).is_ok() && !disk.is_crashed();
        // Recovery does not trust the stored log start while segments without a seal remain below it.
        let (mut log, _) = reopen(&disk, false, 0, 0);
        log.flush().expect("flushed");
        let start = log.local_start().0;
        disk.restart(Outage::PowerLossOfAllUnsynced);
        assert!(reopen(&disk, false, 0, 0).0.local_start().0 <= start, "killed in call {call}");
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_log_start_whose_fsync_has_failed_is_stored_again_before_segments_are_deleted() {
    let (disk, mut log) = new_log(small_settings());
    for _ in 0..4 {
        append(&mut log, batch(NOW_MS, &LARGE));
    }
    log.advance_log_start(1).expect("advanced");
    log.flush().expect("flushed");
    for operation in [DiskOperation::Sync, DiskOperation::Remove] {
        disk.inject(Fault { operation, path_suffix: "segment-seals".to_owned(), after: 0, times: 1 });
    }
    log.advance_log_start(2).expect_err("the seals can neither be stored nor discarded");
    drop(log);
    assert_eq!(reopen(&disk, false, 4, 1).0.local_start().0, 2);
    disk.sync_dir(Path::new(DIR)).expect("the deletion is durable");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    assert_eq!(reopen(&disk, false, 4, 1).0.local_start().0, 2);
}

/// Corrupts the batches at these offsets of the first segment, and recovers the log. It starts at offset 1, but the
/// checkpoint still has 0.
fn recover_with_corrupt_batches(offsets: &[u64]) -> Log {
    const BATCH_BYTES: u64 = 270;
    let (disk, mut log) = new_log(small_settings());
    for _ in 0..12 {
        append(&mut log, batch(NOW_MS, &[b'x'; 200]));
    }
    assert_eq!(log.advance_log_start(1).expect("advanced").count, 0);
    drop(log);
    assert_eq!(odradek_log::read_stored_log_start(&disk, Path::new(DIR)).expect("readable"), Some(1));
    for offset in offsets {
        disk.corrupt(&path(0, "log"), offset * BATCH_BYTES + 128, 0x10);
    }
    let (log, report) = reopen(&disk, false, 0, 0);
    assert_eq!((log.local_start().0, log.log_end_offset(), report.damage), (1, 12, None));
    log
}

#[test]
fn a_corrupt_batch_below_the_log_start_does_not_hide_later_damage_in_its_segment() {
    let damage = recover_with_corrupt_batches(&[0, 2]).reader().damage();
    let ranges: Vec<_> = damage.iter().map(|damage| (damage.offsets.start, damage.offsets.end)).collect();
    assert_eq!(ranges, [(2, 3)]);
}

#[test]
fn a_corrupt_batch_below_the_log_start_of_the_seals_is_no_damage() {
    let log = recover_with_corrupt_batches(&[0]);
    assert!(!log.reader().is_damaged());
    assert_eq!(read_all(&log.reader()).len(), 11);
}
