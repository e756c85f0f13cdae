// SPDX-License-Identifier: Apache-2.0
//! The open files of a broker's logs, and changes that begin while the process can open few more.

use crate::harness::{DIR, NOW_MS, batch, new_disk, new_log, open_numbered, read_all, small_settings};
use odradek_disk::{Disk, DiskOperation, Fault, OpenMode, Resource, Shortage, SimulatedDisk};
use odradek_log::{Log, LogSettings, ReadError, SegmentCache};
use std::path::Path;
use std::sync::Arc;

const SEGMENT: &str = "/data/topic-0/00000000000000000000.log";

/// Logs with one unflushed record of `bytes` bytes each, and a cache for one file. The last log has it.
fn written_logs<const N: usize>(bytes: usize) -> (SimulatedDisk, Arc<SegmentCache>, [Log; N]) {
    let (disk, cache) = (new_disk(1), Arc::new(SegmentCache::default().with_active_files(1)));
    let logs = std::array::from_fn(|index| {
        let mut log = open_numbered(&disk, &cache, index, LogSettings::default());
        log.append(batch(NOW_MS, &vec![1; bytes]), 0, NOW_MS).expect("appended");
        log
    });
    (disk, cache, logs)
}

fn append(log: &mut Log) {
    log.append(batch(NOW_MS, b"a"), 0, NOW_MS).expect("appended");
}

#[test]
fn a_hit_opens_nothing_and_an_eviction_syncs_nothing() {
    let (disk, _, mut logs) = written_logs::<5>(1);
    let before = disk.counts();
    for log in &mut logs {
        assert!(!log.reader().is_hot(0));
        append(log);
        append(log);
        assert_eq!((read_all(&log.reader()).len(), disk.open_handles()), (3, 1));
    }
    assert_eq!((disk.counts().opens, disk.counts().file_syncs), (before.opens + 5, before.file_syncs));
}

#[test]
fn idle_files_are_closed_and_only_large_ones_are_synced() {
    for (bytes, syncs) in [(100, 0), (300 << 10, 2)] {
        let (disk, cache, mut logs) = written_logs::<2>(bytes);
        let before = disk.counts();
        for _ in 0..3 {
            cache.close_idle_files(&|| false).expect("closed");
        }
        let after = disk.counts();
        assert_eq!((disk.open_handles(), after.file_syncs - before.file_syncs), (0, syncs));
        logs[0].flush().expect("flushed");
        assert_eq!(disk.counts().reads > after.reads, syncs == 0, "only unsynced batches are read back");
    }
}

#[test]
fn a_failed_background_fsync_fails_later_flushes() {
    let (disk, cache, [mut log, _other]) = written_logs(300 << 10);
    disk.inject(Fault { operation: DiskOperation::Sync, path_suffix: SEGMENT.to_owned(), after: 0, times: 1 });
    assert!(cache.close_idle_files(&|| false).is_err());
    assert!(log.has_failed() && log.flush().is_err());
}

#[test]
fn a_truncation_does_not_hide_a_lost_write() {
    let (disk, _, [mut log, _other]) = written_logs(1000);
    disk.corrupt(Path::new(SEGMENT), 600, 1);
    append(&mut log);
    assert!(log.truncate_to(1, NOW_MS).is_err_and(|error| error.is_damage()) && log.recovery_point() == 0);
}

#[test]
fn responses_keep_no_more_files_open_than_the_cache() {
    let (disk, _, mut logs) = written_logs::<3>(1);
    let mut regions = Vec::new();
    for log in &mut logs {
        append(log);
        regions.extend(log.reader().locate(0, 1000, 2, 1));
    }
    assert_eq!((regions.len(), disk.open_handles()), (1, 1));
}

#[test]
fn an_append_without_a_free_file_closes_another_one() {
    let (disk, _, [mut log, _other]) = written_logs(1);
    disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after: 0, times: 1 }));
    append(&mut log);
    assert_eq!(disk.counts().shortages, 1);
}

