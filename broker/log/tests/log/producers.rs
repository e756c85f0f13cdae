// SPDX-License-Identifier: Apache-2.0
//! Producer state after restarts, deletion of batches, and full truncation.

use crate::harness::{DIR, NOW_MS, batch, new_log, open, options, produced, small_settings};
use odradek_disk::{Disk, OpenMode};
use odradek_log::{AppendError, LogSettings};
use odradek_records::{BatchBuilder, BatchOptions};
use std::path::Path;

#[test]
fn producer_state_of_deleted_batches_survives_a_full_disk_and_a_crash() {
    let (disk, mut log) = new_log(LogSettings { retention_ms: Some(1000), ..small_settings() });
    log.append(produced(1, 0, 0, 1, &[b'x'; 900]), 0, NOW_MS).expect("appended");
    disk.set_capacity(Some(1 << 30));
    let used = (1 << 30) - disk.free_bytes(Path::new("/")).expect("space");
    disk.set_capacity(Some(used));
    // The roll has no space for the snapshot; deleting the segment frees it.
    assert_eq!(log.apply_retention(NOW_MS + 5000, 1).expect("retained").count, 1);
    drop(log);
    let (mut log, _) = open(&disk, options(small_settings(), false, 0, 0));
    let again = log.append(produced(1, 0, 0, 1, b"x"), 0, NOW_MS).expect("duplicate");
    assert_eq!((again.base_offset, again.duplicate), (0, true));
}

#[test]
fn a_snapshot_that_lacks_deleted_batches_is_ignored() {
    let (disk, mut log) = new_log(small_settings());
    log.append(produced(1, 0, 0, 1, &[b'x'; 900]), 0, NOW_MS).expect("appended");
    log.append(batch(NOW_MS, &[b'x'; 900]), 0, NOW_MS).expect("appended");
    let path = Path::new(DIR).join(format!("{:020}.snapshot", 1));
    let mut bytes = Vec::new();
    disk.open(&path, OpenMode::Read).expect("written by the roll").read_append(&mut bytes, 1000, 0).expect("read");
    log.append(produced(1, 0, 1, 1, &[b'x'; 900]), 0, NOW_MS).expect("appended");
    for _ in 0..3 {
        log.append(batch(NOW_MS, &[b'x'; 900]), 0, NOW_MS).expect("appended");
    }
    let end = log.log_end_offset();
    log.advance_log_start(end - 1).expect("advanced");
    drop(log);
    // As if an unclean shutdown had lost the later snapshots.
    for entry in disk.list(Path::new(DIR)).expect("listed") {
        if entry.name.ends_with(".snapshot") {
            disk.remove_file(&Path::new(DIR).join(entry.name)).expect("removed");
        }
    }
    disk.open(&path, OpenMode::Create).expect("made").write_at(&bytes, 0).expect("written");
    let (mut log, _) = open(&disk, options(small_settings(), false, end, end - 1));
    log.append(produced(1, 0, 2, 1, b"x"), 0, NOW_MS).expect("the sequence number is valid");
}

#[test]
fn full_truncation_removes_producer_state() {
    let (disk, mut log) = new_log(small_settings());
    for i in 0..12 {
        log.append(produced(3, 0, i, 1, &[b'x'; 300]), 0, NOW_MS).expect("appended");
    }
    assert!(log.segment_count() > 1, "there are snapshots");
    log.truncate_fully(100, NOW_MS).expect("truncated");
    assert_eq!(log.producer_count(), 0);
    drop(log);
    let (mut log, _) = open(&disk, options(small_settings(), false, 100, 0));
    assert_eq!((log.log_end_offset(), log.producer_count()), (100, 0));
    // The producer wrote the sequence numbers in between below the log start.
    log.append(produced(3, 0, 60, 1, b"x"), 0, NOW_MS).expect("any sequence number is accepted");
}

#[test]
fn producer_state_survives_restarts_and_expires() {
    let (disk, mut log) = new_log(small_settings());
    for i in 0..4 {
        log.append(produced(1, 2, i * 3, 3, &[b'x'; 300]), 0, NOW_MS).expect("appended");
    }
    let recovery_point = log.recovery_point();
    drop(log);
    let (mut log, _) = open(&disk, options(small_settings(), false, recovery_point, 0));
    let duplicate = log.append(produced(1, 2, 9, 3, b"whatever"), 0, NOW_MS).expect("duplicate");
    assert_eq!((duplicate.base_offset, duplicate.last_offset, duplicate.duplicate), (9, 11, true));
    let stale = log.append(produced(1, 1, 0, 1, b"x"), 0, NOW_MS);
    assert!(matches!(stale, Err(AppendError::InvalidProducerEpoch { found: 1, current: 2, .. })));
    assert_eq!(log.producer_count(), 1);
    log.apply_retention(NOW_MS + 24 * 3_600_000, log.log_end_offset()).expect("retained");
    assert_eq!(log.producer_count(), 0);
    log.append(produced(1, 0, 77, 1, b"x"), 0, NOW_MS).expect("any sequence number is accepted");
}

#[test]
fn all_batches_in_flight_are_duplicates_after_a_clean_restart() {
    let (disk, mut log) = new_log(small_settings());
    for sequence in 0..5 {
        log.append(produced(1, 0, sequence, 1, b"x"), 0, NOW_MS).expect("appended");
    }
    log.close_clean().expect("closed");
    drop(log);
    let (mut log, _) = open(&disk, options(small_settings(), true, 5, 0));
    for sequence in 0..5 {
        let again = log.append(produced(1, 0, sequence, 1, b"x"), 0, NOW_MS).expect("duplicate");
        assert_eq!((again.base_offset, again.duplicate), (i64::from(sequence), true));
    }
}

#[test]
fn old_records_make_neither_their_producer_idle_nor_their_transaction_late() {
    let (_, mut log) = new_log(LogSettings { retention_ms: None, ..small_settings() });
    let old = |producer_id, transactional| {
        let options =
            BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, transactional, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(NOW_MS - 48 * 3_600_000, None, Some(b"x"), &[]);
        builder.build_validated()
    };
    log.append(old(1, false), 0, NOW_MS).expect("appended");
    log.append(old(2, true), 0, NOW_MS).expect("appended");
    log.apply_retention(NOW_MS + 2_000, 2).expect("retained");
    assert!(log.append(old(1, false), 0, NOW_MS + 2_000).expect("duplicate").duplicate);
    assert_eq!(log.oldest_transaction_timestamp(), Some(NOW_MS));
}

#[test]
fn a_follower_goes_on_after_a_retry_that_its_leader_has_appended_again() {
    let (_disk, mut log) = new_log(small_settings());
    for (offset, sequence) in (0..).zip([5, 6, 7, 5]) {
        let mut batch = produced(1, 0, sequence, 1, b"x");
        batch.assign(offset, 0, None);
        log.append_replicated(&batch.to_vec(), NOW_MS).expect("appended");
    }
    let retries = (5..9).map(|sequence| log.append(produced(1, 0, sequence, 1, b"x"), 1, NOW_MS).expect("accepted"));
    assert_eq!(retries.map(|info| info.base_offset).collect::<Vec<_>>(), [3, 4, 5, 6]);
}
