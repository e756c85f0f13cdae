// SPDX-License-Identifier: Apache-2.0
//! A topic and a registry that tests change while a writer reads them.
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_capture::{BoxFuture, Error, ErrorKind, Fetch, Lookup, PartitionRead, SchemaLookup, Source, Topic};
use odradek_model::{TopicId, TopicName, TopicPartition};
use odradek_records::{BatchBuilder, BatchOptions, RecordHeader, SchemaId};
use odradek_registry_formats::{Budget, Format, Schema};
use odradek_wire::messages::PartitionData;
use parking_lot::Mutex;

/// The batches of one response.
const RESPONSE_BATCHES: usize = 200;

/// A batch with one offset.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) epoch: i32,
    pub(crate) timestamp: i64,
    /// The number of its headers, which are empty.
    pub(crate) headers: usize,
    /// A record with a key and without a value is a tombstone.
    pub(crate) key: Option<String>,
    /// `None` for the marker of a transaction.
    pub(crate) value: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
pub(crate) struct Log {
    /// By offset, including those before the start.
    pub(crate) entries: Vec<Entry>,
    pub(crate) start: i64,
    /// The offsets that compaction has removed.
    pub(crate) compacted: Vec<i64>,
    pub(crate) epoch: i32,
}

impl Log {
    fn end(&self) -> i64 {
        self.entries.len() as i64
    }

    /// Follows a broker's rules for `last_fetched_epoch`.
    fn read(&self, partition: i32, offset: i64, last_epoch: Option<i32>) -> PartitionRead {
        if offset < self.start || last_epoch > Some(self.epoch) {
            return PartitionRead::OutOfRange;
        }
        if let Some(last) = last_epoch {
            let older = &self.entries[..self.entries.partition_point(|entry| entry.epoch <= last)];
            let (epoch, end_offset) = (older.last().map_or(last, |entry| entry.epoch), older.len() as i64);
            if epoch < last || end_offset < offset {
                return PartitionRead::Diverged { epoch, end_offset };
            }
        }
        let Some(wanted) = self.entries.get(offset as usize..) else { return PartitionRead::OutOfRange };
        let mut bytes = Vec::new();
        let remaining = (offset..).zip(wanted).filter(|(offset, _)| !self.compacted.contains(offset));
        for (base_offset, entry) in remaining.take(RESPONSE_BATCHES) {
            let (partition_leader_epoch, control) = (entry.epoch, entry.key.is_none() && entry.value.is_none());
            let options = BatchOptions { base_offset, partition_leader_epoch, control, ..BatchOptions::default() };
            let mut batch = BatchBuilder::new(options);
            let headers = vec![RecordHeader { key: b"", value: None }; entry.headers];
            batch.append(entry.timestamp, entry.key.as_ref().map(String::as_bytes), entry.value.as_deref(), &headers);
            bytes.extend(batch.build());
        }
        let data = PartitionData { records: Some(Bytes::from(bytes).into()), ..PartitionData::default() };
        let name = TopicPartition { topic: TopicName::new("any").unwrap(), partition };
        PartitionRead::records(name, offset, data, self.end())
    }
}

pub(crate) struct TopicState {
    pub(crate) id: TopicId,
    pub(crate) logs: Vec<Log>,
    pub(crate) connection: u64,
}

#[derive(Clone)]
pub(crate) struct TestTopic(pub(crate) Arc<Mutex<TopicState>>);

pub(crate) fn topic_id(number: u128) -> TopicId {
    TopicId(uuid::Uuid::from_u128(number))
}

impl TestTopic {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(TopicState { id: topic_id(1), logs: vec![Log::default()], connection: 0 })))
    }

    pub(crate) fn change(&self, partition: usize, change: impl FnOnce(&mut Log)) {
        change(&mut self.0.lock().logs[partition]);
    }

    pub(crate) fn append(&self, partition: usize, timestamp: i64, value: Option<Vec<u8>>) {
        self.change(partition, |log| {
            log.entries.push(Entry { epoch: log.epoch, timestamp, headers: 0, key: None, value });
        });
    }

    pub(crate) fn append_keyed(&self, partition: usize, timestamp: i64, key: &str, value: Option<Vec<u8>>) {
        let key = Some(key.to_owned());
        self.change(partition, |log| log.entries.push(Entry { epoch: log.epoch, timestamp, headers: 0, key, value }));
    }
}

impl Source for TestTopic {
    fn describe(&mut self) -> BoxFuture<'_, Result<Topic, Error>> {
        let state = self.0.lock();
        Box::pin(std::future::ready(Ok(Topic { id: state.id, partitions: state.logs.len() as i32 })))
    }

    fn bounds<'a>(&'a mut self, partitions: &'a [i32]) -> BoxFuture<'a, Result<BTreeMap<i32, Range<i64>>, Error>> {
        let logs = &self.0.lock().logs;
        let bounds = partitions.iter().map(|&one| (one, logs[one as usize].start..logs[one as usize].end())).collect();
        Box::pin(std::future::ready(Ok(bounds)))
    }

    fn fetch<'a>(&'a mut self, fetch: &'a Fetch) -> BoxFuture<'a, BTreeMap<i32, PartitionRead>> {
        let state = self.0.lock();
        let reads = fetch.cursors.iter().map(|(&partition, cursor)| {
            let log = state.logs.get(partition as usize).filter(|_| state.id == fetch.topic_id);
            let unknown = || PartitionRead::Failed(ErrorKind::Unavailable.because("unknown topic id"));
            (partition, log.map_or_else(unknown, |log| log.read(partition, cursor.offset, cursor.last_epoch)))
        });
        Box::pin(std::future::ready(reads.collect()))
    }

    fn is_compacted(&mut self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn connection(&self, _partition: i32) -> u64 {
        self.0.lock().connection
    }
}

#[derive(Default)]
pub(crate) struct RegistryState {
    /// Schema `n` has one string field, `field_n`. All higher ids are unknown.
    pub(crate) highest_id: i32,
    /// Added to `n` in the names of the fields, as if the registry had been restored and had used the ids again.
    pub(crate) renumbering: i32,
    pub(crate) is_down: bool,
    pub(crate) lookups: usize,
}

#[derive(Clone, Default)]
pub(crate) struct TestRegistry(pub(crate) Arc<Mutex<RegistryState>>);

/// A value for the schema with this id.
pub(crate) fn value(id: i32, text: &str) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), &[2 * u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

impl SchemaLookup for TestRegistry {
    fn look_up(&mut self, id: SchemaId) -> BoxFuture<'_, Result<Lookup, Error>> {
        let mut state = self.0.lock();
        state.lookups += 1;
        let outcome = if state.is_down {
            Err(ErrorKind::Unavailable.because("the registry is down"))
        } else if id > SchemaId::Number(state.highest_id) {
            Ok(Lookup::Unknown)
        } else {
            let SchemaId::Number(id) = id else { panic!("no record has a GUID") };
            let id = id + state.renumbering;
            let text =
                format!(r#"{{"type": "record", "name": "R", "fields": [{{"name": "field_{id}", "type": "string"}}]}}"#);
            Ok(Lookup::Found(Arc::new(Schema::parse(Format::Avro, &text, &[], &mut Budget::default()).unwrap()), 100))
        };
        Box::pin(std::future::ready(outcome))
    }
}
