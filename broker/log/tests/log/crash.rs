// SPDX-License-Identifier: Apache-2.0
//! Truncates each kind of file at every byte, and crashes at every mutating disk call. Afterwards the log opens,
//! has all flushed records and only appended ones, in order, and correct producer state.

use crate::harness::{
    DIR, NOW_MS, batch, new_disk, new_log, open, options, path, produced, read_all, small_settings, try_open,
};
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk};
use odradek_log::{AppendError, LogSettings};
use odradek_model::Offset;
use std::path::Path;

fn file_bytes(disk: &SimulatedDisk, name: &str) -> Vec<u8> {
    odradek_disk::read_small_file(disk, &path(name), 1 << 20).expect("read").expect("there")
}

fn put(disk: &SimulatedDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(&path(name), OpenMode::Create).expect("opened");
    file.truncate(0).expect("cut");
    file.write_at(bytes, 0).expect("written");
}

#[test]
fn a_torn_last_batch_is_truncated_and_earlier_ones_are_kept() {
    let (disk, mut log) = new_log(LogSettings::default());
    for value in [&b"first"[..], b"second"] {
        log.append(batch(NOW_MS, value), 3, NOW_MS).expect("appended");
    }
    let before = log.size_bytes() as usize;
    log.append(produced(5, 0, 0, 3, b"last one"), 3, NOW_MS).expect("appended");
    let expected = read_all(&log.reader());
    drop(log);
    let name = "00000000000000000000.log";
    let whole = file_bytes(&disk, name);
    for cut in before..=whole.len() {
        put(&disk, name, &whole[..cut]);
        let (mut log, report) = open(&disk, options(LogSettings::default(), false, 0, 0));
        let kept = if cut == whole.len() { 5 } else { 2 };
        assert_eq!(read_all(&log.reader()), expected[..kept], "cut at {cut}");
        assert_eq!(report.bytes_truncated as usize, if kept == 5 { 0 } else { cut - before }, "cut at {cut}");
        assert_eq!(report.truncation.is_some(), cut != before && cut != whole.len(), "cut at {cut}: {report:?}");
        let again = log.append(produced(5, 0, 0, 3, b"last one"), 3, NOW_MS).expect("a retry");
        assert_eq!((again.base_offset, again.duplicate), (2, kept == 5), "cut at {cut}");
        assert_eq!(read_all(&log.reader()), expected, "cut at {cut}");
    }
    for at in before..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        put(&disk, name, &damaged);
        let (log, _) = open(&disk, options(LogSettings::default(), false, 0, 0));
        let kept = read_all(&log.reader());
        // Base offset and leader epoch are not covered by the checksum: in the last batch, a flipped bit may look
        // like a gap or another epoch.
        let unchecked = at - before < 8 || (12..16).contains(&(at - before));
        assert!(kept == expected[..2] || unchecked && kept.len() == 5, "damaged at {at}");
    }
}

#[test]
fn any_flipped_bit_of_an_inner_batch_truncates_the_log_there() {
    let (disk, mut log) = new_log(LogSettings::default());
    for (i, epoch) in [3, 3, 3, 4, 4].into_iter().enumerate() {
        log.append(produced(5, 0, 2 * i as i32, 2, b"some records"), epoch, NOW_MS).expect("appended");
    }
    let (expected, epochs) = (read_all(&log.reader()), log.epochs().to_vec());
    drop(log);
    let name = "00000000000000000000.log";
    let (whole, stored_epochs) = (file_bytes(&disk, name), file_bytes(&disk, "leader-epoch-checkpoint"));
    let size = whole.len() / 5;
    // A batch in the middle of its epoch, the last one of an epoch, and the first one of the next. An epoch
    // between those of the neighbours would not be detected.
    for batch in 1..4 {
        for at in 0..size {
            for bit in 0..8 {
                let mut damaged = whole.clone();
                damaged[batch * size + at] ^= 1 << bit;
                put(&disk, name, &damaged);
                put(&disk, "leader-epoch-checkpoint", &stored_epochs);
                let (log, report) = open(&disk, options(LogSettings::default(), false, 0, 0));
                let what = format!("bit {bit} of byte {at} of batch {batch}: {report:?}");
                assert!(report.truncation.is_some() && !report.is_torn, "{what}");
                assert_eq!(read_all(&log.reader()), expected[..2 * batch], "{what}");
                assert_eq!(log.epochs(), &epochs[..if batch < 3 { 1 } else { 2 }], "{what}");
            }
        }
    }
}

