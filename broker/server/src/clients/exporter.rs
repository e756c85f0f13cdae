// SPDX-License-Identifier: Apache-2.0
//! Forwards the metrics of clients to a collector, with OTLP over HTTP.
//!
//! A push only adds to a bounded queue, which one task empties. So a slow collector loses data points, but never delays a
//! client. Nothing is sent twice, because the next push brings newer values anyway.
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_client_metrics::{ExportBatch, ExportQueue, Report, Sender, SeriesLimit};
use odradek_disk::Disk;
use odradek_http::header::CONTENT_TYPE;
use odradek_http::{HttpClient, Request, StatusCode, Uri};
use odradek_model::{Account, MonotonicTime};
use odradek_net::authorities::{SYSTEM_AUTHORITIES, trusting_file};
use odradek_platform::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::metrics::Metrics;

/// The default of OpenTelemetry's own exporters.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after each export, in which pushes gather into batches. It is also the back-off after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// A response contains at most an error message.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// A collector can be down for hours.
const WARNING_INTERVAL_MS: i64 = 60_000;

type ExportError = Box<dyn Error + Send + Sync>;

/// The queue to the collector.
#[derive(Debug)]
pub struct Exporter {
    /// `None` if nothing is forwarded.
    endpoint: Mutex<Option<Arc<str>>>,
    series: Mutex<SeriesLimit>,
    queue: Mutex<ExportQueue>,
    queued: Notify,
    last_warning: Mutex<Option<MonotonicTime>>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

impl Exporter {
    pub(super) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Self {
        Self {
            endpoint: Mutex::default(),
            series: Mutex::default(),
            queue: Mutex::default(),
            queued: Notify::new(),
            last_warning: Mutex::default(),
            clock,
            metrics,
        }
    }

    /// An empty URL ends the forwarding.
    pub(super) fn set_endpoint(&self, url: &str) {
        *self.endpoint.lock() = (!url.is_empty()).then(|| Arc::from(url));
    }

    /// Queues as much of a report as the account's allowances permit. Returns the number of bytes that it has encoded.
    pub(super) fn offer(&self, mut report: Report, account: &Account, sender: &Sender) -> usize {
        if self.endpoint.lock().is_none() {
            return 0;
        }
        let pushed = report.points();
        self.series.lock().apply(&mut report, account, sender, self.clock.monotonic());
        let points = report.points();
        self.metrics.pushed.over_series_limit.inc_by((pushed - points) as u64);
        if points == 0 {
            return 0;
        }
        let body = report.encode(sender, self.clock.now_ms());
        let encoded = body.len();
        if self.queue.lock().offer(account, ExportBatch { body, points }) {
            self.queued.notify_one();
        } else {
            self.metrics.pushed.over_queue_limit.inc_by(points as u64);
        }
        encoded
    }

    /// Sends what is queued, until `stopping`. The system's certificate authorities are read from `disk`.
    pub async fn run(self: Arc<Self>, disk: Arc<dyn Disk>, stopping: CancellationToken) {
        let exports = async {
            let mut collector = Collector { disk, endpoint: Arc::default(), client: None };
            loop {
                self.queued.notified().await;
                Box::pin(self.export(&mut collector)).await;
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = stopping.cancelled() => {}
            () = exports => {}
        }
    }

    async fn export(&self, collector: &mut Collector) {
        let batches = self.queue.lock().take_all();
        let endpoint = self.endpoint.lock().clone();
        let Some(endpoint) = endpoint else { return };
        if collector.endpoint != endpoint {
            collector.endpoint = endpoint;
            collector.client = None;
        }
        let mut failed: usize = batches.iter().map(|batch| batch.points).sum();
        for ExportBatch { body, points } in batches {
            match collector.post(body).await {
                Ok(status) if status.is_success() => {
                    failed -= points;
                    self.metrics.pushed.forwarded.inc_by(points as u64);
                }
                // The cause may be in this account's batch, so the others are still sent.
                Ok(status) => self.warn(&format!("the collector has responded with the status {status}")),
                Err(error) => {
                    self.warn(&error.to_string());
                    break;
                }
            }
        }
        self.metrics.pushed.export_failed.inc_by(failed as u64);
    }

    fn warn(&self, error: &str) {
        let (now, mut last) = (self.clock.monotonic(), self.last_warning.lock());
        if last.is_none_or(|last| now.millis_since(last) >= WARNING_INTERVAL_MS) {
            *last = Some(now);
            tracing::warn!(
                error,
                "cannot forward client metrics; dropping them, and not logging this again for a minute"
            );
        }
    }
}

/// The server at `client.metrics.otlp.endpoint`.
struct Collector {
    disk: Arc<dyn Disk>,
    endpoint: Arc<str>,
    /// Dropped after a failure, so that the next request reads the authorities again.
    client: Option<HttpClient>,
}

impl Collector {
    async fn post(&mut self, body: Vec<u8>) -> Result<StatusCode, ExportError> {
        let mut url: Uri = self.endpoint.parse()?;
        if url.path() == "/" && url.query().is_none() {
            url = format!("{}/v1/metrics", self.endpoint.trim_end_matches('/')).parse()?;
        }
        let client = match self.client.take() {
            Some(client) => client,
            None if url.scheme_str() == Some("https") => {
                let advice = "install the system's authorities, or use http";
                let tls = trusting_file(&self.disk, Path::new(SYSTEM_AUTHORITIES), advice).await?;
                HttpClient::external(Some(tls), REQUEST_TIMEOUT)
            }
            None => HttpClient::external(None, REQUEST_TIMEOUT),
        };
        let request = Request::post(url).header(CONTENT_TYPE, "application/x-protobuf").body(Bytes::from(body))?;
        let status = client.send(request, MAX_RESPONSE_BYTES).await?.status();
        self.client = Some(client);
        Ok(status)
    }
}
