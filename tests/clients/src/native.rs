// SPDX-License-Identifier: Apache-2.0
//! Clients on librdkafka (the crate rdkafka): a producer that records its acknowledgements, consumers, and topic
//! creation.

use anyhow::{Context, Result, ensure};
use odradek_harness::{alter_configs, eventually, tiers_new_topics};
use parking_lot::Mutex;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::DeliveryResult;
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientContext, TopicPartitionList};
use std::collections::HashMap;
use std::net::ToSocketAddrs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::history::Acknowledgement;

/// Timeout of a request, which includes the restart of a killed broker.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Kafka's numbers for the resources that have settings (`ConfigResource.Type`).
const TOPIC_RESOURCE: u8 = 2;
const GROUP_RESOURCE: u8 = 32;

/// The settings of all clients. The back-off is short, so that clients reconnect soon after a restart.
pub fn configuration(bootstrap: &str) -> ClientConfig {
    let mut configuration = ClientConfig::new();
    configuration
        .set("bootstrap.servers", bootstrap)
        .set("reconnect.backoff.ms", "10")
        .set("reconnect.backoff.max.ms", "100")
        .set("broker.address.family", "v4")
        // Errors are returned as results. By default librdkafka also prints each refused connection.
        .set("log_level", "0");
    configuration
}

/// Creates a topic with one replica of each partition.
///
/// # Errors
/// The broker refuses, or does not respond.
pub fn create_topic(bootstrap: &str, topic: &str, partitions: i32, settings: &[(&str, &str)]) -> Result<()> {
    create_replicated_topic(bootstrap, topic, partitions, 1, settings)
}

/// Creates a topic with `replicas` replicas of each partition.
///
/// # Errors
/// The broker refuses, or does not respond. The source of a refusal is a [`KafkaError`].
pub fn create_replicated_topic(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
    replicas: i32,
    settings: &[(&str, &str)],
) -> Result<()> {
    Admin::new(bootstrap)?.create_replicated_topic(topic, partitions, replicas, settings)
}

/// Deletes a topic.
///
/// # Errors
/// The broker refuses, or does not respond.
pub fn delete_topic(bootstrap: &str, topic: &str) -> Result<()> {
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
    for result in block_on(Admin::new(bootstrap)?.0.delete_topics(&[topic], &options))? {
        result.map_err(|(name, code)| anyhow::anyhow!("deleting {name}: {code}"))?;
    }
    Ok(())
}

/// A client that creates topics. Dropping it takes up to 100 ms, until rdkafka's thread returns from its poll.
pub struct Admin(AdminClient<DefaultClientContext>);

impl std::fmt::Debug for Admin {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Admin").finish_non_exhaustive()
    }
}

impl Admin {
    /// Creates a client. It sends nothing yet.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn new(bootstrap: &str) -> Result<Self> {
        Ok(Self(configuration(bootstrap).create()?))
    }

    /// As [`create_topic`].
    ///
    /// # Errors
    /// As [`create_topic`].
    pub fn create_topic(&self, topic: &str, partitions: i32, settings: &[(&str, &str)]) -> Result<()> {
        self.create_replicated_topic(topic, partitions, 1, settings)
    }

    fn create_replicated_topic(
        &self,
        topic: &str,
        partitions: i32,
        replicas: i32,
        settings: &[(&str, &str)],
    ) -> Result<()> {
        let mut new = NewTopic::new(topic, partitions, TopicReplication::Fixed(replicas));
        for (name, value) in settings {
            new = new.set(name, value);
        }
        let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
        let results = block_on(self.0.create_topics([&new], &options))?;
        for result in results {
            result.map_err(|(name, code)| {
                anyhow::Error::new(KafkaError::AdminOp(code)).context(format!("creating {name}: {code}"))
            })?;
        }
        Ok(())
    }
}

/// The value of a topic's setting.
///
/// # Errors
/// The broker does not respond, or does not know the topic or the setting.
pub fn topic_setting(bootstrap: &str, topic: &str, name: &str) -> Result<String> {
    let admin: AdminClient<_> = configuration(bootstrap).create()?;
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT));
    let topics = [ResourceSpecifier::Topic(topic)];
    let described = block_on(admin.describe_configs(&topics, &options))?.pop().context("no topic described")??;
    let setting = described.get(name).with_context(|| format!("topic {topic} has no setting {name}"))?;
    setting.value.clone().with_context(|| format!("setting {name} of topic {topic} has no value"))
}

/// Replaces all settings of a topic. In `make check-tiered`, the topic stays tiered.
///
/// # Errors
/// The broker refuses, or does not respond.
pub fn set_topic_settings(bootstrap: &str, topic: &str, settings: &[(&str, &str)]) -> Result<()> {
    let tiered = tiers_new_topics().then_some(("remote.storage.enable", "true"));
    set_settings(bootstrap, (TOPIC_RESOURCE, topic), &[settings, tiered.as_slice()].concat())
}

