// SPDX-License-Identifier: Apache-2.0
//! The workloads whose costs are counted. Each has one request in flight, so that the broker never joins two requests.

use super::brokers::{self, CountedBrokers, REQUEST_SLOWDOWN};
use super::{Costs, Quantity, Table, exceeds};
use crate::cluster::TOPIC_SETTINGS;
use crate::figures::median;
use crate::queues::session::{Session, count};
use crate::raw::batch::{Batch, Codec, set_producer, set_transactional};
use crate::raw::connection::{Connection, Tls};
use crate::raw::consumer::{advance, fetch_request};
use crate::raw::messages::{
    CORRELATION_ID, ResponseChecker, TIMEOUT, TIMEOUT_MS, produce_request, start_request, transactional_produce_request,
};
use crate::raw::topic::Topic;
use crate::{load, removal, say};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::codec::FrameReader;
use odradek_harness::{TestFolder, eventually};
use std::time::Duration;

pub(super) const IDLE_MINUTE: &str = "idle-minute-9000-replicas";
const REPLICATED: &str = "produce-small-3-replicas";
/// Periodic work pauses for a fixed time after each run. With longer pauses, slow runs hardly change how many fit into the minute.
const IDLE_SLOWDOWN: u32 = 3;
/// The records of a batch, and the bytes of each value.
const SMALL: (usize, usize) = (1, 100);
/// A full batch of `batch.size=65536`.
const LARGE: (usize, usize) = (62, 1_024);

/// Workloads that share their brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Group {
    /// One broker: Produce and Fetch with and without TLS, a transaction, and a queue's job.
    Requests,
    /// Three brokers: Produce with three replicas.
    Replication,
    /// Three brokers: a minute with 9,000 idle replicas.
    Idle,
    /// The anonymous memory of an idle broker.
    Memory,
    /// Fails unless the check notices an allocation and a system call that are planted in each Produce.
    Planted,
}

impl Group {
    pub(super) fn measure(self) -> Result<Table> {
        let rows = match self {
            Self::Requests => requests()?,
            Self::Replication => vec![(REPLICATED, small_produce(REPLICATED, 3, None)?)],
            Self::Idle => vec![(IDLE_MINUTE, idle_minute()?)],
            Self::Memory => vec![("idle-broker", idle_memory()?)],
            Self::Planted => notice_planted_costs().map(|()| Vec::new())?,
        };
        Ok(rows.into_iter().map(|(name, costs)| (name.to_owned(), costs)).collect())
    }
}

type Rows = Vec<(&'static str, Costs)>;
/// Does one unit of a workload.
type Unit<'a> = Box<dyn FnMut() -> Result<()> + 'a>;

fn requests() -> Result<Rows> {
    let broker = CountedBrokers::start(1, REQUEST_SLOWDOWN, None)?;
    // All workloads are set up first, since that needs the broker's timers.
    let workloads = [
        ("produce-small", produce(&broker, "small", SMALL, None)?),
        ("produce-large", produce(&broker, "large", LARGE, None)?),
        ("produce-large-tls", produce(&broker, "large-tls", LARGE, Some(&broker.tls))?),
        ("fetch-small", fetch(&broker, "read-small", SMALL, None)?),
        ("fetch-large", fetch(&broker, "read-large", LARGE, None)?),
        ("fetch-large-tls", fetch(&broker, "read-large-tls", LARGE, Some(&broker.tls))?),
        ("transaction", transaction(&broker, "payments")?),
        ("queue-job", queue_job(&broker, "jobs")?),
    ];
    workloads.into_iter().map(|(name, unit)| Ok((name, broker.count_units(name, unit).context(name)?))).collect()
}

fn small_produce(name: &str, brokers: usize, plant: Option<&str>) -> Result<Costs> {
    let brokers = CountedBrokers::start(brokers, REQUEST_SLOWDOWN, plant)?;
    let costs = brokers.count_units(name, produce(&brokers, "small", SMALL, None)?)?;
    brokers.processes.wait_until_in_sync(Duration::ZERO).context("a replica has not done its share of the work")?;
    Ok(costs)
}

/// Connects to the leader of all topics.
fn connect(brokers: &CountedBrokers, tls: Option<&Tls>) -> Result<Connection> {
    let host = brokers.processes.host(0)?;
    Connection::connect(tls.and(host.authenticated).unwrap_or(host.client), tls)
}

/// Creates a topic with one partition. Each unit writes a batch to it, and waits for all replicas.
fn produce(brokers: &CountedBrokers, topic: &str, size: (usize, usize), tls: Option<&Tls>) -> Result<Unit<'static>> {
    Topic::create(&brokers.processes, topic.to_owned(), 1, &[])?;
    let mut request = produce_request(topic, 0..1, &Batch::new(size.0, size.1, Codec::None)?.bytes);
    let (mut connection, mut checker, mut response) =
        (connect(brokers, tls)?, ResponseChecker::new(0..1, size.0), Vec::new());
    run_once(move || {
        request[CORRELATION_ID].copy_from_slice(&checker.count.to_be_bytes());
        connection.exchange(&request, &mut response)?;
        checker.check(&response)
    })
}

