// SPDX-License-Identifier: Apache-2.0
//! A steady load of unchanged clients with default settings, in the network of a pod: Kafka's Java producer, and a
//! consumer group with its Java consumer. Records each acknowledgement, each read record and each error, and checks
//! all of them at the end. Must not depend on what happens to the brokers meanwhile.

use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::history::{self, Acknowledgement, Gaps, LogRecord};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;

use crate::clients::Clients;
use crate::wait::until;

/// The producer repeats these keys, so that each partition gets records all the time.
const KEYS: u32 = 24;
/// The consumer group.
pub const GROUP: &str = "load";
/// Timeout until the clients have started, or have processed what is pending. A JVM starts within 2 s, or within
/// 10 s while compilers run, and requests and attempts to connect time out after 30 s.
const TIMEOUT: Duration = Duration::from_mins(2);

/// A running producer and consumer.
pub struct Load<'a> {
    clients: &'a Clients<'a>,
    topic: String,
    producer: JavaClient,
    consumer: JavaClient,
    events: Arc<Mutex<Events>>,
}

#[derive(Debug, Default)]
struct Events {
    acknowledged: Vec<Acknowledgement>,
    read: Vec<LogRecord>,
    errors: Vec<String>,
}

/// What remains of a load whose records were all correct.
#[derive(Debug)]
pub struct CheckedLoad {
    /// The acknowledgements, in their order.
    pub acknowledged: Vec<Acknowledgement>,
    /// All records of the topic.
    pub log: Vec<LogRecord>,
}

impl<'a> Load<'a> {
    /// Starts to write `per_second` records a second to an empty topic, and to read them. Returns once the first
    /// record is acknowledged.
    pub async fn start(clients: &'a Clients<'a>, topic: &str, per_second: u32) -> Result<Self> {
        Self::start_with(clients, topic, per_second, &[]).await
    }

    /// Like [`Self::start`], but the consumer commits every 5 s instead of after each poll. Otherwise the partition with its
    /// offsets gets about as many writes as the whole topic.
    pub async fn start_with_rare_commits(clients: &'a Clients<'a>, topic: &str, per_second: u32) -> Result<Self> {
        Self::start_with(clients, topic, per_second, &["--enable-autocommit"]).await
    }

    async fn start_with(
        clients: &'a Clients<'a>,
        topic: &str,
        per_second: u32,
        consumer_options: &[&str],
    ) -> Result<Self> {
        let events = Arc::<Mutex<Events>>::default();
        let mut producer = clients.java_without_settings("org.apache.kafka.tools.VerifiableProducer")?;
        // The tool would disable retries, unlike the client's default.
        let mut settings = NamedTempFile::new()?;
        writeln!(settings, "{}retries={}", clients.java_settings()?, i32::MAX)?;
        producer.arg("--command-config").arg(settings.path());
        producer.args(["--topic", topic, "--repeating-keys", &KEYS.to_string()]);
        producer.args(["--throughput", &per_second.to_string()]);
        let producer = JavaClient::start("the producer", producer, &events)?;
        let mut consumer = clients.java("org.apache.kafka.tools.VerifiableConsumer")?;
        consumer.args(["--topic", topic, "--group-id", GROUP, "--verbose"]).args(consumer_options);
        let consumer = JavaClient::start("the consumer", consumer, &events)?;
        let mut load = Self { clients, topic: topic.to_owned(), producer, consumer, events };
        load.wait_for(1).await?;
        // The producer has read its settings.
        drop(settings);
        Ok(load)
    }

    /// Waits until this many records are acknowledged.
    pub async fn wait_for(&mut self, count: usize) -> Result<()> {
        until(&format!("{count} records are acknowledged"), TIMEOUT, async || {
            self.check()?;
            let acknowledged = self.acknowledged();
            ensure!(acknowledged >= count, "{acknowledged} are");
            Ok(())
        })
        .await
    }

