// SPDX-License-Identifier: Apache-2.0
//! What happens to a log while a pass runs: appends, retention, truncation, reads.

use std::path::Path;
use std::sync::{Arc, Mutex};

use odradek_disk::{Disk, DiskCall, OpenMode, SimulatedDisk};
use odradek_log::{CleaningState, Log, LogSettings};
use odradek_model::Offset;

use crate::cleaner::history::History;
use crate::cleaner::passes::{clean, compacted, put, records, run, start};
use crate::harness::{DIR, NOW_MS, new_log};

/// Appends values with four keys until there are `records`.
fn fill(log: &mut Log, history: &mut History, records: usize) {
    while history.0.len() < records {
        let key = format!("key {}", history.0.len() % 4);
        let value = format!("value {} {}", history.0.len(), "x".repeat(300)).into_bytes();
        put(log, 0, NOW_MS, &key, Some(&value));
        history.0.push((Some(key.into_bytes()), Some(value)));
    }
}

fn log_of(records: usize) -> (SimulatedDisk, Log, History) {
    let (disk, mut log) = new_log(compacted());
    let mut history = History::default();
    fill(&mut log, &mut history, records);
    (disk, log, history)
}

#[test]
fn appends_continue_during_a_pass() {
    let (_disk, mut log, mut history) = log_of(40);
    let mut pass = start(&log, NOW_MS);
    let end = run(&mut log, &mut pass, |log| {
        let records = history.0.len() + 3;
        fill(log, &mut history, records);
    });
    assert_eq!(end.expect("cleaned"), CleaningState::Complete);
    assert!(history.0.len() > 60 && log.log_end_offset() as usize == history.0.len());
    assert!((36..=40).contains(&log.first_dirty_offset()), "{}", log.first_dirty_offset());
    history.check(&log.reader(), log.first_dirty_offset(), "after the pass");
}

#[test]
fn small_segments_are_merged_and_offsets_stay() {
    let (_disk, mut log, history) = log_of(60);
    let segments = log.segment_count();
    assert!(segments > 15);
    let stats = clean(&mut log, NOW_MS).expect("dirty");
    // Four records of about 380 bytes, and headers that keep the end of each segment.
    assert!(log.segment_count() < 8 && stats.bytes_written < stats.bytes_read / 4, "{stats:?}");
    clean(&mut log, NOW_MS);
    history.check(&log.reader(), log.first_dirty_offset(), "after the pass");
    let last: Vec<Offset> = records(&log.reader()).iter().map(|(offset, ..)| *offset).collect();
    assert!(last.ends_with(&[56, 57, 58, 59]), "{last:?}");
}

#[test]
fn a_pass_removes_nothing_after_compaction_is_switched_off() {
    let (_disk, mut log, _) = log_of(40);
    let mut pass = start(&log, NOW_MS);
    log.set_settings(LogSettings { compaction: None, ..compacted() });
    assert_eq!(run(&mut log, &mut pass, |_| {}).expect("no error"), CleaningState::Abandoned);
    assert_eq!(records(&log.reader()).len(), 40);
}

#[test]
fn a_truncation_ends_the_pass() {
    for step in 0..12 {
        let (_disk, mut log, mut history) = log_of(40);
        let mut pass = start(&log, NOW_MS);
        let mut steps = 0;
        let end = run(&mut log, &mut pass, |log| {
            if steps == step {
                log.truncate_to(20, NOW_MS).expect("truncated");
                history.0.truncate(20);
                // Other records follow in the same files.
                fill(log, &mut history, 25);
            }
            steps += 1;
        });
        assert_eq!(end.expect("no error"), CleaningState::Abandoned, "step {step}");
        drop(pass);
        assert!(log.first_dirty_offset() <= 20);
        history.check(&log.reader(), 0, &format!("truncated at step {step}"));
        clean(&mut log, NOW_MS);
        history.check(&log.reader(), log.first_dirty_offset(), &format!("truncated at step {step}, cleaned"));
    }
}

