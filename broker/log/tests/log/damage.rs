// SPDX-License-Identifier: Apache-2.0
//! Each start reports a damaged log until the marker is removed, also if an earlier start was interrupted.

use crate::harness::{
    DIR, NOW_MS, batch, expected_log, new_log, open, options, path, read_all, small_settings, try_open,
};
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk};
use odradek_log::{LogOptions, LogSettings, remove_damage_marker};
use odradek_model::Offset;
use std::path::Path;

/// Number of records in each log.
const END: Offset = 80;
const OUTAGES: [Outage; 3] = [Outage::ProcessDeath, Outage::PowerLoss, Outage::PowerLossOfAllUnsynced];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    /// A flipped bit in a batch in the middle. Without producer snapshots, recovery cannot continue after it.
    Flipped,
    /// A flipped bit in the length of a batch in the last segment, which then seems to extend beyond the end.
    Lengthened,
    /// The second segment is missing, and so are the producer snapshots.
    Hole,
    /// The last records are missing, and the log ends with a complete batch.
    Short,
    /// The whole log is missing.
    Gone,
}

impl Harm {
    const ALL: [Self; 5] = [Self::Flipped, Self::Lengthened, Self::Hole, Self::Short, Self::Gone];
}

fn expecting(end_offset: Offset, writes_survived: bool) -> LogOptions {
    let expected = expected_log(end_offset, writes_survived);
    LogOptions { expected: Some(expected), ..options(small_settings(), false, 0, 0) }
}

/// Names and sizes of the segments.
fn segments(disk: &SimulatedDisk) -> Vec<(String, u64)> {
    let entries = disk.list(Path::new(DIR)).unwrap_or_default();
    let is_segment = |name: &str| Path::new(name).extension().is_some_and(|extension| extension == "log");
    entries.into_iter().filter(|entry| is_segment(&entry.name)).map(|entry| (entry.name, entry.len)).collect()
}

/// An intact, fully flushed log.
fn whole() -> SimulatedDisk {
    let (disk, mut log) = new_log(small_settings());
    for i in 0..END {
        log.append(batch(NOW_MS, format!("value {i}").as_bytes()), 0, NOW_MS).expect("appended");
    }
    log.flush().expect("flushed");
    assert!(log.segment_count() > 3);
    disk
}

/// A log with this damage.
fn harmed(harm: Harm) -> SimulatedDisk {
    let disk = whole();
    let names: Vec<_> = segments(&disk).into_iter().map(|(name, _)| name).collect();
    match harm {
        Harm::Flipped => disk.corrupt(&path(&names[0]), 700, 0xff),
        Harm::Lengthened => disk.corrupt(&path(&names[names.len() - 1]), 9, 0x10),
        Harm::Hole => disk.remove_file(&path(&names[1])).expect("removed"),
        Harm::Short => {
            let file = disk.open(&path(&names[names.len() - 1]), OpenMode::ReadWrite).expect("opened");
            file.truncate(0).expect("cut");
            file.sync().expect("synced");
        }
        Harm::Gone => {
            for entry in disk.list(Path::new(DIR)).expect("listed") {
                disk.remove_file(&path(&entry.name)).expect("removed");
            }
        }
    }
    for entry in disk.list(Path::new(DIR)).expect("listed").iter().filter(|entry| entry.name.ends_with("snapshot")) {
        disk.remove_file(&path(&entry.name)).expect("removed");
    }
    disk.sync_dir(Path::new(DIR)).expect("synced");
    if harm == Harm::Gone {
        disk.remove_dir_all(Path::new(DIR)).expect("removed");
    }
    disk.sync_dir(Path::new("/data")).expect("synced");
    disk
}

#[test]
fn damage_is_reported_again_after_an_interrupted_start() {
    for harm in Harm::ALL {
        // A log that ends with a complete batch needs a checkpoint to be recognised as damaged.
        let end = if harm == Harm::Short { END } else { 0 };
        for outage in OUTAGES {
            let mut call = 0;
            loop {
                let disk = harmed(harm);
                let before = segments(&disk);
                disk.crash_at(Some(call));
                let first = try_open(&disk, expecting(end, true));
                let is_over = !disk.is_crashed();
                assert!(!is_over || first.is_ok_and(|(_, report)| report.damage.is_some()), "{harm:?}");
                disk.crash_at(None);
                disk.restart(outage);
                let is_as_before = segments(&disk) == before;

                // After a completed first start, the checkpoints may match the truncated log.
                let writes_survived = outage == Outage::ProcessDeath;
                let (log, second) = open(&disk, expecting(if is_over { 0 } else { end }, writes_survived));
                // After a power loss a shorter log is expected, unless the first start has changed it.
                let must_be_found = writes_survived || is_over || !is_as_before || harm == Harm::Gone;
                let what = format!("{harm:?}, {outage:?} in call {call}: {second:?}");
                assert!(second.damage.is_some() || !must_be_found, "{what}");
                drop(log);

                remove_damage_marker(&disk, Path::new(DIR)).expect("removed");
                disk.restart(Outage::PowerLossOfAllUnsynced);
                let (_, third) = open(&disk, expecting(0, false));
                assert_eq!(third.damage, None, "the marker was removed; {what}");
                if is_over {
                    break;
                }
                call += 1;
            }
            assert!(call > 2, "{harm:?}: {call} calls");
        }
    }
}

