// SPDX-License-Identifier: Apache-2.0
//! The producers and consumers of a round, each on its own thread. Brokers and the floor get the same requests at the same
//! times. An offset determines when its batch was due, so records need not contain a time.

use crate::machine::join;
use crate::raw::batch::{Batch, set_producer};
use crate::raw::connection::Connection;
use crate::raw::consumer::{advance, fetch_request};
use crate::raw::messages::{CORRELATION_ID, ResponseChecker, TIMEOUT, produce_request};
use anyhow::{Result, ensure};
use odradek_harness::Random;
use std::time::{Duration, Instant};

/// Partitions of each topic. Each has its own producer.
pub(super) const PARTITIONS: i32 = 4;
pub(super) const GROUPS: usize = 3;
/// A producer sends one batch in this time. The load must leave idle time to three JVMs on two processors, since latencies
/// would otherwise only show the length of a round.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// Stored bytes that the lagging reader reads in a second. Without a limit, the faster product would get the heavier load.
pub(super) const LAGGING_RATE: f64 = 50e6;

/// An idempotent producer of one partition.
pub(super) struct Writer {
    connection: Connection,
    producer_id: i64,
    request: Vec<u8>,
    checker: ResponseChecker,
}

impl Writer {
    pub(super) fn new(connection: Connection, producer_id: i64, topic: &str, partition: i32, batch: &Batch) -> Self {
        let request = produce_request(topic, partition..partition + 1, &batch.bytes);
        Self {
            connection,
            producer_id,
            request,
            checker: ResponseChecker::new(partition..partition + 1, batch.records),
        }
    }

    fn write(&mut self, batch: &Batch, schedule: &[Instant]) -> Result<Vec<Duration>> {
        let (batch_start, mut response) = (self.request.len() - batch.bytes.len(), Vec::new());
        let write = |due: &Instant| {
            self.request[CORRELATION_ID].copy_from_slice(&self.checker.count.to_be_bytes());
            set_producer(&mut self.request[batch_start..], self.producer_id, self.checker.count * batch.records as i32);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            self.connection.exchange(&self.request, &mut response)?;
            self.checker.check(&response)?;
            Ok(due.elapsed())
        };
        schedule.iter().map(write).collect()
    }
}

/// A consumer's connection to the leader of a topic. It fails if a batch is damaged, skipped or repeated.
pub(super) struct Reader {
    connection: Connection,
    topic: String,
    positions: [i64; PARTITIONS as usize],
    response: Vec<u8>,
}

impl Reader {
    pub(super) fn new(connection: Connection, topic: &str) -> Self {
        Self { connection, topic: topic.to_owned(), positions: [0; PARTITIONS as usize], response: Vec::new() }
    }

    fn fetch(&mut self, batch: &Batch) -> Result<()> {
        // The whole batches within the default of 1 MiB, since Apache Kafka would add a partial one.
        let max_bytes = (1 << 20) / batch.bytes.len() * batch.bytes.len();
        self.connection.exchange(&fetch_request(&self.topic, &self.positions, max_bytes as i32), &mut self.response)?;
        advance(&mut self.positions, &self.response)
    }

    /// Reads the scheduled batches of each partition, and returns the time since each was due.
    fn follow(&mut self, batch: &Batch, schedules: &[Vec<Instant>]) -> Result<Vec<Duration>> {
        let (first, expected) = (self.positions[0], schedules.iter().map(Vec::len).sum::<usize>());
        let number = |offset: i64| (offset - first) as usize / batch.records;
        let (begun, mut latencies) = (Instant::now(), Vec::new());
        while latencies.len() < expected {
            ensure!(
                begun.elapsed() < TIMEOUT,
                "only {} of {expected} batches of {} arrived",
                latencies.len(),
                self.topic
            );
            let before = self.positions;
            self.fetch(batch)?;
            for ((schedule, from), to) in schedules.iter().zip(before).zip(self.positions) {
                ensure!(number(to) <= schedule.len(), "{} contains more batches than were written", self.topic);
                latencies.extend(schedule[number(from)..number(to)].iter().map(Instant::elapsed));
            }
        }
        Ok(latencies)
    }

    /// Reads at [`LAGGING_RATE`], and returns the number of bytes.
    fn read_history(&mut self, batch: &Batch, duration: Duration) -> Result<usize> {
        let (begun, mut bytes) = (Instant::now(), 0);
        while begun.elapsed() < duration {
            self.fetch(batch)?;
            ensure!(self.response.len() > batch.bytes.len(), "the lagging reader got no records");
            bytes += self.response.len();
            std::thread::sleep(Duration::from_secs_f64(bytes as f64 / LAGGING_RATE).saturating_sub(begun.elapsed()));
        }
        Ok(bytes)
    }
}

/// The clients of one topic: a writer for each partition, and a reader for each group.
#[derive(Default)]
pub(super) struct TopicClients {
    pub(super) writers: Vec<Writer>,
    pub(super) readers: Vec<Reader>,
}

/// The result of a round. Latencies are sorted, and begin when their batch was due.
pub(super) struct Round {
    pub(super) acknowledged: Vec<Duration>,
    pub(super) delivered: Vec<Duration>,
    pub(super) lagging_bytes: usize,
    /// Longer than the schedule if the servers fall behind.
    pub(super) seconds: f64,
}

/// The number of batches that each producer sends in a round.
pub(super) fn batches_within(duration: Duration, interval: Duration) -> u32 {
    (duration.as_millis() / interval.as_millis()) as u32
}

/// Writes for `duration`, and waits until each group has read every batch.
pub(super) fn run(
    topics: &mut [TopicClients],
    lagging: Option<Reader>,
    batch: &Batch,
    duration: Duration,
    interval: Duration,
) -> Result<Round> {
    // The threads start during the first interval. Each batch is due at a random time within its own interval.
    let (begun, mut random) = (Instant::now(), Random::new(1));
    let mut due =
        |number: u32| begun + interval * number + Duration::from_nanos(random.between(0, interval.as_nanos() as u64));
    let schedules: Vec<Vec<Instant>> = (0..topics.len() * PARTITIONS as usize)
        .map(|_| (1..=batches_within(duration, interval)).map(&mut due).collect())
        .collect();
    std::thread::scope(|scope| {
        let (mut writers, mut readers) = (Vec::new(), Vec::new());
        for (topic, schedules) in topics.iter_mut().zip(schedules.chunks(PARTITIONS as usize)) {
            for (writer, schedule) in topic.writers.iter_mut().zip(schedules) {
                writers.push(scope.spawn(move || writer.write(batch, schedule)));
            }
            readers.extend(topic.readers.iter_mut().map(|reader| scope.spawn(move || reader.follow(batch, schedules))));
        }
        let lagging_bytes = lagging.map_or(Ok(0), |mut reader| reader.read_history(batch, duration))?;
        let [acknowledged, delivered] = [writers, readers].map(|threads| -> Result<Vec<Duration>> {
            let mut latencies = threads.into_iter().map(join).collect::<Result<Vec<_>>>()?.concat();
            latencies.sort_unstable();
            Ok(latencies)
        });
        Ok(Round {
            acknowledged: acknowledged?,
            delivered: delivered?,
            lagging_bytes,
            seconds: begun.elapsed().as_secs_f64(),
        })
    })
}
