// SPDX-License-Identifier: Apache-2.0
//! A producer that gives the sequence number of an aborted batch to other records never gets an acknowledgement for them.

use std::sync::Arc;

use odradek_partition::{Acks, AppendError, BatchSequence, EarlyRefusals, Partition, ProducerSoftware, WaitToken};
use odradek_records::{BatchBuilder, BatchOptions};

use super::refusals::{flood, report_miss};
use crate::harness::{NOW, Replicas};
use crate::transactions::{PRODUCER, leading, marker, transactional, write};

const REUSED: Result<i64, &str> = Err("reused");
const DIFFERS: Result<i64, &str> = Err("differs");
const RETRY: Result<i64, &str> = Err("retry");

/// Writes librdkafka's batches together, each given by its sequence number and its values. Returns their offsets or errors.
fn produce(partition: &mut Partition, batches: &[(i32, &[&str])]) -> Vec<Result<i64, &'static str>> {
    produce_as(partition, ProducerSoftware::Librdkafka, batches)
}

fn produce_as(
    partition: &mut Partition,
    software: ProducerSoftware,
    batches: &[(i32, &[&str])],
) -> Vec<Result<i64, &'static str>> {
    for (token, (sequence, values)) in (0..).zip(batches) {
        let mut batch = BatchBuilder::new(BatchOptions::transactional(PRODUCER.id, PRODUCER.epoch, *sequence));
        for value in *values {
            batch.append(NOW, None, Some(value.as_bytes()), &[]);
        }
        let (batch, id) = (batch.build_validated(), Arc::from("id"));
        let check = partition.enqueue_in_transaction(WaitToken(token), batch, &id, software, Acks::Leader, NOW);
        if let Some(check) = check.expect("accepted") {
            assert!(partition.complete_transaction_check(&check, Ok(())).refused.is_empty());
        }
    }
    let job = partition.next_write().expect("the batches are queued");
    let (mut outcomes, _) = partition.complete_write(job.run());
    outcomes.sort_by_key(|outcome| outcome.token.0);
    let results = outcomes.into_iter().map(|outcome| match outcome.result {
        Ok((appended, _)) if appended.may_differ_from_original => DIFFERS,
        Ok((appended, _)) => Ok(appended.base_offset),
        Err(AppendError::Log(odradek_log::AppendError::SequenceReused { .. })) => REUSED,
        Err(AppendError::FirstSequenceUnconfirmed { .. }) => RETRY,
        Err(other) => panic!("{other}"),
    });
    results.collect()
}

/// The log contains a batch with sequence number 0, and its abort marker.
fn after_an_abort() -> Replicas {
    let mut replicas = leading();
    assert_eq!(produce(replicas.on(0), &[(0, &["aborted"])]), [Ok(0)]);
    replicas.on(0).enqueue(WaitToken(9), marker(false), Acks::Leader, None, NOW).expect("queued");
    write(replicas.on(0));
    replicas
}

#[test]
fn a_reused_sequence_number_is_rejected_whatever_the_batch_contains() {
    for values in [&["aborted"][..], &["new"], &["new", "too"]] {
        assert_eq!(produce(after_an_abort().on(0), &[(0, values)]), [REUSED], "{values:?}");
    }
}

#[test]
fn the_batches_behind_a_reused_sequence_number_are_not_acknowledged() {
    let mut replicas = after_an_abort();
    for _ in 0..2 {
        assert_eq!(produce(replicas.on(0), &[(0, &["a"]), (1, &["b"]), (2, &["c"])]), [REUSED, RETRY, RETRY]);
    }
    // The first batch came from a closed connection instead, so the client retries only the others.
    assert_eq!(produce(replicas.on(0), &[(1, &["b"]), (2, &["c"])]), [Ok(2), Ok(3)]);
    assert_eq!(produce(replicas.on(0), &[(0, &["aborted"]), (1, &["b"]), (2, &["c"])]), [REUSED, Ok(2), Ok(3)]);
}

