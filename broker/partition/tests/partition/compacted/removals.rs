// SPDX-License-Identifier: Apache-2.0
//! Tombstones and transaction markers stay while a replica lacks them, and a replica that may have missed one copies the
//! log again (replication.md, "Tombstones and markers").

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, Outage, SimulatedDisk};
use odradek_log::{CleaningState, CleaningStep, CompactionSettings, Log, LogSettings};
use odradek_model::{LeaderEpoch, ProducerIdAndEpoch, Timestamp, TransactionVersion};
use odradek_partition::{
    Acks, AppendError, FollowerFetch, FollowerFetchOutcome, Followership, LeaderInput, Leadership, ProducerSoftware,
    WaitToken,
};
use odradek_records::{BatchBuilder, BatchOptions, Batches, TransactionMarker};

use crate::compacted::{OPTIONS, READ, run_cleaner};
use crate::harness::{LAG, LOG_DIR, NOW, Replicas, batch, id, open_log, plain};

/// More than `delete.retention.ms`.
const TWO_DAYS_MS: Timestamp = 2 * 86_400_000;
const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { id: 7, epoch: 0 };
const NOTHING: [&str; 0] = [];

/// Broker 0 leads all three replicas, which have the record `key`.
fn with_record() -> Replicas {
    let mut replicas = Replicas::with_compaction(3, plain(1), Some(CompactionSettings::default()));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    fill(&mut replicas);
    write(&mut replicas, "key", Some(&[7; 800]));
    fill(&mut replicas);
    for follower in [1, 2] {
        sync(&mut replicas, follower, 0);
    }
    replicas
}

/// Broker 2 has the record `key`, and was then removed from the partition without its knowledge. The others have the
/// key's tombstone; broker 0 has removed both records, broker 1 neither.
fn with_removed_tombstone() -> Replicas {
    let mut replicas = with_record();
    let both = vec![id(0), id(1)];
    let leadership = Leadership {
        leader_epoch: 2,
        partition_epoch: 2,
        unclean_epoch: 0,
        input: LeaderInput::Producers,
        ended_epoch: None,
        replicas: both.clone(),
        in_sync: both,
        hand_over: None,
    };
    let now = replicas.now;
    replicas.on(0).become_leader(leadership, now).expect("leads");
    replicas.become_follower(1, 0, 2, 2);
    fill(&mut replicas);
    write(&mut replicas, "key", None);
    expire(&mut replicas, &[0]);
    assert_eq!(records(&mut replicas, 0), NOTHING);
    assert_eq!(records(&mut replicas, 1), ["value", "tombstone"]);
    replicas
}

fn write(replicas: &mut Replicas, key: &str, value: Option<&[u8]>) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(NOW, Some(key.as_bytes()), value, &[]);
    replicas.on(0).append(batch.build_validated(), Acks::Leader, None, NOW).expect("appended");
}

/// Writes a record that needs a segment of its own.
fn fill(replicas: &mut Replicas) {
    write(replicas, "filler", Some(&[0; 1_400]));
}

/// Lets a follower fetch until it and its leader know that it has all records.
fn sync(replicas: &mut Replicas, follower: i32, leader: i32) {
    for _ in 0..100 {
        replicas.round(follower).result.expect("applied");
        let end = replicas.end(leader);
        if replicas.on(leader).follower_log_end(id(follower)) == Some(end) {
            return;
        }
    }
    panic!("broker {follower} does not catch up");
}

fn flush(replicas: &mut Replicas, broker: i32) {
    if let Some(flush) = replicas.on(broker).start_flush() {
        replicas.on(broker).complete_flush(flush.run());
    }
}

/// Writes and replicates to broker 1, and runs enough passes on these brokers for tombstones and markers to expire.
fn expire(replicas: &mut Replicas, brokers: &[i32]) {
    // A follower that is away no longer holds back the high watermark.
    replicas.pass(2 * LAG);
    for pass in 0..3 {
        fill(replicas);
        sync(replicas, 1, 0);
        for broker in brokers {
            flush(replicas, *broker);
            run_cleaner(replicas.on(*broker), NOW + pass * TWO_DAYS_MS);
        }
    }
}

