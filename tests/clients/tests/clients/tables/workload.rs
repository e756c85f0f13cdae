// SPDX-License-Identifier: Apache-2.0
//! Writes transactions with random schemas and values to one topic of each format, and compares tables with what was committed.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_client_tests::native;
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{Random, RegistryApi, eventually};
use odradek_registry_formats::Format;
use rdkafka::Message as _;
use rdkafka::producer::BaseRecord;
use serde_json::{Map, Value, json};

use super::readers::wait_for_offsets;
use super::samples::{Sample, is_same, spell_timestamp};
use super::{Mode, RECOVERY_TIMEOUT};
use crate::rest_proxy::cluster::read_partition;

pub(super) const TOPICS: [&str; 3] = ["avro", "protobuf", "json"];
const FORMATS: [Format; 3] = [Format::Avro, Format::Protobuf, Format::Json];
const PARTITIONS: usize = 2;
const DAY_MS: i64 = 86_400_000;

/// A record, and the row that it must become.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) partition: usize,
    /// Known only after [`Workload::read_topics`].
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    key: String,
    /// `None` for a tombstone.
    value: Option<Vec<u8>>,
    row: Value,
}

struct Topic {
    sample: Sample,
    schema_id: i32,
    committed: [Vec<Record>; PARTITIONS],
}

pub(super) struct Workload {
    bootstrap: String,
    producer: TransactionalProducer,
    random: Random,
    topics: [Topic; 3],
    pub(super) commits: u64,
    pub(super) aborts: u64,
}

impl Workload {
    /// Creates the topics, and registers their first schemas.
    pub(super) fn start(bootstrap: &str, replicas: i32, registry: &RegistryApi, seed: u64) -> Result<Self> {
        for topic in TOPICS {
            native::create_replicated_topic(bootstrap, topic, PARTITIONS as i32, replicas, &[])?;
        }
        eventually(RECOVERY_TIMEOUT, || registry.succeed("PUT /config", &json!({"compatibility": "NONE"})))?;
        let topic = |format| Topic { sample: Sample::new(format, seed), schema_id: 0, committed: Default::default() };
        let mut workload = Self {
            bootstrap: bootstrap.to_owned(),
            producer: TransactionalProducer::start(bootstrap, "tables")?,
            random: Random::new(seed),
            topics: FORMATS.map(topic),
            commits: 0,
            aborts: 0,
        };
        workload.evolve(registry)?;
        Ok(workload)
    }

    /// Registers the next version of each schema, which the following records use.
    pub(super) fn evolve(&mut self, registry: &RegistryApi) -> Result<()> {
        for ((topic, name), format) in self.topics.iter_mut().zip(TOPICS).zip(FORMATS) {
            topic.sample.evolve();
            let register = || registry.register(&format!("{name}-value"), format.name(), &topic.sample.text());
            topic.schema_id = eventually(RECOVERY_TIMEOUT, register)? as i32;
        }
        Ok(())
    }

    /// Writes transactions until one is committed, each with two records for each partition. A quarter of them is aborted.
    pub(super) fn write(&mut self) -> Result<()> {
        loop {
            self.producer.begin()?;
            let mut sent = Vec::new();
            let outcome = self.send_records(&mut sent).and_then(|()| self.producer.flush());
            // librdkafka refuses to abort a transaction whose commit may have succeeded, so each outcome is known.
            if outcome.is_ok() && !self.random.one_in(4) && self.producer.commit().is_ok() {
                for (topic, record) in sent {
                    self.topics[topic].committed[record.partition].push(record);
                }
                self.commits += 1;
                return Ok(());
            }
            self.producer.abort().with_context(|| format!("aborting a transaction whose writes gave {outcome:?}"))?;
            self.aborts += 1;
        }
    }

    fn send_records(&mut self, sent: &mut Vec<(usize, Record)>) -> Result<()> {
        for (topic, name) in TOPICS.iter().enumerate() {
            for partition in (0..PARTITIONS).chain(0..PARTITIONS) {
                let record = self.new_record(topic, partition)?;
                let empty = BaseRecord::to(name).partition(partition as i32).timestamp(record.timestamp_ms);
                self.producer
                    .send_record(BaseRecord { payload: record.value.as_deref(), ..empty.key(record.key.as_bytes()) })?;
                sent.push((topic, record));
            }
        }
        Ok(())
    }

