// SPDX-License-Identifier: Apache-2.0
//! Whichever batch has a corrupt base offset, and in whichever direction: each read returns the right records, or an error.
//! The largest sweeps try a sample of their cases, unless `ODRADEK_LOG_SEEDS` is set, as in `make log-model`.

use crate::harness::{NOW_MS, abort, files, new_log, open, options, produced, records, transactional, try_open};
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk, read_small_file};
use odradek_log::{Log, LogError, LogReader, LogSettings, ReadError};
use odradek_model::{Offset, ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, Batches, Compression, TransactionMarker};
use std::path::PathBuf;

/// Sizes of the log, so that its last batch has an index entry in one of them.
const BATCHES: [i64; 3] = [28, 29, 30];
/// Records in each batch.
const RECORDS: i64 = 3;
/// Within a batch, by whole batches, beyond the index interval, and beyond the log.
const SHIFTS: [i64; 10] = [-40, -7, -3, -1, 1, 2, 3, 7, 40, 1000];

/// Position of the magic byte in a batch.
const MAGIC_AT: u64 = 16;

/// What happens between the corruption and the reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Then {
    Nothing,
    Restart,
    RestartWithoutIndexes,
    /// Readers rebuild the indexes.
    RestartWithCorruptIndexes,
    /// Recovery checks all segments.
    Crash,
}

/// Every seventh case, or all of them in a long run. Seven consecutive rounds together get each case.
fn sample<T>(cases: impl IntoIterator<Item = T>, round: usize) -> impl Iterator<Item = T> {
    let step = if std::env::var_os("ODRADEK_LOG_SEEDS").is_some() { 1 } else { 7 };
    cases.into_iter().skip(round % step).step_by(step)
}

fn settings() -> LogSettings {
    LogSettings { segment_bytes: 1200, index_interval_bytes: 250, ..LogSettings::default() }
}

/// A flushed log in which the value and the timestamp of each record tell its offset.
fn filled_log(batches: i64) -> (SimulatedDisk, Log) {
    let (disk, mut log) = new_log(settings());
    for base in (0..batches).map(|batch| batch * RECORDS) {
        let values: Vec<_> = (base..base + RECORDS).map(i64::to_be_bytes).collect();
        let values: Vec<_> = values.iter().map(|value| &value[..]).collect();
        log.append(records(NOW_MS + base, &values, Compression::None), 0, NOW_MS).expect("appended");
    }
    log.flush().expect("flushed");
    assert!(log.segment_count() > 2);
    (disk, log)
}

/// Appends a batch at this offset, as a follower does.
fn copy_batch(log: &mut Log, base: Offset) {
    let (_, mut leader) = new_log(settings());
    leader.append(records(NOW_MS, &[b"a", b"b", b"c"], Compression::None), 0, NOW_MS).expect("appended");
    let mut bytes = leader.reader().read(0, 2000, RECORDS, true).expect("read").bytes.to_vec();
    bytes[..8].copy_from_slice(&base.to_be_bytes());
    log.record_gaps(if base > log.log_end_offset() { base } else { 0 }, 0).expect("stored");
    log.append_replicated(&bytes, NOW_MS).expect("copied");
}

fn remove_files(disk: &SimulatedDisk, extensions: &[&str]) {
    for path in extensions.iter().flat_map(|extension| files(disk, extension)) {
        disk.remove_file(&path).expect("removed");
    }
}

/// Leaves the snapshots before and after the last segment, so that only the rebuilding of indexes replays batches.
fn remove_indexes_and_older_snapshots(disk: &SimulatedDisk) {
    remove_files(disk, &["index"]);
    let mut snapshots = files(disk, "snapshot");
    snapshots.sort();
    snapshots.iter().rev().skip(2).for_each(|path| disk.remove_file(path).expect("removed"));
}

/// File and position of the batch with this base offset.
fn find_batch(disk: &SimulatedDisk, base: Offset) -> (PathBuf, u64) {
    for path in files(disk, "log") {
        let bytes = read_small_file(disk, &path, 1 << 20).expect("read").expect("there");
        let mut position = 0;
        for header in Batches::new(&bytes).map(|batch| batch.expect("a batch").header) {
            if header.base_offset == base {
                return (path, position);
            }
            position += header.size_bytes() as u64;
        }
    }
    panic!("no batch starts at {base}");
}

fn change_base_offset(disk: &SimulatedDisk, from: Offset, to: Offset) {
    let (path, position) = find_batch(disk, from);
    (position..).zip((from ^ to).to_be_bytes()).for_each(|(at, mask)| disk.corrupt(&path, at, mask));
}

