// SPDX-License-Identifier: Apache-2.0
//! Measurements with a single broker, which is started for each run. Runs of Odradek and Apache Kafka alternate.

use crate::figures::{Goal, Measure};
use crate::load;
use crate::machine::{on_processors, processor_list, split_processors};
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result};
use odradek_client_tests::native;
use odradek_harness::{Broker, Flavor, StartOptions};
use serde::Serialize;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Partitions of the measured topic.
const PARTITIONS: i32 = 4;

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
        measure("one broker: resident memory, idle", "MB", |run| run.idle_megabytes)
            .with_key("idle-memory")
            .with_goal(Goal::MedianAtMost(25.0)),
    ];
    Ok((vec![settings], measures))
}

pub(crate) fn measure(plan: &SingleBrokerPlan, alone: bool) -> Result<Vec<Measure>> {
    // Builds the binary before pinning.
    drop(Broker::prepare(Flavor::Odradek, StartOptions::default())?);
    let runs = || crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor));
    let (odradek, kafka) = match &plan.pinning {
        Some((_, client)) => on_processors(client, runs)?,
        None => runs()?,
    };
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(name, unit).of(&odradek, &kafka, figure).after(&odradek, &kafka, |run| run.consume_warm_up)
    };
    Ok(vec![
        measure("one broker: CPU per GB consumed", "s/GB", |run| run.consume_cpu_seconds_per_gigabyte)
            .warmed(&odradek, &kafka, |run| run.consume_warm_up)
            .with_key("consume")
            .with_goal(Goal::MedianAtMostOfKafka(0.6)),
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
            "one broker: `odradek dev` or one combined node; {} runs of each in alternating order, each with a new \
             process and an empty folder; {} MB written once and read repeatedly; {pinning}",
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

fn one(plan: &SingleBrokerPlan, flavor: Flavor) -> Result<Run> {
    let broker_processors = plan.pinning.as_ref().map(|(broker, _)| broker);
    let options = StartOptions { processors: broker_processors.map(processor_list), ..StartOptions::default() };
    let mut broker = Broker::start_with(flavor, options)?;
    let bootstrap = broker.bootstrap();
    native::create_topic(&bootstrap, "measured", PARTITIONS, &[])?;
    let records = SingleBrokerPlan::records(plan.megabytes);
    let gigabytes = records as f64 * load::VALUE_BYTES as f64 / 1e9;
    load::produce(&bootstrap, "measured", PARTITIONS, records)?;
    let consume = || measure_time(&broker, || load::consume(&bootstrap, "measured", PARTITIONS, records));
    let consume_warm_up = warm_up::until_stable(flavor, plan.quick, |_| Ok(consume()?.0 / gigabytes))?;
    let (consume_cpu, consume_wall) = consume()?;
    let run = Run {
        consume_cpu_seconds_per_gigabyte: consume_cpu / gigabytes,
        consume_megabytes_per_second: gigabytes * 1e3 / consume_wall,
        peak_megabytes: broker.usage()?.peak_resident_bytes as f64 / 1e6,
        consume_warm_up,
    };
    broker.kill()?;
    Ok(run)
}

/// The processor time of the broker during `work`, and the time from its start to the instant that it returns, in
/// seconds.
fn measure_time(broker: &Broker, work: impl FnOnce() -> Result<Instant>) -> Result<(f64, f64)> {
    let before = broker.usage()?.cpu_seconds;
    let start = Instant::now();
    let seconds = work()?.duration_since(start).as_secs_f64();
    Ok((broker.usage()?.cpu_seconds - before, seconds))
}
