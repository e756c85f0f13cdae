// SPDX-License-Identifier: Apache-2.0
//! Builds the Services of a Cluster: one for bootstrapping, a headless one, and one per broker. Each listener for
//! clients outside of Kubernetes has another one for bootstrapping, and one per broker.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use odradek_crds::cluster::{Listener, ListenerType};
use odradek_crds::names;
use odradek_crds::template::TemplateMetadata;

use super::stateful_set::has_config;
use super::{broker_selector, cluster_selector, owned_metadata};
use crate::cluster::ObservedCluster;
use crate::cluster::external::{advertised_of, is_external, node_port};
use crate::cluster::validated::ValidatedCluster;

/// Name of the port of a Service that [`former_port`] keeps.
const FORMER_PORT: &str = "former-port";

pub(super) fn cluster_services(valid: &ValidatedCluster) -> Vec<Service> {
    vec![
        // Selects ready brokers, for bootstrapping clients and for the operator.
        service(
            valid,
            names::bootstrap_service(&valid.name),
            ServiceSpec {
                ports: Some(client_ports(valid).chain([private_port()]).collect()),
                selector: Some(cluster_selector(valid)),
                ..ServiceSpec::default()
            },
        ),
        // Gives pods DNS names, also before they are ready, so that brokers find each other.
        service(
            valid,
            names::brokers_service(&valid.name),
            ServiceSpec {
                cluster_ip: Some("None".into()),
                publish_not_ready_addresses: Some(true),
                ports: Some(all_ports(valid)),
                selector: Some(cluster_selector(valid)),
                ..ServiceSpec::default()
            },
        ),
    ]
}

/// The advertised address of the broker.
pub(super) fn broker_service(valid: &ValidatedCluster, id: i32) -> Service {
    service(
        valid,
        names::broker(&valid.name, id),
        ServiceSpec {
            publish_not_ready_addresses: Some(true),
            ports: Some(all_ports(valid)),
            selector: Some(broker_selector(valid, id)),
            ..ServiceSpec::default()
        },
    )
}

/// The Services of all listeners for clients outside of Kubernetes.
pub fn external_services(valid: &ValidatedCluster, observed: &ObservedCluster) -> Vec<Service> {
    let listeners = valid.listeners.iter().filter(|listener| is_external(listener));
    let of_listener = |listener: &Listener| {
        let given = listener.configuration.clone().unwrap_or_default();
        let bootstrap = given.bootstrap.unwrap_or_default();
        let spec = ServiceSpec {
            selector: Some(cluster_selector(valid)),
            ports: Some(vec![ServicePort { node_port: bootstrap.node_port, ..listener_port(valid, listener) }]),
            ..ServiceSpec::default()
        };
        let name = names::external_bootstrap_service(&valid.name, &listener.name);
        let mut all = vec![external_service(valid, observed, listener, name, spec, None)];
        for id in valid.brokers.iter().map(|broker| broker.id) {
            let name = names::external_service(&valid.name, &listener.name, id);
            let own = given.brokers.iter().find(|own| own.broker == id).cloned().unwrap_or_default();
            let current = ServicePort { node_port: own.node_port, ..listener_port(valid, listener) };
            let former = former_port(observed, listener, id, &name, own.node_port);
            let spec = ServiceSpec {
                publish_not_ready_addresses: Some(true),
                selector: Some(broker_selector(valid, id)),
                ports: Some(std::iter::once(current).chain(former).collect()),
                ..ServiceSpec::default()
            };
            all.push(external_service(valid, observed, listener, name, spec, Some(id)));
        }
        all
    };
    listeners.flat_map(of_listener).collect()
}

/// Keeps the node port that a broker still advertises, until the rollout restarts the broker. Otherwise other ports in the
/// spec would make all brokers unreachable at once.
fn former_port(
    observed: &ObservedCluster,
    listener: &Listener,
    broker: i32,
    service: &str,
    wanted: Option<i32>,
) -> Option<ServicePort> {
    let live = observed.services.get(service).filter(|_| listener.type_ == ListenerType::NodePort)?;
    let config_map = observed.config_maps.get(&broker)?;
    let ports = || live.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    // The rollout writes the ConfigMap before the broker may stop.
    let awaits_restart = observed.pods.get(&broker).is_some_and(|pod| !has_config(pod, config_map));
    let kept = ports().find(|port| awaits_restart && port.name.as_deref() == Some(FORMER_PORT));
    let configured = advertised_of(config_map, &listener.name).map(|address| address.port);
    let current = wanted.or_else(|| node_port(live, listener))?;
    let candidates = kept.and_then(|port| port.node_port).into_iter().chain(configured);
    let former = candidates
        .filter(|number| *number != current)
        .find(|number| ports().any(|port| port.node_port == Some(*number)))?;
    // No listener has this name or this number. Connections go to the port of the listener.
    Some(ServicePort { node_port: Some(former), port: names::PRIVATE_PORT, ..port(FORMER_PORT, listener.port) })
}

