// SPDX-License-Identifier: Apache-2.0
//! Reads records of assigned partitions. Has at most one request to each leader at a time, on connections of its own,
//! so that heartbeats of a group never wait for records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{Offset, Timestamp, TopicName, TopicPartition};
use odradek_records::{BatchError, Batches, RecordHeaders};
use odradek_wire::messages::{AbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use odradek_wire::{ErrorCode, Records};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::{Client, REQUEST_LIMIT};
use crate::connection::Connection;
use crate::error::{Error, Subject, check};
use crate::isolation::AbortedBatches;
use crate::offsets::Position;
use crate::retry::Retry;

/// How long a partition may fail before reading ends.
const FAILURE_LIMIT: Duration = Duration::from_mins(1);
/// How long a leader waits for new records.
const MAX_WAIT_MS: i32 = 500;
/// Maximum size of the batches of a partition in a response (Kafka's `max.partition.fetch.bytes`). A larger first batch
/// is returned whole.
const PARTITION_BYTES: i32 = 1 << 20;
/// Default maximum size of all batches in a response. With one response per leader this bounds the memory of the consumer.
const RESPONSE_BYTES: i32 = 8 << 20;

/// Batches of one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The partition.
    pub partition: TopicPartition,
    /// Offset of the first wanted record. The first batch may start before it.
    pub offset: Offset,
    batches: Bytes,
    /// The transactions whose records must not be read, by their first offset.
    aborted: Vec<AbortedTransaction>,
}

/// A record and its position. Its slices refer to the decompressed batch.
#[derive(Clone, Copy, Debug)]
pub struct ConsumedRecord<'a> {
    /// Offset of the record.
    pub offset: Offset,
    /// Its timestamp in milliseconds, or -1.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: RecordHeaders<'a>,
}

impl Fetched {
    /// Calls `read` with each record until it breaks or fails. Returns the offset behind the last record that was read,
    /// for [`Consumer::advance`].
    pub fn for_each<E: From<Error>>(
        &self,
        mut read: impl FnMut(ConsumedRecord<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<Offset, E> {
        let unreadable =
            |reason: String| Error::Unreadable { subject: Subject::Partition(self.partition.clone()), reason };
        let mut next = self.offset;
        let mut aborted = AbortedBatches::new(&self.aborted);
        for (index, batch) in Batches::new(&self.batches).enumerate() {
            let batch = match batch {
                Ok(batch) => batch,
                // A response may end within a batch, but not within the first one.
                Err(BatchError::Incomplete { .. }) if index > 0 => break,
                Err(error) => return Err(unreadable(error.to_string()).into()),
            };
            batch.verify().map_err(|error| unreadable(error.to_string()))?;
            // Control batches have the markers of transactions.
            if !aborted.includes(&batch.header) && !batch.header.is_control() {
                let records = batch.records().map_err(|error| unreadable(error.to_string()))?;
                for record in records.iter() {
                    let record = record.map_err(|error| unreadable(error.to_string()))?;
                    let offset = batch.header.base_offset.saturating_add(i64::from(record.offset_delta));
                    if offset < next {
                        continue;
                    }
                    let timestamp = batch.header.record_timestamp(record.timestamp_delta);
                    let (key, value, headers) = (record.key, record.value, record.headers);
                    let flow = read(ConsumedRecord { offset, timestamp, key, value, headers })?;
                    next = offset + 1;
                    if flow.is_break() {
                        return Ok(next);
                    }
                }
            }
            next = next.max(batch.header.next_offset());
        }
        Ok(next)
    }
}

/// The outcome of a request to a leader.
type FetchOutcome = (i32, Result<(FetchResponse, Connection), Error>);

/// Reads partitions from given offsets on.
#[derive(Debug)]
pub struct Consumer {
    topics: Vec<TopicName>,
    /// Offset of the next record of each partition.
    positions: BTreeMap<TopicPartition, Offset>,
    leaders: BTreeMap<TopicPartition, i32>,
    /// Idle connections by leader.
    connections: BTreeMap<i32, Connection>,
    requests: JoinSet<FetchOutcome>,
    /// Leaders with a request.
    busy: BTreeSet<i32>,
    /// The last errors, until a response has none.
    failures: Option<Retry>,
    /// Number of requests so far: with each one the partitions start with the next.
    rotation: usize,
    skipped: Vec<Skipped>,
    /// Maximum size of all batches in a response.
    response_bytes: i32,
}

/// Records that were gone when they should have been read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The partition.
    pub partition: TopicPartition,
    /// Offset that was requested.
    pub from: Offset,
    /// Offset at which reading continues.
    pub to: Offset,
}

impl Consumer {
    /// Reads from these offsets on.
    pub fn new(positions: BTreeMap<TopicPartition, Offset>) -> Self {
        let mut consumer = Self {
            topics: Vec::new(),
            positions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            connections: BTreeMap::new(),
            requests: JoinSet::new(),
            busy: BTreeSet::new(),
            failures: None,
            rotation: 0,
            skipped: Vec::new(),
            response_bytes: RESPONSE_BYTES,
        };
        consumer.assign(positions);
        consumer
    }

    /// Requests at most this number of bytes from a leader at a time. A larger first batch is returned whole.
    pub fn limit_responses(&mut self, bytes: i32) {
        self.response_bytes = bytes;
    }

    /// Reads these partitions from these offsets on, instead of the present ones. Keeps idle connections.
    pub fn assign(&mut self, positions: BTreeMap<TopicPartition, Offset>) {
        let topics: BTreeSet<TopicName> = positions.keys().map(|partition| partition.topic.clone()).collect();
        self.topics = topics.into_iter().collect();
        if positions.keys().any(|partition| !self.leaders.contains_key(partition)) {
            self.leaders.clear();
        }
        self.positions = positions;
        // A response to an earlier request may begin behind a new position.
        self.requests = JoinSet::new();
        self.busy.clear();
    }

