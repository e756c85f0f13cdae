// SPDX-License-Identifier: Apache-2.0
//! The table of workloads: their requests, their figures and their goals.

use crate::figures::Goal;
use crate::raw::batch::Codec;
use crate::raw::producers::Pace;
use std::ops::Range;
use std::time::Duration;

/// What the goal of a workload is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Figure {
    /// Microseconds of all brokers for each partition of a request.
    CpuPerBatch,
    /// Seconds of all brokers for 10^9 bytes of uncompressed values.
    CpuPerGigabyte,
    /// Requests a second.
    Throughput,
    /// The 99th percentile, in milliseconds.
    Latency,
}

/// Produce requests to one topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    /// Its name in `--workloads`, and the key of its measure.
    pub(super) key: &'static str,
    pub(super) name: &'static str,
    /// Each broker has a replica of each partition.
    pub(super) brokers: usize,
    pub(super) partitions: i32,
    pub(super) connections: usize,
    pub(super) pace: Pace,
    /// Records of a batch.
    pub(super) records: usize,
    pub(super) value_bytes: usize,
    pub(super) codec: Codec,
    /// Odradek has `flush.messages=1`. Apache Kafka never has.
    pub(super) flushes: bool,
    pub(super) figure: Figure,
    pub(super) goal: Option<Goal>,
}

impl Workload {
    /// A single connection writes to all partitions with each request. Of several, each has one partition.
    pub(super) fn partitions_of(&self, connection: usize) -> Range<i32> {
        let first = connection as i32 % self.partitions;
        first..if self.connections == 1 { self.partitions } else { first + 1 }
    }

    pub(super) fn batches_per_request(&self) -> usize {
        self.partitions_of(0).len()
    }

    pub(super) fn describe(&self) -> String {
        let Self { key, partitions, connections, records, value_bytes, .. } = self;
        let pace = match self.pace {
            Pace::InFlight(requests) => format!("{requests} in flight"),
            Pace::Every(interval) => format!("a request every {interval:?} (open loop)"),
        };
        format!(
            "`{key}`: batches of {records} × {value_bytes} B; partitions: {partitions}; connections: {connections} with {pace}"
        )
    }
}

const SMALL: Workload = Workload {
    key: "small-1",
    name: "one record of 100 B a request",
    brokers: 1,
    partitions: 1,
    connections: 1,
    pace: Pace::InFlight(1),
    records: 1,
    value_bytes: 100,
    codec: Codec::None,
    flushes: false,
    figure: Figure::CpuPerBatch,
    goal: Some(Goal::MedianAtMostOfFloor(1.4)),
};
const WIDE: Workload =
    Workload { key: "wide-1", name: "150 partitions a request", partitions: 150, goal: None, ..SMALL };
/// Full batches of `batch.size=65536`, with the default of `max.in.flight.requests.per.connection`.
const LARGE: Workload = Workload {
    key: "large-1",
    name: "large batches",
    pace: Pace::InFlight(5),
    records: 62,
    value_bytes: 1_024,
    figure: Figure::CpuPerGigabyte,
    goal: Some(Goal::MedianAtMostOfFloor(1.3)),
    ..SMALL
};
const RECORDS: Workload = Workload { records: 600, value_bytes: 100, ..LARGE };

/// In the order in which they run. Neighbours with the same number of brokers share them.
pub(super) const ALL: [Workload; 12] = [
    SMALL,
    WIDE,
    Workload {
        key: "connections-p99",
        name: "1,000 connections with 10 records a second each",
        partitions: 10,
        connections: 1_000,
        pace: Pace::Every(Duration::from_millis(100)),
        figure: Figure::Latency,
        goal: Some(Goal::MedianAtMostOfKafka(0.25)),
        ..SMALL
    },
    LARGE,
    Workload { key: "records", name: "batches of 100 B records", goal: None, ..RECORDS },
    Workload { key: "lz4", name: "batches of 100 B records with lz4", codec: Codec::Lz4, goal: None, ..RECORDS },
    Workload { key: "zstd", name: "batches of 100 B records with zstd", codec: Codec::Zstd, ..RECORDS },
    Workload { key: "gzip", name: "batches of 100 B records with gzip", codec: Codec::Gzip, ..RECORDS },
    Workload { key: "small-3", brokers: 3, goal: Some(Goal::MedianAtMostOfKafka(0.22)), ..SMALL },
    Workload { key: "wide-3", brokers: 3, goal: Some(Goal::MedianAtMostOfKafka(0.25)), ..WIDE },
    Workload {
        key: "flush",
        name: "32 producers, `flush.messages=1` (Apache Kafka without fsync)",
        brokers: 3,
        connections: 32,
        value_bytes: 1_024,
        flushes: true,
        figure: Figure::Throughput,
        goal: None,
        ..SMALL
    },
    Workload { key: "large-3", brokers: 3, goal: Some(Goal::MedianAtMostOfFloor(1.4)), ..LARGE },
];
