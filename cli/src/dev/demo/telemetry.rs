// SPDX-License-Identifier: Apache-2.0
//! Lets the programs of the demo push what they have measured (KIP-714), under the names that Java's clients use. Our own
//! client pushes no metrics, so the list of clients would otherwise have no figures.
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use odradek_client::{Client, ClientConfig};
use odradek_wire::messages::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::COMMIT_INTERVAL;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The kind of client, which determines the names of its metrics.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Producer,
    Consumer,
    Worker,
}

/// What a program has measured since its last push.
#[derive(Default)]
struct Measured {
    requests: u32,
    total_latency: Duration,
    max_latency: Duration,
    records: usize,
    errors: usize,
    lag: Option<i64>,
}

/// The measurements of one program.
pub(super) struct Telemetry {
    /// Has the program's client id, so that brokers list this connection with the program's other ones.
    config: ClientConfig,
    role: Role,
    measured: Mutex<Measured>,
}

impl Telemetry {
    pub(super) fn new(config: ClientConfig, role: Role) -> Self {
        Self { config, role, measured: Mutex::default() }
    }

    /// Counts a request that has just ended.
    pub(super) fn count_request(&self, begun: Instant, records: usize) {
        let (mut measured, latency) = (self.measured.lock(), begun.elapsed());
        measured.requests += 1;
        measured.total_latency += latency;
        measured.max_latency = measured.max_latency.max(latency);
        measured.records += records;
    }

    pub(super) fn count_error(&self) {
        self.measured.lock().errors += 1;
    }

    /// Sets the lag of a consumer's worst partition.
    pub(super) fn set_lag(&self, lag: i64) {
        self.measured.lock().lag = Some(lag);
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        while let Err(error) = self.push_metrics().await {
            tracing::debug!(%error, "the demo cannot push client metrics; retrying");
            sleep(COMMIT_INTERVAL).await;
        }
    }

    async fn push_metrics(&self) -> Result<()> {
        let mut client = Client::connect(self.config.clone()).await?;
        let broker = client.brokers().next().context("no broker is running")?;
        let subscribe = |_| GetTelemetrySubscriptionsRequest::default();
        let subscription = client.call_broker(broker, REQUEST_TIMEOUT, subscribe).await?;
        ensure!(subscription.error_code == 0, "the subscription was rejected with error {}", subscription.error_code);
        let interval = Duration::from_millis(subscription.push_interval_ms.unsigned_abs().into());
        *self.measured.lock() = Measured::default();
        let mut since = Instant::now();
        loop {
            sleep(interval).await;
            let request = PushTelemetryRequest {
                client_instance_id: subscription.client_instance_id,
                subscription_id: subscription.subscription_id,
                metrics: self.take_payload(std::mem::replace(&mut since, Instant::now()).elapsed()).into(),
                ..PushTelemetryRequest::default()
            };
            let response = client.call_broker(broker, REQUEST_TIMEOUT, |_| request.clone()).await?;
            ensure!(response.error_code == 0, "the push was rejected with error {}", response.error_code);
        }
    }

    fn take_payload(&self, interval: Duration) -> Vec<u8> {
        let measured = std::mem::take(&mut *self.measured.lock());
        let (prefix, latency, rate) = match self.role {
            Role::Producer => ("producer", "request.latency", "record.send.rate"),
            Role::Consumer => ("consumer.fetch.manager", "fetch.latency", "records.consumed.rate"),
            Role::Worker => ("consumer.share.fetch.manager", "fetch.latency", "records.consumed.rate"),
        };
        let per_second = |count: usize| count as f64 / interval.as_secs_f64();
        let milliseconds = |time: Duration| time.as_secs_f64() * 1000.0;
        let average = measured.total_latency.checked_div(measured.requests);
        let metrics = [
            (format!("{latency}.avg"), average.map(milliseconds)),
            (format!("{latency}.max"), average.map(|_| milliseconds(measured.max_latency))),
            (rate.to_owned(), Some(per_second(measured.records))),
            ("record.error.rate".to_owned(), matches!(self.role, Role::Producer).then(|| per_second(measured.errors))),
            ("records.lag.max".to_owned(), measured.lag.map(|lag| lag as f64)),
        ];
        let encode =
            |(name, value): (String, Option<f64>)| Some(gauge(&format!("org.apache.kafka.{prefix}.{name}"), value?));
        metrics.into_iter().filter_map(encode).flatten().collect()
    }
}

/// OpenTelemetry's message `MetricsData` with one gauge. Protobuf merges messages that follow each other.
fn gauge(name: &str, value: f64) -> Vec<u8> {
    /// The key of the field `as_double` in `NumberDataPoint`: number 4, with 64 bits.
    const AS_DOUBLE: u8 = (4 << 3) | 1;
    let point = [&[AS_DOUBLE][..], &value.to_le_bytes()].concat();
    let metric = [field(1, name.as_bytes()), field(5, &field(1, &point))].concat();
    // The fields `resource_metrics`, `scope_metrics` and `metrics`.
    field(1, &field(2, &field(2, &metric)))
}

/// A length-delimited field of Protobuf.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    assert!(content.len() < 128, "the names of the metrics are short enough for a length of one byte");
    [&[(number << 3) | 2, content.len() as u8], content].concat()
}
