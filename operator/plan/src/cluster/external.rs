// SPDX-License-Identifier: Apache-2.0
//! The addresses of a Cluster outside of Kubernetes, read from its Services, TLSRoutes and pods: what brokers advertise, which
//! names their certificates need, and which Services have no address yet. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use kube_core::ResourceExt;
use odradek_crds::cluster::{Listener, ListenerAddress, ListenerType};
use odradek_crds::names;
use serde::Deserialize;

use super::ObservedCluster;
use super::pod_layout::file_of;
use super::route::{self, Obstacle};
use crate::conditions::{NewCondition, new_condition};

/// Stands for the IP address of the node in the broker's configuration file, which so does not depend on the node.
const NODE_IP: &str = "${NODE_IP}";

/// Maximum number of nodes in `bootstrapServers`. Clients need one that answers.
const MAX_BOOTSTRAP_NODES: usize = 3;
/// Maximum number of Services in a message.
const MAX_NAMED: usize = 3;

/// Whether clients outside of Kubernetes use the listener.
pub fn is_external(listener: &Listener) -> bool {
    listener.type_ != ListenerType::Internal
}

/// Whether clients outside of Kubernetes use the listener with TLS.
pub fn is_external_with_tls(listener: &Listener) -> bool {
    is_external(listener) && listener.tls == Some(true)
}

/// Whether a broker advertises the address of its node.
pub fn advertises_node(address: &ListenerAddress) -> bool {
    address.host == NODE_IP
}

/// `host:port`, with brackets around an IPv6 address.
pub fn to_text(address: &ListenerAddress) -> String {
    let ListenerAddress { host, port } = address;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The reverse of [`to_text`].
pub fn parse_address(text: &str) -> Option<ListenerAddress> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some(ListenerAddress { host: host.to_owned(), port: port.parse().ok()? })
}

/// The address that a broker advertises on a listener according to an existing ConfigMap.
pub fn advertised_of(config_map: &ConfigMap, listener: &str) -> Option<ListenerAddress> {
    #[derive(Deserialize)]
    struct Listeners {
        listeners: Vec<Advertised>,
    }
    #[derive(Deserialize)]
    struct Advertised {
        name: String,
        advertised: String,
    }
    let file: Listeners = serde_yaml::from_str(file_of(config_map)?).ok()?;
    parse_address(&file.listeners.iter().find(|present| present.name == listener)?.advertised)
}

/// The Services that have to be deleted: those of removed listeners and brokers, and those with another class, which is
/// immutable. `desired` are the Services that the Cluster needs. Those of a removed listener stay while a broker has it, unless
/// others need their node ports.
pub fn outdated_services<'a>(
    observed: &'a ObservedCluster,
    desired: &[Service],
    listeners: &[Listener],
) -> Vec<&'a Service> {
    let ports = |service: &Service| service.spec.as_ref().and_then(|spec| spec.ports.clone()).unwrap_or_default();
    let node_ports: Vec<i32> = desired.iter().flat_map(ports).filter_map(|port| port.node_port).collect();
    let served = observed.pods.values().flat_map(super::pod::ports).map(|(_, name)| name);
    let removed: Vec<&str> = served.filter(|name| listeners.iter().all(|listener| listener.name != *name)).collect();
    let is_in_use = |live: &Service| {
        ports(live).iter().any(|port| {
            port.name.as_deref().is_some_and(|name| removed.contains(&name))
                && port.node_port.is_none_or(|number| !node_ports.contains(&number))
        })
    };
    let desired: BTreeMap<String, &Service> = desired.iter().map(|service| (service.name_any(), service)).collect();
    let class = |service: &Service| service.spec.as_ref().and_then(|spec| spec.load_balancer_class.clone());
    let type_ = |service: &Service| service.spec.as_ref().and_then(|spec| spec.type_.clone());
    let is_outdated = |live: &Service| match desired.get(&live.name_any()) {
        Some(desired) => type_(live) == type_(desired) && class(live) != class(desired),
        None => !is_in_use(live),
    };
    let external = observed.services.values().filter(|live| names::is_external_service(&live.name_any()));
    external.filter(|live| live.metadata.deletion_timestamp.is_none() && is_outdated(live)).collect()
}

