// SPDX-License-Identifier: Apache-2.0
//! Readers that run between two disk calls of the writer, and the reverse.

mod harness;

use harness::{DIR, NOW_MS, batch, new_disk, options, small_settings};
use odradek_disk::{Disk, DiskCall, OpenMode, SimulatedDisk};
use odradek_log::{Log, LogOptions, LogSettings, SegmentCache};
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchBuilder, TransactionMarker};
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
    let first =
        |from, up_to| reader.first_timestamp_from(from, up_to).expect("read").map(|timestamp| timestamp - NOW_MS);
    for offset in 0..9 {
        assert_eq!(first(offset, 11), Some(offset * 10));
    }
    assert_eq!([first(9, 11), first(9, 10), first(11, 11), first(4, 4)], [Some(700), None, None, None]);
    log.advance_log_start(5).expect("advanced");
    assert_eq!(first(0, 11), Some(50));
}
