// SPDX-License-Identifier: Apache-2.0
//! A topic of numbered records, which the program under test copies to another topic: each record to the partition that it came
//! from, so that the order must be the same. Must not depend on the program.

use crate::exactly_once::topic::{Isolation, Topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use rdkafka::message::Message;
use std::time::{Duration, Instant};

/// Timeout of each step.
const TIMEOUT: Duration = Duration::from_mins(5);

pub(crate) struct CopiedTopic {
    pub(crate) original: Topic,
    pub(crate) copy: Topic,
    records: u32,
}

/// The values of each partition.
pub(crate) fn read(topic: &Topic, isolation: Isolation) -> Result<Vec<Vec<String>>> {
    let mut values = vec![Vec::new(); topic.partitions as usize];
    topic.read(isolation, TIMEOUT, |message| {
        let value = std::str::from_utf8(message.payload().context("no value")?)?;
        values[message.partition() as usize].push(value.to_owned());
        Ok(())
    })?;
    Ok(values)
}

pub(crate) fn count(partitions: &[Vec<String>]) -> usize {
    partitions.iter().map(Vec::len).sum()
}

impl CopiedTopic {
    /// Creates both topics, and writes `records` records to the first.
    pub(crate) fn create(bootstrap: &str, partitions: i32, replicas: i32, records: u32) -> Result<Self> {
        let topic = |name| Topic { bootstrap: bootstrap.to_owned(), name, partitions };
        let (original, copy) = (topic("original"), topic("copy"));
        for topic in [&original, &copy] {
            native::create_replicated_topic(bootstrap, topic.name, partitions, replicas, &[])?;
        }
        let producer = RecordingProducer::new(bootstrap, &[])?;
        for number in 0..records {
            producer.send(original.name, number, format!("key-{number}").as_bytes(), number.to_string().as_bytes())?;
        }
        producer.flush()?;
        let failed = &producer.deliveries().failed;
        ensure!(failed.is_empty(), "records failed: {:?}", failed.first());
        Ok(Self { original, copy, records })
    }

    /// Waits until about a third is copied. Calls `check` meanwhile.
    pub(crate) fn wait_for_a_third(&self, mut check: impl FnMut() -> Result<()>) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // The ends include markers and aborted records. There is an error while a broker is down.
            let offsets = native::topic_offsets(&self.copy.bootstrap, self.copy.name, self.copy.partitions);
            let size: i64 = offsets.unwrap_or_default().into_iter().map(|(_, end)| end).sum();
            if size > i64::from(self.records) / 3 {
                return Ok(());
            }
            check()?;
            ensure!(Instant::now() < deadline, "only {size} of {} records within {TIMEOUT:?}", self.records);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until everything is copied and no transaction is open, then checks that the copy is exact, and that there were
    /// aborted transactions. Calls `check_running` meanwhile.
    #[expect(clippy::print_stdout, reason = "the numbers show that there was work")]
    pub(crate) fn check(&self, mut check_running: impl FnMut() -> Result<()>) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let copy = loop {
            let copy = read(&self.copy, Isolation::Committed)?;
            if count(&copy) >= self.records as usize {
                break copy;
            }
            check_running()?;
            ensure!(Instant::now() < deadline, "{} of {} records within {TIMEOUT:?}", count(&copy), self.records);
            std::thread::sleep(Duration::from_millis(500));
        };
        self.copy.wait_for_the_last_transaction(TIMEOUT)?;
        let original = read(&self.original, Isolation::Committed)?;
        for (partition, (original, copy)) in original.iter().zip(&copy).enumerate() {
            let difference = original.iter().zip(copy).find(|(original, copy)| original != copy);
            let (records, copied) = (original.len(), copy.len());
            ensure!(
                original == copy,
                "partition {partition} has {records} records, its copy {copied}, first difference {difference:?}"
            );
        }
        ensure!(count(&copy) == self.records as usize, "{} records written, {} read", self.records, count(&copy));
        let uncommitted = count(&read(&self.copy, Isolation::Uncommitted)?);
        ensure!(uncommitted > self.records as usize, "no transaction was aborted");
        println!("{} records copied once; {uncommitted} in the log", self.records);
        Ok(())
    }
}