/// A listener's annotations for the objects of a broker, or with `None` for those of the bootstrap address.
pub(super) fn listener_annotations(listener: &Listener, broker: Option<i32>) -> BTreeMap<String, String> {
    let Some(given) = &listener.configuration else { return BTreeMap::new() };
    let Some(id) = broker else { return given.bootstrap.clone().unwrap_or_default().annotations };
    let template = given.per_broker_annotations_template.iter();
    let of_all = template.map(|(name, value)| (name.clone(), value.replace("{nodeId}", &id.to_string())));
    of_all.chain(given.brokers.iter().filter(|own| own.broker == id).flat_map(|own| own.annotations.clone())).collect()
}

/// The listener's annotations take precedence over those for all Services, but not over the operator's.
fn external_service(
    valid: &ValidatedCluster,
    observed: &ObservedCluster,
    listener: &Listener,
    name: String,
    mut spec: ServiceSpec,
    broker: Option<i32>,
) -> Service {
    // With `Local`, a load balancer finds a restarted broker only by its health checks, which take up to a minute. The
    // rollout would go on in the meantime, and clients would miss two brokers. The price: brokers do not see the
    // addresses of clients.
    spec.external_traffic_policy = (listener.type_ != ListenerType::TlsRoute).then(|| "Cluster".into());
    if listener.type_ != ListenerType::NodePort {
        let former = valid.former_ports.iter().filter(|(_, name)| **name == listener.name);
        spec.ports.get_or_insert_default().extend(former.map(kept_port));
    }
    if listener.type_ == ListenerType::LoadBalancer {
        let given = listener.configuration.clone().unwrap_or_default();
        let present = observed.services.get(&name).and_then(|live| live.spec.as_ref()?.load_balancer_class.clone());
        spec.type_ = Some("LoadBalancer".into());
        // The API server refuses to remove a class. It may also come from a webhook of the cloud.
        spec.load_balancer_class = given.class.or(present);
        let ranges = given.load_balancer_source_ranges;
        spec.load_balancer_source_ranges = (!ranges.is_empty()).then_some(ranges);
    } else if listener.type_ == ListenerType::TlsRoute {
        spec.type_ = Some("ClusterIP".into());
    } else {
        spec.type_ = Some("NodePort".into());
    }
    let mut additions = common_additions(valid).cloned().unwrap_or_default();
    additions.annotations.extend(listener_annotations(listener, broker));
    Service { metadata: owned_metadata(valid, name, Some(&additions)), spec: Some(spec), status: None }
}

pub(super) fn common_additions(valid: &ValidatedCluster) -> Option<&TemplateMetadata> {
    valid.template.service.as_ref()?.metadata.as_ref()
}

fn service(valid: &ValidatedCluster, name: String, spec: ServiceSpec) -> Service {
    Service {
        metadata: owned_metadata(valid, name, common_additions(valid)),
        spec: Some(ServiceSpec { type_: Some("ClusterIP".into()), ..spec }),
        status: None,
    }
}

fn client_ports(valid: &ValidatedCluster) -> impl Iterator<Item = ServicePort> {
    let current = valid.listeners.iter().map(|listener| listener_port(valid, listener));
    current.chain(valid.former_ports.iter().map(kept_port))
}

/// While the port of a listener changes, the target is its name, which each pod resolves to the number that it has.
fn listener_port(valid: &ValidatedCluster, listener: &Listener) -> ServicePort {
    let mut current = port(&listener.name, listener.port);
    if valid.former_ports.values().any(|name| *name == listener.name) {
        current.target_port = Some(IntOrString::String(listener.name.clone()));
    }
    current
}

/// A port that brokers advertise until they are restarted.
fn kept_port((number, listener): (&i32, &String)) -> ServicePort {
    ServicePort {
        target_port: Some(IntOrString::String(listener.clone())),
        ..port(&format!("former-{number}"), *number)
    }
}

fn private_port() -> ServicePort {
    port("private-9090", names::PRIVATE_PORT)
}

fn all_ports(valid: &ValidatedCluster) -> Vec<ServicePort> {
    client_ports(valid).chain([private_port(), port("http-9404", names::HTTP_PORT)]).collect()
}

/// A port with an explicit protocol, which is a part of the merge key of ports.
pub(crate) fn port(name: &str, number: i32) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: number,
        protocol: Some("TCP".into()),
        target_port: Some(IntOrString::Int(number)),
        ..ServicePort::default()
    }
}
