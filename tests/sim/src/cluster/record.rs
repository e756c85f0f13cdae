// SPDX-License-Identifier: Apache-2.0
//! The records that producers send.
//!
//! Each record carries a number that is unique within the run, and that encodes its producer, its key, and whether it
//! is a tombstone. This lets the checkers compare a record's contents with what was sent.

use odradek_model::{LeaderEpoch, Offset, ProducerIdAndEpoch, Timestamp};
use odradek_records::{BatchBuilder, Batches, Record, RecordHeader};
use odradek_wire::Records;
use odradek_wire::messages::ShareFetchPartitionData;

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

pub(super) fn sequence_of(number: u64) -> u64 {
    (number >> 8) % SEQUENCES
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

pub(super) fn is_commit_marker(number: u64) -> bool {
    is_marker(number) && number & 1 != 0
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

/// An offset within a batch of jobs. Logs that diverge have different leader epochs at the same offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    /// The record's number and timestamp. `None` if compaction has removed it, or if the batch is corrupt.
    pub(super) content: Option<(u64, Timestamp)>,
}

/// All offsets of these batches, except for transaction markers.
pub(super) fn jobs(batches: &[u8]) -> Vec<Job> {
    let mut jobs: Vec<Job> = Vec::new();
    for batch in Batches::new(batches).map_while(Result::ok).filter(|batch| !batch.header.is_control()) {
        let (header, first) = (batch.header, jobs.len());
        let leader_epoch = header.partition_leader_epoch;
        jobs.extend((header.base_offset..header.next_offset()).map(|offset| Job {
            offset,
            leader_epoch,
            content: None,
        }));
        if batch.verify().is_ok() {
            for record in batch.records().expect("uncompressed records").iter().map_while(Result::ok) {
                let timestamp = header.base_timestamp + record.timestamp_delta;
                jobs[first + record.offset_delta as usize].content = Some((parse(&record), timestamp));
            }
        }
    }
    jobs
}

/// All offsets of the batches in a response.
pub(super) fn sent_jobs(data: &ShareFetchPartitionData) -> Vec<Job> {
    jobs(&data.records.clone().and_then(Records::into_bytes).unwrap_or_default())
}

/// The jobs that a response has locked for its worker, with their delivery counts.
pub(super) fn acquired_jobs(data: &ShareFetchPartitionData) -> Vec<(Job, i16)> {
    let with_count = |job: Job| {
        let mut ranges = data.acquired_records.iter();
        Some((job, ranges.find(|range| (range.first_offset..=range.last_offset).contains(&job.offset))?.delivery_count))
    };
    sent_jobs(data).into_iter().filter_map(with_count).collect()
}

/// What a dead letter says about its job.
#[derive(Debug)]
pub(super) struct Letter {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) offset: Offset,
    /// `None` if the letter has no content.
    pub(super) number: Option<u64>,
}

/// The dead letters up to the first invalid batch.
pub(super) fn letters(batches: &[u8]) -> Vec<Letter> {
    let mut letters = Vec::new();
    for batch in Batches::new(batches).map_while(Result::ok).take_while(|batch| batch.verify().is_ok()) {
        for record in batch.records().expect("uncompressed records").iter().map_while(Result::ok) {
            let text = |name: &str| {
                let value = record.headers.iter().find(|header| header.key == name.as_bytes())?.value?;
                std::str::from_utf8(value).ok()
            };
            letters.push(Letter {
                topic: text("__dlq.errors.topic").expect("a topic").to_owned(),
                partition: text("__dlq.errors.partition").and_then(|text| text.parse().ok()).expect("a partition"),
                offset: text("__dlq.errors.offset").and_then(|text| text.parse().ok()).expect("an offset"),
                number: text("__dlq.errors.content.omitted").is_none().then(|| parse(&record)),
            });
        }
    }
    letters
}
