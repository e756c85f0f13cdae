// SPDX-License-Identifier: Apache-2.0
//! `odradek consume --queue`: a worker of a share group, which acknowledges a job only after it was printed.
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::ValueEnum;
use odradek_admin::queue::JobSchemas;
use odradek_assembly::signals::StopSignals;
use odradek_client::{AcknowledgeError, Client, Demand, Job, Jobs, Receipt, ShareConsumer, ShareOptions};
use odradek_model::TopicName;
use odradek_records::RecordPart;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{AcknowledgeType, QueueCounts};
use tokio::time::{Instant, timeout};

use super::SCHEMA_TIMEOUT;
use super::decoding::{MAX_REASONS, RecordDecoder};
use super::format::RecordFormat;
use super::printer::Printer;
use crate::output::{self, ClosedOutput, check_output, count};

/// Most jobs that are locked at a time. With the default of 2,000 locks, 20 workers can share a partition.
const MAX_JOBS: u8 = 100;
/// Size of the jobs that are formatted at a time, unless one job is larger. A fetch returns 1 MiB of compressed batches.
const MAX_JOB_BYTES: usize = 32 << 20;
/// How often a worker with a slow reader acknowledges the printed jobs, and checks whether the other locks need a renewal.
/// A quarter of the shortest lock.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Printing the jobs of a fetch should take less. Half of the shortest lock that brokers can be configured for.
const PRINT_TIME: Duration = Duration::from_millis(500);
/// How long the command waits for its last jobs when it ends. A broker has 5 s to store an
/// acknowledgement (`share.coordinator.write.timeout.ms`).
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait of one fetch, Kafka's `fetch.max.wait.ms`.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// How long all fetches may fail before the command ends, as without `--queue`.
const FAILURE_TIMEOUT: Duration = Duration::from_mins(1);

/// How a job is acknowledged after it is printed.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Acknowledgement {
    Accept,
    Release,
    Reject,
}

pub(super) struct Worker {
    pub(super) group: String,
    pub(super) topic: TopicName,
    pub(super) format: RecordFormat,
    pub(super) decoder: RecordDecoder,
    pub(super) acknowledgement: Acknowledgement,
    /// Number of jobs that are still to be printed.
    pub(super) left: Option<u64>,
    pub(super) exit_at_end: bool,
    pub(super) schemas: JobSchemas,
    pub(super) outage: Option<Outage>,
}

/// A time in which jobs are postponed because their schemas cannot be looked up.
pub(super) struct Outage {
    /// When it began, or when the last job was printed since then.
    last_progress: Instant,
    last_postponement: Instant,
    /// The reasons that were printed. The first one often says only that the lookup is late.
    reasons: BTreeSet<String>,
}

impl Worker {
    pub(super) async fn run(mut self, client: &mut Client, stop: &mut StopSignals) -> anyhow::Result<()> {
        let consumer =
            ShareConsumer::new(client.config().clone(), ShareOptions::new(self.group.clone(), self.topic.clone()));
        let mut ended = pin!(async {
            tokio::select! {
                _ = stop.requested() => {}
                () = output::closed() => {}
            }
        });
        // Released jobs come back first, so small fetches would repeat them.
        let mut fetch_size = if matches!(self.acknowledgement, Acknowledgement::Release) { MAX_JOBS } else { 1 };
        let is_stopping = Cell::new(false);
        let outcome = loop {
            let mut step = pin!(self.take_jobs(client, &consumer, &mut fetch_size, &is_stopping));
            tokio::select! {
                outcome = &mut step => if !matches!(outcome, Ok(ControlFlow::Continue(()))) { break outcome },
                // The jobs of a cancelled fetch would lose an attempt.
                () = &mut ended => {
                    consumer.stop_fetching();
                    is_stopping.set(true);
                    let late = |_| Err(anyhow!("the brokers do not respond; the last jobs may be delivered again"));
                    break timeout(CLOSE_TIMEOUT, step).await.unwrap_or_else(late);
                }
            }
        };
        consumer.close().await;
        match outcome {
            Err(error) if !error.is::<ClosedOutput>() => Err(error),
            _ => Ok(()),
        }
    }

