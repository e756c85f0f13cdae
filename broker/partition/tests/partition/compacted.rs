// SPDX-License-Identifier: Apache-2.0
//! Replicas of a compacted partition: followers copy gaps in the offsets, old leaders lose exactly their uncommitted
//! records, a high watermark may lie within a gap, and compaction waits for fsyncs. No replica misses a tombstone or a
//! transaction marker.

mod removals;

use crate::harness::{LOG_DIR, NOW, Replicas, open_log, partition_id, plain};
use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk, read_small_file};
use odradek_log::{CleanerOptions, CleaningState, CleaningStep, CompactionSettings, LogSettings};
use odradek_model::{BrokerId, MonotonicTime, Timestamp};
use odradek_partition::{
    Acks, Isolation, LeaderInput, Leadership, LocalBroker, Partition, PartitionEffect, WaitToken, Waiting,
};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use std::path::Path;

const READ: Isolation = Isolation::ReadUncommitted;
const OPTIONS: CleanerOptions = CleanerOptions { offset_map_bytes: 1_000, hash_secret: [1, 2] };

/// Deletes most batches of all sealed segments, but not the last of a segment and the first of a leader epoch.
fn compact(disk: &SimulatedDisk) {
    let dir = Path::new(LOG_DIR);
    let names: Vec<String> = disk.list(dir).expect("listed").into_iter().map(|entry| entry.name).collect();
    let segments: Vec<&String> =
        names.iter().filter(|name| Path::new(name).extension().is_some_and(|kind| kind == "log")).collect();
    assert!(segments.len() > 2, "{names:?}");
    let mut last_epoch = -1;
    for name in &segments[..segments.len() - 1] {
        let bytes = read_small_file(disk, &dir.join(name), 1 << 20).expect("read").expect("there");
        let batches: Vec<_> = Batches::new(&bytes).map(|batch| batch.expect("a batch")).collect();
        let mut kept = Vec::new();
        for (at, batch) in batches.iter().enumerate() {
            let epoch = batch.header.partition_leader_epoch;
            if at + 1 == batches.len() || epoch > last_epoch {
                kept.extend_from_slice(batch.bytes);
            }
            last_epoch = epoch;
        }
        let file = disk.open(&dir.join(name), OpenMode::ReadWrite).expect("opened");
        file.truncate(0).expect("cut");
        file.write_at(&kept, 0).expect("written");
        for suffix in ["index", "timeindex"] {
            disk.remove_file(&dir.join(name.replace("log", suffix))).expect("removed");
        }
    }
}

/// Replica 0 led in epoch 1 and has two uncommitted records at offset 20. Replica 1 leads in epoch 2 and has a
/// compacted log, which replica 3 has copied; replica 2 is the other follower.
fn compacted_partition() -> Replicas {
    let mut replicas = Replicas::new(4, plain(1));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    for _ in 0..10 {
        replicas.append(0, 2);
    }
    for follower in [1, 2] {
        replicas.catch_up(follower);
    }
    replicas.append(0, 2);
    replicas.become_leader(1, 2, 2, &[1, 2]);
    for follower in [2, 3] {
        replicas.become_follower(follower, 1, 2, 2);
    }
    for _ in 0..30 {
        replicas.append(1, 2);
    }
    replicas.catch_up(2);
    assert_eq!((replicas.end(0), replicas.end(1), replicas.high_watermark(1)), (22, 80, 80));
    let all = replicas.batches(1).len();
    compact(&replicas.each[1].disk);
    replicas.restart(1, 80);
    replicas.become_leader(1, 2, 2, &[1, 2]);
    assert!(replicas.end(1) == 80 && replicas.batches(1).len() < all / 2, "{:?}", replicas.batches(1));
    replicas.catch_up(3);
    replicas
}

#[test]
fn a_follower_copies_gaps_and_keeps_them_after_it_was_killed() {
    let mut replicas = compacted_partition();
    let batches = replicas.batches(1);
    assert_eq!(replicas.batches(3), batches);
    replicas.restart(3, 80);
    replicas.become_follower(3, 1, 2, 2);
    assert_eq!((replicas.batches(3), replicas.end(3)), (batches, 80));
}

