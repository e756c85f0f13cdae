// SPDX-License-Identifier: Apache-2.0
//! Counts the requests that a store receives for thousands of tiered partitions that no client uses.

use super::TieredPlan;
use super::servers::{Route, Servers, TIERED, names_snapshot_or_probe, wait_until_uploaded};
use crate::figures::{Goal, Measure};
use crate::raw::batch::{Batch, Codec};
use crate::raw::topic::Topic;
use crate::say;
use anyhow::{Result, ensure};
use std::time::Duration;

const TOPICS: i32 = 10;
/// With the defaults, these tasks would not run at all in a window of seconds.
const INTERVALS: &[(&str, &str)] = &[
    ("log.retention.check.interval.ms", "1000"),
    ("remote.log.upload.interval.ms", "1000"),
    ("remote.log.probe.interval.ms", "1000"),
    ("remote.log.snapshot.interval.ms", "1000"),
    ("remote.log.delete.delay.ms", "2000"),
];
/// The bucket manager's first round is its daily listing. It counts as finished after this time without a request for
/// a partition.
const QUIET_DURATION: Duration = Duration::from_secs(3);
/// If the requests have not ceased after this number of waits, the window begins anyway and counts them.
const MAX_QUIET_WAITS: usize = 10;

#[derive(Debug)]
struct Run {
    partition_requests: usize,
    other_requests: usize,
    cpu_percent: f64,
}

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let (partitions, seconds) = if plan.quick { (100, 3) } else { (10_000, 15) };
    let window = Duration::from_secs(seconds);
    let runs = [Servers::run(1, Route::ThroughProxy, INTERVALS, |servers| run(servers, partitions, window))?];
    let intervals: Vec<String> = INTERVALS.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let settings = format!(
        "one broker; each partition has one object in MinIO; a proxy counts the requests during {seconds} s; {}",
        intervals.join(" ")
    );
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(format!("{partitions} idle tiered partitions: {name}"), unit).of(&runs, &[], figure)
    };
    let measures = vec![
        measure("requests for them", "requests", |run| run.partition_requests as f64).with_goal(Goal::EveryAtMost(0.0)),
        measure("requests for snapshots and probes", "requests", |run| run.other_requests as f64),
        measure("CPU, with a snapshot each second", "% of a core", |run| run.cpu_percent),
    ];
    Ok((vec![settings], measures))
}

fn run(servers: &Servers, partitions: i32, window: Duration) -> Result<Run> {
    let (batch, mut topics) = (Batch::new(1, 100, Codec::None)?, Vec::new());
    for number in 0..TOPICS {
        let topic = Topic::create(&servers.brokers, format!("idle{number}"), partitions / TOPICS, &[TIERED])?;
        topic.start_producer(0..partitions / TOPICS, &batch)?;
        topics.push(topic);
    }
    topics.iter().try_for_each(|topic| wait_until_uploaded(topic, 1))?;
    for _ in 0..MAX_QUIET_WAITS {
        if requests_during(servers, QUIET_DURATION).0.is_empty() {
            break;
        }
    }
    let cpu_before = servers.brokers.cpu_seconds()?;
    let (for_partitions, others) = requests_during(servers, window);
    let cpu_percent = (servers.brokers.cpu_seconds()? - cpu_before) * 100.0 / window.as_secs_f64();
    for line in for_partitions.iter().take(5) {
        say(&format!("a request for an idle partition: {line}"));
    }
    for prefix in ["snapshots", "probes"] {
        let has_upload = others.iter().any(|line| line.starts_with("PUT ") && line.contains(prefix));
        ensure!(has_upload, "the broker has uploaded no {prefix} within {window:?}");
    }
    let objects = servers.object_sizes()?.len();
    ensure!(objects >= partitions as usize, "the store has only {objects} objects for {partitions} partitions");
    Ok(Run { partition_requests: for_partitions.len(), other_requests: others.len(), cpu_percent })
}

/// Waits, and returns the requests of that time: those for partitions, and the others.
pub(super) fn requests_during(servers: &Servers, duration: Duration) -> (Vec<String>, Vec<String>) {
    servers.proxy.take_request_lines();
    std::thread::sleep(duration);
    servers.proxy.take_request_lines().into_iter().partition(|line| is_for_partitions(line))
}

/// Old snapshots are deleted by a POST with the keys in its body. The final listing shows that no partition lost its object.
fn is_for_partitions(request_line: &str) -> bool {
    !names_snapshot_or_probe(request_line) && !request_line.starts_with("POST ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_of_the_whole_cluster_counts_as_a_request_for_partitions() {
        for line in ["GET /records?list-type=2&prefix=c%2F", "GET /records/c/0a/0/1/0-1"] {
            assert!(is_for_partitions(line), "{line}");
        }
        for line in
            ["GET /records?list-type=2&prefix=c%2Fsnapshots%2F", "PUT /records/c/probes/0", "POST /records?delete"]
        {
            assert!(!is_for_partitions(line), "{line}");
        }
    }
}