/// The records with the key `key`, and the markers.
fn records(replicas: &mut Replicas, broker: i32) -> Vec<&'static str> {
    let view = replicas.on(broker).replica_view(None).expect("has a role");
    let (mut offset, mut found) = (0, Vec::new());
    while offset < view.log_end_offset() {
        let read = view.read_for_follower(offset, 10_000, true).expect("readable");
        for batch in Batches::new(&read.records).map(|batch| batch.expect("whole")) {
            for record in batch.records().expect("valid").iter().map(|record| record.expect("valid")) {
                if batch.header.is_control() {
                    found.push("marker");
                } else if record.key == Some(b"key") {
                    found.push(if record.value.is_some() { "value" } else { "tombstone" });
                }
            }
        }
        offset = read.next_offset;
    }
    found
}

/// Whether the log waits for other replicas, and whether it is due for a pass.
fn held_and_due(replicas: &mut Replicas, broker: i32) -> Option<(bool, bool)> {
    let job = replicas.on(broker).start_maintenance().expect("open");
    let cleanable = job.cleanable(NOW + 3 * TWO_DAYS_MS).expect("readable");
    replicas.on(broker).complete_maintenance(job);
    cleanable.map(|log| (log.is_held, log.is_due))
}

/// Broker 2 starts without a log.
fn lose_log(replicas: &mut Replicas) {
    replicas.each[2].disk = SimulatedDisk::new(1);
    replicas.restart(2, 0);
    replicas.registered.change(2, |status| status.epoch += 10);
}

/// Broker 2 follows a leader until it has the record `key`, but not its tombstone.
fn copy_record(replicas: &mut Replicas, leader: i32, epoch: LeaderEpoch) {
    replicas.elect(leader, epoch, epoch, &[0, 1]);
    while records(replicas, 2).is_empty() {
        replicas.round(2).result.expect("applied");
    }
    assert_eq!(records(replicas, 2), ["value"]);
}

#[test]
fn a_tombstone_stays_on_all_replicas_while_one_is_away_and_then_goes_without_further_writes() {
    let mut replicas = with_record();
    replicas.elect(0, 1, 2, &[0, 1]);
    write(&mut replicas, "key", None);
    expire(&mut replicas, &[0, 1]);
    for broker in [0, 1] {
        assert_eq!(records(&mut replicas, broker), ["tombstone"]);
        assert_eq!(held_and_due(&mut replicas, broker), Some((true, false)));
    }
    sync(&mut replicas, 2, 0);
    assert_eq!(records(&mut replicas, 2), ["value", "tombstone"], "it has continued its log");
    let following = Followership {
        leader: id(0),
        leader_epoch: 1,
        partition_epoch: 3,
        is_fully_replicated: true,
        unclean_epoch: 1,
        input: LeaderInput::Producers,
    };
    let now = replicas.now;
    replicas.on(1).become_follower(following, now);
    for broker in [0, 1] {
        assert_eq!(held_and_due(&mut replicas, broker), Some((false, true)));
        run_cleaner(replicas.on(broker), NOW + 3 * TWO_DAYS_MS);
        assert_eq!(records(&mut replicas, broker), NOTHING);
        assert_eq!(held_and_due(&mut replicas, broker), None);
    }
}

