// SPDX-License-Identifier: Apache-2.0
//! Reads and writes `_rest_consumers` with the proxy's own account. Without that topic, records go directly into the
//! table.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use odradek_client::{Client, Error, NewRecord, PartitionClient, Subject};
use odradek_model::{Offset, Timestamp, TopicId, TopicPartition};
use odradek_wire::ErrorCode;
use parking_lot::MutexGuard;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::record::{InstanceKey, InstanceRecord, MAX_RECORD_BYTES};
use super::table::{InstanceTable, Stored};
use crate::error::ApiError;
use crate::proxy::Proxy;

/// A holder writes each record at least this often: twice within `min.compaction.lag.ms`.
pub(super) const MAX_RENEWAL_INTERVAL: Duration = Duration::from_mins(5);
/// A new replica reads the whole topic, and the active segment is not compacted.
const TOPIC_SETTINGS: [(&str, &str); 2] = [("min.compaction.lag.ms", "600000"), ("segment.bytes", "52428800")];
/// The position of the writer, in decimal. A header, since tombstones need it too. A record without it always counts.
const SEEN_HEADER: &[u8] = b"seen";
/// Time for a read or a write. An election after the failure of a broker takes at most 18 s in Kafka.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of one request, so that a stalled broker leaves time for its successor.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Kafka's `retry.backoff.ms`.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long the leader and the id of the topic are trusted. Other requests do not show that the topic was replaced.
const METADATA_AGE: Duration = Duration::from_secs(5);
/// A log that ends before the table's position for this long was truncated. A former leader learns of its successor sooner.
const TRUNCATION_DELAY: Duration = Duration::from_secs(10);

pub(super) fn now_ms() -> Timestamp {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as Timestamp
}

/// The outcome of [`Store::replace`].
#[derive(Debug)]
pub(super) enum Replaced {
    /// With the new record; `None` after a deletion.
    Done(Option<Stored>),
    /// Another write came first.
    Conflict,
}

#[derive(Debug)]
struct Log {
    client: Client,
    partition: PartitionClient,
    topic_id: TopicId,
    /// When the leader was looked up; `None` after a failure.
    located: Option<Instant>,
    /// The table has each record that was acknowledged before this time.
    complete_at: Option<Instant>,
    /// See [`TRUNCATION_DELAY`].
    short_since: Option<Instant>,
}

#[derive(Debug, Default)]
struct Shared {
    table: parking_lot::Mutex<InstanceTable>,
    log: Mutex<Option<Log>>,
}

/// The records of the instances of all replicas.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) proxy: Arc<Proxy>,
    shared: Arc<Shared>,
}

impl Store {
    pub(super) fn of(proxy: &Arc<Proxy>) -> Self {
        Self { proxy: Arc::clone(proxy), shared: proxy.part() }
    }

