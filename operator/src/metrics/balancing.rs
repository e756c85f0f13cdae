// SPDX-License-Identifier: Apache-2.0
//! The series of automatic balancing.

use std::sync::atomic::AtomicU64;

use odradek_plan::balancing::{RULES, rule_name};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::placement::Rule;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = Vec<(&'static str, String)>;

/// At most five series for each Cluster, until [`Self::forget`] removes them.
#[derive(Clone, Default)]
pub(crate) struct BalancingMetrics {
    imbalance: Family<Labels, Gauge<f64, AtomicU64>>,
    moves: Family<Labels, Counter>,
}

impl BalancingMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "load_imbalance",
            "Hourly load of the busiest broker, divided by the mean",
            self.imbalance.clone(),
        );
        registry.register("balancing_moves", "Number of automatic moves that have started", self.moves.clone());
    }

    /// Sets the highest load in percent of the mean; `None` removes the series.
    pub(crate) fn set_imbalance(&self, cluster: &ClusterKey, percent: Option<u32>) {
        if let Some(percent) = percent {
            self.imbalance.get_or_create(&labels(cluster, None)).set(f64::from(percent) / 100.0);
        } else {
            self.imbalance.remove(&labels(cluster, None));
        }
    }

    /// Counts the moves of a round. `rule` is `None` if the round has no moves.
    pub(crate) fn count_moves(&self, cluster: &ClusterKey, rule: Option<Rule>, moves: usize) {
        // The other rules get a 0, since `rate()` misses the moves with which a series begins.
        for counted in RULES.map(Some) {
            self.moves.get_or_create(&labels(cluster, counted)).inc_by(if counted == rule { moves as u64 } else { 0 });
        }
    }

    /// Removes the series of a deleted Cluster.
    pub(crate) fn forget(&self, cluster: &ClusterKey) {
        self.set_imbalance(cluster, None);
        for rule in RULES {
            self.moves.remove(&labels(cluster, Some(rule)));
        }
    }

    pub(super) fn clear(&self) {
        self.imbalance.clear();
        self.moves.clear();
    }
}

fn labels(cluster: &ClusterKey, rule: Option<Rule>) -> Labels {
    let mut labels =
        vec![("kind", "Cluster".to_owned()), ("namespace", cluster.namespace.clone()), ("name", cluster.name.clone())];
    labels.extend(rule.map(|rule| ("rule", rule_name(rule).to_owned())));
    labels
}
