// SPDX-License-Identifier: Apache-2.0
//! A single replica on a simulated disk: appends, watermarks, flushes, reads, waiting requests and their cost.

use std::path::Path;

use odradek_disk::{DiskOperation, Fault, Resource, Shortage, SimulatedDisk, read_small_file};
use odradek_log::LogSettings;
use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, Offset, Timestamp, TopicSettings};
use odradek_partition::{
    Acks, AppendError, AppendOutcome, Isolation, LeaderInput, Leadership, LeadershipError, ListOffsetsError,
    LocalBroker, MAX_WAITS, OffsetSpec, Partition, PartitionEffect, PartitionSettings, ProduceOutcome, ProduceWait,
    WaitError, WaitToken, Waiting,
};
use odradek_records::{BatchBuilder, BatchOptions, Batches, ValidatedBatch};
use proptest::prelude::*;

use crate::harness::{NOW, sequenced};

const START: MonotonicTime = MonotonicTime(0);

fn batch(records: usize, timestamp: Timestamp) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        builder.append(timestamp, None, Some(b"value"), &[]);
    }
    builder.build_validated()
}

fn leadership(leader_epoch: LeaderEpoch, partition_epoch: i32, replicas: i32, in_sync: i32) -> Leadership {
    Leadership {
        leader_epoch,
        partition_epoch,
        unclean_epoch: 0,
        input: LeaderInput::Producers,
        ended_epoch: None,
        replicas: (0..replicas).map(BrokerId).collect(),
        in_sync: (0..in_sync).map(BrokerId).collect(),
        hand_over: None,
    }
}

const PLAIN: PartitionSettings =
    PartitionSettings { min_insync_replicas: 1, flush_messages: None, unclean_leader_election: false };

/// A replica without a role, and its disk.
fn new_partition(settings: PartitionSettings) -> (Partition, SimulatedDisk) {
    let disk = SimulatedDisk::new(1);
    let log = crate::harness::open_log(&disk, LogSettings::default());
    (Partition::new(crate::harness::partition_id(), LocalBroker::alone(BrokerId(0)), settings, log, 0), disk)
}

fn leading(settings: PartitionSettings) -> (Partition, SimulatedDisk) {
    let (mut partition, disk) = new_partition(settings);
    partition.become_leader(leadership(5, 1, 1, 1), START).expect("leads");
    (partition, disk)
}

/// The leader epochs on the disk, with their start offsets.
fn stored_epochs(disk: &SimulatedDisk) -> Vec<(LeaderEpoch, Offset)> {
    let path = Path::new(crate::harness::LOG_DIR).join("leader-epoch-checkpoint");
    let text =
        String::from_utf8(read_small_file(disk, &path, 1_000).expect("readable").expect("stored")).expect("text");
    let number = |text: &str| text.parse::<i64>().expect("a number");
    let entry = |line: &str| line.split_once(' ').map(|(epoch, start)| (number(epoch) as LeaderEpoch, number(start)));
    text.lines().filter_map(entry).collect()
}

fn append(partition: &mut Partition, records: usize) -> Vec<PartitionEffect> {
    partition.append(batch(records, NOW), Acks::All, None, NOW).expect("appended").1
}

const READ: Isolation = Isolation::ReadUncommitted;

#[test]
fn a_single_replica_commits_its_appends() {
    let (mut partition, _) = leading(PLAIN);
    let (appended, effects) = partition.append(batch(3, NOW), Acks::All, Some(5), NOW).expect("appended");
    assert_eq!((appended.base_offset, appended.last_offset, appended.next_offset()), (0, 2, 3));
    assert!(effects.is_empty());
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (3, 3));
    let wait = partition.wait_produce(WaitToken(1), appended.next_offset());
    assert_eq!(wait, Ok(ProduceWait::Done(ProduceOutcome::Committed)));
    let fetched = partition.view(Some(5)).expect("leads").read_local(1, 10_000, READ, true).expect("read");
    assert_eq!(Batches::new(&fetched.records).flatten().map(|batch| batch.header.base_offset).collect::<Vec<_>>(), [0]);
    assert_eq!((fetched.high_watermark, fetched.last_stable_offset, fetched.log_start_offset), (3, 3, 0));
}

