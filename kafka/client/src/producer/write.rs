// SPDX-License-Identifier: Apache-2.0
//! What callers give to the producer, and what they get back.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{Offset, Timestamp, TopicName};
use odradek_records::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use odradek_wire::ErrorCode;

use crate::error::Error;

/// Memory for the place of a record in a queue that grows by doubling, and for its result.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 320;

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

/// Options of a [`Producer`](crate::Producer).
#[derive(Clone, Copy, Debug)]
pub struct ProducerOptions {
    /// Which replicas must have a record.
    pub acks: Acks,
    /// Whether a write creates a missing topic, if `auto.create.topics.enable` and the ACLs allow it.
    pub creates_topics: bool,
    /// How long a record is retried, Kafka's `delivery.timeout.ms`. A request in flight can add up to a third.
    pub delivery_timeout: Duration,
    /// Limit of the [`NewRecord::memory_bytes`] of all writes without a result, at most 4 GiB. Further writes fail with
    /// THROTTLING_QUOTA_EXCEEDED. A larger write is accepted if it is the only one.
    pub max_waiting_bytes: usize,
}

impl ProducerOptions {
    /// For commands: creates no topics, and retries for as long as Kafka's producer does by default.
    pub fn for_command(acks: Acks) -> Self {
        Self { acks, creates_topics: false, delivery_timeout: Duration::from_mins(2), ..Self::default() }
    }

    /// Timeout of a Produce request. After a leader that does not respond, time remains for its successor.
    pub(super) fn request_timeout(&self) -> Duration {
        self.delivery_timeout / 3
    }
}

impl Default for ProducerOptions {
    /// For services: 30 s outlast an election, and end before the usual 60 s of load balancers.
    fn default() -> Self {
        let delivery_timeout = Duration::from_secs(30);
        Self { acks: Acks::All, creates_topics: true, delivery_timeout, max_waiting_bytes: 256 << 20 }
    }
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

impl NewRecord {
    /// The bytes that a producer holds for this record: the record, its copy in a batch, and its result.
    pub fn memory_bytes(&self) -> usize {
        2 * self.encoded_bytes() + size_of_val(&*self.headers) + RECORD_OVERHEAD_BYTES
    }

    /// Upper bound of its size in a batch: up to 5 bytes for each length, and 20 for the rest.
    pub(super) fn encoded_bytes(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value) + 10).sum();
        length(&self.key) + length(&self.value) + headers + 30
    }
}

pub(crate) fn encode_batch<'a>(options: BatchOptions, records: impl IntoIterator<Item = &'a NewRecord>) -> Bytes {
    let (mut batch, mut headers) = (BatchBuilder::new(options), Vec::new());
    for record in records {
        headers.clear();
        headers.extend(record.headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }));
        batch.append(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    batch.build()
}

/// Records of one caller for one topic.
pub struct Write {
    /// The topic.
    pub topic: TopicName,
    /// The records, each with its partition if the caller chose one. Otherwise the key decides, as in Kafka's Java
    /// client, and all records without a key go to one partition.
    pub records: Vec<(Option<i32>, NewRecord)>,
    /// Codec of the batches.
    pub compression: Compression,
    /// Whether a record that fails also fails the later records of this write in its partition.
    pub stops_at_failure: bool,
    /// Is dropped when all records have their results, also if the caller has left: a permit for their memory.
    pub hold: Option<Box<dyn Send>>,
}

impl Write {
    /// Without compression; each record succeeds or fails on its own.
    pub fn new(topic: TopicName, records: Vec<(Option<i32>, NewRecord)>) -> Self {
        Self { topic, records, compression: Compression::None, stops_at_failure: false, hold: None }
    }

    /// Sets [`Self::hold`].
    #[must_use]
    pub fn holding(self, hold: impl Send + 'static) -> Self {
        Self { hold: Some(Box::new(hold)), ..self }
    }
}

/// Where a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Index of the partition.
    pub partition: i32,
    /// -1 with [`Acks::None`], or if the broker has confirmed a repeated batch without its offset.
    pub offset: Offset,
    /// The time of the append if the topic stores that, otherwise the record's.
    pub timestamp: Timestamp,
}

/// Why a record was not acknowledged.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}")]
pub struct WriteError {
    /// Index of the partition; -1 if the record has none.
    pub partition: i32,
    /// The last error.
    pub cause: Arc<Error>,
    /// Whether the outcome is unknown: the record may be in the partition, or arrive there after later records.
    pub may_be_written: bool,
}

impl WriteError {
    /// Kafka's error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        self.cause.code()
    }

    /// Whether the same record may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self.code() {
            // Brokers before Kafka 2.4 refuse invalid records with this code.
            Some(ErrorCode::CorruptMessage) => false,
            code => self.cause.is_retriable() || code.is_some_and(refuses_producer_id),
        }
    }
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        Arc::unwrap_or_clone(error.cause)
    }
}

/// Whether the leader has another state of the producer, so that only a new producer id helps.
pub(super) fn refuses_producer_id(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch)
}

/// A result for each record of a [`Write`], in its order; or the reason why none was written.
pub(super) type WriteResults = Result<Vec<Result<Written, WriteError>>, Error>;
