// SPDX-License-Identifier: Apache-2.0
//! The records that producers send.
//!
//! Each record carries a number that is unique within the run, and that encodes its producer, its key, and whether it
//! is a tombstone. This lets the checkers compare a record's contents with what was sent.

use odradek_model::{ProducerIdAndEpoch, Timestamp};
use odradek_records::{BatchBuilder, Record, RecordHeader};

/// The bit of transaction markers, which no producer sends.
const MARKER: u64 = 1 << 63;
/// Keys are below this number.
pub(super) const KEYS: u64 = 128;
/// The bit of tombstones.
const TOMBSTONE: u64 = KEYS;
/// Sequences are below this number.
const SEQUENCES: u64 = 1 << 24;

/// The number of a record. Those of one producer rise with the sequence.
pub(super) fn number(producer: u64, sequence: u64, key: u64, is_tombstone: bool) -> u64 {
    assert!(sequence < SEQUENCES && key < KEYS, "{sequence} or {key} is too large");
    (producer << 32) | (sequence << 8) | if is_tombstone { TOMBSTONE } else { 0 } | key
}

pub(super) fn producer_of(number: u64) -> u64 {
    number >> 32
}

pub(super) fn key_of(number: u64) -> u64 {
    number % KEYS
}

pub(super) fn is_tombstone(number: u64) -> bool {
    number & TOMBSTONE != 0
}

/// The number of a transaction marker in a log.
pub(super) fn marker(producer: ProducerIdAndEpoch, is_commit: bool) -> u64 {
    MARKER | (producer.id as u64) << 20 >> 1 | (producer.epoch as u64) << 1 | u64::from(is_commit)
}

pub(super) fn is_marker(number: u64) -> bool {
    number & MARKER != 0
}

/// Appends a record to a batch. Its value is the number and `padding` zero bytes.
pub(super) fn append(batch: &mut BatchBuilder, timestamp_ms: Timestamp, number: u64, padding: usize) {
    let bytes = number.to_be_bytes();
    let mut value = bytes.to_vec();
    value.resize(bytes.len() + padding, 0);
    let value = (!is_tombstone(number)).then_some(&value[..]);
    let headers = [RecordHeader { key: b"number", value: Some(&bytes) }];
    batch.append(timestamp_ms, Some(&[key_of(number) as u8]), value, &headers);
}

/// The number of a record.
///
/// # Panics
/// If the record has another key or value than the one with this number.
pub(super) fn parse(record: &Record<'_>) -> u64 {
    let header = record.headers.iter().next().and_then(|header| header.value?.first_chunk::<8>());
    let number = u64::from_be_bytes(*header.expect("a record of a producer"));
    let value = record.value.and_then(|value| value.first_chunk::<8>());
    assert_eq!(record.key, Some(&[key_of(number) as u8][..]), "the key of {number:x}");
    assert_eq!(value.copied(), (!is_tombstone(number)).then(|| number.to_be_bytes()), "the value of {number:x}");
    number
}
