// SPDX-License-Identifier: Apache-2.0
//! Defines the Gateway API's TLSRoutes, with the fields that the operator uses, and checks whether their Gateways have
//! accepted them.
//!
//! Each route contains exactly one host, so a new host gets a new route. A Gateway accepts a route if it serves any of
//! the route's hosts. If a route also listed a former host, its acceptance would hide that the Gateway does not serve
//! the new one.

use std::collections::BTreeMap;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube_core::{ResourceExt, TypeMeta};
use odradek_crds::cluster::{Listener, ListenerAddress, ListenerType};
use odradek_crds::listener::ParentReference;
use odradek_crds::names;
use serde::{Deserialize, Serialize};

use crate::fingerprint;

const GROUP: &str = "gateway.networking.k8s.io";
/// Default of `advertisedPort`.
const DEFAULT_PORT: i32 = 443;
/// Characters of a Gateway's answer in a message. With the names it fits into the 1024 of `blockedBy`.
const MAX_ANSWER_LENGTH: usize = 400;
/// Reason of `ListenersReady` while a Gateway has not answered.
const WAITING: &str = "WaitingForGateway";
/// Reason of `ListenersReady` while the list of routes fails for a cause that may pass.
const UNREADABLE: &str = "RoutesUnreadable";

/// A TLSRoute of version `v1`, which the Gateway API has since 1.5.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsRoute {
    #[serde(flatten)]
    pub types: TypeMeta,
    pub metadata: ObjectMeta,
    pub spec: RouteSpec,
    #[serde(skip_serializing)]
    pub status: RouteStatus,
}

/// Which connections of which Gateways go to which Service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteSpec {
    parent_refs: Vec<ParentReference>,
    hostnames: Vec<String>,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    backend_refs: Vec<Backend>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Backend {
    name: String,
    port: i32,
}

/// What the controllers of the Gateways have written.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct RouteStatus {
    parents: Vec<ParentStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: ParentReference,
    conditions: Vec<Condition>,
}

impl k8s_openapi::Resource for TlsRoute {
    const API_VERSION: &'static str = "gateway.networking.k8s.io/v1";
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "TLSRoute";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "tlsroutes";
    type Scope = NamespaceResourceScope;
}

impl k8s_openapi::Metadata for TlsRoute {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl RouteSpec {
    /// The host name that clients send in the TLS handshake.
    pub fn host(&self) -> &str {
        self.hostnames.first().map_or("", String::as_str)
    }

    /// Name of the Service that gets the connections.
    pub fn service(&self) -> &str {
        self.rules.first().and_then(|rule| rule.backend_refs.first()).map_or("", |backend| &backend.name)
    }

    /// Name of the route: that of the Service, whose last word is replaced by a hash of the host of the same length.
    pub(super) fn name(&self) -> String {
        let prefix = self.service().rsplit_once('-').unwrap_or_default().0;
        format!("{prefix}-{:.8}", fingerprint::of(&self.host().into()))
    }

    /// Whether a Gateway would have to choose between the two Services.
    pub(super) fn conflicts_with(&self, other: &Self, namespace: &str) -> bool {
        let is_shared = |own| other.parent_refs.iter().any(|parent| overlaps(own, parent, namespace));
        self.host() == other.host() && self.service() != other.service() && self.parent_refs.iter().any(is_shared)
    }
}

impl TlsRoute {
    /// The broker to which the route leads; `None` for a bootstrap route.
    pub(super) fn broker(&self) -> Option<i32> {
        self.labels().get(names::BROKER_ID)?.parse().ok()
    }

    /// False for a copy that the user has made, which has the labels, but another name.
    pub(super) fn is_generated(&self) -> bool {
        self.name_any() == self.spec.name()
    }

    /// Whether all Gateways that have answered refuse the route, so that no client uses it.
    pub(super) fn is_refused(&self) -> bool {
        let mut answers = self.status.parents.iter().filter_map(ParentStatus::answer).peekable();
        answers.peek().is_some() && answers.all(|answer| answer.status == "False")
    }

