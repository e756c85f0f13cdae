// SPDX-License-Identifier: Apache-2.0
//! Writes records to a topic. With `acks=all` the producer is idempotent: a batch that is repeated after an error is
//! written once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Offset, Timestamp, TopicName, TopicPartition};
use odradek_records::{BatchBuilder, BatchOptions, Compression, RecordHeader, increment_sequence};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    InitProducerIdRequest, PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};

use crate::cluster::Client;
use crate::error::{Error, Subject, check};
use crate::partitioner::partition_of;
use crate::retry::Retry;

/// How long a batch is repeated after errors, Kafka's `delivery.timeout.ms`.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(2);
/// `timeout.ms` of a request: how long the leader waits for its followers. Shorter than the limit of the request.
const REPLICATION_TIMEOUT_MS: i32 = 20_000;
/// Uncompressed size of a batch, unless a single record is larger. The brokers' default of `max.message.bytes` is 1
/// MiB.
const BATCH_BYTES: usize = 1_000_000;

/// Which replicas must have a record before it counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// All in-sync replicas.
    All,
    /// The leader. Its failure can lose records, and repeated batches can be written twice.
    Leader,
    /// None: the brokers do not respond, and errors are not reported.
    None,
}

/// A record to write.
#[derive(Clone, Debug)]
pub struct NewRecord {
    /// The key, which determines the partition.
    pub key: Option<Bytes>,
    /// The value; `None` deletes the key in a compacted topic.
    pub value: Option<Bytes>,
    /// Names and values of the headers.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// Time of the record.
    pub timestamp: Timestamp,
}

pub(crate) fn encode_batch(options: BatchOptions, records: &[NewRecord]) -> Bytes {
    let mut batch = BatchBuilder::new(options);
    for record in records {
        let headers: Vec<_> =
            record.headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
        batch.append(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    batch.build()
}

/// What was written to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Number of records.
    pub records: u64,
    /// Offset of the first record; -1 with [`Acks::None`].
    pub first_offset: Offset,
    /// Offset of the last record; -1 with [`Acks::None`].
    pub last_offset: Offset,
}

/// A producer for one topic. Writes one batch at a time to each partition.
#[derive(Debug)]
pub struct Producer {
    topic: TopicName,
    /// The only partition to write to, if the user chose one.
    partition: Option<i32>,
    acks: Acks,
    compression: Compression,
    /// Producer id and epoch with [`Acks::All`].
    identity: Option<(i64, i16)>,
    /// Next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
    leaders: BTreeMap<i32, i32>,
    topic_id: uuid::Uuid,
    /// Partition of the next records without a key.
    next_partition: i32,
    written: BTreeMap<i32, Written>,
}

/// Options of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The topic. It must exist.
    pub topic: TopicName,
    /// The only partition to write to; `None` chooses by key, and spreads records without a key.
    pub partition: Option<i32>,
    /// Which replicas must have a record.
    pub acks: Acks,
    /// Codec of the batches.
    pub compression: Compression,
}

impl Producer {
    /// Prepares to write. Fails if the topic or the partition does not exist.
    pub async fn new(client: &mut Client, options: ProducerOptions) -> Result<Self, Error> {
        let ProducerOptions { topic, partition, acks, compression } = options;
        let mut producer = Self {
            topic,
            partition,
            acks,
            compression,
            identity: None,
            sequences: BTreeMap::new(),
            leaders: BTreeMap::new(),
            topic_id: uuid::Uuid::nil(),
            next_partition: 0,
            written: BTreeMap::new(),
        };
        producer.find_leaders(client).await?;
        if let Some(index) = partition
            && !producer.leaders.contains_key(&index)
        {
            let partition = TopicPartition { topic: producer.topic, partition: index };
            return Err(Error::refused(Subject::Partition(partition), ErrorCode::UnknownTopicOrPartition));
        }
        if acks == Acks::All {
            let mut retry = Retry::within(DELIVERY_TIMEOUT);
            producer.identity = loop {
                let request = || InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
                let response = client.call(|_| request()).await?;
                match check(|| Subject::Cluster, response.error_code, None) {
                    Ok(()) => break Some((response.producer_id, response.producer_epoch)),
                    Err(error) if error.is_retriable() && retry.pause().await => {}
                    Err(error) => return Err(error),
                }
            };
        }
        Ok(producer)
    }