#[test]
fn an_abort_marker_stays_while_a_replica_with_the_open_transaction_is_away() {
    let mut replicas = with_record();
    let options = BatchOptions::transactional(PRODUCER.id, PRODUCER.epoch, 0);
    write(&mut replicas, "small", Some(b"-"));
    for base_sequence in [0, 1] {
        let mut batch = BatchBuilder::new(BatchOptions { base_sequence, ..options });
        batch.append(NOW, Some(b"other"), Some(b"value"), &[]);
        let leader = replicas.on(0);
        let batch = batch.build_validated();
        let check = leader.enqueue_in_transaction(
            WaitToken(1),
            batch,
            &Arc::from("id"),
            ProducerSoftware::Other,
            Acks::Leader,
            NOW,
        );
        if let Some(check) = check.expect("accepted") {
            assert!(leader.complete_transaction_check(&check, Ok(())).refused.is_empty());
        }
        let job = leader.next_write().expect("a batch");
        leader.complete_write(job.run());
        let (is_commit, version) = (base_sequence == 1, TransactionVersion::V1);
        if !is_commit {
            // The batch is neither the first nor the last of its segment, of which compaction keeps the header.
            write(&mut replicas, "small", Some(b"-"));
            sync(&mut replicas, 2, 0);
            replicas.elect(0, 1, 2, &[0, 1]);
        }
        let marker = TransactionMarker { producer: PRODUCER, coordinator_epoch: 0, is_commit, version };
        replicas.on(0).append(BatchBuilder::marker(marker, NOW), Acks::Leader, None, NOW).expect("appended");
    }
    expire(&mut replicas, &[0]);
    assert_eq!(held_and_due(&mut replicas, 0), Some((true, false)));
    sync(&mut replicas, 2, 0);
    assert_eq!(records(&mut replicas, 2), ["value", "marker", "marker"]);
    run_cleaner(replicas.on(0), NOW + 3 * TWO_DAYS_MS);
    assert_eq!(records(&mut replicas, 0), ["value", "marker"], "the commit still has its record");
}

#[test]
fn a_replica_that_returns_with_an_old_log_copies_the_log_again_also_after_the_leader_lost_power() {
    let mut replicas = with_removed_tombstone();
    replicas.each[0].disk.sync_dir(Path::new("/")).expect("synced");
    replicas.each[0].disk.sync_dir(Path::new("/data")).expect("synced");
    replicas.each[0].disk.restart(Outage::PowerLossOfAllUnsynced);
    replicas.restart(0, 0);
    replicas.elect(0, 3, 3, &[0, 1]);
    sync(&mut replicas, 2, 0);
    assert_eq!(records(&mut replicas, 2), NOTHING);
}

#[test]
fn a_new_replica_starts_again_at_a_leader_that_has_removed_the_tombstone() {
    let mut replicas = with_removed_tombstone();
    lose_log(&mut replicas);
    copy_record(&mut replicas, 1, 3);
    replicas.elect(0, 4, 4, &[0, 1]);
    sync(&mut replicas, 2, 0);
    assert_eq!(records(&mut replicas, 2), NOTHING);
}

#[test]
fn a_new_replica_continues_at_a_leader_that_has_the_tombstone() {
    let mut replicas = with_removed_tombstone();
    lose_log(&mut replicas);
    copy_record(&mut replicas, 1, 3);
    let end = replicas.end(2);
    replicas.elect(1, 4, 4, &[0, 1]);
    replicas.round(2).result.expect("applied");
    assert!(replicas.end(2) > end);
}

#[test]
fn a_replica_that_has_copied_the_gap_knows_of_the_removal_as_the_next_leader() {
    let mut replicas = with_removed_tombstone();
    replicas.each[1].disk = SimulatedDisk::new(1);
    replicas.restart(1, 0);
    replicas.elect(0, 3, 3, &[0]);
    sync(&mut replicas, 1, 0);
    replicas.restart(1, 0);
    replicas.elect(1, 4, 4, &[0, 1]);
    sync(&mut replicas, 2, 1);
    assert_eq!(records(&mut replicas, 2), NOTHING);
}

