// SPDX-License-Identifier: Apache-2.0
//! The log on a simulated disk that crashes at each call, loses data that was not fsynced, corrupts bytes and fills
//! up.

mod positions;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::{Disk, DiskOperation, Fault, OpenMode, Outage, SimulatedDisk};

use super::*;
use crate::records::TopicRecord;

const DIR: &str = "/data/metadata";

pub(super) fn dir() -> &'static Path {
    Path::new(DIR)
}

pub(super) fn arc(disk: &SimulatedDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

/// A distinct record for each offset.
fn record(offset: i64) -> Record {
    let id = Bytes::copy_from_slice(&(offset as u128 + 1).to_be_bytes());
    TopicRecord { id, name: format!("topic-{offset}"), ..TopicRecord::default() }.into()
}

pub(super) fn records(from: i64, count: i64) -> Vec<Record> {
    (from..from + count).map(record).collect()
}

/// The image of the first `end` records.
fn expected(end: i64) -> Vec<Record> {
    let mut image = Image::empty();
    for record in records(0, end) {
        image.apply_mut(1, &record).expect("record is valid");
    }
    image.to_records()
}

pub(super) fn promise(epoch: i64) -> Promise {
    Promise { epoch, holder: Some(format!("1/{epoch}").parse().expect("a broker")) }
}

pub(super) fn formatted(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.create_dir_all(Path::new("/data")).expect("a folder");
    disk.sync_dir(Path::new("/")).expect("synced");
    MetadataLog::format(&disk, dir()).expect("formats");
    disk
}

pub(super) fn open(disk: &SimulatedDisk) -> (MetadataLog, Image, MetadataRecoveryReport) {
    MetadataLog::open(arc(disk), dir()).expect("opens")
}

/// The progress of a script, as its caller knows it.
#[derive(Debug, Default)]
struct ScriptProgress {
    formatted: bool,
    acknowledged: i64,
    attempted: i64,
    promised: i64,
    promise_attempted: i64,
}

fn script(disk: &SimulatedDisk, progress: &mut ScriptProgress) -> Result<(), MetadataLogError> {
    disk.create_dir_all(Path::new("/data"))?;
    disk.sync_dir(Path::new("/"))?;
    MetadataLog::format(disk, dir())?;
    progress.formatted = true;
    for round in 0..3 {
        let (mut log, mut image, _) = MetadataLog::open(arc(disk), dir())?;
        let epoch = round + 1;
        progress.promise_attempted = epoch;
        assert!(log.promise(promise(epoch))?);
        progress.promised = epoch;
        let mut snapshot = None;
        for count in [1, 3, 2] {
            let batch = records(progress.acknowledged, count);
            progress.attempted = progress.acknowledged + count;
            log.append(epoch, &batch)?;
            progress.acknowledged += count;
            for record in &batch {
                image.apply_mut(epoch, record).expect("record is valid");
            }
            if count == 3 {
                snapshot = log.begin_snapshot(&image)?;
            } else if let Some(job) = snapshot.take() {
                // The log has grown since the snapshot began.
                log.complete_snapshot(job.run())?;
            }
        }
    }
    Ok(())
}

#[test]
fn what_a_start_finds_after_a_kill_survives_a_loss_of_power() {
    let state = |log: &MetadataLog| (log.position(), log.promised().clone());
    for at in 0.. {
        let disk = SimulatedDisk::new(at);
        disk.crash_at(Some(at));
        let mut progress = ScriptProgress::default();
        if script(&disk, &mut progress).is_ok() && !disk.is_crashed() {
            break;
        }
        disk.restart(Outage::ProcessDeath);
        if progress.formatted {
            let found = state(&open(&disk).0);
            disk.restart(Outage::PowerLossOfAllUnsynced);
            assert_eq!(state(&open(&disk).0), found, "killed at call {at}");
        }
    }
}

#[test]
fn a_crash_at_any_call_loses_nothing_that_was_acknowledged() {
    for outage in [Outage::ProcessDeath, Outage::PowerLoss, Outage::PowerLossOfAllUnsynced] {
        let mut torn = 0;
        for seed in 0..8 {
            let mut at = 0;
            loop {
                let disk = SimulatedDisk::new(seed * 1000 + at);
                disk.crash_at(Some(at));
                let mut progress = ScriptProgress::default();
                let outcome = script(&disk, &mut progress);
                if outcome.is_ok() && !disk.is_crashed() {
                    assert_eq!(progress.acknowledged, 18);
                    break;
                }
                disk.restart(outage);
                let opened = MetadataLog::open(arc(&disk), dir());
                if !progress.formatted {
                    at += 1;
                    continue;
                }
                let (mut log, image, report) =
                    opened.unwrap_or_else(|e| panic!("{outage:?} at {at}: {e}; {progress:?}"));
                let end = image.end_offset();
                assert!(
                    progress.acknowledged <= end && end <= progress.attempted,
                    "{outage:?} at {at}: {end}, {progress:?}"
                );
                assert_eq!(image.to_records(), expected(end), "{outage:?} at {at}");
                let promised = log.promised().epoch;
                assert!(progress.promised <= promised && promised <= progress.promise_attempted, "{outage:?} at {at}");
                torn += report.torn_bytes;
                // The log remains usable: new records survive another power failure.
                assert!(log.promise(promise(9)).expect("promises"));
                log.append(9, &records(end, 2)).expect("appends");
                disk.restart(Outage::PowerLossOfAllUnsynced);
                let (log, image, _) = open(&disk);
                assert_eq!(
                    (log.position(), image.to_records()),
                    (LogPosition { epoch: 9, end: end + 2 }, expected(end + 2))
                );
                at += 1;
            }
            assert!(at > 60, "the script has {at} mutating calls");
        }
        assert_eq!(torn > 0, outage != Outage::PowerLossOfAllUnsynced, "{outage:?}: the test must include torn writes");
    }
}

/// A log of three batches of one record, the position of each batch, and the bytes of the segment.
fn three_batches() -> (SimulatedDisk, Vec<usize>, Vec<u8>) {
    let disk = formatted(1);
    let (mut log, _, _) = open(&disk);
    log.promise(promise(1)).expect("promises");
    let mut starts = Vec::new();
    for offset in 0..3 {
        starts.push(log.file_len as usize);
        log.append(1, &records(offset, 1)).expect("appends");
    }
    let file = disk.open(&segment_path(dir(), 0), OpenMode::Read).expect("exists");
    let bytes = read_all(&file).expect("reads");
    (disk, starts, bytes)
}

fn put(disk: &SimulatedDisk, bytes: &[u8]) {
    let file = disk.open(&segment_path(dir(), 0), OpenMode::ReadWrite).expect("exists");
    file.truncate(0).expect("truncated");
    file.write_at(bytes, 0).expect("written");
    file.sync().expect("synced");
}

#[test]
fn a_torn_last_write_is_truncated() {
    let (disk, starts, bytes) = three_batches();
    // The process died before the fsync of that write, so it has not stored the new end.
    disk.remove_file(&dir().join(durable_state::FILE)).expect("removed");
    for cut in starts[2]..bytes.len() {
        put(&disk, &bytes[..cut]);
        let (log, image, report) = open(&disk);
        assert_eq!((log.position().end, report.torn_bytes), (2, (cut - starts[2]) as u64));
        assert_eq!(image.to_records(), expected(2));
        // The file itself was truncated.
        assert_eq!(open(&disk).2.torn_bytes, 0);
    }
}

#[test]
fn a_damaged_tail_that_was_fsynced_is_no_torn_write() {
    for outage in [Outage::ProcessDeath, Outage::PowerLossOfAllUnsynced] {
        let (disk, _, bytes) = three_batches();
        if outage != Outage::ProcessDeath {
            open(&disk).0.sync_stored_end().expect("synced");
        }
        disk.restart(outage);
        for kept in 0..bytes.len() {
            let zeroed = [&bytes[..kept], &vec![0; bytes.len() - kept]].concat();
            for damaged in [&bytes[..kept], &zeroed] {
                put(&disk, damaged);
                let error = MetadataLog::open(arc(&disk), dir()).expect_err("damaged");
                assert!(error.is_damage() && error.to_string().contains("00000000000000000000.log"), "{error}");
                assert_eq!(disk.file_len(&segment_path(dir(), 0)).expect("exists"), Some(damaged.len() as u64));
            }
        }
    }
}

#[test]
fn a_batch_inside_a_torn_record_proves_nothing() {
    let (disk, _, mut bytes) = three_batches();
    let salt = batch::encode(1, 1_000, &records(0, 1)).into();
    let credential = crate::records::ScramCredentialRecord { salt, iterations: 4_096, ..Default::default() };
    bytes.extend(batch::encode(1, 3, &[credential.into()]));
    put(&disk, &bytes[..bytes.len() - 1]);
    assert_eq!(open(&disk).0.position().end, 3);
}

#[test]
fn damage_before_the_last_write_is_corruption_and_changes_no_file() {
    let (disk, starts, bytes) = three_batches();
    for at in 0..starts[2] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        put(&disk, &damaged);
        let error = MetadataLog::open(arc(&disk), dir()).expect_err("corrupt");
        assert!(matches!(error, MetadataLogError::Corrupt { .. }), "byte {at}: {error}");
        assert!(error.is_fatal());
        let file = disk.open(&segment_path(dir(), 0), OpenMode::Read).expect("exists");
        assert_eq!(read_all(&file).expect("reads"), damaged);
    }
}