    /// Changes the codec of later batches.
    pub fn set_compression(&mut self, compression: Compression) {
        self.compression = compression;
    }

    /// What was written so far, by partition.
    pub fn written(&self) -> &BTreeMap<i32, Written> {
        &self.written
    }

    /// Writes records, and returns when all are acknowledged. After an error some of them may have been written.
    pub async fn write(&mut self, client: &mut Client, records: Vec<NewRecord>) -> Result<(), Error> {
        let mut batches = self.batches(records);
        let mut retry = None;
        while !batches.is_empty() {
            let Some(error) = self.write_first(client, &mut batches).await? else {
                retry = None;
                continue;
            };
            if !retry.get_or_insert_with(|| Retry::within(DELIVERY_TIMEOUT)).pause().await {
                return Err(error);
            }
            match self.find_leaders(client).await {
                Err(error) if !error.is_retriable() => return Err(error),
                // Without new leaders the next attempt fails again.
                _ => {}
            }
        }
        Ok(())
    }

    async fn find_leaders(&mut self, client: &mut Client) -> Result<(), Error> {
        let is_needed = |name: &TopicPartition| self.partition.is_none_or(|chosen| chosen == name.partition);
        let leaders = client.leaders_of(std::slice::from_ref(&self.topic), is_needed).await?;
        self.leaders = leaders.into_iter().map(|(partition, leader)| (partition.partition, leader)).collect();
        let topics = client.topics(Some(std::slice::from_ref(&self.topic))).await?;
        self.topic_id = topics.first().map(|topic| topic.topic_id).unwrap_or_default();
        Ok(())
    }

    /// Divides records into batches by partition. Records without a key go to one partition per call, as in Kafka's
    /// client, for larger batches.
    fn batches(&mut self, records: Vec<NewRecord>) -> BTreeMap<i32, VecDeque<Vec<NewRecord>>> {
        let partitions = i32::try_from(self.leaders.len()).unwrap_or(i32::MAX);
        let sticky = self.next_partition % partitions.max(1);
        self.next_partition = sticky + 1;
        let mut batches: BTreeMap<i32, VecDeque<Vec<NewRecord>>> = BTreeMap::new();
        let mut sizes: BTreeMap<i32, usize> = BTreeMap::new();
        for record in records {
            let partition = match (self.partition, &record.key) {
                (Some(partition), _) => partition,
                (None, Some(key)) => partition_of(key, partitions),
                (None, None) => sticky,
            };
            let size = Self::size_of(&record);
            let (queue, filled) = (batches.entry(partition).or_default(), sizes.entry(partition).or_default());
            match queue.back_mut() {
                Some(batch) if *filled + size <= BATCH_BYTES => batch.push(record),
                _ => {
                    queue.push_back(vec![record]);
                    *filled = 0;
                }
            }
            *filled += size;
        }
        batches
    }

