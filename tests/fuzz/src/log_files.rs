// SPDX-License-Identifier: Apache-2.0
//! The files of a partition's log, with any damage. Opening the log and reading it return values or errors, and reads end.
//! A log that was opened stores the next batch, and a second recovery removes nothing more. Lost bytes never make a read
//! skip records.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use arbitrary::{Result, Unstructured};
use odradek_disk::{Outage, SimulatedDisk};
use odradek_log::{
    CleanerOptions, CleaningState, CleaningStep, CompactionSettings, Log, LogError, LogOptions, LogSettings,
};
use odradek_model::{Offset, ProducerIdAndEpoch, Timestamp, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, Batches, Compression, TransactionMarker, ValidatedBatch};

use crate::batches::repair_checksums;
use crate::edits::{Files, checksum};

const FOLDER: &str = "/data/topic-0";
const NOW_MS: Timestamp = 1_800_000_000_000;
/// More reads than the edited log can have batches.
const MAX_READS: usize = 1_000;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    static VALID: LazyLock<Files> = LazyLock::new(valid_files);
    let (had_clean_shutdown, recovery_point) = (input.arbitrary()?, input.int_in_range(0..=40)?);
    let log_start_offset = input.int_in_range(0..=40)?;
    let mut files = VALID.clone();
    // The seals have checksums of their own. The file may also be lost.
    let seals = files.0.remove_entry("segment-seals").filter(|_| log_start_offset % 2 == 0);
    files.edit(input, repair)?;
    files.0.extend(seals);
    let disk = files.to_disk(Path::new(FOLDER));
    let Ok(mut log) = open(&disk, had_clean_shutdown, recovery_point, log_start_offset) else { return Ok(()) };
    read_all(&log);
    if files.0.iter().all(|(name, bytes)| VALID.0.get(name).is_some_and(|valid| valid.starts_with(bytes))) {
        compare_records(&log, &VALID);
    }

    read_as_cut_files(&files);

    let (start, end) = (log.local_start().0, log.log_end_offset());
    assert!(start <= end, "the log starts at {start} and ends at {end}");
    let offset = start.saturating_add(input.int_in_range(0..=40)?).min(end);
    let changed = match input.int_in_range(0..=4)? {
        0 => Ok(()),
        1 => log.truncate_to(offset, NOW_MS).map(drop),
        2 => log.advance_log_start(offset).map(drop),
        3 => log.apply_retention(i64::MAX, offset).map(drop),
        _ => compact(&mut log),
    };
    read_all(&log);
    let epoch = log.latest_epoch().unwrap_or(0);
    if changed.is_err() || log.append(batch(BatchOptions::default(), 0), epoch, NOW_MS).is_err() {
        return Ok(());
    }
    let (start, end, recovery_point) = (log.local_start().0, log.log_end_offset(), log.recovery_point());
    let is_closed = log.close_clean().is_ok();
    drop(log);
    disk.restart(Outage::ProcessDeath);
    let log = open(&disk, is_closed, recovery_point, start).expect("a log that was open opens again");
    assert!(!is_closed || log.log_end_offset() == end, "the log ended at {end}, now at {}", log.log_end_offset());
    read_all(&log);
    Ok(())
}

fn open(
    disk: &SimulatedDisk,
    had_clean_shutdown: bool,
    recovery_point: Offset,
    log_start_offset: Offset,
) -> Result<Log, LogError> {
    let compaction = Some(CompactionSettings::default());
    let options = LogOptions {
        dir: FOLDER.into(),
        topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse().expect("a valid id"),
        settings: LogSettings { segment_bytes: 700, index_interval_bytes: 150, compaction, ..LogSettings::default() },
        had_clean_shutdown,
        recovery_point,
        log_start_offset,
        expected: None,
        reserve: None,
    };
    Log::open(Arc::new(disk.clone()), Arc::default(), options, NOW_MS, &mut |_| {}).map(|(log, _)| log)
}

/// A batch of two records, whose keys other batches have too.
fn batch(options: BatchOptions, number: u8) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(options);
    builder.append(NOW_MS + i64::from(number), Some(&[number % 3]), Some(b"value"), &[]);
    builder.append(NOW_MS, Some(&[number % 5]), None, &[]);
    builder.build_validated()
}

