// SPDX-License-Identifier: Apache-2.0
//! The series of requests and connections, and of the threads that serve them.
use std::time::{Duration, Instant};

use odradek_net::CloseReason;
use odradek_replication_tasks::metrics::{Histogram, HistogramCounts};
use odradek_wire::ErrorCode;
use tokio::runtime::RuntimeMetrics;

use super::text::Exposition;
use crate::metrics::{LabelledCounts, Metrics, PushCounters, TimedRequest};

/// Quantiles and the idle share cover at least this time, and twice as much if scrapes are frequent. Kafka's metrics have
/// two samples of this length too.
const WINDOW: Duration = Duration::from_secs(30);

/// Those of Kafka's histograms, as Strimzi's configuration of the JMX exporter writes them.
const QUANTILES: [(&str, f64); 6] =
    [("0.50", 0.5), ("0.75", 0.75), ("0.95", 0.95), ("0.98", 0.98), ("0.99", 0.99), ("0.999", 0.999)];

/// The names and descriptions of [`Reading::times`].
const TIMES: [(&str, &str); 3] = [
    ("kafka_network_requestmetrics_totaltimems", "Time of recent requests, in milliseconds"),
    ("kafka_network_requestmetrics_localtimems", "Time of recent requests without their waits, in milliseconds"),
    ("kafka_network_requestmetrics_remotetimems", "Time that recent requests have waited, in milliseconds"),
];

/// Counts since the start of the broker.
#[derive(Debug, Clone)]
struct Reading {
    at: Instant,
    /// The average of the threads that serve clients.
    busy: Duration,
    /// Total, local and remote times, each in the order of [`TimedRequest::WITH_WAITS`].
    times: [Vec<HistogramCounts>; 3],
}

/// Two earlier readings. Scrapes replace them, so an idle broker needs no timer.
#[derive(Debug)]
pub(super) struct RecentRequests {
    threads: RuntimeMetrics,
    older: Reading,
    newer: Reading,
}

impl Reading {
    fn new(metrics: &Metrics, threads: &RuntimeMetrics) -> Self {
        let (times, workers) = (&metrics.request_times, threads.num_workers());
        let busy: Duration = (0..workers).map(|worker| threads.worker_total_busy_duration(worker)).sum();
        let histograms: [&[Histogram]; 3] =
            [&times.total[..TimedRequest::WITH_WAITS.len()], &times.local, &times.remote];
        let times = histograms.map(|histograms| histograms.iter().map(Histogram::counts).collect());
        Self { at: Instant::now(), busy: busy / workers.max(1) as u32, times }
    }
}

impl RecentRequests {
    /// `threads` are those that serve clients.
    pub(super) fn new(metrics: &Metrics, threads: RuntimeMetrics) -> Self {
        let reading = Reading::new(metrics, &threads);
        Self { threads, older: reading.clone(), newer: reading }
    }

    /// The reading at the start of the window that ends with `now`.
    fn window_start(&mut self, now: &Reading) -> &Reading {
        if now.at.duration_since(self.newer.at) >= WINDOW {
            self.older = std::mem::replace(&mut self.newer, now.clone());
        }
        &self.older
    }
}

pub(super) fn write(text: &mut Exposition, metrics: &Metrics, recent: &mut RecentRequests) {
    let now = Reading::new(metrics, &recent.threads);
    write_recent(text, recent.window_start(&now), &now);
    let mut seconds = text.histogram("odradek_request_seconds", "Time of requests; of fetches without their waits");
    for request in TimedRequest::ALL {
        let counts = metrics.request_times.without_idle_waits(request).counts();
        seconds.histogram(&[("request", request.name())], &counts, Duration::from_secs(1));
    }
    let mut requests = text.counter("kafka_network_requestmetrics_requests_total", "Received requests");
    for (name, counter) in metrics.requests.values() {
        requests.series(&[("request", name)], counter.get());
    }
    let mut legacy = text.counter("odradek_legacy_produce_requests_total", "Produce requests with a version below 3");
    for (version, counter) in ["0", "1", "2"].into_iter().zip(&metrics.legacy_produce_requests) {
        legacy.series(&[("version", version)], counter.get());
    }
    text.gauge("odradek_waiting_produces", "Produce requests that wait until their records are committed")
        .value(metrics.waiting_produces.get());
    text.gauge("odradek_waiting_fetches", "Fetch requests that wait for records").value(metrics.waiting_fetches.get());
    text.counter("odradek_cold_fetches_total", "Fetch requests for records outside the page cache")
        .value(metrics.cold_fetches.get());
    let name = "kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total";
    text.counter(name, "Fetch sessions evicted from the cache").value(metrics.fetch_session_evictions.get());
    text.counter("odradek_authorization_failures_total", "Operations that ACLs denied")
        .value(metrics.authorization_failures.get());
    text.gauge("odradek_audit_output_blocked", "1 while the audit log cannot be written, so that changes are rejected")
        .value(metrics.audit.is_blocked.get());
    text.counter("odradek_audit_lost_events_total", "Events that the audit log has only counted as a gap")
        .value(metrics.audit.lost_events.get());
    text.counter(
        "odradek_audit_rejected_changes_total",
        "Requests that were rejected because they could not be logged",
    )
    .value(metrics.audit.rejected_changes.get());
    text.counter("odradek_schema_validation_refusals_total", "Batches with invalid records for validated topics")
        .value(metrics.schema_refusals.get());
    text.counter("odradek_schema_validation_read_failures_total", "Failed attempts to read _schemas")
        .value(metrics.schema_read_failures.get());
    let labelled = metrics.labelled_counts();
    write_refusals(text, &labelled);
    write_connections(text, &labelled);
    write_pushes(text, &metrics.pushed);
}

