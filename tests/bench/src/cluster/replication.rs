// SPDX-License-Identifier: Apache-2.0
//! Measures the costs of three replicas: processor time of all brokers per gigabyte, and the latency of
//! acknowledgements at a low rate.

use super::{REPLICAS, create};
use crate::figures::{Goal, Measure};
use crate::steady::{SteadyLoad, SteadyProducer};
use crate::warm_up::{self, WarmUp};
use crate::{floor, load};
use anyhow::Result;
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use serde::Serialize;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 12;
/// 1 MB/s, so that records do not wait in queues.
const INTERVAL: Duration = Duration::from_millis(1);
/// A round of the warm-up for latencies. Small requests take other paths than large ones.
const LATENCY_ROUND: Duration = Duration::from_secs(2);

/// The amount of data and the number of runs.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ReplicationPlan {
    pub(crate) runs: u32,
    pub(crate) megabytes: u32,
    /// Written in each round of the warm-up.
    pub(crate) warm_up_megabytes: u32,
    pub(crate) latency_seconds: u64,
    pub(crate) quick: bool,
}

impl ReplicationPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, megabytes: 100, warm_up_megabytes: 50, latency_seconds: 3, quick }
        } else {
            Self { runs: 3, megabytes: 1_000, warm_up_megabytes: 100, latency_seconds: 10, quick }
        }
    }
}

#[derive(Debug)]
struct Run {
    cpu_seconds_per_gigabyte: f64,
    /// The same for a minimal loop for each replica ([`floor`]).
    floor_cpu_seconds_per_gigabyte: f64,
    megabytes_per_second: f64,
    p50_milliseconds: f64,
    p99_milliseconds: f64,
    resident_megabytes: f64,
    /// Its cost is the processor time for 10^9 bytes.
    warm_up: WarmUp,
    latency_warm_up: WarmUp,
}

pub(crate) fn settings(plan: &ReplicationPlan) -> Vec<String> {
    let producer: Vec<String> = load::PRODUCER.iter().map(|(name, value)| format!("{name}={value}")).collect();
    vec![
        format!(
            "replication: {PARTITIONS} partitions with {REPLICAS} replicas, min.insync.replicas=2, values of {} bytes; {} \
         runs of each in alternating order, {} MB, acks=all {}; latencies during {} s with \
         {} records a second and linger.ms=0, from the scheduled time of each record",
            load::VALUE_BYTES,
            plan.runs,
            plan.megabytes,
            producer.join(" "),
            plan.latency_seconds,
            (1.0 / INTERVAL.as_secs_f64()).round(),
        ),
        format!(
            "warm-up of three brokers: rounds of {} MB, for latencies of {} s; {}",
            plan.warm_up_megabytes,
            LATENCY_ROUND.as_secs(),
            warm_up::description(plan.quick)
        ),
    ]
}

pub(crate) fn measure(plan: &ReplicationPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(name, unit).of(&odradek, &kafka, figure);
    Ok(vec![
        measure("3 replicas, acks=all: CPU of all brokers per GB produced", "s", |run| run.cpu_seconds_per_gigabyte)
            .with_goal(Goal::MedianAtMostOfKafka(0.35)),
        measure("3 replicas, acks=all: floor of this CPU", "s", |run| run.floor_cpu_seconds_per_gigabyte),
        measure("3 replicas, acks=all: CPU of all brokers, relative to the floor", "×", |run| {
            run.cpu_seconds_per_gigabyte / run.floor_cpu_seconds_per_gigabyte
        }),
        measure("3 replicas, acks=all: produce throughput", "MB/s", |run| run.megabytes_per_second),
        measure("3 replicas, acks=all: latency, median", "ms", |run| run.p50_milliseconds),
        measure("3 replicas, acks=all: latency, 99th percentile", "ms", |run| run.p99_milliseconds)
            .with_goal(Goal::MedianAtMostOfKafka(0.4)),
        measure("3 replicas: resident memory of all brokers", "MB", |run| run.resident_megabytes),
        measure("3 replicas, cold: CPU of all brokers per GB produced", "s", |run| run.warm_up.cold),
        measure("3 replicas: duration of the warm-up", "s", |run| run.warm_up.seconds),
        measure("3 replicas: duration of the warm-up for latencies", "s", |run| run.latency_warm_up.seconds),
    ])
}

fn one(plan: &ReplicationPlan, flavor: Flavor) -> Result<Run> {
    let options = ClusterOptions { settings: warm_up::BROKER_SETTINGS, ..ClusterOptions::default() };
    let brokers = BrokerProcesses::start_local(flavor, options)?;
    let bootstrap = brokers.bootstrap();
    let records = |megabytes: u32| u64::from(megabytes) * 1_000_000 / load::VALUE_BYTES as u64;
    let warm_up = warm_up::until_stable(flavor, plan.quick, |round| {
        let topic = format!("warm-up-{round}");
        create(&brokers, &topic, PARTITIONS)?;
        let before = brokers.cpu_seconds()?;
        load::produce(&bootstrap, &topic, PARTITIONS, records(plan.warm_up_megabytes))?;
        let cpu = brokers.cpu_seconds()? - before;
        native::delete_topic(&bootstrap, &topic)?;
        Ok(cpu * 1e3 / f64::from(plan.warm_up_megabytes))
    })?;
    std::thread::sleep(warm_up::DELETION_DURATION);

    create(&brokers, "measured", PARTITIONS)?;
    let records = records(plan.megabytes);
    let gigabytes = records as f64 * load::VALUE_BYTES as f64 / 1e9;
    let (before, begun) = (brokers.cpu_seconds()?, Instant::now());
    let end = load::produce(&bootstrap, "measured", PARTITIONS, records)?;
    let cpu = brokers.cpu_seconds()? - before;

    create(&brokers, "latency", PARTITIONS)?;
    let load = SteadyLoad {
        topic: "latency".to_owned(),
        partitions: PARTITIONS,
        interval: INTERVAL,
        value_bytes: load::VALUE_BYTES,
    };
    let producer = SteadyProducer::start(&bootstrap, load)?;
    let latency_warm_up = warm_up::until_stable(flavor, plan.quick, |_| {
        let before = brokers.cpu_seconds()?;
        std::thread::sleep(LATENCY_ROUND);
        Ok(brokers.cpu_seconds()? - before)
    })?;
    producer.begin_window();
    std::thread::sleep(Duration::from_secs(plan.latency_seconds));
    let window = producer.window();
    producer.finish()?;
    let resident: u64 =
        brokers.ids().into_iter().map(|id| Ok(brokers.usage(id)?.resident_bytes)).sum::<Result<u64>>()?;
    let files: Vec<_> = brokers.ids().into_iter().map(|id| brokers.data_dir(id).with_extension("floor")).collect();
    let floor = floor::cpu_seconds(&files, records * load::VALUE_BYTES as u64, None)?;
    Ok(Run {
        cpu_seconds_per_gigabyte: cpu / gigabytes,
        floor_cpu_seconds_per_gigabyte: floor / gigabytes,
        megabytes_per_second: gigabytes * 1e3 / end.duration_since(begun).as_secs_f64(),
        p50_milliseconds: window.latency(0.5)?.as_secs_f64() * 1e3,
        p99_milliseconds: window.latency(0.99)?.as_secs_f64() * 1e3,
        resident_megabytes: resident as f64 / 1e6,
        warm_up,
        latency_warm_up,
    })
}
