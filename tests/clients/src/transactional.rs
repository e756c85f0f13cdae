// SPDX-License-Identifier: Apache-2.0
//! A transactional producer on librdkafka, and a consumer that reads only what is committed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use parking_lot::{Condvar, Mutex};
use rdkafka::consumer::{Consumer, ConsumerGroupMetadata};
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::topic_partition_list::Offset;
use rdkafka::{ClientContext, TopicPartitionList};

use crate::native;

/// Timeout of each step. The first one creates `__transaction_state`, and a coordinator may have to move.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The number of records without an acknowledgement. librdkafka's own `flush` has a resolution of 100 ms.
#[derive(Clone, Debug, Default)]
struct Unacknowledged(Arc<(Mutex<usize>, Condvar)>);

impl Unacknowledged {
    fn change(&self, change: impl FnOnce(&mut usize)) {
        let (count, changed) = &*self.0;
        change(&mut count.lock());
        changed.notify_all();
    }

    fn wait(&self) -> Result<()> {
        let (count, changed) = &*self.0;
        let mut count = count.lock();
        changed.wait_while_for(&mut count, |count| *count > 0, TIMEOUT);
        ensure!(*count == 0, "{} records without an acknowledgement after {TIMEOUT:?}", *count);
        Ok(())
    }
}

impl ClientContext for Unacknowledged {}

impl ProducerContext for Unacknowledged {
    type DeliveryOpaque = ();

    fn delivery(&self, _result: &DeliveryResult<'_>, (): ()) {
        self.change(|count| *count -= 1);
    }
}

/// Dropping it leaves its transaction open.
pub struct TransactionalProducer {
    client: ThreadedProducer<Unacknowledged>,
    unacknowledged: Unacknowledged,
}

impl std::fmt::Debug for TransactionalProducer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TransactionalProducer").finish_non_exhaustive()
    }
}

impl TransactionalProducer {
    /// Starts the producer, which fences earlier ones with this id.
    ///
    /// # Errors
    /// The coordinator refuses, or does not respond within a minute.
    pub fn start(bootstrap: &str, transactional_id: &str) -> Result<Self> {
        Self::start_with(bootstrap, transactional_id, &[])
    }

    /// As [`Self::start`], with further settings.
    pub fn start_with(bootstrap: &str, transactional_id: &str, settings: &[(&str, &str)]) -> Result<Self> {
        let mut configuration = native::configuration(bootstrap);
        configuration.set("transactional.id", transactional_id).set("linger.ms", "0");
        for (name, value) in settings {
            configuration.set(*name, *value);
        }
        let unacknowledged = Unacknowledged::default();
        let client: ThreadedProducer<_> = configuration.create_with_context(unacknowledged.clone())?;
        client.init_transactions(TIMEOUT)?;
        Ok(Self { client, unacknowledged })
    }

    /// Begins a transaction.
    ///
    /// # Errors
    /// There is one already, or the producer was fenced.
    pub fn begin(&self) -> Result<()> {
        Ok(self.client.begin_transaction()?)
    }

    /// Writes a record without waiting for its acknowledgement.
    ///
    /// # Errors
    /// The queue of the producer is full.
    pub fn send(&self, topic: &str, partition: i32, value: &str) -> Result<()> {
        self.send_bytes(topic, partition, value.as_bytes())
    }

    /// As [`Self::write`], for a value that is not text.
    pub fn write_bytes(&self, topic: &str, partition: i32, value: &[u8]) -> Result<()> {
        self.send_bytes(topic, partition, value)?;
        self.unacknowledged.wait()
    }

    fn send_bytes(&self, topic: &str, partition: i32, value: &[u8]) -> Result<()> {
        self.send_record(BaseRecord::to(topic).partition(partition).payload(value))
    }

    /// As [`Self::send`], for any record.
    pub fn send_record(&self, record: BaseRecord<'_, [u8], [u8]>) -> Result<()> {
        self.unacknowledged.change(|count| *count += 1);
        self.client.send(record).map_err(|(error, _)| {
            self.unacknowledged.change(|count| *count -= 1);
            error
        })?;
        Ok(())
    }

    /// Writes a record, and waits until it is acknowledged.
    ///
    /// # Errors
    /// The brokers refuse it, or do not respond within a minute.
    pub fn write(&self, topic: &str, partition: i32, value: &str) -> Result<()> {
        self.send(topic, partition, value)?;
        self.unacknowledged.wait()
    }

    /// Adds the offsets of a member to the transaction.
    ///
    /// # Errors
    /// The member or the producer was fenced.
    pub fn send_offsets(&self, offsets: &TopicPartitionList, member: &ConsumerGroupMetadata) -> Result<()> {
        Ok(self.client.send_offsets_to_transaction(offsets, member, TIMEOUT)?)
    }

    /// Waits until each record has been acknowledged, or has failed.
    pub fn flush(&self) -> Result<()> {
        self.unacknowledged.wait()
    }

    /// Aborts the transaction.
    ///
    /// # Errors
    /// The producer was fenced.
    pub fn abort(&self) -> Result<()> {
        Ok(self.client.abort_transaction(TIMEOUT)?)
    }

    /// Commits the transaction.
    ///
    /// # Errors
    /// The transaction was aborted, or the producer fenced.
    pub fn commit(&self) -> Result<()> {
        self.unacknowledged.wait()?;
        Ok(self.client.commit_transaction(TIMEOUT)?)
    }
}

/// The values in a partition up to `last`, without those of open and of aborted transactions.
///
/// # Errors
/// `last` does not arrive within a minute.
pub fn read_committed(bootstrap: &str, topic: &str, partition: i32, last: &str) -> Result<Vec<String>> {
    let consumer = native::consumer(bootstrap, "no-group", &[("isolation.level", "read_committed")])?;
    let mut position = TopicPartitionList::new();
    position.add_partition_offset(topic, partition, Offset::Beginning)?;
    consumer.assign(&position)?;
    let deadline = Instant::now() + TIMEOUT;
    let mut values = Vec::new();
    while Instant::now() < deadline {
        let Some(message) = consumer.poll(Duration::from_millis(100)) else { continue };
        values.push(String::from_utf8_lossy(message?.payload().unwrap_or_default()).into_owned());
        if values.last().is_some_and(|value| value == last) {
            return Ok(values);
        }
    }
    bail!("{last} did not arrive in {topic}-{partition} within {TIMEOUT:?}, only {values:?}")
}
