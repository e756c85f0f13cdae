// SPDX-License-Identifier: Apache-2.0
//! A workload for runs with faults: a producer of numbered records with a few keys, and consumer groups that read
//! and commit, all through librdkafka. It only records the results, which [`crate::history`] checks. Must not
//! depend on the faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use parking_lot::{Mutex, MutexGuard};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use crate::history::{Acknowledgement, LogRecord, OffsetCommit, OffsetFetch};
use crate::native::{self, RecordingProducer};

/// A topic with numbered records.
#[derive(Clone, Debug)]
pub struct KeyedTopic {
    /// `bootstrap.servers`.
    pub bootstrap: String,
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of keys. Record `number` has the key `number % keys`.
    pub keys: u32,
}

impl KeyedTopic {
    /// The key of a record.
    pub fn key(&self, number: u32) -> String {
        format!("key-{}", number % self.keys)
    }

    /// The value of a record: its number and up to 1 KB that depend on it.
    pub fn value(number: u32) -> String {
        let size = (number.wrapping_mul(2_654_435_761) >> 22) as usize;
        format!("{number} {}", "x".repeat(size))
    }

    /// Parses a record that was read.
    ///
    /// # Errors
    /// The key or value is not that of a numbered record.
    pub fn parse<M: Message>(&self, message: &M) -> Result<LogRecord> {
        let text = std::str::from_utf8(message.payload().context("no value")?)?;
        let number: u32 = text.split(' ').next().unwrap_or_default().parse().context("a value without number")?;
        ensure!(text == Self::value(number), "record {number} has another value");
        ensure!(message.key() == Some(self.key(number).as_bytes()), "record {number} has another key");
        Ok(LogRecord { partition: message.partition(), offset: message.offset(), key: number % self.keys, number })
    }

    /// Reads all partitions up to their present high watermarks, one after another.
    ///
    /// # Errors
    /// This takes longer than `limit`, or a record is not a numbered one.
    pub fn read_log(&self, limit: Duration) -> Result<Vec<LogRecord>> {
        let deadline = Instant::now() + limit;
        let consumer = native::consumer(&self.bootstrap, "odradek-checker", &[])?;
        let mut log = Vec::new();
        for partition in 0..self.partitions {
            let (first, next) = self.offsets(&consumer, partition, deadline)?;
            ensure!(first == 0, "partition {partition} starts at offset {first}");
            let mut assignment = TopicPartitionList::new();
            assignment.add_partition_offset(&self.name, partition, Offset::Beginning)?;
            consumer.assign(&assignment)?;
            let mut position = 0;
            while position < next {
                ensure!(Instant::now() < deadline, "partition {partition}: {position} of {next} read within {limit:?}");
                // The client retries after errors of a broker that has just restarted.
                let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
                let place = || format!("partition {partition}, offset {}", message.offset());
                let record = self.parse(&message).with_context(place)?;
                ensure!(record.partition == partition && record.offset == position, "{}, not {position}", place());
                position += 1;
                log.push(record);
            }
        }
        Ok(log)
    }