/// Asserts that these are the records from the batch with `from` on. Returns the offset after them.
fn assert_records(bytes: &[u8], from: Offset, case: &str) -> Offset {
    let mut expected = from - from % RECORDS;
    for batch in Batches::new(bytes).map(|batch| batch.expect("a batch")) {
        for record in batch.records().expect("records").iter().map(|record| record.expect("a record")) {
            let offset = batch.header.base_offset + i64::from(record.offset_delta);
            assert_eq!((offset, record.value), (expected, Some(&expected.to_be_bytes()[..])), "{case}, from {from}");
            expected += 1;
        }
    }
    assert!(expected > from, "{case}: a read from {from} returns neither records nor an error");
    expected
}

/// Reads from `from` in each way. Returns whether `read` succeeded.
fn check_reads(reader: &LogReader, from: Offset, max_bytes: usize, case: &str) -> bool {
    let end = reader.log_end_offset();
    if let Some((mut region, next_offset)) = reader.locate(from, max_bytes, end, 1) {
        assert_eq!(assert_records(&region.read(max_bytes).expect("read"), from, case), next_offset);
    }
    if let Ok(found) = reader.offset_for_time(NOW_MS + from, end) {
        assert_eq!(found.map(|found| found.offset), Some(from), "{case}: by time");
    }
    let Ok(slice) = reader.read(from, max_bytes, end, true) else { return false };
    assert_eq!(assert_records(&slice.bytes, from, case), slice.next_offset);
    true
}

fn check_case(batches: i64, base: Offset, shift: i64, then: Then) {
    let case = format!("{batches} batches, that at {base} moved by {shift}, then {then:?}");
    let (disk, mut log) = filled_log(batches);
    let is_closed = !matches!(then, Then::Nothing | Then::Crash);
    if is_closed {
        log.close_clean().expect("closed");
    }
    change_base_offset(&disk, base, base + shift);
    if then != Then::Nothing {
        drop(log);
        disk.restart(Outage::ProcessDeath);
        if then == Then::RestartWithoutIndexes {
            remove_files(&disk, &["index"]);
        }
        if then == Then::RestartWithCorruptIndexes {
            for path in files(&disk, "index") {
                disk.open(&path, OpenMode::ReadWrite).expect("opened").truncate(3).expect("truncated");
            }
        }
        // Without a checkpoint, the last snapshot shows the log end.
        let recovery_point = if is_closed && shift % 2 == 0 { batches * RECORDS } else { 0 };
        log = open(&disk, options(settings(), is_closed, recovery_point, 0)).0;
    }
    // Recovery may have truncated the log.
    let (reader, end) = (log.reader(), log.log_end_offset());
    // Upwards most reads start where an earlier one has ended. Downwards they use the index.
    for (from, max_bytes) in (0..end).map(|from| (from, 250)).chain((0..end).rev().map(|from| (from, 2000))) {
        let is_read = check_reads(&reader, from, max_bytes, &case);
        let is_near = (base..base + 8 * RECORDS).contains(&from);
        // Readers rebuild an index with an interval of 4 KiB, which is more than a segment here.
        let is_in_rest = then == Then::RestartWithCorruptIndexes && (base..base + 11 * RECORDS).contains(&from);
        assert!(is_read || is_near || is_in_rest, "{case}: a read from {from} fails");
    }
    if let Ok(Some(newest)) = reader.max_timestamp(end) {
        assert_eq!((newest.offset, newest.timestamp), (end - 1, NOW_MS + end - 1), "{case}");
    }
}

#[test]
fn a_corrupt_base_offset_never_gives_a_wrong_result() {
    for then in
        [Then::Nothing, Then::Restart, Then::RestartWithoutIndexes, Then::RestartWithCorruptIndexes, Then::Crash]
    {
        let places = BATCHES.into_iter().flat_map(|all| (0..all).map(move |batch| (all, batch)));
        for (round, (batches, batch)) in places.enumerate() {
            for shift in sample(SHIFTS, round) {
                check_case(batches, batch * RECORDS, shift, then);
            }
        }
    }
}

