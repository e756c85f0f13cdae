// SPDX-License-Identifier: Apache-2.0
//! The repair of damaged segments from another replica: the result is the log as it was, after any damage and any crash.

use std::path::Path;
use std::sync::Arc;

use crc_fast::CrcAlgorithm;
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk, read_small_file};
use odradek_log::{
    AbortedTransaction, CompactionSettings, DamageKind, Log, LogError, LogSettings, ReadError, RewriteProgress,
    SegmentCache, VerificationStep,
};
use odradek_model::{Offset, ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{Batch, BatchBuilder, BatchOptions, Compression, TransactionMarker};

use crate::cleaner::passes::{clean, compacted, put};
use crate::harness::{
    DIR, NOW_MS, batch, files, new_disk, new_log, open, open_numbered, options, path, small_settings,
};

/// A flushed log of several segments and leader epochs. Its transactions span segments, and every second one is aborted.
fn new_replica(seed: u64, settings: LogSettings) -> (SimulatedDisk, Log) {
    let disk = new_disk(seed);
    let mut log = open(&disk, options(settings, false, 0, 0)).0;
    for number in 0..40 {
        let (producer_id, leader_epoch) = (i64::from(number / 8), number / 15);
        let options = BatchOptions::transactional(producer_id, 0, number % 8);
        let mut batch = BatchBuilder::new(options);
        batch.append(NOW_MS, Some(&[number as u8 % 25]), Some(&[number as u8; 150]), &[]);
        log.append(batch.build_validated(), leader_epoch, NOW_MS).expect("appended");
        if number % 8 == 7 {
            let marker = TransactionMarker {
                producer: ProducerIdAndEpoch { id: producer_id, epoch: 1 },
                coordinator_epoch: 0,
                is_commit: producer_id % 2 == 1,
                version: TransactionVersion::V2,
            };
            log.append(BatchBuilder::marker(marker, NOW_MS), leader_epoch, NOW_MS).expect("appended");
        }
    }
    log.flush().expect("flushed");
    (disk, log)
}

fn read_file(disk: &SimulatedDisk, path: &Path) -> Vec<u8> {
    read_small_file(disk, path, 1 << 20).expect("readable").expect("it is listed")
}

/// All batches, and the aborted transactions.
fn content(disk: &SimulatedDisk, log: &Log) -> (Vec<u8>, Vec<AbortedTransaction>) {
    let bytes = files(disk, "log").iter().flat_map(|path| read_file(disk, path)).collect();
    (bytes, log.reader().aborted_transactions(0, Offset::MAX).expect("readable"))
}

fn scrub(log: &mut Log) {
    let mut from = 0;
    while let Some(mut segment) = log.reader().verify_segment(from, Offset::MAX, log.state().epochs).expect("started") {
        from = loop {
            if let VerificationStep::Done(verified) = segment.run_step(u64::MAX).expect("verified") {
                log.rebuild_files(&verified).expect("rebuilt");
                break verified.next_offset;
            }
        };
    }
}

/// Repairs the log from the source. Returns false if the source cannot supply a batch.
fn repair(log: &mut Log, source: &Log) -> Result<bool, LogError> {
    while let Some(mut segment) = log.start_repair(0, NOW_MS)? {
        log.flush().map_err(|error| error.0)?;
        loop {
            match segment.run_step()? {
                RewriteProgress::Running => {}
                RewriteProgress::NeedsBatch(offset) => match source.reader().read_verified(offset, 700) {
                    Ok(slice) if segment.patch(&slice.bytes)? => {}
                    _ => return Ok(false),
                },
                RewriteProgress::Complete => break,
            }
        }
        assert!(log.commit_repair(&mut segment)?);
    }
    Ok(true)
}

fn restart(disk: &SimulatedDisk, log: Log, outage: Outage) -> Log {
    let (settings, recovery_point) = (log.settings().clone(), log.recovery_point());
    drop(log);
    disk.restart(outage);
    open(disk, options(settings, false, recovery_point, 0)).0
}

#[test]
fn a_flipped_bit_in_any_byte_of_a_segment_is_patched() {
    for settings in [small_settings(), compacted()] {
        let [(_, source), (disk, mut log)] = [1, 2].map(|seed| {
            let (disk, mut log) = new_replica(seed, settings.clone());
            clean(&mut log, NOW_MS);
            (disk, log)
        });
        let (before, path) = (content(&disk, &log), files(&disk, "log").swap_remove(1));
        for position in 0..read_file(&disk, &path).len() as u64 {
            // A high bit, so that no batch moves within a gap, which nothing could detect.
            disk.corrupt(&path, position, 0x40);
            scrub(&mut log);
            assert!(log.reader().is_damaged(), "byte {position}");
            assert!(repair(&mut log, &source).expect("repaired"), "byte {position}: {:?}", log.reader().damage());
            assert!(content(&disk, &log) == before, "byte {position}");
        }
    }
}

#[test]
fn two_replicas_with_damage_in_neighbouring_batches_repair_each_other() {
    let [(one_disk, mut one), (other_disk, mut other)] = [1, 2].map(|seed| new_replica(seed, small_settings()));
    let (before, path) = (content(&one_disk, &one), files(&one_disk, "log").swap_remove(1));
    one_disk.corrupt(&path, 100, 1);
    other_disk.corrupt(&path, 350, 1);
    scrub(&mut one);
    scrub(&mut other);
    // This one takes the first batch from the other, and the second from its own file.
    assert!(repair(&mut one, &other).expect("repaired") && repair(&mut other, &one).expect("repaired"));
    assert!(content(&one_disk, &one) == before && content(&other_disk, &other) == before);
}

#[test]
fn a_compacted_log_keeps_its_intact_batches_after_a_corrupt_last_offset() {
    // The two batches after the first one have no index entry.
    let settings = LogSettings { index_interval_bytes: 500, ..compacted() };
    let [(_, mut source), (disk, mut log)] = [1, 2].map(|seed| new_replica(seed, settings.clone()));
    // The follower has fetched nothing after the batch that gets damaged.
    source.truncate_to(1, NOW_MS).expect("truncated");
    let before = content(&disk, &log);
    disk.corrupt(&files(&disk, "log")[0], 26, 0x40);
    assert!(matches!(log.reader().read(0, 700, Offset::MAX, true), Err(ReadError::CorruptBatch { .. })));
    scrub(&mut log);
    assert!(log.reader().damage()[0].offsets.end > 1);
    assert!(repair(&mut log, &source).expect("repaired") && content(&disk, &log) == before);
}

#[test]
fn a_read_that_overlaps_with_a_repair_skips_no_record() {
    let [(_, source), (disk, log)] = [1, 2].map(|seed| new_replica(seed, small_settings()));
    odradek_disk::remove_if_exists(&disk, &files(&disk, "log")[1]).expect("removed");
    let mut log = restart(&disk, log, Outage::ProcessDeath);
    let lost = log.reader().damage()[0].offsets.start;
    let snapshot = log.reader().snapshot(log.reader().generation());
    let read = || snapshot.read(lost, 700, Offset::MAX, true).map(|slice| slice.base_offset);
    assert!(matches!(read(), Err(ReadError::Damaged(_))));
    assert!(repair(&mut log, &source).expect("repaired"));
    assert!(matches!(read(), Err(ReadError::Outdated)), "a read from {lost} gives {:?}", read());
}

#[test]
fn a_crash_at_any_disk_call_of_a_repair_of_lost_segments_loses_nothing() {
    let (_, source) = new_replica(0, small_settings());
    for outage in [Outage::PowerLoss, Outage::PowerLossOfAllUnsynced, Outage::ProcessDeath] {
        for at in 0.. {
            let (disk, log) = new_replica(at, small_settings());
            let (before, segments) = (content(&disk, &log), files(&disk, "log"));
            disk.open(&segments[1], OpenMode::ReadWrite)
                .and_then(|file| file.truncate(500).and(file.sync()))
                .expect("cut");
            for lost in &segments[2..4] {
                disk.remove_file(lost).expect("removed");
            }
            disk.sync_dir(Path::new(DIR)).expect("synced");
            let mut log = restart(&disk, log, Outage::ProcessDeath);
            disk.crash_at(Some(at));
            let is_done = repair(&mut log, &source).is_ok() && !disk.is_crashed();
            disk.crash_at(None);
            let mut log = restart(&disk, log, outage);
            assert!(repair(&mut log, &source).expect("repaired"), "call {at}, {outage:?}");
            assert!(content(&disk, &log) == before, "call {at}, {outage:?}");
            scrub(&mut log);
            assert_eq!((log.reader().damage(), files(&disk, "log")), (Vec::new(), segments), "call {at}, {outage:?}");
            if is_done {
                assert!(at > 50, "the repair does too little");
                break;
            }
        }
    }
}

#[test]
fn a_compacted_log_takes_no_batches_that_it_had_removed() {
    let (_, source) = new_replica(1, compacted());
    let (disk, mut log) = new_replica(2, compacted());
    clean(&mut log, NOW_MS).expect("there are dirty segments");
    let path = files(&disk, "log").swap_remove(1);
    let (before, len) = (content(&disk, &log), read_file(&disk, &path).len() as u64);
    // The source still has the replaced and the aborted records.
    disk.corrupt(&path, len / 2, 1);
    scrub(&mut log);
    assert!(repair(&mut log, &source).expect("repaired"));
    assert_eq!(content(&disk, &log), before);

    disk.open(&path, OpenMode::ReadWrite).and_then(|file| file.write_at(&[0; 300], 0)).expect("zeroed");
    scrub(&mut log);
    assert!(!repair(&mut log, &source).expect("no error"), "nothing shows which batches the log had");
    assert!(log.reader().is_damaged());
}

#[test]
fn a_repair_does_not_adopt_an_older_copy_that_was_restored_into_an_open_log() {
    for was_lost in [false, true] {
        let (_, source) = new_replica(1, compacted());
        let (disk, mut log) = new_replica(2, compacted());
        let path = files(&disk, "log").swap_remove(0);
        let (older, end) = (read_file(&disk, &path), log.log_end_offset());
        // The segments are too large to be merged now, so the older copy covers the same offsets.
        let (settings, segments) = (LogSettings { segment_bytes: 100, ..compacted() }, files(&disk, "log"));
        drop(log);
        log = open(&disk, options(settings, false, end, 0)).0;
        clean(&mut log, NOW_MS).expect("there are dirty segments");
        assert!(files(&disk, "log") == segments && read_file(&disk, &path).len() < older.len());
        if was_lost {
            disk.remove_file(&path).expect("removed");
            scrub(&mut log);
        }
        disk.open(&path, OpenMode::Create).and_then(|file| file.write_at(&older, 0)).expect("restored");
        scrub(&mut log);
        assert!(!repair(&mut log, &source).expect("no error"), "lost: {was_lost}");
        assert!(matches!(log.reader().read(0, 700, Offset::MAX, true), Err(ReadError::Damaged(_))));
    }
}

/// A log whose first segment has lost the value at offset 0 to compaction, and the content of that segment before.
fn log_with_deleted_value() -> (SimulatedDisk, Log, Vec<u8>) {
    let (disk, mut log) = new_log(compacted());
    for offset in 0..10 {
        put(&mut log, 0, NOW_MS, &(offset % 7).to_string(), Some(&[7; 100]));
    }
    log.flush().expect("flushed");
    let older = read_file(&disk, &files(&disk, "log")[0]);
    clean(&mut log, NOW_MS).expect("there are dirty segments");
    (disk, log, older)
}

#[test]
fn an_older_copy_that_was_restored_into_an_open_log_is_never_read() {
    for (is_early_copy, is_cached) in [(false, false), (false, true), (true, false), (true, true)] {
        let (disk, mut log, mut older) = log_with_deleted_value();
        if is_early_copy {
            let first_batch = Batch::parse(&older).expect("a batch").bytes.len();
            older.truncate(first_batch);
        }
        let (reader, case) = (log.reader(), format!("early: {is_early_copy}, cached: {is_cached}"));
        assert!(!is_cached || reader.read(0, 700, Offset::MAX, true).is_ok(), "{case}");
        let file = disk.open(&files(&disk, "log")[0], OpenMode::ReadWrite).expect("opened");
        file.truncate(0).and_then(|()| file.write_at(&older, 0)).expect("restored");
        assert!(reader.read(0, 700, Offset::MAX, true).is_err(), "{case}");
        assert_eq!(reader.take_suspected_offset(), Some(0), "{case}");
        assert!(reader.locate(0, 700, Offset::MAX, 1).is_none(), "{case}");
        assert!(reader.offset_for_time(NOW_MS, Offset::MAX).is_err(), "{case}");
        scrub(&mut log);
        assert_eq!(reader.damage()[0].kind, DamageKind::Outdated, "{case}");
        assert!(matches!(reader.read(0, 700, Offset::MAX, true), Err(ReadError::Damaged(_))), "{case}");
    }
}

#[test]
fn a_shortened_compacted_segment_serves_its_intact_batches_once_it_is_verified() {
    let (disk, mut log, _) = log_with_deleted_value();
    let file = disk.open(&files(&disk, "log")[0], OpenMode::ReadWrite).expect("opened");
    file.truncate(file.len().expect("a size") - 10).expect("shortened");
    scrub(&mut log);
    assert!(log.reader().is_damaged());
    assert_eq!(log.reader().read(1, 1, Offset::MAX, true).expect("intact").next_offset, 2);
}

#[test]
fn a_replica_that_has_diverged_is_no_source() {
    let [(_, mut source), (disk, mut log)] = [1, 2].map(|seed| new_replica(seed, small_settings()));
    put(&mut source, 3, NOW_MS, "key", Some(b"never committed"));
    put(&mut log, 4, NOW_MS, "key", Some(b"committed"));
    let active = files(&disk, "log").pop().expect("a segment");
    disk.corrupt(&active, read_file(&disk, &active).len() as u64 - 2, 1);
    scrub(&mut log);
    assert!(!repair(&mut log, &source).expect("no error"));

    source.truncate_to(source.log_end_offset() - 1, NOW_MS).expect("truncated");
    put(&mut source, 4, NOW_MS, "key", Some(b"committed"));
    assert!(repair(&mut log, &source).expect("repaired") && !log.reader().is_damaged());
}

/// A log of five batches that were never fsynced, and whose file is closed.
fn idle_replica(seed: u64) -> (SimulatedDisk, Log) {
    let (disk, cache) = (new_disk(seed), Arc::new(SegmentCache::default()));
    let mut log = open_numbered(&disk, &cache, 0, LogSettings::default());
    for number in 0..5 {
        log.append(batch(NOW_MS, &[number; 500]), 0, NOW_MS).expect("appended");
    }
    (0..3).for_each(|_| cache.close_idle_files(&|| false).expect("closed"));
    (disk, log)
}

#[test]
fn damage_that_a_flush_or_a_clean_shutdown_finds_is_repaired() {
    for (is_deleted, is_stopping) in [(false, false), (false, true), (true, false), (true, true)] {
        let [(_, source), (disk, mut log)] = [1, 2].map(idle_replica);
        let before = content(&disk, &log);
        log.confirm_in(3).expect("stored");
        disk.corrupt(&files(&disk, "log")[0], 580, 1);
        if is_deleted {
            disk.remove_dir_all(Path::new(DIR)).expect("removed");
        }
        if is_stopping {
            log.reader().close();
            log.close_clean().expect("closed");
            drop(log);
            log = open(&disk, options(LogSettings::default(), true, 5, 0)).0;
        } else {
            assert!(log.flush().is_err_and(|error| error.is_damage()) && log.recovery_point() == 0);
            scrub(&mut log);
        }
        assert!(log.reader().is_damaged() && repair(&mut log, &source).expect("repaired"));
        let log = restart(&disk, log, Outage::ProcessDeath);
        assert!(content(&disk, &log) == before, "deleted: {is_deleted}, stopping: {is_stopping}");
        assert_eq!(log.confirmed_in(), Some(3), "deleted: {is_deleted}, stopping: {is_stopping}");
    }
}

#[test]
fn a_hole_in_a_compacted_segment_is_filled_only_with_the_batches_that_it_had() {
    for is_source_compacted in [false, true] {
        let [(_, mut source), (disk, mut log)] = [1, 2].map(|seed| new_replica(seed, compacted()));
        clean(&mut log, NOW_MS).expect("there are dirty segments");
        if is_source_compacted {
            clean(&mut source, NOW_MS).expect("there are dirty segments");
        }
        let before = content(&disk, &log);
        disk.remove_file(&files(&disk, "log")[0]).expect("removed");
        let mut segment = log.start_repair(0, NOW_MS).expect("started").expect("the log is damaged");
        while let RewriteProgress::NeedsBatch(offset) = segment.run_step().expect("copied") {
            let batches = source.reader().read_verified(offset, 700).expect("readable").bytes;
            assert!(!segment.fill(&batches, 0).expect("no error"), "the source may have values that were removed here");
            if !segment.fill(&batches, Offset::MAX).expect("no error") {
                break;
            }
        }
        assert_eq!(log.commit_repair(&mut segment).expect("no error"), is_source_compacted);
        assert!(!is_source_compacted || content(&disk, &log) == before);
    }
}

#[test]
fn a_cut_file_supplies_its_intact_batches_and_never_a_wrong_one() {
    // Each value contains five valid batches, with the same offsets as the real ones.
    let (inner_disk, inner) = idle_replica(1);
    let (value, disk) = (content(&inner_disk, &inner).0, new_disk(2));
    let mut log = open(&disk, options(LogSettings::default(), false, 0, 0)).0;
    for _ in 0..5 {
        log.append(batch(NOW_MS, &value), 0, NOW_MS).expect("appended");
    }
    let (bytes, cut) = (content(&disk, &log).0, Path::new(DIR).join("00000000000000000000.log.cut"));
    disk.rename(&files(&disk, "log")[0], &cut).expect("renamed");
    let size = bytes.len() / 5;
    // The callers check the leader epoch, in the bytes 12 to 15.
    for (byte, bit) in (0..12).chain(16..70).flat_map(|byte| (0..8).map(move |bit| (byte, bit))) {
        disk.corrupt(&cut, (size + byte) as u64, 1 << bit);
        for (offset, batch) in (0..).zip(bytes.chunks(size)) {
            let read = log.reader().read_cut_files(offset, 1).expect("readable");
            assert!(
                if offset == 1 { read.is_empty() } else { read == batch },
                "offset {offset}, byte {byte}, bit {bit}"
            );
        }
        disk.corrupt(&cut, (size + byte) as u64, 1 << bit);
    }
    log.reader().retire_cut_files().expect("renamed");
    assert!(log.reader().read_cut_files(0, 1).expect("readable").is_empty());
    assert!(read_file(&disk, &cut.with_extension("cut.old")) == bytes);
}

#[test]
fn a_destroyed_length_does_not_lead_to_the_batches_at_the_end_of_a_value() {
    // The first record ends with batches for the offsets 1 to 4. Its last byte, which counts no headers, is their last byte too.
    let (inner_disk, inner) = idle_replica(1);
    let inner = content(&inner_disk, &inner).0;
    let forged = &inner[inner.len() / 5..];
    let (disk, cut) = (new_disk(2), Path::new(DIR).join("00000000000000000000.log.cut"));
    let mut log = open(&disk, options(LogSettings::default(), false, 0, 0)).0;
    log.append(batch(NOW_MS, &forged[..forged.len() - 1]), 0, NOW_MS).expect("appended");
    let first = content(&disk, &log).0;
    assert!(first.ends_with(forged));
    log.append(batch(NOW_MS, b"real"), 0, NOW_MS).expect("appended");
    let whole = content(&disk, &log).0;
    let to_forged = ((first.len() - forged.len() - 12) as u32).to_be_bytes();
    for (intact, real) in [(&first, &[][..]), (&whole, &whole[first.len()..])] {
        // A zeroed length, a length that leads to the forged batches, and a zeroed header.
        for (at, damage, served) in [(8, &[0_u8; 4][..], real), (8, &to_forged[..], real), (0, &[0; 61][..], &[][..])] {
            let file = disk.open(&cut, OpenMode::Create).expect("opened");
            file.write_at(intact, 0).and_then(|()| file.write_at(damage, at)).expect("written");
            let read = |offset| log.reader().read_cut_files(offset, 1).expect("readable");
            assert!(read(1) == served && (2..5).all(|offset| read(offset).is_empty()), "{damage:?} at byte {at}");
        }
    }
    // The producer has also given the bytes before the forged batches the checksum of the whole batch.
    let checksum = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &first[21..first.len() - forged.len()]) as u32;
    let mut bytes = whole.clone();
    bytes[8..12].copy_from_slice(&to_forged);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    Batch::parse(&bytes).and_then(|batch| batch.verify()).expect("the checksum is valid");
    disk.open(&cut, OpenMode::Create).and_then(|file| file.write_at(&bytes, 0)).expect("written");
    assert!((0..5).all(|offset| log.reader().read_cut_files(offset, 1).expect("readable").is_empty()));
}

