// SPDX-License-Identifier: Apache-2.0
//! Message sets in format 0 and 1. A set that Produce accepts becomes a readable batch with the same keys, values and
//! timestamps that a plain reader finds in the set. A set that the input has not edited is always accepted.

use arbitrary::{Result, Unstructured};
use odradek_model::{Timestamp, TopicSettings};
use odradek_records::{Batch, Compression, LegacyMessage, ProduceRules, compress, decompress, validate_produced};

use crate::edits::{BOUNDARIES, edit, short_bytes};

const NOW_MS: Timestamp = 1_800_000_000_000;
const MAX_DECOMPRESSED_BYTES: usize = 1 << 20;
/// Positions in a message. The checksum covers everything after itself.
const SIZE_AT: usize = 8;
const CHECKSUM_AT: usize = 12;
const MAGIC_AT: usize = 16;
/// Position of the header checksum in an LZ4 frame without a content size.
const LZ4_CHECKSUM_AT: usize = 6;

/// Timestamp, key and value.
type Content = (Timestamp, Option<Vec<u8>>, Option<Vec<u8>>);

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let rules = ProduceRules {
        decompressed_bytes_max: MAX_DECOMPRESSED_BYTES,
        timestamp_after_max_ms: i64::MAX,
        ..ProduceRules::new(&TopicSettings::default(), input.int_in_range(0..=2)?)
    };
    let mut is_edited = false;
    let set = message_set(input, &mut is_edited)?;
    let mut scanned_bytes = 0;
    let accepted = validate_produced(&set.clone().into(), &rules, NOW_MS, &mut scanned_bytes);
    assert!(scanned_bytes <= (MAX_DECOMPRESSED_BYTES + set.len()) as u64);
    let stored = match accepted {
        Ok(batch) if set[MAGIC_AT] < 2 => batch.to_vec(),
        outcome => {
            assert!(is_edited, "a valid set was not converted: {outcome:?}");
            return Ok(());
        }
    };
    let batch = Batch::parse(&stored).expect("an accepted batch is readable");
    batch.verify().expect("an accepted batch has the right checksum");
    let records = batch.records().expect("an accepted batch can be decompressed");
    let contents = records.iter().map(|record| {
        let record = record.expect("an accepted record is valid");
        (batch.header.record_timestamp(record.timestamp_delta), record.key.map(Vec::from), record.value.map(Vec::from))
    });
    assert_eq!(Some(contents.collect()), read(&set));
    Ok(())
}

/// A valid set that is edited before and after its compression. The checksums of its messages are correct.
fn message_set(input: &mut Unstructured<'_>, is_edited: &mut bool) -> Result<Vec<u8>> {
    let mut edit_and_repair = |input: &mut Unstructured<'_>, bytes: &mut Vec<u8>, has_messages: bool| -> Result<()> {
        let original = bytes.clone();
        if input.arbitrary()? {
            edit(input, bytes)?;
        }
        *is_edited |= *bytes != original;
        if has_messages {
            repair_checksums(bytes);
        }
        Ok(())
    };
    let has_timestamps: bool = input.arbitrary()?;
    let codec = Compression::from_id(input.int_in_range(0..=3)?).expect("the old formats have four codecs");
    let mut set = Vec::new();
    for _ in 0..input.int_in_range(1..=2)? {
        let mut messages = Vec::new();
        for _ in 0..input.int_in_range(1..=3)? {
            let timestamp = if input.ratio(3, 4)? { NOW_MS } else { (*input.choose(&BOUNDARIES)?).max(-1) };
            let mut nullable = || -> Result<_> { Ok(Some(short_bytes(input, 8)?).filter(|bytes| bytes.len() != 1)) };
            messages.extend(LegacyMessage::new(has_timestamps.then_some(timestamp), nullable()?, nullable()?).encode());
        }
        if codec != Compression::None {
            edit_and_repair(input, &mut messages, true)?;
            let mut value = compress(codec, &messages);
            edit_and_repair(input, &mut value, false)?;
            let timestamp = has_timestamps.then_some(NOW_MS);
            messages = LegacyMessage { timestamp, codec, key: None, value: Some(&value) }.encode();
        }
        set.extend(messages);
    }
    edit_and_repair(input, &mut set, true)?;
    Ok(set)
}

/// The size of the first message, if the bytes contain all of it.
fn message_size(set: &[u8]) -> Option<usize> {
    let size = CHECKSUM_AT + u32::from_be_bytes(*set.get(SIZE_AT..)?.first_chunk()?) as usize;
    (MAGIC_AT..=set.len()).contains(&size).then_some(size)
}

fn repair_checksums(mut set: &mut [u8]) {
    while let Some(size) = message_size(set) {
        let (message, rest) = set.split_at_mut(size);
        let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &message[MAGIC_AT..]) as u32;
        message[CHECKSUM_AT..MAGIC_AT].copy_from_slice(&checksum.to_be_bytes());
        set = rest;
    }
}

/// Reads a set in the simplest way: it decompresses each wrapper as a whole.
fn read(mut set: &[u8]) -> Option<Vec<Content>> {
    fn field(rest: &mut &[u8]) -> Option<Result<Vec<u8>, i32>> {
        let length = i32::from_be_bytes(*rest.split_off(..4)?.first_chunk()?);
        let Ok(length) = usize::try_from(length) else { return Some(Err(length)) };
        Some(Ok(rest.split_off(..length)?.to_vec()))
    }
    let mut contents = Vec::new();
    while !set.is_empty() {
        let size = message_size(set)?;
        let (&[magic, attributes], mut rest) = set.split_off(..size)?[MAGIC_AT..].split_first_chunk()?;
        let timestamp = if magic == 0 { NOW_MS } else { i64::from_be_bytes(*rest.split_off(..8)?.first_chunk()?) };
        let (key, value) = (field(&mut rest)?.ok(), field(&mut rest)?.ok());
        match Compression::from_id(attributes & 7)? {
            Compression::None => contents.push((timestamp, key, value)),
            Compression::Lz4 if magic == 0 => contents.extend(read(&lz4_with_any_header_checksum(value?)?)?),
            codec => contents.extend(read(&decompress(codec, &value?, MAX_DECOMPRESSED_BYTES).ok()?)?),
        }
    }
    Some(contents)
}

fn lz4_with_any_header_checksum(mut frame: Vec<u8>) -> Option<Vec<u8>> {
    let has_content_size = frame.get(4)? & 0x08 != 0;
    let at = LZ4_CHECKSUM_AT + if has_content_size { size_of::<u64>() } else { 0 };
    (0..=u8::MAX).find_map(|checksum| {
        *frame.get_mut(at)? = checksum;
        decompress(Compression::Lz4, &frame, MAX_DECOMPRESSED_BYTES).ok()
    })
}
