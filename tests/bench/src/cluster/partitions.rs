// SPDX-License-Identifier: Apache-2.0
//! Kills one of three brokers with ten thousand partitions, and measures the time until the partitions that it led
//! acknowledge a record. A second kill measures all partitions. Then much of the time is the client's: it has five
//! requests in flight, each with the record of one partition.

use super::{MetadataWatch, REPLICAS, TOPIC_SETTINGS, restart, results_of_kafka, start};
use crate::figures::{Goal, Measure};
use crate::{load, say};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, Flavor};
use parking_lot::{Mutex, MutexGuard};
use rdkafka::ClientContext;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout until all partitions are created and have acknowledged a record.
const CREATION_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout until one record of each partition is acknowledged.
const ROUND_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout until the broker leads its share of the partitions.
const PREFERRED_LEADERS_TIMEOUT: Duration = Duration::from_mins(1);
/// Time until an election is requested again if the metadata does not show its result.
const ELECTION_INTERVAL: Duration = Duration::from_secs(2);

/// The number of partitions and kills.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct PartitionsPlan {
    pub(crate) topics: u32,
    pub(crate) partitions_of_each: i32,
    pub(crate) odradek_kills: u32,
    pub(crate) kafka_kills: u32,
}

impl PartitionsPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { topics: 2, partitions_of_each: 100, odradek_kills: 1, kafka_kills: 1 }
        } else {
            Self { topics: 10, partitions_of_each: 1_000, odradek_kills: 3, kafka_kills: 1 }
        }
    }

    fn partitions(&self) -> usize {
        self.topics as usize * self.partitions_of_each as usize
    }
}

/// Seconds.
#[derive(Debug, Default)]
struct Times {
    /// From the kill to the last acknowledgement, if only partitions that the broker led are written.
    failover: Vec<f64>,
    /// The same if all partitions are written.
    failover_of_all: Vec<f64>,
    /// The time to write all partitions before the kill.
    without_kill: Vec<f64>,
    /// From the start of the killed broker until all replicas are in sync.
    in_sync: Vec<f64>,
}

fn settings(plan: &PartitionsPlan) -> String {
    format!(
        "many partitions: {} topics with {} partitions and {REPLICAS} replicas; right after the kill of a broker, one \
         record to each partition that it led; after another kill, one record to every partition; kills of each kind: \
         {} for Odradek, {} for Apache Kafka",
        plan.topics, plan.partitions_of_each, plan.odradek_kills, plan.kafka_kills
    )
}

/// Returns the settings and the measures. Odradek is measured also if Apache Kafka does not complete this part.
pub(crate) fn measure(plan: &PartitionsPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let mut settings = vec![settings(plan)];
    let kafka = results_of_kafka(one(plan, Flavor::ApacheKafka, plan.kafka_kills), &mut settings);
    let odradek = one(plan, Flavor::Odradek, plan.odradek_kills).context("Odradek")?;
    let count = plan.partitions();
    let measure = |name: &str, figure: fn(&Times) -> &[f64]| {
        let name = format!("{count} partitions{name}");
        Measure::new(name, "s").of(figure(&odradek), figure(&kafka), |value| *value)
    };
    let measures = vec![
        measure(", broker killed: time until all that it led acknowledged", |times| &times.failover)
            .with_goal(Goal::MedianAtMost(2.0)),
        measure(", broker killed: time until all acknowledged", |times| &times.failover_of_all),
        measure(", no broker killed: time until all acknowledged", |times| &times.without_kill),
        measure(": time from the start of the killed broker until in sync", |times| &times.in_sync),
    ];
    Ok((settings, measures))
}

fn topic(number: u32) -> String {
    format!("many-{number}")
}

/// Creates topics with `partitions` partitions each, and writes a record to each partition.
pub(super) fn create_and_write(brokers: &BrokerProcesses, topics: u32, partitions: i32) -> Result<Writer> {
    let begun = Instant::now();
    let topics: Vec<String> = (0..topics).map(topic).collect();
    for topic in &topics {
        native::create_replicated_topic(&brokers.bootstrap(), topic, partitions, REPLICAS, &TOPIC_SETTINGS)?;
    }
    brokers.wait_until_in_sync(CREATION_TIMEOUT)?;
    let created = begun.elapsed();
    let writer = Writer::new(&brokers.bootstrap(), topics, partitions)?;
    writer.round(CREATION_TIMEOUT, |_| true)?;
    say(&format!("{:?}: created after {created:.1?}, written after {:.1?}", brokers.flavor(), begun.elapsed()));
    Ok(writer)
}

fn one(plan: &PartitionsPlan, flavor: Flavor, kills: u32) -> Result<Times> {
    let mut times = Times::default();
    if kills == 0 {
        return Ok(times);
    }
    let mut brokers = start(flavor)?;
    // Also a warm-up: the client connects to all brokers and learns the leaders.
    let writer = create_and_write(&brokers, plan.topics, plan.partitions_of_each)?;
    for number in 0..kills {
        for written in [Written::LedByVictim, Written::All] {
            kill(plan, &mut brokers, &writer, (number, written), &mut times)
                .with_context(|| format!("kill {number}, partitions written: {written:?}"))?;
        }
    }
    Ok(times)
}