#[test]
fn garbage_longer_than_any_write_is_corruption() {
    let (disk, _, mut bytes) = three_batches();
    bytes.resize(bytes.len() + MAX_BATCH_BYTES + 1, 0);
    put(&disk, &bytes);
    assert!(matches!(MetadataLog::open(arc(&disk), dir()), Err(MetadataLogError::Corrupt { .. })));
}

#[test]
fn a_log_with_a_missing_file_does_not_open() {
    for name in ["promise", "00000000000000000000.log"] {
        let (disk, ..) = three_batches();
        disk.remove_file(&dir().join(name)).expect("removed");
        let error = MetadataLog::open(arc(&disk), dir()).expect_err("missing file");
        assert!(matches!(error, MetadataLogError::MissingFiles { .. }), "{name}: {error}");
    }
    let (disk, ..) = three_batches();
    disk.corrupt(&dir().join("promise"), 9, 1);
    assert!(matches!(MetadataLog::open(arc(&disk), dir()), Err(MetadataLogError::Corrupt { .. })));
    assert!(matches!(MetadataLog::format(&disk, dir()), Err(MetadataLogError::NotEmpty(_))));
}

#[test]
fn a_full_disk_is_not_fatal() {
    let disk = formatted(3);
    let (mut log, _, _) = open(&disk);
    log.promise(promise(1)).expect("promises");
    disk.set_capacity(Some(200));
    let error = log.append(1, &records(0, 50)).expect_err("full");
    assert!(!error.is_fatal(), "{error}");
    disk.set_capacity(None);
    log.append(1, &records(0, 2)).expect("appends");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    assert_eq!(open(&disk).1.to_records(), expected(2));
}