    /// As of the last [`Self::catch_up`].
    pub(super) fn table(&self) -> MutexGuard<'_, InstanceTable> {
        self.shared.table.lock()
    }

    /// The record as of the last [`Self::catch_up`].
    pub(super) fn cached(&self, key: &InstanceKey) -> Option<Stored> {
        self.table().get(key, now_ms()).cloned()
    }

    /// Reads all records that were acknowledged before the call. Concurrent calls share one request to the leader.
    pub(super) async fn catch_up(&self) -> Result<(), ApiError> {
        Box::pin(self.synchronize(None)).await
    }

    /// Replaces the record at the offset `expected`; `None` expects no record, or an expired one. After an error or a
    /// cancellation the record may still be written.
    pub(super) async fn replace(
        &self,
        key: &InstanceKey,
        expected: Option<Offset>,
        record: Option<&InstanceRecord>,
    ) -> Result<Replaced, ApiError> {
        let (encoded_key, value) = (key.encode(), record.map(InstanceRecord::encode));
        let bytes = encoded_key.len() + value.as_ref().map_or(0, Vec::len);
        if bytes > MAX_RECORD_BYTES {
            return Err(ApiError::new(42204, "too many topics or partitions for one consumer instance"));
        }
        let seen = {
            let mut table = self.table();
            if table.get(key, now_ms()).map(|stored| stored.offset) != expected {
                return Ok(Replaced::Conflict);
            }
            if !table.has_space(key, bytes) {
                return Err(ApiError::new(429, "the limit for stored consumer instances is reached; delete one"));
            }
            let seen = table.position;
            if self.proxy.options.instance_topic.is_none() {
                table.apply(seen, seen, &encoded_key, value.as_deref());
            }
            seen
        };
        let headers = vec![(Bytes::from_static(SEEN_HEADER), Some(seen.to_string().into()))];
        let new =
            NewRecord { key: Some(encoded_key.into()), value: value.map(Bytes::from), headers, timestamp: now_ms() };
        Box::pin(self.synchronize(Some(new))).await?;
        let current = self.cached(key);
        let has_won = current.as_ref().map(|stored| &*stored.record) == record;
        Ok(if has_won { Replaced::Done(current) } else { Replaced::Conflict })
    }

    /// Appends the record, if any, and catches up. A retry may write a duplicate, which does not count.
    async fn synchronize(&self, mut record: Option<NewRecord>) -> Result<(), ApiError> {
        let Some(topic) = &self.proxy.options.instance_topic else { return Ok(()) };
        let (called, mut cause) = (Instant::now(), None);
        let attempts = async {
            loop {
                let mut guard = self.shared.log.lock().await;
                let config = self.proxy.options.cluster.borrow().clone();
                let log = guard.get_or_insert_with(|| Log {
                    client: Client::unconnected(config.clone()),
                    partition: PartitionClient::new(
                        TopicPartition { topic: topic.clone(), partition: 0 },
                        REQUEST_TIMEOUT,
                    ),
                    topic_id: TopicId::ZERO,
                    located: None,
                    complete_at: None,
                    short_since: None,
                });
                if record.is_none() && log.complete_at.is_some_and(|complete_at| complete_at > called) {
                    return true;
                }
                log.client.set_config(config);
                let Err(error) = self.attempt(log, &mut record).await else { return true };
                log.located = None;
                drop(guard);
                let error = cause.insert(error);
                if !error.is_retriable() && error.code() != Some(ErrorCode::TopicAlreadyExists) {
                    return false;
                }
                sleep(RETRY_BACKOFF).await;
            }
        };
        if timeout(STORE_TIMEOUT, attempts).await == Ok(true) {
            return Ok(());
        }
        let cause = cause.map_or_else(|| "no response in time".to_owned(), |error| error.to_string());
        Err(ApiError::unavailable(format!(
            "the proxy's own account cannot use the topic {topic} for consumer instances: {cause}"
        )))
    }

    async fn attempt(&self, log: &mut Log, record: &mut Option<NewRecord>) -> Result<(), Error> {
        if log.located.is_none_or(|located| located.elapsed() > METADATA_AGE) {
            self.locate(log).await?;
        }
        let Log { client, partition, complete_at, short_since, .. } = log;
        if record.is_some() {
            partition.append(client, (-1, -1), -1, record.as_slice()).await?;
            (*record, *complete_at) = (None, None);
        }
        let begun = Instant::now();
        let end = partition.end_offset(client).await?;
        if self.table().position > end {
            if short_since.get_or_insert(begun).elapsed() < TRUNCATION_DELAY {
                return Err(Error::refused(Subject::Cluster, ErrorCode::OffsetNotAvailable));
            }
            *self.table() = InstanceTable::default();
        }
        *short_since = None;
        while self.table().position < end {
            let position = self.table().position;
            let next = match partition.read(client, position).await {
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    partition.start_offset(client).await?
                }
                fetched => fetched?.for_each(|record| {
                    let header = record.headers.iter().find(|header| header.key == SEEN_HEADER);
                    let seen = header.and_then(|header| str::from_utf8(header.value?).ok()?.parse().ok());
                    let key = record.key.unwrap_or_default();
                    self.table().apply(record.offset, seen.unwrap_or(record.offset), key, record.value);
                    Ok::<_, Error>(ControlFlow::Continue(()))
                })?,
            };
            self.table().position = next;
            if next == position {
                sleep(RETRY_BACKOFF).await;
            }
        }
        *complete_at = Some(begun);
        Ok(())
    }

    /// A reader creates the topic too: one broker's metadata does not prove that there are no instances.
    async fn locate(&self, log: &mut Log) -> Result<(), Error> {
        let Log { client, partition, .. } = log;
        let found = match partition.locate(client).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                let replicas = partition.create_topic(client, &TOPIC_SETTINGS).await?;
                tracing::info!(replicas, "created the topic of the consumer instances");
                partition.locate(client).await?
            }
            found => found?,
        };
        if log.topic_id.0 != found.topic_id {
            *self.table() = InstanceTable::default();
            (log.topic_id, log.complete_at) = (TopicId(found.topic_id), None);
        }
        log.located = Some(Instant::now());
        Ok(())
    }
}
