// SPDX-License-Identifier: Apache-2.0
//! Tests of the sequence checks, and of reading truncated or corrupted snapshots.

use super::*;
use odradek_records::{BatchBuilder, BatchOptions};

fn batch(producer_id: i64, epoch: i16, base_sequence: i32, count: usize, base_offset: i64) -> BatchHeader {
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::idempotent(producer_id, epoch, base_sequence) });
    for _ in 0..count {
        builder.append(1000 + base_offset, None, Some(b"v"), &[]);
    }
    *builder.build_validated().header()
}

fn check(producers: &ProducerStateManager, header: &BatchHeader) -> Result<Option<BatchMetadata>, AppendError> {
    producers.check(BatchOrigin::Client(TransactionVersion::V1), header, Planted::default())
}

/// The coordinator takes a refused marker for obsolete, and would end the transaction before the first marker is replicated.
#[test]
fn a_marker_is_written_again_unless_the_next_transaction_has_begun() {
    let producer = ProducerIdAndEpoch { id: 9, epoch: 3 };
    let marker = TransactionMarker { producer, coordinator_epoch: 0, is_commit: true, version: TransactionVersion::V2 };
    let mut state = ProducerStateEntry::new(producer.epoch);
    assert!(check_marker(&state, &marker, Planted::default()).is_ok());
    assert!(check_marker(&state, &marker, Planted { bug: Some(PlantedBug::RepeatedMarkersRefused) }).is_err());
    state.transaction_first_offset = 5;
    assert!(check_marker(&state, &marker, Planted::default()).is_err());
}

#[test]
fn the_last_five_batches_are_duplicates_and_older_ones_out_of_order() {
    let mut producers = ProducerStateManager::default();
    for i in 0..6 {
        let header = batch(9, 0, i * 2, 2, i64::from(i) * 2);
        assert_eq!(check(&producers, &header).expect("in order"), None);
        producers.update(&header, None, 1000);
    }
    for i in 1..6 {
        let duplicate = check(&producers, &batch(9, 0, i * 2, 2, 99)).expect("accepted").expect("a duplicate");
        assert_eq!((duplicate.first_offset(), duplicate.last_offset), (i64::from(i) * 2, i64::from(i) * 2 + 1));
    }
    for (first, count) in [(0, 2), (13, 1), (10, 1), (11, 2)] {
        let error = check(&producers, &batch(9, 0, first, count, 99)).expect_err("out of order");
        assert!(matches!(error, AppendError::OutOfOrderSequence { expected: 12, .. }), "{first}: {error}");
    }
}

#[test]
fn only_a_known_checksum_proves_that_a_duplicate_repeats_its_original() {
    let build = |value: &[u8], timestamp| {
        let mut builder = BatchBuilder::new(BatchOptions::transactional(9, 0, 0));
        builder.append(timestamp, None, Some(value), &[]);
        builder.append(timestamp + 7, None, Some(value), &[]);
        builder.build_validated()
    };
    let (retry, later, other) = (build(b"first", 1000), build(b"first", 1300), build(b"other", 1000));
    for log_append_time_ms in [None, Some(5000)] {
        let (mut producers, mut stored) = (ProducerStateManager::default(), retry.clone());
        stored.assign(40, 3, log_append_time_ms);
        producers.update(stored.header(), None, 5000);
        let original = check(&producers, retry.header()).expect("accepted").expect("a duplicate");
        assert!(original.is_repeated_by(&retry) && !original.is_repeated_by(&other), "{log_append_time_ms:?}");
        assert!(!original.is_repeated_by(&later), "{log_append_time_ms:?}");
        assert!(original.has_records_of(&later) && !original.has_records_of(&other), "{log_append_time_ms:?}");
        let reopened = ProducerStateManager::decode_snapshot(&producers.encode_snapshot()).expect("whole");
        let original = check(&reopened, other.header()).expect("accepted").expect("a duplicate");
        assert!(!original.is_repeated_by(&other), "{log_append_time_ms:?}");
    }
}

/// Producer 9 has written ten batches of one record in each of five leader epochs.
fn after_five_leaders() -> ProducerStateManager {
    let mut producers = ProducerStateManager::default();
    for sequence in 0..50 {
        let header = batch(9, 0, sequence, 1, i64::from(sequence));
        producers.update(&BatchHeader { partition_leader_epoch: sequence / 10, ..header }, None, 1000);
    }
    producers
}

#[test]
fn the_last_batches_of_three_former_leaders_are_duplicates_too() {
    let producers = after_five_leaders();
    let duplicates = (0..50).filter_map(|sequence| check(&producers, &batch(9, 0, sequence, 1, 99)).ok()?);
    let offsets: Vec<_> = duplicates.map(|duplicate| duplicate.last_offset).collect();
    assert_eq!(offsets, [15..20, 25..30, 35..40, 45..50].into_iter().flatten().collect::<Vec<_>>());
}

#[test]
fn the_batches_of_a_snapshot_count_as_those_of_a_former_leader() {
    let mut producers = ProducerStateManager::decode_snapshot(&after_five_leaders().encode_snapshot()).expect("whole");
    for sequence in 50..60 {
        let header = batch(9, 0, sequence, 1, i64::from(sequence));
        producers.update(&BatchHeader { partition_leader_epoch: 5, ..header }, None, 1000);
    }
    assert_eq!(check(&producers, &batch(9, 0, 45, 1, 99)).expect("known").map(|batch| batch.last_offset), Some(45));
}

