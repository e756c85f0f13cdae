// SPDX-License-Identifier: Apache-2.0
//! The objects of tiered storage, and their keys. Whatever an object contains, its batches are intact and within its
//! offsets if it is accepted, reads through its index return exactly those batches, and its list only leads backwards.
//! Exactly the accepted objects can be rebound to another topic, which changes nothing else in them.

use std::ops::Range;
use std::sync::Arc;

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use odradek_log::{AbortedTransaction, EpochEntry};
use odradek_model::{LogStart, ObjectName, TopicId, TopicIdPartition};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key};
use odradek_tiering::{
    Blocks, FooterHeader, FooterState, ObjectBuilder, ObjectList, SearchOutcome, TRAILER_BYTES, decode_object,
    rebind_object,
};
use uuid::Uuid;

use crate::edits::{checksum, edit, edit_text};

const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 1 };
/// The size of a block's entry in the index, which ends with the block's checksum.
const BLOCK_ENTRY_BYTES: usize = 36;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let (name, valid) = last_object(input.int_in_range(1..=9)?);
    let object = if input.arbitrary()? {
        edit_one_part(input, &name, &valid)?
    } else {
        let mut bytes = valid.to_vec();
        edit(input, &mut bytes)?;
        bytes
    };
    let is_unchanged = object == valid;
    let object = Bytes::from(object);
    let is_accepted = check_object(&name, &object).is_some();
    assert!(is_accepted || !is_unchanged, "a valid object was rejected");
    assert_eq!(check_rebinding(&name, &object).is_some(), is_accepted);

    let text = edit_text(input, &object_key(KEY, &name))?;
    if let ParsedKey::Object(key, name) = parse_key(&text) {
        assert_eq!(object_key(key, &name), text);
    }
    Ok(())
}

/// The head of a chain of `count` objects. It has three blocks of equal size, with one batch each.
fn last_object(count: u64) -> (ObjectName, Bytes) {
    let (mut list, mut name, mut object) = (ObjectList::new(2), ObjectName::default(), Bytes::new());
    for id in 1..=count {
        name = ObjectName { generation: 1, base: name.end, end: name.end + 10, leader_epoch: 1, id, previous: name.id };
        let mut builder = ObjectBuilder::new(1, 0);
        for base_offset in [name.base, name.base + 2, name.base + 6] {
            let mut batch = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
            batch.append(base_offset, None, Some(b"a"), &[]).append(base_offset + 1, None, None, &[]);
            builder.push(&batch.build()).expect("the batch is valid");
        }
        let state = FooterState {
            topic_name: "orders".to_owned(),
            log_start: LogStart(0),
            end_epoch: 1,
            producers: Bytes::from_static(b"producers"),
            epochs: vec![EpochEntry { epoch: 0, start_offset: 0 }, EpochEntry { epoch: 1, start_offset: 2 }],
            aborted: vec![AbortedTransaction {
                producer_id: 1,
                first_offset: 2,
                last_offset: 99,
                last_stable_offset: 100,
            }],
        };
        let (bytes, footer) = builder.finish(KEY, name, &list, state, 0).expect("the object is valid");
        (object, list) = (bytes, footer.list);
    }
    (name, object)
}

/// Edits the batches, the header, the index, the list or the state without changing their size, and repairs the checksums.
fn edit_one_part(input: &mut Unstructured<'_>, name: &ObjectName, valid: &[u8]) -> Result<Vec<u8>> {
    let header = FooterHeader::from_end(KEY, name, valid.len() as u64, valid).expect("the object is valid");
    let (index, list) = (header.index_range(), header.list_range());
    let bounds =
        [0, header.footer_range().start, index.start, list.start, list.end, (valid.len() - TRAILER_BYTES) as u64];
    let mut parts = [0, 1, 2, 3, 4].map(|part| valid[bounds[part] as usize..bounds[part + 1] as usize].to_vec());
    let part = &mut parts[input.choose_index(5)?];
    let length = part.len();
    edit(input, part)?;
    part.resize(length, 0);

    let [mut batches, mut header, mut index, list, state] = parts;
    let batch_bytes = batches.len() / 3;
    for (batch, entry) in batches.chunks_mut(batch_bytes).zip(index[4..].chunks_mut(BLOCK_ENTRY_BYTES)) {
        let crc = checksum(&batch[21..]);
        batch[17..21].copy_from_slice(&crc);
        entry[BLOCK_ENTRY_BYTES - 4..].copy_from_slice(&checksum(batch));
    }
    // The header ends with the size and the checksum of each part, and then its own checksum.
    let (checked, crc) = header.split_at_mut(TRAILER_BYTES - 4);
    for (field, part) in checked.rchunks_mut(8).zip([&state, &list, &index]) {
        field[4..].copy_from_slice(&checksum(part));
    }
    crc.copy_from_slice(&checksum(checked));
    Ok([batches, header.clone(), index, list, state, header].concat())
}

/// Returns `None` if the object is rejected.
fn check_rebinding(name: &ObjectName, object: &Bytes) -> Option<()> {
    let other = TopicIdPartition { topic: TopicId(Uuid::from_bytes([7; 16])), ..KEY };
    let (rebound, _) = rebind_object(KEY, name, object, other.topic).ok()?;
    assert!(decode_object(KEY, name, &rebound).is_err(), "the copy still belongs to the old topic");
    assert_eq!(rebind_object(other, name, &rebound, KEY.topic).map(|(copy, _)| copy).as_ref(), Ok(object));
    Some(())
}

/// Returns `None` if the object is rejected.
fn check_object(name: &ObjectName, object: &Bytes) -> Option<()> {
    let (batches, footer) = decode_object(KEY, name, object).ok()?;
    for offset in 0..name.base {
        assert!(footer.list.find(offset).is_none_or(|item| item.last.name.end <= name.base));
        assert!(footer.list.entries_from(offset).is_sorted_by(|earlier, later| earlier.name.end == later.name.base));
    }
    let slice = |range: Range<u64>| object.slice(range.start as usize..range.end as usize);
    let header = FooterHeader::from_start(KEY, &footer.entry, &object[batches.len()..]).expect("the header is valid");
    let index = Arc::new(header.decode_index(&slice(header.index_range())).expect("the index is valid"));
    let mut offset = name.base;
    for batch in Batches::new(&batches) {
        let batch = batch.expect("the batch is whole");
        batch.verify().expect("the batch is intact");
        let numbers = index.select(offset, 0).expect("the index has each batch");
        let bytes = slice(index.positions(&numbers));
        let blocks = Blocks::verify(Arc::clone(&index), numbers, bytes).expect("the block is valid");
        match blocks.search(offset..name.end, offset) {
            SearchOutcome::Found(record) => assert!((offset..name.end).contains(&record.offset)),
            SearchOutcome::AtMost(timestamp) => assert!(timestamp < offset),
        }
        let read = blocks.read(offset..name.end, 0, true);
        assert_eq!(read.records, batch.bytes);
        offset = read.next_offset;
    }
    assert_eq!(index.select(offset, 0), None);
    Some(())
}