#[test]
fn requests_need_the_leader_and_its_epoch() {
    let (mut partition, disk) = new_partition(PLAIN);
    assert!(matches!(partition.view(None), Err(LeadershipError::NotLeader)));
    partition.become_leader(leadership(5, 1, 1, 1), START).expect("leads");
    assert_eq!(partition.view(Some(4)).err(), Some(LeadershipError::Fenced { requested: 4, current: 5 }));
    assert_eq!(partition.view(Some(6)).err(), Some(LeadershipError::Unknown { requested: 6, current: 5 }));
    let refused = partition.append(batch(1, NOW), Acks::Leader, Some(4), NOW).expect_err("fenced");
    assert!(matches!(refused, AppendError::Leadership(LeadershipError::Fenced { .. })));
    append(&mut partition, 2);
    partition.become_leader(leadership(7, 2, 1, 1), START).expect("leads");
    append(&mut partition, 2);
    assert_eq!(stored_epochs(&disk), [(5, 0), (7, 2)]);
    assert_eq!(partition.epoch_end(5, Some(7)), Ok(Some((5, 2))));
    assert_eq!(partition.epoch_end(6, None), Ok(Some((5, 2))));
    assert_eq!(partition.epoch_end(7, None), Ok(Some((7, 4))));
    assert_eq!(partition.epoch_end(8, None), Ok(None));
    assert_eq!(partition.epoch_end(-1, None), Ok(None));
    // Older metadata changes nothing, and the same leader epoch with another ISR is the same leadership.
    partition.become_leader(leadership(6, 9, 1, 1), START).expect("ignored");
    assert_eq!(partition.leadership().map(|leadership| leadership.leader_epoch), Some(7));
    partition.become_leader(leadership(7, 3, 2, 1), START).expect("leads on");
    assert_eq!(stored_epochs(&disk).len(), 2);
    partition.become_leaderless();
    assert!(matches!(partition.view(Some(7)), Err(LeadershipError::NotLeader)));
}

#[test]
fn a_replica_with_a_failed_log_does_not_lead() {
    let (mut partition, disk) = leading(PLAIN);
    append(&mut partition, 1);
    disk.inject(Fault { operation: DiskOperation::Sync, path_suffix: ".log".into(), after: 0, times: 1 });
    assert!(partition.start_flush().expect("unflushed records").run().is_err());
    assert!(partition.become_leader(leadership(6, 2, 1, 1), START).is_err());
    assert!(matches!(partition.view(None), Err(LeadershipError::NotLeader)));
}

#[test]
fn a_leader_appends_nothing_before_its_epoch_is_stored() {
    let (mut partition, disk) = leading(PLAIN);
    let path_suffix = "leader-epoch-checkpoint".to_owned();
    disk.inject(Fault { operation: DiskOperation::Write, path_suffix, after: 0, times: 1 });
    assert!(partition.append(batch(1, NOW), Acks::All, None, NOW).is_err());
    append(&mut partition, 1);
    assert_eq!((partition.log_end_offset(), stored_epochs(&disk)), (1, vec![(5, 0)]));
}

#[test]
fn too_few_in_sync_replicas_refuse_appends_and_stop_the_high_watermark() {
    let settings = PartitionSettings { min_insync_replicas: 2, ..PLAIN };
    // With one replica the effective minimum is one.
    let (mut partition, _) = leading(settings);
    append(&mut partition, 1);
    assert_eq!(partition.high_watermark(), 1);
    // With one of two replicas in sync, `acks=all` is refused and records with `acks=1` stay invisible.
    partition.become_leader(leadership(5, 2, 2, 1), START).expect("leads on");
    let refused = partition.append(batch(1, NOW), Acks::All, None, NOW).expect_err("refused");
    assert!(matches!(refused, AppendError::NotEnoughReplicas { in_sync: 1, required: 2 }));
    partition.append(batch(1, NOW), Acks::Leader, None, NOW).expect("acks=1 is taken");
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (1, 2));
    assert_eq!(partition.wait_fetch(WaitToken(1), 1, 1, 1, READ), Ok(Waiting::Registered));
    let effects = partition.update_settings(&TopicSettings::default());
    assert_eq!(effects, [PartitionEffect::WakeFetch(WaitToken(1))]);
    assert_eq!(partition.high_watermark(), 2);
}

