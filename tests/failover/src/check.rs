// SPDX-License-Identifier: Apache-2.0
//! Kills brokers while all clients write, measures how long each client's partitions stand still, and compares the log with
//! the acknowledgements.

use crate::writer::{Client, Writer};
use crate::{Fault, say};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use serde::Serialize;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 12;
const REPLICAS: i32 = 3;
/// Timeout until all clients write. A JVM and Node.js start slowly on a busy machine.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of a failover.
const FAILOVER_TIMEOUT: Duration = Duration::from_mins(2);
const IN_SYNC_TIMEOUT: Duration = Duration::from_mins(1);
/// Pause before each kill, so that it finds clients as they usually are. franz-go requests metadata at most every 5 s.
const PAUSE_BEFORE: Duration = Duration::from_secs(6);
/// Timeout until a broker that is back leads its partitions again, which takes 10 s.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after each event. A partition that acknowledges a record afterwards has no open gap; earlier ones may have been on
/// their way before the event.
const PAUSE_AFTER: Duration = Duration::from_millis(500);
/// Timeout for reading a topic.
const READ_TIMEOUT: Duration = Duration::from_mins(1);

/// The longest gaps of a client, in seconds, one for each event.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClientGaps {
    pub(crate) client: Client,
    /// A broker is killed or paused that is not the controller.
    pub(crate) leader_lost: Vec<f64>,
    /// The same with the controller: partitions with other leaders.
    pub(crate) controller_lost: Vec<f64>,
    /// The same with the controller: the partitions that it led.
    pub(crate) controller_and_leader_lost: Vec<f64>,
    /// The broker is back, and leads its partitions again.
    pub(crate) broker_back: Vec<f64>,
    /// Acknowledged records.
    pub(crate) records: usize,
    /// Records that the client has given up.
    pub(crate) failed: usize,
}

impl ClientGaps {
    fn new(client: Client) -> Self {
        Self {
            client,
            leader_lost: Vec::new(),
            controller_lost: Vec::new(),
            controller_and_leader_lost: Vec::new(),
            broker_back: Vec::new(),
            records: 0,
            failed: 0,
        }
    }
}

/// Kills or pauses a broker `times` times, in turn the controller and another one.
///
/// # Errors
/// A broker or a client fails, or a record is lost or duplicated.
pub(crate) fn run(clients: &[Client], fault: Fault, times: u32, flavor: Flavor) -> Result<Vec<ClientGaps>> {
    let options = ClusterOptions { settings: &[("min.insync.replicas", "2")], ..ClusterOptions::default() };
    let mut brokers = BrokerProcesses::start_local(flavor, options)?;
    let folder = brokers.data_dir(0).parent().context("a folder")?.to_owned();
    let mut writers = Vec::new();
    for &client in clients {
        let topic = client.name();
        native::create_replicated_topic(&brokers.bootstrap(), topic, PARTITIONS, REPLICAS, &[])?;
        writers.push(Writer::start(client, &brokers.bootstrap(), topic, PARTITIONS, &folder)?);
    }
    wait_for_acknowledgements(&mut writers, Instant::now() + START_TIMEOUT)?;
    let mut gaps: Vec<ClientGaps> = clients.iter().copied().map(ClientGaps::new).collect();
    for number in 0..times {
        lose_broker(&mut brokers, fault, &mut writers, &mut gaps, number % 2 == 1)
            .with_context(|| format!("loss {} of {times}", number + 1))?;
    }
    for (writer, gaps) in writers.iter_mut().zip(&mut gaps) {
        writer.finish()?;
        gaps.records = check_log(&brokers.bootstrap(), writer).with_context(|| writer.client.name())?;
        let failed = &writer.progress().failed;
        gaps.failed = failed.len();
        if let Some(first) = failed.first() {
            say(&format!("{}: {} records failed, the first one: {first}", writer.client.name(), failed.len()));
        }
    }
    Ok(gaps)
}

