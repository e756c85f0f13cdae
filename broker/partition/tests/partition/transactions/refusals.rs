// SPDX-License-Identifier: Apache-2.0
//! A batch of a producer without state never overtakes a refused one, and such a producer can always go on.

use odradek_disk::{DiskOperation, Fault};
use odradek_model::MonotonicTime;
use odradek_partition::{Acks, AppendError, BatchSequence, EarlyRefusals, Partition, TransactionRefusal, WaitToken};
use odradek_records::{BatchBuilder, BatchOptions, ValidatedBatch};

use crate::harness::{NOW, Replicas, plain, sequenced};
use crate::transactions::{PRODUCER, leading, send, transactional, write};

/// The offset of a batch, or the code of its error.
fn produce(partition: &mut Partition, sequence: i32, acks: Acks) -> Result<i64, i16> {
    let code = |error| match error {
        AppendError::Leadership(_) => 6,
        AppendError::NotEnoughReplicas { .. } | AppendError::FirstSequenceUnconfirmed { .. } => 19,
        AppendError::Log(odradek_log::AppendError::OutOfOrderSequence { .. }) => 45,
        AppendError::Log(odradek_log::AppendError::Disk(_)) => 56,
        other => panic!("{other}"),
    };
    partition.enqueue(WaitToken(sequence as u64), sequenced(sequence), acks, None, NOW).map_err(code)?;
    let job = partition.next_write().expect("the batch is queued");
    let outcome = partition.complete_write(job.run()).0.pop().expect("an outcome");
    outcome.result.map(|(appended, _)| appended.base_offset).map_err(code)
}

fn produce_all<const N: usize>(partition: &mut Partition, sequences: [i32; N]) -> [Result<i64, i16>; N] {
    sequences.map(|sequence| produce(partition, sequence, Acks::Leader))
}

/// Broker 0 is the first leader of a new partition, and alone in the ISR.
fn new_partition(min_insync_replicas: i32) -> Replicas {
    let mut replicas = Replicas::new(2, plain(min_insync_replicas));
    replicas.elect(0, 0, 0, &[0]);
    replicas
}

#[test]
fn the_first_leader_accepts_any_sequence() {
    assert_eq!(produce_all(new_partition(1).on(0), [7, 8]), [Ok(0), Ok(1)]);
}

#[test]
fn even_the_first_leader_lets_a_transaction_retry_its_oldest_batch() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    let check = send(partition, 1, transactional(PRODUCER, 1)).expect("a check");
    assert!(partition.complete_transaction_check(&check, Ok(())).refused.is_empty());
    let job = partition.next_write().expect("the batch is queued");
    let result = partition.complete_write(job.run()).0.pop().expect("an outcome").result;
    assert!(matches!(result, Err(AppendError::FirstSequenceUnconfirmed { sequence: 1, .. })), "{result:?}");
    assert_eq!(send(partition, 2, transactional(PRODUCER, 0)), None);
    assert_eq!(send(partition, 3, transactional(PRODUCER, 1)), None);
    assert_eq!(write(partition), [(2, Some(0)), (3, Some(1))]);
}

#[test]
fn a_batch_that_the_coordinator_has_not_confirmed_is_not_overtaken() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    let check = send(partition, 1, transactional(PRODUCER, 0)).expect("a check");
    let completed = partition.complete_transaction_check(&check, Err(TransactionRefusal::CoordinatorUnavailable));
    assert_eq!(completed.refused.len(), 1);
    let check = send(partition, 2, transactional(PRODUCER, 1)).expect("a check");
    assert!(partition.complete_transaction_check(&check, Ok(())).refused.is_empty());
    let job = partition.next_write().expect("the batch is queued");
    let result = partition.complete_write(job.run()).0.pop().expect("an outcome").result;
    assert!(
        matches!(result, Err(AppendError::Log(odradek_log::AppendError::OutOfOrderSequence { expected: 0, .. }))),
        "{result:?}"
    );
    assert_eq!(send(partition, 3, transactional(PRODUCER, 0)), None);
    assert_eq!(send(partition, 4, transactional(PRODUCER, 1)), None);
    assert_eq!(write(partition), [(3, Some(0)), (4, Some(1))]);
}

