// SPDX-License-Identifier: Apache-2.0
//! Readers that run between two disk calls of the writer, and the reverse.

use crate::harness::{DIR, NOW_MS, batch, new_disk, options, read_all, small_settings};
use odradek_disk::{Disk, DiskCall, OpenMode, Outage, SimulatedDisk};
use odradek_log::{FileRegion, Log, LogOptions, LogSettings, ReadError, SegmentCache};
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker, ValidatedBatch};
use std::path::Path;
use std::sync::{Arc, Mutex};

/// Runs `work` once, before the first file with this suffix is opened in this mode.
fn before_open(disk: &SimulatedDisk, suffix: &'static str, mode: OpenMode, work: impl FnOnce() + Send + 'static) {
    let work = Mutex::new(Some(work));
    disk.before_calls(move |call| {
        if let DiskCall::Open(path, opened) = call
            && opened == mode
            && path.to_string_lossy().ends_with(suffix)
        {
            // Take `work` before running it, since it opens files too.
            let work = work.lock().expect("free").take();
            if let Some(work) = work {
                work();
            }
        }
    });
}

fn open(disk: &SimulatedDisk, cache: &Arc<SegmentCache>, options: LogOptions) -> Log {
    Log::open(Arc::new(disk.clone()), cache.clone(), options, NOW_MS, &mut |_| {}).expect("opened").0
}

/// Four sealed segments of two records each, and an active one. Each record is `step_ms` newer than the one before.
fn four_segments(disk: &SimulatedDisk, cache: &Arc<SegmentCache>, step_ms: i64) -> Log {
    let mut log = open(disk, cache, options(small_settings(), false, 0, 0));
    for i in 0..9 {
        log.append(batch(NOW_MS + i * step_ms, &[b'x'; 600]), 0, NOW_MS).expect("appended");
    }
    assert_eq!(log.segment_count(), 5);
    log
}

#[test]
fn a_read_during_a_roll_does_not_cache_outdated_indexes() {
    let (disk, cache) = (new_disk(1), Arc::<SegmentCache>::default());
    let mut log = open(&disk, &cache, options(small_settings(), false, 0, 0));
    log.append(batch(NOW_MS, &[b'x'; 600]), 0, NOW_MS).expect("appended");
    log.close_clean().expect("closed");
    drop(log);
    // Now the index files end with timestamp NOW_MS.
    let mut log = open(&disk, &cache, options(small_settings(), true, 1, 0));
    log.append(batch(NOW_MS + 5000, &[b'x'; 600]), 0, NOW_MS).expect("appended");
    for suffix in [".index", ".timeindex"] {
        let reader = log.reader();
        before_open(&disk, suffix, OpenMode::Create, move || {
            let newest = reader.max_timestamp(2).expect("looked up").expect("there");
            assert_eq!((newest.offset, newest.timestamp), (1, NOW_MS + 5000), "before {suffix} is written");
        });
        let segments = log.segment_count();
        log.append(batch(NOW_MS + 1, &[b'x'; 1200]), 0, NOW_MS).expect("appended");
        assert_eq!(log.segment_count(), segments + 1, "it rolls");
        let found = log.reader().offset_for_time(NOW_MS + 5000, log.log_end_offset()).expect("looked up");
        assert_eq!(found.map(|found| found.offset), Some(1), "after {suffix} was written");
    }
    log.set_settings(LogSettings { retention_ms: Some(3000), ..small_settings() });
    let deleted = log.apply_retention(NOW_MS + 4000, log.log_end_offset()).expect("retained");
    assert_eq!(deleted.count, 0, "the first segment has a newer record");
}

#[test]
fn a_segment_deleted_during_its_load_is_not_cached() {
    let (disk, cache) = (new_disk(1), Arc::<SegmentCache>::default());
    let log = Arc::new(Mutex::new(four_segments(&disk, &cache, 1000)));
    let reader = log.lock().expect("free").reader();
    // The batch file is open by then, the index files are not.
    before_open(&disk, ".index", OpenMode::Read, {
        let log = log.clone();
        move || assert_eq!(log.lock().expect("free").advance_log_start(8).expect("advanced").count, 4)
    });
    let slice = reader.read(0, 100, 9, true).expect("an open file can still be read");
    assert_eq!(slice.next_offset, 1);
    assert_eq!(cache.open_segments(), 0, "the deleted file is closed");
}