/// A closed log of several segments and leader epochs, with committed, aborted and open transactions.
fn valid_files() -> Files {
    let disk = Files::default().to_disk(Path::new("/data"));
    let mut log = open(&disk, false, 0, 0).expect("the disk has no faults");
    for round in 0..6 {
        let epoch = i32::from(round / 2);
        let producer = ProducerIdAndEpoch { id: 1, epoch: 0 };
        let transactional = BatchOptions::transactional(producer.id, producer.epoch, 2 * i32::from(round));
        let idempotent =
            BatchOptions { producer_id: 2, transactional: false, compression: Compression::Lz4, ..transactional };
        let version = TransactionVersion::V1;
        let marker = TransactionMarker { producer, coordinator_epoch: 0, is_commit: round % 2 == 0, version };
        let marker = (round < 5).then(|| BatchBuilder::marker(marker, NOW_MS));
        for batch in [batch(transactional, round), batch(idempotent, round)].into_iter().chain(marker) {
            log.append(batch, epoch, NOW_MS).expect("a valid batch");
        }
    }
    log.close_clean().expect("the disk has no faults");
    Files::read(&disk, Path::new(FOLDER))
}

fn repair(name: &str, bytes: &mut [u8]) {
    match name.rsplit('.').next() {
        Some("log") => repair_checksums(bytes),
        // A version of two bytes, then the checksum of the rest (`ProducerStateManager`).
        Some("snapshot") if bytes.len() >= 6 => {
            let checksum = checksum(&bytes[6..]);
            bytes[2..6].copy_from_slice(&checksum);
        }
        _ => {}
    }
}

fn read_all(log: &Log) {
    let reader = log.reader();
    let (mut from, end) = (reader.local_start().0, reader.log_end_offset());
    drop((reader.aborted_transactions(from, end), reader.offset_for_time(NOW_MS + 3, end), reader.max_timestamp(end)));
    for _ in 0..MAX_READS {
        match reader.read(from, 200, end, true) {
            Ok(slice) if from < end && !slice.bytes.is_empty() => from = slice.next_offset,
            _ => return,
        }
    }
    panic!("reads at offset {from} do not reach the log end {end}");
}

/// If recovery had cut the segments off, a repair would get only intact batches from them.
fn read_as_cut_files(files: &Files) {
    let cut = Files(files.0.iter().map(|(name, bytes)| (format!("{name}.cut"), bytes.clone())).collect());
    let mut log = open(&cut.to_disk(Path::new(FOLDER)), false, 0, 0).expect("the log has no files");
    for offset in 0..30 {
        let bytes = log.reader().read_cut_files(offset, 200).expect("the disk has no faults");
        assert!(Batches::new(&bytes).all(|batch| batch.is_ok_and(|batch| batch.verify().is_ok())));
        log.extend_cut_end(&bytes, 2, NOW_MS).expect("the disk has no faults");
    }
}

/// After files were only deleted or shortened, a read at each offset returns its original batch or an error.
fn compare_records(log: &Log, valid: &Files) {
    let segments = valid.0.iter().filter(|(name, _)| name.rsplit('.').next() == Some("log"));
    let batches: Vec<_> = segments.flat_map(|(_, bytes)| Batches::new(bytes).map_while(Result::ok)).collect();
    for offset in log.local_start().0..log.log_end_offset() {
        let Ok(slice) = log.reader().read(offset, 1, Offset::MAX, true) else { continue };
        let expected = batches.iter().find(|batch| batch.header.last_offset() >= offset).map(|batch| batch.bytes);
        assert_eq!(Some(&slice.bytes[..]), expected, "a read at offset {offset} returns another batch");
    }
}

fn compact(log: &mut Log) -> Result<(), LogError> {
    let options = CleanerOptions { offset_map_bytes: 1 << 12, hash_secret: [1, 2] };
    let Some(mut pass) = log.start_cleaning(NOW_MS, log.log_end_offset(), options)? else { return Ok(()) };
    while pass.run_step()? != CleaningStep::Commit || log.commit_cleaning(&mut pass)? == CleaningState::Running {}
    Ok(())
}
