// SPDX-License-Identifier: Apache-2.0
//! Batches from which compaction has removed records.

use odradek_model::{Offset, Timestamp, TimestampType};
use odradek_records::{Batch, BatchBuilder, BatchOptions, Compression, HEADER_BYTES, RecordHeader, RetainedBatch};
use proptest::prelude::*;

const NOW_MS: Timestamp = 1_700_000_000_000;
const HORIZON_MS: Timestamp = NOW_MS + 86_400_000;

/// Offset, timestamp, key, value and number of headers.
type Found = (Offset, Timestamp, Option<Vec<u8>>, Option<Vec<u8>>, usize);

fn records(batch: &Batch<'_>) -> Vec<Found> {
    let records = batch.records().expect("records");
    let record = |record: Result<odradek_records::Record<'_>, _>| {
        let record = record.expect("well-formed");
        let offset = batch.header.base_offset + i64::from(record.offset_delta);
        let timestamp = batch.header.record_timestamp(record.timestamp_delta);
        (offset, timestamp, record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec), record.headers.len())
    };
    records.iter().map(record).collect()
}

fn options(compression: Compression, timestamp_type: TimestampType) -> BatchOptions {
    BatchOptions {
        compression,
        timestamp_type,
        base_offset: 40,
        partition_leader_epoch: 3,
        producer_id: 9,
        producer_epoch: 2,
        base_sequence: 17,
        ..BatchOptions::default()
    }
}

proptest! {
    #[test]
    fn the_kept_records_and_the_batch_position_do_not_change(
        codec in 0..5u8,
        log_append_time: bool,
        tombstones in proptest::collection::vec(any::<bool>(), 1..40),
        kept in proptest::collection::vec(any::<bool>(), 40),
        step_ms in -3..100_000i64,
    ) {
        let timestamp_type =
            if log_append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
        let codec = Compression::from_id(codec).expect("a codec");
        let mut builder = BatchBuilder::new(options(codec, timestamp_type));
        for (at, is_tombstone) in tombstones.iter().enumerate() {
            let headers = vec![RecordHeader { key: b"name", value: None }; at % 3];
            let value = (!is_tombstone).then_some(&b"some value"[..]);
            builder.append(NOW_MS + at as i64 * step_ms, Some(format!("key {at}").as_bytes()), value, &headers);
        }
        let bytes = builder.build();
        let batch = Batch::parse(&bytes).expect("a batch");
        let all = records(&batch);
        let is_kept = |offset: Offset| kept[(offset - 40) as usize];
        let expected: Vec<_> = all.iter().filter(|record| is_kept(record.0)).cloned().collect();
        let has_tombstone = expected.iter().any(|record| record.3.is_none());
        match batch.retain(Some(HORIZON_MS), |offset, _| is_kept(offset)).expect("well-formed") {
            RetainedBatch::Empty => prop_assert!(expected.is_empty()),
            RetainedBatch::Unchanged => prop_assert!(expected == all && !has_tombstone),
            RetainedBatch::Rewritten(bytes) => {
                let retained = Batch::parse(&bytes).expect("a batch");
                retained.verify().expect("a new checksum");
                prop_assert_eq!(bytes.len(), retained.bytes.len());
                prop_assert_eq!(records(&retained), expected.clone());
                let (old, new) = (batch.header, retained.header);
                prop_assert_eq!((new.base_offset, new.last_offset()), (old.base_offset, old.last_offset()));
                prop_assert_eq!((new.base_sequence, new.last_sequence()), (old.base_sequence, old.last_sequence()));
                prop_assert_eq!((new.producer_id, new.producer_epoch), (9, 2));
                prop_assert_eq!((new.partition_leader_epoch, new.compression()), (3, Ok(codec)));
                prop_assert_eq!(new.max_timestamp, expected.iter().map(|record| record.1).max().expect("a record"));
                prop_assert_eq!(new.delete_horizon_ms(), has_tombstone.then_some(HORIZON_MS));
                // The horizon is set once.
                let again = retained.retain(Some(HORIZON_MS + 1), |_, _| true).expect("well-formed");
                prop_assert_eq!(again, RetainedBatch::Unchanged);
            }
        }
    }
}

#[test]
fn an_emptied_batch_keeps_offsets_epoch_and_sequence() {
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(options(compression, TimestampType::CreateTime));
        for at in 0..4 {
            builder.append(NOW_MS + at, Some(b"k"), None, &[]);
        }
        let bytes = builder.build();
        let batch = Batch::parse(&bytes).expect("a batch");
        assert_eq!(batch.retain(Some(HORIZON_MS), |_, _| false), Ok(RetainedBatch::Empty));
        let RetainedBatch::Rewritten(with_horizon) = batch.retain(Some(HORIZON_MS), |_, _| true).expect("well-formed")
        else {
            panic!("tombstones get a horizon")
        };
        for source in [batch, Batch::parse(&with_horizon).expect("a batch")] {
            let bytes = source.without_records();
            let empty = Batch::parse(&bytes).expect("a batch");
            empty.verify().expect("a new checksum");
            assert_eq!(bytes.len(), HEADER_BYTES);
            assert!(records(&empty).is_empty());
            assert_eq!((empty.header.base_offset, empty.header.next_offset()), (40, 44));
            assert_eq!((empty.header.partition_leader_epoch, empty.header.last_sequence()), (3, 20));
            assert_eq!((empty.header.max_timestamp, empty.header.delete_horizon_ms()), (NOW_MS + 3, None));
            // A later pass finds nothing to remove.
            assert_eq!(empty.retain(Some(HORIZON_MS), |_, _| true), Ok(RetainedBatch::Empty));
        }
    }
}

#[test]
fn malformed_records_are_an_error() {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW_MS, Some(b"k"), Some(b"value"), &[]).append(NOW_MS, Some(b"k"), None, &[]);
    let bytes = builder.build();
    for at in HEADER_BYTES..bytes.len() {
        let mut damaged = bytes.to_vec();
        damaged[at] ^= 0x40;
        let batch = Batch::parse(&damaged).expect("the header is good");
        // Any result but a panic: the caller verifies the checksum.
        let _ = batch.retain(Some(HORIZON_MS), |_, _| false);
    }
    let mut fewer = bytes.to_vec();
    fewer[60] = 1;
    assert!(Batch::parse(&fewer).expect("a batch").retain(Some(HORIZON_MS), |_, _| true).is_err());
}
