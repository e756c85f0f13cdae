// SPDX-License-Identifier: Apache-2.0
//! Builds the scheduling rules of a broker's pod from its zone and `spec.hostSpread`, and combines them with the user's
//! own rules.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, TopologySpreadConstraint,
    WeightedPodAffinityTerm,
};
use odradek_crds::template::HostSpread;

use super::{cluster_selector, label_selector};
use crate::cluster::pod_additions::PodAdditions;
use crate::cluster::resolved::Broker;
use crate::cluster::validated::ValidatedCluster;

/// Label of the pods that require a node of their own.
const HOST_SPREAD_LABEL: &str = "odradek.dev/host-spread";

/// The label of a pod with `hostSpread: Required`.
///
/// Only pods with it exclude each other. The scheduler also applies the anti-affinity of running pods to a new one. So
/// without the label, a broker that returns to `Preferred` would still find no node, and the rollout would stop there.
pub(super) fn host_spread_label(valid: &ValidatedCluster) -> Option<(String, String)> {
    (valid.host_spread == HostSpread::Required).then(|| (HOST_SPREAD_LABEL.to_owned(), "Required".to_owned()))
}

/// Adds to the user's affinity: requires the broker's zone, and avoids a node with another broker of the Cluster.
pub(super) fn affinity(valid: &ValidatedCluster, broker: &Broker, additions: &PodAdditions) -> Affinity {
    let mut affinity = additions.affinity.clone();
    if let Some((label, zone)) = valid.zone_label.as_ref().zip(broker.zone.as_ref()) {
        let in_zone =
            NodeSelectorRequirement { key: label.clone(), operator: "In".into(), values: Some(vec![zone.clone()]) };
        let required = (affinity.node_affinity.get_or_insert_default())
            .required_during_scheduling_ignored_during_execution
            .get_or_insert_with(|| NodeSelector { node_selector_terms: vec![NodeSelectorTerm::default()] });
        // A node has to match only one of the terms.
        for term in &mut required.node_selector_terms {
            term.match_expressions.get_or_insert_default().push(in_zone.clone());
        }
    }
    prefer_other_nodes(&mut affinity, cluster_selector(valid));
    if let Some(label) = host_spread_label(valid) {
        let required = on_same_node(cluster_selector(valid).into_iter().chain([label]).collect());
        let avoided = affinity.pod_anti_affinity.get_or_insert_default();
        avoided.required_during_scheduling_ignored_during_execution.get_or_insert_default().push(required);
    }
    affinity
}

/// Avoids the nodes of the pods with these labels, if there are other nodes.
pub(crate) fn prefer_other_nodes(affinity: &mut Affinity, labels: BTreeMap<String, String>) {
    let avoided = affinity.pod_anti_affinity.get_or_insert_default();
    let preferred = WeightedPodAffinityTerm { weight: 100, pod_affinity_term: on_same_node(labels) };
    avoided.preferred_during_scheduling_ignored_during_execution.get_or_insert_default().push(preferred);
}

/// The user's constraints. One without a selector would count no pod, so it gets that of these labels.
pub(crate) fn spread_constraints(
    labels: &BTreeMap<String, String>,
    additions: &PodAdditions,
) -> Option<Vec<TopologySpreadConstraint>> {
    let mut constraints = additions.topology_spread_constraints.clone();
    for constraint in &mut constraints {
        constraint.label_selector.get_or_insert_with(|| label_selector(labels.clone()));
    }
    (!constraints.is_empty()).then_some(constraints)
}

fn on_same_node(labels: BTreeMap<String, String>) -> PodAffinityTerm {
    PodAffinityTerm {
        topology_key: "kubernetes.io/hostname".into(),
        label_selector: Some(label_selector(labels)),
        ..PodAffinityTerm::default()
    }
}
