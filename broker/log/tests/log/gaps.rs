// SPDX-License-Identifier: Apache-2.0
//! Logs with offset gaps, as compaction leaves them: recovery, reads, truncation and replication keep every record.
//! The tests filter the segments by hand, by the rules in `docs/protocol/replication.md`, "Compacted logs".

use crate::harness::{
    DIR, NOW_MS, batch, expected_log, new_disk, new_log, open, options, path, produced, read_all, small_settings,
    try_open,
};
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk, read_small_file};
use odradek_log::{AppendError, Log, LogOptions, LogSettings};
use odradek_model::{Offset, TimestampType};
use odradek_records::{Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, HEADER_BYTES};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Records in each batch.
const RECORDS: i64 = 3;
/// Log end offset of [`cleaned_log`].
const END: Offset = 60 * RECORDS;

fn file_bytes(disk: &SimulatedDisk, name: &str) -> Vec<u8> {
    read_small_file(disk, &path(name), 1 << 20).expect("read").expect("there")
}

fn put(disk: &SimulatedDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(&path(name), OpenMode::Create).expect("opened");
    file.truncate(0).expect("cut");
    file.write_at(bytes, 0).expect("written");
    file.sync().expect("synced");
}

/// Names of the segments, oldest first.
fn segments(disk: &SimulatedDisk) -> Vec<String> {
    let names = disk.list(Path::new(DIR)).expect("listed").into_iter().map(|entry| entry.name);
    names.filter(|name| Path::new(name).extension().is_some_and(|extension| extension == "log")).collect()
}

/// Whether compaction keeps the record at `offset`: a few records, and none in whole segments.
fn is_latest(offset: Offset) -> bool {
    offset % 7 == 3 && !(40..110).contains(&offset)
}

/// The batch with the latest records only, or without records.
fn filtered(batch: &Batch<'_>) -> Vec<u8> {
    let mut header = batch.header;
    let mut left = BatchBuilder::new(BatchOptions::default());
    for record in batch.records().expect("records").iter() {
        let record = record.expect("a record");
        if is_latest(header.base_offset + i64::from(record.offset_delta)) {
            let timestamp = header.record_timestamp(record.timestamp_delta);
            left.append_at(record.offset_delta, timestamp, record.key, record.value, &[]);
        }
    }
    let mut records = Vec::new();
    header.record_count = left.len() as i32;
    if !left.is_empty() {
        let built = left.build();
        let built_header = BatchHeader::parse(&built).expect("a batch");
        (header.base_timestamp, header.max_timestamp) = (built_header.base_timestamp, built_header.max_timestamp);
        records.extend_from_slice(&built[HEADER_BYTES..]);
    }
    header.batch_length = (HEADER_BYTES + records.len() - 12) as i32;
    let mut bytes = header.to_prefix().to_vec();
    bytes.extend(records);
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &bytes[21..]) as u32;
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Filters all sealed segments of a closed log.
fn clean(disk: &SimulatedDisk) {
    let names = segments(disk);
    let stored: Vec<Vec<u8>> = names.iter().map(|name| file_bytes(disk, name)).collect();
    let all = || stored.iter().flat_map(|bytes| Batches::new(bytes)).map(|batch| batch.expect("a batch").header);
    let last_of_producer: BTreeMap<i64, Offset> = all().map(|batch| (batch.producer_id, batch.base_offset)).collect();
    let mut epochs = BTreeSet::new();
    for (name, bytes) in names.iter().zip(&stored).take(names.len() - 1) {
        let last = Batches::new(bytes).last().expect("not empty").expect("a batch").header.base_offset;
        let mut kept = Vec::new();
        for batch in Batches::new(bytes) {
            let batch = batch.expect("a batch");
            let left = filtered(&batch);
            let header = batch.header;
            let is_kept = header.base_offset == last
                || epochs.insert(header.partition_leader_epoch)
                || (header.has_producer_id() && last_of_producer[&header.producer_id] == header.base_offset);
            if is_kept || left.len() > HEADER_BYTES {
                kept.extend(left);
            }
        }
        put(disk, name, &kept);
        for suffix in ["index", "timeindex"] {
            disk.remove_file(&path(&name.replace("log", suffix))).expect("removed");
        }
    }
    disk.sync_dir(Path::new(DIR)).expect("synced");
}