#[test]
fn a_repair_does_not_copy_the_batches_in_a_value_after_a_forged_checksum() {
    // The first record ends with a batch for offset 1, whose last byte is the record's last byte too.
    let (inner_disk, inner) = idle_replica(1);
    let inner = content(&inner_disk, &inner).0;
    let forged = &inner[inner.len() / 5..2 * inner.len() / 5];
    let [(_, source), (disk, mut log)] = [2, 3].map(|seed| {
        let disk = new_disk(seed);
        let mut log = open(&disk, options(small_settings(), false, 0, 0)).0;
        for value in [&forged[..forged.len() - 1], &[1; 200][..], &[2; 200][..]] {
            log.append(batch(NOW_MS, value), 0, NOW_MS).expect("appended");
        }
        log.flush().expect("flushed");
        (disk, log)
    });
    let before = content(&disk, &log);
    let end = Batch::parse(&before.0).expect("a batch").bytes.len() - forged.len();
    let checksum = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &before.0[21..end]) as u32;
    let file = disk.open(&files(&disk, "log")[0], OpenMode::ReadWrite).expect("opened");
    file.write_at(&((end - 12) as u32).to_be_bytes(), 8).expect("written");
    file.write_at(&checksum.to_be_bytes(), 17).expect("written");
    scrub(&mut log);
    assert!(log.reader().is_damaged());
    assert!(repair(&mut log, &source).expect("repaired") && content(&disk, &log) == before);
}

