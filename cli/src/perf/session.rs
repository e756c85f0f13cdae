// SPDX-License-Identifier: Apache-2.0
//! Runs the tests of `odradek perf` one after the other in a topic, and shows their progress.
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use odradek_admin::overview::grouped_digits;
use odradek_assembly::signals::StopSignals;
use odradek_client::{Client, Position};
use odradek_model::{TopicName, TopicPartition};
use tokio::time::{sleep, timeout};

use super::Arguments;
use super::readers::{Goal, Offsets, Readers};
use super::report::{Measurement, Report, Setup, Test};
use super::tally::SharedTally;
use super::writers::{Schedule, Writers};
use crate::next_steps;
use crate::output::size;
use crate::progress::Progress;

/// Records per second of the latency test. It is low enough for any cluster, and ten seconds of it still put ten
/// records above the 99.9th percentile.
const DEFAULT_LATENCY_RATE: u32 = 1000;
/// How long the consumers of the latency test may take for the records that were acknowledged.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two updates of the progress line, and between two checks whether all records have arrived.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Session<'a> {
    arguments: &'a Arguments,
    client: &'a mut Client,
    topic: &'a TopicName,
    partitions: BTreeSet<TopicPartition>,
    writers: Option<Writers>,
    /// Where the records of the produce test begin.
    produced_from: Option<Offsets>,
    /// When the running test has ended its preparations.
    start: Instant,
    notes: Vec<String>,
}

/// The counts of one test. They outlive it, so that an interrupted test has a result too.
#[derive(Default)]
struct Tallies {
    written: SharedTally,
    read: SharedTally,
}

impl<'a> Session<'a> {
    /// Runs the tests until one fails or a signal arrives. The report says which.
    pub(super) async fn run(
        arguments: &'a Arguments,
        client: &'a mut Client,
        topic: &'a TopicName,
        stop: &mut StopSignals,
    ) -> Result<Report> {
        let found = client.topics(Some(std::slice::from_ref(topic))).await?.into_iter().next().unwrap_or_default();
        ensure!(!found.partitions.is_empty(), "topic {topic} has no partitions yet; try again");
        let mut report = Report::new(Setup::new(arguments, topic, &found));
        let indexes = found.partitions.iter().map(|partition| partition.partition_index);
        let partitions = indexes.map(|partition| TopicPartition { topic: topic.clone(), partition }).collect();
        let (start, notes) = (Instant::now(), Vec::new());
        let mut session =
            Self { arguments, client, topic, partitions, writers: None, produced_from: None, start, notes };
        for test in arguments.tests() {
            let tallies = Tallies::default();
            let outcome = tokio::select! {
                outcome = Box::pin(session.run_test(test, &tallies)) => outcome,
                () = show_progress(test, &tallies) => Ok(()),
                _ = stop.requested() => {
                    report.interrupted = true;
                    Ok(())
                }
            };
            let (mut written, mut read) = (tallies.written.lock(), tallies.read.lock());
            let other_error = outcome.err().map(|error| next_steps::message(&error));
            let error = written.error.clone().or(read.error.clone()).or(other_error);
            report.errors.extend(error.map(|error| format!("the {} test has failed: {error}", test.name())));
            let is_cut_off = report.interrupted || !report.errors.is_empty();
            if is_cut_off {
                written.cut_off();
                read.cut_off();
            }
            report.add(test, Measurement::of(&written, session.start), Measurement::of(&read, session.start));
            if is_cut_off {
                break;
            }
        }
        report.notes = session.notes;
        Ok(report)
    }

    async fn run_test(&mut self, test: Test, tallies: &Tallies) -> Result<()> {
        match test {
            Test::Produce => self.produce(tallies).await,
            Test::Consume => self.consume(tallies).await,
            Test::Latency => self.latency(tallies).await,
        }
    }

    async fn writers(&mut self) -> Result<Writers> {
        if let Some(writers) = &self.writers {
            return Ok(writers.clone());
        }
        let writers = Writers::connect(self.arguments, self.client.config(), self.topic, self.partitions.len()).await?;
        Ok(self.writers.insert(writers).clone())
    }

