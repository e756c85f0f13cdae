// SPDX-License-Identifier: Apache-2.0
//! A producer that gives the sequence number of an aborted batch to other records never gets an acknowledgement for them.

use std::sync::Arc;

use odradek_partition::{Acks, AppendError, Partition, WaitToken};
use odradek_records::{BatchBuilder, BatchOptions};

use crate::harness::{NOW, Replicas};
use crate::transactions::{PRODUCER, leading, marker, send, transactional, write};

const REUSED: Result<i64, &str> = Err("reused");
const DIFFERS: Result<i64, &str> = Err("differs");
const RETRY: Result<i64, &str> = Err("retry");

/// Writes batches together, each given by its sequence number and its values. Returns their offsets or errors.
fn produce(partition: &mut Partition, batches: &[(i32, &[&str])]) -> Vec<Result<i64, &'static str>> {
    for (token, (sequence, values)) in (0..).zip(batches) {
        let mut batch = BatchBuilder::new(BatchOptions::transactional(PRODUCER.id, PRODUCER.epoch, *sequence));
        for value in *values {
            batch.append(NOW, None, Some(value.as_bytes()), &[]);
        }
        if let Some(check) = send(partition, token, batch.build_validated()) {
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
    replicas.on(1).enqueue_in_transaction(WaitToken(0), batch, &id, Acks::Leader, NOW).expect_err("it follows");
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