/// The partitions that get a record after a kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    LedByVictim,
    All,
}

fn kill(
    plan: &PartitionsPlan,
    brokers: &mut BrokerProcesses,
    writer: &Writer,
    (number, written): (u32, Written),
    times: &mut Times,
) -> Result<()> {
    let ids = brokers.ids();
    let victim = ids[number as usize % ids.len()];
    let leaders = wait_for_leaderships(plan, brokers, victim)?;
    let begun = Instant::now();
    writer.round(ROUND_TIMEOUT, |_| true)?;
    let without_kill = begun.elapsed().as_secs_f64();
    let led = leaders.iter().filter(|leader| **leader == victim).count();
    let controller = brokers.controller()?;
    let killed = Instant::now();
    brokers.kill(victim)?;
    let last = writer.round(ROUND_TIMEOUT, |index| written == Written::All || leaders[index] == victim)?;
    let acknowledged = last.duration_since(killed).as_secs_f64();
    let begun = Instant::now();
    restart(brokers, victim)?;
    let in_sync = begun.elapsed().as_secs_f64();
    say(&format!(
        "{:?}: broker {victim}{}, leader of {led} partitions, killed; partitions written: {written:?}, acknowledged \
         after {acknowledged:.3} s; all partitions before the kill: {without_kill:.3} s; in sync {in_sync:.1} s after \
         the restart",
        brokers.flavor(),
        if victim == controller { " (controller)" } else { "" },
    ));
    match written {
        Written::LedByVictim => times.failover.push(acknowledged),
        Written::All => {
            times.failover_of_all.push(acknowledged);
            times.without_kill.push(without_kill);
        }
    }
    times.in_sync.push(in_sync);
    Ok(())
}

/// Waits until the broker leads about a third of the partitions, so that kills are comparable. Returns the leaders.
fn wait_for_leaderships(plan: &PartitionsPlan, brokers: &BrokerProcesses, broker: i32) -> Result<Vec<i32>> {
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    let deadline = Instant::now() + PREFERRED_LEADERS_TIMEOUT;
    let mut requested = None::<Instant>;
    loop {
        if requested.is_none_or(|requested| requested.elapsed() >= ELECTION_INTERVAL) {
            brokers.elect_preferred_leaders()?;
            requested = Some(Instant::now());
        }
        let mut leaders = Vec::new();
        for number in 0..plan.topics {
            leaders.extend(watch.partitions(&topic(number))?.iter().map(|partition| partition.leader));
        }
        ensure!(leaders.len() == plan.partitions(), "{} partitions", leaders.len());
        let led = leaders.iter().filter(|leader| **leader == broker).count();
        if (leaders.len() * 3 / 10..=leaders.len() * 37 / 100).contains(&led) {
            return Ok(leaders);
        }
        ensure!(Instant::now() < deadline, "broker {broker} leads only {led} of {}", leaders.len());
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// When a record was acknowledged, or its error; `None` before either.
type Entry = Option<Result<Instant, String>>;

/// The results of one record for each partition.
#[derive(Clone, Debug, Default)]
struct RoundResults(Arc<Mutex<Vec<Entry>>>);

impl RoundResults {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.0.lock()
    }
}

impl ClientContext for RoundResults {}

impl ProducerContext for RoundResults {
    /// The index of the partition, counted over all topics.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, index: usize) {
        let outcome = match result {
            Ok(_) => Ok(Instant::now()),
            Err((error, _)) => Err(error.to_string()),
        };
        self.entries()[index] = Some(outcome);
    }
}

/// Writes one record to each selected partition.
pub(super) struct Writer {
    producer: ThreadedProducer<RoundResults>,
    round: RoundResults,
    topics: Vec<String>,
    partitions: i32,
}

impl Writer {
    fn new(bootstrap: &str, topics: Vec<String>, partitions: i32) -> Result<Self> {
        let round = RoundResults::default();
        let mut configuration = load::configuration(bootstrap);
        configuration.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "0");
        let producer = configuration.create_with_context(round.clone())?;
        Ok(Self { producer, round, topics, partitions })
    }

    /// Writes to the partitions whose index is selected, and returns the time of the last acknowledgement.
    fn round(&self, limit: Duration, is_selected: impl Fn(usize) -> bool) -> Result<Instant> {
        let selected: Vec<usize> =
            (0..self.topics.len() * self.partitions as usize).filter(|index| is_selected(*index)).collect();
        *self.round.entries() = vec![None; self.topics.len() * self.partitions as usize];
        for index in &selected {
            let topic = &self.topics[index / self.partitions as usize];
            let partition = (index % self.partitions as usize) as i32;
            let record: BaseRecord<'_, (), [u8], usize> =
                BaseRecord::with_opaque_to(topic, *index).partition(partition).payload(b"one of each".as_slice());
            // The producer's queue holds 100,000 records, so it cannot be full.
            self.producer.send(record).map_err(|(error, _)| error)?;
        }
        self.producer.flush(limit)?;
        let mut entries = self.round.entries().clone();
        let mut last = None::<Instant>;
        for index in selected {
            let at = entries[index].take().context("no acknowledgement")?.map_err(anyhow::Error::msg)?;
            last = last.max(Some(at));
        }
        last.context("no partition was selected")
    }
}
