// SPDX-License-Identifier: Apache-2.0
//! Measures Produce with the same request bytes for Odradek, Apache Kafka and the floor. Workloads share their brokers, so
//! that a JVM has its long first warm-up only once.

mod rounds;
mod workloads;

use crate::cluster::results_of_kafka;
use crate::figures::Measure;
use crate::machine::{on_processors, processor_list, split_processors};
use crate::say;
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use rounds::{Figures, Load, MAX_ROUND_BYTES, Sample, Session};
use std::ops::Range;
use std::time::Duration;
use workloads::{Figure, Workload};

/// Processor time is counted in steps of 10 ms.
const ROUND: Duration = Duration::from_secs(1);
/// Rounds of Odradek and of the floor alternate, so that a machine that becomes slower affects both.
const ROUNDS_PER_RUN: u32 = 3;
/// A run for latencies is one round, since a pause would end a backlog.
const LATENCY_ROUND: Duration = Duration::from_secs(5);
/// Rounds wait until a deleted topic is removed. The second setting is only Apache Kafka's, whose default is 30 s.
static BROKER_SETTINGS: [(&str, &str); 2] =
    [("log.segment.delete.delay.ms", "100"), ("log.initial.task.delay.ms", "100")];

/// The workloads and the number of runs.
#[derive(Debug)]
pub(crate) struct RequestsPlan<'a> {
    /// Some of [`workload_keys`]; all if empty.
    pub(crate) workloads: &'a [String],
    pub(crate) runs: u32,
    pub(crate) quick: bool,
    pub(crate) alone: bool,
    /// Apache Kafka runs only with three brokers, since the main goals for one broker are relative to the floor.
    pub(crate) omits_single_kafka: bool,
}

#[derive(Debug)]
struct Run {
    brokers: Figures,
    /// Zero in the runs of Apache Kafka.
    floor: Figures,
    warm_up: WarmUp,
}

pub(crate) fn workload_keys() -> [&'static str; workloads::ALL.len()] {
    workloads::ALL.map(|workload| workload.key)
}

/// Returns the settings and the measures.
pub(crate) fn measure(plan: &RequestsPlan<'_>) -> Result<(Vec<String>, Vec<Measure>)> {
    let is_selected =
        |workload: &Workload| plan.workloads.is_empty() || plan.workloads.iter().any(|key| key == workload.key);
    let loads = workloads::ALL.into_iter().filter(is_selected).map(Load::new).collect::<Result<Vec<_>>>()?;
    let mut settings = vec![format!(
        "requests: the same bytes for both products and the floor (Produce version 7, acks=all, no producer id), all to one \
         leader; a single broker has half of the processors and the client the others, three brokers share all with the \
         client; all runs use the same brokers; a topic is replaced before it has {} MB, so no segment is rolled; a GB is \
         10^9 bytes of uncompressed values",
        MAX_ROUND_BYTES * 3 / 2 / 1_000_000,
    )];
    settings.extend(loads.iter().map(|load| load.workload.describe()));
    let mut measures = Vec::new();
    for loads in loads.chunk_by(|left, right| left.workload.brokers == right.workload.brokers) {
        let (mut odradek, mut kafka) = (Vec::new(), Vec::new());
        measure_cluster(plan, Flavor::Odradek, loads, &mut odradek)?;
        let omits_kafka = plan.alone || (plan.omits_single_kafka && loads[0].workload.brokers == 1);
        if !omits_kafka {
            results_of_kafka(measure_cluster(plan, Flavor::ApacheKafka, loads, &mut kafka), &mut settings);
        }
        for (index, load) in loads.iter().enumerate() {
            measures.extend(measures_of(&load.workload, &odradek[index], kafka.get(index).map_or(&[], Vec::as_slice)));
        }
    }
    Ok((settings, measures))
}