#[test]
fn a_follower_that_has_lost_the_tombstone_with_its_tail_does_not_read_past_a_running_pass() {
    let mut replicas = with_record();
    let old_plan = replicas.plan(2);
    write(&mut replicas, "key", None);
    for pass in 0..2 {
        fill(&mut replicas);
        sync(&mut replicas, 1, 0);
        sync(&mut replicas, 2, 0);
        flush(&mut replicas, 0);
        if pass == 0 {
            run_cleaner(replicas.on(0), NOW);
        }
    }
    let job = replicas.on(0).start_maintenance().expect("open");
    let mut pass = job.start_cleaning(NOW + TWO_DAYS_MS, OPTIONS).expect("readable").expect("dirty");
    replicas.on(0).complete_maintenance(job);
    let late = replicas.request(2, &old_plan);
    replicas.registered.change(2, |status| status.epoch += 10);
    let (request, now) = (replicas.request(2, &old_plan), replicas.now);
    let FollowerFetchOutcome::Read(view) = replicas.on(0).follower_fetch(&request, now).expect("valid").0 else {
        panic!("nothing is removed yet");
    };
    let mut job = replicas.on(0).start_maintenance().expect("open");
    while pass.run_step().expect("copied") != CleaningStep::Commit
        || job.commit_cleaning(&mut pass).expect("replaced") == CleaningState::Running
    {}
    replicas.on(0).complete_maintenance(job);
    assert!(view.read_for_follower(request.fetch_offset, 10_000, true).expect("in range").records.is_empty());
    assert!(view.locate_for_follower(request.fetch_offset, 10_000, 1).is_none());
    assert!(!view.read_local(request.fetch_offset, 10_000, READ, true).expect("in range").records.is_empty());
    let next = replicas.on(0).follower_view(&request);
    assert!(matches!(next, Ok(FollowerFetchOutcome::Diverging { epoch: 1, end_offset: 0 })), "{next:?}");
    let in_sync = FollowerFetch { replica: id(1), broker_epoch: 11, ..late };
    let next = replicas.on(0).follower_view(&in_sync);
    assert!(matches!(next, Ok(FollowerFetchOutcome::Read(_))), "a late request costs no log: {next:?}");
}

#[test]
fn a_replica_that_has_compacted_what_an_unclean_leader_lacks_copies_the_log_again() {
    let mut replicas = with_record();
    replicas.elect(0, 1, 2, &[0, 1]);
    write(&mut replicas, "key", None);
    expire(&mut replicas, &[0]);
    assert_eq!(records(&mut replicas, 0), ["tombstone"]);
    replicas.elect(2, 2, 3, &[2]);
    sync(&mut replicas, 0, 2);
    assert_eq!(records(&mut replicas, 0), ["value"]);
}

#[test]
fn it_also_does_so_if_a_crash_has_lost_its_first_dirty_offset() {
    let mut replicas = with_record();
    // The truncation ends after this record, and not in a gap.
    write(&mut replicas, "last", Some(b"-"));
    sync(&mut replicas, 2, 0);
    replicas.elect(0, 1, 2, &[0, 1]);
    write(&mut replicas, "key", None);
    expire(&mut replicas, &[0]);
    assert_eq!(records(&mut replicas, 0), ["tombstone"]);
    let high_watermark = replicas.high_watermark(0);
    replicas.restart(0, high_watermark);
    replicas.elect(2, 2, 3, &[2]);
    sync(&mut replicas, 0, 2);
    assert_eq!(records(&mut replicas, 0), ["value"]);
}