    /// Waits until the producer writes, which may be 30 s after the brokers are ready again (docs/guides/operating.md,
    /// "Clients return late").
    pub async fn wait_for_progress(&mut self) -> Result<()> {
        self.wait_for(self.acknowledged() + KEYS as usize).await
    }

    /// Fails if a client has reported an error or has exited.
    pub fn check(&mut self) -> Result<()> {
        self.check_no_errors()?;
        self.producer.check_running()?;
        self.consumer.check_running()
    }

    /// Fails if a client has reported an error.
    pub fn check_no_errors(&self) -> Result<()> {
        let errors = lock(&self.events).errors.clone();
        ensure!(
            errors.is_empty(),
            "{} client errors, the producer's log:\n{}\nthe first errors: {:?}",
            errors.len(),
            self.producer.log_tail(),
            &errors[..errors.len().min(3)]
        );
        Ok(())
    }

    /// The number of acknowledged records.
    pub fn acknowledged(&self) -> usize {
        lock(&self.events).acknowledged.len()
    }

    /// The longest times without an acknowledgement since `from`.
    pub fn gaps_since(&self, from: Instant) -> Gaps {
        history::gaps(&lock(&self.events).acknowledged, from, Instant::now())
    }

    /// Kills the clients, whose brokers are gone, and returns the acknowledgements.
    pub async fn kill(mut self) -> Result<Vec<Acknowledgement>> {
        self.producer.child.kill().await?;
        // Acknowledgements may still be in the pipe.
        (&mut self.producer.reader).await.context("reading the producer's output")?;
        Ok(std::mem::take(&mut lock(&self.events).acknowledged))
    }

    /// Checks that the producer still writes, and stops it. Then checks the records: each acknowledged one is in the log
    /// at its offset, there are no duplicates, the records of each key are in order, the group reads all of them, and no
    /// client has reported an error.
    pub async fn finish(mut self) -> Result<CheckedLoad> {
        self.check()?;
        self.wait_for_progress().await?;
        self.producer.stop().await?;
        let log = read_log(self.clients, &self.topic).await?;
        until("the group has read all records", TIMEOUT, async || {
            self.consumer.check_running()?;
            history::check_read(&log, &lock(&self.events).read)
        })
        .await?;
        self.consumer.stop().await?;
        let counts = format!("the topic has {} records, and {} were acknowledged", log.len(), self.acknowledged());
        self.check_no_errors().context(counts)?;
        let events = std::mem::take(&mut *lock(&self.events));
        history::check_log(&log, &events.acknowledged)?;
        Ok(CheckedLoad { acknowledged: events.acknowledged, log })
    }
}

/// Reads all records that a load has written to a topic.
pub async fn read_log(clients: &Clients<'_>, topic: &str) -> Result<Vec<LogRecord>> {
    let command = clients.kcat(&["-q", "-C", "-t", topic, "-o", "beginning", "-e", "-f", "%p %o %k %s\n"])?;
    let text = crate::command::output(command, TIMEOUT).await?;
    text.lines()
        .map(|line| {
            let [partition, offset, key, number] = line.split(' ').collect::<Vec<_>>()[..] else {
                bail!("unexpected record {line:?}")
            };
            Ok(LogRecord {
                partition: partition.parse()?,
                offset: offset.parse()?,
                key: key.parse()?,
                number: number.parse()?,
            })
        })
        .collect()
}

fn lock(events: &Mutex<Events>) -> MutexGuard<'_, Events> {
    events.lock()
}

