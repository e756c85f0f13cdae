// SPDX-License-Identifier: Apache-2.0
//! The clients of the benchmark: librdkafka with the same settings for all brokers.

use anyhow::{Result, anyhow, ensure};
use odradek_client_tests::native;
use odradek_harness::Random;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{JoinHandle, Thread};
use std::time::{Duration, Instant};

/// Bytes of a record's value.
pub(crate) const VALUE_BYTES: usize = 1_024;
/// Settings of producers, in addition to `acks=all`.
pub(crate) const PRODUCER: [(&str, &str); 5] = [
    ("enable.idempotence", "true"),
    ("batch.size", "65536"),
    ("linger.ms", "5"),
    ("compression.type", "none"),
    ("queue.buffering.max.kbytes", "65536"),
];
/// Settings of all clients. They detect a failed or restarted broker soon.
pub(crate) const CLIENT: [(&str, &str); 3] = [
    ("reconnect.backoff.ms", "10"),
    ("reconnect.backoff.max.ms", "100"),
    ("topic.metadata.refresh.fast.interval.ms", "10"),
];
const TIMEOUT: Duration = Duration::from_mins(2);

/// Counts acknowledged and failed records, and wakes the waiting thread after the last one.
#[derive(Clone, Debug)]
struct Counter {
    acknowledged: Arc<AtomicU64>,
    failed: Arc<AtomicU64>,
    expected: u64,
    waiter: Thread,
}

impl Counter {
    /// Expects `expected` records. Only the calling thread may wait for them.
    fn new(expected: u64) -> Self {
        Self { acknowledged: Arc::default(), failed: Arc::default(), expected, waiter: std::thread::current() }
    }

    fn done(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed) + self.failed.load(Ordering::Relaxed)
    }

    /// Waits for the last acknowledgement and returns its time. `flush` of the producer has a resolution of 100 ms.
    fn wait(&self) -> Result<Instant> {
        let deadline = Instant::now() + TIMEOUT;
        while self.done() < self.expected {
            let left = deadline.saturating_duration_since(Instant::now());
            ensure!(!left.is_zero(), "{} of {} records acknowledged within {TIMEOUT:?}", self.done(), self.expected);
            std::thread::park_timeout(left);
        }
        let (end, failed) = (Instant::now(), self.failed.load(Ordering::Relaxed));
        ensure!(failed == 0, "{failed} of {} records were not acknowledged", self.expected);
        Ok(end)
    }
}

impl ClientContext for Counter {}

impl ProducerContext for Counter {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let counter = match result {
            Ok(_) => &self.acknowledged,
            Err(_) => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        if self.done() == self.expected {
            self.waiter.unpark();
        }
    }
}

/// The settings of all clients.
pub(crate) fn configuration(bootstrap: &str) -> ClientConfig {
    let mut configuration = native::configuration(bootstrap);
    for (name, value) in CLIENT {
        configuration.set(name, value);
    }
    configuration
}

fn producer(bootstrap: &str, settings: &[(&str, &str)], records: u64) -> Result<(ThreadedProducer<Counter>, Counter)> {
    let counter = Counter::new(records);
    let mut configuration = configuration(bootstrap);
    configuration.set("acks", "all");
    for (name, value) in settings {
        configuration.set(*name, *value);
    }
    Ok((configuration.create_with_context(counter.clone())?, counter))
}

/// Creates a topic and writes a record to it. Returns the time of the acknowledgement, which excludes closing the
/// clients.
///
/// # Errors
/// This takes longer than two minutes.
pub(crate) fn first_acknowledgement(bootstrap: &str, topic: &str) -> Result<Instant> {
    let deadline = Instant::now() + TIMEOUT;
    // Check the port first, since a client backs off after a refused connection.
    while std::net::TcpStream::connect(bootstrap).is_err() {
        ensure!(Instant::now() < deadline, "the port is still closed");
        std::thread::sleep(Duration::from_millis(1));
    }
    let admin = native::Admin::new(bootstrap)?;
    while let Err(error) = admin.create_topic(topic, 1, &[]) {
        // The port may be open before there is a controller.
        ensure!(Instant::now() < deadline, "{error:#}");
        std::thread::sleep(Duration::from_millis(1));
    }
    let (producer, counter) = producer(bootstrap, &[("linger.ms", "0")], 1)?;
    send(&producer, topic, None, None, b"first")?;
    counter.wait()
}

fn send(
    producer: &ThreadedProducer<Counter>,
    topic: &str,
    partition: Option<i32>,
    key: Option<&[u8]>,
    value: &[u8],
) -> Result<()> {
    let mut record = BaseRecord::<[u8], [u8]>::to(topic).payload(value);
    (record.partition, record.key) = (partition, key);
    loop {
        match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), returned)) => {
                record = returned;
                std::thread::sleep(Duration::from_micros(500));
            }
            Err((error, _)) => return Err(error.into()),
        }
    }
}

/// Some values of incompressible bytes.
fn values(random: &mut Random, bytes: usize) -> Vec<Vec<u8>> {
    let mut value = || (0..bytes.div_ceil(8)).flat_map(|_| random.next_u64().to_le_bytes()).take(bytes).collect();
    (0..64).map(|_| value()).collect()
}

/// Writes records to partition 0, with values of `value_bytes` bytes and random keys of 16 bytes, of which there are
/// `keys`. Waits for the acknowledgements. Each call writes the same records.
///
/// # Errors
/// A record fails.
pub(crate) fn produce_keyed(bootstrap: &str, topic: &str, records: u64, keys: u64, value_bytes: usize) -> Result<()> {
    let (producer, counter) = producer(bootstrap, &PRODUCER, records)?;
    let mut random = Random::new(1);
    let values = values(&mut random, value_bytes);
    for number in 0..records {
        let key = format!("{:016}", random.next_u64() % keys);
        send(&producer, topic, Some(0), Some(key.as_bytes()), &values[(number % 64) as usize])?;
    }
    counter.wait()?;
    Ok(())
}