#[test]
fn max_timestamp_works_while_retention_deletes_segments() {
    let (disk, cache) = (new_disk(1), Arc::<SegmentCache>::default());
    let log = Arc::new(Mutex::new(four_segments(&disk, &cache, -1000)));
    let reader = log.lock().expect("free").reader();
    before_open(&disk, ".log", OpenMode::Read, {
        let log = log.clone();
        move || assert_eq!(log.lock().expect("free").advance_log_start(4).expect("advanced").count, 2)
    });
    let newest = reader.max_timestamp(9).expect("found").expect("there");
    assert_eq!((newest.offset, newest.timestamp), (4, NOW_MS - 4000));
    assert!(disk.exists(&Path::new(DIR).join("00000000000000000004.log")).expect("looked"));
}

#[test]
fn the_first_timestamp_is_found_in_any_segment_and_is_never_that_of_a_marker() {
    let (disk, cache) = (new_disk(1), Arc::<SegmentCache>::default());
    let mut log = four_segments(&disk, &cache, 10);
    let producer = ProducerIdAndEpoch { id: 1, epoch: 0 };
    let marker = TransactionMarker { producer, coordinator_epoch: 0, is_commit: true, version: TransactionVersion::V1 };
    log.append(BatchBuilder::marker(marker, NOW_MS + 500), 0, NOW_MS).expect("appended");
    log.append(batch(NOW_MS + 700, &[b'x'; 1200]), 0, NOW_MS).expect("appended");
    let reader = log.reader();
    let count = |range| reader.count_unread(&odradek_records::UnreadCounter::new(range, 100)).expect("read");
    let first = |from, up_to| count(from..up_to).first.map(|(_, timestamp)| timestamp - NOW_MS);
    assert_eq!((count(0..11).skipped, count(0..11).is_exact), (1, true));
    for offset in 0..9 {
        assert_eq!(first(offset, 11), Some(offset * 10));
    }
    assert_eq!([first(9, 11), first(9, 10), first(11, 11), first(4, 4)], [Some(700), None, None, None]);
    log.advance_log_start(5).expect("advanced");
    assert_eq!(first(5, 11), Some(50));
}

#[test]
fn the_first_record_is_found_within_and_behind_a_large_aborted_transaction() {
    // The record of another producer before the marker, or the one behind it.
    for (batches, first, may_have_earlier) in [(1_005, 1_005, false), (4_900, 4_900, false), (9_000, 9_002, true)] {
        let mut log = three_batches(&new_disk(1));
        let start = log.reader().log_end_offset();
        let aborted = (0..batches).map(|sequence| transactional_batch(sequence, None));
        for batch in aborted.chain([batch(NOW_MS, b"x"), abort_marker(), batch(NOW_MS, b"x")]) {
            log.append(batch, 0, NOW_MS).expect("appended");
        }
        let counter = odradek_records::UnreadCounter::new(start..log.reader().log_end_offset(), 100);
        let found = log.reader().count_unread(&counter).expect("read");
        assert_eq!((found.first, found.may_have_earlier), (Some((start + first, NOW_MS)), may_have_earlier));
    }
}

/// The rest of a region; shorter if it is revoked.
fn rest(mut region: FileRegion) -> Vec<u8> {
    region.read(usize::MAX).expect("read")
}

/// A log with three batches in its active segment.
fn three_batches(disk: &SimulatedDisk) -> Log {
    let mut log = open(disk, &Arc::default(), options(small_settings(), false, 0, 0));
    fill(&mut log, b'a', 3);
    log
}

fn fill(log: &mut Log, letter: u8, batches: usize) {
    for _ in 0..batches {
        log.append(batch(NOW_MS, &[letter; 300]), 0, NOW_MS).expect("appended");
    }
}

#[test]
fn a_truncation_never_changes_the_file_that_a_consumer_reads() {
    let truncations: [fn(&mut Log); 3] = [
        |log| log.truncate_fully(130, NOW_MS).expect("truncated"),
        |log| assert_eq!(log.truncate_to(0, NOW_MS).expect("truncated"), 0),
        |log| assert_eq!(log.truncate_to(1, NOW_MS).expect("truncated"), 1),
    ];
    for truncate in truncations {
        let disk = new_disk(1);
        let mut log = three_batches(&disk);
        let before = log.reader().read(0, 2_000, 3, true).expect("read").bytes;
        // It stands for pages in the buffer of a socket, which no revocation reaches.
        let file = disk.open(&Path::new(DIR).join("00000000000000000000.log"), OpenMode::Read).expect("opened");
        let (region, _) = log.reader().locate(0, 2_000, 3, 1).expect("located");
        truncate(&mut log);
        fill(&mut log, b'b', 3);
        assert_eq!(rest(region), before);
        assert_eq!(rest(FileRegion::new(file, 0, before.len())), before);
        let expected = read_all(&log.reader());
        disk.restart(Outage::ProcessDeath);
        assert_eq!(read_all(&open(&disk, &Arc::default(), options(small_settings(), false, 0, 0)).reader()), expected);
    }
}