fn wait_for_acknowledgements(writers: &mut [Writer], deadline: Instant) -> Result<()> {
    let begun = Instant::now();
    for writer in writers {
        while !writer.all_acknowledged_after(begun) {
            writer.process.check_running()?;
            ensure!(
                Instant::now() < deadline,
                "{}: a partition acknowledges nothing\n{}",
                writer.client.name(),
                writer.process.log_tail()
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    Ok(())
}

fn lose_broker(
    brokers: &mut BrokerProcesses,
    fault: Fault,
    writers: &mut [Writer],
    gaps: &mut [ClientGaps],
    is_controller: bool,
) -> Result<()> {
    std::thread::sleep(PAUSE_BEFORE);
    let controller = brokers.controller()?;
    let others = || brokers.ids().into_iter().filter(|id| *id != controller);
    let victim = if is_controller { controller } else { others().next().context("there are three brokers")? };
    let leaders = leaders(&brokers.bootstrap(), writers)?;
    ensure!(leaders.iter().all(|of_topic| of_topic.contains(&victim)), "broker {victim} leads nothing: {leaders:?}");
    writers.iter().for_each(Writer::begin_window);
    let lost = Instant::now();
    match fault {
        Fault::Kill => brokers.kill(victim)?,
        Fault::Pause => brokers.pause(victim)?,
    }
    std::thread::sleep(PAUSE_AFTER);
    wait_for_acknowledgements(writers, lost + FAILOVER_TIMEOUT)?;
    let mut line = String::new();
    for ((writer, gaps), leaders) in writers.iter().zip(&mut *gaps).zip(&leaders) {
        let of_partitions = writer.gaps();
        let longest = |is_own: bool| {
            let selected = of_partitions.iter().zip(leaders).filter(|(_, leader)| (**leader == victim) == is_own);
            selected.map(|(gap, _)| gap.as_secs_f64()).fold(0.0, f64::max)
        };
        if is_controller {
            gaps.controller_lost.push(longest(false));
            gaps.controller_and_leader_lost.push(longest(true));
        } else {
            gaps.leader_lost.push(longest(true).max(longest(false)));
        }
        let _ = write!(line, "  {} {:.2}", writer.client.name(), longest(true).max(longest(false)));
    }
    writers.iter().for_each(Writer::begin_window);
    match fault {
        Fault::Kill => brokers.start(victim)?,
        Fault::Pause => brokers.resume(victim)?,
    }
    brokers.wait_until_ready()?;
    brokers.wait_until_in_sync(IN_SYNC_TIMEOUT)?;
    wait_for_leaderships(brokers, writers, victim)?;
    std::thread::sleep(PAUSE_AFTER);
    wait_for_acknowledgements(writers, Instant::now() + FAILOVER_TIMEOUT)?;
    line += "; back:";
    for (writer, gaps) in writers.iter().zip(gaps) {
        let longest = writer.gaps().into_iter().max().unwrap_or_default().as_secs_f64();
        gaps.broker_back.push(longest);
        let _ = write!(line, "  {} {longest:.2}", writer.client.name());
    }
    let role = if is_controller { "controller" } else { "broker" };
    say(&format!("{role} {victim} lost, longest gaps in seconds:{line}"));
    Ok(())
}

/// Waits until a broker that is back leads partitions again.
fn wait_for_leaderships(brokers: &BrokerProcesses, writers: &[Writer], broker: i32) -> Result<()> {
    if brokers.flavor() == Flavor::ApacheKafka {
        // By itself it checks that every 5 minutes.
        return brokers.elect_preferred_leaders();
    }
    let deadline = Instant::now() + RETURN_TIMEOUT;
    while !leaders(&brokers.bootstrap(), writers)?.iter().all(|of_topic| of_topic.contains(&broker)) {
        ensure!(Instant::now() < deadline, "broker {broker} leads nothing {RETURN_TIMEOUT:?} after its return");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// The leader of each partition of each writer's topic.
fn leaders(bootstrap: &str, writers: &[Writer]) -> Result<Vec<Vec<i32>>> {
    let client: BaseConsumer = native::configuration(bootstrap).create()?;
    let mut leaders = Vec::new();
    for writer in writers {
        let metadata = client.fetch_metadata(Some(&writer.topic), Duration::from_secs(30))?;
        let topic = metadata.topics().first().context("the topic exists")?;
        let mut of_topic = vec![-1; topic.partitions().len()];
        for partition in topic.partitions() {
            of_topic[partition.id() as usize] = partition.leader();
        }
        leaders.push(of_topic);
    }
    Ok(leaders)
}

/// Checks that the log has each acknowledged record once, and the records of each partition in their order. Returns the
/// number of acknowledged records.
fn check_log(bootstrap: &str, writer: &Writer) -> Result<usize> {
    let consumer = native::consumer(bootstrap, "check", &[])?;
    let mut assignment = TopicPartitionList::new();
    let mut unread = 0;
    for (partition, (start, end)) in (0..).zip(native::topic_offsets(bootstrap, &writer.topic, PARTITIONS)?) {
        assignment.add_partition_offset(&writer.topic, partition, Offset::Beginning)?;
        unread += end - start;
    }
    consumer.assign(&assignment)?;
    let mut log = vec![Vec::<u32>::new(); PARTITIONS as usize];
    let deadline = Instant::now() + READ_TIMEOUT;
    while unread > 0 {
        ensure!(Instant::now() < deadline, "{unread} records were not read within {READ_TIMEOUT:?}");
        let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) else { continue };
        let number = std::str::from_utf8(record.payload().unwrap_or_default())?.parse()?;
        log[record.partition() as usize].push(number);
        unread -= 1;
    }
    let progress = writer.progress();
    for (partition, (log, written)) in log.iter().zip(&progress.partitions).enumerate() {
        for pair in log.windows(2) {
            ensure!(pair[0] < pair[1], "partition {partition}: record {} follows {}", pair[1], pair[0]);
        }
        for number in &written.acknowledged {
            ensure!(log.binary_search(number).is_ok(), "partition {partition}: acknowledged record {number} is lost");
        }
    }
    Ok(progress.partitions.iter().map(|partition| partition.acknowledged.len()).sum())
}
