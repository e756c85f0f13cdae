// SPDX-License-Identifier: Apache-2.0
//! The leader of a mirror with a real log: long gaps, restarts, failed writes, and what it refuses.

use odradek_disk::{DiskOperation, Fault};
use odradek_model::{LeaderEpoch, Offset};
use odradek_partition::{Acks, AppendError, LeaderInput, PartitionEffect, ProduceOutcome, WaitToken};
use odradek_records::MirroredBatches;

use crate::harness::{NOW, Replicas, batch, plain, sequenced};

/// Its gap fills more than two segments.
const FAR: Offset = 5 << 30;
const TOKEN: WaitToken = WaitToken(1);

fn mirror() -> Replicas {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.input = LeaderInput::Mirror;
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    replicas
}

/// The response to a fetch from `log_end`, with the first records of one producer at these offsets.
fn response(offsets: &[Offset], log_end: Offset, leader_epoch: LeaderEpoch) -> MirroredBatches {
    let mut records = Vec::new();
    for (sequence, offset) in (0..).zip(offsets) {
        let mut batch = sequenced(sequence);
        batch.assign(*offset, 90, None);
        batch.write_to(&mut records);
    }
    MirroredBatches::from_response(&records, Offset::MAX, log_end, leader_epoch).expect("valid").expect("complete")
}

/// Copies records on broker 0. Returns the offset after them.
fn copy(replicas: &mut Replicas, batches: MirroredBatches) -> Result<Offset, AppendError> {
    let leader = replicas.on(0);
    leader.enqueue_mirrored(TOKEN, batches, NOW)?;
    let job = leader.next_write().expect("the batches are queued");
    let outcome = leader.complete_write(job.run()).0.pop().expect("the request waits");
    outcome.result.map(|(appended, _)| appended.next_offset())
}

#[test]
fn all_replicas_keep_a_long_gap_and_none_takes_it_for_compaction() {
    let mut replicas = mirror();
    assert_eq!(copy(&mut replicas, response(&[0, FAR], 0, 1)).expect("copied"), FAR + 1);
    replicas.catch_up(1);
    let expected = replicas.batches(0);
    assert_eq!((expected.len(), replicas.high_watermark(0)), (7, 0));
    for broker in [0, 1] {
        replicas.restart(broker, 0);
    }
    // Broker 2 is in sync although it lacks the gap, so the new leader must not tell it to start again.
    replicas.elect(1, 2, 2, &[0, 1, 2]);
    for broker in [0, 2] {
        replicas.catch_up(broker);
        assert_eq!(replicas.batches(broker), expected);
        assert_eq!(replicas.on(broker).reader().removal_offset(), 0);
    }
    assert_eq!((replicas.high_watermark(1), replicas.on(1).reader().removal_offset()), (FAR + 1, 0));
}

#[test]
fn a_mirror_and_its_followers_accept_a_batch_that_is_larger_than_a_segment() {
    let mut replicas = mirror();
    let mut records = Vec::new();
    batch(30).write_to(&mut records);
    let batches = MirroredBatches::from_response(&records, 30, 0, 1).expect("valid").expect("complete");
    assert_eq!(copy(&mut replicas, batches).expect("copied"), 30);
    replicas.catch_up(1);
    assert_eq!(replicas.batches(1), [(30, 1)]);
}

#[test]
fn the_mirror_learns_when_its_batches_are_committed() {
    let mut replicas = mirror();
    copy(&mut replicas, response(&[0], 0, 1)).expect("copied");
    let effects: Vec<_> = [1, 2, 1, 2].into_iter().flat_map(|broker| replicas.round(broker).leader_effects).collect();
    assert_eq!(effects, [PartitionEffect::WakeProduce { token: TOKEN, outcome: ProduceOutcome::Committed }]);
}

#[test]
fn a_write_that_fails_in_a_gap_is_continued_there() {
    let mut replicas = mirror();
    let fault = Fault { operation: DiskOperation::Write, path_suffix: ".log".into(), after: 1, times: 1 };
    replicas.each[0].disk.inject(fault);
    copy(&mut replicas, response(&[0, FAR], 0, 1)).expect_err("the second segment cannot be written");
    let log_end = replicas.end(0);
    assert!((2..FAR).contains(&log_end), "{log_end}");
    copy(&mut replicas, response(&[0, FAR], 0, 1)).expect_err("the log ends elsewhere");
    assert_eq!(copy(&mut replicas, response(&[FAR], log_end, 1)).expect("copied"), FAR + 1);
    replicas.catch_up(1);
}

#[test]
fn a_leader_takes_records_only_from_its_input() {
    let mut replicas = mirror();
    let leader = replicas.on(0);
    assert!(matches!(leader.append(batch(1), Acks::Leader, None, NOW), Err(AppendError::Mirrored)));
    assert!(matches!(leader.enqueue(TOKEN, batch(1), Acks::All, None, NOW), Err(AppendError::Mirrored)));
    leader.enqueue_mirrored(TOKEN, response(&[0], 0, 1), NOW).expect("queued");
    leader.enqueue_mirrored(WaitToken(2), response(&[1], 1, 1), NOW).expect_err("one response waits already");

    replicas.input = LeaderInput::Producers;
    let effects = replicas.become_leader(0, 2, 2, &[0, 1, 2]);
    assert!(effects.contains(&PartitionEffect::WakeProduce { token: TOKEN, outcome: ProduceOutcome::NotLeader }));
    for epoch in [1, 2] {
        copy(&mut replicas, response(&[0], 0, epoch)).expect_err("the mirror has ended");
    }
    replicas.append(0, 1);
    assert_eq!(replicas.batches(0), [(1, 2)]);
}
