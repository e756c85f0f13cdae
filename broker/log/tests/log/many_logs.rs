// SPDX-License-Identifier: Apache-2.0
//! Logs that are created and flushed together, and the file operations that each of many logs costs.

use crate::harness::{NOW_MS, batch, cache, expected_log, new_disk, open, options, read_all, topic_id};
use odradek_disk::{Disk, DiskOperation, Fault, OpenMode, Outage, SimulatedDisk};
use odradek_log::{Log, LogOptions, LogSettings, LogVolume, VolumeReserve, read_topic_id};
use odradek_model::{Offset, TopicId};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const LOGS: u64 = 64;

fn new_dirs(disk: &SimulatedDisk) -> (LogVolume, Vec<(PathBuf, TopicId)>) {
    let dirs: Vec<(PathBuf, _)> = (0..LOGS).map(|index| (format!("/data/topic-{index}").into(), topic_id())).collect();
    for (dir, _) in &dirs {
        disk.create_dir_all(dir).expect("created");
    }
    (open_volume(disk, false), dirs)
}

fn open_volume(disk: &SimulatedDisk, had_clean_shutdown: bool) -> LogVolume {
    LogVolume::open(Arc::new(disk.clone()), Path::new("/data"), had_clean_shutdown).expect("opened")
}

fn closed_at(dir: &Path, end_offset: Offset) -> LogOptions {
    let expected = Some(expected_log(end_offset, true));
    LogOptions { dir: dir.into(), expected, ..options(LogSettings::default(), true, end_offset, 0) }
}

fn open_intact(disk: &SimulatedDisk, dir: &Path, end: Offset) -> Log {
    let opened = Log::open_identified(Arc::new(disk.clone()), cache(), closed_at(dir, end), NOW_MS, &mut |_| {});
    let (log, report) = opened.expect("opened");
    assert!(report.damage.is_none() && report.rebuilt.is_empty(), "{report:?}");
    log
}

fn written_logs(disk: &SimulatedDisk) -> (LogVolume, Vec<Log>) {
    let (volume, dirs) = new_dirs(disk);
    assert!(!volume.create_logs(&dirs).contains(&false));
    let mut logs: Vec<Log> = dirs.iter().map(|(dir, _)| open_intact(disk, dir, 0)).collect();
    assert_eq!(disk.open_handles(), 0);
    for log in &mut logs {
        log.append(batch(NOW_MS, b"a"), 3, NOW_MS).expect("appended");
    }
    (volume, logs)
}

#[test]
fn many_logs_are_created_written_and_closed_with_three_syncs() {
    let disk = new_disk(1);
    let before = disk.counts();
    let (volume, mut logs) = written_logs(&disk);
    let flushes: Vec<_> = logs.iter().map(Log::flush_handle).collect();
    for (log, flushed) in logs.iter_mut().zip(volume.flush_logs(&flushes)) {
        log.record_flush(flushed.expect("flushed"));
        log.close_clean().expect("closed");
    }
    let counts = disk.counts();
    assert_eq!((counts.volume_syncs, counts.file_syncs, counts.dir_syncs), (3, 0, before.dir_syncs));

    // A start, an election and a stop read segment, epochs, snapshot and checksum, and write nothing.
    disk.restart(Outage::ProcessDeath);
    let mut idle = open_intact(&disk, logs[0].dir(), 1);
    idle.assign_epoch(4, 1).expect("assigned");
    idle.close_clean().expect("closed");
    assert_eq!((disk.counts().opens, disk.counts().mutations), (counts.opens + 4, counts.mutations));
    assert_eq!(disk.open_handles(), 0);

    disk.restart(Outage::PowerLossOfAllUnsynced);
    for closed in &logs {
        let (log, report) = open(&disk, closed_at(closed.dir(), 1));
        assert_eq!((report.damage, read_all(&log.reader()).len(), log.epoch_at(0)), (None, 1, Some(3)));
    }
}

