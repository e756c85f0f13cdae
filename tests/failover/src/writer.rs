// SPDX-License-Identifier: Apache-2.0
//! Clients that write continuously, each in its own language and with its default settings.
//!
//! The contract of the programs in `writers`: the arguments are the bootstrap servers, a topic, its number of partitions,
//! and an interval in milliseconds. In each interval the program writes a record to each partition, whose value is the
//! number of the interval. It prints `<partition> <number>` for an acknowledged record, and `failed: <reason>` for a record
//! that the client has given up. When its standard input ends, it waits for its records and exits. Producers are idempotent,
//! and leaders wait for all replicas (`acks=all`); everything else is the client's default.

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use odradek_harness::{Process, apache_kafka_classpath, checkout};
use parking_lot::{Mutex, MutexGuard};
use rdkafka::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use serde::Serialize;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Each partition gets a record in this interval, which is the resolution of a gap.
const INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for the last records of a writer: the timeouts of all clients are shorter by default, except for those that
/// try again for ever.
const END_TIMEOUT: Duration = Duration::from_mins(3);
/// The folder that `tools/setup/failover-writers` prints.
const WRITERS_VARIABLE: &str = "ODRADEK_FAILOVER_WRITERS";

/// A Kafka client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Client {
    /// The newest librdkafka, in Python. The clients for .NET, Ruby, PHP and C++ use it too.
    Python,
    /// Apache Kafka's own client.
    Java,
    /// franz-go.
    FranzGo,
    /// kafkajs, for Node.js.
    Kafkajs,
    /// sarama, for Go.
    Sarama,
    /// librdkafka in Rust. Needs no other language.
    Rust,
}

impl Client {
    /// The clients of the long form.
    pub(crate) const ALL: [Self; 5] = [Self::Python, Self::Java, Self::FranzGo, Self::Kafkajs, Self::Sarama];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::Java => "java",
            Self::FranzGo => "franz-go",
            Self::Kafkajs => "kafkajs",
            Self::Sarama => "sarama",
            Self::Rust => "rust",
        }
    }

    /// The longest time for which the client sends nothing after it has lost a connection, in seconds. No broker can
    /// shorten it.
    pub(crate) fn back_off(self) -> f64 {
        match self {
            // `reconnect.backoff.ms` is 100 and 50, but they ask another broker at once.
            Self::Python | Self::Rust | Self::Java => 0.0,
            // `RetryBackoffFn`: 250 ms with a fifth of jitter. Only the next attempt requests metadata.
            Self::FranzGo => 0.3,
            // `retry.initialRetryTime`: 300 ms with a fifth of jitter.
            Self::Kafkajs => 0.36,
            // `Producer.Retry.Backoff`
            Self::Sarama => 0.1,
        }
    }

    fn command(self) -> Result<Command> {
        let sources = checkout().join("tests/failover/writers");
        Ok(match self {
            Self::Python => {
                let mut command = Command::new(installed("python/bin/python")?);
                command.arg(sources.join("python/writer.py"));
                command
            }
            Self::Java => {
                let mut command = Command::new("java");
                command.arg("-cp").arg(std::env::join_paths(apache_kafka_classpath()?)?);
                command.arg(sources.join("java/Writer.java"));
                command
            }
            Self::FranzGo | Self::Sarama => {
                let mut command = Command::new(installed("go")?);
                command.arg(self.name());
                command
            }
            Self::Kafkajs => {
                let mut command = Command::new("node");
                command.env("NODE_PATH", installed("node/node_modules")?).arg(sources.join("node/writer.js"));
                command
            }
            Self::Rust => {
                let mut command = Command::new(std::env::current_exe()?);
                command.arg("write");
                command
            }
        })
    }
}

/// A part of the folder with the writers in other languages.
fn installed(part: &str) -> Result<PathBuf> {
    let folder = std::env::var_os(WRITERS_VARIABLE)
        .with_context(|| format!("{WRITERS_VARIABLE} is not set; run `make check-clients-failover`"))?;
    let path = Path::new(&folder).join(part);
    ensure!(path.exists(), "{} is missing; run `make check-clients-failover`", path.display());
    Ok(path)
}

/// A partition as a writer sees it.
#[derive(Clone, Debug)]
pub(crate) struct PartitionProgress {
    /// The numbers of the acknowledged records.
    pub(crate) acknowledged: Vec<u32>,
    /// When the last of them was acknowledged.
    last: Instant,
    /// The longest time between two of them since the window began.
    longest: Duration,
}

#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) partitions: Vec<PartitionProgress>,
    /// Records that the client has given up, with its reasons.
    pub(crate) failed: Vec<String>,
}

