// SPDX-License-Identifier: Apache-2.0
//! Decides on which nodes a broker can run, using labels and taints as the scheduler does. Free resources and other
//! pods are ignored, because they change all the time. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Taint};
use kube_core::ResourceExt;
use odradek_crds::Cluster;
use odradek_crds::template::Toleration;

use super::pod_additions;

/// The taint that stands for `spec.unschedulable` of a cordoned node.
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// What the pod template requires of a node.
#[derive(Clone, Debug)]
pub struct NodeFilter {
    labels: BTreeMap<String, String>,
    tolerations: Vec<Toleration>,
    required: Option<NodeSelector>,
}

impl NodeFilter {
    /// The filter of a Cluster. A refused affinity does not count.
    pub fn of(cluster: &Cluster) -> Self {
        let given = cluster.spec.template.as_ref().and_then(|template| template.pod.clone()).unwrap_or_default();
        let affinity = pod_additions::parse(cluster).unwrap_or_default().affinity.node_affinity;
        Self {
            labels: given.options.node_selector,
            tolerations: given.options.tolerations,
            required: affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution),
        }
    }

    /// Whether the scheduler may put a new broker on the node.
    pub fn admits(&self, node: &Node) -> bool {
        let spec = node.spec.clone().unwrap_or_default();
        let cordon = Taint { key: CORDON_TAINT.into(), effect: "NoSchedule".into(), ..Taint::default() };
        let mut taints = spec.taints.into_iter().flatten().chain((spec.unschedulable == Some(true)).then_some(cordon));
        let is_tolerated = |taint: Taint| {
            taint.effect == "PreferNoSchedule" || self.tolerations.iter().any(|given| tolerates(given, &taint))
        };
        let has_term = |required: &NodeSelector| required.node_selector_terms.iter().any(|term| matches(term, node));
        taints.all(is_tolerated)
            && self.labels.iter().all(|(name, value)| node.labels().get(name) == Some(value))
            && self.required.as_ref().is_none_or(has_term)
    }
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers = |given: Option<&str>, found: &str| given.is_none_or(|given| given.is_empty() || given == found);
    let has_value = toleration.operator.as_deref() == Some("Exists")
        || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
    covers(toleration.key.as_deref(), &taint.key) && covers(toleration.effect.as_deref(), &taint.effect) && has_value
}

/// Whether the node meets all requirements of the term. A term without requirements matches no node.
fn matches(term: &NodeSelectorTerm, node: &Node) -> bool {
    let labels = term.match_expressions.iter().flatten().map(|wanted| (wanted, node.labels().get(&wanted.key)));
    // `metadata.name` is the only field that Kubernetes supports.
    let fields = term.match_fields.iter().flatten().map(|wanted| (wanted, node.metadata.name.as_ref()));
    let mut all = labels.chain(fields).peekable();
    all.peek().is_some() && all.all(|(wanted, found)| meets(wanted, found))
}

fn meets(wanted: &NodeSelectorRequirement, found: Option<&String>) -> bool {
    let values = wanted.values.as_deref().unwrap_or_default();
    let numbers = || Some((found?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
    match wanted.operator.as_str() {
        "In" => found.is_some_and(|found| values.contains(found)),
        "NotIn" => found.is_none_or(|found| !values.contains(found)),
        "Exists" => found.is_some(),
        "DoesNotExist" => found.is_none(),
        "Gt" => numbers().is_some_and(|(found, limit)| found > limit),
        "Lt" => numbers().is_some_and(|(found, limit)| found < limit),
        _ => false,
    }
}
