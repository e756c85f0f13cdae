// SPDX-License-Identifier: Apache-2.0
//! Measurements with a single broker, which is started for each run. Runs of Odradek and Apache Kafka alternate.

use crate::figures::{Goal, Measure};
use crate::machine::pin_this_thread;
use crate::warm_up::{self, WarmUp};
use crate::{floor, load};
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
    /// Written and read in each round of the warm-up.
    pub(crate) warm_up_megabytes: u32,
    pub(crate) quick: bool,
    /// Idle time before the memory is measured.
    pub(crate) idle_seconds: u64,
    /// The processors of the broker and those of the client; `None` if there is only one.
    pub(crate) pinning: Option<(Range<usize>, Range<usize>)>,
}

impl SingleBrokerPlan {
    pub(crate) fn new(runs: u32, megabytes: u32, quick: bool) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let half = processors / 2;
        Self {
            runs,
            megabytes,
            warm_up_megabytes: if quick { 50 } else { 300 },
            quick,
            idle_seconds: if quick { 2 } else { 10 },
            pinning: (processors > 1).then_some((0..half, half..processors)),
        }
    }

    fn records(megabytes: u32) -> u64 {
        u64::from(megabytes) * 1_000_000 / load::VALUE_BYTES as u64
    }
}

/// Processors as taskset names them.
fn list(processors: &Range<usize>) -> String {
    let (first, last) = (processors.start, processors.end - 1);
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// The figures of one run.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// From the start of the process to the acknowledgement of the first record of a new topic.
    first_ack_seconds: f64,
    idle_megabytes: f64,
    /// Processor time of the broker, user and system, for 10^9 bytes of values.
    produce_cpu_seconds_per_gigabyte: f64,
    /// The same for a minimal loop ([`floor`]).
    floor_cpu_seconds_per_gigabyte: f64,
    consume_cpu_seconds_per_gigabyte: f64,
    produce_megabytes_per_second: f64,
    consume_megabytes_per_second: f64,
    peak_megabytes: f64,
    /// Its cost is the processor time for 10^9 bytes that are written and read.
    warm_up: WarmUp,
}

pub(crate) fn measure(plan: &SingleBrokerPlan, alone: bool) -> Result<Vec<Measure>> {
    // Build the binary and find the jars before pinning and measuring.
    drop(Broker::prepare(Flavor::Odradek, StartOptions::default())?);
    odradek_harness::apache_kafka_classpath()?;
    if let Some((_, client)) = &plan.pinning {
        pin_this_thread(client)?;
    }
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    Ok(measures(&odradek, &kafka))
}

fn measures(odradek: &[Run], kafka: &[Run]) -> Vec<Measure> {
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(name, unit).of(odradek, kafka, figure);
    vec![
        measure("one broker: start to first acknowledged record", "s", |run| run.first_ack_seconds)
            .with_goal(Goal::MedianAtMost(0.15)),
        measure("one broker: resident memory, idle", "MB", |run| run.idle_megabytes)
            .with_goal(Goal::MedianAtMost(25.0)),
        measure("one broker: CPU per GB produced", "s", |run| run.produce_cpu_seconds_per_gigabyte)
            .with_goal(Goal::MedianAtMostOfKafka(0.5)),
        measure("one broker: floor of the CPU per GB produced", "s", |run| run.floor_cpu_seconds_per_gigabyte),
        measure("one broker: CPU per GB produced, relative to the floor", "×", |run| {
            run.produce_cpu_seconds_per_gigabyte / run.floor_cpu_seconds_per_gigabyte
        }),
        measure("one broker: CPU per GB consumed", "s", |run| run.consume_cpu_seconds_per_gigabyte)
            .with_goal(Goal::MedianAtMostOfKafka(0.6)),
        measure("one broker: produce throughput", "MB/s", |run| run.produce_megabytes_per_second),
        measure("one broker: consume throughput", "MB/s", |run| run.consume_megabytes_per_second),
        measure("one broker: resident memory, peak", "MB", |run| run.peak_megabytes),
        measure("one broker, cold: CPU per GB produced and consumed", "s", |run| run.warm_up.cold),
        measure("one broker: duration of the warm-up", "s", |run| run.warm_up.seconds),
    ]
}

