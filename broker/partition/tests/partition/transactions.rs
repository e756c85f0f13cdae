// SPDX-License-Identifier: Apache-2.0
//! Batches that wait for the transaction coordinator, and reads up to the last stable offset.

mod refusals;
mod reused_sequences;

use std::sync::Arc;

use crate::harness::{NOW, Replicas, batch, plain};
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_partition::{
    Acks, AppendError, CheckVerdict, Isolation, Partition, PartitionEffect, ProduceOutcome, ProducerSoftware,
    TransactionCheck, TransactionRefusal, WaitToken, Waiting,
};
use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker, ValidatedBatch};

const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { id: 7, epoch: 0 };

fn transactional(producer: ProducerIdAndEpoch, base_sequence: i32) -> ValidatedBatch {
    let mut batch = BatchBuilder::new(BatchOptions::transactional(producer.id, producer.epoch, base_sequence));
    batch.append(NOW, None, Some(b"value"), &[]);
    batch.build_validated()
}

fn marker(is_commit: bool) -> ValidatedBatch {
    let version = TransactionVersion::V1;
    BatchBuilder::marker(TransactionMarker { producer: PRODUCER, coordinator_epoch: 0, is_commit, version }, NOW)
}

fn leading() -> Replicas {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    replicas
}

fn send(partition: &mut Partition, token: u64, batch: ValidatedBatch) -> Option<TransactionCheck> {
    let id = Arc::from("id");
    partition
        .enqueue_in_transaction(WaitToken(token), batch, &id, ProducerSoftware::Librdkafka, Acks::Leader, NOW)
        .expect("accepted")
}

/// Writes the queue. Returns the offset that each request got.
fn write(partition: &mut Partition) -> Vec<(u64, Option<i64>)> {
    let mut written = Vec::new();
    while let Some(job) = partition.next_write() {
        let (outcomes, _) = partition.complete_write(job.run());
        written.extend(
            outcomes
                .into_iter()
                .map(|outcome| (outcome.token.0, outcome.result.ok().map(|(appended, _)| appended.base_offset))),
        );
    }
    written
}

#[test]
fn later_batches_wait_behind_the_one_that_waits_for_the_coordinator() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    let check = send(partition, 1, transactional(PRODUCER, 0)).expect("the first batch of the transaction");
    assert_eq!((check.producer, &*check.transactional_id), (PRODUCER, "id"));
    assert_eq!(send(partition, 2, transactional(PRODUCER, 1)), None);
    partition.enqueue(WaitToken(3), batch(1), Acks::Leader, None, NOW).expect("other producers do not wait");
    assert_eq!(write(partition), [(3, Some(0))]);
    let completed = partition.complete_transaction_check(&check, Ok(()));
    assert!(completed.refused.is_empty() && completed.next.is_none());
    assert_eq!(write(partition), [(1, Some(1)), (2, Some(2))]);
    assert_eq!(send(partition, 4, transactional(PRODUCER, 2)), None, "the transaction includes the partition now");
    assert_eq!(write(partition), [(4, Some(3))]);
}

#[test]
fn refused_batches_get_the_reason_and_later_epochs_are_checked_again() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    let next = ProducerIdAndEpoch { epoch: 1, ..PRODUCER };
    let check = send(partition, 1, transactional(PRODUCER, 0)).expect("a check");
    assert_eq!(send(partition, 2, transactional(next, 0)), None);
    let completed = partition.complete_transaction_check(&check, Err(TransactionRefusal::ProducerFenced));
    assert!(matches!(
        &completed.refused[..],
        [refused] if refused.token == WaitToken(1)
            && matches!(refused.result, Err(AppendError::Transaction(TransactionRefusal::ProducerFenced)))
    ));
    let check = completed.next.expect("the second batch waits");
    assert_eq!(check.producer, next);
    assert!(partition.complete_transaction_check(&check, Ok(())).refused.is_empty());
    assert_eq!(write(partition), [(2, Some(0))]);
}

