// SPDX-License-Identifier: Apache-2.0
//! The metrics of the scrubber and of repairs.
use prometheus_client::metrics::counter::Counter;

/// Counters of the scrubber and of repairs.
#[derive(Debug, Default)]
pub struct RepairMetrics {
    /// Complete rounds of the scrubber over all logs.
    pub scrubber_rounds: Counter,
    /// Bytes that the scrubber has verified.
    pub scrubber_bytes: Counter,
    /// Damaged replicas that have become intact again.
    pub repairs: Counter,
    /// Bytes of damaged batches that were replaced by batches of other replicas, without copies of whole logs.
    pub repaired_bytes: Counter,
}