    fn offsets(&self, consumer: &BaseConsumer, partition: i32, deadline: Instant) -> Result<(i64, i64)> {
        loop {
            match consumer.fetch_watermarks(&self.name, partition, Duration::from_secs(5)) {
                Ok(offsets) => return Ok(offsets),
                Err(error) => ensure!(Instant::now() < deadline, "offsets of partition {partition}: {error}"),
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Short timeouts, so that a run measures the brokers and not the client. With its defaults, librdkafka waits up
/// to a minute for a broker that is paused or isolated, and up to ten seconds before it reconnects.
const TIMEOUTS: &[(&str, &str)] = &[
    ("socket.timeout.ms", "3000"),
    ("socket.connection.setup.timeout.ms", "1000"),
    ("reconnect.backoff.max.ms", "500"),
    ("topic.metadata.refresh.interval.ms", "1000"),
    ("topic.metadata.refresh.fast.interval.ms", "50"),
];

/// A thread that runs until it is stopped.
#[derive(Debug)]
pub struct Worker<T> {
    thread: Option<JoinHandle<T>>,
    stop: Arc<AtomicBool>,
}

impl<T: Send + 'static> Worker<T> {
    /// `work` has to return soon after its argument is set.
    pub fn start(name: &str, work: impl FnOnce(&AtomicBool) -> T + Send + 'static) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&stop);
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || work(&is_stopped))?;
        Ok(Self { thread: Some(thread), stop })
    }

    /// Stops the thread, and waits for its result.
    pub fn finish(mut self) -> Result<T> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("the thread was joined already")?;
        thread.join().map_err(|_| anyhow!("a thread of the workload panicked"))
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        // The result is not needed, so do not wait for the thread.
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Time between two bursts of records.
const BURST_INTERVAL: Duration = Duration::from_millis(10);

/// An idempotent producer with `acks=all` and a fixed rate.
#[derive(Debug)]
pub struct KeyedWriter {
    producer: Arc<RecordingProducer>,
    worker: Worker<Result<u32>>,
}

/// The results of a writer.
#[derive(Debug)]
pub struct Written {
    /// The number of sent records.
    pub sent: u32,
    /// In the order of the acknowledgements.
    pub acknowledged: Vec<Acknowledgement>,
    /// Records that failed, by their numbers, with the errors.
    pub failed: Vec<(u32, String)>,
}

impl KeyedWriter {
    /// Starts to write about `per_second` records a second. `delivery_timeout` is `delivery.timeout.ms`.
    ///
    /// # Errors
    /// The producer cannot be created.
    pub fn start(topic: &KeyedTopic, per_second: u32, delivery_timeout: Duration) -> Result<Self> {
        Self::start_with(topic, per_second, delivery_timeout, &[])
    }

    /// As [`Self::start`], with further settings of the producer.
    pub fn start_with(
        topic: &KeyedTopic,
        per_second: u32,
        delivery_timeout: Duration,
        more: &[(&str, &str)],
    ) -> Result<Self> {
        let delivery_timeout = delivery_timeout.as_millis().to_string();
        let mut settings = TIMEOUTS.to_vec();
        settings.extend([
            ("linger.ms", "2"),
            ("delivery.timeout.ms", &delivery_timeout),
            ("request.timeout.ms", "3000"),
        ]);
        settings.extend(more);
        let producer = Arc::new(RecordingProducer::new(&topic.bootstrap, &settings)?);
        let (writer, topic) = (Arc::clone(&producer), topic.clone());
        let burst = (per_second / 100).max(1);
        let worker = Worker::start("keyed-writer", move |stop| {
            let mut number = 0;
            while !stop.load(Ordering::Relaxed) {
                for _ in 0..burst {
                    let value = KeyedTopic::value(number);
                    writer.send(&topic.name, number, topic.key(number).as_bytes(), value.as_bytes())?;
                    number += 1;
                }
                std::thread::sleep(BURST_INTERVAL);
            }
            Ok(number)
        })?;
        Ok(Self { producer, worker })
    }

    /// The number of acknowledgements so far.
    pub fn acknowledged_count(&self) -> usize {
        self.producer.deliveries().acknowledged.len()
    }

    /// The acknowledgements so far, in their order.
    pub fn acknowledged(&self) -> Vec<Acknowledgement> {
        self.producer.deliveries().acknowledged.clone()
    }

    /// The failed records so far, with the errors.
    pub fn failed(&self) -> Vec<(u32, String)> {
        self.producer.deliveries().failed.clone()
    }

    /// Stops writing, and waits until each record is acknowledged or has failed.
    ///
    /// # Errors
    /// The client rejected a record, or this takes longer than two minutes.
    pub fn finish(self) -> Result<Written> {
        let sent = self.worker.finish()??;
        self.producer.flush()?;
        let mut deliveries = self.producer.deliveries();
        let (acknowledged, failed) =
            (std::mem::take(&mut deliveries.acknowledged), std::mem::take(&mut deliveries.failed));
        Ok(Written { sent, acknowledged, failed })
    }
}

/// The results of a consumer group.
#[derive(Clone, Debug, Default)]
pub struct GroupHistory {
    /// The records that the members have read, in this order.
    pub read: Vec<LogRecord>,
    /// Successful commits.
    pub commits: Vec<OffsetCommit>,
    /// Responses to OffsetFetch.
    pub fetches: Vec<OffsetFetch>,
}

impl GroupHistory {
    /// Commits and fetches in the order of their times, one on each line, with the seconds since `begun`.
    pub fn lines(&self, begun: Instant) -> String {
        let seconds = |at: Instant| at.saturating_duration_since(begun).as_secs_f64();
        let commits = self.commits.iter().map(|commit| {
            let OffsetCommit { partition, offset, at } = *commit;
            (at, format!("{:.3} partition {partition} committed {offset}", seconds(at)))
        });
        let fetches = self.fetches.iter().map(|fetch| {
            let OffsetFetch { partition, offset, requested_at, received_at } = *fetch;
            let (requested, received) = (seconds(requested_at), seconds(received_at));
            (received_at, format!("{received:.3} partition {partition} fetched {offset}, requested {requested:.3}"))
        });
        let mut lines: Vec<_> = commits.chain(fetches).collect();
        lines.sort();
        lines.into_iter().map(|(_, line)| line + "\n").collect()
    }
}

/// The members of a consumer group, and a client that fetches the committed offsets of the group.
#[derive(Debug)]
pub struct KeyedGroup {
    history: Arc<Mutex<GroupHistory>>,
    workers: Vec<Worker<Result<()>>>,
}

/// Time between two commits of a member.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two fetches of the committed offsets.
const OFFSET_FETCH_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a broker needs to load a coordinator.
const OFFSET_FETCH_TIMEOUT: Duration = Duration::from_secs(3);

impl KeyedGroup {
    /// Starts `members` members, which read the topic from the beginning.
    ///
    /// # Errors
    /// A client cannot be created.
    pub fn start(topic: &KeyedTopic, group: &str, members: usize) -> Result<Self> {
        let history = Arc::<Mutex<GroupHistory>>::default();
        let mut workers = Vec::new();
        for member in 0..members {
            let mut settings = TIMEOUTS.to_vec();
            settings.extend([("session.timeout.ms", "6000"), ("heartbeat.interval.ms", "500")]);
            let consumer = native::consumer(&topic.bootstrap, group, &settings)?;
            consumer.subscribe(&[&topic.name])?;
            let (topic, history) = (topic.clone(), Arc::clone(&history));
            let name = format!("group-member-{member}");
            workers.push(Worker::start(&name, move |stop| read_and_commit(&consumer, &topic, &history, stop))?);
        }
        let client = native::consumer(&topic.bootstrap, group, TIMEOUTS)?;
        let (topic, shared) = (topic.clone(), Arc::clone(&history));
        workers.push(Worker::start("offset-fetcher", move |stop| {
            while !stop.load(Ordering::Relaxed) {
                fetch_offsets(&client, &topic, &shared)?;
                std::thread::sleep(OFFSET_FETCH_INTERVAL);
            }
            Ok(())
        })?);
        Ok(Self { history, workers })
    }

    /// The sum of the committed offsets of all partitions.
    pub fn committed_total(&self, partitions: i32) -> i64 {
        let history = lock(&self.history);
        let commits_of = |partition| history.commits.iter().filter(move |commit| commit.partition == partition);
        (0..partitions).filter_map(|partition| commits_of(partition).map(|commit| commit.offset).max()).sum()
    }

    /// Stops the members and returns the results.
    ///
    /// # Errors
    /// A member has read a record that is not a numbered one.
    pub fn finish(self) -> Result<GroupHistory> {
        for worker in &self.workers {
            worker.stop.store(true, Ordering::Relaxed);
        }
        for worker in self.workers {
            worker.finish()??;
        }
        Ok(std::mem::take(&mut *lock(&self.history)))
    }
}

fn lock(history: &Mutex<GroupHistory>) -> MutexGuard<'_, GroupHistory> {
    history.lock()
}

fn read_and_commit(
    consumer: &BaseConsumer,
    topic: &KeyedTopic,
    history: &Mutex<GroupHistory>,
    stop: &AtomicBool,
) -> Result<()> {
    let mut last_commit = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        if let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
            let record = topic.parse(&message)?;
            lock(history).read.push(record);
        }
        if last_commit.elapsed() > COMMIT_INTERVAL {
            commit(consumer, topic, history)?;
            last_commit = Instant::now();
        }
    }
    commit(consumer, topic, history)
}