/// KAFKA-14884: the batch would open a transaction that no coordinator ends.
#[test]
fn a_marker_between_the_answer_and_the_append_makes_the_answer_invalid() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    let check = send(partition, 1, transactional(PRODUCER, 0)).expect("a check");
    partition.enqueue(WaitToken(2), marker(false), Acks::Leader, None, NOW).expect("queued");
    let completed = partition.complete_transaction_check(&check, Ok(()));
    assert_eq!(completed.next, None, "another verification could add the batch to the next transaction");
    let refused = &completed.refused[0].result;
    assert!(
        matches!(refused, Err(AppendError::Transaction(TransactionRefusal::CoordinatorUnavailable))),
        "{refused:?}"
    );
    assert_eq!(write(partition), [(2, Some(0))]);
    let check = send(partition, 3, transactional(PRODUCER, 0)).expect("the retry is verified again");
    let completed = partition.complete_transaction_check(&check, Err(TransactionRefusal::NotIncluded));
    assert_eq!((completed.refused.len(), partition.last_stable_offset()), (1, 1));
}

#[test]
fn a_coordinators_records_are_refused_after_the_end_of_the_transaction() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    let id = Arc::from("id");
    let offsets = || {
        let options =
            BatchOptions { producer_id: 7, producer_epoch: 0, transactional: true, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        batch.append(NOW, Some(b"key"), Some(b"offset"), &[]);
        batch.build_validated()
    };
    let mut check = || partition.check_transaction(&id, PRODUCER, TransactionVersion::V1).expect("leads");
    let first = check().expect("not known yet");
    assert_eq!(check().as_ref(), Some(&first), "several requests may ask at once");
    let _ = partition.complete_transaction_check(&first, Ok(()));
    partition.enqueue(WaitToken(1), offsets(), Acks::Leader, Some(1), NOW).expect("included");
    partition.enqueue(WaitToken(2), marker(true), Acks::Leader, Some(1), NOW).expect("queued");
    let refused = partition.enqueue(WaitToken(3), offsets(), Acks::Leader, Some(1), NOW);
    let is_retriable = matches!(refused, Err(AppendError::Transaction(TransactionRefusal::CoordinatorUnavailable)));
    assert!(is_retriable, "the marker may belong to the previous transaction: {refused:?}");
    assert_eq!(write(partition), [(1, Some(0)), (2, Some(1))]);
}

#[test]
fn a_void_answer_about_a_coordinators_records_is_replaced_by_another_question() {
    let mut replicas = leading();
    let confirm = |partition: &mut Partition, check: &TransactionCheck| {
        let _ = partition.complete_transaction_check(check, Ok(()));
        partition.check_verdict(check, Ok(()))
    };
    let check = replicas.on(0).check_transaction(&Arc::from("id"), PRODUCER, TransactionVersion::V2);
    let check = check.expect("leads").expect("not known yet");
    replicas.on(0).enqueue(WaitToken(1), marker(true), Acks::Leader, None, NOW).expect("queued");
    write(replicas.on(0));
    let CheckVerdict::AskAgain(check) = confirm(replicas.on(0), &check) else { panic!("the marker voids it") };
    replicas.elect(0, 2, 2, &[0]);
    let CheckVerdict::AskAgain(check) = confirm(replicas.on(0), &check) else { panic!("the leader epoch voids it") };
    assert!(matches!(confirm(replicas.on(0), &check), CheckVerdict::Confirmed));
}