impl Progress {
    fn record(&mut self, line: &str) -> Result<()> {
        if let Some(reason) = line.strip_prefix("failed: ") {
            self.failed.push(reason.to_owned());
            return Ok(());
        }
        let (partition, number) = line.split_once(' ').context("two numbers expected")?;
        let partition = self.partitions.get_mut(partition.parse::<usize>()?).context("unknown partition")?;
        let now = Instant::now();
        partition.acknowledged.push(number.parse()?);
        partition.longest = partition.longest.max(now - partition.last);
        partition.last = now;
        Ok(())
    }
}

/// A running client. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) client: Client,
    pub(crate) topic: String,
    pub(crate) process: Process,
    input: Option<ChildStdin>,
    progress: Arc<Mutex<Progress>>,
    reader: Option<JoinHandle<Result<()>>>,
}

impl Writer {
    /// Starts a client that writes to all partitions of a topic, and its log in `folder`.
    ///
    /// # Errors
    /// The program is missing.
    pub(crate) fn start(client: Client, bootstrap: &str, topic: &str, partitions: i32, folder: &Path) -> Result<Self> {
        let mut command = client.command()?;
        command.args([bootstrap, topic, &partitions.to_string(), &INTERVAL.as_millis().to_string()]);
        let log = folder.join(format!("{}.log", client.name()));
        let (process, input, output) = Process::start_with_pipes(client.name(), command, &log)?;
        let partition = PartitionProgress { acknowledged: Vec::new(), last: Instant::now(), longest: Duration::ZERO };
        let progress = Progress { partitions: vec![partition; partitions as usize], failed: Vec::new() };
        let progress = Arc::new(Mutex::new(progress));
        let recorded = Arc::clone(&progress);
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(output).lines() {
                let line = line?;
                lock(&recorded).record(&line).with_context(|| format!("output {line:?}"))?;
            }
            Ok(())
        });
        Ok(Self { client, topic: topic.to_owned(), process, input: Some(input), progress, reader: Some(reader) })
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    /// Begins a window in which the longest gap is measured.
    pub(crate) fn begin_window(&self) {
        for partition in &mut self.progress().partitions {
            partition.longest = Duration::ZERO;
        }
    }

    /// The longest time without an acknowledgement of each partition since the window began. Gaps that have not ended
    /// count.
    pub(crate) fn gaps(&self) -> Vec<Duration> {
        let now = Instant::now();
        self.progress().partitions.iter().map(|partition| partition.longest.max(now - partition.last)).collect()
    }

    /// Whether all partitions have an acknowledged record after `moment`.
    pub(crate) fn all_acknowledged_after(&self, moment: Instant) -> bool {
        let has_record = |partition: &PartitionProgress| !partition.acknowledged.is_empty() && partition.last > moment;
        self.progress().partitions.iter().all(has_record)
    }

    /// Ends the client, which waits for its last records.
    ///
    /// # Errors
    /// It fails, or takes too long.
    pub(crate) fn finish(&mut self) -> Result<()> {
        drop(self.input.take());
        let status = self.process.wait(END_TIMEOUT)?;
        ensure!(status.success(), "{}: {status}\n{}", self.client.name(), self.process.log_tail());
        let reader = self.reader.take().context("a client ends once")?;
        reader.join().expect("the reader does not panic").with_context(|| self.client.name())
    }
}

fn lock(progress: &Mutex<Progress>) -> MutexGuard<'_, Progress> {
    progress.lock()
}

/// Prints what happens to each record.
struct Printer;

impl ClientContext for Printer {}

impl ProducerContext for Printer {
    type DeliveryOpaque = Box<u32>;

    fn delivery(&self, result: &DeliveryResult<'_>, number: Box<u32>) {
        let line = match result {
            Ok(message) => format!("{} {number}\n", message.partition()),
            Err((error, message)) => {
                format!("failed: partition {}, record {number}: {error}\n", message.partition())
            }
        };
        // Fails only if the caller has ended, which this process notices at its input.
        let _ = std::io::stdout().write_all(line.as_bytes());
    }
}

/// The writer in Rust.
///
/// # Errors
/// The queue of the client is full, or its last records take too long.
pub(crate) fn write(bootstrap: &str, topic: &str, partitions: i32, interval: Duration) -> Result<()> {
    let stopped = Arc::<AtomicBool>::default();
    let stop = Arc::clone(&stopped);
    std::thread::spawn(move || {
        // The end of the input, or an error: both mean that the caller needs no more records.
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        stop.store(true, Ordering::Relaxed);
    });
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true");
    let producer: ThreadedProducer<Printer> = settings.create_with_context(Printer)?;
    let begun = Instant::now();
    let mut number = 0;
    while !stopped.load(Ordering::Relaxed) {
        for partition in 0..partitions {
            let value = number.to_string();
            let record = BaseRecord::with_opaque_to(topic, Box::new(number)).partition(partition).payload(&value);
            producer.send::<str, String>(record).map_err(|(error, _)| error)?;
        }
        number += 1;
        std::thread::sleep((begun + interval * number).saturating_duration_since(Instant::now()));
    }
    Ok(producer.flush(END_TIMEOUT)?)
}
