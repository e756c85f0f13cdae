// SPDX-License-Identifier: Apache-2.0
//! Measures the latency of acknowledgements with three replicas, for librdkafka at a low rate.

use super::{REPLICAS, create, start};
use crate::figures::{Goal, Measure};
use crate::load;
use crate::steady::{SteadyLoad, SteadyProducer};
use crate::warm_up::{self, WarmUp};
use anyhow::Result;
use odradek_harness::Flavor;
use serde::Serialize;
use std::time::Duration;

const PARTITIONS: i32 = 12;
/// 1 MB/s, so that records do not wait in queues.
const INTERVAL: Duration = Duration::from_millis(1);

/// The number and the duration of the runs.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ReplicationPlan {
    pub(crate) runs: u32,
    pub(crate) latency_seconds: u64,
    pub(crate) quick: bool,
}

impl ReplicationPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick { Self { runs: 1, latency_seconds: 3, quick } } else { Self { runs: 3, latency_seconds: 10, quick } }
    }
}

#[derive(Debug)]
struct Run {
    p50_milliseconds: f64,
    p99_milliseconds: f64,
    resident_megabytes: f64,
    latency_warm_up: WarmUp,
}

pub(crate) fn settings(plan: &ReplicationPlan) -> Vec<String> {
    vec![format!(
        "replication: {PARTITIONS} partitions with {REPLICAS} replicas, min.insync.replicas=2, values of {} bytes, acks=all; {} \
         runs of each in alternating order; latencies during {} s with {} records a second and linger.ms=0, from the \
         scheduled time of each record",
        load::VALUE_BYTES,
        plan.runs,
        plan.latency_seconds,
        (1.0 / INTERVAL.as_secs_f64()).round(),
    )]
}

pub(crate) fn measure(plan: &ReplicationPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(name, unit).of(&odradek, &kafka, figure);
    let latency = |name: &str, figure: fn(&Run) -> f64| {
        measure(name, "ms", figure).after(&odradek, &kafka, |run| run.latency_warm_up)
    };
    Ok(vec![
        latency("3 replicas, acks=all: latency, median", |run| run.p50_milliseconds),
        latency("3 replicas, acks=all: latency, 99th percentile", |run| run.p99_milliseconds)
            .with_key("replication-p99")
            .with_goal(Goal::MedianAtMostOfKafka(0.4)),
        measure("3 replicas: resident memory of all brokers", "MB", |run| run.resident_megabytes),
    ])
}

fn one(plan: &ReplicationPlan, flavor: Flavor) -> Result<Run> {
    let brokers = start(flavor)?;
    create(&brokers, "latency", PARTITIONS)?;
    let load = SteadyLoad {
        topic: "latency".to_owned(),
        partitions: PARTITIONS,
        interval: INTERVAL,
        value_bytes: load::VALUE_BYTES,
    };
    let producer = SteadyProducer::start(&brokers.bootstrap(), load)?;
    let latency_warm_up =
        warm_up::until_stable(flavor, plan.quick, |_| warm_up::background_round(|| brokers.cpu_seconds()))?;
    producer.begin_window();
    std::thread::sleep(Duration::from_secs(plan.latency_seconds));
    let window = producer.window();
    producer.finish()?;
    let resident: u64 =
        brokers.ids().into_iter().map(|id| Ok(brokers.usage(id)?.resident_bytes)).sum::<Result<u64>>()?;
    Ok(Run {
        p50_milliseconds: window.latency(0.5)?.as_secs_f64() * 1e3,
        p99_milliseconds: window.latency(0.99)?.as_secs_f64() * 1e3,
        resident_megabytes: resident as f64 / 1e6,
        latency_warm_up,
    })
}