#[test]
fn committed_reads_wait_until_the_end_of_the_transaction_is_committed() {
    let mut replicas = Replicas::new(2, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    let check = send(replicas.on(0), 1, transactional(PRODUCER, 0)).expect("a check");
    let _ = replicas.on(0).complete_transaction_check(&check, Ok(()));
    write(replicas.on(0));
    replicas.append(0, 1);
    replicas.catch_up(1);
    assert_eq!((replicas.high_watermark(0), replicas.on(0).last_stable_offset()), (2, 0));
    let wait = |partition: &mut Partition, token, isolation| partition.wait_fetch(WaitToken(token), 0, 0, 1, isolation);
    assert_eq!(wait(replicas.on(0), 9, Isolation::ReadUncommitted), Ok(Waiting::Ready));
    assert_eq!(wait(replicas.on(0), 9, Isolation::ReadCommitted), Ok(Waiting::Registered));
    replicas.on(0).enqueue(WaitToken(2), marker(true), Acks::Leader, None, NOW).expect("queued");
    write(replicas.on(0));
    assert_eq!(replicas.on(0).last_stable_offset(), 0, "the marker is not committed");
    let mut woken = Vec::new();
    for _ in 0..3 {
        woken.extend(replicas.round(1).leader_effects);
    }
    assert!(woken.contains(&PartitionEffect::WakeFetch(WaitToken(9))), "{woken:?}");
    assert_eq!(replicas.on(0).last_stable_offset(), 3);
    // The follower has the same transactions when it becomes leader.
    let check = send(replicas.on(0), 3, transactional(PRODUCER, 1)).expect("the next transaction");
    let _ = replicas.on(0).complete_transaction_check(&check, Ok(()));
    write(replicas.on(0));
    replicas.catch_up(1);
    replicas.elect(1, 2, 2, &[1]);
    assert_eq!(replicas.on(1).last_stable_offset(), 3);
    assert_eq!(send(replicas.on(1), 1, transactional(PRODUCER, 2)), None, "its log shows that the transaction is open");
}

#[test]
fn a_change_of_role_refuses_batches_that_wait_for_the_coordinator() {
    let mut replicas = leading();
    let check = send(replicas.on(0), 1, transactional(PRODUCER, 0)).expect("a check");
    let outcome = ProduceOutcome::NotLeader;
    let effects = replicas.become_follower(0, 1, 2, 2);
    assert_eq!(effects, [PartitionEffect::WakeProduce { token: WaitToken(1), outcome }]);
    let late = replicas.on(0).complete_transaction_check(&check, Ok(()));
    assert!(late.refused.is_empty() && late.next.is_none());
    // Nor does the late answer count for a question of the next leader epoch.
    replicas.elect(0, 3, 3, &[0]);
    let again = send(replicas.on(0), 2, transactional(PRODUCER, 0)).expect("a check");
    let late = replicas.on(0).complete_transaction_check(&check, Ok(()));
    assert_eq!(late.next, None, "a second question and the running one would void each other for ever");
    assert_eq!(write(replicas.on(0)), []);
    assert_eq!(replicas.on(0).complete_transaction_check(&again, Ok(())).next, None);
    assert_eq!(write(replicas.on(0)), [(2, Some(0))]);
}

#[test]
fn a_held_producer_waits_until_it_is_released() {
    let mut replicas = leading();
    let partition = replicas.on(0);
    assert!(partition.hold_producer(PRODUCER).is_none(), "it has no transaction");
    let check = send(partition, 1, transactional(PRODUCER, 0)).expect("a check");
    let _ = partition.complete_transaction_check(&check, Ok(()));
    let held = partition.hold_producer(PRODUCER).expect("its transaction is open");
    assert_eq!(send(partition, 2, transactional(PRODUCER, 1)), None);
    let offsets = partition.check_transaction(&Arc::from("id"), PRODUCER, TransactionVersion::V1);
    assert!(matches!(offsets, Err(AppendError::Transaction(TransactionRefusal::CoordinatorUnavailable))));
    assert_eq!(write(partition), [(1, Some(0))]);
    assert!(partition.release_producer(&held).next.is_none());
    assert_eq!(write(partition), [(2, Some(1))], "the transaction still exists");

    let held = partition.hold_producer(PRODUCER).expect("its transaction is open");
    assert_eq!(send(partition, 3, transactional(PRODUCER, 2)), None);
    partition.enqueue(WaitToken(4), marker(false), Acks::Leader, None, NOW).expect("queued");
    assert_eq!(partition.release_producer(&held).refused.len(), 1, "the batch may belong to either transaction");
    let next = send(partition, 3, transactional(PRODUCER, 2)).expect("the retry is verified");
    assert_eq!(write(partition), [(4, Some(2))]);
    let _ = partition.complete_transaction_check(&next, Ok(()));
    assert_eq!(write(partition), [(3, Some(3))]);
}