/// Commits the member's positions. A failed commit is not recorded, since it may have succeeded or not.
fn commit(consumer: &BaseConsumer, topic: &KeyedTopic, history: &Mutex<GroupHistory>) -> Result<()> {
    let mut list = TopicPartitionList::new();
    for element in consumer.position()?.elements_for_topic(&topic.name) {
        // An assigned partition has no position before its first record.
        if let Offset::Offset(offset) = element.offset() {
            list.add_partition_offset(&topic.name, element.partition(), Offset::Offset(offset))?;
        }
    }
    if list.count() == 0 || consumer.commit(&list, CommitMode::Sync).is_err() {
        return Ok(());
    }
    let at = Instant::now();
    let mut history = lock(history);
    for element in list.elements() {
        if let Offset::Offset(offset) = element.offset() {
            history.commits.push(OffsetCommit { partition: element.partition(), offset, at });
        }
    }
    Ok(())
}

/// Fetches the committed offsets of the group once. A failed request is not recorded.
fn fetch_offsets(client: &BaseConsumer, topic: &KeyedTopic, history: &Mutex<GroupHistory>) -> Result<()> {
    let mut list = TopicPartitionList::new();
    for partition in 0..topic.partitions {
        list.add_partition(&topic.name, partition);
    }
    let requested_at = Instant::now();
    let Ok(response) = client.committed_offsets(list, OFFSET_FETCH_TIMEOUT) else { return Ok(()) };
    let received_at = Instant::now();
    let mut history = lock(history);
    // A partition with an error has no offset.
    for element in response.elements().iter().filter(|element| element.error().is_ok()) {
        let partition = element.partition();
        let offset = match element.offset() {
            Offset::Offset(offset) => offset,
            Offset::Invalid => 0,
            other => return Err(anyhow!("partition {partition}: committed {other:?}")),
        };
        history.fetches.push(OffsetFetch { partition, offset, requested_at, received_at });
    }
    Ok(())
}

/// Creates the topic, and retries until `deadline`, since a new cluster may not have `replicas` brokers yet.
///
/// # Errors
/// The error of the last attempt.
pub fn create(topic: &KeyedTopic, replicas: i32, settings: &[(&str, &str)], deadline: Instant) -> Result<()> {
    loop {
        match native::create_replicated_topic(&topic.bootstrap, &topic.name, topic.partitions, replicas, settings) {
            Ok(()) => return Ok(()),
            Err(error) => {
                // An earlier attempt whose response was lost may have created the topic.
                let code = error.downcast_ref::<KafkaError>().and_then(KafkaError::rdkafka_error_code);
                if code == Some(RDKafkaErrorCode::TopicAlreadyExists) {
                    return Ok(());
                }
                if Instant::now() > deadline {
                    return Err(error);
                }
            }
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