#[test]
fn with_flush_messages_1_only_flushed_records_are_acknowledged() {
    let (mut partition, _) = leading(PartitionSettings { flush_messages: Some(1), ..PLAIN });
    assert_eq!(append(&mut partition, 2), [PartitionEffect::Flush]);
    assert_eq!(partition.high_watermark(), 0);
    assert_eq!(partition.wait_produce(WaitToken(1), 2), Ok(ProduceWait::Registered));
    let first = partition.start_flush().expect("unflushed records");
    assert!(partition.start_flush().is_none(), "one at a time");
    // Group commit: appends during a flush wait for the next one.
    assert_eq!(append(&mut partition, 3), []);
    assert_eq!(partition.wait_produce(WaitToken(2), 5), Ok(ProduceWait::Registered));
    assert_eq!(first.up_to(), 2);
    let result = first.run();
    let committed =
        |token| PartitionEffect::WakeProduce { token: WaitToken(token), outcome: ProduceOutcome::Committed };
    assert_eq!(partition.complete_flush(result), [PartitionEffect::Flush, committed(1)]);
    assert_eq!((partition.high_watermark(), partition.recovery_point()), (2, 2));
    let second = partition.start_flush().expect("unflushed records");
    let result = second.run();
    assert_eq!(partition.complete_flush(result), [committed(2)]);
    assert_eq!(partition.high_watermark(), 5);
}

#[test]
fn with_larger_flush_messages_acknowledgements_do_not_wait_for_the_flush() {
    let (mut partition, _) = leading(PartitionSettings { flush_messages: Some(3), ..PLAIN });
    assert_eq!(append(&mut partition, 2), []);
    assert_eq!(append(&mut partition, 1), [PartitionEffect::Flush]);
    assert_eq!(partition.high_watermark(), 3);
    let job = partition.start_flush().expect("unflushed records");
    let result = job.run();
    assert_eq!(partition.complete_flush(result), []);
    assert_eq!(append(&mut partition, 2), []);
}

#[test]
fn closed_segments_are_flushed_in_the_background() {
    let (mut partition, _) = leading(PLAIN);
    assert_eq!(append(&mut partition, 1), []);
    // The next append does not fit into the segment.
    partition.update_settings(&TopicSettings { segment_bytes: 1, ..TopicSettings::default() });
    assert_eq!(append(&mut partition, 1), [PartitionEffect::Flush]);
    let job = partition.start_flush().expect("unflushed records");
    partition.update_settings(&TopicSettings::default());
    assert_eq!(append(&mut partition, 1), [], "one at a time");
    assert_eq!(partition.complete_flush(job.run()), []);
    assert_eq!((partition.high_watermark(), partition.recovery_point()), (3, 2));
}

#[test]
fn a_flush_that_cannot_open_a_file_is_retried() {
    let (mut partition, disk) = leading(PartitionSettings { flush_messages: Some(1), ..PLAIN });
    append(&mut partition, 1);
    disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after: 0, times: 1 }));
    for high_watermark in [0, 1] {
        let result = partition.start_flush().expect("unflushed records").run();
        partition.complete_flush(result);
        assert_eq!(partition.high_watermark(), high_watermark);
    }
}

#[test]
fn a_failed_flush_closes_the_replica() {
    let (mut partition, disk) = leading(PartitionSettings { flush_messages: Some(1), ..PLAIN });
    append(&mut partition, 1);
    assert_eq!(partition.wait_produce(WaitToken(1), 1), Ok(ProduceWait::Registered));
    assert_eq!(partition.wait_fetch(WaitToken(2), 0, 0, 1, READ), Ok(Waiting::Registered));
    let job = partition.start_flush().expect("unflushed records");
    disk.inject(Fault { operation: DiskOperation::Sync, path_suffix: ".log".into(), after: 0, times: 1 });
    let result = job.run();
    let outcome = ProduceOutcome::StorageFailed;
    let expected =
        [PartitionEffect::WakeFetch(WaitToken(2)), PartitionEffect::WakeProduce { token: WaitToken(1), outcome }];
    assert_eq!(partition.complete_flush(result), expected);
    assert_eq!(partition.high_watermark(), 0);
    assert_eq!(partition.wait_produce(WaitToken(3), 1), Ok(ProduceWait::Done(outcome)));
    assert!(matches!(partition.view(None), Err(LeadershipError::Closed)));
    assert!(partition.start_flush().is_none(), "a failed flush is not retried");
}