#[test]
fn a_clean_start_keeps_all_batches_if_one_before_the_last_index_entry_is_corrupt() {
    // The last segment has the batches 22 to 29, and index entries for 25 and 28.
    for (batch, shift) in (22..28).flat_map(|batch| SHIFTS.map(|shift| (batch, shift))) {
        let (disk, mut log) = filled_log(30);
        log.close_clean().expect("closed");
        drop(log);
        change_base_offset(&disk, batch * RECORDS, batch * RECORDS + shift);
        disk.restart(Outage::ProcessDeath);
        let (log, report) = open(&disk, options(settings(), true, 30 * RECORDS, 0));
        assert_eq!((log.log_end_offset(), report.bytes_truncated), (30 * RECORDS, 0), "{batch} moved by {shift}");
    }
}

#[test]
fn after_a_truncation_a_last_batch_beyond_the_log_end_is_reported() {
    let (disk, mut log) = filled_log(30);
    let end = log.truncate_to(25 * RECORDS, NOW_MS).expect("truncated");
    change_base_offset(&disk, end - RECORDS, end);
    let read = log.reader().read(end - RECORDS, 2000, end, true);
    assert!(matches!(read, Err(ReadError::CorruptBatch { .. })), "{read:?}");
}

#[test]
fn a_truncation_keeps_no_batch_with_a_corrupt_offset() {
    for (batch, shift, to) in (22..30)
        .flat_map(|batch| SHIFTS.map(|shift| (batch, shift)))
        .flat_map(|(batch, shift)| (23 * RECORDS..30 * RECORDS).map(move |to| (batch, shift, to)))
    {
        let (disk, mut log) = filled_log(30);
        change_base_offset(&disk, batch * RECORDS, batch * RECORDS + shift);
        if let Ok(end) = log.truncate_to(to, NOW_MS) {
            assert!(end <= batch * RECORDS, "{batch} moved by {shift}, truncated to {to}: the log ends at {end}");
        }
    }
}

#[test]
fn a_clean_start_keeps_batches_after_a_gap_with_any_recovery_point() {
    for (copied, recovery_point) in (1..4).flat_map(|copied| (0..110).map(move |point| (copied, point))) {
        let (disk, mut log) = filled_log(24);
        for base in (0..copied).map(|batch| 100 + batch * RECORDS) {
            copy_batch(&mut log, base);
        }
        log.close_clean().expect("closed");
        drop(log);
        disk.restart(Outage::ProcessDeath);
        let (log, report) = open(&disk, options(settings(), true, recovery_point, 0));
        assert_eq!((log.log_end_offset(), report.truncation), (100 + copied * RECORDS, None), "{recovery_point}");
    }
}

#[test]
fn a_start_after_a_crash_tells_a_copied_gap_from_a_last_batch_that_has_moved() {
    for (shift, end) in [(0, 100 + RECORDS), (1, 24 * RECORDS), (1000, 24 * RECORDS)] {
        let (disk, mut log) = filled_log(24);
        copy_batch(&mut log, 100);
        drop(log);
        change_base_offset(&disk, 100, 100 + shift);
        disk.restart(Outage::ProcessDeath);
        let (log, _) = open(&disk, options(settings(), false, 24 * RECORDS, 0));
        assert_eq!(log.log_end_offset(), end, "moved by {shift}");
    }
}

/// A log with one record of a transaction at offset 0, and its abort marker at offset 1.
fn log_of_one_aborted_record() -> (SimulatedDisk, Log) {
    let (disk, mut log) = new_log(settings());
    log.append(transactional(1, 1), 0, NOW_MS).expect("appended");
    log.append(abort(1), 0, NOW_MS).expect("appended");
    (disk, log)
}

#[test]
fn an_fsynced_marker_with_a_zeroed_end_is_not_taken_for_data() {
    for from in MAGIC_AT + 1..70 {
        let (disk, mut log) = log_of_one_aborted_record();
        log.flush().expect("flushed");
        drop(log);
        let (path, position) = find_batch(&disk, 1);
        disk.restart(Outage::ProcessDeath);
        let file = disk.open(&path, OpenMode::ReadWrite).expect("opened");
        let zeros = vec![0; (file.len().expect("a size") - position - from) as usize];
        file.write_at(&zeros, position + from).expect("written");
        let (log, _) = open(&disk, options(settings(), false, 2, 0));
        let is_aborted = log.reader().aborted_transactions(0, 1).is_ok_and(|aborted| aborted.len() == 1);
        assert!(is_aborted || log.log_end_offset() == 1, "zeroed from byte {from}");
    }
}