#[test]
fn a_verification_finds_batches_in_a_value_even_if_they_fit_between_their_neighbours() {
    // The value at offset 2 ends with a batch for the offsets 1 and 2. The corrupt length of the first batch leads there.
    let mut inner = BatchBuilder::new(BatchOptions::default());
    inner.append(NOW_MS, None, Some(b"forged"), &[]).append(NOW_MS, None, Some(b"forged"), &[]);
    let mut inner = inner.build_validated();
    inner.assign(1, 0, None);
    let inner = inner.to_vec();
    for (compression, is_checksum_forged) in
        Compression::ALL.into_iter().flat_map(|codec| [(codec, false), (codec, true)])
    {
        let [(_, source), (disk, mut log)] = [2, 3].map(|seed| {
            let disk = new_disk(seed);
            let mut log = open(&disk, options(LogSettings::default(), false, 0, 0)).0;
            let mut first = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
            first.append(NOW_MS, None, Some(b"first"), &[]);
            log.append(first.build_validated(), 0, NOW_MS).expect("appended");
            for value in [b"real", &inner[..inner.len() - 1], b"last"] {
                log.append(batch(NOW_MS, value), 0, NOW_MS).expect("appended");
            }
            log.flush().expect("flushed");
            (disk, log)
        });
        let (before, case) = (content(&disk, &log), format!("{compression:?}, forged checksum: {is_checksum_forged}"));
        let end = before.0.windows(inner.len()).position(|bytes| bytes == inner).expect("the value is stored");
        let file = disk.open(&files(&disk, "log")[0], OpenMode::ReadWrite).expect("opened");
        file.write_at(&((end - 12) as u32).to_be_bytes(), 8).expect("written");
        if is_checksum_forged {
            let checksum = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &before.0[21..end]) as u32;
            file.write_at(&checksum.to_be_bytes(), 17).expect("written");
        }
        let unverified = log.reader().read(1, 1, Offset::MAX, true).expect("the headers are consistent");
        assert!(unverified.bytes == inner, "{case}");
        scrub(&mut log);
        for offset in 0..3 {
            let read = log.reader().read(offset, 1, Offset::MAX, true);
            assert!(matches!(read, Err(ReadError::Damaged(_))), "{case}, offset {offset}: {read:?}");
        }
        assert!(repair(&mut log, &source).expect("repaired") && content(&disk, &log) == before, "{case}");
    }
}

