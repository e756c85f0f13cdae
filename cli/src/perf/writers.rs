// SPDX-License-Identifier: Apache-2.0
//! The producers of `odradek perf`, and the schedule by which they write.
//!
//! At a fixed rate, each record has a time at which it is due, and its latency counts from that time. If the cluster
//! stalls for a second, all records of that second are therefore late, even those that could not be sent meanwhile. A
//! generator that measured from the actual send would leave them out, an error known as coordinated omission.
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use futures::future::try_join_all;
use odradek_admin::position::now_ms;
use odradek_client::{ClientConfig, Delivery, NewRecord, Producer, ProducerOptions, Write};
use odradek_model::TopicName;
use odradek_records::Compression;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Arguments;
use super::tally::SharedTally;

/// The name of the header with a record's [`Schedule::stamp`].
pub(super) const STAMP_HEADER: &[u8] = b"odradek-perf";
/// Memory of all unacknowledged records, as the producer counts it. It holds about as many values as the 32 MiB of
/// Kafka's `buffer.memory`.
const MAX_WAITING_BYTES: u32 = 64 << 20;
/// Memory of the records that go to one partition together. The producer merges such chunks into batches.
const CHUNK_BYTES: usize = 128 << 10;
/// The values are cut from a random text of this size. It exceeds a batch, so compression finds no repeated value.
const TEXT_BYTES: usize = 2 << 20;
/// How long a fixed rate may run past its end to send the records that are overdue.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// When the records of one test are due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    pub(super) start: Instant,
    duration: Duration,
    /// Without a rate, a record is due as soon as the producers can take it.
    pub(super) rate: Option<u32>,
    /// The test ends after this number of records.
    pub(super) records: u64,
    /// Whether `--max-bytes` has determined that number.
    pub(super) is_capped: bool,
    /// If it is set, each record has a header by which a consumer recognises the test and finds the due time.
    pub(super) test_id: Option<u64>,
}

impl Schedule {
    pub(super) fn starting_now(arguments: &Arguments, rate: Option<u32>, test_id: Option<u64>) -> Self {
        let due = |rate| (u128::from(rate) * arguments.duration.as_millis()).div_ceil(1000) as u64;
        let (due, allowed) = (rate.map_or(u64::MAX, due), arguments.max_bytes / arguments.record_size);
        let (records, is_capped) = (due.min(allowed), allowed < due);
        Self { start: Instant::now(), duration: arguments.duration, rate, records, is_capped, test_id }
    }

    /// The time at which the record with this number is due, if there is a rate.
    pub(super) fn due(&self, number: u64) -> Option<Instant> {
        let nanos = u128::from(number) * 1_000_000_000 / u128::from(self.rate?);
        Some(self.start + Duration::from_nanos(nanos as u64))
    }

    fn stamp(&self, number: u64) -> Option<Bytes> {
        Some([self.test_id?.to_be_bytes(), number.to_be_bytes()].concat().into())
    }

    /// The due time of a record with this stamp. `None` if the record belongs to another test.
    pub(super) fn read_stamp(&self, stamp: &[u8]) -> Option<Instant> {
        let (test_id, number) = stamp.split_first_chunk()?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        let is_own = Some(u64::from_be_bytes(*test_id)) == self.test_id && number < self.records;
        is_own.then(|| self.due(number))?
    }
}

/// Producers for one topic.
#[derive(Clone)]
pub(super) struct Writers {
    producers: Vec<Producer>,
    topic: TopicName,
    partitions: usize,
    compression: Compression,
    record_bytes: usize,
    text: Bytes,
}