#[test]
fn a_corrupt_unflushed_batch_truncates_the_log_there() {
    let (disk, mut log) = new_log(small_settings());
    for i in 0..60 {
        log.append(batch(NOW_MS, format!("value {i}").as_bytes()), 0, NOW_MS).expect("appended");
    }
    let expected = read_all(&log.reader());
    assert!(log.segment_count() > 3);
    drop(log);
    disk.corrupt(&path("00000000000000000000.log"), 700, 0xff);
    let (log, report) = open(&disk, options(small_settings(), false, 0, 0));
    let kept = read_all(&log.reader());
    assert!(!kept.is_empty() && kept.len() < 20 && kept == expected[..kept.len()]);
    assert!(report.segments_removed >= 3 && report.truncation.is_some_and(|reason| reason.contains(".log at byte")));
}

#[test]
fn truncated_indexes_snapshots_and_epochs_are_rebuilt() {
    let (disk, mut log) = new_log(small_settings());
    for i in 0..30 {
        log.append(produced(1, 0, i, 1, b"some value to fill the segments"), i / 10, NOW_MS).expect("appended");
    }
    log.close_clean().expect("closed");
    let expected = read_all(&log.reader());
    let (end, epochs) = (log.log_end_offset(), log.epochs().to_vec());
    assert!(log.segment_count() > 1 && epochs.len() == 3);
    drop(log);
    let names: Vec<String> = disk.list(Path::new(DIR)).expect("listed").into_iter().map(|entry| entry.name).collect();
    let side_files: Vec<&String> =
        names.iter().filter(|name| !name.ends_with("log") && *name != "partition.metadata").collect();
    assert!(side_files.len() >= 6, "{side_files:?}");
    let stored: Vec<(&String, Vec<u8>)> = names.iter().map(|name| (name, file_bytes(&disk, name))).collect();
    for name in side_files {
        let whole = &stored.iter().find(|(stored, _)| *stored == name).expect("stored").1;
        for cut in (0..=whole.len()).map(Some).chain([None]) {
            for clean in [true, false] {
                for (name, bytes) in &stored {
                    put(&disk, name, bytes);
                }
                match cut {
                    Some(cut) => put(&disk, name, &whole[..cut]),
                    None => disk.remove_file(&path(name)).expect("removed"),
                }
                let (mut log, report) = open(&disk, options(small_settings(), clean, end, 0));
                let what = format!("{name} cut at {cut:?}, clean: {clean}: {report:?}");
                assert_eq!(read_all(&log.reader()), expected, "{what}");
                assert_eq!(log.epochs(), epochs, "{what}");
                assert!(report.truncation.is_none(), "{what}");
                let duplicate = log.append(produced(1, 0, 29, 1, b"x"), 2, NOW_MS).expect("duplicate");
                assert!(duplicate.duplicate && duplicate.base_offset == 29, "{what}");
                let gap = log.append(produced(1, 0, 31, 1, b"x"), 2, NOW_MS);
                assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { expected: 30, .. })), "{what}");
            }
        }
    }
}

#[test]
fn a_power_loss_after_a_clean_stop_loses_nothing() {
    let values: Vec<Vec<u8>> = (0..24).map(|i| format!("value {i} {}", "x".repeat(i * 9)).into_bytes()).collect();
    // The largest timestamp is in the middle, where only the time index has it.
    let timestamp = |i: usize| NOW_MS + [0, 50, 20][i / 5 % 3] + i as i64;
    for seed in 0..300 {
        let (disk, settings) = (new_disk(seed), LogSettings { segment_bytes: 8000, ..small_settings() });
        let mut end = 0;
        for stop in [9, 9, 17, 24] {
            let what = format!("seed {seed}, {end} records, then {stop}");
            let (mut log, report) = open(&disk, options(settings.clone(), end > 0, end as Offset, 0));
            assert_eq!(report.truncation, None, "{what}");
            assert_eq!(read_all(&log.reader()).len(), end, "{what}");
            let newest = log.reader().max_timestamp(end as Offset).expect("readable").map(|newest| newest.timestamp);
            assert_eq!(newest, (0..end).map(timestamp).max(), "{what}: {report:?}");
            for (i, value) in values.iter().enumerate().take(stop).skip(end) {
                log.append(batch(timestamp(i), value), 0, NOW_MS).expect("appended");
            }
            end = stop;
            log.close_clean().expect("closed");
            disk.restart(if seed % 2 == 0 { Outage::PowerLoss } else { Outage::PowerLossOfAllUnsynced });
        }
        let (log, _) = open(&disk, options(settings, true, 24, 0));
        let read: Vec<Vec<u8>> = read_all(&log.reader()).into_iter().map(|(_, value)| value).collect();
        assert_eq!(read, values, "seed {seed}");
    }
}

