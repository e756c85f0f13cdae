// SPDX-License-Identifier: Apache-2.0
//! Metrics of the log cleaner.
use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// The series of the log cleaner.
#[derive(Debug, Default)]
pub struct LogCleanerMetrics {
    /// Dirty part of the dirtiest log, in percent.
    pub max_dirty_percent: Gauge,
    /// Logs whose compaction has failed and waits for a retry.
    pub uncleanable_partitions: Gauge,
    /// Logs that keep expired tombstones or transaction markers until all replicas are in sync.
    pub held_partitions: Gauge,
    /// Unix time in seconds when the cleaner last looked for dirty logs.
    pub last_run: Gauge,
    /// Duration of the last pass.
    pub last_pass_seconds: Gauge<f64, AtomicU64>,
    /// Complete passes.
    pub passes: Counter,
    /// Failed passes.
    pub failures: Counter,
    /// Bytes read from logs.
    pub read_bytes: Counter,
    /// Bytes in cleaned segments.
    pub written_bytes: Counter,
}
