// SPDX-License-Identifier: Apache-2.0
//! The applications of the running system, each of which can be stopped and then started with another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{Process, programs};

use crate::consumer_groups::group::{Client, Group, Protocol};
use crate::ecosystem::migration::shell::{Shell, TIMEOUT, wait};
use crate::exactly_once::copied_topic;
use crate::exactly_once::topic::{Isolation, Topic};

pub(super) const PARTITIONS: i32 = 3;
/// Plain records, for the groups and for Flink.
pub(super) const ORDERS: &str = "orders";
/// Committed and aborted transactions.
pub(super) const PAYMENTS: &str = "payments";
/// A compacted topic.
pub(super) const PRICES: &str = "prices";
/// The output of Flink.
pub(super) const INVOICES: &str = "invoices";
/// The topic of the queue.
pub(super) const JOBS: &str = "jobs";

const PRICE_KEYS: u32 = 11;
const ORDERS_PER_TRANSACTION: u32 = 25;
/// The queue has this many jobs, and a worker finishes the first third of them before the move.
const JOB_COUNT: usize = 300;

pub(super) fn topic(bootstrap: &str, name: &'static str) -> Topic {
    Topic { bootstrap: bootstrap.to_owned(), name, partitions: if name == JOBS { 1 } else { PARTITIONS } }
}

/// Writes the orders, prices and payments with librdkafka. Each value is the number of its order.
pub(super) struct Shop {
    bootstrap: String,
    producer: RecordingProducer,
    cashier: TransactionalProducer,
    pub(super) sent: u32,
}

impl Shop {
    pub(super) fn start(bootstrap: &str, sent: u32) -> Result<Self> {
        let cashier = TransactionalProducer::start(bootstrap, "cashier")?;
        Ok(Self { bootstrap: bootstrap.to_owned(), producer: RecordingProducer::new(bootstrap, &[])?, cashier, sent })
    }

    pub(super) fn send(&mut self) -> Result<()> {
        let (number, value) = (self.sent, self.sent.to_string());
        self.sent += 1;
        self.producer.send(ORDERS, number, value.as_bytes(), value.as_bytes())?;
        self.producer.send(PRICES, number, (number % PRICE_KEYS).to_string().as_bytes(), value.as_bytes())?;
        if number.is_multiple_of(ORDERS_PER_TRANSACTION) && self.pay(number / ORDERS_PER_TRANSACTION).is_err() {
            // A kill can fail a transaction. The next producer with the same id ends it.
            self.cashier = wait("a new producer", || TransactionalProducer::start(&self.bootstrap, "cashier"))?;
        }
        Ok(())
    }

    /// Writes to each partition, and aborts every third transaction.
    fn pay(&self, transaction: u32) -> Result<()> {
        self.cashier.begin()?;
        (0..PARTITIONS).try_for_each(|partition| self.cashier.send(PAYMENTS, partition, &transaction.to_string()))?;
        self.cashier.flush()?;
        if transaction % 3 == 2 { self.cashier.abort() } else { self.cashier.commit() }
    }

    /// Waits until all records are acknowledged.
    pub(super) fn flush(&self) -> Result<()> {
        self.producer.flush()?;
        let failed = &self.producer.deliveries().failed;
        ensure!(failed.is_empty(), "records failed: {:?}", failed.first());
        Ok(())
    }
}

/// Groups that read the orders, each with one member and another client.
pub(super) struct Readers<'a>(Vec<(Group, Client<'a>)>);

impl<'a> Readers<'a> {
    /// `franz_go` is the member's program, if this machine has Go.
    pub(super) fn new(franz_go: Option<&'a Path>) -> Result<Self> {
        let always = [("java", Client::Java(Protocol::Range)), ("librdkafka", Client::Librdkafka(Protocol::Consumer))];
        let clients = always.into_iter().chain(franz_go.map(|program| ("franz-go", Client::FranzGo(program))));
        clients.map(|(id, client)| Ok((Group::new("", id)?, client))).collect::<Result<_>>().map(Self)
    }

    pub(super) fn start(&mut self, bootstrap: &str) -> Result<()> {
        for (group, client) in &mut self.0 {
            bootstrap.clone_into(&mut group.bootstrap);
            group.join(*client, ORDERS)?;
        }
        Ok(())
    }