    /// The keys grow in number, so that a wrong row of a key is often not replaced before the end.
    fn new_record(&mut self, topic: usize, partition: usize) -> Result<Record> {
        let Topic { sample, schema_id, .. } = &mut self.topics[topic];
        let (value, row) = if self.random.one_in(10) {
            (None, json!({}))
        } else {
            let (payload, row) = sample.value();
            (Some([&[0][..], &schema_id.to_be_bytes(), &payload].concat()), row)
        };
        let age_ms = if self.random.one_in(20) { self.random.within(1, 2) * DAY_MS } else { 0 };
        let timestamp_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64 - age_ms;
        let key = format!("{partition}-{}", self.random.between(0, 4 + self.commits));
        Ok(Record { partition, offset: -1, timestamp_ms, key, value, row })
    }

    /// Takes the offsets from librdkafka's consumer, which must return exactly the committed records.
    pub(super) fn read_topics(&mut self) -> Result<()> {
        for (topic, name) in self.topics.iter_mut().zip(TOPICS) {
            for (partition, records) in (0..).zip(&mut topic.committed) {
                // A commit returns before its markers are written.
                let log = eventually(RECOVERY_TIMEOUT, || {
                    let log = read_partition(&self.bootstrap, name, partition)?;
                    ensure!(log.len() == records.len(), "{name}-{partition}: {} of {}", log.len(), records.len());
                    Ok(log)
                })?;
                for (record, stored) in records.iter_mut().zip(log) {
                    record.offset = stored.offset();
                    let is_equal =
                        stored.key() == Some(record.key.as_bytes()) && stored.payload() == record.value.as_deref();
                    ensure!(is_equal, "offset {} of {name}-{partition} was not committed", record.offset);
                }
            }
        }
        Ok(())
    }

    /// Waits until the capture with this group has all that [`Self::read_topics`] has found in a topic.
    pub(super) fn wait_for(&self, group: &str, topic: usize) -> Result<()> {
        let end = |records: &Vec<Record>| records.last().map_or(0, |record| record.offset + 1);
        wait_for_offsets(&self.bootstrap, group, TOPICS[topic], &self.topics[topic].committed.each_ref().map(end))
    }

    /// The records that a table of a topic must have, by partition and offset.
    pub(super) fn expected(&self, topic: usize, mode: Mode) -> Vec<&Record> {
        let all = self.topics[topic].committed.iter().flatten();
        let last: BTreeMap<&str, i64> = all.clone().map(|record| (record.key.as_str(), record.offset)).collect();
        let is_latest = |record: &Record| record.value.is_some() && last[record.key.as_str()] == record.offset;
        all.filter(|record| mode == Mode::Append || is_latest(record)).collect()
    }
}

/// Replaces each empty list and object with null, and removes the members that are null.
fn without_empty_parts(value: &Value) -> Value {
    match value {
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(items) => items.iter().map(without_empty_parts).collect(),
        Value::Object(members) => {
            let members = members.iter().map(|(name, value)| (name.clone(), without_empty_parts(value)));
            let members: Map<_, _> = members.filter(|(_, value)| !value.is_null()).collect();
            if members.is_empty() { Value::Null } else { members.into() }
        }
        _ => value.clone(),
    }
}

/// Checks that the rows from `source` have exactly one row for each record, with its key, time and values.
pub(super) fn compare(source: &str, expected: &[&Record], rows: &[Value]) -> Result<()> {
    // pyiceberg 0.12 returns an empty list or map of structs where a file has null. The other readers check that difference.
    let has_values = |expected: &Value, row: &Value| {
        is_same(expected, row)
            || source.starts_with("pyiceberg:") && without_empty_parts(expected) == without_empty_parts(row)
    };
    let mut by_offset = BTreeMap::new();
    for row in rows {
        let place = ["partition", "offset"].map(|name| row["_kafka"][name].as_i64().unwrap_or(-1));
        ensure!(by_offset.insert(place, row).is_none(), "{source}: partition and offset {place:?} have two rows");
    }
    for record in expected {
        let place = [record.partition as i64, record.offset];
        let mut row = by_offset.remove(&place).with_context(|| format!("{source}: {place:?} has no row"))?.clone();
        let origin = row["_kafka"].take();
        let is_equal = origin["error"].is_null()
            && origin["key"] == BASE64_STANDARD.encode(&record.key)
            && origin["timestamp"] == spell_timestamp(record.timestamp_ms * 1000, "Z")
            && has_values(&record.row, &row);
        ensure!(is_equal, "{source}: {origin} with the key {}:\nexpected {}\n     got {row}", record.key, record.row);
    }
    ensure!(by_offset.is_empty(), "{source}: these offsets must have no rows: {:?}", by_offset.keys());
    Ok(())
}
