// SPDX-License-Identifier: Apache-2.0
//! Reads a topic with and without the records of aborted and open transactions. Must not depend on its content.

use anyhow::{Result, ensure};
use odradek_client_tests::native;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::BorrowedMessage;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) bootstrap: String,
    pub(crate) name: &'static str,
    pub(crate) partitions: i32,
}

/// The setting `isolation.level` of a reader.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Isolation {
    Committed,
    Uncommitted,
}

impl Topic {
    /// Creates the topic with three replicas.
    pub(crate) fn create(bootstrap: &str, name: &'static str, partitions: i32) -> Result<Self> {
        native::create_replicated_topic(bootstrap, name, partitions, 3, &[])?;
        Ok(Self { bootstrap: bootstrap.to_owned(), name, partitions })
    }

    /// A consumer of all partitions from their starts.
    pub(crate) fn reader(&self, isolation: Isolation) -> Result<BaseConsumer> {
        let level = match isolation {
            Isolation::Committed => "read_committed",
            Isolation::Uncommitted => "read_uncommitted",
        };
        let settings = [("isolation.level", level), ("enable.partition.eof", "true"), ("fetch.wait.max.ms", "50")];
        let consumer = native::consumer(&self.bootstrap, "odradek-checker", &settings)?;
        let mut assignment = TopicPartitionList::new();
        for partition in 0..self.partitions {
            assignment.add_partition_offset(self.name, partition, Offset::Beginning)?;
        }
        consumer.assign(&assignment)?;
        Ok(consumer)
    }

    /// Reads all partitions to their ends. Records that are written meanwhile may be missing.
    pub(crate) fn read(
        &self,
        isolation: Isolation,
        limit: Duration,
        mut add: impl FnMut(&BorrowedMessage<'_>) -> Result<()>,
    ) -> Result<()> {
        let consumer = self.reader(isolation)?;
        let (deadline, mut ended) = (Instant::now() + limit, BTreeSet::new());
        while ended.len() < self.partitions as usize {
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => add(&message)?,
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    ended.insert(partition);
                }
                // The client retries.
                Some(Err(_)) | None => {}
            }
            ensure!(Instant::now() < deadline, "{}: only {ended:?} were read within {limit:?}", self.name);
        }
        Ok(())
    }

    /// Waits until no transaction is open: the last stable offset of each partition is its high watermark.
    pub(crate) fn wait_for_the_last_transaction(&self, limit: Duration) -> Result<Duration> {
        let begun = Instant::now();
        let (committed, uncommitted) = (self.reader(Isolation::Committed)?, self.reader(Isolation::Uncommitted)?);
        for partition in 0..self.partitions {
            loop {
                let ends = [&committed, &uncommitted].map(|consumer| {
                    consumer.fetch_watermarks(self.name, partition, Duration::from_secs(5)).map(|(_, end)| end)
                });
                if let [Ok(stable), Ok(end)] = ends
                    && stable == end
                {
                    break;
                }
                ensure!(
                    begun.elapsed() < limit,
                    "{}-{partition}: last stable offset and high watermark are {ends:?} after {limit:?}",
                    self.name
                );
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Ok(begun.elapsed())
    }
}