    /// Adds the Gateways that serve this route to `wanted`, until its own have accepted it. Otherwise a mistake in `parentRefs`
    /// would disconnect all clients.
    pub(super) fn keep_former_parents(&self, wanted: &mut RouteSpec) {
        let namespace = self.namespace().unwrap_or_default();
        let serves = |parent: &ParentReference| self.answers(parent).any(|answer| answer.status == "True");
        if wanted.parent_refs.iter().all(serves) {
            return;
        }
        for former in self.spec.parent_refs.iter().filter(|former| serves(former)) {
            // The Gateway API allows a Gateway twice only with different section names.
            let fits = |parent: &ParentReference| {
                !is_same_gateway(parent, former, &namespace)
                    || differ(parent.section_name.as_ref(), former.section_name.as_ref())
            };
            if wanted.parent_refs.iter().all(fits) {
                wanted.parent_refs.push(former.clone());
            }
        }
    }

    /// The answers of a Gateway, for any generation.
    fn answers(&self, parent: &ParentReference) -> impl Iterator<Item = &Condition> + Clone {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        let own = self.status.parents.iter().filter(move |status| is_same(&status.parent_ref, parent, namespace));
        own.filter_map(ParentStatus::answer)
    }

    /// `None` if the Gateway has accepted the current generation.
    fn obstacle(&self, parent: &ParentReference) -> Option<Obstacle> {
        let (route, namespace) = (self.name_any(), self.namespace().unwrap_or_default());
        let mut answers = self.answers(parent).filter(|answer| answer.observed_generation == self.metadata.generation);
        if answers.clone().any(|answer| answer.status == "True") {
            return None;
        }
        let kind = parent.kind.as_deref().unwrap_or("Gateway");
        let gateway = format!("{kind} {}/{}", parent.namespace.as_ref().unwrap_or(&namespace), parent.name);
        let Some(refusal) = answers.find(|answer| answer.status == "False") else {
            let message = format!(
                "waiting for {gateway} to accept TLSRoute {route}; check that it exists (configuration.parentRefs), and \
                 that its controller supports TLSRoutes"
            );
            return Some(Obstacle { reason: WAITING, message });
        };
        let answer = format!("{}: {}", refusal.reason, refusal.message);
        let message = format!(
            "{gateway} refuses TLSRoute {route} for {} ({:.MAX_ANSWER_LENGTH$}); it needs a listener with tls.mode \
             Passthrough whose hostname and allowedRoutes admit the route",
            self.spec.host(),
            answer.trim_end_matches(": ")
        );
        Some(Obstacle { reason: "RouteNotAccepted", message })
    }
}

impl ParentStatus {
    /// `ResolvedRefs` does not count: some Gateways report it as false until the broker runs.
    fn answer(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == "Accepted")
    }
}

fn is_same(one: &ParentReference, other: &ParentReference, namespace: &str) -> bool {
    is_same_gateway(one, other, namespace) && (&one.section_name, one.port) == (&other.section_name, other.port)
}

/// Whether both may select the same listener of a Gateway.
fn overlaps(one: &ParentReference, other: &ParentReference, namespace: &str) -> bool {
    is_same_gateway(one, other, namespace)
        && !differ(one.section_name.as_ref(), other.section_name.as_ref())
        && !differ(one.port, other.port)
}

/// Whether both are given, and not equal.
fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// Compares references, in which the API server and the controllers may have filled in the defaults.
fn is_same_gateway(one: &ParentReference, other: &ParentReference, namespace: &str) -> bool {
    let equal = |one: &Option<String>, other: &Option<String>, default: &str| {
        one.as_deref().unwrap_or(default) == other.as_deref().unwrap_or(default)
    };
    one.name == other.name
        && equal(&one.group, &other.group, GROUP)
        && equal(&one.kind, &other.kind, "Gateway")
        && equal(&one.namespace, &other.namespace, namespace)
}

/// Why clients cannot use an address yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// Reason of the condition `ListenersReady`. It begins with `Waiting` if time may be all that is needed.
    pub reason: &'static str,
    pub message: String,
}