#[test]
fn a_pass_continues_after_retention_has_deleted_segments() {
    for step in 0..30 {
        let (_disk, mut log, history) = log_of(40);
        let mut pass = start(&log, NOW_MS);
        let mut steps = 0;
        let end = run(&mut log, &mut pass, |log| {
            if steps == step {
                log.advance_log_start(17).expect("advanced");
            }
            steps += 1;
        });
        assert_eq!(end.expect("cleaned"), CleaningState::Complete, "step {step}");
        assert!(log.first_dirty_offset() > 30);
        let mut keys: Vec<_> = records(&log.reader()).into_iter().map(|(offset, key, _)| (key, offset)).collect();
        assert!(keys.iter().all(|(_, offset)| *offset >= log.local_start().0));
        keys.retain(|(_, offset)| *offset < log.first_dirty_offset());
        keys.sort();
        keys.dedup_by_key(|(key, _)| key.clone());
        assert_eq!(
            keys.len(),
            4,
            "step {step}: each key occurs once in the cleaned part of {} records",
            history.0.len()
        );
    }
}

/// The smallest file name of a segment.
fn first_segment(disk: &SimulatedDisk) -> String {
    let names = disk.list(Path::new(DIR)).expect("listed").into_iter().map(|entry| entry.name);
    names.filter(|name| Path::new(name).extension().is_some_and(|kind| kind == "log")).min().expect("a segment")
}

#[test]
fn segments_that_retention_deletes_during_a_pass_do_not_return() {
    for (start_offset, step) in [17, 40].into_iter().flat_map(|start| (0..30).map(move |step| (start, step))) {
        let (disk, mut log, _) = log_of(40);
        let mut pass = start(&log, NOW_MS);
        let (mut steps, mut first) = (0, None);
        let end = run(&mut log, &mut pass, |log| {
            if steps == step {
                log.advance_log_start(start_offset).expect("advanced");
                first = Some(first_segment(&disk));
            }
            steps += 1;
        });
        assert_eq!(end.expect("cleaned"), CleaningState::Complete, "start {start_offset}, step {step}");
        assert!(Some(first_segment(&disk)) >= first, "start {start_offset}, step {step}: {first:?}");
    }
}

#[test]
fn retention_and_compaction_work_together() {
    let (_disk, mut log, _) = log_of(40);
    log.set_settings(LogSettings { retention_ms: Some(1000), ..compacted() });
    clean(&mut log, NOW_MS);
    put(&mut log, 0, NOW_MS + 5000, "key 9", Some(&[b'x'; 1400]));
    let deleted = log.apply_retention(NOW_MS + 5000, log.log_end_offset()).expect("applied");
    assert!(deleted.count > 0);
    assert_eq!(records(&log.reader()).len(), 1);
}

#[test]
fn a_reader_with_the_old_segments_reads_the_old_files() {
    // Between its look at the segment list and the open of each kind of file, all segments are replaced.
    for suffix in [".log", ".index", ".timeindex"] {
        let (disk, log, history) = log_of(40);
        let reader = log.reader();
        let log = Arc::new(Mutex::new(log));
        let replace = {
            let log = Arc::clone(&log);
            move || assert!(clean(&mut log.lock().expect("free"), NOW_MS).is_some())
        };
        let replace = Mutex::new(Some(replace));
        disk.before_calls(move |call| {
            let DiskCall::Open(path, OpenMode::Read) = call else { return };
            if path.to_string_lossy().ends_with(suffix) {
                let replace = replace.lock().expect("free").take();
                if let Some(replace) = replace {
                    replace();
                }
            }
        });
        let slice = reader.read(9, 400, 40, true).expect("readable");
        assert_eq!((slice.base_offset, slice.next_offset), (9, 10), "{suffix}");
        disk.before_calls(|_| {});
        let log = log.lock().expect("free");
        assert!(log.segment_count() < 8, "the segments were replaced");
        history.check(&log.reader(), log.first_dirty_offset(), suffix);
    }
}

#[test]
fn reads_are_consistent_while_passes_run() {
    let (_disk, mut log, mut history) = log_of(40);
    let reader = log.reader();
    let is_done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let checks = scope.spawn(|| {
            let mut checks = 0;
            while !is_done.load(std::sync::atomic::Ordering::Acquire) {
                // The newest record of each key is always there.
                let found = records(&reader);
                assert!(found.is_sorted_by(|a, b| a.0 < b.0));
                let keys: std::collections::BTreeSet<_> = found.into_iter().map(|(_, key, _)| key).collect();
                assert_eq!(keys.len(), 4);
                checks += 1;
            }
            checks
        });
        for _ in 0..100 {
            let records = history.0.len() + 20;
            fill(&mut log, &mut history, records);
            clean(&mut log, NOW_MS).expect("dirty");
        }
        is_done.store(true, std::sync::atomic::Ordering::Release);
        assert!(checks.join().expect("no panic") > 5);
    });
    history.check(&log.reader(), log.first_dirty_offset(), "at the end");
}
