// SPDX-License-Identifier: Apache-2.0
//! The clients that are connected to this broker, and the metrics that they push (docs/decisions/0034).
//!
//! - `connections` remembers each connection of a client, and `list` answers `odradek client list` from that.
//! - `configuration` follows the subscriptions and the settings, and `standard_set` names the metrics that we ask for.
//! - `pushes` handles the two requests of KIP-714, with the rules of `odradek-client-metrics`.
//! - `legacy` admits the producers from before Kafka 0.11, and makes them visible.
//! - `exporter` forwards the metrics to a collector.
//!
//! Without a subscription, this part only adds and removes one entry for each connection.
mod configuration;
mod connections;
mod exporter;
mod legacy;
mod list;
mod pushes;
mod standard_set;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use odradek_client_metrics::RateLimit;
use odradek_metadata::{BrokerSettings, Image};
use odradek_model::{BrokerId, ClusterId};
use odradek_net::limit_warnings::LimitWarnings;
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_platform::clock::Clock;
use parking_lot::Mutex;

use self::configuration::Configuration;
use self::connections::Connections;
pub use self::exporter::Exporter;
use self::legacy::LegacyProducers;
pub(crate) use self::list::ClientQuery;
use crate::audit::Audit;
use crate::metrics::Metrics;

/// What a broker knows about its clients.
#[derive(Debug)]
pub struct Clients {
    /// Records what they do.
    pub audit: Arc<Audit>,
    pub exporter: Arc<Exporter>,
    pub(crate) connections: Connections,
    /// Limits the log lines about requests that ACLs deny.
    pub(crate) denials: LogRateLimiter,
    /// Lets one denial of each account through every minute, even if another account uses up `denials`.
    pub(crate) denied_accounts: LimitWarnings<()>,
    legacy: LegacyProducers,
    configuration: Mutex<Arc<Configuration>>,
    rate: Mutex<RateLimit>,
    cluster_id: ClusterId,
    settings: Arc<BrokerSettings>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

impl Clients {
    pub(crate) fn new(
        cluster_id: &ClusterId,
        settings: &Arc<BrokerSettings>,
        audit: Audit,
        clock: &Arc<dyn Clock>,
        metrics: &Arc<Metrics>,
    ) -> Self {
        Self {
            audit: Arc::new(audit),
            exporter: Arc::new(Exporter::new(Arc::clone(clock), Arc::clone(metrics))),
            connections: Connections::default(),
            denials: LogRateLimiter::default(),
            denied_accounts: LimitWarnings::default(),
            legacy: LegacyProducers::new(settings.number(legacy::SETTING) != 0),
            configuration: Mutex::default(),
            rate: Mutex::default(),
            cluster_id: cluster_id.clone(),
            settings: Arc::clone(settings),
            clock: Arc::clone(clock),
            metrics: Arc::clone(metrics),
        }
    }

    /// Takes the subscriptions and the settings from a new image.
    pub(crate) fn configure(&self, image: &Image, broker: BrokerId) {
        let accepts_legacy_produce = self.settings.current_number(image, broker, legacy::SETTING) != 0;
        self.legacy.is_enabled.store(accepts_legacy_produce, Ordering::Relaxed);
        if let Some(changed) = self.configuration().updated(image, broker, &self.settings) {
            self.exporter.set_endpoint(&changed.endpoint);
            *self.configuration.lock() = Arc::new(changed);
        }
    }

    /// Whether to advertise the APIs of KIP-714. A Java client that does not find them never asks again, so an endpoint
    /// alone is enough: subscriptions that are added later then reach the running clients.
    pub(crate) fn wants_metrics(&self) -> bool {
        let configuration = self.configuration();
        !configuration.subscriptions.is_empty() || !configuration.endpoint.is_empty()
    }

    pub(crate) fn max_payload_bytes(&self) -> usize {
        self.settings.number("telemetry.max.bytes") as usize
    }

    fn configuration(&self) -> Arc<Configuration> {
        Arc::clone(&self.configuration.lock())
    }
}
