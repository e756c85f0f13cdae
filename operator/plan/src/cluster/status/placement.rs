// SPDX-License-Identifier: Apache-2.0
//! Derives the conditions that warn when brokers are placed so that a node that fails or runs out of memory would stop
//! more brokers than necessary.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use odradek_crds::template::HostSpread;

use crate::cluster::ObservedCluster;
use crate::cluster::pod::CONTAINER;
use crate::cluster::validated::ValidatedCluster;
use crate::conditions::{NewCondition, new_condition};

/// Maximum number of nodes in a message.
const MAX_NAMED: usize = 5;

/// The conditions that hold now. They do not affect `Ready`.
pub(super) fn warnings(valid: &ValidatedCluster, observed: &ObservedCluster) -> impl Iterator<Item = NewCondition> {
    node_shared(valid.host_spread, observed).into_iter().chain(memory_not_requested(observed))
}

fn node_shared(spread: HostSpread, observed: &ObservedCluster) -> Option<NewCondition> {
    let mut by_node: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (id, pod) in &observed.pods {
        if let Some(node) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) {
            by_node.entry(node).or_default().push(id.to_string());
        }
    }
    let shared = by_node.iter().filter(|(_, brokers)| brokers.len() > 1).take(MAX_NAMED);
    let shared: Vec<String> =
        shared.map(|(node, brokers)| format!("brokers {} run on node {node}", brokers.join(", "))).collect();
    let next_step = match spread {
        HostSpread::Preferred => "provide a node for each broker, and set spec.hostSpread to Required",
        HostSpread::Required => "the rollout of spec.hostSpread will move these brokers to separate nodes",
    };
    let message = format!("{}; the failure of one node would stop several brokers; {next_step}", shared.join("; "));
    (!shared.is_empty()).then(|| new_condition("NodeShared", true, "BrokersShareNode", message))
}

/// Reads the pods and not the spec, since a limit or a LimitRange gives them a request too.
fn memory_not_requested(observed: &ObservedCluster) -> Option<NewCondition> {
    let lacks_request = |pod: &Pod| {
        let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        containers.find(|container| container.name == CONTAINER).is_some_and(|container| {
            container.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("memory")).is_none()
        })
    };
    let message = "brokers request no memory, so a node that runs out of it evicts them first; set \
                   spec.resources.requests.memory";
    observed.pods.values().any(lacks_request).then(|| new_condition("EvictionRisk", true, "NoMemoryRequest", message))
}