#[test]
fn a_creation_does_not_wait_for_many_pages_of_other_files() {
    let disk = new_disk(1);
    let (volume, dirs) = new_dirs(&disk);
    let busy = disk.open(Path::new("/data/busy"), OpenMode::Create).expect("opened");
    busy.write_at(&vec![1; 17 << 20], 0).expect("written");
    assert!(!volume.create_logs(&dirs).contains(&true));
    assert_eq!(disk.counts().volume_syncs, 0);
    busy.sync().expect("synced");
    assert!(!volume.create_logs(&dirs).contains(&false));
}

#[test]
fn a_refused_first_append_takes_nothing_from_the_reserve() {
    for (is_leader, usable_bytes) in [(true, 0), (false, 0), (true, 1000), (false, 1000)] {
        let disk = new_disk(1);
        let reserve = Some(Arc::new(VolumeReserve::new(Path::new("/data"))));
        let other = disk.open(Path::new("/data/other"), OpenMode::Create).expect("opened");
        other.write_at(&vec![1; (150 << 10) - usable_bytes], 0).expect("written");
        disk.set_capacity(Some(160 << 10));
        let (mut log, _) = open(&disk, LogOptions { reserve, ..options(LogSettings::default(), false, 0, 0) });
        let (mut first, mut fetched) = (batch(NOW_MS, b"a"), Vec::new());
        first.assign(0, 3, None);
        first.write_to(&mut fetched);
        for (capacity, fits) in [(160 << 10, false), (320 << 10, true)] {
            disk.set_capacity(Some(capacity));
            let before = disk.counts().mutations;
            let is_appended = if is_leader {
                log.append(batch(NOW_MS, b"a"), 3, NOW_MS).is_ok()
            } else {
                log.append_replicated(&fetched, NOW_MS).is_ok()
            };
            assert_eq!((is_appended, disk.counts().mutations > before), (fits, fits), "{is_leader} {usable_bytes}");
        }
    }
}

#[test]
fn a_failed_sync_of_the_volume_is_not_retried_before_a_clean_shutdown() {
    let disk = new_disk(1);
    let (volume, logs) = written_logs(&disk);
    disk.inject(Fault { operation: DiskOperation::Sync, path_suffix: "/data".to_owned(), after: 0, times: 1 });
    let flushes: Vec<_> = logs.iter().map(Log::flush_handle).collect();
    for _ in 0..2 {
        assert!(volume.flush_logs(&flushes).iter().all(Option::is_none));
    }
    for (had_clean_shutdown, is_flushed) in [(false, false), (false, false), (true, true), (false, true)] {
        disk.restart(Outage::ProcessDeath);
        let flushed = open_volume(&disk, had_clean_shutdown).flush_logs(&flushes);
        assert!(flushed.iter().all(|flush| flush.is_some() == is_flushed), "{had_clean_shutdown}");
    }
}

#[test]
fn an_interrupted_creation_is_completed_and_only_a_lost_log_is_damage() {
    // Three calls for each log, a sync, a rename for each log, and a sync.
    for call in [0, 1, 2, 3, 3 * LOGS, 3 * LOGS + 1, 3 * LOGS + 2, 4 * LOGS + 1, 5 * LOGS] {
        for outage in [Outage::ProcessDeath, Outage::PowerLoss] {
            let disk = new_disk(call);
            let (volume, dirs) = new_dirs(&disk);
            let dir = &dirs[0].0;
            disk.crash_at(Some(call));
            let is_created = volume.create_logs(&dirs)[0];
            assert_eq!(is_created, call == 5 * LOGS);
            disk.restart(outage);
            if !is_created {
                drop(open(&disk, options(LogSettings::default(), false, 0, 0)));
            }
            disk.restart(Outage::PowerLossOfAllUnsynced);
            assert_eq!(read_topic_id(&disk, dir).expect("read"), Some(topic_id()), "{call} {outage:?}");
            drop(open_intact(&disk, dir, 0));
            disk.remove_file(&dir.join("00000000000000000000.log")).expect("removed");
            assert!(open(&disk, closed_at(dir, 0)).1.damage.is_some());
        }
    }
}
