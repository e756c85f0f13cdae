// SPDX-License-Identifier: Apache-2.0
//! Selects the figures of the README and of docs/performance.md, and states their conditions. Pure functions.

use super::chart::{Chart, Row};
use crate::machine::Machine;
use crate::report::Report;
use std::collections::BTreeSet;

const PRODUCTION: Row = ("production", "Production: TLS, three groups", "CPU, with three replicas, ACLs and lz4");
const SMALL: Row = ("small-3", "Small requests, three replicas", "CPU for a request with one record of 100 B");
const LARGE: Row = ("large-3", "Large batches, three replicas", "CPU, records of 1 KB");
const CONSUME: Row = ("consume", "Reading", "CPU, records of 1 KB from the page cache");
const CONNECTIONS: Row =
    ("connections-p99", "Latency with 1,000 connections", "99th percentile, 10 records a second each");
const FAILOVER: Row = ("failover", "A leader is killed", "pause of writes, client with quick retries");
const START: Row = ("start", "Start", "until the first acknowledged record");
const MEMORY: Row = ("idle-memory", "Memory of an idle broker", "resident; Kafka with a heap of 1 GiB");

pub(super) const OVERVIEW: Chart = Chart {
    file: "bench-overview.svg",
    title: "Odradek and Apache Kafka on the same machine",
    rows: &[PRODUCTION, SMALL, LARGE, CONSUME, CONNECTIONS, FAILOVER, START, MEMORY],
};

pub(super) const CPU: Chart = Chart {
    file: "bench-cpu.svg",
    title: "Processor time of all brokers",
    rows: &[
        PRODUCTION,
        ("small-1", "Small requests, one broker", SMALL.2),
        SMALL,
        ("wide-1", "Wide requests, one broker", "CPU for each of their 150 partitions"),
        ("wide-3", "Wide requests, three replicas", "CPU for each of their 150 partitions"),
        ("large-1", "Large batches, one broker", LARGE.2),
        LARGE,
        ("records", "Batches of small records", "CPU of one broker, records of 100 B"),
        ("lz4", "Batches with lz4", "CPU of one broker"),
        ("zstd", "Batches with zstd", "CPU of one broker"),
        ("gzip", "Batches with gzip", "CPU of one broker"),
        CONSUME,
        ("idle-replicas", "9,000 idle replicas", "CPU of three brokers"),
    ],
};

pub(super) const BEHAVIOUR: Chart = Chart {
    file: "bench-behaviour.svg",
    title: "Latency, failures and size",
    rows: &[
        ("production-p99", "Production: write to read", "99th percentile, TLS and three replicas"),
        ("lagging-p99", "Beside a reader from the disk", "99th percentile of the producers"),
        CONNECTIONS,
        ("replication-p99", "Latency with three replicas", "99th percentile, 1,000 records a second"),
        ("overload-p99", "Latency under overload", "99th percentile, beside 60 busy producers"),
        ("spinning-p99", "The same, with librdkafka", "60 idempotent producers"),
        ("flush", "Odradek with fsync, Kafka without", "requests, three replicas; longer is better"),
        FAILOVER,
        ("creation", "10,000 new partitions", "created and written, three replicas"),
        START,
        MEMORY,
    ],
};

/// The block of the README.
pub(super) fn overview(report: &Report) -> Option<String> {
    Some(format!("{}\n\n{}", OVERVIEW.link(report, "docs/images")?, conditions(report, &[OVERVIEW])?))
}

/// Joins the different texts.
fn distinct(texts: impl Iterator<Item = String>, separator: &str) -> String {
    Vec::from_iter(texts.collect::<BTreeSet<_>>()).join(separator)
}

/// When and where the figures of these charts were measured, and how Apache Kafka was warmed.
pub(super) fn conditions(report: &Report, charts: &[Chart]) -> Option<String> {
    let shown: Vec<_> = charts.iter().flat_map(|chart| chart.rows).filter_map(|row| report.find(row.0)).collect();
    let list = |text: fn(&Machine) -> String| distinct(shown.iter().map(|(part, _)| text(&part.machine)), " and ");
    let mut lines = vec![format!(
        "Medians of {}, on {}, beside {}.",
        list(|machine| machine.date.clone()),
        list(|machine| format!("{} cores ({})", machine.processors, machine.processor)),
        list(|machine| format!("Apache Kafka {} on Java {}", machine.kafka, machine.java)),
    )];
    let seconds = || shown.iter().flat_map(|(_, measure)| measure.kafka_warm_ups.seconds.iter().copied());
    if let Some((shortest, longest)) = seconds().reduce(f64::min).zip(seconds().reduce(f64::max)) {
        let has_unstable = shown.iter().any(|(_, measure)| measure.kafka_warm_ups.unstable > 0);
        lines.push(format!(
            "Kafka first ran each load for {shortest:.0} to {longest:.0} s, until its CPU had stopped falling, except in rows that \
             say \"not warmed\"{}. \"Cold\" is the first round of that.",
            if has_unstable { " or \"not stable\"" } else { "" }
        ));
    }
    lines.push(distinct(shown.iter().flat_map(|(part, _)| part.warnings()), " "));
    (!shown.is_empty()).then(|| lines.join("\n").trim_end().to_owned())
}

/// The number of goals that are met, and a table of all others.
pub(super) fn missed_goals(report: &Report) -> Option<String> {
    let goals: Vec<_> =
        report.measures().flat_map(|measure| measure.goals.iter().map(move |goal| (measure, *goal))).collect();
    let missed = goals.iter().filter(|(measure, goal)| !measure.meets(*goal)).map(|(measure, goal)| {
        let reached = measure.describe_reached(*goal).unwrap_or_else(|| "not measured".to_owned());
        format!("\n| {} | {} | {reached} |", measure.name, measure.describe(*goal))
    });
    let rows: Vec<String> = missed.collect();
    let head = if rows.is_empty() { "" } else { "\n\n| not met | goal | measured |\n|--|--|--|" };
    let (all, met) = (goals.len(), goals.len() - rows.len());
    (all > 0).then(|| format!("The saved results meet {met} of their {all} goals.{head}{}", rows.concat()))
}