    /// Upper bound of a record's size in a batch: up to 5 bytes for each length, and 20 for the rest.
    fn size_of(record: &NewRecord) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = record.headers.iter().map(|(name, value)| name.len() + length(value) + 10).sum();
        length(&record.key) + length(&record.value) + headers + 30
    }

    /// Writes the first batch of each partition, and removes those that were written. Returns an error after which the
    /// others can be repeated.
    async fn write_first(
        &mut self,
        client: &mut Client,
        batches: &mut BTreeMap<i32, VecDeque<Vec<NewRecord>>>,
    ) -> Result<Option<Error>, Error> {
        let mut requests: BTreeMap<i32, ProduceRequest> = BTreeMap::new();
        let mut failure = None;
        for (partition, queue) in &*batches {
            let (Some(batch), Some(leader)) = (queue.front(), self.leaders.get(partition)) else {
                failure = Some(Error::refused(self.subject(*partition), ErrorCode::LeaderNotAvailable));
                continue;
            };
            let records = Some(self.encode(*partition, batch));
            let request = requests.entry(*leader).or_insert_with(|| self.request());
            request.topic_data[0].partition_data.push(PartitionProduceData { index: *partition, records });
        }
        if self.acks == Acks::None {
            for (leader, request) in requests {
                let partitions: Vec<i32> = request.topic_data[0].partition_data.iter().map(|data| data.index).collect();
                client.send_to_broker(leader, request).await?;
                for partition in partitions {
                    self.complete(partition, -1, batches);
                }
            }
            return Ok(failure);
        }
        for response in client.call_brokers(requests).await.into_values() {
            let response = match response {
                Ok(response) => response,
                Err(error) if error.is_retriable() => {
                    failure = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            for result in response.responses.into_iter().flat_map(|topic| topic.partition_responses) {
                if let Some(error) = self.handle(&result, batches)? {
                    failure = Some(error);
                }
            }
        }
        Ok(failure)
    }

    fn request(&self) -> ProduceRequest {
        ProduceRequest {
            acks: match self.acks {
                Acks::All => -1,
                Acks::Leader => 1,
                Acks::None => 0,
            },
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data: vec![TopicProduceData {
                name: self.topic.as_str().into(),
                topic_id: self.topic_id,
                partition_data: Vec::new(),
            }],
            ..ProduceRequest::default()
        }
    }

    fn encode(&self, partition: i32, records: &[NewRecord]) -> Bytes {
        let (producer_id, producer_epoch) = self.identity.unwrap_or((NO_PRODUCER_ID, NO_PRODUCER_EPOCH));
        let next = self.sequences.get(&partition).copied().unwrap_or(0);
        let options = BatchOptions {
            compression: self.compression,
            producer_id,
            producer_epoch,
            base_sequence: if self.identity.is_some() { next } else { NO_SEQUENCE },
            ..BatchOptions::default()
        };
        encode_batch(options, records)
    }

    /// Handles the result of one partition. Returns an error after which the batch can be repeated.
    fn handle(
        &mut self,
        result: &PartitionProduceResponse,
        batches: &mut BTreeMap<i32, VecDeque<Vec<NewRecord>>>,
    ) -> Result<Option<Error>, Error> {
        match ErrorCode::from_code(result.error_code) {
            // The latter: the batch was written by an earlier attempt.
            Some(ErrorCode::None | ErrorCode::DuplicateSequenceNumber) => {
                self.complete(result.index, result.base_offset, batches);
                return Ok(None);
            }
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                // The topic's limit may be smaller than our batches. The two halves are written one after the other.
                if let Some(queue) = batches.get_mut(&result.index)
                    && let Some(batch) = queue.front_mut()
                    && batch.len() > 1
                {
                    let second = batch.split_off(batch.len() / 2);
                    queue.insert(1, second);
                    return Ok(None);
                }
            }
            _ => {}
        }
        let records = result.record_errors.iter().find_map(|record| record.batch_index_error_message.as_deref());
        let message = result.error_message.as_deref().or(records);
        match check(|| self.subject(result.index), result.error_code, message) {
            Err(error) if !error.is_retriable() => Err(error),
            outcome => Ok(outcome.err()),
        }
    }

    /// Removes the first batch of a partition after it was written.
    fn complete(&mut self, partition: i32, base_offset: Offset, batches: &mut BTreeMap<i32, VecDeque<Vec<NewRecord>>>) {
        let Some(queue) = batches.get_mut(&partition) else { return };
        let Some(batch) = queue.pop_front() else { return };
        if queue.is_empty() {
            batches.remove(&partition);
        }
        let count = i32::try_from(batch.len()).unwrap_or(i32::MAX);
        let sequence = self.sequences.entry(partition).or_default();
        *sequence = increment_sequence(*sequence, count);
        let last_offset = if base_offset < 0 { -1 } else { base_offset + i64::from(count) - 1 };
        let none = Written { records: 0, first_offset: base_offset, last_offset };
        let written = self.written.entry(partition).or_insert(none);
        written.records += batch.len() as u64;
        written.last_offset = last_offset;
    }

    fn subject(&self, partition: i32) -> Subject {
        Subject::Partition(TopicPartition { topic: self.topic.clone(), partition })
    }
}
