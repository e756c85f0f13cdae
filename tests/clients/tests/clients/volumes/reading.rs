// SPDX-License-Identifier: Apache-2.0
//! Reads a replica as a consumer with `read_committed` would, and compares the result with the ledger.

use super::client::{Client, Fetched};
use super::ledger::{Topic, Usage};
use super::wire::{Record, valid_batches};
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

/// Error codes that concern the whole partition: it is unknown, has no leader, or has no replica on this broker.
const PARTITION_ERRORS: [i16; 4] = [3, 5, 6, 9];

/// How a response differs from what was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Symptom {
    /// A consumer gets a record that was aborted or never written, or skips a record without an error.
    Deceived,
    /// Records below the log start, or a deleted topic, are back.
    Resurrected,
    /// A client gets an error, or cannot make progress.
    Error,
    /// The log ends too early, or a coordinator has an older state.
    Behind,
}

/// A difference from the ledger, with the topic whose files contain the state.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) topic: String,
    pub(super) symptom: Symptom,
    pub(super) text: String,
}

impl Fault {
    pub(super) fn new(topic: &str, symptom: Symptom, text: impl std::fmt::Display) -> Self {
        Self { topic: topic.to_owned(), symptom, text: format!("{topic}: {text:#}") }
    }
}

/// What a consumer gets from one replica.
#[derive(Default)]
pub(super) struct Reading {
    pub(super) records: BTreeMap<i64, Record>,
    /// The valid batches as the broker has sent them.
    pub(super) bytes: Vec<u8>,
    /// The offsets at which the consumer could not continue, with the reason.
    pub(super) errors: BTreeMap<i64, String>,
    pub(super) high_watermark: i64,
    /// The offset at which the consumer has stopped.
    pub(super) position: i64,
}

impl Reading {
    /// Reads from `start` on. After an error below `end` it continues at the next offset, as a person might tell a consumer to.
    pub(super) fn of(client: &mut Client, broker: i32, topic: &str, start: i64, end: i64) -> Result<Self> {
        let mut reading = Self { position: start, ..Self::default() };
        loop {
            let position = reading.position;
            // A broker that finds an unreadable file while it sends a response can only close the connection.
            let error = match client.fetch(broker, topic, position) {
                Err(error) if reading.errors.is_empty() && client.topics(broker).is_err() => return Err(error),
                Err(error) => format!("{error:#}"),
                Ok(fetched) if fetched.error != 0 => {
                    ensure!(!PARTITION_ERRORS.contains(&fetched.error), "Fetch: error code {}", fetched.error);
                    format!("error code {}", fetched.error)
                }
                Ok(fetched) => {
                    reading.consume(&fetched);
                    if reading.position >= fetched.last_stable_offset {
                        return Ok(reading);
                    } else if reading.position > position {
                        continue;
                    }
                    format!("no valid batch in {} bytes", fetched.batches.len())
                }
            };
            reading.errors.insert(position, error);
            reading.position += 1;
            if reading.position >= end {
                return Ok(reading);
            }
        }
    }

    fn consume(&mut self, fetched: &Fetched) {
        self.high_watermark = fetched.high_watermark;
        let (mut ahead, mut aborting) = (fetched.aborted.clone(), BTreeSet::new());
        for batch in valid_batches(&fetched.batches) {
            let begun = ahead.extract_if(.., |(_, first_offset)| *first_offset < batch.next_offset);
            aborting.extend(begun.map(|(producer_id, _)| producer_id));
            if batch.is_marker {
                // The key of a marker is a version and a type, which is 0 for an abort.
                if batch.records.iter().any(|(_, marker)| marker.key.ends_with(&[0, 0])) {
                    aborting.remove(&batch.producer_id);
                }
            } else if !(batch.is_transactional && aborting.contains(&batch.producer_id)) {
                self.records.extend(batch.records.into_iter().filter(|(offset, _)| *offset >= self.position));
            }
            self.bytes.extend(batch.bytes);
            self.position = self.position.max(batch.next_offset);
        }
    }

