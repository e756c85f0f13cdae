// SPDX-License-Identifier: Apache-2.0
//! Builds the PodDisruptionBudget, which rollouts and `kubectl drain` share.

use std::collections::BTreeMap;

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use odradek_crds::names;

use super::{cluster_selector, label_selector, owned_metadata};
use crate::cluster::validated::ValidatedCluster;

/// Builds the budget. `min_available` is a number, since a percentage or `maxUnavailable` would count the pods of each
/// StatefulSet separately.
pub fn disruption_budget(valid: &ValidatedCluster, min_available: i32) -> PodDisruptionBudget {
    // No other broker depends on a single one.
    let unhealthy = if valid.brokers.len() > 1 { "IfHealthyBudget" } else { "AlwaysAllow" };
    PodDisruptionBudget {
        metadata: owned_metadata(valid, names::disruption_budget(&valid.name), None),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(min_available)),
            selector: Some(LabelSelector { match_labels: Some(cluster_selector(valid)), ..LabelSelector::default() }),
            unhealthy_pod_eviction_policy: Some(unhealthy.into()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}

/// One pod may go at a time, also the only one. Pods that do not serve never block a drain.
pub(crate) fn one_at_a_time(metadata: ObjectMeta, labels: BTreeMap<String, String>) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata,
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(1)),
            selector: Some(label_selector(labels)),
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}
