// SPDX-License-Identifier: Apache-2.0
//! Delays the writes to the logs of two partitions of one broker, and measures the produce latency of the other
//! partitions that this broker leads. strace delays the system calls.

use super::{MetadataWatch, REPLICAS, create, elect_preferred_leaders, restart, results_of_kafka, start};
use crate::figures::{Goal, Measure};
use crate::steady::{SteadyLoad, SteadyProducer, Window};
use crate::warm_up::{self, WarmUp};
use crate::{load, say};
use anyhow::{Result, ensure};
use odradek_harness::Flavor;
use serde::Serialize;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

const DELAY: Duration = Duration::from_millis(500);
/// Each broker leads two of its partitions.
const SLOW: &str = "slow";
const SLOW_PARTITIONS: i32 = 2 * REPLICAS;
/// Clients that write to [`SLOW`]. A broker may handle the requests of one connection one after another, so a single
/// client would delay one write at a time.
const SLOW_CLIENTS: usize = 2;
/// An idempotent librdkafka spins while a partition has five requests in flight. Two such clients would saturate two processors,
/// and the benchmark would measure that instead of the slow writes.
const SLOW_SETTINGS: [(&str, &str); 2] = [("enable.idempotence", "false"), ("max.in.flight", "5")];
const SLOW_INTERVAL: Duration = Duration::from_millis(10);
const OTHERS: &str = "others";
const PARTITIONS: i32 = 12;
/// 1 MB/s, so that records do not wait in queues.
const INTERVAL: Duration = Duration::from_millis(1);
/// After a stall, until the delayed writes have ended and the broker has noticed.
const PAUSE: Duration = Duration::from_secs(2);

/// The number of stalls and their duration.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct StallPlan {
    pub(crate) runs: u32,
    pub(crate) kafka_runs: u32,
    pub(crate) seconds: u64,
    quick: bool,
}

impl StallPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, kafka_runs: 1, seconds: 3, quick }
        } else {
            Self { runs: 3, kafka_runs: 3, seconds: 10, quick }
        }
    }
}

/// 99th percentiles in milliseconds.
#[derive(Debug)]
struct Run {
    without_stall: f64,
    with_stall: f64,
    /// The 90th percentile, which the first slow writes hardly affect: they are 5 % of the time.
    with_stall_p90: f64,
    warm_up: WarmUp,
}

fn settings(plan: &StallPlan) -> String {
    format!(
        "stall: strace delays each write to the logs of two partitions that one of three brokers leads by {} ms; latencies \
         of the other partitions that it leads, from {} records of {} bytes a second to {PARTITIONS} partitions with \
         {REPLICAS} replicas, acks=all linger.ms=0; first for {} s while no client writes to the slow partitions, then \
         for {} s while {SLOW_CLIENTS} do, without idempotence; strace is attached during both",
        DELAY.as_millis(),
        (1.0 / INTERVAL.as_secs_f64()).round(),
        load::VALUE_BYTES,
        plan.seconds,
        plan.seconds
    )
}

/// Returns the settings and the measures.
pub(crate) fn measure(plan: &StallPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let mut settings = vec![settings(plan)];
    let kafka = results_of_kafka(all(plan, Flavor::ApacheKafka, plan.kafka_runs), &mut settings);
    let odradek = all(plan, Flavor::Odradek, plan.runs)?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(format!("latency of other partitions: {name}"), unit).of(&odradek, &kafka, figure).after(
            &odradek,
            &kafka,
            |run| run.warm_up,
        )
    };
    let measures = vec![
        measure("99th percentile, no slow writes", "ms", |run| run.without_stall),
        measure("99th percentile, two partitions with slow writes", "ms", |run| run.with_stall),
        measure("90th percentile, two partitions with slow writes", "ms", |run| run.with_stall_p90),
        measure("ratio of the 99th percentiles", "×", |run| run.with_stall / run.without_stall)
            .with_goal(Goal::EveryAtMost(2.0)),
    ];
    Ok((settings, measures))
}