#[test]
fn a_failed_append_changes_nothing() {
    let (mut partition, disk) = leading(PLAIN);
    append(&mut partition, 1);
    disk.set_capacity(Some(0));
    let refused = partition.append(batch(1, NOW), Acks::All, None, NOW).expect_err("disk full");
    assert!(matches!(refused, AppendError::Log(odradek_log::AppendError::Disk(error)) if error.is_no_space()));
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (1, 1));
}

#[test]
fn batches_that_arrive_during_a_write_are_written_together_afterwards() {
    let (mut partition, disk) = leading(PLAIN);
    let enqueue = |partition: &mut Partition, token, sequence| {
        partition.enqueue(WaitToken(token), sequenced(sequence), Acks::All, None, NOW).expect("queued");
    };
    enqueue(&mut partition, 1, 0);
    let first = partition.next_write().expect("no other write runs");
    // The third batch repeats the second, which is not written yet.
    for (token, sequence) in [(2, 1), (3, 1), (4, 2)] {
        enqueue(&mut partition, token, sequence);
    }
    assert!(partition.next_write().is_none(), "one at a time");
    let first = first.run();
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (0, 0), "the write is not complete");
    assert_eq!(partition.wait_fetch(WaitToken(9), 0, 0, 1, READ), Ok(Waiting::Registered));
    let offsets = |outcomes: Vec<AppendOutcome>| {
        let offset = |outcome: AppendOutcome| {
            let (appended, committed) = outcome.result.expect("appended");
            assert_eq!(committed, Some(ProduceOutcome::Committed));
            (outcome.token.0, appended.base_offset, appended.duplicate)
        };
        outcomes.into_iter().map(offset).collect::<Vec<_>>()
    };
    let (outcomes, effects) = partition.complete_write(first);
    assert_eq!(
        (offsets(outcomes.into_vec()), effects),
        (vec![(1, 0, false)], vec![PartitionEffect::WakeFetch(WaitToken(9))])
    );
    let writes = disk.counts().writes;
    let rest = partition.next_write().expect("queued batches").run();
    assert_eq!(disk.counts().writes, writes + 1);
    let (outcomes, _) = partition.complete_write(rest);
    assert_eq!(offsets(outcomes.into_vec()), [(2, 1, false), (3, 1, true), (4, 2, false)]);
    assert_eq!((partition.high_watermark(), partition.waiting()), (3, 0));
}

#[test]
fn a_failed_write_refuses_what_is_queued_behind_it() {
    let (mut partition, disk) = leading(PLAIN);
    let enqueue = |partition: &mut Partition, sequence: i32, acks| {
        let token = WaitToken(sequence as u64);
        partition.enqueue(token, sequenced(sequence), acks, None, NOW).expect("queued");
    };
    enqueue(&mut partition, 0, Acks::All);
    enqueue(&mut partition, 1, Acks::Leader);
    let job = partition.next_write().expect("no other write runs");
    enqueue(&mut partition, 2, Acks::All);
    disk.set_capacity(Some(0));
    let (outcomes, effects) = partition.complete_write(job.run());
    disk.set_capacity(None);
    assert!(matches!(&outcomes[..], [AppendOutcome { token: WaitToken(0), result: Err(_) }]), "{outcomes:?}");
    let outcome = ProduceOutcome::StorageFailed;
    let refused = |token| PartitionEffect::WakeProduce { token: WaitToken(token), outcome };
    assert_eq!(effects, [refused(1), refused(2)]);
    assert!(partition.next_write().is_none());
    assert_eq!((partition.log_end_offset(), partition.waiting()), (0, 0));
    // The producer starts again with its first batch, which counts as new.
    let (appended, _) = partition.append(sequenced(0), Acks::All, None, NOW).expect("there is space again");
    assert!(!appended.duplicate);
    assert!(partition.append(sequenced(2), Acks::All, None, NOW).is_err(), "a gap");
}

