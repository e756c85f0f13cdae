// SPDX-License-Identifier: Apache-2.0
//! The metrics that every service exports. No label contains text from a request, so callers cannot create an unbounded
//! number of series.
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::tls::ServerCertificate;

/// In seconds: from a response out of memory to one that waits for an election.
const BUCKETS: [f64; 8] = [0.001, 0.005, 0.02, 0.05, 0.2, 1.0, 5.0, 20.0];
/// The label of an unusual method, and of a request that has not reached a route of the table.
const OTHER: &str = "other";

/// The path of a route with its parameters in braces, in the extensions of a response.
#[derive(Clone)]
pub(crate) struct RouteName(pub(crate) Arc<str>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    method: &'static str,
    route: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    method: &'static str,
    route: String,
    code: u16,
}

pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<ResponseLabels, Counter>,
    durations: Family<RouteLabels, Histogram>,
    pub(crate) connections: Gauge,
    certificate: Option<(watch::Receiver<ServerCertificate>, Gauge)>,
}

impl Metrics {
    /// `registry` has the service's own metrics, and no prefix.
    pub(crate) fn new(service: &str, registry: Registry, tls: Option<watch::Receiver<ServerCertificate>>) -> Self {
        let mut metrics = Self {
            registry,
            requests: Family::default(),
            durations: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            connections: Gauge::default(),
            certificate: tls.map(|tls| (tls, Gauge::default())),
        };
        let registry = metrics.registry.sub_registry_with_prefix(format!("odradek_{service}"));
        registry.register("http_requests", "Number of answered requests, without probes", metrics.requests.clone());
        registry.register(
            "http_request_duration_seconds",
            "Time until the head of the response",
            metrics.durations.clone(),
        );
        registry.register("http_connections", "Open connections of callers", metrics.connections.clone());
        if let Some((_, expiry)) = &metrics.certificate {
            let help = "Unix time at which the certificate for new connections expires";
            registry.register("certificate_expiry_timestamp_seconds", help, expiry.clone());
        }
        metrics
    }

    pub(crate) fn record(&self, method: &Method, response: &Response, took: Duration) {
        let known =
            ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"].into_iter().find(|known| *known == method.as_str());
        let method = known.unwrap_or(OTHER);
        let route = response.extensions().get::<RouteName>().map_or(OTHER, |name| &name.0).to_owned();
        let labels = RouteLabels { method, route };
        self.durations.get_or_create(&labels).observe(took.as_secs_f64());
        let labels = ResponseLabels { method, route: labels.route, code: response.status().as_u16() };
        self.requests.get_or_create(&labels).inc();
    }

    /// The response to `GET /metrics`.
    pub(crate) fn render(&self) -> Response {
        if let Some((tls, expiry)) = &self.certificate {
            expiry.set(tls.borrow().expires_at);
        }
        let mut text = String::new();
        if encode(&mut text, &self.registry).is_err() {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        }
        ([(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text).into_response()
    }
}