#[test]
fn after_a_failed_fsync_the_log_refuses_all_writes() {
    let disk = formatted(4);
    let (mut log, _, _) = open(&disk);
    log.promise(promise(1)).expect("promises");
    disk.inject(Fault { operation: DiskOperation::Sync, path_suffix: ".log".into(), after: 0, times: 1 });
    assert!(log.append(1, &records(0, 1)).expect_err("not synced").is_fatal());
    assert!(matches!(log.append(1, &records(0, 1)), Err(MetadataLogError::Stopped)));
    assert!(matches!(log.promise(promise(2)), Err(MetadataLogError::Stopped)));

    // The kernel takes the record for written, so the next process has to write it again.
    drop(log);
    disk.restart(Outage::ProcessDeath);
    let (mut log, image, _) = open(&disk);
    assert_eq!(image.end_offset(), 1);
    log.append(1, &records(1, 1)).expect("synced");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    assert_eq!(open(&disk).1.end_offset(), 2);
}

#[test]
fn promises_rise_and_each_epoch_has_one_holder() {
    let disk = formatted(5);
    let (mut log, _, _) = open(&disk);
    let to = |epoch, holder: &str| Promise { epoch, holder: Some(holder.parse().expect("a broker")) };
    assert!(log.promise(to(3, "1/a")).expect("accepted"));
    assert!(log.promise(to(3, "1/a")).expect("repeated"));
    assert!(!log.promise(to(3, "2/b")).expect("refused"));
    assert!(!log.promise(to(2, "1/a")).expect("refused"));
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let (mut log, _, _) = open(&disk);
    assert_eq!(*log.promised(), to(3, "1/a"));
    assert!(log.promise(to(4, "2/b")).expect("accepted"));
}

