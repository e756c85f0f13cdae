// SPDX-License-Identifier: Apache-2.0
//! Tests of whole objects, and the objects that other tests read.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::{AbortedTransaction, EpochEntry};
use odradek_model::{LogStart, ObjectName, Offset, TopicId, TopicIdPartition};
use odradek_records::{BatchBuilder, BatchOptions};
use uuid::Uuid;

use crate::{Blocks, Footer, FooterHeader, FooterState, FormatError, ObjectBuilder, ObjectList, decode_object};

pub(crate) const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId(Uuid::from_u128(7)), partition: 3 };
const NAME: ObjectName = ObjectName { generation: 1, base: 11, end: 30, leader_epoch: 2, id: 1, previous: 0 };

/// A batch whose records have their offsets as timestamps.
pub(crate) fn batch(offsets: Range<Offset>, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: offsets.start, ..BatchOptions::default() });
    for offset in offsets {
        builder.append(offset, None, Some(&vec![7; value_bytes]), &[]);
    }
    builder.build()
}

pub(crate) fn footer_state() -> FooterState {
    let aborted = |(first_offset, last_offset)| AbortedTransaction {
        producer_id: first_offset,
        first_offset,
        last_offset,
        last_stable_offset: 0,
    };
    FooterState {
        topic_name: "orders".to_owned(),
        log_start: LogStart(0),
        end_epoch: 2,
        producers: Bytes::from_static(b"producers"),
        epochs: vec![EpochEntry { epoch: 2, start_offset: 0 }],
        aborted: [(5, 12), (20, 99)].map(aborted).to_vec(),
    }
}

/// The first batch begins below the base, and compaction has left gaps. Two batches fill a block.
fn batches() -> [Bytes; 4] {
    [10, 12, 20, 22].map(|base| batch(base..base + 2, 1))
}

fn build(name: ObjectName, state: FooterState) -> Result<(Bytes, Footer), FormatError> {
    let mut builder = ObjectBuilder::new(200, 0);
    builder.push(&batches().concat())?;
    builder.finish(KEY, name, &ObjectList::new(4), state, 1000)
}

#[test]
fn an_object_and_a_gap_after_it_are_decoded_as_they_were_built() {
    let (object, built) = build(NAME, footer_state()).unwrap();
    let (records, footer) = decode_object(KEY, &NAME, &object).unwrap();
    assert_eq!(records, batches().concat());
    assert_eq!((footer.entry, &footer.list, footer.state), (built.entry, &built.list, footer_state()));
    assert_eq!((built.entry.size, built.entry.max_timestamp), (object.len() as u64, 23));

    let name = ObjectName { base: 30, end: 40, id: 2, previous: 1, ..NAME };
    let (gap, _) = ObjectBuilder::new(1, 0).finish(KEY, name, &built.list, footer_state(), 0).unwrap();
    let (_, Footer { entry, list, .. }) = decode_object(KEY, &name, &gap).unwrap();
    assert_eq!((entry.record_bytes, entry.bytes_before, entry.max_timestamp), (0, records.len() as u64, -1));
    assert_eq!(entry.stored_before, object.len() as u64);
    assert_eq!(list.entries_from(11), [built.entry, entry]);
}

#[test]
fn each_flipped_byte_each_truncation_and_each_other_name_is_noticed() {
    let (object, _) = build(NAME, footer_state()).unwrap();
    for at in 0..object.len() {
        let mut flipped = object.to_vec();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [flipped.into(), object.slice(..at), object.slice(at + 1..)] {
            assert!(decode_object(KEY, &NAME, &damaged).is_err(), "position {at}");
        }
    }
    assert!(decode_object(KEY, &ObjectName { id: 9, ..NAME }, &object).is_err());
    assert!(decode_object(TopicIdPartition { partition: 4, ..KEY }, &NAME, &object).is_err());
    assert!(decode_object(TopicIdPartition { topic: TopicId::ZERO, ..KEY }, &NAME, &object).is_err());
}

#[test]
fn the_builder_rejects_what_a_reader_would_reject() {
    let [first, second, third, _] = batches();
    let mut builder = ObjectBuilder::new(1, 0);
    builder.push(&first).unwrap();
    let mut flipped = third.to_vec();
    flipped[70] ^= 1;
    for invalid in [&second[..], &third[..70], &flipped[..]] {
        assert!(builder.push(&[&second[..], invalid].concat()).is_err());
    }
    assert!(builder.push(&first).is_err());
    assert_eq!(builder.record_bytes(), first.len());

    for name in [ObjectName { base: 12, ..NAME }, ObjectName { end: 23, ..NAME }, ObjectName { previous: 5, ..NAME }] {
        assert!(build(name, footer_state()).is_err(), "{name:?}");
    }
    let epochs = vec![EpochEntry { epoch: 2, start_offset: 30 }];
    assert!(build(NAME, FooterState { epochs, ..footer_state() }).is_err());
}

#[test]
fn a_read_returns_whole_visible_batches_with_their_aborted_transactions() {
    let (object, footer) = build(NAME, footer_state()).unwrap();
    let slice = |range: Range<u64>| object.slice(range.start as usize..range.end as usize);
    let header = FooterHeader::from_end(KEY, &NAME, footer.entry.size, &object).unwrap();
    let index = header.decode_index(&slice(header.index_range())).unwrap();
    assert_eq!([13, 14, 24].map(|offset| index.select(offset, 0)), [Some(0..1), Some(1..2), None]);
    let blocks = Blocks::verify(Arc::new(index), 0..2, slice(0..footer.entry.record_bytes)).unwrap();
    let check = |offsets, max_bytes, first_batch_always, expected: Range<usize>, next_offset, producers: &[i64]| {
        let read = blocks.read(offsets, max_bytes, first_batch_always);
        assert_eq!((read.records.to_vec(), read.next_offset), (batches()[expected].concat(), next_offset));
        assert_eq!(read.aborted.iter().map(|aborted| aborted.producer_id).collect::<Vec<_>>(), producers);
    };
    check(11..30, 1000, false, 0..4, 24, &[5, 20]);
    check(11..21, 1000, false, 0..2, 14, &[5]);
    check(13..30, 1, true, 1..2, 14, &[5]);
    check(14..30, 100, false, 2..3, 22, &[20]);
    check(14..30, 1, false, 0..0, 14, &[]);
    let small = blocks.read(11..12, 1000, true).records;
    assert!(!object.as_ptr_range().contains(&small.as_ptr()), "a small result does not keep the blocks in memory");
}