    /// Fetches, prints and acknowledges. Breaks when the command is done.
    async fn take_jobs(
        &mut self,
        client: &mut Client,
        consumer: &ShareConsumer,
        fetch_size: &mut u8,
        is_stopping: &Cell<bool>,
    ) -> anyhow::Result<ControlFlow<()>> {
        let wanted = self.left.and_then(|left| u8::try_from(left).ok()).unwrap_or(MAX_JOBS);
        let mut jobs = receive(consumer, wanted.min(*fetch_size).into()).await?;
        let is_empty = jobs.as_slice().is_empty();
        self.outage.take_if(|outage| outage.last_postponement.elapsed() > SCHEMA_TIMEOUT);
        self.load_schemas(&jobs).await?;
        let texts = self.format_jobs(consumer, &mut jobs).await?;
        if !texts.is_empty() {
            *fetch_size = next_fetch_size(*fetch_size, self.print(consumer, jobs, texts, is_stopping).await?);
            if let Some(outage) = &mut self.outage {
                outage.last_progress = Instant::now();
            }
        }
        let is_done = self.left == Some(0) || (self.exit_at_end && is_empty && !self.has_jobs(client).await?);
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    async fn load_schemas(&self, jobs: &Jobs) -> anyhow::Result<()> {
        let mut lookups = Vec::new();
        let read = jobs.for_each(|job, record| {
            lookups.extend(self.decoder.load_schemas(&self.schemas.backdate(job, record)));
            anyhow::Ok(())
        });
        read.await?;
        self.schemas.load(jobs, lookups).await;
        Ok(())
    }

    /// Postpones the jobs that can be decoded only later, and returns a text for each job that remains.
    async fn format_jobs(&mut self, consumer: &ShareConsumer, jobs: &mut Jobs) -> anyhow::Result<Vec<Vec<u8>>> {
        let (is_terminal, mut texts) = (io::stdout().is_terminal(), Vec::new());
        let (mut undecoded, mut failure, mut lacks_registry) = (Vec::new(), None, false);
        let formatted = jobs.for_each(|job, record| {
            let (record, mut text) = (self.decoder.decode(self.schemas.backdate(job, record)), Vec::new());
            // A registry that was not found may only be down.
            lacks_registry |= record.lacks_lookup(RecordPart::Value, false);
            if let Some(reason) = record.retriable_failure().or(lacks_registry.then_some("found no schema registry")) {
                undecoded.push(job.receipt);
                failure.get_or_insert_with(|| {
                    (format!("offset {} of {}", record.offset, job.partition()), reason.to_owned())
                });
                return Ok(());
            }
            self.decoder.explain_bytes(job.partition(), &record);
            self.format.write(&mut text, is_terminal, job.partition(), &record, Some(job.delivery_count))?;
            texts.push(text);
            anyhow::Ok(())
        });
        formatted.await?;
        let Some((place, reason)) = failure else { return Ok(texts) };
        let failure = format!("cannot decode the job at {place}: {reason}");
        if lacks_registry {
            // The command ends, which would cost the other jobs an attempt.
            undecoded = jobs.as_slice().iter().map(|job| job.receipt).collect();
        }
        self.schemas.postpone(consumer, jobs, &undecoded).await.with_context(|| failure.clone())?;
        ensure!(
            !lacks_registry,
            "{failure}; name the registry with --registry, or use --raw to print the stored bytes"
        );
        let now = Instant::now();
        let outage = self.outage.get_or_insert_with(|| Outage {
            last_progress: now,
            last_postponement: now,
            reasons: BTreeSet::new(),
        });
        if outage.reasons.len() < MAX_REASONS && outage.reasons.insert(reason) {
            output::note(&format!("odradek: {failure}; such jobs wait, and keep their attempts"));
        }
        outage.last_postponement = now;
        // A worker without an end outlasts any outage.
        let has_end = self.exit_at_end || self.left.is_some();
        let is_stuck = texts.is_empty() && outage.last_progress.elapsed() > SCHEMA_TIMEOUT;
        ensure!(!(has_end && is_stuck), "{failure}; the job stays in the queue, so try again");
        Ok(texts)
    }

    /// Acknowledges each job once the reader has taken it, and keeps the other jobs locked. Returns how long the reader
    /// took. If this ends early, the command ends too, and closing the consumer releases the remaining jobs.
    async fn print(
        &mut self,
        consumer: &ShareConsumer,
        jobs: Jobs,
        texts: Vec<Vec<u8>>,
        is_stopping: &Cell<bool>,
    ) -> anyhow::Result<Duration> {
        let mut printer = Printer::start(texts)?;
        let receipts: Vec<Receipt> = jobs.as_slice().iter().map(|job| job.receipt).collect();
        let renew_interval = jobs.as_slice().iter().map(Job::lock_time).min().unwrap_or_default() / 3;
        jobs.claim(receipts.len());
        let begun = Instant::now();
        let (mut acknowledged, mut renewed) = (0, begun);
        loop {
            // After a signal, the reader gets one more whole interval.
            let is_last_check = is_stopping.get();
            let outcome = printer.finish_within(CHECK_INTERVAL).await;
            let (printed, print_time) = (printer.printed(), begun.elapsed());
            self.acknowledge(consumer, &receipts[acknowledged..printed]).await?;
            acknowledged = printed;
            if outcome.is_some() || is_last_check {
                return check_output(outcome.unwrap_or(Ok(()))).map(|()| print_time);
            }
            if renewed.elapsed() >= renew_interval {
                renewed = Instant::now();
                let renewals: Vec<_> = receipts[printed..].iter().map(|one| (*one, AcknowledgeType::Renew)).collect();
                // A lost lock is reported when its job is acknowledged.
                consumer.acknowledge(&renewals).await;
            }
        }
    }

    async fn acknowledge(&mut self, consumer: &ShareConsumer, receipts: &[Receipt]) -> anyhow::Result<()> {
        self.left = self.left.map(|left| left - receipts.len() as u64);
        let outcome = match self.acknowledgement {
            Acknowledgement::Accept => AcknowledgeType::Accept,
            Acknowledgement::Release => AcknowledgeType::Release,
            Acknowledgement::Reject => AcknowledgeType::Reject,
        };
        let outcomes: Vec<_> = receipts.iter().map(|receipt| (*receipt, outcome)).collect();
        let mut unconfirmed = 0;
        for result in consumer.acknowledge(&outcomes).await {
            match result {
                Err(AcknowledgeError::Failed(error)) if !error.is_retriable() => return Err(error.into()),
                result => unconfirmed += usize::from(result.is_err()),
            }
        }
        if unconfirmed > 0 {
            let jobs = count(unconfirmed, "printed job");
            output::note(&format!(
                "odradek: {jobs} may be delivered again: a lock has expired, or a broker has failed"
            ));
        }
        Ok(())
    }

    /// Whether jobs wait. An empty fetch does not tell: its partition may be loading. Kafka also counts locked jobs.
    async fn has_jobs(&self, client: &mut Client) -> anyhow::Result<bool> {
        let topics = client.share_offsets(&self.group).await?;
        let own = topics.iter().filter(|topic| topic.topic_name == self.topic.as_str());
        let mut partitions = own.flat_map(|topic| &topic.partitions);
        // Postponed jobs count as locked.
        let wanted = |jobs: &QueueCounts| jobs.waiting + if self.outage.is_some() { jobs.locked } else { 0 };
        Ok(partitions.any(|one| one.error_code != 0 || one.queue.as_ref().map_or(one.lag, wanted) > 0))
    }
}

async fn receive(consumer: &ShareConsumer, max_jobs: usize) -> anyhow::Result<Jobs> {
    let begun = Instant::now();
    loop {
        match consumer.receive(Demand { max_jobs, max_bytes: MAX_JOB_BYTES, wait: FETCH_WAIT }).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Err(error.into()),
            Err(error) if error.is_retriable() && begun.elapsed() < FAILURE_TIMEOUT => {}
            outcome => return Ok(outcome?),
        }
    }
}

/// Follows the reader of the output, so that a slow reader does not keep jobs from other workers. Grows slowly, because each
/// locked job loses an attempt if the reader exits.
fn next_fetch_size(size: u8, print_time: Duration) -> u8 {
    if print_time < PRINT_TIME { (size + 1).min(MAX_JOBS) } else { 1 }
}