#[test]
fn a_log_opens_although_an_open_transaction_began_in_its_lost_first_segment() {
    let (disk, mut log) = log_of_one_aborted_record();
    log.append(transactional(2, 1), 0, NOW_MS).expect("appended");
    while log.segment_count() == 1 {
        log.append(records(NOW_MS, &[b"plain"], Compression::None), 0, NOW_MS).expect("appended");
    }
    // The gap may have contained the marker, so recovery searches for the transaction's first batch.
    copy_batch(&mut log, 100);
    log.flush().expect("flushed");
    drop(log);
    disk.restart(Outage::ProcessDeath);
    disk.remove_file(&find_batch(&disk, 0).0).expect("removed");
    let (log, _) = open(&disk, options(settings(), false, 100 + RECORDS, 0));
    assert!(log.reader().is_damaged());
    assert_eq!(log.unstable_transactions().last_stable_offset(100), 2);
}

/// A closed log with a batch at each offset. Transactions of two producers overlap, span segments, and are all aborted.
fn log_of_aborted_transactions() -> (SimulatedDisk, Log) {
    log_of_transactions(None)
}

/// As [`log_of_aborted_transactions`], but the transactions of one epoch are committed.
fn log_of_transactions(committed_epoch: Option<i16>) -> (SimulatedDisk, Log) {
    let (disk, mut log) = new_log(LogSettings { segment_bytes: 400, index_interval_bytes: 1, ..settings() });
    for epoch in 0..4 {
        for id in [1, 2] {
            let options = BatchOptions::transactional(id, epoch, 0);
            let mut builder = BatchBuilder::new(options);
            builder.append(NOW_MS, None, Some(b"aborted"), &[]);
            log.append(builder.build_validated(), 0, NOW_MS).expect("appended");
            log.append(records(NOW_MS, &[b"plain"], Compression::None), 0, NOW_MS).expect("appended");
        }
        for id in [1, 2] {
            let producer = ProducerIdAndEpoch { id, epoch: epoch + 1 };
            let is_commit = committed_epoch == Some(epoch);
            let marker =
                TransactionMarker { producer, coordinator_epoch: 0, is_commit, version: TransactionVersion::V2 };
            log.append(BatchBuilder::marker(marker, NOW_MS), 0, NOW_MS).expect("appended");
        }
    }
    log.close_clean().expect("closed");
    (disk, log)
}

#[test]
fn transactions_are_rebuilt_in_spite_of_a_corrupt_offset() {
    let lost_files: [&[&str]; 4] =
        [&["snapshot"], &["index"], &["index", "snapshot"], &["index", "snapshot", "txnindex"]];
    // The last segment, which recovery would truncate, starts at 20.
    let cases = (0..20).flat_map(|base| SHIFTS.map(|shift| (base, shift)));
    for (base, shift, lost) in cases.flat_map(|(base, shift)| lost_files.map(|lost| (base, shift, lost))) {
        let case = format!("the batch at {base} moved by {shift}, without {lost:?}");
        let (disk, log) = log_of_aborted_transactions();
        let end = log.log_end_offset();
        let expected = log.reader().aborted_transactions(0, end).expect("intact");
        drop(log);
        change_base_offset(&disk, base, base + shift);
        disk.restart(Outage::ProcessDeath);
        remove_files(&disk, lost);
        let (log, _) = open(&disk, options(settings(), true, end, 0));
        assert_eq!(log.reader().aborted_transactions(0, end).expect(&case), expected, "{case}");
        assert_eq!(log.unstable_transactions().last_stable_offset(end), end, "{case}");
    }
}

#[test]
fn no_index_of_aborted_transactions_is_rebuilt_from_a_part_of_the_log() {
    let (disk, log) = log_of_aborted_transactions();
    let expected = log.reader().aborted_transactions(6, 20).expect("intact");
    drop(log);
    // The rest of this segment is unreadable, with the start of two transactions.
    let (first, _) = find_batch(&disk, 0);
    disk.corrupt(&first, MAGIC_AT, 0xff);
    disk.restart(Outage::ProcessDeath);
    let aborted_indexes = || {
        files(&disk, "txnindex")
            .iter()
            .map(|path| read_small_file(&disk, path, 1000).expect("read"))
            .collect::<Vec<_>>()
    };
    let before = aborted_indexes();
    remove_indexes_and_older_snapshots(&disk);
    let (log, _) = open(&disk, options(settings(), true, 24, 0));
    assert_eq!(aborted_indexes(), before);
    assert_eq!(log.reader().aborted_transactions(6, 20).expect("readable"), expected);
    // Without those files the segments with markers stay unindexed, so that a start after a repair rebuilds them.
    drop(log);
    disk.restart(Outage::ProcessDeath);
    remove_files(&disk, &["txnindex"]);
    drop(open(&disk, options(settings(), true, 24, 0)));
    disk.corrupt(&first, MAGIC_AT, 0xff);
    disk.restart(Outage::ProcessDeath);
    let (log, _) = open(&disk, options(settings(), true, 24, 0));
    assert_eq!(log.reader().aborted_transactions(0, 24).expect("repaired").len(), 8);
}