/// Replaces all settings of a group.
///
/// # Errors
/// The broker refuses, or does not respond.
pub fn set_group_settings(bootstrap: &str, group: &str, settings: &[(&str, &str)]) -> Result<()> {
    set_settings(bootstrap, (GROUP_RESOURCE, group), settings)
}

/// Does not use rdkafka, whose admin client reports success even for a resource that the broker has rejected.
fn set_settings(bootstrap: &str, resource: (u8, &str), settings: &[(&str, &str)]) -> Result<()> {
    const RETRIED: [i16; 2] = [RDKafkaErrorCode::RequestTimedOut as i16, RDKafkaErrorCode::NotController as i16];
    let mut addresses = Vec::new();
    for server in bootstrap.split(',') {
        addresses.extend(server.to_socket_addrs()?);
    }
    // Each attempt goes to the next broker, since some may be down.
    let mut addresses = addresses.into_iter().cycle();
    let (error, message) = eventually(TIMEOUT, || {
        let address = addresses.next().context("the bootstrap servers have no address")?;
        let (error, message) = alter_configs(address, resource, settings, TIMEOUT / 4)?;
        ensure!(!RETRIED.contains(&error), "AlterConfigs failed with error {error}: {message}");
        Ok((error, message))
    })?;
    ensure!(error == 0, "the settings of {} were rejected with error {error}: {message}", resource.1);
    Ok(())
}

/// The offsets that a group has committed for each partition of a topic; `None` without a commit.
///
/// # Errors
/// The broker does not respond.
pub fn committed_offsets(bootstrap: &str, group: &str, topic: &str, partitions: i32) -> Result<Vec<Option<i64>>> {
    let mut list = TopicPartitionList::new();
    list.add_partition_range(topic, 0, partitions - 1);
    let committed = consumer(bootstrap, group, &[])?.committed_offsets(list, TIMEOUT)?;
    Ok(committed.elements().iter().map(|element| element.offset().to_raw().filter(|offset| *offset >= 0)).collect())
}

/// The log start offset and the high watermark of each partition of a topic.
///
/// # Errors
/// The broker does not respond.
pub fn topic_offsets(bootstrap: &str, topic: &str, partitions: i32) -> Result<Vec<(i64, i64)>> {
    (0..partitions).map(|partition| offsets(bootstrap, topic, partition)).collect()
}

/// Waits for a future that another thread completes.
fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Arc::new(Unpark(std::thread::current())).into();
    let mut context = std::task::Context::from_waker(&waker);
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut context) {
            std::task::Poll::Ready(output) => return output,
            std::task::Poll::Pending => std::thread::park(),
        }
    }
}

/// The results of the records that a [`RecordingProducer`] has sent.
#[derive(Debug, Default)]
pub struct Deliveries {
    /// In the order of the acknowledgements.
    pub acknowledged: Vec<Acknowledgement>,
    /// Records that failed after all retries, by their numbers, with the errors.
    pub failed: Vec<(u32, String)>,
    gaps: Gaps,
}

/// Times without an acknowledgement.
#[derive(Debug, Default)]
struct Gaps {
    /// The last acknowledgement of each partition.
    last: HashMap<i32, Instant>,
    longest: Duration,
}

impl Gaps {
    fn record(&mut self, partition: i32) {
        let now = Instant::now();
        if let Some(previous) = self.last.insert(partition, now) {
            self.longest = self.longest.max(now - previous);
        }
    }
}

impl Deliveries {
    /// The longest gap of any partition since the last call or the first acknowledgement, including gaps that have
    /// not ended. All partitions must be written to continuously.
    pub fn take_longest_gap(&mut self) -> Duration {
        let now = Instant::now();
        let open = self.gaps.last.values().map(|last| now - *last).max().unwrap_or_default();
        std::mem::take(&mut self.gaps.longest).max(open)
    }
}

/// Collects delivery reports.
#[derive(Clone, Debug, Default)]
struct Recorder(Arc<Mutex<Deliveries>>);

impl ClientContext for Recorder {}

impl ProducerContext for Recorder {
    type DeliveryOpaque = Box<u32>;

    fn delivery(&self, result: &DeliveryResult<'_>, number: Box<u32>) {
        let mut deliveries = self.0.lock();
        match result {
            Ok(message) => {
                let (partition, offset) = (message.partition(), message.offset());
                deliveries.acknowledged.push(Acknowledgement {
                    number: *number,
                    partition,
                    offset,
                    at: Instant::now(),
                });
                deliveries.gaps.record(partition);
            }
            Err((error, _)) => deliveries.failed.push((*number, error.to_string())),
        }
    }
}