/// Stops the generator's thread when the test is cancelled.
struct CloseOnDrop(Arc<Semaphore>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Writers {
    /// Lets each producer write one record to each partition, so that no test includes the time for connections and
    /// producer ids.
    pub(super) async fn connect(
        arguments: &Arguments,
        config: &ClientConfig,
        topic: &TopicName,
        partitions: usize,
    ) -> Result<Self> {
        let record_bytes = arguments.record_size as usize;
        let mut text = vec![0; TEXT_BYTES + record_bytes];
        getrandom::fill(&mut text)?;
        for byte in &mut text {
            *byte = b'a' + *byte % 26;
        }
        let options =
            ProducerOptions { acks: arguments.acks.acks(), creates_topics: false, ..ProducerOptions::default() };
        let producers = (0..arguments.clients).map(|_| Producer::new(config.clone(), options)).collect();
        let (topic, compression) = (topic.clone(), arguments.compression.codec());
        let writers = Self { producers, topic, partitions, compression, record_bytes, text: text.into() };
        let small = NewRecord { value: Some(writers.text.slice(..1)), ..writers.record(0, None, now_ms()) };
        let warm_up = |producer: &Producer| {
            let records = (0..partitions).map(|partition| (Some(partition as i32), small.clone())).collect();
            producer.send(Write::new(writers.topic.clone(), records))
        };
        for result in try_join_all(writers.producers.iter().map(warm_up)).await?.into_iter().flatten() {
            result.map_err(odradek_client::Error::from)?;
        }
        Ok(writers)
    }

    fn record(&self, number: u64, stamp: Option<Bytes>, timestamp: i64) -> NewRecord {
        let start = (number as usize).wrapping_mul(self.record_bytes) % TEXT_BYTES;
        let headers = stamp.map(|stamp| (Bytes::from_static(STAMP_HEADER), Some(stamp))).into_iter().collect();
        NewRecord { key: None, value: Some(self.text.slice(start..start + self.record_bytes)), headers, timestamp }
    }

    /// Writes by a schedule, and returns when each record that was sent has its result.
    pub(super) async fn run(&self, schedule: Schedule, tally: &SharedTally) -> Result<()> {
        let window = CloseOnDrop(Arc::new(Semaphore::new(MAX_WAITING_BYTES as usize)));
        let (writers, permits, tally) = (self.clone(), Arc::clone(&window.0), Arc::clone(tally));
        tokio::task::spawn_blocking(move || writers.generate(&schedule, &permits, &tally)).await?;
        // The producers' delivery timeout bounds this wait.
        drop(window.0.acquire_many(MAX_WAITING_BYTES).await?);
        Ok(())
    }

    /// Runs on a thread of its own. The runtime's timers have a resolution of 1 ms, which would add to each latency.
    fn generate(&self, schedule: &Schedule, window: &Arc<Semaphore>, tally: &SharedTally) {
        let runtime = Handle::current();
        let end = schedule.start + schedule.duration + schedule.rate.map_or(Duration::ZERO, |_| CATCH_UP_TIMEOUT);
        let memory = self.record(0, schedule.stamp(0), 0).memory_bytes();
        let (mut next, mut chunks) = (0, 0);
        while next < schedule.records && !window.is_closed() && tally.lock().error.is_none() {
            let now = Instant::now();
            if now >= end {
                return;
            }
            if let Some(due) = schedule.due(next).filter(|due| *due > now) {
                std::thread::park_timeout(due - now);
                continue;
            }
            let numbers = (next..schedule.records).take(CHUNK_BYTES.div_ceil(memory));
            let count = numbers.take_while(|number| schedule.due(*number).is_none_or(|due| due <= now)).count();
            let bytes = (count * memory).min(MAX_WAITING_BYTES as usize) as u32;
            let Ok(permit) = runtime.block_on(Arc::clone(window).acquire_many_owned(bytes)) else { return };

            // Each producer writes to each partition in turn.
            let partition = Some((chunks % self.partitions) as i32);
            let producer = &self.producers[chunks / self.partitions % self.producers.len()];
            let (sent, timestamp) = (Instant::now(), now_ms());
            let record = |number| (partition, self.record(number, schedule.stamp(number), timestamp));
            let write = Write::new(self.topic.clone(), (next..next + count as u64).map(record).collect());
            let delivery = producer.send(Write { compression: self.compression, ..write });
            let chunk =
                Chunk { schedule: *schedule, first: next, sent, record_bytes: self.record_bytes, _permit: permit };
            runtime.spawn(chunk.count(delivery, Arc::clone(tally)));
            (next, chunks) = (next + count as u64, chunks + 1);
        }
    }
}

/// Records that were sent together.
struct Chunk {
    schedule: Schedule,
    /// The number of the first record.
    first: u64,
    sent: Instant,
    record_bytes: usize,
    _permit: OwnedSemaphorePermit,
}

impl Chunk {
    async fn count(self, delivery: Delivery, tally: SharedTally) {
        let (results, now) = (delivery.await, Instant::now());
        let mut tally = tally.lock();
        match results {
            Err(error) => tally.fail(error),
            Ok(results) => {
                for (result, number) in results.into_iter().zip(self.first..) {
                    if let Err(error) = result {
                        tally.fail(odradek_client::Error::from(error));
                    } else {
                        tally.latencies.add(now - self.schedule.due(number).unwrap_or(self.sent));
                        tally.count(1, self.record_bytes as u64, now);
                    }
                }
            }
        }
    }
}