#[test]
fn a_batch_that_could_not_be_written_is_not_overtaken() {
    for first in [0, 50] {
        let mut replicas = new_partition(1);
        let fault = Fault { operation: DiskOperation::Write, path_suffix: ".log".to_owned(), after: 0, times: 2 };
        replicas.each[0].disk.inject(fault);
        let results = produce_all(replicas.on(0), [0, 1, 0, 1, 0, 1].map(|sequence| first + sequence));
        assert_eq!(results, [Err(56), Err(45), Err(56), Err(45), Ok(0), Ok(1)]);
    }
}

#[test]
fn a_batch_without_enough_replicas_is_not_overtaken_until_the_refusal_expires() {
    let mut replicas = new_partition(2);
    assert_eq!(produce(replicas.on(0), 0, Acks::All), Err(19));
    assert_eq!(produce_all(replicas.on(0), [1, 1]), [Err(45), Err(45)]);
    replicas.pass(600_000);
    let now = replicas.now;
    replicas.on(0).tick(now);
    assert_eq!(produce_all(replicas.on(0), [1]), [Ok(0)]);
}

#[test]
fn a_batch_that_arrived_before_the_leadership_is_not_overtaken() {
    let mut replicas = new_partition(1);
    assert_eq!(produce_all(replicas.on(1), [0]), [Err(6)]);
    replicas.pass(10);
    replicas.elect(1, 1, 1, &[1]);
    assert_eq!(produce_all(replicas.on(1), [1, 0, 1]), [Err(45), Ok(0), Ok(1)]);
}

#[test]
fn a_new_leader_lets_a_producer_without_state_retry_its_oldest_batch() {
    // The old leader has got 0, has got 50, or has got nothing and the state of the producer has expired.
    for oldest in [0, 50, 51] {
        let mut replicas = new_partition(1);
        replicas.elect(1, 1, 1, &[1]);
        let sent = if oldest == 0 { 1 } else { 51 };
        let results = produce_all(replicas.on(1), [sent, sent + 1, oldest, oldest + 1]);
        assert_eq!(results, [Err(19), Err(19), Ok(0), Ok(1)]);
    }
}

#[test]
fn a_queued_batch_is_not_taken_for_a_retry_when_its_successor_is_rejected() {
    // The producer has sent 50 to the old leader.
    let mut replicas = new_partition(2);
    replicas.elect(1, 1, 1, &[1]);
    let partition = replicas.on(1);
    partition.enqueue(WaitToken(51), sequenced(51), Acks::Leader, None, NOW).expect("queued");
    assert_eq!(produce(partition, 52, Acks::All), Err(19));
    let job = partition.next_write().expect("the batch is queued");
    let result = partition.complete_write(job.run()).0.pop().expect("an outcome").result;
    assert!(matches!(result, Err(AppendError::FirstSequenceUnconfirmed { sequence: 51, .. })), "{result:?}");
    assert_eq!(produce_all(partition, [50, 51, 52]), [Ok(0), Ok(1), Ok(2)]);
}

/// Rejects a batch either before it reaches the partition, or because the ISR is too small.
fn reject(replicas: &mut Replicas, sequence: i32, is_early: bool) {
    if is_early {
        let (mut early, now) = (EarlyRefusals::default(), replicas.now);
        let batch = BatchSequence::of(sequenced(sequence).header()).expect("a sequence number");
        assert!(early.record(1, batch, now));
        replicas.on(0).add_early_refusal(early.take(1, batch, None, now).expect("recorded"));
    } else {
        assert_eq!(produce(replicas.on(0), sequence, Acks::All), Err(19));
    }
}

#[test]
fn a_rejection_outlasts_the_producer_state_however_the_writes_are_joined() {
    const TWO_DAYS_MS: i64 = 48 * 3_600_000;
    // Bit n says that batch n is rejected, or that a write follows it. A write always follows the last batch.
    let patterns = (1..16_i32).flat_map(|rejections| (8..16_i32).map(move |writes| (rejections, writes)));
    for (rejections, writes) in patterns {
        for (is_early, is_retry) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut replicas = new_partition(2);
            if is_retry {
                reject(&mut replicas, 0, is_early);
            }
            for sequence in 0..4_i32 {
                if rejections & (1 << sequence) == 0 {
                    let token = WaitToken(sequence as u64);
                    replicas.on(0).enqueue(token, sequenced(sequence), Acks::Leader, None, NOW).expect("queued");
                } else {
                    reject(&mut replicas, sequence, is_early);
                }
                if writes & (1 << sequence) != 0
                    && let Some(job) = replicas.on(0).next_write()
                {
                    let _ = replicas.on(0).complete_write(job.run());
                }
            }
            let mut job = replicas.on(0).start_maintenance().expect("open");
            let _ = job.apply_retention(NOW + TWO_DAYS_MS).expect("the producer expires");
            replicas.on(0).complete_maintenance(job);
            let oldest = i32::try_from(rejections.trailing_zeros()).expect("below 4");
            assert_eq!(
                produce_all(replicas.on(0), [4, oldest]),
                [Err(45), Ok(i64::from(oldest))],
                "rejections {rejections:04b}, writes {writes:04b}, early {is_early}, retry {is_retry}"
            );
        }
    }
}