#[test]
fn a_clean_stop_syncs_only_what_has_changed() {
    let (disk, mut log) = new_log(LogSettings::default());
    log.append(produced(1, 0, 0, 1, b"value"), 0, NOW_MS).expect("appended");
    log.close_clean().expect("closed");
    for appends in [0, 1, 0] {
        log = open(&disk, options(LogSettings::default(), true, 0, 0)).0;
        for _ in 0..appends {
            log.append(batch(NOW_MS, b"value"), 0, NOW_MS).expect("appended");
        }
        let before = disk.counts();
        log.close_clean().expect("closed");
        let after = disk.counts();
        assert_eq!(after.file_syncs - before.file_syncs, appends);
        assert_eq!(after.dir_syncs, before.dir_syncs);
        assert!(appends > 0 || after.mutations == before.mutations, "an idle log is not touched");
    }
}

/// State of a scripted run at its crash.
#[derive(Debug, Default, Clone)]
struct Known {
    /// Values in offset order. The last one may be in flight.
    appended: Vec<Vec<u8>>,
    /// Whether the last append was in progress, so that its record may be missing.
    in_flight: bool,
    flushed: Offset,
    start: Offset,
    start_asked: Offset,
}

/// Appends, rolls, flushes, raises the log start, closes and reopens. Stops at the first error.
fn script(disk: &SimulatedDisk, known: &mut Known) -> Result<(), ()> {
    let mut clean = false;
    for round in 0..3 {
        let (mut log, _) =
            try_open(disk, options(small_settings(), clean, known.flushed, known.start)).map_err(drop)?;
        for i in 0..8 {
            let sequence = round * 8 + i;
            known.appended.push(format!("value {sequence} {}", "x".repeat(100 + sequence as usize * 7)).into_bytes());
            known.in_flight = true;
            let value = known.appended.last().expect("pushed").clone();
            log.append(produced(7, 0, sequence, 1, &value), round, NOW_MS).map_err(drop)?;
            known.in_flight = false;
            if i == 3 {
                log.flush().map_err(drop)?;
                known.flushed = log.recovery_point();
            }
        }
        known.start_asked = i64::from(round) * 5;
        log.advance_log_start(known.start_asked).map_err(drop)?;
        known.start = known.start_asked;
        clean = false;
        if round == 1 {
            log.close_clean().map_err(drop)?;
            known.flushed = log.log_end_offset();
            clean = true;
        }
    }
    Ok(())
}

#[test]
fn a_crash_at_any_disk_call_keeps_flushed_records_and_adds_none() {
    let calls = {
        let disk = new_disk(0);
        let before = disk.counts().mutations;
        script(&disk, &mut Known::default()).expect("no crash");
        disk.counts().mutations - before
    };
    assert!(calls > 100, "the script writes too little: {calls} calls");
    for outage in [Outage::PowerLoss, Outage::PowerLossOfAllUnsynced, Outage::ProcessDeath] {
        for at in 0..calls {
            for seed in 0..4 {
                let disk = new_disk(seed * 1000 + at);
                let mut known = Known::default();
                disk.crash_at(Some(at));
                // The last calls delete indexes, and the log ignores their errors.
                let is_complete = script(&disk, &mut known).is_ok();
                assert!(disk.is_crashed() && (!is_complete || at + 10 > calls), "call {at}");
                disk.restart(outage);
                check_after_crash(&disk, &known, outage, &format!("call {at}, seed {seed}, {outage:?}"));
            }
        }
    }
}