/// A producer that records each acknowledgement.
pub struct RecordingProducer {
    producer: ThreadedProducer<Recorder>,
    recorder: Recorder,
}

impl std::fmt::Debug for RecordingProducer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("RecordingProducer").finish_non_exhaustive()
    }
}

impl RecordingProducer {
    /// Creates an idempotent producer with `acks=all` and `settings`.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn new(bootstrap: &str, settings: &[(&str, &str)]) -> Result<Self> {
        let recorder = Recorder::default();
        let mut configuration = configuration(bootstrap);
        configuration.set("acks", "all").set("enable.idempotence", "true").set("delivery.timeout.ms", "120000");
        for (name, value) in settings {
            configuration.set(*name, *value);
        }
        Ok(Self { producer: configuration.create_with_context(recorder.clone())?, recorder })
    }

    /// Adds a record to the producer's queue, and waits while the queue is full.
    ///
    /// # Errors
    /// The producer rejects the record, or its queue stays full for two minutes.
    pub fn send(&self, topic: &str, number: u32, key: &[u8], value: &[u8]) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let mut record = BaseRecord::with_opaque_to(topic, Box::new(number)).key(key).payload(value);
        loop {
            match self.producer.send(record) {
                Ok(()) => return Ok(()),
                Err((error, returned)) => {
                    let full = error.rdkafka_error_code() == Some(RDKafkaErrorCode::QueueFull);
                    ensure!(full && Instant::now() < deadline, "sending {number}: {error}");
                    record = returned;
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
        }
    }

    /// Waits until each record is acknowledged or has failed.
    ///
    /// # Errors
    /// This takes longer than two minutes.
    pub fn flush(&self) -> Result<()> {
        self.producer.flush(TIMEOUT).context("waiting for acknowledgements")
    }

    /// The acknowledgements and failures so far.
    pub fn deliveries(&self) -> parking_lot::MutexGuard<'_, Deliveries> {
        self.recorder.0.lock()
    }
}

/// A consumer that starts at the beginning of partitions without a committed offset.
///
/// # Errors
/// A setting is invalid.
pub fn consumer(bootstrap: &str, group: &str, settings: &[(&str, &str)]) -> Result<BaseConsumer> {
    let mut configuration = configuration(bootstrap);
    configuration.set("group.id", group).set("auto.offset.reset", "earliest").set("enable.auto.commit", "false");
    for (name, value) in settings {
        configuration.set(*name, *value);
    }
    Ok(configuration.create()?)
}

/// The names of all topics. librdkafka 2.12 appends three bytes to this request, which Kafka ignores.
///
/// # Errors
/// The broker does not respond.
pub fn topics(bootstrap: &str) -> Result<Vec<String>> {
    let client: BaseConsumer = configuration(bootstrap).create()?;
    let metadata = client.fetch_metadata(None, TIMEOUT)?;
    Ok(metadata.topics().iter().map(|topic| topic.name().to_owned()).collect())
}

/// The log start offset and the high watermark of a partition.
///
/// # Errors
/// The broker does not respond.
pub fn offsets(bootstrap: &str, topic: &str, partition: i32) -> Result<(i64, i64)> {
    let client: BaseConsumer = configuration(bootstrap).create()?;
    Ok(client.fetch_watermarks(topic, partition, TIMEOUT)?)
}

/// The number of replicas and of in-sync replicas of each partition, in the metadata of each broker. A single
/// broker is not enough, since its metadata may be behind.
///
/// # Errors
/// A broker does not respond, or a partition is missing or has no leader.
pub fn replicas_in_sync(brokers: &str, topic: &str, partitions: i32) -> Result<Vec<(usize, usize)>> {
    let each = brokers.split(',').map(|broker| replicas_in_sync_by(broker, topic, partitions));
    Ok(each.collect::<Result<Vec<_>>>()?.concat())
}

fn replicas_in_sync_by(broker: &str, topic: &str, partitions: i32) -> Result<Vec<(usize, usize)>> {
    // A new client knows only this broker.
    let client: BaseConsumer = configuration(broker).create()?;
    let metadata = client.fetch_metadata(Some(topic), Duration::from_secs(5))?;
    let described = metadata.topics().iter().find(|described| described.name() == topic).context("no such topic")?;
    ensure!(described.partitions().len() == partitions as usize, "{} partitions", described.partitions().len());
    described
        .partitions()
        .iter()
        .map(|partition| {
            ensure!(partition.leader() >= 0, "partition {} has no leader", partition.id());
            Ok((partition.replicas().len(), partition.isr().len()))
        })
        .collect()
}
