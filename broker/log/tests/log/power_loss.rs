// SPDX-License-Identifier: Apache-2.0
//! A loss of power together with one damaged byte. The other replicas may have lost all records above the recovery point, so this
//! log must keep them, and must never look more advanced than it is.

use crate::harness::{NOW_MS, expected_log, files, new_log, open, options, path, records};
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk, read_small_file, write_file_durably};
use odradek_log::{ExpectedLog, Log, LogOptions, LogSettings};
use odradek_model::{LeaderEpoch, Offset};
use odradek_records::{Compression, HEADER_BYTES};
use std::ops::Range;

/// The leader epoch of each batch. A batch has two records.
const EPOCHS: [LeaderEpoch; 9] = [2, 2, 2, 4, 4, 4, 4, 4, 5];
const FSYNCED_BATCHES: usize = 5;
const RECOVERY_POINT: Offset = 2 * FSYNCED_BATCHES as Offset;
const END: Offset = 2 * EPOCHS.len() as Offset;
/// The partition's leader epoch after the loss of power.
const CURRENT_EPOCH: LeaderEpoch = 9;
/// Where a batch stores its leader epoch.
const EPOCH_BYTES: Range<usize> = 12..16;
/// Each single bit, and some changes of several bits.
const MASKS: [u8; 12] = [1, 2, 4, 8, 16, 32, 64, 128, 0x03, 0x0c, 0x55, 0xff];

/// What the loss of power has left of `leader-epoch-checkpoint`.
#[derive(Debug, Clone, Copy)]
enum EpochFile {
    Current,
    AsFsynced,
    Torn,
}

/// A log with the first `count` batches.
fn log_with(count: usize) -> (SimulatedDisk, Log) {
    let (disk, mut log) = new_log(LogSettings::default());
    for epoch in &EPOCHS[..count] {
        log.append(records(NOW_MS, &[b"first", b"second"], Compression::None), *epoch, NOW_MS).expect("appended");
    }
    log.flush().expect("flushed");
    (disk, log)
}

/// Opens the whole log after `mask` has changed one `byte` of a `batch`. Also returns whether the start has reported damage.
fn reopen(file: EpochFile, log_start: Offset, (batch, byte, mask): (usize, usize, u8)) -> (Log, bool) {
    let (disk, log) = log_with(EPOCHS.len());
    let batch_bytes = log.reader().size_bytes() / EPOCHS.len() as u64;
    drop(log);
    let checkpoint = path("leader-epoch-checkpoint");
    let text = match file {
        EpochFile::Current => read_small_file(&disk, &checkpoint, 100),
        EpochFile::AsFsynced => read_small_file(&log_with(FSYNCED_BATCHES).0, &checkpoint, 100),
        EpochFile::Torn => Ok(Some(b"0\n3\n2 0\n4 6\n".to_vec())),
    };
    write_file_durably(&disk, &checkpoint, &text.expect("readable").expect("it exists")).expect("written");
    disk.corrupt(&files(&disk, "log")[0], batch as u64 * batch_bytes + byte as u64, mask);
    disk.sync_dir(&path("")).expect("synced");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let expected = ExpectedLog { max_epoch: CURRENT_EPOCH, ..expected_log(RECOVERY_POINT, false) };
    let options = options(LogSettings::default(), false, RECOVERY_POINT, log_start);
    let (log, report) = open(&disk, LogOptions { expected: Some(expected), ..options });
    (log, report.damage.is_some())
}

/// Lets the log recover its end from its cut files, and from a replica that has only the fsynced batches.
fn recover_end(log: &mut Log, other: &Log) {
    loop {
        let (end, own) = (log.log_end_offset(), log.reader());
        let cut = [end, end - 1].map(|offset| own.read_cut_files(offset, usize::MAX).expect("readable"));
        let copied = [end, end - 1].map(|offset| other.reader().read_verified(offset, 1 << 20).ok());
        let mut offers = cut.iter().map(Vec::as_slice).chain(copied.iter().flatten().map(|slice| &slice.bytes[..]));
        if !offers.any(|batches| log.extend_cut_end(batches, CURRENT_EPOCH, NOW_MS).expect("writable")) {
            return;
        }
    }
}