fn check_after_crash(disk: &SimulatedDisk, known: &Known, outage: Outage, what: &str) {
    let (mut log, report) = open(disk, options(small_settings(), false, known.flushed, known.start));
    let end = log.log_end_offset();
    assert!(end >= known.flushed, "{what}: flushed to {} but the end is {end}: {report:?}", known.flushed);
    assert!(end as usize <= known.appended.len(), "{what}: more than was appended");
    if outage == Outage::ProcessDeath {
        let sure = known.appended.len() - usize::from(known.in_flight);
        assert!(end as usize >= sure, "{what}: a process crash loses no written records: {report:?}");
    }
    let start = log.local_start().0;
    assert!(start >= known.start && start <= known.start_asked.max(known.start), "{what}: starts at {start}");
    let expected: Vec<(Offset, Vec<u8>)> =
        (start..end).map(|offset| (offset, known.appended[offset as usize].clone())).collect();
    assert_eq!(read_all(&log.reader()), expected, "{what}");
    // Each round appended eight values in its own epoch.
    for offset in start.max(known.start_asked)..end {
        assert_eq!(log.epoch_at(offset), Some((offset / 8) as i32), "{what}: epoch at {offset}");
    }
    // The producer continues at the log end; earlier batches are duplicates.
    if end > start {
        let last = log.append(produced(7, 0, end as i32 - 1, 1, b"again"), 9, NOW_MS).expect("a retry");
        assert!(last.duplicate && last.base_offset == end - 1, "{what}: {last:?}");
        let gap = log.append(produced(7, 0, end as i32 + 1, 1, b"gap"), 9, NOW_MS);
        assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })), "{what}: {gap:?}");
    }
    let next = log.append(produced(7, 0, end as i32, 1, b"next"), 9, NOW_MS).expect("appended");
    assert_eq!((next.base_offset, next.duplicate), (end, false), "{what}");
    // A second restart finds the same log.
    drop(log);
    let (log, report) = open(disk, options(small_settings(), false, known.flushed, known.start));
    assert!(report.truncation.is_none(), "{what}: {report:?}");
    assert_eq!(log.log_end_offset(), end + 1, "{what}");
}

#[test]
fn a_crash_at_any_disk_call_of_retention_leaves_no_gap() {
    let mut starts = std::collections::BTreeSet::new();
    for outage in [Outage::PowerLoss, Outage::PowerLossOfAllUnsynced, Outage::ProcessDeath] {
        for at in 0.. {
            let disk = new_disk(at);
            let (mut log, _) = open(&disk, options(small_settings(), false, 0, 0));
            for i in 0..16 {
                let value = format!("value {i} {}", "x".repeat(400));
                log.append(produced(7, 0, i, 1, value.as_bytes()), i / 4, NOW_MS).expect("appended");
            }
            log.flush().expect("flushed");
            log.set_settings(LogSettings { retention_bytes: Some(1500), ..small_settings() });
            disk.crash_at(Some(at));
            let done = log.apply_retention(NOW_MS, 16).is_ok();
            disk.restart(outage);
            let what = format!("call {at}, {outage:?}");
            let (mut log, report) = open(&disk, options(small_settings(), false, 16, 0));
            let start = log.local_start().0;
            starts.insert(start);
            assert_eq!((log.log_end_offset(), &report.truncation), (16, &None), "{what}");
            let offsets: Vec<Offset> = read_all(&log.reader()).into_iter().map(|(offset, _)| offset).collect();
            assert_eq!(offsets, (start..16).collect::<Vec<_>>(), "{what}");
            for offset in start..16 {
                assert_eq!(log.epoch_at(offset), Some((offset / 4) as i32), "{what}: epoch at {offset}");
            }
            let last = log.append(produced(7, 0, 15, 1, b"again"), 9, NOW_MS).expect("a retry");
            assert!(last.duplicate && last.base_offset == 15, "{what}: {last:?}");
            if done {
                assert!(at > 10, "retention makes too few calls: {at} calls");
                break;
            }
        }
    }
    assert_eq!(
        starts.len(),
        2,
        "the log start is stored before the first deletion, so none is left half done: {starts:?}"
    );
}

#[test]
fn flushed_records_survive_after_a_crash_during_directory_creation() {
    let calls = {
        let disk = new_disk(0);
        let before = disk.counts().mutations;
        open(&disk, options(LogSettings::default(), false, 0, 0));
        disk.counts().mutations - before
    };
    for at in 0..calls {
        let disk = new_disk(at);
        disk.crash_at(Some(at));
        assert!(try_open(&disk, options(LogSettings::default(), false, 0, 0)).is_err());
        disk.restart(Outage::ProcessDeath);
        let (mut log, _) = open(&disk, options(LogSettings::default(), false, 0, 0));
        log.append(batch(NOW_MS, b"kept"), 0, NOW_MS).expect("appended");
        log.flush().expect("flushed");
        disk.restart(Outage::PowerLossOfAllUnsynced);
        let (log, _) = open(&disk, options(LogSettings::default(), false, 1, 0));
        assert_eq!(read_all(&log.reader()), [(0, b"kept".to_vec())], "crash at call {at}");
    }
}
