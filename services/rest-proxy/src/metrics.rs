// SPDX-License-Identifier: Apache-2.0
//! The proxy's own metrics. No label names a topic or an account, so callers cannot add series.
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use crate::limits::{Budget, Limits};

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) records_written: Counter,
    pub(crate) records_failed: Counter,
    pub(crate) records_read: Counter,
    pub(crate) takeovers: Counter,
    pub(crate) forwarded_requests: Counter,
}

impl Metrics {
    pub(crate) fn registry(&self, limits: Arc<Limits>) -> Registry {
        let mut registry = Registry::default();
        let own = registry.sub_registry_with_prefix("odradek_rest_proxy");
        for (name, help, counter) in [
            ("records_written", "Records that the brokers have acknowledged", &self.records_written),
            ("records_failed", "Records that the brokers have not acknowledged", &self.records_failed),
            ("records_read", "Records that were read for callers", &self.records_read),
            ("takeovers", "Consumer instances that were taken over from another replica", &self.takeovers),
            ("forwarded_requests", "Requests that another replica has answered", &self.forwarded_requests),
        ] {
            own.register(name, help, counter.clone());
        }
        own.register_collector(Box::new(Usage(limits)));
        registry
    }
}

#[derive(Debug)]
struct Usage(Arc<Limits>);

impl Collector for Usage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let used = Budget::ALL.map(|budget| self.0.of(budget).used());
        for (name, help, values) in [
            ("limit_used", "What all accounts use of a limit, in bytes or as a count.", used),
            ("limit_size", "The size of a limit, of which one account gets half.", Budget::ALL.map(Budget::total)),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (budget, value) in Budget::ALL.into_iter().zip(values) {
                let labels = [("limit", format!("{budget:?}").to_lowercase())];
                family.encode_family(&labels)?.encode_gauge(&(value as i64))?;
            }
        }
        Ok(())
    }
}