/// Starts brokers, and adds the runs of each load to `results`. An error leaves those of the earlier loads.
fn measure_cluster(plan: &RequestsPlan<'_>, flavor: Flavor, loads: &[Load], results: &mut Vec<Vec<Run>>) -> Result<()> {
    let count = loads[0].workload.brokers;
    let (broker_processors, client_processors) = split_processors().filter(|_| count == 1).unzip();
    let settings = if flavor == Flavor::Odradek { &BROKER_SETTINGS[..1] } else { &BROKER_SETTINGS };
    let mut options = ClusterOptions { settings, ..ClusterOptions::default() };
    if let Some(processors) = &broker_processors {
        options.launcher = vec!["taskset".into(), "--cpu-list".into(), processor_list(processors).into()];
    }
    let brokers = BrokerProcesses::start_local_brokers(flavor, count, options)?;
    for (index, load) in loads.iter().enumerate() {
        let runs = || measure_load(plan, &brokers, load, index == 0, broker_processors.as_ref());
        let runs = client_processors.as_ref().map_or_else(runs, |processors| on_processors(processors, runs));
        results.push(runs.with_context(|| format!("workload {}, {flavor:?}", load.workload.key))?);
    }
    Ok(())
}

fn measure_load(
    plan: &RequestsPlan<'_>,
    brokers: &BrokerProcesses,
    load: &Load,
    is_first: bool,
    broker_processors: Option<&Range<usize>>,
) -> Result<Vec<Run>> {
    let (flavor, workload) = (brokers.flavor(), &load.workload);
    let (rounds, duration) = match workload.figure {
        _ if plan.quick => (1, ROUND / 2),
        Figure::Latency => (1, LATENCY_ROUND),
        _ => (ROUNDS_PER_RUN, ROUND),
    };
    let mut session = Session::start(brokers, load, 0)?;
    // In the floor's first rounds with large batches, a GB costs up to twice as much as later, which would flatter the broker.
    let warms_floor = flavor == Flavor::Odradek && matches!(workload.figure, Figure::CpuPerGigabyte);
    let round = |_| {
        let sample = session.run_round(duration.min(ROUND))?;
        if warms_floor {
            load.run_floor(broker_processors.cloned(), duration).context("the floor")?;
        }
        Ok(sample.into_figures(workload)?.cpu)
    };
    let warm_up = if is_first {
        warm_up::until_stable(flavor, plan.quick, round)?
    } else {
        warm_up::until_stable_again(flavor, plan.quick, round)?
    };
    let mut runs = Vec::new();
    for _ in 0..plan.runs {
        let (mut sample, mut floor) = (Sample::default(), (flavor == Flavor::Odradek).then(Sample::default));
        for _ in 0..rounds {
            sample.add(session.run_round(duration)?);
            if let Some(floor) = &mut floor {
                floor.add(load.run_floor(broker_processors.cloned(), duration).context("the floor")?);
            }
        }
        let (figures, floor) =
            (sample.into_figures(workload)?, floor.map(|floor| floor.into_figures(workload)).transpose()?);
        say(&format!("{}, {flavor:?}: {figures:.3?}; floor: {floor:.3?}", workload.key));
        runs.push(Run { brokers: figures, floor: floor.unwrap_or_default(), warm_up });
    }
    session.verify_and_delete_topic()?;
    Ok(runs)
}

/// The measure with the goal, and those that explain it.
fn measures_of(workload: &Workload, odradek: &[Run], kafka: &[Run]) -> Vec<Measure> {
    let brokers = if workload.brokers == 1 { "one broker" } else { "three replicas" };
    let measure = |name: &str, unit, figure: fn(&Figures) -> f64| {
        Measure::new(format!("{}, {brokers}: {name}", workload.name), unit)
            .of(odradek, kafka, |run| figure(&run.brokers))
            .with_floor(odradek, |run| figure(&run.floor))
            .after(odradek, kafka, |run| run.warm_up)
    };
    let (name, unit) = match workload.figure {
        Figure::CpuPerGigabyte => ("CPU", "s/GB"),
        _ if workload.batches_per_request() > 1 => ("CPU per partition", "µs"),
        _ => ("CPU per request", "µs"),
    };
    let cpu = measure(name, unit, |figures| figures.cpu).warmed(odradek, kafka, |run| run.warm_up);
    let throughput = measure("requests", "1/s", |figures| figures.requests_per_second);
    let with_goal =
        |measure: Measure| workload.goal.into_iter().fold(measure.with_key(workload.key), Measure::with_goal);
    match workload.figure {
        Figure::CpuPerBatch | Figure::CpuPerGigabyte => vec![with_goal(cpu), throughput],
        Figure::Throughput => vec![with_goal(throughput), cpu],
        Figure::Latency => vec![
            with_goal(measure("latency, 99th percentile", "ms", |figures| figures.p99_milliseconds)),
            measure("latency, median", "ms", |figures| figures.p50_milliseconds),
            cpu,
        ],
    }
}
