// SPDX-License-Identifier: Apache-2.0
//! The capture's own metrics, which are derived from the status of each table.

use std::fmt;

use odradek_capture_iceberg::Environment as _;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::memory::Memory;
use crate::status::{State, Status, TableStatus};
use crate::system::System;

/// The name, the help and the value of a metric with one series for each table.
type Series<T> = (&'static str, &'static str, fn(&TableStatus) -> T);

const COUNTERS: [Series<u64>; 6] = [
    ("odradek_capture_commits", "Commits of rows or of a new position.", |table| table.commits),
    ("odradek_capture_rows", "Committed rows.", |table| table.rows),
    ("odradek_capture_bad_records", "Records that could not be decoded.", |table| table.bad_records),
    ("odradek_capture_gaps", "How often records were deleted before they were read.", |table| table.gaps),
    ("odradek_capture_missed_offsets", "Offsets in these gaps.", |table| table.missed_offsets),
    ("odradek_capture_divergences", "How often a log has lost records that were read.", |table| table.divergences),
];

const GAUGES: [Series<Option<i64>>; 10] = [
    ("odradek_capture_waiting", "1 if the table waits for something that is unavailable.", |table| {
        Some((table.state == State::Waiting).into())
    }),
    ("odradek_capture_stopped", "1 if the table needs a person.", |table| Some((table.state == State::Stopped).into())),
    ("odradek_capture_maintenance_failed", "1 if the table's last maintenance has failed.", |table| {
        Some(table.maintenance_error.is_some().into())
    }),
    ("odradek_capture_lag_records", "Offsets of the topic behind the table's position.", |table| table.lag),
    ("odradek_capture_keys", "Keys with a row, in a table with the mode latest.", |table| {
        table.keys.map(u64::cast_signed)
    }),
    ("odradek_capture_last_commit_timestamp_seconds", "Unix time of the last commit.", |table| {
        table.last_commit_ms.map(|time_ms| time_ms / 1000)
    }),
    (
        "odradek_capture_commit_overdue_seconds",
        "How much longer than its interval a lag has lasted without a commit.",
        |table| Some(table.progress.commit_due_ms.map_or(0, |due_ms| (System.now_ms() - due_ms).max(0) / 1000)),
    ),
    ("odradek_capture_last_bad_record_timestamp_seconds", "Unix time of the last bad record, or 0.", |table| {
        Some(table.progress.bad_record_ms.unwrap_or(0) / 1000)
    }),
    ("odradek_capture_last_gap_timestamp_seconds", "Unix time of the last gap, or 0.", |table| {
        Some(table.progress.gap_ms.unwrap_or(0) / 1000)
    }),
    ("odradek_capture_last_divergence_timestamp_seconds", "Unix time of the last divergence, or 0.", |table| {
        Some(table.progress.divergence_ms.unwrap_or(0) / 1000)
    }),
];

pub(crate) fn registry(tables: Vec<Status>, memory: Memory) -> Registry {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Tables { tables, memory }));
    registry
}

#[derive(Debug)]
struct Tables {
    tables: Vec<Status>,
    memory: Memory,
}

impl Collector for Tables {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let tables: Vec<TableStatus> = self.tables.iter().map(Status::get).collect();
        for (name, help, value) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for table in &tables {
                let labels = [("topic", table.topic.as_str())];
                family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value(table), None)?;
            }
        }
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (table, value) in tables.iter().filter_map(|table| Some((table, value(table)?))) {
                family.encode_family(&[("topic", table.topic.as_str())])?.encode_gauge(&value)?;
            }
        }
        let (name, help) = ("odradek_capture_buffered_bytes", "Memory of the rows that are not in a file yet.");
        encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&(self.memory.used_bytes() as i64))
    }
}