#[test]
fn a_file_that_is_lost_or_shortened_while_closed_gets_no_append() {
    for is_lost in [false, true] {
        let (disk, _, [mut log, _other]) = written_logs(1);
        disk.open(Path::new(SEGMENT), OpenMode::ReadWrite).expect("opened").truncate(5).expect("truncated");
        if is_lost {
            disk.remove_file(Path::new(SEGMENT)).expect("removed");
        }
        assert!(log.append(batch(NOW_MS, b"a"), 0, NOW_MS).is_err());
        assert_eq!(log.reader().take_suspected_offset(), Some(0), "it would lead and refuse all appends for ever");
        assert!(log.flush_handle().run().is_err());
    }
}

#[test]
fn a_deleted_log_leaves_the_next_one_with_its_name_alone() {
    let (disk, cache, [mut deleted, _other]) = written_logs(1);
    let flush = deleted.flush_handle();
    deleted.reader().close();
    disk.rename(Path::new(DIR), Path::new("/data/deleted")).expect("renamed");
    assert!(deleted.append(batch(NOW_MS, b"a"), 0, NOW_MS).is_err() && !deleted.has_failed());
    let mut log = open_numbered(&disk, &cache, 0, LogSettings::default());
    log.append(batch(NOW_MS, &[2; 500]), 0, NOW_MS).expect("appended");
    let files = disk.list(Path::new(DIR)).expect("listed");
    assert_eq!(flush.run().expect("no fsync has failed").up_to, 0);
    assert!(deleted.append(batch(NOW_MS, b"a"), 0, NOW_MS).is_err());
    assert!(matches!(deleted.reader().read(0, 1000, 1, true), Err(ReadError::Outdated)));
    assert_eq!(read_all(&log.reader()), [(0, vec![2; 500])]);
    assert_eq!(disk.list(Path::new(DIR)).expect("listed"), files);
}

#[test]
fn threads_append_read_and_flush_with_one_open_file() {
    let (disk, cache, mut logs) = written_logs::<3>(1);
    std::thread::scope(|scope| {
        for log in &mut logs {
            let cache = &cache;
            log.set_settings(small_settings());
            scope.spawn(move || {
                for round in 0..10 {
                    let (reader, flush) = (log.reader(), log.flush_handle());
                    scope.spawn(move || {
                        cache.close_idle_files(&|| false).expect("closed");
                        assert!(flush.run().is_ok() && read_all(&reader).len() > round * 30);
                    });
                    (0..30).for_each(|_| append(log));
                }
                log.flush().expect("flushed");
            });
        }
    });
    assert!(disk.open_handles() <= 1 + cache.open_segments() as u64);
}

#[test]
fn the_files_that_wait_for_a_flush_are_bounded_for_all_logs() {
    let (disk, cache) = (new_disk(1), Arc::new(SegmentCache::default().with_active_files(10)));
    let mut logs = Vec::new();
    for index in 0..40 {
        let mut log = open_numbered(&disk, &cache, index, small_settings());
        for _ in 0..3 {
            log.append(batch(NOW_MS, &[0; 1000]), 0, NOW_MS).expect("appended");
        }
        logs.push(log);
    }
    assert_eq!(disk.open_handles(), 10 + 64);
    for log in &mut logs {
        log.flush().expect("flushed");
        assert_eq!(log.recovery_point(), 3);
    }
    assert!(disk.open_handles() <= 10);
}

#[test]
fn a_truncation_with_one_free_file_can_be_retried() {
    let (disk, mut log) = new_log(small_settings());
    for value in [b"a", b"b"] {
        log.append(batch(NOW_MS, value), 0, NOW_MS).expect("appended");
    }
    disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after: 1, times: u64::MAX }));
    assert!(log.truncate_to(1, NOW_MS).is_err_and(|error| error.is_retriable()));
    assert!(!log.has_failed());
    disk.set_shortage(None);
    assert_eq!(log.truncate_to(1, NOW_MS).expect("truncated"), 1);
    assert_eq!(read_all(&log.reader()), [(0, b"a".to_vec())]);
}
