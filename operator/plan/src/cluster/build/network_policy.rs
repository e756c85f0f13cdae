// SPDX-License-Identifier: Apache-2.0
//! Builds the NetworkPolicy of a Cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use odradek_crds::{names, network};

use super::{cluster_selector, console, owned_metadata};
use crate::OPERATOR;
use crate::cluster::validate::ValidatedCluster;

/// Only the brokers and the operator reach the private port. The other ports are open, unless the spec has peers for them.
/// The console is a peer of its listener.
pub(super) fn network_policy(valid: &ValidatedCluster) -> NetworkPolicy {
    let selector = |labels: BTreeMap<String, String>| {
        Some(LabelSelector { match_labels: Some(labels), ..LabelSelector::default() })
    };
    let label = |name: &str, value: &str| [(name.to_owned(), value.to_owned())].into();
    let brokers = NetworkPolicyPeer { pod_selector: selector(cluster_selector(valid)), ..NetworkPolicyPeer::default() };
    let operator = NetworkPolicyPeer {
        namespace_selector: selector(label("kubernetes.io/metadata.name", &valid.operator_namespace)),
        pod_selector: selector(label("app.kubernetes.io/name", OPERATOR)),
        ..NetworkPolicyPeer::default()
    };
    let mut http = peers(&valid.metrics_peers);
    if !http.is_empty() {
        // It asks starting brokers what they wait for.
        http.push(operator.clone());
    }
    let of_console = valid.console.as_ref().and_then(|console| Some(&console.as_ref().ok()?.listener));
    let listeners = valid.listeners.iter().map(|listener| {
        let mut from = peers(&listener.network_policy_peers);
        if !from.is_empty() && of_console == Some(&listener.name) {
            from.push(NetworkPolicyPeer {
                pod_selector: selector(console::selector(valid)),
                ..NetworkPolicyPeer::default()
            });
        }
        (listener.port, from)
    });
    let all = listeners.chain([(names::HTTP_PORT, http), (names::PRIVATE_PORT, vec![brokers, operator])]);
    let (open, restricted): (Vec<_>, Vec<_>) = all.partition(|(_, from)| from.is_empty());
    let open: Vec<NetworkPolicyPort> = open.into_iter().map(|(number, _)| port(number)).collect();
    // A rule without ports would open all of them.
    let open = (!open.is_empty()).then_some(NetworkPolicyIngressRule { ports: Some(open), from: None });
    let restricted = restricted
        .into_iter()
        .map(|(number, from)| NetworkPolicyIngressRule { ports: Some(vec![port(number)]), from: Some(from) });
    NetworkPolicy {
        metadata: owned_metadata(valid, names::network_policy(&valid.name), None),
        spec: Some(NetworkPolicySpec {
            pod_selector: selector(cluster_selector(valid)),
            policy_types: Some(vec!["Ingress".into()]),
            ingress: Some(open.into_iter().chain(restricted).collect()),
            ..NetworkPolicySpec::default()
        }),
    }
}

/// Adds the rules of the `live` policy for the ports that only pods still have.
pub fn keep_former_ports(policy: &mut NetworkPolicy, live: &NetworkPolicy, valid: &ValidatedCluster) {
    let rules = live.spec.iter().flat_map(|spec| spec.ingress.iter().flatten());
    let kept = rules.filter_map(|rule| {
        let former = valid.former_ports.keys().copied().map(port);
        let ports: Vec<_> = former.filter(|former| rule.ports.iter().flatten().any(|port| port == former)).collect();
        (!ports.is_empty()).then(|| NetworkPolicyIngressRule { ports: Some(ports), from: rule.from.clone() })
    });
    policy.spec.get_or_insert_default().ingress.get_or_insert_default().extend(kept);
}

fn port(number: i32) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::Int(number)),
        protocol: Some("TCP".into()),
        ..NetworkPolicyPort::default()
    }
}

fn peers(given: &[network::NetworkPolicyPeer]) -> Vec<NetworkPolicyPeer> {
    serde_json::to_value(given).and_then(serde_json::from_value).expect("both types have the same fields")
}
