// SPDX-License-Identifier: Apache-2.0
//! Transfers money between accounts with librdkafka, one transfer in each transaction, until the process is killed.
//!
//! Transfers are numbered. Each writes two records: the key is the account, the value `WRITER NUMBER AMOUNT`. Its
//! transaction also commits the next number as the offset of partition `WRITER` in the group `transfers`, where the next
//! process with this transactional id continues. Prints `continuing at NUMBER` once it has fenced its predecessor, and
//! `committed NUMBER` for each acknowledged commit. `tests/clients/go/transfers` does the same with franz-go.
//!
//! This program also prints the time and the name of each step that can block, so its last line shows where it hangs.
//!
//! With `--impatient`, a transaction is aborted if its second record is not acknowledged soon. librdkafka then drops a batch that
//! waits for its retry, and gives its sequence number to the next one.

use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::native;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use std::io::Write;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Timeout of each step, which includes the restart of a killed broker and the end of a predecessor's transaction.
const TIMEOUT: Duration = Duration::from_mins(2);
const ACCOUNTS: u32 = 12;
/// One in this number of transactions is aborted after its first record.
const ABORTED: u32 = 5;
/// After an error another attempt is made soon, but not in a busy loop.
const BACKOFF: Duration = Duration::from_millis(20);
/// How long an impatient writer waits for an acknowledgement: longer than its request timeout, and shorter than its back-off.
const PATIENCE: Duration = Duration::from_millis(250);

struct Transfers {
    topic: String,
    partitions: u32,
    writer: i32,
    is_impatient: bool,
    producer: ThreadedProducer<DefaultProducerContext>,
    group: BaseConsumer,
}

impl Transfers {
    fn new(
        bootstrap: &str,
        topic: &str,
        partitions: u32,
        writer: i32,
        timeout_ms: u32,
        is_impatient: bool,
    ) -> Result<Self> {
        let mut configuration = native::configuration(bootstrap);
        configuration
            .set("transactional.id", format!("transfers-{writer}"))
            .set("transaction.timeout.ms", timeout_ms.to_string())
            .set("linger.ms", "0");
        // librdkafka caches the group's coordinator, even after a Metadata response has omitted that broker. `send_offsets_to_transaction`
        // then ignores its timeout, and waits until any connection opens or closes (librdkafka's issue 5511). So the producer connects
        // to all brokers and renews idle connections: one closes, and librdkafka asks for the coordinator on another one.
        configuration.set("enable.sparse.connections", "false").set("connections.max.idle.ms", "5000");
        if is_impatient {
            configuration.set("request.timeout.ms", "100").set("retry.backoff.ms", "600");
            // A batch that is in flight when an abort begins, and then fails, is neither sent again nor purged. The abort waits until it
            // expires, by default as long as the transaction's timeout. The coordinator may then already have fenced the writer.
            configuration.set("message.timeout.ms", (timeout_ms / 3).to_string());
        }
        let producer: ThreadedProducer<_> = configuration.create()?;
        let group = native::consumer(bootstrap, "transfers", &[])?;
        Ok(Self { topic: topic.to_owned(), partitions, writer, is_impatient, producer, group })
    }