#[test]
fn a_read_of_a_cut_file_continues_near_the_batches_that_were_verified_before() {
    let (disk, cut) = (new_disk(2), Path::new(DIR).join("00000000000000000000.log.cut"));
    let mut log = open(&disk, options(LogSettings::default(), false, 0, 0)).0;
    let value = vec![7; 400_000];
    for _ in 0..8 {
        log.append(batch(NOW_MS, &value), 0, NOW_MS).expect("appended");
    }
    disk.rename(&files(&disk, "log")[0], &cut).expect("renamed");
    let read = |offset| {
        let bytes = log.reader().read_cut_files(offset, 1).expect("readable");
        Batch::parse(&bytes).ok().map(|batch| batch.header.base_offset)
    };
    for offset in (0..8).rev() {
        assert_eq!(read(offset), Some(offset));
    }
    // A scan from the start of the file would end at this header.
    disk.open(&cut, OpenMode::ReadWrite).and_then(|file| file.write_at(&[0; 61], 0)).expect("written");
    assert_eq!((read(1), read(7)), (None, Some(7)));
}

#[test]
fn compaction_goes_on_after_damage_was_given_up() {
    let (disk, mut log) = new_replica(1, compacted());
    disk.corrupt(&files(&disk, "log")[0], 100, 1);
    scrub(&mut log);
    let end = log.reader().damage()[0].offsets.end;
    assert_eq!(log.advance_log_start(end).expect("deleted").count, 0, "the damaged bytes are still there");
    clean(&mut log, NOW_MS).expect("there are dirty segments");
    let mut log = restart(&disk, log, Outage::ProcessDeath);
    scrub(&mut log);
    assert!(!log.reader().is_damaged() && log.reader().read_verified(end, 700).is_ok());
}