/// Finds the addresses of a Cluster outside of Kubernetes.
#[derive(Clone, Copy)]
pub struct ExternalAddresses<'a> {
    /// Name of the Cluster.
    pub cluster: &'a str,
    pub listeners: &'a [Listener],
    /// Its existing objects.
    pub observed: &'a ObservedCluster,
}

impl ExternalAddresses<'_> {
    /// What a broker advertises, by listener. While a new address is unknown, the broker keeps the current one: if a
    /// load balancer loses its address for a moment, no broker restarts.
    pub fn advertised(&self, broker: i32) -> BTreeMap<String, ListenerAddress> {
        let external = self.listeners.iter().filter(|listener| is_external(listener));
        let known = external.filter_map(|listener| {
            let present = || advertised_of(self.observed.config_maps.get(&broker)?, &listener.name);
            Some((listener.name.clone(), self.assigned(listener, broker).or_else(present)?))
        });
        known.collect()
    }

    /// The address that a broker has according to its Service or route.
    fn assigned(&self, listener: &Listener, broker: i32) -> Option<ListenerAddress> {
        let service = self.service(&names::external_service(self.cluster, &listener.name, broker));
        let template = listener.configuration.as_ref().and_then(|given| given.advertised_host_template.as_ref());
        let host = template.map(|template| template.replace("{nodeId}", &broker.to_string()));
        match listener.type_ {
            ListenerType::TlsRoute => self.routed(listener, Some(broker)),
            ListenerType::Internal => None,
            ListenerType::NodePort => {
                let port = node_port(service?, listener)?;
                Some(ListenerAddress { host: host.unwrap_or_else(|| NODE_IP.to_owned()), port })
            }
            ListenerType::LoadBalancer => {
                let host = host.or_else(|| load_balancer_hosts(service).into_iter().next())?;
                Some(ListenerAddress { host, port: listener.port })
            }
        }
    }

    /// The address of a route, once it is accepted. For an unknown host a Gateway may present its own certificate, which
    /// clients take for a failed authentication.
    fn routed(&self, listener: &Listener, broker: Option<i32>) -> Option<ListenerAddress> {
        route::address(listener, broker).filter(|_| self.route_obstacle(listener, broker).is_none())
    }

    fn route_obstacle(&self, listener: &Listener, broker: Option<i32>) -> Option<Obstacle> {
        self.observed.routes.obstacle(&route::wanted(self.cluster, listener, broker)?)
    }

    /// Whether a new broker must not be created yet: it would lead partitions without a listener that clients already use.
    pub fn awaits_route(&self, broker: i32) -> bool {
        let ObservedCluster { config_maps, stateful_sets, .. } = self.observed;
        let is_awaited = |listener: &Listener| {
            self.route_obstacle(listener, Some(broker)).is_some()
                && config_maps.values().any(|other| advertised_of(other, &listener.name).is_some())
        };
        !stateful_sets.contains_key(&broker)
            && !config_maps.contains_key(&broker)
            && self.listeners.iter().any(is_awaited)
    }

    /// The hosts of the wanted routes, and of former ones that clients still use. `None` stands for the bootstrap routes.
    fn route_hosts(&self, broker: Option<i32>) -> Vec<String> {
        let wanted = self.listeners.iter().filter_map(|listener| Some(route::address(listener, broker)?.host));
        let routes = self.observed.routes.by_name.values();
        let own = routes.filter(|live| live.broker() == broker && live.is_generated());
        wanted.chain(own.map(|live| live.spec.host().to_owned())).map(|host| canonical(&host)).collect()
    }

    /// Names and IP addresses for the certificate of one broker.
    pub fn broker_hosts(&self, broker: i32) -> BTreeSet<String> {
        let advertised = self.advertised(broker);
        let of_listener = |listener: &Listener| {
            let name = names::external_service(self.cluster, &listener.name, broker);
            let own = advertised.get(&listener.name).filter(|address| !advertises_node(address));
            load_balancer_hosts(self.service(&name)).into_iter().chain(own.map(|address| canonical(&address.host)))
        };
        self.encrypted().flat_map(of_listener).chain(self.route_hosts(Some(broker))).collect()
    }

    /// Names and IP addresses for the certificates of all brokers, since each may answer there.
    pub fn bootstrap_hosts(&self) -> BTreeSet<String> {
        let of_listener = |listener: &Listener| {
            let name = names::external_bootstrap_service(self.cluster, &listener.name);
            let bootstrap = listener.configuration.clone().unwrap_or_default().bootstrap.unwrap_or_default();
            let given = bootstrap.alternative_names.into_iter().map(|name| canonical(&name));
            load_balancer_hosts(self.service(&name)).into_iter().chain(given)
        };
        // An internal listener has alternative names too.
        let with_tls = self.listeners.iter().filter(|listener| listener.tls == Some(true));
        let mut hosts: BTreeSet<String> = with_tls.flat_map(of_listener).chain(self.route_hosts(None)).collect();
        if self.encrypted().any(|listener| listener.type_ == ListenerType::NodePort) {
            hosts.extend(self.nodes());
        }
        hosts
    }

    /// Value for the client setting `bootstrap.servers`; empty until an address is known. `previous` stays while a pod
    /// restarts, which has no node then, or while a load balancer has lost its address. Otherwise the Secrets of all
    /// Users would change each time.
    pub fn bootstrap_servers(&self, listener: &Listener, brokers: &[i32], previous: &str) -> String {
        let current = self.current_bootstrap_servers(listener);
        let port = |servers: &str| Some(parse_address(servers.split(',').next()?)?.port);
        let has_node = |id: &i32| self.observed.pods.get(id).is_some_and(|pod| node_of(pod).is_some());
        let nodes = self.nodes();
        let is_present = |server: &str| parse_address(server).is_some_and(|address| nodes.contains(&address.host));
        let is_incomplete = listener.type_ == ListenerType::NodePort
            && port(&current) == port(previous)
            && previous.split(',').any(is_present)
            && !brokers.iter().all(has_node);
        if current.is_empty() || is_incomplete { previous.to_owned() } else { current }
    }

    fn current_bootstrap_servers(&self, listener: &Listener) -> String {
        let service = self.service(&names::external_bootstrap_service(self.cluster, &listener.name));
        let (hosts, port) = match listener.type_ {
            ListenerType::TlsRoute => return self.routed(listener, None).as_ref().map_or_default(to_text),
            ListenerType::Internal => return String::new(),
            ListenerType::NodePort => (
                self.nodes().into_iter().take(MAX_BOOTSTRAP_NODES).collect(),
                service.and_then(|service| node_port(service, listener)),
            ),
            ListenerType::LoadBalancer => {
                (load_balancer_hosts(service).into_iter().take(1).collect::<Vec<_>>(), Some(listener.port))
            }
        };
        let Some(port) = port else { return String::new() };
        let addresses = hosts.into_iter().map(|host| to_text(&ListenerAddress { host, port }));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The address under which clients know a broker. For that of a node, the pod has to be scheduled.
    pub fn resolved(&self, broker: i32, address: &ListenerAddress) -> Option<ListenerAddress> {
        if !advertises_node(address) {
            return Some(address.clone());
        }
        let host = node_of(self.observed.pods.get(&broker)?)?.to_owned();
        Some(ListenerAddress { host, ..address.clone() })
    }

    /// Names the Services of a listener that have no address yet, or its first route that is not accepted.
    pub fn missing(&self, listener: &Listener, brokers: impl Iterator<Item = i32>) -> Option<Obstacle> {
        if route::is_routed(listener) {
            return brokers.map(Some).chain([None]).find_map(|broker| self.route_obstacle(listener, broker));
        }
        let has_address = |name: &String| match listener.type_ {
            ListenerType::TlsRoute | ListenerType::Internal => true,
            ListenerType::NodePort => self.service(name).is_some_and(|live| node_port(live, listener).is_some()),
            ListenerType::LoadBalancer => !load_balancer_hosts(self.service(name)).is_empty(),
        };
        let of_brokers = brokers.map(|broker| names::external_service(self.cluster, &listener.name, broker));
        let bootstrap = names::external_bootstrap_service(self.cluster, &listener.name);
        let missing: Vec<String> = of_brokers.chain([bootstrap]).filter(|name| !has_address(name)).collect();
        let first = missing.first()?;
        let more = missing.len().saturating_sub(MAX_NAMED);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let listed = missing.iter().take(MAX_NAMED).cloned().collect::<Vec<_>>().join(", ");
        let (what, hint) = match listener.type_ {
            ListenerType::LoadBalancer => {
                ("load balancer", "; use the type nodeport if this Kubernetes cluster has no load balancers")
            }
            ListenerType::TlsRoute | ListenerType::Internal | ListenerType::NodePort => ("node port", ""),
        };
        let message = format!(
            "waiting for the {what} of Service {listed}{more}; kubectl describe service {first} shows its events{hint}"
        );
        Some(Obstacle { reason: "WaitingForAddress", message })
    }

    /// The condition `ListenersReady`; `None` without listeners for clients outside of Kubernetes.
    pub fn condition(&self, brokers: &[i32]) -> Option<NewCondition> {
        let type_ = "ListenersReady";
        let mut external = self.listeners.iter().filter(|listener| is_external(listener)).peekable();
        external.peek()?;
        let missing = external.filter_map(|listener| {
            let Obstacle { reason, message } = self.missing(listener, brokers.iter().copied())?;
            Some((reason, format!("listener {}: {message}", listener.name)))
        });
        let (reasons, missing): (Vec<_>, Vec<_>) = missing.unzip();
        Some(if missing.is_empty() {
            new_condition(type_, true, "AddressesKnown", "all brokers have an address outside of Kubernetes")
        } else {
            new_condition(type_, false, reasons[0], missing.join("; "))
        })
    }

    fn encrypted(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| is_external_with_tls(listener))
    }

    fn service(&self, name: &str) -> Option<&Service> {
        self.observed.services.get(name)
    }

    /// The addresses of the nodes with pods of the Cluster.
    fn nodes(&self) -> BTreeSet<String> {
        self.observed.pods.values().filter_map(node_of).map(canonical).collect()
    }
}

