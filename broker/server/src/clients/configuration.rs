// SPDX-License-Identifier: Apache-2.0
//! The subscriptions and the endpoint that are in effect. Patterns are compiled only when one of them changes.
use std::collections::BTreeMap;

use odradek_client_metrics::Subscription;
use odradek_metadata::setting_values::BrokerLayers;
use odradek_metadata::{BrokerSettings, BrokerSettingsScope, Image};
use odradek_model::BrokerId;

use super::standard_set;

#[derive(Debug, Default)]
pub(super) struct Configuration {
    /// The stored subscriptions, and the standard set if it is enabled.
    pub(super) subscriptions: Vec<Subscription>,
    /// Empty if nothing is forwarded.
    pub(super) endpoint: String,
    /// `None` if the standard set is disabled.
    standard_interval_ms: Option<i32>,
    /// The settings from which the stored subscriptions were parsed.
    stored: Option<BTreeMap<String, String>>,
}

impl Configuration {
    /// The configuration for a new image, or `None` if this one still applies.
    pub(super) fn updated(&self, image: &Image, broker: BrokerId, settings: &BrokerSettings) -> Option<Self> {
        let layers = BrokerLayers::new(image, broker, &settings.configured);
        let endpoint = layers.get("client.metrics.otlp.endpoint").unwrap_or_default().trim();
        let is_enabled =
            layers.get("client.metrics.enable").is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        let standard_interval_ms =
            is_enabled.then(|| settings.current_number(image, broker, "client.metrics.interval.ms") as i32);
        let stored = image.broker_settings(BrokerSettingsScope::ClientMetrics);
        if self.endpoint == endpoint
            && self.standard_interval_ms == standard_interval_ms
            && self.stored.as_ref() == stored
        {
            return None;
        }
        let mut subscriptions: Vec<_> = standard_interval_ms.into_iter().map(standard_set::subscription).collect();
        for name in image.subscription_names() {
            match Subscription::parse(&image.subscription(name)) {
                Ok(subscription) => subscriptions.push(subscription),
                // A controller of another version has accepted it.
                Err(error) => tracing::warn!(subscription = name, %error, "ignoring a subscription to client metrics"),
            }
        }
        Some(Self { subscriptions, endpoint: endpoint.to_owned(), standard_interval_ms, stored: stored.cloned() })
    }
}