/// A compacted log of 60 batches in 3 leader epochs, fully flushed. Producer 1 wrote only the first batches, producer 2
/// all others. Each record has its offset as value, and a timestamp that rises with it.
fn cleaned_log(was_closed: bool) -> SimulatedDisk {
    let (disk, mut log) = new_log(small_settings());
    for i in 0..60 {
        let (producer, sequence) = if i < 4 { (1, i) } else { (2, i - 4) };
        let mut builder = BatchBuilder::new(BatchOptions::idempotent(producer, 0, sequence * RECORDS as i32));
        for offset in i64::from(i) * RECORDS..i64::from(i + 1) * RECORDS {
            builder.append(NOW_MS + offset, Some(b"k"), Some(format!("{offset:020}").as_bytes()), &[]);
        }
        log.append(builder.build_validated(), i / 25, NOW_MS).expect("appended");
    }
    if was_closed {
        log.close_clean().expect("closed");
    } else {
        log.flush().expect("flushed");
    }
    assert!(log.segment_count() > 5);
    drop(log);
    clean(&disk);
    disk
}

/// Offset and value of each record that [`cleaned_log`] has below `end`, with the offset at which its active segment
/// starts.
fn expected_records(active_base: Offset, end: Offset) -> Vec<(Offset, Vec<u8>)> {
    let kept = (0..end).filter(|offset| *offset >= active_base || is_latest(*offset));
    kept.map(|offset| (offset, format!("{offset:020}").into_bytes())).collect()
}

fn active_base(disk: &SimulatedDisk) -> Offset {
    segments(disk).last().expect("segments")[..20].parse().expect("an offset")
}

/// The epochs with their start offsets, and what each producer may send next.
fn check_state(log: &mut Log, what: &str) {
    let epochs: Vec<_> = log.epochs().iter().map(|entry| (entry.epoch, entry.start_offset)).collect();
    assert_eq!(epochs, [(0, 0), (1, 25 * RECORDS), (2, 50 * RECORDS)], "{what}");
    for (producer, next_sequence, last_offset) in [(1, 12, 11), (2, 168, END - 1)] {
        let last = produced(producer, 0, next_sequence - RECORDS as i32, RECORDS as usize, b"again");
        let again = log.append(last, 2, NOW_MS).expect("a retry");
        assert_eq!((again.duplicate, again.last_offset), (true, last_offset), "{what}, producer {producer}");
        let later = log.append(produced(producer, 0, next_sequence + 1, 1, b"x"), 2, NOW_MS);
        assert!(matches!(later, Err(AppendError::OutOfOrderSequence { .. })), "{what}, producer {producer}");
    }
}

#[test]
fn recovery_of_a_compacted_log_truncates_nothing() {
    for was_closed in [false, true] {
        for loses_epochs in [false, true] {
            for recovery_point in (0..=END).step_by(10) {
                let disk = cleaned_log(was_closed);
                let expected = expected_records(active_base(&disk), END);
                if loses_epochs {
                    disk.remove_file(&path("leader-epoch-checkpoint")).expect("removed");
                }
                let whole = expected_log(END, true);
                let options =
                    LogOptions { expected: Some(whole), ..options(small_settings(), was_closed, recovery_point, 0) };
                let (mut log, report) = open(&disk, options);
                let what = format!("closed: {was_closed}, recovery point {recovery_point}: {report:?}");
                assert_eq!((&report.truncation, &report.damage, report.segments_removed), (&None, &None, 0), "{what}");
                assert_eq!(log.log_end_offset(), END, "{what}");
                assert_eq!(read_all(&log.reader()), expected, "{what}");
                check_state(&mut log, &what);
            }
        }
    }
}