#[test]
fn a_new_batch_is_never_taken_for_one_of_a_former_leader() {
    let next_epoch = [(1, 34)].as_slice();
    let appended_again = &[(0, 34)];
    let wrapped = &[(0, 1 << 29), (0, 2 << 29), (0, 3 << 29), (0, i32::MAX), (0, 34)];
    for batches in [next_epoch, appended_again, wrapped] {
        let mut producers = after_five_leaders();
        for (offset, (epoch, sequence)) in (50..).zip(batches) {
            producers.update(&batch(9, *epoch, *sequence, 1, offset), None, 1000);
        }
        assert_eq!(check(&producers, &batch(9, batches[0].0, 35, 1, 99)).expect("in order"), None, "{batches:?}");
    }
}

#[test]
fn producer_epochs_only_rise_and_start_at_sequence_zero() {
    let mut producers = ProducerStateManager::default();
    assert_eq!(check(&producers, &batch(9, 3, 77, 1, 0)).expect("an unknown producer may start anywhere"), None);
    producers.update(&batch(9, 3, 77, 1, 0), None, 1000);
    let error = check(&producers, &batch(9, 2, 78, 1, 1)).expect_err("stale");
    assert!(matches!(error, AppendError::InvalidProducerEpoch { found: 2, current: 3, .. }), "{error}");
    let error = check(&producers, &batch(9, 4, 78, 1, 1)).expect_err("a new epoch starts at 0");
    assert!(matches!(error, AppendError::OutOfOrderSequence { expected: 0, .. }), "{error}");
    assert_eq!(check(&producers, &batch(9, 4, 0, 1, 1)).expect("starts at 0"), None);
}

#[test]
fn sequences_wrap_to_zero() {
    let mut producers = ProducerStateManager::default();
    let wrapping = batch(9, 0, i32::MAX - 1, 4, 0);
    producers.update(&wrapping, None, 1000);
    assert_eq!(wrapping.last_sequence(), 1);
    assert!(check(&producers, &wrapping).expect("known").is_some());
    assert_eq!(check(&producers, &batch(9, 0, 2, 1, 4)).expect("in order"), None);
    let mut producers = ProducerStateManager::default();
    producers.update(&batch(9, 0, i32::MAX, 1, 0), None, 1000);
    assert_eq!(check(&producers, &batch(9, 0, 0, 1, 1)).expect("in order"), None);
}

#[test]
fn idle_producers_expire() {
    let mut producers = ProducerStateManager::default();
    producers.update(&batch(1, 0, 0, 1, 0), None, 1000);
    producers.update(&batch(2, 0, 0, 1, 500), None, 1500);
    assert_eq!(producers.expire(2000, 1001), 0);
    assert_eq!(producers.expire(2000, 1000), 1);
    assert_eq!(check(&producers, &batch(1, 0, 42, 1, 501)).expect("unknown again"), None);
}

#[test]
fn snapshots_have_the_last_batches_and_corrupt_ones_are_rejected() {
    let mut producers = ProducerStateManager::default();
    producers.update(&batch(1, 5, 10, 3, 0), None, 1000);
    producers.update(&batch(1, 5, 13, 2, 3), None, 1000);
    producers.update(&batch(7, 0, 0, 1, 5), None, 1000);
    let bytes = producers.encode_snapshot();
    assert_eq!(bytes.len(), 10 + 3 * 46);
    let read = ProducerStateManager::decode_snapshot(&bytes).expect("whole");
    assert_eq!(read.encode_snapshot(), bytes);
    assert!(check(&read, &batch(1, 5, 13, 2, 9)).expect("known").is_some());
    assert!(check(&read, &batch(1, 5, 10, 3, 9)).expect("it may still be in flight").is_some());
    assert_eq!(bytes[10 + 46 + 10..][..4], 14_i32.to_be_bytes(), "Kafka keeps the last entry of a producer");
    for cut in 0..bytes.len() {
        assert_eq!(ProducerStateManager::decode_snapshot(&bytes[..cut]), None, "cut at {cut}");
        let mut damaged = bytes.clone();
        damaged[cut] ^= 0x40;
        assert_eq!(ProducerStateManager::decode_snapshot(&damaged), None, "damaged at {cut}");
    }
}

#[test]
fn only_an_exact_retry_is_the_duplicate_of_an_inherited_batch() {
    let build = |sequence, timestamp| {
        let mut builder = BatchBuilder::new(BatchOptions::idempotent(9, 0, sequence));
        builder.append(timestamp, None, Some(b"v"), &[]);
        builder.build_validated()
    };
    let mut producers = ProducerStateManager::default();
    for sequence in 0..2 {
        let mut stored = build(sequence, 1000);
        stored.assign(sequence.into(), 3, None);
        producers.update(stored.header(), None, 1000);
    }
    let reopened = ProducerStateManager::decode_snapshot(&producers.encode_snapshot()).expect("whole");
    for producers in [producers, reopened] {
        let restarts = |sequence, timestamp, is_inherited: bool| {
            producers.restarts_inherited_sequence(&build(sequence, timestamp), |_| is_inherited).ok()
        };
        assert_eq!([restarts(0, 2000, true), restarts(1, 2000, true)], [Some(true), None]);
        assert_eq!([restarts(1, 1000, true), restarts(2, 2000, true), restarts(0, 2000, false)], [Some(false); 3]);
    }
}