#[test]
fn a_truncation_before_a_batch_that_is_too_high_forgets_the_markers_after_it() {
    let (disk, mut log) = log_of_aborted_transactions();
    change_base_offset(&disk, 21, 1000);
    assert_eq!(log.truncate_to(23, NOW_MS).expect("truncated"), 21);
    let aborted = log.reader().aborted_transactions(0, 24).expect("readable");
    assert_eq!(aborted.last().map(|aborted| aborted.last_offset), Some(17));
}

#[test]
fn a_truncation_replays_earlier_segments_in_spite_of_a_corrupt_offset() {
    for (base, shift) in (0..20).flat_map(|base| SHIFTS.map(|shift| (base, shift))) {
        let (disk, mut log) = log_of_aborted_transactions();
        change_base_offset(&disk, base, base + shift);
        remove_files(&disk, &["snapshot"]);
        assert_eq!(log.truncate_to(22, NOW_MS).expect("truncated"), 22);
        assert_eq!(log.unstable_transactions().last_stable_offset(22), 18, "{base} moved by {shift}");
    }
}

/// The records of [`log_of_transactions`] that a consumer with `read_committed` would return although they are aborted, or skip
/// although they are committed.
fn records_with_wrong_outcome(log: &Log, committed_epoch: i16) -> Vec<Offset> {
    let (reader, end) = (log.reader(), log.log_end_offset());
    let is_visible = |offset: Offset| {
        let slice = reader.read(offset, 1, end, true).ok()?;
        let batch = Batches::new(&slice.bytes).next()?.ok().filter(|batch| batch.verify().is_ok())?;
        let aborted = reader.aborted_transactions(offset, offset + 1).ok()?;
        let id = batch.header.producer_id;
        Some(!aborted.iter().any(|aborted| aborted.producer_id == id && aborted.first_offset <= offset))
    };
    let stable = log.unstable_transactions().last_stable_offset(end);
    let is_wrong = |offset: &Offset| is_visible(*offset) == Some(offset / 6 != i64::from(committed_epoch));
    [0, 2, 6, 8, 12, 14, 18, 20].into_iter().filter(|offset| *offset < stable).filter(is_wrong).collect()
}

#[test]
fn no_corrupt_byte_changes_the_outcome_of_a_transaction_if_the_first_epoch_commits() {
    corrupt_each_byte_whichever_files_are_lost(1);
}

#[test]
fn no_corrupt_byte_changes_the_outcome_of_a_transaction_if_the_second_epoch_commits() {
    corrupt_each_byte_whichever_files_are_lost(2);
}

