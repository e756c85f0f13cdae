// SPDX-License-Identifier: Apache-2.0
//! A log whose earlier records are in a bucket: it keeps their epochs and producers, or notices that it has lost them.

use std::path::Path;

use odradek_disk::{Disk, Outage, SimulatedDisk};
use odradek_log::{EpochEntry, LeaderEpochs, Log, LogError, LogSettings, ProducerSnapshot, RewriteProgress};
use odradek_model::{BucketPhase, BucketState, LocalStart, LogStart, Offset, ProducerIdAndEpoch, TieredPhase};

use crate::harness::{
    DIR, NOW_MS, abort, delete_locally, new_log, open, options, produced, small_settings, transactional,
};

const END: Offset = 30;
const OUTAGES: [Outage; 3] = [Outage::ProcessDeath, Outage::PowerLoss, Outage::PowerLossOfAllUnsynced];

fn settings() -> LogSettings {
    LogSettings { is_tiered: true, ..small_settings() }
}

/// Several segments. Each offset has a producer with that id, and a new leader epoch begins every ten offsets.
fn filled() -> (SimulatedDisk, Log) {
    let (disk, mut log) = new_log(settings());
    for offset in 0..END {
        log.append(produced(offset, 0, 0, 1, &[7; 200]), offset as i32 / 10, NOW_MS).expect("appended");
    }
    (disk, log)
}

fn reopen(disk: &SimulatedDisk, log: Log, outage: Outage) -> Log {
    drop(log);
    disk.restart(outage);
    disk.crash_at(None);
    open(disk, options(settings(), false, 0, 0)).0
}

fn remove_files(disk: &SimulatedDisk, suffix: &str) {
    for file in disk.list(Path::new(DIR)).expect("listed").iter().filter(|file| file.name.ends_with(suffix)) {
        disk.remove_file(&Path::new(DIR).join(&file.name)).expect("removed");
    }
}

#[test]
fn spans_and_sizes_describe_the_segments() {
    let (_disk, log) = filled();
    let (reader, batch_bytes) = (log.reader(), log.size_bytes() / END as u64);
    let spans = reader.segment_spans();
    assert_eq!((spans.len(), spans[0].base, spans[spans.len() - 1].end), (log.segment_count(), 0, END));
    for span in spans {
        assert_eq!(span.bytes, (span.end - span.base) as u64 * batch_bytes);
        assert_eq!((span.newest_timestamp, span.last_append_ms), (NOW_MS, NOW_MS));
    }
    for offset in 0..=END {
        assert_eq!(reader.bytes_from(offset), (END - offset) as u64 * batch_bytes, "offset {offset}");
    }
}

#[test]
fn the_active_segment_is_sealed_once_for_its_uploaded_records() {
    let (_disk, mut log) = filled();
    let before = log.segment_count();
    for (offset, added) in [(1, 0), (END, 1), (END, 1)] {
        log.seal_below(offset, NOW_MS).expect("rolled");
        assert_eq!(log.segment_count(), before + added);
    }
}

#[test]
fn a_replay_and_applied_batches_give_the_same_producers_at_each_offset() {
    let (_disk, mut log) = filled();
    for batch in [transactional(100, 1), abort(100)] {
        log.append(batch, 2, NOW_MS).expect("appended");
    }
    let (reader, mut applied) = (log.reader(), ProducerSnapshot::default());
    for offset in 0..=END + 2 {
        assert_eq!(reader.producers_at(offset, NOW_MS).expect("known").encode(), applied.encode(), "offset {offset}");
        assert_eq!(applied.has_open_transaction(100), offset == END + 1);
        applied.apply(&reader.read(offset, 1, Offset::MAX, true).expect("read").bytes, NOW_MS);
    }
    assert!(reader.producers_at(END + 3, NOW_MS).is_err());
}

#[test]
fn only_open_transactions_survive_forgotten_sequences() {
    let (_disk, mut log) = filled();
    log.append(transactional(100, 3), 2, NOW_MS).expect("appended");
    let mut producers = log.reader().producers_at(END + 3, NOW_MS).expect("known");
    producers.forget_sequences();
    log.restart_at(END + 3, Some(&producers), &LeaderEpochs::default(), NOW_MS).expect("restarted");
    let left: Vec<_> =
        log.producers().map(|left| (left.producer, left.last_sequence, left.transaction_start)).collect();
    assert_eq!(left, [(ProducerIdAndEpoch { id: 100, epoch: 0 }, -1, Some(END))]);
}

