// SPDX-License-Identifier: Apache-2.0
//! Compaction of the same records by both brokers. In each new process, smaller logs are compacted first, so that a JVM
//! has compiled its hot code.

use crate::figures::{Goal, Measure};
use crate::load;
use crate::warm_up::{self, WarmUp};
use anyhow::{Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{Broker, Flavor, StartOptions};
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};

/// Both have the same memory for keys, start soon, and store their progress each second.
const BROKER: &[(&str, &str)] = &[
    ("log.cleaner.dedupe.buffer.size", "134217728"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.flush.offset.checkpoint.interval.ms", "1000"),
    warm_up::BROKER_SETTINGS[0],
];
/// Both delete replaced segments at once.
const TOPIC: [(&str, &str); 3] =
    [("segment.bytes", "104857600"), ("retention.ms", "-1"), ("file.delete.delay.ms", "0")];
/// Bytes of a value in each measured log.
const VALUE_BYTES: [usize; 2] = [1_024, 100];
/// Records for each key.
const DUPLICATES: u64 = 5;
const TIMEOUT: Duration = Duration::from_mins(5);

/// The amount of data and the number of runs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CleanerPlan {
    pub(crate) runs: u32,
    /// Size of each log: 10^6 bytes of values.
    megabytes: u64,
    /// The same for the logs of a round of the warm-up.
    warm_up_megabytes: u64,
    /// Time in which the processor time of an idle broker is measured.
    idle_seconds: u64,
    quick: bool,
}

impl CleanerPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, megabytes: 250, warm_up_megabytes: 150, idle_seconds: 1, quick }
        } else {
            Self { runs: 3, megabytes: 1_000, warm_up_megabytes: 250, idle_seconds: 3, quick }
        }
    }
}

/// The figures of one compaction.
#[derive(Clone, Copy, Debug)]
struct Compaction {
    /// Size of the log before, for each second of processor time.
    megabytes_per_cpu_second: f64,
    /// Highest resident memory.
    peak_megabytes: f64,
    /// How much that is above the memory before.
    growth_megabytes: f64,
}

#[derive(Debug)]
struct Run {
    /// For each of [`VALUE_BYTES`].
    warm: [Compaction; 2],
    cold: [Compaction; 2],
    warm_up: WarmUp,
}

pub(crate) fn measure(plan: &CleanerPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    Ok(measures(&odradek, &kafka))
}

fn measures(odradek: &[Run], kafka: &[Run]) -> Vec<Measure> {
    let mut measures = Vec::new();
    for (at, bytes) in VALUE_BYTES.iter().enumerate() {
        let measure = |name: &str, unit, figure: fn(&Compaction) -> f64| {
            let name = format!("compaction, values of {bytes} bytes: {name}");
            Measure::new(name, unit)
                .of(odradek, kafka, |run| figure(&run.warm[at]))
                .warmed(odradek, kafka, |run| WarmUp { cold: figure(&run.cold[at]), ..run.warm_up })
        };
        measures.extend([
            measure("log compacted per second of CPU", "MB/s", |run| run.megabytes_per_cpu_second)
                .with_goal(Goal::MedianAtLeastOfKafka(1.0)),
            measure("growth of resident memory", "MB", |run| run.growth_megabytes),
            measure("resident memory, peak", "MB", |run| run.peak_megabytes).with_goal(Goal::MedianAtMostOfKafka(0.25)),
        ]);
    }
    measures
}

pub(crate) fn settings(plan: &CleanerPlan) -> Vec<String> {
    let list = |settings: &[(&str, &str)]| {
        settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    };
    vec![format!(
        "compaction: one broker, one partition, {DUPLICATES} records for each key in random order, not compressed; {} \
         runs of each in alternating order, each with a new process; logs of {} MB after a warm-up with logs of {} MB; {} {}",
        plan.runs,
        plan.megabytes,
        plan.warm_up_megabytes,
        list(BROKER),
        list(&TOPIC)
    )]
}