    /// The last value of each key that has no tombstone. Compaction does not change this table.
    pub(super) fn table(&self) -> BTreeMap<&[u8], &[u8]> {
        let last: BTreeMap<_, _> = self.records.values().map(|record| (&record.key[..], &record.value)).collect();
        last.into_iter().filter_map(|(key, value)| Some((key, value.as_deref()?))).collect()
    }

    /// The offsets of the acknowledged records that the consumer needs, and has not received.
    fn missing(&self, topic: &Topic) -> Vec<i64> {
        let mut needed: Vec<_> = topic.records.range(topic.start..).collect();
        if topic.usage == Usage::Compacted {
            // The last record of each key. A tombstone is needed only if the consumer has received a value for its key.
            let last: BTreeMap<_, _> = needed.iter().map(|(offset, record)| (&record.key, **offset)).collect();
            let table = self.table();
            needed.retain(|(offset, record)| {
                last[&record.key] == **offset && (record.value.is_some() || table.contains_key(&record.key[..]))
            });
        }
        needed.into_iter().map(|(offset, _)| *offset).filter(|offset| !self.records.contains_key(offset)).collect()
    }

    /// Fails if the consumer has met an error, or has stopped before `end`.
    pub(super) fn check_reaches(&self, end: i64) -> Result<(), (Symptom, String)> {
        if let Some((offset, error)) = self.errors.first_key_value() {
            return Err((Symptom::Error, format!("{} offsets from {offset} on fail: {error}", self.errors.len())));
        }
        let (position, high_watermark) = (self.position, self.high_watermark);
        if high_watermark < end {
            Err((Symptom::Behind, format!("the log ends at {high_watermark} instead of {end}")))
        } else if position < high_watermark {
            Err((Symptom::Error, format!("an open transaction holds consumers at {position} of {high_watermark}")))
        } else {
            Ok(())
        }
    }
}

/// Reads a replica, and fails if it deceives the consumer. The result may contain errors, and may end too early.
pub(super) fn read_replica(client: &mut Client, broker: i32, topic: &Topic) -> Result<Reading, Fault> {
    let fault = |symptom, text: String| Fault::new(&topic.name, symptom, format!("broker {broker}: {text}"));
    let failed = |error: anyhow::Error| fault(Symptom::Error, format!("{error:#}"));
    let mut read = || Reading::of(client, broker, &topic.name, topic.start, topic.end).map_err(failed);
    let mut reading = read()?;
    // Compaction may remove a value and its tombstone between two fetches. The next consumer then gets neither.
    if reading.missing(topic).first().is_some_and(|offset| topic.records[offset].value.is_none()) {
        reading = read()?;
    }
    let wrong = reading.records.iter().filter(|(offset, record)| topic.records.get(offset) != Some(record));
    let wrong: Vec<_> = wrong.map(|(offset, _)| offset).collect();
    if !wrong.is_empty() {
        return Err(fault(Symptom::Deceived, format!("the records at {wrong:?} were aborted, or not written there")));
    }
    let mut skipped = reading.missing(topic);
    skipped.retain(|offset| *offset < reading.position && !reading.errors.contains_key(offset));
    if !skipped.is_empty() {
        return Err(fault(Symptom::Deceived, format!("a consumer skips the offsets {skipped:?} without an error")));
    }
    Ok(reading)
}

/// Reads a replica, and requires exactly the acknowledged records.
pub(super) fn check_replica(client: &mut Client, broker: i32, topic: &Topic) -> Result<Reading, Fault> {
    let fault = |symptom, text: String| Fault::new(&topic.name, symptom, format!("broker {broker}: {text}"));
    let failed = |error: anyhow::Error| fault(Symptom::Error, format!("{error:#}"));
    let reading = read_replica(client, broker, topic)?;
    reading.check_reaches(topic.end).map_err(|(symptom, text)| fault(symptom, text))?;
    if topic.start > 0 && !client.fetch(broker, &topic.name, topic.start - 1).map_err(failed)?.batches.is_empty() {
        return Err(fault(Symptom::Resurrected, format!("the deleted records below {} are back", topic.start)));
    }
    Ok(reading)
}