pub(crate) fn settings(plan: &SingleBrokerPlan) -> Vec<String> {
    let producer: Vec<String> = load::PRODUCER.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let pinning = match &plan.pinning {
        Some((broker, client)) => {
            format!("broker pinned to processor {}, client to processor {}", list(broker), list(client))
        }
        None => "one processor for both".to_owned(),
    };
    vec![
        format!(
            "one broker: `odradek dev` or one combined node; {} runs of each in alternating order, each with a new \
             process and an empty folder; {} MB written and read; idle memory after {} s; {pinning}",
            plan.runs, plan.megabytes, plan.idle_seconds
        ),
        format!("warm-up of one broker: rounds of {} MB; {}", plan.warm_up_megabytes, warm_up::description(plan.quick)),
        format!(
            "load of one broker: values of {} bytes, {PARTITIONS} partitions, acks=all {}; a consumer with default \
             settings, which reads from the page cache",
            load::VALUE_BYTES,
            producer.join(" ")
        ),
    ]
}

fn one(plan: &SingleBrokerPlan, flavor: Flavor) -> Result<Run> {
    let broker_processors = plan.pinning.as_ref().map(|(broker, _)| broker);
    let mut broker = Broker::prepare(
        flavor,
        StartOptions {
            processors: broker_processors.map(list),
            without_waiting: true,
            settings: warm_up::BROKER_SETTINGS,
            ..StartOptions::default()
        },
    )?;
    let bootstrap = broker.bootstrap();
    broker.launch()?;
    let acknowledged = load::first_acknowledgement(&bootstrap, "first")
        .with_context(|| format!("the broker's log: {}", broker.log()))?;
    let first_ack_seconds = acknowledged.duration_since(broker.started_at()).as_secs_f64();

    load::one_group_read(&bootstrap, "group-read")?;
    std::thread::sleep(Duration::from_secs(plan.idle_seconds));
    let idle_megabytes = broker.usage()?.resident_bytes as f64 / 1e6;

    let warm_up = warm_up::until_stable(flavor, plan.quick, |round| {
        let (topic, records) = (format!("warm-up-{round}"), SingleBrokerPlan::records(plan.warm_up_megabytes));
        native::create_topic(&bootstrap, &topic, PARTITIONS, &[])?;
        let (cpu, _) = measure_time(&broker, || {
            load::produce(&bootstrap, &topic, PARTITIONS, records)?;
            load::consume(&bootstrap, &topic, PARTITIONS, records)
        })?;
        native::delete_topic(&bootstrap, &topic)?;
        Ok(cpu * 1e3 / f64::from(plan.warm_up_megabytes))
    })?;
    std::thread::sleep(warm_up::DELETION_DURATION);

    native::create_topic(&bootstrap, "measured", PARTITIONS, &[])?;
    let records = SingleBrokerPlan::records(plan.megabytes);
    let gigabytes = records as f64 * load::VALUE_BYTES as f64 / 1e9;
    let (produce_cpu, produce_wall) =
        measure_time(&broker, || load::produce(&bootstrap, "measured", PARTITIONS, records))?;
    let (consume_cpu, consume_wall) =
        measure_time(&broker, || load::consume(&bootstrap, "measured", PARTITIONS, records))?;
    let floor = floor::cpu_seconds(
        &[broker.data_dir().with_extension("floor")],
        records * load::VALUE_BYTES as u64,
        broker_processors,
    )?;
    let run = Run {
        first_ack_seconds,
        idle_megabytes,
        produce_cpu_seconds_per_gigabyte: produce_cpu / gigabytes,
        floor_cpu_seconds_per_gigabyte: floor / gigabytes,
        consume_cpu_seconds_per_gigabyte: consume_cpu / gigabytes,
        produce_megabytes_per_second: gigabytes * 1e3 / produce_wall,
        consume_megabytes_per_second: gigabytes * 1e3 / consume_wall,
        peak_megabytes: broker.usage()?.peak_resident_bytes as f64 / 1e6,
        warm_up,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Line;

    #[test]
    fn goals_of_one_broker_compare_medians() {
        let run = |scale: f64| Run {
            first_ack_seconds: 0.2 * scale,
            idle_megabytes: 20.0 * scale,
            produce_cpu_seconds_per_gigabyte: scale,
            floor_cpu_seconds_per_gigabyte: 1.0,
            consume_cpu_seconds_per_gigabyte: scale,
            produce_megabytes_per_second: 1.0,
            consume_megabytes_per_second: 1.0,
            peak_megabytes: 1.0,
            warm_up: WarmUp::default(),
        };
        let lines: Vec<Line> = measures(&[run(1.0)], &[run(1.8)]).into_iter().map(Line::new).collect();
        let met: Vec<bool> = lines.iter().map(Line::all_met).collect();
        assert_eq!(met, [false, true, false, true, true, true, true, true, true, true, true]);
        assert!(lines[0].row().contains("| ≤ 0.15 s | **no** |"));
    }
}