#[test]
fn a_refusal_from_before_the_leadership_does_not_stop_a_producer_whose_batches_are_deleted() {
    let mut replicas = new_partition(1);
    assert_eq!(produce_all(replicas.on(1), [0]), [Err(6)]);
    assert_eq!(produce_all(replicas.on(0), [0]), [Ok(0)]);
    replicas.delete_records(0, 1);
    replicas.catch_up(1);
    replicas.pass(10);
    replicas.elect(1, 1, 1, &[1]);
    assert_eq!(produce_all(replicas.on(1), [1, 1]), [Err(19), Ok(1)]);
}

#[test]
fn a_batch_from_a_closed_connection_does_not_stop_its_producer() {
    let mut replicas = new_partition(1);
    replicas.elect(1, 1, 1, &[1]);
    assert_eq!(produce_all(replicas.on(1), [7, 50, 50]), [Err(19); 3]);
    replicas.pass(10_000);
    let now = replicas.now;
    replicas.on(1).tick(now);
    assert_eq!(produce_all(replicas.on(1), [50, 51, 50, 51]), [Err(19), Err(19), Ok(0), Ok(1)]);
}

/// Other producers fill the partition's table of refusals.
pub(super) fn flood(partition: &mut Partition) {
    for id in 1_000..2_100 {
        let mut batch = BatchBuilder::new(BatchOptions::idempotent(id, 0, 5));
        batch.append(NOW, None, None, &[]);
        let refused = partition.enqueue(WaitToken(0), batch.build_validated(), Acks::Leader, Some(99), NOW);
        refused.expect_err("it leads in another epoch");
    }
}

/// Lets 100 ms pass, and tells a partition that the broker had no room for a refusal on this batch's connection at `missed_at`.
pub(super) fn report_miss(replicas: &mut Replicas, leader: i32, batch: &ValidatedBatch, missed_at: MonotonicTime) {
    replicas.pass(100);
    let batch = BatchSequence::of(batch.header()).expect("a sequence number");
    let refusal = EarlyRefusals::default().take(1, batch, Some(missed_at), replicas.now);
    replicas.on(leader).add_early_refusal(refusal.expect("it is recent"));
}

#[test]
fn a_flood_of_refusals_only_delays_a_producer_without_state() {
    let mut replicas = new_partition(1);
    replicas.elect(1, 1, 1, &[1]);
    flood(replicas.on(1));
    assert_eq!(produce_all(replicas.on(1), [50, 50]), [Err(19); 2]);
    replicas.pass(10_000);
    let now = replicas.now;
    replicas.on(1).tick(now);
    assert_eq!(produce_all(replicas.on(1), [50]), [Err(19)]);
    flood(replicas.on(1));
    assert_eq!(produce_all(replicas.on(1), [50, 51]), [Ok(0), Ok(1)]);
}

#[test]
fn a_retry_does_not_count_if_the_broker_may_have_missed_its_first_batch() {
    let mut replicas = new_partition(1);
    let mut missed_at = replicas.now;
    // The broker rejects batch 50 twice before it reaches the partition, and cannot remember that.
    for _ in 0..2 {
        missed_at = replicas.now;
        report_miss(&mut replicas, 0, &sequenced(51), missed_at);
        assert_eq!(produce_all(replicas.on(0), [51]), [Err(19)]);
    }
    report_miss(&mut replicas, 0, &sequenced(50), missed_at);
    assert_eq!(produce_all(replicas.on(0), [50, 51]), [Ok(0), Ok(1)]);
}