#[test]
fn a_damaged_byte_in_an_fsynced_batch_costs_no_later_record_and_gives_the_log_no_wrong_epoch() {
    let (other, whole) = (log_with(FSYNCED_BATCHES).1, log_with(EPOCHS.len()).1);
    let unsynced = |log: &Log, from| log.reader().read_verified(from, 1 << 20).expect("readable").bytes;
    let mut cuts = 0;
    for file in [EpochFile::Current, EpochFile::AsFsynced, EpochFile::Torn] {
        // The log starts at 0, in an fsynced batch, between later batches, or inside one of them.
        for log_start in [0, 5, RECOVERY_POINT + 2, RECOVERY_POINT + 3] {
            for (batch, byte) in (0..FSYNCED_BATCHES).flat_map(|batch| (0..HEADER_BYTES).map(move |byte| (batch, byte)))
            {
                for mask in &MASKS {
                    let case = format!("{file:?}, log start {log_start}, batch {batch}, byte {byte}, mask {mask:#x}");
                    let (mut log, is_damaged) = reopen(file, log_start, (batch, byte, *mask));
                    if is_damaged {
                        cuts += 1;
                        recover_end(&mut log, &other);
                    }
                    assert_eq!((log.local_start().0, log.log_end_offset()), (log_start, END), "{case}");
                    assert_eq!(log.state().epochs.latest(), EPOCHS.last().copied(), "{case}");
                    // Reads fail for up to two index intervals after a corrupt offset, until the repair.
                    if is_damaged {
                        let from = log_start.max(RECOVERY_POINT);
                        assert!(unsynced(&log, from) == unsynced(&whole, from), "{case}");
                    }
                }
            }
        }
    }
    assert!(cuts > 100, "{cuts} logs were cut");
}

#[test]
fn a_wrong_digit_in_the_file_does_not_raise_the_epoch_of_a_short_log() {
    // The fourth batch is the only fsynced one of epoch 4, and the last byte but three of the file is that epoch.
    for (batches, mask) in [4, 5].into_iter().flat_map(|batches| [1, 2, 3, 0x0d].map(|mask| (batches, mask))) {
        let (disk, log) = log_with(batches);
        drop(log);
        let checkpoint = path("leader-epoch-checkpoint");
        let len = read_small_file(&disk, &checkpoint, 100).expect("readable").expect("it exists").len() as u64;
        disk.corrupt(&checkpoint, len - 4, mask);
        disk.restart(Outage::PowerLossOfAllUnsynced);
        let (log, _) = open(&disk, options(LogSettings::default(), false, 8, 0));
        assert_eq!(log.state().epochs.latest(), Some(4), "{batches} batches, mask {mask}");
    }
}

/// The offsets of each damaged range.
fn damaged_offsets(log: &Log) -> Vec<(Offset, Offset)> {
    log.reader().damage().iter().map(|damage| (damage.offsets.start, damage.offsets.end)).collect()
}

#[test]
fn a_lowered_epoch_does_not_condemn_the_first_batch_of_the_true_one() {
    let (log, _) = reopen(EpochFile::Torn, 0, (4, EPOCH_BYTES.end - 1, 4 ^ 2));
    assert_eq!(damaged_offsets(&log), [(8, 10)]);

    // The same batch is the last one, and the file is intact.
    let (disk, log) = log_with(FSYNCED_BATCHES);
    let last_batch = log.reader().size_bytes() / 5 * 4;
    drop(log);
    disk.corrupt(&files(&disk, "log")[0], last_batch + EPOCH_BYTES.end as u64 - 1, 4 ^ 2);
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let (log, _) = open(&disk, options(LogSettings::default(), false, RECOVERY_POINT, 0));
    assert_eq!((log.state().epochs.latest(), damaged_offsets(&log)), (Some(4), vec![(8, 10)]));
}

#[test]
fn a_damaged_record_before_a_torn_tail_does_not_cut_the_log() {
    let (disk, log) = log_with(FSYNCED_BATCHES);
    let (segment, size) = (files(&disk, "log").swap_remove(0), log.reader().size_bytes());
    drop(log);
    disk.corrupt(&segment, size - 2, 1);
    let file = disk.open(&segment, OpenMode::ReadWrite).expect("opened");
    file.write_at(&[0; 100], size).and_then(|()| file.sync()).expect("written");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let (log, _) = open(&disk, options(LogSettings::default(), false, RECOVERY_POINT, 0));
    assert_eq!(log.log_end_offset(), RECOVERY_POINT);
}

#[test]
fn an_epoch_that_no_leader_has_had_is_not_taken_from_the_last_batch() {
    for file in [EpochFile::Current, EpochFile::AsFsynced, EpochFile::Torn] {
        for byte in EPOCH_BYTES {
            let (log, is_damaged) = reopen(file, 0, (EPOCHS.len() - 1, byte, 0x55));
            assert!(!is_damaged && log.log_end_offset() == END, "{file:?}, byte {byte}");
            assert!(log.state().epochs.latest() <= EPOCHS.last().copied(), "{file:?}, byte {byte}");
            assert!(log.reader().is_damaged(), "{file:?}, byte {byte}: the batch needs a repair");
        }
    }
}