#[test]
fn a_change_of_role_refuses_queued_batches_and_keeps_the_running_write() {
    let (mut partition, _) = leading(PLAIN);
    partition.enqueue(WaitToken(1), sequenced(0), Acks::Leader, None, NOW).expect("queued");
    let job = partition.next_write().expect("no other write runs");
    partition.enqueue(WaitToken(2), sequenced(1), Acks::Leader, Some(5), NOW).expect("queued");
    let outcome = ProduceOutcome::NotLeader;
    assert_eq!(partition.become_leaderless(), [PartitionEffect::WakeProduce { token: WaitToken(2), outcome }]);
    let (outcomes, _) = partition.complete_write(job.run());
    assert!(outcomes[0].result.is_ok());
    assert!(partition.next_write().is_none());
    assert_eq!(partition.log_end_offset(), 1);
}

#[test]
fn a_batch_is_refused_before_the_append_if_too_many_requests_wait() {
    let (mut partition, _) = leading(PLAIN);
    partition.become_leader(leadership(5, 2, 2, 2), START).expect("leads on");
    for token in 0..MAX_WAITS as u64 {
        partition.enqueue(WaitToken(token), sequenced(token as i32), Acks::All, None, NOW).expect("queued");
    }
    let one_more = sequenced(MAX_WAITS as i32);
    let refused = partition.enqueue(WaitToken(u64::MAX), one_more.clone(), Acks::All, None, NOW);
    assert!(matches!(refused, Err(AppendError::Wait(WaitError::TooMany))), "{refused:?}");
    let job = partition.next_write().expect("no other write runs");
    let (outcomes, _) = partition.complete_write(job.run());
    assert!(outcomes.iter().all(|outcome| matches!(outcome.result, Ok((_, None)))), "the follower has nothing yet");
    assert_eq!(partition.log_end_offset(), MAX_WAITS as Offset, "the refused batch is not in the log");
    // A request that has ended makes room, and its batch is repeated.
    assert!(partition.cancel(WaitToken(3)));
    partition.enqueue(WaitToken(u64::MAX), one_more, Acks::All, None, NOW).expect("queued");
}

#[test]
fn a_repeated_batch_gets_its_first_offsets() {
    let (mut partition, _) = leading(PLAIN);
    let options = BatchOptions::idempotent(1, 0, 0);
    let build = || {
        let mut builder = BatchBuilder::new(options);
        builder.append(NOW, None, None, &[]).append(NOW, None, None, &[]);
        builder.build_validated()
    };
    let (first, _) = partition.append(build(), Acks::All, None, NOW).expect("appended");
    append(&mut partition, 4);
    let (again, effects) = partition.append(build(), Acks::All, None, NOW).expect("known");
    assert!(again.duplicate && !first.duplicate && effects.is_empty());
    assert_eq!((again.base_offset, again.last_offset, again.next_offset()), (0, 1, 2));
    assert_eq!(partition.log_end_offset(), 6);
}

#[test]
fn reads_stay_within_the_log() {
    let (mut partition, _) = leading(PLAIN);
    for _ in 0..5 {
        append(&mut partition, 2);
    }
    partition.advance_log_start(4).expect("committed");
    partition.advance_log_start(11).expect("ignored: not committed");
    let view = partition.view(None).expect("leads");
    let out_of_range = |offset| odradek_log::ReadError::OffsetOutOfRange { offset, start: 4, end: 10 };
    for offset in [-1, 0, 3, 11] {
        let error = view.read_local(offset, 1_000, READ, true).expect_err("out of range");
        assert_eq!(error.to_string(), out_of_range(offset).to_string());
    }
    assert!(view.read_local(10, 1_000, READ, true).expect("the end").records.is_empty());
    let one = view.read_local(5, 1, READ, true).expect("one batch");
    assert_eq!(Batches::new(&one.records).flatten().map(|batch| batch.header.base_offset).collect::<Vec<_>>(), [4]);
    assert!(view.read_local(5, 1, READ, false).expect("none fits").records.is_empty());
    assert_eq!(one.log_start_offset, 4);
}

