// SPDX-License-Identifier: Apache-2.0
//! The metrics that a broker updates while it serves requests. [`crate::collector`] gives the series their names.
//!
//! Looking up a series by its labels costs more than updating it, so hot paths keep a handle to their series, such as
//! one counter per API key.
mod request_times;

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_net::CloseReason;
use odradek_net::listener::ConnectionObserver;
use odradek_replication_tasks::metrics::{Histogram, ReplicaMetrics};
use odradek_wire::ApiKey;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

pub(crate) use self::request_times::{RequestTimes, TimedRequest};

/// Increments a gauge until it is dropped. Counts waiting requests, also if their connection is closed.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    /// Increments the gauge.
    pub fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Metrics of transactions on the way between partitions and their coordinators.
#[derive(Debug, Default)]
pub struct TransactionMetrics {
    /// How long partitions waited for the answer of a coordinator.
    pub check_time: Histogram,
    /// Refused batches or offsets.
    pub check_failures: Counter,
    /// Markers that wait for a leader or a retry.
    pub waiting_markers: Gauge,
}

/// Metrics of the share partitions that this broker leads.
#[derive(Debug, Default)]
pub struct ShareMetrics {
    pub expired_locks: Counter,
    pub dead_letters: Counter,
    /// Failed attempts to write a batch of dead letters.
    pub dead_letter_failures: Counter,
    pub fetches_at_range_limit: Counter,
}

/// Metrics of the audit log.
#[derive(Debug, Default)]
pub(crate) struct AuditMetrics {
    /// 1 while a write to the output takes longer than a change may wait.
    pub(crate) is_blocked: Gauge,
    pub(crate) lost_events: Counter,
    /// Requests that were not executed because their changes could not be logged.
    pub(crate) rejected_changes: Counter,
}

/// What has become of the metrics that clients push. All counters but the first one count data points.
#[derive(Debug, Default)]
pub(crate) struct PushCounters {
    pub(crate) pushes: Counter,
    pub(crate) forwarded: Counter,
    pub(crate) invalid: Counter,
    pub(crate) over_series_limit: Counter,
    pub(crate) over_queue_limit: Counter,
    pub(crate) export_failed: Counter,
}

/// The connections of a listener.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ListenerCounts {
    pub(crate) opened: u64,
    pub(crate) closed: u64,
    /// When its certificate expires, in seconds since 1970.
    pub(crate) certificate_expiry: Option<i64>,
}

/// The requests of clients that exceeded one kind of quota.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ThrottleCounts {
    pub(crate) requests: u64,
    pub(crate) time_ms: u64,
}

/// Counts of events that a successful request does not cause. Their keys come from the code or the configuration, never
/// from clients.
#[derive(Debug, Clone, Default)]
pub(crate) struct LabelledCounts {
    pub(crate) listeners: BTreeMap<String, ListenerCounts>,
    pub(crate) closed: BTreeMap<CloseReason, u64>,
    /// By the name of the API and the error code.
    pub(crate) errors: BTreeMap<(&'static str, i16), u64>,
    pub(crate) throttles: BTreeMap<&'static str, ThrottleCounts>,
}

/// All metrics of one broker.
#[derive(Debug, Default)]
pub struct Metrics {
    pub replicas: Arc<ReplicaMetrics>,
    pub transactions: TransactionMetrics,
    pub share: ShareMetrics,
    pub(crate) pushed: PushCounters,
    pub(crate) audit: AuditMetrics,
    /// The label and the number of requests, by API key.
    pub(crate) requests: BTreeMap<i16, (&'static str, Counter)>,
    pub(crate) request_times: RequestTimes,
    /// Requests with the versions 0 to 2 of Produce, by version.
    pub(crate) legacy_produce_requests: [Counter; 3],
    labelled: Mutex<LabelledCounts>,
    /// Fetch sessions that were evicted from the cache.
    pub fetch_session_evictions: Counter,
    /// Fetch requests that were read on a blocking thread.
    pub cold_fetches: Counter,
    /// Operations that ACLs denied.
    pub authorization_failures: Counter,
    /// Batches for topics that validate schemas which were refused for invalid records.
    pub schema_refusals: Counter,
    /// Failed attempts to read `_schemas` to its end.
    pub schema_read_failures: Counter,
    /// Leaders that this broker's controller has elected although they may lack committed records.
    pub unclean_elections: Counter,
    /// Waiting Fetch requests.
    pub waiting_fetches: Gauge,
    /// Waiting Produce requests.
    pub waiting_produces: Gauge,
}

impl Metrics {
    /// `api_keys` are the supported API keys and their labels.
    pub fn new(api_keys: impl IntoIterator<Item = (i16, &'static str)>) -> Self {
        let requests = api_keys.into_iter().map(|(key, name)| (key, (name, Counter::default()))).collect();
        Self { requests, ..Self::default() }
    }

    /// Counts a received request.
    pub fn request(&self, api_key: i16) {
        if let Some((_, counter)) = self.requests.get(&api_key) {
            counter.inc();
        }
    }

    /// Counts the error codes of a response, each with the number of its occurrences.
    pub(crate) fn errors(&self, key: ApiKey, counts: &[(i16, u32)]) {
        for (code, count) in counts {
            *self.labelled().errors.entry((key.name(), *code)).or_default() += u64::from(*count);
        }
    }

    /// Counts a request of a client that exceeded a quota.
    pub fn throttled(&self, quota: &'static str, time_ms: u64) {
        let mut labelled = self.labelled();
        let counts = labelled.throttles.entry(quota).or_default();
        counts.requests += 1;
        counts.time_ms += time_ms;
    }

    /// The certificate of a listener expires at this time, in seconds since 1970.
    pub fn certificate_expires(&self, listener: &str, at: i64) {
        self.labelled().listeners.entry(listener.to_owned()).or_default().certificate_expiry = Some(at);
    }

    /// A copy, so that requests do not wait while the series are written.
    pub(crate) fn labelled_counts(&self) -> LabelledCounts {
        self.labelled().clone()
    }

    fn labelled(&self) -> MutexGuard<'_, LabelledCounts> {
        self.labelled.lock()
    }
}

impl ConnectionObserver for Metrics {
    fn opened(&self, listener: &str) {
        self.labelled().listeners.entry(listener.to_owned()).or_default().opened += 1;
    }

    fn closed(&self, listener: &str, reason: CloseReason) {
        let mut labelled = self.labelled();
        labelled.listeners.entry(listener.to_owned()).or_default().closed += 1;
        *labelled.closed.entry(reason).or_default() += 1;
    }
}