#[test]
fn a_reused_sequence_number_that_arrives_before_the_leadership_is_not_overtaken() {
    let mut replicas = after_an_abort();
    replicas.catch_up(1);
    let (batch, id) = (transactional(PRODUCER, 0), Arc::from("id"));
    replicas
        .on(1)
        .enqueue_in_transaction(WaitToken(0), batch, &id, ProducerSoftware::Librdkafka, Acks::Leader, NOW)
        .expect_err("it follows");
    replicas.elect(1, 2, 2, &[1]);
    assert_eq!(produce(replicas.on(1), &[(1, &["b"])]), [RETRY]);
    assert_eq!(produce(replicas.on(1), &[(0, &["a"]), (1, &["b"])]), [REUSED, RETRY]);
}

#[test]
fn a_delayed_batch_of_the_aborted_transaction_does_not_replace_the_next_one() {
    let mut replicas = after_an_abort();
    assert_eq!(produce(replicas.on(0), &[(1, &["first"]), (2, &["delayed"])]), [Ok(2), Ok(3)]);
    assert_eq!(produce(replicas.on(0), &[(1, &["first"]), (2, &["second"])]), [Ok(2), DIFFERS]);
}

/// Broker 0 rejects a batch with this sequence number before it reaches the partition.
fn reject(replicas: &mut Replicas, sequence: i32) {
    let (mut early, now) = (EarlyRefusals::default(), replicas.now);
    let batch = BatchSequence::of(transactional(PRODUCER, sequence).header()).expect("a sequence number");
    assert!(early.record(1, batch, now));
    replicas.on(0).add_early_refusal(early.take(1, batch, None, now).expect("recorded"));
}

#[test]
fn a_batch_that_a_delayed_one_has_replaced_is_not_overtaken() {
    let mut replicas = after_an_abort();
    let results = produce(replicas.on(0), &[(1, &["delayed"]), (1, &["a"]), (2, &["b"])]);
    assert_eq!(results, [Ok(2), DIFFERS, RETRY]);
    assert_eq!(produce(replicas.on(0), &[(1, &["a"]), (2, &["b"])]), [DIFFERS, RETRY]);
    reject(&mut replicas, 1);
    assert_eq!(produce(replicas.on(0), &[(2, &["b"])]), [RETRY]);
    assert_eq!(produce(replicas.on(0), &[(1, &["delayed"]), (2, &["b"])]), [Ok(2), Ok(3)], "an exact retry");
}

#[test]
fn a_flood_of_refusals_neither_hides_a_reused_sequence_number_nor_stops_its_producer() {
    let mut replicas = after_an_abort();
    flood(replicas.on(0));
    for _ in 0..2 {
        reject(&mut replicas, 0);
        flood(replicas.on(0));
        assert_eq!(produce(replicas.on(0), &[(1, &["b"]), (2, &["c"])]), [RETRY, RETRY]);
    }
    flood(replicas.on(0));
    assert_eq!(produce(replicas.on(0), &[(1, &["b"]), (2, &["c"])]), [Ok(2), Ok(3)]);
}

#[test]
fn each_refusal_that_the_broker_has_missed_costs_one_retry() {
    let mut replicas = after_an_abort();
    let (batch, mut missed_at) = (transactional(PRODUCER, 1), replicas.now);
    for _ in 0..2 {
        missed_at = replicas.now;
        report_miss(&mut replicas, 0, &batch, missed_at);
        assert_eq!(produce(replicas.on(0), &[(1, &["b"])]), [RETRY]);
    }
    report_miss(&mut replicas, 0, &batch, missed_at);
    assert_eq!(produce(replicas.on(0), &[(1, &["b"])]), [Ok(2)]);
}

