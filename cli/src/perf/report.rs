// SPDX-License-Identifier: Apache-2.0
//! The results of `odradek perf`, as JSON and as a table.
use std::time::Instant;

use clap::ValueEnum;
use odradek_admin::overview::grouped_digits;
use odradek_model::TopicName;
use odradek_wire::messages::MetadataResponseTopic;
use serde::Serialize;

use super::Arguments;
use super::tally::Tally;
use crate::output::{self, count, or_dash, size};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Test {
    /// Write as fast as possible, or at --rate.
    Produce,
    /// Read what the test produce has written, or else the whole --topic.
    Consume,
    /// Write at a fixed rate, and measure the time until the acknowledgement and until a consumer has the record.
    Latency,
}

impl Test {
    pub(super) fn name(self) -> String {
        name_of(&self)
    }
}

/// The word that selects a value on the command line.
fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|possible| possible.get_name().to_owned())
}

/// The conditions of the tests.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Setup {
    topic: String,
    partitions: usize,
    replicas: usize,
    clients: u8,
    /// Is missing if no test writes.
    #[serde(flatten)]
    writes: Option<WriteSetup>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct WriteSetup {
    record_size: u64,
    acks: String,
    compression: String,
    /// The value of `--rate`.
    rate: Option<u32>,
}

impl Setup {
    pub(super) fn new(arguments: &Arguments, topic: &TopicName, found: &MetadataResponseTopic) -> Self {
        Self {
            topic: topic.to_string(),
            partitions: found.partitions.len(),
            replicas: found.partitions.first().map_or(0, |partition| partition.replica_nodes.len()),
            clients: arguments.clients,
            writes: arguments.writes().then(|| WriteSetup {
                record_size: arguments.record_size,
                acks: name_of(&arguments.acks),
                compression: name_of(&arguments.compression),
                rate: arguments.rate,
            }),
        }
    }
}

/// What the producers or the consumers of a test have achieved.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Measurement {
    records: u64,
    bytes: u64,
    seconds: f64,
    records_per_second: f64,
    bytes_per_second: f64,
    latency_ms: Option<Latencies>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Latencies {
    p50: f64,
    p95: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

impl Measurement {
    /// `None` if no record was counted.
    pub(super) fn of(tally: &Tally, start: Instant) -> Option<Self> {
        let seconds = tally.elapsed(start).as_secs_f64();
        let at = |thousandths| Some(tally.latencies.quantile(thousandths)?.as_micros() as f64 / 1000.0);
        let latencies =
            || Some(Latencies { p50: at(500)?, p95: at(950)?, p99: at(990)?, p999: at(999)?, max: at(1000)? });
        (seconds > 0.0).then(|| Self {
            records: tally.records,
            bytes: tally.bytes,
            seconds,
            records_per_second: (tally.records as f64 / seconds).round(),
            bytes_per_second: (tally.bytes as f64 / seconds).round(),
            latency_ms: latencies(),
        })
    }

    fn row(&self, name: &str) -> [String; 9] {
        let latency = |choose: fn(Latencies) -> f64| or_dash(self.latency_ms.map(choose).map(milliseconds));
        [
            name.to_owned(),
            grouped_digits(self.records as i64),
            grouped_digits(self.records_per_second as i64),
            format!("{}/s", size(self.bytes_per_second as i64)),
            latency(|all| all.p50),
            latency(|all| all.p95),
            latency(|all| all.p99),
            latency(|all| all.p999),
            latency(|all| all.max),
        ]
    }
}

/// With no more digits than the histogram knows.
fn milliseconds(ms: f64) -> String {
    let decimals = usize::from(ms < 10.0) + usize::from(ms < 100.0);
    format!("{ms:.decimals$} ms")
}

/// Each measurement is null if its test has not run, or has counted no record.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    #[serde(flatten)]
    setup: Setup,
    produce: Option<Measurement>,
    consume: Option<Measurement>,
    /// The producers of the latency test.
    acknowledgement: Option<Measurement>,
    /// The consumers of the latency test.
    end_to_end: Option<Measurement>,
    pub(super) interrupted: bool,
    pub(super) notes: Vec<String>,
    pub(super) errors: Vec<String>,
}

impl Report {
    pub(super) fn new(setup: Setup) -> Self {
        let (notes, errors) = Default::default();
        Self {
            setup,
            produce: None,
            consume: None,
            acknowledgement: None,
            end_to_end: None,
            interrupted: false,
            notes,
            errors,
        }
    }

    pub(super) fn add(&mut self, test: Test, written: Option<Measurement>, read: Option<Measurement>) {
        match test {
            Test::Produce => self.produce = written,
            Test::Consume => self.consume = read,
            Test::Latency => (self.acknowledgement, self.end_to_end) = (written, read),
        }
    }

    pub(super) fn text(&self) -> String {
        let Setup { topic, partitions, replicas, clients, writes } = &self.setup;
        let (partitions, replicas) = (count(*partitions, "partition"), count(*replicas, "replica"));
        let records = writes.as_ref().map_or_default(|WriteSetup { record_size, acks, compression, .. }| {
            format!("Records of {}, acks {acks}, compression {compression}\n", size(*record_size as i64))
        });
        let rows = [
            ("produce", &self.produce),
            ("consume", &self.consume),
            ("latency: acknowledgement", &self.acknowledgement),
            ("latency: end to end", &self.end_to_end),
        ];
        let rows: Vec<_> = rows.iter().filter_map(|(name, measured)| Some(measured.as_ref()?.row(name))).collect();
        let header = ["TEST", "RECORDS", "RECORDS/S", "THROUGHPUT", "P50", "P95", "P99", "P99.9", "MAX"];
        let table = if rows.is_empty() { "No record was measured.\n".to_owned() } else { output::table(header, rows) };
        let mut notes = self.notes.clone();
        if self.produce.is_some() && writes.as_ref().is_some_and(|writes| writes.rate.is_none()) {
            notes.push(
                "Without --rate, the latencies of the produce test are mostly time in the client's queue.".into(),
            );
        }
        notes.extend(self.interrupted.then(|| "The tests were interrupted, so the results are incomplete.".to_owned()));
        let clients = count(usize::from(*clients), "client");
        format!(
            "Topic {topic} with {partitions} and {replicas}; {clients}\n{records}\n{table}{}",
            output::notes(&notes)
        )
    }
}