    /// Waits until each group has read all orders, and checks that no member has read an order whose offset had been committed.
    /// After the promotion, each partition has a clearing record at the end in `copied`.
    pub(super) fn check(&mut self, copied: &[(i64, i64)]) -> Result<()> {
        for (group, _) in &mut self.0 {
            for (index, (_, end)) in (0..).zip(native::topic_offsets(&group.bootstrap, ORDERS, PARTITIONS)?) {
                let partition = (ORDERS.to_owned(), index);
                let control = copied.get(index as usize).map(|(_, end)| *end);
                let checked = group.eventually(|group| group.history_of(&partition).check_read_except(end, control));
                let checked = checked.and_then(|_| group.history_of(&partition).check_owners());
                checked.map_err(|error| error.context(format!("group {}, partition {index}", group.id)))?;
            }
        }
        Ok(())
    }

    pub(super) fn stop(&mut self) -> Result<()> {
        self.0.iter_mut().try_for_each(|(group, _)| group.running().into_iter().try_for_each(|one| group.leave(one)))
    }

    /// The committed offsets of each group in a cluster.
    pub(super) fn offsets(&self, bootstrap: &str) -> Result<BTreeMap<&'static str, Vec<Option<i64>>>> {
        let of = |id| native::committed_offsets(bootstrap, id, ORDERS, PARTITIONS).map(|offsets| (id, offsets));
        self.0.iter().map(|(group, _)| of(group.id)).collect()
    }
}

/// A Flink job that copies the orders to the invoices exactly once. It resumes from its savepoint if it has one.
pub(super) struct FlinkJob<'a> {
    shell: &'a Shell,
    bootstrap: String,
    process: Process,
}

impl<'a> FlinkJob<'a> {
    pub(super) fn start(shell: &'a Shell, bootstrap: &str) -> Result<Self> {
        let folder = shell.path("").display().to_string();
        let arguments = [bootstrap, ORDERS, INVOICES, &folder];
        let process = programs::start_flink_with_savepoint(&arguments, &shell.path("flink.log"))?;
        Ok(Self { shell, bootstrap: bootstrap.to_owned(), process })
    }

    /// Waits until each order has exactly one invoice, in the same order.
    pub(super) fn check(&mut self) -> Result<()> {
        let read = |name| copied_topic::read(&topic(&self.bootstrap, name), Isolation::Committed);
        let orders = read(ORDERS)?;
        let invoices = self.process.eventually(TIMEOUT, || {
            let invoices = read(INVOICES)?;
            ensure!(copied_topic::count(&invoices) >= copied_topic::count(&orders), "invoices are missing");
            Ok(invoices)
        })?;
        let counts = [&orders, &invoices].map(|values| copied_topic::count(values));
        ensure!(orders == invoices, "the orders and the invoices differ; their numbers are {counts:?}");
        Ok(())
    }

    pub(super) fn stop_with_savepoint(mut self) -> Result<()> {
        self.shell.write("stop", "")?;
        let status = self.process.wait(TIMEOUT)?;
        ensure!(status.success(), "Flink exited with {status}: {}", self.process.log_tail());
        Ok(())
    }
}

/// Fills the queue, and finishes a third of its jobs. Returns these jobs.
pub(super) fn start_queue(shell: &Shell, bootstrap: &str) -> Result<BTreeSet<String>> {
    let finished = shell.run(&format!(
        "export ODRADEK_BOOTSTRAP_SERVER={bootstrap}
        odradek topic create {JOBS} --partitions 1 >/dev/null
        odradek group alter workers --set share.auto.offset.reset=earliest >/dev/null
        seq {JOB_COUNT} | odradek produce {JOBS} >/dev/null
        odradek consume {JOBS} --queue workers --max-messages {}",
        JOB_COUNT / 3
    ))?;
    Ok(finished.lines().map(str::to_owned).collect())
}

/// Works until no job is left. A queue without a copied start offset would skip them all. Returns the number of repeated jobs.
pub(super) fn finish_queue(shell: &Shell, bootstrap: &str, finished: &BTreeSet<String>) -> Result<usize> {
    let mut worker = shell.start(&format!("odradek consume {JOBS} --queue workers -b {bootstrap}"), "worker.log")?;
    worker.eventually(TIMEOUT, || {
        let jobs: BTreeSet<String> = shell.read("worker.log")?.lines().map(str::to_owned).collect();
        let is_done = |job: &String| jobs.contains(job) || finished.contains(job);
        let missing = (1..=JOB_COUNT).filter(|job| !is_done(&job.to_string())).count();
        ensure!(missing == 0, "{missing} jobs were not delivered");
        Ok(jobs.intersection(finished).count())
    })
}