/// Runs the first unit as a part of the setup.
fn run_once<'a>(mut unit: impl FnMut() -> Result<()> + 'a) -> Result<Unit<'a>> {
    unit()?;
    Ok(Box::new(unit))
}

/// Each unit reads the only batch of a partition.
fn fetch(broker: &CountedBrokers, topic: &str, size: (usize, usize), tls: Option<&Tls>) -> Result<Unit<'static>> {
    drop(produce(broker, topic, size, None)?);
    let (mut connection, request, mut response) =
        (connect(broker, tls)?, fetch_request(topic, &[0], 1 << 20), Vec::new());
    run_once(move || {
        let mut position = [0];
        connection.exchange(&request, &mut response)?;
        advance(&mut position, &response)?;
        ensure!(position == [size.0 as i64], "a Fetch ended at {position:?}");
        Ok(())
    })
}

/// AddPartitionsToTxn, a Produce of one record, and EndTxn with its marker. The first and the last have version 0.
fn transaction<'a>(broker: &'a CountedBrokers, name: &'a str) -> Result<Unit<'a>> {
    Topic::create(&broker.processes, name.to_owned(), 1, &[])?;
    let mut connection = connect(broker, None)?;
    let producer_id = eventually(TIMEOUT, || {
        // FindCoordinator creates the coordinator's topic.
        connection.call(start_request(10, 1).string(name).int8(1))?;
        let response = connection.call(start_request(22, 0).string(name).int32(TIMEOUT_MS))?;
        FrameReader::after_throttle_time(&response, "InitProducerId")?.int64()
    })?;
    let request = move |api_key| start_request(api_key, 0).string(name).int64(producer_id).int16(0);
    let mut batch = Batch::new(SMALL.0, SMALL.1, Codec::None)?.bytes;
    set_transactional(&mut batch);
    let (mut checker, mut response) = (ResponseChecker::new(0..1, SMALL.0), Vec::new());
    run_once(move || {
        let added = connection.call(request(24).only_partition(name))?;
        let mut added = FrameReader(&added);
        let (_throttle_time, ()) = (added.int32()?, added.only_partition()?);
        added.no_error("AddPartitionsToTxn")?;
        broker.counter.wait_until_asleep()?;
        set_producer(&mut batch, producer_id, checker.count);
        let mut produce = transactional_produce_request(Some(name), name, 0..1, &batch);
        produce[CORRELATION_ID].copy_from_slice(&checker.count.to_be_bytes());
        connection.exchange(&produce, &mut response)?;
        checker.check(&response)?;
        broker.counter.wait_until_asleep()?;
        FrameReader::after_throttle_time(&connection.call(request(26).boolean(true))?, "EndTxn").map(drop)
    })
}