fn write_pushes(text: &mut Exposition, counters: &PushCounters) {
    text.counter("odradek_client_metrics_pushes_total", "Accepted pushes of client metrics")
        .value(counters.pushes.get());
    text.counter("odradek_client_metrics_forwarded_points_total", "Data points that the collector has accepted")
        .value(counters.forwarded.get());
    let mut dropped =
        text.counter("odradek_client_metrics_dropped_points_total", "Pushed data points that were dropped");
    for (reason, counter) in [
        ("invalid", &counters.invalid),
        ("series_limit", &counters.over_series_limit),
        ("queue_full", &counters.over_queue_limit),
        ("export_failed", &counters.export_failed),
    ] {
        dropped.series(&[("reason", reason)], counter.get());
    }
}

fn write_recent(text: &mut Exposition, start: &Reading, end: &Reading) {
    let window = end.at.duration_since(start.at).max(Duration::from_millis(1));
    // A thread reports its work when that ends, so the window may have some that is older.
    let idle = (1.0 - end.busy.saturating_sub(start.busy).div_duration_f64(window)).max(0.0);
    for name in [
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
    ] {
        text.gauge(name, "Idle share of the threads that serve clients, from 0 to 1").value(idle);
    }
    for ((name, help), (start, end)) in TIMES.into_iter().zip(start.times.iter().zip(&end.times)) {
        let mut family = text.gauge(name, help);
        for (request, (start, end)) in TimedRequest::WITH_WAITS.into_iter().zip(start.iter().zip(end)) {
            let counts = end.since(start);
            for (label, share) in QUANTILES {
                let millis = counts.quantile(share).as_micros() as f64 / 1e3;
                family.series(&[("request", request.name()), ("quantile", label)], millis);
            }
        }
    }
}

fn write_refusals(text: &mut Exposition, counts: &LabelledCounts) {
    let mut errors = text.counter("kafka_network_requestmetrics_errors_total", "Error codes in responses");
    for ((request, code), count) in &counts.errors {
        let error = ErrorCode::from_code(*code).map_or_else(|| code.to_string(), |error| error.name().to_owned());
        errors.series(&[("request", request), ("error", &error)], count);
    }
    let mut requests = text.counter("odradek_throttled_requests_total", "Requests of clients that exceeded a quota");
    for (quota, throttles) in &counts.throttles {
        requests.series(&[("quota", quota)], throttles.requests);
    }
    let help = "Time for which connections were throttled because of a quota";
    let mut time = text.counter("odradek_throttle_time_milliseconds_total", help);
    for (quota, throttles) in &counts.throttles {
        time.series(&[("quota", quota)], throttles.time_ms);
    }
}

fn write_connections(text: &mut Exposition, counts: &LabelledCounts) {
    let mut open = text.gauge("kafka_server_socket_server_metrics_connection_count", "Open connections");
    for (name, listener) in &counts.listeners {
        open.series(&[("listener", name)], listener.opened.saturating_sub(listener.closed));
    }
    let mut opened = text.counter("odradek_connections_opened_total", "Accepted connections");
    for (name, listener) in &counts.listeners {
        opened.series(&[("listener", name)], listener.opened);
    }
    let mut closed = text.counter("odradek_connections_closed_total", "Closed connections by reason");
    for reason in CloseReason::ALL {
        closed.series(&[("reason", reason.name())], counts.closed.get(&reason).unwrap_or(&0));
    }
    let help = "When the certificate of a listener expires, in seconds since 1970";
    let mut expiry = text.gauge("odradek_certificate_expiry_timestamp_seconds", help);
    for (name, listener) in &counts.listeners {
        if let Some(at) = listener.certificate_expiry {
            expiry.series(&[("listener", name)], at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collector::Format;

    #[tokio::test]
    async fn quantiles_and_the_idle_share_forget_what_is_older_than_two_windows() {
        let metrics = Metrics::new([]);
        let mut recent = RecentRequests::new(&metrics, tokio::runtime::Handle::current().metrics());
        let (started, busy_before) = (recent.older.at, recent.older.busy);
        metrics.request_times.observe(TimedRequest::Produce, Duration::from_millis(8), Duration::from_millis(6));
        let mut scrape_after = |seconds| {
            let (at, busy) = (started + Duration::from_secs(seconds), busy_before + Duration::from_secs(3));
            let now = Reading { at, busy, ..Reading::new(&metrics, &recent.threads) };
            let mut text = Exposition::new(Format::Prometheus);
            write_recent(&mut text, recent.window_start(&now), &now);
            let text = text.finish();
            let is_wanted =
                |line: &&str| line.contains(r#""Produce",quantile="0.50""#) || line.starts_with("kafka_server");
            text.lines().filter(is_wanted).map(|line| line.rsplit_once(' ').unwrap().1.to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(scrape_after(12), ["0.75", "8", "2", "6"]);
        assert_eq!(scrape_after(30), ["0.9", "8", "2", "6"]);
        assert_eq!(scrape_after(60), ["1", "0", "0", "0"]);
    }
}