#[test]
fn epoch_ends_are_known_and_the_log_can_be_truncated() {
    let disk = formatted(6);
    let (mut log, _, _) = open(&disk);
    for (epoch, from, count) in [(2, 0, 2), (2, 2, 1), (5, 3, 4), (6, 7, 1)] {
        log.promise(promise(epoch)).expect("promises");
        log.append(epoch, &records(from, count)).expect("appends");
    }
    let at = |epoch, end| LogPosition { epoch, end };
    for (asked, answer) in [(1, at(0, 0)), (2, at(2, 3)), (4, at(2, 3)), (5, at(5, 7)), (9, at(6, 8))] {
        assert_eq!(log.epoch_end(asked), answer, "epoch {asked}");
    }
    // Offset 5 is within a batch, so the whole batch is removed.
    assert_eq!(log.truncate_to(5).expect("truncated"), 3);
    assert_eq!(log.position(), at(2, 3));
    assert_eq!(log.image().expect("replays").to_records(), expected(3));
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let (mut log, image, _) = open(&disk);
    assert_eq!((log.position(), image.to_records()), (at(2, 3), expected(3)));
    log.promise(promise(7)).expect("promises");
    log.append(7, &records(3, 1)).expect("appends");
    assert_eq!(log.epoch_end(5), at(2, 3));
}

#[test]
fn replay_is_bounded_by_snapshots() {
    let disk = formatted(7);
    let (mut log, mut image, _) = open(&disk);
    log.promise(promise(1)).expect("promises");
    let mut snapshots = 0;
    for batch in 0..400 {
        let batch = records(batch * 100, 100);
        log.append(1, &batch).expect("appends");
        for record in &batch {
            image.apply_mut(1, record).expect("record is valid");
        }
        if log.is_snapshot_due() {
            log.write_snapshot(&image).expect("written");
            snapshots += 1;
        }
    }
    assert!(snapshots > 0);
    let bytes: u64 = disk.list(dir()).expect("lists").iter().map(|entry| entry.len).sum();
    let bound = 2 * log.snapshot_bytes.max(MIN_BYTES_BETWEEN_SNAPSHOTS) + (1 << 20);
    assert!(bytes < bound, "a start reads {bytes} bytes, the limit is {bound}");
    let (_, again, report) = open(&disk);
    assert_eq!(again.to_records(), image.to_records());
    assert!(report.snapshot_end > 0 && report.snapshot_end + report.replayed_records as i64 == 40_000);
}

#[test]
fn another_brokers_snapshot_replaces_the_log_atomically() {
    let mut other = Image::empty();
    for record in records(0, 30) {
        other.apply_mut(8, &record).expect("record is valid");
    }
    let received = snapshot::encode(&other, false);
    for at in 0..60 {
        let disk = formatted(at);
        let (mut log, _, _) = open(&disk);
        log.promise(promise(1)).expect("promises");
        log.append(1, &records(0, 4)).expect("appends");
        disk.crash_at(Some(at));
        let done = log.install_snapshot(&received).is_ok();
        drop(log);
        disk.restart(Outage::PowerLoss);
        let (mut log, image, _) = open(&disk);
        let end = image.end_offset();
        assert!(end == 30 || (end == 4 && !done), "at {at}: {end}");
        assert_eq!(image.to_records(), expected(end));
        log.promise(promise(9)).expect("promises");
        log.append(9, &records(end, 1)).expect("appends");
        assert_eq!(open(&disk).1.to_records(), expected(end + 1));
        if done {
            return;
        }
    }
    panic!("the installation never ended");
}

#[test]
fn a_record_of_a_newer_version_is_an_error_and_changes_no_file() {
    let (disk, _, mut bytes) = three_batches();
    // A batch with one record of the unknown kind 99.
    let mut batch = batch::encode(1, 3, &records(3, 1));
    batch[40] = 99;
    let crc = batch::checksum(&batch[4..8], &batch[12..]);
    batch[8..12].copy_from_slice(&crc.to_be_bytes());
    bytes.extend_from_slice(&batch);
    put(&disk, &bytes);
    let error = MetadataLog::open(arc(&disk), dir()).expect_err("newer");
    assert!(matches!(error, MetadataLogError::UnsupportedVersion(_)) && error.to_string().contains("99"), "{error}");
    let file = disk.open(&segment_path(dir(), 0), OpenMode::Read).expect("exists");
    assert_eq!(read_all(&file).expect("reads"), bytes);
}
