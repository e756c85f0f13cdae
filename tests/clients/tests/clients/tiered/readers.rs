// SPDX-License-Identifier: Apache-2.0
//! Consumers with `read_committed` on Java's client, librdkafka and franz-go, which advance only when the test takes records.
//!
//! Their fetches and buffers are small. So the test decides during which fault they read a part of the topic, however fast or
//! slow the machine is.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::tools::CONSOLE_CONSUMER;
use odradek_harness::{Process, TIMEOUT, apache_kafka_classpath, eventually, programs};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

/// The limit for each partition in a Fetch.
const FETCH_BYTES: &str = "16384";

enum Client {
    Librdkafka(BaseConsumer),
    /// Prints each value on a line, and blocks while its pipe is full.
    Program(Process, Receiver<String>),
}

impl Client {
    fn librdkafka(bootstrap: &str, topic: &str, partitions: i32) -> Result<Self> {
        let settings = [
            ("isolation.level", "read_committed"),
            ("max.partition.fetch.bytes", FETCH_BYTES),
            ("queued.min.messages", "50"),
            ("fetch.queue.backoff.ms", "10"),
        ];
        let (consumer, mut positions) =
            (native::consumer(bootstrap, "no-group", &settings)?, TopicPartitionList::new());
        for partition in 0..partitions {
            positions.add_partition_offset(topic, partition, Offset::Beginning)?;
        }
        consumer.assign(&positions)?;
        Ok(Self::Librdkafka(consumer))
    }

    fn program(command: Command, log: &Path) -> Result<Self> {
        let (process, _, output) = Process::start_with_pipes("a consumer", command, log)?;
        let (sender, lines) = sync_channel(1);
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self::Program(process, lines))
    }

    fn next_value(&self) -> Result<String> {
        match self {
            // librdkafka reports each lost connection as an error, and then continues.
            Self::Librdkafka(consumer) => eventually(TIMEOUT, || {
                let message = consumer.poll(Duration::from_secs(1)).context("no record has arrived")??;
                Ok(String::from_utf8_lossy(message.payload().unwrap_or_default()).into_owned())
            }),
            Self::Program(process, lines) => {
                lines.recv_timeout(TIMEOUT).with_context(|| format!("its log ends with:\n{}", process.log_tail()))
            }
        }
    }
}

struct Reader {
    name: &'static str,
    client: Client,
    /// The number of records that the client has returned from each partition.
    counts: Vec<usize>,
}

impl Reader {
    fn check_next(&mut self, committed: &[Vec<String>]) -> Result<()> {
        let value = self.client.next_value()?;
        let mut partitions = self.counts.iter_mut().zip(committed);
        let found = partitions.find(|(count, values)| values.get(**count) == Some(&value));
        let (count, _) =
            found.with_context(|| format!("{:?} is not the next committed record of a partition", value.trim_end()))?;
        *count += 1;
        Ok(())
    }
}

/// The three consumers. Each of them reads all partitions from their start.
pub(super) struct Readers {
    readers: [Reader; 3],
    /// The number of records that each consumer has returned.
    taken: usize,
}

impl Readers {
    /// `franz_go` is the program of `tests/clients/go/reader`. The logs of the consumers are written beside it.
    pub(super) fn start(bootstrap: &str, topic: &str, partitions: i32, franz_go: &Path) -> Result<Self> {
        let arguments = ["--bootstrap-server", bootstrap, "--topic", topic, "--group", "java", "--from-beginning"];
        let mut java = programs::command(&apache_kafka_classpath()?, CONSOLE_CONSUMER, &arguments)?;
        java.args(["--isolation-level", "read_committed", "--command-property"]);
        java.arg(format!("max.partition.fetch.bytes={FETCH_BYTES}"));
        let mut go = Command::new(franz_go);
        go.args([bootstrap, topic, FETCH_BYTES]);
        let clients = [
            ("Java", Client::program(java, &franz_go.with_file_name("java.log"))?),
            ("librdkafka", Client::librdkafka(bootstrap, topic, partitions)?),
            ("franz-go", Client::program(go, &franz_go.with_extension("log"))?),
        ];
        let readers = clients.map(|(name, client)| Reader { name, client, counts: vec![0; partitions as usize] });
        Ok(Self { readers, taken: 0 })
    }

    /// Takes `count` records from each consumer. `committed` lists the values of each partition, which must all be different.
    /// Fails if a consumer skips or repeats one of them, or returns any other value.
    pub(super) fn read(&mut self, count: usize, committed: &[Vec<String>]) -> Result<()> {
        ensure!(count <= self.remaining(committed), "the test has written too few records");
        for _ in 0..count {
            for reader in &mut self.readers {
                let outcome = reader.check_next(committed);
                outcome.with_context(|| {
                    format!("{} has read {:?} records of the partitions", reader.name, reader.counts)
                })?;
            }
            self.taken += 1;
        }
        Ok(())
    }

    /// The number of committed records that the consumers have not returned yet.
    pub(super) fn remaining(&self, committed: &[Vec<String>]) -> usize {
        committed.iter().map(Vec::len).sum::<usize>() - self.taken
    }
}
