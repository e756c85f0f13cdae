// SPDX-License-Identifier: Apache-2.0
//! A crash at every disk call of a pass, and of the recovery after it.

use std::path::Path;

use odradek_disk::{Outage, SimulatedDisk};
use odradek_log::Log;
use odradek_model::Offset;
use odradek_records::BatchOptions;

use crate::cleaner::history::History;
use crate::cleaner::passes::{batch, clean, compacted, headers, put, run, start};
use crate::harness::{DIR, NOW_MS, new_disk, open, options, try_open};

/// A log with small segments, of which some were cleaned already, and all records of its history.
fn dirty_log(disk: &SimulatedDisk) -> (Log, History) {
    let mut log = open(disk, options(compacted(), false, 0, 0)).0;
    let mut history = History::default();
    for round in 0..2 {
        for i in 0..18 {
            let key = format!("key {}", i % 5);
            let value = (i % 7 != 3).then(|| vec![i as u8; 150 + 17 * i]);
            let record = (Some(key.into_bytes()), value);
            let produced = BatchOptions::idempotent(7, 0, history.0.len() as i32);
            log.append(batch(produced, NOW_MS, std::slice::from_ref(&record)), round, NOW_MS).expect("appended");
            history.0.push(record);
        }
        log.flush().expect("flushed");
        if round == 0 {
            clean(&mut log, NOW_MS).expect("there are dirty segments");
        }
    }
    assert!(log.segment_count() > 5, "{} segments", log.segment_count());
    (log, history)
}

fn check(disk: &SimulatedDisk, history: &History, recovery_point: Offset, what: &str) {
    let (mut log, report) = open(disk, options(compacted(), false, recovery_point, 0));
    assert_eq!((log.log_end_offset(), &report.truncation), (history.0.len() as Offset, &None), "{what}: {report:?}");
    history.check(&log.reader(), 0, what);
    assert_eq!(log.epochs().len(), 2, "{what}");
    // The indexes belong to the files.
    let newest = log.reader().offset_for_time(NOW_MS, log.log_end_offset()).expect("readable");
    assert_eq!(newest.map(|found| found.timestamp), Some(NOW_MS), "{what}");
    // The producer continues where it was.
    let next = BatchOptions::idempotent(7, 0, history.0.len() as i32);
    let record = (Some(b"key 1".to_vec()), Some(b"next".to_vec()));
    let appended = log.append(batch(next, NOW_MS, std::slice::from_ref(&record)), 2, NOW_MS).expect("in sequence");
    assert!(!appended.duplicate);
    let mut history = history.clone();
    history.0.push(record);
    clean(&mut log, NOW_MS);
    history.check(&log.reader(), log.first_dirty_offset(), what);
    let files = odradek_disk::Disk::list(disk, log.dir()).expect("listed");
    let is_temporary = |name: &str| has_extension(name, "cleaned") || has_extension(name, "swap");
    assert!(!files.iter().any(|file| is_temporary(&file.name)), "{what}: {files:?}");
}

fn has_extension(name: &str, wanted: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == wanted)
}

#[test]
fn a_crash_at_any_disk_call_of_a_pass_loses_nothing() {
    for outage in [Outage::PowerLoss, Outage::PowerLossOfAllUnsynced, Outage::ProcessDeath] {
        for seed in 0..2 {
            for at in 0.. {
                let disk = new_disk(seed * 1000 + at);
                let (mut log, history) = dirty_log(&disk);
                let recovery_point = if seed == 0 { log.recovery_point() } else { 0 };
                let segments = log.segment_count();
                let mut pass = start(&log, NOW_MS);
                disk.crash_at(Some(at));
                let is_done = run(&mut log, &mut pass, |_| {}).is_ok();
                let replaced = segments - log.segment_count();
                drop((pass, log));
                disk.restart(outage);
                let what = format!("call {at}, seed {seed}, {outage:?}");
                check(&disk, &history, recovery_point, &what);
                if is_done {
                    assert!(at > 20 && replaced > 1, "{what}: the pass does too little");
                    break;
                }
            }
        }
    }
}

#[test]
fn a_crash_while_recovery_completes_a_replacement_loses_nothing() {
    let mut recoveries = 0;
    for first in 0.. {
        let mut is_done = false;
        for second in 0.. {
            let disk = new_disk(first * 1000 + second);
            let (mut log, history) = dirty_log(&disk);
            let mut pass = start(&log, NOW_MS);
            disk.crash_at(Some(first));
            is_done = run(&mut log, &mut pass, |_| {}).is_ok();
            drop((pass, log));
            disk.restart(Outage::ProcessDeath);
            let files = odradek_disk::Disk::list(&disk, Path::new(DIR)).expect("listed");
            if !files.iter().any(|file| has_extension(&file.name, "swap")) {
                break;
            }
            disk.crash_at(Some(second));
            let recovered = try_open(&disk, options(compacted(), false, 0, 0)).is_ok();
            disk.restart(if second % 2 == 0 { Outage::PowerLoss } else { Outage::ProcessDeath });
            check(&disk, &history, 0, &format!("calls {first} and {second}"));
            if recovered {
                recoveries += second;
                break;
            }
        }
        if is_done {
            break;
        }
    }
    assert!(recoveries > 20, "recovery has to do something: {recoveries} calls");
}

#[test]
fn a_full_disk_ends_the_pass_and_leaves_the_log_usable() {
    let disk = new_disk(1);
    let (mut log, mut history) = dirty_log(&disk);
    let used = |disk: &SimulatedDisk, log: &Log| -> u64 {
        odradek_disk::Disk::list(disk, log.dir()).expect("listed").iter().map(|file| file.len).sum()
    };
    let before = used(&disk, &log);
    disk.set_capacity(Some(before));
    let mut pass = start(&log, NOW_MS);
    let error = run(&mut log, &mut pass, |_| {}).expect_err("the disk is full");
    assert!(error.is_no_space(), "{error}");
    drop(pass);
    assert!(used(&disk, &log) <= before, "the partial copy is deleted");
    disk.set_capacity(None);
    put(&mut log, 2, NOW_MS, "key 2", None);
    history.0.push((Some(b"key 2".to_vec()), None));
    clean(&mut log, NOW_MS);
    history.check(&log.reader(), log.first_dirty_offset(), "after the disk was full");
    assert!(headers(&log.reader()).len() < history.0.len());
}