#[test]
fn offsets_are_listed_by_time_and_position() {
    let (mut partition, _) = leading(PLAIN);
    for (records, timestamp) in [(1, NOW), (2, NOW + 50), (1, NOW + 20)] {
        partition.append(batch(records, timestamp), Acks::All, None, NOW).expect("appended");
    }
    partition.advance_log_start(1).expect("committed");
    let view = partition.view(None).expect("leads");
    let list = |spec| {
        let listed = view.list_offset(spec, READ).expect("listed");
        (listed.offset, listed.timestamp, listed.leader_epoch)
    };
    assert_eq!(list(OffsetSpec::Latest), (4, -1, Some(5)));
    assert_eq!(list(OffsetSpec::Earliest), (1, -1, Some(5)));
    assert_eq!(list(OffsetSpec::EarliestLocal), (1, -1, Some(5)));
    assert_eq!(list(OffsetSpec::LatestTiered), (-1, -1, None));
    assert_eq!(list(OffsetSpec::EarliestPendingUpload), (-1, -1, None));
    assert_eq!(list(OffsetSpec::MaxTimestamp), (1, NOW + 50, Some(5)));
    assert_eq!(list(OffsetSpec::AtTime(NOW + 1)), (1, NOW + 50, Some(5)));
    assert_eq!(list(OffsetSpec::AtTime(NOW + 51)), (-1, -1, None));
}

#[test]
fn a_new_leader_returns_no_end_offset_until_its_log_is_committed() {
    let (mut partition, _) = new_partition(PartitionSettings { min_insync_replicas: 2, ..PLAIN });
    partition.become_leader(leadership(1, 1, 2, 1), START).expect("leads");
    partition.append(batch(3, NOW), Acks::Leader, None, NOW).expect("acks=1");
    partition.become_leader(leadership(2, 2, 2, 1), START).expect("leads");
    let view = partition.view(None).expect("leads");
    assert!(matches!(view.list_offset(OffsetSpec::Latest, READ), Err(ListOffsetsError::NotAvailable)));
    assert!(matches!(view.list_offset(OffsetSpec::AtTime(1), READ), Err(ListOffsetsError::NotAvailable)));
    assert_eq!(view.list_offset(OffsetSpec::Earliest, READ).expect("known").offset, 0);
    assert!(view.read_local(1, 1_000, READ, true).expect("nothing visible").records.is_empty());
}

#[test]
fn records_appended_between_read_and_wait_are_not_missed() {
    let (mut partition, _) = leading(PLAIN);
    let seen = partition.view(None).expect("leads").visible_end(READ);
    append(&mut partition, 1);
    assert_eq!(partition.wait_fetch(WaitToken(1), 0, seen, 1, READ), Ok(Waiting::Ready));
    assert_eq!(partition.wait_fetch(WaitToken(1), 0, seen, 1_000, READ), Ok(Waiting::Ready));
    assert_eq!(partition.wait_fetch(WaitToken(1), 1, 1, 1, READ), Ok(Waiting::Registered));
    assert_eq!(append(&mut partition, 1), [PartitionEffect::WakeFetch(WaitToken(1))]);
    assert!(!partition.cancel(WaitToken(1)));
}

#[test]
fn fetches_wait_for_min_bytes() {
    let (mut partition, _) = leading(PLAIN);
    let size = batch(1, NOW).size_bytes() as u64;
    assert_eq!(partition.wait_fetch(WaitToken(1), 0, 0, 2 * size + 1, READ), Ok(Waiting::Registered));
    assert_eq!(partition.wait_fetch(WaitToken(2), 0, 0, 2 * size, READ), Ok(Waiting::Registered));
    assert_eq!(append(&mut partition, 1), []);
    assert_eq!(append(&mut partition, 1), [PartitionEffect::WakeFetch(WaitToken(2))]);
    assert_eq!(append(&mut partition, 1), [PartitionEffect::WakeFetch(WaitToken(1))]);
}

