// SPDX-License-Identifier: Apache-2.0
//! The registry's own metrics. The metrics for HTTP requests come from `odradek-service`.

use std::fmt;
use std::sync::Arc;

use odradek_registry_formats::Format;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::instance::Instance;

pub(crate) fn registry(instance: &Arc<Instance>) -> Registry {
    let mut registry = Registry::default();
    let forwarded = instance.forwarder.forwarded.clone();
    registry.register(
        "odradek_registry_forwarded_requests",
        "Writes that this instance passed to the leader",
        forwarded,
    );
    registry.register_collector(Box::new(Gauges(Arc::clone(instance))));
    registry
}

struct Gauges(Arc<Instance>);

impl fmt::Debug for Gauges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Gauges").finish_non_exhaustive()
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Instance { log, forwarder, .. } = &*self.0;
        let (store, has_leader) = (log.snapshot(), forwarder.leader().is_ok());
        let subjects = store.subject_count() as i64;
        for (name, help, value) in [
            ("odradek_registry_leader", "1 if this instance writes.", i64::from(has_leader && forwarder.is_elected())),
            ("odradek_registry_leader_known", "1 if the elected leader has written to the topic.", has_leader.into()),
            ("odradek_registry_lag_records", "Offsets of the topic that this instance has not read.", log.lag()),
            (
                "odradek_registry_store_failed",
                "1 if the topic or the account needs a repair.",
                log.is_unusable().into(),
            ),
            ("odradek_registry_subjects", "Subjects that are not deleted.", subjects),
        ] {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        let counts = store.schema_counts();
        let mut family =
            encoder.encode_descriptor("odradek_registry_schemas", "Stored schemas.", None, MetricType::Gauge)?;
        for format in Format::ALL.map(Format::name) {
            let count = counts.get(format).map_or(0, |count| *count as i64);
            family.encode_family(&[("format", format)])?.encode_gauge(&count)?;
        }
        Ok(())
    }
}