#[test]
fn epochs_are_trimmed_only_to_the_log_start() {
    let (_disk, mut log) = filled();
    log.reader().set_remote_offsets(Some(12..END));
    delete_locally(&mut log, 27, NOW_MS).expect("deleted");
    assert_eq!(log.local_start(), LocalStart(27));
    assert_eq!([11, 12, 20].map(|offset| log.epoch_at(offset)), [None, Some(1), Some(2)]);
}

#[test]
fn a_crash_during_a_local_deletion_loses_neither_producers_nor_epochs() {
    for outage in OUTAGES {
        for call in 0.. {
            let (disk, mut log) = filled();
            log.flush().expect("flushed");
            disk.crash_at(Some(call));
            let is_complete = delete_locally(&mut log, END, NOW_MS).is_ok() && !disk.is_crashed();
            let log = reopen(&disk, log, outage);
            let found = (log.log_end_offset(), log.producer_count(), log.producers_known_from(), log.epoch_at(0));
            assert_eq!(found, (END, END as usize, 0, Some(0)), "{outage:?} at call {call}");
            if is_complete {
                assert_eq!((log.local_start(), log.size_bytes()), (LocalStart(END), 0));
                break;
            }
        }
    }
}

#[test]
fn a_crash_during_a_backfill_keeps_the_later_records_and_hides_no_missing_ones() {
    for (outage, checkpointed_start) in OUTAGES.into_iter().flat_map(|outage| [(outage, 5), (outage, END)]) {
        for call in 0.. {
            let (disk, mut log) = filled();
            delete_locally(&mut log, END, NOW_MS).expect("deleted");
            // The checkpoint does not know about this fsync.
            log.append(produced(END, 0, 0, 1, &[7; 200]), 2, NOW_MS).expect("appended");
            log.flush().expect("flushed");
            disk.crash_at(Some(call));
            let is_complete = log.lower_local_start(5).is_ok() && !disk.is_crashed();
            drop(log);
            disk.restart(outage);
            disk.crash_at(None);
            let start = if is_complete { checkpointed_start } else { END };
            let (log, _) = open(&disk, options(settings(), false, END, start));
            let missing: Vec<_> = log.reader().damage().into_iter().flat_map(|damage| damage.offsets).collect();
            let expected = (END + 1, LocalStart(start), (start..END).collect());
            assert_eq!((log.log_end_offset(), log.local_start(), missing), expected, "{outage:?} at call {call}");
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn a_truncation_to_the_end_of_missing_records_keeps_them_missing() {
    for outage in OUTAGES {
        for call in 0.. {
            let (disk, mut log) = filled();
            delete_locally(&mut log, END, NOW_MS).expect("deleted");
            log.append(produced(END, 0, 0, 1, &[7; 200]), 2, NOW_MS).expect("appended");
            log.flush().expect("flushed");
            log.lower_local_start(5).expect("lowered");
            disk.crash_at(Some(call));
            let truncated = log.truncate_to(END, NOW_MS).ok().filter(|_| !disk.is_crashed());
            assert!(truncated.is_none_or(|end| end == END && log.reader().is_damaged()));
            drop(log);
            disk.restart(outage);
            disk.crash_at(None);
            let (log, _) = open(&disk, options(settings(), false, END, 5));
            let missing: Vec<_> = log.reader().damage().into_iter().flat_map(|damage| damage.offsets).collect();
            assert_eq!(missing, (5..END).collect::<Vec<_>>(), "{outage:?} at call {call}");
            if truncated.is_some() {
                assert_eq!(log.log_end_offset(), END);
                break;
            }
        }
    }
}

#[test]
fn a_backfill_follows_the_log_start_and_hides_records_whose_markers_may_be_missing() {
    let ((_disk, mut log), (_other_disk, source)) = (filled(), filled());
    let (reader, source) = (log.reader(), source.reader());
    reader.set_remote_offsets(Some(0..END));
    delete_locally(&mut log, END, NOW_MS).expect("deleted");
    log.flush().expect("flushed");
    log.lower_local_start(0).expect("lowered");
    log.advance_log_start(2).expect("deleted");
    while let Some(mut repair) = log.start_repair(0, NOW_MS).expect("started") {
        while let RewriteProgress::NeedsBatch(offset) = repair.run_step().expect("copied") {
            assert!(repair.patch(&source.read_verified(offset, 1 << 20).expect("read").bytes).expect("written"));
        }
        assert!(log.commit_repair(&mut repair).expect("committed"));
        assert_eq!(reader.aborted_transactions(2, 3).is_err(), reader.is_damaged());
    }
    assert!(log.segment_count() > 2, "the repair has had several steps");
    assert_eq!(reader.size_bytes(), source.bytes_from(2));
}

#[test]
fn a_log_that_has_restarted_after_uploaded_records_is_patched_by_its_backfill() {
    let ((_disk, mut log), (_other_disk, source)) = (new_log(settings()), filled());
    let epochs = LeaderEpochs::new(source.epochs().to_vec());
    log.restart_at(END, None, &epochs, NOW_MS).expect("restarted");
    log.lower_local_start(0).expect("lowered");
    while let Some(mut repair) = log.start_repair(0, NOW_MS).expect("started") {
        while let RewriteProgress::NeedsBatch(offset) = repair.run_step().expect("copied") {
            let batches = source.reader().read_verified(offset, 1 << 20).expect("read").bytes;
            assert!(repair.patch(&batches).expect("written"));
        }
        assert!(log.commit_repair(&mut repair).expect("committed"));
    }
    assert_eq!((log.size_bytes(), log.first_dirty_offset()), (source.size_bytes(), 0));
}

#[test]
fn a_log_that_has_restarted_does_not_count_as_compacted() {
    for settings in [settings(), small_settings()] {
        let (_disk, mut log) = new_log(settings);
        log.truncate_fully(END, NOW_MS).expect("restarted");
        assert!(!log.may_have_gaps());
    }
}

#[test]
fn a_log_reclaims_skipped_records_in_a_later_generation_unless_a_deletion_explains_its_start() {
    type Change = fn(&mut Log);
    type Skip = fn(&mut Log) -> Result<(), LogError>;
    let skips: [Skip; 3] = [
        |log| delete_locally(log, 20, NOW_MS),
        |log| log.skip_uploaded_below(20).map(drop),
        |log| log.restart_at(20, None, &LeaderEpochs::default(), NOW_MS),
    ];
    let expire = |log: &mut Log| {
        log.set_settings(LogSettings { retention_bytes: Some(0), ..small_settings() });
        log.apply_retention(NOW_MS, log.log_end_offset()).expect("applied");
    };
    let (disabled, active) = (BucketPhase::Disabled, BucketPhase::Tiered(TieredPhase::Active));
    let cases: [(BucketPhase, u32, Change, bool); 8] = [
        (disabled, 3, |_| {}, true),
        (disabled, 1, |_| {}, true),
        (active, 5, |_| {}, true),
        (active, 1, |_| {}, false),
        (BucketPhase::Tiered(TieredPhase::Stopping), 3, |_| {}, false),
        (disabled, 3, |log| assert!(log.advance_log_start(21).is_ok()), false),
        (disabled, 3, |log| log.truncate_fully(50, NOW_MS).expect("restarted"), false),
        (disabled, 3, expire, false),
    ];
    for (skip, (phase, generation, change, is_short)) in skips.iter().flat_map(|skip| cases.map(|case| (skip, case))) {
        let (disk, mut log) = filled();
        log.reader().set_tiered_generation(1);
        disk.set_inodes(Some(0));
        assert!(skip(&mut log).is_err_and(|error| error.is_no_space()), "the marker needs an inode");
        assert_eq!((log.local_start(), log.has_failed()), (LocalStart(0), false));
        disk.set_inodes(None);
        skip(&mut log).expect("skipped");
        log.append(produced(END, 0, 0, 1, &[7; 200]), 2, NOW_MS).expect("appended");
        log.reader().set_remote_offsets(None);
        change(&mut log);
        log.flush().expect("flushed");
        let (start, end) = (log.local_start().0, log.log_end_offset());
        drop(log);
        disk.restart(Outage::PowerLossOfAllUnsynced);
        let (mut log, _) = open(&disk, options(small_settings(), false, end, start));
        let state = BucketState { phase, generation, version: 0, log_start: LogStart(5), objects: None };
        assert_eq!(log.reclaim_skipped_records(&state).expect("no error"), is_short, "{state:?} at {start}");
        let missing: Vec<_> = log.reader().damage().into_iter().flat_map(|damage| damage.offsets).collect();
        assert_eq!(missing, (5..if is_short { 20 } else { 5 }).collect::<Vec<_>>());
    }
}

#[test]
fn a_truncation_cancels_a_local_deletion() {
    let (_disk, mut log) = filled();
    let step = log.start_local_deletion(20, NOW_MS).expect("started").expect("segments are to be deleted");
    log.truncate_to(12, NOW_MS).expect("truncated");
    assert!(log.continue_local_deletion(step.run().expect("synced")).expect("no error").is_none());
    assert_eq!((log.local_start(), log.log_end_offset()), (LocalStart(0), 12));
}

#[test]
fn a_restart_takes_effect_only_together_with_its_state() {
    let producers = filled().1.reader().producers_at(3, NOW_MS).expect("known");
    let epochs = LeaderEpochs::new(vec![EpochEntry { epoch: 7, start_offset: 0 }]);
    for outage in OUTAGES {
        for call in 0.. {
            let (disk, mut log) = filled();
            log.flush().expect("flushed");
            disk.crash_at(Some(call));
            let is_complete = log.restart_at(100, Some(&producers), &epochs, NOW_MS).is_ok();
            let log = reopen(&disk, log, outage);
            if is_complete || log.log_end_offset() > END {
                let found = (log.local_start(), log.producer_count(), log.epochs());
                assert_eq!(found, (LocalStart(100), 3, epochs.entries()), "{outage:?} at call {call}");
            } else {
                assert!(log.size_bytes() == 0 || log.latest_epoch() < Some(7), "{outage:?} at call {call}");
            }
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn lost_producers_stay_noticed_until_they_are_restored() {
    let (disk, mut log) = filled();
    let uploaded = log.reader().producers_at(22, NOW_MS).expect("known");
    delete_locally(&mut log, 12, NOW_MS).expect("deleted");
    remove_files(&disk, ".snapshot");
    for round in 0..2 {
        log = reopen(&disk, log, Outage::ProcessDeath);
        // Neither recovery, nor this roll, nor the shutdown may write a snapshot.
        log.append(produced(END + round, 0, 0, 1, &[7; 1400]), 2, NOW_MS).expect("appended");
        log.close_clean().expect("closed");
        assert!(log.producers_known_from() > 0);
        assert!(log.reader().producers_at(log.log_end_offset(), NOW_MS).is_err());
    }
    log.restore_producers(22, &uploaded, NOW_MS).expect("restored");
    // The deletion supplies the snapshot that the roll has left out.
    delete_locally(&mut log, END, NOW_MS).expect("deleted");
    let log = reopen(&disk, log, Outage::ProcessDeath);
    assert_eq!((log.producers_known_from(), log.producer_count()), (0, END as usize + 2));
}

#[test]
fn lost_epochs_are_not_guessed_and_can_be_restored() {
    let (disk, mut log) = filled();
    let all = log.state().epochs;
    delete_locally(&mut log, 17, NOW_MS).expect("deleted");
    remove_files(&disk, "leader-epoch-checkpoint");
    let mut log = reopen(&disk, log, Outage::ProcessDeath);
    assert_eq!([9, 17].map(|offset| log.epoch_at(offset)), [None, Some(1)]);
    log.restore_epochs(&LeaderEpochs::new(vec![EpochEntry { epoch: 5, start_offset: 0 }])).expect("ignored");
    assert_eq!(log.epoch_at(9), None, "the local records cannot follow that epoch");
    log.restore_epochs(&all).expect("restored");
    assert_eq!(reopen(&disk, log, Outage::ProcessDeath).epochs(), all.entries());
}