    async fn offsets(&mut self, position: Position) -> Result<Offsets> {
        Ok(self.client.offsets(&self.partitions, position).await?)
    }

    async fn readers(&self, starts: &Offsets) -> Result<Readers> {
        Readers::connect(self.client.config(), self.arguments.clients.into(), starts).await
    }

    async fn produce(&mut self, tallies: &Tallies) -> Result<()> {
        let writers = self.writers().await?;
        self.produced_from = Some(self.offsets(Position::End).await?);
        let schedule = Schedule::starting_now(self.arguments, self.arguments.rate, None);
        self.write(Test::Produce, &writers, schedule, &tallies.written).await
    }

    /// Reads the records of the produce test, or else the whole topic.
    async fn consume(&mut self, tallies: &Tallies) -> Result<()> {
        let mut starts = match self.produced_from.take() {
            Some(starts) => starts,
            None => self.offsets(Position::Beginning).await?,
        };
        let ends = self.offsets(Position::End).await?;
        starts.retain(|partition, start| ends.get(partition).is_some_and(|end| *end > *start));
        ensure!(!starts.is_empty(), "topic {} has no records to read", self.topic);
        let readers = self.readers(&starts).await?;
        self.start = Instant::now();
        let tasks = readers.start(&Goal::Until(ends), &tallies.read);
        if timeout(self.arguments.duration, tasks.join_all()).await.is_err() {
            let mut read = tallies.read.lock();
            ensure!(read.records > 0, "no record has arrived within --duration");
            read.cut_off();
        }
        Ok(())
    }

    async fn latency(&mut self, tallies: &Tallies) -> Result<()> {
        let writers = self.writers().await?;
        let ends = self.offsets(Position::End).await?;
        let readers = self.readers(&ends).await?;
        let rate = self.arguments.rate.unwrap_or(DEFAULT_LATENCY_RATE);
        let schedule = Schedule::starting_now(self.arguments, Some(rate), Some(getrandom::u64()?));
        let mut tasks = readers.start(&Goal::Follow(schedule), &tallies.read);
        let write_and_wait = async {
            self.write(Test::Latency, &writers, schedule, &tallies.written).await?;
            let (written, ended) = (tallies.written.lock().records, Instant::now());
            loop {
                let missing = written.saturating_sub(tallies.read.lock().records);
                if missing == 0 {
                    return Ok(());
                }
                let seconds = ARRIVAL_TIMEOUT.as_secs();
                ensure!(ended.elapsed() < ARRIVAL_TIMEOUT, "{missing} records have not arrived within {seconds} s");
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            outcome = write_and_wait => outcome,
            // These consumers end only after an error, which they leave in their tally.
            Some(ended) = tasks.join_next() => Ok(ended?),
        }
    }

    async fn write(&mut self, test: Test, writers: &Writers, schedule: Schedule, tally: &SharedTally) -> Result<()> {
        self.start = schedule.start;
        writers.run(schedule, tally).await?;
        let unwritten = schedule.records - tally.lock().records;
        if unwritten == 0 && schedule.is_capped {
            let (name, limit) = (test.name(), size(self.arguments.max_bytes as i64));
            self.notes.push(format!("The {name} test has ended early, after the {limit} that --max-bytes allows."));
        }
        ensure!(
            unwritten == 0 || schedule.rate.is_none(),
            "{unwritten} of {} records were never written, so the latencies are too low; choose a lower --rate",
            schedule.records
        );
        Ok(())
    }
}

/// Never returns.
async fn show_progress(test: Test, tallies: &Tallies) {
    let (mut progress, begun) = (Progress::default(), Instant::now());
    let tally = if test == Test::Produce { &tallies.written } else { &tallies.read };
    loop {
        let (records, bytes) = {
            let tally = tally.lock();
            (grouped_digits(tally.records as i64), size(tally.bytes as i64))
        };
        progress.show(format!("Test {}: {} s, {records} records, {bytes}", test.name(), begun.elapsed().as_secs()));
        sleep(CHECK_INTERVAL).await;
    }
}