/// The address of a pod's node; `None` until the pod is scheduled.
fn node_of(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.host_ip.as_deref()
}

/// The port on all nodes that the API server has allocated.
pub(super) fn node_port(service: &Service, listener: &Listener) -> Option<i32> {
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.find(|port| port.name.as_ref() == Some(&listener.name))?.node_port.filter(|port| *port > 0)
}

/// Host names and IP addresses of a Service's load balancer. The first one is advertised. It does not depend on the
/// order in the status, whose change would restart the brokers.
fn load_balancer_hosts(service: Option<&Service>) -> Vec<String> {
    let ingress = service.and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref());
    let hosts = ingress.into_iter().flatten().flat_map(|ingress| ingress.hostname.iter().chain(&ingress.ip));
    let mut hosts: Vec<String> = hosts.filter(|host| !host.is_empty()).map(|host| canonical(host)).collect();
    hosts.sort_by_cached_key(|host| {
        let kind = host.parse::<IpAddr>().map_or(0, |address| if address.is_ipv4() { 1 } else { 2 });
        (kind, host.clone())
    });
    hosts
}

/// Writes an IP address as it is read from a certificate. Otherwise the certificate would seem to lack it.
fn canonical(host: &str) -> String {
    host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |address| address.to_string())
}

#[cfg(test)]
mod tests;
