// SPDX-License-Identifier: Apache-2.0
//! Builds the NetworkPolicies of the brokers and of the HTTP services.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use odradek_crds::{names, network};

use super::{cluster_selector, label_selector, owned_metadata, service_selector};
use crate::OPERATOR;
use crate::cluster::http_service::ServiceKind;
use crate::cluster::validated::ValidatedCluster;

/// Only the brokers and the operator reach the private port. The other ports are open, unless the spec has peers for them.
/// Each HTTP service is a peer of its listeners.
pub(super) fn network_policy(valid: &ValidatedCluster) -> NetworkPolicy {
    let brokers = pods(cluster_selector(valid));
    let operator = operator(&valid.operator_namespace);
    let mut http = peers(&valid.metrics_peers);
    if !http.is_empty() {
        // It asks starting brokers what they wait for.
        http.push(operator.clone());
    }
    let listeners = valid.listeners.iter().map(|listener| {
        let mut from = peers(&listener.network_policy_peers);
        if !from.is_empty() {
            let clients = valid.http_services.iter().filter(|(_, service)| match service {
                Ok(service) => service.listener == listener.name || service.own_listener() == listener.name,
                // Its pods go on with their former listener, and a mistake in the field must not cut them off.
                Err(_) => true,
            });
            from.extend(clients.map(|(kind, _)| pods(service_selector(valid, *kind))));
        }
        (listener.port, from)
    });
    let all = listeners.chain([(names::HTTP_PORT, http), (names::PRIVATE_PORT, vec![brokers, operator])]);
    policy(owned_metadata(valid, names::network_policy(&valid.name), None), cluster_selector(valid), all.collect())
}

/// `given` reach the port of a service; so do its own pods if it has several, and the services that use it.
/// Its metrics have the same peers as those of the brokers.
pub(super) fn of_service(
    valid: &ValidatedCluster,
    kind: ServiceKind,
    given: &[network::NetworkPolicyPeer],
    metadata: ObjectMeta,
) -> NetworkPolicy {
    let mut from = peers(given);
    if !from.is_empty() && kind.is_replicated() {
        let is_client =
            |other: &ServiceKind| *other == kind || kind == ServiceKind::SchemaRegistry && other.uses_registry();
        let clients = valid.http_services.keys().copied().filter(is_client);
        from.extend(clients.map(|client| pods(service_selector(valid, client))));
    }
    let mut http = peers(&valid.metrics_peers);
    if !http.is_empty() && kind == ServiceKind::SchemaRegistry {
        // The operator asks the registry whether it can use its topic.
        http.push(operator(&valid.operator_namespace));
    }
    let ports = vec![(kind.port(), from), (names::HTTP_PORT, http)];
    policy(metadata, service_selector(valid, kind), ports)
}

/// A policy for the pods with these labels. A port without peers is open.
pub(crate) fn policy(
    metadata: ObjectMeta,
    labels: BTreeMap<String, String>,
    ports: Vec<(i32, Vec<NetworkPolicyPeer>)>,
) -> NetworkPolicy {
    let (open, restricted): (Vec<_>, Vec<_>) = ports.into_iter().partition(|(_, from)| from.is_empty());
    let open: Vec<NetworkPolicyPort> = open.into_iter().map(|(number, _)| port(number)).collect();
    // A rule without ports would open all of them.
    let open = (!open.is_empty()).then_some(NetworkPolicyIngressRule { ports: Some(open), from: None });
    let restricted = restricted
        .into_iter()
        .map(|(number, from)| NetworkPolicyIngressRule { ports: Some(vec![port(number)]), from: Some(from) });
    NetworkPolicy {
        metadata,
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(label_selector(labels)),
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

/// The pods of the operator in this namespace.
pub(crate) fn operator(namespace: &str) -> NetworkPolicyPeer {
    let label = |name: &str, value: &str| [(name.to_owned(), value.to_owned())].into();
    NetworkPolicyPeer {
        namespace_selector: Some(label_selector(label("kubernetes.io/metadata.name", namespace))),
        ..pods(label("app.kubernetes.io/name", OPERATOR))
    }
}

pub(crate) fn pods(labels: BTreeMap<String, String>) -> NetworkPolicyPeer {
    NetworkPolicyPeer { pod_selector: Some(label_selector(labels)), ..NetworkPolicyPeer::default() }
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