impl Events {
    /// Records an event that VerifiableProducer or VerifiableConsumer has printed.
    fn record(&mut self, line: &str) -> Result<()> {
        let event: Value = serde_json::from_str(line)?;
        let number = |field: &str| -> Result<u32> { Ok(event[field].as_str().context("no text")?.parse()?) };
        let place = || -> Result<(i32, i64)> {
            let partition = event["partition"].as_i64().context("no partition")?;
            Ok((i32::try_from(partition)?, event["offset"].as_i64().context("no offset")?))
        };
        match event["name"].as_str() {
            Some("producer_send_success") => {
                let (partition, offset) = place()?;
                let at = Instant::now();
                self.acknowledged.push(Acknowledgement { number: number("value")?, partition, offset, at });
            }
            Some("record_data") => {
                let (partition, offset) = place()?;
                self.read.push(LogRecord { partition, offset, key: number("key")?, number: number("value")? });
            }
            Some("producer_send_error") if !is_sent_after_stop(&event) => self.errors.push(line.to_owned()),
            Some("offsets_committed") if event["success"] != true => self.errors.push(line.to_owned()),
            _ => {}
        }
        Ok(())
    }
}

/// Whether the tool closed its own producer before or during the call of `send`. Such a record never left the client.
fn is_sent_after_stop(event: &Value) -> bool {
    event["exception"].as_str().is_some_and(|exception| exception.ends_with("IllegalStateException"))
        || event["message"] == "Producer closed while send in progress"
}

/// A Java tool that prints its events.
struct JavaClient {
    name: &'static str,
    child: Child,
    reader: JoinHandle<()>,
    log: NamedTempFile,
}

impl JavaClient {
    fn start(name: &'static str, mut command: Command, events: &Arc<Mutex<Events>>) -> Result<Self> {
        let log = NamedTempFile::new()?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log.reopen()?).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("starting {name}"))?;
        let mut lines = BufReader::new(child.stdout.take().context("its output is piped")?).lines();
        let events = Arc::clone(events);
        let reader = tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let mut events = lock(&events);
                if let Err(error) = events.record(&line) {
                    events.errors.push(format!("unexpected output of {name}: {error:#}: {line}"));
                }
            }
        });
        Ok(Self { name, child, reader, log })
    }

    fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("{} has exited: {status}\n{}", self.name, self.log_tail()),
        }
    }

    /// Asks the client to exit, which completes its pending requests, and waits until all its events are recorded.
    async fn stop(&mut self) -> Result<()> {
        self.check_running()?;
        let process = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        kill_process(process.context("the process runs")?, Signal::TERM)?;
        let stopped = async {
            self.child.wait().await?;
            (&mut self.reader).await.context("reading its output")
        };
        match tokio::time::timeout(TIMEOUT, stopped).await {
            Ok(outcome) => outcome,
            Err(_) => bail!("{} does not exit within {TIMEOUT:?}\n{}", self.name, self.log_tail()),
        }
    }

    /// The last lines of its standard error.
    fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(self.log.path()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_the_tools_are_recorded() {
        let mut events = Events::default();
        for line in [
            r#"{"timestamp":1,"name":"startup_complete"}"#,
            r#"{"timestamp":1,"name":"producer_send_success","key":"3","value":"27","topic":"t","partition":1,"offset":5}"#,
            r#"{"timestamp":1,"name":"record_data","key":"3","value":"27","topic":"t","partition":1,"offset":5}"#,
            r#"{"timestamp":1,"name":"offsets_committed","offsets":[],"success":true}"#,
            r#"{"timestamp":1,"name":"producer_send_error","value":"28","exception":"class java.lang.IllegalStateException"}"#,
            r#"{"timestamp":1,"name":"producer_send_error","value":"28","message":"Producer closed while send in progress"}"#,
        ] {
            events.record(line).unwrap();
        }
        assert_eq!(events.read, [LogRecord { partition: 1, offset: 5, key: 3, number: 27 }]);
        assert_eq!((events.acknowledged[0].number, events.acknowledged[0].offset), (27, 5));
        assert!(events.errors.is_empty());
        for line in [
            r#"{"timestamp":1,"name":"producer_send_error","value":"28","exception":"class org.apache.kafka.common.errors.TimeoutException"}"#,
            r#"{"timestamp":1,"name":"offsets_committed","offsets":[],"error":"a rebalance","success":false}"#,
        ] {
            events.record(line).unwrap();
        }
        assert_eq!(events.errors.len(), 2);
        assert!(events.record("Bad data can't be written as json").is_err());
    }
}
