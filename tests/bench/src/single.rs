// SPDX-License-Identifier: Apache-2.0
//! Measurements with a single broker: its start, and the cost of reading.

mod floor;

use crate::figures::{Goal, Measure};
use crate::load;
use crate::machine::{on_processors, processor_list, split_processors};
use crate::raw::batch::{Batch, Codec};
use crate::raw::fetch::FloorLog;
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result};
use odradek_client_tests::native;
use odradek_harness::{Broker, Flavor, StartOptions, TestFolder};
use serde::Serialize;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Partitions of the measured topic.
const PARTITIONS: i32 = 4;
/// As many as fit into `batch.size`.
const BATCH_RECORDS: usize = 62;
/// A run reads the topic this often, since one pass takes only about 50 clock ticks.
const PASSES: u32 = 3;

/// The amount of data and the number of runs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SingleBrokerPlan {
    pub(crate) runs: u32,
    pub(crate) megabytes: u32,
    pub(crate) quick: bool,
    /// Idle time before the memory is measured.
    pub(crate) idle_seconds: u64,
    /// The processors of the broker and those of the client; `None` if there is only one.
    pub(crate) pinning: Option<(Range<usize>, Range<usize>)>,
}

impl SingleBrokerPlan {
    pub(crate) fn new(runs: u32, megabytes: u32, quick: bool) -> Self {
        Self { runs, megabytes, quick, idle_seconds: if quick { 2 } else { 10 }, pinning: split_processors() }
    }

    fn records(megabytes: u32) -> u64 {
        u64::from(megabytes) * 1_000_000 / load::VALUE_BYTES as u64
    }
}

/// The figures of one run.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// Processor time of the broker, user and system, for 10^9 bytes of values.
    consume_cpu_seconds_per_gigabyte: f64,
    /// Zero in the runs of Apache Kafka.
    floor_cpu_seconds_per_gigabyte: f64,
    consume_megabytes_per_second: f64,
    peak_megabytes: f64,
    consume_warm_up: WarmUp,
}

/// The figures of one run of the part `start`.
#[derive(Clone, Copy, Debug)]
struct Start {
    /// From the start of the process to the acknowledgement of the first record of a new topic.
    first_ack_seconds: f64,
    idle_megabytes: f64,
}

/// The part `start`. Returns the settings and the measures.
pub(crate) fn measure_start(plan: &SingleBrokerPlan, alone: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| start(plan, flavor))?;
    let measure = |name: &str, unit, figure: fn(&Start) -> f64| Measure::new(name, unit).of(&odradek, &kafka, figure);
    let settings = format!(
        "start: `odradek dev --no-console` or one combined node, with an empty folder and all processors; idle memory after {} s",
        plan.idle_seconds
    );
    let measures = vec![
        measure("one broker: start to first acknowledged record", "s", |run| run.first_ack_seconds)
            .with_key("start")
            .with_goal(Goal::MedianAtMost(0.15)),
        measure("one broker: resident memory, idle", "MB", |run| run.idle_megabytes).with_key("idle-memory"),
    ];
    Ok((vec![settings], measures))
}

pub(crate) fn measure(plan: &SingleBrokerPlan, alone: bool) -> Result<Vec<Measure>> {
    let odradek = measure_product(plan, Flavor::Odradek)?;
    let kafka = if alone { Vec::new() } else { measure_product(plan, Flavor::ApacheKafka)? };
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(name, unit).of(&odradek, &kafka, figure).after(&odradek, &kafka, |run| run.consume_warm_up)
    };
    Ok(vec![
        measure("one broker: CPU per GB consumed", "s/GB", |run| run.consume_cpu_seconds_per_gigabyte)
            .warmed(&odradek, &kafka, |run| run.consume_warm_up)
            .with_key("consume")
            .with_floor(&odradek, |run| run.floor_cpu_seconds_per_gigabyte)
            .with_goal(Goal::MedianAtMostOfEither { kafka: 0.6, floor: 1.2 }),
        measure("one broker: consume throughput", "MB/s", |run| run.consume_megabytes_per_second),
        measure("one broker: resident memory, peak", "MB", |run| run.peak_megabytes),
    ])
}

pub(crate) fn settings(plan: &SingleBrokerPlan) -> Vec<String> {
    let producer: Vec<String> = load::PRODUCER.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let pinning = match &plan.pinning {
        Some((broker, client)) => {
            format!(
                "broker pinned to processor {}, client to processor {}",
                processor_list(broker),
                processor_list(client)
            )
        }
        None => "one processor for both".to_owned(),
    };
    vec![
        format!(
            "one broker: `odradek dev` or one combined node; {} runs of {PASSES} passes, all with the same \
             process; {} MB written once and read repeatedly; {pinning}",
            plan.runs, plan.megabytes
        ),
        format!(
            "load of one broker: values of {} bytes, {PARTITIONS} partitions, acks=all {}; a consumer with default \
             settings, which reads from the page cache",
            load::VALUE_BYTES,
            producer.join(" ")
        ),
    ]
}