#[test]
fn a_lost_write_in_a_compacted_segment_is_not_taken_for_a_gap() {
    let disk = cleaned_log(false);
    let name = &segments(&disk)[0];
    let whole = file_bytes(&disk, name);
    let batches: Vec<BatchHeader> = Batches::new(&whole).map(|batch| batch.expect("a batch").header).collect();
    assert!(batches.len() > 2 && batches.windows(2).any(|pair| pair[0].next_offset() < pair[1].base_offset));
    let mut position = 0;
    for (at, lost) in batches.iter().enumerate() {
        let mut damaged = whole.clone();
        damaged[position..position + lost.size_bytes()].fill(0);
        position += lost.size_bytes();
        put(&disk, name, &damaged);
        let before = at.checked_sub(1).map_or(0, |before| batches[before].next_offset());
        // Recovery deletes the later segments, so it runs on a copy.
        let copy = copy_of(&disk);
        let (log, report) = open(&copy, options(small_settings(), false, 0, 0));
        assert!(report.truncation.is_some() && !report.is_torn, "{report:?}");
        assert_eq!(log.log_end_offset(), before, "{report:?}");
    }
}

fn copy_of(disk: &SimulatedDisk) -> SimulatedDisk {
    let copy = new_disk(2);
    copy.create_dir_all(Path::new(DIR)).expect("made");
    for entry in disk.list(Path::new(DIR)).expect("listed") {
        put(&copy, &entry.name, &file_bytes(disk, &entry.name));
    }
    copy
}

#[test]
fn reads_and_lookups_find_the_next_record_after_a_gap() {
    let disk = cleaned_log(false);
    let expected = expected_records(active_base(&disk), END);
    let (log, _) = open(&disk, options(small_settings(), false, 0, 0));
    let reader = log.reader();
    for from in 0..END {
        let next = expected.iter().map(|(offset, _)| *offset).find(|offset| *offset >= from).expect("a record");
        let mut at = from;
        let found = 'found: loop {
            let slice = reader.read(at, 100, END, true).expect("readable");
            assert!(slice.next_offset > at, "a read at {at} makes progress");
            let region = reader.locate(at, 100, END, 1).map(|(region, _)| region.len());
            assert!(region.is_none_or(|len| len == slice.bytes.len()), "located at {at}");
            for batch in Batches::new(&slice.bytes) {
                let batch = batch.expect("a batch");
                for record in batch.records().expect("records").iter() {
                    let offset = batch.header.base_offset + i64::from(record.expect("a record").offset_delta);
                    if offset >= from {
                        break 'found offset;
                    }
                }
            }
            at = slice.next_offset;
        };
        assert_eq!(found, next, "read from {from}");
        let by_time = reader.offset_for_time(NOW_MS + from, END).expect("looked up").expect("there");
        assert_eq!((by_time.offset, by_time.timestamp), (next, NOW_MS + next), "looked up by time from {from}");
    }
    for up_to in (0..=END).step_by(RECORDS as usize) {
        let last = expected.iter().map(|(offset, _)| *offset).rfind(|offset| *offset < up_to);
        let newest = reader.max_timestamp(up_to).expect("looked up").map(|newest| newest.offset);
        assert_eq!(newest, last, "the newest one below {up_to}");
    }
}

#[test]
fn a_compacted_log_can_be_truncated_anywhere() {
    let original = cleaned_log(false);
    let base = active_base(&original);
    for offset in 0..END {
        let disk = copy_of(&original);
        let (mut log, _) = open(&disk, options(small_settings(), false, 0, 0));
        let end = log.truncate_to(offset, NOW_MS).expect("truncated");
        assert!(end <= offset, "truncated to {offset}, but the end is {end}");
        let expected = expected_records(base, offset / RECORDS * RECORDS);
        assert_eq!(read_all(&log.reader()), expected, "truncated to {offset}");
        log.append(batch(NOW_MS, b"next"), 3, NOW_MS).expect("appended");
        drop(log);
        let (log, report) = open(&disk, options(small_settings(), false, 0, 0));
        assert_eq!((report.truncation, log.log_end_offset()), (None, end + 1), "truncated to {offset}");
        assert_eq!(read_all(&log.reader()).len(), expected.len() + 1, "truncated to {offset}");
    }
}

/// Copies the leader's log, with a flush after every third response. Returns the flushed end.
fn follow(leader: &Log, disk: &SimulatedDisk, flushed: &mut Offset) -> Result<Log, ()> {
    let (mut log, _) = try_open(disk, options(small_settings(), false, 0, 0)).map_err(drop)?;
    for response in 0.. {
        let slice = leader.reader().read(log.log_end_offset(), 400, END, true).expect("readable");
        if slice.bytes.is_empty() {
            break;
        }
        log.append_replicated(&slice.bytes, NOW_MS).map_err(drop)?;
        if response % 3 == 2 {
            log.flush().map_err(drop)?;
            *flushed = log.recovery_point();
        }
    }
    Ok(log)
}