#[test]
fn a_corrupt_first_header_that_was_given_up_makes_compaction_overdue() {
    let compaction = CompactionSettings { min_dirty_ratio: 1.0, max_lag_ms: 60_000, ..CompactionSettings::default() };
    let (disk, mut log) = new_replica(1, LogSettings { compaction: Some(compaction), ..small_settings() });
    disk.corrupt(&files(&disk, "log")[0], 16, 0xff);
    scrub(&mut log);
    let end = log.reader().damage()[0].offsets.end;
    assert_eq!(log.advance_log_start(end).expect("deleted").count, 0, "the damaged bytes are still there");
    let is_due = |log: &Log| log.cleanable(NOW_MS, Offset::MAX).expect("readable").is_some_and(|log| log.is_due);
    assert!(is_due(&log));
    clean(&mut log, NOW_MS).expect("there are dirty segments");
    assert!(!is_due(&log));
}

#[test]
fn a_loss_of_power_keeps_the_records_after_known_damage_in_a_sealed_segment() {
    // The magic byte, the length, the base offset and the last offset of the first batch.
    for (byte, is_given_up) in [16, 11, 6, 26].into_iter().flat_map(|byte| [(byte, false), (byte, true)]) {
        let (disk, mut log) = new_replica(1, LogSettings { index_interval_bytes: 200, ..LogSettings::default() });
        disk.corrupt(&files(&disk, "log")[0], byte, 0x40);
        scrub(&mut log);
        // The repair seals the segment, which then ends at the recovery point.
        drop(log.start_repair(0, NOW_MS).expect("started"));
        log.flush().expect("flushed");
        let from = log.reader().damage()[0].offsets.end;
        if is_given_up {
            log.advance_log_start(from).expect("deleted");
        }
        // The kernel writes the seals back by itself.
        disk.open(&path("segment-seals"), OpenMode::ReadWrite).and_then(|file| file.sync()).expect("synced");
        let intact = |log: &Log| {
            let reader = log.reader();
            let aborted = reader.aborted_transactions(from, Offset::MAX).expect("readable");
            (reader.read_verified(from, 1 << 20).expect("readable"), aborted, reader.is_damaged())
        };
        let before = intact(&log);
        let log = restart(&disk, log, Outage::PowerLossOfAllUnsynced);
        assert_eq!(log.log_end_offset(), 45, "byte {byte}");
        assert!(intact(&log) == before, "byte {byte}");
    }
}