fn start(plan: &SingleBrokerPlan, flavor: Flavor) -> Result<Start> {
    let mut broker = Broker::prepare(flavor, StartOptions { without_waiting: true, ..StartOptions::default() })?;
    let bootstrap = broker.bootstrap();
    broker.launch()?;
    let acknowledged = load::first_acknowledgement(&bootstrap, "first")
        .with_context(|| format!("the broker's log: {}", broker.log()))?;
    let first_ack_seconds = acknowledged.duration_since(broker.started_at()).as_secs_f64();

    load::one_group_read(&bootstrap, "group-read")?;
    std::thread::sleep(Duration::from_secs(plan.idle_seconds));
    Ok(Start { first_ack_seconds, idle_megabytes: broker.usage()?.resident_bytes as f64 / 1e6 })
}

fn measure_product(plan: &SingleBrokerPlan, flavor: Flavor) -> Result<Vec<Run>> {
    let processors = plan.pinning.as_ref().map(|(broker, _)| processor_list(broker));
    let broker = Broker::start_with(flavor, StartOptions { processors, ..StartOptions::default() })?;
    let runs = || measure_reading(plan, flavor, &broker);
    plan.pinning.as_ref().map_or_else(runs, |(_, client)| on_processors(client, runs))
}

fn measure_reading(plan: &SingleBrokerPlan, flavor: Flavor, broker: &Broker) -> Result<Vec<Run>> {
    let bootstrap = broker.bootstrap();
    native::create_topic(&bootstrap, "measured", PARTITIONS, &[])?;
    let batches = SingleBrokerPlan::records(plan.megabytes) as usize / BATCH_RECORDS / PARTITIONS as usize;
    let records = (batches * BATCH_RECORDS * PARTITIONS as usize) as u64;
    let gigabytes = records as f64 * load::VALUE_BYTES as f64 / 1e9;
    load::produce(&bootstrap, "measured", PARTITIONS, records)?;
    let (folder, batch) = (TestFolder::create()?, Batch::new(BATCH_RECORDS, load::VALUE_BYTES, Codec::None)?);
    let consume = |address: &str| load::consume(address, "measured", PARTITIONS, records);
    let pass = || measure_time(broker, || consume(&bootstrap));
    let consume_warm_up = warm_up::until_stable(flavor, plan.quick, |_| Ok(pass()?.0 / gigabytes))?;
    let create = |partition: i32| FloorLog::create(&folder.path().join(partition.to_string()), &batch, batches);
    let logs = (0..PARTITIONS).filter(|_| flavor == Flavor::Odradek).map(create).collect::<Result<Vec<_>>>()?;
    // Otherwise the kernel would write these files during a run.
    logs.iter().try_for_each(|log| log.file.sync_data())?;
    let run = |_| {
        let (mut cpu, mut seconds, mut floor_cpu) = (0.0, 0.0, 0.0);
        for _ in 0..PASSES {
            let (more_cpu, more_seconds) = pass()?;
            cpu += more_cpu;
            seconds += more_seconds;
            if flavor == Flavor::Odradek {
                let processors = plan.pinning.as_ref().map(|(broker, _)| broker);
                floor_cpu += floor::serve("measured", &logs, processors, |address| consume(address).map(drop))?;
            }
        }
        let gigabytes = gigabytes * f64::from(PASSES);
        let run = Run {
            consume_cpu_seconds_per_gigabyte: cpu / gigabytes,
            floor_cpu_seconds_per_gigabyte: floor_cpu / gigabytes,
            consume_megabytes_per_second: gigabytes * 1e3 / seconds,
            peak_megabytes: broker.usage()?.peak_resident_bytes as f64 / 1e6,
            consume_warm_up,
        };
        crate::say(&format!("{flavor:?}: {run:.3?}"));
        Ok(run)
    };
    (0..plan.runs).map(run).collect()
}

/// The processor time of the broker during `work`, and the time from its start to the instant that it returns, in
/// seconds.
fn measure_time(broker: &Broker, work: impl FnOnce() -> Result<Instant>) -> Result<(f64, f64)> {
    let before = broker.usage()?.cpu_seconds;
    let start = Instant::now();
    let seconds = work()?.duration_since(start).as_secs_f64();
    Ok((broker.usage()?.cpu_seconds - before, seconds))
}