/// Writes records with [`VALUE_BYTES`] incompressible bytes to all partitions, and waits for the acknowledgements.
/// Returns the time of the last one.
///
/// # Errors
/// A record fails.
pub(crate) fn produce(bootstrap: &str, topic: &str, partitions: i32, records: u64) -> Result<Instant> {
    produce_with_prefix(bootstrap, topic, partitions, records, &[])
}

/// As [`produce`], with values that begin with `prefix`.
pub(crate) fn produce_with_prefix(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
    records: u64,
    prefix: &[u8],
) -> Result<Instant> {
    let (producer, counter) = producer(bootstrap, &PRODUCER, records)?;
    let mut values = values(&mut Random::new(1), VALUE_BYTES);
    for value in &mut values {
        value[..prefix.len()].copy_from_slice(prefix);
    }
    for number in 0..records {
        // 32 successive records belong to one partition, so that batches are full with any number of partitions.
        let partition = i32::try_from(number / 32 % u64::try_from(partitions)?)?;
        let value = &values[(number % 64) as usize];
        send(&producer, topic, Some(partition), None, value)?;
    }
    counter.wait()
}

/// Clients that write to all partitions as fast as the brokers accept it, each with a connection to every broker.
/// Dropping them stops them.
pub(crate) struct SaturatingProducers {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<(u64, u64)>>>,
}

impl SaturatingProducers {
    pub(crate) fn start(count: usize, bootstrap: &str, topic: &'static str, partitions: i32) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let threads = (0..count).map(|_| {
            let (stop, bootstrap) = (Arc::clone(&stop), bootstrap.to_owned());
            std::thread::spawn(move || produce_until(&stop, &bootstrap, topic, partitions))
        });
        Self { threads: threads.collect(), stop }
    }

    /// Stops writing, and returns the numbers of acknowledged and of failed records.
    ///
    /// # Errors
    /// A client could not write at all.
    pub(crate) fn finish(mut self) -> Result<(u64, u64)> {
        self.stop.store(true, Ordering::Relaxed);
        let (mut acknowledged, mut failed) = (0, 0);
        for thread in self.threads.drain(..) {
            let (more_acknowledged, more_failed) = thread.join().map_err(|_| anyhow!("a producer panicked"))??;
            acknowledged += more_acknowledged;
            failed += more_failed;
        }
        Ok((acknowledged, failed))
    }
}

impl Drop for SaturatingProducers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn produce_until(stop: &AtomicBool, bootstrap: &str, topic: &str, partitions: i32) -> Result<(u64, u64)> {
    /// 4 MB for each client. Five full batches are in flight to each of three brokers (1 MB); the others are ready.
    const UNACKNOWLEDGED_RECORDS: i32 = 4_000;
    /// A client has to write 400 MB/s to run out of records in this time.
    const PAUSE: Duration = Duration::from_millis(10);
    let (producer, counter) = producer(bootstrap, &PRODUCER, u64::MAX)?;
    let value = [7; VALUE_BYTES];
    while !stop.load(Ordering::Relaxed) {
        if producer.in_flight_count() >= UNACKNOWLEDGED_RECORDS {
            std::thread::sleep(PAUSE);
            continue;
        }
        for partition in 0..partitions {
            for _ in 0..32 {
                send(&producer, topic, Some(partition), None, &value)?;
            }
        }
    }
    Ok((counter.acknowledged.load(Ordering::Relaxed), counter.failed.load(Ordering::Relaxed)))
}

/// Reads `records` records of `topic` from offset 0, with librdkafka's default settings. Returns the time of
/// the last one.
///
/// # Errors
/// No record arrives for two minutes.
pub(crate) fn consume(bootstrap: &str, topic: &str, partitions: i32, records: u64) -> Result<Instant> {
    let consumer: BaseConsumer =
        configuration(bootstrap).set("group.id", "bench").set("enable.auto.commit", "false").create()?;
    let mut assignment = TopicPartitionList::new();
    for partition in 0..partitions {
        assignment.add_partition_offset(topic, partition, Offset::Offset(0))?;
    }
    consumer.assign(&assignment)?;
    read(&consumer, records)
}

fn read(consumer: &BaseConsumer, records: u64) -> Result<Instant> {
    let mut last = Instant::now();
    let mut done = 0;
    while done < records {
        match consumer.poll(Duration::from_millis(100)) {
            Some(message) => {
                ensure!(message?.payload_len() > 0, "an empty record");
                done += 1;
                last = Instant::now();
            }
            None => ensure!(last.elapsed() < TIMEOUT, "{done} of {records} records read, then nothing for {TIMEOUT:?}"),
        }
    }
    Ok(Instant::now())
}

/// Writes a thousand records, reads and commits them as the only member of a group, and leaves the group.
///
/// # Errors
/// A step fails.
pub(crate) fn one_group_read(bootstrap: &str, topic: &str) -> Result<()> {
    native::create_topic(bootstrap, topic, 1, &[])?;
    produce(bootstrap, topic, 1, 1_000)?;
    let consumer = native::consumer(bootstrap, "bench-group", &[])?;
    consumer.subscribe(&[topic])?;
    read(&consumer, 1_000)?;
    consumer.commit_consumer_state(CommitMode::Sync)?;
    Ok(())
}
