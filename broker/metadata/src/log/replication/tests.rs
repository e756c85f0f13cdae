// SPDX-License-Identifier: Apache-2.0
//! Replicating batches and snapshots to another broker's log, on simulated disks that crash and corrupt bytes.

use odradek_disk::{Outage, SimulatedDisk};

use super::super::tests::{arc, dir, formatted, open, promise, records};
use super::*;

/// A log of batches, each given as epoch and number of records.
fn filled(seed: u64, batches: &[(i64, i64)]) -> (SimulatedDisk, MetadataLog) {
    let disk = formatted(seed);
    let (mut log, _, _) = open(&disk);
    for (epoch, count) in batches {
        assert!(log.promise(promise(*epoch)).expect("promises"));
        log.append(*epoch, &records(log.position().end, *count)).expect("appends");
    }
    (disk, log)
}

const BATCHES: [(i64, i64); 5] = [(1, 1), (1, 3), (2, 2), (5, 1), (5, 4)];

#[test]
fn replicated_batches_give_the_same_log() {
    let (disk, log) = filled(1, &BATCHES);
    let (again, _, _) = open(&disk);
    // With known batch positions, and without them after a restart.
    for source in [&log, &again] {
        for max_bytes in [1, 100, 150, 1 << 20] {
            let other = formatted(2);
            let (mut copy, _, _) = open(&other);
            copy.promise(promise(7)).expect("promises");
            while copy.position() < source.position() {
                let batches = source.read(copy.position().end, max_bytes).expect("reads");
                assert!(!batches.is_empty() && (max_bytes > 1 || batches.len() == 1));
                copy.append_batches(&batches).expect("appends");
            }
            assert_eq!(copy.position(), source.position());
            other.restart(Outage::PowerLossOfAllUnsynced);
            let (copy, image, _) = open(&other);
            assert_eq!(image.to_records(), source.image().expect("replays").to_records());
            for epoch in 0..9 {
                assert_eq!(copy.epoch_end(epoch), source.epoch_end(epoch), "epoch {epoch}");
            }
        }
    }
    assert_eq!(log.read(11, 100).expect("reads"), [], "nothing follows the end");
    let error = log.read(2, 100).expect_err("in the middle of a batch");
    assert!(
        matches!(error, MetadataLogError::InvalidPeerData(_)) && !error.is_fatal(),
        "invalid requests of a peer must not be fatal: {error}"
    );
}

#[test]
fn a_torn_write_of_several_batches_is_truncated_and_later_damage_is_corruption() {
    let (_, source) = filled(1, &BATCHES);
    let batches = source.read(0, 1 << 20).expect("reads");
    for cut in 0..1000 {
        let disk = formatted(cut);
        let (mut log, _, _) = open(&disk);
        log.promise(promise(9)).expect("promises");
        disk.crash_at(Some(cut % 3));
        let done = log.append_batches(&batches).is_ok();
        disk.restart(Outage::PowerLoss);
        let (log, image, _) = open(&disk);
        assert!(!done || log.position() == source.position());
        assert_eq!(image.end_offset(), log.position().end);
    }
    // A second write proves that the first was fsynced. After that, any changed byte of the first is corruption.
    let disk = formatted(3);
    let (mut log, _, _) = open(&disk);
    log.promise(promise(9)).expect("promises");
    log.append_batches(&batches).expect("appends");
    let first_write = log.file_len;
    log.append(9, &records(11, 1)).expect("appends");
    for at in 0..first_write {
        disk.corrupt(&segment_path(dir(), 0), at, 0x10);
        let error = MetadataLog::open(arc(&disk), dir()).expect_err("corrupt");
        assert!(matches!(error, MetadataLogError::Corrupt { .. }), "byte {at}: {error}");
        disk.corrupt(&segment_path(dir(), 0), at, 0x10);
    }
    open(&disk);
}

#[test]
fn invalid_batches_are_refused_and_change_nothing() {
    let (_, source) = filled(1, &BATCHES);
    let batches = source.read(0, 1 << 20).expect("reads");
    let (disk, mut log) = filled(2, &[(1, 1)]);
    log.promise(promise(4)).expect("promises");
    let damaged = |at: usize| {
        let mut bytes = batches[1].bytes.to_vec();
        bytes[at] ^= 1;
        MetadataBatch { bytes: Bytes::from(bytes), ..batches[1].clone() }
    };
    let mut bad: Vec<Vec<MetadataBatch>> = (0..batches[1].bytes.len()).map(|at| vec![damaged(at)]).collect();
    bad.push(vec![batches[0].clone()]);
    bad.push(vec![batches[2].clone()]);
    bad.push(vec![batches[1].clone(), batches[3].clone()]);
    bad.push(batches[1..4].to_vec()); // epoch 5 was not promised
    bad.push(vec![MetadataBatch { end_offset: 5, ..batches[1].clone() }]);
    for bad in bad {
        let error = log.append_batches(&bad).expect_err("refused");
        assert!(!error.is_fatal(), "{error}");
        assert_eq!(log.position().end, 1);
    }
    log.append_batches(&batches[1..3]).expect("valid batches are accepted");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    assert_eq!(open(&disk).0.position(), LogPosition { epoch: 2, end: 6 });
    for at in 0..batches[1].bytes.len() {
        assert!(MetadataBatch::parse(damaged(at).bytes).is_err());
    }
    assert_eq!(MetadataBatch::parse(batches[1].bytes.clone()).expect("one batch"), batches[1]);
}

#[test]
fn a_snapshot_is_read_in_parts_and_the_log_continues_after_it() {
    let (_, mut source) = filled(1, &BATCHES);
    let mut committed = Image::empty();
    for batch in source.read(0, 1 << 20).expect("reads").iter().take(3) {
        for record in batch.records().expect("records") {
            committed.apply_mut(batch.epoch, &record).expect("record is valid");
        }
    }
    source.write_snapshot(&committed).expect("written");
    assert_eq!(source.start(), LogPosition { epoch: 2, end: 6 });
    assert_eq!(source.committed_image().expect("reads").to_records(), committed.to_records());
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < source.snapshot_bytes() {
        bytes.extend_from_slice(&source.read_snapshot(bytes.len() as u64, 7).expect("reads"));
    }
    let (disk, mut copy) = filled(2, &[(1, 1), (3, 8)]);
    assert!(matches!(copy.install_snapshot(&bytes[1..]), Err(MetadataLogError::InvalidPeerData(_))));
    copy.install_snapshot(&bytes).expect("installs");
    assert_eq!((copy.position(), copy.start()), (source.start(), source.start()));
    copy.promise(promise(5)).expect("promises");
    copy.append_batches(&source.read(6, 1 << 20).expect("reads")).expect("appends");
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let (copy, image, _) = open(&disk);
    assert_eq!((copy.position(), copy.start()), (source.position(), source.start()));
    assert_eq!(image.to_records(), source.image().expect("replays").to_records());
}

#[test]
fn the_data_about_voters_is_stored_with_the_promise() {
    let (disk, mut log) = filled(1, &[(1, 1)]);
    log.store_voters(b"somebody").expect("stored");
    assert!(log.promise(promise(2)).expect("promises"));
    disk.restart(Outage::PowerLossOfAllUnsynced);
    let (log, _, _) = open(&disk);
    assert_eq!((log.promised().epoch, log.voters()), (2, &b"somebody"[..]));
}