/// The committed `epoch` decides whether the aborts after it are in a sealed segment, or in the last one.
fn corrupt_each_byte_whichever_files_are_lost(epoch: i16) {
    let lost_files: [&[&str]; 5] =
        [&[], &["snapshot"], &["index"], &["index", "snapshot"], &["index", "snapshot", "txnindex"]];
    let (_, intact) = log_of_transactions(Some(1));
    let size = |base| intact.reader().read(base, 1, 24, true).expect("intact").bytes.len() as u8;
    let mut failures = Vec::new();
    for (round, (base, lost)) in (0..24).flat_map(|base| lost_files.map(|lost| (base, lost))).enumerate() {
        // Each byte after the base offset, a length that ends exactly with the next batch, and the transactional flag.
        let flips = (8..size(base)).flat_map(|at| [0x01, 0x30, 0x80].map(|mask| (at, mask)));
        let length = size(base) - 12;
        for (at, mask) in sample(flips, round).chain([(11, length ^ (length + size(base + 1))), (22, 0x10)]) {
            let (disk, _) = log_of_transactions(Some(epoch));
            let (path, position) = find_batch(&disk, base);
            disk.corrupt(&path, position + u64::from(at), mask);
            disk.restart(Outage::ProcessDeath);
            remove_files(&disk, lost);
            // With all files, only a crash causes a replay. It also rebuilds the aborted transactions of the last segment.
            let is_clean = !lost.is_empty() && epoch == 1;
            let mut wrong = match try_open(&disk, options(settings(), is_clean, 24, 0)) {
                Err(LogError::UnknownProducerState { .. }) if lost.contains(&"snapshot") => Vec::new(),
                opened => {
                    let (mut log, _) = opened.expect("opened");
                    let wrong = records_with_wrong_outcome(&log, epoch);
                    log.close_clean().expect("closed");
                    wrong
                }
            };
            // An administrator restores only the sealed segment, and keeps what was built from the corrupt one.
            if base < 20 {
                disk.corrupt(&path, position + u64::from(at), mask);
                disk.restart(Outage::ProcessDeath);
                let (log, _) = open(&disk, options(settings(), is_clean, 24, 0));
                wrong.extend(records_with_wrong_outcome(&log, epoch));
            }
            if !wrong.is_empty() {
                failures
                    .push(format!("byte {at} ^ {mask:#x} of batch {base}, epoch {epoch}, without {lost:?}: {wrong:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{} cases:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn a_corrupt_batch_of_a_transaction_fails_the_open_if_no_snapshot_covers_it() {
    // The first batch of a transaction, and two markers.
    for base in [6, 10, 16] {
        let (disk, _) = log_of_transactions(Some(2));
        let (path, position) = find_batch(&disk, base);
        disk.corrupt(&path, position + 70, 1);
        remove_files(&disk, &["snapshot"]);
        // The first start must leave nothing that the second one trusts.
        for _ in 0..2 {
            disk.restart(Outage::ProcessDeath);
            let error = try_open(&disk, options(settings(), false, 24, 0)).err();
            assert!(
                matches!(&error, Some(LogError::UnknownProducerState { segment }) if *segment == path),
                "{error:?}"
            );
        }
    }
}

#[test]
fn a_corrupt_value_in_an_fsynced_batch_of_any_size_truncates_nothing() {
    // One of these batches has the size of a marker.
    for value_bytes in 1..20 {
        let (disk, mut log) = new_log(settings());
        for sequence in 0..5 {
            log.append(produced(1, 0, sequence, 1, &vec![0; value_bytes]), 0, NOW_MS).expect("appended");
        }
        log.flush().expect("flushed");
        drop(log);
        let (path, next) = find_batch(&disk, 2);
        disk.corrupt(&path, next - 2, 1);
        disk.restart(Outage::ProcessDeath);
        assert_eq!(open(&disk, options(settings(), false, 5, 0)).0.log_end_offset(), 5, "{value_bytes} bytes");
    }
}

#[test]
fn a_segment_without_indexes_stays_readable_after_a_corrupt_value_before_a_gap() {
    let (disk, mut log) = filled_log(24);
    (0..20).for_each(|batch| copy_batch(&mut log, 100 + batch * RECORDS));
    log.close_clean().expect("closed");
    drop(log);
    let (path, next) = find_batch(&disk, 100);
    disk.corrupt(&path, next - 2, 1);
    disk.restart(Outage::ProcessDeath);
    remove_files(&disk, &["index"]);
    let (log, _) = open(&disk, options(settings(), true, 160, 0));
    let reader = log.reader();
    assert_eq!(reader.read(100, 2000, 160, true).expect("after the gap").base_offset, 100);
    assert_eq!(reader.aborted_transactions(100, 160).expect("rebuilt"), []);
}

#[test]
fn segments_without_transactions_get_indexes_after_a_corrupt_one() {
    let (disk, mut log) = filled_log(30);
    log.close_clean().expect("closed");
    drop(log);
    disk.corrupt(&find_batch(&disk, 0).0, MAGIC_AT, 0xff);
    disk.restart(Outage::ProcessDeath);
    remove_indexes_and_older_snapshots(&disk);
    let (log, _) = open(&disk, options(settings(), true, 30 * RECORDS, 0));
    assert!((11 * RECORDS..30 * RECORDS).all(|from| check_reads(&log.reader(), from, 250, "after a corrupt segment")));
}

#[test]
fn a_truncation_skips_a_corrupt_header_that_the_snapshot_covers() {
    let (disk, mut log) = filled_log(30);
    log.close_clean().expect("closed");
    drop(log);
    disk.restart(Outage::ProcessDeath);
    let (mut log, _) = open(&disk, options(settings(), true, 30 * RECORDS, 0));
    for _ in 0..20 {
        log.append(records(NOW_MS, &[b"later"], Compression::None), 0, NOW_MS).expect("appended");
    }
    // Only the snapshot of the shutdown remains, in the middle of a sealed segment.
    let others = files(&disk, "snapshot").into_iter().filter(|path| !path.ends_with("00000000000000000090.snapshot"));
    others.for_each(|path| disk.remove_file(&path).expect("removed"));
    disk.corrupt(&find_batch(&disk, 22 * RECORDS).0, MAGIC_AT, 0xff);
    assert_eq!(log.truncate_to(109, NOW_MS).expect("truncated"), 109);
}

#[test]
fn a_corrupt_length_or_last_offset_is_not_taken_for_a_gap() {
    for (batch, is_length) in (0..30).flat_map(|batch| [(batch, false), (batch, true)]) {
        let (disk, log) = filled_log(30);
        let (path, position) = find_batch(&disk, batch * RECORDS);
        let size = find_batch(&disk, RECORDS).1 as u32;
        // The length then includes the next batch, or the batch ends with its first record.
        let (at, mask) = if is_length { (8, (size - 12) ^ (2 * size - 12)) } else { (23, RECORDS as u32 - 1) };
        (position + at..).zip(mask.to_be_bytes()).for_each(|(at, mask)| disk.corrupt(&path, at, mask));
        let (reader, end) = (log.reader(), log.log_end_offset());
        // The reads that end with the corrupt batch leave a hint.
        for (from, max_bytes) in (0..end).flat_map(|from| [(from, 250), (from, size as usize)]) {
            let case = format!("batch {batch}, length: {is_length}, from {from}");
            let located =
                reader.locate(from, max_bytes, end, 1).map(|(mut region, _)| region.read(max_bytes).expect("read"));
            let read = reader.read(from, max_bytes, end, true).ok().map(|slice| slice.bytes.to_vec());
            for bytes in [located, read].into_iter().flatten() {
                let first = Batches::new(&bytes).next().expect(&case).expect("a batch");
                assert!(first.verify().is_err() || first.header.base_offset == from - from % RECORDS, "{case}");
            }
            if let Ok(found) = reader.offset_for_time(NOW_MS + from, end) {
                assert_eq!(found.map(|found| found.offset), Some(from), "{case}: by time");
            }
        }
    }
}

#[test]
fn a_corrupt_timestamp_hides_no_record_from_a_search_by_time() {
    // These bytes have the highest bit that is set in the first and in the largest timestamp.
    for (batch, at) in (0..30).flat_map(|batch| [(batch, 29), (batch, 37)]) {
        let (disk, log) = filled_log(30);
        let (path, position) = find_batch(&disk, batch * RECORDS);
        disk.corrupt(&path, position + at, 1);
        let found = log.reader().offset_for_time(NOW_MS + batch * RECORDS, log.log_end_offset());
        assert!(matches!(found, Err(ReadError::CorruptBatch { .. })), "batch {batch}, byte {at}: {found:?}");
    }
}

/// Makes the largest timestamp of a batch about 35 years older.
fn lower_timestamp(disk: &SimulatedDisk, base: Offset) {
    let (path, position) = find_batch(disk, base);
    disk.corrupt(&path, position + 37, 1);
}

#[test]
fn a_corrupt_timestamp_hides_no_record_from_the_search_for_the_largest_one() {
    for batch in 0..30 {
        let (disk, log) = filled_log(30);
        lower_timestamp(&disk, batch * RECORDS);
        let found = log.reader().max_timestamp((batch + 1) * RECORDS);
        assert!(matches!(found, Err(ReadError::CorruptBatch { .. })), "batch {batch}: {found:?}");
    }
}

#[test]
fn a_rebuilt_time_index_does_not_trust_a_corrupt_timestamp() {
    let thens = [Then::Restart, Then::RestartWithoutIndexes, Then::RestartWithCorruptIndexes, Then::Crash];
    for (then, batch) in thens.into_iter().flat_map(|then| (0..30).map(move |batch| (then, batch))) {
        let (disk, mut log) = filled_log(30);
        let (base, end, is_closed) = (batch * RECORDS, 30 * RECORDS, then != Then::Crash);
        if is_closed {
            log.close_clean().expect("closed");
        }
        drop(log);
        lower_timestamp(&disk, base);
        disk.restart(Outage::ProcessDeath);
        if then == Then::RestartWithoutIndexes {
            remove_files(&disk, &["timeindex"]);
        }
        if then == Then::RestartWithCorruptIndexes {
            for path in files(&disk, "timeindex") {
                disk.open(&path, OpenMode::ReadWrite).expect("opened").truncate(3).expect("truncated");
            }
        }
        let settings = LogSettings { retention_ms: Some(1000), ..settings() };
        let (mut log, _) = open(&disk, options(settings, is_closed, end, 0));
        let found = log.reader().offset_for_time(NOW_MS + base, end);
        assert!(matches!(found, Err(ReadError::CorruptBatch { .. })), "batch {batch}, {then:?}: {found:?}");
        // All earlier batches have expired.
        log.apply_retention(NOW_MS + base + 1000, end).expect("applied");
        assert!(log.local_start().0 <= base, "batch {batch}, {then:?}: retention has deleted it");
    }
}

#[test]
fn a_corrupt_batch_that_holds_up_retention_asks_for_one_verification() {
    let (disk, mut log) = filled_log(30);
    log.close_clean().expect("closed");
    drop(log);
    lower_timestamp(&disk, RECORDS);
    disk.restart(Outage::ProcessDeath);
    remove_files(&disk, &["timeindex"]);
    let (settings, end) = (LogSettings { retention_ms: Some(1000), ..settings() }, 30 * RECORDS);
    let (mut log, _) = open(&disk, options(settings, true, end, 0));
    for suspected in [Some(0), None] {
        assert_eq!(log.apply_retention(NOW_MS + 5000, end).expect("applied").count, 0);
        assert_eq!(log.reader().take_suspected_offset(), suspected);
    }
}

#[test]
fn a_truncation_does_not_trust_a_corrupt_timestamp() {
    for (batch, kept) in (0..29).flat_map(|batch| (batch + 1..30).map(move |kept| (batch, kept))) {
        let (disk, mut log) = filled_log(30);
        lower_timestamp(&disk, batch * RECORDS);
        let end = log.truncate_to(kept * RECORDS, NOW_MS).expect("truncated");
        let found = log.reader().offset_for_time(NOW_MS + batch * RECORDS, end);
        assert!(matches!(found, Err(ReadError::CorruptBatch { .. })), "batch {batch} of {kept}: {found:?}");
    }
}

#[test]
fn a_real_gap_is_located_after_a_read_and_an_intact_batch_after_it_is_always_read() {
    let (disk, mut log) = filled_log(24);
    copy_batch(&mut log, 100);
    let reader = log.reader();
    let (path, position) = find_batch(&disk, 23 * RECORDS);
    let corrupt_record = || disk.corrupt(&path, position + 70, 1);
    corrupt_record();
    assert!(matches!(reader.read(80, 2000, 103, true), Err(ReadError::CorruptBatch { .. })));
    assert_eq!(reader.read(100, 2000, 103, true).expect("after the gap").base_offset, 100);
    corrupt_record();
    assert_eq!(reader.read(80, 2000, 103, true).expect("repaired").base_offset, 100);
    assert_eq!(reader.locate(80, 2000, 103, 1).map(|(_, next_offset)| next_offset), Some(103));
}

#[test]
fn a_verified_gap_does_not_hide_a_corrupt_length_that_ends_with_it() {
    let (disk, mut log) = filled_log(24);
    copy_batch(&mut log, 100);
    let (path, position) = find_batch(&disk, 22 * RECORDS);
    let size = find_batch(&disk, RECORDS).1 as u8;
    let reader = log.reader();
    assert_eq!(reader.read(24 * RECORDS, 2000, 103, true).expect("a real gap").base_offset, 100);
    // The length then includes the batch before the gap.
    disk.corrupt(&path, position + 11, (size - 12) ^ (2 * size - 12));
    assert!(matches!(reader.read(23 * RECORDS, 2000, 103, true), Err(ReadError::CorruptBatch { .. })));
}

#[test]
fn a_verified_gap_does_not_hide_a_corrupt_length_that_starts_with_it() {
    let (disk, mut log) = filled_log(24);
    copy_batch(&mut log, 100);
    copy_batch(&mut log, 103);
    let (path, position) = find_batch(&disk, 23 * RECORDS);
    let length_up_to = |base| (find_batch(&disk, base).1 - position - 12) as u8;
    let reader = log.reader();
    assert_eq!(reader.read(80, 2000, 106, true).expect("a real gap").base_offset, 100);
    // The length then includes the batch after the gap.
    disk.corrupt(&path, position + 11, length_up_to(100) ^ length_up_to(103));
    assert!(reader.locate(80, 2000, 106, 1).is_none());
    assert!(matches!(reader.read(80, 2000, 106, true), Err(ReadError::CorruptBatch { .. })));
}