impl Obstacle {
    /// What the HTTP status of a failed list of TLSRoutes means.
    pub fn of_list(code: Option<u16>, error: &str) -> Self {
        let (reason, message) = match code {
            Some(404) => (
                "GatewayApiMissing",
                "Kubernetes has no TLSRoute of gateway.networking.k8s.io/v1; install the Gateway API 1.5 or later",
            ),
            Some(403) => {
                ("RoutesForbidden", "the operator may not list TLSRoutes; give it the permissions of its chart")
            }
            _ => return Self { reason: UNREADABLE, message: format!("{error:.MAX_ANSWER_LENGTH$}; trying again") },
        };
        Self { reason, message: message.into() }
    }
}

/// The TLSRoutes of a Cluster.
#[derive(Clone, Debug, Default)]
pub struct ObservedRoutes {
    pub by_name: BTreeMap<String, TlsRoute>,
    /// Why routes can be neither read nor written.
    pub unavailable: Option<Obstacle>,
}

impl ObservedRoutes {
    /// Whether a Service must stay for its routes: without it, the operator would not look for them again.
    pub fn need(&self, service: &Service) -> bool {
        let leads_there = |live: &TlsRoute| live.is_generated() && live.spec.service() == service.name_any();
        let are_unknown = self.unavailable.as_ref().is_some_and(|obstacle| obstacle.reason == UNREADABLE);
        is_backend(service) && (are_unknown || self.by_name.values().any(leads_there))
    }

    /// `None` if the route exists, and all of its Gateways have accepted it.
    pub(super) fn obstacle(&self, wanted: &RouteSpec) -> Option<Obstacle> {
        if self.unavailable.is_some() {
            return self.unavailable.clone();
        }
        let name = wanted.name();
        let is_usable = |live: &&TlsRoute| live.metadata.deletion_timestamp.is_none() && live.spec.name() == name;
        let own = match self.by_name.get(&name).filter(is_usable) {
            Some(live) => wanted.parent_refs.iter().find_map(|parent| live.obstacle(parent))?,
            None => Obstacle { reason: WAITING, message: format!("the operator has not written TLSRoute {name} yet") },
        };
        let has_host = |live: &&TlsRoute| live.spec.conflicts_with(wanted, &live.namespace().unwrap_or_default());
        let Some(other) = self.by_name.values().find(has_host) else {
            return Some(own);
        };
        let message = format!(
            "{} already leads to Service {}; change configuration.hostTemplate or configuration.bootstrap.host",
            wanted.host(),
            other.spec.service()
        );
        Some(Obstacle { reason: "HostConflict", message })
    }
}

/// The route of a listener to a broker, or with `None` its bootstrap route. Only listeners of the type tlsroute have one.
pub(super) fn wanted(cluster: &str, listener: &Listener, broker: Option<i32>) -> Option<RouteSpec> {
    let name = match broker {
        Some(id) => names::external_service(cluster, &listener.name, id),
        None => names::external_bootstrap_service(cluster, &listener.name),
    };
    Some(RouteSpec {
        parent_refs: listener.configuration.as_ref()?.parent_refs.clone(),
        hostnames: vec![address(listener, broker)?.host],
        rules: vec![Rule { backend_refs: vec![Backend { name, port: listener.port }] }],
    })
}

/// Where clients reach the route of [`wanted`].
pub(super) fn address(listener: &Listener, broker: Option<i32>) -> Option<ListenerAddress> {
    let given = listener.configuration.as_ref().filter(|_| is_routed(listener))?;
    let host = match broker {
        Some(id) => given.host_template.as_ref()?.replace("{nodeId}", &id.to_string()),
        None => given.bootstrap.as_ref()?.host.clone()?,
    };
    Some(ListenerAddress { host, port: given.advertised_port.unwrap_or(DEFAULT_PORT) })
}

/// Whether clients reach the listener through a Gateway.
pub fn is_routed(listener: &Listener) -> bool {
    listener.type_ == ListenerType::TlsRoute
}

/// Whether routes may lead to a Service of a Cluster. It is created before them, and deleted after them.
pub fn is_backend(service: &Service) -> bool {
    names::is_external_service(&service.name_any())
        && service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("ClusterIP"))
}