#[test]
fn the_bytes_that_recovery_cuts_from_a_damaged_log_are_kept() {
    for harm in [Harm::Flipped, Harm::Lengthened, Harm::Hole] {
        let disk = harmed(harm);
        let (_, report) = open(&disk, expecting(END, true));
        let listed = disk.list(Path::new(DIR)).expect("listed");
        let kept: u64 = listed.iter().filter(|entry| entry.name.contains(".log.cut")).map(|entry| entry.len).sum();
        assert!(kept > 0 && kept == report.bytes_truncated, "{harm:?}: {kept} bytes, {report:?}");
    }
}

#[test]
fn a_hole_outlives_retention_of_earlier_records_and_ends_with_delete_records() {
    let (disk, mut log) = new_log(LogSettings { retention_ms: Some(1000), ..small_settings() });
    for i in 0..END {
        log.append(batch(NOW_MS + i, format!("value {i}").as_bytes()), 0, NOW_MS).expect("appended");
    }
    let settings = log.settings().clone();
    log.close_clean().expect("closed");
    drop(log);
    let lost = path(&segments(&disk)[1].0);
    disk.remove_file(&lost).expect("removed");
    let (mut log, _) = open(&disk, options(settings, true, END, 0));
    let damage = log.reader().damage().pop().expect("a hole");
    assert_eq!(damage.file, lost);
    assert_eq!(log.apply_retention(NOW_MS + damage.offsets.start + 1000, END).expect("applied").count, 0);
    log.advance_log_start(damage.offsets.end).expect("deleted");
    assert_eq!(read_all(&log.reader()).len() as Offset, END - damage.offsets.end);
    assert!(!log.reader().is_damaged() && !disk.exists(&path("damaged-segments")).expect("readable"));
}

#[test]
fn a_log_whose_deletion_was_interrupted_is_not_damaged() {
    for to in [0, 40, 200] {
        for call in 0.. {
            let disk = whole();
            let (mut log, _) = open(&disk, expecting(0, true));
            disk.crash_at(Some(call));
            let is_over = log.truncate_fully(to, NOW_MS).is_ok();
            disk.crash_at(None);
            disk.restart(Outage::ProcessDeath);
            let (log, report) = open(&disk, expecting(0, true));
            assert_eq!(report.damage, None, "to {to}, killed in call {call}: {report:?}");
            if is_over {
                assert_eq!(log.log_end_offset(), to);
                assert!(call > 5, "{call}");
                break;
            }
        }
    }
}

#[test]
fn a_batch_torn_by_a_killed_process_is_not_damage() {
    let (name, len) = segments(&whole()).pop().expect("segments");
    for cut in 1..len {
        let disk = whole();
        disk.open(&path(&name), OpenMode::ReadWrite).expect("opened").truncate(cut).expect("cut");
        let (_, report) = open(&disk, expecting(0, true));
        assert_eq!(report.damage, None, "cut at {cut}: {report:?}");
    }
}

#[test]
fn a_new_log_is_not_damaged_after_a_power_failure() {
    for log_start in [0, 7] {
        let (disk, mut log) = new_log(small_settings());
        log.append(batch(NOW_MS, b"lost"), 0, NOW_MS).expect("appended");
        for _ in 0..2 {
            disk.restart(Outage::PowerLossOfAllUnsynced);
            // The second time the log starts above the records that it had.
            let (log, report) = open(&disk, LogOptions { log_start_offset: log_start, ..expecting(0, false) });
            assert_eq!((log.log_end_offset(), report.damage), (log_start, None));
        }
    }
}

#[test]
fn without_an_expected_log_no_damage_is_reported() {
    for harm in Harm::ALL {
        let disk = harmed(harm);
        let (_, report) = open(&disk, options(small_settings(), false, 0, 0));
        assert_eq!(report.damage, None, "{harm:?}");
        let (_, report) = open(&disk, expecting(0, true));
        assert_eq!(report.damage, None, "{harm:?}: no marker was written");
    }
}

#[test]
fn after_a_power_failure_a_log_is_damaged_if_checkpointed_records_are_missing() {
    for harm in [Harm::Flipped, Harm::Lengthened, Harm::Hole] {
        for end_offset in [END, 0] {
            let disk = harmed(harm);
            let expected = expected_log(end_offset, false);
            let (_, report) = open(&disk, LogOptions { expected: Some(expected), ..expecting(0, false) });
            assert!(report.truncation.is_some(), "{harm:?}");
            // Without a checkpoint the truncated batch may be one whose fsync had not returned.
            assert_eq!(report.damage.is_some(), end_offset == END, "{harm:?}, {expected:?}");
        }
    }
}