    /// Stops reading a partition.
    pub fn remove(&mut self, partition: &TopicPartition) {
        self.positions.remove(partition);
    }

    /// Offset of the next record of each partition.
    pub fn positions(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.positions
    }

    /// Continues a partition at this offset.
    pub fn advance(&mut self, partition: &TopicPartition, offset: Offset) {
        if let Some(position) = self.positions.get_mut(partition) {
            *position = offset;
        }
    }

    /// Removes and returns the records that were skipped since the last call.
    pub fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    /// Waits for the next response of any leader. It may be empty. Can be cancelled without losing records: positions
    /// change only with [`Consumer::advance`].
    pub async fn next(&mut self, client: &mut Client) -> Result<Vec<Fetched>, Error> {
        if self.positions.is_empty() {
            sleep(Duration::from_millis(MAX_WAIT_MS.unsigned_abs().into())).await;
            return Ok(Vec::new());
        }
        if self.leaders.is_empty() {
            self.leaders = client.leaders_of(&self.topics, |partition| self.positions.contains_key(partition)).await?;
        }
        self.start_requests(client)?;
        let Some(done) = self.requests.join_next().await else { return Ok(Vec::new()) };
        // A task ends early only if it panics.
        let Ok((leader, outcome)) = done else { return Ok(Vec::new()) };
        self.busy.remove(&leader);
        let (fetched, failure) = match outcome {
            Ok((response, connection)) => {
                self.connections.insert(leader, connection);
                self.read_response(client, response).await?
            }
            Err(error) => (Vec::new(), Some(error)),
        };
        match failure {
            None => self.failures = None,
            Some(error) => {
                // The next call finds the new leaders.
                self.leaders.clear();
                let retry = self.failures.get_or_insert_with(|| Retry::within(FAILURE_LIMIT));
                if !error.is_retriable() || !retry.pause().await {
                    return Err(error);
                }
            }
        }
        Ok(fetched)
    }

    /// Sends a request to each leader that has none.
    fn start_requests(&mut self, client: &mut Client) -> Result<(), Error> {
        let mut requests: BTreeMap<i32, FetchRequest> = BTreeMap::new();
        for (partition, offset) in &self.positions {
            let unknown = || Error::refused(Subject::Partition(partition.clone()), ErrorCode::UnknownTopicOrPartition);
            let leader = *self.leaders.get(partition).ok_or_else(unknown)?;
            if self.busy.contains(&leader) {
                continue;
            }
            let request = requests.entry(leader).or_insert_with(|| FetchRequest {
                max_wait_ms: MAX_WAIT_MS,
                min_bytes: 1,
                max_bytes: self.response_bytes,
                isolation_level: client.isolation().level(),
                ..FetchRequest::default()
            });
            if request.topics.last().is_none_or(|topic| topic.topic != partition.topic.as_str()) {
                request.topics.push(FetchTopic { topic: partition.topic.as_str().into(), ..FetchTopic::default() });
            }
            if let Some(topic) = request.topics.last_mut() {
                topic.partitions.push(FetchPartition {
                    partition: partition.partition,
                    fetch_offset: *offset,
                    partition_max_bytes: PARTITION_BYTES,
                    ..FetchPartition::default()
                });
            }
        }
        for (leader, mut request) in requests {
            // The broker fills the response in this order, so that a busy partition could exclude the others.
            if let Some(topic) = request.topics.first_mut() {
                let middle = self.rotation % topic.partitions.len().max(1);
                topic.partitions.rotate_left(middle);
            }
            self.rotation = self.rotation.wrapping_add(1);
            let route = client.route_for(leader, self.connections.remove(&leader))?;
            self.busy.insert(leader);
            self.requests.spawn(async move { (leader, route.call(REQUEST_LIMIT, |_| request.clone()).await) });
        }
        Ok(())
    }

    /// The batches of a response, and an error after which its partition can be requested again.
    async fn read_response(
        &mut self,
        client: &mut Client,
        response: FetchResponse,
    ) -> Result<(Vec<Fetched>, Option<Error>), Error> {
        check(|| Subject::Cluster, response.error_code, None)?;
        let (mut fetched, mut failure) = (Vec::new(), None);
        for topic in response.responses {
            let Ok(name) = TopicName::new(&topic.topic) else { continue };
            for data in topic.partitions {
                let partition = TopicPartition { topic: name.clone(), partition: data.partition_index };
                let Some(offset) = self.positions.get(&partition).copied() else { continue };
                if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                    // Retention deleted the records, or an unclean election lost them.
                    let only = BTreeSet::from([partition.clone()]);
                    let nearest = client.offsets(&only, Position::Offset(offset)).await?;
                    for (partition, to) in nearest {
                        self.advance(&partition, to);
                        self.skipped.push(Skipped { partition, from: offset, to });
                    }
                    continue;
                }
                if let Err(error) = check(|| Subject::Partition(partition.clone()), data.error_code, None) {
                    if !error.is_retriable() {
                        return Err(error);
                    }
                    failure = Some(error);
                    continue;
                }
                let batches = data.records.and_then(Records::into_bytes).unwrap_or_default();
                if !batches.is_empty() {
                    let mut aborted = data.aborted_transactions.unwrap_or_default();
                    aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
                    fetched.push(Fetched { partition, offset, batches, aborted });
                }
            }
        }
        Ok((fetched, failure))
    }
}