#[test]
fn closing_wakes_all_requests_and_refuses_new_ones() {
    let (mut partition, _) = leading(PartitionSettings { flush_messages: Some(1), ..PLAIN });
    append(&mut partition, 1);
    partition.wait_fetch(WaitToken(1), 0, 0, 1, READ).expect("registered");
    partition.wait_fetch(WaitToken(2), 0, 0, 500, READ).expect("registered");
    partition.wait_produce(WaitToken(3), 1).expect("registered");
    let outcome = ProduceOutcome::NotLeader;
    let expected = [
        PartitionEffect::WakeFetch(WaitToken(1)),
        PartitionEffect::WakeFetch(WaitToken(2)),
        PartitionEffect::WakeProduce { token: WaitToken(3), outcome },
    ];
    assert_eq!(partition.close(), expected);
    assert_eq!(partition.waiting(), 0);
    assert_eq!(partition.wait_fetch(WaitToken(4), 0, 0, 1, READ), Ok(Waiting::Ready));
    assert_eq!(partition.wait_produce(WaitToken(5), 1), Ok(ProduceWait::Done(outcome)));
    assert!(matches!(
        partition.append(batch(1, NOW), Acks::All, None, NOW),
        Err(AppendError::Leadership(LeadershipError::Closed))
    ));
    assert!(partition.become_leader(leadership(9, 9, 1, 1), START).expect("ignored").is_empty());
    partition.close_log().expect("closed");
}

#[test]
fn a_closed_replica_deletes_nothing() {
    let (mut partition, _) = leading(PLAIN);
    append(&mut partition, 5);
    partition.close();
    partition.advance_log_start(3).expect("ignored: the folder may be another topic's");
    assert!(!partition.apply_retention(NOW).expect("ignored"));
    assert_eq!(partition.log_start_offset(), 0);
}

#[test]
fn a_running_flush_is_known_until_it_is_completed() {
    let (mut partition, _) = leading(PartitionSettings { flush_messages: Some(1), ..PLAIN });
    append(&mut partition, 1);
    let job = partition.start_flush().expect("unflushed records");
    partition.close();
    assert!(partition.is_flushing() && partition.start_flush().is_none());
    partition.complete_flush(job.run());
    assert!(!partition.is_flushing());
    partition.close_log().expect("closed");
}

/// Compares the fastest append with and without waiting requests. Other load on the machine does not change a minimum.
#[test]
fn waiting_fetches_do_not_slow_down_appends() {
    let fastest_append = |waits: u64| {
        let (mut partition, _) = leading(PLAIN);
        for token in 0..waits {
            // They want more bytes than will be appended, so none is woken.
            partition.wait_fetch(WaitToken(token), 0, 0, 1 << 40, READ).expect("registered");
        }
        let durations = (0..2_000).map(|_| {
            #[allow(clippy::disallowed_methods, reason = "a measurement")]
            let start = std::time::Instant::now();
            assert!(append(&mut partition, 1).is_empty());
            start.elapsed()
        });
        durations.min().expect("appended")
    };
    let (without, with) = (fastest_append(0), fastest_append(10_000));
    // A linear search would take 10,000 more steps.
    assert!(with < without * 5, "{without:?} without, {with:?} with");
}

#[derive(Clone, Debug)]
enum Step {
    Append { records: usize },
    Fetch { back: i64, wanted: u64, stale: bool },
    Produce { back: i64 },
    Flush,
    Cancel(prop::sample::Index),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (1..4usize).prop_map(|records| Step::Append { records }),
        (0..4i64, 0..600u64, any::<bool>()).prop_map(|(back, wanted, stale)| Step::Fetch { back, wanted, stale }),
        (0..3i64).prop_map(|back| Step::Produce { back }),
        Just(Step::Flush),
        any::<prop::sample::Index>().prop_map(Step::Cancel),
    ]
}

