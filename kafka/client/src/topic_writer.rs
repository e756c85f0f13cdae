// SPDX-License-Identifier: Apache-2.0
//! A wrapper around [`Producer`] for commands. It serves one caller, writes to one existing topic, and returns a
//! summary instead of a result for each record.

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_records::Compression;
use odradek_wire::ErrorCode;

use crate::cluster::Client;
use crate::error::{Error, Subject};
use crate::producer::{Acks, NewRecord, Producer, ProducerOptions, Write, Written};

/// What was written to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrittenRange {
    /// Number of records.
    pub records: u64,
    /// Offset of the first record; -1 with [`Acks::None`].
    pub first_offset: Offset,
    /// Offset of the last record; -1 with [`Acks::None`].
    pub last_offset: Offset,
}

/// Writes to one topic. Dropping it ends the retries.
#[derive(Debug)]
pub struct TopicWriter {
    producer: Producer,
    topic: TopicName,
    partition: Option<i32>,
    compression: Compression,
    written: BTreeMap<i32, WrittenRange>,
}

impl TopicWriter {
    /// Prepares to write with the account of `client`, only to `partition` if there is one.
    ///
    /// # Errors
    /// Fails if the topic or the partition does not exist, or if the topic's metadata cannot be fetched.
    pub async fn new(client: &Client, topic: TopicName, partition: Option<i32>, acks: Acks) -> Result<Self, Error> {
        let producer = Producer::new(client.config().clone(), ProducerOptions::for_command(acks));
        let count = producer.partitions(&topic).await?;
        if let Some(partition) = partition.filter(|partition| !(0..count).contains(partition)) {
            let subject = Subject::Partition(TopicPartition { topic, partition });
            return Err(Error::refused(subject, ErrorCode::UnknownTopicOrPartition));
        }
        Ok(Self { producer, topic, partition, compression: Compression::None, written: BTreeMap::new() })
    }

    /// Changes the codec of later batches.
    pub fn set_compression(&mut self, compression: Compression) {
        self.compression = compression;
    }

    /// What the completed calls of [`Self::write`] have written, by partition.
    pub fn written(&self) -> &BTreeMap<i32, WrittenRange> {
        &self.written
    }

    /// Writes records, and returns when all are acknowledged. Each partition stops at its first record that fails.
    ///
    /// # Errors
    /// Returns the first error if a record is rejected or is not acknowledged in time. [`Self::written`] still counts
    /// the records that were written.
    pub async fn write(&mut self, records: Vec<NewRecord>) -> Result<(), Error> {
        let write =
            Write::new(self.topic.clone(), records.into_iter().map(|record| (self.partition, record)).collect());
        let delivery = self.producer.send(Write { compression: self.compression, stops_at_failure: true, ..write });
        let results = delivery.await?;
        for &Written { partition, offset, .. } in results.iter().flatten() {
            let empty = WrittenRange { records: 0, first_offset: offset, last_offset: offset };
            let range = self.written.entry(partition).or_insert(empty);
            range.records += 1;
            range.last_offset = offset;
        }
        results.into_iter().find_map(Result::err).map_or(Ok(()), |error| Err(error.into()))
    }
}

impl Drop for TopicWriter {
    fn drop(&mut self) {
        self.producer.abort();
    }
}