#[test]
fn a_truncation_copies_only_what_a_consumer_has_got_and_revokes_the_regions_of_followers() {
    let disk = new_disk(1);
    let mut log = three_batches(&disk);
    let (committed, _) = log.reader().locate(0, 2_000, 1, 1).expect("located");
    let (uncommitted, _) = log.reader().locate_for_follower(0, 2_000, 3, 1).expect("located");
    let writes = disk.counts().writes;
    log.truncate_to(1, NOW_MS).expect("truncated");
    assert_eq!(disk.counts().writes, writes);
    fill(&mut log, b'b', 2);
    assert_eq!(rest(committed), log.reader().read(0, 2_000, 1, true).expect("read").bytes);
    assert_eq!(rest(uncommitted), b"");
}

#[test]
fn a_truncation_without_space_for_a_copy_revokes_the_regions_of_consumers() {
    let disk = new_disk(1);
    let mut log = three_batches(&disk);
    let (region, _) = log.reader().locate(0, 2_000, 3, 1).expect("located");
    disk.set_capacity(Some(0));
    log.truncate_to(1, NOW_MS).expect("truncated");
    disk.set_capacity(None);
    fill(&mut log, b'b', 2);
    assert_eq!((rest(region), read_all(&log.reader()).len()), (Vec::new(), 3));
}

fn transactional_batch(base_sequence: i32, value: Option<&[u8]>) -> ValidatedBatch {
    let options = BatchOptions::transactional(1, 0, base_sequence);
    let mut records = BatchBuilder::new(options);
    records.append(NOW_MS, None, value, &[]);
    records.build_validated()
}

/// For the producer of [`transactional_batch`].
fn abort_marker() -> ValidatedBatch {
    let producer = ProducerIdAndEpoch { id: 1, epoch: 0 };
    let marker =
        TransactionMarker { producer, coordinator_epoch: 0, is_commit: false, version: TransactionVersion::V1 };
    BatchBuilder::marker(marker, NOW_MS)
}

/// A log with an aborted transaction in its active segment.
fn with_aborted_transaction(disk: &SimulatedDisk) -> Log {
    let mut log = open(disk, &Arc::default(), options(small_settings(), false, 0, 0));
    log.append(transactional_batch(0, Some(&[b'x'; 600])), 0, NOW_MS).expect("appended");
    log.append(abort_marker(), 0, NOW_MS).expect("appended");
    log
}

#[test]
fn records_of_a_deleted_segment_do_not_lose_their_aborted_transactions() {
    let mut log = with_aborted_transaction(&new_disk(1));
    let snapshot = log.reader().snapshot(log.reader().generation());
    assert_eq!(snapshot.read(0, 2_000, 2, true).expect("read").next_offset, 2);
    assert_eq!(snapshot.aborted_transactions(0, 2).expect("read").len(), 1);
    log.advance_log_start(2).expect("deleted");
    assert!(matches!(snapshot.aborted_transactions(0, 2), Err(ReadError::OffsetOutOfRange { start: 2, .. })));
    assert_eq!(snapshot.loaded_aborted_transactions(0, 2), None);
}

#[test]
fn deleting_all_records_frees_the_active_segment_also_on_a_full_disk() {
    let disk = new_disk(1);
    let mut log = with_aborted_transaction(&disk);
    disk.set_capacity(Some(1 << 20));
    let used = (1 << 20) - disk.free_bytes(Path::new(DIR)).expect("measured");
    disk.set_capacity(Some(used));
    assert_eq!(log.advance_log_start(2).expect("deleted").count, 1);
    assert!(disk.free_bytes(Path::new(DIR)).expect("measured") > 600);
    disk.restart(Outage::ProcessDeath);
    let log = open(&disk, &Arc::default(), options(small_settings(), false, 0, 0));
    assert_eq!((log.local_start().0, log.log_end_offset(), log.producer_count()), (2, 2, 1));
}

#[test]
fn a_cold_read_does_not_return_the_records_of_a_new_topic_with_the_same_name() {
    let (disk, cache) = (new_disk(1), Arc::<SegmentCache>::default());
    let reader = four_segments(&disk, &cache, 1).reader();
    disk.rename(Path::new(DIR), Path::new("/data/deleted")).expect("renamed");
    let _new = four_segments(&disk, &cache, 2);
    assert!(matches!(reader.read(0, 2_000, 9, true), Err(ReadError::Outdated)));
}
