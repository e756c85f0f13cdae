// SPDX-License-Identifier: Apache-2.0
//! Validates the fields for the HTTP services of a Cluster. These services are clients of the brokers, and run as
//! Deployments. Does no I/O.
//!
//! The module for each kind of service turns its field of the spec into an [`HttpService`], from which the service's
//! objects, certificate and condition are derived. Each service reports its problems in a condition of its own. They
//! never count as problems of the brokers, and do not affect `Ready`.

pub mod condition;
mod console;
mod fields;
mod kind;
mod present;
mod replicated;
mod rest_proxy;
mod schema_registry;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::api::rbac::v1::PolicyRule;
use odradek_crds::Cluster;
use odradek_crds::network::NetworkPolicyPeer;
use odradek_crds::template::PodTemplate;
use odradek_crds::user::{AclRule, AuthenticationType, SecretKeyRef};

pub use self::kind::ServiceKind;
use self::present::PresentService;
use super::ObservedCluster;
use super::client_access::ClientListener;
use super::operator_settings::OperatorSettings;
use super::pod_additions::PodAdditions;
use crate::failure::ValidationError;

/// The services in the spec of a Cluster, or why each is refused.
pub type HttpServices = BTreeMap<ServiceKind, Result<HttpService, ValidationError>>;

/// A valid service.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpService {
    pub kind: ServiceKind,
    pub replicas: i32,
    /// Name of the listener whose accounts the callers have.
    pub listener: String,
    /// Annotations of the Service, from which later reconciliations read the listener.
    pub record: BTreeMap<String, String>,
    pub access: Access,
    /// `None` if the service has no credentials of its own.
    pub account: Option<Account>,
    /// Whether it serves HTTPS, with a certificate of the cluster CA.
    pub has_tls: bool,
    /// The address of the user's Ingress.
    pub public_url: Option<String>,
    /// The sources that may connect, or all if there are none; `None` for no NetworkPolicy.
    pub peers: Option<Vec<NetworkPolicyPeer>>,
    /// The options that only this kind has. Each value follows a `=`, so that none can be taken for an option.
    pub arguments: Vec<String>,
    pub secret_files: Vec<SecretFile>,
    /// What the pods may do in Kubernetes, if [`ServiceKind::reads_resources`].
    pub rules: Vec<PolicyRule>,
    /// Name and tag of the image. It has the version of the operator, so it knows all options.
    pub image: String,
    /// `None` for the default of Kubernetes.
    pub pull_policy: Option<String>,
    /// Compute resources of the container; `None` for the defaults.
    pub resources: Option<ResourceRequirements>,
    /// The user's labels, annotations and scheduling options.
    pub pod: PodTemplate,
    /// Those of them that have the types of Kubernetes.
    pub additions: PodAdditions,
    /// How to use the service: the message of its condition while it runs.
    pub usage: String,
}

impl HttpService {
    /// Name of the listener for the requests that are not made for a caller.
    pub fn own_listener(&self) -> &str {
        self.account.as_ref().map_or(&self.listener, |account| &account.listener)
    }
}

/// The callers that a service admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Those with a password or a token that the brokers accept.
    Login,
    /// Those on the pod's loopback address, which `kubectl port-forward` reaches.
    Loopback,
    /// All that reach the Service.
    Anonymous,
}

/// The User of a service.
#[derive(Clone, Debug, PartialEq)]
pub struct Account {
    /// Name of a listener with passwords. It is not that of the callers if these have tokens, which the operator cannot issue.
    pub listener: String,
    pub type_: AuthenticationType,
    pub acls: Vec<AclRule>,
}

/// An entry of a user's Secret that the pods get as a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretFile {
    /// Path of the field that names it, within that of the service.
    pub field: &'static str,
    /// Name of the volume and of its folder.
    pub volume: &'static str,
    /// The option that gets the path of the file.
    pub option: &'static str,
    pub source: SecretKeyRef,
}

/// The listeners of a service with their addresses. Mostly both are the same.
#[derive(Clone, Debug)]
pub struct ServiceListeners {
    pub callers: ClientListener,
    /// See [`HttpService::own_listener`].
    pub own: ClientListener,
}

/// Validates the fields of all services.
pub(super) fn validate(cluster: &Cluster, observed: &ObservedCluster, operator: &OperatorSettings) -> HttpServices {
    let spec = &cluster.spec;
    let validate = |kind| {
        let present = &PresentService::read(kind, cluster, observed);
        match kind {
            ServiceKind::SchemaRegistry => {
                spec.schema_registry.as_ref().map(|field| schema_registry::validate(field, present, cluster, operator))
            }
            ServiceKind::RestProxy => {
                spec.rest_proxy.as_ref().map(|field| rest_proxy::validate(field, present, cluster, operator))
            }
            ServiceKind::Console => {
                spec.console.as_ref().map(|field| console::validate(field, present, cluster, operator))
            }
        }
    };
    ServiceKind::ALL.into_iter().filter_map(|kind| Some((kind, validate(kind)?))).collect()
}