#[test]
fn an_expired_producer_continues_at_a_replica_that_has_copied_the_log_without_its_last_batch() {
    let produce = |replicas: &mut Replicas, broker: i32, base_sequence: i32| {
        let options = BatchOptions::idempotent(7, 0, base_sequence);
        let mut batch = BatchBuilder::new(options);
        batch.append(NOW, Some(format!("key {base_sequence}").as_bytes()), Some(b"value"), &[]);
        let appended = replicas.on(broker).append(batch.build_validated(), Acks::Leader, None, NOW);
        appended.map(|(appended, _)| appended.duplicate)
    };
    let mut replicas = with_record();
    replicas.elect(0, 1, 2, &[0, 1]);
    for sequence in [0, 1] {
        produce(&mut replicas, 0, sequence).expect("appended");
    }
    write(&mut replicas, "key 1", Some(b"later"));
    replicas.on(0).apply_retention(NOW + TWO_DAYS_MS).expect("applied");
    expire(&mut replicas, &[0]);
    sync(&mut replicas, 2, 0);
    replicas.elect(2, 2, 3, &[0, 1, 2]);
    assert!(produce(&mut replicas, 2, 0).expect("a repetition"));
    for sequence in [2, 3] {
        let refused = produce(&mut replicas, 2, sequence);
        assert!(matches!(refused, Err(AppendError::FirstSequenceUnconfirmed { .. })), "{refused:?}");
    }
    assert!(!produce(&mut replicas, 2, 2).expect("the oldest batch in flight"));
    produce(&mut replicas, 2, 4).expect_err("batch 3 is missing");
}

#[test]
fn a_stored_removal_offset_covers_all_gaps_but_no_uncommitted_record() {
    let with_ten_records = |prepare: fn(&mut Log)| {
        let disk = SimulatedDisk::new(1);
        let mut log = open_log(&disk, LogSettings::default());
        prepare(&mut log);
        log.append(batch(10), 1, NOW).expect("appended");
        drop(log);
        disk.restart(Outage::ProcessDeath);
        let mut log = open_log(&disk, LogSettings::default());
        log.set_first_dirty_offset(4);
        log.removal_offset()
    };
    assert_eq!(with_ten_records(|_| {}), 4, "a compacted log has lost its checkpoint");
    assert_eq!(with_ten_records(|log| log.record_gaps(3, 8).expect("stored")), 0, "it leads before it has the gap");
    let disk = SimulatedDisk::new(1);
    let mut log = open_log(&disk, LogSettings::default());
    log.append(batch(10), 1, NOW).expect("appended");
    let stored = || open_log(&disk, LogSettings::default()).removal_offset();
    log.record_gaps(3, 8).expect("stored");
    assert_eq!((log.removal_offset(), stored()), (3, 8));
    log.record_gaps(0, 5).expect("stored");
    assert_eq!((log.removal_offset(), stored()), (3, 5), "an unclean leader has committed less");
    log.record_gaps(0, 0).expect("stored");
    assert_eq!(stored(), 3);
}

#[test]
fn a_removal_offset_is_stored_for_compacted_logs_only() {
    let has_file = |replicas: &Replicas, broker: usize| {
        let files = replicas.each[broker].disk.list(Path::new(LOG_DIR)).expect("listed");
        files.iter().any(|file| file.name == "removal-offset-checkpoint")
    };
    let replicas = with_removed_tombstone();
    assert_eq!([0, 1].map(|broker| has_file(&replicas, broker)), [true, false]);
}

#[test]
fn a_backup_holds_removals_until_it_is_read_or_the_leadership_ends() {
    let mut replicas = Replicas::with_compaction(2, plain(1), Some(CompactionSettings::default()));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.on(0).hold_removals_for_backup(1, true);
    replicas.elect(0, 2, 2, &[0, 1]);
    replicas.on(0).hold_removals_for_backup(1, true);
    assert!(!replicas.on(0).holds_removals_for_backup());

    replicas.on(0).hold_removals_for_backup(2, true);
    write(&mut replicas, "key", Some(&[7; 800]));
    fill(&mut replicas);
    write(&mut replicas, "key", None);
    assert_eq!(replicas.on(0).compacted_end(), None);
    expire(&mut replicas, &[0]);
    assert_eq!(records(&mut replicas, 0), ["tombstone"]);
    replicas.on(0).hold_removals_for_backup(2, false);
    expire(&mut replicas, &[0]);
    assert_eq!(records(&mut replicas, 0), NOTHING);

    let compacted_end = replicas.on(0).compacted_end();
    assert!(compacted_end >= Some(3));
    replicas.restart(0, 0);
    assert_eq!(replicas.on(0).compacted_end(), compacted_end);
}