fn all(plan: &StallPlan, flavor: Flavor, runs: u32) -> Result<Vec<Run>> {
    if runs == 0 {
        return Ok(Vec::new());
    }
    let mut brokers = start(flavor)?;
    let bootstrap = brokers.bootstrap();
    create(&brokers, SLOW, SLOW_PARTITIONS)?;
    create(&brokers, OTHERS, PARTITIONS)?;
    let broker = brokers.ids()[0];
    let watch = MetadataWatch::new(&bootstrap)?;
    let slow = watch.partitions(SLOW)?;
    let slow: Vec<usize> = (0..slow.len()).filter(|partition| slow[*partition].preferred == broker).collect();
    ensure!(slow.len() == 2, "broker {broker} is the preferred leader of the partitions {slow:?}");
    let segment = |partition: &usize| {
        brokers.data_dir(broker).join(format!("{SLOW}-{partition}")).join("00000000000000000000.log")
    };
    let launcher = delaying_launcher(flavor, &slow.iter().map(segment).collect::<Vec<_>>())?;
    brokers.terminate(broker)?;
    brokers.host_mut(broker)?.launcher = launcher;
    restart(&mut brokers, broker)?;
    elect_preferred_leaders(&brokers, SLOW)?;
    elect_preferred_leaders(&brokers, OTHERS)?;
    let leaders: Vec<i32> = watch.partitions(OTHERS)?.iter().map(|partition| partition.leader).collect();

    let steady = |topic: &str, partitions, interval| SteadyLoad {
        topic: topic.to_owned(),
        partitions,
        interval,
        value_bytes: load::VALUE_BYTES,
    };
    let producer = SteadyProducer::start(&bootstrap, steady(OTHERS, PARTITIONS, INTERVAL))?;
    let warm_up = warm_up::until_stable(flavor, plan.quick, |_| warm_up::background_round(|| brokers.cpu_seconds()))?;
    let quantile = |window: &Window, share| -> Result<f64> {
        let latency = window.latency_of(share, |partition| leaders[partition] == broker)?;
        Ok(latency.as_secs_f64() * 1e3)
    };
    let mut results = Vec::new();
    for number in 0..runs {
        producer.begin_window();
        std::thread::sleep(Duration::from_secs(plan.seconds));
        let without_stall = quantile(&producer.window(), 0.99)?;
        // The first slow writes count too.
        producer.begin_window();
        let slow_clients = (0..SLOW_CLIENTS)
            .map(|_| {
                SteadyProducer::start_with(&bootstrap, steady(SLOW, SLOW_PARTITIONS, SLOW_INTERVAL), &SLOW_SETTINGS)
            })
            .collect::<Result<Vec<_>>>()?;
        std::thread::sleep(Duration::from_secs(plan.seconds));
        let window = producer.window();
        let run = Run {
            without_stall,
            with_stall: quantile(&window, 0.99)?,
            with_stall_p90: quantile(&window, 0.9)?,
            warm_up,
        };
        for client in slow_clients {
            let latency = client.window().latency_of(0.9, |partition| slow.contains(&partition))?;
            ensure!(latency >= DELAY, "strace did not delay the writes: the latency is {latency:?}");
            client.finish()?;
        }
        say(&format!("stall {} of {runs}, {flavor:?}: {run:?}", number + 1));
        results.push(run);
        std::thread::sleep(PAUSE);
    }
    producer.finish()?;
    Ok(results)
}

/// Starts a broker so that its writes to `files` are delayed.
fn delaying_launcher(flavor: Flavor, files: &[PathBuf]) -> Result<Vec<OsString>> {
    // Only those that append to a log: each traced call costs some microseconds, also on other files.
    let calls = match flavor {
        Flavor::Odradek => "pwritev,pwrite64",
        Flavor::ApacheKafka => "write,pwrite64",
    };
    // With -D the broker keeps the process id of the command, and strace ends with it.
    let mut launcher: Vec<OsString> = ["strace", "-D", "-f", "--seccomp-bpf", "-o", "/dev/null"].map(Into::into).into();
    launcher.extend(["-e".into(), format!("trace={calls}").into()]);
    launcher.extend(["-e".into(), format!("inject={calls}:delay_enter={}", DELAY.as_micros()).into()]);
    for file in files {
        ensure!(file.exists(), "{} is missing; strace ignores it", file.display());
        launcher.extend(["-P".into(), file.into()]);
    }
    Ok(launcher)
}
