// SPDX-License-Identifier: Apache-2.0
//! The operator's Prometheus metrics.

mod balancing;
mod conditions;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use odradek_plan::cluster::certificates::CERTIFICATES;
use odradek_plan::kafka::ClusterKey;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, text::encode};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use self::balancing::BalancingMetrics;
use self::conditions::ConditionCollector;
pub use self::conditions::Resources;

/// Label with the kind of the resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct KindLabel {
    /// `Cluster`, `Topic`, `Group` or `User`.
    pub kind: &'static str,
}

/// Labels of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabels {
    namespace: String,
    cluster: String,
    certificate: String,
}

impl CertificateLabels {
    fn new(cluster: &ClusterKey, certificate: &str) -> Self {
        Self {
            namespace: cluster.namespace.clone(),
            cluster: cluster.name.clone(),
            certificate: certificate.to_owned(),
        }
    }
}

/// All metrics of the operator.
#[derive(Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    reconciles: Family<KindLabel, Counter>,
    errors: Family<KindLabel, Counter>,
    writes: Family<KindLabel, Counter>,
    last_success: Family<KindLabel, Gauge<f64, AtomicU64>>,
    duration: Family<KindLabel, Histogram>,
    leader: Gauge,
    volume_growths: Counter,
    certificates: Family<CertificateLabels, Gauge>,
    conditions: ConditionCollector,
    pub(crate) balancing: BalancingMetrics,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("odradek_operator");
        let metrics = Self {
            reconciles: Family::default(),
            errors: Family::default(),
            writes: Family::default(),
            last_success: Family::default(),
            duration: Family::new_with_constructor(|| {
                // From a reconciliation without changes up to one that nearly times out.
                Histogram::new([0.005, 0.02, 0.05, 0.2, 1.0, 5.0, 20.0, 60.0])
            }),
            leader: Gauge::default(),
            volume_growths: Counter::default(),
            certificates: Family::default(),
            conditions: ConditionCollector::default(),
            balancing: BalancingMetrics::default(),
            registry: Arc::default(),
        };
        registry.register("reconciles", "Number of reconciliations", metrics.reconciles.clone());
        registry.register("reconcile_errors", "Number of failed reconciliations", metrics.errors.clone());
        registry.register("writes", "Number of objects created, updated or deleted", metrics.writes.clone());
        registry.register(
            "last_success_timestamp_seconds",
            "Unix time of the last successful reconciliation",
            metrics.last_success.clone(),
        );
        registry.register("reconcile_duration_seconds", "Duration of reconciliations", metrics.duration.clone());
        registry.register("volume_growths", "Number of automatic growths of volumes", metrics.volume_growths.clone());
        registry.register("leader", "1 if this process is the leader, otherwise 0", metrics.leader.clone());
        registry.register(
            "certificate_expiry_timestamp_seconds",
            "Unix time at which a CA expires, or the first certificate of the brokers",
            metrics.certificates.clone(),
        );
        metrics.balancing.register(&mut registry);
        registry.register_collector(Box::new(metrics.conditions.clone()));
        Self { registry: Arc::new(Mutex::new(registry)), ..metrics }
    }
}

impl Metrics {
    /// Records a reconciliation. `now_seconds` is the Unix time.
    pub fn record_reconciliation(&self, kind: &'static str, ok: bool, took: Duration, now_seconds: f64) {
        let label = KindLabel { kind };
        self.reconciles.get_or_create(&label).inc();
        self.duration.get_or_create(&label).observe(took.as_secs_f64());
        // Also with 0: `rate()` misses the first error of a series that begins with it.
        self.errors.get_or_create(&label).inc_by(u64::from(!ok));
        if ok {
            self.last_success.get_or_create(&label).set(now_seconds);
        }
    }

    /// Counts a write for a resource of this kind.
    pub fn count_write(&self, kind: &'static str) {
        self.writes.get_or_create(&KindLabel { kind }).inc();
    }

    /// Counts a larger size that `spec.storage.autoGrow` has requested.
    pub fn count_volume_growth(&self) {
        self.volume_growths.inc();
    }

    /// Number of writes for resources of this kind.
    pub fn write_count(&self, kind: &'static str) -> u64 {
        self.writes.get_or_create(&KindLabel { kind }).get()
    }

    /// Sets whether this process is the leader. Only the leader reports resources: another process would not notice
    /// that they change or are deleted.
    pub fn set_leader(&self, leader: bool) {
        self.leader.set(i64::from(leader));
        if !leader {
            self.conditions.set(None);
            self.certificates.clear();
            self.balancing.clear();
        }
    }

    /// Reports the conditions of these resources, until this process is no longer the leader.
    pub fn report_conditions(&self, resources: Resources) {
        self.conditions.set(Some(resources));
    }

    /// Sets when a certificate of a Cluster expires, as Unix time.
    pub fn certificate_expires(&self, cluster: &ClusterKey, certificate: &str, at_seconds: i64) {
        self.certificates.get_or_create(&CertificateLabels::new(cluster, certificate)).set(at_seconds);
    }

    /// Removes the certificates of a deleted Cluster.
    pub fn forget_certificates(&self, cluster: &ClusterKey) {
        for certificate in CERTIFICATES {
            self.certificates.remove(&CertificateLabels::new(cluster, certificate));
        }
    }

    /// Renders all metrics in the OpenMetrics text format.
    pub fn render(&self) -> String {
        let mut text = String::new();
        let registry = self.registry.lock();
        encode(&mut text, &registry).expect("writing to a string does not fail");
        text
    }
}

#[cfg(test)]
mod tests {
    use odradek_plan::placement::Rule;

    use super::*;

    #[test]
    fn the_series_of_balancing_end_with_their_cluster() {
        let (metrics, key) = (Metrics::default(), ClusterKey { namespace: "shop".into(), name: "events".into() });
        metrics.balancing.set_imbalance(&key, Some(150));
        metrics.balancing.count_moves(&key, Some(Rule::Leaders), 4);
        let text = metrics.render();
        assert!(text.contains(r#"load_imbalance{kind="Cluster",namespace="shop",name="events"} 1.5"#), "{text}");
        assert!(text.contains(r#"rule="Leaders"} 4"#) && text.contains(r#"rule="Volume"} 0"#), "{text}");
        metrics.balancing.forget(&key);
        assert!(!metrics.render().contains("shop"));
    }

    #[test]
    fn a_failure_does_not_change_the_time_of_the_last_success() {
        let metrics = Metrics::default();
        metrics.record_reconciliation("Cluster", true, Duration::from_millis(3), 100.0);
        metrics.record_reconciliation("Cluster", false, Duration::from_millis(3), 200.0);
        let text = metrics.render();
        assert!(text.contains("odradek_operator_last_success_timestamp_seconds{kind=\"Cluster\"} 100.0"), "{text}");
        assert!(text.contains("odradek_operator_reconcile_errors_total{kind=\"Cluster\"} 1"), "{text}");
    }
}