#[test]
fn an_old_leader_truncates_its_uncommitted_records_also_for_a_leader_that_copied_a_compacted_log() {
    let mut replicas = compacted_partition();
    replicas.become_leader(3, 3, 3, &[1, 2, 3]);
    replicas.become_follower(0, 3, 3, 3);
    let committed = replicas.batches(0)[..10].to_vec();
    while replicas.end(0) == 22 {
        replicas.round(0).result.expect("applied");
    }
    assert_eq!(replicas.batches(0), committed);
    // The leader cannot know whether its gaps had tombstones, so the follower copies the whole log.
    replicas.catch_up(0);
}

#[test]
fn a_fetch_waits_while_the_high_watermark_is_within_a_gap() {
    let mut replicas = compacted_partition();
    let batches = replicas.batches(1);
    let (before, after) = batches
        .windows(2)
        .map(|pair| (pair[0].0, pair[1].0))
        .find(|(before, after)| after - before > 4)
        .expect("a gap");
    // The checkpoint of the high watermark is older than the compaction.
    replicas.restart(1, before + 1);
    replicas.become_leader(1, 3, 3, &[1, 2]);
    let view = replicas.on(1).view(None).expect("leads");
    assert!(view.read_local(before, 1_000, READ, true).expect("in range").records.is_empty());
    let wait = replicas.on(1).wait_fetch(WaitToken(1), before, view.visible_end(READ), 1, READ);
    assert_eq!(wait, Ok(Waiting::Registered));
    replicas.become_follower(2, 1, 3, 3);
    let woken = replicas.round(2).leader_effects;
    assert!(woken.contains(&PartitionEffect::WakeFetch(WaitToken(1))), "{woken:?}");
    let view = replicas.on(1).view(None).expect("leads");
    let read = view.read_local(before, 1_000, READ, true).expect("in range").records;
    let first = Batches::new(&read).next().expect("a batch").expect("a batch");
    assert_eq!((view.high_watermark(), first.header.next_offset()), (80, after));
}

/// Compacts all that can be compacted.
fn run_cleaner(partition: &mut Partition, now_ms: Timestamp) {
    let mut job = partition.start_maintenance().expect("open");
    if let Some(mut pass) = job.start_cleaning(now_ms, OPTIONS).expect("readable") {
        while pass.run_step().expect("copied") != CleaningStep::Commit
            || job.commit_cleaning(&mut pass).expect("replaced") == CleaningState::Running
        {}
    }
    partition.complete_maintenance(job);
}

#[test]
fn a_record_stays_until_a_later_one_with_its_key_is_fsynced() {
    let compaction = Some(CompactionSettings::default());
    let settings = LogSettings { segment_bytes: 1_000, compaction, ..LogSettings::default() };
    for is_flushed in [false, true] {
        let disk = SimulatedDisk::new(1);
        let log = open_log(&disk, settings.clone());
        // A broker does this for its data folder.
        disk.sync_dir(Path::new("/")).expect("synced");
        let mut partition = Partition::new(partition_id(), LocalBroker::alone(BrokerId(0)), plain(1), log, 0);
        let (replicas, in_sync) = (vec![BrokerId(0)], vec![BrokerId(0)]);
        let leadership = Leadership {
            leader_epoch: 1,
            partition_epoch: 1,
            unclean_epoch: 0,
            input: LeaderInput::Producers,
            ended_epoch: None,
            replicas,
            in_sync,
            hand_over: None,
        };
        partition.become_leader(leadership, MonotonicTime(0)).expect("leads");
        // One batch in each segment.
        for (offset, key) in [b"a", b"b", b"a", b"c"].into_iter().enumerate() {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(NOW, Some(key), Some(&[7; 800]), &[]);
            partition.append(batch.build_validated(), Acks::Leader, None, NOW).expect("appended");
            if offset == 0 || is_flushed {
                let flushed = partition.start_flush().expect("unflushed").run();
                partition.complete_flush(flushed);
            }
        }
        run_cleaner(&mut partition, NOW);
        drop(partition);
        disk.restart(Outage::PowerLossOfAllUnsynced);
        let log = open_log(&disk, settings.clone());
        let (mut next_offset, mut found) = (0, Vec::new());
        while next_offset < log.log_end_offset() {
            let read = log.reader().read(next_offset, 10_000, log.log_end_offset(), true).expect("readable");
            let batches = Batches::new(&read.bytes).map(|batch| batch.expect("whole").header);
            found.extend(batches.filter(|header| header.record_count > 0).map(|header| header.base_offset));
            next_offset = read.next_offset;
        }
        let expected = if is_flushed { vec![1, 2, 3] } else { vec![0] };
        assert_eq!(found, expected, "the first record is needed until the third one is fsynced");
    }
}