    /// The number of the next transfer.
    fn next(&self) -> Result<u32> {
        announce("committed_offsets");
        let mut list = TopicPartitionList::new();
        list.add_partition(&self.topic, self.writer);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let committed = self.group.committed_offsets(list.clone(), Duration::from_secs(5));
            // The error of a single partition is in its element.
            match committed.and_then(|committed| {
                let element = committed.elements().pop().expect("one partition was requested");
                element.error().map(|()| element.offset())
            }) {
                Ok(Offset::Offset(number)) => return Ok(u32::try_from(number)?),
                Ok(_) => return Ok(0),
                Err(error) => ensure!(Instant::now() < deadline, "fetching the committed offset: {error}"),
            }
            std::thread::sleep(BACKOFF);
        }
    }

    fn send(&self, number: u32, account: u32, amount: i64) -> KafkaResult<()> {
        let (key, value) = (format!("account-{account}"), format!("{} {number} {amount}", self.writer));
        let partition = (account % self.partitions) as i32;
        let record = BaseRecord::to(&self.topic).partition(partition).key(&key).payload(&value);
        self.producer.send(record).map_err(|(error, _)| error)
    }

    fn flush(&self, timeout: Duration) -> KafkaResult<()> {
        announce("flush");
        self.producer.flush(timeout)
    }

    /// Runs one transaction. Returns whether it was committed.
    fn transfer(&self, number: u32, is_aborted: bool) -> KafkaResult<bool> {
        // The accounts differ, and most pairs are in different partitions.
        let from = number % ACCOUNTS;
        let to = (from + 1 + number / ACCOUNTS % (ACCOUNTS - 1)) % ACCOUNTS;
        // A second partition would first have to be added to the transaction, and that request would wait instead of the batch.
        let to = if self.is_impatient { (from + self.partitions) % ACCOUNTS } else { to };
        let amount = i64::from(number % 100 + 1);
        announce("begin_transaction");
        self.producer.begin_transaction()?;
        self.send(number, from, -amount)?;
        if self.is_impatient {
            self.flush(TIMEOUT)?;
            // Most faults then begin between the two records.
            std::thread::sleep(PATIENCE);
        } else if is_aborted || number.is_multiple_of(2) {
            // The log has half a transfer now.
            self.flush(TIMEOUT)?;
        }
        if is_aborted {
            return Ok(false);
        }
        if let Err(error) = self.send(number, to, amount) {
            // After the first record has failed, only a transactional call returns the reason.
            if error.rdkafka_error_code() == Some(RDKafkaErrorCode::State) {
                announce("commit_transaction");
                self.producer.commit_transaction(TIMEOUT)?;
            }
            return Err(error);
        }
        if self.is_impatient {
            self.flush(PATIENCE)?;
        }
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(&self.topic, self.writer, Offset::Offset(i64::from(number) + 1))?;
        let group = self.group.group_metadata().expect("the consumer has a group");
        repeat("send_offsets_to_transaction", || self.producer.send_offsets_to_transaction(&offsets, &group, TIMEOUT))?;
        repeat("commit_transaction", || self.producer.commit_transaction(TIMEOUT))?;
        Ok(true)
    }

    fn run(&self) -> Result<()> {
        repeat("init_transactions", || self.producer.init_transactions(TIMEOUT)).context("init_transactions")?;
        let mut number = self.next()?;
        writeln!(std::io::stdout(), "continuing at {number}")?;
        for attempt in 1_u32.. {
            match self.transfer(number, attempt.is_multiple_of(ABORTED)) {
                Ok(true) => {
                    writeln!(std::io::stdout(), "committed {number}")?;
                    number += 1;
                    continue;
                }
                Ok(false) => {}
                Err(error) => {
                    // For example a successor has the transactional id.
                    if let Some((code, reason)) = self.producer.client().fatal_error() {
                        bail!("transfer {number}: {error}: {code}: {reason}");
                    }
                    writeln!(std::io::stdout(), "aborting {number}: {error}")?;
                    std::thread::sleep(BACKOFF);
                }
            }
            repeat("abort_transaction", || self.producer.abort_transaction(TIMEOUT))
                .with_context(|| format!("aborting transfer {number}"))?;
        }
        Ok(())
    }
}

/// Prints the Unix time and the name of the step that begins.
fn announce(step: &str) {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    // The lines that the test needs report a failed output.
    let _ = writeln!(std::io::stdout(), "{:.3} {step}", now.as_secs_f64());
}

/// Repeats a step after an error that librdkafka calls retriable: its outcome is not known yet.
fn repeat(name: &str, mut step: impl FnMut() -> KafkaResult<()>) -> KafkaResult<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        announce(name);
        match step() {
            Err(KafkaError::Transaction(error)) if error.is_retriable() && Instant::now() < deadline => {
                std::thread::sleep(BACKOFF);
            }
            outcome => return outcome,
        }
    }
}

fn main() -> Result<()> {
    let mut arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_impatient = arguments.pop_if(|last| last == "--impatient").is_some();
    let [bootstrap, topic, partitions, writer, timeout_ms] = arguments.as_slice() else {
        bail!("usage: odradek-transfers BOOTSTRAP TOPIC PARTITIONS WRITER TRANSACTION_TIMEOUT_MS [--impatient]");
    };
    let transfers =
        Transfers::new(bootstrap, topic, partitions.parse()?, writer.parse()?, timeout_ms.parse()?, is_impatient)?;
    let outcome = transfers.run();
    // The error is printed only after the clients are closed.
    announce("closing the clients");
    outcome
}