#[test]
fn a_step_of_a_repair_is_bounded_by_its_decompressed_bytes() {
    let (disk, mut log) = new_log(LogSettings::default());
    for _ in 0..24 {
        let mut batch = BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
        batch.append(NOW_MS, None, Some(&vec![0; 1 << 20]), &[]);
        log.append(batch.build_validated(), 0, NOW_MS).expect("appended");
    }
    log.flush().expect("flushed");
    disk.corrupt(&files(&disk, "log")[0], log.size_bytes() - 1, 1);
    scrub(&mut log);
    let mut segment = log.start_repair(0, NOW_MS).expect("started").expect("damaged");
    let steps = [(); 2].map(|()| segment.run_step().expect("copied"));
    assert_eq!(steps, [RewriteProgress::Running, RewriteProgress::NeedsBatch(23)]);
}

#[test]
fn the_intact_batch_at_the_index_entry_after_a_corrupt_header_is_not_lost() {
    // The magic byte, the length and the last offset of the second batch. Each batch after the first has an index entry.
    for (byte, mask) in [(16, 0xff), (11, 0x02), (26, 0x02)] {
        let (disk, mut log) = new_log(compacted());
        for _ in 0..20 {
            log.append(batch(NOW_MS, &[7; 200]), 0, NOW_MS).expect("appended");
        }
        log.flush().expect("flushed");
        let size = log.size_bytes() / 20;
        disk.corrupt(&files(&disk, "log")[0], size + byte, mask);
        let read = |log: &Log, from| log.reader().read(from, 1, Offset::MAX, true).ok().map(|slice| slice.next_offset);
        // A read of the corrupt batch may leave a wrong hint.
        assert_eq!(read(&log, 1).is_some(), byte != 16, "byte {byte}");
        scrub(&mut log);
        let damage = log.reader().damage();
        let ranges: Vec<_> = damage.iter().map(|damage| (damage.offsets.start, damage.offsets.end)).collect();
        assert_eq!(ranges, [(1, 2)], "byte {byte}");
        assert_eq!(read(&log, 2), Some(3), "byte {byte}");
        let located = log.reader().locate(2, size as usize, Offset::MAX, 1);
        assert_eq!(located.map(|(_, next_offset)| next_offset), Some(3), "byte {byte}");

        log.advance_log_start(2).expect("deleted");
        let mut log = restart(&disk, log, Outage::ProcessDeath);
        let reader = log.reader();
        assert!(!reader.is_damaged() && read(&log, 2) == Some(3), "byte {byte}");
        for found in [reader.offset_for_time(NOW_MS, Offset::MAX), reader.max_timestamp(Offset::MAX)] {
            assert_eq!(found.expect("searched").map(|found| found.offset), Some(2), "byte {byte}");
        }
        clean(&mut log, NOW_MS).expect("there are dirty segments");
    }
}

#[test]
fn a_truncation_behind_damage_waits_for_the_repair() {
    let [(_, source), (disk, mut log)] = [1, 2].map(idle_replica);
    disk.remove_file(&files(&disk, "log")[0]).expect("removed");
    scrub(&mut log);
    assert!(log.truncate_to(4, NOW_MS).is_err_and(|error| error.is_damage()) && !log.has_failed());
    assert!(repair(&mut log, &source).expect("repaired"));
    assert_eq!(log.truncate_to(4, NOW_MS).expect("truncated"), 4);
}