proptest! {
    /// A waiting request is woken exactly when the high watermark satisfies it.
    #[test]
    fn requests_are_woken_neither_late_nor_early(
        steps in proptest::collection::vec(step(), 1..80),
        flush in prop_oneof![Just(None), Just(Some(1)), Just(Some(4))],
    ) {
        let (mut partition, _) = leading(PartitionSettings { flush_messages: flush, ..PLAIN });
        let mut appended: Vec<(Offset, u64)> = Vec::new();
        let mut produces: Vec<(WaitToken, Offset)> = Vec::new();
        let mut fetches: Vec<(WaitToken, Offset, u64)> = Vec::new();
        let mut seen_before = 0;
        let mut flush_due = false;
        for (number, step) in steps.into_iter().enumerate() {
            let token = WaitToken(number as u64);
            let before = partition.high_watermark();
            let mut effects = Vec::new();
            match step {
                Step::Append { records } => {
                    effects = append(&mut partition, records);
                    appended.push((partition.log_end_offset(), batch(records, NOW).size_bytes() as u64));
                }
                Step::Flush => {
                    if let Some(job) = partition.start_flush() {
                        let result = job.run();
                        flush_due = false;
                        effects = partition.complete_flush(result);
                    }
                }
                Step::Fetch { back, wanted, stale } => {
                    let seen = if stale { seen_before } else { before };
                    let offset = (partition.log_end_offset() - back).max(0);
                    match partition.wait_fetch(token, offset, seen, wanted, READ).expect("registered") {
                        Waiting::Ready => prop_assert!(before > seen.max(offset)),
                        Waiting::Registered => {
                            prop_assert!(before <= seen.max(offset));
                            fetches.push((token, offset.max(seen), if offset > before { 1 } else { wanted }));
                        }
                    }
                }
                Step::Produce { back } => {
                    let required = (partition.log_end_offset() - back).max(1);
                    match partition.wait_produce(token, required).expect("registered") {
                        ProduceWait::Done(outcome) => {
                            prop_assert_eq!(outcome, ProduceOutcome::Committed);
                            prop_assert!(before >= required);
                        }
                        ProduceWait::Registered => produces.push((token, required)),
                    }
                }
                Step::Cancel(index) => {
                    if !produces.is_empty() {
                        let (token, _) = produces.swap_remove(index.index(produces.len()));
                        prop_assert!(partition.cancel(token));
                    }
                }
            }
            let after = partition.high_watermark();
            prop_assert!(after >= before && after <= partition.log_end_offset());
            if flush == Some(1) {
                prop_assert!(after <= partition.recovery_point(), "only flushed records are visible");
            }
            let visible: u64 = appended.iter()
                .filter(|(next, _)| (before + 1..=after).contains(next)).map(|(_, size)| size).sum();
            let outcome = ProduceOutcome::Committed;
            let mut expected: Vec<_> = produces.iter().filter(|(_, required)| *required <= after)
                .map(|(token, _)| PartitionEffect::WakeProduce { token: *token, outcome }).collect();
            produces.retain(|(_, required)| *required > after);
            fetches.retain_mut(|(token, offset, wanted)| {
                let due = if *wanted <= 1 { after > *offset } else { visible >= *wanted };
                if due {
                    expected.push(PartitionEffect::WakeFetch(*token));
                } else if *wanted > 1 {
                    *wanted = (*wanted - visible).max(1);
                    // A wait for bytes remains one when few bytes are missing: its offset is set below all records.
                    if *wanted == 1 {
                        *offset = after;
                    }
                }
                !due
            });
            flush_due |= effects.contains(&PartitionEffect::Flush);
            effects.retain(|effect| *effect != PartitionEffect::Flush);
            let order = |effect: &PartitionEffect| match effect {
                PartitionEffect::WakeFetch(token) | PartitionEffect::WakeProduce { token, .. } => *token,
                other => panic!("unexpected effect: {other:?}"),
            };
            effects.sort_by_key(order);
            expected.sort_by_key(order);
            prop_assert_eq!(effects, expected);
            prop_assert_eq!(partition.waiting(), produces.len() + fetches.len());
            if flush == Some(1) && after < partition.log_end_offset() {
                prop_assert!(flush_due, "a flush is requested for unflushed records");
            }
            seen_before = before;
        }
    }
}