#[test]
fn a_follower_of_a_compacted_log_survives_a_crash_at_any_disk_call() {
    let source = cleaned_log(false);
    let expected = expected_records(active_base(&source), END);
    let (leader, _) = open(&source, options(small_settings(), false, 0, 0));
    for outage in [Outage::ProcessDeath, Outage::PowerLoss, Outage::PowerLossOfAllUnsynced] {
        for call in 0.. {
            let disk = new_disk(call);
            let mut flushed = 0;
            disk.crash_at(Some(call));
            let copied = follow(&leader, &disk, &mut flushed);
            let is_over = copied.is_ok();
            let written = copied.map_or(flushed, |log| log.log_end_offset());
            disk.crash_at(None);
            disk.restart(outage);
            let what = format!("{outage:?} in call {call}");
            let (mut log, report) = open(&disk, options(small_settings(), false, flushed, 0));
            let end = log.log_end_offset();
            let least = if outage == Outage::ProcessDeath { written } else { flushed };
            assert!(end >= least, "{what}: the log ends at {end}, below {least}: {report:?}");
            let kept = read_all(&log.reader());
            assert_eq!(kept, expected[..kept.len()], "{what}");
            assert!(expected.get(kept.len()).is_none_or(|(next, _)| *next >= end), "{what}: a record is missing");
            drop(log);
            // It continues where it ended.
            log = follow(&leader, &disk, &mut flushed).expect("no crash");
            assert_eq!(read_all(&log.reader()), expected, "{what}");
            check_state(&mut log, &what);
            if is_over {
                assert!(call > 20, "the follower makes only {call} calls");
                break;
            }
        }
    }
}

#[test]
fn the_oldest_epoch_starts_with_the_log_although_its_first_batches_are_deleted() {
    let (disk, mut log) = new_log(small_settings());
    log.truncate_fully(100, NOW_MS).expect("truncated");
    let header = BatchOptions { base_offset: 120, partition_leader_epoch: 5, ..BatchOptions::default() };
    let mut stored = BatchBuilder::new(header);
    stored.append(NOW_MS, Some(b"k"), Some(b"v"), &[]);
    log.record_gaps(120, 0).expect("stored");
    log.append_replicated(&stored.build(), NOW_MS).expect("appended");
    // Otherwise a replica with records of epoch 4 from offset 100 on, which were never committed, would keep them.
    assert_eq!(log.epoch_end_offset(4), Some((4, 100)));
    drop(log);
    disk.remove_file(&path("leader-epoch-checkpoint")).expect("removed");
    let (log, _) = open(&disk, options(small_settings(), false, 0, 100));
    assert_eq!((log.epoch_end_offset(4), log.epoch_end_offset(5)), (Some((4, 100)), Some((5, 121))));
}

#[test]
fn a_lookup_by_append_time_finds_the_first_record_that_is_left() {
    let (_, mut log) = new_log(small_settings());
    let header = BatchOptions { timestamp_type: TimestampType::LogAppendTime, ..BatchOptions::default() };
    let mut stored = BatchBuilder::new(header);
    stored.append_at(2, NOW_MS, Some(b"k"), Some(b"v"), &[]);
    log.append_replicated(&stored.build(), NOW_MS).expect("appended");
    let found = log.reader().offset_for_time(NOW_MS, 3).expect("looked up").expect("there");
    assert_eq!((found.offset, found.timestamp), (2, NOW_MS));
}

#[test]
fn a_follower_rolls_by_time_once_for_a_response() {
    let (_, mut leader) = new_log(LogSettings::default());
    for minute in 0..100 {
        leader.append(batch(NOW_MS + minute * 60_000, b"value"), 0, NOW_MS).expect("appended");
    }
    let response = leader.reader().read(0, 1 << 20, 100, true).expect("read");
    let (_, mut follower) = new_log(LogSettings { segment_ms: 1_000, ..leader.settings().clone() });
    assert_eq!(follower.append_replicated(&response.bytes, NOW_MS).expect("appended"), 100);
    assert_eq!(follower.segment_count(), 2);
}