fn one(plan: &CleanerPlan, flavor: Flavor) -> Result<Run> {
    let broker = Broker::start_with(flavor, StartOptions { settings: BROKER, ..StartOptions::default() })?;
    let compact_both = |plan: &CleanerPlan, name: &str, megabytes| -> Result<[Compaction; 2]> {
        let topics = VALUE_BYTES.map(|bytes| format!("{name}-{bytes}"));
        let compact = |at: usize| compact(plan, &broker, &topics[at], VALUE_BYTES[at], megabytes);
        let both = [compact(0)?, compact(1)?];
        topics.iter().try_for_each(|topic| native::delete_topic(&broker.bootstrap(), topic))?;
        Ok(both)
    };
    let (short, mut rounds) = (CleanerPlan { idle_seconds: 1, ..*plan }, Vec::new());
    let warm_up = warm_up::until_stable(flavor, plan.quick, |round| {
        let both = compact_both(&short, &format!("warm-up-{round}"), plan.warm_up_megabytes)?;
        rounds.push(both);
        Ok(both.iter().map(|compaction| 1e3 / compaction.megabytes_per_cpu_second).sum())
    })?;
    Ok(Run { warm: compact_both(plan, "measured", plan.megabytes)?, cold: rounds[0], warm_up })
}

/// Writes a log, then changes its topic to a compacted one, and waits until everything except for the active segment is
/// compacted.
fn compact(plan: &CleanerPlan, broker: &Broker, topic: &str, value_bytes: usize, megabytes: u64) -> Result<Compaction> {
    let bootstrap = broker.bootstrap();
    let settings = |policy| [&TOPIC[..], &[("cleanup.policy", policy)]].concat();
    native::create_topic(&bootstrap, topic, 1, &settings("delete"))?;
    let records = megabytes * 1_000_000 / value_bytes as u64;
    load::produce_keyed(&bootstrap, topic, records, records / DUPLICATES, value_bytes)?;
    let partition = broker.partition_dir(topic, 0);
    let (written, active) = sealed_segments(&partition)?;

    let idle = broker.usage()?.cpu_seconds;
    std::thread::sleep(Duration::from_secs(plan.idle_seconds));
    let before = broker.usage()?;
    let idle_share = (before.cpu_seconds - idle) / plan.idle_seconds as f64;

    let start = Instant::now();
    native::set_topic_settings(&bootstrap, topic, &settings("compact"))?;
    let mut peak = before.resident_bytes;
    while first_dirty_offset(&broker.data_dir(), topic) != Some(active) {
        ensure!(start.elapsed() < TIMEOUT, "{topic} was not compacted within {TIMEOUT:?}");
        peak = peak.max(broker.usage()?.resident_bytes);
        std::thread::sleep(Duration::from_millis(10));
    }
    let cpu_seconds = broker.usage()?.cpu_seconds - before.cpu_seconds - idle_share * start.elapsed().as_secs_f64();
    let (left, _) = sealed_segments(&partition)?;
    ensure!(left < written / 2, "{left} of {written} bytes are left of {topic}");
    Ok(Compaction {
        megabytes_per_cpu_second: written as f64 / 1e6 / cpu_seconds,
        peak_megabytes: peak as f64 / 1e6,
        growth_megabytes: (peak - before.resident_bytes) as f64 / 1e6,
    })
}

/// The size of all segments of a partition but the last, and the base offset of the last one.
fn sealed_segments(partition: &Path) -> Result<(u64, u64)> {
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(partition)? {
        let entry = entry?;
        let name = entry.file_name().into_string().unwrap_or_default();
        if let Some(base_offset) = name.strip_suffix(".log") {
            segments.push((base_offset.parse()?, entry.metadata()?.len()));
        }
    }
    segments.sort_unstable();
    let (active, _) = segments.pop().unwrap_or_default();
    ensure!(!segments.is_empty(), "{} has no sealed segments", partition.display());
    Ok((segments.iter().map(|(_, bytes)| bytes).sum(), active))
}

/// Up to where partition 0 of a topic is compacted. Both brokers store this in the same file.
fn first_dirty_offset(data: &Path, topic: &str) -> Option<u64> {
    let checkpoint = std::fs::read_to_string(data.join("cleaner-offset-checkpoint")).ok()?;
    checkpoint.lines().find_map(|line| line.strip_prefix(topic)?.strip_prefix(" 0 ")?.parse().ok())
}