/// A Produce of one job, and a ShareFetch that acquires it and accepts the previous job.
fn queue_job<'a>(broker: &'a CountedBrokers, name: &str) -> Result<Unit<'a>> {
    let (mut write, bootstrap) = (produce(broker, name, SMALL, None)?, broker.processes.bootstrap());
    native::set_group_settings(&bootstrap, name, &[("share.auto.offset.reset", "earliest")])?;
    // FindCoordinator creates the coordinator's topic.
    connect(broker, None)?.call(start_request(10, 0).string(name))?;
    let mut session = Session::join(&bootstrap, name, 0, name, 0)?;
    let mut acquired = session.acquire(1)?;
    run_once(move || {
        write()?;
        broker.counter.wait_until_asleep()?;
        acquired = session.fetch(&acquired, 1, TIMEOUT_MS)?;
        ensure!(count(&acquired) == 1, "a ShareFetch returned {acquired:?}");
        Ok(())
    })
}

/// Each broker leads a topic with 1,000 partitions, which have one record each.
fn idle_minute() -> Result<Costs> {
    let (brokers, batch) = (CountedBrokers::start(3, IDLE_SLOWDOWN, None)?, Batch::new(SMALL.0, SMALL.1, Codec::None)?);
    for id in 0..3 {
        let replicas = [id, (id + 1) % 3, (id + 2) % 3];
        let topic = Topic::create_on(&brokers.processes, &replicas, format!("idle-{id}"), 1_000, &TOPIC_SETTINGS)?;
        topic.start_producer(0..1_000, &batch)?;
    }
    // The periodic tasks first visit the replicas that have changed, and close their files.
    std::thread::sleep(Duration::from_mins(1));
    brokers.counter.begin()?;
    std::thread::sleep(Duration::from_secs(10));
    let costs = brokers.count_idle(IDLE_MINUTE, Duration::from_mins(1) * IDLE_SLOWDOWN)?;
    brokers.processes.wait_until_in_sync(Duration::ZERO).context("the brokers were not idle")?;
    removal::remove_cluster(brokers.processes)?;
    Ok(costs)
}

/// The median of several brokers without Valgrind, 10 s after a group has read a thousand records.
fn idle_memory() -> Result<Costs> {
    let (tls, certificates) = (Tls::new()?, TestFolder::create()?);
    let start_and_use = |_| {
        let broker = brokers::start(1, &[], &tls, &certificates)?;
        load::one_group_read(&broker.bootstrap(), "group-read").map(|()| broker)
    };
    let brokers = (0..7).map(start_and_use).collect::<Result<Vec<_>>>()?;
    std::thread::sleep(Duration::from_secs(10));
    let usages = brokers.iter().map(|broker| broker.usage(0)).collect::<Result<Vec<_>>>()?;
    let (anonymous, resident): (Vec<_>, Vec<_>) =
        usages.iter().map(|usage| ((usage.private_bytes / 1_000) as f64, usage.resident_bytes / 1_000)).unzip();
    say(&format!("idle-broker: {anonymous:?} KB anonymous, {resident:?} KB resident"));
    Ok(Costs::from([(Quantity::AnonymousKilobytes, median(&anonymous).context("no broker was started")?)]))
}

/// Compares the same program with and without a planted cost, so the result does not depend on the recorded table.
fn notice_planted_costs() -> Result<()> {
    let measure = |name: &str| small_produce(name, 1, Some(name));
    let unchanged = measure("PLANT_NOTHING")?;
    for (name, planted) in [("PLANT_ALLOCATION", Quantity::Allocations), ("PLANT_SYSTEM_CALL", Quantity::SystemCalls)] {
        let mut failing = measure(name)?;
        say(&format!("{name}: {failing:?} instead of {unchanged:?}"));
        failing.retain(|quantity, now| exceeds(name, *quantity, unchanged[quantity], *now));
        ensure!(failing.keys().eq([&planted]), "{name} must fail only for {planted:?}, but fails for {failing:?}");
    }
    Ok(())
}