#[test]
fn a_new_leader_lets_a_producer_retry_once_and_not_in_each_transaction() {
    let mut replicas = after_an_abort();
    replicas.catch_up(1);
    replicas.elect(1, 2, 2, &[1]);
    // The second batch is no retry, since it has arrived before the first one was rejected.
    assert_eq!(produce(replicas.on(1), &[(1, &["b"]), (1, &["b"])]), [RETRY, RETRY]);
    assert_eq!(produce(replicas.on(1), &[(1, &["b"])]), [Ok(2)]);
    replicas.on(1).enqueue(WaitToken(9), marker(true), Acks::Leader, None, NOW).expect("queued");
    write(replicas.on(1));
    assert_eq!(produce(replicas.on(1), &[(2, &["c"])]), [Ok(4)]);
}

#[test]
fn other_clients_do_not_retry_because_of_a_new_leader_or_a_differently_encoded_retry() {
    let mut replicas = after_an_abort();
    replicas.catch_up(1);
    replicas.elect(1, 2, 2, &[1]);
    assert_eq!(produce_as(replicas.on(1), ProducerSoftware::Other, &[(1, &["b"])]), [Ok(2)]);
    // The server acknowledges this duplicate, because a client may give each retry new timestamps.
    assert_eq!(produce_as(replicas.on(1), ProducerSoftware::Other, &[(1, &["b again"])]), [DIFFERS]);
    assert_eq!(produce_as(replicas.on(1), ProducerSoftware::Other, &[(2, &["c"])]), [Ok(3)]);
}

#[test]
fn no_named_client_opens_a_transaction_behind_a_reused_sequence_number() {
    let batches: [(i32, &[&str]); 3] = [(0, &["a"]), (1, &["b"]), (2, &["c"])];
    assert_eq!(produce_as(after_an_abort().on(0), ProducerSoftware::Other, &batches), [REUSED, RETRY, RETRY]);
}

#[test]
fn only_a_named_client_retries_because_of_a_rejected_batch_that_was_appended_later() {
    for (software, expected) in [(ProducerSoftware::Other, RETRY), (ProducerSoftware::Unnamed, Ok(2))] {
        let mut replicas = after_an_abort();
        reject(&mut replicas, 0);
        assert_eq!(produce_as(replicas.on(0), software, &[(1, &["b"])]), [expected], "{software:?}");
    }
}

#[test]
fn only_a_named_client_retries_because_its_producer_state_has_expired() {
    for (software, expected) in [(ProducerSoftware::Other, RETRY), (ProducerSoftware::Unnamed, Ok(0))] {
        assert_eq!(produce_as(leading().on(0), software, &[(7, &["a"])]), [expected], "{software:?}");
    }
}

#[test]
fn only_a_named_client_retries_because_of_a_rejection_whose_later_batch_is_deleted() {
    for (software, expected) in [(ProducerSoftware::Other, RETRY), (ProducerSoftware::Unnamed, Ok(2))] {
        let mut replicas = leading();
        let (batch, id) = (transactional(PRODUCER, 0), Arc::from("id"));
        replicas
            .on(1)
            .enqueue_in_transaction(WaitToken(0), batch, &id, software, Acks::Leader, NOW)
            .expect_err("it follows");
        assert_eq!(produce(replicas.on(0), &[(0, &["a"])]), [Ok(0)]);
        replicas.on(0).enqueue(WaitToken(9), marker(true), Acks::Leader, None, NOW).expect("queued");
        write(replicas.on(0));
        replicas.delete_records(0, 2);
        replicas.catch_up(1);
        replicas.pass(10);
        replicas.elect(1, 2, 2, &[1]);
        assert_eq!(produce_as(replicas.on(1), software, &[(1, &["b"])]), [expected], "{software:?}");
    }
}

#[test]
fn an_unnamed_client_cannot_reuse_a_sequence_number_either() {
    assert_eq!(produce_as(after_an_abort().on(0), ProducerSoftware::Unnamed, &[(0, &["a"])]), [REUSED]);
}
